/* Computes the digests of keys. Each is a sum of the hashes of elements. Where the order matters, a hash covers the position. */
#include "tools/move/copy/digest.h"

#include "base/hash.h"
#include "base/number.h"

#include <stdckdint.h>
#include <stdio.h>

#define STRING_PAGE  ((size_t)64 << 10)
#define PENDING_PAGE 1024
#define HLL_HEADER   16

static uint64_t mix(uint64_t hash, struct slice bytes)
{
    return hash64_seed(bytes.data, bytes.len, hash);
}

/* The header of a HyperLogLog caches its count, which a read may update. */
static void add_string(void *digest, struct slice value)
{
    struct digest *d = digest;
    struct slice page;

    while (value.len > 0 && slice_take(&value, min_u64(value.len, STRING_PAGE), &page)) {
        if (d->elements == 0 && page.len >= HLL_HEADER && slice_has_prefix(page, slice_str("HYLL")))
            slice_skip(&page, HLL_HEADER);
        d->value += mix(d->elements++, page);
    }
}

static void add_item(struct digest *d, struct slice member, struct slice value, double score)
{
    uint64_t hash = mix(d->type == KEY_LIST ? d->elements : 0, member);

    score += 0.0; /* Clockwise stores -0 as 0 */
    d->value += d->type == KEY_ZSET   ? mix(hash, slice_of(&score, sizeof score))
                : d->type == KEY_HASH ? mix(hash, value)
                                      : hash;
    d->elements++;
}

static void add_field_expiry(struct digest *d, uint64_t field_hash, uint64_t expiry)
{
    d->expiring_fields += field_hash;
    d->field_times += mix(field_hash, slice_of(&expiry, sizeof expiry));
}

/* Servers. */

static bool read_reply(struct copy *c, struct pipeline *p, struct digest *d,
                       const struct reply **reply)
{
    if (d->result == COPY_OK)
        d->result = copy_read(c, p, reply);
    else
        pipeline_read(p, reply);
    return d->result == COPY_OK;
}

static void read_head(struct copy *c, struct server *s, struct digest *d)
{
    const struct reply *reply;

    if (read_reply(c, &s->pipe, d, &reply)) {
        d->type = copy_type_named(reply->text);
        d->complete = d->type == KEY_TYPES;
        d->result = slice_is_word(reply->text, "none") ? COPY_GONE : COPY_OK;
    }
    if (read_reply(c, &s->pipe, d, &reply) && reply->number >= 0 &&
        ckd_add(&d->expires_ms, reply->number, s->expiretime ? 0 : server_now_ms(s)))
        d->expires_ms = INT64_MAX;
    if (d->result == COPY_OK && items_may_expire(s, d->type) && s->field_ttl_command == NULL)
        d->result = copy_fail(c, COPY_REJECTED, "the user of %s needs +hpttl", s->pipe.address);
    d->cursor[0] = '0';
}

static void request_page(struct server *s, const struct digest *d, int64_t page)
{
    struct pipeline *p = &s->pipe;
    bool is_string = d->type == KEY_STRING;
    int64_t first = (int64_t)(d->elements * (is_string ? STRING_PAGE : 1));
    int64_t last = first + (is_string ? (int64_t)STRING_PAGE : page) - 1;
    struct slice cursor = slice_str(d->cursor), count = NUMBER_WORD(page);

    if (is_string && s->available)
        copy_request(p, "GET", d->name);
    else if (is_string || d->type == KEY_LIST)
        pipeline_command(p, WORDS(is_string ? "GETRANGE" : "LRANGE", d->name, NUMBER_WORD(first),
                                  NUMBER_WORD(last)));
    else if (d->type == KEY_STREAM)
        pipeline_command(
            p, WORDS("XRANGE", d->name, cursor, slice_str("+"), slice_str("COUNT"), count));
    else
        pipeline_command(
            p, WORDS(copy_commands[d->type].scan, d->name, cursor, slice_str("COUNT"), count));
}

static void set_cursor(struct digest *d, struct slice text)
{
    snprintf(d->cursor, sizeof d->cursor, "%.*s", (int)text.len, (const char *)text.data);
}

/* Moves the cursor behind a page of entries, or of pending entries. False if that was the last page. */
static bool pass_ids(struct digest *d, const struct reply *entries, int64_t page)
{
    char text[STREAM_ID_SIZE];
    struct stream_id id;

    if (entries->number != page ||
        !stream_id_parse(reply_at(reply_at(entries, (size_t)page - 1), 0)->text, &id) ||
        !stream_id_increment(&id))
        return false;
    set_cursor(d, stream_id_format(id, text));
    return true;
}

static void add_scanned(struct copy *c, struct server *s, struct digest *d,
                        const struct reply *elements)
{
    unsigned words = copy_commands[d->type].words;

    d->awaits_fields = items_may_expire(s, d->type) && elements->span > 2;
    for (uint32_t i = 1; i + words <= elements->span; i += words) {
        struct slice second = elements[i + words - 1].text;
        double score = 0;

        if (d->type == KEY_ZSET)
            number_parse_double(second, &score);
        add_item(d, elements[i].text, second, score);
        if (d->awaits_fields)
            copy_append(c, &d->fields, &(uint64_t){mix(0, elements[i].text)}, sizeof(uint64_t));
    }
    if (d->awaits_fields)
        items_request_ttls(s, d->name, elements);
}

static void read_page(struct copy *c, struct server *s, struct digest *d, int64_t page)
{
    const struct reply *reply;

    if (!read_reply(c, &s->pipe, d, &reply))
        return;
    for (uint32_t i = 0; s == &c->target && i < reply->span; i++)
        c->progress.bytes += reply[i].text.len;
    switch (d->type) {
    case KEY_STRING:
        add_string(d, reply->text);
        d->complete = s->available || reply->text.len < STRING_PAGE;
        break;
    case KEY_STREAM:
        for (const struct reply *at = reply + 1; at < reply_next(reply); at = reply_next(at)) {
            uint64_t hash = 0;

            for (uint32_t i = 1; i < at->span; i++)
                hash = at[i].type == REPLY_STRING ? mix(hash, at[i].text) : hash;
            d->value += hash;
        }
        d->complete = !pass_ids(d, reply, page);
        break;
    case KEY_LIST:
        add_scanned(c, s, d, reply);
        d->complete = reply->number < page;
        break;
    case KEY_SET:
    case KEY_HASH:
    case KEY_ZSET:
        add_scanned(c, s, d, reply_at(reply, 1));
        set_cursor(d, reply_at(reply, 0)->text);
        d->complete = strcmp(d->cursor, "0") == 0;
        break;
    case KEY_TYPES:
        UNREACHABLE(); /* such a digest is complete without a page */
    }
}

static void read_field_expiries(struct copy *c, struct server *s, struct digest *d)
{
    const uint64_t *hashes = (const uint64_t *)buf_head(&d->fields);
    const struct reply *reply;
    bool valid = read_reply(c, &s->lookup, d, &reply);

    for (size_t i = 0; valid && i + 1 < reply->span && i < buf_len(&d->fields) / sizeof *hashes;
         i++) {
        if (reply[i + 1].number >= 0)
            add_field_expiry(d, hashes[i], (uint64_t)reply[i + 1].number);
    }
    buf_free(&d->fields);
    d->awaits_fields = false;
}

/* A primary does not replicate every change of a delivery count or an idle time, so those are left out. */
static void read_pending(struct copy *c, struct server *s, struct digest *d, struct slice group)
{
    const struct reply *reply;

    set_cursor(d, slice_str("-"));
    do {
        pipeline_command(&s->lookup, WORDS("XPENDING", d->name, group, slice_str(d->cursor),
                                           slice_str("+"), NUMBER_WORD(PENDING_PAGE)));
        if (!read_reply(c, &s->lookup, d, &reply))
            return;
        for (const struct reply *at = reply + 1; at < reply_next(reply); at = reply_next(at))
            d->groups += mix(mix(mix(0, group), reply_at(at, 0)->text), reply_at(at, 1)->text);
    } while (pass_ids(d, reply, PENDING_PAGE));
}

static void read_groups(struct copy *c, struct server *s, struct digest *d)
{
    const struct reply *reply;

    pipeline_command(&s->pipe, STREAM_INFO_WORDS(s, d->name));
    pipeline_command(&s->pipe, WORDS("XINFO", slice_str("GROUPS"), d->name));
    if (read_reply(c, &s->pipe, d, &reply))
        d->value += mix(0, reply_field(reply, "last-generated-id")->text);
    if (!read_reply(c, &s->pipe, d, &reply))
        return;
    for (const struct reply *at = reply + 1; at < reply_next(reply); at = reply_next(at)) {
        d->groups +=
            mix(mix(0, reply_field(at, "name")->text), reply_field(at, "last-delivered-id")->text);
        read_pending(c, s, d, reply_field(at, "name")->text);
    }
}

static bool is_open(const struct digest *d)
{
    return d->result == COPY_OK && !d->complete;
}

/* Reads one more page of each key that has one. Returns false if none has. */
static bool read_pages(struct copy *c, struct server *s, struct digest *digests, size_t count,
                       int64_t page)
{
    uint64_t bytes = c->progress.bytes;

    for (struct digest *d = digests; d < digests + count; d++) {
        if (is_open(d))
            request_page(s, d, page);
    }
    if (s->pipe.pending == 0)
        return false;
    for (struct digest *d = digests; d < digests + count; d++) {
        if (is_open(d))
            read_page(c, s, d, page);
    }
    for (struct digest *d = digests; d < digests + count; d++) {
        if (d->awaits_fields)
            read_field_expiries(c, s, d);
    }
    throttle_charge(&c->throttle, c->progress.bytes - bytes);
    return true;
}

void digest_read(struct copy *c, struct server *s, struct digest *digests, size_t count,
                 int64_t page)
{
    for (size_t i = 0; i < count; i++) {
        copy_request(&s->pipe, "TYPE", digests[i].name);
        copy_request(&s->pipe, s->expiretime ? "PEXPIRETIME" : "PTTL", digests[i].name);
    }
    for (size_t i = 0; i < count; i++)
        read_head(c, s, &digests[i]);
    while (!copy_stopped(c) && read_pages(c, s, digests, count, page))
        continue;
    for (size_t i = 0; i < count; i++) {
        if (digests[i].result == COPY_OK && digests[i].type == KEY_STREAM)
            read_groups(c, s, &digests[i]);
    }
}

/* Files. */

struct decoder {
    struct digest *digest;
    int64_t now_ms;
};

static void decode_string(void *decoder, struct slice value)
{
    add_string(((struct decoder *)decoder)->digest, value);
}

static void decode_items(void *arg, const struct item *items, size_t count)
{
    const struct decoder *decoder = arg;
    struct digest *d = decoder->digest;

    for (const struct item *item = items; item < items + count; item++) {
        bool expires = d->type == KEY_HASH && item->expiry_ms != 0;

        if (expires && (int64_t)item->expiry_ms < decoder->now_ms)
            continue;
        add_item(d, item->member, item->value, item->score);
        if (expires)
            add_field_expiry(d, mix(0, item->member), item->expiry_ms);
    }
}

static void decode_entry(void *decoder, struct stream_id id, const struct slice *strings,
                         size_t count)
{
    char text[STREAM_ID_SIZE];
    uint64_t hash = mix(0, stream_id_format(id, text));

    for (size_t i = 0; i < count; i++)
        hash = mix(hash, strings[i]);
    ((struct decoder *)decoder)->digest->value += hash;
}

static void decode_counters(void *decoder, struct stream_id last, struct stream_id max_deleted,
                            uint64_t added)
{
    (void)max_deleted;
    (void)added;
    decode_entry(decoder, last, NULL, 0);
}

void digest_decode(struct copy *c, struct rdb_file *file, const struct rdb_record *record,
                   struct digest *d)
{
    struct decoder decoder = {d, server_now_ms(&c->target)};
    const struct rdb_visitor visitor = {&decoder,     decode_string,   decode_items, NULL,
                                        decode_entry, decode_counters, false};

    d->type = record->type;
    d->expires_ms = record->expires_ms;
    if (d->type != KEY_TYPES && !rdb_value_visit(file, record, &visitor))
        d->result = copy_fail(c, COPY_REJECTED, "it exceeds a limit of Clockwise");
    else if ((d->expires_ms != 0 && d->expires_ms < decoder.now_ms) ||
             (d->elements == 0 && d->type != KEY_TYPES && copy_commands[d->type].add != NULL))
        d->result = COPY_GONE;
}

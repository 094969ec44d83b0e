/* --verify: compares the keys of the source and the target, and lists those that differ. It writes nothing. The two sides are
 * not read at one moment, and a scan may repeat an element. So a key is listed only if it also differs when it is read again. */
#include "tools/move/copy/digest.h"

#include "core/ring/position.h"
#include "tools/move/copy/leases.h"

#include <inttypes.h>
#include <stdio.h>

#define BATCH_KEYS    256
#define PAGE_ELEMENTS 256
#define ATTEMPTS      2
#define TOLERANCE_MS  1000

struct batch {
    struct copy *copy;
    struct rdb_file *file; /* NULL: the source is a server */
    uint64_t found;        /* keys of the source that the target has */

    size_t count;
    struct buf names[BATCH_KEYS];
    struct rdb_record records[BATCH_KEYS];
    struct digest source[BATCH_KEYS], target[BATCH_KEYS];
};

static bool has_exact_field_times(const struct server *s)
{
    return s->field_ttl_command != NULL && strcmp(s->field_ttl_command, "HPEXPIRETIME") == 0;
}

/* A followed import keeps the times, and any other adds the difference of the clocks. Before 7.0, Redis sends its replicas
 * relative TTLs, which then end later by the lag. */
static bool expire_together(const struct batch *b, int64_t source_ms, int64_t target_ms)
{
    int64_t later_ms = target_ms - source_ms,
            shift_ms = b->file != NULL ? 0 : copy_clock_shift(b->copy);

    if (source_ms == 0 || target_ms == 0)
        return source_ms == target_ms;
    return llabs(later_ms) <= llabs(shift_ms) + TOLERANCE_MS ||
           (later_ms > 0 && b->file == NULL && b->copy->source.version < SERVER_VERSION(7, 0));
}

static bool is_about_to_expire(const struct server *s, const struct digest *d)
{
    return d->expires_ms != 0 && d->expires_ms <= server_now_ms(s) + TOLERANCE_MS;
}

/* Returns NULL if the two are the same. */
static const char *difference(const struct batch *b, const struct digest *source,
                              const struct digest *target)
{
    const struct copy *c = b->copy;

    ASSERT(c != NULL);
    if (source->result > COPY_GONE || target->result > COPY_GONE)
        return c->why;
    if (source->result == COPY_GONE)
        return target->result == COPY_GONE || is_about_to_expire(&c->target, target)
                   ? NULL
                   : "only the target has it";
    if (target->result == COPY_GONE)
        return is_about_to_expire(&c->source, source) ? NULL : "the target lacks it";
    if (source->type != target->type)
        return "the types differ";
    if (source->value != target->value)
        return "the values differ";
    if (b->file == NULL && source->groups != target->groups)
        return "the consumer groups differ";
    bool exact =
        has_exact_field_times(&c->target) &&
        (b->file != NULL || (has_exact_field_times(&c->source) && copy_clock_shift(c) == 0));

    if (source->expiring_fields != target->expiring_fields ||
        (exact && source->field_times != target->field_times))
        return "the TTLs of fields differ";
    return expire_together(b, source->expires_ms, target->expires_ms) ? NULL : "the TTLs differ";
}

static void read_both(struct batch *b, size_t first, size_t count, int64_t page)
{
    struct copy *c = b->copy;

    for (size_t i = first; i < first + count; i++) {
        b->source[i] = b->target[i] = (struct digest){.name = buf_slice(&b->names[i])};
        if (b->file != NULL)
            digest_decode(c, b->file, &b->records[i], &b->source[i]);
    }
    if (b->file == NULL)
        digest_read(c, &c->source, b->source + first, count, page);
    digest_read(c, &c->target, b->target + first, count, page);
}

static bool has_result(const struct batch *b, size_t i, enum copy_result result)
{
    return b->source[i].result == result || b->target[i].result == result;
}

static bool is_left_out(const struct batch *b, size_t i)
{
    return b->file == NULL && b->target[i].result == COPY_GONE &&
           leases_check(b->copy, &b->copy->source, b->source[i].name) == COPY_LEASED;
}

static void compare_key(struct batch *b, size_t i)
{
    uint64_t failing_since_us = 0;
    int64_t page = PAGE_ELEMENTS;
    const char *why;

    for (int attempt = 0;
         (why = difference(b, &b->source[i], &b->target[i])) != NULL && !is_left_out(b, i);) {
        if (has_result(b, i, COPY_RETRY) ? !copy_back_off(b->copy, &failing_since_us)
                                         : copy_stopped(b->copy))
            return;
        if (!has_result(b, i, COPY_RETRY) && attempt++ == ATTEMPTS) {
            b->copy->different++;
            copy_list_key(b->copy, "differs", b->source[i].name, why);
            break;
        }
        page = has_result(b, i, COPY_TOO_LARGE) ? 1 : page;
        read_both(b, i, 1, page);
    }
    b->found += b->target[i].result != COPY_GONE;
    b->copy->progress.keys++;
    b->copy->progress.done++;
}

static void compare_batch(struct batch *b)
{
    read_both(b, 0, b->count, PAGE_ELEMENTS);
    for (size_t i = 0; i < b->count; i++) {
        compare_key(b, i);
        buf_free(&b->names[i]);
    }
    b->count = 0;
}

static void add_key(struct batch *b, struct slice name)
{
    copy_append(b->copy, &b->names[b->count++], name.data, name.len);
    if (b->count == BATCH_KEYS)
        compare_batch(b);
}

/* The names are copied, because a comparison uses the connection on which they have arrived. */
static void add_kept(struct batch *b, struct buf *names)
{
    for (struct slice rest = buf_slice(names), name;
         rest.len > 0 && varint_take_string(&rest, &name);)
        add_key(b, name);
    buf_free(names);
}

static bool is_owned(const uint16_t *owners, size_t primary, struct slice key)
{
    return owners == NULL || owners[position_slot_of_key(key)] == primary;
}

void verify_server(struct copy *c, const uint16_t *owners, size_t primary)
{
    struct copy_scan ours = {.pipe = &c->source.pipe}, theirs = {.pipe = &c->target.pipe};
    const struct reply *keys, *reply;
    struct batch b = {.copy = c};
    struct buf names = {0};

    while (copy_scan(c, &ours, &keys)) {
        for (uint32_t i = 1; i < keys->span; i++)
            copy_append_name(c, &names, keys[i].text);
        add_kept(&b, &names);
    }
    while (copy_scan(c, &theirs, &keys)) {
        for (uint32_t i = 1; i < keys->span; i++) {
            if (is_owned(owners, primary, keys[i].text))
                copy_request(&c->source.pipe, "EXISTS", keys[i].text);
        }
        for (uint32_t i = 1; i < keys->span; i++) {
            if (is_owned(owners, primary, keys[i].text) &&
                (copy_read(c, &c->source.pipe, &reply) != COPY_OK || reply->number == 0))
                copy_append_name(c, &names, keys[i].text);
        }
        add_kept(&b, &names);
    }
    compare_batch(&b);
}

void verify_presence(struct copy *c)
{
    struct copy_scan scan = {.pipe = &c->source.pipe};
    const struct reply *keys, *reply;

    while (copy_scan(c, &scan, &keys)) {
        for (uint32_t i = 1; i < keys->span; i++)
            copy_request(&c->target.pipe, "EXISTS", keys[i].text);
        for (uint32_t i = 1; i < keys->span; i++) {
            if ((copy_read(c, &c->target.pipe, &reply) == COPY_OK ||
                 copy_call(c, &c->target.lookup, WORDS("EXISTS", keys[i].text), &reply) ==
                     COPY_OK) &&
                reply->number > 0)
                continue;
            if (c->stop[0] != 0 || leases_check(c, &c->source, keys[i].text) != COPY_OK ||
                (copy_call(c, &c->source.lookup, WORDS("PTTL", keys[i].text), &reply) == COPY_OK &&
                 reply->number != -1 && reply->number <= TOLERANCE_MS))
                continue;
            c->rejected++;
            copy_list_key(c, "not moved", keys[i].text,
                          "the target lacks it after the copy, and may have evicted it");
        }
    }
}

/* A file has no index, so the keys that only the target has are counted, but not named. */
void verify_file(struct copy *c, struct rdb_file *file)
{
    struct rdb_cursor cursor = {.database = c->source.database};
    struct batch b = {.copy = c, .file = file};

    while (c->stop[0] == 0 && rdb_file_next(file, &cursor, &b.records[b.count])) {
        struct slice name = rdb_file_name(file, &b.records[b.count]);

        if (copy_matches(c, name))
            add_key(&b, name);
    }
    compare_batch(&b);
    if (file->failed)
        copy_fail(c, COPY_STOP, "cannot read the snapshot: %s", file->why);
    uint64_t count = leases_count_unleased(c, &c->target);

    if (count > b.found) {
        progress_clear(&c->progress);
        printf("differs: database %u: keys that only the target has: %" PRIu64 "\n",
               c->target.database, count - b.found);
        c->different += count - b.found;
    }
}

/* Scans the source and copies its small keys. Each batch takes three pipelined rounds: types, lengths
 * and values. The lengths bound what the source must buffer for us. The writes of one batch are still
 * in flight while the next is read. Every other key is deferred to single.c. */
#include "tools/move/copy/copy.h"

#include "base/err.h"
#include "tools/move/copy/leases.h"
#include "tools/move/copy/name_table.h"

#include <stdio.h>

#define SMALL_ELEMENTS 1024
#define ELEMENT_BYTES  256               /* assumed size of an element that has not been read yet */
#define ROUND_BYTES    ((size_t)4 << 20) /* of the values that are asked for at once */
#define SMALL_REPLY    ((size_t)2 << 20)
#define WRITE_WINDOW   4096              /* commands in flight to the target */
#define WRITE_NAMES    ((size_t)4 << 20) /* bytes of their keys */
#define PUSH_EVERY     128

struct item {
    struct key key;
    uint64_t weight;    /* expected bytes of the value */
    struct reply *hash; /* owned: the value, while its field TTLs are on their way */
    bool done;          /* reported or deferred */
};

/* A queue entry. The bytes of the key's name follow it. */
struct queued {
    struct key key;
    size_t commands;
};

struct batch {
    struct copy *copy;
    struct buf names, items;
    struct buf writes;   /* keys whose replies the target has yet to send */
    struct buf deferred; /* keys for single_copy() */
    size_t hash_bytes;   /* of the items' hashes */
    batch_done_fn *done; /* NULL: defer or report the keys */
    void *done_arg;
    struct name_table last_page; /* see skip_repeated() */
};

static void enqueue(struct batch *b, struct buf *queue, const struct key *key, size_t commands)
{
    const struct queued entry = {.key = *key, .commands = commands};

    if (buf_reserve(queue, sizeof entry + key->name.len) == NULL) {
        copy_fail(b->copy, COPY_STOP, "%s", err_text(-ERR_NOMEM));
        return;
    }
    copy_append(b->copy, queue, &entry, sizeof entry);
    copy_append(b->copy, queue, key->name.data, key->name.len);
}

/* The name stays valid until the queue is changed. */
static struct queued peek(const struct buf *queue)
{
    struct queued entry;

    memcpy(&entry, buf_head(queue), sizeof entry);
    entry.key.name.data = buf_head(queue) + sizeof entry;
    return entry;
}

static void finish(struct batch *b, const struct key *key, enum copy_result result)
{
    if (b->done != NULL)
        b->done(b->done_arg, key, result);
    else if (result == COPY_TOO_LARGE || result == COPY_CHANGED || result == COPY_RETRY)
        enqueue(b, &b->deferred, key, 0);
    else
        copy_report(b->copy, key, result);
}

static void settle(struct batch *b, struct item *item, enum copy_result result)
{
    if (result != COPY_OK && !item->done) {
        item->done = true;
        finish(b, &item->key, result);
    }
}

static void finish_oldest_write(struct batch *b)
{
    struct queued entry = peek(&b->writes);
    enum copy_result result = write_read_result(b->copy, &entry.key, entry.commands);

    if (result == COPY_OK)
        b->copy->progress.bytes += entry.key.bytes;
    /* The write may have taken effect. The next attempt must not take it for an older key. */
    entry.key.replace = entry.key.replace || result == COPY_RETRY;
    finish(b, &entry.key, result);
    buf_consume(&b->writes, sizeof entry + entry.key.name.len);
}

static void finish_writes(struct batch *b)
{
    while (buf_len(&b->writes) > 0)
        finish_oldest_write(b);
}

static void copy_deferred(struct batch *b)
{
    if (buf_len(&b->deferred) > 0)
        finish_writes(b);
    while (buf_len(&b->deferred) > 0 && !copy_stopped(b->copy)) {
        struct queued entry = peek(&b->deferred);

        single_copy(b->copy, &entry.key);
        buf_consume(&b->deferred, sizeof entry + entry.key.name.len);
    }
}

/* In an available database, a page of SCAN can begin with the last keys of the one before. */
static void skip_repeated(struct batch *b, struct item *items, size_t count)
{
    for (size_t i = 0; i < count; i++)
        items[i].done = name_table_find(&b->last_page, items[i].key.name) != NULL;
    name_table_clear(&b->last_page);
    for (size_t i = 0; i < count; i++)
        name_table_add(b->copy, &b->last_page, items[i].key.name);
}

static void read_types(struct batch *b, struct item *items, size_t count)
{
    for (size_t i = 0; i < count; i++)
        copy_request(&b->copy->source.pipe, "TYPE", items[i].key.name);
    for (size_t i = 0; i < count; i++)
        settle(b, &items[i], copy_read_type(b->copy, &items[i].key));
}

static void skip_leased(struct batch *b, struct item *items, size_t count)
{
    struct leases leases = {.copy = b->copy, .server = &b->copy->source};

    for (size_t i = 0; i < count; i++) {
        if (!items[i].done)
            leases_add(&leases, items[i].key.name);
    }
    for (size_t i = 0; i < count; i++) {
        if (!items[i].done)
            settle(b, &items[i], leases_take(&leases));
    }
    leases_free(&leases);
}

static void skip_existing(struct batch *b, struct item *items, size_t count)
{
    struct pipeline *p = &b->copy->target.lookup;
    const struct reply *reply;

    for (size_t i = 0; i < count; i++) {
        if (!items[i].done)
            copy_request(p, "EXISTS", items[i].key.name);
    }
    for (size_t i = 0; i < count; i++) {
        if (items[i].done)
            continue;
        enum copy_result result = copy_read(b->copy, p, &reply);
        settle(b, &items[i], reply->number > 0 ? COPY_EXISTS : result);
    }
}

static void read_lengths(struct batch *b, struct item *items, size_t count)
{
    struct copy *c = b->copy;

    for (size_t i = 0; i < count; i++) {
        if (!items[i].done)
            copy_request(&c->source.pipe, copy_commands[items[i].key.type].length,
                         items[i].key.name);
    }
    for (struct item *item = items; item < items + count; item++) {
        uint64_t length;

        if (item->done)
            continue;
        settle(b, item, copy_read_length(c, &item->key, &length));
        bool string = item->key.type == KEY_STRING;
        if (copy_commands[item->key.type].fetch[0] == NULL ||
            length > (string ? COPY_PIECE_BYTES : SMALL_ELEMENTS))
            settle(b, item, COPY_TOO_LARGE);
        item->weight = item->key.name.len + (string ? length : length * ELEMENT_BYTES);
    }
}

static bool may_have_siblings(const struct copy *c, const struct key *key)
{
    return c->source.available && key->type == KEY_STRING;
}

static void request_value(struct copy *c, const struct key *key)
{
    const char *const *fetch = copy_commands[key->type].fetch;
    size_t words = 1;

    while (fetch[words] != NULL)
        words++;
    copy_request_expiry(c, key);
    pipeline_begin(&c->source.pipe, words + 1);
    pipeline_text(&c->source.pipe, may_have_siblings(c, key) ? "CW.GET" : fetch[0]);
    pipeline_word(&c->source.pipe, key->name);
    for (size_t i = 1; i < words; i++)
        pipeline_text(&c->source.pipe, fetch[i]);
}

static enum copy_result queue_write(struct batch *b, struct key *key, const struct reply *value)
{
    struct copy *c = b->copy;

    key->bytes = key->name.len;
    enum copy_result result = key->type == KEY_STRING ? COPY_OK : items_read(c, key, value);

    if (result != COPY_OK)
        return result;
    while (buf_len(&b->writes) > 0 &&
           (pipeline_full(&c->target.pipe) || buf_len(&b->writes) > WRITE_NAMES))
        finish_oldest_write(b);
    if (pipeline_lingers(&c->target.pipe))
        finish_writes(b);
    size_t before = c->target.pipe.pending;

    if (key->type == KEY_STRING)
        write_string(c, key, value->text);
    else
        write_collection(c, key, false);
    enqueue(b, &b->writes, key, c->target.pipe.pending - before);
    return COPY_OK;
}

/* The question for the TTLs must name the fields. Keeping the hash saves a round trip for each one. */
static void keep_hash(struct batch *b, struct item *item, const struct reply *value)
{
    size_t size = value->span * sizeof *value;

    ASSERT(value->span > 0);
    for (uint32_t i = 0; i < value->span; i++)
        size += value[i].text.len;
    if ((item->hash = malloc(size)) == NULL) {
        copy_fail(b->copy, COPY_STOP, "%s", err_text(-ERR_NOMEM));
        return;
    }
    uint8_t *text = (uint8_t *)(item->hash + value->span);

    for (uint32_t i = 0; i < value->span; text += value[i++].text.len) {
        item->hash[i] = value[i];
        item->hash[i].text.data = memcpy(text, value[i].text.data, value[i].text.len);
    }
    b->hash_bytes += size;
    items_request_ttls(&b->copy->source, item->key.name, value);
}

static void forward_hashes(struct batch *b, struct item *items, size_t count)
{
    for (struct item *item = items; item < items + count; item++) {
        if (item->hash == NULL)
            continue;
        settle(b, item, queue_write(b, &item->key, item->hash));
        free(item->hash);
        item->hash = NULL;
    }
    b->hash_bytes = 0;
}

/* Reads the replies to request_value(), and queues the write. */
static enum copy_result forward_value(struct batch *b, struct item *item)
{
    struct key *key = &item->key;
    struct copy *c = b->copy;
    const struct reply *value;
    enum copy_result result = copy_read_expiry(c, key);

    if (result != COPY_OK) {
        pipeline_read(&c->source.pipe, &value);
        return result;
    }
    result = copy_read(c, &c->source.pipe, &value);
    if (result != COPY_OK)
        return result;
    if (may_have_siblings(c, key)) {
        if (reply_at(value, 3)->number > 1)
            return COPY_TOO_LARGE;
        value = reply_at(reply_at(value, 3), 0);
    }
    if (value->type == REPLY_NIL || (value->type == REPLY_ARRAY && value->number == 0))
        return COPY_GONE;
    if (key->type != KEY_STRING)
        result = write_check_elements(c, key, value);
    if (result != COPY_OK || c->stop[0] != 0)
        return result;
    if (!items_may_expire(&c->source, key->type))
        return queue_write(b, key, value);
    keep_hash(b, item, value);
    return COPY_OK;
}

/* Copies the values of the first items. Returns their number. */
static size_t copy_round(struct batch *b, struct item *items, size_t count)
{
    struct copy *c = b->copy;
    uint64_t limit = copy_step_bytes(c, ROUND_BYTES), weight = 0, bytes = 0;
    size_t taken = 0;

    for (; taken < count && weight <= limit; taken++) {
        if (!items[taken].done) {
            request_value(c, &items[taken].key);
            weight += items[taken].weight;
        }
    }
    c->source.pipe.max_reply = SMALL_REPLY;
    for (size_t i = 0; i < taken; i++) {
        if (!items[i].done)
            settle(b, &items[i], forward_value(b, &items[i]));
        if (b->hash_bytes > ROUND_BYTES || i + 1 == taken)
            forward_hashes(b, items, i + 1);
        if (i % PUSH_EVERY == PUSH_EVERY - 1)
            pipeline_push(&c->target.pipe);
    }
    c->source.pipe.max_reply = PIPELINE_MAX_REPLY;
    pipeline_push(&c->target.pipe);
    if (c->throttle.per_second != 0 && weight > limit)
        finish_writes(b);
    for (size_t i = 0; i < taken; i++)
        bytes += items[i].key.bytes;
    throttle_charge(&c->throttle, bytes);
    return taken;
}

static void copy_batch(struct batch *b, const struct reply *keys)
{
    struct copy *c = b->copy;
    size_t count = keys->span - 1, offset = 0;

    buf_clear(&b->names);
    buf_clear(&b->items);
    for (size_t i = 1; i <= count; i++) {
        const struct item item = {.key = {.name = keys[i].text, .replace = c->replace}};

        copy_append(b->copy, &b->names, item.key.name.data, item.key.name.len);
        copy_append(b->copy, &b->items, &item, sizeof item);
    }
    if (count == 0 || copy_stopped(c))
        return;
    struct item *items = (struct item *)buf_head(&b->items);
    for (size_t i = 0; i < count; i++) {
        items[i].key.name.data = buf_len(&b->names) > 0 ? buf_head(&b->names) + offset : NULL;
        offset += items[i].key.name.len;
    }
    if (b->done == NULL && c->output == NULL)
        marker_set(c, items[0].key.name);
    if (c->source.available)
        skip_repeated(b, items, count);
    read_types(b, items, count);
    skip_leased(b, items, count);
    if (c->check_existing)
        skip_existing(b, items, count);
    read_lengths(b, items, count);
    for (size_t done = 0; done < count && !copy_stopped(c);)
        done += copy_round(b, items + done, count - done);
}

static void free_batch(struct batch *b)
{
    name_table_clear(&b->last_page);
    buf_free(&b->names);
    buf_free(&b->items);
    buf_free(&b->writes);
    buf_free(&b->deferred);
}

void batch_copy_keys(struct copy *c, const struct reply *keys, batch_done_fn *done, void *arg)
{
    struct batch b = {.copy = c, .done = done, .done_arg = arg};

    c->target.pipe.window = WRITE_WINDOW;
    copy_batch(&b, keys);
    finish_writes(&b);
    copy_deferred(&b);
    free_batch(&b);
}

void batch_copy_all(struct copy *c)
{
    struct batch b = {.copy = c, .last_page.entry_bytes = sizeof(struct name_entry)};
    struct copy_scan scan = {.pipe = &c->source.pipe};
    const struct reply *keys;

    c->target.pipe.window = WRITE_WINDOW;
    while (copy_scan(c, &scan, &keys)) {
        copy_batch(&b, keys);
        copy_deferred(&b);
    }
    finish_writes(&b);
    copy_deferred(&b);
    free_batch(&b);
}

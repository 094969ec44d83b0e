/* Imports the keys of an RDB file. Small keys go in pipelined batches, and one batch is in flight while the next is read.
 * A large key, or one that needs another attempt, goes alone. It is read from the file again, so no value is kept. */
#include "tools/move/copy/rebuild.h"

#include "base/err.h"
#include "base/number.h"

#define BATCH_KEYS  2048
#define BATCH_BYTES ((uint64_t)1 << 20)
#define PUSH_EVERY  128
#define MSET_KEYS   64
#define MSET_BYTES  4096 /* of each value */

enum entry_state { ENTRY_UNSENT, ENTRY_SENT, ENTRY_ALONE, ENTRY_REPORTED };

struct entry {
    struct rdb_record record;
    enum entry_state state;
    uint32_t keys; /* of the command that starts with this key */
    bool is_heavy; /* its one command exceeds the target's request_memory */
    bool in_doubt; /* a write may have taken effect, so the next one replaces the key */
};

struct batch {
    struct entry entries[BATCH_KEYS];
    size_t count;
    bool has_alone;
};

struct load {
    struct copy *copy;
    struct rebuild rebuild;
    struct rdb_cursor cursor;
    struct batch batches[2];
    bool uses_mset; /* it overwrites keys, and would be a transaction across shards */

    /* Of the key that goes alone. */
    const struct entry *alone;
    enum copy_result staging;
};

static void count_bytes(struct copy *c, uint64_t bytes)
{
    c->progress.bytes += bytes;
    throttle_charge(&c->throttle, bytes);
}

static void count_command(struct copy *c, size_t count, const struct slice *words)
{
    uint64_t bytes = 0;

    for (size_t i = 1; i < count; i++)
        bytes += words[i].len;
    count_bytes(c, bytes);
}

static void send_small(void *load, size_t count, const struct slice *words)
{
    struct copy *c = ((struct load *)load)->copy;

    pipeline_command(&c->target.pipe, count, words);
    count_command(c, count, words);
}

/* Such a key is staged in pieces instead. */
static bool proves_heavy(const struct copy *c, struct entry *e, enum copy_result result)
{
    if (result != COPY_REJECTED || e->is_heavy || rebuild_is_light(&e->record) ||
        strstr(c->why, "request_memory") == NULL)
        return false;
    e->is_heavy = true;
    return true;
}

/* Keys that go alone. */

static void send_staged(void *load, size_t count, const struct slice *words)
{
    struct load *l = load;
    struct copy *c = l->copy;

    if (l->staging != COPY_OK)
        return;
    write_stage_command(c, count, words);
    count_command(c, count, words);
    l->staging = c->stage_result;
    /* The first sync gives the staging key its TTL. */
    if (l->staging == COPY_OK && (!c->staged || pipeline_full(&c->target.pipe)))
        l->staging = write_stage_sync(c);
}

static enum copy_result stage(struct load *l, const struct rdb_record *record)
{
    struct rebuild staged = l->rebuild;

    staged.send = send_staged;
    l->staging = COPY_OK;
    enum copy_result result = rebuild_large(&staged, record, l->copy->stage);

    return result != COPY_OK       ? result
           : l->staging != COPY_OK ? l->staging
                                   : write_stage_sync(l->copy);
}

static enum copy_result queue_alone(struct copy *c, struct key *key, void *load)
{
    struct load *l = load;
    const struct rdb_record *record = &l->alone->record;
    bool in_doubt = key->replace;

    l->rebuild.now_ms = server_now_ms(&c->target);
    enum copy_result result = rebuild_describe(&l->rebuild, record, key);

    key->replace |= in_doubt;
    if (result != COPY_OK || (result = single_begin(c, key)) != COPY_OK)
        return result;
    if (rebuild_is_small(record) && !l->alone->is_heavy)
        return rebuild_small(&l->rebuild, record, key);
    if ((result = stage(l, record)) == COPY_OK)
        write_collection(c, key, true);
    return result;
}

static void load_alone(struct load *l, struct batch *b)
{
    for (struct entry *e = b->entries; b->has_alone && e < b->entries + b->count; e++) {
        struct key key = {.replace = e->in_doubt};

        if (e->state != ENTRY_ALONE || copy_stopped(l->copy))
            continue;
        l->alone = e;
        enum copy_result result = single_write(l->copy, &key, queue_alone, l);

        if (proves_heavy(l->copy, e, result))
            result = single_write(l->copy, &key, queue_alone, l);
        copy_report(l->copy, &key, result);
    }
    b->has_alone = false;
}

/* Batches. */

static void settle(struct load *l, struct batch *b, struct entry *e, enum copy_result result)
{
    struct key key = {.type = e->record.type};

    if (result == COPY_RETRY || result == COPY_TOO_LARGE || proves_heavy(l->copy, e, result)) {
        e->in_doubt = e->state == ENTRY_SENT && !e->is_heavy;
        e->state = ENTRY_ALONE;
        b->has_alone = true;
        return;
    }
    if (result != COPY_OK)
        key.name = rdb_file_name(l->rebuild.file, &e->record);
    copy_report(l->copy, &key, result);
    e->state = ENTRY_REPORTED;
}

static void read_batch(struct load *l, struct batch *b)
{
    struct rdb_file *file = l->rebuild.file;
    uint64_t most = copy_step_bytes(l->copy, BATCH_BYTES), bytes = 0;
    struct rdb_record record;

    ASSERT(!b->has_alone);
    b->count = 0;
    if (copy_stopped(l->copy))
        return;
    while (b->count < BATCH_KEYS && bytes <= most && rdb_file_next(file, &l->cursor, &record)) {
        if (l->copy->match != NULL && !copy_matches(l->copy, rdb_file_name(file, &record)))
            continue;
        if (b->count == 0)
            marker_set(l->copy, rdb_file_name(file, &record));
        b->entries[b->count++] = (struct entry){.record = record};
        bytes += record.value_at - record.name_at + record.weight;
    }
}

/* An available database has no conditional writes. */
static void skip_existing(struct load *l, struct batch *b)
{
    struct pipeline *p = &l->copy->target.lookup;
    const struct reply *reply;

    for (size_t i = 0; i < b->count; i++)
        copy_request(p, "EXISTS", rdb_file_name(l->rebuild.file, &b->entries[i].record));
    for (size_t i = 0; i < b->count; i++) {
        enum copy_result result = copy_read(l->copy, p, &reply);

        if (result != COPY_OK || reply->number > 0)
            settle(l, b, &b->entries[i], result != COPY_OK ? result : COPY_EXISTS);
    }
}

static bool suits_mset(const struct entry *e)
{
    return e->record.type == KEY_STRING && e->record.expires_ms == 0 &&
           e->record.weight <= MSET_BYTES;
}

/* Sends the small strings from this entry on in one command. Returns false if there are none. */
static bool send_mset(struct load *l, struct entry *first, size_t most)
{
    struct rdb_file *file = l->rebuild.file;
    struct pipeline *p = &l->copy->target.pipe;
    uint64_t bytes = 0;

    while (first->keys < min_u64(most, MSET_KEYS) && suits_mset(first + first->keys))
        first->keys++;
    if (first->keys == 0 || rebuild_check_file(&l->rebuild) != COPY_OK)
        return false;
    pipeline_begin(p, 1 + 2 * (size_t)first->keys);
    pipeline_text(p, "MSET");
    for (struct entry *e = first; e < first + first->keys; e++) {
        struct slice name = rdb_file_name(file, &e->record),
                     value = rdb_value_read(file, &e->record);

        pipeline_word(p, name);
        pipeline_word(p, value);
        bytes += name.len + value.len;
        e->state = ENTRY_SENT;
    }
    /* The command has empty words then, and must not be sent. */
    if (rebuild_check_file(&l->rebuild) != COPY_OK)
        pipeline_abort(p, -ERR_IO, file->why);
    pipeline_push(p);
    count_bytes(l->copy, bytes);
    return true;
}

struct offer {
    struct copy *copy;
    const struct key *key;
    bool is_kept;
};

static void offer_string(void *offer, struct slice value)
{
    struct offer *o = offer;

    o->is_kept = write_keeps(o->copy, o->key, (struct copy_value){.string = value});
}

static void offer_items(void *offer, const struct item *items, size_t count)
{
    struct offer *o = offer;

    o->is_kept = write_keeps(o->copy, o->key, (struct copy_value){.items = items, .count = count});
}

static bool keeps(struct load *l, const struct rdb_record *record, const struct key *key)
{
    struct offer o = {l->copy, key, false};

    if (l->copy->keep != NULL &&
        record->weight < (key->type == KEY_STRING ? COPY_KEPT_BYTES : RDB_RUN_BYTES))
        rdb_value_visit(l->rebuild.file, record,
                        &(struct rdb_visitor){&o, offer_string, .items = offer_items});
    if (o.is_kept)
        count_bytes(l->copy, key->bytes);
    return o.is_kept;
}

static void send_batch(struct load *l, struct batch *b)
{
    struct copy *c = l->copy;

    l->rebuild.now_ms = server_now_ms(&c->target);
    if (c->check_existing && c->target.available)
        skip_existing(l, b);
    for (size_t i = 0; i < b->count; i++) {
        struct entry *e = &b->entries[i];
        struct key key;

        if (e->state != ENTRY_UNSENT || (l->uses_mset && send_mset(l, e, b->count - i)))
            continue;
        e->keys = 1;
        enum copy_result result = rebuild_describe(&l->rebuild, &e->record, &key);
        bool sends = result == COPY_OK && !keeps(l, &e->record, &key);

        if (sends)
            result = rebuild_is_small(&e->record) ? rebuild_small(&l->rebuild, &e->record, &key)
                                                  : COPY_TOO_LARGE;
        if (sends && result == COPY_OK)
            e->state = ENTRY_SENT;
        else
            settle(l, b, e, result);
        if (i % PUSH_EVERY == PUSH_EVERY - 1)
            pipeline_push(&c->target.pipe);
    }
    pipeline_push(&c->target.pipe);
}

static void await_batch(struct load *l, struct batch *b)
{
    for (struct entry *e = b->entries; e < b->entries + b->count; e++) {
        if (e->state != ENTRY_SENT)
            continue;
        enum copy_result result = write_read_result(l->copy, &(struct key){0}, 1);

        /* The refusal may concern only one of the keys. */
        if (result == COPY_REJECTED && e->keys > 1) {
            l->uses_mset = false;
            result = COPY_RETRY;
        }
        for (uint32_t i = 0; i < e->keys; i++)
            settle(l, b, e + i, result);
    }
}

void load_database(struct copy *c, struct rdb_file *file)
{
    struct load *l = calloc(1, sizeof *l);

    if (l == NULL) {
        copy_fail(c, COPY_STOP, "%s", err_text(-ERR_NOMEM));
        return;
    }
    l->copy = c;
    l->rebuild = (struct rebuild){.copy = c, .file = file, .send = send_small, .arg = l};
    l->uses_mset = !c->check_existing && probe_is_one_group(&c->target);
    l->cursor.database = c->source.database;
    for (size_t turn = 0, count = 1; count > 0; turn ^= 1) {
        struct batch *next = &l->batches[turn], *previous = &l->batches[turn ^ 1];

        read_batch(l, next);
        count = next->count;
        if (pipeline_lingers(&c->target.pipe))
            await_batch(l, previous);
        send_batch(l, next);
        await_batch(l, previous);
        if (previous->has_alone) {
            await_batch(l, next);
            load_alone(l, previous);
        }
    }
    rebuild_check_file(&l->rebuild);
    free(l);
}

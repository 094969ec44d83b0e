/* Selects the whole keys among damaged rows, in two scans: one judges the values, and one copies. See offline_keys.h. */
#include "store/offline/offline_keys.h"

#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/linearizable/collection/collection_layout.h"
#include "core/linearizable/collection/rank_row.h"
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_extent.h"
#include "core/linearizable/data/data_lease.h"
#include "core/linearizable/data/data_shard.h"
#include "core/linearizable/group/group_slots.h"
#include "core/linearizable/shard/shard_intent.h"

enum { HEAD_KEY = DATA_TABLE_PREFIX + OFFLINE_ID_BYTES, ELEMENT_PREFIX = DATA_TABLE_PREFIX + 8 };

/* A value with element rows, by generation. */
struct value {
    struct hashmap_node node;
    bool is_counted; /* the numbers below show whether a row is absent */
    bool has_tree, dropped;
    uint64_t missing_items, missing_index_rows, missing_pieces;
    /* The sum over the ids that its tree refers to, less those that have a row. */
    uint64_t unresolved;
};

struct lease {
    struct hashmap_node node;
    struct data_lease fields;
};

struct selection {
    struct offline_rows *rows;
    struct offline_damage *damage;
    uint32_t shard;
    lmdb_salvage_fn *put;
    void *arg;
    int error;
    bool has_state, has_intents, drops_intents, drops_sessions;
    struct data_state before, after;
    struct hashmap values, leases;
};

static void put_row(struct selection *s, struct slice key, struct slice value)
{
    if (s->error == 0)
        s->error = s->put(s->arg, key, value);
}

/* The table of a row of the current epoch, or 0. */
static enum data_table table_of(const struct selection *s, struct slice key)
{
    return key.len >= DATA_TABLE_PREFIX && key.data[0] == DATA_SPACE_EPOCH &&
                   load_be64(key.data + 1) == s->before.epoch
               ? key.data[DATA_TABLE_PREFIX - 1]
               : 0;
}

static struct hash128 id_at_end(struct slice key)
{
    return (struct hash128){load_be64(key.data + key.len - 16), load_be64(key.data + key.len - 8)};
}

static bool is_intent(struct slice key)
{
    return key.data[0] == DATA_SPACE_INTENTS &&
           (key.data[1] == SHARD_TABLE_LOCKS || key.data[1] == SHARD_TABLE_INTENT ||
            key.data[1] == SHARD_TABLE_STAGED);
}

/* The first scan. Every row is current, so a value is whole if none is absent. */

static uint64_t weight_of(uint64_t id)
{
    return hash64(&id, sizeof id);
}

static int survey_head(struct selection *s, struct slice row)
{
    struct slice name, numbers;
    struct data_head head;
    struct collection_layout layout;
    struct rank_root root;
    int err = data_row_decode_head(row, &head, &name, &numbers);

    if (err != 0 || head.generation == 0)
        return err;
    struct value *v = offline_find_or_add(&s->values, head.generation, sizeof *v);

    if (v == NULL)
        return -ERR_NOMEM;
    switch (head.type) {
    case DATA_STRING:
        v->is_counted = true;
        v->missing_items = data_chunk_count(head.size);
        break;
    case DATA_COLLECTIONS:
        v->is_counted = v->has_tree = true;
        v->missing_items = head.size;
        v->unresolved =
            collection_layout_decode(&head, numbers, &layout, &root) ? weight_of(root.node) : 1;
        v->missing_index_rows = layout.index_rows + layout.buckets;
        break;
    case DATA_STREAM: /* nothing counts all rows of its consumer groups */
    case DATA_NONE:
        break;
    }
    return 0;
}

/* Leaves and branches differ only in how many numbers an entry has. Its first is an id. */
static uint64_t weigh_node(struct slice row)
{
    uint64_t numbers = 0, id = 0, sum = 0, zigzag;
    uint8_t count;

    row = rank_row_entries(row, &count);
    for (struct slice rest = row; varint_take(&rest, &zigzag);)
        numbers++;
    for (uint64_t i = 0; count > 0 && i < numbers && varint_take(&row, &zigzag); i++)
        if (i % ((numbers + count - 1) / count) == 0)
            sum += weight_of(id += zigzag >> 1 ^ -(zigzag & 1));
    return sum;
}

static void survey_element(struct value *v, struct slice key, struct slice row)
{
    struct slice suffix = slice_of(key.data + ELEMENT_PREFIX, key.len - ELEMENT_PREFIX);
    struct collection_items items;

    if (!v->has_tree) {
        v->missing_items -= data_element_count((struct data_row){key, row});
        return;
    }
    unsigned kind = suffix.data[0] & 0xf0;

    v->missing_index_rows -= kind == COLLECTION_INDEX || kind == COLLECTION_BUCKET;
    if (kind == COLLECTION_NODE)
        v->unresolved += weigh_node(row) - weight_of(load_be(suffix.data + 1, suffix.len - 1));
    collection_layout_open_row(suffix, row, &items);
    v->missing_pieces += data_extent_count(items.in_pieces[COLLECTION_MEMBER]) +
                         data_extent_count(items.in_pieces[COLLECTION_VALUE]) -
                         (kind == COLLECTION_PIECE);
    for (uint64_t id; collection_layout_next_item(&items, &id, &row); v->missing_items--)
        v->unresolved -= weight_of(id);
}

static int survey_lease(struct selection *s, uint64_t id, struct slice row)
{
    struct lease *l = offline_find_or_add(&s->leases, id, sizeof *l);

    if (l == NULL)
        return -ERR_NOMEM;
    if (!data_lease_decode(row, &l->fields))
        return -ERR_CORRUPT;
    l->fields.id = id;
    l->fields.epoch = s->before.epoch;
    l->fields.keys = l->fields.name_bytes = l->fields.locks = 0; /* they are counted again */
    return 0;
}

static int survey_row(void *arg, struct slice key, struct slice row)
{
    struct selection *s = arg;

    if (key.data[0] == DATA_SPACE_STATE) {
        s->has_state = true;
        return data_row_decode_state(row, &s->before);
    }
    if (!s->has_state && key.data[0] < DATA_ROW_HOST)
        return -ERR_CORRUPT;
    s->has_intents |= is_intent(key);
    if (key.data[0] == DATA_SPACE_LEASES && key.data[1] == DATA_LEASE)
        return survey_lease(s, load_be64(key.data + 2), row);
    if (table_of(s, key) == DATA_TABLE_ELEMENT) {
        struct value *v = hashmap_find(&s->values, load_be64(key.data + DATA_TABLE_PREFIX));

        if (v != NULL)
            survey_element(v, key, row);
    }
    return table_of(s, key) == DATA_TABLE_HEAD ? survey_head(s, row) : 0;
}

/* Any gap among its rows costs a value that is not counted. */
static bool is_whole(const struct selection *s, const struct value *v)
{
    struct data_row_key prefix;

    if (hashmap_find(&s->rows->torn, v->node.hash) != NULL)
        return false;
    return (v->is_counted &&
            (v->missing_items | v->missing_index_rows | v->missing_pieces | v->unresolved) == 0) ||
           !offline_rows_has_gap(s->rows,
                                 data_row_elements(&prefix, s->before.epoch, v->node.hash));
}

static bool may_lack(const struct selection *s, uint8_t space)
{
    return s->rows->lost_entries || offline_rows_has_gap(s->rows, slice_of(&space, 1));
}

static void judge(struct selection *s)
{
    struct slice rest = buf_slice(&s->rows->remains), key, row, name;
    struct data_head head;

    s->drops_intents = may_lack(s, DATA_SPACE_INTENTS);
    for (unsigned space = DATA_ROW_HOST; space <= UINT8_MAX; space++)
        s->drops_sessions |= may_lack(s, (uint8_t)space);
    for (struct value *v = hashmap_next(&s->values, NULL); v != NULL;
         v = hashmap_next(&s->values, &v->node)) {
        v->dropped = !is_whole(s, v);
        /* A prepared transaction could bring back the head without its elements. */
        s->drops_intents |= v->dropped;
    }
    while (rest.len > 0 && varint_take_string(&rest, &key) && varint_take_string(&rest, &row))
        if (key.len == HEAD_KEY && table_of(s, key) == DATA_TABLE_HEAD &&
            data_row_decode_head(row, &head, &name, &row) == 0 &&
            hash128_equal(data_row_id(&s->before, name), id_at_end(key)))
            offline_damage_drop(s->damage, key.data + DATA_TABLE_PREFIX, name);
}

/* The second scan. */

static void index_head(struct selection *s, struct hash128 id, const struct data_head *head,
                       struct slice name, struct lease *lease)
{
    struct data_state *state = &s->after;
    bool foreign = state->splitting & DATA_SPLIT_TRIMS &&
                   data_shard_of_key(name, (uint32_t)state->shard_bits) != s->shard;
    uint64_t fields_due_ms = data_head_fields_due_ms(head);
    struct data_row_key key;

    ASSERT(lease != NULL ? lease->fields.id == head->lease : head->lease == 0);
    state->keys++;
    state->foreign_keys += foreign;
    if (head->expiry_ms != 0) {
        state->expiring++;
        state->foreign_expiring += foreign;
        put_row(s, data_row_expiry(&key, state->epoch, head->expiry_ms, id), slice_str(""));
    }
    if (fields_due_ms != 0)
        put_row(s, data_row_field_expiry(&key, state->epoch, fields_due_ms, id), slice_str(""));
    if (lease != NULL) {
        lease->fields.keys++;
        lease->fields.name_bytes += name.len;
        data_lease_attached(&key, state->epoch, head->lease);
        put_row(s, data_row_add_id(&key, id), slice_str(""));
    }
}

static bool keeps_head(struct selection *s, struct slice key, struct slice row)
{
    struct data_head head;
    struct slice name;

    if ((s->error = data_row_decode_head(row, &head, &name, &row)) != 0)
        return false;
    struct value *v = hashmap_find(&s->values, head.generation);
    struct lease *lease = hashmap_find(&s->leases, head.lease);

    if ((v == NULL || !v->dropped) && (head.lease == 0 || lease != NULL)) {
        offline_damage_keep(s->damage, key.data + DATA_TABLE_PREFIX);
        index_head(s, id_at_end(key), &head, name, lease);
        return true;
    }
    if (v != NULL)
        v->dropped = true;
    offline_damage_drop(s->damage, key.data + DATA_TABLE_PREFIX, name);
    return false;
}

static bool keeps_lock(struct selection *s, struct slice key, struct slice row)
{
    struct data_row_key held;
    uint64_t id = 0;
    struct lease *lease = varint_take(&row, &id) ? hashmap_find(&s->leases, id) : NULL;

    if (lease == NULL)
        return false;
    lease->fields.locks++;
    data_lease_row(&held, DATA_LEASE_HELD, id);
    put_row(s, data_row_add_id(&held, id_at_end(key)), slice_str(""));
    return true;
}

/* The other tables are derived, here or by the leader's background steps. */
static bool keeps_in_epoch(struct selection *s, struct slice key, struct slice row)
{
    bool keeps_unowned = s->has_intents && !s->drops_intents; /* an intent may name them */
    struct data_row_key garbage;

    if (table_of(s, key) == DATA_TABLE_ELEMENT) {
        const struct value *v = hashmap_find(&s->values, load_be64(key.data + DATA_TABLE_PREFIX));

        return v != NULL ? !v->dropped : keeps_unowned;
    }
    if (table_of(s, key) == DATA_TABLE_HEAD)
        return keeps_head(s, key, row);
    if (table_of(s, key) == DATA_TABLE_RETAINED && keeps_unowned)
        put_row(
            s, data_row_garbage(&garbage, s->before.epoch, load_be64(key.data + DATA_TABLE_PREFIX)),
            row);
    return table_of(s, key) == 0 || table_of(s, key) == DATA_TABLE_GARBAGE;
}

static bool keeps(struct selection *s, struct slice key, struct slice row)
{
    switch (key.data[0]) {
    case DATA_SPACE_STATE:
    case DATA_SPACE_CHANGES:
    case DATA_SPACE_PINS:
    case GROUP_SLOTS_SPACE: /* the log does not tell an archive which keys were dropped */
        return false;
    case DATA_SPACE_EPOCH:
        return keeps_in_epoch(s, key, row);
    case DATA_SPACE_LEASES:
        return key.data[1] == DATA_LEASE_LOCK && keeps_lock(s, key, row);
    case DATA_SPACE_INTENTS:
        return !s->drops_intents || !is_intent(key);
    default:
        return key.data[0] < DATA_ROW_HOST || !s->drops_sessions;
    }
}

static int copy_row(void *arg, struct slice key, struct slice row)
{
    struct selection *s = arg;

    if (keeps(s, key, row))
        put_row(s, key, row);
    return s->error;
}

static void put_leases(struct selection *s)
{
    uint8_t bytes[DATA_LEASE_MAX];
    struct data_row_key key;

    for (struct lease *l = hashmap_next(&s->leases, NULL); l != NULL;
         l = hashmap_next(&s->leases, &l->node)) {
        ASSERT(l->fields.keys <= s->after.keys);
        put_row(s, data_lease_row(&key, DATA_LEASE, l->fields.id),
                data_lease_encode(&l->fields, bytes));
        put_row(s, data_lease_deadline(&key, &l->fields), slice_str(""));
    }
    s->after.leases = s->leases.count;
}

/* An empty table with this horizon makes the outcome of every earlier request unknown (group_dedup.h). */
static void put_sessions(struct selection *s, uint64_t term)
{
    uint8_t bytes[2 * VARINT_MAX], *end = varint_store(varint_store(bytes, 0), term);
    struct data_row_key key;

    put_row(s, data_row_space(&key, DATA_ROW_HOST), slice_of(bytes, (size_t)(end - bytes)));
}

/* Watches and readers of the change stream must notice that keys are gone. Lost entries may have issued tokens, and a lost
 * lock may have a holder. A new era ends all leases, and keeps tokens rising. It also tells an import that it may have lost keys. */
static void put_state(struct selection *s)
{
    struct data_state *state = &s->after;
    uint64_t next_era = (state->revision >> DATA_COUNTER_BITS) + 1;
    uint8_t bytes[DATA_STATE_MAX];
    struct data_row_key key;

    state->revision++;
    if (s->rows->lost_entries || s->before.config.import.until_ms != 0 ||
        (s->before.leases > 0 && may_lack(s, DATA_SPACE_LEASES))) {
        s->error = next_era < DATA_ERAS ? s->error : -ERR_LIMIT;
        s->damage->ends_leases = s->before.leases > 0;
        state->revision = next_era << DATA_COUNTER_BITS;
        state->restore_eras++;
    }
    state->flushed_revision = state->changes_floor = state->revision;
    state->changes_bytes = 0;
    data_count_restart(state);
    /* The copied rows depend on these three, and a generation or a revision must never be issued twice. */
    ASSERT(state->seed == s->before.seed && state->epoch == s->before.epoch &&
           state->generation == s->before.generation);
    ASSERT(state->revision > s->before.revision);
    put_row(s, data_row_space(&key, DATA_SPACE_STATE),
            slice_of(bytes, data_row_encode_state(state, bytes)));
}

static int copy_whole_keys(struct selection *s, uint64_t term)
{
    struct offline_damage *d = s->damage;
    struct data_state *state = &s->after;

    /* Such a shard has keys outside of its epoch. */
    if (s->before.splitting & (DATA_SPLIT_COPIES | DATA_SPLIT_MERGES))
        return -ERR_CORRUPT;
    judge(s);
    *state = s->before;
    state->keys = state->expiring = state->foreign_keys = state->foreign_expiring = 0;
    s->error = offline_rows_scan(s->rows, copy_row, s);
    ASSERT(state->expiring <= state->keys && state->foreign_keys <= state->keys);
    ASSERT(state->foreign_expiring <= min_u64(state->expiring, state->foreign_keys));
    put_leases(s);
    if (s->drops_sessions)
        put_sessions(s, term);
    put_state(s);
    d->unnamed_keys = s->before.keys - min_u64(s->before.keys, state->keys + d->dropped.count);
    d->has_stale = s->rows->lost_entries;
    d->drops_transactions = s->has_intents && s->drops_intents;
    return s->error;
}

int offline_keys_select(struct offline_rows *rows, struct group_id group, uint64_t term,
                        struct offline_damage *damage, lmdb_salvage_fn *put, void *arg)
{
    struct selection s = {.rows = rows,
                          .damage = damage,
                          .shard = group_shard(group),
                          .put = put,
                          .arg = arg,
                          .before.seed = rand_id()};

    if (buf_len(&rows->gaps) == 0 && !rows->lost_entries)
        return offline_rows_scan(rows, put, arg);
    int err = offline_rows_scan(rows, survey_row, &s);

    /* Without the state row, nothing says how much is lost. */
    if (err == 0 && !s.has_state && (buf_len(&rows->gaps) > 0 || s.shard != 0))
        err = -ERR_CORRUPT;
    err = err != 0 ? err : copy_whole_keys(&s, term);
    hashmap_free_entries(&s.values);
    hashmap_free_entries(&s.leases);
    return err;
}

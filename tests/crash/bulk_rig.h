/* Entries with row batches and spans for a struct rig, and their model. An entry's effects follow from its index. */
#ifndef CLOCKWISE_TESTS_CRASH_BULK_RIG_H
#define CLOCKWISE_TESTS_CRASH_BULK_RIG_H

#include "base/row_batch.h"
#include "store/runs/packed_plan.h"
#include "tests/crash/group_rig.h"

enum { BULK_KEYS = 12000, BULK_VALUE_MAX = 30000 };

/* A row's content is the index of the entry that put it, or 0. */
struct bulk_model {
    uint64_t seed;
    uint32_t keys;       /* at most BULK_KEYS */
    uint32_t long_share; /* one in so many values is longer than a short row; 0: none */
    uint32_t rows[BULK_KEYS];
};

/* Head rows, whose ids fill all bins of a table. The number `keys` ends them. */
static inline struct slice bulk_key(const struct bulk_model *m, uint32_t k,
                                    struct data_row_key *key)
{
    return data_row_head(key, 0, (struct hash128){UINT64_MAX / m->keys * k, k});
}

/* Half of a value is random. The long ones have tails, bodies of one page and long bodies. */
static inline struct slice bulk_value(const struct bulk_model *m, uint32_t k, uint32_t content)
{
    static const size_t lengths[] = {700, 3000, 8200, BULK_VALUE_MAX};
    static uint8_t bytes[BULK_VALUE_MAX];
    uint64_t x = hash64_seed(&k, sizeof k, content);
    size_t len = m->long_share != 0 && x % m->long_share == 0 ? lengths[x >> 62] : 16 + (x >> 58);

    memset(bytes, (int)content, len);
    for (size_t at = 0; at + 8 <= len / 2; at += 8)
        store_le64(bytes + at, x = x * 6364136223846793005u + 1);
    return slice_of(bytes, len);
}

/* Change every `stride`-th row from `first` up to `end`, in the model and in `effects`. */
static inline void bulk_change(struct bulk_model *m, struct buf *effects,
                               enum data_effect_kind kind, uint32_t first, uint32_t end,
                               uint32_t stride, uint32_t index)
{
    bool puts = kind == DATA_EFFECT_PUT || kind == DATA_EFFECT_BATCH;
    struct buf batch = {0}, scratch = {0};
    struct packed_history history = {0};
    struct row_batch_writer writer;
    struct data_row_key key, last;

    row_batch_begin(&writer, &batch);
    for (uint32_t k = first; k < end; k += kind == DATA_EFFECT_DELETE_SPAN ? 1 : stride) {
        m->rows[k] = puts ? index : 0;
        if (effects == NULL || kind == DATA_EFFECT_DELETE_SPAN)
            continue;
        const struct data_effect effect = {kind, {bulk_key(m, k, &key), bulk_value(m, k, index)}};

        if (kind == DATA_EFFECT_BATCH) {
            struct stored_value stored = packed_plan_store(&history, effect.row.value, 0, &scratch);

            row_batch_add(&writer, effect.row.key, &stored);
        } else {
            ASSERT(data_effects_append(effects, &effect) == 0);
        }
    }
    ASSERT(row_batch_end(&writer) == 0);
    const struct data_effect bulk = {kind,
                                     {bulk_key(m, first, &key), kind == DATA_EFFECT_BATCH
                                                                    ? buf_slice(&batch)
                                                                    : bulk_key(m, end, &last)}};

    ASSERT(effects == NULL || !data_effect_is_bulk(&bulk) ||
           data_effects_append(effects, &bulk) == 0);
    buf_free(&batch);
    buf_free(&scratch);
}

/* `effects` may be NULL. Some entries have several effects, which may overlap. */
static inline void bulk_random_entry(struct bulk_model *m, struct buf *effects, uint32_t index)
{
    struct rand rand;

    rand_seed(&rand, m->seed * RIG_LOG + index);
    do {
        uint32_t first = (uint32_t)rand_below(&rand, m->keys);
        uint32_t len = 1 + (uint32_t)rand_below(&rand, m->keys >> rand_below(&rand, 4));
        enum data_effect_kind kind = 1 + (uint32_t)rand_below(&rand, 4);
        uint32_t stride = 1u << rand_below(&rand, kind == DATA_EFFECT_BATCH ? 2 : 9);

        first = rand_below(&rand, 4) == 0 ? 0 : first;
        bulk_change(m, effects, kind, first, len < m->keys - first ? first + len : m->keys, stride,
                    index);
    } while (rand_below(&rand, 3) == 0);
}

/* Apply the rest of the log. */
static inline void bulk_catch_up(struct rig *r)
{
    struct raft_entry entry;

    while (r->applied < r->image.last) {
        int err = r->disk->log.entry_at(r->context, r->applied + 1, &entry);

        err = err != 0 ? err : r->disk->apply(r->context, &entry);
        ASSERT(err == 0 || err == -ERR_AGAIN);
        if (err == 0)
            r->applied++;
        else
            rig_wait(r);
    }
}

/* Log and apply r->effects. */
static inline void bulk_commit(struct rig *r)
{
    uint64_t index = ++r->image.last, term = r->image.vote.term;
    const struct raft_entry entry = {index, term, 1000 + index, RAFT_ENTRY_DATA,
                                     buf_slice(&r->effects)};

    r->image.terms[index] = (uint32_t)term;
    ASSERT(r->disk->log.append(r->context, &entry) == 0);
    buf_clear(&r->effects);
    rig_wrote(r);
    rig_sync(r);
    bulk_catch_up(r);
}

/* Compare the rows from one on, by the cursor and then by lookups. */
static inline void bulk_check(const struct bulk_model *m, const struct data_keyspace *rows,
                              uint32_t first, uint32_t count)
{
    uint32_t end = count < m->keys - first ? first + count : m->keys;
    struct data_row_key key;
    struct data_row row;
    int rc = rows->seek(rows->context, bulk_key(m, first, &key), &row);

    for (uint32_t k = first; k <= end; k++) {
        while (rc == DATA_DELETED)
            rc = rows->next(rows->context, &row);
        if (k == end || m->rows[k] == 0)
            continue;
        ASSERT(rc == 0 && slice_equal(row.key, bulk_key(m, k, &key)));
        ASSERT(slice_equal(row.value, bulk_value(m, k, m->rows[k])));
        rc = rows->next(rows->context, &row);
    }
    ASSERT(rc == -ERR_NOTFOUND || (rc == 0 && slice_compare(row.key, bulk_key(m, end, &key)) >= 0));
    for (uint32_t k = first; k < end; k++) {
        rc = rows->get(rows->context, bulk_key(m, k, &key), &row.value);
        ASSERT(m->rows[k] == 0 ? rc == -ERR_NOTFOUND
                               : rc == 0 && slice_equal(row.value, bulk_value(m, k, m->rows[k])));
    }
}

static inline struct data_keyspace bulk_rows_of(const struct rig *r)
{
    return (struct data_keyspace){
        .context = r->context, .get = r->disk->get, .seek = r->disk->seek, .next = r->disk->next};
}

#endif

/* Reads summaries and the counts of live rows, and schedules their backfill. See summary.h. */
#include "store/summary.h"

#include "base/err.h"

static_assert((int)SUMMARY_ROW_ABOVE <= (int)RUN_VALUE_MAX,
              "each large value of a run may have a summary");
static_assert((int)SUMMARY_ROW_MAX <= (int)RUN_VALUE_MAX, "a summary fits in a run");

void summary_omit_values(struct vnode *v, bool on)
{
    lmdb_reader_skip_values(v->env, on ? SUMMARY_ROW_ABOVE : 0);
    runs_omit_values(on ? summary_prefix_len : NULL);
}

int summary_find(struct store *s, struct vnode *v, const struct position *pos, size_t bucket_len)
{
    uint8_t room[SUMMARY_ROW_KEY];
    struct slice key = summary_row_key(pos, room), row;
    size_t len;
    int err = mixed_table_get(mixed_table_of(v->env, LMDB_LEAVES), key, &row);

    if (err != 0)
        return err;
    return summary_row_open(key, row, &s->reader, &len) && len == bucket_len ? 0 : -ERR_FORMAT;
}

int store_get_summary(struct store *s, uint32_t partition, const struct position *pos,
                      struct slice key, struct slice *out)
{
    struct vnode *v = engine_vnode(s, partition);
    struct slice bucket;

    if (v == NULL || v->ruined || wbuf_find(&v->live, pos, key) != NULL ||
        wbuf_find(&v->frozen, pos, key) != NULL)
        return store_get(s, partition, pos, key, out);
    engine_note_reader(s, v);
    summary_omit_values(v, true);
    int err = mixed_table_get(mixed_table_of(v->env, LMDB_DATA), slice_of(pos->b, sizeof pos->b),
                              &bucket);

    summary_omit_values(v, false);
    if (err != 0)
        return engine_read_failed(s, v, err);
    if (bucket.len > SUMMARY_ROW_ABOVE)
        err = summary_find(s, v, pos, bucket.len);
    else if (runs_is_omitted(bucket) ? !summary_prefix_open(bucket, &s->reader)
                                     : bucket_find(bucket, key, &s->reader) != 0)
        err = -ERR_NOTFOUND; /* store_get() reports any damage */
    if (err == 0 && slice_equal(s->reader.object.key, key)) {
        *out = s->reader.object.encoded;
        return 0;
    }
    if (err == -ERR_FORMAT)
        engine_mend_indexes(s, v);
    else if (err != 0 && err != -ERR_NOTFOUND)
        return engine_read_failed(s, v, err);
    return store_get(s, partition, pos, key, out);
}

bool summary_skip_tombstones(const struct vnode *v, struct position *pos)
{
    const unsigned bits = v->live_bits + MERKLE_LEAF_SPAN_BITS;
    uint32_t partition = position_partition(pos, v->q_bits);

    if (partition > v->partition)
        return false;
    uint32_t from = partition < v->partition ? 0 : merkle_leaf_index(pos, v->q_bits, bits);
    uint32_t leaf = from >> MERKLE_LEAF_SPAN_BITS;
    uint32_t spans = v->live_spans[leaf] & UINT32_MAX << (from - (leaf << MERKLE_LEAF_SPAN_BITS));

    while (spans == 0) {
        if (++leaf >> v->live_bits != 0)
            return false;
        spans = v->live_spans[leaf];
    }
    uint32_t span = (leaf << MERKLE_LEAF_SPAN_BITS) + (uint32_t)__builtin_ctz(spans);

    if (span > from)
        *pos = merkle_leaf_start(v->partition, v->q_bits, span, bits);
    return true;
}

void summary_request_backfill(struct store *s, struct vnode *v)
{
    s->wants_backfill = v->wants_backfill = true;
}

void summary_turn(struct store *s)
{
    for (uint32_t i = 0; s->wants_backfill && i < s->open_count; i++) {
        struct vnode *v = s->open[i];

        if (!v->wants_backfill)
            continue;
        if (v->busy)
            return;
        v->wants_backfill = !v->work.backfill.done && !v->ruined && v->retry_us == 0 &&
                            !lmdb_env_is_unlocked(v->env);
        if (v->wants_backfill) {
            engine_submit_with_room(s, v, VNODE_BACKFILL);
            return;
        }
    }
    s->wants_backfill = false;
}

/* Moves keys to their shards after a forced recovery. See shard_merge.h. */
#include "core/linearizable/shard/shard_merge.h"

#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_key.h"
#include "core/linearizable/data/data_watch.h"
#include "core/linearizable/shard/shard_history.h"
#include "core/linearizable/shard/shard_impl.h"

static struct shard_merge load(struct data_txn *txn)
{
    struct shard_merge merge = {0};
    struct data_row_key key;
    struct slice value;

    if (data_txn_get(txn, shard_intent_table(&key, SHARD_TABLE_MERGE), &value) &&
        !shard_merge_unpack(&value, &merge))
        data_txn_fail(txn, -ERR_CORRUPT);
    return merge;
}

static void save(struct data_txn *txn, const struct shard_merge *merge)
{
    struct slice value = VARINT_RECORD_BYTES(shard_merge, merge);
    struct data_row_key key;

    data_txn_put(txn, shard_intent_table(&key, SHARD_TABLE_MERGE), &value, 1);
}

static uint64_t era_of(uint64_t revision)
{
    return revision >> DATA_COUNTER_BITS;
}

/* An open shard got all keys of its parent, and began in the parent's era of revisions. If it took those again, a
 * key that it has deleted would return. It lacks only the keys that an ancestor has written after a forced
 * recovery, before that ancestor learned of the split again. A shard that has not opened takes every key, because
 * its sources lag by different amounts. */
static uint64_t first_era(const struct data_txn *txn, const struct shard_merge *merge)
{
    if (txn->state.shard_bits == 0 || merge->has_copy ||
        GROUP_BUG(SPLIT_REPAIR_OVERWRITES_OPEN_SHARD))
        return 0;
    return GROUP_BUG(SPLIT_REPAIR_DROPS_LATER_ERA) ? DATA_ERAS : txn->state.restore_eras + 1;
}

static uint64_t hash_numbers(uint64_t first, uint64_t second, uint64_t seed)
{
    uint8_t bytes[16];

    store_le64(store_le64(bytes, first), second);
    return hash64_seed(bytes, sizeof bytes, seed);
}

static uint64_t last_ingest(const struct data_split_copy *copy)
{
    return hash_numbers(copy->serial, copy->step, copy->coordinator);
}

void shard_merge_note_source(struct data_txn *txn, const struct shard_step *step)
{
    save(txn, &(struct shard_merge){.source_era = step->era,
                                    .ordered = (step->flags & SHARD_ORDERED) != 0});
}

void shard_merge_note_complete(struct data_txn *txn, const struct data_split_copy *copy)
{
    struct shard_merge merge = load(txn);

    if (merge.complete_ingest == last_ingest(copy))
        return;
    merge.complete_ingest = last_ingest(copy);
    save(txn, &merge);
}

static void discard_pieces(struct data_txn *txn, struct shard_merge *merge)
{
    data_key_discard_generation(txn, &(struct data_head){.generation = merge->generation});
    merge->value = merge->generation = merge->pieces = 0;
}

/* FREEZE. */

/* No sharded database has a key with a lease. Returns false if some are left. */
static bool delete_leased_keys(struct data_txn *txn)
{
    struct data_row_key table, key;
    struct slice prefix = data_row_table(&table, txn->state.epoch, DATA_TABLE_ATTACHED), name;
    struct data_head head;
    struct data_row row;

    for (uint32_t done = 0; done < LIMIT_DATA_STEP; done++) {
        uint64_t numbers[3] = {0}; /* the lease and the two halves of the id */

        if (!data_txn_seek(txn, prefix, prefix, &row))
            return true;
        bool valid = data_row_numbers(row.key, 3, numbers);
        struct hash128 id = {numbers[1], numbers[2]};

        if (valid && data_txn_get(txn, data_row_head(&key, txn->state.epoch, id), &row.value) &&
            data_key_decode(txn, id, row.value, &head, &name))
            data_key_remove(txn, id, &head, name, DATA_KEY_EXPIRED);
        else
            data_txn_fail(txn, -ERR_CORRUPT);
    }
    return false;
}

/* Rows that the shard cannot serve as they are become one more source of keys: its copy, or keys with another seed. */
static void set_rows_aside(struct data_txn *txn, struct shard_merge *merge, uint64_t seed)
{
    struct data_state *state = &txn->state;

    if (state->splitting & DATA_SPLIT_COPIES) {
        const struct data_split split = data_split_load(txn);

        *merge = (struct shard_merge){.has_copy = !GROUP_BUG(SPLIT_REPAIR_IGNORES_COPY),
                                      .copy_epoch = state->epoch + 1,
                                      .source_era = merge->source_era,
                                      .ordered = merge->ordered,
                                      .copy_is_complete =
                                          merge->complete_ingest == last_ingest(&split.copy) ||
                                          GROUP_BUG(SPLIT_REPAIR_TRUSTS_PARTIAL_COPY)};
        data_split_discard_copy(txn);
    } else if (state->loading || (state->keys > 0 && state->seed != seed)) {
        *merge = (struct shard_merge){
            .has_copy = true, .copy_epoch = state->epoch, .copy_is_complete = true};
        data_key_flush(txn);
    }
    state->seed = seed;
}

/* The row says that the shard is frozen, because its next leader may not know the map. */
static void freeze(struct data_txn *txn, const struct shard_step *step, struct resp_out *reply)
{
    struct data_state *state = &txn->state;
    struct shard_merge merge = load(txn);

    if (state->shard_bits < step->bits) {
        if (txn->keyspace->is_locked(txn->keyspace->context, (struct hash128){0}) ||
            !delete_leased_keys(txn)) {
            shard_answer(reply, SHARD_WAIT, slice_str(""));
            return;
        }
        set_rows_aside(txn, &merge, step->number);
        state->announced_bits = group_max(state->announced_bits, step->bits);
        data_split_advance(txn, DATA_SPLIT_FREEZE);
        save(txn, &merge);
    }
    const struct shard_holdings holdings = {first_era(txn, &merge), merge.has_copy,
                                            (state->splitting & DATA_SPLIT_TRIMS) != 0,
                                            merge.source_era, merge.ordered};

    shard_answer(reply, SHARD_DONE, VARINT_RECORD_BYTES(shard_holdings, &holdings));
}

/* EXPORT. The keys that it sends never change, but a foreign one can be deleted between two of its pieces. */

struct export
{
    struct data_txn *txn;
    uint32_t bits;
    struct slice first_eras;
    uint64_t epoch;
    bool is_copy, has_elements;
    size_t read, most; /* bytes of rows */
    struct shard_cursor at;
    struct data_row_key suffix;
    struct shard_exported own;
    struct buf body, records;
};

static void check_memory(struct export *e, int rc)
{
    if (rc != 0)
        data_txn_fail(e->txn, -ERR_NOMEM);
}

/* Returns false if the page is full first. */
static bool add_elements(struct export *e, uint64_t generation)
{
    struct data_row_key table;
    struct slice prefix = data_row_elements(&table, e->epoch, generation);
    struct data_row_key from = table;
    struct data_row row;
    bool more =
        data_txn_seek(e->txn, prefix, data_row_add_bytes(&from, data_row_slice(&e->suffix)), &row);

    for (uint32_t count = 0; more; count++, more = data_txn_next(e->txn, prefix, &row)) {
        struct slice suffix = slice_of(row.key.data + prefix.len, row.key.len - prefix.len);

        if (count > 0 && e->read >= e->most) {
            e->suffix.len = 0;
            data_row_add_bytes(&e->suffix, suffix);
            return false;
        }
        e->read += row.key.len + row.value.len;
        check_memory(e, buf_append_string(&e->body, suffix));
        check_memory(e, buf_append_string(&e->body, row.value));
    }
    return true;
}

/* Returns whether that was the key's last piece. */
static bool add_record(struct export *e, struct slice head_row, uint64_t generation)
{
    buf_clear(&e->body);
    check_memory(e, buf_append_string(&e->body, head_row));
    const struct shard_piece piece = {e->at.piece++,
                                      generation == 0 || add_elements(e, generation)};
    struct slice fields = VARINT_RECORD_BYTES(shard_piece, &piece);

    if (e->txn->error != 0)
        return false;
    check_memory(e, buf_append_varint(&e->records, fields.len + buf_len(&e->body)));
    check_memory(e, buf_append(&e->records, fields.data, fields.len));
    check_memory(e, buf_append(&e->records, buf_head(&e->body), buf_len(&e->body)));
    return piece.is_last;
}

/* It also counts the shard's own keys. */
static bool is_exported(struct export *e, const struct data_head *head, struct slice name)
{
    uint32_t owner = data_shard_of_key(name, e->bits);

    ASSERT(owner < e->first_eras.len);
    if (owner == e->txn->keyspace->leader->shard && !e->is_copy) {
        e->own.keys++;
        e->own.expiring += head->expiry_ms != 0;
        return false;
    }
    /* A copy whose last page was not complete may lack elements, so it gives no large value. */
    return era_of(head->revision) >= e->first_eras.data[owner] && head->lease == 0 &&
           (head->generation == 0 || e->has_elements);
}

/* Returns whether more keys follow. */
static bool add_keys(struct export *e)
{
    struct data_row_key table, key;
    struct slice prefix = data_row_table(&table, e->epoch, DATA_TABLE_HEAD), name, inline_value;
    struct hash128 id = {e->at.high, e->at.low};
    struct data_head head;
    struct data_row row;
    bool more = data_txn_seek(e->txn, prefix, data_row_head(&key, e->epoch, id), &row);

    while (more && data_txn_row_id(e->txn, row.key, &id)) {
        if (data_row_decode_head(row.value, &head, &name, &inline_value) != 0) {
            data_txn_fail(e->txn, -ERR_CORRUPT);
            break;
        }
        if (id.high != e->at.high || id.low != e->at.low || head.revision != e->at.revision) {
            e->at = (struct shard_cursor){id.high, id.low, head.revision, 0};
            e->suffix.len = 0;
        }
        if (e->read >= e->most)
            break;
        e->read += row.key.len + row.value.len;
        bool sends = is_exported(e, &head, name);

        if (sends && !add_record(e, row.value, head.generation))
            break;
        data_row_head(&key, e->epoch, id);
        more = sends && head.generation != 0
                   ? data_txn_seek(e->txn, prefix, data_row_add_number(&key, 0, 1), &row)
                   : data_txn_next(e->txn, prefix, &row);
    }
    return more;
}

static void export_page(struct group_batch *b, struct data_txn *txn, const struct shard_step *step,
                        struct slice rest, struct resp_out *reply)
{
    const struct shard_merge merge = load(txn);
    bool is_copy = step->number != 0;
    struct export e = {.txn = txn,
                       .bits = (uint32_t)step->bits,
                       .epoch = is_copy ? merge.copy_epoch : txn->state.epoch,
                       .is_copy = is_copy,
                       .has_elements = !is_copy || merge.copy_is_complete,
                       .most = b->set->options.slice_bytes};
    uint8_t length[VARINT_MAX];

    if (!slice_take(&rest, (size_t)1 << step->bits, &e.first_eras) ||
        (rest.len > 0 && !shard_cursor_unpack(&rest, &e.at)) ||
        rest.len > DATA_ROW_KEY_MAX - DATA_TABLE_PREFIX - 8) {
        data_txn_fail(txn, -ERR_FORMAT);
        return;
    }
    if (is_copy && !merge.has_copy) {
        shard_answer(reply, SHARD_LOST, slice_str(""));
        return;
    }
    b->trial_work = 0; /* a page is about one slice */
    data_row_add_bytes(&e.suffix, rest);
    bool more = add_keys(&e);
    struct slice cursor = VARINT_RECORD_BYTES(shard_cursor, &e.at);

    shard_answer(reply, SHARD_DONE, VARINT_RECORD_BYTES(shard_exported, &e.own));
    resp_raw(reply, length,
             (size_t)(varint_store(length, more ? cursor.len + e.suffix.len : 0) - length));
    if (more) {
        resp_raw(reply, cursor.data, cursor.len);
        resp_raw(reply, e.suffix.bytes, e.suffix.len);
    }
    if (buf_len(&e.records) > 0)
        resp_raw(reply, buf_head(&e.records), buf_len(&e.records));
    buf_free(&e.body);
    buf_free(&e.records);
}

/* IMPORT. */

bool shard_merge_decode(struct slice bytes, struct shard_record *out)
{
    struct slice row;

    if (!shard_piece_unpack(&bytes, &out->piece) || !varint_take_string(&bytes, &row) ||
        data_row_decode_head(row, &out->head, &out->name, &out->inline_value) != 0)
        return false;
    out->elements = bytes;
    return out->head.lease == 0 && era_of(out->head.revision) < DATA_ERAS &&
           (out->head.generation != 0 || (bytes.len == 0 && out->piece.is_last));
}

/* The sources of an unopened shard share one line of revisions, so the highest is the latest. */
static bool is_newer(const struct data_txn *txn, struct shard_merge *merge,
                     const struct data_head *head, const struct data_key *present)
{
    if (first_era(txn, merge) == 0)
        return head->revision > present->head.revision ||
               (GROUP_BUG(SPLIT_REPAIR_KEEPS_OLDER_VALUE) &&
                head->revision != present->head.revision);
    if (era_of(head->revision) < first_era(txn, merge))
        return false;
    if (era_of(head->revision) > merge->fence_era) {
        merge->fence_era = era_of(head->revision);
        merge->fence = txn->state.revision;
    }
    /* The ancestor's acknowledged write replaces what the shard had before the repair, but no later write. */
    return present->head.revision <= merge->fence;
}

/* The elements go under a generation that no head names yet. Returns false if an earlier piece is missing. */
static bool put_elements(struct data_txn *txn, struct shard_merge *merge,
                         const struct shard_record *r, uint64_t run)
{
    uint64_t value = hash64_seed(r->name.data, r->name.len,
                                 hash_numbers(r->head.revision, txn->state.epoch, run));
    struct slice rest = r->elements, suffix, element;
    struct data_row_key key;

    if (r->piece.number == 0) {
        discard_pieces(txn, merge);
        merge->value = value;
        merge->generation = ++txn->state.generation;
    }
    if (merge->value != value || r->piece.number > merge->pieces)
        return false;
    merge->pieces = r->piece.number + 1;
    while (rest.len > 0 && txn->error == 0) {
        data_row_elements(&key, txn->state.epoch, merge->generation);
        if (varint_take_string(&rest, &suffix) && varint_take_string(&rest, &element) &&
            suffix.len <= DATA_ROW_KEY_MAX - key.len)
            data_txn_put(txn, data_row_add_bytes(&key, suffix), &element, 1);
        else
            data_txn_fail(txn, -ERR_FORMAT);
    }
    return true;
}

static void put_head(struct data_txn *txn, struct shard_merge *merge, const struct shard_record *r,
                     struct data_key *key)
{
    /* shard_merge_decode() has rejected any other head. */
    ASSERT(r->head.lease == 0 && r->inline_value.len <= sizeof key->inline_value);
    ASSERT(r->piece.is_last);
    data_key_discard_generation(txn, &key->head);
    key->head = r->head;
    if (r->head.generation != 0) {
        key->head.generation = merge->generation;
        merge->value = merge->generation = merge->pieces = 0;
    }
    key->inline_len = r->inline_value.len;
    memcpy(key->inline_value, r->inline_value.data, key->inline_len);
    data_txn_start_command(txn);
    data_key_save(txn, key);
    if (first_era(txn, merge) == 0 && txn->error == 0) {
        key->head.revision = r->head.revision;
        txn->state.revision = group_max(txn->state.revision, r->head.revision);
        data_key_rewrite(txn, key);
    }
    if (data_head_may_have_garbage(&key->head))
        data_key_list_stream(txn, key->id);
    /* The change stream has no record of this key, so its readers need a new copy. */
    txn->state.changes_floor = txn->state.revision;
}

static enum shard_answer import_record(struct data_txn *txn, struct shard_merge *merge,
                                       const struct shard_record *r, uint64_t run)
{
    struct data_key key;

    data_key_lookup(txn, r->name, &key);
    if (txn->error != 0 || !is_newer(txn, merge, &r->head, &key))
        return SHARD_DONE;
    if (data_shard_is_locked(txn, key.id))
        return SHARD_WAIT;
    if (r->head.generation != 0 && !put_elements(txn, merge, r, run))
        return SHARD_LOST;
    if (r->piece.is_last)
        put_head(txn, merge, r, &key);
    return SHARD_DONE;
}

static enum shard_answer import_page(struct data_txn *txn, const struct shard_step *step,
                                     struct slice rest)
{
    struct shard_merge merge = load(txn);
    struct buf *changes = txn->changes.out;
    enum shard_answer answer = SHARD_DONE;
    struct shard_record r;
    struct slice bytes;

    if (txn->state.shard_bits != step->bits && !(txn->state.splitting & DATA_SPLIT_MERGES))
        return SHARD_LOST;
    /* A restore replaces all keys of the shard. */
    if (txn->state.loading)
        return SHARD_DONE;
    data_txn_count_stored(txn, DATA_NEW_BYTES);
    txn->changes.out = NULL;
    txn->keeps_expired = true;
    while (rest.len > 0 && answer == SHARD_DONE && txn->error == 0) {
        if (varint_take_string(&rest, &bytes) && shard_merge_decode(bytes, &r) &&
            data_shard_of_key(r.name, (uint32_t)step->bits) == txn->keyspace->leader->shard)
            answer = import_record(txn, &merge, &r, step->id.coordinator + step->id.serial);
        else
            data_txn_fail(txn, -ERR_FORMAT);
    }
    txn->keeps_expired = false;
    txn->changes.out = changes;
    save(txn, &merge);
    return answer;
}

void shard_merge_execute(struct group_batch *b, struct data_txn *txn, const struct shard_step *step,
                         struct slice payload, struct resp_out *reply)
{
    ASSERT(step->op == SHARD_FREEZE || step->op == SHARD_EXPORT || step->op == SHARD_IMPORT);
    if (step->bits == 0 || step->bits > LIMIT_SHARD_BITS ||
        b->lead->data.shard >> step->bits != 0 || !txn->state.counts)
        data_txn_fail(txn, -ERR_FORMAT);
    if (txn->error != 0)
        return;
    txn->guarded = false;
    txn->installs = true;
    if (step->op == SHARD_FREEZE)
        freeze(txn, step, reply);
    else if (step->op == SHARD_EXPORT)
        export_page(b, txn, step, payload, reply);
    else
        shard_answer(reply, import_page(txn, step, payload), slice_str(""));
}

/* The end. */

/* Revisions go on above those of the ancestors. The deletion table is not theirs, so each WATCH of an absent key fails. */
static void open_shard(struct data_txn *txn, const struct shard_merged *m)
{
    struct data_state *state = &txn->state;
    struct data_split split = data_split_load(txn);

    state->revision = group_max(state->revision, m->revision);
    state->changes_floor = state->flushed_revision = state->revision;
    data_watch_forget_all(txn);
    state->restore_eras = era_of(state->revision);
    split.bootstrap_eras = m->bootstrap_eras;
    data_split_save(txn, &split);
}

void shard_merge_finish(struct data_txn *txn, struct slice value)
{
    struct data_state *state = &txn->state;
    struct shard_merge merge = load(txn);
    struct shard_merged m;

    if (!shard_merged_unpack(&value, &m) || era_of(m.revision) >= DATA_ERAS) {
        data_txn_fail(txn, -ERR_FORMAT);
        return;
    }
    discard_pieces(txn, &merge);
    save(txn, &(struct shard_merge){.fence_era = merge.fence_era, .fence = merge.fence});
    /* Keys that one transaction has written in one shard may now be from different times. */
    if (txn->keyspace->leader->shard == 0)
        shard_report_note_gap(txn);
    if (!(state->splitting & DATA_SPLIT_MERGES))
        return;
    data_split_advance(txn, DATA_SPLIT_THAW);
    state->foreign_keys = state->keys - group_min(m.keys, state->keys);
    state->foreign_expiring = state->expiring - group_min(m.expiring, state->expiring);
    if (state->foreign_keys == 0)
        data_split_advance(txn, DATA_SPLIT_END_TRIM);
    if (m.revision != 0)
        open_shard(txn, &m);
    /* A reader gets no record of the keys that have moved. */
    data_txn_start_command(txn);
    state->changes_floor = data_txn_revision(txn);
    data_key_track(txn, DATA_FLUSHED, slice_str(""));
}

/* The background steps: active expiry, and reclaiming rows that no key refers to. Pure. Neither
 * keeps a position, because each deletes from the front of an ordered table. */
#include "core/linearizable/data/data_sweep.h"

#include "base/err.h"
#include "base/number.h"
#include "core/limits.h"
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_extent.h"
#include "core/linearizable/data/data_key.h"
#include "core/linearizable/data/data_pin.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_shard.h"
#include "core/linearizable/data/data_split.h"
#include "core/planted.h"

#define RECLAIM_BYTES (256u << 10) /* that one step reads */
#define SPAN_STRING   (4u << 20)   /* bytes, from which a string is worth a span */

/* Returns the work done. */
static uint32_t expire_head(struct data_txn *txn, struct hash128 id, uint64_t due_ms, uint32_t most,
                            data_sweep_fields_fn *delete_fields)
{
    struct data_row_key row_key;
    struct data_head head;
    struct slice value, name;

    data_txn_omit_values(txn, delete_fields == NULL);
    bool found = data_txn_get(txn, data_row_head(&row_key, txn->state.epoch, id), &value);

    data_txn_omit_values(txn, false);
    if (!found || !data_key_decode(txn, id, value, &head, &name) ||
        due_ms != (delete_fields != NULL ? data_head_fields_due_ms(&head) : head.expiry_ms)) {
        data_txn_fail(txn, -ERR_CORRUPT);
        return most;
    }
    if (delete_fields != NULL && !data_key_has_ended(txn, &head) &&
        !data_split_is_foreign(txn, name))
        return delete_fields(txn, name, most);
    txn->reclaimed_bytes += value.len;
    data_key_remove(txn, id, &head, name, DATA_KEY_EXPIRED);
    return 1;
}

/* Only the number of keys' rows is always exact. A split deletes the rows of foreign hashes itself. */
static uint64_t most_rows(const struct data_state *state, bool of_keys)
{
    return of_keys                      ? state->expiring
           : data_count_is_exact(state) ? state->expiring_hashes
                                        : state->keys;
}

static bool probe_due_key(struct data_txn *dry, const void *context, struct data_row row)
{
    data_sweep_fields_fn *const *delete_fields = context;
    uint64_t numbers[3];

    if (!data_row_numbers(row.key, 3, numbers) || !data_key_is_expired(dry, numbers[0]))
        return false;
    expire_head(dry, (struct hash128){numbers[1], numbers[2]}, numbers[0], LIMIT_DATA_STEP,
                *delete_fields);
    return true;
}

uint64_t data_sweep_expiry(struct data_txn *txn, uint32_t most, data_sweep_fields_fn *delete_fields)
{
    bool of_keys = delete_fields == NULL;
    struct data_row_key table;
    struct slice prefix = data_row_table(&table, txn->state.epoch,
                                         of_keys ? DATA_TABLE_EXPIRY : DATA_TABLE_FIELD_EXPIRY);
    struct data_row_key from = table;
    struct data_row_loop loop = {.from = &from,
                                 .prefix_len = prefix.len,
                                 .left = LIMIT_COLD_MISSES,
                                 .dry_run = probe_due_key,
                                 .context = &delete_fields};
    struct data_row row;
    uint64_t skipped = 0; /* locked keys, which are due again in a moment */

    if (data_state_is_importing(&txn->state))
        return txn->state.config.import.until_ms;
    most = (uint32_t)min_u64(most, LIMIT_DATA_STEP);
    data_txn_start_command(txn);
    for (uint32_t done = 0; most_rows(&txn->state, of_keys) > skipped;) {
        bool found = data_txn_seek(txn, prefix, data_row_slice(&from), &row);
        uint64_t numbers[3]; /* the time and the two halves of the id */

        if (!found && !of_keys)
            break;
        if (!found || !data_row_numbers(row.key, 3, numbers)) {
            data_txn_fail(txn, -ERR_CORRUPT);
            return 0;
        }
        struct hash128 id = {numbers[1], numbers[2]};

        if (done >= most || !data_key_is_expired(txn, numbers[0]))
            return (skipped > 0 ? txn->state.time_ms : numbers[0]) + 1;
        if (data_shard_is_locked(txn, id)) {
            from.len = 0;
            data_row_add_bytes(&from, row.key);
            data_row_add_number(&from, 0, 1);
            txn->skips_due = true;
            skipped++;
            done++;
        } else {
            data_row_loop_begin(txn, &loop);
            done += expire_head(txn, id, numbers[0], most - done, delete_fields);
            data_lookahead_end(txn, &loop.lookahead);
        }
    }
    return skipped > 0 ? txn->state.time_ms + 1 : 0;
}

uint64_t data_expire_step(struct data_txn *txn, uint32_t most)
{
    return data_sweep_expiry(txn, most, NULL);
}

/* Reclaiming. A delete would move the cursor, so rows are listed before they are deleted. No seek starts before a row
 * that the step has deleted, because it would have to pass that row again. */

struct reclaim {
    struct data_txn *txn;
    uint32_t rows_left;
    uint64_t bytes;
    bool waits; /* for the disk to delete a span */
};

static bool has_done_enough(const struct reclaim *r)
{
    return r->rows_left == 0 || r->bytes >= RECLAIM_BYTES || r->txn->error != 0;
}

/* Returns false if the rows must be deleted one by one. */
static bool delete_span(struct reclaim *r, struct slice from, const struct data_row_key *end,
                        bool is_large, bool *ended)
{
    struct data_row_key reached = *end;
    int rc = data_txn_delete_span(r->txn, from, &reached, is_large);

    *ended = rc == 0 && (slice_equal(data_row_slice(&reached), data_row_slice(end)) ||
                         COORD_BUG(GROUP_ARCHIVE_SPAN_ENDS_EARLY));
    r->waits = rc == DATA_SPAN_BUSY;
    return rc != DATA_DECLINED;
}

/* Only the deletion of single rows copies the strings that the change stream still needs. */
static bool delete_epoch_span(struct reclaim *r, struct slice from, const struct data_row_key *end,
                              const struct data_row_key *first, const struct data_row_key *last)
{
    struct data_row_key unpinned = *end;

    if (!COORD_BUG(GROUP_SPAN_TAKES_PINNED))
        data_pin_limit_span(r->txn, data_row_slice(first), &unpinned);
    return slice_compare(data_row_slice(last), data_row_slice(&unpinned)) < 0 &&
           delete_span(r, from, &unpinned, true, &(bool){false});
}

/* Delete rows from a prefix up to `end`: of the old epochs, or of one generation. Returns true if none is left. */
static bool delete_range(struct reclaim *r, struct slice prefix, const struct data_row_key *end)
{
    struct data_txn *txn = r->txn;
    struct data_row_key *keys = (void *)data_txn_scratch(txn, r->rows_left * sizeof *keys);
    const struct reclaim before = *r;
    struct data_row row;
    uint32_t count = 0;
    bool ended = false;

    data_txn_omit_values(txn, true);
    while (!ended && !has_done_enough(r)) {
        ended = !(count == 0 ? data_txn_seek(txn, prefix, prefix, &row)
                             : data_txn_next(txn, prefix, &row)) ||
                slice_compare(row.key, data_row_slice(end)) >= 0;
        if (ended)
            break;
        keys[count].len = 0;
        data_row_add_bytes(&keys[count++], row.key);
        r->rows_left--;
        r->bytes += row.key.len + row.value.len;
    }
    data_txn_omit_values(txn, false);
    if (!ended && count > 0 &&
        (prefix.len < DATA_TABLE_PREFIX
             ? delete_epoch_span(r, prefix, end, &keys[0], &keys[count - 1])
             : delete_span(r, prefix, end, false, &ended))) {
        r->rows_left = before.rows_left;
        r->bytes = before.bytes;
        return ended;
    }
    for (uint32_t i = 0; i < count; i++)
        data_pin_delete_row(txn, data_row_slice(&keys[i]));
    return ended;
}

static bool probe_generation(struct data_txn *dry, const void *context, struct data_row row)
{
    struct data_row_key key;
    uint64_t generation;

    (void)context;
    if (!data_row_numbers(row.key, 1, &generation))
        return false;
    if (data_pin_holds(dry, generation) || row.value.len > 0)
        return true;
    struct slice prefix = data_row_elements(&key, dry->state.epoch, generation);

    for (bool more = data_txn_seek(dry, prefix, prefix, &row); more;)
        more = data_txn_next(dry, prefix, &row);
    return true;
}

/* Put a garbage row, or a retained one. `size` is 0 if the value may have other rows than extents. */
static void put_garbage(struct data_txn *txn, struct slice key, uint64_t size)
{
    uint8_t bytes[VARINT_MAX];
    struct slice value = slice_of(bytes, (size_t)(varint_store(bytes, size) - bytes));

    data_txn_put(txn, key, &value, size > 0);
}

/* Delete a string's extents from its end. Returns true if none is left. */
static bool delete_extents(struct reclaim *r, uint64_t generation, uint64_t size)
{
    struct data_txn *txn = r->txn;
    struct data_row_key key;

    for (; size > 0 && r->rows_left > 0; r->rows_left--) {
        uint64_t start = (data_extent_count(size) - 1) * DATA_EXTENT;

        data_txn_delete(txn, data_extent_key(&key, (struct data_place){txn->state.epoch, generation,
                                                                       start / DATA_CHUNK}));
        txn->reclaimed_bytes += size - start;
        size = start;
    }
    if (has_done_enough(r))
        put_garbage(txn, data_row_garbage(&key, txn->state.epoch, generation), size);
    return size == 0;
}

/* Returns true if the step can go on to delete the garbage row. */
static bool reclaim_generation(struct reclaim *r, uint64_t generation, struct slice garbage)
{
    struct data_txn *txn = r->txn;
    struct data_row_key key, end;
    uint64_t size;
    bool ended;

    /* A restored row may have any value. */
    if (!varint_take(&garbage, &size) || size > LIMIT_STRING)
        size = 0;
    if (data_pin_holds(txn, generation)) {
        put_garbage(txn, data_row_retained(&key, txn->state.epoch, generation), size);
        return true;
    }
    struct slice elements = data_row_elements(&key, txn->state.epoch, generation);

    data_row_elements(&end, txn->state.epoch, generation);
    while (++end.bytes[end.len - 1] == 0)
        end.len--;
    if (size >= SPAN_STRING && delete_span(r, elements, &end, true, &ended))
        txn->reclaimed_bytes += ended ? size : 0;
    else
        ended = size > 0 ? delete_extents(r, generation, size) : delete_range(r, elements, &end);
    return ended && !has_done_enough(r);
}

/* Returns true if no garbage row is left. */
static bool delete_generations(struct reclaim *r)
{
    struct data_txn *txn = r->txn;
    struct data_row_key table, key;
    struct slice prefix = data_row_table(&table, txn->state.epoch, DATA_TABLE_GARBAGE);
    struct data_row row;
    uint64_t generation = 0;

    for (struct slice from = prefix; data_txn_seek(txn, prefix, from, &row);) {
        if (!data_row_numbers(row.key, 1, &generation))
            data_txn_fail(txn, -ERR_CORRUPT);
        if (has_done_enough(r) || !reclaim_generation(r, generation, row.value))
            return false;
        from = data_row_garbage(&key, txn->state.epoch, generation);
        data_txn_delete(txn, from);
        r->rows_left--;
    }
    return true;
}

/* A sorted import needs an empty database, so its rows are garbage once there is a key. Returns true if none is left to delete. */
static bool delete_abandoned(struct reclaim *r)
{
    struct data_txn *txn = r->txn;
    struct data_row_key from, end;

    if (txn->state.filling != DATA_FILL_ABANDONED &&
        (!txn->state.filling || txn->state.keys == 0 || COORD_BUG(FILL_ROWS_STAY)))
        return true;
    data_row_table(&from, data_staged_epoch(txn), 0);
    data_row_table(&end, data_staged_epoch(txn) + 1, 0);
    bool ended = delete_range(r, slice_of(from.bytes, DATA_TABLE_PREFIX - 1), &end);
    uint64_t filling = ended ? DATA_FILL_NONE : DATA_FILL_ABANDONED;

    if (txn->state.filling != filling) {
        txn->state.filling = filling;
        data_txn_save_state(txn);
    }
    return ended;
}

bool data_reclaim_step(struct data_txn *txn, uint32_t most)
{
    struct reclaim r = {txn, most < LIMIT_DATA_STEP ? most : LIMIT_DATA_STEP, 0, false};
    struct data_row_key space, end, garbage;
    struct data_row_loop loop = {
        .from = &garbage,
        .prefix_len = data_row_table(&garbage, txn->state.epoch, DATA_TABLE_GARBAGE).len,
        .left = LIMIT_DATA_STEP / 2,
        .dry_run = probe_generation};

    data_row_loop_begin(txn, &loop);
    data_row_table(&end, txn->state.epoch, DATA_TABLE_HEAD);
    bool done =
        txn->state.epoch == 0 || delete_range(&r, data_row_space(&space, DATA_SPACE_EPOCH), &end);

    /* The values of this epoch need not wait for the old ones. */
    txn->awaits_span = r.waits;
    done |= r.waits;
    r.waits = false;
    done = done && ((delete_generations(&r) && delete_abandoned(&r)) || r.waits);
    txn->awaits_span |= r.waits;
    data_lookahead_end(txn, &loop.lookahead);
    txn->reclaimed_bytes += r.bytes;
    return !done && txn->error == 0;
}

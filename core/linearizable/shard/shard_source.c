/* A shard's leader in a split: an old shard sends the pages of a copy, and a new one ingests them. shard_request.h has the
 * formats. Neither step takes a lock: the transaction that opens the new shards holds those for the last pages. */
#include "core/linearizable/copy/group_copy.h"
#include "core/linearizable/data/data_split.h"
#include "core/linearizable/shard/shard_locks.h"
#include "core/linearizable/shard/shard_merge.h"
#include "core/linearizable/shard/shard_split.h"

#include <stdlib.h>

/* Both sides give up a copy whose driver is silent for this many times request_timeout. */
#define SILENT_TIMEOUTS 10

/* A page of up to this many slices is ingested without the means to pause. */
#define DIRECT_SLICES 2

struct shard_source {
    struct shard_id run;
    uint64_t page; /* the next */
    uint64_t heard_ms;
    struct group_copy copy;
};

static void answer(struct resp_out *reply, enum shard_answer kind)
{
    resp_raw(reply, &(uint8_t){kind}, 1);
}

static bool is_silent(const struct group_batch *b, uint64_t heard_ms)
{
    return b->set->now_ms >
           heard_ms + SILENT_TIMEOUTS * group_timeout_ms(b->set, b->replica->database);
}

/* The old shard. */

void shard_source_end(struct group_lead *l)
{
    if (l->source != NULL)
        group_copy_free(&l->source->copy);
    free(l->source);
    l->source = NULL;
}

void shard_source_note(struct group_batch *b, struct slice key, size_t value_len)
{
    if (is_silent(b, b->lead->source->heard_ms))
        shard_source_end(b->lead);
    else
        group_copy_note(&b->lead->source->copy, key, value_len);
}

bool shard_source_is_copying(const struct group_batch *b)
{
    return b->lead->source != NULL && !is_silent(b, b->lead->source->heard_ms);
}

static void start_source(struct group_batch *b, struct data_txn *txn, const struct shard_step *step)
{
    struct group_lead *l = b->lead;

    shard_source_end(l);
    if ((l->source = malloc(sizeof *l->source)) == NULL) {
        data_txn_fail(txn, -ERR_NOMEM);
        return;
    }
    l->source->run = step->id;
    l->source->page = 0;
    l->source->heard_ms = b->set->now_ms;
    group_copy_start(&l->source->copy, txn, GROUP_COPY_SPLIT,
                     l->data.shard | 1u << (step->bits - 1), (uint32_t)step->bits);
}

static void send_page(struct group_batch *b, struct data_txn *txn, struct shard_page_info *info,
                      struct resp_out *reply)
{
    struct shard_source *source = b->lead->source;
    struct group_page page = {0};

    source->page++;
    source->heard_ms = b->set->now_ms;
    txn->installs = true; /* a row that clients could write must also move */
    group_copy_page(&source->copy, txn,
                    (size_t)b->set->options.slice_bytes *
                        group_place_page_factor(b->set->view, b->replica->database),
                    &page);
    info->complete = page.complete;
    info->read_bytes = page.read;
    shard_answer(reply, SHARD_DONE, VARINT_RECORD_BYTES(shard_page_info, info));
    if (buf_len(&page.records) > 0)
        resp_raw(reply, buf_head(&page.records), buf_len(&page.records));
    buf_free(&page.records);
    if (txn->error != 0 || reply->failed)
        shard_source_end(b->lead);
}

void shard_source_page(struct group_batch *b, struct data_txn *txn, const struct shard_step *step,
                       struct resp_out *reply)
{
    const struct data_state *state = &txn->state;
    struct shard_page_info info = {.shard_bits = state->shard_bits,
                                   .loading = state->loading,
                                   .revision = state->revision,
                                   .flushed_revision = state->flushed_revision,
                                   .generation = state->generation};

    if (step->bits == 0 || step->bits > LIMIT_SHARD_BITS ||
        b->lead->data.shard >> (step->bits - 1) != 0)
        data_txn_fail(txn, -ERR_FORMAT);
    /* A page changes the leader's memory, so it cannot be executed again. */
    if (txn->error != 0 || b->cold.misses > 0)
        return;
    b->cold.deferring = false;
    b->trial_work = 0;
    if (state->shard_bits >= step->bits || state->loading) {
        shard_answer(reply, SHARD_DONE, VARINT_RECORD_BYTES(shard_page_info, &info));
        return;
    }
    /* The elements of foreign keys would be copied for nothing. But a split must not wait for a node that is down. */
    if (step->number == 0 && state->splitting & DATA_SPLIT_TRIMS &&
        !shard_inquiry_postpones_trim(b->replica)) {
        answer(reply, SHARD_WAIT);
        return;
    }
    group_txn_store_shared_rows(b, txn);
    if (step->number == 0)
        start_source(b, txn, step);
    const struct shard_source *source = b->lead->source;

    if (source == NULL || !shard_id_equal(source->run, step->id) ||
        (source->page != step->number && !GROUP_BUG(SPLIT_SKIPS_PAGE)) ||
        group_copy_obstacle(&source->copy, txn) != NULL)
        answer(reply, SHARD_LOST);
    else
        send_page(b, txn, &info, reply);
}

/* The new shard. While a transaction has locked it, its copy may be about to open. */

static bool is_locked(struct group_batch *b)
{
    return shard_locks_is_locked(b, (struct hash128){0});
}

/* The map has this shard although it has not opened, so its copy may have the last version of a key. */
static bool awaits_repair(const struct group_batch *b, const struct data_txn *txn)
{
    return txn->state.splitting & DATA_SPLIT_MERGES ||
           (shard_router_recovers(b->set) &&
            b->lead->data.shard >> b->set->open_bits[b->replica->database] == 0);
}

static bool is_of_run(const struct data_txn *txn, const struct data_split_copy *copy,
                      struct shard_id run)
{
    return txn->state.splitting & DATA_SPLIT_COPIES &&
           shard_id_equal((struct shard_id){copy->coordinator, copy->serial}, run);
}

/* A step that is repeated changes nothing. */
static enum shard_answer ingest(struct group_batch *b, struct data_txn *txn,
                                const struct shard_step *step, struct slice records,
                                struct data_split *split)
{
    struct data_split_copy *copy = &split->copy;
    bool begins = step->number == 0 && !is_of_run(txn, copy, step->id);

    if (begins ? is_locked(b) || awaits_repair(b, txn) || txn->state.keys > 0 || txn->state.loading
               : !is_of_run(txn, copy, step->id) || step->number > copy->step)
        return SHARD_LOST;
    if (!begins && (step->number < copy->step || records.len == 0))
        return SHARD_DONE;
    /* A split must not take the last space from the clients. */
    if (records.len > 0 && b->lead->data.short_of_space)
        return SHARD_NO_SPACE;
    if (begins) {
        txn->state.announced_bits = group_max(txn->state.announced_bits, step->bits);
        data_split_begin_copy(txn);
        *copy = (struct data_split_copy){.coordinator = step->id.coordinator,
                                         .serial = step->id.serial};
    }
    if (records.len <= DIRECT_SLICES * (size_t)b->set->options.slice_bytes)
        b->trial_work = 0;
    if (records.len > 0)
        data_txn_count_stored(txn, DATA_NEW_BYTES);
    txn->installs = true;
    data_split_add_records(txn, copy, records);
    copy->step++;
    data_split_save(txn, split);
    return SHARD_DONE;
}

void shard_source_ingest(struct group_batch *b, struct data_txn *txn, const struct shard_step *step,
                         struct slice records, struct resp_out *reply)
{
    struct data_split split = data_split_load(txn);

    if (b->lead->data.shard == 0 || step->bits == 0 || step->bits > LIMIT_SHARD_BITS ||
        !txn->state.counts) {
        data_txn_fail(txn, -ERR_FORMAT);
        return;
    }
    enum shard_answer kind =
        txn->state.shard_bits != 0 ? SHARD_DONE : ingest(b, txn, step, records, &split);
    const struct shard_ingest_info info = {txn->state.shard_bits, txn->state.epoch + 1,
                                           split.copy.keys, split.copy.expiring};

    if (kind != SHARD_DONE) {
        answer(reply, kind);
        return;
    }
    if (step->rows != 0 && txn->state.shard_bits == 0 &&
        split.copy.step == step->number + (step->number == 0 || records.len > 0))
        shard_merge_note_complete(txn, &split.copy);
    b->lead->ingest_heard_ms = b->set->now_ms;
    shard_answer(reply, SHARD_DONE, VARINT_RECORD_BYTES(shard_ingest_info, &info));
}

bool shard_source_sweep(struct group_batch *b, struct data_txn *txn)
{
    const struct group_lead *l = b->lead;

    if (l->data.shard == 0 && txn->error == 0) {
        struct data_split_goal goal = {0};

        if (txn->state.splitting & DATA_SPLIT_HAS_GOAL)
            goal = data_split_load(txn).goal;
        if (txn->error == 0)
            shard_split_follow(b->replica, goal);
    }
    if (txn->state.splitting & DATA_SPLIT_COPIES && !is_locked(b) && !awaits_repair(b, txn) &&
        is_silent(b, group_max(l->ingest_heard_ms, l->elected_ms)))
        data_split_discard_copy(txn);
    return txn->state.splitting != 0;
}

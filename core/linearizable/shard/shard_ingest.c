/* A new shard's leader ingests the pages of its copy. See shard_source.h. */
#include "core/linearizable/shard/shard_locks.h"
#include "core/linearizable/shard/shard_merge.h"
#include "core/linearizable/shard/shard_router.h"
#include "core/linearizable/shard/shard_source.h"

/* A page of up to this many slices is ingested without the means to pause. */
#define DIRECT_SLICES 2

/* A locked shard neither starts nor discards a copy. The switch would open another copy than it has checked. */
static bool is_locked(struct group_batch *b)
{
    return shard_locks_is_locked(b, (struct hash128){0});
}

/* The map has this shard although it has not opened, so its copy may have the last version of a key. */
static bool awaits_repair(const struct group_batch *b, const struct data_txn *txn)
{
    return txn->state.splitting & DATA_SPLIT_MERGES ||
           (!GROUP_BUG(SPLIT_REPAIR_SPLITS_AGAIN) &&
            b->lead->data.shard >> b->set->open_bits[b->replica->database] == 0);
}

static bool is_of_run(const struct data_txn *txn, const struct data_split_copy *copy,
                      struct shard_id run)
{
    return txn->state.splitting & DATA_SPLIT_COPIES &&
           shard_id_equal((struct shard_id){copy->coordinator, copy->serial}, run);
}

static enum shard_answer ingest(struct group_batch *b, struct data_txn *txn,
                                const struct shard_step *step, struct slice records,
                                struct data_split *split)
{
    struct data_split_copy *copy = &split->copy;
    bool begins = step->number == 0 && !is_of_run(txn, copy, step->id);

    if (begins &&
        (is_locked(b) || awaits_repair(b, txn) || txn->state.keys > 0 || txn->state.loading))
        return SHARD_LOST;
    /* The copy lacks an earlier page of this run. */
    if (!begins && (!is_of_run(txn, copy, step->id) || step->number > copy->step))
        return SHARD_LOST;
    /* A repeated page could overwrite later changes. */
    if (!begins && (step->number < copy->step || records.len == 0))
        return SHARD_DONE;
    /* A split must not take the last space from the clients. */
    if (records.len > 0 && b->lead->data.space >= SPACE_SHORT)
        return SHARD_NO_SPACE;
    if (begins) {
        txn->state.announced_bits = group_max(txn->state.announced_bits, step->bits);
        data_split_begin_copy(txn);
        if (step->era != 0)
            shard_merge_note_source(txn, step);
        *copy = (struct data_split_copy){.coordinator = step->id.coordinator,
                                         .serial = step->id.serial};
    }
    if (records.len <= DIRECT_SLICES * (size_t)b->set->options.slice_bytes)
        b->trial_work = 0;
    if (records.len > 0)
        data_txn_count_stored(txn, DATA_NEW_BYTES);
    txn->installs = true;
    data_split_add_records(txn, copy, records);
    /* Clients may be waiting for the pages after the first pass. */
    if (step->rows != 0)
        b->lead->copy_due_ms = 0;
    copy->step++;
    data_split_save(txn, split);
    return SHARD_DONE;
}

void shard_ingest_page(struct group_batch *b, struct data_txn *txn, const struct shard_step *step,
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
        shard_answer(reply, kind, slice_str(""));
        return;
    }
    /* A repair must know whether the copy has all elements of its keys. */
    if (step->rows != 0 && txn->state.shard_bits == 0 &&
        split.copy.step == step->number + (step->number == 0 || records.len > 0))
        shard_merge_note_complete(txn, &split.copy);
    b->lead->shard->ingest_heard_ms = b->set->now_ms;
    shard_answer(reply, SHARD_DONE, VARINT_RECORD_BYTES(shard_ingest_info, &info));
}

void shard_ingest_sweep(struct group_batch *b, struct data_txn *txn)
{
    const struct group_lead *l = b->lead;
    struct shard_inquiry *q = &l->shard->inquiry;
    bool is_abandoned =
        txn->state.splitting & DATA_SPLIT_COPIES && !is_locked(b) && !awaits_repair(b, txn) &&
        shard_source_is_abandoned(b, group_max(l->shard->ingest_heard_ms, b->replica->elected_ms));

    /* The driver is also silent if the old shard has lost its majority. A forced recovery then needs the copy. */
    q->has_source &= is_abandoned;
    q->awaits_source = is_abandoned && !q->has_source && l->data.shard != 0 &&
                       !GROUP_BUG(SPLIT_REPAIR_SPLITS_AGAIN);
    q->awaits_source &= !GROUP_BUG(SPLIT_DISCARDS_LAST_COPY);
    if (is_abandoned && !q->awaits_source)
        data_split_discard_copy(txn);
}

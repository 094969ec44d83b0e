/* An old shard's leader sends the pages of a copy. See shard_source.h. */
#include "core/linearizable/shard/shard_source.h"

#include "core/linearizable/copy/group_copy.h"
#include "core/linearizable/shard/shard_split.h"

#include <stdlib.h>

struct shard_source {
    enum shard_source_state state;
    struct shard_id run;
    uint64_t page;       /* the next */
    uint64_t sent_bytes; /* of records */
    uint64_t heard_ms;
    struct group_copy copy;
};

static const uint8_t may_follow[] = {
    [SOURCE_IDLE] = 1 << SOURCE_SCANNING,
    [SOURCE_SCANNING] = 1 << SOURCE_IDLE | 1 << SOURCE_FOLLOWING,
    [SOURCE_FOLLOWING] = 1 << SOURCE_IDLE | 1 << SOURCE_FOLLOWING,
};

static void enter(struct shard_source *source, enum shard_source_state next)
{
    ASSERT(may_follow[source->state] & 1 << next);
    INVARIANT(source->run.serial != 0);
    INVARIANT(next == SOURCE_IDLE || (next == SOURCE_SCANNING) == (source->page == 0));
    if (next == SOURCE_IDLE)
        group_copy_free(&source->copy);
    source->state = next;
}

void shard_source_end(struct group_lead *l)
{
    if (l->shard->source != NULL) {
        l->row_observers--;
        enter(l->shard->source, SOURCE_IDLE);
    }
    free(l->shard->source);
    l->shard->source = NULL;
}

void shard_source_note(struct group_batch *b, struct slice key, size_t value_len)
{
    struct shard_source *source = b->lead->shard->source;

    if (shard_source_is_abandoned(b, source->heard_ms)) {
        shard_source_end(b->lead);
        return;
    }
    group_copy_note(&source->copy, key, value_len);
    group_copy_throttle(&source->copy, b->replica, source->heard_ms);
}

bool shard_source_is_copying(const struct group_batch *b)
{
    return b->lead->shard->source != NULL &&
           !shard_source_is_abandoned(b, b->lead->shard->source->heard_ms);
}

static void start_source(struct group_batch *b, struct data_txn *txn, const struct shard_step *step)
{
    struct group_lead *l = b->lead;

    shard_source_end(l);
    if ((l->shard->source = malloc(sizeof *l->shard->source)) == NULL) {
        data_txn_fail(txn, -ERR_NOMEM);
        return;
    }
    l->row_observers++;
    l->shard->source->state = SOURCE_IDLE;
    l->shard->source->run = step->id;
    l->shard->source->page = l->shard->source->sent_bytes = 0;
    l->shard->source->heard_ms = b->set->now_ms;
    group_copy_start(&l->shard->source->copy, txn, GROUP_COPY_SPLIT,
                     l->data.shard | 1u << (step->bits - 1), (uint32_t)step->bits);
    enter(l->shard->source, SOURCE_SCANNING);
}

static void send_page(struct group_batch *b, struct data_txn *txn, uint64_t credit,
                      struct shard_page_info *info, struct resp_out *reply)
{
    struct shard_source *source = b->lead->shard->source;
    struct group_page page = {.wants_batch = shard_source_sends_batches(b->set)};

    source->heard_ms = b->set->now_ms;
    txn->installs = true; /* a row that clients could write must also move */
    if (credit == 0 || source->sent_bytes < credit)
        group_copy_page(&source->copy, txn, shard_source_page_bytes(b->set), &page);
    data_split_join_page(txn, &page.records, buf_slice(&page.batch));
    buf_free(&page.batch);
    if (!group_cold_end_copy(b)) {
        buf_free(&page.records);
        return;
    }
    group_copy_throttle(&source->copy, b->replica, source->heard_ms);
    source->page++;
    source->sent_bytes += buf_len(&page.records);
    if (page.complete)
        enter(source, SOURCE_FOLLOWING);
    info->complete = page.complete;
    info->read_bytes = page.read;
    shard_answer(reply, SHARD_DONE, VARINT_RECORD_BYTES(shard_page_info, info));
    if (buf_len(&page.records) > 0)
        resp_raw(reply, buf_head(&page.records), buf_len(&page.records));
    buf_free(&page.records);
    /* The cursor has passed rows that the driver will not get. */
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
    if (txn->error != 0 || b->cold.misses > 0)
        return;
    group_cold_begin_copy(b);
    if (state->shard_bits >= step->bits || state->loading) {
        shard_answer(reply, SHARD_DONE, VARINT_RECORD_BYTES(shard_page_info, &info));
        return;
    }
    /* The elements of foreign keys would be copied for nothing. But a split must not wait for a node that is down. */
    if (step->number == 0 && state->splitting & DATA_SPLIT_TRIMS &&
        !shard_inquiry_postpones_trim(b->replica)) {
        shard_answer(reply, SHARD_WAIT, slice_str(""));
        return;
    }
    group_txn_store_shared_rows(b, txn);
    if (step->number == 0)
        start_source(b, txn, step);
    const struct shard_source *source = b->lead->shard->source;

    /* A page of another run, after a lost page or after a flush would leave a change out of the copy. */
    if (source == NULL || !shard_id_equal(source->run, step->id) ||
        (source->page != step->number && !GROUP_BUG(SPLIT_SKIPS_PAGE)) ||
        group_copy_obstacle(&source->copy, txn) != NULL)
        shard_answer(reply, SHARD_LOST, slice_str(""));
    else
        send_page(b, txn, step->rows, &info, reply);
}

bool shard_source_sweep(struct group_batch *b, struct data_txn *txn)
{
    const struct group_lead *l = b->lead;

    /* Every leader of shard 0 takes up the stored goal, so a split outlives its driver and its client. */
    if (l->data.shard == 0 && txn->error == 0) {
        struct data_split_goal goal = {0};

        if (txn->state.splitting & DATA_SPLIT_HAS_GOAL)
            goal = data_split_load(txn).goal;
        if (txn->error == 0)
            shard_split_follow(b->replica, goal);
    }
    shard_ingest_sweep(b, txn);
    return txn->state.splitting != 0;
}

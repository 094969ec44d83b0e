/* Takes the elements of large values out of an intent, and cleans up after aborts. See shard_stage.h. */
#include "core/linearizable/shard/shard_stage.h"

#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/shard/shard_locks.h"

/* The work of one STAGE. A leader executes so much without a pause. */
#define STEP_SLICES 3

static size_t step_work(const struct shard_txn *t)
{
    return STEP_SLICES * (size_t)t->all->set->options.slice_bytes;
}

/* A transaction that has locked whole shards keeps everybody waiting anyway, and may flush them. */
void shard_stage_note_value(const struct shard_txn *t, struct shard_participant *participant,
                            size_t bytes, size_t rows)
{
    if (bytes + rows * DATA_ACCESS_WORK >= 2 * step_work(t) && !(t->lock_flags & SHARD_ALL) &&
        participant->new_generations <= SHARD_STAGED_MOST)
        participant->staging.generations = participant->new_generations;
}

static int begin(const struct shard_txn *t, struct shard_participant *participant)
{
    struct data_row_key key;

    participant->staging.rest = participant->intent;
    participant->intent = (struct buf){0};
    data_row_space(&key, SHARD_CHANGE_STAGED);
    data_row_add_number(&key, t->id.coordinator, 8);
    return data_effects_add(&participant->intent, DATA_EFFECT_PUT,
                            data_row_add_number(&key, t->id.serial, 8), NULL, 0,
                            &(struct data_effect){0});
}

/* Find the next run of elements that fills a step. What precedes it stays in the intent. */
static int find_slice(const struct shard_txn *t, struct shard_participant *participant)
{
    struct shard_staging *staging = &participant->staging;

    buf_consume(&staging->rest, staging->slice_bytes);
    struct slice all = group_bytes(&staging->rest), rest = all;
    struct data_effect change;
    size_t kept = 0, work = 0;

    for (size_t rows = 0; work < step_work(t) && data_effects_next(&rest, &change) == 0;) {
        rows = shard_intent_may_stage(change.row.key, staging->generations) ? rows + 1 : 0;
        if (rows == 0)
            kept = all.len - rest.len;
        work = all.len - rest.len - kept + rows * DATA_ACCESS_WORK;
    }
    int rc = kept > 0 ? buf_append(&participant->intent, all.data, kept) : 0;

    buf_consume(&staging->rest, kept);
    staging->slice_bytes = all.len - rest.len - kept;
    staging->bytes += staging->slice_bytes;
    return rc;
}

bool shard_stage_next(struct shard_txn *t)
{
    ASSERT(t->phase == SHARD_STAGING && t->busy_participants == 0);
    SHARD_FOR_PARTICIPANTS (participant, t) {
        struct shard_staging *staging = &participant->staging;

        if (staging->generations == 0 || buf_len(&participant->intent) == 0)
            continue;
        if ((staging->bytes == 0 && begin(t, participant) != 0) ||
            find_slice(t, participant) != 0) {
            t->failure = -ERR_NOMEM;
        } else if (staging->slice_bytes > 0) {
            shard_step_request(t, participant, SHARD_STAGE);
        } else {
            ASSERT(staging->bytes > 0);
            buf_free(&staging->rest);
            staging->generations = 0;
        }
    }
    return t->busy_participants > 0 || t->failure != 0;
}

/* A repeated first LOCK can make another owner with the ID of an aborted one. */
static bool may_commit(const void *lead, struct shard_id id)
{
    const struct shard_owner *owner = shard_locks_find(lead, id);

    return owner != NULL && owner->held & SHARD_WRITES_SOME;
}

bool shard_stage_discard_aborted(struct group_batch *b, struct data_txn *txn)
{
    struct shard_lead *shard = b->lead->shard;

    ASSERT(shard->locks_recovered);
    /* This transaction may be undone, so only a table that was empty before proves anything. */
    if (shard->may_have_staged && !shard_intent_discard_staged(txn, may_commit, b->lead) &&
        txn->error == 0)
        shard->may_have_staged = false;
    return shard->may_have_staged;
}

/* The background steps that a leader runs at the start of a batch.
 *
 * A request makes any amount of garbage in O(1), but that garbage was written first. So each written row adds to a
 * debt, which the steps pay by deleting rows, and which ends when they find nothing more to delete. Requests wait
 * while the debt is high. The rows therefore grow by at most that debt while any garbage is left. */
#include "core/linearizable/group/leader/group_batch.h"

#include "core/linearizable/collection/hash_expiry.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_evict.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/data/data_split.h"
#include "core/linearizable/group/group_era.h"
#include "core/linearizable/lock/data_cmd_lease.h"
#include "core/linearizable/stream/stream_sweep.h"
#include "core/linearizable/value/data_value.h"

#define SWEEP_AT_LEAST_MS 1000 /* while keys can expire, because the wall clock may jump */
#define SWEEP_STEPS       4
#define REWIND_FETCH_MS   2 /* between two attempts to read pages that are not in memory */

/* From a debt of this many full batches on, a sweep is due at once and has more steps. Below that, small writes share a sweep. */
#define DEBT_URGENT  4
#define URGENT_STEPS 16
/* Requests wait beyond this. The largest batch does not count, so that one large request delays no other. */
#define DEBT_MOST 64
/* A database with ample disk space may owe this much more for the time in which its steps wait for their reads. */
#define DEBT_COLD 1024

/* A step gives up after so many results DATA_DELETED, and is repeated in the next turn. Its seeks then jump over the rows
 * that it has passed. The bound grows if a retry comes no further, because runs of tombstones may not last. */
#define STEP_STOPS 4

/* Returns how many keys or rows the step may take. */
static uint32_t begin_step(struct group_batch *b, enum group_job job, struct data_txn *txn)
{
    uint32_t most = group_cold_begin_step(b, job);

    ASSERT(b->answers == NULL && b->first_held == NULL);
    group_txn_begin(b);
    b->stops_left = b->lead->era_checked ? STEP_STOPS * (1 + b->lead->sweep_retries) : 0;
    data_begin(txn, &b->keyspace, &b->lead->effects);
    return most;
}

/* Returns false, with the step undone, if it failed or the disk has no room for it. */
static bool end_step(struct group_batch *b, enum group_job job, struct data_txn *txn)
{
    ASSERT(b->answers == NULL);
    int rc = data_end(txn);

    group_cold_end_step(b, job);
    b->stops_left = 0;
    if (rc == -ERR_CORRUPT)
        group_note_error(b, rc);
    if (rc == 0 && group_txn_reserve(b, 0, true) == 0) {
        group_waiters_note(&b->lead->waiters, group_bytes(&b->lead->effects), NULL);
        return true;
    }
    group_txn_undo(b, false);
    return false;
}

/* After a forced recovery, revisions must exceed all that the lost members may have issued. */
void group_sweep_era(struct group_batch *b)
{
    struct data_txn txn;

    ASSERT(!b->lead->era_checked);
    begin_step(b, GROUP_JOB_STATE, &txn);
    uint64_t eras = raft_era_number(b->lead->era) - 1;

    if (b->lead->data.shard != 0)
        eras -= group_min(eras, data_split_load(&txn).bootstrap_eras);
    uint32_t era = (uint32_t)group_min(eras + txn.state.restore_eras, DATA_ERAS - 1);

    if (era > txn.state.revision >> DATA_COUNTER_BITS)
        data_start_era(&txn, era);
    if (group_era_is_step(b->lead->era) && txn.state.step != b->lead->era &&
        ring_protocol(b->set->view) >= PROTOCOL_ERA_STEPS) {
        data_step_era(&txn, b->lead->era);
        b->needs_sync = true; /* the next step must start from this one */
    }
    if (!end_step(b, GROUP_JOB_STATE, &txn))
        group_note_error(b, -ERR_AGAIN);
}

/* Returns the time at which the next key or field counts as expired, or 0. */
static uint64_t expire_step(struct data_txn *txn, uint32_t most)
{
    uint64_t key_ms = data_expire_step(txn, most), field_ms = hash_expiry_step(txn, most);

    return key_ms == 0 || (field_ms != 0 && field_ms < key_ms) ? field_ms : key_ms;
}

static bool is_ahead(const struct group_batch *b, uint64_t time_ms)
{
    return time_ms > b->time_ms + GROUP_TIME_SLACK_MS;
}

enum rewind_step { REWIND_DONE, REWIND_MORE, REWIND_FETCHING, REWIND_POSTPONED };

/* The keys and fields that have expired by the database's time are deleted first, because a client may have seen them as
 * gone. */
static enum rewind_step rewind_step(struct group_batch *b)
{
    ASSERT(is_ahead(b, b->lead->latest_time_ms));
    struct data_txn txn;
    uint32_t most = begin_step(b, GROUP_JOB_STATE, &txn);
    bool ahead = is_ahead(b, txn.state.time_ms);
    uint64_t expiry_ms = ahead ? expire_step(&txn, most) : 0;
    bool more = expiry_ms != 0 && expiry_ms <= txn.state.time_ms;

    if (ahead && !more && !txn.skips_due)
        data_rewind_time(&txn);
    if (!end_step(b, GROUP_JOB_STATE, &txn))
        return txn.error == -ERR_COLD || txn.error == -ERR_AGAIN ? REWIND_FETCHING
                                                                 : REWIND_POSTPONED;
    if (more)
        return REWIND_MORE;
    if (txn.skips_due)
        return REWIND_POSTPONED;
    if (ahead)
        b->set->host.event(b->set->host.context, b->replica->group, GROUP_EVENT_REWOUND);
    b->lead->latest_time_ms = txn.state.time_ms;
    raft_rewind_time(b->replica->raft);
    return REWIND_DONE;
}

/* A request that ran before the step would give its keys deadlines that are too late by as much. */
bool group_sweep_rewind(struct group_batch *b)
{
    struct group_lead *l = b->lead;
    enum rewind_step result = REWIND_MORE;

    ASSERT(b->error == 0 && b->replica->time_agreed);
    l->latest_time_ms = group_max(l->latest_time_ms, b->time_ms);
    if (!is_ahead(b, l->latest_time_ms) || GROUP_BUG(TIME_NEVER_REWINDS))
        return true;
    for (unsigned step = 0;
         result == REWIND_MORE && step < SWEEP_STEPS && b->logged < b->set->options.batch_bytes;
         step++)
        result = rewind_step(b);
    /* A disk that has no room for the step must not stop the reads, and only a request can release a locked key. The next
     * batch tries again. */
    if (result == REWIND_DONE || result == REWIND_POSTPONED)
        return true;
    if (result == REWIND_FETCHING)
        l->retry_ms = b->set->now_ms + REWIND_FETCH_MS;
    l->sweep_due_ms = 0;
    return false;
}

static uint64_t full_batch(const struct group_set *s)
{
    return s->options.batch_bytes + DATA_ACCESS_WORK;
}

bool group_sweep_is_urgent(const struct group_batch *b)
{
    return b->lead->debt.work >= DEBT_URGENT * full_batch(b->set);
}

static bool deletes_garbage(enum group_job job)
{
    return job != GROUP_JOB_SHARD && job != GROUP_JOB_EVICTION;
}

static bool is_garbage_cold(const struct group_lead *l)
{
    for (enum group_job job = 0; job < GROUP_JOB_READ_AHEAD; job++)
        if (l->jobs[job].fetches > 0 && deletes_garbage(job))
            return true;
    return false;
}

void group_sweep_charge(struct group_batch *b)
{
    struct group_lead *l = b->lead;

    if (b->written == 0)
        return;
    l->debt.work += b->written;
    l->debt.largest = group_max(l->debt.largest, b->written);
    if (!group_sweep_is_urgent(b))
        return;
    l->sweep_due_ms = 0;
    if (l->data.space == SPACE_AMPLE && is_garbage_cold(l))
        l->debt.cold = group_min(l->debt.cold + b->written,
                                 DEBT_COLD * full_batch(b->set) >> l->data.shard_bits);
}

bool group_sweep_is_behind(const struct group_replica *r)
{
    const struct group_debt *debt = &r->lead->debt;

    return debt->work > debt->largest + debt->cold + DEBT_MOST * full_batch(r->set);
}

/* A sweep is some rounds, in which each job takes one step. */

struct round {
    struct group_batch *batch;
    struct group_sweep_plan plan;
    bool paused;      /* by CLIENT PAUSE */
    bool has_garbage; /* a job has left some, or cannot tell yet */
    bool is_trimming; /* a split's foreign keys are left */
    bool gave_up;     /* a step has, among deleted rows */
    bool has_failed;  /* a step has, for another reason than cold rows */
    bool has_erased;  /* the stream and the replies have nothing more for lead->erasure */
    uint64_t lease_deadline_ms;
};

/* Each of these steps returns the delay until its next one. */

static uint64_t plan_shard(struct round *round, struct data_txn *txn, uint32_t most)
{
    (void)most;
    if (txn->state.announced_bits != 0 || txn->guarded)
        round->plan = round->batch->set->hooks.gate.sweep(round->batch, txn);
    return round->plan.repeats || round->paused ? SWEEP_AT_LEAST_MS : GROUP_NEVER;
}

static uint64_t delay_until(struct round *round, const struct data_txn *txn, uint64_t expiry_ms)
{
    if (expiry_ms == 0)
        return GROUP_NEVER;
    /* Keys that expire close together share an entry. */
    if (expiry_ms > txn->state.time_ms)
        return group_max(group_min(expiry_ms - round->batch->time_ms, SWEEP_AT_LEAST_MS),
                         GROUP_SWEEP_SOON_MS);
    round->has_garbage = true;
    return 0;
}

static uint64_t expire_keys(struct round *round, struct data_txn *txn, uint32_t most)
{
    return delay_until(round, txn, round->paused ? 0 : data_expire_step(txn, most));
}

static uint64_t expire_fields(struct round *round, struct data_txn *txn, uint32_t most)
{
    return delay_until(round, txn, round->paused ? 0 : hash_expiry_step(txn, most));
}

static uint64_t count_and_evict(struct round *round, struct data_txn *txn, uint32_t most)
{
    struct group_batch *b = round->batch;
    bool counts = data_count_step(txn, most);

    if (!data_evict_step(txn, most))
        return counts ? 0 : GROUP_NEVER;
    /* No key can be evicted while a transaction has locked the whole shard. */
    return b->lead->data.guarded && b->keyspace.is_locked(b, (struct hash128){0})
               ? GROUP_SWEEP_SOON_MS
               : 0;
}

/* A repair reads the foreign keys, and rows of an earlier epoch. */
static bool keeps_garbage(const struct data_txn *txn)
{
    return txn->state.splitting & DATA_SPLIT_MERGES;
}

static uint64_t trim_changes(struct round *round, struct data_txn *txn, uint32_t most)
{
    const struct group_batch *b = round->batch;
    const struct group_erasure *e = &b->lead->erasure;
    const bool erases = e->revision != 0 && !e->is_swept && b->set->now_ms >= e->due_ms;

    if (keeps_garbage(txn))
        return GROUP_NEVER;
    if (!data_change_trim_through(txn, most, erases ? e->revision : 0) &&
        !(erases && (group_dedup_drop_idle(txn, b->time_ms - GROUP_ERASURE_GRACE_MS, most) ||
                     group_block_drop_outcomes(b->lead, txn, most)))) {
        round->has_erased = erases;
        return GROUP_NEVER;
    }
    round->has_garbage = true;
    return 0;
}

static uint64_t delete_garbage(struct round *round, struct data_txn *txn, uint32_t most)
{
    bool left = false;

    if (!keeps_garbage(txn)) {
        left = round->is_trimming = round->plan.trims && data_split_trim_step(txn, most);
        left |= data_reclaim_step(txn, most) || data_script_reclaim(txn, most);
        left |= data_stream_reclaim_step(txn, most);
    }
    round->has_garbage |= left || txn->awaits_span;
    if (left || (!round->has_garbage && data_stream_search_step(txn, most)))
        return 0;
    return txn->awaits_span ? GROUP_SWEEP_SOON_MS : GROUP_NEVER;
}

/* The barrier makes the sweep for a later deadline due. */
static uint64_t end_leases(struct round *round, struct data_txn *txn, uint32_t most)
{
    uint64_t cutoff_ms = round->batch->lead->leases.cutoff_ms;

    if (txn->state.leases == 0)
        return GROUP_NEVER;
    uint64_t delay_ms = data_lease_step(txn, most, cutoff_ms);

    round->lease_deadline_ms = delay_ms == UINT64_MAX ? GROUP_NEVER : cutoff_ms + delay_ms;
    round->has_garbage |= delay_ms == 0;
    return delay_ms == 0 ? 0 : GROUP_NEVER;
}

static uint64_t (*const steps[GROUP_JOB_READ_AHEAD])(struct round *, struct data_txn *,
                                                     uint32_t) = {
    [GROUP_JOB_SHARD] = plan_shard,     [GROUP_JOB_KEYS] = expire_keys,
    [GROUP_JOB_FIELDS] = expire_fields, [GROUP_JOB_EVICTION] = count_and_evict,
    [GROUP_JOB_CHANGES] = trim_changes, [GROUP_JOB_GARBAGE] = delete_garbage,
    [GROUP_JOB_LEASES] = end_leases};

/* Returns the delay until the job's next step. */
static uint64_t run_job(struct round *round, enum group_job job)
{
    struct group_batch *b = round->batch;
    struct group_lead *l = b->lead;
    struct data_txn txn;

    if (b->set->now_ms >= l->jobs[job].resume_ms) {
        struct round before = *round;
        uint64_t deleted_before = b->deleted, evict_bytes = l->data.quota.evict_bytes;
        uint32_t most = begin_step(b, job, &txn);
        uint64_t delay_ms = steps[job](round, &txn, most);

        if (end_step(b, job, &txn)) {
            l->debt.work -=
                group_min(l->debt.work, b->deleted - deleted_before + txn.reclaimed_bytes);
            return delay_ms;
        }
        *round = before;
        /* If an undone eviction counted as finished, the ledger would ask again at once. */
        if (!GROUP_BUG(SHARD_QUOTA_REPORTS_UNDONE))
            l->data.quota.evict_bytes = evict_bytes;
        round->gave_up |= txn.error == -ERR_AGAIN;
        round->has_failed |= txn.error != -ERR_COLD;
        /* A disk that has no room for the step, or cannot read its rows, must not stop the requests. */
        if (txn.error != -ERR_COLD)
            return SWEEP_AT_LEAST_MS;
    }
    round->has_garbage |= deletes_garbage(job);
    return l->jobs[job].resume_ms - b->set->now_ms;
}

uint64_t group_sweep(struct group_batch *b)
{
    struct group_lead *l = b->lead;
    const struct data_settings *settings = b->set->options.settings;
    unsigned rounds = group_sweep_is_urgent(b) ? URGENT_STEPS : SWEEP_STEPS;

    ASSERT(b->replica->applied >= l->sweep_index);
    for (unsigned i = 0; i < rounds && b->logged < b->set->options.batch_bytes; i++) {
        struct round round = {.batch = b,
                              .paused = settings != NULL && settings->paused,
                              .lease_deadline_ms = l->leases.deadline_ms};
        uint64_t delay_ms = GROUP_NEVER;

        for (enum group_job job = 0; job < GROUP_JOB_READ_AHEAD && b->error == 0 && !round.gave_up;
             job++)
            delay_ms = group_min(delay_ms, run_job(&round, job));
        if (round.gave_up)
            return 0;
        /* Each sweep waits for a commit, so the usual steps would take longer than the split's copy. */
        rounds = round.is_trimming ? URGENT_STEPS : rounds;
        l->sweep_retries = 0;
        l->leases.deadline_ms = round.lease_deadline_ms;
        l->debt.cold = group_min(l->debt.cold, l->debt.work);
        /* Without garbage the debt ends, because a database may grow. */
        if (l->debt.work == 0 || !round.has_garbage)
            l->debt = (struct group_debt){0};
        l->erasure.is_swept |= round.has_erased && !round.has_garbage && !round.has_failed &&
                               delay_ms > 0 && b->error == 0;
        if (delay_ms > 0 || b->error != 0)
            return delay_ms;
    }
    return 0;
}

uint64_t group_sweep_read_ahead_due_ms(const struct group_lead *l)
{
    return data_evict_needs_read_ahead(&l->data) ? l->jobs[GROUP_JOB_READ_AHEAD].resume_ms
                                                 : GROUP_NEVER;
}

void group_sweep_read_ahead(struct group_batch *b)
{
    uint64_t bytes_read = b->lead->data.bytes_read;
    struct data_txn txn;

    begin_step(b, GROUP_JOB_READ_AHEAD, &txn);
    data_evict_read_ahead(&txn);
    end_step(b, GROUP_JOB_READ_AHEAD, &txn);
    b->lead->data.bytes_read = bytes_read; /* the batch keeps its room for requests */
}

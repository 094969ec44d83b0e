/* What the transactions of a split check and write under their locks. See shard_split.h. */
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/shard/shard_split.h"

/* A switch gives its locks back if the last pages take more than this part of request_timeout, and so many round trips. A
 * request and its commit take two, and a page and its ingest may be in flight before the last ones. */
#define LOCKED_SHARE       4
#define LOCKED_ROUND_TRIPS 8

enum data_split_failure shard_split_obstacle(const struct shard_txn *t)
{
    SHARD_FOR_PARTICIPANTS (participant, t) {
        const struct shard_grant *g = &participant->grant;

        /* Only a restore gives the shards different seeds. */
        if (g->loading || (g->keys > 0 && g->seed != t->reference->grant.seed))
            return DATA_SPLIT_RESTORING;
        if (g->has_leased_keys)
            return DATA_SPLIT_LEASED_KEYS;
    }
    return DATA_SPLIT_SUCCEEDED;
}

/* Begin a run of the split's transaction. Returns false, with split->next set, if it has nothing to do. */
static bool may_go_on(struct shard_split *split, struct shard_txn *t)
{
    ASSERT(split->txn == t && t->participants->shard == 0);
    resp_ok(&t->reply);
    split->next = GROUP_SPLIT_IDLE;
    /* An operator may have cancelled the split, or another driver may have finished it. */
    if (!shard_split_has_goal(split, t->participants->grant.goal))
        return false;
    if (split->failure == DATA_SPLIT_SUCCEEDED)
        split->failure = shard_split_obstacle(t);
    split->next = GROUP_SPLIT_FAILING;
    return split->failure == DATA_SPLIT_SUCCEEDED;
}

static void set_goal(struct data_txn *txn, struct shard_txn *t, struct data_split_goal goal)
{
    shard_writes_add_record(txn, t->participants, SHARD_CHANGE_GOAL,
                            VARINT_RECORD_BYTES(data_split_goal, &goal));
}

/* A forced recovery of shard 0 can forget attempts. If their shards return, they must not supersede those of a later
 * attempt. So each era of shard 0 has attempts of its own. Attempts are few: the first three eras have eight, and later
 * ones have one. */
static uint64_t first_attempt_of(uint64_t era)
{
    ASSERT(era > 0);
    return group_min(era, SHARD_ATTEMPTS_MOST / 2) + 7 * group_min(era - 1, 3);
}

/* A forced recovery can leave shards behind the others. The split waits for their repair. */
void shard_split_run_plan(struct shard_txn *t, struct data_txn *txn)
{
    struct shard_split *split = t->arg;
    struct shard_bootstrap *f = &split->bootstrap;
    const struct shard_grant *first = &t->participants->grant;
    uint64_t least_bits = t->bits;

    ASSERT(split->phase == GROUP_SPLIT_PLANNING);
    if (!may_go_on(split, t))
        return;
    SHARD_FOR_PARTICIPANTS (participant, t)
        least_bits = group_min(least_bits, participant->grant.shard_bits);
    split->awaits_repair = least_bits < t->bits && !GROUP_BUG(SPLIT_REPAIR_SPLITS_AGAIN);
    split->next = GROUP_SPLIT_PLANNING;
    if (t->reference->grant.shard_bits > t->bits || split->awaits_repair)
        return;
    if (least_bits >= split->goal.bits) {
        set_goal(txn, t, (struct data_split_goal){0});
        split->next = GROUP_SPLIT_IDLE;
        return;
    }
    split->open_bits = (uint8_t)t->bits;
    split->bits = (uint8_t)(least_bits + 1);
    uint64_t least_attempt = first_attempt_of(first->era);

    f->owns_attempt =
        t->bits < split->goal.bits && (f->needs_attempt || first->attempt < least_attempt);
    f->attempt =
        (uint32_t)(f->owns_attempt ? group_max(first->attempt + 1, least_attempt) : first->attempt);
    split->next = GROUP_SPLIT_BOOTSTRAPPING;
    if (f->attempt > SHARD_ATTEMPTS_MOST)
        split->failure = DATA_SPLIT_NO_ATTEMPTS;
    else if (f->owns_attempt)
        shard_writes_add_settings(txn, t->participants,
                                  &(struct shard_settings){first->config, first->seed,
                                                           first->shard_bits, first->ordered,
                                                           split->goal.bits, f->attempt});
}

void shard_split_run_fail(struct shard_txn *t, struct data_txn *txn)
{
    struct shard_split *split = t->arg;

    ASSERT(split->phase == GROUP_SPLIT_FAILING && split->failure != DATA_SPLIT_SUCCEEDED);
    resp_ok(&t->reply);
    split->next = GROUP_SPLIT_IDLE;
    if (shard_split_has_goal(split, t->participants->grant.goal))
        set_goal(txn, t, (struct data_split_goal){.failure = split->failure});
}

/* Switching. */

void shard_split_copy_scripts(struct data_txn *txn, struct shard_participant *participant)
{
    const struct shard_txn *t = txn->keyspace->context;
    struct data_row_key key;
    struct data_row row;
    uint8_t epoch[8];

    store_le64(epoch, t->reference->grant.script_epoch);
    shard_writes_add(txn, participant, SHARD_CHANGE_SCRIPT,
                     data_row_space(&key, DATA_SPACE_SCRIPT_EPOCH),
                     &(struct slice){epoch, sizeof epoch}, 1);
    struct slice prefix = data_script_prefix(txn, &key);

    for (bool found = data_txn_seek(txn, prefix, prefix, &row); found;
         found = data_txn_next(txn, prefix, &row))
        shard_writes_add(txn, participant, SHARD_CHANGE_SCRIPT, row.key, &row.value, 1);
}

static void give_settings(struct data_txn *txn, const struct shard_split *split,
                          struct shard_participant *participant)
{
    const struct shard_grant *now = &split->txn->reference->grant;
    uint64_t ordered = now->shard_bits >= split->bits ? now->ordered : split->goal.ordered;

    if (participant->grant.shard_bits >= split->bits)
        return;
    shard_writes_add_settings(
        txn, participant,
        &(struct shard_settings){now->config, now->seed, split->bits, ordered, split->bits, 0});
    if (participant->grant.shard_bits < now->shard_bits ||
        participant->shard >= shard_split_pairs(split))
        shard_split_copy_scripts(txn, participant);
}

static bool needs_copy(const struct shard_split *split, uint32_t old_shard)
{
    struct shard_participant *const *participants = split->txn->by_shard;

    return participants[old_shard]->grant.shard_bits < split->bits &&
           participants[old_shard + shard_split_pairs(split)]->grant.shard_bits == 0;
}

static void switch_pair(struct data_txn *txn, const struct shard_split *split, uint32_t old_shard)
{
    const struct shard_txn *t = split->txn;
    const struct shard_pair *pair = &split->pairs[old_shard];
    struct shard_participant *from = t->by_shard[old_shard];
    struct shard_participant *to = t->by_shard[old_shard + shard_split_pairs(split)];
    uint64_t revision = group_max(pair->old_shard.revision, pair->new_shard.epoch);
    const struct shard_opening opening = {
        t->reference->grant.seed,   revision,   pair->old_shard.flushed_revision,
        pair->old_shard.generation, t->time_ms, to->grant.era - 1};
    const struct shard_move move = {to->shard, revision, pair->new_shard.keys,
                                    pair->new_shard.expiring};

    if (needs_copy(split, old_shard))
        shard_writes_add_record(txn, to, SHARD_CHANGE_OPEN,
                                VARINT_RECORD_BYTES(shard_opening, &opening));
    give_settings(txn, split, to);
    give_settings(txn, split, from);
    if (needs_copy(split, old_shard))
        shard_writes_add_record(txn, from, SHARD_CHANGE_MOVED,
                                VARINT_RECORD_BYTES(shard_move, &move));
}

/* Are the shards what the plan and the copies have assumed? */
static bool is_as_planned(struct shard_split *split, const struct shard_txn *t)
{
    uint64_t open_bits = group_max(t->reference->grant.shard_bits, split->open_bits);

    SHARD_FOR_PARTICIPANTS (participant, t) {
        /* A shard of an earlier attempt can still be superseded, with all its keys. One of a later attempt may not
         * have its voters yet. */
        bool is_bootstrapped = participant->grant.era == t->participants->grant.attempt &&
                               (participant->grant.era == split->bootstrap.attempt ||
                                GROUP_BUG(SHARD_OPENS_LATER_ATTEMPT));

        if (participant->shard >> open_bits != 0 && !is_bootstrapped &&
            !GROUP_BUG(SHARD_OPENS_OLD_ATTEMPT)) {
            split->bootstrap.needs_attempt = true;
            return false;
        }
        /* A forced recovery has undone an earlier switch, or a part of this one. A shard that is behind would trim
         * keys that no other shard has. */
        if (!GROUP_BUG(SPLIT_REPAIR_SPLITS_AGAIN) &&
            participant->grant.shard_bits !=
                (participant->shard < shard_split_pairs(split) ? split->bits - 1u : 0))
            return false;
        if (participant->shard < shard_split_pairs(split) &&
            needs_copy(split, participant->shard) &&
            split->pairs[participant->shard].state == PAIR_SKIPPED)
            return false;
    }
    return true;
}

uint64_t shard_split_lock_deadline_ms(const struct shard_split *split)
{
    const struct group_set *s = split->all->set;

    return split->locked_ms + group_timeout_ms(s, split->database) / LOCKED_SHARE +
           LOCKED_ROUND_TRIPS * (uint64_t)group_path_farthest_ms(s);
}

/* One transaction opens all copies and gives every shard the new bits, so no failure leaves only some shards
 * split. */
void shard_split_run_switch(struct shard_txn *t, struct data_txn *txn)
{
    struct shard_split *split = t->arg;

    ASSERT(split->phase == GROUP_SPLIT_SWITCHING);
    if (!may_go_on(split, t))
        return;
    split->next = GROUP_SPLIT_PLANNING;
    if (!is_as_planned(split, t))
        return;
    /* A transaction that has started again has been without locks, so the pages of its earlier try do not count. */
    if (split->lock != t->serial) {
        split->lock = t->serial;
        split->locked_ms = split->all->set->now_ms;
        shard_split_wake(split);
    }
    split->next = GROUP_SPLIT_COPYING;
    /* No key changes under the locks, so a complete page that was requested under them ends its copy. A write can
     * have followed any earlier page. */
    if (!shard_copy_is_complete(split, GROUP_BUG(SPLIT_MISSES_LAST_WRITES) ? 0 : split->lock)) {
        if (split->all->set->now_ms < shard_split_lock_deadline_ms(split) &&
            shard_copy_is_complete(split, 0))
            t->miss = SHARD_NOT_YET;
        return;
    }
    for (uint32_t shard = 0; shard < shard_split_pairs(split); shard++)
        switch_pair(txn, split, shard);
    if (split->bits == split->goal.bits)
        set_goal(txn, t, (struct data_split_goal){0});
    split->next = split->bits == split->goal.bits ? GROUP_SPLIT_IDLE : GROUP_SPLIT_SWITCHING;
}

/* The state machine of a split at its driver. See shard_split.h. */
#include "core/linearizable/shard/shard_split.h"

#include <stdlib.h>

/* A doubling fails after so many copies that had to start again, or switches that took too long. */
#define SETBACKS_MOST 32

#define BIT(phase) (1 << GROUP_SPLIT_##phase)
#define ANY_TIME   (BIT(IDLE) | BIT(PLANNING) | BIT(FAILING))

static const uint8_t may_follow[] = {
    [GROUP_SPLIT_IDLE] = BIT(PLANNING),
    [GROUP_SPLIT_PLANNING] = ANY_TIME | BIT(BOOTSTRAPPING),
    [GROUP_SPLIT_BOOTSTRAPPING] = ANY_TIME | BIT(COPYING),
    [GROUP_SPLIT_COPYING] = ANY_TIME | BIT(SWITCHING),
    [GROUP_SPLIT_SWITCHING] = ANY_TIME | BIT(COPYING),
    [GROUP_SPLIT_FAILING] = ANY_TIME,
};

/* What must be true when the phase begins. */
static void check_phase(const struct shard_split *split)
{
    int phase = 1 << split->phase;

    if (phase & (BIT(BOOTSTRAPPING) | BIT(COPYING) | BIT(SWITCHING)))
        INVARIANT(split->bits > 0 && split->bits <= split->goal.bits);
    if (phase & (BIT(COPYING) | BIT(SWITCHING)))
        INVARIANT(split->bootstrap.unready == 0);
    if (phase & BIT(SWITCHING))
        INVARIANT(shard_copy_is_complete(split, 0));
    if (phase & BIT(FAILING))
        INVARIANT(split->failure != DATA_SPLIT_SUCCEEDED);
}

static void enter(struct shard_split *split, enum group_split_phase next)
{
    ASSERT(may_follow[split->phase] & 1 << next && split->txn == NULL && split->lock == 0);
    if (next != GROUP_SPLIT_COPYING && next != GROUP_SPLIT_SWITCHING)
        shard_copy_reset(split);
    if (next == GROUP_SPLIT_BOOTSTRAPPING)
        shard_bootstrap_begin(split);
    split->phase = next;
    check_phase(split);
    shard_split_wake(split);
}

/* Transactions. */

/* The end of a transaction. One that has failed without an effect is repeated, but only a new plan can tell what one with an
 * unknown outcome has done. */
static void on_ended(struct shard_txn *t, int status, struct slice reply)
{
    struct shard_split *split = t->arg;
    const struct group_set *s = split->all->set;
    bool succeeded = status == 0 && reply.data[0] == '+';
    bool switches = split->phase == GROUP_SPLIT_SWITCHING;
    enum group_split_phase next = succeeded                ? split->next
                                  : !switches              ? split->phase
                                  : status == -ERR_UNKNOWN ? GROUP_SPLIT_PLANNING
                                                           : GROUP_SPLIT_COPYING;

    split->txn = NULL;
    split->lock = 0;
    split->setbacks += switches;
    /* All shards have answered, so a switch that has given up does not lack a majority. */
    if (switches && succeeded)
        split->progress_ms = s->now_ms;
    /* The switch has committed, and the goal needs another one. */
    if (next == GROUP_SPLIT_SWITCHING) {
        shard_copy_reset(split);
        split->bits++;
        split->setbacks = 0;
        next = GROUP_SPLIT_COPYING;
    } else if (next == GROUP_SPLIT_COPYING) {
        for (uint32_t i = 0; i < shard_split_pairs(split); i++)
            split->pairs[i].caught_up = false;
    }
    enter(split, next);
    if (!succeeded || split->awaits_repair)
        split->due_ms = s->now_ms + group_retry_ms(s);
}

/* Without memory the next turn tries again. */
static void begin_txn(struct shard_split *split, uint32_t bits, uint64_t flags,
                      void (*run)(struct shard_txn *t, struct data_txn *txn))
{
    struct shard_txn *t = shard_txn_new(split->all, split->database, bits, on_ended, split);

    if (t != NULL && shard_txn_start_run(t, SHARD_EXCLUSIVE | SHARD_CREATES | flags, run) == 0)
        split->txn = t;
}

/* Turns. */

static bool still_leads(const struct shard_split *split)
{
    const struct group_lead *l = split->all->set->replicas[group_of(split->database).number].lead;

    return l != NULL && l->era == split->era && l->term == split->term;
}

/* A split that cannot finish must stop, because its copies take space and each switch makes clients wait. */
static void check_progress(struct shard_split *split)
{
    const struct group_set *s = split->all->set;

    if (split->failure != DATA_SPLIT_SUCCEEDED)
        return;
    if (split->setbacks > SETBACKS_MOST)
        split->failure = DATA_SPLIT_UNSETTLED;
    else if (s->now_ms >
             split->progress_ms + SHARD_PATIENCE_TIMEOUTS * group_timeout_ms(s, split->database))
        split->failure = DATA_SPLIT_NO_MAJORITY;
}

/* The phase that the split must take now, between its transactions. */
static enum group_split_phase next_phase(struct shard_split *split)
{
    if (!still_leads(split) || split->outdated || split->phase == GROUP_SPLIT_IDLE)
        return GROUP_SPLIT_IDLE;
    if (split->all->repairs[split->database] != NULL && split->phase == GROUP_SPLIT_PLANNING)
        split->progress_ms = split->all->set->now_ms;
    check_progress(split);
    if (split->failure != DATA_SPLIT_SUCCEEDED)
        return GROUP_SPLIT_FAILING;
    /* Shard 0 has lost this doubling in a forced recovery, and has now heard of it. */
    if (!GROUP_BUG(SPLIT_REPAIR_SPLITS_AGAIN) &&
        split->all->set->open_bits[split->database] >= split->bits)
        return GROUP_SPLIT_PLANNING;
    if (split->phase == GROUP_SPLIT_BOOTSTRAPPING && split->bootstrap.unready == 0)
        return GROUP_SPLIT_COPYING;
    if (split->phase == GROUP_SPLIT_BOOTSTRAPPING && split->bootstrap.needs_attempt)
        return GROUP_SPLIT_PLANNING;
    if (split->phase == GROUP_SPLIT_COPYING && shard_copy_is_complete(split, 0))
        return GROUP_SPLIT_SWITCHING;
    return split->phase;
}

/* Returns when to call it again, if that is before the next retry. */
static uint64_t act(struct shard_split *split)
{
    const struct group_set *s = split->all->set;

    switch (split->phase) {
    case GROUP_SPLIT_IDLE:
        break;
    case GROUP_SPLIT_PLANNING:
        if (split->txn == NULL && split->all->repairs[split->database] == NULL)
            begin_txn(split, s->open_bits[split->database], 0, shard_split_run_plan);
        break;
    case GROUP_SPLIT_BOOTSTRAPPING:
        return shard_bootstrap_turn(split);
    case GROUP_SPLIT_SWITCHING:
        if (split->txn == NULL)
            begin_txn(split, split->bits, SHARD_SCRIPTS, shard_split_run_switch);
        else if (split->txn->miss == SHARD_NOT_YET &&
                 (s->now_ms >= shard_split_lock_deadline_ms(split) ||
                  !shard_copy_is_complete(split, 0) || shard_copy_is_complete(split, split->lock)))
            shard_txn_resume(split->txn);
        return shard_copy_turn(split);
    case GROUP_SPLIT_COPYING:
        return shard_copy_turn(split);
    case GROUP_SPLIT_FAILING:
        if (split->txn == NULL)
            begin_txn(split, 0, 0, shard_split_run_fail);
        break;
    }
    return GROUP_NEVER;
}

static void destroy(struct shard_split *split)
{
    shard_copy_reset(split);
    split->all->splits[split->database] = NULL;
    split->all->split_count--;
    free(split);
}

uint64_t shard_split_turn(struct shard_router *all)
{
    const struct group_set *s = all->set;
    uint64_t due_ms = GROUP_NEVER;

    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        struct shard_split *split = all->splits[database];

        if (split != NULL && s->now_ms >= split->due_ms) {
            enum group_split_phase next = split->txn == NULL ? next_phase(split) : split->phase;

            if (next == GROUP_SPLIT_IDLE) {
                destroy(split);
                continue;
            }
            if (next != split->phase)
                enter(split, next);
            split->due_ms = group_min(act(split), s->now_ms + group_retry_ms(s));
        }
        if (split != NULL)
            due_ms = group_min(due_ms, split->due_ms);
    }
    return due_ms;
}

void shard_split_follow(struct group_replica *r, struct data_split_goal goal)
{
    struct shard_router *all = goal.bits != 0 ? shard_router_of(r->set) : r->set->shards;
    struct shard_split *split = all != NULL ? all->splits[r->database] : NULL;

    ASSERT(r->lead != NULL && group_shard(r->group) == 0);
    if (split != NULL && !split->outdated && !shard_split_has_goal(split, goal)) {
        split->outdated = true;
        shard_split_wake(split);
    }
    if (all == NULL || split != NULL || goal.bits == 0 ||
        (split = calloc(1, sizeof *split)) == NULL)
        return;
    split->all = all;
    split->database = r->database;
    split->era = r->lead->era;
    split->term = r->lead->term;
    split->goal = goal;
    split->progress_ms = r->set->now_ms;
    all->splits[r->database] = split;
    all->split_count++;
    enter(split, GROUP_SPLIT_PLANNING);
}

void shard_split_status(const struct group_replica *r, struct group_split_status *out)
{
    const struct shard_split *split =
        r->set->shards != NULL ? r->set->shards->splits[r->database] : NULL;

    if (split == NULL)
        return;
    out->phase = (uint8_t)split->phase;
    out->bits = split->bits;
    out->restarts = (uint16_t)split->setbacks;
    for (uint32_t i = 0; split->bits > 0 && i < shard_split_pairs(split); i++) {
        out->read_bytes += split->pairs[i].read_bytes;
        out->copied_keys += split->pairs[i].new_shard.keys;
    }
}

void shard_split_close(struct shard_router *all)
{
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        if (all->splits[database] != NULL)
            destroy(all->splits[database]);
}

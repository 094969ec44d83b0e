/* The state machine of a split. It doubles the shards until the database has as many as its goal asks for.
 *
 *   PLANNING ──► BOOTSTRAPPING ──► COPYING ◄──► SWITCHING ──► IDLE
 *      ▲            │                               │
 *      └────────────┴───────────────────────────────┘    any phase ──► FAILING ──► IDLE
 *
 * PLANNING, SWITCHING and FAILING are one transaction each. Only they change what the shards store of the split, and they check
 * the goal under their locks. So an outdated driver does no harm. */
#include "core/linearizable/shard/shard_split.h"

#include "core/linearizable/data/data_script.h"

#include <stdlib.h>

/* A doubling fails after so many copies that had to start again, or switches that took too long. */
#define SETBACKS_MOST 32

/* A switch gives its locks back if the last pages take more than this part of request_timeout, and so many round trips. A
 * request and its commit take two, and a page and its ingest may be in flight before the last ones. */
#define LOCKED_SHARE       4
#define LOCKED_ROUND_TRIPS 8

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

static void enter(struct shard_split *split, enum group_split_phase next)
{
    ASSERT(may_follow[split->phase] & 1 << next && split->txn == NULL && split->lock == 0);
    if (next != GROUP_SPLIT_COPYING && next != GROUP_SPLIT_SWITCHING)
        shard_copy_reset(split);
    if (next == GROUP_SPLIT_BOOTSTRAPPING)
        shard_bootstrap_begin(split);
    split->phase = next;
    shard_split_wake(split);
}

/* Transactions. */

static bool is_goal(const struct shard_split *split, struct data_split_goal goal)
{
    return goal.bits == split->goal.bits && goal.ordered == split->goal.ordered;
}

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
    if (!is_goal(split, t->participants->grant.goal))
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

/* A forced recovery can leave shards behind the others. The split waits for their repair. Before PROTOCOL_SHARD_RECOVERY
 * there is none, and the doublings begin with those shards. */
static void run_plan(struct shard_txn *t, struct data_txn *txn)
{
    struct shard_split *split = t->arg;
    struct shard_bootstrap *f = &split->bootstrap;
    const struct shard_grant *first = &t->participants->grant;
    uint64_t least_bits = t->bits;

    if (!may_go_on(split, t))
        return;
    SHARD_FOR_PARTICIPANTS (participant, t)
        least_bits = group_min(least_bits, participant->grant.shard_bits);
    split->awaits_repair = least_bits < t->bits && shard_router_recovers(split->all->set);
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
    /* A forced recovery can forget attempts, whose shards must lose if their nodes return. */
    uint64_t least_attempt = group_min(first->era, SHARD_ATTEMPTS_MOST / 2);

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

static void run_fail(struct shard_txn *t, struct data_txn *txn)
{
    struct shard_split *split = t->arg;

    ASSERT(split->failure != DATA_SPLIT_SUCCEEDED);
    resp_ok(&t->reply);
    split->next = GROUP_SPLIT_IDLE;
    if (is_goal(split, t->participants->grant.goal))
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
        /* A later attempt may not have its voters yet. */
        bool is_bootstrapped = participant->grant.era == t->participants->grant.attempt &&
                               (participant->grant.era == split->bootstrap.attempt ||
                                GROUP_BUG(SHARD_OPENS_LATER_ATTEMPT));

        if (participant->shard >> open_bits != 0 && !is_bootstrapped &&
            !GROUP_BUG(SHARD_OPENS_OLD_ATTEMPT)) {
            split->bootstrap.needs_attempt = true;
            return false;
        }
        /* A forced recovery has undone an earlier switch, or a part of this one. */
        if (shard_router_recovers(split->all->set) &&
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

static uint64_t lock_deadline_ms(const struct shard_split *split)
{
    const struct group_set *s = split->all->set;

    return split->locked_ms + group_timeout_ms(s, split->database) / LOCKED_SHARE +
           LOCKED_ROUND_TRIPS * (uint64_t)group_path_farthest_ms(s);
}

/* No key changes under the locks. So a complete page that was requested under them ends its copy. */
static void run_switch(struct shard_txn *t, struct data_txn *txn)
{
    struct shard_split *split = t->arg;

    if (!may_go_on(split, t))
        return;
    split->next = GROUP_SPLIT_PLANNING;
    if (!is_as_planned(split, t))
        return;
    if (split->lock != t->serial) {
        split->lock = t->serial;
        split->locked_ms = split->all->set->now_ms;
        shard_split_wake(split);
    }
    split->next = GROUP_SPLIT_COPYING;
    if (!shard_copy_is_complete(split, GROUP_BUG(SPLIT_MISSES_LAST_WRITES) ? 0 : split->lock)) {
        if (split->all->set->now_ms < lock_deadline_ms(split) && shard_copy_is_complete(split, 0))
            t->miss = SHARD_NOT_YET;
        return;
    }
    for (uint32_t shard = 0; shard < shard_split_pairs(split); shard++)
        switch_pair(txn, split, shard);
    if (split->bits == split->goal.bits)
        set_goal(txn, t, (struct data_split_goal){0});
    split->next = split->bits == split->goal.bits ? GROUP_SPLIT_IDLE : GROUP_SPLIT_SWITCHING;
}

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
    if (shard_router_recovers(split->all->set) &&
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
            begin_txn(split, s->open_bits[split->database], 0, run_plan);
        break;
    case GROUP_SPLIT_BOOTSTRAPPING:
        return shard_bootstrap_turn(split);
    case GROUP_SPLIT_SWITCHING:
        if (split->txn == NULL)
            begin_txn(split, split->bits, SHARD_SCRIPTS, run_switch);
        else if (split->txn->miss == SHARD_NOT_YET &&
                 (s->now_ms >= lock_deadline_ms(split) || !shard_copy_is_complete(split, 0) ||
                  shard_copy_is_complete(split, split->lock)))
            shard_txn_resume(split->txn);
        return shard_copy_turn(split);
    case GROUP_SPLIT_COPYING:
        return shard_copy_turn(split);
    case GROUP_SPLIT_FAILING:
        if (split->txn == NULL)
            begin_txn(split, 0, 0, run_fail);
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
    if (split != NULL && !split->outdated && !is_goal(split, goal)) {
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

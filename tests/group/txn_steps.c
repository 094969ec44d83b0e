/* Logs the steps of transactions across shards, and aims faults at their coordinators and participants. The linker sends
 * the control sessions' requests and answers through this file (scripts/sim.mk). */
#include "tests/group/sharded.h"

#include "core/linearizable/group/forwarder/group_forwarder.h"
#include "core/linearizable/shard/shard_locks.h"
#include "core/linearizable/shard/shard_split.h"

static const char *const names[SHARD_OPS] = {
    "",       "PING",   "LOCK",    "FETCH",  "RELEASE", "PREPARE", "COMMIT", "APPLY",
    "ABORT",  "FORGET", "RESOLVE", "AWAIT",  "STATUS",  "PAGE",    "LOAD",   "REPLICATED",
    "REPAIR", "FREEZE", "EXPORT",  "IMPORT", "HISTORY", "REPORT",  "STAGE"};

static bool switch_held[NODES][WORKERS];
static bool all_held;

void txn_steps_hold_all(bool holds)
{
    all_held = holds;
}

void txn_steps_hold_switch(const struct worker *w, bool holds)
{
    switch_held[w->node->number][w->index] = holds;
}

static bool is_of_switch(const struct group_set *s, struct shard_id id)
{
    const struct shard_split *split =
        s->shards != NULL ? s->shards->splits[world.group_count] : NULL;

    return split != NULL && split->phase == GROUP_SPLIT_SWITCHING && split->txn != NULL &&
           shard_id_equal(split->txn->id, id);
}

/* Per mille of the steps, of which the profile spares some. The seed has one step hit more often. */
static uint32_t odds_of(enum shard_op op, bool switches)
{
    static const enum shard_op favourites[] = {SHARD_FETCH, SHARD_RELEASE, SHARD_PREPARE,
                                               SHARD_COMMIT, SHARD_APPLY};

    if (op == favourites[world.seed / 5 % 5] || op == SHARD_RESOLVE || op == SHARD_STAGE)
        return switches ? 600 : 150;
    if (switches)
        return op == SHARD_LOCK ? 50 : 200;
    return op == SHARD_LOCK ? 2 : 10;
}

/* The fault hits the coordinator, or the leader of any of its shards. */
static void aim(uint32_t odds, uint32_t group)
{
    struct group_status s;

    if (!world.chaos || below(1000) >= odds)
        return;
    if (chance(35)) {
        faults_aim(world.running);
        return;
    }
    if (chance(30))
        group = world_any_shard();
    FOR_NODES (n) {
        struct worker *w = worker_owning(n, group);

        /* A set cannot be asked in the middle of its turn. */
        if (w != world.running)
            worker_status(n, group, &s);
        if (w != world.running && s.serving)
            faults_aim(w);
    }
}

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker chooses these names. */
typeof(group_forwarder_submit) __real_group_forwarder_submit, __wrap_group_forwarder_submit;
typeof(shard_step_on_answer) __real_shard_step_on_answer, __wrap_shard_step_on_answer;
typeof(shard_copy_on_reply) __real_shard_copy_on_reply, __wrap_shard_copy_on_reply;

int __wrap_group_forwarder_submit(struct group_set *s, struct group_forwarder *f,
                                  struct group_pipeline *pipeline, uint64_t token, uint32_t flags,
                                  struct slice head, struct slice request)
{
    struct shard_step step;

    if (!f->is_control || flags & GROUP_BLOCKS)
        return __real_group_forwarder_submit(s, f, pipeline, token, flags, head, request);
    ASSERT(shard_step_unpack(&(struct slice){head.data + 2, head.len - 2}, &step) &&
           step.op < SHARD_OPS);
    if (step.op >= SHARD_LOCK && step.op <= SHARD_COMMIT)
        txn_memory_check(s, step.id.serial);
    bool switches = is_of_switch(s, step.id);
    int err =
        all_held || (switches && switch_held[world.running->node->number][world.running->index])
            ? -ERR_BUSY
            : __real_group_forwarder_submit(s, f, pipeline, token, flags, head, request);

    if (err != 0)
        return err;
    LOG("%d.%u, T%lu.%lu: %s to group %u", world.running->node->number, world.running->index,
        step.id.coordinator % 1000, step.id.serial, names[step.op], f->group.number);
    aim(odds_of((enum shard_op)step.op, switches), f->group.number);
    return 0;
}

void __wrap_shard_step_on_answer(struct shard_txn *t, struct shard_participant *participant,
                                 int status, struct slice reply)
{
    /* The request has timed out just before its answer. */
    if (world.chaos && chance(world.profile.aimed) &&
        below(1000) < odds_of(participant->op, is_of_switch(t->all->set, t->id)) *
                          (participant->op == SHARD_RESOLVE ? 6 : 1)) {
        status = participant->op == SHARD_COMMIT ? -ERR_UNKNOWN : -ERR_UNAVAILABLE;
        reply = slice_of(NULL, 0);
    }
    LOG("%d.%u, T%lu.%lu for @%u: %s in group %u gives %s", world.running->node->number,
        world.running->index, t->id.coordinator % 1000, t->id.serial, (uint32_t)t->token,
        names[participant->op], group_of_shard(t->database, participant->shard).number,
        status != 0
            ? err_name(status)
            : history_printable(slice_of(reply.data, reply.data[0] == '-' ? reply.len : 1)));
    __real_shard_step_on_answer(t, participant, status, reply);
}

void __wrap_shard_copy_on_reply(struct shard_router *all, uint64_t serial, uint32_t shard,
                                int status, struct slice reply)
{
    if (world.chaos && chance(world.profile.aimed) && chance(2)) {
        status = -ERR_UNAVAILABLE;
        reply = slice_of(NULL, 0);
    }
    LOG("%d.%u, copy %lu: shard %u gives %s, %zu bytes", world.running->node->number,
        world.running->index, serial, shard,
        status != 0 ? err_name(status)
                    : history_printable(slice_of(reply.data, reply.data[0] == '-' ? reply.len : 1)),
        reply.len);
    __real_shard_copy_on_reply(all, serial, shard, status, reply);
}
/* NOLINTEND(bugprone-reserved-identifier) */

static void log_owner(uint32_t group, const struct shard_owner *o)
{
    LOG("group %u: T%lu.%lu, state %u, age %lu, holds modes %u, queues for %u%s", group,
        o->id.coordinator % 1000, o->id.serial, o->state, o->age_ms, o->held, o->queued,
        o->waits ? ", waits" : "");
    for (const struct shard_lock_request *c = o->requests; c != NULL; c = c->next)
        LOG("    %s key %lx to %s", c->held ? "holds" : "queues for", c->id.low % 0x10000,
            c->exclusive ? "write" : "read");
}

uint32_t txn_steps_count_owners(bool log)
{
    uint32_t count = 0;

    FOR_SHARDS (g) {
        FOR_NODES (n) {
            struct group_set *s = worker_owning(n, g)->set;
            const struct group_lead *l =
                s != NULL && group_is_known(s, group_id(g)) ? s->replicas[g].lead : NULL;

            if (l == NULL || l->shard->locks == NULL)
                continue;
            count += (uint32_t)l->shard->locks->owners.count;
            SHARD_FOR_OWNERS (owner, l->shard->locks)
                if (log)
                    log_owner(g, owner);
        }
    }
    return count;
}

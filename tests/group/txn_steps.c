/* Logs the steps of transactions across shards, and aims faults at their coordinators and participants. The linker sends
 * the control streams' requests and answers through this file (scripts/sim.mk). */
#include "tests/group/sharded.h"

#include "core/linearizable/group/group_forwarder.h"
#include "core/linearizable/shard/shard_locks.h"
#include "core/linearizable/shard/shard_txn.h"

static const char *const names[SHARD_OPS] = {"",        "PING",    "LOCK",    "FETCH",
                                             "RELEASE", "PREPARE", "COMMIT",  "APPLY",
                                             "ABORT",   "FORGET",  "RESOLVE", "AWAIT"};

/* Per mille of the steps, of which the profile spares some. The seed has one step hit more often. */
static uint32_t odds_of(enum shard_op op)
{
    static const enum shard_op favourites[] = {SHARD_FETCH, SHARD_RELEASE, SHARD_PREPARE,
                                               SHARD_COMMIT, SHARD_APPLY};

    if (op == favourites[world.seed / 5 % 5] || op == SHARD_RESOLVE)
        return 150;
    return op == SHARD_LOCK ? 2 : 10;
}

/* The fault hits the coordinator, or the leader of any of its shards. */
static void aim(enum shard_op op, uint32_t group)
{
    struct group_status s;

    if (!world.chaos || below(1000) >= odds_of(op))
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

int __wrap_group_forwarder_submit(struct group_set *s, struct group_forwarder *f,
                                  struct group_order *order, uint64_t token, uint32_t flags,
                                  struct slice head, struct slice request)
{
    int err = __real_group_forwarder_submit(s, f, order, token, flags, head, request);
    struct shard_step step;

    if (err != 0 || !f->is_control || flags & GROUP_BLOCKS)
        return err;
    slice_skip(&head, 2);
    ASSERT(shard_take_numbers(&head, &step, sizeof step) && step.op < SHARD_OPS);
    LOG("%d.%u, T%lu.%lu: %s to group %u", world.running->node->number, world.running->index,
        step.id.coordinator % 1000, step.id.serial, names[step.op], f->group.number);
    aim((enum shard_op)step.op, f->group.number);
    return 0;
}

void __wrap_shard_step_on_answer(struct shard_txn *t, struct shard_part *part, int status,
                                 struct slice reply)
{
    /* The request has timed out just before its answer. */
    if (world.chaos && chance(world.profile.aimed) &&
        below(1000) < odds_of(part->op) * (part->op == SHARD_RESOLVE ? 6 : 1)) {
        status = part->op == SHARD_COMMIT ? -ERR_UNKNOWN : -ERR_UNAVAILABLE;
        reply = slice_of(NULL, 0);
    }
    LOG("%d.%u, T%lu.%lu for @%u: %s in group %u gives %s", world.running->node->number,
        world.running->index, t->id.coordinator % 1000, t->id.serial, (uint32_t)t->token,
        names[part->op], group_of_shard(t->database, part->shard).number,
        status != 0
            ? err_name(status)
            : history_printable(slice_of(reply.data, reply.data[0] == '-' ? reply.len : 1)));
    __real_shard_step_on_answer(t, part, status, reply);
}
/* NOLINTEND(bugprone-reserved-identifier) */

static void log_owner(uint32_t group, const struct shard_owner *o)
{
    LOG("group %u: T%lu.%lu, state %u, age %lu, holds modes %u, queues for %u%s", group,
        o->id.coordinator % 1000, o->id.serial, o->state, o->age_ms, o->held, o->queued,
        o->waits ? ", waits" : "");
    for (const struct shard_claim *c = o->claims; c != NULL; c = c->next)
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

            if (l == NULL || l->locks == NULL)
                continue;
            count += (uint32_t)l->locks->owners.count;
            SHARD_FOR_OWNERS (owner, l->locks)
                if (log)
                    log_owner(g, owner);
        }
    }
    return count;
}

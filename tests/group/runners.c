/* The stacks on which requests across shards run, as in a worker. In a run with cold rows, a leader's scripts and long requests
 * have one too. A request is suspended whenever it lacks a row. */
#include "tests/group/world.h"

#include "base/fiber.h"

#include <stdlib.h>

struct runner {
    struct fiber *stack;
    struct runner *next_idle;
    const struct data_keyspace *keyspace;
    struct buf *effects;
    struct slice request;
    uint32_t group, flags;
    struct resp_out *reply;
    int result;
    bool inside, cancelled;
    uint64_t until_ms; /* like a script that computes, it is suspended so long before it begins */
};

static struct runner *idle;

static struct runner **slot_of(struct worker *w, struct group_id runner, bool in_use)
{
    uint32_t index = runner.number - GROUP_NUMBERS;

    if (runner.number < GROUPS && (w->scripts[runner.number].runner != NULL) == in_use)
        return &w->scripts[runner.number].runner;
    if (index >= GROUP_RUNNERS || (w->runners[index] != NULL) != in_use)
        world_fail("contract: %d.%u may not use the runner %u now", w->node->number, w->index,
                   runner.number);
    return &w->runners[index];
}

int runners_execute(uint32_t group, const struct data_keyspace *keyspace, struct buf *effects,
                    struct slice request, uint32_t flags, struct resp_out *reply)
{
    bool writes = flags & GROUP_WRITE;

    if (group >= GROUP_NUMBERS || world_is_shard(group))
        return txn_script_execute(keyspace, effects, request, flags, reply);
    /* A blocking command that has proved long carries no tag of the history. */
    return flags & GROUP_BLOCKS
               ? data_request_execute_waiting(keyspace, effects, request, writes, reply, NULL)
               : data_request_execute_with(keyspace, effects, request, writes, reply, NULL);
}

static void run(void *runner)
{
    struct runner *r = runner;

    r->result = runners_execute(r->group, r->keyspace, r->effects, r->request, r->flags, r->reply);
}

int runners_start(struct worker *w, struct group_id runner, const struct data_keyspace *keyspace,
                  struct buf *effects, struct slice request, uint32_t flags, struct resp_out *reply)
{
    struct runner *r = idle != NULL ? idle : calloc(1, sizeof *r);

    ASSERT(r != NULL);
    idle = r->next_idle;
    *r = (struct runner){.stack = r->stack != NULL ? r->stack : fiber_new(run, r),
                         .keyspace = keyspace,
                         .effects = effects,
                         .request = request,
                         .group = runner.number,
                         .flags = flags,
                         .reply = reply};
    ASSERT(r->stack != NULL);
    if (world.chaos && (flags & GROUP_SCRIPT || runner.number < GROUPS) && chance(20))
        r->until_ms = world.now_ms + below(chance(5) ? 4 * ELECTION_MS : 10);
    *slot_of(w, runner, false) = r;
    return runners_resume(w, runner, false);
}

int runners_resume(struct worker *w, struct group_id runner, bool cancel)
{
    struct runner **slot = slot_of(w, runner, true), *r = *slot;
    bool ended = true;

    if (r->inside)
        world_fail("contract: %d.%u resumes a request that runs", w->node->number, w->index);
    if (!cancel && world.now_ms < r->until_ms) {
        w->slice_ends_ms = world.now_ms + 1;
        w->spins = 0;
        return GROUP_SUSPENDED;
    }
    r->cancelled = cancel;
    r->result = -ERR_CLOSED;
    if (!cancel || r->until_ms == 0) {
        r->until_ms = 0;
        r->inside = true;
        ended = fiber_enter(r->stack);
        r->inside = false;
    }
    if (!ended)
        return GROUP_SUSPENDED;
    *slot = NULL;
    r->next_idle = idle;
    idle = r;
    return r->result;
}

int runners_suspend(void *worker, struct group_id runner)
{
    struct runner *r = *slot_of(worker, runner, true);
    uint64_t time_ms = world.time_ms;

    if (!r->inside || r->cancelled)
        world_fail("contract: a request is suspended although it does not run, or is cancelled");
    fiber_pause(r->stack);
    if (r->group < GROUPS) /* the history needs the time of this transaction */
        world.time_ms = time_ms;
    return r->cancelled ? -ERR_CLOSED : DATA_PAUSED;
}

void runners_free(void)
{
    for (struct runner *r; (r = idle) != NULL; free(r)) {
        idle = r->next_idle;
        fiber_free(r->stack);
    }
}

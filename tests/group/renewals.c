/* A drill for leases on a busy leader. One holder renews its lease soon after each reply, and must keep it. Another
 * lease has no holder, and must end although the load goes on. */
#include "tests/group/coordination.h"

#define TTL_MS   300
#define STALL_MS 450
#define STALLS   12
#define STEP_MS  10

enum load {
    LOAD_SCRIPTS,    /* back to back */
    LOAD_SLOW_DISKS, /* so renewals time out */
    LOAD_BACKLOG,    /* each renewal waits in a worker, before it is submitted */
    LOAD_PAUSES,     /* of all processes */
    LOADS
};

static struct {
    enum load load;
    uint64_t lease;
    struct request *renewal, *scripts[3];
    struct worker *worker;
    uint64_t backlog_until_ms;
} drill;

static uint64_t grant(void)
{
    struct slice reply = coordination_request(GROUP_WRITE, "CW.LEASE GRANT %u", TTL_MS)->reply;

    return (uint64_t)reply_number(&reply);
}

static void on_renewal(struct request *r)
{
    if (replied(r, "-NOLEASE"))
        world_fail("renewed leases last: %lu has ended under load %u", drill.lease, drill.load);
}

static void set_backlog(bool waits)
{
    struct worker *w = drill.worker;

    drill.backlog_until_ms = waits ? world.now_ms + STALL_MS : 0;
    worker_enter(w);
    group_set_backlog(w->set, COORDINATION_GROUP, waits ? worker_now_ms(w) : 0);
    worker_leave(w);
}

static void step_holder(void)
{
    if (is_pending(drill.renewal) || world.now_ms < drill.backlog_until_ms ||
        (drill.renewal != NULL && world.now_ms < drill.renewal->ended_ms + TTL_MS / 3))
        return;
    if (drill.load == LOAD_BACKLOG && drill.backlog_until_ms == 0) {
        set_backlog(true);
        return;
    }
    drill.renewal = coordination_send_through(drill.worker, on_renewal, GROUP_WRITE | GROUP_FREES,
                                              "CW.LEASE RENEW %lu", drill.lease);
    if (drill.renewal != NULL && drill.load == LOAD_BACKLOG)
        set_backlog(false);
}

static void step_load(void)
{
    if (drill.load == LOAD_SCRIPTS) {
        world.script_ms = STALL_MS;
        for (size_t i = 0; i < sizeof drill.scripts / sizeof(struct request *); i++)
            if (!is_pending(drill.scripts[i]))
                drill.scripts[i] = coordination_send(NULL, NULL, GROUP_SCRIPT, "EXISTS e0");
    } else if (drill.load == LOAD_PAUSES && !is_pending(drill.renewal) && chance(2)) {
        FOR_NODES (n)
            FOR_WORKERS (w, n)
                w->frozen_until_ms = world.now_ms + 4 * (uint64_t)STALL_MS;
        world_run(4 * (uint64_t)STALL_MS);
    }
}

static void step(void)
{
    step_holder();
    step_load();
    world_run(STEP_MS);
}

void renewals_drill(void)
{
    uint64_t abandoned = grant();
    const struct request *ttl = NULL;

    drill = (typeof(drill)){.load = below(LOADS)};
    drill.lease = grant();
    drill.worker =
        wishes[COORDINATION_GROUP].nodes[below(wishes[COORDINATION_GROUP].count)]->workers;
    LOG("renewals under load %u", drill.load);
    FOR_NODES (n)
        n->slow_disk_ms = drill.load == LOAD_SLOW_DISKS ? STALL_MS : 0;
    for (uint32_t i = 0; i < STALLS * STALL_MS / STEP_MS; i++)
        step();
    FOR_NODES (n)
        n->slow_disk_ms = 0;
    for (uint32_t i = 0; ttl == NULL || !replied(ttl, "-NOLEASE"); i++) {
        if (i == STALLS * STALL_MS / STEP_MS)
            world_fail("leases end: %lu lasts without renewals under load %u", abandoned,
                       drill.load);
        if (!is_pending(ttl))
            ttl = coordination_send(NULL, NULL, 0, "CW.LEASE TTL %lu", abandoned);
        step();
    }
    world.script_ms = 0;
    on_renewal(coordination_request(GROUP_WRITE, "CW.LEASE RENEW %lu", drill.lease));
    set_backlog(false);
    coordination_request(GROUP_WRITE, "CW.LEASE REVOKE %lu", drill.lease);
}

/* The budget of anti-entropy, cut while clients have to wait for its sake (shm/pace.h). Runs in
 * antientropyd; reads the workers' segments. */
#include "antientropyd/antientropyd.h"

#include "base/cpu.h"
#include "base/number.h"

/* LEAST: bytes a second that are left in any case, for who lacks its data is not to wait for long. LEISURE: the same
 * at the start of a ring change where nothing lacks a replica. */
#define GROWTH         16u /* as PACE_GROWTH: nearly twice as much in a second */
#define ASKED          50u /* requests of coordinators since the last look: they are many */
#define COMPETES       10  /* looks, until it is tried again without competing */
#define LEAST          (20u << 20)
#define LEISURE        (1u << 20)
#define LEISURE_LOOKS  10u
#define DOUBLING_LOOKS 150u        /* after which that floor doubles, */
#define DOUBLINGS      20u         /* at most so often */
#define PERCENT        125u        /* as PACE_PERCENT */
#define WORK           (32u << 10) /* bytes since the last look */
#define HURRY_PERCENT  20u         /* of the time, workers wait: the idle class would not get on */
#define FELT_PERCENT   5u          /* likewise: it shows in the 99th percentile of their answers */

/* Replicas that are equal find that out all the time, with hardly a byte: that is rest. */
static bool is_working(struct antientropyd *a)
{
    struct peers_stats s;

    peers_stats(a->peers, &s);
    uint64_t bytes = s.bytes_in + s.bytes_out, moved = bytes - a->pace_bytes;
    a->pace_bytes = bytes;
    return moved >= WORK;
}

/* Of its time, the worker that has waited most for a CPU. */
static uint64_t waited_percent(const struct antientropyd *a)
{
    uint64_t most = 0;

    for (uint32_t i = 0; i < a->conf.node.workers; i++)
        if (segment_mapped(&a->workers[i].segment)) {
            uint64_t percent = counter_get(&a->workers[i].body->counters, CTR_cpu_wait_percent);

            most = percent > most ? percent : most;
        }
    return most;
}

/* With CPU to spare, this process has only what nobody else wants, so that no worker that wakes up waits
 * for it. Where the workers wait for a CPU by themselves, it would have none: there it competes, at a third
 * of their share. Whether they wait for its sake, only trying tells. A change that can take its time competes later
 * than what is owed to a replica. */
static void share_cpu(struct antientropyd *a, bool moving)
{
    uint64_t waited = waited_percent(a);

    cpu_set_polite(waited < WORKER_CPU_SHORT_PERCENT);
    a->cpu_short = waited >= (moving ? WORKER_CPU_SHORT_PERCENT : HURRY_PERCENT);
    /* This process alone cannot make a worker wait so much, and each trial would stall the repairs. */
    bool saturated = waited >= WORKER_CPU_SHORT_PERCENT;
    bool idle = a->may_idle && (a->idle ? !a->cpu_short : !saturated && ++a->competed >= COMPETES);

    if (idle != a->idle)
        cpu_set_idle(0, idle);
    if (idle)
        a->competed = 0;
    a->idle = idle;
}

/* A ring change that can take its time: it is not for the sake of a node that is down. */
static bool moves_at_leisure(const struct antientropyd *a)
{
    for (uint16_t i = 0; i < a->view.member_count; i++)
        if (a->view.members[i].state == MEMBER_FAULTY)
            return false;
    for (uint32_t p = 0; p < a->vnodes.partitions; p++)
        if (a->index.other[p].count > 0)
            return true;
    return false;
}

/* Clients hardly notice a small change. A large one must end whatever they do, so its floor rises. */
static uint64_t floor_of_change(const struct antientropyd *a)
{
    return min_u64((uint64_t)LEISURE << min_u64(a->moving_looks / DOUBLING_LOOKS, DOUBLINGS),
                   max_u64(LEAST, a->conf.limits.repair_bandwidth_bytes / 2));
}

bool pace_is_gentle(const struct antientropyd *a)
{
    return a->moving && !a->pace.quiet && floor_of_change(a) < LEAST;
}

/* A change at leisure begins with the least and grows by the second: a tenth of one has too few requests to tell
 * by how much they slow down. */
static bool is_early(struct antientropyd *a, bool moving)
{
    bool begins = moving && (!a->moving || a->pace_quiet) && !a->pace.quiet;

    a->moving = moving;
    a->pace_quiet = a->pace.quiet;
    if (begins) {
        a->pace.budget = min_u64(floor_of_change(a), a->conf.limits.repair_bandwidth_bytes);
        a->pace_looks = 0;
        peers_budget(a->peers, a->pace.budget);
    }
    return moving && !a->pace.quiet && ++a->pace_looks % LEISURE_LOOKS != 0;
}

/* Have coordinators on other nodes asked this one's replicas for much since the last look? */
static bool is_asked(struct antientropyd *a)
{
    uint64_t before = a->served;

    a->served = antientropyd_sum_workers(a, CTR_replica_reads) +
                antientropyd_sum_workers(a, CTR_merges_applied);
    return a->served > before + ASKED;
}

/* Where there are no clients, those of other nodes may wait for what replicas have to say here. How long, only they
 * know; here it shows in whether workers wait for a CPU. */
static void yield_to_peers(struct antientropyd *a)
{
    uint64_t most = a->pace.budget;

    if (!is_asked(a) || !a->pace.quiet) {
        a->peers_budget = LEAST;
        return;
    }
    a->peers_budget = waited_percent(a) >= FELT_PERCENT ? a->peers_budget / 2
                                                        : a->peers_budget * (GROWTH + 1) / GROWTH;
    if (a->peers_budget < LEAST)
        a->peers_budget = LEAST;
    if (a->peers_budget > most)
        a->peers_budget = most;
    a->pace.budget = a->peers_budget;
}

void pace_tick(struct antientropyd *a)
{
    static struct hist recent;
    bool moving = moves_at_leisure(a);

    a->moving_looks = moving ? a->moving_looks + 1 : 0;
    share_cpu(a, moving);
    if (is_early(a, moving))
        return;
    memset(&recent, 0, sizeof recent);
    for (uint32_t i = 0; i < a->conf.node.workers; i++)
        if (segment_mapped(&a->workers[i].segment))
            pace_recent(&a->before[i], a->workers[i].body, &recent);
    const struct pace_rule rule = {.least = moving ? floor_of_change(a) : LEAST,
                                   .most = a->conf.limits.repair_bandwidth_bytes,
                                   .percent = PERCENT,
                                   .growth = moving ? PACE_GROWTH : GROWTH};
    bool working = moving || is_working(a);

    if (pace_step(&a->pace, &recent, working, &rule))
        counter_add(a->counters, CTR_repair_yields, 1);
    if (!working && !a->pace.quiet && a->pace.budget > rule.least)
        a->pace.budget = rule.least; /* the next work begins with little, for clients are there */
    yield_to_peers(a);
    peers_budget(a->peers, a->pace.budget);
}

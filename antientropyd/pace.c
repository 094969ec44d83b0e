/* Sets the rate of all copies of this node (base/copy_throttle.h) by the rule of shm/pace.h, and this process's share of
 * the CPU. Runs in antientropyd; reads the workers' segments. */
#include "antientropyd/antientropyd.h"

#include "base/cpu.h"
#include "base/number.h"

enum {
    LEAST_RATE = 4 << 20,   /* bytes a second that the copies get in any case */
    REST_RATE = 256 << 10,  /* slower copies, such as comparisons of equal replicas, are no work */
    SAMPLE_REQUESTS = 100,  /* a sample ends with so many, */
    SAMPLE_MAX_US = 450000, /* ... or after so long */
    LEAST_DELAY_US =
        5000,          /* a shorter one counts as this: it doubles by chance, and harms nobody */
    SLOW_SYNC_MS = 25, /* half of what makes a disk look degraded */
    COMPETES = 10,     /* looks, until it is tried again without competing */
    HURRY_PERCENT = 20 /* of the time, workers wait: the idle class would not get on */
};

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
 * of their share. Whether they wait for its sake, only trying tells. */
static void share_cpu(struct antientropyd *a)
{
    uint64_t waited = waited_percent(a);

    cpu_set_polite(waited < WORKER_CPU_SHORT_PERCENT);
    a->cpu_short = waited >= HURRY_PERCENT;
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

/* The clients of other nodes wait for this node's logs too, so a slow sync counts like a slow request. */
static void extend_sample(struct antientropyd *a)
{
    struct pace_sample *s = &a->sample;

    for (uint32_t i = 0; i < a->conf.node.workers; i++) {
        const struct worker_body *worker = a->workers[i].body;

        if (!segment_mapped(&a->workers[i].segment))
            continue;
        pace_recent(&a->before[i], worker, &s->requests);
        s->sync_ms = max_u64(s->sync_ms, atomic_load(&worker->sync_ms));
    }
}

void pace_tick(struct antientropyd *a, uint64_t now_us)
{
    struct pace_sample *s = &a->sample;
    uint64_t bytes = a->copies->bytes, elapsed_us = now_us - s->since_us;

    a->moving = moves_at_leisure(a);
    share_cpu(a);
    extend_sample(a);
    if (elapsed_us < SAMPLE_MAX_US && (s->requests.count < SAMPLE_REQUESTS || elapsed_us == 0))
        return;
    uint64_t speed = s->since_us != 0 ? (bytes - s->bytes_before) * 1000000 / elapsed_us : 0;
    uint64_t delay_us =
        max_u64(pace_delay_us(&s->requests), s->sync_ms >= SLOW_SYNC_MS ? s->sync_ms * 1000 : 0);

    if (delay_us != 0)
        delay_us = max_u64(delay_us, LEAST_DELAY_US);
    if (pace_step(&a->pace, delay_us, speed >= REST_RATE ? speed : 0, LEAST_RATE))
        counter_add(a->counters, CTR_repair_yields, 1);
    a->copies->rate = a->pace.rate;
    counter_set(a->counters, CTR_copy_rate_limit, a->pace.rate);
    counter_set(a->counters, CTR_copy_throttle_bytes, bytes);
    *s = (struct pace_sample){.since_us = now_us, .bytes_before = bytes};
}

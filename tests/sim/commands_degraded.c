/* A primary is up, but has a bad disk or bad links. The real detectors judge it (detectors.h). Afterwards commands must
 * succeed as quickly as before, and concurrent ones must still be linearizable. See commands.h. */
#include "tests/sim/commands.h"

#include "tests/sim/detectors.h"

#define SETTLING_MS 20000
#define FAULT_US    SEC(40) /* of a link */
#define USUAL_US    MS(150)

static void publish(struct sim *s, const struct detectors *all, unsigned node)
{
    for (unsigned of = 0; of < s->nodes; of++)
        s->node[node].view.members[of].degraded = (uint8_t)detectors_cause(all, node, of);
    node_publish(s, node);
}

/* Run until each detector avoids exactly these nodes, for this cause. */
static void await_agreement(struct sim *s, struct detectors *all, uint32_t avoided,
                            enum degraded_cause cause)
{
    for (uint64_t end_ms = all->now_ms + SETTLING_MS; all->now_ms < end_ms;) {
        bool agreed = true;

        detectors_run(all, DEGRADED_TICK_MS);
        sim_run_until(s, s->now + MS(DEGRADED_TICK_MS));
        for (unsigned at = 0; at < s->nodes; at++)
            for (unsigned of = 0; of < s->nodes; of++)
                agreed &= detectors_cause(all, at, of) == (avoided >> of & 1 ? cause : DEGRADED_NO);
        if (agreed)
            return;
    }
    sim_fail(s, "the nodes do not agree on which of them are degraded");
}

static void check_progress(struct sim *s, unsigned key, unsigned node)
{
    for (enum command_kind kind = 0; kind < COMMAND_KINDS; kind++) {
        struct command c = {.kind = kind, .to = {s->request_count + 1, command_far_expiry(s)}};

        command_must_run(s, &c, key, node);
        if (c.request->replied_at - c.request->accepted_at > USUAL_US)
            sim_fail(s, "%s: %s at node %u waits for a degraded node", s->key[key].name,
                     command_name(kind), node);
    }
}

/* Each node knows only of its own slow disk, and no fallback may coordinate. */
static void check_all_degraded(struct sim *s, unsigned key)
{
    s->rule[0].sloppy = false;
    for (unsigned node = 0; node < s->nodes; node++) {
        s->node[node].view.members[node].degraded = DEGRADED_DISK;
        node_publish(s, node);
    }
    check_progress(s, key, command_replica(s, key, s->nodes > 3 ? 3 : 0));
}

void check_degraded(struct sim *s, unsigned key)
{
    struct detectors *all = detectors_new(s->nodes, s->options.seed);
    enum gray_fault fault = s->options.seed % GRAY_FAULTS;
    unsigned victim = command_replica(s, key, sim_percent(s, 70) ? 0 : 1);
    unsigned other = (victim + (unsigned)sim_range(s, 1, s->nodes - 1)) % s->nodes;
    struct node *n = &s->node[victim];

    detectors_run(all, 1000);
    sim_run_until(s, s->now + SEC(2));
    sim_trace(s, "gray fault", fault, victim, other);
    detectors_inject(all, fault, victim, other);
    n->disk_hangs = fault == GRAY_HUNG_DISK;
    n->slow_sync_us = fault == GRAY_SLOW_DISK ? MS(2 * GRAY_SYNC_MS) : 0;
    n->loss_percent = fault == GRAY_LOSS ? GRAY_LOSS_PERCENT : 0;
    if (fault >= GRAY_BROKEN_LINK)
        fault_sever(s, victim, other, FAULT_US);
    if (fault == GRAY_BROKEN_LINK)
        fault_sever(s, other, victim, FAULT_US);
    if (fault >= GRAY_BROKEN_LINK)
        await_agreement(s, all, 1u << victim | 1u << other, DEGRADED_LINK);
    else
        await_agreement(s, all, 1u << victim,
                        fault == GRAY_LOSS ? DEGRADED_NETWORK : DEGRADED_DISK);

    /* The victim knows first, and must refuse the writes of the others. */
    publish(s, all, victim);
    if (fault == GRAY_HUNG_DISK)
        command_must_run(s, &(struct command){.kind = COMMAND_GETSET, .to.value = 1}, key, other);
    for (unsigned node = 0; node < s->nodes; node++)
        publish(s, all, node);
    for (unsigned node = 0; node < s->nodes; node++)
        if (node != victim || fault != GRAY_LOSS)
            check_progress(s, key, node);
    check_one_coordinator(s, key);

    n->disk_hangs = false;
    n->slow_sync_us = n->loss_percent = 0;
    net_heal(s);
    detectors_heal(all);
    await_agreement(s, all, 0, DEGRADED_NO);
    for (unsigned node = 0; node < s->nodes; node++)
        publish(s, all, node);
    sim_run_until(s, s->now + SEC(2));
    check_progress(s, key, victim);
    detectors_free(all);
    check_all_degraded(s, key);
}

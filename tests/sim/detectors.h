/* The gossipds of one data centre in virtual time, each with the real detector of degraded nodes. Their disks, workers and
 * datagrams are models. A simulator sets the faults here as in its own cluster, and copies the results into its views. */
#ifndef CLOCKWISE_TESTS_SIM_DETECTORS_H
#define CLOCKWISE_TESTS_SIM_DETECTORS_H

#include "base/rand.h"
#include "core/degraded/degraded.h"

#define DETECTORS_MAX     64
#define DETECTORS_STEP_MS 5
#define DETECTORS_WHEEL   256 /* no datagram takes more steps */
#define DETECTORS_HUNG_MS UINT32_MAX

/* All zero: none. */
struct detector_faults {
    uint32_t sync_ms, log_sync_ms; /* of all syncs; of the workers' alone */
    uint32_t lag_ms; /* the wait for a CPU before each tick; datagrams are read only then */
    bool frozen;
    bool misses_remote; /* the first member of another data centre, if the view has one */
    struct {
        uint32_t loss_percent, delay_ms;   /* of datagrams */
        bool refused;                      /* the workers' connections fail */
        struct degraded_segments per_tick; /* on these connections */
    } to[DETECTORS_MAX];
};

struct detector_sync {
    uint64_t started_ms, took_ms;
};

struct detector_node {
    struct detector_faults faults;

    struct detectors *all;
    struct ring_view view;
    struct degraded detector;
    struct detector_sync log, probe;
    struct degraded_segments segments[DETECTORS_MAX];
    uint64_t tick_ms, down_until_ms[DETECTORS_MAX];
    struct detector_packet *inbox, **inbox_end;
};

struct detectors {
    struct rand rand;
    uint64_t now_ms;
    unsigned count;
    struct detector_packet *wheel[DETECTORS_WHEEL];
    struct detector_node nodes[];
};

/* The faults that every simulator tries. */
enum gray_fault {
    GRAY_HUNG_DISK,
    GRAY_SLOW_DISK,
    GRAY_LOSS,
    GRAY_BROKEN_LINK,
    GRAY_ONE_WAY_LINK,
    GRAY_FAULTS
};

#define GRAY_SYNC_MS      500
#define GRAY_LOSS_PERCENT 8
#define GRAY_DETECTION_MS 6000 /* all nodes agree on such a fault within this time */

struct detectors *detectors_new(unsigned count, uint64_t seed);
void detectors_free(struct detectors *all);
void detectors_restart(struct detectors *all, unsigned node);

/* `other` is the far end of a link. */
void detectors_inject(struct detectors *all, enum gray_fault fault, unsigned node, unsigned other);
void detectors_heal(struct detectors *all);

/* Returns whether any node's result has changed. */
bool detectors_run(struct detectors *all, uint64_t ms);

static inline enum degraded_cause detectors_cause(const struct detectors *all, unsigned at,
                                                  unsigned of)
{
    return all->nodes[at].view.members[of].degraded;
}

#endif

/* The client requests of one database: their number, their errors and their latency. A worker keeps one
 * struct traffic for each database in its segment, and readers sum the workers.
 *
 * A request is a command that uses the database's data, or any command that gets an error reply.
 *
 * The buckets are those of base/hist.h, joined eight at a time, so that all databases take 16 KiB. A percentile
 * is at most 15 % or 4 us off. One thread writes, with relaxed stores. */
#ifndef CLOCKWISE_SHM_TRAFFIC_H
#define CLOCKWISE_SHM_TRAFFIC_H

#include "base/hist.h"
#include "core/waits.h"

#define TRAFFIC_JOINED  8
#define TRAFFIC_BUCKETS (HIST_BUCKETS / TRAFFIC_JOINED)

/* All zero bytes: no request yet. */
struct traffic {
    _Atomic uint64_t requests, errors;
    _Atomic uint64_t crossed; /* requests that needed several shards, counted when they begin */
    _Atomic uint64_t sum_us;
    _Atomic uint64_t waited_us[WAIT_CAUSES]; /* from samples; also of other workers' requests */
    _Atomic uint64_t buckets[TRAFFIC_BUCKETS];
};

/* Writer. */
static inline void traffic_count(struct traffic *t, bool failed)
{
    hist_bump(&t->requests, 1);
    hist_bump(&t->errors, failed);
}

/* Writer. */
static inline void traffic_cross(struct traffic *t)
{
    hist_bump(&t->crossed, 1);
}

/* Writer: the latency of a request that has been counted. */
static inline void traffic_time(struct traffic *t, uint64_t us)
{
    hist_bump(&t->sum_us, us);
    hist_bump(&t->buckets[hist_bucket(us) / TRAFFIC_JOINED], 1);
}

/* Writer. */
void traffic_reset(struct traffic *t);

void traffic_merge(struct traffic *into, const struct traffic *from);

/* Add to `into` what was counted between two copies of one worker's figures. After a reset, that is all of
 * `newer`. */
void traffic_merge_since(struct traffic *into, const struct traffic *newer,
                         const struct traffic *older);

/* The latencies as a full histogram. */
void traffic_latency(const struct traffic *t, struct hist *out);

/* As hist_percentile_us(). */
uint64_t traffic_percentile_us(const struct traffic *t, double share);

/* The sum of waited_us, and the rounded share of one cause in it. */
uint64_t traffic_waited_us(const struct traffic *t);
uint32_t traffic_wait_percent(const struct traffic *t, enum wait_cause cause);

#endif

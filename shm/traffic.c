/* Sums and percentiles of a database's requests: see traffic.h. */
#include "shm/traffic.h"

#include <string.h>

static_assert(HIST_SUB % TRAFFIC_JOINED == 0, "every power of two is the bound of a bucket");

void traffic_reset(struct traffic *t)
{
    t->requests = t->errors = t->crossed = t->sum_us = 0;
    for (int cause = 0; cause < WAIT_CAUSES; cause++)
        t->waited_us[cause] = 0;
    for (uint32_t i = 0; i < TRAFFIC_BUCKETS; i++)
        t->buckets[i] = 0;
}

/* A copy that was taken during a reset may have numbers from both sides of it. */
static void add_growth(_Atomic uint64_t *sum, uint64_t newer, uint64_t older)
{
    hist_bump(sum, newer > older ? newer - older : 0);
}

static const struct traffic none;

void traffic_merge_since(struct traffic *into, const struct traffic *newer,
                         const struct traffic *older)
{
    if (newer->requests < older->requests)
        older = &none;
    for (int cause = 0; cause < WAIT_CAUSES; cause++)
        add_growth(&into->waited_us[cause], newer->waited_us[cause], older->waited_us[cause]);
    if (newer->requests == older->requests)
        return;
    add_growth(&into->requests, newer->requests, older->requests);
    add_growth(&into->errors, newer->errors, older->errors);
    add_growth(&into->crossed, newer->crossed, older->crossed);
    add_growth(&into->sum_us, newer->sum_us, older->sum_us);
    for (uint32_t i = 0; i < TRAFFIC_BUCKETS; i++)
        add_growth(&into->buckets[i], newer->buckets[i], older->buckets[i]);
}

void traffic_merge(struct traffic *into, const struct traffic *from)
{
    traffic_merge_since(into, from, &none);
}

void traffic_latency(const struct traffic *t, struct hist *out)
{
    memset(out, 0, sizeof *out);
    out->sum_us = t->sum_us;
    for (uint32_t i = 0; i < TRAFFIC_BUCKETS; i++) {
        uint32_t middle = i * TRAFFIC_JOINED + TRAFFIC_JOINED / 2;
        uint64_t count = t->buckets[i];

        if (count == 0)
            continue;
        out->buckets[middle] = count;
        out->count += count;
        out->max_us = hist_bucket_low_us(middle + 1);
    }
}

uint64_t traffic_percentile_us(const struct traffic *t, double share)
{
    struct hist latency;

    if (t->requests == 0)
        return 0;
    traffic_latency(t, &latency);
    return hist_percentile_us(&latency, share);
}

uint64_t traffic_waited_us(const struct traffic *t)
{
    uint64_t sum = 0;

    for (int cause = 0; cause < WAIT_CAUSES; cause++)
        sum += t->waited_us[cause];
    return sum;
}

uint32_t traffic_wait_percent(const struct traffic *t, enum wait_cause cause)
{
    uint64_t all = traffic_waited_us(t);

    return all == 0 ? 0 : (uint32_t)((100 * t->waited_us[cause] + all / 2) / all);
}

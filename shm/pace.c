/* Background work yields to clients. See pace.h. */
#include "shm/pace.h"

#include "base/number.h"

#include <string.h>

enum {
    FEW_REQUESTS = 5,  /* a client that waits for each reply sends no more while it is slow */
    NOISE_US = 1000,   /* a shorter delay is always good */
    TOLERANCE = 2,     /* times the usual delay */
    GROWTH = 8,        /* a good sample adds this part */
    FLOOR_SHARE = 4,   /* of the full speed */
    FLOOR_SAMPLES = 4, /* slow ones at the floor, until their delay counts as usual */
    IDLE_SAMPLES = 4,  /* a shorter pause is part of the work, and may be the throttle's own */
    AVERAGED = 8       /* samples */
};

static const enum worker_hist watched[] = {WORKER_HIST_GET, WORKER_HIST_PUT};

void pace_recent(struct hist *before, const struct worker_body *body, struct hist *out)
{
    static struct hist now, difference;
    uint64_t count = 0;

    for (size_t h = 0; h < sizeof watched / sizeof watched[0]; h++)
        count += atomic_load(&body->hists[watched[h]].hist.count);
    if (count == atomic_load(&before->count))
        return; /* an idle worker's buckets are not worth reading */
    memset(&now, 0, sizeof now);
    for (size_t h = 0; h < sizeof watched / sizeof watched[0]; h++)
        hist_merge(&now, &body->hists[watched[h]].hist);
    /* A worker that has been replaced begins anew. */
    if (atomic_load(&now.count) >= atomic_load(&before->count)) {
        hist_difference(&difference, &now, before);
        hist_merge(out, &difference);
    }
    memcpy(before, &now, sizeof now);
}

uint64_t pace_delay_us(const struct hist *recent)
{
    return atomic_load(&recent->count) < FEW_REQUESTS ? 0 : hist_percentile_us(recent, 0.99);
}

static uint64_t averaged(uint64_t average, uint64_t sample)
{
    return average == 0 ? sample : ((AVERAGED - 1) * average + sample) / AVERAGED;
}

static void rest(struct pace *p, uint64_t delay_us)
{
    uint64_t usual_us = delay_us != 0 ? averaged(p->usual_us, delay_us) : p->usual_us;

    *p = (struct pace){.usual_us = usual_us, .average_us = usual_us, .idle_samples = IDLE_SAMPLES};
}

static void cut(struct pace *p, uint64_t delay_us, uint64_t speed, uint64_t least)
{
    uint64_t floor = max_u64(p->full_speed / FLOOR_SHARE, least);
    /* A falling delay is that of a disk which works off its queue. */
    bool is_stuck = p->rate != 0 && p->rate <= floor && delay_us >= p->last_us;

    if (is_stuck && ++p->floor_samples == FLOOR_SAMPLES) {
        p->usual_us = min_u64(p->average_us, delay_us);
        p->floor_samples = 0;
    }
    /* Half of a rate that the work does not reach might change nothing. */
    p->rate = max_u64((p->rate != 0 ? min_u64(p->rate, speed) : speed) / 2, floor);
}

static void grow(struct pace *p)
{
    /* Only a clear improvement counts, or the luckiest samples would become the usual delay. */
    if (p->average_us < p->usual_us / TOLERANCE)
        p->usual_us = p->average_us;
    if (p->rate != 0)
        p->rate = p->rate < 2 * p->full_speed ? p->rate + p->rate / GROWTH + 1 : 0;
}

bool pace_step(struct pace *p, uint64_t delay_us, uint64_t speed, uint64_t least)
{
    if (speed == 0) {
        if (++p->idle_samples >= IDLE_SAMPLES)
            rest(p, delay_us);
        return false;
    }
    uint64_t limit_us = max_u64(TOLERANCE * p->usual_us, NOISE_US);
    bool is_slow = delay_us > limit_us, cuts = is_slow && p->last_us > limit_us;

    p->idle_samples = 0;
    p->full_speed = p->rate == 0 ? averaged(p->full_speed, speed) : max_u64(p->full_speed, speed);
    if (delay_us != 0)
        p->average_us = averaged(p->average_us, delay_us);
    if (cuts)
        cut(p, delay_us, speed, least);
    else if (!is_slow)
        grow(p);
    p->last_us = delay_us;
    return cuts;
}

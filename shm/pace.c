/* Work in the background yields to clients. */
#include "shm/pace.h"

#include <string.h>

enum {
    ENOUGH = 50,    /* requests that say something */
    LOOKS = 16,     /* make an average */
    NOISE_US = 500, /* what is quicker than this is at rest */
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

bool pace_step(struct pace *p, const struct hist *recent, bool working,
               const struct pace_rule *rule)
{
    uint64_t most = rule->most, least = rule->least < most ? rule->least : most;
    uint64_t p99 = hist_percentile_us(recent, 0.99);
    bool was_slow = p->slow;

    p->slow = false;
    p->quiet = atomic_load(&recent->count) < ENOUGH;
    if (p->budget == 0 || p->budget > most)
        p->budget = most;
    if (p->budget < least) /* the limits were lower until now */
        p->budget = least;
    if (!p->quiet && working)
        p->work_us = ((LOOKS - 1) * p->work_us + p99) / LOOKS;
    if (p->quiet) {
        p->budget = most;
    } else if (!working) {
        p->rest_us = p->rest_us == 0 ? p99 : (3 * p->rest_us + p99) / 4;
        p->work_us = p->rest_us;
        p->budget = most;
    } else if (p99 > NOISE_US && p->rest_us > 0 && 100 * p99 > rule->percent * p->rest_us) {
        p->slow = true;
        if (!was_slow) /* a few of some hundred requests: it may be chance */
            return false;
        p->budget = p->budget / 2 > least ? p->budget / 2 : least;
        return true;
    } else {
        /* What is quick in spite of the work was at rest before it at the latest. On average: a single look
         * may be a lucky one, and after a hundred the luckiest would count as rest. */
        if (p->work_us < p->rest_us)
            p->rest_us = p->work_us;
        p->budget = p->budget + p->budget / rule->growth < most
                        ? p->budget + p->budget / rule->growth
                        : most;
    }
    return false;
}

/* When a worker leaves its CPU, and when it comes back. See roam.h. Runs in the loop thread of a worker. */
#include "workers/roam.h"

#include "base/cpus.h"

/* Returns false if the worker is not pinned. */
static bool find_cpus(struct roam *r, pid_t supervisor)
{
    r->home = cpus_only();
    if (r->home < 0 || sched_getaffinity(supervisor, sizeof r->near, &r->near) != 0)
        return false;
    cpus_keep_near("", r->home, &r->near);
    CPU_ZERO(&r->allowed);
    CPU_SET(r->home, &r->allowed);
    return true;
}

void roam_look(struct roam *r, pid_t supervisor, uint64_t waited_percent, const cpu_set_t *busy,
               uint64_t now_us)
{
    bool crowded = waited_percent >= ROAM_PERCENT, lasts = crowded && r->was_crowded;
    cpu_set_t wanted;

    r->was_crowded = crowded;
    if (lasts && (now_us < r->until_us || roam_is_away(r) || find_cpus(r, supervisor)))
        r->until_us = now_us + ROAM_CALM_US;
    else if (!roam_is_away(r))
        return;
    CPU_ZERO(&wanted);
    if (now_us < r->until_us) {
        /* Only a crowded worker takes more CPUs. */
        CPU_OR(&wanted, lasts ? &r->near : &r->allowed, busy);
        CPU_XOR(&wanted, &wanted, busy);
    }
    CPU_SET(r->home, &wanted);
    if (!CPU_EQUAL(&wanted, &r->allowed) && cpus_all_use(wanted) == 0)
        r->allowed = wanted;
}

bool roam_needs_busy_cpus(const struct roam *r)
{
    return r->was_crowded || roam_is_away(r);
}

bool roam_is_away(const struct roam *r)
{
    return CPU_COUNT(&r->allowed) > 1;
}

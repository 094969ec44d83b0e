/* With --cold, the first read of a request often finds its page missing, also right after a fetch. */
#include "tests/sim/sim.h"

#include "base/err.h"

bool cold_misses(struct sim *s)
{
    static const unsigned percent[] = {10, 50, 90};

    return s->options.cold && sim_percent(s, percent[s->options.seed % 3]);
}

static void fetched(struct sim *s, const struct event *e)
{
    struct worker *w = e->p;

    if (node_defer(s, w->node, e) || !w->up || w->incarnation != e->b)
        return;
    sim_trace(s, "fetched", w->node, w->index, e->a);
    coord_fetched(w->coord, e->a, sim_percent(s, 2), s->now);
    worker_turn(w);
}

int cold_fetch(void *worker, uint64_t token)
{
    struct worker *w = worker;
    struct sim *s = w->sim;

    if (sim_percent(s, 2))
        return -ERR_BUSY;
    sim_after(s, sim_range(s, 1, sim_percent(s, 5) ? MS(5) : 300), fetched, w, token,
              w->incarnation);
    return 0;
}

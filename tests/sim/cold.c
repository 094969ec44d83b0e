/* With --cold, any read often finds its page missing. After most fetches, a worker seldom misses for a moment. */
#define RANDOM_STREAM RANDOM_COLD_READS
#include "tests/sim/sim.h"

#include "base/err.h"
#include "tests/sim/order.h"

bool cold_misses(void *worker)
{
    static const unsigned percent[] = {10, 50, 90};
    const struct worker *w = worker;
    struct sim *s = w->sim;

    return s->options.cold &&
           sim_percent(s, s->now < w->warm_until ? 2 : percent[s->options.seed % 3]);
}

static void fetched(struct sim *s, const struct event *e)
{
    struct worker *w = e->p;

    if (node_defer(s, w->node, e) || !w->up || w->incarnation != e->b)
        return;
    sim_trace(s, "fetched", w->node, w->index, e->a);
    if (sim_percent(s, 70))
        w->warm_until = s->now + sim_range(s, 1, 100);
    coord_fetched(w->coord, e->a, s->now);
    worker_turn(w);
}

int cold_fetch(void *worker, uint64_t token)
{
    struct worker *w = worker;
    struct sim *s = w->sim;

    if (sim_percent(s, 2))
        return -ERR_BUSY;
    sim_after(s,
              sim_range(s, 1, sim_percent(s, 5) ? MS(5) : 300) + order_fetch_delay_us(s, w->node),
              fetched, w, token, w->incarnation);
    return 0;
}

bool cold_misses_in_handoff(void *worker)
{
    struct worker *w = worker;
    struct sim *s = w->sim;
    bool misses = cold_misses(w);

    if (misses && s->now >= w->handoff_fetch_until) {
        w->handoff_fetch_until = s->now + sim_range(s, 1, 300);
        sim_after(s, w->handoff_fetch_until - s->now, fetched, w, 0, w->incarnation);
    }
    return misses;
}

bool cold_probe(void *worker, uint32_t partition, const struct position *pos)
{
    (void)partition;
    (void)pos;
    return sim_percent(((struct worker *)worker)->sim, 90);
}

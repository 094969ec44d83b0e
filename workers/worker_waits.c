/* Samples what a worker's requests wait for (core/waits.h), and adds that to its shared memory. */
#include "core/linearizable/dispatch/group_dispatch.h"
#include "core/waits.h"
#include "workers/client/conn.h"
#include "workers/linearizable/group/group_host.h"
#include "workers/worker.h"

static void count_line(const struct conn_list *line, struct waits *waits)
{
    for (const struct conn *conn = line->first; conn != NULL; conn = conn->next_stalled)
        waits[conn->database].on[WAIT_ON_QUEUE]++;
}

/* Commands that are not parsed yet cannot be counted, so each connection counts once. */
static void count_connections(const struct worker *w, struct waits *waits)
{
    const struct clients *c = w->clients;

    /* These have waited for this iteration of the loop. A worker that is not busy seldom has any. */
    for (uint32_t i = 0; i < c->arrivals.count; i++)
        waits[c->arrivals.each[i].conn->database].on[WAIT_ON_QUEUE]++;
    for (const struct conn *conn = c->dirty; conn != NULL; conn = conn->next_dirty)
        waits[conn->database].on[WAIT_ON_QUEUE] += conn->in_flight == 0 && conn->stalled == NULL;
    if (!clients_any_waits(c))
        return;
    count_line(&c->stalled, waits);
    count_line(&c->throttled, waits);
    count_line(&c->walkers[0].line, waits);
    count_line(&c->walkers[1].line, waits);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        count_line(&c->crossing[db], waits);
    GROUP_FOR_ANNOUNCED (group, &w->view)
        if (clients_group(c, group) != NULL)
            count_line(&clients_group(c, group)->line, waits);
}

bool worker_waits_sample(struct worker *w, uint64_t period_us)
{
    struct waits waits[LIMIT_DATABASES] = {0};
    bool any = false;

    if (w->clients == NULL || w->groups == NULL)
        return false;
    count_connections(w, waits);
    coord_waits_count(w->coord, &waits[0]);
    group_dispatch_count_waits(w->engine.group_set, waits);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        for (int cause = 0; cause < WAIT_CAUSES; cause++) {
            if (waits[db].on[cause] == 0)
                continue;
            hist_bump(&w->seg.body->traffic[db].waited_us[cause], waits[db].on[cause] * period_us);
            any = true;
        }
    }
    return any;
}

/* How requests avoid degraded nodes. See coord_degraded.h. Runs in workers and in the simulator. */
#include "core/available/coord/coord_degraded.h"

void coord_degraded_set_view(struct coord *c)
{
    const struct ring_view *v = c->view;

    c->has_degraded = false;
    c->degraded = DEGRADED_NO;
    for (uint16_t i = 0; v != NULL && i < v->member_count; i++) {
        c->has_degraded |= v->members[i].degraded != DEGRADED_NO;
        if (i == v->self)
            c->degraded = v->members[i].degraded;
    }
}

static uint8_t penalty(const struct ring_view *v, uint16_t member, bool shared)
{
    return (shared && !COORD_BUG(LINK_END_COORDINATES)) || ring_avoids(v, member)
               ? v->members[member].degraded
               : DEGRADED_NO;
}

void coord_degraded_sort(const struct coord *c, struct request *r, uint8_t primaries, bool shared)
{
    for (uint8_t i = 1; i < primaries && !COORD_BUG(DEGRADED_COORDINATES); i++) {
        uint16_t member = r->member[i];
        uint8_t worker = r->worker[i], own = penalty(c->view, member, shared), at = i;

        for (; at > 0 && penalty(c->view, r->member[at - 1], shared) > own; at--) {
            r->member[at] = r->member[at - 1];
            r->worker[at] = r->worker[at - 1];
        }
        r->member[at] = member;
        r->worker[at] = worker;
    }
}

uint32_t coord_degraded_targets(const struct coord *c, const struct request *r, uint8_t count,
                                enum degraded_cause least)
{
    uint32_t found = 0;

    for (uint8_t i = 0; i < count && !COORD_BUG(DEGRADED_AWAITED); i++)
        if (r->member[i] != c->view->self && penalty(c->view, r->member[i], false) >= least)
            found |= 1u << i;
    return found;
}

bool coord_degraded_refuses(const struct coord *c, const struct place *place)
{
    if (c->degraded != DEGRADED_DISK || COORD_BUG(STALLED_JOURNAL_ACCEPTS))
        return false;
    for (uint8_t i = 0; i < place->n; i++) {
        uint16_t member = place->walk->member[i];

        if (!ring_is_degraded(c->view, member) &&
            c->host.reachable(c->host.arg, member, coord_worker_at(c, member, place->partition)))
            return true;
    }
    return false;
}

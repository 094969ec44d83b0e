/* Finds the nodes whose standbys are to be replaced. The rules are in standby_watch.h. */
#include "core/member/standby_watch.h"

#include "base/check.h"
#include "core/planted.h"

static bool is_watched(const struct standby_watch *w, const struct node_id *node)
{
    for (uint16_t i = 0; i < w->count; i++)
        if (node_id_equal(&w->outages[i].node, node))
            return true;
    return false;
}

/* A bit for each data centre with a node that is up. */
static uint32_t live_datacenters(const struct ring_view *v)
{
    uint32_t live = COORD_BUG(GROUP_DC_CUT_LOSES_STANDBY) ? UINT32_MAX : 0;

    for (uint16_t i = 0; i < ring_node_count(v); i++)
        live |= (uint32_t)(v->members[i].state < MEMBER_FAULTY) << v->members[i].site;
    return live;
}

bool standby_watch_update(struct standby_watch *w, const struct ring_view *v,
                          const uint64_t heard_us[LIMIT_DATACENTERS], uint64_t timeout_us,
                          uint64_t now_us)
{
    bool replaces = timeout_us > 0 && v->remote_datacenters > 0 && ring_protocol(v) != 0;
    uint32_t live = replaces ? live_datacenters(v) : 0;
    uint16_t kept = 0;
    bool changed = false;

    for (uint16_t i = 0; i < w->count; i++) {
        struct standby_outage o = w->outages[i];
        uint16_t member = ring_find_anywhere(v, &o.node);

        ASSERT(o.since_us <= now_us);
        if (timeout_us == 0 || member == RING_NO_OWNER ||
            v->members[member].state != MEMBER_FAULTY ||
            !(o.is_lost || (live >> v->members[member].site & 1))) {
            changed |= o.is_lost;
            continue;
        }
        if (!o.is_lost && heard_us[v->members[member].site] >= o.since_us + timeout_us)
            o.is_lost = changed = true;
        w->outages[kept++] = o;
    }
    w->count = kept;
    for (uint16_t i = 0; i < ring_node_count(v); i++) {
        const struct member *m = &v->members[i];

        if (m->state != MEMBER_FAULTY || !(live >> m->site & 1) || is_watched(w, &m->id))
            continue;
        ASSERT(w->count < LIMIT_MEMBERS);
        w->outages[w->count++] = (struct standby_outage){.node = m->id, .since_us = now_us};
    }
    return changed;
}

void standby_watch_fill_view(const struct standby_watch *w, struct ring_view *v)
{
    for (const struct standby_outage *o = w->outages; o < w->outages + w->count; o++) {
        uint16_t member = ring_find_anywhere(v, &o->node);

        if (member != RING_NO_OWNER)
            v->members[member].lost = o->is_lost && v->members[member].state == MEMBER_FAULTY;
    }
}

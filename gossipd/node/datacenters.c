/* This node's part in the life of its data centre. See datacenters.h. */
#include "gossipd/node/datacenters.h"

#include "base/clock.h"
#include "base/log.h"
#include "base/number.h"
#include "core/member/member_datacenter.h"
#include "core/ring/datacenter.h"
#include "gossipd/node/gossipd.h"

#include <stdio.h>
#include <string.h>

#define SPREAD_US                                                                                  \
    3000000u /* this node may be the only one that knows that its data centre is gone */

static bool is_repaired(struct gossipd *g, enum datacenter_state state)
{
    const struct repair_copied *copied = gossipd_copied(g);

    return copied != NULL && copied->datacenter_done == state;
}

static bool is_done(struct gossipd *g)
{
    enum datacenter_state state = member_datacenter_state(&g->members);
    struct gossipd_burden held;

    if (gossipd_is_unsaved(g) || g->view.datacenters[0].state != state)
        return false;
    switch (state) {
    case DATACENTER_JOINING:
        return is_repaired(g, state);
    case DATACENTER_LEAVING:
        return gossipd_workers_follow(g);
    case DATACENTER_DRAINING:
        return is_repaired(g, state) && gossipd_still_held(g, &held) && held.hints == 0 &&
               groups_replicas_held(g) == 0;
    default:
        return false;
    }
}

static void log_changes(struct gossipd *g)
{
    const struct datacenter_list *list = &g->members.datacenters.list;

    for (const struct datacenter_entry *e = list->entry; e < list->entry + list->count; e++) {
        const struct datacenter_entry *was = datacenter_list_find(&g->datacenters.logged, e->id);

        if (was != NULL && e->generation > was->generation && e->state == DATACENTER_ACTIVE)
            log_warn("data centre %s stays and is active again, because no other one is active",
                     e->name);
        else if (was == NULL || was->state != e->state)
            log_notice("data centre %s %s %s", e->name,
                       e->state == DATACENTER_LEFT      ? "has"
                       : e->state == DATACENTER_REMOVED ? "was"
                                                        : "is",
                       datacenter_state_name(e->state));
    }
    g->datacenters.logged = *list;
}

static _Noreturn void refuse_removed(struct gossipd *g)
{
    gossipd_refuse_id(g, "belongs to a data centre that was removed by an administrator");
}

static void exit_if_gone(struct gossipd *g)
{
    enum datacenter_state state = member_datacenter_state(&g->members);
    uint64_t now_us = loop_now_us(g->loop);

    if (state < DATACENTER_LEFT || gossipd_is_unsaved(g))
        return;
    if (state == DATACENTER_REMOVED)
        refuse_removed(g);
    if (g->datacenters.gone_us == 0)
        g->datacenters.gone_us = now_us;
    if (now_us > g->datacenters.gone_us + SPREAD_US && member_datacenter_is_confirmed(&g->members))
        gossipd_leave(g);
}

const struct repair_seg *datacenters_map_repair(struct gossipd *g)
{
    struct repair_seg *seg = &g->watch.repair;

    if (segment_mapped(&seg->segment))
        repair_seg_refresh(seg);
    else
        repair_seg_attach(seg, g->conf.node.runtime_dir);
    return seg;
}

void datacenters_read_stats(const struct gossipd *g, const struct ring_view *view,
                            struct datacenter_stats out[LIMIT_DATACENTERS])
{
    struct datacenter_sources from = {
        .view = view, .repair = &g->watch.repair, .now_us = clock_mono_us()};

    for (uint32_t i = 0; i < g->conf.node.workers; i++)
        if (segment_mapped(&g->watch.workers[i].segment))
            from.workers[i] = g->watch.workers[i].body;
    datacenter_stats_read(&from, out);
}

static uint32_t unshipped_ms(struct gossipd *g)
{
    struct datacenter_stats stats[LIMIT_DATACENTERS];
    uint64_t lag_ms = 0;

    if (g->view.remote_datacenters == 0)
        return 0;
    gossipd_map_workers(g);
    datacenters_map_repair(g);
    datacenters_read_stats(g, &g->view, stats);
    for (uint8_t dc = 1; dc < datacenter_count(&g->view); dc++) {
        if (stats[dc].lag_unknown)
            return UINT32_MAX;
        lag_ms = max_u64(lag_ms, stats[dc].lag_ms);
    }
    return (uint32_t)min_u64(lag_ms, UINT32_MAX);
}

struct gossip datacenters_fresh_digest(struct gossipd *g)
{
    g->members.datacenters.unshipped_ms = unshipped_ms(g);
    return member_digest(&g->members);
}

void datacenters_step(struct gossipd *g)
{
    member_datacenter_step(&g->members, is_done(g), unshipped_ms(g), clock_mono_us());
    log_changes(g);
    exit_if_gone(g);
}

void datacenters_open(struct gossipd *g)
{
    const struct membership *m = &g->members;

    g->datacenters.logged = m->datacenters.list;
    /* A digest may leave before the first step. */
    if (m->datacenters.list.count > 1)
        g->members.datacenters.unshipped_ms = UINT32_MAX;
    if (member_datacenter_state(m) == DATACENTER_REMOVED)
        refuse_removed(g);
}

/* What is wrong between this node and another one, or NULL. */
static const char *conflict_with(const struct membership *m, const struct member_row *row,
                                 enum warning_kind *kind)
{
    const struct datacenter_entry *listed =
        datacenter_list_find(&m->datacenters.list, row->told.datacenter);
    const char *label = m->row[0].m.datacenter;

    *kind = WARNING_SETTINGS;
    if (row->m.state >= MEMBER_FAULTY || row->m.datacenter[0] == 0 || label[0] == 0 ||
        strcmp(label, row->m.datacenter) == 0)
        return NULL;
    if (member_in_ring(m, &row->m.id))
        return "but is in this node's ring. A ring cannot be divided: give all its nodes the same "
               "[node] datacenter";
    if (m->ring.epoch == 0 && row->told.seeds != 0 && row->told.seeds != member_seeds_digest(m))
        return "and has other seeds. Give all nodes of a new cluster the same [cluster] seeds";
    *kind = WARNING_SPLIT_BRAIN;
    if (m->ring.epoch != 0 && listed == NULL && row->told.datacenter != 0 && !row->told.added &&
        !m->ring.datacenter.added && m->ring.datacenter.id != 0)
        return "which was bootstrapped as a cluster of its own and cannot join. Restart its nodes "
               "with empty data directories, and with a node of this cluster among their seeds";
    return NULL;
}

void datacenters_warnings(const struct gossipd *g, warning_fn *each, void *arg)
{
    const struct membership *m = &g->members;
    char text[WARNING_TEXT];

    for (uint16_t i = 1; i < m->count; i++) {
        enum warning_kind kind;
        const char *conflict = conflict_with(m, &m->row[i], &kind);

        if (conflict == NULL)
            continue;
        snprintf(text, sizeof text, "%s names data centre %s, %s", m->row[i].m.name,
                 m->row[i].m.datacenter, conflict);
        each(arg, kind, text);
        return;
    }
}

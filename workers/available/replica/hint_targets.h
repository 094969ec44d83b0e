/* The targets of hints in a worker's view, as hint_table.h numbers them. For handoff_host.c only. */
#ifndef CLOCKWISE_WORKERS_REPLICA_HINT_TARGETS_H
#define CLOCKWISE_WORKERS_REPLICA_HINT_TARGETS_H

#include "core/available/handoff/handoff.h"
#include "core/ring/datacenter.h"
#include "workers/available/replica/hint_table.h"
#include "workers/worker.h"

#define NO_TARGET UINT16_MAX

static inline bool is_site(uint16_t target)
{
    return target < HINT_SITES;
}

static inline uint16_t target_count(const struct worker *w)
{
    return HINT_SITES + w->view.member_count;
}

static inline bool may_be_owed(const struct worker *w, uint16_t target)
{
    return is_site(target) ? target < w->view.remote_datacenters
                           : target - HINT_SITES != w->view.self;
}

static inline struct node_id id_of(const struct worker *w, uint16_t target)
{
    return is_site(target) ? handoff_target_of(w->view.datacenters[target + 1].id)
                           : w->view.members[target - HINT_SITES].id;
}

static inline const char *name_of(const struct worker *w, uint16_t target)
{
    return is_site(target) ? w->view.datacenters[target + 1].name
                           : w->view.members[target - HINT_SITES].name;
}

static inline uint16_t find_target(const struct worker *w, const struct node_id *id)
{
    uint64_t datacenter = handoff_datacenter_of(id);

    if (datacenter != 0) {
        uint8_t site = datacenter_find(&w->view, datacenter);

        return site != DATACENTER_NONE && site != 0 ? site - 1 : NO_TARGET;
    }
    uint16_t member = ring_find(&w->view, id);

    return member != RING_NO_OWNER ? HINT_SITES + member : NO_TARGET;
}

#endif

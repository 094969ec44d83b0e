/* The data centres of a ring view. See datacenter.h. */
#include "core/ring/datacenter.h"

#include "base/check.h"
#include "base/hash.h"
#include "base/varint.h"

#include <string.h>

uint8_t datacenter_find(const struct ring_view *v, uint64_t id)
{
    for (uint8_t dc = 0; dc < datacenter_count(v); dc++)
        if (v->datacenters[dc].id == id)
            return dc;
    return DATACENTER_NONE;
}

uint8_t datacenter_find_name(const struct ring_view *v, const char *name)
{
    for (uint8_t dc = 0; dc < datacenter_count(v); dc++)
        if (strcmp(v->datacenters[dc].name, name) == 0)
            return dc;
    return DATACENTER_NONE;
}

const char *datacenter_state_name(enum datacenter_state state)
{
    static const char *const names[] = {
        [DATACENTER_ACTIVE_ALONE] = "active", [DATACENTER_WAITING] = "waiting",
        [DATACENTER_JOINING] = "joining",     [DATACENTER_ACTIVE] = "active",
        [DATACENTER_LEAVING] = "leaving",     [DATACENTER_DRAINING] = "draining",
        [DATACENTER_LEFT] = "left",           [DATACENTER_REMOVED] = "removed",
    };

    ASSERT(state <= DATACENTER_REMOVED);
    return names[state];
}

uint64_t datacenter_list_hash(const struct ring_view *v)
{
    uint64_t sum = 0;

    if (v->remote_datacenters == 0)
        return 0;
    for (uint8_t dc = 0; dc < datacenter_count(v); dc++) {
        uint8_t id[8];

        store_le64(id, v->datacenters[dc].id);
        sum += hash64(id, sizeof id);
    }
    return sum | 1;
}

void datacenter_walker_init(struct ring_walker *w, const struct ring_view *v, uint8_t dc, bool next)
{
    const struct ring_datacenter *d = &v->datacenters[dc];

    ASSERT(dc < datacenter_count(v) && (dc == 0 || d->epoch != 0));
    if (dc == 0)
        ring_walker_init(w, v, next ? v->next : v->owner);
    else
        ring_walker_init(w, v, next ? d->next : d->owner);
}

void datacenter_remote_replicas(const struct ring_view *v, uint8_t dc,
                                struct datacenter_replica_list *out)
{
    struct ring_walker now, next;

    ASSERT(dc > 0 && dc < datacenter_count(v));
    memset(out, 0, sizeof *out << v->q_bits);
    if (v->datacenters[dc].epoch == 0)
        return;
    datacenter_walker_init(&now, v, dc, false);
    datacenter_walker_init(&next, v, dc, true);
    for (uint32_t p = 0; p < 1u << v->q_bits; p++) {
        struct datacenter_replica_list *replicas = &out[p];
        struct ring_walk settled, coming;

        ring_walker_walk(&now, p, v->datacenters[dc].n, &settled);
        ring_walker_walk(&next, p, v->datacenters[dc].n, &coming);
        replicas->count = replicas->settled = settled.primaries;
        memcpy(replicas->member, settled.member, settled.primaries * sizeof settled.member[0]);
        for (uint8_t i = 0; i < coming.primaries; i++)
            if (ring_walk_primary(&settled, coming.member[i]) < 0)
                replicas->member[replicas->count++] = coming.member[i];
    }
}

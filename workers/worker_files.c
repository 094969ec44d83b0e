/* How many clients a worker can hold beside the descriptors that its store and links need. Runs in a
 * worker; reads the limit anew each time, so a limit raised with prlimit takes effect. */
#include "base/number.h"
#include "core/linearizable/group/group_place.h"
#include "ipc/fd_budget.h"
#include "store/group/group_store.h"
#include "workers/connection/connection.h"
#include "workers/linearizable/group/group_host.h"
#include "workers/worker.h"

#include <sys/resource.h>

static bool is_primary(const struct ring_walk *walk, uint16_t member)
{
    for (uint8_t i = 0; walk->count > 0 && i < walk->primaries; i++)
        if (walk->member[i] == member)
            return true;
    return false;
}

/* Each shard 0 that maps to this worker, and the other shards that the ring puts here. */
static uint32_t count_groups(const struct worker *w)
{
    const struct ring_groups groups = engine_groups(&w->engine);
    uint32_t count = 0;

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        uint32_t shards = group_exists(&groups, db) ? group_announced_shards(&w->view, db) : 0;

        for (uint32_t shard = 0; shard < shards; shard++) {
            struct group_id group = group_of_shard(db, shard);

            count +=
                group_worker_of(group, w->workers) == w->index &&
                (shard == 0 || group_is_placed_on(&w->view, &w->ring_index, group, w->view.self));
        }
    }
    return count;
}

static void fill_budget(const struct worker *w, struct fd_budget *b)
{
    const struct ring_view *v = &w->view;
    uint32_t assigned = 0, open = (uint32_t)counter_get(&w->seg.body->counters, CTR_store_vnodes);

    *b = (struct fd_budget){.workers = w->workers, .addresses = w->conf.listen.count};
    for (uint32_t p = 0; p < w->conf.cluster.partitions; p++) {
        if (ring_worker_of(p, w->workers) != w->index)
            continue;
        b->partitions++;
        assigned += v->epoch != 0 && (is_primary(&w->ring_index.walk[p], v->self) ||
                                      is_primary(&w->ring_index.other[p], v->self));
    }
    b->vnodes = assigned > open ? assigned : open;
    b->groups = count_groups(w);
    for (uint16_t i = 0; i < ring_node_count(v); i++)
        if (i != v->self && (v->members[i].state != MEMBER_LEFT || v->members[i].lingers))
            b->peer_workers += v->members[i].workers;
}

void worker_files_update(struct worker *w)
{
    struct rlimit limit;
    struct fd_budget budget;

    if (w->clients == NULL || getrlimit(RLIMIT_NOFILE, &limit) != 0)
        return;
    fill_budget(w, &budget);
    if (w->groups != NULL) {
        struct group_store *store = group_host_store(w);

        /* During a ring change it still has replicas that are moving away. */
        budget.groups = (uint32_t)max_u64(budget.groups, group_store_replicas(store));
        group_store_set_most_replicas(store, fd_budget_most_groups(&budget, limit.rlim_cur));
    }
    uint64_t capacity = fd_budget_clients(&budget, limit.rlim_cur);
    if (capacity > UINT32_MAX)
        capacity = UINT32_MAX;
    counter_set(&w->seg.body->counters, CTR_clients_capacity, capacity);
    clients_set_capacity(w->clients, capacity);
}

bool worker_files_room_elsewhere(void *arg)
{
    const struct worker *w = arg;

    for (uint16_t i = 0; i < w->workers; i++) {
        if (i == w->index || w->sibling_restarts[i] || !segment_mapped(&w->sibling[i].segment))
            continue;
        const struct counter_block *c = &w->sibling[i].body->counters;
        if (counter_get(c, CTR_clients_current) < counter_get(c, CTR_clients_capacity))
            return true;
    }
    return false;
}

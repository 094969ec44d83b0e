/* The replicas of a Sentinel's master. See sentinel_replicas.h. */
#include "core/sentinel/sentinel_replicas.h"

#include "base/check.h"
#include "base/err.h"
#include "core/ring/datacenter.h"
#include "core/ring/endpoint.h"

struct sentinel_replicas sentinel_replicas_list(const struct sentinel_facts *f, uint16_t master)
{
    struct sentinel_replicas list = {0};

    ASSERT(f->replica_count <= LIMIT_REPLICAS);
    for (uint32_t i = 0; i < f->replica_count; i++) {
        uint16_t member = f->replicas[i];

        if (datacenter_is_remote(f->view, member))
            continue;
        if (endpoint_replica_port(&f->view->members[member]) == 0)
            return (struct sentinel_replicas){0};
        if (member != master)
            list.at[list.count++] = (struct sentinel_replica){
                member, sentinel_choice_is_up(f, member) && !ring_is_degraded(f->view, member)};
    }
    return list;
}

const struct sentinel_replica *sentinel_replicas_find(const struct sentinel_replicas *list,
                                                      uint16_t member)
{
    for (uint32_t i = 0; i < list->count; i++)
        if (list->at[i].member == member)
            return &list->at[i];
    return NULL;
}

int sentinel_replicas_promote(const struct sentinel_facts *f, uint16_t master)
{
    int rc = -ERR_NOTFOUND;

    for (uint32_t i = 0; i < f->replica_count; i++) {
        uint16_t member = f->replicas[i];

        /* Raft would not hand the leadership to a degraded member. */
        if (member == master || !sentinel_choice_is_up(f, member) ||
            f->view->members[member].degraded != DEGRADED_NO)
            continue;
        if (i > 0)
            return (int)i;
        rc = -ERR_BUSY;
    }
    return rc;
}

/* Which node a Sentinel names as the master. See sentinel_choice.h. */
#include "core/sentinel/sentinel_choice.h"

#include "base/check.h"
#include "core/ring/datacenter.h"

#include <string.h>

/* A stopping node still votes, so it counts itself. */
static bool reaches(const struct sentinel_facts *f, uint16_t member, enum sentinel_reach least)
{
    ASSERT(member < ring_node_count(f->view));
    return f->view->members[member].state != MEMBER_LEFT &&
           (member == f->view->self || f->reach[member] >= least);
}

bool sentinel_choice_is_up(const struct sentinel_facts *f, uint16_t member)
{
    return member < f->view->member_count && reaches(f, member, SENTINEL_UP) &&
           !(member == f->view->self && f->stopping);
}

static bool reaches_most_replicas(const struct sentinel_facts *f, enum sentinel_reach least)
{
    uint32_t reached = 0;

    for (uint32_t i = 0; i < f->replica_count; i++)
        reached += reaches(f, f->replicas[i], least);
    return 2 * reached > f->replica_count;
}

static bool reaches_most_members(const struct sentinel_facts *f)
{
    uint32_t members = 0, reached = 0;

    for (uint16_t member = 0; member < f->view->member_count; member++) {
        members += f->view->members[member].state != MEMBER_LEFT;
        reached += reaches(f, member, SENTINEL_UP);
    }
    return 2 * reached > members;
}

/* In a large cluster, the minority of the nodes can hold the majority of a group. */
static bool is_cut_off(const struct sentinel_facts *f)
{
    return !reaches_most_members(f) && !(f->has_group && reaches_most_replicas(f, SENTINEL_UP));
}

static uint16_t first_up(const struct sentinel_facts *f)
{
    for (enum degraded_cause cause = DEGRADED_NO; cause <= DEGRADED_DISK; cause++)
        for (uint32_t i = 0; i < f->replica_count; i++)
            if (sentinel_choice_is_up(f, f->replicas[i]) &&
                f->view->members[f->replicas[i]].degraded == cause)
                return f->replicas[i];
    for (uint16_t member = 0; member < f->view->member_count; member++)
        if (sentinel_choice_is_up(f, member))
            return member;
    return RING_NO_OWNER;
}

/* A leader that is cut off steps down only after its successor was elected. So its own word is not enough. */
static bool is_confirmed(const struct sentinel_facts *f, uint16_t candidate)
{
    if (f->has_group && !f->leader_active)
        return false;
    if (candidate == f->view->self)
        return reaches_most_replicas(f, SENTINEL_ACTIVE);
    return f->has_group || f->reach[candidate] == SENTINEL_ACTIVE;
}

void sentinel_choice_keep_local(struct sentinel_facts *f, const uint16_t *local, uint32_t count)
{
    bool at_home = f->replica_count > 0 && !datacenter_is_remote(f->view, f->replicas[0]);
    bool led_elsewhere = f->leader != RING_NO_OWNER && datacenter_is_remote(f->view, f->leader);

    ASSERT(count <= LIMIT_REPLICAS);
    if (at_home && (f->has_group ? !led_elsewhere : datacenter_count(f->view) == 1))
        return;
    f->has_group = false;
    f->replica_count = count;
    memcpy(f->replicas, local, count * sizeof *local);
}

struct sentinel_choice sentinel_choice_make(const struct sentinel_facts *f)
{
    ASSERT(f->view->self < f->view->member_count && f->replica_count <= LIMIT_REPLICAS);
    uint16_t fallback = first_up(f);
    uint16_t candidate = f->has_group ? f->leader : fallback;
    bool is_up = sentinel_choice_is_up(f, candidate);

    if (fallback == RING_NO_OWNER || is_cut_off(f))
        return (struct sentinel_choice){SENTINEL_NO_MASTER, RING_NO_OWNER};
    if (is_up && is_confirmed(f, candidate))
        return (struct sentinel_choice){SENTINEL_CONFIRMED, candidate};
    if (f->unconfirmed_ms < SENTINEL_PENDING_MS)
        return (struct sentinel_choice){SENTINEL_PENDING, RING_NO_OWNER};
    return (struct sentinel_choice){SENTINEL_PRESUMED, is_up ? candidate : fallback};
}

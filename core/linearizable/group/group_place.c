/* Which member should lead each group. See group_place.h. */
#include "core/linearizable/group/group_place.h"

#include "base/check.h"
#include "core/protocol.h"

/* The leaders of so many consecutive shards are spread together. It bounds the work for one group. */
#define SPREAD_SHARDS 64

/* Shard 0 of each database. The arrays are by database. */
struct placement {
    const struct ring_view *view;
    uint32_t count[LIMIT_DATABASES]; /* 0: the group does not exist */
    uint16_t members[LIMIT_DATABASES][LIMIT_REPLICAS];
    uint32_t leader[LIMIT_DATABASES]; /* an index into members */
};

/* The other groups that a member leads. Those on the group's worker outweigh all others. */
static uint32_t rivals(const struct placement *p, uint32_t database, uint16_t member)
{
    ASSERT(member < p->view->member_count);
    uint16_t workers = p->view->members[member].workers;
    uint16_t worker = group_worker_of(group_of(database), workers);
    uint32_t sum = 0;

    for (uint32_t d = 0; d < LIMIT_DATABASES; d++)
        if (d != database && p->count[d] > 0 && p->members[d][p->leader[d]] == member)
            sum += group_worker_of(group_of(d), workers) == worker ? 1 + LIMIT_DATABASES : 1;
    return sum;
}

/* Each move lowers the weighted number of pairs of groups that share a node or a worker, so the moves end. */
static bool move_leader(struct placement *p, uint32_t database)
{
    const uint16_t *members = p->members[database];
    uint32_t before = p->leader[database];

    ASSERT(before < p->count[database] || p->count[database] == 0);
    for (uint32_t i = 0; i < p->count[database]; i++)
        if (rivals(p, database, members[i]) < rivals(p, database, members[p->leader[database]]))
            p->leader[database] = i;
    return p->leader[database] != before;
}

/* The functions return an index into the group's members. */

static uint32_t leader_of_first_shard(const struct ring_view *view, const struct ring_index *index,
                                      uint32_t database)
{
    struct placement p = {.view = view};

    for (uint32_t d = 0; d < LIMIT_DATABASES; d++)
        if (group_exists(&view->groups, d))
            p.count[d] = group_place(view, index, group_of(d), p.members[d]);
    for (bool moved = true; moved;) {
        moved = false;
        /* From the last: the low databases are the ones in use, and should stay where they are. */
        for (uint32_t d = LIMIT_DATABASES; d-- > 0;)
            moved |= move_leader(&p, d);
    }
    return p.leader[database];
}

struct leaders {
    uint32_t count;
    uint16_t member[SPREAD_SHARDS], worker[SPREAD_SHARDS];
};

/* The member that leads the fewest of `before` on the group's worker, and then the fewest in all. */
static uint32_t least_busy(const struct ring_view *view, struct group_id group,
                           const uint16_t *members, uint32_t count, const struct leaders *before)
{
    uint32_t best = 0, least = UINT32_MAX;

    for (uint32_t i = 0; i < count; i++) {
        uint16_t worker = group_worker_of(group, view->members[members[i]].workers);
        uint32_t sum = 0;

        for (uint32_t k = 0; k < before->count; k++)
            if (before->member[k] == members[i])
                sum += before->worker[k] == worker ? 1 + SPREAD_SHARDS : 1;
        if (sum < least) {
            least = sum;
            best = i;
        }
    }
    return best;
}

/* The shards choose in their order, so a new one moves no leader. */
static uint32_t leader_of_shard(const struct ring_view *view, const struct ring_index *index,
                                struct group_id wanted)
{
    uint32_t database = group_database(wanted), last = group_shard(wanted), leader = 0;
    struct leaders before = {0};

    for (uint32_t shard = last - last % SPREAD_SHARDS; shard <= last; shard++) {
        struct group_id group = group_of_shard(database, shard);
        uint16_t members[LIMIT_REPLICAS];
        uint32_t count = group_place(view, index, group, members);

        if (count == 0)
            continue;
        leader = shard == 0 ? leader_of_first_shard(view, index, database)
                            : least_busy(view, group, members, count, &before);
        ASSERT(leader < count && before.count < SPREAD_SHARDS);
        before.member[before.count] = members[leader];
        before.worker[before.count++] =
            group_worker_of(group, view->members[members[leader]].workers);
    }
    return leader;
}

uint32_t group_place_leader_first(const struct ring_view *view, const struct ring_index *index,
                                  struct group_id group, uint16_t members[LIMIT_REPLICAS])
{
    uint16_t placed[LIMIT_REPLICAS];
    uint32_t count = group_place(view, index, group, placed);
    bool spreads = count > 1 && group_exists(&view->groups, group_database(group)) &&
                   ring_protocol(view) >= PROTOCOL_EVEN_LEADERS;
    uint32_t leader = spreads ? leader_of_shard(view, index, group) : 0;

    for (uint32_t i = 0; i < count; i++)
        members[i] = placed[(leader + i) % count];
    return count;
}

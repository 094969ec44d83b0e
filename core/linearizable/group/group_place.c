/* Which member should lead each group. See group_place.h. */
#include "core/linearizable/group/group_place.h"

#include "base/check.h"
#include "core/protocol.h"

/* One shard of each database. The arrays are by database. */
struct placement {
    const struct ring_view *view;
    uint32_t first;                  /* the number of the group of database 0 */
    uint32_t count[LIMIT_DATABASES]; /* 0: the group does not exist */
    uint16_t members[LIMIT_DATABASES][LIMIT_REPLICAS];
    uint32_t leader[LIMIT_DATABASES]; /* an index into members */
};

/* The other groups that a member leads. Those on the group's worker outweigh all others. */
static uint32_t rivals(const struct placement *p, uint32_t database, uint16_t member)
{
    ASSERT(member < p->view->member_count);
    uint16_t workers = p->view->members[member].workers;
    uint16_t worker = group_worker_of(group_id(p->first + database), workers);
    uint32_t sum = 0;

    for (uint32_t d = 0; d < LIMIT_DATABASES; d++)
        if (d != database && p->count[d] > 0 && p->members[d][p->leader[d]] == member)
            sum += group_worker_of(group_id(p->first + d), workers) == worker ? 1 + LIMIT_DATABASES
                                                                              : 1;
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

uint32_t group_place_leader_first(const struct ring_view *view, const struct ring_index *index,
                                  struct group_id group, uint16_t members[LIMIT_REPLICAS])
{
    uint32_t database = group_database(group), count = group_place(view, index, group, members);
    struct placement p = {.view = view, .first = group.number - database};

    if (count < 2 || !group_exists(&view->groups, database) ||
        ring_protocol(view) < PROTOCOL_EVEN_LEADERS)
        return count;
    for (uint32_t d = 0; d < LIMIT_DATABASES; d++)
        if (group_exists(&view->groups, d))
            p.count[d] = group_place(view, index, group_id(p.first + d), p.members[d]);
    ASSERT(p.count[database] == count);
    for (bool moved = true; moved;) {
        moved = false;
        /* From the last: the low databases are the ones in use, and should stay where they are. */
        for (uint32_t d = LIMIT_DATABASES; d-- > 0;)
            moved |= move_leader(&p, d);
    }
    for (uint32_t i = 0; i < count; i++)
        members[i] = p.members[database][(p.leader[database] + i) % count];
    return count;
}

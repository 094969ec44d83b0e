/* Which member should lead each group. See group_place.h. */
#include "core/linearizable/group/group_place.h"

#include "core/protocol.h"

struct placement {
    const struct ring_view *view;
    uint32_t count[LIMIT_DATABASES]; /* 0: the group does not exist */
    uint16_t members[LIMIT_DATABASES][LIMIT_REPLICAS];
    uint32_t leader[LIMIT_DATABASES]; /* an index into members */
};

/* The other groups that a member leads. Those on the group's worker outweigh all others. */
static uint32_t rivals(const struct placement *p, uint32_t group, uint16_t member)
{
    uint16_t workers = p->view->members[member].workers;
    uint32_t sum = 0;

    for (uint32_t g = 0; g < LIMIT_DATABASES; g++) {
        if (g == group || p->count[g] == 0 || p->members[g][p->leader[g]] != member)
            continue;
        sum++;
        if (group_worker_of(g, workers) == group_worker_of(group, workers))
            sum += LIMIT_DATABASES;
    }
    return sum;
}

/* Each move lowers the weighted number of pairs of groups that share a node or a worker, so the moves end. */
static bool move_leader(struct placement *p, uint32_t group)
{
    const uint16_t *members = p->members[group];
    uint32_t before = p->leader[group];

    for (uint32_t i = 0; i < p->count[group]; i++)
        if (rivals(p, group, members[i]) < rivals(p, group, members[p->leader[group]]))
            p->leader[group] = i;
    return p->leader[group] != before;
}

uint32_t group_place_leader_first(const struct ring_view *view, const struct ring_index *index,
                                  uint32_t group, uint16_t members[LIMIT_REPLICAS])
{
    struct placement p = {.view = view};
    uint32_t count = group_place(view, index, group, members);

    if (count < 2 || !group_exists(&view->groups, group) || group >= LIMIT_DATABASES ||
        ring_protocol(view) < PROTOCOL_EVEN_LEADERS)
        return count;
    for (uint32_t g = 0; g < LIMIT_DATABASES; g++)
        if (group_exists(&view->groups, g))
            p.count[g] = group_place(view, index, g, p.members[g]);
    for (bool moved = true; moved;) {
        moved = false;
        /* From the last: the low databases are the ones in use, and should stay where they are. */
        for (uint32_t g = LIMIT_DATABASES; g-- > 0;)
            moved |= move_leader(&p, g);
    }
    for (uint32_t i = 0; i < count; i++)
        members[i] = p.members[group][(p.leader[group] + i) % count];
    return count;
}

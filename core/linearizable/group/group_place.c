/* Which members should hold and lead each group. See group_place.h. */
#include "core/linearizable/group/group_place.h"

#include "base/check.h"
#include "core/planted.h"

/* The leaders of so many consecutive shards are spread together. It bounds the work for one group. */
#define SPREAD_SHARDS 64

/* The data centres. */

struct dcs {
    uint8_t count;
    uint8_t dc[LIMIT_DATACENTERS];
};

/* In the order of their IDs. */
static struct dcs active_dcs(const struct ring_view *view)
{
    struct dcs all = {0};

    for (uint8_t dc = 0; dc < datacenter_count(view); dc++) {
        if (!datacenter_serves(&view->datacenters[dc]))
            continue;
        uint8_t at = all.count++;

        for (; at > 0 && view->datacenters[all.dc[at - 1]].id > view->datacenters[dc].id &&
               !COORD_BUG(GROUP_DC_ORDER_OF_VIEW);
             at--)
            all.dc[at] = all.dc[at - 1];
        all.dc[at] = dc;
    }
    return all;
}

static uint8_t home_of(const struct ring_view *view, const struct ring_placement *placement)
{
    ASSERT(placement->home < datacenter_count(view));
    if (view->remote_datacenters == 0 || datacenter_serves(&view->datacenters[placement->home]))
        return placement->home;
    struct dcs active = active_dcs(view);

    return active.count > 0 ? active.dc[0] : DATACENTER_NONE;
}

uint8_t group_place_home(const struct ring_view *view, uint32_t database)
{
    return home_of(view, &view->placement[database]);
}

/* All walks of a data centre are equally long. */
static uint8_t nodes_in(const struct ring_index *index, uint8_t dc)
{
    return index->sites[dc][0].count;
}

/* The home, then the data centres that can have two voters, then the others. Returns false if a ring is unknown. */
static bool rank_dcs(const struct ring_view *view, const struct ring_index *index, uint8_t home,
                     struct dcs *out)
{
    struct dcs active = active_dcs(view);

    *out = (struct dcs){1, {home}};
    for (int small = 0; small <= 1; small++)
        for (uint8_t i = 0; i < active.count; i++) {
            if (nodes_in(index, active.dc[i]) == 0)
                return false;
            if (active.dc[i] != home && (nodes_in(index, active.dc[i]) == 1) == small)
                out->dc[out->count++] = active.dc[i];
        }
    ASSERT(out->count == active.count);
    return true;
}

/* No data centre gets a majority, and of three none gets half.
 * So two get equally many voters. Otherwise a commit could reach only one, although the operator asked for no loss. */
static void stretch(const struct ring_index *index, const struct dcs *ranked,
                    struct group_layout *out)
{
    uint8_t large = 0;

    out->voter_dcs = ranked->count < 3 ? ranked->count : 3;
    for (uint8_t i = 0; i < out->voter_dcs; i++)
        large += nodes_in(index, ranked->dc[i]) > 1;
    uint8_t pairs = large >= 2 || COORD_BUG(GROUP_DC_HALF_IN_ONE) ? 2 : 0;

    for (uint8_t i = 0; i < out->voter_dcs; i++) {
        bool has_pair = pairs > 0 && nodes_in(index, ranked->dc[i]) > 1;

        out->voters[ranked->dc[i]] = 1 + has_pair;
        pairs -= has_pair;
    }
}

/* It ignores which nodes are up, or a cut would move voters. A data centre that joins or leaves gets no voter, because no
 * quorum may depend on it. */
void group_place_layout(const struct ring_view *view, const struct ring_index *index,
                        const struct ring_placement *placement, struct group_layout *out)
{
    uint8_t home = home_of(view, placement);
    struct dcs ranked = {1, {home}};
    uint16_t local[LIMIT_REPLICAS];

    *out = (struct group_layout){.home = home, .voter_dcs = 1};
    if (view->remote_datacenters == 0) {
        out->voters[0] = (uint8_t)group_place_locally(view, index, group_of(0), local);
        return;
    }
    /* A leader that has restarted may not know the remote rings yet. It must not drop their voters. */
    if (home == DATACENTER_NONE || nodes_in(index, home) == 0 ||
        (placement->survive == RING_SURVIVE_DATACENTER && !rank_dcs(view, index, home, &ranked))) {
        *out = (struct group_layout){.home = DATACENTER_NONE};
        return;
    }
    if (ranked.count > 1)
        stretch(index, &ranked, out);
    else
        out->voters[home] = index->sites[home][0].primaries;
    for (uint8_t dc = 0; dc < LIMIT_DATACENTERS && dc < datacenter_count(view); dc++)
        out->learners[dc] = (placement->replicas_in >> dc & 1) && out->voters[dc] == 0 &&
                            nodes_in(index, dc) > 0 &&
                            view->datacenters[dc].state <= DATACENTER_ACTIVE;
}

static bool is_down(const struct ring_view *view, const struct ring_datacenter *d)
{
    for (uint16_t i = d->first; i < d->first + d->count; i++)
        if (view->members[i].state < MEMBER_FAULTY || view->members[i].lingers)
            return false;
    return true;
}

bool group_place_is_cut_off(const struct ring_view *view, const struct ring_index *index,
                            uint32_t database)
{
    struct group_layout layout;
    uint32_t voters = 0, down = 0;

    if (!group_is_distant(view, database))
        return false;
    group_place_layout(view, index, &view->placement[database], &layout);
    for (uint8_t dc = 0; dc < datacenter_count(view); dc++) {
        voters += layout.voters[dc];
        down += dc > 0 && is_down(view, &view->datacenters[dc]) ? layout.voters[dc] : 0;
    }
    return down > 0 && 2 * down >= voters;
}

/* Append the first members of a data centre for this group. */
static uint32_t take_members(const struct ring_index *index, struct group_id group, uint8_t dc,
                             uint8_t count, uint16_t *members)
{
    const struct ring_walk_start *walk =
        &index->sites[dc][group_partition(group, index->partitions)];

    ASSERT(count <= walk->count);
    for (uint8_t i = 0; i < count; i++)
        members[i] = walk->member[i];
    return count;
}

uint32_t group_place(const struct ring_view *view, const struct ring_index *index,
                     struct group_id group, uint16_t members[LIMIT_REPLICAS])
{
    struct group_layout layout;

    if (view->remote_datacenters == 0)
        return group_place_locally(view, index, group, members);
    group_place_layout(view, index, &view->placement[group_database(group)], &layout);
    if (layout.home == DATACENTER_NONE)
        return 0;
    uint32_t count = take_members(index, group, layout.home, layout.voters[layout.home], members);
    struct dcs active = active_dcs(view);

    for (const uint8_t *dc = active.dc; dc < active.dc + active.count; dc++)
        if (*dc != layout.home)
            count += take_members(index, group, *dc, layout.voters[*dc], members + count);
    ASSERT(count <= LIMIT_REPLICAS);
    return count;
}

/* The first member of the walk that is not lost. If all are, the standby stays where it belongs. */
static uint16_t standby_in(const struct ring_view *view, const struct ring_index *index,
                           struct group_id group, uint8_t dc)
{
    const struct ring_walk_start *walk =
        &index->sites[dc][group_partition(group, index->partitions)];

    ASSERT(walk->count > 0);
    for (uint8_t i = 0; i < walk->count && !COORD_BUG(GROUP_DC_STANDBY_STAYS); i++)
        if (!view->members[walk->member[i]].lost)
            return walk->member[i];
    return walk->member[0];
}

uint32_t group_place_learners(const struct ring_view *view, const struct ring_index *index,
                              struct group_id group, uint16_t members[LIMIT_DATACENTERS])
{
    const struct ring_placement *placement = &view->placement[group_database(group)];
    struct group_layout layout;
    uint32_t count = 0;

    if (view->remote_datacenters == 0 || placement->replicas_in == 0)
        return 0;
    group_place_layout(view, index, placement, &layout);
    for (uint8_t dc = 0; dc < datacenter_count(view); dc++)
        if (layout.learners[dc] > 0)
            members[count++] = standby_in(view, index, group, dc);
    return count;
}

bool group_is_placed_on(const struct ring_view *view, const struct ring_index *index,
                        struct group_id group, uint16_t member)
{
    uint16_t members[LIMIT_REPLICAS + LIMIT_DATACENTERS];
    uint32_t count = group_place(view, index, group, members);

    count += group_place_learners(view, index, group, members + count);
    for (uint32_t i = 0; i < count; i++)
        if (members[i] == member)
            return true;
    return false;
}

/* The leaders. */

static uint32_t count_at_home(const struct ring_view *view, const uint16_t *voters, uint32_t count)
{
    uint32_t at_home = 0;

    while (at_home < count && view->members[voters[at_home]].site == view->members[voters[0]].site)
        at_home++;
    return at_home;
}

/* The voters at home. */
static uint32_t candidates(const struct ring_view *view, const struct ring_index *index,
                           struct group_id group, uint16_t members[LIMIT_REPLICAS])
{
    return count_at_home(view, members, group_place(view, index, group, members));
}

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
    ASSERT(member < ring_node_count(p->view));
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
            p.count[d] = candidates(view, index, group_of(d), p.members[d]);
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
        uint32_t count = candidates(view, index, group, members);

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

void group_place_rotate(const struct ring_view *view, struct group_id group, uint16_t *members,
                        uint32_t count)
{
    uint32_t rotation = group_shard(group) == 0 ? view->rotation[group_database(group)] : 0;
    uint16_t before[LIMIT_REPLICAS];

    ASSERT(count <= LIMIT_REPLICAS);
    for (uint32_t i = 0; i < count; i++)
        before[i] = members[i];
    for (uint32_t i = 0; i < count; i++)
        members[i] = before[(rotation % count + i) % count];
}

uint32_t group_place_leader_first(const struct ring_view *view, const struct ring_index *index,
                                  struct group_id group, uint16_t members[LIMIT_REPLICAS])
{
    uint16_t placed[LIMIT_REPLICAS];
    uint32_t count = group_place(view, index, group, placed);
    uint32_t at_home = count_at_home(view, placed, count);
    bool spreads = at_home > 1 && group_exists(&view->groups, group_database(group));
    uint32_t leader = spreads ? leader_of_shard(view, index, group) : 0;

    for (uint32_t i = 0; i < count; i++)
        members[i] = placed[i < at_home ? (leader + i) % at_home : i];
    group_place_rotate(view, group, members, at_home);
    return count;
}

/* The rings of the simulated cluster. Gossip is not simulated: each worker gets its node's ring after a
 * random delay. During a split, each side changes a ring of its own. So does each data centre. */
#define RANDOM_STREAM RANDOM_RING
#include "tests/group/world.h"

#include "core/linearizable/group/group_place.h"
#include "core/protocol.h"

#include <stdlib.h>

#define OWNERS_MAX 5

static int place_of(const struct ring *r, const struct node *n)
{
    for (int i = 0; i < r->count; i++)
        if (r->members[i] == n->number)
            return i;
    return -1;
}

bool rings_has(const struct node *n)
{
    return !n->retired && place_of(&world.rings[n->side], n) >= 0;
}

static uint32_t list_owners(const struct ring *r, uint16_t owners[NODES])
{
    uint32_t count = 0;

    for (uint16_t i = 0; i < r->count; i++)
        if (r->going[i] == MEMBER_STAYS)
            owners[count++] = i;
    return count;
}

uint32_t rings_owners(int side)
{
    uint16_t owners[NODES];

    return list_owners(&world.rings[side], owners);
}

/* Give the partitions of the next table to the members that stay, in a random order. */
static void deal(struct ring *r)
{
    uint16_t owners[NODES];
    uint32_t count = list_owners(r, owners);

    ASSERT(count > 0);
    for (uint32_t p = 0; p < PARTITIONS; p++) {
        uint32_t pick = p < count ? p + below(count - p) : 0;

        r->next[p] = p < count ? owners[pick] : r->next[p - count];
        if (p < count)
            owners[pick] = owners[p];
    }
    r->epoch++;
    LOG("ring %d: groups 0 to 3 should begin at nodes %u %u %u %u; %u owners",
        (int)(r - world.rings), r->members[r->next[0]], r->members[r->next[1]],
        r->members[r->next[2]], r->members[r->next[3]], count);
}

static void add_member(struct ring *r, struct node *n)
{
    n->used = true;
    n->side = (int)(r - world.rings);
    r->members[r->count++] = (uint8_t)n->number;
}

static struct node *join(struct ring *r)
{
    FOR_NODES (n) {
        if (n->used)
            continue;
        LOG("node %d joins", n->number);
        add_member(r, n);
        return n;
    }
    return NULL;
}

static void fill_member(struct member *m, const struct ring *r, int at, const struct node *self)
{
    const struct node *n = &world.nodes[r->members[at]];
    bool reachable =
        n == self || (n->workers[0].set != NULL && !world.cut[n->number][self->number]);

    *m = (struct member){.id = n->id,
                         .workers = n->worker_count,
                         .weight = 1,
                         .going = r->going[at],
                         .protocol = world.protocol != 0 ? world.protocol : PROTOCOL_NEWEST};
    bool is_noticed =
        world.chaos || n->is_faulty || (world.dc_count > 0 && world.cut[n->number][self->number]);

    m->state = r->left[at]  ? MEMBER_LEFT
               : reachable  ? MEMBER_ALIVE
               : is_noticed ? MEMBER_FAULTY
                            : MEMBER_SUSPECT;
    m->lingers = r->left[at] && !n->retired;
    m->degraded = self->degraded[n->number];
    /* Nodes take any others for degraded, and disagree. Safety must not depend on that. */
    if (world.chaos && world.seed % 11 == 8 && n->side == self->side && chance(30))
        m->degraded = (uint8_t)(DEGRADED_LINK + below(DEGRADED_DISK));
}

void rings_add_remote(struct ring_view *v, const struct node *n, int dc)
{
    const struct ring *r = &world.rings[dc];
    struct ring_datacenter *d = &v->datacenters[v->remote_datacenters];

    d->epoch = r->epoch;
    d->count = r->count;
    v->remote_count += r->count;
    for (int i = 0; i < r->count; i++) {
        fill_member(&v->members[d->first + i], r, i, n);
        v->members[d->first + i].site = v->remote_datacenters;
    }
    for (int p = 0; p < PARTITIONS; p++) {
        d->owner[p] = d->first + r->owner[p];
        d->next[p] = d->first + r->next[p];
    }
}

/* The structures are large, so only the parts in use are written. */
struct publication *rings_publish(const struct node *n)
{
    const struct ring *r = &world.rings[n->side];
    struct publication *out = malloc(sizeof *out);

    ASSERT(out != NULL && place_of(r, n) >= 0);
    struct ring_view *v = &out->view;
    bool changing = memcmp(r->owner, r->next, sizeof r->next) != 0;

    memset(v, 0, offsetof(struct ring_view, members));
    v->epoch = r->epoch;
    v->version = world.now_ms + 1;
    v->q_bits = 3;
    v->n = world.profile.replicas;
    v->member_count = r->count;
    v->self = (uint16_t)place_of(r, n);
    v->clock_ms = n->skew_ms % 2 != 0 ? -n->skew_ms : 0; /* half of the wrong clocks are noticed */
    v->groups = world.groups;
    for (uint32_t database = 0; world.many_groups && database < LIMIT_DATABASES; database++)
        v->shards[database].announced_bits = (uint8_t)__builtin_ctz(MANY_GROUPS / LIMIT_DATABASES);
    if (world.shard_bits > 0)
        v->shards[world.group_count] = n->shards;
    else if (world.fails_over)
        v->shards[world.failing_database] = n->shards;
    v->groups.founding = world.bootstrapped ? world.groups.founding : 0;
    for (int i = 0; i < r->count; i++)
        fill_member(&v->members[i], r, i, n);
    if (world.dc_count > 0)
        datacenters_fill_view(v, n);
    for (int p = 0; p < PARTITIONS; p++) {
        v->owner[p] = r->owner[p];
        v->next[p] = r->next[p];
        v->phase[p] =
            changing ? (uint8_t)(RING_MOVING + (r->epoch + (uint64_t)p) % RING_CLOSED) : 0;
    }
    ASSERT(ring_view_valid(v));
    ring_index_build(v, v->n, &out->index);
    return out;
}

void rings_gossip(void)
{
    uint32_t longest_ms = world.chaos && chance(30) ? 1000 : 50;

    FOR_NODES (n)
        FOR_WORKERS (w, n)
            if (w->set != NULL)
                world_schedule(EVENT_VIEW, w, below(longest_ms), 0);
}

void rings_wish(const struct node *n, uint32_t group, struct wish *out)
{
    struct publication *p = rings_publish(n);
    uint16_t members[LIMIT_REPLICAS + LIMIT_DATACENTERS];

    ASSERT(!world.split);
    out->count = group_place_leader_first(&p->view, &p->index, group_id(group), members);
    out->learners =
        group_place_learners(&p->view, &p->index, group_id(group), members + out->count);
    for (uint32_t i = 0; i < out->count + out->learners; i++)
        out->nodes[i] = node_of(&p->view.members[members[i]].id);
    free(p);
}

static void complete(struct ring *r)
{
    memcpy(r->owner, r->next, sizeof r->owner);
    for (int i = 0; i < r->count; i++)
        r->left[i] = r->going[i] != MEMBER_STAYS;
    r->epoch++;
}

void rings_bootstrap(int side, uint32_t nodes)
{
    for (uint32_t i = 0; i < nodes; i++)
        join(&world.rings[side]);
    deal(&world.rings[side]);
    complete(&world.rings[side]);
}

static void start_later(struct node *n)
{
    if (n != NULL)
        FOR_WORKERS (w, n)
            world_later(worker_launch, w, below(200));
}

/* One plan replaces up to all owners, which keep running. Returns false if no unused node is left. */
static bool replace_owners(struct ring *r, uint16_t owners[NODES], uint32_t count)
{
    uint32_t wanted = chance(50) ? count : 1 + below(count), replaced = 0;
    uint8_t going = chance(50) ? MEMBER_GONE : MEMBER_LEAVES;

    for (struct node *n; replaced < wanted && (n = join(r)) != NULL; replaced++) {
        uint32_t pick = replaced + below(count - replaced);

        LOG("node %u is replaced", r->members[owners[pick]]);
        r->going[owners[pick]] = going;
        owners[pick] = owners[replaced];
        start_later(n);
    }
    return replaced > 0;
}

/* A run that destroys replicas keeps three owners. */
void rings_change(int side)
{
    struct ring *r = &world.rings[side];
    uint16_t owners[NODES];
    uint32_t count = list_owners(r, owners), choice = below(4);
    uint32_t least = world.profile.destructive || world.profile.disaster ? 3 : 1;

    if (memcmp(r->owner, r->next, sizeof r->next) != 0 && chance(50)) {
        LOG("ring %d completes its change", side);
        complete(r);
        rings_gossip();
        return;
    }
    if (!world.split && chance(20) && replace_owners(r, owners, count)) {
        deal(r);
        rings_gossip();
        return;
    }
    if (count == 1 && chance(50))
        start_later(join(r));
    if (count < OWNERS_MAX && (choice == 0 || count < 3)) {
        start_later(join(r));
    } else if (count > least && choice <= 2) {
        uint16_t leaver = owners[below(count)];

        LOG("node %u leaves", r->members[leaver]);
        r->going[leaver] = MEMBER_LEAVES;
    }
    deal(r);
    rings_gossip();
}

void rings_renew(int side)
{
    struct ring *r = &world.rings[side];
    uint16_t owners[NODES];

    if (!replace_owners(r, owners, list_owners(r, owners)))
        return;
    deal(r);
    /* Without the shard map, a new node would refuse its first requests across shards. */
    FOR_NODES (n) {
        ring_shards_merge(&n->shards, world.nodes[r->members[0]].shards);
        faults_start_node(n);
    }
    rings_gossip();
}

bool rings_replace(struct node *n)
{
    struct ring *r = &world.rings[n->side];
    struct node *successor = world.split || !rings_has(n) ? NULL : join(r);

    if (successor == NULL)
        return false;
    r->going[place_of(r, n)] = MEMBER_GONE;
    n->retired = true;
    start_later(successor);
    deal(r);
    rings_gossip();
    return true;
}

/* `sides` has a bit for each node. */
void rings_split(uint32_t sides)
{
    world.split = true;
    world.rings[1] = world.rings[0];
    FOR_NODES (n)
        n->side = (int)(sides >> n->number & 1);
    rings_change(0);
    rings_change(1);
}

/* One ring wins. The nodes that joined only the other one join again, perhaps at other indexes. */
void rings_merge(void)
{
    if (!world.split)
        return;
    uint32_t winner = below(2);
    struct ring loser = world.rings[!winner], *r = &world.rings[0];

    LOG("ring %u wins", winner);
    world.split = false;
    *r = world.rings[winner];
    r->epoch += loser.epoch;
    FOR_NODES (n) {
        n->side = 0;
        if (place_of(&loser, n) < 0 || place_of(r, n) >= 0)
            continue;
        r->going[r->count] = rings_owners(0) < OWNERS_MAX ? MEMBER_STAYS : MEMBER_LEAVES;
        add_member(r, n);
    }
    deal(r);
    rings_gossip();
}

void rings_settle(void)
{
    rings_merge();
    for (int side = 0; side == 0 || side < world.dc_count; side++)
        complete(&world.rings[side]);
    rings_gossip();
}

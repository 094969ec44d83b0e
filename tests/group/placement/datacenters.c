/* The data centres of a run with --placement: their states, the databases' placements, and the faults that concern a whole
 * data centre. Each data centre has one of the world's rings. As with the rings, each worker learns of a change after a delay. */
#include "tests/group/placement/datacenters.h"

#define MOST_NODES 3 /* with which a data centre starts */

static uint32_t one_of(uint32_t a, uint32_t b, uint32_t c)
{
    return (uint32_t[]){a, b, c}[below(3)];
}

uint32_t datacenters_in_state(enum datacenter_state least, enum datacenter_state most)
{
    uint32_t dcs = 0;

    FOR_DCS(dc)
    dcs |= (uint32_t)(world.dcs[dc].state >= least && world.dcs[dc].state <= most) << dc;
    return dcs;
}

uint8_t datacenters_any_of(uint32_t dcs)
{
    ASSERT(dcs != 0);
    for (uint32_t skip = below((uint32_t)__builtin_popcount(dcs)); skip > 0; skip--)
        dcs &= dcs - 1;
    return (uint8_t)__builtin_ctz(dcs);
}

static void add_dc(enum datacenter_state state)
{
    uint8_t dc = world.dc_count++;

    world.dcs[dc] = (struct dc){.id = rand_next(world_rand()) | 1, .state = state};
    LOG("DC %u begins", dc);
    rings_bootstrap(dc, chance(60) ? 2 : 1 + below(MOST_NODES));
}

void datacenters_bootstrap(void)
{
    struct profile *p = &world.profile;

    world.distance_ms = one_of(10, 80, 160);
    p->disaster = !p->queues && world.shard_bits == 0 && chance(50);
    if (p->disaster)
        p->disk.flush_entries = 200;
    /* Tiny batches and pieces would need a round trip between the data centres for each row. */
    if (p->batch_bytes == 1)
        p->batch_bytes = 200;
    p->disk.piece_rows = (uint32_t)max_u64(p->disk.piece_rows, world.distance_ms / 2);
    p->timeout_ms = world.timeout_ms = (uint32_t)max_u64(p->timeout_ms, 300);
    /* A ring does not shrink below three owners then, but these may begin with fewer. */
    p->destructive = false;
    for (uint32_t dcs = chance(60) ? 3 : 2 + below(3); dcs > 0; dcs--)
        add_dc(DATACENTER_ACTIVE);
    LOG("%u DCs, %lu ms apart", world.dc_count, world.distance_ms);
}

void datacenters_place(uint32_t database, enum ring_survival survive)
{
    struct ring_placement *p = &world.placement[database];

    p->home = datacenters_any_of(datacenters_active());
    p->survive = (uint8_t)survive;
    p->replicas_in = chance(30) ? 0 : (uint8_t)below(1u << world.dc_count);
    LOG("database %u is to be in DC %u, survive a %s, and have replicas in DCs 0x%x", database,
        p->home, survive == RING_SURVIVE_ZONE ? "zone" : "DC", p->replicas_in);
    rings_gossip();
}

void datacenters_place_any(uint32_t database)
{
    datacenters_place(database, chance(60) ? RING_SURVIVE_DATACENTER : RING_SURVIVE_ZONE);
}

/* The views. */

static bool is_listed(uint8_t dc)
{
    return world.dcs[dc].state <= DATACENTER_DRAINING;
}

/* A home that has vanished is replaced by the active data centre with the lowest number. */
static struct ring_placement translate(struct ring_placement p, const uint8_t *index)
{
    struct ring_placement out = {
        index[is_listed(p.home) ? p.home : __builtin_ctz(datacenters_active())], p.survive, 0, 0};

    FOR_DCS(dc)
    if (is_listed(dc) && (p.replicas_in >> dc & 1))
        out.replicas_in |= 1u << index[dc];
    return out;
}

/* Each data centre lists the others in an order of its own. Now and then a worker does not know a remote ring. */
void datacenters_fill_view(struct ring_view *v, const struct node *n)
{
    uint8_t index[LIMIT_DATACENTERS] = {0};

    for (uint8_t i = 0; i < world.dc_count; i++) {
        uint8_t dc = (uint8_t)((n->side + i) % world.dc_count);

        if (i > 0 && !is_listed(dc))
            continue;
        index[dc] = i > 0 ? ++v->remote_datacenters : 0;
        struct ring_datacenter *d = &v->datacenters[index[dc]];

        *d = (struct ring_datacenter){.id = world.dcs[dc].id,
                                      .name = {'s', (char)('0' + dc)},
                                      .state = (uint8_t)world.dcs[dc].state,
                                      .n = v->n,
                                      .first = i > 0 ? ring_node_count(v) : 0,
                                      .count = i > 0 ? 0 : v->member_count};
        if (i > 0 && !(world.chaos && chance(3)))
            rings_add_remote(v, n, dc);
    }
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        v->placement[database] = translate(world.placement[database], index);
    outages_fill_view(v, n);
}

/* The faults. */

void datacenters_cut(uint32_t dcs, uint32_t others)
{
    FOR_NODES (a)
        FOR_NODES (b)
            if (a->side != b->side && (dcs >> a->side & 1) && (others >> b->side & 1))
                world.cut[a->number][b->number] = world.cut[b->number][a->number] = true;
}

void datacenters_kill(uint8_t dc, bool noticed)
{
    FOR_NODES (n)
        if (n->side == dc)
            faults_kill_node(n, noticed);
}

void datacenters_end(uint8_t dc, enum datacenter_state state)
{
    LOG("DC %u is %s", dc, datacenter_state_name(state));
    datacenters_kill(dc, false);
    FOR_NODES (n) {
        if (!n->used || n->side != dc)
            continue;
        n->retired = true;
        faults_wipe(n);
    }
    world.dcs[dc].state = state;
    rings_gossip();
}

static void start_all(struct worker *unused)
{
    (void)unused;
    FOR_NODES (n)
        faults_start_node(n);
}

static void mend(struct worker *unused)
{
    (void)unused;
    LOG("the DCs are connected");
    memset(world.cut, 0, sizeof world.cut);
    rings_gossip();
}

static bool has_replicas(uint8_t dc)
{
    FOR_NODES (n)
        FOR_ALL_GROUPS (g)
            if (n->side == dc && n->replicas[g].disk != NULL)
                return true;
    return false;
}

static uint32_t unused_nodes(void)
{
    uint32_t count = 0;

    FOR_NODES (n)
        count += !n->used;
    return count;
}

/* One step in the life of a data centre. Even a home may leave, as it does if that races with a placement. */
static void advance(uint8_t dc)
{
    struct dc *s = &world.dcs[dc];

    if (s->state == DATACENTER_DRAINING && !has_replicas(dc))
        datacenters_end(dc, DATACENTER_LEFT);
    if (s->state >= DATACENTER_DRAINING ||
        (s->state == DATACENTER_ACTIVE &&
         (__builtin_popcount(datacenters_active()) <= 2 || chance(50))))
        return;
    s->state++;
    LOG("DC %u is %s", dc, datacenter_state_name(s->state));
    rings_gossip();
}

static void inject(struct worker *unused)
{
    uint8_t dc = (uint8_t)below(world.dc_count);
    uint32_t kind = below(10);

    (void)unused;
    world_later(inject, NULL, below(3 * (uint64_t)world.profile.fault_ms));
    if (!world.bootstrapped)
        return;
    if (kind < 2) {
        LOG("DC %u is cut off from %s", dc, kind == 0 ? "all" : "one");
        datacenters_cut(1u << dc, kind == 0 ? UINT32_MAX : 1u << below(world.dc_count));
        rings_gossip();
        world_later(mend, NULL, below(2500));
    } else if (kind == 2) {
        LOG("DC %u fails", dc);
        datacenters_kill(dc, chance(50));
        world_later(start_all, NULL, below(2500));
    } else if (kind < 7) {
        datacenters_place_any(below(world.groups.databases));
    } else if (kind == 7 && world.dc_count < LIMIT_DATACENTERS && unused_nodes() >= MOST_NODES) {
        add_dc(DATACENTER_JOINING);
        world_later(start_all, NULL, below(200));
        rings_gossip();
    } else {
        advance(dc);
    }
}

void datacenters_start_faults(void)
{
    world_later(inject, NULL, below(500));
}

void datacenters_finish_leaving(void)
{
    for (uint32_t left = datacenters_in_state(DATACENTER_LEAVING, DATACENTER_DRAINING); left != 0;
         left &= left - 1) {
        uint8_t dc = (uint8_t)__builtin_ctz(left);

        if (has_replicas(dc))
            world_fail("placement: DC %u leaves, but keeps a replica", dc);
        datacenters_end(dc, DATACENTER_LEFT);
    }
}

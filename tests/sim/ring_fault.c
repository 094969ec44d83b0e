/* Faults where a change of the ring depends on it: nodes that hear nothing of the others, or hear of it late, and
 * owners that are gone or cut off just when their partition moves. */
#define RANDOM_STREAM RANDOM_RING
#include "tests/sim/ring.h"

/* ---- A node that hears nothing of the others and is taken for dead, but serves and is served. */

static void hears_again(struct sim *s, const struct event *e)
{
    if (s->node[e->a].up && s->ring->deaf_until[e->a] <= s->now)
        node_gossip(s, (unsigned)e->a, MEMBER_ALIVE);
}

static void is_missed(struct sim *s, const struct event *e)
{
    if (s->ring->deaf_until[e->a] > s->now)
        node_gossip(s, (unsigned)e->a, MEMBER_FAULTY);
}

static void go_deaf(struct sim *s, unsigned n, uint64_t duration)
{
    sim_trace(s, "deaf", n, duration, 0);
    s->ring->deaf_until[n] = s->now + duration;
    sim_after(s, sim_range(s, MS(20), MS(400)), is_missed, NULL, n, 0);
    sim_after(s, duration + sim_range(s, MS(1), MS(200)), hears_again, NULL, n, 0);
}

/* ---- A node that hears of everything late, though what it says itself gets through: the others go on with the
 * change while it does not. */

static void be_late(struct sim *s, unsigned n, uint64_t duration)
{
    s->ring->late_until[n] = s->now + duration;
    sim_trace(s, "late", n, s->ring->late_from[n], s->ring->late_until[n]);
}

void ring_fault_phase(struct sim *s, unsigned n, uint8_t phase)
{
    struct ring_sim *r = s->ring;

    if (!s->chaos || r->late_from[n] == 0 || phase < r->late_from[n])
        return;
    be_late(s, n, sim_range(s, MS(50), s->options.lagging ? SEC(6) : MS(1500)));
    r->late_from[n] = 0;
}

static void fall_behind(struct sim *s, unsigned n)
{
    s->ring->late_from[n] = (uint8_t)sim_range(s, RING_MOVING, RING_SWITCHED);
}

/* Often for longer than a request may take. */
static void delay_gossip(struct sim *s, const struct event *e)
{
    unsigned n = (unsigned)rand_below(sim_rand(s), s->nodes);

    (void)e;
    if (!s->chaos)
        return;
    sim_after(s, sim_range(s, MS(100), SEC(3)), delay_gossip, NULL, 0, 0);
    if (s->ring->late_until[n] <= s->now)
        be_late(s, n, sim_range(s, MS(200), SEC(2)));
}

/* ---- What a change depends on. */

/* The first of a key's primaries in one list who is not in the other, or, both: who is. */
static unsigned pick_primary(const struct ring_walk *list, const struct ring_walk *other,
                             unsigned wanted, bool both)
{
    for (unsigned i = 0; i < wanted; i++) {
        int at = ring_walk_primary(other, list->member[i]);

        if ((at >= 0 && at < (int)wanted) == both)
            return list->member[i];
    }
    return SIM_NODES;
}

/* The one who is to be filled is down, and of those who were to make up for it one misses the writes of the
 * others, but hears of the change. */
static void strike_next(struct sim *s, const struct ring_walk *old, unsigned fresh, unsigned kept)
{
    uint64_t duration = sim_range(s, MS(50), MS(2000));

    if (fault_take_down(s, fresh))
        node_gossip(s, fresh, MEMBER_FAULTY);
    for (uint8_t i = 0; i < old->primaries; i++)
        fault_cut(s, kept, old->member[i], duration);
}

/* One who has to give a partition up hears nothing of that, and writes to one other that had it, who may be
 * behind the rest. */
static void strike_old(struct sim *s, unsigned leaver, unsigned friend)
{
    uint64_t duration = sim_range(s, MS(200), SEC(4));

    go_deaf(s, leaver, duration);
    for (unsigned o = 0; o < s->nodes; o++)
        if (o != friend)
            fault_cut(s, leaver, o, duration);
    if (sim_percent(s, 70))
        fall_behind(s, friend);
}

/* One who keeps the partition is down: what is written meanwhile lies with those who go and the others. */
static void strike_kept(struct sim *s, unsigned kept)
{
    if (fault_take_down(s, kept))
        node_gossip(s, kept, MEMBER_FAULTY);
}

/* The lists of a partition before and after the change. */
static void lists_of(const struct ring_view *v, unsigned p, struct ring_walk *old,
                     struct ring_walk *next)
{
    struct ring_walker w;

    ring_walker_init(&w, v, v->owner);
    ring_walker_walk(&w, p, v->n, old);
    ring_walker_init(&w, v, v->next);
    ring_walker_walk(&w, p, v->n, next);
}

/* A strict key is on its way to other nodes: strike where it hurts. */
static void aim(struct sim *s, const struct event *e)
{
    const struct ring_view *v = view_of(s, (unsigned)e->a);
    unsigned first = (unsigned)rand_below(sim_rand(s), s->keys);

    for (unsigned i = 0; s->chaos && i < s->keys; i++) {
        const struct key *key = &s->key[(first + i) % s->keys];
        struct ring_walk old, next;

        if (!key->strict || v->phase[key->partition] >= RING_SWITCHED)
            continue;
        lists_of(v, key->partition, &old, &next);
        unsigned fresh = pick_primary(&next, &old, key->n, false);
        unsigned leaver = pick_primary(&old, &next, key->n, false);
        unsigned kept = pick_primary(&old, &next, key->n, true);

        if (fresh == SIM_NODES || leaver == SIM_NODES || kept == SIM_NODES)
            continue;
        s->hot_key = (unsigned)(key - s->key);
        s->hot_until = s->now + SEC(3);
        switch (sim_range(s, 0, 2)) {
        case 0:
            strike_next(s, &old, fresh, kept);
            return;
        case 1:
            strike_old(s, leaver, kept);
            return;
        default:
            strike_kept(s, kept);
            return;
        }
    }
}

void ring_fault_commit(struct sim *s, unsigned n)
{
    if (s->ring->aims)
        sim_after(s, sim_range(s, 0, 4 * s->ring->copy_us), aim, NULL, n, 0);
}

void ring_fault_swap(struct sim *s, uint32_t replaced)
{
    uint32_t island = replaced & ~(1u << rand_below(sim_rand(s), s->nodes));
    uint64_t duration = sim_range(s, SEC(1), SEC(6));

    /* The change does not wait for a node that it removes by force, so that one falls furthest behind. */
    for (unsigned n = 0; s->options.lagging && n < s->nodes; n++) {
        if (!(replaced >> n & 1))
            continue;
        s->ring->late_from[n] = (uint8_t)sim_range(s, RING_MOVING, RING_GUARDED);
        ring_fault_phase(s, n, RING_MOVING);
    }
    for (unsigned n = 0; s->ring->aims && n < s->nodes; n++) {
        if (!(island >> n & 1))
            continue;
        go_deaf(s, n, duration);
        for (unsigned o = 0; o < s->nodes; o++)
            if (!(island >> o & 1))
                fault_cut(s, n, o, duration);
    }
}

/* ---- Nodes that go deaf. */

static void deafen(struct sim *s, const struct event *e)
{
    unsigned n = (unsigned)rand_below(sim_rand(s), s->nodes);
    uint64_t duration = sim_range(s, MS(200), SEC(6));

    (void)e;
    if (!s->chaos)
        return;
    sim_after(s, sim_range(s, MS(10), 2 * s->ring->admin_us), deafen, NULL, 0, 0);
    if (!s->node[n].up || s->ring->deaf_until[n] > s->now)
        return;
    go_deaf(s, n, duration);
    for (unsigned o = 0; o < s->nodes && duration % 2 == 0; o++) /* and cut off from some */
        if (sim_percent(s, 50))
            fault_cut(s, n, o, duration);
}

void ring_fault_start(struct sim *s)
{
    if (s->options.lagging && s->rivals)
        sim_after(s, SEC(1), delay_gossip, NULL, 0, 0);
    if (!s->aimed)
        sim_after(s, sim_range(s, MS(10), 2 * s->ring->admin_us), deafen, NULL, 0, 0);
}

void ring_fault_heal(struct sim *s)
{
    memset(s->ring->deaf_until, 0, sizeof s->ring->deaf_until);
    memset(s->ring->late_until, 0, sizeof s->ring->late_until);
}

/* What must hold of anti-entropy, and the scenes at the end of a run that show it. */
#include "tests/sim/repair.h"

#include "base/check.h"
#include "tests/sim/excuse.h"

#include <stdlib.h>

static struct object opened;

static struct blob *kept(struct blob *b)
{
    if (b != NULL)
        b->refs++;
    return b;
}

static void let_go(struct blob **b)
{
    if (*b != NULL && --(*b)->refs == 0)
        free(*b);
    *b = NULL;
}

static bool amnesiac(const struct sim *s, unsigned node)
{
    return (s->amnesiacs >> node & 1) != 0;
}

/* Has all that is alive in an object been deleted and purged since, or does it count as that? */
bool check_buried(struct sim *s, unsigned k, const struct blob *b)
{
    struct bits seen, siblings, covered;

    oracle_seen(s, k, slice_of(b->bytes, b->len), &seen, &siblings, &covered);
    for (unsigned e = 0; e < s->key[k].event_count; e++)
        if (bits_has(&siblings, e) && !bits_has(&s->key[k].buried, e) && !forfeit_applies(s, k, e))
            return false;
    return true;
}

/* Does a node durably hold all that b has, but for what has been purged or counts as that? */
static bool holds(struct sim *s, unsigned node, unsigned k, const struct blob *b)
{
    const struct image *image = &s->node[node].disk.durable;
    const struct blob *held = image->object[k];
    const struct key *key = &s->key[k];
    struct bits seen, siblings, covered;

    if (image->damaged[k] != SOUND)
        return true;
    oracle_seen(s, k, slice_of(b->bytes, b->len), &seen, &siblings, &covered);
    if (held != NULL)
        ASSERT(object_open(&opened, slice_of(held->bytes, held->len)) == 0);
    for (unsigned e = 0; e < key->event_count; e++)
        if (bits_has(&siblings, e) && !bits_has(&key->buried, e) && !forfeit_applies(s, k, e) &&
            (held == NULL || !causal_covers(&opened.causal, key->event[e].dot)))
            return false;
    return true;
}

/* --- exchanges --- */

/* The peer's vnode, as it was when the peer looked at its tree: for whoever follows that was when the
 * leader began, and what the leader has forgotten since then it had. 0: the leader has given it up. */
static uint64_t vnode_of_peer(const struct run *r)
{
    const struct node *peer = &r->owner->sim->node[r->peer];

    if (r->leads)
        return peer->disk.vnode[r->partition].id;
    for (int i = 0; i < REPAIR_RUNS; i++) {
        const struct run *other = &peer->repairer->run[i];

        if (other->used && other->leads && other->peer == r->owner->node &&
            other->number == r->number)
            return other->side.vnode;
    }
    return 0;
}

static uint64_t digest_of(const struct blob *b)
{
    if (b == NULL)
        return 0;
    ASSERT(object_open(&opened, slice_of(b->bytes, b->len)) == 0);
    return object_digest(&opened);
}

/* Are there so many rows around it, receipts among them, that they may be moved as a range, without a look? */
static bool is_crowded(const struct sim *s, const struct disk *d, unsigned key)
{
    unsigned rows = 0;

    FOR_ROWS (s, s->key[key].partition, k)
        rows += d->flushed[k] != NULL;
    return rows > EXCHANGE_LIST_ROWS;
}

void check_begin(struct run *r)
{
    struct sim *s = r->owner->sim;

    const struct disk *d = &s->node[r->owner->node].disk, *peer = &s->node[r->peer].disk;

    r->peer_vnode = vnode_of_peer(r);
    r->began_us = s->now;
    bool whole = s->calm && s->dcs == NULL && d->vnode[r->partition].standing == STANDING_WHOLE &&
                 peer->vnode[r->partition].standing == STANDING_WHOLE;
    for (unsigned k = 0; k < s->keys; k++)
        r->same[k] = whole && d->flushed[k] != NULL && peer->flushed[k] != NULL &&
                     !is_crowded(s, d, k) && !is_crowded(s, peer, k) &&
                     digest_of(d->live.object[k]) == digest_of(peer->live.object[k]);
    for (unsigned k = 0; k < s->keys; k++)
        /* A damaged row may still be in the tree when the key has been written again. */
        if (s->key[k].partition == r->partition && d->live.damaged[k] == SOUND &&
            d->flushed[k] != NULL && oracle_covers(s, k, d->flushed[k], d->live.object[k]))
            r->begin[k] = kept(d->flushed[k]);
}

void check_forget(struct run *r)
{
    for (unsigned k = 0; k < SIM_KEYS; k++)
        let_go(&r->begin[k]);
}

/* What the peer had accepted before the time of the agreement is here, whether its tree had that yet or not: all
 * that it has not written since then. (If its clock has jumped it cannot tell how long ago that was.) */
static void check_as_of(const struct run *r)
{
    struct sim *s = r->owner->sim;
    const struct node *peer = &s->node[r->peer];
    uint64_t behind_us = MS(r->side.now_ms - exchange_taken_until(r->x) + 2);

    if (!repair_is_primary(s, r->owner->node, r->partition) || peer->clock_jumped)
        return;
    for (unsigned k = 0; k < s->keys; k++) {
        const struct blob *b = peer->disk.live.object[k];

        if (s->key[k].partition == r->partition && b != NULL &&
            peer->disk.live.damaged[k] == SOUND &&
            peer->disk.stored_us[k] + behind_us < r->began_us && !holds(s, r->owner->node, k, b))
            sim_fail(s, "%s: node %u agrees with node %u as of a time when that had more",
                     s->key[k].name, r->owner->node, r->peer);
    }
}

/* Has a primary led this exchange with a surplus vnode, which takes nothing? */
static bool peer_only_gives(const struct run *r)
{
    const struct run *runs = r->owner->sim->node[r->peer].repairer->run;

    if (!r->leads || r->side.flags & EXCHANGE_SURPLUS)
        return false;
    for (const struct run *other = runs; other < runs + REPAIR_RUNS; other++)
        if (other->used && !other->leads && other->peer == r->owner->node &&
            other->number == r->number)
            return other->side.flags & EXCHANGE_SURPLUS;
    return false;
}

void check_agreed(struct run *r)
{
    struct sim *s = r->owner->sim;

    /* What the peer has forgotten meanwhile it had; and a surplus vnode may go at any time. */
    if ((!repair_is_primary(s, r->peer, r->partition) && !peer_only_gives(r)) ||
        r->peer_vnode != s->node[r->peer].disk.vnode[r->partition].id)
        return;
    for (unsigned k = 0; k < s->keys; k++)
        if (r->begin[k] != NULL && !holds(s, r->peer, k, r->begin[k]))
            sim_fail(s, "%s: node %u agrees with node %u, which does not have what it has",
                     s->key[k].name, r->owner->node, r->peer);
    check_as_of(r);
}

/* An object has come that brought nothing new. Both ends look at a difference a second time, in the buffers of
 * the workers: if they had the same there when the exchange began, one of them must have written the key
 * since then. (Where a tree has nothing at all, or little while it is
 * being filled, everything is sent without a look.) */
static void check_in_vain(struct sim *s, unsigned node, const struct run *run, unsigned k)
{
    if (s->calm && run->same[k] && s->node[node].disk.stored_us[k] < run->began_us &&
        s->node[run->peer].disk.stored_us[k] < run->began_us)
        sim_fail(s, "%s: anti-entropy brings node %u from node %u what it has had for long",
                 s->key[k].name, node, run->peer);
}

void check_merged(struct sim *s, unsigned node, const struct run *run, const struct repair_MERGE *m,
                  struct slice took, uint64_t merged_us)
{
    struct slice objects = m->objects;
    size_t at = 0;

    for (size_t i = 0; i < took.len; i++) {
        uint32_t len;
        unsigned k = 0;

        memcpy(&len, objects.data + at + 4, sizeof len);
        struct blob *b = malloc(sizeof *b + len);

        ASSERT(b != NULL);
        b->len = len;
        memcpy(b->bytes, objects.data + at, len);
        at += len;
        ASSERT(object_open(&opened, slice_of(b->bytes, len)) == 0);
        while (!slice_equal(opened.key, s->key[k].slice))
            k++;
        /* The disk may have lost the record while the answer waited for a sync. The vnode then has a new ID. */
        if (k < s->keys && took.data[i] <= REPAIR_TOOK_SAME &&
            s->node[node].disk.vnode[s->key[k].partition].id != 0) {
            bool missed = !holds(s, node, k, b);

            if (!excuse_if(EXCUSE_DAMAGED_REPAIR,
                           missed && s->node[node].disk.mended_us[k] > merged_us) &&
                missed)
                sim_fail(s, "%s: node %u says that it has what anti-entropy brought, and has not",
                         s->key[k].name, node);
        }
        free(b);
        if (k < s->keys && took.data[i] == REPAIR_TOOK_SAME && run != NULL)
            check_in_vain(s, node, run, k);
    }
}

/* --- what goes for good --- */

/* What was carried out twice is one write: the execution that was dropped in favour of the other is buried
 * with it, as far as the purged object has seen it, and all that it superseded. */
static void add_twins(struct sim *s, unsigned k, const struct blob *b, struct bits *seen)
{
    const struct key *key = &s->key[k];
    struct bits before;

    ASSERT(object_open(&opened, slice_of(b->bytes, b->len)) == 0);
    do {
        before = *seen;
        for (unsigned e = 0; e < key->event_count; e++)
            for (unsigned twin = 0; twin < key->event_count && bits_has(seen, e); twin++)
                if (key->event[twin].write == key->event[e].write &&
                    causal_covers(&opened.causal, key->event[twin].dot)) {
                    bits_add(seen, twin);
                    bits_join(seen, &key->event[twin].past);
                }
    } while (memcmp(&before, seen, sizeof before) != 0);
}

void check_purge(struct sim *s, unsigned node, unsigned k)
{
    const struct blob *b = s->node[node].disk.live.object[k];
    const struct ring_walk *walk = &s->node[node].index.walk[s->key[k].partition];
    struct bits seen, siblings, covered;

    for (unsigned i = 0; i < node_primaries(s, node, k); i++) {
        unsigned primary = node_at(s, node, walk->member[i]);

        if (!amnesiac(s, primary) && !holds(s, primary, k, b))
            sim_fail(s, "%s: node %u purges a delete that node %u does not know", s->key[k].name,
                     node, primary);
    }
    oracle_seen(s, k, slice_of(b->bytes, b->len), &seen, &siblings, &covered);
    for (unsigned e = 0; e < s->key[k].event_count; e++)
        s->key[k].purged_early |=
            bits_has(&siblings, e) && s->now < s->key[k].event[e].at_us + MS(s->hint_age_ms);
    add_twins(s, k, b, &seen);
    bits_join(&s->key[k].buried, &seen);
    sim_trace(s, "purge", node, k, 0);
}

void check_drop(struct sim *s, unsigned node, unsigned k)
{
    const struct blob *b = s->node[node].disk.live.object[k];

    if (k < s->keys && b != NULL && !check_buried(s, k, b))
        sim_fail(s, "%s: node %u drops as dead what nobody has deleted", s->key[k].name, node);
}

/* Do the primaries have what a surplus vnode has stored before this time? */
static void check_given(struct sim *s, unsigned node, unsigned partition, uint64_t before_us,
                        const char *action)
{
    const struct ring_walk *walk = &s->node[node].index.walk[partition];

    for (unsigned k = 0; k < s->keys; k++) {
        const struct blob *b = s->node[node].disk.live.given[k];

        if (s->key[k].partition != partition || b == NULL ||
            s->node[node].disk.stored_us[k] >= before_us)
            continue;
        for (unsigned i = 0; i < node_primaries(s, node, k); i++) {
            unsigned primary = node_at(s, node, walk->member[i]);

            if (!amnesiac(s, primary) && !holds(s, primary, k, b))
                sim_fail(s, "%s: node %u %s its surplus vnode, and node %u lacks what it has",
                         s->key[k].name, node, action, primary);
        }
    }
}

void check_handed_over(struct sim *s, unsigned node, unsigned partition, uint64_t noted_us)
{
    check_given(s, node, partition, noted_us, "has handed over");
}

void check_surplus(struct sim *s, unsigned node, unsigned partition)
{
    check_given(s, node, partition, UINT64_MAX, "drops");
}

/* --- after healing --- */

/* With `purging`, an object that another replica has purged counts as absent. */
static const char *find_difference(struct sim *s, bool purging)
{
    static char text[128];

    for (unsigned k = 0; k < s->keys; k++) {
        const struct ring_walk *walk = &s->node[s->reference].index.walk[s->key[k].partition];
        unsigned n = s->key[k].n > walk->primaries ? s->key[k].n : walk->primaries;
        uint64_t first = 0;

        for (unsigned i = 0; i < n; i++) {
            const struct image *image = &s->node[walk->member[i]].disk.durable;
            uint64_t digest = 0;

            if (image->object[k] != NULL && image->damaged[k] == SOUND &&
                !(purging && check_buried(s, k, image->object[k]))) {
                ASSERT(object_open(&opened,
                                   slice_of(image->object[k]->bytes, image->object[k]->len)) == 0);
                digest = object_digest(&opened);
            }
            if (i == 0)
                first = digest;
            if (digest == first)
                continue;
            snprintf(text, sizeof text, "%s differs between nodes %u and %u", s->key[k].name,
                     walk->member[0], walk->member[i]);
            return text;
        }
    }
    return NULL;
}

static const char *difference(struct sim *s)
{
    return find_difference(s, false);
}

const char *check_vnodes(struct sim *s)
{
    static char text[128];

    for (unsigned n = 0; n < s->nodes; n++) {
        const struct disk *d = &s->node[n].disk;

        if ((s->removed >> n & 1) != 0)
            continue;

        for (unsigned p = 0; p < 1u << s->q_bits; p++) {
            bool primary = repair_is_primary(s, n, p);

            if (d->vnode[p].id != 0 && !primary) {
                snprintf(text, sizeof text, "node %u keeps a surplus vnode of partition %u", n, p);
                return text;
            }
            if (primary && d->vnode[p].standing != STANDING_WHOLE) {
                snprintf(text, sizeof text, "node %u is not whole in partition %u", n, p);
                return text;
            }
        }
    }
    return NULL;
}

const char *check_leftover(struct sim *s)
{
    static char text[128];
    const char *vnode = check_vnodes(s);

    if (vnode != NULL)
        return vnode;
    for (unsigned n = 0; n < s->nodes; n++) {
        const struct disk *d = &s->node[n].disk;

        for (unsigned k = 0; k < s->rows && (s->removed >> n & 1) == 0; k++) {
            bool tombstone;

            if (d->live.object[k] == NULL)
                continue;
            ASSERT(object_open(&opened,
                               slice_of(d->live.object[k]->bytes, d->live.object[k]->len)) == 0);
            horizon_time(&opened, node_wall_ms(s, n), &tombstone);
            if (tombstone) {
                snprintf(text, sizeof text, "node %u keeps a tombstone of %s", n, s->key[k].name);
                return text;
            }
        }
    }
    return NULL;
}

void check_wait_until_none(struct sim *s, const char *(*what)(struct sim *), uint64_t limit_us)
{
    uint64_t end = s->now + limit_us;

    while (what(s) != NULL && s->now < end)
        sim_run_until(s, s->now + MS(100));
    if (what(s) != NULL)
        sim_fail(s, "%s, %llu ms after all was well again", what(s),
                 (unsigned long long)limit_us / 1000);
}

void check_repaired_by_itself(struct sim *s)
{
    uint64_t cycle = s->repair_interval_us + SEC(1);

    if (!s->repair)
        return;
    check_wait_until_none(s, difference, 2 * cycle + SEC(4));
    /* What was written by a clock that was ahead is done with when all others have reached its time. */
    if (s->wrong_clocks)
        return;
    check_wait_until_none(s, check_leftover,
                          2 * cycle + 1000 * 3 * s->hint_age_ms + s->surplus_us + SEC(8));
    check_wait_until_none(s, difference, cycle);
    s->moved = 0;
    s->moved_since_us = s->now;
    sim_run_until(s, s->now + 2 * cycle);
    if (s->moved != 0)
        sim_fail(s, "%llu objects are moved although all replicas are equal",
                 (unsigned long long)s->moved);
    check_wait_until_none(s, difference, 2 * cycle + SEC(4)); /* a purge may have begun */
}

/* --- scenes --- */

/* The replicas must be equal now, but for a purge that has reached only some of them so far. */
static void expect_equal(struct sim *s, const char *after)
{
    if (difference(s) != NULL && find_difference(s, true) != NULL)
        sim_fail(s, "%s after %s", difference(s), after);
    check_wait_until_none(s, difference, 2 * s->repair_interval_us + SEC(6));
}

/* A read by one replica as soon as it has links to the others, and before anti-entropy is there. */
static struct request *read_before_repair(struct sim *s, unsigned k, unsigned node)
{
    struct request *r;

    s->repair_paused = true;
    sim_run_until(s, s->now + MS(500));
    r = client_check_one(s, k, node, 1);
    client_check_wait(s);
    s->repair_paused = false;
    return r;
}

/* Does the reply show all that the replica that was not touched has? */
static void expect_all(struct sim *s, const struct request *r, unsigned k, unsigned node,
                       const char *who)
{
    struct blob *b = s->node[node].disk.live.object[k];
    struct blob *reply = r->reply_object;

    if (r->status != 0 || b == NULL)
        return;
    if (!oracle_covers(s, k, b, reply != NULL && reply->len > 0 ? reply : NULL))
        sim_fail(s, "%s: %s answers a read without what others have", s->key[k].name, who);
}

void check_wiped(struct sim *s)
{
    unsigned k = (unsigned)rand_below(sim_rand(s), s->keys);
    const struct ring_walk *walk = &s->node[s->reference].index.walk[s->key[k].partition];
    struct request *r;

    if (!s->repair || s->key[k].n < 2)
        return;
    s->amnesiacs |= 1u << walk->member[1];
    s->calm = false;
    client_check_write(s, k, walk->member[0], false);
    client_check_wait(s);
    sim_run_until(s, s->now + SEC(2));
    node_crash(s, walk->member[1]);
    disk_wipe(s, walk->member[1]);
    sim_run_until(s, s->now + SEC(1));
    node_start(s, walk->member[1]);
    r = read_before_repair(s, k, walk->member[1]);
    expect_all(s, r, k, walk->member[0], "a node that has lost its disk");
    sim_run_until(s, s->now + 2 * s->repair_interval_us + SEC(4));
    expect_equal(s, "a lost disk");
}

static void cut_off(struct sim *s, unsigned node, bool off)
{
    for (unsigned n = 0; n < s->nodes; n++) {
        if (n == node)
            continue;
        s->net.blocked[n][node] = s->net.blocked[node][n] = off;
        if (off) {
            net_suspect(s, n, node);
            net_suspect(s, node, n);
        } else {
            s->net.unblocked_at[n][node] = s->net.unblocked_at[node][n] = s->now;
        }
    }
}

/* A delete that only a replica knows which was cut off for longer than hints are kept: it comes late to the
 * others, one after the other. */
void check_late(struct sim *s)
{
    unsigned k = (unsigned)rand_below(sim_rand(s), s->keys);
    unsigned node = s->node[s->reference].index.walk[s->key[k].partition].member[2];

    if (!s->repair || s->key[k].n < 3)
        return;
    s->calm = false;
    cut_off(s, node, true);
    sim_run_until(s, s->now + SEC(2));
    client_check_write(s, k, node, true);
    client_check_wait(s);
    s->skips_census = s->options.seed % 2 == 1;
    sim_run_until(s, s->now + 2200 * s->hint_age_ms + s->repair_interval_us + SEC(1));
    cut_off(s, node, false);
    sim_run_until(s, s->now + 2 * s->repair_interval_us + SEC(5));
    expect_equal(s, "a late delete");
    s->skips_census = false;
}

/* Does a read of this replica alone answer with this write? */
static bool shows(struct sim *s, unsigned node, unsigned k, uint32_t write)
{
    const struct blob *b = s->node[node].disk.live.object[k];
    struct sibling x;

    if (b == NULL)
        return false;
    ASSERT(object_open(&opened, slice_of(b->bytes, b->len)) == 0);
    return object_winner(&opened, node_wall_ms(s, node), &x, NULL) &&
           slice_equal(x.value, oracle_value(s, write));
}

/* A write that only a fallback takes, on the far side of a split that outlasts hints. The primaries have had
 * the key all the time, so it cannot have been deleted and purged there: it counts. */
void check_apart(struct sim *s)
{
    unsigned k = (unsigned)rand_below(sim_rand(s), s->keys);
    const struct ring_walk *walk = &s->node[s->reference].index.walk[s->key[k].partition];
    unsigned node = walk->member[walk->count - 1];

    /* The later write is the winner only by clocks that were right all the time. */
    if (!s->repair || s->wrong_clocks || s->key[k].strict || walk->count <= walk->primaries)
        return;
    s->calm = false;
    client_check_write(s, k, walk->member[0], false);
    client_check_wait(s);
    sim_run_until(s, s->now + SEC(2));
    cut_off(s, node, true);
    sim_run_until(s, s->now + SEC(2));
    client_check_write(s, k, node, false);
    client_check_wait(s);
    uint32_t write = s->write_count - 1;
    bool taken = shows(s, node, k, write);

    s->skips_census = taken && s->options.seed % 2 == 1;
    for (unsigned i = 0; i < s->key[k].n; i++)
        s->skips_census &= shows(s, walk->member[i], k, write - 1);
    sim_run_until(s, s->now + 2200 * s->hint_age_ms + s->repair_interval_us + SEC(1));
    cut_off(s, node, false);
    sim_run_until(s, s->now + 2 * s->repair_interval_us + s->surplus_us + SEC(5));
    for (unsigned i = 0; taken && i < s->key[k].n; i++)
        if (!shows(s, walk->member[i], k, write))
            sim_fail(s, "%s: write %u, which a fallback has kept for long, is not at node %u",
                     s->key[k].name, write, walk->member[i]);
    s->skips_census = false;
}

void check_away(struct sim *s)
{
    unsigned k = (unsigned)rand_below(sim_rand(s), s->keys);
    const struct ring_walk *walk = &s->node[s->reference].index.walk[s->key[k].partition];
    struct request *r;

    if (!s->repair || s->key[k].n < 3 || s->key[k].strict)
        return;
    s->calm = false;
    node_crash(s, walk->member[1]);
    sim_run_until(s, s->now + SEC(2));
    client_check_write(s, k, walk->member[0], sim_percent(s, 50));
    client_check_wait(s);
    sim_run_until(s, s->now + 2500 * s->hint_age_ms + s->repair_interval_us + SEC(2));
    node_start(s, walk->member[1]);
    r = read_before_repair(s, k, walk->member[1]);
    expect_all(s, r, k, walk->member[0], "a node that was away for long");
    sim_run_until(s, s->now + 2 * s->repair_interval_us + SEC(4));
    expect_equal(s, "a long absence");
}

/* One run: a cluster by the seed, chaos, healing, final checks. */
#include "tests/sim/sim.h"

#include "base/check.h"
#include "base/hash.h"
#include "core/protocol.h"
#include "core/ring/claim.h"
#include "tests/sim/excuse.h"
#include "tests/sim/mergeable/history.h"
#include "tests/sim/mergeable/relaxed.h"
#include "tests/sim/pages.h"
#include "tests/sim/repair.h"

#include <stdlib.h>

static void make_members(struct sim *s, struct ring_view *v)
{
    v->epoch = 1;
    v->q_bits = (uint8_t)s->q_bits;
    v->member_count = (uint16_t)s->nodes;
    for (unsigned n = 0; n < s->nodes; n++) {
        struct member *m = &v->members[n];

        for (int i = 0; i < NODE_ID_BYTES; i++)
            m->id.b[i] = (uint8_t)rand_next(sim_rand(s));
        m->id.b[0] = (uint8_t)n;
        snprintf(m->name, sizeof m->name, "node%u", n);
        m->workers = (uint16_t)s->workers;
        m->weight = n < s->nodes - s->spares ? 100 : 0;
        m->state = MEMBER_ALIVE;
        m->protocol = PROTOCOL_NEWEST;
    }
}

void sim_make_ring(struct sim *s, unsigned n)
{
    struct ring_view *v = &s->node[0].view;

    make_members(s, v);
    v->n = (uint8_t)n;
    ASSERT(claim_found(v) == 0);
    memcpy(v->next, v->owner, sizeof v->next);
    for (unsigned i = 0; i < s->nodes; i++) {
        s->node[i].view = *v;
        s->node[i].view.self = (uint16_t)i;
        s->node[i].id = v->members[i].id;
        for (unsigned other = 0; other < s->nodes; other++)
            s->node[i].member_of[other] = (uint16_t)other;
        ring_index_build(&s->node[i].view, n, &s->node[i].index);
    }
}

static void make_quorums(struct sim *s, unsigned n)
{
    struct quorum_rule *loose = &s->rule[0], *strict = &s->rule[1];

    *loose = (struct quorum_rule){.prefix = slice_str(""), .n = (uint8_t)n, .sloppy = true};
    loose->w = (uint8_t)(sim_percent(s, 60) ? n / 2 + 1 : sim_range(s, 1, n));
    if (s->amnesia && loose->w < 2 && n > 1)
        loose->w = 2;
    loose->r = (uint8_t)(sim_percent(s, 60) ? n / 2 + 1 : sim_range(s, 1, n));
    loose->blocking_repair = sim_percent(s, 20);
    *strict = (struct quorum_rule){.prefix = slice_str("strict"), .n = (uint8_t)n};
    strict->w = (uint8_t)sim_range(s, 1, n);
    strict->r = (uint8_t)sim_range(s, n + 1 - strict->w, n);
    strict->blocking_repair = sim_percent(s, 20);
    s->rule[2] = *loose;
    s->rule[2].prefix = slice_str("cart");
    s->conf = (struct coord_conf){.requests = (uint32_t)sim_range(s, 32, 128),
                                  .timeout_ms = 1000,
                                  .replica_ms = (uint32_t)sim_range(s, 20, 200),
                                  .patience_ms = 5 * (uint32_t)sim_range(s, 0, 100),
                                  .hedge_min_ms = (uint32_t)sim_range(s, 2, 20),
                                  .sibling_limit = (uint32_t)sim_range(s, 8, LIMIT_SIBLINGS),
                                  .rule_count = 2,
                                  .rules = s->rule};
}

/* In some runs carts have a larger N than other keys; all replicas of a partition are then as many, and lists of
 * other keys can change where its set of replicas does not. Drawn apart, so that the other runs do what they did. */
static unsigned widen(struct sim *s, unsigned n)
{
    uint64_t drawn = hash64_seed(&s->options.seed, sizeof s->options.seed, 1);
    unsigned wide = n + 1 + (unsigned)(drawn >> 8) % 2, most = s->nodes - s->spares;

    if (drawn % (s->ring != NULL ? 2 : 4) != 0 || most <= n)
        return n;
    s->conf.rule_count = 3;
    s->rule[2].n = (uint8_t)(wide < most ? wide : most);
    if (s->rule[2].n > LIMIT_REPLICAS)
        s->rule[2].n = LIMIT_REPLICAS;
    return s->rule[2].n;
}

void sim_make_keys(struct sim *s, unsigned keys, unsigned n, bool strict)
{
    bool changes = s->ring != NULL || s->dcs != NULL;

    for (unsigned p = 0; p < SIM_PARTITIONS; p++)
        s->first_row[p] = NO_ROW;
    s->keys = keys;
    for (unsigned k = 0; k < s->keys; k++) {
        struct key *key = &s->key[k];

        key->cart = k % 4 == 1;
        key->strict = strict && (k % 4 == 2 || (changes && k % 4 == 3));
        key->n = key->cart && s->conf.rule_count > 2 ? s->rule[2].n : n;
        snprintf(key->name, sizeof key->name, "%s%u",
                 key->strict ? "strict"
                 : key->cart ? "cart"
                             : "key",
                 k);
        key->event = calloc(SIM_EVENTS, sizeof key->event[0]);
        ASSERT(key->event != NULL && disk_add_row(s, slice_str(key->name)) == k);
    }
}

/* Nodes that may lose what they have: fewer than the copies that each acknowledged write has, and
 * none where strict reads are to see every acknowledged write. */
static void pick_amnesiacs(struct sim *s)
{
    for (unsigned i = 1; s->amnesia && i < s->rule[0].w; i++)
        s->amnesiacs |= 1u << rand_below(sim_rand(s), s->nodes);
}

/* Every other seed runs anti-entropy; the others show what holds without it. Drawn apart, so that those
 * do what they did. */
static void set_up_repair(struct sim *s)
{
    if (s->options.early ||
        (!s->options.repair && hash64(&s->options.seed, sizeof s->options.seed) % 2 == 0))
        return;
    s->repair = true;
    s->repair_interval_us = sim_range(s, SEC(1), SEC(4));
    s->hint_age_ms = sim_range(s, 2500, 5000);
    s->surplus_us = sim_range(s, SEC(4), SEC(8));
    s->wrong_clocks = hash64(&s->options.seed, sizeof s->options.seed) / 2 % 8 == 0;
}

static void set_up(struct sim *s)
{
    s->nodes = s->options.nodes != 0 ? s->options.nodes
               : sim_percent(s, 50)  ? 5
                                     : (unsigned)sim_range(s, 3, SIM_RING_NODES);
    s->workers = (unsigned)sim_range(s, 1, SIM_WORKERS);
    s->q_bits = (unsigned)sim_range(s, 3, 4);
    unsigned n = sim_percent(s, 75) ? 3 : (unsigned)sim_range(s, 1, s->nodes < 5 ? s->nodes : 5);

    s->net.latency_us = sim_range(s, 30, 2000);
    s->net.jitter_us = sim_range(s, 10, 2000);
    s->sync_us = sim_range(s, 200, 20000);
    s->think_us = sim_range(s, MS(2), MS(60)) + (s->mergeable ? MS(40) : 0);
    s->calm = sim_percent(s, s->mergeable ? 4 : 12);
    s->rolling = s->calm && sim_percent(s, 60);
    s->amnesia = !s->calm && sim_percent(s, 40) && !s->options.early;
    /* Few: so that a vnode restored from a backup soon has dots to issue twice. */
    s->block = (unsigned)(s->amnesia ? sim_range(s, 2, 4) : sim_range(s, 4, 32));
    s->handoff_always = sim_percent(s, 70);
    rand_next(sim_rand(s)); /* keeps what the pinned seeds do */
    set_up_repair(s);
    s->wrong_clocks &= n > 1; /* a single replica has nobody to compare its clock with */
    make_quorums(s, n);
    s->conf.leaf_bytes = s->mergeable ? pages_leaf_bytes(s->options.seed) : 0;
    ring_set_up(s, n);
    unsigned wide = widen(s, n);

    sim_make_ring(s, COORD_BUG(PREFIX_N_IGNORED) ? n : wide);
    bool strict = !s->amnesia && sim_percent(s, 80) && !s->rivals;

    sim_make_keys(s, (unsigned)sim_range(s, 4, s->mergeable ? 8 : SIM_KEYS), n, strict);
    pick_amnesiacs(s);
    s->conf.late_after_ms = s->repair ? horizon_late_after(s->hint_age_ms) : 0;
    for (unsigned i = 0; i < s->nodes; i++) {
        node_init(s, i);
        s->node[i].wall_offset_ms = (int64_t)sim_range(s, 0, 2000) - 1000;
        node_start(s, i);
    }
    ring_start(s);
    sim_run_until(s, SEC(1)); /* links come up */
    s->clients = (unsigned)sim_range(s, 3, SIM_CLIENTS);
    s->ops_left = s->options.ops != 0 ? s->options.ops
                                      : (unsigned)sim_range(s, 300, s->mergeable ? 1200 : 2000);
    for (unsigned i = 0; i < s->clients; i++) {
        s->client[i].kind = (uint8_t)(i % CLIENT_KINDS);
        s->client[i].home = (uint16_t)rand_below(sim_rand(s), s->nodes);
        client_start(s, i);
    }
}

static bool has_requests_in_flight(const struct sim *s)
{
    for (unsigned n = 0; n < s->nodes; n++)
        for (unsigned w = 0; w < s->workers; w++)
            if (s->node[n].up && coord_in_flight(s->node[n].worker[w].coord) != 0)
                return true;
    return false;
}

void sim_check_quiet(struct sim *s)
{
    if (s->mergeable && has_requests_in_flight(s))
        pages_await_releases(s);
    for (unsigned n = 0; n < s->nodes; n++)
        for (unsigned w = 0; w < s->workers; w++)
            if (s->node[n].up && coord_in_flight(s->node[n].worker[w].coord) != 0)
                sim_fail(s, "node %u worker %u has %u requests in flight although all is quiet", n,
                         w, coord_in_flight(s->node[n].worker[w].coord));
    for (uint32_t i = 0; i < s->request_count; i++) {
        const struct request *r = s->request[i];

        if (r->accepted && !r->replied && s->node[r->node].up &&
            r->incarnation == s->node[r->node].worker[r->worker].incarnation)
            sim_fail(s, "request %u was never answered", i);
    }
}

static void list_hints(struct sim *s)
{
    for (unsigned n = 0; n < s->nodes; n++)
        for (unsigned target = 0; target < s->nodes; target++)
            for (unsigned k = 0; k < s->keys; k++)
                if (n != target && image_has_hint(&s->node[n].disk.live, target, k))
                    printf("node %u worker %u owes node %u %s, partition %u\n", n,
                           worker_of_key(s, n, k), target, s->key[k].name, s->key[k].partition);
}

static bool owes_nothing(struct sim *s, unsigned node, unsigned target, unsigned k)
{
    const struct blob *b = s->node[node].disk.live.given[k];

    return b == NULL || k >= s->keys || (s->amnesiacs >> target & 1) != 0 ||
           !ring_keeps(&s->node[node].index, s->key[k].partition,
                       s->node[node].member_of[target]) ||
           oracle_covers(s, k, b, s->node[target].disk.live.object[k]) || check_buried(s, k, b);
}

/* A stale fallback hands its data over by anti-entropy, and lets its hints expire. A hint that it stored while its clock was ahead
 * expires late (docs/limits.md). */
static unsigned count_future_hints(struct sim *s)
{
    unsigned count = 0;

    for (unsigned n = 0; n < s->nodes; n++) {
        const struct disk *d = &s->node[n].disk;

        for (unsigned k = 0; s->node[n].up && k < s->rows; k++)
            for (unsigned target = 0; target < s->nodes; target++)
                count += image_has_hint(&d->live, target, k) &&
                         d->hint_ms[k][target] > node_wall_ms(s, n) &&
                         d->vnode[s->key[k].partition].standing == STANDING_AWAY &&
                         !repair_is_primary(s, n, s->key[k].partition) &&
                         owes_nothing(s, n, target, k);
    }
    return count;
}

static void drain_hints(struct sim *s)
{
    for (int second = 0;; second++) {
        unsigned left = 0;

        for (unsigned n = 0; n < s->nodes; n++)
            left += s->node[n].up ? disk_hints(s, n) : 0;
        if (left == 0 ||
            (second == 60 && excuse_if(EXCUSE_FUTURE_HINT, left == count_future_hints(s))))
            return;
        if (second == 60 && s->options.log)
            list_hints(s);
        if (second == 60)
            sim_fail(s, "%u hints are not delivered although all nodes are back", left);
        sim_run_until(s, s->now + SEC(1));
    }
}

/* Read a key from all replicas, until it has worked. */
static void read_key(struct sim *s, unsigned k)
{
    for (int tries = 0;; tries++) {
        s->checks_failed = 0;
        client_check_read(s, k);
        client_check_wait(s);
        if (s->checks_failed == 0)
            return;
        if (tries == 5)
            sim_fail(s, "%s cannot be read from all replicas after healing", s->key[k].name);
    }
}

/* A repair that brings a duplicate to the only replica with its receipt takes another read, because that replica corrects only
 * the reader. */
static void read_all(struct sim *s)
{
    for (int round = 0; round < 3; round++) {
        uint64_t voided = s->net.voided_duplicates, writes = s->write_count;

        for (unsigned k = 0; k < s->keys; k++)
            read_key(s, k);
        sim_run_until(s, s->now + SEC(2));
        /* A read can start a join up to two seconds later, and its sync can take another. */
        if (s->write_count != writes)
            sim_run_until(s, s->now + SEC(2));
        if (!excuse_if(EXCUSE_VOIDED_REPAIR, s->net.voided_duplicates != voided))
            return;
    }
}

/* A query may make its replica join concurrent siblings, and that announces the join as a repair. The next round must be quiet. */
static void check_no_repairs(struct sim *s)
{
    uint64_t repairs, writes;

    do {
        repairs = s->net.repairs;
        writes = s->write_count;
        read_all(s);
    } while (s->net.repairs != repairs &&
             excuse_if(EXCUSE_JOINED_BY_QUERY, s->write_count != writes));
    if (s->net.repairs != repairs)
        sim_fail(s, "%llu repairs were sent although replicas were equal",
                 (unsigned long long)(s->net.repairs - repairs));
}

/* A replica has lost a key and is slow to say so: a read does not wait for it, and repairs it all the
 * same when its answer comes. */
static void check_late_repair(struct sim *s)
{
    unsigned k = (unsigned)rand_below(sim_rand(s), s->keys);
    const struct ring_walk *walk = &s->node[s->reference].index.walk[s->key[k].partition];

    if (s->key[k].n < 3)
        return;
    disk_forget(s, walk->member[1], k);
    /* Long enough to count as silent, too short for its links to be given up. */
    node_freeze(s, walk->member[1], MS(s->conf.replica_ms + 30));
    client_check_pair(s, k, walk->member[0]);
    client_check_wait(s);
    sim_run_until(s, s->now + SEC(2));
    oracle_converged(s, false);
}

/* Has anybody else a write that this node has coordinated? */
static bool is_elsewhere(struct sim *s, unsigned node, unsigned k, uint32_t write)
{
    for (unsigned e = 0; e < s->key[k].event_count; e++)
        for (unsigned n = 0; n < s->nodes; n++)
            if (n != node && s->key[k].event[e].write == write &&
                oracle_node_covers(s, n, k, s->key[k].event[e].dot))
                return true;
    return false;
}

/* A node dies when a write that it coordinates is at others and not on its own disk yet. If it has forgotten
 * that one, its next write must not claim to have seen it. */
static void check_newest_lost(struct sim *s)
{
    unsigned k = (unsigned)rand_below(sim_rand(s), s->keys);
    unsigned node = s->node[s->reference].index.walk[s->key[k].partition].member[0];
    uint64_t sync_us = s->sync_us;

    if (s->key[k].n < 2)
        return;
    s->calm = false;
    s->repair_paused = true;
    s->sync_us = MS(100);
    client_check_write(s, k, node, false);
    while (s->checks_waiting > 0 && !is_elsewhere(s, node, k, s->write_count - 1))
        sim_run_until(s, s->now + 100);
    node_crash(s, node);
    s->sync_us = sync_us;
    sim_run_until(s, s->now + SEC(1));
    node_start(s, node);
    sim_run_until(s, s->now + MS(500));
    client_check_write(s, k, node, false);
    client_check_wait(s);
    s->repair_paused = false;
    read_key(s, k);
    sim_run_until(s, s->now + SEC(2));
    oracle_converged(s, false);
}

/* A primary is down while a key is written, and so is everybody who could stand in for it: it is the
 * coordinator's hint that brings it the write. */
static void check_own_hint(struct sim *s)
{
    unsigned k = (unsigned)rand_below(sim_rand(s), s->keys);
    const struct ring_walk *walk = &s->node[s->reference].index.walk[s->key[k].partition];
    uint32_t down = 1u << walk->member[1];

    if (s->repair || s->key[k].n < 2)
        return;
    for (unsigned i = s->key[k].n; i < walk->count; i++)
        down |= 1u << walk->member[i];
    s->calm = false;
    for (unsigned n = 0; n < s->nodes; n++)
        if ((down >> n & 1) != 0)
            node_crash(s, n);
    sim_run_until(s, s->now + SEC(2));
    client_check_write(s, k, walk->member[0], false);
    client_check_wait(s);
    sim_run_until(s, s->now + SEC(3));
    for (unsigned n = 0; n < s->nodes; n++)
        if ((down >> n & 1) != 0)
            node_start(s, n);
    sim_run_until(s, s->now + SEC(2));
    drain_hints(s);
    oracle_converged(s, false);
}

/* A replica that has taken a new id answers no read alone until others have filled it. */
static void await_whole(struct sim *s, unsigned node, unsigned k)
{
    for (int second = 0; !repair_serves(s, node, k, false, s->now); second++) {
        if (second == 60)
            sim_fail(s, "%s: node %u is not filled although all nodes are back", s->key[k].name,
                     node);
        sim_run_until(s, s->now + SEC(1));
    }
}

/* A primary stands still while a node that has no replica forwards a write to it: that one has to wait, the next goes
 * to another. */
static void check_silent_coordinator(struct sim *s)
{
    unsigned k = (unsigned)rand_below(sim_rand(s), s->keys);
    const struct ring_walk *walk = &s->node[s->reference].index.walk[s->key[k].partition];
    uint64_t noticed_us = MS(2 * s->conf.replica_ms + 40), forwarded;

    if (s->key[k].n < 2 || walk->count <= s->key[k].n)
        return;
    unsigned silent = walk->member[0], outsider = walk->member[s->key[k].n];

    await_whole(s, walk->member[1], k);
    s->calm = false;
    node_freeze(s, silent, noticed_us + MS(30));
    client_check_write(s, k, outsider, false);
    sim_run_until(s, s->now + noticed_us);
    forwarded = s->net.forwarded[silent];
    client_check_write(s, k, outsider, false);
    sim_run_until(s, s->now + MS(20));
    if (s->net.forwarded[silent] != forwarded)
        sim_fail(s, "%s: a second write waits for node %u", s->key[k].name, silent);
    client_check_wait(s);
    sim_run_until(s, s->now + SEC(2));
}

/* The end of the world: all primaries of a key go down but one. Together with a fallback it still
 * makes a quorum of two, unless the quorum is a strict one. */
static void check_fallbacks(struct sim *s)
{
    unsigned k = (unsigned)rand_below(sim_rand(s), s->keys);
    const struct ring_walk *walk = &s->node[s->reference].index.walk[s->key[k].partition];

    if (s->key[k].n < 2 || walk->count <= s->key[k].n)
        return;
    for (unsigned i = 0; i < walk->count; i++)
        if (s->node[walk->member[i]].disk.live.damaged[k] != SOUND)
            return; /* which is no answer, and need not be mended at a fallback */
    await_whole(s, walk->member[0], k);
    s->calm = false;
    for (unsigned i = 1; i < s->key[k].n; i++)
        node_crash(s, walk->member[i]);
    sim_run_until(s, s->now + SEC(2));
    for (unsigned i = s->key[k].n; i < walk->count; i++)
        if (oracle_is_away(s, walk->member[i], k))
            return; /* with nobody left to agree with for so long it may answer nothing */
    s->checks_failed = 0;
    client_check_pair(s, k, walk->member[0]);
    client_check_wait(s);
    if ((s->checks_failed != 0) != s->key[k].strict)
        sim_fail(s, "%s: a read of two with one primary and a fallback alive %s", s->key[k].name,
                 s->checks_failed != 0 ? "fails" : "succeeds");
}

/* Set-up, chaos, healing, and the checks of what is left. */
static struct sim *run_chaos(const struct sim_options *options, bool mergeable)
{
    struct sim *s = calloc(1, sizeof *s);

    ASSERT(s != NULL);
    s->options = *options;
    s->mergeable = mergeable;
    streams_seed(&s->streams, options->seed);
    s->chaos = true;
    s->current_write = UINT64_MAX;
    set_up(s);
    fault_start(s);
    while (s->ops_left > 0 && s->now < SEC(25))
        sim_run_until(s, s->now + MS(100));
    s->clients_stopped = true;
    sim_run_until(s, s->now + sim_range(s, 1, SEC(2)));
    fault_stop(s);
    sim_run_until(s, s->now + SEC(20));
    ring_settle(s);
    sim_check_quiet(s);
    drain_hints(s);
    check_repaired_by_itself(s);
    /* That has not waited for all expired collections. Their purge reaches one replica after the other. */
    s->purges_paused = mergeable;
    if (s->ring == NULL && !s->options.early) /* a power cut takes what hints have brought */
        oracle_converged(s, !s->repair);
    read_all(s);
    oracle_converged(s, false);
    check_no_repairs(s);
    oracle_converged(s, false);
    s->purges_paused = false;
    oracle_final(s);
    sim_check_quiet(s);
    return s;
}

uint64_t sim_run_mergeable(const struct sim_options *options)
{
    struct sim *s = run_chaos(options, true);

    history_final(s);
    return s->trace;
}

uint64_t sim_run(const struct sim_options *options)
{
    struct sim *s = run_chaos(options, false);

    check_wiped(s);
    check_away(s);
    check_late(s);
    check_apart(s);
    check_late_repair(s);
    check_newest_lost(s);
    check_own_hint(s);
    check_late_retry(s);
    check_silent_coordinator(s);
    check_fallbacks(s);
    sim_trace(s, "end", s->writes_ok, s->reads_ok, s->net.messages);
    if (options->log)
        printf("nodes %u workers %u keys %u writes %llu ok %llu failed, reads %llu ok %llu failed, "
               "%llu refused, %llu messages, %.1f s\n",
               s->nodes, s->workers, s->keys, (unsigned long long)s->writes_ok,
               (unsigned long long)s->writes_failed, (unsigned long long)s->reads_ok,
               (unsigned long long)s->reads_failed, (unsigned long long)s->refused,
               (unsigned long long)s->net.messages, (double)s->now / 1e6);
    return s->trace;
}

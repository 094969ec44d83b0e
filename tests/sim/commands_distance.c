/* All nodes are up, but at two data centres, and some have slow disks. Every reply must follow from the writes that were
 * acknowledged before it, from the first request on. Once the distance has been measured, no write may go to a fallback,
 * and no read to a second coordinator. See commands.h. */
#include "tests/sim/commands.h"

#include "base/err.h"

enum { LAYOUTS = 3, COMMANDS = 10, QUIET_WRITES = 6 };

#define SLOWEST_SYNC_US MS(900)

static unsigned any_node(struct sim *s)
{
    return (unsigned)rand_below(sim_rand(s), s->nodes);
}

void command_allow_distance(struct sim *s)
{
    s->conf.timeout_ms = 10000;
    /* Clocks order two SETs whose coordinators have not heard of each other's write. */
    for (unsigned n = 0; n < s->nodes; n++)
        s->node[n].wall_offset_ms = 0;
    sim_run_until(s, s->now + SEC(1));
}

void command_separate(struct sim *s, unsigned key)
{
    uint32_t dc = (uint32_t)sim_range(s, 1, (1u << s->nodes) - 2);

    /* The hardest layouts leave the fallbacks near the client, with one primary or none. */
    if (s->nodes > 3 && sim_percent(s, 70)) {
        dc = 0;
        for (unsigned i = (unsigned)sim_range(s, 0, 1); i < 3; i++)
            dc |= 1u << command_replica(s, key, i);
    }
    net_separate(s, dc);
}

/* Two primaries are down during a write, so two fallbacks keep a value that is then overwritten. */
static void leave_stale_copies(struct sim *s, unsigned key)
{
    struct command set = {.kind = COMMAND_SET, .to.value = s->request_count + 1};

    for (unsigned i = 1; i < 3; i++)
        node_crash(s, command_replica(s, key, i));
    sim_run_until(s, s->now + SEC(1));
    command_must_run(s, &set, key, command_replica(s, key, 0));
    for (unsigned i = 1; i < 3; i++)
        node_start(s, command_replica(s, key, i));
    sim_run_until(s, s->now + SEC(4));
}

/* Runs one command, checks its reply against `value`, and returns the value afterwards. */
static uint32_t run_checked(struct sim *s, unsigned key, enum command_kind kind, uint32_t value)
{
    struct command c = {.kind = kind, .to.value = s->request_count + 1};
    unsigned node = any_node(s);

    command_must_run(s, &c, key, node);
    if (kind != COMMAND_SET && command_seen(s, &c, NULL).value != value)
        sim_fail(s, "%s: %s at node %u misses an acknowledged write although all nodes are up",
                 s->key[key].name, command_name(kind), node);
    return kind == COMMAND_GET ? value : kind == COMMAND_GETDEL ? 0 : c.to.value;
}

static void check_reads_follow_writes(struct sim *s, unsigned key, uint32_t value)
{
    static const enum command_kind kinds[] = {COMMAND_GET, COMMAND_SET, COMMAND_SET, COMMAND_GETSET,
                                              COMMAND_GETDEL};

    for (unsigned i = 0; i < COMMANDS; i++) {
        value = run_checked(s, key, kinds[rand_below(sim_rand(s), 5)], value);
        run_checked(s, key, COMMAND_GET, value);
        sim_run_until(s, s->now + MS(2)); /* the next write gets a later timestamp */
    }
}

static void check_reads_are_forwarded_once(struct sim *s, unsigned key)
{
    for (unsigned node = 0; node < s->nodes; node++) {
        uint64_t forwarded = s->net.forwarded_reads;

        command_must_run(s, &(struct command){.kind = COMMAND_GET}, key, node);
        if (s->net.forwarded_reads > forwarded + 1)
            sim_fail(s, "%s: node %u forwards a read again although all nodes are up",
                     s->key[key].name, node);
    }
}

static void check_no_fallback_is_used(struct sim *s, unsigned key)
{
    uint64_t hints = s->hints_stored;

    for (unsigned i = 0; i < QUIET_WRITES; i++)
        run_checked(s, key, COMMAND_SET, 0);
    sim_run_until(s, s->now + SEC(3));
    if (s->hints_stored != hints)
        sim_fail(s, "%s: %u writes left %llu hints although all nodes are up", s->key[key].name,
                 QUIET_WRITES, (unsigned long long)(s->hints_stored - hints));
}

/* The network is fast again. A write that wants every replica must not wait long for a frozen one. */
static void check_short_pause(struct sim *s, unsigned key)
{
    struct command set = {.kind = COMMAND_SET, .to.value = 1, .replicas = 3};

    node_freeze(s, command_replica(s, key, 2), MS(245));
    command_must_run(s, &set, key, command_replica(s, key, 0));
    uint64_t took_us = set.request->replied_at - set.request->accepted_at;

    if (took_us > MS(s->conf.replica_ms + 80))
        sim_fail(s, "%s: a write waited %llu us for a frozen primary", s->key[key].name,
                 (unsigned long long)took_us);
}

void check_distance(struct sim *s, unsigned key)
{
    command_allow_distance(s);
    if (s->nodes > 3)
        leave_stale_copies(s, key);
    for (unsigned layout = 0; layout < LAYOUTS; layout++) {
        uint32_t value = s->request_count + 1;
        bool slow_disks = sim_percent(s, 40);

        command_reset_key(s, key, (struct key_state){value, 0});
        if (!slow_disks || sim_percent(s, 50))
            command_separate(s, key);
        for (unsigned n = 0; slow_disks && n < s->nodes; n++)
            s->node[n].slow_sync_us = sim_percent(s, 50) ? sim_range(s, 0, SLOWEST_SYNC_US) : 0;
        check_reads_follow_writes(s, key, value);
        sim_run_until(s, s->now + SEC(3));
        check_reads_are_forwarded_once(s, key);
        check_no_fallback_is_used(s, key);
        net_separate(s, 0);
        for (unsigned n = 0; n < s->nodes; n++)
            s->node[n].slow_sync_us = 0;
        sim_run_until(s, s->now + SEC(2));
    }
    if (s->nodes > 3)
        check_short_pause(s, key);
}

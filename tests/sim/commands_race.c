/* Concurrent commands on one key, through random nodes of a healthy cluster. Some order of them that respects real
 * time must explain every reply and the final state, as on one Redis server. See commands.h. */
#include "tests/sim/commands.h"

#include "base/check.h"
#include "base/err.h"

enum { ROUNDS = 12, RACERS = 6, HISTORY = RACERS + 2 };

struct history {
    unsigned key, count;
    struct command command[HISTORY];
    uint64_t sent_us[HISTORY];
};

static bool is_same(struct key_state a, struct key_state b)
{
    return a.value == b.value && a.expiry_ms == b.expiry_ms;
}

/* Run the command on one Redis that holds *state. False: Redis would have replied otherwise. */
static bool apply_to_model(struct sim *s, const struct command *c, struct key_state *state)
{
    struct key_state old = *state;
    uint32_t flags = c->request->flags;
    bool sets_ttl = old.value != 0 && (c->kind == COMMAND_EXPIRE || old.expiry_ms == 0);

    switch (c->kind) {
    case COMMAND_SET:
        *state = c->to;
        return true;
    case COMMAND_GETSET:
        *state = c->to;
        break;
    case COMMAND_KEEPTTL:
        state->value = c->to.value;
        break;
    case COMMAND_DEL:
        *state = (struct key_state){0, 0};
        return ((flags & PUT_EXISTED) != 0) == (old.value != 0);
    case COMMAND_GETDEL:
        *state = (struct key_state){0, 0};
        break;
    case COMMAND_EXPIRE:
    case COMMAND_EXPIRE_NX:
        if (sets_ttl)
            state->expiry_ms = c->to.expiry_ms;
        if (c->kind == COMMAND_EXPIRE_NX)
            return ((flags & PUT_APPLIED) != 0) == sets_ttl;
        break;
    default:
        break;
    }
    return is_same(command_seen(s, c, NULL), old);
}

/* Can the commands outside `done` (bits) follow from `state`? Wing and Gong's search, without a cache. */
// NOLINTNEXTLINE(misc-no-recursion): the depth is at most HISTORY
static bool is_linearizable(struct sim *s, const struct history *h, unsigned done,
                            struct key_state state)
{
    uint64_t first_reply_us = UINT64_MAX;

    for (unsigned i = 0; i < h->count; i++)
        if ((done >> i & 1) == 0 && h->command[i].request->replied_at < first_reply_us)
            first_reply_us = h->command[i].request->replied_at;
    for (unsigned i = 0; i < h->count; i++) {
        struct key_state next = state;

        if ((done >> i & 1) == 0 && h->sent_us[i] <= first_reply_us &&
            apply_to_model(s, &h->command[i], &next) && is_linearizable(s, h, done | 1u << i, next))
            return true;
    }
    return first_reply_us == UINT64_MAX;
}

static void add_command(struct sim *s, struct history *h, enum command_kind kind)
{
    struct command *c = &h->command[h->count];
    bool has_ttl = kind == COMMAND_EXPIRE_NX || (kind != COMMAND_KEEPTTL && sim_percent(s, 60));

    ASSERT(h->count < HISTORY);
    *c = (struct command){.kind = kind,
                          .to = {s->request_count + 1, has_ttl ? command_far_expiry(s) : 0}};
    h->sent_us[h->count++] = s->now;
    command_send(s, c, h->key, (unsigned)rand_below(sim_rand(s), s->nodes));
}

static bool has_reply(const struct history *h)
{
    for (unsigned i = 0; i < h->count; i++)
        if (h->command[i].request->replied)
            return true;
    return false;
}

static void print_history(struct sim *s, const struct history *h)
{
    for (unsigned i = 0; i < h->count; i++) {
        const struct command *c = &h->command[i];
        struct key_state seen = command_seen(s, c, NULL);

        printf("%llu-%llu us: %s %u/%llu at node %u saw %u/%llu, flags %u\n",
               (unsigned long long)h->sent_us[i], (unsigned long long)c->request->replied_at,
               command_name(c->kind), c->to.value, (unsigned long long)c->to.expiry_ms,
               c->request->node, seen.value, (unsigned long long)seen.expiry_ms, c->request->flags);
    }
}

/* A round has either one SET, which races with deletes and changes of expiry, or one GET, which follows the first reply.
 * tests/sim/order.c has the races of all commands. */
static void race(struct sim *s, struct history *h)
{
    unsigned racers = (unsigned)sim_range(s, 2, RACERS);
    bool with_set = sim_percent(s, 35), pause = !with_set && sim_percent(s, 25);
    unsigned set_at = with_set ? (unsigned)rand_below(sim_rand(s), racers) : racers;
    uint64_t gap_us = pause ? MS(2 * s->conf.replica_ms) : sim_range(s, 1, 3 * s->net.latency_us);

    /* Long enough for the coordinator to be doubted, too short for its links to be given up. */
    if (pause)
        node_freeze(s, command_replica(s, h->key, 0), MS(sim_range(s, 150, 240)));
    for (unsigned i = 0; i < racers; i++) {
        unsigned first = with_set ? COMMAND_DEL : COMMAND_GETSET;

        add_command(s, h, i == set_at ? COMMAND_SET : sim_range(s, first, COMMAND_KINDS - 1));
        sim_run_until(s, s->now + sim_range(s, 0, gap_us));
    }
    while (!with_set && !has_reply(h) && s->checks_waiting > 0)
        sim_run_until(s, s->now + 20);
    if (!with_set)
        add_command(s, h, COMMAND_GET);
    client_check_wait(s);
    add_command(s, h, COMMAND_GET);
    client_check_wait(s);
    sim_run_until(s, s->now + (pause ? SEC(2) : MS(50)));
}

static void check_history(struct sim *s, const struct history *h, struct key_state start)
{
    for (unsigned i = 0; i < h->count; i++)
        if (!h->command[i].request->replied || h->command[i].request->status != 0)
            sim_fail(s, "%s: %s failed with %s in a healthy cluster", s->key[h->key].name,
                     command_name(h->command[i].kind), err_name(h->command[i].request->status));
    if (is_linearizable(s, h, 0, start))
        return;
    if (s->options.log)
        print_history(s, h);
    sim_fail(s, "%s: no order of %u concurrent commands on value %u explains their replies",
             s->key[h->key].name, h->count, start.value);
}

void check_races(struct sim *s, unsigned key)
{
    for (unsigned round = 0; round < ROUNDS; round++) {
        struct key_state start = {s->request_count + 1,
                                  sim_percent(s, 50) ? command_far_expiry(s) : 0};
        struct history h = {.key = key};

        command_reset_key(s, key, start);
        race(s, &h);
        check_history(s, &h, start);
    }
}

void check_one_coordinator(struct sim *s, unsigned key)
{
    for (unsigned round = 0; round < ROUNDS / 3; round++) {
        struct command first = {.kind = COMMAND_GETSET, .to.value = s->request_count + 1};
        struct history h = {.key = key};

        command_must_run(s, &first, key, 0);
        for (unsigned i = 0; i < RACERS; i++)
            add_command(s, &h, sim_range(s, COMMAND_GETSET, COMMAND_GETDEL));
        client_check_wait(s);
        check_history(s, &h, first.to);
    }
}

/* The cluster of the second run of a seed, and the commands that its checkers send. See commands.h. */
#include "tests/sim/commands.h"

#include "base/check.h"
#include "base/err.h"

#include <stdlib.h>

enum { RACE_KEYS = 4 };

static const struct {
    const char *name;
    uint8_t op;
    uint32_t flags;
} kinds[COMMAND_KINDS] = {
    [COMMAND_GET] = {"GET", 0, 0},
    [COMMAND_SET] = {"SET", PUT_SET, 0},
    [COMMAND_GETSET] = {"GETSET", PUT_SET, PUT_RETURN_OLD},
    [COMMAND_KEEPTTL] = {"SET KEEPTTL GET", PUT_SET, PUT_RETURN_OLD | PUT_KEEP_TTL},
    [COMMAND_DEL] = {"DEL", PUT_DELETE, PUT_IF_EXISTS},
    [COMMAND_GETDEL] = {"GETDEL", PUT_DELETE, PUT_IF_EXISTS | PUT_RETURN_OLD},
    [COMMAND_EXPIRE] = {"GETEX", PUT_EXPIRE, PUT_IF_EXISTS | PUT_RETURN_OLD},
    [COMMAND_EXPIRE_NX] = {"EXPIRE NX", PUT_EXPIRE, PUT_IF_EXISTS | PUT_IF_NO_TTL},
};

const char *command_name(enum command_kind kind)
{
    return kinds[kind].name;
}

void command_send(struct sim *s, struct command *c, unsigned key, unsigned node)
{
    c->put = (struct msg_PUT){.key = s->key[key].slice,
                              .expiry = c->to.expiry_ms,
                              .op = kinds[c->kind].op,
                              .flags = kinds[c->kind].flags,
                              .w = c->replicas,
                              .timeout_ms = s->conf.timeout_ms};
    if (c->put.op == PUT_SET)
        c->put.value = slice_of(&c->to.value, sizeof c->to.value);
    c->request = client_check_command(s, key, node, c->kind == COMMAND_GET ? NULL : &c->put);
    c->request->r = c->replicas;
}

int command_run(struct sim *s, struct command *c, unsigned key, unsigned node)
{
    command_send(s, c, key, node);
    client_check_wait(s);
    if (!c->request->replied)
        sim_fail(s, "%s: %s got no reply", s->key[key].name, command_name(c->kind));
    return c->request->status;
}

void command_must_run(struct sim *s, struct command *c, unsigned key, unsigned node)
{
    int rc = command_run(s, c, key, node);

    if (rc != 0)
        sim_fail(s, "%s: %s at node %u failed with %s", s->key[key].name, command_name(c->kind),
                 node, err_name(rc));
}

struct key_state command_seen(struct sim *s, const struct command *c, uint32_t *live)
{
    static struct object o;
    const struct request *r = c->request;
    struct key_state seen = {0, 0};
    struct sibling winner;

    ASSERT(r->replied && r->status == 0);
    object_empty(&o, s->key[r->key].slice);
    if (r->reply_object->len > 0)
        ASSERT(object_open(&o, slice_of(r->reply_object->bytes, r->reply_object->len)) == 0);
    if (object_winner(&o, node_wall_ms(s, r->node), &winner, live)) {
        ASSERT(winner.value.len == sizeof seen.value);
        memcpy(&seen.value, winner.value.data, sizeof seen.value);
        seen.expiry_ms = winner.expiry_ms;
    }
    return seen;
}

unsigned command_replica(const struct sim *s, unsigned key, unsigned i)
{
    const struct ring_walk *walk = &s->node[0].index.walk[s->key[key].partition];

    ASSERT(i < walk->count);
    return walk->member[i];
}

void command_reset_key(struct sim *s, unsigned key, struct key_state state)
{
    struct command set = {.kind = COMMAND_SET, .to = state, .replicas = (uint8_t)s->key[key].n};

    if (command_run(s, &set, key, command_replica(s, key, 0)) != 0)
        sim_fail(s, "%s cannot be written although nothing is broken", s->key[key].name);
    sim_run_until(s, s->now + MS(50));
}

uint64_t command_far_expiry(struct sim *s)
{
    return node_wall_ms(s, 0) + sim_range(s, 1000000000, 2000000000);
}

static void set_up(struct sim *s, uint32_t leaf_bytes)
{
    s->nodes = sim_percent(s, 70) ? (unsigned)sim_range(s, 5, SIM_RING_NODES) : 3;
    s->workers = (unsigned)sim_range(s, 1, SIM_WORKERS);
    s->q_bits = 3;
    s->net.latency_us = sim_range(s, 30, 2000);
    s->net.jitter_us = sim_range(s, 10, 4000);
    s->sync_us = sim_range(s, 200, 5000);
    s->block = 32;
    s->rule[0] = (struct quorum_rule){.prefix = slice_str(""),
                                      .n = 3,
                                      .r = 2,
                                      .w = 2,
                                      .sloppy = true,
                                      .blocking_repair = sim_percent(s, 20)};
    s->conf = (struct coord_conf){.requests = 128,
                                  .timeout_ms = 2000,
                                  .replica_ms = (uint32_t)sim_range(s, 40, 60),
                                  .patience_ms = 100,
                                  .hedge_min_ms = (uint32_t)sim_range(s, 2, 20),
                                  .sibling_limit = LIMIT_SIBLINGS,
                                  .leaf_bytes = leaf_bytes,
                                  .rule_count = 1,
                                  .rules = s->rule};
    sim_make_ring(s, 3);
    for (unsigned p = 0; p < SIM_PARTITIONS; p++)
        s->first_row[p] = NO_ROW;
    s->keys = SIM_KEYS;
    for (unsigned k = 0; k < s->keys; k++) {
        s->key[k].n = 3;
        snprintf(s->key[k].name, sizeof s->key[k].name, "k%u:%u", k,
                 (unsigned)rand_below(sim_rand(s), 1000));
        ASSERT(disk_add_row(s, slice_str(s->key[k].name)) == k);
    }
    for (unsigned i = 0; i < s->nodes; i++) {
        node_init(s, i);
        s->node[i].wall_offset_ms = (int64_t)sim_range(s, 0, 400) - 200;
        node_start(s, i);
    }
    sim_run_until(s, SEC(2));
}

struct sim *command_start_cluster(const struct sim_options *options, uint32_t leaf_bytes)
{
    static struct buf all; /* they stay reachable for the leak checker */
    struct sim *s = calloc(1, sizeof *s);

    ASSERT(s != NULL && buf_append(&all, &s, sizeof(void *)) == 0);
    s->options = (struct sim_options){.seed = options->seed,
                                      .log = options->log,
                                      .cold = options->cold,
                                      .shared = options->shared};
    streams_seed(&s->streams, ~options->seed);
    s->commands = s->calm = true;
    set_up(s, leaf_bytes);
    return s;
}

uint64_t sim_run_commands(const struct sim_options *options)
{
    struct sim *s = command_start_cluster(options, 0);

    for (unsigned k = 0; k < RACE_KEYS; k++)
        check_races(s, k);
    check_faults(s, RACE_KEYS);
    check_distance(s, SIM_KEYS - 1);
    check_degraded(s, 0);
    return s->trace ^ check_batches(options);
}

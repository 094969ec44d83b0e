/* Commands on mergeable keys through random nodes of a healthy cluster. Some order of them that respects real time must
 * explain every reply and the final value, as on one Redis server. See mergeable.h. */
#include "tests/sim/commands.h"
#include "tests/sim/mergeable/mergeable.h"

#include "base/check.h"
#include "base/err.h"
#include "tests/sim/excuse.h"
#include "tests/sim/pages.h"

enum { RACE_KEYS = 4, ROUNDS = 6, RACERS = 5, FIRST_KEYS = 8, OUTAGE_WRITES = 20 };

struct racer {
    struct model_request request;
    struct msg_PUT put;
    struct buf bytes;
    struct request *sent;
    uint64_t sent_us;
    char reply[MODEL_TEXT];
};

struct race {
    unsigned key, count;
    struct racer racer[RACERS];
    char value[MODEL_TEXT]; /* that a read finds afterwards */
    /* One Redis. */
    struct model model;
    struct model_adds adds;
    uint64_t time;
};

static void send_racer(struct sim *s, struct race *race, struct model_request request,
                       unsigned node)
{
    struct racer *r = &race->racer[race->count++];

    r->request = request;
    r->put = (struct msg_PUT){.key = s->key[race->key].slice, .timeout_ms = s->conf.timeout_ms};
    wire_encode(&request, &r->bytes, &r->put);
    wire_log(s, race->key, &request);
    r->sent_us = s->now;
    r->sent = client_check_command(s, race->key, node, &r->put);
}

/* Can the requests outside `done` (bits) follow from *m? Wing and Gong's search. Success leaves the result in race->model. */
// NOLINTNEXTLINE(misc-no-recursion): the depth is at most RACERS
static bool is_linearizable(struct race *race, unsigned done, const struct model *m)
{
    uint64_t first_reply_us = UINT64_MAX;
    unsigned adds = race->adds.count;
    char text[MODEL_TEXT];

    for (unsigned i = 0; i < race->count; i++)
        if ((done >> i & 1) == 0 && race->racer[i].sent->replied_at < first_reply_us)
            first_reply_us = race->racer[i].sent->replied_at;
    if (first_reply_us == UINT64_MAX) {
        model_describe(m, &race->adds, 0, text);
        race->model = *m;
        return strcmp(text, race->value) == 0;
    }
    for (unsigned i = 0; i < race->count; i++) {
        const struct racer *r = &race->racer[i];
        struct model next = *m;

        if ((done >> i & 1) != 0 || r->sent_us > first_reply_us)
            continue;
        race->time += MODEL_COMMANDS + 1;
        model_execute(&next, &race->adds, &r->request,
                      &(struct mergeable_write){.time = race->time}, text);
        if (strcmp(text, r->reply) == 0 && is_linearizable(race, done | 1u << i, &next))
            return true;
        race->adds.count = adds;
    }
    return false;
}

static void await_success(struct sim *s, const struct request *r)
{
    client_check_wait(s);
    if (!r->replied || r->status != 0)
        sim_fail(s, "%s: request %u failed with %s although nothing is broken", s->key[r->key].name,
                 r->token, r->replied ? err_name(r->status) : "no reply");
}

static unsigned any_node(struct sim *s)
{
    unsigned node;

    do
        node = (unsigned)rand_below(sim_rand(s), s->nodes);
    while (!s->node[node].up);
    return node;
}

/* A blocking read repair needs the pages at R replicas. If fewer can store them, the read may fail, but must not be stale. */
static const struct request *read_key(struct sim *s, unsigned key)
{
    const struct request *read = client_check_command(s, key, any_node(s), NULL);
    int able = __builtin_popcount(~s->pages_stalled & ((1u << s->nodes) - 1));

    client_check_wait(s);
    if (s->rule[0].blocking_repair &&
        excuse_if(EXCUSE_NO_PAGES, able < s->rule[0].r && read->status == -ERR_NOQUORUM)) {
        s->pages_stalled = 0;
        read = client_check_command(s, key, any_node(s), NULL);
    }
    await_success(s, read);
    return read;
}

static void finish_round(struct sim *s, struct race *race)
{
    struct model before = race->model;

    for (struct racer *r = race->racer; r < race->racer + race->count; r++) {
        await_success(s, r->sent);
        if (s->net.site != 0)
            excuse_if(EXCUSE_DISTANCE, r->sent->replied_at > r->sent_us + SEC(2));
        wire_reply(&r->request, r->sent->flags,
                   slice_of(r->sent->reply_context->bytes, r->sent->reply_context->len), r->reply);
        buf_free(&r->bytes);
    }
    const struct request *read = read_key(s, race->key);

    wire_describe(s, race->key, slice_of(read->reply_object->bytes, read->reply_object->len),
                  node_wall_ms(s, read->node), race->value);
    if (!is_linearizable(race, 0, &before))
        sim_fail(s, "%s: no order of %u requests explains their replies and \"%s\"",
                 s->key[race->key].name, race->count, race->value);
    race->count = 0;
}

static struct model_request on_counter(enum model_op op, int64_t value)
{
    return (struct model_request){1, {{.op = op, .type = MERGEABLE_STRING, .value = value}}};
}

static void check_rounds(struct sim *s, struct race *race)
{
    struct wire_mix mix = wire_draw_mix(s, race->key % 2 == 1);

    mix.least_ttl_ms = 1000000000;
    /* tests/sim/order.c has the races with the first update of a key. */
    for (unsigned i = 0; i < RACERS; i++)
        send_racer(s, race, on_counter(MODEL_INCREMENT, 1), any_node(s));
    finish_round(s, race);
    send_racer(s, race, (struct model_request){1, {{.op = MODEL_DEL}}}, any_node(s));
    finish_round(s, race);
    for (unsigned round = 0; round < ROUNDS; round++) {
        for (unsigned i = 0; i < RACERS; i++) {
            send_racer(s, race, wire_draw_request(s, &mix), any_node(s));
            sim_run_until(s, s->now + sim_range(s, 0, 2 * s->net.latency_us + s->sync_us));
        }
        finish_round(s, race);
    }
}

/* A SET follows an acknowledged increment at once, through the primary that is the last to get that increment. */
static void check_set_resets(struct sim *s, struct race *race)
{
    unsigned slow = command_replica(s, race->key, 2);

    s->node[slow].slow_us = MS(10);
    for (unsigned round = 0; round < 2; round++) {
        send_racer(s, race, on_counter(MODEL_INCREMENT, 1), command_replica(s, race->key, 0));
        while (!race->racer[0].sent->abandoned)
            sim_run_until(s, s->now + 50);
        send_racer(s, race, on_counter(MODEL_ASSIGN, 100), slow);
        finish_round(s, race);
    }
    s->node[slow].slow_us = 0;
}

static void fill(struct sim *s, struct race *race, enum mergeable_type type)
{
    for (unsigned member = 0; member < MODEL_MEMBERS;) {
        struct model_request request = {0};

        while (request.count < MODEL_COMMANDS)
            request.command[request.count++] =
                (struct model_command){.op = MODEL_ASSIGN, .type = type, .member = member++};
        send_racer(s, race, request, any_node(s));
        finish_round(s, race);
    }
    sim_run_until(s, s->now + SEC(1));
    const struct blob *b = s->node[command_replica(s, race->key, 0)].disk.live.object[race->key];
    static struct object o;

    ASSERT(object_open(&o, slice_of(b->bytes, b->len)) == 0);
    if (wire_edited_members(o.first.value) == WIRE_EVERYTHING)
        sim_fail(s, "%s has no tree", s->key[race->key].name);
}

/* Two primaries lag, so only their patches complete the quorums. No read may miss these writes. */
static void check_lagging_primaries(struct sim *s, struct race *race, enum mergeable_type type)
{
    s->pages_stalled = ~(1u << command_replica(s, race->key, 0));
    fill(s, race, type);
    s->pages_stalled = 0;
    sim_run_until(s, s->now + SEC(10));
}

/* A large key stays writable with one primary and one fallback. Those writes survive the permanent loss of that primary. */
static void check_last_primary(struct sim *s, struct race *race)
{
    struct wire_mix mix = wire_draw_mix(s, true);
    unsigned last = command_replica(s, race->key, (unsigned)rand_below(sim_rand(s), 3));

    mix.least_ttl_ms = 1000000000;
    (s->options.seed % 2 == 0 ? check_lagging_primaries : fill)(s, race, mix.type);
    if (s->nodes == 3)
        return;
    for (unsigned n = 0; n < s->nodes; n++)
        if (n != last && n != command_replica(s, race->key, 3))
            node_crash(s, n);
    sim_run_until(s, s->now + SEC(3));
    for (unsigned i = 0; i < OUTAGE_WRITES; i++) {
        send_racer(s, race, wire_draw_request(s, &mix), any_node(s));
        finish_round(s, race);
    }
    node_crash(s, last);
    s->removed = 1u << last;
    for (unsigned n = 0; n < s->nodes; n++)
        node_start(s, n);
    sim_run_until(s, s->now + SEC(10));
    finish_round(s, race);
    sim_run_until(s, s->now + SEC(2)); /* for its read repair */
}

uint64_t sim_run_mergeable_races(const struct sim_options *options)
{
    static struct race race;
    struct sim *s = command_start_cluster(options, pages_leaf_bytes(options->seed));

    for (unsigned k = 0; k < RACE_KEYS + FIRST_KEYS; k++) {
        race = (struct race){.key = k};
        (k < RACE_KEYS ? check_rounds : check_set_resets)(s, &race);
    }
    race = (struct race){.key = RACE_KEYS + FIRST_KEYS};
    command_allow_distance(s);
    command_separate(s, race.key);
    check_rounds(s, &race);
    net_separate(s, 0);
    race = (struct race){.key = RACE_KEYS + FIRST_KEYS + 1};
    check_last_primary(s, &race);
    pages_check_final(s);
    return s->trace;
}

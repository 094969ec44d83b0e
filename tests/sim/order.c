/* Every kind of command races on one key, through random nodes of a healthy cluster. Some order of the commands that respects real
 * time must explain each reply and the final value, as on one Redis server. See order.h. */
#include "tests/sim/order.h"

#include "base/check.h"
#include "base/err.h"
#include "core/linearizable/data/data_request.h"
#include "tests/sim/commands.h"
#include "tests/sim/mergeable/mergeable.h"
#include "tests/sim/mergeable/relaxed.h"
#include "tests/sim/pages.h"

enum { RACERS = 9, HISTORY = RACERS + 1, PLAIN_ROUNDS = 3, PIPELINE = 24, FIELDS = 4 };

enum kind : uint8_t {
    GET,
    SET_TEXT,
    SET_NUMBER,
    GETSET,
    KEEPTTL, /* with GET */
    DEL,
    GETDEL,
    GETEX, /* without an expiry: GETEX PERSIST */
    SET_NX,
    SET_XX,
    /* These can make a key mergeable. */
    INCR,
    HSET,
    INCR_EXPIRE, /* a transaction */
    MULTI_DEL,   /* as in a batch of updates */
    KINDS
};

static const struct {
    const char *name;
    uint8_t op;
    uint32_t flags;
} kinds[KINDS] = {
    [GET] = {"GET", 0, 0},
    [SET_TEXT] = {"SET text", PUT_SET, 0},
    [SET_NUMBER] = {"SET number", PUT_SET, 0},
    [GETSET] = {"GETSET", PUT_SET, PUT_RETURN_OLD},
    [KEEPTTL] = {"SET KEEPTTL GET", PUT_SET, PUT_RETURN_OLD | PUT_KEEP_TTL},
    [DEL] = {"DEL", PUT_DELETE, PUT_IF_EXISTS},
    [GETDEL] = {"GETDEL", PUT_DELETE, PUT_IF_EXISTS | PUT_RETURN_OLD},
    [GETEX] = {"GETEX", PUT_EXPIRE, PUT_IF_EXISTS | PUT_RETURN_OLD},
    [SET_NX] = {"SET NX", PUT_UPDATE, 0},
    [SET_XX] = {"SET XX", PUT_UPDATE, 0},
    [INCR] = {"INCR", PUT_UPDATE, 0},
    [HSET] = {"HSET", PUT_UPDATE, 0},
    [INCR_EXPIRE] = {"MULTI INCR PEXPIREAT", PUT_UPDATE, 0},
    [MULTI_DEL] = {"MULTI DEL", PUT_UPDATE, 0},
};

/* A key on one Redis server. */
struct value {
    enum mergeable_type type;
    bool is_text;    /* a string is its number, after a "t" if it is text */
    unsigned number; /* of a hash: a bit for each field */
    uint64_t expiry_ms;
};

struct operation {
    enum kind kind;
    struct value to; /* what it writes */
    struct msg_PUT put;
    struct buf bytes;
    struct request *request;
    uint64_t sent_us;
    char reply[MODEL_TEXT];
};

struct round {
    unsigned key, count;
    bool clocks_agree;
    struct value value; /* before the round */
    struct operation operation[HISTORY];
};

/* One Redis server. */

static void print_string(char text[MODEL_TEXT], struct value v)
{
    model_print(text, "%s%u", v.is_text ? "t" : "", v.number);
}

/* In the words of wire_describe(). */
static void describe(struct value v, char text[MODEL_TEXT])
{
    model_print(text, "type %d", v.type);
    if (v.type == MERGEABLE_NONE)
        return;
    model_print(text, " expiry %llu", (unsigned long long)v.expiry_ms);
    if (v.type == MERGEABLE_STRING) {
        model_print(text, " =");
        print_string(text, v);
    }
    for (unsigned i = 0; v.type == MERGEABLE_HASH && i < FIELDS; i++)
        if (v.number >> i & 1)
            model_print(text, " %u=1", i);
}

static void increment(struct value *v, char reply[MODEL_TEXT])
{
    if (v->type == MERGEABLE_HASH || v->is_text) {
        model_print(reply, v->is_text ? "-ERR " : "-WRONGTYPE ");
        return;
    }
    v->type = MERGEABLE_STRING;
    model_print(reply, ":%u ", ++v->number);
}

static void execute_update(const struct operation *o, struct value *v, char reply[MODEL_TEXT])
{
    bool exists = v->type != MERGEABLE_NONE;
    unsigned field = 1u << o->to.number % FIELDS;

    if (o->kind == SET_NX || o->kind == SET_XX) {
        model_print(reply, exists == (o->kind == SET_XX) ? "+OK " : "$-1 ");
        *v = exists == (o->kind == SET_XX) ? o->to : *v;
    } else if (o->kind == INCR) {
        increment(v, reply);
    } else if (o->kind == INCR_EXPIRE) {
        model_print(reply, "*2 ");
        increment(v, reply);
        model_print(reply, ":1 ");
        v->expiry_ms = o->to.expiry_ms;
    } else if (o->kind == MULTI_DEL) {
        model_print(reply, "*1 :%d ", exists);
        *v = (struct value){};
    } else if (v->type == MERGEABLE_STRING) {
        model_print(reply, "-WRONGTYPE ");
    } else {
        model_print(reply, ":%d ", !(v->number & field));
        v->type = MERGEABLE_HASH;
        v->number |= field;
    }
}

/* A command that returns the old value shows its expiry too. */
static void execute(const struct operation *o, struct value *v, char reply[MODEL_TEXT])
{
    uint64_t expiry_ms = v->expiry_ms;
    bool returns_old = kinds[o->kind].flags & PUT_RETURN_OLD;

    reply[0] = 0;
    if (returns_old && v->type == MERGEABLE_HASH) {
        model_print(reply, "WRONGTYPE");
        return;
    }
    if (returns_old || o->kind == GET)
        describe(*v, reply);
    if (o->kind == DEL)
        model_print(reply, "%d", v->type != MERGEABLE_NONE);
    if (o->kind == GET)
        return;
    if (kinds[o->kind].op == PUT_UPDATE)
        execute_update(o, v, reply);
    else if (kinds[o->kind].op == PUT_DELETE)
        *v = (struct value){};
    else if (kinds[o->kind].op == PUT_SET)
        *v = o->to;
    else if (v->type != MERGEABLE_NONE)
        v->expiry_ms = o->to.expiry_ms;
    if (o->kind == KEEPTTL)
        v->expiry_ms = expiry_ms;
}

/* Can the operations outside `done` (bits) follow from *v? Wing and Gong's search. Success leaves the result in *v. */
// NOLINTNEXTLINE(misc-no-recursion): the depth is at most HISTORY
static bool is_linearizable(const struct round *r, unsigned done, struct value *v)
{
    uint64_t first_reply_us = UINT64_MAX;
    char reply[MODEL_TEXT];

    for (unsigned i = 0; i < r->count; i++)
        if (!(done >> i & 1) && r->operation[i].request->replied_at < first_reply_us)
            first_reply_us = r->operation[i].request->replied_at;
    for (unsigned i = 0; i < r->count; i++) {
        struct value next = *v;

        if (done >> i & 1 || r->operation[i].sent_us > first_reply_us)
            continue;
        execute(&r->operation[i], &next, reply);
        if (strcmp(reply, r->operation[i].reply) == 0 &&
            is_linearizable(r, done | 1u << i, &next)) {
            *v = next;
            return true;
        }
    }
    return first_reply_us == UINT64_MAX;
}

/* Requests and replies. */

/* The key follows the command's name. `rest` has blanks between its words. */
static void add_command(struct operation *o, const char *name, char *rest)
{
    struct slice argv[6] = {slice_str(name), o->put.key};
    uint32_t argc = 2;

    for (char *at, *word = strtok_r(rest, " ", &at); word != nullptr;
         word = strtok_r(nullptr, " ", &at))
        argv[argc++] = slice_str(word);
    relaxed_add_command(&o->bytes, argc, argv);
}

static void encode_update(struct operation *o)
{
    char rest[MODEL_TEXT] = "";
    bool is_multi = o->kind == INCR_EXPIRE || o->kind == MULTI_DEL;

    ASSERT(data_request_begin(&o->bytes, is_multi ? DATA_REQUEST_EXEC : DATA_REQUEST_COMMAND, 2,
                              0) == 0);
    if (o->kind == SET_NX || o->kind == SET_XX) {
        print_string(rest, o->to);
        model_print(rest, o->kind == SET_NX ? " NX" : " XX");
        if (o->to.expiry_ms != 0)
            model_print(rest, " PXAT %llu", (unsigned long long)o->to.expiry_ms);
        add_command(o, "SET", rest);
    } else if (o->kind == HSET) {
        model_print(rest, "%u 1", o->to.number % FIELDS);
        add_command(o, "HSET", rest);
    } else {
        add_command(o, o->kind == MULTI_DEL ? "DEL" : "INCR", rest);
    }
    if (o->kind == INCR_EXPIRE) {
        model_print(rest, "%llu", (unsigned long long)o->to.expiry_ms);
        add_command(o, "PEXPIREAT", rest);
    }
}

/* Each operation writes a value of its own. */
static void send_operation(struct sim *s, struct operation *o, enum kind kind, unsigned key,
                           unsigned node)
{
    bool is_text = kind == SET_TEXT || (kind != SET_NUMBER && sim_percent(s, 40));
    bool expires = kind == INCR_EXPIRE || sim_percent(s, 50);
    char text[MODEL_TEXT] = "";

    *o = (struct operation){
        .kind = kind,
        .to = {MERGEABLE_STRING, is_text, 101 * (s->request_count + 1),
               expires ? command_far_expiry(s) : 0},
        .put = {.key = s->key[key].slice, .op = kinds[kind].op, .flags = kinds[kind].flags},
        .sent_us = s->now};
    if (o->put.op == PUT_UPDATE) {
        encode_update(o);
    } else if (o->put.op != PUT_DELETE) {
        print_string(text, o->to);
        ASSERT(buf_append(&o->bytes, text, o->put.op == PUT_SET ? strlen(text) : 0) == 0);
        o->put.expiry = kind == KEEPTTL ? 0 : o->to.expiry_ms;
    }
    o->put.value = buf_slice(&o->bytes);
    o->request = client_check_command(s, key, node, kind == GET ? nullptr : &o->put);
}

/* In the words of execute(). Of an error in RESP, only the first word counts. */
static void take_reply(struct sim *s, struct operation *o)
{
    const struct request *r = o->request;
    bool skips = false;

    buf_free(&o->bytes);
    if (!r->replied || (r->status != 0 && r->status != -ERR_WRONGTYPE))
        sim_fail(s, "%s: %s failed with %s in a healthy cluster", s->key[r->key].name,
                 kinds[o->kind].name, r->replied ? err_name(r->status) : "no reply");
    if (r->status != 0)
        model_print(o->reply, "WRONGTYPE");
    else if (o->kind == GET || o->put.flags & PUT_RETURN_OLD)
        wire_describe(s, r->key, slice_of(r->reply_object->bytes, r->reply_object->len),
                      node_wall_ms(s, r->node), o->reply);
    else if (o->kind == DEL)
        model_print(o->reply, "%d", (r->flags & PUT_EXISTED) != 0);
    for (size_t i = 0; o->put.op == PUT_UPDATE && i < r->reply_context->len; i++) {
        uint8_t c = r->reply_context->bytes[i];

        skips = c == ' ' || c == '\r' || (skips && c != '\n');
        if (!skips)
            model_print(o->reply, "%c", c == '\n' ? ' ' : c);
    }
}

/* Rounds. */

static unsigned any_node(struct sim *s, const struct round *r)
{
    return sim_percent(s, 60) ? command_replica(s, r->key, (unsigned)sim_range(s, 0, 2))
                              : (unsigned)rand_below(sim_rand(s), s->nodes);
}

static struct operation *add(struct sim *s, struct round *r, enum kind kind, unsigned node)
{
    ASSERT(r->count < HISTORY);
    send_operation(s, &r->operation[r->count], kind, r->key, node);
    return &r->operation[r->count++];
}

static void print_round(const struct round *r)
{
    char text[MODEL_TEXT] = "";

    describe(r->value, text);
    printf("before: %s\n", text);
    for (const struct operation *o = r->operation; o < r->operation + r->count; o++) {
        text[0] = 0;
        describe(o->to, text);
        printf("%llu-%llu us: %s (%s) at node %u: %s\n", (unsigned long long)o->sent_us,
               (unsigned long long)o->request->replied_at, kinds[o->kind].name, text,
               o->request->node, o->reply);
    }
}

static void finish_round(struct sim *s, struct round *r)
{
    client_check_wait(s);
    add(s, r, GET, any_node(s, r));
    client_check_wait(s);
    for (unsigned i = 0; i < r->count; i++)
        take_reply(s, &r->operation[i]);
    if (!is_linearizable(r, 0, &r->value)) {
        if (s->options.log)
            print_round(r);
        sim_fail(s, "%s: %u commands in a healthy cluster have no order", s->key[r->key].name,
                 r->count);
    }
    r->count = 0;
    sim_run_until(s, s->now + MS(50));
}

static void run_alone(struct sim *s, struct round *r, enum kind kind)
{
    add(s, r, kind, any_node(s, r));
    finish_round(s, r);
}

/* The two limits of docs/consistency.md. Clocks order a plain SET that follows another one before its coordinator has that one.
 * Unless read repair blocks, one read can see a write in flight that the next read misses. */
static bool is_promised(const struct sim *s, const struct round *r, enum kind kind)
{
    bool has_reply = false, has_set = false, has_get = false;

    for (const struct operation *o = r->operation; o < r->operation + r->count; o++) {
        has_reply |= o->request->replied;
        has_set |= o->kind == SET_TEXT || o->kind == SET_NUMBER;
        has_get |= o->kind == GET;
    }
    if (kind == GET)
        return !has_get || s->rule[0].blocking_repair;
    return (kind != SET_TEXT && kind != SET_NUMBER) || r->clocks_agree || !has_set || !has_reply;
}

static enum kind draw_kind(struct sim *s, const struct round *r, enum kind last)
{
    for (;;) {
        enum kind kind = (enum kind)sim_range(s, GET, last);

        if (sim_percent(s, 20))
            kind = SET_TEXT;
        else if (last > INCR && sim_percent(s, 30))
            kind = (enum kind)sim_range(s, INCR, last);
        if (is_promised(s, r, kind))
            return kind;
    }
}

/* The kinds go up to `last`. One primary may be slow. The first one may pause, but not so long that its links are given up. */
static void race(struct sim *s, struct round *r, enum kind last)
{
    unsigned slow = command_replica(s, r->key, (unsigned)sim_range(s, 0, 2));
    bool pauses = sim_percent(s, 10);
    uint64_t gap_us = pauses
                          ? MS(s->conf.replica_ms)
                          : sim_range(s, 1, 2 * s->net.latency_us + s->net.jitter_us + s->sync_us);

    s->node[slow].slow_us = sim_percent(s, 50) ? MS(10) : 0;
    if (pauses)
        node_freeze(s, command_replica(s, r->key, 0), MS(sim_range(s, 150, 240)));
    for (unsigned racers = (unsigned)sim_range(s, 2, sim_percent(s, 50) ? 4 : RACERS);
         r->count < racers;) {
        add(s, r, draw_kind(s, r, last), any_node(s, r));
        sim_run_until(s, s->now + sim_range(s, 0, gap_us));
    }
    finish_round(s, r);
    s->node[slow].slow_us = 0;
    sim_run_until(s, s->now + (pauses ? SEC(2) : 0));
}

/* Staged races, for the rules that random rounds seldom need. */

/* The key holds a number. The commands start together, and the SET leaves the last primary when that has answered their reads. */
static const struct stage {
    enum kind set, others[4]; /* GET ends the list */
    bool has_rival;           /* a later SET reaches the first primary before that one */
} stages[] = {{SET_TEXT, {GETSET, GETSET, KEEPTTL, GETSET}, false},
              {SET_TEXT, {DEL, HSET, HSET}, false},
              {SET_TEXT, {DEL, HSET}, true},
              {SET_TEXT, {GETEX, INCR}, false},
              {SET_NUMBER, {INCR}, false}};
enum { STAGES = sizeof stages / sizeof stages[0] };

static uint32_t slow_disks; /* a bit for each node */

uint64_t order_fetch_delay_us(struct sim *s, unsigned node)
{
    return slow_disks >> node & 1 && sim_percent(s, 20) ? MS(60) : 0;
}

static void race_with_missed_set(struct sim *s, struct round *r, const struct stage *stage)
{
    unsigned first = command_replica(s, r->key, 0), last = command_replica(s, r->key, 2);

    run_alone(s, r, SET_NUMBER);
    s->node[last].slow_us = MS(20);
    for (unsigned i = 0; i < 4 && stage->others[i] != GET; i++) {
        add(s, r, stage->others[i], first);
        sim_run_until(s, s->now + 300);
    }
    sim_run_until(s, s->now + sim_range(s, MS(10), MS(25)));
    slow_disks = 1u << first;
    add(s, r, stage->set, last);
    sim_run_until(s, s->now + 500);
    if (stage->has_rival && is_promised(s, r, SET_NUMBER))
        add(s, r, SET_NUMBER, first);
    finish_round(s, r);
    s->node[last].slow_us = 0;
    slow_disks = 0;
}

/* The first primary pauses with an update in its socket. The SET comes when the sender of that update doubts the primary. */
static void check_pause(struct sim *s, struct round *r, enum kind update, enum kind set)
{
    unsigned node = command_replica(s, r->key, 1);
    uint16_t owner = (uint16_t)worker_of_key(s, node, r->key);

    run_alone(s, r, DEL);
    run_alone(s, r, update);
    node_freeze(s, command_replica(s, r->key, 0), MS(240));
    add(s, r, update, node)->request->worker = owner;
    sim_run_until(s, s->now + MS(200));
    add(s, r, set, node)->request->worker = set == SET_NUMBER ? owner : (owner + 1) % s->workers;
    finish_round(s, r);
    sim_run_until(s, s->now + SEC(2));
}

/* An increment begins while the key is mergeable, and a SET makes the key plain before the increment runs. The next SET leaves a
 * primary that already has the plain key. */
static void check_reversion(struct sim *s, struct round *r)
{
    unsigned first = command_replica(s, r->key, 0), last = command_replica(s, r->key, 2);

    run_alone(s, r, SET_NUMBER);
    run_alone(s, r, MULTI_DEL);
    sim_run_until(s, s->now + MS(s->conf.timeout_ms));
    s->node[last].slow_us = MS(20);
    struct operation *update = add(s, r, INCR, first);

    update->put.flags |= PUT_WITH_READS; /* so that its read takes some time */
    sim_run_until(s, s->now + 500);
    add(s, r, SET_NUMBER, first);
    sim_run_until(s, s->now + sim_range(s, MS(12), MS(25)));
    if (is_promised(s, r, SET_NUMBER))
        add(s, r, SET_NUMBER, last);
    finish_round(s, r);
    s->node[last].slow_us = 0;
}

/* Two primaries have purged an empty state, and coordinate SETs again. */
static void check_purged(struct sim *s, struct round *r)
{
    run_alone(s, r, HSET);
    run_alone(s, r, DEL);
    sim_run_until(s, s->now + MS(s->conf.late_after_ms));
    for (unsigned i = 1; i < 3; i++) {
        unsigned node = command_replica(s, r->key, i);

        ASSERT(disk_drop(&s->node[node].worker[worker_of_key(s, node, r->key)], r->key,
                         &(uint64_t){0}) == 0);
    }
    add(s, r, SET_TEXT, command_replica(s, r->key, 2));
    sim_run_until(s, s->now + s->net.latency_us);
    add(s, r, HSET, command_replica(s, r->key, 0));
    finish_round(s, r);
}

/* A connection sends SETs without waiting, to a worker that forwards them all to the owner on its node. The first SET makes the key
 * plain, so the owner could stop redirecting them. The last one must win. */
static void check_pipeline(struct sim *s, struct round *r)
{
    static struct operation sets[PIPELINE];
    unsigned node = command_replica(s, r->key, 1), first = command_replica(s, r->key, 0);

    run_alone(s, r, SET_TEXT);
    run_alone(s, r, MULTI_DEL);
    s->node[first].slow_us = MS(10);
    for (unsigned i = 0; i < PIPELINE; i++) {
        send_operation(s, &sets[i], SET_TEXT, r->key, node);
        sets[i].request->worker = (uint16_t)((worker_of_key(s, node, r->key) + 1) % s->workers);
        r->value = sets[i].to;
        sim_run_until(s, s->now + MS(1));
    }
    client_check_wait(s);
    for (unsigned i = 0; i < PIPELINE; i++)
        take_reply(s, &sets[i]);
    finish_round(s, r);
    s->node[first].slow_us = 0;
}

/* On a fast network, a SET is acknowledged and the next one begins within a millisecond, at a primary that lacks the first. */
static void check_same_millisecond(struct sim *s, struct round *r)
{
    unsigned slow = command_replica(s, r->key, 2);

    s->net.latency_us = s->net.jitter_us = 20;
    s->sync_us = 200;
    s->node[slow].slow_us = MS(10);
    for (unsigned i = 0; i < RACERS; i++) {
        const struct request *earlier = add(s, r, SET_TEXT, command_replica(s, r->key, 1))->request;

        while (!earlier->replied)
            sim_run_until(s, s->now + 10);
        add(s, r, SET_TEXT, slow);
        finish_round(s, r);
    }
}

uint64_t order_run(const struct sim_options *options)
{
    static struct round r;
    struct sim *s = command_start_cluster(options, pages_leaf_bytes(options->seed));
    bool clocks_agree = options->seed % 2 == 0;
    unsigned key = 0;

    s->conf.late_after_ms = 20000;
    for (unsigned n = 0; n < s->nodes; n++) {
        s->node[n].wall_offset_ms *= !clocks_agree;
        for (unsigned w = 0; w < s->workers; w++)
            coord_set_conf(s->node[n].worker[w].coord, &s->conf);
    }
    for (; key < SIM_KEYS - 3; key++) {
        r = (struct round){.key = key, .clocks_agree = clocks_agree};
        for (unsigned i = 0; i < PLAIN_ROUNDS && key % 3 != 0; i++)
            race(s, &r, SET_XX);
        if (key % 4 == 3 && clocks_agree)
            check_reversion(s, &r);
        else if (key % 4 != 3)
            race_with_missed_set(s, &r, &stages[key % STAGES]);
        race(s, &r, KINDS - 1);
        race(s, &r, KINDS - 1);
    }
    check_pause(s, &r, INCR, SET_NUMBER);
    check_pause(s, &r, HSET, SET_TEXT);
    r = (struct round){.key = key++};
    check_purged(s, &r);
    r = (struct round){.key = key++};
    if (s->workers > 1)
        check_pipeline(s, &r);
    r = (struct round){.key = key};
    if (clocks_agree)
        check_same_millisecond(s, &r);
    return s->trace;
}

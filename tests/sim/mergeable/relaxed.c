/* Each row of the table runs on both sides of a partition. In a healthy cluster, racing requests must have one winner. See relaxed.h. */
#include "tests/sim/mergeable/relaxed.h"

#include "base/check.h"
#include "base/err.h"
#include "core/available/update/update.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/data/data_script.h"
#include "tests/sim/commands.h"
#include "tests/sim/mergeable/model.h"
#include "tests/sim/pages.h"

enum { RACERS = 4, WORDS = 8, ROWS_PER_SEED = 4 };

#define SPLIT_US SEC(6)

/* A request is a command, or a list of them after "multi " or "script ". Its reply is RESP, with spaces for the line ends. */
struct step {
    const char *request, *reply;
};

#define OPEN_WINDOW(ms) "script set 0 nx pxat " ms ",incrby 2"
#define SOONER          "8000000000000"
#define LATER           "9000000000000"

static const struct row {
    const char *before;
    struct step earlier, later, after;
} table[] = {
    {"del", {"set a nx", "+OK"}, {"set b nx", "+OK"}, {"get", "$1 b"}},
    {"del", {"setnx b", ":1"}, {"setnx a", ":1"}, {"get", "$1 a"}},
    {"set a", {"set b ifeq a", "+OK"}, {"set c ifeq a", "+OK"}, {"get", "$1 c"}},
    {"set a", {"del", ":1"}, {"set b xx", "+OK"}, {"get", "$1 b"}},
    {"set a", {"set b xx", "+OK"}, {"del", ":1"}, {"get", "$1 b"}},
    {"set a", {"del", ":1"}, {"set b nx", "$-1"}, {"get", "$-1"}},
    {"del", {"set a nx", "+OK"}, {"set b xx", "$-1"}, {"get", "$1 a"}},
    {"del", {"hsetnx f b", ":1"}, {"hsetnx f a", ":1"}, {"hget f", "$1 a"}},
    {"del", {"zadd nx 2 m", ":1"}, {"zadd nx 1 m", ":1"}, {"zscore m", "$1 1"}},
    {"zadd 1 m", {"zadd xx ch 2 m", ":1"}, {"zrem m", ":1"}, {"zscore m", "$1 2"}},
    {"del",
     {"multi hset f a g a,hincrby n 1", "*2 :2 :1"},
     {"multi hset f b,hincrby n 1", "*2 :1 :1"},
     {"hmget f g n", "*3 $1 b $1 a $1 2"}},
    {"set 9", {"script get,incr", ":10"}, {"script get,incr", ":10"}, {"get", "$2 11"}},
    {"set 9", {"script get,set 10", "+OK"}, {"script get,set 10", "+OK"}, {"get", "$2 10"}},
    {"del",
     {OPEN_WINDOW(LATER), ":2"},
     {OPEN_WINDOW(SOONER), ":2"},
     {"multi get,pexpiretime", "*2 $1 4 :" SOONER}},
    {"del", {"script set 1,incrby 2", ":3"}, {"script set 1,incrby 2", ":3"}, {"get", "$1 5"}},
};
enum { ROWS = sizeof table / sizeof table[0] };

/* On an absent key, exactly one of several such requests gets this reply. */
static const struct step races[] = {{"set a nx", "+OK"},
                                    {"setnx a", ":1"},
                                    {"hsetnx f a", ":1"},
                                    {"zadd nx 1 m", ":1"},
                                    {OPEN_WINDOW(LATER), ":2"}};
enum { RACES = sizeof races / sizeof races[0] };

static_assert(ROWS + RACES < SIM_KEYS, "each check has a key of its own");

bool relaxed_run_script(void *worker, struct update_script *script)
{
    struct sim *s = ((struct worker *)worker)->sim;
    struct slice rest = script->command;
    struct buf words = {0};
    size_t start = buf_len(&script->reply->buf);
    uint32_t argc;

    if (sim_percent(s, 10))
        return false;
    script->txn->in_script = true;
    do {
        ASSERT(data_request_take_command(&rest, &words, &argc) == 0);
        const struct slice *argv = (const void *)buf_head(&words);
        const struct data_command *command = data_command_lookup(argc, argv);

        buf_truncate(&script->reply->buf, start);
        if (command == NULL)
            data_script_fail(script->txn, -ERR_DENIED, "ERR");
        else
            data_execute(script->txn, command, argc, argv, script->reply);
    } while ((sim_percent(s, 60) || update_script_yield(script, sim_percent(s, 50))) &&
             rest.len > 0);
    script->txn->in_script = false;
    buf_free(&words);
    return true;
}

static bool uses_scripts;

void relaxed_use_scripts(void)
{
    uses_scripts = true;
}

bool relaxed_uses_scripts(void)
{
    return uses_scripts;
}

/* It frees `commands`. */
static void add_script(struct buf *request, struct buf *commands)
{
    const struct slice argv[] = {slice_str(UPDATE_SCRIPT), slice_str(""), buf_slice(commands)};

    ASSERT(data_request_add_command(request, 3, argv) == 0);
    buf_free(commands);
}

void relaxed_add_command(struct buf *request, uint32_t argc, const struct slice *argv)
{
    struct buf script = {0};

    ASSERT(data_request_add_command(uses_scripts ? &script : request, argc, argv) == 0);
    if (uses_scripts)
        add_script(request, &script);
}

/* The key follows each command's name. */
static void encode_commands(struct slice key, const char *text, struct buf *out)
{
    while (*text != 0) {
        struct slice argv[WORDS] = {[1] = key};
        uint32_t argc = 0;

        for (bool more = true; more; argc += argc == 0 ? 2 : 1) {
            ASSERT(argc < WORDS);
            argv[argc] = slice_of(text, strcspn(text, " ,"));
            text += argv[argc].len;
            more = *text == ' ';
            text += *text != 0;
        }
        ASSERT(data_request_add_command(out, argc, argv) == 0);
    }
}

struct sent {
    struct msg_PUT put;
    struct buf bytes;
    const struct request *request;
    char reply[MODEL_TEXT];
};

static void send_request(struct sim *s, unsigned key, unsigned node, const char *text,
                         struct sent *sent)
{
    bool is_multi = strncmp(text, "multi ", 6) == 0, is_script = strncmp(text, "script ", 7) == 0;
    struct buf script = {0};

    *sent =
        (struct sent){.put = {.key = s->key[key].slice, .op = PUT_DELETE, .flags = PUT_IF_EXISTS}};
    ASSERT(data_request_begin(&sent->bytes, is_multi ? DATA_REQUEST_EXEC : DATA_REQUEST_COMMAND, 2,
                              0) == 0);
    encode_commands(sent->put.key, is_multi || is_script ? strchr(text, ' ') + 1 : text,
                    is_script ? &script : &sent->bytes);
    if (is_script)
        add_script(&sent->bytes, &script);
    if (strcmp(text, "del") != 0) /* a worker sends no update for a single DEL */
        sent->put = (struct msg_PUT){
            .key = sent->put.key, .op = PUT_UPDATE, .value = buf_slice(&sent->bytes)};
    sent->request = client_check_command(s, key, node, &sent->put);
}

static const char *await_reply(struct sim *s, struct sent *sent)
{
    const struct request *r = sent->request;

    client_check_wait(s);
    if (!r->replied || r->status != 0)
        sim_fail(s, "%s: a relaxed request failed with %s", s->key[r->key].name,
                 r->replied ? err_name(r->status) : "no reply");
    buf_free(&sent->bytes);
    if (sent->put.op == PUT_DELETE)
        return r->flags & PUT_EXISTED ? ":1" : ":0";
    for (size_t i = 0; i + 2 < r->reply_context->len; i++) {
        uint8_t c = r->reply_context->bytes[i];

        if (c != '\r')
            model_print(sent->reply, "%c", c == '\n' ? ' ' : c);
    }
    return sent->reply;
}

static void run_step(struct sim *s, unsigned key, unsigned node, struct step step, const char *when)
{
    struct sent sent;

    send_request(s, key, node, step.request, &sent);
    const char *reply = await_reply(s, &sent);

    if (step.reply != NULL && strcmp(reply, step.reply) != 0)
        sim_fail(s, "%s: %s, \"%s\" replies \"%s\" instead of \"%s\"", s->key[key].name, when,
                 step.request, reply, step.reply);
}

/* One primary and one fallback are cut off from the others. The pauses exceed the skew of the clocks. */
static void check_row(struct sim *s, unsigned key, const struct row *row)
{
    unsigned lone = (unsigned)rand_below(sim_rand(s), 3), first = sim_percent(s, 50);
    unsigned node[] = {command_replica(s, key, lone), command_replica(s, key, (lone + 1) % 3)};
    uint32_t side = 1u << node[0] | 1u << command_replica(s, key, 3);

    run_step(s, key, node[0], (struct step){row->before, NULL}, "");
    sim_run_until(s, s->now + MS(200));
    uint64_t healed_us = s->now + SPLIT_US + SEC(3);

    for (unsigned a = 0; a < s->nodes; a++)
        for (unsigned b = 0; b < s->nodes; b++)
            if (side >> a & 1 && !(side >> b & 1))
                fault_cut(s, a, b, SPLIT_US);
    sim_run_until(s, s->now + MS(1500));
    run_step(s, key, node[first], row->earlier, "in a partition");
    sim_run_until(s, s->now + SEC(1));
    run_step(s, key, node[!first], row->later, "in a partition");
    sim_run_until(s, healed_us);
    for (unsigned i = 0; i < 2; i++)
        run_step(s, key, node[i], row->after, "after a partition");
}

static void check_race(struct sim *s, unsigned key, struct step step)
{
    struct sent sent[RACERS];
    unsigned winners = 0;

    for (unsigned i = 0; i < RACERS; i++)
        send_request(s, key, (unsigned)rand_below(sim_rand(s), s->nodes), step.request, &sent[i]);
    for (unsigned i = 0; i < RACERS; i++)
        winners += strcmp(await_reply(s, &sent[i]), step.reply) == 0;
    if (winners != 1)
        sim_fail(s, "%s: \"%s\" has %u winners in a healthy cluster", s->key[key].name,
                 step.request, winners);
}

static void check_scripts_are_atomic(struct sim *s, unsigned key)
{
    run_step(s, key, 0, (struct step){"script incr,incr,incr,incr", ":4"}, "despite pauses");
    run_step(s, key, 1, (struct step){"script incr,refused", "-ERR"}, "despite pauses");
    run_step(s, key, 2, (struct step){"get", "$1 4"}, "after a refused script");
}

uint64_t relaxed_run(const struct sim_options *options)
{
    struct sim *s = command_start_cluster(options, pages_leaf_bytes(options->seed));
    unsigned first = (unsigned)rand_below(sim_rand(s), ROWS);
    unsigned rows = options->scene != NULL ? ROWS : ROWS_PER_SEED;

    check_scripts_are_atomic(s, ROWS + RACES);
    for (unsigned i = 0; i < RACES; i++)
        check_race(s, ROWS + i, races[i]);
    /* Three nodes have no two sides with a quorum. */
    for (unsigned i = first; s->nodes > 3 && i < first + rows; i++)
        check_row(s, i % ROWS, &table[i % ROWS]);
    return s->trace;
}

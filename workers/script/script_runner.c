/* EVAL, EVALSHA, FCALL and SCRIPT at the leader, and the commands that their scripts call. */
#include "workers/script/script_runner.h"
#include "workers/acl/acl_listing.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/fiber.h"
#include "base/number.h"
#include "core/available/update/update.h"
#include "core/catalog/catalog_library.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_evict.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/group/group_set.h"
#include "workers/acl/acl.h"
#include "workers/client/call.h"
#include "workers/script/script_predict.h"
#include "workers/script/script_shebang.h"
#include "workers/script/script_update.h"
#include "workers/script/script_vm.h"

#include <ctype.h>
#include <stdlib.h>

#define SLICE_US 1000
/* The slice in which a request misses a page is its last. It gets the time to find more of them. */
#define MISSED_SLICE_US 4000
/* A longer slice is a stall of the machine rather than the script's doing. */
#define SLICE_CHARGED_US 100000
/* An ordinary script computes for much less. */
#define LONG_US 10000
/* How often the time limit of a script on the background thread is checked. */
#define AWAY_CHECK_MS 10
/* A database waits so long for a script that is on its way to this worker. If that was in vain, it does not wait again soon. */
#define TEXT_WAIT_US  1000000
#define TEXT_PAUSE_US 10000000

#define KILLED(command) "ERR Script killed by user with " command " KILL; nothing was changed"
#define LIBRARY_MISSING                                                                            \
    "CLUSTERDOWN the leader has not received the function's library yet; nothing was changed"
#define OTHER_DATABASE    "ERR SELECT of another database is not allowed: a script covers one database"
#define TOO_MANY_MESSAGES "ERR the script publishes too much; nothing was changed or published"

/* What a published message counts against LIMIT_PUBSUB_SCRIPT, besides its bytes. */
#define MESSAGE_OVERHEAD 128

struct script_runner {
    const struct engine *engine;
    struct fiber *stack;
    struct script_vm *vm;
    struct buf rules;      /* of `user` */
    struct acl_user *user; /* NULL: it may do everything */
    struct buf text;       /* of a stored script that must be compiled */
    uint64_t no_wait_until_us;

    /* The current request. */
    const struct data_keyspace *keyspace;
    struct buf *effects;
    struct slice request;
    uint32_t flags;
    bool suspended, cancelled;
    struct resp_out *reply;
    int result;
    uint64_t slice_started_us, used_us;
    uint64_t waited_ns; /* suspended, and not running on the background thread */
    size_t published;   /* bytes */
    struct script_predictor predictor;

    /* The current script. */
    struct data_txn *txn; /* NULL outside EVAL, EVALSHA and SCRIPT */
    bool read_only;
    const char *command, *function; /* `function` is NULL unless FCALL has found it */
    struct script_shebang shebang;
    bool awaits_text;
    const struct update_script *update; /* in the available database; else NULL */
    char failure[SCRIPT_UPDATE_FAILURE];
};

/* Time. */

static const struct script_runner *running; /* NULL outside script_runner_resume() */

uint64_t script_runner_execution_ns(void)
{
    return clock_mono_ns() - (running != NULL ? running->waited_ns : 0);
}

/* In a script's command this runs on the interpreter's stack, which is then suspended with the request's. */
static void leave_stack(struct script_runner *r)
{
    if (r->update != NULL)
        update_script_yield(r->update, r->awaits_text || script_vm_is_away(r->vm));
    else
        fiber_pause(r->stack);
    r->slice_started_us = clock_mono_us();
}

static void suspend(struct script_runner *r)
{
    uint64_t since_ns = clock_mono_ns();

    leave_stack(r);
    r->waited_ns += clock_mono_ns() - since_ns;
}

static void charge(struct script_runner *r, uint64_t elapsed_us)
{
    r->used_us += elapsed_us < SLICE_CHARGED_US ? elapsed_us : SLICE_CHARGED_US;
}

static bool has_missed(const struct script_runner *r)
{
    return !r->cancelled && r->keyspace->will_undo != NULL &&
           r->keyspace->will_undo(r->keyspace->context);
}

/* Has a miss failed the transaction, so that the script's commands are only dry runs? */
static bool is_probing(const struct script_runner *r)
{
    return data_probe_is_allowed(r->txn) && has_missed(r);
}

static bool slice_is_over(const struct script_runner *r)
{
    uint64_t elapsed_us = clock_mono_us() - r->slice_started_us;

    return elapsed_us >= SLICE_US && (elapsed_us >= MISSED_SLICE_US || !has_missed(r));
}

static bool must_pause(void *arg)
{
    const struct script_runner *r = arg;

    return (r->txn->error != 0 && !is_probing(r)) || slice_is_over(r);
}

static void enforce_timeout(struct script_runner *r)
{
    /* A long script leaves its batch early, or each smaller batch would run it up to the limit. */
    if (r->used_us > r->engine->conf.script_timeout_ms * UINT64_C(1000) ||
        (r->update != NULL && r->update->in_batch && r->used_us >= LONG_US))
        data_script_fail(r->txn, -ERR_TIMEOUT, SCRIPT_TOO_LONG);
}

static bool pause_script(void *arg)
{
    struct script_runner *r = arg;
    uint64_t paused_us = clock_mono_us();
    bool away = script_vm_is_away(r->vm);

    charge(r, paused_us - r->slice_started_us);
    enforce_timeout(r);
    if (r->txn->error != 0)
        return false;
    if (script_vm_stays_on_loop(r->vm))
        group_set_expect_pause(r->engine->group_set);
    if (away) {
        leave_stack(r);
        charge(r, r->slice_started_us - paused_us);
    } else {
        suspend(r);
    }
    return r->txn->error == 0;
}

static void pause_if_due(void *arg)
{
    if (must_pause(arg))
        (void)pause_script(arg); /* the transaction keeps a failure */
}

/* Wait for the cleanup after the previous script, which is not charged to this one. False after a failure. */
static bool await_vm(struct script_runner *r)
{
    if (r->txn->error == 0 && script_vm_is_away(r->vm))
        charge(r, clock_mono_us() - r->slice_started_us);
    while (r->txn->error == 0 && script_vm_is_away(r->vm))
        suspend(r);
    return r->txn->error == 0;
}

/* The commands of a script. */

static const char *acl_refusal(const struct script_runner *r, const struct command *c,
                               uint32_t argc, const struct slice *argv)
{
    uint32_t bad;

    /* The rules of a request are those for its database, and name none. */
    switch (r->user != NULL ? acl_check(r->user, 0, c, argc, argv, &bad) : ACL_ALLOWED) {
    case ACL_ALLOWED:
        return NULL;
    case ACL_NO_COMMAND:
        return "ERR The user executing the script can't run this command or subcommand";
    case ACL_NO_KEY:
        return "ERR The user executing the script can't access at least one of the keys mentioned "
               "in the command arguments";
    default:
        return "ERR The user executing the script can't publish to the channel mentioned in the "
               "command";
    }
}

static const char *unsupported(const struct script_runner *r, const char *text)
{
    return r->txn->unsupported = text;
}

static const char *refusal(const struct script_runner *r, const struct command *c, uint32_t argc,
                           const struct slice *argv)
{
    if (c == NULL)
        return unsupported(r, "ERR Unknown Redis command called from script");
    if (!command_arity_ok(c, argc))
        return "ERR Wrong number of args calling Redis command from script";
    if (c->flags & CMD_NOSCRIPT)
        return "ERR This Redis command is not allowed from script";
    const char *denied = acl_refusal(r, c, argc, argv);

    if (denied != NULL)
        return denied;
    if (c->flags & (CMD_WRITE | CMD_PUBLISHES) && r->read_only)
        return "ERR Write commands are not allowed from read-only scripts.";
    bool may_flush = r->engine->conf.allow_flush ||
                     (data_config_evicts(&r->txn->state.config) && !r->txn->state.loading);

    return c->flags & CMD_FLUSHES && !may_flush ? unsupported(r, CALL_FLUSH_DISABLED) : NULL;
}

static void reply_time(uint64_t ms, struct resp_out *reply)
{
    char text[NUMBER_INT64_SIZE];

    resp_array(reply, 2);
    resp_bulk(reply, number_format_int64((int64_t)(ms / 1000), text));
    resp_bulk(reply, number_format_int64((int64_t)(ms % 1000 * 1000), text));
}

/* No replica has a script's writes yet. WAIT asks for one count, and WAITAOF for two. */
static void reply_wait(uint32_t counts, struct resp_out *reply)
{
    if (counts > 1)
        resp_array(reply, counts);
    for (uint32_t i = 0; i < counts; i++)
        resp_integer(reply, 0);
}

static void reply_select(const struct script_runner *r, struct slice index, struct resp_out *reply)
{
    const struct data_keyspace *keyspace = r->keyspace;
    int64_t n;

    if (!number_parse_int64(index, &n))
        resp_error(reply, DATA_NOT_INTEGER);
    else if (n < 0 || n >= keyspace->databases)
        resp_error(reply, "ERR DB index is out of range");
    else if (n != keyspace->database)
        resp_error(reply, unsupported(r, OTHER_DATABASE));
    else
        resp_ok(reply);
}

/* The group holds the message until the commit. The count is that of this moment. */
static void publish(struct script_runner *r, bool sharded, const struct slice *argv,
                    struct resp_out *reply)
{
    const char *error = pubsub_refusal(r->engine->pubsub, argv);
    int64_t count = error == NULL ? pubsub_count(r->engine->pubsub,
                                                 sharded ? PUBSUB_SHARD : PUBSUB_CHANNEL, argv[1])
                                  : -1;

    if (count < 0) {
        data_script_fail(r->txn, -ERR_DENIED, error != NULL ? error : CMD_PUBLISH_TOO_SLOW);
        return;
    }
    r->published += argv[1].len + argv[2].len + MESSAGE_OVERHEAD;
    if (r->published > LIMIT_PUBSUB_SCRIPT)
        data_script_fail(r->txn, -ERR_LIMIT, TOO_MANY_MESSAGES);
    else if (r->keyspace->emit != NULL)
        r->keyspace->emit(r->keyspace->context, sharded ? DATA_SPUBLISH : DATA_PUBLISH, argv[1],
                          argv[2]);
    resp_integer(reply, count);
}

static void inspect_subscriptions(const struct script_runner *r, const struct command *c,
                                  uint32_t argc, const struct slice *argv, struct resp_out *reply)
{
    const char *error = pubsub_inspect(r->engine->pubsub, PUBSUB_ALL_WORKERS,
                                       strchr(c->name, '|') + 1, argc, argv, reply);

    if (error != NULL)
        resp_error(reply, error);
}

/* After a miss, a key that is not in memory looks absent, and any other missing row fails the transaction. Either way the script
 * runs on, so that its pages are fetched together. */
static void call_data_command(struct script_runner *r, const struct command *c, uint32_t argc,
                              const struct slice *argv, struct resp_out *reply)
{
    struct data_txn *txn = r->txn;
    uint64_t absent_keys = txn->lookups.misses;

    /* An undo would not take back the renewal of a lease. */
    if (c->flags & CMD_COORDINATION && has_missed(r))
        data_txn_fail(txn, -ERR_COLD);
    bool found = txn->error != 0 ? data_probe_execute(txn, command_data(c), argc, argv, reply)
                                 : data_execute(txn, command_data(c), argc, argv, reply) == 0 &&
                                       txn->lookups.misses == absent_keys;

    if (found && r->flags & GROUP_HAS_MISSED)
        script_predict_learn(&r->predictor, c, argc, argv, reply);
    if (!has_missed(r))
        return;
    script_vm_discard(r->vm);
    if (!found && (txn->error == 0 || is_probing(r)))
        script_predict_reply(&r->predictor, c, argc, argv, reply);
}

static const char *call_command(void *arg, uint32_t argc, const struct slice *argv,
                                struct resp_out *reply)
{
    struct script_runner *r = arg;
    const struct command *c = command_lookup(argc, argv);
    size_t bytes = 0;

    /* A script can pass one long string thousands of times. */
    for (uint32_t i = 0; i < argc; i++)
        bytes += argv[i].len;
    if (!data_admit(r->txn, bytes) && !is_probing(r))
        return NULL;
    if (r->update != NULL && !script_update_admit(r->update, c, argc, argv, r->failure))
        return NULL;
    r->txn->unsupported = NULL;
    const char *error = refusal(r, c, argc, argv);

    r->txn->in_script = true;
    /* As in Redis, maxmemory does not stop a script that has begun to write. */
    if (error == NULL && (c->flags & (CMD_WRITE | CMD_DENYOOM)) == CMD_WRITE)
        r->txn->full = false;
    if (error != NULL)
        resp_error(reply, error);
    else if (c->flags & CMD_DATA)
        call_data_command(r, c, argc, argv, reply);
    else if (c->flags & CMD_SCRIPT_PING && argc == 1)
        resp_simple(reply, "PONG");
    else if (c->flags & CMD_SCRIPT_PING && argc == 2)
        resp_bulk(reply, argv[1]);
    else if (c->flags & CMD_PUBLISHES)
        publish(r, c->flags & CMD_SHARDED, argv, reply);
    else if (c->flags & CMD_PUBSUB)
        inspect_subscriptions(r, c, argc, argv, reply);
    else if (c->flags & CMD_SCRIPT_INFO)
        r->engine->script_info(r->engine, r->keyspace->database, argc, argv, reply);
    else if (c->flags & CMD_SCRIPT_TIME)
        reply_time(r->txn->state.time_ms, reply);
    else if (c->flags & CMD_SCRIPT_WAIT)
        reply_wait(argc - 2, reply);
    else if (c->flags & CMD_SELECTS)
        reply_select(r, argv[1], reply);
    else
        resp_error(reply, unsupported(r, "ERR This Redis command is not allowed from script"));
    r->txn->in_script = false;
    return r->txn->unsupported;
}

static int allows(void *arg, uint32_t argc, const struct slice *argv)
{
    const struct command *c = command_lookup(argc, argv);

    return c == NULL || !command_arity_ok(c, argc) ? -1 : acl_refusal(arg, c, argc, argv) == NULL;
}

/* EVAL, EVALSHA and SCRIPT. */

static void run_in_vm(struct script_runner *r, const struct script_run *run, struct resp_out *reply)
{
    const struct script_env env = {r,
                                   call_command,
                                   allows,
                                   must_pause,
                                   pause_script,
                                   r->keyspace->random_bits(r->keyspace->context),
                                   r->engine->conf.script_memory,
                                   data_reply_limit(r->txn),
                                   r->keyspace->remote != NULL};

    enum script_end end = await_vm(r) ? script_vm_run(r->vm, &env, run, reply) : SCRIPT_STOPPED;

    if (end == SCRIPT_NO_MEMORY)
        data_script_fail(r->txn, -ERR_LIMIT, SCRIPT_TOO_BIG);
    if (end == SCRIPT_REFUSED)
        data_script_fail(r->txn, -ERR_DENIED, script_vm_refusal(r->vm));
}

static bool take_shebang(struct script_runner *r, struct slice *text, struct resp_out *reply)
{
    bool valid = script_shebang_take(text, &r->shebang, reply);

    r->read_only |= r->shebang.no_writes;
    return valid;
}

/* The client's worker has put the script into the catalog, where its name is found faster than it is computed. */
static bool load_by_text(struct script_runner *r, struct slice text, char sha[SCRIPT_SHA_TEXT + 1],
                         struct script_run *run, struct resp_out *reply)
{
    const struct catalog_script *known = catalog_find_text(r->engine->scripts.catalog, text);

    if (known != NULL)
        number_format_hex(slice_of(known->reference.name.b, CATALOG_NAME_BYTES), sha);
    else
        script_vm_sha(text, pause_if_due, r, sha);
    run->body = text;
    return take_shebang(r, &run->body, reply);
}

/* A flush of the catalog hides the rows. A script that is found enters the catalog, and so reaches the other databases. */
static bool find_in_rows(struct script_runner *r, const char *sha, struct slice *text)
{
    struct catalog *catalog = r->engine->scripts.catalog;
    struct slice hex = slice_of(sha, SCRIPT_SHA_TEXT);
    struct catalog_name name;

    if (catalog_flushed_databases(catalog) >> r->keyspace->database & 1 ||
        !data_script_get(r->txn, hex, text))
        return false;
    if (number_parse_hex(hex, name.b, sizeof name.b) && catalog_find(catalog, &name) == NULL)
        (void)catalog_add(catalog, &name, *text, CATALOG_FROM_ROW, r->engine->wall_ms);
    return true;
}

/* Wait a moment. False if the time is up. */
static bool await_text(struct script_runner *r, uint64_t deadline_us)
{
    if (r->slice_started_us > deadline_us)
        r->no_wait_until_us = r->slice_started_us + TEXT_PAUSE_US;
    if (r->slice_started_us < r->no_wait_until_us)
        return false;
    r->awaits_text = true;
    suspend(r);
    r->awaits_text = false;
    return true;
}

/* A request can overtake its script. The timestamps tell that apart from a script that was flushed or evicted meanwhile. */
static bool find_in_catalog(struct script_runner *r, const struct catalog_reference *wanted,
                            struct slice *text)
{
    const struct catalog *catalog = r->engine->scripts.catalog;
    uint32_t database = r->keyspace->database;
    uint64_t deadline_us = r->slice_started_us + TEXT_WAIT_US;

    while (r->txn->error == 0) {
        const struct catalog_script *script = catalog_find(catalog, &wanted->name);
        bool live = catalog_is_live(catalog, wanted, database);

        if (script != NULL) {
            *text = script->text;
            return live || catalog_is_live(catalog, &script->reference, database);
        }
        if (!live || !await_text(r, deadline_us))
            break;
    }
    return false;
}

/* `name` has one of the forms of workers/catalog/scripts.h. *text is valid until the next pause or row access. */
static bool find(struct script_runner *r, struct slice name, char sha[SCRIPT_SHA_TEXT + 1],
                 struct slice *text)
{
    struct catalog_reference reference;

    if (catalog_unpack_reference(name, &reference)) {
        number_format_hex(slice_of(reference.name.b, CATALOG_NAME_BYTES), sha);
        return find_in_catalog(r, &reference, text) ||
               (r->txn->error == 0 && find_in_rows(r, sha, text));
    }
    if (name.len != SCRIPT_SHA_TEXT)
        return false;
    for (size_t i = 0; i < SCRIPT_SHA_TEXT; i++)
        sha[i] = (char)tolower(name.data[i]);
    sha[SCRIPT_SHA_TEXT] = '\0';
    return find_in_rows(r, sha, text);
}

/* The text can move during a pause. */
static void keep_body(struct script_runner *r, struct script_run *run)
{
    if (script_vm_has(r->vm, run)) {
        run->body.data = NULL;
        return;
    }
    if (buf_append(&r->text, run->body.data, run->body.len) != 0)
        data_script_fail(r->txn, -ERR_NOMEM, SCRIPT_TOO_BIG);
    run->body = buf_slice(&r->text);
}

static bool load_by_name(struct script_runner *r, struct slice name, char sha[SCRIPT_SHA_TEXT + 1],
                         struct script_run *run, struct resp_out *reply)
{
    if (!await_vm(r))
        return false;
    if (!find(r, name, sha, &run->body)) {
        resp_error(reply, "NOSCRIPT No matching script. Please use EVAL.");
        return false;
    }
    if (!take_shebang(r, &run->body, reply))
        return false;
    keep_body(r, run);
    return true;
}

/* A script with a shebang is admitted or refused as a whole. */
static void run_admitted(struct script_runner *r, const struct script_run *run,
                         struct resp_out *reply)
{
    bool full = r->txn->full;

    if (full && r->shebang.present && !r->shebang.allows_oom && !r->read_only) {
        resp_error(reply, DATA_OOM);
        return;
    }
    r->txn->full &= !r->shebang.allows_oom;
    run_in_vm(r, run, reply);
    r->txn->full = full;
}

/* False after an error reply. */
static bool take_arguments(uint32_t argc, const struct slice *argv, const char *not_integer,
                           struct script_run *run, struct resp_out *reply)
{
    int64_t keys = 0;
    const char *error = !number_parse_int64(argv[2], &keys) ? not_integer
                        : keys > argc - 3
                            ? "ERR Number of keys can't be greater than number of args"
                        : keys < 0 ? "ERR Number of keys can't be negative"
                                   : NULL;

    if (error != NULL)
        resp_error(reply, error);
    run->keys = (uint32_t)keys;
    run->argc = argc - 3;
    run->argv = argv + 3;
    return error == NULL;
}

static void eval(struct script_runner *r, bool by_name, uint32_t argc, const struct slice *argv,
                 struct resp_out *reply)
{
    char sha[SCRIPT_SHA_TEXT + 1];
    struct script_run run = {.name = sha};

    if (take_arguments(argc, argv, DATA_NOT_INTEGER, &run, reply) &&
        (by_name ? load_by_name(r, argv[1], sha, &run, reply)
                 : load_by_text(r, argv[1], sha, &run, reply)))
        run_admitted(r, &run, reply);
    buf_free(&r->text);
}

/* `name` has the form of workers/catalog/scripts.h. The results are valid until the next pause. */
static const struct catalog_register *find_function(struct script_runner *r, struct slice name,
                                                    struct catalog_function *f)
{
    const struct catalog *catalog = r->engine->scripts.catalog;
    struct slice library;
    uint64_t timestamp;

    if (!varint_take(&name, &timestamp) || !varint_take_string(&name, &library) || !await_vm(r))
        return NULL;
    for (uint64_t deadline_us = r->slice_started_us + TEXT_WAIT_US; r->txn->error == 0;) {
        const struct catalog_register *own =
            catalog_register_find(catalog, CATALOG_LIBRARY, library);

        if (own != NULL && own->timestamp >= timestamp)
            return catalog_library_find(catalog, name, f);
        if (!await_text(r, deadline_us))
            data_script_fail(r->txn, -ERR_TIMEOUT, LIBRARY_MISSING);
    }
    return NULL;
}

static void fcall(struct script_runner *r, uint32_t argc, const struct slice *argv,
                  struct resp_out *reply)
{
    char name[CATALOG_REGISTER_NAME_MAX + 1], library_name[CATALOG_REGISTER_NAME_MAX];
    struct script_run run = {.name = name};
    struct catalog_function f;
    const struct catalog_register *library = find_function(r, argv[1], &f);

    if (library == NULL) {
        resp_error(reply, "ERR Function not found");
        return;
    }
    run.body = catalog_library_of(library->value).code;
    if (!take_arguments(argc, argv, "ERR Bad number of keys provided", &run, reply) ||
        !script_shebang_take_library(&run.body, &run.library, reply))
        return;
    r->shebang = (struct script_shebang){true, f.flags & CATALOG_FUNCTION_NO_WRITES,
                                         f.flags & CATALOG_FUNCTION_ALLOW_OOM};
    if (r->read_only && !r->shebang.no_writes) {
        resp_error(reply, "ERR Can not execute a script with write flag using *_ro command.");
        return;
    }
    r->read_only = r->shebang.no_writes;
    memcpy(name, f.name.data, f.name.len);
    name[f.name.len] = '\0';
    run.library.data = memcpy(library_name, run.library.data, run.library.len);
    run.generation = catalog_register_usage(r->engine->scripts.catalog, CATALOG_LIBRARY).position;
    keep_body(r, &run);
    r->function = name;
    run_admitted(r, &run, reply);
    r->function = NULL;
    buf_free(&r->text);
}

static void script(struct script_runner *r, uint32_t argc, const struct slice *argv,
                   struct resp_out *reply)
{
    char sha[SCRIPT_SHA_TEXT + 1];
    struct slice text;

    /* A worker of release 0.5.0 sends LOAD and FLUSH here while it does not know every member's version. */
    if (!data_call_is(argv[1], "exists")) {
        resp_error(reply, "TRYAGAIN this node has not heard from every member yet");
        return;
    }
    resp_array(reply, argc - 2);
    for (uint32_t i = 2; i < argc; i++)
        resp_integer(reply, argv[i].len == CATALOG_REFERENCE_BYTES || find(r, argv[i], sha, &text));
}

static bool run_command(void *arg, struct data_txn *txn, uint32_t argc, const struct slice *argv,
                        struct resp_out *reply)
{
    struct script_runner *r = arg;
    const struct command *c = command_lookup(argc, argv);

    if (c == NULL || !(c->flags & CMD_SCRIPT) || !command_arity_ok(c, argc))
        return false;
    r->txn = txn;
    r->read_only = !(r->flags & GROUP_WRITE) || c->flags & CMD_READONLY;
    r->command = c->name;
    if (c->key_flags & KEY_VIA_FUNCTION)
        fcall(r, argc, argv, reply);
    else if (command_is_sub(c))
        script(r, argc, argv, reply);
    else
        eval(r, c->flags & CMD_BY_SHA, argc, argv, reply);
    r->txn = NULL;
    return true;
}

/* Requests. */

static bool take_user(struct script_runner *r, struct slice rules)
{
    if (slice_equal(rules, buf_slice(&r->rules)))
        return true;
    acl_user_unref(r->user);
    buf_clear(&r->rules);
    r->user = rules.len > 0 ? acl_user_new(slice_str("script"), 0) : NULL;
    bool valid =
        (rules.len == 0 || r->user != NULL) && buf_append(&r->rules, rules.data, rules.len) == 0;

    if (valid && rules.len > 0)
        valid = acl_user_apply_text(r->user, rules, &(struct slice){0}) == NULL;
    if (!valid) {
        acl_user_unref(r->user);
        r->user = NULL;
        buf_clear(&r->rules);
    }
    return valid;
}

static bool take_rules(struct script_runner *r, struct slice *request)
{
    struct slice rules;

    return varint_take_string(request, &rules) && take_user(r, rules);
}

static bool may_write_key(void *arg, uint32_t argc, const struct slice *argv, struct slice key)
{
    const struct script_runner *r = arg;

    return acl_check_write(r->user, 0, command_lookup(argc, argv), argc, argv, key);
}

static bool is_confined(void *arg, uint32_t argc, const struct slice *argv)
{
    const struct script_runner *r = arg;

    return r->user != NULL &&
           !acl_check_every_key(r->user, 0, command_lookup(argc, argv), argc, argv);
}

static bool may_list_key(void *arg, uint32_t argc, const struct slice *argv, struct slice key)
{
    const struct script_runner *r = arg;
    struct acl_listing listing = acl_listing_of(r->user, 0, command_lookup(argc, argv), argc, argv);

    return acl_listing_shows(&listing, r->user, key);
}

static void run_request(void *arg)
{
    struct script_runner *r = arg;
    const struct data_request_extension scripts = {
        r, run_command, r->user != NULL ? may_write_key : NULL, is_confined,
        r->user != NULL ? may_list_key : NULL};

    r->result =
        data_request_execute_with(r->keyspace, r->effects, r->request, r->flags & GROUP_WRITE,
                                  r->reply, r->flags & GROUP_SCRIPT ? &scripts : NULL);
    script_predict_clear(&r->predictor);
}

struct script_runner *script_runner_new(const struct engine *engine, int wake_fd)
{
    struct script_runner *r = calloc(1, sizeof *r);

    if (r == NULL)
        return NULL;
    r->engine = engine;
    r->vm = script_vm_new(wake_fd);
    r->stack = fiber_new(run_request, r);
    if (r->vm != NULL && r->stack != NULL)
        return r;
    script_runner_free(r);
    return NULL;
}

void script_runner_free(struct script_runner *r)
{
    if (r->vm != NULL)
        script_vm_free(r->vm);
    fiber_free(r->stack);
    acl_user_unref(r->user);
    buf_free(&r->rules);
    free(r);
}

int script_runner_start(struct script_runner *r, const struct data_keyspace *keyspace,
                        struct buf *effects, struct slice request, uint32_t flags,
                        struct resp_out *reply)
{
    if (flags & GROUP_SCRIPT && !take_rules(r, &request)) {
        resp_error(reply, "ERR the leader cannot apply this user's ACL rules; nothing was changed");
        return -ERR_FORMAT;
    }
    r->keyspace = keyspace;
    r->effects = effects;
    r->request = request;
    r->flags = flags;
    r->published = 0;
    r->reply = reply;
    r->used_us = r->waited_ns = 0;
    r->slice_started_us = clock_mono_us();
    return script_runner_resume(r, false);
}

void script_runner_run_update(struct script_runner *r, struct update_script *script)
{
    struct slice command = script->command;
    struct buf argv = {0};
    uint32_t argc;

    ASSERT(script_runner_is_idle(r));
    r->update = script;
    r->keyspace = script->txn->keyspace;
    r->flags = GROUP_WRITE;
    r->used_us = 0;
    r->slice_started_us = clock_mono_us();
    if (!take_user(r, script->rules) || data_request_take_command(&command, &argv, &argc) != 0 ||
        !run_command(r, script->txn, argc, (const void *)buf_head(&argv), script->reply))
        data_txn_fail(script->txn, -ERR_FORMAT);
    script->used_us = clock_mono_us() - r->slice_started_us;
    r->update = NULL;
    buf_free(&argv);
}

int script_runner_resume(struct script_runner *r, bool cancel)
{
    r->cancelled = cancel;
    if (cancel && r->txn != NULL)
        data_script_fail(r->txn, -ERR_CLOSED, SCRIPT_TOO_LONG);
    running = r;
    r->suspended = !fiber_enter(r->stack);
    running = NULL;
    return r->suspended ? GROUP_SUSPENDED : r->result;
}

bool script_runner_describe_function(const struct script_runner *r, struct buf *out)
{
    buf_clear(out);
    return r->function != NULL && buf_append_varint(out, r->used_us / 1000) == 0 &&
           buf_append_string(out, slice_str(r->command)) == 0 &&
           buf_append(out, r->function, strlen(r->function)) == 0;
}

bool script_runner_kill(struct script_runner *r, bool only_functions)
{
    if (r->txn == NULL || (only_functions && r->function == NULL))
        return false;
    data_script_fail(r->txn, -ERR_TIMEOUT, only_functions ? KILLED("FUNCTION") : KILLED("SCRIPT"));
    return true;
}

bool script_runner_is_long(const struct script_runner *r)
{
    return r->txn != NULL && r->used_us >= LONG_US;
}

size_t script_runner_bytes(const struct script_runner *r)
{
    return r->txn != NULL ? script_vm_allowance(r->vm) + r->text.capacity : 0;
}

bool script_runner_is_idle(const struct script_runner *r)
{
    return !r->suspended && r->update == NULL && !script_vm_is_away(r->vm);
}

int script_runner_pause(struct script_runner *r)
{
    if (!slice_is_over(r))
        return 0;
    if (r->txn != NULL)
        (void)pause_script(r); /* the transaction keeps a failure */
    else
        suspend(r);
    return r->cancelled ? -ERR_CLOSED : DATA_PAUSED;
}

/* A script that waits in each command never ends a slice, so its time limit is checked here too. */
int script_runner_suspend(struct script_runner *r)
{
    if (r->cancelled)
        return -ERR_CLOSED;
    uint64_t paused_us = clock_mono_us();

    if (r->txn != NULL) {
        charge(r, paused_us - r->slice_started_us);
        enforce_timeout(r);
    }
    suspend(r);
    if (r->txn != NULL && r->keyspace->remote == NULL)
        charge(r, r->slice_started_us - paused_us);
    return r->cancelled ? -ERR_CLOSED : DATA_PAUSED;
}

uint64_t script_runner_due_ms(const struct script_runner *r)
{
    if (r->awaits_text)
        return r->slice_started_us / 1000 + 1;
    return r->txn != NULL && script_vm_is_away(r->vm) ? r->slice_started_us / 1000 + AWAY_CHECK_MS
                                                      : 0;
}

/* The data commands of core/command/command.def, their dispatch, and argument helpers. Pure. */
#include "core/linearizable/data/data_call.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "base/real.h"
#include "core/command/command_table.h"
#include "core/limits.h"
#include "core/linearizable/data/data_evict.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/data/data_shard.h"

#define NOT_ALONE                                                                                  \
    "ERR a sharded database allows no leases, locks or revisions in a transaction or script; "     \
    "nothing was changed"

#define LONG_KEY "ERR key exceeds maximum allowed size (65536 bytes)"
static_assert(LIMIT_KEY == 65536, "texts");

/* By line of the table. The leader's argument of CMD_FILTERS_KEYS counts toward the arity. */
static const struct data_command commands[] = {
#define X(name, run, data, arity, flags, first, last, step, ...)                                   \
    {name,  data, flags, (arity) - !!((flags)&CMD_FILTERS_KEYS), ((flags)&CMD_WRITE) != 0,         \
     first, last, step},
#include "core/command/command.def"
#undef X
};

void data_cmd_none(struct data_call *call)
{
    (void)call;
    UNREACHABLE();
}

const struct data_command *data_command_at(size_t line)
{
    return line < sizeof commands / sizeof *commands && commands[line].flags & CMD_DATA
               ? &commands[line]
               : NULL;
}

const struct data_command *data_command_lookup(uint32_t argc, const struct slice *argv)
{
    int line = command_table_find(argv[0]);

    if (line >= 0 && commands[line].flags & CMD_CONTAINER && argc > 1)
        line = command_table_find_sub(commands[line].name, argv[1]);
    return line >= 0 ? data_command_at((size_t)line) : NULL;
}

static bool is_key(const struct data_command *command, uint32_t i)
{
    int64_t position = i;

    return command->key_step > 0 && !(command->flags & CMD_CHECKS_KEY) &&
           position >= command->first_key &&
           (command->last_key < 0 || position <= command->last_key) &&
           (position - command->first_key) % command->key_step == 0;
}

static bool check(struct data_call *call)
{
    const struct data_command *command = call->command;
    uint32_t argc = call->argc;

    if (command->arity > 0 ? argc != (uint32_t)command->arity : argc < (uint32_t)-command->arity)
        return data_call_wrong_arity(call);
    for (uint32_t i = 1; i < argc; i++) {
        size_t len = call->argv[i].len;

        if (len <= LIMIT_KEY)
            continue;
        if (is_key(command, i))
            return data_call_check_key(call, i);
        uint32_t most = command->flags & CMD_LARGE_VALUES ? data_txn_string_limit(call->txn)
                                                          : data_txn_element_limit(call->txn);

        if (len > most)
            return data_call_limit(call, data_txn_size_error(most));
    }
    return true;
}

/* Locks and leases do not count toward maxmemory. A waiter was admitted when it began to wait. */
static bool has_room(struct data_call *call)
{
    if ((call->command->flags & (CMD_DENYOOM | CMD_COORDINATION)) != CMD_DENYOOM ||
        data_call_is_woken(call))
        return true;
    /* A FLUSHDB or a new maxmemory may be acknowledged, and still be prepared in this shard. */
    if (!data_shard_use_scripts(call->txn))
        return false;
    /* As in Redis, a transaction is refused as a whole, and a script may catch the error. */
    if (!call->txn->in_script)
        data_script_fail(call->txn, -ERR_DENIED, DATA_OOM);
    return data_call_error(call, DATA_OOM);
}

/* An import would overwrite a client's write, or delete it with the next snapshot. */
static bool passes_import(struct data_call *call)
{
    struct data_txn *txn = call->txn;
    bool is_client = data_state_is_importing(&txn->state) && !txn->imports;

    txn->hides_expired = is_client;
    if (!is_client || !call->command->writes || data_call_runs_in_import(call->command->flags))
        return true;
    /* The end of the import may be acknowledged, and still be prepared in this shard. */
    if (!data_shard_use_scripts(txn))
        return false;
    if (!txn->in_script)
        data_script_fail(txn, -ERR_DENIED, DATA_IMPORTING);
    return data_call_error(call, DATA_IMPORTING);
}

enum { FEW_ARGUMENTS = 64 };

int data_execute(struct data_txn *txn, const struct data_command *command, uint32_t argc,
                 const struct slice *argv, struct resp_out *reply)
{
    struct data_call call = {txn, command, argc, argv, reply};
    size_t reply_start = buf_len(&reply->buf);

    ASSERT(txn->keyspace != NULL && argc > 0);
    if (txn->state.loading && !(command->flags & (CMD_FLUSHES | CMD_SETTINGS)))
        data_script_fail(txn, -ERR_BUSY, DATA_LOADING);
    if (txn->guarded && command->flags & CMD_COORDINATION && txn->state.shard_bits != 0 &&
        (!txn->alone || txn->in_script))
        data_script_fail(txn, -ERR_DENIED, NOT_ALONE);
    if (txn->error != 0)
        return txn->error;
    struct data_growth before = txn->growth;

    data_txn_start_command(txn);
    if (argc > FEW_ARGUMENTS)
        data_txn_expect(txn, argc / 2);
    txn->command_reply = reply;
    txn->reads = command->flags & CMD_READONLY;
    if (txn->error == 0 && check(&call) &&
        (txn->state.config.import.until_ms == 0 || passes_import(&call)) &&
        (!txn->full || has_room(&call)))
        command->run(&call);
    if (command->flags & (CMD_WRITE | CMD_KEYSPACE | CMD_COORDINATION)) {
        if (txn->declares_dependencies)
            txn->declares_dependencies = false;
        else
            data_txn_depend(txn, DATA_DEPENDS_ON_LOG);
    }
    if (txn->lookahead == &txn->elements.lookahead)
        data_lookahead_end(txn, txn->lookahead);
    txn->command_reply = NULL;
    txn->reads = false;
    txn->held = 0;
    /* PFCOUNT stores its result in the string, and is still a read. */
    if (!command->writes) {
        txn->growth.stored = before.stored;
        txn->growth.stored_bytes = before.stored_bytes;
    }
    if (reply->failed)
        data_txn_fail(txn, -ERR_NOMEM);
    if (txn->error != 0)
        buf_truncate(&reply->buf, reply_start);
    ASSERT(txn->error != 0 || buf_len(&reply->buf) > reply_start);
    return txn->error;
}

static void probe_elements(struct data_txn *txn, const void *lookahead)
{
    const struct data_elements *e = lookahead;
    const struct data_call *call = e->call;
    struct slice argv[DATA_PROBE_ARGUMENTS];

    if (e->first + e->words > DATA_PROBE_ARGUMENTS)
        return;
    memcpy(argv, call->argv, e->first * sizeof *argv);
    /* COMMAND key ... FIELDS numfields field ... */
    if (e->first >= 4 && data_call_is(argv[e->first - 2], "fields"))
        argv[e->first - 1] = slice_str("1");
    for (uint32_t i = e->at + e->words; i + e->words <= call->argc && data_probe_is_allowed(txn);
         i += e->words) {
        memcpy(argv + e->first, call->argv + i, e->words * sizeof *argv);
        data_probe_command(txn, call->command, e->first + e->words, argv);
    }
}

uint32_t data_call_begin_elements(const struct data_call *call, uint32_t first, uint32_t words)
{
    struct data_elements *e = &call->txn->elements;

    if (first + words >= call->argc)
        return first;
    if (call->txn->lookahead != &e->lookahead)
        data_lookahead_begin(call->txn, &e->lookahead, probe_elements);
    e->call = call;
    e->first = e->at = first;
    e->words = words;
    return first;
}

bool data_call_is(struct slice argument, const char *word)
{
    size_t i = 0;

    for (; i < argument.len && word[i] != '\0'; i++) {
        uint8_t c = argument.data[i];

        if ((c >= 'A' && c <= 'Z' ? c | 0x20 : c) != word[i])
            return false;
    }
    return i == argument.len && word[i] == '\0';
}

bool data_call_error(struct data_call *call, const char *text)
{
    resp_error(call->reply, text);
    return false;
}

bool data_call_limit(struct data_call *call, const char *text)
{
    if (!call->txn->alone || call->txn->in_script)
        data_script_fail(call->txn, -ERR_DENIED, text);
    return data_call_error(call, text);
}

bool data_call_unsupported(struct data_call *call, const char *text)
{
    call->txn->unsupported = text;
    return call->txn->in_script ? data_call_error(call, text) : data_call_limit(call, text);
}

bool data_call_wrong_arity(struct data_call *call)
{
    resp_errorf(call->reply, "ERR wrong number of arguments for '%s' command", call->command->name);
    return false;
}

bool data_call_integer(struct data_call *call, uint32_t i, int64_t *value)
{
    ASSERT(i < call->argc);
    return number_parse_int64(call->argv[i], value) || data_call_error(call, DATA_NOT_INTEGER);
}

bool data_call_integer_in(struct data_call *call, uint32_t i, int64_t min, int64_t max,
                          const char *error, int64_t *value)
{
    ASSERT(i < call->argc);
    if (!number_parse_int64(call->argv[i], value))
        return data_call_error(call, error != NULL ? error : DATA_NOT_INTEGER);
    if (*value >= min && *value <= max)
        return true;
    if (error != NULL)
        return data_call_error(call, error);
    resp_errorf(call->reply, "ERR value is out of range, value must between %lld and %lld",
                (long long)min, (long long)max);
    return false;
}

bool data_call_timeout(struct data_call *call, uint32_t i, int64_t *timeout_ms)
{
    real_t seconds;

    if (!real_parse(call->argv[i], &seconds))
        return data_call_error(call, "ERR timeout is not a float or out of range");
    real_t ms = real_multiply(seconds, 1000);
    if (ms <= -1)
        return data_call_error(call, "ERR timeout is negative");
    if (ms >= (real_t)(INT64_MAX - (int64_t)call->txn->state.time_ms))
        return data_call_error(call, "ERR timeout is out of range");
    *timeout_ms = (int64_t)ms;
    *timeout_ms += ms > (real_t)*timeout_ms;
    return true;
}

bool data_call_timeout_ms(struct data_call *call, uint32_t i, int64_t *timeout_ms)
{
    if (!number_parse_int64(call->argv[i], timeout_ms))
        return data_call_error(call, "ERR timeout is not an integer or out of range");
    return *timeout_ms >= 0 || data_call_error(call, "ERR timeout is negative");
}

bool data_call_revision(struct data_call *call, uint32_t i, uint64_t *revision)
{
    int64_t number;

    if (!data_call_integer_in(call, i, 0, INT64_MAX,
                              "ERR a revision must be an integer, 0 or higher", &number))
        return false;
    *revision = (uint64_t)number;
    if (*revision <= call->txn->state.revision)
        return true;
    resp_errorf(call->reply, "ERR revision %lld is in the future: this database is at %llu",
                (long long)number, (unsigned long long)call->txn->state.revision);
    return false;
}

bool data_call_coordinates(struct data_call *call)
{
    return call->txn->keyspace->leader != NULL ||
           data_call_error(call, "ERR this command needs a linearizable database");
}

bool data_call_check_key(struct data_call *call, uint32_t i)
{
    return call->argv[i].len <= LIMIT_KEY || data_call_limit(call, LONG_KEY);
}

bool data_call_check_type(struct data_call *call, const struct data_key *key, enum data_type type)
{
    return !key->stored || key->head.type == type || data_call_error(call, DATA_WRONG_TYPE);
}

bool data_call_lookup(struct data_call *call, uint32_t i, enum data_type type, struct data_key *key)
{
    ASSERT(i < call->argc);
    if (call->command->writes)
        data_key_lookup(call->txn, call->argv[i], key);
    else
        data_key_read(call->txn, call->argv[i], key);
    return data_call_check_type(call, key, type);
}

void data_call_note_read(struct data_call *call, const struct data_key *key)
{
    if (call->command->writes)
        data_key_note_read(call->txn, key);
}

static int64_t from_start(int64_t len, int64_t index)
{
    if (index >= 0)
        return index;
    return index < -len ? 0 : len + index;
}

bool data_call_clamp_range(int64_t len, int64_t *start, int64_t *end)
{
    *start = from_start(len, *start);
    *end = from_start(len, *end);
    if (*end >= len)
        *end = len - 1;
    return *start <= *end;
}

bool data_call_expiry(struct data_call *call, uint32_t i, enum data_time_unit unit, bool positive,
                      int64_t *expiry_ms)
{
    ASSERT(i < call->argc);
    int rc = data_options_time(call->argv[i], unit, positive, call->txn->state.time_ms, expiry_ms);

    if (rc == -ERR_FORMAT)
        data_call_error(call, DATA_NOT_INTEGER);
    else if (rc != 0)
        resp_errorf(call->reply, "ERR invalid expire time in '%s' command", call->command->name);
    return rc == 0;
}

void data_call_set_expiry(struct data_call *call, struct data_key *key, int64_t expiry_ms)
{
    ASSERT(key->stored);
    if (expiry_ms <= (int64_t)data_key_expiry_time(call->txn)) {
        data_key_note_removal(call->txn, key);
        data_key_delete(call->txn, key);
        data_key_notify(call->txn, 'g', "del", key->name);
        return;
    }
    key->head.expiry_ms = (uint64_t)expiry_ms;
    data_key_save(call->txn, key);
    data_key_notify(call->txn, 'g', "expire", key->name);
}

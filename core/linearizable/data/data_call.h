/* One running command: its arguments, its reply, and the helpers that handlers share. Private to
 * the commands. A helper that returns false has written Redis's error reply, unless it says otherwise.
 *
 * A handler validates everything before its first write, because a command error undoes nothing.
 * The order of its checks follows Redis 7.0, which decides the error when several apply. */
#ifndef CLOCKWISE_CORE_DATA_DATA_CALL_H
#define CLOCKWISE_CORE_DATA_DATA_CALL_H

#include "core/command/command_table.h"
#include "core/linearizable/data/data_key.h"
#include "core/linearizable/data/data_options.h"

#define DATA_SHARD_RANGE  "ERR the database has no shard with this number"
#define DATA_SYNTAX_ERROR "ERR syntax error"
#define DATA_NOT_INTEGER  "ERR value is not an integer or out of range"
#define DATA_NOT_POSITIVE "ERR value is out of range, must be positive"
#define DATA_NOT_FLOAT    "ERR value is not a valid float"
#define DATA_TOO_MUCH                                                                              \
    "ERR the command or transaction reads or writes too much; nothing was changed. "               \
    "Split it up, or read in pages with SCAN, HSCAN, SSCAN, ZSCAN or a range"
#define DATA_WRONG_TYPE "WRONGTYPE Operation against a key holding the wrong kind of value"
#define DATA_IMPORTING                                                                             \
    "READONLY clockwise import is filling this database: wait for it, or end it with Ctrl-C. If "  \
    "it has stopped, run clockwise import --end"

/* Does a write with these flags run while an import fills the database? Flushes, settings and the import's own commands do, and
 * holders can keep or release their locks. */
static inline bool data_call_runs_in_import(uint64_t flags)
{
    return flags & (CMD_FLUSHES | CMD_SETTINGS) ||
           (flags & CMD_FREES && flags & (CMD_ADMIN | CMD_COORDINATION));
}

#define DATA_LOADING                                                                               \
    "LOADING this database is being restored from a backup; if that was interrupted, run "         \
    "clockwise restore again"

struct data_call {
    struct data_txn *txn;
    const struct data_command *command;
    uint32_t argc;
    const struct slice *argv;
    struct resp_out *reply;
};

#define X(name, run, handler, ...) void handler(struct data_call *call);
#include "core/command/command.def"
#undef X

/* Loop over the keys or members that a command's arguments end with, until the transaction fails. Each has `words` arguments.
 * After a miss, the command gets a dry run with each later one alone (data_probe.h). */
#define DATA_FOR_ELEMENTS(i, call, first, words)                                                   \
    for (uint32_t i = data_call_begin_elements(call, first, words);                                \
         data_call_has_element(call, i); (i) += (words))

/* Returns `first`. The lookahead lasts until the command ends. */
uint32_t data_call_begin_elements(const struct data_call *call, uint32_t first, uint32_t words);

static inline bool data_call_has_element(const struct data_call *call, uint32_t i)
{
    call->txn->elements.at = i;
    return i < call->argc && call->txn->error == 0;
}

/* Does the argument equal `word`, which is in lower case? Ignores case and writes no reply. */
bool data_call_is(struct slice argument, const char *word);

/* Write an error reply. Returns false. */
bool data_call_error(struct data_call *call, const char *text);

/* The same for a limit that Redis does not have. Programs do not expect such an error halfway, so it fails a whole transaction or
 * script. The text must be static. */
bool data_call_limit(struct data_call *call, const char *text);

/* Likewise for a feature that only Redis has. A script may catch this error, because libraries probe for features. */
bool data_call_unsupported(struct data_call *call, const char *text);

bool data_call_wrong_arity(struct data_call *call);

/* Takes the result of a parser of data_options.h. */
static inline bool data_call_accept(struct data_call *call, const char *error)
{
    return error == NULL || data_call_error(call, error);
}

/* Parse argument i as a signed 64-bit integer. */
bool data_call_integer(struct data_call *call, uint32_t i, int64_t *value);

/* The same within a range. `error` replaces both of Redis's usual errors, unless it is NULL. */
bool data_call_integer_in(struct data_call *call, uint32_t i, int64_t min, int64_t max,
                          const char *error, int64_t *value);

/* Parse the timeout of a blocking command, in seconds. 0 means none. */
bool data_call_timeout(struct data_call *call, uint32_t i, int64_t *timeout_ms);

/* The same in milliseconds. */
bool data_call_timeout_ms(struct data_call *call, uint32_t i, int64_t *timeout_ms);

/* Parse a revision that the database has reached. */
bool data_call_revision(struct data_call *call, uint32_t i, uint64_t *revision);

/* Has the keyspace a leader, as leases, locks, settings and the change stream need? If not, it replies an error. */
bool data_call_coordinates(struct data_call *call);

/* A blocking command that has nothing to return writes its null reply and calls this. It would wait until
 * one of the `keys` arguments from `first_key` on has `type`. Where no wait is possible, as in EXEC, the null
 * reply stands. Otherwise the host executes the command again after each data_key_save() of such a key, and
 * after a failover, until it no longer calls this. What the command has changed so far takes effect. */
void data_call_wait(struct data_call *call, enum data_type type, uint32_t first_key, uint32_t keys,
                    int64_t timeout_ms);

/* Like data_call_wait() for rows other than keys (data_wait_row_id()). The host may also execute the command
 * again without a reason. */
void data_call_wait_for(struct data_call *call, const struct hash128 *ids, size_t count,
                        int64_t timeout_ms);

/* After data_call_wait_for(), in a read: also wait for the change stream to name a matching key. */
void data_call_wait_pattern(struct data_call *call, struct slice pattern);

/* After data_call_wait() for streams: add the condition of the next key (struct data_wait). */
void data_call_wait_condition(struct data_call *call, struct hash128 condition);

/* After data_call_wait(): later executions get these call->argc arguments, which are copied. */
void data_call_wait_as(struct data_call *call, const struct slice *argv);

/* After data_call_wait(): also execute the command again when a key is deleted or changes its type. */
void data_call_wait_needs_keys(struct data_call *call);

/* Is this a later execution of a command that has been waiting? */
static inline bool data_call_is_woken(const struct data_call *call)
{
    return call->txn->wait != NULL && call->txn->wait->woken;
}

/* A woken pop takes only from the key that has woken it, because older waiters may be due the others. Is
 * argument i another key? */
bool data_call_skips_key(const struct data_call *call, uint32_t i);

/* Is argument i short enough to be a key? The command table checks the keys at fixed positions. */
bool data_call_check_key(struct data_call *call, uint32_t i);

/* Look up the key in argument i. It may be absent (key->stored is false) or have `type`. */
bool data_call_lookup(struct data_call *call, uint32_t i, enum data_type type,
                      struct data_key *key);

/* A lookup counts as a read (data_key_note_read()) only in a command that does not write. A command that writes
 * calls this after it has looked up a key that Redis counts as read. */
void data_call_note_read(struct data_call *call, const struct data_key *key);

/* Does the key have `type`, or is it absent? */
bool data_call_check_type(struct data_call *call, const struct data_key *key, enum data_type type);

/* Resolve an inclusive range over `len` items, as GETRANGE does: a negative index counts from the
 * end, and both indexes are clamped. Returns false, without a reply, if the range is empty. */
bool data_call_clamp_range(int64_t len, int64_t *start, int64_t *end);

/* data_options_time() for argument i. */
bool data_call_expiry(struct data_call *call, uint32_t i, enum data_time_unit unit, bool positive,
                      int64_t *expiry_ms);

/* Parse NX, XX, GT and LT, from argument 3 to the one before `end`. */
bool data_call_expire_conditions(struct data_call *call, uint32_t end,
                                 struct data_expire_conditions *c);

/* Set the expiry of a key that exists and save it. If the time is not in the future, delete it. */
void data_call_set_expiry(struct data_call *call, struct data_key *key, int64_t expiry_ms);

/* data_txn_pause() for a loop that is about to parse or hash argument i. */
static inline bool data_call_pause_for(struct data_call *call, uint32_t i)
{
    return data_txn_pause_after(call->txn, call->argv[i].len);
}

#endif

/* CW.IMPORT: the database's side of `clockwise import --follow` (docs/internals/import.md). Pure.
 *
 *   row        key    value
 *   position   0x0a   bytes that only the tool understands
 *
 * ADVANCE is the first command of each of the tool's transactions. It compares and replaces a token, so a transaction that is
 * repeated, late or out of order fails whole. The token and the deadline are settings, which all shards have. The position
 * is in shard 0. */
#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/data/data_shard.h"

#define LONGEST_MS     3600000
#define POSITION_BYTES (128u << 10)

#define BAD_ARGUMENTS                                                                              \
    "ERR CW.IMPORT ADVANCE takes a token, a different positive token, at most 3600000 "            \
    "milliseconds and a position of at most 128 KiB"
#define STALE_TOKEN "ERR the import's token is stale; nothing was changed"
#define ENDED       "ERR the import has ended, or was silent for too long; nothing was changed"

/* An error reply would not stop the other commands of the transaction. */
static bool require(struct data_txn *txn, bool condition, const char *failure)
{
    if (!condition)
        data_script_fail(txn, -ERR_DENIED, failure);
    return txn->error == 0;
}

void data_cmd_import_advance(struct data_call *call)
{
    struct data_txn *txn = call->txn;
    struct data_state *state = &txn->state;
    const struct slice *argv = call->argv;
    struct data_row_key key;
    int64_t token = 0, next = 0, ms = 0;
    bool is_new = call->argc == 7 && data_call_is(argv[6], "new");
    bool valid = (call->argc == 6 || is_new) && number_parse_int64(argv[2], &token) &&
                 number_parse_int64(argv[3], &next) && number_parse_int64(argv[4], &ms) &&
                 next > 0 && next != token && ms >= 0 && ms <= LONGEST_MS &&
                 argv[5].len <= POSITION_BYTES;

    if (!data_call_coordinates(call) || !require(txn, valid, BAD_ARGUMENTS) ||
        !data_shard_use_all(txn) ||
        !require(txn, (uint64_t)token == state->config.import.token, STALE_TOKEN) ||
        !require(txn, is_new || data_state_is_importing(state), ENDED))
        return;
    txn->imports = true;
    txn->hides_expired = false;
    state->config.import =
        (struct data_import){(uint64_t)next, ms > 0 ? state->time_ms + (uint64_t)ms : 0};
    data_txn_put(txn, data_row_space(&key, DATA_SPACE_IMPORT), &argv[5], 1);
    resp_ok(call->reply);
}

/* Shard 0 decides each ADVANCE, so it can answer without a lock. */
void data_cmd_import_status(struct data_call *call)
{
    const struct data_state *state = &call->txn->state;
    bool active = data_state_is_importing(state);
    struct data_row_key key;
    struct slice position;

    if (!data_call_coordinates(call))
        return;
    if (!active || !data_txn_get(call->txn, data_row_space(&key, DATA_SPACE_IMPORT), &position))
        position = slice_str("");
    resp_array(call->reply, 3);
    resp_integer(call->reply, (int64_t)state->config.import.token);
    resp_integer(call->reply,
                 active ? (int64_t)(state->config.import.until_ms - state->time_ms) : 0);
    resp_bulk(call->reply, position);
}

/* Commands on keys of any type, and DBSIZE and FLUSHDB. Pure. */
#include "base/err.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_config.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/data/data_shard.h"

void data_cmd_del(struct data_call *call)
{
    struct data_key key;
    int64_t count = 0;

    DATA_FOR_ELEMENTS (i, call, 1, 1) {
        bool exists = data_key_lookup_summary(call->txn, call->argv[i], &key);

        data_key_note_removal(call->txn, &key);
        if (exists) {
            data_key_delete(call->txn, &key);
            data_key_notify(call->txn, 'g', "del", key.name);
            count++;
        }
    }
    resp_integer(call->reply, count);
}

static void count_keys(struct data_call *call, bool inspects)
{
    struct data_key key;
    int64_t count = 0;

    call->txn->inspects = inspects;
    DATA_FOR_ELEMENTS (i, call, 1, 1)
        count += data_key_read_summary(call->txn, call->argv[i], &key);
    resp_integer(call->reply, count);
}

void data_cmd_touch(struct data_call *call)
{
    if (data_txn_needs_leader(call->txn))
        count_keys(call, false);
}

void data_cmd_exists(struct data_call *call)
{
    count_keys(call, true);
}

void data_cmd_type(struct data_call *call)
{
    struct data_key key;

    call->txn->inspects = true;
    data_key_read_summary(call->txn, call->argv[1], &key);
    resp_simple(call->reply, data_key_type_name(key.head.type));
}

/* As in Redis, an expired key counts until a command or the expiry step deletes it. */
void data_cmd_dbsize(struct data_call *call)
{
    data_shard_use_all(call->txn);
    call->txn->declares_dependencies = true;
    data_txn_depend(call->txn, DATA_DEPENDS_ON_KEY_COUNT);
    resp_integer(call->reply, (int64_t)call->txn->state.keys);
}

void data_cmd_flushdb(struct data_call *call)
{
    struct data_state *state = &call->txn->state;
    bool only_cache =
        call->argc > 1 && data_call_is(call->argv[call->argc - 1], DATA_FLUSH_IF_CACHE);
    uint32_t argc = call->argc - only_cache;

    if (only_cache && (!data_config_evicts(&state->config) || state->loading)) {
        data_script_fail(call->txn, -ERR_DENIED, DATA_FLUSH_DISABLED);
        return;
    }
    if (argc > 2 || (argc == 2 && !data_call_is(call->argv[1], "sync") &&
                     !data_call_is(call->argv[1], "async"))) {
        data_call_error(call, DATA_SYNTAX_ERROR);
        return;
    }
    if (!data_shard_use_all(call->txn))
        return;
    /* The import's position would no longer describe the keys. */
    if (data_state_is_importing(state) && !call->txn->imports) {
        state->config.import.until_ms = 0;
        call->txn->hides_expired = false;
        data_txn_save_state(call->txn);
    }
    if (state->keys > 0 || state->loading || state->filling)
        data_key_flush(call->txn);
    else
        data_key_track(call->txn, DATA_FLUSHED, slice_str(""));
    resp_ok(call->reply);
}

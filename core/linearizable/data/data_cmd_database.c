/* CW.DATABASE: the settings and the size of a database. Pure. */
#include "core/limits.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_config.h"
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_evict.h"
#include "core/linearizable/data/data_split.h"

#define QUOTED_MAX 64

static void reply_settings(struct data_call *call, enum data_config_key from,
                           enum data_config_key end)
{
    char text[DATA_CONFIG_TEXT];

    for (enum data_config_key key = from; key < end; key++) {
        resp_text(call->reply, data_config_name(key));
        resp_text(call->reply, data_config_format(&call->txn->state.config, key, text));
    }
}

/* workers/linearizable/database/database_info.c reads the fields by position, so new ones go at the end. */
void data_cmd_database_info(struct data_call *call)
{
    /* A shard answers for itself, and a coordinator for all. */
    if (call->txn->keyspace->remote != NULL ? !data_shard_use_all(call->txn)
                                            : !data_split_await_opening(call->txn))
        return;
    const struct data_state *state = &call->txn->state;
    const struct {
        const char *name;
        uint64_t value;
    } numbers[] = {{"bytes", state->bytes},
                   {"evicted_keys", state->evicted},
                   {"counting", !data_count_is_exact(state)},
                   {"keys", data_state_keys(state)},
                   {"expires", data_state_expiring(state)},
                   {"subexpiry", state->expiring_hashes}};

    if (!data_call_coordinates(call))
        return;
    resp_map(call->reply, DATA_CONFIG_KEYS + sizeof numbers / sizeof *numbers);
    reply_settings(call, 0, DATA_CONFIG_COMMON_KEYS);
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) {
        resp_text(call->reply, numbers[i].name);
        resp_integer(call->reply, (int64_t)numbers[i].value);
    }
    reply_settings(call, DATA_CONFIG_COMMON_KEYS, DATA_CONFIG_KEYS);
}

static bool parse_pairs(struct data_call *call, struct data_config *config)
{
    if (call->argc % 2 != 0)
        return data_call_wrong_arity(call);
    for (uint32_t i = 2; i < call->argc; i += 2) {
        struct slice name = call->argv[i];
        enum data_config_key key = data_config_find(name);
        const char *why = key == DATA_CONFIG_KEYS
                              ? "a database has the settings maxmemory, maxmemory-policy, "
                                "notify-keyspace-events, max-staleness and durability"
                              : data_config_parse(config, key, call->argv[i + 1]);

        if (why == NULL && config->everysec > call->txn->state.config.everysec &&
            !call->txn->keyspace->allows_everysec)
            why = "the upgrade of the cluster is not finished";
        if (why != NULL) {
            resp_errorf(call->reply, "ERR cannot set '%.*s': %s",
                        (int)(name.len < QUOTED_MAX ? name.len : QUOTED_MAX),
                        name.len > 0 ? (const char *)name.data : "", why);
            return false;
        }
    }
    return true;
}

/* Settings take no revision, because no key changes. A database that gets its defaults again stays unwritten. */
void data_cmd_database_set(struct data_call *call)
{
    struct data_txn *txn = call->txn;
    struct data_config config = txn->state.config;

    if (!data_call_coordinates(call) || !parse_pairs(call, &config) || !data_shard_use_all(txn))
        return;
    if (memcmp(&config, &txn->state.config, sizeof config) != 0) {
        txn->state.config = config;
        data_txn_save_state(txn);
        data_evict_step(txn, LIMIT_DATA_STEP);
    }
    resp_ok(call->reply);
}

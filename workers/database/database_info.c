/* Asks a leader for CW.DATABASE INFO. Runs in workers. */
#include "workers/client/database_info.h"

#include "ipc/resp_split.h"
#include "workers/client/conn_impl.h"
#include "workers/client/database.h"

static uint32_t info_step(const struct call *call, const void *wanted, struct group_id group,
                          struct slice *argv)
{
    (void)call;
    argv[0] = slice_str("cw.database");
    argv[1] = slice_str("info");
    return group_database(group) == *(const uint32_t *)wanted ? 2 : 0;
}

/* Remove a field's name and its value from *rest. */
static bool take_field(struct slice *rest, struct slice *value)
{
    struct slice name;

    return resp_split_reply(rest, &name) && resp_split_reply(rest, value);
}

static bool take_setting(struct slice *rest, enum data_config_key key, struct data_config *config)
{
    struct slice bulk;
    struct resp_line line;

    return take_field(rest, &bulk) && resp_split_line(&bulk, &line) == 0 && line.type == '$' &&
           line.number >= 0 &&
           data_config_parse(config, key, slice_of(bulk.data, (size_t)line.number)) == NULL;
}

static bool take_number(struct slice *rest, uint64_t *number)
{
    struct slice reply;
    int64_t value;

    if (!take_field(rest, &reply) || !resp_split_integer(reply, &value))
        return false;
    *number = (uint64_t)value;
    return true;
}

static void answer_info(struct pending *p, uint32_t database, const struct coord_reply *answer,
                        struct resp_out *out)
{
    struct database_info info = {0};
    struct slice rest = answer->object;
    bool valid = answer->status == 0 && resp_split_array(&rest, &(uint64_t){0});

    (void)out;
    for (enum data_config_key key = 0; valid && key < DATA_CONFIG_KEYS; key++)
        valid = take_setting(&rest, key, &info.config);
    valid = valid && take_number(&rest, &info.bytes) && take_number(&rest, &info.evicted);
    p->conn->info = (struct conn_info){valid, (uint8_t)database, info};
}

enum call_result database_info_fetch(struct call *call, uint32_t database, bool asks)
{
    struct conn *conn = call->conn;

    if (!conn->steps.running) {
        conn->info.valid = false;
        if (!asks || !database_has_settings(call->engine) ||
            engine_groups(call->engine).founding == 0)
            return CALL_DONE;
    }
    if (database_run_steps(call, &(struct database_steps){info_step, &database, 0, answer_info,
                                                          false}) == CALL_AGAIN)
        return CALL_AGAIN;
    conn->steps.running = false;
    return CALL_DONE;
}

struct database_info database_info_get(const struct conn *conn, const struct worker_info *local,
                                       uint32_t database)
{
    const struct group_status *replica = &local->replicas[database];

    if (conn != NULL && conn->info.valid && conn->info.database == database)
        return conn->info.database_info;
    return (struct database_info){replica->config, replica->data_bytes, replica->evicted};
}

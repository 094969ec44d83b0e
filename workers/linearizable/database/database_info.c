/* Asks leaders for CW.DATABASE INFO. Runs in workers. */
#include "workers/linearizable/database/database_info.h"

#include "ipc/resp_split.h"
#include "workers/client/conn_impl.h"
#include "workers/linearizable/database/database.h"

/* INFO waits this long for the leaders, or longer for those in another data centre. */
#define POLL_MS 500

struct question {
    uint32_t database;
    database_info_filter *asks;
};

static uint32_t info_step(const struct call *call, const void *question, struct group_id group,
                          struct slice *argv)
{
    const struct question *q = question;

    argv[0] = slice_str("cw.database");
    argv[1] = slice_str("info");
    return group_database(group) == q->database && q->asks(call, group) ? 2 : 0;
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

bool database_info_parse(struct slice rest, struct database_info *info)
{
    bool valid = resp_split_array(&rest, &(uint64_t){0});

    for (enum data_config_key key = 0; valid && key < DATA_CONFIG_COMMON_KEYS; key++)
        valid = take_setting(&rest, key, &info->config);
    return valid && take_number(&rest, &info->bytes) && take_number(&rest, &info->evicted) &&
           take_number(&rest, &(uint64_t){0}) && take_number(&rest, &info->keys) &&
           take_number(&rest, &info->expiring) && take_number(&rest, &info->expiring_hashes) &&
           (rest.len == 0 || take_setting(&rest, DATA_CONFIG_DURABILITY, &info->config));
}

static void add_numbers(struct database_info *sum, const struct database_info *shard)
{
    sum->bytes += shard->bytes;
    sum->evicted += shard->evicted;
    sum->keys += shard->keys;
    sum->expiring += shard->expiring;
    sum->expiring_hashes += shard->expiring_hashes;
}

static void answer_info(struct pending *p, uint32_t database, const struct coord_reply *answer,
                        struct resp_out *out)
{
    struct conn_info *all = &p->conn->info;
    struct database_info info = {0};

    if (answer->status != 0 || !database_info_parse(answer->object, &info)) {
        database_answer_step(p, database, answer, out);
        return;
    }
    all->valid = true;
    all->database = (uint8_t)database;
    all->database_info.config = info.config;
    shard_bitmap_add(&all->shards, group_shard(p->group));
    add_numbers(&all->database_info, &info);
}

/* Answers from both sides of a split would count the keys that have moved twice, or not at all. */
static enum call_result fetch(struct call *call, const struct question *q, bool asks)
{
    struct conn *conn = call->conn;
    uint8_t shard_bits = engine_shard_bits(call->engine, q->database);

    do {
        if (!conn->steps.running) {
            conn->info = (struct conn_info){.shard_bits = shard_bits};
            conn->steps.status = 0;
            if (!asks || !engine_has_ring(call->engine) ||
                engine_groups(call->engine).founding == 0)
                return CALL_DONE;
        }
        if (database_run_steps(call, &(struct database_steps){info_step, q, 0, answer_info,
                                                              .each_shard = true}) == CALL_AGAIN)
            return CALL_AGAIN;
        conn->steps.running = false;
    } while (conn->info.shard_bits != shard_bits);
    return CALL_DONE;
}

static bool is_first(const struct call *call, struct group_id group)
{
    (void)call;
    return group_shard(group) == 0;
}

enum call_result database_info_fetch(struct call *call, uint32_t database, bool asks)
{
    return fetch(call, &(struct question){database, is_first}, asks);
}

enum call_result database_info_fetch_shards(struct call *call, database_info_filter *asks)
{
    return fetch(call, &(struct question){call->conn->database, asks}, true);
}

/* The command may also wait for room, with some of its steps unsent. */
static void stop_polling(void *arg)
{
    struct conn *conn = arg;

    conn->steps.next = LIMIT_DATABASES;
    conn_abandon_steps(conn);
    clients_unstall(conn);
    conn_stall(conn, CONN_ORDER);
}

enum call_result database_info_poll(struct call *call, database_info_filter *asks)
{
    struct conn *conn = call->conn;
    struct loop *loop = call->clients->loop;
    enum call_result result = fetch(call, &(struct question){conn->database, asks}, asks != NULL);

    if (result == CALL_DONE) {
        loop_disarm(loop, &conn->block.timer);
    } else if (conn->steps.running && !conn->block.timer.armed) {
        uint64_t wait_ms = group_place_timeout_ms(call->engine->view, conn->database, POLL_MS);

        loop_arm(loop, &conn->block.timer, loop_now_us(loop) + wait_ms * 1000, stop_polling, conn);
    }
    return result;
}

struct group_status database_info_replica(const struct engine *e, const struct worker_info *local,
                                          struct group_id group)
{
    struct group_status status = {0};

    if (group_shard(group) == 0 && local != NULL)
        return local->replicas[group_database(group)];
    e->replica(e->arg, group, &status);
    return status;
}

struct database_info database_info_get(const struct engine *e, const struct conn *conn,
                                       const struct worker_info *local, uint32_t database)
{
    struct conn_info sum = {0};

    if (conn != NULL && conn->info.valid && conn->info.database == database)
        sum = conn->info;
    for (uint32_t shard = 0; shard < engine_shards(e, database); shard++) {
        if (shard_bitmap_has(&sum.shards, shard))
            continue;
        struct group_status s = database_info_replica(e, local, group_of_shard(database, shard));

        if (!sum.valid)
            sum.database_info.config = s.config;
        sum.valid |= s.state >= GROUP_FOLLOWER;
        add_numbers(&sum.database_info,
                    &(struct database_info){s.config, s.data_bytes, s.evicted, s.keys, s.expiring,
                                            s.expiring_hashes});
    }
    return sum.database_info;
}

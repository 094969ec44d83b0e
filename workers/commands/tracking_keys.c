/* Client tracking: which reads and changes concern which connections. Runs in workers. */
#include "workers/commands/tracking_impl.h"

#include "base/check.h"
#include "base/rand.h"
#include "core/protocol.h"
#include "workers/client/database.h"

#include <stdlib.h>

/* The table may take this many bytes for each key that it may hold, and so many more. */
#define KEY_BYTES   256
#define SPARE_BYTES ((size_t)4 << 20)

/* The steps for matching one key with all prefixes. */
#define MATCH_STEPS ((size_t)16 << 20)

/* The groups. */

static uint32_t *users_of(const struct conn *conn, bool bcast, uint32_t database)
{
    struct tracking *all = &conn->clients->tracking;

    return bcast ? &all->listeners[database] : &all->readers[database];
}

/* A script can read any shard, so all shards of a database have the same mode. */
static void update_mode(struct clients *c, uint32_t database)
{
    struct tracking *all = &c->tracking;
    const struct engine *e = c->engine;
    enum group_track mode = all->listeners[database] > 0 ? GROUP_TRACK_ALL
                            : all->readers[database] > 0 ? GROUP_TRACK_READS
                                                         : GROUP_TRACK_OFF;

    if (e->track == NULL || mode == all->modes[database])
        return;
    all->modes[database] = mode;
    for (uint32_t shard = 0; shard < engine_shards(e, database); shard++)
        e->track(e->arg, group_of_shard(database, shard), mode);
}

static void set_following(struct conn *conn, uint32_t database, bool follows)
{
    struct tracking_client *t = &conn->tracking;

    if ((t->databases >> database & 1) == follows)
        return;
    t->databases ^= (uint16_t)(1u << database);
    *users_of(conn, t->mode == TRACKING_BCAST, database) += follows ? 1 : UINT32_MAX;
    update_mode(conn->clients, database);
}

static bool has_group(const struct engine *e, uint32_t database)
{
    return database != 0 || engine_groups(e).db0_linearizable;
}

static bool leaders_track(const struct engine *e)
{
    return e->track != NULL && e->view != NULL && e->view->epoch != 0 &&
           ring_protocol(e->view) >= PROTOCOL_TRACKING;
}

static void answer_nothing(struct pending *p, uint32_t part, const struct coord_reply *answer,
                           struct resp_out *out)
{
    (void)p, (void)part, (void)answer, (void)out;
}

/* The read follows the group set's heartbeat. If either fails, the set reports later that all keys may have changed. */
bool tracking_listen(struct call *call, uint32_t database)
{
    const struct slice read = slice_str("dbsize");
    const struct database_target target = database_target_of(database);

    if (!has_group(call->engine, database))
        return true;
    set_following(call->conn, database, true);
    if (engine_shards(call->engine, database) > 1)
        return database_ping(call, database, LIMIT_SHARDS, GROUP_TRACKED) == CALL_DONE;
    return !leaders_track(call->engine) ||
           database_send_step(call, &target, GROUP_TRACKED, answer_nothing, 1, &read) == CALL_DONE;
}

/* The table. */

static void trim_table(void *arg)
{
    struct clients *c = arg;
    const struct engine *e = c->engine;
    size_t of_node = e->conf.tracked_keys != 0 ? e->conf.tracked_keys : LIMIT_TRACKING_KEYS;
    size_t share = e->workers > 1 ? (of_node + e->workers - 1) / e->workers : of_node;

    if (tracking_table_trim(&c->tracking.table, share, share * KEY_BYTES + SPARE_BYTES) &&
        !c->tracking.trim.armed)
        loop_arm(c->loop, &c->tracking.trim, loop_now_us(c->loop) + 1, trim_table, c);
}

static void forget_keys(struct conn *conn)
{
    tracking_table_drop(&conn->clients->tracking.table, &conn->tracking.reader);
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        set_following(conn, database, false);
}

void tracking_invalidate_all(struct conn *conn)
{
    tracking_send_null(conn, &conn->tracking.queue);
    if (conn->tracking.mode != TRACKING_BCAST)
        forget_keys(conn);
}

static void invalidate(void *client, struct slice key)
{
    struct conn *conn = client;

    if (!tracking_send_key(conn, &conn->tracking.queue, 0, key))
        tracking_invalidate_all(conn);
}

/* Changes. */

struct change {
    uint32_t database;
    struct slice key;
    const struct conn *silent; /* it has made the change, and has NOLOOP */
};

static void broadcast(void *context, void *owner)
{
    const struct change *change = context;
    const struct tracking_prefix *prefix = owner;
    struct conn *conn = prefix->conn;

    if (conn != change->silent && conn->tracking.databases >> change->database & 1 &&
        acl_check_read(conn->user, change->database, change->key) &&
        !tracking_send_key(conn, &conn->tracking.queue, prefix->number, change->key))
        tracking_invalidate_all(conn);
}

static void invalidate_database(struct clients *c, uint32_t database)
{
    struct conn *conn;

    LIST_FOREACH (conn, &c->tracking.clients, tracking.link)
        if (conn->tracking.databases >> database & 1)
            tracking_invalidate_all(conn);
    trim_table(c);
}

void tracking_on_access(struct clients *c, uint32_t database, enum data_access kind, uint64_t token,
                        struct slice key)
{
    struct tracking *all = &c->tracking;
    struct conn *conn = pending_part(&c->pending, token, &(uint32_t){0})
                            ? pending_of(&c->pending, token)->conn
                            : NULL;
    struct change change = {database, key, conn != NULL && conn->tracking.noloop ? conn : NULL};
    size_t steps = MATCH_STEPS;

    if (kind == DATA_FLUSHED) {
        invalidate_database(c, database);
    } else if (kind != DATA_READ) {
        tracking_table_invalidate(&all->table, key, change.silent);
        if (all->listeners[database] > 0 &&
            !group_patterns_match(&all->prefixes, key, &steps, broadcast, &change))
            invalidate_database(c, database);
    } else if (conn != NULL && conn->tracking.mode != TRACKING_BCAST &&
               conn->tracking.databases >> database & 1) {
        if (tracking_table_add(&all->table, &conn->tracking.reader, conn, key) != 0)
            invalidate(conn, key);
        if (!all->trim.armed || all->table.dropped == NULL)
            trim_table(c);
    }
}

/* Commands. */

static bool may_cache(const struct tracking_client *t)
{
    return t->mode == TRACKING_OPTIN ? t->caching : t->mode != TRACKING_OPTOUT || !t->caching;
}

uint32_t tracking_request_flags(struct conn *conn)
{
    struct tracking_client *t = &conn->tracking;

    ASSERT(t->mode != TRACKING_OFF);
    t->followed =
        may_cache(t) && database_is_linearizable(conn) && leaders_track(conn->clients->engine);
    if (!t->followed)
        return 0;
    set_following(conn, conn->database, true);
    return t->mode == TRACKING_BCAST ? 0 : GROUP_TRACKED;
}

static bool has_prefix_of(const struct tracking_client *t, struct slice key)
{
    for (const struct tracking_prefix *p = t->prefixes; p != NULL; p = p->next)
        if (p->len <= key.len &&
            slice_equal(slice_of(p->bytes, p->len), slice_of(key.data, p->len)))
            return true;
    return false;
}

void tracking_note_command(const struct call *call)
{
    const struct command *c = call->command;
    struct tracking_client *t = &call->conn->tracking;

    if (t->followed || !may_cache(t) || !(c->flags & (CMD_READONLY | CMD_SCRIPT)))
        return;
    struct buf *queue = call->conn->block.active ? &t->blocked : &t->queue;
    bool named = !(c->flags & CMD_SCRIPT) && command_key_pattern(c, call->argc, call->argv) == 0;

    for (uint32_t i = 0; named && (i = command_next_key(c, call->argc, call->argv, i)) != 0;)
        if (call->argv[i].len <= LIMIT_KEY &&
            (t->mode != TRACKING_BCAST || has_prefix_of(t, call->argv[i])))
            named = tracking_send_key(call->conn, queue, 0, call->argv[i]);
    if (!named)
        tracking_send_null(call->conn, queue);
}

/* As in Redis, CLIENT CACHING outlasts a transaction's queueing and other CLIENT commands. */
void tracking_end_command(struct conn *conn)
{
    conn->tracking.followed = false;
    conn->steps.running = false; /* CLIENT TRACKING may have failed after it had begun to listen */
    if (conn->transaction.state == TRANSACTION_NONE &&
        (conn->last_command == NULL || strncmp(conn->last_command->name, "client|", 7) != 0))
        conn->tracking.caching = false;
    tracking_flush(conn, false);
}

/* Connections. */

bool tracking_add_prefix(struct conn *conn, struct slice bytes)
{
    struct tracking_client *t = &conn->tracking;
    struct tracking_prefix *prefix = malloc(sizeof *prefix + bytes.len);
    uint8_t pattern[2 * LIMIT_TRACKING_PREFIX + 1], *end = pattern;

    ASSERT(t->mode == TRACKING_BCAST && bytes.len <= LIMIT_TRACKING_PREFIX);
    if (prefix == NULL)
        return false;
    *prefix = (struct tracking_prefix){.next = t->prefixes,
                                       .conn = conn,
                                       .number = t->prefixes != NULL ? t->prefixes->number + 1 : 1,
                                       .len = (uint32_t)bytes.len};
    for (size_t i = 0; i < bytes.len; i++) {
        if (memchr("*?[\\", bytes.data[i], 4) != NULL)
            *end++ = '\\';
        *end++ = prefix->bytes[i] = bytes.data[i];
    }
    *end++ = '*';
    prefix->pattern = group_patterns_add(&conn->clients->tracking.prefixes,
                                         slice_of(pattern, (size_t)(end - pattern)), prefix);
    if (prefix->pattern == NULL) {
        free(prefix);
        return false;
    }
    t->prefixes = prefix;
    return true;
}

void tracking_start(struct conn *conn, enum tracking_mode mode)
{
    struct tracking *all = &conn->clients->tracking;
    struct tracking_client *t = &conn->tracking;

    ASSERT(mode != TRACKING_OFF);
    if (t->mode == TRACKING_OFF) {
        LIST_INSERT_HEAD(&all->clients, conn, tracking.link);
        all->client_count++;
    }
    ASSERT(t->databases == 0 || (t->mode == TRACKING_BCAST) == (mode == TRACKING_BCAST));
    t->caching &= t->mode == mode;
    t->mode = mode;
}

void tracking_stop(struct conn *conn)
{
    struct tracking *all = &conn->clients->tracking;
    struct tracking_client *t = &conn->tracking;

    if (t->mode == TRACKING_OFF)
        return;
    tracking_send_rest(conn);
    forget_keys(conn);
    for (struct tracking_prefix *prefix; (prefix = t->prefixes) != NULL; free(prefix)) {
        t->prefixes = prefix->next;
        group_patterns_remove(&all->prefixes, prefix->pattern);
    }
    LIST_REMOVE(conn, tracking.link);
    all->client_count--;
    *t = (struct tracking_client){0};
    trim_table(conn->clients);
}

/* A BCAST connection may serve a cache that other connections fill. In the available database, no read tells of those. */
void tracking_tick(struct clients *c)
{
    struct conn *conn;

    LIST_FOREACH (conn, &c->tracking.clients, tracking.link) {
        if (conn->tracking.mode == TRACKING_BCAST && !database_is_linearizable(conn))
            tracking_invalidate_all(conn);
        else if (conn->tracking.mode ==
                 TRACKING_BCAST) /* the node may have joined a cluster since */
            set_following(conn, conn->database, true);
        if (buf_len(&conn->tracking.outgoing) > 0)
            clients_dirty(c, conn);
    }
    trim_table(c);
}

void tracking_open(struct clients *c)
{
    tracking_table_open(&c->tracking.table, invalidate, rand_id());
}

void tracking_close(struct clients *c)
{
    ASSERT(c->tracking.client_count == 0);
    loop_disarm(c->loop, &c->tracking.trim);
    tracking_table_close(&c->tracking.table);
}

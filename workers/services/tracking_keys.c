/* Client tracking: which reads and changes concern which connections. Runs in workers. */
#include "workers/services/tracking_impl.h"

#include "base/check.h"
#include "base/rand.h"
#include "workers/client/call.h"

#include <stdlib.h>

/* The table keeps this much memory, however much the replies take. */
#define LEAST_TABLE_BYTES ((uint64_t)256 << 10)

/* What the index of the prefixes needs for one, besides its pattern. */
#define PATTERN_BYTES 64

/* One FLUSHALL flushes all databases and shards at about the same time. */
#define SAME_FLUSH_US 100000

/* The steps for matching one key with all prefixes. */
#define MATCH_STEPS ((size_t)16 << 20)

static void set_following(struct conn *conn, uint32_t database, bool follows)
{
    struct tracking_client *t = &conn->tracking;
    uint32_t *readers = &conn->clients->tracking->readers[database];

    if ((t->databases >> database & 1) == follows)
        return;
    t->databases ^= (uint16_t)(1u << database);
    if (follows ? ++*readers == 1 : --*readers == 0)
        tracking_leaders_update(conn->clients);
}

/* The table. */

/* Each tracked key is an invalidation to come, so the table lives on total_output. It leaves half of that to the replies,
 * and shrinks if they take more. Workers lend each other that memory, so all tables shrink then. */
static uint64_t table_budget(const struct clients *c)
{
    const struct engine *e = c->engine;
    uint64_t share = e->conf.output_total, used = c->output_bytes;
    uint64_t average = (used + c->tracking->other_output_bytes) / (e->workers > 1 ? e->workers : 1);

    if (share == 0)
        return SIZE_MAX;
    used = used > average ? used : average;
    used = (used > share / 2 ? used : share / 2) + c->tracking->prefix_bytes;
    return used + LEAST_TABLE_BYTES < share ? share - used : LEAST_TABLE_BYTES;
}

static void trim_due(void *clients)
{
    tracking_trim(clients);
}

void tracking_trim(struct clients *c)
{
    const struct engine *e = c->engine;
    struct tracking *all = c->tracking;
    size_t of_node = e->conf.tracked_keys != 0 ? e->conf.tracked_keys : LIMIT_TRACKING_KEYS;
    size_t keys = e->workers > 1 ? (of_node + e->workers - 1) / e->workers : of_node;
    size_t bytes = table_budget(c);

    /* The timer frees the keys of dropped readers, unless new keys need their memory now. */
    if (all->trim.armed && all->table.dropped != NULL && tracking_table_bytes(&all->table) <= bytes)
        return;
    if (tracking_table_trim(&all->table, keys, bytes) && !all->trim.armed)
        loop_arm(c->loop, &all->trim, loop_now_us(c->loop) + 1, trim_due, c);
}

static void forget_keys(struct conn *conn)
{
    tracking_table_drop(&conn->clients->tracking->table, &conn->tracking.reader);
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

/* A user learns nothing about a database that it may not read. */
static bool concerns(const void *context, const void *client)
{
    const struct change *change = context;
    const struct conn *conn = client;

    return conn != change->silent && (conn->tracking.databases >> change->database & 1 ||
                                      acl_check_read(conn->user, change->database, change->key));
}

static void broadcast(void *context, void *owner)
{
    const struct change *change = context;
    const struct tracking_prefix *prefix = owner;
    struct conn *conn = prefix->conn;

    if (concerns(change, conn) &&
        !tracking_send_key(conn, &conn->tracking.queue, prefix->number, change->key))
        tracking_invalidate_all(conn);
}

static bool may_use(const struct acl_user *user, uint32_t database)
{
    for (uint32_t i = 0; i <= user->selector_count; i++)
        if (acl_user_may_use(acl_user_rule_set(user, i), database))
            return true;
    return false;
}

/* As in Redis, a flush concerns every client. Missed changes concern only those that may have cached a key of the database,
 * so that one database's outage empties no other's caches. */
static bool must_drop_cache(const struct conn *conn, uint32_t database, bool flushed)
{
    const struct tracking_client *t = &conn->tracking;

    if (t->databases >> database & 1)
        return true;
    if (!may_use(conn->user, database))
        return false;
    if (t->mode == TRACKING_BCAST)
        return t->prefixes != NULL;
    return flushed &&
           (t->flushed_us == 0 || conn->clients->engine->now_us > t->flushed_us + SAME_FLUSH_US);
}

static void invalidate_database(struct clients *c, uint32_t database, bool flushed)
{
    struct conn *conn;

    LIST_FOREACH (conn, &c->tracking->clients, tracking.link) {
        if (!must_drop_cache(conn, database, flushed))
            continue;
        tracking_invalidate_all(conn);
        conn->tracking.flushed_us = flushed ? c->engine->now_us : 0;
    }
    tracking_trim(c);
}

void tracking_on_access(struct clients *c, uint32_t database, enum data_access kind, uint64_t token,
                        struct slice key)
{
    struct tracking *all = c->tracking;
    struct conn *conn = pending_part(&c->pending, token, &(uint32_t){0})
                            ? pending_of(&c->pending, token)->conn
                            : NULL;
    struct change change = {database, key, conn != NULL && conn->tracking.noloop ? conn : NULL};
    size_t steps = MATCH_STEPS;

    if (kind == DATA_FLUSHED) {
        invalidate_database(c, database, token != GROUP_MISSED_TOKEN);
    } else if (kind != DATA_READ) {
        tracking_table_invalidate(&all->table, key, concerns, &change);
        if (all->listeners > 0 &&
            !group_patterns_match(&all->prefixes, key, &steps, broadcast, &change))
            invalidate_database(c, database, false);
    } else if (conn != NULL && conn->tracking.databases >> database & 1) {
        if (tracking_table_add(&all->table, &conn->tracking.reader, conn, key) != 0)
            invalidate(conn, key);
        tracking_trim(c);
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
    t->followed = may_cache(t) && database_is_linearizable(conn) &&
                  tracking_leaders_report(conn->clients->engine);
    if (!t->followed || t->mode == TRACKING_BCAST)
        return 0;
    set_following(conn, conn->database, true);
    return GROUP_TRACKED;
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
    conn->tracking.flushed_us = 0;
    if (conn->transaction.state == TRANSACTION_NONE &&
        (conn->last_command == NULL || strncmp(conn->last_command->name, "client|", 7) != 0))
        conn->tracking.caching = false;
    tracking_flush(conn, false);
}

/* Connections. */

/* The pattern may escape each byte. */
size_t tracking_prefix_bytes(size_t len)
{
    return tracking_table_block_bytes(sizeof(struct tracking_prefix) + len) +
           tracking_table_block_bytes(PATTERN_BYTES + 2 * len);
}

uint64_t tracking_prefix_room(const struct clients *c)
{
    uint64_t most = c->engine->conf.output_total / 4, used = c->tracking->prefix_bytes;

    return most == 0 ? UINT64_MAX : most > used ? most - used : 0;
}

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
    prefix->pattern = group_patterns_add(&conn->clients->tracking->prefixes,
                                         slice_of(pattern, (size_t)(end - pattern)), prefix);
    if (prefix->pattern == NULL) {
        free(prefix);
        return false;
    }
    t->prefixes = prefix;
    conn->clients->tracking->prefix_bytes += tracking_prefix_bytes(bytes.len);
    return true;
}

void tracking_start(struct conn *conn, enum tracking_mode mode)
{
    struct tracking *all = conn->clients->tracking;
    struct tracking_client *t = &conn->tracking;

    ASSERT(mode != TRACKING_OFF);
    if (t->mode == TRACKING_OFF) {
        LIST_INSERT_HEAD(&all->clients, conn, tracking.link);
        all->client_count++;
        all->listeners += mode == TRACKING_BCAST;
        if ((mode == TRACKING_BCAST ? all->listeners : all->client_count) == 1)
            all->subscribed_us = conn->clients->engine->now_us;
        tracking_leaders_update(conn->clients);
    }
    ASSERT(t->mode == TRACKING_OFF || (t->mode == TRACKING_BCAST) == (mode == TRACKING_BCAST));
    t->caching &= t->mode == mode;
    t->mode = mode;
}

void tracking_stop(struct conn *conn)
{
    struct tracking *all = conn->clients->tracking;
    struct tracking_client *t = &conn->tracking;

    if (t->mode == TRACKING_OFF)
        return;
    tracking_send_rest(conn);
    all->client_count--;
    all->listeners -= t->mode == TRACKING_BCAST;
    forget_keys(conn);
    tracking_leaders_update(conn->clients);
    for (struct tracking_prefix *prefix; (prefix = t->prefixes) != NULL; free(prefix)) {
        t->prefixes = prefix->next;
        all->prefix_bytes -= tracking_prefix_bytes(prefix->len);
        group_patterns_remove(&all->prefixes, prefix->pattern);
    }
    LIST_REMOVE(conn, tracking.link);
    *t = (struct tracking_client){0};
    tracking_trim(conn->clients);
}

/* A BCAST connection may serve a cache that other connections fill. In the available database, no read tells of those. */
void tracking_tick(struct clients *c)
{
    struct conn *conn;

    if (c->tracking->client_count == 0)
        return;
    c->tracking->other_output_bytes = c->engine->other_workers_output(c->engine->arg);
    tracking_leaders_update(c); /* the node may have joined a cluster since */
    bool confirmed = tracking_leaders_confirmed(c);

    LIST_FOREACH (conn, &c->tracking->clients, tracking.link) {
        if (conn->tracking.unconfirmed ||
            (conn->tracking.prefixes != NULL && !database_is_linearizable(conn)))
            tracking_invalidate_all(conn);
        conn->tracking.unconfirmed &= !confirmed;
        if (buf_len(&conn->tracking.outgoing) > 0)
            clients_dirty(c, conn);
    }
    tracking_trim(c);
}

void tracking_open(struct clients *c)
{
    tracking_table_open(&c->tracking->table, invalidate, rand_id());
}

void tracking_close(struct clients *c)
{
    ASSERT(c->tracking->client_count == 0);
    loop_disarm(c->loop, &c->tracking->trim);
    tracking_table_close(&c->tracking->table);
}

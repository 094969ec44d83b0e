/* A batch of reads, at the worker that has the connection. See read_batch.h. */
#include "workers/batch/read_batch.h"

#include "base/check.h"
#include "base/varint.h"
#include "ipc/resp_split.h"
#include "workers/batch/read_share.h"
#include "workers/client/call.h"

#include <stdlib.h>

/* A shorter run does not repay its batch. Commands behind the run have to wait for it, so it must then be longer. */
#define SHORTEST_RUN       4
#define SHORTEST_INNER_RUN 32
#define SHORTEST_READ      (sizeof "*2\r\n$3\r\nGET\r\n$0\r\n\r\n" - 1)

/* A shard's share has so many keys on average. Its leader prefetches no more for one request. */
#define SHARD_KEYS_LEAST 2
#define SHARD_KEYS_MOST  128

/* A run ends after so many bytes of input. */
#define RUN_BYTES ((size_t)32 << 10)

/* A batch that ends early has read in vain, and the next one probably would too. */
#define BACKOFF_US 1000000u

#define NO_OBJECT UINT32_MAX
#define NO_READ   UINT16_MAX

struct batched_read {
    uint32_t key_at, key_len;       /* in the connection's input */
    uint32_t object_at, object_len; /* in `objects`; NO_OBJECT until it has come */
    uint16_t next;                  /* of the same owner, or NO_READ */
    uint16_t flags;                 /* enum get_flags */
};

struct read_batch {
    uint64_t id, started_us;
    uint32_t awaited; /* shares */
    uint32_t count, next;
    bool taken; /* the running command has used reads[next] */
    struct loop_timer timeout;
    struct buf objects;
    struct batched_read reads[];
};

/* The reads at the start of an input. */
struct read_run {
    uint32_t shards; /* 0 in the available database */
    uint32_t count;
    size_t bytes;
    struct slice keys[READ_BATCH_KEYS];
    uint16_t owners[READ_BATCH_KEYS];
    uint8_t flags[READ_BATCH_KEYS];
};

/* Followers, tracking and the order across shards work by single commands. To another data centre, more reads must be in
 * flight than one batch has. A read that is repeated would announce its miss twice. */
static bool leaders_take_batches(const struct conn *conn)
{
    const struct engine *e = conn->clients->engine;

    return !conn->session.readonly && !conn_tracks(conn) &&
           !e->view->shards[conn->database].ordered && !group_is_distant(e->view, conn->database) &&
           !pubsub_wants(e->pubsub, 'm');
}

static bool may_begin(const struct conn *conn)
{
    const struct clients *c = conn->clients;
    const struct engine *e = c->engine;

    return conn->in_flight == 0 && (e->workers > 1 || database_is_linearizable(conn)) &&
           conn->port == CLIENTS_FRONT && conn->transaction.state == TRANSACTION_NONE &&
           e->now_us >= conn->no_batch_until_us &&
           c->batched_reads + READ_BATCH_KEYS <= READ_BATCH_IN_FLIGHT && !c->pausing &&
           !c->draining && engine_has_ring(e) && !conn_is_subscribed_mode(conn) &&
           !conn_is_stranger(conn);
}

static bool reads_one_key(const struct command *c)
{
    return c != NULL && c->first == 1 && c->last == 1 &&
           (c->flags & (CMD_READONLY | CMD_LINEARIZABLE_ONLY | CMD_ADMIN)) == CMD_READONLY;
}

/* TYPE, TTL and their kind need no value. read_batch_take() checks this against what the command asks for. */
static uint8_t get_flags_of(const struct command *c)
{
    return c->acl & ACL_KEYSPACE && c->flags & CMD_FAST ? GET_SUMMARY : 0;
}

/* Any other key goes straight to another node, and crosses no mailbox. */
static bool has_local_replica(const struct engine *e, uint32_t partition, struct slice key)
{
    const struct ring_walk *walk = &e->index->walk[partition];

    for (uint8_t i = 0; i < walk->primaries; i++)
        if (walk->member[i] == e->view->self)
            return i == 0 || i < coord_replicas(e->coord, key);
    return false;
}

/* A read has effects, such as on eviction. So a key that the user may not read is not even fetched. */
static bool may_read(const struct conn *conn, const struct command *command,
                     const struct slice words[2])
{
    return acl_check(conn->user, conn->database, command, 2, words, &(uint32_t){0}) == ACL_ALLOWED;
}

static bool add_key(const struct conn *conn, struct read_run *run, struct slice key)
{
    const struct engine *e = conn->clients->engine;
    uint32_t owner = 0;

    if (run->shards > 1) {
        owner =
            data_row_shard_of_slot(position_slot_of_key(key), engine_shard_bits(e, conn->database));
    } else if (run->shards == 0) {
        uint32_t partition = position_slot_of_key(key) >> (14 - e->view->q_bits);

        if (!has_local_replica(e, partition, key))
            return false;
        owner = ring_worker_of(partition, e->workers);
    }
    run->keys[run->count] = key;
    run->owners[run->count++] = (uint16_t)owner;
    return true;
}

/* Returns whether the run is worth a batch. */
static bool find_run(const struct conn *conn, struct slice input, struct read_run *run)
{
    const struct command *command = NULL;
    bool unlimited = acl_user_unlimited(conn->user);
    struct slice name = {0}, words[2];
    uint8_t flags = 0;

    run->shards =
        database_is_linearizable(conn) ? engine_shards(conn->clients->engine, conn->database) : 0;
    run->count = run->bytes = 0;
    uint32_t most = run->shards == 1 ? SHARD_KEYS_MOST : READ_BATCH_KEYS;

    most = most < conn_queue_limit(conn) ? most : conn_queue_limit(conn);
    while (run->count < most && run->bytes < RUN_BYTES) {
        size_t len = resp_parse_peek(input, words);

        if (len == 0 || words[1].len > LIMIT_KEY)
            break;
        if (command == NULL || slice_compare_short(words[0], name) != 0) {
            name = words[0];
            command = command_find(name);
            if (!reads_one_key(command) ||
                (run->shards > 0 && !(slice_is_word(name, "get") && leaders_take_batches(conn))))
                break;
            flags = get_flags_of(command);
        }
        run->flags[run->count] = flags;
        if (!(unlimited || may_read(conn, command, words)) || !add_key(conn, run, words[1]))
            break;
        run->bytes += len;
        slice_skip(&input, len);
    }
    return run->count >= (input.len == 0 ? SHORTEST_RUN : SHORTEST_INNER_RUN) &&
           run->count >= SHARD_KEYS_LEAST * run->shards;
}

static void stop_waiting(void *arg)
{
    struct conn *conn = arg;

    conn->batch->awaited = 0;
    clients_dirty(conn->clients, conn);
}

static void send_to_worker(struct conn *conn, const struct read_run *run, uint16_t first)
{
    struct clients *c = conn->clients;
    const struct engine *e = c->engine;
    uint8_t keys[RUN_BYTES + LIMIT_KEY + 2 * VARINT_MAX], *end = keys;
    uint16_t owner = run->owners[first];
    uint32_t count = 0;
    struct msg m;

    for (uint16_t i = first; i != NO_READ; i = conn->batch->reads[i].next, count++)
        end = varint_store_string(varint_store(end, i + run->flags[i] * READ_BATCH_KEYS),
                                  run->keys[i]);
    m.kind = MSG_GET_BATCH;
    m.u.GET_BATCH = (struct msg_GET_BATCH){.client = conn->id,
                                           .batch = conn->batch->id,
                                           .count = count,
                                           .keys = slice_of(keys, (size_t)(end - keys))};
    conn->batch->awaited++;
    if (owner == e->worker)
        read_share_serve(c, owner, &m.u.GET_BATCH);
    else if (e->send_batch(e->arg, owner, &m) != 0)
        conn->batch->awaited--;
}

static void send_to_leader(struct conn *conn, const struct read_run *run, uint16_t first)
{
    struct read_batch *b = conn->batch;
    struct read_batch_gets gets;

    gets.batch = b->id;
    gets.first = first;
    gets.argc = 1;
    gets.argv[0] = slice_str("mget");
    for (uint16_t i = first; i != NO_READ; i = b->reads[i].next)
        gets.argv[gets.argc++] = run->keys[i];
    b->awaited++;
    if (!database_send_gets(conn, &gets))
        b->awaited--;
}

/* This worker's own share comes last, so that the others work meanwhile. */
static void send_shares(struct conn *conn, const struct read_run *run)
{
    const struct engine *e = conn->clients->engine;
    uint16_t first[LIMIT_WORKERS];

    static_assert(LIMIT_SHARDS <= LIMIT_WORKERS, "an owner is a worker or a shard");
    memset(first, 0xff, sizeof first);
    for (uint32_t i = run->count; i-- > 0;) {
        conn->batch->reads[i].next = first[run->owners[i]];
        first[run->owners[i]] = (uint16_t)i;
    }
    for (uint32_t i = 0; i < run->count && conn->stall == CONN_BATCH; i++) {
        if (first[run->owners[i]] != i)
            continue;
        if (run->shards > 0)
            send_to_leader(conn, run, (uint16_t)i);
        else if (run->owners[i] != e->worker)
            send_to_worker(conn, run, (uint16_t)i);
    }
    if (run->shards == 0 && first[e->worker] != NO_READ)
        send_to_worker(conn, run, first[e->worker]);
}

bool read_batch_begin(struct conn *conn, struct slice input)
{
    struct clients *c = conn->clients;
    struct read_run run;

    ASSERT(conn->batch == NULL && conn->stall == CONN_RUNS);
    if (input.len < SHORTEST_RUN * SHORTEST_READ || !may_begin(conn))
        return false;
    if (!find_run(conn, input, &run))
        return false;
    struct read_batch *b = malloc(sizeof *b + run.count * sizeof *b->reads);

    if (b == NULL)
        return false;
    *b = (struct read_batch){
        .id = ++c->last_batch, .started_us = c->engine->now_us, .count = run.count};
    for (uint32_t i = 0; i < run.count; i++)
        b->reads[i] = (struct batched_read){.key_at = (uint32_t)(run.keys[i].data - input.data),
                                            .key_len = (uint32_t)run.keys[i].len,
                                            .object_at = NO_OBJECT,
                                            .flags = run.flags[i]};
    conn->batch = b;
    c->batched_reads += b->count;
    conn_stall(conn, CONN_BATCH);
    send_shares(conn, &run);
    if (b->awaited == 0)
        stop_waiting(conn);
    else
        loop_arm(c->loop, &b->timeout,
                 loop_now_us(c->loop) + c->engine->conf.batch_timeout_ms * UINT64_C(1000),
                 stop_waiting, conn);
    return true;
}

/* Returns a copy of the share's bytes in the batch. It is empty if they are of no use. */
static struct slice keep_share(struct conn *conn, uint64_t batch, struct slice bytes)
{
    struct read_batch *b = conn != NULL ? conn->batch : NULL;

    if (b == NULL || b->id != batch || b->awaited == 0)
        return slice_of(NULL, 0);
    if (--b->awaited == 0)
        stop_waiting(conn);
    if (bytes.len == 0 || buf_append(&b->objects, bytes.data, bytes.len) != 0)
        return slice_of(NULL, 0);
    return slice_of(buf_head(&b->objects) + buf_len(&b->objects) - bytes.len, bytes.len);
}

static void set_object(struct read_batch *b, uint64_t i, struct slice object)
{
    ASSERT(i < b->count && b->reads[i].object_at == NO_OBJECT);
    b->reads[i].object_at = (uint32_t)(object.data - buf_head(&b->objects));
    b->reads[i].object_len = (uint32_t)object.len;
}

void read_batch_receive(struct clients *c, const struct msg_GET_BATCH_DONE *m)
{
    struct conn *conn = clients_find(c, m->client);
    struct slice rest = keep_share(conn, m->batch, m->objects), object;
    uint64_t i;

    while (varint_take(&rest, &i) && varint_take_string(&rest, &object))
        set_object(conn->batch, i, object);
    ASSERT(rest.len == 0);
}

void read_batch_receive_replies(struct conn *conn, uint64_t batch, uint16_t first,
                                struct slice array)
{
    struct slice rest = keep_share(conn, batch, array), reply;

    if (!resp_split_array(&rest, &(uint64_t){0}))
        return;
    for (uint16_t i = first;
         i != NO_READ && resp_split_reply(&rest, &reply) && reply.data[0] != ':';
         i = conn->batch->reads[i].next)
        set_object(conn->batch, i, reply);
}

bool read_batch_is_ready(const struct conn *conn)
{
    return conn->batch->awaited == 0;
}

uint64_t read_batch_started_us(const struct conn *conn)
{
    return conn->batch->started_us;
}

static bool has_options(const struct msg_GET *get)
{
    return (get->r | get->pr | get->timeout_ms | get->request_id) != 0;
}

bool read_batch_take(struct conn *conn, const struct msg_GET *get, struct coord_reply *answer)
{
    struct read_batch *b = conn->batch;
    const struct batched_read *read = &b->reads[b->next];

    ASSERT(b->next < b->count);
    if (read->object_at == NO_OBJECT || get->flags != read->flags || has_options(get) ||
        get->key.data != buf_head(&conn->in) + read->key_at || get->key.len != read->key_len)
        return false;
    *answer = (struct coord_reply){
        .object = slice_of(buf_head(&b->objects) + read->object_at, read->object_len)};
    b->taken = true;
    return true;
}

/* A command that has read for itself may have seen a newer version than the batch has for a later command. */
bool call_get_batched(struct call *call, const struct msg_GET *get, pending_answer_fn *answer,
                      int64_t arg0, int64_t arg1)
{
    const struct engine *e = call->engine;
    struct conn *conn = call->conn;
    uint64_t errors = call->clients->stats.command_errors;
    struct coord_reply reply;
    struct pending p;

    if (!read_batch_take(conn, get, &reply))
        return false;
    p.conn = conn;
    p.finish = NULL;
    p.write = p.blocks = p.counted = p.step = false;
    p.arg[0] = arg0;
    p.arg[1] = arg1;
    call->begun = true;
    command_begun_in_place(call, &p);
    p.started_us = read_batch_started_us(conn);
    if (!conn->copies)
        e->answered(e->arg, false, e->now_us - p.started_us);
    answer(&p, 0, &reply, conn_out(conn));
    command_ended(conn, &p, call->clients->stats.command_errors != errors);
    return true;
}

void read_batch_advance(struct conn *conn)
{
    struct read_batch *b = conn->batch;

    if (!b->taken || ++b->next == b->count)
        read_batch_end(conn);
    else
        b->taken = false;
}

void read_batch_end(struct conn *conn)
{
    struct clients *c = conn->clients;
    struct read_batch *b = conn->batch;

    ASSERT(c->batched_reads >= b->count);
    c->batched_reads -= b->count;
    if (b->next < b->count)
        conn->no_batch_until_us = c->engine->now_us + BACKOFF_US;
    loop_disarm(c->loop, &b->timeout);
    buf_free(&b->objects);
    free(b);
    conn->batch = NULL;
}

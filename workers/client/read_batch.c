/* A batch of reads, at the worker that has the connection. See read_batch.h. */
#include "workers/client/read_batch.h"

#include "base/check.h"
#include "base/varint.h"
#include "workers/client/database.h"
#include "workers/client/read_share.h"

#include <stdlib.h>

/* A shorter run does not repay its batch. Commands behind the run have to wait for it, so it must then be longer. */
#define SHORTEST_RUN       4
#define SHORTEST_INNER_RUN 32
#define SHORTEST_READ      (sizeof "*2\r\n$3\r\nGET\r\n$0\r\n\r\n" - 1)

/* A run ends after so many bytes of input. */
#define RUN_BYTES ((size_t)32 << 10)

/* A batch that ends early has read in vain, and the next one probably would too. */
#define BACKOFF_US 1000000u

#define NO_OBJECT UINT32_MAX

struct batched_read {
    uint32_t key_at, key_len;       /* in the connection's input */
    uint32_t object_at, object_len; /* in `objects`; NO_OBJECT until it has come */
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
struct run {
    uint32_t count;
    size_t bytes;
    struct slice keys[READ_BATCH_KEYS];
    uint16_t owners[READ_BATCH_KEYS];
};

static bool may_begin(const struct conn *conn)
{
    const struct clients *c = conn->clients;
    const struct engine *e = c->engine;

    return conn->port == CLIENTS_FRONT && conn->in_flight == 0 &&
           conn->transaction.state == TRANSACTION_NONE && e->now_us >= conn->no_batch_until_us &&
           c->batched_reads + READ_BATCH_KEYS <= READ_BATCH_IN_FLIGHT && !c->pausing &&
           !c->draining && engine_has_ring(e) && !database_is_linearizable(conn) &&
           !conn_is_stranger(conn);
}

static bool reads_one_key(const struct command *c)
{
    return c != NULL && c->first == 1 && c->last == 1 &&
           (c->flags & (CMD_READONLY | CMD_LINEARIZABLE_ONLY | CMD_ADMIN)) == CMD_READONLY;
}

/* Any other key goes straight to another node, and crosses no mailbox. */
static bool has_local_replica(const struct engine *e, uint32_t partition, struct slice key)
{
    const struct ring_walk *walk = &e->index->walk[partition];

    for (uint8_t i = 0; i < walk->primaries; i++)
        if (walk->member[i] == e->view->self)
            return i == 0 || e->replicas == NULL || i < e->replicas(e->arg, key);
    return false;
}

static void find_run(const struct conn *conn, struct slice input, struct run *run)
{
    const struct engine *e = conn->clients->engine;
    uint32_t most = conn_queue_limit(conn);
    struct slice name = {0}, words[2];

    run->count = run->bytes = 0;
    while (run->count < READ_BATCH_KEYS && run->count < most && run->bytes < RUN_BYTES) {
        size_t len = resp_parse_peek(input, words);

        if (len == 0 || words[1].len > LIMIT_KEY)
            return;
        if ((run->count == 0 || slice_compare_short(words[0], name) != 0) &&
            !reads_one_key(command_find(words[0])))
            return;
        uint32_t partition = position_slot_of_key(words[1]) >> (14 - e->view->q_bits);

        if (!has_local_replica(e, partition, words[1]))
            return;
        name = words[0];
        run->keys[run->count] = words[1];
        run->owners[run->count++] = ring_worker_of(partition, e->workers);
        run->bytes += len;
        slice_skip(&input, len);
    }
}

static void stop_waiting(void *arg)
{
    struct conn *conn = arg;

    conn->batch->awaited = 0;
    clients_dirty(conn->clients, conn);
}

/* Send the keys of the list that begins at `first`, and is linked by `next`. */
static void send_share(struct conn *conn, const struct run *run, const uint16_t *next,
                       uint16_t first)
{
    struct clients *c = conn->clients;
    const struct engine *e = c->engine;
    uint8_t keys[RUN_BYTES + LIMIT_KEY + 2 * VARINT_MAX], *end = keys;
    uint16_t owner = run->owners[first];
    uint32_t count = 0;
    struct msg m;

    for (uint16_t i = first; i != UINT16_MAX; i = next[i], count++)
        end = varint_store_string(varint_store(end, i), run->keys[i]);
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

/* This worker's own share comes last, so that the others work meanwhile. */
static void send_shares(struct conn *conn, const struct run *run)
{
    const struct engine *e = conn->clients->engine;
    uint16_t first[LIMIT_WORKERS], next[READ_BATCH_KEYS];

    memset(first, 0xff, e->workers * sizeof *first);
    for (uint32_t i = run->count; i-- > 0;) {
        next[i] = first[run->owners[i]];
        first[run->owners[i]] = (uint16_t)i;
    }
    for (uint32_t i = 0; i < run->count; i++)
        if (first[run->owners[i]] == i && run->owners[i] != e->worker)
            send_share(conn, run, next, (uint16_t)i);
    if (first[e->worker] != UINT16_MAX)
        send_share(conn, run, next, first[e->worker]);
}

bool read_batch_begin(struct conn *conn, struct slice input)
{
    struct clients *c = conn->clients;
    struct run run;

    ASSERT(conn->batch == NULL && conn->stall == CONN_RUNS);
    if (input.len < SHORTEST_RUN * SHORTEST_READ || !may_begin(conn))
        return false;
    find_run(conn, input, &run);
    if (run.count < (run.bytes == input.len ? SHORTEST_RUN : SHORTEST_INNER_RUN))
        return false;
    struct read_batch *b = malloc(sizeof *b + run.count * sizeof *b->reads);

    if (b == NULL)
        return false;
    *b = (struct read_batch){
        .id = ++c->last_batch, .started_us = c->engine->now_us, .count = run.count};
    for (uint32_t i = 0; i < run.count; i++)
        b->reads[i] = (struct batched_read){.key_at = (uint32_t)(run.keys[i].data - input.data),
                                            .key_len = (uint32_t)run.keys[i].len,
                                            .object_at = NO_OBJECT};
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

void read_batch_receive(struct clients *c, const struct msg_GET_BATCH_DONE *m)
{
    struct conn *conn = clients_find(c, m->client);
    struct read_batch *b = conn != NULL ? conn->batch : NULL;
    struct slice rest = m->objects, object;
    uint64_t i;

    if (b == NULL || b->id != m->batch || b->awaited == 0)
        return;
    if (--b->awaited == 0)
        stop_waiting(conn);
    size_t start = buf_len(&b->objects);

    if (buf_append(&b->objects, rest.data, rest.len) != 0)
        return;
    while (varint_take(&rest, &i) && varint_take_string(&rest, &object)) {
        ASSERT(i < b->count && b->reads[i].object_at == NO_OBJECT);
        b->reads[i].object_at = (uint32_t)(start + m->objects.len - rest.len - object.len);
        b->reads[i].object_len = (uint32_t)object.len;
    }
    ASSERT(rest.len == 0);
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
    return (get->flags | get->r | get->pr | get->timeout_ms | get->request_id) != 0;
}

bool read_batch_take(struct conn *conn, const struct msg_GET *get, struct coord_reply *answer)
{
    struct read_batch *b = conn->batch;
    const struct batched_read *read = &b->reads[b->next];

    ASSERT(b->next < b->count);
    if (read->object_at == NO_OBJECT || has_options(get) ||
        get->key.data != buf_head(&conn->in) + read->key_at || get->key.len != read->key_len)
        return false;
    *answer = (struct coord_reply){
        .object = slice_of(buf_head(&b->objects) + read->object_at, read->object_len)};
    b->taken = true;
    return true;
}

/* A command that has read for itself may have seen a newer version than the batch has for a later command. */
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

/* The order of requests of one key in one pipeline. See key_order.h. Runs in workers; makes no system
 * call. */
#include "workers/available/order/key_order.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "core/available/coord/coord_query.h"
#include "workers/available/order/key_order_impl.h"
#include "workers/available/order/update_batch.h"
#include "workers/batch/read_share.h"
#include "workers/client/call.h"
#include "workers/client/conn_impl.h"

#include <stdlib.h>

static_assert(LIMIT_CLIENT_REQUESTS + KEY_ORDER_SHARED < UINT16_MAX,
              "places are numbers of 16 bits");

#define ORPHAN_RETRY_US 1000 /* while the engine is busy */
#define SHARED_BYTES    4096 /* a longer update would delay those of other connections */

/* A shared queue has this bit and its round in place of a connection's id. */
#define SHARED ((uint64_t)1 << 63)

/* --- keys --- */

static uint16_t *bucket_of(struct key_order *o, uint64_t conn_id, uint64_t hash)
{
    return &o->bucket[(hash + conn_id / LIMIT_WORKERS) % KEY_ORDER_BUCKETS];
}

/* The entry of a connection's key, a new one if nothing of it is under way. There is room: each request
 * has one at most, and one shared queue. */
static struct key_use *enter(struct key_order *o, uint64_t conn_id, struct slice key)
{
    uint64_t hash = hash64(key.data, key.len);
    uint16_t *bucket = bucket_of(o, conn_id, hash), at;

    for (at = *bucket; at != 0; at = o->use[at].next)
        if (o->use[at].hash == hash && o->use[at].conn_id == conn_id)
            return &o->use[at];
    if (o->free != 0) {
        at = o->free;
        o->free = o->use[at].next;
    } else {
        ASSERT(o->taken < LIMIT_CLIENT_REQUESTS + KEY_ORDER_SHARED);
        at = ++o->taken;
    }
    o->use[at] = (struct key_use){.conn_id = conn_id, .hash = hash, .next = *bucket};
    *bucket = at;
    return &o->use[at];
}

static void leave(struct key_order *o, struct key_use *use)
{
    uint16_t *link = bucket_of(o, use->conn_id, use->hash), at = (uint16_t)(use - o->use);

    ASSERT(use->running == 0 && use->first == NULL);
    while (*link != at)
        link = &o->use[*link].next;
    *link = use->next;
    use->next = o->free;
    o->free = at;
}

static void begin(struct key_order *o, struct key_use *use, uint64_t token, bool write)
{
    use->running++;
    use->writing = write;
    o->of[(uint32_t)token] = (uint16_t)(use - o->use);
}

/* Does nothing that is under way stand in the way of a read (put NULL), or a write? */
static bool is_free_for(const struct engine *e, const struct key_use *use,
                        const struct msg_PUT *put)
{
    if (use->running == 0)
        return true;
    if (put == NULL)
        return !use->writing;
    return use->writing && use->coordinator != COORD_UNORDERED &&
           coord_next_coordinator(e->coord, put) == use->coordinator;
}

static int give_put(struct engine *e, struct key_use *use, uint64_t token,
                    const struct msg_PUT *put)
{
    int rc = coord_put(e->coord, token, put, e->now_us, e->wall_ms);

    if (rc == 0)
        use->coordinator = coord_last_coordinator(e->coord);
    return rc;
}

static void add_turn(struct key_waits *w, struct key_use *use)
{
    use->in_turn = true;
    use->next_turn = NULL;
    if (w->last != NULL)
        w->last->next_turn = use;
    else
        w->first = use;
    w->last = use;
}

static void run_orphans(void *arg);

static void add_orphan_turn(struct clients *c, struct key_use *use, uint64_t after_us)
{
    add_turn(&c->order->orphans, use);
    loop_arm(c->loop, &c->order->orphan_timer, loop_now_us(c->loop) + after_us, run_orphans, c);
}

static inline void end(struct clients *c, struct key_use *use)
{
    if (--use->running > 0 || use->in_turn)
        return;
    if (use->first == NULL) {
        leave(c->order, use);
        return;
    }
    struct conn *conn = use->first->pending->conn;
    if (conn == NULL || use->conn_id & SHARED) {
        add_orphan_turn(c, use, 0);
        return;
    }
    add_turn(&conn->waits, use);
    clients_dirty(c, conn);
}

void key_order_ended(struct clients *c, uint64_t token)
{
    struct key_order *o = c->order;
    uint16_t at = o->of[(uint32_t)token];

    if (at == 0)
        return;
    o->of[(uint32_t)token] = 0;
    end(c, &o->use[at]);
}

void key_order_reply(struct clients *c, uint64_t token, const struct coord_reply *answer)
{
    uint32_t part;
    struct pending *p = pending_answered(&c->pending, token, &part);

    if (p != NULL) {
        key_order_ended(c, token);
        clients_answer(c, p, part, answer);
    } else if (!update_batch_answer(c, token, answer)) {
        read_share_answer(c, token, answer);
    }
}

void key_order_end_batch(struct clients *c, struct key_use *use)
{
    end(c, use);
}

static void forget(struct clients *c, struct key_waits *waits, struct key_wait *w)
{
    waits->count--;
    waits->bytes -= w->size;
    c->order->bytes -= w->size;
    free(w);
}

/* --- waiting --- */

static struct slice copy(uint8_t **to, struct slice s)
{
    struct slice copied = slice_of(*to, s.len);

    if (s.len > 0)
        memcpy(*to, s.data, s.len);
    *to += s.len;
    return copied;
}

/* Have a request wait behind those of its key. `bytes` are to be copied. NULL: there is no room. */
static struct key_wait *wait_behind(struct conn *conn, struct key_use *use, struct pending *p,
                                    uint64_t token, size_t bytes)
{
    struct key_order *o = conn->clients->order;
    struct key_waits *waits = use->conn_id & SHARED ? &o->orphans : &conn->waits;
    size_t size = sizeof(struct key_wait) + bytes;
    struct key_wait *w = o->bytes + size <= LIMIT_CLIENT_WAITING ? malloc(size) : NULL;

    if (w == NULL)
        return NULL;
    w->next = NULL;
    w->pending = p;
    w->token = token;
    w->size = size;
    w->is_query = w->in_batch = false;
    w->batch_limit = UPDATE_BATCH_REQUESTS;
    if (use->first != NULL)
        use->last->next = w;
    else
        use->first = w;
    use->last = w;
    o->bytes += size;
    waits->bytes += size;
    waits->count++;
    conn->reads -= p->read; /* nothing can come of it yet */
    return w;
}

int key_order_get(const struct call *call, struct pending *p, uint64_t token,
                  const struct msg_GET *get)
{
    struct conn *conn = call->conn;
    struct engine *e = conn->clients->engine;
    struct key_use *use = enter(conn->clients->order, conn->id, get->key);

    if (use->first == NULL && is_free_for(e, use, NULL)) {
        begin(conn->clients->order, use, token, false);
        return coord_get(e->coord, token, get, e->now_us, e->wall_ms);
    }
    struct slice request = update_batch_encode(call, use, p);
    struct key_wait *w = wait_behind(conn, use, p, token, get->key.len + request.len);
    if (w == NULL)
        return -ERR_AGAIN;
    uint8_t *to = w->bytes;
    w->write = false;
    w->get = *get;
    w->get.key = copy(&to, get->key);
    w->request = copy(&to, request);
    return 0;
}

int key_order_get_after(struct conn *conn, uint64_t token, const struct msg_GET *get,
                        struct slice context)
{
    struct engine *e = conn->clients->engine;
    struct key_use *use = enter(conn->clients->order, conn->id, get->key);

    if (use->first != NULL || !is_free_for(e, use, NULL))
        return -ERR_AGAIN;
    begin(conn->clients->order, use, token, false);
    return coord_get_after(e->coord, token, get, context, e->now_us, e->wall_ms);
}

static int keep_put(const struct call *call, struct key_use *use, struct pending *p, uint64_t token,
                    const struct msg_PUT *put)
{
    struct slice request =
        put->op == PUT_UPDATE ? slice_of(NULL, 0) : update_batch_encode(call, use, p);
    struct key_wait *w = wait_behind(
        call->conn, use, p, token, put->key.len + put->value.len + put->context.len + request.len);
    if (w == NULL)
        return -ERR_AGAIN;
    uint8_t *to = w->bytes;
    w->write = true;
    w->put = *put;
    w->put.key = copy(&to, put->key);
    w->put.value = copy(&to, put->value);
    w->put.context = copy(&to, put->context);
    w->request = put->op == PUT_UPDATE ? w->put.value : copy(&to, request);
    return 0;
}

int key_order_put(const struct call *call, struct pending *p, uint64_t token,
                  const struct msg_PUT *put)
{
    if (call->conn->waits.write_barriers > 0)
        return -ERR_AGAIN;
    struct engine *e = call->engine;
    struct key_use *use = enter(call->clients->order, call->conn->id, put->key);

    if (use->first == NULL && is_free_for(e, use, put)) {
        begin(call->clients->order, use, token, true);
        return give_put(e, use, token, put);
    }
    return keep_put(call, use, p, token, put);
}

/* Was the key's last update another connection's? */
static bool is_contended(struct key_order *o, const struct key_use *use)
{
    struct key_update *last = &o->recent[use->hash % KEY_ORDER_RECENT];
    bool contended = last->hash == use->hash && last->conn_id != use->conn_id;

    *last = (struct key_update){use->hash, use->conn_id};
    return contended;
}

static bool share_update(const struct call *call, struct pending *p, uint64_t token,
                         const struct msg_PUT *put)
{
    struct key_order *o = call->clients->order;

    if (p->read || put->value.len > SHARED_BYTES)
        return false;
    struct key_use *shared = enter(o, SHARED | o->round, put->key);
    bool kept = keep_put(call, shared, p, token, put) == 0;

    if (shared->first == NULL)
        leave(o, shared);
    else if (!shared->in_turn)
        add_orphan_turn(call->clients, shared, 0);
    return kept;
}

int key_order_update(const struct call *call, struct pending *p, uint64_t token,
                     const struct msg_PUT *put)
{
    struct conn *conn = call->conn;
    struct key_order *o = call->clients->order;

    if (conn->waits.write_barriers > 0)
        return -ERR_AGAIN;
    struct key_use *use = enter(o, conn->id, put->key);

    if (use->first != NULL || use->running > 0)
        return key_order_put(call, p, token, put);
    if (conn->waits.expects_batch && keep_put(call, use, p, token, put) == 0) {
        add_turn(&conn->waits, use);
        clients_dirty(call->clients, conn);
        return 0;
    }
    begin(o, use, token, true);
    if (!is_contended(o, use) || !share_update(call, p, token, put))
        return give_put(call->engine, use, token, put);
    use->coordinator = COORD_UNORDERED;
    return 0;
}

void key_order_answer_first(struct clients *c, struct key_use *use,
                            const struct coord_reply *answer)
{
    struct key_wait *w = use->first;
    struct conn *conn = use->conn_id & SHARED ? NULL : w->pending->conn;
    uint64_t token = w->token;

    use->first = w->next;
    if (conn != NULL)
        conn->reads += w->pending->read;
    forget(c, conn != NULL ? &conn->waits : &c->order->orphans, w);
    key_order_reply(c, token, answer);
}

/* --- queries --- */

static void insert_query(struct key_use *use, struct key_wait *w)
{
    struct key_wait **link = &use->first;

    while (*link != NULL && (*link)->is_query)
        link = &(*link)->next;
    w->next = *link;
    *link = w;
    if (w->next == NULL)
        use->last = w;
}

int key_order_query(struct pending *p, struct slice key, struct slice object, struct slice request)
{
    struct conn *conn = p->conn;
    struct clients *c = conn->clients;
    struct key_wait *w = malloc(sizeof *w);

    if (w == NULL)
        return -ERR_NOMEM;
    /* The request that has just been answered has left room in both tables. */
    struct key_use *use = enter(c->order, conn->id, key);

    *w = (struct key_wait){.pending = p,
                           .token = pending_request(&c->pending, p, 0),
                           .is_query = true,
                           .query = {object, request}};
    insert_query(use, w);
    conn->in_flight++;
    conn->waits.count++;
    if (!use->in_turn)
        add_turn(&conn->waits, use);
    clients_dirty(c, conn);
    return 0;
}

/* Remove a query for whose reply there is room. It need not be the first: the client may be waiting for a later one. */
static struct key_wait *take_query(const struct conn *conn, struct key_use *use)
{
    struct key_wait *before = NULL;

    for (struct key_wait *w = use->first; w != NULL && w->is_query; before = w, w = w->next) {
        if (conn_output_full(conn, w->pending))
            continue;
        *(before != NULL ? &before->next : &use->first) = w->next;
        if (w->next == NULL)
            use->last = before;
        return w;
    }
    return NULL;
}

void key_order_delay_writes(struct conn *conn)
{
    conn->waits.write_barriers++;
}

void key_order_allow_writes(struct conn *conn)
{
    ASSERT(conn->waits.write_barriers > 0);
    conn->waits.write_barriers--;
}

/* --- its turn has come --- */

static int ask(struct clients *c, struct key_use *use, const struct key_wait *w)
{
    struct engine *e = c->engine;

    if (w->is_query) {
        int rc = object_open(&c->object, w->query.object);

        return rc != 0 ? rc
                       : coord_query(e->coord, w->token, &c->object, w->query.request, e->now_us,
                                     e->wall_ms);
    }
    return w->write ? give_put(e, use, w->token, &w->put)
                    : coord_get(e->coord, w->token, &w->get, e->now_us, e->wall_ms);
}

/* Its answer may come at once, and p is gone then. */
static int ask_in_turn(struct conn *conn, struct key_use *use, const struct key_wait *w)
{
    struct clients *c = conn->clients;
    struct pending *p = w->pending;
    size_t before = conn_unsent(conn);

    begin(c->order, use, w->token, w->write);
    conn->reads += p->read;
    if (p->finish == NULL)
        p->started_us = c->engine->now_us;
    int rc = ask(c, use, w);
    if (rc == -ERR_BUSY) {
        key_order_ended(c, w->token);
        conn->reads -= p->read;
        return rc;
    }
    if (rc != 0)
        key_order_reply(c, w->token, &(struct coord_reply){.status = rc});
    size_t now = conn_unsent(conn);
    conn_note_work(c, now > before ? now - before : 0);
    return 0;
}

static int ask_query(struct conn *conn, struct key_use *use)
{
    struct key_wait *w = take_query(conn, use);

    if (w == NULL)
        return -ERR_AGAIN;
    int rc = ask_in_turn(conn, use, w);

    if (rc != 0)
        insert_query(use, w);
    else
        forget(conn->clients, &conn->waits, w);
    return rc;
}

/* Returns 0 when nothing waits any more but for what is under way; -ERR_BUSY, or -ERR_AGAIN if the client
 * must read first. */
static int advance(struct conn *conn, struct key_use *use)
{
    struct clients *c = conn->clients;
    struct key_wait *w;

    while ((w = use->first) != NULL && is_free_for(c->engine, use, w->write ? &w->put : NULL)) {
        if ((c->pressure && w->write) || c->turn_over)
            return -ERR_BUSY;
        if (w->is_query) {
            int rc = ask_query(conn, use);

            if (rc != 0)
                return rc;
            continue;
        }
        if (w->pending->read && conn_output_full(conn, w->pending))
            return -ERR_AGAIN;
        if (key_wait_is_update(w)) {
            int rc = update_batch_send(c, use);

            conn->waits.expects_batch = rc != -ERR_NOTFOUND;
            if (rc == -ERR_BUSY)
                return rc;
            if (rc == 0) {
                conn_note_work(c, UPDATE_BATCH_BYTES);
                continue;
            }
        }
        use->first = w->next;
        if (ask_in_turn(conn, use, w) != 0) {
            use->first = w;
            return -ERR_BUSY;
        }
        forget(c, &conn->waits, w);
    }
    return 0;
}

bool key_order_go_on(struct conn *conn)
{
    struct key_use *use = conn->waits.first, *next;
    bool busy = false;

    conn->waits.first = conn->waits.last = NULL;
    for (; use != NULL; use = next) {
        int rc = busy ? -ERR_BUSY : advance(conn, use);

        next = use->next_turn;
        busy = rc == -ERR_BUSY;
        use->in_turn = false;
        if (rc != 0)
            add_turn(&conn->waits, use);
        else if (use->running == 0)
            leave(conn->clients->order, use);
    }
    return !busy;
}

/* --- nobody waits for the answers --- */

/* The request will never be given to the engine. */
static void discard(struct clients *c, struct key_waits *waits, struct key_wait *w)
{
    uint32_t part;
    struct pending *p = pending_answered(&c->pending, w->token, &part);

    ASSERT(p != NULL && p->conn == NULL);
    if (p->waiting == 0)
        pending_release(&c->pending, p);
    forget(c, waits, w);
}

/* Returns false if the engine is busy. */
static bool advance_orphans(struct clients *c, struct key_use *use)
{
    bool is_ordered = !(use->conn_id & SHARED);
    struct key_wait *w;

    while ((w = use->first) != NULL && is_free_for(c->engine, use, w->write ? &w->put : NULL)) {
        ASSERT(use->in_turn);
        if (!w->write) { /* left over from a batch */
            use->first = w->next;
            discard(c, &c->order->orphans, w);
            continue;
        }
        int rc = key_wait_is_update(w) ? update_batch_send(c, use) : -ERR_NOTFOUND;

        if (rc == -ERR_BUSY)
            return false;
        if (rc == 0)
            continue;
        if (is_ordered)
            begin(c->order, use, w->token, true);
        rc = ask(c, use, w);
        if (rc == -ERR_BUSY) {
            if (is_ordered)
                key_order_ended(c, w->token);
            return false;
        }
        if (rc != 0)
            key_order_reply(c, w->token, &(struct coord_reply){.status = rc});
        use->first = w->next;
        forget(c, &c->order->orphans, w);
    }
    return true;
}

static void run_orphans(void *arg)
{
    struct clients *c = arg;
    struct key_use *use = c->order->orphans.first, *next;

    c->order->round++;
    c->order->orphans.first = c->order->orphans.last = NULL;
    for (; use != NULL; use = next) {
        bool taken = advance_orphans(c, use);

        next = use->next_turn;
        use->in_turn = false;
        if (!taken)
            add_orphan_turn(c, use, ORPHAN_RETRY_US);
        else if (use->running == 0)
            leave(c->order, use);
    }
}

/* Drop the reads that wait for a key, and hand its writes from the connection to the orphans. */
static void keep_writes(struct conn *conn, struct key_use *use)
{
    struct key_waits *orphans = &conn->clients->order->orphans;
    struct key_wait **link = &use->first, *w;

    while ((w = *link) != NULL) {
        if (!w->write && !w->in_batch) {
            *link = w->next;
            discard(conn->clients, &conn->waits, w);
            continue;
        }
        conn->waits.count--;
        conn->waits.bytes -= w->size;
        orphans->count++;
        orphans->bytes += w->size;
        use->last = w;
        link = &w->next;
    }
}

void key_order_leave(struct conn *conn)
{
    struct key_order *o = conn->clients->order;

    for (uint16_t at = 1; at <= o->taken && conn->waits.count > 0; at++) {
        struct key_use *use = &o->use[at];

        if (use->conn_id != conn->id || use->first == NULL)
            continue;
        keep_writes(conn, use);
        use->in_turn = false;
        if (use->first != NULL)
            add_orphan_turn(conn->clients, use, 0);
        else if (use->running == 0)
            leave(o, use);
    }
}

void key_order_close(struct clients *c)
{
    struct key_order *o = c->order;

    loop_disarm(c->loop, &o->orphan_timer);
    buf_free(&o->batch);
    for (uint16_t at = 1; at <= o->taken && o->orphans.count > 0; at++) {
        for (struct key_wait *w; (w = o->use[at].first) != NULL;) {
            o->use[at].first = w->next;
            discard(c, &o->orphans, w);
        }
    }
}

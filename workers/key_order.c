/* The order of requests of one key in one pipeline. See key_order.h. Runs in workers; makes no system
 * call. */
#include "workers/key_order.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "workers/conn_impl.h"

#include <stdlib.h>

_Static_assert(LIMIT_CLIENT_REQUESTS < UINT16_MAX, "places are numbers of 16 bits");

/* A request that waits. The bytes that it names are behind it. */
struct key_wait {
    struct key_wait *next;
    struct pending *pending;
    uint64_t token;
    size_t size;
    bool write;
    bool look; /* others are to be heard first, or are being heard */
    union {
        struct msg_GET get;
        struct msg_PUT put;
    };
    uint8_t bytes[];
};

/* --- keys --- */

static uint16_t *bucket_of(struct key_order *o, uint64_t conn_id, uint64_t hash)
{
    return &o->bucket[(hash + conn_id / LIMIT_WORKERS) % KEY_ORDER_BUCKETS];
}

/* The entry of a connection's key, a new one if nothing of it is under way. There is room: each request
 * has one at most. */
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
        ASSERT(o->taken < LIMIT_CLIENT_REQUESTS);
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

/* Does nothing that is under way stand in the way of a read (put NULL), or a write? Who looks first must be alone. */
static bool is_free_for(const struct engine *e, const struct key_use *use,
                        const struct msg_PUT *put, bool look)
{
    if (use->running == 0)
        return true;
    if (put == NULL)
        return !use->writing;
    return use->writing && !look &&
           (e->next_coordinator == NULL ||
            e->next_coordinator(e->arg, put->key) == use->coordinator);
}

static int give_put(struct engine *e, struct key_use *use, uint64_t token,
                    const struct msg_PUT *put)
{
    int rc = e->put(e->arg, token, put);

    if (rc == 0 && e->last_coordinator != NULL)
        use->coordinator = e->last_coordinator(e->arg);
    return rc;
}

static void add_turn(struct conn *conn, struct key_use *use)
{
    struct key_waits *w = &conn->waits;

    use->in_turn = true;
    use->next_turn = NULL;
    if (w->last != NULL)
        w->last->next_turn = use;
    else
        w->first = use;
    w->last = use;
}

/* Does it depend on what is there what the write makes of the key? */
static bool depends(const struct msg_PUT *put)
{
    return put->op == PUT_EXPIRE || (put->flags & PUT_KEEP_TTL) != 0 ||
           (put->op == PUT_DELETE && (put->flags & PUT_HAS_CONTEXT) == 0);
}

static bool looks_first(const struct engine *e, const struct msg_PUT *put)
{
    bool expires = put->expiry != 0 && (put->flags & PUT_HAS_CONTEXT) == 0;

    return (depends(put) || (expires && e->now_us < e->lacks_until_us)) && e->replicas != NULL &&
           (e->replicas(e->arg, put->key) > 1 || put->request_id != 0);
}

/* Is it done by what this node has, if others cannot be heard? */
static bool goes_unheard(const struct engine *e, const struct msg_PUT *put)
{
    return !depends(put) || (put->op != PUT_EXPIRE && e->writes_unread != NULL &&
                             e->writes_unread(e->arg, put->key));
}

void key_order_ended(struct clients *c, uint64_t token)
{
    struct key_order *o = &c->order;
    uint16_t at = o->of[(uint32_t)token];
    struct key_use *use = &o->use[at];

    if (at == 0)
        return;
    o->of[(uint32_t)token] = 0;
    if (--use->running > 0 || use->in_turn)
        return;
    if (use->first == NULL) {
        leave(o, use);
        return;
    }
    struct conn *conn = use->first->pending->conn;
    add_turn(conn, use);
    clients_dirty(c, conn);
}

static void forget(struct conn *conn, struct key_wait *w)
{
    conn->waits.count--;
    conn->waits.bytes -= w->size;
    conn->clients->order.bytes -= w->size;
    free(w);
}

/* Make of a write what follows from the read before it. False: nothing is left to be written, and *instead is the
 * answer. */
static bool learn(struct clients *c, struct msg_PUT *put, const struct coord_reply *answer,
                  struct coord_reply *instead)
{
    struct sibling winner;

    if (answer->status != 0) {
        *instead = *answer;
        instead->flags = PUT_UNHEARD;
        return goes_unheard(c->engine, put);
    }
    if (answer->object.len > 0 && object_open(&c->object, answer->object) == 0 &&
        object_winner(&c->object, c->engine->wall_ms, &winner, NULL)) {
        put->known = c->object.causal.time; /* another worker or node may coordinate the write */
        return true;
    }
    /* Who coordinates may still have something that has been deleted. */
    put->flags &= ~(uint32_t)PUT_KEEP_TTL;
    *instead = (struct coord_reply){0};
    return (put->flags & PUT_IF_EXISTS) == 0;
}

enum key_look key_order_looked(struct clients *c, uint64_t token, const struct coord_reply *answer,
                               struct coord_reply *instead)
{
    struct key_order *o = &c->order;
    uint16_t at = (uint32_t)token < LIMIT_CLIENT_REQUESTS ? o->of[(uint32_t)token] : 0;
    struct key_wait *w = at != 0 ? o->use[at].first : NULL;

    if (w == NULL || w->token != token)
        return KEY_NO_LOOK;
    if (learn(c, &w->put, answer, instead)) {
        w->look = false;
        key_order_ended(c, token);
        return KEY_HEARD;
    }
    struct conn *conn = w->pending->conn;

    conn->reads += w->pending->read; /* it is answered now */
    o->use[at].first = w->next;
    forget(conn, w);
    return KEY_SETTLED;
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
    struct key_order *o = &conn->clients->order;
    size_t size = sizeof(struct key_wait) + bytes;
    struct key_wait *w = o->bytes + size <= LIMIT_CLIENT_WAITING ? malloc(size) : NULL;

    if (w == NULL)
        return NULL;
    w->next = NULL;
    w->pending = p;
    w->token = token;
    w->size = size;
    if (use->first != NULL)
        use->last->next = w;
    else
        use->first = w;
    use->last = w;
    o->bytes += size;
    conn->waits.bytes += size;
    conn->waits.count++;
    conn->reads -= p->read; /* nothing can come of it yet */
    return w;
}

int key_order_get(struct conn *conn, struct pending *p, uint64_t token, const struct msg_GET *get)
{
    struct engine *e = conn->clients->engine;
    struct key_use *use = enter(&conn->clients->order, conn->id, get->key);

    if (use->first == NULL && is_free_for(e, use, NULL, false)) {
        begin(&conn->clients->order, use, token, false);
        return e->get(e->arg, token, get);
    }
    struct key_wait *w = wait_behind(conn, use, p, token, get->key.len);
    if (w == NULL)
        return -ERR_AGAIN;
    uint8_t *to = w->bytes;
    w->write = w->look = false;
    w->get = *get;
    w->get.key = copy(&to, get->key);
    return 0;
}

int key_order_put(struct conn *conn, struct pending *p, uint64_t token, const struct msg_PUT *put)
{
    struct engine *e = conn->clients->engine;
    struct key_use *use = enter(&conn->clients->order, conn->id, put->key);
    bool look = looks_first(e, put);
    bool now = use->first == NULL && is_free_for(e, use, put, look);
    struct key_wait *w = NULL;

    if (!now || look)
        w = wait_behind(conn, use, p, token, put->key.len + put->value.len + put->context.len);
    if (w == NULL && !now)
        return -ERR_AGAIN;
    if (w == NULL) {
        begin(&conn->clients->order, use, token, true);
        return give_put(e, use, token, put);
    }
    if (now) {
        add_turn(conn, use);
        clients_dirty(conn->clients, conn);
    }
    uint8_t *to = w->bytes;
    w->write = true;
    w->look = look;
    w->put = *put;
    w->put.key = copy(&to, put->key);
    w->put.value = copy(&to, put->value);
    w->put.context = copy(&to, put->context);
    return 0;
}

/* --- its turn has come --- */

static int ask(struct clients *c, struct key_use *use, const struct key_wait *w)
{
    struct engine *e = c->engine;

    return w->write ? give_put(e, use, w->token, &w->put) : e->get(e->arg, w->token, &w->get);
}

/* Have the replicas that a read asks heard: what is news to the coordinator it takes in. */
static int look(struct clients *c, struct key_use *use)
{
    struct engine *e = c->engine;
    uint64_t token = use->first->token;
    const struct msg_PUT *put = &use->first->put;
    uint32_t timeout_ms = put->timeout_ms != 0 ? put->timeout_ms : e->conf.timeout_ms;
    struct msg_GET get = {
        .key = put->key, .timeout_ms = (timeout_ms + 1) / 2, .request_id = put->request_id};

    begin(&c->order, use, token, true);
    int rc = e->get(e->arg, token, &get);
    if (rc == -ERR_BUSY)
        key_order_ended(c, token);
    else if (rc != 0)
        clients_reply(c, token, &(struct coord_reply){.status = rc});
    return rc == -ERR_BUSY ? rc : 0;
}

/* Its answer may come at once, and p is gone then. */
static int ask_in_turn(struct conn *conn, struct key_use *use, const struct key_wait *w)
{
    struct clients *c = conn->clients;
    struct pending *p = w->pending;
    size_t before = conn_unsent(conn);

    begin(&c->order, use, w->token, w->write);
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
        clients_reply(c, w->token, &(struct coord_reply){.status = rc});
    size_t now = conn_unsent(conn);
    conn_note_work(c, now > before ? now - before : 0);
    return 0;
}

/* Returns 0 when nothing waits any more but for what is under way; -ERR_BUSY, or -ERR_AGAIN if the client
 * must read first. */
static int advance(struct conn *conn, struct key_use *use)
{
    struct clients *c = conn->clients;
    struct key_wait *w;

    while ((w = use->first) != NULL &&
           is_free_for(c->engine, use, w->write ? &w->put : NULL, w->look)) {
        if (c->pressure || c->turn_over)
            return -ERR_BUSY;
        if (w->pending->read && conn_output_full(conn, w->pending))
            return -ERR_AGAIN;
        if (w->look) {
            if (look(c, use) != 0)
                return -ERR_BUSY;
            continue;
        }
        use->first = w->next;
        if (ask_in_turn(conn, use, w) != 0) {
            use->first = w;
            return -ERR_BUSY;
        }
        forget(conn, w);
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
            add_turn(conn, use);
        else if (use->running == 0)
            leave(&conn->clients->order, use);
    }
    return !busy;
}

/* --- nobody waits for the answers --- */

static void carry_out(struct clients *c, struct key_use *use, const struct key_wait *w)
{
    uint32_t part;
    /* An old value would be the newest. */
    bool unheard =
        w->look && w->put.op == PUT_EXPIRE && c->engine->now_us < c->engine->lacks_until_us;

    if (w->write && !unheard && !c->draining && ask(c, use, w) == 0)
        return;
    struct pending *p = pending_answered(&c->pending, w->token, &part);
    ASSERT(p != NULL);
    if (p->waiting == 0)
        pending_release(&c->pending, p);
}

void key_order_leave(struct conn *conn)
{
    struct key_order *o = &conn->clients->order;

    for (uint16_t at = 1; at <= o->taken && conn->waits.count > 0; at++) {
        struct key_use *use = &o->use[at];
        struct key_wait *w;

        if (use->conn_id != conn->id || use->first == NULL)
            continue;
        /* While others are being heard for the first one: that is not waited for. */
        if (o->of[(uint32_t)use->first->token] == at) {
            o->of[(uint32_t)use->first->token] = 0;
            use->running--;
        }
        while ((w = use->first) != NULL) {
            use->first = w->next;
            carry_out(conn->clients, use, w);
            forget(conn, w);
        }
        use->in_turn = false;
        if (use->running == 0)
            leave(o, use);
    }
}

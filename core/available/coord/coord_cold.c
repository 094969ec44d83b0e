/* Requests that wait. See coord_cold.h. Runs in workers and in the simulator. */
#include "core/available/coord/coord_cold.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/available/coord/coord_after.h"
#include "core/available/coord/coord_event.h"
#include "core/available/coord/coord_large.h"
#include "core/available/coord/coord_order.h"
#include "core/available/coord/coord_query.h"
#include "core/available/coord/coord_receipt.h"

#define RETRY_US           1000u /* while the worker is too busy for the request */
#define FULL_POOL_RETRY_US 10000u
#define OVERFLOW_BYTES     (2 * (size_t)LIMIT_OBJECT)

/* The order of writes. Those whose positions share a list are in it oldest first. */

static struct cold_list *list_of(struct coord *c, const struct request *r)
{
    return &(r->u.cold.kind == COLD_PARKED ? c->cold.parked
                                           : c->cold.lists)[r->pos.b[POSITION_BYTES - 1]];
}

/* The first write of this position, from `r` on. */
static struct request *find_write(struct request *r, const struct position *pos)
{
    while (r != NULL && memcmp(&r->pos, pos, sizeof *pos) != 0)
        r = r->u.cold.next;
    return r;
}

bool coord_cold_has_write(const struct coord *c, const struct position *pos)
{
    return !c->cold.running &&
           find_write(c->cold.lists[pos->b[POSITION_BYTES - 1]].first, pos) != NULL;
}

struct request *coord_cold_next_write(const struct request *r)
{
    return r->kind == REQUEST_COLD && r->u.cold.ordered ? find_write(r->u.cold.next, &r->pos)
                                                        : NULL;
}

static bool follows_write(struct coord *c, const struct request *r)
{
    return r->u.cold.ordered && find_write(list_of(c, r)->first, &r->pos) != r;
}

void coord_cold_wait_in_order(struct coord *c, struct request *r, enum wait_reason reason,
                              const struct position *pos, bool in_front)
{
    r->pos = *pos;
    struct cold_list *list = list_of(c, r);
    struct request *first = find_write(list->first, pos);

    r->u.cold.ordered = true;
    c->cold.ordered++;
    c->cold.receipts += r->u.cold.kind == COLD_MERGE;
    if (in_front && first != NULL) {
        r->u.cold.next = list->first;
        list->first = r;
        coord_cold_wait(c, first, WAIT_EARLIER_WRITE);
    } else {
        *(list->first != NULL ? &list->last->u.cold.next : &list->first) = r;
        list->last = r;
    }
    coord_cold_wait(c, r, first != NULL && !in_front ? WAIT_EARLIER_WRITE : reason);
}

static void remove_write(struct coord *c, struct request *r)
{
    struct cold_list *list = list_of(c, r);
    struct request *before = NULL, *successor = find_write(r->u.cold.next, &r->pos);

    if (successor != NULL && !follows_write(c, r)) {
        successor->wait = WAIT_RETRY;
        table_schedule(&c->table, successor, c->now_us);
    }
    for (struct request *at = list->first; at != r; at = at->u.cold.next) {
        ASSERT(at != NULL);
        before = at;
    }
    *(before != NULL ? &before->u.cold.next : &list->first) = r->u.cold.next;
    if (list->last == r)
        list->last = before;
    c->cold.ordered--;
    c->cold.receipts -= r->u.cold.kind == COLD_MERGE;
}

/* Keeping a request. */

/* The byte strings of a request, in the order of the holds `key`, `old` and `context`. */
struct strings {
    struct slice *at[3];
    unsigned count;
};

static struct strings strings_of(struct cold *cold)
{
    switch ((enum cold_kind)cold->kind) {
    case COLD_GET:
        return (struct strings){{&cold->get.key}, 1};
    case COLD_PUT:
    case COLD_PARKED:
        return (struct strings){{&cold->put.key, &cold->put.value, &cold->put.context}, 3};
    case COLD_READ:
        return (struct strings){{&cold->read.key}, 1};
    case COLD_MERGE:
        return (struct strings){{&cold->merge.object, &cold->merge.hint}, 2};
    case COLD_QUERY:
        return (struct strings){{&cold->query.key, &cold->query.commands, &cold->query.dots}, 3};
    case COLD_FETCH_PAGES:
        return (struct strings){{&cold->fetch.position, &cold->fetch.ids, &cold->fetch.signatures},
                                3};
    case COLD_READ_DONE:
        return (struct strings){{&cold->read_done.object}, 1};
    case COLD_GET_DONE:
        return (struct strings){{&cold->get_done.object}, 1};
    case COLD_MERGED:
    case COLD_GET_ACTION:
    case COLD_PUT_SEND:
        break;
    }
    return (struct strings){0};
}

/* Copy the strings to the heap. false: there is no room. */
static bool overflow(struct coord *c, struct cold *cold)
{
    struct strings strings = strings_of(cold);
    size_t bytes = 0;

    for (unsigned i = 0; i < strings.count; i++)
        bytes += strings.at[i]->len;
    if (c->cold.overflow_bytes + bytes > OVERFLOW_BYTES)
        return false;
    buf_init(&cold->overflow, bytes);
    uint8_t *to = buf_reserve(&cold->overflow, bytes);

    if (to == NULL)
        return false;
    for (unsigned i = 0; i < strings.count; to += strings.at[i++]->len)
        if (strings.at[i]->len > 0)
            strings.at[i]->data = memcpy(to, strings.at[i]->data, strings.at[i]->len);
    buf_filled(&cold->overflow, bytes);
    c->cold.overflow_bytes += bytes;
    return true;
}

static bool is_coordinated(const struct cold *cold)
{
    return cold->kind == COLD_GET || cold->kind == COLD_PUT;
}

/* A GET or PUT needs a second slot when it runs. They also leave room for the work of requests that have begun. */
static bool has_slot(const struct coord *c, const struct cold *cold)
{
    return c->table.used < c->table.count - c->table.count / 16 &&
           (!is_coordinated(cold) || c->cold.coordinated < c->table.count / 2);
}

/* NULL if there is no room. Half of the blocks stay free for requests that run. */
static struct request *keep(struct coord *c, const struct asker *asker, struct cold *cold,
                            uint64_t deadline_us)
{
    struct strings strings = strings_of(cold);
    uint64_t blocks = 0;

    for (unsigned i = 0; i < strings.count; i++)
        blocks += hold_blocks(strings.at[i]->len);
    bool fits = blocks == 0 || blocks + c->holds.count / 2 <= c->holds.free;

    if (!has_slot(c, cold) || (!fits && !overflow(c, cold)))
        return NULL;
    struct request *r = table_take(&c->table, REQUEST_COLD);
    struct hold *holds[] = {&r->key, &r->old, &r->context};

    for (unsigned i = 0; fits && i < strings.count; i++)
        *holds[i] = hold_keep(&c->holds, *strings.at[i]);
    r->asker = *asker;
    r->start_us = c->now_us;
    r->deadline_us = deadline_us;
    r->u.cold = *cold;
    c->cold.coordinated += is_coordinated(cold);
    return r;
}

/* Nobody extends the deadline of a quorum, so the merges for a client's request must not wait for a long job. */
static uint64_t patience_ends_us(const struct coord *c, const struct request *r)
{
    uint64_t timeout_us = 1000ull * c->conf.timeout_ms;

    if (r->kind != REQUEST_COLD ||
        (r->u.cold.kind != COLD_MERGE && r->u.cold.kind != COLD_READ_DONE))
        return r->deadline_us;
    return min_u64(r->deadline_us,
                   r->start_us + timeout_us / (r->u.cold.kind == COLD_MERGE ? 4 : 8));
}

bool coord_cold_may_wait(const struct coord *c, int rc, uint64_t deadline_us)
{
    return wait_is_needed(rc) || (rc == WAIT_RETRY && c->now_us + RETRY_US < deadline_us);
}

void coord_cold_wait(struct coord *c, struct request *r, enum wait_reason reason)
{
    uint64_t due_us = r->deadline_us;

    r->wait = (int16_t)reason;
    if (reason == WAIT_RETRY) {
        due_us = c->now_us + RETRY_US;
    } else if (reason == WAIT_EARLIER_WRITE) {
        ASSERT(follows_write(c, r));
    } else if (reason == WAIT_DISK) {
        if (c->host.fetch(c->host.arg, r->id) != 0)
            due_us = min_u64(due_us, c->now_us + FULL_POOL_RETRY_US);
    } else if (!large_enqueue(c->large, reason, r->id)) {
        due_us = c->now_us + AGAIN_US;
    } else if (patience_ends_us(c, r) > c->now_us) {
        due_us = patience_ends_us(c, r);
    }
    table_schedule(&c->table, r, due_us);
}

/* With a position, the work is ordered among the writes there. */
static int start(struct coord *c, enum wait_reason reason, const struct asker *asker,
                 struct cold *cold, uint64_t deadline_us, const struct position *pos)
{
    struct request *r = keep(c, asker, cold, deadline_us);

    if (r == NULL)
        return -ERR_BUSY;
    if (pos != NULL)
        coord_cold_wait_in_order(c, r, reason, pos, false);
    else
        coord_cold_wait(c, r, reason);
    struct slice key;

    if (cold->kind == COLD_MERGE && pos == NULL && object_peek_key(cold->merge.object, &key) == 0) {
        r->pos = position_of(key);
        coord_order_track(c, r);
    }
    coord_count(c, COORD_COLD, r->wait == WAIT_DISK);
    return 0;
}

static int defer(struct coord *c, enum wait_reason reason, const struct asker *asker,
                 struct cold *cold, uint64_t deadline_us, const struct position *pos)
{
    if (!c->cold.running)
        return start(c, reason, asker, cold, deadline_us, pos);
    c->cold.missed = reason;
    return 0;
}

int coord_cold_defer(struct coord *c, enum wait_reason reason, const struct asker *asker,
                     struct cold *cold, uint64_t deadline_us)
{
    return defer(c, reason, asker, cold, deadline_us, NULL);
}

/* With this worker's own lists, a repeated read would be refused again, and could miss again. */
int coord_cold_get(struct coord *c, const struct asker *asker, const struct place *place,
                   const struct msg_GET *get, uint64_t deadline_us)
{
    struct cold cold = {.kind = COLD_GET, .get = *get};

    if (coord_is_borrowed(c, place))
        cold.borrowed =
            (struct borrowed_walk){place->epoch, *place->proposer, place->phase, *place->walk};
    return defer(c, WAIT_DISK, asker, &cold, deadline_us, NULL);
}

int coord_cold_put(struct coord *c, enum wait_reason reason, const struct asker *asker,
                   const struct place *place, const struct msg_PUT *put)
{
    /* It may yet be forwarded to another coordinator. */
    c->last_coordinator = COORD_UNORDERED;
    return defer(c, reason, asker, &(struct cold){.kind = COLD_PUT, .put = *put},
                 coord_deadline(c, put->timeout_ms), &place->pos);
}

int coord_cold_merge(struct coord *c, enum wait_reason reason, const struct asker *asker,
                     const struct msg_MERGE *m)
{
    struct position pos;
    struct slice key;
    uint64_t id;
    bool is_receipt = asker->id == 0 && object_peek_key(m->object, &key) == 0 &&
                      receipt_parse_key(key, &pos, &id);
    uint64_t deadline_us = coord_deadline(c, 0) + (asker->relay ? LARGE_SHIPPING_PATIENCE_US : 0);

    return defer(c, reason, asker, &(struct cold){.kind = COLD_MERGE, .merge = *m}, deadline_us,
                 is_receipt ? &pos : NULL);
}

int coord_cold_action(struct coord *c, const struct request *r, struct cold *cold,
                      uint64_t deadline_us)
{
    return start(c, WAIT_DISK, &(struct asker){.id = r->id}, cold, deadline_us, NULL);
}

bool coord_cold_follow(struct coord *c, const struct asker *from, const struct position *pos,
                       struct cold *answer)
{
    return coord_cold_has_write(c, pos) &&
           defer(c, WAIT_EARLIER_WRITE, from, answer, coord_deadline(c, 0), pos) == 0;
}

/* Going on. */

void coord_cold_forget(struct coord *c, struct request *r)
{
    if (r->u.cold.ordered)
        remove_write(c, r);
    c->cold.coordinated -= is_coordinated(&r->u.cold);
    c->cold.overflow_bytes -= buf_len(&r->u.cold.overflow);
    buf_free(&r->u.cold.overflow);
    coord_release(c, r);
}

void coord_close(struct coord *c)
{
    large_close(c->large);
    for (uint32_t slot = 0; slot < c->table.ready && c->table.used > 0; slot++) {
        struct request *r = &c->table.slots[slot];

        if (r->kind == REQUEST_COLD)
            coord_cold_forget(c, r);
        else if (r->kind == REQUEST_BATCH)
            coord_batch_release(c, r);
        else if (r->kind == REQUEST_SHARE)
            coord_share_release(c, r);
        else if (r->kind == REQUEST_PUT && r->is_batch)
            coord_release(c, r);
    }
}

void coord_cold_link_down(struct coord *c, struct request *r)
{
    if (r->u.cold.kind != COLD_MERGE || r->asker.id != 0) /* a repair needs no link */
        coord_cold_forget(c, r);
}

void coord_fetched(struct coord *c, uint64_t token, uint64_t now_us)
{
    coord_enter(c, now_us, c->wall_ms);
    struct request *r = table_find(&c->table, token);

    if (r == NULL) {
        large_fetched(c->large, token);
        return;
    }
    ASSERT(r->kind == REQUEST_COLD || r->kind == REQUEST_RMW || r->kind == REQUEST_BATCH);
    table_schedule(&c->table, r, now_us);
}

/* Whoever waits for the other kinds times out by itself. */
static void fail(struct coord *c, const struct request *r, int status)
{
    struct coord_reply reply = {.status = status};

    if (r->u.cold.kind == COLD_GET) {
        coord_answer_get(c, &r->asker, &reply);
    } else if (r->u.cold.kind == COLD_PUT) {
        reply.flags = status == -ERR_TIMEOUT ? PUT_UNHEARD : 0;
        coord_answer_put(c, &r->asker, &reply);
    } else if (r->u.cold.kind == COLD_GET_ACTION) {
        coord_get_resume(c, table_find(&c->table, r->asker.id), &r->u.cold.action, status);
    }
}

/* The request again, with its strings in its own blocks or in `copies`. */
static bool restore(struct coord *c, const struct request *r, struct buf *copies, struct cold *out)
{
    const struct hold *holds[] = {&r->key, &r->old, &r->context};
    size_t bytes = 0;

    *out = r->u.cold;
    if (buf_len(&out->overflow) > 0)
        return true;
    struct strings strings = strings_of(out);

    ASSERT(strings.count <= sizeof holds / sizeof holds[0]);
    for (unsigned i = 0; i < strings.count; i++)
        bytes += holds[i]->len > HOLD_BLOCK ? holds[i]->len : 0;
    if (bytes > 0 && buf_reserve(copies, bytes) == NULL)
        return false;
    for (unsigned i = 0; i < strings.count; i++)
        *strings.at[i] = hold_bytes(&c->holds, holds[i], copies);
    return true;
}

static int run_get(struct coord *c, const struct request *r, const struct msg_GET *get)
{
    struct place place;

    if (!coord_place(c, get->key, &place))
        return -ERR_STALE;
    if (r->u.cold.borrowed.epoch != 0)
        coord_borrow(c, &place, &r->u.cold.borrowed, NULL);
    if (place.mine)
        return coord_get_here(c, &r->asker, &place, get, r->deadline_us);
    return r->asker.remote ? -ERR_STALE : coord_forward_get(c, &r->asker, &place, get);
}

static int run_put(struct coord *c, const struct request *r, struct msg_PUT *put)
{
    struct place place;

    if (!coord_place(c, put->key, &place))
        return -ERR_STALE;
    put->timeout_ms = (uint32_t)((r->deadline_us - c->now_us + 999) / 1000);
    int rc = place.mine ? coord_put_here(c, &r->asker, &place, put) : -ERR_STALE;

    if (rc == 0 || rc == -ERR_BUSY || r->asker.remote)
        return rc;
    /* Another coordinator may do better. */
    return coord_forward_put(c, &r->asker, &place, put, rc);
}

/* After an error, the work has had no effect. */
static int run(struct coord *c, const struct request *r, struct cold *cold)
{
    struct request *write;

    switch ((enum cold_kind)cold->kind) {
    case COLD_GET:
        return run_get(c, r, &cold->get);
    case COLD_PUT:
        return run_put(c, r, &cold->put);
    case COLD_PARKED:
        UNREACHABLE();
    case COLD_READ:
        coord_serve_read(c, &r->asker, &cold->read);
        break;
    case COLD_MERGE:
        coord_serve_merge(c, &r->asker, &cold->merge);
        break;
    case COLD_QUERY:
        coord_query_serve(c, &r->asker, &cold->query);
        break;
    case COLD_FETCH_PAGES:
        coord_large_serve(c, &r->asker, &cold->fetch);
        break;
    case COLD_READ_DONE:
        coord_take_read(c, &r->asker, &cold->read_done);
        break;
    case COLD_GET_DONE:
        if (!r->asker.muted)
            coord_after_fetched(c, &r->asker, &cold->get_done);
        break;
    case COLD_MERGED:
        coord_take_merged(c, &r->asker, &cold->merged);
        break;
    case COLD_GET_ACTION:
        return coord_get_resume(c, table_find(&c->table, r->asker.id), &cold->action, 0);
    case COLD_PUT_SEND:
        write = table_find(&c->table, r->asker.id);
        if (write != NULL) /* otherwise it has left a hint */
            coord_put_resume_send(c, write, cold->target);
        break;
    }
    return 0;
}

static int try_again(struct coord *c, const struct request *r, struct cold *cold)
{
    ASSERT(!c->cold.running);
    c->cold.running = true;
    c->cold.missed = 0;
    c->cold.impatient = c->now_us >= patience_ends_us(c, r);
    int rc = run(c, r, cold);

    c->cold.running = c->cold.impatient = false;
    return c->cold.missed != 0 ? c->cold.missed : rc;
}

void coord_cold_continue(struct coord *c, struct request *r)
{
    struct buf copies = {0};
    struct cold cold;
    int rc = -ERR_TIMEOUT;

    ASSERT(r->kind == REQUEST_COLD);
    ASSERT((r->wait == WAIT_EARLIER_WRITE) == follows_write(c, r));
    if (c->now_us < r->deadline_us)
        rc = restore(c, r, &copies, &cold) ? try_again(c, r, &cold) : -ERR_BUSY;
    buf_free(&copies);
    if (coord_cold_may_wait(c, rc, r->deadline_us)) {
        coord_cold_wait(c, r, rc);
    } else {
        if (rc != 0)
            fail(c, r, rc);
        coord_cold_forget(c, r);
    }
}

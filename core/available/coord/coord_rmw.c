/* Read-modify-write requests. See coord_rmw.h. Runs in workers and in the simulator. */
#include "core/available/coord/coord_rmw.h"

#include "base/check.h"
#include "base/err.h"
#include "core/available/coord/coord_cold.h"
#include "core/available/coord/coord_event.h"
#include "core/available/coord/coord_order.h"
#include "core/available/large/large.h"
#include "core/available/object/object_batch.h"

static bool depends_on_old(const struct msg_PUT *put)
{
    return put->op == PUT_EXPIRE || (put->op == PUT_BATCH && object_batch_deletes(put->value)) ||
           (put->op == PUT_UPDATE && !COORD_BUG(CONDITION_UNORDERED)) ||
           (put->flags & (PUT_KEEP_TTL | PUT_RETURN_OLD)) != 0 ||
           (put->op == PUT_DELETE && (put->flags & PUT_HAS_CONTEXT) == 0);
}

bool coord_rmw_applies(const struct place *place, const struct msg_PUT *put)
{
    if (!depends_on_old(put))
        return false;
    /* With a single node, the one worker that owns the key already knows everything. */
    return place->walk->count > 1 || place->other != NULL || place->self != 0 ||
           put->request_id != 0;
}

int coord_rmw_submit(struct coord *c, const struct asker *asker, const struct place *place,
                     const struct msg_PUT *put)
{
    struct msg_PUT flagged = *put;

    flagged.flags |= PUT_READ_FIRST;
    int rc = coord_forward_put(c, asker, place, &flagged, 0);

    return rc == 0 || rc == -ERR_BUSY ? rc : coord_forward_put(c, asker, place, &flagged, rc);
}

/* ---- The read. */

/* A request that holds the write. NULL: there is no room. */
static struct request *keep(struct coord *c, const struct asker *asker, const struct msg_PUT *put,
                            const struct rmw *state, uint64_t deadline_us)
{
    struct request *r =
        coord_kept_blocks(put) <= c->holds.free ? table_take(&c->table, REQUEST_RMW) : NULL;

    if (r == NULL)
        return NULL;
    r->asker = *asker;
    r->deadline_us = deadline_us;
    r->wait = WAIT_RETRY; /* once its read has ended */
    r->u.rmw = *state;
    coord_keep_put(c, r, &r->u.rmw.kept, put);
    return r;
}

int coord_rmw_begin(struct coord *c, const struct asker *asker, const struct place *place,
                    const struct msg_PUT *put)
{
    uint32_t timeout_ms = put->timeout_ms != 0 ? put->timeout_ms : c->conf.timeout_ms;
    struct msg_GET get = {
        .key = put->key, .timeout_ms = (timeout_ms + 1) / 2, .request_id = put->request_id};
    struct rmw state = {.pos = place->pos,
                        .reversions = coord_order_reversions(c, &place->pos),
                        .heard_primary = true};
    struct request *r = keep(c, asker, put, &state, coord_deadline(c, timeout_ms));

    if (r == NULL)
        return -ERR_BUSY;
    struct asker reader = {.id = r->id,
                           .before_write = true,
                           .warns = put->op == PUT_UPDATE,
                           .for_update = put->op == PUT_UPDATE && !(put->flags & PUT_WITH_READS)};
    int rc = 0;

    if (COORD_BUG(READ_FIRST_SKIPPED))
        coord_rmw_read_done(c, r->id, &(struct coord_reply){0});
    else
        rc = coord_get_here(c, &reader, place, &get, coord_deadline(c, get.timeout_ms));
    ASSERT(rc == 0 || rc == -ERR_BUSY);
    if (rc != 0)
        coord_release(c, r);
    return rc;
}

void coord_rmw_note_read(struct coord *c, const struct request *read)
{
    struct request *r = table_find(&c->table, read->asker.id);

    if (r == NULL)
        return;
    ASSERT(r->kind == REQUEST_RMW && read->kind == REQUEST_GET);
    r->u.rmw.marked = read->u.get.marked;
    r->u.rmw.heard_primary = get_heard_primary(&read->u.get);
    r->u.rmw.confirmed = read->confirmed;
    r->u.rmw.merge_error = read->merge_error;
}

void coord_rmw_read_done(struct coord *c, uint64_t id, const struct coord_reply *reply)
{
    struct request *r = table_find(&c->table, id);
    struct sibling winner;

    if (r == NULL)
        return; /* the link to its requester broke */
    struct rmw *rmw = &r->u.rmw;

    ASSERT(r->kind == REQUEST_RMW && r->heap_at == COORD_NOWHERE);
    rmw->status = reply->status;
    rmw->need = reply->need;
    rmw->got = reply->got;
    if (reply->status == 0 && reply->object.len > 0 && object_open(&c->found, reply->object) == 0) {
        rmw->found = true;
        if (object_winner(&c->found, c->wall_ms, &winner, NULL) ||
            (rmw->kept.flags & PUT_RETURN_OLD) != 0)
            rmw->kept.known = c->found.causal.time;
    }
    table_schedule(&c->table, r, c->now_us);
}

/* ---- The write. */

/* May the write go by the coordinator's own replica, although the read has failed? Only where the configuration prefers
 * writes to reads, and never if the client is to get the old value or an old value would be written again. */
static bool goes_unread(const struct place *place, const struct rmw *rmw, const struct msg_PUT *put)
{
    return put->op != PUT_EXPIRE && (put->flags & (PUT_RETURN_OLD | PUT_WITH_READS)) == 0 &&
           place->rule->sloppy && place->rule->w < place->rule->r &&
           (!rmw->marked || rmw->heard_primary);
}

/* Is the request settled without a write? *reply is then its answer. */
static bool is_settled(const struct place *place, const struct rmw *rmw, const struct msg_PUT *put,
                       struct coord_reply *reply)
{
    *reply = (struct coord_reply){
        .status = rmw->status, .need = rmw->need, .got = rmw->got, .flags = PUT_UNHEARD};
    if (rmw->status != 0 && !goes_unread(place, rmw, put))
        return true;
    *reply = COORD_UNPROVEN;
    if (COORD_BUG(FALLBACKS_PROVE_ABSENCE))
        return false;
    return !rmw->found && !rmw->heard_primary && put->op != PUT_SET && put->op != PUT_UPDATE &&
           !COORD_BUG(FALLBACKS_REMOVE_UNSEEN);
}

/* This worker is the coordinator. Errors as of coord_put_here(). */
static int write_here(struct coord *c, const struct asker *asker, const struct place *place,
                      const struct rmw *rmw, const struct msg_PUT *put)
{
    const struct quorum_rule *rule = place->rule;
    bool confirms = coord_wanted(0, rule->r, place->n) >= coord_wanted(0, rule->w, place->n);

    if (!place->mine)
        return -ERR_STALE;
    if (rmw->merge_error == -ERR_BUSY) /* the vnode was being created */
        return coord_rmw_begin(c, asker, place, put);
    /* The key may have become plain since the read began, which then has warned no primary. */
    if (put->op == PUT_UPDATE && rmw->reversions != coord_order_reversions(c, &place->pos))
        return coord_rmw_begin(c, asker, place, put);
    if (rmw->merge_error != 0 && (put->flags & PUT_FULL_ANYHOW) == 0)
        return rmw->merge_error;
    int rc = coord_put_after_read(c, asker, place, put, confirms ? rmw->confirmed : 0,
                                  rmw->heard_primary);

    /* The own replica is behind because it could not store what the read found. */
    return rc == -ERR_STALE && rmw->merge_error != 0 ? rmw->merge_error : rc;
}

/* 0: the request has been answered or passed on. Otherwise nothing has happened. */
static int carry_out(struct coord *c, const struct asker *asker, const struct rmw *rmw,
                     struct msg_PUT *put)
{
    struct coord_reply reply;
    struct place place;

    if (!coord_place(c, put->key, &place))
        return -ERR_UNAVAILABLE;
    if (is_settled(&place, rmw, put, &reply)) {
        coord_answer_put(c, asker, &reply);
        return 0;
    }
    /* The write would be concurrent with what the read has found. A strict quorum, or a client's read, must see that. */
    if (rmw->merge_error == LARGE_LACKS_PAGES && put->flags & PUT_FULL_ANYHOW) {
        if (!place.rule->sloppy || put->flags & PUT_WITH_READS)
            return LARGE_LACKS_PAGES;
        put->known = 0;
    }
    int rc = write_here(c, asker, &place, rmw, put);

    if (rc == 0 || rc == -ERR_BUSY || wait_is_needed(rc) || asker->remote)
        return rc;
    return coord_forward_put(c, asker, &place, put, rc);
}

void coord_rmw_continue(struct coord *c, struct request *r)
{
    ASSERT(r->kind == REQUEST_RMW);
    if (coord_order_expects_set(c, &r->u.rmw.pos) &&
        coord_cold_may_wait(c, WAIT_RETRY, r->deadline_us)) {
        coord_cold_wait(c, r, WAIT_RETRY);
        return;
    }
    struct asker asker = r->asker;
    struct rmw rmw = r->u.rmw;
    uint64_t deadline_us = r->deadline_us;
    struct msg_PUT put;
    bool copied = coord_kept_put(c, r, &rmw.kept, &put);
    int rc = copied ? -ERR_TIMEOUT : -ERR_NOMEM;

    coord_release(c, r);
    if (copied && c->now_us < deadline_us) {
        put.timeout_ms = (uint32_t)((deadline_us - c->now_us + 999) / 1000);
        rc = carry_out(c, &asker, &rmw, &put);
    }
    r = coord_cold_may_wait(c, rc, deadline_us) ? keep(c, &asker, &put, &rmw, deadline_us) : NULL;
    ASSERT(r != NULL || !wait_is_needed(rc)); /* it has the slot and blocks that it had before */
    if (r != NULL)
        coord_cold_wait(c, r, rc);
    else if (rc != 0)
        coord_answer_put(
            c, &asker,
            &(struct coord_reply){.status = rc, .flags = rc == -ERR_TIMEOUT ? PUT_UNHEARD : 0});
}

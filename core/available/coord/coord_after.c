/* Reads that must cover a context. See coord_after.h. Runs in workers and in the simulator. */
#include "core/available/coord/coord_after.h"

#include "base/check.h"
#include "base/err.h"
#include "core/available/coord/coord_cold.h"
#include "core/available/coord/coord_event.h"
#include "core/available/large/large.h"
#include "core/ring/datacenter.h"

static void fail(struct coord *c, struct request *r, int status)
{
    coord_end_get(c, r, &(struct coord_reply){.status = status});
}

static struct slice key_of(struct coord *c, const struct request *r)
{
    return hold_copy(&c->holds, &r->key, c->after_key, sizeof c->after_key);
}

/* Request r may have ended when this returns 0. */
static int read_locally(struct coord *c, struct request *r, const struct place *place,
                        struct slice key)
{
    struct asker reader = {.id = r->id, .for_after = true};
    struct msg_GET get = {.key = key, .r = r->u.after.r, .pr = r->u.after.pr};

    r->u.after.reading = true;
    r->u.after.fetched = false;
    table_schedule(&c->table, r, UINT64_MAX); /* the read has the same deadline */
    return coord_get_here(c, &reader, place, &get, r->deadline_us);
}

int coord_after_begin(struct coord *c, const struct asker *asker, const struct place *place,
                      const struct msg_GET *get, struct slice context, uint64_t deadline_us)
{
    if (get->key.len > LIMIT_KEY || context.len > LIMIT_CONTEXT_TEXT ||
        causal_from_text(&c->seen, get->key, context) != 0) {
        coord_count(c, COORD_BADCTX, 1);
        coord_answer_get(c, asker, &(struct coord_reply){.status = -ERR_BADCTX});
        return 0;
    }
    /* During a cut these wait long, and must leave room for other requests. */
    if (c->table.used >= c->table.count / 2 ||
        hold_blocks(get->key.len) + hold_blocks(context.len) > c->holds.free / 2)
        return -ERR_BUSY;
    struct request *r = table_take(&c->table, REQUEST_AFTER);

    r->asker = *asker;
    r->pos = place->pos;
    r->partition = place->partition;
    r->deadline_us = deadline_us;
    r->key = hold_keep(&c->holds, get->key);
    r->context = hold_keep(&c->holds, context);
    r->u.after = (struct after){.r = get->r, .pr = get->pr};
    int rc = read_locally(c, r, place, get->key);

    if (rc != 0)
        coord_release(c, r);
    return rc;
}

/* The object may be in either scratch buffer. */
static bool is_covered(struct coord *c, const struct request *r, struct slice object)
{
    uint64_t horizon_ms;
    int rc = causal_from_text(&c->seen, key_of(c, r),
                              hold_copy(&c->holds, &r->context, c->text, sizeof c->text));

    ASSERT(rc == 0);
    if (causal_is_empty(&c->seen) || COORD_BUG(AFTER_IGNORED))
        return true;
    if (coord_standing(c, r->partition, &horizon_ms) == STANDING_WHOLE && horizon_ms != 0 &&
        c->seen.time != 0 && hlc_ms(c->seen.time) <= horizon_ms)
        return true;
    return object.len > 0 && object_open(&c->found, object) == 0 &&
           causal_includes(&c->found.causal, &c->seen);
}

void coord_after_read_done(struct coord *c, uint64_t id, const struct coord_reply *reply)
{
    struct request *r = table_find(&c->table, id);

    ASSERT(r != NULL && r->kind == REQUEST_AFTER && r->u.after.reading);
    r->u.after.reading = false;
    /* The other data centres have used up the time, and the local replicas are not at fault. */
    if (reply->status != 0 && r->u.after.asked && c->now_us >= r->deadline_us)
        fail(c, r, -ERR_BEHIND);
    else if (reply->status != 0 || is_covered(c, r, reply->object))
        coord_end_get(c, r, reply);
    else
        table_schedule(&c->table, r, c->now_us);
}

/* ---- The other data centres. Each has its index in the view as its index in r->member and r->worker. */

static void query_dc(struct coord *c, struct request *r, uint8_t dc, struct slice key)
{
    struct after *after = &r->u.after;
    uint64_t left_ms = (r->deadline_us - c->now_us) / 1000;
    struct msg m = {.kind = MSG_GET,
                    .u.GET = {.request = r->id,
                              .key = key,
                              .flags = GET_ALL,
                              .timeout_ms = (uint32_t)(left_ms - left_ms / 8) + 1}};
    struct ring_walker walker;
    struct ring_walk walk = {0};

    if (c->view->datacenters[dc].epoch != 0) {
        datacenter_walker_init(&walker, c->view, dc, false);
        ring_walker_walk(&walker, r->partition, datacenter_replicas(c->view, dc), &walk);
    }
    after->sites[dc].state = AFTER_SITE_DONE;
    while (after->sites[dc].tried < walk.primaries) {
        uint16_t member = walk.member[after->sites[dc].tried++];

        r->member[dc] = member;
        r->worker[dc] = (uint8_t)coord_worker_at(c, member, r->partition);
        if (coord_send(c, member, r->worker[dc], &m) == 0) {
            after->sites[dc].state = AFTER_SITE_ASKED;
            return;
        }
    }
}

/* Returns whether an answer is still to come. */
static bool query_dcs(struct coord *c, struct request *r, struct slice key)
{
    struct after *after = &r->u.after;
    bool waits = false;

    coord_count(c, COORD_REMOTE_READ, c->has_remote_sites && !after->asked);
    after->asked = true;
    for (uint8_t dc = 1; dc < datacenter_count(c->view); dc++) {
        if (after->sites[dc].state == AFTER_SITE_UNASKED)
            query_dc(c, r, dc, key);
        waits |= after->sites[dc].state == AFTER_SITE_ASKED;
    }
    return waits;
}

static void wake(struct coord *c, struct request *r)
{
    if (!r->u.after.reading)
        table_schedule(&c->table, r, c->now_us);
}

static int merge_fetched(struct coord *c, const struct request *r, uint16_t member,
                         struct slice object)
{
    struct slice key = key_of(c, r);
    struct merged merged;
    int rc = coord_merge_in(c, r->partition, &r->pos, &key, object, true, &merged);

    if (rc == LARGE_LACKS_PAGES && ring_keeps(c->index, r->partition, c->view->self))
        return large_pull(c->large, &r->pos, &c->theirs, member, LARGE_SHIPPING_PATIENCE_US);
    return rc;
}

void coord_after_fetched(struct coord *c, const struct asker *from, const struct msg_GET_DONE *m)
{
    struct request *r = table_find(&c->table, m->request);
    uint8_t dc = c->view->members[from->member].site;
    uint64_t horizon_ms;

    if (r == NULL || r->kind != REQUEST_AFTER || r->u.after.sites[dc].state != AFTER_SITE_ASKED ||
        r->member[dc] != from->member) {
        coord_count(c, COORD_LATE_ANSWER, 1);
        return;
    }
    bool merges = m->status == 0 && m->object.len > 0 &&
                  coord_standing(c, r->partition, &horizon_ms) != STANDING_AWAY;
    int rc = merges ? merge_fetched(c, r, from->member, m->object) : 0;

    if (wait_is_needed(rc) &&
        coord_cold_defer(c, rc, from, &(struct cold){.kind = COLD_GET_DONE, .get_done = *m},
                         r->deadline_us) == 0)
        return;
    r->u.after.sites[dc].state = m->status == 0 ? AFTER_SITE_DONE : AFTER_SITE_UNASKED;
    /* Also after a merge that failed: the shipped write may have arrived meanwhile. */
    r->u.after.fetched |= m->status == 0;
    wake(c, r);
}

void coord_after_link_down(struct coord *c, struct request *r, uint16_t member, uint16_t worker)
{
    for (uint8_t dc = 1; dc < LIMIT_DATACENTERS; dc++) {
        if (member == RING_NO_OWNER)
            r->u.after.sites[dc] = (struct after_site){AFTER_SITE_UNASKED, 0};
        else if (r->u.after.sites[dc].state == AFTER_SITE_ASKED && r->member[dc] == member &&
                 r->worker[dc] == worker)
            r->u.after.sites[dc].state = AFTER_SITE_UNASKED;
        else
            continue;
        wake(c, r);
    }
}

void coord_after_continue(struct coord *c, struct request *r)
{
    struct slice key = key_of(c, r);
    struct place place;

    ASSERT(r->kind == REQUEST_AFTER && !r->u.after.reading);
    if (c->now_us >= r->deadline_us) {
        fail(c, r, -ERR_BEHIND);
    } else if (r->u.after.fetched) {
        int rc = coord_place(c, key, &place) && place.mine ? read_locally(c, r, &place, key)
                                                           : -ERR_UNAVAILABLE;

        if (rc != 0)
            fail(c, r, rc);
    } else if (query_dcs(c, r, key)) {
        table_schedule(&c->table, r, r->deadline_us);
    } else {
        fail(c, r, -ERR_BEHIND);
    }
}

/* Carries out the actions of put.h for the writes that are coordinated here. Runs in workers and in the simulator. */
#include "core/available/coord/coord_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "core/available/coord/coord_cold.h"
#include "core/available/coord/coord_event.h"
#include "core/available/object/object_batch.h"

/* Have the request's object at hand: what the own vnode holds now, which may be more than what was
 * written then. */
static int have_object(struct coord *c, struct request *r)
{
    struct slice key;
    int rc;

    if (c->object_of == r->id)
        return 0;
    buf_clear(c->scratch_b);
    key = hold_bytes(&c->holds, &r->key, c->scratch_b);
    rc = c->host.load(c->host.arg, r->partition, &r->pos, key, &c->object, &c->last_lsn);
    if (rc == 0)
        rc = object_open(&c->mine, c->object);
    /* A record that was damaged meanwhile may be there again, by way of others, without the write. */
    if (rc == 0 && !causal_covers(&c->mine.causal, r->dot))
        rc = -ERR_CORRUPT;
    if (rc != 0)
        return rc;
    c->object_of = r->id;
    c->object_loaded = true;
    return 0;
}

static bool is_spare(const struct coord *c, const struct request *r, uint8_t target)
{
    const struct put_setup *s = &r->u.put.setup;
    uint32_t unreachable = 0;

    for (uint8_t i = 0; i < s->primaries; i++)
        if (i != target && i != s->self &&
            !c->host.reachable(c->host.arg, r->member[i], r->worker[i]))
            unreachable |= 1u << i;
    return put_can_spare(&r->u.put, target, unreachable);
}

static int send_object(struct coord *c, struct request *r, const struct put_action *a)
{
    struct msg m = {.kind = MSG_MERGE,
                    .u.MERGE = {.request = r->id,
                                .epoch = r->epoch,
                                .list = r->list,
                                .also = r->also,
                                .first = r->first,
                                .also_first = r->also_first}};

    if (r->synced && !COORD_BUG(SYNC_NOT_ASKED))
        m.u.MERGE.flags |= MERGE_SYNCED;
    if (r->asker.relay)
        m.u.MERGE.flags |= MERGE_RELAYED;
    else if (is_spare(c, r, a->target))
        m.u.MERGE.flags |= MERGE_SPARE;
    if (!c->host.reachable(c->host.arg, r->member[a->target], r->worker[a->target]))
        return -ERR_UNAVAILABLE;
    int rc = r->is_batch ? 0 : have_object(c, r);

    if (rc == -ERR_COLD)
        return coord_cold_action(c, r, &(struct cold){.kind = COLD_PUT_SEND, .target = a->target},
                                 r->deadline_us);
    if (rc != 0)
        return -ERR_CORRUPT;
    m.u.MERGE.object = r->is_batch ? buf_slice(&r->u.rows) : c->object;
    m.u.MERGE.flags |= r->is_batch ? MERGE_BATCH : 0;
    if (a->primary != PUT_NOBODY) {
        m.u.MERGE.hint = slice_of(c->view->members[r->member[a->primary]].id.b, NODE_ID_BYTES);
        m.u.MERGE.repair = r->u.put.pulling >> a->target & 1; /* as for a blocking read repair */
        coord_count(c, COORD_FALLBACK_WRITE, 1);
    }
    return c->host.send(c->host.arg, r->member[a->target], r->worker[a->target], &m);
}

void coord_put_resume_send(struct coord *c, struct request *r, uint8_t target)
{
    const struct put *p = &r->u.put;
    struct put_action a = {.kind = PUT_DO_SEND, .target = target, .primary = p->holds_for[target]};

    if (p->state[target] != PUT_TARGET_SENT && p->state[target] != PUT_TARGET_LATE)
        return;
    if (send_object(c, r, &a) != 0)
        coord_put_event(c, r, (struct put_event){.kind = PUT_ON_FAIL, .target = target});
}

static void keep_hint(struct coord *c, const struct request *r, uint8_t primary,
                      const struct position *pos)
{
    uint64_t lsn;
    int rc = c->host.hint_add(c->host.arg, r->partition, &c->view->members[r->member[primary]].id,
                              pos, &lsn);

    if (rc == 0 && lsn > c->last_lsn)
        c->last_lsn = lsn;
    coord_count(c, rc == 0 ? COORD_HINT : COORD_HINT_FAILED, 1);
    if (c->object_loaded)
        c->object_of = 0;
}

void coord_put_keep_hint(struct coord *c, struct request *r, uint8_t primary)
{
    struct row_batch rows;

    if (!r->is_batch) {
        keep_hint(c, r, primary, &r->pos);
        return;
    }
    ASSERT(object_batch_open(buf_slice(&r->u.rows), &(struct object_batch_head){0}, &rows) == 0);
    for (struct object_row row; object_batch_next(&rows, &row);)
        keep_hint(c, r, primary, &row.pos);
}

static void tell(struct coord *c, struct request *r, const struct put_action *a)
{
    struct coord_reply reply = {.status = a->ok          ? 0
                                          : a->primaries ? -ERR_NOPRIMARIES
                                                         : -ERR_NOQUORUM,
                                .need = a->need,
                                .got = a->got,
                                .flags = r->flags};

    if (!a->ok) {
        coord_count(c, COORD_NOQUORUM, 1);
        if (c->now_us >= r->deadline_us)
            coord_count(c, COORD_TIMEOUT, 1);
    }
    hold_drop(&c->holds, &r->written);
    coord_answer_held(c, &r->asker, &reply, &r->context, &r->old);
}

void coord_put_event(struct coord *c, struct request *r, struct put_event event)
{
    /* A send that fails is an event too; each target can fail once. */
    struct put_event queue[1 + LIMIT_WALK] = {event};
    struct put_actions actions;

    for (uint32_t at = 0, end = 1; at < end; at++) {
        put_step(&r->u.put, queue[at], c->now_us, &actions);
        for (uint32_t i = 0; i < actions.count; i++) {
            const struct put_action *a = &actions.list[i];

            switch ((enum put_action_kind)a->kind) {
            case PUT_DO_SEND:
                if (send_object(c, r, a) != 0) {
                    ASSERT(end <= LIMIT_WALK);
                    queue[end++] = (struct put_event){.kind = PUT_ON_FAIL, .target = a->target};
                }
                break;
            case PUT_DO_HINT:
                coord_put_keep_hint(c, r, a->primary);
                break;
            case PUT_DO_BLAME:
                coord_blame(c, r, a->target);
                break;
            case PUT_DO_REPLY:
                tell(c, r, a);
                break;
            case PUT_DO_CLOSE:
                coord_release(c, r);
                return;
            }
        }
    }
    uint64_t due = put_due(&r->u.put);

    table_schedule(&c->table, r, due > c->now_us ? due : c->now_us + 1);
}

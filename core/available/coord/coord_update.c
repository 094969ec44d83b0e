/* Writes that change a mergeable state. See coord_update.h. */
#include "core/available/coord/coord_update.h"

#include "base/err.h"
#include "base/number.h"
#include "core/available/coord/coord_rmw.h"
#include "core/available/large/large_command.h"
#include "core/available/update/update.h"

/* The conditions of a plain write have been checked, and *w says what it does. */
static void apply_plain(const struct msg_PUT *put, const struct object_write *w,
                        struct mergeable *s)
{
    if (w->tombstone) {
        mergeable_clear(s);
        return;
    }
    if (put->op == PUT_SET)
        mergeable_assign(s, MERGEABLE_STRING, slice_str(""), put->value);
    mergeable_set_expiry(s, w->expiry_ms);
}

/* The request then waits for the disk, or goes to another coordinator. */
static bool failed_on_page(const struct mergeable *s)
{
    return s->error != 0 && s->error != -ERR_LIMIT && s->error != -ERR_NOMEM;
}

static int execute(struct coord *c, uint32_t partition, const struct msg_PUT *put,
                   struct update_key *key, struct buf *value, struct resp_out *reply,
                   struct object_write *w)
{
    const struct mergeable_write *write = &key->state.write;
    uint64_t horizon_ms;

    key->run_script = c->host.run_script;
    key->script_arg = c->host.arg;
    if (put->op != PUT_UPDATE) {
        key->needs_primary = key->state.type == MERGEABLE_NONE && put->op == PUT_EXPIRE;
        if (key->needs_primary)
            return COORD_UNCHANGED;
        if (key->state.type == MERGEABLE_NONE && put->flags & PUT_KEEP_TTL)
            w->expiry_ms = 0;
        apply_plain(put, w, &key->state);
    } else if (update_execute(key, 1, put->value, true, write->now_ms, write->time, reply) != 0) {
        return failed_on_page(&key->state) ? key->state.error : COORD_UNCHANGED;
    } else if (!key->state.changed) {
        return COORD_UNCHANGED;
    }
    if (coord_standing(c, partition, &horizon_ms) != STANDING_WHOLE)
        horizon_ms = 0;
    mergeable_drop_own_runs(&key->state);
    int rc = object_mergeable_store(&key->state, horizon_ms, value, w);

    if ((rc != -ERR_LIMIT && rc != -ERR_AGAIN) || put->op != PUT_UPDATE)
        return rc;
    update_reply_too_large(&key->state, reply, rc);
    return COORD_UNCHANGED;
}

int coord_update_execute(void *arg, uint32_t partition, struct update_key *key,
                         struct large_command *command)
{
    struct msg_PUT put = {.op = PUT_UPDATE, .key = command->key, .value = command->request};
    int rc =
        execute(arg, partition, &put, key, &command->value, &command->reply, &command->sibling);

    command->needs_primary = key->needs_primary;
    return rc;
}

/* The sibling gets the job's dot. Its time is recent, so the tombstone horizon cannot have passed it. */
static int take_result(const struct large_command *done, struct coord_update *update,
                       struct object_write *w)
{
    resp_raw(&update->reply, buf_head(&done->reply.buf), buf_len(&done->reply.buf));
    w->dot = done->write.dot;
    if (update->backdated != 0 && !done->sibling.mergeable)
        w->time = update->backdated;
    w->time = w->time > done->write.time ? w->time : done->write.time;
    w->value = done->sibling.value;
    w->expiry_ms = done->sibling.expiry_ms;
    w->mergeable = done->sibling.mergeable;
    w->tombstone = done->sibling.tombstone;
    update->needs_primary = done->needs_primary;
    return update->reply.failed ? -ERR_NOMEM : done->status;
}

static int apply_directly(struct coord *c, const struct place *place, const struct msg_PUT *put,
                          struct coord_update *update, struct object_write *w)
{
    struct update_key key = {.name = put->key, .now_ns = c->host.now_ns};
    struct page_store store = large_store(c->large, &place->pos);
    bool paged = buf_len(&update->old) > 0;
    bool timed = put->op == PUT_UPDATE && c->host.now_ns != NULL &&
                 update_wants_time(put->value, paged ? LIMIT_VALUE : c->mine.encoded.len);
    uint64_t started_ns = timed ? c->host.now_ns() : 0;
    int rc = paged ? large_load_state(c->large, &store, &c->mine,
                                      !w->tombstone && put->op != PUT_SET, &key.state)
                   : object_mergeable_load(&c->mine, c->wall_ms, &key.state);

    if (c->host.page_get != NULL)
        key.state.store = &store;
    uint64_t seen = max_u64(c->mine.causal.time, key.state.expiry_time);

    w->time = hlc_later_than(w->time, seen);
    key.state.write = (struct mergeable_write){
        w->dot, update->backdated != 0 ? hlc_later_than(update->backdated, seen) : w->time,
        c->wall_ms};
    if (rc == 0 && key.state.store != NULL && put->op == PUT_UPDATE)
        rc = large_command_begin(&key, put->value);
    if (rc == 0) {
        update->was_empty = put->op != PUT_UPDATE && key.state.type == MERGEABLE_NONE;
        rc = execute(c, place->partition, put, &key, &update->value, &update->reply, w);
        update->needs_primary = key.needs_primary;
    }
    if (rc == 0 && !w->mergeable)
        w->time = key.state.write.time;
    if (rc < 0)
        rc = large_command_fail(c->large, &place->pos, &c->mine, &key, put->value, rc);
    mergeable_free(&key.state);
    if (timed && rc >= 0)
        update_reply_time(put->value, c->host.now_ns() - started_ns, &update->reply);
    return rc >= 0 && update->reply.failed ? -ERR_NOMEM : rc;
}

int coord_update_apply(struct coord *c, const struct place *place, const struct msg_PUT *put,
                       struct coord_update *update, struct object_write *w)
{
    const struct large_command *done = NULL;

    buf_clear(&update->value);
    resp_clear(&update->reply);
    if (large_has_updates(c->large) && large_command_await_update(c->large, &place->pos) != 0)
        return WAIT_LONG_UPDATE;
    if (large_has_updates(c->large) && put->op == PUT_UPDATE)
        done = large_command_result(c->large, &place->pos, put->value, &c->mine, w->dot.vnode);
    if (done == NULL)
        return apply_directly(c, place, put, update, w);
    return done->status < 0 ? done->status : take_result(done, update, w);
}

/* After an error in the reply, the sender splits its batch, so the additions in it succeed. A status would fail them all. */
struct coord_reply coord_update_refusal(const struct msg_PUT *put)
{
    if (put->op == PUT_UPDATE && update_is_batch(put->value))
        return (struct coord_reply){.context =
                                        slice_str("-NOQUORUM a removal needs a primary\r\n")};
    return COORD_UNPROVEN;
}

void coord_update_free(struct coord_update *update)
{
    if (buf_len(&update->old) > 0)
        buf_free(&update->old);
    buf_free(&update->value);
    resp_free(&update->reply);
}

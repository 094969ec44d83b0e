/* The linker sends the calls that begin a write here (scripts/sim.mk). See watch.h. */
#include "tests/sim/mergeable/watch.h"

#include "core/available/coord/coord_impl.h"
#include "core/available/large/large_command.h"
#include "core/available/large/large_impl.h"
#include "core/available/object/object_mergeable.h"
#include "core/available/update/update.h"

// NOLINTBEGIN(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp)
typeof(coord_put_here) __real_coord_put_here, __wrap_coord_put_here;
typeof(coord_put_after_read) __real_coord_put_after_read, __wrap_coord_put_after_read;
typeof(large_command_result) __real_large_command_result, __wrap_large_command_result;
typeof(large_patch_arrives) __real_large_patch_arrives, __wrap_large_patch_arrives;
typeof(large_release_if_due) __real_large_release_if_due, __wrap_large_release_if_due;
typeof(large_rewrite_step) __real_large_rewrite_step, __wrap_large_rewrite_step;
typeof(large_write_own) __real_large_write_own, __wrap_large_write_own;
typeof(object_mergeable_store) __real_object_mergeable_store, __wrap_object_mergeable_store;
typeof(update_execute) __real_update_execute, __wrap_update_execute;

static struct dot last_patch;

int __wrap_coord_put_here(struct coord *c, const struct asker *asker, const struct place *place,
                          const struct msg_PUT *put)
{
    if ((put->flags & PUT_READ_FIRST) == 0)
        history_predict(c->host.arg, put);
    return __real_coord_put_here(c, asker, place, put);
}

int __wrap_coord_put_after_read(struct coord *c, const struct asker *asker,
                                const struct place *place, const struct msg_PUT *put,
                                uint64_t confirmed, bool heard_primary)
{
    history_predict(c->host.arg, put);
    return __real_coord_put_after_read(c, asker, place, put, confirmed, heard_primary);
}

struct large_command *__wrap_large_command_result(struct large *l, const struct position *pos,
                                                  struct slice request, const struct object *own,
                                                  uint64_t vnode)
{
    struct large_command *done = __real_large_command_result(l, pos, request, own, vnode);

    if (done != NULL && done->status == -ERR_CORRUPT)
        query_lacked_page(l->host.arg, pos);
    if (done != NULL && done->is_update)
        history_predict_job(l->host.arg, &done->write);
    return done;
}

int __wrap_large_patch_arrives(struct large *l, const struct object *patch)
{
    last_patch = patch->first.dot;
    return __real_large_patch_arrives(l, patch);
}

void __wrap_large_release_if_due(struct large *l, const struct position *pos)
{
    if (history_may_release(l->host.arg))
        __real_large_release_if_due(l, pos);
}

int __wrap_large_rewrite_step(struct large_key *k)
{
    if (k->rewrite == NULL)
        history_note_join_start(k->l->host.arg, &k->store.owner, k->l->wall_ms);
    return __real_large_rewrite_step(k);
}

int __wrap_large_write_own(struct large_key *k, struct object_write *w, bool announces)
{
    if (w->seen == NULL && w->expiry_ms != 0 && w->value.data[1] == MERGEABLE_NONE)
        history_check_release(k->l->host.arg, &k->store.owner);
    history_predict_internal(k->l->host.arg, &k->store.owner, w->seen != NULL ? &last_patch : NULL,
                             w->dot);
    return __real_large_write_own(k, w, announces);
}

int __wrap_object_mergeable_store(struct mergeable *s, uint64_t horizon_ms, struct buf *out,
                                  struct object_write *w)
{
    history_note_changes(&s->write);
    return __real_object_mergeable_store(s, horizon_ms, out, w);
}

int __wrap_update_execute(struct update_key *keys, uint32_t count, struct slice request,
                          bool may_write, uint64_t now_ms, uint64_t seed, struct resp_out *reply)
{
    int rc = __real_update_execute(keys, count, request, may_write, now_ms, seed, reply);

    if (rc != 0 || keys->state.store == NULL)
        return rc;
    const struct coord *c = ((const struct large *)keys->state.store->arg)->hooks.arg;
    const struct large_command *job = keys->pause_arg;

    query_executed(c->host.arg, job != NULL ? job->object : c->mine.encoded, now_ms, request,
                   buf_slice(&reply->buf));
    return rc;
}
// NOLINTEND(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp)

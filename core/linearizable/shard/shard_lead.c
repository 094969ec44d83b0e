/* Applies a shard's locks, its part of maxmemory and its splits to the work of its leader. */
#include "core/linearizable/shard/shard_locks.h"
#include "core/linearizable/shard/shard_stage.h"

#include <stdlib.h>

/* Events. */

/* An unsharded database needs the callbacks too, because its first split locks it. */
void shard_lead_on_batch_started(struct group_batch *b)
{
    b->keyspace.request_lock = shard_locks_request;
    b->keyspace.is_locked = shard_locks_is_locked;
    b->keyspace.control = shard_participant_execute;
    b->lead->data.guarded |= b->lead->shard->locks != NULL;
    if (!b->lead->shard->locks_recovered)
        shard_participant_recover(b);
}

void shard_lead_on_batch_ended(struct group_batch *b)
{
    if (b->error != 0) {
        /* The batch may have released the locks of an intent that is back now. */
        shard_locks_close(b->lead);
        return;
    }
    if (group_batch_has_new_map(b))
        shard_source_end(b->lead);
    if (shard_quota_applies(b))
        shard_quota_end_batch(b);
}

void shard_lead_on_row_changed(struct group_batch *b, struct slice key, size_t value_len)
{
    if (b->lead->shard->source != NULL)
        shard_source_note(b, key, value_len);
}

void shard_lead_on_stepped_down(struct group_lead *l)
{
    shard_source_end(l);
    free(l->shard->quota);
    l->shard->quota = NULL;
    shard_locks_close(l);
}

/* The gate. */

bool shard_lead_admit(struct group_batch *b, struct group_session *session,
                      struct group_item request)
{
    return !shard_quota_applies(b) || shard_quota_admit(b, session, request);
}

/* Returns false if the request has no reply yet, because it has met a lock or needs another shard. */
static bool has_reply(struct group_batch *b, int rc)
{
    if (b->lead->shard->locks != NULL && shard_participant_settle(b, rc))
        return true;
    if (rc == -ERR_LOCKED && !b->consumed) {
        if (b->label.client != 0)
            group_execute_defer(b);
        else
            b->locked = b->answers->session->locked = true;
        return false;
    }
    shard_locks_leave(b);
    if (b->answers->attempt == b->answers->session->attempt)
        shard_locks_end_wait(b->lead, b->answers->session);
    /* The waiter has taken nothing. Its worker routes it again. */
    if (rc == -ERR_REROUTE && b->flags & GROUP_BLOCKS) {
        resp_clear(&b->lead->reply);
        resp_raw(&b->lead->reply, &(uint8_t){GROUP_OUTCOME_GONE}, 1);
    }
    if ((rc != -ERR_LOCKED && rc != -ERR_REROUTE) || b->flags & GROUP_BLOCKS)
        return true;
    group_execute_reroute(b);
    return false;
}

void shard_lead_settle(struct group_batch *b, int rc)
{
    if (rc == 0 && b->lead->shard->quota != NULL && !shard_quota_confirm(b)) {
        b->locked = true;
        return;
    }
    if ((rc != 0 || b->step != 0 || shard_locks_has_places(b->lead)) && !has_reply(b, rc))
        return;
    rc = group_execute_reserve(b, rc);
    /* A step changes its transaction's state only if the disk has room for its rows. */
    if (b->owner != NULL)
        shard_participant_end(b, rc == 0);
    group_execute_reply(b, rc);
}

struct group_sweep_plan shard_lead_sweep(struct group_batch *b, struct data_txn *txn)
{
    struct group_sweep_plan plan;

    plan.repeats = txn->state.announced_bits != 0 && shard_source_sweep(b, txn);
    plan.repeats |= shard_stage_discard_aborted(b, txn);
    plan.trims = txn->guarded && shard_inquiry_sweep(b, txn);
    return plan;
}

/* Turns. */

/* An open batch may be using any owner of a lock. */
static bool may_check_owners(const struct group_replica *r)
{
    return r->lead->shard->locks != NULL && !group_batch_is_open(r);
}

void shard_lead_begin_turn(struct group_replica *r)
{
    if (may_check_owners(r))
        shard_participant_turn(r);
}

uint64_t shard_lead_end_turn(struct group_replica *r)
{
    uint64_t due_ms = may_check_owners(r) ? shard_participant_due_ms(r) : GROUP_NEVER;

    return r->lead->shard->quota != NULL ? group_min(due_ms, shard_quota_turn(r)) : due_ms;
}

void shard_lead_status(const struct group_replica *r, struct group_status *out)
{
    if (group_shard(r->group) == 0)
        shard_split_status(r, &out->split);
    out->recovery.postpones_trim = shard_inquiry_postpones_trim(r);
    out->in_doubt = shard_locks_in_doubt(r->lead);
}

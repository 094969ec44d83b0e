/* The order in which the layers work during one iteration of the event loop. */
#include "core/linearizable/dispatch/group_dispatch_impl.h"

#include "core/linearizable/copy/group_archive.h"
#include "core/linearizable/copy/group_backup.h"

static void turn_replica(struct group_replica *r)
{
    struct group_turn turn;

    if (!group_replica_apply(r, &turn))
        return;
    if (r->set->now_ms >= group_read_bound_check(r)->due_ms)
        group_read_watch_bound(r);
    if (r->reads != NULL)
        group_read_turn(r);
    if (r->lead != NULL)
        shard_lead_begin_turn(r);
    if (!group_replica_execute(r, &turn))
        return;
    if (r->lead != NULL)
        turn.lead_due_ms = group_min(turn.lead_due_ms, shard_lead_end_turn(r));
    if (r->lead != NULL)
        group_backup_turn(r);
    if (r->lead != NULL && r->lead->archives != NULL)
        turn.lead_due_ms = group_min(turn.lead_due_ms, group_archive_turn(r));
    group_replica_schedule(r, &turn);
    if (r->reads != NULL)
        group_replica_set_due(
            r, group_min(group_read_due_ms(r), group_schedule_get(&r->set->turns, r->group)));
}

/* Give the due replicas of these groups a turn. Returns false if the time is used up. */
static bool turn_range(struct group_set *s, uint32_t from, uint32_t end, uint64_t *until_ms)
{
    ASSERT(from <= end && end <= s->turns.leaves);
    GROUP_FOR_DUE (g, &s->turns, from, s->now_ms) {
        if (g.number >= end)
            break;
        uint64_t now_ms = group_clock_ms(s);

        if (now_ms >= *until_ms) {
            s->first_turn = g.number;
            return false;
        }
        *until_ms = group_min(*until_ms, now_ms + GROUP_TURN_MS);
        turn_replica(&s->replicas[g.number]);
        group_link_follow_role(&s->replicas[g.number]);
        if (s->replicas[g.number].lead != NULL && s->options.busy_ms != 0)
            group_utilization_note_turn(&s->replicas[g.number], now_ms);
    }
    return true;
}

/* Busy replicas take turns, so that their slices do not add up to one long delay for the worker's other work. */
static void turn_replicas(struct group_set *s)
{
    uint64_t until_ms = GROUP_NEVER;

    ASSERT(s->first_turn < s->turns.leaves);
    if (turn_range(s, s->first_turn, s->turns.leaves, &until_ms) && s->first_turn > 0)
        turn_range(s, 0, s->first_turn, &until_ms);
}

static void turn_forwarders(struct group_set *s)
{
    GROUP_FOR_DUE (g, &s->forwarding, 0, s->now_ms) {
        struct group_forwarder *f = &s->forwarders[g.number], *control = &s->controls[g.number];
        uint64_t due_ms = GROUP_NEVER;

        group_schedule_set(&s->forwarding, g, GROUP_NEVER);
        if (group_forwarder_has_work(control))
            due_ms = group_forwarder_turn(s, control);
        if (group_forwarder_has_work(f))
            due_ms = group_min(due_ms, group_forwarder_turn(s, f));
        /* A reply's callback may have woken it again. */
        group_schedule_set(&s->forwarding, g,
                           group_min(due_ms, group_schedule_get(&s->forwarding, g)));
    }
}

bool group_dispatch_is_due(const struct group_set *s)
{
    return s->now_ms >= s->due_ms;
}

/* Forwarders go before the replicas and again after them, so that a request or a reply that stays in this
 * worker needs no second turn. */
uint64_t group_dispatch_turn(struct group_set *s)
{
    if (!group_dispatch_is_due(s))
        return s->due_ms;
    uint64_t due_ms = GROUP_NEVER;

    ASSERT(buf_len(&s->out) == 0);
    if (s->view != NULL) {
        if (s->shards != NULL)
            shard_turn(s);
        if (s->followers->readers != NULL)
            group_readers_turn(s);
        turn_forwarders(s);
        if (s->host.flush_local != NULL)
            s->host.flush_local(s->host.context);
        group_dispatch_receive_local(s);
        turn_replicas(s);
        group_dispatch_receive_local(s);
        due_ms = group_min(group_link_ping(s), group_schedule_earliest(&s->turns));
    }
    /* A reply callback of the last pass may submit to a forwarder that has had its turn. */
    s->due_ms = GROUP_NEVER;
    if (s->shards != NULL)
        due_ms = group_min(due_ms, shard_turn(s));
    if (s->followers->readers != NULL)
        due_ms = group_min(due_ms, group_readers_turn(s));
    turn_forwarders(s);
    due_ms = group_min(due_ms, group_schedule_earliest(&s->forwarding));
    s->due_ms = buf_len(&s->to_self) > 0 ? 0 : group_min(s->due_ms, due_ms);
    return s->due_ms;
}

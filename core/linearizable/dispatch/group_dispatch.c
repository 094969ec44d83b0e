/* Connects the layers of a group set, and passes the host's events to them. */
#include "core/linearizable/copy/group_backup.h"
#include "core/linearizable/copy/group_erasure.h"
#include "core/linearizable/dispatch/group_dispatch_impl.h"

#include <stdlib.h>

static void on_row_changed(struct group_batch *b, struct slice key, size_t value_len)
{
    shard_lead_on_row_changed(b, key, value_len);
    group_backup_note(b, key, value_len);
}

static void on_batch_ended(struct group_batch *b)
{
    shard_lead_on_batch_ended(b);
    group_backup_end_batch(b);
}

static void on_stepped_down(struct group_lead *l)
{
    group_backup_end_all(l);
    shard_lead_on_stepped_down(l);
}

static void on_control_reply(struct group_set *s, struct group_id group, uint64_t token, int status,
                             struct slice reply)
{
    if (token & (GROUP_PING_FRESH | GROUP_PING_CHECK))
        group_read_on_ping(s, group, token, status, reply);
    else
        shard_on_reply(s, token, status, reply);
}

static bool run_command(struct group_batch *b, struct data_txn *txn, uint32_t argc,
                        const struct slice *argv, struct resp_out *reply)
{
    return group_backup_run(b, txn, argc, argv, reply) ||
           group_erasure_run(b, txn, argc, argv, reply);
}

static const struct group_hooks hooks = {
    .observer = {.batch_started = shard_lead_on_batch_started,
                 .batch_ended = on_batch_ended,
                 .row_changed = on_row_changed,
                 .stepped_down = on_stepped_down,
                 .closing = group_read_close},
    .gate = {.admit = shard_lead_admit,
             .settle = shard_lead_settle,
             .cancel = shard_locks_end_wait,
             .retried = shard_locks_leave,
             .sweep = shard_lead_sweep},
    .router = {.map_changed = shard_reroute_on_map_changed,
               .request_ending = shard_reroute_on_request_ending,
               .move_waiter = shard_route_move_waiter,
               .control_reply = on_control_reply},
    .command = run_command,
    .lead_bytes = sizeof(struct shard_lead),
    .session_bytes = sizeof(struct shard_session),
};

int group_dispatch_open(struct group_set **out, const struct group_set_options *options,
                        const struct group_set_host *host, uint64_t now_ms)
{
    struct group_followers *followers = calloc(1, sizeof *followers);
    int rc = followers != NULL ? group_set_open(out, options, host, &hooks, now_ms) : -ERR_NOMEM;

    if (rc == 0)
        (*out)->followers = followers;
    else
        free(followers);
    return rc;
}

void group_dispatch_close(struct group_set *s)
{
    struct group_followers *followers = s->followers;

    if (followers->readers != NULL)
        group_readers_close(s);
    shard_close(s);
    group_set_close(s);
    free(followers);
}

void group_dispatch_cancel(struct group_set *s, struct group_id id, uint64_t waiter)
{
    ASSERT(group_is_known(s, id));
    if (waiter & SHARD_WAITER)
        shard_wait_cancel(s, waiter);
    else
        group_blocked_client_cancel(s, &s->forwarders[id.number], waiter);
}

uint32_t group_dispatch_pending(const struct group_set *s)
{
    return s->pending + shard_pending(s) +
           (s->followers->readers != NULL ? group_readers_pending(s) : 0);
}

void group_dispatch_count_waits(const struct group_set *s, struct waits waits[LIMIT_DATABASES])
{
    if (s->view == NULL)
        return;
    GROUP_FOR_KNOWN (g, s) {
        const struct group_replica *r = &s->replicas[g.number];
        struct waits *of_database = &waits[group_database(g)];

        if (s->pending > 0)
            group_waits_count_forwarder(s, &s->forwarders[g.number], of_database);
        if (r->reads != NULL)
            group_read_count_waits(r, of_database);
        if (r->lead == NULL)
            continue;
        group_waits_count_leader(r, of_database);
        of_database->on[WAIT_ON_LOCK] += shard_locks_deferred(r->lead);
    }
    if (s->shards != NULL) {
        shard_route_count_waits(s, waits);
        shard_txn_count_waits(s, waits);
    }
}

void group_dispatch_link_down(struct group_set *s, uint16_t member, uint16_t worker)
{
    struct group_peer peer = {member, worker};

    if (s->founding == 0 || member >= ring_node_count(s->view))
        return;
    if (s->followers->readers != NULL)
        group_readers_link_down(s, peer);
    group_set_link_down(s, peer);
    GROUP_FOR_KNOWN (g, s)
        if (s->replicas[g.number].lead != NULL)
            shard_participant_link_down(&s->replicas[g.number], peer);
}

void group_dispatch_wake(struct group_set *s, struct group_id group)
{
    if (group.number >= GROUP_NUMBERS)
        shard_txn_wake_runner(s, group.number - GROUP_NUMBERS);
    else
        group_set_wake(s, group);
}

void group_dispatch_fetched(struct group_set *s, uint64_t token)
{
    struct group_id group = group_cold_group_of(token);

    ASSERT(group_is_known(s, group));
    if ((token & GROUP_FETCH_READ) == GROUP_FETCH_READ)
        group_read_on_fetched(&s->replicas[group.number], (uint32_t)token);
    else
        group_set_fetched(s, token);
}

void group_dispatch_status(struct group_set *s, struct group_id group, struct group_status *out)
{
    group_set_status(s, group, out);
    if (out->state < GROUP_FOLLOWER)
        return;
    struct group_replica *r = &s->replicas[group.number];

    if (s->options.tracks_loss)
        out->complete_ms = group_read_complete_ms(r);
    if (r->lead != NULL)
        shard_lead_status(r, out);
    if (out->shards.bits != 0 && group_shard(group) == 0)
        shard_report_status(r, &out->recovery);
}

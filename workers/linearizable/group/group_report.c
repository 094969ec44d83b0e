/* The status, counters and log lines of a worker's groups. Runs in a worker. */
#include "workers/linearizable/group/group_report.h"

#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/dispatch/group_dispatch.h"
#include "core/linearizable/group/group_name.h"
#include "core/linearizable/group/group_watermark.h"
#include "ipc/msg_codec.h"
#include "shm/group_text.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define MEMBERS_TEXT ((size_t)LIMIT_RAFT_MEMBERS * (LIMIT_NAME + 16))

/* A shard's status is read at every tick until it has not changed for this long, and from then on at this interval. */
#define IDLE_MS 1000

struct group_report_row {
    uint32_t events; /* a bit for each enum group_event that is to be logged */
    bool published;
    uint64_t active_ms;
    uint64_t counted_requests;
    bool written;               /* a client has written to the database */
    struct group_status status; /* as last published */
    struct group_watermark watermarks[LIMIT_RAFT_MEMBERS];
    struct log_limit leader_log, replica_log;
};

static void count(struct group_report *r, enum group_event event)
{
    switch (event) {
    case GROUP_EVENT_LEADS:
        worker_seg_count(&r->worker->seg, CTR_group_elections_won, 1);
        break;
    case GROUP_EVENT_STEPS_DOWN:
        worker_seg_count(&r->worker->seg, CTR_group_step_downs, 1);
        break;
    case GROUP_EVENT_MEMBERS:
        worker_seg_count(&r->worker->seg, CTR_group_member_changes, 1);
        break;
    case GROUP_EVENT_DAMAGED:
        worker_seg_count(&r->worker->seg, CTR_group_damaged, 1);
        break;
    case GROUP_EVENT_RELOADED:
        worker_seg_count(&r->worker->seg, CTR_group_snapshots, 1);
        break;
    case GROUP_EVENT_RETRIED:
        worker_seg_count(&r->worker->seg, CTR_group_waiter_retries, 1);
        break;
    case GROUP_EVENT_RESENT:
        worker_seg_count(&r->worker->seg, CTR_group_resends, 1);
        break;
    default:
        break;
    }
}

void group_report_changed(struct group_report *r, struct group_id group)
{
    if (group_table_add(&r->rows, group, sizeof(struct group_report_row)) != NULL)
        group_schedule_set(&r->rows.schedule, group, 0);
}

static uint64_t now_ms(const struct group_report *r)
{
    return r->worker->engine.now_us / 1000;
}

void group_report_active(struct group_report *r, struct group_id group)
{
    struct group_report_row *row = group_table_get(&r->rows, group);

    if (row == NULL)
        return;
    row->active_ms = now_ms(r);
    if (group_schedule_get(&r->rows.schedule, group) > row->active_ms)
        group_schedule_set(&r->rows.schedule, group, row->active_ms);
}

void group_report_view(struct group_report *r)
{
    const struct worker *w = r->worker;

    if (r->shards.founding != w->view.groups.founding)
        r->shards = (struct shard_map){.founding = w->view.groups.founding};
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        for (uint32_t shard = 0; shard < group_announced_shards(&w->view, database); shard++)
            if (group_worker_of(group_of_shard(database, shard), w->workers) == w->index)
                group_report_changed(r, group_of_shard(database, shard));
}

/* The message may be lost, so every tick repeats it until gossipd's view agrees. */
static void report_shards(struct group_report *r)
{
    struct shard_map known = {.founding = r->shards.founding};
    uint8_t bytes[SHARD_MAP_BYTES];

    memcpy(known.databases, r->worker->published_shards, sizeof known.databases);
    if (!shard_map_merge(&known, &r->shards))
        return;
    const struct control c = {.kind = CONTROL_SHARDS,
                              .u.SHARDS = {known.founding, shard_map_encode(&known, bytes)}};

    link_set_tell_gossipd(r->worker->links, &c);
}

void group_report_tick(struct group_report *r)
{
    GROUP_FOR_DUE (group, &r->rows.schedule, 0, now_ms(r))
        group_schedule_set(&r->rows.schedule, group, 0);
    report_shards(r);
}

/* A database is in use from its first write on. The figures of later writes can wait for the tick. */
static void note_applied(struct group_report *r, struct group_id group)
{
    const struct group_report_row *row = group_table_get(&r->rows, group);

    if (row != NULL && !row->status.written)
        group_report_changed(r, group);
}

void group_report_event(struct group_report *r, struct group_id group, enum group_event event)
{
    count(r, event);
    if (event == GROUP_EVENT_APPLIED)
        note_applied(r, group);
    if (event == GROUP_EVENT_APPLIED || event == GROUP_EVENT_RETRIED)
        return;
    group_report_changed(r, group);
    struct group_report_row *row = group_table_get(&r->rows, group);

    if (row != NULL)
        row->events |= 1u << event;
}

static void format_members(const struct ring_view *view, const struct group_status *status,
                           char out[MEMBERS_TEXT])
{
    size_t len = 0;

    out[0] = 0;
    for (uint32_t i = 0; i < status->member_count; i++) {
        const struct group_member_status *m = &status->members[i];
        uint16_t member = ring_find_anywhere(view, &m->node);
        char id[2 * NODE_ID_BYTES + 1];

        node_id_format(&m->node, id);
        len += (size_t)snprintf(out + len, MEMBERS_TEXT - len, "%s%s%s", i > 0 ? ", " : "",
                                member == RING_NO_OWNER ? id : view->members[member].name,
                                m->learner ? " (learner)" : "");
    }
}

static bool happened(const struct group_report_row *row, enum group_event event)
{
    return (row->events >> event & 1) != 0;
}

/* Most clusters use few of their databases. The elections of the others would only fill the log. */
static enum log_level routine_level(const struct group_report_row *row)
{
    return row->written ? LOG_INFO : LOG_DEBUG;
}

static void log_leadership(struct group_report_row *row, const char *name)
{
    if (happened(row, GROUP_EVENT_STEPS_DOWN))
        log_limited(&row->leader_log, routine_level(row), "%s: this node is no longer the leader",
                    name);
    if (happened(row, GROUP_EVENT_LEADS) && row->status.state == GROUP_LEADER)
        log_limited(&row->leader_log, routine_level(row),
                    "%s: this node is the leader in term %" PRIu64, name, row->status.term);
}

static void log_replica(const struct ring_view *view, struct group_report_row *row,
                        const char *name)
{
    struct log_limit *limit = &row->replica_log;

    if (happened(row, GROUP_EVENT_MEMBERS) && row->status.member_count > 0) {
        char members[MEMBERS_TEXT];

        format_members(view, &row->status, members);
        log_limited(limit, routine_level(row), "%s: the members are now %s", name, members);
    }
    if (happened(row, GROUP_EVENT_DAMAGED))
        log_limited(limit, LOG_ERROR,
                    "%s: this node's replica is damaged, and executes no commands until "
                    "another member has sent a snapshot: check the disk. Without another member, "
                    "stop the node and run clockwise salvage",
                    name);
    if (happened(row, GROUP_EVENT_RELOADED))
        log_limited(limit, routine_level(row), "%s: installed a snapshot from the leader", name);
    if (happened(row, GROUP_EVENT_REWOUND))
        log_limited(limit, LOG_WARN,
                    "%s: its time was ahead of the members' clocks, and has stepped back; "
                    "keys may have expired early: check the clocks",
                    name);
    if (happened(row, GROUP_EVENT_REVIVED))
        log_warn("%s: power cuts have left no majority, so this node's replica starts era %u; with "
                 "durability everysec, the writes of about the last second may be lost",
                 name, row->status.era);
    if (happened(row, GROUP_EVENT_RELEASED))
        log_limited(limit, routine_level(row),
                    "%s: deleting this node's replica, which is no longer needed", name);
    if (happened(row, GROUP_EVENT_SUPERSEDED))
        log_limited(limit, LOG_WARN,
                    "%s: deleting this node's replica, because a forced recovery has "
                    "restarted the database without it",
                    name);
}

/* The replicas of shard 0 log the course of a split. gossipd logs the end of each doubling on every node. */
static void log_split(uint32_t database, const struct group_status *before,
                      const struct group_status *after)
{
    const struct group_split_status *was = &before->split, *now = &after->split;
    bool ended = was->goal_bits != 0 || (before->applied > 0 && was->failure != now->failure);

    if (now->goal_bits != 0 && now->goal_bits != was->goal_bits)
        log_notice("database %u: a split into %u shards is in progress", database,
                   1u << now->goal_bits);
    if (now->phase == GROUP_SPLIT_COPYING &&
        (was->phase < GROUP_SPLIT_COPYING || was->bits != now->bits))
        log_info("database %u: copying from %u to %u shards", database, 1u << now->bits >> 1,
                 1u << now->bits);
    /* A replica without usable rows shows no map. */
    if (now->goal_bits != 0 || !ended || after->shards.announced_bits == 0)
        return;
    if (now->failure == DATA_SPLIT_SUCCEEDED)
        log_notice("database %u: the split into %u shards is complete", database,
                   1u << after->shards.bits);
    else if (now->failure == DATA_SPLIT_CANCELLED)
        log_notice("database %u: the split was cancelled", database);
    else
        log_warn("database %u: the split has stopped, because %s", database,
                 group_split_failure_text(now->failure));
}

static void follow_split(struct group_report *r, struct group_id group,
                         const struct group_status *before, const struct group_status *after)
{
    uint32_t ended = before->split.splitting & ~after->split.splitting;

    if (group_shard(group) == 0)
        log_split(group_database(group), before, after);
    /* A copy has been opened or discarded, or the trimming has ended. */
    if (ended & (DATA_SPLIT_COPIES | DATA_SPLIT_TRIMS))
        group_store_shrink(r->store, group, ended & DATA_SPLIT_TRIMS);
}

static void publish(struct group_report *r, struct group_id group, struct group_report_row *row)
{
    int rc = worker_seg_group_publish(&r->worker->seg, group, &row->status);

    if (row->status.requests > row->counted_requests) { /* a closed replica reports none */
        worker_seg_count(&r->worker->seg, CTR_linearizable_requests,
                         row->status.requests - row->counted_requests);
        row->counted_requests = row->status.requests;
    }
    row->published = rc == 0;
    if (rc != 0)
        log_limited(&r->publish_log, LOG_ERROR, "%s: cannot publish the replica's status in %s: %s",
                    group_name(group).text, r->worker->conf.node.runtime_dir, err_text(rc));
}

static uint64_t next_read_ms(const struct group_report *r, struct group_id group,
                             const struct group_report_row *row)
{
    if (row->published && row->status.state == GROUP_ABSENT)
        return GROUP_NEVER; /* opening a replica is a change */
    bool idle = group_shard(group) > 0 && now_ms(r) >= row->active_ms + IDLE_MS;

    return now_ms(r) + (idle ? IDLE_MS : 1);
}

/* The reports carry times only with several data centres. */
static void add_times(const struct group_report *r, struct group_report_row *row,
                      struct group_status *status)
{
    const struct worker *w = r->worker;
    bool has_times = w->view.remote_datacenters > 0;

    status->monotonic = has_times && status->state >= GROUP_FOLLOWER;
    if (status->monotonic != row->status.monotonic)
        memset(row->watermarks, 0, sizeof row->watermarks);
    if (has_times)
        group_watermark_sample(row->watermarks, status->monotonic ? now_ms(r) : w->engine.wall_ms,
                               status);
    if (status->monotonic || !has_times)
        status->time_ms = 0;
    if (!status->monotonic)
        status->complete_ms = 0;
}

static void add_copies(const struct group_report *r, struct group_id group,
                       struct group_status *status)
{
    struct raft_copy_status c;

    for (uint32_t i = 0; i < status->member_count && status->copy_count < GROUP_COPIES; i++)
        if (group_set_copy_status(r->set, group, &status->members[i].node, &c))
            status->copies[status->copy_count++] = (struct group_copy_progress){
                .done_bytes = c.done_bytes,
                .left_bytes =
                    c.replaying ? 0 : max_u64(c.total_bytes, c.done_bytes + 1) - c.done_bytes,
                .restarts = c.restarts,
                .member = (uint16_t)i,
                .slow = c.slow,
                .released = c.released};
}

/* Returns whether the replica has shown new shards. */
static bool flush_row(struct group_report *r, struct group_id group)
{
    struct group_report_row *row = group_table_get(&r->rows, group);
    struct group_status status = {0};

    group_dispatch_status(r->set, group, &status);
    if (status.written) {
        status.bytes = group_store_bytes(r->store, group);
        status.saved_bytes = group_store_saved_bytes(r->store, group);
        add_copies(r, group, &status);
    }
    add_times(r, row, &status);
    if (memcmp(&status, &row->status, sizeof status) != 0) {
        follow_split(r, group, &row->status, &status);
        row->status = status;
        row->published = false;
        row->written |= status.written != 0;
        row->active_ms = now_ms(r);
    }
    if (!row->published)
        publish(r, group, row);
    group_schedule_set(&r->rows.schedule, group, next_read_ms(r, group, row));
    if (row->events != 0) {
        const struct group_name name = group_name(group);

        log_leadership(row, name.text);
        log_replica(&r->worker->view, row, name.text);
        row->events = 0;
    }
    if (status.shards.announced_bits < status.shards.bits)
        status.shards.announced_bits = status.shards.bits;
    return ring_shards_valid(status.shards) &&
           ring_shards_merge(&r->shards.databases[group_database(group)], status.shards);
}

void group_report_flush(struct group_report *r)
{
    bool new_shards = false;

    GROUP_FOR_DUE (group, &r->rows.schedule, 0, 0)
        new_shards |= flush_row(r, group);
    if (new_shards)
        report_shards(r);
}

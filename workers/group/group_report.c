/* The status, counters and log lines of a worker's groups. Runs in a worker. */
#include "workers/group/group_report.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define MEMBERS_TEXT ((size_t)LIMIT_RAFT_MEMBERS * (LIMIT_NAME + 16))

struct group_report_row {
    uint32_t events; /* a bit for each enum group_event that is to be logged */
    bool published;
    bool written;               /* a client has written to the database */
    struct group_status status; /* as last published */
    struct log_limit leader_log, replica_log;
};

static void count(struct group_report *r, enum group_event event)
{
    switch (event) {
    case GROUP_EVENT_LEADS:
        worker_seg_count(r->seg, CTR_group_elections_won, 1);
        break;
    case GROUP_EVENT_STEPS_DOWN:
        worker_seg_count(r->seg, CTR_group_step_downs, 1);
        break;
    case GROUP_EVENT_MEMBERS:
        worker_seg_count(r->seg, CTR_group_member_changes, 1);
        break;
    case GROUP_EVENT_DAMAGED:
        worker_seg_count(r->seg, CTR_group_damaged, 1);
        break;
    case GROUP_EVENT_RELOADED:
        worker_seg_count(r->seg, CTR_group_snapshots, 1);
        break;
    case GROUP_EVENT_RETRIED:
        worker_seg_count(r->seg, CTR_group_waiter_retries, 1);
        break;
    case GROUP_EVENT_RESENT:
        worker_seg_count(r->seg, CTR_group_resends, 1);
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

void group_report_event(struct group_report *r, struct group_id group, enum group_event event)
{
    count(r, event);
    if (event == GROUP_EVENT_RETRIED)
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
        uint16_t member = ring_find(view, &m->node);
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

static void log_leadership(struct group_report_row *row, uint32_t database)
{
    if (happened(row, GROUP_EVENT_STEPS_DOWN))
        log_limited(&row->leader_log, routine_level(row),
                    "database %u: this node is no longer the leader", database);
    if (happened(row, GROUP_EVENT_LEADS) && row->status.state == GROUP_LEADER)
        log_limited(&row->leader_log, routine_level(row),
                    "database %u: this node is the leader in term %" PRIu64, database,
                    row->status.term);
}

static void log_replica(const struct ring_view *view, struct group_report_row *row,
                        uint32_t database)
{
    struct log_limit *limit = &row->replica_log;

    if (happened(row, GROUP_EVENT_MEMBERS) && row->status.member_count > 0) {
        char members[MEMBERS_TEXT];

        format_members(view, &row->status, members);
        log_limited(limit, routine_level(row), "database %u: the members are now %s", database,
                    members);
    }
    if (happened(row, GROUP_EVENT_DAMAGED))
        log_limited(limit, LOG_ERROR,
                    "database %u: this node's replica is damaged, and executes no commands until "
                    "another member has sent a snapshot: check the disk",
                    database);
    if (happened(row, GROUP_EVENT_RELOADED))
        log_limited(limit, routine_level(row), "database %u: installed a snapshot from the leader",
                    database);
    if (happened(row, GROUP_EVENT_REWOUND))
        log_limited(limit, LOG_WARN,
                    "database %u: its time was ahead of the members' clocks, and has stepped back; "
                    "keys may have expired early: check the clocks",
                    database);
    if (happened(row, GROUP_EVENT_RELEASED))
        log_limited(limit, routine_level(row),
                    "database %u: deleting this node's replica, which is no longer needed",
                    database);
    if (happened(row, GROUP_EVENT_SUPERSEDED))
        log_limited(limit, LOG_WARN,
                    "database %u: deleting this node's replica, because force-recover has "
                    "restarted the database without it",
                    database);
}

static void flush_row(struct group_report *r, struct group_id group)
{
    struct group_report_row *row = group_table_get(&r->rows, group);
    struct group_status status = {0};

    group_set_status(r->set, group, &status);
    if (status.written)
        status.bytes = group_store_bytes(r->store, group);
    if (!row->published || memcmp(&status, &row->status, sizeof status) != 0) {
        row->status = status;
        row->published = true;
        row->written |= status.written != 0;
        worker_seg_group_publish(r->seg, group, &status);
    }
    if (row->events == 0)
        return;
    log_leadership(row, group_database(group));
    log_replica(r->view, row, group_database(group));
    row->events = 0;
}

void group_report_flush(struct group_report *r)
{
    GROUP_FOR_DUE (group, &r->rows.schedule, 0, 0) {
        group_schedule_set(&r->rows.schedule, group, GROUP_NEVER);
        flush_row(r, group);
    }
}

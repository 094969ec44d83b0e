/* Disconnects the clients that wait for something that a network partition keeps from this worker. They send nothing, so no
 * error would make them try another node. Runs in a worker.
 *
 * A client stays if no other node can do better, that is, if the missing nodes are known to have exited. */
#include "workers/client/conn.h"
#include "workers/services/tracking.h"
#include "workers/worker.h"

/* A cut must outlast an election. Checks are counted, so that a stall of this worker does not add to the time. */
#define CHECK_US 500000u
#define CHECKS   6

static bool is_cut_off_from(const struct worker *w, uint16_t member)
{
    return atomic_load_explicit(&w->seg.body->peers[member].contact, memory_order_relaxed) ==
           WORKER_PEER_SILENT;
}

static bool is_reached(const struct worker *w, uint16_t member)
{
    return w->view.members[member].state != MEMBER_LEFT &&
           atomic_load(&w->seg.body->peers[member].contact) == WORKER_PEER_REACHED;
}

/* Might more nodes of this data centre run beyond the cut than on this side? */
static bool is_in_minority(const struct worker *w)
{
    uint32_t here = 0, beyond = 0;

    for (uint16_t i = 0; i < w->view.member_count; i++) {
        here += is_reached(w, i);
        beyond += is_cut_off_from(w, i);
    }
    return beyond > here;
}

/* Does this node miss a whole data centre that its neighbours reach? No node there can relay messages to it. */
static bool misses_datacenter(const struct worker *w)
{
    for (uint8_t dc = 1; dc <= w->view.remote_datacenters; dc++) {
        const struct ring_datacenter *d = &w->view.datacenters[dc];
        bool any_reached = false, any_bad_link = false;

        for (uint16_t i = d->first; i < d->first + d->count; i++) {
            any_reached |= is_reached(w, i);
            any_bad_link |= w->view.members[i].degraded == DEGRADED_LINK &&
                            w->view.members[i].state == MEMBER_ALIVE;
        }
        if (any_bad_link && !any_reached)
            return true;
    }
    return false;
}

/* Might the group have a leader that this worker does not reach? */
static bool is_beyond_cut(struct worker *w, struct group_id group)
{
    uint16_t voters[LIMIT_REPLICAS];
    uint32_t count = group_place(&w->view, &w->ring_index, group, voters), silent = 0, exited = 0;

    for (uint32_t i = 0; i < count; i++) {
        silent += is_cut_off_from(w, voters[i]);
        exited += atomic_load(&w->seg.body->peers[voters[i]].contact) == WORKER_PEER_EXITED;
    }
    if (silent == 0 || 2 * exited >= count)
        return false;
    uint16_t leader = group_set_leader(w->engine.group_set, group);

    return leader == RING_NO_OWNER || (is_cut_off_from(w, leader) &&
                                       !group_set_probe_leader(w->engine.group_set, group).active);
}

/* Returns whether the condition has held in CHECKS checks in a row. */
static bool persists(uint8_t *checks, bool holds)
{
    *checks = holds ? (uint8_t)(*checks + (*checks < CHECKS)) : 0;
    return *checks == CHECKS;
}

struct cut {
    bool minority;
    uint32_t lost, reached; /* a bit for each database that has such a shard */
};

/* The subscriber of a Sentinel gets +sdown instead. A pattern may match that event by accident. */
static bool awaits_messages(const struct conn *conn)
{
    return conn->subscriber.total > 0 && conn->port != CLIENTS_SENTINEL &&
           (!conn->sentinel_listener || conn->is_application ||
            (conn->subscriber.count[PUBSUB_PATTERN] > 0 && !conn->asked_sentinel));
}

static bool is_stranded(const struct worker *w, const struct cut *cut, const struct conn *conn)
{
    uint32_t selected = 1u << conn->database, unserved = cut->lost & ~cut->reached;

    if (conn->block.waiting)
        return conn->tail != NULL && conn->tail->several
                   ? (cut->lost & selected) != 0
                   : w->cut_off.group_checks[conn->order.group.number] == CHECKS;
    if (conn->owed > 0)
        return false; /* its request ends with a reply or an error */
    if (conn_tracks(conn) && (unserved & (selected | conn->tracking.databases)) != 0)
        return true;
    return cut->minority && (awaits_messages(conn) || conn->tracking.mode == TRACKING_BCAST);
}

/* A client that has come back is disconnected again, but not so soon that it would spin. */
static void disconnect_stranded(struct worker *w, const struct cut *cut)
{
    const struct conn_list *lists[] = {&w->clients->idle, &w->clients->active};
    unsigned count = 0;

    for (int l = 0; l < 2; l++)
        for (struct conn *conn = lists[l]->first; conn != NULL; conn = conn->next) {
            if (conn->doomed || w->engine.now_us < conn->created_us + (uint64_t)CHECKS * CHECK_US ||
                !is_stranded(w, cut, conn))
                continue;
            conn_doom(conn);
            count++;
        }
    if (count == 0)
        return;
    worker_seg_count(&w->seg, CTR_clients_cut_off, count);
    log_limited(&w->cut_off.log, LOG_WARN,
                "this node is cut off from %s: disconnecting %u waiting %s; run clockwise health",
                !cut->minority      ? "a leader"
                : is_in_minority(w) ? "most other nodes"
                                    : "a data centre",
                count, count == 1 ? "client" : "clients");
}

void worker_cut_off_turn(struct worker *w)
{
    if (w->view.epoch == 0 || w->clients == NULL || w->engine.now_us < w->cut_off.due_us)
        return;
    struct cut cut = {.minority = persists(&w->cut_off.minority_checks,
                                           is_in_minority(w) || misses_datacenter(w))};
    bool any_silent = false;

    w->cut_off.due_us = w->engine.now_us + CHECK_US;
    for (uint16_t i = 0; i < ring_node_count(&w->view); i++)
        any_silent |= is_cut_off_from(w, i);
    bool needs_leaders = w->clients->stats.blocked > 0 || w->clients->tracking->client_count > 0;

    GROUP_FOR_ANNOUNCED (group, &w->view) {
        bool lost = persists(&w->cut_off.group_checks[group.number],
                             any_silent && needs_leaders && is_beyond_cut(w, group));

        if (group_shard(group) < group_shards(&w->view, group_database(group)))
            *(lost ? &cut.lost : &cut.reached) |= 1u << group_database(group);
    }
    if (cut.minority || cut.lost != 0)
        disconnect_stranded(w, &cut);
}

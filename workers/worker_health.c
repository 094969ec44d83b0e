/* Reachability and quorums as this worker sees them: see worker_health.h. */
#include "workers/worker_health.h"

#include "base/check.h"
#include "base/log.h"
#include "core/available/quorum/availability.h"
#include "core/linearizable/group/group_place.h"
#include "workers/worker.h"

#include <stdio.h>

/* A change is logged once it has lasted SETTLE_US, and a loss at most once in LOSS_INTERVAL_US. A
 * change that is held back is logged later, so the last line always gives the current state. */
#define SETTLE_US        1000000u
#define LOSS_INTERVAL_US 10000000u

#define SILENT_TURNS 8 /* of housekeeping; an exit shows sooner */

/* Requests for a local worker that is being restarted wait in its mailbox, so it counts. */
static bool reaches(const struct worker *w, uint16_t member, uint16_t worker)
{
    return member == w->view.self || (w->view.members[member].state < MEMBER_FAULTY &&
                                      link_set_reachable(w->links, member, worker));
}

static bool serves(void *arg, uint16_t member, uint32_t partition, bool write)
{
    const struct worker *w = arg;

    (void)write;
    return reaches(w, member, ring_worker_of(partition, w->view.members[member].workers));
}

/* A worker whose answers are lost counts only with `mute`. */
static bool is_unreachable(const struct worker *w, uint16_t member, bool mute)
{
    const struct member *m = &w->view.members[member];

    if (m->state == MEMBER_LEFT)
        return false;
    for (uint16_t i = 0; i < m->workers; i++)
        if (!reaches(w, member, i) && (mute || !link_set_mute(w->links, member, i)))
            return true;
    return m->state == MEMBER_FAULTY;
}

/* A FIN after a silence proves no exit: the peer may have given up a link that a firewall blocks in one direction. */
static enum worker_contact update_contact(struct worker *w, uint16_t member)
{
    uint8_t *turns = &w->silent_turns[member];

    if (!is_unreachable(w, member, true)) {
        *turns = 0;
        return WORKER_PEER_REACHED;
    }
    if (*turns < SILENT_TURNS && link_set_exited(w->links, member))
        return w->view.members[member].state == MEMBER_ALIVE ? WORKER_PEER_SILENT
                                                             : WORKER_PEER_EXITED;
    *turns += *turns < SILENT_TURNS;
    return WORKER_PEER_SILENT;
}

static bool group_serves(const struct worker *w, struct group_id group)
{
    uint16_t members[LIMIT_REPLICAS], owner = group_worker_of(group, w->workers);
    uint32_t count = group_place(&w->view, &w->ring_index, group, members), reached = 0;
    struct group_status local;

    for (uint32_t i = 0; i < count; i++)
        reached +=
            reaches(w, members[i], group_worker_of(group, w->view.members[members[i]].workers));
    if (2 * reached > count)
        return true;
    /* A forced recovery, or a ring change in progress, gives the group other voters. */
    worker_seg_group(w->index == owner ? &w->seg : &w->sibling[owner], group, &local);
    return !node_id_is_zero(&local.leader);
}

/* Each shard of a linearizable database 0 counts for an equal part of the partitions. */
static struct availability group_availability(const struct worker *w)
{
    uint32_t shards = group_shards(&w->view, 0), lost = 0;

    for (uint32_t shard = 0; shard < shards; shard++)
        lost += !group_serves(w, group_of_shard(0, shard));
    ASSERT(shards > 0);
    uint32_t failing = (lost * w->ring_index.partitions + shards - 1) / shards;

    return (struct availability){
        .unreadable = failing, .unwritable = failing, .unavailable = failing};
}

static void publish_segments(struct worker *w)
{
    for (uint16_t i = 0; w->conf.cluster.avoid_degraded && i < w->view.member_count; i++) {
        struct worker_peer *peer = &w->seg.body->peers[i];
        struct link_segments fresh = link_set_take_segments(w->links, i);

        atomic_fetch_add(&peer->segments_sent, fresh.sent);
        atomic_fetch_add(&peer->segments_lost, fresh.lost);
    }
}

static void log_loss(const struct worker *w, const struct availability *a)
{
    char names[512] = "";
    size_t len = 0;

    for (uint16_t i = 0; i < ring_node_count(&w->view) && len < sizeof names; i++)
        if (is_unreachable(w, i, true))
            len += (size_t)snprintf(names + len, sizeof names - len, "%s%s", len > 0 ? ", " : "",
                                    w->view.members[i].name);
    log_error("quorum lost: reads fail in %u and writes in %u of %u partitions; unreachable: %s",
              a->unreadable, a->unwritable, w->ring_index.partitions, names);
}

static void log_quorum(const struct worker *w, const struct availability *a)
{
    static bool lost, logged_lost;
    static uint64_t changed_us, lost_us, next_loss_line_us;
    uint64_t now_us = w->engine.now_us;

    if (lost != (a->unavailable > 0)) {
        lost = !lost;
        changed_us = now_us;
    }
    if (lost == logged_lost || now_us < changed_us + SETTLE_US ||
        (lost && now_us < next_loss_line_us))
        return;
    logged_lost = lost;
    if (lost) {
        lost_us = changed_us;
        next_loss_line_us = now_us + LOSS_INTERVAL_US;
        log_loss(w, a);
    } else {
        log_notice("quorum regained after %.1f s: all partitions can be read and written",
                   (double)(changed_us - lost_us) / 1e6);
    }
}

void worker_health_publish(struct worker *w)
{
    struct worker_body *body = w->seg.body;
    struct availability a = {0};
    bool any_unreachable = false;

    counter_set(&body->counters, CTR_store_full, !store_has_room(w->store));
    if (w->view.epoch == 0)
        return;
    for (uint16_t i = 0; i < ring_node_count(&w->view); i++) {
        enum worker_contact contact = update_contact(w, i);

        /* The report names the direction that fails. A mute member reports the other one. */
        atomic_store_explicit(&body->peers[i].unreachable, is_unreachable(w, i, false),
                              memory_order_relaxed);
        atomic_store_explicit(&body->peers[i].contact, contact, memory_order_relaxed);
        if (i < w->view.member_count || w->view.groups.db0_linearizable)
            any_unreachable |= contact != WORKER_PEER_REACHED;
    }
    if (any_unreachable && w->view.groups.db0_linearizable)
        a = group_availability(w);
    else if (any_unreachable)
        a = availability_count(&w->view, &w->ring_index, &w->rules[0], serves, w);
    counter_set(&body->counters, CTR_partitions_unreadable, a.unreadable);
    counter_set(&body->counters, CTR_partitions_unwritable, a.unwritable);
    counter_set(&body->counters, CTR_partitions_unavailable, a.unavailable);
    publish_segments(w);
    if (w->index == 0 && !w->draining)
        log_quorum(w, &a);
}

/* Makes this node's health report from shared memory, and collects those of the other members: see
 * admin_report.h. Runs in gossipd. */
#include "gossipd/health/admin_report.h"

#include "base/clock.h"
#include "base/number.h"
#include "base/varint.h"
#include "core/linearizable/group/group_place.h"
#include "core/member/member_split.h"
#include "core/protocol.h"
#include "core/ring/pairing.h"
#include "gossipd/health/admin_certificates.h"
#include "gossipd/node/data_loss_host.h"
#include "gossipd/node/gossipd.h"
#include "gossipd/node/superseded.h"

#include <string.h>

#define ATTEMPT_US     200000u
#define ATTEMPTS       5
#define STREAM_ATTEMPT 2 /* this attempt goes over TCP, */
#define STREAMS        8 /* to at most so many members: membership needs streams too */
#define REPAIR_SLACK_S 2 /* antientropyd publishes whole seconds, once a second */
#define HINT_ENTRY     6
#define HINT_ENTRIES   160      /* fit into one datagram, less the entries of the data centres */
#define FETCHING_US    1400000u /* a poll that is still fetching blocks lasts this long at most */

/* The newest report of each member, by its index in the view. gossipd has one thread. */
static struct received {
    struct node_id sender;
    uint64_t sequence;
    /* A bit for each REPLICA and CROSSING that the REPORT announces and that has not arrived. */
    uint32_t missing_replicas, missing_crossings;
    struct report report;
} received[LIMIT_MEMBERS];

/* ---- this node's report ---- */

static void add_worker(const struct worker_body *w, const struct ring_view *view, struct report *r)
{
    uint64_t heartbeat_us = atomic_load(&w->heartbeat_us);
    uint64_t dropped_us = atomic_load(&w->hint_dropped_us);
    uint64_t now_us = clock_mono_us();
    uint32_t state = atomic_load(&w->state);

    if (state == WORKER_DRAINING)
        r->problems |= REPORT_STOPPING;
    else if (state == WORKER_SERVING && heartbeat_us != 0 &&
             worker_seg_silence_us(w, now_us) > WORKER_STALLED_US)
        r->problems |= REPORT_STALLED;
    else if (state != WORKER_SERVING || atomic_load(&w->ring_version) == 0 ||
             counter_get(&w->counters, CTR_hints_counting) != 0)
        r->problems |= REPORT_STARTING;
    if (counter_get(&w->counters, CTR_store_map_size_percent) >= REPORT_MAP_SIZE_PERCENT)
        r->problems |= REPORT_NEAR_MAP_SIZE;
    if (counter_get(&w->counters, CTR_clients_capacity) < r->spare_files)
        r->spare_files = (uint32_t)counter_get(&w->counters, CTR_clients_capacity);
    if (dropped_us != 0 && (now_us - dropped_us) / 1000000 < r->dropped_age_s)
        r->dropped_age_s = (uint32_t)((now_us - dropped_us) / 1000000);
    for (uint16_t i = 0; i < view->member_count; i++)
        r->hints_for[i] = (uint32_t)min_u64(UINT32_MAX, (uint64_t)r->hints_for[i] +
                                                            atomic_load(&w->peers[i].hints));
    for (uint16_t i = 0; i < ring_node_count(view); i++)
        if (atomic_load(&w->peers[i].unreachable) != 0)
            r->unreachable[i / 8] |= (uint8_t)(1u << i % 8);
}

/* A pair of replicas that was never repaired counts as stale since antientropyd started. */
static uint32_t repair_age_s(struct gossipd *g)
{
    const struct repair_seg *seg = datacenters_map_repair(g);

    if (!segment_mapped(&seg->segment))
        return REPORT_NEVER;

    uint64_t age_s = counter_get(&seg->body->counters, CTR_repair_staleness) + REPAIR_SLACK_S;

    if (seg->body->started_us + (age_s + 1) * 1000000 >= clock_mono_us())
        return REPORT_NEVER;
    return (uint32_t)min_u64(UINT32_MAX, age_s);
}

static bool repair_reads_fail(struct gossipd *g)
{
    const struct repair_seg *seg = datacenters_map_repair(g);

    return segment_mapped(&seg->segment) &&
           counter_get(&seg->body->counters, CTR_repair_reads_failing) != 0;
}

static struct report_copy incoming_copy(struct gossipd *g)
{
    const struct repair_seg *seg = datacenters_map_repair(g);

    if (!segment_mapped(&seg->segment))
        return (struct report_copy){0};
    const struct counter_block *c = &seg->body->counters;

    return (struct report_copy){counter_get(c, CTR_repair_copy_done_bytes),
                                counter_get(c, CTR_repair_copy_left_bytes),
                                (uint32_t)counter_get(c, CTR_repair_copy_restarts)};
}

static void add_groups(struct gossipd *g, const struct ring_view *view, struct report *r)
{
    uint64_t now_us = clock_mono_us();

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        struct report_replica replica;

        if (!group_exists(&view->groups, db))
            continue;
        admin_replica_read(g, view, group_of(db), now_us, &replica);
        r->replicas[db] = replica.status;
        r->requests_per_ks[db] = replica.requests_per_ks;
        if (group_announced_shards(view, db) == 1)
            continue;
        r->sharded |= 1u << db;
        r->crossing[db] = admin_utilization_crossing(g, db);
    }
}

static void add_datacenters(const struct gossipd *g, const struct ring_view *view, struct report *r)
{
    struct datacenter_stats stats[LIMIT_DATACENTERS];

    datacenters_read_stats(g, view, stats);
    r->vnodes = stats[0].vnodes;
    r->vnodes_done = stats[0].vnodes_done;
    for (uint8_t dc = 1; dc < datacenter_count(view); dc++) {
        const struct datacenter_stats *s = &stats[dc];

        r->datacenters[dc] =
            (struct datacenter_report){.lag_ms = s->lag_ms,
                                       .listed = true,
                                       .lag_unknown = s->lag_unknown,
                                       .objects = s->shipping.objects,
                                       .bytes = s->shipping.bytes,
                                       .sync_age_ms = s->sync_age_ms,
                                       .cut_off = s->cut_off,
                                       .overflowed = s->shipping.overflowed,
                                       .counting = s->shipping.counting,
                                       .suspends_tombstones = s->suspends_tombstones};
    }
}

const struct node_view *admin_report_node(const struct gossipd *g)
{
    static struct node_seg seg; /* the supervisor never replaces it */
    static struct node_view node;

    if (!segment_mapped(&seg.segment))
        node_seg_attach(&seg, g->conf.node.runtime_dir);
    if (node_seg_read(&seg, &node) != 0)
        memset(&node, 0, sizeof node);
    return &node;
}

/* All but `shards`. */
static uint8_t least_write_quorum(const struct conf *c)
{
    uint64_t w = c->cluster.w;

    for (uint32_t i = 0; i < c->prefix_count; i++)
        w = min_u64(w, c->prefix[i].w);
    return (uint8_t)w;
}

static void make_report(struct gossipd *g, const struct ring_view *view,
                        const struct ring_index *index, struct report *out)
{
    uint64_t sums[COUNTER_COUNT] = {0}, links = 0, replicas = 0;

    *out = (struct report){.epoch = view->epoch,
                           .repair_age_s = repair_age_s(g),
                           .dropped_age_s = REPORT_NEVER,
                           .spare_files = UINT32_MAX,
                           .copy = incoming_copy(g),
                           .disk = admin_utilization_disk()};
    if (view->remote_datacenters > 0) {
        out->mono_ms = clock_mono_us() / 1000;
        out->least_w = least_write_quorum(&g->conf);
    }
    gossipd_map_workers(g);
    for (uint32_t i = 0; i < g->conf.node.workers; i++) {
        const struct worker_seg *w = &g->watch.workers[i];

        if (!segment_mapped(&w->segment)) {
            out->problems |= REPORT_STARTING;
            continue;
        }
        counter_sum(&w->body->counters, sums);
        add_worker(w->body, view, out);
    }
    for (uint16_t i = 0; i < view->member_count; i++)
        if (i != view->self && view->members[i].state < MEMBER_FAULTY)
            links += pairing_count((uint16_t)g->conf.node.workers, view->members[i].workers);
    for (uint32_t p = 0; view->epoch != 0 && p < index->partitions; p++)
        replicas += ring_keeps(index, p, view->self);
    if (sums[CTR_peer_links_ready] < links)
        out->problems |= REPORT_CONNECTING;
    if (sums[CTR_store_full] != 0)
        out->problems |= REPORT_DISK_FULL;
    if (sums[CTR_store_slow] != 0)
        out->problems |= REPORT_DISK_SLOW;
    if (sums[CTR_disk_reads_failing] != 0 || repair_reads_fail(g))
        out->problems |= REPORT_DISK_UNREADABLE;
    if (sums[CTR_collections_with_lost_pages] != 0)
        out->problems |= REPORT_LOST_PAGES;
    if (data_loss_host_has_loss(g))
        out->problems |= REPORT_LOST_DATA;
    if (sums[CTR_commands_refused_recently] != 0)
        out->problems |= REPORT_REFUSED;
    if (!member_split_has_other_seed(&g->members))
        out->problems |= REPORT_NO_SEEDS;
    if (sums[CTR_store_restoring] != 0)
        out->problems |= REPORT_RESTORING;
    const struct node_view *node = admin_report_node(g);

    out->problems |= admin_certificates_problems(node);
    if (node->reload_error[0] != 0)
        out->problems |= REPORT_RELOAD_FAILED;
    /* By subtraction, so that a replica that no worker has opened yet counts as out of sync. */
    if (replicas > sums[CTR_store_whole])
        out->out_of_sync = (uint32_t)(replicas - sums[CTR_store_whole]);
    out->hints = sums[CTR_hints_pending];
    out->handovers = (uint32_t)sums[CTR_handovers_pending];
    out->in_sync = (uint32_t)sums[CTR_store_whole];
    out->keys = sums[CTR_store_whole_keys];
    out->bytes = sums[CTR_store_whole_bytes];
    out->saved_bytes = sums[CTR_store_whole_saved_bytes];
    out->tombstones = sums[CTR_store_tombstones];
    out->superseded = superseded_databases(g);
    add_groups(g, view, out);
    if (view->remote_datacenters > 0)
        add_datacenters(g, view, out);
}

void admin_report_local(struct gossipd *g, const struct ring_view *view,
                        const struct ring_index *index, struct report *out)
{
    make_report(g, view, index, out);
    if (out->sharded != 0)
        out->shards = admin_shard_report_local(g, view);
}

/* ---- messages ---- */

/* A part that overtakes its REPORT is dropped. The poll then asks again. */
static struct received *report_of_part(const struct gossipd *g, const struct node_id *sender,
                                       uint64_t sequence, uint32_t database)
{
    uint16_t member = ring_find_anywhere(&g->view, sender);

    return member != RING_NO_OWNER && sequence == received[member].sequence &&
                   node_id_equal(sender, &received[member].sender) && database < LIMIT_DATABASES
               ? &received[member]
               : NULL;
}

static void store_replica(struct gossipd *g, const struct node_id *sender,
                          const struct gossip_REPLICA *m)
{
    struct received *to = report_of_part(g, sender, m->sequence, m->group);
    struct report_replica replica;

    if (to == NULL || !admin_replica_decode(m, &replica))
        return;
    to->report.replicas[m->group] = replica.status;
    to->report.requests_per_ks[m->group] = replica.requests_per_ks;
    to->missing_replicas &= ~(1u << m->group);
}

static void store_crossing(struct gossipd *g, const struct node_id *sender,
                           const struct gossip_CROSSING *m)
{
    struct received *to = report_of_part(g, sender, m->sequence, m->database);

    if (to == NULL)
        return;
    to->report.crossing[m->database] =
        (struct crossing_utilization){.requests = m->requests, .across_shards = m->across_shards};
    to->missing_crossings &= ~(1u << m->database);
}

/* Returns the number of messages. They are valid until the next call. */
static uint32_t encode_sharded(const struct gossipd *g, const struct report *r, uint64_t sequence,
                               struct gossip list[1 + LIMIT_DATABASES])
{
    static uint8_t blocks[SHARD_INDEX_BYTES];
    uint32_t count = 0;

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (r->sharded >> db & 1)
            list[count++] =
                (struct gossip){.kind = GOSSIP_CROSSING,
                                .u.CROSSING = {.sequence = sequence,
                                               .database = (uint8_t)db,
                                               .requests = r->crossing[db].requests,
                                               .across_shards = r->crossing[db].across_shards}};
    list[count++] = (struct gossip){
        .kind = GOSSIP_BLOCKS,
        .u.BLOCKS = {.sequence = sequence,
                     .blocks = slice_of(blocks, admin_shard_report_index(g, blocks))}};
    return count;
}

static void send_report(struct gossipd *g, const struct member *to, uint64_t sequence, bool stream)
{
    static struct ring_index index;
    static uint8_t members[LIMIT_DATABASES][REPLICA_MEMBERS_BYTES];
    static struct report_replica replicas[LIMIT_DATABASES];
    struct gossip list[3 + 2 * LIMIT_DATABASES];
    uint32_t groups = 0, count = 1;
    uint8_t entries[HINT_ENTRIES * HINT_ENTRY], datacenters[DATACENTER_REPORT_BYTES];
    size_t len = 0;
    struct report r;

    if (g->view.epoch != 0)
        ring_index_build(&g->view, g->view.n, &index);
    make_report(g, &g->view, &index, &r);
    if (ring_protocol(&g->view) < PROTOCOL_MISSING_FILES)
        r.problems &= ~(uint32_t)REPORT_LOST_DATA;
    if (g->view.self < g->view.member_count &&
        g->view.members[g->view.self].degraded != DEGRADED_NO)
        r.problems |= REPORT_DEGRADED;
    size_t datacenter_bytes =
        datacenter_report_encode(&g->view, r.datacenters, r.unreachable, datacenters);

    for (uint16_t i = 0;
         i < g->view.member_count && len + HINT_ENTRY + datacenter_bytes <= sizeof entries; i++) {
        if (r.hints_for[i] == 0)
            continue;
        entries[len] = (uint8_t)i;
        entries[len + 1] = (uint8_t)(i >> 8);
        store_le32(entries + len + 2, r.hints_for[i]);
        len += HINT_ENTRY;
    }
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        if (r.replicas[db].state == GROUP_ABSENT)
            continue;
        groups |= 1u << db;
        replicas[db] = (struct report_replica){r.requests_per_ks[db], r.replicas[db]};
        list[count++] = admin_replica_encode(&replicas[db], group_of(db), sequence, members[db]);
    }
    if (r.sharded != 0)
        count += encode_sharded(g, &r, sequence, list + count);
    list[0] =
        (struct gossip){.kind = GOSSIP_REPORT,
                        .u.REPORT = {.sequence = sequence,
                                     .epoch = r.epoch,
                                     .problems = r.problems,
                                     .out_of_sync = r.out_of_sync,
                                     .hints = r.hints,
                                     .handovers = r.handovers,
                                     .repair_age = r.repair_age_s,
                                     .dropped_age = r.dropped_age_s,
                                     .unreachable = slice_of(r.unreachable, sizeof r.unreachable),
                                     .hints_for = slice_of(entries, len),
                                     .groups = groups,
                                     .in_sync = r.in_sync,
                                     .spare_files = r.spare_files,
                                     .keys = r.keys,
                                     .bytes = r.bytes,
                                     .saved_bytes = r.saved_bytes,
                                     .tombstones = r.tombstones,
                                     .sharded = r.sharded,
                                     .superseded = r.superseded,
                                     .mono_ms = r.mono_ms,
                                     .least_w = r.least_w,
                                     .copy_done = r.copy.done_bytes,
                                     .copy_left = r.copy.left_bytes,
                                     .copy_restarts = r.copy.restarts,
                                     .datacenters = slice_of(datacenters, datacenter_bytes),
                                     .vnodes = r.vnodes,
                                     .vnodes_done = r.vnodes_done,
                                     .disk_bytes = r.disk.bytes,
                                     .disk_free = r.disk.free_bytes}};
    /* If this report is the last before a cut, the receiver dates the loss by the digest. So that must not be older. */
    if (g->view.remote_datacenters > 0)
        list[count++] = datacenters_fresh_digest(g);
    admin_replica_send(g, to, list, count, stream);
}

static void store_report(struct gossipd *g, const struct node_id *sender,
                         const struct gossip_REPORT *m)
{
    uint16_t member = ring_find_anywhere(&g->view, sender);

    if (member == RING_NO_OWNER || !admin_shard_report_was_issued(m->sequence) ||
        (m->sequence < received[member].sequence &&
         node_id_equal(sender, &received[member].sender)))
        return;

    struct report *r = &received[member].report;

    received[member].sender = *sender;
    received[member].sequence = m->sequence;
    received[member].missing_replicas = m->groups & ((1u << LIMIT_DATABASES) - 1);
    received[member].missing_crossings = m->sharded & ((1u << LIMIT_DATABASES) - 1);
    *r = (struct report){.epoch = m->epoch,
                         .sharded = received[member].missing_crossings,
                         .superseded = m->superseded & ((1u << LIMIT_DATABASES) - 1),
                         .mono_ms = m->mono_ms,
                         .least_w = m->least_w,
                         .copy = {m->copy_done, m->copy_left, m->copy_restarts},
                         .problems = m->problems,
                         .out_of_sync = m->out_of_sync,
                         .hints = m->hints,
                         .handovers = m->handovers,
                         .in_sync = m->in_sync,
                         .spare_files = m->spare_files,
                         .disk = {m->disk_bytes, m->disk_free},
                         .keys = m->keys,
                         .bytes = m->bytes,
                         .saved_bytes = m->saved_bytes,
                         .tombstones = m->tombstones,
                         .repair_age_s = m->repair_age,
                         .dropped_age_s = m->dropped_age,
                         .vnodes = m->vnodes,
                         .vnodes_done = m->vnodes_done};
    uint8_t dc = g->view.members[member].site;

    datacenter_report_decode(&g->view, m->datacenters, r->datacenters, r->unreachable);
    if (!datacenter_report_take_bits(&g->view, dc, m->epoch, m->unreachable, r->unreachable) ||
        dc != 0)
        return; /* its member indices may mean other nodes */
    for (size_t at = 0; at + HINT_ENTRY <= m->hints_for.len; at += HINT_ENTRY) {
        const uint8_t *entry = m->hints_for.data + at;
        unsigned target = entry[0] | (unsigned)entry[1] << 8;

        if (target < LIMIT_MEMBERS)
            r->hints_for[target] = load_le32(entry + 2);
    }
}

bool admin_report_receive(struct gossipd *g, const struct node_id *sender,
                          const struct member_endpoint *from, const struct gossip *m)
{
    if (admin_shard_report_receive(g, sender, from->port == 0, m))
        return true;
    if (m->kind == GOSSIP_REPORT)
        store_report(g, sender, &m->u.REPORT);
    else if (m->kind == GOSSIP_REPLICA)
        store_replica(g, sender, &m->u.REPLICA);
    else if (m->kind == GOSSIP_CROSSING)
        store_crossing(g, sender, &m->u.CROSSING);
    if (m->kind != GOSSIP_REPORT_REQUEST)
        return m->kind == GOSSIP_REPORT || m->kind == GOSSIP_REPLICA || m->kind == GOSSIP_CROSSING;

    const struct member_row *row = member_find(&g->members, sender);

    if (row != NULL && row != &g->members.row[0])
        send_report(g, &row->m, m->u.REPORT_REQUEST.sequence, from->port == 0);
    return true;
}

/* ---- polls ---- */

const struct report *admin_report_of(const struct report_poll *poll, const struct node_id *id)
{
    for (uint16_t i = 0; i < LIMIT_MEMBERS; i++) {
        struct received *r = &received[i];

        if (r->sequence < poll->sequence || r->missing_replicas != 0 || r->missing_crossings != 0 ||
            !node_id_equal(&r->sender, id))
            continue;
        if (r->report.sharded != 0)
            r->report.shards = admin_shard_report_of(i, id, poll->sequence);
        if (r->report.sharded == 0 || r->report.shards != NULL)
            return &r->report;
    }
    return NULL;
}

static bool is_awaited(const struct gossipd *g, const struct report_poll *poll, uint16_t member)
{
    const struct member *m = &g->view.members[member];

    return member != g->view.self && report_is_expected(m) && m->protocol != 0 &&
           admin_report_of(poll, &m->id) == NULL;
}

/* The worst that any worker has with each member. */
static void read_contacts(struct gossipd *g, uint8_t contact[LIMIT_MEMBERS])
{
    memset(contact, WORKER_PEER_REACHED, LIMIT_MEMBERS);
    gossipd_map_workers(g);
    for (uint32_t i = 0; i < g->conf.node.workers; i++) {
        const struct worker_seg *w = &g->watch.workers[i];

        for (uint16_t k = 0; segment_mapped(&w->segment) && k < ring_node_count(&g->view); k++)
            contact[k] = (uint8_t)max_u64(contact[k], atomic_load(&w->body->peers[k].contact));
    }
}

void admin_report_begin(struct gossipd *g, struct report_poll *poll)
{
    poll->sequence = admin_shard_report_sequence();
    poll->started_us = loop_now_us(g->loop);
    poll->attempts = 0;
    read_contacts(g, poll->contact);
}

bool admin_report_continue(struct gossipd *g, struct report_poll *poll)
{
    const struct gossip request = {.kind = GOSSIP_REPORT_REQUEST,
                                   .u.REPORT_REQUEST = {.sequence = poll->sequence}};
    bool due = loop_now_us(g->loop) >= poll->started_us + (uint64_t)poll->attempts * ATTEMPT_US;
    bool fetching = admin_shard_report_continue(g);
    unsigned awaited = 0;

    if (due && poll->attempts == ATTEMPTS) {
        if (!fetching || loop_now_us(g->loop) >= poll->started_us + FETCHING_US)
            return false;
        due = false;
    }
    for (uint16_t i = 0; i < ring_node_count(&g->view); i++) {
        if (!is_awaited(g, poll, i))
            continue;
        if (due)
            admin_replica_send(g, &g->view.members[i], &request, 1,
                               poll->attempts == STREAM_ATTEMPT && awaited < STREAMS);
        awaited++;
    }
    poll->attempts += due;
    return awaited > 0;
}

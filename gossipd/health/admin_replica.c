/* Reads, encodes and decodes one replica of a report: see admin_replica.h. Runs in gossipd. */
#include "gossipd/health/admin_replica.h"

#include "base/varint.h"
#include "core/linearizable/raft/raft_format.h"
#include "gossipd/health/admin_utilization.h"

#include <string.h>

enum {
    REPLICA_SERVING = 1,
    REPLICA_RECOVERABLE = 2,
    REPLICA_WRITTEN = 4,
    REPLICA_LOADING = 8,
    REPLICA_COUNTED = 16,
    REPLICA_MONOTONIC = 32,
    REPLICA_SELECTIVE = 128
};

/* The last status of a worker that has died or hangs says nothing about its replica. Nor does that of a
 * worker that does not yet know of the groups. */
void admin_replica_read(const struct gossipd *g, const struct ring_view *view,
                        struct group_id group, uint64_t now_us, struct report_replica *out)
{
    const struct worker_seg *w =
        &g->watch.workers[group_worker_of(group, (uint16_t)g->conf.node.workers)];

    if (view->groups.founding == 0 || !segment_mapped(&w->segment) ||
        worker_seg_silence_us(w->body, now_us) > WORKER_STALLED_US) {
        *out = (struct report_replica){.status.state = GROUP_OPENING};
        return;
    }
    worker_seg_group(w, group, &out->status);
    for (uint32_t i = 0; i < out->status.copy_count; i++)
        out->status.copies[i].released &= ring_protocol(view) >= PROTOCOL_RELEASED_MEMBERS;
    out->requests_per_ks = admin_utilization_rate(group, out->status.requests, now_us);
}

static struct slice encode_copies(const struct group_status *s, uint8_t *out)
{
    uint8_t *at = out;

    for (const struct group_copy_progress *c = s->copies; c < s->copies + s->copy_count; c++) {
        at = store_le64(store_le64(at, c->done_bytes), c->left_bytes);
        at = store_le32(at, c->restarts);
        *at++ = (uint8_t)c->member;
        *at++ = (uint8_t)(c->slow | c->released << 1);
    }
    return slice_of(out, (size_t)(at - out));
}

static void decode_copies(struct slice in, struct group_status *s)
{
    for (size_t i = 0; i < in.len / REPLICA_COPY_BYTES && i < GROUP_COPIES; i++) {
        const uint8_t *at = in.data + i * REPLICA_COPY_BYTES;
        const struct group_copy_progress c = {.done_bytes = load_le64(at),
                                              .left_bytes = load_le64(at + 8),
                                              .restarts = load_le32(at + 16),
                                              .member = at[20],
                                              .slow = at[21] & 1,
                                              .released = at[21] >> 1 & 1};

        if (c.member < s->member_count)
            s->copies[s->copy_count++] = c;
    }
}

struct gossip admin_replica_encode(const struct report_replica *r, struct group_id group,
                                   uint64_t sequence, uint8_t members[REPLICA_MEMBERS_BYTES])
{
    const struct group_status *s = &r->status;
    uint8_t *at = members;

    for (const struct group_member_status *m = s->members; m < s->members + s->member_count; m++) {
        memcpy(at, m->node.b, NODE_ID_BYTES);
        at = store_le64(store_le64(at + NODE_ID_BYTES, m->voter), m->synced);
        *at++ = m->learner;
    }
    struct slice watermarks = slice_of(at, 0);

    for (size_t i = 0; i < s->member_count; i++) {
        store_le64(at + 8 * i, s->members[i].watermark_ms);
        if (s->members[i].watermark_ms != 0)
            watermarks.len = 8 * (i + 1);
    }
    return (struct gossip){.kind = GOSSIP_REPLICA,
                           .u.REPLICA = {.sequence = sequence,
                                         .group = (uint8_t)group_database(group),
                                         .state = s->state,
                                         .condition = s->condition,
                                         .flags = (s->serving ? REPLICA_SERVING : 0) |
                                                  (s->recoverable ? REPLICA_RECOVERABLE : 0) |
                                                  (s->written ? REPLICA_WRITTEN : 0) |
                                                  (s->loading ? REPLICA_LOADING : 0) |
                                                  (s->selective ? REPLICA_SELECTIVE : 0) |
                                                  (s->counting ? 0 : REPLICA_COUNTED) |
                                                  (s->monotonic ? REPLICA_MONOTONIC : 0),
                                         .era = raft_rank(s->shards.failover, s->era),
                                         .voter = s->voter,
                                         .term = s->term,
                                         .leader = slice_of(s->leader.b, NODE_ID_BYTES),
                                         .last_index = s->last_index,
                                         .last_term = s->last_term,
                                         .synced = s->synced,
                                         .commit = s->commit,
                                         .applied = s->applied,
                                         .keys = s->keys,
                                         .bytes = s->bytes,
                                         .saved_bytes = s->saved_bytes,
                                         .data_bytes = s->data_bytes,
                                         .shard = (uint8_t)group_shard(group),
                                         .shard_bits = s->shards.bits,
                                         .ordered = s->shards.ordered,
                                         .announced_bits = s->shards.announced_bits,
                                         .in_doubt = s->in_doubt,
                                         .requests_per_ks = r->requests_per_ks,
                                         .foreign_keys = s->split.foreign_keys,
                                         .changes_bytes = s->split.changes_bytes,
                                         .has_large_values = s->split.has_large_values,
                                         .goal_bits = s->split.goal_bits,
                                         .split_failure = s->split.failure,
                                         .splitting = s->split.splitting,
                                         .split_phase = s->split.phase,
                                         .split_bits = s->split.bits,
                                         .read_bytes = s->split.read_bytes,
                                         .copied_keys = s->split.copied_keys,
                                         .busy_percent = s->utilization.busy_percent,
                                         .hot = s->utilization.hot,
                                         .hot_percent = s->utilization.hot_percent,
                                         .hot_slot = s->utilization.slot,
                                         .torn = s->recovery.torn,
                                         .audited_eras = s->recovery.audited_eras,
                                         .has_gap = s->recovery.has_gap,
                                         .postpones_trim = s->recovery.postpones_trim,
                                         .time_ms = s->time_ms,
                                         .watermarks = watermarks,
                                         .split_restarts = s->split.restarts,
                                         .copies = encode_copies(s, at + watermarks.len),
                                         .complete_ms = s->complete_ms,
                                         .members = slice_of(members, (size_t)(at - members))}};
}

bool admin_replica_decode(const struct gossip_REPLICA *m, struct report_replica *out)
{
    struct group_status *s = &out->status;

    if (m->state > GROUP_LEADER || m->leader.len != NODE_ID_BYTES ||
        m->members.len % REPLICA_MEMBER_BYTES != 0 ||
        m->members.len / REPLICA_MEMBER_BYTES > LIMIT_RAFT_MEMBERS ||
        m->announced_bits > LIMIT_SHARD_BITS || m->shard_bits > LIMIT_SHARD_BITS ||
        m->goal_bits > LIMIT_SHARD_BITS || m->split_bits > LIMIT_SHARD_BITS)
        return false;
    out->requests_per_ks = m->requests_per_ks;
    *s = (struct group_status){.state = m->state,
                               .condition = m->condition,
                               .serving = (m->flags & REPLICA_SERVING) != 0,
                               .recoverable = (m->flags & REPLICA_RECOVERABLE) != 0,
                               .written = (m->flags & REPLICA_WRITTEN) != 0,
                               .loading = (m->flags & REPLICA_LOADING) != 0,
                               .selective = (m->flags & REPLICA_SELECTIVE) != 0,
                               .era = raft_rank_number(m->era),
                               .voter = m->voter,
                               .term = m->term,
                               .last_index = m->last_index,
                               .last_term = m->last_term,
                               .synced = m->synced,
                               .commit = m->commit,
                               .applied = m->applied,
                               .keys = m->keys,
                               .bytes = m->bytes,
                               .saved_bytes = m->saved_bytes,
                               .data_bytes = m->data_bytes,
                               .counting = (m->flags & REPLICA_COUNTED) == 0,
                               .shards = {.bits = m->shard_bits,
                                          .ordered = m->ordered != 0,
                                          .announced_bits = m->announced_bits,
                                          .failover = (uint8_t)raft_rank_failover(m->era)},
                               .in_doubt = m->in_doubt,
                               .time_ms = m->time_ms,
                               .complete_ms = m->complete_ms,
                               .monotonic = (m->flags & REPLICA_MONOTONIC) != 0,
                               .member_count = (uint32_t)(m->members.len / REPLICA_MEMBER_BYTES)};
    s->split = (struct group_split_status){.foreign_keys = m->foreign_keys,
                                           .changes_bytes = m->changes_bytes,
                                           .has_large_values = m->has_large_values,
                                           .goal_bits = m->goal_bits,
                                           .failure = m->split_failure,
                                           .splitting = m->splitting,
                                           .restarts = (uint16_t)m->split_restarts,
                                           .phase = m->split_phase,
                                           .bits = m->split_bits,
                                           .read_bytes = m->read_bytes,
                                           .copied_keys = m->copied_keys};
    s->utilization = (struct group_utilization){.busy_percent = m->busy_percent,
                                                .hot = m->hot,
                                                .hot_percent = m->hot_percent,
                                                .slot = (uint16_t)m->hot_slot};
    s->recovery = (struct group_recovery_status){.torn = m->torn,
                                                 .audited_eras = (uint16_t)m->audited_eras,
                                                 .has_gap = m->has_gap,
                                                 .postpones_trim = m->postpones_trim};
    decode_copies(m->copies, s);
    memcpy(s->leader.b, m->leader.data, NODE_ID_BYTES);
    for (size_t i = 0; i < s->member_count; i++) {
        const uint8_t *entry = m->members.data + i * REPLICA_MEMBER_BYTES;

        memcpy(s->members[i].node.b, entry, NODE_ID_BYTES);
        s->members[i].voter = load_le64(entry + NODE_ID_BYTES);
        s->members[i].synced = load_le64(entry + NODE_ID_BYTES + 8);
        s->members[i].learner = entry[NODE_ID_BYTES + 16] != 0;
        if (8 * (i + 1) <= m->watermarks.len)
            s->members[i].watermark_ms = load_le64(m->watermarks.data + 8 * i);
    }
    return true;
}

void admin_replica_send(struct gossipd *g, const struct member *to, const struct gossip *list,
                        unsigned count, bool stream)
{
    const struct member_host *host = &g->members.host;
    unsigned sent = 1;

    if (stream)
        host->stream(host->arg, to->address, to->gossip_port, list, count);
    for (unsigned at = 0; !stream && at < count && sent > 0; at += sent)
        sent = host->send(host->arg, to->address, to->gossip_port, list + at, 1, count - at);
}

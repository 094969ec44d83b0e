/* What INFO and CONFIG GET say, and the copy of the worker's numbers into shared memory.
 * Runs in a worker; reads the segments of its siblings. */
#include "base/clock.h"
#include "base/err.h"
#include "base/number.h"
#include "base/paths.h"
#include "core/available/large/large.h"
#include "core/linearizable/group/group_place.h"
#include "core/ring/pairing.h"
#include "store/commit/commit_area.h"
#include "store/group/group_store.h"
#include "store/lmdb/lmdb_written.h"
#include "store/tally.h"
#include "workers/available/replica/handoff_host.h"
#include "workers/linearizable/group/group_host.h"
#include "workers/services/tracking.h"
#include "workers/worker.h"
#include "workers/worker_health.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>
#include <unistd.h>

#define SLOW_SYNC_MIN_US 1000000u /* a shorter sync is a hiccup, whatever request_timeout is */
#define SLOW_DISK_US     10000000u

#define RECENT_REFUSAL_US 3600000000u

static uint64_t seconds_and_us(struct timeval t)
{
    return (uint64_t)t.tv_sec * 1000000u + (uint64_t)t.tv_usec;
}

/* What is resident, and how much of that is the process's own: the rest are pages of files, vnodes above all. The allocator
 * would tell more exactly what is in use, but it goes through all that is free for that, for milliseconds. */
static void resident_bytes(uint64_t *all, uint64_t *own)
{
    unsigned long resident = 0, shared = 0;
    uint64_t page = (uint64_t)sysconf(_SC_PAGESIZE);
    char text[160];

    paths_read_text(AT_FDCWD, "/proc/self/statm", text, sizeof text);
    if (sscanf(text, "%*u %lu %lu", &resident, &shared) != 2)
        resident = shared = 0;
    *all = resident * page;
    *own = (resident - shared) * page;
}

/* Sum the counters of antientropyd and of all workers; this one's are as fresh as the last publication. */
static void sum_counters(const struct worker *w, uint64_t *sums)
{
    memset(sums, 0, COUNTER_COUNT * sizeof sums[0]);
    for (uint16_t i = 0; i < w->workers; i++) {
        const struct worker_seg *seg = i == w->index ? &w->seg : &w->sibling[i];

        if (segment_mapped(&seg->segment))
            counter_sum(&seg->body->counters, sums);
    }
    if (segment_mapped(&w->repairs.segment))
        counter_sum(&w->repairs.body->counters, sums);
}

static void fill_store(const struct worker *w, struct worker_info *info)
{
    static const char *const durability[] = {"always", "everysec", "never"};
    struct store_stats mine;

    store_stats(w->store, &mine);
    info->last_sync_us = mine.last_sync_us;
    info->durability = durability[w->conf.storage.durability];
}

/* Workers have ids of their own in the cluster map: the node's id and the worker's index. */
static void fill_identity(const struct worker *w, struct worker_info *info)
{
    node_id_format(&w->node_id, info->node_id);
    snprintf(info->worker_id, sizeof info->worker_id, "%s%08x", info->node_id, w->index);
}

static void fill_node(const struct worker *w, struct worker_info *info)
{
    static struct node_view view;
    static bool is_read; /* these fields never change */

    if (!is_read && node_seg_read(&w->node, &view) != 0)
        return;
    is_read = true;
    info->node_pid = (uint32_t)view.supervisor_pid;
    if (w->engine.wall_ms > view.started_ms)
        info->uptime_s = (w->engine.wall_ms - view.started_ms) / 1000u;
    snprintf(info->config_file, sizeof info->config_file, "%s", view.config_file);
    for (char *at = info->config_file; (at = strpbrk(at, "\r\n")) != NULL;)
        *at = '_'; /* INFO has one line for each field */
}

/* Do all workers of this node serve, and reach all workers of the members believed up? */
static bool ring_ready(const struct worker *w, const uint64_t *sums)
{
    uint64_t wanted = 0;

    if (w->view.epoch == 0)
        return false;
    for (uint16_t i = 0; i < w->view.member_count; i++)
        if (i != w->view.self && w->view.members[i].state < MEMBER_FAULTY)
            wanted += pairing_count(w->workers, w->view.members[i].workers);
    for (uint16_t i = 0; i < w->workers; i++) {
        const struct worker_seg *seg = i == w->index ? &w->seg : &w->sibling[i];

        if (!segment_mapped(&seg->segment) ||
            atomic_load_explicit(&seg->body->state, memory_order_relaxed) != WORKER_SERVING)
            return false;
    }
    return sums[CTR_peer_links_ready] >= wanted;
}

static void fill_replicas(const struct worker *w, struct worker_info *info)
{
    for (uint32_t db = 0; w->view.groups.founding != 0 && db < LIMIT_DATABASES; db++) {
        uint16_t owner = group_worker_of(group_of(db), w->workers);

        if (group_exists(&w->view.groups, db))
            worker_seg_group(owner == w->index ? &w->seg : &w->sibling[owner], group_of(db),
                             &info->replicas[db]);
    }
}

static void fill_datacenters(const struct worker *w, struct worker_info *info)
{
    struct datacenter_sources from = {
        .view = &w->view, .repair = &w->repairs, .now_us = w->engine.now_us};

    if (!datacenter_stats_are_shown(&w->view))
        return;
    for (uint16_t i = 0; i < w->workers; i++) {
        const struct worker_seg *seg = i == w->index ? &w->seg : &w->sibling[i];

        if (segment_mapped(&seg->segment))
            from.workers[i] = seg->body;
    }
    datacenter_stats_read(&from, info->datacenters);
}

void worker_info_fill(void *arg, struct worker_info *info)
{
    struct worker *w = arg;
    struct rusage usage;

    worker_info_publish(w);
    sum_counters(w, info->counters);
    fill_store(w, info);
    info->ring_ready = ring_ready(w, info->counters);
    info->partitions_unavailable =
        (uint32_t)counter_get(&w->seg.body->counters, CTR_partitions_unavailable);
    fill_identity(w, info);
    fill_node(w, info);
    fill_replicas(w, info);
    fill_datacenters(w, info);
    info->workers = w->workers;
    info->worker = w->index;
    info->tcp_port = (uint16_t)w->conf.node.port;
    if (info->skips_usage)
        return;
    resident_bytes(&info->rss_bytes, &info->memory_bytes);
    if (getrusage(RUSAGE_SELF, &usage) == 0) {
        info->cpu_user = (double)seconds_and_us(usage.ru_utime) / 1e6;
        info->cpu_sys = (double)seconds_and_us(usage.ru_stime) / 1e6;
        info->memory_peak_bytes = (uint64_t)usage.ru_maxrss * 1024u;
        /* The system brings its peak up to date late. */
        if (info->memory_peak_bytes < info->rss_bytes)
            info->memory_peak_bytes = info->rss_bytes;
    }
}

void worker_info_replica(void *arg, struct group_id group, struct group_status *out)
{
    const struct worker *w = arg;
    uint16_t owner = group_worker_of(group, w->workers);

    worker_seg_group(owner == w->index ? &w->seg : &w->sibling[owner], group, out);
}

void worker_info_traffic(void *arg, uint32_t database, struct traffic *sum)
{
    const struct worker *w = arg;

    for (uint16_t i = 0; i < w->workers; i++) {
        const struct worker_seg *seg = i == w->index ? &w->seg : &w->sibling[i];

        if (segment_mapped(&seg->segment))
            traffic_merge(sum, &seg->body->traffic[database]);
    }
}

bool worker_info_config(void *arg, unsigned i, const char **name, char *value, size_t size)
{
    const struct worker *w = arg;
    static char text[CONF_VALUE];

    if (i >= CONF_KEYS)
        return false;
    *name = conf_key_at(i)->key;
    if (size == 0)
        return true;
    if (i == CONF_cluster_secret || i == CONF_cluster_secret_alternate ||
        i == CONF_security_requirepass || i == CONF_security_sentinel_password)
        text[0] = 0; /* never shown */
    else
        conf_format(&w->conf, i, text);
    snprintf(value, size, "%s", text);
    return true;
}

static uint64_t current_sync_us(uint64_t started_us, bool has_ended, uint64_t last_us,
                                uint64_t now_us)
{
    return max_u64(started_us != 0 ? now_us - started_us : 0, has_ended ? last_us : 0);
}

/* An idle disk makes no sync that would prove it fast again, so the verdict ends by itself. */
static void publish_slow_syncs(struct worker *w, const struct store_stats *s)
{
    uint64_t limit_us = 1000ull * w->conf.cluster.request_timeout_ms, now_us = clock_mono_us();
    struct group_store_stats groups = {0};

    if (limit_us < SLOW_SYNC_MIN_US)
        limit_us = SLOW_SYNC_MIN_US;
    if (w->groups != NULL)
        group_store_stats(group_host_store(w), &groups);
    uint64_t journal_us = current_sync_us(s->sync_started_us, s->journal_syncs != w->syncs.journal,
                                          s->last_sync_us, now_us);
    uint64_t logs_us = current_sync_us(groups.sync_started_us, groups.syncs != w->syncs.groups,
                                       groups.last_sync_us, now_us);

    atomic_store_explicit(&w->seg.body->sync_ms, max_u64(journal_us, logs_us) / 1000,
                          memory_order_relaxed);
    if (logs_us >= limit_us ||
        (w->conf.storage.durability == CONF_DURABILITY_ALWAYS && journal_us >= limit_us))
        w->syncs.slow_until_us = now_us + SLOW_DISK_US;
    w->syncs.journal = s->journal_syncs;
    w->syncs.groups = groups.syncs;
    counter_set(&w->seg.body->counters, CTR_group_log_syncs, groups.syncs);
    counter_set(&w->seg.body->counters, CTR_store_slow, now_us < w->syncs.slow_until_us);
}

static void publish_lost_keys(struct worker *w)
{
    struct slice names[WORKER_LOST_KEYS];
    struct worker_lost_keys lost = {
        .count = large_lost_keys(coord_large(w->coord), names, WORKER_LOST_KEYS)};

    for (uint32_t i = 0; i < lost.count && i < WORKER_LOST_KEYS; i++) {
        lost.len[i] = (uint32_t)names[i].len;
        slice_copy(lost.name[i],
                   slice_of(names[i].data, min_u64(names[i].len, sizeof lost.name[i])));
    }
    slot_publish((struct slot_pair *)w->seg.body->lost_keys, sizeof lost, &lost, sizeof lost);
    counter_set(&w->seg.body->counters, CTR_collections_with_lost_pages, lost.count);
}

void worker_info_publish_keys(struct worker *w)
{
    struct store_tally tally = store_tally(w->store);
    int64_t keys = tally.keys > 0 ? tally.keys : 0, timed = tally.timed > 0 ? tally.timed : 0;

    counter_set(&w->seg.body->counters, CTR_store_live_keys, (uint64_t)keys);
    counter_set(&w->seg.body->counters, CTR_store_live_timed,
                (uint64_t)(timed < keys ? timed : keys));
}

static void publish_store(struct worker *w)
{
    struct store_stats s;
    struct counter_block *c = &w->seg.body->counters;

    store_stats(w->store, &s);
    publish_slow_syncs(w, &s);
    store_review_tally(w->store, w->engine.wall_ms);
    worker_info_publish_keys(w);
    counter_set(c, CTR_store_keys, s.keys);
    counter_set(c, CTR_store_vnodes, s.vnodes_open);
    counter_set(c, CTR_store_vnodes_quarantined, s.quarantined_vnodes);
    counter_set(c, CTR_store_tombstones, s.tombstones);
    counter_set(c, CTR_store_timed, s.timed);
    counter_set(c, CTR_store_tombstones_purged, s.tombstones_purged);
    counter_set(c, CTR_store_new_vnode_ids, s.new_vnode_ids);
    counter_set(c, CTR_store_buffer_bytes, s.buffer_bytes);
    counter_set(c, CTR_store_buffer_limit, s.buffer_limit);
    counter_set(c, CTR_store_journal_bytes, s.journal_bytes);
    counter_set(c, CTR_store_journal_segments, s.journal_segments);
    counter_set(c, CTR_store_journal_records, s.journal_records);
    counter_set(c, CTR_store_journal_syncs, s.journal_syncs);
    counter_set(c, CTR_store_journal_shared_syncs, s.journal_shared_syncs);
    if (w->index == 0) {
        counter_set(c, CTR_commit_log_syncs, store_commit_area(w->store)->syncs);
        counter_set(c, CTR_commit_log_stalls, store_commit_area(w->store)->stalls);
    }
    counter_set(c, CTR_store_sync_max, s.max_sync_us);
    counter_set(c, CTR_store_flushes, s.flushes);
    counter_set(c, CTR_store_flushed_records, s.flushed_records);
    counter_set(c, CTR_store_flushed_bytes, s.flushed_bytes);
    counter_set(c, CTR_store_flushing_bytes, s.flushing_bytes);
    counter_set(c, CTR_store_journal_written, s.journal_written_bytes);
    counter_set(c, CTR_store_file_written, lmdb_written_bytes(LMDB_OF_VNODE));
    counter_set(c, CTR_store_runs, s.runs);
    counter_set(c, CTR_store_garbage_bytes, s.garbage_bytes);
    counter_set(c, CTR_store_map_size_percent, s.map_size_percent);
    counter_set(c, CTR_store_pressure, s.pressure_us);
    counter_set(c, CTR_store_disk_full, s.disk_full);
    counter_set(c, CTR_store_corrupt_records, s.corrupt_records);
    counter_set(c, CTR_store_expired, s.expired_dropped + w->expired_keys);
    counter_set(c, CTR_store_recovered, s.recovered_records);
}

static void publish_group_store(struct worker *w)
{
    struct group_store_stats s;
    struct counter_block *c = &w->seg.body->counters;

    group_store_stats(group_host_store(w), &s);
    counter_set(c, CTR_group_buffer_bytes, s.memory_bytes);
    counter_set(c, CTR_group_buffer_limit, s.memory_limit);
    counter_set(c, CTR_group_pressure, s.throttled_us);
    counter_set(c, CTR_group_flushes, s.flushes);
    counter_set(c, CTR_group_flushed_bytes, s.flushed_bytes);
    counter_set(c, CTR_group_flushing_bytes, s.flushing_bytes);
    counter_set(c, CTR_group_shared_log_syncs, s.shared_syncs);
    counter_set(c, CTR_group_log_written, s.written_bytes);
    counter_set(c, CTR_group_log_unflushed, s.replay_bytes);
    counter_set(c, CTR_group_file_written, lmdb_written_bytes(LMDB_OF_GROUP));
    counter_set(c, CTR_group_runs, s.runs);
    counter_set(c, CTR_group_garbage_bytes, s.garbage_bytes);
}

static void publish_remotes(struct worker *w)
{
    for (uint8_t site = 1; site < LIMIT_DATACENTERS; site++) {
        struct worker_remote *row = &w->seg.body->remotes[site - 1];
        uint64_t id = site < datacenter_count(&w->view) ? w->view.datacenters[site].id : 0;

        if (id == 0 && row->datacenter == 0)
            continue;
        struct link_site_stats s = link_set_site_stats(w->links, site);

        row->bytes_out = s.bytes_out;
        row->bytes_in = s.bytes_in;
        row->round_trip_us = s.round_trip_us;
        row->datacenter = id;
    }
}

static void publish_links(struct worker *w)
{
    struct link_set_stats s;
    struct counter_block *c = &w->seg.body->counters;

    link_set_stats(w->links, &s);
    counter_set(c, CTR_peer_links_up, s.links_up);
    counter_set(c, CTR_peer_links_older, s.links_older);
    counter_set(c, CTR_peer_links_ready, s.links_ready);
    counter_set(c, CTR_peer_links_closed, s.closed_idle);
    counter_set(c, CTR_peer_heartbeats, s.pings);
    counter_set(c, CTR_peer_link_ups, s.connects);
    counter_set(c, CTR_peer_link_downs, s.downs);
    counter_set(c, CTR_peer_frames_sent, s.sent - s.mail_sent);
    counter_set(c, CTR_peer_frames_received, s.received - s.mail_received);
    counter_set(c, CTR_mail_frames_sent, s.mail_sent);
    counter_set(c, CTR_mail_frames_received, s.mail_received);
    counter_set(c, CTR_peer_frames_bad, s.dropped_format);
    counter_set(c, CTR_peer_bytes_out, s.bytes_out);
    counter_set(c, CTR_peer_bytes_in, s.bytes_in);
    counter_set(c, CTR_peer_remote_links_ready, s.remote_links_ready);
    counter_set(c, CTR_peer_remote_bytes_out, s.remote_bytes_out);
    counter_set(c, CTR_peer_remote_bytes_in, s.remote_bytes_in);
    counter_set(c, CTR_peer_denied, s.dropped_handshake);
    counter_set(c, CTR_peer_output_overflows, s.backed_up);
    publish_remotes(w);
}

uint64_t worker_info_clients(void *arg, uint64_t mine)
{
    struct worker *w = arg;
    uint64_t others = 0;

    counter_set(&w->seg.body->counters, CTR_clients_current, mine);
    for (uint16_t i = 0; i < w->workers; i++)
        if (i != w->index && segment_mapped(&w->sibling[i].segment))
            others += counter_get(&w->sibling[i].body->counters, CTR_clients_current);
    return others;
}

/* Two workers that refuse a command at the same moment may both log it. */
bool worker_info_first_refusal(void *arg, uint32_t kind)
{
    struct worker *w = arg;
    uint64_t bit = UINT64_C(1) << kind % 64;

    if ((atomic_fetch_or(&w->seg.body->refused[kind / 64], bit) & bit) != 0)
        return false;
    for (uint16_t i = 0; i < w->workers; i++)
        if (i != w->index && segment_mapped(&w->sibling[i].segment) &&
            (atomic_load(&w->sibling[i].body->refused[kind / 64]) & bit) != 0)
            return false;
    return true;
}

static void publish_clients(struct worker *w)
{
    const struct client_stats *s = clients_stats(w->clients);
    struct counter_block *c = &w->seg.body->counters;

    counter_set(c, CTR_clients_accepted, s->accepted);
    counter_set(c, CTR_clients_current, s->connected);
    counter_set(c, CTR_clients_blocked, s->blocked);
    counter_set(c, CTR_clients_watching, s->watching);
    counter_set(c, CTR_watched_keys, s->watched_keys);
    counter_set(c, CTR_clients_tracking, w->clients->tracking->client_count);
    counter_set(c, CTR_tracking_keys, w->clients->tracking->table.keys.count);
    counter_set(c, CTR_tracking_items, w->clients->tracking->table.items.count);
    counter_set(c, CTR_tracking_prefixes, w->clients->tracking->prefixes.count);
    counter_set(c, CTR_clients_paused, s->paused);
    counter_set(c, CTR_client_reads, s->reads);
    counter_set(c, CTR_client_writes, s->writes);
    counter_set(c, CTR_clients_rejected, s->rejected);
    counter_set(c, CTR_clients_closed_by_limit, s->slow_readers);
    counter_set(c, CTR_client_bytes_in, s->input_bytes);
    counter_set(c, CTR_client_bytes_out, s->output_bytes);
    counter_set(c, CTR_client_pauses, s->pauses);
    counter_set(c, CTR_client_buffer_bytes, s->buffer_bytes);
    counter_set(c, CTR_commands_refused, s->refused);
    counter_set(c, CTR_commands_refused_recently,
                s->refused_us != 0 && clock_mono_us() - s->refused_us < RECENT_REFUSAL_US);
    counter_set(c, CTR_auth_failures, s->auth_failures);
    counter_set(c, CTR_acl_denied_commands, s->denied_commands);
    counter_set(c, CTR_acl_denied_keys, s->denied_keys);
    counter_set(c, CTR_acl_denied_channels, s->denied_channels);
    counter_set(c, CTR_subscribers_dropped, s->subscribers_dropped);
    counter_set(c, CTR_clients_subscribed, pubsub_subscribers(w->engine.pubsub));
    counter_set(c, CTR_tls_handshakes, s->tls_handshakes);
    counter_set(c, CTR_tls_failures, s->tls_failures);
    counter_set(c, CTR_protocol_errors, s->protocol_errors);
    counter_set(c, CTR_commands, s->commands);
    counter_set(c, CTR_commands_failed, s->command_errors);
    counter_set(c, CTR_keyspace_hits, s->hits);
    counter_set(c, CTR_keyspace_misses, s->misses);
    counter_set(c, CTR_moved_sent, s->moved);
}

static void publish_vnodes(struct worker *w)
{
    uint64_t whole = 0, whole_keys = 0, whole_bytes = 0, saved_bytes = 0, not_whole = 0;

    for (uint32_t p = 0; p < w->ring_index.partitions; p++) {
        struct store_vnode_state s;

        if (ring_worker_of(p, w->workers) != w->index)
            continue;
        if (store_vnode_state(w->store, p, &s) != 0) {
            vnode_host_publish_unopened(w, p);
            not_whole += vnode_host_failed(w, p);
            continue;
        }
        worker_seg_vnode(&w->seg, p, WORKER_VNODE_OPEN, s.id, s.keys, handoff_host_held(w, p));
        worker_seg_buffered(&w->seg, p, s.buffered_keys, s.buffered_bytes);
        worker_seg_tree(&w->seg, p, s.generation, s.root);
        if (!ring_keeps(&w->ring_index, p, w->view.self))
            continue;
        if (s.standing == STANDING_WHOLE) {
            whole++;
            whole_keys += s.keys;
            whole_bytes += s.object_bytes + s.saved_bytes;
            saved_bytes += s.saved_bytes;
        } else {
            not_whole++;
        }
    }
    counter_set(&w->seg.body->counters, CTR_store_whole, whole);
    counter_set(&w->seg.body->counters, CTR_store_whole_keys, whole_keys);
    counter_set(&w->seg.body->counters, CTR_store_whole_bytes, whole_bytes);
    counter_set(&w->seg.body->counters, CTR_store_whole_saved_bytes, saved_bytes);
    counter_set(&w->seg.body->counters, CTR_store_not_whole, not_whole);
}

void worker_info_publish_clients(void *arg)
{
    publish_clients(arg);
}

void worker_info_publish(struct worker *w)
{
    publish_store(w);
    if (w->coord != NULL)
        publish_lost_keys(w);
    if (w->groups != NULL)
        publish_group_store(w);
    worker_compact_publish(w);
    worker_cold_publish(w);
    if (w->links != NULL) {
        publish_links(w);
        worker_health_publish(w);
    }
    if (w->clients != NULL)
        publish_clients(w);
    if (w->coord != NULL)
        counter_set(&w->seg.body->counters, CTR_requests_in_flight, coord_in_flight(w->coord));
    if (w->handoff != NULL) {
        handoff_host_publish(w);
        publish_vnodes(w);
    }
}

/* The fields that clockwise-shmdump prints, for people and as JSON. Changes nothing. */
#include "base/err.h"
#include "base/number.h"
#include "tools/lib_dump.h"
#include "tools/lib_dump_out.h"

#include <string.h>

static void id_text(struct dump_out *o, const char *name, const struct node_id *id)
{
    char text[2 * NODE_ID_BYTES + 1];

    node_id_format(id, text);
    dump_string(o, name, text);
}

static void files(struct dump_out *o, const struct dump *d)
{
    dump_array(o, "segments", "SEGMENTS");
    for (uint32_t i = 0; i < d->file_count; i++) {
        const struct dump_file *f = &d->files[i];

        dump_object(o, NULL, NULL);
        dump_string(o, "name", f->name);
        dump_number(o, ".ok", DUMP_BOOL, f->err == 0);
        if (f->err < 0) {
            dump_string(o, ".error", err_name(f->err));
            dump_string(o, ".reason", f->why);
        }
        if (f->seg != NULL) {
            const struct segment_header *h = f->seg->header;
            char build[sizeof h->build + 1] = {0};

            memcpy(build, h->build, sizeof h->build);
            dump_string(o, "writer",
                        f->alive                 ? "running"
                        : atomic_load(&h->ended) ? "ended"
                                                 : "DEAD");
            dump_string(o, ".kind", segment_kind_name(h->kind));
            dump_number(o, ".index", DUMP_ID, h->index);
            dump_number(o, "bytes", DUMP_BYTES, f->seg->length);
            dump_number(o, ".fingerprint", DUMP_HEX, h->fingerprint);
            dump_number(o, "incarnation", DUMP_HEX, h->incarnation);
            dump_number(o, "generation", DUMP_COUNT, h->generation);
            dump_number(o, "created_ms", DUMP_PAST, h->created_ms);
            dump_number(o, "pid", DUMP_ID, h->pid);
            dump_number(o, ".writer_running", DUMP_BOOL, f->alive);
            dump_number(o, ".ended_in_good_order", DUMP_BOOL, atomic_load(&h->ended) != 0);
            dump_string(o, "build", build);
        }
        dump_end(o);
    }
    dump_end(o);
    for (const struct dump_file *f = d->files; !o->as_json && f < d->files + d->file_count; f++)
        if (f->err < 0)
            fprintf(o->file, "  %s: refused: %s\n", f->name, f->why);
}

static void node(struct dump_out *o, const struct dump *d)
{
    const struct node_view *v = &d->node_view;

    if (d->node_err < 0)
        return;
    dump_object(o, "node", "NODE");
    id_text(o, "id", &v->id);
    dump_string(o, "name", v->name);
    dump_string(o, "cluster", v->cluster);
    dump_string(o, "zone", v->zone);
    dump_string(o, "address", v->address);
    dump_number(o, "port", DUMP_ID, v->port);
    dump_number(o, "worker_port", DUMP_ID, v->worker_port);
    dump_number(o, "peer_port", DUMP_ID, v->peer_port);
    dump_number(o, "gossip_port", DUMP_ID, v->gossip_port);
    dump_number(o, "workers", DUMP_COUNT, v->workers);
    dump_number(o, "partitions", DUMP_COUNT, 1ull << (v->q_bits & 31));
    dump_number(o, "n", DUMP_COUNT, v->n);
    dump_number(o, "r", DUMP_COUNT, v->r);
    dump_number(o, "w", DUMP_COUNT, v->w);
    dump_string(o, "durability", v->durability);
    dump_string(o, "data_dir", v->data_dir);
    dump_string(o, "runtime_dir", v->runtime_dir);
    dump_string(o, "config_file", v->config_file);
    dump_string(o, "status", v->status);
    dump_number(o, "supervisor_pid", DUMP_ID, (uint64_t)v->supervisor_pid);
    dump_number(o, "started_ms", DUMP_PAST, v->started_ms);
    dump_array(o, "processes", "PROCESSES");
    for (uint32_t i = 0; i < v->child_count; i++) {
        const struct node_child *c = &v->children[i];

        dump_object(o, NULL, NULL);
        dump_string(o, "role", c->role);
        dump_number(o, "index", DUMP_ID, c->index);
        dump_number(o, "pid", DUMP_ID, (uint64_t)c->pid);
        dump_string(o, "state", node_seg_child_state_name(c->state));
        dump_number(o, "restarts", DUMP_COUNT, c->restarts);
        dump_number(o, ".incarnation", DUMP_HEX, c->incarnation);
        dump_number(o, "since_ms", DUMP_PAST, c->since_ms);
        dump_string(o, "status", c->status);
        dump_string(o, "last_exit", c->last_exit);
        dump_end(o);
    }
    dump_end(o);
    dump_end(o);
}

static void shard_map(struct dump_out *o, const struct ring_view *v)
{
    dump_array(o, "sharded_databases", "SHARDED DATABASES");
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        if (group_announced_shards(v, db) == 1)
            continue;
        dump_object(o, NULL, NULL);
        dump_number(o, "database", DUMP_ID, db);
        dump_number(o, "shards", DUMP_COUNT, group_shards(v, db));
        dump_number(o, "announced_shards", DUMP_COUNT, group_announced_shards(v, db));
        dump_number(o, "ordered", DUMP_BOOL, v->shards[db].ordered);
        dump_end(o);
    }
    dump_end(o);
}

/* One character per partition while there are few members, else a number in brackets. */
static void owners(const struct ring_view *v, FILE *out)
{
    static const char digits[] = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ";
    uint32_t q = 1u << v->q_bits;
    bool few = v->member_count <= sizeof digits - 1;
    uint32_t per_line = few ? 64 : 16;

    fprintf(out, "  owner of each partition%s\n",
            few ? " (0-9, a-z, A-Z: the index above; '.': no owner)" : " (the index above)");
    for (uint32_t p = 0; p < q; p++) {
        uint16_t owner = v->owner[p];

        if (p % per_line == 0)
            fprintf(out, "  %6u  ", p);
        if (few)
            fputc(owner < v->member_count ? digits[owner] : '.', out);
        else if (owner < v->member_count)
            fprintf(out, "%4u", owner);
        else
            fputs("   .", out);
        if (p % per_line == per_line - 1 || p == q - 1)
            fputc('\n', out);
        else if (few && p % 8 == 7)
            fputc(' ', out);
    }
}

static void ring(struct dump_out *o, const struct dump *d)
{
    static uint32_t owned[LIMIT_MEMBERS];
    const struct ring_view *v = &d->ring_view;

    if (d->ring_err < 0)
        return;
    ring_count_owned(v, owned);
    dump_object(o, "ring", "RING");
    dump_string(o, "cluster", v->cluster);
    dump_number(o, "epoch", DUMP_COUNT, v->epoch);
    id_text(o, "proposer", &v->proposer);
    dump_number(o, "version", DUMP_COUNT, v->version);
    dump_number(o, ".users_copy", DUMP_COUNT, v->users_copy);
    dump_number(o, "partitions", DUMP_COUNT, 1ull << v->q_bits);
    dump_number(o, "n", DUMP_COUNT, v->n);
    if (v->self != RING_NO_OWNER)
        dump_number(o, "self", DUMP_ID, v->self);
    shard_map(o, v);
    dump_array(o, "members", "MEMBERS");
    for (uint16_t i = 0; i < ring_node_count(v); i++) {
        const struct member *m = &v->members[i];

        dump_object(o, NULL, NULL);
        dump_number(o, "index", DUMP_ID, i);
        id_text(o, "id", &m->id);
        dump_string(o, "name", m->name);
        dump_string(o, "zone", m->zone);
        dump_string(o, "address", m->address);
        dump_number(o, "port", DUMP_ID, m->port);
        dump_number(o, ".worker_port", DUMP_ID, m->worker_port);
        dump_number(o, ".peer_port", DUMP_ID, m->peer_port);
        dump_number(o, ".gossip_port", DUMP_ID, m->gossip_port);
        dump_number(o, "workers", DUMP_COUNT, m->workers);
        dump_number(o, "weight", DUMP_COUNT, m->weight);
        dump_string(o, "state", ring_state_name(m->state));
        dump_number(o, "incarnation", DUMP_ID, m->incarnation);
        if (!datacenter_is_remote(v, i))
            dump_number(o, "partitions_owned", DUMP_COUNT, owned[i]);
        if (v->remote_datacenters > 0)
            dump_string(o, "datacenter", v->datacenters[m->site].name);
        dump_end(o);
    }
    dump_end(o);
    if (!o->as_json && v->epoch != 0)
        owners(v, o->file);
    /* By name, in the order of partitions; nobody is the empty text. */
    dump_array(o, ".owner", NULL);
    for (uint32_t p = 0; p < 1u << v->q_bits; p++)
        dump_string(o, NULL, v->owner[p] < v->member_count ? v->members[v->owner[p]].name : "");
    dump_end(o);
    dump_end(o);
}

static void shipping(struct dump_out *o, const struct datacenter_stats *s)
{
    dump_number(o, "cut_off", DUMP_BOOL, s->cut_off);
    dump_number(o, "lag_ms", DUMP_MS, s->lag_ms);
    dump_number(o, "lag_unknown", DUMP_BOOL, s->lag_unknown);
    dump_number(o, "backlog_objects", DUMP_COUNT, s->shipping.objects);
    dump_number(o, "backlog_bytes", DUMP_BYTES, s->shipping.bytes);
    dump_number(o, ".backlog_counted", DUMP_BOOL, !s->shipping.counting);
    dump_number(o, "backlog_overflowed", DUMP_BOOL, s->shipping.overflowed);
    dump_number(o, "shipped_objects", DUMP_COUNT, s->shipping.shipped);
    dump_number(o, ".shipped_bytes", DUMP_BYTES, s->shipping.shipped_bytes);
    dump_number(o, "dropped_hints", DUMP_COUNT, s->shipping.dropped);
    dump_number(o, "sync_age_ms", DUMP_MS, s->sync_age_ms);
    dump_number(o, "tombstone_removal_suspended", DUMP_BOOL, s->suspends_tombstones);
    dump_number(o, ".repair_bytes_out", DUMP_BYTES, s->repair_bytes_out);
    dump_number(o, ".repair_bytes_in", DUMP_BYTES, s->repair_bytes_in);
}

static void datacenters(struct dump_out *o, const struct dump *d)
{
    struct datacenter_stats stats[LIMIT_DATACENTERS];
    uint8_t sites = dump_datacenters(d, stats);

    if (sites == 0)
        return;
    dump_array(o, "datacenters", "DATA CENTRES");
    for (uint8_t site = 0; site < sites; site++) {
        const struct ring_datacenter *dc = &d->ring_view.datacenters[site];

        dump_object(o, NULL, NULL);
        dump_string(o, "name", dc->name);
        dump_number(o, "id", DUMP_HEX, dc->id);
        dump_string(o, "state", datacenter_state_name(dc->state));
        dump_number(o, "local", DUMP_BOOL, site == 0);
        dump_number(o, "epoch", DUMP_COUNT, site == 0 ? d->ring_view.epoch : dc->epoch);
        dump_number(o, "nodes", DUMP_COUNT, stats[site].nodes);
        dump_number(o, "nodes_up", DUMP_COUNT, stats[site].nodes_up);
        if (site > 0) {
            shipping(o, &stats[site]);
        } else if (datacenter_stats_is_changing(dc)) {
            dump_number(o, "replicas", DUMP_COUNT, stats[site].vnodes);
            dump_number(o, "replicas_done", DUMP_COUNT, stats[site].vnodes_done);
        }
        dump_end(o);
    }
    dump_end(o);
}

static void key(struct dump_out *o, const struct dump *d, const char *text)
{
    const struct ring_view *v = &d->ring_view;
    struct position pos = position_of(slice_str(text));
    char hex[2 * POSITION_BYTES + 1];
    struct ring_walk walk;

    number_format_hex(slice_of(pos.b, sizeof pos.b), hex);
    dump_object(o, "key", "KEY");
    dump_string(o, "key", text);
    dump_number(o, "slot", DUMP_ID, position_slot(&pos));
    dump_string(o, "position", hex);
    if (d->ring_err == 0 && v->epoch != 0) {
        uint32_t partition = position_partition(&pos, v->q_bits);

        ring_walk_partition(v, partition, v->n, &walk);
        dump_number(o, "partition", DUMP_ID, partition);
        dump_array(o, "walk", "PREFERENCE LIST");
        for (uint32_t i = 0; i < walk.count; i++) {
            const struct member *m = &v->members[walk.member[i]];

            dump_object(o, NULL, NULL);
            dump_string(o, "node", m->name);
            dump_number(o, "primary", DUMP_BOOL, i < walk.primaries);
            dump_string(o, "state", ring_state_name(m->state));
            dump_number(o, "worker", DUMP_ID, ring_worker_of(partition, m->workers));
            dump_end(o);
        }
        dump_end(o);
    }
    dump_end(o);
}

static enum dump_unit unit_of(const char *unit)
{
    const char *last = strrchr(unit, ' ');

    last = last != NULL ? last + 1 : unit;
    return strcmp(last, "bytes") == 0 ? DUMP_BYTES : strcmp(last, "us") == 0 ? DUMP_US : DUMP_COUNT;
}

/* As the segment describes them itself, which works for every build. People do not see zeros. `owner` may be NULL. */
static void counters(struct dump_out *o, const struct counter_block *b, const char *owner,
                     const char *of)
{
    char title[DUMP_NAME + 32];

    if (b == NULL)
        return;
    snprintf(title, sizeof title, "COUNTERS of %s (zeros omitted)", of);
    dump_object(o, "counters", title);
    for (uint32_t i = 0; i < b->count; i++) {
        const struct counter_desc *desc = counter_desc_at(b, i);
        uint64_t n = counter_value_at(b, i);

        if ((owner == NULL || strcmp(desc->owner, owner) == 0) && (o->as_json || n != 0))
            dump_number(o, desc->name, unit_of(desc->unit), n);
    }
    dump_end(o);
}

static void latency(struct dump_out *o, const char *name, const struct hist *h)
{
    dump_object(o, name, NULL);
    dump_number(o, "count", DUMP_COUNT, h->count);
    dump_number(o, "mean_us", DUMP_US, hist_mean_us(h));
    dump_number(o, "p50_us", DUMP_US, hist_percentile_us(h, 0.5));
    dump_number(o, "p90_us", DUMP_US, hist_percentile_us(h, 0.9));
    dump_number(o, "p99_us", DUMP_US, hist_percentile_us(h, 0.99));
    dump_number(o, "p999_us", DUMP_US, hist_percentile_us(h, 0.999));
    dump_number(o, "max_us", DUMP_US, h->max_us);
    dump_end(o);
}

static void vnodes(struct dump_out *o, const struct worker_body *b)
{
    dump_array(o, "vnodes", "VNODES");
    for (uint32_t p = 0; p < b->partitions; p++) {
        const struct worker_vnode *row = &b->vnodes[p];
        uint32_t state = atomic_load(&row->state);

        if (state == WORKER_VNODE_NONE)
            continue;
        dump_object(o, NULL, NULL);
        dump_number(o, "partition", DUMP_ID, p);
        dump_string(o, "state", worker_seg_vnode_state_name(state));
        dump_number(o, "id", DUMP_HEX, atomic_load(&row->id));
        dump_number(o, "keys", DUMP_COUNT, atomic_load(&row->keys));
        dump_number(o, "hints", DUMP_COUNT, atomic_load(&row->hints));
        dump_number(o, "dot", DUMP_COUNT, atomic_load(&row->dot));
        dump_number(o, ".merkle_generation", DUMP_COUNT, atomic_load(&row->merkle_generation));
        dump_number(o, "merkle_root", DUMP_HEX, atomic_load(&row->merkle_root));
        dump_end(o);
    }
    dump_end(o);
}

static void group_members(struct dump_out *o, const struct dump *d, const struct group_status *s)
{
    char name[LIMIT_NAME];

    dump_array(o, "members", "MEMBERS");
    for (const struct group_member_status *m = s->members; m < s->members + s->member_count; m++) {
        dump_object(o, NULL, NULL);
        dump_string(o, "name", dump_node_name(d, &m->node, name));
        dump_string(o, "role", m->learner ? "learner" : "voter");
        dump_number(o, "voter_id", DUMP_HEX, m->voter);
        if (s->state == GROUP_LEADER)
            dump_number(o, "lag", DUMP_COUNT, group_member_lag(s, m));
        dump_end(o);
    }
    dump_end(o);
}

static void groups(struct dump_out *o, const struct dump *d)
{
    dump_array(o, "groups", "GROUPS");
    for (uint32_t i = 0; i < GROUP_NUMBERS; i++) {
        struct group_id group = group_of_shard(i / LIMIT_SHARDS, i % LIMIT_SHARDS);
        char name[LIMIT_NAME];
        struct group_status s;
        uint32_t worker;

        if (!dump_group(d, group, &worker, &s))
            continue;
        dump_object(o, NULL, NULL);
        dump_number(o, ".group", DUMP_ID, group.number);
        dump_number(o, "database", DUMP_ID, group_database(group));
        dump_number(o, "worker", DUMP_ID, worker);
        dump_string(o, "role", group_role_text(&s));
        dump_string(o, "condition", group_condition_text(&s));
        dump_string(o, "leader",
                    node_id_is_zero(&s.leader) ? "" : dump_node_name(d, &s.leader, name));
        dump_number(o, ".voter_id", DUMP_HEX, s.voter);
        dump_number(o, "era", DUMP_COUNT, s.era);
        dump_number(o, "term", DUMP_COUNT, s.term);
        dump_number(o, "last_index", DUMP_COUNT, s.last_index);
        dump_number(o, ".synced", DUMP_COUNT, s.synced);
        dump_number(o, "commit", DUMP_COUNT, s.commit);
        dump_number(o, "applied", DUMP_COUNT, s.applied);
        dump_number(o, "lag", DUMP_COUNT, group_lag(&s));
        dump_number(o, ".complete_mono_ms", DUMP_MS, s.complete_ms);
        dump_number(o, "keys", DUMP_COUNT, s.keys);
        dump_number(o, ".expires", DUMP_COUNT, s.expiring);
        dump_number(o, ".data_bytes", DUMP_BYTES, s.data_bytes);
        dump_number(o, ".row_bytes", DUMP_BYTES, s.bytes);
        dump_number(o, ".has_split_goal", DUMP_BOOL, s.split.splitting & DATA_SPLIT_HAS_GOAL);
        dump_number(o, ".has_copy", DUMP_BOOL, s.split.splitting & DATA_SPLIT_COPIES);
        dump_number(o, ".has_foreign_keys", DUMP_BOOL, s.split.splitting & DATA_SPLIT_TRIMS);
        dump_number(o, "voters", DUMP_COUNT, group_voter_count(&s));
        dump_number(o, "shard", DUMP_ID, group_shard(group));
        group_members(o, d, &s);
        dump_end(o);
    }
    dump_end(o);
}

static void catalog(struct dump_out *o, const struct dump *d)
{
    struct catalog_status s;
    char name[LIMIT_NAME];

    if (!worker_seg_catalog(&d->workers[0], &s))
        return;
    dump_object(o, "catalog", "USERS AND FUNCTION LIBRARIES");
    dump_number(o, "era", DUMP_COUNT, s.era);
    dump_number(o, "revision", DUMP_COUNT, s.revision);
    dump_number(o, "confirmed_ms", DUMP_PAST, s.confirmed_ms);
    dump_number(o, "voters_up", DUMP_COUNT, s.voters_up);
    dump_number(o, "edit_waits", DUMP_BOOL, s.edit_waits);
    dump_string(o, "conflicts", s.conflicts);
    dump_array(o, "voters", "THEIR VOTERS");
    for (uint8_t i = 0; i < s.voter_count; i++)
        dump_string(o, NULL, dump_node_name(d, &s.voters[i], name));
    dump_end(o);
    dump_end(o);
}

static void workers(struct dump_out *o, const struct dump *d)
{
    dump_array(o, "workers", "WORKERS");
    for (uint32_t i = 0; i < LIMIT_WORKERS; i++) {
        const struct worker_body *b = d->workers[i].body;

        if (b == NULL)
            continue;
        uint64_t beat_us = atomic_load(&b->heartbeat_us);

        dump_object(o, NULL, NULL);
        dump_number(o, "index", DUMP_ID, i);
        dump_number(o, "pid", DUMP_ID, d->workers[i].segment.header->pid);
        dump_number(o, "running", DUMP_BOOL, d->worker_alive[i]);
        dump_string(o, "state", worker_seg_state_name(atomic_load(&b->state)));
        dump_number(o, ".heartbeat_mono_us", DUMP_US, atomic_load(&b->heartbeat_us));
        dump_number(o, ".now_mono_us", DUMP_US, d->now_mono_us);
        if (d->worker_alive[i] && beat_us != 0 && beat_us <= d->now_mono_us)
            dump_number(o, "heartbeat_age_us", DUMP_US, d->now_mono_us - beat_us);
        dump_number(o, "cpu", DUMP_ID, b->cpu);
        dump_number(o, "sleeping", DUMP_BOOL, atomic_load(&b->sleeping) != 0);
        counters(o, &b->counters, "WORKER", "a worker");
        dump_map(o, "latency", NULL);
        for (int h = 0; h < WORKER_HIST_COUNT; h++)
            latency(o, worker_seg_hist_name((enum worker_hist)h), &b->hists[h].hist);
        dump_end(o);
        vnodes(o, b);
        dump_end(o);
    }
    dump_end(o);
}

static void mailboxes(struct dump_out *o, const struct dump *d)
{
    dump_array(o, "mailboxes", "MAILBOXES");
    for (uint32_t from = 0; from < LIMIT_WORKERS; from++) {
        for (uint32_t to = 0; to < LIMIT_WORKERS; to++) {
            struct dump_ring r;

            if (!dump_mail(d, from, to, &r))
                continue;
            dump_object(o, NULL, NULL);
            dump_number(o, "from", DUMP_ID, from);
            dump_number(o, "to", DUMP_ID, to);
            dump_number(o, ".consumer", DUMP_HEX, r.row.consumer);
            dump_number(o, "begun", DUMP_BOOL, r.begun);
            dump_number(o, "ring_bytes", DUMP_BYTES, r.ring_bytes);
            dump_number(o, ".base", DUMP_COUNT, r.row.base);
            dump_number(o, ".head", DUMP_COUNT, r.head);
            dump_number(o, ".tail", DUMP_COUNT, r.row.tail);
            dump_number(o, "unread_bytes", DUMP_BYTES, r.unread);
            dump_number(o, "sent_bytes", DUMP_BYTES, r.row.bytes);
            dump_number(o, "epochs", DUMP_COUNT, r.row.epochs);
            dump_number(o, "writer_waits", DUMP_BOOL, r.row.waiting != 0);
            dump_end(o);
        }
    }
    dump_end(o);
}

static void gossip(struct dump_out *o, const struct dump *d, const struct counter_block *b)
{
    const struct gossip_view *v = &d->gossip_view;

    dump_object(o, "gossip", "GOSSIP");
    if (d->gossip_err == 0) {
        dump_number(o, "health", DUMP_COUNT, v->health);
        dump_number(o, "updated_ms", DUMP_PAST, v->updated_ms);
        dump_array(o, "members", "HEALTH OF THE MEMBERS");
        for (uint32_t i = 0; i < v->member_count; i++) {
            const struct gossip_member *m = &v->members[i];

            dump_object(o, NULL, NULL);
            id_text(o, ".id", &m->id);
            dump_string(o, "name", m->name);
            dump_string(o, "address", m->address);
            dump_number(o, "gossip_port", DUMP_ID, m->gossip_port);
            dump_string(o, "state", ring_state_name(m->state));
            dump_number(o, "incarnation", DUMP_ID, m->incarnation);
            dump_number(o, "since_ms", DUMP_PAST, m->since_ms);
            dump_number(o, "last_heard_ms", DUMP_PAST, m->last_heard_ms);
            dump_number(o, "rtt_us", DUMP_US, m->rtt_us);
            dump_number(o, "suspicions", DUMP_COUNT, m->suspicions);
            dump_number(o, "verdicts_down", DUMP_COUNT, m->verdicts_down);
            dump_end(o);
        }
        dump_end(o);
    }
    counters(o, b, "GOSSIPD", "gossipd");
    dump_end(o);
}

static void repair(struct dump_out *o, const struct dump *d, const struct counter_block *block)
{
    const struct repair_body *b = d->repair.body;

    dump_object(o, "repair", NULL);
    counters(o, block, "ANTIENTROPYD", "antientropyd");
    dump_array(o, "rows", "REPAIR");
    for (uint32_t i = 0; b != NULL && i < b->partitions * b->replicas; i++) {
        const struct repair_row *row = &b->rows[i];
        uint32_t state = atomic_load(&row->state);
        char peer[33];

        if (state == REPAIR_ROW_NONE)
            continue;
        snprintf(peer, sizeof peer, "%016llx%016llx",
                 (unsigned long long)atomic_load(&row->peer_high),
                 (unsigned long long)atomic_load(&row->peer_low));
        dump_object(o, NULL, NULL);
        dump_number(o, "partition", DUMP_ID, i / b->replicas);
        dump_string(o, "peer", peer);
        dump_string(o, "state", repair_seg_row_state_name(state));
        dump_number(o, "rounds", DUMP_COUNT, atomic_load(&row->rounds));
        dump_number(o, "keys_repaired", DUMP_COUNT, atomic_load(&row->keys_repaired));
        dump_number(o, "differences", DUMP_COUNT, atomic_load(&row->differences));
        dump_number(o, "bytes", DUMP_BYTES, atomic_load(&row->bytes));
        dump_number(o, "last_agreement_ms", DUMP_PAST, atomic_load(&row->last_agreement_ms));
        dump_end(o);
    }
    dump_end(o);
    dump_end(o);
}

static const struct counter_block *block_of(const struct dump *d, uint32_t kind)
{
    for (uint32_t i = 0; i < d->file_count; i++) {
        if (d->files[i].kind == kind)
            return dump_counters(&d->files[i]);
    }
    return NULL;
}

static void totals(struct dump_out *o, const struct dump *d)
{
    uint64_t sums[COUNTER_COUNT] = {0};
    static struct hist h;

    for (uint32_t i = 0; i < LIMIT_WORKERS; i++) {
        if (d->workers[i].body != NULL)
            counter_sum(&d->workers[i].body->counters, sums);
    }
    dump_object(o, "all_workers", NULL);
    dump_object(o, "counters", "COUNTERS of all workers (zeros omitted)");
    for (enum counter c = 0; c < COUNTER_COUNT; c++) {
        if (strcmp(counter_owner(c), "WORKER") == 0 && (o->as_json || sums[c] != 0))
            dump_number(o, counter_name(c), unit_of(counter_unit(c)), sums[c]);
    }
    dump_end(o);
    dump_map(o, "latency", "LATENCY (all workers)");
    for (int i = 0; i < WORKER_HIST_COUNT; i++) {
        dump_latency(d, (enum worker_hist)i, &h);
        if (o->as_json || h.count > 0)
            latency(o, worker_seg_hist_name((enum worker_hist)i), &h);
    }
    dump_end(o);
    dump_end(o);
}

/* People cannot see what is nested in the table of workers, so they get it afterwards for those that they have named. */
static void worker_details(struct dump_out *o, const struct dump *d, const struct dump_wish *wish)
{
    for (const struct dump_file *f = d->files; f < d->files + d->file_count; f++) {
        if (f->kind != SEGMENT_WORKER || (f->layout_known && wish->name_count == 0))
            continue;
        counters(o, dump_counters(f), NULL, f->name);
        if (f->index < LIMIT_WORKERS && d->workers[f->index].body != NULL)
            vnodes(o, d->workers[f->index].body);
    }
}

void dump_print(const struct dump *d, const struct dump_wish *wish, bool as_json, FILE *file)
{
    const struct counter_block *b;
    struct dump_out out, *o = &out;

    dump_out_begin(o, file, as_json, d->now_ms);
    dump_object(o, NULL, NULL);
    dump_string(o, "directory", d->dir);
    dump_number(o, ".now_ms", DUMP_ID, d->now_ms);
    dump_number(o, ".refused", DUMP_COUNT, d->refused);
    files(o, d);
    node(o, d);
    ring(o, d);
    datacenters(o, d);
    if (wish->key != NULL)
        key(o, d, wish->key);
    workers(o, d);
    if (!as_json)
        worker_details(o, d, wish);
    groups(o, d);
    catalog(o, d);
    totals(o, d);
    mailboxes(o, d);
    b = block_of(d, SEGMENT_GOSSIP);
    if (b != NULL)
        gossip(o, d, b);
    b = block_of(d, SEGMENT_REPAIR);
    if (b != NULL)
        repair(o, d, b);
    b = block_of(d, SEGMENT_NODE);
    if (b != NULL) {
        dump_object(o, "supervisor", NULL);
        counters(o, b, "SUPERVISOR", "the supervisor");
        dump_end(o);
    }
    dump_end(o);
}

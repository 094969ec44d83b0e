/* Formats one frame of `clockwise top`. It fits 80 columns. Problems come first, so that a small
 * terminal shows them. */
#include "tools/top/view.h"

#include "base/table.h"
#include "shm/group_text.h"

#include <inttypes.h>

#define MAX_NAMED  4 /* members or shards that one problem line names */
#define SHARD_ROWS 4 /* for each sharded database */

/* One worker, or all together. Counters and histograms cover the interval. */
struct row {
    char name[16];
    const char *state;
    uint32_t workers;
    struct view_worker values;
};

struct frame {
    const struct dump *dump;
    const struct view_sample *before, *now;
    uint64_t interval_us;
    uint32_t workers;
    FILE *out;
};

static uint32_t shards_of(const struct dump *d, uint32_t db)
{
    return d->ring_err == 0 ? group_shards(&d->ring_view, db) : 1;
}

/* False if this node has no open replica of the shard. */
static bool read_replica(const struct dump *d, uint32_t db, uint32_t shard,
                         struct group_status *out)
{
    uint32_t worker;

    return dump_group(d, group_of_shard(db, shard), &worker, out) && out->state >= GROUP_FOLLOWER;
}

void view_take_sample(const struct dump *d, struct view_sample *sample)
{
    struct group_status replica;

    sample->mono_us = d->now_mono_us;
    sample->dcs = dump_datacenters(d, sample->datacenters);
    for (uint8_t dc = 0; dc < sample->dcs; dc++)
        sample->datacenter_ids[dc] = d->ring_view.datacenters[dc].id;
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        for (uint32_t shard = 0; shard < shards_of(d, db); shard++)
            sample->requests[group_of_shard(db, shard).number] =
                read_replica(d, db, shard, &replica) ? replica.requests : 0;
    for (uint32_t i = 0; i < LIMIT_WORKERS; i++) {
        const struct worker_body *body = d->workers[i].body;
        struct view_worker *w = &sample->workers[i];

        if (body != NULL || w->incarnation != 0)
            memset(w, 0, sizeof *w);
        if (body == NULL)
            continue;
        w->incarnation = segment_incarnation(&d->workers[i].segment);
        counter_sum(&body->counters, w->counters);
        for (uint32_t h = 0; h < WORKER_HIST_COUNT; h++)
            hist_merge(&w->hists[h], &body->hists[h].hist);
        for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
            traffic_merge(&w->traffic[db], &body->traffic[db]);
    }
}

/* For how long a serving worker's event loop has not run; 0 if it is not stalled. */
static uint64_t stalled_us(const struct dump *d, uint32_t worker)
{
    const struct worker_body *body = d->workers[worker].body;

    if (body == NULL || !d->worker_alive[worker] || atomic_load(&body->state) != WORKER_SERVING)
        return 0;
    uint64_t beat_us = atomic_load(&body->heartbeat_us);
    bool stalled = beat_us != 0 && worker_seg_silence_us(body, d->now_mono_us) > WORKER_STALLED_US;

    return stalled && d->now_mono_us > beat_us ? d->now_mono_us - beat_us : 0;
}

static const char *state_of(const struct dump *d, uint32_t worker)
{
    if (d->workers[worker].body == NULL)
        return "absent";
    if (!d->worker_alive[worker])
        return "DEAD";
    if (stalled_us(d, worker) > 0)
        return "STALLED";
    return worker_seg_state_name(atomic_load(&d->workers[worker].body->state));
}

static void add_worker(const struct frame *f, uint32_t worker, struct row *row)
{
    static struct view_worker zero;
    const struct view_worker *now = &f->now->workers[worker], *before = &f->before->workers[worker];
    struct hist difference;

    /* A restarted worker counts from zero. */
    if (before->incarnation != now->incarnation)
        before = &zero;
    for (uint32_t i = 0; i < COUNTER_COUNT; i++) {
        uint64_t value = now->counters[i], *sum = &row->values.counters[i];

        if (!counter_is_gauge((enum counter)i))
            *sum += value > before->counters[i] ? value - before->counters[i] : 0;
        else if (strncmp(counter_unit((enum counter)i), "max", 3) != 0)
            *sum += value;
        else if (value > *sum)
            *sum = value;
    }
    for (uint32_t h = 0; h < WORKER_HIST_COUNT; h++) {
        hist_difference(&difference, &now->hists[h], &before->hists[h]);
        hist_merge(&row->values.hists[h], &difference);
    }
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        traffic_merge_since(&row->values.traffic[db], &now->traffic[db], &before->traffic[db]);
    row->workers++;
}

/* Row f->workers is the sum. */
static void fill_row(const struct frame *f, uint32_t index, struct row *row)
{
    memset(row, 0, sizeof *row);
    if (index < f->workers) {
        snprintf(row->name, sizeof row->name, "%u", index);
        row->state = state_of(f->dump, index);
        add_worker(f, index, row);
        return;
    }
    snprintf(row->name, sizeof row->name, "all");
    row->state = "";
    for (uint32_t i = 0; i < f->workers; i++)
        add_worker(f, i, row);
}

static uint64_t per_second(const struct frame *f, uint64_t count)
{
    return (uint64_t)((double)count * 1e6 / (double)f->interval_us + 0.5);
}

static uint64_t rate(const struct frame *f, const struct row *row, enum counter c)
{
    return per_second(f, row->values.counters[c]);
}

static void add_count(struct table *t, uint64_t count)
{
    char text[TABLE_NUMBER];

    table_add(t, "%s", number_count(text, count));
}

static void add_bytes(struct table *t, uint64_t bytes)
{
    char text[TABLE_NUMBER];

    table_add(t, "%s", number_bytes(text, bytes));
}

static void add_percentile(struct table *t, const struct hist *h, double share)
{
    char text[TABLE_NUMBER];

    table_add(t, "%s", h->count == 0 ? "-" : number_us(text, hist_percentile_us(h, share)));
}

static void add_utilization(const struct frame *f, const struct row *row, struct table *t)
{
    uint64_t busy = row->values.counters[CTR_loop_busy] * 100 / f->interval_us / row->workers;

    table_add(t, "%s", row->state);
    table_add(t, "%" PRIu64 "%%", busy < 100 ? busy : 100);
    add_count(t, row->values.counters[CTR_clients_current]);
    add_count(t, rate(f, row, CTR_commands));
    add_count(t, rate(f, row, CTR_commands_failed));
    add_bytes(t, rate(f, row, CTR_client_bytes_in));
    add_bytes(t, rate(f, row, CTR_client_bytes_out));
}

static void add_latency(const struct frame *f, const struct row *row, struct table *t)
{
    static const enum worker_hist kinds[] = {WORKER_HIST_GET, WORKER_HIST_PUT};
    const uint64_t *counters = row->values.counters;

    (void)f;
    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        add_percentile(t, &row->values.hists[kinds[i]], 0.5);
        add_percentile(t, &row->values.hists[kinds[i]], 0.99);
    }
    add_percentile(t, &row->values.hists[WORKER_HIST_LOOP_TURN], 0.99);
    add_count(t, counters[CTR_requests_in_flight] + counters[CTR_group_pending]);
}

static void add_buffers(const struct frame *f, const struct row *row, struct table *t)
{
    const uint64_t *counters = row->values.counters;
    uint64_t used = counters[CTR_store_buffer_bytes], limit = counters[CTR_store_buffer_limit];

    add_bytes(t, used);
    table_add(t, "%" PRIu64 "%%", limit > 0 ? used * 100 / limit : 0);
    add_bytes(t, counters[CTR_store_journal_bytes]);
    add_bytes(t, counters[CTR_client_buffer_bytes]);
    add_count(t, counters[CTR_hints_pending]);
    add_count(t, rate(f, row, CTR_hints_stored));
    add_count(t, rate(f, row, CTR_hints_delivered));
}

static void print_table(const struct frame *f, const char *heading,
                        void (*add_cells)(const struct frame *, const struct row *, struct table *))
{
    struct table t;
    struct row row;

    table_begin(&t, heading);
    for (uint32_t i = 0; i < f->workers + (f->workers > 1); i++) {
        fill_row(f, i, &row);
        table_add(&t, "%s", row.name);
        add_cells(f, &row, &t);
    }
    fputc('\n', f->out);
    table_print(&t, f->out, NULL);
}

static bool has_had_requests(const struct frame *f, uint32_t db)
{
    for (uint32_t i = 0; i < f->workers; i++)
        if (f->now->workers[i].traffic[db].requests > 0)
            return true;
    return false;
}

/* This node's open replicas of one database. */
struct replicas {
    uint32_t count, led;
    uint64_t keys, bytes;
    struct group_status last;
};

static void sum_replicas(const struct dump *d, uint32_t db, struct replicas *out)
{
    struct group_status replica;

    *out = (struct replicas){0};
    for (uint32_t shard = 0; shard < shards_of(d, db); shard++) {
        if (!read_replica(d, db, shard, &replica))
            continue;
        out->count++;
        out->led += replica.state == GROUP_LEADER;
        out->keys += replica.keys;
        out->bytes += replica.data_bytes;
        out->last = replica;
    }
}

static void add_database(const struct frame *f, const struct row *all, uint32_t db, struct table *t)
{
    const struct traffic *traffic = &all->values.traffic[db];
    bool linearizable = f->dump->ring_err == 0 && group_exists(&f->dump->ring_view.groups, db);
    bool sharded = shards_of(f->dump, db) > 1;
    struct replicas replicas;
    struct hist latency;

    sum_replicas(f->dump, db, &replicas);
    bool is_open = linearizable && replicas.count > 0;

    if (db != 0 && !sharded && !(is_open && replicas.last.written) && !has_had_requests(f, db))
        return;
    table_add(t, "db%u", db);
    if (db == 0 && !linearizable) {
        table_add(t, "ring");
        add_count(t, all->values.counters[CTR_store_whole_keys]);
        add_bytes(t, all->values.counters[CTR_store_whole_bytes]);
    } else if (is_open) {
        if (sharded)
            table_add(t, "%u %s", replicas.count, replicas.count == 1 ? "shard" : "shards");
        else
            table_add(t, "%s", group_role_text(&replicas.last));
        add_count(t, replicas.keys);
        add_bytes(t, replicas.bytes);
    } else {
        table_add(t, "none");
        table_add(t, "-");
        table_add(t, "-");
    }
    add_count(t, per_second(f, traffic->requests));
    add_count(t, per_second(f, traffic->errors));
    traffic_latency(traffic, &latency);
    add_percentile(t, &latency, 0.5);
    add_percentile(t, &latency, 0.99);
}

/* Unused databases get no row. */
static void print_databases(const struct frame *f)
{
    struct table t;
    struct row all;

    fill_row(f, f->workers, &all);
    table_begin(&t, "db|replica|>keys|>bytes|>requests/s|>errors/s|>p50|>p99");
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        add_database(f, &all, db, &t);
    fputc('\n', f->out);
    table_print(&t, f->out, NULL);
}

/* A database in use keeps its row while nothing waits, so that the tables below stay in place. */
static void print_waits(const struct frame *f)
{
    struct table t;
    struct row all;

    fill_row(f, f->workers, &all);
#define X(cause, name) "|>" name
    table_begin(&t, "waits|>requests" WAIT_CAUSE_LIST(X));
#undef X
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        const struct traffic *traffic = &all.values.traffic[db];
        uint64_t waited_us = traffic_waited_us(traffic);

        if (db != 0 && waited_us == 0 && !has_had_requests(f, db))
            continue;
        table_add(&t, "in db%u", db);
        table_add(&t, "%.1f", (double)waited_us / (double)f->interval_us);
        for (enum wait_cause cause = 0; cause < WAIT_CAUSES; cause++)
            if (waited_us == 0)
                table_add(&t, "-");
            else
                table_add(&t, "%u%%", traffic_wait_percent(traffic, cause));
    }
    fputc('\n', f->out);
    table_print(&t, f->out, NULL);
}

/* A restarted worker counts from zero. */
static uint64_t shard_requests(const struct frame *f, uint32_t db, uint32_t shard)
{
    uint32_t number = group_of_shard(db, shard).number;
    uint64_t now = f->now->requests[number], before = f->before->requests[number];

    return now >= before ? now - before : now;
}

/* The busiest of the shards that this node has and that are not shown yet, leaders first. LIMIT_SHARDS: there is none. */
static uint32_t find_busiest(const struct frame *f, uint32_t db, const bool shown[LIMIT_SHARDS],
                             struct group_status *out)
{
    uint32_t busiest = LIMIT_SHARDS;
    struct group_status replica;
    uint64_t most = 0;

    for (uint32_t shard = 0; shard < shards_of(f->dump, db); shard++) {
        if (shown[shard] || !read_replica(f->dump, db, shard, &replica))
            continue;
        uint64_t rank = 1 + 2 * shard_requests(f, db, shard) + (replica.state == GROUP_LEADER);

        if (rank > most) {
            most = rank;
            busiest = shard;
            *out = replica;
        }
    }
    return busiest;
}

static void print_shards(const struct frame *f, const struct row *all, uint32_t db)
{
    const struct traffic *traffic = &all->values.traffic[db];
    bool shown[LIMIT_SHARDS] = {false};
    struct group_status replica = {0};
    struct replicas replicas;
    struct table t;

    sum_replicas(f->dump, db, &replicas);
    fprintf(f->out, "\ndb%u: this node leads %u of %u shards", db, replicas.led,
            shards_of(f->dump, db));
    /* A request counts as crossing when it begins, and as a request when it ends. */
    if (traffic->requests > 0)
        fprintf(f->out, "; %" PRIu64 "%% of its requests cross shards",
                traffic->crossed < traffic->requests ? traffic->crossed * 100 / traffic->requests
                                                     : 100);
    fputc('\n', f->out);
    table_begin(&t, ">busiest shards|>worker|replica|>keys|>bytes|>executed/s");
    for (uint32_t i = 0; i < SHARD_ROWS; i++) {
        uint32_t shard = find_busiest(f, db, shown, &replica);

        if (shard == LIMIT_SHARDS)
            break;
        shown[shard] = true;
        table_add(&t, "%u", shard);
        table_add(&t, "%u", group_worker_of(group_of_shard(db, shard), (uint16_t)f->workers));
        table_add(&t, "%s", group_role_text(&replica));
        add_count(&t, replica.keys);
        add_bytes(&t, replica.data_bytes);
        add_count(&t, per_second(f, shard_requests(f, db, shard)));
    }
    table_print(&t, f->out, NULL);
}

static void print_sharded(const struct frame *f)
{
    struct row all;

    fill_row(f, f->workers, &all);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (shards_of(f->dump, db) > 1)
            print_shards(f, &all, db);
}

/* Shipped and repaired. A total that has fallen belongs to a restarted process. */
static uint64_t bytes_sent(const struct frame *f, uint8_t dc)
{
    const struct datacenter_stats *now = &f->now->datacenters[dc],
                                  *before = &f->before->datacenters[dc];
    uint64_t total = now->shipping.shipped_bytes + now->repair_bytes_out,
             earlier = before->shipping.shipped_bytes + before->repair_bytes_out;

    if (f->before->datacenter_ids[dc] != f->now->datacenter_ids[dc] || total < earlier)
        return 0;
    return total - earlier;
}

static void print_datacenters(const struct frame *f)
{
    char text[TABLE_NUMBER];
    struct table t;

    if (f->now->dcs <= 1)
        return;
    table_begin(&t, "to data centre|state|>nodes up|>lag|>objects|>backlog|>sent/s");
    for (uint8_t dc = 1; dc < f->now->dcs; dc++) {
        const struct ring_datacenter *d = &f->dump->ring_view.datacenters[dc];
        const struct datacenter_stats *s = &f->now->datacenters[dc];

        table_add(&t, "%s", d->name);
        table_add(&t, "%s", datacenter_state_name(d->state));
        table_add(&t, "%u of %u", s->nodes_up, s->nodes);
        table_add(&t, "%s", s->lag_unknown ? "unknown" : number_duration(text, s->lag_ms));
        add_count(&t, s->shipping.objects);
        add_bytes(&t, s->shipping.bytes);
        add_bytes(&t, per_second(f, bytes_sent(f, dc)));
    }
    fputc('\n', f->out);
    table_print(&t, f->out, NULL);
}

static bool node_runs(const struct dump *d)
{
    for (uint32_t i = 0; i < d->file_count; i++) {
        if (d->files[i].kind == SEGMENT_NODE)
            return d->files[i].alive;
    }
    return false;
}

static void print_heading(const struct frame *f)
{
    const struct dump *d = f->dump;
    uint32_t alive = 0, members = 0, replicas = 0, led = 0;
    bool sharded = false;
    char text[TABLE_NUMBER];

    fprintf(f->out, "%s  %s", d->node_err == 0 ? d->node_view.name : d->dir,
            number_time(text, d->now_ms));
    if (d->node_err == 0 && node_runs(d) && d->now_ms >= d->node_view.started_ms)
        fprintf(f->out, "  up %s", number_duration(text, d->now_ms - d->node_view.started_ms));
    fprintf(f->out, "  interval %.1f s\n", (double)f->interval_us / 1e6);
    if (d->ring_err != 0)
        return;
    for (uint32_t i = 0; i < d->ring_view.member_count && i < LIMIT_MEMBERS; i++) {
        members += d->ring_view.members[i].state != MEMBER_LEFT;
        alive += d->ring_view.members[i].state == MEMBER_ALIVE;
    }
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        sharded = sharded || shards_of(d, db) > 1;
        for (uint32_t shard = 0; shard < shards_of(d, db); shard++) {
            struct group_status status;
            uint32_t worker;

            if (dump_group(d, group_of_shard(db, shard), &worker, &status)) {
                replicas++;
                led += status.state == GROUP_LEADER;
            }
        }
    }
    fprintf(f->out, "%u of %u nodes up; this node leads %u of its %u %s\n", alive, members, led,
            replicas, sharded ? "Raft groups" : "linearizable databases");
}

static void print_absent_members(const struct frame *f, uint32_t state, const char *label)
{
    const struct ring_view *ring = &f->dump->ring_view;
    uint32_t count = 0;

    for (uint32_t i = 0; f->dump->ring_err == 0 && i < ring->member_count && i < LIMIT_MEMBERS;
         i++) {
        if (ring->members[i].state == state && ++count <= MAX_NAMED)
            fprintf(f->out, "%s%s", count == 1 ? label : ", ", ring->members[i].name);
    }
    if (count > MAX_NAMED)
        fprintf(f->out, " and %u more", count - MAX_NAMED);
    if (count > 0)
        fputc('\n', f->out);
}

static void print_worker_problems(const struct frame *f, uint32_t i)
{
    const struct dump *d = f->dump;
    uint64_t before = f->before->workers[i].incarnation, now = f->now->workers[i].incarnation;
    char text[TABLE_NUMBER];

    if (stalled_us(d, i) > 0)
        fprintf(f->out, VIEW_PROBLEM "worker %u is stalled: its event loop has not run for %s\n", i,
                number_us(text, stalled_us(d, i)));
    else if (now != 0 && !d->worker_alive[i])
        fprintf(f->out, VIEW_PROBLEM "worker %u is not running; its figures are its last ones\n",
                i);
    else if (before != 0 && now != 0 && before != now)
        fprintf(f->out, VIEW_PROBLEM "worker %u has restarted\n", i);
}

static void print_shard_problems(const struct frame *f, uint32_t db)
{
    struct group_status replica;
    uint64_t in_doubt = 0;
    uint32_t count = 0;

    for (uint32_t shard = 0; shard < shards_of(f->dump, db); shard++) {
        if (!read_replica(f->dump, db, shard, &replica))
            continue;
        in_doubt += replica.in_doubt;
        if (!node_id_is_zero(&replica.leader) || ++count > MAX_NAMED)
            continue;
        if (count == 1)
            fprintf(f->out, VIEW_PROBLEM "shards of db%u without a leader: %u", db, shard);
        else
            fprintf(f->out, ", %u", shard);
    }
    if (count > MAX_NAMED)
        fprintf(f->out, " and %u more", count - MAX_NAMED);
    if (count > 0)
        fputc('\n', f->out);
    if (in_doubt > 0)
        fprintf(f->out,
                VIEW_PROBLEM "transactions in doubt in db%u: %" PRIu64 "; see clockwise health\n",
                db, in_doubt);
}

static void print_datacenter_problems(const struct frame *f, uint8_t dc)
{
    const struct ring_datacenter *d = &f->dump->ring_view.datacenters[dc];
    const struct datacenter_stats *s = &f->now->datacenters[dc];
    char text[TABLE_NUMBER];

    if (dc == 0 && !datacenter_serves(d)) {
        fprintf(f->out, VIEW_PROBLEM "this data centre is not active: %s",
                datacenter_state_name(d->state));
        if (s->vnodes > 0)
            fprintf(f->out, ", %u of %u replicas synced", s->vnodes_done, s->vnodes);
        fputc('\n', f->out);
    }
    if (s->cut_off)
        fprintf(f->out, VIEW_PROBLEM "data centre %s is cut off\n", d->name);
    if (s->shipping.overflowed)
        fprintf(f->out, VIEW_PROBLEM "anti-entropy has to carry the backlog for %s\n", d->name);
    if (s->suspends_tombstones)
        fprintf(f->out, VIEW_PROBLEM "%s has suspended tombstone removal for %s\n", d->name,
                number_duration(text, s->sync_age_ms));
}

static void print_problems(const struct frame *f)
{
    const struct dump *d = f->dump;
    struct row all;
    const uint64_t *counters = all.values.counters;

    if (!node_runs(d))
        fputs(VIEW_PROBLEM "the node is not running\n", f->out);
    for (uint32_t i = 0; i < f->workers; i++)
        print_worker_problems(f, i);
    for (uint32_t i = 0; i < d->file_count; i++) {
        if (d->files[i].err < 0)
            fprintf(f->out, VIEW_PROBLEM "%s: %s\n", d->files[i].name, d->files[i].why);
    }
    print_absent_members(f, MEMBER_FAULTY, VIEW_PROBLEM "down: ");
    print_absent_members(f, MEMBER_SUSPECT, VIEW_PROBLEM "suspect: ");
    for (uint8_t dc = 0; dc < f->now->dcs; dc++)
        print_datacenter_problems(f, dc);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (shards_of(d, db) > 1)
            print_shard_problems(f, db);
    fill_row(f, f->workers, &all);
    if (counters[CTR_store_full] > 0)
        fputs(VIEW_PROBLEM "the disk is full, so writes are rejected\n", f->out);
    if (counters[CTR_store_pressure] > 0)
        fputs(VIEW_PROBLEM "full write buffers are throttling clients\n", f->out);
    if (counters[CTR_quorum_failures] > 0)
        fprintf(f->out, VIEW_PROBLEM "requests that missed their quorum: %" PRIu64 "\n",
                counters[CTR_quorum_failures]);
}

void view_print(const struct dump *d, const struct view_sample *before,
                const struct view_sample *now, FILE *out)
{
    struct frame f = {.dump = d,
                      .before = before,
                      .now = now,
                      .interval_us = now->mono_us - before->mono_us + 1,
                      .out = out};

    for (uint32_t i = 0; i < LIMIT_WORKERS; i++) {
        if (d->node_err == 0 ? i < d->node_view.workers : d->workers[i].body != NULL)
            f.workers = i + 1;
    }
    print_heading(&f);
    print_problems(&f);
    print_databases(&f);
    print_waits(&f);
    print_datacenters(&f);
    print_table(&f, ">worker|state|>busy|>clients|>commands/s|>errors/s|>in/s|>out/s",
                add_utilization);
    print_table(&f, ">worker|>read p50|>read p99|>write p50|>write p99|>loop p99|>in flight",
                add_latency);
    print_table(&f, ">worker|>write buf|>full|>journal|>client buf|>hints|>stored/s|>sent/s",
                add_buffers);
    print_sharded(&f);
}

/* Chooses and names the metrics. Runs in httpd.
 *
 * The metrics of a worker have the label `worker`. A sum over the workers would fall when one of them
 * restarts, and Prometheus would take the remainder for new events. */
#include "httpd/metrics.h"

#include "base/clock.h"
#include "core/degraded/degraded.h"
#include "httpd/exposition.h"
#include "httpd/metrics_datacenters.h"
#include "shm/group_text.h"

#include <string.h>

#define DISK_EXPIRES_US 60000000u /* gossipd measures every 10 s, unless the disk hangs */

struct number {
    char text[12];
};

static struct number number(uint32_t n)
{
    struct number out;

    snprintf(out.text, sizeof out.text, "%u", n);
    return out;
}

static void gauge(struct exposition *e, const char *name, const char *help)
{
    exposition_family(e, name, "gauge", help);
}

static void single(struct exposition *e, const char *name, const char *help, bool known,
                   uint64_t value)
{
    gauge(e, name, help);
    if (known)
        exposition_sample(e, NULL, value);
}

/* ---- this node ---- */

static void print_certificates(struct exposition *e, const struct node_view *n)
{
    static const char *const kinds[NODE_CERTIFICATES] = {"node", "chain", "ca"};

    gauge(e, "tls_certificate_expiry_time_seconds",
          "when the first certificate in use expires, as Unix time, by kind: node, chain or ca");
    for (size_t i = 0; i < NODE_CERTIFICATES; i++)
        if (n->certificates[i].expires_s != 0)
            exposition_sample(e, LABELS("kind", kinds[i]), n->certificates[i].expires_s);
}

static void print_node(struct exposition *e, const struct snapshot *s)
{
    const struct node_view *n = &s->node;

    gauge(e, "node_info", "always 1; the labels identify the node");
    exposition_sample(e,
                      LABELS("cluster", n->cluster, "node", n->name, "zone", n->zone, "version",
                             CLOCKWISE_VERSION),
                      1);
    single(e, "start_time_seconds", "when the node started, as Unix time", true,
           n->started_ms / 1000);
    print_certificates(e, n);
    single(e, "live", "1 if /healthz succeeds", true, snapshot_is_live(s, NULL));
    single(e, "ready", "1 if /readyz succeeds", true,
           snapshot_is_ready(s, SNAPSHOT_ANY_DATABASE, NULL));
    gauge(e, "worker_up", "1 if the worker serves and its event loop has run within a second");
    for (uint32_t i = 0; i < n->workers; i++)
        exposition_sample(e, LABELS("worker", number(i).text), snapshot_worker_up(s, i));
    exposition_family(e, "process_restarts_total", "counter",
                      "times the supervisor restarted a process");
    for (const struct node_child *c = n->children; c < n->children + n->child_count; c++)
        exposition_sample(e, LABELS("role", c->role, "index", number(c->index).text), c->restarts);
}

static void print_disk(struct exposition *e, const struct snapshot *s)
{
    const struct status_disk *d = &s->status_copy.disk;
    bool known =
        s->status != NULL && d->measured_us != 0 && s->now_us < d->measured_us + DISK_EXPIRES_US;

    single(e, "disk_size_bytes", "size of the file system of data_dir", known, d->size_bytes);
    single(e, "disk_available_bytes", "free space in the file system of data_dir", known,
           d->available_bytes);
    gauge(e, "disk_used_bytes", "disk space that a folder of data_dir occupies");
    for (enum status_folder f = 0; known && f < STATUS_FOLDERS; f++)
        exposition_sample(e, LABELS("folder", status_seg_folder_name(f)), d->used_bytes[f]);
}

/* ---- the cluster, as this node sees it ---- */

static void print_health(struct exposition *e, const struct snapshot *s)
{
    static const char *const verdicts[] = {"ok", "degraded", "unavailable", "unknown"};
    const struct status_view *v = &s->status_copy;
    bool known = s->status != NULL;

    gauge(e, "cluster_health",
          "1 for the verdict of clockwise health: ok, degraded, unavailable or unknown");
    for (enum health_verdict i = HEALTH_OK; i <= HEALTH_UNKNOWN; i++)
        exposition_sample(e, LABELS("state", verdicts[i]), snapshot_verdict(s) == i);
    single(e, "cluster_safe_to_stop", "1 if one node can be stopped now", known, v->safe_to_stop);
    single(e, "cluster_members", "nodes in the ring", known, v->members);
    single(e, "cluster_members_up", "nodes in the ring that are alive or suspect", known,
           v->members_up);
    single(e, "partitions_unreadable", "partitions that cannot reach the default read quorum",
           known, v->partitions_unreadable);
    single(e, "partitions_unwritable", "partitions that cannot reach the default write quorum",
           known, v->partitions_unwritable);
    single(e, "rebalance_replicas", "replicas that the ring change in progress has to copy in all",
           known, v->replicas_to_copy);
    single(e, "rebalance_replicas_copied", "replicas that the ring change in progress has copied",
           known, v->replicas_copied);
    single(e, "rebalance_shards",
           "shards of sharded databases that have not reached their nodes yet", known,
           v->shards_moving);
    gauge(e, "raft_group_available",
          "1 if the linearizable database has a leader that serves, in every shard");
    for (uint32_t db = 0; known && db < LIMIT_DATABASES; db++)
        if (v->groups >> db & 1)
            exposition_sample(e, LABELS("database", number(db).text),
                              !(v->groups_failing >> db & 1));
    gauge(e, "raft_group_degraded",
          "1 if the linearizable database serves, but a member is down, lagging or moving");
    for (uint32_t db = 0; known && db < LIMIT_DATABASES; db++)
        if (v->groups >> db & 1)
            exposition_sample(e, LABELS("database", number(db).text), v->groups_degraded >> db & 1);
}

static uint64_t hints_for(const struct snapshot *s, uint16_t member)
{
    uint64_t hints = 0;

    for (uint32_t i = 0; i < s->node.workers; i++)
        if (s->workers[i] != NULL)
            hints += atomic_load(&s->workers[i]->peers[member].hints);
    return hints;
}

/* Names need not be unique, for example while a node replaces another, but series must be. */
static void print_member(struct exposition *e, const struct member *m, uint64_t value)
{
    char id[2 * NODE_ID_BYTES + 1];

    node_id_format(&m->id, id);
    if (m->state != MEMBER_LEFT)
        exposition_sample(e, LABELS("member", m->name, "member_id", id), value);
}

static void print_degraded(struct exposition *e, const struct member *m)
{
    char id[2 * NODE_ID_BYTES + 1];

    node_id_format(&m->id, id);
    for (enum degraded_cause c = DEGRADED_LINK; m->state != MEMBER_LEFT && c <= DEGRADED_DISK; c++)
        exposition_sample(
            e, LABELS("member", m->name, "member_id", id, "cause", degraded_cause_name(c)),
            m->degraded == c);
}

static void print_ring(struct exposition *e, const struct snapshot *s)
{
    const struct ring_view *v = &s->ring_copy;
    bool known = s->ring != NULL;

    single(e, "ring_epoch", "version of the ring", known, v->epoch);
    single(e, "ring_changing", "1 while a ring change is in progress", known,
           known && (ring_is_changing(v) || (s->status != NULL && s->status->shards_moving > 0)));
    single(e, "partitions", "partitions of the ring", known, known ? UINT64_C(1) << v->q_bits : 0);
    gauge(e, "member_up", "1 if this node's failure detector holds the member alive or suspect");
    for (uint16_t i = 0; known && s->status != NULL && i < v->member_count; i++)
        print_member(e, &v->members[i], v->members[i].state < MEMBER_FAULTY);
    gauge(e, "member_degraded", "1 if the member is avoided for this cause: disk, network or link");
    for (uint16_t i = 0; known && s->status != NULL && i < v->member_count; i++)
        print_degraded(e, &v->members[i]);
    gauge(e, "member_hints_pending", "hints that this node holds for the member");
    for (uint16_t i = 0; known && i < v->member_count; i++)
        print_member(e, &v->members[i], hints_for(s, i));
}

/* ---- this node's replicas of the linearizable databases ---- */

enum { IS_LEADER, HAS_LEADER, TERM, COMMIT, APPLIED, LAG, VOTERS, KEYS, REQUESTS, REPLICA_METRICS };

struct replica {
    struct group_id group;
    bool sharded;
    uint64_t values[REPLICA_METRICS];
};

/* Returns their number. A shard that is only announced serves nothing, and is left out. */
static uint32_t read_replicas(const struct snapshot *s, struct replica out[GROUP_NUMBERS])
{
    uint32_t count = 0;

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        uint32_t shards = s->ring != NULL ? group_shards(s->ring, db) : 1;

        for (uint32_t shard = 0; shard < shards; shard++) {
            struct group_status g;

            if (!snapshot_replica(s, group_of_shard(db, shard), &g))
                continue;
            out[count++] = (struct replica){.group = group_of_shard(db, shard),
                                            .sharded = shards > 1,
                                            .values = {[IS_LEADER] = g.state == GROUP_LEADER,
                                                       [HAS_LEADER] = !node_id_is_zero(&g.leader),
                                                       [TERM] = g.term,
                                                       [COMMIT] = g.commit,
                                                       [APPLIED] = g.applied,
                                                       [LAG] = group_lag(&g),
                                                       [VOTERS] = group_voter_count(&g),
                                                       [KEYS] = g.keys,
                                                       [REQUESTS] = g.requests}};
        }
    }
    return count;
}

/* Only a sharded database has the label `shard`, so the series of the others stay as they were released. */
static void print_group(struct exposition *e, struct group_id group, bool sharded, uint64_t value)
{
    const struct number database = number(group_database(group)),
                        shard = number(group_shard(group));

    if (sharded)
        exposition_sample(e, LABELS("database", database.text, "shard", shard.text), value);
    else
        exposition_sample(e, LABELS("database", database.text), value);
}

static void print_replicas(struct exposition *e, const struct snapshot *s)
{
    static const char *const families[REPLICA_METRICS][2] = {
        [IS_LEADER] = {"raft_is_leader", "1 if this node's replica is the leader"},
        [HAS_LEADER] = {"raft_has_leader", "1 if this node's replica knows a leader"},
        [TERM] = {"raft_term", "current term of the replica"},
        [COMMIT] = {"raft_commit_index", "last log entry that the replica knows to be committed"},
        [APPLIED] = {"raft_applied_index", "last log entry that the replica has applied"},
        [LAG] = {"raft_lag_entries", "on a leader, committed entries that its slowest member "
                                     "lacks; otherwise those not yet applied"},
        [VOTERS] = {"raft_voters", "voters in the replica's configuration"},
        [KEYS] = {"raft_keys", "keys in the replica"},
        [REQUESTS] = {"raft_leader_requests_total",
                      "requests that the replica has executed as the leader"}};
    static struct replica replicas[GROUP_NUMBERS]; /* too large for the stack */
    uint32_t count = read_replicas(s, replicas);

    for (unsigned m = 0; m < REPLICA_METRICS; m++) {
        exposition_family(e, families[m][0], m == REQUESTS ? "counter" : "gauge", families[m][1]);
        for (const struct replica *r = replicas; r < replicas + count; r++)
            print_group(e, r->group, r->sharded, r->values[m]);
    }
}

/* ---- each shard of the sharded databases, in the whole cluster ---- */

enum { AVAILABLE, DEGRADED, SHARD_KEYS, SHARD_BYTES, IN_DOUBT, SHARD_METRICS };

static void print_shards(struct exposition *e, const struct snapshot *s)
{
    static const char *const families[SHARD_METRICS][2] = {
        [AVAILABLE] = {"shard_available", "1 if the shard has a leader that serves"},
        [DEGRADED] = {"shard_degraded",
                      "1 if the shard serves, but a member is down, lagging or moving"},
        [SHARD_KEYS] = {"shard_keys", "keys of the shard, without their copies"},
        [SHARD_BYTES] = {"shard_bytes", "size of the shard, without its copies"},
        [IN_DOUBT] = {"shard_transactions_in_doubt",
                      "prepared transactions whose decision the shard cannot learn"}};

    for (unsigned m = 0; m < SHARD_METRICS; m++) {
        gauge(e, families[m][0], families[m][1]);
        for (uint32_t i = 0; s->status != NULL && i < s->status->shard_count; i++) {
            const struct status_shard *shard = &s->status->shards[i];
            const uint64_t values[SHARD_METRICS] = {[AVAILABLE] = !shard->failing,
                                                    [DEGRADED] = shard->degraded && !shard->failing,
                                                    [SHARD_KEYS] = shard->size.keys,
                                                    [SHARD_BYTES] = shard->size.bytes,
                                                    [IN_DOUBT] = shard->in_doubt};

            if ((m != SHARD_KEYS || shard->size.knows_keys) &&
                (m != SHARD_BYTES || shard->size.knows_bytes))
                print_group(e, shard->group, true, values[m]);
        }
    }
}

/* ---- each database ---- */

static void print_sizes(struct exposition *e, const struct snapshot *s)
{
    const struct status_database *sizes = s->status_copy.databases;

    gauge(e, "database_keys", "keys of the database in the whole cluster, without their copies");
    for (uint32_t db = 0; s->status != NULL && db < LIMIT_DATABASES; db++)
        if (sizes[db].knows_keys)
            exposition_sample(e, LABELS("database", number(db).text), sizes[db].keys);
    gauge(e, "database_bytes", "size of the database in the whole cluster, without its copies");
    for (uint32_t db = 0; s->status != NULL && db < LIMIT_DATABASES; db++)
        if (sizes[db].knows_bytes)
            exposition_sample(e, LABELS("database", number(db).text), sizes[db].bytes);
    gauge(e, "database_uncompressed_bytes",
          "estimated size of one copy of the database's rows before compression");
    for (uint32_t db = 0; s->status != NULL && db < LIMIT_DATABASES; db++)
        if (sizes[db].knows_keys)
            exposition_sample(e, LABELS("database", number(db).text), sizes[db].uncompressed_bytes);
    gauge(e, "database_stored_bytes",
          "estimated size of one copy of the database's rows after compression");
    for (uint32_t db = 0; s->status != NULL && db < LIMIT_DATABASES; db++)
        if (sizes[db].knows_keys)
            exposition_sample(e, LABELS("database", number(db).text), sizes[db].stored_bytes);
}

static void print_shard_counts(struct exposition *e, const struct snapshot *s)
{
    gauge(e, "database_shards", "shards of the linearizable database; 1 if it is not sharded");
    for (uint32_t db = 0; s->ring != NULL && db < LIMIT_DATABASES; db++)
        if (group_exists(&s->ring->groups, db))
            print_group(e, group_of(db), false, group_shards(s->ring, db));
    gauge(e, "database_shards_announced",
          "groups of the database, including the empty ones of a running, stopped or cancelled "
          "split");
    for (uint32_t db = 0; s->ring != NULL && db < LIMIT_DATABASES; db++)
        if (group_exists(&s->ring->groups, db))
            print_group(e, group_of(db), false, group_announced_shards(s->ring, db));
}

static void print_splits(struct exposition *e, const struct snapshot *s)
{
    static const char *const families[][2] = {
        {"database_split_goal",
         "shards that a running split will give the database; 0 if none runs"},
        {"database_split_copied_percent",
         "estimated progress of the copy for the split's current doubling"},
        {"database_split_stopped",
         "1 if the last split of the database has stopped with an error"}};

    for (size_t m = 0; m < sizeof families / sizeof *families; m++) {
        gauge(e, families[m][0], families[m][1]);
        for (uint32_t db = 0; s->status != NULL && db < LIMIT_DATABASES; db++) {
            const struct status_split *split = &s->status->splits[db];
            const uint32_t values[] = {split->goal, split->percent, split->stopped};

            if (s->status->groups >> db & 1)
                print_group(e, group_of(db), false, values[m]);
        }
    }
}

static void print_copies(struct exposition *e, const struct snapshot *s)
{
    static const char *const families[][2] = {
        {"copy_done_bytes", "bytes that a running copy has transferred"},
        {"copy_left_bytes", "estimated bytes that it has yet to transfer"},
        {"copy_bytes_per_second", "its recent rate"},
        {"copy_left_seconds", "estimated time until it ends; 0 if unknown"},
        {"copy_restarts", "times that it, or a part of it, has started over"},
        {"copy_slow", "1 if the receiver of a snapshot hangs, or cannot keep up"}};

    for (size_t m = 0; m < sizeof families / sizeof *families; m++) {
        gauge(e, families[m][0], families[m][1]);
        for (uint32_t i = 0; s->status != NULL && i < s->status->copies.count; i++) {
            const struct status_copy *c = &s->status->copies.list[i];
            const struct number database = number(c->database);
            const uint64_t values[] = {c->done_bytes, c->left_bytes, c->bytes_per_s,
                                       c->left_s,     c->restarts,   c->slow};

            exposition_sample(e,
                              LABELS("database", database.text, "kind",
                                     status_seg_copy_name(c->kind), "to", c->node),
                              values[m]);
        }
    }
}

static void print_archives(struct exposition *e, const struct snapshot *s)
{
    static const char *const families[][2] = {
        {"recovery_point_age_seconds", "age of the oldest database in an archive's last point"},
        {"recovery_point_overdue",
         "1 if that age exceeds twice the interval plus a minute, or the backup cannot go on"}};
    uint64_t now_ms = clock_wall_ms();

    for (size_t m = 0; m < sizeof families / sizeof *families; m++) {
        gauge(e, families[m][0], families[m][1]);
        for (uint32_t i = 0; s->status != NULL && i < s->status->archives.count; i++) {
            const struct archive_list_entry *a = &s->status->archives.entries[i];
            const uint64_t values[] = {archive_list_age_ms(a, now_ms) / 1000,
                                       archive_list_is_overdue(a, now_ms)};

            if (!archive_list_is_tombstone(a))
                exposition_sample(e, LABELS("archive", a->name), values[m]);
        }
    }
}

static void print_crossed(struct exposition *e, const char *const *labels, const struct traffic *t)
{
    exposition_sample(e, labels, t->crossed);
}

static void print_requests(struct exposition *e, const char *const *labels, const struct traffic *t)
{
    exposition_sample(e, labels, t->requests);
}

static void print_errors(struct exposition *e, const char *const *labels, const struct traffic *t)
{
    exposition_sample(e, labels, t->errors);
}

/* A histogram is 23 series, and most databases are unused. */
static void print_duration(struct exposition *e, const char *const *labels, const struct traffic *t)
{
    struct hist latency;

    if (t->requests == 0)
        return;
    traffic_latency(t, &latency);
    exposition_histogram(e, labels, &latency);
}

static void print_traffic(struct exposition *e, const struct snapshot *s)
{
    static const struct {
        const char *name, *type, *help;
        void (*print)(struct exposition *e, const char *const *labels, const struct traffic *t);
    } families[] = {{"database_requests_total", "counter",
                     "commands of this node's clients that used the database's data or failed",
                     print_requests},
                    {"database_errors_total", "counter",
                     "requests to the database that got an error reply", print_errors},
                    {"database_cross_shard_requests_total", "counter",
                     "requests to the database that needed several shards", print_crossed},
                    {"database_request_duration_seconds", "histogram",
                     "time from the start of a request to its reply, without blocking commands; "
                     "absent until the "
                     "worker's first request to the database",
                     print_duration}};

    for (size_t f = 0; f < sizeof families / sizeof *families; f++) {
        exposition_family(e, families[f].name, families[f].type, families[f].help);
        for (uint32_t i = 0; i < s->node.workers; i++)
            for (uint32_t db = 0; s->workers[i] != NULL && db < LIMIT_DATABASES; db++)
                if (db == 0 || (s->ring != NULL && group_exists(&s->ring->groups, db)))
                    families[f].print(e,
                                      LABELS("worker", number(i).text, "database", number(db).text),
                                      &s->workers[i]->traffic[db]);
    }
}

static void print_waits(struct exposition *e, const struct snapshot *s)
{
    exposition_family(e, "database_wait_seconds_total", "counter",
                      "time that requests have waited at this worker, from samples; absent for "
                      "databases above 0 until one has waited");
    for (uint32_t i = 0; i < s->node.workers; i++) {
        for (uint32_t db = 0; s->workers[i] != NULL && db < LIMIT_DATABASES; db++) {
            const struct traffic *t = &s->workers[i]->traffic[db];

            if (db != 0 && traffic_waited_us(t) == 0)
                continue;
            for (enum wait_cause cause = 0; cause < WAIT_CAUSES; cause++)
                exposition_seconds(e,
                                   LABELS("worker", number(i).text, "database", number(db).text,
                                          "cause", wait_cause_name(cause)),
                                   t->waited_us[cause]);
        }
    }
}

/* ---- latencies and counters ---- */

static void print_latencies(struct exposition *e, const struct snapshot *s)
{
    exposition_family(
        e, "request_duration_seconds", "histogram",
        "time from the start of a client's command to the answer for one key or one Raft request");
    for (uint32_t i = 0; i < s->node.workers; i++) {
        if (s->workers[i] == NULL)
            continue;
        exposition_histogram(e, LABELS("worker", number(i).text, "operation", "read"),
                             &s->workers[i]->hists[WORKER_HIST_GET].hist);
        exposition_histogram(e, LABELS("worker", number(i).text, "operation", "write"),
                             &s->workers[i]->hists[WORKER_HIST_PUT].hist);
    }
    exposition_family(e, "event_loop_iteration_seconds", "histogram",
                      "time that a worker was busy in one event-loop iteration");
    for (uint32_t i = 0; i < s->node.workers; i++)
        if (s->workers[i] != NULL)
            exposition_histogram(e, LABELS("worker", number(i).text),
                                 &s->workers[i]->hists[WORKER_HIST_LOOP_TURN].hist);
}

static void print_value(struct exposition *e, const char *const *labels,
                        const struct counter_block *b, enum counter c)
{
    const char *unit = counter_unit(c);

    if (b == NULL)
        return;
    if (strcmp(unit, "us") == 0 || strcmp(unit, "max us") == 0)
        exposition_seconds(e, labels, counter_get(b, c));
    else
        exposition_sample(e, labels, counter_get(b, c));
}

static void print_counter(struct exposition *e, const struct snapshot *s, enum counter c,
                          const char *name)
{
    const char *owner = counter_owner(c);

    exposition_family(e, name, counter_is_gauge(c) ? "gauge" : "counter", counter_description(c));
    if (strcmp(owner, "GOSSIPD") == 0)
        print_value(e, NULL, s->gossipd, c);
    else if (strcmp(owner, "ANTIENTROPYD") == 0)
        print_value(e, NULL, s->antientropyd, c);
    else if (strcmp(owner, "SUPERVISOR") == 0)
        print_value(e, NULL, s->supervisor, c);
    else
        for (uint32_t i = 0; i < s->node.workers; i++)
            if (s->workers[i] != NULL)
                print_value(e, LABELS("worker", number(i).text), &s->workers[i]->counters, c);
}

void metrics_print(const struct snapshot *s, FILE *out)
{
    static const struct {
        enum counter counter;
        const char *name;
    } counters[] = {
#define X(counter, name) {CTR_##counter, name},
#include "httpd/metric.def"
#undef X
    };
    struct exposition e = {.out = out};

    print_node(&e, s);
    print_health(&e, s);
    print_ring(&e, s);
    metrics_datacenters_print(&e, s);
    print_disk(&e, s);
    print_replicas(&e, s);
    print_shards(&e, s);
    print_sizes(&e, s);
    print_shard_counts(&e, s);
    print_splits(&e, s);
    print_copies(&e, s);
    print_archives(&e, s);
    print_traffic(&e, s);
    print_waits(&e, s);
    print_latencies(&e, s);
    for (size_t i = 0; i < sizeof counters / sizeof counters[0]; i++)
        print_counter(&e, s, counters[i].counter, counters[i].name);
}

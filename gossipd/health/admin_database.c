/* Lists the databases: see admin_database.h. Runs in gossipd. */
#include "gossipd/health/admin_database.h"

#include "base/number.h"
#include "base/table.h"
#include "core/linearizable/group/group_place.h"
#include "gossipd/health/admin_group_show.h"
#include "gossipd/health/placement_summary.h"
#include "gossipd/health/shard_summary.h"
#include "gossipd/health/split_summary.h"

#define LEADERS_SHOWN 8
#define COLUMNS       ">db|mode|state|leader|>shards|>keys|>bytes|>uncompressed|>stored"

static bool is_linearizable(const struct health *h, uint32_t db)
{
    return group_exists(&h->view.groups, db);
}

bool admin_database_exists(const struct health *h, uint32_t db)
{
    return db == 0 || is_linearizable(h, db);
}

static struct status_database available_size(const struct health *h)
{
    uint64_t replicas = 0, keys = 0, bytes = 0, saved = 0;

    for (uint16_t i = 0; i < h->view.member_count; i++) {
        if (h->report[i] == NULL)
            continue;
        replicas += h->report[i]->in_sync;
        keys += h->report[i]->keys;
        bytes += h->report[i]->bytes;
        saved += min_u64(h->report[i]->saved_bytes, h->report[i]->bytes);
    }
    if (replicas == 0)
        return (struct status_database){0};
    double scale = (double)h->index.partitions / (double)replicas;
    uint64_t uncompressed = (uint64_t)((double)bytes * scale + 0.5);

    return (struct status_database){.knows_keys = true,
                                    .knows_bytes = true,
                                    .keys = (uint64_t)((double)keys * scale + 0.5),
                                    .bytes = uncompressed,
                                    .uncompressed_bytes = uncompressed,
                                    .stored_bytes =
                                        (uint64_t)((double)(bytes - saved) * scale + 0.5)};
}

void admin_database_sizes(const struct health *h, struct status_database *sizes)
{
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        struct shard_summary sum;

        shard_summary_make(h, db, &sum);
        sizes[db] = sum.size;
    }
    if (!is_linearizable(h, 0))
        sizes[0] = available_size(h);
}

/* One database of the list. */
struct entry {
    const struct health *h;
    uint32_t db;
    bool linearizable;
    struct shard_summary sum; /* if it is */
};

static bool is_listed(const struct health *h, uint32_t databases, uint32_t db, struct entry *e)
{
    if (!(databases >> db & 1) || !admin_database_exists(h, db))
        return false;
    *e = (struct entry){.h = h, .db = db, .linearizable = is_linearizable(h, db)};
    shard_summary_make(h, db, &e->sum);
    return true;
}

static bool serves(const struct entry *e)
{
    const struct health *h = e->h;

    if (e->linearizable)
        return e->sum.serving == e->sum.count;
    return h->view.epoch != 0 && h->availability.unreadable + h->availability.unwritable == 0;
}

static const char *state_of(const struct entry *e)
{
    const struct health *h = e->h;

    if (!health_is_joined(h))
        return "not joined";
    if (e->linearizable)
        return e->sum.worst->service == SERVICE_NONE ? "not created"
                                                     : admin_group_state_text(e->sum.worst);
    if (!datacenter_serves(&h->view.datacenters[0]))
        return datacenter_state_name(h->view.datacenters[0].state);
    if (!serves(e))
        return "no quorum";
    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->view.members[i].state != MEMBER_LEFT &&
            (h->report[i] == NULL || h->report[i]->out_of_sync > 0))
            return "degraded";
    return "ok";
}

/* That of shard 0, or "" unless all shards have one. */
static const char *leader_of(const struct entry *e)
{
    uint16_t leader = e->h->groups[e->db].leader;

    return serves(e) && leader != RING_NO_OWNER ? e->h->view.members[leader].name : "";
}

static const char *mode_of(const struct entry *e)
{
    return e->linearizable ? "linearizable" : "available";
}

static uint32_t shards_of(const struct entry *e)
{
    return e->linearizable ? e->sum.count : e->h->index.partitions;
}

/* A node outside the ring does not judge the groups. */
static bool knows_shards(const struct entry *e)
{
    return e->linearizable && e->sum.worst->service != SERVICE_NONE;
}

/* In tenths of a percent. The two counters are read one after the other. */
static uint32_t crossing_share(const struct crossing_utilization *c)
{
    if (c->across_shards >= c->requests)
        return c->requests > 0 ? 1000 : 0;
    return (uint32_t)(1000.0 * (double)c->across_shards / (double)c->requests + 0.5);
}

/* ---- text ---- */

static void add_size(struct table *t, const struct status_database *size)
{
    char text[TABLE_NUMBER];

    table_add(t, "%s", size->knows_keys ? number_count(text, size->keys) : "?");
    table_add(t, "%s", size->knows_bytes ? number_bytes(text, size->bytes) : "?");
}

static void add_compression(struct table *t, const struct status_database *size)
{
    char text[TABLE_NUMBER];

    table_add(t, "%s", size->knows_keys ? number_bytes(text, size->uncompressed_bytes) : "?");
    table_add(t, "%s", size->knows_keys ? number_bytes(text, size->stored_bytes) : "?");
}

static void print_utilization(const struct entry *e, FILE *out)
{
    const struct group_health *busiest =
        &e->h->groups[group_of_shard(e->db, e->sum.busiest).number];
    const struct status_shard largest =
        shard_summary_describe(e->h, group_of_shard(e->db, e->sum.largest));
    uint32_t share = crossing_share(&e->sum.crossing);
    char text[TABLE_NUMBER];

    if (e->sum.crossing.requests > 0)
        fprintf(out, "  %u.%u%% of %s recent request%s crossed shards\n", share / 10, share % 10,
                number_count(text, e->sum.crossing.requests),
                e->sum.crossing.requests == 1 ? "" : "s");
    if (busiest->requests_per_ks > 0)
        fprintf(out, "  busiest: shard %u, with %s requests/s\n", e->sum.busiest,
                number_count(text, admin_utilization_per_second(busiest->requests_per_ks)));
    if (largest.size.bytes > 0)
        fprintf(out, "  largest: shard %u, with %s\n", e->sum.largest,
                number_bytes(text, largest.size.bytes));
}

static void print_leaders(const struct entry *e, FILE *out)
{
    uint32_t count = 0;

    for (uint16_t i = 0; i < ring_node_count(&e->h->view); i++)
        if (e->sum.led[i] > 0 && ++count <= LEADERS_SHOWN)
            fprintf(out, "%s%u on %s", count == 1 ? "  leaders: " : ", ", e->sum.led[i],
                    e->h->view.members[i].name);
    if (count > LEADERS_SHOWN)
        fprintf(out, ", the rest on %u other nodes", count - LEADERS_SHOWN);
    if (count > 0)
        fputc('\n', out);
}

static void add_shard(struct table *t, const struct health *h, struct group_id group)
{
    const struct status_shard s = shard_summary_describe(h, group);
    const char *leader = status_seg_leader_name(&s, &h->view);
    char text[TABLE_NUMBER];

    table_add(t, "%u", group_shard(group));
    table_add(t, "%u-%u", status_seg_first_slot(&s), status_seg_last_slot(&s));
    table_add(t, "%s", s.state);
    table_add(t, "%s", !s.serving ? "no leader" : leader[0] == 0 ? "-" : leader);
    add_size(t, &s.size);
    table_add(t, "%s", number_count(text, s.requests_per_s));
}

static void print_shards(struct gossipd *g, const struct entry *e, bool all, FILE *out)
{
    char members[GROUP_MEMBERS_TEXT];
    uint8_t chosen[LIMIT_SHARDS];
    uint32_t count = all ? e->sum.count : shard_summary_choose(e->h, e->db, chosen);
    struct table t;

    fprintf(out, "\ndatabase %u has %u %s%s: ", e->db, e->sum.count,
            e->h->view.shards[e->db].ordered ? "ordered " : "",
            e->sum.count == 1 ? "shard" : "shards");
    shard_summary_print_states(e->h, e->db, out);
    fputc('\n', out);
    if (e->sum.count > 1) {
        print_leaders(e, out);
        print_utilization(e, out);
    }
    if (count < e->sum.count)
        fprintf(out, "  to list every shard: clockwise database list %u\n", e->db);
    if (count > 0)
        fputc('\n', out);
    table_begin(&t, all ? ">shard|slots|state|leader|>keys|>bytes|>requests/s|members"
                        : ">shard|slots|state|leader|>keys|>bytes|>requests/s");
    for (uint32_t i = 0; i < count; i++) {
        struct group_id group = group_of_shard(e->db, all ? i : chosen[i]);

        add_shard(&t, e->h, group);
        if (all)
            table_add(&t, "%s", admin_group_show_members(g, e->h, group, members));
    }
    table_print(&t, out, NULL);
}

static void print_splits(const struct health *h, uint32_t databases, FILE *out)
{
    const char *separator = "\n";
    struct split_summary split;
    char text[SPLIT_TEXT];

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        split_summary_make(h, db, &split);
        if (!(databases >> db & 1) || split.state == SPLIT_NONE)
            continue;
        fprintf(out, "%sdatabase %u %s\n", separator, db, split_summary_text(&split, text));
        separator = "";
    }
}

static void print_failures(const struct health *h, uint32_t databases, FILE *out)
{
    struct group_mask leaderless = {0};
    char list[GROUP_MASK_TEXT];
    struct entry first;

    GROUP_FOR_OPEN (group, &h->view)
        if ((databases >> group_database(group) & 1) &&
            h->groups[group.number].service != SERVICE_OK)
            group_mask_add(&leaderless, group);
    if (leaderless.count > 0)
        fprintf(out, "\nno leader in %s: requests fail, and the sizes may be out of date\n",
                group_mask_text(&leaderless, &h->view, list));
    if (leaderless.count > 0 || (is_listed(h, databases, 0, &first) && !serves(&first)))
        fprintf(out, "%srun clockwise health for the reasons\n", leaderless.count > 0 ? "" : "\n");
}

void admin_database_print(struct gossipd *g, const struct health *h,
                          const struct status_database *sizes, uint32_t databases, FILE *out)
{
    bool placed = h->view.remote_datacenters > 0;
    char leader[SHARDS_LEADER_TEXT];
    struct entry e;
    struct table t;

    table_begin(&t, placed ? COLUMNS "|" PLACEMENT_COLUMNS : COLUMNS);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        if (!is_listed(h, databases, db, &e))
            continue;
        table_add(&t, "%u", db);
        table_add(&t, "%s", mode_of(&e));
        table_add(&t, "%s", state_of(&e));
        table_add(&t, "%s",
                  e.linearizable && !serves(&e) ? "no leader"
                                                : shard_summary_leader_text(h, &e.sum, leader));
        table_add(&t, "%u", shards_of(&e));
        add_size(&t, &sizes[db]);
        add_compression(&t, &sizes[db]);
        if (placed)
            placement_summary_add_cells(h, db, &t);
    }
    table_print(&t, out, NULL);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (is_listed(h, databases, db, &e) && knows_shards(&e) &&
            (e.sum.count > 1 || databases != DATABASES_ALL))
            print_shards(g, &e, databases != DATABASES_ALL, out);
    print_splits(h, databases, out);
    print_failures(h, databases, out);
}

/* ---- JSON ---- */

static void json_sharded(const struct entry *e, struct json *j)
{
    json_bool(j, "ordered", e->h->view.shards[e->db].ordered);
    json_number(j, "shards_serving", e->sum.serving);
    json_number(j, "requests_per_s", admin_utilization_per_second(e->sum.requests_per_ks));
    json_number(j, "recent_requests", e->sum.crossing.requests);
    json_number(j, "recent_cross_shard_requests", e->sum.crossing.across_shards);
    json_number(j, "cross_shard_percent", (crossing_share(&e->sum.crossing) + 5) / 10);
}

static void json_shards(const struct entry *e, struct json *j)
{
    json_array(j, "shard_list");
    for (uint32_t shard = 0; shard < e->sum.count; shard++) {
        const struct status_shard s = shard_summary_describe(e->h, group_of_shard(e->db, shard));

        json_object(j, NULL);
        status_seg_shard_json(&s, &e->h->view, j);
        json_end(j);
    }
    json_end(j);
}

void admin_database_json(const struct health *h, const struct status_database *sizes,
                         uint32_t databases, bool with_shards, struct json *j)
{
    struct split_summary split;
    struct entry e;

    json_array(j, "databases");
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        if (!is_listed(h, databases, db, &e))
            continue;
        json_object(j, NULL);
        json_number(j, "db", db);
        json_number(j, "shards", shards_of(&e));
        if (sizes[db].knows_keys)
            json_number(j, "keys", sizes[db].keys);
        if (sizes[db].knows_bytes)
            json_number(j, "bytes", sizes[db].bytes);
        if (sizes[db].knows_keys) {
            json_number(j, "uncompressed_bytes", sizes[db].uncompressed_bytes);
            json_number(j, "stored_bytes", sizes[db].stored_bytes);
        }
        json_text(j, "mode", mode_of(&e));
        json_text(j, "state", state_of(&e));
        json_bool(j, "serving", serves(&e));
        if (e.linearizable)
            json_text(j, "leader", leader_of(&e));
        if (e.linearizable && h->view.remote_datacenters > 0)
            placement_summary_json(h, db, j);
        if (group_announced_shards(&h->view, db) > e.sum.count)
            json_number(j, "shards_announced", group_announced_shards(&h->view, db));
        split_summary_make(h, db, &split);
        split_summary_json(&split, j);
        if (e.sum.count > 1)
            json_sharded(&e, j);
        if (with_shards && knows_shards(&e) && (e.sum.count > 1 || databases != DATABASES_ALL))
            json_shards(&e, j);
        json_end(j);
    }
    json_end(j);
}

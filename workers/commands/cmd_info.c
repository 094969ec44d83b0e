/* INFO. Its counter fields come from shm/counter.def, and all others from workers/client/info.def. Runs in
 * workers. */
#include "base/number.h"
#include "core/degraded/degraded.h"
#include "shm/group_text.h"
#include "workers/client/spread.h"
#include "workers/commands/cmd.h"
#include "workers/linearizable/database/database.h"
#include "workers/linearizable/database/database_info.h"
#include "workers/services/health_check.h"
#include "workers/services/sentinel.h"

#include <stdio.h>
#include <unistd.h>

typedef unsigned long long ull;

#define HUMAN_BYTES 16

/* ---- what the expressions in info.def use ---- */

static const char *human(uint64_t bytes, char out[HUMAN_BYTES])
{
    static const char units[] = "BKMGT";
    double n = (double)bytes;
    int unit = 0;

    while (n >= 1024 && unit < 4) {
        n /= 1024;
        unit++;
    }
    snprintf(out, HUMAN_BYTES, unit == 0 ? "%.0f%c" : "%.2f%c", n, units[unit]);
    return out;
}

struct rate {
    uint64_t since_us, before, per_second;
};

/* The growth of a total since an earlier INFO that is at least a second old. */
static uint64_t rate_update(struct rate *r, uint64_t now_us, uint64_t total)
{
    if (now_us < r->since_us + 1000000)
        return r->per_second;
    if (r->since_us != 0 && total >= r->before)
        r->per_second =
            (uint64_t)((double)(total - r->before) * 1e6 / (double)(now_us - r->since_us));
    r->since_us = now_us;
    r->before = total;
    return r->per_second;
}

static uint64_t operations_per_second(uint64_t now_us, uint64_t commands)
{
    static struct rate rate;

    return rate_update(&rate, now_us, commands);
}

static uint64_t system_memory(void)
{
    return (uint64_t)sysconf(_SC_PHYS_PAGES) * (uint64_t)sysconf(_SC_PAGESIZE);
}

/* Clients compare it with maxmemory. */
static uint64_t used_memory(const struct worker_info *info)
{
    return info->selected.config.maxmemory != 0 ? info->selected.bytes : info->memory_bytes;
}

static double share(uint64_t part, uint64_t of)
{
    return of == 0 ? 0 : (double)part / (double)of;
}

/* Members of the ring whose state is `worst` or better. */
static unsigned count_members(const struct ring_view *v, enum member_state worst)
{
    unsigned count = 0;

    for (unsigned m = 0; v != NULL && m < v->member_count; m++)
        count += v->members[m].state <= worst;
    return count;
}

/* Move *group to the next group that can have a replica, by database and shard. Start with GROUP_NONE. */
static bool next_group(const struct engine *e, struct group_id *group)
{
    uint32_t db = group_database(*group), shard = group_shard(*group);

    if (group->number == GROUP_NONE)
        *group = group_of(0);
    else if (e->view != NULL && shard + 1 < group_announced_shards(e->view, db))
        *group = group_of_shard(db, shard + 1);
    else if (db + 1 < LIMIT_DATABASES)
        *group = group_of(db + 1);
    else
        return false;
    return true;
}

static unsigned count_replicas(const struct engine *e, const struct worker_info *info,
                               enum group_state least)
{
    unsigned count = 0;

    for (struct group_id group = {GROUP_NONE}; next_group(e, &group);)
        count += database_info_replica(e, info, group).state >= least;
    return count;
}

static unsigned count_leaderless(const struct engine *e, const struct worker_info *info)
{
    unsigned count = 0;

    for (struct group_id group = {GROUP_NONE}; next_group(e, &group);) {
        struct group_status s = database_info_replica(e, info, group);

        count += s.state != GROUP_ABSENT && node_id_is_zero(&s.leader);
    }
    return count;
}

static uint32_t count_topics(const struct engine *e, const struct worker_info *info,
                             enum pubsub_kind kind)
{
    return pubsub_topics(e->pubsub, info->cluster_client ? PUBSUB_THIS_WORKER : PUBSUB_ALL_WORKERS,
                         kind);
}

static struct database_info count_own_keys(const struct engine *e, const struct worker_info *info)
{
    struct database_info sum = {0};

    for (uint32_t shard = 0; shard < engine_shards(e, 0); shard++) {
        if (!route_shard_is_here(e, shard))
            continue;
        struct group_status s = database_info_replica(e, info, group_of_shard(0, shard));

        sum.keys += s.keys;
        sum.expiring += s.expiring;
    }
    return sum;
}

static void write_group_keys(struct resp_out *out, const struct engine *e,
                             const struct worker_info *info)
{
    for (unsigned db = 0; db < (info->only_database_0 ? 1 : LIMIT_DATABASES); db++) {
        struct database_info sum = db == info->selected_database && engine_shards(e, db) > 1
                                       ? info->selected
                                       : database_info_get(e, NULL, info, db);

        if (db == 0 && info->cluster_client && route_has_shards(e))
            sum = count_own_keys(e, info);
        if (sum.keys > 0)
            resp_printf(out, "db%u:keys=%llu,expires=%llu,avg_ttl=0,subexpiry=%llu\r\n", db,
                        (ull)sum.keys, (ull)sum.expiring, (ull)sum.expiring_hashes);
    }
}

static void write_group_replicas(struct resp_out *out, const struct engine *e,
                                 const struct worker_info *info)
{
    for (struct group_id group = {GROUP_NONE}; e->view != NULL && next_group(e, &group);) {
        const struct group_status s = database_info_replica(e, info, group);
        uint16_t leader = ring_find_anywhere(e->view, &s.leader);
        uint32_t voters = group_voter_count(&s), db = group_database(group);

        if (s.state == GROUP_ABSENT)
            continue;
        resp_printf(out, "group%u:db=%u,role=%s,condition=%s,leader=%s,", group.number, db,
                    group_role_text(&s), group_condition_text(&s),
                    leader != RING_NO_OWNER ? e->view->members[leader].name : "");
        resp_printf(out, "era=%u,term=%llu,voters=%u,learners=%u,", s.era, (ull)s.term, voters,
                    s.member_count - voters);
        resp_printf(out, "commit=%llu,applied=%llu,lag=%llu", (ull)s.commit, (ull)s.applied,
                    (ull)group_lag(&s));
        if (group_announced_shards(e->view, db) > 1)
            resp_printf(out, ",shard=%u", group_shard(group));
        resp_printf(out, "\r\n");
    }
}

static void write_available_size(struct resp_out *out, const struct worker_info *info)
{
    resp_printf(out, "mode=available,replicas=%llu,keys=%llu,bytes=%llu,",
                (ull)info->counters[CTR_store_whole], (ull)info->counters[CTR_store_whole_keys],
                (ull)info->counters[CTR_store_whole_bytes]);
}

static void write_linearizable_size(struct resp_out *out, const struct engine *e,
                                    const struct worker_info *info, uint32_t db)
{
    struct database_info sum = database_info_get(e, NULL, info, db);
    unsigned replicas = 0;

    for (uint32_t shard = 0; shard < engine_shards(e, db); shard++)
        replicas +=
            database_info_replica(e, info, group_of_shard(db, shard)).state >= GROUP_FOLLOWER;
    resp_printf(out, "mode=linearizable,replicas=%u,", replicas);
    if (replicas > 0)
        resp_printf(out, "keys=%llu,bytes=%llu,", (ull)sum.keys, (ull)sum.bytes);
}

static void write_compression(struct resp_out *out, const struct engine *e,
                              const struct worker_info *info, uint32_t db, bool linearizable)
{
    uint64_t uncompressed = linearizable ? 0 : info->counters[CTR_store_whole_bytes];
    uint64_t saved = linearizable ? 0 : info->counters[CTR_store_whole_saved_bytes];

    for (uint32_t shard = 0; linearizable && shard < engine_shards(e, db); shard++) {
        const struct group_status s = database_info_replica(e, info, group_of_shard(db, shard));

        uncompressed += s.bytes + s.saved_bytes;
        saved += s.saved_bytes;
    }
    resp_printf(out, ",uncompressed_bytes=%llu,stored_bytes=%llu", (ull)uncompressed,
                (ull)(saved < uncompressed ? uncompressed - saved : 0));
}

static void write_database_lines(struct resp_out *out, const struct engine *e,
                                 const struct worker_info *info)
{
    static struct rate rates[LIMIT_DATABASES];

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        bool linearizable = e->view != NULL && group_exists(&e->view->groups, db);
        struct traffic t = {0};

        if (db != 0 && !linearizable)
            continue;
        e->sum_traffic(e->arg, db, &t);
        resp_printf(out, "database%u:", db);
        if (linearizable)
            write_linearizable_size(out, e, info, db);
        else
            write_available_size(out, info);
        resp_printf(out, "requests=%llu,requests_per_sec=%llu,errors=%llu,", (ull)t.requests,
                    (ull)rate_update(&rates[db], e->now_us, t.requests), (ull)t.errors);
        resp_printf(out, "p50_usec=%llu,p99_usec=%llu", (ull)traffic_percentile_us(&t, 0.5),
                    (ull)traffic_percentile_us(&t, 0.99));
        if (engine_shards(e, db) > 1)
            resp_printf(out, ",shards=%u,cross_shard_requests=%llu", engine_shards(e, db),
                        (ull)t.crossed);
        write_compression(out, e, info, db, linearizable);
        resp_printf(out, "\r\n");
    }
}

static void write_shipping(struct resp_out *out, const struct datacenter_stats *s)
{
    resp_printf(out, ",cut_off=%d,lag_ms=%llu,lag_unknown=%d,", s->cut_off, (ull)s->lag_ms,
                s->lag_unknown);
    resp_printf(out, "backlog_objects=%llu,backlog_bytes=%llu,backlog_overflowed=%d,",
                (ull)s->shipping.objects, (ull)s->shipping.bytes, s->shipping.overflowed);
    resp_printf(out, "shipped_objects=%llu,shipped_bytes=%llu,dropped_hints=%llu,",
                (ull)s->shipping.shipped, (ull)s->shipping.shipped_bytes, (ull)s->shipping.dropped);
    resp_printf(out, "tombstone_removal_suspended=%d,sync_age_ms=%llu", s->suspends_tombstones,
                (ull)s->sync_age_ms);
}

static void write_datacenter_lines(struct resp_out *out, const struct engine *e,
                                   const struct worker_info *info)
{
    for (uint8_t dc = 0; dc < datacenter_count(e->view); dc++) {
        const struct ring_datacenter *d = &e->view->datacenters[dc];
        const struct datacenter_stats *s = &info->datacenters[dc];

        resp_printf(out, "datacenter%u:name=%s,state=%s,nodes=%u,nodes_up=%u", dc, d->name,
                    datacenter_state_name(d->state), s->nodes, s->nodes_up);
        if (dc > 0)
            write_shipping(out, s);
        else if (datacenter_stats_is_changing(d))
            resp_printf(out, ",replicas=%u,replicas_done=%u", s->vnodes, s->vnodes_done);
        resp_printf(out, "\r\n");
    }
}

/* ---- sections ---- */

static void write_field(struct resp_out *out, struct slice field, struct slice value)
{
    resp_raw(out, field.data, field.len);
    resp_raw(out, ":", 1);
    resp_raw(out, value.data, value.len);
    resp_raw(out, "\r\n", 2);
}

static void write_number(struct resp_out *out, struct slice field, uint64_t value)
{
    char text[NUMBER_INT64_SIZE];

    if (value <= INT64_MAX)
        write_field(out, field, number_format_int64((int64_t)value, text));
    else
        resp_printf(out, "%.*s:%llu\r\n", (int)field.len, field.data, (ull)value);
}

#define SECTION(name, title, text)                                                                 \
    static void write_##name(struct resp_out *out, const struct engine *e,                         \
                             const struct worker_info *i)                                          \
    {                                                                                              \
        (void)out;                                                                                 \
        (void)e;                                                                                   \
        (void)i;
#define NUMBER(field, value, text)       write_number(out, slice_str(#field), (uint64_t)(value));
#define REAL(field, digits, value, text) resp_printf(out, #field ":%.*f\r\n", digits, value);
#define TEXT(field, value, text)         write_field(out, slice_str(#field), slice_str(value));
#define BYTES(field, value, text)                                                                  \
    resp_printf(out, #field ":%s\r\n", human(value, (char[HUMAN_BYTES]){0}));
#define FIXED(field, value) write_field(out, slice_str(#field), slice_str(value));
#define KEYSPACE(field, keys, expires, text)                                                       \
    if ((keys) > 0)                                                                                \
        resp_printf(out, #field ":keys=%llu,expires=%llu,avg_ttl=0,subexpiry=0\r\n", (ull)(keys),  \
                    (ull)(expires));
#define LINES(field, write, text) write(out, e, i);
#define END(name)                 }
#include "workers/client/info.def"

static const struct info_section {
    const char *name, *title;
    void (*write)(struct resp_out *out, const struct engine *e, const struct worker_info *i);
} info_sections[] = {
#define SECTION(name, title, text) {#name, title, write_##name},
#include "workers/client/info.def"
};

/* The counters' fields in the order of the sections. The first INFO lists them. */
static struct {
    struct counter_field {
        enum counter counter;
        struct slice name;
    } all[2 * COUNTER_COUNT];
    size_t count, starts[sizeof info_sections / sizeof *info_sections + 1];
} counter_fields;

static void add_counter_field(void *arg, enum counter c, const char *name, int len)
{
    (void)arg;
    ASSERT(counter_fields.count < sizeof counter_fields.all / sizeof *counter_fields.all);
    counter_fields.all[counter_fields.count++] =
        (struct counter_field){c, slice_of(name, (size_t)len)};
}

static void list_counter_fields(void)
{
    for (size_t s = 0; s < sizeof info_sections / sizeof *info_sections; s++) {
        counter_each_info_field(info_sections[s].name, add_counter_field, NULL);
        counter_fields.starts[s + 1] = counter_fields.count;
    }
}

static void write_section(struct resp_out *out, size_t section, const struct engine *e,
                          const struct worker_info *info)
{
    if (counter_fields.count == 0)
        list_counter_fields();
    info_sections[section].write(out, e, info);
    for (size_t i = counter_fields.starts[section]; i < counter_fields.starts[section + 1]; i++)
        write_number(out, counter_fields.all[i].name,
                     info->counters[counter_fields.all[i].counter]);
}

/* Sections that need a request to every worker. Their bits follow those of the table. errorstats is a
 * default section, as in Redis. */
static const struct {
    const char *name, *title;
    void (*write)(const struct pending *p, struct resp_out *text);
    bool usual;
} node_sections[] = {
    {"commandstats", "Commandstats", cmd_write_commandstats, false},
    {"errorstats", "Errorstats", cmd_write_errorstats, true},
    {"latencystats", "Latencystats", cmd_write_latencystats, false},
};

#define NODE_SECTIONS (sizeof node_sections / sizeof *node_sections)
#define NODE_SECTION  32 /* the bit of the first */

/* Which sections are wanted, a bit each. */
static uint64_t sections_wanted(const struct call *call)
{
    size_t count = sizeof info_sections / sizeof *info_sections;
    uint64_t usual = (1ull << count) - 1, all = usual | ((1ull << NODE_SECTIONS) - 1)
                                                            << NODE_SECTION;

    for (size_t s = 0; s < NODE_SECTIONS; s++)
        usual |= (uint64_t)node_sections[s].usual << (NODE_SECTION + s);
    uint64_t wanted = call->argc == 1 ? usual : 0;
    for (uint32_t i = 1; i < call->argc; i++) {
        if (call_is(call, i, "default"))
            wanted |= usual;
        else if (call_is(call, i, "all") || call_is(call, i, "everything"))
            wanted |= all;
        for (size_t s = 0; s < count; s++)
            if (call_is(call, i, info_sections[s].name))
                wanted |= 1ull << s;
        for (size_t s = 0; s < NODE_SECTIONS; s++)
            if (call_is(call, i, node_sections[s].name))
                wanted |= 1ull << (NODE_SECTION + s);
    }
    return wanted;
}

static void write_title(struct resp_out *text, const char *title)
{
    resp_printf(text, "%s# %s\r\n", buf_len(&text->buf) > 0 ? "\r\n" : "", title);
}

static bool has_section(const struct engine *e, const struct info_section *section)
{
    return section->write != write_datacenters ||
           (e->view != NULL && datacenter_stats_are_shown(e->view));
}

static void write_sections(struct call *call, uint32_t database, uint64_t wanted,
                           struct resp_out *text)
{
    struct worker_info info = {.skips_usage = true};

    for (size_t s = 0; s < sizeof info_sections / sizeof *info_sections; s++)
        if (info_sections[s].write == write_memory || info_sections[s].write == write_cpu)
            info.skips_usage &= !(wanted >> s & 1);
    call->engine->info(call->engine->arg, &info);
    info.selected_database = database;
    info.selected = database_info_get(call->engine, call->conn, &info, database);
    if (database == 0 && !engine_groups(call->engine).db0_linearizable)
        for (unsigned other = 1; other < LIMIT_DATABASES; other++)
            info.selected.evicted += database_info_get(call->engine, NULL, &info, other).evicted;
    info.cluster_client = call->conn != NULL && conn_is_cluster_client(call->conn);
    if (call->conn != NULL && call->conn->port == CLIENTS_WORKER &&
        route_divides_slots(call->engine)) {
        listing_update(call->clients);
        info.only_database_0 = !listing_is_master(call->conn, LISTING_OTHER_DATABASES);
    }
    info.not_ready = call->conn != NULL && health_check_fails(call->conn);
    info.as_replica = info.not_ready || (call->conn != NULL && call->conn->as_replica);
    info.master =
        info.as_replica && !info.not_ready ? sentinel_reported_master(call->clients) : NULL;
    if (call->conn != NULL && call->clients->pause_until_us > call->engine->now_us) {
        info.paused_actions = call->clients->pause_all ? "all" : "write";
        info.paused_ms = (call->clients->pause_until_us - call->engine->now_us) / 1000;
    }
    info.standalone = (call->conn == NULL || call->conn->port == CLIENTS_FRONT) &&
                      call->engine->conf.announce_standalone;
    for (size_t i = 0; i < sizeof info_sections / sizeof *info_sections; i++) {
        if (!(wanted & 1ull << i) || !has_section(call->engine, &info_sections[i]))
            continue;
        write_title(text, info_sections[i].title);
        write_section(text, i, call->engine, &info);
    }
}

/* p->arg: the sections, and the database. */
static void finish_info(struct pending *p, struct resp_out *out)
{
    uint64_t wanted = (uint64_t)p->arg[0];
    struct clients *c = p->conn->clients;
    struct call call = {.conn = p->conn, .clients = c, .engine = c->engine};
    struct resp_out text;

    /* A worker that has not answered is left out: the rest is worth knowing all the more. */
    resp_init(&text);
    write_sections(&call, (uint32_t)p->arg[1], wanted, &text);
    for (size_t i = 0; i < NODE_SECTIONS; i++) {
        if (!(wanted & 1ull << (NODE_SECTION + i)))
            continue;
        write_title(&text, node_sections[i].title);
        node_sections[i].write(p, &text);
    }
    resp_take_text(out, &text);
}

void cmd_info_in_script(const struct engine *engine, uint32_t database, uint32_t argc,
                        const struct slice *argv, struct resp_out *reply)
{
    struct call call = {.engine = (struct engine *)engine, .argc = argc, .argv = argv};
    struct resp_out text;

    resp_init(&text);
    write_sections(&call, database, sections_wanted(&call), &text);
    resp_take_text(reply, &text);
}

/* This worker may never have used the shard, so it is no sign of trouble that it knows no leader. */
static bool has_majority_up(const struct call *call, struct group_id group)
{
    const struct engine *e = call->engine;
    uint16_t members[LIMIT_REPLICAS];
    uint32_t count = group_place(e->view, e->index, group, members), up = 0;

    for (uint32_t i = 0; i < count; i++)
        up += members[i] == e->view->self || sentinel_is_up(e, members[i]);
    return 2 * up > count;
}

static bool has_leader(const struct call *call, struct group_id group)
{
    const struct engine *e = call->engine;

    return group_set_leader(e->group_set, group) != RING_NO_OWNER;
}

/* INFO does not wait for a group that is known to have no leader. */
static enum call_result query_leaders(struct call *call, uint64_t wanted)
{
    const struct engine *e = call->engine;
    uint32_t database = call->conn->database;
    bool sharded = engine_shards(e, database) > 1, shows_database = false;

    for (size_t s = 0; s < sizeof info_sections / sizeof *info_sections; s++)
        shows_database |=
            wanted >> s & 1 &&
            (info_sections[s].write == write_memory || info_sections[s].write == write_stats ||
             (sharded && info_sections[s].write == write_keyspace));
    if (!shows_database || !database_is_linearizable(call->conn))
        return database_info_poll(call, NULL);
    return database_info_poll(call, sharded ? has_majority_up : has_leader);
}

static bool shows_role(uint64_t wanted)
{
    for (size_t s = 0; s < sizeof info_sections / sizeof *info_sections; s++)
        if (info_sections[s].write == write_replication)
            return wanted >> s & 1;
    return false;
}

enum call_result cmd_info(struct call *call)
{
    uint64_t wanted = sections_wanted(call);
    uint32_t database = call->conn->database;
    struct resp_out text;

    if (call->conn->port == CLIENTS_SENTINEL)
        return cmd_sentinel_info(call);
    if ((shows_role(wanted) && health_check_waits(call->conn)) ||
        query_leaders(call, wanted) == CALL_AGAIN)
        return CALL_AGAIN;
    if (wanted >> NODE_SECTION)
        return spread_begin(call, SPREAD_commandstats, NULL, 0, (int64_t)wanted, database,
                            finish_info);
    resp_init(&text);
    write_sections(call, database, wanted, &text);
    resp_take_text(call_out(call), &text);
    return CALL_DONE;
}

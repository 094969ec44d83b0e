/* Turns membership and the members' reports into a verdict: see admin_health.h. Runs in gossipd. */
#include "gossipd/health/admin_health.h"

#include "base/clock.h"
#include "conf/conf_sizing.h"
#include "core/member/member_datacenter.h"
#include "gossipd/health/admin_certificates.h"
#include "gossipd/health/admin_finding.h"
#include "gossipd/health/admin_health_datacenters.h"
#include "gossipd/health/admin_health_degraded.h"
#include "gossipd/health/admin_health_groups.h"
#include "gossipd/health/archive_health.h"
#include "gossipd/health/catalog_health.h"
#include "gossipd/health/copy_summary.h"
#include "gossipd/health/datacenter_show.h"
#include "gossipd/health/loss.h"
#include "gossipd/health/lost_pages.h"
#include "gossipd/health/tombstone_health.h"
#include "gossipd/health/upgrade_health.h"
#include "gossipd/node/groups.h"

#include <stdio.h>
#include <string.h>

#define OUTSIDERS_SHOWN 8

/* ---- members ---- */

static bool is_up(const struct member *m)
{
    return m->state < MEMBER_FAULTY;
}

static void collect_reports(struct gossipd *g, const struct report_poll *poll, struct health *h)
{
    const struct ring_view *v = &h->view;
    struct datacenter_stats stats[LIMIT_DATACENTERS];

    admin_report_local(g, v, &h->index, &h->own);
    datacenters_read_stats(g, v, stats);
    memcpy(h->contact, poll->contact, sizeof h->contact);
    h->members = stats[0].nodes;
    h->members_up = stats[0].nodes_up;
    for (uint16_t i = 0; i < ring_node_count(v); i++) {
        const struct member *m = &v->members[i];

        if (report_is_expected(m))
            h->group_report[i] = i == v->self ? &h->own : admin_report_of(poll, &m->id);
        if (!is_up(m))
            continue;
        h->report[i] = h->group_report[i];
        for (uint16_t k = 0; h->report[i] != NULL && k < v->member_count; k++)
            h->hints_for[k] += h->report[i]->hints_for[k];
    }
    h->polled_ms = h->wall_ms - (clock_mono_us() - poll->started_us) / 1000 - 1;
    loss_read_digests(&g->members, poll->started_us, h);
    admin_health_datacenters_sum(h, stats);
}

static void check_members(const struct gossipd *g, struct health *h)
{
    struct names down = {0}, suspect = {0}, silent = {0}, other_ring = {0};

    for (uint16_t i = 0; i < h->view.member_count; i++) {
        const struct member *m = &h->view.members[i];

        if (m->state == MEMBER_FAULTY)
            admin_finding_name(&down, m->name);
        else if (m->state == MEMBER_SUSPECT)
            admin_finding_name(&suspect, m->name);
        else if (m->state == MEMBER_ALIVE && h->report[i] == NULL &&
                 !admin_health_degraded_names_link(&g->degraded.detector, h, h->view.self, i))
            admin_finding_name(&silent, m->name);
        else if (h->report[i] != NULL && h->report[i]->epoch != h->view.epoch)
            admin_finding_name(&other_ring, m->name);
    }
    admin_finding_add_members(h, &down, "is down", "are down");
    admin_finding_add_members(h, &suspect, "is suspected to be down", "are suspected to be down");
    admin_finding_add_members(h, &silent, "does not answer", "do not answer");
    admin_finding_add_members(h, &other_ring, "has a different ring epoch",
                              "have a different ring epoch");
}

static void check_problems(struct health *h)
{
    static const struct {
        enum report_problem problem;
        const char *singular, *plural;
    } kinds[] = {
        {REPORT_STARTING, "is starting", "are starting"},
        {REPORT_STOPPING, "is shutting down", "are shutting down"},
        {REPORT_STALLED, "has a worker that does not respond", "have workers that do not respond"},
        {REPORT_DISK_FULL, "has a full disk", "have full disks"},
        {REPORT_DISK_SLOW, "has a disk whose syncs outlast request_timeout",
         "have disks whose syncs outlast request_timeout"},
        {REPORT_DISK_UNREADABLE, "has a disk whose reads fail or hang",
         "have disks whose reads fail or hang"},
    };

    for (size_t k = 0; k < sizeof kinds / sizeof kinds[0]; k++) {
        struct names names = {0};

        for (uint16_t i = 0; i < h->view.member_count; i++)
            if (h->report[i] != NULL && (h->report[i]->problems & kinds[k].problem) != 0)
                admin_finding_name(&names, h->view.members[i].name);
        admin_finding_add_members(h, &names, kinds[k].singular, kinds[k].plural);
    }
}

static void check_map_size(struct health *h)
{
    struct names names = {0};

    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->report[i] != NULL && (h->report[i]->problems & REPORT_NEAR_MAP_SIZE) != 0)
            admin_finding_name(&names, h->view.members[i].name);
    if (names.count > 0)
        admin_finding_add(h, HEALTH_DEGRADED, SAFE,
                          "a partition on %s uses over %d%% of map_size, at which its writes fail: "
                          "raise map_size and reload",
                          admin_finding_names(&names), REPORT_MAP_SIZE_PERCENT);
}

static void check_lost_data(struct health *h)
{
    struct names names = {0};

    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->report[i] != NULL && (h->report[i]->problems & REPORT_LOST_DATA) != 0)
            admin_finding_name(&names, h->view.members[i].name);
    if (names.count > 0)
        admin_finding_add(
            h, HEALTH_DEGRADED, SAFE,
            "%s may have lost acknowledged writes of database 0, and no intact "
            "replica was there to repair them: the log there names the missing or damaged files. "
            "Restore a backup if you need them, and then run there: clockwise "
            "cluster accept-loss",
            admin_finding_names(&names));
}

/* A restart may be the cure, so a failed reload does not hold up a rolling restart. */
static void check_reloads(const struct gossipd *g, struct health *h)
{
    const char *error = admin_report_node(g)->reload_error;
    struct names others = {0};

    if (error[0] != 0)
        admin_finding_add(h, HEALTH_DEGRADED, SAFE, "the last reload of %s failed: %s",
                          g->conf.node.name, error);
    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (i != h->view.self && h->report[i] != NULL &&
            (h->report[i]->problems & REPORT_RELOAD_FAILED) != 0)
            admin_finding_name(&others, h->view.members[i].name);
    if (others.count > 0)
        admin_finding_add(h, HEALTH_DEGRADED, SAFE,
                          "the last reload of %s failed: clockwise health there says why",
                          admin_finding_names(&others));
}

static void check_refusals(struct health *h)
{
    struct names names = {0};

    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->report[i] != NULL && (h->report[i]->problems & REPORT_REFUSED) != 0)
            admin_finding_name(&names, h->view.members[i].name);
    if (names.count > 0)
        admin_finding_add(
            h, HEALTH_OK, SAFE,
            "in the last hour, %s refused commands that Redis would run, and an "
            "application may hide that: the log there names the client and the remedy",
            admin_finding_names(&names));
}

static void check_seeds(struct health *h)
{
    struct names names = {};

    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->report[i] != nullptr && (h->report[i]->problems & REPORT_NO_SEEDS) != 0)
            admin_finding_name(&names, h->view.members[i].name);
    if (names.count > 0 && (h->members > 1 || h->view.remote_datacenters > 0))
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "the seeds of %s name no other node. After the loss of its disk, such a "
                          "member may start an empty cluster: add seeds, and reload",
                          admin_finding_names(&names));
}

/* Nodes that run, but refuse every request until they are joined. Each is named, for the operator's
 * next command. */
static void check_outsiders(const struct gossipd *g, struct health *h)
{
    unsigned count = 0;

    for (uint16_t i = 1; i < g->members.count; i++) {
        const struct member *m = &g->members.row[i].m;

        if (!is_up(m) || ring_find_anywhere(&h->view, &m->id) != RING_NO_OWNER ||
            member_is_remote(&g->members, &g->members.row[i]))
            continue;
        if (++count <= OUTSIDERS_SHOWN)
            admin_finding_add(
                h, HEALTH_OK, SAFE,
                "%s runs outside the ring and serves no keys. To add it: clockwise cluster "
                "join %s, then plan and commit",
                m->name, m->name);
    }
    if (count > OUTSIDERS_SHOWN)
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "%u more outside the ring: see clockwise cluster status",
                          count - OUTSIDERS_SHOWN);
}

/* Has no other finding explained why the links to this member are down? */
static bool seems_well(const struct health *h, uint16_t member)
{
    const struct report *r = h->report[member];

    return h->view.members[member].state == MEMBER_ALIVE && r != NULL &&
           !report_explains_lost_links(r);
}

static void check_links(const struct gossipd *g, struct health *h)
{
    struct names sources = {0}, targets = {0}, connecting = {0};
    bool is_source[LIMIT_MEMBERS] = {false};

    for (uint16_t to = 0; to < h->view.member_count; to++) {
        bool is_target = false;

        for (uint16_t i = 0; seems_well(h, to) && i < h->view.member_count; i++)
            if (h->report[i] != NULL && seems_well(h, i) && report_cannot_reach(h->report[i], to) &&
                !admin_health_degraded_names_link(&g->degraded.detector, h, i, to))
                is_target = is_source[i] = true;
        if (is_target)
            admin_finding_name(&targets, h->view.members[to].name);
    }
    for (uint16_t i = 0; i < h->view.member_count; i++) {
        if (is_source[i])
            admin_finding_name(&sources, h->view.members[i].name);
        if (h->report[i] != NULL && (h->report[i]->problems & REPORT_CONNECTING) != 0)
            admin_finding_name(&connecting, h->view.members[i].name);
    }
    if (targets.count > 0)
        admin_finding_add(h, HEALTH_DEGRADED, UNSAFE, "%s cannot reach the peer ports of %s",
                          admin_finding_names(&sources), admin_finding_names(&targets));
    else if (h->safe_to_stop)
        admin_finding_add_members(h, &connecting, "is still connecting to other members",
                                  "are still connecting to other members");
}

/* ---- quorums ---- */

static bool serves(void *arg, uint16_t member, uint32_t partition, bool write)
{
    const struct health *h = arg;
    const struct report *r = h->report[member];

    (void)partition;
    if (r == NULL)
        return member == h->view.self ||
               (is_up(&h->view.members[member]) && !report_cannot_reach(&h->own, member));
    /* A member answers on its own link. */
    if (report_cannot_reach(r, h->view.self))
        return false;
    return !write || (r->problems & (REPORT_DISK_FULL | REPORT_DISK_SLOW)) == 0;
}

static struct availability predict(const struct gossipd *g, struct health *h,
                                   const struct conf_prefix *quorums)
{
    const struct quorum_rule rule = {.n = (uint8_t)quorums->n,
                                     .r = (uint8_t)quorums->r,
                                     .w = (uint8_t)quorums->w,
                                     .pr = (uint8_t)quorums->pr,
                                     .pw = (uint8_t)quorums->pw,
                                     .dw = (uint8_t)quorums->dw,
                                     .sloppy = g->conf.cluster.sloppy};

    return availability_count(&h->view, &h->index, &rule, serves, h);
}

static void raise_to(uint32_t *value, uint64_t other)
{
    if (other > *value)
        *value = (uint32_t)other;
}

/* The workers know of single links that are down; CLUSTER INFO goes by the same gauges. */
static void add_worker_view(const struct gossipd *g, struct availability *a)
{
    for (uint32_t i = 0; i < g->conf.node.workers; i++) {
        const struct worker_seg *w = &g->watch.workers[i];

        if (!segment_mapped(&w->segment))
            continue;
        raise_to(&a->unreadable, counter_get(&w->body->counters, CTR_partitions_unreadable));
        raise_to(&a->unwritable, counter_get(&w->body->counters, CTR_partitions_unwritable));
        raise_to(&a->unavailable, counter_get(&w->body->counters, CTR_partitions_unavailable));
    }
}

static void add_failures(struct health *h, enum health_verdict verdict,
                         const struct availability *a, const char *keys)
{
    char where[64] = "";
    const char *what = a->unreadable == 0   ? "writes"
                       : a->unwritable == 0 ? "reads"
                                            : "reads and writes";

    if (a->unavailable == 0)
        return;
    if (a->unreadable != 0 && a->unwritable != 0 && a->unreadable != a->unwritable) {
        admin_finding_add(h, verdict, UNSAFE,
                          "reads%s fail in %u and writes in %u of %u partitions", keys,
                          a->unreadable, a->unwritable, h->index.partitions);
        return;
    }
    if (a->unavailable < h->index.partitions)
        snprintf(where, sizeof where, " in %u of %u partitions", a->unavailable,
                 h->index.partitions);
    admin_finding_add(h, verdict, UNSAFE, "%s%s fail%s", what, keys, where);
}

static void check_quorums(const struct gossipd *g, struct health *h)
{
    const struct conf *c = &g->conf;
    const struct conf_prefix defaults = {.n = c->cluster.n,
                                         .r = c->cluster.r,
                                         .w = c->cluster.w,
                                         .pr = c->cluster.pr,
                                         .pw = c->cluster.pw,
                                         .dw = c->cluster.dw};
    char keys[160];

    h->availability = predict(g, h, &defaults);
    add_worker_view(g, &h->availability);
    if (h->view.groups.db0_linearizable)
        return; /* no request uses these quorums */
    add_failures(h, HEALTH_UNAVAILABLE, &h->availability, "");
    for (uint32_t i = 0; i < c->prefix_count && h->availability.unavailable == 0; i++) {
        struct availability a = predict(g, h, &c->prefix[i]);

        snprintf(keys, sizeof keys, " of keys with the prefix '%.100s'", c->prefix[i].prefix);
        add_failures(h, HEALTH_DEGRADED, &a, keys);
    }
}

/* ---- data ---- */

static void check_replicas(struct health *h)
{
    struct names behind = {0}, targets = {0};
    unsigned long long replicas = 0, hints = 0;

    for (uint16_t i = 0; i < h->view.member_count; i++) {
        const struct report *r = h->report[i];

        if (h->hints_for[i] > 0)
            admin_finding_name(&targets, h->view.members[i].name);
        if (r == NULL)
            continue;
        hints += r->hints;
        replicas += r->out_of_sync;
        if (r->out_of_sync > 0)
            admin_finding_name(&behind, h->view.members[i].name);
    }
    if (replicas > 0)
        admin_finding_add(h, HEALTH_DEGRADED, UNSAFE, "%llu %s out of sync on %s", replicas,
                          replicas == 1 ? "replica is" : "replicas are",
                          admin_finding_names(&behind));
    if (hints > 0)
        admin_finding_add(h, HEALTH_DEGRADED, UNSAFE, "%llu %s pending%s%s", hints,
                          hints == 1 ? "hint is" : "hints are", targets.count > 0 ? " for " : "",
                          admin_finding_names(&targets));
}

/* After hints were dropped, only a completed round of anti-entropy proves that the replicas have caught up. */
static void check_repair(struct health *h)
{
    struct names unrepaired = {0};
    uint32_t dropped_age_s = REPORT_NEVER;

    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->report[i] != NULL && h->report[i]->dropped_age_s < dropped_age_s)
            dropped_age_s = h->report[i]->dropped_age_s;
    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->report[i] != NULL && h->report[i]->repair_age_s >= dropped_age_s)
            admin_finding_name(&unrepaired, h->view.members[i].name);
    if (unrepaired.count > 0 && dropped_age_s != REPORT_NEVER)
        admin_finding_add(
            h, HEALTH_DEGRADED, UNSAFE,
            "hints were dropped, and anti-entropy has not repaired all replicas of %s since",
            admin_finding_names(&unrepaired));
}

static void check_handovers(struct health *h)
{
    struct names holders = {};
    unsigned long long vnodes = 0;

    for (uint16_t i = 0; i < h->view.member_count; i++) {
        if (h->report[i] == nullptr || h->report[i]->handovers == 0)
            continue;
        vnodes += h->report[i]->handovers;
        admin_finding_name(&holders, h->view.members[i].name);
    }
    if (vnodes > 0)
        admin_finding_add(h, HEALTH_DEGRADED, UNSAFE,
                          "%llu fallback %s on %s may hold writes that the primaries lack", vnodes,
                          vnodes == 1 ? "vnode" : "vnodes", admin_finding_names(&holders));
}

static void check_copies(const struct gossipd *g, struct health *h)
{
    const struct conf *c = &g->conf;
    uint32_t quorum = c->cluster.r > c->cluster.w ? c->cluster.r : c->cluster.w;

    h->copies = (uint8_t)c->cluster.n;
    for (uint32_t p = 0; p < h->index.partitions; p++)
        if (h->index.walk[p].primaries < h->copies)
            h->copies = h->index.walk[p].primaries;
    if (h->copies < c->cluster.n)
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "each key has %u %s, not N=%u: the ring has only %u %s", h->copies,
                          h->copies == 1 ? "copy" : "copies", c->cluster.n, h->copies,
                          h->copies == 1 ? "node" : "nodes");
    if (quorum >= h->copies && (h->members <= h->copies || !c->cluster.sloppy) &&
        !h->view.groups.db0_linearizable)
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "the quorums need every replica: requests fail while a node is stopped");
}

static void check_balance(struct health *h)
{
    char text[CONF_SIZING_TEXT];

    ring_balance_judge(&h->view, &h->balance);
    if (!h->balance.uneven)
        return;
    conf_sizing_describe(&h->view, &h->balance, text);
    admin_finding_add(h, HEALTH_OK, SAFE, "%s", text);
}

/* ---- the verdict ---- */

static void check_plaintext(const struct conf *c, struct health *h)
{
    if ((c->security.tls || c->security.tls_cluster) &&
        c->security.tls_plaintext != CONF_PLAINTEXT_NONE)
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "%s still accepts connections without TLS: see tls_plaintext",
                          c->node.name);
}

/* Settings have to differ during a rolling configuration change, so they do not hold it up. A silent
 * seed matters only until there is a ring. */
static void add_warning(void *arg, enum warning_kind kind, const char *text)
{
    struct health *h = arg;

    if (kind != WARNING_SEED && kind != WARNING_DECLARED)
        admin_finding_add(h, HEALTH_DEGRADED, kind == WARNING_SPLIT_BRAIN, "%s", text);
    else if (kind == WARNING_SEED && h->view.epoch == 0)
        admin_finding_add(h, HEALTH_UNAVAILABLE, UNSAFE, "%s", text);
    else
        admin_finding_add(h, HEALTH_OK, SAFE, "%s", text);
}

static void check_ring(struct gossipd *g, struct report_poll *poll, struct health *h)
{
    ring_index_build(&h->view, h->view.n, &h->index);
    collect_reports(g, poll, h);
    admin_health_groups_prepare(h);
    if (h->view.self == RING_NO_OWNER) {
        admin_finding_add(h, HEALTH_UNAVAILABLE, UNSAFE,
                          "this node has not joined the ring: run clockwise cluster join %s",
                          g->conf.node.name);
        h->availability.unreadable = h->availability.unwritable = h->index.partitions;
    }
    admin_health_degraded_check(&g->degraded.detector, h);
    check_members(g, h);
    check_problems(h);
    check_links(g, h);
    if (h->view.self != RING_NO_OWNER)
        check_quorums(g, h);
    admin_health_datacenters_check_own(h);
    if (ring_change_is_open(&h->view))
        admin_finding_add(h, HEALTH_DEGRADED, UNSAFE, "a ring change is in progress");
    lost_pages_check(g, poll->names_keys, h);
    check_replicas(h);
    check_repair(h);
    check_handovers(h);
    tombstone_health_check(g, h);
    check_copies(g, h);
    check_balance(h);
    admin_health_datacenters_check_others(h);
    if (health_is_joined(h))
        admin_health_groups_check(g, poll, h);
    else if (h->view.self != RING_NO_OWNER)
        h->groups_failing = admin_group_all(&h->view);
    admin_health_datacenters_check_hold(h);
    check_outsiders(g, h);
    admin_health_datacenters_check_waiting(&g->members, h);
    check_refusals(h);
    check_seeds(h);
}

const struct health *admin_health_assess(struct gossipd *g, struct report_poll *poll)
{
    static struct health h; /* too large for the stack */

    memset(&h, 0, offsetof(struct health, groups[LIMIT_DATABASES]));
    h.safe_to_stop = true;
    h.wall_ms = clock_wall_ms();
    h.snapshot_rate = g->conf.storage.snapshot_rate_bytes;
    member_view(&g->members, &h.view);
    groups_fill_view(g, &h.view.groups);
    memcpy(h.view.shards, g->view.shards, sizeof h.view.shards);
    memcpy(h.view.rotation, g->view.rotation, sizeof h.view.rotation);
    failover_host_copy_view(g, &h.view);
    h.failover_wait = failover_host_wait(g, &h.view);
    if (h.view.epoch == 0)
        admin_finding_add(&h, HEALTH_UNAVAILABLE, UNSAFE,
                          "there is no ring yet: this node is waiting for its seeds");
    else
        check_ring(g, poll, &h);
    catalog_health_read(g, &h);
    catalog_health_check(&h);
    check_lost_data(&h);
    check_map_size(&h);
    check_reloads(g, &h);
    upgrade_health_check(g, &h);
    admin_certificates_check(admin_report_node(g), &h);
    check_plaintext(&g->conf, &h);
    warnings_each(g, add_warning, &h);
    h.archives = g->archives.list;
    archive_health_check(&h);
    copy_summary_check(&h, clock_mono_us());
    return &h;
}

/* ---- output ---- */

static void print_summary(const struct health *h, FILE *out)
{
    unsigned nodes = h->members, up = h->members_up;

    for (uint8_t dc = 1; dc < datacenter_count(&h->view); dc++) {
        nodes += h->datacenters[dc].nodes;
        up += h->datacenters[dc].nodes_up;
    }
    fprintf(out, ": %u of %u %s up", up, nodes, nodes == 1 ? "node is" : "nodes are");
    if (h->view.remote_datacenters > 0)
        fprintf(out, " in %u data centres", datacenter_count(&h->view));
}

void admin_health_print(const struct health *h, FILE *out)
{
    const char *separator = ": ";

    fputs(status_seg_verdict_name(h->verdict), out);
    if (h->verdict == HEALTH_OK)
        print_summary(h, out);
    for (unsigned i = 0; i < h->count; i++) {
        if (h->finding[i].verdict == HEALTH_OK)
            continue;
        fprintf(out, "%s%s", separator, h->finding[i].text);
        separator = "; ";
    }
    fputs("\n", out);
    for (unsigned i = 0; i < h->count; i++)
        if (h->finding[i].verdict == HEALTH_OK)
            fprintf(out, "note: %s\n", h->finding[i].text);
}

static void json_findings(const struct health *h, struct json *j, const char *name, bool notes)
{
    json_array(j, name);
    for (unsigned i = 0; i < h->count; i++)
        if ((h->finding[i].verdict == HEALTH_OK) == notes)
            json_text(j, NULL, h->finding[i].text);
    json_end(j);
}

void admin_health_json_databases(struct json *j, const char *name, uint32_t databases)
{
    json_array(j, name);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (databases >> db & 1)
            json_number(j, NULL, db);
    json_end(j);
}

static void json_failing_shards(const struct health *h, struct json *j)
{
    json_array(j, "shards_unavailable");
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        if (!(h->groups_failing >> db & 1) || group_shards(&h->view, db) == 1)
            continue;
        json_object(j, NULL);
        json_number(j, "db", db);
        json_array(j, "shards");
        for (uint32_t shard = 0; shard < group_shards(&h->view, db); shard++)
            if (group_mask_has(&h->failing, group_of_shard(db, shard)))
                json_number(j, NULL, shard);
        json_end(j);
        json_end(j);
    }
    json_end(j);
}

void admin_health_json(const struct health *h, bool with_members, struct json *j)
{
    json_text(j, "verdict", status_seg_verdict_name(h->verdict));
    json_findings(h, j, "reasons", false);
    json_findings(h, j, "notes", true);
    json_bool(j, "safe_to_stop", h->safe_to_stop);
    json_number(j, "nodes", h->members);
    json_number(j, "nodes_up", h->members_up);
    json_number(j, "copies", h->copies);
    json_number(j, "partitions_unreadable", h->availability.unreadable);
    json_number(j, "partitions_unwritable", h->availability.unwritable);
    json_bool(j, "groups_founded", h->view.groups.founding != 0);
    admin_health_json_databases(j, "databases_unavailable", h->groups_failing);
    admin_health_json_databases(j, "databases_degraded", h->groups_degraded);
    json_failing_shards(h, j);
    copy_summary_json(h, j);
    catalog_health_json(h, j);
    archive_health_json(&h->archives, h->wall_ms, j);
    admin_health_datacenters_json_hold(h, j);
    datacenter_show_json(h, with_members, j);
}

void admin_health_print_unsafe(const struct health *h, FILE *out)
{
    const char *separator = "";

    for (unsigned i = 0; i < h->count; i++) {
        if (!h->finding[i].unsafe)
            continue;
        fprintf(out, "%s%s", separator, h->finding[i].text);
        separator = "; ";
    }
}

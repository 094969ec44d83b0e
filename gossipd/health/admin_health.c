/* Turns membership and the members' reports into a verdict: see admin_health.h. Runs in gossipd. */
#include "gossipd/health/admin_health.h"

#include "base/log.h"
#include "conf/conf_sizing.h"
#include "core/protocol.h"
#include "gossipd/groups.h"

#include <stdio.h>
#include <string.h>

#define OUTSIDERS_SHOWN 8
#define NAMES_SHOWN     3
#define NAMES_TEXT      (NAMES_SHOWN * (LIMIT_NAME + 2) + 32)

enum { SAFE = false, UNSAFE = true };

__attribute__((format(printf, 4, 5))) static void
add_finding(struct health *h, enum health_verdict verdict, bool unsafe, const char *format, ...)
{
    if (verdict > h->verdict)
        h->verdict = verdict;
    h->safe_to_stop = h->safe_to_stop && !unsafe;
    if (h->count == HEALTH_FINDINGS)
        return;

    struct health_finding *f = &h->finding[h->count++];

    f->verdict = verdict;
    f->unsafe = unsafe;
    FORMAT_ARGUMENTS(f->text, sizeof f->text, format);
}

/* ---- lists of names ---- */

struct names {
    unsigned count;
    const char *name[NAMES_SHOWN];
    char text[NAMES_TEXT];
};

static void names_add(struct names *n, const char *name)
{
    if (n->count < NAMES_SHOWN)
        n->name[n->count] = name;
    n->count++;
}

/* "a", "a and b", "a, b and c", "a, b, c and 4 more". */
static const char *names_text(struct names *n)
{
    size_t len = 0;

    for (unsigned i = 0; i < n->count && i < NAMES_SHOWN; i++) {
        const char *separator = i + 1 == n->count ? " and " : ", ";

        len += (size_t)snprintf(n->text + len, sizeof n->text - len, "%s%.*s",
                                i == 0 ? "" : separator, LIMIT_NAME - 1, n->name[i]);
    }
    if (n->count > NAMES_SHOWN)
        snprintf(n->text + len, sizeof n->text - len, " and %u more", n->count - NAMES_SHOWN);
    return n->text;
}

/* A reason that applies to the named members, if there are any. */
static void add_members(struct health *h, struct names *n, const char *singular, const char *plural)
{
    if (n->count > 0)
        add_finding(h, HEALTH_DEGRADED, UNSAFE, "%s %s", names_text(n),
                    n->count == 1 ? singular : plural);
}

/* ---- members ---- */

static bool is_up(const struct member *m)
{
    return m->state < MEMBER_FAULTY;
}

static bool can_report(const struct gossipd *g, const struct member *m)
{
    return m->protocol >= PROTOCOL_REPORT && g->members.row[0].m.protocol >= PROTOCOL_REPORT;
}

static void collect_reports(struct gossipd *g, const struct report_poll *poll, struct health *h)
{
    const struct ring_view *v = &h->view;

    admin_report_local(g, v, &h->index, &h->own);
    for (uint16_t i = 0; i < v->member_count; i++) {
        const struct member *m = &v->members[i];

        h->members += m->state != MEMBER_LEFT;
        h->members_up += is_up(m);
        if (report_is_expected(m))
            h->group_report[i] = i == v->self ? &h->own : admin_report_of(poll, &m->id);
        if (!is_up(m))
            continue;
        h->report[i] = h->group_report[i];
        for (uint16_t k = 0; h->report[i] != NULL && k < v->member_count; k++)
            h->hints_for[k] += h->report[i]->hints_for[k];
    }
}

static void check_members(const struct gossipd *g, struct health *h)
{
    struct names down = {0}, suspect = {0}, silent = {0}, other_ring = {0};

    for (uint16_t i = 0; i < h->view.member_count; i++) {
        const struct member *m = &h->view.members[i];

        if (m->state == MEMBER_FAULTY)
            names_add(&down, m->name);
        else if (m->state == MEMBER_SUSPECT)
            names_add(&suspect, m->name);
        else if (m->state == MEMBER_ALIVE && h->report[i] == NULL && can_report(g, m))
            names_add(&silent, m->name);
        else if (h->report[i] != NULL && h->report[i]->epoch != h->view.epoch)
            names_add(&other_ring, m->name);
    }
    add_members(h, &down, "is down", "are down");
    add_members(h, &suspect, "is suspected to be down", "are suspected to be down");
    add_members(h, &silent, "does not answer", "do not answer");
    add_members(h, &other_ring, "has a different ring epoch", "have a different ring epoch");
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
    };

    for (size_t k = 0; k < sizeof kinds / sizeof kinds[0]; k++) {
        struct names names = {0};

        for (uint16_t i = 0; i < h->view.member_count; i++)
            if (h->report[i] != NULL && (h->report[i]->problems & kinds[k].problem) != 0)
                names_add(&names, h->view.members[i].name);
        add_members(h, &names, kinds[k].singular, kinds[k].plural);
    }
}

/* A restart may be the cure, so a failed reload does not hold up a rolling restart. */
static void check_reloads(const struct gossipd *g, struct health *h)
{
    const char *error = admin_report_reload_error(g);
    struct names others = {0};

    if (error[0] != 0)
        add_finding(h, HEALTH_DEGRADED, SAFE, "the last reload of %s failed: %s", g->conf.node.name,
                    error);
    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (i != h->view.self && h->report[i] != NULL &&
            (h->report[i]->problems & REPORT_RELOAD_FAILED) != 0)
            names_add(&others, h->view.members[i].name);
    if (others.count > 0)
        add_finding(h, HEALTH_DEGRADED, SAFE,
                    "the last reload of %s failed: clockwise health there says why",
                    names_text(&others));
}

static void check_refusals(struct health *h)
{
    struct names names = {0};

    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->report[i] != NULL && (h->report[i]->problems & REPORT_REFUSED) != 0)
            names_add(&names, h->view.members[i].name);
    if (names.count > 0)
        add_finding(h, HEALTH_OK, SAFE,
                    "in the last hour, %s refused commands that Redis would run, and an "
                    "application may hide that: the log there names the client and the remedy",
                    names_text(&names));
}

/* Nodes that run, but refuse every request until they are joined. Each is named, for the operator's
 * next command. */
static void check_outsiders(const struct gossipd *g, struct health *h)
{
    unsigned count = 0;

    for (uint16_t i = 1; i < g->members.count; i++) {
        const struct member *m = &g->members.row[i].m;

        if (!is_up(m) || ring_find(&h->view, &m->id) != RING_NO_OWNER)
            continue;
        if (++count <= OUTSIDERS_SHOWN)
            add_finding(h, HEALTH_OK, SAFE,
                        "%s runs outside the ring and serves no keys. To add it: clockwise cluster "
                        "join %s, then plan and commit",
                        m->name, m->name);
    }
    if (count > OUTSIDERS_SHOWN)
        add_finding(h, HEALTH_OK, SAFE, "%u more outside the ring: see clockwise cluster status",
                    count - OUTSIDERS_SHOWN);
}

/* Has no other finding explained why the links to this member are down? */
static bool seems_well(const struct gossipd *g, const struct health *h, uint16_t member)
{
    const struct member *m = &h->view.members[member];
    const struct report *r = h->report[member];

    if (m->state != MEMBER_ALIVE)
        return false;
    return r != NULL ? !report_explains_lost_links(r) : !can_report(g, m);
}

static void check_links(const struct gossipd *g, struct health *h)
{
    struct names sources = {0}, targets = {0}, connecting = {0};
    bool is_source[LIMIT_MEMBERS] = {false};

    for (uint16_t to = 0; to < h->view.member_count; to++) {
        bool is_target = false;

        for (uint16_t i = 0; seems_well(g, h, to) && i < h->view.member_count; i++)
            if (h->report[i] != NULL && seems_well(g, h, i) &&
                report_cannot_reach(h->report[i], to))
                is_target = is_source[i] = true;
        if (is_target)
            names_add(&targets, h->view.members[to].name);
    }
    for (uint16_t i = 0; i < h->view.member_count; i++) {
        if (is_source[i])
            names_add(&sources, h->view.members[i].name);
        if (h->report[i] != NULL && (h->report[i]->problems & REPORT_CONNECTING) != 0)
            names_add(&connecting, h->view.members[i].name);
    }
    if (targets.count > 0)
        add_finding(h, HEALTH_DEGRADED, UNSAFE, "%s cannot reach the peer ports of %s",
                    names_text(&sources), names_text(&targets));
    else if (h->safe_to_stop)
        add_members(h, &connecting, "is still connecting to other members",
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
    /* A member answers on its own link. The workers learn of its failure only from PROTOCOL_MUTE on. */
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
        add_finding(h, verdict, UNSAFE, "reads%s fail in %u and writes in %u of %u partitions",
                    keys, a->unreadable, a->unwritable, h->index.partitions);
        return;
    }
    if (a->unavailable < h->index.partitions)
        snprintf(where, sizeof where, " in %u of %u partitions", a->unavailable,
                 h->index.partitions);
    add_finding(h, verdict, UNSAFE, "%s%s fail%s", what, keys, where);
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
            names_add(&targets, h->view.members[i].name);
        if (r == NULL)
            continue;
        hints += r->hints;
        replicas += r->out_of_sync;
        if (r->out_of_sync > 0)
            names_add(&behind, h->view.members[i].name);
    }
    if (replicas > 0)
        add_finding(h, HEALTH_DEGRADED, UNSAFE, "%llu %s out of sync on %s", replicas,
                    replicas == 1 ? "replica is" : "replicas are", names_text(&behind));
    if (hints > 0)
        add_finding(h, HEALTH_DEGRADED, UNSAFE, "%llu %s pending%s%s", hints,
                    hints == 1 ? "hint is" : "hints are", targets.count > 0 ? " for " : "",
                    names_text(&targets));
}

/* Hints do not show every missed write: some were dropped, and an older version does not report its
 * own. In both cases only a completed round of anti-entropy proves that the replicas have caught up. */
static void check_repair(const struct gossipd *g, struct health *h)
{
    struct names old = {0}, unrepaired = {0};
    uint32_t dropped_age_s = REPORT_NEVER;

    for (uint16_t i = 0; i < h->view.member_count; i++) {
        const struct member *m = &h->view.members[i];

        if (h->report[i] != NULL && h->report[i]->dropped_age_s < dropped_age_s)
            dropped_age_s = h->report[i]->dropped_age_s;
        if (h->report[i] == NULL && is_up(m) && !can_report(g, m))
            names_add(&old, m->name);
    }
    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->report[i] != NULL && h->report[i]->repair_age_s >= dropped_age_s)
            names_add(&unrepaired, h->view.members[i].name);
    if (unrepaired.count > 0 && dropped_age_s != REPORT_NEVER)
        add_finding(
            h, HEALTH_DEGRADED, UNSAFE,
            "hints were dropped, and anti-entropy has not repaired all replicas of %s since",
            names_text(&unrepaired));
    if (old.count == 0)
        return;
    add_finding(h, HEALTH_OK, SAFE,
                "the hints and replicas of %s are unknown: health reports need protocol %u",
                names_text(&old), PROTOCOL_REPORT);
    if (unrepaired.count > 0)
        add_finding(h, HEALTH_OK, UNSAFE,
                    "anti-entropy has not yet repaired all replicas of %s since the last restart; "
                    "a round takes about repair_interval",
                    names_text(&unrepaired));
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
        add_finding(h, HEALTH_OK, SAFE, "each key has %u %s, not N=%u: the ring has only %u %s",
                    h->copies, h->copies == 1 ? "copy" : "copies", c->cluster.n, h->copies,
                    h->copies == 1 ? "node" : "nodes");
    if (quorum >= h->copies && (h->members <= h->copies || !c->cluster.sloppy) &&
        !h->view.groups.db0_linearizable)
        add_finding(h, HEALTH_OK, SAFE,
                    "the quorums need every replica: requests fail while a node is stopped");
}

static void check_balance(struct health *h)
{
    char text[CONF_SIZING_TEXT];

    ring_balance_judge(&h->view, &h->balance);
    if (!h->balance.uneven)
        return;
    conf_sizing_describe(&h->view, &h->balance, text);
    add_finding(h, HEALTH_OK, SAFE, "%s", text);
}

/* ---- linearizable databases ---- */

static bool is_several(uint32_t databases)
{
    return (databases & (databases - 1)) != 0;
}

static void check_founding(const struct gossipd *g, struct health *h, uint32_t all)
{
    enum health_verdict verdict =
        h->view.groups.db0_linearizable ? HEALTH_UNAVAILABLE : HEALTH_DEGRADED;
    struct names old = {0};
    char list[GROUP_LIST_TEXT], awaited[WARNING_TEXT];

    for (uint16_t i = 0; i < h->view.member_count; i++) {
        const struct member *m = &h->view.members[i];

        if (m->state != MEMBER_LEFT && m->protocol != 0 && m->protocol < PROTOCOL_GROUPS)
            names_add(&old, m->name);
    }
    h->groups_failing = all;
    admin_group_list(all, list);
    if (old.count > 0) {
        add_finding(
            h, verdict == HEALTH_DEGRADED ? HEALTH_OK : verdict, SAFE,
            "%s will be bootstrapped when %s %s protocol %u: upgrade, or raise protocol_max", list,
            names_text(&old), old.count == 1 ? "speaks" : "speak", PROTOCOL_GROUPS);
        return;
    }
    groups_describe(g, awaited, sizeof awaited);
    if (groups_are_lost(g)) {
        add_finding(h, HEALTH_UNAVAILABLE, UNSAFE, "no member knows %s: %s", list, awaited);
        return;
    }
    h->settling = h->members_up == h->members;
    add_finding(h, verdict, UNSAFE, "%s %s not bootstrapped yet: %s", list,
                is_several(all) ? "are" : "is", awaited);
}

/* A database of which no replica reports counts as in use if any other is, or if it has no replica left. */
static uint32_t databases_in_use(const struct health *h)
{
    uint32_t written = h->view.groups.db0_linearizable, unknown = 0;

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        const struct group_health *gh = &h->groups[db];

        written |= (uint32_t)(gh->written || (gh->best == NULL && gh->stuck)) << db;
        unknown |= (uint32_t)(gh->service != SERVICE_NONE && gh->best == NULL) << db;
    }
    return written != 0 ? written | unknown : 0;
}

static void check_service(struct health *h, enum group_service service, const char *why)
{
    uint32_t databases = 0, used = databases_in_use(h);
    bool passes = service == SERVICE_ELECTING;
    char list[GROUP_LIST_TEXT];

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        databases |= (uint32_t)(h->groups[db].service == service) << db;
    h->groups_failing |= databases;
    h->settling = h->settling || (passes && databases != 0);
    if (databases & used)
        add_finding(h, passes ? HEALTH_DEGRADED : HEALTH_UNAVAILABLE, UNSAFE, "%s %s %s",
                    admin_group_list(databases & used, list),
                    is_several(databases & used) ? "have" : "has", why);
    if (databases & ~used) /* no reason worth naming while real requests fail */
        add_finding(h, h->verdict == HEALTH_UNAVAILABLE ? HEALTH_OK : HEALTH_DEGRADED, UNSAFE,
                    "%s (unused) %s %s", admin_group_list(databases & ~used, list),
                    is_several(databases & ~used) ? "have" : "has", why);
}

static void check_leader_links(struct health *h)
{
    uint32_t cut_off = 0, used = databases_in_use(h);
    char list[GROUP_LIST_TEXT];

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        cut_off |= (uint32_t)h->groups[db].cut_off << db;
    h->groups_failing |= cut_off;
    h->settling = h->settling || cut_off != 0;
    if (cut_off & used)
        add_finding(h, HEALTH_UNAVAILABLE, UNSAFE, "this node is cut off from the leader of %s",
                    admin_group_list(cut_off & used, list));
    else if (cut_off != 0)
        add_finding(h, h->verdict == HEALTH_UNAVAILABLE ? HEALTH_OK : HEALTH_DEGRADED, UNSAFE,
                    "this node is cut off from the leader of %s (unused)",
                    admin_group_list(cut_off, list));
}

/* A commit needs a majority of voters that sync in time. */
static void check_slow_voters(struct health *h)
{
    uint32_t slow = 0;
    char list[GROUP_LIST_TEXT];

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        const struct group_health *gh = &h->groups[db];
        uint32_t fast = gh->present;

        for (const struct group_seat *s = gh->seats; s < gh->seats + gh->seat_count; s++)
            fast -= s->present && !s->listed->learner &&
                    (h->group_report[s->member]->problems & REPORT_DISK_SLOW) != 0;
        slow |= (uint32_t)(fast < gh->present && 2 * fast <= gh->voters) << db;
    }
    slow &= databases_in_use(h) & ~h->groups_failing;
    h->groups_failing |= slow;
    if (slow != 0)
        add_finding(h, HEALTH_UNAVAILABLE, UNSAFE, "writes to %s time out",
                    admin_group_list(slow, list));
}

static void check_restore(struct health *h)
{
    uint32_t loading = 0;
    char list[GROUP_LIST_TEXT];

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        loading |= (uint32_t)(h->groups[db].best != NULL && h->groups[db].best->loading) << db;
    h->groups_failing |= loading;
    if (loading != 0)
        add_finding(
            h, HEALTH_UNAVAILABLE, UNSAFE,
            "the restore of %s is unfinished: if it was interrupted, run clockwise restore again",
            admin_group_list(loading, list));
}

static void check_stuck(struct health *h)
{
    uint32_t stuck = 0;
    char list[GROUP_LIST_TEXT];

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        stuck |= (uint32_t)h->groups[db].stuck << db;
    if (stuck != 0)
        add_finding(h, HEALTH_DEGRADED, UNSAFE,
                    "too few intact voters remain for %s: see clockwise cluster force-recover",
                    admin_group_list(stuck, list));
}

/* Nodes that are down or silent have a finding of their own, so `what` is NULL for them. */
static void check_seats(struct health *h, enum seat_state state, const char *what, bool passes)
{
    bool moves = state == SEAT_JOINING || state == SEAT_LEAVING || state == SEAT_REMOVED;
    const struct group_seat *seen[LIMIT_MEMBERS + 1] = {NULL};
    struct names names = {0};
    char list[GROUP_LIST_TEXT];
    uint32_t databases = 0;

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        const struct group_health *gh = &h->groups[db];

        for (const struct group_seat *s = gh->seats; s < gh->seats + gh->seat_count; s++) {
            if (s->state != state || (moves && gh->service != SERVICE_OK))
                continue;
            databases |= 1u << db;
            seen[s->member == RING_NO_OWNER ? LIMIT_MEMBERS : s->member] = s;
        }
    }
    for (uint16_t i = 0; i <= LIMIT_MEMBERS; i++)
        if (seen[i] != NULL)
            names_add(&names, i < LIMIT_MEMBERS && h->view.members[i].name[0] != 0
                                  ? h->view.members[i].name
                                  : "a former member");
    h->groups_degraded |= databases & ~h->groups_failing;
    if (databases == 0)
        return;
    h->safe_to_stop = false;
    h->settling = h->settling || passes;
    if (what != NULL)
        add_finding(h, HEALTH_DEGRADED, UNSAFE, "%s %s %s on %s", admin_group_list(databases, list),
                    is_several(databases) ? "are" : "is", what, names_text(&names));
}

static void check_voters(struct health *h)
{
    uint32_t fragile = 0;
    char list[GROUP_LIST_TEXT];

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        fragile |= (uint32_t)(h->groups[db].service == SERVICE_OK && h->groups[db].voters < 3)
                   << db;
    fragile &= databases_in_use(h);
    if (fragile != 0)
        add_finding(h, HEALTH_OK, SAFE,
                    "%s %s fewer than 3 voters: requests fail while one of them is stopped",
                    admin_group_list(fragile, list), is_several(fragile) ? "have" : "has");
}

static void check_groups(const struct gossipd *g, struct report_poll *poll, struct health *h)
{
    const struct group_reports reports = {
        .view = &h->view, .index = &h->index, .report = h->group_report};
    uint32_t all = admin_group_all(&h->view);

    if (all != 0 && h->view.groups.founding == 0) {
        check_founding(g, h, all);
        return;
    }
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (all >> db & 1)
            admin_group_assess(&reports, group_of(db), &poll->targets[db], &h->groups[db]);
    check_service(h, SERVICE_NO_MAJORITY, "no majority");
    check_service(h, SERVICE_DAMAGED, "only damaged replicas");
    check_service(h, SERVICE_CUT, "no leader, because the voters cannot reach each other");
    check_service(h, SERVICE_ELECTING, "no leader yet");
    check_leader_links(h);
    check_slow_voters(h);
    check_restore(h);
    check_stuck(h);
    check_seats(h, SEAT_DOWN, NULL, false);
    check_seats(h, SEAT_SILENT, NULL, false);
    check_seats(h, SEAT_BROKEN, "failing to open", false);
    check_seats(h, SEAT_DAMAGED, "damaged", false);
    check_seats(h, SEAT_LOST, "missing", false);
    check_seats(h, SEAT_RESTORED, "without a vote after a restore, a copy or a damaged log", false);
    check_seats(h, SEAT_OPENING, "not open yet", true);
    check_seats(h, SEAT_LAGGING, "lagging", true);
    check_seats(h, SEAT_UNFIT, "unfit to lead (full or slow disk, wrong clock, or shutdown)",
                false);
    check_seats(h, SEAT_JOINING, "still adding a voter", false);
    check_seats(h, SEAT_LEAVING, "still dropping a replica", false);
    check_seats(h, SEAT_REMOVED, "still dropping a voter", false);
    check_voters(h);
}

/* ---- the verdict ---- */

/* Settings have to differ during a rolling configuration change, so they do not hold it up. A silent
 * seed matters only until there is a ring. */
static void add_warning(void *arg, enum warning_kind kind, const char *text)
{
    struct health *h = arg;

    if (kind != WARNING_SEED)
        add_finding(h, HEALTH_DEGRADED, kind == WARNING_SPLIT_BRAIN, "%s", text);
    else if (h->view.epoch == 0)
        add_finding(h, HEALTH_UNAVAILABLE, UNSAFE, "%s", text);
    else
        add_finding(h, HEALTH_OK, SAFE, "%s", text);
}

static void check_ring(struct gossipd *g, struct report_poll *poll, struct health *h)
{
    ring_index_build(&h->view, h->view.n, &h->index);
    collect_reports(g, poll, h);
    if (h->view.self == RING_NO_OWNER) {
        add_finding(h, HEALTH_UNAVAILABLE, UNSAFE,
                    "this node has not joined the ring: run clockwise cluster join %s",
                    g->conf.node.name);
        h->availability.unreadable = h->availability.unwritable = h->index.partitions;
    }
    check_members(g, h);
    check_problems(h);
    check_links(g, h);
    if (h->view.self != RING_NO_OWNER)
        check_quorums(g, h);
    if (ring_change_is_open(&h->view))
        add_finding(h, HEALTH_DEGRADED, UNSAFE, "a ring change is in progress");
    check_replicas(h);
    check_repair(g, h);
    check_copies(g, h);
    check_balance(h);
    if (h->view.self != RING_NO_OWNER)
        check_groups(g, poll, h);
    check_outsiders(g, h);
    check_refusals(h);
}

const struct health *admin_health_assess(struct gossipd *g, struct report_poll *poll)
{
    static struct health h; /* too large for the stack */

    memset(&h, 0, sizeof h);
    h.safe_to_stop = true;
    member_view(&g->members, &h.view);
    groups_fill_view(g, &h.view.groups);
    if (h.view.epoch == 0)
        add_finding(&h, HEALTH_UNAVAILABLE, UNSAFE,
                    "there is no ring yet: this node is waiting for its seeds");
    else
        check_ring(g, poll, &h);
    check_reloads(g, &h);
    warnings_each(g, add_warning, &h);
    return &h;
}

/* ---- output ---- */

void admin_health_print(const struct health *h, FILE *out)
{
    const char *separator = ": ";

    fputs(status_seg_verdict_name(h->verdict), out);
    if (h->verdict == HEALTH_OK)
        fprintf(out, ": %u of %u %s up", h->members_up, h->members,
                h->members == 1 ? "node is" : "nodes are");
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

void admin_health_json(const struct health *h, struct json *j)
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

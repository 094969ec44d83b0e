/* Turns the state of the groups into findings: see admin_health_groups.h. Runs in gossipd. */
#include "gossipd/health/admin_health_groups.h"

#include "gossipd/health/admin_finding.h"
#include "gossipd/health/placement_summary.h"
#include "gossipd/health/recovery_summary.h"
#include "gossipd/health/shard_advice.h"
#include "gossipd/node/groups.h"

#include <inttypes.h>

static bool is_several(uint32_t databases)
{
    return (databases & (databases - 1)) != 0;
}

static void check_bootstrap(const struct gossipd *g, struct health *h, uint32_t all)
{
    enum health_verdict verdict =
        h->view.groups.db0_linearizable ? HEALTH_UNAVAILABLE : HEALTH_DEGRADED;
    char list[GROUP_LIST_TEXT], awaited[WARNING_TEXT];

    h->groups_failing = all;
    admin_group_list(all, list);
    groups_describe(g, awaited, sizeof awaited);
    if (groups_are_lost(g)) {
        admin_finding_add(h, HEALTH_UNAVAILABLE, UNSAFE, "no member knows %s: %s", list, awaited);
        return;
    }
    h->settling = h->members_up == h->members;
    admin_finding_add(h, verdict, UNSAFE, "%s %s not bootstrapped yet: %s", list,
                      is_several(all) ? "are" : "is", awaited);
}

/* A database of which no replica reports counts as in use if any other is, or if it has no replica left. */
uint32_t admin_health_groups_in_use(const struct health *h)
{
    uint32_t written = h->view.groups.db0_linearizable, unknown = 0;

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        const struct group_health *gh = &h->groups[db];
        bool sharded = group_shards(&h->view, db) > 1;

        written |= (uint32_t)(gh->written || sharded || (gh->best == NULL && gh->stuck)) << db;
        unknown |= (uint32_t)(gh->service != SERVICE_NONE && gh->best == NULL) << db;
    }
    return written != 0 ? written | unknown : 0;
}

/* Groups that do not serve for one reason. */
struct failure {
    uint32_t in_use; /* admin_health_groups_in_use() */
    struct group_mask used, unused;
    struct group_mask remote; /* used or not, they fail because of another data centre */
};

static void add_failure(struct health *h, struct failure *f, struct group_id group, bool remote)
{
    struct group_mask *local = f->in_use >> group_database(group) & 1 ? &f->used : &f->unused;

    group_mask_add(remote ? &f->remote : local, group);
    group_mask_add(&h->failing, group);
}

/* Without its database 0, this node is of no use to most clients. */
static enum health_verdict remote_verdict(const struct group_mask *m)
{
    return m->databases & 1 ? HEALTH_UNAVAILABLE : HEALTH_DEGRADED;
}

static const char *has(const struct group_mask *m)
{
    return m->count > 1 ? "have" : "has";
}

/* Leaves out the groups that serve through this node nevertheless. */
static void check_isolated(struct health *h, uint8_t home)
{
    struct group_mask groups = {0};
    char list[GROUP_MASK_TEXT];

    GROUP_FOR_OPEN (group, &h->view) {
        const struct group_health *gh = &h->groups[group.number];

        if (!gh->isolated || (gh->service == SERVICE_OK && !gh->cut_off) ||
            group_place_home(&h->view, group_database(group)) != home)
            continue;
        group_mask_add(&groups, group);
        group_mask_add(&h->failing, group);
    }
    if (groups.count == 0)
        return;
    const char *are = groups.count > 1 ? "are" : "is", *their = groups.count > 1 ? "their" : "its";

    group_mask_text(&groups, &h->view, list);
    if (h->datacenters[home].sum.cut_off)
        admin_finding_add(h, remote_verdict(&groups), SAFE,
                          "%s %s unavailable from here, because %s home %s is cut off", list, are,
                          their, h->view.datacenters[home].name);
    else
        admin_finding_add(h, remote_verdict(&groups), SAFE,
                          "%s %s unavailable from here, because too many of %s voters are cut off",
                          list, are, their);
}

static void check_service(struct health *h, enum group_service service, const char *why)
{
    struct failure f = {.in_use = admin_health_groups_in_use(h)};
    bool passes = service == SERVICE_ELECTING;
    char list[GROUP_MASK_TEXT];

    GROUP_FOR_OPEN (group, &h->view)
        if (h->groups[group.number].service == service && !group_mask_has(&h->failing, group))
            add_failure(h, &f, group, h->groups[group.number].remote);
    h->settling = h->settling || (passes && f.used.count + f.unused.count + f.remote.count > 0);
    if (f.remote.count > 0)
        admin_finding_add(h, passes ? HEALTH_DEGRADED : remote_verdict(&f.remote), passes,
                          "%s %s %s", group_mask_text(&f.remote, &h->view, list), has(&f.remote),
                          why);
    if (f.used.count > 0)
        admin_finding_add(h, passes ? HEALTH_DEGRADED : HEALTH_UNAVAILABLE, UNSAFE, "%s %s %s",
                          group_mask_text(&f.used, &h->view, list), has(&f.used), why);
    if (f.unused.count > 0) /* no reason worth naming while real requests fail */
        admin_finding_add(h, h->verdict == HEALTH_UNAVAILABLE ? HEALTH_OK : HEALTH_DEGRADED, UNSAFE,
                          "%s (unused) %s %s", group_mask_text(&f.unused, &h->view, list),
                          has(&f.unused), why);
}

static void check_leader_links(struct health *h)
{
    struct failure f = {.in_use = admin_health_groups_in_use(h)};
    char list[GROUP_MASK_TEXT];

    GROUP_FOR_OPEN (group, &h->view) {
        const struct group_health *gh = &h->groups[group.number];

        if (gh->cut_off && !group_mask_has(&h->failing, group))
            add_failure(h, &f, group, datacenter_is_remote(&h->view, gh->leader));
    }
    h->settling = h->settling || f.used.count + f.unused.count + f.remote.count > 0;
    if (f.remote.count > 0)
        admin_finding_add(h, remote_verdict(&f.remote), SAFE,
                          "this node is cut off from the remote leader of %s",
                          group_mask_text(&f.remote, &h->view, list));
    if (f.used.count > 0)
        admin_finding_add(h, HEALTH_UNAVAILABLE, UNSAFE,
                          "this node is cut off from the leader of %s",
                          group_mask_text(&f.used, &h->view, list));
    else if (f.unused.count > 0)
        admin_finding_add(h, h->verdict == HEALTH_UNAVAILABLE ? HEALTH_OK : HEALTH_DEGRADED, UNSAFE,
                          "this node is cut off from the leader of %s (unused)",
                          group_mask_text(&f.unused, &h->view, list));
}

/* A commit needs a majority of voters that sync in time. */
static bool is_slow(const struct health *h, const struct group_health *gh)
{
    uint32_t fast = gh->present;

    for (const struct group_seat *s = gh->seats; s < gh->seats + gh->seat_count; s++)
        fast -= s->present && !s->listed->learner &&
                (h->group_report[s->member]->problems & REPORT_DISK_SLOW) != 0;
    return fast < gh->present && 2 * fast <= gh->voters;
}

static void check_slow_voters(struct health *h)
{
    struct failure f = {.in_use = admin_health_groups_in_use(h)};
    char list[GROUP_MASK_TEXT];

    GROUP_FOR_OPEN (group, &h->view)
        if ((f.in_use >> group_database(group) & 1) && !group_mask_has(&h->failing, group) &&
            is_slow(h, &h->groups[group.number]))
            add_failure(h, &f, group, h->groups[group.number].remote);
    if (f.remote.count > 0)
        admin_finding_add(h, remote_verdict(&f.remote), SAFE, "writes to %s time out",
                          group_mask_text(&f.remote, &h->view, list));
    if (f.used.count > 0)
        admin_finding_add(h, HEALTH_UNAVAILABLE, UNSAFE, "writes to %s time out",
                          group_mask_text(&f.used, &h->view, list));
}

static void check_restore(struct health *h)
{
    enum health_verdict verdict = HEALTH_DEGRADED;
    uint32_t loading = 0;
    char list[GROUP_LIST_TEXT];

    GROUP_FOR_OPEN (group, &h->view) {
        const struct group_status *best = h->groups[group.number].best;

        if (best == NULL || !best->loading)
            continue;
        loading |= 1u << group_database(group);
        group_mask_add(&h->failing, group);
        if (!best->selective || group_database(group) == 0)
            verdict = HEALTH_UNAVAILABLE;
    }
    for (uint16_t i = 0; i < h->view.member_count; i++)
        loading |= h->report[i] != NULL && h->report[i]->problems & REPORT_RESTORING;
    for (const struct ring_gate *g = h->view.gates; g < h->view.gates + RING_GATES; g++) {
        loading |= g->restores ? g->databases : 0;
        verdict = g->restores ? HEALTH_UNAVAILABLE : verdict;
    }
    if (loading != 0)
        admin_finding_add(h, verdict, UNSAFE,
                          "the restore of %s is unfinished: if it was interrupted, run clockwise "
                          "restore again, or with --abort",
                          admin_group_list(loading, list));
}

static void check_stuck(struct health *h)
{
    struct group_mask stuck = {0};
    char list[GROUP_MASK_TEXT];

    GROUP_FOR_OPEN (group, &h->view)
        if (h->groups[group.number].stuck)
            group_mask_add(&stuck, group);
    if (stuck.count > 0)
        admin_finding_add(
            h, HEALTH_DEGRADED, UNSAFE,
            "too few intact voters remain for %s: see clockwise cluster force-recover%s",
            group_mask_text(&stuck, &h->view, list),
            h->view.member_count == 1 ? ". After damage, run clockwise salvage first" : "");
}

/* Nodes that are down or silent have a finding of their own, so `what` is NULL for them. check_remote_voters()
 * decides whether a fault in another data centre makes it unsafe to stop a node. */
static void check_seats(struct health *h, enum seat_state state, const char *what, bool passes)
{
    bool moves = state == SEAT_JOINING || state == SEAT_LEAVING || state == SEAT_REMOVED;
    bool seen[LIMIT_MEMBERS + 1] = {false}, unsafe = moves;
    struct group_mask groups = {0};
    struct names names = {0};
    char list[GROUP_MASK_TEXT];

    GROUP_FOR_OPEN (group, &h->view) {
        const struct group_health *gh = &h->groups[group.number];

        for (const struct group_seat *s = gh->seats; s < gh->seats + gh->seat_count; s++) {
            if (s->state != state || (moves && gh->service != SERVICE_OK))
                continue;
            group_mask_add(&groups, group);
            unsafe = unsafe || !admin_group_seat_is_remote(&h->view, s);
            seen[s->member == RING_NO_OWNER ? LIMIT_MEMBERS : s->member] = true;
        }
    }
    if (groups.count == 0)
        return;
    for (uint16_t i = 0; i <= LIMIT_MEMBERS; i++)
        if (seen[i])
            admin_finding_name(&names, i < LIMIT_MEMBERS && h->view.members[i].name[0] != 0
                                           ? h->view.members[i].name
                                           : "a former member");
    h->groups_degraded |= groups.databases & ~h->groups_failing;
    h->safe_to_stop = h->safe_to_stop && !unsafe;
    h->settling = h->settling || passes;
    if (what != NULL)
        admin_finding_add(h, HEALTH_DEGRADED, unsafe, "%s %s %s on %s",
                          group_mask_text(&groups, &h->view, list), groups.count > 1 ? "are" : "is",
                          what, admin_finding_names(&names));
}

static void check_superseded(struct health *h)
{
    struct names names = {0};
    char list[GROUP_LIST_TEXT];
    uint32_t databases = 0;

    for (uint16_t i = 0; i < ring_node_count(&h->view); i++) {
        if (h->group_report[i] == NULL || h->group_report[i]->superseded == 0)
            continue;
        databases |= h->group_report[i]->superseded;
        admin_finding_name(&names, h->view.members[i].name);
    }
    if (databases != 0)
        admin_finding_add(
            h, HEALTH_OK, SAFE,
            "a failover has left a superseded copy of %s on %s: see clockwise cluster superseded",
            admin_group_list(databases, list), admin_finding_names(&names));
}

static void check_remote_voters(struct health *h)
{
    struct group_mask groups = {0};
    char list[GROUP_MASK_TEXT];

    GROUP_FOR_OPEN (group, &h->view)
        if (h->groups[group.number].needs_local)
            group_mask_add(&groups, group);
    if (groups.count > 0)
        admin_finding_add(
            h, HEALTH_DEGRADED, UNSAFE, "%s %s every voter in this data centre for a majority",
            group_mask_text(&groups, &h->view, list), groups.count > 1 ? "need" : "needs");
}

static void check_placement(struct health *h)
{
    uint32_t reduced = 0;
    char list[GROUP_LIST_TEXT];

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (h->view.placement[db].survive == RING_SURVIVE_DATACENTER &&
            placement_summary_state(h, db) == PLACEMENT_REDUCED)
            reduced |= 1u << db;
    if (reduced != 0)
        admin_finding_add(
            h, HEALTH_OK, SAFE,
            "%s cannot fail over to another data centre: that needs three active ones",
            admin_group_list(reduced, list));
}

/* Only a note: an operator may want it so, and an upgrade must not change the verdict. */
static void check_second_copies(struct health *h, uint8_t home)
{
    const struct ring_view *v = &h->view;
    uint32_t alone = 0;
    uint8_t other = 0;
    char list[GROUP_LIST_TEXT];

    while (other < datacenter_count(v) &&
           (other == home || !datacenter_serves(&v->datacenters[other])))
        other++;
    for (uint32_t db = 0; other < datacenter_count(v) && db < LIMIT_DATABASES; db++)
        if (group_place_home(v, db) == home && v->placement[db].survive == RING_SURVIVE_ZONE &&
            (v->placement[db].replicas_in & ~(1u << home)) == 0)
            alone |= 1u << db;
    alone &= admin_health_groups_in_use(h);
    if (alone != 0)
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "%s %s no copy outside data centre %s: run clockwise database place %d "
                          "--home %s --survive zone --replicas-in %s%s",
                          admin_group_list(alone, list), is_several(alone) ? "have" : "has",
                          v->datacenters[home].name, __builtin_ctz(alone),
                          v->datacenters[home].name, v->datacenters[other].name,
                          is_several(alone) ? " (likewise for the others)" : "");
}

static void check_voters(struct health *h)
{
    uint32_t fragile = 0;
    char list[GROUP_LIST_TEXT];

    GROUP_FOR_OPEN (group, &h->view) {
        const struct group_health *gh = &h->groups[group.number];

        fragile |= (uint32_t)(gh->service == SERVICE_OK && gh->voters < 3) << group_database(group);
    }
    fragile &= admin_health_groups_in_use(h);
    if (fragile != 0)
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "%s %s fewer than 3 voters: requests fail while one of them is stopped",
                          admin_group_list(fragile, list), is_several(fragile) ? "have" : "has");
}

/* The shard that keeps them in doubt has a finding of its own, which decides the verdict. */
static void check_in_doubt(struct health *h)
{
    struct group_mask groups = {0};
    char list[GROUP_MASK_TEXT];
    uint64_t count = 0;

    GROUP_FOR_OPEN (group, &h->view) {
        const struct group_status *best = h->groups[group.number].best;

        if (best == NULL || best->in_doubt == 0)
            continue;
        group_mask_add(&groups, group);
        count += best->in_doubt;
    }
    if (count > 0)
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "%s %s %" PRIu64 " prepared %s in doubt, whose keys fail with TRYAGAIN: "
                          "start a majority of every shard, or see clockwise cluster force-recover",
                          group_mask_text(&groups, &h->view, list), has(&groups), count,
                          count == 1 ? "transaction" : "transactions");
}

void admin_health_groups_prepare(struct health *h)
{
    /* The members that hold a shard learn of a new map first. */
    for (uint16_t i = 0; i < ring_node_count(&h->view); i++)
        for (uint32_t db = 0; h->group_report[i] != NULL && db < LIMIT_DATABASES; db++) {
            struct ring_shards reported = h->group_report[i]->replicas[db].shards;

            if (reported.bits <= h->view.shards[db].announced_bits &&
                reported.failover == h->view.shards[db].failover) {
                reported.announced_bits = h->view.shards[db].announced_bits;
                ring_shards_merge(&h->view.shards[db], reported);
            }
        }
    GROUP_FOR_ANNOUNCED (group, &h->view)
        h->groups[group.number] = (struct group_health){0};
}

void admin_health_groups_check(const struct gossipd *g, struct report_poll *poll, struct health *h)
{
    const struct group_reports reports = {
        .view = &h->view, .index = &h->index, .report = h->group_report, .contact = h->contact};
    uint32_t all = admin_group_all(&h->view);

    if (all != 0 && h->view.groups.founding == 0) {
        check_bootstrap(g, h, all);
        return;
    }
    GROUP_FOR_ANNOUNCED (group, &h->view)
        admin_group_assess(&reports, group, &poll->targets[group.number], &h->groups[group.number]);
    GROUP_FOR_OPEN (group, &h->view)
        h->shards_moving +=
            h->groups[group.number].moving && group_shards(&h->view, group_database(group)) > 1;
    for (uint8_t home = 0; h->view.remote_datacenters > 0 && home < datacenter_count(&h->view);
         home++)
        check_isolated(h, home);
    check_service(h, SERVICE_NO_MAJORITY, "no majority");
    check_service(h, SERVICE_DAMAGED, "only damaged replicas: see clockwise salvage --help");
    check_service(h, SERVICE_CUT, "no leader, because the voters cannot reach each other");
    check_service(h, SERVICE_ELECTING, "no leader yet");
    check_leader_links(h);
    check_slow_voters(h);
    check_restore(h);
    h->groups_failing = h->failing.databases;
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
    check_superseded(h);
    check_remote_voters(h);
    check_voters(h);
    check_placement(h);
    for (uint8_t home = 0; home < datacenter_count(&h->view); home++)
        check_second_copies(h, home);
    check_in_doubt(h);
    recovery_summary_check(h);
    shard_advice_check(h, poll->names_keys);
}

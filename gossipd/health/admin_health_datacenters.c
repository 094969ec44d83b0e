/* Turns the state of the data centres into findings: see admin_health_datacenters.h. Runs in gossipd. */
#include "gossipd/health/admin_health_datacenters.h"

#include "base/number.h"
#include "base/table.h"
#include "core/member/member_datacenter.h"
#include "gossipd/health/admin_finding.h"
#include "gossipd/health/loss.h"

#include <string.h>

#define PROGRESS_TEXT 64

static void add_report(struct datacenter_report *sum, const struct datacenter_report *r)
{
    sum->lag_ms = max_u64(sum->lag_ms, r->lag_ms);
    sum->sync_age_ms = max_u64(sum->sync_age_ms, r->sync_age_ms);
    sum->objects += r->objects;
    sum->bytes += r->bytes;
    sum->lag_unknown |= r->lag_unknown;
    sum->overflowed |= r->overflowed;
    sum->counting |= r->counting;
    sum->suspends_tombstones |= r->suspends_tombstones;
}

/* It also covers the nodes that send no report. */
static void add_loss(struct health *h, uint8_t dc)
{
    struct datacenter_report *sum = &h->datacenters[dc].sum;

    if (h->view.groups.db0_linearizable || ring_protocol(&h->view) == 0)
        return;
    struct loss loss = loss_by_lag(h, 0, 0, dc);

    sum->lag_ms = max_u64(sum->lag_ms, loss.lag_ms);
    sum->lag_unknown |= loss.kind == LOSS_UNKNOWN;
}

void admin_health_datacenters_sum(struct health *h, const struct datacenter_stats *own)
{
    const struct ring_view *v = &h->view;

    for (uint8_t dc = 0; dc < datacenter_count(v); dc++)
        h->datacenters[dc] =
            (struct datacenter_health){.nodes = own[dc].nodes,
                                       .nodes_up = own[dc].nodes_up,
                                       .sum.cut_off = h->own.datacenters[dc].cut_off};
    for (uint16_t i = 0; i < ring_node_count(v); i++) {
        const struct report *r = h->report[i];
        struct datacenter_health *its = &h->datacenters[v->members[i].site];

        if (r == NULL)
            continue;
        its->vnodes += r->vnodes;
        its->vnodes_done += r->vnodes_done;
        for (uint8_t dc = 1; !datacenter_is_remote(v, i) && dc < datacenter_count(v); dc++)
            add_report(&h->datacenters[dc].sum, &r->datacenters[dc]);
    }
    for (uint8_t dc = 1; dc < datacenter_count(v); dc++)
        add_loss(h, dc);
}

bool admin_health_datacenters_answers(const struct health *h, uint8_t dc)
{
    for (uint16_t i = 0; i < ring_node_count(&h->view); i++)
        if (h->view.members[i].site == dc && h->group_report[i] != NULL)
            return true;
    return false;
}

bool admin_health_datacenters_has_voter(const struct health *h, struct group_id group, uint8_t dc)
{
    const struct group_health *gh = &h->groups[group.number];

    for (const struct group_seat *seat = gh->seats; seat < gh->seats + gh->seat_count; seat++)
        if (seat->listed != NULL && !seat->listed->learner && seat->member != RING_NO_OWNER &&
            h->view.members[seat->member].site == dc)
            return true;
    return false;
}

/* " (3 of 24 replicas are in sync)", or "". */
static const char *progress_text(const struct health *h, uint8_t dc, char out[PROGRESS_TEXT])
{
    const struct datacenter_health *d = &h->datacenters[dc];
    bool joins = h->view.datacenters[dc].state == DATACENTER_JOINING;

    out[0] = 0;
    if (d->vnodes > 0 && datacenter_stats_is_changing(&h->view.datacenters[dc]))
        snprintf(out, PROGRESS_TEXT, " (%u of %u replicas are %s)", d->vnodes_done, d->vnodes,
                 joins ? "in sync" : "handed over");
    return out;
}

/* ---- this data centre ---- */

void admin_health_datacenters_check_own(struct health *h)
{
    const struct ring_datacenter *d = &h->view.datacenters[0];
    bool only_groups = h->view.groups.db0_linearizable;
    char progress[PROGRESS_TEXT];

    if (datacenter_serves(d))
        return;
    if (!only_groups || !datacenter_stats_is_changing(d))
        h->availability.unreadable = h->availability.unwritable = h->index.partitions;
    progress_text(h, 0, progress);
    if (d->state == DATACENTER_WAITING)
        admin_finding_add(h, HEALTH_UNAVAILABLE, UNSAFE,
                          "data centre %s has not joined the cluster: on a node of the cluster, "
                          "run clockwise cluster join-datacenter %s, then plan and commit",
                          d->name, d->name);
    else if (d->state >= DATACENTER_LEFT)
        admin_finding_add(h, HEALTH_UNAVAILABLE, SAFE,
                          "data centre %s %s the cluster: shut down its nodes", d->name,
                          d->state == DATACENTER_LEFT ? "has left" : "was removed from");
    else if (only_groups)
        admin_finding_add(h, HEALTH_DEGRADED, UNSAFE, "data centre %s is %s", d->name,
                          d->state == DATACENTER_JOINING ? "joining" : "leaving");
    else if (d->state == DATACENTER_JOINING)
        admin_finding_add(h, HEALTH_UNAVAILABLE, UNSAFE,
                          "data centre %s is joining%s, and serves database 0 only when it has all "
                          "the data",
                          d->name, progress);
    else
        admin_finding_add(h, HEALTH_UNAVAILABLE, UNSAFE,
                          "data centre %s is leaving%s, and no longer serves database 0: move its "
                          "clients to another one",
                          d->name, progress);
}

#define STOP_WAITING "clockwise cluster stop-waiting"

static bool is_holding(const struct health *h)
{
    return h->view.hold.databases != 0 || ring_holds_catalog(&h->view);
}

static bool holds_own_database(const struct health *h)
{
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (((h->view.hold.databases & h->groups_failing) >> db & 1) &&
            group_place_home(&h->view, db) == 0)
            return true;
    return false;
}

void admin_health_datacenters_check_hold(struct health *h)
{
    const struct ring_view *v = &h->view;
    char time[TABLE_NUMBER], list[GROUP_LIST_TEXT], limit[GROUP_LIST_TEXT + 128];
    struct names silent = {0};

    if (!is_holding(h))
        return;
    bool fails = holds_own_database(h);
    enum health_verdict verdict = fails ? HEALTH_UNAVAILABLE : HEALTH_DEGRADED;

    for (uint8_t dc = 1; dc < datacenter_count(v); dc++)
        if (h->failover_wait.datacenters >> dc & 1)
            admin_finding_name(&silent, v->datacenters[dc].name);
    number_duration(time, h->failover_wait.remaining_ms);
    if (h->failover_wait.unlimited != 0)
        snprintf(limit, sizeof limit, "without a limit for %s",
                 admin_group_list(h->failover_wait.unlimited, list));
    else if (h->failover_wait.remaining_ms == 0)
        snprintf(limit, sizeof limit, "without a limit for its users");
    else
        snprintf(limit, sizeof limit, "for at most %s more (failover_check_timeout)", time);
    if (silent.count > 0)
        admin_finding_add(h, verdict, fails,
                          "this node has restarted, and waits for %s to say whether a failover has "
                          "superseded its databases, %s. If you are sure that there was no "
                          "failover, run: " STOP_WAITING,
                          admin_finding_names(&silent), limit);
    else
        admin_finding_add(h, verdict, fails,
                          "this node has restarted, and waits for the failovers or users that it "
                          "has missed, %s. To serve the superseded data anyway, and lose its new "
                          "writes later, run: " STOP_WAITING,
                          limit);
    h->settling |= silent.count == 0;
}

void admin_health_datacenters_json_hold(const struct health *h, struct json *j)
{
    if (!is_holding(h))
        return;
    json_object(j, "failover_check");
    json_array(j, "waiting_for");
    for (uint8_t dc = 1; dc < datacenter_count(&h->view); dc++)
        if (h->failover_wait.datacenters >> dc & 1)
            json_text(j, NULL, h->view.datacenters[dc].name);
    json_end(j);
    json_number(j, "remaining_ms", h->failover_wait.remaining_ms);
    admin_health_json_databases(j, "databases_without_limit", h->failover_wait.unlimited);
    json_text(j, "command", STOP_WAITING);
    json_end(j);
}

/* ---- the others ---- */

static void add_nodes(struct health *h, uint8_t dc, struct names *n, const char *singular,
                      const char *plural)
{
    if (n->count > 0)
        admin_finding_add(h, HEALTH_DEGRADED, SAFE, "%s in %s %s", admin_finding_names(n),
                          h->view.datacenters[dc].name, n->count == 1 ? singular : plural);
}

static void check_nodes(struct health *h, uint8_t dc)
{
    const struct ring_datacenter *d = &h->view.datacenters[dc];
    struct names down = {0}, silent = {0}, unreachable = {0}, troubled = {0};

    for (uint16_t i = d->first; i < d->first + d->count; i++) {
        const struct member *m = &h->view.members[i];
        const struct report *r = h->report[i];

        if (m->state == MEMBER_LEFT)
            continue;
        if (m->state == MEMBER_FAULTY)
            admin_finding_name(&down, m->name);
        else if (r == NULL)
            admin_finding_name(&silent, m->name);
        else if (report_explains_lost_links(r) ||
                 (r->problems & (REPORT_DISK_FULL | REPORT_DISK_SLOW | REPORT_DISK_UNREADABLE |
                                 REPORT_DEGRADED)) != 0)
            admin_finding_name(&troubled, m->name);
        else if (report_cannot_reach(&h->own, i))
            admin_finding_name(&unreachable, m->name);
    }
    add_nodes(h, dc, &down, "is down", "are down");
    add_nodes(h, dc, &silent, "does not answer", "do not answer");
    add_nodes(h, dc, &troubled, "does not serve fully: clockwise health there says why",
              "do not serve fully: clockwise health there says why");
    add_nodes(h, dc, &unreachable, "cannot be reached on its peer ports",
              "cannot be reached on their peer ports");
}

/* Their writes do not arrive there, although those of this node do. */
static void check_cut_neighbours(struct health *h, uint8_t dc)
{
    struct names cut = {0};

    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->report[i] != NULL && h->report[i]->datacenters[dc].cut_off)
            admin_finding_name(&cut, h->view.members[i].name);
    if (cut.count > 0)
        admin_finding_add(h, HEALTH_DEGRADED, SAFE, "%s cannot reach data centre %s",
                          admin_finding_names(&cut), h->view.datacenters[dc].name);
}

static void check_shipping(struct health *h, uint8_t dc)
{
    const struct datacenter_report *sum = &h->datacenters[dc].sum;
    const char *name = h->view.datacenters[dc].name;
    char lag[TABLE_NUMBER], bytes[TABLE_NUMBER];

    number_duration(lag, sum->lag_ms);
    if (sum->lag_unknown && health_is_joined(h) && datacenter_serves(&h->view.datacenters[0]) &&
        datacenter_serves(&h->view.datacenters[dc]))
        admin_finding_add(
            h, HEALTH_DEGRADED, SAFE,
            "%s may lack writes of any age, until anti-entropy has compared every node with it",
            name);
    if (sum->overflowed)
        admin_finding_add(h, HEALTH_DEGRADED, SAFE,
                          "%s lags by %s, and anti-entropy has to carry the backlog, which has "
                          "exceeded hint_age or hint_bytes",
                          name, lag);
    else if (sum->lag_ms >= HEALTH_LAG_MS && (sum->bytes > 0 || sum->counting))
        admin_finding_add(h, HEALTH_DEGRADED, SAFE, "%s lags by %s, with a backlog of %s%s", name,
                          lag, sum->counting ? "at least " : "", number_bytes(bytes, sum->bytes));
    else if (sum->lag_ms >= HEALTH_LAG_MS && !sum->lag_unknown)
        admin_finding_add(h, HEALTH_DEGRADED, SAFE, "%s may lack writes of the last %s", name, lag);
}

static void check_tombstones(struct health *h, uint8_t dc)
{
    const struct datacenter_report *sum = &h->datacenters[dc].sum;
    char since[TABLE_NUMBER];

    if (sum->suspends_tombstones)
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "tombstone removal is suspended since %s, until anti-entropy has reached "
                          "all replicas in %s: deleted keys keep their disk space",
                          number_time(since, health_last_sync_ms(h, dc)),
                          h->view.datacenters[dc].name);
}

static void check_datacenter(struct health *h, uint8_t dc)
{
    const struct ring_datacenter *d = &h->view.datacenters[dc];
    bool cut_off = h->datacenters[dc].sum.cut_off;
    char progress[PROGRESS_TEXT];

    if (cut_off) {
        admin_finding_add(h, HEALTH_DEGRADED, SAFE, "data centre %s is cut off", d->name);
    } else {
        check_nodes(h, dc);
        check_cut_neighbours(h, dc);
    }
    /* clockwise wait returns when the change is complete, as after a ring change. A cut stops it for any time. */
    if (datacenter_stats_is_changing(d))
        admin_finding_add(h, HEALTH_DEGRADED, cut_off ? SAFE : UNSAFE, "data centre %s is %s%s",
                          d->name, d->state == DATACENTER_JOINING ? "joining" : "leaving",
                          progress_text(h, dc, progress));
    check_shipping(h, dc);
    check_tombstones(h, dc);
}

void admin_health_datacenters_check_others(struct health *h)
{
    for (uint8_t dc = 1; dc < datacenter_count(&h->view); dc++)
        check_datacenter(h, dc);
}

/* ---- those that wait to be joined ---- */

/* The list also has the data centres that are gone. A node that this one has not heard itself is known only by name. */
static bool is_waiting(const struct membership *m, const struct member_row *row)
{
    const struct datacenter_list *list = &m->datacenters.list;

    if (row->m.state == MEMBER_LEFT || !member_is_remote(m, row) ||
        member_in_any_ring(m, &row->m.id))
        return false;
    if (row->told.datacenter != 0)
        return row->told.added && datacenter_list_find(list, row->told.datacenter) == NULL;
    for (const struct datacenter_entry *e = list->entry; e < list->entry + list->count; e++)
        if (strcmp(e->name, row->m.datacenter) == 0)
            return false;
    return true;
}

/* NULL if there are too many. */
static struct datacenter_waiting *find_waiting(struct health *h, const char *name, bool add)
{
    for (uint32_t i = 0; i < h->waiting_count; i++)
        if (strcmp(h->waiting[i].name, name) == 0)
            return &h->waiting[i];
    if (!add || h->waiting_count == HEALTH_WAITING)
        return NULL;
    memcpy(h->waiting[h->waiting_count].name, name, LIMIT_NAME);
    return &h->waiting[h->waiting_count++];
}

bool admin_health_datacenters_is_wiped(const struct health *h, uint8_t dc)
{
    for (uint32_t i = 0; i < h->waiting_count; i++)
        if (strcmp(h->waiting[i].name, h->view.datacenters[dc].name) == 0)
            return !admin_health_datacenters_answers(h, dc);
    return false;
}

static void note_waiting(struct health *h, const char *name)
{
    uint8_t dc = datacenter_find_name(&h->view, name);

    if (dc != DATACENTER_NONE && admin_health_datacenters_is_wiped(h, dc))
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "data centre %s has restarted without its data. To rebuild it, commit "
                          "force-remove-datacenter, and then join-datacenter",
                          name);
    else
        admin_finding_add(h, HEALTH_OK, SAFE,
                          "data centre %s waits to be joined and serves no keys. To add it: "
                          "clockwise cluster join-datacenter %s, then plan and commit",
                          name, name);
}

void admin_health_datacenters_check_waiting(const struct membership *m, struct health *h)
{
    if (!datacenter_serves(&h->view.datacenters[0]))
        return;
    /* Those that are up come first: a data centre without any is not shown. */
    for (int up = 1; up >= 0; up--)
        for (const struct member_row *row = m->row + 1; row < m->row + m->count; row++) {
            if ((row->m.state < MEMBER_FAULTY) != up || !is_waiting(m, row))
                continue;
            struct datacenter_waiting *w = find_waiting(h, row->m.datacenter, up);

            if (w == NULL)
                continue;
            w->nodes++;
            w->nodes_up += up;
        }
    for (const struct datacenter_waiting *w = h->waiting; w < h->waiting + h->waiting_count; w++)
        note_waiting(h, w->name);
}

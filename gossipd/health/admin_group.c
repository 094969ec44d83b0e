/* Judges the groups: see admin_group.h. Runs in gossipd. */
#include "gossipd/health/admin_group.h"

#include "core/linearizable/group/group_place.h"
#include "core/linearizable/raft/raft_msg.h"

#include <stdio.h>

/* ---- judging ---- */

const struct group_status *admin_group_replica(const struct group_reports *r, uint16_t member,
                                               struct group_id group)
{
    const struct report *report = member != RING_NO_OWNER ? r->report[member] : NULL;

    return report != NULL && report_replica(report, group)->state >= GROUP_FOLLOWER
               ? report_replica(report, group)
               : NULL;
}

bool admin_group_is_ahead(const struct group_status *a, const struct group_status *b)
{
    if (a->shards.failover != b->shards.failover)
        return a->shards.failover > b->shards.failover;
    if (a->era != b->era)
        return a->era > b->era;
    return a->last_term != b->last_term ? a->last_term > b->last_term
                                        : a->last_index > b->last_index;
}

/* A leader's log may end before that of a follower which reported later. */
static bool is_better(const struct group_status *a, const struct group_status *b)
{
    bool a_leads = a->state == GROUP_LEADER, b_leads = b->state == GROUP_LEADER;

    if (a->shards.failover == b->shards.failover && a->era == b->era &&
        a->last_term == b->last_term && a_leads != b_leads)
        return a_leads;
    if (admin_group_is_ahead(a, b) || admin_group_is_ahead(b, a))
        return admin_group_is_ahead(a, b);
    /* A replica that is cut off from an idle leader has the whole log, but knows no leader. */
    return node_id_is_zero(&b->leader) && !node_id_is_zero(&a->leader) && a->term >= b->term;
}

static void find_best(const struct group_reports *r, struct group_id group, struct group_health *h)
{
    for (uint16_t i = 0; i < ring_node_count(r->view); i++) {
        const struct group_status *s = admin_group_replica(r, i, group);

        if (s == NULL || s->member_count == 0)
            continue;
        h->written = h->written || s->written;
        h->requests_per_ks += report_requests_per_ks(r->report[i], group);
        if (h->best == NULL || is_better(s, h->best))
            h->best = s;
    }
}

static struct group_seat *seat_of(struct group_health *h, const struct ring_view *v,
                                  const struct node_id *node)
{
    for (uint32_t i = 0; i < h->seat_count; i++)
        if (node_id_equal(&h->seats[i].node, node))
            return &h->seats[i];
    h->seats[h->seat_count] =
        (struct group_seat){.node = *node, .member = ring_find_anywhere(v, node)};
    return &h->seats[h->seat_count++];
}

static bool is_in_cut_off_datacenter(const struct group_reports *r, uint16_t member)
{
    const struct report *own = r->view->self != RING_NO_OWNER ? r->report[r->view->self] : NULL;

    return own != NULL && own->datacenters[r->view->members[member].site].cut_off;
}

/* Gossip takes longer than the links to notice a cut. */
static bool is_down(const struct group_reports *r, uint16_t member)
{
    return r->view->members[member].state == MEMBER_FAULTY ||
           (r->report[member] == NULL && is_in_cut_off_datacenter(r, member));
}

static enum seat_state judge_replica(const struct group_health *h, const struct group_seat *seat,
                                     const struct group_status *s, uint64_t target)
{
    bool follows = h->best != NULL && h->best->state == GROUP_LEADER && s != h->best;

    if (s->condition & RAFT_DAMAGED)
        return SEAT_DAMAGED;
    if (!seat->wanted || (seat->non_voting && !seat->listed->learner))
        return SEAT_LEAVING;
    if (seat->listed->learner && !seat->non_voting)
        return SEAT_JOINING;
    if ((s->condition & RAFT_REPLAYING) || (follows && seat->listed->synced < target))
        return SEAT_LAGGING;
    return s->condition & RAFT_UNFIT ? SEAT_UNFIT : SEAT_OK;
}

static enum seat_state judge_seat(const struct group_reports *r, struct group_id group,
                                  const struct group_health *h, const struct group_seat *seat,
                                  uint64_t target)
{
    if (seat->member == RING_NO_OWNER || r->view->members[seat->member].state == MEMBER_LEFT)
        return SEAT_REMOVED;
    if (is_down(r, seat->member))
        return SEAT_DOWN;
    if (r->report[seat->member] == NULL)
        return SEAT_SILENT;

    const struct group_status *s = report_replica(r->report[seat->member], group);

    if (s->state == GROUP_OPENING || s->state == GROUP_BROKEN)
        return s->state == GROUP_OPENING ? SEAT_OPENING : SEAT_BROKEN;
    if (seat->listed == NULL)
        return SEAT_JOINING;
    if (seat->present)
        return judge_replica(h, seat, s, target);
    return s->member_count > 0 ? SEAT_RESTORED : SEAT_LOST;
}

static bool is_voter(const struct group_seat *seat)
{
    return seat->listed != NULL && !seat->listed->learner;
}

static bool is_moving(const struct group_seat *seat)
{
    if (seat->wanted && seat->listed != NULL)
        return seat->non_voting != (seat->listed->learner != 0);
    return true;
}

static void fill_seats(const struct group_reports *r, struct group_id group, uint64_t target,
                       struct group_health *h)
{
    uint16_t wanted[LIMIT_REPLICAS + LIMIT_DATACENTERS];
    uint32_t voters = group_place(r->view, r->index, group, wanted);
    uint32_t count = voters + group_place_learners(r->view, r->index, group, wanted + voters);

    for (uint32_t i = 0; i < count; i++) {
        struct group_seat *seat = seat_of(h, r->view, &r->view->members[wanted[i]].id);

        seat->wanted = true;
        seat->non_voting = i >= voters;
    }
    for (uint32_t i = 0; h->best != NULL && i < h->best->member_count; i++)
        seat_of(h, r->view, &h->best->members[i].node)->listed = &h->best->members[i];
    for (uint32_t i = 0; i < h->seat_count; i++) {
        struct group_seat *seat = &h->seats[i];
        const struct group_status *s = admin_group_replica(r, seat->member, group);

        seat->present = s != NULL && seat->listed != NULL && s->voter == seat->listed->voter;
        seat->state = judge_seat(r, group, h, seat, target);
        h->moving = h->moving || (h->best != NULL && is_moving(seat));
        h->voters += is_voter(seat);
        h->present += is_voter(seat) && seat->present;
    }
}

bool admin_group_linked(const struct group_reports *r, uint16_t a, uint16_t b)
{
    return (r->report[a] == NULL || !report_cannot_reach(r->report[a], b)) &&
           (r->report[b] == NULL || !report_cannot_reach(r->report[b], a));
}

static bool is_linked_with_majority(const struct group_reports *r, const struct group_health *h,
                                    uint16_t member)
{
    uint32_t linked = 0;

    for (const struct group_seat *s = h->seats; s < h->seats + h->seat_count; s++)
        linked += is_voter(s) &&
                  (s->member == member || (s->present && admin_group_linked(r, member, s->member)));
    return 2 * linked > h->voters;
}

/* A leader that has failed, or that has lost its majority, is about to be replaced. That is not this
 * node's fault. */
static bool is_cut_off(const struct group_reports *r, const struct group_health *h)
{
    if (h->service != SERVICE_OK || h->leader == RING_NO_OWNER || r->view->self == RING_NO_OWNER)
        return false;
    /* A broken link stops the leader's report too. Its followers have reported after that link failed. */
    if (r->report[h->leader] == NULL)
        return r->contact != NULL && r->contact[h->leader] == WORKER_PEER_SILENT &&
               is_linked_with_majority(r, h, h->leader);
    return !report_explains_lost_links(r->report[h->leader]) &&
           !admin_group_linked(r, r->view->self, h->leader) &&
           is_linked_with_majority(r, h, h->leader);
}

/* Is there a running voter with usable rows that reaches a majority? */
static enum group_service judge_election(const struct group_reports *r,
                                         const struct group_health *h)
{
    enum group_service service = SERVICE_DAMAGED;

    for (const struct group_seat *a = h->seats; a < h->seats + h->seat_count; a++) {
        if (!is_voter(a) || !a->present || a->state == SEAT_DAMAGED)
            continue;
        if (is_linked_with_majority(r, h, a->member))
            return SERVICE_ELECTING;
        service = SERVICE_CUT;
    }
    return service;
}

static enum group_service judge_service(const struct group_reports *r, struct group_health *h)
{
    uint32_t unreported = 0;

    if (h->best == NULL || h->fenced)
        return SERVICE_NO_MAJORITY;
    for (const struct group_seat *s = h->seats; s < h->seats + h->seat_count; s++)
        unreported +=
            is_voter(s) && !s->present && (s->state == SEAT_SILENT || s->state == SEAT_REMOVED);

    /* A leader or its followers may be ones that send no report. */
    uint16_t leader = ring_find_anywhere(r->view, &h->best->leader);
    bool serves = h->best->serving ||
                  (leader != RING_NO_OWNER && r->report[leader] == NULL && !is_down(r, leader));

    if (serves && 2 * (h->present + unreported) > h->voters) {
        h->leader = leader;
        return SERVICE_OK;
    }
    return 2 * h->present > h->voters ? judge_election(r, h) : SERVICE_NO_MAJORITY;
}

/* If no replica reports, any node that sends no report may have one. The database may still be in another data centre
 * than its placement says. */
static bool may_regain_majority(const struct group_reports *r, const struct group_health *h)
{
    const struct ring_view *v = r->view;
    uint32_t lost = 0, empty = 0;

    for (uint8_t dc = 1; dc < datacenter_count(v); dc++)
        if (v->datacenters[dc].epoch == 0)
            return true;
    for (uint16_t i = 0; (h->best == NULL || h->fenced) && i < ring_node_count(v); i++)
        if (r->report[i] == NULL &&
            (report_is_expected(&v->members[i]) || (datacenter_is_remote(v, i) && is_down(r, i))))
            return true;

    for (const struct group_seat *s = h->seats; s < h->seats + h->seat_count; s++) {
        bool gone = s->state == SEAT_REMOVED &&
                    (s->member == RING_NO_OWNER || !v->members[s->member].lingers);

        lost += is_voter(s) && (s->state == SEAT_LOST || s->state == SEAT_RESTORED || gone);
        empty += s->state == SEAT_JOINING;
    }
    if (h->fenced)
        return false;
    return h->best != NULL ? 2 * (h->voters - lost) > h->voters : empty < h->seat_count;
}

static bool is_any_datacenter_cut_off(const struct group_reports *r)
{
    for (uint16_t i = r->view->member_count; i < ring_node_count(r->view); i++)
        if (is_in_cut_off_datacenter(r, i))
            return true;
    return false;
}

/* Without a report of the configuration, the voters are assumed to be the wanted ones. If all of these are empty, the
 * group has not arrived from its former home. */
static void judge_datacenters(const struct group_reports *r, struct group_health *h)
{
    uint32_t voters = 0, remote = 0, cut_off = 0, remote_missing = 0, local_missing = 0, empty = 0;

    for (const struct group_seat *s = h->seats; s < h->seats + h->seat_count; s++) {
        if (h->best != NULL ? !is_voter(s) : s->non_voting)
            continue;
        voters++;
        empty += s->state == SEAT_JOINING;
        if (!admin_group_seat_is_remote(r->view, s)) {
            local_missing += !s->present;
            continue;
        }
        remote++;
        remote_missing += !s->present || s->state == SEAT_LAGGING || s->state == SEAT_DAMAGED;
        cut_off += is_in_cut_off_datacenter(r, s->member);
    }
    /* Without any seat, the ring of its home is not known yet. */
    h->remote = (remote > 0 || voters == 0) && local_missing == 0;
    h->isolated = (cut_off > 0 && 2 * cut_off >= voters) ||
                  (h->best == NULL && empty == voters && is_any_datacenter_cut_off(r));
    h->needs_local = remote < voters && remote_missing > 0 && !h->isolated &&
                     2 * (voters - remote_missing - 1) <= voters;
}

void admin_group_assess(const struct group_reports *r, struct group_id group, uint64_t *target,
                        struct group_health *out)
{
    *out = (struct group_health){.leader = RING_NO_OWNER};
    find_best(r, group, out);
    out->fenced = out->best != NULL &&
                  out->best->shards.failover < r->view->shards[group_database(group)].failover;
    if (out->best != NULL && out->best->serving && (*target == 0 || *target > out->best->commit))
        *target = out->best->commit;
    fill_seats(r, group, *target, out);
    out->service = judge_service(r, out);
    out->cut_off = is_cut_off(r, out);
    if (r->view->remote_datacenters > 0)
        judge_datacenters(r, out);
    out->stuck = out->service == SERVICE_DAMAGED ||
                 (out->service == SERVICE_NO_MAJORITY && !may_regain_majority(r, out));
}

/* ---- words ---- */

uint32_t admin_group_all(const struct ring_view *v)
{
    uint32_t all = 0;

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        all |= (uint32_t)group_exists(&v->groups, db) << db;
    return all;
}

const char *admin_group_numbers(uint32_t databases, char out[GROUP_LIST_TEXT])
{
    size_t len = 0;

    out[0] = 0;
    for (uint32_t last = 0; last < LIMIT_DATABASES; last++) {
        uint32_t first = last;

        if (!(databases >> first & 1))
            continue;
        while (databases >> (last + 1) & 1)
            last++;
        len +=
            (size_t)snprintf(out + len, GROUP_LIST_TEXT - len, "%s%u", len > 0 ? "," : "", first);
        if (last > first)
            len += (size_t)snprintf(out + len, GROUP_LIST_TEXT - len, "-%u", last);
    }
    return out;
}

const char *admin_group_list(uint32_t databases, char out[GROUP_LIST_TEXT])
{
    char numbers[GROUP_LIST_TEXT];

    snprintf(out, GROUP_LIST_TEXT, "database%s %.48s", databases & (databases - 1) ? "s" : "",
             admin_group_numbers(databases, numbers));
    return out;
}

const char *admin_group_seat_text(enum seat_state state)
{
    static const char *const names[SEAT_COUNT] = {
        [SEAT_OK] = "ok",           [SEAT_DOWN] = "down",         [SEAT_REMOVED] = "removed",
        [SEAT_SILENT] = "silent",   [SEAT_OPENING] = "opening",   [SEAT_BROKEN] = "broken",
        [SEAT_LOST] = "lost",       [SEAT_RESTORED] = "restored", [SEAT_JOINING] = "joining",
        [SEAT_DAMAGED] = "damaged", [SEAT_LAGGING] = "lagging",   [SEAT_UNFIT] = "unfit",
        [SEAT_LEAVING] = "leaving"};

    return names[state];
}

bool admin_group_is_degraded(const struct group_health *h)
{
    for (uint32_t i = 0; h->service == SERVICE_OK && i < h->seat_count; i++)
        if (h->seats[i].state != SEAT_OK)
            return true;
    return false;
}

const char *admin_group_state_text(const struct group_health *h)
{
    static const char *const names[SERVICE_COUNT] = {
        [SERVICE_NONE] = "none",         [SERVICE_OK] = "ok",
        [SERVICE_ELECTING] = "electing", [SERVICE_CUT] = "disconnected",
        [SERVICE_DAMAGED] = "damaged",   [SERVICE_NO_MAJORITY] = "no majority"};

    if (h->isolated && h->service != SERVICE_OK)
        return "cut off";
    return admin_group_is_degraded(h) ? "degraded" : names[h->service];
}

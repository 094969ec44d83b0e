/* Judges whether this node holds its replicas: see holding.h. Runs in gossipd. */
#include "gossipd/health/holding.h"

#include "base/log.h"

#include <inttypes.h>
#include <stdio.h>

/* The groups in which this node has no caught-up replica, by cause. */
struct gaps {
    struct group_mask lost;     /* it should have one already */
    struct group_mask arriving; /* it has yet to receive or open one */
    struct group_mask lagging;
    struct group_mask burdened; /* a node that has left still counts towards the majority */
};

/* Stores the reason. Returns false, the result of the check. */
__attribute__((format(printf, 2, 3))) static bool lack(struct holding *s, const char *format, ...)
{
    FORMAT_ARGUMENTS(s->lacks, sizeof s->lacks, format);
    return false;
}

static bool has_none(struct holding *s, const struct health *h, const struct group_mask *groups,
                     const char *reason)
{
    char list[GROUP_MASK_TEXT];

    return groups->count == 0 || lack(s, "%s %s", reason, group_mask_text(groups, &h->view, list));
}

static void add_own_seat(struct gaps *gaps, struct group_id group, const struct group_seat *seat)
{
    if (seat->state == SEAT_LAGGING)
        group_mask_add(&gaps->lagging, group);
    else if (seat->state == SEAT_JOINING || seat->state == SEAT_OPENING)
        group_mask_add(&gaps->arriving, group);
    else if (seat->state != SEAT_OK && seat->state != SEAT_UNFIT && seat->state != SEAT_LEAVING)
        group_mask_add(&gaps->lost, group);
}

static void find_gaps(const struct health *h, struct gaps *gaps)
{
    GROUP_FOR_OPEN (group, &h->view) {
        const struct group_health *gh = &h->groups[group.number];
        bool is_burdened = false;

        for (const struct group_seat *s = gh->seats; s < gh->seats + gh->seat_count; s++) {
            if (s->member == h->view.self)
                add_own_seat(gaps, group, s);
            is_burdened |= s->state == SEAT_REMOVED && !admin_group_seat_is_remote(&h->view, s);
        }
        /* Only a leader can drop a voter. */
        if (is_burdened && gh->service == SERVICE_OK)
            group_mask_add(&gaps->burdened, group);
    }
}

/* A node with an empty disk sees no gap in the groups and shards that it has not heard of. */
static bool knows_groups(struct holding *s, const struct health *h)
{
    if (admin_group_all(&h->view) != 0 && h->view.groups.founding == 0)
        return lack(s, "this node does not know the linearizable databases yet");
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        const struct group_status *best = h->groups[group_of(db).number].best;

        if (best != NULL && best->shards.failover >= h->view.shards[db].failover &&
            best->shards.bits > h->view.shards[db].bits)
            return lack(s, "this node does not know the shards of database %" PRIu32 " yet", db);
    }
    return true;
}

/* The groups follow a ring change later, so a node that joins may not be wanted in any yet. */
static bool is_joining(const struct ring_view *v)
{
    bool owns = false, will_own = false;

    for (uint32_t p = 0; p < 1u << v->q_bits; p++) {
        owns |= v->owner[p] == v->self;
        will_own |= v->next[p] == v->self;
    }
    return will_own && !owns;
}

static bool holds_vnodes(struct holding *s, const struct health *h)
{
    bool is_changing = ring_change_is_open(&h->view);

    if (h->own.out_of_sync == 0) {
        if (!is_changing)
            s->held_epoch = h->view.epoch;
        return true;
    }
    if (s->has_held && (is_changing || s->held_epoch != h->view.epoch))
        return true;
    return lack(s, "%" PRIu32 " of this node's replicas of database 0 %s out of sync",
                h->own.out_of_sync, h->own.out_of_sync == 1 ? "is" : "are");
}

static bool holds_replicas(struct holding *s, const struct health *h, const struct gaps *gaps)
{
    if (!has_none(s, h, &gaps->lost, "this node has no intact replica with a vote of") ||
        !holds_vnodes(s, h))
        return false;
    if (s->has_held)
        return true;
    if (is_joining(&h->view))
        return lack(s, "this node is still joining the ring");
    return knows_groups(s, h) &&
           has_none(s, h, &gaps->arriving, "this node is still receiving or opening") &&
           has_none(s, h, &gaps->burdened, "a former member still has a vote in");
}

/* Does each of the first `end` members report, unless it is known to be `absent` or worse? */
static bool all_report(const struct health *h, uint16_t end, enum member_state absent)
{
    for (uint16_t i = 0; i < end; i++)
        if (h->report[i] == NULL && h->view.members[i].state < absent)
            return false;
    return true;
}

static bool is_repaired(const struct health *h)
{
    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->report[i] != NULL && h->report[i]->dropped_age_s != REPORT_NEVER &&
            h->own.repair_age_s >= h->report[i]->dropped_age_s)
            return false;
    return true;
}

static bool has_all_voters_for_users(const struct health *h)
{
    const struct catalog_status *c = &h->catalog.status;

    return ring_protocol(&h->view) == 0 ||
           (h->catalog.is_published && c->era > 0 && c->voters_up == c->voter_count);
}

/* May succeed without settling the matter. It is then asked again. */
static bool catch_up(struct holding *s, const struct health *h, const struct gaps *gaps)
{
    if (!has_none(s, h, &gaps->lagging, "this node lags behind in"))
        return false;
    if (h->hints_for[h->view.self] > 0)
        return lack(s, "other nodes hold %" PRIu64 " hints for this node",
                    h->hints_for[h->view.self]);
    /* The rest needs every member. An orchestrator stops no node while one of them is missing. */
    if (!all_report(h, h->view.member_count, MEMBER_LEFT))
        return all_report(h, h->view.member_count, MEMBER_SUSPECT) ||
               lack(s, "a member has not reported what this node has missed");
    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->report[i] != NULL && (h->report[i]->problems & REPORT_STARTING) != 0)
            return true; /* it is not ready either, and may not have counted its hints */
    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->report[i] != NULL && h->report[i]->handovers > 0)
            return lack(s, "%s has yet to hand over the writes that it holds as a fallback",
                        h->view.members[i].name);
    s->is_repaired = s->is_repaired || is_repaired(h);
    if (!s->is_repaired)
        return lack(s, "hints were dropped, and anti-entropy has not repaired this node since");
    if (all_report(h, ring_node_count(&h->view), MEMBER_LEFT) && !has_all_voters_for_users(h))
        return lack(s, "the users and function libraries do not have all their voters yet");
    s->has_caught_up = true;
    return true;
}

void holding_update(struct holding *s, const struct health *h, bool ready)
{
    struct gaps gaps = {0};

    s->lacks[0] = 0;
    s->has_caught_up = s->has_caught_up && ready;
    if (!health_is_joined(h)) {
        *s = (struct holding){0};
        lack(s, "this node has not joined a ring");
        return;
    }
    find_gaps(h, &gaps);
    /* What a node sees while it is cut off may be outdated, so that earns it no trust. */
    s->has_held = holds_replicas(s, h, &gaps) && (s->has_held || ready);
    if (!s->has_held)
        s->has_caught_up = false;
    else if (!s->has_caught_up)
        catch_up(s, h, &gaps);
}

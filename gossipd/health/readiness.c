/* Judges readiness: see readiness.h. Runs in gossipd. */
#include "gossipd/health/readiness.h"

#include "core/member/member_split.h"
#include "gossipd/health/admin_health_groups.h"
#include "gossipd/node/gossipd.h"

/* A bit for each database with a leader that refuses writes. That lasts only if no other voter can take over. */
static uint32_t with_full_leader(const struct health *h)
{
    uint32_t databases = 0;

    GROUP_FOR_OPEN (group, &h->view) {
        const struct group_health *gh = &h->groups[group.number];
        const struct report *report =
            gh->best != NULL && gh->leader < h->view.member_count ? h->report[gh->leader] : NULL;

        if (report != NULL && report->problems & REPORT_DISK_FULL)
            databases |= 1u << group_database(group);
    }
    return databases;
}

/* A bit for each linearizable database that has failed beyond its grace period. */
static uint32_t update_failing(struct readiness *r, const struct health *h, uint64_t now_us)
{
    uint32_t failing = 0, failing_now = h->groups_failing | with_full_leader(h);

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        if (!(failing_now >> db & 1))
            r->grace_until_us[db] = UINT64_MAX;
        else if (r->grace_until_us[db] == UINT64_MAX)
            r->grace_until_us[db] = now_us + READINESS_GRACE_US;
        failing |= (uint32_t)(now_us >= r->grace_until_us[db]) << db;
    }
    return failing;
}

static bool fails_remotely(const struct health *h, const struct group_health *gh)
{
    return gh->isolated || (gh->cut_off ? datacenter_is_remote(&h->view, gh->leader) : gh->remote);
}

/* Do other local nodes reach a remote voter that this one misses? */
static bool misses_remote_voter(const struct health *h, const struct group_health *gh)
{
    for (const struct group_seat *s = gh->seats; s < gh->seats + gh->seat_count; s++)
        if (!s->non_voting && s->member != RING_NO_OWNER &&
            datacenter_is_remote(&h->view, s->member) &&
            h->view.members[s->member].degraded == DEGRADED_LINK)
            return true;
    return false;
}

/* Voters that do not report, and are not known to have exited, may serve beyond a network partition. */
static bool may_serve_elsewhere(const struct health *h, const struct group_health *gh)
{
    uint32_t unknown = 0;

    for (const struct group_seat *s = gh->seats; s < gh->seats + gh->seat_count; s++) {
        if ((s->state != SEAT_DOWN && s->state != SEAT_SILENT) || s->non_voting ||
            h->contact[s->member] == WORKER_PEER_EXITED)
            continue;
        if (gh->best != NULL && node_id_equal(&gh->best->leader, &s->node))
            return true;
        unknown++;
    }
    return gh->cut_off || 2 * unknown > (gh->best != NULL ? gh->voters : gh->seat_count);
}

static bool has_available_keys(const struct health *h)
{
    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->report[i] != NULL && h->report[i]->keys > 0)
            return true;
    return false;
}

static bool is_restored_selectively(const struct group_health *gh)
{
    return gh->best != NULL && gh->best->loading && gh->best->selective;
}

/* Does database 0 fail only because of restore --db 0? */
static bool is_database_0_excused(const struct health *h)
{
    bool loads = false;

    GROUP_FOR_OPEN (group, &h->view) {
        if (group_database(group) != 0 || !group_mask_has(&h->failing, group))
            continue;
        if (!is_restored_selectively(&h->groups[group.number]))
            return false;
        loads = true;
    }
    return loads;
}

static bool are_excused(const struct health *h, uint32_t failing)
{
    uint32_t in_use = admin_health_groups_in_use(h);
    bool serves_some = has_available_keys(h), fails_locally = false;

    GROUP_FOR_OPEN (group, &h->view) {
        const struct group_health *gh = &h->groups[group.number];
        uint32_t database = 1u << group_database(group);

        if (!(in_use & database))
            continue;
        if (!(failing & database) || !group_mask_has(&h->failing, group))
            serves_some = true;
        else if (is_restored_selectively(gh))
            fails_locally |= group_database(group) == 0;
        else if (gh->best != NULL && gh->best->loading)
            return false; /* clients must stay away from a cluster that is being restored */
        else if (!fails_remotely(h, gh)) {
            if (may_serve_elsewhere(h, gh))
                return false;
            fails_locally = true;
        } else if (misses_remote_voter(h, gh)) {
            return false;
        }
    }
    return serves_some || !fails_locally;
}

void readiness_update(struct readiness *r, const struct health *h, uint64_t now_us)
{
    /* A node that has left still serves, but exits in a few seconds. */
    if (!health_is_joined(h) || ring_is_degraded(&h->view, h->view.self) ||
        h->view.members[h->view.self].state == MEMBER_LEFT) {
        *r = (struct readiness){0};
        return;
    }
    uint32_t failing = update_failing(r, h, now_us);

    if (!h->view.groups.db0_linearizable)
        failing |= h->availability.unreadable > 0 || h->availability.unwritable > 0 ||
                   !datacenter_serves(&h->view.datacenters[0]);
    r->databases = (admin_group_all(&h->view) | 1) & ~failing;
    r->ready =
        (r->databases & 1 || is_database_0_excused(h)) &&
        (h->view.groups.founding != 0 ? are_excused(h, failing) : h->verdict <= HEALTH_DEGRADED);
    for (const struct ring_gate *g = h->view.gates; g < h->view.gates + RING_GATES; g++)
        r->databases &= g->restores ? ~g->databases : UINT32_MAX;
}

bool readiness_is_opening_alone(const struct gossipd *g, const struct health *h)
{
    uint64_t open = 0;

    if (g->members.count > 1 || !member_ring_is_standalone(&g->members.ring) ||
        g->members.ring.datacenter.added || g->groups->bootstrap.job_error != 0 ||
        h->own.problems & REPORT_DISK_FULL)
        return false;
    if (!health_is_joined(h) || h->own.problems & REPORT_STARTING)
        return true;
    /* After a copy or a power cut, antientropyd must first declare the vnodes in sync. */
    for (uint32_t i = 0; i < g->conf.node.workers; i++)
        open += counter_get(&g->watch.workers[i].body->counters, CTR_store_vnodes);
    if (h->own.in_sync < open && !h->view.groups.db0_linearizable)
        return true;
    if (h->view.groups.founding == 0)
        return h->settling;
    GROUP_FOR_OPEN (group, &h->view)
        if (report_replica(&h->own, group)->state <= GROUP_OPENING ||
            h->groups[group.number].service == SERVICE_ELECTING)
            return true;
    return false;
}

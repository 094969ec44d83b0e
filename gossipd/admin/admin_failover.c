/* Plans and commits failovers: see admin_failover.h. Runs in gossipd. */
#include "gossipd/admin/admin_failover.h"

#include "base/check.h"
#include "base/log.h"
#include "core/linearizable/group/group_failover.h"
#include "core/linearizable/group/group_name.h"
#include "core/member/member_datacenter.h"
#include "gossipd/health/admin_health_datacenters.h"
#include "gossipd/health/loss.h"
#include "gossipd/node/shards.h"

#define DCS_TEXT     ((size_t)LIMIT_DATACENTERS * LIMIT_NAME)
#define COMMAND_TEXT (DCS_TEXT + LIMIT_NAME + 96)

#define REFUSE(out, ...) (fprintf(out, "refused: " __VA_ARGS__), false)

#define FOR_DATABASES(db, mask)                                                                    \
    for (uint32_t db = 0; (db) < LIMIT_DATABASES; (db)++)                                          \
        if ((mask) >> (db)&1)

static const char *dc_names(const struct ring_view *v, uint8_t dcs, char out[DCS_TEXT])
{
    size_t len = 0;

    out[0] = 0;
    for (uint8_t dc = 0; dc < datacenter_count(v); dc++)
        if (dcs >> dc & 1)
            len += (size_t)snprintf(out + len, DCS_TEXT - len, "%s%s", len > 0 ? "," : "",
                                    v->datacenters[dc].name);
    return out;
}

/* ---- the plan ---- */

/* Without a report of the group's present members, any data centre may have them. */
static bool may_have_voters(const struct health *h, struct group_id group, uint8_t dc)
{
    const struct group_health *gh = &h->groups[group.number];

    return admin_health_datacenters_has_voter(h, group, dc) || gh->best == NULL || gh->fenced ||
           h->view.datacenters[dc].epoch == 0;
}

/* A data centre that is cut off looks like one that is destroyed, but goes on serving. */
static void find_silent(const struct health *h, uint32_t databases, struct failover_plan *p)
{
    for (uint8_t dc = 1; dc < datacenter_count(&h->view); dc++) {
        if (admin_health_datacenters_answers(h, dc))
            continue;
        GROUP_FOR_OPEN (g, &h->view)
            if ((databases >> group_database(g) & 1) && admin_group_is_lost(&h->groups[g.number]) &&
                may_have_voters(h, g, dc)) {
                p->databases |= 1u << group_database(g);
                p->silent |= (uint8_t)(1u << dc);
            }
    }
}

static const char *first_silent(const struct ring_view *v, const struct failover_plan *p)
{
    ASSERT(p->silent != 0);
    return v->datacenters[__builtin_ctz(p->silent)].name;
}

static bool refuse_needless(const struct health *h, uint32_t db, FILE *out)
{
    uint8_t home = h->view.placement[db].home;
    const char *name = h->view.datacenters[home].name;

    GROUP_FOR_OPEN (g, &h->view)
        if (group_database(g) == db && admin_group_is_lost(&h->groups[g.number]))
            return REFUSE(out,
                          "database %u has lost its majority in a data centre that still answers. "
                          "Start its nodes, or run clockwise cluster force-recover %u without 'to'",
                          db, db);
    if (admin_health_datacenters_answers(h, home))
        return REFUSE(out,
                      "%s, the home of database %u, answers. Move the database with clockwise "
                      "database place, which loses no write",
                      name, db);
    return REFUSE(out,
                  "database %u does not need %s for a majority, or its nodes are not yet known to "
                  "be down: see clockwise cluster status",
                  db, name);
}

bool admin_failover_plan(const struct health *h, uint32_t databases, bool named, const char *to,
                         struct failover_plan *p, FILE *out)
{
    const struct ring_view *v = &h->view;
    char list[GROUP_LIST_TEXT];

    *p = (struct failover_plan){.home = to != NULL ? datacenter_find_name(v, to) : 0};
    if (p->home == DATACENTER_NONE)
        return REFUSE(out, "the cluster has no data centre '%s'", to);
    find_silent(h, databases, p);
    if (to != NULL && p->databases != databases)
        return refuse_needless(h, (uint32_t)__builtin_ctz(databases & ~p->databases), out);
    if (p->databases != 0 && !named)
        return REFUSE(out,
                      "data centre %s does not answer, and may still serve %s. To fail a "
                      "database over, name it: force-recover DB. If the data "
                      "centre is destroyed, first run clockwise cluster force-remove-datacenter %s",
                      first_silent(v, p), admin_group_list(p->databases, list), first_silent(v, p));
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        p->id[db] = v->shards[db].failover;
    FOR_DATABASES (db, p->databases)
        if ((p->id[db] = group_failover_next(v, db, p->home)) == 0)
            return REFUSE(out, "database %u has used all %u failovers", db, GROUP_FAILOVERS_MOST);
    return true;
}

/* A bit for each data centre. An empty replica is no copy. */
static uint8_t dcs_with_copy(const struct health *h, struct group_id group)
{
    const struct group_reports r = {
        .view = &h->view, .index = &h->index, .report = h->group_report};
    uint8_t dcs = 0;

    for (uint16_t i = 0; i < ring_node_count(&h->view); i++) {
        const struct group_status *s = admin_group_replica(&r, i, group);

        if (s != NULL && admin_group_can_recover(&h->view, group, s) && s->member_count > 0)
            dcs |= (uint8_t)(1u << h->view.members[i].site);
    }
    return dcs;
}

/* The name of a node there that should have a replica, but is down; or NULL. */
static const char *down_member(const struct health *h, struct group_id group, uint8_t dc)
{
    const struct group_health *gh = &h->groups[group.number];

    for (const struct group_seat *seat = gh->seats; seat < gh->seats + gh->seat_count; seat++)
        if (seat->state == SEAT_DOWN && seat->member != RING_NO_OWNER &&
            h->view.members[seat->member].site == dc)
            return h->view.members[seat->member].name;
    return NULL;
}

bool admin_failover_check(const struct health *h, const struct failover_plan *p, FILE *out)
{
    const struct ring_datacenter *home = &h->view.datacenters[p->home];
    char names[DCS_TEXT];

    if (p->databases == 0)
        return true;
    if (!admin_health_datacenters_answers(h, p->home))
        return REFUSE(out, "data centre %s does not answer", home->name);
    if (!datacenter_serves(home))
        return REFUSE(out, "data centre %s is %s, and only an active one can be a home", home->name,
                      datacenter_state_name(home->state));
    GROUP_FOR_OPEN (g, &h->view) {
        uint8_t dcs = dcs_with_copy(h, g);

        if (!(p->databases >> group_database(g) & 1) || (dcs >> p->home & 1))
            continue;
        if (dcs != 0)
            return REFUSE(out, "data centre %s has no copy of %s. There is one in %s", home->name,
                          group_name(g).text, dc_names(&h->view, dcs, names));
        const char *down = down_member(h, g, p->home);

        if (down != NULL)
            return REFUSE(out, "the standby of %s in %s is on %s, which is down. Start that node",
                          group_name(g).text, home->name, down);
        return REFUSE(out,
                      "data centre %s has no copy of %s on a running node. Wait for %s, or give up "
                      "its data with clockwise cluster force-remove-datacenter %s",
                      home->name, group_name(g).text, first_silent(&h->view, p),
                      first_silent(&h->view, p));
    }
    return true;
}

/* Every data centre that had a replica gets a standby, so the old home has a copy again soon after its return. */
static struct ring_placement new_placement(const struct ring_view *v, const struct failover_plan *p,
                                           uint32_t db)
{
    const struct ring_placement *old = &v->placement[db];
    struct ring_placement next = {.home = p->home, .survive = RING_SURVIVE_ZONE};

    for (uint8_t dc = 0; dc < datacenter_count(v); dc++)
        if (dc != p->home && datacenter_serves(&v->datacenters[dc]) &&
            (dc == old->home || (old->replicas_in >> dc & 1) ||
             old->survive == RING_SURVIVE_DATACENTER))
            next.replicas_in |= (uint8_t)(1u << dc);
    return next;
}

/* ---- showing it ---- */

static const char *fail_back_command(const struct ring_view *v, uint32_t db, char out[COMMAND_TEXT])
{
    const struct ring_placement *old = &v->placement[db];
    uint8_t standbys = old->replicas_in & (uint8_t) ~(1u << old->home);
    char names[DCS_TEXT];

    snprintf(out, COMMAND_TEXT, "clockwise database place %u --home %s --survive %s%s%s", db,
             v->datacenters[old->home].name,
             old->survive == RING_SURVIVE_ZONE ? "zone" : "datacenter",
             standbys != 0 ? " --replicas-in " : "", dc_names(v, standbys, names));
    return out;
}

/* The survivor may be in any data centre that answers. */
static struct loss loss_by_failover(const struct health *h, const struct failover_plan *p,
                                    uint32_t db)
{
    return loss_without(h, db, (uint8_t)__builtin_ctz(p->silent));
}

void admin_failover_print(const struct health *h, const struct failover_plan *p, FILE *out)
{
    const struct ring_view *v = &h->view;
    char list[GROUP_LIST_TEXT], silent[DCS_TEXT], command[COMMAND_TEXT], text[LOSS_TEXT];

    if (p->databases == 0)
        return;
    FOR_DATABASES (db, p->databases)
        fprintf(out, "Loss in database %u: %s\n", db,
                loss_text(h, loss_by_failover(h, p, db), text));
    dc_names(v, p->silent, silent);
    fprintf(out,
            "FAILOVER: %s becomes the home of %s. No data centre is removed.\n"
            "A silent data centre (%s) may still serve its own clients: stop them, or its nodes.\n"
            "When it returns, the new era wins. The old replicas are kept: see clockwise cluster "
            "superseded.\n",
            v->datacenters[p->home].name, admin_group_list(p->databases, list), silent);
    /* A database that was already moving to its new home has no placement to return to. */
    FOR_DATABASES (db, p->databases)
        if (v->placement[db].home != p->home)
            fprintf(out, "to fail back later: %s\n", fail_back_command(v, db, command));
}

void admin_failover_json(const struct ring_view *v, const struct failover_plan *p, struct json *j)
{
    char command[COMMAND_TEXT];

    json_array(j, "failovers");
    FOR_DATABASES (db, p->databases) {
        json_object(j, NULL);
        json_number(j, "database", db);
        json_text(j, "home", v->datacenters[p->home].name);
        if (v->placement[db].home != p->home)
            json_text(j, "fail_back", fail_back_command(v, db, command));
        json_end(j);
    }
    json_end(j);
}

/* ---- carrying it out ---- */

void admin_failover_commit(struct gossipd *g, const struct ring_view *v,
                           const struct failover_plan *p)
{
    struct shard_map map = {.founding = v->groups.founding};

    FOR_DATABASES (db, p->databases) {
        int rc = member_datacenter_place(&g->members, db, new_placement(v, p, db));

        ASSERT(rc == 0);
        map.databases[db] = v->shards[db];
        map.databases[db].failover = p->id[db];
        log_warn("database %u fails over to data centre %s", db, v->datacenters[p->home].name);
    }
    shards_merge(g, &map);
    failover_host_note_failover(g, p->databases);
}

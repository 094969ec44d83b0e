/* Plans and requests forced recoveries: see admin_recover.h. Runs in gossipd. */
#include "gossipd/admin/admin_recover.h"

#include "base/hash.h"
#include "base/log.h"
#include "base/rand.h"
#include "base/table.h"
#include "core/linearizable/data/data_row.h"
#include "core/linearizable/group/group_name.h"
#include "core/linearizable/group/group_recovery.h"
#include "core/linearizable/raft/raft_format.h"
#include "gossipd/admin/admin.h"
#include "gossipd/admin/admin_failover.h"
#include "gossipd/admin/catalog_recover.h"
#include "gossipd/health/catalog_health.h"
#include "gossipd/health/recovery_summary.h"
#include "gossipd/node/shards.h"
#include "ipc/recover_request.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

/* A commit waits this long for the groups to serve. One more poll still fits the request's timeout. */
#define CONFIRM_US 3500000u

#define COMMAND_TEXT     64
#define REQUESTS_AT_ONCE 128 /* after each poll; more could overflow a socket */

static const char usage[] =
    "usage: force-recover [users | DATABASES [to DATACENTER]] [era NUMBER] [commit PLAN], where "
    "DATABASES is a list such as 1,4-6";

struct arguments {
    uint32_t databases; /* 0: all that have lost their majority */
    uint32_t era;       /* 0: the next one */
    const char *to;     /* the new home, or NULL */
    bool users;         /* only the users and function libraries */
    bool commit;
    uint64_t id;
};

struct plan {
    const struct health *health;
    const struct member_ring *ring;
    struct ring_view view; /* with the shards after the recovery */
    uint32_t split;        /* a bit for each database that gets more of them */
    uint64_t id;
    uint32_t era;
    uint32_t catalog_era;       /* 0: it leaves the users alone */
    struct group_mask groups;   /* that it recovers */
    struct group_mask empty;    /* of those: from an empty replica */
    struct group_mask hopeless; /* without a majority and without a recoverable replica */
    struct failover_plan failover;
    bool deletes_replicas; /* those from before a failover are kept instead */
    uint16_t survivor[GROUP_NUMBERS];
    uint32_t stopped_count; /* the nodes that the administrator vouches for */
    struct node_id stopped[LIMIT_MEMBERS + LIMIT_DATABASES * LIMIT_RAFT_MEMBERS];
};

/* The groups that hold the keys of these databases. */
#define FOR_OPEN_GROUPS(g, view, databases)                                                        \
    GROUP_FOR_ANNOUNCED (g, view)                                                                  \
        if (((databases) >> group_database(g) & 1) &&                                              \
            group_shard(g) < group_shards(view, group_database(g)))

#define FOR_PLANNED(g, p)                                                                          \
    GROUP_FOR_ANNOUNCED (g, &(p)->view)                                                            \
        if (group_mask_has(&(p)->groups, g))

/* ---- arguments ---- */

static bool parse_number(const char **text, uint32_t limit, uint32_t *out)
{
    char *end = NULL;
    unsigned long n = strtoul(*text, &end, 10);

    if (!isdigit((unsigned char)**text) || n >= limit)
        return false;
    *text = end;
    *out = (uint32_t)n;
    return true;
}

static bool parse_databases(const char *text, uint32_t *databases)
{
    for (;; text++) {
        uint32_t first, last;

        if (!parse_number(&text, LIMIT_DATABASES, &first))
            return false;
        last = first;
        if (*text == '-') {
            text++;
            if (!parse_number(&text, LIMIT_DATABASES, &last) || last < first)
                return false;
        }
        while (first <= last)
            *databases |= 1u << first++;
        if (*text != ',')
            return *text == 0;
    }
}

static bool parse_arguments(const struct admin_words *w, struct arguments *a, FILE *out)
{
    unsigned at = 1;

    *a = (struct arguments){0};
    a->users = at < w->count && strcasecmp(w->at[at], "users") == 0;
    at += a->users;
    if (!a->users && at < w->count && isdigit((unsigned char)w->at[at][0]) &&
        !parse_databases(w->at[at++], &a->databases))
        return admin_fail(out, "%s", usage);
    if (a->databases != 0 && at + 1 < w->count && strcasecmp(w->at[at], "to") == 0) {
        a->to = w->at[at + 1];
        at += 2;
    }
    if (!a->users && at + 1 < w->count && strcasecmp(w->at[at], "era") == 0) {
        const char *text = w->at[at + 1];

        if (!parse_number(&text, DATA_ERAS, &a->era) || *text != 0 || a->era < 2)
            return admin_fail(out, "an era is a number from 2 to %u", DATA_ERAS - 1);
        at += 2;
    }
    if (at + 1 < w->count && strcasecmp(w->at[at], "commit") == 0) {
        char *end = NULL;

        a->commit = true;
        a->id = strtoull(w->at[at + 1], &end, 16);
        if (*end != 0 || end == w->at[at + 1])
            return admin_fail(out,
                              "'%s' is not a plan ID: clockwise cluster force-recover prints it",
                              w->at[at + 1]);
        at += 2;
    }
    return at == w->count || admin_fail(out, "%s", usage);
}

/* ---- the plan ---- */

static struct group_reports reports_of(const struct health *h)
{
    return (struct group_reports){.view = &h->view, .index = &h->index, .report = h->group_report};
}

/* Any node may hold a replica, and the plan must see them all. */
static bool check_reports(const struct health *h, uint32_t databases, FILE *out)
{
    for (uint16_t i = 0; i < ring_node_count(&h->view); i++) {
        const struct member *m = &h->view.members[i];

        if (report_is_expected(m) && h->group_report[i] == NULL)
            return admin_fail(
                out,
                "TRYAGAIN %s does not answer, but is not yet known to be down: wait until "
                "clockwise cluster status shows it as down",
                m->name);
        if (h->group_report[i] == NULL)
            continue;
        GROUP_FOR_ANNOUNCED (g, &h->view) {
            const struct group_status *s = report_replica(h->group_report[i], g);
            uint32_t db = group_database(g);

            if ((databases >> db & 1) && s->state == GROUP_OPENING)
                return admin_fail(out, "TRYAGAIN %s is still opening its replica of %s", m->name,
                                  group_name(g).text);
            if ((databases >> db & 1) && s->shards.failover > h->view.shards[db].failover)
                return admin_fail(
                    out, "TRYAGAIN %s knows of a later failover of database %u than this node",
                    m->name, db);
            if ((databases >> db & 1) && s->shards.failover == h->view.shards[db].failover &&
                s->shards.bits > h->view.shards[db].bits)
                return admin_fail(out,
                                  "TRYAGAIN %s knows of more shards of database %u than this node",
                                  m->name, db);
        }
    }
    return true;
}

static bool is_lost(const struct health *h, struct group_id group)
{
    return admin_group_is_lost(&h->groups[group.number]);
}

static uint16_t find_survivor(const struct health *h, struct group_id group, uint8_t home)
{
    const struct group_reports r = reports_of(h);
    const struct group_status *best = NULL;
    uint16_t survivor = RING_NO_OWNER;

    for (uint16_t i = 0; i < ring_node_count(&h->view); i++) {
        const struct group_status *s = admin_group_replica(&r, i, group);

        if (s == NULL || !admin_group_can_recover(&h->view, group, s))
            continue;
        /* A failover also covers the shards that serve. Only their leaders stay ahead until the commit. */
        if (i == h->groups[group.number].leader)
            return i;
        if (best == NULL || admin_group_is_ahead(s, best) ||
            (h->view.members[i].site == home && h->view.members[survivor].site != home &&
             !admin_group_is_ahead(best, s))) {
            best = s;
            survivor = i;
        }
    }
    return survivor;
}

/* Of all groups: a group whose latest era no survivor knows was probably recovered with the others. */
static uint32_t highest_era(const struct health *h)
{
    uint32_t era = 1;

    for (uint16_t i = 0; i < ring_node_count(&h->view); i++)
        GROUP_FOR_ANNOUNCED (g, &h->view)
            if (h->group_report[i] != NULL && report_replica(h->group_report[i], g)->era > era)
                era = report_replica(h->group_report[i], g)->era;
    return era;
}

static void add_stopped(struct plan *p, const struct node_id *node)
{
    if (node_id_is_among(p->stopped, p->stopped_count, node))
        return;
    if (p->stopped_count < sizeof p->stopped / sizeof p->stopped[0])
        p->stopped[p->stopped_count++] = *node;
}

static bool is_removed_by_force(const struct plan *p, uint16_t member)
{
    const struct ring_view *v = &p->view;

    return (datacenter_is_remote(v, member) ? v->members[member].going : p->ring->going[member]) ==
           MEMBER_GONE;
}

static const struct group_status *source_of(const struct plan *p, struct group_id group)
{
    return report_replica(p->health->group_report[p->survivor[group.number]], group);
}

static const struct node_id *survivor_of(const struct plan *p, struct group_id group)
{
    return &p->view.members[p->survivor[group.number]].id;
}

static void add_group(struct plan *p, struct group_id group)
{
    const struct health *h = p->health;
    const struct group_health *gh = &h->groups[group.number];
    const struct group_status *s = source_of(p, group);
    const uint64_t facts[] = {group.number,
                              s->voter,
                              s->era,
                              s->term,
                              s->last_term,
                              is_lost(h, group) ? s->last_index : 0,
                              p->failover.id[group_database(group)]};

    group_mask_add(&p->groups, group);
    p->deletes_replicas |= s->shards.failover == p->failover.id[group_database(group)];
    if (s->era == 0)
        group_mask_add(&p->empty, group);
    p->id = hash64_seed(facts, sizeof facts, p->id);
    for (const struct group_seat *seat = gh->seats; seat < gh->seats + gh->seat_count; seat++)
        if (seat->state == SEAT_DOWN || (seat->state == SEAT_REMOVED && !seat->present))
            add_stopped(p, &seat->node);
    /* Without a configuration, any node that has gone may be a voter. */
    for (uint16_t i = 0; gh->best == NULL && i < ring_node_count(&h->view); i++)
        if (!report_is_expected(&h->view.members[i]) && is_removed_by_force(p, i))
            add_stopped(p, &h->view.members[i].id);
}

static uint32_t lost_databases(const struct health *h)
{
    uint32_t lost = 0;

    FOR_OPEN_GROUPS (g, &h->view, UINT32_MAX)
        lost |= (uint32_t)is_lost(h, g) << group_database(g);
    return lost;
}

static bool needs_recovery(const struct plan *p, struct group_id group)
{
    return is_lost(p->health, group) || (p->failover.databases >> group_database(group) & 1);
}

static void include_copies(struct plan *p, uint32_t databases)
{
    const struct health *h = p->health;
    const struct group_reports reports = reports_of(h);

    GROUP_FOR_ANNOUNCED (g, &h->view) {
        uint32_t db = group_database(g), shard = group_shard(g), open = group_shards(&h->view, db);

        if (!(databases >> db & 1) || shard < open ||
            !needs_recovery(p, group_of_shard(db, shard % open)))
            continue;
        for (uint16_t i = 0; i < ring_node_count(&h->view); i++) {
            const struct group_status *s = admin_group_replica(&reports, i, g);

            if (s != NULL)
                group_recovery_include_copy(&p->view.shards[db], shard, s, h->groups[db].best);
        }
        p->split |= (uint32_t)(group_shards(&p->view, db) > open) << db;
    }
}

static void add_databases(struct plan *p, uint32_t databases)
{
    const struct health *h = p->health;

    FOR_OPEN_GROUPS (g, &p->view, databases) {
        if (needs_recovery(p, g) &&
            (p->survivor[g.number] = find_survivor(h, g, p->failover.home)) == RING_NO_OWNER)
            group_mask_add(&p->hopeless, g);
    }
    FOR_OPEN_GROUPS (g, &p->view, databases & ~p->hopeless.databases) {
        if (needs_recovery(p, g))
            add_group(p, g);
    }
}

/* A bit for each sharded database among these. */
static uint32_t sharded(const struct ring_view *view, uint32_t databases)
{
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        databases &= ~((uint32_t)(group_shards(view, db) == 1) << db);
    return databases;
}

static bool plan_catalog_alone(struct plan *p, FILE *out)
{
    const struct health *h = p->health;

    p->era = p->catalog_era;
    p->id = catalog_recover_hash(h, p->catalog_era, h->view.groups.founding);
    for (uint16_t i = 0; i < ring_node_count(&h->view); i++)
        if (catalog_health_misses(h, i))
            add_stopped(p, &h->view.members[i].id);
    return check_reports(h, h->view.groups.founding != 0 ? admin_group_all(&h->view) : 0, out);
}

/* The users have the voters of the first linearizable database. The failover of another one vouches for no node, so those voters
 * may still run, and withdraw passwords. */
static bool loses_users(const struct plan *p)
{
    if (p->groups.databases >> !p->view.groups.db0_linearizable & 1)
        return true;
    for (uint16_t i = 0; i < ring_node_count(&p->view); i++)
        if (catalog_health_misses(p->health, i) &&
            !node_id_is_among(p->stopped, p->stopped_count, &p->view.members[i].id))
            return false;
    return p->failover.databases == 0;
}

static bool make_plan(const struct gossipd *g, const struct health *h, const struct arguments *a,
                      struct plan *p, FILE *out)
{
    uint32_t all = admin_group_all(&h->view), lost = lost_databases(h);
    uint32_t chosen = a->databases != 0 ? a->databases : lost, highest = highest_era(h);
    char list[GROUP_MASK_TEXT];

    *p = (struct plan){.health = h,
                       .view = h->view,
                       .ring = &g->members.ring,
                       .era = a->era != 0 ? a->era : highest + 1,
                       .catalog_era = catalog_recover_era(h)};
    if (a->users && p->catalog_era == 0)
        return admin_fail(out,
                          "refused: the users and function libraries have not lost their majority");
    if (p->catalog_era != 0 && (a->users || lost == 0 || h->view.groups.founding == 0))
        return a->databases == 0 && a->era == 0
                   ? plan_catalog_alone(p, out)
                   : admin_fail(
                         out,
                         "refused: no database has lost its majority. To recover the users and "
                         "function libraries, run force-recover users");
    if (h->view.epoch == 0 || h->view.self == RING_NO_OWNER || h->view.groups.founding == 0)
        return admin_fail(out, "this node knows no linearizable databases: see clockwise health");
    if (chosen & ~all)
        return admin_fail(out, "not linearizable: %s", admin_group_list(chosen & ~all, list));
    if (!admin_failover_plan(h, chosen, a->databases != 0, a->to, &p->failover, out) ||
        !check_reports(h, a->databases != 0 ? a->databases : all, out) ||
        !admin_failover_check(h, &p->failover, out))
        return false;
    if (chosen & ~lost)
        return admin_fail(out, "refused: a majority of the voters is running for %s",
                          admin_group_list(chosen & ~lost, list));
    if (chosen == 0)
        return admin_fail(out, "refused: no database has lost its majority");
    if (highest + 1 >= DATA_ERAS)
        return admin_fail(out, "refused: this cluster has used all %u eras", DATA_ERAS - 1);
    if (p->era <= highest)
        return admin_fail(out, "refused: the new era must be above %u", highest);
    p->id = hash64_seed(&p->era, sizeof p->era, h->view.groups.founding);
    include_copies(p, chosen);
    add_databases(p, chosen);
    p->split &= p->groups.databases;
    if (p->split != 0)
        p->id = hash64_seed(p->view.shards, sizeof p->view.shards, p->id);
    p->id = hash64_seed(p->stopped, p->stopped_count * sizeof p->stopped[0], p->id);
    if (a->databases != 0 && !loses_users(p))
        p->catalog_era = 0;
    p->id = catalog_recover_hash(h, p->catalog_era, p->id);
    if (p->groups.count == 0 || (a->databases & p->hopeless.databases) != 0)
        return admin_fail(
            out, "refused: no running node has a usable replica of %s: start one that has%s",
            group_mask_text(&p->hopeless, &p->view, list),
            sharded(&p->view, p->hopeless.databases) != 0
                ? ", or force-remove the missing nodes to give up those shards' keys"
                : "");
    return true;
}

/* ---- showing it ---- */

static void print_survivors(struct gossipd *g, const struct plan *p, FILE *out)
{
    bool has_shards = sharded(&p->view, p->groups.databases) != 0;
    char name[LIMIT_NAME], text[TABLE_NUMBER];
    struct table t;

#define COLUMNS "voters running|survivor|>its era|>last term|>last entry|>keys (applied)"
    table_begin(&t, has_shards ? ">database|>shard|" COLUMNS : ">database|" COLUMNS);
    FOR_PLANNED (group, p) {
        const struct group_health *h = &p->health->groups[group.number];
        const struct group_status *s = source_of(p, group);

        table_add(&t, "%u", group_database(group));
        if (has_shards)
            table_add(&t, "%u", group_shard(group));
        table_add(&t, "%u of %u", h->present, h->voters);
        table_add(&t, "%s", admin_name(g, survivor_of(p, group), name, sizeof name));
        table_add(&t, "%u", s->era);
        table_add(&t, "%llu", (unsigned long long)s->last_term);
        table_add(&t, "%llu", (unsigned long long)s->last_index);
        table_add(&t, "%s", number_count(text, s->keys));
    }
    table_print(&t, out, NULL);
}

/* CW.SHARD waits until every shard has the seed, settings and scripts of its database again. */
static const char *repair_command(const struct ring_view *view, uint32_t db, char out[COMMAND_TEXT])
{
    snprintf(out, COMMAND_TEXT, "clockwise database shard %u %u%s", db, group_shards(view, db),
             view->shards[db].ordered ? " --ordered" : "");
    return out;
}

static void print_repairs(const struct ring_view *view, uint32_t databases, FILE *out)
{
    char command[COMMAND_TEXT];

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (databases >> db & 1)
            fprintf(out,
                    "NEXT STEP: an emptied shard of database %u refuses requests until it is "
                    "repaired. To wait for that, run: %s\n",
                    db, repair_command(view, db, command));
}

static void json_repairs(const struct ring_view *view, uint32_t databases, struct json *j)
{
    char command[COMMAND_TEXT];

    json_array(j, "next_steps");
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (databases >> db & 1)
            json_text(j, NULL, repair_command(view, db, command));
    json_end(j);
}

/* A replica that restarts without a leader does not apply its log, and may look empty. */
static bool has_unapplied_entries(const struct plan *p)
{
    FOR_PLANNED (group, p)
        if (source_of(p, group)->applied < source_of(p, group)->last_index)
            return true;
    return false;
}

static void print_catalog_plan(const struct plan *p, FILE *out)
{
    fprintf(out, "plan %016llx: start era %u of the users and function libraries\n",
            (unsigned long long)p->id, p->catalog_era);
    catalog_recover_print(p->health, p->catalog_era, out);
    fprintf(out,
            "If the missing nodes can return with their data, start them instead. If they still "
            "run, they may accept changes that are discarded later.\n"
            "to apply this plan: clockwise cluster force-recover users commit %016llx\n",
            (unsigned long long)p->id);
}

static void print_plan(struct gossipd *g, const struct plan *p, const struct arguments *a,
                       FILE *out)
{
    const struct ring_view *view = &p->view;
    char list[GROUP_MASK_TEXT], name[LIMIT_NAME];

    fprintf(out, "plan %016llx: start era %u of %s\n", (unsigned long long)p->id, p->era,
            group_mask_text(&p->groups, view, list));
    print_survivors(g, p, out);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (p->split >> db & 1)
            fprintf(out,
                    "note: database %u will have %u shards, so that it keeps the keys that its "
                    "unfinished split has copied\n",
                    db, group_shards(view, db));
    if (has_unapplied_entries(p))
        fputs("note: the keys do not include a survivor's unapplied log entries, which the "
              "recovery keeps\n",
              out);
    fputs("DATA LOSS: acknowledged writes that the survivor lacks are lost, and a lock may be "
          "granted twice.\n",
          out);
    if (p->deletes_replicas)
        fputs("All other replicas are deleted and reloaded from the survivor.\n", out);
    admin_failover_print(p->health, &p->failover, out);
    if (sharded(view, p->groups.databases) != 0)
        fprintf(out, "DATA LOSS: a transaction across shards of %s may be left half applied.\n",
                admin_group_list(sharded(view, p->groups.databases), list));
    if (p->empty.count > 0)
        fprintf(out, "DATA LOSS: %s will be EMPTY, because no running node has a usable replica.\n",
                group_mask_text(&p->empty, view, list));
    catalog_recover_print(p->health, p->catalog_era, out);
    if (p->catalog_era == 0 && catalog_health_is_blocked(p->health))
        fputs("note: this plan leaves the users and function libraries alone. They cannot be "
              "changed here until their voters return, or you run force-recover users\n",
              out);
    print_repairs(view, sharded(view, p->empty.databases), out);
    if (p->stopped_count > 0)
        fprintf(out, "%s. If they can return with their data, start them instead:\n",
                p->failover.databases == p->groups.databases
                    ? "The failover goes on without these nodes"
                    : "By committing, you vouch that these nodes are stopped");
    for (uint32_t i = 0; i < p->stopped_count; i++)
        fprintf(out, "  %s%s\n", admin_name(g, &p->stopped[i], name, sizeof name),
                member_find(&g->members, &p->stopped[i]) == NULL
                    ? " (the ID of a removed node, or of one before it lost its disk)"
                    : "");
    if (p->hopeless.count > 0)
        fprintf(out, "note: no running node has a usable replica of %s, %s\n",
                group_mask_text(&p->hopeless, view, list),
                sharded(view, p->hopeless.databases) != 0
                    ? "so this plan leaves out the whole database"
                    : "which this plan leaves out");
    fprintf(out,
            "note: if a stopped node was ever recovered to era %u or later, add a higher number: "
            "force-recover era NUMBER\n",
            p->era);
    fputs("to apply this plan: clockwise cluster force-recover", out);
    if (a->databases != 0)
        fprintf(out, " %s", admin_group_numbers(a->databases, list));
    if (a->to != NULL)
        fprintf(out, " to %s", a->to);
    if (a->era != 0)
        fprintf(out, " era %u", a->era);
    fprintf(out, " commit %016llx\n", (unsigned long long)p->id);
}

static void json_plan(struct gossipd *g, const struct plan *p, FILE *out)
{
    const struct ring_view *view = &p->view;
    char name[LIMIT_NAME];
    struct json j;

    json_begin(&j, out);
    json_object(&j, NULL);
    json_hex(&j, "plan", p->id);
    json_text(&j, "warning", "DATA LOSS");
    json_number(&j, "era", p->era);
    json_array(&j, "groups");
    FOR_PLANNED (group, p) {
        const struct group_status *s = source_of(p, group);

        json_object(&j, NULL);
        json_number(&j, "database", group_database(group));
        json_number(&j, "shard", group_shard(group));
        json_text(&j, "survivor", admin_name(g, survivor_of(p, group), name, sizeof name));
        json_bool(&j, "empty", s->era == 0);
        json_number(&j, "era", s->era);
        json_number(&j, "last_term", s->last_term);
        json_number(&j, "last_index", s->last_index);
        json_number(&j, "keys", s->keys);
        json_end(&j);
    }
    json_end(&j);
    json_array(&j, "must_be_stopped");
    for (uint32_t i = 0; i < p->stopped_count; i++)
        json_text(&j, NULL, admin_name(g, &p->stopped[i], name, sizeof name));
    json_end(&j);
    admin_failover_json(view, &p->failover, &j);
    catalog_recover_json(p->health, p->catalog_era, &j);
    admin_health_json_databases(&j, "completes_split", p->split);
    admin_health_json_databases(&j, "unrecoverable", p->hopeless.databases);
    admin_health_json_databases(&j, "may_be_half_applied", sharded(view, p->groups.databases));
    json_repairs(view, sharded(view, p->empty.databases), &j);
    json_end(&j);
}

/* ---- carrying it out ---- */

static struct group_id group_of_request(const struct gossip_RECOVER *request)
{
    return group_of_shard(request->group, request->shard);
}

void admin_recover_receive(struct gossipd *g, const struct gossip_RECOVER *request)
{
    struct group_id group = group_of_request(request);
    uint16_t worker = group_worker_of(group, (uint16_t)g->conf.node.workers);
    struct group_status s;

    if (!group_exists(&g->view.groups, request->group) || !group_is_announced(&g->view, group) ||
        raft_rank_number(request->era) >= DATA_ERAS)
        return;
    gossipd_map_workers(g);
    worker_seg_group(&g->watch.workers[worker], group, &s);
    if (s.state < GROUP_FOLLOWER || s.serving || s.voter != request->voter ||
        raft_rank(s.shards.failover, s.era) >= request->era)
        return;
    /* The failover fences the replica, so its group needs this request whatever has happened since the plan. */
    bool fails_over = s.shards.failover < raft_rank_failover(request->era);

    if (!fails_over && (s.term != request->term || s.last_index != request->last_index))
        return;
    recover_request_send(g->conf.node.runtime_dir, worker,
                         &(struct control_FORCE_RECOVER){.id = (uint32_t)rand_id() | 1,
                                                         .group = group.number,
                                                         .era = request->era});
}

static bool make_requests(const struct plan *p, struct recover_requests *o)
{
    o->catalog_era = p->catalog_era;
    o->catalog_id = (uint32_t)rand_id() | 1;
    if (p->groups.count > 0 && (o->list = calloc(p->groups.count, sizeof *o->list)) == NULL)
        return false;
    FOR_PLANNED (group, p) {
        const struct group_status *s = source_of(p, group);

        o->list[o->count++] = (struct recover_request){
            *survivor_of(p, group),
            {.group = (uint8_t)group_database(group),
             .shard = (uint8_t)group_shard(group),
             .era = raft_rank(p->failover.id[group_database(group)], p->era),
             .voter = s->voter,
             .term = s->term,
             .last_index = s->last_index}};
    }
    return true;
}

static void send_request(struct gossipd *g, const struct recover_request *o)
{
    const struct member_row *row = member_find(&g->members, &o->survivor);
    const struct gossip m = {.kind = GOSSIP_RECOVER, .u.RECOVER = o->message};

    if (row == &g->members.row[0])
        admin_recover_receive(g, &o->message);
    else if (row != NULL)
        g->members.host.send(g->members.host.arg, row->m.address, row->m.gossip_port, &m, 1, 1);
}

static uint32_t era_of(const struct recover_requests *o)
{
    return o->count > 0 ? raft_rank_number(o->list[0].message.era) : o->catalog_era;
}

static void print_done(const struct admin_request *r, const struct health *h,
                       const struct group_mask *groups, FILE *out)
{
    char list[GROUP_MASK_TEXT], text[GROUP_MASK_TEXT + 128], catalog[CATALOG_RECOVER_TEXT];
    uint32_t era = era_of(&r->orders), emptied = 0;
    struct json j;

    FOR_OPEN_GROUPS (g, &h->view, groups->databases) {
        const struct group_status *best = h->groups[g.number].best;

        if (group_mask_has(groups, g) && best->shards.bits < h->view.shards[group_database(g)].bits)
            emptied |= 1u << group_database(g);
    }
    if (groups->count == 0)
        catalog_recover_describe(h, r->orders.catalog_era, text);
    else
        snprintf(text, sizeof text,
                 "recovered %s in era %u. Start or replace the missing nodes to restore redundancy",
                 group_mask_text(groups, &h->view, list), era);
    if (!r->words.json) {
        fprintf(out, "%s\n", text);
        if (groups->count > 0 && r->orders.catalog_era != 0)
            fprintf(out, "%s\n", catalog_recover_describe(h, r->orders.catalog_era, catalog));
        recovery_summary_print(h, groups->databases, out);
        print_repairs(&h->view, emptied, out);
        return;
    }
    json_begin(&j, out);
    json_object(&j, NULL);
    json_text(&j, "done", text);
    json_number(&j, "era", era);
    admin_health_json_databases(&j, "databases", groups->databases);
    catalog_recover_json_done(h, r->orders.catalog_era, &j);
    recovery_summary_json(h, groups->databases, &j);
    json_repairs(&h->view, emptied, &j);
    json_end(&j);
}

static void publish_map(struct gossipd *g, const struct plan *p)
{
    struct shard_map map = {.founding = p->view.groups.founding};

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (p->split >> db & 1)
            map.databases[db] = p->view.shards[db];
    shards_merge(g, &map);
    admin_failover_commit(g, &p->view, &p->failover);
}

static bool all_have_map(const struct gossipd *g, const struct health *h)
{
    for (uint16_t i = 0; i < ring_node_count(&h->view); i++)
        if (h->report[i] != NULL && !shards_are_known_to(g, &h->view.members[i].id))
            return false;
    return true;
}

static bool follow_requests(struct gossipd *g, struct admin_request *r, const struct health *h,
                            FILE *out)
{
    uint32_t era = era_of(&r->orders), catalog_era = r->orders.catalog_era, sent = 0;
    bool catalog_waits = catalog_recover_state(h, catalog_era) == CATALOG_RECOVERY_PENDING;
    struct group_mask all = {0}, waiting = {0};
    bool has_spread = all_have_map(g, h);
    char list[GROUP_MASK_TEXT], catalog[CATALOG_RECOVER_TEXT];

    catalog_recover_request(g->conf.node.runtime_dir, h, catalog_era, r->orders.catalog_id);
    for (uint32_t i = 0; i < r->orders.count; i++) {
        const struct recover_request *o = &r->orders.list[i];
        struct group_id group = group_of_request(&o->message);
        const struct group_status *best =
            group_is_announced(&h->view, group) ? h->groups[group.number].best : NULL;
        struct ring_shards map = h->view.shards[o->message.group];
        bool has_begun =
            best != NULL && raft_rank(best->shards.failover, best->era) >= o->message.era;

        group_mask_add(&all, group);
        if (!has_begun || !best->serving || (map.failover != 0 && !has_spread))
            group_mask_add(&waiting, group);
        /* See group_recovery.h. */
        if (!has_begun && (map.announced_bits == 0 || has_spread) && sent++ < REQUESTS_AT_ONCE)
            send_request(g, o);
    }
    /* The users' new voters show before their new era is on disk, so a majority does not end the wait. */
    r->again = loop_now_us(g->loop) < r->arrived_us + CONFIRM_US &&
               (waiting.count > 0 || h->catalog.status.era < catalog_era ||
                recovery_summary_is_pending(h, all.databases));
    if (waiting.count == 0 && catalog_waits) {
        if (all.count > 0)
            fprintf(out, "recovered %s in era %u; ", group_mask_text(&all, &h->view, list), era);
        return admin_fail(out, "%s", catalog_recover_describe(h, catalog_era, catalog));
    }
    if (waiting.count == 0 && !r->again) {
        print_done(r, h, &all, out);
        return true;
    }
    return admin_fail(
        out,
        "the recovery of %s is ordered, but not yet confirmed: check whether clockwise "
        "cluster status shows era %u, and plan again if it does not",
        group_mask_text(&waiting, &h->view, list), era);
}

/* No member has the founding record. A new one gives the nodes empty replicas, which a second plan then starts. */
static bool replace_record(struct gossipd *g, const struct admin_request *r,
                           const struct arguments *a, FILE *out)
{
    const struct member_ring *ring = &g->members.ring;
    uint64_t id = hash64_seed(ring->proposer.b, NODE_ID_BYTES, ring->epoch);
    const char *done = "gave up the former linearizable databases. To start empty ones, run "
                       "clockwise cluster force-recover again";
    struct json j;

    if (a->commit && a->id != id)
        return admin_fail(out, "plan %016llx is out of date: review the plan again",
                          (unsigned long long)a->id);
    if (a->commit) {
        log_warn("committed plan %016llx: giving up the linearizable databases of the former "
                 "members",
                 (unsigned long long)id);
        groups_force(g);
    }
    if (r->words.json) {
        json_begin(&j, out);
        json_object(&j, NULL);
        json_hex(&j, "plan", id);
        json_text(&j, a->commit ? "done" : "warning", a->commit ? done : "DATA LOSS");
        json_end(&j);
    } else if (a->commit) {
        fprintf(out, "%s\n", done);
    } else {
        fprintf(out,
                "plan %016llx: give up all linearizable databases\n"
                "DATA LOSS: all will be EMPTY. Only the removed members can have their keys: start "
                "those instead if you can.\n"
                "to apply this plan: clockwise cluster force-recover commit %016llx\n",
                (unsigned long long)id, (unsigned long long)id);
    }
    return true;
}

bool admin_recover_run(struct gossipd *g, struct admin_request *r, FILE *out)
{
    static struct plan plan; /* too large for the stack */
    const struct health *h = admin_health_assess(g, &r->poll);
    char list[GROUP_MASK_TEXT];
    struct arguments a;

    if (r->orders.count > 0 || r->orders.catalog_era != 0)
        return follow_requests(g, r, h, out);
    if (!parse_arguments(&r->words, &a, out))
        return false;
    if (!a.users && groups_are_lost(g) && h->view.self != RING_NO_OWNER)
        return replace_record(g, r, &a, out);
    if (!make_plan(g, h, &a, &plan, out))
        return false;
    if (!a.commit) {
        if (r->words.json)
            json_plan(g, &plan, out);
        else if (plan.groups.count == 0)
            print_catalog_plan(&plan, out);
        else
            print_plan(g, &plan, &a, out);
        return true;
    }
    if (a.id != plan.id)
        return admin_fail(
            out,
            "plan %016llx is out of date, or was made with other arguments: review the "
            "plan again",
            (unsigned long long)a.id);
    if (!make_requests(&plan, &r->orders))
        return admin_fail(out, "out of memory");
    if (plan.catalog_era != 0)
        log_warn("committed plan %016llx: forced recovery of the users and function libraries in "
                 "era %u; acknowledged changes may be lost",
                 (unsigned long long)plan.id, plan.catalog_era);
    if (plan.groups.count == 0)
        return follow_requests(g, r, h, out);
    log_warn("committed plan %016llx: forced recovery of %s in era %u; acknowledged writes may be "
             "lost",
             (unsigned long long)plan.id, group_mask_text(&plan.groups, &plan.view, list),
             plan.era);
    publish_map(g, &plan);
    return follow_requests(g, r, h, out);
}

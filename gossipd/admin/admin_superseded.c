/* `clockwise cluster superseded`: lists and deletes the copies of all nodes. See gossipd/node/superseded.h. */
#include "gossipd/admin/admin.h"

#include "base/shell.h"
#include "gossipd/node/superseded.h"
#include "store/fs/file.h"
#include "store/group/disk_superseded.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#define FRESH_US   300000u /* the verb polls this long first, so that the reports show new scans */
#define CONFIRM_US 3500000u

static uint32_t kept_by(const struct health *h, uint16_t member)
{
    return h->group_report[member] != NULL ? h->group_report[member]->superseded : 0;
}

static bool is_silent(const struct health *h, uint16_t member)
{
    return h->group_report[member] == NULL && h->view.members[member].state != MEMBER_LEFT;
}

#define FOR_OWN_COPIES(db, failover)                                                               \
    for (uint32_t db = 0; (db) < LIMIT_DATABASES; (db)++)                                          \
        for (uint32_t failover = 0; (failover) <= UINT8_MAX; (failover)++)                         \
            if (superseded_copies()->exists[db][failover])

static void print_copies(const struct gossipd *g, const struct health *h, FILE *out)
{
    char list[GROUP_LIST_TEXT], path[FILE_PATH];
    uint32_t all = 0, own = 0;

    for (uint16_t i = 0; i < ring_node_count(&h->view); i++) {
        all |= kept_by(h, i);
        if (kept_by(h, i) != 0)
            fprintf(out, "%s keeps a superseded copy of %s\n", h->view.members[i].name,
                    admin_group_list(kept_by(h, i), list));
        else if (is_silent(h, i))
            fprintf(out, "%s does not answer\n", h->view.members[i].name);
    }
    if (all == 0) {
        fputs("no node that answers keeps a superseded copy\n", out);
        return;
    }
    FOR_OWN_COPIES (db, failover) {
        own |= 1u << db;
        disk_superseded_path(path, g->conf.node.data_dir, db, failover);
        fprintf(out,
                "to read this node's copy of database %u: clockwise backup --data-dir %s TARGET\n",
                db, SHELL_QUOTED(path));
    }
    if (all != own)
        fputs("to read another node's copy, run this command there\n", out);
    fputs("to delete all copies of a database: clockwise cluster superseded delete DB\n", out);
}

static void json_copies(const struct gossipd *g, const struct health *h, FILE *out)
{
    char path[FILE_PATH];
    struct json j;

    json_begin(&j, out);
    json_object(&j, NULL);
    json_array(&j, "nodes");
    for (uint16_t i = 0; i < ring_node_count(&h->view); i++) {
        if (kept_by(h, i) == 0)
            continue;
        json_object(&j, NULL);
        json_text(&j, "name", h->view.members[i].name);
        admin_health_json_databases(&j, "databases", kept_by(h, i));
        json_end(&j);
    }
    json_end(&j);
    json_array(&j, "silent");
    for (uint16_t i = 0; i < ring_node_count(&h->view); i++)
        if (is_silent(h, i))
            json_text(&j, NULL, h->view.members[i].name);
    json_end(&j);
    json_array(&j, "paths");
    FOR_OWN_COPIES (db, failover) {
        disk_superseded_path(path, g->conf.node.data_dir, db, failover);
        json_text(&j, NULL, path);
    }
    json_end(&j);
    json_end(&j);
}

/* Returns the name of a node that still has a copy, or NULL. */
static const char *request_deletion(struct gossipd *g, const struct health *h, uint8_t database)
{
    const struct gossip m = {.kind = GOSSIP_DELETE_SUPERSEDED,
                             .u.DELETE_SUPERSEDED = {database, h->view.shards[database].failover}};
    const char *holder = NULL;

    for (uint16_t i = 0; i < ring_node_count(&h->view); i++) {
        if (!(kept_by(h, i) >> database & 1))
            continue;
        holder = h->view.members[i].name;
        if (i == h->view.self)
            superseded_receive(g, &m.u.DELETE_SUPERSEDED);
        else
            admin_replica_send(g, &h->view.members[i], &m, 1, false);
    }
    return holder;
}

static bool delete_copies(struct gossipd *g, struct admin_request *r, const struct health *h,
                          FILE *out)
{
    const char *text = r->words.at[2];
    char *end = NULL;
    unsigned long database = strtoul(text, &end, 10);

    if (!isdigit((unsigned char)text[0]) || *end != 0 || database >= h->view.groups.databases)
        return admin_fail(out, "the cluster has no database %s", text);
    GROUP_FOR_OPEN (group, &h->view)
        if (group_database(group) == database && admin_group_is_lost(&h->groups[group.number]))
            return admin_fail(
                out,
                "refused: database %lu does not serve, so a superseded copy may be its last "
                "one: see clockwise health",
                database);
    const char *holder = request_deletion(g, h, (uint8_t)database);

    if (holder == NULL)
        return true;
    r->again = loop_now_us(g->loop) < r->arrived_us + CONFIRM_US;
    return admin_fail(out, "TRYAGAIN %s has not finished deleting its copy: see its log", holder);
}

bool admin_superseded_run(struct gossipd *g, struct admin_request *r, FILE *out)
{
    const struct health *h = admin_health_assess(g, &r->poll);
    bool deletes = r->words.count == 3 && strcasecmp(r->words.at[1], "delete") == 0;

    if (!deletes && r->words.count != 1)
        return admin_fail(out, "usage: superseded [delete DB]");
    r->again = r->poll.started_us < r->arrived_us + FRESH_US;
    if (r->again || (deletes && !delete_copies(g, r, h, out)))
        return false;
    (r->words.json ? json_copies : print_copies)(g, h, out);
    return true;
}

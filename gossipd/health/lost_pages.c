/* See lost_pages.h. Gossip is not encrypted, so a node names only the keys that it stores. */
#include "gossipd/health/lost_pages.h"

#include "base/number.h"
#include "gossipd/health/admin_finding.h"
#include "gossipd/node/gossipd.h"

#define LIST_TEXT 400

static void list_keys(const struct gossipd *g, char list[LIST_TEXT])
{
    unsigned count = 0, shown = 0;
    char name[LIST_TEXT - 32];
    size_t len = 0;

    for (uint32_t w = 0; w < g->conf.node.workers; w++) {
        struct worker_lost_keys lost;

        worker_seg_lost_keys(&g->watch.workers[w], &lost);
        count += lost.count;
        for (uint32_t i = 0; i < lost.count && i < WORKER_LOST_KEYS; i++) {
            struct slice start = slice_of(lost.name[i], min_u64(lost.len[i], sizeof lost.name[i]));

            admin_finding_quote(start, start.len < lost.len[i], name, sizeof name);
            if (len + strlen(name) < sizeof name)
                len += (size_t)snprintf(list + len, LIST_TEXT - len, "%s%s",
                                        shown++ > 0 ? ", " : "", name);
        }
    }
    if (count > shown)
        snprintf(list + len, LIST_TEXT - len, " and %u more", count - shown);
}

void lost_pages_check(const struct gossipd *g, bool names_keys, struct health *h)
{
    char list[LIST_TEXT] = "clockwise health there names them";
    struct names nodes = {0};

    for (uint16_t i = 0; i < h->view.member_count; i++)
        if (h->report[i] != NULL && (h->report[i]->problems & REPORT_LOST_PAGES) != 0)
            admin_finding_name(&nodes, h->view.members[i].name);
    if (nodes.count == 0)
        return;
    if (names_keys)
        list_keys(g, list);
    admin_finding_add(
        h, HEALTH_DEGRADED, SAFE,
        "keys of database 0 on %s have lost pages (%s): %sdelete each with DEL and write it again, "
        "or restore a backup",
        admin_finding_names(&nodes), list,
        h->view.remote_datacenters > 0 ? "first read them in another data centre, then " : "");
}

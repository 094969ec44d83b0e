/* See tombstone_health.h. */
#include "gossipd/health/tombstone_health.h"

#include "base/table.h"
#include "core/protocol.h"
#include "gossipd/health/admin_finding.h"
#include "gossipd/node/datacenters.h"
#include "gossipd/node/gossipd.h"

/* The first cause that applies to any member is reported, because it may explain the later ones. A fallback, for example, keeps
 * its copy while a primary is down. */
enum cause { CAUSE_CUT, CAUSE_DOWN, CAUSE_SILENT, CAUSE_UPGRADE, CAUSE_COPY, CAUSES };

static enum cause cause_of(const struct health *h, const struct member *m, bool is_silent)
{
    if (is_silent && m->site != 0 && h->datacenters[m->site].sum.cut_off)
        return CAUSE_CUT;
    if (is_silent)
        return report_is_expected(m) ? CAUSE_SILENT : CAUSE_DOWN;
    return ring_protocol(&h->view) < PROTOCOL_CENSUS ? CAUSE_UPGRADE : CAUSE_COPY;
}

static unsigned long long count_tombstones(const struct health *h)
{
    unsigned long long count = 0;

    for (uint16_t i = 0; i < ring_node_count(&h->view); i++)
        count += h->report[i] != NULL ? h->report[i]->tombstones : 0;
    return count;
}

void tombstone_health_check(struct gossipd *g, struct health *h)
{
    static const char *const remedies[CAUSES] = {
        [CAUSE_CUT] = ("reconnect that data centre, or give up its data with clockwise cluster "
                       "force-remove-datacenter NAME"),
        [CAUSE_DOWN] =
            "start the node, or give up its data with clockwise cluster force-remove NODE",
        [CAUSE_SILENT] = "check the repair port and the log there",
        [CAUSE_UPGRADE] = "upgrade all nodes, and run clockwise cluster upgrade finish",
        [CAUSE_COPY] = "it resumes once the primaries have taken the fallback copies from there",
    };
    static struct repair_holders holders;
    const struct repair_seg *seg = datacenters_map_repair(g);
    struct names names[CAUSES] = {0};
    char age[TABLE_NUMBER];

    if (repair_seg_read_holders(seg, &holders) != 0 ||
        holders.held_ms <= g->conf.limits.hint_age_ms || count_tombstones(h) == 0)
        return;
    for (uint32_t i = 0; i < holders.count; i++) {
        uint16_t at = ring_find_anywhere(&h->view, &holders.member[i].id);

        if (at != RING_NO_OWNER)
            admin_finding_name(
                &names[cause_of(h, &h->view.members[at], holders.member[i].is_silent)],
                h->view.members[at].name);
    }
    for (int cause = 0; cause < CAUSES; cause++) {
        if (names[cause].count == 0)
            continue;
        admin_finding_add(h, cause <= CAUSE_DOWN ? HEALTH_DEGRADED : HEALTH_OK, SAFE,
                          "%s %s held back the purging of %llu tombstones for %s: %s",
                          admin_finding_names(&names[cause]),
                          names[cause].count == 1 ? "has" : "have", count_tombstones(h),
                          number_duration(age, holders.held_ms), remedies[cause]);
        return;
    }
}

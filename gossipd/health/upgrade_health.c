/* Finds the members that an upgrade waits for. See upgrade_health.h. */
#include "gossipd/health/upgrade_health.h"

#include "base/table.h"
#include "gossipd/health/admin_finding.h"

#define OVERDUE_MS (24ull * 3600 * 1000)

bool upgrade_health_is_blocked(const struct gossipd *g, char why[WARNING_TEXT])
{
    const struct membership *m = &g->members;
    struct names down = {0}, older = {0};

    for (uint16_t i = 0; i < ring_node_count(&g->view); i++) {
        const struct member *who = &g->view.members[i];
        const struct member_row *row = member_find(m, &who->id);

        if (!member_upgrade_counts(who))
            continue;
        if (row == NULL || (row != m->row && (!row->ring_heard || row->m.state != MEMBER_ALIVE)))
            admin_finding_name(&down, who->name);
        else if ((row == m->row ? m->upgrade.allowed : row->protocol_allowed) < PROTOCOL_NEWEST)
            admin_finding_name(&older, who->name);
    }
    if (older.count > 0)
        snprintf(why, WARNING_TEXT,
                 "%s cannot speak protocol %u: install the new release there, or remove "
                 "protocol_max and reload",
                 admin_finding_names(&older), PROTOCOL_NEWEST);
    else if (down.count > 0)
        snprintf(why, WARNING_TEXT, "no answer from %s: start or remove every member that is down",
                 admin_finding_names(&down));
    return older.count + down.count > 0;
}

void upgrade_health_check(const struct gossipd *g, struct health *h)
{
    const struct protocol_record *saved = &g->upgrade.saved;
    char why[WARNING_TEXT] = "run clockwise cluster upgrade finish", age[TABLE_NUMBER];

    if (saved->state.in_force == 0 || saved->began_ms == 0 ||
        h->wall_ms < saved->began_ms + OVERDUE_MS)
        return;
    upgrade_health_is_blocked(g, why);
    admin_finding_add(h, HEALTH_OK, SAFE,
                      "the upgrade from protocol %u to %u has been unfinished for %s: %s",
                      saved->state.in_force, PROTOCOL_NEWEST,
                      number_duration(age, h->wall_ms - saved->began_ms), why);
}

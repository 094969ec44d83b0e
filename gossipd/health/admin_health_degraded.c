/* Findings about degraded nodes: see admin_health_degraded.h. Runs in gossipd. */
#include "gossipd/health/admin_health_degraded.h"

#include "gossipd/health/admin_finding.h"

#define LINKS_SHOWN 4

/* The detector has the published view, which lacks a new member until the ring is saved. */
static bool is_published(const struct degraded *d, const struct health *h, uint16_t member)
{
    return member < ring_node_count(d->view) &&
           node_id_equal(&d->view->members[member].id, &h->view.members[member].id);
}

bool admin_health_degraded_names_link(const struct degraded *d, const struct health *h, uint16_t a,
                                      uint16_t b)
{
    if (a == RING_NO_OWNER || h->view.members[a].degraded != DEGRADED_LINK)
        return false;
    if (b >= h->view.member_count)
        return is_published(d, h, b) && degraded_remote_link_is_bad(d, a, b);
    return h->view.members[b].degraded == DEGRADED_LINK && degraded_link_is_bad(d, a, b);
}

static void check_links(const struct degraded *d, struct health *h)
{
    unsigned count = 0;

    for (uint16_t a = 0; a < h->view.member_count; a++)
        for (uint16_t b = a + 1; b < ring_node_count(&h->view); b++)
            if (admin_health_degraded_names_link(d, h, a, b) && ++count <= LINKS_SHOWN)
                admin_finding_add(h, HEALTH_DEGRADED, UNSAFE,
                                  "the link between %s and %s is broken, lossy or slow",
                                  h->view.members[a].name, h->view.members[b].name);
    if (count > LINKS_SHOWN)
        admin_finding_add(h, HEALTH_DEGRADED, UNSAFE, "%u links are bad in all", count);
}

void admin_health_degraded_check(const struct degraded *d, struct health *h)
{
    struct names disk = {0}, network = {0}, recovering = {0};

    for (uint16_t i = 0; i < h->view.member_count; i++) {
        struct member *m = &h->view.members[i];

        if (!is_published(d, h, i))
            continue;
        m->degraded = (uint8_t)degraded_cause_of(d, i);
        if (ring_is_degraded(&h->view, i))
            admin_finding_name(degraded_is_recovering(d, i)   ? &recovering
                               : m->degraded == DEGRADED_DISK ? &disk
                                                              : &network,
                               m->name);
    }
    for (uint16_t i = h->view.member_count; i < ring_node_count(&h->view); i++)
        h->view.members[i].degraded =
            admin_health_degraded_names_link(d, h, h->view.self, i) ? DEGRADED_LINK : DEGRADED_NO;
    admin_finding_add_members(h, &disk, "has a hung or slow disk", "have hung or slow disks");
    admin_finding_add_members(h, &network, "loses or delays packets", "lose or delay packets");
    admin_finding_add_members(h, &recovering, "is still avoided after a disk or network fault",
                              "are still avoided after disk or network faults");
    check_links(d, h);
}

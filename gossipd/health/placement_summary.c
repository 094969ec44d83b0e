/* See placement_summary.h. Runs in gossipd. */
#include "gossipd/health/placement_summary.h"

#define SURVIVING_DCS 3 /* of two, neither can form a majority alone */

static const char *const state_names[] = {[PLACEMENT_REACHED] = "reached",
                                          [PLACEMENT_MOVING] = "moving",
                                          [PLACEMENT_UNKNOWN] = "unknown",
                                          [PLACEMENT_REDUCED] = "reduced"};

enum placement_state placement_summary_state(const struct health *h, uint32_t database)
{
    const struct ring_placement *wanted = &h->view.placement[database];
    struct group_layout layout;
    bool moving = false;

    for (uint32_t shard = 0; shard < group_shards(&h->view, database); shard++) {
        const struct group_health *gh = &h->groups[group_of_shard(database, shard).number];

        if (gh->best == NULL)
            return PLACEMENT_UNKNOWN;
        moving = moving || gh->moving;
    }
    group_place_layout(&h->view, &h->index, wanted, &layout);
    if (layout.home == DATACENTER_NONE)
        return PLACEMENT_UNKNOWN;
    if (moving)
        return PLACEMENT_MOVING;
    return wanted->survive == RING_SURVIVE_DATACENTER && layout.voter_dcs < SURVIVING_DCS
               ? PLACEMENT_REDUCED
               : PLACEMENT_REACHED;
}

/* A data centre outside the cluster does not know it. */
static const char *home_name(const struct ring_view *v, uint32_t database)
{
    uint8_t home = group_place_home(v, database);

    return home != DATACENTER_NONE && datacenter_serves(&v->datacenters[home])
               ? v->datacenters[home].name
               : "";
}

static const char *survival_name(const struct ring_placement *p)
{
    return p->survive == RING_SURVIVE_DATACENTER ? "datacenter" : "zone";
}

void placement_summary_add_cells(const struct health *h, uint32_t database, struct table *t)
{
    const struct ring_view *v = &h->view;
    const char *home = home_name(v, database);
    char dcs[LIMIT_DATACENTERS * LIMIT_NAME] = "-";
    size_t len = 0;

    if (!group_exists(&v->groups, database)) {
        table_add(t, "-");
        table_add(t, "-");
        table_add(t, "all");
        table_add(t, "-");
        return;
    }
    for (uint8_t dc = 0; dc < datacenter_count(v); dc++)
        if (v->placement[database].replicas_in >> dc & 1)
            len += (size_t)snprintf(dcs + len, sizeof dcs - len, "%s%s", len > 0 ? "," : "",
                                    v->datacenters[dc].name);
    table_add(t, "%s", home[0] != 0 ? home : "?");
    table_add(t, "%s", survival_name(&v->placement[database]));
    table_add(t, "%s", dcs);
    table_add(t, "%s", state_names[placement_summary_state(h, database)]);
}

void placement_summary_json(const struct health *h, uint32_t database, struct json *j)
{
    const struct ring_view *v = &h->view;
    enum placement_state state = placement_summary_state(h, database);

    json_object(j, "placement");
    json_text(j, "home", home_name(v, database));
    json_text(j, "survive", survival_name(&v->placement[database]));
    json_array(j, "replicas_in");
    for (uint8_t dc = 0; dc < datacenter_count(v); dc++)
        if (v->placement[database].replicas_in >> dc & 1)
            json_text(j, NULL, v->datacenters[dc].name);
    json_end(j);
    json_text(j, "state", state_names[state]);
    json_bool(j, "reached", state == PLACEMENT_REACHED);
    json_end(j);
}

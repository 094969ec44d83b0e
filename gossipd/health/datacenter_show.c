/* See datacenter_show.h. Runs in gossipd. */
#include "gossipd/health/datacenter_show.h"

#include "base/table.h"
#include "gossipd/health/loss.h"
#include "gossipd/node/gossipd.h"

static bool is_shown(const struct health *h)
{
    return datacenter_stats_are_shown(&h->view) || h->waiting_count > 0;
}

/* ---- text ---- */

static void add_dashes(struct table *t, int count)
{
    for (int i = 0; i < count; i++)
        table_add(t, "-");
}

static void add_shipping(struct table *t, const struct health *h, uint8_t dc)
{
    const struct datacenter_report *sum = &h->datacenters[dc].sum;
    char text[TABLE_NUMBER];

    table_add(t, "%s", sum->lag_unknown ? "unknown" : number_duration(text, sum->lag_ms));
    table_add(t, "%s%s", sum->counting ? ">" : "", number_bytes(text, sum->bytes));
    table_add(t, "%s", sum->overflowed ? "anti-entropy" : "hints");
    if (sum->suspends_tombstones)
        table_add(t, "suspended since %s", number_time(text, health_last_sync_ms(h, dc)));
    else
        table_add(t, "ok");
}

static void print_datacenters(const struct health *h, FILE *out)
{
    struct table t;

    table_begin(&t, "name|state|>nodes up|>progress|>lag|>backlog|carried by|tombstone removal");
    for (uint8_t dc = 0; dc < datacenter_count(&h->view); dc++) {
        const struct ring_datacenter *d = &h->view.datacenters[dc];
        const struct datacenter_health *dh = &h->datacenters[dc];

        table_add(&t, "%s%s", d->name, dc == 0 ? " (this one)" : "");
        table_add(&t, "%s%s", datacenter_state_name(d->state), dh->sum.cut_off ? ", cut off" : "");
        table_add(&t, "%u of %u", dh->nodes_up, dh->nodes);
        if (datacenter_stats_is_changing(d) && dh->vnodes > 0)
            table_add(&t, "%u of %u", dh->vnodes_done, dh->vnodes);
        else
            add_dashes(&t, 1);
        if (dc > 0 && !h->view.groups.db0_linearizable)
            add_shipping(&t, h, dc);
        else
            add_dashes(&t, 4);
    }
    for (const struct datacenter_waiting *w = h->waiting; w < h->waiting + h->waiting_count; w++) {
        table_add(&t, "%s", w->name);
        table_add(&t, "%s", datacenter_state_name(DATACENTER_WAITING));
        table_add(&t, "%u of %u", w->nodes_up, w->nodes);
        add_dashes(&t, 5);
    }
    table_print(&t, out, "data centres:");
}

static void print_remote_members(const struct ring_view *v, FILE *out)
{
    char place[WARNING_PLACE];
    struct table t;

    table_begin(&t, "node|gossip address|data centre|zone|state|protocol");
    for (uint16_t i = v->member_count; i < ring_node_count(v); i++) {
        const struct member *m = &v->members[i];

        if (m->state == MEMBER_LEFT && !m->unfinished)
            continue;
        warnings_place(m->address, m->gossip_port, place);
        table_add(&t, "%s", m->name);
        table_add(&t, "%s", place);
        table_add(&t, "%s", v->datacenters[m->site].name);
        table_add(&t, "%s", m->zone);
        table_add(&t, "%s", admin_member_label(m));
        table_add(&t, "%u", m->protocol);
    }
    table_print(&t, out, "nodes of other data centres:");
}

void datacenter_show_tables(const struct health *h, FILE *out)
{
    if (!is_shown(h))
        return;
    print_datacenters(h, out);
    loss_print(h, out);
    print_remote_members(&h->view, out);
}

/* ---- JSON ---- */

void datacenter_show_member(const struct member *m, struct json *j)
{
    char id[2 * NODE_ID_BYTES + 1], place[WARNING_PLACE];

    node_id_format(&m->id, id);
    warnings_place(m->address, m->gossip_port, place);
    json_object(j, NULL);
    json_text(j, "id", id);
    json_text(j, "name", m->name);
    json_text(j, "gossip_address", place);
    json_text(j, "zone", m->zone);
    json_text(j, "state", ring_state_name(m->state));
    json_bool(j, "unfinished", m->unfinished);
}

static void json_members(const struct health *h, const struct ring_datacenter *d, struct json *j)
{
    json_array(j, "members");
    for (uint16_t i = d->first; i < d->first + d->count; i++) {
        const struct member *m = &h->view.members[i];

        if (m->state == MEMBER_LEFT && !m->unfinished)
            continue;
        datacenter_show_member(m, j);
        json_number(j, "protocol", m->protocol);
        json_bool(j, "reported", h->report[i] != NULL);
        json_end(j);
    }
    json_end(j);
}

static void json_remote(const struct health *h, uint8_t dc, struct json *j)
{
    const struct datacenter_report *sum = &h->datacenters[dc].sum;

    json_number(j, "epoch", h->view.datacenters[dc].epoch);
    json_number(j, "lag_ms", sum->lag_ms);
    json_bool(j, "lag_unknown", sum->lag_unknown);
    json_number(j, "backlog_objects", sum->objects);
    json_number(j, "backlog_bytes", sum->bytes);
    json_bool(j, "backlog_counted", !sum->counting);
    json_bool(j, "backlog_overflowed", sum->overflowed);
    json_number(j, "sync_age_ms", sum->sync_age_ms);
    json_bool(j, "tombstone_removal_suspended", sum->suspends_tombstones);
    if (sum->suspends_tombstones)
        json_number(j, "suspended_since_ms", health_last_sync_ms(h, dc));
}

static void json_head(struct json *j, const char *name, enum datacenter_state state, bool local,
                      const struct datacenter_health *dh)
{
    json_text(j, "name", name);
    json_text(j, "state", datacenter_state_name(state));
    json_bool(j, "local", local);
    json_number(j, "nodes", dh->nodes);
    json_number(j, "nodes_up", dh->nodes_up);
    json_bool(j, "cut_off", dh->sum.cut_off);
}

void datacenter_show_json(const struct health *h, bool with_members, struct json *j)
{
    if (!is_shown(h))
        return;
    loss_json(h, j);
    json_array(j, "datacenters");
    for (uint8_t dc = 0; dc < datacenter_count(&h->view); dc++) {
        const struct ring_datacenter *d = &h->view.datacenters[dc];
        const struct datacenter_health *dh = &h->datacenters[dc];

        json_object(j, NULL);
        json_head(j, d->name, d->state, dc == 0, dh);
        json_hex(j, "id", d->id);
        if (datacenter_stats_is_changing(d)) {
            json_number(j, "replicas", dh->vnodes);
            json_number(j, "replicas_done", dh->vnodes_done);
        }
        if (dc > 0)
            json_remote(h, dc, j);
        if (dc > 0 && with_members)
            json_members(h, d, j);
        json_end(j);
    }
    for (const struct datacenter_waiting *w = h->waiting; w < h->waiting + h->waiting_count; w++) {
        json_object(j, NULL);
        json_head(j, w->name, DATACENTER_WAITING, false,
                  &(struct datacenter_health){.nodes = w->nodes, .nodes_up = w->nodes_up});
        json_end(j);
    }
    json_end(j);
}

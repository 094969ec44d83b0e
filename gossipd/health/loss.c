/* See loss.h. Runs in gossipd. */
#include "gossipd/health/loss.h"

#include "base/check.h"
#include "base/number.h"
#include "base/table.h"
#include "gossipd/health/admin_health_datacenters.h"

static const struct loss nothing = {.kind = LOSS_NOTHING}, unknown = {.kind = LOSS_UNKNOWN},
                         everything = {.kind = LOSS_EVERYTHING};

/* A digest carries the figure of its sender's last step, and takes time to arrive. */
#define DIGEST_DELAY_MS 1000

static bool is_worse(struct loss a, struct loss b)
{
    return a.kind != b.kind ? a.kind > b.kind : a.lag_ms > b.lag_ms;
}

static struct loss worse(struct loss a, struct loss b)
{
    return is_worse(a, b) ? a : b;
}

static struct loss better(struct loss a, struct loss b)
{
    return is_worse(a, b) ? b : a;
}

/* A data centre that is silent as a whole may only be cut off, so its lag still means something. But if it answers, or a host
 * there refuses connections, its silent nodes are down, and may have lost their disks. */
static bool has_failed_nodes(const struct health *h, uint8_t dc)
{
    bool is_reached = admin_health_datacenters_answers(h, dc), has_silent = false;

    for (uint16_t i = 0; i < ring_node_count(&h->view); i++) {
        if (h->view.members[i].site != dc || h->group_report[i] != NULL)
            continue;
        has_silent = true;
        is_reached |=
            h->view.members[i].state != MEMBER_LEFT && h->contact[i] == WORKER_PEER_EXITED;
    }
    return has_silent && is_reached;
}

/* ---- the available database 0 ---- */

static uint64_t epoch_of(const struct ring_view *v, uint8_t dc)
{
    return dc == 0 ? v->epoch : v->datacenters[dc].epoch;
}

void loss_read_digests(const struct membership *m, uint64_t polled_us, struct health *h)
{
    const struct ring_view *v = &h->view;

    for (uint16_t i = 0; v->remote_datacenters > 0 && i < ring_node_count(v); i++) {
        const struct member_row *row = member_find(m, &v->members[i].id);

        if (row != NULL && row->told.at_us != 0 && row->told.unshipped_ms != UINT32_MAX &&
            row->ring_epoch == epoch_of(v, v->members[i].site))
            h->digest_lag_ms[i] = (polled_us - min_u64(polled_us, row->told.at_us)) / 1000 +
                                  DIGEST_DELAY_MS + row->rtt_us / 1000 + row->told.unshipped_ms;
    }
}

/* A node with another ring does not yet answer for the hints of a node that was removed. */
static struct loss loss_of_node(const struct health *h, uint16_t member, uint8_t to)
{
    const struct report *r = h->report[member];

    if (r == NULL)
        return h->digest_lag_ms[member] != 0 ? (struct loss){LOSS_SINCE, h->digest_lag_ms[member]}
                                             : unknown;
    const struct datacenter_report *d = &r->datacenters[to];

    if (!d->listed || d->lag_unknown ||
        r->epoch != epoch_of(&h->view, h->view.members[member].site))
        return unknown;
    return d->lag_ms != 0 ? (struct loss){LOSS_SINCE, d->lag_ms} : nothing;
}

static struct loss loss_of_shipping(const struct health *h, uint8_t from, uint8_t to)
{
    const struct ring_view *v = &h->view;
    struct loss loss = nothing;

    if (!datacenter_serves(&v->datacenters[to]))
        return everything;
    if (ring_protocol(v) == 0 || epoch_of(v, from) == 0)
        return unknown;
    for (uint16_t i = 0; i < ring_node_count(v); i++) {
        if (v->members[i].site == from && v->members[i].state != MEMBER_LEFT)
            loss = worse(loss, loss_of_node(h, i, to));
        /* A receiver may have lost what it had acknowledged. The exchanges that close its own gap bring that back. */
        if (v->members[i].site == to && h->report[i] != NULL &&
            h->report[i]->datacenters[from].lag_unknown)
            return unknown;
    }
    return loss;
}

/* A shipped write is acknowledged once a write quorum has it. So many silent nodes may have had the only copies. */
static bool may_have_lost_shipped_writes(const struct health *h, uint8_t dc)
{
    const struct ring_view *v = &h->view;
    uint64_t copies = (datacenter_replicas(v, dc) + 1u) / 2;
    uint32_t silent = 0, nodes = 0;

    for (uint16_t i = 0; i < ring_node_count(v); i++) {
        const struct report *r = h->report[i];

        if (v->members[i].site != dc || v->members[i].state == MEMBER_LEFT)
            continue;
        nodes++;
        silent += r == NULL;
        if (r != NULL && r->least_w != 0)
            copies = min_u64(copies, r->least_w);
    }
    return silent > 0 && silent >= min_u64(copies, nodes) && has_failed_nodes(h, dc);
}

/* ---- linearizable databases ---- */

static bool has_leader(const struct group_health *gh)
{
    return gh->service == SERVICE_OK && gh->best->serving;
}

/* A member's time is compared only with its own monotonic clock. Its report is not older than the poll. */
static struct loss loss_since(const struct report *r, const struct group_status *s,
                              uint64_t time_ms)
{
    if (r == NULL || r->mono_ms == 0 || !s->monotonic || time_ms == 0)
        return unknown;
    return (struct loss){LOSS_SINCE, r->mono_ms - min_u64(r->mono_ms, time_ms) + 1};
}

/* The leader knows how far a member's log reaches. A replica knows when a leader has last confirmed that it was complete. */
static struct loss loss_of_seat(const struct health *h, struct group_id group,
                                const struct group_seat *seat)
{
    const struct group_health *gh = &h->groups[group.number];
    const struct report *r = h->group_report[seat->member];
    struct loss loss = unknown;

    if (r != NULL) {
        const struct group_status *own = report_replica(r, group);

        if (own->state == GROUP_OPENING)
            return unknown;
        if (own->member_count == 0 || !own->recoverable || gh->best == NULL ||
            own->era != gh->best->era || own->shards.failover != gh->best->shards.failover)
            return everything;
        if (gh->fenced)
            return unknown;
        loss = loss_since(r, own, own->complete_ms);
    } else if (seat->state == SEAT_REMOVED || (has_leader(gh) && seat->listed == NULL)) {
        return everything;
    } else if (has_failed_nodes(h, h->view.members[seat->member].site)) {
        return unknown;
    }
    if (!has_leader(gh) || (r != NULL && !seat->present))
        return loss;
    /* Only a replica that answers shows that it still exists. */
    if (seat->listed->synced >= gh->best->commit)
        return r != NULL ? nothing : unknown;
    const struct report *leader = gh->leader != RING_NO_OWNER ? h->group_report[gh->leader] : NULL;

    return better(loss, loss_since(leader, gh->best, seat->listed->watermark_ms));
}

static struct loss loss_of_group(const struct health *h, struct group_id group, uint8_t to)
{
    const struct group_health *gh = &h->groups[group.number];
    struct loss loss = everything;

    if (gh->service == SERVICE_NONE)
        return unknown;
    if (has_leader(gh) && !gh->written)
        return nothing;
    for (const struct group_seat *s = gh->seats; s < gh->seats + gh->seat_count; s++)
        if (s->member != RING_NO_OWNER && h->view.members[s->member].site == to)
            loss = better(loss, loss_of_seat(h, group, s));
    return loss;
}

/* ---- any database ---- */

static bool is_shipped(const struct health *h, uint32_t database)
{
    return database == 0 && !h->view.groups.db0_linearizable;
}

struct loss loss_by_lag(const struct health *h, uint32_t database, uint8_t from, uint8_t to)
{
    struct loss loss = nothing;

    ASSERT(from != to && from < datacenter_count(&h->view) && to < datacenter_count(&h->view));
    if (!health_is_joined(h))
        return unknown;
    if (admin_health_datacenters_is_wiped(h, to))
        return everything;
    if (is_shipped(h, database))
        return loss_of_shipping(h, from, to);
    for (uint32_t shard = 0; shard < group_shards(&h->view, database); shard++)
        loss = worse(loss, loss_of_group(h, group_of_shard(database, shard), to));
    return loss;
}

struct loss loss_of(const struct health *h, uint32_t database, uint8_t from, uint8_t to)
{
    struct loss loss = loss_by_lag(h, database, from, to);

    if (!is_shipped(h, database))
        return loss;
    bool lacks_evidence = loss.kind == LOSS_NOTHING && !admin_health_datacenters_answers(h, to);

    return lacks_evidence || may_have_lost_shipped_writes(h, to) ? worse(loss, unknown) : loss;
}

struct loss loss_without(const struct health *h, uint32_t database, uint8_t from)
{
    struct loss loss = everything;

    if (from == DATACENTER_NONE)
        return unknown;
    for (uint8_t to = 0; to < datacenter_count(&h->view); to++)
        if (to != from)
            loss = better(loss, loss_of(h, database, from, to));
    return loss;
}

/* A group that moves is still where its leader is. If no leader answers, any voter may lead beyond a cut. */
static bool may_lead_in(const struct health *h, struct group_id group, uint8_t dc)
{
    const struct group_health *gh = &h->groups[group.number];

    if (gh->service == SERVICE_OK && gh->leader != RING_NO_OWNER)
        return h->view.members[gh->leader].site == dc;
    return group_place_home(&h->view, group_database(group)) == dc ||
           admin_health_datacenters_has_voter(h, group, dc);
}

static bool accepts_writes(const struct health *h, uint32_t database, uint8_t dc)
{
    if (!group_exists(&h->view.groups, database))
        return is_shipped(h, database) && h->view.datacenters[dc].state != DATACENTER_JOINING;
    for (uint32_t shard = 0; shard < group_shards(&h->view, database); shard++)
        if (may_lead_in(h, group_of_shard(database, shard), dc))
            return true;
    return false;
}

uint32_t loss_list(const struct health *h, struct status_loss out[STATUS_LOSSES])
{
    const struct ring_datacenter *d = h->view.datacenters;
    uint32_t count = 0;

    for (uint8_t from = 0; from < datacenter_count(&h->view); from++)
        for (uint8_t to = 0; to < datacenter_count(&h->view); to++)
            for (uint32_t db = 0; to != from && db < LIMIT_DATABASES; db++) {
                if (!accepts_writes(h, db, from))
                    continue;
                struct loss loss = loss_of(h, db, from, to);

                ASSERT(count < STATUS_LOSSES);
                out[count++] =
                    (struct status_loss){d[from].id, d[to].id, loss.lag_ms, db, loss.kind};
            }
    return count;
}

/* ---- output ---- */

static uint64_t complete_before_ms(const struct health *h, uint64_t lag_ms)
{
    return h->polled_ms - min_u64(h->polled_ms, lag_ms);
}

static const char *name_of(const struct health *h, uint64_t datacenter)
{
    return h->view.datacenters[datacenter_find(&h->view, datacenter)].name;
}

const char *loss_text(const struct health *h, struct loss loss, char out[LOSS_TEXT])
{
    char since[TABLE_NUMBER], age[TABLE_NUMBER];

    if (loss.kind != LOSS_SINCE)
        return status_seg_loss_name(loss.kind);
    snprintf(out, LOSS_TEXT, "the writes since %s (%s)",
             number_time(since, complete_before_ms(h, loss.lag_ms)),
             number_duration(age, loss.lag_ms));
    return out;
}

static bool share_row(const struct status_loss *a, const struct status_loss *b)
{
    return a->from == b->from && a->to == b->to && a->kind == b->kind && a->lag_ms == b->lag_ms;
}

void loss_print(const struct health *h, FILE *out)
{
    struct status_loss list[STATUS_LOSSES];
    uint32_t count = loss_list(h, list), databases = 0;
    char numbers[GROUP_LIST_TEXT], text[LOSS_TEXT];
    struct table t;

    if (count == 0)
        return;
    table_begin(&t, "lost|survivor|databases|would lack");
    for (const struct status_loss *l = list; l < list + count; l++) {
        databases |= 1u << l->database;
        if (l + 1 < list + count && share_row(l, l + 1))
            continue;
        table_add(&t, "%s", name_of(h, l->from));
        table_add(&t, "%s", name_of(h, l->to));
        table_add(&t, "%s", admin_group_numbers(databases, numbers));
        table_add(&t, "%s", loss_text(h, (struct loss){l->kind, l->lag_ms}, text));
        databases = 0;
    }
    table_print(&t, out, "what the loss of a data centre would cost now:");
}

void loss_json(const struct health *h, struct json *j)
{
    struct status_loss list[STATUS_LOSSES];
    uint32_t count = loss_list(h, list);

    json_number(j, "losses_at_ms", h->polled_ms);
    json_array(j, "losses");
    for (const struct status_loss *l = list; l < list + count; l++) {
        json_object(j, NULL);
        json_number(j, "db", l->database);
        json_text(j, "from", name_of(h, l->from));
        json_text(j, "to", name_of(h, l->to));
        json_text(j, "loss", status_seg_loss_name(l->kind));
        if (l->kind <= LOSS_SINCE) {
            json_number(j, "complete_before_ms", complete_before_ms(h, l->lag_ms));
            json_number(j, "lag_ms", l->lag_ms);
        }
        json_end(j);
    }
    json_end(j);
}

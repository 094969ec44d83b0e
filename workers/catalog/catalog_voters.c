/* What the hub derives from the ring for catalog_paxos.h, whether it reaches the voters, and the status that it publishes. */
#include "workers/catalog/catalog_host_impl.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/number.h"
#include "base/rand.h"
#include "base/varint.h"
#include "core/linearizable/group/group_place.h"
#include "workers/acl/acl_edit.h"

#define CONTACT_RETRY_MS 250

/* A burst of changes causes one comparison of all users with the files in this time. */
#define DRIFT_INTERVAL_MS 100

/* A node notices a cut within this time. */
#define DETECTION_MS 15000

/* A node that is killed reports its users as this much older than they are, at most. */
#define CONFIRMED_SAVE_MS 600000

static void send_vote(void *context, uint32_t member, struct slice message)
{
    const struct worker *w = ((struct catalog_host *)context)->w;

    (void)link_set_send(w->links, (uint16_t)member, HUB,
                        &(struct msg){.kind = MSG_CATALOG_VOTE, .u.CATALOG_VOTE.message = message});
}

static void draft_first(void *context, struct catalog_draft *d)
{
    (void)context;
    if (d->error == 0)
        catalog_users_draft_first(d);
}

int catalog_voters_open(struct catalog_host *h)
{
    const struct catalog_paxos_conf conf = {.context = h,
                                            .send = send_vote,
                                            .draft = catalog_changes_draft,
                                            .done = catalog_changes_done,
                                            .draft_first = draft_first,
                                            .node = h->w->node_id,
                                            .seed = rand_id(),
                                            .retry_ms = CATALOG_PROBE_MS};

    atomic_fetch_and(&h->w->board->users, ~(uint64_t)BOARD_USERS_CONFIRMED);
    h->hub->ballot_at_start = catalog_order_vote(h->catalog)->accepted.tiebreak;
    h->hub->status.confirmed_ms = catalog_order_vote(h->catalog)->confirmed_ms;
    catalog_changes_await_era(h);
    h->hub->paxos = catalog_paxos_new(h->catalog, &conf);
    return h->hub->paxos != NULL ? 0 : -ERR_NOMEM;
}

/* The members. */

/* A node that has published its files may have promised, so it takes part from then on. */
static enum catalog_mode find_mode(struct catalog_host *h)
{
    const struct worker *w = h->w;
    const struct catalog_hub *hub = h->hub;

    if (!engine_has_ring(&w->engine) || w->view.datacenters[0].state == DATACENTER_WAITING)
        return MODE_NO_CLUSTER;
    if (catalog_order_has_begun(h->catalog) ||
        catalog_register_find(h->catalog, CATALOG_READING, catalog_host_node(h)) != NULL)
        return MODE_ORDERED;
    const struct catalog_files files = {buf_slice(&hub->requirepass), buf_slice(&hub->users), true};

    return ring_protocol(&w->view) != 0 && w->view.groups.founding != 0 &&
                   catalog_users_publish_files(h->catalog, catalog_host_node(h), &files,
                                               w->engine.wall_ms) == 0
               ? MODE_ORDERED
               : MODE_UNDECIDED;
}

/* The voters are those of the first linearizable database. Database 1 has a place even if it does not exist. */
static void fill_members(const struct worker *w, struct catalog_members *out)
{
    const struct ring_view *v = &w->view;

    out->count = ring_node_count(v);
    out->self = v->self;
    out->is_partial = false;
    out->lone_founding = out->count == 1 ? v->groups.founding : 0;
    out->wanted_count =
        group_place(v, &w->ring_index, group_of(!v->groups.db0_linearizable), out->wanted);
    for (uint8_t dc = 1; dc < datacenter_count(v); dc++)
        out->is_partial |= v->datacenters[dc].epoch == 0;
    for (uint32_t i = 0; i < out->count; i++)
        out->at[i] =
            (struct catalog_member){v->members[i].id, i == v->self || catalog_host_is_member(v, i),
                                    v->members[i].state != MEMBER_FAULTY};
}

void catalog_voters_update(struct catalog_host *h)
{
    struct catalog_hub *hub = h->hub;

    hub->mode = find_mode(h);
    hub->members.count = 0;
    if (hub->mode == MODE_ORDERED)
        fill_members(h->w, &hub->members);
    catalog_paxos_set_members(hub->paxos, &hub->members);
}

/* The contact. */

static bool has_reached(const struct catalog_host *h, uint16_t member, uint64_t round)
{
    const struct worker *w = h->w;

    if (member == RING_NO_OWNER || member == w->view.self)
        return member != RING_NO_OWNER;
    return w->view.members[member].state != MEMBER_FAULTY && !link_set_lost(w->links, member) &&
           (round == 0 || catalog_sync_has_answered(h->sync, (uint32_t)w->workers + member, round));
}

/* Has it accepted the first change of all since its start? That needs this node's vote, so the node has missed none. */
static bool is_founding(const struct catalog_host *h)
{
    const struct catalog_vote *vote = catalog_order_vote(h->catalog);

    return !catalog_order_has_begun(h->catalog) && vote->accepted.number != 0 &&
           h->hub->ballot_at_start != vote->accepted.tiebreak;
}

/* With round 0, the links tell. */
static bool reaches_majority(const struct catalog_host *h, uint64_t round)
{
    const struct catalog_order *order = catalog_order_of(h->catalog);
    uint32_t reached = 0;

    if (h->hub->mode != MODE_ORDERED || is_founding(h))
        return is_founding(h);
    for (uint32_t i = 0; i < order->voter_count; i++)
        reached += has_reached(h, ring_find_anywhere(&h->w->view, &order->voters[i].node), round);
    return 2 * reached > order->voter_count && catalog_order_revision(order->stamp) != 0;
}

static void enter_contact(struct catalog_host *h, enum catalog_contact next, uint64_t now_ms)
{
    struct catalog_hub *hub = h->hub;
    _Atomic uint64_t *flags = &h->w->board->users;

    ASSERT(next == CONTACT_UNCONFIRMED || next == hub->contact + 1 || is_founding(h));
    if (hub->contact == CONTACT_CONFIRMED)
        hub->status.confirmed_ms =
            max_u64(hub->status.confirmed_ms, h->w->engine.wall_ms - DETECTION_MS);
    hub->contact = next;
    if (next == CONTACT_FETCHING || next == CONTACT_SPREADING) {
        hub->contact_round =
            catalog_sync_start(h->sync, next == CONTACT_FETCHING ? CATALOG_CLUSTER : CATALOG_NODE);
    } else if (next == CONTACT_CONFIRMED) {
        hub->status.confirmed_ms = h->w->engine.wall_ms;
        atomic_fetch_or(flags, BOARD_USERS_CONFIRMED);
    } else {
        hub->contact_retry_ms = now_ms + CONTACT_RETRY_MS;
        atomic_fetch_and(flags, ~(uint64_t)BOARD_USERS_CONFIRMED);
    }
}

static bool has_synced(const struct catalog_host *h, enum catalog_scope scope)
{
    return catalog_sync_progress(h->sync, scope).round >= h->hub->contact_round;
}

/* A starting node syncs even if its voters seem out of reach, because it may know old ones. */
static uint64_t follow_contact(struct catalog_host *h, uint64_t now_ms)
{
    struct catalog_hub *hub = h->hub;
    enum catalog_contact before = hub->contact;

    if (before != CONTACT_CONFIRMED && is_founding(h))
        enter_contact(h, CONTACT_CONFIRMED, now_ms);
    else if (before == CONTACT_UNCONFIRMED && engine_has_ring(&h->w->engine) &&
             (!hub->has_tried || (now_ms >= hub->contact_retry_ms && reaches_majority(h, 0))))
        enter_contact(h, CONTACT_FETCHING, now_ms);
    else if (before == CONTACT_FETCHING && has_synced(h, CATALOG_CLUSTER))
        enter_contact(
            h, reaches_majority(h, hub->contact_round) ? CONTACT_SPREADING : CONTACT_UNCONFIRMED,
            now_ms);
    else if (before == CONTACT_SPREADING && has_synced(h, CATALOG_NODE))
        enter_contact(h, CONTACT_CONFIRMED, now_ms);
    else if (before == CONTACT_CONFIRMED && !reaches_majority(h, 0))
        enter_contact(h, CONTACT_UNCONFIRMED, now_ms);
    hub->has_tried |= before != CONTACT_UNCONFIRMED &&
                      (hub->contact == CONTACT_UNCONFIRMED || hub->contact == CONTACT_CONFIRMED);
    if (hub->contact == CONTACT_CONFIRMED && !hub->reading_due && !hub->edit_in_flight)
        atomic_fetch_or(&h->w->board->users, BOARD_USERS_FETCHED);
    if (hub->has_tried && !hub->edit_in_flight)
        atomic_fetch_or(&h->w->board->users, BOARD_USERS_SETTLED);
    if (hub->contact != before)
        return now_ms;
    return hub->contact == CONTACT_UNCONFIRMED && catalog_order_has_begun(h->catalog)
               ? now_ms + CONTACT_RETRY_MS
               : now_ms + CONFIRMED_SAVE_MS;
}

/* The status. */

static void save_confirmation(struct catalog_host *h)
{
    struct catalog_vote *vote = catalog_order_vote(h->catalog);
    struct catalog_hub *hub = h->hub;
    uint64_t wall_ms = h->w->engine.wall_ms;

    if (hub->contact == CONTACT_CONFIRMED &&
        wall_ms >= hub->status.confirmed_ms + CONFIRMED_SAVE_MS)
        hub->status.confirmed_ms = wall_ms - DETECTION_MS;
    if (vote->voter != 0 && vote->confirmed_ms != hub->status.confirmed_ms) {
        vote->confirmed_ms = hub->status.confirmed_ms;
        vote->serial++;
    }
}

static uint64_t find_drift(struct catalog_host *h, uint64_t now_ms)
{
    struct catalog_hub *hub = h->hub;
    const struct acl *acl = &h->w->clients->acl;
    struct slice nodes[LIMIT_MEMBERS];
    uint64_t digest = catalog_order_of(h->catalog)->stamp + acl->version;
    struct buf names = {0};
    size_t count = 0;
    int rc = 0;

    nodes[count++] = catalog_host_node(h);
    for (uint32_t i = 0; i < hub->members.count; i++) {
        if (i != hub->members.self && hub->members.at[i].exists) {
            nodes[count++] = slice_of(h->w->view.members[i].id.b, NODE_ID_BYTES);
            digest = hash64_seed(h->w->view.members[i].id.b, NODE_ID_BYTES, digest);
        }
    }
    if (digest == hub->drift_digest || !catalog_order_has_begun(h->catalog))
        return CATALOG_NEVER;
    if (now_ms < hub->drift_due_ms)
        return hub->drift_due_ms;
    for (uint32_t i = 0; rc == 0 && i < acl->count; i++)
        rc = buf_append_string(&names, slice_str(acl->users[i]->name));
    if (rc == 0) {
        catalog_drift_find(h->catalog, nodes, count, buf_slice(&names), &hub->status);
        hub->drift_digest = digest;
    }
    buf_free(&names);
    return hub->drift_due_ms = now_ms + DRIFT_INTERVAL_MS;
}

/* gossipd reads the file when the revision changes, so this is the revision of the file. */
static void publish_status(struct catalog_host *h)
{
    struct catalog_hub *hub = h->hub;
    struct catalog_status *status = &hub->status;
    uint32_t era = catalog_order_era(catalog_order_of(h->catalog)->stamp);

    if (era > 1 && hub->logged_era != 0 && era != hub->logged_era)
        log_warn("users and function libraries were recovered in era %u; changes that only the "
                 "missing nodes had are lost: check ACL LIST",
                 era);
    hub->logged_era = era;
    catalog_paxos_status(hub->paxos, status);
    status->era = catalog_order_era(hub->saver.saved_stamp);
    status->revision = catalog_order_revision(hub->saver.saved_stamp);
    status->edit_waits = hub->edit_in_flight && hub->contact != CONTACT_CONFIRMED;
    status->is_protected = acl_edit_needs_login(&h->w->clients->acl);
    worker_seg_publish_catalog(&h->w->seg, status);
}

uint64_t catalog_voters_turn(struct catalog_host *h, uint64_t now_ms)
{
    uint64_t due_ms = follow_contact(h, now_ms);

    due_ms = min_u64(due_ms, find_drift(h, now_ms));
    save_confirmation(h);
    publish_status(h);
    return due_ms;
}

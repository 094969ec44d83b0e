/* What must hold between data centres. check/oracle.c adds that no acknowledged write is lost and no deleted one returns.
 * See datacenters.h. */
#include "tests/sim/datacenters/datacenters.h"

#include "base/check.h"
#include "base/err.h"
#include "tests/sim/excuse.h"
#include "tests/sim/message_names.h"

static struct object opened;

static bool covers(const struct blob *b, struct dot dot)
{
    if (b == NULL)
        return false;
    ASSERT(object_open(&opened, slice_of(b->bytes, b->len)) == 0);
    return causal_covers(&opened.causal, dot);
}

static struct bits siblings_in(struct sim *s, unsigned k, const struct blob *b, struct bits *seen)
{
    struct bits siblings, covered;

    oracle_seen(s, k, b == NULL ? slice_of(NULL, 0) : slice_of(b->bytes, b->len), seen, &siblings,
                &covered);
    return siblings;
}

static int only_event(const struct key *key, const struct write *w)
{
    int found = -1;

    for (unsigned e = 0; e < key->event_count; e++) {
        if (bits_has(&w->events, e) && found >= 0)
            return -1;
        if (bits_has(&w->events, e))
            found = (int)e;
    }
    return found;
}

unsigned dc_quorum(const struct sim *s, unsigned dc, unsigned wanted)
{
    unsigned initial_nodes = s->dcs->dc[dc].initial_nodes;

    return wanted < initial_nodes ? wanted : initial_nodes;
}

/* --- a forced removal --- */

bool dc_was_removed(const struct sim *s)
{
    unsigned doomed = s->dcs->doomed;

    return doomed != DC_NONE && s->dcs->dc[doomed].state == DATACENTER_REMOVED;
}

bool dc_is_doomed(const struct sim *s, unsigned node)
{
    return s->node[node].site == s->dcs->doomed;
}

/* A node that still lists the removed data centre holds back all watermarks. */
bool dc_preserves(const struct sim *s, unsigned node, const struct write_event *event)
{
    unsigned doomed = s->dcs->doomed;

    return s->node[node].site != doomed &&
           (doomed == DC_NONE || s->dcs->node[node].known.state[doomed] != DATACENTER_REMOVED ||
            s->now < event->at_us + MS(s->conf.late_after_ms - 2 * DC_SKEW_MS));
}

bool dc_has_lost(const struct sim *s, const struct write_event *event)
{
    return dc_was_removed(s) && event->survivors == 0;
}

/* --- requests --- */

void dc_check_request(struct sim *s, struct request *r)
{
    struct dcs *dcs = s->dcs;
    const struct dc *dc = dc_of(s, r->node);

    for (unsigned i = 0; i < dcs->count; i++)
        dcs->dc[i].unshipped[r->key] += r->is_write && i != s->node[r->node].site;
    r->buried = s->key[r->key].buried;
    r->must_succeed = s->calm && !dc->destroyed && r->r <= dc->initial_nodes &&
                      r->w <= dc->initial_nodes && r->pw <= dc->initial_nodes;
    r->must_succeed &=
        r->node < dc->first + dc->initial_nodes; /* a new node may have no links yet */
    /* A node that has just left a ring fences writes, and a quorum of all nodes may still need it. */
    r->must_succeed &= dc->initial_nodes >= DC_REPLICAS || s->node[r->node].view.epoch == 1;
    FOR_DC_NODES (s, s->node[r->node].site, n)
        r->must_succeed &=
            dc_own_ring(s, n)->epoch == 0 || datacenter_serves(&s->node[n].view.datacenters[0]);
    if (!s->key[r->key].strict || (!r->is_write && r->r != 0))
        return;
    bits_join(&r->due, &dc->settled[r->key]);
    for (unsigned i = 0; i < dcs->count && s->node[r->node].site == dcs->joiner; i++)
        if (dcs->dc[i].state == DATACENTER_ACTIVE)
            bits_join(&r->due, &dcs->dc[i].settled_at_join[r->key]);
}

static void check_read(struct sim *s, const struct request *r, struct slice object)
{
    const struct key *key = &s->key[r->key];
    struct bits seen, siblings, covered;
    int missed = oracle_missed(s, r->key, &r->due, object);

    if (missed >= 0)
        sim_fail(s, "%s: %s at node %u (request %u) misses write %u", key->name,
                 r->context.len > 0 ? "a read with AFTER" : "a strict read", r->node, r->token,
                 key->event[missed].write);
    if (!key->strict || s->mergeable || dc_is_gone(dc_of(s, r->node)->state))
        return;
    oracle_seen(s, r->key, object, &seen, &siblings, &covered);
    for (unsigned e = 0; e < key->event_count; e++)
        if (bits_has(&siblings, e) && bits_has(&r->buried, e) &&
            s->write[key->event[e].write].kind != WRITE_DELETE &&
            !excuse_if(EXCUSE_WRONG_CLOCK, bits_has(&key->unguarded, e) && !key->purged_early))
            sim_fail(s, "%s: node %u shows write %u, which was deleted and purged", key->name,
                     r->node, key->event[e].write);
}

static void check_update(struct sim *s, const struct request *r, const struct write_event *update)
{
    const struct key *key = &s->key[r->key];

    for (unsigned e = 0; e < key->event_count; e++)
        if (bits_has(&r->due, e) && !bits_has(&update->past, e) && !bits_has(&key->buried, e) &&
            !forfeit_may_lack(s, r->key, e))
            sim_fail(s, "%s: write %u updates a value without write %u", key->name, r->write,
                     key->event[e].write);
}

static void check_write(struct sim *s, const struct request *r)
{
    const struct key *key = &s->key[r->key];
    const struct write *w = &s->write[r->write];
    int e = only_event(key, w);

    if (!key->strict || !w->acked || e < 0 || node_is_remote(s, r->node, key->event[e].node))
        return;
    bits_add(&dc_of(s, r->node)->settled[r->key], (unsigned)e);
    /* With one data centre in its view, the first primary may skip the read. */
    if (w->kind == WRITE_UPDATE && s->node[key->event[e].node].view.remote_datacenters > 0 &&
        s->dcs->node[key->event[e].node].topology_us < r->accepted_at)
        check_update(s, r, &key->event[e]);
}

static void check_failure(struct sim *s, const struct request *r, const struct coord_reply *reply)
{
    bool uncovered = reply->status == -ERR_BEHIND && r->context.len > 0 && !r->is_write;

    /* A context may name a write that has no quorum yet. */
    if (!r->must_succeed || reply->status == -ERR_SIBLINGS || uncovered ||
        !dc_is_serving(dc_of(s, r->node)->state))
        return;
    sim_fail(s, "request %u failed with %s (need %u got %u) although its data centre is healthy",
             r->token, err_name(reply->status), reply->need, reply->got);
}

void dc_check_reply(struct sim *s, const struct request *r, const struct coord_reply *reply)
{
    uint8_t state = dc_of(s, r->node)->state;

    if (reply->status != 0)
        check_failure(s, r, reply);
    else if (state == DATACENTER_WAITING || state == DATACENTER_JOINING)
        sim_fail(s, "%s: node %u answers before its data centre has the data", s->key[r->key].name,
                 r->node);
    else if (r->is_write)
        check_write(s, r);
    else
        check_read(s, r, reply->object);
}

/* --- shipping --- */

void dc_check_event(struct sim *s, unsigned node, unsigned k)
{
    const struct ring_view *v = &s->node[node].view;
    bool internal = s->write[s->key[k].event[s->key[k].event_count - 1].write].internal;

    for (unsigned i = 0; i < s->dcs->count; i++)
        s->dcs->dc[i].unshipped[k] += internal && i != s->node[node].site;
    if (!internal && !datacenter_serves(&v->datacenters[0]))
        sim_fail(s, "%s: node %u writes although its data centre is %s", s->key[k].name, node,
                 datacenter_state_name((enum datacenter_state)v->datacenters[0].state));
    for (uint8_t i = 1; i < datacenter_count(v); i++) {
        unsigned dc = (unsigned)(v->datacenters[i].id - site_id(0));

        if (v->datacenters[i].state != DATACENTER_DRAINING &&
            !image_has_hint(&s->node[node].disk.live, SIM_NODES + dc, k))
            sim_fail(s, "%s: node %u writes without a hint for data centre %u", s->key[k].name,
                     node, dc);
    }
}

void dc_check_crossing(struct sim *s, unsigned from, unsigned to, const struct msg *m)
{
    struct slice key;

    if (m->kind == MSG_FETCH_PAGES && m->u.FETCH_PAGES.ids.len > 0 && s->dcs->ships_edits)
        sim_fail(s, "node %u fetches pages of a busy key from another data centre", from);
    if (m->kind == MSG_GET || m->kind == MSG_GET_DONE || m->kind == MSG_MERGED ||
        m->kind == MSG_FETCH_PAGES || m->kind == MSG_PAGES)
        return;
    if (m->kind != MSG_MERGE || (m->u.MERGE.flags & MERGE_SHIPPED) == 0)
        sim_fail(s, "node %u sends %s to node %u of another data centre", from,
                 msg_name((int)m->kind), to);
    ASSERT(object_peek_key(m->u.MERGE.object, &key) == 0);
    struct position pos = position_of(key);
    unsigned k = disk_row_at(s, &pos);

    if (s->dcs->faultless && k < s->keys && dc_of(s, to)->unshipped[k]-- == 0)
        sim_fail(s, "%s crosses to data centre %u more often than it is written", s->key[k].name,
                 s->node[to].site);
}

static unsigned count_copies(const struct sim *s, unsigned dc, unsigned k, struct dot dot)
{
    unsigned copies = 0;

    FOR_DC_NODES (s, dc, n)
        copies += (s->amnesiacs >> n & 1) != 0 || covers(s->node[n].disk.durable.object[k], dot);
    return copies;
}

/* A node that has left its ring gives the hint to a local primary. Its own copy need not be durable yet. */
static bool is_entrusted(const struct sim *s, unsigned node, unsigned k, struct dot dot)
{
    const struct ring_view *v = &s->node[node].view;
    unsigned own = covers(s->node[node].disk.durable.object[k], dot);

    return v->members[v->self].state == MEMBER_LEFT &&
           count_copies(s, s->node[node].site, k, dot) > own;
}

/* The node answers for the writes that it has coordinated. Others have hints of their own. */
void dc_check_shipped(struct sim *s, unsigned node, unsigned dc, unsigned k)
{
    const struct key *key = &s->key[k];
    const struct image *live = &s->node[node].disk.live;
    struct bits seen, siblings = siblings_in(s, k, live->object[k], &seen);
    unsigned needed = dc_quorum(s, dc, s->rule[key->strict].w);

    /* A data centre that drains is owed no new writes. */
    if ((s->amnesiacs >> node & 1) != 0 || s->dcs->dc[dc].state >= DATACENTER_DRAINING)
        return;
    for (unsigned e = 0; e < key->event_count; e++) {
        const struct write_event *event = &key->event[e];

        if (!bits_has(&siblings, e) || event->node != node || event->orphan ||
            bits_has(&key->buried, e))
            continue;
        unsigned copies = count_copies(s, dc, k, event->dot);

        if (copies >= needed && key->strict)
            bits_add(&s->dcs->dc[dc].settled[k], e);
        if (copies < needed && !is_entrusted(s, node, k, event->dot) && !forfeit_may_lack(s, k, e))
            sim_fail(s,
                     "%s: node %u removes its hint, and data centre %u has %u copies of write %u",
                     key->name, node, dc, copies, event->write);
    }
}

static bool dc_covers(struct sim *s, unsigned dc, unsigned k, struct dot dot)
{
    return count_copies(s, dc, k, dot) > 0;
}

/* Does a node or data centre have this write? A patch brings its changes under a dot of its own. */
static bool has_event(struct sim *s, unsigned holder, unsigned k, unsigned e,
                      bool (*has_dot)(struct sim *s, unsigned holder, unsigned k, struct dot dot))
{
    const struct key *key = &s->key[k];
    bool patched = false;

    if (has_dot(s, holder, k, key->event[e].dot))
        return true;
    for (unsigned by = e + 1; by < key->event_count && !patched; by++)
        patched =
            bits_has(&key->event[by].restores, e) && has_dot(s, holder, k, key->event[by].dot);
    return excuse_if(EXCUSE_PATCHED_WRITE, patched);
}

/* A write that was superseded need not arrive itself. */
void check_arrived(struct sim *s, unsigned node, unsigned dc, uint64_t watermark_ms)
{
    for (unsigned k = 0; k < s->keys && watermark_ms != SHIP_WATERMARK_UNKNOWN; k++) {
        const struct key *key = &s->key[k];
        struct bits *arrived = &s->dcs->dc[dc].arrived[k];

        for (unsigned e = 0; e < key->event_count; e++) {
            const struct write_event *event = &key->event[e];
            const struct write *w = &s->write[event->write];

            if (bits_has(arrived, e) || bits_has(&key->past, e) || bits_has(&key->buried, e) ||
                !w->acked || node_is_remote(s, node, event->node) ||
                WALL_START_MS + event->at_us / 1000 >= watermark_ms || only_event(key, w) < 0)
                continue;
            if (!has_event(s, dc, k, e, dc_covers) && !forfeit_may_lack(s, k, e))
                sim_fail(s,
                         "%s: node %u reports that data centre %u has write %u of node %u, which "
                         "it lacks",
                         key->name, node, dc, event->write, event->node);
            bits_add(arrived, e);
        }
    }
}

/* --- the watermark --- */

static void check_synced(struct sim *s, unsigned node, unsigned p, unsigned peer, uint64_t since_us)
{
    if (peer != node && s->node[node].repairer->agreed_us[p][peer] < since_us)
        sim_fail(s, "the watermark of node %u in partition %u omits node %u", node, p, peer);
}

/* The node must have synced with a replica, and with all that this replica has known of since then. */
static void check_replica(struct sim *s, unsigned node, unsigned p, unsigned replica,
                          uint64_t since_us)
{
    const struct ring_view *theirs = &s->node[replica].view;
    bool remote = node_is_remote(s, node, replica);

    check_synced(s, node, p, replica, since_us);
    /* A local peer's OPEN does not say when it was sent. */
    if (s->dcs->node[replica].topology_us + (remote ? 0 : SEC(4)) >= since_us)
        return;
    if (datacenter_list_hash(theirs) != datacenter_list_hash(&s->node[node].view))
        sim_fail(s, "the watermark of node %u moves although node %u lists other data centres",
                 node, replica);
    for (uint16_t member = 0; remote && member < theirs->member_count; member++)
        if (ring_keeps(&s->node[replica].index, p, member))
            check_synced(s, node, p, node_at(s, replica, member), since_us);
}

static void check_passed_writes(struct sim *s, unsigned node, unsigned k, uint64_t before_ms,
                                uint64_t horizon_ms)
{
    const struct key *key = &s->key[k];

    for (unsigned e = 0; e < key->event_count; e++) {
        const struct write_event *event = &key->event[e];
        uint64_t ms = WALL_START_MS + event->at_us / 1000 + DC_SKEW_MS;

        if (ms > before_ms && ms <= horizon_ms && !event->wrong_clock &&
            s->write[event->write].acked && only_event(key, &s->write[event->write]) >= 0 &&
            !bits_has(&key->buried, e) && !bits_has(&key->past, e) &&
            !has_event(s, node, k, e, oracle_node_covers) && !forfeit_may_lack(s, k, e))
            sim_fail(s, "%s: the watermark of node %u passes write %u, which it lacks", key->name,
                     node, event->write);
    }
}

/* The true time since when the replicas must have been compared for this watermark. */
static uint64_t synced_since_us(const struct sim *s, uint64_t horizon_ms)
{
    uint64_t synced_ms = horizon_ms + s->conf.late_after_ms - DC_SKEW_MS;

    return synced_ms > WALL_START_MS ? MS(synced_ms - WALL_START_MS) : 0;
}

/* The checks convert wall times to true ones. */
static bool is_by_wrong_clock(const struct sim *s, unsigned node, uint64_t horizon_ms)
{
    return excuse_if(EXCUSE_WATERMARK_CLOCK,
                     node_clock_was_wrong(s, node, synced_since_us(s, horizon_ms)));
}

void dc_check_proposal(struct sim *s, unsigned node, unsigned p, uint64_t horizon_ms)
{
    static struct datacenter_replica_list replicas[DC_PARTITIONS];
    const struct node *n = &s->node[node];
    uint64_t since_us = synced_since_us(s, horizon_ms);

    if (is_by_wrong_clock(s, node, horizon_ms))
        return;
    for (uint8_t i = 0; i < n->index.walk[p].primaries; i++)
        check_replica(s, node, p, node_at(s, node, n->index.walk[p].member[i]), since_us);
    for (uint8_t dc = 1; dc < datacenter_count(&n->view); dc++) {
        datacenter_remote_replicas(&n->view, dc, replicas);
        for (uint8_t i = 0; i < replicas[p].count; i++)
            check_replica(s, node, p, node_at(s, node, replicas[p].member[i]), since_us);
    }
}

void dc_check_watermark(struct sim *s, unsigned node, unsigned p, uint64_t before_ms)
{
    uint64_t horizon_ms = s->node[node].disk.vnode[p].horizon_ms;

    sim_trace(s, "watermark", node, p, horizon_ms);
    if ((s->amnesiacs >> node & 1) != 0 || is_by_wrong_clock(s, node, horizon_ms))
        return;
    FOR_ROWS (s, p, k)
        if (k < s->keys)
            check_passed_writes(s, node, k, before_ms, horizon_ms);
}

/* --- states --- */

static bool is_in_other_dc(const struct sim *s, unsigned node, unsigned k, unsigned event)
{
    for (unsigned dc = 0; dc < s->dcs->count; dc++)
        if (dc != s->node[node].site && count_copies(s, dc, k, s->key[k].event[event].dot) > 0)
            return true;
    return false;
}

/* A write that its client has repeated may have several events. Any of them carries it. */
static bool any_attempt_is_in_other_dc(const struct sim *s, unsigned node, unsigned k,
                                       unsigned write)
{
    for (unsigned e = 0; e < s->key[k].event_count; e++)
        if (s->key[k].event[e].write == write && is_in_other_dc(s, node, k, e))
            return true;
    return false;
}

/* Whatever a node has acknowledged, also as a fallback, a data centre that remains must have. */
static void check_drained(struct sim *s, unsigned node, unsigned k)
{
    const struct key *key = &s->key[k];
    struct bits seen, siblings = siblings_in(s, k, s->node[node].disk.durable.object[k], &seen);

    for (unsigned e = 0; e < key->event_count; e++) {
        unsigned write = key->event[e].write;

        if (!bits_has(&siblings, e) || !s->write[write].acked || bits_has(&key->buried, e))
            continue;
        bool arrived = is_in_other_dc(s, node, k, e);

        arrived |= excuse_if(EXCUSE_OTHER_ATTEMPT,
                             !arrived && any_attempt_is_in_other_dc(s, node, k, write));
        if (!arrived && !forfeit_may_lack(s, k, e))
            sim_fail(s, "%s: the data centre of node %u leaves with write %u", key->name, node,
                     write);
    }
}

void check_dc_state(struct sim *s, unsigned index)
{
    struct dcs *dcs = s->dcs;
    uint8_t state = dcs->dc[index].state;

    for (unsigned i = 0; i < dcs->count && state == DATACENTER_JOINING; i++)
        memcpy(dcs->dc[i].settled_at_join, dcs->dc[i].settled, sizeof dcs->dc[i].settled);
    FOR_DC_NODES (s, index, n)
        for (unsigned k = 0; k < s->keys && state == DATACENTER_LEFT; k++)
            check_drained(s, n, k);
}

static uint64_t digest_at(const struct sim *s, unsigned node, unsigned k)
{
    const struct blob *b = s->node[node].disk.durable.object[k];

    if (b == NULL)
        return 0;
    ASSERT(object_open(&opened, slice_of(b->bytes, b->len)) == 0);
    return object_digest(&opened);
}

const char *check_dcs_differ(struct sim *s)
{
    static char text[128];

    for (unsigned k = 0; k < s->keys; k++) {
        unsigned first = SIM_NODES;

        for (unsigned n = 0; n < s->nodes; n++) {
            if (dc_node_is_off(s, n) || !repair_is_primary(s, n, s->key[k].partition))
                continue;
            if (first == SIM_NODES)
                first = n;
            if (digest_at(s, n, k) == digest_at(s, first, k))
                continue;
            snprintf(text, sizeof text, "%s differs between nodes %u and %u", s->key[k].name, first,
                     n);
            return text;
        }
    }
    return NULL;
}

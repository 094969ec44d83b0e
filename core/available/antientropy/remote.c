/* Sync times with other data centres, and what follows from them. Every safety rule of remote.h is here. When exchanges
 * begin is decided in remote_schedule.c. */
#include "core/available/antientropy/remote_impl.h"

#include "base/check.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/varint.h"
#include "core/planted.h"

#include <string.h>

void remote_init(struct remote *r, const struct remote_conf *conf, uint32_t partitions,
                 uint64_t seed)
{
    *r = (struct remote){.conf = *conf, .partitions = partitions};
    rand_seed(&r->rand, seed);
}

bool remote_needs_table(const struct remote *r, const struct ring_view *view)
{
    return r->vnodes == NULL && view->remote_datacenters > 0;
}

/* Room to list the replicas of one data centre follows the vnodes. */
size_t remote_table_size(const struct remote *r)
{
    return r->partitions * (sizeof(struct remote_vnode) + sizeof(struct datacenter_replica_list));
}

void remote_set_table(struct remote *r, void *memory)
{
    ASSERT(r->vnodes == NULL && memory != NULL);
    r->vnodes = memory;
}

unsigned remote_find_slot(const struct remote *r, uint64_t id)
{
    unsigned slot = 0;

    while (slot < REMOTE_SLOTS && (id == 0 || r->slot[slot].id != id))
        slot++;
    return slot;
}

unsigned remote_find_slot_of(const struct remote *r, const struct node_id *member)
{
    uint16_t i = r->view->remote_count == 0 ? RING_NO_OWNER : ring_find_anywhere(r->view, member);

    if (i == RING_NO_OWNER || !datacenter_is_remote(r->view, i))
        return REMOTE_SLOTS;
    return remote_find_slot(r, r->view->datacenters[r->view->members[i].site].id);
}

static struct remote_peer *find_peer(struct remote_replicas *in, const struct node_id *id)
{
    for (uint8_t i = 0; i < in->count; i++)
        if (node_id_equal(&in->peer[i].id, id))
            return &in->peer[i];
    return NULL;
}

struct remote_peer *remote_find_peer(const struct remote *r, uint32_t partition, unsigned slot,
                                     const struct node_id *id)
{
    ASSERT(partition < r->partitions);
    return slot < REMOTE_SLOTS ? find_peer(&r->vnodes[partition].in[slot], id) : NULL;
}

/* ---- views ---- */

uint64_t remote_note_time(struct remote *r, uint64_t wall_ms)
{
    if (wall_ms > r->newest_ms)
        r->newest_ms = wall_ms;
    return r->newest_ms;
}

static uint64_t hash_ring(uint64_t datacenter, uint64_t epoch, const struct node_id *proposer)
{
    uint8_t bytes[16 + NODE_ID_BYTES];

    memcpy(store_le64(store_le64(bytes, datacenter), epoch), proposer->b, NODE_ID_BYTES);
    return hash64(bytes, sizeof bytes);
}

/* A sum, so that both ends get the same. */
static uint64_t hash_topology(const struct remote *r, const struct ring_datacenter *d)
{
    const struct ring_view *v = r->view;

    if (COORD_BUG(WATERMARK_ANY_RING))
        return r->list_hash;
    return (r->list_hash + hash_ring(v->datacenters[0].id, v->epoch, &v->proposer) +
            hash_ring(d->id, d->epoch, &d->proposer)) |
           1;
}

static bool is_reachable(const struct ring_view *v, const struct ring_datacenter *d)
{
    for (uint16_t i = d->first; i < d->first + d->count; i++)
        if (v->members[i].state < MEMBER_FAULTY)
            return true;
    return false;
}

static void update_replicas(struct remote *r, struct remote_replicas *in,
                            const struct datacenter_replica_list *replicas, struct remote_time now)
{
    struct remote_replicas old = *in;

    in->count = replicas->count;
    in->settled = replicas->settled;
    for (uint8_t i = 0; i < replicas->count; i++) {
        const struct member *m = &r->view->members[replicas->member[i]];
        const struct remote_peer *known = find_peer(&old, &m->id);
        struct remote_peer *peer = &in->peer[i];

        *peer = known != NULL ? *known : (struct remote_peer){.id = m->id, .known_ms = now.wall_ms};
        if (!peer->reachable && m->state < MEMBER_FAULTY)
            remote_schedule_soon(r, peer, now);
        peer->member = replicas->member[i];
        peer->reachable = m->state < MEMBER_FAULTY;
    }
}

static void update_slot(struct remote *r, unsigned slot, struct remote_time now)
{
    struct datacenter_replica_list *replicas = (void *)(r->vnodes + r->partitions);
    struct remote_slot *s = &r->slot[slot];
    const struct ring_datacenter *d = remote_datacenter(r, slot);
    uint64_t topology = hash_topology(r, d);
    bool reachable = is_reachable(r->view, d);

    if (topology != s->topology)
        s->since_ms = remote_note_time(r, now.wall_ms);
    if (s->reachable && !reachable)
        s->lost_ms = now.wall_ms;
    if (!s->reachable && reachable)
        s->returned_us = s->hints_since_us = now.mono_us;
    s->topology = topology;
    s->reachable = reachable;
    datacenter_remote_replicas(r->view, s->dc, replicas);
    for (uint32_t p = 0; p < r->partitions; p++)
        update_replicas(r, &r->vnodes[p].in[slot], &replicas[p], now);
}

static void assign_slots(struct remote *r)
{
    for (unsigned slot = 0; slot < REMOTE_SLOTS; slot++) {
        uint8_t dc = datacenter_find(r->view, r->slot[slot].id);

        if (r->slot[slot].id == 0 || (dc != DATACENTER_NONE && dc != 0))
            continue;
        r->slot[slot] = (struct remote_slot){0};
        for (uint32_t p = 0; p < r->partitions; p++)
            memset(&r->vnodes[p].in[slot], 0, sizeof r->vnodes[p].in[slot]);
    }
    for (uint8_t dc = 1; dc < datacenter_count(r->view); dc++) {
        uint64_t id = r->view->datacenters[dc].id;
        unsigned slot = remote_find_slot(r, id);

        for (unsigned unused = 0; slot == REMOTE_SLOTS && unused < REMOTE_SLOTS; unused++)
            if (r->slot[unused].id == 0)
                slot = unused;
        ASSERT(id != 0 && slot < REMOTE_SLOTS);
        r->slot[slot].id = id;
        r->slot[slot].dc = dc;
    }
}

void remote_set_view(struct remote *r, const struct ring_view *view, const struct ring_index *index,
                     struct remote_time now)
{
    uint64_t list_hash = datacenter_list_hash(view);

    ASSERT(!remote_needs_table(r, view) && r->partitions == 1u << view->q_bits);
    r->view = view;
    r->index = index;
    if (list_hash != r->list_hash)
        r->list_since_ms = remote_note_time(r, now.wall_ms);
    if (view->datacenters[0].state != r->state)
        r->state_since_ms = remote_note_time(r, now.wall_ms);
    r->list_hash = list_hash;
    r->state = view->datacenters[0].state;
    assign_slots(r);
    for (unsigned slot = 0; slot < REMOTE_SLOTS; slot++)
        if (r->slot[slot].id != 0)
            update_slot(r, slot, now);
}

static void forget_sync_times(struct remote_vnode *v, uint64_t now_ms)
{
    v->caught_up_ms = v->lost_ms = 0;
    v->has_intact_source = false;
    for (unsigned slot = 0; slot < REMOTE_SLOTS; slot++) {
        v->in[slot].fresh_ms = v->in[slot].reopened_ms = 0;
        for (uint8_t i = 0; i < v->in[slot].count; i++) {
            struct remote_peer *peer = &v->in[slot].peer[i];

            peer->agreed_ms = peer->taken_ms = peer->compared_ms = peer->due_us = 0;
            peer->known_ms = now_ms;
        }
    }
}

void remote_clock_set(struct remote *r, struct remote_time now)
{
    r->newest_ms = r->state_since_ms = now.wall_ms;
    if (r->list_since_ms != 0)
        r->list_since_ms = now.wall_ms;
    for (unsigned slot = 0; slot < REMOTE_SLOTS; slot++) {
        r->slot[slot].since_ms = now.wall_ms;
        r->slot[slot].lost_ms = 0;
        r->slot[slot].gaps = (struct remote_gaps){0};
    }
    for (uint32_t p = 0; r->vnodes != NULL && p < r->partitions; p++)
        forget_sync_times(&r->vnodes[p], now.wall_ms);
}

void remote_heard(struct remote *r, uint32_t partition, uint64_t vnode, enum standing standing)
{
    ASSERT(partition < r->partitions);
    if (r->vnodes == NULL)
        return;
    struct remote_vnode *v = &r->vnodes[partition];

    if (v->id != vnode)
        forget_sync_times(v, r->newest_ms);
    for (unsigned slot = 0; slot < REMOTE_SLOTS; slot++)
        if (v->id != vnode || v->standing != standing)
            remote_gaps_reopen(r, partition, slot);
    if (standing == STANDING_WHOLE || !remote_keeps(r, partition))
        v->lost_ms = 0;
    v->has_intact_source &= remote_keeps(r, partition);
    v->id = vnode;
    v->standing = (uint8_t)standing;
}

/* ---- exchanges ---- */

static uint64_t topology_with(const struct remote *r, unsigned slot)
{
    return slot < REMOTE_SLOTS ? r->slot[slot].topology : r->list_hash;
}

void remote_describe(const struct remote *r, const struct node_id *peer, struct remote_time now,
                     struct exchange_side *side)
{
    unsigned slot = remote_find_slot_of(r, peer);

    side->topology = topology_with(r, slot);
    side->remote = slot < REMOTE_SLOTS;
    if (side->remote)
        side->needs_ms = remote_needs_ms(r, side->partition, peer);
    else
        remote_schedule_describe(r, now, side);
}

/* A replica that is being rebuilt may lack a write of its data centre that another one received after its own exchange
 * with this node. The watermark would pass that write. */
static bool record(struct remote *r, unsigned slot, const struct node_id *id,
                   const struct exchange *x)
{
    const struct exchange_side *mine = exchange_mine(x);
    struct remote_peer *peer = remote_find_peer(r, mine->partition, slot, id);
    uint32_t role = exchange_theirs_flags(x) & (EXCHANGE_WHOLE | EXCHANGE_SURPLUS);

    if (peer == NULL || r->vnodes[mine->partition].id != mine->vnode)
        return false;
    peer->compared_ms = max_u64(peer->compared_ms, exchange_taken_until(x));
    if (role != EXCHANGE_WHOLE)
        return false;
    peer->agreed_ms = max_u64(peer->agreed_ms, exchange_as_of(x));
    peer->taken_ms = max_u64(peer->taken_ms, exchange_taken_until(x));
    return true;
}

static void note_source(struct remote *r, const struct exchange *x)
{
    const struct exchange_side *mine = exchange_mine(x);

    if (r->vnodes != NULL && r->vnodes[mine->partition].id == mine->vnode &&
        exchange_outcome(x) == EXCHANGE_AGREEMENT && exchange_is_led(x) &&
        exchange_peer_is_intact(x))
        r->vnodes[mine->partition].has_intact_source = true;
}

bool remote_ended(struct remote *r, const struct node_id *peer, const struct exchange *x,
                  struct remote_time now)
{
    const struct exchange_side *mine = exchange_mine(x);
    unsigned slot = remote_find_slot_of(r, peer);
    bool same_topology =
        mine->topology == topology_with(r, slot) && mine->topology == exchange_theirs_topology(x);
    bool counts = exchange_outcome(x) == EXCHANGE_AGREEMENT && exchange_as_of(x) <= now.wall_ms &&
                  (same_topology || COORD_BUG(WATERMARK_ANY_VIEW));

    ASSERT(exchange_outcome(x) != EXCHANGE_RUNNING);
    remote_note_time(r, now.wall_ms);
    if (!mine->remote) {
        note_source(r, x);
        remote_schedule_hear(r, peer, x, now);
        return counts;
    }
    remote_schedule_next(r, slot, peer, x, now);
    return counts && record(r, slot, peer, x);
}

/* ---- the watermark ---- */

static bool is_left_out(const struct remote *r, unsigned slot, const struct remote_replicas *in,
                        uint8_t i)
{
    return (COORD_BUG(WATERMARK_SKIPS_CUT) && !in->peer[i].reachable) ||
           (COORD_BUG(WATERMARK_SKIPS_NEXT) && i >= in->settled) ||
           (COORD_BUG(WATERMARK_SKIPS_JOINING) &&
            remote_datacenter(r, slot)->state == DATACENTER_JOINING);
}

/* 0: a remote replica has no sync time that counts. */
static uint64_t synced_until_ms(const struct remote *r, uint32_t partition, unsigned slot)
{
    const struct remote_replicas *in = &r->vnodes[partition].in[slot];
    uint64_t oldest_ms = in->count == 0 ? 0 : UINT64_MAX;

    for (uint8_t i = 0; i < in->count; i++)
        if (in->peer[i].agreed_ms < oldest_ms && !is_left_out(r, slot, in, i))
            oldest_ms = in->peer[i].agreed_ms;
    return oldest_ms > r->slot[slot].since_ms ? oldest_ms : 0;
}

/* A data centre outside the cluster sees no other one. Its watermark would declare all their data dead. */
static bool has_watermark(const struct remote *r)
{
    return r->state == DATACENTER_ACTIVE_ALONE ||
           (r->state >= DATACENTER_ACTIVE && r->state <= DATACENTER_DRAINING);
}

bool remote_move_horizon(const struct remote *r, uint32_t partition, const struct horizon *local,
                         uint64_t now_ms, uint64_t late_ms, uint64_t *horizon_ms)
{
    uint64_t until_ms = now_ms;

    if (!has_watermark(r))
        return false;
    for (unsigned slot = 0; slot < REMOTE_SLOTS && !COORD_BUG(WATERMARK_IS_LOCAL); slot++) {
        if (r->slot[slot].id == 0)
            continue;
        uint64_t synced_ms =
            r->vnodes[partition].id == local->vnode ? synced_until_ms(r, partition, slot) : 0;

        if (synced_ms < until_ms)
            until_ms = synced_ms;
    }
    /* A data centre that has gone may have left old writes with a local peer after its last sync time. */
    if (!COORD_BUG(WATERMARK_ANY_VIEW))
        late_ms = max_u64(late_ms, r->list_since_ms);
    return horizon_move(local, r->view, &r->index->walk[partition], r->conf.hint_age_ms, until_ms,
                        late_ms, horizon_ms);
}

bool remote_is_replica(const struct remote *r, uint32_t partition, uint16_t member)
{
    const struct member *m = &r->view->members[member];

    if (!datacenter_is_remote(r->view, member))
        return ring_keeps(r->index, partition, member);
    return remote_find_peer(r, partition, remote_find_slot(r, r->view->datacenters[m->site].id),
                            &m->id) != NULL;
}

uint64_t remote_rings_hash(const struct remote *r)
{
    const struct ring_view *v = r->view;
    uint64_t hash = r->list_hash + hash_ring(v->remote_datacenters > 0 ? v->datacenters[0].id : 0,
                                             v->epoch, &v->proposer);

    for (uint8_t dc = 1; dc < datacenter_count(v); dc++)
        hash += hash_ring(v->datacenters[dc].id, v->datacenters[dc].epoch,
                          &v->datacenters[dc].proposer);
    return hash;
}

uint64_t remote_oldest_sync_ms(const struct remote *r, uint8_t dc, uint64_t now_ms)
{
    unsigned slot = remote_find_slot(r, r->view->datacenters[dc].id);
    uint64_t oldest_ms = now_ms;

    ASSERT(slot < REMOTE_SLOTS);
    if (r->view->datacenters[dc].epoch == 0 && r->slot[slot].since_ms < now_ms)
        return r->slot[slot].since_ms;
    for (uint32_t p = 0; p < r->partitions; p++) {
        const struct remote_replicas *in = &r->vnodes[p].in[slot];

        for (uint8_t i = 0; i < in->count && remote_keeps(r, p); i++) {
            uint64_t ms = in->peer[i].agreed_ms != 0 ? in->peer[i].agreed_ms : in->peer[i].known_ms;

            if (ms < oldest_ms)
                oldest_ms = ms;
        }
    }
    return oldest_ms;
}

/* ---- lost replicas ---- */

bool remote_is_lost(const struct remote *r, uint32_t partition)
{
    ASSERT(r->vnodes == NULL || partition < r->partitions);
    return r->vnodes != NULL && r->vnodes[partition].lost_ms != 0;
}

static bool is_serving(const struct remote *r, unsigned slot)
{
    return r->slot[slot].id != 0 && datacenter_serves(remote_datacenter(r, slot));
}

/* What a lost replica has from the primaries of one data centre. */
struct sources {
    unsigned compared, in_sync; /* the second is a part of the first */
    unsigned awaited, declined; /* the reachable others; likewise */
};

static struct sources count_sources(const struct remote *r, uint32_t partition, unsigned slot)
{
    const struct remote_vnode *v = &r->vnodes[partition];
    const struct remote_replicas *in = &v->in[slot];
    struct sources sources = {};

    for (const struct remote_peer *peer = in->peer; peer < in->peer + in->settled; peer++) {
        if (peer->compared_ms > v->lost_ms) {
            sources.compared++;
            sources.in_sync += peer->taken_ms > v->lost_ms;
        } else if (peer->reachable) {
            sources.awaited++;
            sources.declined += peer->declined;
        }
    }
    return sources;
}

static bool is_refilled(const struct remote *r, uint32_t partition)
{
    bool has_all = true;

    for (unsigned slot = 0; slot < REMOTE_SLOTS; slot++) {
        if (!is_serving(r, slot))
            continue;
        struct sources sources = count_sources(r, partition, slot);

        if (sources.in_sync > 0 && sources.awaited == sources.declined)
            return true;
        has_all &= sources.compared > 0 && sources.awaited == 0;
    }
    return has_all;
}

enum standing remote_judge_rebuilt(struct remote *r, uint32_t partition, bool has_kept_data,
                                   struct remote_time now)
{
    ASSERT(partition < r->partitions);
    if (r->vnodes == NULL)
        return remote_bootstraps_in_sync(r->view) ? STANDING_WHOLE : STANDING_MISSING;
    struct remote_vnode *v = &r->vnodes[partition];

    if (!remote_allows_in_sync(r, partition))
        return (enum standing)v->standing;
    if (!datacenter_serves(&r->view->datacenters[0]) || COORD_BUG(REBUILT_FROM_NOTHING))
        return STANDING_WHOLE;
    if (v->lost_ms == 0 && !has_kept_data && !v->has_intact_source)
        v->lost_ms = remote_note_time(r, now.wall_ms);
    return v->lost_ms == 0 || is_refilled(r, partition) ? STANDING_WHOLE : STANDING_MISSING;
}

/* ---- joining and draining ---- */

uint64_t remote_work_since_ms(const struct remote *r)
{
    return r->state_since_ms + r->conf.request_timeout_ms;
}

static uint64_t work_since_ms(const struct remote *r, unsigned slot)
{
    uint64_t since_ms = remote_work_since_ms(r);

    since_ms = max_u64(since_ms, r->slot[slot].since_ms);
    return since_ms;
}

static bool is_filled_from(const struct remote *r, uint32_t partition, unsigned slot)
{
    const struct remote_replicas *in = &r->vnodes[partition].in[slot];
    unsigned taken = 0, missing = 0;

    for (uint8_t i = 0; i < in->settled; i++) {
        if (in->peer[i].taken_ms > work_since_ms(r, slot))
            taken++;
        else
            missing += in->peer[i].reachable;
    }
    return COORD_BUG(JOINED_FROM_ONE) ? taken > 0 : missing == 0 && taken >= remote_half_of(in);
}

/* While the partition moves there, the new replicas may have been filled already, and the old ones are about to go. */
static bool is_drained_to(const struct remote *r, uint32_t partition, unsigned slot)
{
    const struct remote_replicas *in = &r->vnodes[partition].in[slot];
    uint64_t since_ms = COORD_BUG(DRAINED_BEFORE) ? 0 : work_since_ms(r, slot);
    unsigned given = 0;

    for (uint8_t i = 0; i < in->count; i++)
        given += in->peer[i].agreed_ms > since_ms;
    return given >= (in->count > in->settled ? in->count : remote_half_of(in));
}

/* Does the local data centre fill from this one, or drain to it? */
static bool is_partner(const struct remote *r, unsigned slot)
{
    if (r->slot[slot].id == 0)
        return false;
    if (r->state == DATACENTER_JOINING)
        return datacenter_serves(remote_datacenter(r, slot));
    return r->state == DATACENTER_DRAINING &&
           remote_datacenter(r, slot)->state < DATACENTER_LEAVING;
}

static bool is_done_with(const struct remote *r, uint32_t partition, unsigned slot)
{
    return r->state == DATACENTER_JOINING ? is_filled_from(r, partition, slot)
                                          : is_drained_to(r, partition, slot);
}

static bool is_done_with_all(const struct remote *r, uint32_t partition)
{
    unsigned partners = 0;

    for (unsigned slot = 0; slot < REMOTE_SLOTS; slot++) {
        if (!is_partner(r, slot))
            continue;
        if (!is_done_with(r, partition, slot))
            return false;
        partners++;
    }
    return partners > 0;
}

uint64_t remote_peer_needs_ms(const struct remote *r, uint32_t partition, unsigned slot,
                              const struct remote_peer *peer)
{
    const struct remote_vnode *v = &r->vnodes[partition];
    uint64_t since_ms = work_since_ms(r, slot), gap_ms = remote_gaps_needs_ms(r, partition, slot);
    bool is_source = peer < v->in[slot].peer + v->in[slot].settled;

    if (v->lost_ms != 0 && is_serving(r, slot) && is_source && peer->compared_ms <= v->lost_ms)
        return v->lost_ms;
    if (gap_ms != 0)
        return peer->agreed_ms <= gap_ms ? gap_ms : 0;
    if (!is_partner(r, slot) || is_done_with(r, partition, slot))
        return 0;
    if (r->state == DATACENTER_DRAINING)
        return peer->agreed_ms <= since_ms ? since_ms : 0;
    return v->standing != STANDING_WHOLE && is_source && peer->taken_ms <= since_ms ? since_ms : 0;
}

uint64_t remote_needs_ms(const struct remote *r, uint32_t partition, const struct node_id *peer)
{
    unsigned slot = remote_find_slot_of(r, peer);
    const struct remote_peer *p = remote_find_peer(r, partition, slot, peer);

    return p == NULL ? 0 : remote_peer_needs_ms(r, partition, slot, p);
}

bool remote_allows_in_sync(const struct remote *r, uint32_t partition)
{
    return remote_bootstraps_in_sync(r->view) || COORD_BUG(JOINED_EMPTY) ||
           is_done_with_all(r, partition);
}

/* The local primaries may be drained already when they receive a fallback's data. */
bool remote_allows_drop(const struct remote *r, uint32_t partition)
{
    return (r->state != DATACENTER_LEAVING && r->state != DATACENTER_DRAINING) ||
           is_done_with_all(r, partition);
}

bool remote_is_done(const struct remote *r, uint32_t partition, uint64_t vnode,
                    enum standing standing)
{
    /* Only a filled replica comes in sync, and the standing survives a restart. */
    if (r->state == DATACENTER_JOINING)
        return standing == STANDING_WHOLE;
    if (COORD_BUG(DRAINED_WITHOUT_FALLBACKS) && !remote_keeps(r, partition))
        return true;
    return is_done_with_all(r, partition) && r->vnodes[partition].id == vnode;
}

/* When remote exchanges begin, and which are accepted. See remote.h. A wrong decision here costs time or bandwidth, and
 * never data. */
#include "core/available/antientropy/remote_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "base/varint.h"
#include "core/planted.h"

enum {
    FIRST_US = 500000, /* over which the first exchanges with a peer are spread */
    AGAIN_US = 1000000,
    BUSY_US = 100000, /* after a refusal; doubles */
    BUSY_DOUBLINGS = 3,
    RETRY_US = 500000, /* after a failure; doubles */
    RETRY_DOUBLINGS = 4,
    PAIRS = 8,     /* times within the time slot of a partition, */
    PAIR_MS = 300, /* ... so far apart */
    RECENT_INTERVALS = 3,
    RECENT_SLACK_MS = 5000,
    POLL_MS = 10000,
    HINTS_LINGER_US = 5000000,
};
#define HINTS_LONGEST_US (900 * 1000000ull) /* after which exchanges begin all the same */

/* An entry of exchange_side.progress: the data centre's ID, fresh_ms, and these flags. */
enum progress_flags {
    PROGRESS_CARRIES = 1, /* the sender can repair this partition with that data centre */
    PROGRESS_HINTS = 2,   /* the sender has a backlog of hints for it */
    PROGRESS_GAP = 4      /* the sender hands off a vnode with an open gap */
};

/* ---- hints ---- */

static void give_way_to_hints(struct remote_slot *s, struct remote_time now)
{
    if (now.mono_us >= s->hints_until_us)
        s->hints_since_us = now.mono_us;
    s->hints_until_us = now.mono_us + HINTS_LINGER_US;
}

void remote_note_hints(struct remote *r, uint8_t dc, struct remote_time now)
{
    unsigned slot = remote_find_slot(r, r->view->datacenters[dc].id);

    ASSERT(slot < REMOTE_SLOTS);
    r->slot[slot].own_hints_until_us = now.mono_us + 2 * (uint64_t)AGAIN_US;
    give_way_to_hints(&r->slot[slot], now);
}

static bool waits_for_hints(const struct remote_slot *s, struct remote_time now)
{
    return now.mono_us < s->hints_until_us && now.mono_us - s->hints_since_us < HINTS_LONGEST_US;
}

/* ---- the backlog ---- */

static uint64_t recent_ms(const struct remote *r)
{
    return RECENT_INTERVALS * r->conf.interval_ms + RECENT_SLACK_MS;
}

static bool is_behind(const struct remote *r, uint32_t partition, unsigned slot,
                      struct remote_time now)
{
    uint64_t fresh_ms = r->vnodes[partition].in[slot].fresh_ms;

    return fresh_ms <= r->slot[slot].lost_ms || fresh_ms + recent_ms(r) < now.wall_ms;
}

/* The place of a local member in the preference list. Others come last. */
static unsigned rank_of(const struct remote *r, uint32_t partition, uint16_t member)
{
    int rank = ring_walk_primary(&r->index->walk[partition], member);

    return rank < 0 ? LIMIT_REPLICAS : (unsigned)rank;
}

static bool is_first_alive(const struct remote *r, uint32_t partition)
{
    const struct ring_walk *walk = &r->index->walk[partition];

    for (uint8_t i = 0; i < walk->primaries && walk->member[i] != r->view->self; i++)
        if (r->view->members[walk->member[i]].state < MEMBER_FAULTY)
            return false;
    return true;
}

static bool waits_for_primary(const struct remote *r, uint32_t partition, unsigned slot,
                              struct remote_time now)
{
    uint64_t since_us = r->slot[slot].returned_us;

    return is_behind(r, partition, slot, now) && !is_first_alive(r, partition) &&
           (now.mono_us < since_us + 1000 * recent_ms(r) ||
            now.mono_us < r->vnodes[partition].in[slot].carried_until_us);
}

static bool is_available(const struct remote_peer *peer)
{
    return peer->reachable && peer->failures == 0 && !peer->declined;
}

/* After any failure the next primary may try, because the fault may be this node's. */
static bool carries(const struct remote *r, uint32_t partition, unsigned slot)
{
    const struct remote_replicas *in = &r->vnodes[partition].in[slot];
    bool available = false;

    for (uint8_t i = 0; i < in->count; i++) {
        if (in->peer[i].reachable && in->peer[i].failures > 0)
            return false;
        available |= is_available(&in->peer[i]);
    }
    return available && remote_may_begin(r, partition);
}

void remote_schedule_describe(const struct remote *r, struct remote_time now,
                              struct exchange_side *side)
{
    side->progress.len = 0;
    for (unsigned slot = 0; slot < REMOTE_SLOTS; slot++) {
        const struct remote_slot *s = &r->slot[slot];
        uint8_t *entry = side->progress.bytes + side->progress.len;

        if (s->id == 0)
            continue;
        entry = store_le64(store_le64(entry, s->id), r->vnodes[side->partition].in[slot].fresh_ms);
        *entry = (uint8_t)((carries(r, side->partition, slot) ? PROGRESS_CARRIES : 0) |
                           (now.mono_us < s->own_hints_until_us ? PROGRESS_HINTS : 0));
        if ((side->flags & EXCHANGE_SURPLUS) != 0 && remote_gaps_is_open(r, side->partition, slot))
            *entry |= PROGRESS_GAP;
        side->progress.len += EXCHANGE_PROGRESS_ENTRY;
    }
}

void remote_schedule_hear(struct remote *r, const struct node_id *id, const struct exchange *x,
                          struct remote_time now)
{
    const struct exchange_progress *progress = exchange_theirs_progress(x);
    uint32_t partition = exchange_mine(x)->partition;

    for (size_t at = 0; at < progress->len; at += EXCHANGE_PROGRESS_ENTRY) {
        const uint8_t *entry = progress->bytes + at;
        unsigned slot = remote_find_slot(r, load_le64(entry));
        uint64_t fresh_ms = load_le64(entry + 8);

        if (slot == REMOTE_SLOTS)
            continue;
        struct remote_replicas *in = &r->vnodes[partition].in[slot];

        if (entry[16] & PROGRESS_GAP && !COORD_BUG(GAP_NOT_INHERITED))
            remote_gaps_reopen(r, partition, slot);
        if (entry[16] & PROGRESS_HINTS)
            give_way_to_hints(&r->slot[slot], now);
        if (entry[16] & PROGRESS_CARRIES &&
            rank_of(r, partition, ring_find(r->view, id)) < rank_of(r, partition, r->view->self))
            in->carried_until_us = now.mono_us + 1000 * recent_ms(r);
        if (exchange_outcome(x) == EXCHANGE_AGREEMENT && fresh_ms > in->fresh_ms)
            in->fresh_ms = fresh_ms < now.wall_ms ? fresh_ms : now.wall_ms;
    }
}

uint64_t remote_caught_up_ms(const struct remote *r, uint32_t partition)
{
    return r->vnodes == NULL ? 0 : r->vnodes[partition].caught_up_ms;
}

uint64_t remote_poll_ms(const struct remote *r, uint32_t partition, struct remote_time now)
{
    for (unsigned slot = 0; slot < REMOTE_SLOTS; slot++)
        if (r->slot[slot].reachable && remote_keeps(r, partition) && now.wall_ms > POLL_MS &&
            carries(r, partition, slot) && waits_for_primary(r, partition, slot, now))
            return now.wall_ms - POLL_MS;
    return 0;
}

/* ---- beginning and accepting ---- */

static bool is_in_sync(const struct remote *r, uint32_t partition)
{
    return remote_keeps(r, partition) && r->vnodes[partition].standing == STANDING_WHOLE;
}

/* A stale replica first becomes incomplete. */
static bool refills(const struct remote *r, uint32_t partition)
{
    return remote_is_lost(r, partition) && r->vnodes[partition].standing == STANDING_MISSING;
}

bool remote_may_begin(const struct remote *r, uint32_t partition)
{
    if (r->view->remote_datacenters == 0)
        return false;
    if (remote_keeps(r, partition))
        return is_in_sync(r, partition) || refills(r, partition) || r->state == DATACENTER_JOINING;
    bool gives = r->state == DATACENTER_DRAINING;

    for (unsigned slot = 0; slot < REMOTE_SLOTS; slot++)
        gives |= remote_gaps_needs_ms(r, partition, slot) != 0;
    /* The local primaries see a stale vnode first: a remote replica may have no watermark yet. */
    return gives && r->vnodes[partition].standing != STANDING_AWAY;
}

static const struct remote_peer *next_in(const struct remote *r, uint32_t partition, unsigned slot,
                                         struct remote_time now)
{
    const struct remote_replicas *in = &r->vnodes[partition].in[slot];
    bool in_sync = is_in_sync(r, partition), keeps = remote_keeps(r, partition);
    bool behind = keeps && is_behind(r, partition, slot, now);

    if ((keeps && waits_for_primary(r, partition, slot, now)) ||
        ((in_sync || r->state == DATACENTER_ACTIVE) && !refills(r, partition) &&
         waits_for_hints(&r->slot[slot], now)))
        return NULL;
    for (uint8_t i = 0; i < in->count; i++) {
        const struct remote_peer *peer = &in->peer[i];
        uint64_t needs_ms = remote_peer_needs_ms(r, partition, slot, peer);
        bool has_backlog = behind && is_available(peer);
        bool due = needs_ms != 0 ? needs_ms < now.wall_ms
                                 : in_sync && (has_backlog || peer->due_us <= now.mono_us);

        if (due && peer->reachable && peer->retry_us <= now.mono_us)
            return peer;
        if (has_backlog && (due || needs_ms != 0))
            break; /* the later ones wait for this one */
    }
    return NULL;
}

/* The peer that was tried longest ago comes first, so that no data centre starves. */
uint16_t remote_next(const struct remote *r, uint32_t partition, struct remote_time now)
{
    const struct remote_peer *next = NULL;

    if (!remote_may_begin(r, partition))
        return RING_NO_OWNER;
    for (unsigned slot = 0; slot < REMOTE_SLOTS; slot++) {
        const struct remote_peer *peer =
            r->slot[slot].id != 0 ? next_in(r, partition, slot, now) : NULL;

        if (peer != NULL && (next == NULL || peer->retry_us < next->retry_us))
            next = peer;
    }
    return next != NULL ? next->member : RING_NO_OWNER;
}

int remote_admit(const struct remote *r, const struct node_id *peer, const struct repair_OPEN *open,
                 struct remote_time now)
{
    unsigned slot = remote_find_slot_of(r, peer);

    ASSERT(open->partition < r->partitions);
    if (slot == REMOTE_SLOTS)
        return -ERR_DENIED;
    if (refills(r, open->partition) && (open->flags & (EXCHANGE_WHOLE | EXCHANGE_SURPLUS)) == 0)
        return 0;
    if (!is_in_sync(r, open->partition))
        return -ERR_NOTWHOLE;
    if ((open->flags & EXCHANGE_WHOLE) == 0)
        return 0; /* it joins, drains or is lost */
    return waits_for_hints(&r->slot[slot], now) || waits_for_primary(r, open->partition, slot, now)
               ? -ERR_BUSY
               : 0;
}

/* ---- the next time ---- */

void remote_schedule_soon(struct remote *r, struct remote_peer *peer, struct remote_time now)
{
    peer->failures = peer->refusals = 0;
    peer->declined = false;
    peer->due_us = 0;
    peer->retry_us = now.mono_us + rand_below(&r->rand, FIRST_US);
}

/* A partition has the same time slot as in local repair, so that one flush serves all its exchanges. One end of a pair begins.
 * The other end begins an interval later, if it has heard nothing. */
static uint64_t next_due_us(const struct remote *r, uint32_t partition,
                            const struct remote_peer *peer, struct remote_time now)
{
    const struct node_id *self = &r->view->members[r->view->self].id;
    uint64_t interval = r->conf.interval_ms, pair = (self->b[0] + peer->id.b[0]) % PAIRS;
    uint64_t offset = (interval * partition / r->partitions + pair * PAIR_MS) % interval;
    uint64_t left = interval - (now.wall_ms + interval - offset) % interval;
    bool lower = memcmp(self->b, peer->id.b, NODE_ID_BYTES) < 0;

    if (left < interval / 4)
        left += interval;
    if (lower != ((partition & 1) == 0))
        left += interval;
    return now.mono_us + 1000 * left;
}

static void back_off(struct remote *r, struct remote_peer *peer, uint64_t us,
                     struct remote_time now)
{
    peer->retry_us = now.mono_us + us + rand_below(&r->rand, us);
}

static void pause_pair(const struct remote *r, struct remote_peer *peer, struct remote_time now)
{
    uint64_t half_interval_us = 500 * r->conf.interval_ms;

    peer->retry_us = now.mono_us + (half_interval_us < AGAIN_US ? half_interval_us : AGAIN_US);
}

static void note_failure(struct remote *r, struct remote_peer *peer, struct remote_time now)
{
    back_off(r, peer, (uint64_t)RETRY_US / 2 << peer->failures, now);
    peer->failures += peer->failures < RETRY_DOUBLINGS;
}

void remote_not_begun(struct remote *r, uint32_t partition, const struct node_id *peer, int error,
                      struct remote_time now)
{
    struct remote_peer *p = remote_find_peer(r, partition, remote_find_slot_of(r, peer), peer);

    if (p != NULL && (error == -ERR_BUSY || error == -ERR_AGAIN))
        back_off(r, p, BUSY_US, now);
    else if (p != NULL)
        note_failure(r, p, now);
}

static void note_fresh(struct remote *r, unsigned slot, const struct exchange *x,
                       struct remote_time now)
{
    uint32_t partition = exchange_mine(x)->partition;
    struct remote_vnode *v = &r->vnodes[partition];
    uint64_t fresh_ms = exchange_taken_until(x) != 0 ? exchange_taken_until(x) : exchange_as_of(x);

    if (!remote_keeps(r, partition) || (exchange_theirs_flags(x) & EXCHANGE_WHOLE) == 0)
        return;
    if (is_behind(r, partition, slot, now))
        v->caught_up_ms = now.wall_ms;
    if (fresh_ms > v->in[slot].fresh_ms)
        v->in[slot].fresh_ms = fresh_ms;
}

void remote_schedule_next(struct remote *r, unsigned slot, const struct node_id *id,
                          const struct exchange *x, struct remote_time now)
{
    uint32_t partition = exchange_mine(x)->partition;
    struct remote_peer *peer = remote_find_peer(r, partition, slot, id);
    bool agreed = exchange_outcome(x) == EXCHANGE_AGREEMENT;

    if (peer == NULL || r->view->self == RING_NO_OWNER || (!agreed && !exchange_is_led(x)))
        return;
    if (agreed || exchange_error(x) == -ERR_NOTWHOLE) {
        peer->failures = peer->refusals = 0;
        peer->declined = (exchange_theirs_flags(x) & EXCHANGE_WHOLE) == 0;
        peer->due_us = next_due_us(r, partition, peer, now);
        if (exchange_is_led(x))
            pause_pair(r, peer, now);
        if (agreed)
            note_fresh(r, slot, x, now);
    } else if (exchange_error(x) == -ERR_BUSY) {
        back_off(r, peer, (uint64_t)BUSY_US << peer->refusals, now);
        peer->refusals += peer->refusals < BUSY_DOUBLINGS;
    } else {
        note_failure(r, peer, now);
    }
}

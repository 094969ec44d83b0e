/* Hinted handoff: the walk over hints, what is in flight, and when a hint may go. Runs in workers and
 * in the simulator. */
#include "core/available/handoff/handoff.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "base/token_bucket.h"
#include "core/available/handoff/handoff_ship.h"
#include "core/limits.h"
#include "core/planted.h"

#include <string.h>

enum {
    BATCH = 256,        /* positions taken at once: the store goes through its buffers each time */
    SENDS = 64,         /* objects sent in one call, so that clients are served between two */
    STEPS = 512,        /* pairs of target and partition looked at in one call */
    WINDOW_MS = 200,    /* of the rate may be in flight, */
    WINDOW_LEAST = 512, /* ... or so many objects */
    BURST_US = 20000,   /* unused rate is kept for so long */
    GATHER_US = 3000    /* a portion of the rate: every packet costs the target a sync */
};
#define RETRY_US 200000 /* a target that failed is left alone for so long */
#define BUSY_US  10000  /* until a link that is backed up is tried again */
#define PAUSE_US 1000   /* between two calls that walk on */

/* After a round in which all objects had to wait for their pages. Sending them again must leave a slow link to those. */
#define POSTPONED_US_PER_BYTE 100
#define POSTPONED_MOST_US     8000000

/* If a slow link has carried such an object, its target rests for so many times as long as that took.
 * Two primaries may each have to pull as much over that link. */
#define POSTPONED_TRANSITS 4

#define FIRST_WINDOW_BYTES (128u << 10)

#define NO_SLOT UINT32_MAX

struct slot { /* one object in flight */
    uint64_t sent_us;
    uint64_t digest;
    struct position pos;
    uint32_t partition, bytes;
    uint16_t member;     /* that it is owed to */
    uint16_t to, worker; /* that it was sent to */
    uint32_t generation; /* odd: in use */
    uint32_t next_free;
    bool cold; /* it is acknowledged, but the object has left memory */
};

struct handoff {
    struct handoff_conf conf;
    struct handoff_host host;
    const struct ring_view *view;
    const struct ring_index *index;
    struct handoff_stats stats;
    struct ship *ship; /* NULL without remote_in_flight */
    struct token_bucket bucket;
    uint64_t bytes_in_flight;
    uint64_t asleep_until_us;
    uint64_t expire_us; /* no slot expires earlier */
    uint32_t cold_slots;
    /* Where the round is. */
    uint16_t member;
    uint32_t partition;
    uint32_t found; /* objects sent in this round, except those whose pages are in transit */
    bool more;      /* the scan of this pair has not come to its end */
    bool at_end;    /* the round is over but for what is in flight */
    uint64_t postponed_bytes; /* of the objects whose pages are in transit */
    uint64_t window_bytes;    /* for this target */
    bool is_slow;             /* it yields to the other targets after this partition */
    struct position cursor;
    struct position batch[BATCH];
    uint32_t batch_at, batch_count;
    uint64_t retry_us[LIMIT_MEMBERS];
    uint32_t resume[LIMIT_MEMBERS]; /* the partition at which a target's next round begins */
    uint32_t free;
    struct slot slots[];
};

static size_t local_size(const struct handoff_conf *conf)
{
    return (sizeof(struct handoff) + conf->in_flight * sizeof(struct slot) + 15) & ~(size_t)15;
}

size_t handoff_size(const struct handoff_conf *conf)
{
    return local_size(conf) + (conf->remote_in_flight > 0 ? ship_size(conf) : 0);
}

struct handoff *handoff_init(void *memory, const struct handoff_conf *conf,
                             const struct handoff_host *host)
{
    struct handoff *h = memory;

    ASSERT(((uintptr_t)memory & 15) == 0);
    ASSERT(conf->in_flight >= 1 && conf->in_flight <= HANDOFF_IN_FLIGHT && conf->per_second >= 1);
    ASSERT(conf->worker < conf->workers && conf->workers <= LIMIT_WORKERS);
    memset(h, 0, local_size(conf));
    h->conf = *conf;
    h->host = *host;
    if (conf->remote_in_flight > 0)
        h->ship = ship_init((uint8_t *)memory + local_size(conf), &h->conf, &h->host);
    h->expire_us = UINT64_MAX;
    for (uint32_t i = 0; i < conf->in_flight; i++) {
        h->slots[i].generation = conf->seed & 0x7ffffffe;
        h->slots[i].next_free = i + 1 < conf->in_flight ? i + 1 : NO_SLOT;
    }
    return h;
}

void handoff_set_rate(struct handoff *h, uint32_t per_second)
{
    ASSERT(per_second >= 1);
    h->conf.per_second = per_second;
}

/* Forget the batch: the pair is left, or the round begins again. */
static void leave_pair(struct handoff *h)
{
    h->batch_at = h->batch_count = 0;
    h->more = false;
    memset(&h->cursor, 0, sizeof h->cursor);
}

/* Leave the target for this round. Its next round begins at `resume`, so a partition that it keeps
 * refusing does not block the partitions after it. */
static void skip_target(struct handoff *h, uint32_t resume)
{
    uint32_t last = (1u << h->view->q_bits) - 1;

    h->resume[h->member] = resume & last;
    h->partition = last;
}

static void begin_target(struct handoff *h)
{
    h->window_bytes = FIRST_WINDOW_BYTES;
    h->is_slow = false;
}

static void begin_round(struct handoff *h)
{
    leave_pair(h);
    begin_target(h);
    h->found = 0;
    h->postponed_bytes = 0;
    h->at_end = false;
    h->member = 0;
    h->partition = UINT32_MAX; /* next_pair() steps to 0 */
}

void handoff_set_view(struct handoff *h, const struct ring_view *view,
                      const struct ring_index *index)
{
    h->view = view;
    h->index = index;
    ASSERT(h->ship != NULL || view->remote_datacenters == 0);
    if (h->ship != NULL)
        ship_set_view(h->ship, view, index);
    begin_round(h);
    h->found = 1 + h->stats.in_flight;  /* whatever has changed: look again without a pause */
    h->at_end = h->stats.in_flight > 0; /* the new round would send those objects again */
    h->asleep_until_us = 0;
}

void handoff_wake(struct handoff *h)
{
    if (h->stats.in_flight == 0)
        h->asleep_until_us = 0;
}

void handoff_enqueue(struct handoff *h, uint64_t datacenter, const struct position *pos,
                     uint64_t write_ms)
{
    ship_enqueue(h->ship, datacenter, pos, write_ms);
}

void handoff_rescan(struct handoff *h, uint64_t datacenter, uint64_t oldest_ms)
{
    ship_rescan(h->ship, datacenter, oldest_ms);
}

void handoff_set_bandwidth(struct handoff *h, uint64_t bytes_per_second)
{
    ship_set_bandwidth(h->ship, bytes_per_second);
}

static void release(struct handoff *h, struct slot *slot)
{
    slot->generation++;
    h->cold_slots -= slot->cold;
    slot->cold = false;
    slot->next_free = h->free;
    h->free = (uint32_t)(slot - h->slots);
    h->stats.in_flight--;
    h->bytes_in_flight -= slot->bytes;
}

/* The object was not delivered: its hint stays, its target gets a rest. */
static void fail(struct handoff *h, struct slot *slot, uint64_t now_us)
{
    h->retry_us[slot->member] = now_us + RETRY_US;
    h->stats.failed++;
    release(h, slot);
}

static void expire(struct handoff *h, uint64_t now_us)
{
    if (now_us < h->expire_us)
        return;
    h->expire_us = UINT64_MAX;
    for (uint32_t i = 0; i < h->conf.in_flight; i++) {
        struct slot *slot = &h->slots[i];

        if ((slot->generation & 1) == 0)
            continue;
        uint64_t deadline_us = handoff_deadline_us(&h->host, slot->to, slot->worker, slot->sent_us,
                                                   h->conf.timeout_ms);

        if (deadline_us <= now_us)
            fail(h, slot, now_us);
        else
            h->expire_us = min_u64(h->expire_us, deadline_us);
    }
}

void handoff_link_down(struct handoff *h, uint16_t member, uint16_t worker, uint64_t now_us)
{
    if (h->ship != NULL)
        ship_link_down(h->ship, member, worker);
    for (uint32_t i = 0; i < h->conf.in_flight; i++) {
        struct slot *slot = &h->slots[i];

        if ((slot->generation & 1) != 0 && slot->to == member && slot->worker == worker)
            fail(h, slot, now_us);
    }
}

/* The target has the object on disk. The hint goes unless the object has changed: what changed it may be
 * owed to the target as well. */
static void delivered(struct handoff *h, struct slot *slot)
{
    const struct node_id *target = &h->view->members[slot->member].id;
    struct slice object;
    uint64_t digest;
    int rc = h->host.load(h->host.arg, slot->partition, &slot->pos, &object, &digest);

    if (rc == -ERR_COLD) {
        h->cold_slots += !slot->cold;
        slot->cold = true;
        return;
    }
    if (rc == -ERR_NOTFOUND || (rc == 0 && digest == slot->digest) || COORD_BUG(HINT_OF_CHANGED)) {
        h->host.remove(h->host.arg, slot->partition, target, &slot->pos);
        h->stats.delivered++;
    } else {
        h->stats.changed++;
    }
    release(h, slot);
}

static void retry_cold_slots(struct handoff *h)
{
    for (uint32_t i = 0; i < h->conf.in_flight && h->cold_slots > 0; i++) {
        struct slot *slot = &h->slots[i];

        if (!slot->cold)
            continue;
        delivered(h, slot);
        if (slot->cold && !h->host.probe(h->host.arg, slot->partition, &slot->pos))
            return;
    }
}

/* As in TCP's slow start, the window doubles in each round trip. It halves in one that takes half of the timeout. */
static void adapt_window(struct handoff *h, const struct slot *slot, uint64_t now_us)
{
    if (slot->member != h->member)
        return;
    h->is_slow = now_us > slot->sent_us + h->conf.timeout_ms * 500ull;
    uint64_t bytes = h->is_slow ? h->window_bytes - min_u64(h->window_bytes, slot->bytes) / 2
                                : h->window_bytes + slot->bytes;

    h->window_bytes = clamp_u64(bytes, FIRST_WINDOW_BYTES, HANDOFF_WINDOW_BYTES);
}

/* Congestion can stretch a transit far beyond what the pulls need once it is over, so the object's size bounds the pause. */
static uint64_t pause_for_pulls_us(const struct slot *slot, uint64_t now_us)
{
    return min_u64(POSTPONED_TRANSITS * (now_us - slot->sent_us),
                   POSTPONED_MOST_US + (uint64_t)slot->bytes * POSTPONED_US_PER_BYTE);
}

void handoff_receive(struct handoff *h, const struct msg_MERGED *m, uint64_t now_us)
{
    uint32_t index = (uint32_t)(m->request & 0xffff);
    uint32_t generation = (uint32_t)((m->request & ~HANDOFF_REQUEST_BIT) >> 16);

    if (handoff_owns(m->request) && ship_owns(m->request)) {
        if (h->ship != NULL)
            ship_receive(h->ship, m);
        return;
    }
    if (!handoff_owns(m->request) || index >= h->conf.in_flight || h->view == NULL)
        return;
    struct slot *slot = &h->slots[index];

    if ((generation & 1) == 0 || (slot->generation != generation && !COORD_BUG(LATE_ACK_COUNTS)))
        return;
    if (m->status ==
        ERR_AGAIN) { /* the target is pulling the key's pages, and can take other keys */
        h->found--;
        h->postponed_bytes += slot->bytes;
        if (now_us > slot->sent_us + h->conf.timeout_ms * 1000ull)
            h->retry_us[slot->member] =
                max_u64(h->retry_us[slot->member], now_us + pause_for_pulls_us(slot, now_us));
        release(h, slot);
        return;
    }
    if (m->status != 0) {
        fail(h, slot, now_us);
        return;
    }
    adapt_window(h, slot, now_us);
    delivered(h, slot);
}

static bool is_away(const struct handoff *h, uint32_t partition)
{
    return !COORD_BUG(AWAY_DELIVERS) && h->host.away(h->host.arg, partition);
}

/* Is the object at hand still owed to the target? */
static bool is_owed(const struct handoff *h)
{
    return h->view->members[h->member].state != MEMBER_LEFT &&
           ring_keeps(h->index, h->partition, h->member);
}

/* A node that has left the ring does not stay for the sake of one that is faulty. */
static bool entrusts(const struct handoff *h)
{
    return h->view->members[h->view->self].state == MEMBER_LEFT &&
           h->view->members[h->member].state == MEMBER_FAULTY;
}

static bool can_take(const struct handoff *h, uint16_t member)
{
    const struct member *m = &h->view->members[member];

    return member != h->view->self && m->state < MEMBER_FAULTY &&
           h->host.reachable(h->host.arg, member, ring_worker_of(h->partition, m->workers));
}

/* To whom what is owed to h->member is sent: to itself, or to another owner, who keeps it with a hint in
 * its turn. RING_NO_OWNER: to nobody now. */
static uint16_t receiver(const struct handoff *h)
{
    const struct ring_walk *walk = &h->index->walk[h->partition];

    if (!entrusts(h))
        return h->host.reachable(h->host.arg, h->member,
                                 ring_worker_of(h->partition, h->view->members[h->member].workers))
                   ? h->member
                   : RING_NO_OWNER;
    for (uint8_t i = 0; i < walk->primaries; i++)
        if (can_take(h, walk->member[i]))
            return walk->member[i];
    return RING_NO_OWNER;
}

/* Send one object. Returns 0, or -ERR_BUSY or -ERR_COLD: try the same one again later; or another error: this
 * target is not to be had now. */
static int deliver(struct handoff *h, const struct position *pos, uint64_t now_us)
{
    const struct member *target = &h->view->members[h->member];
    struct slot *slot = &h->slots[h->free];
    struct slice object;
    uint64_t digest;

    if (is_away(h, h->partition))
        return 0; /* it stays, until the vnode is whole again */
    int rc = h->host.load(h->host.arg, h->partition, pos, &object, &digest);

    /* A damaged object is not here any more either; what it was is left to anti-entropy. */
    if (rc == -ERR_NOTFOUND || rc == -ERR_CORRUPT || !is_owed(h)) {
        h->host.remove(h->host.arg, h->partition, &target->id, pos);
        h->stats.orphaned++;
        return 0;
    }
    if (rc != 0)
        return rc == -ERR_COLD ? rc : 0; /* it stays; the next round tries again */
    uint16_t to = receiver(h);

    if (to == RING_NO_OWNER)
        return -ERR_UNAVAILABLE;
    uint16_t worker = ring_worker_of(h->partition, h->view->members[to].workers);
    uint32_t generation = (slot->generation + 1) & 0x7fffffff;
    struct msg m = {
        .kind = MSG_MERGE,
        .u.MERGE = {.request = HANDOFF_REQUEST_BIT | (uint64_t)generation << 16 | h->free,
                    .epoch = h->view->epoch,
                    .flags = MERGE_HANDOFF,
                    .object = object}};

    if (to != h->member && !COORD_BUG(ENTRUSTED_WITHOUT_HINT))
        m.u.MERGE.hint = slice_of(target->id.b, NODE_ID_BYTES);
    rc = h->host.send(h->host.arg, to, worker, &m);
    if (rc != 0)
        return rc;
    h->free = slot->next_free;
    *slot = (struct slot){.sent_us = now_us,
                          .digest = digest,
                          .pos = *pos,
                          .partition = h->partition,
                          .bytes = (uint32_t)object.len,
                          .member = h->member,
                          .to = to,
                          .worker = worker,
                          .generation = generation};
    h->expire_us = min_u64(h->expire_us, now_us + h->conf.timeout_ms * 1000ull);
    h->found++;
    h->stats.sent++;
    h->stats.in_flight++;
    h->bytes_in_flight += slot->bytes;
    if (COORD_BUG(HINT_BEFORE_ACK))
        h->host.remove(h->host.arg, h->partition, &target->id, pos);
    return 0;
}

/* On to the next pair that may have something; false: the round is over, or steps are used up. */
static bool next_pair(struct handoff *h, uint32_t *steps, uint64_t now_us)
{
    uint32_t partitions = 1u << h->view->q_bits;

    leave_pair(h);
    while (*steps > 0) {
        if (++h->partition >= partitions) {
            h->partition = 0;
            begin_target(h);
            if (++h->member >= h->view->member_count) {
                h->at_end = true;
                return false;
            }
        }
        if (h->partition == 0) {
            h->partition = h->resume[h->member] & (partitions - 1);
            h->resume[h->member] = 0;
        }
        const struct member *target = &h->view->members[h->member];

        (*steps)--;
        if (h->member == h->view->self || h->is_slow || h->retry_us[h->member] > now_us) {
            skip_target(h, h->partition);
            continue;
        }
        if (ring_worker_of(h->partition, h->conf.workers) != h->conf.worker ||
            !h->host.owes(h->host.arg, h->partition, &target->id) || is_away(h, h->partition))
            continue;
        if (target->state != MEMBER_LEFT && ring_keeps(h->index, h->partition, h->member) &&
            receiver(h) == RING_NO_OWNER) {
            h->retry_us[h->member] = now_us + RETRY_US;
            skip_target(h, h->partition + 1);
            continue;
        }
        h->more = true;
        return true;
    }
    return false;
}

/* Fill the batch from the pair at hand, or from the next. */
static bool next_batch(struct handoff *h, uint32_t *steps, uint64_t now_us)
{
    while (h->more || next_pair(h, steps, now_us)) {
        const struct node_id *target = &h->view->members[h->member].id;
        int got = h->host.scan(h->host.arg, h->partition, target, &h->cursor, BATCH, h->batch);

        h->more = got == BATCH || got == -ERR_COLD;
        h->batch_at = 0;
        h->batch_count = got > 0 ? (uint32_t)got : 0;
        if (got > 0 || got == -ERR_COLD)
            return got > 0;
    }
    return false;
}

/* A round is over when nothing of it is in flight: so no object is ever in flight twice. */
static void end_round(struct handoff *h, uint64_t now_us)
{
    if (h->stats.in_flight > 0)
        return;
    if (h->found == 0)
        h->asleep_until_us = now_us + h->conf.idle_ms * 1000ull +
                             min_u64(h->postponed_bytes * POSTPONED_US_PER_BYTE, POSTPONED_MOST_US);
    begin_round(h);
}

/* The window covers a long round trip. A larger one would only queue at a slow target, ahead of clients' writes. */
static bool has_room(const struct handoff *h)
{
    uint64_t window = max_u64(WINDOW_LEAST, (uint64_t)h->conf.per_second * WINDOW_MS / 1000);

    return h->free != NO_SLOT && h->stats.in_flight < window &&
           h->bytes_in_flight < h->window_bytes;
}

static void probe_batch(const struct handoff *h)
{
    for (uint32_t i = h->batch_at + 1; i < h->batch_count; i++)
        if (!h->host.probe(h->host.arg, h->partition, &h->batch[i]))
            return;
}

static uint64_t tick_local(struct handoff *h, uint64_t now_us)
{
    uint32_t steps = STEPS;

    retry_cold_slots(h);
    expire(h, now_us);
    if (h->at_end)
        end_round(h, now_us);
    if (h->at_end) /* answers will call again; so does the clock */
        return h->expire_us;
    if (h->asleep_until_us > now_us)
        return h->asleep_until_us;
    for (int sends = 0; has_room(h); sends++) {
        if (sends == SENDS)
            return now_us + PAUSE_US;
        if (h->batch_at == h->batch_count && !next_batch(h, &steps, now_us))
            return now_us + PAUSE_US;
        if (token_bucket_due_us(&h->bucket) > now_us)
            return max_u64(token_bucket_due_us(&h->bucket), now_us + GATHER_US);
        int rc = deliver(h, &h->batch[h->batch_at], now_us);

        if (rc == -ERR_COLD)
            probe_batch(h);
        if (rc == -ERR_BUSY || rc == -ERR_COLD)
            return now_us + BUSY_US;
        if (rc != 0) {
            h->retry_us[h->member] = now_us + RETRY_US;
            leave_pair(h);
            skip_target(h, h->partition + 1);
            continue;
        }
        token_bucket_take(&h->bucket, 1, h->conf.per_second, BURST_US, now_us);
        h->batch_at++;
    }
    return min_u64(h->expire_us, now_us + BUSY_US);
}

uint64_t handoff_tick(struct handoff *h, uint64_t now_us)
{
    if (h->view == NULL || h->view->epoch == 0 || h->view->self == RING_NO_OWNER) {
        expire(h, now_us);
        return now_us + h->conf.idle_ms * 1000ull;
    }
    uint64_t due_us = tick_local(h, now_us);

    return h->view->remote_datacenters > 0 ? min_u64(due_us, ship_tick(h->ship, now_us)) : due_us;
}

void handoff_remote_stats(const struct handoff *h, uint64_t datacenter,
                          struct handoff_remote_stats *out)
{
    ship_stats(h->ship, datacenter, out);
}

void handoff_stats(const struct handoff *h, struct handoff_stats *out)
{
    *out = h->stats;
}

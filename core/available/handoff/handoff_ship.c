/* Shipping to the other data centres. See handoff_ship.h. Runs in workers and in the simulator. */
#include "core/available/handoff/handoff_ship.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "base/token_bucket.h"
#include "base/varint.h"
#include "core/available/handoff/ship_gaps.h"
#include "core/planted.h"
#include "core/ring/datacenter.h"

#include <string.h>

enum {
    BATCH = 256,       /* positions taken from the disk at once */
    SENDS = 64,        /* entries of a lane in one call, so that clients are served between two */
    STEPS = 512,       /* partitions of a lane that one call looks at */
    WINDOW_LEAST = 16, /* failures shrink the window no further */
    FRAME_BYTES = 32,  /* of a message, besides its object */
    BURST_US = 20000,  /* unused bandwidth is kept for so long */
    PAUSE_US = 100,    /* between two calls that have more to do */
    PACE_US = 1000,    /* at least, until an overdrawn bandwidth is looked at again */
    BUSY_US = 10000,   /* until a link that is backed up is tried again */
    RESCAN_US = 200000 /* between two scans */
};
#define LANES    (LIMIT_DATACENTERS - 1)
#define NO_ENTRY UINT16_MAX

static_assert(2 * HANDOFF_REMOTE_IN_FLIGHT < NO_ENTRY, "entries are numbers of 16 bits");

enum entry_state { ENTRY_FREE, ENTRY_QUEUED, ENTRY_IN_FLIGHT, ENTRY_OUTDATED };

struct entry {
    struct position pos;
    uint64_t since_ms;    /* of the oldest write that it stands for; 0: not known */
    uint64_t outdated_ms; /* OUTDATED: of the first write since it was sent */
    uint64_t sent_us;     /* from here to `worker`: while it is in flight */
    uint32_t sequence, bytes;
    uint16_t to, worker;
    uint16_t next;           /* in the queue, or among the free ones */
    uint16_t next_in_bucket; /* of the index by position */
    uint8_t state;           /* enum entry_state */
};

/* The search for hints that have no entry. */
struct scan {
    bool running;
    bool wanted;            /* another one must follow */
    uint64_t oldest_ms;     /* of the hints that the running one has to find; 0: not known */
    uint64_t wanted_ms;     /* likewise for the next one */
    uint64_t not_before_us; /* of the next one */
    uint32_t partition;
    struct position cursor;
};

struct lane {
    uint64_t datacenter; /* 0: unused */
    struct node_id target;
    uint16_t first_member, member_count; /* where its nodes were in the last view */
    struct handoff_remote_stats stats;
    struct scan scan;
    uint32_t window;          /* objects in flight, at most; halved after a failure */
    uint32_t halved_sequence; /* what was sent before it does not halve the window again */
    uint64_t bytes_in_flight;
    uint64_t expire_us; /* no entry expires earlier */
    uint16_t
        touched; /* so many entries have ever been used; the memory of the others is left alone */
    uint16_t used, free, queue_first, queue_last;
    struct entry *entries;
    uint16_t *buckets;
    uint8_t relay[LIMIT_PARTITIONS]; /* the replica that is tried first */
    struct datacenter_replica_list replicas[LIMIT_PARTITIONS];
};

struct ship {
    const struct handoff_conf *conf;
    const struct handoff_host *host;
    const struct ring_view *view;
    const struct ring_index *index;
    uint16_t capacity; /* entries and buckets of each lane */
    uint32_t sequence; /* of the next object that is sent */
    uint8_t turn;      /* the lane that goes first */
    uint64_t bytes_per_second;
    struct token_bucket bandwidth;
    struct lane *lanes[LANES]; /* NULL: unused */
    struct position batch[BATCH];
};

/* ---- Memory. */

static size_t align(size_t n)
{
    return (n + 15) & ~(size_t)15;
}

static size_t lane_size(uint32_t capacity)
{
    return align(sizeof(struct lane) + capacity * (sizeof(struct entry) + sizeof(uint16_t)));
}

size_t ship_size(const struct handoff_conf *conf)
{
    return align(sizeof(struct ship)) + LANES * lane_size(2 * conf->remote_in_flight);
}

struct ship *ship_init(void *memory, const struct handoff_conf *conf,
                       const struct handoff_host *host)
{
    struct ship *s = memory;

    ASSERT(conf->remote_in_flight >= 1 && conf->remote_in_flight <= HANDOFF_REMOTE_IN_FLIGHT);
    ASSERT(conf->remote_timeout_ms > 0);
    *s = (struct ship){.conf = conf,
                       .host = host,
                       .capacity = (uint16_t)(2 * conf->remote_in_flight),
                       .sequence = conf->seed};
    return s;
}

static void open_lane(struct ship *s, uint64_t datacenter)
{
    uint8_t at = 0;

    while (s->lanes[at] != NULL)
        ASSERT(++at < LANES);
    struct lane *l = (struct lane *)((uint8_t *)s + align(sizeof *s) + at * lane_size(s->capacity));

    memset(l, 0, offsetof(struct lane, relay));
    l->datacenter = datacenter;
    l->target = handoff_target_of(datacenter);
    l->window = s->conf->remote_in_flight;
    l->halved_sequence = s->sequence;
    l->expire_us = UINT64_MAX;
    l->free = l->queue_first = NO_ENTRY;
    l->entries = (struct entry *)(l + 1);
    l->buckets = (uint16_t *)(l->entries + s->capacity);
    for (uint16_t i = 0; i < s->capacity; i++)
        l->buckets[i] = NO_ENTRY;
    s->lanes[at] = l;
}

static struct lane *find_lane(const struct ship *s, uint64_t datacenter)
{
    for (uint8_t i = 0; i < LANES; i++)
        if (s->lanes[i] != NULL && s->lanes[i]->datacenter == datacenter)
            return s->lanes[i];
    return NULL;
}

/* ---- Entries. */

static uint32_t partition_of(const struct ship *s, const struct entry *e)
{
    return position_partition(&e->pos, s->view->q_bits);
}

static bool is_in_flight(const struct entry *e)
{
    return e->state == ENTRY_IN_FLIGHT || e->state == ENTRY_OUTDATED;
}

/* The link in the index that holds the entry of a position, or NO_ENTRY. */
static uint16_t *find_link(const struct ship *s, struct lane *l, const struct position *pos)
{
    uint16_t *link = &l->buckets[load_le32(pos->b + POSITION_BYTES - 4) % s->capacity];

    while (*link != NO_ENTRY && position_compare(&l->entries[*link].pos, pos) != 0)
        link = &l->entries[*link].next_in_bucket;
    return link;
}

static void push(struct lane *l, struct entry *e)
{
    uint16_t at = (uint16_t)(e - l->entries);

    e->state = ENTRY_QUEUED;
    e->next = NO_ENTRY;
    *(l->queue_first == NO_ENTRY ? &l->queue_first : &l->entries[l->queue_last].next) = at;
    l->queue_last = at;
}

static void add(const struct ship *s, struct lane *l, uint16_t *link, const struct position *pos,
                uint64_t since_ms)
{
    ASSERT(*link == NO_ENTRY && l->used < s->capacity);
    if (l->free == NO_ENTRY) {
        l->free = l->touched++;
        l->entries[l->free] = (struct entry){.next = NO_ENTRY};
    }
    struct entry *e = &l->entries[l->free];

    ASSERT(e->state == ENTRY_FREE);
    *link = l->free;
    l->free = e->next;
    l->used++;
    *e = (struct entry){.pos = *pos, .since_ms = since_ms, .next_in_bucket = NO_ENTRY};
    push(l, e);
}

/* The entry also stands for a write of this time. */
static void backdate(struct entry *e, uint64_t since_ms)
{
    e->since_ms = ship_gaps_earlier(e->since_ms, since_ms);
}

/* The entry must have left the queue and the window. */
static void release(const struct ship *s, struct lane *l, struct entry *e)
{
    uint16_t *link = find_link(s, l, &e->pos), at = (uint16_t)(e - l->entries);

    ASSERT(*link == at && l->queue_first != at);
    *link = e->next_in_bucket;
    e->state = ENTRY_FREE;
    e->next = l->free;
    l->free = at;
    l->used--;
}

static void want_scan(struct lane *l, uint64_t oldest_ms)
{
    l->scan.wanted = true;
    l->scan.wanted_ms = ship_gaps_earlier(l->scan.wanted_ms, oldest_ms);
}

static void spill(const struct ship *s, struct lane *l, struct entry *e)
{
    want_scan(l, e->since_ms);
    release(s, l, e);
}

static void leave_window(struct lane *l, const struct entry *e)
{
    ASSERT(is_in_flight(e) && l->stats.in_flight > 0 && l->bytes_in_flight >= e->bytes);
    l->stats.in_flight--;
    l->bytes_in_flight -= e->bytes;
}

void ship_enqueue(struct ship *s, uint64_t datacenter, const struct position *pos,
                  uint64_t write_ms)
{
    struct lane *l = find_lane(s, datacenter);

    if (l == NULL)
        return; /* a view that lists it starts a scan */
    uint16_t *link = find_link(s, l, pos);

    if (*link != NO_ENTRY)
        backdate(&l->entries[*link], write_ms);
    if (*link == NO_ENTRY && l->used == s->capacity) {
        want_scan(l, write_ms);
    } else if (*link == NO_ENTRY) {
        add(s, l, link, pos, write_ms);
    } else if (l->entries[*link].state == ENTRY_IN_FLIGHT && !COORD_BUG(SHIP_HINT_OF_CHANGED)) {
        l->entries[*link].state = ENTRY_OUTDATED;
        l->entries[*link].outdated_ms = write_ms;
    }
}

void ship_rescan(struct ship *s, uint64_t datacenter, uint64_t oldest_ms)
{
    struct lane *l = find_lane(s, datacenter);

    if (l != NULL)
        want_scan(l, oldest_ms);
}

/* ---- Outcomes. */

/* The relay refused the object or was silent. It may be overloaded, or unable to serve this partition. */
static void fail(const struct ship *s, struct lane *l, struct entry *e)
{
    uint32_t partition = partition_of(s, e);
    const struct datacenter_replica_list *replicas = &l->replicas[partition];

    for (uint8_t i = 0; i < replicas->count; i++)
        if (replicas->member[i] == e->to)
            l->relay[partition] = (uint8_t)((i + 1) % replicas->count);
    if ((int32_t)(e->sequence - l->halved_sequence) >= 0) {
        l->window = l->window >= 2 * WINDOW_LEAST ? l->window / 2 : l->window;
        l->halved_sequence = s->sequence;
    }
    l->stats.failed++;
    leave_window(l, e);
    spill(s, l, e);
}

static void acknowledge(const struct ship *s, struct lane *l, struct entry *e)
{
    leave_window(l, e);
    /* The window grows by half in a round trip. */
    if (++l->stats.shipped % 2 == 0 && l->window < s->conf->remote_in_flight)
        l->window++;
    if (l->window == s->conf->remote_in_flight)
        l->halved_sequence = e->sequence; /* keeps up with a sequence that wraps around */
    if (e->state == ENTRY_OUTDATED) {
        e->since_ms = e->outdated_ms;
        push(l, e);
        return;
    }
    s->host->remove(s->host->arg, partition_of(s, e), &l->target, &e->pos);
    release(s, l, e);
}

/* The relay is pulling the key's pages. Another relay would pull them again, and the other keys need not slow down. */
static void postpone(const struct ship *s, struct lane *l, struct entry *e)
{
    leave_window(l, e);
    spill(s, l, e);
}

void ship_receive(struct ship *s, const struct msg_MERGED *m)
{
    uint64_t lane = ((m->request & ~HANDOFF_REQUEST_BIT) >> SHIP_LANE_SHIFT) - 1;
    uint16_t at = (uint16_t)m->request;

    if (lane >= LANES || s->lanes[lane] == NULL || at >= s->lanes[lane]->touched)
        return;
    struct lane *l = s->lanes[lane];
    struct entry *e = &l->entries[at];

    if (!is_in_flight(e) || e->sequence != (uint32_t)(m->request >> 16))
        return;
    if (m->status == 0)
        acknowledge(s, l, e);
    else if (m->status == ERR_AGAIN)
        postpone(s, l, e);
    else
        fail(s, l, e);
}

/* Send again what is in flight to one worker, or with RING_NO_OWNER to any. */
static void recall(const struct ship *s, struct lane *l, uint16_t member, uint16_t worker)
{
    for (uint16_t i = 0; i < l->touched && l->stats.in_flight > 0; i++) {
        struct entry *e = &l->entries[i];

        if (is_in_flight(e) &&
            (member == RING_NO_OWNER || (e->to == member && e->worker == worker))) {
            l->stats.failed++;
            leave_window(l, e);
            spill(s, l, e);
        }
    }
}

void ship_link_down(struct ship *s, uint16_t member, uint16_t worker)
{
    for (uint8_t i = 0; i < LANES; i++)
        if (s->lanes[i] != NULL)
            recall(s, s->lanes[i], member, worker);
}

static void expire(const struct ship *s, struct lane *l, uint64_t now_us)
{
    if (now_us < l->expire_us)
        return;
    l->expire_us = UINT64_MAX;
    for (uint16_t i = 0; i < l->touched && l->stats.in_flight > 0; i++) {
        struct entry *e = &l->entries[i];

        if (!is_in_flight(e))
            continue;
        uint64_t deadline_us =
            handoff_deadline_us(s->host, e->to, e->worker, e->sent_us, s->conf->remote_timeout_ms);

        if (deadline_us <= now_us)
            fail(s, l, e);
        else
            l->expire_us = min_u64(l->expire_us, deadline_us);
    }
}

/* ---- Views. */

static void follow_dc(struct ship *s, uint8_t dc)
{
    const struct ring_datacenter *d = &s->view->datacenters[dc];

    if (find_lane(s, d->id) == NULL)
        open_lane(s, d->id);
    struct lane *l = find_lane(s, d->id);

    /* Entries name their relays by index. */
    if (l->first_member != d->first || l->member_count != d->count)
        recall(s, l, RING_NO_OWNER, 0);
    l->first_member = d->first;
    l->member_count = d->count;
    datacenter_remote_replicas(s->view, dc, l->replicas);
    memset(l->relay, 0, (size_t)1 << s->view->q_bits);
    want_scan(l, 0);
}

void ship_set_view(struct ship *s, const struct ring_view *view, const struct ring_index *index)
{
    s->view = view;
    s->index = index;
    for (uint8_t i = 0; i < LANES; i++) {
        uint8_t dc = s->lanes[i] != NULL ? datacenter_find(view, s->lanes[i]->datacenter) : 0;

        if (dc == 0 || dc == DATACENTER_NONE)
            s->lanes[i] = NULL;
    }
    for (uint8_t dc = 1; dc < datacenter_count(view); dc++)
        follow_dc(s, dc);
}

void ship_set_bandwidth(struct ship *s, uint64_t bytes_per_second)
{
    if (bytes_per_second != s->bytes_per_second)
        s->bandwidth = (struct token_bucket){0};
    s->bytes_per_second = bytes_per_second;
}

/* ---- Sending. */

/* A node that has left its ring does not stay for the sake of a data centre that may be cut off. */
static bool entrusts(const struct ship *s)
{
    return s->view->members[s->view->self].state == MEMBER_LEFT;
}

static bool can_take(const struct ship *s, uint16_t member, uint32_t partition)
{
    const struct member *m = &s->view->members[member];

    return member != s->view->self && m->state < MEMBER_FAULTY &&
           s->host->reachable(s->host->arg, member, ring_worker_of(partition, m->workers));
}

/* Who gets the objects of a partition now? RING_NO_OWNER: nobody. */
static uint16_t choose_receiver(const struct ship *s, const struct lane *l, uint32_t partition)
{
    const struct datacenter_replica_list *replicas = &l->replicas[partition];
    const struct ring_walk *walk = &s->index->walk[partition];
    bool local = entrusts(s);
    uint8_t count = local ? walk->primaries : replicas->count;

    if (!COORD_BUG(AWAY_DELIVERS) && s->host->away(s->host->arg, partition))
        return RING_NO_OWNER;
    for (uint8_t i = 0; i < count; i++) {
        uint16_t member =
            local ? walk->member[i] : replicas->member[(l->relay[partition] + i) % count];

        if (can_take(s, member, partition))
            return member;
    }
    return RING_NO_OWNER;
}

/* -ERR_BUSY: the link is backed up. -ERR_NOTFOUND: the object is gone for good. */
static int send_entry(struct ship *s, uint8_t lane, struct entry *e, uint64_t now_us)
{
    const struct handoff_host *host = s->host;
    struct lane *l = s->lanes[lane];
    uint32_t partition = partition_of(s, e);
    uint16_t to = choose_receiver(s, l, partition);
    struct msg m = {.kind = MSG_MERGE, .u.MERGE.flags = MERGE_SHIPPED};
    uint64_t digest;

    if (to == RING_NO_OWNER || !host->owes(host->arg, partition, &l->target))
        return -ERR_UNAVAILABLE;
    int rc = host->load(host->arg, partition, &e->pos, &m.u.MERGE.object, &digest);

    if (rc != 0)
        return rc == -ERR_CORRUPT ? -ERR_NOTFOUND : rc;
    m.u.MERGE.request = HANDOFF_REQUEST_BIT | (uint64_t)(lane + 1) << SHIP_LANE_SHIFT |
                        (uint64_t)s->sequence << 16 | (uint64_t)(e - l->entries);
    if (entrusts(s)) {
        m.u.MERGE.epoch = s->view->epoch;
        m.u.MERGE.flags = MERGE_HANDOFF;
        if (!COORD_BUG(ENTRUSTED_WITHOUT_HINT))
            m.u.MERGE.hint = slice_of(l->target.b, NODE_ID_BYTES);
    }
    e->to = to;
    e->worker = ring_worker_of(partition, s->view->members[to].workers);
    e->bytes = (uint32_t)m.u.MERGE.object.len + FRAME_BYTES;
    rc = host->send(host->arg, to, e->worker, &m);
    if (rc != 0)
        return rc;
    e->state = ENTRY_IN_FLIGHT;
    e->sequence = s->sequence++;
    e->sent_us = now_us;
    l->expire_us = min_u64(l->expire_us, now_us + s->conf->remote_timeout_ms * UINT64_C(1000));
    l->bytes_in_flight += e->bytes;
    l->stats.in_flight++;
    if (!entrusts(s)) {
        l->stats.sent_bytes += e->bytes;
        token_bucket_take(&s->bandwidth, e->bytes, s->bytes_per_second, BURST_US, now_us);
    }
    if (COORD_BUG(SHIP_HINT_BEFORE_ACK))
        host->remove(host->arg, partition, &l->target, &e->pos);
    return 0;
}

static void probe_queue(const struct ship *s, const struct lane *l, uint16_t at)
{
    for (int i = 0; i < BATCH && at != NO_ENTRY; i++, at = l->entries[at].next)
        if (!s->host->probe(s->host->arg, partition_of(s, &l->entries[at]), &l->entries[at].pos))
            return;
}

/* false: the entry stays first in the queue. */
static bool send_first(struct ship *s, uint8_t lane, uint64_t now_us)
{
    struct lane *l = s->lanes[lane];
    struct entry *e = &l->entries[l->queue_first];

    ASSERT(e->state == ENTRY_QUEUED);
    int rc = send_entry(s, lane, e, now_us);

    if (rc == -ERR_COLD)
        probe_queue(s, l, e->next);
    if (rc == -ERR_BUSY || rc == -ERR_COLD)
        return false;
    l->queue_first = e->next;
    if (rc == -ERR_NOTFOUND) {
        s->host->remove(s->host->arg, partition_of(s, e), &l->target, &e->pos);
        release(s, l, e);
    } else if (rc != 0) {
        spill(s, l, e);
    }
    return true;
}

/* ---- The scan. */

/* Queue the next hints of the scan's partition. 1: it may have more. 0: it has no more. -ERR_COLD. */
static int scan_batch(struct ship *s, struct lane *l)
{
    struct scan *scan = &l->scan;
    uint32_t most = (uint32_t)min_u64(BATCH, s->capacity - l->used);

    if (ring_worker_of(scan->partition, s->conf->workers) != s->conf->worker ||
        !s->host->owes(s->host->arg, scan->partition, &l->target))
        return 0;
    int got = choose_receiver(s, l, scan->partition) == RING_NO_OWNER
                  ? -ERR_UNAVAILABLE
                  : s->host->scan(s->host->arg, scan->partition, &l->target, &scan->cursor, most,
                                  s->batch);

    if (got == -ERR_COLD)
        return got;
    if (got < 0)
        want_scan(l, scan->oldest_ms);
    for (int i = 0; i < got; i++) {
        uint16_t *link = find_link(s, l, &s->batch[i]);

        if (*link == NO_ENTRY)
            add(s, l, link, &s->batch[i], scan->oldest_ms);
        else
            backdate(&l->entries[*link], scan->oldest_ms);
    }
    return got == (int)most;
}

/* Fill an empty queue from the disk, with a bounded amount of work. */
static void scan_on(struct ship *s, struct lane *l, uint32_t *steps, uint64_t now_us)
{
    struct scan *scan = &l->scan;

    if (!scan->running && scan->wanted && now_us >= scan->not_before_us)
        *scan = (struct scan){.running = true, .oldest_ms = scan->wanted_ms};
    for (; scan->running && *steps > 0 && l->queue_first == NO_ENTRY; (*steps)--) {
        int rc = scan_batch(s, l);

        if (rc == -ERR_COLD)
            return;
        if (rc == 1)
            continue;
        scan->cursor = (struct position){0};
        if (++scan->partition >= 1u << s->view->q_bits) {
            scan->running = false;
            scan->oldest_ms = 0;
            scan->not_before_us = now_us + RESCAN_US;
        }
    }
}

static uint64_t tick_lane(struct ship *s, uint8_t lane, uint64_t now_us)
{
    struct lane *l = s->lanes[lane];
    uint32_t steps = STEPS;

    expire(s, l, now_us);
    for (int sends = 0; sends < SENDS; sends++) {
        if (l->stats.in_flight >= l->window || l->bytes_in_flight >= HANDOFF_WINDOW_BYTES)
            return UINT64_MAX;
        if (l->queue_first == NO_ENTRY)
            scan_on(s, l, &steps, now_us);
        if (l->queue_first == NO_ENTRY && l->scan.running)
            break;
        if (l->queue_first == NO_ENTRY)
            return l->scan.wanted ? max_u64(l->scan.not_before_us, now_us + 1) : UINT64_MAX;
        if (token_bucket_due_us(&s->bandwidth) > now_us)
            return max_u64(token_bucket_due_us(&s->bandwidth), now_us + PACE_US);
        if (!send_first(s, lane, now_us))
            return now_us + BUSY_US;
    }
    return now_us + PAUSE_US;
}

uint64_t ship_tick(struct ship *s, uint64_t now_us)
{
    uint64_t due_us = UINT64_MAX;
    uint8_t first = s->turn;

    for (uint8_t i = 0; i < LANES; i++) {
        uint8_t lane = (uint8_t)((first + i) % LANES);
        uint32_t sequence = s->sequence;

        if (s->lanes[lane] == NULL)
            continue;
        due_us = min_u64(due_us, tick_lane(s, lane, now_us));
        due_us = min_u64(due_us, s->lanes[lane]->expire_us);
        if (s->sequence != sequence) /* the lanes share the bandwidth */
            s->turn = (uint8_t)((lane + 1) % LANES);
    }
    return due_us;
}

void ship_stats(const struct ship *s, uint64_t datacenter, struct handoff_remote_stats *out)
{
    const struct lane *l = find_lane(s, datacenter);

    *out = (struct handoff_remote_stats){0};
    if (l == NULL)
        return;
    *out = l->stats;
    out->oldest_ms = ship_gaps_earlier(l->scan.oldest_ms, l->scan.wanted_ms);
    for (uint16_t i = 0, left = l->used; left > 0; i++) {
        if (l->entries[i].state == ENTRY_FREE)
            continue;
        out->oldest_ms = ship_gaps_earlier(out->oldest_ms, l->entries[i].since_ms);
        left--;
    }
}

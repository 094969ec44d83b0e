/* An exchange: beginning, end, and what both sides need. See exchange.h. Runs in antientropyd and in the
 * simulator. */
#include "core/available/antientropy/exchange_impl.h"

#include "core/available/antientropy/coord_repair.h"
#include "core/available/object/object.h"

enum { CLOCK_UNIT_MS = 8000 };

size_t exchange_size(void)
{
    return sizeof(struct exchange);
}

struct exchange *exchange_init(void *memory, const struct exchange_host *host)
{
    struct exchange *x = memory;
    struct exchange_host copy = *host; /* it may be the present one */

    ASSERT(((uintptr_t)memory & 15) == 0);
    /* The tables are long and begin empty. */
    memset(x, 0, offsetof(struct exchange, stack));
    x->magic = EXCHANGE_MAGIC;
    x->host = copy;
    x->outcome = EXCHANGE_FAILED;
    x->state = XSTATE_OVER;
    return x;
}

void exchange_fini(struct exchange *x)
{
    ASSERT(x->magic == EXCHANGE_MAGIC);
    buf_free(&x->wire);
    buf_free(&x->batch);
    exchange_merge_free(x);
    exchange_copy_free(x);
}

int exchange_fail(struct exchange *x, int error)
{
    if (x->state == XSTATE_OVER)
        return error;
    x->state = XSTATE_OVER;
    x->outcome = EXCHANGE_FAILED;
    x->error = error;
    /* The other end must not wait for what will not come. Who broke the rules is not told. */
    if (error != -ERR_FORMAT && error != -ERR_CLOSED)
        x->host.send(x->host.arg, &(struct repair){.kind = REPAIR_CLOSE,
                                                   .u.CLOSE = {.exchange = x->number,
                                                               .status = (uint32_t)-error}});
    return error;
}

void exchange_abort(struct exchange *x, int error)
{
    exchange_fail(x, error);
}

void exchange_send(struct exchange *x, const struct repair *m)
{
    if (x->state == XSTATE_OVER)
        return;
    int rc = x->host.send(x->host.arg, m);

    if (rc != 0)
        exchange_fail(x, rc);
}

void exchange_ask(struct exchange *x, enum exchange_state state, const struct repair *m)
{
    if (x->state == XSTATE_OVER)
        return;
    x->state = state;
    int rc = x->host.ask(x->host.arg, m);

    if (rc != 0)
        exchange_fail(x, rc);
}

bool exchange_put(struct exchange *x, const void *bytes, size_t len)
{
    int rc = buf_append(&x->wire, bytes, len);

    if (rc != 0)
        exchange_fail(x, rc);
    return rc == 0;
}

void exchange_entry_encode(const struct exchange_entry *e, uint8_t out[REPAIR_ENTRY_BYTES])
{
    memcpy(out, e->pos.b, POSITION_BYTES);
    store_le64(out + 16, e->digest);
    store_le64(out + 24, e->time_ms);
    out[32] = e->flags;
}

void exchange_entry_decode(const uint8_t in[REPAIR_ENTRY_BYTES], struct exchange_entry *e)
{
    memcpy(e->pos.b, in, POSITION_BYTES);
    e->digest = load_le64(in + 16);
    e->sum = 0;
    e->time_ms = load_le64(in + 24);
    e->flags = in[32];
}

void exchange_progress_copy(struct exchange_progress *to, struct slice from)
{
    size_t len = from.len < sizeof to->bytes ? from.len : sizeof to->bytes;

    to->len = (uint8_t)(len - len % EXCHANGE_PROGRESS_ENTRY);
    if (to->len > 0)
        memcpy(to->bytes, from.data, to->len);
}

/* --- checks of what comes from the peer --- */

static bool in_partition(const struct exchange *x, const struct position *pos)
{
    return position_partition(pos, x->mine.q_bits) == x->mine.partition;
}

/* Records of `size` bytes that begin with a position: ascending, within the partition? */
static bool records_valid(const struct exchange *x, struct slice bytes, size_t size, uint32_t max)
{
    struct position last, pos;

    if (bytes.len % size != 0 || bytes.len / size > max)
        return false;
    for (size_t at = 0; at < bytes.len; at += size) {
        memcpy(pos.b, bytes.data + at, POSITION_BYTES);
        if (!in_partition(x, &pos) || (at > 0 && position_compare(&last, &pos) >= 0))
            return false;
        last = pos;
    }
    return true;
}

int exchange_entries(const struct exchange *x, struct slice bytes, struct exchange_entry *out,
                     uint32_t max)
{
    int count = 0;

    if (!records_valid(x, bytes, REPAIR_ENTRY_BYTES, max))
        return -1;
    for (size_t at = 0; at < bytes.len; at += REPAIR_ENTRY_BYTES)
        exchange_entry_decode(bytes.data + at, &out[count++]);
    return count;
}

bool exchange_positions_valid(const struct exchange *x, struct slice bytes, uint32_t max)
{
    return records_valid(x, bytes, POSITION_BYTES, max);
}

bool exchange_drops_valid(const struct exchange *x, struct slice bytes, uint32_t max)
{
    return records_valid(x, bytes, REPAIR_DROP_BYTES, max);
}

bool exchange_objects_valid(struct slice bytes, const struct position *first,
                            const struct position *last, uint32_t *count)
{
    struct slice object, key;

    *count = 0;
    while (bytes.len > 0) {
        if (!object_cut(&bytes, &object) || object_peek_key(object, &key) != 0 ||
            ++*count > EXCHANGE_OBJECTS)
            return false;
        struct position pos = position_of(key);

        if (position_compare(&pos, first) < 0 || position_compare(&pos, last) > 0)
            return false;
    }
    return true;
}

bool exchange_next_object(struct slice *bytes, struct slice *object)
{
    if (bytes->len == 0)
        return false;
    ASSERT(object_cut(bytes, object));
    return true;
}

uint64_t exchange_count_objects(struct slice bytes)
{
    struct slice object;
    uint64_t count = 0;

    while (exchange_next_object(&bytes, &object))
        count++;
    return count;
}

static int put_drop(struct exchange *x, struct slice bytes)
{
    /* Rare, and some KiB: not kept in every exchange. */
    struct object o;
    uint8_t drop[REPAIR_DROP_BYTES];
    size_t len = buf_len(&x->wire);
    int rc = object_open(&o, bytes);

    if (rc != 0)
        return exchange_fail(x, rc);
    struct position pos = position_of(o.key);

    int order =
        len > 0 ? memcmp(buf_head(&x->wire) + len - REPAIR_DROP_BYTES, pos.b, POSITION_BYTES) : -1;

    /* Two keys at one position: the second is dropped another time. So is a key that a retry has put out of order. */
    x->partial |= order > 0;
    if (order >= 0)
        return 0;

    memcpy(drop, pos.b, POSITION_BYTES);
    store_le64(drop + POSITION_BYTES, object_digest(&o));
    return exchange_put(x, drop, sizeof drop) ? 0 : -ERR_NOMEM;
}

int exchange_collect(struct exchange *x, struct slice took, uint64_t *news)
{
    struct slice rest = buf_slice(&x->batch), object;
    size_t at = 0;
    int dead = 0;

    buf_clear(&x->wire);
    while (exchange_next_object(&rest, &object)) {
        if (at == took.len)
            return -1;
        switch (took.data[at++]) {
        case REPAIR_TOOK_NEWS:
            ++*news;
            break;
        case REPAIR_TOOK_SAME:
            break;
        case REPAIR_TOOK_DEAD:
            if (dead == COORD_REPAIR_MAX) { /* the next exchange drops the others */
                x->partial = true;
                break;
            }
            if (put_drop(x, object) != 0)
                return -1;
            dead++;
            break;
        case REPAIR_TOOK_DEFERRED:
            x->deferred = true;
            break;
        case REPAIR_TOOK_FAILED:
            x->stats.failed++;
            x->partial |= !COORD_BUG(AGREED_WITH_SKIPPED);
            break;
        default:
            return -1;
        }
    }
    x->stats.dead += (uint64_t)dead;
    return at == took.len ? dead : -1;
}

/* --- the outside --- */

static void begin(struct exchange *x, uint32_t number, const struct exchange_side *mine)
{
    struct buf wire = x->wire, batch = x->batch;

    ASSERT(x->magic == EXCHANGE_MAGIC && x->state == XSTATE_OVER);
    ASSERT(number != 0 && mine->partition >> mine->q_bits == 0);
    exchange_merge_free(x);
    exchange_copy_free(x);
    exchange_init(x, &x->host);
    x->wire = wire;
    x->batch = batch;
    buf_clear(&x->wire);
    buf_clear(&x->batch);
    x->number = number;
    x->mine = *mine;
    x->outcome = EXCHANGE_RUNNING;
}

static uint64_t behind(const struct exchange_side *side)
{
    return side->now_ms > side->as_of_ms ? side->now_ms - side->as_of_ms : 0;
}

static uint64_t since(const struct exchange_side *side)
{
    if (side->needs_ms == 0)
        return 0;
    return side->now_ms > side->needs_ms ? side->now_ms - side->needs_ms : 1;
}

/* By what the other end said of itself. */
static uint64_t theirs_as_of(const struct exchange *x)
{
    uint64_t now = x->mine.now_ms;

    if (COORD_BUG(BUFFERS_COUNT))
        return now;
    return now > x->theirs_behind_ms ? now - x->theirs_behind_ms : 0;
}

void exchange_look_at_clocks(struct exchange *x)
{
    uint32_t said = x->mine.flags | x->theirs_flags;

    if ((said & EXCHANGE_APART) != 0)
        x->clocks = EXCHANGE_CLOCKS_DIFFER;
    else if ((said & EXCHANGE_CLOCKS) != 0)
        x->clocks = EXCHANGE_CLOCKS_DOUBTED;
    if (COORD_BUG(CLOCK_BELIEVED))
        x->clocks = EXCHANGE_CLOCKS_RIGHT;
    if (x->clocks != EXCHANGE_CLOCKS_RIGHT)
        x->mine.horizon_ms = x->theirs_horizon_ms = 0;
}

bool exchange_check_watermark(struct exchange *x)
{
    x->peer_lacks_watermark = x->theirs_horizon_ms == 0;
    return !x->mine.needs_watermark || !x->peer_lacks_watermark ||
           x->theirs_flags & EXCHANGE_SURPLUS; /* such a peer takes nothing */
}

enum exchange_clocks exchange_clocks(const struct exchange *x)
{
    return x->clocks;
}

uint64_t exchange_taken_until(const struct exchange *x)
{
    return x->led || COORD_BUG(TAKEN_FROM_OPEN) ? theirs_as_of(x) : 0;
}

uint64_t exchange_as_of(const struct exchange *x)
{
    uint64_t theirs = theirs_as_of(x), mine = x->mine.as_of_ms;

    /* A cut may hold an OPEN back for longer than the slack. */
    if (x->theirs_as_of_ms != 0 && x->theirs_as_of_ms < theirs)
        theirs = x->theirs_as_of_ms;
    return theirs < mine ? theirs : mine;
}

/* As OPEN tells it. */
static uint32_t clock_of(const struct exchange_side *side)
{
    return (side->now_ms / CLOCK_UNIT_MS) & UINT16_MAX;
}

/* 0: the other end does not tell, or it is one time in six days. */
static bool are_apart(uint32_t mine, uint32_t theirs)
{
    uint16_t ahead = (uint16_t)(mine - theirs), behind = (uint16_t)(theirs - mine);

    return theirs != 0 && (ahead < behind ? ahead : behind) > HORIZON_SLACK_MS / CLOCK_UNIT_MS;
}

static struct slice progress_of(const struct exchange_side *side)
{
    return slice_of(side->progress.bytes, side->progress.len);
}

void exchange_begin(struct exchange *x, uint32_t number, const struct exchange_side *mine)
{
    begin(x, number, mine);
    x->led = true;
    x->state = XSTATE_OPENING;
    exchange_send(x, &(struct repair){.kind = REPAIR_OPEN,
                                      .u.OPEN = {.exchange = number,
                                                 .partition = mine->partition,
                                                 .epoch = mine->epoch,
                                                 .flags = mine->flags,
                                                 .root = mine->root,
                                                 .horizon = mine->horizon_ms,
                                                 .behind = behind(mine),
                                                 .since = since(mine),
                                                 .clock = clock_of(mine),
                                                 .topology = mine->topology,
                                                 .as_of = mine->remote ? mine->as_of_ms : 0,
                                                 .progress = progress_of(mine)}});
}

void exchange_serve(struct exchange *x, const struct exchange_side *mine,
                    const struct repair_OPEN *open)
{
    struct repair m = {.kind = REPAIR_OPENED,
                       .u.OPENED = {.exchange = open->exchange,
                                    .flags = mine->flags,
                                    .behind = behind(mine),
                                    .topology = mine->topology,
                                    .progress = progress_of(mine)}};

    ASSERT(open->partition == mine->partition);
    begin(x, open->exchange, mine);
    x->state = XSTATE_SERVING;
    x->theirs_flags = open->flags;
    x->theirs_horizon_ms = open->horizon;
    x->theirs_behind_ms = open->behind;
    x->theirs_as_of_ms = open->as_of;
    x->theirs_topology = open->topology;
    exchange_progress_copy(&x->theirs_progress, open->progress);
    if (are_apart(clock_of(mine), open->clock)) {
        x->mine.flags |= EXCHANGE_APART;
        m.u.OPENED.flags |= EXCHANGE_APART;
    }
    exchange_look_at_clocks(x);
    if (open->root == mine->root)
        m.u.OPENED.flags |= EXCHANGE_AGREED;
    else if (exchange_is_being_filled(open->flags))
        m.u.OPENED.rows = mine->rows;
    if (open->root != mine->root || mine->topology != 0)
        m.u.OPENED.horizon = x->mine.horizon_ms;
    if (open->root != mine->root && !exchange_check_watermark(x)) {
        exchange_fail(x, -ERR_BUSY);
        return;
    }
    exchange_send(x, &m);
    if (open->root == mine->root && x->state != XSTATE_OVER)
        exchange_end_with_equal_roots(x);
}

void exchange_set_window(struct exchange *x, uint64_t bytes)
{
    x->window = bytes < EXCHANGE_WIDE_BATCH ? (uint32_t)bytes : EXCHANGE_WIDE_BATCH;
}

void exchange_set_copy_bytes(struct exchange *x, uint32_t bytes)
{
    x->copy.max_bytes = bytes;
}

static bool is_initiator(const struct exchange *x)
{
    return x->state < XSTATE_SERVING;
}

int exchange_receive(struct exchange *x, const struct repair *m)
{
    int rc;

    ASSERT(x->magic == EXCHANGE_MAGIC && exchange_of(m) == x->number);
    if (x->state == XSTATE_OVER)
        return 0;
    rc = is_initiator(x) ? exchange_lead(x, m) : exchange_follow(x, m);
    if (rc != 0)
        exchange_fail(x, rc);
    return rc == -ERR_FORMAT ? rc : 0;
}

static uint64_t vnode_of(const struct repair *m, uint32_t *status)
{
    switch (m->kind) {
    case REPAIR_LOOKED:
        *status = m->u.LOOKED.status;
        return m->u.LOOKED.vnode;
    case REPAIR_FETCHED:
        *status = m->u.FETCHED.status;
        return m->u.FETCHED.vnode;
    case REPAIR_MERGED:
        *status = m->u.MERGED.status;
        return m->u.MERGED.vnode;
    case REPAIR_APPENDED:
        *status = m->u.APPENDED.status;
        return m->u.APPENDED.vnode;
    case REPAIR_DROPPED:
        *status = m->u.DROPPED.status;
        return m->u.DROPPED.vnode;
    default:
        UNREACHABLE();
    }
}

static void take_answer(struct exchange *x, struct repair m)
{
    if (m.kind == REPAIR_MERGED && !exchange_merge_ends(x, &m.u.MERGED))
        return;
    if (is_initiator(x))
        exchange_lead_answer(x, &m);
    else
        exchange_follow_answer(x, &m);
}

void exchange_answer(struct exchange *x, const struct repair *m)
{
    uint32_t status;

    ASSERT(x->magic == EXCHANGE_MAGIC);
    if (x->state == XSTATE_OVER)
        return;
    ASSERT(exchange_waits_for_worker(x));
    uint64_t vnode = vnode_of(m, &status);

    if (status == ERR_DISKFULL && m->kind == REPAIR_MERGED)
        is_initiator(x) ? exchange_lead_full(x) : exchange_follow_full(x);
    else if (status != 0)
        exchange_fail(x, -(int)status);
    else if (vnode != x->mine.vnode)
        exchange_fail(x, -ERR_STALE); /* it has forgotten something meanwhile */
    else
        take_answer(x, *m);
}

enum exchange_outcome exchange_outcome(const struct exchange *x)
{
    return x->outcome;
}

int exchange_error(const struct exchange *x)
{
    return x->error;
}

uint64_t exchange_learned(const struct exchange *x)
{
    bool may_learn = x->mine.flags == EXCHANGE_WHOLE && (x->theirs_flags & EXCHANGE_SURPLUS) == 0;
    /* The other end's write buffers may hold late writes, older than its horizon. */
    bool inherits = x->mine.topology != 0 && x->mine.topology == x->theirs_topology &&
                    x->mine.horizon_ms == 0 && x->theirs_behind_ms == 0;

    return x->outcome == EXCHANGE_AGREEMENT && may_learn && (x->stats.dead > 0 || inherits)
               ? x->theirs_horizon_ms
               : 0;
}

bool exchange_is_led(const struct exchange *x)
{
    return x->led;
}

const struct exchange_side *exchange_mine(const struct exchange *x)
{
    return &x->mine;
}

uint32_t exchange_theirs_flags(const struct exchange *x)
{
    return x->theirs_flags;
}

bool exchange_peer_is_intact(const struct exchange *x)
{
    return (x->theirs_flags & EXCHANGE_WHOLE) != 0 || x->theirs_horizon_ms != 0;
}

bool exchange_peer_lacks_watermark(const struct exchange *x)
{
    return x->peer_lacks_watermark;
}

uint64_t exchange_theirs_topology(const struct exchange *x)
{
    return x->theirs_topology;
}

const struct exchange_progress *exchange_theirs_progress(const struct exchange *x)
{
    return &x->theirs_progress;
}

uint32_t exchange_number(const struct exchange *x)
{
    return x->number;
}

void exchange_stats(const struct exchange *x, struct exchange_stats *out)
{
    *out = x->stats;
}

bool exchange_waits_for_worker(const struct exchange *x)
{
    return (x->state >= XSTATE_LOOKING && x->state <= XSTATE_DROPPING_SENT) ||
           (x->state >= XSTATE_SERVE_LOOK && x->state <= XSTATE_SERVE_DROP);
}

uint32_t exchange_of(const struct repair *m)
{
    switch (m->kind) {
#define ONE(name)                                                                                  \
    case REPAIR_##name:                                                                            \
        return m->u.name.exchange;
        ONE(OPEN)
        ONE(OPENED)
        ONE(COMPARE)
        ONE(COMPARED)
        ONE(LIST)
        ONE(LISTED)
        ONE(PULL)
        ONE(PULLED)
        ONE(ROWS)
        ONE(PUSH)
        ONE(PUSHED)
        ONE(DEAD)
        ONE(BURIED)
        ONE(CLOSE)
#undef ONE
    default:
        return 0;
    }
}

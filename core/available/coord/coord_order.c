/* The order between plain SETs and read-modify-write requests. See coord_order.h. Runs in workers and in the simulator. */
#include "core/available/coord/coord_order.h"

#include "base/check.h"
#include "base/number.h"
#include "base/real.h"
#include "core/available/coord/coord_impl.h"

/* The logical part of a timestamp has 16 bits. A plain SET uses them for the microseconds, and is then rounded up to the lane of
 * its coordinator. The lanes repeat every STEP. */
constexpr uint64_t UNITS_PER_US = 64;
constexpr uint64_t LANE = 64;
constexpr uint64_t STEP = 4 * LANE;
constexpr uint64_t UNITS_PER_MS = 1 << 16;

static_assert(999 * UNITS_PER_US + LANE + STEP < UNITS_PER_MS, "a SET stays in its millisecond");

void coord_order_set_clock(struct coord *c, uint64_t now_us, uint64_t wall_us)
{
    c->order.clock_offset_us = wall_us - now_us;
}

/* A SET that the write has missed was stamped after the write's read began, which is at most request_timeout ago. The tombstone
 * watermark takes a backdated write for one of a slow clock, so most of its slack must remain. */
uint64_t coord_order_backdate(const struct coord *c)
{
    uint64_t ms = c->conf.timeout_ms;

    if (c->conf.late_after_ms != 0)
        ms = min_u64(ms, horizon_slack(c->conf.late_after_ms) / 4);
    return c->wall_ms > ms ? (c->wall_ms - ms) * UNITS_PER_MS : 1;
}

uint64_t coord_order_stamp_set(const struct coord *c, const struct place *place, uint64_t now)
{
    uint64_t time =
        c->wall_ms * UNITS_PER_MS + (c->now_us + c->order.clock_offset_us) % 1000 * UNITS_PER_US;
    uint64_t seen = c->mine.causal.time;

    if (COORD_BUG(SET_LEAVES_NO_GAP))
        return now;
    if (time < now || COORD_BUG(SET_IGNORES_MICROSECONDS))
        time = now;
    /* With gaps, more than 256 SETs of a key in each millisecond would run ever further ahead of the clock. */
    if (seen > time + UNITS_PER_MS)
        return time;
    uint64_t lane = place->self * LANE % STEP;

    return (((time > seen ? time : seen) + LANE - lane) | (STEP - 1)) + 1 + lane;
}

static size_t skip_sign(struct slice text, size_t at)
{
    return at + (at < text.len && (text.data[at] == '+' || text.data[at] == '-'));
}

static size_t skip_digits(struct slice text, size_t at)
{
    while (at < text.len && text.data[at] >= '0' && text.data[at] <= '9')
        at++;
    return at;
}

/* True for all that INCRBYFLOAT accepts. real_parse() would be too slow for UUIDs, dates and addresses. */
static bool may_be_number(struct slice text)
{
    if (text.len == 0 || text.len >= NUMBER_FLOAT_SIZE || text.data[0] > '9')
        return false;
    size_t first = skip_sign(text, 0), at = skip_digits(text, first);

    if (at == first + 1 && at < text.len && (text.data[at] | 0x20) == 'x')
        return real_parse(text, &(real_t){0});
    if (at < text.len && text.data[at] == '.')
        at = skip_digits(text, at + 1);
    if (at < text.len && (text.data[at] | 0x20) == 'e')
        at = skip_digits(text, skip_sign(text, at + 1));
    return at == text.len;
}

bool coord_order_is_announced(const struct coord *c)
{
    uint64_t late_ms = c->conf.late_after_ms;

    if (!object_is_mergeable(&c->mine))
        return false;
    /* No replica's watermark is later than this one, even if its clock is ahead. */
    return sibling_is_live(&c->mine.first, c->wall_ms) || late_ms == 0 || late_ms > c->wall_ms ||
           !horizon_purges(&c->mine, c->wall_ms, c->wall_ms - late_ms + horizon_slack(late_ms)) ||
           COORD_BUG(PURGED_STAYS_ANNOUNCED);
}

static size_t hash_of(const struct position *pos)
{
    return (size_t)pos->b[POSITION_BYTES - 2] << 8 | pos->b[POSITION_BYTES - 1];
}

static size_t list_of(const struct position *pos)
{
    return hash_of(pos) % COORD_ORDER_LISTS;
}

/* Keys share a warning. That only redirects more SETs. */
void coord_order_warn(struct coord *c, const struct position *pos)
{
    c->order.warned_until_us = max_u64(c->order.warned_until_us, coord_deadline(c, 0));
    c->order.warnings[hash_of(pos) % COORD_ORDER_WARNINGS] = c->order.warned_until_us;
}

void coord_order_note_reversion(struct coord *c, const struct position *pos)
{
    c->order.reversions[list_of(pos)] += !COORD_BUG(REVERTED_KEY_NOT_WARNED);
}

uint8_t coord_order_reversions(const struct coord *c, const struct position *pos)
{
    return c->order.reversions[list_of(pos)];
}

void coord_order_track(struct coord *c, struct request *r)
{
    struct request **first = &c->order.lists[list_of(&r->pos)];

    ASSERT(!r->is_tracked);
    r->is_tracked = true;
    r->next_tracked = *first;
    r->tracked_at = first;
    if (*first != nullptr)
        (*first)->tracked_at = &r->next_tracked;
    *first = r;
    c->order.redirects += r->kind == REQUEST_PUT_AWAY;
}

void coord_order_forget(struct coord *c, struct request *r)
{
    ASSERT(r->is_tracked && *r->tracked_at == r);
    r->is_tracked = false;
    *r->tracked_at = r->next_tracked;
    if (r->next_tracked != nullptr)
        r->next_tracked->tracked_at = r->tracked_at;
    c->order.redirects -= r->kind == REQUEST_PUT_AWAY;
}

/* The first tracked request of this position, from `r` on. */
static const struct request *find(const struct request *r, const struct position *pos)
{
    while (r != nullptr && memcmp(&r->pos, pos, sizeof *pos) != 0)
        r = r->next_tracked;
    return r;
}

bool coord_order_expects_set(const struct coord *c, const struct position *pos)
{
    for (const struct request *r = find(c->order.lists[list_of(pos)], pos); r != nullptr;
         r = find(r->next_tracked, pos)) {
        if (r->kind == REQUEST_PUT && !r->u.put.answered && !COORD_BUG(SECOND_UPDATE_HURRIES))
            return true;
        if (r->kind == REQUEST_COLD && r->wait == WAIT_DISK && !COORD_BUG(UPDATE_PASSES_COLD_SET))
            return true;
    }
    return false;
}

bool coord_order_redirects(const struct coord *c, const struct position *pos, struct slice value)
{
    if (may_be_number(value) &&
        c->now_us < c->order.warnings[hash_of(pos) % COORD_ORDER_WARNINGS] &&
        !COORD_BUG(NUMBER_STAYS_HERE))
        return true;
    if (c->order.redirects == 0)
        return false;
    const struct request *r = find(c->order.lists[list_of(pos)], pos);

    while (r != nullptr && r->kind != REQUEST_PUT_AWAY)
        r = find(r->next_tracked, pos);
    return r != nullptr && !COORD_BUG(SET_OVERTAKES_REDIRECT);
}

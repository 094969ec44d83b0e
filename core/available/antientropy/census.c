/* Rounds of the census, and the stages of each partition's watermark. See census.h. */
#include "core/available/antientropy/census.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/planted.h"

#include <string.h>

enum {
    WINDOW_MIN_MS = 4000, /* a short hint_age must leave a busy member time to answer */
    REPEAT_US = 1000000   /* between requests to a member that has not answered */
};

void census_init(struct census *c, const struct census_host *host, struct remote *remote,
                 uint64_t now_us)
{
    memset(c, 0, offsetof(struct census, partition[remote->partitions]));
    c->host = *host;
    c->remote = remote;
    for (uint32_t p = 0; p < remote->partitions; p++)
        c->partition[p].free_us = c->partition[p].stored_us = now_us;
}

void census_reset(struct census *c)
{
    c->awaited = 0;
    for (uint32_t p = 0; p < c->remote->partitions; p++)
        c->partition[p].proposed_ms = c->partition[p].cleared_ms = 0;
}

void census_note_view(struct census *c)
{
    uint64_t rings = remote_rings_hash(c->remote);

    if (rings == c->rings)
        return;
    c->rings = rings;
    memset(c->last_hold, 0, sizeof c->last_hold); /* the indices may have changed */
    census_reset(c);
}

/* ---- answering ---- */

void census_note_deletion(struct census *c, uint32_t partition, uint64_t now_us)
{
    ASSERT(partition < c->remote->partitions);
    c->partition[partition].stored_us = now_us;
}

static size_t bitmap_bytes(const struct census *c)
{
    return (c->remote->partitions + 7) / 8;
}

struct repair census_answer(const struct census *c, const struct repair_CENSUS *m, uint64_t now_us,
                            uint8_t stored[CENSUS_BYTES])
{
    memset(stored, 0, bitmap_bytes(c));
    for (uint32_t p = 0; p < c->remote->partitions; p++)
        if (now_us < c->partition[p].stored_us + m->window * UINT64_C(1000) ||
            c->host.stores(c->host.arg, p))
            stored[p / 8] |= (uint8_t)(1u << p % 8);
    return (struct repair){.kind = REPAIR_CENSUS_DONE,
                           .u.CENSUS_DONE = {.round = m->round,
                                             .rings = c->rings,
                                             .stored = slice_of(stored, bitmap_bytes(c))}};
}

/* ---- rounds ---- */

static uint64_t late_after_ms(const struct census *c)
{
    return horizon_late_after(c->remote->conf.hint_age_ms);
}

static uint64_t window_ms(const struct census *c)
{
    return max_u64(horizon_slack(late_after_ms(c)), WINDOW_MIN_MS);
}

static bool is_overdue(const struct census *c, uint64_t now_us)
{
    return now_us > c->began_us + window_ms(c) * 1000 / 2;
}

static bool must_answer(const struct member *m)
{
    return m->state == MEMBER_LEFT ? m->lingers || m->unfinished : !m->written_off;
}

/* `stored` NULL: the member may store every partition. */
static void count_member(struct census *c, uint16_t member, const uint8_t *stored)
{
    ASSERT(c->hold[member] == CENSUS_HOLD_SILENT && c->awaited > 0);
    c->hold[member] = CENSUS_HOLD_NONE;
    c->awaited--;
    for (uint32_t p = 0; p < c->remote->partitions && !COORD_BUG(CENSUS_IGNORES_COPIES); p++) {
        if ((stored != NULL && !(stored[p / 8] >> p % 8 & 1)) ||
            remote_is_replica(c->remote, p, member))
            continue;
        c->partition[p].is_named = true;
        c->hold[member] = CENSUS_HOLD_COPY;
    }
}

static void end_round(struct census *c, struct remote_time now)
{
    uint64_t now_ms = remote_note_time(c->remote, now.wall_ms);

    c->held_us = 0;
    for (uint32_t p = 0; p < c->remote->partitions; p++) {
        struct census_partition *at = &c->partition[p];

        if ((c->awaited > 0 && !COORD_BUG(CENSUS_SKIPS_DEAD)) || at->is_named) {
            c->held_us = max_u64(c->held_us, now.mono_us - at->free_us);
            continue;
        }
        at->free_us = now.mono_us;
        /* A newer result would restart the wait for sync times, perhaps for ever. */
        if (at->cleared_ms == 0) {
            at->cleared_ms = at->asked_ms;
            at->cleared_at_ms = now_ms;
        }
    }
    memcpy(c->last_hold, c->hold, sizeof c->hold);
    c->awaited = 0;
}

static void begin_round(struct census *c, uint64_t now_us)
{
    const struct ring_view *v = c->remote->view;

    c->round++;
    c->began_us = now_us;
    for (uint32_t p = 0; p < c->remote->partitions; p++) {
        /* While a partition moves, the members that count as its replicas change without a new ring. */
        c->partition[p].asked_ms =
            c->remote->index->other[p].count == 0 ? c->partition[p].proposed_ms : 0;
        c->partition[p].is_named = false;
    }
    memset(c->hold, 0, sizeof c->hold);
    for (uint16_t i = 0; i < ring_node_count(v); i++) {
        if (i != v->self && !must_answer(&v->members[i]))
            continue;
        c->hold[i] = CENSUS_HOLD_SILENT;
        c->awaited++;
    }
}

static void ask_silent(struct census *c, struct remote_time now)
{
    const struct ring_view *v = c->remote->view;
    struct repair request = {.kind = REPAIR_CENSUS,
                             .u.CENSUS = {.round = c->round, .window = (uint32_t)window_ms(c)}};
    uint8_t stored[CENSUS_BYTES];

    c->asked_us = now.mono_us;
    for (uint16_t i = 0; i < ring_node_count(v); i++) {
        if (c->hold[i] != CENSUS_HOLD_SILENT)
            continue;
        if (i == v->self) {
            census_answer(c, &request.u.CENSUS, now.mono_us, stored);
            count_member(c, i, stored);
        } else if (v->members[i].state != MEMBER_FAULTY && !c->host.ask(c->host.arg, i, &request)) {
            count_member(c, i, NULL);
        }
    }
    if (c->awaited == 0)
        end_round(c, now);
}

void census_tick(struct census *c, struct remote_time now)
{
    uint64_t period_us = min_u64(c->remote->conf.interval_ms, window_ms(c)) * 1000 / 2;

    if (c->awaited > 0 && is_overdue(c, now.mono_us))
        end_round(c, now);
    if (c->awaited == 0 && c->remote->view->self != RING_NO_OWNER &&
        (c->round == 0 || now.mono_us >= c->began_us + period_us)) {
        begin_round(c, now.mono_us);
        ask_silent(c, now);
    } else if (c->awaited > 0 && now.mono_us >= c->asked_us + REPEAT_US) {
        ask_silent(c, now);
    }
}

int census_receive(struct census *c, const struct node_id *from, const struct repair_CENSUS_DONE *m,
                   struct remote_time now)
{
    if (c->awaited == 0 || m->round != c->round || m->rings != c->rings ||
        is_overdue(c, now.mono_us))
        return 0;
    if (m->stored.len != bitmap_bytes(c))
        return -ERR_FORMAT;
    uint16_t member = ring_find_anywhere(c->remote->view, from);

    if (member == RING_NO_OWNER || c->hold[member] != CENSUS_HOLD_SILENT)
        return 0;
    count_member(c, member, m->stored.data);
    if (c->awaited == 0)
        end_round(c, now);
    return 0;
}

/* ---- what follows ---- */

uint64_t census_advance(struct census *c, uint32_t partition, uint64_t proposed_ms)
{
    ASSERT(partition < c->remote->partitions);
    struct census_partition *at = &c->partition[partition];
    uint64_t synced_ms = proposed_ms + late_after_ms(c), cleared_ms = at->cleared_ms;

    at->proposed_ms = proposed_ms;
    if (synced_ms <= at->cleared_at_ms && !COORD_BUG(CENSUS_UNCONFIRMED))
        return 0;
    at->cleared_ms = 0;
    return min_u64(cleared_ms, proposed_ms);
}

uint64_t census_held_us(const struct census *c)
{
    return c->held_us;
}

enum census_hold census_hold_of(const struct census *c, uint16_t member)
{
    ASSERT(member < LIMIT_MEMBERS);
    return (enum census_hold)c->last_hold[member];
}

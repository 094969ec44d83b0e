/* Membership: whose wall clock is wrong. */
#include "core/member/member_impl.h"
#include "core/planted.h"

enum { CLOCKS = 63 /* as many members' are looked at */ };

bool member_is_ahead(const struct membership *m, uint64_t incarnation)
{
    return incarnation > m->wall_ms + MEMBER_AHEAD_MS;
}

/* Nobody with a right clock accepts such an incarnation, and its owner cannot override it. If this node's clock is the
 * wrong one, gossip restores the others' incarnations once it is right, and a refutation restores its own. */
static void reset_incarnations_ahead(struct membership *m)
{
    for (uint16_t i = 0; i < m->count; i++) {
        struct member_row *row = &m->row[i];

        if (!member_is_ahead(m, row->m.incarnation) ||
            (i == 0 ? COORD_BUG(OWN_INCARNATION_STAYS_AHEAD) : COORD_BUG(INCARNATIONS_STAY_AHEAD)))
            continue;
        row->m.incarnation = i == 0 ? m->wall_ms : MEMBER_INCARNATION_UNKNOWN;
        member_index_update(m, row);
        m->host.changed(m->host.arg, MEMBER_CHANGED_ROWS);
    }
}

void member_set_wall(struct membership *m, uint64_t wall_ms)
{
    bool set_back = wall_ms < m->wall_ms;

    m->wall_ms = wall_ms;
    if (set_back)
        reset_incarnations_ahead(m);
}

void member_take_clock(const struct membership *m, struct member_row *row, uint64_t wall_ms)
{
    if (wall_ms == 0 || wall_ms > INT64_MAX)
        return;
    row->clock_ms = (int64_t)wall_ms - (int64_t)m->wall_ms;
    row->clock_known = true;
}

void member_forget_clocks(struct membership *m)
{
    for (uint16_t i = 0; i < m->count; i++)
        m->row[i].clock_known = false;
}

static uint64_t distance(int64_t ms)
{
    return ms < 0 ? 0 - (uint64_t)ms : (uint64_t)ms;
}

int64_t member_clock_behind_ms(const struct membership *m, uint64_t tolerance_ms)
{
    int64_t clock[CLOCKS + 1] = {0}; /* this node's; sorted */
    unsigned count = 1;

    for (uint16_t i = 1; i < m->count && count <= CLOCKS; i++) {
        const struct member_row *row = &m->row[i];
        unsigned at = count;

        if (!row->clock_known || row->m.state == MEMBER_LEFT)
            continue;
        for (; at > 0 && clock[at - 1] > row->clock_ms; at--)
            clock[at] = clock[at - 1];
        clock[at] = row->clock_ms;
        count++;
    }
    /* Of an even number there are two in the middle: the one nearer to this node's own. */
    int64_t low = clock[(count - 1) / 2], high = clock[count / 2];
    int64_t behind = distance(low) < distance(high) ? low : high;
    return distance(behind) > tolerance_ms ? behind : 0;
}

bool member_clock_is_shared(const struct membership *m, int64_t behind_ms, uint64_t tolerance_ms)
{
    unsigned count = 1, near = distance(behind_ms) <= tolerance_ms;

    for (uint16_t i = 1; i < m->count && count <= CLOCKS; i++) {
        const struct member_row *row = &m->row[i];

        if (!row->clock_known || row->m.state == MEMBER_LEFT)
            continue;
        count++;
        near += distance((int64_t)((uint64_t)row->clock_ms - (uint64_t)behind_ms)) <= tolerance_ms;
    }
    return near > 1 && near > count / 2;
}

/* Membership: whose wall clock is wrong. */
#include "core/member/member_impl.h"

enum { CLOCKS = 63 /* as many members' are looked at */ };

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

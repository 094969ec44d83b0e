/* See datacenter_report.h. Runs in gossipd. */
#include "gossipd/health/datacenter_report.h"

#include "base/varint.h"

#include <string.h>

/* Sent between nodes: never renumber. */
enum { CUT_OFF = 1, OVERFLOWED = 2, COUNTING = 4, SUSPENDS_TOMBSTONES = 8, LAG_UNKNOWN = 16 };

static bool has_bit(const uint8_t *bits, unsigned i)
{
    return (bits[i / 8] >> i % 8 & 1) != 0;
}

static void add_bit(uint8_t *bits, unsigned i, bool set)
{
    bits[i / 8] |= (uint8_t)(set << i % 8);
}

size_t datacenter_report_encode(const struct ring_view *v, const struct datacenter_report *reports,
                                const uint8_t unreachable[MEMBER_BITS],
                                uint8_t out[DATACENTER_REPORT_BYTES])
{
    uint8_t *at = out;

    for (uint8_t dc = 1; dc < datacenter_count(v); dc++) {
        const struct ring_datacenter *d = &v->datacenters[dc];
        const struct datacenter_report *r = &reports[dc];
        const uint64_t numbers[] = {d->id,      d->epoch, r->lag_ms,
                                    r->objects, r->bytes, r->sync_age_ms};

        for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++)
            at = store_le64(at, numbers[i]);
        *at++ = (r->cut_off ? CUT_OFF : 0) | (r->overflowed ? OVERFLOWED : 0) |
                (r->counting ? COUNTING : 0) | (r->suspends_tombstones ? SUSPENDS_TOMBSTONES : 0) |
                (r->lag_unknown ? LAG_UNKNOWN : 0);
        memset(at, 0, MEMBER_BITS);
        for (unsigned i = 0; i < d->count; i++)
            add_bit(at, i, has_bit(unreachable, d->first + i));
        at += MEMBER_BITS;
    }
    return (size_t)(at - out);
}

bool datacenter_report_take_bits(const struct ring_view *v, uint8_t dc, uint64_t epoch,
                                 struct slice bits, uint8_t out[MEMBER_BITS])
{
    const struct ring_datacenter *d = &v->datacenters[dc];
    unsigned first = dc == 0 ? 0 : d->first, count = dc == 0 ? v->member_count : d->count;

    if (epoch != (dc == 0 ? v->epoch : d->epoch))
        return false;
    for (unsigned i = 0; i < count && i / 8 < bits.len; i++)
        add_bit(out, first + i, has_bit(bits.data, i));
    return true;
}

void datacenter_report_decode(const struct ring_view *v, struct slice entries,
                              struct datacenter_report *reports, uint8_t unreachable[MEMBER_BITS])
{
    struct slice entry;

    while (slice_take(&entries, DATACENTER_REPORT_ENTRY, &entry)) {
        const uint8_t *at = entry.data;
        uint8_t dc = datacenter_find(v, load_le64(at)), flags = at[48];

        if (dc == DATACENTER_NONE)
            continue;
        reports[dc] =
            (struct datacenter_report){.lag_ms = load_le64(at + 16),
                                       .objects = load_le64(at + 24),
                                       .bytes = load_le64(at + 32),
                                       .sync_age_ms = load_le64(at + 40),
                                       .cut_off = (flags & CUT_OFF) != 0,
                                       .overflowed = (flags & OVERFLOWED) != 0,
                                       .listed = true,
                                       .lag_unknown = (flags & LAG_UNKNOWN) != 0,
                                       .counting = (flags & COUNTING) != 0,
                                       .suspends_tombstones = (flags & SUSPENDS_TOMBSTONES) != 0};
        datacenter_report_take_bits(v, dc, load_le64(at + 8), slice_of(at + 49, MEMBER_BITS),
                                    unreachable);
    }
}

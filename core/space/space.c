/* The rules for free disk space. See space.h. */
#include "core/space/space.h"

#include "base/check.h"
#include "base/number.h"

enum {
    MARGIN_SHARE = 16,
    MARGIN_MAX = 64 << 20,
    AMPLE_MARGINS = 6,
    TABLE_GROWTH = 3, /* bytes of file that a byte of a memory table may become */
    SEGMENT_SHARE = 8,
    TXN_MIN = 512 << 10,
    PAGE_COPIES = 3, /* LMDB reuses the pages that a transaction frees only after two more */
    PAGE_COPIES_MAX = 1536 << 10,
    ROW_PAGES = 64 << 10, /* that a single row rewrites */
    COPY_SPARE_MAX = 1 << 30
};

static uint64_t minus(uint64_t a, uint64_t b)
{
    return a - min_u64(a, b);
}

uint64_t space_margin_bytes(uint64_t disk_bytes)
{
    return min_u64(disk_bytes / MARGIN_SHARE, MARGIN_MAX);
}

uint64_t space_needed(const struct space *s)
{
    return s->margin_bytes + TABLE_GROWTH * s->table_bytes;
}

uint64_t space_available(const struct space *s, enum space_use use)
{
    /* Free pages count, so that deleting keys lets writes through again. */
    uint64_t room = s->free_bytes + s->slack_bytes;

    switch (use) {
    case SPACE_FOR_DATA:
        /* Only the next batch can wait, so the one that reaches the margin may use half of it. */
        room += s->admission == SPACE_OPEN ? s->margin_bytes / 2 : 0;
        return s->level == SPACE_EXHAUSTED ? 0 : minus(room, space_needed(s)) / TABLE_GROWTH;
    case SPACE_FOR_LOG:
        /* Only a flush shortens the log, so the log must not take the room of that flush. */
        return minus(s->free_bytes, s->margin_bytes / 4 + minus(s->flush_bytes, s->slack_bytes));
    case SPACE_FOR_SEGMENT:
        return s->free_bytes / SEGMENT_SHARE;
    case SPACE_FOR_FLUSH:
        /* Tiny transactions would use up the last block. A larger one that fails leaves its blocks to the deletes. */
        return max_u64(minus(room, s->pinned_bytes) / (PAGE_COPIES + 1), TXN_MIN);
    case SPACE_FOR_MERGE:
        return room;
    }
    UNREACHABLE();
}

void space_measured(struct space *s, uint64_t disk_bytes, uint64_t free_bytes)
{
    s->margin_bytes = space_margin_bytes(disk_bytes);
    s->measured_bytes = s->free_bytes = free_bytes;
    s->idle_probes++;
}

void space_take(struct space *s, uint64_t bytes)
{
    s->free_bytes = minus(s->free_bytes, bytes);
}

void space_refused(struct space *s)
{
    if (s->admission == SPACE_OPEN)
        s->admission = SPACE_THROTTLED;
}

static enum space_admission next_admission(const struct space *s,
                                           const struct space_signals *signals)
{
    /* The wider margin keeps leadership from moving back and forth. */
    uint64_t needed = space_needed(s) + (s->admission == SPACE_OPEN ? 0 : s->margin_bytes / 2);

    if (signals->stuck)
        return SPACE_FULL;
    if (s->free_bytes + s->slack_bytes >= needed && !signals->log_at_end)
        return SPACE_OPEN;
    /* Deletes cause background work, and must not wait for it. So a full disk is not throttled again. */
    return s->admission == SPACE_FULL || s->idle_probes >= SPACE_IDLE_PROBES ? SPACE_FULL
                                                                             : SPACE_THROTTLED;
}

/* A shortage may end halfway through a flush of deletes. So this level begins earlier, and ends later. */
bool space_is_filling(enum space_admission admission, uint64_t free_bytes, uint64_t margin_bytes)
{
    return admission != SPACE_OPEN || free_bytes < AMPLE_MARGINS * margin_bytes;
}

/* Free pages do not count here, because the log and the other databases cannot use them. */
static enum space_level next_level(const struct space *s, const struct space_signals *signals)
{
    uint64_t least = (SPACE_SHORT_MARGINS + (s->level >= SPACE_SHORT)) * s->margin_bytes;

    /* A split must stop before the flush of its copy fills the disk. */
    if (signals->split_target)
        least += TABLE_GROWTH * s->table_bytes;
    if (signals->flush_failed)
        return SPACE_EXHAUSTED;
    if (signals->stuck || signals->vnodes_full || s->measured_bytes < least)
        return SPACE_SHORT;
    return space_is_filling(s->admission, s->measured_bytes, s->margin_bytes) ? SPACE_FILLING
                                                                              : SPACE_AMPLE;
}

void space_update(struct space *s, const struct space_signals *signals)
{
    ASSERT(s->free_bytes <= s->measured_bytes && s->margin_bytes <= MARGIN_MAX);
    if (signals->freeing || s->admission != SPACE_THROTTLED)
        s->idle_probes = 0;
    s->admission = next_admission(s, signals);
    s->level = next_level(s, signals);
    ASSERT(s->admission == SPACE_OPEN || s->level >= SPACE_FILLING);
    ASSERT(s->admission == SPACE_FULL || s->level != SPACE_EXHAUSTED);
}

uint64_t space_vnode_flush_bytes(uint64_t row_bytes)
{
    uint64_t copies = min_u64(row_bytes * PAGE_COPIES, PAGE_COPIES_MAX);

    return row_bytes == 0 ? 0 : row_bytes * SPACE_VNODE_GROWTH + copies + ROW_PAGES;
}

enum space_admission space_admit_vnodes(const struct space_vnodes *v, uint64_t bytes)
{
    uint64_t needed = v->journal_bytes + bytes * PAGE_COPIES;
    /* Even empty buffers need room, for the writes until the next measurement. */
    uint64_t least = min_u64(space_vnode_flush_bytes(SPACE_VNODE_PROBE_BYTES), v->margin_bytes);

    ASSERT(v->flush_bytes == 0 || v->row_bytes > 0);
    if (v->free_bytes >= needed + max_u64(v->flush_bytes, least))
        return SPACE_OPEN;
    /* A flush seldom takes much more than its rows, and then returns their space in the journal. */
    uint64_t room = v->free_bytes + (v->row_bytes > 0 ? v->retained_bytes : 0);

    return !v->stuck && room >= needed + v->row_bytes + v->margin_bytes ? SPACE_THROTTLED
                                                                        : SPACE_FULL;
}

bool space_admit_copy(uint64_t free_bytes, uint64_t size, uint64_t written, uint64_t needed_bytes,
                      bool *regains)
{
    if (written == 0)
        *regains = free_bytes < needed_bytes + size;
    /* A copy must not be what fills the disk, so it leaves as much as it takes. */
    return free_bytes >= minus(size, written) +
                             max_u64(min_u64(size, COPY_SPARE_MAX), *regains ? 0 : needed_bytes);
}

/* The change log of a vnode, and its reports. See changes.h. */
#include "store/changes.h"

#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/available/object/change_report.h"
#include "store/engine.h"

enum {
    RING_POSITIONS = 1 << 20, /* in the logs of all partitions together */
    LOG_POSITIONS_MIN = 1 << 10,
    LOG_POSITIONS_MAX = 1 << 15,
};

struct change_log {
    uint64_t id; /* a cursor is this and a count */
    uint64_t count, reported_count;
    uint32_t capacity; /* a power of two */

    /* A vnode that has lost rows, or has caught up, may differ in keys that it has not written. */
    uint64_t vnode_id;
    uint8_t standing;

    /* By a byte of the position: `count` after the last such entry. It keeps hot keys from filling the log. */
    uint64_t recent[256];
    struct position positions[];
};

static struct position *entry_at(struct change_log *log, uint64_t index)
{
    return &log->positions[index & (log->capacity - 1)];
}

void change_log_add(struct change_log *log, const struct position *pos)
{
    uint64_t *recent = &log->recent[pos->b[POSITION_BYTES - 1]];

    /* Only an entry that is ahead of every cursor can stand for this write too. */
    if (*recent > log->reported_count && position_compare(entry_at(log, *recent - 1), pos) == 0)
        return;
    *entry_at(log, log->count) = *pos;
    *recent = ++log->count;
}

static struct change_log *open_log(const struct store *s, struct vnode *v)
{
    uint64_t horizon_ms;
    uint8_t standing = store_standing(s, v->partition, &horizon_ms);
    struct change_log *log = v->change_log;

    if (log != NULL && log->vnode_id == v->id && log->standing == standing)
        return log;
    uint32_t capacity =
        (uint32_t)clamp_u64(RING_POSITIONS / s->partitions, LOG_POSITIONS_MIN, LOG_POSITIONS_MAX);

    if (log == NULL)
        log = v->change_log = malloc(sizeof *log + capacity * sizeof *log->positions);
    if (log != NULL)
        *log = (struct change_log){
            .id = rand_id(), .capacity = capacity, .vnode_id = v->id, .standing = standing};
    return log;
}

static bool covers(const struct change_log *log, struct slice cursor, uint64_t *since)
{
    if (cursor.len != CHANGE_REPORT_CURSOR || load_le64(cursor.data) != log->id)
        return false;
    *since = load_le64(cursor.data + 8);
    return *since <= log->reported_count && log->count - *since <= log->capacity;
}

/* The true sum would need the rows that the buffer replaces, which may not be in memory. */
static void mark_dirty(const struct wbuf *buffer, unsigned q_bits, unsigned bits, uint8_t *sums)
{
    uint32_t cursor = 0;

    for (const struct wbuf_entry *e; (e = wbuf_next(buffer, &cursor)) != NULL;)
        store_le64(sums + sizeof(uint64_t) * merkle_leaf_index(&e->pos, q_bits, bits),
                   CHANGE_REPORT_DIRTY);
}

static int append_sums(const struct vnode *v, struct buf *out)
{
    ASSERT(!v->busy);
    unsigned bits = (unsigned)min_u64(v->work.meta.leaf_bits, CHANGE_REPORT_SUM_BITS);
    const struct merkle_leaf *leaf = v->work.leaves;
    size_t bytes = sizeof(uint64_t) << bits;
    uint8_t *sums = buf_reserve(out, bytes);

    if (sums == NULL)
        return -ERR_NOMEM;
    for (uint8_t *at = sums; at < sums + bytes;) {
        uint64_t sum = 0;

        for (uint32_t i = 0; i < 1u << (v->work.meta.leaf_bits - bits); i++)
            sum += leaf++->hash;
        at = store_le64(at, sum);
    }
    mark_dirty(&v->live, v->q_bits, bits, sums);
    mark_dirty(&v->frozen, v->q_bits, bits, sums);
    buf_filled(out, bytes);
    return 0;
}

int store_report_changes(struct store *s, uint32_t partition, struct slice cursor, struct buf *out)
{
    struct vnode *v = engine_vnode(s, partition);
    uint64_t since = 0;

    if (v == NULL)
        return -ERR_NOTFOUND;
    if (v->ruined)
        return -ERR_CORRUPT;
    struct change_log *log = open_log(s, v);

    if (log == NULL)
        return -ERR_NOMEM;
    /* The leaves of a busy vnode belong to the flush thread. */
    enum change_report_kind kind = covers(log, cursor, &since) ? CHANGE_REPORT_POSITIONS
                                   : v->busy || v->renewing || s->conf.no_leaves
                                       ? CHANGE_REPORT_UNKNOWN
                                       : CHANGE_REPORT_SUMS;
    uint8_t header[CHANGE_REPORT_HEADER] = {(uint8_t)kind};

    store_le64(store_le64(header + 1, log->id), log->count);
    log->reported_count = log->count;
    int rc = buf_append(out, header, sizeof header);

    for (; rc == 0 && kind == CHANGE_REPORT_POSITIONS && since < log->count; since++)
        rc = buf_append(out, entry_at(log, since), POSITION_BYTES);
    return rc == 0 && kind == CHANGE_REPORT_SUMS ? append_sums(v, out) : rc;
}

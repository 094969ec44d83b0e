/* What an exchange reads of its vnode: the file, and the copy of the write buffer over it. Runs in antientropyd. */
#include "antientropyd/antientropyd.h"

#include "base/clock.h"
#include "base/err.h"

static int with_snapshot(struct session *s, struct snapshot **out)
{
    return vnodes_snapshot(&s->owner->vnodes, s->partition, clock_mono_us(), out);
}

static int host_leaves(void *arg, uint32_t partition, const uint64_t **leaves, unsigned *leaf_bits)
{
    struct session *s = arg;
    struct snapshot *snapshot;

    if (s->overlay.count > 0) {
        *leaves = s->overlay.leaves;
        *leaf_bits = s->overlay.leaf_bits;
        return 0;
    }
    int rc = with_snapshot(s, &snapshot);

    if (rc != 0)
        return rc;
    rc = snapshot_leaves(snapshot, leaves, leaf_bits);
    if (rc == -ERR_CORRUPT)
        verify_report(s->owner, partition, snapshot_bad(snapshot), REPAIR_BAD_LEAF);
    return rc;
}

static int host_rows(void *arg, uint32_t partition, const struct position *first,
                     const struct position *last, uint32_t max, struct exchange_entry *out)
{
    struct session *s = arg;
    struct snapshot *snapshot;
    int rc = with_snapshot(s, &snapshot);

    if (rc != 0)
        return rc;
    rc = snapshot_rows(snapshot, &s->overlay, first, last, max, clock_wall_ms(), out);
    if (rc == -ERR_CORRUPT)
        verify_report(s->owner, partition, snapshot_bad(snapshot), REPAIR_BAD_ROW);
    return rc;
}

static int host_objects(void *arg, uint32_t partition, struct position *cursor,
                        const struct position *last, uint32_t max_bytes, struct buf *out)
{
    struct session *s = arg;
    struct snapshot *snapshot;
    int rc = with_snapshot(s, &snapshot);

    if (rc != 0)
        return rc;
    rc = snapshot_objects(snapshot, &s->overlay, cursor, last, max_bytes, out);
    if (rc == -ERR_CORRUPT)
        verify_report(s->owner, partition, snapshot_bad(snapshot), REPAIR_BAD_ROW);
    return rc;
}

static int host_batch(void *arg, uint32_t partition, const struct position *first,
                      const struct position *last, uint32_t max_bytes, struct buf *out)
{
    struct session *s = arg;
    struct snapshot *snapshot;
    int rc = with_snapshot(s, &snapshot);

    if (rc != 0)
        return rc;
    rc = snapshot_batch(snapshot, &s->overlay, first, last, max_bytes, out);
    if (rc == -ERR_CORRUPT)
        verify_report(s->owner, partition, snapshot_bad(snapshot), REPAIR_BAD_ROW);
    return rc;
}

void session_rows_bind(struct exchange_host *host)
{
    host->leaves = host_leaves;
    host->rows = host_rows;
    host->objects = host_objects;
    host->batch = host_batch;
}

/* Objects of database 0 on their way into a backup and back. Pure.
 *
 * A backup holds a key's values without dots, contexts or timestamps. They would mean nothing in another
 * cluster, and anti-entropy would take a version with an old timestamp for a purged one (horizon.h).
 *
 *   siblings   one after the other, oldest first; the last one decides what GET returns
 *   sibling    kind(1), then, unless it is deleted, the varints expiry_ms and length, and the value
 *
 * A small hash, set or sorted set is one sibling, whose value is its state (mergeable.h). A counter is a string. */
#ifndef CLOCKWISE_CORE_OBJECT_BACKUP_H
#define CLOCKWISE_CORE_OBJECT_BACKUP_H

#include "core/available/object/object.h"
#include "core/ring/position.h"

/* This key exists in an available database 0 while a restore is unfinished. */
#define OBJECT_BACKUP_MARKER "clockwise:restore-in-progress"

/* A deleted sibling hides the older ones from GET, but not from CW.GET. */
enum object_backup_kind {
    OBJECT_BACKUP_VALUE = 1,
    OBJECT_BACKUP_DELETED = 2,
    OBJECT_BACKUP_COLLECTION = 3
};

struct object_backup_sibling {
    enum object_backup_kind kind;
    uint64_t expiry_ms;
    struct slice value;
};

/* 0, or the error of buf_append(). */
int object_backup_add(struct buf *out, const struct object_backup_sibling *s);

/* Remove the first sibling from *rest. False if there is none or it is malformed. */
bool object_backup_take(struct slice *rest, struct object_backup_sibling *s);

/* Append the siblings of an object, or nothing if none is live. 0, or a negated enum err. */
int object_backup_encode(const struct object *o, uint64_t now_ms, struct buf *out);

/* The same for an object whose state is loaded. -ERR_VERSION for a paged collection, which is saved by its members. */
struct mergeable;
int object_backup_encode_state(const struct object *o, struct mergeable *state, uint64_t now_ms,
                               struct buf *out);

/* Siblings that do not fit into one command are restored in several parts, in order. */
#define OBJECT_BACKUP_PARTS 32u

/* The ID in the dots of part 0. Vnode IDs are random 64-bit numbers. */
#define OBJECT_BACKUP_ID UINT64_C(0x726573746f726500)

/* The timestamp of the object's last restore, or 0 unless its context holds nothing else. */
static inline uint64_t object_backup_last_time(const struct object *o)
{
    const struct causal *c = &o->causal;

    return c->vector_count == 1 && c->cloud_count == 0 && c->vector[0].vnode == OBJECT_BACKUP_ID
               ? c->vector[0].n
               : 0;
}

/* Append `old` with one part of a key's siblings. Part 0 supersedes everything in `old`.
 *
 * The dots do not belong to a vnode. Each part has a fixed ID, and the counter is the sibling's timestamp,
 * from `time` on. So a repeated restore also supersedes an earlier attempt that this replica has not seen, and
 * leaves no duplicate sibling. *last receives the newest dot.
 *
 * 0, -ERR_INVAL (malformed), -ERR_LIMIT or -ERR_NOMEM. */
int object_backup_restore(const struct object *old, uint32_t part, struct slice siblings,
                          uint64_t time, struct buf *out, struct dot *last);

/* A page is what one node holds of a range of positions: this header, then encoded objects in the order of
 * their positions, tombstones included. */
#define OBJECT_PAGE_HEADER (8 + 8 + 3 + POSITION_BYTES)

struct object_page {
    uint64_t epoch;       /* of the node's ring */
    uint64_t horizon_ms;  /* the vnode's tombstone GC watermark */
    uint8_t standing;     /* enum standing; STANDING_MISSING if the node has no such vnode */
    uint8_t write_quorum; /* the smallest W in the node's configuration */
    bool more;            /* the partition continues at `next` */
    struct position next;
};

void object_page_encode(const struct object_page *page, uint8_t out[OBJECT_PAGE_HEADER]);

/* Remove the header from *rest. False if it is too short. */
bool object_page_take(struct slice *rest, struct object_page *page);

#endif

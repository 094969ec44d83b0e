/* The disk of one group's replica: its vote, its Raft log and its ordered rows. store/group/ implements
 * this on files and LMDB, and the simulator in memory. No callback blocks or calls back.
 *
 * The rules for writes in core/linearizable/raft/raft_host.h hold. The log is the write-ahead log of the rows. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_DISK_H
#define CLOCKWISE_CORE_GROUP_GROUP_DISK_H

#include "base/stored_value.h"
#include "core/linearizable/data/data_keyspace.h"
#include "core/linearizable/raft/raft.h"

/* What the disk reports in each iteration of the event loop. */
struct group_disk_news {
    /* The newest mark passed to sync() whose writes are on disk. All zero before the first. */
    struct raft_mark synced;
    /* The replica should discard the log up to this applied entry, whose effects are flushed. All
     * zero if it should not. The disk decides how much log to keep. */
    struct raft_point discard;
    uint64_t flushed_rows; /* rises while a flush makes room for apply(); 0: not counted */
    uint64_t snapshot_bytes, log_room_bytes; /* for raft_copy_set_sizes() */
    uint64_t copy_due_ms; /* the node's throttle takes no more row batches before this time */

    bool damaged; /* a row or the rows' file is damaged; true until install() */
    bool unfit;   /* the disk is full, or a sync has stalled: another member should lead */
    bool failed;  /* a write or sync has failed, or the log is damaged: close and open it again */
    enum space_level space;
    enum space_admission admission;

    /* For a log that cannot grow. */
    uint64_t batch_bytes; /* unless 0, a batch ends when it has logged so much */
    bool
        awaits_log_room; /* the next batch of deletes may not fit before a flush has freed a segment */
};

/* What becomes of a replica's files when it is closed. */
enum group_close {
    GROUP_CLOSE_KEEP,
    GROUP_CLOSE_DELETE,
    GROUP_CLOSE_SUPERSEDED /* the group loses them, but the operator can still read them */
};

struct group_disk {
    /* The storage callbacks of Raft. `send` is NULL. log.context is also the first argument of the
     * callbacks below. The snapshot callbacks throttle themselves. */
    struct raft_host log;

    /* What was found on disk. The disk has already stored a new voter id if the replica may have lost
     * a synced write. */
    struct raft_stored stored;
    /* The entries from stored.base.point.index + 1 to this index exist. */
    uint64_t last_index;
    uint64_t replay_from; /* 0, or stored.applied if raft_replay() needs no earlier entry */
    bool had_keys;        /* the rows, or entries that are not applied yet, may hold keys */
    bool
        lost_power; /* it has this voter id because of rule 4 of group_everysec.h, and for no other reason */

    /* Describe a stored entry for raft_replay(). Only a configuration entry has data. Valid for the
     * indexes above, until the first write or turn(). It reads only memory. */
    void (*describe)(void *context, uint64_t index, struct raft_entry *out);

    /* Is there room for an entry with this many bytes of data? After 0, an append of at most this size
     * succeeds if it is the next write. `frees`: the entry adds no data, and may use the reserve.
     * -ERR_DISKFULL, or -ERR_NOMEM. append() itself always may use the reserve. */
    int (*admits)(void *context, size_t bytes, bool frees);

    /* Start to sync all writes so far. turn() reports the mark when that is done. Returns true if the mark already counts
     * as synced, by rule 2 of group_everysec.h. No group_set_wake() follows then. */
    bool (*sync)(void *context, struct raft_mark mark);

    /* Apply the next committed entry, of any kind, to the rows. The data of a RAFT_ENTRY_DATA are described
     * in core/linearizable/group/group_fragment.h, and may be what entry_at() has just returned. A fragment is passed only if
     * its whole batch is committed. Until the last one, no flush or snapshot may show the earlier ones.
     *   -ERR_AGAIN   nothing was applied: the memory table is full until a flush ends
     *   -ERR_FORMAT  nothing was applied: the effects are malformed */
    int (*apply)(void *context, const struct raft_entry *entry);

    /* The applied rows, with the meanings of core/linearizable/data/data_keyspace.h. A returned slice, and the cursor,
     * are valid until the next callback of this disk. A value also ends with a read from any other disk.
     * -ERR_COLD: see `defer` in group_set.h.
     *
     * The cursor may show a stub (core/linearizable/data/data_change.h) for the row of a DATA_EFFECT_SEGMENT. get() returns the
     * segment itself, or -ERR_NOTFOUND if the disk has lost it. Its -ERR_COLD may then come without a missing page. */
    int (*get)(void *context, struct slice key, struct slice *value);
    int (*seek)(void *context, struct slice key, struct data_row *row);
    int (*next)(void *context, struct data_row *row);

    /* While this is on, those reads of any disk may return zeros in an element, and after data_row_summary_len() bytes of a head. May be NULL. */
    void (*omit_values)(bool on);

    /* Until a call with NULL, a seek or next that finds a row may leave its value compressed. It then sets *value, and the row's value
     * to value->bytes. May be NULL. */
    void (*copy_values)(void *context, struct stored_value *value);

    /* Have the CPU fetch up to LIMIT_PREFETCH rows together, because they will be read soon. May be NULL. */
    void (*prefetch)(void *context, const struct slice *keys, uint32_t count);

    /* A leader wants to delete the rows from a key up to *end. Lower *end, so that one flush can delete the span in a moment.
     *   DATA_DECLINED   single deletes cost less, unless the caller knows that the span `is_large`; or the disk has too many spans
     *   DATA_SPAN_BUSY  the last span from that key is not flushed yet
     * Errors are those of a read. May be NULL. */
    int (*limit_span)(void *context, struct slice from, struct data_row_key *end, bool is_large);

    /* The replica has found rows that contradict each other. Treat it like a wrong checksum. */
    void (*mark_damaged)(void *context);

    /* About how many bytes a snapshot would take. The disk then flushes soon, so that the figure follows deletes. */
    uint64_t (*snapshot_bytes)(void *context);

    /* The group can do without this replica's rows, and a snapshot of this size could replace them. Delete them if the
     * disk has been too full to go on, and the snapshot would then fit. After true, the rows count as damaged. */
    bool (*drop_rows)(void *context, uint64_t snapshot_bytes);

    /* Before turn(): the log to keep for other members while disk space is ample. May be NULL. */
    void (*retain)(void *context, struct raft_retention retention);

    /* Collect the results of background work and start more. `log_needed` is raft_log_needed().
     * Without `receiving`, staged snapshot pieces may be deleted. It is called often, and must be cheap.
     * Whenever background work ends that a callback has answered -ERR_AGAIN for, or that changes the
     * news, the host calls group_set_wake(). */
    void (*turn)(void *context, uint64_t log_needed, bool receiving, struct group_disk_news *news);
};

/* Call this around each read of a transaction. */
static inline void group_disk_omit_values(const struct group_disk *disk,
                                          const struct data_leader *leader, bool on)
{
    if (leader->omits_values && disk->omit_values != NULL)
        disk->omit_values(on);
}

#endif

/* A struct group_disk in memory, for the simulator, unit tests and fuzz targets. It keeps the contract of
 * core/linearizable/group/group_disk.h and no more: a crash loses a suffix of the unsynced writes, a flush can be
 * cut in half, and every callback frees the bytes that the previous one returned. It asserts the
 * caller's side of the contract.
 *
 *     struct memory_disk *d = memory_disk_new(&stored, &(struct memory_disk_options){0});
 *
 *     group_set_opened(set, group, 0, memory_disk_open(d));
 *     ...
 *     while (memory_disk_work(d))          in each iteration of the event loop
 *         group_dispatch_wake(set, group);
 */
#ifndef CLOCKWISE_TESTS_GROUP_MEMORY_DISK_H
#define CLOCKWISE_TESTS_GROUP_MEMORY_DISK_H

#include "core/linearizable/group/group_disk.h"

struct memory_disk;

/* 0 selects the default, which is a disk without surprises. */
struct memory_disk_options {
    uint64_t seed;
    uint32_t flush_entries; /* applied entries that start a flush; twice as many stop apply() */
    uint32_t kept_entries;  /* flushed entries that stay in the log */
    uint32_t piece_rows;    /* rows in one piece of a snapshot */
};

/* Faults that last until the caller takes them back. */
struct memory_disk_faults {
    uint32_t again;   /* per cent of the calls that may answer -ERR_AGAIN and do */
    bool throttled;   /* it expects room from a flush */
    bool nearly_full; /* admits() accepts only entries that free space */
    bool
        slow_flush; /* it is nearly full only with its unflushed rows, so it is not short of space */
    bool full;      /* the reserve is used up too */
    bool stalled;   /* the disk reports that, and finishes no background work */
    bool failed;    /* likewise, until it is opened again with a new voter id */

    /* While it is full: does drop_rows() delete the rows, which ends this fault? NULL: never. */
    bool (*drops_rows)(const struct memory_disk *d);
};

/* `stored` comes from raft_bootstrap(), or is all zero but for a voter id. */
struct memory_disk *memory_disk_new(const struct raft_stored *stored,
                                    const struct memory_disk_options *options);
void memory_disk_free(struct memory_disk *d);

/* Start to use the disk, or use it again after a close, a kill or a power cut. Applied rows that were
 * not flushed are gone. The result is valid until the next call of this function. */
const struct group_disk *memory_disk_open(struct memory_disk *d);

/* Could memory_disk_work() finish something? */
bool memory_disk_busy(const struct memory_disk *d);

/* Finish the oldest sync or flush, and all loads. False if there was nothing to finish. */
bool memory_disk_work(struct memory_disk *d);

/* Faults. */

struct memory_disk_faults *memory_disk_faults(struct memory_disk *d);

/* Lose a random suffix of the unsynced writes. After a kill the rest is still unsynced, and includes all that was
 * acknowledged early. */
void memory_disk_crash(struct memory_disk *d, bool power_cut);

/* A copy of what is synced. Give it a new voter id before you open it. */
struct memory_disk *memory_disk_backup(const struct memory_disk *d);
void memory_disk_renew_voter(struct memory_disk *d);

/* Give a random row a wrong checksum, which a read or a scrub finds. False if there is no row. */
bool memory_disk_damage(struct memory_disk *d);
void memory_disk_scrub(struct memory_disk *d);

/* Inspection. None of these counts as a callback. */

struct memory_disk_facts {
    struct raft_vote vote;
    struct raft_config config; /* the newest in the log */
    uint64_t base_index, last_index, last_term, applied, complete, marker;
    bool between_fragments;
    bool damaged; /* whether the disk has noticed it or not */
};

/* What the replica sees, or with `synced` what would survive any power cut. */
void memory_disk_inspect(const struct memory_disk *d, bool synced, struct memory_disk_facts *out);

/* An entry of the log that the replica sees. Unlike entry_at(), it meets no fault. */
const struct raft_entry *memory_disk_entry(const struct memory_disk *d, uint64_t index);

/* The number of applied rows whose key has this prefix. */
size_t memory_disk_count_rows(const struct memory_disk *d, struct slice prefix);

/* The applied row at this place in their order, or NULL. */
const struct data_row *memory_disk_row(const struct memory_disk *d, size_t place);

/* Does that row belong to a string that the change stream keeps (data_pin.h)? */
bool memory_disk_is_pinned(const struct memory_disk *d, size_t place);

/* A hash of the applied rows, and the index of the last applied entry. */
uint64_t memory_disk_digest(const struct memory_disk *d, uint64_t *applied);

#endif

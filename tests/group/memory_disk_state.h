/* The state of a memory disk. Only memory_disk.c uses it. */
#ifndef CLOCKWISE_TESTS_GROUP_MEMORY_DISK_STATE_H
#define CLOCKWISE_TESTS_GROUP_MEMORY_DISK_STATE_H

#include "base/rand.h"
#include "core/linearizable/data/data_snapshot.h"
#include "tests/group/memory_disk.h"
#include "tests/group/memory_image.h"

#define JOBS      8
#define SNAPSHOTS LIMIT_RAFT_MEMBERS

/* A sync or a flush in the background. */
struct job {
    uint64_t position; /* it covers the writes before this one */
    struct raft_mark mark;
    struct raft_point flushed;
};

struct snapshot {
    struct node_id to; /* zero: not open */
    uint64_t released, pieces;
    struct data_snapshot filter;
    bool last;
    struct buf window[RAFT_SNAPSHOT_WINDOW], cursors[RAFT_SNAPSHOT_WINDOW], next_key;
    bool exact; /* all rows are read with the first piece, at `point`, and wait in `unsent` */
    struct raft_point point;
    struct buf unsent;
};

struct memory_disk {
    struct group_disk interface;
    struct memory_disk_options options;
    struct memory_disk_faults faults;
    struct rand rand;
    struct image live, synced;
    struct write *queue;
    size_t queued, capacity;
    uint64_t position; /* writes that have left the queue */
    uint64_t boot;
    bool
        is_everysec; /* it has been opened with a marker; other disks never report complete_flushed */

    /* The rest is lost with the process. */
    uint64_t strict, written; /* positions, as in store/group/disk_log.h */
    struct job jobs[JOBS];
    size_t job_count;
    bool flushing, loading, describable, between_fragments;
    struct raft_mark mark;
    struct raft_point flushed;
    size_t admitted; /* 1 + the bytes that admits() has promised to the next write */
    size_t cursor;   /* 1 + the row that seek() or next() has just returned */
    uint8_t *lent;
    size_t lent_len;
    struct snapshot snapshots[SNAPSHOTS];
    uint64_t sent_at; /* the applied index when a piece was last read */
    struct items staged;
    uint64_t staged_pieces;

    /* A resumable snapshot survives a restart. All its rows remain, but only the checkpoint of some piece. */
    struct buf checkpoint, saved_checkpoint;
};

#endif

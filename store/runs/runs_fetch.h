/* Reading ahead for a flush. Each range that a batch changes needs its filters, and the runs that it merges. One fetch for the next
 * ranges spares the flush several waits for the disk in each. */
#ifndef CLOCKWISE_STORE_RUNS_RUNS_FETCH_H
#define CLOCKWISE_STORE_RUNS_RUNS_FETCH_H

#include "store/runs/runs.h"
#include "store/runs/runs_policy.h"

enum { RUNS_FETCH_KEYS = 256 };

/* The next keys that a flush will change in LMDB_DATA, in rising order. */
struct runs_fetch {
    struct runs_view *view; /* the writer's, in an open transaction */
    enum runs_space space;
    uint32_t count;
    struct slice keys[RUNS_FETCH_KEYS];
};

/* It blocks, and ignores errors. It does nothing unless the thread has met a missing page lately. */
void runs_fetch_ranges(struct runs_fetch *f);

#endif

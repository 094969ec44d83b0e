/* Keeps the catalog's file up to date, on a background thread. Runs in worker 0. */
#ifndef CLOCKWISE_WORKERS_CATALOG_CATALOG_SAVER_H
#define CLOCKWISE_WORKERS_CATALOG_CATALOG_SAVER_H

#include "core/catalog/catalog_order.h"
#include "core/catalog/catalog_sync.h"
#include "ipc/aside.h"
#include "store/fs/catalog_file.h"

/* The caller sets the first group of members, and zeroes the rest. */
struct catalog_saver {
    const char *dir;
    struct loop *loop;
    struct catalog *catalog;
    struct catalog_sync *sync; /* it gets the outcome of each write */
    loop_call_fn *wake;        /* catalog_saver_turn() and catalog_sync_turn() are due */
    void *arg;

    struct aside thread;
    struct loop_timer retry;
    enum catalog_file_step step;
    uint64_t position, offset;        /* of the log and the file, including the write in flight */
    uint64_t vote, stamp;             /* likewise: the serial of the vote, and the order's stamp */
    uint64_t saved_vote, saved_stamp; /* what the disk has of them */
    bool reaches_head, must_rewrite;
    bool has_file; /* one was there at the start, or a write has begun */
    struct buf batch;
};

/* Load the file. This blocks. Damage is logged and repaired; any other error is returned. */
int catalog_saver_open(struct catalog_saver *s);

/* Waits for a write in flight. */
void catalog_saver_close(struct catalog_saver *s);

/* The catalog has dropped what no later record would drop. */
void catalog_saver_rewrite(struct catalog_saver *s);

/* Has the file yet to be replaced? */
static inline bool catalog_saver_is_rewriting(const struct catalog_saver *s)
{
    return s->has_file && (s->must_rewrite || s->step != CATALOG_FILE_APPEND);
}

/* Start a write if the file lacks a change or the vote. */
void catalog_saver_turn(struct catalog_saver *s);

#endif

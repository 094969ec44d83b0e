/* The board: the only shared memory that all workers of a node write. Most words stand for a
 * question that a worker would otherwise have to ask of every other worker in every iteration of its loop.
 *
 * A word is changed by one atomic instruction, so a worker that dies leaves nothing half done. Most words
 * only say where to look: the data is in segments and files that have one writer. All zero is valid.
 *
 *   field            written by                                     a stale value costs
 *   users            worker 0 (enum board_users)                    a later start, or a client that must log in again
 *   out_of_touch     a worker that may have missed writes adds 1    one iteration without the precaution
 *   client_serial    a worker that accepts a client adds 1          nothing: the addition returns the current one
 *   slow_serial      a worker that logs a slow command adds 1       nothing, likewise
 *   pause            a worker that learns of a pause of the cluster, nothing: each worker confirms a pause itself
 *                    or of its end (workers/worker_pause.c)
 *   pause_inquiry    worker 0 (enum board_inquiry)                  writes that wait a little longer
 *   declared         worker 0 (workers/worker_declared.c)           clients that wait a little longer
 *   copies           each copy adds its bytes, and antientropyd     a step at the last rate
 *                    sets the rate (base/copy_throttle.h)
 *   bells[c].from    a producer sets its bit after its ring's tail; one look at an empty ring
 *                    consumer c clears the bits before it reads
 *   bells[c].asleep  consumer c, around every wait; the first       one wake-up
 *                    producer that sees it clears it and wakes c
 *   buffers[w]       worker w, every 100 ms (buffer_share.h)        a share that grows later
 *
 * The first process creates the file, and the supervisor removes that of an earlier run. */
#ifndef CLOCKWISE_SHM_BOARD_H
#define CLOCKWISE_SHM_BOARD_H

#include "base/copy_throttle.h"
#include "core/worker_set.h"
#include "shm/buffer_share.h"

#include <stdatomic.h>

#define BOARD_NAME "board"

/* One cache line for each consumer. */
struct board_bell {
    _Atomic uint64_t from[WORKER_SET_WORDS];
    _Atomic uint32_t asleep;
} __attribute__((aligned(64)));

/* Bits. Only BOARD_USERS_CONFIRMED is ever cleared. */
enum board_users {
    BOARD_USERS_READ = 1,      /* the node's files were valid at its start */
    BOARD_USERS_SETTLED = 2,   /* the node has caught up with the cluster, or has failed to */
    BOARD_USERS_CONFIRMED = 4, /* it has caught up, and still reaches a majority of the voters */
    BOARD_USERS_FETCHED = 8    /* it has caught up once, and the edits of its files are decided */
};

/* A node that starts asks the others whether the cluster is paused. */
enum board_inquiry {
    BOARD_INQUIRY_OPEN,       /* writes wait */
    BOARD_INQUIRY_UNANSWERED, /* they no longer wait, but worker 0 goes on asking */
    BOARD_INQUIRY_DONE
};

struct board {
    _Atomic uint64_t users;
    _Atomic uint64_t out_of_touch;
    _Atomic uint64_t client_serial;
    _Atomic uint64_t slow_serial;
    _Atomic uint64_t pause; /* twice its end in clock_mono_us(), plus 1 if reads wait too */
    _Atomic uint64_t pause_inquiry;
    _Atomic uint64_t declared; /* each [database N] section has been tried once */
    struct copy_budget copies __attribute__((aligned(64)));
    struct board_bell bells[LIMIT_WORKERS];
    struct buffer_row buffers[LIMIT_WORKERS];
};

/* Map the board in the runtime directory, and create it if it is missing. Errors as of
 * segment_create(). */
int board_open(struct board **out, const char *dir);

/* Does nothing for NULL. */
void board_close(struct board *b);

#endif

/* The writer of a node's commit log: it appends the requests of all workers to one file, and syncs once for them.
 * docs/internals/commit-log.md describes the protocol. It runs on two threads of its own. */
#ifndef CLOCKWISE_STORE_COMMITTER_H
#define CLOCKWISE_STORE_COMMITTER_H

#include "store/commit/commit_area.h"

struct committer;

struct committer_conf {
    const char *data_dir; /* borrowed, like the area */
    struct commit_area *area;
    uint32_t workers;
    uint64_t capacity; /* of a file's ring */
    uint32_t overlaps; /* so many overlapping syncs are worth a file */
    uint64_t
        idle_us; /* it is sealed after so long without a request; also the pause after an error */
    uint64_t timeout_us; /* that workers wait for a batch, besides the time of a few syncs */
};

/* It seals the file of the last committer, which must have exited. 0 or -ERR_NOMEM. */
int committer_start(struct committer **out, const struct committer_conf *conf);

/* Seal the file and free the committer. The members get `wait_us` to leave, so that the file can be deleted. */
void committer_stop(struct committer *c, uint64_t wait_us);

#endif

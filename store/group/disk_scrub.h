/* The scrub of a replica reads and verifies all its rows, in throttled steps. It keeps its place across restarts. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_SCRUB_H
#define CLOCKWISE_STORE_GROUP_DISK_SCRUB_H

#include "store/group/disk_rows.h"

struct disk_replica;

struct disk_scrub {
    struct disk_read read;
    bool started;   /* `read` is pending, or its result has not been collected */
    uint64_t at_us; /* of the next step */

    struct disk_job file_job; /* loads or saves read.scan.from; no step runs meanwhile */
    bool is_loaded, has_file;
    uint64_t unsaved_bytes; /* read since the last save */
};

void disk_scrub_start(struct disk_replica *r);

/* Returns when to call it again, or DISK_NEVER if the end of a job will be the reason. */
uint64_t disk_scrub_advance(struct disk_replica *r, uint64_t now_us);

#endif

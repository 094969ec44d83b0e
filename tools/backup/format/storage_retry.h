/* Repeats a call of a remote store with an exponential back-off, and tells the operator that it waits.
 *
 *     struct storage_retry retry = storage_retry_begin(s);
 *
 *     while (!storage_retry_run(&retry, ...))
 *         if (!storage_retry_pause(&retry))
 *             return the failure in retry.why; */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_STORAGE_RETRY_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_STORAGE_RETRY_H

#include "tools/backup/format/rclone.h"
#include "tools/backup/format/storage.h"

struct storage_retry {
    struct storage *storage;
    uint64_t limit_us; /* from the first failure; the caller may lower it */

    /* Of the last attempt. */
    enum rclone_result result;
    char why[RCLONE_WHY];

    unsigned failures, stalls, refusals;
    uint64_t failed_us, warned_us;
};

struct storage_retry storage_retry_begin(struct storage *s);

/* One attempt, as rclone_run(). */
bool storage_retry_run(struct storage_retry *r, const char *const *words, struct slice input,
                       struct buf *output);

/* Sleep before the next attempt. False if there shall be none. */
bool storage_retry_pause(struct storage_retry *r);

/* The tool is shutting down, so no call may retry for longer than this. A signal handler may call it. */
void storage_retry_shorten(uint64_t limit_us);

#endif

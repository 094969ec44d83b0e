/* The writer of an archive: adds recovery points, and removes old ones. A function that returns false has printed the
 * reason, and may be called again. */
#ifndef CLOCKWISE_TOOLS_BACKUP_ARCHIVE_ARCHIVER_H
#define CLOCKWISE_TOOLS_BACKUP_ARCHIVE_ARCHIVER_H

#include "tools/backup/archive/schedule.h"
#include "tools/backup/format/storage_lock.h"
#include "tools/backup/format/timeline.h"

struct archiver {
    /* Set these, and leave the others 0. */
    struct job *job;
    const char *path;
    bool follows;
    uint64_t every_ms; /* of a single run: when the cluster shall expect the next, or 0 */
    uint64_t keep_ms;  /* 0: for ever */
    bool new_base;

    struct storage storage;
    struct storage_lock *lock;
    bool loaded;         /* `last` is known to be the newest point in the storage */
    struct point last;   /* number 0 in a new archive */
    struct buf manifest; /* which it points into */
    uint64_t pruned_us;
    struct schedule schedule;
    bool is_foreign; /* the archive belongs to another cluster */
};

/* Create or lock the archive, and find its newest point. Call archiver_close() in either case. */
bool archiver_open(struct archiver *w);

/* As schedule_close(). */
bool archiver_close(struct archiver *w);

/* Does the archive belong to the cluster that the job is connected to? */
bool archiver_check_cluster(struct archiver *w);

/* Run a round of the schedule, and add its point, unless all databases are still being copied. Call job_connect() first, each time. */
bool archiver_add_point(struct archiver *w);

/* Tell the cluster that a run has added no point. It opens and closes job->node. */
void archiver_report_failure(struct archiver *w, const struct resp_client_conf *node);

/* Call this after the last point of a run, so that readers notice if it is lost. A failure is only a warning. */
void archiver_mark_newest(struct archiver *w);

/* Merge manifests, delete what a failed attempt has left, and apply keep_ms, as far as each is due. */
bool archiver_maintain(struct archiver *w);

/* archiver_point.c: store the shared pack of the point with the proposed copies, and append its manifest. */
bool archiver_write_point(struct archiver *w, struct buf *manifest);

/* archiver_follow.c: add a point every w->every_ms, and a last one after SIGINT or SIGTERM. It opens the archive. */
bool archiver_follow(struct archiver *w, const struct resp_client_conf *node);

#endif

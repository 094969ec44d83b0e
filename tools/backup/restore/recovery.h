/* Reads an archive or a single backup for the operator: chooses a recovery point, and lists or verifies all. A function that
 * returns false has printed the reason. */
#ifndef CLOCKWISE_TOOLS_BACKUP_RESTORE_RECOVERY_H
#define CLOCKWISE_TOOLS_BACKUP_RESTORE_RECOVERY_H

#include "tools/backup/cluster/job.h"
#include "tools/backup/format/point_hold.h"
#include "tools/backup/format/timeline.h"

/* Set the first two fields, and leave the others 0. */
struct recovery {
    struct job *job;
    const char *path;
    struct storage storage;
    struct timeline timeline;

    /* For recovery_select(). Both are optional. */
    bool (*is_unfinished)(
        const struct point *p); /* it takes such a point, whatever the time means now */
    struct point_hold hold;     /* it takes this if it names a database */
};

/* Open the timeline of an archive that has a point. */
bool recovery_open(struct recovery *r);
void recovery_close(struct recovery *r);

/* Warn if the newest packs have no manifest. */
void recovery_warn_unfinished(struct recovery *r);

/* Make job->archive the last point not after the time `at`, or the newest if that is NULL. It has only the files of the
 * bit mask `chains`, which are verified. A single backup counts as one point. */
bool recovery_select(struct recovery *r, const char *at, uint32_t chains);

/* recovery_list.c: print the points, also of a single backup. Either time may be NULL. */
bool recovery_list(struct recovery *r, const char *since, const char *until, bool json);

/* recovery_verify.c: read all that the kept points of an archive need. Name each bad file, and the points that remain. */
bool recovery_verify(struct recovery *r);

#endif

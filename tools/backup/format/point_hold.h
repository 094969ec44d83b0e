/* A hold keeps --keep from deleting the files of a recovery point, and of all later ones, while a restore reads them.
 *
 * It is an empty file beside the manifests: hold-POINT-TIME-CLUSTER-DATABASES. A thread renews it. It expires an hour after the
 * restore was interrupted, so that a repetition still finds its point.
 *
 * The restore stores its hold, and then looks for the marker of the oldest point. The writer stores that marker, and then looks
 * for holds. So at least one of them sees the other. */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_POINT_HOLD_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_POINT_HOLD_H

#include "tools/backup/format/storage.h"

#include <pthread.h>

/* Set the first two fields, and leave the others 0. */
struct point_hold {
    uint64_t cluster_id;
    uint32_t databases; /* a bit for each that the restore writes */

    uint64_t point;
    struct storage storage; /* its `why` explains a failure */
    struct storage_file file;
    bool has_thread;
    int stop_fd;
    pthread_t thread;
};

bool point_hold_take(struct point_hold *hold, const struct storage *s, uint64_t point);

/* Stop renewing it, and delete it unless it `stays`. It need not have been taken. */
void point_hold_close(struct point_hold *hold, bool stays);

/* Delete the holds that interrupted restores of the same databases have left in this listing. */
void point_hold_clear(const struct point_hold *hold, struct storage_folder *points);

/* The oldest point with a live hold, or UINT64_MAX. It marks the expired holds as obsolete. */
uint64_t point_hold_find_oldest(struct storage_folder *points);

#endif

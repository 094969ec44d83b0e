/* The recovery points of an archive, as of one listing (docs/internals/archive.md).
 *
 * Each point is committed by a file with its manifest. The manifests of each full group of points are later merged into an
 * index file, so that a long archive is read with few requests. Only two groups are decoded at a time. A function that
 * returns false has set the storage's `why`. */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_TIMELINE_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_TIMELINE_H

#include "tools/backup/format/point.h"

#define TIMELINE_FOLDER "points"
#define TIMELINE_GROUP  100

struct timeline_group {
    bool loaded, indexed;
    uint64_t first;
    struct buf bytes;
    struct slice manifests[TIMELINE_GROUP]; /* empty: missing or damaged */
};

struct timeline {
    struct storage *storage;
    struct storage_folder points, packs;
    uint64_t oldest, newest; /* the kept points. Without any, they are 1 and 0. */
    bool has_unfinished;     /* the point after the newest has packs */
    uint64_t broken;         /* after a failure: the point whose file is missing or damaged */
    struct timeline_group newest_group, other_group;
};

/* Does the path name an archive rather than a single backup? */
bool timeline_is_archive(const char *path);

/* Call timeline_close() in either case. */
bool timeline_open(struct timeline *t, struct storage *s);
void timeline_close(struct timeline *t);

/* *p is valid until the next call for this timeline. */
bool timeline_get(struct timeline *t, uint64_t number, struct point *p);

/* The last kept point that is readable and not after this time. False if there is none. */
bool timeline_find(struct timeline *t, uint64_t time_ms, struct point *p);

/* Describe a point as a backup, whose files are those of the chains in the bit mask `chains`, by chain and then in the
 * order to apply them. Their packs exist, and are marked as wanted. It replaces *a, which must be open or closed. */
bool timeline_resolve(struct timeline *t, uint64_t number, uint32_t chains, struct archive *a);

/* The same with only the files that the point has added, and without a look at their packs. */
bool timeline_resolve_own(struct timeline *t, uint64_t number, struct archive *a);

/* Fails if a new listing shows that the writer has given up this point. Call it after point_hold_take(). */
bool timeline_check_kept(struct timeline *t, uint64_t number);

/* For the holder of the lock. */

/* Store a manifest, and so commit its point. */
bool timeline_commit(struct storage *s, uint64_t number, struct slice manifest);

/* Record that a point is committed. Until the next one begins, the loss of its manifest would otherwise look like a kill. */
bool timeline_mark_newest(struct storage *s, uint64_t number);

/* Write the index files that are due. Delete the manifests that they replace, and old markers. */
bool timeline_compact(struct timeline *t);

/* Give up the points before `oldest`, and delete the files that the others do not need. If a restore holds one of
 * those points, the files stay until a later call. Open the timeline again afterwards. */
bool timeline_prune(struct timeline *t, uint64_t oldest, uint64_t *freed_bytes);

#endif

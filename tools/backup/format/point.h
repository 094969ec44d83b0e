/* The manifest of a recovery point, and its encoding (docs/internals/archive.md). No I/O.
 *
 * Each database has a chain: a base, which is a full copy, and the later points that have changes for it. A manifest links to
 * the previous point of each chain, so a database does not depend on the points in which it was idle. */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_POINT_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_POINT_H

#include "tools/backup/format/backup_files.h"

/* The scripts and the users have chains too, which get a new base at each change. */
enum { POINT_SCRIPTS = LIMIT_DATABASES, POINT_USERS, POINT_CHAINS };

#define POINT_ALL_CHAINS ((1u << POINT_CHAINS) - 1)

/* In format 1, which is only read, all chains of a point were copied together. Format 3 is format 2 in an archive with row batches. */
enum { POINT_FORMAT_JOINT = 1, POINT_FORMAT_INDEPENDENT = 2, POINT_FORMAT_BATCHES = 3 };

struct point_chain {
    uint64_t previous; /* the last earlier point with files that this one needs, or 0 */
    uint64_t files;    /* in this point */
    uint64_t keys;
    uint64_t base_bytes, change_bytes, change_points; /* up to this point; compressed */
    struct slice position;                            /* changes.h */

    uint64_t time_ms;    /* it has the writes from before this time; 0: it has no base yet */
    uint64_t is_behind;  /* that is clearly before the point's time */
    uint64_t generation; /* counts the bases that were copied beside the chain */
    struct slice lacks;  /* which of those writes it may lack, for the operator; usually empty */
};

struct point {
    uint64_t number; /* from 1, without gaps */
    uint64_t id;     /* random, so that two attempts at one point share no file */
    uint64_t archive_id;
    uint64_t time_ms; /* at its end, by a node's clock; it rises with the number */
    uint64_t bytes;   /* of its packs */
    uint64_t cluster_id, databases, db0_linearizable, has_field_expiry, users_state;
    uint64_t format;
    uint64_t open_from;     /* no later point adds a pack whose name has a lower number */
    struct slice open_sets; /* the IDs of the pack sets that were being written, 8 bytes each */
    struct slice cluster;
    struct point_chain chains[POINT_CHAINS];
    struct slice files; /* for point_take_file() */
};

/* Append the manifest, with the files of `a` in place of p->files. False without memory. */
bool point_encode(const struct point *p, const struct archive *a, struct buf *out);

/* The result points into `bytes`. False if they are malformed. */
bool point_decode(struct slice bytes, struct point *p);

/* Remove the first file from p->files, and append its extents. False if it is malformed, or without memory. */
bool point_take_file(struct point *p, struct pack_extents *extents, struct archive_file *file);

uint32_t point_chain_of(const struct archive_file *file);

/* A bit for each chain of a cluster with so many databases. */
static inline uint32_t point_chains(uint64_t databases)
{
    return ((1u << databases) - 1) | 1u << POINT_SCRIPTS | 1u << POINT_USERS;
}

/* The last point up to this one that has files of the chain, or 0. */
static inline uint64_t point_chain_head(const struct point *p, uint32_t chain)
{
    return p->chains[chain].files > 0 ? p->number : p->chains[chain].previous;
}

static inline bool point_is_base(const struct point *p, uint32_t chain)
{
    return p->chains[chain].files > 0 && p->chains[chain].previous == 0;
}

#endif

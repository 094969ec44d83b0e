/* The large collections that a backup meets in one partition of database 0. See docs/internals/backup-changes.md.
 *
 * A key's patches (core/available/object/object_patch.h) lie anywhere in its slot. So a scan only notes such keys and patches, and
 * they are read at the end of the partition. */
#ifndef CLOCKWISE_TOOLS_BACKUP_SAVE_LARGE_KEYS_H
#define CLOCKWISE_TOOLS_BACKUP_SAVE_LARGE_KEYS_H

#include "core/available/object/mergeable_resolve.h"
#include "tools/backup/save/page_fetch.h"

#include <stdio.h>

/* All zero is empty. */
struct large_keys {
    struct buf notes;
    struct buf objects; /* the first ones; the others are in `spill` */
    FILE *spill;
    uint64_t spill_bytes;
};

/* Is it a patch, or a key that cannot be saved without its pages? */
bool large_keys_wants(const struct object *object, uint64_t now_ms);

/* After false, the reason has been printed. */
bool large_keys_note(struct large_keys *keys, struct job *job, const struct object *object);
void large_keys_free(struct large_keys *keys);

/* A noted key as it is now, with its patches. It need not be large any more, or exist. */
struct pinned_key {
    struct position position;
    const struct object *object;
    bool is_collection;  /* read it with member_walk.h */
    struct buf siblings; /* otherwise its record, which is empty if the key does not exist */
    bool is_repeated;    /* an earlier attempt has failed midway */
    bool needs_patches;  /* too few replicas have the writes of one of its patches */
    bool may_lose_pages, has_lost_pages;

    struct mergeable state;
    struct mergeable_resolver resolver;
    struct page_fetch fetch;
};

/* Returns 0, -ERR_CLOSED after a failure that the caller reports, or an error of member_walk(). */
typedef int pinned_key_fn(void *arg, struct pinned_key *key);

/* Pass each key to `each`, in the order of the ring, and empty the list. They come from `scan`, or else from `vnodes`. */
bool large_keys_read(struct large_keys *keys, struct job *job, struct key_scan *scan,
                     struct offline_vnodes *vnodes, pinned_key_fn *each, void *arg);

#endif

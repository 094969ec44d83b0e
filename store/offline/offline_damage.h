/* What the readers of a stopped node find damaged in one vnode or replica. */
#ifndef CLOCKWISE_STORE_OFFLINE_OFFLINE_DAMAGE_H
#define CLOCKWISE_STORE_OFFLINE_OFFLINE_DAMAGE_H

#include "base/hashmap.h"
#include "base/slice.h"
#include "store/fs/file.h"

#define OFFLINE_ID_BYTES 16

/* Of a data directory. It leaves room in FILE_PATH for the names below. */
#define OFFLINE_PATH_MOST (FILE_PATH - 320)

struct offline_dropped {
    struct hashmap_node node;
    uint8_t id[OFFLINE_ID_BYTES]; /* a position, or the id of a head row */
    size_t len;
    uint8_t name[];
};

/* All zero at first. */
struct offline_damage {
    bool found;       /* also if all of it could be corrected */
    bool has_unnamed; /* keys may be lost whose names are unreadable */
    bool has_stale;   /* writes are lost, so keys may have older values */
    bool ends_leases, drops_transactions;
    uint64_t unnamed_keys;     /* that are certainly lost */
    struct hashmap dropped;    /* of struct offline_dropped */
    struct hashmap incomplete; /* likewise: large collections that stay, but lose a page */
};

/* Add a key to the dropped ones, or remove it because it has a sound version after all. */
void offline_damage_drop(struct offline_damage *d, const uint8_t id[OFFLINE_ID_BYTES],
                         struct slice name);
void offline_damage_keep(struct offline_damage *d, const uint8_t id[OFFLINE_ID_BYTES]);

void offline_damage_note_incomplete(struct offline_damage *d, const uint8_t id[OFFLINE_ID_BYTES],
                                    struct slice name);

/* It is all zero afterwards. */
void offline_damage_free(struct offline_damage *d);

/* For a table whose hashes are its keys. A new entry is all zero. NULL without memory. */
void *offline_find_or_add(struct hashmap *map, uint64_t number, size_t size);

/* Verify what a node needs in a file besides its rows: trees, indexes and filters. It blocks, and uses LMDB, so call it only
 * if lmdb_salvage.h finds no damage. 0, -ERR_CORRUPT, or an error of the system. */
int offline_damage_check_file(const char *folder);

#endif

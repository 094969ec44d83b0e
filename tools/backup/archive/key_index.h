/* The local index of what an archive holds of database 0: a folder with two trees for each partition (index_tree.h).
 *
 *   head.S       the trees' roots and the members' cursors, and a checksum that is seeded with the version
 *   P.keys.S     the keys of partition P
 *   P.members.S  the members of its large collections (member_index.h)
 *
 * S is a slot, 0 or 1. A new head or a compacted tree takes the other slot, so the version of the last stored point outlives
 * any attempt at the next. Nothing is synced. Functions return 0, -ERR_CORRUPT if the index must be rebuilt, or another error. */
#ifndef CLOCKWISE_TOOLS_BACKUP_ARCHIVE_KEY_INDEX_H
#define CLOCKWISE_TOOLS_BACKUP_ARCHIVE_KEY_INDEX_H

#include "core/ring/position.h"
#include "store/fs/file.h"
#include "tools/backup/archive/index_tree.h"

/* A version is the head's slot and a random number. */
#define KEY_INDEX_VERSION 9

enum key_index_tree { KEY_INDEX_KEYS, KEY_INDEX_MEMBERS };

struct key_index_partition {
    struct key_index_file {
        struct index_tree tree;
        uint64_t slot, keys;
    } files[2];
    uint64_t revisit;   /* see change_ranges.h */
    struct buf cursors; /* likewise */
};

struct key_index {
    char path[FILE_PATH];
    int dir;
    uint64_t
        time_ms; /* by which its keys were judged to be live; 0: it was never compared with the nodes */
    uint32_t count;
    struct key_index_partition *partitions;
};

/* Find or make the folder, and lock it. The index is empty. -ERR_BUSY: another process uses it. Close it in either case. */
int key_index_open(struct key_index *x, uint64_t archive_id, uint32_t partitions);
void key_index_close(struct key_index *x);

int key_index_load(struct key_index *x, struct slice version);
int key_index_save(struct key_index *x, const uint8_t version[KEY_INDEX_VERSION]);

/* `version` may be empty. */
void key_index_next_version(struct slice version, uint8_t next[KEY_INDEX_VERSION]);

/* Empty the index, and delete its files. */
int key_index_clear(struct key_index *x);

/* As index_tree_visit(), for the keys. */
int key_index_visit(const struct key_index *x, uint32_t partition, uint64_t expired_ms,
                    index_visit_fn *each, void *arg);

/* An edit of one tree. A loaded version survives one edit of each. All zero: it is closed. */
struct key_index_edit {
    struct key_index *index;
    uint32_t partition;
    enum key_index_tree which;
    struct position passed; /* the cursor is not beyond its entries */
    int fd;
    uint64_t keys;
    struct index_edit tree;
};

int key_index_begin(struct key_index *x, uint32_t partition, enum key_index_tree which,
                    struct key_index_edit *e);

/* Call it before a seek to the names that begin with a position. It starts another pass if the cursor may be beyond them. */
void key_index_move(struct key_index_edit *e, const struct position *position);

/* Both close the edit, and do nothing if it is closed. */
int key_index_commit(struct key_index_edit *e);
void key_index_abort(struct key_index_edit *e);

/* The entry of a key. Its name is the position. */
struct indexed_key {
    struct position position;
    struct slice key;
    uint64_t digest;    /* object_digest(), or 0 in a rebuilt index */
    uint64_t body_hash; /* of its record; of a large collection, the expiry in its last record */
    uint64_t members;   /* of a large collection */
    uint8_t type;       /* enum mergeable_type of a large collection, else 0 */
    uint64_t expiry_ms; /* when that record changes without a write; 0: never */
};

struct indexed_key key_index_decode(const struct index_entry *entry);
void key_index_insert(struct key_index_edit *e, const struct indexed_key *key);

/* Remove the first key from `first` to `last`. It is valid until the next call. False if there is none. */
bool key_index_take(struct key_index_edit *e, const struct position *first,
                    const struct position *last, struct indexed_key *key);

/* Remove the entry with the position and the name of *key, and copy its other fields there. False if there is none. */
bool key_index_remove(struct key_index_edit *e, struct indexed_key *key);

#endif

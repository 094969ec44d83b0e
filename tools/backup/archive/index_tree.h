/* A copy-on-write B-tree in a file that only grows, for the index of an incremental backup.
 *
 *   node   entries, sorted by name
 *   entry  string name, varint expiry, string value
 *
 * An entry of an inner node has its child's last name and earliest expiry, and as its value the child's offset(8), length(8)
 * and checksum(8). So the root's checksum covers the whole tree, and the file needs no sync: a read either returns what was
 * written under that root, or fails with -ERR_CORRUPT. An edit leaves the old root valid. Memory is a few nodes a level. */
#ifndef CLOCKWISE_TOOLS_BACKUP_ARCHIVE_INDEX_TREE_H
#define CLOCKWISE_TOOLS_BACKUP_ARCHIVE_INDEX_TREE_H

#include "base/buf.h"

#define INDEX_TREE_LEVELS 32

struct index_entry {
    struct slice name, value;
    uint64_t expiry_ms; /* 0: never */
};

struct index_node {
    uint64_t offset, bytes, checksum;
};

/* All zero: it is empty. */
struct index_tree {
    struct index_node root;
    uint64_t height;
    uint64_t expiry_ms; /* the earliest */
    uint64_t file_bytes, live_bytes;
};

/* Returns 0 to go on. */
typedef int index_visit_fn(void *arg, const struct index_entry *entry);

/* Visit all entries in order, or unless `expired_ms` is 0, those that have expired by then. Returns 0, an error, or the result
 * of `each` that has ended the visit. */
int index_tree_visit(const struct index_tree *tree, int fd, uint64_t expired_ms,
                     index_visit_fn *each, void *arg);

/* Write the tree without its garbage to the start of another file. */
int index_tree_copy(const struct index_tree *tree, int fd, int to_fd, struct index_tree *copy);

/* One pass over a tree in the order of the names, which makes a new tree. It reads and writes only the paths on which it stops.
 * After an error, further calls do nothing. */
struct index_edit {
    int error;

    /* Private. */
    int fd;
    struct index_tree tree;
    struct buf unwritten;
    struct index_level {
        struct buf node;
        struct slice ahead; /* the old node's entries from the cursor on */
        struct buf behind;  /* the entries of the next new node */
        uint32_t behind_count;
    } levels[INDEX_TREE_LEVELS];
};

void index_edit_begin(struct index_edit *e, const struct index_tree *tree, int fd);

/* Keep all entries before `name`, and return the one at the cursor. It is valid until the next seek. False at the end. */
bool index_edit_seek(struct index_edit *e, struct slice name, struct index_entry *entry);

/* Remove the entry that the last seek has returned. */
void index_edit_remove(struct index_edit *e);

/* Insert before the cursor. */
void index_edit_insert(struct index_edit *e, const struct index_entry *entry);

/* Keep the remaining entries, and set *tree. Returns e->error. */
int index_edit_finish(struct index_edit *e, struct index_tree *tree);

void index_edit_free(struct index_edit *e);

#endif

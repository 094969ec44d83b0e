/* Tells a copy of a file from the original.
 *
 * A copy may be older than the writes and votes that the node has acknowledged. So a journal folder, a commits file, a
 * vnode and a replica's control file each record their own inode and birth time. A file that has other values is a copy,
 * unless the supervisor has adopted it. Its owner then keeps its ID, and records the new values.
 *
 * The supervisor adopts all files at once, with one atomic write, in two cases:
 *
 *   - An operator vouches that the directory was moved.
 *   - The file system reports other birth times than at the last start. The file node-id proves that: nothing modifies
 *     it, and no program can set a change time. If its inode and change time are the same, it is the same file. The inode
 *     alone proves nothing, because a restore often reuses the inodes of the files that it replaces.
 *
 * An adoption names the files that exist at that moment, so it never covers a later copy. Device numbers are not used:
 * they change with the order in which disks appear.
 *
 * DATA_DIR/identity, little-endian. Older builds ignore it.
 *   0   8  magic "CWIDNT01"
 *   8   24 inode, birth time and change time of node-id; times in ns
 *   32  8  enum identity_adoption
 *   40  16 for each adopted file: inode, birth time
 *   ... 8  hash64 of all bytes before
 *
 * All functions block. */
#ifndef CLOCKWISE_STORE_IDENTITY_H
#define CLOCKWISE_STORE_IDENTITY_H

#include <stdint.h>

struct identity {
    uint64_t inode;    /* 0 in a record: the file counts as a copy in any case */
    uint64_t birth_ns; /* 0: the file system reports none */
};

enum identity_adoption {
    IDENTITY_NONE,
    IDENTITY_BIRTH_TIMES, /* a listed file may have recorded another birth time */
    IDENTITY_MOVED,       /* it may also have recorded another inode */
    IDENTITY_CLEAN_COPY, /* nothing is adopted: a copy of a cleanly stopped directory started without --moved */
    IDENTITY_MOVED_LATE, /* as IDENTITY_MOVED, and the operator vouches for that earlier copy */
    IDENTITY_NEW_NODE /* as IDENTITY_MOVED, but only for Raft replicas: see standalone_adopt_copy() */
};

/* Is a file that has the identity `found`, and has `recorded` as its own, a copy? It reads DATA_DIR/identity only if the
 * two differ. Any thread may call this. */
bool identity_is_copy(const char *data_dir, struct identity recorded, struct identity found);

/* The adoption that lists this file. Any thread may call this. */
enum identity_adoption identity_adoption_of(const char *data_dir, struct identity file);

/* The remaining functions are for the supervisor, before it starts any process. */

enum identity_state {
    IDENTITY_UNKNOWN, /* DATA_DIR/identity is missing or unreadable */
    IDENTITY_SAME,
    IDENTITY_OTHER_BIRTH, /* only the birth time of node-id has changed */
    IDENTITY_OTHER_FILE
};

/* *adoption is IDENTITY_NONE unless the result is IDENTITY_SAME. */
enum identity_state identity_check(const char *data_dir, enum identity_adoption *adoption);

/* Replace DATA_DIR/identity durably, and with it any earlier adoption. -ERR_DISKFULL, -ERR_DENIED, -ERR_IO, -ERR_NOMEM. */
int identity_save(const char *data_dir, enum identity_adoption adoption);

#endif

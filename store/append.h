/* Appends a row batch of objects to a vnode's file on the flush thread, past the journal and the write buffer. Refills and restores
 * use it. Threads are as in store.h.
 *
 * A row's key is a position, and its value the encoded object, packed (object_pack.h) or not. An append changes no key that the
 * vnode has. It *leaves out* these rows, and the caller merges them in the usual way, which is right for any row:
 *
 *   - those whose position is in the file, or in a buffer at any time during the append
 *   - those that object_append_is_safe() rejects, and positions with several objects
 *   - all, while disk space is short, or while a replay of the journal could undo them
 *
 * The store does not know the long commands that have read a key and are yet to write it. A worker therefore passes the result to
 * coord_repair_review_append() first. */
#ifndef CLOCKWISE_STORE_APPEND_H
#define CLOCKWISE_STORE_APPEND_H

#include "base/row_batch.h"
#include "store/store.h"

/* Valid during the callback. */
struct store_appended {
    /* -ERR_CORRUPT or -ERR_VERSION: an object cannot be read, or is under a wrong position. -ERR_STALE: the vnode was dropped or has
     * lost data. Some sound rows may have been written all the same. */
    int error;
    uint32_t partition;
    uint64_t vnode; /* its ID */
    struct row_batch rows;
    uint8_t *left_out; /* for each row: 1, or 0 if it is durable in the file */
};

/* store_turn() calls it. It may call the store. */
typedef void store_append_fn(void *arg, const struct store_appended *result);

/* Copy a batch, and queue it behind the vnode's earlier ones. `expected_rows` is how many rows the vnode will have after the whole
 * copy, or 0. It spares the splits of the Merkle leaves on the way. After an error there is no callback:
 *   -ERR_BUSY                    64 MiB of batches are queued: try again after a callback
 *   -ERR_NOTFOUND                the vnode is not open
 *   -ERR_CORRUPT, -ERR_VERSION   as of row_batch_open(); or a key is no position of the partition
 *   -ERR_NOMEM */
int store_append(struct store *s, uint32_t partition, struct slice batch, uint64_t expected_rows,
                 store_append_fn *done, void *arg);

/* Before an append of new objects. It leaves out those that are newer than the store's wall time, which is that of its last turn. */
void store_append_set_time(struct store *s, uint64_t now_ms);

/* Make no more callbacks with this argument. Its batches may still be written. store_close() makes none either. */
void store_append_forget(struct store *s, const void *arg);

/* For the engine. */
struct vnode;

/* Give the queued batches of a vnode to the flush thread, unless it is busy. */
void append_start(struct store *s, struct vnode *v);
/* A job of VNODE_APPEND has ended. */
void append_collect(struct store *s, struct vnode *v);
/* Start what can start, and make the callbacks. */
void append_turn(struct store *s);
bool append_is_pending(const struct store *s, uint32_t partition);
/* A row has left the vnode, or is about to. The journal may still have records of its key. */
void append_note_removal(struct store *s, uint32_t partition);
void append_close(struct store *s);

#endif

/* Counts the keys of each vnode, including its write buffers. Loop thread.
 *
 *   keys = live rows of the file - hidden rows (struct vnode_hidden) + what the frozen buffer adds + what the live buffer adds
 *
 * A buffered entry adds its own key, and subtracts the key that it replaces. A write has just read that one, so it needs no
 * lookup. A *review* of a buffer handles the rest, in steps:
 *
 *   - It looks up the rows that untallied entries replace, such as those from a replay of the journal.
 *   - It stops adding keys that have expired in the live buffer.
 *   - It stops subtracting keys that have expired in the file, once the file no longer counts them. */
#ifndef CLOCKWISE_STORE_TALLY_H
#define CLOCKWISE_STORE_TALLY_H

#include "store/store.h"

/* The entries that reviews may visit in one iteration of the event loop. */
#define TALLY_STEP 32768

struct store_tally {
    int64_t keys, timed; /* timed: keys with a TTL */
};

/* Count the keys of an open vnode. *is_late: some of them may have expired a while ago. It reduces *budget, and never waits for the disk.
 *   -ERR_AGAIN      the budget is spent: call again in the next iteration
 *   -ERR_BUSY       the count is known after a flush, which has been requested
 *   -ERR_NOTFOUND   it will not be known soon: scan the vnode instead */
int store_count_keys(struct store *s, uint32_t partition, uint64_t now_ms, int64_t *budget,
                     uint64_t *keys, bool *is_late);

/* Run a step of the reviews that are due, and update store_tally(). Call it every 100 ms or so. O(vnodes). */
void store_review_tally(struct store *s, uint64_t now_ms);

/* The sum over all vnodes. It includes each write at once, but may lag behind expiry. O(1). */
struct store_tally store_tally(const struct store *s);

/* For the engine. */
struct vnode;

/* store_put() has written v->live.written. */
void tally_note_put(struct store *s, struct vnode *v);

/* Rows of the file have been lost or removed. */
void tally_forget(struct vnode *v);

#endif

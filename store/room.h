/* Is there room on the disk for what is being taken? A segment of the journal goes when all vnodes that have writes in
 * it have been written back. If their files cannot grow by that, the segments stay, and neither deletes nor some room
 * that others make bring the journal on. So writes are refused before. Loop thread only. */
#ifndef CLOCKWISE_STORE_ROOM_H
#define CLOCKWISE_STORE_ROOM_H

#include "store/engine.h"

/* May so many bytes be taken for any vnode, now or after a flush? Asks the disk now and then. */
bool room_for_any(struct store *s, size_t bytes);

/* May they be taken for this one, whose file may have free pages? 0, -ERR_DISKFULL, or -ERR_BUSY until a flush. */
int room_for(struct store *s, const struct vnode *v, size_t bytes);

/* May an append take so many bytes? It leaves the last room of the disk and of storage.map_size to buffered writes. */
bool room_is_ample(struct store *s, const struct vnode *v, uint64_t bytes);

/* A delete finds no room in the buffers or the journal. Hurry the flushes, and return -ERR_BUSY until they have stopped making
 * progress. Then return -ERR_DISKFULL. */
int room_await(struct store *s);

/* Call it when a job has ended, before the vnode takes its numbers. */
void room_note_job(struct store *s, const struct vnode *v);

/* storage.map_size is enforced here, when a write arrives. LMDB's map has no such bound, so every accepted write can be
 * flushed, and a full partition holds neither buffers nor journal segments that other partitions need.
 *
 * May this vnode grow by so many bytes? 0; -ERR_BUSY: that is known after its buffers are flushed, which has been
 * requested; -ERR_DISKFULL. */
int room_in_partition(struct store *s, struct vnode *v, size_t bytes);

/* Does this vnode refuse writes because of storage.map_size? */
bool room_partition_is_full(const struct store *s, const struct vnode *v);

/* How much of storage.map_size it uses. Buffered writes count as new rows. */
uint64_t room_map_size_percent(const struct store *s, const struct vnode *v);

/* Tell the next job of a vnode how much room it has, and how much it gives to others. */
void room_plan_job(const struct store *s, struct vnode *v);

/* A full disk refuses the writes whose flush would merge sorted runs. Does this vnode, which is not busy, need VNODE_RECLAIM? */
bool room_needs_reclaim(const struct store *s, const struct vnode *v);

/* Free bytes of the disk below which the workers of this node refuse writes, as things are now. */
uint64_t room_needed(const struct store *s);

#endif

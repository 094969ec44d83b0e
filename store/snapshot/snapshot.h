/* A vnode of a worker, read by another process of the node: its rows and its Merkle leaves, from LMDB
 * read transactions that last for one call here, well below a second (a snapshot that is held keeps
 * pages from being used again). Rows and leaves that one call returns agree exactly; those of different
 * calls may be of different moments. Used by antientropyd; blocks for page faults only. */
#ifndef CLOCKWISE_STORE_SNAPSHOT_H
#define CLOCKWISE_STORE_SNAPSHOT_H

#include "core/available/antientropy/exchange.h"
#include "store/row/page_key.h"
#include "store/snapshot/overlay.h"

struct snapshot;

/* Open the vnode of a partition in a data directory. One process opens a vnode once at a time.
 * -ERR_NOTFOUND: there is none; -ERR_AGAIN: its lock file is void, until its worker makes another, also of the calls
 * below; -ERR_CORRUPT, -ERR_VERSION, -ERR_INVAL (another Q), -ERR_NOMEM; -ERR_DISKFULL: its lock file cannot be written. */
int snapshot_open(struct snapshot **out, const char *data_dir, uint32_t partition, uint8_t q_bits);
void snapshot_close(struct snapshot *s);

/* Is it still the vnode that lies in its place? false: it was dropped, compacted or put into quarantine, or its worker has
 * another lock file now. */
bool snapshot_is_current(const struct snapshot *s);

/* The newest leaves: 1 << *leaf_bits sums, valid until the next call here. Read anew when something
 * has been committed since, and only then. */
int snapshot_leaves(struct snapshot *s, const uint64_t **leaves, unsigned *leaf_bits);

/* Give an overlay the leaves and the root that the file would have with its rows. -ERR_AGAIN: one of them shares its
 * position with another key; -ERR_CORRUPT, -ERR_NOMEM. */
int snapshot_lay_over(struct snapshot *s, struct overlay *o);

/* As struct exchange_host's rows, objects and batch; rows of the overlay (or NULL) hide those of the file.
 * -ERR_CORRUPT: the row at snapshot_bad() is damaged. */
int snapshot_rows(struct snapshot *s, const struct overlay *over, const struct position *first,
                  const struct position *last, uint32_t max, uint64_t now_ms,
                  struct exchange_entry *out);
int snapshot_objects(struct snapshot *s, const struct overlay *over, struct position *cursor,
                     const struct position *last, uint32_t max_bytes, struct buf *out);
int snapshot_batch(struct snapshot *s, const struct overlay *over, const struct position *first,
                   const struct position *last, uint32_t max_bytes, struct buf *out);
const struct position *snapshot_bad(const struct snapshot *s);

/* What the check of one leaf has found. */
enum snapshot_finding {
    SNAPSHOT_SOUND = 0,
    SNAPSHOT_BAD_ROW,  /* the row at *bad is damaged */
    SNAPSHOT_BAD_LEAF, /* its rows are sound and do not add up to it; *bad is where it begins */
    SNAPSHOT_BAD_TIME, /* all of that is sound, but an index by time lacks the row at *bad, or its summary is wrong */
    SNAPSHOT_END,    /* there is no such leaf; what lies between all rows is sound, too */
    SNAPSHOT_BAD_END /* likewise, but an index by time has too many rows, or a hint or one copy of a dictionary is damaged */
};

/* Read all rows of leaf `index`, verify their checksums, look them up in the indexes by time, and compare their
 * sum with the leaf. *rows and *bytes are what was read. Returns enum snapshot_finding or an error. After the last
 * leaf comes the final check, which reads the whole file once more, all but large values. Each call takes one step of it, and all
 * but the last return SNAPSHOT_SOUND. */
int snapshot_verify(struct snapshot *s, uint32_t index, uint64_t *rows, uint64_t *bytes,
                    struct position *bad);

/* If so, call snapshot_verify() again soon: the check may keep the worker from reusing pages. */
bool snapshot_is_in_final_check(const struct snapshot *s);

/* Verify some collection pages, and advance `cursor`, which is all zero at first. *bytes is what was read. Returns SNAPSHOT_SOUND,
 * SNAPSHOT_END, -ERR_CORRUPT or another error. */
int snapshot_verify_pages(struct snapshot *s, uint8_t cursor[PAGE_KEY], uint64_t *bytes);

#endif

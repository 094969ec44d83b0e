/* Sorted write-back: what the flush thread does with one vnode. Everything a flush changes (data,
 * expiry index, leaf hashes, hints, id) is in one transaction, or, when the flush is large, in a few
 * over consecutive ranges of positions, each of which leaves data and leaves in agreement. */
#ifndef CLOCKWISE_STORE_FLUSH_H
#define CLOCKWISE_STORE_FLUSH_H

#include "store/vnode/vnode.h"

#define FLUSH_BTREE_BYTES (1u << 20) /* the default */

struct flush_conf {
    const char *data_dir;
    uint32_t worker;
    const struct vnode_conf *vnode; /* to replace a damaged one */
    bool leaves;                    /* keep Merkle leaves; off only to measure what they cost */
    bool no_compression;
    uint64_t btree_bytes, convert_bytes;        /* see struct store_conf */
    uint32_t split_shift;                       /* likewise */
    void (*between)(void *arg);                 /* called between the steps of a job; may be NULL */
    int (*await_sync)(void *arg, uint64_t lsn); /* as journal_await_sync(), for work.sync_lsn */
    void *arg;
};

/* Do v->work.todo. Blocks for writes and syncs. A full disk is reported in v->work.err and leaves
 * everything as it was; any other failure to write ends the process. A damaged file makes it
 * -ERR_CORRUPT: then VNODE_REPLACE is to be asked for, when nobody reads. */
void flush_work(struct vnode *v, const struct flush_conf *conf);

#endif

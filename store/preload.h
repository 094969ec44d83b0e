/* Files are brought into memory before the loop reads them: each request would wait for the disk, page by
 * page. The flush thread does that (lmdb_env_preload()): after each flush for what is new, and in passes over all
 * vnodes when the loop has missed pages, after a reboot for example, or where the kernel has taken pages back. Runs in the
 * loop thread; nothing here blocks. */
#ifndef CLOCKWISE_STORE_PRELOAD_H
#define CLOCKWISE_STORE_PRELOAD_H

#include <stdint.h>

struct store;

struct preload {
    uint32_t left;     /* partitions that the pass has not done yet; 0: there is no pass */
    bool begun;        /* with the last of them */
    uint64_t began_us; /* the pass */
    uint64_t look_us;  /* when faults are counted next */
    uint64_t faults;   /* of this thread that had to read, when the last pass ended */
};

/* Bytes of the largest file that is preloaded. */
uint64_t preload_share(const struct store *s);

/* Begin a pass if there is reason to, or go on with it. For each turn of the store. */
void preload_turn(struct store *s);

#endif

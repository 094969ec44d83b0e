/* Counts the bytes that this process's commits write to LMDB files. LMDB does not report them, so they come from the
 * kernel's I/O accounting of the committing thread. Without that the counts stay 0. Any thread may call these. */
#ifndef CLOCKWISE_STORE_LMDB_WRITTEN_H
#define CLOCKWISE_STORE_LMDB_WRITTEN_H

#include <stdint.h>

enum lmdb_owner { LMDB_OF_VNODE, LMDB_OF_GROUP, LMDB_OWNERS };

/* Call these before and after a commit. The second takes the result of the first. */
uint64_t lmdb_written_begin(void);
void lmdb_written_end(enum lmdb_owner owner, uint64_t before);

uint64_t lmdb_written_bytes(enum lmdb_owner owner);

#endif

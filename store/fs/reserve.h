/* Disk space that a worker sets aside for deletes. LMDB needs new pages before it can free any, so a disk without a free
 * block would stay full. The space belongs to a file without a name, which goes away with the process.
 *
 * The background threads of both engines share it. All functions block. */
#ifndef CLOCKWISE_STORE_FS_RESERVE_H
#define CLOCKWISE_STORE_FS_RESERVE_H

#include <stdint.h>

/* Call it before the threads start. Without it, or on a file system that cannot preallocate, the reserve stays empty. */
void reserve_open(const char *data_dir, uint32_t workers);

/* Make it large enough for so much data, and take back what it has lost, as far as the disk has room. */
void reserve_fill(uint64_t data_bytes);

/* Its size when it is full. */
uint64_t reserve_size(void);

/* The space is free between these two calls. The work between them should lead to more free space than it takes. */
void reserve_begin_use(void);
void reserve_end_use(void);

#endif

/* Can this build read the data directory? A file in another LMDB format is not damage: nothing may quarantine it. */
#ifndef CLOCKWISE_STORE_FORMAT_H
#define CLOCKWISE_STORE_FORMAT_H

#include <stddef.h>

/* Check the directory's protocol version, that of the loaded LMDB library and the format of every vnode's file. Changes nothing on disk. A missing
 * directory and damaged files pass. Returns 0, or -ERR_VERSION with a message for the operator in `why`. Blocks for two
 * reads per vnode. The calling process must have no vnode open. */
int store_format_check(const char *data_dir, char *why, size_t size);

#endif

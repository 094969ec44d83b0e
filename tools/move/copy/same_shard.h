/* Staging names that lie in the shard of their key. A RENAME across shards would copy the value in one transaction. */
#ifndef CLOCKWISE_TOOLS_MOVE_COPY_SAME_SHARD_H
#define CLOCKWISE_TOOLS_MOVE_COPY_SAME_SHARD_H

#include "base/slice.h"

#define SAME_SHARD_BYTES 4

/* Append SAME_SHARD_BYTES digits to the `len` bytes of `name`, and return all. The result is in the shard of `key`, for any
 * number of shards. The name must start with a prefix of the key, and have no brace after that. */
struct slice same_shard_name(char *name, size_t len, struct slice key);

#endif

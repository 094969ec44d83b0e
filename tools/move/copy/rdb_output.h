/* Writes the RDB file of an export. The file gets its name only when it is complete and synced.
 *
 * RDB puts a value's length before its elements, and the reading of a key may have to start again. So a large value is staged
 * in a spool file, and appended once it is complete. No key or member may come twice, because Redis would refuse the file.
 *
 * A failure stops the copy. */
#ifndef CLOCKWISE_TOOLS_MOVE_COPY_RDB_OUTPUT_H
#define CLOCKWISE_TOOLS_MOVE_COPY_RDB_OUTPUT_H

#include "tools/move/copy/copy.h"
#include "tools/move/format/rdb_file.h"

#include <stdio.h>

#define RDB_DIALECTS "redis-7.0, redis-7.4, redis-8.8 or valkey-9.1"

/* What the servers disagree on. */
struct rdb_dialect {
    const char *name, *header;
    uint8_t expiring_hash; /* the type byte of a hash with field TTLs; 0: there is none */
    enum answer has_redis_7_trailers; /* see rdb_listpack_trailer() */
};

struct rdb_output {
    /* Set by the caller. */
    struct copy *copy;
    const char *path;
    const struct rdb_dialect *dialect;

    char *temporary; /* the file's path until it is complete */

    /* Private. */
    char *directory;
    FILE *file, *spool;
    struct buf unwritten, scratch;
    uint64_t checksum;
    struct rdb_staged {
        uint64_t count, bytes;
        uint64_t first_expiry_ms; /* of a hash's fields; 0: none has a TTL */
    } staged;
};

/* For NULL, the dialect that all those servers load. Returns NULL for an unknown name. */
const struct rdb_dialect *rdb_output_dialect(const char *name);

/* Call rdb_output_close() in either case. That gives the file its name, or deletes it if the copy is stopped. */
bool rdb_output_open(struct rdb_output *o);
void rdb_output_close(struct rdb_output *o);

void rdb_output_function(struct rdb_output *o, struct slice code);
void rdb_output_select(struct rdb_output *o, uint32_t database);
void rdb_output_string(struct rdb_output *o, const struct key *key, struct slice value);
void rdb_output_collection(struct rdb_output *o, const struct key *key, const struct item *items,
                           size_t count);

/* Staging. A collection consists of items. A string or stream consists of bytes, after a length that is the sum of each `count`. */
void rdb_output_stage_reset(struct rdb_output *o);
void rdb_output_stage_items(struct rdb_output *o, const struct key *key, const struct item *items,
                            size_t count);
void rdb_output_stage_bytes(struct rdb_output *o, struct slice bytes, uint64_t count);
void rdb_output_staged(struct rdb_output *o, const struct key *key);

#endif

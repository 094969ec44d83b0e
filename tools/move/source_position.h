/* How far a database has followed each primary of its source. The database stores this as bytes that it does not understand:
 *
 *   positions  format(1) = 0x01, identity(8, little-endian), one position for each primary
 *   position   the replication ID as a string, and the varints offset and database */
#ifndef CLOCKWISE_TOOLS_MOVE_SOURCE_POSITION_H
#define CLOCKWISE_TOOLS_MOVE_SOURCE_POSITION_H

#include "base/buf.h"

#define POSITION_ID_BYTES 40

struct source_position {
    char id[POSITION_ID_BYTES + 1]; /* empty: the keys match no point of the stream */
    uint64_t offset;                /* of the last byte that is applied */
    uint32_t database;              /* that the stream has selected there */
};

/* `identity` is a hash of the source's address and of the options that select keys. These return the result of buf_append(). */
int source_position_begin(struct buf *out, uint64_t identity);
int source_position_add(struct buf *out, const struct source_position *position);

/* False if the bytes are malformed, or belong to another source. */
bool source_position_decode(struct slice bytes, uint64_t identity, size_t count,
                            struct source_position *positions);

#endif

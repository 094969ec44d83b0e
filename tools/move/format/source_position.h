/* How far a database has followed each primary of its source. The database stores this as bytes that it does not understand:
 *
 *   positions  format(1) = 0x01, identity(8, little-endian), one position for each primary
 *   position   the replication ID as a string, and the varints offset and database
 *
 * The extension follows. Earlier releases wrote none, and take bytes that have one for those of another source:
 *
 *   selection(8, little-endian), the eras as a string, and for each primary the varint `written` */
#ifndef CLOCKWISE_TOOLS_MOVE_FORMAT_SOURCE_POSITION_H
#define CLOCKWISE_TOOLS_MOVE_FORMAT_SOURCE_POSITION_H

#include "base/buf.h"
#include "core/limits.h"

#define POSITION_ID_BYTES 40

struct source_position {
    char id[POSITION_ID_BYTES + 1]; /* empty: the keys match no point of the stream */
    uint64_t offset;                /* of the last byte that is applied */
    uint32_t database;              /* that the stream has selected there */
    uint64_t
        written; /* the stream between this offset and `offset` changes nothing at the target */
};

/* The era of each shard of a database. A forced recovery, a salvage or a restore starts a new one, and may lose writes. */
struct position_eras {
    uint16_t count; /* 0: unknown */
    uint8_t of_shard[LIMIT_SHARDS];
};

/* Can the database have got from `before` to `now` without losing a write? A new shard inherits the era of the one that was split. */
bool source_position_eras_continue(const struct position_eras *before,
                                   const struct position_eras *now);

struct position_header {
    uint64_t identity;  /* a hash of the source's address and of the options that select keys */
    uint64_t selection; /* a hash of only these options; 0: unknown */
    struct position_eras eras;
};

/* Returns the result of buf_append(). */
int source_position_encode(struct buf *out, const struct position_header *header, size_t count,
                           const struct source_position *positions);

/* False if the bytes are malformed, or have another number of positions. */
bool source_position_decode(struct slice bytes, size_t count, struct position_header *header,
                            struct source_position *positions);

#endif

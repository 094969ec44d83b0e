/* Encodes the parts of a stream (rdb_stream.h), for DUMP and for exported files. Pure. */
#ifndef CLOCKWISE_CORE_STREAM_RDB_ENCODER_H
#define CLOCKWISE_CORE_STREAM_RDB_ENCODER_H

#include "core/linearizable/stream/rdb_stream.h"

/* Set the first two fields, and zero the others. Between blocks, it owns no memory and `out` may change. */
struct rdb_encoder {
    struct buf *out;
    bool as_redis_7;      /* see rdb_listpack_trailer() */
    size_t ambiguous_len; /* of a string whose encoding depended on that; 0: none */
    int error;            /* the first: -ERR_NOMEM, or -ERR_CORRUPT for malformed pairs */

    /* Of the current block. Its first entry supplies the base ID and the field names. */
    struct buf listpack, names;
    uint64_t elements;
    struct stream_id base;
};

void rdb_encoder_number(struct rdb_encoder *e, uint64_t number);
void rdb_encoder_string(struct rdb_encoder *e, struct slice text);
void rdb_encoder_time(struct rdb_encoder *e, uint64_t ms);
void rdb_encoder_id(struct rdb_encoder *e, struct stream_id id);
void rdb_encoder_raw_id(struct rdb_encoder *e, struct stream_id id);

/* Add one of the `entries` of a block. `pairs` has the fields and values as strings of base/varint.h. */
void rdb_encoder_entry(struct rdb_encoder *e, uint64_t entries, struct stream_id id,
                       uint64_t fields, struct slice pairs);
void rdb_encoder_end_block(struct rdb_encoder *e);

#endif

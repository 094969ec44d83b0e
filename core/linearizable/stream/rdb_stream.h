/* Streams in the format of Redis's DUMP (core/linearizable/data/rdb_string.h). Pure.
 *
 * A number is an RDB length, and an ID is two numbers. A raw ID is 16 bytes, big-endian. A time is 8 bytes,
 * little-endian. Fields marked * are absent before Redis 7.0, and the one marked ** before Redis 7.2.
 *
 *   stream     count, blocks, length, last ID, first ID*, highest deleted ID*, entries added*, count, groups
 *   block      a string with the raw base ID, and a string with a listpack: header, entries
 *   header     live entries, deleted entries, count, field names, 0
 *   entry      flags, the two halves of its ID minus those of the base ID, body, number of these elements
 *   body       only the values if the flags say that the fields are the header's; or count, pairs
 *   group      name, last ID, entries read*, count, pending entries, count, consumers
 *   pending    raw ID, time of delivery, deliveries
 *   consumer   name, time last seen, time last active**, count, raw IDs of its pending entries
 *
 * Redis 8.6 ends a stream with the state of XADD IDMP: duration, size, count, producers, two counters. Redis
 * 8.8 ends a group with a count and the raw IDs of the pending entries that XNACK has released.
 *
 *   producer   name, count, and for each request a string and an ID */
#ifndef CLOCKWISE_CORE_STREAM_RDB_STREAM_H
#define CLOCKWISE_CORE_STREAM_RDB_STREAM_H

#include "core/linearizable/stream/stream.h"

/* RDB's type bytes. */
enum rdb_stream_type {
    RDB_STREAM_5_0 = 15,
    RDB_STREAM_7_0 = 19,
    RDB_STREAM_7_2 = 21,
    RDB_STREAM_8_6 = 26,
    RDB_STREAM_8_8 = 27
};

#define RDB_STREAM_RAW_ID 16

/* The flags of an entry. */
#define RDB_STREAM_DELETED     1u
#define RDB_STREAM_SAME_FIELDS 2u

/* Write the payload of a stream that exists into an empty buffer, in the format of Redis 7.0. An error
 * fails the transaction. */
void rdb_stream_write(struct buf *out, struct stream *s);

/* Check an intact payload without writing a row. Returns what rdb_collection_read() does. Safe on untrusted
 * input. */
int rdb_stream_check(struct data_txn *txn, struct slice payload);

/* Fill a stream that was just created from a payload that has passed the check. The caller must save the
 * stream. An error fails the transaction. */
void rdb_stream_load(struct stream *s, struct slice payload);

/* `strings` are the entry's fields and values. */
typedef void rdb_stream_entry_fn(void *arg, struct stream_id id, const struct slice *strings,
                                 size_t count);

/* Check one block, and pass each live entry to `visit`. Returns what rdb_stream_check() does. */
int rdb_stream_visit_block(struct data_txn *txn, struct slice block, rdb_stream_entry_fn *visit,
                           void *arg);

#endif

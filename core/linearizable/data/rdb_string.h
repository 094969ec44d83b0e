/* Strings in the format of Redis's DUMP: a type byte, the string as in an RDB file (plain, as a small
 * integer, or compressed with LZF), two bytes of version and a CRC-64. Source: redis.io, RDB file format
 * as the community documents it; checksum: CRC-64/Jones, reflected, initial value 0. Used by workers;
 * pure. */
#ifndef CLOCKWISE_WORKERS_RDB_STRING_H
#define CLOCKWISE_WORKERS_RDB_STRING_H

#include "base/buf.h"

/* The version that is written, which every Redis since 5.0 reads. */
#define RDB_VERSION 9
/* Versions that are read; all encode strings alike. Valkey 9 began a numbering of its own at 80. */
#define RDB_VERSION_NEWEST 15
#define RDB_VERSION_VALKEY 80

/* Bytes of the version and the checksum. */
#define RDB_FOOTER 10

/* The errors of OBJECT FREQ and OBJECT IDLETIME. */
#define RDB_NO_FREQUENCY                                                                           \
    "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that " \
    "when switching between policies at runtime LRU and LFU data will take some time to adjust."
#define RDB_NO_IDLE_TIME "ERR idle times are not tracked"

/* What OBJECT ENCODING replies for a string of `size` bytes. `value` may be empty if the string is too long
 * for an integer. */
const char *rdb_string_encoding(size_t size, struct slice value);

struct data_key;
struct data_txn;

/* Write the payload of a string into an empty buffer. 0 or -ERR_NOMEM. */
int rdb_string_write(struct data_txn *txn, const struct data_key *key, struct buf *out);

/* Is the version known and the checksum right? `txn` may be NULL, here and for rdb_write_footer(). */
bool rdb_string_intact(struct data_txn *txn, struct slice payload);

/* Append the string of an intact payload. -ERR_FORMAT: it is malformed; -ERR_VERSION: it is of another
 * type; -ERR_LIMIT: longer than `most` bytes; -ERR_NOMEM. */
int rdb_string_read(struct slice payload, size_t most, struct buf *out);

/* The parts of a payload, for other types. The footer covers the bytes of `out` from `start` on. A reader
 * advances *p, and rdb_read_string() appends to `out`. The errors are those above. */
int rdb_write_length(struct buf *out, uint64_t len);
int rdb_write_string(struct buf *out, struct slice value);
int rdb_write_footer(struct data_txn *txn, struct buf *out, uint8_t rdb_version);
int rdb_read_length(struct slice *p, uint64_t *len);
int rdb_read_string(struct slice *p, struct buf *out);
int rdb_read_long_string(struct slice *p, struct buf *out); /* up to LIMIT_STRING */
/* An element, or a block of several. The caller checks each against data_txn_element_limit(). */
int rdb_read_part(const struct data_txn *txn, struct slice *p, struct buf *out);

/* A listpack repeats the size of each element after it, in groups of seven bits. Redis 7 gives the sizes
 * 2^14 - 1 and 2^21 - 1 a leading group of zeros. Redis 8.8 and Valkey 9.1 do not, and the payload's version
 * does not tell which rule its writer had. */
#define RDB_LISTPACK_TRAILER_MAX 5

/* Write that trailer for a size below 2^32, and return its length. */
size_t rdb_listpack_trailer(size_t size, bool as_redis_7, uint8_t out[RDB_LISTPACK_TRAILER_MAX]);

/* CRC-64/Jones of bytes. The first `crc` is 0. */
uint64_t rdb_crc64_extend(uint64_t crc, struct slice bytes);

#endif

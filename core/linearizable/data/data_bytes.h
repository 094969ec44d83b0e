/* The bytes of a string value, inline or in chunks and extents (data_row.h). Private to core/linearizable/data. Each function
 * accesses only the rows of its range. After a change, the caller must save the key. */
#ifndef CLOCKWISE_CORE_DATA_DATA_BYTES_H
#define CLOCKWISE_CORE_DATA_DATA_BYTES_H

#include "core/linearizable/data/data_key.h"

/* Copy `len` bytes from `offset`. Bytes past the end, and all bytes of an absent key, are zero. */
void data_bytes_read(struct data_txn *txn, const struct data_key *key, size_t offset, size_t len,
                     uint8_t *out);

/* A loop over a string reads aligned parts of this size, so that it reads each row once. */
static inline size_t data_bytes_step(const struct data_key *key)
{
    return key->head.extents > 0 ? DATA_EXTENT : DATA_CHUNK;
}

/* A range within the string, in *key or in the transaction's scratch memory. Empty after a failure. */
struct slice data_bytes_view(struct data_txn *txn, const struct data_key *key, size_t offset,
                             size_t len);

/* A range within one data_bytes_step(), in `room` or in its row. It is valid until the next row access. */
const uint8_t *data_bytes_peek(struct data_txn *txn, const struct data_key *key, size_t offset,
                               size_t len, uint8_t *room);

/* Does the string have exactly these bytes? */
bool data_bytes_equal(struct data_txn *txn, const struct data_key *key, struct slice bytes);

/* Reply a range within the string. */
void data_bytes_reply(struct data_txn *txn, const struct data_key *key, size_t offset, size_t len,
                      struct resp_out *reply);

/* Overwrite a range. An absent key becomes a string. A shorter string is first padded with zero
 * bytes, even if `bytes` is empty. The range must end within data_txn_string_limit(). */
void data_bytes_write(struct data_txn *txn, struct data_key *key, size_t offset,
                      struct slice bytes);

/* Replace a value of any type by a string. The expiry stays. */
void data_bytes_replace(struct data_txn *txn, struct data_key *key, struct slice bytes);

#endif

/* Collections in the format of Redis's DUMP (core/linearizable/data/rdb_string.h). Pure. */
#ifndef CLOCKWISE_CORE_COLLECTION_RDB_COLLECTION_H
#define CLOCKWISE_CORE_COLLECTION_RDB_COLLECTION_H

#include "core/linearizable/collection/collection.h"

/* Write the payload of a collection that exists into an empty buffer. It uses RDB's plain encodings,
 * which every Redis since 5.0 reads. A hash with expiries has the encoding of Valkey 9. Returns 0 or the error of buf_append(). */
int rdb_collection_write(struct buf *out, struct collection *c);

/* Read an intact payload into a batch, in the order of *type. It may also use the ziplists, listpacks,
 * quicklists and intsets of Redis 2.6 to 8 and of Valkey. Fields that have expired are included. Returns 0, or
 *
 *   -ERR_FORMAT    it is malformed or empty, or repeats a member
 *   -ERR_VERSION   it holds another type
 *   -ERR_LIMIT     an element is too long, or the transaction has failed
 *   -ERR_NOMEM
 *
 * Safe on untrusted input. The caller frees the batch in every case. */
int rdb_collection_read(struct data_txn *txn, struct slice payload, enum data_type *type,
                        struct item_batch *batch);

/* The same for the bytes of one listpack. Each element becomes the member of an item. */
int rdb_collection_read_listpack(struct data_txn *txn, struct slice pack, struct item_batch *batch);

#endif

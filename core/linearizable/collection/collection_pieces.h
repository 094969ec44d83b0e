/* The rows of a string that is too long for one: a member, a value, or the body of a stream entry (collection_row.h). Pure. */
#ifndef CLOCKWISE_CORE_COLLECTION_COLLECTION_PIECES_H
#define CLOCKWISE_CORE_COLLECTION_COLLECTION_PIECES_H

#include "core/linearizable/collection/collection_layout.h"

struct collection_pieces {
    struct data_txn *txn;
    uint64_t generation, id;
    enum collection_part part;
    uint64_t bytes;
};

/* Would a new string of this length be stored in pieces? */
static inline bool collection_pieces_apply(const struct data_txn *txn, size_t len)
{
    return len > COLLECTION_ROW_STRING && txn->keyspace->packs;
}

/* Set `string`, with 0 bytes, and then add the parts of the string. It has 32 KiB, so keep it out of the frames of hot functions. */
struct collection_pieces_writer {
    struct collection_pieces string;
    uint8_t last[DATA_EXTENT];
};

void collection_pieces_add(struct collection_pieces_writer *w, struct slice bytes);
void collection_pieces_end(struct collection_pieces_writer *w);

/* Memory for the item that is being read, until the next call. It counts toward request_memory. NULL after a failure. */
uint8_t *collection_pieces_memory(struct data_txn *txn, size_t len);

void collection_pieces_read(const struct collection_pieces *string, uint8_t *out);

/* It reads no row. */
void collection_pieces_delete(const struct collection_pieces *string);

/* Does any item of this generation have pieces? */
bool collection_pieces_exist(struct data_txn *txn, uint64_t generation);

#endif

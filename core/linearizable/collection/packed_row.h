/* The pages and buckets (collection_row.h) that a command has in memory. It changes them there, and collection_save() writes each
 * once. The transaction owns them until the command ends. Pure. */
#ifndef CLOCKWISE_CORE_COLLECTION_PACKED_ROW_H
#define CLOCKWISE_CORE_COLLECTION_PACKED_ROW_H

#include "core/linearizable/collection/collection_layout.h"

struct packed_row {
    struct hashmap_node node;
    struct packed_row *newer;
    uint64_t generation;
    uint64_t number;          /* of a bucket; of a page, its ids divided by COLLECTION_PAGE_IDS */
    enum collection_row kind; /* COLLECTION_ITEM or COLLECTION_BUCKET */
    bool is_stored, is_changed;
    bool exists; /* with the changes */
    uint16_t len, slots;
    uint16_t starts[COLLECTION_PAGE_IDS + 1]; /* of a page's slots in `bytes`, and their end */
    uint8_t bytes[COLLECTION_PACKED_BYTES];   /* a page's items, or a bucket's entries */
};

/* What the caller knows about the stored row. */
enum packed_hint { PACKED_ANY, PACKED_ABSENT, PACKED_NEXT /* see data_txn_read_next() */ };

/* A row that does not exist is empty. The result stays valid until the next
 * call, and after a change until packed_row_flush(). NULL after a failure of the transaction. */
struct packed_row *packed_row_load(struct data_txn *txn, uint64_t generation,
                                   enum collection_row kind, uint64_t number,
                                   enum packed_hint hint);

/* Replace `old_len` bytes at an offset by the concatenation of `count` parts. They must fit. The row then exists. */
void packed_row_splice(struct data_txn *txn, struct packed_row *row, size_t at, size_t old_len,
                       const struct slice *parts, size_t count);

/* Write all changed rows of the command. */
void packed_row_flush(struct data_txn *txn);

#endif

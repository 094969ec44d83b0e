/* The heads of a row batch that a restore or a split stages under the next epoch. Pure. */
#ifndef CLOCKWISE_CORE_DATA_DATA_STAGE_H
#define CLOCKWISE_CORE_DATA_DATA_STAGE_H

#include "base/row_batch.h"
#include "core/linearizable/data/data_txn.h"

/* Decode a head without decompressing it, if it has a summary. *name is valid until `scratch` changes. 0, -ERR_CORRUPT or -ERR_NOMEM. */
int data_stage_decode_head(const struct stored_value *value, struct buf *scratch,
                           struct data_head *head, struct slice *name);

/* Count the batch's heads, and put their rows of the expiry index. Heads that they replace leave both. The batch has whole row keys,
 * and the caller puts it afterwards. It looks up no head unless the batch overlaps staged ones. A malformed head is -ERR_FORMAT. */
void data_stage_index_batch(struct data_txn *txn, struct row_batch batch, uint64_t *keys,
                            uint64_t *expiring);

#endif

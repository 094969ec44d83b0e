/* Decides which shards of the cluster get a record of a backup (core/linearizable/value/data_restore.h).
 *
 * A head goes to the shard of its key. An element row names only a generation, so it follows the last head that has had
 * that generation. RENAME during the backup can have given it to several. The generations of different files collide, so the
 * router numbers them anew. For both it must see all records in advance, and it keeps about 60 bytes for each
 * generation. It needs neither if the backup and the cluster have the same number of shards. */
#ifndef CLOCKWISE_TOOLS_BACKUP_RESTORE_ROW_ROUTER_H
#define CLOCKWISE_TOOLS_BACKUP_RESTORE_ROW_ROUTER_H

#include "base/hashmap.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_row.h"

/* Set the first two fields before routing, and leave the others 0. */
struct row_router {
    uint32_t source_bits, target_bits;

    /* Private. */
    size_t numbered; /* of the generations */
    struct hashmap generations;
    struct data_row_key key;
    struct buf value;
};

/* The record goes to the shards first, first + step and so on. To none if `first` is LIMIT_SHARDS. */
struct row_route {
    uint32_t first, step;
};

/* Both return 0, -ERR_NOMEM, or -ERR_FORMAT for a malformed record. `source` is the shard of its file. */
int row_router_learn(struct row_router *r, uint32_t source, const struct data_effect *record);

/* It may change *record, which then points into the router until the next call. */
int row_router_route(struct row_router *r, uint32_t source, struct data_effect *record,
                     struct row_route *route);

void row_router_free(struct row_router *r);

#endif

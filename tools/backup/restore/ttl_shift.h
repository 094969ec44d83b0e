/* `restore --shift-ttls`: moves each expiry in the records of one database by the same time. That keeps the order of a hash's
 * fields, and what had expired at the recovery point stays expired. No I/O.
 *
 * Each function returns 0, -ERR_NOMEM or -ERR_FORMAT. A changed record points into the struct until the next call. */
#ifndef CLOCKWISE_TOOLS_BACKUP_RESTORE_TTL_SHIFT_H
#define CLOCKWISE_TOOLS_BACKUP_RESTORE_TTL_SHIFT_H

#include "base/hashmap.h"
#include "core/linearizable/data/data_effects.h"
#include "tools/backup/format/backup_files.h"

/* All zero changes nothing. */
struct ttl_shift {
    uint64_t by_ms;
    struct hashmap hashes; /* the generations of those whose fields have expiries */
    struct buf value;
};

/* An item row does not say that it belongs to a hash, and may come before its head. So this must see all rows first. */
int ttl_shift_learn(struct ttl_shift *s, uint32_t shard, const struct data_effect *record);

int ttl_shift_row(struct ttl_shift *s, uint32_t shard, struct data_effect *record);
int ttl_shift_object(struct ttl_shift *s, struct archive_object *object);

void ttl_shift_free(struct ttl_shift *s);

#endif

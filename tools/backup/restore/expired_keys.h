/* Counts the keys of one database that existed at a recovery point, and expire before the restore ends. No I/O.
 *
 * A key may have many records, and its last one decides. So the keys are kept by their hashes. Beyond a bound on memory, only
 * those whose hash starts with enough zero bits are kept, and the count is an estimate (adaptive sampling). */
#ifndef CLOCKWISE_TOOLS_BACKUP_RESTORE_EXPIRED_KEYS_H
#define CLOCKWISE_TOOLS_BACKUP_RESTORE_EXPIRED_KEYS_H

#include "base/hashmap.h"
#include "core/linearizable/data/data_effects.h"
#include "tools/backup/format/backup_files.h"

struct expired_sample {
    struct hashmap keys;
    unsigned zero_bits;
};

/* Set the times, and leave the rest 0. With --shift-ttls, all times are those before the shift. */
struct expired_keys {
    uint64_t point_ms, start_ms;

    /* Apart, so that many keys that outlive the restore do not blur the count of a few that have expired. */
    struct expired_sample before_start, after_start;
};

/* Pass the records of each key in their order. 0, -ERR_NOMEM or -ERR_FORMAT. */
int expired_keys_add_row(struct expired_keys *e, uint32_t shard, const struct data_effect *record);
int expired_keys_add_object(struct expired_keys *e, struct archive_object object);

uint64_t expired_keys_count(const struct expired_keys *e, uint64_t end_ms, bool *is_exact);
void expired_keys_free(struct expired_keys *e);

#endif

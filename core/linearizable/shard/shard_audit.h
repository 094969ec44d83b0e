/* Finds the torn transactions of a database by a merge join of its shards' histories (shard_history.h). Pure.
 *
 * The caller has locked all shards once, and has noted their eras under those locks. So every transaction that names an earlier
 * era has ended. It is torn if a shard with a later era lacks its entry. Clients go on meanwhile, because their transactions
 * name the present eras. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_AUDIT_H
#define CLOCKWISE_CORE_SHARD_SHARD_AUDIT_H

#include "core/linearizable/shard/shard_history.h"

struct shard_audit_input {
    struct buf entries; /* read, but not joined yet */
    bool has_ended;
    uint8_t after[SHARD_PLACE_BYTES], horizon[SHARD_PLACE_BYTES];
    /* The ages of the last entry that it has kept through its recovery, and of the last that another shard has deleted. */
    uint64_t kept_ms, deleted_ms;
};

/* The caller zeroes it, and sets `count`, `disorder_ms` and `report.eras`. */
struct shard_audit {
    uint32_t count;
    uint64_t disorder_ms; /* a shard may install a transaction after one that is so much younger */
    bool has_begun;
    struct shard_report before, report;
    struct buf torn;
    struct shard_audit_input shards[LIMIT_SHARDS];
};

/* Join what has been read. Sets *shard to the one whose next page is needed, or to `count` at the end. 0 or -ERR_NOMEM. */
int shard_audit_advance(struct shard_audit *a, uint32_t *shard);

/* Take the payload of that shard's answer to HISTORY. 0, -ERR_FORMAT or -ERR_NOMEM. */
int shard_audit_add_page(struct shard_audit *a, uint32_t shard, struct slice page);

void shard_audit_free(struct shard_audit *a);

#endif

/* Turns the rows that are left of a replica into a consistent database. A key stays only if its value is provably whole. The
 * counts, the expiry index and the indexes of leases are derived again from what stays. Memory holds about 100 bytes for each
 * lease, and for each value that has rows of its own. */
#ifndef CLOCKWISE_STORE_OFFLINE_OFFLINE_KEYS_H
#define CLOCKWISE_STORE_OFFLINE_OFFLINE_KEYS_H

#include "store/offline/offline_rows.h"

/* Pass the rows of that database to `put`, in any order, and record the losses. `term` is the log's. It blocks.
 * -ERR_CORRUPT: the state row is lost, or a part of a split that is in progress. */
int offline_keys_select(struct offline_rows *rows, struct group_id group, uint64_t term,
                        struct offline_damage *damage, lmdb_salvage_fn *put, void *arg);

#endif

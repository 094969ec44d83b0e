/* What WATCH knows about absent keys. data.h has the functions that a host calls. Pure.
 *
 * A key that exists has the revision of its last change. For an absent key, two records say since when nobody has created it:
 *
 *   - The leader remembers the absent keys that clients watch, and forgets a key when it is created. That is exact however many other
 *     keys are deleted, evicted or flushed.
 *   - The deletion rows (data_row.h) name the keys that were deleted last. They are replicated, and a split copies them. So they serve a
 *     leader that has not seen the WATCH.
 *
 * Each record alone is safe, because it errs only toward a change. */
#ifndef CLOCKWISE_CORE_DATA_DATA_WATCH_H
#define CLOCKWISE_CORE_DATA_DATA_WATCH_H

#include "core/linearizable/data/data_key.h"

/* The keys that one deletion row names. */
constexpr size_t DATA_WATCH_NAMED = 8;

/* Call this after a lookup has found the key absent. Returns a revision after which the key has not existed, and remembers the key. */
uint64_t data_watch_absent_since(struct data_txn *txn, const struct data_key *key);

/* The transaction writes a key that a WATCH may have found absent. */
void data_watch_note_creation(struct data_txn *txn, struct slice name);

/* Any key may have been created without data_key_save(). */
void data_watch_forget_all(struct data_txn *txn);

void data_watch_note_deletion(struct data_txn *txn, struct hash128 id, const struct data_head *head,
                              bool evicts);

#endif

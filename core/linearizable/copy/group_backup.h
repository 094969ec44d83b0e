/* The leader's side of backup and restore. */
#ifndef CLOCKWISE_CORE_COPY_GROUP_BACKUP_H
#define CLOCKWISE_CORE_COPY_GROUP_BACKUP_H

#include "core/linearizable/group/set/group_set_impl.h"

/* The `command` of struct group_hooks. */
bool group_backup_run(struct group_batch *b, struct data_txn *txn, uint32_t argc,
                      const struct slice *argv, struct resp_out *reply);
/* All shards are locked: keep this shard's changed rows for the last pages of a backup. Reads must be neither deferred nor
 * limited. A later call replaces the result. False if there is no such backup, or if it has not caught up. */
bool group_backup_cut(struct group_batch *b, struct data_txn *txn, uint64_t id);
/* A data command puts or deletes a row. */
void group_backup_note(struct group_batch *b, struct slice key, size_t value_len);
void group_backup_end_batch(struct group_batch *b);
/* In each turn of a leader: end the backups whose tools have gone. */
void group_backup_turn(struct group_replica *r);
void group_backup_end_all(struct group_lead *l);

#endif

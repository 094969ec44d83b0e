/* What an archive holds of large collections, in the second tree of a partition's index (key_index.h).
 *
 *   name                                     value
 *   key(16), first hash(8), 63 - level(1)    the fingerprint of a range (member_walk.h)
 *   key(16), hash(8), 64(1), member          a hash of the member's value and position
 *
 * That is the order of a walk, so one pass compares both. The errors of the index are in e->tree.error. */
#ifndef CLOCKWISE_TOOLS_BACKUP_ARCHIVE_MEMBER_INDEX_H
#define CLOCKWISE_TOOLS_BACKUP_ARCHIVE_MEMBER_INDEX_H

#include "tools/backup/archive/key_index.h"
#include "tools/backup/save/backup_objects.h"

/* All three keep key->members up to date. */

void member_index_clear(struct key_index_edit *e, struct indexed_key *key);

/* Apply the changes of a record, for a rebuilt index. */
void member_index_apply(struct key_index_edit *e, struct indexed_key *key, struct slice changes);

/* Write the members that differ. Returns as member_walk(). After a failure, the key must be cleared. */
int member_index_compare(struct key_index_edit *e, struct indexed_key *key,
                         struct pinned_key *large, struct backup_members *out);

#endif

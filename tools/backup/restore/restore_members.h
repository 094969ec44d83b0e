/* Restores the large collections of database 0 with ordinary writes, a record at a time. Sending a series of records again has
 * the effect of sending it once.
 *
 * Expiries are set at the end. A key must not expire between its records, and a later recovery point may have extended an
 * expiry that has passed. */
#ifndef CLOCKWISE_TOOLS_BACKUP_RESTORE_RESTORE_MEMBERS_H
#define CLOCKWISE_TOOLS_BACKUP_RESTORE_RESTORE_MEMBERS_H

#include "base/hashmap.h"
#include "tools/backup/cluster/job.h"
#include "tools/backup/format/member_record.h"

/* All zero at first. */
struct restore_members {
    struct hashmap expiries;
    bool out_of_memory;
};

/* Queue the commands of a verified record. Returns whether it counts as a key. */
bool restore_members_send(struct restore_members *m, struct pipeline *node,
                          const struct archive_object *object);

/* The same for a record of siblings in which an earlier release has saved a large collection. False for any other. */
bool restore_members_send_inline(struct restore_members *m, struct pipeline *node,
                                 const struct archive_object *object);

/* After all records have been acknowledged. After false, the reason has been printed. */
bool restore_members_finish(struct restore_members *m, struct job *job);

void restore_members_free(struct restore_members *m);

#endif

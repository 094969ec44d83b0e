/* What disk_apply.c shares with disk_rows.c. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_APPLY_H
#define CLOCKWISE_STORE_GROUP_DISK_APPLY_H

#include "store/group/disk_rows.h"

bool disk_apply_is_element(struct slice key);

/* Would a node of the table hide a row of one of these batches? */
bool disk_apply_has_node_for(const struct disk_rows *r, const struct disk_table *t,
                             const struct group_bulks *bulks);

#endif

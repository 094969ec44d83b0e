/* The replicas that a failover has superseded. They may hold acknowledged writes that no other replica has, so only an operator
 * deletes them. All functions block.
 *
 *   DATA_DIR/superseded/db<database>-<failover ID of its era>/groups/<group>/
 *
 * Each copy so has the layout of a data directory, which `clockwise backup --data-dir` reads. */
#ifndef CLOCKWISE_STORE_GROUP_DISK_SUPERSEDED_H
#define CLOCKWISE_STORE_GROUP_DISK_SUPERSEDED_H

#include "core/linearizable/group/group_place.h"

/* By database and failover ID. */
struct disk_superseded {
    bool exists[LIMIT_DATABASES][UINT8_MAX + 1];
};

/* `out` has FILE_PATH bytes. */
void disk_superseded_path(char *out, const char *data_dir, uint32_t database, uint32_t failover);

/* Move a closed replica into its copy, and log that. The caller holds the replica's lock. */
int disk_superseded_add(const char *data_dir, struct group_id group, uint32_t failover,
                        uint64_t last_index);

int disk_superseded_list(const char *data_dir, struct disk_superseded *out);

/* After a crash, each replica of the copy is whole or gone, and the call can be repeated. */
int disk_superseded_remove(const char *data_dir, uint32_t database, uint32_t failover);

#endif

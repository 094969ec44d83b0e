/* Superseded copies: see disk_superseded.h. Runs in background threads of a worker and of gossipd. */
#include "store/group/disk_superseded.h"

#include "base/err.h"
#include "base/log.h"
#include "core/linearizable/group/group_name.h"
#include "store/group/disk_dir.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

void disk_superseded_path(char *out, const char *data_dir, uint32_t database, uint32_t failover)
{
    file_path(out, "%s/superseded/db%" PRIu32 "-%" PRIu32, data_dir, database, failover);
}

static int make_copy_dir(const char *data_dir, const char *copy)
{
    char path[FILE_PATH];

    file_path(path, "%s/superseded", data_dir);
    int err = file_make_dir(path);

    if (err == 0)
        err = file_make_dir(copy);
    file_path(path, "%s/groups", copy);
    return err != 0 ? err : file_make_dir(path);
}

int disk_superseded_add(const char *data_dir, struct group_id group, uint32_t failover,
                        uint64_t last_index)
{
    char copy[FILE_PATH], from[FILE_PATH], to[FILE_PATH];

    disk_superseded_path(copy, data_dir, group_database(group), failover);
    disk_dir_path(from, data_dir, group);
    disk_dir_path(to, copy, group);
    if (file_exists(to))
        return disk_dir_set_aside(data_dir, group, "is superseded, and such a copy exists already");
    int err = make_copy_dir(data_dir, copy);

    if (err == 0 && rename(from, to) != 0)
        err = err_from_errno(errno);
    if (err != 0)
        return err;
    log_warn("%s: a failover has superseded this node's replica, which ends at entry %" PRIu64
             ". It is kept in %s: see clockwise cluster superseded",
             group_name(group).text, last_index, copy);
    err = disk_dir_sync_groups(copy);
    return err != 0 ? err : disk_dir_sync_groups(data_dir);
}

int disk_superseded_list(const char *data_dir, struct disk_superseded *out)
{
    struct file_list list = {0};
    char path[FILE_PATH], *end;

    memset(out, 0, sizeof *out);
    file_path(list.folder, "%s/superseded", data_dir);
    while (file_list_next(&list)) {
        unsigned long database = strtoul(list.name + strspn(list.name, "db"), &end, 10);
        unsigned long failover = strtoul(end + (*end == '-'), NULL, 10);

        if (database >= LIMIT_DATABASES || failover > UINT8_MAX)
            continue;
        /* An operator may keep other files here. */
        disk_superseded_path(path, data_dir, (uint32_t)database, (uint32_t)failover);
        out->exists[database][failover] |= strcmp(path, list.path) == 0;
    }
    return list.err;
}

int disk_superseded_remove(const char *data_dir, uint32_t database, uint32_t failover)
{
    char copy[FILE_PATH], groups[FILE_PATH];

    disk_superseded_path(copy, data_dir, database, failover);
    for (uint32_t shard = 0; shard < LIMIT_SHARDS; shard++) {
        int err = disk_dir_remove(copy, group_of_shard(database, shard));

        if (err != 0 && err != -ERR_NOTFOUND)
            return err;
    }
    file_path(groups, "%s/groups", copy);
    int err = file_remove_dir(groups);

    return err != 0 ? err : file_remove_dir(copy);
}

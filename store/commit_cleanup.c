/* Finds the commit logs without members. See commit_cleanup.h. */
#include "store/commit_cleanup.h"

#include "base/err.h"
#include "store/group/disk_dir.h"
#include "store/journal/journal_member.h"

#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

static int read_replica(const char *dir, struct commit_membership *out)
{
    struct disk_control control = {0};
    int err = disk_dir_read_control(dir, &control);
    char path[FILE_PATH];

    *out = err == 0 ? control.shared : (struct commit_membership){0};
    if (err != -ERR_CORRUPT)
        return err;
    /* A recovery finds no commit log through a damaged or missing file. A read error may pass. */
    file_path(path, "%s/control", dir);
    err = file_load(path, (uint8_t[FILE_PAGE]){0}, FILE_PAGE, &(size_t){0});
    return err == -ERR_NOTFOUND ? 0 : err;
}

static const struct member_kind {
    const char *folder;
    int (*read)(const char *dir, struct commit_membership *out);
    int (*sync)(const char *dir);
} replicas = {"groups", read_replica, disk_dir_sync_control},
  journals = {"journal", journal_member_read, file_sync_dir};

static bool is_unlocked(const char *path)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);

    if (fd < 0)
        return false;
    bool unlocked = flock(fd, LOCK_SH | LOCK_NB) == 0;

    close(fd);
    return unlocked;
}

/* Remove the ids that a log names, and return how many are left. An unreadable one may name any. */
static size_t select_unused(const char *data_dir, const struct member_kind *kind, uint64_t *ids,
                            size_t count)
{
    struct file_list list = {.numbered = true};
    struct commit_membership membership;

    if (count == 0)
        return 0;
    file_path(list.folder, "%s/%s", data_dir, kind->folder);
    while (file_list_next(&list)) {
        list.err = kind->read(list.path, &membership);
        for (size_t i = count; list.err == 0 && i-- > 0;)
            if (ids[i] == membership.id)
                ids[i] = ids[--count];
    }
    return list.err == 0 ? count : 0;
}

/* A power cut must not bring back a membership in a deleted file. */
static bool sync_members(const char *data_dir, const struct member_kind *kind)
{
    struct file_list list = {.numbered = true};

    file_path(list.folder, "%s/%s", data_dir, kind->folder);
    while (file_list_next(&list)) {
        int err = kind->sync(list.path);

        list.err = err == -ERR_NOTFOUND ? 0 : err;
    }
    return list.err == 0;
}

bool commit_cleanup_run(const char *data_dir, bool (*is_attached)(void *arg, uint64_t file),
                        void *arg)
{
    struct file_list list = {0};
    uint64_t ids[2 * LIMIT_WORKERS];
    size_t files = 0, count = 0;
    char path[FILE_PATH];

    file_path(list.folder, "%s/groups", data_dir);
    while (file_list_next(&list))
        if (count < sizeof ids / sizeof ids[0] &&
            slice_has_prefix(slice_str(list.name), slice_str(COMMIT_FILE_PREFIX))) {
            ids[count] = strtoull(list.name + strlen(COMMIT_FILE_PREFIX), NULL, 16);
            commit_file_path(path, list.folder, ids[count]);
            /* Such a file gets no new member, so the search below finds all. */
            count += !is_attached(arg, ids[count]) && is_unlocked(path);
            files++;
        }
    count = select_unused(data_dir, &journals, ids, count);
    count = select_unused(data_dir, &replicas, ids, count);
    if (count > 0 && sync_members(data_dir, &journals) && sync_members(data_dir, &replicas) &&
        disk_dir_sync_groups(data_dir) == 0)
        for (size_t i = 0; i < count; i++) {
            commit_file_path(path, list.folder, ids[i]);
            files -= unlink(path) == 0;
        }
    return files > 0 || list.err != 0;
}

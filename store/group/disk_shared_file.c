/* Recovers a replica from the commit log. Runs in background threads and in tools. See disk_shared_file.h. */
#include "store/group/disk_shared_file.h"

#include "base/check.h"
#include "base/err.h"

static struct commit_cursor cursor_of(const char *dir, const struct disk_control *control)
{
    struct commit_cursor cursor = {
        .membership = control->shared, .segment = control->segment, .offset = control->offset};
    const char *slash = strrchr(dir, '/');

    ASSERT(slash != NULL);
    file_path(cursor.folder, "%.*s", (int)(slash - dir), dir);
    return cursor;
}

int disk_shared_file_read(const char *dir, struct disk_control *control,
                          int (*visit)(void *arg, const struct commit_write *w), void *arg)
{
    struct commit_cursor cursor = cursor_of(dir, control);
    int err = commit_file_read(&cursor, visit, arg);

    control->segment = cursor.segment;
    control->offset = cursor.offset;
    return err;
}

int disk_shared_file_restore(const char *dir, struct disk_control *control)
{
    struct commit_cursor cursor = cursor_of(dir, control);
    int err = commit_file_restore(&cursor, dir, disk_dir_segment_path);

    if (control->shared.id == 0 || (err != 0 && err != -ERR_CORRUPT))
        return err;
    /* The bound rises after damage too, because a salvage looks for entries only below it. */
    control->segment = cursor.segment;
    control->offset = cursor.offset;
    if (err == 0)
        control->shared = (struct commit_membership){0};
    int save_err = disk_dir_save_control(dir, control);

    return save_err != 0 ? save_err : err;
}

void disk_shared_file_detach(const char *dir)
{
    struct disk_control control;

    if (disk_dir_read_control(dir, &control) == 0)
        disk_shared_file_restore(dir, &control);
}

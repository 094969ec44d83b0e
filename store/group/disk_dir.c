/* The directory of a replica. Runs in a worker's background threads, in gossipd and in the supervisor. */
#include "store/group/disk_dir.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/number.h"
#include "base/rand.h"
#include "base/shell.h"
#include "base/varint.h"
#include "core/linearizable/group/group_name.h"
#include "store/fs/state_file.h"
#include "store/group/disk_shared_file.h"
#include "store/group/group_store.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/file.h>
#include <sys/sendfile.h>
#include <sys/stat.h>
#include <unistd.h>

enum { CONTROL_BYTES = 72, CONTROL_READS = 3, FILL_STEP = 128 << 10, LOG_COPY_BYTES = 256 << 20 };

static const uint8_t control_magic[8] = {'C', 'W', 'G', 'R', 'O', 'U', 'P', '\n'};

void disk_dir_path(char *out, const char *data_dir, struct group_id group)
{
    file_path(out, "%s/groups/%" PRIu32, data_dir, group.number);
}

static void path_with_suffix(char *out, const char *data_dir, struct group_id group,
                             const char *suffix)
{
    file_path(out, "%s/groups/%" PRIu32 ".%s", data_dir, group.number, suffix);
}

void disk_dir_segment_path(char *out, const char *dir, uint64_t number)
{
    file_path(out, "%s/%012" PRIu64 ".log", dir, number);
}

static int is_segment(const struct dirent *e)
{
    return strspn(e->d_name, "0123456789") == 12 && strcmp(e->d_name + 12, ".log") == 0;
}

int disk_dir_visit_segments(const char *dir, int (*visit)(void *arg, uint64_t number), void *arg)
{
    struct dirent **names;
    int count = scandir(dir, &names, is_segment, alphasort), err = 0;

    if (count < 0)
        return err_from_errno(errno);
    for (int i = 0; i < count; free(names[i++]))
        err = err != 0 ? err : visit(arg, strtoull(names[i]->d_name, NULL, 10));
    free((void *)names);
    return err != 0 ? err : count;
}

bool disk_dir_read_first_record(const char *path, uint8_t out[DISK_STATE_MAX])
{
    size_t len = 0;

    file_load(path, out, DISK_STATE_MAX, &len);
    return disk_record_correct(out, len, 0);
}

void disk_dir_spare_path(char *out, const char *dir, uint32_t slot)
{
    file_path(out, "%s/spare-%" PRIu32, dir, slot);
}

int disk_dir_sync_groups(const char *data_dir)
{
    char path[FILE_PATH];

    file_path(path, "%s/groups", data_dir);
    return file_sync_dir(path);
}

int disk_dir_lock(const char *dir, int *fd)
{
    struct stat locked, named;
    int err = 0;

    *fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (*fd < 0)
        return err_from_errno(errno);
    if (flock(*fd, LOCK_EX | LOCK_NB) != 0)
        err = errno == EWOULDBLOCK ? -ERR_BUSY : err_from_errno(errno);
    else if (fstat(*fd, &locked) != 0 || stat(dir, &named) != 0 || locked.st_ino != named.st_ino)
        err = -ERR_BUSY; /* the last holder has just renamed it */
    if (err != 0) {
        close(*fd);
        *fd = -1;
    }
    return err;
}

static int decode_control(const char *path, uint8_t *p, size_t len, struct disk_control *out)
{
    if (len < 24 || !state_file_verify(path, p + 8, len - 8, p) ||
        memcmp(p + 8, control_magic, 8) != 0)
        return -ERR_CORRUPT;
    if (p[16] != DISK_VERSION || len != CONTROL_BYTES || p[64] > 1)
        return -ERR_VERSION;
    *out = (struct disk_control){.founding = load_le64(p + 24),
                                 .inode = load_le64(p + 32),
                                 .birth_ns = load_le64(p + 40),
                                 .segment = load_le64(p + 48),
                                 .offset = load_le64(p + 56),
                                 .has_keys = p[64] != 0,
                                 .shared = {load_le64(p + 16) >> 8, load_le64(p + 64) >> 8}};
    return 0;
}

int disk_dir_read_control(const char *dir, struct disk_control *out)
{
    uint8_t bytes[FILE_PAGE]; /* a later format may be longer */
    char path[FILE_PATH];
    int err = -ERR_CORRUPT;

    file_path(path, "%s/control", dir);
    /* A process without the lock can see half of a write. */
    for (int i = 0; i < CONTROL_READS && err == -ERR_CORRUPT; i++) {
        size_t len = 0;

        err = file_load(path, bytes, sizeof bytes, &len);
        if (err == 0)
            err = decode_control(path, bytes, len, out);
    }
    return err == -ERR_NOTFOUND || err == -ERR_LIMIT || err == -ERR_IO ? -ERR_CORRUPT : err;
}

int disk_dir_write_control(int fd, const struct disk_control *control)
{
    uint8_t bytes[CONTROL_BYTES], *p = bytes + 16;

    ASSERT(control->founding != 0 && (control->shared.id | control->shared.member) >> 56 == 0);
    memcpy(bytes + 8, control_magic, 8);
    p = store_le64(store_le64(p, DISK_VERSION | control->shared.id << 8), control->founding);
    p = store_le64(store_le64(p, control->inode), control->birth_ns);
    p = store_le64(store_le64(p, control->segment), control->offset);
    store_le64(p, (uint64_t)control->has_keys | control->shared.member << 8);
    store_le64(bytes, hash64(bytes + 8, sizeof bytes - 8));
    return file_write_at(fd, bytes, sizeof bytes, 0);
}

int disk_dir_sync_control(const char *dir)
{
    char path[FILE_PATH];

    file_path(path, "%s/control", dir);
    int fd = open(path, O_WRONLY | O_CLOEXEC);

    if (fd < 0)
        return err_from_errno(errno);
    int err = file_sync(fd);

    close(fd);
    return err;
}

int disk_dir_save_control(const char *dir, const struct disk_control *control)
{
    char path[FILE_PATH];

    file_path(path, "%s/control", dir);
    int fd = open(path, O_WRONLY | O_CLOEXEC);

    if (fd < 0)
        return err_from_errno(errno);
    int err = disk_dir_write_control(fd, control);

    if (err == 0)
        err = file_sync(fd);
    close(fd);
    return err;
}

int disk_dir_fill(int fd, uint64_t offset, uint64_t end)
{
    static uint8_t
        zeros[FILL_STEP]; /* never written; not const, to keep it out of the program file */
    int err = 0;

    ASSERT(offset <= end);
    while (err == 0 && offset < end) {
        size_t len = end - offset < FILL_STEP ? end - offset : FILL_STEP;

        err = file_write_at(fd, zeros, len, offset);
        if (err == 0 && len == FILL_STEP)
            file_write_out(fd, offset, len);
        offset += len;
    }
    return err;
}

static bool names_rows(const char *name, uint64_t id)
{
    char expected[FILE_PATH];

    file_path(expected, "rows-%016" PRIx64, id);
    return strcmp(name, expected) == 0;
}

void disk_dir_remove_other_rows(const char *dir, uint64_t id, uint64_t staged_id)
{
    struct file_list list = {0};

    file_path(list.folder, "%s", dir);
    while (file_list_next(&list))
        if (strncmp(list.name, "rows-", 5) == 0 && strlen(list.name) < 32 &&
            !names_rows(list.name, id) && !names_rows(list.name, staged_id))
            file_remove_dir(list.path);
}

void disk_dir_remove_leftovers(const char *data_dir, struct group_id group)
{
    char gone[FILE_PATH];

    path_with_suffix(gone, data_dir, group, "gone");
    disk_dir_remove_other_rows(gone, 0, 0);
    file_remove_dir(gone);
}

int disk_dir_remove(const char *data_dir, struct group_id group)
{
    char dir[FILE_PATH], gone[FILE_PATH];

    disk_dir_path(dir, data_dir, group);
    path_with_suffix(gone, data_dir, group, "gone");
    disk_dir_remove_leftovers(data_dir, group);
    int err = rename(dir, gone) == 0 ? disk_dir_sync_groups(data_dir) : err_from_errno(errno);

    if (err == 0)
        disk_dir_remove_leftovers(data_dir, group);
    return err;
}

int disk_dir_quarantine_path(char *out, const char *data_dir, struct group_id group,
                             const char *what)
{
    uint64_t stamp = clock_wall_ms();

    file_path(out, "%s/quarantine", data_dir);
    int err = file_make_dir(out);

    do
        file_path(out, "%s/quarantine/group-%" PRIu32 "-%s-%" PRIu64, data_dir, group.number, what,
                  stamp++);
    while (err == 0 && file_exists(out));
    return err;
}

int disk_dir_set_aside(const char *data_dir, struct group_id group, const char *why)
{
    char dir[FILE_PATH], to[FILE_PATH];
    int err = disk_dir_quarantine_path(to, data_dir, group, "replica");

    disk_dir_path(dir, data_dir, group);
    if (err == 0 && rename(dir, to) != 0)
        err = err_from_errno(errno);
    if (err != 0)
        return err;
    log_warn("%s: the replica on this node %s; it was moved to %s and is no "
             "longer used",
             group_name(group).text, why, to);
    *strrchr(to, '/') = 0;
    err = file_sync_dir(to);
    return err != 0 ? err : disk_dir_sync_groups(data_dir);
}

int disk_dir_displace(const char *data_dir, struct group_id group,
                      const struct disk_control *control)
{
    char why[FILE_PATH];

    if (!control->has_keys)
        return disk_dir_remove(data_dir, group);
    file_path(why, "holds keys of another cluster (founding id %016" PRIx64 ")", control->founding);
    return disk_dir_set_aside(data_dir, group, why);
}

static bool copy_file(const char *from_dir, const char *to_dir, const char *name)
{
    char from[FILE_PATH], to[FILE_PATH];
    ssize_t n = -1;

    file_path(from, "%s/%s", from_dir, name);
    file_path(to, "%s/%s", to_dir, name);
    int in = open(from, O_RDONLY | O_CLOEXEC);
    int out = open(to, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);

    while (in >= 0 && out >= 0 && (n = sendfile(out, in, NULL, FILL_STEP)) > 0)
        continue;
    bool full = n < 0 && err_from_errno(errno) == -ERR_DISKFULL;

    if (in >= 0)
        close(in);
    if (out >= 0)
        close(out);
    return !full;
}

static bool segment_starts_before(const char *path, uint64_t index)
{
    uint8_t record[DISK_STATE_MAX];
    struct disk_state state;

    return disk_dir_read_first_record(path, record) &&
           disk_record_decode_state(record, &state, &(struct disk_place){0}) == 0 &&
           state.last_index < index;
}

static bool copy_newest_segments(const char *dir, const char *to, uint64_t first_needed)
{
    uint64_t limit = min_u64(LOG_COPY_BYTES, file_disk_space(dir).free_bytes / 4), bytes = 0;
    struct dirent **names;
    int count = scandir(dir, &names, is_segment, alphasort);
    bool room = true, needed = true;
    char path[FILE_PATH];

    if (count < 0)
        return false;
    for (int i = count - 1; i >= 0; free(names[i--])) {
        file_path(path, "%s/%s", dir, names[i]->d_name);
        bytes += file_size(path);
        if (room && (needed || bytes <= limit))
            room = copy_file(dir, to, names[i]->d_name);
        needed = needed && !segment_starts_before(path, first_needed);
    }
    free((void *)names);
    return room;
}

void disk_dir_copy_log(const char *data_dir, struct group_id group, uint64_t first_needed)
{
    char dir[FILE_PATH], to[FILE_PATH];

    disk_dir_path(dir, data_dir, group);
    if (disk_dir_quarantine_path(to, data_dir, group, "log") != 0 || file_make_dir(to) != 0)
        return;
    if (copy_file(dir, to, "control") && copy_newest_segments(dir, to, first_needed))
        log_notice("%s: a copy of the damaged log is in %s; " DISK_SALVAGE_ADVICE,
                   group_name(group).text, to, SHELL_QUOTED(data_dir));
    else
        file_remove_dir(to);
}

/* Creation. All files are written before any is synced, so that the file system commits them together. */

struct draft {
    char dir[FILE_PATH]; /* <group>.new */
    int lock_fd, control_fd, segment_fd;
};

static int create_file(const char *path, int *fd)
{
    *fd = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    return *fd < 0 ? err_from_errno(errno) : 0;
}

static int write_draft(struct draft *d, uint64_t founding, const struct raft_stored *stored)
{
    uint64_t index = stored->base.point.index;
    const struct disk_state state = {.last_index = index,
                                     .vote = stored->vote,
                                     .base = stored->base,
                                     .rows = rand_id(),
                                     .origin = index,
                                     .complete = index};
    uint8_t record[DISK_STATE_MAX];
    size_t len = disk_record_encode_state(
        &state, &(struct disk_place){.founding = founding, .segment = 1, .salt = rand_id()},
        record);
    struct disk_control control = {.founding = founding, .segment = 1, .offset = len};
    char path[FILE_PATH];

    ASSERT(d->lock_fd < 0 && d->segment_fd < 0 && d->control_fd < 0);
    if (mkdir(d->dir, 0700) != 0 && errno != EEXIST)
        return err_from_errno(errno);
    int err = disk_dir_lock(d->dir, &d->lock_fd);

    disk_record_seal(record, 0);
    disk_dir_segment_path(path, d->dir, 1);
    if (err == 0)
        err = create_file(path, &d->segment_fd);
    if (err == 0)
        err = file_write_at(d->segment_fd, record, len, 0);
    if (err == 0)
        err = disk_dir_fill(d->segment_fd, len, DISK_FIRST_SEGMENT);
    file_path(path, "%s/control", d->dir);
    if (err == 0)
        err = create_file(path, &d->control_fd);
    if (err == 0)
        err = file_identity(d->control_fd, "", &control.inode, &control.birth_ns);
    if (err == 0)
        err = disk_dir_write_control(d->control_fd, &control);
    if (err == 0) {
        sync_file_range(d->segment_fd, 0, 0, SYNC_FILE_RANGE_WRITE);
        sync_file_range(d->control_fd, 0, 0, SYNC_FILE_RANGE_WRITE);
    }
    return err;
}

static int sync_draft(const struct draft *d)
{
    ASSERT(d->lock_fd >= 0 && d->segment_fd >= 0 && d->control_fd >= 0);
    int err = file_sync(d->segment_fd);

    if (err == 0)
        err = file_sync(d->control_fd);
    return err != 0 ? err : file_sync_dir(d->dir);
}

static void close_draft(const struct draft *d, bool remove)
{
    const int fds[] = {d->segment_fd, d->control_fd, d->lock_fd};

    if (remove && d->lock_fd >= 0)
        file_remove_dir(d->dir);
    for (size_t i = 0; i < sizeof fds / sizeof fds[0]; i++)
        if (fds[i] >= 0)
            close(fds[i]);
}

int disk_dir_create(const char *data_dir, uint64_t founding,
                    const struct group_store_initial *replicas, uint32_t count)
{
    struct draft drafts[LIMIT_DATABASES];
    uint32_t begun = 0, named = 0;
    char path[FILE_PATH];

    ASSERT(count <= LIMIT_DATABASES && founding != 0);
    file_path(path, "%s/groups", data_dir);
    int err = mkdir(path, 0700) == 0 || errno == EEXIST ? 0 : err_from_errno(errno);

    for (; err == 0 && begun < count; begun++) {
        struct draft *d = &drafts[begun];

        d->lock_fd = d->control_fd = d->segment_fd = -1;
        path_with_suffix(d->dir, data_dir, replicas[begun].group, "new");
        err = write_draft(d, founding, &replicas[begun].stored);
    }
    for (uint32_t i = 0; err == 0 && i < count; i++)
        err = sync_draft(&drafts[i]);
    if (err == 0)
        err = file_sync_dir(data_dir);
    while (err == 0 && named < count) {
        disk_dir_path(path, data_dir, replicas[named].group);
        if (rename(drafts[named].dir, path) == 0)
            named++;
        else
            err = errno == ENOTEMPTY || errno == EEXIST ? -ERR_BUSY : err_from_errno(errno);
    }
    if (err == 0)
        err = disk_dir_sync_groups(data_dir);
    ASSERT(named <= begun && (err != 0 || named == count));
    for (uint32_t i = 0; i < begun; i++)
        close_draft(&drafts[i], i >= named);
    return err;
}

/* Make way for a bootstrapped replica. -ERR_EXISTS if it is there already. */
static int make_way(const char *data_dir, struct group_id group, uint64_t founding)
{
    struct disk_control control;
    char dir[FILE_PATH];
    int fd;

    disk_dir_path(dir, data_dir, group);
    int err = file_find(dir);

    if (err != 0)
        return err == -ERR_NOTFOUND ? 0 : err;
    if (disk_dir_read_control(dir, &control) == 0 && control.founding == founding)
        return -ERR_EXISTS;
    err = disk_dir_lock(dir, &fd);
    if (err != 0)
        return err;
    disk_shared_file_detach(dir);
    err = disk_dir_read_control(dir, &control);
    if (err == -ERR_CORRUPT)
        err = disk_dir_set_aside(data_dir, group, "has a damaged control file");
    else if (err == 0)
        err = control.founding == founding ? -ERR_EXISTS
                                           : disk_dir_displace(data_dir, group, &control);
    close(fd);
    return err;
}

int group_store_bootstrap(const char *data_dir, uint64_t founding,
                          const struct group_store_initial *replicas, uint32_t count)
{
    struct group_store_initial missing[LIMIT_DATABASES];
    uint32_t missing_count = 0;

    ASSERT(count <= LIMIT_DATABASES);
    for (uint32_t i = 0; i < count; i++) {
        int err = make_way(data_dir, replicas[i].group, founding);

        if (err == 0)
            missing[missing_count++] = replicas[i];
        else if (err != -ERR_EXISTS)
            return err;
    }
    return disk_dir_create(data_dir, founding, missing, missing_count);
}

static int is_replica(const struct dirent *e)
{
    return e->d_name[strspn(e->d_name, "0123456789")] == 0 && strlen(e->d_name) < 10;
}

/* Call `visit` for the directory of each replica, by rising number, until it returns other than 0. */
static int visit_replicas(const char *data_dir, int (*visit)(const char *dir, void *arg), void *arg)
{
    char path[FILE_PATH];
    struct dirent **names;

    file_path(path, "%s/groups", data_dir);
    int count = scandir(path, &names, is_replica, versionsort), err = 0;

    if (count < 0)
        return errno == ENOENT ? 0 : err_from_errno(errno);
    for (int i = 0; i < count; free(names[i++])) {
        file_path(path, "%s/groups/%s", data_dir, names[i]->d_name);
        err = err != 0 ? err : visit(path, arg);
    }
    free((void *)names);
    return err;
}

static int may_have_keys(const char *dir, void *unused)
{
    struct disk_control control;

    (void)unused;
    return file_find(dir) != -ERR_NOTFOUND &&
           (disk_dir_read_control(dir, &control) != 0 || control.has_keys);
}

bool group_store_has_keys(const char *data_dir)
{
    return visit_replicas(data_dir, may_have_keys, NULL) != 0;
}

/* Returns 1 if the replica has keys. */
static int read_founding(const char *dir, void *founding)
{
    struct disk_control control;
    int err = disk_dir_read_control(dir, &control);

    if (err != 0 || !control.has_keys)
        return err == -ERR_CORRUPT ? 0 : err;
    *(uint64_t *)founding = control.founding;
    return 1;
}

int group_store_founding(const char *data_dir, uint64_t *founding)
{
    int found = visit_replicas(data_dir, read_founding, founding);

    return found > 0 ? 0 : found < 0 ? found : -ERR_NOTFOUND;
}

static int renew_voter(const char *dir, void *unused)
{
    int err = file_replace(dir, "renew", slice_str(""));

    (void)unused;
    return err == -ERR_NOTFOUND ? 0 : err;
}

int group_store_renew_voters(const char *data_dir)
{
    return visit_replicas(data_dir, renew_voter, NULL);
}

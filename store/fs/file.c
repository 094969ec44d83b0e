/* File calls of the storage engine. Used by the worker's three threads and by tools of recovery;
 * keeps no state. */
#include "store/fs/file.h"

#include "base/check.h"
#include "base/err.h"
#include "store/fs/outage.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

int file_write_at(int fd, const void *data, size_t len, uint64_t offset)
{
    const uint8_t *p = data;

    while (len > 0) {
        ssize_t n = pwrite(fd, p, len, (off_t)offset);

        if (n < 0 && errno == EINTR)
            continue;
        if (n < 0)
            return err_from_errno(errno);
        if (n == 0)
            return -ERR_IO;
        p += n;
        len -= (size_t)n;
        offset += (uint64_t)n;
    }
    return 0;
}

int file_open_to_read(const char *path)
{
    bool has_retried = false;
    int fd;

    do
        fd = open(path, O_RDONLY | O_CLOEXEC);
    while (fd < 0 && outage_should_retry(&has_retried));
    return fd;
}

int file_read_at(int fd, void *data, size_t len, uint64_t offset, size_t *got)
{
    bool has_retried = false;
    uint8_t *p = data;

    *got = 0;
    while (*got < len) {
        ssize_t n = pread(fd, p + *got, len - *got, (off_t)(offset + *got));

        if (n < 0 && (errno == EINTR || outage_should_retry(&has_retried)))
            continue;
        if (n < 0)
            return err_from_errno(errno);
        if (n == 0)
            break;
        *got += (size_t)n;
    }
    return 0;
}

int file_sync(int fd)
{
    return fdatasync(fd) == 0 ? 0 : err_from_errno(errno);
}

void file_write_out(int fd, uint64_t offset, uint64_t len)
{
    sync_file_range(fd, (off_t)offset, (off_t)len,
                    SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER);
}

static int sync_by(const char *path, int (*sync)(int fd))
{
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    int err = 0;

    if (fd < 0)
        return err_from_errno(errno);
    if (sync(fd) != 0)
        err = err_from_errno(errno);
    close(fd);
    return err;
}

int file_sync_dir(const char *path)
{
    return sync_by(path, fsync);
}

int file_sync_all(const char *path)
{
    return sync_by(path, syncfs);
}

int file_make_dir(const char *path)
{
    char parent[FILE_PATH];
    char *slash;

    if (mkdir(path, 0700) != 0)
        return errno == EEXIST ? 0 : err_from_errno(errno);
    file_path(parent, "%s", path);
    slash = strrchr(parent, '/');
    if (slash == NULL || slash == parent)
        return 0;
    *slash = 0;
    return file_sync_dir(parent);
}

static void temporary_path(char *out, const char *dir, const char *name)
{
    file_path(out, "%s/%s" FILE_STAGED, dir, name);
}

int file_begin(const char *dir, const char *name, int *fd)
{
    char temporary[FILE_PATH];

    temporary_path(temporary, dir, name);
    *fd = open(temporary, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    return *fd < 0 ? err_from_errno(errno) : 0;
}

int file_stage(const char *dir, const char *name, struct slice content)
{
    int fd, err = file_begin(dir, name, &fd);

    if (err == 0) {
        err = file_write_at(fd, content.data, content.len, 0);
        close(fd);
    }
    return err;
}

int file_take(const char *dir, const char *name)
{
    char temporary[FILE_PATH], final[FILE_PATH];

    temporary_path(temporary, dir, name);
    file_path(final, "%s/%s", dir, name);
    return rename(temporary, final) == 0 ? 0 : err_from_errno(errno);
}

int file_finish(const char *dir, const char *name, int fd, struct slice content)
{
    char temporary[FILE_PATH];
    int err;

    temporary_path(temporary, dir, name);
    err = file_write_at(fd, content.data, content.len, 0);
    if (err == 0)
        err = file_sync(fd);
    close(fd);
    if (err == 0)
        err = file_take(dir, name);
    if (err == 0)
        err = file_sync_dir(dir);
    if (err != 0)
        unlink(temporary);
    return err;
}

int file_replace(const char *dir, const char *name, struct slice content)
{
    int fd, err = file_begin(dir, name, &fd);

    return err == 0 ? file_finish(dir, name, fd, content) : err;
}

int file_load(const char *path, void *data, size_t size, size_t *got)
{
    int fd = file_open_to_read(path);
    struct stat st;
    int err;

    if (fd < 0)
        return errno == ENOENT ? -ERR_NOTFOUND : err_from_errno(errno);
    err = file_read_at(fd, data, size, 0, got);
    if (err == 0 && fstat(fd, &st) == 0 && (uint64_t)st.st_size > size)
        err = -ERR_LIMIT;
    close(fd);
    return err;
}

bool file_list_next(struct file_list *l)
{
    const struct dirent *entry;

    if (l->dir == NULL && (l->dir = opendir(l->folder)) == NULL) {
        l->err = errno == ENOENT ? 0 : err_from_errno(errno);
        return false;
    }
    for (errno = 0; l->err == 0 && (entry = readdir(l->dir)) != NULL; errno = 0) {
        l->name = entry->d_name;
        if (strcmp(l->name, ".") == 0 || strcmp(l->name, "..") == 0 ||
            (l->numbered && l->name[strspn(l->name, "0123456789")] != 0))
            continue;
        file_path(l->path, "%s/%s", l->folder, l->name);
        return true;
    }
    if (l->err == 0 && errno != 0)
        l->err = err_from_errno(errno);
    closedir(l->dir);
    l->dir = NULL;
    return false;
}

static int remove_files_and_dir(const char *path)
{
    DIR *dir = opendir(path);
    struct dirent *entry;

    if (dir == NULL)
        return errno == ENOENT ? 0 : err_from_errno(errno);
    while ((entry = readdir(dir)) != NULL)
        if (strcmp(entry->d_name, ".") != 0 && strcmp(entry->d_name, "..") != 0)
            unlinkat(dirfd(dir), entry->d_name, 0);
    closedir(dir);
    return rmdir(path) == 0 ? 0 : err_from_errno(errno);
}

int file_remove_dir(const char *path)
{
    char copy[FILE_PATH + sizeof FILE_COPY_FOLDER];

    if (snprintf(copy, sizeof copy, "%s/" FILE_COPY_FOLDER, path) < (int)sizeof copy)
        remove_files_and_dir(copy);
    return remove_files_and_dir(path);
}

bool file_exists(const char *path)
{
    bool has_retried = false;

    while (access(path, F_OK) != 0)
        if (!outage_should_retry(&has_retried))
            return false;
    return true;
}

int file_find(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 ? 0 : err_from_errno(errno);
}

int file_identity(int fd, const char *path, uint64_t *inode, uint64_t *birth_ns)
{
    struct statx sx;

    if (statx(fd, path, AT_EMPTY_PATH, STATX_INO | STATX_BTIME, &sx) != 0)
        return -ERR_IO;
    *inode = sx.stx_ino;
    *birth_ns = 0;
    if (sx.stx_mask & STATX_BTIME)
        *birth_ns = (uint64_t)sx.stx_btime.tv_sec * 1000000000u + sx.stx_btime.tv_nsec;
    return 0;
}

struct file_space file_disk_space(const char *path)
{
    struct statvfs fs;

    if (statvfs(path, &fs) != 0 || fs.f_blocks == 0)
        return (struct file_space){FILE_SPACE_UNKNOWN, FILE_SPACE_UNKNOWN};
    return (struct file_space){(uint64_t)fs.f_blocks * fs.f_frsize,
                               (uint64_t)fs.f_bavail * fs.f_frsize};
}

uint64_t file_size(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 ? (uint64_t)st.st_size : 0;
}

void file_path(char *out, const char *format, ...)
{
    va_list args;
    int n;

    va_start(args, format);
    n = vsnprintf(out, FILE_PATH, format, args);
    va_end(args);
    ASSERT(n > 0 && n < FILE_PATH);
}

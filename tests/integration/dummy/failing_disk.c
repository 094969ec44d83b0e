/* To be preloaded: makes the disk of a node fail. The fault is a file in the directory DISK_FAULTS:
 *
 *   full   Every write, sync and file creation in a data directory fails with ENOSPC, overwrites included, as on a full
 *          copy-on-write file system.
 *   sync   The next sync of a journal segment fails with EIO, and its unsynced records are lost. The process cannot
 *          create files in the data directory afterwards. The file is removed when that happens. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

enum { PATH = 1024, REPLICATION_US = 300000 };

static _Atomic off_t unsynced_from, unsynced_to;
static _Atomic bool broken;

static const char *fault_path(const char *fault, char out[PATH])
{
    snprintf(out, PATH, "%s/%s", getenv("DISK_FAULTS"), fault);
    return out;
}

static bool is_on(const char *fault)
{
    char path[PATH];
    int saved = errno;
    bool on = access(fault_path(fault, path), F_OK) == 0;

    errno = saved;
    return on;
}

static bool path_has(int fd, const char *part)
{
    char link[64], path[PATH] = {0};

    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && strstr(path, part) != NULL;
}

static bool is_full(int fd)
{
    if (!is_on("full") || !path_has(fd, "/data/"))
        return false;
    errno = ENOSPC;
    return true;
}

int open(const char *path, int flags, ...)
{
    va_list args;

    va_start(args, flags);
    unsigned mode = flags & O_CREAT ? va_arg(args, unsigned) : 0;

    va_end(args);
    if (flags & O_CREAT && strstr(path, "/data/") != NULL && access(path, F_OK) != 0 &&
        (broken || is_on("full"))) {
        errno = broken ? EIO : ENOSPC;
        return -1;
    }
    return (int)syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}

ssize_t pwrite(int fd, const void *data, size_t len, off_t offset)
{
    if (is_full(fd))
        return -1;
    if (offset > 0 && is_on("sync") && path_has(fd, ".wal")) {
        if (unsynced_to == 0)
            unsynced_from = offset;
        unsynced_to = offset + (off_t)len;
    }
    return syscall(SYS_pwrite64, fd, data, len, offset);
}

ssize_t write(int fd, const void *data, size_t len)
{
    return is_full(fd) ? -1 : syscall(SYS_write, fd, data, len);
}

ssize_t writev(int fd, const struct iovec *parts, int count)
{
    return is_full(fd) ? -1 : syscall(SYS_writev, fd, parts, count);
}

int fallocate(int fd, int mode, off_t offset, off_t len)
{
    return is_full(fd) ? -1 : (int)syscall(SYS_fallocate, fd, mode, offset, len);
}

int fsync(int fd)
{
    return is_full(fd) ? -1 : (int)syscall(SYS_fsync, fd);
}

int fdatasync(int fd)
{
    char path[PATH];

    if (is_full(fd))
        return -1;
    if (unsynced_to == 0 || !path_has(fd, ".wal"))
        return (int)syscall(SYS_fdatasync, fd);
    usleep(REPLICATION_US); /* the other replicas receive the write meanwhile */
    unlink(fault_path("sync", path));
    syscall(SYS_fallocate, fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, (off_t)unsynced_from,
            unsynced_to - unsynced_from);
    broken = true;
    errno = EIO;
    return -1;
}

/* Replaces the system calls that take or free disk space, so that a test can fill the disk. */
#ifndef CLOCKWISE_TESTS_UNIT_KIT_FULL_DISK_KIT_H
#define CLOCKWISE_TESTS_UNIT_KIT_FULL_DISK_KIT_H

#include "tests/unit/kit/store_kit.h"

#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/vfs.h>

static _Atomic bool full;
static _Atomic bool no_commits; /* nothing can be written to the files of vnodes */
static _Atomic long crumbs;     /* bytes that a full disk still takes */
static _Atomic bool no_syncs;   /* they wait */
static _Atomic bool gives_back; /* what is cut off a file is room for others */
static _Atomic bool tells;      /* the disk says how much it still takes; of a quota it would not */

static bool is_data_file(int fd)
{
    char name[64], path[FILE_PATH];
    ssize_t n;

    snprintf(name, sizeof name, "/proc/self/fd/%d", fd);
    n = readlink(name, path, sizeof path);
    return n > 9 && memcmp(path + n - 9, "/data.mdb", 9) == 0;
}

/* Bytes of a range of a file that have no place on the disk yet. What a data file is to grow into is a hole at its
 * end. */
static long growth_of(int fd, off_t offset, off_t end)
{
    off_t was = lseek(fd, 0, SEEK_CUR), hole, data;
    long growth = 0;
    struct stat st;

    if (fstat(fd, &st) != 0)
        return 0;
    if (!is_data_file(fd))
        return end > st.st_size ? (long)(end - st.st_size) : 0;
    for (; offset < end; offset = data) {
        hole = offset < st.st_size ? lseek(fd, offset, SEEK_HOLE) : offset;
        data = hole < st.st_size ? lseek(fd, hole, SEEK_DATA) : end;
        if (data < 0 || data > end)
            data = end;
        growth += hole < data ? (long)(data - hole) : 0;
    }
    lseek(fd, was, SEEK_SET);
    return growth;
}

/* How many bytes of a write find room. Like a real disk, it takes the beginning of what does not fit
 * as a whole. */
static ssize_t room_for(int fd, off_t offset, size_t len)
{
    long growth;

    if (no_commits && is_data_file(fd)) {
        errno = ENOSPC;
        return -1;
    }
    growth = full ? growth_of(fd, offset, offset + (off_t)len) : 0;
    if (growth <= crumbs) {
        crumbs -= growth;
        return (ssize_t)len;
    }
    len -= (size_t)(growth - crumbs);
    crumbs = 0;
    if ((ssize_t)len > 0)
        return (ssize_t)len;
    errno = ENOSPC;
    return -1;
}

int fdatasync(int fd)
{
    while (no_syncs)
        usleep(1000);
    return (int)syscall(SYS_fdatasync, fd);
}

ssize_t pwrite(int fd, const void *data, size_t len, off_t offset)
{
    ssize_t room = room_for(fd, offset, len);

    return room < 0 ? -1 : syscall(SYS_pwrite64, fd, data, (size_t)room, offset);
}

ssize_t writev(int fd, const struct iovec *parts, int count)
{
    off_t offset = lseek(fd, 0, SEEK_CUR);
    size_t len = 0;
    ssize_t room, done = 0;

    for (int i = 0; i < count; i++)
        len += parts[i].iov_len;
    room = room_for(fd, offset, len);
    if (room == (ssize_t)len)
        return syscall(SYS_writev, fd, parts, count);
    for (int i = 0; i < count && done < room; i++) {
        size_t left = (size_t)(room - done);
        size_t n = parts[i].iov_len < left ? parts[i].iov_len : left;

        done += syscall(SYS_write, fd, parts[i].iov_base, n);
    }
    return room < 0 ? -1 : done;
}

int fallocate(int fd, int mode, off_t offset, off_t len)
{
    struct stat st;
    off_t growth = full && fstat(fd, &st) == 0 ? offset + len - st.st_size : 0;

    if (gives_back && mode & FALLOC_FL_PUNCH_HOLE)
        crumbs += len - growth_of(fd, offset, offset + len);
    if (growth > crumbs) {
        errno = ENOSPC;
        return -1;
    }
    if (growth > 0 && mode == 0)
        crumbs -= growth;
    return (int)syscall(SYS_fallocate, fd, mode, offset, len);
}

int truncate(const char *path, off_t size)
{
    struct stat st;

    if (gives_back && stat(path, &st) == 0 && st.st_size > size)
        crumbs += st.st_size - size;
    return (int)syscall(SYS_truncate, path, size);
}

int unlink(const char *path)
{
    struct stat st;

    if (gives_back && stat(path, &st) == 0)
        crumbs += st.st_blocks * 512 < st.st_size ? st.st_blocks * 512 : st.st_size;
    return (int)syscall(SYS_unlink, path);
}

int statvfs(const char *path, struct statvfs *out)
{
    struct statfs real;
    int rc = (int)syscall(SYS_statfs, path, &real);

    memset(out, 0, sizeof *out);
    out->f_frsize = 512;
    out->f_blocks = real.f_blocks;
    out->f_bavail =
        tells ? (fsblkcnt_t)crumbs / 512 : real.f_bavail * (fsblkcnt_t)real.f_frsize / 512;
    return rc;
}

#endif

/* Segment files of the journal. See segment.h. */
#include "store/journal/journal_file.h"

#include "base/err.h"
#include "base/rand.h"
#include "store/fs/file.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <linux/magic.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <unistd.h>

enum {
    PART = 128 << 10,  /* bytes given to the disk at a time: others' syncs queue behind that */
    PAUSE_US = 1500,   /* after each, where nobody waits: 70 MB/s */
    FREED = 512 << 10, /* bytes given back at a time */
    AMPLE = 16,        /* segments that there is room for */
};

static const uint8_t zeros[64 << 10];

void journal_file_path(char *out, const char *dir, uint64_t sequence)
{
    file_path(out, "%s/%012" PRIu64 ".wal", dir, sequence);
}

static void pause_at(const struct journal_leisure *leisure)
{
    if (leisure != NULL && !leisure->is_over(leisure->arg))
        usleep(PAUSE_US);
}

/* A file with all its blocks; what they hold is unknown. */
static int allocate(const char *path, uint64_t size, int *out)
{
    int err = 0, fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);

    if (fd < 0)
        return err_from_errno(errno);
    if (file_size(path) > size && ftruncate(fd, (off_t)size) != 0)
        err = err_from_errno(errno);
    if (err == 0 && fallocate(fd, 0, 0, (off_t)size) != 0 && errno != EOPNOTSUPP)
        err = err_from_errno(errno);
    if (err != 0) {
        close(fd);
        unlink(path);
        return err;
    }
    *out = fd;
    return 0;
}

/* Allocated first, so that a full disk shows before anything is written. Writing zeros then makes every
 * block a written one, so that a later sync of records has no metadata to write: it halves the time of the
 * sync. */
static int make_blocks(const char *path, uint64_t size, const struct journal_leisure *leisure,
                       int *out)
{
    int fd, err = allocate(path, size, &fd);

    if (err != 0)
        return err;
    for (uint64_t at = 0; err == 0 && at < size; at += sizeof zeros) {
        err = file_write_at(fd, zeros, size - at < sizeof zeros ? size - at : sizeof zeros, at);
        if (err == 0 && at % PART == PART - sizeof zeros) {
            file_write_out(fd, at + sizeof zeros - PART, PART);
            pause_at(leisure);
        }
    }
    if (err == 0 && fsync(fd) != 0)
        err = err_from_errno(errno);
    if (err != 0) {
        close(fd);
        unlink(path);
        return err;
    }
    *out = fd;
    return 0;
}

int journal_file_stamp(const struct journal_file *s, uint32_t worker, uint64_t first_lsn)
{
    uint8_t page[FILE_PAGE] = {0};
    struct journal_header h = {
        .magic = JOURNAL_MAGIC,
        .version = s->has_pages ? JOURNAL_VERSION_PAGES : JOURNAL_VERSION,
        .worker = worker,
        .sequence = s->sequence,
        .nonce = s->nonce,
        .size = s->size,
        .first_lsn = first_lsn,
    };

    h.checksum = journal_header_checksum(&h);
    memcpy(page, &h, sizeof h);
    /* A segment that is about to be written to holds nothing yet, and a whole page need not be read first.
     * One that is being recycled may still be found under its old name: its records stay. */
    bool whole = first_lsn != 0 && s->offset == JOURNAL_HEADER && s->size >= sizeof page;
    return file_write_at(s->fd, page, whole ? sizeof page : sizeof h, 0);
}

/* Header first, then the name: a file whose header and name disagree is nobody's segment. */
static int begin_segment(struct journal_file *s, const char *dir, uint32_t worker, const char *from)
{
    char path[FILE_PATH];
    int err;

    journal_file_path(path, dir, s->sequence);
    err = journal_file_stamp(s, worker, 0);
    if (err == 0)
        err = file_sync(s->fd);
    if (err == 0 && rename(from, path) != 0)
        err = err_from_errno(errno);
    if (err == 0)
        err = file_sync_dir(dir);
    return err;
}

static void describe(struct journal_file *s, int fd, uint64_t sequence, uint64_t size)
{
    *s = (struct journal_file){
        .fd = fd,
        .sequence = sequence,
        .nonce = rand_id(),
        .size = size,
        .offset = JOURNAL_HEADER,
    };
}

static void temporary_path(char *out, const char *dir)
{
    file_path(out, "%s/new.tmp", dir);
}

/* On a tmpfs taking room is taking pages, one by one: 40 ms for a segment, in which no write is acknowledged. */
static bool is_ample_memory(const char *dir, uint64_t size)
{
    struct statfs kind;

    return statfs(dir, &kind) == 0 && kind.f_type == TMPFS_MAGIC &&
           file_disk_space(dir).free_bytes / AMPLE >= size;
}

int journal_file_claim(const char *dir, uint64_t size)
{
    char temporary[FILE_PATH];
    int fd, err;

    if (is_ample_memory(dir, size))
        return -ERR_AGAIN;
    temporary_path(temporary, dir);
    err = allocate(temporary, size, &fd);
    if (err == 0)
        close(fd);
    return err;
}

void journal_file_unclaim(const char *dir)
{
    char temporary[FILE_PATH];

    temporary_path(temporary, dir);
    unlink(temporary);
}

int journal_file_create(struct journal_file *out, const char *dir, uint32_t worker,
                        uint64_t sequence, uint64_t size, const struct journal_leisure *leisure)
{
    char temporary[FILE_PATH];
    int fd, err;

    temporary_path(temporary, dir);
    err = make_blocks(temporary, size, leisure, &fd);
    if (err != 0)
        return err;
    describe(out, fd, sequence, size);
    err = begin_segment(out, dir, worker, temporary);
    if (err != 0) {
        journal_file_close(out);
        unlink(temporary);
    }
    return err;
}

int journal_file_recycle(struct journal_file *out, const char *dir, uint32_t worker,
                         const char *old_path, uint64_t sequence, uint64_t size)
{
    int fd = open(old_path, O_RDWR | O_CLOEXEC);
    int err;

    if (fd < 0)
        return err_from_errno(errno);
    describe(out, fd, sequence, size);
    err = begin_segment(out, dir, worker, old_path);
    if (err != 0)
        journal_file_close(out);
    return err;
}

int journal_file_reserve(const char *dir, const char *path, uint64_t size,
                         const struct journal_leisure *leisure)
{
    int fd, err = make_blocks(path, size, leisure, &fd);

    if (err != 0)
        return err;
    close(fd);
    return file_sync_dir(dir);
}

bool journal_file_is_writable(const char *path)
{
    int fd = open(path, O_RDWR | O_CLOEXEC);

    if (fd < 0)
        return false;
    bool writable = file_write_at(fd, zeros, FILE_PAGE, 0) == 0 && file_sync(fd) == 0;

    close(fd);
    return writable;
}

int journal_file_sync(const char *dir, uint64_t sequence)
{
    char path[FILE_PATH];
    int fd, err;

    journal_file_path(path, dir, sequence);
    fd = open(path, O_RDWR | O_CLOEXEC);
    if (fd < 0)
        return err_from_errno(errno);
    err = file_sync(fd);
    close(fd);
    return err;
}

int journal_file_rewrite(const char *dir, uint64_t sequence, uint64_t bytes)
{
    uint8_t part[sizeof zeros];
    char path[FILE_PATH];
    size_t got = 1;
    int fd, err = 0;

    journal_file_path(path, dir, sequence);
    fd = open(path, O_RDWR | O_CLOEXEC);
    if (fd < 0)
        return err_from_errno(errno);
    for (uint64_t at = 0; err == 0 && at < bytes && got > 0; at += got) {
        err = file_read_at(fd, part, sizeof part, at, &got);
        if (err == 0)
            err = file_write_at(fd, part, got, at);
    }
    if (err == 0)
        err = file_sync(fd);
    close(fd);
    return err;
}

/* The name goes first: under it, a file that is cut short would count as damaged. One that has another name, in a backup
 * made of links, is left as it is. */
void journal_file_remove(const char *dir, uint64_t sequence, const struct journal_leisure *leisure)
{
    char path[FILE_PATH];
    struct stat st;

    journal_file_path(path, dir, sequence);
    int fd = open(path, O_RDWR | O_CLOEXEC);

    unlink(path);
    if (file_sync_dir(dir) == 0 && fd >= 0 && fstat(fd, &st) == 0 && st.st_nlink == 0)
        for (off_t size = st.st_size - FREED; size > 0 && ftruncate(fd, size) == 0; size -= FREED)
            pause_at(leisure);
    if (fd >= 0)
        close(fd);
}

void journal_file_close(struct journal_file *s)
{
    if (s->fd >= 0)
        close(s->fd);
    s->fd = -1;
}

/* A look at the meta pages of LMDB's data file, which have no checksum: a bit that flips there makes LMDB
 * divide by zero or read beyond the end of the file. And at its lock file, which may have no place on the disk, or
 * something else in it. Runs where an environment is opened. */
#include "store/lmdb/lmdb_file.h"

#include "base/cpu.h"
#include "base/err.h"
#include "store/fs/file.h"
#include "store/lmdb/lmdb_page.h"
#include "store/lmdb/lmdb_salvage.h"
#include "store/lmdb/lmdb_tree.h"

#include <errno.h>
#include <fcntl.h>
#include <stddef.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

/* Of a meta page, and at the beginning of a lock file. */
#define MAGIC 0xBEEFC0DEu

enum { PAGE_LEAST = 512, PAGE_MOST = 65536 };

enum {
    PRELOAD_MAX = 4 << 20, /* in one call */
    AHEAD_SHARE = 4,       /* of the file: so far ahead of it is prepared what it grows into, */
    AHEAD_MIN = 512 << 10, /* ... but at least so far, */
    AHEAD_MAX = 2 << 20,   /* ... and at most, */
    AHEAD_STEP = 128 << 10 /* ... in steps of which the kernel leaves nothing out */
};

enum {
    DATA_VERSION = 1,
    META = 8,          /* the kind of a meta page */
    KIND_AT = 10,      /* in a page header */
    HEADER_LEAST = 12, /* 32-bit LMDB 0.9; LMDB 1.0 has 24 bytes */
    HEADER_MOST = 32,
};

/* The beginning of a meta page, in the byte order of the machine: page header, magic, format, then the
 * two trees of the environment (the page size stands in the first), newest page, transaction. */
struct meta_page {
    uint8_t header[16];
    uint32_t magic, version;
    uint64_t address, map_bytes;
    uint32_t page_bytes;
    uint8_t trees[92];
    uint64_t last_page, txn;
};
static_assert(offsetof(struct meta_page, page_bytes) == 40, "LMDB's meta page");
static_assert(offsetof(struct meta_page, last_page) == 136, "LMDB's meta page");

/* What the start of a meta page says about the format of its file. */
struct signature {
    size_t header_bytes; /* where the magic number is; 0: nowhere */
    uint32_t version;
    uint16_t kind; /* meaningful in our format only */
};

static struct signature signature_at(int fd, uint64_t offset)
{
    uint8_t bytes[HEADER_MOST + 8];
    size_t got;

    if (file_read_at(fd, bytes, sizeof bytes, offset, &got) != 0 || got < sizeof bytes)
        return (struct signature){0};
    for (size_t at = HEADER_LEAST; at <= HEADER_MOST; at += 4)
        if (load32(bytes + at) == MAGIC)
            return (struct signature){at, load32(bytes + at + 4), load16(bytes + KIND_AT)};
    return (struct signature){0};
}

static enum lmdb_format format_of(int fd)
{
    struct signature first = signature_at(fd, 0), second = {0};

    /* Other formats keep the page size elsewhere, so try each size. Most files have 4 KiB pages. */
    if (first.header_bytes != 0)
        second = signature_at(fd, FILE_PAGE);
    for (uint64_t size = PAGE_LEAST;
         first.header_bytes != 0 && second.header_bytes == 0 && size <= PAGE_MOST; size *= 2)
        second = signature_at(fd, size);
    if (first.header_bytes == 0 || first.header_bytes != second.header_bytes ||
        first.version != second.version)
        return LMDB_FORMAT_UNKNOWN;
    if (first.header_bytes != HEADER || first.version != DATA_VERSION)
        return LMDB_FORMAT_OTHER;
    return first.kind & second.kind & META ? LMDB_FORMAT_OURS : LMDB_FORMAT_UNKNOWN;
}

enum lmdb_format lmdb_file_format(const char *folder)
{
    char path[FILE_PATH];

    file_path(path, "%s/data.mdb", folder);
    int fd = file_open_to_read(path);

    if (fd < 0)
        return LMDB_FORMAT_UNKNOWN;
    enum lmdb_format format = format_of(fd);

    close(fd);
    return format;
}

static int check_metas(int fd, bool live)
{
    struct meta_page meta[2];
    struct stat st;
    size_t got;
    int err = file_read_at(fd, &meta[0], sizeof meta[0], 0, &got);

    if (err != 0)
        return err;
    if (got < sizeof meta[0])
        return got == 0 ? 0 : -ERR_CORRUPT;
    if (meta[0].magic != MAGIC)
        return 0;
    if (meta[0].page_bytes < PAGE_LEAST || meta[0].page_bytes > PAGE_MOST)
        return -ERR_CORRUPT;
    err = file_read_at(fd, &meta[1], sizeof meta[1], meta[0].page_bytes, &got);
    if (err != 0)
        return err;
    if (got < sizeof meta[1] || meta[1].page_bytes != meta[0].page_bytes ||
        (!live && lmdb_salvage_misleads(fd)))
        return -ERR_CORRUPT;
    const struct meta_page *newest = &meta[meta[1].txn > meta[0].txn];
    if (fstat(fd, &st) != 0)
        return err_from_errno(errno);
    uint64_t pages = (uint64_t)st.st_size / newest->page_bytes;

    if (newest->last_page < pages)
        return 0;
    if (newest->last_page >= pages + LMDB_TREE_UNWRITTEN)
        return -ERR_CORRUPT;
    return live ? 0 : lmdb_tree_check(fd, newest->txn);
}

int lmdb_file_check(const char *folder, bool live)
{
    char path[FILE_PATH];
    int fd, err;

    file_path(path, "%s/data.mdb", folder);
    fd = file_open_to_read(path);
    if (fd < 0) {
        err = errno == ENOENT ? 0 : err_from_errno(errno);
        return errno == ENOTDIR || errno == ELOOP || errno == EIO ? -ERR_CORRUPT : err;
    }
    err = format_of(fd) == LMDB_FORMAT_OTHER ? -ERR_VERSION : check_metas(fd, live);
    close(fd);
    return err == -ERR_IO ? -ERR_CORRUPT : err; /* a bad block, or no file at all */
}

/* LMDB 0.9 has no setting for the page size, but it adopts that of an existing file. */
int lmdb_file_create(const char *folder)
{
    enum { INTEGER_KEYS = 8, FREE_ROOT_AT = 36, MAIN_ROOT_AT = 84 };
    struct meta_page meta = {.header[KIND_AT] = META,
                             .magic = MAGIC,
                             .version = DATA_VERSION,
                             .page_bytes = FILE_PAGE,
                             .trees = {INTEGER_KEYS},
                             .last_page = 1};
    uint8_t pages[2][FILE_PAGE] = {0};
    char path[FILE_PATH];

    if (sysconf(_SC_PAGESIZE) == FILE_PAGE)
        return 0;
    memset(meta.trees + FREE_ROOT_AT, 0xff, sizeof(uint64_t)); /* an empty tree has no root */
    memset(meta.trees + MAIN_ROOT_AT, 0xff, sizeof(uint64_t));
    for (uint8_t number = 0; number < 2; number++) {
        meta.header[0] = number;
        memcpy(pages[number], &meta, sizeof meta);
    }
    file_path(path, "%s/data.mdb", folder);
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);

    if (fd < 0)
        return errno == EEXIST ? 0 : err_from_errno(errno);
    int err = file_write_at(fd, pages, sizeof pages, 0);

    close(fd);
    if (err != 0)
        unlink(path);
    return err;
}

/* On a copy-on-write file system, a block that exists needs room as well. Only the magic number is safe to write while
 * other processes use the lock file. */
static int try_overwrite(const char *path)
{
    uint32_t magic = 0;
    size_t got;
    int err = 0, fd = open(path, O_RDWR | O_CLOEXEC);

    if (fd < 0)
        return 0;
    if (file_read_at(fd, &magic, sizeof magic, 0, &got) == 0 && magic == MAGIC)
        err = file_write_at(fd, &magic, sizeof magic, 0);
    close(fd);
    return err == -ERR_DISKFULL ? err : 0;
}

int lmdb_file_place_lock(const char *folder)
{
    char path[FILE_PATH];
    struct stat st;
    int rc;

    file_path(path, "%s/lock.mdb", folder);
    if (stat(path, &st) == 0 && st.st_blocks > 0)
        return try_overwrite(path); /* fallocate() would wait for the file system's journal */
    int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);

    if (fd < 0)
        return err_from_errno(errno) == -ERR_DISKFULL ? -ERR_DISKFULL : 0;
    do /* the first page has room for more readers than there are; LMDB chooses the size */
        rc = fallocate(fd, FALLOC_FL_KEEP_SIZE, 0, FILE_PAGE) == 0 ? 0 : err_from_errno(errno);
    while (rc != 0 && errno == EINTR);
    close(fd);
    return rc == -ERR_DISKFULL ? rc : 0; /* some file systems cannot */
}

uint64_t lmdb_file_bytes(const char *folder)
{
    char path[FILE_PATH];

    file_path(path, "%s/data.mdb", folder);
    return file_size(path);
}

void lmdb_file_remove_lock(const char *folder)
{
    char path[FILE_PATH];

    file_path(path, "%s/lock.mdb", folder);
    unlink(path); /* if it cannot be removed, LMDB says what is wrong with it */
}

/* A commit's number selects its meta page by its lowest bit, so both numbers rise by the same even amount. The
 * list of free pages keeps its lower numbers, which only makes those pages older. */
static int raise_commits(int fd, uint64_t least)
{
    struct meta_page meta = {0};
    int err = 0;

    for (uint64_t page = 0, at = 0; err == 0 && page < 2; page++, at = meta.page_bytes) {
        size_t got = 0;

        err = file_read_at(fd, &meta, sizeof meta, at, &got);
        if (err == 0 && (got < sizeof meta || meta.magic != MAGIC))
            err = -ERR_CORRUPT;
        meta.txn += least + least % 2;
        if (err == 0)
            err = file_write_at(fd, &meta, sizeof meta, at);
    }
    return err != 0 ? err : file_sync(fd);
}

int lmdb_file_raise_commits(const char *folder, uint64_t least)
{
    char path[FILE_PATH];

    file_path(path, "%s/data.mdb", folder);
    int fd = open(path, O_RDWR | O_CLOEXEC);

    if (fd < 0)
        return err_from_errno(errno);
    int err = raise_commits(fd, least);

    close(fd);
    return err;
}

int lmdb_file_erase_failed_commit(int fd, uint64_t txn)
{
    const size_t from = offsetof(struct meta_page, page_bytes),
                 to = offsetof(struct meta_page, txn);
    struct meta_page meta[2] = {0};
    size_t got = 0;
    int err = file_read_at(fd, &meta[0], sizeof meta[0], 0, &got);

    if (err == 0)
        err = file_read_at(fd, &meta[1], sizeof meta[1], meta[0].page_bytes, &got);
    const struct meta_page *failed = &meta[txn % 2], *last = &meta[1 - txn % 2];

    /* If LMDB could not restore the old number either, the commit may stand. */
    if (err != 0 || last->txn + 1 != txn || failed->txn + 2 != txn)
        return err;
    return file_write_at(fd, (const uint8_t *)last + from, to - from,
                         txn % 2 * last->page_bytes + from);
}

bool lmdb_file_has_size_limit(void)
{
    struct rlimit limit;

    return getrlimit(RLIMIT_FSIZE, &limit) == 0 && limit.rlim_cur != RLIM_INFINITY;
}

/* The kernel keeps what is written in one piece in one piece of its page cache, and a later change of a single page
 * there costs more the larger that is. So the pages that the file will grow into are in the cache before, one by one:
 * a hole at its end that takes no room on the disk is read. */
void lmdb_file_prepare_growth(int fd, uint64_t used, uint64_t *prepared)
{
    uint64_t ahead = used / AHEAD_SHARE;
    struct stat st;

    ahead = ahead < AHEAD_MIN ? AHEAD_MIN : ahead > AHEAD_MAX ? AHEAD_MAX : ahead;
    if (*prepared >= used + ahead / 2 || fstat(fd, &st) != 0)
        return;
    if (*prepared < (uint64_t)st.st_size)
        *prepared = (uint64_t)st.st_size;
    if (*prepared >= used + ahead || ftruncate(fd, (off_t)(used + ahead)) != 0)
        return;
    for (uint64_t at = *prepared; at < used + ahead; at += AHEAD_STEP) {
        readahead(fd, (off_t)at, AHEAD_STEP);
        cpu_give_way();
    }
    *prepared = used + ahead;
}

void lmdb_file_preload(int fd, uint8_t *map, uint64_t *at, uint64_t end)
{
    uint64_t stop = *at + PRELOAD_MAX;

    while (*at < end && *at < stop) {
        size_t bytes = end - *at < AHEAD_STEP ? end - *at : AHEAD_STEP;
        size_t unaligned = *at % (size_t)getpagesize();

        /* Faults would read page by page. What cannot be read is found by whoever needs it. */
        readahead(fd, (off_t)*at, bytes);
        madvise(map + *at - unaligned, bytes + unaligned, MADV_POPULATE_READ);
        *at += bytes;
        cpu_give_way();
    }
}

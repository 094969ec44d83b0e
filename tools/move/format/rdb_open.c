/* Turns an input into a file that can be read twice. A pipe or a gzipped file is copied into a spool file. */
#include "tools/move/format/rdb_file.h"

#include "base/err.h"
#include "base/paths.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>
#include <zlib.h>

#define CHUNK_BYTES (64u << 10)

int rdb_open_spool(const char *directory)
{
    char path[PATH_MAX];

    snprintf(path, sizeof path, "%s/clockwise-import-XXXXXX", directory);
    int fd = mkostemp(path, O_CLOEXEC);

    if (fd >= 0)
        unlink(path);
    return fd;
}

bool rdb_open_append(struct rdb_file *f, const char *directory, int *fd, struct slice bytes)
{
    bool works = *fd >= 0 || (*fd = rdb_open_spool(directory)) >= 0;

    works = works && paths_write_all(*fd, bytes) == 0;
    return works || rdb_input_fail(f, "cannot write a spool file in %s: %s; see --spool", directory,
                                   strerror(errno));
}

/* Anything else is refused by its first bytes, and need not fill the disk first. */
static bool may_be_data(struct slice start)
{
    return slice_has_prefix(start, slice_str("REDIS")) ||
           slice_has_prefix(start, slice_str("VALKEY")) ||
           slice_has_prefix(start, slice_str("*")) || slice_has_prefix(start, slice_str("#"));
}

/* zlib passes on what is not gzipped. It closes `fd`. */
static void spool(struct rdb_file *f, int fd, const char *directory)
{
    uint8_t chunk[CHUNK_BYTES];
    gzFile in = gzdopen(fd, "rb");
    int n, error;

    if (in == NULL) {
        rdb_input_fail(f, "%s", err_text(-ERR_NOMEM));
        close(fd);
        return;
    }
    while ((n = gzread(in, chunk, sizeof chunk)) > 0 &&
           rdb_open_append(f, directory, &f->fd, slice_of(chunk, (size_t)n))) {
        bool is_first = f->size == 0;

        f->at = f->size += (uint64_t)n;
        if (f->proceed != NULL && !f->proceed(f->proceed_arg))
            rdb_input_fail(f, "interrupted");
        if (f->failed || (is_first && !may_be_data(slice_of(chunk, (size_t)n))))
            break;
    }
    gzerror(in, &error);
    if (error == Z_ERRNO)
        rdb_input_fail(f, "unreadable at offset %" PRIu64 ": %s", f->size, strerror(errno));
    else if (error != Z_OK)
        rdb_input_fail(f, "its gzip stream is %s near offset %" PRIu64 " of the content",
                       error == Z_BUF_ERROR ? "truncated" : "damaged", f->size);
    gzclose(in);
    f->at = 0;
}

bool rdb_open(struct rdb_file *f, int fd, const char *directory)
{
    uint8_t magic[2] = {0};
    struct stat status;

    f->fd = -1;
    f->size = 0;
    if (fd < 0 || fstat(fd, &status) != 0) {
        rdb_input_fail(f, "%s", strerror(errno));
    } else if (!S_ISREG(status.st_mode) && !S_ISFIFO(status.st_mode) && !S_ISSOCK(status.st_mode)) {
        rdb_input_fail(f, "not a regular file or a pipe");
    } else if (S_ISREG(status.st_mode) && lseek(fd, 0, SEEK_CUR) == 0 &&
               pread(fd, magic, sizeof magic, 0) >= 0 &&
               memcmp(magic, "\x1f\x8b", sizeof magic) != 0) {
        f->fd = fd;
        f->size = (uint64_t)status.st_size;
        return true;
    } else {
        spool(f, fd, directory);
        return !f->failed;
    }
    if (fd >= 0)
        close(fd);
    return false;
}

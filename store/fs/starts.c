/* Start numbers. Runs in a worker when it opens its store. */
#include "store/fs/starts.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/varint.h"
#include "store/fs/file.h"
#include "store/fs/protocol_file.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/file.h>
#include <unistd.h>

enum { STARTS_BYTES = 16 };

static bool any_vnodes(const char *data_dir)
{
    struct file_list vnodes = {0};
    bool any = false;

    file_path(vnodes.folder, "%s/vnodes", data_dir);
    while (file_list_next(&vnodes))
        any |= vnodes.name[0] != '.' && strcmp(vnodes.name, PROTOCOL_FILE_GUARD) != 0;
    return any || vnodes.err != 0; /* after an error, there may be some */
}

static uint64_t last_taken(const char *data_dir, const uint8_t *bytes, size_t len)
{
    if (len == STARTS_BYTES && load_le64(bytes + 8) == hash64(bytes, 8))
        return load_le64(bytes);
    if (!any_vnodes(data_dir))
        return 0;
    log_error("%s/starts is missing or damaged: deriving the start number from the clock",
              data_dir);
    return clock_wall_ms() / 1000;
}

int starts_take(const char *data_dir, uint64_t *out)
{
    uint8_t bytes[STARTS_BYTES];
    char path[FILE_PATH];
    size_t got = 0;
    int err;

    file_path(path, "%s/starts", data_dir);
    int fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) {
        err = err_from_errno(errno);
        log_error("cannot open %s: %s", path, err_text(err));
        if (err ==
            -ERR_DISKFULL) /* it did not exist, or the file system refuses to open it for writing */
            *out = last_taken(data_dir, bytes,
                              file_load(path, bytes, sizeof bytes, &got) == 0 ? got : 0) +
                   1;
        return err;
    }
    while (flock(fd, LOCK_EX) != 0) {
        if (errno != EINTR) {
            err = err_from_errno(errno);
            goto out;
        }
    }
    err = file_read_at(fd, bytes, sizeof bytes, 0, &got);
    if (err == -ERR_IO)
        got = 0; /* a bad block: it counts as damaged */
    else if (err != 0)
        goto out;
    *out = last_taken(data_dir, bytes, got) + 1;
    store_le64(bytes, *out);
    store_le64(bytes + 8, hash64(bytes, 8));
    err = file_write_at(fd, bytes, sizeof bytes, 0);
    if (err == 0)
        err = file_sync(fd);
    if (err == 0 && got == 0)
        err = file_sync_dir(data_dir);
out:
    close(fd);
    return err;
}

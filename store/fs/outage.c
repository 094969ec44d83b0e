/* Tells an outage of the whole disk from damage. See outage.h. */
#include "store/fs/outage.h"

#include "base/log.h"
#include "store/fs/file.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

/* Two files that were written at different times, so that one bad sector is not an outage. */
static char probes[2][FILE_PATH];

bool outage_probe(const char *path)
{
    alignas(FILE_PAGE) uint8_t first_page[FILE_PAGE];
    int fd = open(path, O_RDONLY | O_DIRECT | O_CLOEXEC);

    if (fd < 0)
        return errno == EIO;
    bool fails = pread(fd, first_page, sizeof first_page, 0) < 0 && errno != EINVAL;

    close(fd);
    return fails;
}

void outage_watch(const char *data_dir)
{
    file_path(probes[0], "%s/node-id", data_dir);
    file_path(probes[1], "%s/starts", data_dir);
}

bool outage_is_in_progress(void)
{
    return probes[0][0] != 0 && outage_probe(probes[0]) && outage_probe(probes[1]);
}

bool outage_should_retry(bool *has_retried)
{
    if (probes[0][0] == 0 || errno != EIO)
        return false;
    if (!outage_is_in_progress()) {
        bool is_first = !*has_retried; /* a short outage may have ended before the probe */

        *has_retried = true;
        errno = EIO;
        return is_first;
    }
    log_error("all reads from the disk fail, even of %s: waiting for the disk to return",
              probes[0]);
    do
        sleep(1);
    while (outage_is_in_progress());
    *has_retried = false;
    return true;
}

/* LD_PRELOAD: a file system that reports other birth times. TEST_BIRTH is "none", or seconds to add. With
 * TEST_SAME_INODE, all files have one inode, as if a restore had reused the inodes of the files that it replaced. */
#define _GNU_SOURCE
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

int statx(int dir, const char *path, int flags, unsigned mask, struct statx *out)
{
    const char *birth = getenv("TEST_BIRTH");
    int rc = (int)syscall(SYS_statx, dir, path, flags, mask, out);

    if (rc != 0 || birth == NULL)
        return rc;
    if (strcmp(birth, "none") == 0) {
        out->stx_mask &= ~STATX_BTIME;
    } else {
        if ((out->stx_mask & STATX_BTIME) == 0)
            memset(&out->stx_btime, 0, sizeof out->stx_btime);
        out->stx_mask |= STATX_BTIME;
        out->stx_btime.tv_sec += strtol(birth, NULL, 10);
    }
    if (getenv("TEST_SAME_INODE") != NULL)
        out->stx_ino = 1;
    return 0;
}

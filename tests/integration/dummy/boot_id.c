/* To be preloaded: the kernel's boot ID is read from the file BOOT_ID, so that a test can restart the machine. */
#define _GNU_SOURCE
#include <linux/fcntl.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int openat(int dir, const char *path, int flags, ...)
{
    const char *instead = getenv("BOOT_ID");
    va_list more;

    va_start(more, flags);
    int mode = flags & O_CREAT || (flags & O_TMPFILE) == O_TMPFILE ? va_arg(more, int) : 0;

    va_end(more);
    if (instead != NULL && strcmp(path, "/proc/sys/kernel/random/boot_id") == 0)
        path = instead;
    return (int)syscall(SYS_openat, dir, path, flags, mode);
}

int openat64(int dir, const char *path, int flags, ...) __attribute__((alias("openat")));

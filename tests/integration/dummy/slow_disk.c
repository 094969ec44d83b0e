/* To be preloaded: every sync takes as many milliseconds longer as the file SYNC_DELAY says, and if the file SYNC_NOTES
 * is there, a line of it tells of each that the first thread of a process has waited for: the one with the event loop.
 * With SYNC_THREAD, only the threads of that name are delayed. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { STEP_MS = 100 };

static unsigned delay_ms(void)
{
    const char *path = getenv("SYNC_DELAY");
    FILE *f = path == NULL ? NULL : fopen(path, "re");
    unsigned ms = 0;

    if (f == NULL)
        return 0;
    if (fscanf(f, "%u", &ms) != 1)
        ms = 0;
    fclose(f);
    return ms;
}

/* The file is read again and again, so that a test can end a hang. */
static void delay(void)
{
    const char *only = getenv("SYNC_THREAD");
    char name[16];

    if (only != NULL && (prctl(PR_GET_NAME, name) != 0 || strcmp(name, only) != 0))
        return;
    for (unsigned waited = 0, ms; waited < (ms = delay_ms()); waited += STEP_MS)
        usleep((ms - waited < STEP_MS ? ms - waited : STEP_MS) * 1000);
}

static void note(const char *call, int fd)
{
    const char *path = getenv("SYNC_NOTES");
    char link[64], file[512] = {0}, line[700];

    delay();
    if (path == NULL || gettid() != getpid())
        return;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, file, sizeof file - 1) < 0)
        file[0] = 0;
    int notes = open(path, O_WRONLY | O_APPEND | O_CLOEXEC);
    int len = snprintf(line, sizeof line, "%s: %s %s\n", program_invocation_short_name, call, file);
    if (notes < 0)
        return;
    if (write(notes, line, (size_t)len) != len)
        abort();
    close(notes);
}

int fsync(int fd)
{
    note("fsync", fd);
    return (int)syscall(SYS_fsync, fd);
}

int fdatasync(int fd)
{
    note("fdatasync", fd);
    return (int)syscall(SYS_fdatasync, fd);
}

int syncfs(int fd)
{
    note("syncfs", fd);
    return (int)syscall(SYS_syncfs, fd);
}

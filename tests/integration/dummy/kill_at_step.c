/* LD_PRELOAD: the process is killed before its KILL_AT_STEP-th sync or change of a name. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static void *step(const char *function)
{
    static _Atomic long steps;
    const char *last = getenv("KILL_AT_STEP");

    if (last != NULL && ++steps == strtol(last, NULL, 10))
        raise(SIGKILL);
    return dlsym(RTLD_NEXT, function);
}

#define REAL(function) ((__typeof__(function) *)step(#function))

int fdatasync(int fd)
{
    return REAL(fdatasync)(fd);
}

int link(const char *from, const char *to)
{
    return REAL(link)(from, to);
}

int rename(const char *from, const char *to)
{
    return REAL(rename)(from, to);
}

int unlink(const char *path)
{
    return REAL(unlink)(path);
}

int unlinkat(int dir, const char *path, int flags)
{
    return REAL(unlinkat)(dir, path, flags);
}

/* The page tables of a large map. See lmdb_map.h. */
#include "store/lmdb/lmdb_map.h"

#include "base/check.h"
#include "base/number.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/stat.h>

enum { LARGE_FILE = 1 << 30, RELEASE_STEP = 64 << 20 };

struct detached_map {
    uint8_t *start;
    size_t bytes;
};

struct detached_map *lmdb_map_detach(const struct mapped_file *file)
{
    struct rlimit addresses;
    struct stat st;

    /* Under a limit, the second map could take the room of LMDB's next one. */
    if (file->map == NULL || fstat(file->fd, &st) != 0 || st.st_size < LARGE_FILE ||
        getrlimit(RLIMIT_AS, &addresses) != 0 || addresses.rlim_cur != RLIM_INFINITY)
        return NULL;
    struct detached_map *d = malloc(sizeof *d);

    if (d == NULL)
        return NULL;
    d->bytes = file->bytes;
    d->start =
        mremap((void *)file->map, d->bytes, d->bytes, MREMAP_MAYMOVE | MREMAP_DONTUNMAP, NULL);
    if (d->start != MAP_FAILED)
        return d;
    free(d);
    return NULL;
}

void lmdb_map_attach(struct detached_map *d, const struct mapped_file *file)
{
    if (d == NULL)
        return;
    ASSERT(d->bytes <= file->bytes);
    /* It replaces all of the new map, so that the kernel keeps one area, which the next move needs. A failure may leave none. */
    if (mremap(d->start, d->bytes, file->bytes, MREMAP_MAYMOVE | MREMAP_FIXED, file->map) ==
        MAP_FAILED)
        check_panic("cannot map %llu bytes: %s", (unsigned long long)file->bytes, strerror(errno));
    free(d);
}

/* During each call, other threads that map memory wait. */
static void *unmap_in_steps(void *arg)
{
    struct detached_map *d = arg;

    for (size_t at = 0; at < d->bytes; at += RELEASE_STEP)
        munmap(d->start + at, min_u64(d->bytes - at, RELEASE_STEP));
    free(d);
    return NULL;
}

/* Any thread may close a file, so this cannot use the pool of an event loop. */
void lmdb_map_release(struct detached_map *d)
{
    sigset_t all, before;
    pthread_t thread;

    if (d == NULL)
        return;
    sigfillset(&all);
    pthread_sigmask(SIG_BLOCK, &all, &before);
    int rc = pthread_create(&thread, NULL, unmap_in_steps, d);

    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (rc == 0)
        pthread_detach(thread);
    else
        unmap_in_steps(d);
}

/* To be preloaded: a mock cloud volume that allows a fixed number of syncs a second. All processes that name the same file
 * in SYNC_QUOTA share the volume. Under a quota, nothing is really synced. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define SECOND_NS 1000000000

/* A sync takes so many time slots, and one sync can begin in each. */
#define SLOTS_PER_SYNC 3

/* The content of the file. */
static struct volume {
    _Atomic int64_t per_second; /* 0: syncs go to the real disk */
    _Atomic int64_t syncs;
    _Atomic int64_t free_from_ns;
} * volume;

__attribute__((constructor)) static void map_volume(void)
{
    const char *path = getenv("SYNC_QUOTA");
    int fd = path != NULL ? open(path, O_RDWR | O_CLOEXEC) : -1;

    volume = mmap(NULL, sizeof *volume, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (volume == MAP_FAILED)
        abort();
    close(fd);
}

/* Returns when the slot begins. */
static int64_t reserve_slot(int64_t slot_ns)
{
    struct timespec now;

    clock_gettime(CLOCK_MONOTONIC, &now);
    for (int64_t now_ns = now.tv_sec * SECOND_NS + now.tv_nsec, free_ns = volume->free_from_ns;;) {
        int64_t begin_ns = free_ns > now_ns ? free_ns : now_ns;

        if (atomic_compare_exchange_weak(&volume->free_from_ns, &free_ns, begin_ns + slot_ns))
            return begin_ns;
    }
}

static int sync_volume(long call, int fd)
{
    int64_t per_second = volume->per_second;

    volume->syncs++;
    if (per_second == 0)
        return (int)syscall(call, fd);
    int64_t slot_ns = SECOND_NS / per_second;
    int64_t end_ns = reserve_slot(slot_ns) + SLOTS_PER_SYNC * slot_ns;
    const struct timespec end = {end_ns / SECOND_NS, end_ns % SECOND_NS};

    while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &end, NULL) == EINTR)
        continue;
    return 0;
}

int fsync(int fd)
{
    return sync_volume(SYS_fsync, fd);
}

int fdatasync(int fd)
{
    return sync_volume(SYS_fdatasync, fd);
}

int syncfs(int fd)
{
    return sync_volume(SYS_syncfs, fd);
}

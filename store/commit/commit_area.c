/* The sizes and futexes of the commit area. See commit_area.h. */
#include "store/commit/commit_area.h"

#include "base/check.h"
#include "base/number.h"

#include <limits.h>
#include <linux/futex.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { BUFFER_MIN = 64 << 10 };

size_t commit_area_buffer_bytes(uint32_t workers)
{
    ASSERT(workers > 0 && workers <= LIMIT_WORKERS);
    return max_u64(COMMIT_BUFFER_MAX / workers, BUFFER_MIN);
}

size_t commit_area_bytes(uint32_t workers)
{
    return sizeof(struct commit_area) +
           commit_area_buffer_bytes(workers) * workers * COMMIT_SOURCES;
}

void commit_area_ring(struct commit_area *a)
{
    uint32_t state = COMMIT_ASLEEP;

    /* The worker that rang first may have died before its system call. */
    if (atomic_compare_exchange_strong(&a->bell, &state, COMMIT_RUNG) || state == COMMIT_RUNG)
        syscall(SYS_futex, &a->bell, FUTEX_WAKE, 1, NULL, NULL, 0);
}

void commit_area_notify(struct commit_area *a, uint32_t bits)
{
    a->events++;
    syscall(SYS_futex, &a->events, FUTEX_WAKE_BITSET, INT_MAX, NULL, NULL, bits);
}

void commit_area_wait(_Atomic uint32_t *word, uint32_t value, uint32_t bits, uint64_t until_us)
{
    const struct timespec until = {(time_t)(until_us / 1000000), (long)(until_us % 1000000 * 1000)};

    syscall(SYS_futex, word, FUTEX_WAIT_BITSET, value, &until, NULL, bits);
}

bool commit_area_seal(struct commit_area *a, uint64_t file)
{
    if (file == 0 || !atomic_compare_exchange_strong(&a->open_file, &file, 0))
        return false;
    commit_area_notify(a, UINT32_MAX);
    commit_area_ring(a);
    return true;
}

/* A thread's knowledge of the page cache. See residency.h. */
#include "store/lmdb/residency.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/number.h"
#include "base/varint.h"

#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

enum {
    CHECK_US = 1000, /* between two calls of getrusage() */
    TRUST_LEAST_US = 2000,
    TRUST_AFTER_FAULT_US = 256000, /* at most */
    TRUST_MOST_US = 64000000,
    CALM_US = 1000000,          /* without a fault, after which the period doubles */
    THREAD_EPOCHS = 0x61c88647, /* between the first epochs of two threads */
};

thread_local struct residency_thread residency_thread;

void residency_open(struct residency *r, const struct mapped_file *file)
{
    unsigned shift = (unsigned)__builtin_ctzl((unsigned long)sysconf(_SC_PAGESIZE));

    residency_close(r);
    *r = (struct residency){NULL, file->map, file->bytes, shift, file->fd, file->of_group};
    if (madvise((void *)file->map, 0, MADV_POPULATE_READ) == 0)
        r->chunks = calloc((file->bytes >> shift) / RESIDENCY_CHUNK + 1, sizeof *r->chunks);
}

void residency_close(struct residency *r)
{
    free(r->chunks);
    *r = (struct residency){0};
}

/* Where mincore() is forbidden, all pages count as resident, and the loop waits for those that are not. */
static uint32_t ask_kernel(const struct residency *r, uint64_t chunk, uint32_t asked)
{
    uint64_t first = (uint64_t)__builtin_ctz(asked),
             end = RESIDENCY_CHUNK - (uint64_t)__builtin_clz(asked);
    uint64_t offset = (chunk * RESIDENCY_CHUNK + first) << r->page_shift;
    uint8_t resident[RESIDENCY_CHUNK] = {0};
    uint32_t pages = 0;

    if (residency_thread.strict) {
        for (uint64_t i = 0; i < end - first; i++)
            resident[first + i] = strict_reads_was_fetched(r->map + offset + (i << r->page_shift));
    } else if (mincore((void *)(r->map + offset),
                       min_u64((end - first) << r->page_shift, r->bytes - offset),
                       resident + first) != 0) {
        return UINT32_MAX;
    }
    /* The product gathers the lowest bits of eight bytes in its highest byte. */
    for (unsigned i = 0; i < RESIDENCY_CHUNK; i += 8)
        pages |=
            (uint32_t)((load_le64(resident + i) & 0x0101010101010101u) * 0x0102040810204080u >> 56)
            << i;
    return pages;
}

/* Each page costs the kernel a lookup. In a short period, a random read's neighbours are seldom read too. */
static void refresh(const struct residency *r, uint64_t index, uint32_t wanted)
{
    const struct residency_thread *t = &residency_thread;
    struct residency_chunk *chunk = &r->chunks[index];
    uint32_t asked = t->ahead == 0 && t->trust_us < TRUST_AFTER_FAULT_US ? wanted : UINT32_MAX;
    uint32_t known = chunk->epoch == t->epoch ? chunk->pages & ~asked : 0;

    *chunk = (struct residency_chunk){known | ask_kernel(r, index, asked), t->epoch};
}

bool residency_has_range(const struct residency *r, uint64_t offset, uint64_t len)
{
    if (r->chunks == NULL || len == 0)
        return true;
    ASSERT(offset + len <= r->bytes);
    uint64_t first = offset >> r->page_shift, last = (offset + len - 1) >> r->page_shift;

    for (uint64_t i = first / RESIDENCY_CHUNK; i <= last / RESIDENCY_CHUNK; i++) {
        struct residency_chunk *chunk = &r->chunks[i];
        uint32_t wanted = UINT32_MAX;

        if (i == first / RESIDENCY_CHUNK)
            wanted &= UINT32_MAX << first % RESIDENCY_CHUNK;
        if (i == last / RESIDENCY_CHUNK)
            wanted &= UINT32_MAX >> (RESIDENCY_CHUNK - 1 - last % RESIDENCY_CHUNK);
        if (chunk->epoch != residency_thread.epoch || (chunk->pages & wanted) != wanted)
            refresh(r, i, wanted);
        if ((chunk->pages & wanted) != wanted)
            return false;
    }
    return true;
}

int residency_note_miss(const struct residency *r, uint64_t offset, uint64_t len)
{
    struct residency_thread *t = &residency_thread;
    struct page_range range = page_read_range(r->map, r->fd, offset, len);
    int err = page_read_state(&range);

    if (err != 0 && err != -ERR_AGAIN)
        return err;
    if (t->miss_count == 0) {
        t->bulk = t->ahead >= LIMIT_COLD_MISSES;
        t->of_group = r->of_group;
    }
    t->all_misses++;
    if (t->miss_count < LIMIT_COLD_MISSES)
        t->misses[t->miss_count++] = range;
    return -ERR_COLD;
}

int residency_await(const struct residency *r, uint64_t offset, uint64_t len)
{
    struct residency_thread *t = &residency_thread;
    struct page_range needed = page_read_range(r->map, r->fd, offset, len);
    bool is_noted = t->miss_count > 0 && t->misses[0].start == needed.start;
    bool has_all = is_noted && page_read_fetch(t->misses, t->miss_count, t->ahead > 0, NULL);

    residency_forget_misses();
    return has_all ? 0 : page_read_await(&needed);
}

void residency_read_ahead(uint32_t ahead)
{
    struct residency_thread *t = &residency_thread;

    ASSERT(t->waits == t->deferring && ahead <= LIMIT_COLD_MISSES);
    if (!t->waits)
        residency_check_faults();
    t->deferring = t->waits = true;
    t->ahead = ahead;
    t->miss_count = 0;
}

void residency_end_read_ahead(void)
{
    ASSERT(residency_thread.waits);
    residency_thread.deferring = residency_thread.waits = false;
}

bool residency_has_missed_lately(void)
{
    residency_check_faults();
    return residency_was_cold();
}

void residency_fetch_together(void (*look_up)(void *arg), void *arg)
{
    struct residency_thread *t = &residency_thread;

    if (t->waits)
        return;
    ASSERT(!t->deferring);
    for (uint32_t level = 0; level < RESIDENCY_LEVELS && residency_has_missed_lately(); level++) {
        residency_forget_misses();
        residency_defer(0);
        look_up(arg);
        residency_block();
        if (t->miss_count == 0 || !page_read_fetch(t->misses, t->miss_count, false, NULL))
            break;
    }
    residency_forget_misses();
}

void residency_check_faults(void)
{
    struct residency_thread *t = &residency_thread;
    uint64_t now_us = clock_mono_us();
    struct rusage usage;

    if (now_us < t->check_us || getrusage(RUSAGE_THREAD, &usage) != 0)
        return;
    bool was_idle = t->check_us != 0 && now_us - t->check_us > CALM_US;

    t->check_us = now_us + CHECK_US;
    bool faulted = (uint64_t)usage.ru_majflt != t->major_faults;

    t->major_faults = (uint64_t)usage.ru_majflt;
    if (faulted || t->all_misses != t->checked_misses)
        t->cold_until_us = now_us + CALM_US;
    t->checked_misses = t->all_misses;
    if (t->trust_us == 0) {
        static _Atomic uint32_t threads;

        /* The writer's bitmap passes from thread to thread. */
        t->epoch += ++threads * (uint32_t)THREAD_EPOCHS;
        t->trust_us = TRUST_MOST_US;
    } else if (faulted) {
        t->trust_us = clamp_u64(t->trust_us / 4, TRUST_LEAST_US, TRUST_AFTER_FAULT_US);
        t->longer_us = now_us + CALM_US;
    } else if (now_us >= t->longer_us) {
        t->trust_us = clamp_u64(t->trust_us * 2, TRUST_LEAST_US, TRUST_MOST_US);
        t->longer_us = now_us + CALM_US;
    }
    if (faulted || was_idle || now_us >= t->expires_us) {
        t->epoch++;
        t->expires_us = now_us + t->trust_us;
    }
}

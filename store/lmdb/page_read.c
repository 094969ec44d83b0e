/* Disk reads for mapped files, and their failures. See page_read.h. Runs in any thread, and in a handler of SIGBUS. */
#include "store/lmdb/page_read.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/cpu.h"
#include "base/err.h"
#include "base/number.h"
#include "store/fs/outage.h"
#include "store/lmdb/lmdb_call.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <unistd.h>

enum {
    ADVICE_BYTES = 128 << 10, /* the kernel may ignore the rest of a longer POSIX_FADV_WILLNEED */
    BULK_READS = 128,         /* in flight for one bulk fetch */
    BULK_READS_SHARED = 16,   /* the same while clients read from the disk too */
    SHARED_US = 20000,
    FAILURES = 1024,      /* pages; the oldest are forgotten */
    FETCH_FAILURES = 256, /* end a fetch, so that it does not displace its own records */
    DAMAGED_ATTEMPTS = 5,
    LATELY_US = 30000000,
    FORGET_US = 120000000, /* a disk may take a minute to report a failure */
    BACKGROUND_WAITS = 8,
};

struct failure {
    uint64_t offset, first_us, last_us;
    int fd; /* -1: the entry is free */
    uint32_t attempts;
    bool damaged;
};

/* Changes need the lock. The atomics spare most readers from taking it. */
static struct {
    pthread_mutex_t lock;
    pthread_cond_t changed; /* a wait has ended or stalled */
    struct page_wait *waits;
    _Atomic uint32_t stalled;
    uint32_t hung, hung_ticks;

    struct failure failures[FAILURES]; /* a ring */
    _Atomic uint64_t recorded;
    uint64_t errors, last_error_us;
} reads = {.lock = PTHREAD_MUTEX_INITIALIZER, .changed = PTHREAD_COND_INITIALIZER};

/* The waits of threads outside the read pool. Such a thread may lose the CPU for long, so it avoids the lock. */
static struct background_wait {
    const uint8_t *_Atomic page;
    const uint8_t *seen; /* at the last tick */
    uint32_t ticks;
} background_waits[BACKGROUND_WAITS];

static _Atomic uint32_t unmaps;
static _Atomic uint64_t client_fetch_us;

static thread_local const struct mapped_file *guarded;
static thread_local uint32_t guards;
static struct sigaction fatal_action;

/* It bypasses libc, because ThreadSanitizer would report the harmless race with close(). */
static long read_byte(int fd, uint64_t offset)
{
    return syscall(SYS_pread64, fd, &(char){0}, (size_t)1, offset);
}

struct page_read_options page_read_options = {read_byte, 2000000, 30000000};

static size_t page_bytes(void)
{
    return (size_t)getpagesize();
}

struct page_range page_read_range(const uint8_t *map, int fd, uint64_t offset, uint64_t len)
{
    uint64_t start = offset & ~(uint64_t)(page_bytes() - 1);

    return (struct page_range){map + start, offset + len - start, start, fd, unmaps};
}

static struct page_range part_of(const struct page_range *r, size_t at, size_t len)
{
    return (struct page_range){r->start + at, min_u64(r->len - at, len), r->offset + at, r->fd,
                               r->unmaps};
}

static bool contains(const struct page_range *r, int fd, uint64_t offset)
{
    return r->fd == fd && offset - r->offset < r->len;
}

/* Failures. */

static struct failure *failures_end(void)
{
    return reads.failures + min_u64(reads.recorded, FAILURES);
}

static struct failure *find_failure(const struct page_range *page)
{
    for (struct failure *f = reads.failures, *end = failures_end(); f < end; f++)
        if (contains(page, f->fd, f->offset))
            return f;
    return NULL;
}

/* A file's first page is rewritten so often that it is hardly ever a bad sector. */
static bool whole_disk_fails(int fd)
{
    char path[32];

    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    return outage_probe(path);
}

/* An outage of the whole disk damages no page: a salvage would then find nothing in a sound file.
 * A page beyond the end of its file is damaged at once, and the disk is not to blame. */
static int note_failure(const struct page_range *page, bool beyond_end)
{
    bool is_outage = !beyond_end && whole_disk_fails(page->fd);

    pthread_mutex_lock(&reads.lock);
    uint64_t now_us = clock_mono_us();
    struct failure *f = find_failure(page);
    bool is_first = f == NULL || now_us - f->last_us > FORGET_US;

    if (f == NULL)
        f = &reads.failures[reads.recorded++ % FAILURES];
    if (is_first || is_outage)
        *f = (struct failure){.offset = page->offset, .first_us = now_us, .fd = page->fd};
    f->last_us = now_us;
    f->attempts++;
    f->damaged = beyond_end || (f->attempts >= DAMAGED_ATTEMPTS &&
                                now_us - f->first_us >= page_read_options.damaged_us);
    if (!beyond_end) {
        reads.errors++;
        reads.last_error_us = now_us;
    }
    int err = f->damaged ? -ERR_CORRUPT : -ERR_IO;

    pthread_mutex_unlock(&reads.lock);
    return err;
}

static void note_success(const struct page_range *page)
{
    if (reads.recorded == 0)
        return;
    pthread_mutex_lock(&reads.lock);
    struct failure *f = find_failure(page);

    if (f != NULL)
        f->fd = -1;
    pthread_mutex_unlock(&reads.lock);
}

/* The error of a page that is not due for another attempt, or 0. */
static int recent_failure(const struct page_range *r)
{
    int err = 0;

    if (reads.recorded == 0)
        return 0;
    pthread_mutex_lock(&reads.lock);
    uint64_t now_us = clock_mono_us();

    for (struct failure *f = reads.failures, *end = failures_end(); err == 0 && f < end; f++)
        if (contains(r, f->fd, f->offset) && now_us - f->last_us < page_read_options.retry_us)
            err = f->damaged ? -ERR_CORRUPT : -ERR_IO;
    pthread_mutex_unlock(&reads.lock);
    return err;
}

void page_read_unmap(int fd, bool closes)
{
    unmaps++;
    if (!closes)
        return;
    pthread_mutex_lock(&reads.lock);
    for (struct failure *f = reads.failures, *end = failures_end(); f < end; f++)
        if (f->fd == fd)
            f->fd = -1;
    for (struct page_wait *w = reads.waits; w != NULL; w = w->next)
        if (w->fd == fd)
            w->fd = -1;
    pthread_mutex_unlock(&reads.lock);
}

/* Waits. */

static const struct page_wait *longest_wait(const struct page_range *r)
{
    const struct page_wait *longest = NULL;

    for (const struct page_wait *w = reads.waits; w != NULL; w = w->next)
        if (contains(r, w->fd, w->offset) && (longest == NULL || w->ticks > longest->ticks))
            longest = w;
    return longest;
}

int page_read_state(const struct page_range *r)
{
    int err = recent_failure(r);

    if (err != 0 || reads.stalled == 0)
        return err;
    pthread_mutex_lock(&reads.lock);
    const struct page_wait *w = longest_wait(r);
    uint32_t ticks = w != NULL ? w->ticks : 0;

    if (ticks >= reads.hung_ticks || reads.hung >= PAGE_READ_HUNG_MAX)
        err = -ERR_IO;
    else if (ticks >= PAGE_READ_STALL_TICKS)
        err = -ERR_AGAIN;
    pthread_mutex_unlock(&reads.lock);
    return err;
}

/* Nothing gets a thread out of a hung read, so only one enters the kernel for a page. False if another one has. If this one
 * `queues`, it gives up only when the other has stalled. */
static bool begin_wait(struct page_wait *w, const struct page_range *page, bool queues)
{
    const struct page_wait *other;

    pthread_mutex_lock(&reads.lock);
    while ((other = longest_wait(page)) != NULL && queues && other->ticks < PAGE_READ_STALL_TICKS)
        pthread_cond_wait(&reads.changed, &reads.lock);
    if (other == NULL) {
        w->fd = page->fd;
        w->offset = page->offset;
        w->next = reads.waits;
        reads.waits = w;
    }
    pthread_mutex_unlock(&reads.lock);
    return other == NULL;
}

static void end_wait(struct page_wait *w)
{
    struct page_wait **link = &reads.waits;

    pthread_mutex_lock(&reads.lock);
    while (*link != w)
        link = &(*link)->next;
    *link = w->next;
    w->ticks = 0;
    pthread_mutex_unlock(&reads.lock);
    pthread_cond_broadcast(&reads.changed);
}

static void count_wait(struct page_read_health *h, uint32_t ticks)
{
    h->busy |= ticks > 0;
    h->stalled += ticks >= PAGE_READ_STALL_TICKS;
    h->hung += ticks >= reads.hung_ticks;
}

/* If the page has arrived, the thread only waits for the CPU. */
static uint32_t tick_background_wait(struct background_wait *w)
{
    const uint8_t *page = w->page;
    uint8_t resident = 0;

    if (page == NULL || mincore((void *)page, 1, &resident) != 0 || resident & 1)
        w->ticks = 0;
    else
        w->ticks = page == w->seen ? w->ticks + 1 : 1;
    w->seen = page;
    return w->ticks;
}

struct page_read_health page_read_tick(uint32_t timeout_ms)
{
    pthread_mutex_lock(&reads.lock);
    uint64_t now_us = clock_mono_us(), newest_us = 0;
    struct page_read_health h = {.failures = reads.errors,
                                 .failed_lately =
                                     reads.errors > 0 && now_us - reads.last_error_us < LATELY_US};

    reads.hung_ticks = timeout_ms / PAGE_READ_TICK_MS;
    ASSERT(reads.hung_ticks > PAGE_READ_STALL_TICKS);
    for (struct page_wait *w = reads.waits; w != NULL; w = w->next)
        count_wait(&h, ++w->ticks);
    for (size_t i = 0; i < BACKGROUND_WAITS; i++)
        count_wait(&h, tick_background_wait(&background_waits[i]));
    reads.stalled = h.stalled;
    reads.hung = h.hung;
    for (struct failure *f = reads.failures, *end = failures_end(); f < end; f++)
        newest_us = max_u64(newest_us, f->last_us);
    if (now_us - newest_us > FORGET_US)
        reads.recorded = 0;
    pthread_mutex_unlock(&reads.lock);
    pthread_cond_broadcast(&reads.changed);
    return h;
}

/* Reading. */

/* -ERR_AGAIN: the failure says nothing about the page. */
static int read_page(const struct page_range *page, bool is_open)
{
    int err = recent_failure(page);

    if (err != 0)
        return err;
    long got = page_read_options.read_byte(page->fd, page->offset);

    if (got > 0) {
        note_success(page);
        return 0;
    }
    if ((got < 0 && (errno == EINTR || errno == ENOMEM)) || (!is_open && page->unmaps != unmaps))
        return -ERR_AGAIN;
    return note_failure(page, got == 0);
}

static int read_in_pool(const struct page_range *page, struct page_wait *w)
{
    if (!begin_wait(w, page, true))
        return -ERR_AGAIN;
    int err = read_page(page, false);

    end_wait(w);
    return err;
}

static int read_in_background(const struct page_range *page)
{
    size_t slot = 0;

    for (; slot < BACKGROUND_WAITS; slot++) {
        const uint8_t *none = NULL;

        if (atomic_compare_exchange_strong(&background_waits[slot].page, &none, page->start))
            break;
    }
    int err = read_page(page, true);

    if (slot < BACKGROUND_WAITS)
        background_waits[slot].page = NULL;
    return err == -ERR_AGAIN ? -ERR_IO : err;
}

/* This can hang too, on the file system's own blocks or on a full queue of the device. */
static void start_reads(const struct page_range *r, struct page_wait *w)
{
    for (size_t at = 0; at < r->len;) {
        struct page_range page = part_of(r, at, 1), part = part_of(r, at, ADVICE_BYTES);

        if (w != NULL && !begin_wait(w, &page, false)) {
            at += page_bytes();
            continue;
        }
        posix_fadvise(r->fd, (off_t)part.offset, (off_t)part.len, POSIX_FADV_WILLNEED);
        if (w != NULL)
            end_wait(w);
        at += part.len;
    }
}

/* Returns the number of missing pages, up to `most`. */
static uint32_t finish_reads(const struct page_range *r, bool bulk, struct page_wait *w,
                             uint32_t most)
{
    uint32_t missing = 0;

    for (size_t at = 0; at < r->len && missing < most; at += page_bytes()) {
        struct page_range page = part_of(r, at, 1);

        missing += (w != NULL ? read_in_pool(&page, w) : read_in_background(&page)) != 0;
    }
    if (missing > 0 || r->unmaps != unmaps)
        return missing;
    /* This spares the reader a minor fault. On ZFS, nothing else fills the page cache. */
    madvise((void *)r->start, r->len, MADV_POPULATE_READ);
    if (bulk)
        madvise((void *)r->start, r->len, MADV_COLD);
    return 0;
}

static int by_address(const void *a, const void *b)
{
    uintptr_t x = (uintptr_t)((const struct page_range *)a)->start;
    uintptr_t y = (uintptr_t)((const struct page_range *)b)->start;

    return (x > y) - (x < y);
}

/* A cloud volume limits its operations per second, so adjacent pages become one read. Returns the new count. */
static uint32_t join_adjacent(struct page_range *ranges, uint32_t count)
{
    struct page_range *last = ranges;

    qsort(ranges, count, sizeof *ranges, by_address);
    for (const struct page_range *r = ranges + 1; r < ranges + count; r++) {
        uint64_t distance = r->offset - last->offset;

        if (r->fd == last->fd && r->unmaps == last->unmaps && distance < last->len + page_bytes())
            last->len = max_u64(last->len, distance + r->len);
        else
            *++last = *r;
    }
    return (uint32_t)(last - ranges) + 1;
}

/* When writers wait for a flush, the reads of its merges are theirs. */
static uint32_t bulk_window(void)
{
    bool shares = clock_mono_us() < client_fetch_us + SHARED_US;

    return shares && !(guarded != NULL && cpu_is_hurried()) ? BULK_READS_SHARED : BULK_READS;
}

bool page_read_fetch(struct page_range *ranges, uint32_t count, bool bulk, struct page_wait *wait)
{
    uint32_t window = count, started = 0, missing = 0, most = wait != NULL ? FETCH_FAILURES : 1;

    ASSERT(count > 0);
    if (bulk)
        window = bulk_window();
    else if (wait != NULL)
        client_fetch_us = clock_mono_us();
    count = join_adjacent(ranges, count);
    for (uint32_t i = 0; i < count && missing < most; i++) {
        for (; started < count && started < i + window; started++)
            start_reads(&ranges[started], wait);
        missing += finish_reads(&ranges[i], bulk, wait, most - missing);
    }
    return missing == 0;
}

/* Guarded files. */

static bool is_guarded(int fd)
{
    return guarded != NULL && guarded->fd == fd;
}

int page_read_await(const struct page_range *r)
{
    int err = 0;

    for (size_t at = 0; err == 0 && at < r->len; at += page_bytes()) {
        struct page_range page = part_of(r, at, 1);

        while ((err = read_in_background(&page)) == -ERR_IO && is_guarded(r->fd))
            usleep((useconds_t)(page_read_options.retry_us / 10));
    }
    return err;
}

void page_read_guard(const struct mapped_file *file)
{
    if (guarded == NULL)
        guarded = file;
    guards += guarded == file;
}

void page_read_unguard(const struct mapped_file *file)
{
    if (guarded == file && --guards == 0)
        guarded = NULL;
}

bool page_read_retry(int fd, uint64_t offset, uint64_t len)
{
    if (!is_guarded(fd))
        return false;
    struct page_range r = page_read_range(guarded->map, fd, offset, len);

    return page_read_await(&r) == 0;
}

static bool retry_fault(const uint8_t *address)
{
    if (guarded == NULL || gettid() == getpid())
        return false;
    uint64_t offset = (uintptr_t)address - (uintptr_t)guarded->map;

    if (offset >= guarded->bytes)
        return false;
    if (page_read_retry(guarded->fd, offset, 1))
        return madvise((void *)(address - offset % page_bytes()), 1, MADV_POPULATE_READ) == 0;
    lmdb_call_interrupt();
    return false;
}

/* No thread touches a map while it holds the lock, so the handler may take it. After its return, the CPU repeats the access. */
static void on_bus_error(int number, siginfo_t *info, void *context)
{
    int saved_errno = errno;

    if (info->si_code != BUS_ADRERR || !retry_fault(info->si_addr))
        fatal_action.sa_sigaction(number, info, context);
    errno = saved_errno;
}

void page_read_catch_faults(void)
{
    sigaction(SIGBUS, &(struct sigaction){.sa_sigaction = on_bus_error, .sa_flags = SA_SIGINFO},
              &fatal_action);
    ASSERT(fatal_action.sa_flags & SA_SIGINFO);
}

/* The threads for cold reads. See read_pool.h. */
#include "store/lmdb/read_pool.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "store/lmdb/residency.h"

#include <errno.h>
#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <unistd.h>

enum {
    IDLE_S = 10,
    STACK_BYTES = 256 << 10,
    ADVICE_BYTES = 128 << 10 /* the kernel may ignore the rest of a longer MADV_WILLNEED */
};

struct fetch {
    struct fetch *next;
    read_pool_done_fn *done;
    void *arg;
    uint64_t token;
    uint32_t count, started, ended;
    bool failed;
    struct residency_miss reads[];
};

struct queue {
    struct fetch *first, *last;
};

struct read_pool {
    int event_fd;
    size_t page_bytes;

    pthread_mutex_t lock; /* for all below, and for the counts of the fetches */
    pthread_cond_t work, exited;
    struct queue waiting; /* fetches with reads that have not started */
    struct queue finished;
    uint32_t in_flight;
    bool closing;
    struct read_pool_stats stats;
};

static void push(struct queue *q, struct fetch *f)
{
    f->next = NULL;
    *(q->first != NULL ? &q->last->next : &q->first) = f;
    q->last = f;
}

/* LMDB's maps read one page per fault, so a longer range is first requested as a whole. */
static bool read_pages(const struct read_pool *p, struct residency_miss read)
{
    uint8_t *start = (uint8_t *)read.start;

    for (size_t at = 0; read.len > p->page_bytes && at < read.len; at += ADVICE_BYTES)
        madvise(start + at, read.len - at < ADVICE_BYTES ? read.len - at : ADVICE_BYTES,
                MADV_WILLNEED);
    /* ENOMEM: the map has moved, and the next lookup misses at the new address. */
    return madvise(start, read.len, MADV_POPULATE_READ) == 0 || errno == ENOMEM;
}

/* Called with the lock held, which it releases meanwhile. */
static void serve_one(struct read_pool *p)
{
    struct fetch *f = p->waiting.first;
    struct residency_miss read = f->reads[f->started++];

    if (f->started == f->count)
        p->waiting.first = f->next;
    if (++p->in_flight > p->stats.most_in_flight)
        p->stats.most_in_flight = p->in_flight;
    pthread_mutex_unlock(&p->lock);
    bool ok = read_pages(p, read);

    pthread_mutex_lock(&p->lock);
    p->in_flight--;
    p->stats.pending--;
    p->stats.reads++;
    f->failed |= !ok;
    if (++f->ended < f->count)
        return;
    push(&p->finished, f);
    if (p->finished.first != f)
        return;
    pthread_mutex_unlock(&p->lock);
    if (eventfd_write(p->event_fd, 1) != 0)
        check_panic("cannot wake the event loop after a cold read");
    pthread_mutex_lock(&p->lock);
}

/* False if the thread should exit. */
static bool wait_for_work(struct read_pool *p)
{
    const struct timespec until = {.tv_sec = (time_t)(clock_mono_us() / 1000000) + IDLE_S};
    int rc = 0;

    while (!p->closing && p->waiting.first == NULL && rc == 0)
        rc = pthread_cond_timedwait(&p->work, &p->lock, &until);
    return !p->closing && p->waiting.first != NULL;
}

static void *serve(void *arg)
{
    struct read_pool *p = arg;

    pthread_setname_np(pthread_self(), "cold-read");
    pthread_mutex_lock(&p->lock);
    while (wait_for_work(p))
        serve_one(p);
    p->stats.threads--;
    pthread_cond_signal(&p->exited);
    pthread_mutex_unlock(&p->lock);
    return NULL;
}

static bool spawn(struct read_pool *p)
{
    pthread_attr_t attr;
    sigset_t all, before;
    pthread_t thread;

    if (pthread_attr_init(&attr) != 0)
        return false;
    pthread_attr_setdetachstate(&attr, PTHREAD_CREATE_DETACHED);
    pthread_attr_setstacksize(&attr, STACK_BYTES);
    sigfillset(&all);
    pthread_sigmask(SIG_BLOCK, &all, &before);
    int rc = pthread_create(&thread, &attr, serve, p);

    pthread_sigmask(SIG_SETMASK, &before, NULL);
    pthread_attr_destroy(&attr);
    return rc == 0;
}

int read_pool_open(struct read_pool **out)
{
    struct read_pool *p = calloc(1, sizeof *p);
    pthread_condattr_t monotonic;

    if (p == NULL)
        return -ERR_NOMEM;
    p->event_fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
    if (p->event_fd < 0) {
        int err = err_from_errno(errno);

        free(p);
        return err;
    }
    p->page_bytes = (size_t)sysconf(_SC_PAGESIZE);
    pthread_mutex_init(&p->lock, NULL);
    pthread_condattr_init(&monotonic);
    pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    pthread_cond_init(&p->work, &monotonic);
    pthread_condattr_destroy(&monotonic);
    pthread_cond_init(&p->exited, NULL);
    *out = p;
    return 0;
}

static void free_all(struct fetch *f)
{
    for (struct fetch *next; f != NULL; f = next) {
        next = f->next;
        free(f);
    }
}

void read_pool_close(struct read_pool *p)
{
    pthread_mutex_lock(&p->lock);
    p->closing = true;
    pthread_cond_broadcast(&p->work);
    while (p->stats.threads > 0)
        pthread_cond_wait(&p->exited, &p->lock);
    pthread_mutex_unlock(&p->lock);
    free_all(p->waiting.first);
    free_all(p->finished.first);
    pthread_cond_destroy(&p->exited);
    pthread_cond_destroy(&p->work);
    pthread_mutex_destroy(&p->lock);
    close(p->event_fd);
    free(p);
}

int read_pool_fd(const struct read_pool *p)
{
    return p->event_fd;
}

/* Called with the lock held. */
static bool make_room(struct read_pool *p, uint32_t reads)
{
    uint32_t pending = p->stats.pending + reads;

    if (pending > LIMIT_COLD_QUEUE)
        return false;
    while (p->stats.threads < pending && p->stats.threads < LIMIT_COLD_THREADS && spawn(p))
        p->stats.threads++;
    return p->stats.threads > 0;
}

int read_pool_fetch(struct read_pool *p, read_pool_done_fn *done, void *arg, uint64_t token)
{
    uint32_t count = residency_thread.miss_count;
    struct fetch *f = malloc(sizeof *f + count * sizeof f->reads[0]);

    ASSERT(count > 0);
    residency_forget_misses();
    if (f == NULL)
        return -ERR_BUSY;
    *f = (struct fetch){.done = done, .arg = arg, .token = token, .count = count};
    memcpy(f->reads, residency_thread.misses, count * sizeof f->reads[0]);
    pthread_mutex_lock(&p->lock);
    bool room = make_room(p, count);

    if (room) {
        p->stats.pending += count;
        push(&p->waiting, f);
    }
    pthread_mutex_unlock(&p->lock);
    if (!room) {
        free(f);
        return -ERR_BUSY;
    }
    for (uint32_t i = 0; i < count && i < LIMIT_COLD_THREADS; i++)
        pthread_cond_signal(&p->work);
    return 0;
}

void read_pool_collect(struct read_pool *p)
{
    eventfd_t ignored;

    eventfd_read(p->event_fd, &ignored);
    pthread_mutex_lock(&p->lock);
    struct fetch *finished = p->finished.first;

    p->finished.first = NULL;
    pthread_mutex_unlock(&p->lock);
    for (const struct fetch *f = finished; f != NULL; f = f->next)
        f->done(f->arg, f->token, f->failed);
    free_all(finished);
}

void read_pool_stats(struct read_pool *p, struct read_pool_stats *out)
{
    pthread_mutex_lock(&p->lock);
    *out = p->stats;
    pthread_mutex_unlock(&p->lock);
}

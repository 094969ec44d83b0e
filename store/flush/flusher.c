/* The flush thread and its two queues. The loop submits and takes; neither ever waits for the
 * other's work.
 *
 * At work the thread is of the idle class (sched(7)): whoever wakes up has the CPU at once, and not when the
 * scheduler's next tick finds that the thread has had enough. It is so only while nobody waits for it: when
 * buffers fill up, a replica waits to be compared with a vnode, a segment of the journal is wanted, the CPU is
 * short (it could be kept from going on for long with something in its hands), one vnode takes too long or the
 * store is closed, it is a batch task of lower priority. */
#include "store/flush/flusher.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/cpu.h"
#include "base/err.h"
#include "store/fs/suspect.h"
#include "store/journal/journal_file.h"
#include "store/vnode/vnode.h"

#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    RETRY_US = 1000000,
    IDLE_MOST_US = 200000, /* on one vnode: longer than that takes with CPU to spare */
    COMPETE_US = 2000000   /* so long it competes then */
};

struct queue {
    struct vnode *first, *last;
};

struct flusher {
    struct flusher_conf conf;
    struct journal *journal;
    pthread_t thread;
    pthread_mutex_t lock;
    pthread_cond_t wake;
    struct queue todo, done;
    bool prepare, full, stopping;
    bool preparing;              /* it is at it */
    _Atomic uint64_t working_us; /* on a vnode, since then; 0: it waits for work */
    uint64_t compete_us;         /* the loop's: until then it competes, because it did not get on */
    bool hurry;                  /* flusher_hurry() */
    bool may_idle;               /* the kernel lets a thread return from the idle class */
    bool idle;                   /* the thread is of that class */
    _Atomic pid_t tid;           /* 0: it does not run yet */
    uint64_t look_us;            /* when `full`: for room again */
    bool unsaved;                /* something that no journal brings back has been committed */
};

/* ---- the thread's share of the CPU ---- */

/* With the lock held. Without work it is not of the idle class: a process that is killed keeps its ports and its
 * journal until its last thread has had the CPU to end, which would be seconds on a busy machine. */
static void choose_policy(struct flusher *f)
{
    bool idle = f->may_idle && f->working_us != 0 && !f->hurry && !f->prepare && !f->preparing &&
                !f->stopping;

    if (f->tid == 0 || idle == f->idle)
        return;
    f->idle = idle;
    cpu_set_idle(f->tid, idle);
}

/* For all but the thread. It may have been interrupted with the lock in its hands: then it is to go on. */
static void lock(struct flusher *f)
{
    if (pthread_mutex_trylock(&f->lock) == 0)
        return;
    if (f->may_idle && f->tid != 0)
        cpu_set_idle(f->tid, false);
    pthread_mutex_lock(&f->lock);
    f->idle = false;
    choose_policy(f);
}

/* ---- the queues ---- */

static void queue_push(struct queue *q, struct vnode *v)
{
    v->queue_next = NULL;
    if (q->last != NULL)
        q->last->queue_next = v;
    else
        q->first = v;
    q->last = v;
}

static struct vnode *queue_pop(struct queue *q)
{
    struct vnode *v = q->first;

    if (v != NULL) {
        q->first = v->queue_next;
        if (q->first == NULL)
            q->last = NULL;
    }
    return v;
}

/* With the lock held. A full disk is looked at again after a while, also when vnodes that find no room there
 * come back all the time. */
static void wait_for_work(struct flusher *f)
{
    while (!f->stopping && !f->prepare) {
        struct timespec ts = {
            .tv_sec = (time_t)(f->look_us / 1000000),
            .tv_nsec = (long)(f->look_us % 1000000) * 1000,
        };

        if (f->full && clock_mono_us() >= f->look_us)
            f->prepare = true;
        else if (f->todo.first != NULL)
            break;
        else if (f->full)
            pthread_cond_timedwait(&f->wake, &f->lock, &ts);
        else
            pthread_cond_wait(&f->wake, &f->lock);
    }
}

/* On a full disk the file that is there goes on to say less than it could. */
static void save_commits(struct flusher *f)
{
    int err = commits_save(f->conf.flush.vnode->commits, f->conf.journal_dir,
                           journal_durable(f->journal));

    if (err != 0 && err != -ERR_DISKFULL)
        journal_fail(f->journal, "write of the commits file", err);
    f->unsaved = false;
}

static bool has_work(void *arg)
{
    struct flusher *f = arg;

    pthread_mutex_lock(&f->lock);
    bool any = f->todo.first != NULL || f->working_us != 0 || f->stopping;
    pthread_mutex_unlock(&f->lock);
    return any;
}

static void prepare_journal(struct flusher *f)
{
    struct journal_leisure leisure = {.is_over = has_work, .arg = f};

    save_commits(f); /* before segments go */
    f->full = journal_prepare(f->journal, &leisure) == -ERR_DISKFULL;
    f->look_us = clock_mono_us() + RETRY_US;
}

/* It also runs between the steps of a job, so that writers do not wait for a segment until the job ends. */
static void prepare_if_needed(void *arg)
{
    struct flusher *f = arg;

    pthread_mutex_lock(&f->lock);
    bool prepare = f->preparing = f->prepare && f->journal != NULL;

    f->prepare = false;
    pthread_mutex_unlock(&f->lock);
    if (!prepare)
        return;
    uint32_t partition = suspect_working(SUSPECT_NONE); /* a crash here says nothing of the vnode */

    prepare_journal(f);
    suspect_working(partition);
    pthread_mutex_lock(&f->lock);
    f->preparing = false;
    choose_policy(f);
    pthread_mutex_unlock(&f->lock);
}

static int await_sync(void *arg, uint64_t lsn)
{
    return journal_await_sync(((struct flusher *)arg)->journal, lsn);
}

static void work_on(struct flusher *f, struct vnode *v)
{
    if (v->work.todo & VNODE_DROP) {
        compaction_close(&v->compaction);
        lmdb_env_close(v->env);
        v->env = NULL;
        vnode_remove_files(v, f->conf.flush.vnode);
        f->unsaved = true;
    } else if (v->work.todo == VNODE_RELOCK) {
        if (!atomic_load(&v->unlinked))
            lmdb_env_relock(v->env, &v->work.relocked);
    } else {
        flush_work(v, &f->conf.flush);
        f->unsaved |= v->work.todo & VNODE_RESERVE ||
                      (v->work.todo & VNODE_MARK && v->work.meta.standing != STANDING_WHOLE);
    }
}

static void *flusher_main(void *arg)
{
    struct flusher *f = arg;

    pthread_setname_np(pthread_self(), "flush");
    cpu_background(); /* where it may not, it does without */
    pthread_mutex_lock(&f->lock);
    f->tid = cpu_thread();
    choose_policy(f);
    while (wait_for_work(f), !f->stopping) {
        struct vnode *v = queue_pop(&f->todo);
        bool last = f->todo.first == NULL;

        f->working_us = v != NULL ? clock_mono_us() : 0;
        choose_policy(f);
        pthread_mutex_unlock(&f->lock);
        prepare_if_needed(f);
        if (v != NULL)
            work_on(f, v);
        if (last && f->unsaved && f->journal != NULL)
            save_commits(f);
        pthread_mutex_lock(&f->lock);
        if (v != NULL) {
            queue_push(&f->done, v);
            pthread_mutex_unlock(&f->lock);
            f->conf.finished(f->conf.arg);
            pthread_mutex_lock(&f->lock);
        }
        f->working_us = 0;
        choose_policy(f);
    }
    pthread_mutex_unlock(&f->lock);
    return NULL;
}

int flusher_open(struct flusher **out, const struct flusher_conf *conf)
{
    struct flusher *f = calloc(1, sizeof *f);
    pthread_condattr_t attr;

    if (f == NULL)
        return -ERR_NOMEM;
    f->conf = *conf;
    f->conf.flush.between = prepare_if_needed;
    f->conf.flush.await_sync = await_sync;
    f->conf.flush.arg = f;
    f->may_idle = cpu_can_idle();
    pthread_mutex_init(&f->lock, NULL);
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&f->wake, &attr);
    pthread_condattr_destroy(&attr);
    if (pthread_create(&f->thread, NULL, flusher_main, f) != 0) {
        free(f);
        return -ERR_NOMEM;
    }
    *out = f;
    return 0;
}

void flusher_stop(struct flusher *f)
{
    lock(f);
    cpu_set_polite(false);
    f->stopping = true;
    choose_policy(f);
    pthread_mutex_unlock(&f->lock);
    pthread_cond_signal(&f->wake);
    pthread_join(f->thread, NULL);
}

struct vnode *flusher_take_any(struct flusher *f)
{
    struct vnode *v = queue_pop(&f->done);

    return v != NULL ? v : queue_pop(&f->todo);
}

void flusher_free(struct flusher *f)
{
    pthread_mutex_destroy(&f->lock);
    pthread_cond_destroy(&f->wake);
    free(f);
}

void flusher_set_journal(struct flusher *f, struct journal *j)
{
    lock(f);
    f->journal = j;
    pthread_mutex_unlock(&f->lock);
}

void flusher_submit(struct flusher *f, struct vnode *v)
{
    ASSERT(v->busy && v->work.todo != 0);
    lock(f);
    queue_push(&f->todo, v);
    pthread_mutex_unlock(&f->lock);
    pthread_cond_signal(&f->wake);
}

struct vnode *flusher_take(struct flusher *f)
{
    struct vnode *v;

    lock(f);
    v = queue_pop(&f->done);
    pthread_mutex_unlock(&f->lock);
    return v;
}

/* Other processes may leave it no CPU at all, while the workers sleep and miss nothing. */
static bool has_to_compete(struct flusher *f)
{
    uint64_t since_us = f->working_us, now_us;

    if (since_us == 0 && f->compete_us == 0)
        return false;
    now_us = clock_mono_us();
    if (since_us != 0 && now_us > since_us + IDLE_MOST_US)
        f->compete_us = now_us + COMPETE_US;
    else if (now_us >= f->compete_us)
        f->compete_us = 0;
    return f->compete_us != 0;
}

void flusher_hurry(struct flusher *f, bool pressed, bool awaited)
{
    bool competes = has_to_compete(f) || pressed, hurry = competes || awaited;

    cpu_set_polite(!competes);
    if (f->hurry == hurry) /* nobody else writes it */
        return;
    lock(f);
    f->hurry = hurry;
    choose_policy(f);
    pthread_mutex_unlock(&f->lock);
}

void flusher_need_prepare(struct flusher *f)
{
    lock(f);
    f->prepare = true;
    choose_policy(f);
    pthread_mutex_unlock(&f->lock);
    pthread_cond_signal(&f->wake);
}

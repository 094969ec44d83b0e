/* Background work that waits for the read pool. See cold_job.h. Runs in a worker. */
#include "workers/available/replica/cold_job.h"

#include "store/lmdb/read_pool.h"
#include "store/lmdb/residency.h"
#include "workers/worker.h"

enum { FULL_POOL_RETRY_US = 10000 };

void cold_job_begin(struct cold_job *job, uint32_t ahead)
{
    ASSERT(!residency_thread.deferring);
    job->probed_bytes = 0;
    residency_forget_misses();
    residency_defer(ahead);
}

bool cold_job_probe(struct cold_job *job, uint32_t partition, const struct position *pos)
{
    struct slice object = {0};

    if (job->waiting || job->probed_bytes >= RESIDENCY_BATCH_BYTES ||
        residency_thread.miss_count == LIMIT_COLD_MISSES)
        return false;
    residency_defer(0);
    int rc = store_get_at(job->worker->store, partition, pos, &object);

    job->probed_bytes += residency_bytes_of(rc, object);
    return true;
}

static void resume(void *arg)
{
    struct cold_job *job = arg;

    ASSERT(job->waiting);
    job->waiting = false;
    job->resume(job->arg);
}

static void on_fetched(void *arg, uint64_t token)
{
    (void)token;
    resume(arg);
}

void cold_job_end(struct cold_job *job)
{
    struct worker *w = job->worker;

    residency_block();
    if (residency_thread.miss_count > 0 && !job->waiting) {
        job->waiting = true;
        residency_mark_bulk();
        if (read_pool_fetch(w->read_pool, on_fetched, job, 0) != 0)
            loop_arm(w->loop, &job->retry, w->engine.now_us + FULL_POOL_RETRY_US, resume, job);
    }
    residency_forget_misses();
}

void cold_job_close(struct cold_job *job)
{
    loop_disarm(job->worker->loop, &job->retry);
}

/* Background work of database 0 whose steps read rows on the event loop. Between cold_job_begin() and cold_job_end(), a read of a
 * missing page returns -ERR_COLD. The step stops there, and probes the rows that it will need next. The read pool then fetches all
 * those pages together, and the job resumes. */
#ifndef CLOCKWISE_WORKERS_REPLICA_COLD_JOB_H
#define CLOCKWISE_WORKERS_REPLICA_COLD_JOB_H

#include "core/ring/position.h"
#include "ipc/loop.h"

struct worker;

/* Set the first three fields, and zero the others. It must outlive the run of the event loop. */
struct cold_job {
    struct worker *worker;
    void (*resume)(void *arg);
    void *arg;
    bool waiting; /* `resume` is still to be called */
    size_t probed_bytes;
    struct loop_timer retry;
};

/* `ahead` as in residency_defer(). */
void cold_job_begin(struct cold_job *job, uint32_t ahead);

/* Add the pages of an object to the next fetch. Returns false if that has no room for more. */
bool cold_job_probe(struct cold_job *job, uint32_t partition, const struct position *pos);

/* Fetch what the step has missed. A job has one fetch at a time, so the misses of a waiting job are dropped. */
void cold_job_end(struct cold_job *job);

/* After the event loop has ended. */
void cold_job_close(struct cold_job *job);

#endif

/* Copies the changes of one chain, or a new base, on a thread and a connection of its own. It uploads packs, and commits nothing.
 *
 * A copy consists of passes. Each continues from the position of the one before, so a base that has taken long can catch up
 * before it is committed. A failed pass leaves the earlier ones intact, and has printed the reason. */
#ifndef CLOCKWISE_TOOLS_BACKUP_ARCHIVE_CHAIN_COPY_H
#define CLOCKWISE_TOOLS_BACKUP_ARCHIVE_CHAIN_COPY_H

#include "tools/backup/archive/node_list.h"
#include "tools/backup/cluster/job.h"
#include "tools/backup/format/point.h"

#include <pthread.h>

enum chain_copy_state { CHAIN_COPY_RUNNING, CHAIN_COPY_DONE, CHAIN_COPY_FAILED };

struct chain_copy {
    /* Set these before chain_copy_start(). */
    struct node_choice node;
    struct buf position; /* changes.h; each pass moves it */
    uint64_t generation;
    uint64_t catch_up_us; /* a base gets a further pass after one that took longer; 0: never */
    bool releases_other;  /* it also frees the source's state of the other generation */

    /* The results. The files are in job.archive. */
    uint32_t passes;
    uint64_t keys;
    uint64_t time_ms; /* as in struct point_chain; 0: the chain keeps its time */
    bool full, found_damage;
    char why_full[128];
    char lacks[(LIMIT_DATACENTERS + 1) * (LIMIT_NAME + 24)];

    /* While it runs, other threads may use only these, and the name of its pack set, and atomic fields. */
    uint32_t chain;
    enum chain_copy_state state;
    uint32_t failures;
    bool is_incremental; /* it began at the chain's position */

    struct job job;
    struct storage storage;
    uint64_t cluster_id;
    pthread_t thread;
    _Atomic enum chain_copy_state outcome;
    int wake_fd;
};

/* A copy for the point after `last`, or a later one. NULL without memory. */
struct chain_copy *chain_copy_new(const struct job *parent, const struct storage *storage,
                                  const struct point *last, uint32_t chain);

/* It must not be running. */
void chain_copy_free(struct chain_copy *c);

/* Run the first passes, or one more. The thread writes to the eventfd when it ends. */
void chain_copy_start(struct chain_copy *c, int wake_fd);

/* Update c->state. It does not wait. */
void chain_copy_poll(struct chain_copy *c);

static inline struct pack_set *chain_copy_packs(const struct chain_copy *c)
{
    return c->job.archive.packs;
}

#endif

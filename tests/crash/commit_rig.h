/* A committer and its area in the process of a test. */
#ifndef CLOCKWISE_TESTS_CRASH_COMMIT_RIG_H
#define CLOCKWISE_TESTS_CRASH_COMMIT_RIG_H

#include "base/check.h"
#include "store/committer.h"

#include <sys/mman.h>

struct commit_rig {
    struct committer_conf conf;
    struct committer *committer;
};

/* The area has one more worker, which commit_rig_crowd() plays. No timeout ever ends. */
static inline void commit_rig_start(struct commit_rig *r, const char *data_dir, uint32_t workers,
                                    uint64_t capacity)
{
    void *area = mmap(NULL, commit_area_bytes(workers + 1), PROT_READ | PROT_WRITE,
                      MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);

    r->conf =
        (struct committer_conf){data_dir, area, workers + 1, capacity, 1, 3600000000, 3600000000};
    ASSERT(area != MAP_FAILED && committer_start(&r->committer, &r->conf) == 0);
}

/* While the node is crowded, every sync overlaps others, however the threads are scheduled. */
static inline void commit_rig_crowd(const struct commit_rig *r, bool crowded)
{
    r->conf.area->syncing[r->conf.workers - 1] = crowded ? UINT8_MAX : 0;
}

static inline void commit_rig_restart(struct commit_rig *r)
{
    committer_stop(r->committer, 0);
    ASSERT(committer_start(&r->committer, &r->conf) == 0);
}

/* After the stores are closed. */
static inline void commit_rig_stop(struct commit_rig *r)
{
    committer_stop(r->committer, 0);
    munmap(r->conf.area, commit_area_bytes(r->conf.workers));
    *r = (struct commit_rig){0};
}

/* What the committer of a restarted node does, at any moment of the recovery. */
static inline void commit_rig_clean_up(const char *data_dir)
{
    struct commit_rig r;

    commit_rig_start(&r, data_dir, 1, 1);
    commit_rig_stop(&r);
}

#endif

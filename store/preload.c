/* When files are preloaded. See preload.h. */
#include "store/preload.h"

#include "store/engine.h"

#include <sys/resource.h>

enum {
    LOOK_US = 50000,
    FAULTS = 16, /* that are worth a pass */
    REST =
        4, /* times as long as a pass took: where memory is short, the next one is in vain as well */
};

uint64_t preload_share(const struct store *s)
{
    return s->open_count > 0 ? s->conf.preload_bytes / s->open_count : 0;
}

/* The pages that the loop has waited for, or has left to the read pool. */
static uint64_t major_faults(void)
{
    struct rusage usage;

    return residency_thread.all_misses +
           (getrusage(RUSAGE_THREAD, &usage) == 0 ? (uint64_t)usage.ru_majflt : 0);
}

/* Is the pass done with this one? Of a file beyond its share, the kernel knows better what is needed. One that is
 * being written back has most of its pages read by that. */
static bool step(struct store *s, struct vnode *v)
{
    struct preload *p = &s->preload;

    if (v == NULL || v->ruined || v->keys == 0 || v->file_bytes > preload_share(s))
        return true;
    if (v->busy)
        return !p->begun;
    if (v->want != 0 || (p->begun && v->work.preloaded))
        return true;
    if (!p->begun)
        lmdb_env_preload_anew(v->env);
    p->begun = true;
    engine_submit(s, v, VNODE_PRELOAD);
    return false;
}

void preload_turn(struct store *s)
{
    struct preload *p = &s->preload;

    if (p->left == 0) {
        if (s->now_us < p->look_us)
            return;
        p->look_us = s->now_us + LOOK_US;
        if (major_faults() < p->faults + FAULTS)
            return;
        p->left = s->partitions;
        p->began_us = s->now_us;
    }
    for (; p->left > 0; p->left--, p->begun = false)
        if (!step(s, s->vnodes[p->left - 1]))
            return;
    p->look_us = s->now_us + LOOK_US + REST * (s->now_us - p->began_us);
    p->faults = major_faults();
}

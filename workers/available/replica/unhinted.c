/* See unhinted.h. */
#include "workers/available/replica/unhinted.h"

#include "base/check.h"
#include "base/clock.h"
#include "workers/worker.h"

void unhinted_note(struct unhinted *u, uint32_t partition)
{
    ASSERT(partition < LIMIT_PARTITIONS);
    u->noted_us[partition] = clock_mono_us();
}

void unhinted_note_all(struct unhinted *u)
{
    uint64_t now_us = clock_mono_us();

    for (uint32_t p = 0; p < LIMIT_PARTITIONS; p++)
        u->noted_us[p] = now_us;
}

void unhinted_note_handover(struct unhinted *u, uint32_t partition, uint64_t given_us)
{
    ASSERT(partition < LIMIT_PARTITIONS);
    if (u->noted_us[partition] < given_us)
        u->noted_us[partition] = 0;
}

/* The vnodes are opened with the first view. Until then all notes stay. */
uint32_t unhinted_count(struct unhinted *u, const struct worker *w)
{
    uint32_t count = 0;

    for (uint32_t p = 0; w->view.epoch != 0 && p < w->ring_index.partitions; p++) {
        if (u->noted_us[p] == 0)
            continue;
        if (store_vnode_id(w->store, p) == 0 || ring_keeps(&w->ring_index, p, w->view.self))
            u->noted_us[p] = 0;
        else
            count++;
    }
    return count;
}

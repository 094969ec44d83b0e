/* Looks for large collections without their root pages. See root_check.h. Runs in a worker. */
#include "workers/available/replica/root_check.h"

#include "base/err.h"
#include "core/available/large/large.h"
#include "core/available/object/object_mergeable.h"
#include "store/pages.h"
#include "workers/available/replica/cold_job.h"
#include "workers/worker.h"

#include <stdlib.h>

#define STEP_ROWS  256
#define READ_AHEAD 32
#define PAUSE_US   5000u

struct root_check {
    struct cold_job job;
    struct loop_timer timer;
    uint64_t vnode_ids[LIMIT_PARTITIONS]; /* as last seen */
    bool due[LIMIT_PARTITIONS];

    /* Of the vnode that is being checked. */
    uint32_t partition;
    bool scanning, scrubs;
    struct position cursor;
    struct buf keys; /* of the root pages that are still to be read */
    struct object object;
};

static void add_roots(void *arg, const struct position *pos, struct slice object)
{
    struct root_check *r = arg;
    struct buf roots = {0};
    uint8_t key[PAGE_KEY];
    size_t edit_bytes;

    if (object_open(&r->object, object) == 0)
        object_mergeable_trees(&r->object, &roots, &edit_bytes);
    for (size_t at = 0; at < buf_len(&roots); at += PAGE_KEY_ID) {
        page_key_make(pos, buf_head(&roots) + at, key);
        buf_append(&r->keys, key, sizeof key);
    }
    buf_free(&roots);
}

static void read_roots(struct root_check *r)
{
    struct worker *w = r->job.worker;
    struct slice page;

    if (!r->scrubs)
        large_scrub_pages(coord_large(w->coord));
    r->scrubs = true;
    for (; buf_len(&r->keys) > 0; buf_consume(&r->keys, PAGE_KEY)) {
        const struct position *pos = (const struct position *)buf_head(&r->keys);
        int rc =
            store_page_get(w->store, r->partition, pos, buf_head(&r->keys) + POSITION_BYTES, &page);

        if (rc == -ERR_COLD ||
            (rc == -ERR_NOTFOUND && !large_repair_pages(coord_large(w->coord), pos)))
            return;
    }
}

static bool begin_next_vnode(struct root_check *r)
{
    for (r->partition = 0; r->partition < LIMIT_PARTITIONS; r->partition++) {
        if (!r->due[r->partition])
            continue;
        r->due[r->partition] = r->scrubs = false;
        r->scanning = true;
        r->cursor = (struct position){0};
        return true;
    }
    return false;
}

static void step(void *arg)
{
    struct root_check *r = arg;
    struct worker *w = r->job.worker;

    if (!r->scanning && buf_len(&r->keys) == 0 && !begin_next_vnode(r))
        return;
    cold_job_begin(&r->job, READ_AHEAD);
    if (buf_len(&r->keys) == 0) {
        int rc = store_scan(w->store, r->partition, &r->cursor, STEP_ROWS, add_roots, r);

        r->scanning = rc == 0 || rc == -ERR_COLD;
    }
    if (buf_len(&r->keys) > 0)
        read_roots(r);
    cold_job_end(&r->job);
    if (!r->job.waiting)
        loop_arm(w->loop, &r->timer, w->engine.now_us + PAUSE_US, step, r);
}

/* A vnode that has lost data takes a new ID, and is incomplete. */
void root_check_poll(struct root_check *r)
{
    struct worker *w = r->job.worker;
    uint64_t horizon_ms;

    for (uint32_t p = 0; p < 1u << w->view.q_bits; p++) {
        uint64_t id = store_vnode_id(w->store, p);

        if (id == r->vnode_ids[p])
            continue;
        r->vnode_ids[p] = id;
        r->due[p] = id != 0 && store_vnode_keys(w->store, p) > 0 &&
                    store_standing(w->store, p, &horizon_ms) != STANDING_WHOLE;
        if (r->due[p] && !r->timer.armed && !r->job.waiting)
            loop_arm(w->loop, &r->timer, w->engine.now_us, step, r);
    }
}

struct root_check *root_check_new(struct worker *w)
{
    struct root_check *r = calloc(1, sizeof *r);

    if (r != NULL)
        r->job = (struct cold_job){.worker = w, .resume = step, .arg = r};
    return r;
}

void root_check_free(struct root_check *r)
{
    if (r == NULL)
        return;
    loop_disarm(r->job.worker->loop, &r->timer);
    cold_job_close(&r->job);
    buf_free(&r->keys);
    free(r);
}

/* Tells clients what /readyz would tell: gossipd's verdict in status.seg, and whether every worker serves. Runs in a worker,
 * at its start and when a client asks. */
#include "base/clock.h"
#include "shm/status_seg.h"
#include "workers/worker.h"

#define CACHE_US 20000u /* so that a flood of PINGs costs nothing */
#define AWAIT_US 5000u
#define START_US 3000000u /* for the links, the first election and gossipd's next verdict */

static struct {
    struct status_seg seg;
    uint64_t generation; /* of `view` */
    struct status_view view;

    /* The verdict outlasts a restart of gossipd, until it expires. */
    uint64_t expires_us;
    uint32_t databases; /* bit 0 is the verdict on all databases */

    uint64_t checked_us;
    bool workers_serve, was_ready;
    struct loop_timer await_timer;
} readiness;

static void read_verdict(const struct worker *w)
{
    struct segment *segment = &readiness.seg.segment;
    const struct status_view *v = &readiness.view;

    if (!segment_mapped(segment))
        status_seg_attach(&readiness.seg, w->conf.node.runtime_dir);
    else if (segment_reattach_if_replaced(segment) == 1)
        readiness.generation = 0;
    uint64_t generation = segment_mapped(segment) ? slot_generation(segment_body(segment)) : 0;

    if (generation == readiness.generation || status_seg_read(&readiness.seg, &readiness.view) != 0)
        return;
    readiness.generation = generation;
    readiness.expires_us = v->expires_us;
    readiness.databases = v->starting ? 0 : (v->ready_databases & ~1u) | (v->ready != 0);
}

static bool workers_serve(const struct worker *w)
{
    for (uint16_t i = 0; i < w->workers; i++)
        if (i != w->index && (w->sibling_restarts[i] || !segment_mapped(&w->sibling[i].segment) ||
                              !worker_seg_is_up(w->sibling[i].body, w->engine.now_us)))
            return false;
    return true;
}

void worker_readiness_await(void *arg)
{
    struct worker *w = arg;
    uint64_t now_us = clock_mono_us();

    worker_info_publish(w); /* gossipd judges by the counters */
    read_verdict(w);
    bool holds =
        readiness.generation != 0 ? readiness.view.opening_alone : w->conf.cluster.seeds.count == 0;

    holds |= w->engine.opening && worker_declared_is_pending(w);
    holds &= ring_node_count(&w->view) <= 1 && !w->draining &&
             now_us < w->started_us + w->conf.node.ready_timeout_ms * 1000ull;
    for (uint16_t i = 0; i < w->workers; i++)
        holds &= !w->sibling_restarts[i];
    if (holds != w->engine.opening)
        clients_hold_for_start(w->clients, holds);
    if (holds)
        loop_arm(w->loop, &readiness.await_timer, now_us + AWAIT_US, worker_readiness_await, w);
    readiness.checked_us = 0;
}

enum engine_readiness worker_readiness(void *arg, uint32_t database)
{
    const struct worker *w = arg;
    uint64_t now_us = w->engine.now_us;

    if (!w->conf.cluster.announce_readiness)
        return ENGINE_READY;
    if (w->draining || !engine_has_ring(&w->engine))
        return ENGINE_NOT_READY;
    if (now_us >= readiness.checked_us + CACHE_US) {
        readiness.checked_us = now_us;
        readiness.workers_serve = workers_serve(w);
        read_verdict(w);
    }
    if (readiness.workers_serve && now_us <= readiness.expires_us &&
        readiness.databases >> database & 1) {
        readiness.was_ready = true;
        return ENGINE_READY;
    }
    return !readiness.was_ready && (w->serving_us == 0 || now_us < w->serving_us + START_US)
               ? ENGINE_STARTING
               : ENGINE_NOT_READY;
}

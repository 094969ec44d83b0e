/* The callbacks of a worker's engine through which its clients reach the group set. */
#include "base/err.h"
#include "core/linearizable/dispatch/group_dispatch.h"
#include "core/linearizable/follower/group_reader.h"
#include "workers/group/group_host_impl.h"

static int count_request(struct worker *w, int rc)
{
    if (rc == 0)
        worker_seg_count(&w->seg, CTR_group_requests, 1);
    return rc;
}

static int engine_submit(void *arg, struct group_id group, struct group_pipeline *pipeline,
                         uint64_t token, uint32_t flags, struct slice request)
{
    struct worker *w = arg;

    if (!w->groups->has_view)
        return -ERR_UNAVAILABLE;
    return count_request(w,
                         group_set_submit(w->groups->set, group, pipeline, token, flags, request));
}

static bool engine_may_cross(void *arg, uint32_t database)
{
    return group_set_may_cross(((struct worker *)arg)->groups->set, database);
}

static bool engine_has_deferred(void *arg)
{
    return group_set_has_deferred(((struct worker *)arg)->groups->set);
}

static int engine_route(void *arg, struct group_id group, bool known,
                        struct group_pipeline *pipeline, uint64_t token, uint32_t flags,
                        struct slice request)
{
    struct worker *w = arg;

    if (!w->groups->has_view)
        return -ERR_UNAVAILABLE;
    return count_request(
        w, known ? group_set_route_to(w->groups->set, group, pipeline, token, flags, request)
                 : group_set_route(w->groups->set, group_database(group), pipeline, token, flags,
                                   request));
}

static int engine_shard(void *arg, uint32_t database, uint8_t bits, enum shard_order order,
                        uint64_t token)
{
    struct group_host *h = ((struct worker *)arg)->groups;

    return h->has_view ? group_set_shard(h->set, database, bits, order, token) : -ERR_UNAVAILABLE;
}

static int engine_cut(void *arg, uint32_t database, uint64_t backup, uint64_t token)
{
    struct group_host *h = ((struct worker *)arg)->groups;

    return h->has_view ? group_set_cut(h->set, database, backup, token) : -ERR_UNAVAILABLE;
}

static struct group_reader *engine_open_reader(void *arg, uint64_t since_ms)
{
    struct group_host *h = ((struct worker *)arg)->groups;

    return h->has_view ? group_reader_open(h->set, since_ms) : NULL;
}

static void engine_cancel(void *arg, struct group_id group, uint64_t waiter)
{
    group_dispatch_cancel(((struct worker *)arg)->groups->set, group, waiter);
}

/* Connections may be closed after the set. */
static void engine_track(void *arg, struct group_id group, enum group_track mode)
{
    struct group_host *h = ((struct worker *)arg)->groups;

    if (h != NULL)
        group_set_track(h->set, group, mode);
}

static bool engine_track_confirmed(void *arg, struct group_id group)
{
    return group_set_track_confirmed(((struct worker *)arg)->groups->set, group);
}

static void engine_backlog(void *arg, uint32_t database, uint64_t since_ms)
{
    group_set_backlog(((struct worker *)arg)->groups->set, database, since_ms);
}

static void engine_expect_pause(void *arg)
{
    group_set_expect_pause(((struct worker *)arg)->groups->set);
}

static uint16_t engine_leader(void *arg, struct group_id group)
{
    struct group_host *h = ((struct worker *)arg)->groups;

    return h->has_view ? group_set_leader(h->set, group) : RING_NO_OWNER;
}

static bool engine_is_cut_off(void *arg, struct group_id group)
{
    return group_set_is_cut_off(((struct worker *)arg)->groups->set, group);
}

static void engine_throttle(void *arg, struct group_id group)
{
    group_set_throttle(((struct worker *)arg)->groups->set, group);
}

static struct group_leader engine_probe_leader(void *arg, struct group_id group)
{
    return group_set_probe_leader(((struct worker *)arg)->groups->set, group);
}

/* A short script across shards is suspended too, while it waits for rows, and so may be one of the available database.
 * They are not what SCRIPT KILL means. */
static bool engine_control_script(void *arg, uint32_t database, enum engine_script_action action,
                                  struct buf *function)
{
    bool stopped = false;

    for (const struct pooled_runner *p = ((struct worker *)arg)->groups->runners; p != NULL;
         p = p->next) {
        if (p->database != database || ((p->group.number >= GROUP_NUMBERS || p->update != NULL) &&
                                        !script_runner_is_long(p->runner)))
            continue;
        if (action == ENGINE_SHOW_FUNCTION && script_runner_describe_function(p->runner, function))
            return true;
        if (action >= ENGINE_SHOW_FUNCTION ||
            !script_runner_kill(p->runner, action == ENGINE_KILL_FUNCTION))
            continue;
        log_warn("database %u: %s KILL has stopped a script", database,
                 action == ENGINE_KILL_FUNCTION ? "FUNCTION" : "SCRIPT");
        stopped = true;
    }
    return stopped;
}

static void engine_replica(void *arg, struct group_id group, struct group_status *out)
{
    const struct worker *w = arg;
    uint16_t owner = group_worker_of(group, w->workers);

    worker_seg_group(owner == w->index ? &w->seg : &w->sibling[owner], group, out);
}

void group_engine_attach(struct worker *w)
{
    w->engine.submit = engine_submit;
    w->engine.route = engine_route;
    w->engine.may_cross = engine_may_cross;
    w->engine.has_deferred = engine_has_deferred;
    w->engine.shard = engine_shard;
    w->engine.cut = engine_cut;
    w->engine.open_reader = engine_open_reader;
    w->engine.cancel = engine_cancel;
    w->engine.track = engine_track;
    w->engine.track_confirmed = engine_track_confirmed;
    w->engine.backlog = engine_backlog;
    w->engine.leader = engine_leader;
    w->engine.replica = engine_replica;
    w->engine.control_script = engine_control_script;
    w->engine.expect_pause = engine_expect_pause;
    w->engine.is_cut_off = engine_is_cut_off;
    w->engine.throttle = engine_throttle;
    w->engine.probe_leader = engine_probe_leader;
}

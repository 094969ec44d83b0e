/* What the coordination asks of its host, done with the worker's store and links. Runs in a worker;
 * adds no rule of its own. */
#include "workers/available/replica/coord_host.h"

#include "base/clock.h"
#include "base/copy_throttle.h"
#include "base/err.h"
#include "base/log.h"
#include "core/available/coord/coord_event.h"
#include "store/append.h"
#include "store/lmdb/read_pool.h"
#include "store/lmdb/residency.h"
#include "store/pages.h"
#include "workers/available/order/key_order.h"
#include "workers/available/replica/handoff_host.h"
#include "workers/available/replica/vnode_host.h"
#include "workers/link/link_set.h"
#include "workers/worker.h"

#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

#define KEY_TEXT     64
#define PILING_US    60000000u
#define APPEND_MIN   (16u << 10) /* a smaller batch is not worth the syncs of a commit */
#define APPENDS_HELD 64
#define DEAD_BYTES   (64u << 20) /* of values dropped as dead that are kept in one run */

static int host_send(void *arg, uint16_t member, uint16_t worker, const struct msg *m)
{
    struct worker *w = arg;

    return link_set_send(w->links, member, worker, m);
}

static bool host_reachable(void *arg, uint16_t member, uint16_t worker)
{
    struct worker *w = arg;
    const struct member *m = &w->view.members[member];

    if (member == w->view.self && link_set_awaits(w->links, worker))
        return false;
    return m->state < MEMBER_FAULTY && link_set_reachable(w->links, member, worker);
}

static int open_vnode(struct worker *w, uint32_t partition, bool create)
{
    return store_vnode_id(w->store, partition) != 0 ? 0 : vnode_host_open(w, partition, create);
}

/* The thread's count of misses after the coordinator's last one. Its misses add up until it fetches, but those that others have
 * left behind must not delay a request. */
static uint64_t own_last_miss;

static void begin_load(void)
{
    if (residency_thread.all_misses != own_last_miss)
        residency_forget_misses();
    residency_defer(0);
}

static int end_load(int rc)
{
    residency_block();
    own_last_miss = residency_thread.all_misses;
    return rc;
}

static int host_load(void *arg, uint32_t partition, const struct position *pos, struct slice key,
                     struct slice *object, uint64_t *lsn)
{
    struct worker *w = arg;
    int rc = open_vnode(w, partition, false);

    (void)lsn;
    if (rc != 0)
        return rc;
    begin_load();
    rc = store_get(w->store, partition, pos, key, object);
    return end_load(rc);
}

static void host_prefetch(void *arg, const struct position *positions, uint32_t count)
{
    store_prefetch_at(((struct worker *)arg)->store, positions, count);
}

static int host_load_summary(void *arg, uint32_t partition, const struct position *pos,
                             struct slice key, struct slice *object)
{
    struct worker *w = arg;
    int rc = open_vnode(w, partition, false);

    if (rc != 0)
        return rc;
    begin_load();
    return end_load(store_get_summary(w->store, partition, pos, key, object));
}

static void on_fetched(void *arg, uint64_t token)
{
    struct worker *w = arg;

    coord_fetched(w->coord, token, w->engine.now_us);
}

static int host_fetch(void *arg, uint64_t token)
{
    struct worker *w = arg;

    return read_pool_fetch(w->read_pool, on_fetched, w, token);
}

static int host_store(void *arg, uint32_t partition, const struct position *pos,
                      struct slice object, bool shrinks, uint64_t *lsn)
{
    struct worker *w = arg;
    int rc = open_vnode(w, partition, true);

    return rc != 0 ? rc : store_put(w->store, partition, pos, object, shrinks, lsn);
}

/* A callback of the store has room only for the token. */
static struct worker *appender;

/* The coordinator of a batch waits for every replica. So each holds its answers back for its node's throttle. */
static struct {
    struct copy_throttle throttle;
    struct loop_timer timer;
    uint64_t tokens[APPENDS_HELD];
    size_t count;
} appended;

static void release_appended(void *w)
{
    while (appended.count > 0)
        on_fetched(w, appended.tokens[--appended.count]);
}

static void on_appended(void *token, const struct store_appended *result)
{
    uint64_t now_us = appender->engine.now_us;
    uint64_t due_us = copy_throttle_charge(&appended.throttle, result->rows.plain_bytes, now_us);

    if (due_us <= now_us || appended.count == APPENDS_HELD) {
        on_fetched(appender, (uintptr_t)token);
        return;
    }
    if (appended.count == 0)
        loop_arm(appender->loop, &appended.timer, due_us, release_appended, appender);
    appended.tokens[appended.count++] = (uintptr_t)token;
}

static int host_append(void *arg, uint32_t partition, struct slice batch, uint64_t expected_rows,
                       uint64_t token)
{
    static_assert(sizeof(void *) >= sizeof token, "a pointer holds a token");
    appender = arg;
    store_append_set_time(appender->store, appender->engine.wall_ms);
    int rc = batch.len >= APPEND_MIN ? open_vnode(appender, partition, true) : -ERR_LIMIT;

    return rc != 0 ? rc
                   : store_append(appender->store, partition, batch, expected_rows, on_appended,
                                  (void *)(uintptr_t)token);
}

static bool host_has_room(void *arg, uint32_t partition)
{
    return store_vnode_has_room(((struct worker *)arg)->store, partition);
}

static int host_next_dot(void *arg, uint32_t partition, struct dot *out)
{
    struct worker *w = arg;
    int rc = open_vnode(w, partition, true);

    return rc != 0 ? rc : store_next_dot(w->store, partition, out);
}

static int host_witness_dot(void *arg, uint32_t partition, struct dot seen)
{
    struct worker *w = arg;

    if (store_vnode_id(w->store, partition) != seen.vnode)
        return 0;
    return store_witness_dot(w->store, partition, seen);
}

static int host_hint_add(void *arg, uint32_t partition, const struct node_id *target,
                         const struct position *pos, uint64_t *lsn)
{
    struct worker *w = arg;

    int rc = open_vnode(w, partition, true);

    return rc != 0 ? rc : handoff_host_add(w, partition, target, pos, lsn);
}

static int host_remote_hint_add(void *arg, uint32_t partition, uint64_t datacenter,
                                const struct position *pos, size_t bytes, bool shrinks)
{
    struct worker *w = arg;
    int rc = open_vnode(w, partition, true);

    return rc != 0 ? rc : handoff_host_add_remote(w, partition, datacenter, pos, bytes, shrinks);
}

static void host_reply(void *arg, uint64_t token, const struct coord_reply *reply)
{
    struct worker *w = arg;

    key_order_reply(w->clients, token, reply);
}

/* An event of the core and the counter of the same meaning have one name. */
static const enum counter event_counter[] = {
#define X(name, counter, text) [COORD_##name] = CTR_##counter,
#include "core/available/coord/coord_event.def"
#undef X
};

static void host_count(void *arg, int event, uint64_t n)
{
    struct worker *w = arg;

    worker_seg_count(&w->seg, event_counter[event], n);
}

/* The beginning of a key, for the log. */
static const char *key_text(struct slice key, char text[KEY_TEXT])
{
    size_t len = key.len < KEY_TEXT ? key.len : KEY_TEXT - 1;

    for (size_t i = 0; i < len; i++)
        text[i] = key.data[i] > ' ' && key.data[i] < 127 ? (char)key.data[i] : '?';
    text[len] = '\0';
    return text;
}

/* At most one line a minute: it is one client's habit that makes many of them. */
static void host_piling(void *arg, struct slice key, uint32_t siblings)
{
    struct worker *w = arg;
    char text[KEY_TEXT];
    uint64_t now = loop_now_us(w->loop);

    if (w->piling_said_us != 0 && now < w->piling_said_us + PILING_US)
        return;
    w->piling_said_us = now;
    log_warn("key '%s' has %u siblings; writes are refused at %u siblings or %u MiB. "
             "Clients should read it with CW.GET and write it with that context",
             key_text(key, text), siblings, w->conf.limits.siblings, LIMIT_SIBLING_BYTES >> 20);
}

static void host_silent(void *arg, uint16_t member, uint16_t worker)
{
    struct worker *w = arg;

    link_set_doubt(w->links, member, worker);
}

static bool host_answers(void *arg, uint16_t member, uint16_t worker)
{
    return link_set_answers(((struct worker *)arg)->links, member, worker);
}

static uint32_t host_round_trip_us(void *arg, uint16_t member)
{
    return link_set_round_trip_us(((struct worker *)arg)->links, member);
}

static int host_load_at(void *arg, uint32_t partition, const struct position *pos,
                        struct slice *object, uint64_t *lsn)
{
    struct worker *w = arg;
    int rc = open_vnode(w, partition, false);

    (void)lsn;
    if (rc != 0)
        return rc;
    begin_load();
    rc = store_get_at(w->store, partition, pos, object);
    return end_load(rc);
}

static int host_standing(void *arg, uint32_t partition, uint64_t *horizon_ms)
{
    struct worker *w = arg;

    return store_standing(w->store, partition, horizon_ms);
}

static void host_late(void *arg, uint32_t partition)
{
    struct worker *w = arg;

    store_note_late(w->store, partition);
}

/* A value that is dropped because it was deleted long ago elsewhere: people may want to look at it. */
static void host_set_aside(void *arg, struct slice object)
{
    struct worker *w = arg;
    char path[CONF_PATH + 64];

    if (w->dead_fd < 0) {
        snprintf(path, sizeof path, "%s/quarantine", w->conf.node.data_dir);
        mkdir(path, 0700);
        snprintf(path, sizeof path, "%s/quarantine/dead-%u", w->conf.node.data_dir, w->index);
        w->dead_fd = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
    }
    if (w->dead_fd < 0 || w->dead_bytes + object.len > DEAD_BYTES)
        return;
    if (write(w->dead_fd, object.data, object.len) == (ssize_t)object.len)
        w->dead_bytes += object.len;
}

static int host_drop(void *arg, uint32_t partition, const struct position *pos, struct slice key,
                     uint64_t *lsn)
{
    struct worker *w = arg;

    return store_remove(w->store, partition, pos, key, lsn);
}

static int host_page_get(void *arg, uint32_t partition, const struct position *pos,
                         const uint8_t *id, struct slice *page)
{
    struct worker *w = arg;
    int rc = open_vnode(w, partition, false);

    if (rc != 0)
        return rc;
    begin_load();
    return end_load(store_page_get(w->store, partition, pos, id, page));
}

static int host_page_put(void *arg, uint32_t partition, const struct position *pos,
                         const uint8_t *id, struct slice page)
{
    struct worker *w = arg;
    int rc = open_vnode(w, partition, true);

    return rc != 0 ? rc : store_page_put(w->store, partition, pos, id, page);
}

static int host_page_remove(void *arg, uint32_t partition, const struct position *pos,
                            const uint8_t *id)
{
    return store_page_remove(((struct worker *)arg)->store, partition, pos, id);
}

static int host_page_scan(void *arg, uint32_t partition, const uint8_t *from, uint32_t max,
                          uint8_t (*keys)[COORD_PAGE_KEY], uint32_t *count, uint8_t *next)
{
    struct worker *w = arg;

    begin_load();
    return end_load(store_page_scan(w->store, partition, from, max, keys, count, next));
}

static uint64_t host_page_charge(void *arg, uint16_t member, size_t bytes)
{
    return page_rate_charge(arg, member, bytes);
}

static bool host_admits_bulk(void *arg)
{
    return store_admits_bulk(((struct worker *)arg)->store);
}

static void host_pages_lost(void *arg, struct slice key, bool dropped)
{
    static struct log_limit limit;
    struct worker *w = arg;
    char text[KEY_TEXT];

    worker_seg_count(&w->seg, CTR_collection_repair_failures, 1);
    log_limited(&limit, LOG_ERROR, "key '%s' has lost pages that no reachable replica has: %s",
                key_text(key, text),
                dropped ? "this node drops its version, and takes that of the others"
                        : "start the other replicas, or else delete the key or restore it");
}

void coord_host_fill(struct worker *w, struct coord_host *out)
{
    *out = (struct coord_host){
        .arg = w,
        .send = host_send,
        .reachable = host_reachable,
        .load = host_load,
        .load_summary = host_load_summary,
        .prefetch = host_prefetch,
        .fetch = host_fetch,
        .store = host_store,
        .append = host_append,
        .has_room = host_has_room,
        .next_dot = host_next_dot,
        .witness_dot = host_witness_dot,
        .hint_add = host_hint_add,
        .remote_hint_add = host_remote_hint_add,
        .load_at = host_load_at,
        .standing = host_standing,
        .late = host_late,
        .drop = host_drop,
        .set_aside = host_set_aside,
        .reply = host_reply,
        .count = host_count,
        .silent = host_silent,
        .answers = host_answers,
        .round_trip_us = host_round_trip_us,
        .now_ns = clock_mono_ns,
        .piling = host_piling,
        .page_get = host_page_get,
        .page_put = host_page_put,
        .page_remove = host_page_remove,
        .page_scan = host_page_scan,
        .page_charge = host_page_charge,
        .admits_bulk = host_admits_bulk,
        .pages_lost = host_pages_lost,
    };
}

bool coord_host_whole(const struct worker *w, uint32_t partition)
{
    uint64_t horizon_ms;

    return store_vnode_id(w->store, partition) != 0 &&
           store_standing(w->store, partition, &horizon_ms) == STANDING_WHOLE;
}

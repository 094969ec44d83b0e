/* An engine over a map, for tests and benches of the client side: answers at once, or keeps answers
 * until the test delivers them in the order it likes. Not thread-safe; never frees a key.
 *
 * The workers call their protocols directly. So the Makefile links these tests with --wrap for each function
 * that this file defines with the prefix __wrap_. */
#ifndef CLOCKWISE_TESTS_FAKE_ENGINE_H
#define CLOCKWISE_TESTS_FAKE_ENGINE_H

#include "base/err.h"
#include "base/hash.h"
#include "core/available/coord/coord_query.h"
#include "core/available/object/object.h"
#include "core/linearizable/dispatch/group_dispatch.h"
#include "core/linearizable/follower/group_reader.h"
#include "workers/acl/acl_author.h"
#include "workers/acl/acl_edit.h"
#include "workers/available/order/key_order.h"
#include "workers/client/catalog_wait.h"
#include "workers/client/clients.h"
#include "workers/client/engine.h"
#include "workers/connection/connection.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>

#define FAKE_SLOTS (1u << 16)

struct fake_entry {
    struct slice key;
    struct buf object;
    uint64_t dot;
};

struct fake_answer {
    uint64_t token;
    struct coord_reply reply;
    uint8_t *object;
};

/* What the wrapped functions call, with the fake as `arg`. A test may replace any of them. */
struct fake_calls {
    int (*put)(void *arg, uint64_t token, const struct msg_PUT *put);
    int (*get)(void *arg, uint64_t token, const struct msg_GET *get);

    /* If NULL, the wrapper answers as for one coordinator, and for groups without a known leader. */
    uint32_t (*next_coordinator)(void *arg, const struct msg_PUT *put);
    uint32_t (*last_coordinator)(void *arg);
    uint8_t (*replicas)(void *arg, struct slice key);
    int (*submit)(void *arg, struct group_id group, struct group_pipeline *order, uint64_t token,
                  uint32_t flags, struct slice request);
    int (*route)(void *arg, struct group_id group, bool known, struct group_pipeline *order,
                 uint64_t token, uint32_t flags, struct slice request);
    int (*shard)(void *arg, uint32_t database, uint8_t bits, enum shard_order order,
                 uint64_t token);
    void (*cancel)(void *arg, struct group_id group, uint64_t waiter);
    bool (*has_deferred)(void *arg);
    uint16_t (*leader)(void *arg, struct group_id group);
    struct group_leader (*probe_leader)(void *arg, struct group_id group);
    void (*track)(void *arg, struct group_id group, enum group_track mode);
    bool (*track_confirmed)(void *arg, struct group_id group);
};

struct fake {
    struct engine engine;
    struct fake_calls calls;
    struct counter_block counters;
    struct traffic traffic[LIMIT_DATABASES];
    _Atomic uint64_t client_serial, slow_serial, cluster_pause;
    struct clients *clients;
    struct fake_entry *entries;
    struct object view;
    struct buf context;
    bool defer;    /* keep answers in `queue` */
    uint32_t room; /* requests taken before -ERR_BUSY; UINT32_MAX: all */
    bool pressure;
    int status; /* every request fails so */
    uint64_t keys, puts, gets;
    struct msg_PUT last_put;
    struct msg_GET last_get;
    struct fake_answer queue[8192];
    uint32_t queued;
};

static inline struct fake_entry *fake_find(struct fake *f, struct slice key)
{
    uint32_t at = (uint32_t)hash64(key.data, key.len) % FAKE_SLOTS;

    while (f->entries[at].key.data != NULL && !slice_equal(f->entries[at].key, key))
        at = (at + 1) % FAKE_SLOTS;
    if (f->entries[at].key.data == NULL) {
        uint8_t *copy = malloc(key.len + 1);
        memcpy(copy, key.data, key.len);
        f->entries[at].key = slice_of(copy, key.len);
        f->keys++;
        assert(f->keys < FAKE_SLOTS / 2);
    }
    return &f->entries[at];
}

static inline void fake_answer(struct fake *f, uint64_t token, struct coord_reply *reply)
{
    if (f->room != UINT32_MAX)
        f->room--;
    if (!f->defer) {
        key_order_reply(f->clients, token, reply);
        return;
    }
    assert(f->queued < sizeof f->queue / sizeof *f->queue);
    struct fake_answer *a = &f->queue[f->queued++];
    a->token = token;
    a->reply = *reply;
    a->object = malloc(reply->object.len + 1);
    if (reply->object.len > 0)
        memcpy(a->object, reply->object.data, reply->object.len);
    a->reply.object.data = a->object;
    a->reply.context = slice_of(NULL, 0);
}

/* Deliver the kept answer i; later ones move down. */
static inline void fake_deliver(struct fake *f, uint32_t i)
{
    assert(i < f->queued);
    struct fake_answer a = f->queue[i];
    memmove(&f->queue[i], &f->queue[i + 1], (--f->queued - i) * sizeof a);
    key_order_reply(f->clients, a.token, &a.reply);
    free(a.object);
}

static inline bool fake_allowed(const struct msg_PUT *put, bool existed, uint64_t ttl)
{
    if (!existed && (put->op == PUT_EXPIRE || (put->flags & PUT_IF_EXISTS)))
        return false;
    if (((put->flags & PUT_IF_NO_TTL) && ttl != 0) || ((put->flags & PUT_IF_TTL) && ttl == 0))
        return false;
    if ((put->flags & PUT_IF_LATER) && (ttl == 0 || put->expiry <= ttl))
        return false;
    return !((put->flags & PUT_IF_EARLIER) && ttl != 0 && put->expiry >= ttl);
}

static inline int fake_put(void *arg, uint64_t token, const struct msg_PUT *put)
{
    static struct causal context;
    struct fake *f = arg;
    struct coord_reply reply = {.status = f->status};
    struct sibling winner = {0};
    static char text[LIMIT_CONTEXT_TEXT];

    f->last_put = *put;
    if (f->room == 0)
        return -ERR_BUSY;
    f->puts++;
    struct fake_entry *e = fake_find(f, put->key);
    struct slice stored = slice_of(buf_head(&e->object), buf_len(&e->object));
    if (stored.len == 0 || object_open(&f->view, stored) != 0)
        object_empty(&f->view, put->key);
    bool existed = object_winner(&f->view, f->engine.wall_ms, &winner, NULL);
    struct buf old = {0}, fresh = {0};
    buf_append(&old, stored.data, stored.len);
    if (f->status == 0 && existed)
        reply.flags |= PUT_EXISTED;
    if (f->status == 0 && fake_allowed(put, existed, winner.expiry_ms)) {
        struct causal seen;
        struct object_write w = {.dot = {1, ++e->dot},
                                 .time = e->dot << 16,
                                 .expiry_ms =
                                     put->flags & PUT_KEEP_TTL ? winner.expiry_ms : put->expiry,
                                 .tombstone = put->op == PUT_DELETE,
                                 .value = put->op == PUT_EXPIRE ? winner.value : put->value,
                                 .request_id = put->request_id,
                                 .sibling_limit = LIMIT_SIBLINGS};
        if (w.tombstone)
            w.value = slice_of(NULL, 0);
        if (put->flags & PUT_HAS_CONTEXT) {
            reply.status = causal_from_text(&seen, put->key, put->context);
            w.seen = &seen;
        }
        if (reply.status == 0)
            reply.status = object_put(&f->view, &w, &fresh, &context);
        if (reply.status >= 0) {
            reply.status = 0;
            reply.got = 1;
            reply.flags |= PUT_APPLIED;
            buf_free(&e->object);
            e->object = fresh;
            int n = causal_to_text(&context, put->key, text, sizeof text);
            assert(n >= 0);
            reply.context = slice_of(text, (size_t)n);
        }
    }
    if (put->flags & PUT_RETURN_OLD)
        reply.object = slice_of(buf_head(&old), buf_len(&old));
    fake_answer(f, token, &reply);
    buf_free(&old);
    return 0;
}

static inline int fake_get(void *arg, uint64_t token, const struct msg_GET *get)
{
    struct fake *f = arg;
    struct coord_reply reply = {.status = f->status, .need = 2, .got = 1};

    f->last_get = *get;
    if (f->room == 0)
        return -ERR_BUSY;
    f->gets++;
    struct fake_entry *e = fake_find(f, get->key);
    if (f->status == 0)
        reply.object = slice_of(buf_head(&e->object), buf_len(&e->object));
    fake_answer(f, token, &reply);
    return 0;
}

static inline bool fake_pressure(void *arg)
{
    return ((struct fake *)arg)->pressure;
}

static inline void fake_info(void *arg, struct worker_info *info)
{
    const struct fake *f = arg;

    info->counters[CTR_store_live_keys] = f->keys;
    info->durability = "always";
}

static inline bool fake_config(void *arg, unsigned i, const char **name, char *value, size_t size)
{
    (void)arg;
    *name = i == 0 ? "durability" : "port";
    snprintf(value, size, "%s", i == 0 ? "always" : "7379");
    return i < 2;
}

/* As worker 0 of a node that is alone, without the catalog's replica. */
static inline void fake_change(void *arg, uint64_t token, struct slice author, struct slice request)
{
    struct fake *f = arg;
    struct catalog *empty = catalog_new(1, NULL, NULL);
    struct catalog_draft d = catalog_draft_begin(empty, 1);
    struct acl_edit e = {.acl = &f->clients->acl, .draft = &d, .seed = token};
    struct coord_reply reply = {0};
    uint8_t count[VARINT_MAX];

    bool of_users = request.data[0] == SUBJECT_USERS; /* otherwise it flushes no libraries */

    assert(acl_author_is_allowed(&f->clients->acl, author));
    slice_skip(&request, 1);
    if (of_users && !acl_edit_draft(&e, request))
        reply = (struct coord_reply){.status = -ERR_INVAL, .object = slice_str(e.error)};
    else if (of_users && e.count >= 0)
        reply.object = slice_of(count, (size_t)(varint_store(count, (uint64_t)e.count) - count));
    int rc = acl_catalog_apply(&f->clients->acl, d.writes, false, &(uint64_t){0});

    assert(rc == 0);
    clients_users_changed(f->clients);
    clients_reply(f->clients, token, &reply);
    catalog_draft_free(&d);
    catalog_free(empty);
}

static inline void fake_sync(void *arg, enum catalog_scope scope, uint64_t token)
{
    (void)scope;
    clients_reply(((struct fake *)arg)->clients, token, &(struct coord_reply){0});
}

/* The engine's coord and group_set point to the fake. */
static inline struct fake *fake_of(const void *protocol)
{
    return (struct fake *)(uintptr_t)protocol;
}

#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wunused-parameter"

/* NOLINTBEGIN(bugprone-reserved-identifier) */

/* The compiler checks each wrapper against the function that it replaces. */
#define WRAPS(name) typeof(name) __wrap_##name

WRAPS(coord_put);
int __wrap_coord_put(struct coord *c, uint64_t token, const struct msg_PUT *put, uint64_t now_us,
                     uint64_t wall_ms)
{
    return fake_of(c)->calls.put(c, token, put);
}

WRAPS(coord_get);
int __wrap_coord_get(struct coord *c, uint64_t token, const struct msg_GET *get, uint64_t now_us,
                     uint64_t wall_ms)
{
    return fake_of(c)->calls.get(c, token, get);
}

WRAPS(coord_get_after);
int __wrap_coord_get_after(struct coord *c, uint64_t token, const struct msg_GET *get,
                           struct slice context, uint64_t now_us, uint64_t wall_ms)
{
    return -ERR_UNAVAILABLE;
}

WRAPS(coord_query);
int __wrap_coord_query(struct coord *c, uint64_t token, const struct object *object,
                       struct slice request, uint64_t now_us, uint64_t wall_ms)
{
    return -ERR_UNAVAILABLE;
}

WRAPS(coord_next_coordinator);
uint32_t __wrap_coord_next_coordinator(const struct coord *c, const struct msg_PUT *put)
{
    struct fake *f = fake_of(c);

    return f->calls.next_coordinator != NULL ? f->calls.next_coordinator(f, put) : 0;
}

WRAPS(coord_last_coordinator);
uint32_t __wrap_coord_last_coordinator(const struct coord *c)
{
    struct fake *f = fake_of(c);

    return f->calls.last_coordinator != NULL ? f->calls.last_coordinator(f) : 0;
}

WRAPS(coord_replicas);
uint8_t __wrap_coord_replicas(const struct coord *c, struct slice key)
{
    struct fake *f = fake_of(c);

    return f->calls.replicas != NULL ? f->calls.replicas(f, key) : LIMIT_REPLICAS;
}

WRAPS(coord_check_mergeable);
int __wrap_coord_check_mergeable(const struct coord *c, struct slice key)
{
    return 0;
}

WRAPS(group_set_submit);
int __wrap_group_set_submit(struct group_set *s, struct group_id id, struct group_pipeline *order,
                            uint64_t token, uint32_t flags, struct slice request)
{
    struct fake *f = fake_of(s);

    return f->calls.submit != NULL ? f->calls.submit(f, id, order, token, flags, request)
                                   : -ERR_UNAVAILABLE;
}

WRAPS(group_set_route);
int __wrap_group_set_route(struct group_set *s, uint32_t database, struct group_pipeline *order,
                           uint64_t token, uint32_t flags, struct slice request)
{
    struct fake *f = fake_of(s);

    return f->calls.route != NULL
               ? f->calls.route(f, group_of(database), false, order, token, flags, request)
               : -ERR_UNAVAILABLE;
}

WRAPS(group_set_route_to);
int __wrap_group_set_route_to(struct group_set *s, struct group_id id, struct group_pipeline *order,
                              uint64_t token, uint32_t flags, struct slice request)
{
    struct fake *f = fake_of(s);

    return f->calls.route != NULL ? f->calls.route(f, id, true, order, token, flags, request)
                                  : -ERR_UNAVAILABLE;
}

WRAPS(group_set_shard);
int __wrap_group_set_shard(struct group_set *s, uint32_t database, uint8_t bits,
                           enum shard_order order, uint64_t token)
{
    struct fake *f = fake_of(s);

    return f->calls.shard != NULL ? f->calls.shard(f, database, bits, order, token)
                                  : -ERR_UNAVAILABLE;
}

WRAPS(group_set_cut);
int __wrap_group_set_cut(struct group_set *s, uint32_t database, uint64_t backup, uint64_t token)
{
    return -ERR_UNAVAILABLE;
}

WRAPS(group_dispatch_cancel);
void __wrap_group_dispatch_cancel(struct group_set *s, struct group_id id, uint64_t waiter)
{
    struct fake *f = fake_of(s);

    if (f->calls.cancel != NULL)
        f->calls.cancel(f, id, waiter);
}

WRAPS(group_set_has_deferred);
bool __wrap_group_set_has_deferred(const struct group_set *s)
{
    struct fake *f = fake_of(s);

    return f->calls.has_deferred != NULL ? f->calls.has_deferred(f) : false;
}

WRAPS(group_set_leader);
uint16_t __wrap_group_set_leader(struct group_set *s, struct group_id id)
{
    struct fake *f = fake_of(s);

    return f->calls.leader != NULL ? f->calls.leader(f, id) : RING_NO_OWNER;
}

WRAPS(group_set_probe_leader);
struct group_leader __wrap_group_set_probe_leader(struct group_set *s, struct group_id id)
{
    struct fake *f = fake_of(s);

    return f->calls.probe_leader != NULL ? f->calls.probe_leader(f, id)
                                         : (struct group_leader){.member = RING_NO_OWNER};
}

WRAPS(group_set_track);
void __wrap_group_set_track(struct group_set *s, struct group_id id, enum group_track mode)
{
    struct fake *f = fake_of(s);

    if (f->calls.track != NULL)
        f->calls.track(f, id, mode);
}

WRAPS(group_set_track_confirmed);
bool __wrap_group_set_track_confirmed(const struct group_set *s, struct group_id id)
{
    struct fake *f = fake_of(s);

    return f->calls.track_confirmed != NULL ? f->calls.track_confirmed(f, id) : true;
}

WRAPS(group_set_may_cross);
bool __wrap_group_set_may_cross(const struct group_set *s, uint32_t database)
{
    return true;
}

WRAPS(group_set_is_cut_off);
bool __wrap_group_set_is_cut_off(struct group_set *s, struct group_id id)
{
    return false;
}

WRAPS(group_reader_open);
struct group_reader *__wrap_group_reader_open(struct group_set *s, uint64_t since_ms)
{
    return NULL;
}

WRAPS(group_set_backlog);
void __wrap_group_set_backlog(struct group_set *s, uint32_t database, uint64_t since_ms) {}

WRAPS(group_set_throttle);
void __wrap_group_set_throttle(struct group_set *s, struct group_id id) {}

WRAPS(group_set_expect_pause);
void __wrap_group_set_expect_pause(struct group_set *s) {}

/* The calls that go up to the worker. It is alone, idle and ready. */

static inline void lone_replica(void *arg, struct group_id group, struct group_status *out) {}

static inline bool lone_is_relaxed(void *arg, const struct slice *key)
{
    return false;
}

static inline void lone_prefetch(void *arg, const struct slice *keys, uint32_t count) {}

static inline void lone_prefetch_at(void *arg, const struct position *positions, uint32_t count) {}

static inline int lone_send_batch(void *arg, uint16_t worker, const struct msg *m)
{
    return -ERR_UNAVAILABLE;
}

static inline bool lone_answers(void *arg, uint16_t member, uint16_t worker)
{
    return true;
}

static inline bool lone_ended(void *arg, uint16_t member)
{
    return false;
}

static inline enum sentinel_reach lone_reach(void *arg, uint16_t member, bool probe)
{
    return SENTINEL_ACTIVE;
}

static inline uint64_t lone_siblings_clients(void *arg, uint64_t mine)
{
    return 0;
}

static inline bool lone_room_elsewhere(void *arg)
{
    return false;
}

static inline void lone_wake_emptiest(void *arg) {}

static inline uint16_t lone_find_busy_leader(void *arg)
{
    return CLIENTS_NO_WORKER;
}

/* They leave this worker no more than its share. */
static inline uint64_t lone_other_workers_output(void *arg)
{
    return UINT32_MAX;
}

static inline bool lone_first_refusal(void *arg, uint32_t kind)
{
    return false;
}

static inline int lone_scan(void *arg, uint64_t token, const struct engine_scan *scan)
{
    return -ERR_NOTFOUND;
}

static inline int lone_count(void *arg, uint64_t token, uint16_t member, uint16_t worker)
{
    return -ERR_UNAVAILABLE;
}

static inline int lone_run(void *arg, uint64_t token, uint16_t worker, struct slice words)
{
    return -ERR_UNAVAILABLE;
}

static inline void lone_answered(void *arg, bool write, uint64_t us) {}

static inline void lone_sum_traffic(void *arg, uint32_t database, struct traffic *sum) {}

static inline void lone_publish_clients(void *arg) {}

static inline int lone_show(void *arg, uint64_t token, uint16_t member, struct slice key)
{
    return -ERR_UNAVAILABLE;
}

static inline int lone_request_script_control(void *arg, uint64_t token, uint16_t member,
                                              uint16_t worker, uint32_t database,
                                              enum engine_script_action action)
{
    return -ERR_UNAVAILABLE;
}

static inline int lone_pause_cluster(void *arg, uint64_t token, const struct engine_pause *pause)
{
    return -ERR_BUSY;
}

static inline bool lone_has_newer_view(void *arg)
{
    return false;
}

static inline enum engine_readiness lone_readiness(void *arg, uint32_t database)
{
    return ENGINE_READY;
}

static inline int lone_admin(void *arg, uint64_t token, struct slice request)
{
    return -ERR_UNAVAILABLE;
}

static inline int lone_config_set(void *arg, const struct engine_setting *pairs, uint32_t count,
                                  bool dry, uint32_t *bad, char why[ENGINE_WHY])
{
    return -ERR_NOTFOUND;
}

static inline void lone_compact(void *arg, enum engine_compact_verb verb, struct slice indexes,
                                uint64_t fields[ENGINE_COMPACT_FIELDS])
{
}

/* NOLINTEND(bugprone-reserved-identifier) */

#pragma GCC diagnostic pop

static inline struct fake *fake_new(struct loop *loop)
{
    struct fake *f = calloc(1, sizeof *f);

    f->entries = calloc(FAKE_SLOTS, sizeof *f->entries);
    f->room = UINT32_MAX;
    f->client_serial = 1;
    f->calls = (struct fake_calls){.put = fake_put, .get = fake_get};
    f->engine = (struct engine){.arg = f,
                                .now_us = 1000000,
                                .wall_ms = 1700000000000u,
                                .conf = {.max_clients = 1000},
                                .coord = (struct coord *)f,
                                .group_set = (struct group_set *)f,
                                .counters = &f->counters,
                                .traffic = f->traffic,
                                .client_serial = &f->client_serial,
                                .slow_serial = &f->slow_serial,
                                .cluster_pause = &f->cluster_pause,
                                .replica = lone_replica,
                                .is_relaxed = lone_is_relaxed,
                                .prefetch = lone_prefetch,
                                .prefetch_at = lone_prefetch_at,
                                .send_batch = lone_send_batch,
                                .answers = lone_answers,
                                .ended = lone_ended,
                                .reach = lone_reach,
                                .siblings_clients = lone_siblings_clients,
                                .room_elsewhere = lone_room_elsewhere,
                                .wake_emptiest = lone_wake_emptiest,
                                .find_busy_leader = lone_find_busy_leader,
                                .other_workers_output = lone_other_workers_output,
                                .first_refusal = lone_first_refusal,
                                .scan = lone_scan,
                                .count = lone_count,
                                .run = lone_run,
                                .answered = lone_answered,
                                .sum_traffic = lone_sum_traffic,
                                .publish_clients = lone_publish_clients,
                                .show = lone_show,
                                .request_script_control = lone_request_script_control,
                                .pause_cluster = lone_pause_cluster,
                                .has_newer_view = lone_has_newer_view,
                                .readiness = lone_readiness,
                                .admin = lone_admin,
                                .config_set = lone_config_set,
                                .compact = lone_compact,
                                .pressure = fake_pressure,
                                .info = fake_info,
                                .scripts = {.caught_up = true,
                                            .catalog = catalog_new(1, NULL, NULL),
                                            .sync = fake_sync,
                                            .change = fake_change},
                                .config = fake_config};
    int rc = clients_open(&f->clients, loop, &f->engine);
    assert(rc == 0);
    return f;
}

static inline void fake_free(struct fake *f)
{
    clients_close(f->clients);
    catalog_free(f->engine.scripts.catalog);
    for (uint32_t i = 0; i < FAKE_SLOTS; i++) {
        free((void *)(uintptr_t)f->entries[i].key.data);
        buf_free(&f->entries[i].object);
    }
    for (uint32_t i = 0; i < f->queued; i++)
        free(f->queue[i].object);
    free(f->entries);
    free(f);
}

#endif

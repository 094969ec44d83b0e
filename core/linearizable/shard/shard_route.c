/* Sends a request to the shard of its keys or to a coordinator, and keeps a connection's requests in order.
 * must_wait() has the rules. */
#include "core/linearizable/data/data_shard.h"
#include "core/linearizable/shard/shard_txn.h"

#include <stdlib.h>

#define NO_SHARD UINT32_MAX
#define ACROSS   (UINT32_MAX - 1)

/* A rerouted script may only have been new. One that has really used several shards is remembered for longer. */
#define SUSPECTED_RUNS   2
#define CROSS_SHARD_RUNS 64

#define CLIENT_FLAGS (GROUP_WRITE | GROUP_FREES | GROUP_SCRIPT | GROUP_TRACKED | GROUP_BLOCKS)

/* A request that was taken back from its session. */
struct queued {
    struct queued *next;
    uint64_t token, age_ms;
    uint32_t flags;
    uint32_t shard; /* in which it was */
    bool rerouted;  /* it needs a coordinator */
    bool timed_out; /* it fails instead of being sent */
    size_t len;
    uint8_t bytes[];
};

/*   READY ──a deferral──► DEFERRED ──the timer──► PROBING
 *     ▲                    │    ▲                  │   │
 *     ├────────WAKE────────┘    └────a deferral────┘   │
 *     └────────────────WAKE, or a reply────────────────┘ */
enum queue_state {
    QUEUE_READY,    /* its requests are sent as soon as their order allows */
    QUEUE_DEFERRED, /* they wait for a lock or the disk (group_defer.h) */
    QUEUE_PROBING /* only the first is sent. It renews its place at the leader, and makes up for a lost WAKE */
};

/* A connection's requests in one shard. */
struct lane {
    struct group_pipeline pipeline;
    bool unlocked; /* a WAKE may have passed the deferral that it ends */
};

/* The unanswered requests of one connection. It is free again when they have their replies. */
struct shard_pipeline {
    struct hashmap_node node;    /* in the router's `named`, unless its hash is 0 */
    uint64_t name;               /* for struct group_pipeline; the low half is its place, from 1 */
    struct shard_pipeline *next; /* among those that are free, or have a queue */
    uint32_t database;
    uint32_t sent;
    uint32_t bits;  /* of the map by which they were sent */
    uint32_t shard; /* of the last one that was sent, or ACROSS */
    bool stays;     /* all later ones must go to that shard */
    bool adopted;   /* its connection does not know it */
    bool dropped;   /* one could not be taken back; new ones wait for the rest */
    struct queued *queue, **taken_back; /* the second is where the next one is inserted */
    uint32_t returned; /* at the front of the queue: taken back since the last was sent */
    enum queue_state state;
    uint64_t probe_ms;          /* QUEUE_DEFERRED ends then */
    uint64_t deferred_since_ms; /* not 0: shard 0 has deferred some of the queue */
    struct group_id full; /* with `awaits_room`: the group whose session has refused the first */
    bool awaits_room;

    /* A request across shards. */
    uint64_t token;
    uint32_t script_hash; /* 0 unless its declared keys are in one shard */

    uint32_t shard_count;
    struct lane *by_shard;
};

struct target {
    uint32_t bits, shard;
    struct group_key_use reach;
    uint32_t script_hash;
};

static struct shard_pipeline *pipeline_at(const struct shard_router *all, uint32_t place)
{
    ASSERT(place > 0 && place * sizeof(struct shard_pipeline *) <= buf_len(&all->pipelines));
    return ((struct shard_pipeline **)(void *)all->pipelines.data)[place - 1];
}

static bool is_idle(const struct shard_pipeline *p)
{
    return p->sent == 0 && p->queue == NULL;
}

static void release_if_idle(struct shard_router *all, struct shard_pipeline *p)
{
    if (!is_idle(p))
        return;
    all->adopted[p->database] -= p->adopted;
    p->adopted = false;
    if (p->node.hash != 0)
        hashmap_remove(&all->named, &p->node);
    p->node.hash = 0;
    p->name += (uint64_t)1 << 32;
    p->next = all->free_pipelines;
    all->free_pipelines = p;
}

/* The pipeline with this name, or an idle one. NULL without memory. */
static struct shard_pipeline *pipeline_of(struct shard_router *all, uint64_t name)
{
    struct shard_pipeline *p = name != 0 ? pipeline_at(all, (uint32_t)name) : NULL;

    if (p != NULL && p->name == name)
        return p;
    if ((p = all->free_pipelines) != NULL) {
        all->free_pipelines = p->next;
        return p;
    }
    if ((p = calloc(1, sizeof *p)) == NULL ||
        buf_append(&all->pipelines, &p, sizeof(struct shard_pipeline *)) != 0) {
        free(p);
        return NULL;
    }
    p->name = buf_len(&all->pipelines) / sizeof(struct shard_pipeline *);
    return p;
}

/* What an earlier connection has left in a pipeline is answered, and so does no harm. */
static struct group_pipeline *pipeline_in(struct shard_pipeline *p, const struct target *to)
{
    uint32_t count = 1u << to->bits;

    if (to->shard >= p->shard_count) {
        struct lane *by_shard = realloc(p->by_shard, count * sizeof *by_shard);

        if (by_shard == NULL)
            return NULL;
        memset(by_shard + p->shard_count, 0, (count - p->shard_count) * sizeof *by_shard);
        p->by_shard = by_shard;
        p->shard_count = count;
    }
    return &p->by_shard[to->shard].pipeline;
}

/* Targets. */

static void add_key(void *target, struct slice name)
{
    struct target *to = target;
    uint32_t shard = data_shard_of_key(name, to->bits);

    to->shard = to->shard == NO_SHARD || to->shard == shard ? shard : ACROSS;
}

static struct cross_shard_script *cross_shard_script_of(struct shard_router *all, uint32_t hash)
{
    return &all->cross_shard_scripts[hash / 2 % CROSS_SHARD_SCRIPTS];
}

/* A request without keys goes to `group`. */
static int find_target(struct shard_router *all, struct group_id group, uint32_t flags,
                       struct slice request, bool rerouted, struct target *to)
{
    to->bits = all->set->open_bits[group_database(group)];
    to->shard = NO_SHARD;
    to->script_hash = 0;
    int rc = group_keys_visit(request, flags, add_key, to, &to->reach);

    if (to->bits == 0) {
        to->shard = 0;
        return 0;
    }
    if (to->reach.all)
        to->shard = ACROSS;
    if (to->reach.unforeseen && to->shard != ACROSS && (rerouted || all->has_cross_shard_scripts)) {
        uint32_t hash = (uint32_t)hash64(to->reach.script.data, to->reach.script.len) | 1;
        struct cross_shard_script *script = cross_shard_script_of(all, hash);

        if (rerouted)
            *script = (struct cross_shard_script){hash, SUSPECTED_RUNS};
        all->has_cross_shard_scripts = true;
        to->script_hash = script->hash == hash && script->runs > 0 ? hash : 0;
    }
    if (rerouted || to->script_hash != 0)
        to->shard = ACROSS;
    else if (to->shard == NO_SHARD)
        to->shard = group_shard(group) & ((1u << to->bits) - 1);
    return rc;
}

bool shard_route_has_moved(struct group_set *s, struct group_id group, uint32_t flags,
                           struct slice request)
{
    struct shard_router *all = shard_router_of(s);
    struct target to;

    return all == NULL || find_target(all, group, flags, request, false, &to) != 0 ||
           to.shard != group_shard(group);
}

/* Sending. */

static void end_across(struct shard_txn *t, int status, struct slice reply)
{
    struct shard_router *all = t->all;
    struct shard_pipeline *p = t->arg;
    struct cross_shard_script *script = cross_shard_script_of(all, p->script_hash);
    uint64_t token = p->token;

    ASSERT(p->sent == 1 && p->shard == ACROSS);
    if (status == -ERR_REROUTE) {
        const struct shard_returned returned = {
            .token = token,
            .request = {(uint8_t)t->flags, buf_slice(&t->request)},
            .status = status};

        if (!shard_route_take_back(all->set, (uint32_t)p->name, &returned))
            all->set->host.reply(all->set->host.context, token, -ERR_NOMEM, reply);
        return;
    }
    if (p->script_hash != 0 && script->hash == p->script_hash && script->runs > 0)
        script->runs = shard_txn_crosses_shards(t) ? CROSS_SHARD_RUNS : script->runs - 1;
    shard_route_on_reply(all->set, (uint32_t)p->name);
    all->set->host.reply(all->set->host.context, token, status, reply);
}

static int send_across(struct shard_router *all, struct shard_pipeline *p, const struct target *to,
                       uint64_t token, uint32_t flags, struct slice request)
{
    struct shard_txn *t = shard_txn_new(all, p->database, to->bits, end_across, p);
    int rc = t != NULL ? shard_txn_start_request(t, token, flags, request) : -ERR_NOMEM;

    p->token = token;
    p->script_hash = to->script_hash;
    return rc;
}

static bool must_wait(const struct shard_pipeline *p, const struct target *to, uint32_t flags)
{
    if (p->sent == 0)
        return false;
    /* A transaction uses the control sessions, so it could pass a request for one of its shards, or be passed. */
    if (to->shard == ACROSS || p->shard == ACROSS)
        return true;
    /* A key may have moved, and its earlier request is then rerouted. */
    if (to->bits != p->bits && !GROUP_BUG(SHARD_NEW_MAP_OVERTAKES))
        return true;
    /* Any long request may be rerouted, and a blocking command is not taken back with it. */
    if (flags & GROUP_BLOCKS && !GROUP_BUG(SHARD_BLOCK_OVERTAKES))
        return true;
    /* A script or SORT may yet be rerouted to this request's shard, and would then run after it. With `ordered`, no
     * two shards may run a pipeline out of order. */
    return p->stays && to->shard != p->shard && !GROUP_BUG(SHARD_PIPELINE_UNORDERED);
}

/* `blocked` gets what cancels a request with GROUP_BLOCKS. Such a request is its connection's last, and is not counted. */
static int send(struct shard_router *all, struct shard_pipeline *p, const struct target *to,
                uint64_t token, uint32_t flags, struct slice request,
                struct group_pipeline *blocked)
{
    struct group_set *s = all->set;
    struct group_id group = group_of_shard(p->database, to->shard != ACROSS ? to->shard : 0);
    struct group_forwarder *f = &s->forwarders[group.number];
    struct group_pipeline *pipeline = NULL;

    if (must_wait(p, to, flags))
        return -ERR_AGAIN;
    if (to->shard == ACROSS && flags & GROUP_BLOCKS)
        return shard_wait_start(all, p->database, blocked, token, flags, request);
    int rc = to->shard == ACROSS ? send_across(all, p, to, token, flags, request)
             : (pipeline = pipeline_in(p, to)) == NULL
                 ? -ERR_NOMEM
                 : group_set_submit(s, group, pipeline, token, flags, request);

    if (rc == 0 && flags & GROUP_BLOCKS) {
        blocked->group = group;
        blocked->waiter = pipeline->waiter;
        *pipeline =
            (struct group_pipeline){0}; /* another connection may get it before the answer */
    } else if (rc == 0) {
        if (pipeline != NULL)
            group_forwarder_pending(f, f->end - 1)->pipeline_id = (uint32_t)p->name;
        p->stays = (p->sent > 0 && p->stays) || to->reach.unforeseen || s->ordered[p->database];
        p->shard = to->shard;
        p->bits = to->bits;
        p->sent++;
    }
    return rc;
}

/* The connection's last request is from before the database had shards, and may be in an adopted pipeline. */
static bool may_be_adopted(const struct group_set *s, const struct group_pipeline *pipeline)
{
    return pipeline->last != 0 && s->shards != NULL &&
           s->shards->adopted[group_database(pipeline->group)] > 0;
}

static uint64_t request_id(struct group_id group, uint64_t number)
{
    return number | (uint64_t)group_database(group) << 56;
}

/* Are earlier requests of this connection in a pipeline of shard_route_name()? */
static bool was_deferred(const struct group_set *s, const struct group_pipeline *pipeline)
{
    return s->shards != NULL && !GROUP_BUG(COLD_DEFERRED_OVERTAKEN) &&
           hashmap_find(&s->shards->named, request_id(pipeline->group, pipeline->last)) != NULL;
}

/* Most requests are never deferred, so they get no pipeline. */
static int send_unsharded(struct group_set *s, struct group_id group,
                          struct group_pipeline *pipeline, uint64_t token, uint32_t flags,
                          struct slice request)
{
    struct group_forwarder *f = &s->forwarders[group.number];

    if (may_be_adopted(s, pipeline))
        return -ERR_BUSY;
    f->has_labels = true;
    /* A blocking command would not be taken back with its predecessor. */
    if (flags & GROUP_BLOCKS && pipeline->group.number == group.number &&
        !group_forwarder_is_answered(f, pipeline->last) &&
        group_forwarder_pending(f, pipeline->last)->client != 0)
        return -ERR_AGAIN;
    int rc = group_set_submit(s, group, pipeline, token, flags, request);

    if (rc == 0 && !(flags & GROUP_BLOCKS))
        group_forwarder_pending(f, f->end - 1)->client = GROUP_UNNAMED_CLIENT;
    return rc;
}

static int route(struct group_set *s, uint32_t database, uint32_t shard,
                 struct group_pipeline *pipeline, uint64_t token, uint32_t flags,
                 struct slice request)
{
    ASSERT(database < LIMIT_DATABASES);
    if (was_deferred(s, pipeline))
        return -ERR_AGAIN;
    if (s->open_bits[database] == 0)
        return send_unsharded(s, group_of(database), pipeline, token, flags, request);
    if (pipeline->last != 0 &&
        !group_forwarder_is_answered(&s->forwarders[pipeline->group.number], pipeline->last))
        return -ERR_AGAIN;
    if (may_be_adopted(s, pipeline))
        return -ERR_BUSY;
    struct shard_router *all = shard_router_of(s);
    struct shard_pipeline *p = all != NULL ? pipeline_of(all, pipeline->pipeline_id) : NULL;
    struct target to = {.bits = s->open_bits[database], .shard = shard};

    if (p == NULL)
        return -ERR_NOMEM;
    if (p->queue != NULL || p->dropped || (p->sent > 0 && p->database != database))
        return -ERR_AGAIN;
    *pipeline = (struct group_pipeline){.group = group_of(database), .pipeline_id = p->name};
    p->database = database;
    /* The host has chosen the shard by its view. */
    int rc = shard == NO_SHARD || s->view->shards[database].bits != to.bits
                 ? find_target(all, group_of_shard(database, shard != NO_SHARD ? shard : 0), flags,
                               request, false, &to)
                 : 0;

    /* New requests would otherwise take all room that replies make, and starve those that were taken back. */
    if (rc == 0 && all->queued > 0 && to.shard != ACROSS &&
        s->forwarders[group_of_shard(database, to.shard).number].awaiting_room > 0)
        rc = -ERR_BUSY;
    rc = rc != 0 ? rc : send(all, p, &to, token, flags, request, pipeline);
    release_if_idle(all, p);
    return rc;
}

int group_set_route(struct group_set *s, uint32_t database, struct group_pipeline *pipeline,
                    uint64_t token, uint32_t flags, struct slice request)
{
    return route(s, database, NO_SHARD, pipeline, token, flags, request);
}

int group_set_route_to(struct group_set *s, struct group_id id, struct group_pipeline *pipeline,
                       uint64_t token, uint32_t flags, struct slice request)
{
    ASSERT(group_shard(id) >> s->open_bits[group_database(id)] == 0);
    return route(s, group_database(id), group_shard(id), pipeline, token, flags, request);
}

bool shard_route_is_idle(const struct group_set *s, const struct group_pipeline *pipeline)
{
    if (pipeline->pipeline_id != 0)
        return pipeline_at(s->shards, (uint32_t)pipeline->pipeline_id)->name !=
               pipeline->pipeline_id;
    return group_forwarder_is_answered(&s->forwarders[pipeline->group.number], pipeline->last) &&
           !may_be_adopted(s, pipeline) && !was_deferred(s, pipeline);
}

void shard_route_on_reply(struct group_set *s, uint32_t pipeline_id)
{
    struct shard_pipeline *p = pipeline_at(s->shards, pipeline_id);

    ASSERT(p->sent > 0);
    p->sent--;
    p->dropped &= p->sent > 0;
    if (p->queue != NULL)
        s->due_ms = 0;
    release_if_idle(s->shards, p);
}

bool shard_route_has_sent(const struct group_set *s, uint32_t pipeline_id)
{
    return pipeline_at(s->shards, pipeline_id)->sent > 0;
}

/* A split. */

bool shard_route_is_outdated(const struct group_set *s, uint32_t pipeline_id)
{
    const struct shard_pipeline *p = pipeline_at(s->shards, pipeline_id);

    return p->bits != s->open_bits[p->database];
}

/* Requests from before the first split have no pipeline. They need one to be rerouted in order: when their keys
 * have moved, or when a long one meets the locks of the split and would otherwise fail. */
uint64_t shard_route_adopt(struct group_set *s, uint32_t database, uint32_t pipeline_id,
                           bool counts)
{
    struct shard_router *all = shard_router_of(s);
    struct shard_pipeline *p = all == NULL        ? NULL
                               : pipeline_id != 0 ? pipeline_at(all, pipeline_id)
                                                  : pipeline_of(all, 0);

    ASSERT(counts || pipeline_id != 0);
    if (p == NULL)
        return 0;
    if (pipeline_id == 0) {
        p->database = database;
        p->bits = p->shard = 0;
        p->adopted = true;
        all->adopted[database]++;
    }
    p->sent += counts;
    return p->name;
}

/* Insert a copy of a request into the queue at *link. False without memory. */
static bool enqueue(struct shard_router *all, struct shard_pipeline *p, struct queued **link,
                    const struct queued *fields, struct slice request)
{
    struct queued *q = malloc(sizeof *q + request.len);

    if (q == NULL)
        return false;
    if (p->queue == NULL) {
        p->next = all->first_with_queue;
        all->first_with_queue = p;
        p->state = QUEUE_READY;
        p->deferred_since_ms = 0;
    }
    *q = *fields;
    q->next = *link;
    q->flags &= CLIENT_FLAGS;
    q->len = request.len;
    memcpy(q->bytes, request.data, request.len);
    *link = q;
    all->queued++;
    all->set->pending_bytes += request.len;
    all->set->due_ms = 0;
    return true;
}

bool shard_route_move_waiter(struct group_set *s, struct group_id group, uint64_t pipeline_id,
                             uint64_t token, struct group_item request)
{
    struct shard_router *all = shard_router_of(s);
    struct shard_pipeline *p = all != NULL ? pipeline_of(all, pipeline_id) : NULL;

    ASSERT(request.tag & GROUP_BLOCKS);
    if (p == NULL)
        return false;
    struct queued **last = &p->queue;

    while (*last != NULL)
        last = &(*last)->next;
    p->database = group_database(group);
    bool added =
        enqueue(all, p, last,
                &(struct queued){.token = token, .flags = request.tag, .shard = group_shard(group)},
                request.bytes);

    release_if_idle(all, p);
    return added;
}

/* Deferrals. */

bool group_set_has_deferred(const struct group_set *s)
{
    return s->shards != NULL && s->shards->queued > 0;
}

uint32_t shard_route_name(struct group_set *s, struct group_id group, uint64_t last, uint32_t count)
{
    struct shard_router *all = shard_router_of(s);
    struct shard_pipeline *p = all != NULL ? pipeline_of(all, 0) : NULL;

    ASSERT(last > 0 && count > 0);
    if (p == NULL)
        return 0;
    p->database = group_database(group);
    p->bits = p->shard = 0;
    p->sent = count;
    hashmap_add(&all->named, &p->node, request_id(group, last));
    return (uint32_t)p->name;
}

/* The queue is sent whole, so one shard's WAKE is enough. */
static void defer(struct group_set *s, struct shard_pipeline *p, uint32_t shard)
{
    bool unlocked = shard < p->shard_count && p->by_shard[shard].unlocked;

    if (unlocked) {
        p->by_shard[shard].unlocked = false;
        p->state = QUEUE_READY;
    } else if (p->returned == 0) {
        p->state = QUEUE_DEFERRED;
        p->probe_ms = s->now_ms + group_retry_ms(s);
    }
    if (shard == 0 && p->deferred_since_ms == 0)
        p->deferred_since_ms = s->now_ms;
}

/* The requests behind a probe have waited as long for that shard's leader. Sending them would restart their timeouts. */
void shard_route_on_timeout(struct group_set *s, struct group_id group, uint32_t pipeline_id)
{
    struct shard_pipeline *p = pipeline_at(s->shards, pipeline_id);

    if (p->state != QUEUE_PROBING)
        return;
    for (struct queued *q = p->queue; q != NULL; q = q->next)
        q->timed_out |= q->shard == group_shard(group) && !(q->flags & GROUP_BLOCKS);
}

void shard_route_on_unlocked(struct group_set *s, struct group_id group, uint64_t pipeline_id)
{
    if (pipeline_id == 0 ||
        pipeline_id > buf_len(&s->shards->pipelines) / sizeof(struct shard_pipeline *))
        return;
    struct shard_pipeline *p = pipeline_at(s->shards, (uint32_t)pipeline_id);
    uint32_t shard = group_shard(group);

    if (p->database != group_database(group))
        return;
    if (shard < p->shard_count &&
        !group_forwarder_is_answered(&s->forwarders[p->by_shard[shard].pipeline.group.number],
                                     p->by_shard[shard].pipeline.last)) {
        p->by_shard[shard].unlocked = true;
        return;
    }
    p->state = QUEUE_READY;
    s->due_ms = 0;
}

/* Requests that were taken back. They go before those that were left in the queue when these were sent. Several shards
 * may return some. A script is in the last shard, and must stay behind those of the others. */

bool shard_route_take_back(struct group_set *s, uint32_t pipeline_id,
                           const struct shard_returned *r)
{
    struct shard_router *all = s->shards;
    struct shard_pipeline *p = pipeline_at(all, pipeline_id);
    bool first = r->status != 0;
    const struct queued fields = {.token = r->token,
                                  .age_ms = r->age_ms,
                                  .flags = r->request.tag,
                                  .shard = r->shard,
                                  .rerouted = r->status == -ERR_REROUTE && p->bits != 0 &&
                                              !shard_route_is_outdated(s, pipeline_id)};

    if (first)
        p->taken_back = &p->queue;
    for (uint32_t i = 0; first && r->shard == p->shard && i < p->returned; i++)
        p->taken_back = &(*p->taken_back)->next;
    ASSERT(p->taken_back != NULL && !(r->request.tag & GROUP_BLOCKS));
    bool added = enqueue(all, p, p->taken_back, &fields, r->request.bytes);

    if (r->status == -ERR_LOCKED)
        defer(s, p, r->shard);
    if (added) {
        p->taken_back = &(*p->taken_back)->next;
        p->returned++;
    }
    p->dropped |= !added && !GROUP_BUG(SHARD_DROP_OVERTAKES);
    shard_route_on_reply(s, pipeline_id);
    return added;
}

static bool may_send_queue(const struct group_set *s, const struct shard_pipeline *p)
{
    if (p->queue == NULL || (p->sent > 0 && (p->queue->rerouted || p->shard == ACROSS)))
        return false;
    return p->state == QUEUE_DEFERRED ? s->now_ms >= p->probe_ms
                                      : p->state == QUEUE_READY || p->sent == 0;
}

static int send_first(struct shard_router *all, struct shard_pipeline *p,
                      struct group_pipeline *moved)
{
    const struct queued *q = p->queue;
    struct slice request = slice_of(q->bytes, q->len);
    struct target to;
    int rc = find_target(all, group_of_shard(p->database, q->shard), q->flags, request, q->rerouted,
                         &to);

    *moved = (struct group_pipeline){.group = group_of(p->database)};
    if (rc != 0)
        return rc;
    rc = send(all, p, &to, q->token, q->flags, request, moved);
    if (to.shard == ACROSS || q->flags & GROUP_BLOCKS)
        return rc;
    struct group_forwarder *f = &all->set->forwarders[group_of_shard(p->database, to.shard).number];

    if (rc == 0)
        group_forwarder_set_age(f, q->age_ms);
    if (rc == -ERR_BUSY) {
        p->full = f->group;
        p->awaits_room = true;
        f->awaiting_room++;
    }
    return rc;
}

/* Without memory a request stays in the queue, as it does without room in its session. Returns 0, or stops with a status
 * for the request *token: -ERR_UNAVAILABLE if it has timed out, or GROUP_MOVED, with *moved set, for a blocking command. */
static int send_queue(struct shard_router *all, struct shard_pipeline *p, uint64_t *token,
                      struct group_pipeline *moved)
{
    int status = 0;

    if (p->awaits_room)
        all->set->forwarders[p->full.number].awaiting_room--;
    p->awaits_room = false;
    while (status == 0 && may_send_queue(all->set, p) &&
           (p->queue->timed_out || send_first(all, p, moved) == 0)) {
        struct queued *q = p->queue;

        ASSERT(!(q->flags & GROUP_BLOCKS) || q->next == NULL);
        status = q->timed_out ? -ERR_UNAVAILABLE : q->flags & GROUP_BLOCKS ? GROUP_MOVED : 0;
        *token = q->token;
        p->queue = q->next;
        p->returned = 0;
        p->state = p->state == QUEUE_DEFERRED ? QUEUE_PROBING : QUEUE_READY;
        all->queued--;
        all->set->pending_bytes -= q->len;
        free(q);
    }
    return status;
}

/* A deferred request may renew a lease, so shard 0 must end none that was valid when it came. */
static void note_backlog(struct group_set *s, const struct shard_pipeline *p)
{
    uint64_t *since_ms = &s->forwarders[group_of(p->database).number].deferred_since_ms;

    if (p->deferred_since_ms != 0 && (*since_ms == 0 || p->deferred_since_ms < *since_ms))
        *since_ms = p->deferred_since_ms;
}

void shard_route_turn(struct shard_router *all)
{
    const struct group_set_host *host = &all->set->host;

    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        all->set->forwarders[group_of(database).number].deferred_since_ms = 0;
    for (struct shard_pipeline **link = &all->first_with_queue, *p; (p = *link) != NULL;) {
        struct group_pipeline moved;
        uint64_t token;
        int status = send_queue(all, p, &token, &moved);

        ASSERT(status != 0 || !is_idle(p));
        if (p->queue == NULL) {
            *link = p->next;
            release_if_idle(all, p);
        } else if (status == 0) {
            note_backlog(all->set, p);
            link = &p->next;
        }
        if (status != 0)
            host->reply(host->context, token, status,
                        status == GROUP_MOVED ? slice_of(&moved, sizeof moved) : slice_of(NULL, 0));
    }
}

void shard_route_count_waits(const struct group_set *s, struct waits *waits)
{
    for (const struct shard_pipeline *p = s->shards->first_with_queue; p != NULL; p = p->next)
        for (const struct queued *q = p->queue; q != NULL; q = q->next)
            group_waits_count_sent(s, &s->forwarders[group_of_shard(p->database, q->shard).number],
                                   &waits[p->database]);
}

void shard_route_close(struct shard_router *all)
{
    for (size_t place = buf_len(&all->pipelines) / sizeof(struct shard_pipeline *); place > 0;
         place--) {
        struct shard_pipeline *p = pipeline_at(all, (uint32_t)place);

        for (struct queued *q; (q = p->queue) != NULL; free(q))
            p->queue = q->next;
        free(p->by_shard);
        free(p);
    }
    buf_free(&all->pipelines);
    hashmap_free(&all->named);
}

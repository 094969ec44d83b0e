/* The connections to the sharded database, and the checks of single replies. */
#define RANDOM_STREAM RANDOM_CLIENTS
#include "core/linearizable/dispatch/group_dispatch.h"
#include "tests/group/sharded.h"

#include <stdlib.h>

struct client {
    struct worker *worker; /* NULL: not connected */
    struct group_pipeline pipeline;
    uint32_t pending;
    bool lingers; /* its waits and watches last long enough to span a split */
    const struct txn *last, *watch;

    /* The next request, after it was refused with -ERR_AGAIN. */
    bool stalled;
    struct txn next;
    uint32_t declared;

    /* A blocking command, a WATCH or a SCAN. Nothing follows it until it has ended. */
    struct call *alone;
    struct group_pipeline waiter;
    bool waits, cancelled;
};

/* The last one is for txn_clients_run(). */
static struct client clients[CLIENTS + 1];
static struct {
    enum txn_mix mix;
    uint32_t excused_shards;
    uint64_t longest_ms;
} load;

#define FOR_CLIENTS(c) for (struct client *c = clients; c <= clients + CLIENTS; c++)

static uint64_t token_of(const struct client *c, const struct call *call)
{
    return SHARDED_TOKEN | (uint64_t)(c - clients) << 32 | call->number;
}

static int route(struct client *c, const struct call *call, struct slice request)
{
    world.starving = c->worker->node->starving;
    int err = group_set_route(c->worker->set, world.group_count, &c->pipeline, token_of(c, call),
                              call->flags, request);
    bool justified = err == -ERR_AGAIN ? c->pending > 0 : world.starving || err == -ERR_BUSY;

    if (err != 0 && !justified)
        world_fail("progress: %s is not accepted: %s", txn_script_describe(call), err_text(err));
    return err;
}

/* Order is promised by the keys that a request is sure to use, and by the map that its worker has. */
static void note_shards(struct call *call, struct ring_shards map)
{
    struct txn *t = call->txn;
    bool script = t->kind == TXN_EVAL || t->kind == TXN_EVALSHA, whole = false,
         may_be_whole = t->kind == TXN_SCAN;
    uint32_t named = t->keys | (t->watch != NULL ? t->watch->keys : 0),
             sure = named | call->declared;

    for (uint32_t i = 0; i < t->count; i++) {
        uint32_t keys = txn_command_keys(&t->commands[i]);

        named |= keys;
        sure |= !script ? keys : t->kind == TXN_EVAL ? keys & 1u << t->commands[i].key : 0;
        may_be_whole |= keys == 0;
        whole |= keys == 0 && !(call->flags & GROUP_SCRIPT);
    }
    t->shards = whole ? all_shards() : txn_key_shards(sure, world.final_bits);
    t->barrier = map.bits > 0 && (whole || __builtin_popcount(txn_key_shards(sure, map.bits)) > 1 ||
                                  (map.ordered && map.bits == world.final_bits));
    t->in_session =
        __builtin_popcount(t->shards) == 1 && !(call->flags & (GROUP_SCRIPT | GROUP_BLOCKS));
    call->needs = may_be_whole
                      ? all_shards()
                      : txn_key_shards(named, world.final_bits) | (script && call->declared == 0);
}

/* False if the set does not take it, or all spellings of a write are used up. */
static bool submit(struct client *c, struct call *call)
{
    struct txn *t = call->txn;
    struct buf request = {0};
    bool unique = false;

    world.starving = false;
    for (int tries = 0; tries < 8 && !unique; tries++) {
        buf_clear(&request);
        call->spelling = (uint32_t)rand_next(world_rand());
        txn_script_encode(call, slice_str("0"), &request);
        unique = txn_record_is_unique(call);
    }
    if (!t->writes && t->count > 0 && !(call->flags & GROUP_SCRIPT) && txn_cache_track(c->worker))
        call->flags |= GROUP_TRACKED;
    note_shards(call, group_set_shards(c->worker->set, world.group_count));
    int err = unique ? route(c, call, buf_slice(&request)) : -ERR_EXISTS;

    buf_free(&request);
    c->stalled = err == -ERR_AGAIN;
    c->next = *t;
    c->declared = call->declared;
    if (err != 0)
        return false;
    txn_record_keep(call);
    call->worker = c->worker;
    t->previous = c->last;
    c->last = t;
    c->pending++;
    c->watch = NULL;
    if (call->flags & GROUP_BLOCKS || t->count == 0) {
        c->alone = call;
        c->waiter = c->pipeline;
    }
    LOG("%d.%u submits for client %ld%s %s", c->worker->node->number, c->worker->index, c - clients,
        call->flags & GROUP_TRACKED ? ", tracked," : "", txn_script_describe(call));
    return true;
}

static void send_requests(struct client *c, uint32_t count)
{
    uint32_t depth = load.mix < TXN_MIX_NO_WAITS ? world.profile.depth : 1;

    for (; count > 0 && world.clients_run && c->alone == NULL && c->pending < depth; count--) {
        struct call *call = txn_record_draft();

        if (c->stalled) {
            *call->txn = c->next;
            call->declared = c->declared;
        } else {
            txn_choose(call, load.mix, c->watch);
        }
        if ((call->txn->kind == TXN_SCAN && c->pending > 0) || !submit(c, call))
            return;
    }
}

static void cancel(struct client *c)
{
    LOG("%d.%u cancels @%u", c->worker->node->number, c->worker->index, c->alone->number);
    c->cancelled = true;
    group_dispatch_cancel(c->worker->set, c->waiter.group, c->waiter.waiter);
}

static bool can_cancel(const struct client *c)
{
    return c->alone != NULL && c->alone->flags & GROUP_BLOCKS && !c->cancelled;
}

void txn_clients_step(uint32_t client)
{
    struct client *c = &clients[client];
    uint32_t pause_ms = load.mix == TXN_MIX_HOT ? 2 : world.chaos ? world.profile.client_ms : 50;

    world_schedule(EVENT_TXN_CLIENT, NULL, 1 + below(2 * (uint64_t)pause_ms), 0)->number = client;
    if (!world.clients_run)
        return;
    if (c->worker == NULL || (c->pending == 0 && chance(2))) {
        struct worker *w = world_any_worker();

        *c = (struct client){.worker = w->set != NULL ? w : NULL,
                             .lingers = world.splits && chance(40)};
    }
    if (c->worker == NULL || !worker_runs(c->worker))
        return;
    worker_enter(c->worker);
    if (can_cancel(c) && chance(c->lingers ? 3 : 15))
        cancel(c);
    else if (c->watch == NULL || !c->lingers || chance(10))
        send_requests(c, 1 + below(chance(40) ? world.profile.depth : 1));
    worker_leave(c->worker);
}

void txn_clients_write_strings(const struct worker *w)
{
    FOR_CLIENTS (c) {
        if (c == clients + CLIENTS || c->worker != w || c->alone != NULL || c->stalled ||
            !world.clients_run)
            continue;
        struct call *call = txn_record_draft();

        call->txn->commands[call->txn->count++] = (struct txn_command){
            TXN_DO_SET, (uint8_t)(TXN_STRINGS + (c - clients) % (TXN_SETS - TXN_STRINGS)),
            .value = (uint16_t)(4 * below(UINT16_MAX / 4))};
        submit(c, call);
    }
}

void txn_clients_start(void)
{
    for (uint32_t i = 0, count = 3 + below(CLIENTS - 2); i < count; i++)
        world_schedule(EVENT_TXN_CLIENT, NULL, below(50), 0)->number = i;
}

void txn_clients_set_mix(enum txn_mix mix)
{
    load.mix = mix;
    FOR_CLIENTS (c) {
        c->stalled = false;
        c->watch = NULL;
    }
}

void txn_clients_demand(uint32_t excused_shards, uint64_t longest_ms)
{
    load.excused_shards = excused_shards;
    load.longest_ms = longest_ms;
}

/* Replies. */

static enum txn_outcome outcome_of(const struct client *c, const struct call *call, int status,
                                   struct slice reply)
{
    bool short_of_room = status == -ERR_NOMEM || status == -ERR_DISKFULL ||
                         (status == 0 && slice_has_prefix(reply, slice_str("-OOM")));

    if ((short_of_room && world.ran_short) || status == -ERR_UNAVAILABLE ||
        (status == -ERR_REROUTE && world.ran_short) ||
        (status == GROUP_CANCELLED && call == c->alone && c->cancelled) ||
        (status == 0 && slice_has_prefix(reply, slice_str("-TRYAGAIN"))))
        return TXN_REFUSED;
    if (status == -ERR_UNKNOWN && call->txn->writes)
        return TXN_UNKNOWN;
    if (status != 0 || (call->txn->count == 0 && reply.data[0] == '-'))
        world_fail("replies: %s ends with the status %d: %s", txn_script_describe(call), status,
                   history_printable(reply));
    return TXN_ANSWERED;
}

static void check_progress(const struct call *call, int status, struct slice reply)
{
    uint64_t waited_ms = world.now_ms - call->submitted_ms;

    excuse_if(EXCUSE_GROUP_FAILURE,
              call->txn->outcome != TXN_ANSWERED && status != GROUP_CANCELLED);
    if (!world.errors_forbidden || call->needs & load.excused_shards ||
        world_is_excused(world.running->node, world.group_count))
        return;
    if (call->txn->outcome != TXN_ANSWERED && status != GROUP_CANCELLED)
        world_fail("progress: %s fails although its shards have majorities: %s",
                   txn_script_describe(call),
                   status == 0 ? history_printable(reply) : err_name(status));
    if (load.longest_ms != 0 && waited_ms > load.longest_ms && call->txn->kind != TXN_SCAN)
        world_fail("starvation: %s has waited %lu ms", txn_script_describe(call), waited_ms);
}

/* Note the keys of one reply to SCAN, and ask for the next. Returns the status with which it ends, or GROUP_WAITS. */
static int continue_scan(struct client *c, struct call *call, struct slice reply)
{
    struct slice cursor = {0};
    struct buf request = {0};

    for (uint32_t line = 0; reply.len > 0; line++) {
        const uint8_t *end = memchr(reply.data, '\r', reply.len);

        ASSERT(end != NULL);
        if (line == 2)
            cursor = slice_of(reply.data, (size_t)(end - reply.data));
        else if (line > 3 && line % 2 == 1)
            call->txn->keys |= 1u << (reply.data[0] - 'a');
        slice_skip(&reply, (size_t)(end + 2 - reply.data));
    }
    if (slice_equal(cursor, slice_str("0")))
        return 0;
    world.starving = false;
    txn_script_encode(call, cursor, &request);
    int err = route(c, call, buf_slice(&request));

    /* A host would wait until the requests from before a split have ended. This connection has none. */
    if (err == -ERR_BUSY) {
        c->pipeline = (struct group_pipeline){0};
        err = route(c, call, buf_slice(&request));
    }
    buf_free(&request);
    if (err == -ERR_AGAIN)
        world_fail("progress: a connection that has all its replies cannot continue a SCAN");
    return err == 0 ? GROUP_WAITS : -ERR_UNAVAILABLE;
}

/* A cancel before the move may have been lost. */
static void follow_waiter(struct client *c, struct slice pipeline)
{
    ASSERT(pipeline.len == sizeof c->waiter);
    memcpy(&c->waiter, pipeline.data, pipeline.len);
    LOG("%d.%u has moved @%u", c->worker->node->number, c->worker->index, c->alone->number);
    c->waits = false;
    if (c->cancelled)
        cancel(c);
}

void txn_clients_reply(struct worker *w, uint64_t token, int status, struct slice reply)
{
    struct client *c = &clients[token >> 32];
    struct call *call = txn_record_call((uint32_t)token);

    if (call == NULL || call->txn->outcome != TXN_PENDING || call->worker != w ||
        (status == GROUP_WAITS && (call != c->alone || c->waits)) ||
        (status == GROUP_MOVED && !(call->flags & GROUP_BLOCKS)))
        world_fail("replies: @%u gets a reply that it does not wait for", (uint32_t)token);
    if (status == GROUP_MOVED) {
        follow_waiter(c, reply);
        return;
    }
    LOG("%d.%u answers @%u: %s", w->node->number, w->index, call->number,
        status == 0                 ? history_printable(reply)
        : status == GROUP_WAITS     ? "it waits"
        : status == GROUP_CANCELLED ? "cancelled"
                                    : err_name(status));
    if (status == GROUP_WAITS &&
        (reply.len != 8 || load_le64(reply.data) != 1000ull * call->txn->commands[0].number))
        world_fail("replies: %s is told another timeout", txn_script_describe(call));
    c->waits |= status == GROUP_WAITS;
    if (call->txn->kind == TXN_SCAN && status == 0 && reply.data[0] == '*')
        status = continue_scan(c, call, reply);
    if (status == GROUP_WAITS)
        return;
    txn_record_end(call, outcome_of(c, call, status, reply),
                   status == 0 ? reply : slice_of(NULL, 0));
    check_progress(call, status, reply);
    if (call->txn->outcome == TXN_ANSWERED)
        txn_cache_answered(call);
    if (call->txn->outcome == TXN_ANSWERED && call->txn->kind == TXN_WATCH)
        c->watch = call->txn;
    if (call == c->alone) {
        c->alone = NULL;
        c->waits = c->cancelled = false;
    }
    c->pending--;
    if (c < clients + CLIENTS && (c->stalled || (!c->lingers && chance(20))))
        send_requests(c, 1 + below(3));
}

void txn_clients_disconnect(const struct worker *w)
{
    FOR_CLIENTS (c)
        if (c->worker == w)
            *c = (struct client){0};
}

/* For the drills. */

uint32_t txn_clients_unanswered(void)
{
    uint32_t count = 0;

    FOR_CLIENTS (c)
        count += c->pending - (c->waits && !c->cancelled);
    return count;
}

bool txn_clients_idle(void)
{
    return txn_clients_unanswered() == 0;
}

static bool last_is_idle(void)
{
    return clients[CLIENTS].pending == 0;
}

const struct txn *txn_clients_run(const struct txn *t)
{
    struct client *c = &clients[CLIENTS];

    for (int tries = 0; tries < 100; tries++) {
        struct call *call = txn_record_draft();

        *c = (struct client){.worker = world_any_worker()};
        if (!worker_runs(c->worker))
            continue;
        *call->txn = *t;
        worker_enter(c->worker);
        bool sent = submit(c, call);

        worker_leave(c->worker);
        progress_await(last_is_idle, "a request to the sharded database gets no reply");
        if (sent && call->txn->outcome == TXN_ANSWERED)
            return call->txn;
    }
    world_fail("progress: the sharded database fails a request again and again");
}

uint32_t txn_clients_awaited(void)
{
    uint32_t lists = 0;

    FOR_CLIENTS (c) {
        const struct txn_command *command = c->waits ? c->alone->txn->commands : NULL;

        if (command != NULL)
            lists |= command->kind == TXN_DO_BLPOP ? txn_command_keys(command) : 1u << command->key;
    }
    return lists;
}

void txn_clients_cancel_all(void)
{
    FOR_CLIENTS (c) {
        if (!can_cancel(c))
            continue;
        worker_enter(c->worker);
        cancel(c);
        worker_leave(c->worker);
    }
    progress_await(txn_clients_idle, "a cancelled wait gets no reply");
}

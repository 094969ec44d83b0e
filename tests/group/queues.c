/* Clients that push to two lists and wait in BLPOP, and their checkers.
 *
 * Each element is a number of its own, and each BLPOP has its number as its timeout. As in history.c, a pop
 * also deletes a row that names it, so the simulator knows which pops were committed. Some pops publish that name. */
#define RANDOM_STREAM RANDOM_CLIENTS
#include "tests/group/world.h"

#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/dispatch/group_dispatch.h"
#include "core/linearizable/group/set/group_set_impl.h"
#include "core/protocol.h"

#include <stdio.h>
#include <stdlib.h>

#define QUEUES       2
#define DRILL_MOST   5 /* waiters */
#define CONSUMERS    8
#define CALLS        (1u << 14)
#define POPS         (1u << 15)
#define MARK_SPACE   0x7e
#define QUIET_MS     (4 * ELECTION_MS) /* two probes, and a new attempt */
#define PROGRESS_MS  20000
#define PADDING_MOST 2048

enum call_kind { CALL_PUSH, CALL_WAIT, CALL_LIST };
enum call_end { END_NONE, END_DONE, END_NOT_DONE, END_UNKNOWN };

/* One command. The element of a push is the call's number. */
struct call {
    enum call_kind kind;
    enum call_end end;
    struct worker *worker;
    uint32_t group, queues; /* the latter has a bit for each list */
    uint64_t waiter;
    bool waits, cancelled;
    uint32_t got, popped; /* of a wait: what its client got, and what a committed entry popped */
    uint32_t taker;       /* of a push: the wait that popped it */
    bool listed;          /* of a push: it is in its list at the end */
    uint32_t resuming;    /* of a push: resuming_waiters() when it was popped */
};

static struct call calls[CALLS];
static uint32_t call_count;
static struct {
    uint32_t wait, element;
    bool committed, published;
    bool is_marked; /* the protocol in force at its leader had the mark of group_emit.h */
} pops[POPS];
static uint32_t pop_count;
static uint32_t reported_pops[GROUPS]; /* pop_count at the last GROUP_MESSAGES_LOST */
static uint32_t consumers[CONSUMERS];
static uint32_t lengths[GROUPS][QUEUES];

/* The drill's waiters whose node has lost messages, and the attempts of their sessions before that. */
static struct {
    const struct call *wait;
    uint64_t attempt;
} deafened[DRILL_MOST];

#define FOR_CALLS(c) for (struct call *c = calls + 1; c <= calls + call_count; c++)

static uint32_t number_of(const struct call *c)
{
    return (uint32_t)(c - calls);
}

static struct slice queue_name(uint32_t queue)
{
    return slice_str(queue == 0 ? "x" : "y");
}

/* The number in the last bulk string of a reply, or in the last argument of a request. */
static uint32_t last_number(struct slice text)
{
    uint32_t number = 0;
    size_t end = text.len - (text.data[text.len - 1] == '\n' ? 2 : 0);

    for (size_t i = end, scale = 1; i > 0 && text.data[i - 1] >= '0' && text.data[i - 1] <= '9';
         i--, scale *= 10)
        number += (uint32_t)((text.data[i - 1] - '0') * scale);
    return number;
}

/* Returns NULL if the worker does not take it. */
static struct call *submit(struct worker *w, uint32_t group, enum call_kind kind, uint32_t queues)
{
    static const char *const names[] = {"RPUSH", "BLPOP", "LRANGE"};
    static const uint32_t flags[] = {GROUP_WRITE, GROUP_WRITE | GROUP_FREES | GROUP_BLOCKS, 0};
    struct slice argv[4] = {slice_str(names[kind])};
    struct group_pipeline pipeline = {0};
    struct buf request = {0};
    uint32_t argc = 1, number = call_count + 1;
    char text[PADDING_MOST + 16];

    if (w->set == NULL || w->frozen_until_ms > world.now_ms)
        return NULL;
    ASSERT(number < CALLS);
    /* The reply with such an element travels in pieces, and so has several rows. */
    size_t padding =
        kind == CALL_PUSH && number % 3 == 0 ? 2 * (size_t)world.profile.slice_bytes : 0;

    ASSERT(padding <= PADDING_MOST);
    memset(text, '.', padding);
    snprintf(text + padding, sizeof text - padding, "%u", number);
    for (uint32_t q = 0; q < QUEUES; q++)
        if (queues >> q & 1)
            argv[argc++] = queue_name(q);
    if (kind == CALL_LIST)
        argv[argc++] = slice_str("0");
    argv[argc++] = slice_str(kind == CALL_LIST ? "-1" : text);
    world.starving = false;
    ASSERT(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0) == 0 &&
           data_request_add_command(&request, argc, argv) == 0);
    if (kind != CALL_WAIT)
        ASSERT(buf_append(&request, (uint8_t[OP_TAG_BYTES]){0}, OP_TAG_BYTES) == 0);
    worker_enter(w);
    int err = group_set_submit(w->set, group_of(group), &pipeline, QUEUES_TOKEN | number,
                               flags[kind], slice_of(buf_head(&request), buf_len(&request)));

    buf_free(&request);
    if (err == 0) {
        calls[++call_count] = (struct call){
            .kind = kind, .worker = w, .group = group, .queues = queues, .waiter = pipeline.waiter};
        LOG("%d.%u submits $%u: %s in group %u, lists %u", w->node->number, w->index, number,
            names[kind], group, queues);
    }
    worker_leave(w);
    return err == 0 ? &calls[number] : NULL;
}

static void cancel(struct call *c)
{
    if (c->end != END_NONE || c->worker->frozen_until_ms > world.now_ms)
        return;
    LOG("%d.%u cancels $%u", c->worker->node->number, c->worker->index, number_of(c));
    c->cancelled = true;
    worker_enter(c->worker);
    group_dispatch_cancel(c->worker->set, group_of(c->group), c->waiter);
    worker_leave(c->worker);
}

void queues_step(void)
{
    uint32_t first = !world.groups.db0_linearizable, group = first;
    uint32_t *consumer = &consumers[below(CONSUMERS)];

    if (!world.chaos)
        return;
    world_schedule(EVENT_QUEUES, NULL, 1 + below(world.profile.client_ms), 0);
    if (chance(20))
        group += below(world.group_count - first);
    if (chance(30)) {
        submit(world_any_worker(), group, CALL_PUSH, 1u << below(QUEUES));
    } else if (*consumer == 0 || calls[*consumer].end != END_NONE) {
        const struct call *c = submit(world_any_worker(), group, CALL_WAIT, 1 + below(3));

        *consumer = c != NULL ? number_of(c) : 0;
    } else if (chance(40)) {
        cancel(&calls[*consumer]);
    }
}

static struct call *push_of(uint32_t element, const struct call *c)
{
    if (element == 0 || element > call_count || calls[element].kind != CALL_PUSH ||
        calls[element].group != c->group || !(calls[element].queues & c->queues))
        world_fail("queues: $%u sees the element %u, which was not pushed to its lists",
                   number_of(c), element);
    return &calls[element];
}

static void note_list(const struct call *c, struct slice reply)
{
    uint32_t *length = &lengths[c->group][c->queues >> 1], line = 0;

    *length = 0;
    for (size_t i = 0; i < reply.len; i++) {
        if (reply.data[i] != '\n' || ++line == 1 || line % 2 == 0)
            continue;
        struct call *push = push_of(last_number(slice_of(reply.data, i + 1)), c);

        if (push->listed)
            world_fail("queues: the element %u is in its list twice", number_of(push));
        push->listed = true;
        ++*length;
    }
}

void queues_reply(struct worker *w, uint64_t token, int status, struct slice reply)
{
    struct call *c = &calls[token & ~QUEUES_TOKEN];

    if (c->end != END_NONE || c->worker != w || (status == GROUP_CANCELLED && !c->cancelled))
        world_fail("queues: $%u gets a reply that it does not wait for", number_of(c));
    LOG("%d.%u answers $%u: %d %s", w->node->number, w->index, number_of(c), status,
        history_printable(reply));
    if (status == GROUP_WAITS) {
        if (c->waits || reply.len != 8 || load_le64(reply.data) != 1000ull * number_of(c))
            world_fail("queues: $%u is told twice that it waits, or another timeout", number_of(c));
        c->waits = true;
        return;
    }
    if (status == 0 && reply.data[0] == '-' && !world.ran_short)
        world_fail("queues: $%u fails with %s", number_of(c), history_printable(reply));
    c->end = status == -ERR_UNKNOWN                ? END_UNKNOWN
             : status == 0 && reply.data[0] != '-' ? END_DONE
                                                   : END_NOT_DONE;
    /* Only a cancel or a forgotten session ends a wait without an element. */
    if (c->waits && status < 0 && !c->cancelled && world.profile.sessions == 0)
        world_fail("queues: the wait of $%u ends with %s", number_of(c), err_name(status));
    if (c->end == END_DONE && c->kind == CALL_WAIT)
        c->got = number_of(push_of(last_number(reply), c));
    if (c->end == END_DONE && c->kind == CALL_LIST)
        note_list(c, reply);
}

void queues_disconnect(const struct worker *w)
{
    FOR_CALLS(c)
    if (c->worker == w && c->end == END_NONE)
        c->end = END_UNKNOWN;
}

static const struct group_forwarder *forwarder_of(const struct call *c)
{
    return &c->worker->set->forwarders[c->group];
}

/* A bit for each of those that this leader has dropped at a new attempt, and whose RESUME it has yet to execute. */
static uint32_t resuming_waiters(const struct worker *leader)
{
    uint32_t bits = 0;

    for (uint32_t i = 0; i < DRILL_MOST; i++) {
        const struct call *c = deafened[i].wait;
        struct group_replica *r = c != NULL ? group_set_running(leader->set, c->group) : NULL;

        for (uint64_t a = deafened[i].attempt + 1; r != NULL && a <= forwarder_of(c)->attempt;
             a++) {
            const struct group_session *s = group_lead_find_session(r, forwarder_of(c)->id, a);

            if (s != NULL && group_block_find(s, c->waiter) == NULL)
                bits |= 1u << i;
        }
    }
    return bits;
}

/* Some terms should have no message. */
static bool publishes(uint32_t pop)
{
    return pop % 4 == 0;
}

bool queues_wants_message(void *, uint8_t kind)
{
    return world.profile.queues && kind == DATA_PUBLISH;
}

void queues_emit(void *, uint32_t database, uint8_t kind, uint8_t, struct slice subject,
                 struct slice)
{
    if (kind == GROUP_MESSAGES_LOST) {
        /* A leader without memory does not name its database. */
        for (uint32_t g = 0; g < GROUPS; g++)
            if (g == database || database == 0)
                reported_pops[g] = pop_count;
    } else if (kind == DATA_PUBLISH) {
        uint32_t pop = load_le32(subject.data + 1);

        if (pops[pop].published)
            world_fail("messages: that of pop %u is published twice", pop);
        pops[pop].published = true;
    }
}

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker chooses these names. */
typeof(data_request_execute_waiting) __real_data_request_execute_waiting,
    __wrap_data_request_execute_waiting;

int __wrap_data_request_execute_waiting(const struct data_keyspace *keyspace, struct buf *effects,
                                        struct slice request, bool may_write,
                                        struct resp_out *reply, struct data_wait *wait)
{
    struct worker *w = world.running;
    size_t before = buf_len(effects);
    int err =
        __real_data_request_execute_waiting(keyspace, effects, request, may_write, reply, wait);
    uint8_t mark[5] = {MARK_SPACE};

    if (world_is_shard(keyspace->database))
        txn_record_execution(keyspace, request, err, buf_len(effects) > before, reply);
    if (chance(3))
        faults_aim(w);
    if (err != 0 || !world.profile.queues || (wait != NULL && wait->type != DATA_NONE))
        return err;
    ASSERT(pop_count < POPS);
    pops[pop_count].wait = last_number(request);
    pops[pop_count].is_marked = ring_protocol(&w->ring->view) >= PROTOCOL_EMITTED_MESSAGES;
    pops[pop_count].element = last_number(resp_head(reply));
    LOG("%d.%u pops %u for $%u", w->node->number, w->index, pops[pop_count].element,
        pops[pop_count].wait);
    if (pops[pop_count].element <= call_count)
        calls[pops[pop_count].element].resuming = resuming_waiters(w);
    store_le32(mark + 1, pop_count);
    world.starving = false;
    if (publishes(pop_count++))
        keyspace->emit(keyspace->context, DATA_PUBLISH, slice_of(mark, sizeof mark), slice_str(""));
    ASSERT(keyspace->del(keyspace->context, slice_of(mark, sizeof mark)) == 0);
    world.starving = w->node->starving;
    return 0;
}
/* NOLINTEND(bugprone-reserved-identifier) */

void queues_applied(const struct raft_entry *entry)
{
    struct data_effect effect;

    for (struct slice rest = entry->data; data_effects_next_logged(&rest, &effect) == 0;) {
        if (effect.row.key.data[0] != MARK_SPACE)
            continue;
        uint32_t pop = load_le32(effect.row.key.data + 1), element = pops[pop].element;
        struct call *wait = &calls[pops[pop].wait], *push = push_of(element, wait);

        if (wait->popped != 0 && wait->popped != element)
            world_fail("no element is lost: $%u has popped both %u and %u", number_of(wait),
                       wait->popped, element);
        if (push->taker != 0 && push->taker != number_of(wait))
            world_fail("no element is delivered twice: %u was popped for $%u and $%u", element,
                       push->taker, number_of(wait));
        pops[pop].committed = true;
        wait->popped = element;
        push->taker = number_of(wait);
    }
}

/* The checks after the faults. */

static bool only_waiters_left(void)
{
    FOR_CALLS(c)
    if (c->end == END_NONE && (!c->waits || c->cancelled))
        return false;
    return true;
}

static void await_replies(void)
{
    if (!world_run_until(only_waiters_left, PROGRESS_MS))
        world_fail("progress: a push, a cancel or a blocking command gets no answer");
}

static struct call *submit_somewhere(const struct node *except, uint32_t group, enum call_kind kind,
                                     uint32_t queues)
{
    for (int tries = 0; tries < 1000; tries++) {
        struct worker *w = world_any_worker();
        struct call *c =
            w->node != except && rings_has(w->node) ? submit(w, group, kind, queues) : NULL;

        if (c != NULL)
            return c;
    }
    world_fail("progress: no worker takes a request");
}

static void read_lists(void)
{
    FOR_CALLS(c)
    c->listed = false;
    FOR_GROUPS (g) {
        for (uint32_t q = 0; q < QUEUES; q++) {
            const struct call *c = submit_somewhere(NULL, g, CALL_LIST, 1u << q);

            await_replies();
            if (c->end != END_DONE)
                world_fail("progress: the lists of group %u cannot be read", g);
        }
    }
}

static void check_call(const struct call *c)
{
    if (c->kind == CALL_WAIT && c->end == END_NONE)
        for (uint32_t q = 0; q < QUEUES; q++)
            if (c->popped != 0 || (c->queues >> q & 1 && lengths[c->group][q] > 0))
                world_fail("no lost wake-up: $%u still waits, but an element is there for it",
                           number_of(c));
    if (c->kind == CALL_WAIT && c->end == END_NOT_DONE && c->popped != 0)
        world_fail("no pop after a cancel: $%u was told that it took nothing, but %u was popped",
                   number_of(c), c->popped);
    if (c->kind == CALL_WAIT && c->end == END_DONE && c->got != c->popped)
        world_fail("no element is delivered twice: $%u got %u, but that pop was not committed",
                   number_of(c), c->got);
    uint32_t places = c->listed + (c->taker != 0);

    if (c->kind == CALL_PUSH && c->end == END_DONE && places == 0)
        world_fail("no element is lost: %u is neither popped nor in its list", number_of(c));
    if (c->kind == CALL_PUSH && places > (c->end != END_NOT_DONE))
        world_fail("no element is delivered twice: %u is in more places than it was pushed to",
                   number_of(c));
}

static void check_messages(void)
{
    for (uint32_t pop = 0; pop < pop_count; pop++) {
        if (pops[pop].published && !pops[pop].committed)
            world_fail("messages: that of pop %u is published without a commit", pop);
        if (publishes(pop) && pops[pop].committed && !pops[pop].published &&
            pop >= reported_pops[calls[pops[pop].wait].group] && pops[pop].is_marked)
            world_fail("no silent loss of messages: that of pop %u is missing", pop);
    }
}

void queues_check(void)
{
    await_replies();
    world_run(QUIET_MS);
    read_lists();
    FOR_CALLS(c)
    check_call(c);
    check_messages();
    FOR_CALLS(c)
    if (c->kind == CALL_WAIT)
        cancel(c);
    await_replies();
    world_run(QUIET_MS);
}

static void report_leader_down(struct worker *leader)
{
    FOR_NODES (n)
        FOR_WORKERS (w, n)
            worker_report_down(leader, w);
}

/* No leader has the BLOCK when its client disconnects. An element is ready for it at the next leader. */
static struct call *abandon_wait(const struct node *dead, uint32_t group)
{
    struct call *push = submit_somewhere(dead, group, CALL_PUSH, 2);
    struct call *wait = submit(push->worker, group, CALL_WAIT, 2);

    ASSERT(wait != NULL);
    cancel(wait);
    return wait;
}

/* Each element goes to the oldest waiter that is left, except for those that had to resume at that moment. */
static void check_order(struct call *const *waits, struct call *const *pushes, uint32_t count)
{
    uint32_t served = 0;

    for (uint32_t p = 0; p < count; p++) {
        for (uint32_t i = 0; i < count; i++) {
            if (served >> i & 1)
                continue;
            bool got = waits[i]->got == number_of(pushes[p]);

            if (excuse_if(EXCUSE_RESUMING_WAITER, !got && pushes[p]->resuming >> i & 1))
                continue;
            if (!got)
                world_fail("order of service: $%u got %u instead of %u", number_of(waits[i]),
                           waits[i]->got, number_of(pushes[p]));
            served |= 1u << i;
            break;
        }
    }
    if (served != (1u << count) - 1)
        world_fail("order of service: a waiter got an element that the drill has not pushed");
}

/* Without other faults, one disturbance hits a row of waiters. Each must get its element, in their order. */
void queues_drill(uint32_t group, struct node *leader, bool may_kill)
{
    enum { LOSE_ANSWERS, BREAK_LINKS, KILL } kind = below(may_kill ? 3 : 2);
    const struct node *except = kind == KILL ? leader : NULL;
    uint32_t count = 2 + below(DRILL_MOST - 1);
    struct call *waits[DRILL_MOST], *pushes[DRILL_MOST], *abandoned = NULL;

    while (lengths[group][0] > 0) {
        submit_somewhere(NULL, group, CALL_WAIT, 1);
        lengths[group][0]--;
        await_replies();
    }
    LOG("drill of kind %u with %u waiters", kind, count);
    for (uint32_t i = 0; i < count; i++) {
        await_replies();
        waits[i] = submit_somewhere(except, group, CALL_WAIT, 1);
    }
    /* The last waiter may be logged, but not answered. */
    world_run(below(8));
    if (kind == KILL) {
        faults_kill_node(leader, true);
        abandoned = abandon_wait(leader, group);
    } else if (kind == BREAK_LINKS) {
        report_leader_down(worker_owning(leader, group));
        world_run(QUIET_MS);
    } else {
        await_replies();
    }
    struct node *deaf = waits[below(count)]->worker->node;

    world.cut[leader->number][deaf->number] = kind == LOSE_ANSWERS && deaf != leader;
    for (uint32_t i = 0; i < count; i++) {
        if (world.cut[leader->number][waits[i]->worker->node->number]) {
            deafened[i].wait = waits[i];
            deafened[i].attempt = forwarder_of(waits[i])->attempt;
        }
    }
    pushes[0] = submit_somewhere(except, group, CALL_PUSH, 1);
    for (uint32_t i = 1; i < count; i++)
        ASSERT((pushes[i] = submit(pushes[0]->worker, group, CALL_PUSH, 1)) != NULL);
    world_run(30);
    world.cut[leader->number][deaf->number] = false;
    await_replies();
    world_run(QUIET_MS);
    memset(deafened, 0, sizeof deafened);
    if (abandoned != NULL && abandoned->popped != 0)
        world_fail("no pop after a cancel: $%u was cancelled without a leader, but %u was popped",
                   number_of(abandoned), abandoned->popped);
    for (uint32_t i = 0; i < count; i++)
        if (waits[i]->end != END_DONE)
            world_fail("no lost wake-up: $%u has not got its element", number_of(waits[i]));
    /* The last one may have arrived only after the failover, when the others were still returning. */
    if (kind != KILL || waits[count - 1]->waits)
        check_order(waits, pushes, count);
    faults_start_node(leader);
}

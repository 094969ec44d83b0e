/* The explicit history of each sibling of a mergeable key. Every object that is stored or read must have the value of its
 * siblings' histories, and every reply must follow from the history that its coordinator had. See mergeable.h. */
#include "tests/sim/mergeable/mergeable.h"

#include "base/check.h"
#include "core/available/object/object_codec.h"
#include "core/available/object/object_patch.h"
#include "tests/sim/excuse.h"
#include "tests/sim/mergeable/history.h"
#include "tests/sim/mergeable/watch.h"
#include "tests/sim/pages.h"

#include <stdlib.h>

/* Clocks that have not been set differ by no more. */
enum { SKEW_MS = 2000 };

/* So many stored joins of a key without a write of a client are a livelock. */
enum { JOINS_IN_A_ROW = 60 };

enum { SPLIT_WRITES = 16 };

struct history {
    struct model model;
    struct bits events; /* of the key */
};

struct history_key {
    struct wire_mix mix;
    unsigned commands; /* drawn so far */
    struct model_adds adds;
    unsigned count;
    unsigned joins; /* in a row */
    uint64_t join_start_ms[SIM_NODES];
    uint32_t changed[SIM_EVENTS];     /* members, as in wire_edited_members() */
    struct history after[SIM_EVENTS]; /* each event of the key */
};

struct history_write {
    struct model_request request;
    struct dot patch; /* of an internal write with a context: the original write */
    /* By the last coordinator that tried it. */
    struct mergeable_write job; /* all zero if it ran directly */
    bool tried, changes;
    char reply[MODEL_TEXT];
};

static struct history_key *key_of(struct sim *s, unsigned k)
{
    struct key *key = &s->key[k];

    if (key->history == NULL) {
        key->history = calloc(1, sizeof *key->history);
        ASSERT(key->history != NULL);
        key->history->mix = wire_draw_mix(s, k % 2 == 1);
    }
    return key->history;
}

/* What a node has of a key. A damaged record is nothing. */
static struct slice held(const struct sim *s, unsigned node, unsigned k)
{
    const struct image *live = &s->node[node].disk.live;
    const struct blob *b = live->damaged[k] == SOUND ? live->object[k] : NULL;

    return b != NULL ? slice_of(b->bytes, b->len) : slice_of(NULL, 0);
}

/* From an object to its history. */

static unsigned event_of(struct sim *s, unsigned k, struct dot dot)
{
    unsigned e = key_of(s, k)->count;

    while (e > 0 && !dot_equal(s->key[k].event[e - 1].dot, dot))
        e--;
    ASSERT(e > 0);
    return e - 1;
}

static const struct history *history_of(struct sim *s, unsigned k, struct dot dot)
{
    return &key_of(s, k)->after[event_of(s, k, dot)];
}

static int by_time(const void *x, const void *y)
{
    const struct sibling *a = x, *b = y;

    return a->time != b->time ? (a->time < b->time ? -1 : 1) : dot_compare(a->dot, b->dot);
}

/* EXPIRE changes a plain sibling in place, so its expiry is no part of its history. The run of commands.h checks that,
 * and which plain sibling wins. */
static struct model model_of(struct sim *s, unsigned k, const struct sibling *x, bool wins,
                             uint64_t now_ms)
{
    const struct model *m = &history_of(s, k, x->dot)->model;
    struct model plain = {.seen = m->seen, .removed = m->removed};

    if (x->flags & SIBLING_MERGEABLE)
        return *m;
    if (!wins)
        return plain;
    plain.has_string = sibling_is_live(x, now_ms);
    plain.string = m->string;
    plain.string_time = x->time;
    if (!(x->flags & SIBLING_TOMBSTONE)) {
        plain.created = x->time;
        plain.expiry_time = x->expiry_time > x->time ? x->expiry_time : x->time;
        plain.expiry_ms = x->expiry_ms;
    }
    return plain;
}

static void expire(struct sim *s, unsigned k, struct history *h)
{
    const struct model_adds *adds = &key_of(s, k)->adds;
    /* An expiry in the past takes effect when the SET that brings it runs. */
    uint64_t set_ms = hlc_ms(h->model.expiry_time);
    bool clock_was_off = false; /* in a write of this history */

    for (unsigned e = 0; e < s->key[k].event_count; e++)
        clock_was_off |= bits_has(&h->events, e) && s->key[k].event[e].wrong_clock;
    for (unsigned i = 0; h->model.expiry_ms != 0 && i < adds->count; i++)
        if (model_is_live(&h->model, i) &&
            adds->add[i].write.now_ms > h->model.expiry_ms + SKEW_MS &&
            !excuse_if(EXCUSE_EARLY_EXPIRY, clock_was_off) &&
            !excuse_if(EXCUSE_PAST_EXPIRY, adds->add[i].write.now_ms <= set_ms + SKEW_MS))
            sim_fail(s, "%s: an expiry removes write %u, which came after it", s->key[k].name,
                     s->key[k].event[adds->add[i].event].write);
    model_clear(&h->model, adds);
}

static void load(struct sim *s, unsigned k, struct slice object, uint64_t now_ms, struct history *h)
{
    static struct object o;
    static struct sibling siblings[LIMIT_SIBLINGS_MERGED + 1];
    const struct model_adds *adds = &key_of(s, k)->adds;
    struct sibling plain = {0};
    unsigned count = 0;
    bool live = false;

    *h = (struct history){0};
    if (object.len == 0)
        return;
    ASSERT(object_open(&o, object) == 0);
    object_newest_plain(&o, now_ms, &plain, NULL);
    for (size_t cursor = 0; object_next(&o, &cursor, &siblings[count]);)
        count++;
    /* An empty state takes effect no later than its expiry. */
    for (struct sibling *x = siblings; x < siblings + count; x++) {
        const struct model *m = &history_of(s, k, x->dot)->model;

        if (x->flags & SIBLING_MERGEABLE && model_has_expired(m, hlc_ms(x->time)) &&
            model_type(m, adds) == MERGEABLE_NONE)
            x->time = (m->expiry_ms << 16) - 1;
    }
    qsort(siblings, count, sizeof siblings[0], by_time);
    for (const struct sibling *x = siblings; x < siblings + count; x++) {
        const struct history *own = history_of(s, k, x->dot);
        struct model m = model_of(s, k, x, dot_equal(x->dot, plain.dot), now_ms);
        bool exists = model_type(&m, adds) != MERGEABLE_NONE;

        if (s->options.log && count > 1)
            printf("           %s: sibling of write %u at %llu ms, type %d, created at %llu ms, "
                   "expiry %llu\n",
                   s->key[k].name, s->key[k].event[event_of(s, k, x->dot)].write,
                   (unsigned long long)hlc_ms(x->time), model_type(&m, adds),
                   (unsigned long long)hlc_ms(m.created), (unsigned long long)m.expiry_ms);
        live |= exists && !model_has_expired(&m, now_ms);
        /* The key had expired before this writer created it anew, or before it wrote without knowing. */
        if (exists && (model_has_expired(&h->model, hlc_ms(m.created)) ||
                       (model_has_expired(&h->model, hlc_ms(x->time)) &&
                        m.expiry_time < h->model.expiry_time))) {
            expire(s, k, h);
            h->model.expiry_time = h->model.expiry_ms = 0;
        }
        model_join(&h->model, &m);
        bits_join(&h->events, &own->events);
    }
    if (model_has_expired(&h->model, now_ms))
        expire(s, k, h);
    if (!live)
        model_clear(&h->model, adds);
}

void history_of_object(struct sim *s, unsigned k, struct slice object, uint64_t now_ms,
                       struct model *m, const struct model_adds **adds)
{
    struct history h;

    load(s, k, object, now_ms, &h);
    *m = h.model;
    *adds = &key_of(s, k)->adds;
}

static void compare(struct sim *s, unsigned k, const struct history *h, struct slice object,
                    uint64_t now_ms, const char *what)
{
    char expected[MODEL_TEXT], found[MODEL_TEXT];

    model_describe(&h->model, &key_of(s, k)->adds, now_ms, expected);
    wire_describe(s, k, object, now_ms, found);
    if (s->options.log)
        printf("           %s: %s has %s\n", s->key[k].name, what, found);
    if (strcmp(expected, found) != 0)
        sim_fail(s, "%s: %s has \"%s\", and its history gives \"%s\"", s->key[k].name, what, found,
                 expected);
}

static void check_value(struct sim *s, unsigned node, unsigned k, struct slice object,
                        const char *what)
{
    struct history h;

    load(s, k, object, node_wall_ms(s, node), &h);
    compare(s, k, &h, object, node_wall_ms(s, node), what);
}

/* Patches. */

/* The history of a patch is that of its write, for some members only. */
static void load_patch(struct sim *s, unsigned k, struct dot dot, struct slice state,
                       struct history *h)
{
    const struct history_key *key = key_of(s, k);
    const struct history *whole = history_of(s, k, dot);
    uint32_t members = wire_edited_members(state);

    *h = *whole;
    h->events = h->model.seen = h->model.removed = (struct bits){{0}};
    if (members != WIRE_EVERYTHING)
        h->model.string_time = 0;
    for (unsigned e = 0; e < key->count; e++)
        if (bits_has(&whole->events, e) && (key->changed[e] & ~members) == 0)
            bits_add(&h->events, e);
    for (unsigned i = 0; i < key->adds.count; i++) {
        const struct model_command *c = &key->adds.add[i].command;
        bool included =
            c->type == MERGEABLE_STRING ? members == WIRE_EVERYTHING : members >> c->member & 1;

        if (!bits_has(&whole->model.seen, i) || !included)
            continue;
        bits_add(&h->model.seen, i);
        bits_set(&h->model.removed, i, bits_has(&whole->model.removed, i));
    }
}

bool history_has_patch(struct sim *s, unsigned node, const struct write *w)
{
    static struct object patch, content;
    struct history h;

    if (!s->mergeable)
        return false;
    FOR_ROWS (s, s->key[w->key].partition, row) {
        const struct blob *b = s->node[node].disk.durable.object[row];

        if (b == NULL || row < s->keys)
            continue;
        ASSERT(object_open(&patch, slice_of(b->bytes, b->len)) == 0);
        if (!object_is_patch(&patch)) /* a marker */
            continue;
        ASSERT(object_patch_open(&patch, &content) == 0);
        if (!slice_equal(content.key, s->key[w->key].slice))
            continue;
        load_patch(s, w->key, content.first.dot, content.first.value, &h);
        for (unsigned i = 0; i < SIM_WORDS; i++)
            if (h.events.w[i] & w->events.w[i])
                return true;
    }
    return false;
}

/* The members of the visible type in which two histories differ. */
static uint32_t changed_members(const struct model_adds *adds, const struct model *before,
                                const struct model *after)
{
    enum mergeable_type type = model_type(before, adds);
    uint32_t members = 0;

    for (unsigned i = 0; i < adds->count; i++)
        if (adds->add[i].command.type == type &&
            model_is_live(before, i) != model_is_live(after, i))
            members |= 1u << adds->add[i].command.member;
    return members;
}

/* Writes. */

uint32_t history_add_write(struct sim *s, unsigned k, struct model_request commands)
{
    struct history_key *key = key_of(s, k);
    struct write w = {.key = (uint16_t)k, .kind = WRITE_UPDATE, .length = 16};

    w.history = calloc(1, sizeof *w.history);
    ASSERT(w.history != NULL);
    const struct model_request *request = &w.history->request;
    const struct model_command *first = &request->command[0];

    w.history->request = commands;
    key->commands += request->count;
    if (request->count == 1 && first->op == MODEL_EXPIRE)
        w.kind = WRITE_EXPIRE;
    if (request->count == 1 && first->op == MODEL_ASSIGN && first->type == MERGEABLE_STRING)
        w.kind = WRITE_PUT;
    w.conditional = w.kind != WRITE_PUT;
    return oracle_write(s, &w);
}

uint32_t history_draw_write(struct sim *s, unsigned k)
{
    const struct history_key *key = key_of(s, k);

    return key->commands + MODEL_COMMANDS > SIM_EVENTS
               ? NO_WRITE
               : history_add_write(s, k, wire_draw_request(s, &key->mix));
}

/* A coordinator ignores a context without PUT_HAS_CONTEXT, so it carries the number of the write. */
void history_fill_put(const struct sim *s, uint32_t write, struct msg_PUT *put)
{
    static struct buf bytes;
    static uint32_t number;

    number = write;
    wire_encode(&s->write[write].history->request, &bytes, put);
    put->context = slice_of(&number, sizeof number);
}

bool history_needs_key(const struct sim *s, uint32_t write)
{
    const struct model_request *request = &s->write[write].history->request;

    for (unsigned i = 0; i < request->count; i++)
        if (request->command[i].op != MODEL_INCREMENT && request->command[i].op != MODEL_ASSIGN)
            return true;
    return false;
}

static void predict(const struct worker *worker, uint32_t number, uint64_t now_ms)
{
    struct sim *s = worker->sim;
    struct history h;
    unsigned k = s->write[number].key;
    struct history_write *w = s->write[number].history;
    struct model_adds *adds = &key_of(s, k)->adds;
    struct mergeable_write write = {.time = UINT64_MAX / 2, .now_ms = now_ms};
    unsigned count = adds->count;

    s->key[k].coordinated_at[worker->node] = s->now;
    load(s, k, held(s, worker->node, k), now_ms, &h);
    w->changes = model_execute(&h.model, adds, &w->request, &write, w->reply);
    w->tried = true;
    adds->count = count;
}

static uint32_t predicted; /* NO_WRITE for a read that runs as an update */

void history_predict(const struct worker *worker, const struct msg_PUT *put)
{
    struct sim *s = worker->sim;

    predicted = NO_WRITE;
    if (!s->mergeable || put->flags & PUT_WITH_READS)
        return;
    ASSERT(put->context.len == sizeof predicted);
    memcpy(&predicted, put->context.data, sizeof predicted);
    s->current_write = predicted;
    s->write[predicted].history->job = (struct mergeable_write){0};
    predict(worker, predicted, node_wall_ms(s, worker->node));
}

void history_predict_job(const struct worker *worker, const struct mergeable_write *write)
{
    if (predicted == NO_WRITE)
        return;
    worker->sim->write[predicted].history->job = *write;
    predict(worker, predicted, write->now_ms);
}

static struct mergeable_write last_changes;

void history_note_changes(const struct mergeable_write *write)
{
    last_changes = *write;
}

void history_check_release(const struct worker *worker, const struct position *pos)
{
    struct sim *s = worker->sim;
    unsigned k = disk_row_at(s, pos);
    const struct ring_walk *walk = &s->node[worker->node].index.walk[s->key[k].partition];
    uint64_t now_ms = node_wall_ms(s, worker->node);
    struct history own, other;

    sim_trace(s, "release", worker->node, k, 0);
    pages_note_release(s, k);
    load(s, k, held(s, worker->node, k), now_ms, &own);
    for (unsigned i = 0; i < walk->primaries; i++) {
        unsigned n = node_at(s, worker->node, walk->member[i]);

        load(s, k, held(s, n, k), now_ms, &other);
        if (other.model.expiry_time > own.model.expiry_time &&
            hlc_ms(other.model.expiry_time) < own.model.expiry_ms &&
            model_type(&other.model, &key_of(s, k)->adds) != MERGEABLE_NONE &&
            !excuse_if(EXCUSE_EARLY_EXPIRY,
                       node_clock_was_wrong(s, worker->node,
                                            MS(hlc_ms(other.model.expiry_time) - WALL_START_MS))))
            sim_fail(s, "%s: node %u drops the members, and node %u has extended their expiry",
                     s->key[k].name, worker->node, n);
    }
}

bool history_may_release(const struct worker *worker)
{
    return !worker->sim->purges_paused;
}

void history_note_join_start(const struct worker *worker, const struct position *pos,
                             uint64_t now_ms)
{
    struct sim *s = worker->sim;
    unsigned k = disk_row_at(s, pos);

    if (k < s->keys && s->key[k].history != NULL)
        s->key[k].history->join_start_ms[worker->node] = now_ms;
}

void history_predict_internal(const struct worker *worker, const struct position *pos,
                              const struct dot *patch, struct dot chosen)
{
    struct sim *s = worker->sim;
    struct write w = {.key = (uint16_t)disk_row_at(s, pos),
                      .kind = WRITE_UPDATE,
                      .internal = true,
                      .has_context = patch != NULL};

    if (!s->mergeable)
        return;
    if (dot_valid(chosen))
        oracle_dot_issued(s, chosen);
    w.history = calloc(1, sizeof *w.history);
    ASSERT(w.history != NULL);
    if (patch != NULL)
        w.history->patch = *patch;
    s->key[w.key].coordinated_at[worker->node] = s->now;
    s->current_write = oracle_write(s, &w);
}

/* Empty for a plain sibling. */
static struct slice state_of(struct slice object, struct dot dot)
{
    static struct object o;
    struct sibling x = {0};

    ASSERT(object_open(&o, object) == 0);
    for (size_t cursor = 0; !dot_equal(x.dot, dot);)
        ASSERT(object_next(&o, &cursor, &x));
    return x.flags & SIBLING_MERGEABLE ? x.value : slice_str("");
}

/* The key's newest event is a patch beside the node's siblings. */
static void add_patch(struct sim *s, unsigned node, unsigned k, struct slice object)
{
    struct history_key *key = key_of(s, k);
    struct write_event *event = &s->key[k].event[key->count];
    struct history *h = &key->after[key->count];

    load_patch(s, k, s->write[event->write].history->patch, state_of(object, event->dot), h);
    event->restores = h->events;
    /* The patch repeats a write under a new dot. A replica that has purged that write rightly refuses it. */
    if (bits_has(&s->key[k].buried, event_of(s, k, s->write[event->write].history->patch)))
        bits_add(&s->key[k].buried, key->count);
    key->count++;
    check_value(s, node, k, object, "a replica with a patch");
}

/* The key's newest event happens to what the node holds, and `object` is the result. */
static void add_event(struct sim *s, unsigned node, unsigned k, struct slice object)
{
    struct history_key *key = key_of(s, k);
    const struct write_event *event = &s->key[k].event[key->count];
    struct write *w = &s->write[event->write];
    struct mergeable_write write = {event->dot, event->time, node_wall_ms(s, node)};
    struct history *h = &key->after[key->count];
    unsigned first = key->adds.count;
    uint32_t edited = wire_edited_members(state_of(object, event->dot));
    char reply[MODEL_TEXT];

    if (dot_equal(last_changes.dot, event->dot) && !w->internal)
        write.time = last_changes.time;
    if (dot_equal(w->history->job.dot, event->dot))
        write = w->history->job;
    if (w->internal)
        write.now_ms = key->join_start_ms[node];
    load(s, k, held(s, node, k), write.now_ms, h);
    struct model before = h->model;

    if (w->internal)
        model_drop_hidden(&h->model, &key->adds);
    else
        model_execute(&h->model, &key->adds, &w->history->request, &write, reply);
    key->joins = w->internal ? key->joins + 1 : 0;
    if (key->joins > JOINS_IN_A_ROW)
        sim_fail(s, "%s: the replicas never stop joining", s->key[k].name);
    key->changed[key->count] = edited == WIRE_EVERYTHING
                                   ? WIRE_EVERYTHING
                                   : changed_members(&key->adds, &before, &h->model);
    for (unsigned i = first; i < key->adds.count; i++)
        key->adds.add[i].event = key->count;
    bits_add(&h->events, key->count++);
    if (w->kind == WRITE_EXPIRE)
        w->kind = WRITE_UPDATE; /* it has a dot, so the oracle must find it again */
    wire_log(s, k, &w->history->request);
    compare(s, k, h, object, write.now_ms, w->internal ? "a stored join" : "a coordinator");
}

void history_stored(struct sim *s, unsigned node, unsigned k, struct slice object)
{
    if (key_of(s, k)->count == s->key[k].event_count)
        check_value(s, node, k, object, "a replica");
    else if (s->write[s->current_write].has_context)
        add_patch(s, node, k, object);
    else
        add_event(s, node, k, object);
    ASSERT(key_of(s, k)->count == s->key[k].event_count);
}

void history_replied(struct sim *s, const struct request *r, const struct coord_reply *reply)
{
    char found[MODEL_TEXT];

    if (reply->status != 0)
        return;
    if (!r->is_write) {
        check_value(s, r->node, r->key, reply->object, "a read");
        if (reply->object.len > 0)
            query_after_read(s, r);
        return;
    }
    const struct history_write *w = s->write[r->write].history;

    wire_reply(&w->request, reply->flags, reply->context, found);
    if (!w->tried || (w->changes && (reply->flags & PUT_APPLIED) == 0))
        sim_fail(s, "%s: write %u was acknowledged and not carried out", s->key[r->key].name,
                 r->write);
    if (strcmp(found, w->reply) != 0)
        sim_fail(s, "%s: the reply to write %u is\n%sand its history gives\n%s",
                 s->key[r->key].name, r->write, found, w->reply);
}

/* The end. */

/* An empty or expired state may return, as a delete may. A live one must not. */
static void check_stays_purged(struct sim *s, unsigned k, unsigned node)
{
    static struct object o;
    struct sibling x;

    if (held(s, node, k).len == 0)
        return;
    ASSERT(object_open(&o, held(s, node, k)) == 0);
    for (size_t cursor = 0; object_next(&o, &cursor, &x);) {
        bool back = sibling_is_live(&x, node_wall_ms(s, node)) &&
                    bits_has(&s->key[k].buried, event_of(s, k, x.dot));

        if (!excuse_if(EXCUSE_WRONG_CLOCK,
                       back && bits_has(&s->key[k].unguarded, event_of(s, k, x.dot)) &&
                           !s->key[k].purged_early) &&
            back)
            sim_fail(s, "%s: a write has come back after it was deleted and purged",
                     s->key[k].name);
    }
}

/* oracle_final() goes by what contexts cover. Here the states themselves must have seen each write. */
static void check_final(struct sim *s, unsigned k)
{
    struct key *key = &s->key[k];
    unsigned node =
        node_at(s, s->reference, s->node[s->reference].index.walk[key->partition].member[0]);
    struct history h;
    struct bits buried = key->buried;

    load(s, k, held(s, node, k), node_wall_ms(s, node), &h);
    for (unsigned e = 0; e < key->event_count; e++)
        if (bits_has(&key->buried, e))
            bits_join(&buried, &key->event[e].restores);
    for (unsigned e = 0; e < key->event_count; e++) {
        bool lost = !bits_has(&h.events, e) && !bits_has(&buried, e);

        if (lost && s->options.log)
            printf("           %s: lacks write %u, made by node %u at %.6f\n", key->name,
                   key->event[e].write, key->event[e].node, (double)key->event[e].at_us / 1e6);
        if (s->write[key->event[e].write].acked &&
            !excuse_if(EXCUSE_FALLBACK_WRITE, lost && oracle_is_kept(s, k, key->event[e].write)) &&
            lost && !forfeit_may_lack(s, k, e))
            sim_fail(s, "%s: acknowledged write %u is no part of the final state", key->name,
                     key->event[e].write);
    }
    check_stays_purged(s, k, node);
    compare(s, k, &h, held(s, node, k), node_wall_ms(s, node), "the final state");
}

static void send_write(struct sim *s, unsigned k, unsigned node)
{
    uint32_t write = history_draw_write(s, k);

    if (write != NO_WRITE)
        client_check_attempt(s, write, node);
}

static void write_through(struct sim *s, unsigned k, unsigned node)
{
    send_write(s, k, node);
    client_check_wait(s);
}

/* Every other node of a preference list is cut from the rest, so both sides have primaries and fallbacks. Both write all keys. */
static void check_even_split(struct sim *s)
{
    const struct ring_walk *walk = &s->node[s->reference].index.walk[s->key[1].partition];

    s->calm = false;
    for (unsigned i = 0; i < walk->count; i += 2)
        for (unsigned j = 1; j < walk->count; j += 2)
            fault_cut(s, walk->member[i], walk->member[j], SEC(3));
    sim_run_until(s, s->now + SEC(2));
    for (unsigned i = 0; i < SPLIT_WRITES; i++) {
        for (unsigned k = 0; k < s->keys; k++)
            send_write(s, k, walk->member[i % 2 % walk->count]);
        sim_run_until(s, s->now + MS(40));
    }
    sim_run_until(s, s->now + SEC(6) + 2 * s->repair_interval_us);
    for (unsigned k = 0; k < s->keys; k++) {
        client_check_read(s, k);
        client_check_wait(s);
    }
    sim_run_until(s, s->now + SEC(2));
    for (unsigned k = 0; k < s->keys; k++)
        check_final(s, k);
}

/* A split between a key's primaries and all other nodes outlasts hints. Both sides write, the primaries last. */
static void check_long_split(struct sim *s, unsigned k)
{
    const struct ring_walk *walk = &s->node[s->reference].index.walk[s->key[k].partition];
    uint64_t split_us = SEC(6) + 2200 * s->hint_age_ms + s->repair_interval_us;
    uint64_t end_us = s->now + split_us + 2 * s->repair_interval_us + s->surplus_us + SEC(5);

    if (!s->repair || s->wrong_clocks || s->key[k].strict || walk->count < walk->primaries + 2)
        return;
    s->calm = false;
    write_through(s, k, walk->member[0]);
    for (unsigned i = 0; i < walk->primaries; i++)
        for (unsigned j = walk->primaries; j < walk->count; j++)
            fault_cut(s, walk->member[i], walk->member[j], split_us);
    sim_run_until(s, s->now + SEC(2));
    write_through(s, k, walk->member[walk->primaries]);
    sim_run_until(s, s->now + SEC(2));
    write_through(s, k, walk->member[0]);
    sim_run_until(s, end_us);
    check_final(s, k);
}

static void set_expiry_through(struct sim *s, unsigned k, unsigned node, uint64_t expiry_ms)
{
    struct write w = {.key = (uint16_t)k, .kind = WRITE_EXPIRE, .length = 16, .conditional = true};

    w.history = calloc(1, sizeof *w.history);
    ASSERT(w.history != NULL);
    w.history->request = (struct model_request){
        .count = 1, .command = {{.op = MODEL_EXPIRE, .expiry_ms = expiry_ms}}};
    uint32_t write = oracle_write(s, &w);

    if (write != NO_WRITE)
        client_check_attempt(s, write, node);
    client_check_wait(s);
}

/* A key expires at its first primary, while that is cut off. The others may make it persist. */
static void check_expiry_in_split(struct sim *s, unsigned k, bool persists)
{
    const struct ring_walk *walk = &s->node[s->reference].index.walk[s->key[k].partition];
    unsigned first = walk->member[0];

    if (!s->repair || s->wrong_clocks || walk->primaries < 3 ||
        key_of(s, k)->count + SPLIT_WRITES > SIM_EVENTS)
        return;
    set_expiry_through(s, k, first, node_wall_ms(s, first) + 5000);
    uint64_t end_us = s->now + SEC(30) + 2 * s->repair_interval_us;

    for (unsigned i = 1; i < walk->count; i++)
        fault_cut(s, first, walk->member[i], SEC(18));
    sim_run_until(s, s->now + SEC(2));
    if (persists)
        set_expiry_through(s, k, walk->member[1], 0);
    sim_run_until(s, end_us);
    check_final(s, k);
}

void history_final(struct sim *s)
{
    for (unsigned k = 0; k < s->keys; k++)
        check_final(s, k);
    if (s->dcs == NULL) {
        check_long_split(s, s->options.seed % 3 == 0);
        check_even_split(s);
        if (s->options.seed % 5 < 2)
            check_expiry_in_split(s, 1, s->options.seed % 5 == 0);
    }
    /* The last writes may have set expiries, whose releases are writes too. */
    sim_run_until(s, s->now + 1000 * s->conf.late_after_ms);
    pages_check_final(s);
}

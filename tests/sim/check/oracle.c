/* What causality permits. The oracle knows each write by its value (or, for deletes, by its request
 * id) and each dot by the write it was issued for. What a dot supersedes is an explicit set: for a
 * write with a context the dots that its client had really seen, for one without the dots that the
 * coordinator held. It is compared with what objects and contexts claim. */
#include "core/available/object/object_codec.h"
#include "tests/sim/sim.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "tests/sim/excuse.h"
#include "tests/sim/mergeable/history.h"

#include <stdlib.h>

/* A context answered to a writer with fewer single dots has left nothing out. */
enum { FEW_SINGLE_DOTS = 8 };

uint32_t oracle_write(struct sim *s, const struct write *w)
{
    if (s->write_count == s->write_capacity) {
        s->write_capacity = s->write_capacity ? 2 * s->write_capacity : 512;
        s->write = realloc(s->write, s->write_capacity * sizeof s->write[0]);
        ASSERT(s->write != NULL);
    }
    s->write[s->write_count] = *w;
    return s->write_count++;
}

struct slice oracle_value(struct sim *s, uint32_t write)
{
    static uint8_t value[16384];
    uint32_t length = s->write[write].length;

    ASSERT(length >= 16 && length <= sizeof value);
    memset(value, 'a' + (int)(write % 26), length);
    int used = snprintf((char *)value, length, "w%u:", write);

    value[used] = '.';
    return slice_of(value, length);
}

/* --- dots --- */

static uint32_t find_dot(const struct sim *s, struct dot d)
{
    uint32_t at = (uint32_t)hash64(&d, sizeof d) & (s->dots_capacity - 1);

    while (s->dots[at].dot.vnode != 0 && !dot_equal(s->dots[at].dot, d))
        at = (at + 1) & (s->dots_capacity - 1);
    return at;
}

static void grow_dots(struct sim *s)
{
    uint32_t old_capacity = s->dots_capacity;
    struct issued *old = s->dots;

    s->dots_capacity = old_capacity ? 2 * old_capacity : 4096;
    s->dots = calloc(s->dots_capacity, sizeof s->dots[0]);
    ASSERT(s->dots != NULL);
    for (uint32_t i = 0; i < old_capacity; i++)
        if (old[i].dot.vnode != 0)
            s->dots[find_dot(s, old[i].dot)] = old[i];
    free(old);
}

void oracle_dot_issued(struct sim *s, struct dot d)
{
    if (2 * s->dots_count >= s->dots_capacity)
        grow_dots(s);
    uint32_t at = find_dot(s, d);

    if (s->dots[at].dot.vnode != 0)
        sim_fail(s, "dot (%llx, %llu) was issued twice", (unsigned long long)d.vnode,
                 (unsigned long long)d.n);
    s->dots[at] = (struct issued){d, -1, -1};
    s->dots_count++;
    sim_trace(s, "dot", d.vnode, d.n, 0);
}

/* --- objects --- */

static unsigned events_of(const struct write *w)
{
    unsigned count = 0;

    for (int i = 0; i < SIM_WORDS; i++)
        count += (unsigned)__builtin_popcountll(w->events.w[i]);
    return count;
}

/* The newest delete of a key that nobody has been told of, and that has not got a dot yet (`fresh`). */
static uint64_t unknown_delete(const struct sim *s, unsigned key, bool fresh)
{
    for (uint32_t i = s->write_count; i-- > 0;)
        if (s->write[i].key == key && s->write[i].kind == WRITE_DELETE && !s->write[i].acked &&
            (!fresh || events_of(&s->write[i]) == 0))
            return i;
    return UINT64_MAX;
}

static uint32_t write_of_sibling(struct sim *s, unsigned key, const struct object *o,
                                 const struct sibling *x)
{
    uint64_t write = UINT64_MAX;

    if (s->mergeable)
        return (uint32_t)s->current_write;
    if ((x->flags & SIBLING_TOMBSTONE) != 0) {
        for (uint32_t i = 0; i < o->id_count; i++)
            if (dot_equal(o->ids[i].dot, x->dot))
                write = o->ids[i].id - 1;
        /* An id older than those remembered is forgotten at once (clocks are skewed); the write may have
         * been parked by its coordinator for a while. */
        if (write == UINT64_MAX)
            write = s->current_write;
        if (write == UINT64_MAX)
            write = unknown_delete(s, key, true);
        if (write == UINT64_MAX)
            write = unknown_delete(s, key, false);
    } else if (x->value.len >= 16 && x->value.data[0] == 'w') {
        write = strtoull((const char *)x->value.data + 1, NULL, 10);
    }
    if (write >= s->write_count || s->write[write].key != key ||
        (s->write[write].kind == WRITE_DELETE) != ((x->flags & SIBLING_TOMBSTONE) != 0))
        sim_fail(s, "a sibling of %s that nobody has written", s->key[key].name);
    return (uint32_t)write;
}

static void close_over(const struct key *key, const struct bits *events, struct bits *seen)
{
    bits_join(seen, events);
    for (unsigned e = 0; e < key->event_count; e++)
        if (bits_has(events, e))
            bits_join(seen, &key->event[e].past);
}

/* All that somebody who sees these events need not miss: what they supersede, and, of a write that was
 * carried out twice with one request id, both: only one of the two stays a sibling. */
static void account_for(const struct sim *s, const struct key *key, struct bits *seen)
{
    bool more = true;

    while (more) {
        struct bits before = *seen;

        for (unsigned e = 0; e < key->event_count; e++) {
            if (!bits_has(seen, e))
                continue;
            bits_join(seen, &key->event[e].past);
            bits_join(seen, &key->event[e].restores);
            if (s->write[key->event[e].write].request_id != 0)
                bits_join(seen, &s->write[key->event[e].write].events);
        }
        more = memcmp(&before, seen, sizeof before) != 0;
    }
}

/* Of a request that was carried out twice the later execution counts: it must not be one that has been
 * superseded. */
static void check_stamp(struct sim *s, const struct key *key, const struct write_event *written)
{
    for (unsigned e = 0; e < key->event_count; e++)
        if (bits_has(&written->direct, e) && key->event[e].time >= written->time)
            sim_fail(s, "%s: write %u is stamped no later than write %u, which it supersedes",
                     key->name, written->write, key->event[e].write);
}

/* What a coordinator had of a key before a write. */
struct had {
    struct bits siblings, covered; /* covered: and what its context speaks of */
};

/* Where siblings pile up, a write supersedes the deletes among them, though its client has not seen them. How many there
 * were for the coordinator depends on its client's context, which may cover more than the client has seen
 * (causal_shed()): so those that are still there afterwards are not among them. */
static void add_dead(const struct sim *s, struct key *key, const struct bits *siblings,
                     const struct object *after, struct bits *direct)
{
    unsigned count = 0;

    for (unsigned e = 0; e < key->event_count; e++)
        count += bits_has(siblings, e) && !bits_has(direct, e);
    for (unsigned e = 0; e < key->event_count && count >= s->conf.sibling_limit / 2; e++)
        if (bits_has(siblings, e) && s->write[key->event[e].write].kind == WRITE_DELETE &&
            !object_has_sibling(after, key->event[e].dot)) {
            bits_add(direct, e);
            bits_add(&key->collected, e);
        }
}

/* The siblings of an object as events; those just issued become events here, with what they
 * supersede taken from what the coordinator had. */
static void siblings_of(struct sim *s, unsigned k, const struct object *o, const struct had *had,
                        struct bits *out)
{
    struct key *key = &s->key[k];
    struct sibling x;

    memset(out, 0, sizeof *out);
    for (size_t cursor = 0; object_next(o, &cursor, &x);) {
        struct issued *issued = &s->dots[find_dot(s, x.dot)];

        if (issued->dot.vnode == 0)
            sim_fail(s, "%s has a sibling with a dot that was never issued", key->name);
        if (issued->event < 0) {
            if (had == NULL)
                sim_fail(s, "%s was answered with a write that was never stored", key->name);
            if (key->event_count == SIM_EVENTS)
                sim_fail(s, "the simulator has too few events for %s", key->name);
            struct write_event *e = &key->event[key->event_count];
            uint32_t write = write_of_sibling(s, k, o, &x);

            /* Its client has asked once: those without an id are not sent again once they were taken. */
            if (s->write[write].request_id == 0 && events_of(&s->write[write]) > 0)
                sim_fail(s, "write %u of %s was carried out twice", write, key->name);
            *e = (struct write_event){.dot = x.dot,
                                      .time = x.time,
                                      .write = write,
                                      .node = (uint8_t)s->storing,
                                      .at_us = s->now,
                                      .wrong_clock = node_clock_was_wrong(s, s->storing, s->now)};
            e->direct = s->write[write].has_context ? s->write[write].seen : had->covered;
            add_dead(s, key, &had->siblings, o, &e->direct);
            check_stamp(s, key, e);
            close_over(key, &e->direct, &e->past);
            bits_join(&key->past, &e->past);
            bits_add(&s->write[write].events, key->event_count);
            issued->key = (int32_t)k;
            issued->event = (int32_t)key->event_count++;
            if (s->options.cold) /* the write may run after the call that brought it */
                key->coordinated_at[s->storing] = s->now;
            if (s->dcs != NULL)
                dc_check_event(s, s->storing, k);
            if (s->options.log)
                printf("           write %u of %s gets dot (%llx, %llu)\n", write, key->name,
                       (unsigned long long)x.dot.vnode, (unsigned long long)x.dot.n);
        }
        if (issued->key != (int32_t)k)
            sim_fail(s, "a dot of one key shows up in %s", key->name);
        const struct write_event *e = &key->event[issued->event];

        if (!s->mergeable && (x.flags & SIBLING_TOMBSTONE) == 0 &&
            !slice_equal(x.value, oracle_value(s, e->write)))
            sim_fail(s, "%s has a damaged value", key->name);
        bits_add(out, (unsigned)issued->event);
    }
}

/* What must hold for every object, anywhere, at any time. Only what a sibling's own context covered is
 * judged here: contexts leave out old dots (see object_put()), which the writes between supersede
 * when those arrive. */
static void check_object(struct sim *s, unsigned k, const struct object *o,
                         const struct bits *siblings)
{
    const struct key *key = &s->key[k];
    struct bits superseded = {{0}};
    bool full = o->causal.cloud_count >= LIMIT_CLOUD;

    for (unsigned e = 0; e < key->event_count; e++)
        if (bits_has(siblings, e))
            bits_join(&superseded, &key->event[e].direct);
    for (unsigned e = 0; e < key->event_count; e++) {
        uint32_t write = key->event[e].write;
        bool covered = causal_covers(&o->causal, key->event[e].dot);
        uint64_t id = s->write[write].request_id;
        struct dot dot;

        if (bits_has(siblings, e) && id != 0 && !object_carried_out(o, id, &dot))
            sim_fail(s, "%s: an object has write %u, and has forgotten its request", key->name,
                     write);
        if (bits_has(siblings, e) && !covered)
            sim_fail(s, "%s: a sibling that its own context does not cover", key->name);
        if (bits_has(siblings, e) && bits_has(&superseded, e) && !full)
            sim_fail(s, "%s: write %u is a sibling of a write that has superseded it", key->name,
                     write);
        if (!covered && bits_has(&superseded, e) && !full)
            sim_fail(s, "%s: an object does not cover write %u, which a sibling of it supersedes",
                     key->name, write);
        if (!bits_has(siblings, e) && covered && (s->write[write].acked || key->event[e].orphan) &&
            !bits_has(&key->past, e) && !bits_has(&key->buried, e) &&
            events_of(&s->write[write]) == 1 && !forfeit_may_lack(s, k, e))
            sim_fail(s,
                     "%s: an object claims to have seen write %u, which nothing supersedes, and "
                     "does not have it",
                     key->name, write);
    }
}

static void open_checked(struct sim *s, unsigned k, struct slice bytes, struct object *o)
{
    int rc = object_open(o, bytes);

    if (rc != 0)
        sim_fail(s, "%s: an object that cannot be opened: %s", s->key[k].name, err_name(rc));
    if (!slice_equal(o->key, s->key[k].slice))
        sim_fail(s, "an object of another key than %s", s->key[k].name);
}

/* Of a set of events, those that a context covers. */
static void keep_covered(const struct key *key, const struct causal *c, struct bits *set)
{
    for (unsigned e = 0; e < key->event_count; e++)
        if (bits_has(set, e) && !causal_covers(c, key->event[e].dot))
            set->w[e / 64] &= ~(1ull << (e % 64));
}

void oracle_seen(struct sim *s, unsigned k, struct slice bytes, struct bits *seen,
                 struct bits *siblings, struct bits *covered)
{
    static struct object o;

    memset(seen, 0, sizeof *seen);
    memset(siblings, 0, sizeof *siblings);
    memset(covered, 0, sizeof *covered);
    if (bytes.len == 0)
        return;
    open_checked(s, k, bytes, &o);
    siblings_of(s, k, &o, NULL, siblings);
    check_object(s, k, &o, siblings);
    close_over(&s->key[k], siblings, seen);
    *covered = *seen;
    keep_covered(&s->key[k], &o.causal, covered);
}

/* A writer's context also covers what others have superseded. Those writes may not have been shipped. */
static void add_overwritten(const struct key *key, struct slice object, struct bits *seen)
{
    static struct object o;
    struct bits overwritten = key->past;

    if (object.len == 0)
        return;
    ASSERT(object_open(&o, object) == 0);
    keep_covered(key, &o.causal, &overwritten);
    bits_join(seen, &overwritten);
}

/* Complete what a reader has seen with the forfeited writes that were due, and with what it need not miss. */
static void add_forfeited(const struct sim *s, unsigned k, const struct bits *due,
                          struct bits *seen)
{
    const struct key *key = &s->key[k];

    account_for(s, key, seen);
    for (unsigned e = 0; e < key->event_count; e++)
        if (bits_has(due, e) && !bits_has(seen, e) && forfeit_may_lack(s, k, e))
            bits_add(seen, e);
    account_for(s, key, seen);
}

int oracle_missed(struct sim *s, unsigned k, const struct bits *due, struct slice object)
{
    const struct key *key = &s->key[k];
    struct bits seen, siblings, covered;

    oracle_seen(s, k, object, &seen, &siblings, &covered);
    add_overwritten(key, object, &seen);
    bits_join(&seen, &key->buried);
    add_forfeited(s, k, due, &seen);
    for (unsigned e = 0; e < key->event_count; e++)
        if (bits_has(due, e) && !bits_has(&seen, e))
            return (int)e;
    return -1;
}

/* A node that has the newest ring of this one's data centre. */
static unsigned newest_ring(const struct sim *s, unsigned node)
{
    unsigned newest = SIM_NODES;

    for (unsigned n = 0; n < s->nodes; n++)
        if (!node_is_remote(s, node, n) &&
            (newest == SIM_NODES || ring_compare(&s->node[n].view, &s->node[newest].view) > 0))
            newest = n;
    return newest;
}

static void note_primary(struct sim *s, unsigned node, unsigned k, const struct bits *siblings)
{
    const struct node *newest = &s->node[newest_ring(s, node)];
    const struct ring_walk *walk = &newest->index.walk[s->key[k].partition];
    const struct ring_walk *other = &newest->index.other[s->key[k].partition];
    uint16_t member = newest->member_of[node];
    struct bits held = *siblings;
    bool primary = false;

    if (s->mergeable) /* a state includes the writes that it has superseded */
        close_over(&s->key[k], siblings, &held);
    for (unsigned i = 0; i < s->key[k].n && i < walk->primaries; i++)
        primary |= walk->member[i] == member;
    /* One that will be none when the partition has moved does not hold back the horizons of the others. */
    primary &= other->count == 0 || ring_walk_primary(other, member) >= 0;
    for (unsigned e = 0; e < s->key[k].event_count; e++) {
        struct write_event *event = &s->key[k].event[e];

        if (bits_has(&held, e) && dc_preserves(s, node, event))
            *(primary ? &event->survivors : &event->surviving_fallbacks) |= (uint16_t)(1u << node);
    }
}

/* A replica never goes back to an earlier change of a sibling's expiry. */
static void check_expiry_changes(struct sim *s, unsigned k, struct slice before,
                                 const struct object *after)
{
    static struct object old;
    struct sibling x, y;

    if (before.len == 0)
        return;
    open_checked(s, k, before, &old);
    for (size_t at = 0; object_next(&old, &at, &x);)
        for (size_t cursor = 0; x.expiry_time != 0 && object_next(after, &cursor, &y);)
            if (dot_equal(x.dot, y.dot) && y.expiry_time < x.expiry_time)
                sim_fail(s, "%s: a replica has undone a change of expiry", s->key[k].name);
}

void oracle_stored(struct sim *s, unsigned node, unsigned k, struct slice before,
                   struct slice bytes)
{
    static struct object o;
    struct bits old, siblings;
    struct had had;

    oracle_seen(s, k, before, &old, &had.siblings, &had.covered);
    open_checked(s, k, bytes, &o);
    check_expiry_changes(s, k, before, &o);
    s->storing = node;
    if (s->coordinating)
        s->key[k].coordinated_at[node] = s->now;
    siblings_of(s, k, &o, &had, &siblings);
    if (s->dcs != NULL)
        note_primary(s, node, k, &siblings);
    for (unsigned e = 0;
         s->node[node].disk.vnode[s->key[k].partition].doubts_clock && e < s->key[k].event_count;
         e++)
        if (bits_has(&siblings, e) && !bits_has(&had.siblings, e) && bits_has(&s->key[k].buried, e))
            bits_add(&s->key[k].unguarded, e);
    check_object(s, k, &o, &siblings);
    sim_trace(s, "store", node, k, hash64(bytes.data, bytes.len));
}

/* --- replies --- */

bool oracle_node_has(struct sim *s, unsigned node, unsigned k, uint32_t write)
{
    static struct object o;
    const struct key *key = &s->key[k];
    const struct blob *b = s->node[node].disk.durable.object[k];

    if (b == NULL || object_open(&o, slice_of(b->bytes, b->len)) != 0)
        return false;
    for (unsigned e = 0; e < key->event_count; e++)
        if (bits_has(&s->write[write].events, e) && causal_covers(&o.causal, key->event[e].dot))
            return true;
    return false;
}

/* Nodes with a write on disk, or with something that has superseded it. Nodes that may lose their disk
 * count anyway. */
static unsigned count_durable(struct sim *s, const struct write *w, unsigned to, bool patches)
{
    static struct object o;
    const struct key *key = &s->key[w->key];
    const struct ring_walk *walk = &s->node[s->reference].index.walk[key->partition];
    unsigned count = 0;

    for (unsigned i = 0; i < to; i++) {
        const struct disk *d = &s->node[walk->member[i]].disk;
        const struct blob *b = d->durable.object[w->key];
        bool has = (s->amnesiacs >> walk->member[i] & 1) != 0;

        if (b != NULL && object_open(&o, slice_of(b->bytes, b->len)) == 0)
            for (unsigned e = 0; e < key->event_count; e++)
                has |= bits_has(&w->events, e) && causal_covers(&o.causal, key->event[e].dot);
        count += has || (patches && history_has_patch(s, walk->member[i], w));
    }
    return count;
}

static void note_acked(struct sim *s, uint32_t write)
{
    struct key *key = &s->key[s->write[write].key];

    if (s->write[write].acked)
        return;
    s->write[write].acked = true;
    if (key->acked_count == key->acked_capacity) {
        key->acked_capacity = key->acked_capacity ? 2 * key->acked_capacity : 64;
        key->acked = realloc(key->acked, key->acked_capacity * sizeof key->acked[0]);
        ASSERT(key->acked != NULL);
    }
    key->acked[key->acked_count++] = write;
}

/* What a writer knows after its write, as far as the context answered speaks of it: what it had
 * seen, and the dots issued for its write. (A retried write may have got two.) */
static void seen_after(const struct sim *s, const struct request *r, const struct causal *c,
                       struct bits *seen)
{
    const struct write *w = &s->write[r->write];
    const struct key *key = &s->key[r->key];

    *seen = w->seen;
    for (unsigned e = 0; e < key->event_count; e++) {
        if (!bits_has(&w->events, e) || !causal_covers(c, key->event[e].dot))
            continue;
        bits_add(seen, e);
        bits_join(seen, &key->event[e].past);
    }
    keep_covered(key, c, seen);
}

static void open_context(struct sim *s, const struct request *r, struct slice text,
                         struct causal *c)
{
    if (causal_from_text(c, s->key[r->key].slice, text) != 0)
        sim_fail(s, "%s: the context of a reply cannot be read", s->key[r->key].name);
}

static void log_context(struct sim *s, const struct request *r, const char *what, struct slice text)
{
    static struct causal c;

    open_context(s, r, text, &c);
    printf("           write %u context %s:", r->write, what);
    for (uint32_t i = 0; i < c.vector_count; i++)
        printf(" %llx<=%llu", (unsigned long long)c.vector[i].vnode,
               (unsigned long long)c.vector[i].n);
    for (uint32_t i = 0; i < c.cloud_count; i++)
        printf(" %llx:%llu", (unsigned long long)c.cloud[i].vnode,
               (unsigned long long)c.cloud[i].n);
    printf("\n");
}

void oracle_after_write(struct sim *s, const struct request *r, struct slice text,
                        struct bits *seen)
{
    static struct causal c;

    open_context(s, r, text, &c);
    seen_after(s, r, &c, seen);
}

static void check_write_context(struct sim *s, const struct request *r, struct slice text)
{
    static struct causal c;
    const struct write *w = &s->write[r->write];
    const struct key *key = &s->key[r->key];
    bool covers_own = false;
    struct bits seen;

    if (s->options.log) {
        log_context(s, r, "sent", r->context);
        log_context(s, r, "answered", text);
    }
    open_context(s, r, text, &c);
    seen_after(s, r, &c, &seen);
    for (unsigned e = 0; e < key->event_count; e++) {
        const struct write *other = &s->write[key->event[e].write];
        bool covered = causal_covers(&c, key->event[e].dot);

        covers_own |= covered && bits_has(&w->events, e);
        if (!covered && bits_has(&w->seen, e) && c.cloud_count < FEW_SINGLE_DOTS)
            sim_fail(s, "%s: the context after write %u lacks write %u, which the writer had seen",
                     key->name, r->write, key->event[e].write);
        if (covered && !bits_has(&seen, e) && !bits_has(&key->past, e) &&
            !bits_has(&key->buried, e) && events_of(other) == 1 && other->acked &&
            !forfeit_may_lack(s, r->key, e))
            sim_fail(s,
                     "%s: the context after write %u covers write %u, which the writer has never "
                     "seen",
                     key->name, r->write, key->event[e].write);
    }
    if (!covers_own)
        sim_fail(s, "%s: the context after write %u does not cover it", key->name, r->write);
}

static void accept(struct sim *s, const struct request *r, const struct coord_reply *reply)
{
    if (!s->options.early || r->dw > 0) /* the others may go with a power cut */
        note_acked(s, r->write);
    if (reply->context.len > 0 && !s->mergeable)
        check_write_context(s, r, reply->context);
    else if (r->want_all)
        sim_fail(s, "%s: no context although one was wanted", s->key[r->key].name);
}

void oracle_write_replied(struct sim *s, struct request *r, const struct coord_reply *reply)
{
    struct write *w = &s->write[r->write];
    const struct key *key = &s->key[r->key];
    const struct ring_walk *walk = &s->node[s->reference].index.walk[key->partition];
    unsigned needed = s->options.early ? r->dw : r->w != 0 ? r->w : s->rule[key->strict].w;

    if (reply->status == -ERR_BADCTX)
        sim_fail(s, "%s: a context of ours was refused", key->name);
    if (reply->status != 0)
        return;
    if (w->kind == WRITE_EXPIRE || (w->conditional && (reply->flags & PUT_APPLIED) == 0))
        return;
    if (events_of(w) == 0)
        sim_fail(s, "%s: write %u was acknowledged and never stored", key->name, r->write);
    if (s->dcs != NULL)
        needed = dc_quorum(s, s->node[r->node].site, needed);
    if (s->ring != NULL || s->dcs != NULL) {
        /* Which of them counted depends on what the coordinator knew. */
        unsigned copies = 0;

        for (unsigned n = 0; n < s->nodes; n++)
            copies += !node_is_remote(s, n, r->node) &&
                      ((s->amnesiacs >> n & 1) != 0 || oracle_node_has(s, n, r->key, r->write) ||
                       (!key->strict && history_has_patch(s, n, w)));
        if (copies < needed)
            sim_fail(s, "%s: write %u was acknowledged with %u durable copies instead of %u",
                     key->name, r->write, copies, needed);
        if (s->ring != NULL)
            ring_check_acked(s, r->key, r->write);
        accept(s, r, reply);
        return;
    }
    if (count_durable(s, w, walk->count, true) < needed)
        sim_fail(s, "%s: write %u was acknowledged with %u durable copies instead of %u", key->name,
                 r->write, count_durable(s, w, walk->count, true), needed);
    if (key->strict && count_durable(s, w, key->n, false) < needed)
        sim_fail(s, "%s: strict write %u was acknowledged with copies at fallbacks", key->name,
                 r->write);
    if (count_durable(s, w, key->n, false) < r->pw && !s->options.early)
        sim_fail(s, "%s: write %u was acknowledged with too few copies at primaries", key->name,
                 r->write);
    accept(s, r, reply);
}

static bool overlaps(const struct bits *a, const struct bits *b)
{
    for (int i = 0; i < SIM_WORDS; i++)
        if ((a->w[i] & b->w[i]) != 0)
            return true;
    return false;
}

void oracle_read_replied(struct sim *s, struct request *r, const struct coord_reply *reply)
{
    struct key *key = &s->key[r->key];
    struct bits seen, siblings, covered, due = {{0}};

    if (reply->status != 0)
        return;
    oracle_seen(s, r->key, reply->object, &seen, &siblings, &covered);
    if (!key->strict || r->r != 0 || s->dcs != NULL)
        return;
    bits_join(&seen, &key->buried);
    for (uint32_t i = 0; i < r->acked_before; i++)
        bits_join(&due, &s->write[key->acked[i]].events);
    add_forfeited(s, r->key, &due, &seen);
    for (uint32_t i = 0; i < r->acked_before; i++)
        if (!overlaps(&s->write[key->acked[i]].events, &seen))
            sim_fail(s, "%s: a strict read does not see write %u, acknowledged before it began",
                     key->name, key->acked[i]);
}

/* --- hints --- */

/* Does one object cover all siblings of another? */
bool oracle_covers(struct sim *s, unsigned k, const struct blob *of, const struct blob *by)
{
    static struct object o, holder;
    struct sibling x;

    open_checked(s, k, slice_of(of->bytes, of->len), &o);
    if (by != NULL)
        open_checked(s, k, slice_of(by->bytes, by->len), &holder);
    for (size_t cursor = 0; object_next(&o, &cursor, &x);)
        if (by == NULL || !causal_covers(&holder.causal, x.dot))
            return false;
    return true;
}

/* --- the end --- */

static unsigned replica_node(const struct sim *s, unsigned k, unsigned i)
{
    return node_at(s, s->reference,
                   s->node[s->reference].index.walk[s->key[k].partition].member[i]);
}

static bool is_replica(const struct sim *s, unsigned k, unsigned node)
{
    for (unsigned i = 0; i < s->key[k].n; i++)
        if (replica_node(s, k, i) == node)
            return true;
    return false;
}

/* What a replica holds: a damaged record is nothing. */
static const struct blob *replica(const struct sim *s, unsigned k, unsigned i)
{
    const struct image *image = &s->node[replica_node(s, k, i)].disk.durable;

    return image->damaged[k] == SOUND ? image->object[k] : NULL;
}

/* By hints alone: as long as nobody has lost what it owed, hints bring each write to all of its
 * primaries without any read. */
void oracle_converged(struct sim *s, bool by_hints_alone)
{
    for (unsigned k = 0; k < s->keys; k++) {
        static struct object o;
        uint64_t first = 0;

        if (by_hints_alone && (s->forgetful || s->key[k].forgetful))
            continue;

        for (unsigned i = 0; i < s->key[k].n; i++) {
            const struct blob *b = replica(s, k, i);
            uint64_t digest = 0;

            if (b != NULL) {
                open_checked(s, k, slice_of(b->bytes, b->len), &o);
                digest = object_digest(&o);
            }
            if (i == 0)
                first = digest;
            if (digest != first)
                sim_fail(s, "%s: replicas 0 and %u differ after %s", s->key[k].name, i,
                         by_hints_alone ? "all hints were delivered" : "healing and repair");
        }
    }
}

static void list_events(const struct sim *s, const struct key *key, const struct bits *siblings,
                        const struct bits *seen)
{
    for (unsigned e = 0; e < key->event_count; e++) {
        printf("           event %u: write %u, dot (%llx, %llu)%s%s, supersedes", e,
               key->event[e].write, (unsigned long long)key->event[e].dot.vnode,
               (unsigned long long)key->event[e].dot.n,
               bits_has(siblings, e) ? ", a sibling"
               : bits_has(seen, e)   ? ", superseded"
                                     : "",
               s->write[key->event[e].write].acked ? ", acknowledged" : "");
        for (unsigned p = 0; p < key->event_count; p++)
            if (bits_has(&key->event[e].direct, p))
                printf(" %u", p);
        printf("\n");
    }
}

/* Has `by` superseded another event of the same write, as o knows? Then it was to go as well; but one without a context
 * may have superseded, in its turn, what superseded the other. (Who knew may have lost a disk.) */
static bool is_superseded_elsewhere(const struct sim *s, const struct key *key,
                                    const struct object *o, unsigned event,
                                    const struct write_event *by)
{
    const struct write *w = &s->write[key->event[event].write];

    if (!w->has_context || by->write == key->event[event].write)
        return false;
    for (unsigned e = 0; e < key->event_count; e++)
        for (uint32_t i = 0; bits_has(&w->events, e) && bits_has(&by->past, e) && i < o->id_count;
             i++)
            if (dot_equal(o->ids[i].dot, key->event[e].dot))
                return true;
    return false;
}

static void check_beside(struct sim *s, const struct key *key, struct slice object,
                         const struct bits *siblings)
{
    static struct object o;

    ASSERT(object_open(&o, object) == 0);
    for (unsigned e = 0; e < key->event_count; e++) {
        for (unsigned other = 0; other < key->event_count && bits_has(siblings, e); other++) {
            const struct write_event *by = &key->event[other];

            if (!bits_has(siblings, other))
                continue;
            if (bits_has(&by->past, e))
                sim_fail(s, "%s: write %u is still there beside write %u, which supersedes it",
                         key->name, key->event[e].write, by->write);
            if (is_superseded_elsewhere(s, key, &o, e, by))
                sim_fail(s, "%s: write %u is back beside write %u, which has superseded its retry",
                         key->name, key->event[e].write, by->write);
        }
    }
}

/* A fallback has given the write to a primary, from which a power cut took it before it was synced. The fallback's copy
 * stays, and comes back with anti-entropy, which does not run with --early. */
bool oracle_is_kept(struct sim *s, unsigned k, uint32_t write)
{
    bool kept = false;

    for (unsigned n = 0; n < s->nodes; n++)
        kept |= s->options.early && !is_replica(s, k, n) &&
                (oracle_node_has(s, n, k, write) || history_has_patch(s, n, &s->write[write]));
    return kept;
}

static void check_key(struct sim *s, unsigned k)
{
    struct key *key = &s->key[k];
    const struct blob *b = replica(s, k, 0);
    struct bits seen, siblings, covered, excused = {{0}};
    uint64_t items = 0;

    oracle_seen(s, k, b == NULL ? slice_of(NULL, 0) : slice_of(b->bytes, b->len), &seen, &siblings,
                &covered);
    if (b != NULL)
        check_beside(s, key, slice_of(b->bytes, b->len), &siblings);
    for (unsigned e = 0; e < key->event_count; e++)
        if (bits_has(&siblings, e))
            items |= s->write[key->event[e].write].items;
    for (unsigned e = 0; e < key->event_count; e++)
        if (!bits_has(&siblings, e) && !bits_has(&key->buried, e) && forfeit_may_lack(s, k, e)) {
            bits_add(&excused, e);
            items |= s->write[key->event[e].write].items;
        }
    bits_join(&seen, &key->buried);
    bits_join(&seen, &excused);
    if (s->dcs != NULL && b != NULL && dc_was_removed(s))
        add_overwritten(key, slice_of(b->bytes, b->len), &seen);
    /* The write that collected a delete may have been discarded as a duplicate. The delete's effect remains. */
    for (unsigned e = 0; e < key->event_count; e++)
        if (bits_has(&key->collected, e) &&
            oracle_node_covers(s, replica_node(s, k, 0), k, key->event[e].dot))
            bits_add(&seen, e);
    account_for(s, key, &seen);
    /* A delete may: beside a value that is alive it is kept by whoever had not purged it, and taken in again by
     * one who has since forgotten its horizon. It hides nothing but what it has superseded. */
    for (unsigned e = 0; e < key->event_count; e++)
        if (bits_has(&siblings, e) && bits_has(&key->buried, e) &&
            s->write[key->event[e].write].kind != WRITE_DELETE && !s->mergeable &&
            !excuse_if(EXCUSE_WRONG_CLOCK, bits_has(&key->unguarded, e) && !key->purged_early))
            sim_fail(s, "%s: write %u has come back after it was deleted and purged", key->name,
                     key->event[e].write);
    for (uint32_t i = 0; i < key->acked_count; i++) {
        const struct write *w = &s->write[key->acked[i]];
        unsigned alive = 0;

        bool kept = !overlaps(&w->events, &seen) && oracle_is_kept(s, k, key->acked[i]);

        if (s->mergeable ? kept : excuse_if(EXCUSE_FALLBACK_WRITE, kept))
            continue;
        if (!overlaps(&w->events, &seen) && s->options.log)
            list_events(s, key, &siblings, &seen);
        if (!overlaps(&w->events, &seen))
            sim_fail(s, "%s: acknowledged write %u is lost", key->name, key->acked[i]);
        for (unsigned e = 0; e < key->event_count; e++)
            alive += bits_has(&w->events, e) && bits_has(&siblings, e);
        if (alive > 1 && w->request_id != 0)
            sim_fail(s, "%s: write %u is there twice although its request id is the same",
                     key->name, key->acked[i]);
        if (key->cart && (w->items & ~items) != 0)
            sim_fail(s, "%s: items %llx of write %u are not in the cart", key->name,
                     (unsigned long long)(w->items & ~items), key->acked[i]);
    }
}

void oracle_final(struct sim *s)
{
    for (unsigned k = 0; k < s->keys; k++)
        check_key(s, k);
}

/* Merging two replicas' objects of one key. Runs in workers, antientropyd and the simulator. */
#include "core/available/object/object_codec.h"

#include "base/check.h"
#include "base/err.h"
#include "core/planted.h"

/* Order by (time, dot): which write is newer. */
static int order_newer(uint64_t time_a, struct dot a, uint64_t time_b, struct dot b)
{
    if (time_a != time_b)
        return time_a < time_b ? -1 : 1;
    return dot_compare(a, b);
}

/* One object in a merge, stepped through sibling by sibling. */
struct side {
    const struct object *o;
    size_t before, after; /* cursor before and after the current sibling */
    struct sibling s;     /* the current one, if any */
    bool any;
};

static void advance(struct side *side)
{
    side->before = side->after;
    side->any = object_next(side->o, &side->after, &side->s);
}

static struct slice current_bytes(const struct side *side)
{
    return object_sibling_bytes(side->o, side->before, side->after);
}

/* The oldest sibling that stays, where there are more than a merge keeps. */
struct floor {
    uint64_t time;
    struct dot dot; /* {0, 0}: all stay */
};

/* What decides which siblings stay. */
struct merge {
    const struct object *a, *b;
    struct dot dead[2 * LIMIT_IDS]; /* of requests that were carried out more than once */
    uint32_t dead_count;
    struct request_id ids[2 * LIMIT_IDS];
    uint32_t id_count;
    struct floor floor;
};

struct walk {
    const struct merge *m;
    struct side a, b;
};

static void walk_start(struct walk *w, const struct merge *m)
{
    w->m = m;
    w->a = (struct side){.o = m->a};
    w->b = (struct side){.o = m->b};
    advance(&w->a);
    advance(&w->b);
}

static bool is_dead(const struct merge *m, const struct sibling *s)
{
    for (uint32_t i = 0; i < m->dead_count; i++)
        if (dot_equal(m->dead[i], s->dot))
            return true;
    return m->floor.dot.vnode != 0 && order_newer(s->time, s->dot, m->floor.time, m->floor.dot) < 0;
}

/* Of two contents for one dot (one side has changed the expiry or dropped an expired value), the same for both
 * orders: the later change of expiry first, then tombstones, then whichever bytes are greater. */
static bool prefer_first(const struct side *x, const struct side *y)
{
    if (x->s.expiry_time != y->s.expiry_time)
        return (x->s.expiry_time > y->s.expiry_time) != COORD_BUG(OLDER_EXPIRY_WINS);
    if (x->s.expiry_time != 0 && x->s.expiry_ms != y->s.expiry_ms)
        return x->s.expiry_ms > y->s.expiry_ms;
    /* One side has moved the pending edits of a large collection to its pages. */
    if (x->s.flags & y->s.flags & SIBLING_MERGEABLE && x->s.value.len != y->s.value.len)
        return x->s.value.len < y->s.value.len;
    if (x->s.flags != y->s.flags)
        return x->s.flags > y->s.flags;
    struct slice p = current_bytes(x), q = current_bytes(y);
    int order = memcmp(p.data, q.data, p.len < q.len ? p.len : q.len);

    return order != 0 ? order > 0 : p.len >= q.len;
}

/* The next sibling that stays, in order; false at the end. */
static bool walk_next(struct walk *w, struct sibling *s, struct slice *bytes)
{
    while (w->a.any || w->b.any) {
        int order = !w->a.any ? 1 : !w->b.any ? -1 : dot_order(w->a.s.dot, w->b.s.dot);
        struct side *from = order < 0 || (order == 0 && prefer_first(&w->a, &w->b)) ? &w->a : &w->b;
        const struct object *other = from == &w->a ? w->m->b : w->m->a;
        bool stays =
            (order == 0 || !causal_covers(&other->causal, from->s.dot)) && !is_dead(w->m, &from->s);

        *s = from->s;
        *bytes = current_bytes(from);
        if (order <= 0)
            advance(&w->a);
        if (order >= 0)
            advance(&w->b);
        if (stays)
            return true;
    }
    return false;
}

static int compare_ids(const struct request_id *x, const struct request_id *y)
{
    return x->id != y->id ? (x->id < y->id ? -1 : 1) : dot_order(x->dot, y->dot);
}

/* Does o know that an execution has been superseded, and not only given its place to a newer one? */
static bool is_superseded(const struct object *o, const struct request_id *x)
{
    if (!causal_covers(&o->causal, x->dot) || object_has_sibling(o, x->dot))
        return false;
    for (uint32_t i = 0; i < o->id_count; i++)
        if (compare_ids(&o->ids[i], x) == 0)
            return !o->ids[i].yielded;
    /* Either somebody wrote here who had seen it, or it has been forgotten, which only a full list does to others. */
    return o->id_count < LIMIT_IDS;
}

/* All executions of one request that are remembered. The newest stays, unless another one has been superseded: then
 * the request has had its effect. But an execution without a context may have superseded, in its turn, what
 * superseded another one. Nothing of either would be left. */
static void settle(struct merge *m, struct request_id *x, uint32_t count)
{
    bool superseded[2 * LIMIT_IDS], any = false;
    uint32_t newest = 0;

    for (uint32_t i = 0; i < count; i++) {
        superseded[i] = is_superseded(m->a, &x[i]) || is_superseded(m->b, &x[i]);
        any |= superseded[i];
        if (order_newer(x[i].time, x[i].dot, x[newest].time, x[newest].dot) > 0)
            newest = i;
    }
    for (uint32_t i = 0; i < count; i++) {
        bool stays = i == newest && !(any && x[i].informed && !COORD_BUG(RETRY_COMES_BACK));

        x[i].yielded = !superseded[i] && (x[i].yielded || !stays);
        if (!stays)
            m->dead[m->dead_count++] = x[i].dot;
    }
}

/* Join the remembered ids, and find the siblings that are to go for their sake. */
static void merge_ids(struct merge *m)
{
    const struct object *a = m->a, *b = m->b;
    uint32_t i = 0, j = 0;

    while (i < a->id_count || j < b->id_count) {
        int order = i == a->id_count   ? 1
                    : j == b->id_count ? -1
                                       : compare_ids(&a->ids[i], &b->ids[j]);

        m->ids[m->id_count] = order <= 0 ? a->ids[i] : b->ids[j];
        m->ids[m->id_count++].yielded |= order == 0 && b->ids[j].yielded;
        i += order <= 0;
        j += order >= 0;
    }
    for (i = 0; i < m->id_count && !COORD_BUG(OWN_EXECUTION_COUNTS); i = j) {
        for (j = i + 1; j < m->id_count && m->ids[j].id == m->ids[i].id;)
            j++;
        if (j - i > 1 || m->ids[i].yielded)
            settle(m, &m->ids[i], j - i);
    }
}

/* To be called when it is known which siblings stay. */
static void forget_ids(struct merge *m, const struct request_heir *heir)
{
    struct object_dots alive;
    struct walk w;
    struct sibling s;
    struct slice encoded;

    alive.count = 0;
    walk_start(&w, m);
    while (walk_next(&w, &s, &encoded))
        alive.dot[alive.count++] = s.dot;
    m->id_count = object_ids_forget(m->ids, m->id_count, &alive, heir);
}

/* How many siblings stay, and their encoded size. */
static uint32_t count_siblings(const struct merge *m, size_t *bytes)
{
    struct walk w;
    struct sibling s;
    struct slice encoded;
    uint32_t count = 0;

    *bytes = 0;
    walk_start(&w, m);
    while (walk_next(&w, &s, &encoded)) {
        count++;
        *bytes += encoded.len;
    }
    return count;
}

/* Put x into the heap of the newest, whose root is the oldest of them. */
static void heap_offer(struct floor *heap, uint32_t *count, struct floor x)
{
    uint32_t at;

    if (*count < LIMIT_SIBLINGS_MERGED) {
        for (at = (*count)++; at > 0; at = (at - 1) / 2) {
            struct floor parent = heap[(at - 1) / 2];

            if (order_newer(x.time, x.dot, parent.time, parent.dot) >= 0)
                break;
            heap[at] = parent;
        }
        heap[at] = x;
        return;
    }
    if (order_newer(x.time, x.dot, heap[0].time, heap[0].dot) <= 0)
        return;
    for (at = 0; 2 * at + 1 < *count;) {
        uint32_t child = 2 * at + 1;

        if (child + 1 < *count && order_newer(heap[child + 1].time, heap[child + 1].dot,
                                              heap[child].time, heap[child].dot) < 0)
            child++;
        if (order_newer(x.time, x.dot, heap[child].time, heap[child].dot) <= 0)
            break;
        heap[at] = heap[child];
        at = child;
    }
    heap[at] = x;
}

/* Find the oldest of the LIMIT_SIBLINGS_MERGED newest. Its 24 KiB of stack are why it stands
 * alone. */
static __attribute__((noinline)) void find_floor(struct merge *m)
{
    struct floor heap[LIMIT_SIBLINGS_MERGED];
    uint32_t count = 0;
    struct walk w;
    struct sibling s;
    struct slice encoded;

    walk_start(&w, m);
    while (walk_next(&w, &s, &encoded))
        heap_offer(heap, &count, (struct floor){s.time, s.dot});
    ASSERT(count == LIMIT_SIBLINGS_MERGED);
    m->floor = heap[0];
}

static void encode_merged(const struct merge *m, const struct object_front *front, uint8_t *base,
                          struct buf *out)
{
    uint8_t *siblings = object_encode_front(base, front), *p = siblings;
    struct walk w;
    struct sibling s;
    struct slice encoded;

    walk_start(&w, m);
    while (walk_next(&w, &s, &encoded)) {
        memcpy(p, encoded.data, encoded.len);
        p += encoded.len;
    }
    if (object_has_later_format(m->a) || object_has_later_format(m->b))
        object_encode_format(base, siblings, p);
    object_encode_finish(base, p);
    buf_filled(out, (size_t)(p - base));
}

/* The usual case at a replica: b is the next version of a, so the result is b to the byte. */
static bool is_successor(const struct object *a, const struct object *b)
{
    return a->sibling_count == 1 && b->sibling_count == 1 && a->id_count + b->id_count == 0 &&
           a->causal.cloud_count + b->causal.cloud_count == 0 &&
           b->causal.vector_count < LIMIT_VECTOR && causal_includes(&b->causal, &a->causal) &&
           causal_covers(&a->causal, a->first.dot) && !causal_covers(&a->causal, b->first.dot);
}

int object_merge(const struct object *a, const struct object *b, const struct request_heir *heir,
                 struct buf *out)
{
    struct causal both;
    struct merge m;
    size_t bytes;
    uint8_t *base;

    if (!slice_equal(a->key, b->key))
        return -ERR_INVAL;
    if (is_successor(a, b))
        return buf_append(out, b->encoded.data, b->encoded.len);
    m.a = a;
    m.b = b;
    m.dead_count = m.id_count = 0;
    m.floor = (struct floor){0, {0, 0}};
    causal_copy(&both, &a->causal);
    causal_join(&both, &b->causal);
    object_cover(&both, a, b, (struct dot){0, 0});
    merge_ids(&m);
    uint32_t count = count_siblings(&m, &bytes);

    if (count > LIMIT_SIBLINGS_MERGED) {
        find_floor(&m);
        count = count_siblings(&m, &bytes);
    }
    if (m.id_count > LIMIT_IDS_RECENT)
        forget_ids(&m, heir);
    struct object_front front = {a->key, &both, m.ids, m.id_count, count};
    int rc = object_reserve(out, object_bound(&front, bytes), &base);

    if (rc == 0)
        encode_merged(&m, &front, base, out);
    return rc;
}

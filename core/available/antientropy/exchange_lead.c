/* The initiator of an exchange: it walks down the tree, depth first, and has what differs mended. At most
 * one request is under way, besides that for the next batch of a copy; each answer leads to go_on(). See exchange.h. */
#include "core/available/antientropy/exchange_impl.h"

#include "base/varint.h"
#include "core/available/object/object.h"

static void go_on(struct exchange *x);

static bool only_gives(uint32_t flags)
{
    return (flags & EXCHANGE_SURPLUS) != 0;
}

/* Is there something that a side lacks to be sent to it? If only for want of room it is not, there is no agreement. */
static bool takes(struct exchange *x, uint32_t flags)
{
    if (only_gives(flags))
        return false;
    x->partial |= (flags & EXCHANGE_FULL) != 0;
    return (flags & EXCHANGE_FULL) == 0;
}

/* --- which nodes are looked at next, and how --- */

enum plan { PLAN_SKIP, PLAN_COMPARE, PLAN_LIST, PLAN_PUSH, PLAN_BOTH, PLAN_ERROR };

/* What to do with a node that differs. With PLAN_LIST its rows are in x->chunk. */
static enum plan plan_for(struct exchange *x, const struct node *n, unsigned leaf_bits, int *rows)
{
    bool give_only = only_gives(x->mine.flags);
    /* A range takes a round trip of its own, and a list shares one. */
    int most = exchange_is_wide(x) && n->empty_there ? EXCHANGE_WIDE_ROWS : EXCHANGE_LIST_ROWS;

    *rows = 0;
    if (n->sparse && ((x->mine.flags | x->theirs_flags) & EXCHANGE_FULL) == 0)
        return PLAN_BOTH;
    if (n->empty_there && !takes(x, x->theirs_flags))
        return PLAN_SKIP;
    if (n->empty_here)
        return takes(x, x->mine.flags) ? PLAN_LIST : PLAN_SKIP;
    /* Counting rows is worth it where there may be few. */
    if (n->bits < leaf_bits && !n->empty_there)
        return PLAN_COMPARE;
    *rows = exchange_rows(x, n, (uint32_t)most + 1, x->chunk);
    if (*rows < 0)
        return PLAN_ERROR;
    if (*rows == 0 && give_only)
        return PLAN_SKIP;
    if (*rows <= most)
        return PLAN_LIST;
    if (n->empty_there)
        return PLAN_PUSH;
    return n->bits >= EXCHANGE_BITS ? PLAN_BOTH : PLAN_COMPARE;
}

static bool put_compared(struct exchange *x, const struct node *n)
{
    uint64_t sums[EXCHANGE_CHILDREN];
    uint8_t out[EXCHANGE_NODE_BYTES];
    uint16_t empty = 0;

    if (exchange_children(x, n, sums) != 0)
        return false;
    store_le32(out, n->index);
    for (unsigned i = 0; i < EXCHANGE_CHILDREN; i++) {
        empty |= (uint16_t)((unsigned)(sums[i] == 0) << i);
        for (unsigned b = 0; b < EXCHANGE_SUM_BYTES; b++)
            out[4 + i * EXCHANGE_SUM_BYTES + b] = (uint8_t)(sums[i] >> 8 * b);
    }
    x->asked_empty[x->asked_count] = empty;
    x->stats.nodes++;
    return exchange_put(x, out, sizeof out);
}

static void keep_listed(struct exchange *x, int rows)
{
    for (int i = 0; i < rows; i++)
        x->mine_list[x->mine_count++] = x->chunk[i];
}

static void send_compare(struct exchange *x)
{
    x->state = XSTATE_COMPARING;
    exchange_send(x, &(struct repair){.kind = REPAIR_COMPARE,
                                      .u.COMPARE = {.exchange = x->number,
                                                    .bits = x->asked[0].bits,
                                                    .nodes = buf_slice(&x->wire)}});
}

static void send_list(struct exchange *x)
{
    struct repair m = {
        .kind = REPAIR_LIST,
        .u.LIST = {.exchange = x->number, .bits = x->asked[0].bits, .wide = exchange_is_wide(x)}};
    size_t nodes = x->asked_count * 4u;

    buf_clear(&x->wire);
    for (uint32_t i = 0; i < x->asked_count; i++) {
        uint8_t index[4];

        store_le32(index, x->asked[i].index);
        if (!exchange_put(x, index, sizeof index))
            return;
    }
    for (uint32_t i = 0; i < x->mine_count; i++) {
        uint8_t entry[REPAIR_ENTRY_BYTES];

        exchange_entry_encode(&x->mine_list[i], entry);
        if (!exchange_put(x, entry, sizeof entry))
            return;
    }
    m.u.LIST.nodes = slice_of(buf_head(&x->wire), nodes);
    m.u.LIST.entries = slice_of(buf_head(&x->wire) + nodes, buf_len(&x->wire) - nodes);
    x->state = XSTATE_LISTING;
    exchange_send(x, &m);
}

static void set_range(struct exchange *x, const struct node *n, bool pull, bool push)
{
    struct range *r = &x->range;

    exchange_node_range(x, n, &r->pull_at, &r->last);
    r->push_at = r->pull_at;
    r->pull = pull && takes(x, x->mine.flags);
    r->push = push && !only_gives(x->theirs_flags);
    /* The side that has less goes first. Once it has flushed the other's rows, it would send them back. */
    r->push_first = !n->sparse || exchange_is_being_filled(x->mine.flags);
}

/* Make a range of the node on top of the stack, and of its neighbours with the same plan. */
static void take_range(struct exchange *x, enum plan plan, unsigned leaf_bits)
{
    set_range(x, &x->stack[--x->stack_count], plan == PLAN_BOTH, true);
    for (; exchange_joins_ranges(x) && x->stack_count > 0; x->stack_count--) {
        const struct node *n = &x->stack[x->stack_count - 1];
        int rows;

        if (plan_for(x, n, leaf_bits, &rows) != plan || !exchange_extend_range(x, n))
            break;
    }
    exchange_copy_widen(x);
}

/* Add a node to the next COMPARE or LIST. false: that is full, or the exchange is over. */
static bool add_node(struct exchange *x, const struct node *n, enum plan plan, int rows)
{
    if (plan == PLAN_LIST ? x->mine_count + (uint32_t)rows > EXCHANGE_LIST : !put_compared(x, n))
        return false;
    if (plan == PLAN_LIST)
        keep_listed(x, rows);
    x->asked[x->asked_count++] = *n;
    return true;
}

/* Fill the request with further nodes of its depth and plan, in ascending order. A wide exchange passes over other
 * nodes, which stay on the stack: plans alternate often, and each change would cost a round trip. */
static void add_nodes(struct exchange *x, enum plan all, unsigned leaf_bits)
{
    uint32_t most = exchange_is_wide(x) ? EXCHANGE_WIDE_NODES : EXCHANGE_NODES;
    uint32_t may_pass = exchange_is_wide(x) ? EXCHANGE_WIDE_NODES : 0;
    uint32_t top = x->stack_count, passed = 0;

    for (; x->stack_count > 0 && x->asked_count < most; x->stack_count--) {
        struct node n = x->stack[x->stack_count - 1], last = x->asked[x->asked_count - 1];
        int rows;

        if (n.bits != last.bits && !n.sparse)
            break;
        enum plan plan = plan_for(x, &n, leaf_bits, &rows);

        if (plan == all && n.bits == last.bits && n.index > last.index) {
            if (!add_node(x, &n, plan, rows))
                break;
        } else if (plan != PLAN_SKIP) {
            if (plan == PLAN_ERROR || passed == may_pass)
                break;
            x->stack[top - ++passed] = n;
        }
    }
    memmove(x->stack + x->stack_count, x->stack + top - passed, passed * sizeof x->stack[0]);
    x->stack_count += passed;
}

/* Deal with the node on top of the stack: skip it, make it a range, or ask about it and others like it. */
static void ask_nodes(struct exchange *x)
{
    struct node n = x->stack[x->stack_count - 1];
    unsigned leaf_bits;
    int rows;

    x->asked_count = x->mine_count = 0;
    buf_clear(&x->wire);
    if (exchange_leaf_bits(x, &leaf_bits) != 0)
        return;
    enum plan plan = plan_for(x, &n, leaf_bits, &rows);

    if (plan == PLAN_PUSH || plan == PLAN_BOTH) {
        take_range(x, plan, leaf_bits);
        return;
    }
    x->stack_count--;
    if (plan == PLAN_SKIP || plan == PLAN_ERROR || !add_node(x, &n, plan, rows))
        return;
    add_nodes(x, plan, leaf_bits);
    if (x->state == XSTATE_OVER)
        return;
    if (plan == PLAN_COMPARE)
        send_compare(x);
    else
        send_list(x);
}

static void push_node(struct exchange *x, struct node n)
{
    ASSERT(x->stack_count < EXCHANGE_STACK);
    x->stack[x->stack_count++] = n;
}

static int take_compared(struct exchange *x, const struct repair_COMPARED *m)
{
    if (m->differ.len != 4 * (size_t)x->asked_count)
        return -ERR_FORMAT;
    /* Backwards, so that they leave the stack in order. */
    for (uint32_t i = x->asked_count; i-- > 0;) {
        uint16_t differ = (uint16_t)load_le(m->differ.data + 4 * (size_t)i, 2);
        uint16_t empty = (uint16_t)load_le(m->differ.data + 4 * (size_t)i + 2, 2);

        if ((empty & ~differ) != 0)
            return -ERR_FORMAT;
        if (exchange_moves_as_range(x, i, differ, empty)) {
            if (x->state == XSTATE_OVER)
                return 0;
            x->asked[i].sparse = true;
            push_node(x, x->asked[i]);
            continue;
        }
        for (unsigned child = EXCHANGE_CHILDREN; child-- > 0;) {
            if ((differ >> child & 1) == 0)
                continue;
            push_node(x, (struct node){.index = x->asked[i].index << EXCHANGE_FAN | child,
                                       .bits = (uint8_t)(x->asked[i].bits + EXCHANGE_FAN),
                                       .empty_here = (x->asked_empty[i] >> child & 1) != 0,
                                       .empty_there = (empty >> child & 1) != 0});
        }
    }
    go_on(x);
    return 0;
}

/* --- lists --- */

/* Is a position in one of the first `count` nodes asked for? *at goes on from where it stood. */
static bool in_asked(const struct exchange *x, const struct position *pos, uint32_t count,
                     uint32_t *at)
{
    for (; *at < count; ++*at) {
        struct position first, last;

        exchange_node_range(x, &x->asked[*at], &first, &last);
        if (position_compare(pos, &last) <= 0)
            return position_compare(pos, &first) >= 0;
    }
    return false;
}

static bool put_position(struct exchange *x, const struct position *pos)
{
    return exchange_put(x, pos->b, POSITION_BYTES);
}

static void ask_look(struct exchange *x, enum exchange_state state)
{
    exchange_ask(x, state,
                 &(struct repair){
                     .kind = REPAIR_LOOK,
                     .u.LOOK = {.partition = x->mine.partition, .positions = buf_slice(&x->wire)}});
}

/* Deal with the nodes that the responder has left out. */
static void take_unlisted(struct exchange *x, const struct repair_LISTED *m)
{
    uint32_t next = m->done;
    bool too_large = next < x->asked_count && !m->full;

    if (too_large) {
        set_range(x, &x->asked[next++], true, true);
        /* One side has few rows in each of these, so little moves in vain. */
        while (next < x->asked_count && exchange_extend_range(x, &x->asked[next]))
            next++;
    }
    for (uint32_t i = x->asked_count; i-- > next;) {
        /* Where this side is being filled, the next ones are like the one that has too many rows there. */
        x->asked[i].sparse =
            too_large && !exchange_is_wide(x) && exchange_is_being_filled(x->mine.flags);
        push_node(x, x->asked[i]);
    }
    if (too_large)
        exchange_copy_widen(x);
}

static int take_listed(struct exchange *x, const struct repair_LISTED *m)
{
    int count = exchange_entries(x, m->entries, x->theirs_list, EXCHANGE_LIST);
    uint32_t at = 0;

    if (count < 0 || m->done > x->asked_count || (m->full && m->done == 0))
        return -ERR_FORMAT;
    buf_clear(&x->wire);
    for (int i = 0; i < count; i++) {
        if (!in_asked(x, &x->theirs_list[i].pos, m->done, &at))
            return -ERR_FORMAT;
        if (!put_position(x, &x->theirs_list[i].pos))
            return 0;
    }
    x->theirs_count = (uint32_t)count;
    x->stats.listed += (uint64_t)count;
    take_unlisted(x, m);
    if (x->state == XSTATE_OVER)
        return 0;
    if (count == 0)
        go_on(x);
    else
        ask_look(x, XSTATE_LOOKING);
    return 0;
}

static bool is_dead(const struct exchange_entry *e, uint32_t flags, uint64_t horizon_ms)
{
    return (flags & EXCHANGE_SURPLUS) == 0 && horizon_ms != 0 && e->time_ms <= horizon_ms &&
           !COORD_BUG(DEAD_COMES_BACK);
}

/* Both have a version. A delete makes room. */
static enum diff_kind judge_versions(struct exchange *x, const struct exchange_entry *mine,
                                     const struct exchange_entry *theirs)
{
    bool i_take = (theirs->flags & ENTRY_TOMBSTONE) != 0 ? !only_gives(x->mine.flags)
                                                         : takes(x, x->mine.flags);
    bool they_take = (mine->flags & ENTRY_TOMBSTONE) != 0 ? !only_gives(x->theirs_flags)
                                                          : takes(x, x->theirs_flags);

    if (!they_take && !only_gives(x->theirs_flags))
        return i_take ? DIFF_PULL : DIFF_NONE;
    return !i_take || COORD_BUG(ONE_SIDE_LEARNS) ? DIFF_PUSH : they_take ? DIFF_BOTH : DIFF_PULL;
}

/* What is to become of one position, now that both have looked twice. */
static enum diff_kind judge(struct exchange *x, const struct exchange_entry *mine,
                            const struct exchange_entry *theirs)
{
    if (mine->digest == theirs->digest)
        return DIFF_NONE;
    if (mine->digest == 0) {
        if (is_dead(theirs, x->mine.flags, x->mine.horizon_ms))
            return DIFF_DEAD_THERE;
        return takes(x, x->mine.flags) ? DIFF_PULL : DIFF_NONE;
    }
    if (theirs->digest == 0) {
        if (is_dead(mine, x->theirs_flags, x->theirs_horizon_ms))
            return DIFF_DEAD_HERE;
        return takes(x, x->theirs_flags) ? DIFF_PUSH : DIFF_NONE;
    }
    return judge_versions(x, mine, theirs);
}

static void take_looked(struct exchange *x, const struct repair_LOOKED *m)
{
    int count = exchange_entries(x, m->entries, x->mine_list, EXCHANGE_LIST);

    ASSERT(count == (int)x->theirs_count);
    x->diff_count = 0;
    for (uint32_t i = 0; i < x->theirs_count; i++) {
        const struct exchange_entry *mine = &x->mine_list[i], *theirs = &x->theirs_list[i];
        enum diff_kind kind = judge(x, mine, theirs);

        ASSERT(position_compare(&mine->pos, &theirs->pos) == 0);
        x->stats.in_flight += mine->digest == theirs->digest;
        if (kind == DIFF_NONE)
            continue;
        /* Mostly the later version has all of the earlier one, which need not travel then. */
        bool pull_first = kind == DIFF_BOTH && theirs->time_ms > mine->time_ms;

        x->diff[x->diff_count++] =
            (struct diff){.pos = mine->pos,
                          .digest = kind == DIFF_DEAD_HERE ? mine->digest : theirs->digest,
                          .kind = (uint8_t)(pull_first ? DIFF_PULL : kind),
                          .mutual = kind == DIFF_BOTH};
    }
    go_on(x);
}

static void take_looked_again(struct exchange *x, const struct repair_LOOKED *m)
{
    int count = exchange_entries(x, m->entries, x->mine_list, EXCHANGE_LIST), at = 0;

    for (struct diff *d = x->diff; d < x->diff + x->diff_count; d++) {
        if (d->kind != DIFF_PULLED)
            continue;
        ASSERT(at < count);
        d->kind = x->mine_list[at++].digest == d->digest ? DIFF_NONE : DIFF_BOTH;
    }
    go_on(x);
}

/* --- mending --- */

static void send_dead(struct exchange *x)
{
    x->state = XSTATE_BURYING;
    exchange_send(
        x, &(struct repair){.kind = REPAIR_DEAD,
                            .u.DEAD = {.exchange = x->number, .drops = buf_slice(&x->wire)}});
}

static void ask_drop(struct exchange *x, enum exchange_state state)
{
    exchange_ask(
        x, state,
        &(struct repair){.kind = REPAIR_DROP,
                         .u.DROP = {.partition = x->mine.partition, .drops = buf_slice(&x->wire)}});
}

static void send_pull(struct exchange *x)
{
    struct repair m = {.kind = REPAIR_PULL,
                       .u.PULL = {.exchange = x->number, .max_bytes = exchange_batch_bytes(x)}};

    if (x->range.pull) {
        m.u.PULL.first = slice_of(x->range.pull_at.b, POSITION_BYTES);
        m.u.PULL.last = slice_of(x->range.last.b, POSITION_BYTES);
    } else {
        m.u.PULL.positions = buf_slice(&x->wire);
    }
    x->state = XSTATE_PULLING;
    exchange_send(x, &m);
}

static void send_push(struct exchange *x)
{
    x->state = XSTATE_PUSHING;
    exchange_send(x, &(struct repair){.kind = REPAIR_PUSH,
                                      .u.PUSH = {.exchange = x->number,
                                                 .flags = x->want_whole ? REPAIR_WANT_WHOLE : 0,
                                                 .objects = buf_slice(&x->batch)}});
}

static void ask_merge(struct exchange *x, enum exchange_state state)
{
    exchange_merge(x, state, exchange_is_being_filled(x->mine.flags) ? REPAIR_FILL : 0);
}

/* The differences of one kind, into wire: positions, or drops for dead ones. These are done with. */
static uint32_t gather(struct exchange *x, enum diff_kind kind, bool forget)
{
    uint32_t count = 0;

    buf_clear(&x->wire);
    for (uint32_t i = 0; i < x->diff_count; i++) {
        struct diff *d = &x->diff[i];
        uint8_t digest[8];

        if (d->kind != kind)
            continue;
        if (!put_position(x, &d->pos))
            return 0;
        store_le64(digest, d->digest);
        if ((kind == DIFF_DEAD_HERE || kind == DIFF_DEAD_THERE) &&
            !exchange_put(x, digest, sizeof digest))
            return 0;
        if (forget)
            d->kind = DIFF_NONE;
        count++;
    }
    return count;
}

/* Begin with the next kind of difference; false: none is left. */
static bool mend(struct exchange *x)
{
    if (gather(x, DIFF_DEAD_THERE, true) > 0) {
        x->stats.dead += buf_len(&x->wire) / REPAIR_DROP_BYTES;
        send_dead(x);
    } else if (gather(x, DIFF_DEAD_HERE, true) > 0) {
        x->stats.dead += buf_len(&x->wire) / REPAIR_DROP_BYTES;
        ask_drop(x, XSTATE_DROPPING);
    } else if (gather(x, DIFF_PULL, false) > 0) {
        send_pull(x);
    } else if (gather(x, DIFF_PULLED, false) > 0) {
        ask_look(x, XSTATE_LOOKING_AGAIN);
    } else if (gather(x, DIFF_PUSH, false) > 0 || gather(x, DIFF_BOTH, false) > 0) {
        exchange_ask(x, XSTATE_FETCHING,
                     &(struct repair){.kind = REPAIR_FETCH,
                                      .u.FETCH = {.partition = x->mine.partition,
                                                  .positions = buf_slice(&x->wire),
                                                  .max_bytes = exchange_batch_bytes(x)}});
    } else {
        return false;
    }
    return true;
}

/* The kind that a FETCH or PULL under way is about. */
static enum diff_kind kind_under_way(const struct exchange *x, bool pull)
{
    bool push = false;

    if (pull)
        return DIFF_PULL;
    for (uint32_t i = 0; i < x->diff_count; i++)
        push |= x->diff[i].kind == DIFF_PUSH;
    return push ? DIFF_PUSH : DIFF_BOTH;
}

/* The first `count` of a kind are done with. */
static uint32_t forget(struct exchange *x, enum diff_kind kind, uint32_t count)
{
    uint32_t left = 0;

    for (uint32_t i = 0; i < x->diff_count; i++) {
        if (x->diff[i].kind != kind)
            continue;
        if (count > 0) {
            x->diff[i].kind = kind == DIFF_PULL && x->diff[i].mutual ? DIFF_PULLED : DIFF_NONE;
            count--;
        } else {
            left++;
        }
    }
    return left;
}

/* --- pulling --- */

/* The objects of a PULLED are of the positions that were asked for, and `next` is one of them. */
static int check_pulled(struct exchange *x, const struct repair_PULLED *m)
{
    struct slice rest = m->objects, object, key;
    uint32_t at = 0, first = 0;

    while (exchange_next_object(&rest, &object)) {
        if (object_peek_key(object, &key) != 0)
            return -ERR_FORMAT;
        struct position pos = position_of(key);

        while (at < x->diff_count &&
               (x->diff[at].kind != DIFF_PULL || position_compare(&x->diff[at].pos, &pos) < 0))
            at++;
        if (at == x->diff_count || position_compare(&x->diff[at].pos, &pos) != 0)
            return -ERR_FORMAT;
    }
    if (m->next.len == 0) {
        forget(x, DIFF_PULL, UINT32_MAX);
        return 0;
    }
    for (at = 0; at < x->diff_count; at++) {
        if (x->diff[at].kind != DIFF_PULL)
            continue;
        if (memcmp(x->diff[at].pos.b, m->next.data, POSITION_BYTES) == 0) {
            forget(x, DIFF_PULL, first);
            return first > 0 ? 0 : -ERR_FORMAT;
        }
        first++;
    }
    return -ERR_FORMAT;
}

/* `next` is behind the objects: none of them comes a second time, and the range has an end. */
static int check_pulled_range(struct exchange *x, const struct repair_PULLED *m)
{
    struct range *r = &x->range;
    struct slice rest = m->objects, object = {0}, key;

    if (m->next.len == 0) {
        r->pull = false;
        return 0;
    }
    struct position next;

    memcpy(next.b, m->next.data, POSITION_BYTES);
    if (position_compare(&next, &r->pull_at) <= 0 || position_compare(&next, &r->last) > 0)
        return -ERR_FORMAT;
    while (exchange_next_object(&rest, &object))
        ;
    if (object_peek_key(object, &key) != 0)
        return -ERR_FORMAT;
    struct position newest = position_of(key);

    if (position_compare(&newest, &next) >= 0)
        return -ERR_FORMAT;
    r->pull_at = next;
    return 0;
}

static int take_pulled(struct exchange *x, const struct repair_PULLED *m)
{
    struct position first, last;
    struct node root = {0};
    uint32_t count;
    int rc;

    if (m->status != 0)
        return exchange_fail(x, -(int)m->status);
    exchange_node_range(x, &root, &first, &last);
    if (x->range.pull) {
        first = x->range.pull_at;
        last = x->range.last;
    }
    if ((m->next.len != 0 && m->next.len != POSITION_BYTES) ||
        !exchange_objects_valid(m->objects, &first, &last, &count))
        return -ERR_FORMAT;
    /* Or it could keep the partition from all others with nothing but promises. */
    if (m->next.len != 0 && m->objects.len < EXCHANGE_BATCH)
        return -ERR_FORMAT;
    rc = x->range.pull ? check_pulled_range(x, m) : check_pulled(x, m);
    if (rc != 0)
        return rc;
    x->stats.pulled += count;
    buf_clear(&x->batch);
    rc = buf_append(&x->batch, m->objects.data, m->objects.len);
    if (rc != 0)
        return rc;
    if (count == 0)
        go_on(x);
    else
        ask_merge(x, XSTATE_MERGING);
    return 0;
}

static void take_merged(struct exchange *x, const struct repair_MERGED *m)
{
    int dead = exchange_collect(x, m->took, &x->stats.news_here);

    if (x->state == XSTATE_OVER)
        return;
    ASSERT(dead >= 0);
    if (dead > 0)
        send_dead(x);
    else
        go_on(x);
}

/* One side has refused objects: what is left for it waits until it has room. */
static void spare(struct exchange *x, enum diff_kind its, enum diff_kind others)
{
    x->partial |= !COORD_BUG(AGREED_WITH_SKIPPED);
    for (uint32_t i = 0; i < x->diff_count; i++) {
        struct diff *d = &x->diff[i];

        if (d->kind != DIFF_NONE && d->mutual)
            d->kind = (uint8_t)others;
        else if (d->kind == its)
            d->kind = DIFF_NONE;
        d->mutual = false;
    }
    go_on(x);
}

void exchange_lead_full(struct exchange *x)
{
    x->mine.flags |= EXCHANGE_FULL;
    x->range.pull = false;
    spare(x, DIFF_PULL, DIFF_PUSH);
}

/* --- pushing --- */

static void take_fetched(struct exchange *x, const struct repair_FETCHED *m)
{
    enum diff_kind kind = kind_under_way(x, false);

    ASSERT(m->done > 0);
    forget(x, kind, m->done);
    x->want_whole = kind == DIFF_BOTH;
    buf_clear(&x->batch);
    if (buf_append(&x->batch, m->objects.data, m->objects.len) != 0)
        exchange_fail(x, -ERR_NOMEM);
    else if (m->objects.len == 0)
        go_on(x); /* gone meanwhile */
    else
        send_push(x);
}

static void push_range(struct exchange *x)
{
    struct range *r = &x->range;
    int rc;

    buf_clear(&x->batch);
    rc = x->host.objects(x->host.arg, x->mine.partition, &r->push_at, &r->last,
                         exchange_batch_bytes(x), &x->batch);
    if (rc < 0) {
        exchange_fail(x, rc);
        return;
    }
    r->push = rc == 0;
    x->want_whole = false;
    if (buf_len(&x->batch) == 0)
        go_on(x);
    else
        send_push(x);
}

static int take_pushed(struct exchange *x, const struct repair_PUSHED *m)
{
    struct position first, last;
    struct node root = {0};
    uint32_t count;
    int dead;

    if (m->status == ERR_DISKFULL) {
        x->theirs_flags |= EXCHANGE_FULL;
        x->range.push = false;
        spare(x, DIFF_PUSH, DIFF_PULL);
        return 0;
    }
    if (m->status != 0)
        return exchange_fail(x, -(int)m->status);
    exchange_node_range(x, &root, &first, &last);
    if (!exchange_objects_valid(m->objects, &first, &last, &count) ||
        (count > 0 && !x->want_whole) || m->took.len < count)
        return -ERR_FORMAT;
    x->stats.pushed += exchange_count_objects(buf_slice(&x->batch));
    dead = exchange_collect(x, m->took, &x->stats.news_there);
    if (x->state == XSTATE_OVER)
        return 0;
    if (dead < 0)
        return -ERR_FORMAT;
    buf_clear(&x->batch);
    if (buf_append(&x->batch, m->objects.data, m->objects.len) != 0)
        return -ERR_NOMEM;
    x->stats.pulled += count;
    if (dead > 0)
        ask_drop(x, XSTATE_DROPPING_SENT);
    else if (count > 0)
        ask_merge(x, XSTATE_TAKING_BACK);
    else
        go_on(x);
    return 0;
}

/* --- what is dead --- */

static void note_buried(struct exchange *x, struct slice took)
{
    for (size_t i = 0; i < took.len; i++)
        x->partial |= took.data[i] == REPAIR_TOOK_FAILED;
}

static int take_buried(struct exchange *x, const struct repair_BURIED *m)
{
    if (m->status != 0)
        return exchange_fail(x, -(int)m->status);
    note_buried(x, m->took);
    go_on(x);
    return 0;
}

/* --- the whole --- */

static void finish(struct exchange *x)
{
    if (x->deferred) {
        exchange_fail(x, -ERR_BUSY);
        return;
    }
    exchange_send(
        x, &(struct repair){.kind = REPAIR_CLOSE,
                            .u.CLOSE = {.exchange = x->number, .agreed = x->partial ? 0 : 1}});
    if (x->state == XSTATE_OVER)
        return;
    x->state = XSTATE_OVER;
    /* One that only gives has not taken what this side has; what it has is here. */
    bool taken = !only_gives(x->theirs_flags) || COORD_BUG(AGREED_WITH_GIVER);

    x->outcome = x->partial || !taken ? EXCHANGE_PARTIAL : EXCHANGE_AGREEMENT;
}

static void go_on(struct exchange *x)
{
    /* Each turn asks for something, ends the exchange, or takes from the stack or the range. */
    x->state = XSTATE_IDLE;
    while (x->state == XSTATE_IDLE) {
        const bool pulls = x->range.pull && !(x->range.push && x->range.push_first);

        if (mend(x) || x->state == XSTATE_OVER || exchange_copy_step(x, pulls))
            return;
        if (pulls)
            send_pull(x);
        else if (x->range.push)
            push_range(x);
        else if (x->stack_count > 0)
            ask_nodes(x);
        else
            finish(x);
    }
}

static int take_opened(struct exchange *x, const struct repair_OPENED *m)
{
    if (m->status != 0) {
        x->state = XSTATE_OVER; /* over at the other end, too */
        x->outcome = EXCHANGE_FAILED;
        x->error = -(int)m->status;
        return 0;
    }
    x->theirs_flags = m->flags;
    x->theirs_horizon_ms = m->horizon;
    x->theirs_behind_ms = m->behind;
    x->theirs_topology = m->topology;
    x->theirs_rows = m->rows;
    exchange_progress_copy(&x->theirs_progress, m->progress);
    exchange_look_at_clocks(x);
    if ((m->flags & EXCHANGE_AGREED) != 0) {
        exchange_end_with_equal_roots(x);
        return 0;
    }
    if (!exchange_check_watermark(x))
        return -ERR_BUSY;
    push_node(x, (struct node){.empty_here = x->mine.root == 0,
                               .sparse = x->mine.root == 0 && exchange_copies(x)});
    go_on(x);
    return 0;
}

static int take_rows(struct exchange *x, const struct repair_ROWS *m)
{
    int rc = exchange_copy_receive(x, m);

    if (rc == 0 && x->state == XSTATE_COPYING)
        go_on(x);
    return rc;
}

int exchange_lead(struct exchange *x, const struct repair *m)
{
    if (m->kind == REPAIR_CLOSE)
        return m->u.CLOSE.status == 0 ? -ERR_FORMAT : exchange_fail(x, -(int)m->u.CLOSE.status);
    if (m->kind == REPAIR_OPENED && x->state == XSTATE_OPENING)
        return take_opened(x, &m->u.OPENED);
    if (m->kind == REPAIR_COMPARED && x->state == XSTATE_COMPARING)
        return take_compared(x, &m->u.COMPARED);
    if (m->kind == REPAIR_LISTED && x->state == XSTATE_LISTING)
        return take_listed(x, &m->u.LISTED);
    if (m->kind == REPAIR_PULLED && x->state == XSTATE_PULLING)
        return take_pulled(x, &m->u.PULLED);
    if (m->kind == REPAIR_ROWS)
        return take_rows(x, &m->u.ROWS);
    if (m->kind == REPAIR_PUSHED && x->state == XSTATE_PUSHING)
        return take_pushed(x, &m->u.PUSHED);
    if (m->kind == REPAIR_BURIED && x->state == XSTATE_BURYING)
        return take_buried(x, &m->u.BURIED);
    return -ERR_FORMAT;
}

void exchange_lead_answer(struct exchange *x, const struct repair *m)
{
    switch (x->state) {
    case XSTATE_LOOKING:
        take_looked(x, &m->u.LOOKED);
        break;
    case XSTATE_LOOKING_AGAIN:
        take_looked_again(x, &m->u.LOOKED);
        break;
    case XSTATE_FETCHING:
        take_fetched(x, &m->u.FETCHED);
        break;
    case XSTATE_APPENDING:
        exchange_copy_appended(x, &m->u.APPENDED);
        if (x->state != XSTATE_OVER)
            go_on(x);
        break;
    case XSTATE_MERGING:
    case XSTATE_TAKING_BACK:
        take_merged(x, &m->u.MERGED);
        break;
    case XSTATE_DROPPING:
        note_buried(x, m->u.DROPPED.took);
        go_on(x);
        break;
    case XSTATE_DROPPING_SENT:
        note_buried(x, m->u.DROPPED.took);
        if (buf_len(&x->batch) > 0)
            ask_merge(x, XSTATE_TAKING_BACK);
        else
            go_on(x);
        break;
    default:
        UNREACHABLE();
    }
}

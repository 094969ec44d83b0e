/* Commands on lists. The blocking commands never wait here: they behave as inside MULTI. Pure. */
#include "core/linearizable/collection/collection_call.h"

static bool open_list(struct data_call *call, struct collection *list)
{
    return collection_open(call, 1, DATA_LIST, list);
}

static const char *push_event(bool at_end)
{
    return at_end ? "rpush" : "lpush";
}

static const char *pop_event(bool from_end)
{
    return from_end ? "rpop" : "lpop";
}

static void push(struct collection *list, bool at_end, struct slice element)
{
    collection_insert(list, at_end ? collection_size(list) : 0, (struct item){.member = element});
}

static void push_arguments(struct data_call *call, bool at_end, bool create)
{
    struct collection list;

    if (!open_list(call, &list))
        return;
    for (uint32_t i = 2; i < call->argc && (create || list.key.stored); i++)
        push(&list, at_end, call->argv[i]);
    collection_save(&list, push_event(at_end));
    resp_integer(call->reply, (int64_t)collection_size(&list));
}

void data_cmd_lpush(struct data_call *call)
{
    push_arguments(call, false, true);
}

void data_cmd_rpush(struct data_call *call)
{
    push_arguments(call, true, true);
}

void data_cmd_lpushx(struct data_call *call)
{
    push_arguments(call, false, false);
}

void data_cmd_rpushx(struct data_call *call)
{
    push_arguments(call, true, false);
}

void data_cmd_llen(struct data_call *call)
{
    collection_call_size(call, DATA_LIST);
}

/* Access by index. */

static bool rank_of_index(const struct collection *list, int64_t index, uint64_t *rank)
{
    *rank = (uint64_t)index + (index < 0 ? collection_size(list) : 0);
    return *rank < collection_size(list);
}

void data_cmd_lindex(struct data_call *call)
{
    struct collection list;
    int64_t index = 0;
    uint64_t rank;

    if (!open_list(call, &list) || (list.key.stored && !data_call_integer(call, 2, &index)))
        return;
    if (rank_of_index(&list, index, &rank))
        resp_bulk(call->reply, collection_at(&list, rank).member);
    else
        resp_null(call->reply);
}

void data_cmd_lset(struct data_call *call)
{
    struct collection list;
    int64_t index = 0;
    uint64_t rank;

    if (!open_list(call, &list) || (list.key.stored && !data_call_integer(call, 2, &index)))
        return;
    if (!rank_of_index(&list, index, &rank)) {
        data_call_error(call, list.key.stored ? "ERR index out of range" : "ERR no such key");
        return;
    }
    collection_replace(&list, rank, call->argv[3]);
    collection_save(&list, "lset");
    resp_ok(call->reply);
}

static bool open_span(struct data_call *call, struct collection *list, struct span *span)
{
    int64_t start, end;

    if (!data_call_integer(call, 2, &start) || !data_call_integer(call, 3, &end) ||
        !open_list(call, list))
        return false;
    *span = collection_call_span(list, start, end);
    return true;
}

void data_cmd_lrange(struct data_call *call)
{
    struct collection list;
    struct span span;

    if (open_span(call, &list, &span))
        collection_reply(&list, span.rank, span.count, false, ITEM_MEMBER, call->reply);
}

void data_cmd_ltrim(struct data_call *call)
{
    struct collection list;
    struct span span;

    if (!open_span(call, &list, &span))
        return;
    collection_trim(&list, span.rank, span.count);
    list.changed = true; /* as in Redis, even an LTRIM that removes nothing breaks a WATCH */
    collection_save(&list, "ltrim");
    resp_ok(call->reply);
}

/* Access by value. */

enum { NEAR_END = 32 }; /* a queue's searches end within so many elements */

/* Examine the elements from *position, counted from one end, up to `limit`. Stop at one that is equal. */
static bool find_next(struct collection *list, struct slice element, bool from_end, uint64_t limit,
                      uint64_t *position, uint64_t *rank)
{
    for (; *position < collection_size(list) && *position < limit && collection_ok(list);
         ++*position) {
        if (*position == NEAR_END)
            data_txn_expect(list->txn,
                            limit < collection_size(list) ? limit : collection_size(list));
        *rank = from_end ? collection_size(list) - 1 - *position : *position;
        if (slice_equal(collection_at(list, *rank).member, element))
            return true;
    }
    return false;
}

/* The change stream names no rank in the middle of a list, because no Redis command does. */
static void record_command(struct data_call *call, struct collection *list, enum data_op op)
{
    data_change_begin(call->txn, &list->key, op);
    for (uint32_t i = 2; i < call->argc; i++)
        data_change_add(call->txn, call->argv[i]);
}

void data_cmd_linsert(struct data_call *call)
{
    bool after = data_call_is(call->argv[2], "after");
    uint64_t position = 0, rank;
    struct collection list;

    if (!after && !data_call_is(call->argv[2], "before")) {
        data_call_error(call, DATA_SYNTAX_ERROR);
        return;
    }
    if (!open_list(call, &list))
        return;
    if (!find_next(&list, call->argv[3], false, UINT64_MAX, &position, &rank)) {
        resp_integer(call->reply, list.key.stored ? -1 : 0);
        return;
    }
    list.unrecorded = true;
    record_command(call, &list, DATA_OP_LINSERT);
    collection_insert(&list, rank + after, (struct item){.member = call->argv[4]});
    collection_save(&list, "linsert");
    resp_integer(call->reply, (int64_t)collection_size(&list));
}

static uint64_t magnitude(int64_t number)
{
    return number < 0 ? -(uint64_t)number : (uint64_t)number;
}

/* In the options of lists, 0 means no limit. */
static uint64_t limit_of(int64_t number)
{
    return number == 0 ? UINT64_MAX : magnitude(number);
}

void data_cmd_lrem(struct data_call *call)
{
    uint64_t position = 0, removed = 0, rank;
    struct collection list;
    int64_t count;

    if (!data_call_integer(call, 2, &count) || !open_list(call, &list))
        return;
    list.unrecorded = true;
    for (; removed < limit_of(count) &&
           find_next(&list, call->argv[3], count < 0, UINT64_MAX, &position, &rank);
         removed++)
        collection_remove(&list, rank, 1);
    if (removed > 0)
        record_command(call, &list, DATA_OP_LREM);
    collection_save(&list, "lrem");
    resp_integer(call->reply, (int64_t)removed);
}

struct lpos {
    int64_t rank, count, max_len; /* count is -1 without COUNT */
};

static bool parse_lpos(struct data_call *call, struct lpos *lpos)
{
    bool ok = true;

    for (uint32_t i = 3; ok && i < call->argc; i += 2) {
        struct slice word = i + 1 < call->argc ? call->argv[i] : slice_str("");

        if (data_call_is(word, "rank"))
            ok = data_call_integer(call, i + 1, &lpos->rank) &&
                 (lpos->rank != 0 ||
                  data_call_error(call, "ERR RANK can't be zero: use 1 to start from the first "
                                        "match, 2 from the second ... or use negative to start "
                                        "from the end of the list"));
        else if (data_call_is(word, "count"))
            ok = data_call_integer_in(call, i + 1, 0, INT64_MAX, "ERR COUNT can't be negative",
                                      &lpos->count);
        else if (data_call_is(word, "maxlen"))
            ok = data_call_integer_in(call, i + 1, 0, INT64_MAX, "ERR MAXLEN can't be negative",
                                      &lpos->max_len);
        else
            ok = data_call_error(call, DATA_SYNTAX_ERROR);
    }
    return ok;
}

void data_cmd_lpos(struct data_call *call)
{
    struct lpos lpos = {.rank = 1, .count = -1};
    uint64_t matches = 0, found = 0, rank;
    struct collection list;
    struct resp_out ranks;

    if (!parse_lpos(call, &lpos) || !open_list(call, &list))
        return;
    resp_init(&ranks);
    for (uint64_t position = 0;
         found < limit_of(lpos.count) &&
         find_next(&list, call->argv[2], lpos.rank < 0, limit_of(lpos.max_len), &position, &rank);
         position++) {
        if (++matches >= magnitude(lpos.rank)) {
            resp_integer(&ranks, (int64_t)rank);
            found++;
        }
    }
    if (lpos.count >= 0)
        resp_array(call->reply, found);
    else if (found == 0)
        resp_null(call->reply);
    resp_take(call->reply, &ranks);
}

/* Pops. */

/* Reply an element of a list that exists, and remove it. */
static void pop_one(struct resp_out *reply, struct collection *list, bool from_end)
{
    uint64_t rank = collection_call_end(list, from_end, 1).rank;

    resp_bulk(reply, collection_at(list, rank).member);
    collection_remove(list, rank, 1);
    collection_save(list, pop_event(from_end));
}

static void pop_array(struct resp_out *reply, struct collection *list, bool from_end,
                      uint64_t count)
{
    struct span span = collection_call_end(list, from_end, count);

    collection_reply(list, span.rank, span.count, from_end, ITEM_MEMBER, reply);
    collection_remove(list, span.rank, span.count);
    collection_save(list, pop_event(from_end));
}

static void pop(struct data_call *call, bool from_end)
{
    bool has_count = call->argc == 3;
    struct collection list;
    int64_t count = 0;

    if (call->argc > 3) {
        data_call_wrong_arity(call);
        return;
    }
    if ((has_count && !data_call_integer_in(call, 2, 0, INT64_MAX, DATA_NOT_POSITIVE, &count)) ||
        !open_list(call, &list))
        return;
    if (list.key.stored && has_count)
        pop_array(call->reply, &list, from_end, (uint64_t)count);
    else if (list.key.stored)
        pop_one(call->reply, &list, from_end);
    else if (has_count)
        resp_null_array(call->reply);
    else
        resp_null(call->reply);
}

void data_cmd_lpop(struct data_call *call)
{
    pop(call, false);
}

void data_cmd_rpop(struct data_call *call)
{
    pop(call, true);
}

static void blocking_pop(struct data_call *call, bool from_end)
{
    struct multi_pop keys = {.first_key = 1, .keys = call->argc - 2, .blocking = true};
    struct collection list;

    if (!data_call_timeout(call, call->argc - 1, &keys.timeout_ms) ||
        !collection_call_open_first(call, &keys, DATA_LIST, &list))
        return;
    resp_array(call->reply, 2);
    resp_bulk(call->reply, list.key.name);
    pop_one(call->reply, &list, from_end);
}

void data_cmd_blpop(struct data_call *call)
{
    blocking_pop(call, false);
}

void data_cmd_brpop(struct data_call *call)
{
    blocking_pop(call, true);
}

static void multi_pop(struct data_call *call, bool blocking)
{
    struct collection list;
    struct multi_pop pop;

    if (!collection_call_parse_pop(call, blocking ? 2 : 1, "left", "right", &pop))
        return;
    pop.blocking = blocking;
    if ((blocking && !data_call_timeout(call, 1, &pop.timeout_ms)) ||
        !collection_call_open_first(call, &pop, DATA_LIST, &list))
        return;
    resp_array(call->reply, 2);
    resp_bulk(call->reply, list.key.name);
    pop_array(call->reply, &list, pop.from_end, pop.count);
}

void data_cmd_lmpop(struct data_call *call)
{
    multi_pop(call, false);
}

void data_cmd_blmpop(struct data_call *call)
{
    multi_pop(call, true);
}

/* Moves. */

/* A negative timeout: it does not wait. */
static void move(struct data_call *call, bool from_end, bool to_end, int64_t timeout_ms)
{
    struct collection from, other;
    struct collection *to = slice_equal(call->argv[1], call->argv[2]) ? &from : &other;
    struct item_batch moved = {0};

    if (!open_list(call, &from))
        return;
    if (!from.key.stored) {
        resp_null(call->reply);
        if (timeout_ms >= 0)
            data_call_wait(call, DATA_LIST, 1, 1, timeout_ms);
        return;
    }
    if (to != &from && !collection_open(call, 2, DATA_LIST, to))
        return;
    uint64_t rank = collection_call_end(&from, from_end, 1).rank;
    collection_copy(&from, rank, 1, &moved);
    if (moved.len == 1) {
        collection_remove(&from, rank, 1);
        push(to, to_end, moved.items[0].member);
        collection_save(to, push_event(to_end));
        if (to == &from)
            data_key_notify(call->txn, 'l', pop_event(from_end), from.key.name);
        else
            collection_save(&from, pop_event(from_end));
        resp_bulk(call->reply, moved.items[0].member);
    }
    item_batch_free(&moved);
}

static bool parse_side(struct data_call *call, uint32_t i, bool *is_end)
{
    *is_end = data_call_is(call->argv[i], "right");
    return *is_end || data_call_is(call->argv[i], "left") ||
           data_call_error(call, DATA_SYNTAX_ERROR);
}

/* Also BLMOVE, which has a timeout. */
void data_cmd_lmove(struct data_call *call)
{
    bool from_end, to_end;
    int64_t timeout_ms = -1;

    if (parse_side(call, 3, &from_end) && parse_side(call, 4, &to_end) &&
        (call->argc == 5 || data_call_timeout(call, 5, &timeout_ms)))
        move(call, from_end, to_end, timeout_ms);
}

/* Also BRPOPLPUSH, which has a timeout. */
void data_cmd_rpoplpush(struct data_call *call)
{
    int64_t timeout_ms = -1;

    if (call->argc == 3 || data_call_timeout(call, 3, &timeout_ms))
        move(call, true, false, timeout_ms);
}

/* Commands on members of one sorted set, and pops. The blocking commands never wait here: they behave as
 * inside MULTI. data_cmd_zrange.c has the ranges, and data_cmd_combine.c the unions. Pure. */
#include "base/number.h"
#include "core/linearizable/collection/collection_call.h"

static bool open_zset(struct data_call *call, struct collection *zset)
{
    return collection_open(call, 1, DATA_ZSET, zset);
}

/* ZADD and ZINCRBY. */

struct zadd {
    bool nx, xx, gt, lt, ch, incr;
    uint32_t first; /* the argument with the first score */
    int64_t added, updated;
};

static bool parse_flag(struct slice word, struct zadd *zadd)
{
    static const char *const names[] = {"nx", "xx", "gt", "lt", "ch", "incr"};
    bool *const flags[] = {&zadd->nx, &zadd->xx, &zadd->gt, &zadd->lt, &zadd->ch, &zadd->incr};

    for (size_t i = 0; i < sizeof flags / sizeof *flags; i++) {
        if (data_call_is(word, names[i])) {
            *flags[i] = true;
            return true;
        }
    }
    return false;
}

static bool parse_flags(struct data_call *call, struct zadd *zadd)
{
    for (zadd->first = 2; zadd->first < call->argc && parse_flag(call->argv[zadd->first], zadd);)
        zadd->first++;
    uint32_t words = call->argc - zadd->first;

    if (words == 0 || words % 2 == 1)
        return data_call_error(call, DATA_SYNTAX_ERROR);
    if (zadd->nx && zadd->xx)
        return data_call_error(call, "ERR XX and NX options at the same time are not compatible");
    if (zadd->nx + zadd->gt + zadd->lt > 1)
        return data_call_error(call,
                               "ERR GT, LT, and/or NX options at the same time are not compatible");
    return !zadd->incr || words == 2 ||
           data_call_error(call, "ERR INCR option supports a single increment-element pair");
}

/* All scores, in the transaction's scratch memory. NULL after an error reply or a failure. */
static const double *parse_scores(struct data_call *call, uint32_t first)
{
    uint32_t count = (call->argc - first) / 2;
    double *scores = (void *)data_txn_scratch(call->txn, count * sizeof *scores);

    for (uint32_t i = 0; scores != NULL && i < count; i++) {
        if (!data_call_pause_for(call, first + 2 * i))
            return NULL;
        if (!number_parse_double(call->argv[first + 2 * i], &scores[i])) {
            data_call_error(call, DATA_NOT_FLOAT);
            return NULL;
        }
    }
    return scores;
}

/* Redis stores -0 as 0 in a small sorted set. */
static struct item without_negative_zero(struct item item)
{
    if (item.score == 0)
        item.score = 0;
    return item;
}

/* Returns false if a condition excludes the member. Otherwise item->score is its new score. If that is
 * NaN, nothing was changed. */
static bool add_member(struct collection *zset, struct zadd *zadd, struct item *item)
{
    struct item old;

    if (!collection_find(zset, item->member, &old)) {
        if (zadd->xx)
            return false;
        collection_add(zset, without_negative_zero(*item));
        zadd->added++;
        return true;
    }
    if (zadd->nx)
        return false;
    if (zadd->incr)
        item->score += old.score;
    if ((zadd->gt && item->score <= old.score) || (zadd->lt && item->score >= old.score))
        return false;
    if (item->score != old.score && !__builtin_isnan(item->score)) {
        collection_rescore(zset, old.score, without_negative_zero(*item));
        zadd->updated++;
    } else if (item->score == old.score && zset->key.lent != NULL) {
        collection_put(zset, old); /* it wins over a concurrent removal */
    }
    return true;
}

static void add(struct data_call *call, bool incr)
{
    struct zadd zadd = {.incr = incr};
    struct collection zset;
    struct item item = {0};
    const double *scores;
    bool applied = false;

    if (!parse_flags(call, &zadd) || (scores = parse_scores(call, zadd.first)) == NULL ||
        !open_zset(call, &zset))
        return;
    call->txn->increments = zadd.incr;
    zset.direction = (int8_t)(zadd.gt - zadd.lt);
    DATA_FOR_ELEMENTS (i, call, zadd.first, 2) {
        item = (struct item){.member = call->argv[i + 1], .score = *scores++};
        applied = add_member(&zset, &zadd, &item);
    }
    collection_save(&zset, zadd.incr ? "zincr" : "zadd");
    if (!zadd.incr)
        resp_integer(call->reply, zadd.added + (zadd.ch ? zadd.updated : 0));
    else if (!applied)
        resp_null(call->reply);
    else if (__builtin_isnan(item.score))
        data_call_error(call, "ERR resulting score is not a number (NaN)");
    else
        resp_double(call->reply, item.score);
}

void data_cmd_zadd(struct data_call *call)
{
    add(call, false);
}

void data_cmd_zincrby(struct data_call *call)
{
    add(call, true);
}

/* Scores and ranks. */

static void reply_score(struct data_call *call, struct collection *zset, struct slice member)
{
    struct item item;

    if (collection_find(zset, member, &item))
        resp_double(call->reply, item.score);
    else
        resp_null(call->reply);
}

void data_cmd_zscore(struct data_call *call)
{
    struct collection zset;

    if (open_zset(call, &zset))
        reply_score(call, &zset, call->argv[2]);
}

void data_cmd_zmscore(struct data_call *call)
{
    struct collection zset;

    if (!open_zset(call, &zset))
        return;
    resp_array(call->reply, call->argc - 2);
    DATA_FOR_ELEMENTS (i, call, 2, 1)
        reply_score(call, &zset, call->argv[i]);
}

static void reply_rank(struct data_call *call, bool reverse)
{
    bool with_score = call->argc == 4;
    struct collection zset;
    uint64_t rank;

    if (call->argc > 4) {
        data_call_wrong_arity(call);
        return;
    }
    if (with_score && !data_call_is(call->argv[3], "withscore")) {
        data_call_error(call, DATA_SYNTAX_ERROR);
        return;
    }
    if (!open_zset(call, &zset))
        return;
    if (!collection_rank(&zset, call->argv[2], &rank)) {
        (with_score ? resp_null_array : resp_null)(call->reply);
        return;
    }
    if (with_score)
        resp_array(call->reply, 2);
    resp_integer(call->reply, (int64_t)(reverse ? collection_size(&zset) - 1 - rank : rank));
    if (with_score)
        reply_score(call, &zset, call->argv[2]);
}

void data_cmd_zrank(struct data_call *call)
{
    reply_rank(call, false);
}

void data_cmd_zrevrank(struct data_call *call)
{
    reply_rank(call, true);
}

/* Pops. */

/* Reply the items of a span with their scores, each as an array if `nested`, and remove them. */
static void pop_span(struct resp_out *reply, struct collection *zset, struct span span,
                     bool from_end, bool nested)
{
    collection_expect(zset, span.rank, span.count, from_end);
    for (uint64_t i = 0; i < span.count && collection_ok(zset); i++) {
        struct item item = collection_at(zset, span.rank + (from_end ? span.count - 1 - i : i));

        if (nested)
            resp_array(reply, 2);
        resp_bulk(reply, item.member);
        resp_double(reply, item.score);
    }
    collection_remove(zset, span.rank, span.count);
    collection_save(zset, from_end ? "zpopmax" : "zpopmin");
}

static void pop(struct data_call *call, bool from_end)
{
    bool has_count = call->argc == 3, nested = has_count && call->reply->protocol == 3;
    struct collection zset;
    int64_t count = 1;

    if (call->argc > 3) {
        data_call_error(call, DATA_SYNTAX_ERROR);
        return;
    }
    if ((has_count && !data_call_integer_in(call, 2, 0, INT64_MAX, DATA_NOT_POSITIVE, &count)) ||
        !open_zset(call, &zset))
        return;
    struct span span = collection_call_end(&zset, from_end, (uint64_t)count);
    resp_array(call->reply, nested ? span.count : 2 * span.count);
    pop_span(call->reply, &zset, span, from_end, nested);
}

void data_cmd_zpopmin(struct data_call *call)
{
    pop(call, false);
}

void data_cmd_zpopmax(struct data_call *call)
{
    pop(call, true);
}

static void blocking_pop(struct data_call *call, bool from_end)
{
    struct multi_pop keys = {.first_key = 1, .keys = call->argc - 2, .blocking = true};
    struct collection zset;

    if (!data_call_timeout(call, call->argc - 1, &keys.timeout_ms) ||
        !collection_call_open_first(call, &keys, DATA_ZSET, &zset))
        return;
    resp_array(call->reply, 3);
    resp_bulk(call->reply, zset.key.name);
    pop_span(call->reply, &zset, collection_call_end(&zset, from_end, 1), from_end, false);
}

void data_cmd_bzpopmin(struct data_call *call)
{
    blocking_pop(call, false);
}

void data_cmd_bzpopmax(struct data_call *call)
{
    blocking_pop(call, true);
}

static void multi_pop(struct data_call *call, bool blocking)
{
    struct collection zset;
    struct multi_pop pop;

    if (!collection_call_parse_pop(call, blocking ? 2 : 1, "min", "max", &pop))
        return;
    pop.blocking = blocking;
    if ((blocking && !data_call_timeout(call, 1, &pop.timeout_ms)) ||
        !collection_call_open_first(call, &pop, DATA_ZSET, &zset))
        return;
    struct span span = collection_call_end(&zset, pop.from_end, pop.count);
    resp_array(call->reply, 2);
    resp_bulk(call->reply, zset.key.name);
    resp_array(call->reply, span.count);
    pop_span(call->reply, &zset, span, pop.from_end, true);
}

void data_cmd_zmpop(struct data_call *call)
{
    multi_pop(call, false);
}

void data_cmd_bzmpop(struct data_call *call)
{
    multi_pop(call, true);
}

void data_cmd_zrem(struct data_call *call)
{
    collection_call_delete(call, DATA_ZSET);
}

void data_cmd_zcard(struct data_call *call)
{
    collection_call_size(call, DATA_ZSET);
}

void data_cmd_zrandmember(struct data_call *call)
{
    collection_call_random(call, DATA_ZSET);
}

void data_cmd_zscan(struct data_call *call)
{
    collection_call_scan(call, DATA_ZSET);
}

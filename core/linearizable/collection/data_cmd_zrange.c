/* Commands on ranges of a sorted set, by rank, score or member. Each turns its range into a span of ranks
 * with two searches, so counts and the offset of LIMIT cost O(log n). Pure. */
#include "base/number.h"
#include "core/linearizable/collection/collection_call.h"

enum range_kind { BY_RANK, BY_SCORE, BY_LEX };

/* A place between two items. */
struct bound {
    int64_t index;       /* BY_RANK */
    double score;        /* BY_SCORE */
    struct slice member; /* BY_LEX, unless `infinite` */
    int infinite;        /* -1 for "-" and 1 for "+" */
    bool after_equal;    /* items that equal the bound come before it */
};

struct range {
    enum range_kind kind;
    bool reverse;
    struct bound min, max;
};

static bool parse_score_bound(struct slice text, bool is_max, struct bound *bound)
{
    bool exclusive = text.len > 0 && text.data[0] == '(', out_of_range;

    bound->after_equal = is_max != exclusive;
    return number_parse_double_loosely(exclusive ? slice_of(text.data + 1, text.len - 1) : text,
                                       &bound->score, &out_of_range);
}

static bool parse_lex_bound(struct slice text, bool is_max, struct bound *bound)
{
    uint8_t mark = text.len > 0 ? text.data[0] : 0;

    if (mark == '-' || mark == '+') {
        bound->infinite = mark == '-' ? -1 : 1;
        return text.len == 1;
    }
    if (mark != '(' && mark != '[')
        return false;
    bound->member = slice_of(text.data + 1, text.len - 1);
    bound->after_equal = is_max != (mark == '(');
    return true;
}

/* Parse arguments i and i + 1. */
static bool parse_bounds(struct data_call *call, uint32_t i, struct range *range)
{
    struct slice min = call->argv[i + range->reverse], max = call->argv[i + !range->reverse];

    if (range->kind == BY_RANK)
        return data_call_integer(call, i, &range->min.index) &&
               data_call_integer(call, i + 1, &range->max.index);
    if (range->kind == BY_SCORE)
        return (parse_score_bound(min, false, &range->min) &&
                parse_score_bound(max, true, &range->max)) ||
               data_call_error(call, "ERR min or max is not a float");
    return (parse_lex_bound(min, false, &range->min) && parse_lex_bound(max, true, &range->max)) ||
           data_call_error(call, "ERR min or max not valid string range item");
}

static bool member_is_before(const void *context, const struct item *item)
{
    const struct bound *bound = context;

    if (bound->infinite != 0)
        return bound->infinite > 0;
    return slice_compare(item->member, bound->member) < (bound->after_equal ? 1 : 0);
}

static uint64_t count_before(struct collection *zset, enum range_kind kind,
                             const struct bound *bound)
{
    return kind == BY_SCORE ? collection_count_below(zset, bound->score, bound->after_equal)
                            : collection_search(zset, member_is_before, bound);
}

static struct span resolve(struct collection *zset, const struct range *range)
{
    if (range->kind == BY_RANK) {
        struct span span = collection_call_span(zset, range->min.index, range->max.index);

        if (range->reverse)
            span.rank = collection_size(zset) - span.rank - span.count;
        return span;
    }
    uint64_t start = count_before(zset, range->kind, &range->min);
    uint64_t end = count_before(zset, range->kind, &range->max);

    return (struct span){start, end > start ? end - start : 0};
}

/* ZRANGE and its older forms. */

struct query {
    struct range range;
    bool general; /* ZRANGE or ZRANGESTORE, which take REV, BYSCORE and BYLEX */
    bool stores, with_scores;
    int64_t offset, limit; /* a negative limit means none */
};

static bool parse_options(struct data_call *call, uint32_t i, struct query *query)
{
    struct range *range = &query->range;

    for (query->limit = -1; i < call->argc; i++) {
        struct slice word = call->argv[i];
        bool may_choose_kind = query->general && range->kind == BY_RANK;

        if (!query->stores && data_call_is(word, "withscores"))
            query->with_scores = true;
        else if (query->general && !range->reverse && data_call_is(word, "rev"))
            range->reverse = true;
        else if (may_choose_kind && data_call_is(word, "byscore"))
            range->kind = BY_SCORE;
        else if (may_choose_kind && data_call_is(word, "bylex"))
            range->kind = BY_LEX;
        else if (i + 2 >= call->argc || !data_call_is(word, "limit"))
            return data_call_error(call, DATA_SYNTAX_ERROR);
        else if (!data_call_integer(call, ++i, &query->offset) ||
                 !data_call_integer(call, ++i, &query->limit))
            return false;
    }
    if (query->limit != -1 && range->kind == BY_RANK)
        return data_call_error(call, "ERR syntax error, LIMIT is only supported in combination "
                                     "with either BYSCORE or BYLEX");
    return !query->with_scores || range->kind != BY_LEX ||
           data_call_error(call,
                           "ERR syntax error, WITHSCORES not supported in combination with BYLEX");
}

/* A negative offset skips everything. */
static struct span apply_limit(struct span span, const struct query *query)
{
    uint64_t offset = (uint64_t)query->offset, limit = (uint64_t)query->limit;

    if (query->range.kind == BY_RANK)
        return span;
    if (offset >= span.count)
        return (struct span){0, 0};
    uint64_t count = limit < span.count - offset ? limit : span.count - offset;
    return (struct span){span.rank + (query->range.reverse ? span.count - offset - count : offset),
                         count};
}

static void run_query(struct data_call *call, struct query query)
{
    uint32_t key = query.stores ? 2 : 1;
    struct item_batch batch = {0};
    struct collection zset;

    if (!parse_options(call, key + 3, &query) || !parse_bounds(call, key + 1, &query.range) ||
        !collection_open(call, key, DATA_ZSET, &zset))
        return;
    data_call_note_read(call, &zset.key);
    struct span span = apply_limit(resolve(&zset, &query.range), &query);
    if (!query.stores) {
        collection_reply(&zset, span.rank, span.count, query.range.reverse,
                         query.with_scores ? ITEM_WITH_SCORE : ITEM_MEMBER, call->reply);
        return;
    }
    collection_copy(&zset, span.rank, span.count, &batch);
    collection_store(call->txn, call->argv[1], DATA_ZSET, &batch, call->command->name);
    resp_integer(call->reply, (int64_t)batch.len);
    item_batch_free(&batch);
}

void data_cmd_zrange(struct data_call *call)
{
    run_query(call, (struct query){.general = true});
}

void data_cmd_zrangestore(struct data_call *call)
{
    run_query(call, (struct query){.general = true, .stores = true});
}

void data_cmd_zrevrange(struct data_call *call)
{
    run_query(call, (struct query){.range = {.kind = BY_RANK, .reverse = true}});
}

void data_cmd_zrangebyscore(struct data_call *call)
{
    run_query(call, (struct query){.range = {.kind = BY_SCORE}});
}

void data_cmd_zrevrangebyscore(struct data_call *call)
{
    run_query(call, (struct query){.range = {.kind = BY_SCORE, .reverse = true}});
}

void data_cmd_zrangebylex(struct data_call *call)
{
    run_query(call, (struct query){.range = {.kind = BY_LEX}});
}

void data_cmd_zrevrangebylex(struct data_call *call)
{
    run_query(call, (struct query){.range = {.kind = BY_LEX, .reverse = true}});
}

/* Counting and removing. */

static void count_range(struct data_call *call, enum range_kind kind, bool remove)
{
    struct range range = {.kind = kind};
    struct collection zset;

    if (!parse_bounds(call, 2, &range) || !collection_open(call, 1, DATA_ZSET, &zset))
        return;
    struct span span = resolve(&zset, &range);
    if (remove) {
        data_key_note_removal(call->txn, &zset.key);
        collection_remove(&zset, span.rank, span.count);
        collection_save(&zset, call->command->name);
    }
    resp_integer(call->reply, (int64_t)span.count);
}

void data_cmd_zcount(struct data_call *call)
{
    count_range(call, BY_SCORE, false);
}

void data_cmd_zlexcount(struct data_call *call)
{
    count_range(call, BY_LEX, false);
}

void data_cmd_zremrangebyrank(struct data_call *call)
{
    count_range(call, BY_RANK, true);
}

void data_cmd_zremrangebyscore(struct data_call *call)
{
    count_range(call, BY_SCORE, true);
}

void data_cmd_zremrangebylex(struct data_call *call)
{
    count_range(call, BY_LEX, true);
}

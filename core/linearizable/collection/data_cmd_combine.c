/* Unions, intersections and differences of sets and sorted sets. Pure. The result is built in memory, so
 * the destination may be one of the inputs. A member of a plain set has the score 1. */
#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/collection/collection_call.h"
#include "core/linearizable/data/data_probe.h"

#include <stdlib.h>

/* An intersection or difference reads this many members of its first input at a time. */
#define SLICE_ITEMS 256u

enum operation { UNION, INTERSECTION, DIFFERENCE };
enum output { REPLY, STORE, COUNT };
enum aggregate { AGGREGATE_SUM, AGGREGATE_MIN, AGGREGATE_MAX };

struct input {
    uint32_t argument;
    uint64_t size;
    double weight;
};

struct combination {
    struct data_call *call;
    enum data_type type; /* of the result */
    enum operation operation;
    enum output output;
    enum aggregate aggregate;
    bool with_scores;
    int64_t limit; /* of COUNT; 0: none */
    uint32_t first_key, keys;
    struct input *inputs; /* in the transaction's scratch memory */
    struct item_batch result;
};

/* Arguments. */

static bool parse_numkeys(struct combination *m)
{
    struct data_call *call = m->call;
    uint32_t i = m->output == STORE ? 2 : 1;
    int64_t keys = call->argc - i;

    if (m->type == DATA_ZSET) {
        if (!data_call_integer(call, i++, &keys))
            return false;
        if (keys < 1) {
            resp_errorf(call->reply, "ERR at least 1 input key is needed for '%s' command",
                        call->command->name);
            return false;
        }
        if (keys > call->argc - i)
            return data_call_error(call, DATA_SYNTAX_ERROR);
    } else if (m->output == COUNT) {
        if (!data_call_integer_in(call, i++, 1, INT64_MAX, "ERR numkeys should be greater than 0",
                                  &keys))
            return false;
        if (keys > call->argc - i)
            return data_call_error(call, "ERR Number of keys can't be greater than number of args");
    }
    m->first_key = i;
    m->keys = (uint32_t)keys;
    return true;
}

static bool check_inputs(struct combination *m)
{
    struct data_call *call = m->call;
    struct data_key key;

    m->inputs = (void *)data_txn_scratch(call->txn, m->keys * sizeof *m->inputs);
    for (uint32_t i = 0; m->inputs != NULL && i < m->keys; i++) {
        data_key_read(call->txn, call->argv[m->first_key + i], &key);
        if (key.head.type != DATA_SET && !data_call_check_type(call, &key, m->type))
            return false;
        m->inputs[i] = (struct input){m->first_key + i, key.head.size, 1};
    }
    return call->txn->error == 0 && m->inputs != NULL;
}

static bool parse_weights(struct combination *m, uint32_t first)
{
    for (uint32_t i = 0; i < m->keys; i++) {
        if (!number_parse_double(m->call->argv[first + i], &m->inputs[i].weight))
            return data_call_error(m->call, "ERR weight value is not a float");
    }
    return true;
}

static bool parse_aggregate(struct combination *m, struct slice word)
{
    if (data_call_is(word, "sum"))
        m->aggregate = AGGREGATE_SUM;
    else if (data_call_is(word, "min"))
        m->aggregate = AGGREGATE_MIN;
    else if (data_call_is(word, "max"))
        m->aggregate = AGGREGATE_MAX;
    else
        return data_call_error(m->call, DATA_SYNTAX_ERROR);
    return true;
}

static bool parse_options(struct combination *m)
{
    struct data_call *call = m->call;
    bool weighs = m->operation != DIFFERENCE && m->output != COUNT, ok = true;

    for (uint32_t i = m->first_key + m->keys; ok && i < call->argc; i++) {
        struct slice word = call->argv[i];
        uint32_t following = call->argc - i - 1;

        if (weighs && following >= m->keys && data_call_is(word, "weights")) {
            ok = parse_weights(m, i + 1);
            i += m->keys;
        } else if (weighs && following > 0 && data_call_is(word, "aggregate")) {
            ok = parse_aggregate(m, call->argv[++i]);
        } else if (m->output == REPLY && data_call_is(word, "withscores")) {
            m->with_scores = true;
        } else if (m->output == COUNT && following > 0 && data_call_is(word, "limit")) {
            ok = data_call_integer_in(call, ++i, 0, INT64_MAX, "ERR LIMIT can't be negative",
                                      &m->limit);
        } else {
            ok = data_call_error(call, DATA_SYNTAX_ERROR);
        }
    }
    return ok;
}

/* The operations. */

static double zero_if_nan(double score)
{
    return __builtin_isnan(score) ? 0 : score;
}

static double aggregate(const struct combination *m, double sum, double score)
{
    if (m->aggregate == AGGREGATE_SUM)
        return zero_if_nan(sum + score);
    return (m->aggregate == AGGREGATE_MIN ? score < sum : score > sum) ? score : sum;
}

static double weighted_score(const struct input *input, const struct collection *c,
                             struct item item)
{
    return input->weight * (c->key.head.type == DATA_ZSET ? item.score : 1);
}

static void open_input(const struct combination *m, const struct input *input, struct collection *c)
{
    collection_open_any(m->call->txn, m->call->argv[input->argument], c);
}

/* Append up to `count` members of an input to the result. */
static void take(struct combination *m, const struct input *input, uint64_t rank, uint64_t count)
{
    struct collection c;

    open_input(m, input, &c);
    collection_expect(&c, rank, m->limit > 0 ? count : collection_size(&c), false);
    for (; count > 0 && rank < collection_size(&c) && collection_ok(&c); count--, rank++) {
        struct item item = collection_at(&c, rank);

        item.score = m->type == DATA_ZSET ? zero_if_nan(weighted_score(input, &c, item)) : 0;
        item_batch_add(c.txn, &m->result, item);
    }
}

static void probe_input(struct data_txn *dry, const void *context, uint64_t i)
{
    const struct combination *m = context;
    struct item_batch items = {0};
    struct collection c;

    if (collection_is_type(collection_open_any(dry, m->call->argv[m->inputs[i].argument], &c)))
        collection_copy(&c, 0, collection_size(&c), &items);
    item_batch_free(&items);
}

/* Join the items with equal members, in the order of their inputs. The table is open-addressed, and holds indexes + 1. */
static void join_duplicates(struct combination *m)
{
    struct data_txn *txn = m->call->txn;
    struct item *items = m->result.items;
    /* Database 0 has no state row, and so no secret seed. */
    uint64_t seed = txn->keyspace->lender != NULL
                        ? txn->keyspace->random_bits(txn->keyspace->context)
                        : txn->state.seed;
    size_t slots = 2 * m->result.len + 1, kept = 0;
    size_t *table = data_txn_hold(txn, slots * sizeof *table) ? calloc(slots, sizeof *table) : NULL;

    if (table == NULL)
        data_txn_fail(txn, -ERR_NOMEM);
    for (size_t i = 0; table != NULL && i < m->result.len && item_pause(txn); i++) {
        struct slice member = items[i].member;
        size_t at = hash64_seed(member.data, member.len, seed) % slots;

        txn->work += member.len;
        while (table[at] != 0 && !slice_equal(items[table[at] - 1].member, member))
            at = at + 1 < slots ? at + 1 : 0;
        if (table[at] != 0) {
            items[table[at] - 1].score = aggregate(m, items[table[at] - 1].score, items[i].score);
        } else {
            items[kept++] = items[i];
            table[at] = kept;
        }
    }
    m->result.len = kept;
    data_txn_release(txn, slots * sizeof *table);
    free(table);
}

static void unite(struct combination *m)
{
    struct data_loop loop = {.end = m->keys, .dry_run = probe_input, .context = m};

    data_loop_begin(m->call->txn, &loop);
    for (; loop.at < loop.end; loop.at++)
        take(m, &m->inputs[loop.at], 0, UINT64_MAX);
    data_lookahead_end(m->call->txn, &loop.lookahead);
    if (m->keys > 1)
        join_duplicates(m);
}

struct lookups {
    struct slice name;
    const struct item *items;
};

static void probe_member(struct data_txn *dry, const void *context, uint64_t i)
{
    const struct lookups *lookups = context;
    struct collection c;
    enum data_type type = collection_open_any(dry, lookups->name, &c);

    if (type == DATA_SET || type == DATA_ZSET)
        collection_find(&c, lookups->items[i].member, &(struct item){0});
}

/* Of the result from `start` on, keep the members that an input has, or for a difference lacks. */
static void filter(struct combination *m, const struct input *input, size_t start)
{
    struct lookups lookups = {m->call->argv[input->argument], m->result.items};
    struct data_loop loop = {
        .at = start, .end = m->result.len, .dry_run = probe_member, .context = &lookups};
    size_t kept = start;
    struct collection c;

    open_input(m, input, &c);
    data_loop_begin(c.txn, &loop);
    for (; loop.at < loop.end; loop.at++) {
        struct item item = m->result.items[loop.at], other;
        bool found = collection_find(&c, item.member, &other);

        if (found && m->type == DATA_ZSET)
            item.score = aggregate(m, item.score, weighted_score(input, &c, other));
        if (found == (m->operation == INTERSECTION))
            m->result.items[kept++] = item;
    }
    data_lookahead_end(c.txn, &loop.lookahead);
    m->result.len = kept;
}

static void filter_first_input(struct combination *m)
{
    for (uint64_t rank = 0; rank < m->inputs[0].size && m->call->txn->error == 0;
         rank += SLICE_ITEMS) {
        size_t start = m->result.len;

        take(m, &m->inputs[0], rank, SLICE_ITEMS);
        for (uint32_t i = 1; i < m->keys && m->result.len > start; i++)
            filter(m, &m->inputs[i], start);
        if (m->limit > 0 && m->result.len >= (uint64_t)m->limit) {
            m->result.len = (size_t)m->limit;
            return;
        }
    }
}

/* The smallest input comes first. Redis also adds scores in this order, which decides their rounding. */
static int compare_inputs(const void *a, const void *b)
{
    const struct input *x = a, *y = b;

    if (x->size != y->size)
        return x->size < y->size ? -1 : 1;
    return (x->argument > y->argument) - (x->argument < y->argument);
}

static void deliver(struct combination *m)
{
    enum item_form form = m->with_scores ? ITEM_WITH_SCORE : ITEM_MEMBER;
    struct item_batch *result = &m->result;
    struct data_call *call = m->call;

    if (m->output != COUNT && m->type == DATA_ZSET)
        item_batch_sort(call->txn, result, item_compare);
    if (m->output == STORE)
        collection_store(call->txn, call->argv[1], m->type, result, call->command->name);
    if (m->output != REPLY) {
        resp_integer(call->reply, (int64_t)result->len);
        return;
    }
    if (m->type == DATA_SET) {
        item_batch_sort_integers(call->txn, result);
        resp_set(call->reply, result->len);
    } else {
        item_reply_array(call->reply, form, result->len);
    }
    for (size_t i = 0; i < result->len && item_pause(call->txn); i++)
        item_reply(call->reply, form, result->items[i]);
}

static void combine(struct data_call *call, enum data_type type, enum operation operation,
                    enum output output)
{
    struct combination m = {.call = call, .type = type, .operation = operation, .output = output};

    /* Redis checks the types before the options for sorted sets, and after them for SINTERCARD. */
    if (!parse_numkeys(&m) || !(type == DATA_ZSET ? check_inputs(&m) && parse_options(&m)
                                                  : parse_options(&m) && check_inputs(&m)))
        return;
    if (operation != DIFFERENCE)
        qsort(m.inputs, m.keys, sizeof *m.inputs, compare_inputs);
    if (operation == UNION)
        unite(&m);
    else
        filter_first_input(&m);
    deliver(&m);
    item_batch_free(&m.result);
}

void data_cmd_sunion(struct data_call *call)
{
    combine(call, DATA_SET, UNION, REPLY);
}

void data_cmd_sunionstore(struct data_call *call)
{
    combine(call, DATA_SET, UNION, STORE);
}

void data_cmd_sinter(struct data_call *call)
{
    combine(call, DATA_SET, INTERSECTION, REPLY);
}

void data_cmd_sinterstore(struct data_call *call)
{
    combine(call, DATA_SET, INTERSECTION, STORE);
}

void data_cmd_sintercard(struct data_call *call)
{
    combine(call, DATA_SET, INTERSECTION, COUNT);
}

void data_cmd_sdiff(struct data_call *call)
{
    combine(call, DATA_SET, DIFFERENCE, REPLY);
}

void data_cmd_sdiffstore(struct data_call *call)
{
    combine(call, DATA_SET, DIFFERENCE, STORE);
}

void data_cmd_zunion(struct data_call *call)
{
    combine(call, DATA_ZSET, UNION, REPLY);
}

void data_cmd_zunionstore(struct data_call *call)
{
    combine(call, DATA_ZSET, UNION, STORE);
}

void data_cmd_zinter(struct data_call *call)
{
    combine(call, DATA_ZSET, INTERSECTION, REPLY);
}

void data_cmd_zinterstore(struct data_call *call)
{
    combine(call, DATA_ZSET, INTERSECTION, STORE);
}

void data_cmd_zintercard(struct data_call *call)
{
    combine(call, DATA_ZSET, INTERSECTION, COUNT);
}

void data_cmd_zdiff(struct data_call *call)
{
    combine(call, DATA_ZSET, DIFFERENCE, REPLY);
}

void data_cmd_zdiffstore(struct data_call *call)
{
    combine(call, DATA_ZSET, DIFFERENCE, STORE);
}

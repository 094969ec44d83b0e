/* Sizes, deletion, random choice, scans and pops, which several types have in common. Pure. */
#include "core/linearizable/collection/collection_call.h"

#include "base/check.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_scan.h"

#include <stdlib.h>

/* What one random choice counts as memory and work in advance, so that a huge count fails at once. */
#define CHOICE_COST 64

/* A choice with repetitions draws so many ranks in advance. */
#define DRAWN_RANKS 1024

struct span collection_call_span(const struct collection *c, int64_t start, int64_t end)
{
    int64_t size = (int64_t)collection_size(c);

    if (end < -size || !data_call_clamp_range(size, &start, &end))
        return (struct span){0, 0};
    return (struct span){(uint64_t)start, (uint64_t)(end - start + 1)};
}

struct span collection_call_end(const struct collection *c, bool from_end, uint64_t count)
{
    uint64_t size = collection_size(c);

    count = count < size ? count : size;
    return (struct span){from_end ? size - count : 0, count};
}

void collection_call_size(struct data_call *call, enum data_type type)
{
    struct collection c;

    if (!data_call_lookup(call, 1, type, &c.key))
        return;
    /* Only expired fields make it necessary to look at the items. */
    c.expired = 0;
    if (c.key.head.has_expired_fields)
        collection_open_any(call->txn, call->argv[1], &c);
    resp_integer(call->reply, (int64_t)collection_size(&c));
}

void collection_call_delete(struct data_call *call, enum data_type type)
{
    struct collection c;
    int64_t deleted = 0;

    if (!collection_open(call, 1, type, &c))
        return;
    DATA_FOR_ELEMENTS (i, call, 2, 1)
        deleted += collection_delete(&c, call->argv[i]);
    data_key_note_removal(call->txn, &c.key);
    collection_save(&c, call->command->name);
    resp_integer(call->reply, deleted);
}

void collection_call_copy_all(struct collection *c, struct item_batch *batch)
{
    collection_copy(c, 0, collection_size(c), batch);
    if (c->key.head.type == DATA_SET)
        item_batch_sort_integers(c->txn, batch);
}

/* Random choice. */

static bool start_choosing(struct data_txn *txn, uint64_t count, struct rand *rand)
{
    rand_seed(rand, txn->keyspace->random_bits(txn->keyspace->context));
    return data_admit(txn, count < UINT32_MAX ? count * CHOICE_COST : UINT64_MAX) &&
           data_txn_charge(txn, count * CHOICE_COST);
}

/* Returns `count` distinct ranks in rising order, in scratch memory, or NULL after a failure. */
static const uint64_t *draw_distinct(struct collection *c, uint64_t count)
{
    uint64_t size = collection_size(c), chosen = 0, *ranks;
    struct rand rand;

    ASSERT(count < size);
    if (!start_choosing(c->txn, count, &rand) ||
        (ranks = (void *)data_txn_scratch(c->txn, count * sizeof *ranks)) == NULL)
        return NULL;
    /* A large share: take each rank with the probability that the remaining choices leave it. */
    for (uint64_t rank = 0; count >= size / 32 && chosen < count; rank++) {
        if (rand_below(&rand, size - rank) < count - chosen)
            ranks[chosen++] = rank;
    }
    /* A small share: draw again for each duplicate. */
    while (chosen < count) {
        while (chosen < count)
            ranks[chosen++] = rand_below(&rand, size);
        qsort(ranks, count, sizeof *ranks, compare_u64);
        chosen = 1;
        for (uint64_t i = 1; i < count; i++) {
            if (ranks[i] != ranks[chosen - 1])
                ranks[chosen++] = ranks[i];
        }
    }
    return ranks;
}

struct sample {
    struct collection *c;
    const uint64_t *ranks;
    uint64_t count;
    bool removes;
};

/* Removals go from the highest rank down, so that the others keep theirs. */
static uint64_t sampled_rank(const struct sample *sample, uint64_t i)
{
    return sample->ranks[sample->removes ? sample->count - 1 - i : i];
}

static void probe_sampled_item(struct data_txn *dry, const void *context, uint64_t i)
{
    const struct sample *sample = context;
    struct collection c;

    if (!collection_is_type(collection_open_any(dry, sample->c->key.name, &c)) ||
        sampled_rank(sample, i) >= collection_size(&c))
        return;
    if (sample->removes)
        collection_remove(&c, sampled_rank(sample, i), 1);
    else
        collection_at(&c, sampled_rank(sample, i));
}

static void reply_sample(const struct sample *sample, enum item_form form, struct resp_out *reply)
{
    struct data_loop loop = {
        .end = sample->count, .dry_run = probe_sampled_item, .context = sample};
    struct collection *c = sample->c;

    data_txn_expect(c->txn, sample->count);
    data_loop_begin(c->txn, &loop);
    for (; sample->ranks != NULL && loop.at < sample->count && collection_ok(c); loop.at++) {
        uint64_t rank = sampled_rank(sample, loop.at);

        item_reply(reply, form, collection_at(c, rank));
        if (sample->removes)
            collection_remove(c, rank, 1);
    }
    data_lookahead_end(c->txn, &loop.lookahead);
}

void collection_call_pop_sample(struct collection *c, uint64_t count, struct resp_out *reply)
{
    reply_sample(&(struct sample){c, draw_distinct(c, count), count, true}, ITEM_MEMBER, reply);
}

static void reply_repeating(struct collection *c, uint64_t count, enum item_form form,
                            struct resp_out *reply)
{
    uint64_t ranks[DRAWN_RANKS];
    struct rand rand;

    if (!start_choosing(c->txn, count, &rand))
        return;
    while (count > 0 && collection_ok(c)) {
        struct sample sample = {c, ranks, min_u64(count, DRAWN_RANKS), false};

        for (uint64_t i = 0; i < sample.count; i++)
            ranks[i] = rand_below(&rand, collection_size(c));
        reply_sample(&sample, form, reply);
        count -= sample.count;
    }
}

static void reply_distinct(struct collection *c, uint64_t count, enum item_form form,
                           struct resp_out *reply)
{
    struct item_batch all = {0};

    if (count < collection_size(c)) {
        item_reply_array(reply, form, count);
        reply_sample(&(struct sample){c, draw_distinct(c, count), count, false}, form, reply);
        return;
    }
    collection_call_copy_all(c, &all);
    item_reply_array(reply, form, all.len);
    /* Redis lists a whole sorted set from its highest score. */
    for (size_t i = 0; i < all.len && data_txn_pause(c->txn); i++)
        item_reply(reply, form, all.items[c->key.head.type == DATA_ZSET ? all.len - 1 - i : i]);
    item_batch_free(&all);
}

static bool parse_random(struct data_call *call, enum data_type type, int64_t *count,
                         enum item_form *form)
{
    if (type == DATA_SET && call->argc > 3)
        return data_call_error(call, DATA_SYNTAX_ERROR);
    if (call->argc > 2 && !data_call_integer_in(call, 2, -INT64_MAX, INT64_MAX, NULL, count))
        return false;
    if (call->argc <= 3)
        return true;
    if (call->argc > 4 ||
        !data_call_is(call->argv[3], type == DATA_HASH ? "withvalues" : "withscores"))
        return data_call_error(call, DATA_SYNTAX_ERROR);
    *form = type == DATA_HASH ? ITEM_WITH_VALUE : ITEM_WITH_SCORE;
    return (*count >= -(INT64_MAX / 2) && *count <= INT64_MAX / 2) ||
           data_call_error(call, "ERR value is out of range");
}

void collection_call_random(struct data_call *call, enum data_type type)
{
    enum item_form form = ITEM_MEMBER;
    struct collection c;
    int64_t count = 1;

    if (!parse_random(call, type, &count, &form) || !collection_open(call, 1, type, &c))
        return;
    if (call->argc == 2 && collection_size(&c) == 0) {
        resp_null(call->reply);
    } else if (call->argc == 2) {
        reply_repeating(&c, 1, form, call->reply);
    } else if (count >= 0 || collection_size(&c) == 0) {
        reply_distinct(&c, count >= 0 ? (uint64_t)count : 0, form, call->reply);
    } else {
        item_reply_array(call->reply, form, (uint64_t)-count);
        reply_repeating(&c, (uint64_t)-count, form, call->reply);
    }
}

/* Scans. */

/* Copy a collection that Redis would return in one page, whatever the COUNT. False if it is not one, or is too large. */
static bool copy_small(struct collection *c, struct item_batch *page)
{
    uint64_t size = collection_size(c), bytes_before = c->txn->bytes_read;
    uint64_t most =
        c->key.head.type == DATA_HASH ? COLLECTION_LISTPACK_FIELDS : COLLECTION_LISTPACK_MEMBERS;
    bool is_set = c->key.head.type == DATA_SET;
    int64_t number;

    if (size > (is_set ? ITEM_SORTED_INTEGERS : most))
        return false;
    for (uint64_t rank = 0; rank < size; rank++) {
        struct item item = collection_at(c, rank);

        if (data_scan_is_full(c->txn, rank, size, bytes_before) ||
            item.member.len > COLLECTION_LISTPACK_BYTES ||
            item.value.len > COLLECTION_LISTPACK_BYTES ||
            (size > most && !number_parse_int64(item.member, &number))) {
            item_batch_free(page);
            return false;
        }
        item_batch_add(c->txn, page, item);
    }
    if (is_set)
        item_batch_sort_integers(c->txn, page);
    return true;
}

static void reply_page(struct data_call *call, enum data_type type, const struct slice *pattern,
                       struct item_batch *page)
{
    char text[NUMBER_DOUBLE_SIZE];
    size_t kept = 0;

    for (size_t i = 0; i < page->len && data_txn_pause(call->txn); i++) {
        if (pattern == NULL || data_scan_matches(call->txn, *pattern, page->items[i].member))
            page->items[kept++] = page->items[i];
    }
    resp_array(call->reply, type == DATA_SET ? kept : 2 * kept);
    for (size_t i = 0; i < kept; i++) {
        resp_bulk(call->reply, page->items[i].member);
        if (type == DATA_HASH)
            resp_bulk(call->reply, page->items[i].value);
        else if (type == DATA_ZSET)
            resp_bulk(call->reply, number_format_double(page->items[i].score, text));
    }
}

void collection_call_scan(struct data_call *call, enum data_type type)
{
    struct data_scan_options options = {0};
    struct item_batch page = {0};
    struct collection c;
    uint64_t cursor;

    /* Redis 7.0 does not check the options for an absent key. */
    if (!data_scan_parse_cursor(call, 2, &cursor) || !collection_open(call, 1, type, &c) ||
        (c.key.stored &&
         !data_scan_parse_options(call, 3, type == DATA_HASH ? DATA_SCAN_FIELDS : DATA_SCAN_MEMBERS,
                                  &options)))
        return;
    if (cursor != 0 || !copy_small(&c, &page))
        cursor = collection_scan(&c, cursor, (uint64_t)options.count, &page);
    data_scan_reply_cursor(call->reply, cursor);
    reply_page(call, options.no_values ? DATA_SET : type, options.pattern, &page);
    item_batch_free(&page);
}

/* Pops. */

bool collection_call_parse_pop(struct data_call *call, uint32_t i, const char *start,
                               const char *end, struct multi_pop *pop)
{
    int64_t keys, count = 1;

    if (!data_call_integer_in(call, i, 1, INT64_MAX, "ERR numkeys should be greater than 0", &keys))
        return false;
    if (keys >= call->argc - i - 1)
        return data_call_error(call, DATA_SYNTAX_ERROR);
    *pop = (struct multi_pop){.first_key = i + 1, .keys = (uint32_t)keys};
    i = pop->first_key + pop->keys;
    pop->from_end = data_call_is(call->argv[i], end);
    if (!pop->from_end && !data_call_is(call->argv[i], start))
        return data_call_error(call, DATA_SYNTAX_ERROR);
    if (i + 2 < call->argc && data_call_is(call->argv[i + 1], "count")) {
        i += 2;
        if (!data_call_integer_in(call, i, 1, INT64_MAX, "ERR count should be greater than 0",
                                  &count))
            return false;
    }
    pop->count = (uint64_t)count;
    return i + 1 == call->argc || data_call_error(call, DATA_SYNTAX_ERROR);
}

bool collection_call_open_first(struct data_call *call, const struct multi_pop *pop,
                                enum data_type type, struct collection *c)
{
    for (uint32_t i = 0; i < pop->keys; i++) {
        if (data_call_skips_key(call, pop->first_key + i))
            continue;
        if (!collection_open(call, pop->first_key + i, type, c))
            return false;
        if (c->key.stored)
            return true;
    }
    resp_null_array(call->reply);
    if (pop->blocking)
        data_call_wait(call, type, pop->first_key, pop->keys, pop->timeout_ms);
    return false;
}

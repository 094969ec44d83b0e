/* SORT and SORT_RO. Pure. ALPHA compares bytes, as Redis does in the C locale. */
#include "base/number.h"
#include "core/limits.h"
#include "core/linearizable/collection/collection_call.h"
#include "core/linearizable/data/data_bytes.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_shard.h"

/* Of the names of the keys that a coordinator locks in one round trip. */
#define BATCH_BYTES (16u << 10)

struct sort {
    bool descending, alpha;
    bool unsorted;          /* BY with a constant pattern */
    const struct slice *by; /* or NULL */
    uint32_t store, gets;   /* the argument with the destination or 0; the number of GET options */
    int64_t offset, limit;  /* a negative limit means none */
};

/* The words of the option at argument i, or 0 if it is unknown or incomplete. */
static uint32_t option_words(const struct data_call *call, uint32_t i)
{
    struct slice word = call->argv[i];
    uint32_t words = 0;

    if (data_call_is(word, "asc") || data_call_is(word, "desc") || data_call_is(word, "alpha"))
        words = 1;
    else if (data_call_is(word, "by") || data_call_is(word, "get") ||
             (data_call_is(word, "store") && call->command->writes))
        words = 2;
    else if (data_call_is(word, "limit"))
        words = 3;
    return words <= call->argc - i ? words : 0;
}

/* The index of the first `byte` from `from` on, or the length. */
static size_t find_byte(struct slice text, size_t from, uint8_t byte)
{
    while (from < text.len && text.data[from] != byte)
        from++;
    return from;
}

static bool parse_options(struct data_call *call, struct sort *sort)
{
    for (uint32_t i = 2, words; i < call->argc; i += words) {
        struct slice word = call->argv[i];

        if ((words = option_words(call, i)) == 0)
            return data_call_error(call, DATA_SYNTAX_ERROR);
        if (data_call_is(word, "alpha")) {
            sort->alpha = true;
        } else if (words == 1) {
            sort->descending = data_call_is(word, "desc");
        } else if (data_call_is(word, "by")) {
            sort->by = &call->argv[i + 1];
            sort->unsorted |= find_byte(*sort->by, 0, '*') == sort->by->len;
        } else if (data_call_is(word, "get")) {
            sort->gets++;
        } else if (words == 2) {
            sort->store = i + 1;
        } else if (!data_call_integer(call, i + 1, &sort->offset) ||
                   !data_call_integer(call, i + 2, &sort->limit)) {
            return false;
        }
    }
    return sort->store == 0 || data_call_check_key(call, sort->store);
}

/* The key that a pattern names for one element, in scratch memory. *field is empty for a string. */
static bool expand_pattern(struct data_txn *txn, struct slice pattern, struct slice element,
                           struct slice *key, struct slice *field)
{
    if (!data_txn_charge(txn, pattern.len + element.len))
        return false;
    size_t star = find_byte(pattern, 0, '*'), arrow = find_byte(pattern, star, '-');
    while (arrow + 2 < pattern.len && pattern.data[arrow + 1] != '>')
        arrow = find_byte(pattern, arrow + 1, '-');
    bool has_field = arrow + 2 < pattern.len;
    size_t end = has_field ? arrow : pattern.len, len = end - 1 + element.len;
    uint8_t *name = star < pattern.len && len <= LIMIT_KEY ? data_txn_scratch(txn, len) : NULL;

    if (name == NULL)
        return false;
    memcpy(name, pattern.data, star);
    memcpy(name + star, element.data, element.len);
    memcpy(name + star + element.len, pattern.data + star + 1, end - star - 1);
    *key = slice_of(name, len);
    *field =
        has_field ? slice_of(pattern.data + arrow + 2, pattern.len - arrow - 2) : slice_str("");
    return true;
}

/* Read the string or hash field that a pattern names for one element. *value is valid until the next row
 * access, and may point into *c. */
static bool look_up(struct data_txn *txn, struct slice pattern, struct slice element,
                    struct collection *c, struct slice *value)
{
    struct slice key, field;
    struct item item;

    if (slice_equal(pattern, slice_str("#"))) {
        *value = element;
        return true;
    }
    if (!expand_pattern(txn, pattern, element, &key, &field) ||
        collection_read_any(txn, key, c) != (field.len > 0 ? DATA_HASH : DATA_STRING))
        return false;
    if (field.len == 0) {
        *value = data_bytes_view(txn, &c->key, 0, c->key.head.size);
        return true;
    }
    if (!collection_find(c, field, &item))
        return false;
    *value = item.value;
    return true;
}

/* Across shards, each lookup would take a round trip and a disk read of its own. */
static void open_remote_keys(struct data_txn *txn, struct slice pattern,
                             const struct item *elements, struct span span)
{
    const struct data_remote *remote = txn->keyspace->remote;
    struct buf names = {0};
    struct slice key, field;

    for (uint64_t i = 0; remote != NULL && i < span.count && data_txn_pause(txn); i++) {
        if (expand_pattern(txn, pattern, elements[span.rank + i].member, &key, &field) &&
            buf_append_string(&names, key) != 0)
            data_txn_fail(txn, -ERR_NOMEM);
        if (txn->error == 0 && (buf_len(&names) >= BATCH_BYTES || i + 1 == span.count)) {
            remote->open_keys(txn, buf_slice(&names));
            buf_clear(&names);
        }
    }
    buf_free(&names);
}

/* The patterns of the options BY or GET, for some elements. */
struct lookups {
    const struct data_call *call;
    const char *option;
    const struct item *elements;
};

static void probe_patterns(struct data_txn *dry, const void *context, uint64_t element)
{
    const struct lookups *lookups = context;
    const struct data_call *call = lookups->call;
    struct collection c;

    for (uint32_t i = 2; i < call->argc && data_txn_pause(dry); i += option_words(call, i)) {
        if (data_call_is(call->argv[i], lookups->option))
            look_up(dry, call->argv[i + 1], lookups->elements[element].member, &c,
                    &(struct slice){0});
    }
}

/* Copy the elements with what they are sorted by. A number is the score. Text is the value, and its
 * score is 1, so that a missing text comes first. */
static bool add_weights(struct data_call *call, const struct sort *sort,
                        const struct item_batch *elements, struct item_batch *weighted)
{
    struct lookups lookups = {call, "by", elements->items};
    struct data_loop loop = {.end = elements->len, .dry_run = probe_patterns, .context = &lookups};
    struct collection c;
    bool ok = true;

    if (sort->by != NULL)
        open_remote_keys(call->txn, *sort->by, elements->items, (struct span){0, elements->len});
    data_loop_begin(call->txn, &loop);
    for (; loop.at < elements->len && data_txn_pause(call->txn); loop.at++) {
        struct item item = {.member = elements->items[loop.at].member};
        struct slice weight = item.member;
        bool found = sort->by == NULL || look_up(call->txn, *sort->by, item.member, &c, &weight);
        bool out_of_range;

        if (found && sort->alpha) {
            item.value = weight;
            item.score = 1;
        } else if (found && (!number_parse_double_loosely(weight, &item.score, &out_of_range) ||
                             out_of_range)) {
            ok = data_call_error(call, "ERR One or more scores can't be converted into double");
            break;
        }
        item_batch_add(call->txn, weighted, item);
    }
    data_lookahead_end(call->txn, &loop.lookahead);
    return ok;
}

static int compare_text(const struct item *a, const struct item *b)
{
    if (a->score != b->score)
        return a->score < b->score ? -1 : 1;
    return slice_compare(a->value, b->value);
}

static int compare_text_descending(const struct item *a, const struct item *b)
{
    return -compare_text(a, b);
}

static int compare_numbers_descending(const struct item *a, const struct item *b)
{
    return -item_compare(a, b);
}

static struct span limit_span(const struct sort *sort, uint64_t size)
{
    uint64_t rank = sort->offset < 0 ? 0 : (uint64_t)sort->offset, limit = (uint64_t)sort->limit;

    rank = rank < size ? rank : size;
    return (struct span){rank, limit < size - rank ? limit : size - rank};
}

/* A list or sorted set keeps its own order, so only the items within LIMIT are read. */
static void copy_unsorted(struct collection *c, const struct sort *sort, struct item_batch *sorted)
{
    uint64_t size = collection_size(c);
    struct span span = limit_span(sort, size);

    data_txn_expect(c->txn, span.count);
    for (uint64_t i = span.rank; i < span.rank + span.count && collection_ok(c); i++)
        item_batch_add(c->txn, sorted, collection_at(c, sort->descending ? size - 1 - i : i));
}

/* Fill a batch with the sorted elements. *span is the part that LIMIT selects. */
static bool arrange(struct data_call *call, struct sort *sort, struct item_batch *sorted,
                    struct span *span)
{
    struct item_batch elements = {0};
    struct collection c;
    enum data_type type = collection_read_any(call->txn, call->argv[1], &c);

    if (type != DATA_SET && type != DATA_ZSET && !data_call_check_type(call, &c.key, DATA_LIST))
        return false;
    if (sort->unsorted && type != DATA_SET) {
        copy_unsorted(&c, sort, sorted);
        *span = (struct span){0, sorted->len};
        return true;
    }
    collection_call_copy_all(&c, &elements);
    if (sort->unsorted && sort->store == 0 && !call->txn->in_script) {
        *sorted = elements;
        *span = limit_span(sort, sorted->len);
        return true;
    }
    /* A set has no order that could be stored or given to a script, so Redis sorts it by its members. */
    if (sort->unsorted) {
        sort->alpha = true;
        sort->by = NULL;
    }
    bool ok = add_weights(call, sort, &elements, sorted);
    item_batch_free(&elements);
    if (sort->alpha)
        item_batch_sort(call->txn, sorted,
                        sort->descending ? compare_text_descending : compare_text);
    else
        item_batch_sort(call->txn, sorted,
                        sort->descending ? compare_numbers_descending : item_compare);
    *span = limit_span(sort, sorted->len);
    return ok;
}

/* Reply one value, or add it to `stored` if that is not NULL. A missing value is stored as empty. */
static void emit(struct data_call *call, const struct slice *value, struct item_batch *stored)
{
    if (stored != NULL)
        item_batch_add(call->txn, stored,
                       (struct item){.member = value != NULL ? *value : slice_of(NULL, 0)});
    else if (value == NULL)
        resp_null(call->reply);
    else if (data_txn_charge(call->txn, value->len))
        resp_bulk(call->reply, *value);
}

static void emit_gets(struct data_call *call, struct slice element, struct item_batch *stored)
{
    struct collection c;
    struct slice value;

    /* The options are read again for each element, and each may add to the reply. */
    data_txn_charge(call->txn, call->argc * sizeof *call->argv);
    for (uint32_t i = 2; i < call->argc; i += option_words(call, i)) {
        if (data_call_is(call->argv[i], "get"))
            emit(call, look_up(call->txn, call->argv[i + 1], element, &c, &value) ? &value : NULL,
                 stored);
    }
}

void data_cmd_sort(struct data_call *call)
{
    struct item_batch sorted = {0}, output = {0};
    struct sort sort = {.limit = -1};
    struct span span;

    if (parse_options(call, &sort) && arrange(call, &sort, &sorted, &span)) {
        struct item_batch *stored = sort.store != 0 ? &output : NULL;
        struct lookups lookups = {call, "get", sorted.items};
        struct data_loop loop = {
            .end = span.rank + span.count, .dry_run = probe_patterns, .context = &lookups};

        for (uint32_t i = 2; i < call->argc; i += option_words(call, i))
            if (data_call_is(call->argv[i], "get"))
                open_remote_keys(call->txn, call->argv[i + 1], sorted.items, span);
        if (stored == NULL)
            resp_array(call->reply, span.count * (sort.gets > 0 ? sort.gets : 1));
        data_loop_begin(call->txn, &loop);
        for (uint64_t i = span.rank; i < span.rank + span.count && data_txn_pause(call->txn); i++) {
            loop.at = i;
            if (sort.gets > 0)
                emit_gets(call, sorted.items[i].member, stored);
            else
                emit(call, &sorted.items[i].member, stored);
        }
        data_lookahead_end(call->txn, &loop.lookahead);
        if (stored != NULL) {
            collection_store(call->txn, call->argv[sort.store], DATA_LIST, stored, "sortstore");
            resp_integer(call->reply, (int64_t)stored->len);
        }
    }
    item_batch_free(&sorted);
    item_batch_free(&output);
}

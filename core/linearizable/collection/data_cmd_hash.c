/* Commands on hashes. Pure. */
#include "base/number.h"
#include "base/real.h"
#include "core/linearizable/collection/collection_call.h"

#include <stdckdint.h>

static bool open_hash(struct data_call *call, struct collection *hash)
{
    return collection_open(call, 1, DATA_HASH, hash);
}

/* For a command that needs at most the lengths of values. */
static bool open_fields(struct data_call *call, struct collection *hash)
{
    bool opened = open_hash(call, hash);

    hash->omits_values = true;
    return opened;
}

/* Set the field in argument 2, and save. */
static void set_field(struct data_call *call, struct collection *hash, struct slice value,
                      uint64_t expiry_ms, const char *event)
{
    collection_put(hash,
                   (struct item){.member = call->argv[2], .value = value, .expiry_ms = expiry_ms});
    collection_save(hash, event);
}

static bool set_pairs(struct data_call *call, int64_t *added)
{
    struct collection hash;

    if (call->argc % 2 == 1)
        return data_call_wrong_arity(call);
    if (!open_hash(call, &hash))
        return false;
    DATA_FOR_ELEMENTS (i, call, 2, 2)
        *added += !collection_put(
            &hash, (struct item){.member = call->argv[i], .value = call->argv[i + 1]});
    collection_save(&hash, "hset");
    return true;
}

void data_cmd_hset(struct data_call *call)
{
    int64_t added = 0;

    if (set_pairs(call, &added))
        resp_integer(call->reply, added);
}

void data_cmd_hmset(struct data_call *call)
{
    int64_t added = 0;

    if (set_pairs(call, &added))
        resp_ok(call->reply);
}

void data_cmd_hsetnx(struct data_call *call)
{
    struct collection hash;
    struct item item;

    if (!open_fields(call, &hash))
        return;
    bool exists = collection_find(&hash, call->argv[2], &item);
    if (!exists)
        set_field(call, &hash, call->argv[3], 0, "hset");
    resp_integer(call->reply, !exists);
}

static void reply_value(struct data_call *call, struct collection *hash, struct slice field)
{
    struct item item;

    if (collection_find(hash, field, &item))
        resp_bulk(call->reply, item.value);
    else
        resp_null(call->reply);
}

void data_cmd_hget(struct data_call *call)
{
    struct collection hash;

    if (open_hash(call, &hash))
        reply_value(call, &hash, call->argv[2]);
}

void data_cmd_hmget(struct data_call *call)
{
    struct collection hash;

    if (!open_hash(call, &hash))
        return;
    resp_array(call->reply, call->argc - 2);
    DATA_FOR_ELEMENTS (i, call, 2, 1)
        reply_value(call, &hash, call->argv[i]);
}

void data_cmd_hexists(struct data_call *call)
{
    struct collection hash;
    struct item item;

    if (open_fields(call, &hash))
        resp_integer(call->reply, collection_find(&hash, call->argv[2], &item));
}

void data_cmd_hstrlen(struct data_call *call)
{
    struct collection hash;
    struct item item;

    if (open_fields(call, &hash))
        resp_integer(call->reply,
                     collection_find(&hash, call->argv[2], &item) ? (int64_t)item.value.len : 0);
}

static void reply_all(struct data_call *call, bool fields, bool values)
{
    struct collection hash;

    if (!open_hash(call, &hash))
        return;
    if (fields && values)
        resp_map(call->reply, collection_size(&hash));
    else
        resp_array(call->reply, collection_size(&hash));
    collection_expect(&hash, 0, collection_size(&hash), false);
    hash.tree.expected.names_only = hash.omits_values = !values;
    for (uint64_t rank = 0; rank < collection_size(&hash) && collection_ok(&hash); rank++) {
        struct item item = collection_at(&hash, rank);

        if (fields)
            resp_bulk(call->reply, item.member);
        if (values)
            resp_bulk(call->reply, item.value);
    }
}

void data_cmd_hgetall(struct data_call *call)
{
    reply_all(call, true, true);
}

void data_cmd_hkeys(struct data_call *call)
{
    reply_all(call, true, false);
}

void data_cmd_hvals(struct data_call *call)
{
    reply_all(call, false, true);
}

/* The counter in argument 2. An absent field counts as 0. */
static struct item find_counter(struct data_call *call, struct collection *hash)
{
    struct item item;

    return collection_find(hash, call->argv[2], &item) ? item
                                                       : (struct item){.value = slice_str("0")};
}

void data_cmd_hincrby(struct data_call *call)
{
    char text[NUMBER_INT64_SIZE];
    struct collection hash;
    int64_t value, increment;

    if (!data_call_integer(call, 3, &increment) || !open_hash(call, &hash))
        return;
    struct item counter = find_counter(call, &hash);

    if (!number_parse_int64(counter.value, &value)) {
        data_call_error(call, "ERR hash value is not an integer");
    } else if (ckd_add(&value, value, increment)) {
        data_call_error(call, "ERR increment or decrement would overflow");
    } else {
        call->txn->increments = true;
        set_field(call, &hash, number_format_int64(value, text), counter.expiry_ms, "hincrby");
        resp_integer(call->reply, value);
    }
}

static bool parse_float_increment(struct data_call *call, real_t *increment)
{
    if (!real_parse(call->argv[3], increment))
        return data_call_error(call, DATA_NOT_FLOAT);
    return __builtin_isfinite(*increment) || data_call_error(call, "ERR value is NaN or Infinity");
}

void data_cmd_hincrbyfloat(struct data_call *call)
{
    char text[NUMBER_FLOAT_SIZE];
    real_t value, increment;
    struct collection hash;

    if (!parse_float_increment(call, &increment) || !open_hash(call, &hash))
        return;
    struct item counter = find_counter(call, &hash);

    if (!real_parse(counter.value, &value)) {
        data_call_error(call, "ERR hash value is not a float");
        return;
    }
    value = real_add(value, increment, REAL_EXTENDED);
    if (!__builtin_isfinite(value)) {
        data_call_error(call, "ERR increment would produce NaN or Infinity");
    } else {
        struct slice result = real_format(value, text);

        call->txn->increments = true;
        set_field(call, &hash, result, counter.expiry_ms, "hincrbyfloat");
        resp_bulk(call->reply, result);
    }
}

void data_cmd_hdel(struct data_call *call)
{
    collection_call_delete(call, DATA_HASH);
}

void data_cmd_hlen(struct data_call *call)
{
    collection_call_size(call, DATA_HASH);
}

void data_cmd_hrandfield(struct data_call *call)
{
    collection_call_random(call, DATA_HASH);
}

void data_cmd_hscan(struct data_call *call)
{
    collection_call_scan(call, DATA_HASH);
}

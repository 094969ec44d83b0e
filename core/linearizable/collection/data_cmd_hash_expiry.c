/* The commands on hashes that take "FIELDS numfields field ...". The order of their checks follows Valkey 9.1. Pure. */
#include "base/number.h"
#include "core/linearizable/collection/hash_expiry.h"

#define WRONG_COUNT "ERR numfields should be greater than 0 and match the provided number of fields"

/* The replies for one field. */
enum { FIELD_ABSENT = -2, FIELD_HAS_NO_EXPIRY, FIELD_UNCHANGED, FIELD_CHANGED, FIELD_DELETED };

/* Arguments. `at` is the position of the word FIELDS, so the first field is at + 2. */

static bool find_fields(struct data_call *call, uint32_t from, uint32_t *at)
{
    for (*at = from; *at + 1 < call->argc; ++*at)
        if (data_call_is(call->argv[*at], "fields"))
            return true;
    return data_call_error(call, WRONG_COUNT);
}

static bool check_count(struct data_call *call, uint32_t at, uint32_t words_per_field,
                        const char *error)
{
    uint32_t words = call->argc - at - 2;
    int64_t count;

    if (!data_call_is(call->argv[at], "fields"))
        return data_call_error(call, DATA_SYNTAX_ERROR);
    if (!data_call_integer(call, at + 1, &count))
        return false;
    return (count > 0 && count <= words && count * words_per_field == words) ||
           data_call_error(call, error);
}

/* Unlike a key's, the time of a field may be 0 but not negative. The result is not 0. */
static bool parse_time(struct data_call *call, uint32_t i, enum data_time_unit unit,
                       uint64_t *expiry_ms)
{
    int64_t time_ms;

    if (!data_call_expiry(call, i, unit, !data_call_is(call->argv[i], "0"), &time_ms))
        return false;
    *expiry_ms = max_u64((uint64_t)time_ms, 1);
    return true;
}

/* *expiry_ms is 0 if the options have no time. */
static bool parse_optional_time(struct data_call *call, struct data_expiry_options options,
                                uint64_t *expiry_ms)
{
    *expiry_ms = 0;
    return options.time_arg == 0 || parse_time(call, options.time_arg, options.unit, expiry_ms);
}

static bool open_hash(struct data_call *call, struct collection *hash)
{
    return data_call_accept(call, hash_expiry_refusal(call->txn)) &&
           collection_open(call, 1, DATA_HASH, hash);
}

/* Setting and removing expiries. */

/* Give a field that has just been found an expiry, or none for 0. */
static int change_expiry(struct collection *hash, struct slice field, struct item found,
                         uint64_t expiry_ms)
{
    if (expiry_ms == 0 && found.expiry_ms == 0)
        return FIELD_HAS_NO_EXPIRY;
    if (expiry_ms != 0 && hash_expiry_has_passed(hash, expiry_ms)) {
        collection_delete(hash, field);
        data_key_count_expired_fields(hash->txn, 1);
        return FIELD_DELETED;
    }
    hash_expiry_set(hash, field, found, expiry_ms);
    return FIELD_CHANGED;
}

static void save_expiries(struct collection *hash, uint64_t expiry_ms)
{
    collection_save(hash, expiry_ms == 0                            ? "hpersist"
                          : hash_expiry_has_passed(hash, expiry_ms) ? "hexpired"
                                                                    : "hexpire");
}

static void change_expiries(struct data_call *call, uint32_t at,
                            struct data_expire_conditions conditions, uint64_t expiry_ms)
{
    struct collection hash;
    struct item item;

    if (!open_hash(call, &hash))
        return;
    hash.omits_values = true;
    resp_array(call->reply, call->argc - at - 2);
    DATA_FOR_ELEMENTS (i, call, at + 2, 1) {
        if (!collection_find(&hash, call->argv[i], &item))
            resp_integer(call->reply, FIELD_ABSENT);
        else if (!data_options_allow_expiry(conditions, (int64_t)item.expiry_ms,
                                            (int64_t)expiry_ms))
            resp_integer(call->reply, FIELD_UNCHANGED);
        else
            resp_integer(call->reply, change_expiry(&hash, call->argv[i], item, expiry_ms));
    }
    save_expiries(&hash, expiry_ms);
}

static void expire(struct data_call *call, enum data_time_unit unit)
{
    struct data_expire_conditions conditions;
    uint64_t expiry_ms;
    uint32_t at;

    if (find_fields(call, 3, &at) && data_call_expire_conditions(call, at, &conditions) &&
        check_count(call, at, 1, WRONG_COUNT) && parse_time(call, 2, unit, &expiry_ms))
        change_expiries(call, at, conditions, expiry_ms);
}

void data_cmd_hexpire(struct data_call *call)
{
    expire(call, DATA_EX);
}

void data_cmd_hpexpire(struct data_call *call)
{
    expire(call, DATA_PX);
}

void data_cmd_hexpireat(struct data_call *call)
{
    expire(call, DATA_EXAT);
}

void data_cmd_hpexpireat(struct data_call *call)
{
    expire(call, DATA_PXAT);
}

void data_cmd_hpersist(struct data_call *call)
{
    if (check_count(call, 2, 1, WRONG_COUNT))
        change_expiries(call, 2, (struct data_expire_conditions){0}, 0);
}

/* Reading expiries. */

/* Reply the time from `since_ms` to each expiry, rounded to the nearest `unit_ms`. A transaction across shards may run
 * later than a field's shard has found it alive. */
static void reply_expiries(struct data_call *call, uint64_t since_ms, uint64_t unit_ms)
{
    struct collection hash;
    struct item item;

    if (!check_count(call, 2, 1, DATA_SYNTAX_ERROR) || !open_hash(call, &hash))
        return;
    hash.omits_values = true;
    resp_array(call->reply, call->argc - 4);
    DATA_FOR_ELEMENTS (i, call, 4, 1) {
        if (!collection_find(&hash, call->argv[i], &item))
            resp_integer(call->reply, FIELD_ABSENT);
        else if (item.expiry_ms == 0)
            resp_integer(call->reply, FIELD_HAS_NO_EXPIRY);
        else
            resp_integer(
                call->reply,
                (int64_t)((max_u64(item.expiry_ms, since_ms) - since_ms + unit_ms / 2) / unit_ms));
    }
}

void data_cmd_httl(struct data_call *call)
{
    reply_expiries(call, call->txn->state.time_ms, 1000);
}

void data_cmd_hpttl(struct data_call *call)
{
    reply_expiries(call, call->txn->state.time_ms, 1);
}

void data_cmd_hexpiretime(struct data_call *call)
{
    reply_expiries(call, 0, 1000);
}

void data_cmd_hpexpiretime(struct data_call *call)
{
    reply_expiries(call, 0, 1);
}

/* HGETDEL and HGETEX. */

static bool reply_value(struct data_call *call, struct collection *hash, uint32_t i,
                        struct item *item)
{
    bool exists = collection_find(hash, call->argv[i], item);

    if (exists)
        resp_bulk(call->reply, item->value);
    else
        resp_null(call->reply);
    return exists;
}

void data_cmd_hgetdel(struct data_call *call)
{
    struct collection hash;
    struct item item;

    if (!check_count(call, 2, 1, WRONG_COUNT) || !open_hash(call, &hash))
        return;
    resp_array(call->reply, call->argc - 4);
    DATA_FOR_ELEMENTS (i, call, 4, 1)
        if (reply_value(call, &hash, i, &item))
            collection_delete(&hash, call->argv[i]);
    collection_save(&hash, "hdel");
}

static bool parse_hgetex(struct data_call *call, uint32_t at, struct data_expiry_options *options)
{
    for (uint32_t i = 2; i < at; i++)
        if (!data_options_take_expiry(at, call->argv, "persist", &i, options))
            return data_call_error(call, DATA_SYNTAX_ERROR);
    return check_count(call, at, 1, WRONG_COUNT);
}

void data_cmd_hgetex(struct data_call *call)
{
    struct data_expiry_options options = {0};
    struct collection hash;
    struct item item;
    uint64_t expiry_ms;
    uint32_t at;

    if (!find_fields(call, 2, &at) || !parse_hgetex(call, at, &options) || !open_hash(call, &hash))
        return;
    data_call_note_read(call, &hash.key);
    if (!parse_optional_time(call, options, &expiry_ms))
        return;
    resp_array(call->reply, call->argc - at - 2);
    DATA_FOR_ELEMENTS (i, call, at + 2, 1)
        if (reply_value(call, &hash, i, &item) && (expiry_ms != 0 || options.no_time))
            change_expiry(&hash, call->argv[i], item, expiry_ms);
    save_expiries(&hash, expiry_ms);
}

/* HSETEX. */

struct hsetex_options {
    bool nx, xx;   /* of the key */
    bool fnx, fxx; /* of all fields */
    struct data_expiry_options expiry;
};

static bool parse_hsetex(struct data_call *call, uint32_t at, struct hsetex_options *o)
{
    for (uint32_t i = 2; i < at; i++) {
        if (data_options_take_expiry(at, call->argv, "keepttl", &i, &o->expiry))
            continue;
        if (data_call_is(call->argv[i], "nx") && !o->xx)
            o->nx = true;
        else if (data_call_is(call->argv[i], "xx") && !o->nx)
            o->xx = true;
        else if (data_call_is(call->argv[i], "fnx") && !o->fxx)
            o->fnx = true;
        else if (data_call_is(call->argv[i], "fxx") && !o->fnx)
            o->fxx = true;
        else
            return data_call_error(call, DATA_SYNTAX_ERROR);
    }
    return check_count(call, at, 2, WRONG_COUNT);
}

/* Do all fields exist, or with `exist` false, does none? */
static bool all_fields(struct data_call *call, struct collection *hash, uint32_t at, bool exist)
{
    struct item item;

    DATA_FOR_ELEMENTS (i, call, at + 2, 2)
        if (collection_find(hash, call->argv[i], &item) != exist)
            return false;
    return true;
}

static void set_fields(struct data_call *call, struct collection *hash, uint32_t at,
                       bool keeps_expiry, uint64_t expiry_ms)
{
    DATA_FOR_ELEMENTS (i, call, at + 2, 2) {
        struct item item = {call->argv[i], call->argv[i + 1], .expiry_ms = expiry_ms}, old;

        if (keeps_expiry && collection_find(hash, item.member, &old))
            item.expiry_ms = old.expiry_ms;
        collection_put(hash, item);
    }
    collection_save(hash, "hset");
    if (expiry_ms != 0)
        data_key_notify(call->txn, 'h', "hexpire", hash->key.name);
}

/* Subscribers hear the fields being set and expiring, also those that did not exist. */
static void set_expired_fields(struct data_call *call, struct collection *hash, uint32_t at)
{
    bool is_new = !hash->key.stored;

    DATA_FOR_ELEMENTS (i, call, at + 2, 2)
        collection_delete(hash, call->argv[i]);
    data_key_count_expired_fields(call->txn, (call->argc - at - 2) / 2);
    if (is_new)
        data_key_notify(call->txn, 'n', "new", hash->key.name);
    data_key_notify(call->txn, 'h', "hset", hash->key.name);
    data_key_notify(call->txn, 'h', "hexpire", hash->key.name);
    data_key_notify(call->txn, 'h', "hexpired", hash->key.name);
    collection_save(hash, NULL);
    if (is_new)
        data_key_notify(call->txn, 'g', "del", hash->key.name);
}

void data_cmd_hsetex(struct data_call *call)
{
    struct hsetex_options o = {0};
    struct collection hash;
    uint64_t expiry_ms = 0;
    uint32_t at;

    if (!find_fields(call, 2, &at) || !parse_hsetex(call, at, &o) || !open_hash(call, &hash))
        return;
    bool applies = hash.key.stored ? !o.nx : !o.xx;

    if (applies && !parse_optional_time(call, o.expiry, &expiry_ms))
        return;
    if (applies && (o.fnx || o.fxx))
        applies = all_fields(call, &hash, at, o.fxx);
    if (applies && expiry_ms != 0 && hash_expiry_has_passed(&hash, expiry_ms))
        set_expired_fields(call, &hash, at);
    else if (applies)
        set_fields(call, &hash, at, o.expiry.no_time, expiry_ms);
    resp_integer(call->reply, applies);
}

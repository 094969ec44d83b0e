/* The INCR family: strings that hold a decimal number. Pure. */
#include "base/number.h"
#include "base/real.h"
#include "core/linearizable/data/data_bytes.h"
#include "core/linearizable/data/data_call.h"

#include <stdckdint.h>

/* The text of a counter. An absent key counts as 0. A string that is too long to be a number is not
 * read: it comes back empty, which no parser accepts. */
static struct slice counter_text(struct data_call *call, const struct data_key *key)
{
    if (!key->stored)
        return slice_str("0");
    return data_bytes_view(call->txn, key, 0,
                           key->head.size < NUMBER_FLOAT_SIZE ? key->head.size : 0);
}

static void add_integer(struct data_call *call, int64_t increment)
{
    char text[NUMBER_INT64_SIZE];
    struct data_key key;
    int64_t value;

    if (!data_call_lookup(call, 1, DATA_STRING, &key))
        return;
    if (!number_parse_int64(counter_text(call, &key), &value)) {
        data_call_error(call, DATA_NOT_INTEGER);
        return;
    }
    if (ckd_add(&value, value, increment)) {
        data_call_error(call, "ERR increment or decrement would overflow");
        return;
    }
    call->txn->increments = true;
    data_bytes_replace(call->txn, &key, number_format_int64(value, text));
    data_key_save(call->txn, &key);
    data_key_notify(call->txn, '$', "incrby", key.name);
    resp_integer(call->reply, value);
}

void data_cmd_incr(struct data_call *call)
{
    add_integer(call, 1);
}

void data_cmd_decr(struct data_call *call)
{
    add_integer(call, -1);
}

void data_cmd_incrby(struct data_call *call)
{
    int64_t increment;

    if (data_call_integer(call, 2, &increment))
        add_integer(call, increment);
}

void data_cmd_decrby(struct data_call *call)
{
    int64_t decrement;

    if (!data_call_integer(call, 2, &decrement))
        return;
    if (decrement == INT64_MIN)
        data_call_error(call, "ERR decrement would overflow");
    else
        add_integer(call, -decrement);
}

void data_cmd_incrbyfloat(struct data_call *call)
{
    char text[NUMBER_FLOAT_SIZE];
    real_t value, increment;
    struct data_key key;

    if (!data_call_lookup(call, 1, DATA_STRING, &key))
        return;
    if (!real_parse(counter_text(call, &key), &value) || !real_parse(call->argv[2], &increment)) {
        data_call_error(call, DATA_NOT_FLOAT);
        return;
    }
    value = real_add(value, increment, REAL_EXTENDED);
    if (!__builtin_isfinite(value)) {
        data_call_error(call, "ERR increment would produce NaN or Infinity");
        return;
    }
    struct slice result = real_format(value, text);
    call->txn->increments = true;
    data_bytes_replace(call->txn, &key, result);
    data_key_save(call->txn, &key);
    data_key_notify(call->txn, '$', "incrbyfloat", key.name);
    resp_bulk(call->reply, result);
}

/* Commands that set, read and remove the expiry of a key. Pure. */
#include "core/linearizable/data/data_call.h"

/* Bytes of an unknown option that its error repeats. */
#define OPTION_SHOWN 128

bool data_call_expire_conditions(struct data_call *call, uint32_t end,
                                 struct data_expire_conditions *c)
{
    const char *error = data_options_expire(end, call->argv, c);

    if (c->unknown == NULL)
        return data_call_accept(call, error);
    resp_errorf(call->reply, "%s%.*s", error,
                c->unknown->len < OPTION_SHOWN ? (int)c->unknown->len : OPTION_SHOWN,
                c->unknown->len > 0 ? (const char *)c->unknown->data : "");
    return false;
}

static void expire(struct data_call *call, enum data_time_unit unit)
{
    struct data_expire_conditions conditions;
    struct data_key key;
    int64_t expiry_ms;

    if (!data_call_expire_conditions(call, call->argc, &conditions) ||
        !data_call_expiry(call, 2, unit, false, &expiry_ms))
        return;
    bool applies = data_key_lookup(call->txn, call->argv[1], &key) &&
                   data_options_allow_expiry(conditions, (int64_t)key.head.expiry_ms, expiry_ms);
    if (applies)
        data_call_set_expiry(call, &key, expiry_ms);
    else if (key.head.expiry_ms == 0)
        data_key_note_removal(call->txn, &key);
    resp_integer(call->reply, applies);
}

void data_cmd_expire(struct data_call *call)
{
    expire(call, DATA_EX);
}

void data_cmd_pexpire(struct data_call *call)
{
    expire(call, DATA_PX);
}

void data_cmd_expireat(struct data_call *call)
{
    expire(call, DATA_EXAT);
}

void data_cmd_pexpireat(struct data_call *call)
{
    expire(call, DATA_PXAT);
}

/* Reply the time from `since_ms` to the expiry, rounded to the nearest `unit_ms`. */
static void reply_expiry(struct data_call *call, uint64_t since_ms, uint64_t unit_ms)
{
    struct data_key key;

    call->txn->inspects = true;
    if (!data_key_read_summary(call->txn, call->argv[1], &key))
        resp_integer(call->reply, -2);
    else if (key.head.expiry_ms == 0)
        resp_integer(call->reply, -1);
    else if (key.head.expiry_ms < since_ms) /* an import keeps it */
        resp_integer(call->reply, 0);
    else
        resp_integer(call->reply,
                     (int64_t)((key.head.expiry_ms - since_ms + unit_ms / 2) / unit_ms));
}

void data_cmd_ttl(struct data_call *call)
{
    reply_expiry(call, call->txn->state.time_ms, 1000);
}

void data_cmd_pttl(struct data_call *call)
{
    reply_expiry(call, call->txn->state.time_ms, 1);
}

void data_cmd_expiretime(struct data_call *call)
{
    reply_expiry(call, 0, 1000);
}

void data_cmd_pexpiretime(struct data_call *call)
{
    reply_expiry(call, 0, 1);
}

void data_cmd_persist(struct data_call *call)
{
    struct data_key key;

    bool applies = data_key_lookup(call->txn, call->argv[1], &key) && key.head.expiry_ms != 0;

    if (applies) {
        key.head.expiry_ms = 0;
        data_key_save(call->txn, &key);
        data_key_notify(call->txn, 'g', "persist", key.name);
    } else {
        data_key_note_removal(call->txn, &key);
    }
    resp_integer(call->reply, applies);
}

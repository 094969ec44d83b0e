/* Commands that get and set strings. Pure. */
#include "core/limits.h"
#include "core/linearizable/data/data_bytes.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_event.h"
#include "core/linearizable/data/data_lease.h"
#include "core/linearizable/data/data_request.h"
#include "core/planted.h"

/* A shorter string probably replaces one that lies in the same page as its key. */
#define LONG_VALUE 1024

/* IFEQ or IFNE. */
struct comparison {
    const struct slice *value; /* NULL: none */
    bool wants_equal;
};

/* Is argument i one of the two words, with a value behind it? */
static bool parse_comparison(const struct data_call *call, uint32_t i, struct comparison *c)
{
    bool wants_equal = data_call_is(call->argv[i], "ifeq");

    if (i + 1 == call->argc || !(wants_equal || data_call_is(call->argv[i], "ifne")))
        return false;
    *c = (struct comparison){&call->argv[i + 1], wants_equal};
    return true;
}

/* An absent key equals no value. */
static bool holds(struct data_call *call, const struct data_key *key, struct comparison c)
{
    return c.value == NULL ||
           c.wants_equal == (key->stored && data_bytes_equal(call->txn, key, *c.value));
}

struct set_options {
    bool nx, xx, get;
    struct comparison comparison;
    struct data_expiry_options expiry;
    uint32_t revision_arg, lease_arg; /* those of IFREV and LEASE, or 0 */
};

static bool parse_set_options(struct data_call *call, struct set_options *options)
{
    for (uint32_t i = 3; i < call->argc; i++) {
        struct slice word = call->argv[i];

        if (data_call_is(word, "nx") && !options->xx)
            options->nx = true;
        else if (data_call_is(word, "xx") && !options->nx)
            options->xx = true;
        else if (data_call_is(word, "get"))
            options->get = true;
        else if (i + 1 < call->argc && data_call_is(word, "ifrev"))
            options->revision_arg = ++i;
        else if (i + 1 < call->argc && data_call_is(word, "lease"))
            options->lease_arg = ++i;
        else if (options->comparison.value == NULL &&
                 parse_comparison(call, i, &options->comparison))
            i++;
        else if (!data_options_take_expiry(call->argc, call->argv, "keepttl", &i, &options->expiry))
            return data_call_error(call, DATA_SYNTAX_ERROR);
    }
    return options->comparison.value == NULL || !(options->nx || options->xx) ||
           data_call_error(call, DATA_SYNTAX_ERROR);
}

/* Reply the whole string, or null if the key holds none. */
static void reply_value(struct data_call *call, const struct data_key *key)
{
    if (key->head.type == DATA_STRING)
        data_bytes_reply(call->txn, key, 0, key->head.size, call->reply);
    else
        resp_null(call->reply);
}

static void store(struct data_call *call, struct data_key *key, struct slice value,
                  uint64_t expiry_ms, uint64_t lease)
{
    data_bytes_replace(call->txn, key, value);
    key->head.expiry_ms = expiry_ms;
    key->head.lease = lease;
    data_key_save(call->txn, key);
    data_key_notify(call->txn, '$', "set", key->name);
}

static void set_with(struct data_call *call, struct slice value, struct set_options options)
{
    const struct data_expiry_options expiry = options.expiry;
    struct data_key key;
    struct data_lease lease;
    int64_t expiry_ms = 0;
    uint64_t revision = 0;

    if ((expiry.time_arg != 0 &&
         !data_call_expiry(call, expiry.time_arg, expiry.unit, true, &expiry_ms)) ||
        (options.revision_arg != 0 && !data_call_revision(call, options.revision_arg, &revision)) ||
        (options.lease_arg != 0 && !(data_lease_admit_key(call->txn) &&
                                     data_lease_argument(call, options.lease_arg, &lease))))
        return;
    bool exists = (options.get ? data_key_read
                   : value.len >= LONG_VALUE && options.comparison.value == NULL
                       ? data_key_lookup_summary
                       : data_key_lookup)(call->txn, call->argv[1], &key);
    bool allowed = exists ? !options.nx : !options.xx;
    uint64_t lease_id = options.lease_arg != 0 ? lease.id : expiry.no_time ? key.head.lease : 0;

    if (options.revision_arg != 0 && revision != key.head.revision &&
        !COORD_BUG(GROUP_IFREV_IGNORED))
        allowed = false;
    if ((options.get || options.comparison.value != NULL) &&
        !data_call_check_type(call, &key, DATA_STRING))
        return;
    allowed = allowed && holds(call, &key, options.comparison);
    if (options.get)
        reply_value(call, &key);
    else if (allowed)
        resp_ok(call->reply);
    else
        resp_null(call->reply);
    if (allowed)
        store(call, &key, value, expiry.no_time ? key.head.expiry_ms : (uint64_t)expiry_ms,
              lease_id);
    if (allowed && expiry.time_arg != 0)
        data_key_notify(call->txn, 'g', "expire", key.name);
}

void data_cmd_set(struct data_call *call)
{
    struct set_options options = {0};

    if (parse_set_options(call, &options))
        set_with(call, call->argv[2], options);
}

void data_cmd_setex(struct data_call *call)
{
    set_with(call, call->argv[3], (struct set_options){.expiry = {.time_arg = 2, .unit = DATA_EX}});
}

void data_cmd_psetex(struct data_call *call)
{
    set_with(call, call->argv[3], (struct set_options){.expiry = {.time_arg = 2, .unit = DATA_PX}});
}

void data_cmd_getset(struct data_call *call)
{
    set_with(call, call->argv[2], (struct set_options){.get = true});
}

void data_cmd_setnx(struct data_call *call)
{
    struct data_key key;
    bool exists = data_key_lookup(call->txn, call->argv[1], &key);

    if (!exists)
        store(call, &key, call->argv[2], 0, 0);
    resp_integer(call->reply, !exists);
}

void data_cmd_get(struct data_call *call)
{
    struct data_key key;

    if (data_call_lookup(call, 1, DATA_STRING, &key))
        reply_value(call, &key);
}

void data_cmd_getdel(struct data_call *call)
{
    struct data_key key;

    data_key_read(call->txn, call->argv[1], &key);
    if (!data_call_check_type(call, &key, DATA_STRING))
        return;
    data_key_note_removal(call->txn, &key);
    reply_value(call, &key);
    if (key.stored) {
        data_key_delete(call->txn, &key);
        data_key_notify(call->txn, 'g', "del", key.name);
    }
}

static void delete_if(struct data_call *call, struct data_key *key, struct comparison c)
{
    bool deletes = key->stored && holds(call, key, c);

    if (deletes) {
        data_key_delete(call->txn, key);
        data_key_notify(call->txn, 'g', "del", key->name);
    }
    resp_integer(call->reply, deletes);
}

void data_cmd_delifeq(struct data_call *call)
{
    struct data_key key;

    if (data_call_lookup(call, 1, DATA_STRING, &key))
        delete_if(call, &key, (struct comparison){&call->argv[2], true});
}

void data_cmd_delex(struct data_call *call)
{
    struct comparison c = {0};
    struct data_key key;

    if (call->argc != 2 && call->argc != 4) {
        data_call_wrong_arity(call);
        return;
    }
    bool compares = data_key_lookup(call->txn, call->argv[1], &key) && call->argc == 4;

    if (compares && key.head.type != DATA_STRING)
        data_call_error(call, "ERR Key should be of string type if conditions are specified");
    else if (compares && !parse_comparison(call, 2, &c))
        data_call_error(call, "ERR Invalid condition. Use IFEQ or IFNE");
    else
        delete_if(call, &key, c);
}

void data_cmd_getex(struct data_call *call)
{
    struct data_expiry_options options = {0};
    struct data_key key;
    int64_t expiry_ms = 0;

    for (uint32_t i = 2; i < call->argc; i++) {
        if (!data_options_take_expiry(call->argc, call->argv, "persist", &i, &options)) {
            data_call_error(call, DATA_SYNTAX_ERROR);
            return;
        }
    }
    data_key_read(call->txn, call->argv[1], &key);
    if (!data_call_check_type(call, &key, DATA_STRING))
        return;
    bool has_time = key.stored && options.time_arg != 0;
    if (has_time && !data_call_expiry(call, options.time_arg, options.unit, true, &expiry_ms))
        return;
    reply_value(call, &key);
    if (has_time) {
        data_call_set_expiry(call, &key, expiry_ms);
    } else if (options.no_time && key.head.expiry_ms != 0) {
        key.head.expiry_ms = 0;
        data_key_save(call->txn, &key);
        data_key_notify(call->txn, 'g', "persist", key.name);
    } else if (call->argc > 2) {
        data_key_note_removal(call->txn, &key);
    }
}

/* The caller may discard these replies and read again, which would announce a miss twice. */
static void reply_as_gets(struct data_call *call)
{
    uint64_t room = (uint64_t)(call->argc - 1) * DATA_REQUEST_GET_BYTES;
    bool declines = call->txn->state.config.events & data_event_bit('m');
    struct data_key key;

    for (uint32_t i = 1; i < call->argc && call->txn->error == 0; i++) {
        if (!declines && !data_call_lookup(call, i, DATA_STRING, &key))
            continue;
        declines = declines || key.head.size > room;
        if (declines) {
            resp_integer(call->reply, 0);
        } else {
            room -= key.head.size;
            reply_value(call, &key);
        }
    }
}

void data_cmd_mget(struct data_call *call)
{
    struct data_key key;

    resp_array(call->reply, call->argc - 1);
    if (call->txn->as_gets) {
        reply_as_gets(call);
        return;
    }
    DATA_FOR_ELEMENTS (i, call, 1, 1) {
        data_key_read(call->txn, call->argv[i], &key);
        reply_value(call, &key);
    }
}

static void store_pairs(struct data_call *call)
{
    struct data_key key;

    DATA_FOR_ELEMENTS (i, call, 1, 2) {
        data_key_lookup(call->txn, call->argv[i], &key);
        store(call, &key, call->argv[i + 1], 0, 0);
    }
}

static bool has_pairs(struct data_call *call)
{
    return call->argc % 2 == 1 || data_call_wrong_arity(call);
}

void data_cmd_mset(struct data_call *call)
{
    if (!has_pairs(call))
        return;
    store_pairs(call);
    resp_ok(call->reply);
}

void data_cmd_msetnx(struct data_call *call)
{
    struct data_key key;
    bool exists = false;

    if (!has_pairs(call))
        return;
    for (uint32_t i = 1; i < call->argc && !exists; i += 2)
        exists = data_key_lookup(call->txn, call->argv[i], &key);
    if (!exists)
        store_pairs(call);
    resp_integer(call->reply, !exists);
}

void data_cmd_strlen(struct data_call *call)
{
    struct data_key key;

    data_key_read_summary(call->txn, call->argv[1], &key);
    if (data_call_check_type(call, &key, DATA_STRING))
        resp_integer(call->reply, (int64_t)key.head.size);
}

void data_cmd_getrange(struct data_call *call)
{
    struct data_key key;
    int64_t start, end;

    if (!data_call_integer(call, 2, &start) || !data_call_integer(call, 3, &end) ||
        !data_call_lookup(call, 1, DATA_STRING, &key))
        return;
    if ((start < 0 && end < start) || !data_call_clamp_range((int64_t)key.head.size, &start, &end))
        resp_text(call->reply, "");
    else
        data_bytes_reply(call->txn, &key, (size_t)start, (size_t)(end - start + 1), call->reply);
}

/* Write a range and reply the new length. The event has the command's name. */
static void write_range(struct data_call *call, struct data_key *key, uint64_t offset,
                        struct slice bytes)
{
    if (offset + bytes.len > data_txn_string_limit(call->txn)) {
        (data_txn_allows_large(call->txn) ? data_call_error : data_call_limit)(
            call, "ERR string exceeds maximum allowed size (proto-max-bulk-len)");
        return;
    }
    data_bytes_write(call->txn, key, offset, bytes);
    data_key_save(call->txn, key);
    data_key_notify(call->txn, '$', call->command->name, key->name);
    resp_integer(call->reply, (int64_t)key->head.size);
}

void data_cmd_append(struct data_call *call)
{
    struct data_key key;

    if (data_call_lookup(call, 1, DATA_STRING, &key))
        write_range(call, &key, key.head.size, call->argv[2]);
}

void data_cmd_setrange(struct data_call *call)
{
    struct data_key key;
    int64_t offset;

    if (!data_call_integer(call, 2, &offset))
        return;
    if (offset < 0) {
        data_call_error(call, "ERR offset is out of range");
        return;
    }
    if (!data_call_lookup(call, 1, DATA_STRING, &key))
        return;
    if (call->argv[3].len == 0)
        resp_integer(call->reply, (int64_t)key.head.size);
    else
        write_range(call, &key, (uint64_t)offset, call->argv[3]);
}

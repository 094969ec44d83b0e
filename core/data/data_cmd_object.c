/* Commands on how a value is stored, and on its serialized form: OBJECT, MEMORY USAGE, DUMP and RESTORE.
 * Pure. */
#include "base/err.h"
#include "core/data/data_bytes.h"
#include "core/data/data_call.h"
#include "core/data/rdb_string.h"

/* An estimate of a row's bytes besides its payload: the row key, a head's fields, the checksum and LMDB's
 * node header. */
#define ROW_OVERHEAD 48

/* The longest integer, "-9223372036854775808". */
#define INTEGER_BYTES 20

struct restore_options {
    bool replace, absolute;
};

void data_cmd_object(struct data_call *call)
{
    struct slice subcommand = call->argv[1];
    struct data_key key;

    if (!data_key_lookup(call->txn, call->argv[2], &key)) {
        resp_null(call->reply);
    } else if (data_call_is(subcommand, "refcount")) {
        resp_integer(call->reply, 1);
    } else if (data_call_is(subcommand, "freq")) {
        data_call_error(call, RDB_NO_FREQUENCY);
    } else if (data_call_is(subcommand, "idletime")) {
        data_call_error(call, RDB_NO_IDLE_TIME);
    } else if (!data_call_is(subcommand, "encoding")) {
        data_call_error(call, DATA_SYNTAX_ERROR);
    } else if (data_call_check_type(call, &key, DATA_STRING)) {
        size_t len = key.head.size <= INTEGER_BYTES ? key.head.size : 0;

        resp_text(call->reply,
                  rdb_string_encoding(key.head.size, data_bytes_view(call->txn, &key, 0, len)));
    }
}

static bool parse_samples(struct data_call *call)
{
    int64_t samples;

    for (uint32_t i = 3; i < call->argc; i += 2) {
        if (!data_call_is(call->argv[i], "samples") || i + 1 == call->argc)
            return data_call_error(call, DATA_SYNTAX_ERROR);
        if (!data_call_integer(call, i + 1, &samples))
            return false;
        if (samples < 0)
            return data_call_error(call, DATA_SYNTAX_ERROR);
    }
    return data_call_is(call->argv[1], "usage") || data_call_error(call, DATA_SYNTAX_ERROR);
}

void data_cmd_memory(struct data_call *call)
{
    struct data_key key;

    if (!parse_samples(call) || !data_call_lookup(call, 2, DATA_STRING, &key))
        return;
    if (!key.stored) {
        resp_null(call->reply);
        return;
    }
    uint64_t chunks = key.head.generation != 0 ? (key.head.size + DATA_CHUNK - 1) / DATA_CHUNK : 0;
    uint64_t rows = 1 + chunks + (key.head.expiry_ms != 0);

    resp_integer(call->reply, (int64_t)(key.name.len + key.head.size + rows * ROW_OVERHEAD));
}

void data_cmd_dump(struct data_call *call)
{
    struct buf payload = {0};
    struct data_key key;

    if (!data_call_lookup(call, 1, DATA_STRING, &key))
        return;
    if (!key.stored)
        resp_null(call->reply);
    else if (rdb_string_write(&payload, data_bytes_view(call->txn, &key, 0, key.head.size)) == 0)
        resp_bulk(call->reply, slice_of(buf_head(&payload), buf_len(&payload)));
    else
        data_txn_fail(call->txn, -ERR_NOMEM);
    buf_free(&payload);
}

/* IDLETIME and FREQ exclude each other. They are checked, and have no effect. */
static bool parse_restore_options(struct data_call *call, struct restore_options *options)
{
    bool has_idle = false, has_freq = false;
    int64_t n;

    for (uint32_t i = 4; i < call->argc; i++) {
        struct slice word = call->argv[i];
        bool more = i + 1 < call->argc;

        if (data_call_is(word, "replace")) {
            options->replace = true;
        } else if (data_call_is(word, "absttl")) {
            options->absolute = true;
        } else if (more && !has_freq && data_call_is(word, "idletime")) {
            has_idle = true;
            if (!data_call_integer(call, ++i, &n))
                return false;
            if (n < 0)
                return data_call_error(call, "ERR Invalid IDLETIME value, must be >= 0");
        } else if (more && !has_idle && data_call_is(word, "freq")) {
            has_freq = true;
            if (!data_call_integer(call, ++i, &n))
                return false;
            if (n < 0 || n > UINT8_MAX)
                return data_call_error(call, "ERR Invalid FREQ value, must be >= 0 and <= 255");
        } else {
            return data_call_error(call, DATA_SYNTAX_ERROR);
        }
    }
    return true;
}

/* *expiry_ms stays 0 for a TTL of 0. */
static bool parse_ttl(struct data_call *call, bool absolute, int64_t *expiry_ms)
{
    int64_t ttl;

    if (!data_call_integer(call, 2, &ttl))
        return false;
    if (ttl < 0)
        return data_call_error(call, "ERR Invalid TTL value, must be >= 0");
    return ttl == 0 || data_call_expiry(call, 2, absolute ? DATA_PXAT : DATA_PX, true, expiry_ms);
}

static void restore_string(struct data_call *call, struct data_key *key, struct slice value,
                           int64_t expiry_ms)
{
    if (expiry_ms == 0 || expiry_ms > (int64_t)call->txn->state.time_ms) {
        data_bytes_replace(call->txn, key, value);
        key->head.expiry_ms = (uint64_t)expiry_ms;
        data_key_save(call->txn, key);
    } else if (key->stored) {
        data_key_delete(call->txn, key);
    }
    resp_ok(call->reply);
}

void data_cmd_restore(struct data_call *call)
{
    struct restore_options options = {0};
    struct buf value = {0};
    struct data_key key;
    int64_t expiry_ms = 0;

    if (!parse_restore_options(call, &options))
        return;
    if (data_key_lookup(call->txn, call->argv[1], &key) && !options.replace) {
        data_call_error(call, "BUSYKEY Target key name already exists.");
        return;
    }
    if (!parse_ttl(call, options.absolute, &expiry_ms))
        return;
    if (!rdb_string_intact(call->argv[3])) {
        data_call_error(call, "ERR DUMP payload version or checksum are wrong");
        return;
    }
    int rc = rdb_string_read(call->argv[3], &value);
    if (rc == -ERR_NOMEM)
        data_txn_fail(call->txn, rc);
    else if (rc == -ERR_VERSION)
        data_call_error(call, "ERR RESTORE takes strings only");
    else if (rc != 0)
        data_call_error(call, "ERR Bad data format");
    else if (data_txn_charge(call->txn,
                             buf_len(&value))) /* a small payload can unpack to megabytes */
        restore_string(call, &key, slice_of(buf_head(&value), buf_len(&value)), expiry_ms);
    buf_free(&value);
}

/* Commands on how a value is stored, and on its serialized form: OBJECT, MEMORY USAGE, DUMP and RESTORE.
 * Pure. */
#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/collection/collection_call.h"
#include "core/linearizable/collection/hash_expiry.h"
#include "core/linearizable/collection/rdb_collection.h"
#include "core/linearizable/data/data_bytes.h"
#include "core/linearizable/data/data_evict.h"
#include "core/linearizable/data/rdb_string.h"
#include "core/linearizable/stream/rdb_stream.h"
#include "core/linearizable/value/data_value.h"

/* An estimate of a row's bytes besides its payload: the row key, a head's fields, the checksum and LMDB's
 * node header. */
#define ROW_OVERHEAD 48

/* MEMORY USAGE extrapolates from this many items, whatever SAMPLES says. */
#define USAGE_SAMPLES 16

/* Would Redis keep these items in an intset or a listpack? */
static bool is_compact(struct collection *c, uint64_t most)
{
    bool compact = collection_size(c) <= most;
    int64_t number;

    for (uint64_t rank = 0; compact && rank < collection_size(c); rank++) {
        struct item item = collection_at(c, rank);

        compact = c->key.head.type == DATA_SET ? number_parse_int64(item.member, &number)
                                               : item.member.len <= COLLECTION_LISTPACK_BYTES &&
                                                     item.value.len <= COLLECTION_LISTPACK_BYTES;
    }
    return compact;
}

/* The encoding that Redis 7.0 would choose for a new key with this value. */
static const char *encoding_of(struct collection *c)
{
    uint64_t size = c->key.head.size;

    switch (c->key.head.type) {
    case DATA_LIST:
        return "quicklist";
    case DATA_STREAM:
        return "stream";
    case DATA_SET:
        return is_compact(c, ITEM_SORTED_INTEGERS) ? "intset" : "hashtable";
    case DATA_ZSET:
        return is_compact(c, COLLECTION_LISTPACK_MEMBERS) ? "listpack" : "skiplist";
    case DATA_HASH:
        return !collection_has_expiries(c) && is_compact(c, COLLECTION_LISTPACK_FIELDS)
                   ? "listpack"
                   : "hashtable";
    case DATA_NONE:
    case DATA_STRING:
        break;
    }
    return rdb_string_encoding(
        size, data_bytes_view(c->txn, &c->key, 0, size <= NUMBER_INT64_SIZE ? size : 0));
}

void data_cmd_object(struct data_call *call)
{
    struct slice subcommand = call->argv[1];
    uint64_t policy = call->txn->state.config.policy;
    struct collection c;

    call->txn->inspects = true;
    collection_read_any(call->txn, call->argv[2], &c);
    if (!c.key.stored)
        resp_null(call->reply);
    else if (data_call_is(subcommand, "refcount"))
        resp_integer(call->reply, 1);
    else if (data_call_is(subcommand, "freq") && data_evict_uses_frequency(policy))
        resp_integer(call->reply, data_evict_use_of(call->txn, c.key.id).frequency);
    else if (data_call_is(subcommand, "idletime") && data_evict_uses_recency(policy))
        resp_integer(call->reply, (int64_t)(data_evict_use_of(call->txn, c.key.id).idle_ms / 1000));
    else if (data_call_is(subcommand, "freq"))
        data_call_error(call, RDB_NO_FREQUENCY);
    else if (data_call_is(subcommand, "idletime"))
        (call->txn->in_script ? data_call_unsupported : data_call_error)(call, RDB_NO_IDLE_TIME);
    else if (data_call_is(subcommand, "encoding"))
        resp_text(call->reply, encoding_of(&c));
    else
        data_call_error(call, DATA_SYNTAX_ERROR);
}

static bool parse_samples(struct data_call *call)
{
    return data_call_accept(call, data_options_memory_usage(call->argc, call->argv)) &&
           (data_call_is(call->argv[1], "usage") || data_call_error(call, DATA_SYNTAX_ERROR));
}

/* An estimate of the bytes in a collection's element rows. */
static uint64_t collection_bytes(struct collection *c)
{
    uint64_t size = c->key.head.size, sampled = 0, count = 0;
    enum data_type type = c->key.head.type;

    c->omits_values = true;
    collection_expect(c, 0, size < USAGE_SAMPLES ? size : USAGE_SAMPLES, false);
    do {
        struct item item = collection_at(c, count);

        sampled += item.member.len + item.value.len + (type == DATA_ZSET ? sizeof item.score : 0);
    } while (++count < size && count < USAGE_SAMPLES);
    bool is_paged = c->key.head.generation != 0 && c->layout.first_paged != 0;
    uint64_t overhead = is_paged ? ROW_OVERHEAD / 4 : ROW_OVERHEAD;

    return size * (sampled / count + (type == DATA_LIST ? overhead : 2 * overhead));
}

/* An estimate of the bytes in the entries of a stream. */
static uint64_t stream_bytes(struct data_txn *txn, const struct data_key *key)
{
    uint64_t sampled = 0, count = 0;
    struct stream s = {.key = *key};

    if (!stream_open_head(txn, &s))
        return 0;
    for (; count < stream_length(&s) && count < USAGE_SAMPLES; count++)
        sampled += stream_entry_bytes(&s, count);
    return count > 0 ? stream_length(&s) * (sampled / count + ROW_OVERHEAD) : 0;
}

static uint64_t element_bytes(struct collection *c)
{
    uint64_t size = c->key.head.size;

    switch (c->key.head.type) {
    case DATA_STRING:
        return c->key.head.generation != 0
                   ? size + (size + DATA_CHUNK - 1) / DATA_CHUNK * ROW_OVERHEAD
                   : 0;
    case DATA_COLLECTIONS:
        return c->key.head.generation != 0 || c->key.lent != NULL ? collection_bytes(c) : 0;
    case DATA_STREAM:
        return stream_bytes(c->txn, &c->key);
    case DATA_NONE:
        break;
    }
    return 0;
}

void data_cmd_memory(struct data_call *call)
{
    struct collection c;

    if (!parse_samples(call))
        return;
    call->txn->inspects = true;
    collection_open_any(call->txn, call->argv[2], &c);
    if (!c.key.stored) {
        resp_null(call->reply);
        return;
    }
    uint64_t rows = 1u + (c.key.head.expiry_ms != 0) + collection_has_expiries(&c);
    uint64_t bytes = c.key.name.len + c.key.inline_len + rows * ROW_OVERHEAD;

    resp_integer(call->reply, (int64_t)(bytes + element_bytes(&c)));
}

static void reply_payload(struct data_call *call, struct buf *payload)
{
    uint8_t *to = resp_bulk_space(call->reply, buf_len(payload));

    for (size_t len; to != NULL && buf_len(payload) > 0; to += len) {
        len = buf_len(payload) < DATA_CHUNK ? buf_len(payload) : DATA_CHUNK;
        memcpy(to, buf_head(payload), len);
        buf_consume(payload, len);
        data_txn_pause_after(call->txn, len);
    }
}

void data_cmd_dump(struct data_call *call)
{
    struct buf payload = {0};
    struct collection c;
    struct stream s;
    int rc = 0;

    collection_read_any(call->txn, call->argv[1], &c);
    if (!c.key.stored) {
        resp_null(call->reply);
        return;
    }
    switch (c.key.head.type) {
    case DATA_NONE:
        break;
    case DATA_STRING:
        rc = rdb_string_write(call->txn, &c.key, &payload);
        break;
    case DATA_COLLECTIONS:
        rc = rdb_collection_write(&payload, &c);
        break;
    case DATA_STREAM:
        s.key = c.key;
        if (stream_open_head(call->txn, &s))
            rdb_stream_write(&payload, &s);
    }
    if (rc == 0 && data_admit(call->txn, buf_len(&payload)))
        reply_payload(call, &payload);
    else
        data_txn_fail(call->txn, -ERR_NOMEM);
    buf_free(&payload);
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

/* A payload after parsing. That of a stream is only checked. */
struct value {
    enum data_type type;
    struct buf string;
    struct item_batch items;
    bool has_expiries;
};

static void drop_expired_fields(const struct data_txn *txn, struct value *value)
{
    struct item_batch *fields = &value->items;
    size_t kept = 0;

    for (size_t i = 0; i < fields->len; i++) {
        value->has_expiries |= fields->items[i].expiry_ms != 0;
        if (!data_key_is_expired(txn, fields->items[i].expiry_ms))
            fields->items[kept++] = fields->items[i];
    }
    fields->len = kept;
}

static int parse_payload(struct data_txn *txn, struct slice payload, struct value *value)
{
    int rc = rdb_string_read(payload, data_txn_string_limit(txn), &value->string);

    value->type = DATA_STRING;
    /* A small payload can unpack to megabytes. */
    data_txn_hold(txn, buf_len(&value->string));
    if (rc == -ERR_VERSION)
        rc = rdb_collection_read(txn, payload, &value->type, &value->items);
    if (rc == 0 && value->type == DATA_HASH)
        drop_expired_fields(txn, value);
    if (rc != -ERR_VERSION)
        return rc;
    value->type = DATA_STREAM;
    return rdb_stream_check(txn, payload);
}

static void restore_value(struct data_call *call, struct data_key *key, const struct value *value,
                          int64_t expiry_ms)
{
    struct data_txn *txn = call->txn;
    struct collection c;
    struct stream s;

    data_key_note_removal(txn, key);
    if ((expiry_ms != 0 && expiry_ms <= (int64_t)data_key_expiry_time(txn)) ||
        (value->has_expiries && value->items.len == 0)) {
        if (key->stored) {
            data_key_delete(txn, key);
            data_key_notify(txn, 'g', "del", key->name);
        }
        return;
    }
    if (key->stored) {
        data_key_delete(txn, key);
        data_key_lookup(txn, call->argv[1], key);
    }
    switch (value->type) {
    case DATA_NONE:
        UNREACHABLE();
    case DATA_STREAM:
        if (!stream_open(call, 1, &s))
            return;
        stream_create(&s);
        rdb_stream_load(&s, call->argv[3]);
        s.key.head.expiry_ms = (uint64_t)expiry_ms;
        data_change_defer(&s.key);
        stream_save(&s);
        data_change_value(txn, key->name, false);
        break;
    case DATA_STRING:
        data_bytes_replace(txn, key, buf_slice(&value->string));
        key->head.expiry_ms = (uint64_t)expiry_ms;
        data_key_save(txn, key);
        break;
    case DATA_COLLECTIONS:
        collection_create(txn, key->name, value->type, &c);
        if (value->has_expiries) {
            for (size_t i = 0; i < value->items.len && collection_ok(&c); i++)
                collection_put(&c, value->items.items[i]);
        } else {
            collection_append(&c, &value->items);
        }
        c.key.head.expiry_ms = (uint64_t)expiry_ms;
        collection_save(&c, NULL);
    }
    data_key_notify(txn, 'g', "restore", key->name);
}

void data_cmd_restore(struct data_call *call)
{
    struct data_restore_options options;
    struct value value = {0};
    struct data_key key;
    int64_t expiry_ms = 0;

    if (!data_call_accept(call, data_options_restore(call->argc, call->argv, &options)))
        return;
    if (data_key_lookup(call->txn, call->argv[1], &key) && !options.replace) {
        data_call_error(call, "BUSYKEY Target key name already exists.");
        return;
    }
    if (!parse_ttl(call, options.absolute, &expiry_ms))
        return;
    if (!rdb_string_intact(call->txn, call->argv[3])) {
        data_call_error(call, "ERR DUMP payload version or checksum are wrong");
        return;
    }
    int rc = parse_payload(call->txn, call->argv[3], &value);
    if (rc == -ERR_NOMEM) {
        data_txn_fail(call->txn, rc);
    } else if (rc == -ERR_VERSION) {
        data_call_unsupported(call, "ERR Bad data format: RESTORE takes the types of Redis 7.4 and "
                                    "Valkey 9, without modules");
    } else if (rc == -ERR_LIMIT && value.type != DATA_STRING) {
        data_call_limit(call, data_txn_size_error(data_txn_element_limit(call->txn)));
    } else if (rc != 0) {
        data_call_error(call, "ERR Bad data format");
    } else if (!value.has_expiries || data_call_accept(call, hash_expiry_refusal(call->txn))) {
        restore_value(call, &key, &value, expiry_ms);
        resp_ok(call->reply);
    }
    buf_free(&value.string);
    item_batch_free(&value.items);
}

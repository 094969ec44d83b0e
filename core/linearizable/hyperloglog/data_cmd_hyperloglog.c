/* PFADD, PFCOUNT, PFMERGE, PFDEBUG and PFSELFTEST. A HyperLogLog is a string, and a change logs only the
 * chunks of it that differ. Pure. */
#include "core/linearizable/data/data_bytes.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/hyperloglog/hyperloglog.h"

/* What PFSELFTEST counts as bytes read. */
#define SELF_TEST_COST (8u << 20)

/* More elements than these touch most chunks of a dense string. */
#define FEW_ELEMENTS 16

struct counter {
    struct data_key key;
    struct hyperloglog h;
};

/* Read the header. An absent key is an empty HyperLogLog. */
static bool open_header(struct data_call *call, uint32_t i, struct counter *c)
{
    if (!data_call_lookup(call, i, DATA_STRING, &c->key))
        return false;
    c->h.sparse_max = data_txn_settings(call->txn).sparse_bytes;
    if (!c->key.stored) {
        hyperloglog_init(&c->h);
        return true;
    }
    c->h.len = c->key.head.size;
    data_bytes_read(call->txn, &c->key, 0, HYPERLOGLOG_HEADER, c->h.bytes);
    return hyperloglog_has_header(&c->h) ||
           data_call_error(call, "WRONGTYPE Key is not a valid HyperLogLog string value.");
}

static bool read_registers(struct data_call *call, struct counter *c)
{
    if (c->key.stored && c->h.len <= HYPERLOGLOG_MAX)
        data_bytes_read(call->txn, &c->key, 0, c->h.len, c->h.bytes);
    /* A short sparse string stands for all registers. */
    return data_txn_charge(call->txn,
                           hyperloglog_is_dense(&c->h) ? 0 : HYPERLOGLOG_REGISTERS / 8) &&
           (hyperloglog_decode(&c->h) ||
            data_call_error(call, "INVALIDOBJ Corrupted HLL object detected"));
}

static bool open_counter(struct data_call *call, uint32_t i, struct counter *c)
{
    return open_header(call, i, c) && read_registers(call, c);
}

static void save(struct data_txn *txn, struct counter *c)
{
    size_t len = c->h.len;
    bool same_len = len == c->key.head.size;

    if (!same_len)
        data_bytes_replace(txn, &c->key, slice_of(c->h.bytes, len));
    for (size_t at = 0; same_len && at < len; at += DATA_CHUNK) {
        struct slice chunk =
            slice_of(c->h.bytes + at, len - at < DATA_CHUNK ? len - at : DATA_CHUNK);

        if (!slice_equal(chunk, data_bytes_view(txn, &c->key, at, chunk.len)))
            data_bytes_write(txn, &c->key, at, chunk);
    }
    data_key_save(txn, &c->key);
}

static void save_addition(struct data_txn *txn, struct counter *c)
{
    hyperloglog_mark_stale(&c->h);
    save(txn, c);
    data_key_notify(txn, '$', "pfadd", c->key.name);
}

/* Access only the elements' registers of a dense string. Returns whether one has changed. */
static bool add_in_place(struct data_call *call, struct counter *c)
{
    bool changed = false;

    for (uint32_t i = 2; i < call->argc && data_call_pause_for(call, i); i++) {
        size_t at = hyperloglog_quad_of(call->argv[i]);

        data_bytes_read(call->txn, &c->key, at, HYPERLOGLOG_QUAD, c->h.bytes + at);
        if (!hyperloglog_add(&c->h, call->argv[i]))
            continue;
        data_bytes_write(call->txn, &c->key, at, slice_of(c->h.bytes + at, HYPERLOGLOG_QUAD));
        changed = true;
    }
    if (!changed)
        return false;
    if (hyperloglog_cached_count(&c->h, &(uint64_t){0})) {
        hyperloglog_mark_stale(&c->h);
        data_bytes_write(call->txn, &c->key, 0, slice_of(c->h.bytes, HYPERLOGLOG_HEADER));
    }
    data_key_save(call->txn, &c->key);
    data_key_notify(call->txn, '$', "pfadd", c->key.name);
    return true;
}

void data_cmd_pfadd(struct data_call *call)
{
    struct counter c;

    if (!open_header(call, 1, &c))
        return;
    if (hyperloglog_is_dense(&c.h) && call->argc - 2 <= FEW_ELEMENTS) {
        resp_integer(call->reply, add_in_place(call, &c));
        return;
    }
    if (!read_registers(call, &c))
        return;
    bool changed = !c.key.stored;
    for (uint32_t i = 2; i < call->argc && data_call_pause_for(call, i); i++)
        changed |= hyperloglog_add(&c.h, call->argv[i]);
    if (changed)
        save_addition(call->txn, &c);
    resp_integer(call->reply, changed);
}

static void merge_counter(struct data_txn *txn, struct counter *c,
                          uint8_t registers[HYPERLOGLOG_REGISTERS])
{
    if (c->key.stored && data_txn_charge(txn, HYPERLOGLOG_REGISTERS))
        hyperloglog_merge_into(&c->h, registers);
}

/* The union of all keys of the command. `c` is working memory. */
static bool merge_keys(struct data_call *call, struct counter *c,
                       uint8_t registers[HYPERLOGLOG_REGISTERS], bool *any_dense)
{
    DATA_FOR_ELEMENTS (i, call, 1, 1) {
        if (!open_counter(call, i, c))
            return false;
        data_call_note_read(call, &c->key);
        merge_counter(call->txn, c, registers);
        *any_dense |= hyperloglog_is_dense(&c->h);
    }
    return true;
}

/* As in Redis, counting a single key stores the count in its header. */
void data_cmd_pfcount(struct data_call *call)
{
    uint8_t registers[HYPERLOGLOG_REGISTERS];
    bool single = call->argc == 2, any_dense = false;
    struct counter c;
    uint64_t count;

    if (!single)
        memset(registers, 0, sizeof registers);
    if (single ? !open_header(call, 1, &c) : !merge_keys(call, &c, registers, &any_dense))
        return;
    if (!single) {
        count = hyperloglog_estimate(registers);
    } else if (!hyperloglog_cached_count(&c.h, &count)) {
        if (!read_registers(call, &c))
            return;
        memset(registers, 0, sizeof registers);
        merge_counter(call->txn, &c, registers);
        count = hyperloglog_estimate(registers);
        hyperloglog_cache_count(&c.h, count);
        data_bytes_write(call->txn, &c.key, 0, slice_of(c.h.bytes, HYPERLOGLOG_HEADER));
        data_key_save(call->txn, &c.key);
    }
    resp_integer(call->reply, (int64_t)count);
}

void data_cmd_pfmerge(struct data_call *call)
{
    uint8_t registers[HYPERLOGLOG_REGISTERS] = {0};
    bool any_dense = false;
    struct counter c;

    if (!merge_keys(call, &c, registers, &any_dense) || !open_counter(call, 1, &c))
        return;
    if (any_dense)
        hyperloglog_assign_dense(&c.h, registers); /* they include its own */
    for (uint32_t i = 0; !any_dense && i < HYPERLOGLOG_REGISTERS; i++) {
        /* Each change of a sparse string scans it. */
        if (hyperloglog_raise(&c.h, i, registers[i]) && !hyperloglog_is_dense(&c.h) &&
            data_txn_pause(call->txn))
            data_txn_charge(call->txn, c.h.len);
    }
    save_addition(call->txn, &c);
    resp_ok(call->reply);
}

/* PFDEBUG. */

static void reply_runs(struct resp_out *reply, const struct hyperloglog *h)
{
    struct resp_out text;

    resp_init(&text);
    for (size_t at = HYPERLOGLOG_HEADER; at < h->len; at += hyperloglog_run_at(h, at).size) {
        struct hyperloglog_run run = hyperloglog_run_at(h, at);
        const char *space = at > HYPERLOGLOG_HEADER ? " " : "";

        if (run.value != 0)
            resp_printf(&text, "%sv:%u,%u", space, run.value, run.count);
        else
            resp_printf(&text, "%s%c:%u", space, run.size == 1 ? 'z' : 'Z', run.count);
    }
    resp_bulk(reply, resp_head(&text));
    reply->failed |= text.failed;
    resp_free(&text);
}

/* Returns whether it was sparse. */
static bool convert(struct data_txn *txn, struct counter *c)
{
    if (hyperloglog_is_dense(&c->h))
        return false;
    hyperloglog_make_dense(&c->h);
    save(txn, c);
    return true;
}

void data_cmd_pfdebug(struct data_call *call)
{
    struct slice word = call->argv[1];
    struct counter c;

    if (!open_counter(call, 2, &c))
        return;
    if (!c.key.stored) {
        data_call_error(call, "ERR The specified key does not exist");
    } else if (data_call_is(word, "encoding")) {
        resp_simple(call->reply, hyperloglog_is_dense(&c.h) ? "dense" : "sparse");
    } else if (data_call_is(word, "todense")) {
        resp_integer(call->reply, convert(call->txn, &c));
    } else if (data_call_is(word, "getreg")) {
        convert(call->txn, &c);
        resp_array(call->reply, HYPERLOGLOG_REGISTERS);
        for (uint32_t i = 0; i < HYPERLOGLOG_REGISTERS; i++)
            resp_integer(call->reply, hyperloglog_get(&c.h, i));
    } else if (!data_call_is(word, "decode")) {
        resp_errorf(call->reply, "ERR Unknown PFDEBUG subcommand '%.*s'", (int)word.len,
                    word.len > 0 ? (const char *)word.data : "");
    } else if (hyperloglog_is_dense(&c.h)) {
        data_call_error(call, "ERR HLL encoding is not sparse");
    } else {
        reply_runs(call->reply, &c.h);
    }
}

void data_cmd_pfselftest(struct data_call *call)
{
    const char *fault = data_txn_charge(call->txn, SELF_TEST_COST) ? hyperloglog_self_test() : NULL;

    if (fault != NULL)
        resp_errorf(call->reply, "ERR the self-test of HyperLogLog failed: %s", fault);
    else
        resp_ok(call->reply);
}

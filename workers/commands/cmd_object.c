/* Commands about how a value is kept, and its copies outside: OBJECT, MEMORY, DUMP, RESTORE. Runs in
 * workers. */
#include "workers/commands/cmd.h"

#include "base/err.h"
#include "core/linearizable/data/rdb_string.h"
#include "workers/available/handlers/cmd_mergeable.h"
#include "workers/available/handlers/expiry.h"
#include "workers/available/order/call_key.h"
#include "workers/linearizable/database/database.h"

#include <malloc.h>

/* Of one key, beside its encoded object: rows, index of expiry, leaves. */
#define ROW_BYTES 96

/* The winner, or a null reply or an error; false: replied. */
static bool found(struct pending *p, const struct coord_reply *answer, struct resp_out *out,
                  bool counts, struct sibling *winner)
{
    struct coord_reply error = *answer;
    bool there = (counts ? call_read : call_winner)(p, answer, winner, &error.status);

    if (error.status != 0)
        call_status(p, &error, out);
    else if (!there)
        resp_null(out);
    return there;
}

/* --- OBJECT --- */

/* p->arg[0]: what to reply if the key is there; negative: the text of an error. */
static void answer_known(struct pending *p, uint32_t part, const struct coord_reply *answer,
                         struct resp_out *out)
{
    struct sibling winner;

    (void)part;
    if (!found(p, answer, out, true, &winner))
        return;
    if (p->arg[0] >= 0) {
        resp_integer(out, p->arg[0]);
        return;
    }
    call_fail(p, out, "%s", p->arg[0] == -1 ? RDB_NO_FREQUENCY : RDB_NO_IDLE_TIME);
}

static enum call_result ask_key(struct call *call, uint32_t i, uint32_t flags,
                                pending_answer_fn *answer, int64_t arg)
{
    struct msg_GET get = {.key = call->argv[i], .flags = flags};

    return call_key_ok(call, get.key) ? call_get(call, &get, answer, arg, 0) : CALL_DONE;
}

enum call_result cmd_object_encoding(struct call *call)
{
    return cmd_mergeable_read(call);
}

enum call_result cmd_object_freq(struct call *call)
{
    return ask_key(call, 2, GET_SUMMARY, answer_known, -1);
}

enum call_result cmd_object_idletime(struct call *call)
{
    return ask_key(call, 2, GET_SUMMARY, answer_known, -2);
}

enum call_result cmd_object_refcount(struct call *call)
{
    return ask_key(call, 2, GET_SUMMARY, answer_known, 1);
}

/* --- MEMORY --- */

static void finish_usage(struct pending *p, struct resp_out *out)
{
    struct coord_reply answer = {.object = buf_slice(&p->parts.buf)};
    struct sibling winner;

    if (found(p, p->failed ? &p->error : &answer, out, false, &winner))
        resp_integer(out, (int64_t)(answer.object.len + ROW_BYTES));
    resp_clear(&p->parts);
}

enum call_result cmd_memory_usage(struct call *call)
{
    const char *error = data_options_memory_usage(call->argc, call->argv);

    return error != NULL ? call_error(call, error) : cmd_mergeable_read_with(call, finish_usage);
}

static void pair(struct resp_out *out, const char *name, uint64_t n)
{
    resp_text(out, name);
    resp_integer(out, (int64_t)n);
}

enum call_result cmd_memory_stats(struct call *call)
{
    struct worker_info info;
    struct resp_out *out = call_out(call);

    cmd_get_info(call, &info);
    resp_map(out, 10);
    pair(out, "peak.allocated", info.memory_peak_bytes);
    pair(out, "total.allocated", info.memory_bytes);
    pair(out, "startup.allocated", 0);
    pair(out, "replication.backlog", 0);
    pair(out, "clients.slaves", 0);
    pair(out, "clients.normal", info.counters[CTR_client_buffer_bytes]);
    pair(out, "aof.buffer", info.counters[CTR_store_buffer_bytes]);
    pair(out, "keys.count", info.counters[CTR_store_live_keys]);
    pair(out, "keys.bytes-per-key",
         info.counters[CTR_store_live_keys] > 0
             ? info.memory_bytes / info.counters[CTR_store_live_keys]
             : 0);
    pair(out, "dataset.bytes", info.counters[CTR_store_buffer_bytes]);
    return CALL_DONE;
}

enum call_result cmd_memory_malloc_stats(struct call *call)
{
    struct resp_out text;

    resp_init(&text);
    resp_printf(&text, "Stats not supported for the current allocator");
    resp_take_text(call_out(call), &text);
    return CALL_DONE;
}

enum call_result cmd_memory_doctor(struct call *call)
{
    struct worker_info info;
    struct resp_out text;

    cmd_get_info(call, &info);
    resp_init(&text);
    if (info.counters[CTR_store_buffer_limit] > 0 &&
        info.counters[CTR_store_buffer_bytes] > info.counters[CTR_store_buffer_limit] / 4 * 3)
        resp_printf(&text,
                    "Write buffers are nearly full (%llu of %llu bytes): the disk takes "
                    "writes more slowly than clients send them, and clients are slowed "
                    "down.\n",
                    (unsigned long long)info.counters[CTR_store_buffer_bytes],
                    (unsigned long long)info.counters[CTR_store_buffer_limit]);
    if (info.counters[CTR_client_buffer_bytes] > 256u << 20)
        resp_printf(&text,
                    "Clients hold %llu bytes of buffers: they use large requests or "
                    "replies, or do not read their replies.\n",
                    (unsigned long long)info.counters[CTR_client_buffer_bytes]);
    if (buf_len(&text.buf) == 0)
        resp_printf(&text, "No memory problems: values are on disk, and memory holds write buffers "
                           "and client buffers.\n");
    resp_take_text(call_out(call), &text);
    return CALL_DONE;
}

enum call_result cmd_memory_purge(struct call *call)
{
    malloc_trim(0);
    return cmd_ok(call);
}

/* --- DUMP and RESTORE --- */

enum call_result cmd_dump(struct call *call)
{
    return cmd_mergeable_read(call);
}

/* By the RDB type in a payload's first byte. */
static bool is_list_or_stream(struct slice payload)
{
    static const uint8_t types[] = {1, 10, 14, 18, 15, 19, 21};

    return memchr(types, payload.data[0], sizeof types) != NULL;
}

enum call_result cmd_restore(struct call *call)
{
    struct msg_PUT put = {.key = call->argv[1], .op = PUT_SET};
    struct data_restore_options options;
    const char *error = data_options_restore(call->argc, call->argv, &options);
    struct buf value;
    int64_t ttl;

    if (error != NULL)
        return call_error(call, error);
    if (!options.replace)
        return call_refusef(call,
                            "ERR RESTORE without REPLACE is not supported: in database 0 it could "
                            "succeed on both sides of a network partition; %s",
                            database_advice(call->engine));
    if (!call_int64(call, 2, &ttl))
        return call_not_integer(call);
    if (ttl < 0)
        return call_error(call, "ERR Invalid TTL value, must be >= 0");
    if (!rdb_string_intact(NULL, call->argv[3]))
        return call_error(call, "ERR DUMP payload version or checksum are wrong");
    if (ttl > 0 && !expiry_read(call, 2, options.absolute ? DATA_PXAT : DATA_PX, true, &put.expiry))
        return CALL_DONE;
    if (!call_key_ok(call, put.key))
        return CALL_DONE;
    buf_init(&value, LIMIT_VALUE + 1);
    int rc = rdb_string_read(call->argv[3], LIMIT_VALUE, &value);
    put.value = buf_slice(&value);
    enum call_result result;
    if (rc == -ERR_VERSION && is_list_or_stream(call->argv[3]))
        result = call_refusef(call,
                              "ERR RESTORE of a list or stream is not supported: database 0 is not "
                              "linearizable; %s",
                              database_advice(call->engine));
    else if (rc == -ERR_VERSION)
        result = cmd_mergeable_write(call);
    else if (rc != 0)
        result = call_error(call, "ERR Bad data format");
    else
        result = call_put(call, &put, call_ok, 0, 0);
    buf_free(&value);
    return result;
}

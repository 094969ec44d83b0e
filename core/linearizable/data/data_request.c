/* Requests to a linearizable database: their encoding and their execution. */
#include "core/linearizable/data/data_request.h"

#include "base/check.h"
#include "base/err.h"
#include "core/limits.h"
#include "core/linearizable/data/data_txn.h"

#include <stdlib.h>

#define PAUSE_ARGUMENTS 512 /* decoding this many counts as one row access */
#define FEW_ARGUMENTS   16

static int add_number(struct buf *out, uint64_t number)
{
    uint8_t bytes[VARINT_MAX];

    return buf_append(out, bytes, (size_t)(varint_store(bytes, number) - bytes));
}

int data_request_begin(struct buf *out, enum data_request_kind kind, uint8_t protocol,
                       uint32_t watches)
{
    int rc = buf_append(out, (uint8_t[]){(uint8_t)kind, protocol}, 2);

    return rc == 0 && kind == DATA_REQUEST_EXEC ? add_number(out, watches) : rc;
}

int data_request_add_watch(struct buf *out, struct slice key, const uint8_t watch[DATA_WATCH_BYTES])
{
    int rc = add_number(out, key.len);

    rc = rc != 0 ? rc : buf_append(out, key.data, key.len);
    return rc != 0 ? rc : buf_append(out, watch, DATA_WATCH_BYTES);
}

int data_request_add_command(struct buf *out, uint32_t argc, const struct slice *argv)
{
    size_t size = varint_size(argc);

    for (uint32_t i = 0; i < argc; i++)
        size += varint_size(argv[i].len) + argv[i].len;
    if (out->limit != 0 && buf_len(out) + size > out->limit)
        return -ERR_LIMIT;
    uint8_t *p = buf_reserve(out, size);
    if (p == NULL)
        return -ERR_NOMEM;
    p = varint_store(p, argc);
    for (uint32_t i = 0; i < argc; i++) {
        p = varint_store(p, argv[i].len);
        if (argv[i].len > 0)
            memcpy(p, argv[i].data, argv[i].len);
        p += argv[i].len;
    }
    buf_filled(out, size);
    return 0;
}

static bool take_number(struct slice *rest, uint64_t *number)
{
    const uint8_t *after = varint_load(rest->data, rest->data + rest->len, number);

    if (after != NULL)
        *rest = slice_of(after, rest->len - (size_t)(after - rest->data));
    return after != NULL;
}

static bool take_bytes(struct slice *rest, uint64_t len, struct slice *bytes)
{
    if (len > rest->len)
        return false;
    *bytes = slice_of(rest->data, len);
    *rest = slice_of(rest->data + len, rest->len - len);
    return true;
}

static bool take_string(struct slice *rest, struct slice *string)
{
    uint64_t len;

    return take_number(rest, &len) && take_bytes(rest, len, string);
}

static bool take_count(struct slice *rest, uint64_t *argc)
{
    return take_number(rest, argc) && *argc > 0 && *argc <= LIMIT_ARGS && *argc <= rest->len;
}

int data_request_take_command(struct slice *rest, struct buf *argv, uint32_t *argc)
{
    uint64_t count;

    buf_clear(argv);
    if (!take_count(rest, &count))
        return -ERR_FORMAT;
    for (*argc = 0; *argc < count; ++*argc) {
        struct slice argument;

        if (!take_string(rest, &argument))
            return -ERR_FORMAT;
        if (buf_append(argv, &argument, sizeof argument) != 0)
            return -ERR_NOMEM;
    }
    return 0;
}

bool data_request_fill_watches(struct buf *watches, size_t offset, uint32_t count,
                               struct slice reply)
{
    ASSERT(offset < buf_len(watches));
    struct slice rest = slice_of(buf_head(watches) + offset, buf_len(watches) - offset), key, old;

    if (reply.len != 1 + (size_t)count * DATA_WATCH_BYTES || reply.data[0] != '+')
        return false;
    for (size_t i = 0; i < count; i++) {
        if (!take_string(&rest, &key) || !take_bytes(&rest, DATA_WATCH_BYTES, &old))
            return false;
        memcpy(buf_head(watches) + (old.data - buf_head(watches)),
               reply.data + 1 + i * DATA_WATCH_BYTES, DATA_WATCH_BYTES);
    }
    return true;
}

static void run_command(struct data_txn *txn, struct slice *rest, bool may_write,
                        struct resp_out *reply, const struct data_request_extension *extension)
{
    struct slice few[FEW_ARGUMENTS];
    uint64_t argc, taken = 0;

    if (!take_count(rest, &argc)) {
        data_txn_fail(txn, -ERR_FORMAT);
        return;
    }
    struct slice *argv = argc <= FEW_ARGUMENTS ? few : malloc(argc * sizeof *argv);
    if (argv == NULL) {
        data_txn_fail(txn, -ERR_NOMEM);
        return;
    }
    while (taken < argc && take_string(rest, &argv[taken]))
        if (++taken % PAUSE_ARGUMENTS == 0)
            data_txn_pause(txn);
    const struct data_command *command =
        taken == argc ? data_command_lookup((uint32_t)argc, argv) : NULL;
    if (command != NULL && (may_write || !command->writes))
        (void)data_execute(txn, command, (uint32_t)argc, argv, reply); /* txn keeps a failure */
    else if (taken < argc || extension == NULL ||
             !extension->run(extension->arg, txn, (uint32_t)argc, argv, reply))
        data_txn_fail(txn, -ERR_FORMAT);
    if (argv != few)
        free(argv);
}

static void run_watch(struct data_txn *txn, struct slice *rest, struct resp_out *reply)
{
    uint64_t count = 0;

    if (!take_count(rest, &count))
        data_txn_fail(txn, -ERR_FORMAT);
    resp_raw(reply, "+", 1);
    for (uint64_t i = 0; i < count && txn->error == 0; i++) {
        uint8_t bytes[DATA_WATCH_BYTES];
        struct slice key;

        if (!take_string(rest, &key)) {
            data_txn_fail(txn, -ERR_FORMAT);
            return;
        }
        struct data_watch watch = data_watch_start(txn, key);
        *store_le64(bytes, watch.revision) = watch.existed;
        resp_raw(reply, bytes, sizeof bytes);
    }
}

static bool watches_hold(struct data_txn *txn, struct slice *rest)
{
    uint64_t count;
    bool valid = take_number(rest, &count), hold = true;

    for (uint64_t i = 0; valid && i < count; i++) {
        struct slice key, bytes;

        valid = take_string(rest, &key) && take_bytes(rest, DATA_WATCH_BYTES, &bytes);
        if (valid && hold) {
            struct data_watch watch = {load_le64(bytes.data), bytes.data[8] != 0};

            hold = data_watch_holds(txn, key, watch);
        }
    }
    if (!valid)
        data_txn_fail(txn, -ERR_FORMAT);
    return valid && hold;
}

/* The number of whole commands in `rest`. */
static size_t count_commands(struct slice rest)
{
    struct slice argument;
    size_t count = 0;

    for (uint64_t argc; take_count(&rest, &argc); count++)
        for (; argc > 0; argc--)
            if (!take_string(&rest, &argument))
                return count;
    return count;
}

static void run_exec(struct data_txn *txn, struct slice *rest, bool may_write,
                     struct resp_out *reply, const struct data_request_extension *extension)
{
    if (!watches_hold(txn, rest)) {
        resp_null_array(reply);
        rest->len = 0;
        return;
    }
    resp_array(reply, count_commands(*rest));
    while (rest->len > 0 && txn->error == 0) {
        run_command(txn, rest, may_write, reply, extension);
        if (resp_len(reply) > LIMIT_GROUP_REPLY)
            break;
    }
}

static int execute(const struct data_keyspace *keyspace, struct buf *effects, struct slice request,
                   bool may_write, struct resp_out *reply,
                   const struct data_request_extension *extension, struct data_wait *wait)
{
    struct data_txn txn;
    struct slice head;

    ASSERT(resp_len(reply) == 0);
    data_begin(&txn, keyspace, effects);
    bool valid = take_bytes(&request, 2, &head) && (head.data[1] == 2 || head.data[1] == 3);
    reply->protocol = valid ? head.data[1] : 2;
    txn.wait = valid && head.data[0] == DATA_REQUEST_COMMAND ? wait : NULL;
    if (valid && head.data[0] == DATA_REQUEST_COMMAND)
        run_command(&txn, &request, may_write, reply, extension);
    else if (valid && head.data[0] == DATA_REQUEST_WATCH)
        run_watch(&txn, &request, reply);
    else if (valid && head.data[0] == DATA_REQUEST_EXEC)
        run_exec(&txn, &request, may_write, reply, extension);
    else
        data_txn_fail(&txn, -ERR_FORMAT);

    if (reply->failed)
        data_txn_fail(&txn, -ERR_NOMEM);
    if (resp_len(reply) > LIMIT_GROUP_REPLY)
        data_txn_fail(&txn, -ERR_LIMIT);
    if (request.len > 0)
        data_txn_fail(&txn, -ERR_FORMAT);
    int rc = data_end(&txn);
    if (rc != 0) {
        resp_clear(reply);
        reply->failed = false;
        resp_error(reply, txn.failure);
    }
    return rc;
}

int data_request_execute(const struct data_keyspace *keyspace, struct buf *effects,
                         struct slice request, bool may_write, struct resp_out *reply)
{
    return execute(keyspace, effects, request, may_write, reply, NULL, NULL);
}

int data_request_execute_with(const struct data_keyspace *keyspace, struct buf *effects,
                              struct slice request, bool may_write, struct resp_out *reply,
                              const struct data_request_extension *extension)
{
    return execute(keyspace, effects, request, may_write, reply, extension, NULL);
}

int data_request_execute_waiting(const struct data_keyspace *keyspace, struct buf *effects,
                                 struct slice request, bool may_write, struct resp_out *reply,
                                 struct data_wait *wait)
{
    return execute(keyspace, effects, request, may_write, reply, NULL, wait);
}

/* Requests to a linearizable database: their encoding and their execution. */
#include "core/linearizable/data/data_request.h"

#include "base/buf_pool.h"
#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/limits.h"
#include "core/linearizable/data/data_call.h"
#include "core/linearizable/data/data_evict.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/data/data_script.h"
#include "core/linearizable/data/data_timing.h"

#include <stdlib.h>

#define PAUSE_ARGUMENTS 512 /* decoding this many counts as one row access */
#define FEW_ARGUMENTS   16
#define SCORE_TEXT      32
#define TRAILER_MARK    0x80
#define SHORT_MARK      0xc0
#define SHORT_COUNTS    8
#define FAILURE_BYTES   256
#define PROTOCOL_BITS   3 /* the rest of that byte has the options */
#define USER_BYTES      9

/* A batch starts no further request beyond these. */
#define BATCH_REPLY_BYTES (256u << 10)
#define BATCH_READ_BYTES  (LIMIT_DATA_READ / 8)

#define BATCH_HEADER 5 /* before each reply */

int data_request_begin(struct buf *out, enum data_request_kind kind, uint8_t protocol,
                       uint32_t watches)
{
    int rc = buf_append(out, (uint8_t[]){(uint8_t)kind, protocol}, 2);

    return rc == 0 && kind == DATA_REQUEST_EXEC ? buf_append_varint(out, watches) : rc;
}

int data_request_add_watch(struct buf *out, struct slice key, const uint8_t watch[DATA_WATCH_BYTES])
{
    int rc = buf_append_string(out, key);

    return rc != 0 ? rc : buf_append(out, watch, DATA_WATCH_BYTES);
}

__attribute__((always_inline)) static inline int add_command(struct buf *out, uint32_t argc,
                                                             const struct slice *argv, bool pooled)
{
    size_t size = varint_size(argc);

    for (uint32_t i = 0; i < argc; i++)
        size += varint_size(argv[i].len) + argv[i].len;
    if (out->limit != 0 && buf_len(out) + size > out->limit)
        return -ERR_LIMIT;
    if (pooled)
        buf_pool_expect(out, size);
    uint8_t *p = buf_reserve(out, size);
    if (p == NULL)
        return -ERR_NOMEM;
    p = varint_store(p, argc);
    for (uint32_t i = 0; i < argc; i++)
        p = varint_store_string(p, argv[i]);
    buf_filled(out, size);
    return 0;
}

int data_request_add_command(struct buf *out, uint32_t argc, const struct slice *argv)
{
    return add_command(out, argc, argv, false);
}

int data_request_add_pooled(struct buf *out, uint32_t argc, const struct slice *argv)
{
    return add_command(out, argc, argv, true);
}

int data_request_add_user(struct buf *out, size_t start, struct data_user user)
{
    uint8_t bytes[USER_BYTES];

    ASSERT(user.id != 0 && start + 2 <= buf_len(out));
    buf_head(out)[start + 1] |= DATA_REQUEST_USER;
    *store_le64(bytes, user.id) = user.is_confined;
    return buf_append(out, bytes, sizeof bytes);
}

struct data_user data_request_take_user(struct slice *request)
{
    if (request->len < 2 || !(request->data[1] & DATA_REQUEST_USER))
        return (struct data_user){};
    if (request->len < 2 + USER_BYTES) {
        request->len = 0; /* so that it is invalid */
        return (struct data_user){};
    }
    request->len -= USER_BYTES;
    const uint8_t *bytes = request->data + request->len;

    return (struct data_user){.id = load_le64(bytes), .is_confined = bytes[8] != 0};
}

static bool take_count(struct slice *rest, uint64_t *argc)
{
    return varint_take(rest, argc) && *argc > 0 && *argc <= LIMIT_ARGS_LARGE && *argc <= rest->len;
}

int data_request_take_command(struct slice *rest, struct buf *argv, uint32_t *argc)
{
    uint64_t count;

    buf_clear(argv);
    if (!take_count(rest, &count))
        return -ERR_FORMAT;
    for (*argc = 0; *argc < count; ++*argc) {
        struct slice argument;

        if (!varint_take_string(rest, &argument))
            return -ERR_FORMAT;
        if (buf_append(argv, &argument, sizeof argument) != 0)
            return -ERR_NOMEM;
    }
    return 0;
}

static bool take_name_and_key(struct slice *request, uint64_t *argc, struct slice *name,
                              struct slice *key)
{
    struct slice head;

    return slice_take(request, 2, &head) && head.data[0] == DATA_REQUEST_COMMAND &&
           take_count(request, argc) && varint_take_string(request, name) &&
           varint_take_string(request, key) && key->len <= DATA_CHUNK;
}

bool data_request_guess_member(struct slice request, bool scored, struct slice *member)
{
    struct slice name, key;
    uint64_t argc;

    if (!take_name_and_key(&request, &argc, &name, &key))
        return false;
    uint64_t at = scored && argc == 4 ? 3 : 2;

    /* Its options vary, but it ends with a field and a value. */
    if (argc > 4 && argc <= FEW_ARGUMENTS && data_call_is(name, "hsetex"))
        at = argc - 2;
    for (uint64_t i = 2; i <= at; i++)
        if (!varint_take_string(&request, member))
            return false;
    return member->len <= DATA_CHUNK;
}

double data_request_guess_score(struct slice request, double old_score)
{
    struct slice name, key, text;
    uint64_t argc;
    double score;

    if (take_name_and_key(&request, &argc, &name, &key) && argc == 4 &&
        varint_take_string(&request, &text) && text.len <= SCORE_TEXT &&
        number_parse_double(text, &score)) {
        if (data_call_is(name, "zadd"))
            return score;
        if (data_call_is(name, "zincrby"))
            return old_score + score;
    }
    return __builtin_nan("");
}

bool data_request_guess_pop(struct slice request, bool *right)
{
    struct slice name, key;
    uint64_t argc;

    if (!take_name_and_key(&request, &argc, &name, &key) || argc != 2)
        return false;
    *right = data_call_is(name, "rpop");
    return *right || data_call_is(name, "lpop");
}

uint32_t data_request_guess_keys(struct slice request, struct slice *keys, uint32_t most)
{
    struct slice name, argument;
    uint32_t count = 1;
    uint64_t argc;

    if (most == 0 || !take_name_and_key(&request, &argc, &name, &keys[0]))
        return 0;
    /* Few arguments are not worth a look at the table. */
    const struct data_command *command = argc > 4 ? data_command_lookup(1, &name) : NULL;

    if (command == NULL || command->first_key != 1 || command->last_key >= 0)
        return count;
    for (int i = 1; count < most && varint_take_string(&request, &argument); i++) {
        if (argument.len > DATA_CHUNK)
            break;
        if (i % command->key_step == 0)
            keys[count++] = argument;
    }
    return count;
}

bool data_request_fill_watches(struct buf *watches, size_t offset, uint32_t count,
                               struct slice reply)
{
    ASSERT(offset < buf_len(watches));
    struct slice rest = slice_of(buf_head(watches) + offset, buf_len(watches) - offset), key, old;

    if (reply.len != 1 + (size_t)count * DATA_WATCH_BYTES || reply.data[0] != '+')
        return false;
    for (size_t i = 0; i < count; i++) {
        if (!varint_take_string(&rest, &key) || !slice_take(&rest, DATA_WATCH_BYTES, &old))
            return false;
        memcpy(buf_head(watches) + (old.data - buf_head(watches)),
               reply.data + 1 + i * DATA_WATCH_BYTES, DATA_WATCH_BYTES);
    }
    return true;
}

/* A script can be long without touching a row. */
static bool run_extension(struct data_txn *txn, const struct data_request_extension *extension,
                          uint32_t argc, const struct slice *argv, struct resp_out *reply)
{
    data_txn_start_clock(txn);
    return extension->run(extension->arg, txn, argc, argv, reply);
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
    size_t argv_bytes = argc <= FEW_ARGUMENTS ? 0 : argc * sizeof *few;
    struct slice *argv = argv_bytes == 0               ? few
                         : data_admit(txn, argv_bytes) ? malloc(argv_bytes)
                                                       : NULL;
    if (argv == NULL) {
        data_txn_fail(txn, -ERR_NOMEM);
        return;
    }
    txn->request_bytes += argv_bytes;
    while (taken < argc && varint_take_string(rest, &argv[taken]))
        if (++taken % PAUSE_ARGUMENTS == 0)
            data_txn_pause(txn);
    const struct data_command *command =
        taken == argc ? data_command_lookup((uint32_t)argc, argv) : NULL;
    if (command != NULL && (may_write || !command->writes))
        (void)data_execute(txn, command, (uint32_t)argc, argv, reply); /* txn keeps a failure */
    else if (taken < argc || extension == NULL ||
             !run_extension(txn, extension, (uint32_t)argc, argv, reply))
        data_txn_fail(txn, -ERR_FORMAT);
    if (argv != few)
        free(argv);
    txn->request_bytes -= argv_bytes;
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

        if (!varint_take_string(rest, &key)) {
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
    bool valid = varint_take(rest, &count), hold = true;

    for (uint64_t i = 0; valid && i < count; i++) {
        struct slice key, bytes;

        valid = varint_take_string(rest, &key) && slice_take(rest, DATA_WATCH_BYTES, &bytes);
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
            if (!varint_take_string(&rest, &argument))
                return count;
    return count;
}

/* If the last reply, which begins at `start`, is an error, fail the transaction with that error and the command's name. */
static void fail_on_error(struct data_txn *txn, struct slice command, size_t start,
                          char failure[FAILURE_BYTES])
{
    struct slice reply = buf_slice(&txn->reply->buf), name;
    size_t len = 0;

    if (txn->error != 0 || reply.data[start] != '-' || !take_count(&command, &(uint64_t){0}) ||
        !varint_take_string(&command, &name))
        return;
    const struct slice parts[] = {slice_str("EXECABORT Transaction discarded because of "), name,
                                  slice_str(": "),
                                  slice_of(reply.data + start + 1, reply.len - start - 3)};

    for (size_t i = 0; i < sizeof parts / sizeof *parts; i++) {
        size_t fitting = min_u64(parts[i].len, FAILURE_BYTES - 1 - len);

        memcpy(failure + len, parts[i].data, fitting);
        len += fitting;
    }
    failure[len] = 0;
    data_script_fail(txn, -ERR_DENIED, failure);
}

struct queued_commands {
    struct data_lookahead lookahead;
    const struct slice *rest;
};

static void probe_commands(struct data_txn *txn, const void *lookahead)
{
    struct slice rest = *((const struct queued_commands *)lookahead)->rest;
    struct slice argv[DATA_PROBE_ARGUMENTS];
    uint64_t argc;

    /* A longer command fetches enough pages by itself. */
    while (data_probe_is_allowed(txn) && take_count(&rest, &argc) && argc <= DATA_PROBE_ARGUMENTS) {
        for (uint64_t i = 0; i < argc; i++)
            if (!varint_take_string(&rest, &argv[i]))
                return;
        const struct data_command *command = data_command_lookup((uint32_t)argc, argv);

        txn->probe_work += DATA_ACCESS_WORK;
        if (command != NULL)
            data_probe_command(txn, command, (uint32_t)argc, argv);
    }
}

static uint64_t elapsed_ns(const struct data_txn *txn)
{
    return txn->started_ns != 0 ? txn->keyspace->execution_ns() - txn->started_ns : 0;
}

static void run_exec(struct data_txn *txn, struct slice *rest, bool may_write,
                     struct resp_out *reply, const struct data_request_extension *extension,
                     char failure[FAILURE_BYTES], struct data_timing *timing)
{
    struct queued_commands queued = {.rest = rest};
    uint64_t before_ns = 0;

    if (!watches_hold(txn, rest)) {
        resp_null_array(reply);
        rest->len = 0;
        return;
    }
    resp_array(reply, count_commands(*rest));
    data_lookahead_begin(txn, &queued.lookahead, probe_commands);
    for (uint64_t i = 0; rest->len > 0 && data_txn_pause(txn); i++) {
        struct slice command = *rest;
        size_t start = buf_len(&reply->buf);

        run_command(txn, rest, may_write, reply, extension);
        if (txn->imports && buf_len(&reply->buf) > start)
            fail_on_error(txn, command, start, failure);
        uint64_t after_ns = elapsed_ns(txn);

        data_timing_add_command(timing, i, after_ns - before_ns);
        before_ns = after_ns;
    }
    data_lookahead_end(txn, &queued.lookahead);
    if (txn->error == -ERR_DENIED && strcmp(txn->failure, DATA_OOM) == 0)
        txn->failure = "EXECABORT Transaction discarded because of: " DATA_OOM;
}

static void run_control(struct data_txn *txn, struct slice *rest, struct data_wait *wait,
                        struct resp_out *reply)
{
    txn->wait = wait;
    txn->keyspace->control(txn->keyspace->context, txn, *rest, reply);
    rest->len = 0;
}

static void add_lookups(const struct data_txn *txn, struct resp_out *reply)
{
    uint8_t trailer[2 * VARINT_MAX + 1];
    uint64_t hits = txn->lookups.hits, misses = txn->lookups.misses;
    size_t len = 0;

    if (hits < SHORT_COUNTS && misses < SHORT_COUNTS) {
        trailer[0] = (uint8_t)(SHORT_MARK + hits * SHORT_COUNTS + misses);
    } else {
        len = (size_t)(varint_store(varint_store(trailer, hits), misses) - trailer);
        trailer[len] = (uint8_t)(TRAILER_MARK + len);
    }
    /* A statistic must not make a reply too long. */
    if (resp_len(reply) + len < LIMIT_GROUP_REPLY || resp_len(reply) + len < data_reply_limit(txn))
        resp_raw(reply, trailer, len + 1);
}

bool data_request_take_lookups(struct slice *reply, struct data_lookups *lookups)
{
    size_t last = reply->len > 0 ? reply->data[reply->len - 1] : 0;

    if (last >= SHORT_MARK) {
        lookups->hits = (last - SHORT_MARK) / SHORT_COUNTS;
        lookups->misses = (last - SHORT_MARK) % SHORT_COUNTS;
        reply->len--;
        return true;
    }
    if (last < TRAILER_MARK || last - TRAILER_MARK >= reply->len)
        return false;
    reply->len -= last - TRAILER_MARK + 1;
    struct slice numbers = slice_of(reply->data + reply->len, last - TRAILER_MARK);

    return varint_take(&numbers, &lookups->hits) && varint_take(&numbers, &lookups->misses);
}

static void add_timing(const struct data_txn *txn, struct data_timing *timing, uint8_t options,
                       struct resp_out *reply)
{
    size_t len = resp_len(reply) + DATA_TIMING_BYTES;

    timing->total_ns = elapsed_ns(txn);
    if (len < LIMIT_GROUP_REPLY || len < data_reply_limit(txn))
        data_timing_append(timing, options, reply);
}

static void run_batched(struct data_txn *txn, struct slice request, bool may_write,
                        struct resp_out *reply, char failure[FAILURE_BYTES])
{
    struct data_timing unused;
    struct slice head;
    uint8_t protocol = slice_take(&request, 2, &head) ? head.data[1] & PROTOCOL_BITS : 0;

    if (protocol != 2 && protocol != 3) {
        data_txn_fail(txn, -ERR_FORMAT);
        return;
    }
    reply->protocol = protocol;
    txn->reports_lookups = head.data[1] & DATA_REQUEST_COUNTS;
    unused.count = 0;
    if (head.data[0] == DATA_REQUEST_COMMAND)
        run_command(txn, &request, may_write, reply, txn->extension);
    else if (head.data[0] == DATA_REQUEST_EXEC)
        run_exec(txn, &request, may_write, reply, txn->extension, failure, &unused);
    else
        data_txn_fail(txn, -ERR_FORMAT);
    if (request.len > 0)
        data_txn_fail(txn, -ERR_FORMAT);
    if (txn->reports_lookups && txn->lookups.hits + txn->lookups.misses > 0)
        add_lookups(txn, reply);
    txn->lookups = (struct data_lookups){0};
}

static bool is_one_read(struct slice request)
{
    struct slice name, key;
    const struct data_command *command = take_name_and_key(&request, &(uint64_t){0}, &name, &key)
                                             ? data_command_lookup(1, &name)
                                             : NULL;

    return command != NULL && !command->writes;
}

static void run_batch(struct data_txn *txn, struct slice *rest, bool may_write,
                      struct resp_out *reply, char failure[FAILURE_BYTES],
                      struct data_timing *timing)
{
    uint64_t before_ns = 0;
    struct slice request;

    for (uint64_t i = 0; varint_take_string(rest, &request); i++) {
        resp_raw(reply, (uint8_t[BATCH_HEADER]){'+'}, BATCH_HEADER);
        size_t start = buf_len(&reply->buf);

        run_batched(txn, request, may_write, reply, failure);
        if (txn->error != 0 || reply->failed)
            return;
        uint8_t *own = buf_head(&reply->buf) + start;
        uint64_t after_ns = elapsed_ns(txn);

        ASSERT(reply->sealed == 0 && buf_len(&reply->buf) > start);
        /* The outcome of the writes must not wait behind a long reply, or get lost with it. */
        if (i > 0 && buf_len(&reply->buf) - start > BATCH_REPLY_BYTES && is_one_read(request)) {
            reply->buf.end = reply->buf.start + start - BATCH_HEADER;
            rest->len = 0;
            return;
        }
        store_le32(own - sizeof(uint32_t), (uint32_t)(buf_len(&reply->buf) - start));
        data_timing_add_command(timing, i, after_ns - before_ns);
        before_ns = after_ns;
        if ((i == 0 && own[0] == '-') || resp_len(reply) > BATCH_REPLY_BYTES ||
            txn->bytes_read > BATCH_READ_BYTES || timing->count == DATA_TIMING_COMMANDS)
            rest->len = 0;
    }
}

bool data_request_take_batch_reply(struct slice *rest, struct slice *reply)
{
    struct slice header;

    return slice_take(rest, BATCH_HEADER, &header) && header.data[0] == '+' &&
           slice_take(rest, load_le32(header.data + 1), reply);
}

/* The client's worker would replace such a reply with an error (conn_check_reply()), when it is too late to undo the writes. */
static void check_reply_to_write(struct data_txn *txn, const struct resp_out *reply)
{
    uint64_t most = data_txn_settings(txn).reply_bytes;

    if (most != 0 && resp_len(reply) > most + LIMIT_VALUE)
        data_script_fail(txn, -ERR_LIMIT, DATA_REPLY_TOO_LONG);
}

static int execute(const struct data_keyspace *keyspace, struct buf *effects, struct slice request,
                   bool may_write, struct resp_out *reply,
                   const struct data_request_extension *extension, struct data_wait *wait)
{
    char failure[FAILURE_BYTES];
    struct data_timing timing;
    struct data_txn txn;
    struct slice head;

    ASSERT(resp_len(reply) == 0);
    data_begin(&txn, keyspace, effects);
    txn.request_bytes = request.len;
    txn.reply = reply;
    txn.extension = extension;
    txn.user = data_request_take_user(&request);
    uint8_t options = slice_take(&request, 2, &head) ? head.data[1] : 0;
    uint8_t protocol = options & PROTOCOL_BITS;
    bool valid = protocol == 2 || protocol == 3;

    reply->protocol = valid ? protocol : 2;
    txn.no_touch = options & DATA_REQUEST_NO_TOUCH;
    txn.as_gets = options & DATA_REQUEST_AS_GETS;
    txn.reports_lookups = options & DATA_REQUEST_COUNTS;
    txn.alone = valid && head.data[0] == DATA_REQUEST_COMMAND;
    txn.wait = txn.alone ? wait : NULL;
    timing.count = 0;
    if (options & DATA_REQUEST_TIMES_ALL)
        data_txn_start_clock(&txn);
    if (txn.alone)
        run_command(&txn, &request, may_write, reply, extension);
    else if (valid && head.data[0] == DATA_REQUEST_WATCH)
        run_watch(&txn, &request, reply);
    else if (valid && head.data[0] == DATA_REQUEST_EXEC)
        run_exec(&txn, &request, may_write, reply, extension, failure, &timing);
    else if (valid && head.data[0] == DATA_REQUEST_SHARD && keyspace->control != NULL)
        run_control(&txn, &request, wait, reply);
    else if (valid && head.data[0] == DATA_REQUEST_BATCH && keyspace->lender != NULL)
        run_batch(&txn, &request, may_write, reply, failure, &timing);
    else
        data_txn_fail(&txn, -ERR_FORMAT);

    if (resp_len(reply) > LIMIT_VALUE && may_write &&
        (txn.alone || (valid && head.data[0] == DATA_REQUEST_EXEC)))
        check_reply_to_write(&txn, reply);
    if (txn.reports_lookups && txn.lookups.hits + txn.lookups.misses > 0)
        add_lookups(&txn, reply);
    bool timed = txn.started_ns != 0;

    if (timed)
        add_timing(&txn, &timing, options, reply);
    if (reply->failed)
        data_txn_fail(&txn, -ERR_NOMEM);
    data_admit(&txn, 0);
    if (request.len > 0)
        data_txn_fail(&txn, -ERR_FORMAT);
    int rc = data_end(&txn);
    if (rc != 0) {
        resp_clear(reply);
        reply->failed = false;
        resp_error(reply, txn.failure);
        if (timed)
            data_timing_append(&timing, options, reply);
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

/* A pipelined client of the Redis protocol. Runs in tools. It trusts no length that a server sends. */
#include "tools/lib_pipeline.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/number.h"
#include "base/resp_reply.h"
#include "ipc/resp_split.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/socket.h>

#define RECEIVE_BYTES ((size_t)128 << 10)
#define MAX_LINE      ((size_t)64 << 10)
#define MAX_LENGTH    ((int64_t)1 << 40)
#define WAIT_STEP_MS  250

#define NOT_RESP      "the reply is not in the Redis protocol; is this a client port?"
#define SERVER_CLOSED "the server closed the connection"

static int fail(struct pipeline *p, int rc, const char *why)
{
    if (p->error == 0) {
        snprintf(p->client.why, sizeof p->client.why, "%s", why);
        p->error = rc;
    }
    return p->error;
}

const struct reply *reply_at(const struct reply *array, size_t index)
{
    static const struct reply nil = {.type = REPLY_NIL, .span = 1};

    if (array->type != REPLY_ARRAY || index >= (uint64_t)array->number)
        return &nil;
    const struct reply *element = array + 1;
    for (size_t i = 0; i < index; i++)
        element = reply_next(element);
    return element;
}

const struct reply *reply_field(const struct reply *map, const char *name)
{
    size_t i = 0;

    while (map->type == REPLY_ARRAY && (int64_t)i < map->number &&
           !slice_equal(reply_at(map, i)->text, slice_str(name)))
        i += 2;
    return reply_at(map, i + 1);
}

bool reply_is_error(const struct reply *reply, const char *prefix)
{
    return reply->type == REPLY_ERROR && slice_has_prefix(reply->text, slice_str(prefix));
}

void pipeline_init(struct pipeline *p, const struct resp_client_conf *conf)
{
    *p = (struct pipeline){.client = {.wire = {.fd = -1}},
                           .window = PIPELINE_WINDOW,
                           .max_reply = PIPELINE_MAX_REPLY,
                           .error = -ERR_CLOSED};
    if (conf->socket != NULL)
        snprintf(p->address, sizeof p->address, "%s", conf->socket);
    else if (strchr(conf->host, ':') != NULL)
        snprintf(p->address, sizeof p->address, "[%s]:%s", conf->host, conf->port);
    else
        snprintf(p->address, sizeof p->address, "%s:%s", conf->host, conf->port);
}

int pipeline_connect(struct pipeline *p, const struct resp_client_conf *conf)
{
    const int on = 1;

    pipeline_init(p, conf);
    p->error = resp_client_open(&p->client, conf);
    if (p->error == 0 && conf->socket == NULL)
        setsockopt(p->client.wire.fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    return p->error;
}

int pipeline_log_in(struct pipeline *p, const struct resp_client_conf *conf)
{
    const char *words[] = {"AUTH", conf->user != NULL ? conf->user : conf->password,
                           conf->password};
    struct slice text = slice_str("");

    if (conf->password == NULL)
        return 0;
    p->error = pipeline_call_text(p, words, conf->user != NULL ? 3 : 2, &text);
    if (p->error != -ERR_DENIED)
        return p->error;
    /* A server without AUTH repeats the arguments, and so the password, in its error. */
    if (text.len > 0 && memmem(text.data, text.len, "unknown command", strlen("unknown command")))
        text = slice_str("the server has no AUTH command");
    snprintf(p->client.why, sizeof p->client.why, "%.*s", (int)text.len, (const char *)text.data);
    return p->error;
}

int pipeline_open(struct pipeline *p, const struct resp_client_conf *conf)
{
    return pipeline_connect(p, conf) != 0 ? p->error : pipeline_log_in(p, conf);
}

void pipeline_open_local(struct pipeline *p, pipeline_serve_fn *serve, void *arg)
{
    pipeline_init(p, &(struct resp_client_conf){.socket = "a local copy"});
    p->error = 0;
    p->serve = serve;
    p->serve_arg = arg;
}

int pipeline_move_reply(struct resp_out *reply, struct buf *to)
{
    size_t len = resp_len(reply);
    uint8_t *room = buf_reserve(to, len + 1);

    if (room == NULL || reply->failed)
        return -ERR_NOMEM;
    resp_read(reply, room, len);
    buf_filled(to, len);
    return 0;
}

int pipeline_reopen(struct pipeline *p, const struct resp_client_conf *conf)
{
    size_t window = p->window, max_reply = p->max_reply;

    pipeline_close(p);
    pipeline_open(p, conf);
    p->window = window;
    p->max_reply = max_reply;
    return p->error;
}

int pipeline_abort(struct pipeline *p, int rc, const char *why)
{
    p->error = 0;
    return fail(p, rc, why);
}

const char *pipeline_tls_advice(const struct pipeline *p, const struct resp_client_conf *conf)
{
    return p->error == -ERR_CLOSED && !conf->tls && conf->socket == NULL
               ? " (a port that speaks TLS needs --tls)"
               : "";
}

void pipeline_close(struct pipeline *p)
{
    resp_client_close(&p->client);
    buf_free(&p->out);
    buf_free(&p->values);
    buf_free(&p->unanswered);
}

void pipeline_resend(struct pipeline *p, struct pipeline *fresh)
{
    ASSERT(p->keeps_commands && p->pending > 0 && fresh->pending == 0 && !fresh->keeps_commands);
    fresh->window = p->window;
    fresh->max_reply = p->max_reply;
    fresh->client.timeout_ms = p->client.timeout_ms;
    fresh->keeps_commands = true;
    fresh->pending = p->pending;
    pipeline_add_encoded(fresh, 0, buf_slice(&p->unanswered));
    pipeline_close(p);
    *p = *fresh;
}

/* ---- requests ---- */

static int encode(struct buf *out, char type, size_t length, const struct slice *body)
{
    char digits[NUMBER_INT64_SIZE];
    struct slice number = number_format_int64((int64_t)length, digits);
    size_t head_len = number.len + 3;
    size_t total = head_len + (body != NULL ? length + 2 : 0);
    uint8_t *at = buf_reserve(out, total);
    if (at == NULL)
        return -ERR_NOMEM;
    at[0] = (uint8_t)type;
    memcpy(at + 1, number.data, number.len);
    at[head_len - 2] = '\r';
    at[head_len - 1] = '\n';
    if (body != NULL && length > 0)
        memcpy(at + head_len, body->data, length);
    at[total - 2] = '\r';
    at[total - 1] = '\n';
    buf_filled(out, total);
    return 0;
}

static void append(struct pipeline *p, char type, size_t length, const struct slice *body)
{
    if (((p->error == 0 || p->revive != NULL) && encode(&p->out, type, length, body) != 0) ||
        (p->keeps_commands && encode(&p->unanswered, type, length, body) != 0))
        pipeline_abort(p, -ERR_NOMEM, err_text(-ERR_NOMEM));
}

int pipeline_encode(struct buf *out, size_t count, const struct slice *words)
{
    int rc = encode(out, '*', count, NULL);

    for (size_t i = 0; rc == 0 && i < count; i++)
        rc = encode(out, '$', words[i].len, &words[i]);
    return rc;
}

static void add_pending(struct pipeline *p, size_t count)
{
    if (p->pending == 0) {
        p->idle_since_us = 0;
        p->in_flight = false;
        if (p->error != 0)
            buf_clear(&p->out);
    }
    p->pending += count;
}

void pipeline_add_encoded(struct pipeline *p, size_t count, struct slice commands)
{
    add_pending(p, count);
    if (commands.len > 0 &&
        (buf_append(&p->out, commands.data, commands.len) != 0 ||
         (p->keeps_commands && buf_append(&p->unanswered, commands.data, commands.len) != 0)))
        pipeline_abort(p, -ERR_NOMEM, err_text(-ERR_NOMEM));
}

void pipeline_begin(struct pipeline *p, size_t count)
{
    add_pending(p, 1);
    append(p, '*', count, NULL);
}

void pipeline_word(struct pipeline *p, struct slice word)
{
    append(p, '$', word.len, &word);
}

void pipeline_text(struct pipeline *p, const char *word)
{
    pipeline_word(p, slice_str(word));
}

void pipeline_number(struct pipeline *p, int64_t word)
{
    char digits[NUMBER_INT64_SIZE];

    pipeline_word(p, number_format_int64(word, digits));
}

void pipeline_command(struct pipeline *p, size_t count, const struct slice *words)
{
    pipeline_begin(p, count);
    for (size_t i = 0; i < count; i++)
        pipeline_word(p, words[i]);
}

bool pipeline_full(const struct pipeline *p)
{
    return p->pending > 0 && (p->pending >= p->window || buf_len(&p->out) >= PIPELINE_MAX_UNSENT);
}

static bool is_idle(const struct pipeline *p)
{
    return clock_mono_us() - p->sent_us > PIPELINE_IDLE_US;
}

bool pipeline_lingers(const struct pipeline *p)
{
    return p->pending > 0 && p->in_flight && (p->error != 0 || is_idle(p));
}

void pipeline_cancel(struct pipeline *p)
{
    ASSERT(p->pending == 0 || !p->in_flight || p->error != 0);
    buf_clear(&p->out);
    buf_clear(&p->unanswered);
    p->pending = 0;
}

bool pipeline_revives_after(const struct pipeline *p, int rc)
{
    return rc == -ERR_CLOSED || (p->reconnects && rc != -ERR_DENIED && rc != -ERR_NOMEM);
}

/* The queued commands wait aside while `revive` runs. */
static void start_sending(struct pipeline *p)
{
    if (p->in_flight || p->pending == 0)
        return;
    if (p->revive != NULL && (p->error == 0 ? is_idle(p) : pipeline_revives_after(p, p->error))) {
        const struct pipeline before = *p;

        p->out = (struct buf){0};
        p->pending = 0;
        p->revive = NULL;
        before.revive(p, before.revive_arg);
        buf_free(&p->out);
        p->out = before.out;
        p->pending = before.pending;
        p->revive = before.revive;
        p->revive_arg = before.revive_arg;
        p->reconnects = before.reconnects;
    }
    p->in_flight = true;
}

void pipeline_push(struct pipeline *p)
{
    uint64_t sent = 0;

    start_sending(p);
    if (p->error != 0 || buf_len(&p->out) == 0 || p->serve != NULL)
        return;
    /* A broken connection shows when we receive, after the server's last replies. */
    if (wire_flush(&p->client.wire, &p->out, &sent) < 0)
        buf_clear(&p->out);
    if (sent > 0) {
        p->idle_since_us = 0;
        p->sent_us = clock_mono_us();
    }
}

/* ---- replies ---- */

/* Parses the first line of a value. Returns its length, 0 if it is incomplete, or -1. */
static ssize_t parse_line(struct slice input, struct reply *value)
{
    static const char markers[] = "+-:$*";
    static const enum reply_type types[] = {REPLY_STATUS, REPLY_ERROR, REPLY_INTEGER, REPLY_STRING,
                                            REPLY_ARRAY};
    struct slice rest = input;
    struct resp_line line;

    if (input.len == 0)
        return 0;
    const char *marker = memchr(markers, input.data[0], sizeof markers - 1);
    int rc = marker != NULL ? resp_split_line(&rest, &line) : -ERR_FORMAT;
    if (rc != 0)
        return rc == -ERR_AGAIN && input.len <= MAX_LINE ? 0 : -1;
    *value = (struct reply){types[marker - markers], 1, line.number, line.text};
    if (value->type >= REPLY_STRING) {
        if (value->number > MAX_LENGTH)
            return -1;
        value->text.len = 0;
        if (value->number == -1)
            *value = (struct reply){.type = REPLY_NIL, .span = 1, .text = value->text};
    }
    return rest.data - input.data;
}

/* The input buffer may move while a reply arrives, so the texts are offsets until it is complete. */
static const struct reply *complete(struct pipeline *p)
{
    struct reply *values = (struct reply *)buf_head(&p->values);

    for (size_t i = buf_len(&p->values) / sizeof *values; i-- > 0;) {
        struct reply *value = &values[i];

        value->text.data = buf_head(&p->client.in) + (uintptr_t)value->text.data;
        for (int64_t n = 0; value->type == REPLY_ARRAY && n < value->number; n++)
            value->span += value[value->span].span;
    }
    return values;
}

static void discard_parsed(struct pipeline *p)
{
    buf_consume(&p->client.in, p->parsed);
    p->parsed = 0;
    size_t len = buf_len(&p->client.in) < p->skip ? buf_len(&p->client.in) : p->skip;
    buf_consume(&p->client.in, len);
    p->skip -= len;
}

/* Parses one value of the current reply. Returns 0, -ERR_AGAIN or a final error. */
static int parse_value(struct pipeline *p)
{
    const uint8_t *start = buf_head(&p->client.in);
    struct slice input =
        slice_of((const void *)((uintptr_t)start + p->parsed), buf_len(&p->client.in) - p->parsed);
    struct reply value;
    ssize_t line = parse_line(input, &value);

    if (line <= 0)
        return line == 0 ? -ERR_AGAIN : -ERR_FORMAT;
    size_t body = value.type == REPLY_STRING ? (size_t)value.number + 2 : 0;
    if (p->parsed + (size_t)line + body + buf_len(&p->values) > p->max_reply)
        p->oversized = true;
    if (p->oversized) {
        p->parsed += (size_t)line;
        p->skip = body;
    } else {
        if (input.len < (size_t)line + body)
            return -ERR_AGAIN;
        if (value.type == REPLY_STRING) {
            value.text = slice_of(input.data + line, body - 2);
            value.number = 0;
            if (memcmp(value.text.data + value.text.len, "\r\n", 2) != 0)
                return -ERR_FORMAT;
        }
        value.text.data = (const uint8_t *)(uintptr_t)(value.text.data - start);
        if (buf_append(&p->values, &value, sizeof value) != 0)
            return fail(p, -ERR_NOMEM, err_text(-ERR_NOMEM));
        p->parsed += (size_t)line + body;
    }
    p->missing += (value.type == REPLY_ARRAY ? (uint64_t)value.number : 0) - 1;
    return p->missing > MAX_LENGTH ? -ERR_FORMAT : 0;
}

static int parse_reply(struct pipeline *p, const struct reply **reply)
{
    if (p->missing == 0 && !p->oversized) {
        discard_parsed(p);
        buf_clear(&p->values);
        p->missing = 1;
    }
    for (;;) {
        if (p->oversized)
            discard_parsed(p);
        if (p->skip > 0)
            return -ERR_AGAIN;
        if (p->missing == 0)
            break;
        int rc = parse_value(p);
        if (rc == -ERR_FORMAT)
            return fail(p, rc, NOT_RESP);
        if (rc != 0)
            return rc;
    }
    struct slice commands = buf_slice(&p->unanswered), answered;

    if (p->keeps_commands && resp_split_reply(&commands, &answered))
        buf_consume(&p->unanswered, answered.len);
    p->pending--;
    if (p->oversized) {
        p->oversized = false;
        snprintf(p->client.why, sizeof p->client.why, "a reply exceeds %zu bytes", p->max_reply);
        return -ERR_LIMIT;
    }
    *reply = complete(p);
    return 0;
}

static int receive(struct pipeline *p)
{
    uint8_t *at = buf_reserve(&p->client.in, RECEIVE_BYTES);

    if (at == NULL)
        return fail(p, -ERR_NOMEM, err_text(-ERR_NOMEM));
    ssize_t n = wire_recv(&p->client.wire, at, RECEIVE_BYTES);
    if (n > 0) {
        buf_filled(&p->client.in, (size_t)n);
        p->idle_since_us = 0;
        return 0;
    }
    if (n == 0 || (errno != EAGAIN && errno != EINTR))
        return fail(p, -ERR_CLOSED, n == 0 ? SERVER_CLOSED : strerror(errno));
    uint64_t now_us = clock_mono_us();
    if (p->idle_since_us == 0)
        p->idle_since_us = now_us;
    if (now_us - p->idle_since_us > (uint64_t)p->client.timeout_ms * 1000)
        return fail(p, -ERR_TIMEOUT, "timed out waiting for a reply");
    return -ERR_AGAIN;
}

static int serve_locally(struct pipeline *p)
{
    struct slice rest = buf_slice(&p->out);
    int rc = p->serve(p->serve_arg, &rest, &p->client.in);

    ASSERT(rc != -ERR_AGAIN);
    buf_consume(&p->out, buf_len(&p->out) - rest.len);
    return rc == 0 ? 0 : fail(p, rc, err_text(rc));
}

static int try_read(struct pipeline *p, const struct reply **reply)
{
    start_sending(p);
    if (p->error != 0)
        return p->error;
    ASSERT(p->pending > 0);
    for (;;) {
        int rc = parse_reply(p, reply);

        if (rc != -ERR_AGAIN)
            return rc;
        pipeline_push(p);
        rc = p->serve != NULL ? serve_locally(p) : receive(p);
        if (rc != 0)
            return rc;
    }
}

int pipeline_try_read(struct pipeline *p, const struct reply **reply)
{
    int rc = try_read(p, reply);

    if (p->error != 0 && p->revive != NULL && p->pending > 0)
        p->pending--;
    return rc;
}

void pipeline_wait(struct pipeline *const *pipelines, size_t count, uint32_t timeout_ms)
{
    struct pollfd fds[PIPELINE_MAX_WAITED];

    ASSERT(count <= PIPELINE_MAX_WAITED);
    for (size_t i = 0; i < count; i++) {
        const struct pipeline *p = pipelines[i];

        fds[i] = (struct pollfd){.fd = p->error == 0 && p->pending > 0 ? p->client.wire.fd : -1,
                                 .events = buf_len(&p->out) > 0 ? POLLIN | POLLOUT : POLLIN};
    }
    poll(fds, count, (int)timeout_ms);
}

int pipeline_read(struct pipeline *p, const struct reply **reply)
{
    for (;;) {
        int rc = pipeline_try_read(p, reply);

        if (rc != -ERR_AGAIN)
            return rc;
        pipeline_wait(&p, 1, WAIT_STEP_MS);
    }
}

int pipeline_call(struct pipeline *p, const struct reply **reply, ...)
{
    va_list words;
    size_t count = 0;

    if (p->error != 0 && (p->revive == NULL || p->pending > 0))
        return p->error;
    ASSERT(p->pending == 0);
    va_start(words, reply);
    while (va_arg(words, const char *) != NULL)
        count++;
    va_end(words);
    pipeline_begin(p, count);
    va_start(words, reply);
    for (size_t i = 0; i < count; i++)
        pipeline_text(p, va_arg(words, const char *));
    va_end(words);
    return pipeline_read(p, reply);
}

int pipeline_call_text(struct pipeline *p, const char *const *words, size_t count,
                       struct slice *text)
{
    const struct reply *reply;

    pipeline_begin(p, count);
    for (size_t i = 0; i < count; i++)
        pipeline_text(p, words[i]);
    int rc = pipeline_read(p, &reply);
    if (rc == -ERR_TIMEOUT)
        return pipeline_abort(p, rc, RESP_TIMED_OUT);
    if (rc == -ERR_CLOSED && strcmp(p->client.why, SERVER_CLOSED) == 0)
        return pipeline_abort(p, rc, "the node closed the connection");
    if (rc != 0)
        return rc;
    if (reply->type == REPLY_NIL || reply->type == REPLY_ARRAY)
        return fail(p, -ERR_FORMAT, NOT_RESP);
    *text = reply->text;
    return reply->type == REPLY_ERROR ? -ERR_DENIED : 0;
}

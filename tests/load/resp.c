/* Redis's protocol for the load generator: SET, INCR, GET, WAIT, the slot map and redirections. */
#include "base/check.h"
#include "ipc/sockaddr.h"
#include "load.h"

#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static const char ask_map[] = "*2\r\n$7\r\nCLUSTER\r\n$5\r\nNODES\r\n";

/* The digits end at `end`. This is much cheaper than printf(). */
static struct slice decimal(uint64_t number, char *end)
{
    char *p = end;

    do
        *--p = (char)('0' + number % 10);
    while ((number /= 10) > 0);
    return slice_of(p, (size_t)(end - p));
}

static void send_header(struct conn *c, char type, uint64_t number)
{
    char line[24] = {[22] = '\r', '\n'};
    size_t start = 21 - decimal(number, line + 22).len;

    line[start] = type;
    buf_append(&c->out, line + start, sizeof line - start);
}

static uint32_t count_words(const char *text)
{
    uint32_t words = 1;

    for (; *text != 0; text++)
        words += *text == ' ';
    return words;
}

static void send_words(struct conn *c, const char *text, uint32_t words, uint64_t number)
{
    struct load *l = c->load;
    char key[40], digits[20];

    lane_key(l, number, key);
    while (words-- > 0) {
        struct slice word = slice_of(text, strcspn(text, " "));
        const uint8_t *tag_end = word.data[0] == '{' ? memchr(word.data, '}', word.len) : NULL;
        struct slice tag =
            slice_of(word.data, tag_end != NULL ? (size_t)(tag_end + 1 - word.data) : 0);

        text += word.len + 1;
        word = slice_of(word.data + tag.len, word.len - tag.len);
        if (slice_equal(word, slice_str("KEY"))) {
            word = slice_str(key);
        } else if (slice_equal(word, slice_str("NUMBER"))) {
            word = slice_str(strchr(key, ':') + 1);
        } else if (slice_equal(word, slice_str("RANDOM"))) {
            word = decimal(rand_next(&l->rand) >> 32, digits + sizeof digits);
        } else if (slice_equal(word, slice_str("VALUE"))) {
            lane_fill_value(l, number);
            word = slice_of(l->value, l->value_bytes);
        }
        send_header(c, '$', tag.len + word.len);
        buf_append(&c->out, tag.data, tag.len);
        buf_append(&c->out, word.data, word.len);
        buf_append(&c->out, "\r\n", 2);
    }
}

/* `text` has one space between words. Those after EACH are sent once for each key. */
static void send_command(struct conn *c, const struct op *op, const char *text)
{
    struct load *l = c->load;
    const char *mark = strstr(text, " EACH ");
    const char *tail = mark != NULL ? mark + strlen(" EACH ") : NULL;
    uint32_t repeated = tail != NULL ? count_words(tail) : 0;
    uint32_t once = count_words(text) - repeated - (tail != NULL);

    send_header(c, '*', once + (uint64_t)repeated * op->keys);
    send_words(c, text, once, op->number);
    for (uint32_t i = 0; tail != NULL && i < op->keys; i++)
        send_words(c, tail, repeated,
                   l->unique || i == 0 ? op->number + i : rand_below(&l->rand, l->keys));
}

static void send_lock(struct conn *c, const struct op *op)
{
    char text[64];

    snprintf(text, sizeof text, "%s KEY %llu", op->unlocking ? "CW.UNLOCK" : "CW.LOCK",
             (unsigned long long)(op->unlocking ? op->token : lane_lease(op->lane)));
    send_command(c, op, text);
}

static void send_op(struct conn *c, struct op *op)
{
    struct load *l = c->load;
    char key[40];
    size_t len = lane_key(l, op->number, key);

    switch (op->kind) {
    case OP_SET:
        if (l->lease_count > 0) {
            send_lock(c, op);
            break;
        }
        if (l->command_count > 0) {
            send_command(c, op, l->commands[l->next_command++ % l->command_count]);
            break;
        }
        if (l->incr) {
            buf_printf(&c->out, "*2\r\n$4\r\nINCR\r\n$%zu\r\nn%s\r\n", len + 1, key);
            break;
        }
        lane_fill_value(l, op->number);
        buf_printf(&c->out, "*3\r\n$3\r\nSET\r\n$%zu\r\n%s\r\n$%u\r\n", len, key, l->value_bytes);
        buf_append(&c->out, l->value, l->value_bytes);
        buf_append(&c->out, "\r\n", 2);
        break;
    case OP_GET:
        buf_printf(&c->out, "*2\r\n$3\r\nGET\r\n$%zu\r\n%s\r\n", len, key);
        break;
    case OP_MAP:
        buf_append(&c->out, ask_map, sizeof ask_map - 1);
        break;
    default:
        buf_printf(&c->out, "*3\r\n$4\r\nWAIT\r\n$1\r\n%u\r\n$4\r\n5000\r\n", l->wait_replicas);
        break;
    }
    conn_push(c, op);
}

/* As client libraries do: the slot is elsewhere now, and others may be. */
static void follow(struct conn *c, const char *text)
{
    struct load *l = c->load;
    unsigned slot, port;
    char host[64];

    if (sscanf(text, "MOVED %u %63[^:]:%u", &slot, host, &port) == 3 && slot < SLOTS)
        lane_moved(l, (uint16_t)slot, host, (uint16_t)port);
    if (!l->cluster || l->map_asked)
        return;
    l->map_asked = true;
    l->map = (struct op){.kind = OP_MAP, .lane = c->lane, .sent_us = loop_now_us(l->loop)};
    send_op(c, &l->map);
    conn_flush_later(c);
}

/* Count an error reply by its first word. */
static void note(struct load *l, const char *text)
{
    size_t len = strcspn(text, " ");

    for (struct reason *r = l->reasons; r < l->reasons + LOAD_REASONS; r++) {
        if (r->count == 0)
            snprintf(r->word, sizeof r->word, "%.*s", (int)len, text);
        if (strlen(r->word) == len && strncmp(r->word, text, len) == 0) {
            r->count++;
            return;
        }
    }
}

static enum op_result judge_error(struct conn *c, const char *text)
{
    static const char *const retry[] = {"ASK",      "CLUSTERDOWN", "TRYAGAIN", "LOADING",
                                        "NOQUORUM", "BUSY",        "UNKNOWN",  "TIMEOUT"};

    note(c->load, text);
    if (strncmp(text, "MOVED", 5) == 0) {
        follow(c, text);
        return RESULT_MOVED;
    }
    for (size_t i = 0; i < sizeof retry / sizeof *retry; i++)
        if (strncmp(text, retry[i], strlen(retry[i])) == 0)
            return RESULT_RETRY;
    fprintf(stderr, "bench-load: %s\n", text);
    return RESULT_ERROR;
}

/* A line of CLUSTER NODES: ID HOST:PORT@BUS FLAGS ... LINK FROM-TO FROM-TO ... */
static void take_node(struct load *l, char *line)
{
    char *save = NULL, *word = strtok_r(line, " ", &save), host[64];
    unsigned port, from, to;
    int field = 0;
    bool good = false;

    for (; word != NULL; word = strtok_r(NULL, " ", &save), field++) {
        if (field == 1 && sscanf(word, "%63[^:]:%u", host, &port) != 2)
            return;
        if (field == 2)
            good = strstr(word, "master") != NULL && strstr(word, "fail") == NULL;
        if (field < 8 || !good || word[0] == '[')
            continue;
        if (sscanf(word, "%u-%u", &from, &to) == 1)
            to = from;
        for (unsigned slot = from; slot <= to && slot < SLOTS; slot++)
            lane_moved(l, (uint16_t)slot, host, (uint16_t)port);
    }
}

/* What CLUSTER NODES has answered, with or without the length in front of it. */
static void take_map(struct load *l, const uint8_t *text, size_t len)
{
    char *copy = strndup((const char *)text, len), *save = NULL;

    ASSERT(copy != NULL);
    for (char *line = strtok_r(copy, "\r\n", &save); line != NULL;
         line = strtok_r(NULL, "\r\n", &save))
        if (line[0] != '$')
            take_node(l, line);
    free(copy);
}

/* Take one reply from [p, end): one past it, NULL if it is not all there, (uint8_t *)-1 if broken. */
static const uint8_t *take(struct conn *c, const uint8_t *p, const uint8_t *end)
{
    const uint8_t *eol = memchr(p, '\n', (size_t)(end - p));
    struct op *op = c->head;
    enum op_result result = RESULT_OK;
    char line[256];
    size_t len;
    long n;

    if (eol == NULL)
        return NULL;
    if (c->selecting) {
        if (*p != '+') {
            fprintf(stderr, "bench-load: SELECT failed: %.*s\n", (int)(eol - p), (const char *)p);
            exit(1);
        }
        c->selecting = false;
        return eol + 1;
    }
    if (op == NULL)
        return (const uint8_t *)-1;
    len = (size_t)(eol - p) - 1 < sizeof line - 1 ? (size_t)(eol - p) - 1 : sizeof line - 1;
    memcpy(line, p, len);
    line[len] = 0;
    p = eol + 1;
    switch (line[0]) {
    case '+':
        break;
    case '-':
        result = judge_error(c, line + 1);
        break;
    case ':':
        if (c->load->lease_count > 0)
            op->token = strtoull(line + 1, NULL, 10);
        if (op->kind == OP_WAIT && (uint32_t)atoi(line + 1) < c->load->wait_replicas)
            result = RESULT_ERROR;
        break;
    case '$':
        n = atol(line + 1);
        if (n < 0) {
            result = RESULT_MISSING;
            break;
        }
        if (end - p < n + 2)
            return NULL;
        if (op->kind == OP_MAP)
            take_map(c->load, p, (size_t)n);
        else if (op->kind == OP_GET && !lane_value_good(c->load, op->number, p, (size_t)n))
            result = c->load->verifying ? RESULT_MISSING : RESULT_ERROR;
        p += n + 2;
        break;
    case '_':
        result = RESULT_MISSING;
        break;
    default:
        return (const uint8_t *)-1;
    }
    conn_pop(c);
    lane_done(op, result);
    return p;
}

static bool receive(struct conn *c)
{
    for (;;) {
        const uint8_t *base = buf_head(&c->in), *end = base + buf_len(&c->in), *next;

        if (buf_len(&c->in) == 0)
            return true;
        next = take(c, base, end);
        if (next == NULL)
            return true;
        if (next == (const uint8_t *)-1)
            return false;
        if (!c->open)
            return true; /* closed by what the answer led to */
        buf_consume(&c->in, (size_t)(next - base));
    }
}

static bool opened(struct conn *c)
{
    char number[16];
    int len = snprintf(number, sizeof number, "%u", c->load->database);

    c->selecting = c->load->database != 0;
    if (c->selecting)
        buf_printf(&c->out, "*2\r\n$6\r\nSELECT\r\n$%d\r\n%s\r\n", len, number);
    return true;
}

static void closed(struct conn *c)
{
    (void)c;
}

const struct protocol protocol_resp = {send_op, receive, opened, closed};

/* One whole reply of a blocking connection in out, ended by a 0; false if it does not come. CLUSTER
 * NODES answers with one bulk string, which says how long it is. */
static bool ask(const struct endpoint *e, const char *request, struct buf *out)
{
    struct pollfd p = {.fd = sockaddr_connect(e->host, e->port), .events = POLLOUT};
    bool whole = false;

    if (p.fd < 0)
        return false;
    if (poll(&p, 1, 2000) == 1 &&
        write(p.fd, request, strlen(request)) == (ssize_t)strlen(request)) {
        p.events = POLLIN;
        while (!whole && poll(&p, 1, 2000) == 1) {
            ssize_t n = read(p.fd, buf_reserve(out, 65536), 65535);
            const char *text = (const char *)buf_head(out), *body;

            if (n <= 0)
                break;
            buf_filled(out, (size_t)n);
            buf_head(out)[buf_len(out)] = 0;
            body = strchr(text, '\n');
            whole = text[0] == '$' && body != NULL &&
                    buf_len(out) >= (size_t)(body + 1 - text) + (size_t)atol(text + 1) + 2;
        }
    }
    close(p.fd);
    return whole;
}

void resp_load_slots(struct load *l)
{
    struct buf text = {0};

    for (uint16_t i = 0; i < l->endpoint_count; i++) {
        buf_clear(&text);
        if (!ask(&l->endpoints[i], ask_map, &text))
            continue;
        /* From now on the endpoints are those of the map. */
        l->endpoint_count = 0;
        take_map(l, buf_head(&text), buf_len(&text));
        break;
    }
    buf_free(&text);
    if (l->endpoint_count == 0) {
        fprintf(stderr, "bench-load: no endpoint returned a slot map\n");
        exit(1);
    }
}

/* The command parser of the Redis protocol. Runs in workers; makes no system call and trusts no byte. */
#include "workers/resp/resp_parse.h"

#include "base/check.h"
#include "base/number.h"
#include "base/words.h"
#include "core/limits.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/types.h>

/* What redis-server takes as one argument unless configured otherwise; beyond it is garbage. */
#define REDIS_MAX_BULK (512u << 20)

void resp_parse_init(struct resp_parser *p)
{
    memset(p, 0, sizeof *p);
    p->argv = p->own;
    p->capacity = RESP_INLINE_ARGS;
    p->bulk = -1;
    p->fresh = true;
}

void resp_parse_free(struct resp_parser *p)
{
    if (p->argv != p->own)
        free(p->argv);
    resp_parse_init(p);
}

size_t resp_parse_memory(const struct resp_parser *p)
{
    return p->argv == p->own ? 0 : p->capacity * sizeof *p->argv;
}

static enum resp_status fail(struct resp_parser *p, const char *text)
{
    snprintf(p->error, sizeof p->error, "%s", text);
    return RESP_INVALID;
}

/* Wait for more bytes; what is being skipped need not be kept until then. */
static enum resp_status more(struct resp_parser *p, size_t want)
{
    p->want = want;
    if (p->skipping) {
        p->consumed = p->position;
        p->position = 0;
    }
    return RESP_MORE;
}

/* Arguments are kept as offsets until the command is complete, because the run may move. */
static bool add_arg(struct resp_parser *p, size_t offset, size_t len)
{
    if (p->argc == p->capacity) {
        uint32_t capacity = p->capacity * 2;
        struct slice *argv = malloc(capacity * sizeof *argv);

        if (argv == NULL)
            return false;
        memcpy(argv, p->argv, p->argc * sizeof *argv);
        if (p->argv != p->own)
            free(p->argv);
        p->argv = argv;
        p->capacity = capacity;
    }
    p->argv[p->argc++] = slice_of((const uint8_t *)(uintptr_t)offset, len);
    return true;
}

/* A new command begins: forget the last one. */
static void begin(struct resp_parser *p)
{
    p->fresh = false;
    p->argc = 0;
    p->position = 0;
    p->expected = 0;
    p->bulk = -1;
    p->skipping = false;
    if (p->capacity > RESP_KEEP_ARGS) {
        free(p->argv);
        p->argv = p->own;
        p->capacity = RESP_INLINE_ARGS;
    }
}

static enum resp_status complete(struct resp_parser *p, const uint8_t *data)
{
    p->consumed = p->position;
    p->fresh = true;
    if (p->skipping) {
        p->argc = 0;
        return RESP_TOO_BIG;
    }
    for (uint32_t i = 0; i < p->argc; i++)
        p->argv[i].data = data + (uintptr_t)p->argv[i].data;
    return RESP_COMMAND;
}

/* A decimal number as Redis takes it: no sign but '-', no leading zero, nothing else. */
static bool parse_number(const uint8_t *text, size_t len, int64_t *out)
{
    return number_parse_int64(slice_of(text, len), out) && len - (*out < 0) <= 18;
}

/* Read "<type><number>\r\n" at p->position. RESP_COMMAND: *out is the number and the position is
 * behind the line. As in Redis, the type is looked at when there is a whole line, and the byte after
 * '\r' never. */
static enum resp_status header(struct resp_parser *p, const uint8_t *data, size_t len, char type,
                               int64_t *out)
{
    const uint8_t *line = data + p->position;
    size_t left = len - p->position;
    size_t end = 0;

    /* Nearly all lines are short: look at them without a call. */
    while (end < left && end < 12 && line[end] != '\r')
        end++;
    if (end == 12) {
        const uint8_t *found = memchr(line, '\r', left);
        end = found == NULL ? left : (size_t)(found - line);
    }
    if (end == left && left > LIMIT_INLINE)
        return fail(p, type == '*' ? "too big mbulk count string" : "too big bulk count string");
    if (end + 2 > left)
        return more(p, 0);
    if (line[0] != (uint8_t)type) {
        snprintf(p->error, sizeof p->error, "expected '%c', got '%c'", type,
                 line[0] < ' ' ? ' ' : line[0]);
        return RESP_INVALID;
    }
    if (!parse_number(line + 1, end - 1, out))
        return fail(p, type == '*' ? "invalid multibulk length" : "invalid bulk length");
    p->position += end + 2;
    return RESP_COMMAND;
}

/* The same for the line that nearly all are: whole, well-formed and short. false: look closer. */
static inline bool short_header(size_t *position, const uint8_t *data, size_t len, char type,
                                int64_t *out)
{
    const uint8_t *line = data + *position;

    if (len - *position < 10 || line[0] != (uint8_t)type)
        return false;
    uint32_t n = (uint32_t)line[1] - '0', digit;
    if (n > 9 || (n == 0 && line[2] != '\r'))
        return false;
    size_t i = 2;
    for (; i < 8 && (digit = (uint32_t)line[i] - '0') <= 9; i++)
        n = n * 10 + digit;
    if (line[i] != '\r')
        return false;
    *position += i + 2;
    *out = n;
    return true;
}

/* Publish/subscribe is the same in every database, so the command checks the length of its message itself. */
static bool is_at_message(const struct resp_parser *p, const uint8_t *data)
{
    if (p->skipping || p->argc != 2)
        return false;
    struct slice name = slice_of(data + (uintptr_t)p->argv[0].data, p->argv[0].len);

    return slice_is_word(name, "publish") || slice_is_word(name, "spublish");
}

static enum resp_status bulk_header(struct resp_parser *p, const uint8_t *data, size_t len,
                                    const struct resp_limits *limits)
{
    int64_t n = 0;

    if (!short_header(&p->position, data, len, '$', &n)) {
        enum resp_status status = header(p, data, len, '$', &n);
        if (status != RESP_COMMAND)
            return status;
    }
    if (n < 0 || n > REDIS_MAX_BULK)
        return fail(p, "invalid bulk length");
    if (limits->unauthenticated &&
        (n > LIMIT_STRANGER_BULK || p->position + (size_t)n + 2 > LIMIT_STRANGER_QUERY))
        return fail(p, "unauthenticated bulk length");
    bool fits = (size_t)n <= limits->max_bulk || is_at_message(p, data);

    if (!fits || p->position + (size_t)n + 2 > limits->max_command) {
        if (!p->skipping)
            p->too_long = fits;
        p->skipping = true;
    }
    p->bulk = n;
    p->skip = (size_t)n + 2;
    return RESP_COMMAND;
}

/* The bytes of an argument: keep them, or skip what is too big. */
static enum resp_status bulk_body(struct resp_parser *p, size_t len)
{
    size_t left = len - p->position;

    if (p->skipping) {
        size_t take = p->skip < left ? p->skip : left;

        p->position += take;
        p->skip -= take;
        if (p->skip > 0)
            return more(p, p->skip);
        p->argc++;
    } else {
        if (left < p->skip)
            return more(p, p->skip - left);
        if (!add_arg(p, p->position, (size_t)p->bulk))
            return RESP_NOMEM;
        p->position += p->skip;
    }
    p->bulk = -1;
    return RESP_COMMAND;
}

/* Take the arguments that have arrived whole and that no limit refuses. They need no state between their header and
 * their body. */
static void take_whole_args(struct resp_parser *p, const uint8_t *data, size_t len,
                            const struct resp_limits *limits)
{
    size_t end = len < limits->max_command ? len : limits->max_command, position = p->position;
    uint32_t argc = p->argc, most = p->expected < p->capacity ? p->expected : p->capacity;
    int64_t n = 0;

    for (size_t body = position; argc < most && short_header(&body, data, len, '$', &n) &&
                                 n <= limits->max_bulk && body + (size_t)n + 2 <= end;) {
        p->argv[argc++] = slice_of((const uint8_t *)(uintptr_t)body, (size_t)n);
        position = body += (size_t)n + 2;
    }
    p->argc = argc;
    p->position = position;
}

static enum resp_status multibulk(struct resp_parser *p, const uint8_t *data, size_t len,
                                  const struct resp_limits *limits)
{
    enum resp_status status;

    if (p->expected == 0) {
        int64_t n = 0;

        if (!short_header(&p->position, data, len, '*', &n)) {
            status = header(p, data, len, '*', &n);
            if (status != RESP_COMMAND)
                return status;
        }
        if (n > limits->max_args)
            return fail(p, "invalid multibulk length");
        if (limits->unauthenticated && n > LIMIT_STRANGER_ARGS)
            return fail(p, "unauthenticated multibulk length");
        if (n <= 0)
            return complete(p, data);
        p->expected = (uint32_t)n;
        if (!limits->unauthenticated)
            take_whole_args(p, data, len, limits);
    }
    while (p->argc < p->expected) {
        if (p->bulk < 0) {
            status = bulk_header(p, data, len, limits);
            if (status != RESP_COMMAND)
                return status;
        }
        status = bulk_body(p, len);
        if (status != RESP_COMMAND)
            return status;
    }
    return complete(p, data);
}

static enum resp_status inline_command(struct resp_parser *p, uint8_t *data, size_t len)
{
    uint8_t *newline = memchr(data + p->position, '\n', len - p->position);

    if (newline == NULL) {
        p->position = len;
        return len > LIMIT_INLINE ? fail(p, "too big inline request") : more(p, 0);
    }
    size_t end = (size_t)(newline - data);
    size_t line = end > 0 && data[end - 1] == '\r' ? end - 1 : end;

    for (size_t at = 0; at < line;) {
        if (words_is_space(data[at])) {
            at++;
            continue;
        }
        size_t start = at;
        ssize_t n = words_take(data, line, &at);
        if (n < 0)
            return fail(p, "unbalanced quotes in request");
        if (!add_arg(p, start, (size_t)n))
            return RESP_NOMEM;
    }
    p->position = end + 1;
    return complete(p, data);
}

enum resp_status resp_parse(struct resp_parser *p, uint8_t *data, size_t len,
                            const struct resp_limits *limits)
{
    if (p->fresh)
        begin(p);
    p->consumed = 0;
    p->want = 0;
    ASSERT(p->position <= len);
    if (len == 0)
        return RESP_MORE;
    if (p->expected == 0 && data[0] != '*')
        return inline_command(p, data, len);
    return multibulk(p, data, len, limits);
}

/* The number on the line at *at, which moves past that line, perhaps beyond the input. SIZE_MAX: there is none. */
static inline size_t peek_number(struct slice input, size_t *at, uint8_t type)
{
    enum { DIGITS = 7 };
    size_t n = 0, end = *at + DIGITS + 2 < input.len ? *at + DIGITS + 2 : input.len;

    if (*at >= input.len || input.data[*at] != type)
        return SIZE_MAX;
    for (size_t i = *at + 1; i < end; i++) {
        if (input.data[i] == '\r') {
            *at = i + 2;
            return n;
        }
        n = n * 10 + (uint8_t)(input.data[i] - '0');
    }
    return SIZE_MAX;
}

size_t resp_parse_peek(struct slice input, struct slice words[2])
{
    size_t at = 0, count = peek_number(input, &at, '*');

    if (count < 2 || count > RESP_INLINE_ARGS)
        return 0;
    for (size_t i = 0; i < count; i++) {
        size_t len = peek_number(input, &at, '$');

        if (len == SIZE_MAX || at + len + 2 > input.len)
            return 0;
        if (i < 2)
            words[i] = slice_of(input.data + at, len);
        at += len + 2;
    }
    return at;
}

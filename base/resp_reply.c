/* Writers of replies. Runs in workers; touches nothing but the buffer that it is given. */
#include "base/resp_reply.h"
#include "base/log.h"

#include "base/buf_pool.h"
#include "base/number.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

/* A type, up to 20 digits with a sign, the line end. */
#define HEADER_SIZE 24

void resp_init(struct resp_out *out)
{
    *out = (struct resp_out){.protocol = 2};
}

static void drop_first_chunk(struct resp_out *out)
{
    struct resp_chunk *chunk = out->first;

    out->first = chunk->next;
    out->sealed -= buf_len(&chunk->buf);
    buf_pool_put(&chunk->buf);
    free(chunk);
}

void resp_clear(struct resp_out *out)
{
    while (out->first != NULL)
        drop_first_chunk(out);
    buf_clear(&out->buf);
}

void resp_free(struct resp_out *out)
{
    while (out->first != NULL)
        drop_first_chunk(out);
    buf_pool_put(&out->buf);
}

static void link_chunks(struct resp_out *out, struct resp_chunk *first, struct resp_chunk *last,
                        size_t len)
{
    *(out->first != NULL ? &out->last->next : &out->first) = first;
    out->last = last;
    out->sealed += len;
}

void resp_seal(struct resp_out *out)
{
    struct buf *b = &out->buf;
    struct resp_chunk *chunk = buf_len(b) > 0 ? malloc(sizeof *chunk) : NULL;

    if (chunk == NULL)
        return;
    /* The limits count the bytes of a chunk, so it must not keep much spare room. */
    uint8_t *smaller = b->capacity - b->end > b->end / 4 ? realloc(b->data, b->end) : NULL;
    if (smaller != NULL) {
        b->data = smaller;
        b->capacity = b->end;
    }
    *chunk = (struct resp_chunk){.buf = *b};
    link_chunks(out, chunk, chunk, buf_len(b));
    buf_init(b, 0);
}

void resp_move(struct resp_out *out, struct resp_out *from)
{
    resp_seal_if_large(from);
    if (from->first != NULL) {
        resp_seal(out);
        out->failed |= buf_len(&out->buf) > 0;
        link_chunks(out, from->first, from->last, from->sealed);
        from->first = NULL;
        from->sealed = 0;
    }
    resp_raw(out, buf_head(&from->buf), buf_len(&from->buf));
    buf_clear(&from->buf);
    out->failed |= from->failed;
    resp_seal_if_large(out);
}

void resp_consume(struct resp_out *out, size_t len)
{
    if (out->first == NULL) {
        buf_consume(&out->buf, len);
        return;
    }
    buf_consume(&out->first->buf, len);
    out->sealed -= len;
    if (buf_len(&out->first->buf) == 0)
        drop_first_chunk(out);
}

void resp_read(struct resp_out *out, uint8_t *to, size_t len)
{
    for (size_t at = 0, part; at < len; at += part) {
        struct slice head = resp_head(out);

        part = head.len < len - at ? head.len : len - at;
        memcpy(to + at, head.data, part);
        resp_consume(out, part);
    }
}

static uint8_t *grow(struct resp_out *out, size_t len)
{
    buf_pool_take(&out->buf, len);
    uint8_t *p = buf_reserve(&out->buf, len);

    out->failed |= p == NULL;
    return p;
}

static uint8_t *reserve(struct resp_out *out, size_t len)
{
    struct buf *b = &out->buf;

    return b->capacity - b->end >= len ? b->data + b->end : grow(out, len);
}

void resp_raw(struct resp_out *out, const void *data, size_t len)
{
    uint8_t *p = len == 0 ? NULL : reserve(out, len);

    if (p == NULL)
        return;
    memcpy(p, data, len);
    out->buf.end += len;
}

/* Write "<type><n>\r\n" at p; returns its length, at most HEADER_SIZE. */
__attribute__((always_inline)) static inline size_t put_header(uint8_t *p, char type, int64_t n)
{
    uint8_t digits[20];
    size_t count = 0, len = 0;
    uint64_t left = n < 0 ? -(uint64_t)n : (uint64_t)n;

    p[len++] = (uint8_t)type;
    if (n >= 0 && n < 1000) { /* most lengths */
        unsigned small = (unsigned)n;

        p[len] = (uint8_t)('0' + small / 100);
        len += small >= 100;
        p[len] = (uint8_t)('0' + small / 10 % 10);
        len += small >= 10;
        p[len] = (uint8_t)('0' + small % 10);
        memcpy(p + len + 1, "\r\n", 2);
        return len + 3;
    }
    if (n < 0)
        p[len++] = '-';
    do {
        digits[count++] = (uint8_t)('0' + left % 10);
        left /= 10;
    } while (left > 0);
    while (count > 0)
        p[len++] = digits[--count];
    p[len++] = '\r';
    p[len++] = '\n';
    return len;
}

static void header(struct resp_out *out, char type, int64_t n)
{
    uint8_t *p = reserve(out, HEADER_SIZE);

    if (p != NULL)
        out->buf.end += put_header(p, type, n);
}

void resp_simple(struct resp_out *out, const char *text)
{
    resp_raw(out, "+", 1);
    resp_raw(out, text, strlen(text));
    resp_raw(out, "\r\n", 2);
}

void resp_ok(struct resp_out *out)
{
    resp_raw(out, "+OK\r\n", 5);
}

void resp_error(struct resp_out *out, const char *text)
{
    size_t len = strlen(text);

    while (len > 0 && (text[len - 1] == '\r' || text[len - 1] == '\n'))
        len--;
    uint8_t *p = reserve(out, len + 3);
    if (p == NULL)
        return;
    p[0] = '-';
    for (size_t i = 0; i < len; i++)
        p[1 + i] = text[i] == '\r' || text[i] == '\n' ? ' ' : (uint8_t)text[i];
    p[len + 1] = '\r';
    p[len + 2] = '\n';
    out->buf.end += len + 3;
}

void resp_errorf(struct resp_out *out, const char *format, ...)
{
    char text[512];

    FORMAT_ARGUMENTS(text, sizeof text, format);
    resp_error(out, text);
}

void resp_integer(struct resp_out *out, int64_t n)
{
    header(out, ':', n);
}

uint8_t *resp_bulk_space(struct resp_out *out, size_t len)
{
    uint8_t *p = reserve(out, HEADER_SIZE + len + 2);

    if (p == NULL)
        return NULL;
    size_t header_len = put_header(p, '$', (int64_t)len);

    p += header_len;
    p[len] = '\r';
    p[len + 1] = '\n';
    out->buf.end += header_len + len + 2;
    return p;
}

void resp_bulk(struct resp_out *out, struct slice s)
{
    uint8_t *p = resp_bulk_space(out, s.len);

    if (p != NULL && s.len > 0)
        memcpy(p, s.data, s.len);
}

void resp_text(struct resp_out *out, const char *text)
{
    resp_bulk(out, slice_str(text));
}

void resp_null(struct resp_out *out)
{
    if (out->protocol == 3)
        resp_raw(out, "_\r\n", 3);
    else
        resp_raw(out, "$-1\r\n", 5);
}

void resp_null_array(struct resp_out *out)
{
    if (out->protocol == 3)
        resp_raw(out, "_\r\n", 3);
    else
        resp_raw(out, "*-1\r\n", 5);
}

void resp_bool(struct resp_out *out, bool value)
{
    if (out->protocol == 3)
        resp_raw(out, value ? "#t\r\n" : "#f\r\n", 4);
    else
        resp_integer(out, value);
}

void resp_double(struct resp_out *out, double value)
{
    char buffer[NUMBER_DOUBLE_SIZE];
    struct slice text = number_format_double(value, buffer);

    if (out->protocol != 3) {
        resp_bulk(out, text);
        return;
    }
    resp_raw(out, ",", 1);
    resp_raw(out, text.data, text.len);
    resp_raw(out, "\r\n", 2);
}

void resp_verbatim(struct resp_out *out, const char *format, struct slice s)
{
    if (out->protocol != 3) {
        resp_bulk(out, s);
        return;
    }
    header(out, '=', (int64_t)s.len + 4);
    resp_raw(out, format, 3);
    resp_raw(out, ":", 1);
    resp_raw(out, s.data, s.len);
    resp_raw(out, "\r\n", 2);
}

void resp_printf(struct resp_out *text, const char *format, ...)
{
    char stack[1024], *line = stack;
    va_list args, again;

    va_start(args, format);
    va_copy(again, args);
    int len = vsnprintf(stack, sizeof stack, format, args);
    va_end(args);
    if (len >= (int)sizeof stack) {
        line = (char *)reserve(text, (size_t)len + 1);
        if (line != NULL) {
            vsnprintf(line, (size_t)len + 1, format, again);
            text->buf.end += (size_t)len;
        }
    } else if (len > 0) {
        resp_raw(text, line, (size_t)len);
    }
    va_end(again);
}

void resp_take_text(struct resp_out *out, struct resp_out *text)
{
    resp_verbatim(out, "txt", buf_slice(&text->buf));
    out->failed |= text->failed;
    resp_free(text);
}

void resp_take(struct resp_out *out, struct resp_out *elements)
{
    resp_raw(out, buf_head(&elements->buf), buf_len(&elements->buf));
    out->failed |= elements->failed;
    resp_free(elements);
}

void resp_array(struct resp_out *out, size_t count)
{
    header(out, '*', (int64_t)count);
}

void resp_map(struct resp_out *out, size_t pairs)
{
    if (out->protocol == 3)
        header(out, '%', (int64_t)pairs);
    else
        header(out, '*', (int64_t)pairs * 2);
}

void resp_set(struct resp_out *out, size_t count)
{
    header(out, out->protocol == 3 ? '~' : '*', (int64_t)count);
}

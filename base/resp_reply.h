/* The reply side of the Redis protocol, version 2 and 3: writers that append to a buffer. In RESP2 a
 * map is a flat array, a set an array, a double, a big number and a verbatim string are bulk
 * strings, a boolean is 1 or 0. Source: redis.io, "Redis serialization protocol specification". */
#ifndef CLOCKWISE_BASE_RESP_REPLY_H
#define CLOCKWISE_BASE_RESP_REPLY_H

#include "base/buf.h"

/* A buffer of this many bytes is sealed and linked instead of grown or copied. */
#define RESP_CHUNK ((size_t)256 << 10)

/* A sealed buffer: nothing is appended to it any more. */
struct resp_chunk {
    struct resp_chunk *next;
    struct buf buf;
};

/* Where replies go. failed: there was no memory and something is missing; the connection must be
 * closed. The buffer is owned. */
struct resp_out {
    struct buf buf;                  /* the newest bytes; writers append here */
    struct resp_chunk *first, *last; /* older bytes, oldest first; only after a seal or a move */
    size_t sealed;                   /* bytes in the chunks that have not been consumed */
    uint8_t protocol;                /* 2 or 3 */
    bool failed;
};

void resp_init(struct resp_out *out);
void resp_free(struct resp_out *out);

static inline size_t resp_len(const struct resp_out *out)
{
    return out->sealed + buf_len(&out->buf);
}

static inline bool resp_has_memory(const struct resp_out *out)
{
    return out->buf.data != NULL || out->first != NULL;
}

/* Turn out->buf into a chunk, so that appending never copies these bytes again. Afterwards out->buf
 * no longer holds the whole output. Without memory nothing changes. */
void resp_seal(struct resp_out *out);

static inline void resp_seal_if_large(struct resp_out *out)
{
    if (buf_len(&out->buf) >= RESP_CHUNK)
        resp_seal(out);
}

/* Append everything in `from` and leave it empty. Copies less than RESP_CHUNK bytes. */
void resp_move(struct resp_out *out, struct resp_out *from);

/* The oldest bytes that are contiguous, and dropping up to that many of them. */
static inline struct slice resp_head(const struct resp_out *out)
{
    const struct buf *b = out->first != NULL ? &out->first->buf : &out->buf;

    return buf_slice(b);
}

void resp_consume(struct resp_out *out, size_t len);

/* Copy the oldest `len` bytes, and drop them. */
void resp_read(struct resp_out *out, uint8_t *to, size_t len);

/* Drop all bytes but keep the memory of out->buf. */
void resp_clear(struct resp_out *out);

/* Bytes as they are, already in the protocol. */
void resp_raw(struct resp_out *out, const void *data, size_t len);

/* A simple string; text has no line ends. */
void resp_simple(struct resp_out *out, const char *text);
void resp_ok(struct resp_out *out);

/* An error: "-" text. As in Redis, line ends in the text become spaces, and those at its end fall away. */
void resp_error(struct resp_out *out, const char *text);
void resp_errorf(struct resp_out *out, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

void resp_integer(struct resp_out *out, int64_t n);
void resp_bulk(struct resp_out *out, struct slice s);
/* A bulk string whose bytes the caller fills in. NULL without memory. */
uint8_t *resp_bulk_space(struct resp_out *out, size_t len);
void resp_text(struct resp_out *out, const char *text); /* a bulk string */
void resp_null(struct resp_out *out);
void resp_null_array(struct resp_out *out);
void resp_bool(struct resp_out *out, bool value);
void resp_double(struct resp_out *out, double value);

/* Verbatim text: format is three letters, "txt" or "mkd". */
void resp_verbatim(struct resp_out *out, const char *format, struct slice s);

/* Text that is put together in a buffer of its own before its length is known: printf into it, then
 * reply it as verbatim text; or elements collected before their number is known: then append them.
 * Both free what they take from. */
void resp_printf(struct resp_out *text, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
void resp_take_text(struct resp_out *out, struct resp_out *text);
void resp_take(struct resp_out *out, struct resp_out *elements);

/* Headers: the elements follow. A map has `pairs` keys, each followed by its value. */
void resp_array(struct resp_out *out, size_t count);
void resp_map(struct resp_out *out, size_t pairs);
void resp_set(struct resp_out *out, size_t count);

#endif

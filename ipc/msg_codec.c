/* The only file in ipc/ that includes msgpack.h. Runs in every process.
 *
 * An X-macro turns each message into three functions, which bound, write and read its fields in order. Messages are
 * flat, so the decoder reads them in one pass, without msgpack-c and without memory of its own. */
#include "ipc/msg_codec.h"

#include "base/check.h"
#include "base/err.h"
#include "ipc/msg_check.h"

#include <msgpack.h>

#define COUNT(table) (sizeof(table) / sizeof((table)[0]))

/* The room is reserved beforehand, so the writer only moves a cursor and cannot fail. */
static int write_out(void *cursor, const char *data, size_t len)
{
    uint8_t **at = cursor;

    memcpy(*at, data, len);
    *at += len;
    return 0;
}

static uint8_t *put_array(uint8_t *at, uint32_t count)
{
    msgpack_pack_array(&(msgpack_packer){&at, write_out}, count);
    return at;
}

static uint8_t *put_number(uint8_t *at, uint64_t n)
{
    msgpack_pack_uint64(&(msgpack_packer){&at, write_out}, n);
    return at;
}

static uint8_t *put_bytes(uint8_t *at, struct slice s)
{
    ASSERT(s.len <= UINT32_MAX);
    msgpack_pack_bin(&(msgpack_packer){&at, write_out}, s.len);
    return slice_copy(at, s);
}

/* After a failure or the array's last element, every field reads as zero or empty. */
struct reader {
    struct slice in;
    uint64_t left; /* elements of the array */
    bool failed;
};

/* A msgpack format family. Its first byte holds a small number itself, or says how many bytes of a number follow. */
struct family {
    uint8_t small, small_count; /* the first byte for 0, and how many numbers have such a byte */
    uint8_t first, count;       /* the first bytes of the longer forms, each twice as wide */
    uint8_t width;              /* of the number after `first` */
};

static const struct family numbers = {0x00, 128, 0xcc, 4, 1}, binaries = {0, 0, 0xc4, 3, 1},
                           arrays = {0x90, 16, 0xdc, 2, 2};

static uint64_t fail(struct reader *r)
{
    r->failed = true;
    r->left = 0;
    return 0;
}

/* The value of the next element if it is a number, or its length if it is a binary or an array. */
static inline uint64_t take_head(struct reader *r, const struct family *f)
{
    if (r->left == 0)
        return 0;
    if (r->in.len == 0)
        return fail(r);
    const uint8_t *at = r->in.data;
    uint8_t small = (uint8_t)(at[0] - f->small), form = (uint8_t)(at[0] - f->first);
    uint64_t n = 0;

    r->left--;
    if (small < f->small_count) {
        slice_skip(&r->in, 1);
        return small;
    }
    if (form >= f->count || (size_t)f->width << form >= r->in.len)
        return fail(r);
    size_t width = (size_t)f->width << form;

    for (size_t i = 1; i <= width; i++)
        n = n << 8 | at[i];
    slice_skip(&r->in, 1 + width);
    return n;
}

static uint64_t take_number(struct reader *r, uint64_t most)
{
    uint64_t n = take_head(r, &numbers);

    return n <= most ? n : fail(r);
}

static struct slice take_bytes(struct reader *r)
{
    if (r->left == 0)
        return slice_of(NULL, 0);
    uint64_t len = take_head(r, &binaries);
    struct slice s = slice_of(r->in.data, len <= r->in.len ? len : fail(r));

    slice_skip(&r->in, s.len);
    return s;
}

struct shape {
    size_t (*bound)(const void *fields); /* NULL: no message has this number */
    uint8_t *(*put)(uint8_t *at, const void *fields);
    void (*take)(struct reader *r, void *fields);
    uint32_t elements; /* the number and the fields */
};

#define SHAPES         "core/proto/msg.def"
#define SHAPE_OF(name) msg_##name
#define SHAPE_TABLE    msg_shapes
#include "ipc/msg_shape.def"

#define SHAPES         "ipc/control.def"
#define SHAPE_OF(name) control_##name
#define SHAPE_TABLE    control_shapes
#include "ipc/msg_shape.def"

#define SHAPES         "core/proto/gossip.def"
#define SHAPE_OF(name) gossip_##name
#define SHAPE_TABLE    gossip_shapes
#include "ipc/msg_shape.def"

#define SHAPES         "core/proto/repair.def"
#define SHAPE_OF(name) repair_##name
#define SHAPE_TABLE    repair_shapes
#include "ipc/msg_shape.def"

static int encode(const struct shape *shape, uint32_t number, const void *fields, struct buf *out)
{
    size_t bound = shape->bound(fields);
    uint8_t *start = buf_reserve(out, bound);

    if (start == NULL)
        return out->limit != 0 && bound > out->limit - buf_len(out) ? -ERR_LIMIT : -ERR_NOMEM;
    uint8_t *end = shape->put(put_number(put_array(start, shape->elements), number), fields);

    ASSERT((size_t)(end - start) <= bound);
    buf_filled(out, (size_t)(end - start));
    return 0;
}

/* Decode the first value of *in as a message of a table and move *in past it. */
static int decode(const struct shape *table, size_t table_size, struct slice *in, uint32_t *number,
                  void *fields)
{
    struct reader r = {.in = *in, .left = 1};

    r.left = take_head(&r, &arrays);
    if (r.left == 0)
        return -ERR_FORMAT;
    *number = (uint32_t)take_number(&r, table_size - 1);
    if (r.failed || table[*number].bound == NULL)
        return -ERR_FORMAT;
    table[*number].take(&r, fields);
    /* The fields that a newer version has added may be of any type. */
    size_t len = r.left == 0 ? in->len - r.in.len : msg_check_value(*in);

    if (r.failed || len == 0)
        return -ERR_FORMAT;
    slice_skip(in, len);
    return 0;
}

static const struct shape *shape_of(const struct shape *table, size_t size, unsigned kind)
{
    ASSERT(kind < size && table[kind].bound != NULL);
    return &table[kind];
}

int msg_codec_encode(const struct msg *m, struct buf *out)
{
    return encode(shape_of(msg_shapes, COUNT(msg_shapes), m->kind), m->kind, &m->u, out);
}

int msg_codec_encode_control(const struct control *m, struct buf *out)
{
    return encode(shape_of(control_shapes, COUNT(control_shapes), m->kind), m->kind, &m->u, out);
}

int msg_codec_encode_gossip(const struct gossip *m, struct buf *out)
{
    return encode(shape_of(gossip_shapes, COUNT(gossip_shapes), m->kind), m->kind, &m->u, out);
}

int msg_codec_encode_repair(const struct repair *m, struct buf *out)
{
    return encode(shape_of(repair_shapes, COUNT(repair_shapes), m->kind), m->kind, &m->u, out);
}

size_t msg_codec_bound_repair(const struct repair *m)
{
    return shape_of(repair_shapes, COUNT(repair_shapes), m->kind)->bound(&m->u);
}

size_t msg_codec_bound(const struct msg *m)
{
    return shape_of(msg_shapes, COUNT(msg_shapes), m->kind)->bound(&m->u);
}

static int decode_whole(const struct shape *shapes, size_t count, struct slice in, uint32_t *kind,
                        void *body)
{
    return decode(shapes, count, &in, kind, body) != 0 || in.len != 0 ? -ERR_FORMAT : 0;
}

int msg_codec_decode(struct slice in, struct msg *out)
{
    return decode_whole(msg_shapes, COUNT(msg_shapes), in, &out->kind, &out->u);
}

int msg_codec_decode_control(struct slice in, struct control *out)
{
    return decode_whole(control_shapes, COUNT(control_shapes), in, &out->kind, &out->u);
}

int msg_codec_decode_repair(struct slice in, struct repair *out)
{
    return decode_whole(repair_shapes, COUNT(repair_shapes), in, &out->kind, &out->u);
}

int msg_codec_next_gossip(struct slice *in, struct gossip *out)
{
    return decode(gossip_shapes, COUNT(gossip_shapes), in, &out->kind, &out->u);
}

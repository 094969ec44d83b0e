/* Keys, contents and meaning of receipts. Runs in workers and in the simulator. */
#include "core/available/object/receipt.h"

#include "base/check.h"
#include "base/hash.h"
#include "base/varint.h"
#include "core/available/object/object_codec.h"

enum { MARK_AT = 4, POSITION_AT = 12, ID_AT = POSITION_AT + POSITION_BYTES };

static const char mark[] = "\0receipt";

/* Four sums give each slot, and one of them has no closing brace in its bytes. */
static void write_tag(uint16_t slot, uint8_t *tag)
{
    tag[0] = '{';
    tag[3] = '}';
    for (uint32_t crc = slot; crc <= UINT16_MAX; crc += LIMIT_SLOTS) {
        hash_crc16_invert((uint16_t)crc, tag + 1);
        if (tag[1] != '}' && tag[2] != '}')
            return;
    }
    UNREACHABLE();
}

struct slice receipt_key(const struct position *object, uint64_t id, uint8_t room[RECEIPT_KEY])
{
    write_tag(position_slot(object), room);
    memcpy(room + MARK_AT, mark, POSITION_AT - MARK_AT);
    memcpy(room + POSITION_AT, object->b, POSITION_BYTES);
    store_le64(room + ID_AT, id);
    return slice_of(room, RECEIPT_KEY);
}

bool receipt_parse_key(struct slice key, struct position *object, uint64_t *id)
{
    uint8_t room[RECEIPT_KEY];

    if (key.len != RECEIPT_KEY || key.data[MARK_AT] != mark[0])
        return false;
    memcpy(object->b, key.data + POSITION_AT, POSITION_BYTES);
    *id = load_le64(key.data + ID_AT);
    return slice_equal(key, receipt_key(object, *id, room));
}

struct slice receipt_encode(struct slice key, const struct request_id *x,
                            uint8_t room[RECEIPT_BYTES])
{
    struct sibling s = {.dot = x->dot, .time = x->time, .flags = SIBLING_TOMBSTONE};
    struct causal seen;
    struct object_front front = {.key = key, .causal = &seen, .sibling_count = 1};

    causal_clear(&seen);
    ASSERT(causal_raise(&seen, x->dot.vnode, x->dot.n) == 0);
    ASSERT(object_bound(&front, OBJECT_SIBLING_MAX) <= RECEIPT_BYTES);
    uint8_t *end = object_encode_sibling(object_encode_front(room, &front), &s);

    object_encode_finish(room, end);
    return slice_of(room, (size_t)(end - room));
}

void receipt_decode(const struct object *o, struct receipt *out)
{
    struct sibling s;

    out->count = 0;
    for (size_t cursor = 0; out->count < RECEIPT_EXECUTIONS && object_next(o, &cursor, &s);)
        out->of[out->count++] = (struct execution){s.dot, s.time};
}

struct dot receipt_earlier(const struct receipt *r, const struct object *o)
{
    for (uint32_t i = 0; i < r->count; i++)
        if (causal_covers(&o->causal, r->of[i].dot))
            return r->of[i].dot;
    return (struct dot){0, 0};
}

/* Of an execution that the object still remembers, it knows better than a receipt what has become. */
static bool has_forgotten(const struct object *o, struct dot dot)
{
    for (uint32_t i = 0; i < o->id_count; i++)
        if (dot_equal(o->ids[i].dot, dot))
            return false;
    return causal_covers(&o->causal, dot);
}

static bool has_newer(const struct object *o, uint64_t time, struct dot but)
{
    struct sibling s;

    for (size_t cursor = 0; object_next(o, &cursor, &s);)
        if (s.time > time && !dot_equal(s.dot, but))
            return true;
    return false;
}

bool receipt_voids(const struct receipt *r, const struct object *o, const struct request_id *x)
{
    for (uint32_t i = 0; x->informed && i < r->count; i++)
        if (has_forgotten(o, r->of[i].dot) && has_newer(o, r->of[i].time, x->dot))
            return true;
    return false;
}

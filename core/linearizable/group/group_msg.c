/* The codec of group_msg.h, driven by the two lists of messages. */
#include "core/linearizable/group/group_msg.h"

#include "base/check.h"
#include "base/err.h"
#include "base/varint.h"

enum field_type { FIELD_U8, FIELD_U32, FIELD_U64, FIELD_BYTES };

struct field {
    enum field_type type;
    void *at;
};

#define FIELDS_MAX 20

/* Each function lists the fields of *m and returns their count, or 0 for an unknown kind. */

static unsigned group_fields(struct group_msg *m, struct field *f)
{
    unsigned n = 0;

    switch (m->kind) {
#define MESSAGE(name, number, text)                                                                \
    case GROUP_MSG_##name: {                                                                       \
        struct group_msg_##name *one = &m->u.name;
#include "core/linearizable/group/group_msg_fields.def"

#include "core/linearizable/group/group_msg.def"
    }
    return n;
}

static unsigned raft_fields(struct raft_msg *m, struct field *f)
{
    unsigned n = 0;

    switch (m->kind) {
#define MESSAGE(name, number, text)                                                                \
    case RAFT_MSG_##name: {                                                                        \
        struct raft_msg_##name *one = &m->u.name;
#include "core/linearizable/group/group_msg_fields.def"

#include "core/linearizable/raft/raft_msg.def"
    }
    return n;
}

static uint64_t number_of(const struct field *f)
{
    switch (f->type) {
    case FIELD_U8:
        return *(const uint8_t *)f->at;
    case FIELD_U32:
        return *(const uint32_t *)f->at;
    case FIELD_U64:
        return *(const uint64_t *)f->at;
    default:
        return ((const struct slice *)f->at)->len;
    }
}

static int encode(struct buf *out, uint8_t kind, const struct field *fields, unsigned count)
{
    size_t room = 2 + (size_t)count * VARINT_MAX;

    ASSERT(count > 0 && count <= FIELDS_MAX);
    for (unsigned i = 0; i < count; i++)
        room += fields[i].type == FIELD_BYTES ? number_of(&fields[i]) : 0;
    uint8_t *start = buf_reserve(out, room), *p = start;

    if (start == NULL)
        return -ERR_NOMEM;
    *p++ = kind;
    *p++ = (uint8_t)count;
    for (unsigned i = 0; i < count; i++) {
        uint64_t number = number_of(&fields[i]);

        p = varint_store(p, number);
        if (fields[i].type == FIELD_BYTES && number > 0) {
            memcpy(p, ((const struct slice *)fields[i].at)->data, number);
            p += number;
        }
    }
    ASSERT((size_t)(p - start) <= room);
    buf_filled(out, (size_t)(p - start));
    return 0;
}

int group_msg_encode(struct buf *out, const struct group_msg *m)
{
    struct field fields[FIELDS_MAX];
    struct group_msg copy = *m;
    unsigned count = group_fields(&copy, fields);
    bool ends_with_commit =
        m->kind == GROUP_MSG_ANSWER || (m->kind >= GROUP_MSG_WOKEN && m->kind <= GROUP_MSG_PIECE);

    /* The decoder supplies trailing zeros. */
    if (m->kind == GROUP_MSG_ANSWER && m->u.ANSWER.shard_bits == 0 && m->u.ANSWER.ordered == 0)
        count -= 2;
    else if (m->kind == GROUP_MSG_ANSWER)
        ends_with_commit = false;
    count -= ends_with_commit && number_of(&fields[count - 1]) == 0;
    if (m->kind == GROUP_MSG_FORWARD && m->u.FORWARD.labels.len == 0)
        count -= m->u.FORWARD.backlog_ms == 0 ? 2 : 1;
    return encode(out, (uint8_t)m->kind, fields, count);
}

int group_msg_encode_raft(struct buf *out, const struct raft_msg *m)
{
    struct field fields[FIELDS_MAX];
    struct raft_msg copy = *m;
    unsigned count = raft_fields(&copy, fields);

    if (m->kind == RAFT_MSG_HEARTBEAT && m->u.HEARTBEAT.advancing == 0)
        count -= m->u.HEARTBEAT.retained == 0 ? 2 : 1;
    if (m->kind == RAFT_MSG_SNAPSHOT && m->u.SNAPSHOT.nonce == 0)
        count -= 3;
    count -= m->kind == RAFT_MSG_APPEND_DONE && m->u.APPEND_DONE.pause_ms == 0;
    count -= m->kind == RAFT_MSG_SNAPSHOT_DONE && !m->u.SNAPSHOT_DONE.missing;
    return encode(out, (uint8_t)m->kind, fields, count);
}

static bool take_field(struct slice *rest, const struct field *f)
{
    uint64_t number;

    if (!varint_take(rest, &number))
        return false;
    switch (f->type) {
    case FIELD_U8:
        *(uint8_t *)f->at = (uint8_t)number;
        return number <= UINT8_MAX;
    case FIELD_U32:
        *(uint32_t *)f->at = (uint32_t)number;
        return number <= UINT32_MAX;
    case FIELD_U64:
        *(uint64_t *)f->at = number;
        return true;
    default:
        return slice_take(rest, number, f->at);
    }
}

static int decode(struct slice *rest, const struct field *fields, unsigned known)
{
    ASSERT(known <= FIELDS_MAX);
    if (known == 0 || rest->len < 2 || rest->data[1] > known)
        return -ERR_FORMAT;
    unsigned count = rest->data[1];

    slice_skip(rest, 2);
    for (unsigned i = 0; i < count; i++)
        if (!take_field(rest, &fields[i]))
            return -ERR_FORMAT;
    return 0;
}

int group_msg_decode(struct slice *rest, struct group_msg *m)
{
    struct field fields[FIELDS_MAX];

    memset(m, 0, sizeof *m);
    m->kind = rest->len > 0 ? rest->data[0] : 0;
    return decode(rest, fields, group_fields(m, fields));
}

int group_msg_decode_raft(struct slice *rest, struct raft_msg *m)
{
    struct field fields[FIELDS_MAX];

    memset(m, 0, sizeof *m);
    m->kind = rest->len > 0 ? rest->data[0] : 0;
    return decode(rest, fields, raft_fields(m, fields));
}

#define ITEMS_AHEAD 128 /* bytes */

uint8_t *group_msg_add_item(struct buf *out, uint8_t tag, size_t len)
{
    size_t size = 1 + varint_size(len) + len;
    uint8_t *p = buf_reserve(out, size);

    if (p == NULL)
        return NULL;
    buf_filled(out, size);
    __builtin_prefetch(p + size + ITEMS_AHEAD); /* a pipeline's next items follow */
    *p = tag;
    return varint_store(p + 1, len);
}

bool group_msg_take_item(struct slice *rest, struct group_item *item)
{
    if (rest->len == 0)
        return false;
    struct slice bytes;
    const uint8_t *start = rest->data, *end = start + rest->len;
    const uint8_t *after = varint_load_string(start + 1, end, &bytes);

    if (after == NULL)
        return false;
    *item = (struct group_item){*start, bytes};
    *rest = slice_of(after, (size_t)(end - after));
    return true;
}

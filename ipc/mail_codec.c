/* Messages as they are in memory. Runs in workers. The code for each message is made from the list of its
 * fields. */
#include "ipc/mail_codec.h"

#include "base/check.h"
#include "base/err.h"

#define NUMBER sizeof(uint32_t) /* of the message, in front */

size_t mail_codec_size(const struct msg *m)
{
    size_t size = NUMBER;

    switch (m->kind) {
#define MESSAGE(name, number, text)                                                                \
    case number: {                                                                                 \
        const struct msg_##name *body = &m->u.name;                                                \
        size += sizeof *body;
#define BYTES(field) size += body->field.len;
#define END(name)                                                                                  \
    return size;                                                                                   \
    }
#include "core/proto/msg.def"
    }
    check_panic("unknown message kind %d", (int)m->kind);
}

size_t mail_codec_encode(const struct msg *m, uint8_t *to, size_t room)
{
    uint32_t number = m->kind;
    size_t size;

    switch (m->kind) {
#define MESSAGE(name, number, text)                                                                \
    case number: {                                                                                 \
        const struct msg_##name *body = &m->u.name;                                                \
        size = NUMBER + sizeof *body;                                                              \
        if (size > room)                                                                           \
            return 0;                                                                              \
        memcpy(to + NUMBER, body, sizeof *body);
#define BYTES(field)                                                                               \
    if (body->field.len > room - size)                                                             \
        return 0;                                                                                  \
    memset(to + NUMBER + ((const uint8_t *)&body->field.data - (const uint8_t *)body), 0,          \
           sizeof body->field.data);                                                               \
    if (body->field.len > 0)                                                                       \
        memcpy(to + size, body->field.data, body->field.len);                                      \
    size += body->field.len;
#define END(name)                                                                                  \
    break;                                                                                         \
    }
#include "core/proto/msg.def"
    default:
        check_panic("unknown message kind %d", (int)m->kind);
    }
    memcpy(to, &number, NUMBER);
    return size;
}

int mail_codec_decode(struct slice in, struct msg *out)
{
    uint32_t number;
    bool good = true;

    if (in.len < NUMBER)
        return -ERR_FORMAT;
    memcpy(&number, in.data, NUMBER);
    in = slice_of(in.data + NUMBER, in.len - NUMBER);
    out->kind = number;
    switch (number) {
#define MESSAGE(name, number, text)                                                                \
    case number: {                                                                                 \
        struct msg_##name *body = &out->u.name;                                                    \
        if (in.len < sizeof *body)                                                                 \
            return -ERR_FORMAT;                                                                    \
        memcpy(body, in.data, sizeof *body);                                                       \
        in = slice_of(in.data + sizeof *body, in.len - sizeof *body);
#define BYTES(field) good = good && slice_take(&in, body->field.len, &body->field);
#define END(name)                                                                                  \
    return good && in.len == 0 ? 0 : -ERR_FORMAT;                                                  \
    }
#include "core/proto/msg.def"
    default:
        return -ERR_FORMAT;
    }
}

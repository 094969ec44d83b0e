/* The bytes that group sets send each other. Pure. Decoders accept any bytes.
 *
 *   payload   messages, up to the end
 *   message   its number(1), the count of its fields(1), the fields
 *   field     a varint; for BYTES a length and the bytes
 *   item      a tag(1), a length and the bytes: one request or reply
 *
 * A field that the sender lacks is 0 or empty. A sender adds fields only in a later protocol version. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_MSG_H
#define CLOCKWISE_CORE_GROUP_GROUP_MSG_H

#include "base/buf.h"
#include "core/linearizable/raft/raft_msg.h"

#define MESSAGES           "core/linearizable/group/group_msg.def"
#define MESSAGE_ONE(name)  group_msg_##name
#define MESSAGE_KIND(name) GROUP_MSG_##name
#define MESSAGE_KINDS      group_msg_kind
#define MESSAGE_ANY        group_msg
#include "base/message_types.def"

/* Append a message. 0, or the error of buf_append() with nothing appended. */
int group_msg_encode(struct buf *out, const struct group_msg *m);
int group_msg_encode_raft(struct buf *out, const struct raft_msg *m);

/* Is the first message of a payload that is not empty one of Raft's? */
static inline bool group_msg_is_raft(struct slice payload)
{
    return payload.data[0] < GROUP_MSG_PING;
}

/* Decode the first message of *rest and advance *rest. 0 or -ERR_FORMAT. */
int group_msg_decode(struct slice *rest, struct group_msg *m);
int group_msg_decode_raft(struct slice *rest, struct raft_msg *m);

/* A request that is answered early stays in its session until those before it end. It does not count
 * toward LIMIT_GROUP_PENDING while all sessions of the worker have fewer requests than this. */
#define GROUP_SPAN_REQUESTS 65536

struct group_item {
    uint8_t tag;
    struct slice bytes;
};

/* Append an item's tag and length, and return where its bytes go. NULL without memory. */
uint8_t *group_msg_add_item(struct buf *out, uint8_t tag, size_t len);

/* Decode the first item of *rest and advance *rest. False if there is no whole item. */
bool group_msg_take_item(struct slice *rest, struct group_item *item);

#endif

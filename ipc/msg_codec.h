/* msgpack encoding of every message table: core/proto/msg.def (between workers), core/proto/gossip.def (between
 * gossipds), core/proto/repair.def (antientropyd), ipc/control.def (inside one node). The only module that knows msgpack-c.
 *
 * A message is a msgpack array [number, field, ...]. Decoders ignore fields past the ones they know
 * and set missing ones to zero or empty, so that a newer side may add fields at the end. Unknown
 * numbers, other types and values out of a field's range are -ERR_FORMAT. ipc/msg_check.h walks
 * the fields that a decoder does not know.
 *
 * Nothing here blocks. Encoding allocates nothing but growth of the buffer; decoding allocates
 * nothing. */
#ifndef CLOCKWISE_IPC_MSG_CODEC_H
#define CLOCKWISE_IPC_MSG_CODEC_H

#include "base/buf.h"
#include "core/proto/gossip.h"
#include "core/proto/msg.h"
#include "core/proto/repair.h"
#include "ipc/control.h"

/* Append the encoded message to out. The bytes of BYTES fields are copied once, straight into out:
 * room for the whole message is reserved first. -ERR_LIMIT or -ERR_NOMEM leave out as it was. */
int msg_codec_encode(const struct msg *m, struct buf *out);
int msg_codec_encode_control(const struct control *m, struct buf *out);
int msg_codec_encode_gossip(const struct gossip *m, struct buf *out);
int msg_codec_encode_repair(const struct repair *m, struct buf *out);

/* No more than so many bytes are needed to encode it. */
size_t msg_codec_bound(const struct msg *m);
size_t msg_codec_bound_repair(const struct repair *m);

/* Decode a message that fills `in` exactly. BYTES fields point into `in` and stay valid as long as
 * its bytes do. -ERR_FORMAT; *out is then undefined. */
int msg_codec_decode(struct slice in, struct msg *out);
int msg_codec_decode_control(struct slice in, struct control *out);
int msg_codec_decode_repair(struct slice in, struct repair *out);

/* Decode the first of several messages that follow one another and move *in past it. */
int msg_codec_next_gossip(struct slice *in, struct gossip *out);

#endif

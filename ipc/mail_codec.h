/* Messages between workers of one node: each structure of core/proto/msg.def as it is in memory, behind its number,
 * and the bytes of its BYTES fields behind that. Both ends are of one build: the fingerprint of the mailboxes
 * covers all structures (shm/mailbox_layout.c). No pointer is passed on, no length believed.
 *
 * Nothing here blocks or allocates. */
#ifndef CLOCKWISE_IPC_MAIL_CODEC_H
#define CLOCKWISE_IPC_MAIL_CODEC_H

#include "core/proto/msg.h"

/* So many bytes does it take. */
size_t mail_codec_size(const struct msg *m);

/* Write exactly that many bytes, and return their number. 0 if they exceed `room`, which may then have been
 * overwritten. */
size_t mail_codec_encode(const struct msg *m, uint8_t *to, size_t room);

/* Decode a message that fills `in` exactly. BYTES fields point into it. -ERR_FORMAT; *out is then undefined. */
int mail_codec_decode(struct slice in, struct msg *out);

#endif

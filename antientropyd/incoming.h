/* The progress of the copy that this node receives in a rebuild, join or ring change. It only informs operators, through the
 * repair_copy_* counters. A copy lasts until no partition is left to receive. */
#ifndef CLOCKWISE_ANTIENTROPYD_INCOMING_H
#define CLOCKWISE_ANTIENTROPYD_INCOMING_H

#include "core/proto/repair.h"

struct antientropyd;
struct session;

/* One partition's part. */
struct incoming {
    uint64_t done_bytes, left_bytes;
    uint32_t interruptions;
    bool has_size;   /* a source has reported its size */
    bool is_flowing; /* a running session has received objects */
};

/* Count a message from the session's peer. */
void incoming_note_message(const struct session *s, const struct repair *m);
void incoming_note_end(const struct session *s, bool agreed);

/* Call it every second. */
void incoming_publish(struct antientropyd *a);

#endif

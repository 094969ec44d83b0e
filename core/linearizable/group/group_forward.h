/* What a forwarder and a leader agree on, besides the messages of group_msg.def. Not for the host. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_FORWARD_H
#define CLOCKWISE_CORE_GROUP_GROUP_FORWARD_H

#include "core/linearizable/group/group_msg.h"
#include "core/linearizable/group/group_set.h"

struct group_peer {
    uint16_t member, worker;
};

/* A flag beside enum group_request_flags: a write follows this read on its connection. Its reply is
 * logged, because a second execution would see that write. */
#define GROUP_KEEP 4

/* More flags, for plain reads (group_cold.h). */
#define GROUP_FIRST 64  /* every earlier request of its connection has its reply */
#define GROUP_NEXT  128 /* the previous request of the session is its connection's previous one */

/* A request with GROUP_BLOCKS is a step(1) and a waiter's number(8, little-endian). BLOCK has the command's
 * request after them. group_blocked_client.c describes the steps. */
enum group_step { GROUP_STEP_BLOCK, GROUP_STEP_RESUME, GROUP_STEP_CANCEL, GROUP_STEP_RELEASE };

#define GROUP_STEP_BYTES 9

/* With GROUP_WATCHES, `since`(8) and `mark`(8) of struct data_wait follow, and every step has the request. */
#define GROUP_WATCH_STEP_BYTES (GROUP_STEP_BYTES + 16)

/* The reply to a watcher that waits: GROUP_OUTCOME_WAITS, the timeout(8), `since`(8) and `mark`(8). After XREAD, the
 * request for its later steps follows. */
#define GROUP_WATCHES_BYTES 25

/* The reply to a step is the command's reply, or begins with one of these bytes. */
enum group_outcome {
    GROUP_OUTCOME_WAITS = 1, /* after BLOCK the timeout follows, as for GROUP_WAITS */
    GROUP_OUTCOME_GONE,      /* the waiter and its row are deleted */
    GROUP_OUTCOME_NO_ROOM,   /* it cannot resume yet */
    GROUP_OUTCOME_UNKNOWN,
    GROUP_OUTCOME_PIECES, /* only in WOKEN: the reply has come before it, in PIECE messages */
    GROUP_OUTCOME_LAST = GROUP_OUTCOME_PIECES
};

/* The number of such a PIECE is this plus the waiter's. That needs PROTOCOL_MESSAGE_PIECES. */
#define GROUP_WAITER_PIECE ((uint64_t)1 << 63)

/* Client tracking. A heartbeat is a request with GROUP_TRACKED that is only an enum group_track. A report is the outcome
 * of a WOKEN message for GROUP_TRACK_WAITER. It has an item for each access, tagged with its enum data_access: the
 * number of the session's request (a varint) or 0, and the key. */
#define GROUP_HEARTBEAT_BYTES 1
#define GROUP_TRACK_WAITER    UINT64_MAX

static inline bool group_is_tracked(uint32_t flags)
{
    return (flags & (GROUP_TRACKED | GROUP_BLOCKS)) == GROUP_TRACKED;
}

#endif

/* Structures of Raft's messages, made from raft_msg.def, and their validation. Pure. */
#ifndef CLOCKWISE_CORE_RAFT_MSG_H
#define CLOCKWISE_CORE_RAFT_MSG_H

#define MESSAGES           "core/linearizable/raft/raft_msg.def"
#define MESSAGE_ONE(name)  raft_msg_##name
#define MESSAGE_KIND(name) RAFT_MSG_##name
#define MESSAGE_KINDS      raft_msg_kind
#define MESSAGE_ANY        raft_msg
#include "base/message_types.def"

/* The first fields of every message; raft_msg.def explains them. */
struct raft_header {
    uint32_t group, database;
    uint64_t founding, era, from, to, term;
};

/* Reasons why a member should not lead. 0: none. */
enum raft_condition {
    RAFT_DAMAGED = 1,   /* its state is damaged; it needs a snapshot */
    RAFT_REPLAYING = 2, /* its state is not usable until it has applied more of the log */
    RAFT_UNFIT = 4,     /* its host says so: raft_set_unfit() */
    RAFT_SLOW = 8,      /* its latest sync took longer than election_ms */
    RAFT_SHORT =
        16, /* its disk is filling up: raft_room_set_short(); alone, this is no such reason */
    RAFT_BAD_LINK = 32, /* see raft_set_degraded() */
    RAFT_DEGRADED = 64,
    RAFT_FULL = 128, /* see raft_room_set_full() */
    RAFT_CONDITIONS = 255
};

/* The host routes a message by the group in its header. */
struct raft_header raft_msg_header(const struct raft_msg *m);
void raft_msg_set_header(struct raft_msg *m, const struct raft_header *header);

/* Check everything that can be checked without a replica. Returns 0 or -ERR_FORMAT.
 * raft_receive() calls this function itself. */
int raft_msg_check(const struct raft_msg *m);

#endif

/* How a group set reaches other workers, and what its pings measure. Not for the host. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_LINK_H
#define CLOCKWISE_CORE_GROUP_GROUP_LINK_H

#include "core/linearizable/group/group_impl.h"

/* From this part of a slice on, requests and replies that stay in the worker are not copied into a message. */
#define GROUP_UNCOPIED_SHARE 8

static inline bool group_link_is_self(const struct group_set *s, struct group_peer peer)
{
    return group_peer_equal(peer, (struct group_peer){s->view->self, s->options.worker});
}

/* group_link.c: addresses, sending and pings. */
bool group_link_present(const struct group_set *s, uint16_t member);
/* The worker of a member that owns a group's replica. */
struct group_peer group_link_owner(const struct group_set *s, uint16_t member,
                                   struct group_id group);
/* Fills in the header of *m. */
void group_link_send(struct group_set *s, struct group_peer to, struct group_id group,
                     struct group_msg *m);
/* The same for an ANSWER, EARLY or PIECE, whose replies it fills in. It may take their buffer. */
void group_link_send_replies(struct group_set *s, struct group_peer to, struct group_id group,
                             struct group_msg *m, struct buf *replies);
void group_link_send_raft(void *replica, const struct node_id *to, const struct raft_msg *m);
/* Note whether a replica needs pings. */
void group_link_follow_role(struct group_replica *r);
/* Returns when to call it again. */
uint64_t group_link_ping(struct group_set *s);
/* Ping in the middle of long work, if that is due by the host's clock. */
void group_link_keep_alive(struct group_set *s);

/* The members or the leader of a group may have changed. For a while its pings go to other nodes too. */
void group_link_stir(struct group_replica *r);
/* `running` is that of a TIMED_PONG about the groups from `first` on. */
void group_link_on_pong(struct group_set *s, uint16_t member, uint32_t first, uint32_t running);
/* Answer a PING or TIMED_PING. */
void group_link_on_ping(struct group_set *s, struct group_peer from, const struct group_msg *m);

/* group_path.c: round trips to the other nodes, and their clocks. */
/* Another node has measured this round trip to this one. */
void group_path_add_round_trip(struct group_set *s, uint16_t member, uint64_t round_trip_ms);
void group_path_on_pong(struct group_set *s, uint16_t member, const struct group_msg_TIMED_PONG *m);
/* The member has announced pauses of this length. 0 withdraws that. */
void group_path_on_busy(struct group_set *s, uint16_t member, uint32_t pause_ms);
uint32_t group_path_pause_ms(const struct group_set *s, uint16_t member);
/* NULL unless the member has answered a ping recently. */
const struct group_path *group_path_answered(const struct group_set *s, uint16_t member);
/* Both are 0 without a recent measurement, but at least election_ms for a node in another data centre. */
uint32_t group_path_round_trip_ms(const struct group_set *s, uint16_t member);
uint32_t group_path_farthest_ms(const struct group_set *s);

/* group_time.c: the time that a group's members agree on. */
/* The agreed time at the start of this turn, or 0 if the replica knows none. */
uint64_t group_time_ms(const struct group_replica *r);
/* Take the voters' latest clocks into account, if the replica leads, and call raft_set_clock(). */
void group_time_update(struct group_replica *r);
/* Add a TIME message to the set's `out`, if the replica knows the time. */
void group_time_encode(struct group_replica *r);
void group_time_on_time(struct group_replica *r, const struct group_msg_TIME *m);

#endif

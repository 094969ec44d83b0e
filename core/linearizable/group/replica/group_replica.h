/* One replica of a group: its life, and its turn of the event loop. Not for the host. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_REPLICA_H
#define CLOCKWISE_CORE_GROUP_GROUP_REPLICA_H

#include "core/linearizable/group/group_impl.h"

/* group_replica.c: a replica's life, and Raft's event loop. */
void group_replica_place(struct group_replica *r, const struct ring_index *index);
/* `notify`: refuse the requests that wait. */
void group_replica_free(struct group_replica *r, bool notify);
void group_replica_damaged(struct group_replica *r);
/* As the functions with these names in ../../dispatch/group_dispatch.h. */
void group_set_wake(struct group_set *s, struct group_id group);
void group_set_status(struct group_set *s, struct group_id group, struct group_status *out);

/* A replica's turn has three steps, and the upper folders work between them. A step that returns false ends the turn,
 * because the replica does not run. */
struct group_turn {
    uint64_t flushed_rows;
    bool blocked;     /* the next entry waits for the disk or for a commit */
    bool has_replies; /* settled replies are left for the next turn */
    uint64_t
        lead_due_ms; /* of a leader's next turn; the caller may lower it before the last step */
};
/* Open or close the disk, take its news, and apply committed entries. */
bool group_replica_apply(struct group_replica *r, struct group_turn *turn);
/* Run a leader's batch, and send Raft's messages and the settled replies. */
bool group_replica_execute(struct group_replica *r, struct group_turn *turn);
void group_replica_schedule(struct group_replica *r, const struct group_turn *turn);

/* Add a RELOAD message to the set's `out`, if the replica leads and that member is full. */
void group_replica_offer_reload(struct group_replica *r, const struct node_id *to);
void group_replica_on_reload(struct group_replica *r, const struct group_msg_RELOAD *m);

/* group_power_cut.c, for a running replica. It needs turns only if it has lost power or has an inquiry. Raft's election timer
 * causes them. */
void group_power_cut_turn(struct group_replica *r);
void group_power_cut_receive(struct group_replica *r, uint16_t member,
                             const struct group_msg_POWER_CUT *m);

/* group_era_check.c. It begins when Raft has been opened, and returns 0 or -ERR_NOMEM. */
[[nodiscard]] int group_era_check_begin(struct group_replica *r);
void group_era_check_end(struct group_replica *r);
/* The next two need r->era_check. The turn returns true if the replica must start neither an election nor an era. */
void group_era_check_follow_view(struct group_replica *r);
bool group_era_check_turn(struct group_replica *r);
/* The time of the check's next turn, or GROUP_NEVER. */
uint64_t group_era_check_due_ms(const struct group_replica *r);
/* `r` is NULL unless a replica of the query's group runs here. This worker may not even know the group. */
void group_era_check_on_query(struct group_set *s, struct group_replica *r, struct group_peer from,
                              const struct group_msg_ERA_QUERY *m);
void group_era_check_on_answer(struct group_replica *r, uint16_t member,
                               const struct group_msg_ERA_ANSWER *m);

/* group_apply.c. Returns true if the next entry waits for the disk or for a commit, which wake the replica. */
bool group_apply_committed(struct group_replica *r);
/* Go on with the search in *p, up to this committed entry. The result depends only on the log, so all replicas agree, wherever they
 * begin. Returns 0, also if it has not found the end, or -ERR_AGAIN while the disk loads an entry. */
int group_apply_find_last_fragment(const struct raft_host *log, uint64_t end,
                                   struct group_fragments *p);

#endif

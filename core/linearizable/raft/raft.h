/* One replica of one Raft group (Ongaro, "Consensus: Bridging Theory and Practice", 2014; section
 * numbers in this folder refer to it). Pure: the host supplies memory, time, storage and the network
 * (raft_host.h). No function blocks. One thread uses a replica. docs/internals/raft.md gives reasons.
 *
 * To start a replica, the host
 *   1. loads struct raft_stored, or makes one and writes it to disk: raft_bootstrap() for a first member,
 *      else all zero but for a new voter id. A wanted node without a replica makes such an empty one;
 *   2. calls raft_open(), raft_replay() for each entry after the base, raft_replay_end(), raft_want().
 * The replica sends nothing until the first raft_synced(). That sync must cover all that was loaded,
 * because a killed process may have left it in the page cache.
 *
 * In each iteration of its event loop, the host
 *   1. calls raft_set_clock();
 *   2. reports what happened: raft_receive(), raft_synced(), raft_link_up(), raft_link_down();
 *   3. applies entries in order up to raft_committed(), unless its state is damaged, and calls
 *      raft_applied();
 *   4. drops its speculative rows if raft_leading_term() has changed;
 *   5. if raft_ready(), executes commands and calls raft_propose() or raft_read() for them;
 *   6. calls raft_flush(), and sets a timer for the time that it returns;
 *   7. starts a sync if raft_sync_needed();
 *   8. releases the replies whose tickets are settled (raft_ticket_state()), and checks raft_ended().
 * It puts raft_heartbeat() into every link ping to every node, whether that node has a member or not.
 * It drops messages and heartbeats for a group of which it has no replica.
 *
 *   follower --no heartbeat, link down--> pre-candidate --majority--> candidate --majority--> leader
 *       ^----------------- a later term, a leader of this term, or no majority in reach -------------'
 */
#ifndef CLOCKWISE_CORE_RAFT_H
#define CLOCKWISE_CORE_RAFT_H

#include "core/linearizable/raft/raft_host.h"

struct raft;

/* Starting. */

/* The bytes of a replica. The host allocates them, aligned as by malloc. It may free them at any
 * time between calls, and then closes its open snapshots itself. */
size_t raft_size(void);

/* The first stored state of an initial voter with an empty state. Each of them passes the same
 * members, from the founding record, and its own voter id. A node calls this once for a group: after
 * losing its disk it starts empty. -ERR_INVAL: the list is invalid or lacks that voter. */
int raft_bootstrap(const struct raft_member *members, uint32_t count, uint64_t voter,
                   struct raft_stored *out);

/* Start a replica as a follower. The arguments are copied. now_ms is monotonic.
 * -ERR_INVAL: bad options. -ERR_CORRUPT: `stored` contradicts itself. */
int raft_open(struct raft *r, const struct raft_options *options, const struct raft_host *host,
              const struct raft_stored *stored, uint64_t now_ms);

/* Report the next stored entry; only configuration entries need their data. Then call
 * raft_replay_end(), also if there are no entries. -ERR_CORRUPT: the log is damaged, or ends before
 * the state's applied index. The host may begin at the applied entry, if the base has that entry's configuration. */
int raft_replay(struct raft *r, const struct raft_entry *entry);
int raft_replay_end(struct raft *r);

/* The event loop. */

/* now_ms never decreases. wall_ms, since 1970, is used only for the times of entries; it is 0 if the host does not
 * know the time. */
void raft_set_clock(struct raft *r, uint64_t now_ms, uint64_t wall_ms);

/* Handle a message, or a heartbeat from a ping. `from` is the authenticated sender.
 *   0            handled, or ignored as outdated
 *   -ERR_STALE   refused: it is for another voter id or from an earlier era. Not the link's fault
 *   -ERR_DENIED  refused: it is for another group, database or founding id
 *   -ERR_FORMAT  it is invalid, or no correct peer could have sent it. Drop the link */
int raft_receive(struct raft *r, const struct node_id *from, const struct raft_msg *m);

/* Run the timers and send what is due, in batches. Returns the monotonic time of the next timer. */
uint64_t raft_flush(struct raft *r);

/* If this replica leads, fill in the heartbeat for a ping to this node and return true. */
bool raft_heartbeat(const struct raft *r, const struct node_id *to, struct raft_msg *out);

/* Would receiving this message only restart the election timer? It then needs no raft_flush(). */
bool raft_is_idle_heartbeat(const struct raft *r, const struct raft_msg *m);

/* Give the preferred leader a head start of grace_ms in the first election. Any other winner would soon hand over, which
 * takes a second election. Call this once after opening, when raft_want() has named that node. */
void raft_await_preferred(struct raft *r);

/* A held replica starts no election. It still votes and follows. */
void raft_set_held(struct raft *r, bool held);

/* When the election timer of a follower expires. */
uint64_t raft_election_due_ms(const struct raft *r);

/* The node answered a ping. Call this for every answer: an idle leader counts them as its quorum. Returns false if
 * that has been so all along, and the next raft_flush() can wait for its timer. */
bool raft_link_up(struct raft *r, const struct node_id *node);

/* The link to the node failed. Its followers stand soon; a leader stops sending to it until
 * raft_link_up(). A false notice is harmless. */
void raft_link_down(struct raft *r, const struct node_id *node);

/* Syncing. The host takes a mark, syncs all writes made so far, and hands the mark back. Several
 * syncs may be in flight. */
struct raft_mark {
    uint64_t writes, index;
};

/* Are there writes that no mark covers yet? */
bool raft_sync_needed(const struct raft *r);
struct raft_mark raft_sync_begin(struct raft *r);
void raft_synced(struct raft *r, struct raft_mark mark);

/* The state. */

/* The commit index. It can be ahead of this replica's own disk: see rule 3 in raft_host.h. */
uint64_t raft_committed(const struct raft *r);

/* The state now holds the effects of all entries up to this committed index. */
void raft_applied(struct raft *r, uint64_t index);

/* The committed entries after the applied one take effect only together with a later entry, which is not committed yet. So no
 * replica's state has ever held more on the strength of this commit index. */
void raft_applied_all_possible(struct raft *r);

/* Is the state exactly the result of the applied entries? If not, nothing may be read from it. */
bool raft_state_usable(const struct raft *r);

/* The state is damaged, but log and vote are intact. The host stops applying, and records the damage
 * for the next start. The replica keeps voting and storing entries until a snapshot is installed.
 * As a leader it serves nothing and hands over. */
void raft_state_damaged(struct raft *r);

/* The host should keep the entries after this index while it has room: a reachable follower or an
 * open snapshot needs them. */
uint64_t raft_log_needed(const struct raft *r);

/* Members need the entries after these indexes. UINT64_MAX: none does. A follower learns them from its leader. */
struct raft_retention {
    uint64_t any;       /* counts absent members and interrupted snapshots too */
    uint64_t advancing; /* counts the members whose snapshot or catch-up makes progress */
};

struct raft_retention raft_log_retention(const struct raft *r);

/* Discard the log up to this applied entry. Its effects must be on disk, or be written ahead of the
 * compact callback. Does nothing if the entry is already discarded. */
void raft_compact(struct raft *r, const struct raft_point *flushed);

/* Serving. */

/* Is it a candidate or a pre-candidate? */
bool raft_is_standing(const struct raft *r);

/* The term that this replica leads, or 0. */
uint64_t raft_leading_term(const struct raft *r);

/* May the host execute a command now?
 *   0                 yes: all entries of earlier terms are committed and applied
 *   -ERR_UNAVAILABLE  this replica does not lead
 *   -ERR_AGAIN        not yet: its first entry is not applied, it is handing over, or it is damaged
 *   -ERR_BUSY         the backlog is full; raft_read() still works */
int raft_ready(const struct raft *r);

/* The time that the next entry will have: the later of wall_ms and the previous entry's time. */
uint64_t raft_entry_time(const struct raft *r);

/* Let the next entry have wall_ms as its time, even if the previous entry's is later. Only for a leader. */
void raft_rewind_time(struct raft *r);

/* What a held reply waits for. Tickets of one kind are settled in the order of their issue. */
struct raft_ticket {
    uint64_t era, term, index, round;
};

/* Append an entry; out->index is its index. Errors: those of raft_ready(), -ERR_LIMIT for more than
 * entry_bytes, or that of the append callback. After an error nothing was appended. */
int raft_propose(struct raft *r, struct slice data, struct raft_ticket *out);

/* Get the ticket for any reply that no entry of its own backs: a read, an error, a failed condition.
 * Call it after executing. The reply may depend on all entries proposed so far. The host may lower
 * out->index to the last entry that the reply does depend on. All reads between
 * two calls of raft_flush() share one round (6.4). Errors: -ERR_UNAVAILABLE, -ERR_AGAIN. */
int raft_read(struct raft *r, struct raft_ticket *out);

/*   0             send the reply
 *   -ERR_AGAIN    keep holding it
 *   -ERR_UNKNOWN  leadership ended: drop it. A proposed entry may still commit */
int raft_ticket_state(const struct raft *r, const struct raft_ticket *ticket);

/* Membership and leadership. */

/* The nodes that should vote, the preferred leader first, and then the others of its data centre. Call it on every replica when the
 * ring changes. The leader moves the group there one member at a time. An empty list changes no
 * membership. -ERR_INVAL: more than LIMIT_REPLICAS nodes, a zero id or a duplicate. */
int raft_want(struct raft *r, const struct node_id *nodes, uint32_t count);

/* After raft_want(), which forgets them: the nodes that should have non-voting replicas. They are learners that are never
 * promoted. -ERR_INVAL: more than LIMIT_DATACENTERS nodes, a zero id, a duplicate or a wanted voter. */
int raft_want_learners(struct raft *r, const struct node_id *nodes, uint32_t count);

/* Set while this node should not lead: before a planned stop, with a full or stalled disk, or with a
 * clock that others contradict. It hands over if it can, and stands later than others. It still
 * leads if no other member can. */
void raft_set_unfit(struct raft *r, bool unfit);

/* A leader with a cause hands over to a voter that is better off, and no leader that can stay hands over to one that is
 * worse off. */
void raft_set_degraded(struct raft *r, enum degraded_cause cause);

/* Hand leadership to the voter on this node (3.10). The attempt is abandoned after an election timeout and
 * the time that the voter needs for two syncs. Leadership later returns to the preferred leader. -ERR_UNAVAILABLE: this replica does not lead.
 * -ERR_NOTFOUND: the node has no other voter. -ERR_BUSY: a transfer is in progress. */
int raft_transfer(struct raft *r, const struct node_id *to);

/* Does the replica lead, and would the next raft_flush() begin a transfer? A leader proposes nothing during a transfer, so its host
 * may postpone that one to log a last entry. A later call replaces the time. */
bool raft_transfer_is_due(const struct raft *r);
void raft_transfer_postpone(struct raft *r, uint64_t until_ms);

/* Start a new era with this replica as the only member and its whole log as the history. This can
 * LOSE ACKNOWLEDGED WRITES. The administrator vouches that the missing members are stopped. Choose the
 * survivor with the greatest (era, last_term, last_index) among those that are `recoverable`, and a
 * rank above that of every era the group ever had. An empty replica starts an empty history. The era exists once the next sync is done.
 * A sole member whose node ID or voter ID has changed may give its current rank. Its era is then raft_era_step().
 * -ERR_INVAL: the rank is too low. -ERR_CORRUPT: not recoverable. Or the append callback's error. */
int raft_force_recover(struct raft *r, uint32_t rank);

/* Store a number with the vote, unless there is one. It says whom the host lets force the recovery of this era, and stays until
 * this replica does so. Raft does not use it. The second function returns it once it is on disk, and otherwise 0. */
void raft_pledge(struct raft *r, uint64_t pledge);
uint64_t raft_synced_pledge(const struct raft *r);

/* Tell a replica of an earlier era about this one, which ends it. Nothing is sent until the era is on disk. */
void raft_announce_era(struct raft *r, const struct raft_member *to);

/* 0 in an empty replica that has had no message. */
uint64_t raft_era(const struct raft *r);

enum raft_end {
    RAFT_RUNNING = 0,
    RAFT_RELEASED,  /* not wanted, and no configuration needs it any more */
    RAFT_SUPERSEDED /* a later era exists */
};

/* An ended replica does nothing more. The host deletes it, with its voter id, and starts an empty one
 * if the node is wanted. Nothing else permits deleting a replica. */
enum raft_end raft_ended(const struct raft *r);

/* Copies: a snapshot, and the log that its receiver must then catch up with. */

/* About how large a snapshot is, and how much more log the host could keep for one. Call it in each iteration. */
void raft_copy_set_sizes(struct raft *r, uint64_t snapshot_bytes, uint64_t log_room_bytes);

/* The throttle leaves the writers at least this part of their rate, so 100 turns it off. Call it in each iteration. */
void raft_copy_set_floor(struct raft *r, uint32_t percent);

/* Clients' writes should wait until this time, so that a member can catch up. 0 if they need not. The time is at most a
 * quarter of a second after the last proposal. */
uint64_t raft_copy_writes_due_ms(const struct raft *r);

/* The same throttle serves a reader outside the group, such as a backup. Say after each batch that one is far behind, and
 * once that it has caught up. The reader's own requests must not wait, so it has a due time of its own. */
void raft_copy_set_reader_behind(struct raft *r, bool is_behind);
uint64_t raft_copy_reader_due_ms(const struct raft *r);

/* This member's host wants no more rows of a restore or a split before that time. A follower tells its leader, whose host asks for the
 * latest time of all members. Call it in each iteration. */
void raft_copy_pause(struct raft *r, uint64_t until_ms);
uint64_t raft_copy_paused_until_ms(const struct raft *r);

struct raft_copy_status {
    uint64_t done_bytes, total_bytes; /* of the snapshot; the total is an estimate */
    uint64_t rate;                    /* recent bytes per second */
    uint32_t restarts;                /* from the first row */
    bool replaying; /* all rows have arrived, and the member catches up with the log */
    bool slow; /* for five seconds it has taken nothing, or less than the throttled writers add */
    bool released; /* it is slow, and writes no longer wait for it */
};

/* Returns true if this replica leads, and the member on this node needs a snapshot, catches up after one, has been
 * catching up from the log for seconds, or is released. */
bool raft_copy_status(const struct raft *r, const struct node_id *node,
                      struct raft_copy_status *out);

/* Disk space. */

void raft_room_set_short(struct raft *r, bool is_short);

/* The host needs the rest of its disk to flush the entries that it has. It need not be short of space yet. A member that
 * is both short of space and unfit counts as full too. */
void raft_room_set_full(struct raft *r, bool full);

/* Is this replica short of space, or a member that it leads and can reach? A non-voting replica does not count. */
bool raft_room_is_short(const struct raft *r);

/* On the leader: is a voter full, and do the others that it can reach lack a majority? */
bool raft_room_lacks_majority(const struct raft *r);

/* On the leader: will a majority have room only once some voters have caught up or flushed? A full voter that is not unfit
 * expects room from its flush. */
bool raft_room_awaits_majority(const struct raft *r);

/* On the leader: is the member on this node short of space and full, while the other voters have an intact majority? Never for a
 * non-voting replica, whose rows are its data centre's only copy. */
bool raft_room_can_reload(const struct raft *r, const struct node_id *node);

/* The host has deleted the state and the staged pieces. The leader will send a new snapshot. */
void raft_room_state_dropped(struct raft *r);

/* Inspection. */

enum raft_role { RAFT_FOLLOWER, RAFT_PRE_CANDIDATE, RAFT_CANDIDATE, RAFT_LEADER };

struct raft_status {
    enum raft_role role;
    struct raft_vote vote;
    struct node_id leader; /* zero if none is known */
    uint64_t base_index, last_index, last_term, last_time_ms, synced, commit, applied;
    uint8_t condition; /* enum raft_condition, up to RAFT_UNFIT */
    bool recoverable;  /* raft_force_recover() would accept this replica */
    bool receiving;    /* false: staged snapshot pieces may be deleted */
};

void raft_status(const struct raft *r, struct raft_status *out);

/* The configuration in force, committed or not. It has no members in an empty replica. The pointer is
 * valid as long as the replica. */
const struct raft_config *raft_members(const struct raft *r);

/* The host reads no messages for a while. A leader does not step down for lack of answers before this time. */
void raft_defer_quorum_check(struct raft *r, uint64_t until_ms);

/* On the leader, the time since which it has heard from a majority of the voters. */
uint64_t raft_majority_heard_ms(const struct raft *r);

/* On the leader, the index up to which the member on this node has synced the log. Otherwise 0. */
uint64_t raft_member_synced(const struct raft *r, const struct node_id *node);

#endif

/* What a Raft replica needs from its host: storage, the network and settings. raft.h says when the
 * host calls the replica; this file says what the host does when the replica calls it.
 *
 * No callback may block or call a raft_* function on the replica. Arguments are borrowed until the
 * callback returns.
 *
 * Writes. save_vote, append, truncate, compact and install are writes. A write takes effect at once
 * for the callbacks that read, and reaches the disk later. The host guarantees:
 *   1. After any crash the disk holds a prefix of the writes, each whole or not at all.
 *   2. The prefix includes every write that raft_synced() has reported.
 *   3. The state on disk holds no effect of an entry before that entry's append is on disk.
 * A host that cannot keep these (a failed sync, a damaged log) stops using the replica and reopens
 * it under a new voter id. */
#ifndef CLOCKWISE_CORE_RAFT_HOST_H
#define CLOCKWISE_CORE_RAFT_HOST_H

#include "core/linearizable/raft/raft_format.h"
#include "core/linearizable/raft/raft_msg.h"

/* The replica's identity and vote.
 *
 * The voter id is random and not 0. It survives kills and power cuts. If the replica may have lost
 * a synced write (new disk, restored copy, damaged log), the host stores a new voter id and clears
 * voted_for before raft_open(). An intact log and state from a restored copy may stay. The replica
 * then has no vote until the leader has added it again. A voter id is never used a second time. */
struct raft_vote {
    uint64_t voter;
    uint64_t era; /* 0 in an empty replica, which adopts the first era it hears of */
    uint64_t term;
    uint64_t voted_for; /* a voter id, or 0 */
    uint64_t pledge;    /* see raft_pledge() */
};

/* What replaces the discarded start of the log. All zero in an empty replica. */
struct raft_base {
    struct raft_point point;   /* the last discarded entry */
    struct raft_config config; /* committed; no older than the one in force at `point` */
};

struct raft_host {
    void *context; /* the first argument of every callback */

    /* Send a message to the group's replica on a node. It may be lost, delayed or duplicated. */
    void (*send)(void *context, const struct node_id *to, const struct raft_msg *m);

    /* Replace the stored vote. This write cannot be refused: reserve room for it. */
    void (*save_vote)(void *context, const struct raft_vote *vote);

    /* Add an entry at the end of the log. Returns 0, or an error (no room on disk or in memory)
     * with the log unchanged. */
    int (*append)(void *context, const struct raft_entry *entry);

    /* Remove the entries from this index on. None of them is committed. */
    void (*truncate)(void *context, uint64_t from);

    /* Store the new base, then discard the entries up to it. */
    void (*compact)(void *context, const struct raft_base *base);

    /* The term of an entry after the base. Keep the first index of each term in memory. */
    uint64_t (*term_at)(void *context, uint64_t index);

    /* An entry after the base, synced or not. Its data stays valid until the next callback. Returns
     * 0, or -ERR_AGAIN if the entry must be loaded first: call raft_flush() when it is in memory. */
    int (*entry_at)(void *context, uint64_t index, struct raft_entry *out);

    /* Sending a snapshot; at most one is open for each node. The host keeps applying entries while it
     * is open, so pieces may show different moments. That is safe because entries are absolute puts
     * and deletes, which the receiver replays. Pieces hold applied effects only, never speculative ones.
     *
     * snapshot_open sets *start to an applied entry, at index `least` or later, whose effects all
     * pieces will include. snapshot_read returns piece 0, 1, 2 and so on, and sets *last with the final
     * one. It is called with the same number again after a loss, and must then return the same
     * bytes. Both may return -ERR_AGAIN to throttle or to load data; each raft_flush() tries again.
     * Any other error from snapshot_read abandons the snapshot. */
    int (*snapshot_open)(void *context, const struct node_id *to, uint64_t least,
                         struct raft_point *start);
    int (*snapshot_read)(void *context, const struct node_id *to, uint64_t piece,
                         struct slice *data, bool *last);
    void (*snapshot_close)(void *context, const struct node_id *to);

    /* Receiving a snapshot. Pieces arrive in order, once each. The host stages them beside its state;
     * piece 0 discards what was staged, unless it is `resumed`. The host keeps the checkpoint with the staged rows.
     * The bytes come from a peer: validate them. Returns 0, -ERR_FORMAT for invalid bytes, -ERR_STALE if it has
     * discarded the rows, or another error to have the piece sent again: after -ERR_AGAIN, once it is ready. */
    int (*snapshot_stage)(void *context, uint64_t piece, struct slice data, bool resumed,
                          struct slice checkpoint);

    /* One write: the staged pieces become the state, with base->point as its applied entry and
     * `complete` as its complete index (struct raft_stored), and `base` is stored. The entries up to
     * the base are discarded, and unless keep_log is set, all others too.
     * The state of index 1 is empty: if `complete` is 1, no piece need be staged, and any is ignored. */
    void (*install)(void *context, const struct raft_base *base, uint64_t complete, bool keep_log);

    /* The next two are for other data centres and released members. Each may be NULL. */

    /* Before the first piece: they should be RAFT_REMOTE_WINDOWS times as large. With `exact`, the last pieces should hold
     * the effects of the entries that the receiver would otherwise have to replay. */
    void (*snapshot_enlarge)(void *context, const struct node_id *to, bool exact);

    /* After the last piece of an exact snapshot: the applied entry whose state the pieces add up to. */
    struct raft_point (*snapshot_point)(void *context, const struct node_id *to);

    /* The pieces before this one have arrived. snapshot_read may ask for up to RAFT_SNAPSHOT_WINDOW
     * pieces from there on, and for any of them again. The host bounds their bytes with -ERR_AGAIN. */
    void (*snapshot_release)(void *context, const struct node_id *to, uint64_t piece);

    /* Resuming a snapshot. */

    /* The position after the piece that snapshot_read has just returned, in at most RAFT_CURSOR_BYTES. The piece stays valid. */
    struct slice (*snapshot_cursor)(void *context, const struct node_id *to, uint64_t piece);

    /* Directly before the first snapshot_read: piece 0 should begin at this cursor, which any replica may have made. The bytes come from
     * a peer. After an error the snapshot is as it was opened. */
    int (*snapshot_seek)(void *context, const struct node_id *to, struct slice cursor);

    /* Can the host take another window of pieces? It calls raft_flush() when that becomes true. */
    bool (*snapshot_ready)(void *context);

    /* The checkpoint of the last staged piece; empty if there is none. After a restart it may be that of an earlier piece, and
     * any rows of the later ones may remain. The host then raises its `complete` to theirs. */
    struct slice (*snapshot_checkpoint)(void *context);

    /* About how many bytes the log has from this entry on, which is after the base. If it is NULL, the leader neither
     * releases a slow member nor skips its backlog. */
    uint64_t (*log_bytes)(void *context, uint64_t from);
};

#define RAFT_REMOTE_WINDOWS  4
#define RAFT_SNAPSHOT_WINDOW 8

struct raft_options {
    struct node_id node; /* this node */
    uint32_t group, database;
    uint64_t founding; /* the id of the founding record; not 0 */
    uint64_t seed;     /* random; for election timeouts and eras */

    /* These two are minimums: the replica lengthens its timeouts for far members and slow disks.
     *
     * A follower stands after one to two times this without a heartbeat. A leader steps down after twice
     * this without a majority. Use at least three ping intervals. */
    uint32_t election_ms;
    /* The wait for an answer before asking again, and the longest random delay before an election
     * after a link-down notice. At least 1, at most election_ms. */
    uint32_t retry_ms;
    /* The allowance for a busy host, on which any process may stall. It is added to a follower's election_ms while its
     * leader is only silent. A replica that has itself stalled past a timeout waits this long before it acts. */
    uint32_t grace_ms;

    /* Each of these three may be exceeded by one entry or message. The last two are RAFT_REMOTE_WINDOWS times as
     * large for members in another data centre. */
    uint32_t batch_bytes;   /* of entries in one message */
    uint32_t window_bytes;  /* sent to a follower and not yet synced there */
    uint32_t backlog_bytes; /* proposed and not yet both committed and synced here */

    /* The most bytes of data in an entry: from RAFT_CONFIG_BYTES to LIMIT_RAFT_ENTRY, and equal on
     * all replicas. */
    uint32_t entry_bytes;
    /* Room for one message's entries: batch_bytes + entry_bytes + RAFT_ENTRY_OVERHEAD bytes. It is
     * used only during raft_flush(), so the replicas of one thread may share it. */
    uint8_t *scratch;

    /* If this is more than twice election_ms, a leader waits this long for a majority instead. */
    uint32_t quorum_ms;

    /* How long a leader waits for new entries that can carry its commit index to a follower. */
    uint32_t commit_delay_ms;

    /* The round trip to a node, without passing delays; 0 if it is not known. A host measures it while its replica
     * leads or stands, and lets the other node know. May be NULL. */
    uint32_t (*round_trip_ms)(void *context, const struct node_id *node);

    /* The ID of a node's data centre; 0 if it is not known. The host calls raft_want() after a change. May be NULL. */
    uint64_t (*datacenter)(void *context, const struct node_id *node);

    void *
        send_context; /* if not NULL, these two and the host's `send` get it instead of `context` */
};

/* What the host found on disk, apart from the log's entries. */
struct raft_stored {
    struct raft_vote vote;
    struct raft_base base;
    /* The state holds the effects of all entries up to `applied` (at least the base's index), and of
     * none after `complete`. Between the two it may hold any mixture, after a snapshot or a partial
     * flush. So the host stores `complete` before a flush and `applied` after it. */
    uint64_t applied, complete;
    /* `complete` stems from a flush, not from a snapshot, so the log's entries up to it are committed. */
    bool complete_flushed;
    bool damaged; /* the state cannot be used; `applied` and `complete` are ignored */
};

#endif

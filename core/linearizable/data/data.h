/* Redis's data commands as pure functions over ordered rows. This header is what a host calls.
 * data_keyspace.h is what a host supplies, and data_effects.h is what it replicates.
 *
 * Everything runs in a transaction: one command, one EXEC, one script or one background step.
 *
 *     struct data_txn txn;
 *
 *     data_begin(&txn, &keyspace, &effects);
 *     data_execute(&txn, command, argc, argv, &reply);     any number of calls
 *     if (data_end(&txn) != 0) {
 *         undo the keyspace's puts and deletes since data_begin();
 *         discard the transaction's replies;
 *         resp_error(&reply, txn.failure);
 *     }
 *
 * A transaction writes to the keyspace at once and appends the same changes to `effects`. The host
 * logs the effects and holds the replies until they are committed. A read can have effects too: it
 * deletes a key that it finds expired. A keyspace has one open transaction at a time.
 *
 * There are two kinds of error. A command error, such as WRONGTYPE or a syntax error, is an ordinary
 * reply, and the transaction continues as in Redis. A failure ends the whole transaction without
 * effect. After a failure the functions below do nothing, and data_end() returns it:
 *
 *   -ERR_CORRUPT   a row is damaged or missing; the replica must be reloaded
 *   -ERR_VERSION   the rows have a newer format
 *   -ERR_LIMIT     the transaction exceeds request_memory or another limit, or the era has no revision left
 *   -ERR_EXISTS    another key has the same 128-bit id (data_row.h)
 *   -ERR_DENIED    maxmemory or allow_flush refuses a command
 *   -ERR_LOCKED, -ERR_REROUTE   see data_shard.h
 *   -ERR_NOMEM     a buffer could not grow
 *   other          the error of a keyspace callback
 *
 * The host checks ACLs and allow_flush, and implements MULTI, EXEC, SELECT and FLUSHALL. */
#ifndef CLOCKWISE_CORE_DATA_DATA_H
#define CLOCKWISE_CORE_DATA_DATA_H

#include "base/hashmap.h"
#include "base/resp_reply.h"
#include "base/stored_value.h"
#include "core/linearizable/data/data_row.h"

/* What a blocking command would wait for. The host clears it, and the command fills it in. */
struct data_wait {
    bool woken;           /* set by the host: the command has been waiting, */
    struct hash128 ready; /* and this key has changed */
    enum data_type type;  /* of the keys; DATA_NONE if the command's reply is final */
    bool needs_keys;      /* the deletion of a key also ends the wait */
    uint64_t timeout_ms;  /* 0: none */
    struct buf keys;      /* their ids: the high half and the low half, little-endian */
    struct buf request;   /* to execute instead of the original (data_request.h), or empty */
    bool blocks_queue; /* the waiters behind it with the same condition on `ready` would wait too */

    /* Streams. Each key has a condition, in the form of an id. With `needs_keys` it is a hash of the consumer group's
     * name. Otherwise its halves are the entry ID after which the command reads. */
    struct buf conditions;
    bool describes; /* set by the host: read no key, and only say what the command waits for */

    /* Locks. */
    bool others_resume; /* set by the host: older waiters may not have been served yet */
    bool recheck;       /* execute the command again in its turn, even without a change */

    /* Reads that wait without being logged. The host passes `since` and `mark` on to the next execution, and may
     * raise `since` to a revision up to which no pattern has matched. Both are 0 at first. */
    uint64_t since, mark;
    struct buf
        patterns; /* a change of a matching key ends the wait; see data_wait_take_pattern() */
};

/* What a transaction has added to the change stream (data_change.h). */
struct data_changes {
    struct buf *out; /* NULL while the stream is off */
    size_t start;    /* its length at data_begin() */
    uint32_t renamed_left;
    uint32_t pinned_bytes; /* of the strings that its changes refer to */
    uint32_t arguments;
    bool overflowed;

    /* The last change. */
    uint8_t op;
    size_t op_at;
    struct hash128 id;
    uint64_t revision;
};

/* The values that a transaction's commands have stored and removed. A value is a string, an element or a stream entry. */
struct data_growth {
    uint64_t stored, removed;
    uint64_t stored_bytes;
    uint64_t deleted_bytes; /* of deleted keys; an element counts as one */
};

/* The keys that a transaction's commands have looked up in order to read them. */
struct data_lookups {
    uint64_t hits, misses;
};

/* A loop that knows which rows it will need (data_probe.h). */
struct data_lookahead {
    const struct data_lookahead *outer;
    void (*probe)(struct data_txn *txn, const void *lookahead);
};

/* The loop of DATA_FOR_ELEMENTS (data_call.h). */
struct data_elements {
    struct data_lookahead lookahead;
    const struct data_call *call;
    uint32_t first, words, at;
};

/* The pages and buckets of the current command (core/linearizable/collection/packed_row.h). */
struct data_packed_rows {
    struct hashmap map;
    struct packed_row *oldest, *newest; /* of the recent ones */
    struct packed_row *page;            /* that was used last, or NULL */
    uint32_t recent;
    bool has_changes;
};

/* Who has sent a request that may use a lease (data_lease.h). All zero is a request that does not say. */
struct data_user {
    uint64_t id;      /* a hash of the user's name */
    bool is_confined; /* it may use only its own leases, and those without an owner */
};

struct data_txn {
    /* The host may read these, also after data_end(). After a failure, `state` has no meaning. */
    struct data_state state; /* with this transaction's changes; time_ms is its time */
    int error;               /* 0, or the first failure */
    const char *failure;     /* the error reply for that failure; static */

    struct data_lookups lookups;

    /* The bytes of the rows that background steps have deleted. It counts only rows whose size they know. */
    uint64_t reclaimed_bytes;

    /* The work so far. A command or step that can continue later stops by these. */
    uint64_t accesses;   /* of rows, but for those of data_txn_read() and data_txn_next() */
    uint64_t bytes_read; /* and steps of pattern matching */

    /* The host may set these after data_begin(), so that they count toward request_memory. */
    size_t request_bytes;
    const struct resp_out *reply; /* to the whole request */

    /* The host sets this if the command may wait. It is NULL in EXEC and in scripts. */
    struct data_wait *wait;

    /* That of the request (data_request.h), or NULL. */
    const struct data_request_extension *extension;
    struct data_user user;

    /* The host sets this while a script calls a command. */
    bool in_script;
    const char *unsupported; /* see data_call_unsupported(); the host clears it */

    /* The database had reached maxmemory at data_begin(), and nothing could be evicted. Commands with CMD_DENYOOM are
     * refused. The host may clear this for a script. */
    bool full;

    /* The current command only inspects its keys, so eviction does not count them as used. */
    bool inspects;
    bool no_touch;        /* every command starts as one that inspects */
    bool as_gets;         /* see DATA_REQUEST_AS_GETS */
    bool reports_lookups; /* see DATA_REQUEST_COUNTS */

    /* The current command adds to a number. A lender may read this. */
    bool increments;

    /* A write, or a command with CMD_KEYSPACE or CMD_COORDINATION, depends on the whole log (enum data_dependency). It sets this if it
     * needs only its rows, and what it has passed to data_txn_depend(). */
    bool declares_dependencies;

    /* The transaction installs what a transaction across shards has committed, so no limit may refuse it. */
    bool installs;
    bool keeps_expired; /* a lookup finds a key that has expired */

    /* The transaction has advanced an import, so the error of any command fails all of it. */
    bool imports;
    bool hides_expired; /* a client's command runs during an import */

    bool skips_due;   /* a step of expiry has skipped a locked key */
    bool awaits_span; /* data_reclaim_step() can go on only when the disk has deleted a span */

    /* Not NULL while a copy moves the cursor: see `copy_values` in core/linearizable/group/group_disk.h. */
    struct stored_value *copied;

    /* Private. */
    bool guarded;   /* see data_shard.h */
    bool logs_time; /* it has hidden expired fields, so it saves the state even without a change */
    bool alone;     /* the command is a request by itself */
    const struct data_keyspace *keyspace;
    struct buf *effects;
    struct stored_value last_copied;
    size_t effects_start;    /* the length of *effects at data_begin() */
    uint64_t first_revision; /* the revision at data_begin() */
    uint64_t first_bytes;    /* likewise state.bytes */
    bool has_revision;       /* the current command has taken a revision */
    bool reads;              /* the current command is read-only */
    uint32_t stops_left;     /* see data_txn_seek() */
    uint64_t work;           /* since the last call of the keyspace's `pause` */
    uint64_t started_ns;     /* see data_txn_start_clock() */
    uint64_t probe_work;     /* see data_probe.h */
    struct slice cursor;     /* the key of the row at the host's cursor; empty if that is invalid */
    struct buf scratch;
    struct buf element;                   /* the last one that was read from pieces */
    uint64_t read_limit;                  /* for bytes_read */
    uint64_t row_memory;                  /* of the changed rows */
    uint64_t held;                        /* other memory of the current command */
    const struct resp_out *command_reply; /* NULL between commands */
    struct data_changes changes;
    struct data_growth growth;
    const struct data_lookahead *lookahead; /* the innermost, or NULL */
    struct data_elements elements;
    struct data_packed_rows packed;
};

/* data_leader.slots is a set-associative cache of decoded nodes of trees (rank_node.c). */
#define DATA_NODE_WAYS 4

/* One bit for each slot of a way. */
struct data_shared_nodes {
    uint64_t used;
    uint64_t changed; /* the node is newer than its row */
    uint64_t sides;   /* which side of the slot has the node */
    uint64_t flipped; /* the other side is as it was at the savepoint */
};

/* The state row and some nodes of trees, decoded, so that a run of transactions reads each once and writes it once or
 * twice. It is all zero at the start of the run. The effects then lack most changes of those rows, so such a host must
 * log its own rows. */
struct data_shared_state {
    enum {
        DATA_STATE_UNKNOWN,
        DATA_STATE_READ,
        DATA_STATE_WRITTEN, /* the effects of one transaction have the row, with this epoch */
        DATA_STATE_CHANGED  /* and `state` is newer than the row */
    } phase;
    uint32_t row_bytes;
    struct data_state state;
    struct data_shared_nodes nodes[DATA_NODE_WAYS];
};

static inline bool data_shared_has_changed_nodes(const struct data_shared_state *shared)
{
    uint64_t changed = 0;

    for (size_t way = 0; way < DATA_NODE_WAYS; way++)
        changed |= shared->nodes[way].changed;
    return changed != 0;
}

/* Call this before each transaction. To undo the transaction, the host also restores *saved. */
static inline void data_shared_savepoint(struct data_shared_state *shared,
                                         struct data_shared_state *saved)
{
    for (size_t way = 0; way < DATA_NODE_WAYS; way++)
        shared->nodes[way].flipped = 0;
    *saved = *shared;
}

/* Bring the shared rows up to date, and forget the nodes. The host calls this at the end of the run, and before it
 * reads or writes rows of trees by their keys. A seek needs no call. 0 or the keyspace's error. */
int data_store_shared_state(const struct data_keyspace *keyspace);

/* Start a transaction. Its time is the later of the host's clock and the time of the last
 * transaction with effects, and it stands still until the end. `effects` may hold the effects of
 * earlier transactions. The host must not change it until data_end() or data_abort(), and must call
 * one of them. */
void data_begin(struct data_txn *txn, const struct data_keyspace *keyspace, struct buf *effects);

/* Finish a transaction. Returns 0 with the effects complete; a transaction that changed nothing has
 * appended none. After a failure it removes the transaction's effects and returns the failure. The
 * host must then undo the transaction's puts and deletes. */
int data_end(struct data_txn *txn) __attribute__((warn_unused_result));

/* The longest reply that the transaction's request may have. */
uint64_t data_reply_limit(const struct data_txn *txn);

/* Fail the transaction unless it has room for so many more bytes. Returns false after a failure. */
bool data_admit(struct data_txn *txn, uint64_t bytes);

/* Abandon a transaction and remove its effects. The host must undo its puts and deletes. */
void data_abort(struct data_txn *txn);

/* Has the transaction added data? A nearly full disk admits only one that has not: it has stored no value, or it has
 * moved values. A move stores a few values for each that it removes, and no more bytes than it has read or deleted.
 * Expiries, pending entries, leases, locks and the text of scripts are no values. */
bool data_adds(const struct data_txn *txn);

/* Commands. */

struct data_call;

struct data_command {
    const char *name; /* in lower case */
    void (*run)(struct data_call *call);
    uint64_t flags; /* of core/command/command_table.h */
    int arity;      /* counts the name; negative: at least that many */
    bool writes;    /* Redis's write flag; a command without it can still expire keys */
    int first_key, last_key, key_step; /* as in Redis's COMMAND; 0, 0, 0 without keys */
};

/* The command or subcommand that a command line names, in any case. NULL if that is not a data command. */
const struct data_command *data_command_lookup(uint32_t argc, const struct slice *argv);

/* The command in this line of core/command/command.def. NULL if that is not a data command, or past the end. */
const struct data_command *data_command_at(size_t line);

/* Check and run one command; argv[0] is its name. Appends exactly one reply, in reply->protocol,
 * and returns 0. After a failure it appends nothing and returns the failure. A command that changes
 * keys takes one new revision. command.def states each command's work. */
int data_execute(struct data_txn *txn, const struct data_command *command, uint32_t argc,
                 const struct slice *argv, struct resp_out *reply);

/* WATCH. The connection keeps one of these per key. It is valid on every replica, so it survives a
 * failover. Both functions read O(1) rows and delete the key if it has expired. */
struct data_watch {
    uint64_t revision; /* in the era of the WATCH; the key had no later one then */
    bool existed;
};

struct data_watch data_watch_start(struct data_txn *txn, struct slice key);

/* May EXEC run? Call it in EXEC's transaction, before the queued commands. It returns false if the
 * key was written, deleted, expired or flushed since data_watch_start(), in a new era, and after a
 * failure. It never misses a change. For a key that was absent both times, it may also return false
 * if the leader does not remember the WATCH (data_watch.h), and since then
 *
 *   - more than DATA_WATCH_NAMED keys of the same slot (1 in DATA_SLOTS) were deleted, expired or evicted, or
 *   - any key changed and a FLUSHDB followed, or its eviction over DATA_SLOTS revisions later. */
bool data_watch_holds(struct data_txn *txn, struct slice key, struct data_watch watch);

/* Start a new era, after force-recover or a restore. Later revisions exceed all revisions of
 * earlier eras, and no earlier WATCH holds. A new database is in era 0. The transaction fails with
 * -ERR_INVAL unless `era` is above the current era and below DATA_ERAS. */
void data_start_era(struct data_txn *txn, uint32_t era);

/* Like a new era, but it skips only some of the current one's revisions, so about 256 steps use up one era. No earlier lease can be
 * renewed, and the change stream starts again. An earlier WATCH may still hold, so no connection may outlive a step. `name` is
 * not 0, and becomes state.step. Only for a leader. */
void data_step_era(struct data_txn *txn, uint64_t name);

/* Background steps. Only the leader runs them, each in a transaction of its own, and it logs their
 * effects like any others. `most` is at most LIMIT_DATA_STEP. */

/* Delete up to `most` expired keys, oldest first. Returns the time at which the next key counts as
 * expired, or 0 if no key has an expiry. A time at or before txn->state.time_ms means that more keys
 * are due. Any later write can add an earlier expiry; `most` = 0 only reads the time. */
uint64_t data_expire_step(struct data_txn *txn, uint32_t most);

/* Step the database's time back to the host's clock. A scan may have skipped an expired key without deleting it, so
 * data_expire_step() and hash_expiry_step() must have found, in this transaction, that nothing more is due. */
void data_rewind_time(struct data_txn *txn);

/* Delete up to `most` rows, or spans of rows, that FLUSHDB or a deleted value left behind. Returns false once none
 * remain, or with `awaits_span`. It takes no revision, and clients see no change. */
bool data_reclaim_step(struct data_txn *txn, uint32_t most);

#endif

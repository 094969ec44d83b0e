/* The interface between the data commands and their host: ordered rows, a clock and a random
 * source. The host is a worker, the simulator or a test. It treats rows as opaque bytes.
 *
 * Rows are ordered by memcmp() of their keys, and a prefix sorts before its extensions. A row key
 * has 1 to DATA_ROW_KEY_MAX bytes. A row value may be empty, or almost as large as
 * LIMIT_DATA_ROW.
 *
 * The host must keep these rules:
 *
 *   - A read sees every earlier put and delete, committed or not.
 *   - A row that fails its checksum is -ERR_CORRUPT. It is never -ERR_NOTFOUND and never skipped.
 *   - The host can undo all puts and deletes since data_begin(). See data.h.
 *   - No callback calls a data_*() function.
 *
 * A slice that the host returns stays valid until the next callback. A slice that the host receives
 * is valid only during the call. */
#ifndef CLOCKWISE_CORE_DATA_DATA_KEYSPACE_H
#define CLOCKWISE_CORE_DATA_DATA_KEYSPACE_H

#include "base/hash.h"
#include "base/slice.h"
#include "core/space_state.h"

/* LMDB's limit. */
#define DATA_ROW_KEY_MAX 511

/* Row keys whose first byte is this or higher belong to the host, for its own replicated state. The
 * data commands never change them, not even in FLUSHDB. */
#define DATA_ROW_HOST 0x80

#define DATA_ACCESS_WORK 256
#define DATA_PAUSED      1

/* A seek or next may stop at a deleted row and return DATA_DELETED. That stands for the work of passing DATA_DELETED_ROWS
 * of them. Only the row's key is set. The cursor has passed no row that exists, so a next, or a seek to that key, goes on.
 * A seek to a row that exists finds it at once. */
#define DATA_DELETED      2
#define DATA_DELETED_ROWS 1024

struct data_row {
    struct slice key, value;
};

enum data_message_kind { DATA_PUBLISH = 1, DATA_SPUBLISH = 2 };

/* What client tracking learns of a key. The numbers are on the wire. */
enum data_access {
    DATA_READ,    /* a read-only command has looked it up */
    DATA_CHANGED, /* it is written or deleted */
    DATA_EXPIRED, /* it is deleted, but not at a client's request */
    DATA_FLUSHED  /* no key is named, and any may have changed */
};

/* What a command needs to have to itself in a shard (data_shard.h). */
enum data_lock_request {
    DATA_LOCK_SCRIPTS, /* it reads the stored scripts or the settings */
    DATA_LOCK_READ,    /* one key */
    DATA_LOCK_WRITE,
    DATA_LOCK_READ_ALL,
    DATA_LOCK_WRITE_ALL
};

/* A host does not take a bulk effect, so the transaction must change the rows one by one. */
#define DATA_DECLINED 1
/* It is still deleting an earlier part of the span. */
#define DATA_SPAN_BUSY 2

struct data_effect;
struct data_keyspace;
struct data_row_key;
struct data_txn;
struct resp_out;

/* Configuration that decides how values are stored. The leader's applies, so nodes may differ. */
struct data_settings {
    uint32_t stream_block_entries; /* 0, or more than a block can hold: as many as it can */
    uint32_t sparse_bytes;         /* a HyperLogLog becomes dense instead of growing beyond this */
    uint64_t change_retention;     /* bytes of the change stream; 0 turns it off */
    uint64_t request_memory; /* the most that one transaction may hold; 0: LIMIT_DATA_MEMORY */
    uint64_t reply_bytes; /* the longest reply to a request, if that is above LIMIT_GROUP_REPLY */
    uint64_t split_bandwidth; /* bytes of rows that a split reads per second; 0: no limit */
    uint64_t history_entries; /* that a shard keeps (shard_history.h); 0: the default */
    bool paused; /* by CLIENT PAUSE: a leader expires and evicts no keys in the background */
};

#define DATA_SETTINGS_DEFAULT                                                                      \
    ((struct data_settings){                                                                       \
        .stream_block_entries = 100, .sparse_bytes = 3000, .change_retention = 64u << 20})

/* A shard's part in the maxmemory of its database (core/linearizable/shard/shard_ledger.h). */
struct data_quota {
    bool has_ledger;      /* a ledger chooses which shard evicts */
    bool others_evict;    /* it knows another shard that can */
    uint64_t other_bytes; /* of the other shards */
    uint64_t grown_bytes; /* each transaction in a bounded database adds its growth */

    /* data_evict_step() evicts about so many bytes of keys that are at least so cold, and then clears the first. */
    uint64_t evict_bytes, evict_coldness;
};

/* What transactions have deleted because it had expired. */
struct data_expired {
    uint64_t keys, fields;
};

/* What a transaction's result depends on. Each includes those before it. */
enum __attribute__((packed)) data_dependency {
    DATA_DEPENDS_ON_ROWS,      /* those that it has read; of the state row, not on the counters */
    DATA_DEPENDS_ON_KEY_COUNT, /* the number of keys */
    DATA_DEPENDS_ON_LOG        /* any earlier change */
};

/* What leases, the change stream and a few other commands need from the host. A transaction with a leader converts an old
 * state row, and writes only the newest formats. */
struct data_leader {
    enum space_level space; /* its own, but at least SPACE_SHORT while a follower is short */
    bool follows;           /* the host is no leader, but a replica that serves a read */
    bool added;             /* data_adds() of the last transaction */
    enum data_dependency dependency; /* transactions raise it, and the host resets it */

    struct data_expired expired; /* the host resets it, and undoes it with a transaction */

    uint32_t shard;      /* its number */
    uint32_t shard_bits; /* as the ring view has them, and at least 1 outside shard 0 */
    bool
        guarded; /* those are not 0, or there are locks: the keyspace's `request_lock` must be asked */

    /* How many replicas have acknowledged the log up to *index, or have `synced` it. 0 is replaced by the commit index. May be NULL. */
    uint32_t (*copies)(void *replica, uint64_t *index, bool synced);
    void *replica;

    /* `now_ms` is monotonic, and was read after the current request had arrived. The lease clock is `paused_ms` behind it.
     * `clock` names the lease clock: it is not 0, and higher than that of any earlier leader. `since_ms` is its time after
     * the election. */
    uint64_t clock, since_ms, now_ms, paused_ms;
    struct data_renewals *renewals; /* may be NULL */

    /* The changes that are not stored yet (data_change.h). A host that undoes a transaction truncates this. */
    struct buf *changes;
    uint64_t changes_read_until_ms; /* see data_leader_note_reader() */

    const struct data_txn *txn; /* the open transaction, or NULL */
    uint64_t bytes_read;        /* each transaction adds its own */
    uint64_t memory;            /* of the current transaction, as of its last call of `pause` */

    uint32_t events; /* data_begin() sets the database's notify-keyspace-events, for `emit` */

    bool
        omits_values; /* the command needs no inline values, so the host may return zeros in their place */

    /* A request that cannot pause has failed with -ERR_AGAIN, because it has announced `short_elements` (data_txn_expect()). */
    bool is_long;
    uint16_t short_elements; /* 0: no limit */

    struct data_quota quota;
    struct data_uses **uses; /* with `follows`: where to collect the keys that are read, or NULL */

    struct data_evictor *evictor; /* NULL at first; the host calls data_evict_close() at the end */
    struct data_watched *watched; /* see struct data_keyspace */
    struct rank_slots *slots;     /* NULL at first; the host frees it at the end */
    /* Set with `slots`. It stores the changed nodes among them (data.h), and returns 0 or the keyspace's error. */
    int (*store_slots)(const struct data_keyspace *keyspace);
};

/* A client reads the change stream. It may poll, so it counts as a reader for five more minutes. */
static inline void data_leader_note_reader(struct data_leader *leader)
{
    constexpr uint64_t lately_ms = 300'000;

    leader->changes_read_until_ms = leader->now_ms + lately_ms;
}

/* Each callback that returns int returns 0 or a negated enum err. An error other than the
 * -ERR_NOTFOUND named below fails the transaction. */
struct data_keyspace {
    void *context;      /* the first argument of every callback */
    uint32_t database;  /* the number that SELECT takes; only COPY ... DB reads it */
    uint32_t databases; /* how many databases the cluster has; likewise */

    /* Look up one row. -ERR_NOTFOUND if it does not exist. */
    int (*get)(void *context, struct slice key, struct slice *value);

    /* Create or replace a row. Must not depend on the old row, which may be damaged. */
    int (*put)(void *context, struct slice key, struct slice value);

    /* Delete a row. Deleting a row that does not exist succeeds. */
    int (*del)(void *context, struct slice key);

    /* Move the keyspace's only cursor to the first row at or after key. -ERR_NOTFOUND if there is
     * none. The background steps seek to the start of a range that they delete from the front, so
     * the host should skip a run of deleted rows cheaply. This and `next` may return DATA_DELETED. */
    int (*seek)(void *context, struct slice key, struct data_row *row);

    /* Move the cursor to the following row. -ERR_NOTFOUND at the end. Called only directly after a
     * seek or next that succeeded, so a cursor need not survive a get, put or delete. */
    int (*next)(void *context, struct data_row *row);

    /* Milliseconds since 1970, below 2^63. A transaction reads it at its start. */
    uint64_t (*now_ms)(void *context);

    /* 64 random bits. They seed the key hash, so clients should not be able to predict them. */
    uint64_t (*random_bits)(void *context);

    /* Send a message to subscribers once the transaction is committed, at most once. `kind` is an enum
     * data_message_kind, or the letter of a class of keyspace events, whose `subject` is the event's name
     * and whose `body` is the key. Slices from the host stay valid. May be NULL. */
    void (*emit)(void *context, uint8_t kind, struct slice subject, struct slice body);

    const struct data_settings *settings; /* NULL: the defaults */

    /* If not NULL, the keys are not rows. See data_lender.h. */
    const struct data_lender *lender;

    struct data_leader *leader; /* NULL: no leases, and no change stream */

    /* A long transaction calls this whenever it has done `pause_work` more work, and passes the amount. Work is
     * counted in bytes, and a row access as DATA_ACCESS_WORK of them. Returns 0 if nothing has happened, an error,
     * or DATA_PAUSED if the host has done other things meanwhile. Then its slices and its cursor are invalid, but
     * the rows must read as before. May be NULL. */
    int (*pause)(void *context, uint64_t work);
    uint32_t pause_work;

    /* Replace the value of a row that the current transaction has put, if that needs no more memory. Returns whether
     * it has. The effects then keep the earlier value, so a host with this callback must log its own rows. May be NULL. */
    bool (*rewrite)(void *context, struct slice key, struct slice value);

    /* Client tracking. A host that undoes the transaction forgets these calls. Slices from the host stay valid. May be
     * NULL. */
    void (*track)(void *context, enum data_access kind, struct slice key);

    /* Lets consecutive transactions share decoded rows. See data.h. May be NULL. */
    struct data_shared_state *shared;

    /* A shard's locks (data_shard.h). `request_lock` returns 0, -ERR_LOCKED, or -ERR_UNAVAILABLE if waiting would not help. Both
     * are needed while the leader is `guarded`. Slices from the host stay valid. */
    int (*request_lock)(void *context, enum data_lock_request what, struct hash128 id);
    bool (*is_locked)(void *context, struct hash128 id);

    /* Execute the body of a DATA_REQUEST_SHARD. Unlike the others, it may call data_*() functions. May be NULL. */
    void (*control)(void *context, struct data_txn *txn, struct slice body, struct resp_out *reply);

    /* After -ERR_COLD the transaction may go on reading, and the host fetches all that it misses together (data_probe.h). */
    bool allows_probes;

    /* Collections may get pages, buckets and pieces. That needs PROTOCOL_PACKED_ITEMS. */
    bool packs;

    /* The database may get durability everysec. That needs PROTOCOL_EVERYSEC. */
    bool allows_everysec;

    /* Deletion rows name their keys. That needs PROTOCOL_NAMED_DELETIONS. */
    bool names_deletions;

    /* Where a leader remembers the absent keys that clients watch (data_watch.h). It is NULL at the start of a term, and the host frees it
     * at the end. A host that lets others write its rows passes NULL. */
    struct data_watched **watched;

    /* A monotonic clock above 0 that stands still while the transaction is suspended, for data_timing.h. May be NULL. */
    uint64_t (*execution_ns)(void);

    /* If not NULL, the rows are those of several shards. */
    const struct data_remote *remote;

    /* Will the host undo the transaction even if it succeeds? It may have reported a row that is not in memory as absent. May be NULL. */
    bool (*will_undo)(void *context);

    /* For probes: like `get`, but without the changes of the current transaction. May be NULL. */
    int (*get_original)(void *context, struct slice key, struct slice *value);

    /* Make a bulk effect (data_effects.h), or return DATA_DECLINED. Both may be NULL. For `delete_span`, see `limit_span` in
     * core/linearizable/group/group_disk.h. */
    int (*put_batch)(void *context, const struct data_effect *effect);
    int (*delete_span)(void *context, struct slice from, struct data_row_key *end, bool is_large);
};

#endif

/* The row layout of a linearizable database. This is a format on disk and in the log. Pure.
 *
 * Integers in row keys are big-endian, so that rows sort by them. Integers in row values are varints
 * (base/varint.h) unless a size is given. The store adds the checksums.
 *
 *   row        key (bytes)                                   value
 *   state      0x01                                          see below
 *   deletion   0x02 slot(2)                                  see below
 *   head       0x03 epoch(8) 0x01 id(16)                     see below
 *   expiry     0x03 epoch(8) 0x02 expiry_ms(8) id(16)        empty
 *   element    0x03 epoch(8) 0x03 generation(8) suffix       depends on the type
 *   garbage    0x03 epoch(8) 0x04 generation(8)              empty, or the size of a string
 *   search     0x03 epoch(8) 0x06                            id(16), or empty
 *   listed     0x03 epoch(8) 0x06 id(16)                     empty
 *   uncounted  0x03 epoch(8) 0x07 id(16)                     empty
 *   fields     0x03 epoch(8) 0x08 due_ms(8) id(16)           empty
 *   retained   0x03 epoch(8) 0x09 generation(8)              that of the garbage row
 *
 * First bytes 0x04 to 0x7f are reserved: data_script.c uses 0x04 and 0x05, a restore 0x06, data_lease.h 0x07
 * and table 0x05, data_change.h 0x08, and core/linearizable/shard/shard_intent.h and data_split.h 0x09.
 * data_cmd_import.c uses 0x0a, and data_pin.h 0x0b. First bytes from 0x80 belong to the host.
 *
 * STATE. The first write creates this row, and every log entry with changes rewrites it.
 *
 *   format(1) = 0x01, seed(8, little-endian), then the varints time_ms, revision, flushed_revision,
 *   epoch, generation, keys, expiring. See struct data_state. Once a restore has begun, the format is
 *   0x81 and the varints loading and restore_eras follow. In format 0x82, leases, changes_floor and changes_bytes follow
 *   those. A leader converts all three to format 0x83, in which bytes follows. Then come maxmemory, policy, events, evicted, count_phase and
 *   count_position, unless all six are 0. A database that was ever to be sharded has those six in any case, and then
 *   shard_bits, ordered, announced_bits and attempt. One with max-staleness has all ten, and then max_staleness_ms.
 * A shard that takes part in a split has all eleven, and then splitting, foreign_keys and foreign_expiring.
 * A database that has followed a Redis has all fourteen, and then the record data_import.
 * One with durability everysec has that record in any case, and then the varint 1. That needs PROTOCOL_EVERYSEC.
 * After a step within an era, the format is 0x85: expiring_hashes, step and step_revision follow bytes. That needs PROTOCOL_ERA_STEPS.
 * The varint loading also holds 2 * filling, which needs PROTOCOL_ROW_BATCHES.
 *
 * HEAD. One row per user key.
 *
 *   type(1), then the varints revision, expiry_ms, generation, size, name length,
 *   then the name (the user key), then the inline value up to the end of the row.
 *   For a key with a lease, 0x80 is added to the type, and the varint lease follows the name length.
 *   For a collection or stream with a generation, 0x40 is added to the type, and the varints bytes and
 *   uncounted_item follow. Without that flag, none of its items is counted yet.
 *   For a string with extents, 0x40 is added to the type, and their number follows.
 *   For a hash with a field that has an expiry, 0x20 is added to the type, and the varints
 *   2 * first_field_ms + has_expired_fields and last_field_ms follow.
 *
 * The id is XXH3-128 of the name with the database's seed: the high half, then the low half. The
 * name is in the value, so LMDB's limit on row keys does not apply to it. Every lookup compares the
 * name. If two names ever had one id, commands on the second would fail; they would never see the
 * first key's value. The top 53 bits of the id are the key's SCAN position.
 *
 * EXPIRY. One row per head whose expiry_ms is not 0. The first row is the next key to expire.
 *
 * FIELDS. The second table of the expiry index, with one row per head whose data_head_fields_due_ms() is not 0. It is
 * separate because such a key does not count as expiring, and a volatile policy must not sample it. While the state
 * counts such heads, its format is 0x84, and expiring_hashes directly follows bytes.
 *
 * ELEMENT. A value that is not inline has a generation, and its rows are under that generation.
 * Generations start at 1 and are never reused. RENAME moves only the head.
 *
 * A string of at most DATA_CHUNK bytes is inline: its generation is 0 and its inline value has
 * `size` bytes. A longer string has no inline value. It has one element per DATA_CHUNK bytes, with
 * the suffix index(4). Every chunk row exists, but it may be short or empty: the rest is zero bytes.
 * A string that a leader writes whole has extents instead. An extent is one row in place of
 * DATA_EXTENT_CHUNKS chunks, with the suffix of the first and a zero byte. It has all their bytes up to the end of the string.
 * An extent never changes: a write to its range replaces it by chunks.
 * core/linearizable/collection/collection_row.h describes lists, sets, sorted sets and hashes, and
 * core/linearizable/stream/stream_row.h describes streams.
 *
 * GARBAGE. Deleting or replacing a value with a generation writes this one row. data_reclaim_step()
 * later deletes the generation's elements and then this row. The row of a string that has only extents gives its size, so
 * that they are deleted without a read.
 *
 * RETAINED. A garbage row waits in this table while the change stream refers to its generation (data_pin.h).
 *
 * LISTED. The key with this id may be a stream or list with garbage among its own elements. Backups and old
 * directories lack these rows, so the leader searches the heads of each epoch once. The search row holds
 * the id at which the search goes on, and is empty when it has ended.
 *
 * UNCOUNTED. The head with this id may have items that are not counted yet (data_count.h).
 *
 * EPOCH. FLUSHDB increments the epoch in the state row. Commands never read rows of an older epoch,
 * and data_reclaim_step() deletes them.
 *
 * DELETION. A fixed table of DATA_SLOTS rows for WATCH. A key's slot is the low half of its id modulo
 * DATA_SLOTS. A row names the last DATA_WATCH_NAMED keys of its slot that were deleted or have expired.
 *
 *   The last revision that has deleted any other key of the slot. Then, for each named key from the oldest on, the low
 *   4 bytes of its id's high half (little-endian), and the revision of its deletion minus the previous revision in the row.
 *
 * A missing row means 0. Before PROTOCOL_NAMED_DELETIONS, a row names no key. */
#ifndef CLOCKWISE_CORE_DATA_DATA_ROW_H
#define CLOCKWISE_CORE_DATA_DATA_ROW_H

#include "base/hash.h"
#include "base/varint_record.h"
#include "core/limits.h"
#include "core/linearizable/data/data_keyspace.h"

/* With LMDB's page header and the store's checksum, a chunk fits one 4 KiB page. */
#define DATA_CHUNK 4032u
#define DATA_SLOTS 16384u

/* Longer rows are cheaper per byte, and compress better. But GETBIT reads a whole row. */
#define DATA_EXTENT_CHUNKS 8u
#define DATA_EXTENT        ((size_t)DATA_EXTENT_CHUNKS * DATA_CHUNK)

/* A revision is era << DATA_COUNTER_BITS | counter. It stays below 2^53, so that Lua and JavaScript
 * represent it exactly. */
#define DATA_COUNTER_BITS 46
#define DATA_ERAS         128u

/* A step within an era (data_step_era()) skips at least 2^DATA_STEP_BITS revisions. */
#define DATA_STEP_BITS 36

/* Bytes of the keys above before the part that follows the table byte. */
#define DATA_TABLE_PREFIX 10u

/* Bytes of an encoded state, and of an encoded head before its name. */
#define DATA_STATE_MAX (9 + 33 * VARINT_MAX)
#define DATA_HEAD_MAX  (1 + 10 * VARINT_MAX)

enum data_space {
    DATA_SPACE_STATE = 1,
    DATA_SPACE_DELETION = 2,
    DATA_SPACE_EPOCH = 3,
    DATA_SPACE_SCRIPT_EPOCH = 4,
    DATA_SPACE_SCRIPTS = 5,
    DATA_SPACE_LEASES = 7,
    DATA_SPACE_CHANGES = 8,
    DATA_SPACE_INTENTS = 9,
    DATA_SPACE_IMPORT = 10,
    DATA_SPACE_PINS = 11
};

enum data_table {
    DATA_TABLE_HEAD = 1,
    DATA_TABLE_EXPIRY = 2,
    DATA_TABLE_ELEMENT = 3,
    DATA_TABLE_GARBAGE = 4,
    DATA_TABLE_ATTACHED = 5,
    DATA_TABLE_LISTED = 6,
    DATA_TABLE_UNCOUNTED = 7,
    DATA_TABLE_FIELD_EXPIRY = 8,
    DATA_TABLE_RETAINED = 9
};

/* Each type, with its name in TYPE. The position is its stored number, so a new type goes last. DATA_NONE means that the
 * key does not exist, and is never stored.
 *
 * The commands on keys handle every type: they treat its inline value and its element suffixes as opaque bytes. Code that
 * looks into a value uses a switch without a default, so that the compiler reports a type that it lacks. */
#define DATA_TYPE_LIST(X)                                                                          \
    X(DATA_NONE, "none")                                                                           \
    X(DATA_STRING, "string")                                                                       \
    X(DATA_LIST, "list")                                                                           \
    X(DATA_SET, "set")                                                                             \
    X(DATA_ZSET, "zset")                                                                           \
    X(DATA_HASH, "hash")                                                                           \
    X(DATA_STREAM, "stream")

#define DATA_TYPE_ID(id, name)   id,
#define DATA_TYPE_NAME(id, name) name,
enum data_type { DATA_TYPE_LIST(DATA_TYPE_ID) };
enum { DATA_TYPES = sizeof((const char[]){DATA_TYPE_LIST(DATA_TYPE_ID)}) };

/* For `case DATA_COLLECTIONS:`. core/linearizable/collection/ knows only these four, so a new type needs its own case. */
#define DATA_COLLECTIONS                                                                           \
    DATA_LIST:                                                                                     \
    case DATA_SET:                                                                                 \
    case DATA_ZSET:                                                                                \
    case DATA_HASH

/* Redis's maxmemory-policy. The order is a stored format. */
enum data_policy {
    DATA_NOEVICTION,
    DATA_ALLKEYS_LRU,
    DATA_ALLKEYS_LFU,
    DATA_ALLKEYS_RANDOM,
    DATA_VOLATILE_LRU,
    DATA_VOLATILE_LFU,
    DATA_VOLATILE_RANDOM,
    DATA_VOLATILE_TTL,
    DATA_POLICY_COUNT
};

/* An import that follows a Redis (data_cmd_import.c). Formats omit it while the token is 0. */
struct data_import {
    uint64_t token;    /* of its last transaction */
    uint64_t until_ms; /* it is active before this time */
};

#define DATA_IMPORT_FIELDS(F) F(token) F(until_ms)
VARINT_RECORD(data_import, DATA_IMPORT_FIELDS);

/* The settings that a database keeps in its log. All zero is the default. */
struct data_config {
    uint64_t maxmemory;        /* bounds data_state.bytes; 0: no bound */
    uint64_t policy;           /* enum data_policy */
    uint64_t events;           /* notify-keyspace-events (data_event.h) */
    uint64_t max_staleness_ms; /* of reads from followers; 0: they serve none */
    uint64_t everysec;         /* 1: writes wait for no sync (group_everysec.h) */
    struct data_import import; /* backups lack it */
};

/* The state row and the shards' records end with these fields, as far as they are in use. */
#define DATA_CONFIG_TAIL_MAX (VARINT_RECORD_MAX(data_import) + 1)
struct slice data_row_pack_config_tail(const struct data_config *config,
                                       uint8_t out[DATA_CONFIG_TAIL_MAX]);
bool data_row_unpack_config_tail(struct slice *rest, struct data_config *config);

/* What data_state.bytes still lacks. */
enum data_count_phase {
    DATA_COUNT_DONE,
    DATA_COUNT_ITEMS, /* items of the keys in the table of uncounted keys */
    DATA_COUNT_HEADS  /* those, and all keys whose id's high half is count_position or more */
};

/* A shard's parts in a split (data_split.h). The numbers are on disk. */
enum data_splitting {
    DATA_SPLIT_HAS_GOAL = 1, /* it is shard 0, and its leader drives a split */
    DATA_SPLIT_COPIES = 2,   /* it is new, and has a copy under the next epoch */
    DATA_SPLIT_TRIMS = 4,    /* it still has keys that have moved: foreign keys */
    DATA_SPLIT_MERGES = 8,   /* it is being repaired, and serves no key */
    DATA_SPLIT_PARTS = 15
};

/* Why a split has ended early. The numbers are on disk. */
enum data_split_failure {
    DATA_SPLIT_SUCCEEDED,
    DATA_SPLIT_CANCELLED,
    DATA_SPLIT_NO_SPACE,
    DATA_SPLIT_NO_MAJORITY,
    DATA_SPLIT_LEASED_KEYS,
    DATA_SPLIT_RESTORING,
    DATA_SPLIT_UNSETTLED, /* the copy has had to start again, or could not catch up, too often */
    DATA_SPLIT_NO_ATTEMPTS,
    DATA_SPLIT_FAILURES
};

/* A sorted import stages rows under the next epoch of a database that is open (data_restore.h). The numbers are on disk. */
enum data_filling {
    DATA_FILL_NONE,
    DATA_FILL_ACTIVE,
    DATA_FILL_ABANDONED /* the database has got a key first, so data_reclaim_step() deletes those rows */
};

struct data_state {
    uint64_t seed;     /* of the key hash; random, and fixed by the first write */
    uint64_t time_ms;  /* the time of the last transaction with effects */
    uint64_t revision; /* of the last change; 0 in a new database */
    uint64_t
        flushed_revision; /* just before the last FLUSHDB, or of an old key that was evicted since */
    uint64_t epoch;
    uint64_t generation;   /* the last one issued */
    uint64_t keys;         /* head rows in this epoch */
    uint64_t expiring;     /* expiry rows in this epoch */
    uint64_t loading;      /* 1 while a restore fills the next epoch (data_restore.h) */
    uint64_t filling;      /* enum data_filling */
    uint64_t restore_eras; /* how far restores have moved the era ahead of the group's */

    bool coordinates; /* the format is 0x82; otherwise the fields below are not stored */
    uint64_t leases;
    uint64_t changes_floor; /* the change stream is complete after this revision */
    uint64_t changes_bytes; /* of its segments */

    bool counts;              /* the format is 0x83 or later; otherwise the fields below are 0 */
    uint64_t bytes;           /* of the names and values of all keys (data_count.h) */
    uint64_t expiring_hashes; /* that have a field with an expiry; counted along with `bytes` */
    uint64_t step,
        step_revision; /* the name of the last data_step_era(), and where it has led; or 0 */
    struct data_config config;
    uint64_t evicted;     /* keys, since the database was created */
    uint64_t count_phase; /* enum data_count_phase */
    uint64_t count_position;

    /* All shards of a database have the same seed, settings and stored scripts. */
    uint64_t shard_bits, ordered; /* as in struct ring_shards */
    uint64_t announced_bits;      /* likewise */
    uint64_t attempt;             /* in shard 0: the era in which new shards are bootstrapped */

    uint64_t splitting;                      /* enum data_splitting */
    uint64_t foreign_keys, foreign_expiring; /* among `keys` and `expiring`; `bytes` lacks them */
};

static inline bool data_state_is_importing(const struct data_state *state)
{
    return state->time_ms < state->config.import.until_ms;
}

/* The counts that clients see. */
static inline uint64_t data_state_keys(const struct data_state *state)
{
    return state->keys - state->foreign_keys;
}

static inline uint64_t data_state_expiring(const struct data_state *state)
{
    return state->expiring - state->foreign_expiring;
}

/* The shard that holds a Redis Cluster slot. Each shard has one range of slots. Twice as many shards give the upper half
 * of shard i to shard i + 2^bits. */
static inline uint32_t data_row_shard_of_slot(uint32_t slot, uint32_t bits)
{
    uint32_t top = slot >> (14 - LIMIT_SHARD_BITS);

    top = (top & 0x0f) << 4 | top >> 4;
    top = (top & 0x33) << 2 | (top & 0xcc) >> 2;
    top = (top & 0x55) << 1 | (top & 0xaa) >> 1;
    return top & ((1u << bits) - 1);
}

struct data_head {
    enum data_type type;
    bool has_expired_fields; /* the fields that expire before first_field_ms are still stored */
    uint16_t extents;        /* among the rows of a string */
    uint64_t revision;       /* of the key's last change */
    uint64_t expiry_ms;      /* the last millisecond in which the key exists; 0: no expiry */
    uint64_t generation;     /* 0: the value has no element rows */
    uint64_t size;           /* bytes of a string; elements of a collection */
    uint64_t lease;          /* 0: none */

    /* The bytes of the value. They lack the items from this id on, unless it is 0. */
    uint64_t bytes, uncounted_item;

    /* No live field of a hash expires before the first, or after the last. The first is 0 if no field has an expiry, and
     * the last is 0 unless all have one. */
    uint64_t first_field_ms, last_field_ms;
};

/* Hide the fields that have expired by this time. Returns whether that has changed the head. */
static inline bool data_head_expire_fields(struct data_head *head, uint64_t time_ms)
{
    if (head->first_field_ms == 0 || head->first_field_ms >= time_ms)
        return false;
    head->first_field_ms = time_ms;
    head->has_expired_fields = true;
    return true;
}

/* The time after which the hash has a field to delete, or 0. Hidden fields are due by any shard's clock. */
static inline uint64_t data_head_fields_due_ms(const struct data_head *head)
{
    return head->has_expired_fields ? 1 : head->first_field_ms;
}

/* Is the value's size the sum of item rows? Otherwise the head row alone gives it. */
static inline bool data_head_has_items(const struct data_head *head)
{
    switch (head->type) {
    case DATA_STRING:
        return false;
    case DATA_NONE:
    case DATA_COLLECTIONS:
    case DATA_STREAM:
        break;
    }
    return head->generation != 0;
}

/* Can the value have garbage among its own elements? */
static inline bool data_head_may_have_garbage(const struct data_head *head)
{
    return head->type == DATA_STREAM || (head->type == DATA_LIST && head->generation != 0);
}

/* Such a head has the form that formats before 0x83 know. */
static inline void data_head_forget_bytes(struct data_head *head)
{
    head->bytes = 0;
    head->uncounted_item = 1;
}

/* The id of the user key with this name. */
static inline struct hash128 data_row_id(const struct data_state *state, struct slice name)
{
    return hash128_seed(name.data, name.len, state->seed);
}

/* A row key under construction. */
struct data_row_key {
    size_t len;
    uint8_t bytes[DATA_ROW_KEY_MAX];
};

static inline struct slice data_row_slice(const struct data_row_key *key)
{
    return slice_of(key->bytes, key->len);
}

/* Each of these overwrites *key with the row key or prefix of the table above and returns it. */
struct slice data_row_space(struct data_row_key *key, uint8_t space);
struct slice data_row_table(struct data_row_key *key, uint64_t epoch, enum data_table table);
struct slice data_row_deletion(struct data_row_key *key, struct hash128 id);
struct slice data_row_head(struct data_row_key *key, uint64_t epoch, struct hash128 id);
struct slice data_row_expiry(struct data_row_key *key, uint64_t epoch, uint64_t expiry_ms,
                             struct hash128 id);
struct slice data_row_field_expiry(struct data_row_key *key, uint64_t epoch, uint64_t due_ms,
                                   struct hash128 id);
struct slice data_row_elements(struct data_row_key *key, uint64_t epoch, uint64_t generation);
struct slice data_row_garbage(struct data_row_key *key, uint64_t epoch, uint64_t generation);
struct slice data_row_retained(struct data_row_key *key, uint64_t epoch, uint64_t generation);

/* Append the low `bytes` bytes of a number, or raw bytes, and return the whole key. They must fit. */
struct slice data_row_add_number(struct data_row_key *key, uint64_t number, unsigned bytes);
struct slice data_row_add_bytes(struct data_row_key *key, struct slice bytes);
struct slice data_row_add_id(struct data_row_key *key, struct hash128 id);

/* Read the `count` 8-byte numbers that follow the table byte. False if the key has another length. */
bool data_row_numbers(struct slice key, unsigned count, uint64_t *numbers);

/* Encoders return the length. Decoders return 0 or -ERR_CORRUPT, and data_row_decode_state() returns
 * -ERR_VERSION for an unknown format. *name and *inline_value point into `value`. */
size_t data_row_encode_state(const struct data_state *state, uint8_t out[DATA_STATE_MAX]);
int data_row_decode_state(struct slice value, struct data_state *state);
size_t data_row_encode_head(const struct data_head *head, size_t name_len,
                            uint8_t out[DATA_HEAD_MAX]);
int data_row_decode_head(struct slice value, struct data_head *head, struct slice *name,
                         struct slice *inline_value);

/* The bytes of a head row before a value that lies wholly in it. 0 for any other row. */
size_t data_row_summary_len(struct slice key, struct slice value);

#endif

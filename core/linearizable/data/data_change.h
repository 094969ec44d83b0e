/* The change stream: what each transaction has done to each key, as Redis commands. Pure.
 *
 * Commands record their changes in the host's buffer (struct data_leader). The host stores that buffer once per
 * log entry, as a segment. So a small write costs no row of its own.
 *
 *   row       key                          value
 *   segment   0x08 revision(8) part(4)     the next DATA_CHUNK bytes of whole transactions
 *
 * From PROTOCOL_SHARED_VALUES on, part 0 may hold a whole segment of any length. A disk's cursor may show a *stub* in place of that
 * value (group_disk.h): 0x07, with which no token begins, the segment's length(4), and its log entry's index(8), little-endian.
 *
 * `revision` is that of the segment's last transaction. A segment is a sequence of tokens. Each begins with the
 * varint length << 2 | kind:
 *
 *   0 change     the key (`length` bytes), an enum data_op(1), and the revision as a varint
 *   1 string     an argument of the change: `length` bytes
 *   2 number     an argument: 8 bytes, little-endian; an integer if `length` is 0, and a double if it is 1
 *   2 reference  if `length` is 24, an argument that is a pinned string (data_pin.h): its epoch, generation and size, each
 *                8 bytes, little-endian.
 *   3 end        of a transaction: its last revision(8, little-endian)
 *
 * The stream is complete after state.changes_floor. Segments up to that revision are garbage. */
#ifndef CLOCKWISE_CORE_DATA_DATA_CHANGE_H
#define CLOCKWISE_CORE_DATA_DATA_CHANGE_H

#include "core/linearizable/data/data_key.h"

/* X(NAME, text, may a later change of the same key add its arguments?). The order is a stored format. */
#define DATA_OPS(X)                                                                                \
    X(RELOAD, "reload", true)                                                                      \
    X(DEL, "del", true)                                                                            \
    X(EXPIRED, "expired", false)                                                                   \
    X(FLUSHDB, "flushdb", false)                                                                   \
    X(TOUCH, "touch", false)                                                                       \
    X(PEXPIREAT, "pexpireat", false)                                                               \
    X(PERSIST, "persist", false)                                                                   \
    X(SET, "set", false)                                                                           \
    X(SETRANGE, "setrange", false)                                                                 \
    X(HSET, "hset", true)                                                                          \
    X(HDEL, "hdel", true)                                                                          \
    X(SADD, "sadd", true)                                                                          \
    X(SREM, "srem", true)                                                                          \
    X(ZADD, "zadd", true)                                                                          \
    X(ZREM, "zrem", true)                                                                          \
    X(ZREMRANGEBYRANK, "zremrangebyrank", false)                                                   \
    X(LPUSH, "lpush", true)                                                                        \
    X(RPUSH, "rpush", true)                                                                        \
    X(LPOP, "lpop", false)                                                                         \
    X(RPOP, "rpop", false)                                                                         \
    X(LTRIM, "ltrim", false)                                                                       \
    X(LSET, "lset", false)                                                                         \
    X(LINSERT, "linsert", false)                                                                   \
    X(LREM, "lrem", false)                                                                         \
    X(XADD, "xadd", false)                                                                         \
    X(XDEL, "xdel", true)                                                                          \
    X(XTRIM, "xtrim", false)                                                                       \
    X(XSETID, "xsetid", false)                                                                     \
    X(XGROUP_CREATE, "xgroup-create", false)                                                       \
    X(XGROUP_DESTROY, "xgroup-destroy", false)                                                     \
    X(EVICTED, "evicted", false)                                                                   \
    X(SPLIT, "split", false)                                                                       \
    X(HSETEX, "hsetex", false)                                                                     \
    X(HPEXPIREAT, "hpexpireat", false)                                                             \
    X(HPERSIST, "hpersist", false)

enum data_op {
#define X(name, text, merges) DATA_OP_##name,
    DATA_OPS(X)
#undef X
        DATA_OP_COUNT
};

const char *data_change_name(enum data_op op);

/* Does every reader get such a change, whatever its patterns? Its key is empty. */
static inline bool data_change_is_for_all(enum data_op op)
{
    return op == DATA_OP_FLUSHDB || op == DATA_OP_SPLIT;
}

/* Recording. None of these accesses a row, and all do nothing while the stream is off. Once a transaction has
 * recorded LIMIT_DATA_CHANGES bytes or LIMIT_ARGS arguments, changes with arguments become RELOAD. */

static inline bool data_change_is_on(const struct data_txn *txn)
{
    return txn->changes.out != NULL;
}

/* Start a change of a key that the command will save or delete. */
void data_change_begin(struct data_txn *txn, struct data_key *key, enum data_op op);

/* The same without a struct data_key. */
void data_change_begin_named(struct data_txn *txn, struct hash128 id, struct slice name,
                             enum data_op op);

/* Add an argument to the last change. */
void data_change_add(struct data_txn *txn, struct slice bytes);
/* The same for bytes that are not the host's. Beyond DATA_CHUNK it counts as a row access. */
void data_change_add_long(struct data_txn *txn, struct slice bytes);
void data_change_add_integer(struct data_txn *txn, int64_t number);
void data_change_add_score(struct data_txn *txn, double score);

/* Record the whole of a string. */
void data_change_set(struct data_txn *txn, struct data_key *key, struct slice value);

/* The same by a reference, for a string that the command has just created. It writes a row. False if the string needs
 * data_change_set(). */
bool data_change_refer(struct data_txn *txn, struct data_key *key);

/* For data_key_save(): record an inline string and the expiry if they have changed, or else TOUCH. */
void data_change_saved(struct data_txn *txn, struct data_key *key);

/* Save a key that has got its value without recorded changes, and record all of that value. With `renamed`, the
 * values of one transaction have at most LIMIT_DATA_RENAMED elements, and others become RELOAD. core/linearizable/value/
 * implements the second step, because it needs every type. */
static inline void data_change_defer(struct data_key *key)
{
    key->recorded = true;
    key->recorded_ms = key->head.expiry_ms;
}

/* Record the changes and arguments among these tokens again, under the current command's revision. */
void data_change_copy(struct data_txn *txn, struct slice tokens);

/* For data_begin() and data_end(). */
void data_change_open(struct data_txn *txn);
void data_change_close(struct data_txn *txn);

/* Reading. */

enum data_token_kind {
    DATA_TOKEN_CHANGE,
    DATA_TOKEN_STRING,
    DATA_TOKEN_NUMBER,
    DATA_TOKEN_END,
    DATA_TOKEN_REFERENCE
};

struct data_reference {
    uint64_t epoch, generation, size;
};

struct data_token {
    enum data_token_kind kind;
    struct slice bytes; /* the key, the string, or the bytes of the number or reference */
    enum data_op op;
    bool is_double;
    uint64_t revision; /* of a change or an end */
};

static inline struct data_reference data_change_reference(const struct data_token *token)
{
    const uint8_t *p = token->bytes.data;

    return (struct data_reference){load_le64(p), load_le64(p + 8), load_le64(p + 16)};
}

/* Decode the first token of *rest and advance *rest. False if there is none or it is malformed. */
bool data_change_take(struct slice *rest, struct data_token *token);

/* Replace the content of `out` by the first stored segment that ends after `revision`. False if there is none. If the disk has lost
 * that segment, *lost also becomes its last revision. */
bool data_change_load(struct data_txn *txn, uint64_t revision, struct buf *out, uint64_t *lost);

/* The `revision` in the key of a segment's first part. 0 for any other key. */
uint64_t data_change_revision_of(struct slice key);

#define DATA_STUB_BYTES 13

struct data_stub {
    uint32_t len;
    uint64_t index;
};

struct slice data_change_encode_stub(struct data_stub stub, uint8_t out[DATA_STUB_BYTES]);

/* False if the row is no stub. */
bool data_change_decode_stub(struct data_row row, struct data_stub *out);

/* The revision of the last transaction in a segment that is not empty. */
static inline uint64_t data_change_last(struct slice segment)
{
    return load_le64(segment.data + segment.len - 8);
}

/* For the host: put the rows for about `most` bytes of a segment from *at on, and advance *at. Returns 0 or the
 * keyspace's error. */
int data_change_store(const struct data_keyspace *keyspace, struct slice segment, size_t *at,
                      size_t most);

/* The same as one row. */
int data_change_store_whole(const struct data_keyspace *keyspace, struct slice segment);

/* For the host: `effects` has the records of a whole log entry from `start` on, and ends with the put of that row. Replace the put by a
 * DATA_EFFECT_SEGMENT, which takes the segment's strings from the entry's head rows. 0 or -ERR_NOMEM. */
int data_change_share(struct slice segment, struct buf *effects, size_t start);

/* A background step, like data_reclaim_step(): delete the oldest segments beyond the retention, and all that end at or before `revision`. */
bool data_change_trim_through(struct data_txn *txn, uint32_t most, uint64_t revision);

static inline bool data_change_trim(struct data_txn *txn, uint32_t most)
{
    return data_change_trim_through(txn, most, 0);
}

#endif

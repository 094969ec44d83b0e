/* A history of transactions over several keys, a model of Redis for them, and the checker of strict serializability.
 * None of this knows the simulated cluster, so a unit test can feed it.
 *
 * Time is counted in ticks, which order all submissions, executions and replies. A *point* is a moment at which a
 * transaction was executed somewhere, and so may have taken effect. Under two-phase locking the end of the execution is
 * such a moment. Points only narrow the search. A history passes if one point can be chosen for each answered
 * transaction, and at most one for each unknown one, so that
 *
 *   - the point lies after the submission, and before the reply unless the outcome is unknown,
 *   - the transactions of a connection keep the order that the database promises, and
 *   - the model gives every reply when it runs the transactions in the order of their points. */
#ifndef CLOCKWISE_TESTS_GROUP_TXN_H
#define CLOCKWISE_TESTS_GROUP_TXN_H

#include "base/slice.h"

/* A key keeps one type. Its name begins with the letter 'a' + its number. */
#define TXN_LISTS        0
#define TXN_STRINGS      6
#define TXN_SETS         10
#define TXN_KEYS         12
#define TXN_ALL_KEYS     ((1u << TXN_KEYS) - 1)
#define TXN_ITEMS        160
#define TXN_COMMANDS     TXN_KEYS
#define TXN_VALUE_BYTES  4200
#define TXN_SCRIPT_NAME  "0123456789abcdef0123456789abcdef01234567"
#define TXN_NO_SCRIPT    "NOSCRIPT No matching script"
#define TXN_ABORTED_EVEN "ERR the script fails with an even number of elements"
#define TXN_ABORTED_ODD  "ERR the script fails with an odd number of elements"

/* The name, whether it writes, and its words: k and o are its keys, v is its value and n its number. */
#define TXN_COMMAND_TABLE(X)                                                                       \
    X(GET, false, "GET k")                                                                         \
    X(MGET, false, "MGET k o")                                                                     \
    X(LRANGE, false, "LRANGE k 0 -1")                                                              \
    X(SMEMBERS, false, "SMEMBERS k")                                                               \
    X(EXISTS, false, "EXISTS k o")                                                                 \
    X(KEYS, false, "KEYS *")                                                                       \
    X(DBSIZE, false, "DBSIZE")                                                                     \
    X(SCRIPT_EXISTS, false, "SCRIPT EXISTS " TXN_SCRIPT_NAME)                                      \
    X(ABORT, false, "ABORT k o") /* fails its script; the error depends on both lists */           \
    X(SET, true, "SET k v")                                                                        \
    X(SET_PX, true, "SET k v PX n")                                                                \
    X(MSET, true, "MSET k v o v")                                                                  \
    X(MSETNX, true, "MSETNX k v o v")                                                              \
    X(RPUSH, true, "RPUSH k v")                                                                    \
    X(LPOP, true, "LPOP k")                                                                        \
    X(LMOVE, true, "LMOVE k o LEFT RIGHT")                                                         \
    X(BLPOP, true, "BLPOP k o n")                                                                  \
    X(BLMOVE, true, "BLMOVE k o LEFT RIGHT n")                                                     \
    X(SADD, true, "SADD k v")                                                                      \
    X(SMOVE, true, "SMOVE k o v")                                                                  \
    X(SUNIONSTORE, true, "SUNIONSTORE k k o")                                                      \
    X(RENAME, true, "RENAME k o")                                                                  \
    X(COPY, true, "COPY k o REPLACE")                                                              \
    X(PEXPIRE, true, "PEXPIRE k n")                                                                \
    X(DEL, true, "DEL k o")                                                                        \
    X(FLUSHDB, true, "FLUSHDB ASYNC")                                                              \
    X(SCRIPT_LOAD, true, "SCRIPT LOAD n")                                                          \
    X(SCRIPT_FLUSH, true, "SCRIPT FLUSH")

enum txn_command_kind {
#define X(name, writes, words) TXN_DO_##name,
    TXN_COMMAND_TABLE(X)
#undef X
};

struct txn_command {
    enum txn_command_kind kind;
    uint8_t key, other;
    uint16_t value; /* see txn_value() */
    uint32_t number;
};

/* EXEC and the scripts reply with an array. EVALSHA fails unless TXN_SCRIPT_NAME is stored. A SCAN is a whole iteration. */
enum txn_kind { TXN_COMMAND, TXN_EXEC, TXN_EVAL, TXN_EVALSHA, TXN_WATCH, TXN_SCAN };

enum txn_outcome { TXN_PENDING, TXN_ANSWERED, TXN_REFUSED, TXN_UNKNOWN };

struct txn {
    enum txn_kind kind;
    uint32_t count;
    struct txn_command commands[TXN_COMMANDS];
    uint32_t keys;           /* as bits: those of a WATCH, or those that a SCAN has returned */
    const struct txn *watch; /* the answered WATCH that guards this EXEC */
    bool writes;

    /* It keeps its order with those of its connection that share a shard with it, and as a barrier with all. Once its
     * outcome is unknown, it only keeps that with the others that are in the session of one shard. */
    const struct txn *previous;
    uint32_t shards; /* as bits */
    bool barrier, in_session;

    enum txn_outcome outcome;
    uint32_t submitted, replied; /* ticks */
    struct slice reply;          /* RESP2 */

    struct {
        const struct txn_point *certain, *last;
        uint32_t slot;
    } check; /* private to txn_check() */
};

/* Whether the changes of an execution are known to have reached the rows. */
enum txn_effect { TXN_MAYBE, TXN_CERTAINLY, TXN_NEVER };

struct txn_point {
    struct txn *txn;
    uint32_t tick;
    enum txn_effect effect;
    struct slice reply;
    uint64_t earliest_ms, latest_ms; /* a TTL starts no earlier, and no later deadline has passed */
};

/* txn_check.c */

/* The database is empty at first. Points are in the order of their ticks. Returns NULL, or the violated property and
 * in *culprit the transaction at which it shows. */
const char *txn_check(struct txn *txns, uint32_t txn_count, const struct txn_point *points,
                      uint32_t point_count, const struct txn **culprit);

/* After a failure of the search: a state that explains the history up to the culprit. */
const struct txn_model *txn_check_last_model(void);

/* txn_model.c. A model has no padding, and unused items are 0, so memcmp() compares two. */

struct txn_key {
    const struct txn_point *changer; /* the last */
    uint64_t expiry_ms;              /* 0 without one */
    uint32_t count;                  /* 0: it does not exist */
    uint32_t expired;                /* it has, since the last change */
    uint16_t items[TXN_ITEMS];
};

struct txn_model {
    struct txn_key keys[TXN_KEYS];
    const struct txn_point *flusher; /* the last */
    uint64_t has_script;
};

/* The keys that the transaction looks up and that may have expired by then, as bits. */
uint32_t txn_model_may_expire(const struct txn_model *m, const struct txn_point *p);

/* Run the transaction, and expire these keys when it first looks them up. Does the model give the point's reply? */
bool txn_model_run(struct txn_model *m, const struct txn_point *p, uint32_t expired);

/* The number in decimal, and padding by its low two bits: with 2 a few values outgrow a head row, and with 3 one does.
 * The result is valid until the next call. */
struct slice txn_value(uint16_t value);

const char *txn_words(enum txn_command_kind kind);
bool txn_command_writes(enum txn_command_kind kind);

/* The keys that a command names, as bits. */
uint32_t txn_command_keys(const struct txn_command *c);

#endif

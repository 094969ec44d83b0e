/* What the clients asked and were told, and the checker of that history.
 *
 * The search for a linearization is exponential in the number of unknown outcomes. So the simulator notes
 * each execution of a request as a candidate for its linearization point, and notes which executions reach
 * the rows. These notes only narrow the search. A history passes if a model of Redis (model.c) gives
 * all its replies in an order that respects real time and the order of each connection. */
#ifndef CLOCKWISE_TESTS_GROUP_HISTORY_H
#define CLOCKWISE_TESTS_GROUP_HISTORY_H

#include "core/linearizable/data/data_request.h"
#include "core/linearizable/raft/raft_format.h"

#define KEYS         4
#define OP_COMMANDS  KEYS
#define OPEN_SLOTS   64
#define OP_TAG_BYTES 4 /* a request ends with its number, which only the simulator reads */

enum command_kind {
    COMMAND_GET,
    COMMAND_MGET,
    COMMAND_SET, /* the first that writes */
    COMMAND_SET_PX,
    COMMAND_LOCK, /* SET NX PX */
    COMMAND_SETNX,
    COMMAND_MSET,
    COMMAND_INCR,
    COMMAND_APPEND,
    COMMAND_GETDEL,
    COMMAND_DEL,
    COMMAND_FLUSHDB,
    COMMAND_BROKEN /* fails its whole transaction */
};

struct command {
    enum command_kind kind;
    uint8_t key, other_key;
    uint32_t ttl_ms;
    struct slice value;
};

enum outcome { OUTCOME_PENDING, OUTCOME_ANSWERED, OUTCOME_REFUSED, OUTCOME_UNKNOWN };

/* One request. Numbers start at 1 and rise in the order of submission. */
struct op {
    uint32_t number, connection, database;
    enum data_request_kind kind;
    bool writes;
    const struct op *watch; /* the WATCH that guards this EXEC */
    uint8_t watched_key;
    uint32_t count;
    struct command commands[OP_COMMANDS];
    uint64_t submitted_ms, timeout_ms;
    enum outcome outcome;
    struct slice reply;
    uint32_t executed_before; /* the number of executions in the world when the reply came */
    uint32_t era;             /* in which it was answered; 0 if a forced recovery interrupted it */
};

struct execution {
    struct op *op;
    struct slice reply;
    uint64_t at_ms;
    uint64_t earliest_ms,
        latest_ms;            /* its own time, and the latest at which a key may have expired */
    uint64_t index;           /* of the entry with its effects, once that is applied */
    uint32_t era, applied_in; /* the latter has a bit for each era */
    bool has_effects;
};

/* history.c */

/* The operation is part of the history once it is kept. */
struct op *history_draft(void);
void history_keep(struct op *op);
struct op *history_op(uint64_t number);
void history_end(struct op *op, enum outcome outcome, struct slice reply);

/* A copy of both parts that lasts for the run. */
struct slice history_save(struct slice first, struct slice second);

/* A replica of this era has applied the entry. */
void history_applied(const struct raft_entry *entry, uint32_t era);

/* A forced recovery has started the next era from a replica that had applied this index. */
void history_recovered(uint32_t database, uint64_t applied);

void history_check(uint32_t database);

/* The result is valid until the next call of the same function. */
const char *history_describe(const struct op *op);
const char *history_printable(struct slice bytes);

/* model.c */

struct model_key {
    struct slice value; /* empty if the key does not exist */
    uint64_t expiry_ms; /* 0 without one */
};

/* What the model knows of a connection. */
struct model_slot {
    uint32_t last_op; /* that has taken effect */
    uint8_t watched_key;
    bool watch_intact, watch_existed, watch_flushed;
};

struct model {
    struct model_key keys[KEYS];
    struct model_slot slots[OPEN_SLOTS];
};

/* The keys that may have expired when the execution looks at them, and those that must have, as bits. */
void model_expiries(const struct model *m, const struct execution *e, uint32_t *may,
                    uint32_t *must);

/* Expire these keys, and run the request. Does the model give the execution's reply? Without
 * `knows_watch` it accepts both outcomes of a watch. */
bool model_run(struct model *m, const struct execution *e, uint32_t slot, uint32_t expired,
               bool knows_watch);

bool model_equal(const struct model *a, const struct model *b);
/* Does the run speak PROTOCOL_NAMED_DELETIONS? The last release takes a delete for one of any key in its deletion row. */
bool model_names_deletions(void);

/* The arguments of a command; valid until the next call. */
uint32_t model_arguments(const struct command *c, struct slice argv[6]);
struct slice model_key_name(uint32_t key);

/* The number of the group whose leader has made this keyspace. */
struct data_keyspace;
uint32_t history_group(const struct data_keyspace *keyspace);

#endif

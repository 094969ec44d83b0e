/* What the files of a run with a sharded database share. Its clients send the transactions of txn.h through
 * group_set_route(). */
#ifndef CLOCKWISE_TESTS_GROUP_SHARDED_H
#define CLOCKWISE_TESTS_GROUP_SHARDED_H

#include "base/number.h"
#include "tests/group/txn.h"
#include "tests/group/world.h"

/* With SHARDED_TOKEN. A token with neither is the number of a transaction. */
#define OPERATOR_TOKEN ((uint64_t)1 << 41)
#define DIRECT_TOKEN   ((uint64_t)1 << 42)

/* What the simulator knows of a transaction, besides the history. */
struct call {
    struct txn *txn;
    uint32_t number, flags;
    uint32_t declared; /* the keys that a script declares, as bits */
    uint32_t spelling; /* decides the case of its letters, and so makes its bytes unique */
    uint64_t hash;     /* of those bytes, by which an execution is recognized */
    uint32_t needs;    /* the shards without which it may fail, as bits */
    struct worker *worker;
    uint64_t submitted_ms;
    struct txn_point *coordinated; /* its last execution across shards */
};

enum txn_mix {
    TXN_MIX_ALL,
    TXN_MIX_NO_FLUSH, /* nor SCAN, so that other keys can exist */
    TXN_MIX_NO_WAITS, /* one request at a time, and none that blocks */
    TXN_MIX_HOT       /* the same on few keys, without a pause */
};

static inline bool worker_runs(const struct worker *w)
{
    return w->set != NULL && w->frozen_until_ms <= world.now_ms;
}

static inline uint32_t all_shards(void)
{
    return (1u << (1u << world.final_bits)) - 1;
}

/* sharded_run.c. The first leaves the clients paused. */
void sharded_run_heal(void);
/* `strike` loses a majority and recovers it. It returns the shards that must keep their keys, as bits. */
void sharded_run_endure_disaster(uint32_t (*strike)(void));
/* Such a strike: shard 0 loses all its replicas, and its next leader knows of no other shard. */
uint32_t sharded_run_forget_shards(void);

/* splits/split_run.c. It leaves the cluster healthy, and the clients paused. */
void split_run(void);
/* The worker that leads shard 0, or NULL. *phase is that of its split. */
struct worker *split_run_driver(enum group_split_phase *phase);
bool split_run_has_preferred_driver(void);

/* splits/typed_run.c. Like split_run(), for the values of splits/typed.h. It leaves the database empty. */
void typed_split_run(void);

/* splits/split_pace.c: the next split gets small pages, lost ones, or a late trim. */
void split_pace_choose(void);

/* splits/split_scenes.c. The first comes before any split and any client. The others split while the clients are paused. */
void split_scenes_outlive_an_attempt(void);
void split_scenes_carry_over(void);
void split_scenes_rename(void);
void split_scenes_straddle(void);

/* splits/split_rows.c. The clients are paused. */
/* Wait until no split is left, and the rows of each shard's leader are what its state row says. */
void split_rows_check(void);
struct data_state split_rows_state(const struct node *n, uint32_t group);

/* splits/split_changes.c. Read the change stream of all shards from its start. */
void split_changes_check(void);

/* txn_steps.c. While held, this worker finds no room for the locks of a switch. */
void txn_steps_hold_switch(const struct worker *w, bool holds);
/* No worker finds room for any step. */
void txn_steps_hold_all(bool holds);

/* txn_memory.c. The transaction with the serial `sender` is about to send a step. */
void txn_memory_check(const struct group_set *s, uint64_t sender);

/* txn_choose.c */
void txn_choose_keys(void);
struct slice txn_key_name(uint32_t key);
/* The shards of these keys if there are 2^bits; both as bits. */
uint32_t txn_key_shards(uint32_t keys, uint32_t bits);
/* Fill in the transaction and `declared`. `watch` is the connection's, or NULL. */
void txn_choose(struct call *c, enum txn_mix mix, const struct txn *watch);

/* txn_script.c */
/* Set `flags` and `hash`, and append the request. `cursor` is that of a SCAN. */
void txn_script_encode(struct call *c, struct slice cursor, struct buf *out);
/* The result is valid until the next call. */
const char *txn_script_describe(const struct call *c);

/* txn_record.c */
/* A draft is part of the history once it is kept. */
struct call *txn_record_draft(void);
bool txn_record_is_unique(const struct call *draft);
void txn_record_keep(struct call *draft);
struct call *txn_record_call(uint64_t number);
void txn_record_end(struct call *c, enum txn_outcome outcome, struct slice reply);
/* Check the history, or forget it. The next begins with an empty database. No request may be pending. */
void txn_record_check(void);
void txn_record_forget(void);

/* txn_clients.c */
void txn_clients_start(void);
void txn_clients_set_mix(enum txn_mix mix);
void txn_clients_reply(struct worker *w, uint64_t token, int status, struct slice reply);
void txn_clients_disconnect(const struct worker *w);
/* While errors are forbidden: the shards that may cause some, as bits, and the longest wait for a reply, or 0. */
void txn_clients_demand(uint32_t excused_shards, uint64_t longest_ms);
/* Run a transaction on a new connection until it is answered. The cluster is healthy. */
const struct txn *txn_clients_run(const struct txn *t);
/* The lists for which a client waits, as bits. */
uint32_t txn_clients_awaited(void);
void txn_clients_cancel_all(void);

/* txn_cache.c: a cache of tracked keys in each worker. */
/* May this worker send a tracked read? */
bool txn_cache_track(struct worker *w);
void txn_cache_answered(const struct call *c);
void txn_cache_disconnect(const struct worker *w);
void txn_cache_check(void);

/* direct.c */
#define DIRECT_KEYS 4

struct direct {
    bool ended;
    int status;
    struct slice reply;
};

/* One of DIRECT_KEYS keys in a shard. */
const char *direct_key(uint32_t shard, uint32_t number);
struct worker *direct_worker(void);
/* direct_send() uses this connection from now on. NULL: a new one for each request. */
void direct_use_connection(struct group_pipeline *pipeline);
/* Spaces separate words, and semicolons the commands of a transaction. */
struct direct *direct_send(struct worker *w, uint32_t flags, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
struct direct *direct_send_to(struct worker *w, uint32_t shard, uint32_t flags, char *text);
struct direct *direct_cut(struct worker *w, uint64_t backup);
/* A command of the change stream. It may read all keys. */
struct direct *direct_read_changes(uint32_t shard, uint32_t flags, const char *words);
void direct_await(struct direct *d);
/* The reply must begin with this. */
void direct_expect(struct direct *d, const char *reply, const char *failure);
/* Repeat a command until it is answered. An error fails the run. */
struct slice direct_request(uint32_t flags, const char *command, const char *key, const char *rest);
/* Ask for 2^bits shards. */
struct direct *direct_shard(struct worker *w, uint8_t bits);
void direct_reply(uint64_t token, int status, struct slice reply);

/* sharded_cache.c */
void sharded_cache_play(void);

/* sharded_fields.c */
void sharded_fields_play(void);

/* sharded_room.c */
void sharded_room_play(void);

/* sharded_scenes.c. The first plays one race and the drill of fairness, if the profile allows them. */
void sharded_scenes_play(void);
void sharded_scenes_play_races(void);
void sharded_scenes_play_fairness(void);
/* It deletes its keys one by one, so that any elements without a key stay. */
void sharded_scenes_move_a_large_value(void);

/* fairness.c. The database is empty before and after, and the worker knows the leaders. */
void fairness_play(struct worker *w);

/* sharding.c */
/* The map spreads from now on. The operators wait for sharding_repeat(). */
void sharding_start(void);
/* Does some node know that the database has all its shards? */
bool sharding_is_open(void);
/* The operators ask for world.shard_bits until one is told OK. After the second they ask nothing. */
void sharding_repeat(void);
void sharding_leave(void);
/* All nodes learn at once what any node or replica knows of the map. */
void sharding_spread(void);
/* This node learns nothing of the map until the next call. May be NULL. */
void sharding_deafen(const struct node *n);
void sharding_reply(uint64_t token, int status, struct slice reply);
void sharding_disconnect(const struct worker *w);

#endif

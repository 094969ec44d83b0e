/* The second run of each seed: Redis commands whose effect or reply depends on the old value, checked against what one
 * Redis server would answer. The oracle of causality is off in this run, because values expire in it.
 *
 *   commands.c         the cluster, and how a checker sends a command
 *   commands_race.c    concurrent commands in a healthy cluster must be linearizable
 *   commands_faults.c  what must hold across partitions, restarts and slow primaries
 *   commands_distance.c  what must hold at two data centres and with slow disks
 *   commands_degraded.c  what must hold beside a node with a bad disk or bad links
 *   commands_batch.c   what must hold for the keys that a batch confirms */
#ifndef CLOCKWISE_TESTS_SIM_COMMANDS_H
#define CLOCKWISE_TESTS_SIM_COMMANDS_H

#include "tests/sim/sim.h"

enum command_kind {
    COMMAND_GET,
    COMMAND_SET,
    COMMAND_GETSET,
    COMMAND_KEEPTTL, /* SET with KEEPTTL and GET */
    COMMAND_DEL,
    COMMAND_GETDEL,
    COMMAND_EXPIRE, /* GETEX; with expiry 0, GETEX PERSIST */
    COMMAND_EXPIRE_NX,
    COMMAND_KINDS
};

/* A key as a Redis client sees it. Values are numbers; 0: the key does not exist. */
struct key_state {
    uint32_t value;
    uint64_t expiry_ms;
};

struct command {
    enum command_kind kind;
    struct key_state to; /* what it writes */
    uint8_t replicas;    /* R or W; 0: as configured */
    /* Set by command_send(). */
    struct request *request;
    struct msg_PUT put;
};

/* A healthy cluster with N = 3 and R = W = 2. */
struct sim *command_start_cluster(const struct sim_options *options, uint32_t leaf_bytes);

const char *command_name(enum command_kind kind);

/* Send the command to any worker of a node. It must stay in place until its reply has come. */
void command_send(struct sim *s, struct command *c, unsigned key, unsigned node);

/* Send it and wait for the reply; returns its status. */
int command_run(struct sim *s, struct command *c, unsigned key, unsigned node);

/* Likewise, and the run fails if the command does. */
void command_must_run(struct sim *s, struct command *c, unsigned key, unsigned node);

/* The key as the reply shows it: for a write, before the write. `live` counts its live siblings, and may be NULL. */
struct key_state command_seen(struct sim *s, const struct command *c, uint32_t *live);

/* Make every primary hold this state and nothing else. */
void command_reset_key(struct sim *s, unsigned key, struct key_state state);

/* The i-th node of a key's extended preference list. */
unsigned command_replica(const struct sim *s, unsigned key, unsigned i);

/* An expiry that no run reaches. */
uint64_t command_far_expiry(struct sim *s);

/* Give requests enough time for far replicas and slow disks, and set all clocks right. */
void command_allow_distance(struct sim *s);

/* Spread the nodes over two data centres, often with the key's primaries far from its fallbacks. */
void command_separate(struct sim *s, unsigned key);

void check_distance(struct sim *s, unsigned key);
void check_races(struct sim *s, unsigned key);
/* Like check_races(), with only read-modify-write commands and no further fault. */
void check_one_coordinator(struct sim *s, unsigned key);
void check_degraded(struct sim *s, unsigned key);
/* In a cluster of its own. Returns its trace. */
uint64_t check_batches(const struct sim_options *options);
/* Uses the keys from `key` on, one for each fault. */
void check_faults(struct sim *s, unsigned key);

#endif

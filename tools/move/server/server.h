/* One side of a copy: the connections to a database of Clockwise, Redis or Valkey, and what that
 * server can do.
 *
 *   server.c  connects, and replaces connections that the server has closed
 *   probe.c   finds out what the server is, and which commands the user may run
 *   layout.c  finds the primaries of a Redis Cluster, and the databases that have keys
 *
 * A managed Redis or a restricted user may refuse any question. A refusal never counts as "no": the
 * tool asks in another way, or records that it does not know. */
#ifndef CLOCKWISE_TOOLS_MOVE_SERVER_SERVER_H
#define CLOCKWISE_TOOLS_MOVE_SERVER_SERVER_H

#include "tools/lib_gate.h"
#include "tools/move/format/answer.h"

#define SERVER_VERSION(major, minor) ((major)*100u + (minor))
#define SERVER_NODES                 32
#define SERVER_PROBE_KEY             320 /* bytes of a probe key, with the final 0 */

#define SERVER_GATE_OPEN                                                                           \
    "the import was ended by --end, its repetition or a restore, or was silent for a minute"

/* Identifies a server process. A field is empty or 0 if the server does not reveal it. */
struct server_run {
    char id[64];
    int64_t client_id; /* of our connection; it starts low again after a restart */
};

struct layout_address {
    char host[256], port[8];
};

/* The unused bytes are 0, so memcmp() can compare two addresses. */
struct layout_address layout_address_of(struct slice host, struct slice port);

/* Nodes of one Clockwise cluster, which are tried in turn. */
struct server_nodes {
    unsigned count, current;
    struct layout_address all[SERVER_NODES];
};

struct server {
    /* Set by the caller. */
    struct resp_client_conf conf;
    uint32_t database;
    const char *match;               /* the pattern of the keys to copy, or NULL */
    struct server_nodes *nodes;      /* in place of conf's address, or NULL */
    const struct gate_request *gate; /* which each connection enters, or NULL */
    bool copies; /* a Clockwise node may throttle these connections for its clients */

    /* Each connects again when it must. `lookup` first connects when it is used. */
    struct pipeline pipe;
    struct pipeline lookup; /* for questions while replies are pending on `pipe` */
    bool opened;
    uint64_t reconnects; /* of `pipe`; each ends a WATCH */
    struct server_run run;

    bool clockwise;
    bool available;         /* Clockwise's leaderless database: no lists, streams or RENAME */
    bool mode_assumed;      /* `available` is only the default */
    bool one_database;      /* it cannot have other databases */
    bool expiretime;        /* the user may run PEXPIRETIME */
    enum answer cluster;    /* a node of a Redis Cluster */
    enum answer shard_port; /* a worker port, where SCAN covers a part of an available database */
    enum answer replica;
    enum answer stale;             /* a replica that has lost its primary */
    bool knows_field_ttls;         /* it has HPEXPIREAT */
    bool field_ttls;               /* some fields of its hashes may have TTLs */
    const char *field_ttl_command; /* reads those TTLs; NULL: the user may not */
    unsigned version;              /* of Redis, as SERVER_VERSION() */
    bool clock_known;
    int64_t ahead_ms; /* its clock minus ours */
    int64_t
        frozen_ms; /* not 0: it is a snapshot, whose keys never change and whose clock shows this */
    bool lacks_leases; /* no key can have one, or the server does not reveal them */
};

/* The functions below return 0, or an error with its reason in s->pipe.client.why. -ERR_INVAL: the
 * server answers, but cannot take part in the copy. */

/* ---- server.c ---- */

/* Connects, logs in, selects the database, waits while the server loads its data, and probes it. Call
 * server_close() in every case. */
int server_open(struct server *s);
void server_close(struct server *s);

/* Opens only `lookup`, which connects when it is used, and probes nothing. */
void server_open_lazily(struct server *s);

/* After a failure: the node may be down, or cut off from the others. It does nothing without s->nodes. */
void server_try_next_node(struct server *s);

/* Sets the reason, and returns `rc`. */
int server_fail(struct server *s, int rc, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* Does this reply say that the command is unknown or forbidden? */
bool server_refuses(const struct reply *reply);

/* Does it say that the command waits for the upgrade of a Clockwise cluster? */
bool server_needs_upgrade(const struct reply *reply);

/* Returns the number of keys, or 0 if the server does not say. Clockwise may estimate it. */
uint64_t server_count_keys(struct server *s);

/* Scans until it finds a key. After ANSWER_UNKNOWN, s->pipe.client.why has the reason. */
enum answer server_has_keys(struct server *s);

/* Is it Clockwise's refusal of SCAN with COMPLETE, for a user who may not read all keys that match? */
bool server_hides_keys(const struct reply *reply);

int64_t server_now_ms(const struct server *s);

/* A server has read `theirs_ms` from its clock between our `before_ms` and now. Returns its clock minus
 * ours. A difference that the delay explains is none. */
int64_t server_clock_ahead(int64_t theirs_ms, int64_t before_ms);

/* ---- probe.c ---- */

int probe_server(struct server *s);
struct server_run probe_run(struct server *s);

/* Is the database known to be linearizable and without shards? */
bool probe_is_one_group(struct server *s);

/* Returns a section of INFO, which the caller frees. It is empty if the server refuses it. NULL: the
 * connection has failed. */
char *probe_info(struct server *s, const char *section);

/* The bytes of all databases, or 0 if the server does not say. */
uint64_t probe_used_memory(struct server *s);

/* Names a key for a question whose answer does not depend on the key's value. The name starts like
 * s->match, because the user may be restricted to such keys. */
const char *probe_key(const struct server *s, uint32_t number, char key[SERVER_PROBE_KEY]);

/* ---- layout.c ---- */

struct layout_database {
    uint32_t number;
    uint64_t keys; /* 0: the server has not counted them */
};

/* Asks a node of a Redis Cluster for the primary of each slot. `owners` gets the primary's index in
 * `primaries`, an array of struct layout_address that is extended as needed. */
int layout_read_slots(struct server *s, struct buf *primaries, uint16_t *owners);

/* The same from the node's replies for one key of each slot. -ERR_AGAIN: it is giving a slot away. If it refuses, the reason names
 * `permission`. */
int layout_probe_slots(struct server *s, const char *permission, struct buf *primaries,
                       uint16_t *owners);

int layout_add_database(struct server *s, struct buf *databases, uint32_t number, uint64_t keys);

/* Adds the databases that have keys to `databases`, a sorted array of struct layout_database. It may
 * leave out s->database unless `with_own` is set. -ERR_AGAIN: the failure may pass. */
int layout_add_databases(struct server *s, bool with_own, struct buf *databases);

#endif

/* A connection to one linearizable database that moves to the next node when its node fails. */
#ifndef CLOCKWISE_TOOLS_COORDINATION_SESSION_H
#define CLOCKWISE_TOOLS_COORDINATION_SESSION_H

#include "tools/lib_pipeline.h"
#include "tools/lib_subcommand.h"

#define SESSION_MAX_NODES 32
#define SESSION_START_US  10000000u /* how long a tool waits for its first answer */

/* The options that the subcommands share. Their own options start at SESSION_OPTION_END. */
enum { SESSION_OPTION_DB = SUBCOMMAND_OPTION, SESSION_OPTION_NODES, SESSION_OPTION_END };

#define SESSION_HELP                                                                               \
    "  --db N            the linearizable database (default: 1)\n"                                 \
    "  --nodes LIST      nodes to try in turn, in place of --host: HOST[:PORT],...\n"

struct session_node {
    char host[256], port[8]; /* an empty port stands for that of --port */
};

/* Initialize it as {.name = "lock", .database = 1}. */
struct session {
    const char *name; /* of the subcommand */
    uint64_t database;
    uint32_t timeout_ms; /* a node has failed after this long without a byte; may be changed */
    unsigned node;       /* the index of the current node */
    unsigned failures;   /* since the last good reply */
    char why[640];       /* of the last failure, with the node's address */

    /* Private. */
    struct resp_client_conf conf;
    struct session_node nodes[SESSION_MAX_NODES];
    unsigned node_count;
    struct pipeline pipeline;
    bool connected;
    bool reached; /* a node has replied, or has accepted a connection and then hung */
};

/* Takes one of the shared options. Returns 0 or STATUS_USAGE. */
int session_option(struct session *s, int val, const char *argument);

/* Takes the connection options, after all others. Returns 0 or STATUS_USAGE. */
int session_configure(struct session *s, const struct resp_client_conf *conf);
void session_close(struct session *s);

/* Sends a command to the current node, and waits for its reply. Connects first if necessary.
 *   0             *reply is valid until the next call. It may be an error that a retry cannot cure.
 *   -ERR_AGAIN    The node has failed, and the command may have run. The next call tries the next node.
 *   -ERR_DENIED   The node has refused the TLS handshake or the login. The next call tries the next node.
 *   -ERR_INVAL    The node has refused the database. The next call tries the next node.
 * s->why describes each failure and each error reply. */
int session_call(struct session *s, const char *const *words, size_t count,
                 const struct reply **reply);

/* Opens a connection of the caller's own to the current node. Returns 0, or an error with `p` closed. */
int session_connect(struct session *s, struct pipeline *p);

#define SESSION_PENDING 1

/* Read the reply to `command` on such a connection, without waiting. Returns SESSION_PENDING, or as session_call(). It
 * neither closes the connection nor moves to the next node. */
int session_try_read(struct session *s, struct pipeline *p, const char *command,
                     const struct reply **reply);

/* Count the result of such a read or of session_connect(). After a failure at the current node, move to the next one. */
void session_count(struct session *s, unsigned node, int rc);

/* Has every node refused the connection from the start? Then the addresses are probably wrong. */
bool session_hopeless(const struct session *s);

/* How long to pause before the next call. The pause follows each round of failures. */
uint32_t session_pause_ms(const struct session *s);

#endif

/* One client connection: reads, parses, runs commands in order, writes replies in order, and stops
 * reading while something is full. Used by workers; one thread; nothing here blocks.
 *
 * A client that has closed must take nothing with a blocking command, but the end of its input comes only after all
 * that it has pipelined. So a stalled connection reads ahead, without running anything, while it is blocked or has
 * stalled for long. The end of input cancels a blocking command, and keeps later ones from starting. */
#ifndef CLOCKWISE_WORKERS_CONN_H
#define CLOCKWISE_WORKERS_CONN_H

#include "base/copy_throttle.h"
#include "workers/client/clients.h"
#include "workers/client/info.h"
#include "workers/client/route.h"
#include "workers/client/transaction.h"

#include <sys/queue.h>

#define CONN_NAME 128

/* "[address]:port", or "path:0" of a Unix socket, and the final 0. */
#define CONN_ADDRESS 112

/* Why no further command of this connection is run just now. */
enum conn_stall {
    CONN_RUNS,
    CONN_PIPELINE, /* too many replies are owed */
    CONN_OUTPUT,   /* too many bytes wait to be sent */
    CONN_BUSY,     /* the engine takes no more requests */
    CONN_ORDER, /* a command over all keys: what is before it ends first, what is behind it waits */
                /* (or one that should wait by itself, for which there is no room) */
    CONN_WALK,  /* a command over all keys: enough of them are at work */
    CONN_PAUSED, /* CLIENT PAUSE */
    CONN_GROUP,  /* a group takes no more requests */
    CONN_BATCH,  /* its next reads are on their way as a batch */
    CONN_TIMER,  /* WAIT pauses until block.timer is due */
    CONN_COPY,   /* a tool waits for the throttle of copies, with the timer `stuck` */
    CONN_MEMORY  /* all connections together hold too many bytes of unfinished commands */
};

struct command;

/* The progress of a command that first sends requests to linearizable databases (database_run_steps()). */
struct conn_steps {
    bool running;
    uint8_t next;   /* the next database */
    uint16_t shard; /* its next shard */
    uint8_t failed; /* the database that `status` belongs to */
    int status;     /* the first failure, or 0 */
};

/* How a request reaches a linearizable database. */
enum conn_path {
    CONN_PATH_ROUTED,
    CONN_PATH_ALONE,   /* no other request may be in flight */
    CONN_PATH_REPLICA, /* reads that a replica may serve */
    CONN_PATH_DIRECT   /* plus the group's number */
};

/* What WAIT needs to know of the connection's writes. */
struct conn_written {
    uint32_t databases;                   /* bit d: it has written in the linearizable database d */
    struct shard_bitmap shards;           /* that it may have written in any sharded one */
    uint8_t shard_bits[LIMIT_DATABASES];  /* of each database's map at its first write there */
    uint16_t acknowledged;                /* bit d: a write in database d has had its reply */
    uint16_t ended_eras[LIMIT_DATABASES]; /* group_set_ended_eras() at the first such reply */
    uint8_t copies; /* the fewest acknowledgements of a write in the available one; 0: no write */
    bool unsynced;  /* a replica has acknowledged one of those before its sync */
};

/* What the connection has seen of the linearizable databases (workers/linearizable/database/database_session.c). */
struct conn_session {
    bool readonly;               /* it has sent READONLY */
    uint16_t databases;          /* bit d: a leader of database d has answered it */
    uint64_t last_write;         /* `replied` reaches this with the reply to its last write */
    struct group_reader *reader; /* NULL until it is needed */
};

/* The progress of WAIT through the linearizable databases, lowest first. */
struct conn_wait {
    enum { WAIT_NONE, WAIT_TO_ASK, WAIT_ASKED } phase;
    uint32_t databases; /* bit d: database d is left */
    uint32_t shard;     /* of the lowest of them */
    uint8_t least;      /* the copies in those that are done */
    uint8_t copies;     /* in the current one, of its log up to `index` */
    uint32_t pause_us;
    uint64_t index, deadline_us;
};

/* What the leaders have answered to the connection's last database_info_fetch(). */
struct conn_info {
    bool valid;
    uint8_t database, shard_bits;
    struct shard_bitmap shards; /* that have answered */
    struct database_info database_info;
};

/* The progress of a command on stored scripts (workers/catalog/cmd_script.c). */
struct conn_scripts {
    bool input_synced;   /* a sync of the catalog has begun since the last byte arrived */
    bool command_synced; /* one has begun since the current command arrived */
    enum { SCRIPT_UNCHECKED, SCRIPT_CHECKING, SCRIPT_INVALID, SCRIPT_VALID, SCRIPT_CACHED } check;
    struct catalog_name name; /* from SCRIPT_VALID on */

    /* Of users or libraries. The last two are the outcomes of a change that is only a step of its command. */
    enum conn_change { CHANGE_NONE, CHANGE_IN_FLIGHT, CHANGE_MADE, CHANGE_FAILED } change;
    bool login_doubted; /* its user has lost a password while the change was in flight */
    struct buf request; /* for a change of libraries, between their check and their sending */
};

/* Why a client stops waiting in a blocking command. */
enum blocking_end {
    BLOCKING_NOT_CANCELLED,
    BLOCKING_TIMEOUT, /* it gets a null reply */
    BLOCKING_ERROR,   /* it gets UNBLOCKED */
    BLOCKING_ACL,     /* it gets UNBLOCKED, because its user's rules have changed */
    BLOCKING_GATED,   /* it gets READONLY, because an import has begun */
    BLOCKING_DENIED,  /* it gets NOPERM, because its user may no longer run the command */
    BLOCKING_CLOSE    /* the connection is closed without a reply */
};

struct conn_block {
    bool active;  /* a blocking command has no outcome yet */
    bool waiting; /* the leader has confirmed that it waits */
    bool watches; /* it is a read of coordination, which takes nothing */
    enum blocking_end end;
    enum acl_verdict verdict; /* with BLOCKING_DENIED */
    struct pending *pending;  /* while it is active */
    struct loop_timer timer;
};

/* What waits of one connection (workers/available/order/key_order.h). All zero: nothing. */
struct key_waits {
    struct key_use *first, *last; /* keys of which the turn of a request has come */
    uint32_t count;
    uint32_t write_barriers; /* see key_order_delay_writes() */
    bool
        expects_batch; /* the last updates made a batch, so the next one waits for the end of the turn */
    size_t bytes;
};

enum tracking_mode {
    TRACKING_OFF,
    TRACKING_DEFAULT,
    TRACKING_OPTIN,
    TRACKING_OPTOUT,
    TRACKING_BCAST
};

/* Client tracking (workers/services/tracking.h). All zero is off. */
struct tracking_client {
    enum tracking_mode mode;
    bool noloop;
    bool caching;  /* CLIENT CACHING applies to the next command or transaction */
    bool followed; /* the leader reports the changes of what the current command reads */
    LIST_ENTRY(conn) link;

    uint16_t
        databases; /* without BCAST; bit d: it may have cached keys of the linearizable database d */
    bool unconfirmed; /* with BCAST: it has got its OK before all leaders reported to this worker */
    uint64_t flushed_us; /* of its last null invalidation for a flush; 0 after any command */
    struct tracking_reader *reader;
    struct tracking_prefix *prefixes;

    struct buf queue;   /* invalidations, as tracking_send.c encodes them */
    struct buf blocked; /* those that follow the reply to a blocking read */

    /* REDIRECT. */
    uint64_t target;     /* a client ID; 0: none */
    bool broken;         /* the target has gone */
    struct buf outgoing; /* taken from `queue`; it waits until conn->replied reaches `barrier` */
    uint64_t barrier;
    const struct pending
        *delivery; /* the target's worker has not confirmed the start of `outgoing` yet */
    bool asked;    /* CLIENT TRACKING has asked another worker for `found` */
    uint64_t found;
};

struct conn {
    uint32_t magic;
    struct wire wire;
    struct clients *clients;
    struct loop_watch watch;
    struct loop_timer stuck; /* runs during the handshake, and during most stalls */
    uint64_t id;
    uint64_t gate; /* the token with which a tool has entered a closed database, or 0 */
    enum clients_port port;
    bool as_replica;         /* it came through replica_port, which reports that role */
    bool unix_socket;        /* never under TLS, as in Redis */
    char peer[CONN_ADDRESS]; /* "address:port" of the client */

    /* Requests. */
    struct resp_parser parser;
    struct buf in;       /* bytes of commands not yet run; empty most of the time */
    struct slice unread; /* while a command runs: it and those behind it */
    uint32_t foreseen;   /* bytes at the start of `in` whose keys have been prefetched */
    bool redo;           /* the parser's command could not be run yet: run it again */
    bool
        postponed; /* nothing of that command has run: it waits for a pause, a flush or a blocking command */
    bool awaits_pause;  /* that command is CLIENT PAUSE or UNPAUSE, and waits for the cluster */
    bool rules_changed; /* the user has changed since that command was checked */
    enum conn_stall stall;
    bool long_stall;        /* this stall has lasted so long that the client may have given up */
    bool holds_read_ahead;  /* `in` has grown during a stall, and still holds whole commands */
    struct key_waits waits; /* requests that wait for others of their key */
    struct pending *gather; /* the command of many keys that is being issued */
    const struct command *last_command;
    struct read_batch *batch; /* for the commands at the start of `in`, or NULL */
    uint64_t no_batch_until_us;
    bool batches; /* its latest commands were batched, so the next ones probably will be */

    /* Replies. */
    struct resp_out out;         /* bytes to send now */
    struct pending *head, *tail; /* replies owed, oldest first */
    uint32_t owed;               /* commands in that list */
    uint64_t replied;            /* commands that have left it */
    uint32_t in_flight;          /* requests at the engine */
    uint32_t reads;              /* of these, such as may be answered with a whole value */
    size_t held;                 /* bytes of ready replies that wait for earlier ones */
    size_t expected; /* bytes that a reply of this client is likely to have; 0: none yet */
    size_t
        largest; /* bytes of the largest reply since none was unsent; at most those of one value */
    size_t counted_in, counted_out; /* bytes that the totals know of */
    bool reply_off;                 /* CLIENT REPLY OFF */
    bool skip_next;                 /* CLIENT REPLY SKIP: the next command is silent */
    bool silent;                    /* the command that runs now is */
    bool blocked;                   /* the socket takes no more; wait for EPOLLOUT */

    /* Replies wait for the rest of their pipeline (conn_output.c). */
    bool streams; /* its latest input arrived while replies were owed */
    bool overdue; /* `coalesce` has fired since the last send */
    struct loop_timer coalesce;

    struct acl_user *user; /* a reference; the default user until another logs in */
    bool authenticated;    /* it has logged in, or did not have to */
    bool ended;            /* the client will send nothing more */
    bool closing;          /* run nothing more; close when all is sent */
    bool doomed;           /* close at the end of this turn, whatever is unsent */
    bool is_dirty;
    bool no_evict, no_touch;
    bool monitors;    /* it has sent MONITOR */
    bool knows_nodes; /* has asked for CLUSTER NODES: one that adds up what each node says */
    struct conn_list *listed;  /* active or idle */
    struct conn_list *stalled; /* where it waits for others, or NULL */

    uint8_t database; /* as selected; it changes only while no request is in flight */
    /* Bit d: a request to database d has timed out while the unread commands waited behind it. */
    uint16_t timed_out;
    static_assert(LIMIT_DATABASES <= 16, "timed_out has a bit for each database");
    uint64_t timed_out_us; /* the earliest of these timeouts */
    uint32_t path;         /* of its requests in flight: enum conn_path */
    struct group_pipeline order;
    struct conn_session session;
    struct transaction transaction;
    struct conn_steps steps;
    struct conn_info info;
    struct conn_block block;
    struct buf blocking_command; /* as data_request_add_command() encodes it, to check it again */
    struct conn_written written;
    struct conn_wait wait;
    struct conn_scripts scripts;
    struct backlog_entry backlog;

    struct pubsub_subscriber subscriber;
    struct tracking_client tracking;
    bool sentinel_listener; /* it has subscribed to one of Sentinel's events */
    bool asked_sentinel;    /* it has asked for a master */
    bool copies;    /* a tool copies data: the throttle applies, and its latency does not count */
    bool reads_log; /* its last command did, and must keep up with the writers */
    struct copy_throttle throttle;
    bool is_application;    /* it has done what no Sentinel offers */
    struct resp_out pushes; /* messages that wait until EXEC has written its whole reply */

    struct route_told told;
    struct listing_client listing;
    uint64_t created_us, active_us, sent_us;
    char name[CONN_NAME], lib_name[CONN_NAME], lib_version[CONN_NAME];

    struct conn *next, *previous; /* in `listed` */
    struct conn *next_stalled, *previous_stalled;
    struct conn *next_dirty;
    struct conn *next_bucket;
};

bool conn_is_unix_socket(int fd);

/* Where the next immediate reply of this connection goes, after those that it owes. */
struct resp_out *conn_out(struct conn *conn);

/* Where a message of up to `len` bytes for a subscriber goes; call conn_end_push() after writing it. NULL if the
 * connection is closing, or is being disconnected because it does not read. */
struct resp_out *conn_begin_push(struct conn *conn, size_t len);
void conn_end_push(struct conn *conn);

static inline struct conn *conn_of_subscriber(struct pubsub_subscriber *s)
{
    return (struct conn *)(void *)((char *)s - offsetof(struct conn, subscriber));
}

/* In RESP2, a client with a subscription may only use a few commands. */
static inline bool conn_is_subscribed_mode(const struct conn *conn)
{
    return conn->subscriber.total > 0 && conn->out.protocol == 2;
}

/* Has EXEC written only a part of its reply? */
static inline bool conn_is_inside_exec(const struct conn *conn)
{
    return conn->transaction.state == TRANSACTION_SUBMITTED ||
           conn->transaction.state == TRANSACTION_REPLYING;
}

static inline bool conn_tracks(const struct conn *conn)
{
    return conn->tracking.mode != TRACKING_OFF;
}

/* Put a reply that must be waited for into the list. */
void conn_owe(struct conn *conn, struct pending *p);

/* Take the newest reply out of the list again, because its request was refused, and release it. */
void conn_disown(struct conn *conn, struct pending *p);

/* Stop waiting for the requests in flight, which are all steps that only read. Their answers are dropped. */
void conn_abandon_steps(struct conn *conn);

/* Where p's answer may be written now. */
struct resp_out *conn_answer_out(struct conn *conn, struct pending *p);

/* A reply had so many bytes: the next will be like it. Up at once, down by halves. */
void conn_learn_size(struct conn *conn, size_t len);

/* client_output, as it applies to this connection. */
uint64_t conn_output_limit(const struct conn *conn);

/* For commands that collect their reply in p->parts: if it has outgrown client_output, set p->failed
 * and p->too_large. The command then ends with conn_refuse_reply(). */
void conn_check_parts(struct pending *p);

/* Write the error that replaces a reply beyond client_output. */
void conn_refuse_reply(struct conn *conn, struct resp_out *out);

/* p, a command of many keys, has taken an answer: account for its memory and work. */
void conn_took_part(struct conn *conn, struct pending *p, const struct coord_reply *answer);

/* A reply has been appended to out->buf when out had `before` bytes. Replaces it by an error if the
 * connection could not keep it: by UNKNOWN if the request was a `write`. Returns the bytes of the reply. */
size_t conn_check_reply(struct conn *conn, bool write, struct resp_out *out, size_t before);

/* Is its unsent output one finished reply, no larger than a value may be? */
bool conn_holds_one_value(const struct conn *conn);

/* Count the bytes that p holds until its turn comes. */
void conn_hold(struct conn *conn, struct pending *p);

/* p's reply is complete: send it and those behind it that are ready. */
void conn_ready(struct conn *conn, struct pending *p);

/* Note a request of p's at the engine; and that it has been answered, or was not taken. */
void conn_ask(struct conn *conn, const struct pending *p);
void conn_answered(struct conn *conn, const struct pending *p);

/* Might the answers that are under way be more than the connection may leave unread, if each was as
 * large as a value may be? Then no further value may be asked for, unless it is for the command (p)
 * whose reply is the next to leave: nothing that the client could read first is in its way. A command
 * of many keys also waits while its unanswered reads could flood the links. */
bool conn_output_full(const struct conn *conn, const struct pending *p);

/* How many of its commands may wait for their replies. */
uint32_t conn_queue_limit(const struct conn *conn);

/* The set that has this user for the connection. sentinel_port has a default user of its own. */
const struct acl *conn_users(const struct conn *conn, struct slice name);

/* The broker that has the connection's subscriptions. */
static inline struct pubsub *conn_broker(const struct conn *conn)
{
    const struct clients *c = conn->clients;

    return conn->port == CLIENTS_SENTINEL ? c->sentinel_pubsub : c->engine->pubsub;
}

/* Must it log in before anything else? */
bool conn_is_stranger(const struct conn *conn);

/* Log in as this user; or start anew as the default user. */
void conn_login(struct conn *conn, struct acl_user *user);
void conn_logout(struct conn *conn);

/* Does this client take the worker for one node of a Redis Cluster? That has only database 0. */
static inline bool conn_is_cluster_client(const struct conn *conn)
{
    return conn->port == CLIENTS_WORKER && conn->database == 0;
}

/* A cluster client adds up the subscribers of all workers itself. */
static inline enum pubsub_scope conn_pubsub_scope(const struct conn *conn)
{
    return conn_is_cluster_client(conn) ? PUBSUB_THIS_WORKER : PUBSUB_ALL_WORKERS;
}

/* Does the node tell this client that cluster mode is off? */
static inline bool conn_announces_standalone(const struct conn *conn)
{
    return conn->port == CLIENTS_FRONT && conn->clients->engine->conf.announce_standalone;
}

/* Stop running commands until the reason has gone. */
void conn_stall(struct conn *conn, enum conn_stall why);

/* Close when everything owed has been sent. */
void conn_finish(struct conn *conn);

/* Close at the end of this turn. */
void conn_doom(struct conn *conn);

/* Give memory back that a silent connection need not hold. */
void conn_trim(struct conn *conn);

/* "address:port" of our end. (The client's is in `peer`.) */
void conn_local_address(const struct conn *conn, char out[CONN_ADDRESS]);

/* Ask the leader to end the wait, if there is one. The client still gets an element that was popped for it
 * before. Returns false if there is no wait, or if it is being cancelled already. */
bool conn_cancel_wait(struct conn *conn, enum blocking_end end);

/* Fill in `peer` and `unix_socket`. */
void conn_name_peer(struct conn *conn);

static inline void conn_charge_copy(struct conn *conn, size_t bytes)
{
    if (conn->copies && !conn->reads_log)
        copy_throttle_charge(&conn->throttle, bytes, conn->clients->engine->now_us);
}

static inline bool database_is_linearizable(const struct conn *conn)
{
    return conn->database != 0 || engine_groups(conn->clients->engine).db0_linearizable;
}

/* The line of CLIENT INFO about a connection. */
void cmd_client_describe(const struct conn *conn, struct resp_out *to);

/* What CLIENT GETREDIR replies. */
int64_t cmd_tracking_redirect(const struct conn *conn);

#endif

/* A pipelined client of the Redis protocol (RESP2), for tools that move much data.
 *
 *   while (there is work) {
 *       while (pipeline_full(&p))
 *           pipeline_read(&p, &reply);      replies come in the order of the commands
 *       pipeline_command(&p, count, words);
 *   }
 *
 * Queueing a command never blocks. pipeline_read() sends and receives at once, so it cannot
 * deadlock with a server that stops reading until its replies are taken. Memory is bounded by one
 * reply and by what the caller queues. After a connection error, every call returns that error,
 * unless the pipeline has a `revive` function. */
#ifndef CLOCKWISE_TOOLS_LIB_PIPELINE_H
#define CLOCKWISE_TOOLS_LIB_PIPELINE_H

#include "tools/lib_resp.h"

#define PIPELINE_WINDOW     1024
#define PIPELINE_MAX_UNSENT ((size_t)1 << 20)
#define PIPELINE_MAX_REPLY  ((size_t)320 << 20) /* two elements of the largest size, and more */
#define PIPELINE_MAX_WAITED 1024
#define PIPELINE_IDLE_US    250000 /* shorter than any server's idle timeout */

enum reply_type { REPLY_NIL, REPLY_STATUS, REPLY_ERROR, REPLY_INTEGER, REPLY_STRING, REPLY_ARRAY };

/* A reply is stored in preorder: the first element of an array `a` is a + 1. */
struct reply {
    enum reply_type type;
    uint32_t span;     /* values in this one, itself included */
    int64_t number;    /* an integer's value, or an array's length; otherwise 0 */
    struct slice text; /* of a status, error, string or integer; not NUL-terminated */
};

static inline const struct reply *reply_next(const struct reply *element)
{
    return element + element->span;
}

/* An array's element. Returns a nil reply if `array` is no array or is too short. */
const struct reply *reply_at(const struct reply *array, size_t index);

/* The value after a name in a flat array of names and values, or a nil reply. */
const struct reply *reply_field(const struct reply *map, const char *name);

/* Is this an error whose text starts with `prefix`? */
bool reply_is_error(const struct reply *reply, const char *prefix);

/* A server in this process. It removes one command from *commands, and appends the reply. 0 or an error, which is final. */
typedef int pipeline_serve_fn(void *arg, struct slice *commands, struct buf *replies);

/* For such a server. 0 or -ERR_NOMEM. */
struct resp_out;
int pipeline_move_reply(struct resp_out *reply, struct buf *to);

struct pipeline {
    struct resp_client client; /* client.why explains the last error */
    char address[280];         /* HOST:PORT or the socket's path, for messages */
    size_t window;             /* pipeline_full() from this many pending replies; may be changed */
    size_t max_reply;          /* in bytes; may be changed */
    size_t pending;            /* commands whose replies have not been read */

    /* Optional. It runs before commands are sent on a connection that is idle or that the server has
     * closed, but only if no earlier command awaits its reply. So no command is ever sent twice. It
     * finds the pipeline empty, and may use pipeline_call() and pipeline_reopen(). */
    void (*revive)(struct pipeline *p, void *arg);
    void *revive_arg;
    bool reconnects; /* `revive` also runs after a timeout, or after it has failed to connect */

    /* For pipeline_resend(). Set it while no reply is pending, and not together with `revive`. */
    bool keeps_commands;

    /* Private. */
    pipeline_serve_fn *serve; /* in place of the connection, or NULL */
    void *serve_arg;
    int error;
    bool in_flight;   /* a part of the pending commands may have been sent */
    uint64_t sent_us; /* when a byte was last sent */
    struct buf out;
    struct buf unanswered;  /* with keeps_commands: the pending commands */
    struct buf values;      /* struct reply[] */
    size_t parsed;          /* bytes of client.in that belong to the current reply */
    uint64_t missing;       /* values that the current reply still needs */
    uint64_t skip;          /* bytes of an oversized reply's string that are still to come */
    bool oversized;         /* the current reply is being discarded */
    uint64_t idle_since_us; /* 0: the connection has just made progress */
};

/* Connects and logs in. Returns 0 or an error with its reason in p->client.why; -ERR_DENIED means
 * that the server refused the login. Close the pipeline in either case. */
int pipeline_open(struct pipeline *p, const struct resp_client_conf *conf);
void pipeline_close(struct pipeline *p);

/* The two steps of pipeline_open(). The second does nothing unless conf has a password. */
int pipeline_connect(struct pipeline *p, const struct resp_client_conf *conf);
int pipeline_log_in(struct pipeline *p, const struct resp_client_conf *conf);

/* Makes a pipeline whose connection counts as closed, for `revive` to open. */
void pipeline_init(struct pipeline *p, const struct resp_client_conf *conf);

/* Makes a pipeline without a connection. Each command runs when its reply is read. */
void pipeline_open_local(struct pipeline *p, pipeline_serve_fn *serve, void *arg);

/* Like pipeline_open(), for a pipeline that exists. It keeps the window and the limit. */
int pipeline_reopen(struct pipeline *p, const struct resp_client_conf *conf);

/* Fails the connection with this error and reason, and returns `rc`. Only -ERR_CLOSED is revived. */
int pipeline_abort(struct pipeline *p, int rc, const char *why);

/* Text to append to client.why if a node has closed the connection before its first reply. May be empty. */
const char *pipeline_tls_advice(const struct pipeline *p, const struct resp_client_conf *conf);

/* Queue a command, either whole or as pipeline_begin() followed by `count` words. The words are
 * copied. If memory runs out, the next read fails. */
void pipeline_command(struct pipeline *p, size_t count, const struct slice *words);
void pipeline_begin(struct pipeline *p, size_t count);
void pipeline_word(struct pipeline *p, struct slice word);
void pipeline_text(struct pipeline *p, const char *word);
void pipeline_number(struct pipeline *p, int64_t word);

/* For commands that the caller keeps. The first appends one to `out`, and returns 0 or -ERR_NOMEM. The second queues `count` of
 * them. */
int pipeline_encode(struct buf *out, size_t count, const struct slice *words);
void pipeline_add_encoded(struct pipeline *p, size_t count, struct slice commands);

/* Continues on the connection of `fresh`, which it takes over, and sends the pending commands again. The server may execute
 * them twice, and in any order with later ones. */
void pipeline_resend(struct pipeline *p, struct pipeline *fresh);

/* Will `revive` run after this error? */
bool pipeline_revives_after(const struct pipeline *p, int rc);

/* Should the caller read a reply before it queues more? */
bool pipeline_full(const struct pipeline *p);

/* Are replies pending on a connection that has been idle? Read them first, so that `revive` can run. */
bool pipeline_lingers(const struct pipeline *p);

/* Forgets the pending commands. Either none of them has been sent, or the connection has failed. */
void pipeline_cancel(struct pipeline *p);

/* Sends as much as the socket takes now. Reading does this too. */
void pipeline_push(struct pipeline *p);

/* Waits for the next reply, which stays valid until the next read. An error reply is a reply.
 * -ERR_LIMIT: the reply exceeded max_reply and was discarded; the connection remains usable.
 * -ERR_TIMEOUT: no byte moved for client.timeout_ms. This and all other errors are final.
 * With `revive`, -ERR_CLOSED is the result of each pending command, and later ones may succeed. */
int pipeline_read(struct pipeline *p, const struct reply **reply);

/* Like pipeline_read(), but returns -ERR_AGAIN instead of waiting. */
int pipeline_try_read(struct pipeline *p, const struct reply **reply);

/* Waits up to timeout_ms until one of the pipelines can make progress. Call it after
 * pipeline_try_read() has returned -ERR_AGAIN for each that has pending replies. */
void pipeline_wait(struct pipeline *const *pipelines, size_t count, uint32_t timeout_ms);

/* Sends one command, given as strings that end with NULL, and reads its reply. No other reply may
 * be pending. */
int pipeline_call(struct pipeline *p, const struct reply **reply, ...) __attribute__((sentinel));

/* The same for a reply that must be a text of any kind. -ERR_DENIED: *text is an error reply. */
int pipeline_call_text(struct pipeline *p, const char *const *words, size_t count,
                       struct slice *text);

#endif

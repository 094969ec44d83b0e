/* Commands in a linearizable database. The connection's worker checks a command, encodes it
 * (core/linearizable/data/data_request.h) and submits it to the database's group. The leader's reply goes to the client
 * unchanged. Used by workers; one thread; nothing blocks.
 *
 * A command goes to the leader if core/linearizable/data has a command of its name. Any other command runs in this
 * worker, unless it would use the keys of the available database 0. */
#ifndef CLOCKWISE_WORKERS_DATABASE_H
#define CLOCKWISE_WORKERS_DATABASE_H

#include "workers/client/call.h"

static inline bool database_is_linearizable(const struct conn *conn)
{
    return conn->database != 0 || engine_groups(conn->clients->engine).db0_linearizable;
}

/* Run a command whose connection is in a linearizable database. */
enum call_result database_run(struct call *call);

/* Why a linearizable database refuses this command line, as an error reply. NULL if it does not. */
const char *database_refusal(const struct call *call, char text[CALL_ERROR_SIZE]);

/* What to do about something that database 0 refuses: the end of an error text. */
const char *database_advice(const struct engine *e);

/* Requests. The caller takes a pending reply, encodes the request in clients->request, and sends it:
 *
 *     struct pending *p = database_request(call, database, answer);
 *     if (p == NULL)
 *         return CALL_AGAIN;
 *     rc = data_request_begin(&call->clients->request, ...);
 *     return database_send(call, p, database, flags, rc);
 *
 * database_request() stalls the connection if too many requests wait for this database. database_send()
 * takes enum group_request_flags and the result of the encoding. After CALL_AGAIN, p is released and nothing
 * was sent. After CALL_DONE, `answer` is called once, possibly before database_send() returns. */
struct pending *database_request(struct call *call, uint32_t database, pending_answer_fn *answer);
enum call_result database_send(struct call *call, struct pending *p, uint32_t database,
                               uint32_t flags, int encoded);

/* Begin a request that has a script with the rules of the connection's user (workers/script/script_runner.h). */
int database_add_rules(const struct call *call);

/* The enum group_request_flags of a command that goes to the leader. */
uint32_t database_flags(const struct command *c);

/* Can its reply be as large as a value? */
bool database_reply_is_large(const struct call *call);

/* The error reply for a request that has failed with a negated enum err. */
void database_error(const struct engine *e, uint32_t database, bool write, int status,
                    char text[CALL_ERROR_SIZE]);

/* Count the leader's reply to one command: errors, hits and misses. Returns true for an error. */
bool database_count_reply(struct clients *c, const struct command *command, uint32_t argc,
                          struct slice reply);

/* Append the leader's whole reply to a connection's output. */
void database_pass_reply(struct conn *conn, struct slice reply, struct resp_out *out);

/* A connection has one blocking command at a time, and runs no other command until that one has ended. */

/* The command has its outcome, or the connection is gone. */
void database_end_wait(struct conn *conn);

/* Ask the leader to end the wait, if there is one. The client still gets an element that was popped for it
 * before. Returns false if there is no wait, or if it is being cancelled already. */
bool database_cancel_wait(struct conn *conn, enum blocking_end end);

/* The connection's user is about to become `now`. A blocked read of coordination must not go on under the old rules. */
void database_follow_user(struct conn *conn, const struct acl_user *now);

/* The first step of FLUSHALL: flush every linearizable database, with no other request in flight.
 * Call it again after CALL_AGAIN.
 * CALL_DONE: all have answered, nothing was replied, and conn->flush has the first failure. */
enum call_result database_flush_all(struct call *call);

#endif

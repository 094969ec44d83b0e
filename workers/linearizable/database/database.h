/* Commands in a linearizable database. The connection's worker checks a command, encodes it
 * (core/linearizable/data/data_request.h) and submits it to the database's group. The leader's reply goes to the client
 * unchanged. Used by workers; one thread; nothing blocks.
 *
 * A command goes to the leader if core/linearizable/data has a command of its name. Any other command runs in this
 * worker, unless it would use the keys of the available database 0. */
#ifndef CLOCKWISE_WORKERS_DATABASE_DATABASE_H
#define CLOCKWISE_WORKERS_DATABASE_DATABASE_H

#include "workers/client/call.h"

/* Run a command whose connection is in a linearizable database. */
enum call_result database_run(struct call *call);

/* For database_run(), after its checks: run the command in one shard of the connection's database, whatever its keys are.
 * It may block. */
enum call_result database_run_in_shard(struct call *call, uint32_t shard);

/* Likewise in the shards that it needs. `answer` is not used for a command that may block. */
enum call_result database_run_routed(struct call *call, pending_answer_fn *answer);

/* DBSIZE, and KEYS or SCAN, for a cluster client. They cover the keys that the slot map gives to this worker
 * (workers/client/listing.h). */
enum call_result database_count_own(struct call *call);
enum call_result database_list_own(struct call *call, bool scans);

/* Must the leader check keys against the user's rules? Then the request has GROUP_SCRIPT, which carries them. */
bool database_needs_rules(const struct call *call);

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

/* database_request() finds the shards from the call's command. This takes them from the caller. */
struct pending *database_request_for(struct call *call, const struct database_target *target,
                                     pending_answer_fn *answer);

/* Like database_request(), but database_send() then sends the request to this shard, whatever its keys are. Such requests
 * to different shards run concurrently, and in order with all others. A shard that is not announced is unavailable. */
struct pending *database_request_shard(struct call *call, struct group_id group,
                                       pending_answer_fn *answer);

/* group_set_shard() for the connection's database, and group_set_cut(). Each waits for the connection's earlier requests,
 * holds back its later ones, and replies the outcome to the client. */
enum call_result database_shard(struct call *call, uint8_t bits, enum shard_order order);
enum call_result database_cut(struct call *call, uint32_t database, uint64_t backup);

/* Sessions, and reads from replicas (core/linearizable/follower/group_reader.h). */

enum database_server {
    DATABASE_LEADER,
    DATABASE_LEADER_INSTEAD, /* a replica could serve such a read, but none should now */
    DATABASE_REPLICA
};

/* Who gets this command of a connection that has sent READONLY? The command cannot block. */
enum database_server database_choose_server(const struct call *call,
                                            const struct database_target *target);

struct group_token;

/* group_reader_after() for the connection's reader. It is ordered like database_shard(). */
enum call_result database_after(struct call *call, const struct group_token *seen);

/* The connection is gone. */
void database_end_session(struct conn *conn);

/* Drop what has been encoded in clients->request. */
void database_clear_request(struct clients *c);

/* 0, or the negated enum err with which a request fails before it is sent. */
int database_check(const struct engine *e, uint32_t database);

/* An `answer` that passes the leader's reply or the failure on to the client. */
pending_answer_fn database_answer_command;

/* Begin a request that has a script with the rules of the connection's user (workers/script/script_runner.h). */
int database_add_rules(const struct call *call);

/* A request that may use a lease names its user. Start with *user all zero, and note each command of the request. Then end the
 * request, whose kind is at offset `start`. The second returns 0 or the error of buf_append(). */
struct data_user;
void database_note_user(const struct call *call, struct data_user *user);
[[nodiscard]] int database_add_user(const struct call *call, size_t start,
                                    const struct data_user *user);

/* The enum group_request_flags of a command that goes to the leader. */
uint32_t database_flags(const struct command *c);

/* Can its reply be as large as a value? */
bool database_reply_is_large(const struct call *call);

/* The error reply for a request that has failed with a negated enum err. */
void database_error(const struct engine *e, uint32_t database, bool write, int status,
                    char text[CALL_ERROR_SIZE]);

/* The same as the reply to a request. It names the shard if that is known. */
void database_fail(struct pending *p, int status, struct resp_out *out);

/* Remove the trailers from p's reply, and count them. False if it has no lookups. */
bool database_take_trailers(struct clients *c, struct pending *p, struct slice *reply);

/* Count the leader's reply to one command: errors, and unless p->counted, the hits and misses that it shows. Returns true
 * for an error. */
bool database_count_reply(const struct pending *p, const struct command *command, uint32_t argc,
                          struct slice reply);

/* Append the leader's whole reply to a connection's output. */
void database_pass_reply(struct conn *conn, struct slice reply, struct resp_out *out);

/* A connection has one blocking command at a time, and runs no other command until that one has ended. */

/* The leader has confirmed that the command waits. `timeout` is what comes with GROUP_WAITS. */
void database_begin_wait(struct conn *conn, const struct pending *p, struct slice timeout);

/* A split has moved a blocked command. `order` is the reply of GROUP_MOVED, and `conn` is NULL if that has closed. */
void database_follow_waiter(const struct clients *c, struct conn *conn, struct slice order);

/* The command has its outcome, or the connection is gone. */
void database_end_wait(struct conn *conn);

/* Cancel the wait, if there is one, because the user has lost a right. Returns true if the command is a write. It then counts
 * for clients_revocations_pending() until it has its outcome. */
bool database_revoke_wait(struct conn *conn, enum blocking_end end);

/* The connection's user has replaced `before`. Its blocking command ends if it is now forbidden. A read of coordination has
 * the old rules in its request, so it ends after any change of them. */
void database_follow_user(struct conn *conn, const struct acl_user *before);

/* The `protocol` of data_request_begin() for the commands of a client. */
uint8_t database_request_protocol(const struct call *call);

/* The options that ask for a reply's trailers. */
uint8_t database_trailer_options(const struct call *call);

/* Both together, for a request to a leader. p->answer gets the reply without its trailer. */
uint8_t database_counted_protocol(const struct call *call, struct pending *p);

/* Is it a FLUSHDB without allow_flush? The leader allows that in a database that evicts. */
static inline bool database_flushes_only_cache(const struct call *call)
{
    return call->command->flags & CMD_FLUSHES && !call->engine->conf.allow_flush;
}

/* Like data_request_add_command(), for such a command. */
int database_add_cache_flush(const struct call *call, struct buf *request);

/* Log and count the leader's reply if it refuses such a command (call.h). */
void database_note_refusal(const struct pending *p, struct slice reply);

/* A command such as FLUSHALL first sends *steps*: at most one request to each linearizable database, or to each shard. */
#define DATABASE_STEP_ARGS 10

struct database_steps {
    /* Write the command for a database or shard, and return its argc. 0 skips it. */
    uint32_t (*command)(const struct call *call, const void *arg, struct group_id group,
                        struct slice *argv);
    const void *arg;
    uint32_t flags;            /* enum group_request_flags */
    pending_answer_fn *answer; /* it gets RESP2, and replies nothing */
    bool each_shard; /* send one to each shard, without locks; p->group tells the answers apart */
};

/* Send the steps, with no other request in flight. Call it again after CALL_AGAIN. CALL_DONE: all have answered, and
 * nothing was replied. The command must clear conn->steps.running when it ends. */
enum call_result database_run_steps(struct call *call, const struct database_steps *steps);

/* An `answer` that expects OK, and keeps the first failure in conn->steps. */
pending_answer_fn database_answer_step;

/* A client may have learnt of a split from another worker. If this one knows fewer than `count` shards, it asks the leader of
 * shard 0, whose answer has the map. Returns true if engine_shards() is then up to date, or at least `count`. Otherwise the
 * command must return *result: it waits, or has got an error. */
bool database_learn_shards(struct call *call, uint32_t database, uint64_t count,
                           enum call_result *result);

/* The steps of FLUSHALL. */
enum call_result database_flush_all(struct call *call);

/* Send a command as one step of the call, which must stall until `answer` has run. That writes no reply. */
enum call_result database_send_step(const struct call *call, const struct database_target *target,
                                    uint32_t flags, pending_answer_fn *answer, uint32_t argc,
                                    const struct slice *argv);

/* Send a command of the worker itself to shard 0, or with `routed` to the shards that it needs. After 0, `answer` is called
 * once, later, with the database as its part and without an output. It must not submit a request. */
int database_send_own(struct clients *c, uint32_t database, bool routed, uint32_t flags,
                      pending_answer_fn *answer, uint32_t argc, const struct slice *argv);

/* Must the next request for this group wait? The group has a row. */
bool clients_group_is_full(const struct clients *c, struct group_id group);

/* The outcome of group_set_submit() or group_set_route(), as group_set_host.reply reports it. It runs no command and submits
 * nothing: commands that waited for it run in a deferred task of the loop. */
void clients_group_reply(struct clients *c, uint64_t token, int status, struct slice reply);

/* The same with status 0. It may take the buffer's memory instead of copying it. */
void clients_group_large_reply(struct clients *c, uint64_t token, struct buf *reply);

#endif

/* What command handlers are made of: replies, waiting for answers, options. Used by workers. */
#ifndef CLOCKWISE_WORKERS_CALL_H
#define CLOCKWISE_WORKERS_CALL_H

#include "core/linearizable/data/data_config.h"
#include "workers/client/conn.h"
#include "workers/table/command.h"

/* What a handler gets. argv is valid during the call. */
struct call {
    struct conn *conn;
    struct clients *clients;
    struct engine *engine;
    const struct command *command;
    uint32_t argc;
    const struct slice *argv;
    bool begun; /* a pending reply will count the command when it ends */
};

/* Bytes of an error text, with its final 0. */
#define CALL_ERROR_SIZE 512

#define CALL_FLUSH_DISABLED DATA_FLUSH_DISABLED

/* Where an immediate reply goes. */
struct resp_out *call_out(struct call *call);

/* An immediate error reply; counted. */
enum call_result call_error(struct call *call, const char *text);
enum call_result call_errorf(struct call *call, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* Refuse a command that Redis would run. Many applications turn such an error into `false` and log nothing, so the node
 * logs the first one of each command, and counts all. The text gives the reason and the remedy, and must hold no key or value. */
enum call_result call_refuse(struct call *call, const char *text);
enum call_result call_refusef(struct call *call, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* The refusal of a command in the available database. */
command_fn cmd_linearizable_only;

/* Only note it. `kind` is the command's line in command.def, or ACTIVITY_COMMANDS + command_refused_index(). */
void call_note_unsupported(const struct conn *conn, uint32_t kind, const char *text);

/* How many bytes of an argument an error shows, for "%.*s". */
int call_shown(struct slice argument);

/* Note in the ACL's log that this was refused to a user. */
void call_note_refusal(struct call *call, enum acl_refusal reason, struct slice object,
                       struct slice user);

/* May the user apply this command to these databases (acl_check_databases())? The second also logs and replies NOPERM. */
bool call_may_change(const struct call *call, uint64_t databases);
bool call_require_databases(struct call *call, uint64_t databases);

/* "syntax error" and "value is not an integer or out of range", as Redis words them. */
enum call_result call_syntax_error(struct call *call);
enum call_result call_not_integer(struct call *call);

/* Does this data centre refuse clients of an available database 0? Then the error has been replied. */
bool call_refused_by_datacenter(struct call *call);

/* A reply of one answer, in its place in the connection's list. */
struct pending *call_owe_one(struct call *call, bool write, pending_answer_fn *answer, int64_t arg0,
                             int64_t arg1);

/* Wait for something else than the engine: `answer` will write the reply when clients_reply() is
 * called with the token. */
uint64_t call_wait(struct call *call, pending_answer_fn *answer);

/* A command of `count` keys: the first call of a command makes the pending reply, later calls (after
 * CALL_AGAIN) find it again. Then issue parts p->issued to count - 1 with call_part_*(), and end
 * with call_many_issued(). */
struct pending *call_many(struct call *call, uint32_t count, bool write, pending_answer_fn *answer,
                          pending_finish_fn *finish);
enum call_result call_many_issued(struct call *call, struct pending *p);

/* The end of a command of many keys that has failed: replies p->error. */
pending_finish_fn call_finish_error;

/* Note that a part failed; the reply will be its error. Returns true if the answer is an error. */
bool call_part_failed(struct pending *p, const struct coord_reply *answer);

/* An error reply to a command that was waited for; counted. */
void call_fail(struct pending *p, struct resp_out *out, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* The error reply for an answer's status (not 0). */
void call_status(struct pending *p, const struct coord_reply *answer, struct resp_out *out);

/* Reply +OK for a write, or its error. */
void call_ok(struct pending *p, uint32_t part, const struct coord_reply *answer,
             struct resp_out *out);

/* Is argument i this option, in any case? */
bool call_is(const struct call *call, uint32_t i, const char *option);

/* Argument i as a 64-bit number, the way Redis reads one. */
bool call_int64(const struct call *call, uint32_t i, int64_t *out);

/* Keys and values within their limits? Replies the error and returns false if not. */
bool call_key_ok(struct call *call, struct slice key);
bool call_value_ok(struct call *call, struct slice value);

/* May the connection's user run this? A refusal is counted and logged, but not replied. */
enum acl_verdict command_check_acl(struct call *call);

/* The NOPERM reply for a verdict. `text` has CALL_ERROR_SIZE bytes, and may be the result. */
const char *command_denial(const struct acl_user *user, const struct command *c,
                           enum acl_verdict verdict, char *text);

/* For the log of slow commands and the statistics: a command that has to wait for its reply; its reply
 * is ready. */
void command_begun(struct call *call, struct pending *p);
void command_ended(struct conn *conn, const struct pending *p, bool failed);

/* Like command_begun(), if the command ends within its handler. The caller sets call->begun. */
void command_begun_in_place(const struct call *call, struct pending *p);

/* A leader has answered after the connection was closed. Clients give up on the very commands that are slow. */
void command_abandoned(struct clients *c, const struct pending *p);

/* It has replied without waiting. */
void command_ended_at_once(const struct call *call, bool failed);

/* Handler of every container: replies that the subcommand is unknown. */
enum call_result command_container(struct call *call);

/* The error of a subcommand that has been given too many arguments. */
enum call_result command_too_many_arguments(struct call *call);

/* Has the command that waits had no effect so far? One that has begun runs to its end, like a command that Redis had executed
 * before the change. Commands without keys keep their progress in many ways, so only their first wait counts. */
bool command_has_not_begun(const struct conn *conn);

/* As printf's "%.*s" would take it: at most max bytes, up to the first NUL. */
int call_printable(struct slice s, size_t max);

#endif

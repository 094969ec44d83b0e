/* A connection's session in the linearizable databases: READONLY, READWRITE, CW.TOKEN and CW.AFTER, and which of its reads
 * a replica may serve. Runs in workers. */
#include "workers/linearizable/database/database.h"

#include "base/err.h"
#include "core/linearizable/follower/group_reader.h"
#include "workers/client/call.h"
#include "workers/client/conn_impl.h"

#define DAMAGED "BADTOKEN the token is damaged, or is no reply of CW.TOKEN"

/* NULL without a ring or memory. A connection without a reader has only noted which databases it has used. */
static struct group_reader *reader_of(struct conn *conn)
{
    const struct engine *e = conn->clients->engine;
    struct conn_session *session = &conn->session;

    if (session->reader != NULL ||
        (session->reader = group_reader_open(e->group_set, conn->created_us / 1000)) == NULL)
        return session->reader;
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        if (session->databases & 1u << database)
            group_reader_observe(session->reader, group_of(database), true);
    return session->reader;
}

void database_end_session(struct conn *conn)
{
    group_reader_close(conn->session.reader);
    conn->session = (struct conn_session){0};
}

/* Reads. */

/* A leader reports the changes of a tracked key only after its own reads. Only a leader applies a user's rules. */
static bool suits_replica(const struct call *call, const struct database_target *target)
{
    const uint64_t others = CMD_WRITE | CMD_ADMIN | CMD_SCRIPT | CMD_COORDINATION | CMD_SETTINGS;
    size_t bytes = 2 + VARINT_MAX;

    if ((call->command->flags & (CMD_READONLY | others)) != CMD_READONLY || target->direct ||
        target->several || conn_tracks(call->conn) || database_needs_rules(call))
        return false;
    for (uint32_t i = 0; i < call->argc; i++)
        bytes += VARINT_MAX + call->argv[i].len;
    return bytes <= LIMIT_GROUP_READ;
}

enum database_server database_choose_server(const struct call *call,
                                            const struct database_target *target)
{
    struct conn *conn = call->conn;

    if (!suits_replica(call, target) || database_check(call->engine, conn->database) != 0 ||
        reader_of(conn) == NULL)
        return DATABASE_LEADER;
    /* Behind its own write, a read is answered sooner by the leader. */
    if ((conn->in_flight > 0 && conn->replied < conn->session.last_write) ||
        !group_reader_has_replica(conn->session.reader, target->group))
        return DATABASE_LEADER_INSTEAD;
    return DATABASE_REPLICA;
}

enum call_result cmd_readonly(struct call *call)
{
    call->conn->session.readonly = true;
    return cmd_ok(call);
}

enum call_result cmd_readwrite(struct call *call)
{
    call->conn->session.readonly = false;
    return cmd_ok(call);
}

/* Tokens. */

/* NULL if the command has a reader. Otherwise its error. */
static const char *refusal_of(const struct call *call, char text[CALL_ERROR_SIZE])
{
    const struct engine *e = call->engine;
    int rc = database_check(e, call->conn->database);

    if (!database_is_linearizable(call->conn))
        return "ERR database 0 is not linearizable, and has no session tokens: use the context of "
               "a key with CW.GET key AFTER context";
    if (rc == 0 && e->view->groups.founding == 0)
        rc = -ERR_UNAVAILABLE;
    if (rc == 0 && reader_of(call->conn) == NULL)
        rc = -ERR_NOMEM;
    if (rc != 0)
        database_error(e, call->conn->database, false, rc, text);
    return rc != 0 ? text : NULL;
}

enum call_result cmd_cw_token(struct call *call)
{
    char error[CALL_ERROR_SIZE], text[GROUP_TOKEN_TEXT];
    const char *refusal = refusal_of(call, error);
    struct conn *conn = call->conn;
    struct group_token token;

    if (refusal != NULL)
        return call_error(call, refusal);
    if (conn->in_flight > 0) {
        conn_stall(conn, CONN_ORDER);
        return CALL_AGAIN;
    }
    if (group_reader_token(conn->session.reader, conn->database, &token) != 0)
        return call_error(call, "ERR out of memory");
    resp_bulk(call_out(call), group_token_encode(&token, text));
    return CALL_DONE;
}

enum call_result cmd_cw_after(struct call *call)
{
    char error[CALL_ERROR_SIZE];
    const char *refusal = refusal_of(call, error);
    struct group_token token;
    enum call_result result;

    if (refusal == NULL && !group_token_decode(call->argv[1], &token))
        refusal = DAMAGED;
    if (refusal == NULL && token.database == call->conn->database &&
        !database_learn_shards(call, token.database, 1u << token.bits, &result))
        return result;
    if (refusal == NULL)
        refusal = group_reader_refusal(call->conn->session.reader, call->conn->database, &token);
    return refusal != NULL ? call_error(call, refusal) : database_after(call, &token);
}

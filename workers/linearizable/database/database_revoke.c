/* Ends the blocking commands of users who have lost a right. Runs in workers. */
#include "workers/linearizable/database/database.h"

#include "core/linearizable/data/data_request.h"

static bool is_same_rule_set(const struct acl_user *a, const struct acl_user *b)
{
    bool same = a->all_keys == b->all_keys && a->pattern_count == b->pattern_count &&
                a->databases == b->databases &&
                memcmp(a->commands, b->commands, sizeof a->commands) == 0;

    for (uint32_t i = 0; same && i < a->pattern_count; i++)
        same = a->patterns[i].access == b->patterns[i].access &&
               strcmp(a->patterns[i].text, b->patterns[i].text) == 0;
    return same;
}

static bool has_same_rules(const struct acl_user *a, const struct acl_user *b)
{
    bool same = a->selector_count == b->selector_count;

    for (uint32_t i = 0; same && i <= a->selector_count; i++)
        same = is_same_rule_set(acl_user_rule_set(a, i), acl_user_rule_set(b, i));
    return same;
}

bool database_revoke_wait(struct conn *conn, enum blocking_end end)
{
    if (!conn->block.active)
        return false;
    struct pending *p = conn->block.pending;
    bool write = p->write;

    /* A read takes nothing, and this worker withholds its reply. */
    conn->clients->revocations += write && !p->revoked;
    p->revoked = write;
    /* A read that is being cancelled for another reason may still get data from the leader. */
    if (!conn_cancel_wait(conn, end) && !write)
        conn->block.end = end;
    return write;
}

/* Only the leader knows whether the lease is the user's own. */
static bool may_have_lost_lease(const struct call *call, const struct acl_user *before)
{
    const struct command *c = call->command;
    const struct conn *conn = call->conn;

    return c->key_flags & KEY_USES_LEASE &&
           acl_check_every_key(before, conn->database, c, call->argc, call->argv) &&
           !acl_check_every_key(conn->user, conn->database, c, call->argc, call->argv);
}

/* Without memory for the check, the wait ends too. */
static enum blocking_end check_command(struct conn *conn, const struct acl_user *before)
{
    struct call call = {.conn = conn,
                        .clients = conn->clients,
                        .engine = conn->clients->engine,
                        .command = command_at(conn->block.pending->command)};
    struct slice encoded = buf_slice(&conn->blocking_command);
    struct buf argv = {0};
    enum blocking_end end = BLOCKING_ACL;

    if (data_request_take_command(&encoded, &argv, &call.argc) == 0) {
        call.argv = (const struct slice *)(const void *)buf_head(&argv);
        conn->block.verdict = command_check_acl(&call);
        if (conn->block.verdict != ACL_ALLOWED)
            end = BLOCKING_DENIED;
        else if (!may_have_lost_lease(&call, before))
            end = BLOCKING_NOT_CANCELLED;
    }
    buf_free(&argv);
    return end;
}

void database_follow_user(struct conn *conn, const struct acl_user *before)
{
    if (!conn->block.active || conn->block.end == BLOCKING_DENIED)
        return;
    enum blocking_end end = conn->block.watches && !has_same_rules(before, conn->user)
                                ? BLOCKING_ACL
                                : check_command(conn, before);

    if (end != BLOCKING_NOT_CANCELLED)
        database_revoke_wait(conn, end);
}

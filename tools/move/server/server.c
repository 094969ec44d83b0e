/* Connects to one side of a copy, and replaces connections that the server has closed. */
#include "tools/move/server/server.h"

#include "base/clock.h"
#include "base/copy_throttle.h"
#include "base/err.h"
#include "base/log.h"

#include <stdio.h>
#include <unistd.h>

#define EMPTY_SCANS     4096
#define OPEN_ATTEMPTS   3
#define LOADING_POLL_US 200000
#define PING_TIMEOUT_MS 5000 /* a firewall may drop an idle connection without closing it */

int server_fail(struct server *s, int rc, const char *format, ...)
{
    FORMAT_ARGUMENTS(s->pipe.client.why, sizeof s->pipe.client.why, format);
    return rc;
}

/* A gate says the same. A refusal does no harm. */
static int announce_copy(const struct server *s, struct pipeline *p)
{
    const struct reply *reply;

    return s->copies && s->clockwise && s->gate == NULL
               ? pipeline_call(p, &reply, "CLIENT", "SETINFO", "LIB-NAME", COPY_THROTTLE_LIBRARY,
                               NULL)
               : 0;
}

static int enter_gate(struct server *s, struct pipeline *p)
{
    char why[RESP_WHY];
    int rc = s->gate != NULL ? gate_call(p, s->gate, "ENTER", NULL) : announce_copy(s, p);

    if (rc == 0 || p->error != 0)
        return rc;
    snprintf(why, sizeof why, "%s", rc == -ERR_NOTFOUND ? SERVER_GATE_OPEN : p->client.why);
    return pipeline_abort(p, -ERR_UNAVAILABLE, why);
}

/* Completes pipeline_open() or pipeline_reopen(), whose result is `rc`. A failure is final for `p`. */
static int select_database(struct server *s, struct pipeline *p, int rc)
{
    const struct reply *reply;
    char text[RESP_WHY];

    if (rc != 0 || s->database == 0)
        return rc != 0 ? rc : enter_gate(s, p);
    snprintf(text, sizeof text, "%u", s->database);
    rc = pipeline_call(p, &reply, "SELECT", text, NULL);
    if (rc != 0 || reply->type != REPLY_ERROR)
        return rc != 0 ? rc : enter_gate(s, p);
    if (reply_is_error(reply, "NOAUTH"))
        return pipeline_abort(p, -ERR_DENIED, "the server requires a password");
    snprintf(text, sizeof text, "cannot select database %u: %.*s", s->database,
             (int)reply->text.len, (const char *)reply->text.data);
    return pipeline_abort(p, -ERR_INVAL, text);
}

/* After a restart, Redis counts its client IDs from 1, and Clockwise from a random number. */
static bool may_follow(int64_t old_id, int64_t new_id)
{
    return new_id > old_id && (uint64_t)new_id - (uint64_t)old_id < UINT64_C(1) << 38;
}

/* A cursor of Redis is valid in only one process, and a target that has restarted may have lost keys. */
static void require_same_run(struct server *s)
{
    struct server_run old = s->run, new = probe_run(s);
    bool by_id = old.id[0] != 0 && new.id[0] != 0;

    s->run = new;
    if (s->pipe.error != 0)
        s->run = old;
    else if (!by_id && (old.client_id == 0 || new.client_id == 0))
        pipeline_abort(&s->pipe, -ERR_UNAVAILABLE,
                       "it closed the connection, and may have restarted; the user needs +info to "
                       "tell");
    else if (by_id ? strcmp(old.id, new.id) != 0 : !may_follow(old.client_id, new.client_id))
        pipeline_abort(&s->pipe, -ERR_UNAVAILABLE,
                       "it has restarted, or another server now has its address");
}

static void choose_node(struct server *s, bool has_failed)
{
    struct server_nodes *nodes = s->nodes;

    if (nodes == NULL)
        return;
    nodes->current = (nodes->current + has_failed) % nodes->count;
    s->conf.host = nodes->all[nodes->current].host;
    s->conf.port = nodes->all[nodes->current].port;
}

/* The pipeline's `revive`. Any reply to PING will do, also a refusal. */
static void revive(struct pipeline *p, void *arg)
{
    struct server *s = arg;
    const struct reply *reply;

    p->client.timeout_ms = PING_TIMEOUT_MS;
    int rc = pipeline_call(p, &reply, "PING", NULL);
    p->client.timeout_ms = s->conf.timeout_ms;
    if (rc == 0 || select_database(s, p, pipeline_reopen(p, &s->conf)) != 0 || p != &s->pipe)
        return;
    s->reconnects++;
    if (!s->clockwise)
        require_same_run(s);
}

void server_try_next_node(struct server *s)
{
    if (s->nodes == NULL || s->pipe.pending > 0 || s->lookup.pending > 0)
        return;
    choose_node(s, true);
    pipeline_abort(&s->pipe, -ERR_CLOSED, "trying another node");
    pipeline_abort(&s->lookup, -ERR_CLOSED, "trying another node");
}

bool server_refuses(const struct reply *reply)
{
    /* Redis wraps the refusal of EXEC in EXECABORT. */
    return reply_is_error(reply, "ERR unknown command") ||
           (reply->type == REPLY_ERROR &&
            memmem(reply->text.data, reply->text.len, "NOPERM", strlen("NOPERM")) != NULL);
}

bool server_needs_upgrade(const struct reply *reply)
{
    static const char text[] = "every member speaks protocol";

    return reply->type == REPLY_ERROR &&
           memmem(reply->text.data, reply->text.len, text, strlen(text)) != NULL;
}

static int wait_until_loaded(struct server *s)
{
    const struct reply *reply;

    for (bool first = true;; first = false) {
        int rc = pipeline_call(&s->pipe, &reply, "PING", NULL);

        if (rc != 0)
            return rc;
        if (reply_is_error(reply, "NOAUTH"))
            return server_fail(s, -ERR_DENIED, "the server requires a password");
        if (reply->type == REPLY_ERROR && !reply_is_error(reply, "LOADING") &&
            !reply_is_error(reply, "MASTERDOWN this node is not ready") &&
            !reply_is_error(reply, "MISCONF") && !server_refuses(reply))
            return server_fail(s, -ERR_UNAVAILABLE, "%.*s", (int)reply->text.len,
                               (const char *)reply->text.data);
        if (server_refuses(reply))
            rc = pipeline_call(&s->pipe, &reply, "SCAN", "0", "COUNT", "1", NULL);
        if (rc != 0 || !reply_is_error(reply, "LOADING"))
            return rc;
        if (first)
            fprintf(stderr, "waiting: %s is loading its data\n", s->pipe.address);
        usleep(LOADING_POLL_US);
    }
}

void server_open_lazily(struct server *s)
{
    *s = (struct server){.conf = s->conf,
                         .database = s->database,
                         .match = s->match,
                         .nodes = s->nodes,
                         .gate = s->gate,
                         .copies = s->copies,
                         .opened = true};
    pipeline_init(&s->pipe, &s->conf);
    pipeline_init(&s->lookup, &s->conf);
    s->lookup.revive = revive;
    s->lookup.revive_arg = s;
}

static int try_open(struct server *s)
{
    server_open_lazily(s);
    int rc = select_database(s, &s->pipe, pipeline_open(&s->pipe, &s->conf));
    if (rc == 0)
        rc = wait_until_loaded(s);
    if (rc == 0)
        rc = probe_server(s);
    if (rc == 0)
        rc = announce_copy(s, &s->pipe);
    s->pipe.revive = revive;
    s->pipe.revive_arg = s;
    return rc;
}

/* The probes start again if the server closes the connection between them. */
int server_open(struct server *s)
{
    choose_node(s, false);
    int rc = try_open(s);

    for (unsigned i = 1; rc != 0 && rc != -ERR_INVAL && s->nodes != NULL && i < s->nodes->count;
         i++) {
        server_close(s);
        choose_node(s, true);
        rc = try_open(s);
    }
    for (int attempt = 1; rc == -ERR_CLOSED && attempt < OPEN_ATTEMPTS; attempt++) {
        server_close(s);
        rc = try_open(s);
    }
    return rc;
}

void server_close(struct server *s)
{
    if (s->opened) {
        pipeline_close(&s->pipe);
        pipeline_close(&s->lookup);
    }
    s->opened = false;
}

uint64_t server_count_keys(struct server *s)
{
    const struct reply *reply;

    if (pipeline_call(&s->pipe, &reply, "DBSIZE", NULL) != 0 || reply->type != REPLY_INTEGER)
        return 0;
    return (uint64_t)reply->number;
}

bool server_hides_keys(const struct reply *reply)
{
    return reply_is_error(reply, "NOPERM No permissions to access a key");
}

/* Call it after a scan has found no key. If Clockwise may have left some out, only DBSIZE at a front port can tell. */
static enum answer has_unlisted_keys(struct server *s)
{
    const struct reply *reply;

    if (pipeline_call(&s->pipe, &reply, "SCAN", "0", "COUNT", "1", "COMPLETE", NULL) != 0)
        return ANSWER_UNKNOWN;
    if (reply_is_error(reply, "ERR this is a worker port"))
        return ANSWER_YES;
    if (!server_hides_keys(reply))
        return ANSWER_NO;
    if (pipeline_call(&s->pipe, &reply, "DBSIZE", NULL) != 0)
        return ANSWER_UNKNOWN;
    return reply->type == REPLY_INTEGER && reply->number == 0 ? ANSWER_NO : ANSWER_YES;
}

enum answer server_has_keys(struct server *s)
{
    const struct reply *reply;
    char cursor[64] = "0";

    for (int i = 0; i < EMPTY_SCANS; i++) {
        if (pipeline_call(&s->pipe, &reply, "SCAN", cursor, "COUNT", "100", NULL) != 0)
            return ANSWER_UNKNOWN;
        if (reply_at(reply, 1)->type != REPLY_ARRAY) {
            server_fail(s, 0, "%.*s", (int)reply->text.len, (const char *)reply->text.data);
            return ANSWER_UNKNOWN;
        }
        if (reply_at(reply, 1)->number > 0)
            return ANSWER_YES;
        struct slice next = reply_at(reply, 0)->text;
        snprintf(cursor, sizeof cursor, "%.*s", (int)next.len, (const char *)next.data);
        if (strcmp(cursor, "0") == 0)
            return s->clockwise ? has_unlisted_keys(s) : ANSWER_NO;
    }
    /* The database has so many expired or deleted keys that it may well have live ones. */
    return ANSWER_YES;
}

int64_t server_now_ms(const struct server *s)
{
    return s->frozen_ms != 0 ? s->frozen_ms : (int64_t)clock_wall_ms() + s->ahead_ms;
}

int64_t server_clock_ahead(int64_t theirs_ms, int64_t before_ms)
{
    int64_t after_ms = (int64_t)clock_wall_ms();

    if (theirs_ms < before_ms)
        return theirs_ms - before_ms;
    return theirs_ms > after_ms ? theirs_ms - after_ms : 0;
}

/* CLIENT LIST, KILL, UNBLOCK, PAUSE and UNPAUSE: all connections of the node. Each worker does its share.
 * A pause can also cover the cluster. Runs in workers. */
#include "workers/commands/cmd.h"

#include "base/err.h"
#include "base/number.h"
#include "core/protocol.h"
#include "workers/client/spread.h"
#include "workers/linearizable/database/database.h"
#include "workers/resp/packed.h"

#include <stdio.h>
#include <strings.h>

static bool known_type(struct slice type)
{
    static const char *const names[] = {"normal", "master", "replica", "slave", "pubsub"};

    for (size_t i = 0; i < sizeof names / sizeof *names; i++)
        if (slice_is_word(type, names[i]))
            return true;
    return false;
}

static bool has_type(const struct conn *conn, struct slice type)
{
    return slice_is_word(type, conn->subscriber.total > 0 ? "pubsub" : "normal");
}

static enum call_result unknown_type(struct call *call, uint32_t i)
{
    return call_errorf(call, "ERR Unknown client type '%.*s'", call_shown(call->argv[i]),
                       call->argv[i].data);
}

static bool read_id(struct slice s, uint64_t *out)
{
    int64_t id;

    if (!number_parse_int64(s, &id) || id < 1)
        return false;
    *out = (uint64_t)id;
    return true;
}

/* --- LIST --- */

/* Without words all; otherwise a type, or "id" and ids. */
void spread_client_list(struct clients *c, uint64_t asker, struct slice words,
                        struct resp_out *text)
{
    struct conn_list *lists[] = {&c->idle, &c->active};
    struct slice word;
    bool filtered = packed_take(&words, &word);
    uint64_t id;

    (void)asker;
    if (filtered && slice_is_word(word, "id")) {
        while (packed_take(&words, &word)) {
            struct conn *found = read_id(word, &id) ? clients_find(c, id) : NULL;

            if (found != NULL)
                cmd_client_describe(found, text);
        }
        return;
    }
    for (int l = 0; l < 2; l++)
        for (struct conn *conn = lists[l]->first; conn != NULL; conn = conn->next)
            if (!filtered || has_type(conn, word))
                cmd_client_describe(conn, text);
}

enum call_result cmd_client_list(struct call *call)
{
    int64_t id;

    if (call->argc >= 4 && call_is(call, 2, "id")) {
        for (uint32_t i = 3; i < call->argc; i++)
            if (!call_int64(call, i, &id))
                return call_error(call, "ERR Invalid client ID");
        return spread_begin(call, SPREAD_client_list, call->argv + 2, call->argc - 2, 0, 0,
                            spread_finish_text);
    }
    if (call->argc == 2)
        return spread_begin(call, SPREAD_client_list, NULL, 0, 0, 0, spread_finish_text);
    if (call->argc != 4 || !call_is(call, 2, "type"))
        return call_syntax_error(call);
    if (!known_type(call->argv[3]))
        return unknown_type(call, 3);
    return spread_begin(call, SPREAD_client_list, call->argv + 3, 1, 0, 0, spread_finish_text);
}

/* --- KILL --- */

struct kill_filter {
    uint64_t id;
    int64_t max_age_s; /* younger connections stay */
    struct slice addr, laddr, user, type;
    bool skip_me;
};

static bool matches(const struct kill_filter *f, uint64_t asker, const struct conn *conn)
{
    char local[CONN_ADDRESS];

    if ((f->skip_me && conn->id == asker) || (f->id != 0 && conn->id != f->id))
        return false;
    if ((conn->clients->engine->now_us - conn->created_us) / 1000000 < (uint64_t)f->max_age_s)
        return false;
    if (f->type.data != NULL && !has_type(conn, f->type))
        return false;
    if (f->user.data != NULL && !slice_equal(f->user, slice_str(conn->user->name)))
        return false;
    if (f->addr.data != NULL && !slice_equal(f->addr, slice_str(conn->peer)))
        return false;
    if (f->laddr.data != NULL) {
        conn_local_address(conn, local);
        if (!slice_equal(f->laddr, slice_str(local)))
            return false;
    }
    return true;
}

/* One option and its value. Returns the error, or NULL. */
static const char *kill_option(struct kill_filter *f, struct slice option, struct slice value)
{
    if (slice_is_word(option, "id")) {
        if (!read_id(value, &f->id))
            return "ERR client-id should be greater than 0";
    } else if (slice_is_word(option, "maxage")) {
        if (!number_parse_int64(value, &f->max_age_s))
            return "ERR maxage is not an integer or out of range";
        if (f->max_age_s <= 0)
            return "ERR maxage should be greater than 0";
    } else if (slice_is_word(option, "addr")) {
        f->addr = value;
    } else if (slice_is_word(option, "laddr")) {
        f->laddr = value;
    } else if (slice_is_word(option, "skipme") &&
               (slice_is_word(value, "no") || slice_is_word(value, "yes"))) {
        f->skip_me = slice_is_word(value, "yes");
    } else if (slice_is_word(option, "user")) {
        f->user = value;
    } else if (slice_is_word(option, "type")) {
        f->type = value;
    } else {
        return "ERR syntax error";
    }
    return NULL;
}

void spread_client_kill(struct clients *c, uint64_t asker, struct slice words,
                        struct resp_out *text)
{
    struct kill_filter f = {.skip_me = true};
    struct conn_list *lists[] = {&c->idle, &c->active};
    struct slice option, value;
    int64_t killed = 0;

    while (packed_take(&words, &option) && packed_take(&words, &value))
        if (kill_option(&f, option, value) != NULL)
            return;
    for (int l = 0; l < 2; l++) {
        for (struct conn *conn = lists[l]->first; conn != NULL; conn = conn->next) {
            if (conn->doomed || !matches(&f, asker, conn))
                continue;
            if (conn->id == asker)
                conn_finish(conn);
            else
                conn_doom(conn);
            killed++;
        }
    }
    resp_printf(text, "%lld\n", (long long)killed);
}

static void finish_kill_one(struct pending *p, struct resp_out *out)
{
    if (spread_sum(p) == 0) {
        call_fail(p, out, "ERR No such client");
    } else {
        resp_ok(out);
    }
}

/* Options in pairs from argument 2 on. Replies the error and returns false. */
static bool kill_options(struct call *call)
{
    struct kill_filter f = {0};

    for (uint32_t i = 2; i < call->argc; i += 2) {
        const char *error = "ERR syntax error";

        if (i + 1 < call->argc)
            error = kill_option(&f, call->argv[i], call->argv[i + 1]);
        if (error != NULL) {
            call_error(call, error);
            return false;
        }
        if (call_is(call, i, "type") && !known_type(call->argv[i + 1])) {
            unknown_type(call, i + 1);
            return false;
        }
        if (call_is(call, i, "user") && acl_find(&call->clients->acl, f.user) == NULL) {
            call_errorf(call, "ERR No such user '%.*s'", call_shown(f.user), f.user.data);
            return false;
        }
    }
    return true;
}

enum call_result cmd_client_kill(struct call *call)
{
    if (call->argc == 3) {
        struct slice words[] = {slice_str("addr"), call->argv[2], slice_str("skipme"),
                                slice_str("no")};

        return spread_begin(call, SPREAD_client_kill, words, 4, 0, 0, finish_kill_one);
    }
    if (!kill_options(call))
        return CALL_DONE;
    return spread_begin(call, SPREAD_client_kill, call->argv + 2, call->argc - 2, 0, 0,
                        spread_finish_sum);
}

/* --- UNBLOCK --- */

/* An id, and perhaps "timeout" or "error". */
void spread_client_unblock(struct clients *c, uint64_t asker, struct slice words,
                           struct resp_out *text)
{
    struct slice word;
    uint64_t id;

    (void)asker;
    struct conn *conn =
        packed_take(&words, &word) && read_id(word, &id) ? clients_find(c, id) : NULL;
    bool error = packed_take(&words, &word) && slice_is_word(word, "error");

    if (conn != NULL && conn_cancel_wait(conn, error ? BLOCKING_ERROR : BLOCKING_TIMEOUT))
        resp_printf(text, "1\n");
}

enum call_result cmd_client_unblock(struct call *call)
{
    int64_t id;

    if (call->argc > 4)
        return command_too_many_arguments(call);
    if (call->argc == 4 && !call_is(call, 3, "timeout") && !call_is(call, 3, "error"))
        return call_error(call, "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
    if (!call_int64(call, 2, &id))
        return call_not_integer(call);
    return spread_begin(call, SPREAD_client_unblock, call->argv + 2, call->argc - 2, 0, 0,
                        spread_finish_sum);
}

/* --- PAUSE --- */

/* Milliseconds and "write" or "all". */
void spread_client_pause(struct clients *c, uint64_t asker, struct slice words,
                         struct resp_out *text)
{
    struct slice ms, mode;
    int64_t n;

    (void)asker;
    (void)text;
    if (packed_take(&words, &ms) && number_parse_int64(ms, &n) && n >= 0 &&
        packed_take(&words, &mode))
        clients_pause(c, (uint64_t)n, slice_is_word(mode, "write"));
}

void spread_client_unpause(struct clients *c, uint64_t asker, struct slice words,
                           struct resp_out *text)
{
    (void)asker;
    (void)words;
    (void)text;
    clients_unpause(c);
}

static bool covers_cluster(const struct call *call)
{
    const struct engine *e = call->engine;

    return call->conn->awaits_pause || (e->conf.pauses_cluster && engine_has_ring(e));
}

/* p->parts gets the error. */
static void take_outcome(struct pending *p, uint32_t part, const struct coord_reply *answer,
                         struct resp_out *out)
{
    (void)part;
    p->failed = answer->status != 0;
    resp_raw(out, answer->object.data, answer->object.len);
}

static void finish_pause(struct pending *p, struct resp_out *out)
{
    struct slice error = buf_slice(&p->parts.buf);

    if (p->failed)
        call_fail(p, out, "%.*s", (int)error.len, (const char *)error.data);
    else
        resp_ok(out);
}

/* The connection's later commands wait for the outcome, because the pause applies to them. */
static enum call_result pause_cluster(struct call *call, const struct engine_pause *pause)
{
    struct pending_table *table = &call->clients->pending;
    struct conn *conn = call->conn;
    struct pending *p = call_many(call, 1, false, take_outcome, finish_pause);

    conn->awaits_pause = true;
    if (p->issued == 0 && pending_room(table)) {
        uint32_t part = 0;
        uint64_t token = pending_request(table, p, part);

        if (call->engine->pause_cluster(call->engine->arg, token, pause) == 0) {
            conn_ask(conn, p);
            p->issued = 1;
        } else {
            pending_answered(table, token, &part);
        }
    }
    if (p->issued == 0 || p->waiting > 1) {
        conn_stall(conn, p->issued == 0 ? CONN_BUSY : CONN_ORDER);
        return CALL_AGAIN;
    }
    conn->awaits_pause = false;
    return call_many_issued(call, p);
}

enum call_result cmd_client_pause(struct call *call)
{
    struct slice words[2] = {call->argv[2], slice_str("all")};
    int64_t ms;

    if (call->argc > 4)
        return command_too_many_arguments(call);
    if (call->argc == 4 && !call_is(call, 3, "write") && !call_is(call, 3, "all"))
        return call_error(call, "ERR CLIENT PAUSE mode must be WRITE or ALL");
    if (!call_int64(call, 2, &ms))
        return call_error(call, "ERR timeout is not an integer or out of range");
    if (ms < 0)
        return call_error(call, "ERR timeout is negative");
    if (call->argc == 4)
        words[1] = call->argv[3];
    if (!covers_cluster(call))
        return spread_begin(call, SPREAD_client_pause, words, 2, 0, 0, spread_finish_ok);
    if (!call->conn->awaits_pause && call->engine->protocol == 0)
        return call_error(call, "ERR CLIENT PAUSE cannot cover the cluster, because a member has "
                                "not been heard from: set client_pause = node and pause each node");
    return pause_cluster(call, &(struct engine_pause){.all = slice_is_word(words[1], "all"),
                                                      .duration_ms = (uint64_t)ms});
}

enum call_result cmd_client_unpause(struct call *call)
{
    if (covers_cluster(call))
        return pause_cluster(call, &(struct engine_pause){.ends = true});
    return spread_begin(call, SPREAD_client_unpause, NULL, 0, 0, 0, spread_finish_ok);
}

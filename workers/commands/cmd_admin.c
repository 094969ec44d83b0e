/* CW.CLUSTER: what administrators ask gossipd for. Runs in workers; only carries words. */
#include "base/err.h"
#include "workers/commands/cmd.h"

#include <stdio.h>

#define WORDS_MAX 1024

enum call_result cmd_admin_send(struct call *call, struct slice words, pending_answer_fn *answer)
{
    const struct engine *e = call->engine;

    uint64_t token = call_wait(call, answer);
    int rc = e->admin(e->arg, token, words);

    if (rc != 0)
        clients_reply(call->clients, token, &(struct coord_reply){.status = rc});
    return CALL_DONE;
}

/* A list of reasons can be longer than call_fail() allows. */
static void pass_error_on(struct pending *p, struct resp_out *out, struct slice reason)
{
    char text[4 * CALL_ERROR_SIZE];

    snprintf(text, sizeof text, "ERR %.*s", (int)reason.len, (const char *)reason.data);
    clients_count_error(p->conn->clients, text);
    resp_error(out, text);
}

bool cmd_admin_failed(struct pending *p, const struct coord_reply *answer, struct resp_out *out)
{
    struct slice text = answer->object;

    if (answer->status != 0 || text.len == 0)
        call_fail(p, out, "ERR gossipd did not answer: %s",
                  err_text(answer->status != 0 ? answer->status : -ERR_FORMAT));
    else if (text.data[0] == '-')
        pass_error_on(p, out, slice_of(text.data + 1, text.len - 1));
    else
        return false;
    return true;
}

static void answer_admin(struct pending *p, uint32_t part, const struct coord_reply *answer,
                         struct resp_out *out)
{
    (void)part;
    if (!cmd_admin_failed(p, answer, out))
        resp_verbatim(out, "txt", slice_of(answer->object.data + 1, answer->object.len - 1));
}

/* The databases that the verb can change. A verb that is not listed here counts as changing all. */
static uint64_t changed_databases(struct call *call)
{
    static const char *const reports[] = {
        "plan",      "status",         "databases",    "health",    "safe-to-stop",
        "can-shard", "split-progress", "shards-ready", "can-place", "placed"};
    int64_t database;

    for (size_t i = 0; i < sizeof reports / sizeof *reports; i++)
        if (call_is(call, 1, reports[i]))
            return 0;
    if (call_is(call, 1, "place") && call->argc > 2 && call_int64(call, 2, &database) &&
        database >= 0 && database < LIMIT_DATABASES)
        return 1ull << database;
    return ACL_ALL_DATABASES;
}

/* COMMAND GATE action token databases. gossipd carries out all actions but ENTER. */
enum call_result cmd_admin_gate(struct call *call, const char *kind)
{
    char words[WORDS_MAX];
    int64_t token, databases;

    if (!call_int64(call, 3, &token) || !call_int64(call, 4, &databases) || token < 0 ||
        databases < 0 || databases >> LIMIT_DATABASES != 0)
        return call_not_integer(call);
    if (!call_require_databases(call, (uint64_t)databases))
        return CALL_DONE;
    if (call_is(call, 2, "enter")) {
        bool is_closed = clients_has_gate(call->clients, (uint64_t)token);

        if (!is_closed && clients_await_gates(call->clients, call->conn))
            return CALL_AGAIN;
        if (is_closed)
            call->conn->gate = (uint64_t)token;
        call->conn->copies |= is_closed;
        resp_text(call_out(call), is_closed                       ? "OK"
                                  : engine_has_ring(call->engine) ? "OPEN"
                                                                  : "WAIT");
        return CALL_DONE;
    }
    if (call_is(call, 2, "open"))
        call->conn->gate = 0;
    int len = snprintf(words, sizeof words, "gate%c%s%c%.*s%c%lld%c%lld", 0, kind, 0,
                       call_printable(call->argv[2], 16), (const char *)call->argv[2].data, 0,
                       (long long)token, 0, (long long)databases);

    return cmd_admin_send(call, slice_of(words, (size_t)len + 1), answer_admin);
}

enum call_result cmd_cw_import_gate(struct call *call)
{
    return cmd_admin_gate(call, "import");
}

enum call_result cmd_cw_cluster(struct call *call)
{
    char words[WORDS_MAX];
    size_t len = 0;

    if (!call_require_databases(call, changed_databases(call)))
        return CALL_DONE;
    for (uint32_t i = 1; i < call->argc; i++) {
        struct slice word = call->argv[i];

        if (word.len >= sizeof words - len || memchr(word.data, 0, word.len) != NULL)
            return call_syntax_error(call);
        memcpy(words + len, word.data, word.len);
        len += word.len;
        words[len++] = 0;
    }
    return cmd_admin_send(call, slice_of(words, len), answer_admin);
}

/* ACL: the users of the node, shown and changed. Runs in workers. */
#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"
#include "workers/acl/acl_category.h"
#include "workers/acl/acl_edit.h"
#include "workers/acl/acl_store.h"
#include "workers/client/catalog_wait.h"
#include "workers/client/conn_impl.h"
#include "workers/client/spread.h"
#include "workers/commands/cmd.h"

#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

#define NO_FILE                                                                                    \
    "ERR This Redis instance is not configured to use an ACL file. You may want to specify users " \
    "via the ACL SETUSER command and then issue a CONFIG REWRITE (assuming you have a Redis "      \
    "configuration file set) in order to store users in the Redis configuration."

/* ---- changes, which worker 0 makes for the cluster ---- */

static int begin_request(enum acl_edit_kind kind, struct buf *request)
{
    return buf_append(request, (uint8_t[]){SUBJECT_USERS, (uint8_t)kind}, 2);
}

/* The request has the command's arguments. */
static enum call_result change_users(struct call *call, enum acl_edit_kind kind)
{
    struct buf request = {.limit = (size_t)2 * LIMIT_ACL_TEXT};

    if (catalog_wait_prepare_request(call) == CALL_AGAIN)
        return CALL_AGAIN;
    int rc = begin_request(kind, &request);

    for (uint32_t i = 2; rc == 0 && i < call->argc; i++)
        rc = buf_append_string(&request, call->argv[i]);
    return catalog_wait_change(call, &request, rc, slice_str(""));
}

enum call_result cmd_acl_set_password(struct call *call, const char *password)
{
    struct buf request = {0};

    if (catalog_wait_prepare_request(call) == CALL_AGAIN)
        return CALL_AGAIN;
    int rc = begin_request(ACL_EDIT_PASSWORD, &request);

    return catalog_wait_change_step(
        call, &request, rc != 0 ? rc : buf_append_string(&request, slice_str(password)));
}

enum call_result cmd_acl_setuser(struct call *call)
{
    if (call->argv[2].len == 0 || call->argv[2].len > LIMIT_ACL_NAME)
        return call_errorf(call, "ERR Usernames must be 1 to %d bytes long", LIMIT_ACL_NAME);
    if (!acl_user_name_ok(call->argv[2]))
        return call_error(call, "ERR Usernames can't contain spaces or null characters");
    return change_users(call, ACL_EDIT_SETUSER);
}

enum call_result cmd_acl_deluser(struct call *call)
{
    for (uint32_t i = 2; i < call->argc; i++)
        if (slice_equal(call->argv[i], slice_str("default")))
            return call_error(call, "ERR The 'default' user cannot be removed");
    return change_users(call, ACL_EDIT_DELUSER);
}

static bool has_file(const struct call *call)
{
    return call->clients->acl_store != NULL && call->clients->acl_store->file[0] != 0;
}

enum call_result cmd_acl_load(struct call *call)
{
    char why[ACL_WHY] = "";
    struct buf request = {0};

    if (!has_file(call))
        return call_error(call, NO_FILE);
    if (catalog_wait_prepare_request(call) == CALL_AGAIN)
        return CALL_AGAIN;
    int rc = begin_request(ACL_EDIT_LOAD, &request);

    if (rc != 0 || acl_store_read(call->clients->acl_store, &request, why) == 0)
        return catalog_wait_change(call, &request, rc, slice_str(""));
    buf_free(&request);
    return call_errorf(call,
                       "ERR %s. WARNING: ACL errors detected, no change to the previously active "
                       "ACL rules was performed",
                       why);
}

static void answer_saved(struct pending *p, uint32_t part, const struct coord_reply *answer,
                         struct resp_out *out)
{
    (void)part;
    /* The file is written even if the cluster could not note that. It then takes the file for an edit that repeats changes. */
    if (answer->status == 0 || answer->status == -ERR_UNAVAILABLE ||
        answer->status == -ERR_UNKNOWN || answer->status == -ERR_INVAL)
        resp_ok(out);
    else
        call_fail(p, out,
                  "ERR There was an error trying to save the ACLs: %s. Please check the server "
                  "logs for more information",
                  err_text(answer->status));
}

enum call_result cmd_acl_save(struct call *call)
{
    struct clients *c = call->clients;

    if (!has_file(call))
        return call_error(call, NO_FILE);
    if (c->acl_store->saver.busy) {
        conn_stall(call->conn, CONN_BUSY);
        return CALL_AGAIN;
    }
    uint64_t token = call_wait(call, answer_saved);
    int rc = acl_store_save(c->acl_store, token);
    if (rc != 0) {
        struct coord_reply failed = {.status = rc};

        clients_reply(c, token, &failed);
    }
    if (call->conn->in_flight > 0)
        conn_stall(call->conn, CONN_ORDER);
    return CALL_DONE;
}

/* ---- what is there ---- */

static void reply_buf(struct resp_out *out, struct buf *text)
{
    resp_bulk(out, buf_slice(text));
    buf_free(text);
}

static void reply_flags(const struct acl_user *u, struct resp_out *out)
{
    resp_set(out, u->nopass ? 2 : 1);
    resp_text(out, u->on ? "on" : "off");
    if (u->nopass)
        resp_text(out, "nopass");
}

static void reply_passwords(const struct acl_user *u, struct resp_out *out)
{
    resp_array(out, u->password_count);
    for (uint32_t i = 0; i < u->password_count; i++) {
        char text[2 * MAC_BYTES + 1];

        number_format_hex(slice_of(u->passwords[i], MAC_BYTES), text);
        resp_text(out, text);
    }
}

/* The field "databases" appears only in a set of rules that limits them. */
static size_t rule_set_fields(const struct acl_user *u)
{
    return u->databases == ACL_ALL_DATABASES ? 3 : 4;
}

static void reply_rule_set(const struct acl_user *u, struct resp_out *out)
{
    struct buf commands = {0}, keys = {0}, channels = {0}, databases = {0};

    if (acl_user_describe_commands(u, &commands) != 0 ||
        acl_user_describe_patterns(u, false, &keys) != 0 ||
        acl_user_describe_patterns(u, true, &channels) != 0)
        out->failed = true;
    resp_text(out, "commands");
    reply_buf(out, &commands);
    resp_text(out, "keys");
    reply_buf(out, &keys);
    resp_text(out, "channels");
    reply_buf(out, &channels);
    if (u->databases == ACL_ALL_DATABASES)
        return;
    if (acl_user_describe_databases(u, &databases) != 0)
        out->failed = true;
    resp_text(out, "databases");
    reply_buf(out, &databases);
}

enum call_result cmd_acl_getuser(struct call *call)
{
    const struct acl_user *u = acl_find(&call->clients->acl, call->argv[2]);
    struct resp_out *out = call_out(call);

    if (u == NULL) {
        resp_null(out);
        return CALL_DONE;
    }
    resp_map(out, 3 + rule_set_fields(u));
    resp_text(out, "flags");
    reply_flags(u, out);
    resp_text(out, "passwords");
    reply_passwords(u, out);
    reply_rule_set(u, out);
    resp_text(out, "selectors");
    resp_array(out, u->selector_count);
    for (uint32_t i = 0; i < u->selector_count; i++) {
        resp_map(out, rule_set_fields(u->selectors[i]));
        reply_rule_set(u->selectors[i], out);
    }
    return CALL_DONE;
}

enum call_result cmd_acl_list(struct call *call)
{
    const struct acl *a = &call->clients->acl;
    struct resp_out *out = call_out(call);

    resp_array(out, a->count);
    for (uint32_t i = 0; i < a->count; i++) {
        struct buf text = {0};

        if (acl_user_describe(a->users[i], &text) != 0)
            out->failed = true;
        reply_buf(out, &text);
    }
    return CALL_DONE;
}

enum call_result cmd_acl_users(struct call *call)
{
    const struct acl *a = &call->clients->acl;
    struct resp_out *out = call_out(call);

    resp_array(out, a->count);
    for (uint32_t i = 0; i < a->count; i++)
        resp_text(out, a->users[i]->name);
    return CALL_DONE;
}

enum call_result cmd_acl_whoami(struct call *call)
{
    resp_text(call_out(call), call->conn->user->name);
    return CALL_DONE;
}

enum call_result cmd_acl_cat(struct call *call)
{
    struct resp_out list;
    size_t count = 0;

    if (call->argc > 3)
        return command_too_many_arguments(call);
    int category = call->argc == 3 ? acl_category_find(call->argv[2]) : 0;
    if (category < 0)
        return call_errorf(call, "ERR Unknown category '%.*s'", call_shown(call->argv[2]),
                           call->argv[2].data);
    resp_init(&list);
    list.protocol = call_out(call)->protocol;
    for (size_t i = 0; call->argc == 2 && acl_category_name(i) != NULL; i++, count++)
        resp_text(&list, acl_category_name(i));
    for (size_t i = 0; call->argc == 3 && i < command_count(); i++) {
        const struct command *c = command_at(i);

        /* As in Redis, a container is nothing that one could run. */
        if ((command_is_container(c) && !command_arity_ok(c, 1)) || !acl_category_has(category, c))
            continue;
        resp_text(&list, c->name);
        count++;
    }
    resp_array(call_out(call), count);
    resp_take(call_out(call), &list);
    return CALL_DONE;
}

enum call_result cmd_acl_genpass(struct call *call)
{
    uint8_t bytes[512];
    char text[2 * sizeof bytes + 1];
    int64_t bits = 256;

    if (call->argc > 3)
        return command_too_many_arguments(call);
    if (call->argc == 3 && !call_int64(call, 2, &bits))
        return call_not_integer(call);
    if (bits <= 0 || bits > 4096)
        return call_error(call, "ERR ACL GENPASS argument must be the number of bits for the "
                                "output password, a positive number up to 4096");
    size_t len = ((size_t)bits + 3) / 4;
    rand_bytes(bytes, (len + 1) / 2);
    number_format_hex(slice_of(bytes, (len + 1) / 2), text);
    resp_bulk(call_out(call), slice_of(text, len));
    return CALL_DONE;
}

enum call_result cmd_acl_dryrun(struct call *call)
{
    const struct acl_user *u = acl_find(&call->clients->acl, call->argv[2]);
    uint32_t argc = call->argc - 3, bad;
    const struct slice *argv = call->argv + 3;

    if (u == NULL)
        return call_errorf(call, "ERR User '%.*s' not found", call_shown(call->argv[2]),
                           call->argv[2].data);
    const struct command *c = command_lookup(argc, argv);
    if (c == NULL)
        return call_errorf(call, "ERR Command '%.*s' not found", call_shown(argv[0]), argv[0].data);
    if (!command_arity_ok(c, argc))
        return call_errorf(call, "ERR wrong number of arguments for '%s' command", c->name);
    enum acl_verdict verdict = acl_check(u, call->conn->database, c, argc, argv, &bad);
    struct resp_out text;
    resp_init(&text);
    if (verdict == ACL_ALLOWED) {
        resp_ok(call_out(call));
    } else if (verdict == ACL_NO_DATABASE) {
        resp_printf(&text, "User %s has no permissions to access database %.*s", u->name,
                    call_shown(argv[bad]), argv[bad].data);
    } else if (verdict == ACL_NO_COMMAND) {
        resp_printf(&text, "User %s has no permissions to run the '%s' command", u->name, c->name);
    } else {
        resp_printf(&text, "User %s has no permissions to access the '%.*s' %s", u->name,
                    call_shown(argv[bad]), argv[bad].data,
                    verdict == ACL_NO_KEY ? "key" : "channel");
    }
    if (verdict != ACL_ALLOWED)
        resp_bulk(call_out(call), buf_slice(&text.buf));
    resp_free(&text);
    return CALL_DONE;
}

/* ---- the log ---- */

void spread_acl_log_get(struct clients *c, uint64_t asker, struct slice words,
                        struct resp_out *text)
{
    (void)asker;
    (void)words;
    acl_log_collect(&c->acl_log, text);
}

void spread_acl_log_reset(struct clients *c, uint64_t asker, struct slice words,
                          struct resp_out *text)
{
    (void)asker;
    (void)words;
    (void)text;
    acl_log_clear(&c->acl_log);
}

/* p->arg[0]: how many are wanted. */
static void finish_log(struct pending *p, struct resp_out *out)
{
    struct acl_log_entry *all = (struct acl_log_entry *)(void *)buf_head(&p->parts.buf);

    acl_log_reply(all, buf_len(&p->parts.buf) / sizeof *all, p->conn->clients->engine->wall_ms,
                  (uint64_t)p->arg[0], out);
}

enum call_result cmd_acl_log(struct call *call)
{
    int64_t most = 10;

    if (call->argc > 3)
        return command_too_many_arguments(call);
    if (call->argc == 3 && call_is(call, 2, "reset"))
        return spread_begin(call, SPREAD_acl_log_reset, NULL, 0, 0, 0, spread_finish_ok);
    if (call->argc == 3 && !call_int64(call, 2, &most))
        return call_not_integer(call);
    return spread_begin(call, SPREAD_acl_log_get, NULL, 0, most < 0 ? 0 : most, 0, finish_log);
}

/* FUNCTION, in the client's worker. It needs no database. */
#include "workers/catalog/scripts_impl.h"

#include "base/err.h"
#include "base/glob.h"
#include "base/rand.h"
#include "core/linearizable/data/rdb_string.h"
#include "workers/catalog/functions_install.h"
#include "workers/client/conn_impl.h"
#include "workers/linearizable/database/database.h"
#include "workers/script/script_check.h"
#include "workers/script/script_load.h"
#include "workers/script/script_shebang.h"

/* Changes. */

/* A request that this worker's replica refuses, or that it has fulfilled already, needs no majority. */
static bool check_request(struct conn *conn, enum functions_policy policy,
                          char error[CALL_ERROR_SIZE])
{
    struct catalog_draft d = catalog_draft_begin(conn->clients->engine->scripts.catalog, rand_id());
    struct slice request = buf_slice(&conn->scripts.request);

    slice_skip(&request, 1);
    bool valid = functions_install(&d, request, error);

    if (!valid || (d.error == 0 && catalog_draft_is_empty(&d) && policy != FUNCTIONS_FLUSH))
        buf_free(&conn->scripts.request);
    catalog_draft_free(&d);
    return valid;
}

/* p->arg[0] is the policy. */
static void install_checked(struct pending *p, uint32_t part, const struct coord_reply *answer,
                            struct resp_out *out)
{
    enum functions_policy policy = (enum functions_policy)p->arg[0];
    struct conn_scripts *state = &p->conn->scripts;
    char error[CALL_ERROR_SIZE];
    int rc = answer->status != 0
                 ? answer->status
                 : functions_install_encode(p->conn, policy, answer->object, &state->request);

    state->check = SCRIPT_INVALID;
    if (rc == -ERR_INVAL)
        database_answer_command(p, part, &(struct coord_reply){.object = answer->object}, out);
    else if (rc != 0)
        call_fail(p, out, "ERR cannot compile the library: %s", err_text(rc));
    else if (!check_request(p->conn, policy, error))
        call_fail(p, out, "%s", error);
    else
        state->check = SCRIPT_VALID;
}

static enum call_result start_load(struct call *call, enum script_check_kind kind,
                                   struct slice input, enum functions_policy policy)
{
    struct script_checker *checker = call->engine->scripts.checker;

    if (catalog_wait_prepare_change(call) == CALL_AGAIN)
        return CALL_AGAIN;
    if (!engine_has_ring(call->engine))
        return call_refuse(
            call, "CLUSTERDOWN this node has not reached its cluster yet: run clockwise health");
    if (!script_check_has_room(checker)) {
        conn_stall(call->conn, CONN_BUSY);
        return CALL_AGAIN;
    }
    if (input.len > 2 * CATALOG_LIBRARY_BYTES)
        return call_error(call, SCRIPT_LOAD_FULL);
    if (kind == SCRIPT_CHECK_PAYLOAD) {
        if (!rdb_string_intact(NULL, input))
            return call_error(call, "ERR DUMP payload version or checksum are wrong");
        input.len -= RDB_FOOTER;
    }
    uint64_t token = catalog_wait_begin_step(call, install_checked);

    pending_of(&call->clients->pending, token)->arg[0] = policy;
    call->conn->scripts.check = SCRIPT_CHECKING;
    script_check_start(checker, kind, input, token);
    return catalog_wait_for_steps(call);
}

/*  UNCHECKED ─sync─► CHECKING ─► VALID: the change is requested, unless the libraries are already there
 *                        └─────► INVALID: the error is replied */
static enum call_result load(struct call *call, enum script_check_kind kind, struct slice input,
                             enum functions_policy policy)
{
    struct conn_scripts *state = &call->conn->scripts;
    bool valid = state->check == SCRIPT_VALID;
    struct slice name = slice_str("");

    if (state->check == SCRIPT_UNCHECKED)
        return start_load(call, kind, input, policy);
    if (state->check == SCRIPT_CHECKING)
        return catalog_wait_for_steps(call);
    state->check = SCRIPT_UNCHECKED;
    if (!valid) {
        buf_free(&state->request);
        return CALL_DONE;
    }
    if (kind == SCRIPT_CHECK_LIBRARY && policy != FUNCTIONS_OVERRIDE)
        (void)script_shebang_take_library(&input, &name, &call->clients->discard);
    if (buf_len(&state->request) > 0)
        return catalog_wait_change(call, &state->request, 0, name);
    /* A restore syncs once, at its end. */
    if (policy == FUNCTIONS_OVERRIDE) {
        resp_ok(call_out(call));
        return CALL_DONE;
    }
    /* An earlier load may still be on its way to the other nodes. */
    return name.len > 0 ? catalog_wait_confirm_with(call, name) : catalog_wait_confirm(call);
}

enum call_result cmd_function_load(struct call *call)
{
    for (uint32_t i = 2; i + 1 < call->argc; i++)
        if (!call_is(call, i, "replace"))
            return call_errorf(call, "ERR Unknown option given: %.*s", call_shown(call->argv[i]),
                               call->argv[i].data);
    return load(call, SCRIPT_CHECK_LIBRARY, call->argv[call->argc - 1],
                call->argc > 3 ? FUNCTIONS_REPLACE : FUNCTIONS_CREATE);
}

enum call_result scripts_restore_library(struct call *call, struct slice code)
{
    return load(call, SCRIPT_CHECK_LIBRARY, code, FUNCTIONS_OVERRIDE);
}

enum call_result cmd_function_restore(struct call *call)
{
    enum functions_policy policy;

    if (call->argc > 4)
        return command_too_many_arguments(call);
    if (call->argc == 3 || call_is(call, 3, "append"))
        policy = FUNCTIONS_APPEND;
    else if (call_is(call, 3, "replace"))
        policy = FUNCTIONS_REPLACE;
    else if (call_is(call, 3, "flush"))
        policy = FUNCTIONS_FLUSH;
    else
        return call_error(
            call,
            "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.");
    return load(call, SCRIPT_CHECK_PAYLOAD, call->argv[2], policy);
}

static enum call_result remove_libraries(struct call *call, enum functions_policy policy,
                                         struct slice name)
{
    struct buf request = {0};

    return catalog_wait_change(call, &request,
                               functions_install_encode(call->conn, policy, name, &request),
                               slice_str(""));
}

enum call_result cmd_function_delete(struct call *call)
{
    if (catalog_wait_prepare_request(call) == CALL_AGAIN)
        return CALL_AGAIN;
    if (!engine_has_ring(call->engine))
        return call_error(call, "ERR Library not found");
    return remove_libraries(call, FUNCTIONS_DELETE, call->argv[2]);
}

enum call_result cmd_function_flush(struct call *call)
{
    if (call->argc > 3)
        return command_too_many_arguments(call);
    if (!scripts_flush_is_valid(call))
        return call_error(call, "ERR FUNCTION FLUSH only supports SYNC|ASYNC option");
    if (catalog_wait_prepare_request(call) == CALL_AGAIN)
        return CALL_AGAIN;
    return remove_libraries(call, FUNCTIONS_FLUSH, slice_str(""));
}

/* Reads. */

static const struct catalog_register *next_library(const struct engine *e, uint64_t *position)
{
    const struct catalog_register *r;

    if (!engine_has_ring(e))
        return NULL;
    do
        r = catalog_register_next(e->scripts.catalog, CATALOG_LIBRARY, position);
    while (r != NULL && r->value.len == 0);
    return r;
}

static int compare_names(const void *a, const void *b)
{
    return slice_compare(((const struct catalog_register *)a)->name,
                         ((const struct catalog_register *)b)->name);
}

struct selection {
    struct catalog_register *libraries; /* the caller frees it */
    size_t count, capacity;
};

/* Sorted by name, so that all nodes give the same reply. Returns an error reply, or NULL. */
static const char *select_libraries(const struct engine *e, struct slice pattern,
                                    struct selection *s)
{
    const struct catalog_register *r;
    size_t total_steps = 0;

    for (uint64_t position = 0; (r = next_library(e, &position)) != NULL;) {
        size_t steps = 0;
        bool matches = pattern.data == NULL || glob_match_counted(pattern, r->name, true, &steps);

        if ((total_steps += steps) > (size_t)4 * GLOB_STEPS)
            return "ERR the pattern takes too long to match: use a simpler one";
        if (!matches)
            continue;
        if (s->count == s->capacity && !ARRAY_GROW(s->libraries, s->capacity, 16))
            return "ERR out of memory";
        s->libraries[s->count++] = *r;
    }
    if (s->count > 0)
        qsort(s->libraries, s->count, sizeof *s->libraries, compare_names);
    return NULL;
}

static void reply_function(const struct catalog_function *f, struct resp_out *out)
{
    resp_map(out, 3);
    resp_text(out, "name");
    resp_bulk(out, f->name);
    resp_text(out, "description");
    if (f->flags & CATALOG_FUNCTION_DESCRIBED)
        resp_bulk(out, f->description);
    else
        resp_null(out);
    resp_text(out, "flags");
    resp_set(out, (size_t)__builtin_popcountll(f->flags % (1u << CATALOG_FUNCTION_FLAGS)));
    for (unsigned bit = 0; bit < CATALOG_FUNCTION_FLAGS; bit++)
        if (f->flags >> bit & 1)
            resp_simple(out, catalog_library_flags[bit]);
}

static void reply_library(const struct catalog_register *r, bool with_code, struct resp_out *out)
{
    struct catalog_library library = catalog_library_of(r->value);

    resp_map(out, with_code ? 4 : 3);
    resp_text(out, "library_name");
    resp_bulk(out, r->name);
    resp_text(out, "engine");
    resp_text(out, "LUA");
    resp_text(out, "functions");
    resp_array(out, catalog_library_count_functions(r->value));
    for (struct catalog_function f; catalog_library_take_function(&library.functions, &f);)
        reply_function(&f, out);
    if (with_code) {
        resp_text(out, "library_code");
        resp_bulk(out, library.code);
    }
}

enum call_result cmd_function_list(struct call *call)
{
    struct selection found = {0};
    struct slice pattern = {0};
    bool with_code = false;

    for (uint32_t i = 2; i < call->argc; i++) {
        if (!with_code && call_is(call, i, "withcode"))
            with_code = true;
        else if (pattern.data != NULL || !call_is(call, i, "libraryname"))
            return call_errorf(call, "ERR Unknown argument %.*s", call_shown(call->argv[i]),
                               call->argv[i].data);
        else if (++i == call->argc)
            return call_error(call, "ERR library name argument was not given");
        else
            pattern = call->argv[i];
    }
    if (scripts_catch_up(call) == CALL_AGAIN)
        return CALL_AGAIN;
    const char *error = select_libraries(call->engine, pattern, &found);

    if (error == NULL) {
        struct resp_out *out = call_out(call);

        resp_array(out, found.count);
        for (size_t i = 0; i < found.count; i++)
            reply_library(&found.libraries[i], with_code, out);
    }
    free(found.libraries);
    return error != NULL ? call_error(call, error) : CALL_DONE;
}

enum call_result cmd_function_dump(struct call *call)
{
    struct selection all = {0};
    struct buf payload = {0};

    if (scripts_catch_up(call) == CALL_AGAIN)
        return CALL_AGAIN;
    bool done = select_libraries(call->engine, slice_of(NULL, 0), &all) == NULL;

    for (size_t i = 0; done && i < all.count; i++)
        done = buf_append(&payload, &(uint8_t){SCRIPT_LOAD_OPCODE}, 1) == 0 &&
               rdb_write_string(&payload, catalog_library_of(all.libraries[i].value).code) == 0;
    if (done && rdb_write_footer(NULL, &payload, RDB_VERSION) == 0)
        resp_bulk(call_out(call), buf_slice(&payload));
    else
        call_error(call, "ERR out of memory");
    free(all.libraries);
    buf_free(&payload);
    return CALL_DONE;
}

/* Compiles a script in an interpreter without libraries, and drops the result. See script_check.h. */
#include "workers/script/script_check.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/mac.h"
#include "ipc/aside.h"
#include "workers/script/script_impl.h"
#include "workers/script/script_load.h"
#include "workers/script/script_shebang.h"

#include <stdatomic.h>

/* One script that compiles slowly must not hold up those of other clients. */
#define THREADS 4

#define PIECE_BYTES 256 /* that the compiler reads between two looks at the clock */

struct compilation {
    struct slice rest;
    uint64_t memory_left;
    _Atomic uint64_t deadline_us;
    bool timed_out;
};

struct job {
    struct clients *clients; /* NULL until `thread` is open */
    struct aside thread;
    uint64_t token;
    enum script_check_kind kind;
    struct buf text, libraries;
    struct compilation compilation;
    struct resp_out error;
    uint8_t sha[MAC_SHA1_BYTES];
};

struct script_checker {
    struct clients *clients;
    struct job jobs[THREADS];
};

static void *allocate(void *arg, void *old, size_t old_size, size_t size)
{
    struct compilation *c = arg;
    void *memory = NULL;

    if (size == 0)
        free(old);
    else if (size > old_size + c->memory_left || (memory = realloc(old, size)) == NULL)
        return NULL;
    c->memory_left += old_size - size;
    return memory;
}

static const char *read_source(lua_State *lua, void *arg, size_t *size)
{
    struct compilation *c = arg;
    const char *piece = (const char *)c->rest.data;

    (void)lua;
    c->timed_out |= clock_mono_us() > c->deadline_us;
    *size = c->timed_out ? 0 : c->rest.len < PIECE_BYTES ? c->rest.len : PIECE_BYTES;
    slice_skip(&c->rest, *size);
    return piece;
}

static bool compile(struct compilation *c, struct resp_out *reply)
{
    if (!script_shebang_take(&c->rest, &(struct script_shebang){0}, reply))
        return false;
    if (c->rest.len > 0 && c->rest.data[0] == LUA_SIGNATURE[0]) {
        resp_errorf(reply, SCRIPT_SYNTAX_ERROR, SCRIPT_IS_BYTECODE);
        return false;
    }
    lua_State *lua = lua_newstate(allocate, c);
    int rc = LUA_ERRMEM;

    if (lua != NULL) {
        lua_gc(lua, LUA_GCSTOP, 0); /* it could free the chunk's name under the parser */
        rc = lua_load(lua, read_source, c, SCRIPT_CHUNK_NAME);
    }
    if (c->timed_out)
        resp_error(reply, SCRIPT_TOO_LONG);
    else if (rc == LUA_ERRMEM)
        resp_error(reply, SCRIPT_TOO_BIG);
    else if (rc != 0)
        resp_errorf(reply, SCRIPT_SYNTAX_ERROR, lua_tostring(lua, -1));
    if (lua != NULL)
        lua_close(lua);
    return rc == 0 && !c->timed_out;
}

bool script_check_short(const struct engine *e, struct slice text, struct resp_out *reply)
{
    ASSERT(text.len <= SCRIPT_CHECK_SHORT);
    return compile(&(struct compilation){text, e->conf.script_memory, UINT64_MAX, false}, reply);
}

/* Long scripts. */

struct script_checker *script_check_open(struct clients *clients)
{
    struct script_checker *checker = calloc(1, sizeof *checker);

    if (checker != NULL)
        checker->clients = clients;
    return checker;
}

void script_check_close(struct script_checker *checker)
{
    for (struct job *j = checker->jobs; j < checker->jobs + THREADS && j->clients != NULL; j++) {
        j->compilation.deadline_us = 0;
        aside_close(&j->thread);
        buf_free(&j->text);
        buf_free(&j->libraries);
        resp_free(&j->error);
    }
    free(checker);
}

static size_t first_idle_job(const struct script_checker *checker)
{
    size_t i = 0;

    while (i < THREADS && checker->jobs[i].thread.busy)
        i++;
    return i;
}

bool script_check_has_room(const struct script_checker *checker)
{
    return first_idle_job(checker) < THREADS;
}

static int run_job(void *arg)
{
    struct job *j = arg;
    const struct script_load load = {j->compilation.memory_left, &j->compilation.deadline_us,
                                     &j->libraries, &j->error};
    struct slice text = buf_slice(&j->text);
    bool valid;

    if (j->kind == SCRIPT_CHECK_SCRIPT) {
        mac_sha1(text, NULL, NULL, j->sha);
        valid = compile(&j->compilation, &j->error);
    } else {
        valid = j->kind == SCRIPT_CHECK_LIBRARY ? script_load_code(&load, text)
                                                : script_load_payload(&load, text);
    }
    return valid ? 0 : j->error.failed ? -ERR_NOMEM : -ERR_INVAL;
}

static void end_job(void *arg, int rc)
{
    struct job *j = arg;
    struct slice object = rc != 0                          ? buf_slice(&j->error.buf)
                          : j->kind == SCRIPT_CHECK_SCRIPT ? slice_of(j->sha, sizeof j->sha)
                                                           : buf_slice(&j->libraries);

    clients_reply(j->clients, j->token, &(struct coord_reply){.status = rc, .object = object});
    buf_free(&j->libraries);
    buf_free(&j->text);
    resp_free(&j->error);
}

void script_check_start(struct script_checker *checker, enum script_check_kind kind,
                        struct slice text, uint64_t token)
{
    ASSERT(script_check_has_room(checker));
    const struct engine_conf *conf = &checker->clients->engine->conf;
    struct job *j = &checker->jobs[first_idle_job(checker)];
    int rc = j->clients == NULL ? aside_open(&j->thread, checker->clients->loop) : 0;

    if (rc != 0) {
        clients_reply(checker->clients, token, &(struct coord_reply){.status = rc});
        return;
    }
    j->clients = checker->clients;
    j->kind = kind;
    j->token = token;
    resp_init(&j->error);
    rc = buf_append(&j->text, text.data, text.len);
    j->compilation =
        (struct compilation){buf_slice(&j->text), conf->script_memory,
                             clock_mono_us() + conf->script_timeout_ms * UINT64_C(1000), false};
    rc = rc != 0 ? rc : aside_run(&j->thread, run_job, end_job, j);
    if (rc != 0)
        end_job(j, rc);
}

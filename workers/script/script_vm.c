/* The interpreter's life: its limits, its cache of compiled scripts, and one run. */
#include "workers/script/script_impl.h"

#include "base/check.h"
#include "base/mac.h"

#include <stdlib.h>

#define HOOK_INSTRUCTIONS 200
#define CACHED_SCRIPTS    1000
/* The instructions between two hooks may read about this many bytes. A hook costs as much as several
 * instructions, so it never runs more often than the minimum allows. */
#define HOOK_BYTES            ((size_t)4 << 20)
#define HOOK_INSTRUCTIONS_MIN 4
/* An interpreter that holds more after a script is collected, and replaced if that does not help. */
#define IDLE_BYTES ((size_t)8 << 20)
#define KEEP_BYTES ((size_t)64 << 10)

struct job {
    const struct script_run *run;
    struct resp_out *reply;
};

static void ask_to_go_on(struct script_vm *vm)
{
    if (vm->env != NULL && !vm->env->go_on(vm->env->arg) && vm->end == SCRIPT_REPLIED)
        vm->end = SCRIPT_STOPPED;
}

static void on_hook(lua_State *lua, lua_Debug *where);

/* One instruction can read a whole string or table without allocating, for example `a < b` or
 * table.remove(t, 1). So the larger the script's largest value, the more often the hook runs. */
static void note_size(struct script_vm *vm, size_t size)
{
    if (size <= HOOK_BYTES / vm->interval || vm->interval == HOOK_INSTRUCTIONS_MIN ||
        vm->end != SCRIPT_REPLIED)
        return;
    size_t interval = HOOK_BYTES / size;

    vm->interval = interval > HOOK_INSTRUCTIONS_MIN ? (uint32_t)interval : HOOK_INSTRUCTIONS_MIN;
    lua_sethook(vm->lua, on_hook, LUA_MASKCOUNT, (int)vm->interval);
}

/* Lua calls this from loops that run no hook, so it also keeps the time limit. */
static void *allocate(void *arg, void *old, size_t old_size, size_t size)
{
    struct script_vm *vm = arg;

    if (++vm->steps % 256 == 0 || size > KEEP_BYTES)
        ask_to_go_on(vm);
    if (size == 0) {
        free(old);
        vm->used -= old_size;
        return NULL;
    }
    if (size > old_size && vm->env != NULL) {
        if (vm->end == SCRIPT_REPLIED && size - old_size + vm->used > vm->env->memory)
            vm->end = SCRIPT_NO_MEMORY;
        if (vm->end != SCRIPT_REPLIED && !vm->must_allocate)
            return NULL;
        if (size > HOOK_BYTES / HOOK_INSTRUCTIONS)
            note_size(vm, size);
    }
    void *memory = realloc(old, size);

    if (memory != NULL)
        vm->used += size - old_size;
    else if (vm->end == SCRIPT_REPLIED)
        vm->end = SCRIPT_NO_MEMORY;
    return memory;
}

static void collect(struct script_vm *vm)
{
    lua_gc(vm->lua, LUA_GCCOLLECT, 0);
    vm->collected = vm->used;
}

/* Lua 5.1 does not collect when an allocation fails, so garbage must not get near the limit. */
static void on_hook(lua_State *lua, lua_Debug *where)
{
    struct script_vm *vm = script_vm_of(lua);
    uint64_t most = vm->env->memory;

    (void)where;
    script_vm_check(lua);
    if (vm->used > most / 2 && vm->used > vm->collected + most / 8)
        collect(vm);
}

/* From now on every instruction fails, so pcall() cannot keep the script alive. */
void script_vm_check(lua_State *lua)
{
    struct script_vm *vm = script_vm_of(lua);

    ask_to_go_on(vm);
    if (vm->end == SCRIPT_REPLIED)
        return;
    lua_sethook(lua, on_hook, LUA_MASKCOUNT, 1);
    lua_pushnil(lua);
    lua_error(lua);
}

int script_vm_no_memory(lua_State *lua)
{
    script_vm_of(lua)->end = SCRIPT_NO_MEMORY;
    script_vm_check(lua);
    return 0;
}

struct script_vm *script_vm_new(void)
{
    struct script_vm *vm = calloc(1, sizeof *vm);

    if (vm != NULL)
        resp_init(&vm->reply);
    return vm;
}

static void close_lua(struct script_vm *vm)
{
    if (vm->lua != NULL)
        lua_close(vm->lua);
    ASSERT(vm->used == 0);
    vm->lua = NULL;
    vm->spoiled = false;
    vm->collected = vm->cached = 0;
}

void script_vm_free(struct script_vm *vm)
{
    close_lua(vm);
    buf_free(&vm->bytes);
    resp_free(&vm->reply);
    free(vm);
}

void script_vm_sha(struct slice body, char sha[SCRIPT_SHA_TEXT + 1])
{
    uint8_t digest[MAC_SHA1_BYTES];

    mac_sha1(body, digest);
    for (size_t i = 0; i < SCRIPT_SHA_TEXT; i++)
        sha[i] = "0123456789abcdef"[digest[i / 2] >> (i % 2 == 0 ? 4 : 0) & 15];
    sha[SCRIPT_SHA_TEXT] = '\0';
}

/* Pushes the compiled script, or nil. */
static void push_cached(lua_State *lua, const char *sha)
{
    lua_rawgeti(lua, LUA_REGISTRYINDEX, script_vm_of(lua)->scripts);
    lua_getfield(lua, -1, sha);
    lua_remove(lua, -2);
}

struct lookup {
    const char *sha;
    bool found;
};

static int look_up(lua_State *lua)
{
    struct lookup *l = lua_touserdata(lua, 1);

    push_cached(lua, l->sha);
    l->found = lua_isfunction(lua, -1);
    return 0;
}

bool script_vm_has(struct script_vm *vm, const char *sha)
{
    struct lookup l = {sha, false};

    if (vm->lua != NULL && lua_cpcall(vm->lua, look_up, &l) != 0)
        close_lua(vm);
    return l.found;
}

static int open_libraries(lua_State *lua)
{
    script_sandbox_open(lua);
    lua_newtable(lua);
    script_vm_of(lua)->scripts = luaL_ref(lua, LUA_REGISTRYINDEX);
    return 0;
}

/* Pushes the function, or writes an error reply and returns false. */
static bool compile(lua_State *lua, const struct job *job)
{
    struct script_vm *vm = script_vm_of(lua);
    struct slice body = job->run->body;
    int rc = LUA_ERRSYNTAX;

    /* Bytecode can break out of the interpreter. The collector can free a chunk's name under the parser. */
    if (body.len > 0 && body.data[0] == LUA_SIGNATURE[0]) {
        lua_pushliteral(lua, "user_script:1: precompiled chunks are not allowed");
    } else {
        lua_gc(lua, LUA_GCSTOP, 0);
        rc = luaL_loadbuffer(lua, (const char *)body.data, body.len, "@user_script");
        lua_gc(lua, LUA_GCRESTART, 0);
    }
    if (rc != 0) {
        script_vm_check(lua);
        resp_errorf(job->reply, "ERR Error compiling script (new function): %.400s",
                    lua_tostring(lua, -1));
        return false;
    }
    lua_rawgeti(lua, LUA_REGISTRYINDEX, vm->sandbox);
    lua_setfenv(lua, -2);
    lua_rawgeti(lua, LUA_REGISTRYINDEX, vm->scripts);
    lua_pushvalue(lua, -2);
    lua_setfield(lua, -2, job->run->sha);
    lua_pop(lua, 1);
    vm->spoiled |= ++vm->cached > CACHED_SCRIPTS;
    return true;
}

static void set_arguments(lua_State *lua, const char *name, const struct slice *argv,
                          uint32_t count)
{
    lua_rawgeti(lua, LUA_REGISTRYINDEX, script_vm_of(lua)->globals);
    lua_createtable(lua, (int)count, 0);
    for (uint32_t i = 0; i < count; i++) {
        script_push_slice(lua, argv[i]);
        lua_rawseti(lua, -2, (int)i + 1);
    }
    lua_setfield(lua, -2, name);
    lua_pop(lua, 1);
}

static int note_error_line(lua_State *lua)
{
    lua_Debug frame;

    for (int level = 1; lua_getstack(lua, level, &frame); level++) {
        if (lua_getinfo(lua, "l", &frame) && frame.currentline > 0) {
            script_vm_of(lua)->error_line = frame.currentline;
            break;
        }
    }
    return 1;
}

static void reply_raised(lua_State *lua, const struct job *job)
{
    if (script_value_field(lua, -1, "err", LUA_TSTRING))
        lua_pushfstring(lua, "%s", lua_tostring(lua, -1));
    else
        lua_pushfstring(lua, "ERR %s",
                        lua_isstring(lua, -1) ? lua_tostring(lua, -1) : "unknown error");
    resp_error(job->reply,
               lua_pushfstring(lua, "%s script: %s, on @user_script:%d.", lua_tostring(lua, -1),
                               job->run->sha, script_vm_of(lua)->error_line));
}

static int run_job(lua_State *lua)
{
    const struct job *job = lua_touserdata(lua, 1);
    const struct script_run *run = job->run;

    lua_pushcfunction(lua, note_error_line);
    push_cached(lua, run->sha);
    if ((lua_isnil(lua, -1) && !compile(lua, job)) || run->compile_only)
        return 0;
    set_arguments(lua, "KEYS", run->argv, run->keys);
    set_arguments(lua, "ARGV", run->argv + run->keys, run->argc - run->keys);
    int rc = lua_pcall(lua, 0, 1, 2);

    script_vm_check(lua);
    if (rc == 0)
        script_value_reply(lua, job->reply);
    else
        reply_raised(lua, job);
    return 0;
}

static int collect_idle(lua_State *lua)
{
    set_arguments(lua, "KEYS", NULL, 0);
    set_arguments(lua, "ARGV", NULL, 0);
    collect(script_vm_of(lua));
    return 0;
}

enum script_end script_vm_run(struct script_vm *vm, const struct script_env *env,
                              const struct script_run *run, struct resp_out *reply)
{
    struct job job = {run, reply};
    int rc = 0;

    vm->end = SCRIPT_REPLIED;
    vm->protocol = 2;
    vm->error_line = 1;
    vm->interval = HOOK_INSTRUCTIONS;
    rand_seed(&vm->rand, env->seed);
    if (vm->lua == NULL) {
        vm->lua = lua_newstate(allocate, vm);
        rc = vm->lua != NULL ? lua_cpcall(vm->lua, open_libraries, NULL) : LUA_ERRMEM;
    }
    vm->env = env;
    if (rc == 0) {
        lua_sethook(vm->lua, on_hook, LUA_MASKCOUNT, HOOK_INSTRUCTIONS);
        note_size(vm, run->body.len); /* its constants may be cached */
        rc = lua_cpcall(vm->lua, run_job, &job);
    }
    enum script_end end = rc != 0 && vm->end == SCRIPT_REPLIED ? SCRIPT_NO_MEMORY : vm->end;

    if (end == SCRIPT_REPLIED && !vm->spoiled && vm->used > IDLE_BYTES)
        vm->spoiled = lua_cpcall(vm->lua, collect_idle, NULL) != 0 || vm->used > IDLE_BYTES;
    if (end != SCRIPT_REPLIED || vm->spoiled)
        close_lua(vm);
    vm->env = NULL;
    buf_clear(&vm->bytes);
    buf_shrink(&vm->bytes, KEEP_BYTES);
    resp_clear(&vm->reply);
    buf_shrink(&vm->reply.buf, KEEP_BYTES);
    vm->reply.failed = false;
    return end;
}

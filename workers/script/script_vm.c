/* The interpreter's life: its limits, its cache of compiled scripts, and one run.
 *
 * One Lua instruction or library call cannot be interrupted, and its time grows with its values. So a script
 * runs on the event loop only while its values and its heap are small. It moves to the background thread
 * before an allocation makes them large, and also when it computes for a whole time slice without a command.
 * It returns to the loop for each command. */
#include "workers/script/script_impl.h"

#include "base/check.h"
#include "base/mac.h"
#include "base/number.h"
#include "workers/script/script_string.h"

#include <stdio.h>
#include <stdlib.h>

#define CACHED_SCRIPTS    1000
#define HOOK_INSTRUCTIONS 200
/* The instructions between two hooks may read about this many bytes. On the background thread, that only
 * bounds how long a stopped script goes on. */
#define LOOP_HOOK_BYTES   ((size_t)512 << 10)
#define THREAD_HOOK_BYTES ((size_t)128 << 20)
/* Shorter strings do not make the hook run more often. */
#define LONG_STRING_BYTES (LOOP_HOOK_BYTES / HOOK_INSTRUCTIONS)
/* At these sizes the slowest operation takes a few milliseconds: a comparison of zero bytes, a traversal, and
 * the collector's atomic phase. */
#define LARGE_STRING_BYTES ((size_t)128 << 10)
#define LARGE_TABLE_BYTES  ((size_t)2 << 20)
#define LARGE_HEAP_BYTES   ((size_t)16 << 20)

/* Two thread switches cost as much as 30 short commands. After so many, such a script stays on the loop between its
 * commands, where one step may then take tens of milliseconds. */
#define SWITCHES_MAX 10000
/* An interpreter that holds more after a script is collected, and replaced if that does not help. */
#define IDLE_BYTES   ((size_t)4 << 20)
#define KEEP_BYTES   ((size_t)64 << 10)
#define COPY_BYTES   ((size_t)64 << 10) /* of the input, between two checks of the time */
#define SOURCE_BYTES 256                /* that the compiler reads between two checks */
/* With `shares_memory`, a script takes this much without asking. */
#define SMALL_SCRIPT_BYTES ((size_t)256 << 10)

/* Long strings. Lua keeps one copy of equal strings, so a script can get the garbage of an earlier one without
 * allocating it. Tables have a higher limit, because scripts that run a command for each element are common. */

/* Lua does not tell the allocator what a block is for. A table that imitates a string only skews the counts. */
static void count_string(struct script_vm *vm, const void *block, size_t size, bool live)
{
    const struct script_string *header = block;

    if (size <= LONG_STRING_BYTES || sizeof *header + header->len + 1 != size)
        return;
    unsigned order = 63 - (unsigned)__builtin_clzll(size);

    if (live)
        vm->strings[order]++;
    else if (vm->strings[order] > 0)
        vm->strings[order]--;
    vm->string_orders &= ~((size_t)1 << order);
    vm->string_orders |= (size_t)(vm->strings[order] > 0) << order;
}

/* Lua fills in a new block before it allocates again or runs an instruction. */
static void count_new_block(struct script_vm *vm)
{
    count_string(vm, vm->new_block, vm->new_block_size, true);
    vm->new_block_size = 0;
}

static bool has_large_values(struct script_vm *vm)
{
    count_new_block(vm);
    return vm->string_orders >= LARGE_STRING_BYTES || vm->large_blocks > 0;
}

/* Time. */

static void on_hook(lua_State *lua, lua_Debug *where);

/* Lua 5.1 does not collect when an allocation fails, so garbage must not get near the limit. */
static bool must_collect(const struct script_vm *vm)
{
    return vm->used > vm->env.memory / 2 && vm->used > vm->collected + vm->env.memory / 8;
}

/* One instruction can read a whole string or table without allocating, for example `a < b`. So the larger
 * the script's largest value, the more often the hook runs. Once the script must end, every instruction
 * fails, so pcall() cannot keep it alive. */
static void set_hook(struct script_vm *vm)
{
    size_t bytes =
        vm->task == NULL || script_task_on_thread(vm->task) ? THREAD_HOOK_BYTES : LOOP_HOOK_BYTES;
    uint32_t interval = HOOK_INSTRUCTIONS;

    if (vm->end != SCRIPT_REPLIED || must_collect(vm) || vm->largest > bytes)
        interval = 1;
    else if (vm->largest > bytes / HOOK_INSTRUCTIONS)
        interval = (uint32_t)(bytes / vm->largest);
    if (interval != vm->interval)
        lua_sethook(vm->lua, on_hook, LUA_MASKCOUNT, (int)interval);
    vm->interval = interval;
}

void script_vm_leave_loop(struct script_vm *vm)
{
    if (vm->task != NULL)
        script_task_move_to_thread(vm->task);
}

void script_vm_enter_loop(lua_State *lua)
{
    struct script_vm *vm = script_vm_of(lua);

    vm->switches += script_task_on_thread(vm->task);
    if (!script_task_move_to_loop(vm->task) || vm->end != SCRIPT_REPLIED)
        script_vm_check(lua);
    ASSERT(!script_task_on_thread(vm->task));
    vm->called = true;
}

bool script_vm_stays_on_loop(const struct script_vm *vm)
{
    return !script_vm_is_away(vm) && vm->switches > SWITCHES_MAX;
}

static void yield_to_loop(struct script_vm *vm)
{
    bool large =
        (has_large_values(vm) || vm->used > LARGE_HEAP_BYTES) && vm->switches <= SWITCHES_MAX;

    if (!large && !vm->env.must_pause(vm->env.arg))
        return;
    if (large || !vm->called)
        script_task_move_to_thread(vm->task);
    else
        script_task_pause(vm->task);
    vm->called = false;
}

/* The host sees the new allowance during the pause, and stops the script if its budget has no room. */
static void request_memory(struct script_vm *vm, size_t more)
{
    size_t bytes =
        vm->used + vm->input.capacity + vm->bytes.capacity + resp_len(&vm->output) + more;

    if (vm->end != SCRIPT_REPLIED || bytes <= vm->used_before + SMALL_SCRIPT_BYTES + vm->allowance)
        return;
    bool was_on_thread = script_task_on_thread(vm->task);

    if (!script_task_move_to_loop(vm->task)) {
        vm->end = SCRIPT_STOPPED;
        return;
    }
    vm->allowance = (bytes - vm->used_before) / 2 * 3;
    if (!vm->env.pause(vm->env.arg))
        vm->end = SCRIPT_STOPPED;
    if (was_on_thread)
        script_task_move_to_thread(vm->task);
}

static void keep_time(struct script_vm *vm)
{
    if (vm->env.shares_memory)
        request_memory(vm, 0);
    vm->steps = 0;
    if (vm->task != NULL && !script_task_on_thread(vm->task))
        yield_to_loop(vm);
    if (vm->end == SCRIPT_REPLIED &&
        (vm->task != NULL ? script_task_is_detached(vm->task) : vm->env.must_pause(vm->env.arg)))
        vm->end = SCRIPT_STOPPED;
    set_hook(vm);
}

void script_vm_check(lua_State *lua)
{
    struct script_vm *vm = script_vm_of(lua);

    keep_time(vm);
    if (vm->end == SCRIPT_REPLIED)
        return;
    lua_pushnil(lua);
    lua_error(lua);
}

/* Memory. */

/* Lua allocates in loops that run no hook, so this also keeps the time. */
static bool may_allocate(struct script_vm *vm, size_t old_size, size_t size)
{
    if (size > old_size && vm->end == SCRIPT_REPLIED && size - old_size + vm->used > vm->env.memory)
        vm->end = SCRIPT_NO_MEMORY;
    if (vm->env.shares_memory && size > old_size)
        request_memory(vm, size - old_size);
    if (size > vm->largest)
        vm->largest = size;
    if (size > LARGE_STRING_BYTES)
        script_vm_leave_loop(vm);
    vm->steps += 1 + size / SCRIPT_STEP_BYTES;
    if (vm->steps >= SCRIPT_STEPS || vm->end != SCRIPT_REPLIED)
        keep_time(vm);
    return size <= old_size || vm->end == SCRIPT_REPLIED || vm->must_allocate;
}

static void *allocate(void *arg, void *old, size_t old_size, size_t size)
{
    struct script_vm *vm = arg;
    void *memory = NULL;

    count_new_block(vm);
    if (vm->running && !may_allocate(vm, old_size, size))
        return NULL;
    if (size == 0) {
        count_string(vm, old, old_size, false);
        free(old);
    } else if ((memory = realloc(old, size)) == NULL) {
        if (vm->running && vm->end == SCRIPT_REPLIED)
            vm->end = SCRIPT_NO_MEMORY;
        return NULL;
    }
    vm->used += size - old_size;
    vm->large_blocks += size > LARGE_TABLE_BYTES;
    vm->large_blocks -= old_size > LARGE_TABLE_BYTES;
    if (old == NULL && size > LONG_STRING_BYTES) {
        vm->new_block = memset(memory, 0, sizeof(struct script_string));
        vm->new_block_size = size;
    }
    if (vm->running && vm->steps == 0)
        set_hook(vm);
    return memory;
}

static void collect(struct script_vm *vm)
{
    lua_gc(vm->lua, LUA_GCCOLLECT, 0);
    vm->collected = vm->used;
}

static void on_hook(lua_State *lua, lua_Debug *where)
{
    struct script_vm *vm = script_vm_of(lua);

    (void)where;
    script_vm_check(lua);
    if (!must_collect(vm))
        return;
    if (vm->used > SCRIPT_LARGE_BYTES)
        script_vm_leave_loop(vm);
    collect(vm);
}

int script_vm_no_memory(lua_State *lua)
{
    script_vm_of(lua)->end = SCRIPT_NO_MEMORY;
    script_vm_check(lua);
    return 0;
}

int script_vm_refuse(lua_State *lua, const char *reason)
{
    struct script_vm *vm = script_vm_of(lua);

    script_vm_check(lua);
    snprintf(vm->refusal, sizeof vm->refusal, "ERR %s; nothing was changed", reason);
    vm->end = SCRIPT_REFUSED;
    script_vm_check(lua);
    return 0;
}

const char *script_vm_refusal(const struct script_vm *vm)
{
    return vm->refusal;
}

static void close_lua(struct script_vm *vm)
{
    if (vm->lua != NULL)
        lua_close(vm->lua);
    ASSERT(vm->used == 0 && vm->large_blocks == 0);
    memset(vm->strings, 0, sizeof vm->strings);
    vm->string_orders = 0;
    vm->lua = NULL;
    vm->libraries = (struct script_libraries){0};
    vm->spoiled = false;
    vm->collected = vm->cached = 0;
}

/* Compiled scripts. */

void script_vm_sha(struct slice body, void (*step)(void *arg), void *arg,
                   char sha[SCRIPT_SHA_TEXT + 1])
{
    uint8_t digest[MAC_SHA1_BYTES];

    mac_sha1(body, step, arg, digest);
    number_format_hex(slice_of(digest, sizeof digest), sha);
}

/* Pushes the compiled script, or nil. */
static void push_cached(lua_State *lua, const char *sha)
{
    lua_rawgeti(lua, LUA_REGISTRYINDEX, script_vm_of(lua)->scripts);
    lua_getfield(lua, -1, sha);
    lua_remove(lua, -2);
}

struct lookup {
    const struct script_run *run;
    bool found;
};

static int look_up(lua_State *lua)
{
    struct lookup *l = lua_touserdata(lua, 1);

    if (l->run->library.len > 0)
        script_library_push_cached(lua, l->run);
    else
        push_cached(lua, l->run->name);
    l->found = !lua_isnil(lua, -1);
    return 0;
}

bool script_vm_has(struct script_vm *vm, const struct script_run *run)
{
    struct lookup l = {run, false};

    ASSERT(script_task_is_finished(vm->task));
    if (vm->lua != NULL && lua_cpcall(vm->lua, look_up, &l) != 0)
        close_lua(vm);
    return l.found;
}

static int open_libraries(lua_State *lua)
{
    script_string_check_layout(lua);
    script_sandbox_open(lua);
    lua_newtable(lua);
    script_vm_of(lua)->scripts = luaL_ref(lua, LUA_REGISTRYINDEX);
    lua_newtable(lua);
    script_vm_of(lua)->libraries.cache = luaL_ref(lua, LUA_REGISTRYINDEX);
    return 0;
}

/* The compiler can take quadratic time without allocating, so it gets its text in pieces. */
static const char *read_source(lua_State *lua, void *arg, size_t *size)
{
    struct slice *rest = arg;
    const char *piece = (const char *)rest->data;

    script_vm_check(lua);
    *size = rest->len < SOURCE_BYTES ? rest->len : SOURCE_BYTES;
    *rest = slice_of(rest->data + *size, rest->len - *size);
    return piece;
}

bool script_vm_compile(lua_State *lua, const char *chunk_name)
{
    struct slice body = script_vm_of(lua)->run.body;
    int rc = LUA_ERRSYNTAX;

    ASSERT(body.data != NULL);
    /* Bytecode can break out of the interpreter. The collector can free a chunk's name under the parser. */
    if (body.len > 0 && body.data[0] == LUA_SIGNATURE[0]) {
        lua_pushliteral(lua, SCRIPT_IS_BYTECODE);
    } else {
        lua_gc(lua, LUA_GCSTOP, 0);
        rc = lua_load(lua, read_source, &body, chunk_name);
        lua_gc(lua, LUA_GCRESTART, 0);
    }
    if (rc != 0)
        script_vm_check(lua);
    return rc == 0;
}

/* Pushes the function, or writes an error reply and returns false. */
static bool push_script(lua_State *lua)
{
    struct script_vm *vm = script_vm_of(lua);

    push_cached(lua, vm->run.name);
    if (!lua_isnil(lua, -1))
        return true;
    if (!script_vm_compile(lua, SCRIPT_CHUNK_NAME)) {
        resp_errorf(&vm->output, SCRIPT_SYNTAX_ERROR, lua_tostring(lua, -1));
        return false;
    }
    lua_rawgeti(lua, LUA_REGISTRYINDEX, vm->sandbox);
    lua_setfenv(lua, -2);
    lua_rawgeti(lua, LUA_REGISTRYINDEX, vm->scripts);
    lua_pushvalue(lua, -2);
    lua_setfield(lua, -2, vm->run.name);
    lua_pop(lua, 1);
    vm->spoiled |= ++vm->cached > CACHED_SCRIPTS;
    return true;
}

/* One run. These functions run in the task. */

static void push_arguments(lua_State *lua, const struct slice *argv, uint32_t count)
{
    lua_createtable(lua, (int)count, 0);
    for (uint32_t i = 0; i < count; i++) {
        script_vm_step_bytes(lua, script_vm_of(lua), argv[i].len);
        script_push_slice(lua, argv[i]);
        lua_rawseti(lua, -2, (int)i + 1);
    }
}

/* Pops two values. */
static void set_arguments(lua_State *lua)
{
    lua_setglobal(lua, "ARGV");
    lua_setglobal(lua, "KEYS");
}

static void clear_arguments(lua_State *lua)
{
    lua_pushnil(lua);
    lua_pushnil(lua);
    set_arguments(lua);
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

static void reply_raised(lua_State *lua)
{
    struct script_vm *vm = script_vm_of(lua);

    if (script_value_field(lua, -1, "err", LUA_TSTRING))
        lua_pushfstring(lua, "%s", lua_tostring(lua, -1));
    else
        lua_pushfstring(lua, "ERR %s",
                        lua_isstring(lua, -1) ? lua_tostring(lua, -1) : "unknown error");
    resp_error(
        &vm->output,
        lua_pushfstring(lua, "%s script: %s, on %s:%d.", lua_tostring(lua, -1), vm->run.name,
                        vm->run.library.len > 0 ? SCRIPT_LIBRARY_CHUNK_NAME : SCRIPT_CHUNK_NAME,
                        vm->error_line));
    if (vm->unsupported == NULL || strstr(lua_tostring(lua, -1), vm->unsupported) == NULL)
        return;
    snprintf(vm->refusal, sizeof vm->refusal, "%s", lua_tostring(lua, -1));
    vm->end = SCRIPT_REFUSED;
}

static int run_job(lua_State *lua)
{
    struct script_vm *vm = script_vm_of(lua);
    const struct script_run *run = &vm->run;
    bool is_function = run->library.len > 0;

    lua_pushcfunction(lua, note_error_line);
    if (!(is_function ? script_library_push_function(lua) : push_script(lua)))
        return 0;
    push_arguments(lua, run->argv, run->keys);
    push_arguments(lua, run->argv + run->keys, run->argc - run->keys);
    /* A function must not see the arguments of another client's script. */
    if (is_function)
        clear_arguments(lua);
    else
        set_arguments(lua);
    int rc = lua_pcall(lua, is_function ? 2 : 0, 1, 2);

    script_vm_check(lua);
    if (rc == 0)
        script_value_reply(lua, &vm->output);
    else
        reply_raised(lua);
    return 0;
}

static int collect_idle(lua_State *lua)
{
    clear_arguments(lua);
    collect(script_vm_of(lua));
    return 0;
}

static void execute(struct script_vm *vm, lua_CFunction job)
{
    int rc = 0;

    vm->end = SCRIPT_REPLIED;
    vm->unsupported = NULL;
    vm->protocol = 2;
    vm->error_line = 1;
    vm->interval = 0;
    vm->largest = vm->string_orders; /* about the size of the longest string */
    vm->called = true;
    rand_seed(&vm->rand, vm->env.seed);
    if (vm->lua == NULL) {
        vm->lua = lua_newstate(allocate, vm);
        rc = vm->lua != NULL ? lua_cpcall(vm->lua, open_libraries, NULL) : LUA_ERRMEM;
    }
    if (rc == 0) {
        set_hook(vm);
        vm->running = true;
        rc = lua_cpcall(vm->lua, job, NULL);
        vm->running = false;
    }
    if (rc != 0 && vm->end == SCRIPT_REPLIED)
        vm->end = SCRIPT_NO_MEMORY;
    vm->spoiled |= vm->end != SCRIPT_REPLIED;
}

static int load_library(lua_State *lua)
{
    (void)script_library_load(lua); /* the output has the error */
    return 0;
}

enum script_end script_vm_list_functions(const struct script_env *env, struct slice body,
                                         struct buf *functions, struct resp_out *error)
{
    struct script_vm vm = {.env = *env, .run.body = body, .libraries.listing = functions};

    resp_init(&vm.output);
    execute(&vm, load_library);
    if (vm.end == SCRIPT_REPLIED)
        resp_move(error, &vm.output);
    close_lua(&vm);
    buf_free(&vm.bytes);
    resp_free(&vm.output);
    return vm.end;
}

/* Without this allowance, a large library would be compiled for each call. */
static void measure_libraries(struct script_vm *vm)
{
    struct script_libraries *l = &vm->libraries;

    count_new_block(vm);
    vm->spoiled |= vm->used > vm->env.memory / 4;
    l->bytes = vm->used;
    l->string_orders = vm->string_orders;
    l->large_blocks = vm->large_blocks;
    l->unmeasured = false;
}

static bool too_large_to_keep(struct script_vm *vm)
{
    const struct script_libraries *l = &vm->libraries;

    count_new_block(vm);
    return (vm->string_orders & ~l->string_orders) >= LARGE_STRING_BYTES ||
           vm->large_blocks > l->large_blocks || vm->used > IDLE_BYTES + 2 * l->bytes ||
           (vm->env.shares_memory && vm->used > 2 * vm->collected + SMALL_SCRIPT_BYTES);
}

static void reset_buffer(struct buf *b)
{
    buf_clear(b);
    buf_shrink(b, KEEP_BYTES);
}

static void reset_reply(struct resp_out *reply)
{
    resp_clear(reply);
    buf_shrink(&reply->buf, KEEP_BYTES);
    reply->failed = false;
}

static bool cleanup_is_long(struct script_vm *vm)
{
    size_t buffers =
        vm->input.capacity + vm->bytes.capacity + resp_len(&vm->reply) + resp_len(&vm->output);

    return too_large_to_keep(vm) || buffers + (vm->spoiled ? vm->used : 0) > SCRIPT_LARGE_BYTES;
}

static void run_task(void *arg)
{
    struct script_vm *vm = arg;

    execute(vm, run_job);
    vm->ended = true;
    /* The loop takes the result and detaches the task, so the client does not wait for the cleanup. */
    if (cleanup_is_long(vm)) {
        script_task_pause(vm->task);
        reset_reply(&vm->output);
    }
    if (!vm->spoiled && too_large_to_keep(vm)) {
        vm->spoiled = lua_cpcall(vm->lua, collect_idle, NULL) != 0;
        if (vm->libraries.unmeasured)
            measure_libraries(vm);
        vm->spoiled |= too_large_to_keep(vm);
    }
    if (vm->spoiled)
        close_lua(vm);
    reset_buffer(&vm->input);
    reset_buffer(&vm->bytes);
    reset_reply(&vm->reply);
}

/* The event loop's side. */

struct script_vm *script_vm_new(int wake_fd)
{
    struct script_vm *vm = calloc(1, sizeof *vm);

    if (vm == NULL || (vm->task = script_task_new(run_task, vm, wake_fd)) == NULL) {
        free(vm);
        return NULL;
    }
    resp_init(&vm->reply);
    resp_init(&vm->output);
    return vm;
}

void script_vm_free(struct script_vm *vm)
{
    script_task_free(vm->task);
    close_lua(vm);
    buf_free(&vm->input);
    buf_free(&vm->bytes);
    resp_free(&vm->reply);
    resp_free(&vm->output);
    free(vm);
}

bool script_vm_is_away(const struct script_vm *vm)
{
    return script_task_is_away(vm->task);
}

size_t script_vm_allowance(const struct script_vm *vm)
{
    return vm->in_run ? vm->allowance : 0;
}

void script_vm_discard(struct script_vm *vm)
{
    vm->discarded = true;
    vm->spoiled |= vm->run.library.len > 0;
}

/* Append to vm->input, which has room. False if the script was stopped meanwhile. */
static bool copy_slice(struct script_vm *vm, struct slice from, struct slice *copy)
{
    *copy = slice_of(buf_head(&vm->input) + buf_len(&vm->input), from.len);
    for (size_t at = 0, len; at < from.len; at += len) {
        len = from.len - at < COPY_BYTES ? from.len - at : COPY_BYTES;
        memcpy(buf_head(&vm->input) + buf_len(&vm->input), from.data + at, len);
        buf_filled(&vm->input, len);
        vm->steps += 1 + len / SCRIPT_STEP_BYTES;
        if (vm->steps < SCRIPT_STEPS)
            continue;
        vm->steps = 0;
        if (vm->env.must_pause(vm->env.arg) && !vm->env.pause(vm->env.arg))
            return false;
    }
    return true;
}

static enum script_end copy_run(struct script_vm *vm, const struct script_run *run)
{
    struct slice name = slice_of(run->name, strlen(run->name) + 1);
    size_t table = run->argc * sizeof *run->argv;
    size_t bytes =
        table + name.len + run->library.len + (run->body.data != NULL ? run->body.len : 0);

    for (uint32_t i = 0; i < run->argc; i++)
        bytes += run->argv[i].len;
    struct slice *argv = (void *)buf_reserve(&vm->input, bytes);

    if (argv == NULL)
        return SCRIPT_NO_MEMORY;
    buf_filled(&vm->input, table);
    vm->run = *run;
    bool copied = copy_slice(vm, name, &name) && copy_slice(vm, run->library, &vm->run.library) &&
                  (run->body.data == NULL || copy_slice(vm, run->body, &vm->run.body));

    for (uint32_t i = 0; copied && i < run->argc; i++)
        copied = copy_slice(vm, run->argv[i], &argv[i]);
    vm->run.name = (const char *)name.data;
    vm->run.argv = argv;
    if (!copied)
        reset_buffer(&vm->input);
    return copied ? SCRIPT_REPLIED : SCRIPT_STOPPED;
}

static bool has_ended(const struct script_vm *vm)
{
    return !script_task_is_away(vm->task) && vm->ended;
}

/* False if the script was stopped. */
static bool drive_task(struct script_vm *vm)
{
    vm->ended = false;
    for (;;) {
        /* The thread can hand the task back at any moment, so `ended` is read after the owner. */
        if (!script_task_is_away(vm->task) && !vm->ended)
            script_task_enter(vm->task);
        if (has_ended(vm))
            break;
        /* On a shared CPU, the thread often preempts the loop and is already back with a command. */
        if ((script_task_is_away(vm->task) || vm->env.must_pause(vm->env.arg)) &&
            !vm->env.pause(vm->env.arg))
            return false;
    }
    return true;
}

enum script_end script_vm_run(struct script_vm *vm, const struct script_env *env,
                              const struct script_run *run, struct resp_out *reply)
{
    ASSERT(script_task_is_finished(vm->task));
    vm->env = *env;
    vm->switches = 0;
    vm->discarded = false;
    vm->used_before = vm->used;
    vm->allowance = 0;
    enum script_end end = copy_run(vm, run);

    if (end != SCRIPT_REPLIED)
        return end;
    reset_reply(&vm->output);
    vm->output.protocol = reply->protocol;
    vm->in_run = true;
    end = drive_task(vm) ? vm->end : SCRIPT_STOPPED;
    vm->in_run = false;
    if (end == SCRIPT_REPLIED)
        resp_move(reply, &vm->output);
    script_task_detach(vm->task);
    return end;
}

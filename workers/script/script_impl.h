/* The inside of the interpreter, shared by the files of this folder that include Lua. A Lua error is a
 * longjmp, so these files keep their memory in Lua values or in the buffers of struct script_vm. */
#ifndef CLOCKWISE_WORKERS_SCRIPT_SCRIPT_IMPL_H
#define CLOCKWISE_WORKERS_SCRIPT_SCRIPT_IMPL_H

#include "base/log.h"
#include "base/rand.h"
#include "workers/script/script_task.h"
#include "workers/script/script_vm.h"

#include <lauxlib.h>
#include <lua.h>

/* The most bytes that cjson, cmsgpack or struct encode or decode at once. */
#define SCRIPT_CODEC_BYTES ((size_t)16 << 20)
#define SCRIPT_CODEC_LIMIT "cjson, cmsgpack and struct cannot handle more than 16 MiB in one call"

/* The time is checked after this many steps. Handling SCRIPT_STEP_BYTES counts as one step. */
#define SCRIPT_STEPS      256
#define SCRIPT_STEP_BYTES 32

/* More bytes than this are never copied, collected or freed in one go on the event loop. */
#define SCRIPT_LARGE_BYTES ((size_t)1 << 20)

struct script_libraries {
    int cache;   /* a reference in the registry: tables of functions, by library */
    int loading; /* likewise the functions of the library that is loading, or 0 */
    uint64_t generation;
    const char *error;   /* of that library */
    struct buf *listing; /* for script_vm_list_functions() */

    /* What the idle interpreter held after its last load. It may keep that. */
    bool unmeasured;
    size_t bytes, string_orders;
    uint32_t large_blocks;
};

struct script_vm {
    struct script_task *task; /* NULL in script_vm_list_functions() */
    lua_State *lua;           /* NULL until the next script needs it */

    /* The current script. It may outlive its request, so it works on copies. */
    struct script_env env;
    struct script_run run;
    struct buf input; /* what `run` points to */
    struct resp_out output;
    bool in_run;       /* script_vm_run() waits for it; only the event loop uses this */
    bool running;      /* the limits apply */
    bool ended;        /* `end` and `output` are final */
    bool discarded;    /* see script_vm_discard() */
    bool called;       /* it has run a command in this time slice */
    uint32_t switches; /* how often it has left the thread for a command */
    enum script_end end;
    const char *unsupported; /* part of the last error that Redis might not raise, or NULL */
    char refusal[512];

    size_t used, collected; /* bytes now, and after the last full collection */
    size_t used_before;     /* the current script */
    size_t allowance;       /* beyond that; it changes only on the event loop */
    size_t largest;         /* allocation of this script */
    uint32_t large_blocks;  /* live allocations that keep the script off the loop */
    uint32_t strings[64];   /* live long strings, by the highest bit of their size */
    size_t string_orders;   /* those bits */
    void *new_block; /* the last allocation, which may be such a string unless its size is 0 */
    size_t new_block_size;
    bool must_allocate; /* a library would leak memory of its own on an error */
    bool spoiled;       /* the interpreter must not run another script */
    size_t steps, long_steps;
    uint32_t interval;             /* instructions or long steps between two checks of the time */
    uint32_t cached;               /* compiled scripts */
    int globals, sandbox, scripts; /* references in the registry */
    struct script_libraries libraries;
    int error_line;
    struct log_limit log_limit; /* of redis.log() */

    uint8_t protocol; /* redis.setresp() */
    struct rand rand;
    struct buf bytes;      /* scratch of one library call */
    struct resp_out reply; /* of one command */
};

static inline struct script_vm *script_vm_of(lua_State *lua)
{
    void *vm;

    lua_getallocf(lua, &vm);
    return vm;
}

/* Pause or move to the background thread if that is due. Raise an error if the script must end. */
void script_vm_check(lua_State *lua);

/* Call this before long work that takes no steps. The script stays on the background thread until its next
 * command. */
void script_vm_leave_loop(struct script_vm *vm);

/* Call this before vm->env.call or vm->env.allows, and script_vm_check() afterwards. It raises an error if
 * the script must end. */
void script_vm_enter_loop(lua_State *lua);

/* Call this before copying or scanning bytes outside Lua's memory. */
static inline void script_vm_step_bytes(lua_State *lua, struct script_vm *vm, size_t bytes)
{
    vm->steps += 1 + bytes / SCRIPT_STEP_BYTES;
    if (vm->steps >= SCRIPT_STEPS)
        script_vm_check(lua);
}

/* Call this in every iteration of a loop that a script can make long. */
static inline void script_vm_step(lua_State *lua, struct script_vm *vm)
{
    script_vm_step_bytes(lua, vm, 0);
}

/* The same for a loop in which one iteration can read a whole string or table. */
static inline void script_vm_long_step(lua_State *lua, struct script_vm *vm)
{
    if (++vm->long_steps >= vm->interval) {
        vm->long_steps = 0;
        script_vm_check(lua);
    }
}

/* End the script because of its memory. */
int script_vm_no_memory(lua_State *lua);

/* End the script with SCRIPT_REFUSED. */
int script_vm_refuse(lua_State *lua, const char *reason);

static inline struct slice script_to_slice(lua_State *lua, int at)
{
    size_t len = 0;
    const char *text = lua_tolstring(lua, at, &len);

    return slice_of(text, len);
}

static inline struct slice script_check_slice(lua_State *lua, int at)
{
    size_t len;
    const char *text = luaL_checklstring(lua, at, &len);

    return slice_of(text, len);
}

static inline void script_push_slice(lua_State *lua, struct slice s)
{
    lua_pushlstring(lua, s.len > 0 ? (const char *)s.data : "", s.len);
}

/* Truncate toward zero, as Redis does on x86-64. */
static inline int64_t script_to_int64(lua_Number n)
{
    return n >= -0x1p63 && n < 0x1p63 ? (int64_t)n : INT64_MIN;
}

/* Open the libraries, and set vm->globals and vm->sandbox. */
void script_sandbox_open(lua_State *lua);

/* Replace the table on top by a read-only view, in which a missing field is an error. */
void script_sandbox_seal(lua_State *lua);

/* Compile vm->run.body. Push the chunk, or push the message and return false. */
bool script_vm_compile(lua_State *lua, const char *chunk_name);

/* Push the table of a compiled library's functions, or nil. */
void script_library_push_cached(lua_State *lua, const struct script_run *run);
/* Run vm->run.body, and push such a table. False after an error reply, as with the next. */
bool script_library_load(lua_State *lua);
/* Push the function that vm->run names. This loads and caches its library if needed. */
bool script_library_push_function(lua_State *lua);

/* Each of these adds its functions to the table on top of the stack. */
void script_pattern_open(lua_State *lua);
void script_redis_open(lua_State *lua);
void script_msgpack_open(lua_State *lua);
void script_struct_open(lua_State *lua);

/* Push the cjson library. */
void script_json_open(lua_State *lua);

/* script_value.c: push the first reply of *rest, which is valid RESP, and advance *rest. */
void script_value_push(lua_State *lua, struct slice *rest);
/* Pop a value and write it as one reply. */
void script_value_reply(lua_State *lua, struct resp_out *reply);
/* Push a table with one string field. */
void script_value_push_field(lua_State *lua, const char *field, struct slice text);
/* If the value at this index is a table whose raw field has this type, push the field. */
bool script_value_field(lua_State *lua, int at, const char *field, int type);

#endif

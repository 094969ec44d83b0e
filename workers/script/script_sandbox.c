/* What a script can reach. Lua's libraries are opened, what could escape or share state is removed, and
 * what could run unchecked is wrapped. A script sees each library, and its globals, through an empty
 * table that refuses changes. */
#include "workers/script/script_impl.h"

#include "base/clock.h"

#include <lua-bitop.h>
#include <lualib.h>
#include <math.h>

#define READ_ONLY "__readonly"

static int refuse_change(lua_State *lua)
{
    return luaL_error(lua, "Attempt to modify a readonly table");
}

/* An __index that notes the names which only Redis has. Lua's errors quote them. */
static int note_missing(lua_State *lua)
{
    static const char *const in_redis[] = {"'coroutine'", "'dump'",   "'foreachi'",
                                           "'getfenv'",   "'load'",   "'loadstring'",
                                           "'new'",       "'setfenv'"};
    const char *name =
        lua_pushfstring(lua, "'%s'", lua_isstring(lua, 2) ? lua_tostring(lua, 2) : "?");

    for (size_t i = 0; i < sizeof in_redis / sizeof *in_redis; i++)
        if (strcmp(name, in_redis[i]) == 0)
            script_vm_of(lua)->unsupported = in_redis[i];
    return 0;
}

static int refuse_global(lua_State *lua)
{
    note_missing(lua);
    return luaL_error(lua, "Script attempted to access nonexistent global variable %s",
                      lua_tostring(lua, -1));
}

/* Replace the table on top by its read-only view. `shown` is the index of what getmetatable() returns. */
static void protect(lua_State *lua, int shown)
{
    lua_newtable(lua);
    lua_createtable(lua, 0, 4);
    lua_pushvalue(lua, -3);
    lua_setfield(lua, -2, "__index");
    lua_pushcfunction(lua, refuse_change);
    lua_setfield(lua, -2, "__newindex");
    lua_pushboolean(lua, true);
    lua_setfield(lua, -2, READ_ONLY);
    lua_pushvalue(lua, shown != 0 ? shown : -2);
    lua_setfield(lua, -2, "__metatable");
    lua_setmetatable(lua, -2);
    lua_remove(lua, -2);
}

static void on_missing_fields(lua_State *lua, lua_CFunction handler)
{
    lua_newtable(lua);
    lua_pushcfunction(lua, handler);
    lua_setfield(lua, -2, "__index");
    lua_setmetatable(lua, -2);
}

void script_sandbox_seal(lua_State *lua)
{
    on_missing_fields(lua, refuse_global);
    protect(lua, 0);
}

/* Wrappers. The original is a C function without upvalues, and is their first upvalue. */

static int call_original(lua_State *lua)
{
    return lua_tocfunction(lua, lua_upvalueindex(1))(lua);
}

static int unless_read_only(lua_State *lua)
{
    if (lua_istable(lua, 1) && luaL_getmetafield(lua, 1, READ_ONLY))
        return refuse_change(lua);
    return call_original(lua);
}

/* For next() and rawget(), which would see only the empty view. The original returns no table that
 * indexing the view does not. */
static int through_view(lua_State *lua)
{
    if (lua_istable(lua, 1) && luaL_getmetafield(lua, 1, READ_ONLY)) {
        int top = lua_gettop(lua) - 1;

        if (luaL_getmetafield(lua, 1, "__index") && lua_istable(lua, -1))
            lua_replace(lua, 1);
        lua_settop(lua, top);
    }
    return call_original(lua);
}

/* Lua's pairs() keeps the original next(). Here the upvalue is the wrapped one. */
static int pairs_through_view(lua_State *lua)
{
    luaL_checktype(lua, 1, LUA_TTABLE);
    lua_pushvalue(lua, lua_upvalueindex(1));
    lua_pushvalue(lua, 1);
    lua_pushnil(lua);
    return 3;
}

/* The original overflows on the widest ranges. */
static int unpack_checked(lua_State *lua)
{
    luaL_checktype(lua, 1, LUA_TTABLE);
    lua_Number first = luaL_optnumber(lua, 2, 1);
    lua_Number last = luaL_optnumber(lua, 3, (lua_Number)lua_objlen(lua, 1));

    if (first > last)
        return 0;
    if (!(last - first < LUAI_MAXCSTACK && first > INT32_MIN && last < INT32_MAX))
        return luaL_error(lua, "too many results to unpack");
    return call_original(lua);
}

/* As in Redis, the error of a redis.call() arrives as its text. */
static int pcall_with_text(lua_State *lua)
{
    int results = call_original(lua);

    if (!lua_toboolean(lua, 1) && script_value_field(lua, 2, "err", LUA_TSTRING))
        lua_replace(lua, 2);
    return results;
}

/* A handler that a hook's error calls would run without hooks. */
static int handle_unless_ended(lua_State *lua)
{
    if (script_vm_of(lua)->end != SCRIPT_REPLIED)
        return 1;
    lua_pushvalue(lua, lua_upvalueindex(1));
    lua_insert(lua, 1);
    lua_call(lua, lua_gettop(lua) - 1, 1);
    return 1;
}

static int xpcall_checked(lua_State *lua)
{
    luaL_checkany(lua, 2);
    lua_settop(lua, 2);
    lua_pushcclosure(lua, handle_unless_ended, 1);
    return call_original(lua);
}

/* Scripts may ask for a collection, but not tune the collector. */
static int collect_only(lua_State *lua)
{
    static const char *const options[] = {"collect", "count", "step", NULL};

    int option = luaL_checkoption(lua, 1, "collect", options);

    if (script_vm_of(lua)->used > SCRIPT_LARGE_BYTES && strcmp(options[option], "count") != 0)
        script_vm_leave_loop(script_vm_of(lua));
    script_vm_check(lua);
    return call_original(lua);
}

/* table.insert() and table.remove() shift up to 2^31 elements, even in a table that holds only a few. */
static void move_element(lua_State *lua, struct script_vm *vm, int from, int to)
{
    script_vm_step(lua, vm);
    lua_rawgeti(lua, 1, from);
    lua_rawseti(lua, 1, to);
}

static int insert_stepping(lua_State *lua)
{
    struct script_vm *vm = script_vm_of(lua);

    luaL_checktype(lua, 1, LUA_TTABLE);
    if (luaL_getmetafield(lua, 1, READ_ONLY))
        return refuse_change(lua);
    size_t length = lua_objlen(lua, 1);

    luaL_argcheck(lua, length < INT32_MAX, 1, "table is too long");
    if (lua_gettop(lua) != 2 && lua_gettop(lua) != 3)
        return luaL_error(lua, "wrong number of arguments to 'insert'");
    int end = (int)length + 1, position = lua_gettop(lua) == 3 ? luaL_checkint(lua, 2) : end;

    for (int i = end; i > position; i--)
        move_element(lua, vm, i - 1, i);
    lua_rawseti(lua, 1, position);
    return 0;
}

static int remove_stepping(lua_State *lua)
{
    struct script_vm *vm = script_vm_of(lua);

    luaL_checktype(lua, 1, LUA_TTABLE);
    int last = (int)lua_objlen(lua, 1), position = luaL_optint(lua, 2, last);

    if (position < 1 || position > last)
        return 0;
    lua_rawgeti(lua, 1, position);
    for (int i = position; i < last; i++)
        move_element(lua, vm, i + 1, i);
    lua_pushnil(lua);
    lua_rawseti(lua, 1, last);
    return 1;
}

static int maxn_stepping(lua_State *lua)
{
    struct script_vm *vm = script_vm_of(lua);
    lua_Number most = 0;

    luaL_checktype(lua, 1, LUA_TTABLE);
    for (lua_pushnil(lua); lua_next(lua, 1); script_vm_step(lua, vm)) {
        lua_pop(lua, 1);
        if (lua_type(lua, -1) == LUA_TNUMBER && lua_tonumber(lua, -1) > most)
            most = lua_tonumber(lua, -1);
    }
    lua_pushnumber(lua, most);
    return 1;
}

static int compare_stepping(lua_State *lua)
{
    script_vm_long_step(lua, script_vm_of(lua));
    if (lua_isnil(lua, lua_upvalueindex(1))) {
        lua_pushboolean(lua, lua_lessthan(lua, 1, 2));
        return 1;
    }
    lua_pushvalue(lua, lua_upvalueindex(1));
    lua_insert(lua, 1);
    lua_call(lua, 2, 1);
    return 1;
}

static int sort_stepping(lua_State *lua)
{
    if (!lua_isnoneornil(lua, 2))
        luaL_checktype(lua, 2, LUA_TFUNCTION);
    lua_settop(lua, 2);
    lua_pushcclosure(lua, compare_stepping, 1);
    return call_original(lua);
}

static int repeat_checked(lua_State *lua)
{
    struct slice text = script_check_slice(lua, 1);
    lua_Number count = luaL_checknumber(lua, 2);

    if (text.len == 0 || !(count >= 1)) {
        lua_pushliteral(lua, "");
        return 1;
    }
    if (count * (lua_Number)text.len > (lua_Number)script_vm_of(lua)->env.memory)
        return script_vm_no_memory(lua);
    return call_original(lua);
}

/* The original writes outside its buffer for the most negative width. */
static int hex_checked(lua_State *lua)
{
    lua_Number digits = luaL_optnumber(lua, 2, 8);

    lua_settop(lua, 1);
    lua_pushnumber(lua, digits >= -8 ? fmin(digits, 8) : -8);
    return call_original(lua);
}

/* Lua's own generator is the process's. */
static int random_number(lua_State *lua)
{
    struct rand *rand = &script_vm_of(lua)->rand;
    int count = lua_gettop(lua);

    if (count == 0) {
        lua_pushnumber(lua, (lua_Number)(rand_next(rand) >> 11) * 0x1p-53);
        return 1;
    }
    if (count > 2)
        return luaL_error(lua, "wrong number of arguments");
    int64_t low = count == 2 ? luaL_checkint(lua, 1) : 1, high = luaL_checkint(lua, count);

    luaL_argcheck(lua, low <= high, count, "interval is empty");
    lua_pushnumber(lua, (lua_Number)(low + (int64_t)rand_below(rand, (uint64_t)(high - low) + 1)));
    return 1;
}

static int random_seed(lua_State *lua)
{
    rand_seed(&script_vm_of(lua)->rand, (uint64_t)script_to_int64(luaL_checknumber(lua, 1)));
    return 0;
}

static int cpu_seconds(lua_State *lua)
{
    lua_pushnumber(lua, (lua_Number)clock_cpu_us() / 1e6);
    return 1;
}

/* Lua's own library would also reach files and processes. */
static void open_os(lua_State *lua)
{
    lua_pushcfunction(lua, cpu_seconds);
    lua_setfield(lua, -2, "clock");
}

static const struct {
    const char *library, *name;
    lua_CFunction wrapper; /* NULL removes the function */
} changes[] = {
    {"_G", "collectgarbage", collect_only},
    {"_G", "coroutine", NULL},
    {"_G", "dofile", NULL},
    {"_G", "getfenv", NULL},
    {"_G", "load", NULL},
    {"_G", "loadfile", NULL},
    {"_G", "loadstring", NULL},
    {"_G", "newproxy", NULL},
    {"_G", "next", through_view},
    {"_G", "pcall", pcall_with_text},
    {"_G", "print", NULL},
    {"_G", "rawget", through_view},
    {"_G", "rawset", unless_read_only},
    {"_G", "setfenv", NULL},
    {"_G", "setmetatable", unless_read_only},
    {"_G", "unpack", unpack_checked},
    {"_G", "xpcall", xpcall_checked},
    {"bit", "tohex", hex_checked},
    {"math", "random", random_number},
    {"math", "randomseed", random_seed},
    {"string", "dump", NULL},
    {"string", "rep", repeat_checked},
    {"table", "foreachi", NULL},
    {"table", "insert", insert_stepping},
    {"table", "maxn", maxn_stepping},
    {"table", "remove", remove_stepping},
    {"table", "sort", sort_stepping},
};

static void open_library(lua_State *lua, lua_CFunction open, const char *name)
{
    lua_pushcfunction(lua, open);
    lua_pushstring(lua, name);
    lua_call(lua, 1, 0);
}

static void add_library(lua_State *lua, void (*fill)(lua_State *), const char *name)
{
    lua_newtable(lua);
    fill(lua);
    lua_setglobal(lua, name);
}

static void open_all(lua_State *lua)
{
    open_library(lua, luaopen_base, "");
    open_library(lua, luaopen_table, LUA_TABLIBNAME);
    open_library(lua, luaopen_string, LUA_STRLIBNAME);
    open_library(lua, luaopen_math, LUA_MATHLIBNAME);
    open_library(lua, luaopen_bit, "bit");
    add_library(lua, script_redis_open, "redis");
    add_library(lua, script_msgpack_open, "cmsgpack");
    add_library(lua, script_struct_open, "struct");
    add_library(lua, open_os, "os");
    script_json_open(lua);
    lua_setglobal(lua, "cjson");
    lua_getglobal(lua, LUA_STRLIBNAME);
    script_pattern_open(lua);
    lua_pop(lua, 1);
    for (size_t i = 0; i < sizeof changes / sizeof *changes; i++) {
        lua_getglobal(lua, changes[i].library);
        if (changes[i].wrapper != NULL) {
            lua_getfield(lua, -1, changes[i].name);
            lua_pushcclosure(lua, changes[i].wrapper, 1);
        } else {
            lua_pushnil(lua);
        }
        lua_setfield(lua, -2, changes[i].name);
        lua_pop(lua, 1);
    }
    for (const char *const *name = (const char *[]){"cjson", "string", "table", NULL};
         *name != NULL; name++) {
        lua_getglobal(lua, *name);
        on_missing_fields(lua, note_missing);
        lua_pop(lua, 1);
    }
    lua_getglobal(lua, "next");
    lua_pushcclosure(lua, pairs_through_view, 1);
    lua_setglobal(lua, "pairs");
}

void script_sandbox_open(lua_State *lua)
{
    struct script_vm *vm = script_vm_of(lua);

    open_all(lua);
    lua_newtable(lua);
    protect(lua, 0);
    int shown = lua_gettop(lua);

    for (lua_pushnil(lua); lua_next(lua, LUA_GLOBALSINDEX); lua_pop(lua, 1)) {
        if (!lua_istable(lua, -1))
            continue;
        lua_pushvalue(lua, -2);
        lua_pushvalue(lua, -2);
        protect(lua, shown);
        lua_rawset(lua, LUA_GLOBALSINDEX);
    }
    lua_getglobal(lua, "redis");
    lua_setglobal(lua, "server"); /* as in Valkey */
    lua_pushliteral(lua, "");
    lua_getmetatable(lua, -1);
    lua_pushvalue(lua, shown);
    lua_setfield(lua, -2, "__metatable");

    lua_getglobal(lua, "_G");
    vm->sandbox = luaL_ref(lua, LUA_REGISTRYINDEX);
    lua_pushvalue(lua, LUA_GLOBALSINDEX);
    on_missing_fields(lua, refuse_global);
    vm->globals = luaL_ref(lua, LUA_REGISTRYINDEX);
    lua_settop(lua, shown - 1);
}

/* Debian's lua-cjson, within the script's limits. The library takes memory past Lua's allocator and
 * cannot be interrupted, so the size of its work is checked first, and long work leaves the event loop. */
#include "workers/script/script_impl.h"

#include <lua-cjson.h>

#define DEPTH        1000
#define SPARSE_RATIO 100
#define SPARSE_SAFE  1000
#define BUFFER_KEEP  ((size_t)256 << 10)
#define LOOP_BYTES   ((size_t)32 << 10) /* as numbers, they take about a millisecond */

/* The least memory that Lua takes for a table, an element of an array, and a field. */
#define TABLE_BYTES   56
#define ELEMENT_BYTES 16
#define FIELD_BYTES   40

static int call_original(lua_State *lua)
{
    lua_pushvalue(lua, lua_upvalueindex(1));
    lua_insert(lua, 1);
    lua_call(lua, lua_gettop(lua) - 1, LUA_MULTRET);
    return lua_gettop(lua);
}

/* Add about the encoded size of the value on top. A table that occurs twice counts twice. */
static void measure(lua_State *lua, size_t *bytes, unsigned depth)
{
    lua_Number items = 0, last = 0;

    script_vm_step(lua, script_vm_of(lua));
    *bytes += 4 + (lua_type(lua, -1) == LUA_TSTRING ? lua_objlen(lua, -1) : 0);
    if (*bytes > SCRIPT_CODEC_BYTES)
        script_vm_refuse(lua, SCRIPT_CODEC_LIMIT);
    if (!lua_istable(lua, -1))
        return;
    if (depth > DEPTH || !lua_checkstack(lua, 3))
        luaL_error(lua, "Cannot serialise, excessive nesting (%d)", (int)depth);
    for (lua_pushnil(lua); lua_next(lua, -2); lua_pop(lua, 1)) {
        if (lua_type(lua, -2) == LUA_TSTRING)
            *bytes += lua_objlen(lua, -2);
        else if (lua_tonumber(lua, -2) > last)
            last = lua_tonumber(lua, -2);
        items++;
        measure(lua, bytes, depth + 1);
    }
    /* The gaps of an array become nulls. */
    if (last > items && last <= items * SPARSE_RATIO + SPARSE_SAFE)
        *bytes += (size_t)(5 * (last - items));
}

static int encode(lua_State *lua)
{
    size_t bytes = 0;

    if (lua_gettop(lua) == 1)
        measure(lua, &bytes, 1);
    if (bytes > SCRIPT_CODEC_BYTES)
        return script_vm_refuse(lua, SCRIPT_CODEC_LIMIT);
    if (bytes > LOOP_BYTES)
        script_vm_leave_loop(script_vm_of(lua));
    script_vm_of(lua)->spoiled |= bytes > BUFFER_KEEP;
    return call_original(lua);
}

/* A lower bound of the memory for the tables of this text, which can be 30 times its size. */
static size_t decoded_bytes(lua_State *lua, struct slice text)
{
    struct script_vm *vm = script_vm_of(lua);
    size_t bytes = 0;
    bool quoted = false;

    for (size_t i = 0; i < text.len; i++) {
        uint8_t c = text.data[i];

        script_vm_step(lua, vm);
        if (c == '"')
            quoted = !quoted;
        else if (quoted)
            i += c == '\\';
        else if (c == '[' || c == '{')
            bytes += TABLE_BYTES;
        else if (c == ',')
            bytes += ELEMENT_BYTES;
        else if (c == ':')
            bytes += FIELD_BYTES - ELEMENT_BYTES;
    }
    return bytes;
}

static int decode(lua_State *lua)
{
    struct script_vm *vm = script_vm_of(lua);
    struct slice text = script_check_slice(lua, 1);

    if (text.len > SCRIPT_CODEC_BYTES)
        return script_vm_refuse(lua, SCRIPT_CODEC_LIMIT);
    if (text.len > LOOP_BYTES)
        script_vm_leave_loop(vm);
    script_vm_step_bytes(lua, vm, text.len);
    if (text.len > BUFFER_KEEP && decoded_bytes(lua, text) > vm->env.memory)
        return script_vm_no_memory(lua);
    lua_pushvalue(lua, lua_upvalueindex(1));
    lua_insert(lua, 1);
    vm->must_allocate = true;
    int rc = lua_pcall(lua, lua_gettop(lua) - 1, 1, 0);

    vm->must_allocate = false;
    if (vm->end != SCRIPT_REPLIED)
        script_vm_check(lua);
    return rc == 0 ? 1 : luaL_error(lua, "%s", lua_tostring(lua, -1));
}

/* A setting lasts only until the script ends. */
static int configure(lua_State *lua)
{
    script_vm_of(lua)->spoiled |= lua_gettop(lua) > 0;
    return call_original(lua);
}

static int configure_sparse(lua_State *lua)
{
    lua_Number ratio = luaL_optnumber(lua, 2, 1), safe = luaL_optnumber(lua, 3, 0);

    luaL_argcheck(lua, ratio >= 1 && ratio <= SPARSE_RATIO, 2, "expected a ratio from 1 to 100");
    luaL_argcheck(lua, safe >= 0 && safe <= SPARSE_SAFE, 3, "expected a size from 0 to 1000");
    return configure(lua);
}

void script_json_open(lua_State *lua)
{
    lua_pushcfunction(lua, luaopen_cjson);
    lua_call(lua, 0, 1);
    lua_pushnil(lua);
    lua_setfield(lua, -2, "new");
    for (lua_pushnil(lua); lua_next(lua, -2); lua_pop(lua, 1)) {
        if (!lua_isfunction(lua, -1))
            continue;
        const char *name = lua_tostring(lua, -2);
        lua_CFunction wrapper = strcmp(name, "encode") == 0                ? encode
                                : strcmp(name, "decode") == 0              ? decode
                                : strcmp(name, "encode_sparse_array") == 0 ? configure_sparse
                                                                           : configure;

        lua_pushvalue(lua, -1);
        lua_pushcclosure(lua, wrapper, 1);
        lua_setfield(lua, -4, name);
    }
}

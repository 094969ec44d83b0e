/* Conversions between RESP and Lua values. Source: redis.io, "Redis Lua API reference". */
#include "workers/script/script_impl.h"

#include "base/check.h"
#include "core/limits.h"
#include "ipc/resp_split.h"

#include <stdlib.h>

#define REPLY_DEPTH 1000

void script_value_push_field(lua_State *lua, const char *field, struct slice text)
{
    lua_createtable(lua, 0, 1);
    script_push_slice(lua, text);
    lua_setfield(lua, -2, field);
}

bool script_value_field(lua_State *lua, int at, const char *field, int type)
{
    if (!lua_istable(lua, at))
        return false;
    lua_pushstring(lua, field);
    lua_rawget(lua, at < 0 ? at - 1 : at);
    if (lua_type(lua, -1) == type)
        return true;
    lua_pop(lua, 1);
    return false;
}

/* From RESP. */

static struct slice take(struct slice *rest, size_t len)
{
    struct slice line = slice_of(rest->data, len);

    ASSERT(len + 2 <= rest->len);
    *rest = slice_of(rest->data + len + 2, rest->len - len - 2);
    return line;
}

static void wrap(lua_State *lua, const char *field)
{
    lua_createtable(lua, 0, 1);
    lua_insert(lua, -2);
    lua_setfield(lua, -2, field);
}

static void push_elements(lua_State *lua, struct slice *rest, uint8_t type, long long count)
{
    lua_createtable(lua, type == '*' ? (int)count : 0, 0);
    for (int i = 1; i <= count; i++) {
        if (type == '*')
            lua_pushinteger(lua, i);
        else
            script_value_push(lua, rest);
        if (type == '~')
            lua_pushboolean(lua, true);
        else
            script_value_push(lua, rest);
        lua_rawset(lua, -3);
    }
    if (type != '*')
        wrap(lua, type == '%' ? "map" : "set");
}

static void push_verbatim(lua_State *lua, struct slice text)
{
    script_value_push_field(lua, "format", slice_of(text.data, 3));
    script_push_slice(lua, slice_of(text.data + 4, text.len - 4));
    lua_setfield(lua, -2, "string");
    wrap(lua, "verbatim_string");
}

void script_value_push(lua_State *lua, struct slice *rest)
{
    struct resp_line line;
    int rc = resp_split_line(rest, &line);

    ASSERT(rc == 0);
    script_vm_step(lua, script_vm_of(lua));
    luaL_checkstack(lua, 4, "reply");
    struct slice text = line.text;
    uint8_t type = line.type;
    int64_t number = line.number;

    if (type == ':') {
        lua_pushnumber(lua, (lua_Number)number);
    } else if (number < 0) {
        lua_pushboolean(lua, false);
    } else if (type == '$') {
        script_push_slice(lua, take(rest, (size_t)number));
    } else if (type == '+' || type == '-' || type == '(') {
        script_value_push_field(lua, type == '+' ? "ok" : type == '-' ? "err" : "big_number", text);
    } else if (type == '*' || type == '%' || type == '~') {
        push_elements(lua, rest, type, number);
    } else if (type == ',') {
        lua_pushnumber(lua, strtod((const char *)text.data, NULL));
        wrap(lua, "double");
    } else if (type == '#') {
        lua_pushboolean(lua, text.data[0] == 't');
    } else if (type == '=') {
        push_verbatim(lua, take(rest, (size_t)number));
    } else {
        lua_pushnil(lua);
    }
}

/* To RESP. Each function pops the value on top. No metamethod runs. */

static void reply_value(lua_State *lua, struct resp_out *reply, unsigned depth);

static void reply_line(lua_State *lua, struct resp_out *reply, const char *type)
{
    luaL_gsub(lua, luaL_gsub(lua, lua_tostring(lua, -1), "\r", " "), "\n", " ");
    struct slice text = script_to_slice(lua, -1);

    if (*type == '(' && reply->protocol == 2) {
        resp_bulk(reply, text);
    } else {
        resp_raw(reply, type, 1);
        resp_raw(reply, text.data, text.len);
        resp_raw(reply, "\r\n", 2);
    }
    lua_pop(lua, 3);
}

static bool reply_verbatim(lua_State *lua, struct resp_out *reply)
{
    int top = lua_gettop(lua);
    bool valid = script_value_field(lua, top, "verbatim_string", LUA_TTABLE) &&
                 script_value_field(lua, top + 1, "format", LUA_TSTRING) &&
                 script_value_field(lua, top + 1, "string", LUA_TSTRING);

    if (valid) {
        char format[4] = "   ";

        memcpy(format, lua_tostring(lua, -2), strnlen(lua_tostring(lua, -2), 3));
        resp_verbatim(reply, format, script_to_slice(lua, -1));
    }
    lua_settop(lua, top);
    return valid;
}

static void reply_pairs(lua_State *lua, struct resp_out *reply, bool map, unsigned depth)
{
    size_t count = 0;

    for (lua_pushnil(lua); lua_next(lua, -2); lua_pop(lua, 1))
        count++;
    (map ? resp_map : resp_set)(reply, count);
    for (lua_pushnil(lua); lua_next(lua, -2);) {
        lua_pushvalue(lua, -2);
        reply_value(lua, reply, depth);
        if (map)
            reply_value(lua, reply, depth);
        else
            lua_pop(lua, 1);
    }
    lua_pop(lua, 1);
}

static void reply_array(lua_State *lua, struct resp_out *reply, unsigned depth)
{
    int count = 0;

    for (bool more = true; more; count += more) {
        lua_rawgeti(lua, -1, count + 1);
        more = !lua_isnil(lua, -1);
        lua_pop(lua, 1);
    }
    resp_array(reply, (size_t)count);
    for (int i = 1; i <= count; i++) {
        lua_rawgeti(lua, -1, i);
        reply_value(lua, reply, depth);
    }
}

/* This one leaves the table. */
static void reply_table(lua_State *lua, struct resp_out *reply, unsigned depth)
{
    if (script_value_field(lua, -1, "err", LUA_TSTRING)) {
        const char *text = lua_tostring(lua, -1);

        resp_error(reply, text + (text[0] == '-'));
        lua_pop(lua, 1);
    } else if (script_value_field(lua, -1, "ok", LUA_TSTRING)) {
        reply_line(lua, reply, "+");
    } else if (script_value_field(lua, -1, "double", LUA_TNUMBER)) {
        resp_double(reply, lua_tonumber(lua, -1));
        lua_pop(lua, 1);
    } else if (script_value_field(lua, -1, "big_number", LUA_TSTRING)) {
        reply_line(lua, reply, "(");
    } else if (script_value_field(lua, -1, "map", LUA_TTABLE)) {
        reply_pairs(lua, reply, true, depth);
    } else if (script_value_field(lua, -1, "set", LUA_TTABLE)) {
        reply_pairs(lua, reply, false, depth);
    } else if (!reply_verbatim(lua, reply)) {
        reply_array(lua, reply, depth);
    }
}

static void reply_value(lua_State *lua, struct resp_out *reply, unsigned depth)
{
    struct script_vm *vm = script_vm_of(lua);
    int type = lua_type(lua, -1);

    /* A small heap can yield a large reply, by repeating one value. */
    if (resp_len(reply) > SCRIPT_LARGE_BYTES)
        script_vm_leave_loop(vm);
    script_vm_step(lua, vm);
    resp_seal_if_large(reply);
    if (resp_len(reply) > vm->env.reply_bytes)
        script_vm_no_memory(lua);
    if (depth > REPLY_DEPTH || !lua_checkstack(lua, LUA_MINSTACK))
        resp_error(reply, "ERR reached lua stack limit");
    else if (type == LUA_TSTRING)
        resp_bulk(reply, script_to_slice(lua, -1));
    else if (type == LUA_TNUMBER)
        resp_integer(reply, script_to_int64(lua_tonumber(lua, -1)));
    else if (type == LUA_TTABLE)
        reply_table(lua, reply, depth + 1);
    else if (type == LUA_TBOOLEAN && vm->protocol == 3)
        resp_bool(reply, lua_toboolean(lua, -1));
    else if (type == LUA_TBOOLEAN && lua_toboolean(lua, -1))
        resp_integer(reply, 1);
    else
        resp_null(reply);
    lua_pop(lua, 1);
}

void script_value_reply(lua_State *lua, struct resp_out *reply)
{
    reply_value(lua, reply, 0);
}

/* The `cmsgpack` library of scripts. msgpack-c packs. Its unpacker would allocate whatever a header
 * announces, past the script's memory limit, so values are read here, straight into Lua's. */
#include "workers/script/script_impl.h"

#include "base/varint.h"

#include <msgpack.h>

#define PACK_DEPTH   16 /* a deeper table becomes nil, which ends cycles */
#define UNPACK_DEPTH 1000

/* Packing. */

static int write_bytes(void *arg, const char *data, size_t len)
{
    lua_State *lua = arg;
    struct script_vm *vm = script_vm_of(lua);

    script_vm_step_bytes(lua, vm, len);
    if (buf_len(&vm->bytes) + len > SCRIPT_CODEC_BYTES)
        return script_vm_refuse(lua, SCRIPT_CODEC_LIMIT);
    return buf_append(&vm->bytes, data, len) == 0 ? 0 : script_vm_no_memory(lua);
}

static void pack_number(msgpack_packer *packer, lua_Number n)
{
    if ((lua_Number)script_to_int64(n) == n)
        msgpack_pack_int64(packer, script_to_int64(n));
    else if ((lua_Number)(float)n == n)
        msgpack_pack_float(packer, (float)n);
    else
        msgpack_pack_double(packer, n);
}

static void pack_value(lua_State *lua, msgpack_packer *packer, unsigned depth);

/* A table is an array if its keys are 1 to n. */
static void pack_table(lua_State *lua, msgpack_packer *packer, unsigned depth)
{
    int64_t count = 0, last = 0;
    bool array = true;

    luaL_checkstack(lua, 4, "cmsgpack");
    for (lua_pushnil(lua); lua_next(lua, -2); lua_pop(lua, 1), count++) {
        lua_Number key = lua_type(lua, -2) == LUA_TNUMBER ? lua_tonumber(lua, -2) : 0;
        int64_t index = script_to_int64(key);

        script_vm_step(lua, script_vm_of(lua));
        array &= index > 0 && (lua_Number)index == key;
        last = index > last ? index : last;
    }
    if (array && last == count) {
        msgpack_pack_array(packer, (size_t)count);
        for (int i = 1; i <= count; i++) {
            lua_rawgeti(lua, -1, i);
            pack_value(lua, packer, depth + 1);
        }
        return;
    }
    msgpack_pack_map(packer, (size_t)count);
    for (lua_pushnil(lua); lua_next(lua, -2);) {
        lua_pushvalue(lua, -2);
        pack_value(lua, packer, depth + 1);
        pack_value(lua, packer, depth + 1);
    }
}

/* Pops the value. */
static void pack_value(lua_State *lua, msgpack_packer *packer, unsigned depth)
{
    int type = lua_type(lua, -1);

    if (type == LUA_TSTRING) {
        struct slice text = script_to_slice(lua, -1);

        msgpack_pack_str(packer, text.len);
        msgpack_pack_str_body(packer, text.data, text.len);
    } else if (type == LUA_TNUMBER) {
        pack_number(packer, lua_tonumber(lua, -1));
    } else if (type == LUA_TBOOLEAN) {
        (lua_toboolean(lua, -1) ? msgpack_pack_true : msgpack_pack_false)(packer);
    } else if (type == LUA_TTABLE && depth < PACK_DEPTH) {
        pack_table(lua, packer, depth);
    } else {
        msgpack_pack_nil(packer);
    }
    lua_pop(lua, 1);
}

static int pack(lua_State *lua)
{
    struct buf *bytes = &script_vm_of(lua)->bytes;
    msgpack_packer packer;
    int count = lua_gettop(lua);

    luaL_argcheck(lua, count > 0, 0, "MessagePack pack needs input.");
    msgpack_packer_init(&packer, lua, write_bytes);
    buf_clear(bytes);
    for (int i = 1; i <= count; i++) {
        lua_pushvalue(lua, i);
        pack_value(lua, &packer, 0);
    }
    script_push_slice(lua, buf_slice(bytes));
    return 1;
}

/* Unpacking. */

static struct slice take(lua_State *lua, struct slice *rest, uint64_t len)
{
    struct slice bytes = slice_of(rest->data, len);

    if (len > rest->len)
        luaL_error(lua, "Missing bytes in input.");
    *rest = slice_of(rest->data + len, rest->len - len);
    return bytes;
}

static uint64_t take_number(lua_State *lua, struct slice *rest, unsigned size)
{
    return load_be(take(lua, rest, size).data, size);
}

static void unpack_value(lua_State *lua, struct slice *rest, unsigned depth);

static void unpack_table(lua_State *lua, struct slice *rest, uint64_t count, bool map,
                         unsigned depth)
{
    if (depth == UNPACK_DEPTH)
        script_vm_refuse(lua, "too many nested tables in the input of cmsgpack");
    lua_newtable(lua);
    for (uint64_t i = 1; i <= count; i++) {
        if (map)
            unpack_value(lua, rest, depth + 1);
        else
            lua_pushnumber(lua, (lua_Number)i);
        unpack_value(lua, rest, depth + 1);
        lua_rawset(lua, -3);
    }
}

static lua_Number unpack_number(lua_State *lua, struct slice *rest, uint8_t tag)
{
    unsigned size = 1u << (tag & 3), unused = 64 - 8 * size;
    union {
        uint64_t bits;
        double wide;
    } n = {take_number(lua, rest, size)};
    union {
        uint32_t bits;
        float narrow;
    } half = {(uint32_t)n.bits};

    ASSERT(unused < 64);
    if (tag <= 0xcb)
        return tag == 0xca ? half.narrow : n.wide;
    return tag < 0xd0 ? (lua_Number)n.bits : (lua_Number)((int64_t)(n.bits << unused) >> unused);
}

static void unpack_value(lua_State *lua, struct slice *rest, unsigned depth)
{
    uint8_t tag = take(lua, rest, 1).data[0];

    script_vm_step(lua, script_vm_of(lua));
    luaL_checkstack(lua, 3,
                    "too many return values at once; use unpack_one or unpack_limit instead.");
    if (tag < 0x80 || tag >= 0xe0)
        lua_pushnumber(lua, (int8_t)tag);
    else if (tag < 0xa0)
        unpack_table(lua, rest, tag & 15, tag < 0x90, depth);
    else if (tag < 0xc0)
        script_push_slice(lua, take(lua, rest, tag & 31));
    else if (tag == 0xc0)
        lua_pushnil(lua);
    else if (tag == 0xc2 || tag == 0xc3)
        lua_pushboolean(lua, tag == 0xc3);
    else if (tag >= 0xca && tag <= 0xd3)
        lua_pushnumber(lua, unpack_number(lua, rest, tag));
    else if (tag >= 0xd9 && tag <= 0xdb)
        script_push_slice(lua, take(lua, rest, take_number(lua, rest, 1u << (tag - 0xd9))));
    else if (tag >= 0xdc)
        unpack_table(lua, rest, take_number(lua, rest, 2u << (tag & 1)), tag >= 0xde, depth);
    else
        luaL_error(lua, "Bad data format in input.");
}

static int unpack_all(lua_State *lua)
{
    struct slice rest = script_check_slice(lua, 1);

    lua_settop(lua, 1);
    while (rest.len > 0)
        unpack_value(lua, &rest, 0);
    return lua_gettop(lua) - 1;
}

/* Returns the offset of the next value, or -1 at the end, and then the values. */
static int unpack_some(lua_State *lua, lua_Integer limit, lua_Integer offset)
{
    struct slice input = script_check_slice(lua, 1);

    if (offset < 0 || limit < 0)
        return luaL_error(lua, "Invalid request to unpack with offset of %d and limit of %d.",
                          (int)offset, (int)limit);
    if ((size_t)offset > input.len)
        return luaL_error(lua, "Start offset %d greater than input length %d.", (int)offset,
                          (int)input.len);
    struct slice rest = slice_of(input.data + offset, input.len - (size_t)offset);

    lua_settop(lua, 1);
    for (; rest.len > 0 && limit > 0; limit--)
        unpack_value(lua, &rest, 0);
    lua_pushinteger(lua, rest.len > 0 ? (lua_Integer)(input.len - rest.len) : -1);
    lua_replace(lua, 1);
    return lua_gettop(lua);
}

static int unpack_one(lua_State *lua)
{
    return unpack_some(lua, 1, luaL_optinteger(lua, 2, 0));
}

static int unpack_limit(lua_State *lua)
{
    lua_Integer limit = luaL_checkinteger(lua, 2), offset = luaL_optinteger(lua, 3, 0);

    return limit == 0 && offset == 0 ? unpack_all(lua) : unpack_some(lua, limit, offset);
}

void script_msgpack_open(lua_State *lua)
{
    static const luaL_Reg functions[] = {
        {"pack", pack},
        {"unpack", unpack_all},
        {"unpack_limit", unpack_limit},
        {"unpack_one", unpack_one},
        {NULL, NULL},
    };

    luaL_register(lua, NULL, functions);
}

/* The `struct` library of scripts: binary records by a format string. Source: redis.io, "Redis Lua API
 * reference". Sizes and the default byte order are those of a little-endian 64-bit machine. */
#include "workers/script/script_impl.h"

#define INTEGER_BYTES 32

enum kind { KIND_END, KIND_PAD, KIND_SIGNED, KIND_UNSIGNED, KIND_FLOAT, KIND_CHARS, KIND_STRING };

struct format {
    lua_State *lua;
    const char *rest;
    bool big_endian;
    size_t alignment;

    enum kind kind; /* of the current field */
    size_t size;
};

static struct format format_of(lua_State *lua)
{
    return (struct format){.lua = lua, .rest = luaL_checkstring(lua, 1), .alignment = 1};
}

static size_t take_count(struct format *f, size_t otherwise)
{
    size_t count = 0;

    if (*f->rest < '0' || *f->rest > '9')
        return otherwise;
    for (; *f->rest >= '0' && *f->rest <= '9'; f->rest++) {
        count = 10 * count + (size_t)(*f->rest - '0');
        if (count > SCRIPT_CODEC_BYTES)
            luaL_error(f->lua, "integral size overflow");
    }
    return count;
}

static bool found(struct format *f, enum kind kind, size_t size)
{
    f->kind = kind;
    f->size = size;
    if ((kind == KIND_SIGNED || kind == KIND_UNSIGNED) && size > INTEGER_BYTES)
        luaL_error(f->lua, "integral size %d is larger than limit of %d", (int)size, INTEGER_BYTES);
    return kind != KIND_END;
}

static bool next_field(struct format *f)
{
    for (;;) {
        char c = *f->rest++;
        enum kind integer = c >= 'a' ? KIND_SIGNED : KIND_UNSIGNED;

        script_vm_step(f->lua, script_vm_of(f->lua));
        if (c == '\0')
            return found(f, KIND_END, 0);
        if (strchr("bBhHlLT", c) != NULL)
            return found(f, integer, (c | ' ') == 'b' ? 1 : (c | ' ') == 'h' ? 2 : 8);
        if (c == 'i' || c == 'I')
            return found(f, integer, take_count(f, 4));
        if (c == 'f' || c == 'd')
            return found(f, KIND_FLOAT, c == 'f' ? 4 : 8);
        if (c == 'c')
            return found(f, KIND_CHARS, take_count(f, 1));
        if (c == 'x' || c == 's')
            return found(f, c == 'x' ? KIND_PAD : KIND_STRING, c == 'x');
        if (c == '<' || c == '>')
            f->big_endian = c == '>';
        else if (c == '!')
            f->alignment = take_count(f, 8);
        else if (c != ' ')
            luaL_argerror(f->lua, 1, lua_pushfstring(f->lua, "invalid format option '%c'", c));
        if (f->alignment == 0 || (f->alignment & (f->alignment - 1)) != 0)
            luaL_error(f->lua, "alignment %d is not a power of 2", (int)f->alignment);
    }
}

static size_t padding(const struct format *f, size_t position)
{
    size_t unit = f->size < f->alignment ? f->size : f->alignment;

    return unit == 0 || f->kind == KIND_CHARS ? 0 : (unit - (position & (unit - 1))) & (unit - 1);
}

/* Append zero bytes, and return them. */
static uint8_t *extend(lua_State *lua, size_t len)
{
    struct buf *bytes = &script_vm_of(lua)->bytes;

    script_vm_step_bytes(lua, script_vm_of(lua), len);
    if (buf_len(bytes) + len > SCRIPT_CODEC_BYTES)
        script_vm_refuse(lua, SCRIPT_CODEC_LIMIT);
    uint8_t *to = buf_reserve(bytes, len + 1);

    if (to == NULL) {
        script_vm_no_memory(lua);
        __builtin_unreachable();
    }
    buf_filled(bytes, len);
    return memset(to, 0, len);
}

union bits {
    uint64_t wide;
    uint32_t narrow;
    double as_double;
    float as_float;
};

static void pack_number(struct format *f, lua_Number n)
{
    uint64_t bits = n >= 0x1p63 && n < 0x1p64 ? (uint64_t)n : (uint64_t)script_to_int64(n);
    uint8_t *to = extend(f->lua, f->size);

    if (f->kind == KIND_FLOAT)
        bits = f->size == 8 ? (union bits){.as_double = n}.wide
                            : (union bits){.as_float = (float)n}.narrow;
    for (size_t i = 0; i < f->size; i++, bits >>= 8)
        to[f->big_endian ? f->size - 1 - i : i] = (uint8_t)bits;
}

static int pack(lua_State *lua)
{
    struct buf *bytes = &script_vm_of(lua)->bytes;
    struct format f = format_of(lua);

    buf_clear(bytes);
    for (int at = 2; next_field(&f);) {
        extend(lua, padding(&f, buf_len(bytes)) + (f.kind == KIND_PAD));
        if (f.kind == KIND_CHARS || f.kind == KIND_STRING) {
            struct slice text = script_check_slice(lua, at);
            size_t len = f.size != 0 ? f.size : text.len;

            luaL_argcheck(lua, text.len >= len, at, "string too short");
            memcpy(extend(lua, len + (f.kind == KIND_STRING)), text.data, len);
        } else if (f.kind != KIND_PAD) {
            pack_number(&f, luaL_checknumber(lua, at));
        }
        at += f.kind != KIND_PAD;
    }
    script_push_slice(lua, buf_slice(bytes));
    return 1;
}

static lua_Number unpack_number(const struct format *f, const uint8_t *from)
{
    unsigned unused = f->size > 0 && f->size < 8 ? 64 - 8 * (unsigned)f->size : 0;
    uint64_t bits = 0;

    for (size_t i = 0; i < f->size; i++)
        bits = bits << 8 | from[f->big_endian ? i : f->size - 1 - i];
    if (f->kind == KIND_FLOAT)
        return f->size == 8 ? (union bits){.wide = bits}.as_double
                            : (union bits){.narrow = (uint32_t)bits}.as_float;
    return f->kind == KIND_SIGNED ? (lua_Number)((int64_t)(bits << unused) >> unused)
                                  : (lua_Number)bits;
}

/* The size of "c0" is the value before it. */
static size_t take_size(lua_State *lua)
{
    if (lua_gettop(lua) == 2 || !lua_isnumber(lua, -1))
        luaL_error(lua, "format 'c0' needs a previous size");
    size_t size = (size_t)script_to_int64(lua_tonumber(lua, -1));

    lua_pop(lua, 1);
    return size;
}

static int unpack(lua_State *lua)
{
    struct format f = format_of(lua);
    struct slice data = script_check_slice(lua, 2);
    lua_Integer start = luaL_optinteger(lua, 3, 1);

    luaL_argcheck(lua, start >= 1, 3, "offset must be 1 or greater");
    size_t at = (size_t)start - 1;

    lua_settop(lua, 2);
    for (; next_field(&f); at += f.size) {
        at += padding(&f, at);
        if (f.kind == KIND_CHARS && f.size == 0)
            f.size = take_size(lua);
        luaL_argcheck(lua, at <= data.len && f.size <= data.len - at, 2, "data string too short");
        luaL_checkstack(lua, 2, "too many results");
        if (f.kind == KIND_STRING) {
            f.size = strnlen((const char *)data.data + at, data.len - at) + 1;
            if (f.size > data.len - at)
                return luaL_error(lua, "unfinished string in data");
        }
        if (f.kind == KIND_CHARS || f.kind == KIND_STRING)
            script_push_slice(lua, slice_of(data.data + at, f.size - (f.kind == KIND_STRING)));
        else if (f.kind != KIND_PAD)
            lua_pushnumber(lua, unpack_number(&f, data.data + at));
    }
    lua_pushnumber(lua, (lua_Number)at + 1);
    return lua_gettop(lua) - 2;
}

static int size_of(lua_State *lua)
{
    struct format f = format_of(lua);
    size_t size = 0;

    while (next_field(&f)) {
        luaL_argcheck(lua, f.kind != KIND_STRING, 1, "option 's' has no fixed size");
        luaL_argcheck(lua, f.kind != KIND_CHARS || f.size != 0, 1, "option 'c0' has no fixed size");
        size += padding(&f, size) + f.size;
    }
    lua_pushnumber(lua, (lua_Number)size);
    return 1;
}

void script_struct_open(lua_State *lua)
{
    static const luaL_Reg functions[] = {
        {"pack", pack}, {"size", size_of}, {"unpack", unpack}, {NULL, NULL}};

    luaL_register(lua, NULL, functions);
}

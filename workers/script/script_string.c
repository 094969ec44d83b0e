/* The look-up of long strings in Lua's string table. See script_string.h.
 *
 * Lua still creates, resizes and frees everything. It finds a string's bucket by the stored hash everywhere but
 * in luaS_newlstr(), so it is enough to replace that hash before Lua uses a new string. */
#include "workers/script/script_string.h"

#include "base/check.h"
#include "base/hash.h"

#include <string.h>

static_assert(LUA_VERSION_NUM == 501, "the structures below are those of Lua 5.1");

enum {
    FULLY_HASHED_BYTES = 31, /* Lua's own hash reads all of these */
    REDIS_HASH_BYTES = 256,
    WHITES = 3 /* the collector's two colours for an object that it has not reached */
};

/* The first fields of global_State and lua_State (lstate.h). Lua 5.1 has been final since 2012. */
struct interpreter {
    struct script_string **buckets;
    uint32_t string_count;
    int bucket_count; /* a power of two */
    lua_Alloc allocate;
    void *allocate_arg;
    uint8_t current_white;
};

struct thread {
    void *next;
    uint8_t type, marked, status;
    void *top, *base;
    struct interpreter *interpreter;
};

static struct interpreter *interpreter_of(lua_State *lua)
{
    return ((struct thread *)lua)->interpreter;
}

static struct script_string **bucket_of(const struct interpreter *in, unsigned hash)
{
    return &in->buckets[hash & (unsigned)(in->bucket_count - 1)];
}

/* The hash decides the order of pairs() and cjson.encode(). So strings that may be keys of a table get the hash
 * that they have in Redis, and longer ones a faster one. */
static unsigned hash_of(const char *bytes, size_t len)
{
    unsigned hash = (unsigned)len;

    if (len > REDIS_HASH_BYTES)
        return (unsigned)hash64(bytes, len);
    while (len > 0)
        hash ^= hash * 32 + hash / 4 + (uint8_t)bytes[--len];
    return hash;
}

static struct script_string *find(const struct interpreter *in, unsigned hash, const char *bytes,
                                  size_t len)
{
    struct script_string *s = *bucket_of(in, hash);

    while (s != NULL && (s->hash != hash || s->len != len || memcmp(s + 1, bytes, len) != 0))
        s = s->next;
    return s;
}

/* A string with the white of the previous cycle is garbage that the collector is about to free. */
static void keep_alive(const struct interpreter *in, struct script_string *s)
{
    if ((s->marked & ~in->current_white & WHITES) != 0)
        s->marked ^= WHITES;
}

/* A new string has the current white, so it survives a running sweep in any bucket. */
static void move_to_bucket(const struct interpreter *in, struct script_string *s, unsigned hash)
{
    struct script_string **link = bucket_of(in, s->hash);

    while (*link != s)
        link = &(*link)->next;
    *link = s->next;
    s->hash = hash;
    s->next = *bucket_of(in, hash);
    *bucket_of(in, hash) = s;
}

// NOLINTBEGIN(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp)
struct script_string *__real_luaS_newlstr(lua_State *lua, const char *bytes, size_t len)
    __attribute__((weak));
struct script_string *__wrap_luaS_newlstr(lua_State *lua, const char *bytes, size_t len)
    __attribute__((used));

struct script_string *__wrap_luaS_newlstr(lua_State *lua, const char *bytes, size_t len)
{
    if (len <= FULLY_HASHED_BYTES)
        return __real_luaS_newlstr(lua, bytes, len);
    const struct interpreter *in = interpreter_of(lua);
    unsigned hash = hash_of(bytes, len);
    struct script_string *s = find(in, hash, bytes, len);

    if (s != NULL) {
        keep_alive(in, s);
        return s;
    }
    s = __real_luaS_newlstr(lua, bytes, len);
    move_to_bucket(in, s, hash);
    return s;
}

void script_string_check_layout(lua_State *lua)
{
    static const char text[] = "layout";
    void *arg;

    if (__real_luaS_newlstr == NULL)
        return;
    const struct interpreter *in = interpreter_of(lua);

    ASSERT(in->allocate == lua_getallocf(lua, &arg) && in->allocate_arg == arg);
    lua_pushstring(lua, text);
    const struct script_string *s = find(in, hash_of(text, strlen(text)), text, strlen(text));

    ASSERT(s != NULL && (const char *)(s + 1) == lua_tostring(lua, -1));
    ASSERT(s->type == LUA_TSTRING && s->marked == (in->current_white & WHITES));
    lua_pop(lua, 1);
}
// NOLINTEND(bugprone-reserved-identifier,cert-dcl37-c,cert-dcl51-cpp)

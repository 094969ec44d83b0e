/* Makes Lua hash every byte of a string, as Redis's copy of Lua does.
 *
 * Lua 5.1 keeps one copy of equal strings in a hash table, and hashes at most 31 bytes of each. Strings that
 * differ only elsewhere, such as jobs that differ in an ID, share one bucket, so n of them cost n * n
 * comparisons. The Makefile links Lua statically with --wrap=luaS_newlstr, which sends the creation of every
 * string through script_string.c. With a shared Lua, that file has no effect. */
#ifndef CLOCKWISE_WORKERS_SCRIPT_SCRIPT_STRING_H
#define CLOCKWISE_WORKERS_SCRIPT_SCRIPT_STRING_H

#include <lua.h>
#include <stdint.h>

/* A string's block has this header, then its bytes and a zero (Lua 5.1's lobject.h). */
struct script_string {
    struct script_string *next; /* in its bucket */
    uint8_t type, marked, reserved;
    unsigned hash;
    size_t len;
};

/* Assert that a new interpreter has the layout that this module expects. It may raise a Lua error. */
void script_string_check_layout(lua_State *lua);

#endif

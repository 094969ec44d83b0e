/* Runs a library's code, and keeps the functions that it registers. Source: valkey.io, "Functions".
 *
 * While it loads, a library sees no global but a part of the `redis` table. So it registers the same functions in every
 * interpreter. */
#include "workers/script/script_impl.h"

#include "core/catalog/catalog_library.h"
#include "workers/script/script_shebang.h"

#define REGISTER "server.register_function"

/* The stack of register_function(). */
enum { AT_NAME = 1, AT_CALLBACK, AT_DESCRIPTION, AT_FLAGS, AT_ARGUMENTS };

static void require(lua_State *lua, bool holds, const char *error)
{
    if (holds)
        return;
    lua_pushstring(lua, error);
    lua_error(lua);
}

static void unpack_named_arguments(lua_State *lua)
{
    static const struct {
        const char *name;
        int type;
        const char *error;
    } known[AT_ARGUMENTS] = {
        [AT_NAME] = {"function_name", LUA_TSTRING,
                     "function_name argument given to " REGISTER " must be a string"},
        [AT_CALLBACK] = {"callback", LUA_TFUNCTION,
                         "callback argument given to " REGISTER " must be a function"},
        [AT_DESCRIPTION] = {"description", LUA_TSTRING,
                            "description argument given to " REGISTER " must be a string"},
        [AT_FLAGS] = {"flags", LUA_TTABLE,
                      "flags argument to " REGISTER " must be a table representing function flags"},
    };

    require(lua, lua_istable(lua, 1),
            "calling " REGISTER " with a single argument is only applicable to Lua table "
            "(representing named arguments).");
    while (lua_gettop(lua) < AT_ARGUMENTS) {
        lua_pushnil(lua);
        lua_insert(lua, 1);
    }
    for (lua_pushnil(lua); lua_next(lua, AT_ARGUMENTS);) {
        int at = AT_NAME;

        require(lua, lua_isstring(lua, -2),
                "named argument key given to " REGISTER " is not a string");
        while (at < AT_ARGUMENTS && !slice_is_word(script_to_slice(lua, -2), known[at].name))
            at++;
        if (at == AT_ARGUMENTS) {
            require(lua, false, "unknown argument given to " REGISTER);
            return;
        }
        require(lua, (lua_isstring(lua, -1) ? LUA_TSTRING : lua_type(lua, -1)) == known[at].type,
                known[at].error);
        lua_replace(lua, at);
    }
    require(lua, !lua_isnil(lua, AT_NAME), REGISTER " must get a function name argument");
    require(lua, !lua_isnil(lua, AT_CALLBACK), REGISTER " must get a callback argument");
}

static uint64_t read_flags(lua_State *lua)
{
    uint64_t flags = lua_isnil(lua, AT_DESCRIPTION) ? 0 : CATALOG_FUNCTION_DESCRIBED;

    for (int i = 1; lua_istable(lua, AT_FLAGS); i++) {
        unsigned bit = 0;

        script_vm_step(lua, script_vm_of(lua));
        lua_rawgeti(lua, AT_FLAGS, i);
        if (lua_isnil(lua, -1))
            break;
        while (bit < CATALOG_FUNCTION_FLAGS &&
               !slice_is_word(script_to_slice(lua, -1), catalog_library_flags[bit]))
            bit++;
        require(lua, bit < CATALOG_FUNCTION_FLAGS, "unknown flag given");
        flags |= 1u << bit;
        lua_pop(lua, 1);
    }
    return flags;
}

static int register_function(lua_State *lua)
{
    struct script_libraries *libraries = &script_vm_of(lua)->libraries;

    require(lua, libraries->loading != 0, REGISTER " can only be called on FUNCTION LOAD command");
    require(lua, lua_gettop(lua) == 1 || lua_gettop(lua) == 2,
            "wrong number of arguments to " REGISTER);
    if (lua_gettop(lua) == 1)
        unpack_named_arguments(lua);
    lua_settop(lua, AT_FLAGS);
    require(lua, lua_isstring(lua, AT_NAME), "first argument to " REGISTER " must be a string");
    require(lua, lua_isfunction(lua, AT_CALLBACK),
            "second argument to " REGISTER " must be a function");
    const struct catalog_function f = {script_to_slice(lua, AT_NAME),
                                       script_to_slice(lua, AT_DESCRIPTION), read_flags(lua)};

    lua_rawgeti(lua, LUA_REGISTRYINDEX, libraries->loading);
    lua_pushvalue(lua, AT_NAME);
    lua_rawget(lua, -2);
    if (!lua_isnil(lua, -1))
        libraries->error = "ERR Function already exists in the library";
    else if (f.name.len > CATALOG_REGISTER_NAME_MAX)
        libraries->error = "ERR Function " SCRIPT_NAME_TOO_LONG;
    else if (!script_shebang_is_name(f.name))
        libraries->error = "ERR Function " SCRIPT_NAME_INVALID;
    else if (libraries->listing != NULL &&
             catalog_library_add_function(libraries->listing, &f) != 0)
        libraries->error = SCRIPT_LIBRARY_TOO_BIG;
    lua_pushvalue(lua, AT_NAME);
    lua_pushvalue(lua, AT_CALLBACK);
    lua_rawset(lua, -4);
    return 0;
}

static void push_load_globals(lua_State *lua)
{
    static const char *const shared[] = {
        "log",         "LOG_DEBUG",     "LOG_VERBOSE",      "LOG_NOTICE",
        "LOG_WARNING", "REDIS_VERSION", "REDIS_VERSION_NUM"};

    lua_newtable(lua);
    lua_newtable(lua);
    lua_getglobal(lua, "redis");
    for (size_t i = 0; i < sizeof shared / sizeof *shared; i++) {
        lua_getfield(lua, -1, shared[i]);
        lua_setfield(lua, -3, shared[i]);
    }
    lua_pop(lua, 1);
    lua_pushcfunction(lua, register_function);
    lua_setfield(lua, -2, "register_function");
    script_sandbox_seal(lua);
    lua_pushvalue(lua, -1);
    lua_setfield(lua, -3, "redis");
    lua_setfield(lua, -2, "server");
    script_sandbox_seal(lua);
}

bool script_library_load(lua_State *lua)
{
    struct script_vm *vm = script_vm_of(lua);
    struct script_libraries *libraries = &vm->libraries;
    int functions = lua_gettop(lua) + 1, globals = functions + 1;

    lua_newtable(lua);
    push_load_globals(lua);
    if (!script_vm_compile(lua, SCRIPT_LIBRARY_CHUNK_NAME)) {
        resp_errorf(&vm->output, "ERR Error compiling function: %.400s", lua_tostring(lua, -1));
        return false;
    }
    lua_pushvalue(lua, globals);
    lua_setfenv(lua, -2);
    lua_pushvalue(lua, functions);
    libraries->loading = luaL_ref(lua, LUA_REGISTRYINDEX);
    libraries->error = NULL;
    int rc = lua_pcall(lua, 0, 0, 0);

    luaL_unref(lua, LUA_REGISTRYINDEX, libraries->loading);
    libraries->loading = 0;
    script_vm_check(lua);
    if (rc != 0) {
        const char *prefix = script_value_field(lua, -1, "err", LUA_TSTRING) ? "" : "ERR ";

        resp_errorf(&vm->output, SCRIPT_LIBRARY_FAILED "%s%.400s", prefix,
                    lua_isstring(lua, -1) ? lua_tostring(lua, -1) : "unknown error");
        return false;
    }
    lua_pushnil(lua);
    if (!lua_next(lua, functions))
        libraries->error = "ERR No functions registered";
    if (libraries->error != NULL) {
        resp_error(&vm->output, libraries->error);
        return false;
    }
    /* The functions have inherited the view. From now on it shows the globals of scripts. */
    lua_getmetatable(lua, globals);
    lua_rawgeti(lua, LUA_REGISTRYINDEX, vm->globals);
    lua_setfield(lua, -2, "__index");
    lua_settop(lua, functions);
    return true;
}

void script_library_push_cached(lua_State *lua, const struct script_run *run)
{
    struct script_libraries *libraries = &script_vm_of(lua)->libraries;

    if (libraries->generation != run->generation) {
        lua_newtable(lua);
        lua_rawseti(lua, LUA_REGISTRYINDEX, libraries->cache);
        libraries->generation = run->generation;
    }
    lua_rawgeti(lua, LUA_REGISTRYINDEX, libraries->cache);
    script_push_slice(lua, run->library);
    lua_rawget(lua, -2);
    lua_remove(lua, -2);
}

bool script_library_push_function(lua_State *lua)
{
    struct script_vm *vm = script_vm_of(lua);

    script_library_push_cached(lua, &vm->run);
    if (lua_isnil(lua, -1)) {
        if (!script_library_load(lua))
            return false;
        lua_rawgeti(lua, LUA_REGISTRYINDEX, vm->libraries.cache);
        script_push_slice(lua, vm->run.library);
        lua_pushvalue(lua, -3);
        lua_rawset(lua, -3);
        lua_pop(lua, 1);
        vm->libraries.unmeasured = true;
    }
    lua_getfield(lua, -1, vm->run.name);
    return true;
}

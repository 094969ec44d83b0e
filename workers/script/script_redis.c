/* The `redis` library of scripts. Source: redis.io, "Redis Lua API reference". */
#include "workers/script/script_impl.h"

#include "base/number.h"

#define LOG_SHOWN 500

static int raise_error(lua_State *lua, const char *text)
{
    script_value_push_field(lua, "err", slice_str(text));
    return lua_error(lua);
}

/* Lua's own conversion keeps only 14 digits. */
static void number_to_string(lua_State *lua, int at)
{
    lua_Number n = lua_tonumber(lua, at);
    char text[NUMBER_DOUBLE_SIZE];

    script_push_slice(lua, number_format_double(n == 0 ? 0 : n, text));
    lua_replace(lua, at);
}

/* The arguments as a command, in vm->bytes. NULL, with *error set, if they are none. */
static const struct slice *command_of(lua_State *lua, const char **error)
{
    struct script_vm *vm = script_vm_of(lua);
    int argc = lua_gettop(lua);

    *error = "ERR Please specify at least one argument for this redis lib call";
    if (argc == 0)
        return NULL;
    buf_clear(&vm->bytes);
    struct slice *argv = (void *)buf_reserve(&vm->bytes, (size_t)argc * sizeof *argv);

    if (argv == NULL) {
        script_vm_no_memory(lua);
        return NULL;
    }
    *error = "ERR Lua redis lib command arguments must be strings or integers";
    for (int i = 1; i <= argc; i++) {
        if (lua_type(lua, i) == LUA_TNUMBER)
            number_to_string(lua, i);
        if (lua_type(lua, i) != LUA_TSTRING)
            return NULL;
        argv[i - 1] = script_to_slice(lua, i);
    }
    return argv;
}

/* A large reply comes in pieces. */
static struct slice whole_reply(lua_State *lua, struct script_vm *vm)
{
    if (vm->reply.failed)
        script_vm_no_memory(lua);
    if (vm->reply.first == NULL)
        return resp_head(&vm->reply);
    if (resp_len(&vm->reply) > SCRIPT_LARGE_BYTES)
        script_vm_leave_loop(vm);
    buf_clear(&vm->bytes);
    while (resp_len(&vm->reply) > 0) {
        struct slice piece = resp_head(&vm->reply);

        if (buf_append(&vm->bytes, piece.data, piece.len) != 0)
            script_vm_no_memory(lua);
        resp_consume(&vm->reply, piece.len);
    }
    return buf_slice(&vm->bytes);
}

/* Pushes the reply, and returns whether it is an error. */
static bool run_command(lua_State *lua)
{
    struct script_vm *vm = script_vm_of(lua);
    const char *error;
    const struct slice *argv = command_of(lua, &error);

    if (argv == NULL) {
        script_value_push_field(lua, "err", slice_str(error));
        return true;
    }
    resp_clear(&vm->reply);
    vm->reply.protocol = vm->protocol;
    script_vm_enter_loop(lua);
    error = vm->env.call(vm->env.arg, (uint32_t)lua_gettop(lua), argv, &vm->reply);
    vm->unsupported = error != NULL ? error : vm->unsupported;
    if (resp_len(&vm->reply) == 0 && !vm->reply.failed)
        vm->end = SCRIPT_STOPPED;
    script_vm_check(lua);
    struct slice reply = whole_reply(lua, vm);
    bool failed = reply.data[0] == '-';

    lua_settop(lua, 0); /* the arguments may fill the stack */
    script_value_push(lua, &reply);
    return failed;
}

static int redis_call(lua_State *lua)
{
    return run_command(lua) ? lua_error(lua) : 1;
}

static int redis_pcall(lua_State *lua)
{
    run_command(lua);
    return 1;
}

static int redis_acl_check_cmd(lua_State *lua)
{
    const struct script_env *env = &script_vm_of(lua)->env;
    const char *error;
    const struct slice *argv = command_of(lua, &error);

    if (argv == NULL)
        return raise_error(lua, error);
    script_vm_enter_loop(lua);
    int allowed = env->allows(env->arg, (uint32_t)lua_gettop(lua), argv);

    script_vm_check(lua);
    if (allowed < 0)
        return raise_error(lua, "ERR Invalid command passed to redis.acl_check_cmd()");
    lua_pushboolean(lua, allowed);
    return 1;
}

static bool has_one_string(lua_State *lua)
{
    if (lua_gettop(lua) == 1 && lua_type(lua, 1) == LUA_TSTRING)
        return true;
    script_value_push_field(lua, "err", slice_str("ERR wrong number or type of arguments"));
    return false;
}

/* A text of one word has no error code, and gets ERR. */
static int redis_error_reply(lua_State *lua)
{
    if (!has_one_string(lua))
        return 1;
    const char *text = lua_tostring(lua, 1);

    text += text[0] == '-';
    lua_pushfstring(lua, "%s%s", strchr(text, ' ') == NULL ? "ERR " : "", text);
    script_value_push_field(lua, "err", script_to_slice(lua, -1));
    return 1;
}

static int redis_status_reply(lua_State *lua)
{
    if (has_one_string(lua))
        script_value_push_field(lua, "ok", script_to_slice(lua, 1));
    return 1;
}

static int redis_sha1hex(lua_State *lua)
{
    char sha[SCRIPT_SHA_TEXT + 1];

    if (lua_gettop(lua) != 1)
        return raise_error(lua, "ERR wrong number of arguments");
    script_vm_sha(script_to_slice(lua, 1), NULL, NULL, sha);
    script_vm_check(lua);
    lua_pushstring(lua, sha);
    return 1;
}

static int redis_log(lua_State *lua)
{
    static const enum log_level levels[] = {LOG_DEBUG, LOG_DEBUG, LOG_INFO, LOG_WARN};
    char line[LOG_SHOWN];
    size_t len = 0;

    if (lua_gettop(lua) < 2)
        return raise_error(lua, "ERR redis.log() requires two arguments or more.");
    if (!lua_isnumber(lua, 1))
        return raise_error(lua, "ERR First argument must be a number (log level).");
    int64_t level = script_to_int64(lua_tonumber(lua, 1));

    if (level < 0 || level > 3)
        return raise_error(lua, "ERR Invalid debug level.");
    if (script_vm_of(lua)->discarded)
        return 0;
    for (int i = 2; i <= lua_gettop(lua) && len < sizeof line; i++) {
        struct slice word = script_to_slice(lua, i);

        line[len++] = ' ';
        for (size_t k = 0; k < word.len && len < sizeof line; k++)
            line[len++] = (char)(word.data[k] < ' ' ? '?' : word.data[k]);
    }
    log_limited(&script_vm_of(lua)->log_limit, levels[level], "a script says:%.*s", (int)len, line);
    return 0;
}

static int redis_setresp(lua_State *lua)
{
    lua_Number version = lua_tonumber(lua, 1);

    if (lua_gettop(lua) != 1)
        return raise_error(lua, "ERR redis.setresp() requires one argument.");
    if (version != 2 && version != 3)
        return raise_error(lua, "ERR RESP version must be 2 or 3.");
    script_vm_of(lua)->protocol = (uint8_t)version;
    return 0;
}

/* Every effect is replicated, whatever a script asks for. */
static int redis_set_repl(lua_State *lua)
{
    int64_t flags = script_to_int64(lua_tonumber(lua, 1));

    if (lua_gettop(lua) != 1)
        return raise_error(lua, "ERR redis.set_repl() requires one argument.");
    if (flags < 0 || flags > 3)
        return raise_error(lua, "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, "
                                "REPL_ALL or REPL_NONE.");
    return 0;
}

static int redis_replicate_commands(lua_State *lua)
{
    lua_pushboolean(lua, true);
    return 1;
}

/* There is no debugger. */
static int redis_breakpoint(lua_State *lua)
{
    lua_pushboolean(lua, false);
    return 1;
}

static int redis_debug(lua_State *lua)
{
    (void)lua;
    return 0;
}

void script_redis_open(lua_State *lua)
{
    static const luaL_Reg functions[] = {
        {"acl_check_cmd", redis_acl_check_cmd},
        {"breakpoint", redis_breakpoint},
        {"call", redis_call},
        {"debug", redis_debug},
        {"error_reply", redis_error_reply},
        {"log", redis_log},
        {"pcall", redis_pcall},
        {"replicate_commands", redis_replicate_commands},
        {"set_repl", redis_set_repl},
        {"setresp", redis_setresp},
        {"sha1hex", redis_sha1hex},
        {"status_reply", redis_status_reply},
        {NULL, NULL},
    };
    static const struct {
        const char *name;
        int value;
    } numbers[] = {
        {"LOG_DEBUG", 0},    {"LOG_VERBOSE", 1},
        {"LOG_NOTICE", 2},   {"LOG_WARNING", 3},
        {"REPL_NONE", 0},    {"REPL_AOF", 1},
        {"REPL_REPLICA", 2}, {"REPL_SLAVE", 2},
        {"REPL_ALL", 3},     {"REDIS_VERSION_NUM", 0x070400},
    };

    luaL_register(lua, NULL, functions);
    for (size_t i = 0; i < sizeof numbers / sizeof *numbers; i++) {
        lua_pushinteger(lua, numbers[i].value);
        lua_setfield(lua, -2, numbers[i].name);
    }
    lua_pushliteral(lua, "7.4.0");
    lua_setfield(lua, -2, "REDIS_VERSION");
}

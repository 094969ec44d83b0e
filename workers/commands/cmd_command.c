/* COMMAND: what the command table says about itself; and HELP of every container. Runs in workers. */
#include "base/glob.h"
#include "workers/commands/cmd.h"
#include "workers/commands/command_args.h"

#include <stdio.h>
#include <strings.h>

static bool is_sub_of(const struct command *c, const struct command *parent)
{
    size_t len = strlen(parent->name);

    return strncmp(c->name, parent->name, len) == 0 && c->name[len] == '|';
}

static size_t count_subs(const struct command *parent)
{
    size_t n = 0;

    for (size_t i = 0; i < command_count(); i++)
        n += is_sub_of(command_at(i), parent);
    return n;
}

static size_t count_top(void)
{
    size_t n = 0;

    for (size_t i = 0; i < command_count(); i++)
        n += !command_is_sub(command_at(i));
    return n;
}

static void write_flags(struct resp_out *out, const struct command *c)
{
    static const char *const names[] = {
        "write", "readonly", "denyoom", "admin",      "noscript",    "loading",
        "stale", "fast",     "no_auth", "allow_busy", "movablekeys", "no_async_loading"};
    uint32_t flags = c->flags & CMD_SHOWN;
    bool blocking = c->flags & CMD_MAY_BLOCK, pubsub = c->flags & CMD_PUBSUB;
    bool evaluates = c->flags & CMD_SCRIPT && command_names_keys(c);
    /* Of the commands that MULTI refuses here, Redis refuses only those that stop a busy server. */
    bool no_multi = c->flags & CMD_NOT_QUEUED && c->flags & CMD_ADMIN && c->flags & CMD_ALLOW_BUSY;

    resp_set(out, (size_t)__builtin_popcount(flags) + blocking + pubsub + no_multi +
                      (evaluates ? 2 : 0));
    if (blocking)
        resp_simple(out, "blocking");
    if (pubsub)
        resp_simple(out, "pubsub");
    if (no_multi)
        resp_simple(out, "no_multi");
    if (evaluates) {
        resp_simple(out, "skip_monitor");
        resp_simple(out, "no_mandatory_keys");
    }
    for (unsigned i = 0; i < sizeof names / sizeof *names; i++)
        if (flags & 1u << i)
            resp_simple(out, names[i]);
}

static void write_acl(struct resp_out *out, const struct command *c)
{
    static const char *const names[] = {"@keyspace",         "@string", "@connection",  "@admin",
                                        "@dangerous",        "@bitmap", "@transaction", "@set",
                                        "@sortedset",        "@list",   "@hash",        "@blocking",
                                        [16] = "@scripting", "@stream", "@hyperloglog", "@geo"};
    bool write = command_is_write(c), read = command_is_read(c);

    resp_set(out,
             (size_t)__builtin_popcount(c->acl) + write + read + !!(c->flags & CMD_PUBSUB) + 1);
    if (write)
        resp_simple(out, "@write");
    if (read)
        resp_simple(out, "@read");
    for (unsigned i = 0; i < sizeof names / sizeof *names; i++)
        if (c->acl & 1u << i)
            resp_simple(out, names[i]);
    if (c->flags & CMD_PUBSUB)
        resp_simple(out, "@pubsub");
    resp_simple(out, c->flags & CMD_FAST ? "@fast" : "@slow");
}

/* How cluster clients may spread a command, and what its replies are like. */
static const char *const *tips_of(const struct command *c)
{
    static const struct {
        const char *name;
        const char *tips[4];
    } table[] = {
        {"client|info", {"nondeterministic_output"}},
        {"cluster|bumpepoch", {"nondeterministic_output"}},
        {"cluster|count-failure-reports", {"nondeterministic_output"}},
        {"cluster|getkeysinslot", {"nondeterministic_output"}},
        {"cluster|info", {"nondeterministic_output"}},
        {"cluster|links", {"nondeterministic_output"}},
        {"cluster|myshardid", {"nondeterministic_output"}},
        {"cluster|nodes", {"nondeterministic_output"}},
        {"cluster|replicas", {"nondeterministic_output"}},
        {"cluster|shards", {"nondeterministic_output"}},
        {"cluster|slaves", {"nondeterministic_output"}},
        {"cluster|slots", {"nondeterministic_output"}},
        {"client|list", {"nondeterministic_output"}},
        {"client|setinfo", {"request_policy:all_nodes", "response_policy:all_succeeded"}},
        {"command", {"nondeterministic_output_order"}},
        {"command|docs", {"nondeterministic_output_order"}},
        {"command|info", {"nondeterministic_output_order"}},
        {"command|list", {"nondeterministic_output_order"}},
        {"config|resetstat", {"request_policy:all_nodes", "response_policy:all_succeeded"}},
        {"config|set", {"request_policy:all_nodes", "response_policy:all_succeeded"}},
        {"dbsize", {"request_policy:all_shards", "response_policy:agg_sum"}},
        {"del", {"request_policy:multi_shard", "response_policy:agg_sum"}},
        {"dump", {"nondeterministic_output"}},
        {"exists", {"request_policy:multi_shard", "response_policy:agg_sum"}},
        {"flushall", {"request_policy:all_shards", "response_policy:all_succeeded"}},
        {"flushdb", {"request_policy:all_shards", "response_policy:all_succeeded"}},
        {"info",
         {"nondeterministic_output", "request_policy:all_shards", "response_policy:special"}},
        {"keys", {"request_policy:all_shards", "nondeterministic_output_order"}},
        {"latency|doctor",
         {"nondeterministic_output", "request_policy:all_nodes", "response_policy:special"}},
        {"latency|graph",
         {"nondeterministic_output", "request_policy:all_nodes", "response_policy:special"}},
        {"latency|histogram",
         {"nondeterministic_output", "request_policy:all_nodes", "response_policy:special"}},
        {"latency|history",
         {"nondeterministic_output", "request_policy:all_nodes", "response_policy:special"}},
        {"latency|latest",
         {"nondeterministic_output", "request_policy:all_nodes", "response_policy:special"}},
        {"latency|reset", {"request_policy:all_nodes", "response_policy:agg_sum"}},
        {"memory|doctor",
         {"nondeterministic_output", "request_policy:all_shards", "response_policy:special"}},
        {"memory|malloc-stats",
         {"nondeterministic_output", "request_policy:all_shards", "response_policy:special"}},
        {"memory|purge", {"request_policy:all_shards", "response_policy:all_succeeded"}},
        {"memory|stats",
         {"nondeterministic_output", "request_policy:all_shards", "response_policy:special"}},
        {"mget", {"request_policy:multi_shard"}},
        {"mset", {"request_policy:multi_shard", "response_policy:all_succeeded"}},
        {"object|encoding", {"nondeterministic_output"}},
        {"object|freq", {"nondeterministic_output"}},
        {"object|idletime", {"nondeterministic_output"}},
        {"object|refcount", {"nondeterministic_output"}},
        {"ping", {"request_policy:all_shards", "response_policy:all_succeeded"}},
        {"randomkey",
         {"request_policy:all_shards", "response_policy:special", "nondeterministic_output"}},
        {"scan", {"nondeterministic_output", "request_policy:special", "response_policy:special"}},
        {"slowlog|get", {"request_policy:all_nodes", "nondeterministic_output"}},
        {"slowlog|len",
         {"request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"}},
        {"slowlog|reset", {"request_policy:all_nodes", "response_policy:all_succeeded"}},
        {"time", {"nondeterministic_output"}},
        {"touch", {"request_policy:multi_shard", "response_policy:agg_sum"}},
        {"ttl", {"nondeterministic_output"}},
        {"pttl", {"nondeterministic_output"}},
        {"unlink", {"request_policy:multi_shard", "response_policy:agg_sum"}},
        {"hrandfield", {"nondeterministic_output"}},
        {"hpttl", {"nondeterministic_output"}},
        {"httl", {"nondeterministic_output"}},
        {"hscan", {"nondeterministic_output"}},
        {"sdiff", {"nondeterministic_output_order"}},
        {"sinter", {"nondeterministic_output_order"}},
        {"smembers", {"nondeterministic_output_order"}},
        {"spop", {"nondeterministic_output"}},
        {"srandmember", {"nondeterministic_output"}},
        {"sscan", {"nondeterministic_output"}},
        {"sunion", {"nondeterministic_output_order"}},
        {"zrandmember", {"nondeterministic_output"}},
        {"zscan", {"nondeterministic_output"}},
    };
    static const char *const none[1] = {NULL};

    for (size_t i = 0; i < sizeof table / sizeof *table; i++)
        if (strcmp(table[i].name, c->name) == 0)
            return table[i].tips;
    return none;
}

static void write_tips(struct resp_out *out, const struct command *c)
{
    const char *const *tips = tips_of(c);
    size_t count = 0;

    while (tips[count] != NULL)
        count++;
    resp_set(out, count);
    for (size_t i = 0; i < count; i++)
        resp_text(out, tips[i]);
}

static void write_key_flags(struct resp_out *out, uint64_t flags, bool variable)
{
    static const char *const names[] = {"RO",     "RW",     "OW",     "RM",
                                        "access", "update", "insert", "delete"};

    resp_set(out, (size_t)__builtin_popcountll(flags) + variable);
    for (unsigned i = 0; i < sizeof names / sizeof *names; i++)
        if (flags & KEY_RO << i)
            resp_simple(out, names[i]);
    if (variable)
        resp_simple(out, "variable_flags");
}

/* One step of a key specification. The pairs of its "spec" follow. */
static void begin_key_step(struct resp_out *out, const char *step, const char *type, size_t pairs)
{
    resp_text(out, step);
    resp_map(out, 2);
    resp_text(out, "type");
    resp_text(out, type);
    resp_text(out, "spec");
    resp_map(out, pairs);
}

static void write_pair(struct resp_out *out, const char *name, int value)
{
    resp_text(out, name);
    resp_integer(out, value);
}

/* Everything before "find_keys". An index of 0 means that the position is unknown. */
static void begin_key_spec(struct resp_out *out, const struct command *c, bool rest, int index)
{
    resp_map(out, 3);
    resp_text(out, "flags");
    write_key_flags(out, command_spec_flags(c, rest), c->flags & CMD_VARIABLE_KEYS);
    begin_key_step(out, "begin_search", index != 0 ? "index" : "unknown", index != 0);
    if (index != 0)
        write_pair(out, "index", index);
}

static void write_key_range(struct resp_out *out, const struct command *c, bool rest, int first,
                            int last)
{
    begin_key_spec(out, c, rest, first);
    begin_key_step(out, "find_keys", "range", 3);
    write_pair(out, "lastkey", last < 0 ? last : last - first);
    write_pair(out, "keystep", c->step);
    write_pair(out, "limit", 0);
}

static void write_counted_keys(struct resp_out *out, const struct command *c, bool rest)
{
    begin_key_spec(out, c, rest, (int)command_numkeys_at(c));
    begin_key_step(out, "find_keys", "keynum", 3);
    write_pair(out, "keynumidx", 0);
    write_pair(out, "firstkey", 1);
    write_pair(out, "keystep", 1);
}

static void write_unknown_keys(struct resp_out *out, const struct command *c, bool rest)
{
    begin_key_spec(out, c, rest, 0);
    begin_key_step(out, "find_keys", "unknown", 0);
}

/* The key after a keyword or, with `half`, the first half of all arguments after it. */
static void write_keyword_keys(struct resp_out *out, const struct command *c, const char *keyword,
                               int start, bool half)
{
    resp_map(out, 3);
    resp_text(out, "flags");
    write_key_flags(out, command_spec_flags(c, c->first != 0), false);
    begin_key_step(out, "begin_search", "keyword", 2);
    resp_text(out, "keyword");
    resp_text(out, keyword);
    write_pair(out, "startfrom", start);
    begin_key_step(out, "find_keys", "range", 3);
    write_pair(out, "lastkey", half ? -1 : 0);
    write_pair(out, "keystep", 1);
    write_pair(out, "limit", half ? 2 : 0);
}

static void write_key_specs(struct resp_out *out, const struct command *c)
{
    bool two = command_spec_flags(c, true) != 0, sorts = c->flags & CMD_SORTS;
    bool geo_stores = c->flags & CMD_GEO_STORES;

    resp_set(out, (size_t)command_names_keys(c) + two + sorts + geo_stores);
    if (c->first != 0)
        write_key_range(out, c, false, c->first, two ? c->first : c->last);
    if (sorts)
        write_unknown_keys(out, c, false); /* BY and GET */
    if (geo_stores)
        write_keyword_keys(out, c, "STORE", -c->arity, false);
    if (geo_stores)
        write_keyword_keys(out, c, "STOREDIST", -c->arity, false);
    else if (c->flags &
             CMD_READS_STREAMS) /* the shortest form ends with STREAMS, a key and an ID */
        write_keyword_keys(out, c, "STREAMS", -c->arity - 3, true);
    else if (command_numkeys_at(c) != 0)
        write_counted_keys(out, c, two);
    else if (two && sorts)
        write_unknown_keys(out, c, true); /* STORE */
    else if (two)
        write_key_range(out, c, true, c->first + c->step, c->last);
}

static void write_shard_channel_spec(struct resp_out *out, const struct command *c)
{
    resp_set(out, 1);
    resp_map(out, 3);
    resp_text(out, "flags");
    resp_set(out, 1);
    resp_simple(out, "not_key");
    begin_key_step(out, "begin_search", "index", 1);
    write_pair(out, "index", 1);
    begin_key_step(out, "find_keys", "range", 3);
    write_pair(out, "lastkey", c->arity < 0 ? -1 : 0);
    write_pair(out, "keystep", 1);
    write_pair(out, "limit", 0);
}

static void write_info(struct resp_out *out, const struct command *c)
{
    size_t subs = command_is_sub(c) ? 0 : count_subs(c);

    resp_array(out, 10);
    resp_text(out, c->name);
    resp_integer(out, c->arity);
    write_flags(out, c);
    /* Cluster clients route a shard channel like a key. */
    bool sharded = c->flags & CMD_SHARDED;
    resp_integer(out, sharded ? 1 : c->first);
    resp_integer(out, sharded ? (c->arity < 0 ? -1 : 1) : c->last);
    resp_integer(out, sharded ? 1 : c->step);
    write_acl(out, c);
    write_tips(out, c);
    if (sharded)
        write_shard_channel_spec(out, c);
    else
        write_key_specs(out, c);
    if (subs > 0)
        resp_array(out, subs);
    else
        resp_set(out, 0); /* as in Redis */
    for (size_t i = 0; subs > 0 && i < command_count(); i++)
        if (is_sub_of(command_at(i), c))
            write_info(out, command_at(i));
}

static void write_docs(struct resp_out *out, const struct command *c)
{
    size_t subs = command_is_sub(c) ? 0 : count_subs(c);

    resp_text(out, c->name);
    resp_map(out, 3u + (c->arguments[0] != '\0') + (subs > 0));
    resp_text(out, "summary");
    resp_text(out, c->summary);
    resp_text(out, "since");
    resp_text(out, c->since);
    resp_text(out, "group");
    resp_text(out, c->group);
    if (c->arguments[0] != '\0') {
        resp_text(out, "arguments");
        command_args_write(out, c->arguments);
    }
    if (subs == 0)
        return;
    resp_text(out, "subcommands");
    resp_map(out, subs);
    for (size_t i = 0; i < command_count(); i++)
        if (is_sub_of(command_at(i), c))
            write_docs(out, command_at(i));
}

enum call_result cmd_command(struct call *call)
{
    struct resp_out *out = call_out(call);

    resp_array(out, count_top());
    for (size_t i = 0; i < command_count(); i++)
        if (!command_is_sub(command_at(i)))
            write_info(out, command_at(i));
    return CALL_DONE;
}

enum call_result cmd_command_count(struct call *call)
{
    resp_integer(call_out(call), (int64_t)count_top());
    return CALL_DONE;
}

enum call_result cmd_command_info(struct call *call)
{
    struct resp_out *out = call_out(call);

    resp_array(out, call->argc == 2 ? count_top() : call->argc - 2);
    for (size_t i = 0; call->argc == 2 && i < command_count(); i++)
        if (!command_is_sub(command_at(i)))
            write_info(out, command_at(i));
    for (uint32_t i = 2; i < call->argc; i++) {
        const struct command *c = command_find(call->argv[i]);
        if (c != NULL)
            write_info(out, c);
        else
            resp_null(out);
    }
    return CALL_DONE;
}

enum call_result cmd_command_docs(struct call *call)
{
    struct resp_out *out = call_out(call);
    size_t found = 0;

    for (uint32_t i = 2; i < call->argc; i++)
        found += command_find(call->argv[i]) != NULL;
    resp_map(out, call->argc == 2 ? count_top() : found);
    for (size_t i = 0; call->argc == 2 && i < command_count(); i++)
        if (!command_is_sub(command_at(i)))
            write_docs(out, command_at(i));
    for (uint32_t i = 2; i < call->argc; i++) {
        const struct command *c = command_find(call->argv[i]);
        if (c != NULL)
            write_docs(out, c);
    }
    return CALL_DONE;
}

/* FILTERBY ACLCAT: the names that write_acl() gives. */
static bool in_category(const struct command *c, struct slice category)
{
    struct resp_out names;
    char wanted[40];
    bool found;

    int len = snprintf(wanted, sizeof wanted, "+@%.*s\r\n",
                       (int)(category.len < 32 ? category.len : 32), category.data);
    resp_init(&names);
    write_acl(&names, c);
    found = memmem(buf_head(&names.buf), buf_len(&names.buf), wanted, (size_t)len) != NULL;
    resp_free(&names);
    return found;
}

enum call_result cmd_command_list(struct call *call)
{
    bool pattern = call->argc == 5 && call_is(call, 3, "pattern");
    bool category = call->argc == 5 && call_is(call, 3, "aclcat");
    bool module = call->argc == 5 && call_is(call, 3, "module");

    if (call->argc != 2 && !(call_is(call, 2, "filterby") && (pattern || category || module)))
        return call_syntax_error(call);
    struct resp_out list;
    size_t count = 0;
    resp_init(&list);
    for (size_t i = 0; i < command_count() && !module; i++) {
        const struct command *c = command_at(i);

        if ((pattern && !glob_match(call->argv[4], slice_str(c->name), true)) ||
            (category && !in_category(c, call->argv[4])))
            continue;
        resp_text(&list, c->name);
        count++;
    }
    struct resp_out *out = call_out(call);
    resp_array(out, count);
    resp_take(out, &list);
    return CALL_DONE;
}

/* The keys of the command line behind argument 2. with_flags: and what is done with each. */
static enum call_result reply_keys(struct call *call, bool with_flags)
{
    uint32_t argc = call->argc - 2;
    const struct slice *argv = call->argv + 2;
    const struct command *c = command_lookup(argc, argv);

    if (c == NULL)
        return call_error(call, "ERR Invalid command specified");
    if (!command_names_keys(c))
        return call_error(call, "ERR The command has no key arguments");
    if (!command_arity_ok(c, argc))
        return call_error(call, "ERR Invalid number of arguments specified for command");
    uint32_t count = 0;
    for (uint32_t i = 0; (i = command_next_key(c, argc, argv, i)) != 0;)
        count++;
    if (count == 0 && !(c->flags & CMD_SCRIPT))
        return call_error(call, "ERR Invalid arguments specified for command");
    struct resp_out *out = call_out(call);
    resp_array(out, count);
    for (uint32_t i = 0; (i = command_next_key(c, argc, argv, i)) != 0;) {
        if (with_flags)
            resp_array(out, 2);
        resp_bulk(out, argv[i]);
        if (with_flags)
            write_key_flags(out, command_key_flags(c, argc, argv, i), false);
    }
    return CALL_DONE;
}

enum call_result cmd_command_getkeys(struct call *call)
{
    return reply_keys(call, false);
}

enum call_result cmd_command_getkeysandflags(struct call *call)
{
    return reply_keys(call, true);
}

enum call_result cmd_help(struct call *call)
{
    const char *bar = strchr(call->command->name, '|');
    char parent[40], line[256];

    snprintf(parent, sizeof parent, "%.*s", (int)(bar - call->command->name), call->command->name);
    const struct command *container = command_find(slice_str(parent));
    struct resp_out *out = call_out(call);
    resp_array(out, 1 + 2 * count_subs(container));
    for (char *c = parent; *c != '\0'; c++)
        *c = (char)(*c >= 'a' && *c <= 'z' ? *c & ~0x20 : *c);
    snprintf(line, sizeof line,
             "%s <subcommand> [<arg> [value] [opt] ...]. Subcommands are:", parent);
    resp_simple(out, line);
    for (size_t i = 0; i < command_count(); i++) {
        const struct command *sub = command_at(i);

        if (!is_sub_of(sub, container))
            continue;
        size_t len = 0;
        for (const char *c = strchr(sub->name, '|') + 1; *c != '\0' && len < 40; c++)
            line[len++] = (char)(*c >= 'a' && *c <= 'z' ? *c & ~0x20 : *c);
        line[len] = '\0';
        resp_simple(out, line);
        snprintf(line, sizeof line, "    %s", sub->summary);
        resp_simple(out, line);
    }
    return CALL_DONE;
}

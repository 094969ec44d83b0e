/* The keys that an encoded request names (core/linearizable/data/data_request.h). Safety does not depend on the keys, because
 * shards and coordinators check each key that a command uses. */
#include "core/linearizable/group/group_keys.h"
#include "base/err.h"
#include "core/command/command_keys.h"
#include "core/linearizable/data/data_request.h"

#define FEW_ARGUMENTS 16

struct visitor {
    void (*visit)(void *, struct slice);
    void *arg;
    bool writes;
    struct group_key_use *reach;
};

static void visit_arguments(const struct visitor *v, uint32_t argc, const struct slice *argv)
{
    int line = command_keys_line(argc, argv);
    uint64_t flags = line >= 0 ? command_keys_flags(line) : 0;
    uint32_t key = line >= 0 ? command_keys_next(line, argc, argv, 0) : 0;

    v->reach->values |= line < 0 || command_keys_uses_values(line);
    /* The name of a lock is no key. Locks and leases are in shard 0, where a request without keys goes. */
    if (flags & CMD_COORDINATION && !(flags & CMD_KEYSPACE))
        return;
    if (key == 0 && (flags & (CMD_KEYSPACE | CMD_COORDINATION)) == CMD_KEYSPACE)
        v->reach->all = true;
    for (; key != 0; key = command_keys_next(line, argc, argv, key))
        if (argv[key].len <= LIMIT_KEY)
            v->visit(v->arg, argv[key]);
    if (!(flags & (CMD_SCRIPT | CMD_SORTS)))
        return;
    uint32_t script = flags & CMD_SORTS ? command_keys_pattern(line, argc, argv)
                                        : command_keys_count_at(flags) != 0 && argc > 1;

    if (script != 0) {
        v->reach->unforeseen = true;
        v->reach->script = argv[script];
    } else if (flags & CMD_SCRIPT && v->writes) {
        v->reach->all = true; /* all shards store all scripts */
    }
}

static int visit_command(const struct visitor *v, struct slice *rest, bool only_keys)
{
    struct slice few[FEW_ARGUMENTS], after = *rest;
    const struct slice *argv = few;
    struct buf many = {0};
    uint64_t count;
    uint32_t argc = 0;
    int rc = varint_take(&after, &count) && count > 0 ? 0 : -ERR_FORMAT;

    if (rc == 0 && count > FEW_ARGUMENTS) {
        rc = data_request_take_command(rest, &many, &argc);
        argv = (const void *)many.data;
    } else if (rc == 0) {
        while (argc < count && varint_take_string(&after, &few[argc]))
            argc++;
        rc = argc == count ? 0 : -ERR_FORMAT;
        *rest = after;
    }
    if (rc == 0 && !only_keys)
        visit_arguments(v, argc, argv);
    for (uint32_t i = 0; rc == 0 && only_keys && i < argc; i++)
        if (argv[i].len <= LIMIT_KEY)
            v->visit(v->arg, argv[i]);
    if (many.data != NULL)
        buf_free(&many);
    return rc;
}

int group_keys_visit(struct slice request, uint32_t flags, void (*visit)(void *, struct slice),
                     void *arg, struct group_key_use *reach)
{
    const struct visitor v = {visit, arg, flags & GROUP_WRITE, reach};
    struct slice head, key;
    uint64_t watches = 0;
    int rc = 0;

    *reach = (struct group_key_use){.values = true};
    if (flags & GROUP_SCRIPT && !varint_take_string(&request, &head))
        return 0;
    data_request_take_user(&request);
    if (!slice_take(&request, 2, &head) ||
        (head.data[0] == DATA_REQUEST_EXEC && !varint_take(&request, &watches)))
        return 0;
    bool only_keys = head.data[0] == DATA_REQUEST_WATCH;

    reach->no_touch = head.data[1] & DATA_REQUEST_NO_TOUCH;
    reach->watches = watches > 0 || only_keys;
    for (; watches > 0; watches--) {
        if (!varint_take_string(&request, &key) || !slice_take(&request, DATA_WATCH_BYTES, &head))
            return 0;
        if (key.len <= LIMIT_KEY)
            visit(arg, key);
    }
    reach->values = false;
    while (rc == 0 && request.len > 0)
        rc = visit_command(&v, &request, only_keys);
    reach->values |= rc != 0;
    return rc == -ERR_NOMEM ? rc : 0;
}

/* Which arguments of a command are keys, and what the command does with each. Pure. */
#include "workers/client/command.h"

#include "base/number.h"

#include <strings.h>

struct sort_keys {
    uint32_t store, pattern;
};

/* The options must be read as core/linearizable/collection/data_cmd_sort.c reads them: the last STORE counts. */
static struct sort_keys find_sort_keys(uint32_t argc, const struct slice *argv)
{
    struct sort_keys keys = {0};

    for (uint32_t i = 2; i + 1 < argc; i++) {
        if (slice_is_word(argv[i], "limit")) {
            i += 2;
        } else if (slice_is_word(argv[i], "store")) {
            keys.store = ++i;
        } else if (slice_is_word(argv[i], "by") || slice_is_word(argv[i], "get")) {
            i++;
            if (keys.pattern == 0 && argv[i].len > 0 &&
                memchr(argv[i].data, '*', argv[i].len) != NULL)
                keys.pattern = i;
        }
    }
    return keys;
}

/* The options must be read as core/linearizable/geo/data_cmd_geosearch.c reads them. They follow the required arguments. */
static uint32_t find_geo_store(const struct command *c, uint32_t argc, const struct slice *argv)
{
    uint32_t store = 0;

    for (uint32_t i = (uint32_t)-c->arity; i + 1 < argc; i++) {
        if (slice_is_word(argv[i], "store") || slice_is_word(argv[i], "storedist"))
            store = ++i;
    }
    return store;
}

/* The options must be read as core/linearizable/stream/data_cmd_xread.c reads them: a group may be named "streams". */
static uint32_t next_stream_key(uint32_t argc, const struct slice *argv, uint32_t key)
{
    uint32_t i = 1;

    while (i < argc && !slice_is_word(argv[i], "streams"))
        i += slice_is_word(argv[i], "group") ? 3 : slice_is_word(argv[i], "noack") ? 1 : 2;
    if (i >= argc || (argc - i) % 2 == 0)
        return 0;
    key = (key > i ? key : i) + 1;
    return key <= i + (argc - i) / 2 ? key : 0;
}

/* A command with an invalid count fails before it reads any of these keys. */
static uint32_t next_counted_key(uint32_t at, uint32_t argc, const struct slice *argv, uint32_t key)
{
    int64_t count;

    key = (key > at ? key : at) + 1;
    return key < argc && number_parse_int64(argv[at], &count) && count < argc - at &&
                   key - at <= count
               ? key
               : 0;
}

uint32_t command_next_key(const struct command *c, uint32_t argc, const struct slice *argv,
                          uint32_t key)
{
    uint32_t last = c->last < 0 ? argc - (uint32_t)-c->last : (uint32_t)c->last;
    uint32_t next = key == 0 ? (uint32_t)c->first : key + (uint32_t)c->step;

    if (c->first != 0 && next <= last && next < argc)
        return next;
    if (c->flags & CMD_READS_STREAMS)
        return next_stream_key(argc, argv, key);
    if (c->flags & CMD_GEO_STORES && key == 1)
        return find_geo_store(c, argc, argv);
    if (c->flags & CMD_SORTS && c->flags & CMD_WRITE && key == 1)
        return find_sort_keys(argc, argv).store;
    return command_numkeys_at(c) != 0 ? next_counted_key(command_numkeys_at(c), argc, argv, key)
                                      : 0;
}

uint32_t command_key_pattern(const struct command *c, uint32_t argc, const struct slice *argv)
{
    return c->flags & CMD_SORTS ? find_sort_keys(argc, argv).pattern : 0;
}

uint64_t command_spec_flags(const struct command *c, bool rest)
{
    uint64_t flags = (rest ? c->key_flags >> KEY_REST_SHIFT : c->key_flags) & KEY_ALL;

    if (flags != 0 || rest)
        return flags;
    return c->flags & CMD_WRITE ? KEY_RW | KEY_UPDATE : KEY_RO | KEY_ACCESS;
}

static uint64_t flags_of_set(uint32_t argc, const struct slice *argv)
{
    for (uint32_t i = 3; i < argc; i++)
        if (slice_is_word(argv[i], "get"))
            return KEY_RW | KEY_ACCESS | KEY_UPDATE;
    return KEY_OW | KEY_UPDATE;
}

static uint64_t flags_of_bitfield(uint32_t argc, const struct slice *argv)
{
    uint32_t i = 2;

    while (i < argc && (slice_is_word(argv[i], "get") || slice_is_word(argv[i], "overflow")))
        i += slice_is_word(argv[i], "get") ? 3 : 2;
    return i == argc ? KEY_RO | KEY_ACCESS : KEY_RW | KEY_ACCESS | KEY_UPDATE;
}

uint64_t command_key_flags(const struct command *c, uint32_t argc, const struct slice *argv,
                           uint32_t key)
{
    if (c->flags & CMD_VARIABLE_KEYS)
        return c->flags & CMD_SET_OPTIONS ? flags_of_set(argc, argv)
                                          : flags_of_bitfield(argc, argv);
    return command_spec_flags(c, key > (uint32_t)c->first && command_spec_flags(c, true) != 0);
}

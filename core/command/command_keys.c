/* Which arguments of a command are keys. Pure. */
#include "core/command/command_keys.h"

#include "base/check.h"
#include "base/number.h"

#define IRREGULAR                                                                                  \
    (CMD_COORDINATION | CMD_READS_STREAMS | CMD_GEO_STORES | CMD_SORTS | CMD_NUMKEYS_AT_1 |        \
     CMD_NUMKEYS_AT_2)

static const struct key_spec {
    const char *name;
    uint64_t flags;
    int arity, first, last, step;
    uint32_t key_flags;
} specs[] = {
#define X(name, run, data, arity, flags, first, last, step, key_flags, ...)                        \
    {name, flags, arity, first, last, step, key_flags},
#include "core/command/command.def"
#undef X
};

static const struct key_spec *spec_of(int line)
{
    ASSERT(line >= 0 && (size_t)line < sizeof specs / sizeof *specs);
    return &specs[line];
}

int command_keys_line(uint32_t argc, const struct slice *argv)
{
    ASSERT(argc >= 1);
    int line = command_table_find(argv[0]);

    /* "CONFIG|GET" is a name in the table, but not a command. */
    if (line < 0 || memchr(argv[0].data, '|', argv[0].len) != NULL)
        return -1;
    if (!(specs[line].flags & CMD_CONTAINER) || argc < 2)
        return line;
    return command_table_find_sub(specs[line].name, argv[1]);
}

uint64_t command_keys_flags(int line)
{
    return spec_of(line)->flags;
}

bool command_keys_uses_values(int line)
{
    const struct key_spec *c = spec_of(line);

    return c->flags & IRREGULAR ||
           !(c->flags & CMD_COUNTS_KEYS || c->key_flags == (KEY_RM | KEY_DELETE));
}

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
static uint32_t find_geo_store(const struct key_spec *c, uint32_t argc, const struct slice *argv)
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

/* The options must be read as core/linearizable/changes/data_cmd_changes.c reads them. CW.REVISION has either a key or
 * this option, so a key may be named SHARD. */
static uint32_t find_shard(const struct key_spec *c, uint32_t argc, const struct slice *argv)
{
    const uint64_t of_revision = CMD_COORDINATION | CMD_KEYSPACE | CMD_READONLY;
    uint32_t shard = 0;

    if ((c->flags & of_revision) == of_revision && c->first == 1)
        return argc == 3 && slice_is_word(argv[1], "shard") ? 2 : 0;
    for (uint32_t i = 2; c->flags & CMD_FILTERS_KEYS && i + 1 < argc; i += 2)
        if (slice_is_word(argv[i], "shard"))
            shard = i + 1;
    return shard;
}

uint32_t command_keys_shard_at(int line, uint32_t argc, const struct slice *argv)
{
    return find_shard(spec_of(line), argc, argv);
}

/* `next` is the key that the table's range gives, or 0. Apart, so that the common case saves no registers. */
__attribute__((noinline)) static uint32_t next_irregular_key(const struct key_spec *c,
                                                             uint32_t argc,
                                                             const struct slice *argv, uint32_t key,
                                                             uint32_t next)
{
    uint32_t count_at = command_keys_count_at(c->flags);

    if (c->flags & CMD_COORDINATION && find_shard(c, argc, argv) != 0)
        return 0;
    if (next != 0)
        return next;
    if (c->flags & CMD_READS_STREAMS)
        return next_stream_key(argc, argv, key);
    if (c->flags & CMD_GEO_STORES && key == 1)
        return find_geo_store(c, argc, argv);
    if (c->flags & CMD_SORTS && c->flags & CMD_WRITE && key == 1)
        return find_sort_keys(argc, argv).store;
    return count_at != 0 ? next_counted_key(count_at, argc, argv, key) : 0;
}

uint32_t command_keys_next(int line, uint32_t argc, const struct slice *argv, uint32_t key)
{
    const struct key_spec *c = spec_of(line);
    int64_t last = c->last < 0 ? (int64_t)argc + c->last : c->last;
    uint32_t next = key == 0 ? (uint32_t)c->first : key + (uint32_t)c->step;

    if (c->first == 0 || next > last || next >= argc)
        next = 0;
    return c->flags & IRREGULAR ? next_irregular_key(c, argc, argv, key, next) : next;
}

uint32_t command_keys_pattern(int line, uint32_t argc, const struct slice *argv)
{
    return spec_of(line)->flags & CMD_SORTS ? find_sort_keys(argc, argv).pattern : 0;
}

/* Which arguments of a command are keys, and what the command does with each. Pure. */
#include "workers/client/command.h"

#include <strings.h>

static bool is_word(struct slice argument, const char *word)
{
    return argument.len == strlen(word) &&
           strncasecmp((const char *)argument.data, word, argument.len) == 0;
}

uint32_t command_next_key(const struct command *c, uint32_t argc, uint32_t key)
{
    uint32_t last = c->last < 0 ? argc - (uint32_t)-c->last : (uint32_t)c->last;

    key += (uint32_t)c->step;
    return key <= last && key < argc ? key : 0;
}

uint64_t command_spec_flags(const struct command *c, bool rest)
{
    uint64_t flags = (rest ? c->flags >> KEY_REST_SHIFT : c->flags) & KEY_ALL;

    if (flags != 0 || rest)
        return flags;
    return c->flags & CMD_WRITE ? KEY_RW | KEY_UPDATE : KEY_RO | KEY_ACCESS;
}

static uint64_t flags_of_set(uint32_t argc, const struct slice *argv)
{
    for (uint32_t i = 3; i < argc; i++)
        if (is_word(argv[i], "get"))
            return KEY_RW | KEY_ACCESS | KEY_UPDATE;
    return KEY_OW | KEY_UPDATE;
}

static uint64_t flags_of_bitfield(uint32_t argc, const struct slice *argv)
{
    uint32_t i = 2;

    while (i < argc && (is_word(argv[i], "get") || is_word(argv[i], "overflow")))
        i += is_word(argv[i], "get") ? 3 : 2;
    return i == argc ? KEY_RO | KEY_ACCESS : KEY_RW | KEY_ACCESS | KEY_UPDATE;
}

uint64_t command_key_flags(const struct command *c, uint32_t argc, const struct slice *argv,
                           uint32_t key)
{
    if (c->flags & CMD_VARIABLE_KEYS)
        return c->run == cmd_set ? flags_of_set(argc, argv) : flags_of_bitfield(argc, argv);
    return command_spec_flags(c, key > (uint32_t)c->first && command_spec_flags(c, true) != 0);
}

/* Which arguments of a command are keys. Pure.
 *
 * A line is a line of command.def, counted from 0. A key is the index of an argument. Any argc of at least 1 is safe,
 * even if it does not suit the command. */
#ifndef CLOCKWISE_CORE_COMMAND_COMMAND_KEYS_H
#define CLOCKWISE_CORE_COMMAND_COMMAND_KEYS_H

#include "core/command/command_table.h"

/* The line of the command that the arguments name, or -1. For a container with arguments, it is the subcommand's. */
int command_keys_line(uint32_t argc, const struct slice *argv);

/* The line's CMD_ flags. */
uint64_t command_keys_flags(int line);

/* False if the command only counts or deletes its keys. */
bool command_keys_uses_values(int line);

/* The key after `key`, or 0 if there is none. The first key comes after 0. */
uint32_t command_keys_next(int line, uint32_t argc, const struct slice *argv, uint32_t key);

/* The first pattern of SORT's BY or GET that can name any key, or 0. */
uint32_t command_keys_pattern(int line, uint32_t argc, const struct slice *argv);

/* The argument with the number after the option SHARD of CW.CHANGES or CW.REVISION, or 0. */
uint32_t command_keys_shard_at(int line, uint32_t argc, const struct slice *argv);

/* The argument that counts the keys after it, or 0. */
static inline uint32_t command_keys_count_at(uint64_t flags)
{
    return flags & CMD_NUMKEYS_AT_1 ? 1 : flags & CMD_NUMKEYS_AT_2 ? 2 : 0;
}

#endif

/* The command table. Runs in workers. */
#include "workers/table/command.h"

#include "base/check.h"
#include "core/linearizable/data/data.h"
#include "workers/table/command_refused.h"

#define NAME_MAX_LEN (COMMAND_NAME_SIZE - 1)

static const struct command commands[] = {
#define X(name, run, data, arity, flags, first, last, step, key_flags, acl, ...)                   \
    {name,       run,       arity,                                                                 \
     flags,      first,     last,                                                                  \
     step,       key_flags, (acl) | ((flags)&CMD_MAY_BLOCK ? ACL_BLOCKING : 0),                    \
     __VA_ARGS__},
#include "core/command/command.def"
#undef X
};

static_assert(sizeof commands / sizeof *commands <= COMMAND_MOST, "too many commands");

static bool is_sub[sizeof commands / sizeof *commands];

__attribute__((constructor)) static void find_subcommands(void)
{
    for (size_t i = 0; i < command_count(); i++)
        is_sub[i] = strchr(commands[i].name, '|') != NULL;
}

void command_setup(void)
{
    command_refused_setup();
}

static const struct command *command_in_line(int line)
{
    return line >= 0 ? &commands[line] : NULL;
}

const struct command *command_find(struct slice name)
{
    return command_in_line(command_table_find(name));
}

const struct command *command_at(size_t index)
{
    ASSERT(index < command_count());
    return &commands[index];
}

size_t command_count(void)
{
    return sizeof commands / sizeof *commands;
}

int command_line(const struct command *c)
{
    return (int)(c - commands);
}

const struct data_command *command_data(const struct command *c)
{
    return data_command_at((size_t)(c - commands));
}

const char *command_title(const struct command *c, char title[COMMAND_NAME_SIZE])
{
    size_t i = 0;

    for (; c->name[i] != '\0' && i < NAME_MAX_LEN; i++) {
        char letter = c->name[i];

        title[i] = (char)(letter == '|'                    ? ' '
                          : letter >= 'a' && letter <= 'z' ? letter & ~0x20
                                                           : letter);
    }
    title[i] = '\0';
    return title;
}

bool command_is_sub(const struct command *c)
{
    return is_sub[command_line(c)];
}

bool command_is_container(const struct command *c)
{
    return c->flags & CMD_CONTAINER;
}

bool command_arity_ok(const struct command *c, uint32_t argc)
{
    return c->arity >= 0 ? argc == (uint32_t)c->arity : argc >= (uint32_t)-c->arity;
}

const struct command *command_lookup(uint32_t argc, const struct slice *argv)
{
    return command_in_line(command_keys_line(argc, argv));
}

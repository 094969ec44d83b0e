/* The index of command names. Pure. */
#include "core/command/command_table.h"

#include <string.h>

#define INDEX_SIZE 1024 /* a power of two, more than twice the commands */

static const char *const names[] = {
#define X(name, ...) name,
#include "core/command/command.def"
#undef X
};

_Static_assert(sizeof names / sizeof *names * 2 < INDEX_SIZE, "the index is too small");

/* Open addressing; 0: free, else the line plus 1. */
static uint16_t name_index[INDEX_SIZE];

static uint8_t lower(uint8_t c)
{
    return c >= 'A' && c <= 'Z' ? c | 0x20 : c;
}

static uint32_t hash_name(struct slice name)
{
    uint32_t h = 2166136261u;

    for (size_t i = 0; i < name.len; i++)
        h = (h ^ lower(name.data[i])) * 16777619u;
    return h ^ h >> 15;
}

static bool same_name(const char *name, struct slice given)
{
    for (size_t i = 0; i < given.len; i++)
        if ((uint8_t)name[i] != lower(given.data[i]) || name[i] == '\0')
            return false;
    return name[given.len] == '\0';
}

__attribute__((constructor)) static void fill_index(void)
{
    for (size_t line = 0; line < sizeof names / sizeof *names; line++) {
        uint32_t at = hash_name(slice_str(names[line])) % INDEX_SIZE;

        while (name_index[at] != 0)
            at = (at + 1) % INDEX_SIZE;
        name_index[at] = (uint16_t)(line + 1);
    }
}

int command_table_find(struct slice name)
{
    if (name.len >= COMMAND_NAME_SIZE)
        return -1;
    for (uint32_t at = hash_name(name) % INDEX_SIZE; name_index[at] != 0;
         at = (at + 1) % INDEX_SIZE)
        if (same_name(names[name_index[at] - 1], name))
            return name_index[at] - 1;
    return -1;
}

/* The word ends at a NUL byte. */
int command_table_find_sub(const char *container, struct slice word)
{
    uint8_t name[COMMAND_NAME_SIZE];
    size_t len = 0;

    for (; container[len] != '\0'; len++)
        name[len] = (uint8_t)container[len];
    name[len++] = '|';
    for (size_t i = 0; i < word.len && word.data[i] != '\0' && len < sizeof name; i++)
        name[len++] = word.data[i];
    return command_table_find(slice_of(name, len));
}

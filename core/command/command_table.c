/* The index of command names. Pure. */
#include "core/command/command_table.h"

#include <string.h>

#define INDEX_SIZE 1024 /* a power of two, more than twice the commands */

static const char *const names[] = {
#define X(name, ...) name,
#include "core/command/command.def"
#undef X
};

static_assert(sizeof names / sizeof *names * 2 < INDEX_SIZE, "the index is too small");

/* Open addressing. A name's word is its last eight bytes in lower case, so most lookups compare no string. */
static struct slot {
    uint64_t word;
    uint16_t len; /* 0: free */
    uint16_t line;
} name_index[INDEX_SIZE];

static uint8_t lower_case[256];

static uint64_t word_of(struct slice name)
{
    uint64_t word = 0;

    for (size_t i = 0; i < name.len; i++)
        word = word << 8 | lower_case[name.data[i]];
    return word;
}

static uint32_t first_slot(uint64_t word, size_t len)
{
    return (uint32_t)((word + len) * UINT64_C(0x9e3779b97f4a7c15) >> 48) % INDEX_SIZE;
}

static bool same_start(const char *name, struct slice given)
{
    for (size_t i = 0; i + sizeof(uint64_t) < given.len; i++)
        if ((uint8_t)name[i] != lower_case[given.data[i]])
            return false;
    return true;
}

__attribute__((constructor)) static void fill_index(void)
{
    for (unsigned c = 0; c < sizeof lower_case; c++)
        lower_case[c] = (uint8_t)(c >= 'A' && c <= 'Z' ? c | 0x20 : c);
    for (size_t line = 0; line < sizeof names / sizeof *names; line++) {
        struct slice name = slice_str(names[line]);
        uint32_t at = first_slot(word_of(name), name.len);

        while (name_index[at].len != 0)
            at = (at + 1) % INDEX_SIZE;
        name_index[at] = (struct slot){word_of(name), (uint16_t)name.len, (uint16_t)line};
    }
}

int command_table_find(struct slice name)
{
    if (name.len >= COMMAND_NAME_SIZE)
        return -1;
    uint64_t word = word_of(name);

    for (uint32_t at = first_slot(word, name.len); name_index[at].len != 0;
         at = (at + 1) % INDEX_SIZE) {
        const struct slot *slot = &name_index[at];

        if (slot->word == word && slot->len == name.len && same_start(names[slot->line], name))
            return slot->line;
    }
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

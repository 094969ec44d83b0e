/* A hash table from names to small structs. */
#ifndef CLOCKWISE_TOOLS_MOVE_COPY_NAME_TABLE_H
#define CLOCKWISE_TOOLS_MOVE_COPY_NAME_TABLE_H

#include "base/hashmap.h"
#include "tools/move/copy/copy.h"

/* The first member of each entry. */
struct name_entry {
    struct hashmap_node node;
    struct slice name;
};

/* Initialize it as {.entry_bytes = sizeof(ENTRY)}. */
struct name_table {
    size_t entry_bytes;
    struct hashmap map;
    uint64_t seed, bytes;
};

void *name_table_find(const struct name_table *t, struct slice name);

/* Finds the entry, or adds one of zeros. At the table's limit, or without memory, it stops the copy and returns NULL. */
void *name_table_add(struct copy *c, struct name_table *t, struct slice name);

/* Removes the entry if there is one. */
void name_table_remove(struct name_table *t, struct slice name);
void name_table_clear(struct name_table *t);

/* As hashmap_next(). */
static inline void *name_table_next(const struct name_table *t, const void *entry)
{
    return hashmap_next(&t->map, entry);
}

#endif

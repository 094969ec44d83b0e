/* A hash table from names to small structs. See name_table.h. */
#include "tools/move/copy/name_table.h"

#include "base/hash.h"
#include "base/rand.h"

#define TABLE_BYTES ((uint64_t)1 << 30)

void *name_table_find(const struct name_table *t, struct slice name)
{
    if (t->map.count == 0)
        return NULL;
    struct name_entry *e = hashmap_find(&t->map, hash64_seed(name.data, name.len, t->seed));

    while (e != NULL && !slice_equal(e->name, name))
        e = hashmap_find_next(&e->node);
    return e;
}

void *name_table_add(struct copy *c, struct name_table *t, struct slice name)
{
    struct name_entry *e = name_table_find(t, name);

    if (e != NULL)
        return e;
    if (t->bytes > TABLE_BYTES || (e = calloc(1, t->entry_bytes + name.len)) == NULL) {
        copy_fail(
            c, COPY_STOP,
            "out of memory for the names of %zu keys or consumers; export fewer keys with --match",
            t->map.count);
        return NULL;
    }
    uint8_t *bytes = (uint8_t *)e + t->entry_bytes;

    slice_copy(bytes, name);
    e->name = slice_of(bytes, name.len);
    while (t->seed == 0)
        t->seed = rand_id();
    t->bytes += t->entry_bytes + name.len;
    hashmap_add(&t->map, &e->node, hash64_seed(name.data, name.len, t->seed));
    return e;
}

static void remove_entry(struct name_table *t, struct name_entry *e)
{
    t->bytes -= t->entry_bytes + e->name.len;
    hashmap_remove(&t->map, &e->node);
    free(e);
}

void name_table_remove(struct name_table *t, struct slice name)
{
    struct name_entry *e = name_table_find(t, name);

    if (e != NULL)
        remove_entry(t, e);
}

void name_table_clear(struct name_table *t)
{
    for (struct name_entry *e = name_table_next(t, NULL), *next; e != NULL; e = next) {
        next = name_table_next(t, e);
        remove_entry(t, e);
    }
    hashmap_free(&t->map);
}

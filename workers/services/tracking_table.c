/* The table of tracked keys. */
#include "workers/services/tracking_table.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"

#include <stdlib.h>

#define TRIM_ITEMS 2048

struct tracking_item {
    struct hashmap_node node;
    struct tracking_key *key;
    struct tracking_reader *reader;
    LIST_ENTRY(tracking_item) of_key, of_reader;
};

/* It has at least one item. */
struct tracking_key {
    struct hashmap_node node;
    TAILQ_ENTRY(tracking_key) by_age;
    LIST_HEAD(, tracking_item) items;
    uint32_t len;
    uint8_t name[];
};

struct tracking_reader {
    void *client; /* NULL once it is dropped */
    LIST_HEAD(, tracking_item) items;
    struct tracking_reader *next_dropped;
};

void tracking_table_open(struct tracking_table *t, tracking_notify_fn *notify, uint64_t seed)
{
    *t = (struct tracking_table){.notify = notify, .seed = seed};
    TAILQ_INIT(&t->by_age);
}

void tracking_table_close(struct tracking_table *t)
{
    while (tracking_table_trim(t, SIZE_MAX, SIZE_MAX))
        continue;
    ASSERT(t->bytes == 0);
    hashmap_free(&t->keys);
    hashmap_free(&t->items);
}

static struct tracking_key *find_key(const struct tracking_table *t, struct slice name,
                                     uint64_t hash)
{
    struct tracking_key *key = hashmap_find(&t->keys, hash);

    while (key != NULL && !slice_equal(slice_of(key->name, key->len), name))
        key = hashmap_find_next(&key->node);
    return key;
}

static uint64_t item_hash(const struct tracking_reader *reader, uint64_t key_hash)
{
    uintptr_t address = (uintptr_t)reader;

    return hash64_seed(&address, sizeof address, key_hash);
}

static bool has_item(const struct tracking_table *t, const struct tracking_reader *reader,
                     const struct tracking_key *key)
{
    const struct tracking_item *item = hashmap_find(&t->items, item_hash(reader, key->node.hash));

    while (item != NULL && (item->key != key || item->reader != reader))
        item = hashmap_find_next(&item->node);
    return item != NULL;
}

static struct tracking_key *add_key(struct tracking_table *t, struct slice name, uint64_t hash)
{
    struct tracking_key *key = malloc(sizeof *key + name.len);

    if (key == NULL)
        return NULL;
    LIST_INIT(&key->items);
    key->len = (uint32_t)name.len;
    slice_copy(key->name, name);
    hashmap_add(&t->keys, &key->node, hash);
    TAILQ_INSERT_TAIL(&t->by_age, key, by_age);
    t->bytes += tracking_table_block_bytes(sizeof *key + name.len);
    return key;
}

int tracking_table_add(struct tracking_table *t, struct tracking_reader **reader, void *client,
                       struct slice name)
{
    uint64_t hash = hash64_seed(name.data, name.len, t->seed);
    struct tracking_key *key = find_key(t, name, hash);

    ASSERT(client != NULL && (*reader == NULL || (*reader)->client == client));
    if (*reader == NULL && (*reader = calloc(1, sizeof **reader)) == NULL)
        return -ERR_NOMEM;
    (*reader)->client = client;
    if (key != NULL) {
        TAILQ_REMOVE(&t->by_age, key, by_age);
        TAILQ_INSERT_TAIL(&t->by_age, key, by_age);
        if (has_item(t, *reader, key))
            return 0;
    }
    struct tracking_item *item = malloc(sizeof *item);

    if (item == NULL || (key == NULL && (key = add_key(t, name, hash)) == NULL)) {
        free(item);
        return -ERR_NOMEM;
    }
    item->key = key;
    item->reader = *reader;
    hashmap_add(&t->items, &item->node, item_hash(*reader, hash));
    LIST_INSERT_HEAD(&key->items, item, of_key);
    LIST_INSERT_HEAD(&(*reader)->items, item, of_reader);
    t->bytes += tracking_table_block_bytes(sizeof *item);
    return 0;
}

/* The key goes with its last item. */
static void remove_item(struct tracking_table *t, struct tracking_item *item)
{
    struct tracking_key *key = item->key;

    hashmap_remove(&t->items, &item->node);
    LIST_REMOVE(item, of_key);
    LIST_REMOVE(item, of_reader);
    t->bytes -= tracking_table_block_bytes(sizeof *item);
    free(item);
    if (!LIST_EMPTY(&key->items))
        return;
    hashmap_remove(&t->keys, &key->node);
    TAILQ_REMOVE(&t->by_age, key, by_age);
    t->bytes -= tracking_table_block_bytes(sizeof *key + key->len);
    free(key);
}

static void invalidate_item(struct tracking_table *t, struct tracking_item *item)
{
    if (item->reader->client != NULL)
        t->notify(item->reader->client, slice_of(item->key->name, item->key->len));
    remove_item(t, item);
}

void tracking_table_invalidate(struct tracking_table *t, struct slice name,
                               bool (*selects)(const void *arg, const void *client),
                               const void *arg)
{
    struct tracking_key *key = find_key(t, name, hash64_seed(name.data, name.len, t->seed));

    for (struct tracking_item *item = key != NULL ? LIST_FIRST(&key->items) : NULL, *next;
         item != NULL; item = next) {
        next = LIST_NEXT(item, of_key);
        if (item->reader->client == NULL || selects(arg, item->reader->client))
            invalidate_item(t, item);
    }
}

void tracking_table_drop(struct tracking_table *t, struct tracking_reader **reader)
{
    if (*reader == NULL)
        return;
    (*reader)->client = NULL;
    (*reader)->next_dropped = t->dropped;
    t->dropped = *reader;
    *reader = NULL;
}

size_t tracking_table_bytes(const struct tracking_table *t)
{
    return t->bytes + (t->keys.mask + t->items.mask) * sizeof(struct hashmap_node *);
}

bool tracking_table_trim(struct tracking_table *t, size_t most_keys, size_t most_bytes)
{
    for (unsigned work = 0; work < TRIM_ITEMS; work++) {
        struct tracking_reader *reader = t->dropped;

        if (reader != NULL && LIST_EMPTY(&reader->items)) {
            t->dropped = reader->next_dropped;
            free(reader);
        } else if (reader != NULL) {
            remove_item(t, LIST_FIRST(&reader->items));
        } else if (t->keys.count > most_keys ||
                   (t->keys.count > 0 && tracking_table_bytes(t) > most_bytes)) {
            invalidate_item(t, LIST_FIRST(&TAILQ_FIRST(&t->by_age)->items));
        } else {
            return false;
        }
    }
    return true;
}

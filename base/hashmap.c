/* The hash table. See hashmap.h. */
#include "base/hashmap.h"

#include "base/check.h"

#include <stdlib.h>

/* A table keeps this many buckets, so that a load that comes in bursts moves no entries. */
#define KEPT_BUCKETS 4096

/* A table shrinks while it has more than this many buckets per entry. */
#define SPARSE 8

static struct hashmap_node **bucket_of(struct hashmap *map, uint64_t hash)
{
    return map->buckets != NULL ? &map->buckets[hashmap_bucket_number(map, hash)] : &map->only;
}

static void push(struct hashmap *map, struct hashmap_node *node)
{
    struct hashmap_node **bucket = bucket_of(map, node->hash);

    node->next = *bucket;
    *bucket = node;
}

/* Move a bucket's entries to where they belong now. */
static void redistribute(struct hashmap *map, size_t number)
{
    struct hashmap_node *node = map->buckets[number];

    map->buckets[number] = NULL;
    for (struct hashmap_node *next; node != NULL; node = next) {
        next = node->next;
        push(map, node);
    }
}

static void add_bucket(struct hashmap *map)
{
    if (map->last == map->mask) {
        struct hashmap_node **buckets = realloc(map->buckets, 2 * (map->mask + 1) * sizeof(void *));

        if (buckets == NULL)
            return;
        if (map->mask == 0)
            buckets[0] = map->only;
        map->buckets = buckets;
        map->mask = 2 * map->mask + 1;
    }
    map->buckets[++map->last] = NULL;
    redistribute(map, map->last & map->mask >> 1);
}

static void drop_buckets(struct hashmap *map)
{
    for (int i = 0; i < 2 * SPARSE && map->last >= KEPT_BUCKETS; i++) {
        redistribute(map, map->last--);
        if (map->last == map->mask >> 1) {
            struct hashmap_node **buckets = realloc(map->buckets, (map->last + 1) * sizeof(void *));

            map->buckets = buckets != NULL ? buckets : map->buckets;
            map->mask = map->last;
        }
    }
}

void hashmap_add(struct hashmap *map, struct hashmap_node *node, uint64_t hash)
{
    if (++map->count > map->last + 1)
        add_bucket(map);
    else if (map->last >= KEPT_BUCKETS && map->count < map->last / SPARSE)
        drop_buckets(map);
    node->hash = hash;
    push(map, node);
}

void hashmap_remove(struct hashmap *map, struct hashmap_node *node)
{
    struct hashmap_node **link = bucket_of(map, node->hash);

    for (; *link != node; link = &(*link)->next)
        ASSERT(*link != NULL);
    *link = node->next;
    if (--map->count == 0 && map->last >= KEPT_BUCKETS)
        hashmap_free(map);
}

void *hashmap_next(const struct hashmap *map, const struct hashmap_node *node)
{
    if (node != NULL && node->next != NULL)
        return node->next;
    if (map->buckets == NULL)
        return node == NULL ? map->only : NULL;
    for (size_t i = node != NULL ? hashmap_bucket_number(map, node->hash) + 1 : 0; i <= map->last;
         i++)
        if (map->buckets[i] != NULL)
            return map->buckets[i];
    return NULL;
}

void hashmap_free(struct hashmap *map)
{
    free(map->buckets);
    *map = (struct hashmap){0};
}

void hashmap_free_entries(struct hashmap *map)
{
    for (struct hashmap_node *node = hashmap_next(map, NULL), *next; node != NULL; node = next) {
        next = hashmap_next(map, node);
        free(node);
    }
    hashmap_free(map);
}

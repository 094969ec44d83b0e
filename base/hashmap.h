/* A chained hash table whose entries the caller allocates. An entry is a struct whose first member is a struct
 * hashmap_node. The table knows only hashes: the caller computes them, with a secret seed if clients choose the keys,
 * and compares the keys of the entries that a lookup yields.
 *
 * The table grows and shrinks a bucket at a time (linear hashing; Litwin, 1980), so no call moves many entries. It
 * only allocates, so core/ may use it where it may allocate. */
#ifndef CLOCKWISE_BASE_HASHMAP_H
#define CLOCKWISE_BASE_HASHMAP_H

#include <stddef.h>
#include <stdint.h>

struct hashmap_node {
    struct hashmap_node *next;
    uint64_t hash; /* its low bits choose the bucket */
};

/* All zero is empty. */
struct hashmap {
    struct hashmap_node **buckets; /* mask + 1 of them, or NULL */
    struct hashmap_node *only;     /* the one bucket while `buckets` is NULL */
    size_t mask, last;             /* the buckets up to `last` are in use */
    size_t count;                  /* of entries */
};

static inline size_t hashmap_bucket_number(const struct hashmap *map, uint64_t hash)
{
    return (hash & map->mask) <= map->last ? hash & map->mask : hash & map->mask >> 1;
}

static inline void *hashmap_skip_to(struct hashmap_node *node, uint64_t hash)
{
    while (node != NULL && node->hash != hash)
        node = node->next;
    return node;
}

/* The first entry with this hash, and the next one with the same hash. NULL if there is none. */
static inline void *hashmap_find(const struct hashmap *map, uint64_t hash)
{
    return hashmap_skip_to(
        map->buckets != NULL ? map->buckets[hashmap_bucket_number(map, hash)] : map->only, hash);
}

static inline void *hashmap_find_next(const struct hashmap_node *node)
{
    return hashmap_skip_to(node->next, node->hash);
}

/* Never fails: without memory the chains get longer. It does not look for an equal entry. */
void hashmap_add(struct hashmap *map, struct hashmap_node *node, uint64_t hash);
void hashmap_remove(struct hashmap *map, struct hashmap_node *node);

/* The entry after `node` in no particular order, or the first one for NULL. An iteration may remove an entry once it
 * has the next one. It must not add any. */
void *hashmap_next(const struct hashmap *map, const struct hashmap_node *node);

/* Frees the buckets, but no entry. The table is empty afterwards. */
void hashmap_free(struct hashmap *map);

/* The same, after it has passed each entry to free(). */
void hashmap_free_entries(struct hashmap *map);

#endif

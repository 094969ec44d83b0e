/* The lists of rows and log entries in a memory disk. */
#ifndef CLOCKWISE_TESTS_GROUP_MEMORY_ITEMS_H
#define CLOCKWISE_TESTS_GROUP_MEMORY_ITEMS_H

#include "base/check.h"
#include "core/linearizable/data/data_keyspace.h"
#include "core/linearizable/raft/raft_format.h"

/* A row or a log entry. The images and writes of one disk share it. */
struct item {
    uint32_t references;
    bool damaged;
    struct raft_entry entry;
    struct data_row row;
    uint8_t bytes[];
};

struct items {
    struct item **at;
    size_t count, capacity;
};

static inline void *allocated(void *memory)
{
    ASSERT(memory != NULL);
    return memory;
}

static inline struct slice copy_to(uint8_t *to, struct slice from)
{
    if (from.len > 0)
        memcpy(to, from.data, from.len);
    return slice_of(to, from.len);
}

struct item *memory_item_new(struct raft_entry entry, struct data_row row);
void memory_items_insert(struct items *items, size_t at, struct item *item);
void memory_items_remove(struct items *items, size_t from, size_t to);
void memory_items_free(struct items *items);
struct items memory_items_copy(const struct items *from, bool shared);

/* The place of the first row at or after the key. */
size_t memory_rows_seek(const struct items *rows, struct slice key, bool *equal);

/* A NULL item deletes the row. */
void memory_rows_set(struct items *rows, struct slice key, struct item *item);

int memory_rows_apply(struct items *rows, struct slice effects);

/* About half of the keys take their new state. */
void memory_rows_mix(struct items *rows, const struct items *newer, uint64_t salt);

bool memory_rows_damaged(const struct items *rows);

/* group_slots_log_needed() for their replication slots. */
uint64_t memory_rows_log_needed(const struct items *rows, uint64_t base_index);

#endif

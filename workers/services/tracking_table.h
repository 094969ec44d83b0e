/* The keys that a worker's clients may have cached, and who has read each. As in Redis, a key is a name without a
 * database. It makes no system call. */
#ifndef CLOCKWISE_WORKERS_TRACKING_TRACKING_TABLE_H
#define CLOCKWISE_WORKERS_TRACKING_TRACKING_TABLE_H

#include "base/hashmap.h"
#include "base/slice.h"

#include <sys/queue.h>

struct tracking_reader; /* the keys of one client */

/* Tell a client that its key is no longer tracked. It may call only tracking_table_drop(). */
typedef void tracking_notify_fn(void *client, struct slice key);

/* The owner may read the counts of both maps. */
struct tracking_table {
    struct hashmap keys;
    struct hashmap items;              /* one for each key and reader */
    size_t bytes;                      /* of the keys and items */
    TAILQ_HEAD(, tracking_key) by_age; /* of the last read, oldest first */
    struct tracking_reader *dropped;
    tracking_notify_fn *notify;
    uint64_t seed;
};

void tracking_table_open(struct tracking_table *t, tracking_notify_fn *notify, uint64_t seed);

/* Every reader must have been dropped. */
void tracking_table_close(struct tracking_table *t);

/* Note that a client has read a key. *reader belongs to that client, and is NULL at first. 0 or -ERR_NOMEM. */
int tracking_table_add(struct tracking_table *t, struct tracking_reader **reader, void *client,
                       struct slice key);

/* Notify and forget those readers of the key that `selects` accepts. */
void tracking_table_invalidate(struct tracking_table *t, struct slice key,
                               bool (*selects)(const void *arg, const void *client),
                               const void *arg);

/* The memory that malloc() takes for a block: a header, and padding to its alignment. */
static inline size_t tracking_table_block_bytes(size_t size)
{
    return (size + sizeof(size_t) + 15) & ~(size_t)15;
}

/* All its memory, also that of dropped readers. */
size_t tracking_table_bytes(const struct tracking_table *t);

/* Forget a client's keys, and set *reader to NULL. tracking_table_trim() frees the memory. */
void tracking_table_drop(struct tracking_table *t, struct tracking_reader **reader);

/* Free the keys of dropped readers, and invalidate the oldest keys beyond these bounds. It does a bounded amount of
 * work, and returns true if some is left. */
bool tracking_table_trim(struct tracking_table *t, size_t most_keys, size_t most_bytes);

#endif

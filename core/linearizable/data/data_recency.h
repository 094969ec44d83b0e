/* When and how often the keys of a database were used. Only the leader keeps this, in memory, so a read writes no
 * row. Pure.
 *
 * It is a set-associative cache with 8 bytes per entry. A full set drops the entry that eviction values least, so a
 * key without an entry counts as unused. An entry has a 12-bit tag instead of the key's id, so about one key in a
 * thousand shares the entry of another. The table grows with the database, to at most 40 MiB. */
#ifndef CLOCKWISE_CORE_DATA_DATA_RECENCY_H
#define CLOCKWISE_CORE_DATA_DATA_RECENCY_H

#include "base/rand.h"
#include "core/linearizable/data/data_evict.h"

/* Redis's LFU counter: its start, and lfu-decay-time. */
#define DATA_FREQUENCY_NEW      5
#define DATA_FREQUENCY_DECAY_MS 60000

struct data_recency_table {
    uint64_t *entries; /* NULL until the first use */
    uint64_t sets;     /* a power of two */
};

/* All zero at first. Times are monotonic. */
struct data_recency {
    /* Growing copies nothing: an entry moves when its key is used, or is dropped at the next growth. */
    struct data_recency_table current, previous;
    uint64_t origin_ms, last_tick;
    bool by_frequency; /* the caller sets this: LFU instead of LRU */
};

/* Record a use of one of `keys` keys. Without memory for the table it records nothing. */
void data_recency_touch(struct data_recency *r, struct hash128 id, bool created, uint64_t keys,
                        uint64_t now_ms, struct rand *rand);

struct data_use data_recency_get(const struct data_recency *r, struct hash128 id, uint64_t now_ms);
void data_recency_forget(struct data_recency *r, struct hash128 id);

/* It is all zero afterwards. */
void data_recency_free(struct data_recency *r);

/* data_coldness.c. `use` matters under LRU and LFU, and `ttl_ms` under volatile-ttl. */
uint64_t data_coldness_of(uint64_t policy, struct data_use use, uint64_t ttl_ms);

/* data_uses.c. Without memory the first records nothing. */
void data_uses_add(struct data_uses **uses, struct hash128 id);
/* Remove a key from *keys. *id gets the bits that the table above needs. False at the end. */
bool data_uses_take(struct slice *keys, struct hash128 *id, uint8_t *reads);

#endif

/* The set of keys that a replica has read since its last report (struct data_uses). Pure. */
#include "core/linearizable/data/data_recency.h"

#include <stdlib.h>

/* It bounds the leader's work for one key. */
#define READS_MOST 32

void data_uses_add(struct data_uses **uses, struct hash128 id)
{
    if (*uses == NULL && (*uses = calloc(1, sizeof **uses)) == NULL)
        return;
    struct data_uses *u = *uses;
    const size_t slots = sizeof u->index / sizeof *u->index;
    uint64_t name = id.high >> 32 << 24 | id.low >> 40;
    size_t slot = name % slots;

    for (; u->index[slot] != 0; slot = (slot + 1) % slots) {
        uint8_t *key = u->keys[u->index[slot] - 1];

        if (load_le64(key) >> 8 == name) {
            key[0] += key[0] < READS_MOST;
            return;
        }
    }
    if (u->count == DATA_USES_MOST)
        return;
    store_le64(u->keys[u->count++], name << 8 | 1);
    u->index[slot] = (uint16_t)u->count;
}

bool data_uses_take(struct slice *keys, struct hash128 *id, uint8_t *reads)
{
    struct slice key;

    if (!slice_take(keys, sizeof(uint64_t), &key))
        return false;
    uint64_t bits = load_le64(key.data);

    *id = (struct hash128){.high = bits >> 32 << 32, .low = bits >> 8 << 40};
    *reads = key.data[0] < READS_MOST ? key.data[0] : READS_MOST;
    return true;
}

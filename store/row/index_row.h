/* Rows of a vnode's environment that say something of its records: the indexes by time, and hints
 * (store/lmdb/lmdb_env.h). They are so small that each can be checked by itself: an index by time against the record,
 * a hint by a hash. Pure. */
#ifndef CLOCKWISE_STORE_INDEX_ROW_H
#define CLOCKWISE_STORE_INDEX_ROW_H

#include "base/slice.h"
#include "core/available/object/object.h"
#include "core/ring/position.h"

enum {
    INDEX_TIME_KEY = 8 + POSITION_BYTES,
    INDEX_HINT_KEY = 16 + POSITION_BYTES,
    INDEX_HINT_VALUE = 16,
};

/* Where the objects under one position belong in the indexes by time; 0: not there. All zero at first. */
struct index_times {
    uint64_t expiry; /* the earliest */
    uint64_t tomb;   /* if nothing is alive: its time as a tombstone */
    bool alive;
};

/* One of the objects, then the end. */
void index_times_add(struct index_times *t, const struct object *o);
void index_times_end(struct index_times *t);

/* The key of a row in an index by time, and the time that it begins with (0: that is no such key). */
void index_time_key(uint64_t ms, const struct position *pos, uint8_t key[INDEX_TIME_KEY]);
uint64_t index_time_of(struct slice key);

void index_hint_key(const uint8_t target[16], const struct position *pos,
                    uint8_t key[INDEX_HINT_KEY]);
/* The value that belongs to a key. */
void index_hint_value(const uint8_t key[INDEX_HINT_KEY], uint64_t time_ms,
                      uint8_t value[INDEX_HINT_VALUE]);
/* What a row says. -ERR_CORRUPT: it is damaged. Builds before this one wrote the time alone, which is believed. */
int index_hint_time(struct slice key, struct slice value, uint64_t *time_ms);

#endif

/* Rows beside the records. See index_row.h. Pure. */
#include "store/row/index_row.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "core/available/object/horizon.h"

void index_times_add(struct index_times *t, const struct object *o)
{
    uint64_t expiry = object_next_expiry(o);
    bool tombstone;
    uint64_t ms = horizon_time(o, 0, &tombstone);

    if (expiry != 0 && (t->expiry == 0 || expiry < t->expiry))
        t->expiry = expiry;
    if (ms > t->tomb)
        t->tomb = ms;
    if (t->tomb == 0)
        t->tomb = 1;
    t->alive |= !tombstone;
}

void index_times_end(struct index_times *t)
{
    if (t->alive)
        t->tomb = 0;
}

void index_time_key(uint64_t ms, const struct position *pos, uint8_t key[INDEX_TIME_KEY])
{
    memcpy(store_be64(key, ms), pos->b, POSITION_BYTES);
}

uint64_t index_time_of(struct slice key)
{
    return key.len == INDEX_TIME_KEY ? load_be64(key.data) : 0;
}

void index_hint_key(const uint8_t target[16], const struct position *pos,
                    uint8_t key[INDEX_HINT_KEY])
{
    memcpy(key, target, 16);
    memcpy(key + 16, pos->b, POSITION_BYTES);
}

void index_hint_value(const uint8_t key[INDEX_HINT_KEY], uint64_t time_ms,
                      uint8_t value[INDEX_HINT_VALUE])
{
    uint64_t pair[2] = {time_ms, hash64_seed(key, INDEX_HINT_KEY, time_ms)};

    memcpy(value, pair, sizeof pair);
}

int index_hint_time(struct slice key, struct slice value, uint64_t *time_ms)
{
    uint64_t pair[2] = {0, 0};

    if (key.len != INDEX_HINT_KEY || (value.len != sizeof pair && value.len != sizeof pair[0]))
        return -ERR_CORRUPT;
    memcpy(pair, value.data, value.len);
    *time_ms = pair[0];
    return value.len == sizeof pair[0] || pair[1] == hash64_seed(key.data, key.len, pair[0])
               ? 0
               : -ERR_CORRUPT;
}

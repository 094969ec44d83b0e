/* The rows that a snapshot leaves out. See data_snapshot.h. */
#include "core/linearizable/data/data_snapshot.h"

#include "base/number.h"

static bool has_number_above(struct slice key, size_t offset, uint64_t bound)
{
    return key.len >= offset + 8 && load_be64(key.data + offset) > bound;
}

static bool is_by_generation(uint8_t table)
{
    return table == DATA_TABLE_ELEMENT || table == DATA_TABLE_GARBAGE ||
           table == DATA_TABLE_RETAINED;
}

/* The length of the table's prefix if this row and the table's later ones are newer than the state row, or else 0. */
static size_t newer_table(const struct data_snapshot *s, struct slice key)
{
    switch (key.data[0]) {
    case DATA_SPACE_EPOCH:
        /* A split's copy, in the next epoch, has the generations of another shard. */
        return has_number_above(key, DATA_TABLE_PREFIX, s->generation) &&
                       is_by_generation(key.data[DATA_TABLE_PREFIX - 1]) &&
                       load_be64(key.data + 1) == s->epoch
                   ? DATA_TABLE_PREFIX
                   : 0;
    case DATA_SPACE_CHANGES:
        return has_number_above(key, 1, s->revision) ? 1 : 0;
    case DATA_SPACE_PINS:
        return has_number_above(key, 2 + 8, s->generation) && key.data[1] < UINT8_MAX ? 2 : 0;
    default:
        return 0;
    }
}

bool data_snapshot_skips(struct data_snapshot *s, struct data_row row, struct data_row_key *next)
{
    size_t prefix_len = newer_table(s, row.key);
    struct data_state state;

    if (row.key.data[0] == DATA_SPACE_STATE)
        *s = data_row_decode_state(row.value, &state) == 0
                 ? (struct data_snapshot){state.revision, state.epoch, state.generation}
                 : (struct data_snapshot){UINT64_MAX, UINT64_MAX, UINT64_MAX};
    if (prefix_len == 0)
        return false;
    next->len = 0;
    data_row_add_bytes(next, slice_of(row.key.data, prefix_len));
    next->bytes[prefix_len - 1]++;
    return true;
}

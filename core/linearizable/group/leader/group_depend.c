/* The entries that a read depends on. See group_depend.h. */
#include "core/linearizable/group/leader/group_batch.h"

#define ELEMENTS_PREFIX (DATA_TABLE_PREFIX + 8)

enum { SLOT_OTHER, SLOT_HEADS, SLOT_SCRIPTS, FIRST_VALUE_SLOT };

/* Ranges. No read continues from one into the next. */

static size_t prefix_len(struct slice key)
{
    if (key.data[0] != DATA_SPACE_EPOCH || key.len < DATA_TABLE_PREFIX)
        return 1;
    return key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_ELEMENT && key.len >= ELEMENTS_PREFIX
               ? ELEMENTS_PREFIX
               : DATA_TABLE_PREFIX;
}

static size_t slot_of(struct slice key)
{
    switch (prefix_len(key)) {
    case ELEMENTS_PREFIX:
        return FIRST_VALUE_SLOT +
               load_be64(key.data + DATA_TABLE_PREFIX) % (GROUP_DEPEND_RANGES - FIRST_VALUE_SLOT);
    case DATA_TABLE_PREFIX:
        return key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_HEAD ? SLOT_HEADS : SLOT_OTHER;
    default:
        return key.data[0] == DATA_SPACE_SCRIPTS ? SLOT_SCRIPTS : SLOT_OTHER;
    }
}

/* A cursor jumps over runs of tombstones, and never meets one that hides no stored row. So it cannot report them itself. */
void group_depend_on_delete(struct group_batch *b, struct slice key)
{
    if (!GROUP_BUG(READ_IGNORES_DELETES))
        b->lead->dependencies.deleted_index[slot_of(key)] = b->first_index;
}

void group_depend_on_seek(struct group_batch *b, struct slice key)
{
    struct group_dependencies *d = &b->lead->dependencies;

    ASSERT(key.len > 0);
    d->prefix_len = (uint8_t)prefix_len(key);
    memcpy(d->prefix, key.data, d->prefix_len);
    b->rows->seen_index = group_max(b->rows->seen_index, d->deleted_index[slot_of(key)]);
}

/* The first row beyond the range only shows that the range has ended. */
void group_depend_on_found(struct group_batch *b, struct slice key)
{
    const struct group_dependencies *d = &b->lead->dependencies;
    uint64_t index = group_rows_cursor_index(b->rows);

    if (index > b->rows->seen_index && slice_has_prefix(key, slice_of(d->prefix, d->prefix_len)) &&
        !GROUP_BUG(READ_IGNORES_RANGE))
        b->rows->seen_index = index;
}

/* The state row. */

static bool reads_alike(const struct data_state *a, const struct data_state *b)
{
    return (a->epoch == b->epoch || GROUP_BUG(READ_IGNORES_FLUSH)) && a->seed == b->seed &&
           (a->revision ^ b->revision) >> DATA_COUNTER_BITS == 0 && a->loading == b->loading &&
           a->shard_bits == b->shard_bits && a->splitting == b->splitting &&
           memcmp(&a->config, &b->config, sizeof a->config) == 0;
}

static void note_state(struct group_dependencies *d, const struct data_state *state, uint64_t index)
{
    if (!d->has_state || data_state_keys(state) != d->keys) {
        d->keys = data_state_keys(state);
        d->keys_index = index;
    }
    if (!d->has_state || !reads_alike(state, &d->state)) {
        d->state = *state;
        d->state_index = index;
    }
    d->has_state = true;
}

void group_depend_end_batch(struct group_batch *b, uint64_t last_index)
{
    struct group_dependencies *d = &b->lead->dependencies;

    ASSERT(last_index + 1 >= b->first_index && d->last_fragment < b->first_index);
    if (last_index > b->first_index) {
        if (d->last_fragment <= raft_committed(b->replica->raft))
            d->first_fragment = b->first_index;
        d->last_fragment = last_index;
    }
    if (b->shared.phase != DATA_STATE_UNKNOWN)
        note_state(d, &b->shared.state, last_index);
}

uint64_t group_depend_index(const struct group_batch *b)
{
    const struct group_lead *l = b->lead;
    const struct group_dependencies *d = &l->dependencies;
    uint64_t index = group_max(b->is_tentative ? 0 : b->rows->seen_index, d->state_index);

    if (l->data.dependency == DATA_DEPENDS_ON_LOG ||
        (buf_len(&l->effects) > 0 && !GROUP_BUG(READ_IGNORES_EFFECTS)) ||
        buf_len(&l->messages) > b->messages_before)
        return GROUP_NEVER;
    if (!d->has_state || b->shared.phase == DATA_STATE_UNKNOWN ||
        !reads_alike(&b->shared.state, &d->state))
        return GROUP_NEVER;
    if (l->data.dependency == DATA_DEPENDS_ON_KEY_COUNT && !GROUP_BUG(READ_IGNORES_COUNT))
        index = data_state_keys(&b->shared.state) == d->keys ? group_max(index, d->keys_index)
                                                             : GROUP_NEVER;
    /* A fragment takes effect only with the last one of its batch. */
    if (index >= d->first_fragment && !GROUP_BUG(READ_SEES_FRAGMENT))
        index = group_max(index, d->last_fragment);
    return index < b->first_index ? index : GROUP_NEVER;
}

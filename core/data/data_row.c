/* Builds row keys, and encodes and verifies the state and head rows. Pure. */
#include "core/data/data_row.h"

#include "base/check.h"
#include "base/err.h"
#include "core/limits.h"

#define FORMAT          1
#define FORMAT_RESTORED 0x81

/* The fields of the state that only FORMAT_RESTORED has. */
#define RESTORED_FIELDS 2

struct slice data_row_add_number(struct data_row_key *key, uint64_t number, unsigned bytes)
{
    uint8_t big_endian[8];

    ASSERT(bytes <= sizeof big_endian);
    store_le64(big_endian, __builtin_bswap64(number));
    return data_row_add_bytes(key, slice_of(big_endian + sizeof big_endian - bytes, bytes));
}

struct slice data_row_add_bytes(struct data_row_key *key, struct slice bytes)
{
    ASSERT(bytes.len <= DATA_ROW_KEY_MAX - key->len);
    if (bytes.len > 0)
        memcpy(key->bytes + key->len, bytes.data, bytes.len);
    key->len += bytes.len;
    return data_row_slice(key);
}

static struct slice add_id(struct data_row_key *key, struct hash128 id)
{
    data_row_add_number(key, id.high, 8);
    return data_row_add_number(key, id.low, 8);
}

struct slice data_row_space(struct data_row_key *key, enum data_space space)
{
    key->len = 0;
    return data_row_add_number(key, space, 1);
}

struct slice data_row_table(struct data_row_key *key, uint64_t epoch, enum data_table table)
{
    data_row_space(key, DATA_SPACE_EPOCH);
    data_row_add_number(key, epoch, 8);
    return data_row_add_number(key, table, 1);
}

struct slice data_row_deletion(struct data_row_key *key, struct hash128 id)
{
    data_row_space(key, DATA_SPACE_DELETION);
    return data_row_add_number(key, id.low % DATA_SLOTS, 2);
}

struct slice data_row_head(struct data_row_key *key, uint64_t epoch, struct hash128 id)
{
    data_row_table(key, epoch, DATA_TABLE_HEAD);
    return add_id(key, id);
}

struct slice data_row_expiry(struct data_row_key *key, uint64_t epoch, uint64_t expiry_ms,
                             struct hash128 id)
{
    data_row_table(key, epoch, DATA_TABLE_EXPIRY);
    data_row_add_number(key, expiry_ms, 8);
    return add_id(key, id);
}

struct slice data_row_elements(struct data_row_key *key, uint64_t epoch, uint64_t generation)
{
    data_row_table(key, epoch, DATA_TABLE_ELEMENT);
    return data_row_add_number(key, generation, 8);
}

struct slice data_row_garbage(struct data_row_key *key, uint64_t epoch, uint64_t generation)
{
    data_row_table(key, epoch, DATA_TABLE_GARBAGE);
    return data_row_add_number(key, generation, 8);
}

bool data_row_numbers(struct slice key, unsigned count, uint64_t *numbers)
{
    if (key.len != DATA_TABLE_PREFIX + (size_t)count * 8)
        return false;
    for (size_t i = 0; i < count; i++)
        numbers[i] = __builtin_bswap64(load_le64(key.data + DATA_TABLE_PREFIX + i * 8));
    return true;
}

/* Read `count` varints. Returns the position after them, or NULL. */
static const uint8_t *load_varints(const uint8_t *p, const uint8_t *end, uint64_t *const *fields,
                                   size_t count)
{
    for (size_t i = 0; i < count && p != NULL; i++)
        p = varint_load(p, end, fields[i]);
    return p;
}

static bool state_is_valid(const struct data_state *state)
{
    return state->time_ms <= INT64_MAX && state->revision >> DATA_COUNTER_BITS < DATA_ERAS &&
           state->flushed_revision <= state->revision && state->epoch <= state->revision &&
           state->generation <= INT64_MAX && state->keys <= INT64_MAX &&
           state->expiring <= state->keys && state->loading <= 1 && state->restore_eras < DATA_ERAS;
}

size_t data_row_encode_state(const struct data_state *state, uint8_t out[DATA_STATE_MAX])
{
    const uint64_t fields[] = {state->time_ms,  state->revision,   state->flushed_revision,
                               state->epoch,    state->generation, state->keys,
                               state->expiring, state->loading,    state->restore_eras};
    bool restored = state->loading != 0 || state->restore_eras != 0;

    out[0] = restored ? FORMAT_RESTORED : FORMAT;
    uint8_t *p = store_le64(out + 1, state->seed);
    for (size_t i = 0; i < sizeof fields / sizeof *fields - (restored ? 0 : RESTORED_FIELDS); i++)
        p = varint_store(p, fields[i]);
    return (size_t)(p - out);
}

int data_row_decode_state(struct slice value, struct data_state *state)
{
    uint64_t *const fields[] = {&state->time_ms,  &state->revision,   &state->flushed_revision,
                                &state->epoch,    &state->generation, &state->keys,
                                &state->expiring, &state->loading,    &state->restore_eras};

    if (value.len > 0 && value.data[0] != FORMAT && value.data[0] != FORMAT_RESTORED)
        return -ERR_VERSION;
    if (value.len < 9)
        return -ERR_CORRUPT;
    const uint8_t *end = value.data + value.len;
    state->seed = load_le64(value.data + 1);
    state->loading = state->restore_eras = 0;
    size_t count = sizeof fields / sizeof *fields - (value.data[0] == FORMAT ? RESTORED_FIELDS : 0);
    if (load_varints(value.data + 9, end, fields, count) != end)
        return -ERR_CORRUPT;
    return state_is_valid(state) ? 0 : -ERR_CORRUPT;
}

static bool head_is_valid(const struct data_head *head)
{
    if (head->type < DATA_STRING || head->type > DATA_STREAM || head->revision == 0 ||
        head->expiry_ms > INT64_MAX)
        return false;
    return head->type != DATA_STRING ||
           (head->size <= LIMIT_VALUE && (head->size > DATA_CHUNK) == (head->generation != 0));
}

size_t data_row_encode_head(const struct data_head *head, size_t name_len,
                            uint8_t out[DATA_HEAD_MAX])
{
    const uint64_t fields[] = {head->revision, head->expiry_ms, head->generation, head->size,
                               name_len};
    uint8_t *p = out + 1;

    ASSERT(head_is_valid(head) && name_len <= LIMIT_KEY);
    out[0] = (uint8_t)head->type;
    for (size_t i = 0; i < sizeof fields / sizeof *fields; i++)
        p = varint_store(p, fields[i]);
    return (size_t)(p - out);
}

int data_row_decode_head(struct slice value, struct data_head *head, struct slice *name,
                         struct slice *inline_value)
{
    uint64_t name_len = 0;
    uint64_t *const fields[] = {&head->revision, &head->expiry_ms, &head->generation, &head->size,
                                &name_len};

    if (value.len == 0)
        return -ERR_CORRUPT;
    const uint8_t *end = value.data + value.len;
    const uint8_t *p = load_varints(value.data + 1, end, fields, sizeof fields / sizeof *fields);
    head->type = value.data[0];
    if (p == NULL || !head_is_valid(head) || name_len > LIMIT_KEY || name_len > (size_t)(end - p))
        return -ERR_CORRUPT;
    *name = slice_of(p, name_len);
    *inline_value = slice_of(p + name_len, (size_t)(end - p) - name_len);
    if (head->type == DATA_STRING && inline_value->len != (head->generation == 0 ? head->size : 0))
        return -ERR_CORRUPT;
    return inline_value->len <= DATA_CHUNK ? 0 : -ERR_CORRUPT;
}

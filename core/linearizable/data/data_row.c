/* Builds row keys, and encodes and verifies the state and head rows. Pure. */
#include "core/linearizable/data/data_row.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/limits.h"
#include "core/linearizable/data/data_extent.h"

#define FORMAT             1
#define FORMAT_RESTORED    0x81
#define FORMAT_COORDINATES 0x82
#define FORMAT_COUNTS      0x83
#define FORMAT_FIELDS      0x84
#define FORMAT_STEPPED     0x85

#define HEAD_HAS_LEASE       0x80
#define HEAD_HAS_BYTES       0x40
#define HEAD_HAS_EXTENTS     HEAD_HAS_BYTES /* in a string's head */
#define HEAD_HAS_FIELD_TIMES 0x20

static_assert(LIMIT_STRING / DATA_EXTENT < UINT16_MAX, "a head can count its extents");

#define STATE_FIELDS(s)                                                                            \
    {                                                                                              \
        &(s)->time_ms, &(s)->revision, &(s)->flushed_revision, &(s)->epoch, &(s)->generation,      \
            &(s)->keys, &(s)->expiring, &(s)->loading, &(s)->restore_eras, &(s)->leases,           \
            &(s)->changes_floor, &(s)->changes_bytes, &(s)->bytes, &(s)->expiring_hashes,          \
            &(s)->step, &(s)->step_revision                                                        \
    }

#define SHARD_FIELDS(s)                                                                            \
    {                                                                                              \
        &(s)->shard_bits, &(s)->ordered, &(s)->announced_bits, &(s)->attempt                       \
    }

#define SPLIT_FIELDS(s)                                                                            \
    {                                                                                              \
        &(s)->splitting, &(s)->foreign_keys, &(s)->foreign_expiring                                \
    }

/* Most databases have none of these, and every request decodes the state. */
#define OPTIONAL_FIELDS(s)                                                                         \
    {                                                                                              \
        &(s)->config.maxmemory, &(s)->config.policy, &(s)->config.events, &(s)->evicted,           \
            &(s)->count_phase, &(s)->count_position                                                \
    }

/* How many of those a format has. 0 for an unknown one. */
static size_t state_fields(uint8_t format)
{
    return format == FORMAT_COUNTS        ? 13
           : format == FORMAT_FIELDS      ? 14
           : format == FORMAT_STEPPED     ? 16
           : format == FORMAT             ? 7
           : format == FORMAT_RESTORED    ? 9
           : format == FORMAT_COORDINATES ? 12
                                          : 0;
}

struct slice data_row_add_number(struct data_row_key *key, uint64_t number, unsigned bytes)
{
    uint8_t big_endian[8];

    ASSERT(bytes <= sizeof big_endian);
    /* One store of a fixed size is much faster than a copy. */
    if (bytes > 0 && key->len <= DATA_ROW_KEY_MAX - sizeof big_endian) {
        store_le64(key->bytes + key->len, __builtin_bswap64(number << (64 - 8 * bytes)));
        key->len += bytes;
        return data_row_slice(key);
    }
    store_le64(big_endian, __builtin_bswap64(number));
    return data_row_add_bytes(key, slice_of(big_endian + sizeof big_endian - bytes, bytes));
}

struct slice data_row_add_bytes(struct data_row_key *key, struct slice bytes)
{
    ASSERT(key->len <= DATA_ROW_KEY_MAX && bytes.len <= DATA_ROW_KEY_MAX - key->len);
    slice_copy(key->bytes + key->len, bytes);
    key->len += bytes.len;
    return data_row_slice(key);
}

struct slice data_row_add_id(struct data_row_key *key, struct hash128 id)
{
    data_row_add_number(key, id.high, 8);
    return data_row_add_number(key, id.low, 8);
}

struct slice data_row_space(struct data_row_key *key, uint8_t space)
{
    key->len = 0;
    return data_row_add_number(key, space, 1);
}

struct slice data_row_table(struct data_row_key *key, uint64_t epoch, enum data_table table)
{
    key->bytes[0] = DATA_SPACE_EPOCH;
    *store_le64(key->bytes + 1, __builtin_bswap64(epoch)) = (uint8_t)table;
    key->len = DATA_TABLE_PREFIX;
    return data_row_slice(key);
}

struct slice data_row_deletion(struct data_row_key *key, struct hash128 id)
{
    data_row_space(key, DATA_SPACE_DELETION);
    return data_row_add_number(key, id.low % DATA_SLOTS, 2);
}

struct slice data_row_head(struct data_row_key *key, uint64_t epoch, struct hash128 id)
{
    data_row_table(key, epoch, DATA_TABLE_HEAD);
    return data_row_add_id(key, id);
}

struct slice data_row_expiry(struct data_row_key *key, uint64_t epoch, uint64_t expiry_ms,
                             struct hash128 id)
{
    data_row_table(key, epoch, DATA_TABLE_EXPIRY);
    data_row_add_number(key, expiry_ms, 8);
    return data_row_add_id(key, id);
}

struct slice data_row_field_expiry(struct data_row_key *key, uint64_t epoch, uint64_t due_ms,
                                   struct hash128 id)
{
    data_row_table(key, epoch, DATA_TABLE_FIELD_EXPIRY);
    data_row_add_number(key, due_ms, 8);
    return data_row_add_id(key, id);
}

struct slice data_row_elements(struct data_row_key *key, uint64_t epoch, uint64_t generation)
{
    data_row_table(key, epoch, DATA_TABLE_ELEMENT);
    store_le64(key->bytes + DATA_TABLE_PREFIX, __builtin_bswap64(generation));
    key->len += 8;
    return data_row_slice(key);
}

struct slice data_row_garbage(struct data_row_key *key, uint64_t epoch, uint64_t generation)
{
    data_row_table(key, epoch, DATA_TABLE_GARBAGE);
    return data_row_add_number(key, generation, 8);
}

struct slice data_row_retained(struct data_row_key *key, uint64_t epoch, uint64_t generation)
{
    data_row_table(key, epoch, DATA_TABLE_RETAINED);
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
static inline const uint8_t *load_varints(const uint8_t *p, const uint8_t *end,
                                          uint64_t *const *fields, size_t count)
{
    /* Unrolled, the loop needs no array of pointers. Every request decodes a head. */
#pragma GCC unroll 5
    for (size_t i = 0; i < count; i++)
        p = p != NULL ? varint_load(p, end, fields[i]) : NULL;
    return p;
}

static bool state_is_valid(const struct data_state *state)
{
    return state->time_ms <= INT64_MAX && state->revision >> DATA_COUNTER_BITS < DATA_ERAS &&
           state->flushed_revision <= state->revision && state->epoch <= state->revision &&
           state->generation <= INT64_MAX && state->keys <= INT64_MAX &&
           state->expiring <= state->keys &&
           state->filling <= (state->loading ? DATA_FILL_NONE : DATA_FILL_ABANDONED) &&
           state->restore_eras < DATA_ERAS && state->changes_floor <= state->revision &&
           state->config.policy < DATA_POLICY_COUNT && state->count_phase <= DATA_COUNT_HEADS &&
           state->shard_bits <= state->announced_bits &&
           state->announced_bits <= LIMIT_SHARD_BITS && state->ordered <= 1 &&
           state->attempt < DATA_ERAS && state->splitting <= DATA_SPLIT_PARTS &&
           (state->splitting == 0 || state->announced_bits != 0) &&
           (state->keys == 0 || !(state->splitting & DATA_SPLIT_COPIES));
}

struct slice data_row_pack_config_tail(const struct data_config *config,
                                       uint8_t out[DATA_CONFIG_TAIL_MAX])
{
    size_t len = 0;

    if ((config->import.token | config->everysec) != 0)
        len = data_import_pack(&config->import, out).len;
    if (config->everysec)
        out[len++] = 1;
    return slice_of(out, len);
}

bool data_row_unpack_config_tail(struct slice *rest, struct data_config *config)
{
    return (rest->len == 0 || data_import_unpack(rest, &config->import)) &&
           (rest->len == 0 || (varint_take(rest, &config->everysec) && config->everysec == 1));
}

size_t data_row_encode_state(const struct data_state *state, uint8_t out[DATA_STATE_MAX])
{
    const uint64_t *const fields[] = STATE_FIELDS(state);
    bool restored = (state->loading | state->filling | state->restore_eras) != 0;
    uint64_t has_tail = state->config.import.token | state->config.everysec;

    ASSERT(state->coordinates || !state->counts);
    ASSERT(state->counts || state->step == 0);
    out[0] = state->step != 0     ? FORMAT_STEPPED
             : state->counts      ? (state->expiring_hashes != 0 ? FORMAT_FIELDS : FORMAT_COUNTS)
             : state->coordinates ? FORMAT_COORDINATES
             : restored           ? FORMAT_RESTORED
                                  : FORMAT;
    uint8_t *p = store_le64(out + 1, state->seed);
    for (size_t i = 0, count = state_fields(out[0]); i < count; i++)
        p = varint_store(p, *fields[i] | (fields[i] == &state->loading ? 2 * state->filling : 0));
    if ((state->config.maxmemory | state->config.policy | state->config.events | state->evicted |
         state->count_phase | state->announced_bits | state->config.max_staleness_ms | has_tail) !=
        0) {
        const uint64_t *const optional[] = OPTIONAL_FIELDS(state);

        ASSERT(state->counts);
        for (size_t i = 0; i < sizeof optional / sizeof *optional; i++)
            p = varint_store(p, *optional[i]);
    }
    if ((state->announced_bits | state->config.max_staleness_ms | has_tail) != 0) {
        const uint64_t *const shards[] = SHARD_FIELDS(state);

        for (size_t i = 0; i < sizeof shards / sizeof *shards; i++)
            p = varint_store(p, *shards[i]);
        if ((state->config.max_staleness_ms | state->splitting | has_tail) != 0)
            p = varint_store(p, state->config.max_staleness_ms);
    }
    if ((state->splitting | has_tail) != 0) {
        const uint64_t *const split[] = SPLIT_FIELDS(state);

        ASSERT(state->announced_bits != 0 || state->splitting == 0);
        for (size_t i = 0; i < sizeof split / sizeof *split; i++)
            p = varint_store(p, *split[i]);
    }
    if (has_tail != 0)
        p += data_row_pack_config_tail(&state->config, p).len;
    return (size_t)(p - out);
}

int data_row_decode_state(struct slice value, struct data_state *state)
{
    uint64_t *const fields[] = STATE_FIELDS(state);

    if (value.len > 0 && state_fields(value.data[0]) == 0)
        return -ERR_VERSION;
    if (value.len < 9)
        return -ERR_CORRUPT;
    const uint8_t *end = value.data + value.len;
    *state = (struct data_state){.seed = load_le64(value.data + 1),
                                 .coordinates = value.data[0] >= FORMAT_COORDINATES,
                                 .counts = value.data[0] >= FORMAT_COUNTS};
    const uint8_t *p = load_varints(value.data + 9, end, fields, state_fields(value.data[0]));

    state->filling = state->loading / 2;
    state->loading %= 2;
    if (p != end && state->counts) {
        uint64_t *const optional[] = OPTIONAL_FIELDS(state);

        p = load_varints(p, end, optional, sizeof optional / sizeof *optional);
    }
    if (p != end && state->counts) {
        uint64_t *const shards[] = SHARD_FIELDS(state);

        p = load_varints(p, end, shards, sizeof shards / sizeof *shards);
        if (p != end && p != NULL)
            p = varint_load(p, end, &state->config.max_staleness_ms);
    }
    if (p != end && state->counts) {
        uint64_t *const split[] = SPLIT_FIELDS(state);

        p = load_varints(p, end, split, sizeof split / sizeof *split);
        /* Another shard has counted these. A wrong count must not make this one unreadable. */
        state->foreign_keys = min_u64(state->foreign_keys, state->keys);
        state->foreign_expiring = min_u64(state->foreign_expiring, state->expiring);
    }
    if (p != end && p != NULL && state->counts) {
        struct slice rest = slice_of(p, (size_t)(end - p));

        p = data_row_unpack_config_tail(&rest, &state->config) ? rest.data : NULL;
    }
    return p == end && state_is_valid(state) ? 0 : -ERR_CORRUPT;
}

static bool head_is_valid(const struct data_head *head)
{
    if (head->revision == 0 || head->expiry_ms > INT64_MAX)
        return false;
    switch (head->type) {
    case DATA_STRING:
        return head->size <= LIMIT_STRING && (head->size > DATA_CHUNK) == (head->generation != 0);
    case DATA_COLLECTIONS:
    case DATA_STREAM:
        return true;
    case DATA_NONE:
        break;
    }
    return false;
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
    if (head->lease != 0) {
        out[0] |= HEAD_HAS_LEASE;
        p = varint_store(p, head->lease);
    }
    if (data_head_has_items(head) && head->uncounted_item != 1) {
        out[0] |= HEAD_HAS_BYTES;
        p = varint_store(varint_store(p, head->bytes), head->uncounted_item);
    } else if (head->extents != 0) {
        ASSERT(head->type == DATA_STRING && head->generation != 0);
        out[0] |= HEAD_HAS_EXTENTS;
        p = varint_store(p, head->extents);
    }
    if (head->first_field_ms != 0) {
        ASSERT(head->type == DATA_HASH && head->first_field_ms <= INT64_MAX);
        out[0] |= HEAD_HAS_FIELD_TIMES;
        p = varint_store(p, 2 * head->first_field_ms + head->has_expired_fields);
        p = varint_store(p, head->last_field_ms);
    }
    return (size_t)(p - out);
}

static const uint8_t *load_field_times(const uint8_t *p, const uint8_t *end, struct data_head *head)
{
    p = load_varints(p, end, (uint64_t *const[]){&head->first_field_ms, &head->last_field_ms}, 2);
    head->has_expired_fields = head->first_field_ms % 2;
    head->first_field_ms /= 2;
    return head->type == DATA_HASH && head->first_field_ms != 0 && head->last_field_ms <= INT64_MAX
               ? p
               : NULL;
}

static const uint8_t *load_extents(const uint8_t *p, const uint8_t *end, struct data_head *head)
{
    uint64_t count = 0;

    p = load_varints(p, end, (uint64_t *const[]){&count}, 1);
    head->extents = (uint16_t)count;
    return p != NULL && head->generation != 0 && count > 0 && count <= data_extent_count(head->size)
               ? p
               : NULL;
}

int data_row_decode_head(struct slice value, struct data_head *head, struct slice *name,
                         struct slice *inline_value)
{
    uint64_t name_len = 0;
    uint64_t *const fields[] = {&head->revision, &head->expiry_ms, &head->generation, &head->size,
                                &name_len};

    if (value.len == 0)
        return -ERR_CORRUPT;
    bool has_lease = value.data[0] & HEAD_HAS_LEASE;
    const uint8_t *end = value.data + value.len;

    head->lease = 0;
    const uint8_t *p = load_varints(value.data + 1, end, fields, sizeof fields / sizeof *fields);

    if (has_lease && p != NULL)
        p = varint_load(p, end, &head->lease);
    head->type = value.data[0] & ~(HEAD_HAS_LEASE | HEAD_HAS_BYTES | HEAD_HAS_FIELD_TIMES);
    head->has_expired_fields = false;
    head->extents = 0;
    head->bytes = head->first_field_ms = head->last_field_ms = 0;
    head->uncounted_item = p != NULL && data_head_has_items(head);
    if (value.data[0] & HEAD_HAS_BYTES)
        p = head->uncounted_item
                ? load_varints(p, end, (uint64_t *const[]){&head->bytes, &head->uncounted_item}, 2)
                : load_extents(p, end, head);
    if (value.data[0] & HEAD_HAS_FIELD_TIMES)
        p = load_field_times(p, end, head);
    if (p == NULL || has_lease != (head->lease != 0) || !head_is_valid(head) ||
        name_len > LIMIT_KEY || name_len > (size_t)(end - p))
        return -ERR_CORRUPT;
    *name = slice_of(p, name_len);
    *inline_value = slice_of(p + name_len, (size_t)(end - p) - name_len);
    if (head->type == DATA_STRING && inline_value->len != (head->generation == 0 ? head->size : 0))
        return -ERR_CORRUPT;
    if (!data_head_has_items(head))
        head->bytes = head->type == DATA_STRING ? head->size : inline_value->len;
    return inline_value->len <= DATA_CHUNK ? 0 : -ERR_CORRUPT;
}

size_t data_row_summary_len(struct slice key, struct slice value)
{
    struct slice name, inline_value;
    struct data_head head;

    if (key.len <= DATA_TABLE_PREFIX || key.data[0] != DATA_SPACE_EPOCH ||
        key.data[DATA_TABLE_PREFIX - 1] != DATA_TABLE_HEAD ||
        data_row_decode_head(value, &head, &name, &inline_value) != 0 || head.generation != 0)
        return 0;
    return value.len - inline_value.len;
}

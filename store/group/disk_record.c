/* The records of a replica's log. See disk_record.h. */
#include "store/group/disk_record.h"

#include "base/check.h"
#include "base/err.h"
#include "base/varint.h"

enum { TYPE_STATE = 1, TYPE_ENTRY = 2 };
enum {
    FLAG_ROWS_EXIST = 1,
    FLAG_ROWS_DAMAGED = 2,
    FLAG_LOST_POWER = 4,
    FLAG_EXTENDED = 8,
    FLAG_DAMAGE_IS_CERTAIN = 16,
    FLAGS = 31
};
enum { POINT_BYTES = 24 };

static uint64_t take(const uint8_t **p)
{
    *p += 8;
    return load_le64(*p - 8);
}

size_t disk_record_encode_entry(const struct raft_entry *entry, uint8_t *out)
{
    ASSERT(entry->data.len <= LIMIT_RAFT_ENTRY);
    uint8_t *p = store_le64(out + DISK_RECORD_HEAD, entry->index);

    p = store_le64(store_le64(p, entry->term), entry->time_ms);
    *p++ = (uint8_t)entry->kind;
    slice_copy(p, entry->data);
    return disk_record_finish(out, p + entry->data.len, TYPE_ENTRY);
}

bool disk_record_decode_entry(const uint8_t *record, struct raft_entry *out)
{
    const uint8_t *p = record + DISK_RECORD_HEAD;
    size_t len = disk_record_length(record);

    if (load_le32(record + 12) != TYPE_ENTRY || len < DISK_ENTRY_HEAD ||
        record[DISK_ENTRY_HEAD - 1] < RAFT_ENTRY_DATA ||
        record[DISK_ENTRY_HEAD - 1] > RAFT_ENTRY_CONFIG)
        return false;
    out->index = take(&p);
    out->term = take(&p);
    out->time_ms = take(&p);
    out->kind = (enum raft_entry_kind)p[0];
    out->data = slice_of(p + 1, len - DISK_ENTRY_HEAD);
    return true;
}

size_t disk_record_encode_base(const struct raft_base *base, uint8_t out[DISK_BASE_MAX])
{
    ASSERT(base->config.count <= LIMIT_RAFT_MEMBERS);
    uint8_t *p = store_le64(out, base->point.index);

    p = store_le64(store_le64(p, base->point.term), base->point.time_ms);
    return POINT_BYTES + (base->config.count == 0 ? 0 : raft_config_encode(&base->config, p));
}

int disk_record_decode_base(struct slice bytes, struct raft_base *out)
{
    const uint8_t *p = bytes.data;

    *out = (struct raft_base){0};
    if (bytes.len < POINT_BYTES)
        return -ERR_CORRUPT;
    out->point.index = take(&p);
    out->point.term = take(&p);
    out->point.time_ms = take(&p);
    if (bytes.len > POINT_BYTES &&
        raft_config_decode(slice_of(p, bytes.len - POINT_BYTES), &out->config) != 0)
        return -ERR_CORRUPT;
    return 0;
}

size_t disk_record_encode_state(const struct disk_state *state, const struct disk_place *place,
                                uint8_t out[DISK_STATE_MAX])
{
    const bool is_extended = (state->marker | state->vote.pledge) != 0;
    const uint64_t numbers[] = {
        DISK_VERSION,
        place->founding,
        place->segment,
        place->previous,
        place->salt,
        state->last_index,
        state->vote.voter,
        state->vote.era,
        state->vote.term,
        state->vote.voted_for,
        state->rows,
        state->origin,
        state->complete,
        (state->rows_exist ? FLAG_ROWS_EXIST : 0) | (state->rows_damaged ? FLAG_ROWS_DAMAGED : 0) |
            (state->rows_damaged && state->damage_is_certain ? FLAG_DAMAGE_IS_CERTAIN : 0) |
            (state->lost_power ? FLAG_LOST_POWER : 0) | (is_extended ? FLAG_EXTENDED : 0),
    };
    uint8_t *p = out + DISK_RECORD_HEAD;

    static_assert(DISK_RECORD_HEAD + sizeof numbers == DISK_STATE_FIXED, "see DISK_STATE_MAX");
    for (size_t i = 0; i < sizeof numbers / sizeof numbers[0]; i++)
        p = store_le64(p, numbers[i]);
    if (is_extended)
        p = store_le64(store_le64(p, state->marker), state->vote.pledge);
    return disk_record_finish(out, p + disk_record_encode_base(&state->base, p), TYPE_STATE);
}

int disk_record_decode_state(const uint8_t *record, struct disk_state *state,
                             struct disk_place *place)
{
    const uint8_t *p = record + DISK_RECORD_HEAD;
    size_t len = disk_record_length(record);

    if (load_le32(record + 12) != TYPE_STATE || len < DISK_STATE_FIXED || take(&p) != DISK_VERSION)
        return -ERR_VERSION;
    place->founding = take(&p);
    place->segment = take(&p);
    place->previous = take(&p);
    place->salt = take(&p);
    state->last_index = take(&p);
    state->vote.voter = take(&p);
    state->vote.era = take(&p);
    state->vote.term = take(&p);
    state->vote.voted_for = take(&p);
    state->rows = take(&p);
    state->origin = take(&p);
    state->complete = take(&p);
    uint64_t flags = take(&p);

    state->rows_exist = flags & FLAG_ROWS_EXIST;
    state->rows_damaged = flags & FLAG_ROWS_DAMAGED;
    state->damage_is_certain = flags & FLAG_DAMAGE_IS_CERTAIN;
    state->lost_power = flags & FLAG_LOST_POWER;
    if (flags > FLAGS || (flags & FLAG_EXTENDED && len < DISK_STATE_FIXED + 2 * 8))
        return -ERR_VERSION;
    state->marker = flags & FLAG_EXTENDED ? take(&p) : 0;
    state->vote.pledge = flags & FLAG_EXTENDED ? take(&p) : 0;
    if (disk_record_decode_base(slice_of(p, len - (size_t)(p - record)), &state->base) != 0)
        return -ERR_VERSION;
    return 0;
}

/* Keeps the last record of each row. See row_buffer.h. */
#include "tools/backup/archive/row_buffer.h"

#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_row.h"

#define FIRST_SLOTS       1024
#define COMPACTION_BYTES  ((size_t)1 << 20)
#define GARBAGE_KEY_BYTES (1 + sizeof(uint64_t))

struct row_buffer_slot {
    uint32_t hash;
    uint32_t offset; /* of the record; 0: the slot is free */
};

static struct slice record_at(const struct row_buffer *b, size_t offset, struct slice *key)
{
    struct slice all = slice_of(buf_head(&b->records) + offset, buf_len(&b->records) - offset);
    struct slice rest = all;
    struct data_effect record;
    int rc = data_effects_next(&rest, &record);

    ASSERT(rc == 0);
    *key = record.row.key;
    return slice_of(all.data, all.len - rest.len);
}

static uint32_t hash_of(const struct row_buffer *b, struct slice key)
{
    return (uint32_t)hash64_seed(key.data, key.len, b->seed);
}

/* The row's slot, or the free one where it belongs. */
static struct row_buffer_slot *find(const struct row_buffer *b, struct slice key, uint32_t hash)
{
    ASSERT(b->rows < b->slot_count);
    for (size_t i = hash;; i++) {
        struct row_buffer_slot *slot = &b->slots[i & (b->slot_count - 1)];
        struct slice other;

        if (slot->offset == 0)
            return slot;
        if (slot->hash != hash)
            continue;
        record_at(b, slot->offset, &other);
        if (slice_equal(key, other))
            return slot;
    }
}

static int grow_index(struct row_buffer *b)
{
    size_t count = max_u64(FIRST_SLOTS, 2 * b->slot_count);
    struct row_buffer_slot *slots = calloc(count, sizeof *slots);

    if (slots == NULL)
        return -ERR_NOMEM;
    if (b->slot_count == 0)
        b->seed = rand_id();
    for (size_t from = 0; from < b->slot_count; from++) {
        size_t to = b->slots[from].hash & (count - 1);

        if (b->slots[from].offset == 0)
            continue;
        while (slots[to].offset != 0)
            to = (to + 1) & (count - 1);
        slots[to] = b->slots[from];
    }
    free(b->slots);
    b->slots = slots;
    b->slot_count = count;
    return 0;
}

static int add_record(struct row_buffer *b, struct slice key, struct slice record)
{
    uint8_t *to = buf_reserve(&b->records, 1 + record.len);

    ASSERT(b->taken_bytes == 0 && buf_len(&b->records) < UINT32_MAX);
    if (to == NULL || (2 * b->rows >= b->slot_count && grow_index(b) != 0))
        return -ERR_NOMEM;
    uint32_t hash = hash_of(b, key);
    struct row_buffer_slot *slot = find(b, key, hash);

    if (slot->offset == 0) {
        b->rows++;
    } else {
        buf_head(&b->records)[slot->offset - 1] = false;
        b->superseded_bytes += 1 + record_at(b, slot->offset, &(struct slice){0}).len;
    }
    *slot = (struct row_buffer_slot){hash, (uint32_t)buf_len(&b->records) + 1};
    to[0] = true;
    memcpy(to + 1, record.data, record.len);
    buf_filled(&b->records, 1 + record.len);
    b->has_garbage |= key.data[0] == DATA_TABLE_GARBAGE;
    return 0;
}

/* Move the last records of all rows to the front. */
static void compact(struct row_buffer *b)
{
    uint8_t *bytes = buf_head(&b->records);
    size_t kept = 0, len;
    struct slice key;

    for (size_t at = 0; at < buf_len(&b->records); at += len) {
        len = 1 + record_at(b, at + 1, &key).len;
        if (!bytes[at])
            continue;
        find(b, key, hash_of(b, key))->offset = (uint32_t)kept + 1;
        memmove(bytes + kept, bytes + at, len);
        kept += len;
    }
    ASSERT(kept + b->superseded_bytes == buf_len(&b->records));
    buf_truncate(&b->records, kept);
    b->superseded_bytes = 0;
}

int row_buffer_add(struct row_buffer *b, struct slice records)
{
    struct data_effect record;
    int rc = 0;

    while (rc == 0 && records.len > 0) {
        struct slice before = records;

        if ((rc = data_effects_next(&records, &record)) == 0)
            rc = add_record(b, record.row.key, slice_of(before.data, before.len - records.len));
    }
    if (b->superseded_bytes > max_u64(COMPACTION_BYTES, buf_len(&b->records) / 3 * 2))
        compact(b);
    return rc;
}

size_t row_buffer_memory(const struct row_buffer *b)
{
    return buf_len(&b->records) + b->slot_count * sizeof *b->slots;
}

/* No record deletes a garbage row, so the restored database deletes what earlier points have of that value. */
static bool is_garbage(const struct row_buffer *b, struct slice key)
{
    uint8_t bytes[GARBAGE_KEY_BYTES] = {DATA_TABLE_GARBAGE};
    struct slice garbage = slice_of(bytes, sizeof bytes);

    if (!b->has_garbage || key.data[0] != DATA_TABLE_ELEMENT || key.len < sizeof bytes)
        return false;
    memcpy(bytes + 1, key.data + 1, sizeof bytes - 1);
    return find(b, garbage, hash_of(b, garbage))->offset != 0;
}

bool row_buffer_take(struct row_buffer *b, struct slice *record)
{
    while (b->taken_bytes < buf_len(&b->records)) {
        bool is_last = buf_head(&b->records)[b->taken_bytes];
        struct slice key;

        *record = record_at(b, b->taken_bytes + 1, &key);
        b->taken_bytes += 1 + record->len;
        if (is_last && !is_garbage(b, key))
            return true;
    }
    return false;
}

void row_buffer_free(struct row_buffer *b)
{
    buf_free(&b->records);
    free(b->slots);
    *b = (struct row_buffer){0};
}

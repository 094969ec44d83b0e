/* See backup_filter.h. */
#include "core/available/object/backup_filter.h"

#include "base/varint.h"
#include "core/available/object/object_codec.h"
#include "core/available/object/object_pack.h"
#include "core/planted.h"

enum {
    CHECKSUM = 8,
    LENGTH_AT = 4,
    SLOTS = 2 * BACKUP_FILTER_OBJECTS,
    PROBES = 32, /* beyond these a checksum replaces another, whose object is only sent again */
};

static_assert((int)OBJECT_HEAD <= (int)STORED_PLAIN_PREFIX, "a checksum is never compressed");

int backup_filter_begin(struct buf *out, size_t page_bytes, const struct position *end)
{
    uint8_t header[BACKUP_FILTER_HEADER] = {0};

    ASSERT(page_bytes > 0 && page_bytes <= BACKUP_FILTER_PAGE_MOST);
    store_le32(header, (uint32_t)page_bytes);
    if (end != NULL)
        memcpy(header + 4, end->b, POSITION_BYTES);
    buf_clear(out);
    return buf_append(out, header, sizeof header);
}

int backup_filter_add(struct buf *out, struct slice object)
{
    ASSERT(object.len >= OBJECT_HEAD);
    return buf_append(out, object.data + OBJECT_CHECKSUM_AT, CHECKSUM);
}

bool backup_filter_is_valid(struct slice argument)
{
    struct slice header;

    return slice_take(&argument, BACKUP_FILTER_HEADER, &header) && load_le32(header.data) > 0 &&
           load_le32(header.data) <= BACKUP_FILTER_PAGE_MOST && argument.len % CHECKSUM == 0 &&
           argument.len / CHECKSUM <= BACKUP_FILTER_OBJECTS;
}

static uint64_t checksum_in(const struct backup_filter *f, size_t slot)
{
    return load_le64(f->checksums + (size_t)(f->slots[slot] - 1) * CHECKSUM);
}

/* The slot that has the checksum, or else a free one, or else that of another. */
static size_t find_slot(const struct backup_filter *f, uint64_t checksum)
{
    size_t slot = checksum % SLOTS;

    for (int i = 0; i < PROBES && f->slots[slot] != 0 && checksum_in(f, slot) != checksum; i++)
        slot = (slot + 1) % SLOTS;
    return slot;
}

bool backup_filter_open(struct backup_filter *f, struct slice argument)
{
    if (!backup_filter_is_valid(argument))
        return false;
    f->page_bytes = load_le32(argument.data);
    memcpy(f->end.b, argument.data + 4, POSITION_BYTES);
    f->checksums = argument.data + BACKUP_FILTER_HEADER;
    f->count = (uint32_t)((argument.len - BACKUP_FILTER_HEADER) / CHECKSUM);
    memset(f->slots, 0, sizeof f->slots);
    for (uint32_t i = 0; i < f->count; i++)
        f->slots[find_slot(f, load_le64(f->checksums + (size_t)i * CHECKSUM))] = (uint16_t)(i + 1);
    return true;
}

bool backup_filter_ends_before(const struct backup_filter *f, const struct position *pos)
{
    return position_compare(pos, &f->end) >= 0 &&
           position_compare(&f->end, &(struct position){0}) != 0;
}

bool backup_filter_has(const struct backup_filter *f, const struct stored_value *row)
{
    struct slice start = stored_value_start(row);
    bool is_packed = object_is_packed(start);

    /* Keys with one position share a row. */
    if (start.len < OBJECT_HEAD ||
        (!is_packed && load_le32(start.data + LENGTH_AT) != row->plain_len &&
         !COORD_BUG(FILTER_HIDES_SHARED_ROW)))
        return false;
    uint64_t checksum = load_le64(start.data + (is_packed ? 1 : OBJECT_CHECKSUM_AT));
    size_t slot = find_slot(f, checksum);

    return f->slots[slot] != 0 &&
           (checksum_in(f, slot) == checksum || COORD_BUG(FILTER_TRUSTS_SLOT));
}

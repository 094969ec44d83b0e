/* Encodes and decodes the stored positions of an import. */
#include "tools/move/source_position.h"

#include "base/varint.h"

#define FORMAT       1
#define HEADER_BYTES 9

int source_position_begin(struct buf *out, uint64_t identity)
{
    uint8_t header[HEADER_BYTES] = {FORMAT};

    store_le64(header + 1, identity);
    return buf_append(out, header, sizeof header);
}

int source_position_add(struct buf *out, const struct source_position *position)
{
    int rc = buf_append_string(out, slice_str(position->id));

    rc = rc != 0 ? rc : buf_append_varint(out, position->offset);
    return rc != 0 ? rc : buf_append_varint(out, position->database);
}

bool source_position_decode(struct slice bytes, uint64_t identity, size_t count,
                            struct source_position *positions)
{
    struct slice header, id;
    uint64_t offset, database;

    if (!slice_take(&bytes, HEADER_BYTES, &header) || header.data[0] != FORMAT ||
        load_le64(header.data + 1) != identity)
        return false;
    for (size_t i = 0; i < count; i++) {
        if (!varint_take_string(&bytes, &id) || (id.len != 0 && id.len != POSITION_ID_BYTES) ||
            !varint_take(&bytes, &offset) || offset >= INT64_MAX ||
            !varint_take(&bytes, &database) || database > UINT32_MAX)
            return false;
        positions[i] = (struct source_position){.offset = offset, .database = (uint32_t)database};
        memcpy(positions[i].id, id.data, id.len);
    }
    return bytes.len == 0;
}

/* Encodes and decodes the stored positions of an import. */
#include "tools/move/format/source_position.h"

#include "base/varint.h"

#define FORMAT 1

bool source_position_eras_continue(const struct position_eras *before,
                                   const struct position_eras *now)
{
    for (size_t i = 0; before->count > 0 && i < now->count; i++) {
        if (now->of_shard[i] != before->of_shard[i % before->count])
            return false;
    }
    return now->count >= before->count;
}

int source_position_encode(struct buf *out, const struct position_header *header, size_t count,
                           const struct source_position *positions)
{
    int rc = buf_append(out, &(uint8_t){FORMAT}, 1);

    rc = rc != 0 ? rc : buf_append_le64(out, header->identity);
    for (size_t i = 0; rc == 0 && i < count; i++) {
        rc = buf_append_string(out, slice_str(positions[i].id));
        rc = rc != 0 ? rc : buf_append_varint(out, positions[i].offset);
        rc = rc != 0 ? rc : buf_append_varint(out, positions[i].database);
    }
    rc = rc != 0 ? rc : buf_append_le64(out, header->selection);
    rc = rc != 0 ? rc : buf_append_string(out, slice_of(header->eras.of_shard, header->eras.count));
    for (size_t i = 0; rc == 0 && i < count; i++)
        rc = buf_append_varint(out, positions[i].written);
    return rc;
}

static bool decode_extension(struct slice bytes, size_t count, struct position_header *header,
                             struct source_position *positions)
{
    struct slice eras;

    if (!take_le64(&bytes, &header->selection) || !varint_take_string(&bytes, &eras) ||
        eras.len > LIMIT_SHARDS)
        return false;
    header->eras.count = (uint16_t)eras.len;
    memcpy(header->eras.of_shard, eras.data, eras.len);
    for (size_t i = 0; i < count; i++) {
        if (!varint_take(&bytes, &positions[i].written) ||
            positions[i].written > positions[i].offset)
            return false;
    }
    return bytes.len == 0;
}

bool source_position_decode(struct slice bytes, size_t count, struct position_header *header,
                            struct source_position *positions)
{
    struct slice format, id;
    uint64_t offset, database;

    *header = (struct position_header){0};
    if (!slice_take(&bytes, 1, &format) || format.data[0] != FORMAT ||
        !take_le64(&bytes, &header->identity))
        return false;
    for (size_t i = 0; i < count; i++) {
        if (!varint_take_string(&bytes, &id) || (id.len != 0 && id.len != POSITION_ID_BYTES) ||
            !varint_take(&bytes, &offset) || offset >= INT64_MAX ||
            !varint_take(&bytes, &database) || database > UINT32_MAX)
            return false;
        positions[i] = (struct source_position){
            .offset = offset, .database = (uint32_t)database, .written = offset};
        memcpy(positions[i].id, id.data, id.len);
    }
    return bytes.len == 0 || decode_extension(bytes, count, header, positions);
}

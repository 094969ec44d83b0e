/* Encodes and checks the records of large collections. See member_record.h. */
#include "tools/backup/format/member_record.h"

#include "base/varint.h"

#include <math.h>

int member_record_encode(const struct member_record *record, struct buf *body)
{
    uint8_t head[2 + VARINT_MAX] = {(uint8_t)record->type, record->flags};
    int rc = buf_append(body, head, (size_t)(varint_store(head + 2, record->expiry_ms) - head));

    return rc != 0 ? rc : buf_append(body, record->changes.data, record->changes.len);
}

int member_record_add(struct buf *changes, const struct member_change *change)
{
    int rc = buf_append_string(changes, change->name);

    rc = rc != 0 ? rc : buf_append_varint(changes, change->removes ? 0 : change->value.len + 1);
    if (rc == 0 && !change->removes)
        rc = buf_append(changes, change->value.data, change->value.len);
    return rc != 0 ? rc : buf_append_varint(changes, change->position);
}

bool member_record_take(struct slice *changes, struct member_change *change)
{
    uint64_t len;

    if (!varint_take_string(changes, &change->name) || !varint_take(changes, &len))
        return false;
    change->removes = len == 0;
    return slice_take(changes, change->removes ? 0 : len - 1, &change->value) &&
           varint_take(changes, &change->position) && change->position <= INT64_MAX;
}

static bool suits_type(enum mergeable_type type, struct slice value)
{
    if (type == MERGEABLE_ZSET)
        return value.len == sizeof(double) && !isnan(mergeable_score(value));
    return type == MERGEABLE_HASH || value.len == 0;
}

bool member_record_decode(struct slice body, struct member_record *record)
{
    struct member_change change;
    struct slice head;

    if (!slice_take(&body, 2, &head) || !varint_take(&body, &record->expiry_ms))
        return false;
    record->type = head.data[0];
    record->flags = head.data[1];
    record->changes = body;
    if (record->type == MERGEABLE_NONE)
        return record->flags == MEMBER_RECORD_REPLACES && record->expiry_ms == 0 && body.len == 0;
    while (body.len > 0)
        if (!member_record_take(&body, &change) ||
            !(change.removes || suits_type(record->type, change.value)))
            return false;
    return record->type >= MERGEABLE_SET && record->type <= MERGEABLE_HASH &&
           record->expiry_ms <= INT64_MAX &&
           (record->flags & ~(MEMBER_RECORD_REPLACES | MEMBER_RECORD_COUNTS)) == 0;
}

/* The body of an ARCHIVE_TYPE_MEMBERS record: some members of a large collection in database 0.
 *
 *   body     type(1), flags(1), varint expiry in ms, changes in the order of mergeable_hash() and then of the names
 *   change   string name, varint length + 1 (0: the member is removed), value, varint position;
 *            a score is an IEEE 754 double
 *
 * A key's last record gives its expiry. One with MERGEABLE_NONE only deletes the key. Such a record ends every large
 * collection, before any other kind of record follows for its key. */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_MEMBER_RECORD_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_MEMBER_RECORD_H

#include "core/available/object/mergeable.h"

enum { ARCHIVE_TYPE_MEMBERS = 3 };

enum {
    MEMBER_RECORD_REPLACES = 1, /* the key is deleted first */
    MEMBER_RECORD_COUNTS = 2,   /* toward the keys of its file */
};

struct member_record {
    enum mergeable_type type;
    uint8_t flags;
    uint64_t expiry_ms;
    struct slice changes;
};

struct member_change {
    struct slice name, value;
    uint64_t position; /* in the order of insertion; 0 in a removal or a sorted set */
    bool removes;
};

static inline struct member_change member_record_change(enum mergeable_type type,
                                                        const struct mergeable_member *member)
{
    return (struct member_change){.name = member->name,
                                  .value = member->bytes,
                                  .position = type == MERGEABLE_ZSET ? 0 : member->position};
}

/* A restore sends a record as one command, which must not stop a worker for long. */
#define MEMBER_RECORD_BYTES ((size_t)16 << 10)

static inline bool member_record_fits(const struct buf *changes, const struct member_change *change)
{
    return buf_len(changes) == 0 ||
           buf_len(changes) + change->name.len + change->value.len <= MEMBER_RECORD_BYTES;
}

/* Both return 0 or -ERR_NOMEM. */
int member_record_encode(const struct member_record *record, struct buf *body);
int member_record_add(struct buf *changes, const struct member_change *change);

/* False if the body or one of its changes is malformed. */
bool member_record_decode(struct slice body, struct member_record *record);

/* Remove the first change. False if there is none. */
bool member_record_take(struct slice *changes, struct member_change *change);

#endif

/* The argument of BACKUP_BATCH. It names the objects that the tool has from another replica, so each value travels once. Pure.
 *
 *   plain bytes wanted(4), end(16), the checksum(8) of each object
 *
 * The page stops before `end`, unless that is all zero. Equal objects have equal bytes, and so equal checksums (object.h). */
#ifndef CLOCKWISE_CORE_OBJECT_BACKUP_FILTER_H
#define CLOCKWISE_CORE_OBJECT_BACKUP_FILTER_H

#include "base/stored_value.h"
#include "core/ring/position.h"

enum {
    BACKUP_FILTER_HEADER = 4 + POSITION_BYTES,
    BACKUP_FILTER_OBJECTS = 16384, /* at most */
    BACKUP_FILTER_PAGE_MOST = 8 << 20,
};

/* Writing. `end` may be NULL. Both return 0 or -ERR_NOMEM. */
int backup_filter_begin(struct buf *out, size_t page_bytes, const struct position *end);
int backup_filter_add(struct buf *out, struct slice object);

struct backup_filter {
    size_t page_bytes;
    struct position end;
    uint32_t count;
    const uint8_t *checksums;
    uint16_t slots[2 * BACKUP_FILTER_OBJECTS]; /* a hash table of their numbers from 1 */
};

bool backup_filter_is_valid(struct slice argument);

/* The filter borrows the argument. False unless that is valid. */
bool backup_filter_open(struct backup_filter *f, struct slice argument);

bool backup_filter_ends_before(const struct backup_filter *f, const struct position *pos);

/* Is this stored row one object that the filter names? It decompresses nothing. */
bool backup_filter_has(const struct backup_filter *f, const struct stored_value *row);

#endif

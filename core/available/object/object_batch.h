/* Many keys of database 0 in one row batch (base/row_batch.h), for a quorum write of them all (core/available/coord/coord_batch.h). Pure.
 *
 *   batch   timestamp(8) expected rows(8) row batch
 *
 * A row's key is a position, followed by the user's key. Its value is an object as a vnode stores it, or empty for a delete. */
#ifndef CLOCKWISE_CORE_OBJECT_OBJECT_BATCH_H
#define CLOCKWISE_CORE_OBJECT_OBJECT_BATCH_H

#include "base/row_batch.h"
#include "base/varint.h"
#include "core/available/object/object_pack.h"
#include "core/ring/position.h"

enum {
    OBJECT_BATCH_ROWS = 4096,
    OBJECT_BATCH_BYTES = 4 << 20, /* of its rows' keys and plain values */
    OBJECT_BATCH_KEY_MAX = ROW_BATCH_KEY_MAX - POSITION_BYTES,
};

struct object_batch_head {
    uint64_t
        time; /* 0: the rows are deletes. Otherwise it is the last dot of each restored object. */
    uint64_t expected_rows; /* of the partition after the whole restore, or 0 */
};

struct object_row {
    struct position pos;
    struct slice key;
    struct stored_value value;
};

struct object_batch_writer {
    struct row_batch_writer batch;
    struct position last;
    size_t plain_bytes;
};

void object_batch_begin(struct object_batch_writer *w, struct buf *out,
                        struct object_batch_head head);

/* False if the batch has no room, the key is too long, or the position does not rise. End the batch with row_batch_end(). */
bool object_batch_add(struct object_batch_writer *w, const struct object_row *row);

/* As row_batch_open(). It also verifies the limits, and that the positions rise. */
int object_batch_open(struct slice bytes, struct object_batch_head *head, struct row_batch *rows);

/* The bytes may hold anything. */
static inline bool object_batch_deletes(struct slice bytes)
{
    return bytes.len >= sizeof(uint64_t) && load_le64(bytes.data) == 0;
}

/* False at the end. */
bool object_batch_next(struct row_batch *b, struct object_row *row);

/* Open a row's object, which borrows from the row, from `scratch` or from `room`. -ERR_CORRUPT, -ERR_VERSION or -ERR_NOMEM. */
int object_batch_expand(const struct object_row *row, struct buf *scratch,
                        uint8_t room[OBJECT_PACK_ROOM], struct object *out);

/* For a row from a client, and its object: could object_backup_restore() have made it from nothing, with `time` as its last dot? */
bool object_batch_is_restored(const struct object_row *row, const struct object *o, uint64_t time);

#endif

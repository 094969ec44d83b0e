/* Pins keep the strings that the change stream refers to. Pure.
 *
 *   row     key                                              value
 *   pin     0x0b 0x01 epoch(8) generation(8)                 the varints revision, size, has_copies
 *   copy    0x0b 0x02 epoch(8) generation(8) extent(4)       the bytes of an extent
 *
 * Only a new string is pinned, so the pins are also in the order of their revisions. A pin is deleted with the segment of its
 * revision. Extents never change, so a pin only has to guard against their deletion:
 *
 *   the string is deleted or replaced     Its garbage row waits in the retained table (data_row.h). No byte is copied.
 *   a part is overwritten, or appended    The extents that become chunks are copied.
 *   its epoch is reclaimed                All its extents are copied. */
#ifndef CLOCKWISE_CORE_DATA_DATA_PIN_H
#define CLOCKWISE_CORE_DATA_DATA_PIN_H

#include "core/linearizable/data/data_change.h"

struct data_pin {
    struct data_reference string;
    uint64_t revision; /* of the change */
    uint64_t has_copies;
};

/* Pin the newest generation under the current command's revision. Its size counts toward state.changes_bytes. */
void data_pin_add(struct data_txn *txn, struct data_reference string);

/* Can a reader of the change stream still ask for this generation of the current epoch? */
bool data_pin_holds(struct data_txn *txn, uint64_t generation);

/* Like data_txn_delete(), for a row that may be a pinned extent. The key must not point into a row. */
void data_pin_delete_row(struct data_txn *txn, struct slice key);

/* Lower *end to the first pinned string that has rows at or after this key of an epoch. It moves the cursor. */
void data_pin_limit_span(struct data_txn *txn, struct slice key, struct data_row_key *end);

/* One extent of a pinned string, until the next row access. Empty after a failure. */
struct slice data_pin_read(struct data_txn *txn, struct data_reference string, uint64_t extent);

/* The oldest pins. All zero at first. */
struct data_pin_list {
    struct buf pins;      /* struct data_pin */
    struct data_pin next; /* its revision is 0 if it is not read yet, and UINT64_MAX at the end */
};

static inline size_t data_pin_count(const struct data_pin_list *list)
{
    return buf_len(&list->pins) / sizeof(struct data_pin);
}

/* Extend the list up to a revision, and add the sizes of those strings to *bytes. Returns whether it has moved the cursor. */
bool data_pin_collect(struct data_txn *txn, struct data_pin_list *list, uint64_t revision,
                      uint64_t *bytes);

/* Delete the listed pins up to a revision with what they have kept, and free the list. */
void data_pin_release(struct data_txn *txn, struct data_pin_list *list, uint64_t revision);

#endif

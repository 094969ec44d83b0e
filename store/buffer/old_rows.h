/* Notes on the stored rows that the entries of a write buffer will replace.
 *
 * A flush subtracts each old row from its Merkle leaf. The loop has read that row for the write. With a note, the flush need not
 * read it from the disk again. A noted row holds one live sibling without an expiry, so neither expiry nor tombstone collection
 * changes it. Whatever else changes a vnode's rows must discard the notes. */
#ifndef CLOCKWISE_STORE_BUFFER_OLD_ROWS_H
#define CLOCKWISE_STORE_BUFFER_OLD_ROWS_H

#include "store/buffer/wbuf.h"

struct old_row {
    struct position pos;
    const struct wbuf_entry *entry; /* of the row's key; NULL once the row is replaced */
    uint64_t digest;                /* object_digest() */
    uint32_t stored_bytes;
};

/* At most once for a position. Without memory, the row gets no note. */
void old_rows_add(struct wbuf *b, const struct old_row *row);

static inline void old_rows_discard(struct wbuf *b)
{
    b->old_row_count = 0;
}

/* For the flush thread. old_rows_find() needs sorted notes, and returns NULL if the position has none. */
void old_rows_sort(const struct wbuf *b);
struct old_row *old_rows_find(const struct wbuf *b, const struct position *pos);

#endif

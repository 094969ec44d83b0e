/* A copy of a vnode's write buffer, laid over its file (store/snapshot/snapshot.h): together they read as if the buffer had
 * just been written back. To write it back for a comparison would rewrite a page for nearly each row, on the disk that
 * clients wait for. Used by antientropyd; nothing blocks. */
#ifndef CLOCKWISE_STORE_OVERLAY_H
#define CLOCKWISE_STORE_OVERLAY_H

#include "base/buf.h"
#include "core/ring/position.h"

struct overlay_row {
    struct position pos;
    struct slice object; /* encoded, not verified */
};

/* All zero: nothing lies over the file. Owns all that it points to. */
struct overlay {
    struct buf objects;
    struct overlay_row *rows; /* ascending */
    uint32_t count;
    /* The tree of both, from snapshot_lay_over(). */
    uint64_t *leaves, root;
    unsigned leaf_bits;
};

/* Make an empty overlay that of these objects, as store_buffered() gives them; they are copied. -ERR_FORMAT,
 * -ERR_NOMEM, -ERR_AGAIN (two share a position). To be cleared after an error, too. */
int overlay_fill(struct overlay *o, struct slice objects);

/* Give its memory back; it is empty then. */
void overlay_clear(struct overlay *o);

/* Index of the first row at or after a position; o->count if there is none. */
uint32_t overlay_seek(const struct overlay *o, const struct position *pos);

#endif

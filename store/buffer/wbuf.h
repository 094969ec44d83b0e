/* The write buffer of one vnode: what has been written since the last flush, newest state of each
 * key, found by (position, full key). An open-addressing table over an arena of fixed chunks, so
 * that a put costs no malloc; only what is too big for a chunk has an allocation of its own. Also
 * holds hints (position, target node). Used by one thread at a time: the loop's while it is live,
 * read by the flush thread while it is frozen, given back by the loop. */
#ifndef CLOCKWISE_STORE_WBUF_H
#define CLOCKWISE_STORE_WBUF_H

#include "base/slice.h"
#include "core/ring/position.h"
#include "store/buffer/wbuf_pool.h"

#define WBUF_BIG 4096u /* data longer than this is allocated by itself */

struct wbuf_entry {
    struct position pos;
    uint32_t len;      /* bytes of data */
    uint32_t capacity; /* bytes that data has room for; above WBUF_BIG it is an own allocation */
    uint32_t key_len;
    uint16_t key_at; /* where in data the key is */
    /* For store/tally.c. The loop changes these three also while the buffer is frozen. */
    bool is_tallied;
    uint8_t adds;
    uint64_t replaced; /* the lifetime of the key in the older buffer or in the file */
    uint8_t *data;
};

/* What a buffer of objects adds to its vnode's count of keys (store/tally.h). */
struct wbuf_tally {
    int32_t keys, timed;
    uint32_t entries; /* that are tallied */
    bool has_expired; /* some keys are no longer counted for that reason */
    /* No key that is added, or subtracted, expires before these times. 0: none expires. */
    uint64_t first_expiry_ms, first_replaced_ms;
    uint32_t review_slots, review_cursor; /* review_slots is 0 between reviews */
    uint64_t reviewed_ms;                 /* when the last one began */
};

struct wbuf_slot {
    uint32_t tag; /* hash bits that save looking at most entries */
    uint32_t ref; /* place of the entry in the arena in units of 8 bytes, plus 1; 0: empty */
};

struct wbuf_sorted {
    uint64_t prefix; /* first 8 bytes of the position as a number */
    struct wbuf_entry *entry;
};

/* All entries of a buffer. The first `ordered` ascend by the bits of their prefixes that `mask` has. */
struct wbuf_order {
    uint32_t ordered, capacity;
    uint64_t mask;
    struct wbuf_sorted entries[];
};

struct wbuf {
    struct wbuf_pool *pool;
    struct wbuf_slot *slots;
    uint32_t slot_count;       /* power of two, or 0 before the first entry */
    uint32_t count, big_count; /* entries; of these with data of their own allocation */
    uint8_t **chunks;
    uint32_t chunk_count, chunk_capacity;
    uint32_t fill;            /* bytes used of the newest chunk */
    uint64_t bytes;           /* this buffer's share of pool->used */
    uint64_t data_bytes;      /* of the data of its entries: less, where they have become shorter */
    struct old_row *old_rows; /* see old_rows.h */
    uint32_t old_row_count, old_row_capacity;
    struct wbuf_entry *written; /* by the last wbuf_put() */
    struct wbuf_tally tally;
    struct wbuf_order *order; /* NULL until wbuf_order() */
};

void wbuf_init(struct wbuf *b, struct wbuf_pool *pool);

/* Give everything back to the pool; the buffer is then empty and usable. */
void wbuf_clear(struct wbuf *b);

/* The entry of a key, or NULL. Valid until the next wbuf_put() or wbuf_clear(). */
struct wbuf_entry *wbuf_find(const struct wbuf *b, const struct position *pos, struct slice key);

/* Any entry at a position, or NULL; valid likewise. For objects: positions tell keys apart but for
 * chance. */
struct wbuf_entry *wbuf_find_at(const struct wbuf *b, const struct position *pos);

/* Walk all entries at a position: start with *cursor = 0; NULL at the end. */
struct wbuf_entry *wbuf_next_at(const struct wbuf *b, const struct position *pos, uint32_t *cursor);

/* Have the CPU fetch what wbuf_find() will read, in two steps with other work between them. The second says whether
 * there seems to be an entry: never false if there is. */
void wbuf_prefetch_slot(const struct wbuf *b, const struct position *pos);
bool wbuf_prefetch_entry(const struct wbuf *b, const struct position *pos);

/* Insert or replace. `data` is copied; the key lies in it at key_at. -ERR_NOMEM (unchanged). */
int wbuf_put(struct wbuf *b, const struct position *pos, struct slice data, uint32_t key_at,
             uint32_t key_len);

/* Walk all entries in no order: start with *cursor = 0; NULL at the end. */
struct wbuf_entry *wbuf_next(const struct wbuf *b, uint32_t *cursor);

/* All entries in (position, key) order into `out`, which has room for b->count. */
void wbuf_sort(const struct wbuf *b, struct wbuf_sorted *out);

/* For scans. The buffer keeps the result until it has grown by an eighth. NULL without memory. */
const struct wbuf_order *wbuf_order(struct wbuf *b);

#endif

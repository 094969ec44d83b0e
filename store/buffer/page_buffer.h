/* The buffered puts and removals of a vnode's collection pages. Threads are as in wbuf.h.
 *
 * Most pages are removed before a flush. So each has its own allocation, which its removal frees at once, and only the entries lie
 * in a write buffer. The entries that have a page also form a treap, so that a scan need not visit them all. */
#ifndef CLOCKWISE_STORE_BUFFER_PAGE_BUFFER_H
#define CLOCKWISE_STORE_BUFFER_PAGE_BUFFER_H

#include "store/buffer/wbuf.h"
#include "store/row/page_key.h"

struct buffered_page {
    uint8_t key[PAGE_KEY];
    struct buffered_page *left, *right, *parent;
    uint8_t *page; /* NULL: it is removed */
    uint32_t len, priority;
};

/* wbuf_init() on `entries` makes a zeroed one usable. It may be moved. */
struct page_buffer {
    struct wbuf entries; /* its `bytes` include the pages */
    struct buffered_page *root;
    uint64_t page_bytes;
};

void page_buffer_clear(struct page_buffer *b);

/* Copy a page, or with NULL note its removal. Returns the entry, or NULL without memory, and then nothing has changed. */
const struct buffered_page *page_buffer_set(struct page_buffer *b, const uint8_t key[PAGE_KEY],
                                            const struct slice *page);

/* Repeat the changes of `newer` in `b`. After -ERR_NOMEM it has some of them. */
int page_buffer_merge(struct page_buffer *b, const struct page_buffer *newer);

/* The entry of a key, or NULL. */
const struct buffered_page *page_buffer_find(const struct page_buffer *b,
                                             const uint8_t key[PAGE_KEY]);

/* The first entry that has a page, from a key on or only `after` it. NULL if there is none. */
const struct buffered_page *page_buffer_seek(const struct page_buffer *b,
                                             const uint8_t key[PAGE_KEY], bool after);

/* All entries, as wbuf_next(). */
const struct buffered_page *page_buffer_next(const struct page_buffer *b, uint32_t *cursor);

#endif

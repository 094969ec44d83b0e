/* The collection pages of a vnode: opaque values, each under the position of the key that owns it and a page ID. Threads are as
 * in store.h.
 *
 * Pages are journalled in order with objects and hints, so they are durable with any later LSN. Put new pages before the object that
 * refers to them, and remove old ones after it. Then the object that survives a crash has all its pages.
 *
 * Pages count in a vnode's bytes. They are no part of its keys, its Merkle tree or its generation. */
#ifndef CLOCKWISE_STORE_PAGES_H
#define CLOCKWISE_STORE_PAGES_H

#include "store/row/page_key.h"
#include "store/store.h"

/* As store_get(): *out is valid until the next call. -ERR_NOTFOUND, -ERR_IO, -ERR_NOMEM; -ERR_COLD, and the misses of several calls
 * are fetched together; -ERR_CORRUPT until the vnode has dropped what is damaged, and has taken a new ID. */
int store_page_get(struct store *s, uint32_t partition, const struct position *pos,
                   const uint8_t id[PAGE_KEY_ID], struct slice *out);

/* Copy a page, without reading the file. Errors as of store_put(), and -ERR_LIMIT above LIMIT_OBJECT bytes. */
int store_page_put(struct store *s, uint32_t partition, const struct position *pos,
                   const uint8_t id[PAGE_KEY_ID], struct slice page);

/* Is there room for pages that no client waits for? It ends before store_pressure() begins. */
bool store_admits_bulk(const struct store *s);

/* It does not read the file, so a missing page is no error. Errors as of store_remove(), which include -ERR_BUSY. */
int store_page_remove(struct store *s, uint32_t partition, const struct position *pos,
                      const uint8_t id[PAGE_KEY_ID]);

/* List up to `max` (at least 1) keys at or after `from`, in order, buffers included. It passes a bounded number of removed pages.
 * Returns 1 at the end, or 0 with `next` set, and then *count may be 0. Errors as of store_page_get(), which leave `next` as it is and
 * *count at 0. `next` may be `from`. */
int store_page_scan(struct store *s, uint32_t partition, const uint8_t from[PAGE_KEY], uint32_t max,
                    uint8_t (*keys)[PAGE_KEY], uint32_t *count, uint8_t next[PAGE_KEY]);

#endif

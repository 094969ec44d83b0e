/* The key of a collection page (store/pages.h): the position of the key that owns it, and the page's ID. */
#ifndef CLOCKWISE_STORE_ROW_PAGE_KEY_H
#define CLOCKWISE_STORE_ROW_PAGE_KEY_H

#include "base/slice.h"
#include "core/ring/position.h"

enum { PAGE_KEY_ID = 16, PAGE_KEY = POSITION_BYTES + PAGE_KEY_ID };

static inline struct slice page_key_make(const struct position *pos, const uint8_t id[PAGE_KEY_ID],
                                         uint8_t out[PAGE_KEY])
{
    memcpy(out, pos->b, POSITION_BYTES);
    memcpy(out + POSITION_BYTES, id, PAGE_KEY_ID);
    return slice_of(out, PAGE_KEY);
}

static inline int page_key_compare(const uint8_t a[PAGE_KEY], const uint8_t b[PAGE_KEY])
{
    return slice_compare_short(slice_of(a, PAGE_KEY), slice_of(b, PAGE_KEY));
}

#endif

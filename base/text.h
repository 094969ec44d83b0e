/* Takes text apart. Pure. */
#ifndef CLOCKWISE_BASE_TEXT_H
#define CLOCKWISE_BASE_TEXT_H

#include "base/slice.h"

#include <stdckdint.h>

/* Remove the text up to a separator, or all of it, from *rest. The separator is removed but not returned. */
static inline struct slice text_take_until(struct slice *rest, char separator)
{
    const uint8_t *end = rest->len > 0 ? memchr(rest->data, separator, rest->len) : NULL;
    struct slice taken = slice_of(rest->data, end != NULL ? (size_t)(end - rest->data) : rest->len);

    slice_skip(rest, taken.len + (end != NULL));
    return taken;
}

static inline bool text_take_prefix(struct slice *text, const char *prefix)
{
    if (!slice_has_prefix(*text, slice_str(prefix)))
        return false;
    slice_skip(text, strlen(prefix));
    return true;
}

static inline bool text_list_contains(struct slice list, char separator, struct slice item)
{
    while (list.len > 0)
        if (slice_equal(text_take_until(&list, separator), item))
            return true;
    return false;
}

/* One or more decimal digits, and nothing else. Unlike number_parse_int64(), it accepts leading zeros. */
static inline bool text_parse_u64(struct slice text, uint64_t *out)
{
    *out = 0;
    for (size_t i = 0; i < text.len; i++) {
        unsigned digit = (unsigned)text.data[i] - '0';

        if (digit > 9 || ckd_mul(out, *out, 10) || ckd_add(out, *out, digit))
            return false;
    }
    return text.len > 0;
}

#endif

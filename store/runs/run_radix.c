/* The radix table of a run. See run_radix.h. */
#include "store/runs/run_radix.h"

enum { FENCES = RUN_LINE / 2 - 1, LINE_PAGES = 16, NONE = 0xffff };

static uint32_t number_of(const struct run *r, struct slice key)
{
    uint32_t number = 0;

    for (size_t at = r->prefix_len; at < r->prefix_len + sizeof number; at++)
        number = number << 8 | (at < key.len ? key.data[at] : 0);
    return number;
}

void run_radix_plan(struct run *r, struct slice first, struct slice last)
{
    r->prefix_len = (uint32_t)run_key_shared(first, last);
    r->low = number_of(r, first);
    r->high = number_of(r, last);
}

uint32_t run_radix_lines(const struct run *r)
{
    return r->data_pages > 1 && r->data_pages < NONE ? r->data_pages / LINE_PAGES + 1 : 0;
}

bool run_radix_position(const struct run *r, struct slice key, uint32_t *position)
{
    uint64_t number = number_of(r, key), lines = run_radix_lines(r);

    if (lines == 0 || number < r->low || number > r->high)
        return false;
    *position = (uint32_t)((number - r->low) * (lines << 16) / ((uint64_t)r->high - r->low + 1));
    return true;
}

bool run_radix_guess(const struct run *r, const uint8_t *line, uint32_t position, uint32_t *page)
{
    uint32_t step = position & NONE;
    size_t below = 0;

    for (size_t half = (FENCES + 1) / 2; half > 0; half /= 2)
        below += half & -(size_t)(run_load_le16(line + 2 * (below + half)) <= step);
    *page = run_load_le16(line) + (uint32_t)below;
    /* Within one step, a key may lie on either side of a fence. */
    return *page < r->data_pages && (below == 0 || run_load_le16(line + 2 * below) < step);
}

void run_radix_write(const struct run *r, const uint32_t *starts, uint32_t number, uint32_t *page,
                     uint8_t *line)
{
    memset(line, 0xff, RUN_LINE);
    store_le16(line, *page);
    for (size_t fence = 1; *page + 1 < r->data_pages && starts[*page + 1] >> 16 == number;
         fence++) {
        ++*page;
        if (fence <= FENCES)
            store_le16(line + 2 * fence, starts[*page]);
        else
            store_le16(line, NONE);
    }
}

/* Prefetching in the trees of LMDB. See lmdb_descent.h. Runs in the loop thread. */
#include "store/lmdb/lmdb_descent.h"

#include "base/check.h"
#include "base/prefetch.h"
#include "core/limits.h"
#include "store/fs/file.h"
#include "store/fs/suspect.h"
#include "store/lmdb/lmdb_page.h"

#include <endian.h>

enum {
    PLACE = 2,         /* bytes */
    VALUE_BYTES = 192, /* that are fetched; the CPU follows a longer copy by itself */
};

static int32_t count_entries(const uint8_t *page)
{
    return ((int32_t)(load16(page + 12) % FILE_PAGE) - HEADER) / PLACE;
}

/* A place that is outside of the page gives its header. */
static const uint8_t *entry_at(const uint8_t *page, int32_t index)
{
    uint16_t place = load16(page + HEADER + (size_t)index * PLACE);

    return page + (place <= FILE_PAGE - ENTRY ? place : 0);
}

static bool enter(struct lmdb_descent *d, uint64_t number)
{
    if (number >= d->root.pages || !residency_has(d->root.residency, number * FILE_PAGE))
        return false;
    d->page = d->root.residency->map + number * FILE_PAGE;
    __builtin_prefetch(d->page);
    return true;
}

static bool go_down(struct lmdb_descent *d, int32_t index)
{
    return ++d->depth < DEPTH && enter(d, load64(entry_at(d->page, index)) & 0xffffffffffffu);
}

/* Look at what the last step has asked for, and ask for more. It halves as LMDB does, and so meets the same keys.
 * false: it is over. */
static bool step(struct lmdb_descent *d)
{
    if (d->entry == NULL) {
        d->low = is_branch(d->page); /* whose first entry has no key */
        d->high = count_entries(d->page) - 1;
    } else {
        uint64_t met = be64toh(load64(d->entry + ENTRY));
        int32_t middle = (d->low + d->high) >> 1, above = -(int32_t)(d->prefix >= met);

        if (met == d->prefix && !is_branch(d->page)) {
            prefetch_bytes(d->entry + ENTRY + PREFETCH_LINE, VALUE_BYTES);
            return false;
        }
        /* No CPU can guess which half it is, so there is no branch. */
        d->low += (middle + 1 - d->low) & above;
        d->high += (middle - 1 - d->high) & ~above;
        d->entry = NULL;
    }
    if (d->low > d->high)
        return is_branch(d->page) && d->high >= 0 && go_down(d, d->high);
    const uint8_t *next = entry_at(d->page, (d->low + d->high) >> 1);

    if (next + ENTRY + sizeof d->prefix > d->page + FILE_PAGE)
        return false;
    d->entry = next;
    __builtin_prefetch(next);
    __builtin_prefetch(next + ENTRY + sizeof d->prefix - 1);
    return true;
}

void lmdb_descent_run(struct lmdb_descent *descents, uint32_t count)
{
    struct lmdb_descent *going[LIMIT_PREFETCH];
    uint32_t started = 0;

    ASSERT(count <= LIMIT_PREFETCH);
    for (struct lmdb_descent *d = descents; d < descents + count; d++) {
        d->entry = NULL;
        d->depth = 0;
        if (enter(d, d->root.number))
            going[started++] = d;
    }
    count = started;
    while (count > 0) {
        uint32_t left = 0;

        for (uint32_t i = 0; i < count; i++) {
            suspect_reading(going[i]->root.partition);
            if (step(going[i]))
                going[left++] = going[i];
        }
        count = left;
    }
}

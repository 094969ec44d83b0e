/* Reading ahead for a flush. See runs_fetch.h. */
#include "store/runs/runs_fetch.h"

#include "base/number.h"
#include "store/runs/runs_view.h"

enum {
    FILTERED_KEYS = 4, /* of each range; a filter has few pages */
    RUN_PAGES = 64,    /* of each run; the merge itself reads further ahead */
};

static void look_up_pages(struct run_source *source, uint64_t first, uint32_t count)
{
    const uint8_t *page;

    if (count == 0)
        return;
    residency_defer((uint32_t)min_u64(count, RUN_PAGES) - 1);
    source->page(source, first, &page);
    residency_defer(0);
}

/* The new rows probably have the size of the old ones. */
static void look_up_range(const struct runs_fetch *f, const struct runs_range *range,
                          const struct slice *keys, uint32_t count)
{
    const struct run *newest = &range->runs[0];
    uint64_t new_bytes = (uint64_t)count * newest->bytes / max_u64(newest->rows, 1);
    uint32_t merged = runs_policy_merged(range, new_bytes, range->garbage,
                                         runs_table(f->view, LMDB_DATA)->bytes, f->space);

    for (uint32_t i = 0; i < count && i < FILTERED_KEYS; i++)
        runs_lookup_filters(f->view, range, keys[i]);
    for (uint32_t i = 0; i < merged; i++) {
        const struct runs_values *values = &range->values[i];

        look_up_pages(&f->view->source, range->runs[i].first_page, range->runs[i].pages);
        look_up_pages(&f->view->source, RUN_VALUE_PAGE + values->first_page, values->pages);
    }
}

static void look_up_ranges(void *arg)
{
    const struct runs_fetch *f = arg;
    struct runs_range range;

    for (uint32_t first = 0, end; first < f->count; first = end) {
        end = first + 1;
        if (!runs_hold(f->view, LMDB_DATA, f->keys[first]) ||
            runs_view_range(f->view, LMDB_DATA, f->keys[first], &range) != 0)
            continue;
        while (end < f->count && runs_range_contains(&range, f->keys[end]))
            end++;
        if (range.count > 0)
            look_up_range(f, &range, f->keys + first, end - first);
    }
}

void runs_fetch_ranges(struct runs_fetch *f)
{
    residency_fetch_together(look_up_ranges, f);
}

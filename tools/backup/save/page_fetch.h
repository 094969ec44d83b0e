/* The pages of one large collection, from the members that have pinned them or from the files of a stopped node. */
#ifndef CLOCKWISE_TOOLS_BACKUP_SAVE_PAGE_FETCH_H
#define CLOCKWISE_TOOLS_BACKUP_SAVE_PAGE_FETCH_H

#include "base/hashmap.h"
#include "core/available/pages/page.h"
#include "store/offline/offline_vnodes.h"
#include "tools/backup/cluster/key_scan.h"

struct page_fetch {
    struct page_store store; /* it returns -ERR_COLD for a page that is still to be fetched */
    uint32_t window;         /* pages in the next request; it doubles with each */

    /* Private. */
    struct job *job;
    const struct key_pin *pin;
    struct offline_vnodes *vnodes;
    uint32_t holder; /* the one to ask first */
    bool failed[LIMIT_MEMBERS];
    uint64_t renewed_us;
    uint32_t wanted_count;
    struct page_id wanted[BACKUP_FETCH_MAX];
    struct hashmap pages;
    size_t bytes;
    struct page_cache cache;
};

/* With `vnodes`, the pin has no holders. */
void page_fetch_open(struct page_fetch *f, struct job *job, const struct position *position,
                     const struct key_pin *pin, struct offline_vnodes *vnodes);
int page_fetch_keep(struct page_fetch *f, const struct page_id *id, struct slice bytes);

/* Call it with the result of each step that has used the store. Returns true if the step must be repeated, because its pages
 * have arrived. Otherwise *rc may become -ERR_CORRUPT, if no holder has a page, or -ERR_CLOSED after a printed failure. */
bool page_fetch_retry(struct page_fetch *f, int *rc);

/* Release the pin. False after a printed failure. */
bool page_fetch_release(struct page_fetch *f);
void page_fetch_close(struct page_fetch *f);

#endif

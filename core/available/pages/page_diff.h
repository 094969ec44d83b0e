/* Sends a page to a replica that has a similar one, the *base*. As in rsync, the sender knows only a signature of the base.
 *
 *   signature   3 bytes of a hash of each entry
 *   diff        0, then steps: length, literal bytes, first entry of the base to copy, number of entries
 *
 * Short hashes can collide. The result then fails page_decode(), and the receiver asks for the whole page. */
#ifndef CLOCKWISE_CORE_PAGES_PAGE_DIFF_H
#define CLOCKWISE_CORE_PAGES_PAGE_DIFF_H

#include "core/available/pages/page.h"

/* The first two append their result after its length. An empty base has an empty signature, which gives the whole page. */
int page_diff_sign(struct slice base, struct buf *out);
int page_diff_encode(struct slice page, struct slice signature, struct buf *out);

/* Append the page. `diff` may be that page itself. */
int page_diff_apply(struct slice base, struct slice diff, struct buf *out);

#endif

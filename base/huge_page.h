/* Memory for large tables, whose lookups would otherwise miss the TLB as often as the cache. */
#ifndef CLOCKWISE_BASE_HUGE_PAGE_H
#define CLOCKWISE_BASE_HUGE_PAGE_H

enum { HUGE_PAGE = 2 << 20 };

/* Returns HUGE_PAGE aligned bytes for free(), or NULL. The first touch of a huge page stops the thread for up to 10 ms on a
 * virtual machine. So only a thread that asks often gets huge pages. Under a light load, small ones spread that wait. */
void *huge_page_new(void);

#endif

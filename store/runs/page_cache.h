/* Remembers where the pages of runs lie in their files, so that a read needs no search in LMDB_PAGES. LMDB never moves a
 * value that has a page of its own, and ids are not used again, so an entry never becomes wrong.
 *
 * Each reading thread has one cache of PAGE_CACHE_BYTES, which covers about 6 GiB of runs. */
#ifndef CLOCKWISE_STORE_RUNS_PAGE_CACHE_H
#define CLOCKWISE_STORE_RUNS_PAGE_CACHE_H

#include <stdint.h>

#define PAGE_CACHE_BYTES (8u << 20)

/* The entry for a page, until the next call. It holds the number of the file's page, or 0 for the caller to fill in.
 * `file` is not 0. NULL without memory. */
uint32_t *page_cache_entry(uint64_t file, uint64_t id);

/* Have the CPU fetch that entry. */
void page_cache_prefetch(uint64_t file, uint64_t id);

#endif

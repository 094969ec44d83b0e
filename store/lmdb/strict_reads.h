/* A test mode for the rule that no event loop waits for the disk. The environment variable CLOCKWISE_STRICT_READS turns it on.
 *
 * The loop's thread ignores the page cache: a page counts as cold until the read pool has fetched it. A read that is not deferred
 * (residency.h) could wait for the disk, so it ends the process with a stack trace. With the value "log", the process prints each
 * such trace once, and goes on. */
#ifndef CLOCKWISE_STORE_LMDB_STRICT_READS_H
#define CLOCKWISE_STORE_LMDB_STRICT_READS_H

#include <stddef.h>
#include <stdint.h>

/* Returns whether the mode is on. Only one thread of a process may then use the other functions. */
bool strict_reads_open(void);

void strict_reads_note_fetched(const uint8_t *start, size_t len);
bool strict_reads_was_fetched(const uint8_t *page);

/* All pages are cold again. */
void strict_reads_evict(void);

void strict_reads_report(void);

#endif

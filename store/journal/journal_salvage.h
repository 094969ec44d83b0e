/* Reads a damaged record of a journal. Used by journal_read.c alone; blocks. */
#ifndef CLOCKWISE_STORE_JOURNAL_JOURNAL_SALVAGE_H
#define CLOCKWISE_STORE_JOURNAL_JOURNAL_SALVAGE_H

#include "store/journal/journal_read.h"

/* Look for record r->next_lsn after the last good one of a segment. It goes to r->each if one bit is wrong, and otherwise to
 * r->lost. Returns their result, 0 if it is not there, or -ERR_NOMEM. */
int journal_salvage_record(const char *dir, const struct journal_segment *segment,
                           struct journal_replay *r);

#endif

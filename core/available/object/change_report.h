/* What a backup asks a vnode, and the vnode's report of where it has changed. Pure.
 * See docs/internals/backup-changes.md.
 *
 *   report   kind(1), cursor(16), body
 *
 * A report follows the header of a page (object_backup.h). A node without the vnode sends only that header. */
#ifndef CLOCKWISE_CORE_OBJECT_CHANGE_REPORT_H
#define CLOCKWISE_CORE_OBJECT_CHANGE_REPORT_H

#include "core/ring/position.h"

/* The `type` of a SCAN for objects. Its `pattern` is the argument. */
enum backup_request {
    BACKUP_PAGE,
    BACKUP_CHANGES, /* the argument is the cursor of the last report, or empty */
    BACKUP_RANGES,  /* a page of only these ranges, which are sorted and disjoint */

    /* For the large collection at the position. The argument begins with the ID of a pin. */
    BACKUP_PIN, /* a page of only this position; the vnode keeps the collection's pages for COORD_PIN_US */
    BACKUP_FETCH, /* renews the pin. Page IDs follow, and the first of those pages come as strings, empty if they are lost. */
    BACKUP_UNPIN,

    /* The argument is a root. All its pages come, each as an ID and a string, or none does. */
    BACKUP_TREE,

    /* As BACKUP_PAGE, with a filter (backup_filter.h). A row batch follows the header. Its keys number the rows, and its values are
     * objects as the vnode stores them. It needs PROTOCOL_ROW_BATCHES. */
    BACKUP_BATCH,
};

/* Its subcommand of CW.BACKUP. */
static inline const char *backup_request_name(enum backup_request request)
{
    static const char *const names[] = {"PAGE",  "CHANGES", "RANGES", "PIN",
                                        "FETCH", "UNPIN",   "TREE",   "BATCH"};

    return names[request];
}

#define BACKUP_PIN_BYTES  8
#define BACKUP_FETCH_MAX  256u /* page IDs */
#define BACKUP_RANGES_MAX 2048u
#define BACKUP_TREE_BYTES ((size_t)128 << 10) /* at most */

struct position_range {
    struct position first, last;
};

enum change_report_kind {
    CHANGE_REPORT_POSITIONS, /* of the writes since the cursor, in no order and with repetitions */
    CHANGE_REPORT_SUMS,      /* the Merkle sums of 2^n equal ranges, 8 bytes each */
    CHANGE_REPORT_UNKNOWN,   /* anything may have changed */
};

#define CHANGE_REPORT_CURSOR   16
#define CHANGE_REPORT_HEADER   (1 + CHANGE_REPORT_CURSOR)
#define CHANGE_REPORT_SUM_BITS 16 /* the largest n */

/* In place of the sum of a range that has buffered writes. */
#define CHANGE_REPORT_DIRTY UINT64_MAX

#endif

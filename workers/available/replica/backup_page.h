/* Reads a page of a vnode's objects for a backup (core/available/object/object_backup.h). Runs in a worker. */
#ifndef CLOCKWISE_WORKERS_BACKUP_PAGE_H
#define CLOCKWISE_WORKERS_BACKUP_PAGE_H

#include "workers/worker.h"

/* Append the page that starts at scan->from: about 256 KiB, or one larger object. A node without the vnode has
 * an empty page. 0, -ERR_STALE (another worker owns the partition), -ERR_NOMEM, or the store's error.
 * scan->type is an enum backup_request (core/available/object/change_report.h). It may return -ERR_COLD (store/lmdb/residency.h). */
int backup_page_read(struct worker *w, const struct engine_scan *scan, struct buf *out);

#endif

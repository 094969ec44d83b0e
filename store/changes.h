/* Change tracking for incremental backups. From the first report on, a vnode logs the positions of its writes in a ring buffer
 * in memory. The log has a fixed size and knows no readers, so a backup that stops holds nothing back. Loop thread. */
#ifndef CLOCKWISE_STORE_CHANGES_H
#define CLOCKWISE_STORE_CHANGES_H

#include "base/stored_value.h"
#include "store/store.h"

struct change_log;

void change_log_add(struct change_log *log, const struct position *pos);

/* Append a report (core/available/object/change_report.h). It has the positions since `cursor` if the log covers them, and otherwise the
 * Merkle sums. It reads no file. -ERR_NOTFOUND, -ERR_CORRUPT, -ERR_NOMEM. */
int store_report_changes(struct store *s, uint32_t partition, struct slice cursor, struct buf *out);

/* Like store_scan(). A compressed row comes whole, as it is stored (store/row/bucket.h). Every other object comes by itself. */
int store_scan_stored(struct store *s, uint32_t partition, struct position *cursor, uint32_t max,
                      void (*each)(void *arg, const struct position *pos,
                                   const struct stored_value *value),
                      void *arg);

/* Like store_scan() for one position, at the cost of a store_get(). Returns 0, or an error before any call of `each`. */
int store_scan_at(struct store *s, uint32_t partition, const struct position *pos,
                  void (*each)(void *arg, const struct position *pos, struct slice object),
                  void *arg);

#endif

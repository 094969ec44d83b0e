/* How the event loop reads keys without their values and tombstones. For the files of engine.h. */
#ifndef CLOCKWISE_STORE_SUMMARY_H
#define CLOCKWISE_STORE_SUMMARY_H

#include "store/engine.h"
#include "store/row/summary_prefix.h"

/* While this is on, the vnode's reader skips a value above SUMMARY_ROW_ABOVE bytes, and may omit a shorter one (summary_prefix.h). */
void summary_omit_values(struct vnode *v, bool on);

/* Open the summary of a stored bucket of this length into s->reader. Returns 0, an error of the file, -ERR_NOTFOUND, or
 * -ERR_FORMAT if only the summary is damaged. */
int summary_find(struct store *s, struct vnode *v, const struct position *pos, size_t bucket_len);

/* Raise *pos to where the file may have its next live row. False: it has none. It needs v->live_spans. */
bool summary_skip_tombstones(const struct vnode *v, struct position *pos);

/* A key scan has missed a summary, or the counts of live rows. */
void summary_request_backfill(struct store *s, struct vnode *v);

/* Start the next job of a backfill. One vnode has one at a time, so that flushes wait little. */
void summary_turn(struct store *s);

#endif

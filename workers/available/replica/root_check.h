/* Checks the large collections of a vnode that has lost data. The coordinator's scrub goes by the pages, so it cannot see a
 * key that has lost them all. This job reads the vnode's objects, looks for their root pages, and starts that scrub. */
#ifndef CLOCKWISE_WORKERS_REPLICA_ROOT_CHECK_H
#define CLOCKWISE_WORKERS_REPLICA_ROOT_CHECK_H

struct worker;
struct root_check;

/* NULL without memory. */
struct root_check *root_check_new(struct worker *w);
void root_check_free(struct root_check *r);

/* Look for such vnodes. Call it regularly, and before a vnode is marked as in sync. */
void root_check_poll(struct root_check *r);

#endif

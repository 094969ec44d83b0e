/* A worker as the host of its linearizable databases. It connects core/linearizable/group/group_set.h to the event
 * loop, the links, the disks, the clients and shared memory. */
#ifndef CLOCKWISE_WORKERS_GROUP_GROUP_HOST_H
#define CLOCKWISE_WORKERS_GROUP_GROUP_HOST_H

#include "workers/worker.h"

/* Set w->groups, and the engine's group set. Call it before the links are opened: its loop
 * hook fills what theirs sends. It reads no file. */
int group_host_open(struct worker *w);

/* Sync and close the replicas. It blocks. The loop must not run again. */
void group_host_close(struct worker *w);

/* The files of this worker's replicas. */
struct group_store *group_host_store(const struct worker *w);

/* w->view or w->ring_index has changed. */
void group_host_view(struct worker *w);

/* Publish the status of all replicas before the loop sleeps. Does nothing before group_host_open(). */
void group_host_publish(struct worker *w);

/* w->conf has changed. */
void group_host_reload(struct worker *w);

/* A GROUP message has arrived. -ERR_FORMAT: it is garbage. */
int group_host_receive(struct worker *w, uint16_t member, uint16_t worker, struct slice message);

/* A link has failed, or the worker at its other end has ended. */
void group_host_link_down(struct worker *w, uint16_t member, uint16_t worker);

/* A planned stop begins: hand over the groups that this worker leads. */
void group_host_stop(struct worker *w);

/* Does this worker lead a group that it could hand over? */
bool group_host_leads(const struct worker *w);

/* For a single node: is a replica of this worker still being opened, or not yet serving? */
bool group_host_is_electing(const struct worker *w);

/* After group_host_stop(): may the worker exit? Not while requests lack a reply, and for a moment not while
 * it still leads other voters. */
bool group_host_drained(const struct worker *w);

/* For coord_host.run_script: the available database shares the groups' pool of script runners. */
bool group_host_run_script(void *worker, struct update_script *script);

/* Stop and undo the scripts that this worker runs for a database, or describe a function: its milliseconds as a varint, its
 * command after its length, and its name. False if there is none. */
bool group_host_control_script(struct worker *w, uint32_t database,
                               enum engine_script_action action, struct buf *function);

#endif

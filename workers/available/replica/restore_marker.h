/* Publishes whether this worker stores the marker key of an unfinished restore of database 0, for clockwise health. */
#ifndef CLOCKWISE_WORKERS_REPLICA_RESTORE_MARKER_H
#define CLOCKWISE_WORKERS_REPLICA_RESTORE_MARKER_H

struct worker;

/* Call it with the housekeeping. It never waits for the disk. */
void restore_marker_publish(struct worker *w);

#endif

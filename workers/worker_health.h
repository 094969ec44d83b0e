/* What a worker knows about the health of the cluster: which members it cannot reach, and which
 * partitions lack their default quorums as a result. CLUSTER INFO and gossipd's health report read
 * the published values. Worker 0 logs when the quorum is lost and regained. */
#ifndef CLOCKWISE_WORKERS_WORKER_HEALTH_H
#define CLOCKWISE_WORKERS_WORKER_HEALTH_H

struct worker;

/* Updates the worker's segment. Call about every 100 ms, once the links are open. */
void worker_health_publish(struct worker *w);

#endif

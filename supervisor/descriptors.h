/* Are there enough file descriptors for the node? Every process inherits the supervisor's limit. */
#ifndef CLOCKWISE_SUPERVISOR_DESCRIPTORS_H
#define CLOCKWISE_SUPERVISOR_DESCRIPTORS_H

#include "conf/conf.h"

#include <stddef.h>

/* Raise the limit as far as it goes. 0, or -ERR_NOFILES with what to do in error if a worker could not open the
 * vnodes that it is sure to have: those on disk, or its share of a ring that this node bootstraps. Others it gets
 * from the ring later. Too few for max_clients is a warning in the log. Blocks for the data directory,
 * and may resolve the seeds. */
int descriptors_raise(const struct conf *c, char *error, size_t error_size);

/* The most workers whose descriptors the supervisor can hold under the hard limit. */
uint64_t descriptors_most_workers(const struct conf *c);

#endif

/* Does the runtime directory have room for the node's shared memory? */
#ifndef CLOCKWISE_SUPERVISOR_RUNTIME_SPACE_H
#define CLOCKWISE_SUPERVISOR_RUNTIME_SPACE_H

#include "conf/conf.h"

#include <stddef.h>

/* Bytes that the node takes there at most, also while a worker is being replaced. */
uint64_t runtime_space_needed(const struct conf *c);

/* Bytes that a new run can count on, including those of the segments that it replaces, or UINT64_MAX if that is unknown. The
 * directory need not exist. Changes nothing; blocks. */
uint64_t runtime_space_available(const struct conf *c);

/* 0 if so many bytes suffice, or -ERR_DISKFULL with the remedy in error. */
int runtime_space_check(const struct conf *c, uint64_t available, char *error, size_t error_size);

/* Remove the segments of an earlier run that no process will read, and check the free space. Call it
 * with the directory locked, before any child starts. 0, or -ERR_DISKFULL with the directory, the sizes
 * and what to do in error. Blocks. */
int runtime_space_prepare(const struct conf *c, char *error, size_t error_size);

/* Give a node without a configuration file its own runtime_dir, which follows from its existing data_dir. */
void runtime_space_choose(struct conf *c);

/* The directory in /tmp for a node that cannot make its own, as after a logout. */
void runtime_space_spare(const struct conf *c, char out[CONF_RUNTIME_PATH]);

/* Remove either directory after a stop, unless it records a failed sync. */
void runtime_space_remove(const struct conf *c);

#endif

/* Keeps a new node from serving an empty database where Redis would have loaded its files. Runs in the supervisor at its start. */
#ifndef CLOCKWISE_SUPERVISOR_REDIS_FILES_H
#define CLOCKWISE_SUPERVISOR_REDIS_FILES_H

#include "conf/conf_flags.h"

/* Look for RDB and append-only files in the data directory, in $CLOCKWISE_REDIS_DIR, and, if `searches_cwd`, in the working
 * directory. If the node is new and does not `ignore` them, print how to import them, and return CONF_EXIT. Otherwise log their
 * name, and return 0. It changes no file. */
int redis_files_check(const struct conf *c, const struct conf_flags *flags, bool searches_cwd,
                      bool ignore);

#endif

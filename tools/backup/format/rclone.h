/* Runs rclone, which does the transport and the encryption for a remote archive. */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_RCLONE_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_RCLONE_H

#include "base/buf.h"

#define RCLONE_WHY 512

enum rclone_result { RCLONE_OK, RCLONE_NOT_FOUND, RCLONE_FAILED };

/* Shorten rclone's timeouts, unless the environment sets them. Call it before any thread starts. */
void rclone_set_defaults(void);

/* Run rclone with these words, which end with NULL, and wait for it. Its standard output is appended to `output` unless
 * that is NULL. Any thread may call this. */
enum rclone_result rclone_run(const char *const *words, struct slice input, struct buf *output,
                              char why[RCLONE_WHY]);

#endif

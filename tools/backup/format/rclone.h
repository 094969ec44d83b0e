/* Runs rclone, which does the transport and the encryption for a remote archive. */
#ifndef CLOCKWISE_TOOLS_BACKUP_FORMAT_RCLONE_H
#define CLOCKWISE_TOOLS_BACKUP_FORMAT_RCLONE_H

#include "base/buf.h"

#define RCLONE_WHY 512

enum rclone_result {
    RCLONE_OK,
    RCLONE_NOT_FOUND,
    RCLONE_FAILED,  /* for a reason that may pass */
    RCLONE_STALLED, /* it moved no data until its deadline, and was killed */
    RCLONE_REFUSED, /* the operator must act: credentials, rights, the bucket or a quota */
    RCLONE_GARBLED  /* the bytes that it has read cannot be decrypted */
};

/* The path under which rclone can open its input as a file, with --copy-links. */
#define RCLONE_INPUT "/proc/self/fd/0"

/* Set rclone's options, unless the environment sets them. Call it before any thread starts. */
void rclone_set_defaults(void);

/* The options of a remote, as in ":s3,secret_access_key=KEY:bucket", may be credentials. If it has any, put it into the
 * environment and return RCLONE_ALIAS, which rclone's command line may show. Otherwise return `remote`. A process has
 * only one such remote. Call it before any thread starts. */
#define RCLONE_ALIAS "clockwise_archive:"
const char *rclone_hide_options(const char *remote);

/* Run rclone with these words, which end with NULL, and wait for it. Its standard output replaces `output` unless that is
 * NULL. `stalls` counts the earlier attempts that have stalled, and lengthens the deadline. Any thread may call this. */
enum rclone_result rclone_run(const char *const *words, struct slice input, unsigned stalls,
                              struct buf *output, char why[RCLONE_WHY]);

#endif

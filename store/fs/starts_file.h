/* DATA_DIR/start-history: the starts of this node, and the newest of each other member (core/member/start_check.h).
 * gossipd writes it, and the supervisor while no gossipd runs. Older releases ignore it. All functions block.
 *
 *   0   8  magic "CWSTART1"
 *   8   8  hash64 of the rest
 *   16     struct start_history, little-endian */
#ifndef CLOCKWISE_STORE_FS_STARTS_FILE_H
#define CLOCKWISE_STORE_FS_STARTS_FILE_H

#include "core/member/start_check.h"

#define STARTS_FILE "start-history"

/* *out is all zero after an error: -ERR_NOTFOUND, -ERR_CORRUPT, or one of the system. */
int starts_file_load(const char *data_dir, struct start_history *out);

/* -ERR_DISKFULL, -ERR_IO. */
int starts_file_save(const char *data_dir, const struct start_history *h);

/* Apply start_history_reset() to the file. Errors as of starts_file_save(). */
int starts_file_reset(const char *data_dir);

#endif

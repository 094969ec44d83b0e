/* DATA_DIR/founding: the founding record of the linearizable databases. All functions block.
 *
 *   offset size field (numbers are little-endian)
 *   0      8    "CWFOUND1"
 *   8      8    hash64 of the rest
 *   16     8    the record's id
 *   24     8    the record's epoch
 *   32     8    the epoch of the node's standalone ring, or 0
 *   40     16   the proposer of that ring
 *   56     1    enum group_bootstrap_stage
 *   57     1    databases */
#ifndef CLOCKWISE_STORE_FS_FOUNDING_FILE_H
#define CLOCKWISE_STORE_FS_FOUNDING_FILE_H

#include "core/member/group_bootstrap.h"

#define FOUNDING_FILE "founding"

/* After an error *out is all zero. -ERR_NOTFOUND, -ERR_CORRUPT, or an error of the file system. */
int founding_file_load(const char *data_dir, struct founding_saved *out);

/* After 0 the change is on disk. */
int founding_file_save(const char *data_dir, const struct founding_saved *saved);
int founding_file_remove(const char *data_dir);

#endif

/* The file DATA_DIR/catalog: a node's durable copy of the catalog, as a log of batches (core/catalog/catalog.h). Worker 0 is
 * its only writer. All functions block.
 *
 *   file    "CWCATLG1", then blocks
 *   block   the length of the batch(4), its XXH3-64(8), the batch; little-endian */
#ifndef CLOCKWISE_STORE_FS_CATALOG_FILE_H
#define CLOCKWISE_STORE_FS_CATALOG_FILE_H

#include "core/catalog/catalog.h"
#include "store/fs/file.h"

#define CATALOG_FILE "catalog"

/* The message for -ERR_VERSION. Its argument is the data directory. */
#define CATALOG_FILE_TOO_NEW                                                                       \
    "%s/" CATALOG_FILE " has records of a newer version of Clockwise: use that version"

/* A writer's batches end at this many bytes, plus one script and the node's vote. */
#define CATALOG_FILE_BATCH ((size_t)1 << 20)

/* Merge the sound blocks into a catalog, unless that is NULL, and set *bytes to the file's size. -ERR_CORRUPT: its end is torn,
 * or a bit was corrected; -ERR_NOTWHOLE: a block that was durable is lost; -ERR_VERSION: a sound block has an unknown record,
 * so the caller must neither use the catalog nor write the file; -ERR_NOTFOUND; -ERR_IO; -ERR_NOMEM. */
int catalog_file_load(const char *dir, struct catalog *catalog, uint64_t *bytes);

/* The same, but a torn end is no error, because any crash can leave one. */
int catalog_file_verify(const char *dir, struct catalog *catalog);

enum catalog_file_step {
    CATALOG_FILE_APPEND,  /* to the file in force */
    CATALOG_FILE_STAGE,   /* to its successor, which starts at offset 0 */
    CATALOG_FILE_REPLACE, /* likewise, and the successor then takes over */
};

/* Write a block at *offset, sync it, and advance *offset. After an error, the next write must start a successor. */
int catalog_file_write(const char *dir, enum catalog_file_step step, struct slice batch,
                       uint64_t *offset);

/* Replace the file of a stopped node by this catalog. The old file stays in DATA_DIR/quarantine, as `original`. */
int catalog_file_rebuild(const char *dir, const struct catalog *catalog, char original[FILE_PATH]);

#endif

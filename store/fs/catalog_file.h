/* The file DATA_DIR/catalog: a node's durable copy of the catalog, as a log of batches (core/catalog/catalog.h). Worker 0 is
 * its only writer. All functions block.
 *
 *   file    "CWCATLG1", then blocks
 *   block   the length of the batch(4), its XXH3-64(8), the batch; little-endian */
#ifndef CLOCKWISE_STORE_FS_CATALOG_FILE_H
#define CLOCKWISE_STORE_FS_CATALOG_FILE_H

#include "core/catalog/catalog.h"

#define CATALOG_FILE "catalog"

/* A writer's batches end at this many bytes, plus one script. */
#define CATALOG_FILE_BATCH ((size_t)1 << 20)

/* Merge the file into a catalog, and set *bytes to its size. -ERR_NOTFOUND; -ERR_CORRUPT: blocks are torn or damaged, and
 * the others that could be found are merged; -ERR_IO; -ERR_NOMEM. */
int catalog_file_load(const char *dir, struct catalog *catalog, uint64_t *bytes);

enum catalog_file_step {
    CATALOG_FILE_APPEND,  /* to the file in force */
    CATALOG_FILE_STAGE,   /* to its successor, which starts at offset 0 */
    CATALOG_FILE_REPLACE, /* likewise, and the successor then takes over */
};

/* Write a block at *offset, sync it, and advance *offset. After an error, the next write must start a successor. */
int catalog_file_write(const char *dir, enum catalog_file_step step, struct slice batch,
                       uint64_t *offset);

#endif

/* Names the search indexes of the source, which an import leaves behind. They are no keys, so no scan finds them. */
#ifndef CLOCKWISE_TOOLS_MOVE_IMPORT_INDEXES_H
#define CLOCKWISE_TOOLS_MOVE_IMPORT_INDEXES_H

#include "tools/move/copy/copy.h"
#include "tools/move/format/rdb_file.h"

/* Each does nothing once indexes have been listed: all primaries and all snapshots of a source have the same ones. */
void indexes_from_file(struct copy *c, const struct rdb_file *file);
void indexes_from_server(struct copy *c);

#endif

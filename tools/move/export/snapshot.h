/* Writes the state of a linearizable database at one moment to the file of an export.
 *
 *   leaders ──CW.BACKUP──► a backup file for each shard ──► local_shard.h ──read commands──► copy.h ──► RDB file
 *
 * The backup and the shard that is being read are in a temporary folder beside the file. */
#ifndef CLOCKWISE_TOOLS_MOVE_EXPORT_SNAPSHOT_H
#define CLOCKWISE_TOOLS_MOVE_EXPORT_SNAPSHOT_H

#include "tools/move/copy/copy.h"

/* May the source's user take a backup? If not, it prints a note. */
bool snapshot_is_allowed(struct copy *c);

/* Copies the database of c->source to c->output. A failure stops the copy. */
void snapshot_export(struct copy *c);

#endif

/* Fills an empty database by the path of a restore (docs/internals/import.md#sorted-imports). The tool sorts the keys, and sends them at
 * the end. The database stays open to readers. For a linearizable one, the commands of the import run inside the tool. Of an available
 * one it keeps the small keys, and commands write the others at once. */
#ifndef CLOCKWISE_TOOLS_MOVE_IMPORT_SORTED_IMPORT_H
#define CLOCKWISE_TOOLS_MOVE_IMPORT_SORTED_IMPORT_H

#include "tools/move/copy/copy.h"

struct sorted_import_options {
    struct server *target; /* no client may write to its database, and no reply may be pending */
    const char *spool_directory;
    uint64_t keys, bytes; /* of the source; 0: unknown */

    /* Only for an import that has a token (writer.h). It runs regularly. With `commits`, it waits for all batches, and returns the token. */
    int64_t (*renew)(void *arg, bool commits);
    void *arg;
};

/* NULL if ordinary commands must write the keys, or are as good. Without `renew`, it sets c->keep, or c->target.pipe leads into the
 * tool until the end. */
struct sorted_import *sorted_import_begin(struct copy *c,
                                          const struct sorted_import_options *options);

/* With `renew`: run a command, which must not fail. */
void sorted_import_execute(struct sorted_import *s, size_t count, const struct slice *words);

/* Send the rows, unless the copy is stopped, and free `s`. If they have not all arrived, the copy's counts are as they were at the
 * beginning. It returns false if the caller should then write all keys with ordinary commands. Some may exist already. */
bool sorted_import_end(struct sorted_import *s);

#endif

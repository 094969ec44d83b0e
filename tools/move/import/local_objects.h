/* The keys of an import into an available database 0, inside the tool. It yields them as the records of a backup, in the order of the
 * ring within each lane of a restore. A key that was added twice may come twice, the later value last.
 *
 * The files have no names, and vanish with the process. The functions return 0 or a negated enum err. */
#ifndef CLOCKWISE_TOOLS_MOVE_IMPORT_LOCAL_OBJECTS_H
#define CLOCKWISE_TOOLS_MOVE_IMPORT_LOCAL_OBJECTS_H

#include "tools/backup/restore/restore.h"
#include "tools/move/copy/copy.h"
#include "tools/move/import/head_sorter.h"

struct local_objects {
    struct head_sorter lanes[RESTORE_LANES];
    struct buf state, body, record;
};

/* Call local_objects_close() in either case. */
int local_objects_open(struct local_objects *o, const char *folder);
void local_objects_close(struct local_objects *o);

/* -ERR_AGAIN if the key suits no batch, and so needs commands. After another error, only closing works. */
int local_objects_add(struct local_objects *o, const struct key *key,
                      const struct copy_value *value);

/* Begin to read the records, or begin again. No key may be added afterwards. */
int local_objects_rewind(struct local_objects *o);

#endif

/* An empty database inside the tool. It runs the commands of an import with the handlers that a leader runs, and then yields its rows
 * in order, as a backup has them. Heads go to a sorter. Elements come almost sorted, and go to a scratch LMDB file.
 *
 * So a command sees only recent keys, and always the one that was written last. If a key is written again later, the later value wins.
 * The files have no names, and vanish with the process. The functions return 0 or a negated enum err, after which only closing works. */
#ifndef CLOCKWISE_TOOLS_MOVE_IMPORT_LOCAL_TARGET_H
#define CLOCKWISE_TOOLS_MOVE_IMPORT_LOCAL_TARGET_H

#include "core/linearizable/data/data.h"
#include "store/runs/packed_plan.h"
#include "tools/backup/format/backup_files.h"
#include "tools/move/import/head_sorter.h"
#include "tools/move/server/server.h"

struct local_target {
    /* Set by the caller. */
    const char *folder;
    const struct server *clock;
    bool keeps_expired; /* as a database does while it follows a Redis */

    /* Private. */
    struct head_sorter heads;
    struct lmdb_env *env;
    bool is_writing;
    size_t dirty_bytes;
    uint8_t state[DATA_STATE_MAX];
    size_t state_len;
    struct data_settings settings;
    struct data_keyspace keyspace;
    struct buf effects, compressed;
    struct packed_history history;

    bool reads_elements;
    uint64_t generation; /* of the last value that has a head */
    uint32_t slot;
    struct data_row_key key;
};

/* Call local_target_close() in either case. */
int local_target_open(struct local_target *t, uint64_t seed);
void local_target_close(struct local_target *t);

/* Appends the reply, which may be an error. -ERR_DISKFULL as of head_sorter_check_room(). */
int local_target_execute(struct local_target *t, size_t count, const struct slice *words,
                         struct resp_out *reply);

/* Begin to read the rows, or begin again. No command may follow. */
int local_target_rewind(struct local_target *t);

/* The next row, and the slot of its key. -ERR_NOTFOUND at the end. */
int local_target_next(struct local_target *t, struct archive_row *row, uint32_t *slot);

#endif

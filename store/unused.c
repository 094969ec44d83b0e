/* Checks that a data directory holds no data. See unused.h. */
#include "store/unused.h"

#include "base/err.h"
#include "core/linearizable/data/data_row.h"
#include "store/fs/file.h"
#include "store/fs/protocol_file.h"
#include "store/journal/journal_read.h"
#include "store/offline/offline_replica.h"
#include "store/runs/mixed_table.h"

#include <stdlib.h>
#include <string.h>

typedef bool entry_test(const char *path, const char *name);

/* Does every entry of DATA_DIR/folder pass the test? A missing folder has no entries. */
static bool all_entries(const char *data_dir, const char *folder, entry_test *test)
{
    struct file_list list = {0};

    file_path(list.folder, "%s/%s", data_dir, folder);
    while (file_list_next(&list))
        if (list.name[0] != '.' && !test(list.path, list.name))
            list.err = -ERR_EXISTS;
    return list.err == 0;
}

static bool is_number(const char *name)
{
    return name[strspn(name, "0123456789")] == 0;
}

static bool has_no_rows(struct lmdb_env *env, enum lmdb_db db)
{
    struct mixed_cursor c = {.table = mixed_table_of(env, db)};

    return mixed_table_seek(&c, slice_str("")) == -ERR_NOTFOUND;
}

static bool vnode_is_empty(const char *path, const char *name)
{
    struct lmdb_env *env = NULL;

    if (!is_number(name) || strcmp(name, PROTOCOL_FILE_GUARD) == 0)
        return true;
    if (lmdb_env_open_reader(&env, path, true) != 0)
        return false;
    bool empty = has_no_rows(env, LMDB_DATA) && has_no_rows(env, LMDB_HINTS);

    lmdb_reader_reset(env);
    lmdb_env_close(env);
    return empty;
}

/* The error ends the replay before it cuts or trims the journal. */
static int reject_data(void *arg, const struct journal_record *record, struct slice payload)
{
    (void)arg;
    (void)payload;
    return record->type == JOURNAL_MARK || record->type == JOURNAL_CLEAN ? 0 : -ERR_EXISTS;
}

static bool journal_is_empty(const char *path, const char *name)
{
    struct journal_replay replay = {.each = reject_data,
                                    .worker = (uint32_t)strtoul(name, NULL, 10)};

    if (!is_number(name))
        return true;
    bool empty = journal_replay(path, &replay) == 0 && replay.damaged == 0;

    journal_replay_free(&replay);
    return empty;
}

static bool never(const char *path, const char *name)
{
    (void)path;
    (void)name;
    return false;
}

bool unused_data_dir(const char *data_dir)
{
    return all_entries(data_dir, "quarantine", never) &&
           all_entries(data_dir, "vnodes", vnode_is_empty) &&
           all_entries(data_dir, "journal", journal_is_empty);
}

static bool replica_is_unused(const char *data_dir, struct group_id group)
{
    struct offline_replica *replica = NULL;
    struct data_state state = {0};
    struct data_row_key key;
    struct slice row;

    if (offline_replica_open(data_dir, group, &replica) != 0)
        return false;
    struct data_keyspace rows = offline_replica_keyspace(replica);
    int rc = rows.get(rows.context, data_row_space(&key, DATA_SPACE_STATE), &row);
    bool unused = (rc == -ERR_NOTFOUND || (rc == 0 && data_row_decode_state(row, &state) == 0)) &&
                  state.revision == 0;

    offline_replica_close(replica);
    return unused;
}

bool unused_groups(const char *data_dir)
{
    struct file_list list = {0};

    file_path(list.folder, "%s/groups", data_dir);
    while (file_list_next(&list)) {
        unsigned long number = strtoul(list.name, NULL, 10);

        if (is_number(list.name) &&
            (number >= GROUP_NUMBERS || !replica_is_unused(data_dir, group_id((uint32_t)number))))
            list.err = -ERR_EXISTS;
    }
    return list.err == 0;
}

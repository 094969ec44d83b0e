/* Judges, rebuilds and replaces one replica. See offline_salvage.h. */
#include "store/offline/offline_salvage.h"

#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"
#include "store/fs/identity.h"
#include "store/group/disk_shared_file.h"
#include "store/offline/offline_keys.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

#define TABLE_BYTES ((size_t)32 << 20)

/* Opening. */

static bool is_sole_voter(struct offline_log *log)
{
    struct raft_config config;

    return offline_log_config(log, &config) == 0 && config.count == 1 &&
           config.members[0].voter == log->state.vote.voter;
}

/* A node that starts on a damaged log copies it to quarantine/, cuts it at the damage, and gives up its vote. A sole member
 * then commits nothing more, so the copy is still the newest history. */
static void use_quarantined_log(struct offline_salvage *s)
{
    struct file_list list = {0};
    char prefix[FILE_PATH];

    file_path(list.folder, "%s/quarantine", s->data_dir);
    file_path(prefix, "group-%u-log-", s->group.number);
    while (file_list_next(&list)) {
        const struct disk_state *own = &s->log.state;
        struct offline_log other;

        if (!slice_has_prefix(slice_str(list.name), slice_str(prefix)))
            continue;
        if (offline_log_open(&other, list.path) == 0 && other.founding == s->log.founding &&
            other.state.rows == own->rows && other.state.vote.era >= own->vote.era &&
            other.state.vote.term >= own->vote.term && is_sole_voter(&other)) {
            offline_log_close(&s->log);
            s->log = other;
            s->log.damaged = true;
        } else {
            offline_log_close(&other);
        }
    }
}

/* The group may have gone on without a copy or a rolled-back replica. */
static bool may_be_outdated(const struct offline_salvage *s)
{
    const struct identity recorded = {s->log.control.inode, s->log.control.birth_ns};
    char control[FILE_PATH], marker[FILE_PATH];
    struct identity found;

    file_path(control, "%s/control", s->dir);
    file_path(marker, "%s/renew", s->dir);
    return file_exists(marker) ||
           file_identity(AT_FDCWD, control, &found.inode, &found.birth_ns) != 0 ||
           identity_is_copy(s->data_dir, recorded, found);
}

int offline_salvage_open(struct offline_salvage *s, const char *data_dir, struct group_id group,
                         bool is_alone)
{
    struct raft_config config = {0};

    *s = (struct offline_salvage){.data_dir = data_dir, .group = group, .has_others = !is_alone};
    disk_dir_path(s->dir, data_dir, group);
    int err = disk_dir_lock(s->dir, &s->lock_fd);

    err = err != 0 ? err : offline_log_open(&s->log, s->dir);
    err = err != 0 ? err : offline_log_config(&s->log, &config);
    s->newest_segment = s->log.newest_segment;
    if (err == 0 && (config.count == 1 || is_alone) && !is_sole_voter(&s->log))
        use_quarantined_log(s);
    err = err != 0 ? err : offline_log_config(&s->log, &config);
    if (err == 0) {
        s->votes = is_sole_voter(&s->log) && !may_be_outdated(s);
        /* A lost entry may have added a member. */
        s->has_others =
            config.count != 1 ||
            !(is_alone ||
              (s->votes && offline_log_is_complete(&s->log, s->log.state.base.point.index)));
        err = offline_rows_open(&s->rows, s->dir, &s->log);
    }
    s->damage.found = err == -ERR_CORRUPT || s->log.damaged || s->rows.file_damaged;

    /* No other replica has ever had this entry, so each future member gets a snapshot. */
    uint64_t index = max_u64(s->rows.applied, s->log.state.last_index) + 1;
    const struct raft_point point = {.index = index,
                                     .term = s->log.state.vote.term,
                                     .time_ms =
                                         max_u64(s->log.time_ms, s->log.state.base.point.time_ms)};

    s->next = (struct disk_state){.last_index = index,
                                  .vote = s->log.state.vote,
                                  .base = {point, config},
                                  .rows = rand_id(),
                                  .origin = index,
                                  .complete = index,
                                  .rows_exist = true};
    return err;
}

void offline_salvage_close(struct offline_salvage *s)
{
    offline_damage_free(&s->damage);
    offline_rows_close(&s->rows);
    offline_log_close(&s->log);
    if (s->lock_fd >= 0)
        close(s->lock_fd);
}

/* Building. */

struct writer {
    struct disk_rows *rows; /* NULL: it writes nothing */
    struct disk_flush flush;
};

static int flush_table(struct writer *w)
{
    struct lmdb_env *env = w->rows->tree.env;
    _Atomic uint64_t steps = 0;
    void *memory = NULL;
    int err = disk_table_begin_walk(&w->rows->live, &w->flush.next, &memory, &steps);

    w->flush.row_bytes = w->rows->live.row_bytes;
    while (err == 0 && !disk_table_walk_ended(&w->flush.next)) {
        lmdb_env_make_room(env, 2 * lmdb_env_bytes(env) + DISK_FLUSH_GROWTH +
                                    4 * (uint64_t)LIMIT_RAFT_ENTRY);
        err = disk_flush_step(&w->rows->tree, &w->flush);
    }
    free(memory);
    disk_table_free(&w->rows->live);
    w->rows->live = (struct disk_table){0};
    return err;
}

static int write_row(void *arg, struct slice key, struct slice value)
{
    struct writer *w = arg;

    if (w->rows == NULL)
        return 0;
    int err = offline_rows_change(w->rows, key, &value);

    return err == 0 && w->rows->live.bytes >= TABLE_BYTES ? flush_table(w) : err;
}

int offline_salvage_build(struct offline_salvage *s, const char *folder)
{
    struct writer w = {
        .flush.limits = {DISK_FLUSH_STEP, DISK_FLUSH_STEP, RUNS_SPACE_AMPLE, RUNS_COMPRESSED}};
    char path[FILE_PATH];

    ASSERT(!s->is_built);
    int err = offline_rows_apply(&s->rows, &s->log);

    w.flush.during = w.flush.after =
        (struct disk_progress){.applied = s->next.base, .complete = s->next.complete};
    if (err == 0 && folder != NULL) {
        w.rows = disk_rows_new(NULL, &s->rows.stats, folder, s->group, s->next.rows);
        err = w.rows == NULL ? -ERR_NOMEM : disk_tree_create(&w.rows->tree, folder);
    }
    if (err == 0)
        err = offline_keys_select(&s->rows, s->group, s->next.vote.term, &s->damage, write_row, &w);
    if (folder == NULL || w.rows == NULL)
        return err;
    err = err != 0 ? err : flush_table(&w);
    /* With one more commit, the older meta page has all rows too. */
    err = err != 0 ? err : disk_flush_step(&w.rows->tree, &w.flush);
    disk_rows_free(w.rows);
    disk_tree_path(path, folder, s->next.rows);
    if (err != 0)
        file_remove_dir(path);
    s->is_built = err == 0 && strcmp(folder, s->dir) == 0;
    return err;
}

/* Installing. */

static bool is_log(const char *name)
{
    return strstr(name, ".log") != NULL;
}

/* Only files that the replica will not write again can be shared. */
static int link_files(const char *from, const char *to)
{
    struct file_list list = {0};
    char path[FILE_PATH];
    int err = file_make_dir(to);

    file_path(list.folder, "%s", from);
    while (err == 0 && file_list_next(&list)) {
        file_path(path, "%s/%s", to, list.name);
        if ((is_log(list.name) || strcmp(list.name, "data.mdb") == 0) && link(list.path, path) != 0)
            list.err = err_from_errno(errno);
    }
    return err != 0 ? err : list.err != 0 ? list.err : file_sync_dir(to);
}

static int keep_originals(const struct offline_salvage *s, char originals[FILE_PATH])
{
    char from[FILE_PATH], to[FILE_PATH];
    int err = disk_dir_quarantine_path(originals, s->data_dir, s->group, "salvaged");

    disk_tree_path(from, s->dir, s->log.state.rows);
    disk_tree_path(to, originals, s->log.state.rows);
    err = err != 0 ? err : link_files(s->dir, originals);
    return err != 0 ? err : link_files(from, to);
}

int offline_salvage_install(struct offline_salvage *s, char originals[FILE_PATH])
{
    const struct disk_place place = {
        .founding = s->log.founding, .segment = s->newest_segment + 1, .salt = rand_id()};
    uint8_t segment[DISK_FIRST_SEGMENT] = {0};
    struct file_list list = {0};
    struct disk_control control = {0};
    char path[FILE_PATH];

    /* The new segment has no entry, and the old log and rows are deleted below. */
    ASSERT(!s->has_others && s->is_built);
    ASSERT(s->next.base.point.index == s->next.last_index &&
           s->next.complete == s->next.last_index);
    disk_record_encode_state(&s->next, &place, segment);
    disk_record_seal(segment, 0);
    disk_dir_segment_path(path, s->dir, place.segment);
    /* The originals get what the commit log still has of them. */
    if (disk_dir_read_control(s->dir, &control) == 0)
        disk_shared_file_restore(s->dir, &control);
    int err = keep_originals(s, originals);

    if (err != 0 || (err = file_replace(s->dir, strrchr(path, '/') + 1,
                                        slice_of(segment, sizeof segment))) != 0)
        return err;
    file_path(list.folder, "%s", s->dir);
    while (file_list_next(&list))
        if (is_log(list.name) && strcmp(list.path, path) != 0)
            unlink(list.path);
    disk_dir_remove_other_rows(s->dir, s->next.rows, 0);
    err = file_sync_dir(s->dir);
    if (err != 0 || control.shared.id == 0)
        return err;
    control.shared = (struct commit_membership){0};
    return disk_dir_save_control(s->dir, &control);
}

int offline_salvage_request_reload(const struct offline_salvage *s)
{
    return s->rows.file_damaged ? file_replace(s->dir, "suspect", slice_str("")) : 0;
}

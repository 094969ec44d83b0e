/* Lays the log of a closed replica over its rows. See offline_replica.h. */
#include "store/offline/offline_replica.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/linearizable/group/group_fragment.h"
#include "store/group/disk_log.h"
#include "store/group/disk_rows.h"

#include <stdlib.h>
#include <unistd.h>

struct offline_replica {
    char dir[FILE_PATH];
    struct group_store_stats stats;
    struct disk_rows *rows;
    struct buf effect;
    bool lost_entries;
};

/* The log. */

/* The entry is valid until the next call. */
static int read_entry(struct disk_log *log, uint64_t index, struct raft_entry *out)
{
    disk_log_evict(log, index - 1, DISK_BLOCK_BYTES);
    int err = disk_log_entry_at(log, index, out);

    if (err != -ERR_AGAIN)
        return err;
    return log->load.status != 0 ? log->load.status : disk_log_entry_at(log, index, out);
}

/* Find the last entry of the batch that begins at `first`, by the rules of group_fragment.h. */
static int find_batch(struct disk_log *log, uint64_t first, uint64_t *last, bool *complete)
{
    *complete = false;
    for (uint64_t index = first; index <= log->state.last_index && !*complete; index++) {
        struct raft_entry entry;
        int err = read_entry(log, index, &entry);

        if (err != 0)
            return err;
        enum group_fragment part = group_fragment_of(&entry);

        if (index > first && part < GROUP_FRAGMENT_MIDDLE && entry.kind != RAFT_ENTRY_CONFIG)
            break;
        *last = index;
        *complete =
            index == first ? !group_fragment_continues(&entry) : part == GROUP_FRAGMENT_LAST;
    }
    return 0;
}

static int apply_log(struct offline_replica *r, struct disk_log *log, uint64_t applied)
{
    int err = 0;

    while (err == 0 && applied < log->state.last_index) {
        uint64_t first = applied + 1;
        struct raft_entry entry;
        bool complete;

        err = find_batch(log, first, &applied, &complete);
        ASSERT(err != 0 || applied >= first);
        for (uint64_t index = first; err == 0 && complete && index <= applied; index++)
            if ((err = read_entry(log, index, &entry)) == 0 && entry.kind == RAFT_ENTRY_DATA)
                err = disk_rows_apply(r->rows, group_fragment_effects(&entry));
    }
    return err;
}

/* Opening. */

static int open_rows(struct offline_replica *r, struct group_id group,
                     const struct disk_state *state)
{
    bool at_origin = state->base.point.index == state->origin;

    if ((r->rows = disk_rows_new(NULL, &r->stats, r->dir, group, state->rows)) == NULL)
        return -ERR_NOMEM;
    struct disk_progress *flushed = &r->rows->flushed;
    int err = disk_tree_open_offline(&r->rows->tree, r->dir, flushed);

    if (err == -ERR_NOTFOUND || err == -ERR_CORRUPT) {
        /* A log that was never compacted has all rows. */
        err = at_origin && !state->rows_exist ? 0 : -ERR_CORRUPT;
        *flushed = (struct disk_progress){0};
    }
    if (at_origin && flushed->applied.point.index <= state->origin)
        flushed->applied = state->base;
    flushed->complete = max_u64(flushed->complete, state->complete);
    return err == 0 && flushed->applied.point.index < state->base.point.index ? -ERR_CORRUPT : err;
}

static int load(struct offline_replica *r, struct group_id group, struct disk_log *log,
                const struct disk_replay *replay)
{
    struct disk_control control = {0};
    int err = disk_dir_read_control(r->dir, &control);

    /* The control file only helps to detect a truncated log. */
    if (err == 0 || err == -ERR_CORRUPT)
        err = open_rows(r, group, &log->state);
    if (err != 0)
        return err;
    const struct disk_progress *flushed = &r->rows->flushed;
    bool continues = disk_log_continues(log, replay, &flushed->applied.point);
    uint64_t last = continues ? log->state.last_index : flushed->applied.point.index;

    r->lost_entries = !continues || disk_log_is_truncated(log, replay, &control);
    /* Before the complete index, the rows mix several moments. */
    if (last == 0 || last < flushed->complete)
        return r->lost_entries ? -ERR_CORRUPT : -ERR_NOTFOUND;
    return continues ? apply_log(r, log, flushed->applied.point.index) : 0;
}

int offline_replica_open(const char *data_dir, struct group_id group, struct offline_replica **out)
{
    struct offline_replica *r = calloc(1, sizeof *r);
    struct disk_replay replay = {0};
    struct disk_log log;
    int lock_fd;

    if (r == NULL)
        return -ERR_NOMEM;
    disk_dir_path(r->dir, data_dir, group);
    disk_log_init(&log, NULL, &r->stats, r->dir, group, 0);
    int err = disk_dir_lock(r->dir, &lock_fd);

    err = err != 0 ? err : disk_log_replay(&log, &replay);
    err = err != 0 ? err : load(r, group, &log, &replay);
    buf_free(&replay.unusable);
    disk_log_free(&log);
    if (lock_fd >= 0)
        close(lock_fd);
    if (err == 0)
        *out = r;
    else
        offline_replica_close(r);
    return err;
}

void offline_replica_close(struct offline_replica *r)
{
    if (r == NULL)
        return;
    disk_rows_free(r->rows);
    buf_free(&r->effect);
    free(r);
}

bool offline_replica_lost_entries(const struct offline_replica *r)
{
    return r->lost_entries;
}

/* The keyspace. */

static int get_row(void *replica, struct slice key, struct slice *value)
{
    return disk_rows_get(((struct offline_replica *)replica)->rows, key, value);
}

static int seek_row(void *replica, struct slice key, struct data_row *row)
{
    return disk_rows_seek(((struct offline_replica *)replica)->rows, key, row);
}

static int next_row(void *replica, struct data_row *row)
{
    return disk_rows_next(((struct offline_replica *)replica)->rows, row);
}

static int change_row(struct offline_replica *r, struct slice key, const struct slice *value)
{
    struct data_effect added;

    buf_clear(&r->effect);
    int err = data_effects_add(&r->effect, value != NULL ? DATA_EFFECT_PUT : DATA_EFFECT_DELETE,
                               key, value, value != NULL, &added);

    return err != 0 ? err : disk_rows_apply(r->rows, buf_slice(&r->effect));
}

static int put_row(void *replica, struct slice key, struct slice value)
{
    return change_row(replica, key, &value);
}

static int delete_row(void *replica, struct slice key)
{
    return change_row(replica, key, NULL);
}

static uint64_t no_time(void *replica)
{
    (void)replica;
    return 0;
}

static uint64_t random_bits(void *replica)
{
    (void)replica;
    return rand_id();
}

struct data_keyspace offline_replica_keyspace(struct offline_replica *r)
{
    return (struct data_keyspace){.context = r,
                                  .get = get_row,
                                  .put = put_row,
                                  .del = delete_row,
                                  .seek = seek_row,
                                  .next = next_row,
                                  .now_ms = no_time,
                                  .random_bits = random_bits,
                                  .pause_work = UINT32_MAX};
}

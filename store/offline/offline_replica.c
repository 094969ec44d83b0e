/* Lays the log of a closed replica over its rows. See offline_replica.h. */
#include "store/offline/offline_replica.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"
#include "store/offline/offline_salvage.h"

#include <stdlib.h>
#include <unistd.h>

struct offline_replica {
    char dir[FILE_PATH];
    struct group_store_stats stats;
    struct disk_rows *rows;
    char scratch[FILE_PATH]; /* the folder of salvaged rows, or empty */
};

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

static int apply_effects(void *rows, struct slice effects)
{
    return disk_rows_apply(rows, effects);
}

static int refuse_loss(void *rows, struct slice bytes)
{
    (void)rows;
    (void)bytes;
    return -ERR_CORRUPT;
}

static int load(struct offline_replica *r, struct group_id group, struct offline_log *log)
{
    int err = open_rows(r, group, &log->state);

    if (err != 0)
        return err;
    const struct disk_progress *flushed = &r->rows->flushed;
    uint64_t last = log->state.last_index;

    if (log->lost_end || last < flushed->applied.point.index)
        return -ERR_CORRUPT;
    /* Before the complete index, the rows mix several moments. */
    if (last == 0 || last < flushed->complete)
        return -ERR_NOTFOUND;
    return offline_log_apply(log, flushed->applied.point.index, apply_effects, refuse_loss,
                             r->rows);
}

static int finish_opening(struct offline_replica *r, int err, struct offline_replica **out)
{
    if (err == 0)
        *out = r;
    else
        offline_replica_close(r);
    return err;
}

int offline_replica_open(const char *data_dir, struct group_id group, struct offline_replica **out)
{
    struct offline_replica *r = calloc(1, sizeof *r);
    struct offline_log log = {0};
    int lock_fd;

    if (r == NULL)
        return -ERR_NOMEM;
    disk_dir_path(r->dir, data_dir, group);
    int err = disk_dir_lock(r->dir, &lock_fd);

    err = err != 0 ? err : offline_log_open(&log, r->dir);
    err = err != 0 ? err : load(r, group, &log);
    offline_log_close(&log);
    if (lock_fd >= 0)
        close(lock_fd);
    return finish_opening(r, err, out);
}

static int open_salvaged(struct offline_salvage *s, const char *scratch,
                         struct offline_replica **out)
{
    struct offline_replica *r = calloc(1, sizeof *r);

    if (r == NULL)
        return -ERR_NOMEM;
    file_path(r->dir, "%s", scratch);
    disk_tree_path(r->scratch, scratch, s->next.rows);
    int err = offline_salvage_build(s, scratch);

    return finish_opening(r, err != 0 ? err : open_rows(r, s->group, &s->next), out);
}

int offline_replica_salvage(const char *data_dir, struct group_id group, const char *scratch,
                            struct offline_replica **out, bool *damaged)
{
    struct offline_salvage s;
    int err = offline_salvage_open(&s, data_dir, group, false);

    *damaged = s.damage.found;
    if (err == 0 && *damaged)
        err = strlen(scratch) > OFFLINE_PATH_MOST ? -ERR_LIMIT : open_salvaged(&s, scratch, out);
    offline_salvage_close(&s);
    return err != 0 || *damaged ? err : offline_replica_open(data_dir, group, out);
}

void offline_replica_close(struct offline_replica *r)
{
    if (r == NULL)
        return;
    disk_rows_free(r->rows);
    if (r->scratch[0] != 0)
        file_remove_dir(r->scratch);
    free(r);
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

static int put_row(void *replica, struct slice key, struct slice value)
{
    return offline_rows_change(((struct offline_replica *)replica)->rows, key, &value);
}

static int delete_row(void *replica, struct slice key)
{
    return offline_rows_change(((struct offline_replica *)replica)->rows, key, NULL);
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

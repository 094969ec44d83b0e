/* Opens and closes a replica, in a background thread. It decides whether the replica keeps its voter id,
 * and makes the log and the rows agree. */
#include "store/group/disk_replica.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "base/shell.h"
#include "core/linearizable/group/group_everysec.h"
#include "core/linearizable/group/group_name.h"
#include "store/fs/identity.h"
#include "store/group/disk_former_vote.h"
#include "store/group/disk_superseded.h"

#include <inttypes.h>
#include <unistd.h>

/* What opening has found out. */
struct findings {
    struct disk_control control; /* its founding id is 0 if it is damaged */
    struct disk_replay replay;
    struct disk_state state; /* to be stored */
    const char *renew;       /* why the replica needs a new voter id, or NULL */
    bool only_copy;          /* the only reason for that is that the directory is a copy */
    bool only_power_cut;     /* or that it has lost power with entries that it had not synced */
    bool log_damaged, shared_log_damaged;
};

static bool has_marker(const struct disk_replica *r, const char *name)
{
    char path[FILE_PATH];

    ASSERT(r->lock_fd >= 0);
    file_path(path, "%s/%s", r->dir, name);
    return file_exists(path);
}

static bool remove_marker(const struct disk_replica *r, const char *name)
{
    char path[FILE_PATH];

    ASSERT(r->lock_fd >= 0 && r->log.synced == r->log.end);
    file_path(path, "%s/%s", r->dir, name);
    return unlink(path) == 0;
}

/* The token carries the voter id, so it says nothing about another replica or a later id. */
static void set_guard(struct disk_replica *r, uint64_t voter)
{
    struct journal_guard *guard = &r->log.guard;

    journal_guard_init(guard, r->dir, NULL, 0);
    if (r->store->conf.runtime_dir != NULL)
        file_path(guard->token, "%s/group-%" PRIu32 "-%016" PRIx64 ".failed",
                  r->store->conf.runtime_dir, r->group.number, voter);
}

static void init_log(struct disk_replica *r)
{
    struct group_store *s = r->store;

    disk_log_init(&r->log, &s->shared, r->dir, r->group, s->conf.segment_bytes);
}

static void release(struct disk_replica *r)
{
    disk_snapshot_free(r);
    disk_rows_free(r->rows);
    r->rows = NULL;
    while (r->retired != NULL) {
        struct disk_rows *rows = r->retired;

        r->retired = rows->next_retired;
        disk_rows_free(rows);
    }
    disk_log_free(&r->log);
    init_log(r);
}

static void unlock(struct disk_replica *r)
{
    if (r->lock_fd >= 0)
        close(r->lock_fd);
    r->lock_fd = -1;
}

/* Lock the directory and read the log. -ERR_NOTFOUND also if what was there has been moved away. */
static int read_log(struct disk_replica *r, struct findings *f)
{
    ASSERT(r->lock_fd < 0 && r->founding != 0);
    const char *data_dir = r->store->data_dir;
    int err = disk_dir_lock(r->dir, &r->lock_fd);

    if (err == 0)
        err = disk_dir_read_control(r->dir, &f->control);
    if (err == -ERR_CORRUPT)
        f->control = (struct disk_control){.has_keys = true};
    else if (err != 0)
        return err;
    err = disk_shared_file_restore(r->dir, &f->control);
    f->shared_log_damaged = err == -ERR_CORRUPT;
    if (err != 0 && !f->shared_log_damaged)
        return err;
    bool foreign = f->control.founding != 0 && f->control.founding != r->founding;

    if (!foreign) {
        err = disk_log_replay(&r->log, UINT64_MAX, &f->replay);
        if (err == 0 && r->log.founding == r->founding)
            return 0;
    }
    if (foreign)
        err = disk_dir_displace(data_dir, r->group, &f->control);
    else if (err == 0)
        err = disk_dir_set_aside(data_dir, r->group, "has the log of another cluster");
    else if (err == -ERR_CORRUPT)
        err = disk_dir_set_aside(data_dir, r->group, "has no readable log");
    return err != 0 ? err : -ERR_NOTFOUND;
}

static int read_or_create_log(struct disk_replica *r, struct findings *f)
{
    ASSERT(r->rows == NULL && r->log.end == 0);
    int err = read_log(r, f);

    if (err != -ERR_NOTFOUND || !r->create)
        return err;
    const struct group_store_initial empty = {r->group, {.vote.voter = rand_id()}};

    release(r);
    unlock(r);
    buf_free(&f->replay.unusable);
    err = disk_dir_create(r->store->data_dir, r->founding, &empty, 1);
    return err != 0 ? err : read_log(r, f);
}

static void judge_log(struct disk_replica *r, struct findings *f)
{
    const struct disk_control *found = &f->control, *now = &r->log.sync.control;

    ASSERT(f->renew == NULL && r->log.founding == r->founding);
    f->log_damaged = f->shared_log_damaged || f->replay.missing > f->state.base.point.index ||
                     disk_log_is_truncated(&r->log, &f->replay, found);
    if (f->shared_log_damaged)
        f->renew = "the commit log with its last entries is damaged or missing";
    else if (f->log_damaged)
        f->renew = "its log is damaged";
    else if (found->founding == 0)
        f->renew = "its control file is damaged";
    else if (journal_guard_read(&r->log.guard) == JOURNAL_GUARD_FAILED)
        f->renew = "a write or sync of its log has failed";
    else if (has_marker(r, "renew"))
        f->renew = "its disk was rolled back";
    else
        f->only_copy =
            identity_is_copy(r->store->data_dir, (struct identity){found->inode, found->birth_ns},
                             (struct identity){now->inode, now->birth_ns});
    if (f->only_copy)
        f->renew = "its directory is a copy (see clockwised --moved)";
    if (!group_everysec_lost_power(f->state.marker, r->store->conf.boot))
        return;
    f->only_copy = false;
    f->only_power_cut = f->renew == NULL;
    if (f->only_power_cut)
        f->renew = "its machine has stopped while the database had durability everysec";
}

static int new_rows(struct disk_replica *r, uint64_t id)
{
    ASSERT(r->life == DISK_OPENING);
    disk_rows_free(r->rows);
    r->rows = disk_rows_new(r->store->jobs, &r->store->stats, r->dir, r->group, id);
    return r->rows == NULL ? -ERR_NOMEM : 0;
}

/* Rows that are marked as damaged are used again only if the mark may be false, and all of the file proves sound. */
static int open_marked_rows(struct disk_replica *r, struct disk_state *state)
{
    if (state->damage_is_certain || disk_rows_open(r->rows, true) != 0 ||
        disk_max(r->rows->flushed.applied.point.index, state->origin) < state->base.point.index)
        return -ERR_CORRUPT;
    log_notice("%s: the rows in %s were marked as damaged, but all their checksums are right; "
               "this replica uses them again",
               group_name(r->group).text, r->dir);
    state->rows_damaged = false;
    return 0;
}

static int open_rows(struct disk_replica *r, struct disk_state *state)
{
    ASSERT(r->rows == NULL && r->lock_fd >= 0);
    bool at_origin = state->base.point.index == state->origin;
    int err = new_rows(r, state->rows);

    if (err == 0)
        err = state->rows_damaged ? open_marked_rows(r, state)
                                  : disk_rows_open(r->rows, has_marker(r, "suspect"));
    if (err != 0 && err != -ERR_NOTFOUND && err != -ERR_CORRUPT)
        return err;
    if (err != 0 && at_origin && !state->rows_exist) {
        if (err == -ERR_CORRUPT) {
            log_warn("%s: the rows in %s are damaged; they are rebuilt from the log",
                     group_name(r->group).text, r->dir);
            state->rows = rand_id();
            state->rows_damaged = false;
        }
        err = new_rows(r, state->rows);
        if (err != 0)
            return err;
    }
    struct disk_progress *flushed = &r->rows->flushed;

    if (err == 0 && at_origin && flushed->applied.point.index <= state->origin)
        flushed->applied = state->base;
    flushed->complete = disk_max(flushed->complete, state->complete);
    r->damaged = err != 0 || flushed->applied.point.index < state->base.point.index;
    if (r->damaged) {
        log_error("%s: the rows in %s are %s; this replica needs a snapshot from "
                  "another node; " DISK_SALVAGE_ADVICE,
                  group_name(r->group).text, r->dir,
                  err == -ERR_NOTFOUND ? "missing"
                  : err != 0           ? "damaged"
                                       : "older than the log",
                  SHELL_QUOTED(r->store->data_dir));
        r->rows->error = -ERR_CORRUPT;
    }
    r->rows->applied = flushed->applied;
    return 0;
}

/* Only the log names the rows, so its first replay has taken all entries for flushed. The others must be read and verified. */
static int read_unflushed_log(struct disk_replica *r, struct findings *f)
{
    const struct raft_base *flushed = &r->rows->applied;
    uint64_t index = r->damaged ? 0 : flushed->point.index;
    int err = 0;

    if (r->log.skipped != 0 && r->log.skipped >= index) {
        disk_log_free(&r->log);
        init_log(r);
        buf_free(&f->replay.unusable);
        err = disk_log_replay(&r->log, index, &f->replay);
    }
    /* A skipped entry may have changed the members. */
    if (r->log.skipped != 0 && raft_config_newer(&flushed->config, &f->state.base.config))
        f->state.base.config = flushed->config;
    return err;
}

/* If entries are lost, the log starts again at the entry that the rows have reached. */
static void join_log_and_rows(struct disk_replica *r, struct findings *f)
{
    struct disk_state *state = &f->state;
    const struct raft_base *at = r->damaged ? &state->base : &r->rows->applied;
    uint64_t index = at->point.index, missing = f->replay.missing;
    bool continues = disk_log_continues(&r->log, &f->replay, &at->point);

    ASSERT(r->damaged || index >= state->base.point.index);
    if (continues && missing <= state->base.point.index)
        return;
    if (f->renew == NULL || f->only_power_cut)
        f->renew = "its log is older than its rows";
    f->only_copy = f->only_power_cut = false;
    if (!continues)
        state->last_index = index;
    if (raft_config_newer(&at->config, &state->base.config))
        state->base.config = at->config;
    state->base.point = at->point;
    state->vote.term = disk_max(state->vote.term, at->point.term);
    state->vote.era = disk_max(state->vote.era, state->base.config.era);
    ASSERT(state->base.point.index <= state->last_index && f->renew != NULL);
}

static int remove_unusable_segments(const struct disk_replica *r, const struct findings *f)
{
    const struct buf *numbers = &f->replay.unusable;
    char path[FILE_PATH];

    ASSERT(r->log.synced == r->log.end);
    for (size_t i = 0; i < DISK_ARRAY_COUNT(numbers, uint64_t); i++) {
        uint64_t number = DISK_ARRAY(numbers, uint64_t)[i];

        disk_dir_segment_path(path, r->dir, number);
        /* The new state record may have begun a segment that replaced this one. */
        if (number != disk_log_tail(&r->log)->number && unlink(path) != 0)
            return -ERR_IO;
    }
    return buf_len(numbers) > 0 ? file_sync_dir(r->dir) : 0;
}

static void choose_voter(struct disk_replica *r, struct findings *f)
{
    const struct identity control = {r->log.sync.control.inode, r->log.sync.control.birth_ns};
    const struct raft_vote former = f->state.vote;

    ASSERT(!f->only_copy || f->renew != NULL);
    if (f->renew != NULL) {
        f->state.vote.voter = rand_id();
        f->state.vote.voted_for = 0;
        f->state.lost_power = f->only_power_cut;
        if (f->only_copy)
            disk_former_vote_save(r->dir, &former, &f->state);
    } else if (identity_adoption_of(r->store->data_dir, control) == IDENTITY_MOVED_LATE &&
               disk_former_vote_restore(r->dir, &f->state)) {
        log_notice("%s: the replica in %s takes its former voter id back, because "
                   "the directory was moved",
                   group_name(r->group).text, r->dir);
        set_guard(r, f->state.vote.voter);
    }
}

/* Damaged rows are replaced by a snapshot, but a sole member has only its log. */
static uint64_t first_entry_to_salvage(const struct disk_replica *r)
{
    if (!r->damaged)
        return r->rows->applied.point.index;
    return r->log.state.base.config.count > 1 ? UINT64_MAX : 0;
}

/* Store the state. Its salt also cuts off whatever a torn write has left behind it. The evidence for a
 * new voter id goes only after that id is on disk. */
static int store_state(struct disk_replica *r, struct findings *f)
{
    ASSERT(r->lock_fd >= 0 && r->log.sync.fd >= 0);
    if (f->log_damaged)
        disk_dir_copy_log(r->store->data_dir, r->group, first_entry_to_salvage(r));
    choose_voter(r, f);
    f->state.marker = 0;
    disk_log_save(&r->log, &f->state);
    int err = disk_log_sync_now(&r->log);

    if (err == 0)
        err = remove_unusable_segments(r, f);
    if (err != 0 || f->renew == NULL)
        return err;
    log_warn("%s: the replica in %s takes a new voter id, because %s; it votes "
             "again once a leader has added it%s",
             group_name(r->group).text, r->dir, f->renew,
             f->only_power_cut ? ""
                               : ", or after clockwise cluster force-recover. "
                                 "If the only replica is damaged, run clockwise salvage first");
    ASSERT(r->log.synced == r->log.end && r->log.state.vote.voter == f->state.vote.voter);
    r->renewed = true;
    journal_guard_clear(&r->log.guard);
    remove_marker(r, "renew");
    set_guard(r, f->state.vote.voter);
    return file_sync_dir(r->dir);
}

static int recover(struct disk_replica *r, struct findings *f)
{
    int err = read_or_create_log(r, f);

    if (err != 0)
        return err;
    f->state = r->log.state;
    err = open_rows(r, &f->state);
    if (err == 0)
        err = read_unflushed_log(r, f);
    if (err == 0)
        err = disk_stage_open(r, has_marker(r, "suspect"));
    if (err == 0)
        err = disk_log_resume(&r->log, &f->control);
    if (err != 0)
        return err;
    set_guard(r, f->state.vote.voter);
    judge_log(r, f);
    /* After a crash, the tree may be sound where it is read next and damaged elsewhere. */
    f->state.rows_damaged |= r->damaged && has_marker(r, "suspect");
    join_log_and_rows(r, f);
    r->lost_log.last_index = f->log_damaged ? f->state.last_index : 0;
    r->lost_log.era = f->state.vote.era;
    err = store_state(r, f);
    if (err != 0)
        return err;
    remove_marker(r, "suspect");
    ASSERT(r->rows->tree.id == f->state.rows);
    disk_dir_remove_other_rows(r->dir, f->state.rows,
                               r->stage.rows != NULL ? r->stage.rows->tree.id : 0);
    r->measured = (struct disk_measurement){file_disk_space(r->dir), r->log.end,
                                            disk_rows_disk_bytes(r->rows)};
    return 0;
}

int disk_recover_open(struct disk_replica *r)
{
    struct findings f = {0};

    ASSERT(r->life == DISK_OPENING);
    r->lock_fd = -1;
    disk_dir_path(r->dir, r->store->data_dir, r->group);
    disk_dir_remove_leftovers(r->store->data_dir, r->group);
    init_log(r);
    int err = recover(r, &f);

    buf_free(&f.replay.unusable);
    if (err != 0) {
        release(r);
        unlock(r);
    }
    ASSERT((err == 0) == (r->lock_fd >= 0));
    return err;
}

void disk_recover_close(struct disk_replica *r)
{
    ASSERT(r->life == DISK_CLOSING && !disk_replica_busy(r));
    uint32_t failover = raft_era_failover(r->log.state.vote.era);
    uint64_t last_index = r->log.state.last_index;
    int err = 0;

    if (r->closing != GROUP_CLOSE_DELETE && r->log.error == 0) {
        disk_replica_set_marker(r, 0);
        err = disk_log_sync_now(&r->log);
    }
    release(r);
    /* After an error the replica may still need the commit log. */
    if (r->closing == GROUP_CLOSE_SUPERSEDED)
        disk_shared_file_detach(r->dir);
    if (r->closing == GROUP_CLOSE_DELETE)
        err = disk_dir_remove(r->store->data_dir, r->group);
    else if (r->closing == GROUP_CLOSE_SUPERSEDED)
        err = disk_superseded_add(r->store->data_dir, r->group, failover, last_index);
    if (err != 0)
        log_error("%s: cannot %s %s: %s", group_name(r->group).text,
                  r->closing == GROUP_CLOSE_DELETE       ? "remove"
                  : r->closing == GROUP_CLOSE_SUPERSEDED ? "move"
                                                         : "sync the log in",
                  r->dir, err_text(err));
    unlock(r);
}

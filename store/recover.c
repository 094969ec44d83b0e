/* Recovery: replaying journals into vnodes. Runs in the worker before its threads exist, or in one
 * process alone before any worker runs (store_recover_all). Blocks. */
#include "store/engine.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "store/fs/data_loss.h"
#include "store/fs/file.h"
#include "store/fs/suspect.h"
#include "store/journal/journal_file.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { FULL_AT = 75 /* percent of the buffer bound at which a vnode is flushed */ };

/* Copying so many bytes takes about as long as making the vnode. */
#define SMALL_RUIN (2u << 20)

static void run_job(struct store *s, struct vnode *v, unsigned todo, uint32_t vnodes)
{
    v->work.todo = todo;
    v->work.err = 0;
    v->work.renewed = false;
    v->work.now_ms = clock_wall_ms();
    v->work.vnodes = vnodes;
    v->work.hurry = true; /* nobody is served until this is done */
    v->work.flushed_records = v->work.flushed_bytes = v->work.dropped = v->work.corrupt = 0;
    v->work.purged = 0;
    engine_make_room(v);
    v->busy = true;
    flush_work(v, &s->flush_conf);
}

static int work_once(struct store *s, struct vnode *v, unsigned todo)
{
    run_job(s, v, todo, s->open_count);
    engine_collect(s, v);
    return v->work.err;
}

/* Do some work on a vnode here and now. A damaged one is replaced. */
static int work_now(struct store *s, struct vnode *v, unsigned todo)
{
    int err = work_once(s, v, todo);

    if (err != -ERR_CORRUPT)
        return err;
    v->want = 0;
    err = work_once(s, v, VNODE_REPLACE);
    return err == 0 && todo & VNODE_FLUSH ? work_once(s, v, VNODE_FLUSH) : err;
}

void recover_ruin(struct store *s, struct vnode *v)
{
    if (s->flusher == NULL || v->work.ruin.bytes <= SMALL_RUIN)
        run_job(s, v, VNODE_REPLACE, s->flusher == NULL ? s->open_count + 1 : 1);
}

static int flush_oldest(struct store *s)
{
    struct vnode *v = s->oldest;

    if (s->flushing_count > 0) /* one could not be written back, and is still frozen */
        return -ERR_DISKFULL;
    engine_freeze(s, v);
    v->recovered = true;
    return work_now(s, v, VNODE_FLUSH);
}

static int apply_page(struct store *s, struct vnode *v, const struct journal_record *record,
                      struct slice payload)
{
    struct slice key;

    if (!slice_take(&payload, PAGE_KEY, &key))
        return -ERR_CORRUPT;
    if (page_buffer_set(&v->pages_live, key.data,
                        record->type == JOURNAL_PAGE_PUT ? &payload : NULL) == NULL)
        return -ERR_NOMEM;
    engine_note_buffered(s, v, record->lsn);
    return 0;
}

static int apply_to_vnode(struct store *s, struct vnode *v, const struct journal_record *record,
                          struct slice payload)
{
    struct position pos;
    uint64_t time_ms = 0;
    int err;

    switch (record->type) {
    case JOURNAL_PUT:
        if (payload.len < sizeof pos)
            return -ERR_CORRUPT;
        memcpy(pos.b, payload.data, sizeof pos.b);
        err = engine_buffer_object(v, &pos,
                                   slice_of(payload.data + sizeof pos, payload.len - sizeof pos));
        if (err == 0 && engine_show(v->live.written, &payload) == -ERR_NOTFOUND)
            append_note_removal(s, v->partition);
        break;
    case JOURNAL_HINT_ADD:
    case JOURNAL_HINT_REMOVE:
        if (payload.len < 32 + (record->type == JOURNAL_HINT_ADD ? 8u : 0u))
            return -ERR_CORRUPT;
        memcpy(pos.b, payload.data + 16, sizeof pos.b);
        if (record->type == JOURNAL_HINT_ADD)
            memcpy(&time_ms, payload.data + 32, 8);
        err = engine_buffer_hint(v, payload.data, &pos, time_ms, record->type == JOURNAL_HINT_ADD);
        break;
    case JOURNAL_PAGE_PUT:
    case JOURNAL_PAGE_REMOVE:
        return apply_page(s, v, record, payload);
    default: /* DROP. All that was written since is in the journal, too, and comes again. */
        engine_drop_live(s, v);
        return v->recovered ? work_now(s, v, VNODE_WIPE) : 0;
    }
    if (err == 0)
        engine_note_write(s, v, record->lsn);
    return err;
}

static int apply(void *arg, const struct journal_record *record, struct slice payload)
{
    struct store *s = arg;
    int err;

    if (record->type == JOURNAL_MARK || record->type == JOURNAL_CLEAN)
        return 0;
    if (record->partition >= s->partitions)
        return -ERR_INVAL;
    if (record->type == JOURNAL_DROP)
        append_note_removal(s, record->partition);
    if (s->vnodes[record->partition] == NULL) {
        err = vnode_find(s->data_dir, record->partition);
        if (err == 0)
            err = engine_open_vnode(s, record->partition, false);
        if (err == -ERR_NOTFOUND)
            return 0; /* given away since */
        if (err !=
            0) { /* others could be served, but what the journal has for this one would be lost */
            log_error("vnode %u cannot be opened, and the journal has writes for it: %s",
                      record->partition, err_text(err));
            return err;
        }
    }
    err = apply_to_vnode(s, s->vnodes[record->partition], record, payload);
    if (s->vnodes[record->partition] != NULL)
        s->vnodes[record->partition]->replayed = s->vnodes[record->partition]->listed;
    s->stats.recovered_records++;
    while (err == 0 && s->oldest != NULL && s->flushing_count == 0 &&
           s->pool.used > s->conf.write_buffer_bytes / 100 * FULL_AT)
        err = flush_oldest(s);
    /* On a full disk the rest stays in memory: it was there before the restart, too. */
    return err == -ERR_DISKFULL ? 0 : err;
}

/* The key would otherwise return to an older value. */
static int drop_key(void *arg, const struct journal_record *record, struct slice payload)
{
    struct store *s = arg;
    struct slice position, key;

    if (!slice_take(&payload, POSITION_BYTES, &position) ||
        !bucket_peek_key(payload, position, &key))
        return 0;
    const struct position pos = position_of(key);
    struct journal_record removal = *record;

    removal.partition = (uint16_t)position_partition(&pos, s->conf.q_bits);
    log_error("vnode %u: dropping the key of the damaged journal record %" PRIu64,
              removal.partition, record->lsn);
    buf_clear(&s->nothing);
    if (buf_append(&s->nothing, pos.b, sizeof pos.b) != 0 || bucket_void(key, &s->nothing) != 0)
        return -ERR_NOMEM;
    return apply(s, &removal, buf_slice(&s->nothing));
}

static void report(void *arg, uint64_t done, uint64_t total)
{
    struct store *s = arg;

    if (s->conf.progress != NULL)
        s->conf.progress(s->conf.progress_arg, "replaying journal", done, total);
}

/* Did this worker last have the vnode? 1, 0 or an error: nobody can say. One whose .id file is damaged takes
 * a new id whenever it is opened. */
static int had_vnode(const struct store *s, uint32_t partition, uint32_t worker)
{
    uint32_t had;
    int err = vnode_peek_worker(s->data_dir, partition, &had);

    if (err == -ERR_NOTFOUND || err == -ERR_CORRUPT)
        return 0;
    if (err != 0)
        log_error("vnode %u: its .id file cannot be read: %s", partition, err_text(err));
    return err != 0 ? err : had == worker;
}

/* The same, and the vnode is open then. */
static int open_had(struct store *s, uint32_t partition, uint32_t worker)
{
    int had = had_vnode(s, partition, worker);
    int err = had > 0 && s->vnodes[partition] == NULL ? engine_open_vnode(s, partition, false) : 0;

    return err != 0 ? err : had;
}

/* Records of this worker are lost and nobody knows whose they were: every vnode that it had takes a new
 * id. `later`: on a full disk it may do so when there is room; it is read until then, and gives no dots. */
static int renew_vnodes_of(struct store *s, uint32_t worker, unsigned how, bool later)
{
    int err = 0;

    for (uint32_t p = 0; p < s->partitions && err == 0; p++) {
        int had = open_had(s, p, worker);

        if (had == 0)
            continue;
        if (had < 0)
            return had;
        err = work_now(s, s->vnodes[p], how);
        if (err == -ERR_DISKFULL && later) {
            s->vnodes[p]->renewing = s->unrenewed = true;
            err = 0;
        }
    }
    return err;
}

/* An old copy may hold keys that were deleted and purged since. The job that renews a vnode stores this standing. */
static int mark_stale_vnodes_of(struct store *s, uint32_t worker)
{
    for (uint32_t p = 0; p < s->partitions; p++) {
        int had = open_had(s, p, worker);

        if (had < 0)
            return had;
        if (had > 0)
            s->vnodes[p]->standing = s->vnodes[p]->work.meta.standing = STANDING_AWAY;
    }
    return 0;
}

/* Did it have any? 1, 0 or an error. */
static int had_vnodes(const struct store *s, uint32_t worker)
{
    int had = 0;

    for (uint32_t p = 0; p < s->partitions && had == 0; p++)
        had = had_vnode(s, p, worker);
    return had;
}

/* Say in the .id files that no journal belongs to these vnodes any more. */
static int disown_vnodes_of(struct store *s, uint32_t worker)
{
    int err = 0;

    for (uint32_t p = 0; p < s->partitions && err == 0; p++) {
        int had = open_had(s, p, worker);

        if (had != 0)
            err = had < 0 ? had : vnode_write_id(s->data_dir, s->vnodes[p], VNODE_NO_WORKER);
    }
    return err;
}

static int move_to_quarantine(struct store *s, uint32_t worker, const char *path, uint64_t sequence)
{
    char dir[FILE_PATH], to[FILE_PATH];
    int err;

    file_path(dir, "%s/quarantine", s->data_dir);
    err = file_make_dir(dir);
    if (err != 0)
        return err;
    file_path(to, "%s/journal-%" PRIu32 "-%012" PRIu64 "-%" PRIu64, dir, worker, sequence,
              clock_wall_us());
    if (rename(path, to) != 0)
        return err_from_errno(errno);
    log_error("journal of worker %" PRIu32 ": damaged segment moved to %s", worker, to);
    return file_sync_dir(dir);
}

/* Remove the segments of a journal that has been written back; damaged ones are set aside. Oldest first and
 * each durably: should this be cut short, what is left is replayed once more, and must end with the newest of
 * all that it has. */
static int remove_segments(struct store *s, const char *dir, uint32_t worker,
                           struct journal_replay *r)
{
    int err = journal_manifest_remove(dir, &r->manifest);

    for (uint32_t i = 0; err == 0 && i < r->segment_count; i++) {
        char path[FILE_PATH];

        journal_file_path(path, dir, r->segments[i].sequence);
        if (r->segments[i].damaged)
            err = move_to_quarantine(s, worker, path, r->segments[i].sequence);
        else if (unlink(path) != 0)
            err = err_from_errno(errno);
        if (err == 0)
            err = file_sync_dir(dir);
    }
    if (err == 0)
        r->segment_count = 0;
    return err;
}

/* What is damaged costs its vnodes their ids once, not at every start: all that could be read is written
 * back, and a journal begins anew. Not on a full disk: then all stays as it is. */
static int end_damaged_journal(struct store *s, const char *dir, uint32_t worker,
                               struct journal_replay *r)
{
    int err = 0;

    while (err == 0 && s->oldest != NULL)
        err = flush_oldest(s);
    if (err == 0) /* before segments go */
        err = commits_save(s->vnode_conf.commits, dir, r->next_lsn - 1);
    if (err == 0)
        s->known.lsn = r->next_lsn - 1;
    if (err == 0)
        err = remove_segments(s, dir, worker, r);
    if (err == 0 && (r->copies.lost || r->copies.unwritten))
        err = journal_member_reset(dir);
    return err == -ERR_DISKFULL ? 0 : err;
}

/* May a failed write or sync have lost records, although the machine has not rebooted? */
static bool may_have_failed(const struct store *s, const char *dir, enum journal_guard_state state)
{
    return state == JOURNAL_GUARD_FAILED ||
           (state == JOURNAL_GUARD_UNKNOWN && boot_was_guarded(dir) &&
            boot_is_same_kernel(dir, s->boot_id));
}

static const char *cut_reason(bool failed, bool same_boot)
{
    return failed      ? "a write or sync failed"
           : same_boot ? "the shutdown was unclean and the runtime directory was cleared"
                       : "the power was cut or the disk was detached";
}

int recover_journal(struct store *s, const char *dir, uint32_t worker, struct journal_replay *r)
{
    /* With always, a power cut takes only what nobody was told to be durable. */
    bool early = s->conf.durability != STORE_ALWAYS || boot_was_early(dir);
    uint64_t begin = clock_mono_us();
    struct journal_guard guard;
    bool cut, failed, suspect, same_boot = boot_is_same(dir, s->boot_id);
    int err, had = 0;

    journal_guard_init(&guard, dir, s->conf.runtime_dir, worker);
    enum journal_guard_state state = journal_guard_read(&guard);

    suspect = may_have_failed(s, dir, state);
    /* Unless writes are acknowledged early, a segment is synced before the next one is written. */
    r->rewrite = !suspect ? 0 : early ? UINT32_MAX : 1;
    r->failed = state == JOURNAL_GUARD_FAILED;
    r->each = apply;
    r->lost = drop_key;
    r->progress = report;
    r->arg = s;
    r->worker = worker;
    err = journal_replay(dir, r);
    if (r->write_failed) { /* the kernel reports a failed sync only once */
        journal_guard_trip(&guard);
        s->unrenewed = true;
    }
    failed = r->failed || r->write_failed;
    cut = err == 0 && (failed || (!r->clean && (suspect || !same_boot)));
    if (cut && early && r->records > 0 && r->next_lsn <= s->known.lsn)
        s->known.lsn = r->next_lsn - 1; /* it had reached more, but not on disk */
    if (err == 0 && r->records == 0 && r->next_lsn <= s->known.lsn)
        r->next_lsn = s->known.lsn + 1; /* all segments with records were given up */
    if (err == 0 && r->next_lsn <= s->known.lsn) {
        log_error("journal of worker %u: records %" PRIu64 " to %" PRIu64 " are missing", worker,
                  r->next_lsn, s->known.lsn);
        r->lost_unknown = true;
        r->damaged++;
    }
    /* On a full disk, a journal may have released its last segment. Its manifest then needs none. */
    if (err == 0 && r->damaged == 0 && r->segment_count == 0 && !r->manifest.exists)
        had = had_vnodes(s, worker);
    if (had < 0)
        err = had;
    if (err == 0 && (had > 0 || r->lost_unknown || r->skipped > r->corrected))
        data_loss_note(s->data_dir, s->conf.runtime_dir);
    bool is_copy = s->known.copy || boot_is_copy(s->data_dir, dir);

    if (err == 0 && is_copy)
        err = mark_stale_vnodes_of(s, worker);
    if (err == 0 && r->damaged > 0) {
        s->stats.corrupt_records += r->damaged;
        err = renew_vnodes_of(s, worker, VNODE_RENEW, true);
        if (err == 0 && !s->unrenewed)
            err = end_damaged_journal(s, dir, worker, r);
    } else if (err == 0 && had > 0) {
        log_error("the journal of worker %u is gone", worker);
        err = renew_vnodes_of(s, worker, VNODE_RENEW, true);
    } else if (err == 0 && is_copy) {
        log_warn("the journal of worker %u is a copy: it may be older than its vnodes", worker);
        err = renew_vnodes_of(s, worker, VNODE_RENEW, true);
    } else if (err == 0 && cut) {
        log_notice("journal of worker %u: %s, so the newest records may be lost; its vnodes take "
                   "new ids",
                   worker, cut_reason(failed, same_boot));
        err = renew_vnodes_of(s, worker, early ? VNODE_RENEW : VNODE_NEW_ID, true);
    }
    if (err == 0 && r->records > 0)
        log_info("journal of worker %u: %" PRIu64 " records replayed in %" PRIu64 " ms", worker,
                 r->records, (clock_mono_us() - begin) / 1000);
    return err;
}

/* Replay one worker's journal, flush everything, remove the journal. */
static int recover_and_remove(struct store *s, const char *name, uint64_t *records)
{
    struct journal_replay r = {0};
    struct journal_guard guard;
    uint32_t worker = (uint32_t)strtoul(name, NULL, 10);
    char dir[FILE_PATH];
    int err;

    file_path(dir, "%s/journal/%s", s->data_dir, name);
    err = commits_load(s->vnode_conf.commits, s->data_dir, dir, &s->known);
    if (err == 0)
        err = suspect_take(dir, &s->vnode_conf, &s->stats.quarantined_vnodes);
    if (err == 0)
        err = recover_journal(s, dir, worker, &r);
    if (err == 0 && s->unrenewed)
        err = -ERR_DISKFULL;
    while (err == 0 && s->oldest != NULL)
        err = flush_oldest(s);
    *records += r.records;
    if (err == 0)
        err = disown_vnodes_of(s, worker);
    if (err == 0)
        err = remove_segments(s, dir, worker, &r);
    journal_replay_free(&r);
    journal_guard_init(&guard, dir, s->conf.runtime_dir, worker);
    if (err == 0)
        journal_guard_clear(&guard);
    return err == 0 ? file_remove_dir(dir) : err;
}

/* All journals that there are have been replayed: vnodes that still belong to one have lost it. */
static int renew_vnodes_without_journal(struct store *s)
{
    int err = 0;

    for (uint32_t p = 0; p < s->partitions && err == 0; p++) {
        uint32_t worker;

        err = vnode_peek_worker(s->data_dir, p, &worker);
        if (err == -ERR_NOTFOUND || err == -ERR_CORRUPT) {
            err = 0; /* it takes a new id when it is opened, if it is there */
        } else if (err == 0 && worker != VNODE_NO_WORKER) {
            log_error("the journal of worker %" PRIu32 " is gone", worker);
            data_loss_note(s->data_dir, s->conf.runtime_dir);
            err = renew_vnodes_of(s, worker, VNODE_RENEW, false);
            if (err == 0)
                err = disown_vnodes_of(s, worker);
        }
    }
    return err;
}

int store_recover_all(const struct store_conf *conf, uint64_t *records)
{
    struct store *s = calloc(1, sizeof *s);
    struct file_list journals = {.numbered = true}; /* not a copy, say */
    int err;

    *records = 0;
    if (s == NULL)
        return -ERR_NOMEM;
    err = engine_init(s, conf);
    s->vnode_conf.worker = s->flush_conf.worker = VNODE_NO_WORKER;
    if (err == 0) {
        file_path(journals.folder, "%s/journal", s->data_dir);
        err = file_find(journals.folder);
    }
    while (err == 0 && file_list_next(&journals))
        journals.err = recover_and_remove(s, journals.name, records);
    if (err == 0)
        err = journals.err != 0 ? journals.err : renew_vnodes_without_journal(s);
    engine_fini(s);
    free(s);
    return err;
}

/* The storage engine of one worker: opening and closing, vnodes and who they are, dots, numbers. Reading
 * and writing are in records.c, write-back in writeback.c, walks in scan.c. All state here belongs to the
 * loop thread; a vnode is lent to the flush thread while it is busy. */
#include "store/engine.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/protocol.h"
#include "core/ring/ring.h"
#include "store/fs/file.h"
#include "store/fs/starts.h"
#include "store/fs/suspect.h"
#include "store/journal/journal_file.h"
#include "store/room.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

void engine_wake(void *store)
{
    struct store *s = store;
    uint64_t one = 1;

    if (!atomic_exchange(&s->armed, false))
        return;
    if (write(s->event_fd, &one, sizeof one) != sizeof one && errno != EAGAIN)
        check_panic("cannot write to an eventfd");
}

static void need_segment(void *arg)
{
    struct store *s = arg;

    flusher_need_prepare(s->flusher);
}

/* A store must open for reads even if nothing can be written. */
static int take_start(struct store *s)
{
    enum { GENERATION_BITS = 32 };
    int err = starts_take(s->data_dir, &s->vnode_conf.start);

    s->vnode_conf.start_unsaved = err == -ERR_DISKFULL;
    s->first_generation =
        s->vnode_conf.start_unsaved ? rand_id() >> 1 : s->vnode_conf.start << GENERATION_BITS;
    return s->vnode_conf.start_unsaved ? 0 : err;
}

int engine_init(struct store *s, const struct store_conf *conf)
{
    char path[FILE_PATH], why[256];
    int err;

    s->magic = ENGINE_MAGIC;
    s->conf = *conf;
    s->event_fd = -1;
    s->partitions = 1u << conf->q_bits;
    if (snprintf(s->data_dir, sizeof s->data_dir, "%s", conf->data_dir) >= (int)sizeof s->data_dir)
        return -ERR_INVAL;
    if (lmdb_library_check(why, sizeof why) !=
        0) { /* it may have been replaced while the node ran */
        log_error("%s", why);
        return -ERR_VERSION;
    }
    if (conf->boot_id == NULL)
        boot_read_id(s->boot_id);
    else
        snprintf(s->boot_id, sizeof s->boot_id, "%s", conf->boot_id);
    s->vnode_conf = (struct vnode_conf){
        .data_dir = s->data_dir,
        .runtime_dir = conf->runtime_dir,
        .worker = conf->worker,
        .q_bits = conf->q_bits,
        .pool = &s->pool,
        .fresh_standing = STANDING_MISSING,
    };
    s->flush_conf = (struct flush_conf){
        .data_dir = s->data_dir,
        .worker = conf->worker,
        .vnode = &s->vnode_conf,
        .leaves = !conf->no_leaves,
        .no_compression = conf->no_compression,
        .btree_bytes = conf->btree_bytes != 0 ? conf->btree_bytes : FLUSH_BTREE_BYTES,
        .convert_bytes = conf->convert_bytes != 0 ? conf->convert_bytes : UINT64_MAX,
        .split_shift = conf->split_shift,
    };
    s->vnodes = calloc(s->partitions, sizeof *s->vnodes);
    s->open = calloc(s->partitions, sizeof(struct vnode *));
    s->loaded = calloc(s->partitions, sizeof *s->loaded);
    s->asked.partition = calloc(s->partitions, sizeof *s->asked.partition);
    s->asked.has = calloc(s->partitions, sizeof *s->asked.has);
    s->removed_lsn = calloc(s->partitions, sizeof *s->removed_lsn);
    s->vnode_conf.ruins = calloc(s->partitions, sizeof *s->vnode_conf.ruins);
    if (s->vnodes == NULL || s->vnode_conf.ruins == NULL || s->open == NULL || s->loaded == NULL ||
        s->asked.partition == NULL || s->asked.has == NULL || s->removed_lsn == NULL ||
        commits_open(&s->vnode_conf.commits, s->partitions) != 0)
        return -ERR_NOMEM;
    file_path(path, "%s/vnodes", s->data_dir);
    err = file_make_dir(path);
    if (err == 0)
        vnode_sweep(s->data_dir);
    file_path(path, "%s/journal", s->data_dir);
    if (err == 0)
        err = file_make_dir(path);
    return err == 0 ? take_start(s) : err;
}

void engine_fini(struct store *s)
{
    engine_reset_readers(s);
    for (uint32_t p = 0; s->vnodes != NULL && p < s->partitions; p++)
        if (s->vnodes[p] != NULL) {
            s->vnodes[p]->busy = false;
            s->vnodes[p]->listed = false;
            vnode_close(s->vnodes[p]);
        }
    for (uint32_t p = 0; s->loaded != NULL && p < s->partitions; p++)
        if (s->loaded[p].vnode != NULL) {
            s->loaded[p].vnode->busy = false;
            vnode_close(s->loaded[p].vnode);
        }
    for (uint32_t p = 0; s->vnode_conf.ruins != NULL && p < s->partitions; p++)
        lmdb_ruin_close(&s->vnode_conf.ruins[p]);
    free(s->vnode_conf.ruins);
    free(s->vnodes);
    free(s->open);
    free(s->loaded);
    free(s->asked.partition);
    free(s->asked.has);
    free(s->removed_lsn);
    append_close(s);
    commits_close(s->vnode_conf.commits);
    buf_free(&s->nothing);
    wbuf_pool_clear(&s->pool);
    s->magic = 0;
}

/* Start the threads on what has been recovered. */
static int start_threads(struct store *s, const struct journal_replay *r,
                         const struct commit_client *commit)
{
    struct flusher_conf flusher = {s->flush_conf, s->journal_dir, engine_wake, s};
    struct journal_conf journal = {
        .dir = s->journal_dir,
        .runtime_dir = s->conf.runtime_dir,
        .worker = s->conf.worker,
        .workers = s->conf.workers,
        .segment_bytes = s->conf.segment_bytes,
        .may_be_unused = s->conf.lazy_journal && s->stats.recovered_records == 0,
        .durability = (int)s->conf.durability,
        .next_lsn = r->next_lsn,
        .next_sequence = r->next_sequence,
        .progress = engine_wake,
        .need_prepare = need_segment,
        .arg = s,
        .commit = r->copies.unwritten ? (struct commit_client){0} : *commit,
    };
    int err = flusher_open(&s->flusher, &flusher);

    if (err != 0)
        return err;
    err = journal_open(&s->journal, &journal);
    for (uint32_t i = 0; err == 0 && i < r->segment_count; i++) {
        const struct journal_segment *segment = &r->segments[i];

        if (!segment->unused)
            err = journal_adopt(s->journal, segment->sequence, segment->last_lsn, segment->bytes);
    }
    if (err != 0)
        return err;
    journal_adopt_manifest(s->journal, r->manifest);
    for (uint32_t i = 0; i < r->segment_count; i++) {
        char path[FILE_PATH];

        journal_file_path(path, s->journal_dir, r->segments[i].sequence);
        if (r->segments[i].unused)
            unlink(path);
    }
    flusher_set_journal(s->flusher, s->journal);
    flusher_need_prepare(s->flusher);
    return 0;
}

static void stop_threads(struct store *s)
{
    struct vnode *v;

    if (s->flusher != NULL)
        flusher_stop(s->flusher);
    while (s->flusher != NULL && (v = flusher_take_any(s->flusher)) != NULL) {
        v->busy = false;
        if ((v->work.todo | v->want) & VNODE_DROP) {
            vnode_remove_files(v, &s->vnode_conf);
            vnode_close(v);
        }
    }
    if (s->journal != NULL) {
        uint64_t durable = journal_durable(s->journal);

        journal_close(s->journal, !s->unrenewed);
        if (commits_save(s->vnode_conf.commits, s->journal_dir, durable) != 0)
            log_warn("cannot write %s/commits", s->journal_dir);
    }
    if (s->flusher != NULL)
        flusher_free(s->flusher);
    s->flusher = NULL;
    s->journal = NULL;
}

static void destroy(struct store *s)
{
    stop_threads(s);
    engine_fini(s);
    if (s->event_fd >= 0)
        close(s->event_fd);
    free(s);
}

/* Record what the next start needs to know about this recovery. */
static int note_recovery(struct store *s)
{
    struct journal_guard guard;
    int err;

    journal_guard_init(&guard, s->journal_dir, s->conf.runtime_dir, s->conf.worker);
    if (s->unrenewed) {
        journal_guard_trip(&guard);
        return 0;
    }
    journal_guard_arm(&guard);
    /* Before anything is written that a copy of what was there until now would lack. */
    commits_accept(s->vnode_conf.commits);
    err = commits_save(s->vnode_conf.commits, s->journal_dir, s->known.lsn);
    if (err == 0)
        err = boot_note(s->journal_dir, s->boot_id, s->conf.durability != STORE_ALWAYS,
                        s->conf.runtime_dir != NULL);
    /* On a full disk, an unclean end of this run will cost ids that it need not. */
    return err == -ERR_DISKFULL ? 0 : err;
}

int store_open(struct store **out, const struct store_conf *conf)
{
    struct store *s = calloc(1, sizeof *s);
    struct journal_replay replay = {0};
    struct commit_client commit;
    int err;

    ASSERT(conf->q_bits <= 14 && conf->segment_bytes >= STORE_SEGMENT_MIN);
    if (s == NULL)
        return -ERR_NOMEM;
    commit_client_open(&commit, conf->commit_area, conf->worker, conf->workers, COMMIT_JOURNAL);
    err = engine_init(s, conf);
    if (err == 0) {
        file_path(s->journal_dir, "%s/journal/%u", s->data_dir, conf->worker);
        err = file_make_dir(s->journal_dir);
    }
    if (err == 0) {
        s->now_us = clock_mono_us();
        s->event_fd = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
        err = s->event_fd < 0 ? err_from_errno(errno) : 0;
    }
    if (err == 0)
        err = commits_load(s->vnode_conf.commits, s->data_dir, s->journal_dir, &s->known);
    if (err == 0)
        err = suspect_take(s->journal_dir, &s->vnode_conf, &s->stats.quarantined_vnodes);
    if (err == 0)
        err = recover_journal(s, s->journal_dir, conf->worker, &replay);
    s->replayed_bytes = s->pool.used;
    if (err == 0)
        err = note_recovery(s);
    if (err == 0)
        err = start_threads(s, &replay, &commit);
    journal_replay_free(&replay);
    if (err != 0) {
        destroy(s);
        return err;
    }
    atomic_store(&s->armed, true);
    *out = s;
    return 0;
}

void store_close(struct store *s)
{
    CHECK_MAGIC(s, ENGINE_MAGIC);
    destroy(s);
}

/* --- vnodes --- */

int store_vnode_load(struct store *s, uint32_t partition, bool create)
{
    ASSERT(partition < s->partitions && s->vnodes[partition] == NULL);
    struct loaded_vnode *l = &s->loaded[partition];

    if (l->vnode != NULL)
        return 0;
    int err = vnode_open(&l->vnode, &s->vnode_conf, partition, create, &l->found);

    if (err == 0 && l->vnode->work.ruin.fd != 0)
        recover_ruin(s, l->vnode);
    return err;
}

bool store_vnode_is_loaded(const struct store *s, uint32_t partition)
{
    ASSERT(partition < s->partitions);
    return s->vnodes[partition] != NULL || s->loaded[partition].vnode != NULL;
}

int engine_open_vnode(struct store *s, uint32_t partition, bool create)
{
    int err = store_vnode_load(s, partition, create);

    if (err != 0)
        return err;
    struct vnode_opened found = s->loaded[partition].found;
    struct vnode *v = s->loaded[partition].vnode;

    s->loaded[partition].vnode = NULL;
    v->has_new_id = found.created || found.renewed;
    v->last_write_ms = v->late_ms = clock_wall_ms();
    s->stats.quarantined_vnodes += found.quarantined;
    s->stats.new_vnode_ids += found.lost || found.quarantined || found.renewed;
    s->vnodes[partition] = v;
    s->open[s->open_count++] = v;
    if (v->busy) {
        engine_collect(s, v);
    } else if (v->work.ruin.fd != 0) {
        v->ruined = v->renewing = true;
        engine_submit(s, v, VNODE_REPLACE);
    }
    return 0;
}

int store_vnode_open(struct store *s, uint32_t partition, bool create, uint64_t *vnode_id)
{
    CHECK_MAGIC(s, ENGINE_MAGIC);
    if (partition >= s->partitions)
        return -ERR_INVAL;
    bool opened = s->vnodes[partition] == NULL;

    if (opened) {
        int err = engine_open_vnode(s, partition, create);

        if (err != 0)
            return err;
    }
    if (s->vnodes[partition]->keys > 0) /* deleting them on a full disk needs the reserve */
        journal_activate(s->journal);
    if (vnode_has_pages(s->vnodes[partition]))
        journal_allow_pages(s->journal);
    if (s->vnodes[partition]->want != 0)
        engine_submit(s, s->vnodes[partition], 0);
    if (opened && s->away)
        engine_mark_stale(s, s->vnodes[partition]);
    *vnode_id = s->vnodes[partition]->id;
    return 0;
}

void store_set_protocol(struct store *s, uint8_t protocol)
{
    s->protocol = protocol;
    runs_allow_dictionaries(protocol >= PROTOCOL_DICTIONARIES);
    if (protocol >= PROTOCOL_MISSING_FILES)
        journal_allow_manifest(s->journal);
}

struct commit_area *store_commit_area(const struct store *s)
{
    return s->conf.commit_area;
}

void store_keep_expired(struct store *s, bool keep)
{
    s->keeps_expired = keep;
}

void store_set_disk(struct store *s, uint8_t disk)
{
    s->disk = disk;
}

int store_make_vnodes(struct store *s, const uint32_t *partitions, uint32_t count, bool at_once)
{
    CHECK_MAGIC(s, ENGINE_MAGIC);
    return at_once ? vnode_make_all(&s->vnode_conf, partitions, count)
                   : vnode_make_each(&s->vnode_conf, partitions, count);
}

int store_vnode_drop(struct store *s, uint32_t partition)
{
    struct vnode *v = engine_vnode(s, partition);
    struct slice none = {0};
    int err;

    if (v == NULL)
        return -ERR_NOTFOUND;
    err = journal_check(s->journal, 0, JOURNAL_FREES);
    if (err == 0)
        err = vnode_unlink(v, s->data_dir);
    if (err != 0)
        return err;
    commits_forget(s->vnode_conf.commits, partition, v->id);
    journal_append(s->journal, JOURNAL_DROP, partition, none, none, none);
    append_note_removal(s, partition);
    engine_reset_readers(s);
    engine_drop_live(s, v);
    s->vnodes[partition] = NULL;
    s->open_count--;
    for (uint32_t i = 0; i < s->open_count; i++)
        if (s->open[i] == v)
            s->open[i] = s->open[s->open_count];
    v->want = 0;
    engine_submit(s, v, VNODE_DROP);
    return 0;
}

uint64_t store_vnode_id(const struct store *s, uint32_t partition)
{
    const struct vnode *v = engine_vnode(s, partition);

    return v == NULL ? 0 : v->id;
}

int store_next_dot(struct store *s, uint32_t partition, struct dot *out)
{
    struct vnode *v = engine_vnode(s, partition);

    if (v == NULL)
        return -ERR_NOTFOUND;
    if (s->disk != 0 && !v->has_new_id && !v->renewing) {
        if (s->disk & RING_DISK_HOLDS_DOTS)
            return -ERR_BUSY;
        v->renewing = true;
        engine_submit(s, v, VNODE_NEW_ID);
    }
    if (v->renewing) {
        if (!v->busy &&
            s->now_us >= v->retry_us) /* what was asked for came to nothing, on a full disk say */
            engine_submit(s, v,
                          v->ruined                ? VNODE_REPLACE
                          : v->want & VNODE_NEW_ID ? 0
                                                   : VNODE_RENEW);
        return v->retry_us != 0 ? -ERR_DISKFULL : -ERR_BUSY;
    }
    if (v->reserved - (v->next_n - 1) < VNODE_DOT_BLOCK / 2 && !v->busy && s->now_us >= v->retry_us)
        engine_submit(s, v, VNODE_RESERVE);
    if (v->next_n > v->reserved)
        return v->retry_us != 0 ? -ERR_DISKFULL : -ERR_BUSY;
    *out = (struct dot){v->id, v->next_n++};
    return 0;
}

int store_witness_dot(struct store *s, uint32_t partition, struct dot seen)
{
    struct vnode *v = engine_vnode(s, partition);

    if (v == NULL || v->renewing || seen.vnode != v->id || seen.n < v->next_n)
        return 0;
    log_error("vnode %u: rollback detected: a peer has a dot that this vnode never issued",
              partition);
    v->renewing = true;
    engine_submit(s, v, VNODE_RENEW);
    /* Anti-entropy waits for this flush. Until then the tree may show a row that has been removed as damaged. */
    store_flush(s, partition, false);
    return 1;
}

uint64_t store_durable(const struct store *s)
{
    return journal_durable(s->journal);
}

uint64_t store_sync(struct store *s, uint64_t lsn)
{
    return journal_sync(s->journal, lsn);
}

int store_event_fd(const struct store *s)
{
    return s->event_fd;
}

/* --- numbers --- */

void store_stats(const struct store *s, struct store_stats *out)
{
    struct journal_stats j;

    journal_stats(s->journal, &j);
    *out = s->stats;
    out->buffer_bytes = s->pool.used;
    out->buffer_limit = s->conf.write_buffer_bytes;
    out->allocated_bytes = wbuf_pool_allocated(&s->pool);
    out->flushing_bytes = s->flushing_bytes;
    out->disk_free_bytes = s->asked_us != 0 ? s->stats.disk_free_bytes : UINT64_MAX;
    out->journal_written_bytes = j.written_bytes;
    out->journal_bytes = j.bytes;
    out->journal_segments = j.segments;
    out->journal_syncs = j.syncs;
    out->journal_shared_syncs = j.shared_syncs;
    out->journal_records = j.records;
    out->last_sync_us = j.last_sync_us;
    out->max_sync_us = j.max_sync_us;
    out->sync_started_us = j.sync_started_us;
    out->vnodes_open = s->open_count;
    out->compaction.pending += s->compact.erasure != COMPACT_NOT_ERASING;
    for (uint32_t i = 0; i < s->open_count; i++) {
        const struct vnode *v = s->open[i];

        out->keys += v->keys;
        out->tombstones += v->tombs;
        out->timed += v->timed;
        out->file_bytes += v->file_bytes;
        out->map_size_percent = max_u64(out->map_size_percent, room_map_size_percent(s, v));
        out->runs += v->runs.runs;
        out->garbage_bytes += v->runs.garbage_bytes;
        out->compaction.reclaimable_bytes += v->free_bytes;
        out->compaction.pending += v->compaction.asked || v->compaction.running;
    }
}

uint64_t store_vnode_keys(const struct store *s, uint32_t partition)
{
    const struct vnode *v = engine_vnode(s, partition);

    return v == NULL ? 0 : v->keys;
}

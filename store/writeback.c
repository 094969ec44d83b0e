/* Write-back as the loop sees it: which vnodes have live writes, when their buffers are frozen and lent to
 * the flush thread, what comes back, and how full the buffers may be. Runs in the loop thread, and where a
 * worker recovers. */
#include "store/engine.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "store/pages.h"
#include "store/room.h"
#include "store/stuck.h"
#include "store/summary.h"

#include <inttypes.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    AT_ONCE = 4,   /* vnodes whose buffers are frozen, as long as the disk takes them */
    FLUSH_AT = 60, /* percent of the bound at which buffers are flushed */
    HURRY_AT =
        80, /* percent at which a flush is done in few transactions and competes for the CPU, */
    LEAVE_AT = 70,      /* ... and at which it leaves that to others again */
    BACKLOG = 8 << 20,  /* bytes waiting for the journal at which clients are slowed down */
    JOURNAL_SHARE = 4,  /* times the bound of the buffers: flush rather than let it grow */
    RETRY_US = 1000000, /* between tries to flush to a full disk */
    TRIM_US = 60000000, /* between looks for memory that no buffer has wanted, */
    TRIM_ON_US = 10000, /* ... while there is more of it */
    EXPIRY_LOOKS = 16,  /* vnodes looked at for expired values in one turn */
    ROOM_TIMES = 3,     /* a flush writes what is new, and anew what it touches */
    RETRY_ROOM_TIMES = 8,
    REPLAY_BYTES = 512 << 20,
    STARVED_US = 250000,
    CLEANUP = VNODE_EXPIRE | VNODE_PURGE,
    CLEANUP_JOBS = 2, /* one runs, and one is next */
};

/* --- live writes --- */

static void unlist(struct store *s, struct vnode *v)
{
    if (!v->listed)
        return;
    *(v->older != NULL ? &v->older->newer : &s->oldest) = v->newer;
    *(v->newer != NULL ? &v->newer->older : &s->newest) = v->older;
    v->older = v->newer = NULL;
    v->listed = false;
    s->listed_count--;
    v->live_lsn = 0;
}

void engine_note_buffered(struct store *s, struct vnode *v, uint64_t lsn)
{
    if (v->listed)
        return;
    v->listed = true;
    s->listed_count++;
    v->live_lsn = lsn;
    v->live_since_us = s->now_us;
    v->older = s->newest;
    v->newer = NULL;
    *(s->newest != NULL ? &s->newest->newer : &s->oldest) = v;
    s->newest = v;
}

void engine_note_write(struct store *s, struct vnode *v, uint64_t lsn)
{
    v->writes++;
    v->last_write_ms = s->now_ms;
    engine_note_buffered(s, v, lsn);
}

void engine_drop_live(struct store *s, struct vnode *v)
{
    unlist(s, v);
    wbuf_clear(&v->live);
    wbuf_clear(&v->hints_live);
    page_buffer_clear(&v->pages_live);
}

/* --- lending --- */

bool engine_flush_is_stuck(const struct store *s)
{
    for (uint32_t i = 0; i < s->flushing_count; i++)
        if (s->flushing[i]->retry_us != 0)
            return true;
    return false;
}

static void forget_flushing(struct store *s, struct vnode *v)
{
    for (uint32_t i = 0; i < s->flushing_count; i++)
        if (s->flushing[i] == v) {
            s->flushing[i] = s->flushing[--s->flushing_count];
            s->flushing_bytes -= vnode_frozen_bytes(v);
            v->frozen_lsn = v->again_end = 0;
            return;
        }
}

/* Start the journal sync that a flush of pages waits for. Returns its LSN, or 0 if the job needs none. */
static uint64_t request_sync(struct store *s, const struct vnode *v)
{
    if (!(v->work.todo & VNODE_FLUSH) || v->pages_frozen.entries.count == 0)
        return 0;
    journal_kick(s->journal);
    journal_sync(s->journal, v->last_page_lsn);
    return v->last_page_lsn;
}

void engine_submit(struct store *s, struct vnode *v, unsigned todo)
{
    v->want |= todo;
    if (v->busy || s->flusher == NULL)
        return;
    v->work.todo = v->want;
    v->want = 0;
    if (v->work.todo & VNODE_REPLACE && !(v->work.todo & VNODE_DROP)) {
        /* Most else has become void with the file. */
        v->want = v->work.todo & VNODE_FLUSH;
        v->work.todo = VNODE_REPLACE;
    } else if (v->work.todo & VNODE_RELOCK) {
        v->want = v->work.todo & ~(unsigned)VNODE_RELOCK;
        v->work.todo = VNODE_RELOCK;
    }
    v->work.sync_lsn = request_sync(s, v);
    v->work.now_ms = s->now_ms;
    v->work.protocol = s->protocol;
    v->work.vnodes = s->open_count;
    v->work.preload_bytes = preload_share(s);
    v->work.hurry = s->pool.used > s->conf.write_buffer_bytes / 100 * HURRY_AT;
    room_plan_job(s, v);
    v->work.tight = v->retry_us != 0;
    v->work.renewed = false;
    v->work.err = 0;
    v->work.flushed_records = v->work.flushed_bytes = v->work.dropped = v->work.corrupt = 0;
    v->work.purged = 0;
    v->work.mark_id = v->mark_id;
    v->work.mark_horizon_ms = v->mark_horizon_ms;
    v->work.mark_standing = v->mark_standing;
    if (v->reading) { /* not in the list of readers: it was not busy */
        lmdb_reader_reset(v->env);
        v->reading = false;
    }
    v->busy = true;
    s->cleanup_jobs += (v->work.todo & CLEANUP) != 0;
    flusher_submit(s->flusher, v);
}

/* --- flushing --- */

void engine_freeze(struct store *s, struct vnode *v)
{
    struct wbuf empty = v->frozen, empty_hints = v->hints_frozen;
    struct page_buffer empty_pages = v->pages_frozen;

    ASSERT(!v->busy && v->frozen.count == 0 && v->hints_frozen.count == 0 &&
           empty_pages.entries.count == 0 && s->flushing_count < ENGINE_FLUSHING);
    v->frozen = v->live;
    v->hints_frozen = v->hints_live;
    v->live = empty;
    v->hints_live = empty_hints;
    v->pages_frozen = v->pages_live;
    v->pages_live = empty_pages;
    v->frozen_lsn = v->live_lsn;
    v->frozen_since_us = v->live_since_us;
    v->retry_us = 0;
    unlist(s, v);
    s->flushing[s->flushing_count++] = v;
    s->flushing_bytes += vnode_frozen_bytes(v);
}

uint64_t engine_map_bytes(const struct vnode *v, uint64_t fresh_bytes)
{
    return ROOM_TIMES * (v->file_bytes + fresh_bytes);
}

void engine_make_room(struct vnode *v)
{
    if (v->env != NULL)
        lmdb_env_make_room(v->env, engine_map_bytes(v, vnode_frozen_bytes(v)));
}

static void collect_relocked(struct store *s, struct vnode *v)
{
    if (v->work.relocked == NULL) {
        if (v->want == 0) /* otherwise that work fails, and says why */
            v->retry_us = s->now_us + RETRY_US;
        return;
    }
    lmdb_env_close(v->env);
    v->env = v->work.relocked;
    v->work.relocked = NULL;
    engine_make_room(v);
}

void engine_collect(struct store *s, struct vnode *v)
{
    struct vnode_work *w = &v->work;

    v->busy = false;
    if (w->err != 0 || w->renewed || w->todo & (VNODE_WIPE | VNODE_REPLACE)) {
        old_rows_discard(&v->live);
        old_rows_discard(&v->frozen);
    }
    if (w->renewed || w->todo & (VNODE_WIPE | VNODE_REPLACE))
        tally_forget(v);
    if (w->purged + w->corrupt > 0 || w->todo & (VNODE_REPLACE | VNODE_REBUILD) ||
        (w->renewed && !(w->todo & (VNODE_RENEW | VNODE_NEW_ID))))
        append_note_removal(s, v->partition);
    if (w->todo == VNODE_APPEND)
        append_collect(s, v);
    if (w->space != RUNS_SPACE_AMPLE)
        v->wants_backfill = false; /* the next key scan asks again */
    v->wants_split = w->split.is_due && w->err == 0;
    s->wants_split |= v->wants_split;
    if (w->todo & VNODE_COMPACT)
        compact_collect(s, v);
    if (w->todo == VNODE_RELOCK)
        collect_relocked(s, v);
    if (w->todo == VNODE_PRELOAD || w->todo == VNODE_RELOCK)
        return;
    if (w->err == -ERR_CORRUPT) {
        v->want |= (w->todo & VNODE_FLUSH) | VNODE_REPLACE;
        v->ruined = v->renewing = true;
        s->stats.corrupt_records++;
        return;
    }
    room_note_job(s, v);
    if (w->err != 0) {
        if (v->retry_us == 0)
            log_warn("vnode %" PRIu32 ": cannot flush: the disk is full, or the file has reached "
                     "the system's size limit; retrying every second",
                     v->partition);
        v->want |= w->todo & (VNODE_FLUSH | VNODE_RENEW | VNODE_REBUILD | VNODE_REPLACE |
                              VNODE_NEW_ID | VNODE_INDEX);
        v->retry_us = s->now_us + RETRY_US;
        if (v->env != NULL) /* it may have been the map */
            lmdb_env_make_room(v->env, RETRY_ROOM_TIMES * (w->file_bytes + vnode_frozen_bytes(v)));
    } else if (w->todo & VNODE_FLUSH) {
        forget_flushing(s, v);
        wbuf_clear(&v->frozen);
        v->replayed = false; /* it was all in the first buffer to be written back */
        wbuf_clear(&v->hints_frozen);
        page_buffer_clear(&v->pages_frozen);
        v->frozen_since_us = 0;
        v->asked = v->awaited = false;
        v->retry_us = 0;
        s->stats.flushes++;
    } else if (v->frozen_lsn == 0) {
        v->retry_us = 0;
    }
    s->stats.flushed_records += w->flushed_records;
    s->stats.flushed_bytes += w->flushed_bytes;
    s->stats.corrupt_records += w->corrupt;
    s->stats.expired_dropped += w->dropped;
    if (w->todo & VNODE_REPLACE && w->err == 0) {
        v->ruined = v->renewing = false;
        s->stats.quarantined_vnodes += w->renewed;
    }
    if (w->renewed) {
        v->id = w->meta.id;
        v->next_n = 1;
        v->has_new_id = true;
        v->renewing = (v->want & VNODE_RENEW) != 0;
        s->stats.new_vnode_ids++;
    }
    v->reserved = w->meta.reserved;
    vnode_publish_numbers(v);
    v->standing = w->meta.standing;
    v->was_in_sync = v->standing == STANDING_WHOLE ||
                     (v->was_in_sync && !(w->todo & (VNODE_WIPE | VNODE_REPLACE)));
    v->horizon_ms = w->meta.horizon_ms;
    s->stats.tombstones_purged += w->purged;
    if (w->todo & (VNODE_FLUSH | VNODE_RENEW | VNODE_REPLACE | VNODE_EXPIRE | VNODE_PURGE |
                   VNODE_WIPE | VNODE_APPEND))
        vnode_publish_root(v);
}

/* The flush of a hot vnode frees many segments at once, and a new one would have to be filled with zeros. While a buffer
 * has writes, its flush will ask again. So the spares do not outlast the load. */
static enum journal_spares choose_spares(const struct store *s)
{
    if (engine_flush_is_stuck(s))
        return JOURNAL_SPARES_NONE;
    bool is_busy = journal_retained(s->journal) > 0;

    return is_busy && s->oldest != NULL && s->admission == SPACE_OPEN ? JOURNAL_SPARES_ALL
                                                                      : JOURNAL_SPARES_FEW;
}

/* Release the journal up to the oldest record that only a buffer holds. */
static void release_journal(struct store *s)
{
    uint64_t needed = journal_durable(s->journal) + 1, synced = journal_synced(s->journal);

    if (s->oldest != NULL && s->oldest->live_lsn < needed)
        needed = s->oldest->live_lsn;
    for (uint32_t i = 0; i < s->flushing_count; i++) {
        struct vnode *v = s->flushing[i];

        if (v->again_end != 0 && v->again_end <= synced) {
            v->frozen_lsn = v->again_lsn;
            v->again_end = 0;
        }
        if (v->frozen_lsn < needed)
            needed = v->frozen_lsn;
    }
    journal_release(s->journal, needed, choose_spares(s));
}

/* A restart replays the journal. Hot keys fill it, but not the buffers. */
static uint64_t journal_limit(const struct store *s)
{
    uint64_t buffers = s->conf.write_buffer_bytes;

    return clamp_u64(REPLAY_BYTES, buffers, buffers * JOURNAL_SHARE);
}

static uint64_t pace_us(const struct store *s)
{
    return 1000ull * s->conf.flush_age_ms / max_u64(s->open_count, 1);
}

/* Hashed keys make all buffers equally old, and the journal's syncs would queue behind all their flushes. So flushes begin
 * early, at an even pace, if the last would otherwise be late. Large buffers gain nothing from that: their rows take
 * longer to write than their syncs. */
static bool is_old(const struct store *s)
{
    uint64_t most_us = 1000ull * s->conf.flush_age_ms,
             age_us = s->now_us - s->oldest->live_since_us;

    return age_us >= most_us || (age_us >= most_us / 2 && s->now_us >= s->paced_us &&
                                 s->pool.used < s->conf.write_buffer_bytes / 100 * FLUSH_AT / 4 &&
                                 age_us + (s->listed_count - 1) * pace_us(s) >= most_us);
}

/* Is the vnode that holds back the journal most to be flushed now? */
static bool flush_is_due(const struct store *s)
{
    uint64_t live = s->pool.used - s->flushing_bytes;

    return live > s->conf.write_buffer_bytes / 100 * FLUSH_AT ||
           s->oldest->live_lsn < s->in_the_way_lsn || s->admission == SPACE_THROTTLED ||
           (s->admission == SPACE_FULL && s->now_us - s->oldest->live_since_us >= RETRY_US) ||
           is_old(s) || journal_retained(s->journal) > journal_limit(s) ||
           journal_is_held(s->journal, s->oldest->live_lsn);
}

/* On a full disk, vnodes that have free pages in their files can be flushed while others wait for room. */
static bool may_freeze(const struct store *s)
{
    return s->flushing_count < (engine_flush_is_stuck(s) ? ENGINE_FLUSHING : AT_ONCE);
}

static void flush_live(struct store *s, struct vnode *v)
{
    s->paced_us = s->now_us + pace_us(s);
    engine_freeze(s, v);
    engine_make_room(v);
    /* The file would count the buffer's expired keys again until it has dropped them. */
    bool expires = v->frozen.tally.has_expired && !s->keeps_expired;

    engine_submit(s, v, VNODE_FLUSH | (expires ? VNODE_EXPIRE : 0));
}

static void ask(struct store *s, uint32_t partition)
{
    if (s->asked.has[partition])
        return;
    s->asked.has[partition] = true;
    s->asked.partition[(s->asked.first + s->asked.count++) & (s->partitions - 1)] = partition;
}

/* Those that are at work, few at a time, have to wait for the flush after that. */
static void flush_asked(struct store *s)
{
    for (uint32_t left = s->asked.count; left > 0 && may_freeze(s); left--) {
        uint32_t partition = s->asked.partition[s->asked.first];
        struct vnode *v = engine_vnode(s, partition);

        s->asked.first = (s->asked.first + 1) & (s->partitions - 1);
        s->asked.count--;
        s->asked.has[partition] = false;
        if (v == NULL || !v->listed)
            continue;
        if (v->busy || v->frozen_lsn != 0) {
            ask(s, partition);
            continue;
        }
        flush_live(s, v);
        v->asked = true;
    }
}

static void start_flushes(struct store *s)
{
    for (uint32_t i = 0; i < s->flushing_count; i++) {
        struct vnode *v = s->flushing[i];

        if (v->busy || !(v->want & VNODE_FLUSH) || s->now_us < v->retry_us)
            continue;
        if (v->retry_us != 0)
            stuck_join(s, v);
        if (v->env != NULL && lmdb_env_is_unlocked(v->env))
            v->want |= VNODE_RELOCK; /* if that fails, so does the flush */
        engine_make_room(v);
        engine_submit(s, v, 0);
    }
    flush_asked(s);
    while (s->oldest != NULL && may_freeze(s) && !s->oldest->busy && s->oldest->frozen_lsn == 0 &&
           flush_is_due(s))
        flush_live(s, s->oldest);
}

void store_flush(struct store *s, uint32_t partition, bool awaited)
{
    struct vnode *v = engine_vnode(s, partition);

    if (v == NULL)
        return;
    if (v->listed)
        ask(s, partition); /* until the end of this turn at least */
    else
        v->asked = v->frozen_since_us != 0;
    v->awaited |= awaited && (v->listed || v->asked);
}

/* A full disk has left the vnode without its lock file, a new ID or dot numbers. Try again before a client needs them. */
static void resume(struct store *s, struct vnode *v)
{
    if (lmdb_env_is_unlocked(v->env))
        engine_submit(s, v, VNODE_RELOCK);
    else if (v->renewing && v->want != 0)
        engine_submit(s, v, 0);
    else if (!v->renewing && v->next_n > v->reserved)
        engine_submit(s, v, VNODE_RESERVE);
}

void engine_submit_with_room(struct store *s, struct vnode *v, unsigned todo)
{
    if (!v->busy)
        engine_make_room(v);
    engine_submit(s, v, todo);
}

/* A flush waits for the jobs before it, which take long with cold rows, and clients wait when the buffers are full. So only
 * as many are queued as keep up with the writes: each flushed row may expire once, and be purged once. */
static bool may_queue_cleanup(const struct store *s)
{
    uint64_t rows = 0;

    if (s->cleanup_jobs < CLEANUP_JOBS)
        return true;
    for (uint32_t i = 0; i < s->flushing_count; i++)
        rows += s->flushing[i]->frozen.count;
    return s->cleanup_jobs < CLEANUP_JOBS + 2 * rows / VNODE_CLEANUP_ROWS;
}

static void look_for_expired(struct store *s)
{
    for (int i = 0; i < EXPIRY_LOOKS && may_queue_cleanup(s); i++) {
        struct vnode *v = s->vnodes[s->expiry_at];

        s->expiry_at = (s->expiry_at + 1) & (s->partitions - 1);
        if (v == NULL || v->ruined)
            continue;
        if (!v->busy && v->frozen_lsn == 0 && s->now_us >= v->retry_us)
            resume(s, v);
        if (v->frozen_lsn == 0 && s->now_us < v->retry_us)
            continue;
        if (!v->busy && !s->keeps_expired && v->next_expiry != 0 && v->next_expiry <= s->now_ms)
            engine_submit_with_room(s, v, VNODE_EXPIRE);
        if (!v->busy && v->purge && v->standing == STANDING_WHOLE && v->next_tomb != 0 &&
            v->next_tomb <= v->horizon_ms)
            engine_submit_with_room(s, v, VNODE_PURGE);
        if (!v->busy && room_needs_reclaim(s, v))
            engine_submit_with_room(s, v, VNODE_RECLAIM);
    }
}

/* Hashed keys make all vnodes outgrow their leaves together. They take turns, so a flush waits for one step at most. */
static void continue_split(struct store *s)
{
    for (uint32_t i = 0; s->wants_split && i < s->open_count; i++) {
        struct vnode *v = s->open[i];

        if (!v->wants_split || v->ruined || v->retry_us != 0)
            continue;
        if (!v->busy)
            engine_submit_with_room(s, v, VNODE_SPLIT);
        return;
    }
    s->wants_split = false;
}

/* Other replicas' writes do not wait for the pressure to end, so they can take all the room that flushes free. This worker's
 * clients then get a hundredth of the buffers after each period, or they would wait for as long as the load lasts. */
static void admit_starved_clients(struct store *s)
{
    bool has_flushed = s->stats.flushes != s->fairness.flushes;

    s->fairness.flushes = s->stats.flushes;
    if (s->pool.used > s->fairness.admits_until || has_flushed)
        s->fairness.admits_until = 0;
    if (s->pressed && (!has_flushed || s->now_us < s->fairness.since_us + STARVED_US))
        return;
    if (s->pressed && s->pool.used >= s->fairness.bytes)
        s->fairness.admits_until = s->pool.used + s->conf.write_buffer_bytes / 100;
    s->fairness.since_us = s->now_us;
    s->fairness.bytes = s->pool.used;
}

static void drain_event(struct store *s)
{
    uint64_t count;
    ssize_t ignored = read(s->event_fd, &count, sizeof count);

    (void)ignored;
}

void store_turn(struct store *s, uint64_t now_mono_us, uint64_t now_ms)
{
    bool any = false;
    struct vnode *v;

    CHECK_MAGIC(s, ENGINE_MAGIC);
    if (s->pressed && now_mono_us > s->now_us)
        s->stats.pressure_us += now_mono_us - s->now_us;
    s->now_us = now_mono_us;
    s->now_ms = now_ms;
    engine_reset_readers(s);
    if (!atomic_exchange(&s->armed, true))
        drain_event(s);
    while ((v = flusher_take(s->flusher)) != NULL) {
        any = true;
        s->cleanup_jobs -= (v->work.todo & CLEANUP) != 0;
        if (v->work.todo & VNODE_DROP) {
            v->busy = false;
            forget_flushing(s, v);
            vnode_close(v);
            continue;
        }
        engine_collect(s, v);
        /* On a full disk most can wait, but not what makes room. */
        if (v->want != 0 && (v->work.err != -ERR_DISKFULL || v->want & VNODE_DROP))
            engine_submit(s, v, 0);
        else if (v->want & VNODE_FLUSH)
            stuck_move_on(s, v);
        else if (v->work.todo != VNODE_APPEND) /* appends and flushes take turns */
            append_start(s, v);
    }
    if (any || s->compact.erasure == COMPACT_ERASING)
        release_journal(s);
    start_flushes(s);
    append_turn(s);
    look_for_expired(s);
    summary_turn(s);
    compact_turn(s);
    preload_turn(s);
    continue_split(s);
    if (s->now_us >= s->trim_us)
        s->trim_us = s->now_us + (wbuf_pool_trim(&s->pool) ? TRIM_ON_US : TRIM_US);
    admit_starved_clients(s);
    s->pressed = store_pressure(s);
}

static bool is_awaited(const struct store *s)
{
    for (uint32_t i = 0; i < s->flushing_count; i++)
        if (s->flushing[i]->awaited)
            return true;
    return s->appends != NULL;
}

/* How much of the CPU the flush thread is to have. */
static void drive_flusher(struct store *s)
{
    uint64_t percent = s->conf.write_buffer_bytes / 100;

    if (s->pool.used > percent * HURRY_AT)
        s->filling = true;
    else if (s->pool.used < percent * LEAVE_AT)
        s->filling = false;
    flusher_hurry(s->flusher, s->filling || s->cpu_short, is_awaited(s));
}

bool store_kick(struct store *s)
{
    bool all;

    engine_reset_readers(s);
    all = journal_kick(s->journal);
    start_flushes(s);
    drive_flusher(s);
    return all;
}

void store_set_patient(struct store *s, bool patient)
{
    journal_set_patient(s->journal, patient);
}

void store_set_cpu_short(struct store *s, bool cpu_short)
{
    s->cpu_short = cpu_short;
}

void store_set_buffer_limit(struct store *s, uint64_t bytes)
{
    s->conf.write_buffer_bytes = bytes;
    wbuf_pool_shrink(&s->pool, bytes);
}

bool store_admits_bulk(const struct store *s)
{
    return journal_backlog(s->journal) <= BACKLOG / 4 &&
           (s->pool.used <= s->conf.write_buffer_bytes / 100 * HURRY_AT ||
            engine_flush_is_stuck(s));
}

bool store_pressure(const struct store *s)
{
    if (journal_backlog(s->journal) > BACKLOG)
        return true;
    return s->pool.used > s->conf.write_buffer_bytes / 100 * ENGINE_PRESSURE_AT &&
           s->pool.used > s->fairness.admits_until && !engine_flush_is_stuck(s);
}

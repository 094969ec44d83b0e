/* The journal thread: syncs what has been written, and goes to the next segment when one is full. A write
 * or sync that fails ends the process: what the kernel holds after a failed sync is unknown, only
 * reading the journal anew tells. */
#include "store/journal/journal_impl.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/cpu.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "store/store.h"

#include <stdio.h>

enum {
    IDLE_MARK_US = 100000, /* quiet time after which a MARK is written */
    EVERYSEC_US = 1000000,
    PATIENT_US = 5000,   /* from the last sync to one for patient records alone */
    REST_RECORDS = 4,    /* fewer in one sync: their writers may be few, and wait for it */
    REST_SYNCS = 3,      /* the rest lasts as long as so many syncs at most, */
    REST_MAX_US = 1000,  /* and no longer */
    BATCH_WAITS = 16,    /* so a frozen committer delays a sync only briefly */
    GATHERS_AT = 3,      /* records in a sync, on average, from which on work gathers by itself */
    GATHERS_NOT = 2,     /* ... below which it no longer does */
    LARGE_RECORDS = 256, /* in one sync: it costs little beside the work on so many */
    AVERAGED = 64        /* syncs, about */
};

void journal_wait_us(struct journal *j, uint64_t us)
{
    uint64_t until = clock_mono_us() + us;
    struct timespec ts = {
        .tv_sec = (time_t)(until / 1000000),
        .tv_nsec = (long)(until % 1000000) * 1000,
    };

    pthread_cond_timedwait(&j->wake, &j->lock, &ts);
}

/* Where syncs are for few records, all that counts is how soon this thread runs. Where they are for more, each time
 * it interrupts somebody costs more than it brings: what comes meanwhile goes with the next sync. Large syncs are
 * rare, and must overlap with the loop's work: otherwise they begin only when the loop has run out of requests. */
static void choose_class(struct journal *j, uint64_t records)
{
    uint64_t sum = j->gathered - j->gathered / AVERAGED + records;
    bool gathers = sum >= (uint64_t)AVERAGED * (j->gathers ? GATHERS_NOT : GATHERS_AT) &&
                   sum < (uint64_t)AVERAGED * (j->gathers ? LARGE_RECORDS : LARGE_RECORDS / 2);

    j->gathered = sum;
    if (gathers != j->gathers)
        cpu_prompt(!gathers);
    j->gathers = gathers;
}

/* With never, segments are left as they are. Before anything later counts as synced, so must they: what is read after a
 * power cut ends where something is missing. Those that nobody needs any more may be gone, and must not come back. */
static void sync_left(struct journal *j)
{
    bool gone = false;
    int err = 0;

    for (; err == 0 && j->left_from < j->current.sequence; j->left_from++) {
        err = journal_file_sync(j->dir, j->left_from);
        gone |= err == -ERR_NOTFOUND;
        err = err == -ERR_NOTFOUND ? 0 : err;
    }
    if (err == 0 && gone)
        err = file_sync_dir(j->dir);
    if (err != 0)
        journal_fail(j, "sync", err);
}

/* Sync all that has been written. The lock is held; released meanwhile. Only this thread changes which
 * segment is the current one. */
static void sync_current(struct journal *j)
{
    uint64_t begin = clock_mono_us(), upto = j->written_lsn, records = upto - j->synced_lsn, took;
    int err, fd = j->current.fd;

    j->stats.sync_started_us = begin;
    journal_share_begin(j);
    pthread_mutex_unlock(&j->lock);
    if (j->conf.durability == STORE_NEVER)
        sync_left(j);
    bool shared = journal_share_sync(j);

    if (!shared && (err = file_sync(fd)) != 0)
        journal_fail(j, "sync", err);
    j->last_sync_us = clock_mono_us();
    journal_share_end(j, shared);
    took = j->last_sync_us - begin;
    j->rest_us = records < REST_RECORDS || records >= LARGE_RECORDS ? 0
                 : REST_SYNCS * took < REST_MAX_US                  ? REST_SYNCS * took
                                                                    : REST_MAX_US;
    choose_class(j, records);
    pthread_mutex_lock(&j->lock);
    j->expected_lsn = j->written_lsn + records;
    j->told |= j->asked_lsn > j->synced_lsn;
    j->synced_lsn = upto;
    pthread_cond_broadcast(&j->synced);
    j->stats.syncs++;
    j->stats.shared_syncs += shared;
    j->stats.sync_started_us = 0;
    j->stats.last_sync_us = (uint32_t)took;
    if (took > j->stats.max_sync_us)
        j->stats.max_sync_us = (uint32_t)took;
}

/* A segment for records of up to `need` bytes when none is prepared: made here and now, or from the
 * reserve, or waited for. The lock is held; released while files are touched. */
static bool find_segment(struct journal *j, uint64_t need)
{
    uint64_t sequence = j->sequence + 1;
    uint64_t size = j->conf.segment_bytes < JOURNAL_HASTY ? j->conf.segment_bytes : JOURNAL_HASTY;
    struct journal_file made = {.fd = -1};
    bool use_reserve = j->have_reserve && need + JOURNAL_HEADER <= j->reserve_bytes;
    bool stopping = j->stopping;
    int err;

    if (size < need + JOURNAL_HEADER)
        size = need + JOURNAL_HEADER;
    j->preparing = true;
    pthread_mutex_unlock(&j->lock);
    err = journal_file_create(&made, j->dir, j->conf.worker, sequence, size, NULL);
    if (err == -ERR_DISKFULL && use_reserve) {
        err = journal_file_recycle(&made, j->dir, j->conf.worker, j->reserve_path, sequence,
                                   j->reserve_bytes);
        if (err == 0)
            log_warn("disk full: the journal now uses its reserve segment, for deletes only");
    } else {
        use_reserve = false;
    }
    /* If even the reserve cannot be overwritten, the batch would hold back all messages until there is room. After a
     * restart the worker refuses deletes as well, and serves reads. */
    if (err != 0 && (err != -ERR_DISKFULL || (use_reserve && !stopping)))
        journal_fail(j, "segment creation", err);
    pthread_mutex_lock(&j->lock);
    j->preparing = j->claimed = false;
    if (err != 0 || use_reserve)
        j->full = true;
    if (use_reserve)
        j->have_reserve = false;
    if (err == 0) {
        j->next = made;
        j->sequence = sequence;
        j->next.reserve = use_reserve;
    }
    return err == 0;
}

/* Is there room for the segment after the one that has just been begun? Whoever makes it may be late, and on a
 * full disk what is taken until then would fill the reserve. The lock is held; released while files are touched. */
static void claim_next(struct journal *j)
{
    int err;

    if (j->preparing || j->stopping || j->released.count > 0)
        return;
    j->preparing = true;
    pthread_mutex_unlock(&j->lock);
    err = journal_file_claim(j->dir, j->next_bytes);
    pthread_mutex_lock(&j->lock);
    j->preparing = false;
    j->claimed = err == 0;
    if (err == -ERR_DISKFULL)
        journal_note_full(j);
}

/* Go on in the next segment, with everything in the old one on disk. The lock is held; released while
 * files are touched. False if the journal is to end instead. */
static bool switch_segment(struct journal *j)
{
    uint64_t need = journal_first_record(j);
    bool is_early = journal_is_moving(j); /* an erasure must not enlarge an idle journal */
    struct journal_file old;

    j->share.needs_direct = true; /* a later checkpoint syncs only the new segment */
    /* A replay cannot tell that all of its first segment is lost, and objects depend on the pages before them. */
    if ((j->conf.durability != STORE_NEVER || j->has_pages) && j->current.fd >= 0)
        sync_current(j);
    while (j->next.fd < 0 || j->next.size < need + JOURNAL_HEADER) {
        if (j->preparing) {
            journal_wait_us(j, JOURNAL_RETRY_US);
            continue;
        }
        if (j->next.fd >= 0) { /* too small for one very large record: step over it */
            if (journal_retain(j, j->next.sequence, 0, j->next.size) != 0)
                check_panic("no memory for the list of journal segments");
            journal_file_close(&j->next);
        }
        if (find_segment(j, need))
            break;
        if (j->stopping)
            return false;
        j->starved = true;
        pthread_cond_broadcast(&j->synced);
        journal_wait_us(j, JOURNAL_RETRY_US);
    }
    j->starved = false;
    old = j->current;
    if (old.fd >= 0 && journal_retain(j, old.sequence, old.last_lsn, old.size) != 0)
        check_panic("no memory for the list of journal segments");
    j->current = j->next;
    j->next_bytes =
        is_early ? journal_first_size(&j->conf) : journal_grown_size(&j->conf, j->next_bytes);
    j->next.fd = -1;
    pthread_mutex_unlock(&j->lock);
    journal_file_close(&old);
    journal_update_manifest(j);
    pthread_mutex_lock(&j->lock);
    claim_next(j);
    pthread_mutex_unlock(&j->lock);
    j->conf.need_prepare(j->conf.arg);
    pthread_mutex_lock(&j->lock);
    return true;
}

/* When the journal falls idle, a record that says that all before it is on disk. It is not worth a
 * segment of its own. */
static void mark(struct journal *j)
{
    j->marked = true;
    if (journal_room(j) < JOURNAL_RECORD ||
        journal_batch_room(j, JOURNAL_RECORD + j->promised) != 0)
        return;
    journal_append_locked(j, JOURNAL_MARK, 0, NULL, 0);
    journal_write_batch(j);
}

/* An erasure waits for the prepared segment, so that no write waits long for it. */
static bool can_move(struct journal *j)
{
    return journal_is_moving(j) && j->current.fd >= 0 && j->next.fd >= 0 && !j->stuck &&
           !j->stopping && !j->full && journal_batch_room(j, JOURNAL_RECORD + j->promised) == 0;
}

/* Leave a segment that is not full. The next one gets a synced record at once, because it may soon be the only one. */
static bool move_early(struct journal *j)
{
    j->asked_lsn = journal_append_locked(j, JOURNAL_MARK, 0, NULL, 0);
    j->stuck = true;
    return switch_segment(j);
}

/* So long after the last sync there is to be another; 0: at once; UINT64_MAX: there is to be none. */
static uint64_t sync_after_us(const struct journal *j)
{
    /* After an orderly end the next run takes all that is there for synced. */
    if (j->stopping || j->asked_lsn > j->synced_lsn)
        return 0;
    if (j->conf.durability == STORE_NEVER)
        return UINT64_MAX;
    if (j->conf.durability == STORE_EVERYSEC)
        return EVERYSEC_US;
    return j->awaited_lsn > j->synced_lsn ? 0 : PATIENT_US;
}

static bool sync_is_due(const struct journal *j)
{
    if (journal_share_needs_checkpoint(j))
        return true;
    return j->synced_lsn < j->written_lsn && clock_mono_us() - j->last_sync_us >= sync_after_us(j);
}

/* Wait until there is a segment to go to, a sync due, or the end. The lock is held. */
static void wait_for_work(struct journal *j)
{
    while (!j->stuck && !j->stopping && !sync_is_due(j) && !can_move(j)) {
        uint64_t most_us = j->share.client.file != 0 ? COMMIT_POLL_US : UINT64_MAX;

        if (j->conf.durability != STORE_NEVER && j->synced_lsn < j->written_lsn) {
            uint64_t since_us = clock_mono_us() - j->last_sync_us, after_us = sync_after_us(j);

            j->dozing = j->conf.durability == STORE_ALWAYS;
            journal_wait_us(j, since_us < after_us ? min_u64(after_us - since_us, most_us) : 1);
        } else if (j->conf.durability == STORE_ALWAYS && !j->marked) {
            j->idle = true;
            journal_wait_us(j, IDLE_MARK_US);
            if (!j->stuck && !j->stopping && !sync_is_due(j) && j->batch.len == 0)
                mark(j);
        } else {
            j->idle = j->conf.durability != STORE_NEVER;
            if (most_us != UINT64_MAX)
                journal_wait_us(j, most_us);
            else
                pthread_cond_wait(&j->wake, &j->lock);
        }
        j->idle = j->dozing = false;
    }
}

/* Let records gather: a sync costs as much CPU for one as for a hundred. Those who have just been answered may write
 * again, as many as they were, while others wait already: there is no more to wait for than that. The lock is held. */
static void rest(struct journal *j)
{
    while (j->rest_us != 0 && j->written_lsn < j->expected_lsn && !j->stuck && !j->stopping) {
        uint64_t since_us = clock_mono_us() - j->last_sync_us;

        if (since_us >= j->rest_us)
            break;
        j->resting = true;
        journal_wait_us(j, j->rest_us - since_us);
    }
    j->resting = false;
}

/* Records also gather until the committer's next batch. A thread that wakes too late must not wait for the one after that. */
static void await_next_batch(struct journal *j)
{
    const struct commit_client *c = &j->share.client;
    uint64_t delay_us = commit_client_delay_us(c);

    for (unsigned i = 0;
         i < BATCH_WAITS && delay_us != 0 && !j->share.needs_direct && !j->stuck && !j->stopping;
         i++) {
        uint64_t post_us = c->area->post_us;

        journal_wait_us(j, delay_us);
        delay_us = clock_mono_us() < post_us ? commit_client_delay_us(c) : 0;
    }
}

void *journal_main(void *arg)
{
    struct journal *j = arg;
    bool go_on = true;

    pthread_setname_np(pthread_self(), "journal");
    cpu_prompt(true);
    pthread_mutex_lock(&j->lock);
    while (go_on) {
        bool unstuck = false;

        wait_for_work(j);
        rest(j);
        await_next_batch(j);
        if (can_move(j) && !(unstuck = move_early(j)))
            goto out;
        if (j->stopping)
            go_on = false;
        while ((j->stuck || !go_on) && !journal_write_batch(j)) {
            if (!switch_segment(j))
                goto out;
            unstuck = true;
        }
        if (sync_is_due(j))
            sync_current(j);
        if (journal_advance(j) || unstuck || j->told) {
            j->told = false;
            pthread_mutex_unlock(&j->lock);
            j->conf.progress(j->conf.arg);
            pthread_mutex_lock(&j->lock);
        }
    }
out:
    pthread_mutex_unlock(&j->lock);
    return NULL;
}

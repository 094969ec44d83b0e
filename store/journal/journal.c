/* The journal of one worker: the batch in memory and what the loop does with it. It knows nothing of
 * vnodes or LMDB. */
#include "store/journal/journal_impl.h"

#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "store/fs/file.h"
#include "store/store.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    BATCH_FIRST = 1 << 20,  /* bytes of the batch buffer at first */
    BATCH_LIMIT = 32 << 20, /* a batch grows no further unless one record alone is larger */
};

_Noreturn void journal_fail(const struct journal *j, const char *what, int err)
{
    /* Only an open() fails so. The kernel has dropped nothing, so this exit is as harmless as kill -9. */
    if (err == -ERR_NOFILES)
        check_panic("journal %s failed: %s (%s); raise the open file limit", what, err_text(err),
                    j->dir);
    journal_guard_trip(&j->guard);
    check_panic("journal %s failed: %s (%s); check the disk", what, err_text(err), j->dir);
}

int64_t journal_room(const struct journal *j)
{
    return (int64_t)j->current.size - (int64_t)j->current.offset - (int64_t)j->batch.len;
}

bool journal_has_next(const struct journal *j)
{
    return j->next.fd >= 0 &&
           (!j->stuck || journal_first_record(j) + JOURNAL_HEADER <= j->next.size);
}

int journal_batch_room(struct journal *j, size_t need)
{
    struct batch *b = &j->batch;
    size_t wanted = b->capacity == 0 ? BATCH_FIRST : b->capacity;
    uint8_t *data;

    need += FILE_PAGE; /* see fill_page() */
    if (b->len + need <= b->capacity)
        return 0;
    while (wanted < b->len + need)
        wanted *= 2;
    data = realloc(b->data, wanted);
    if (data == NULL)
        return -ERR_NOMEM;
    b->data = data;
    b->capacity = wanted;
    return 0;
}

/* Bytes that may still be appended on a full disk. */
static int64_t last_room(const struct journal *j, enum journal_use use)
{
    int64_t room = journal_room(j);

    if (use == JOURNAL_WRITES || use == JOURNAL_HINTS)
        return j->current.reserve ? 0 : room;
    if (j->have_reserve)
        return room + (int64_t)j->reserve_bytes / 4 * (use == JOURNAL_FREES ? 3 : 2);
    return j->current.reserve && use != JOURNAL_FREES ? room - (int64_t)j->current.size / 4 : room;
}

/* Will the batch go on in the reserve? There may be more room for deletes then. */
static bool reserve_is_next(const struct journal *j)
{
    return j->have_reserve && j->batch.len > 0 &&
           journal_first_record(j) + JOURNAL_HEADER <= j->reserve_bytes;
}

/* Would a write go beyond the segments whose blocks are taken already? Where that turns out to be the end of the disk,
 * the batch would go on in the reserve, and there would be no room for deletes. Its first record has to be tried. */
static bool is_hasty(const struct journal *j, size_t need)
{
    int64_t sure = journal_room(j);

    if (sure >= (int64_t)need || j->batch.len == 0)
        return false;
    /* Replicas must not refuse the first burst. The store has checked the disk for journal_wants(). */
    if (j->current.fd >= 0 && j->current.sequence == j->dormant_sequence)
        return false;
    if (j->next.fd >= 0)
        sure += (int64_t)j->next.size - JOURNAL_HEADER;
    else if (j->claimed) /* a released segment is of no use until the flush thread recycles it */
        sure += (int64_t)j->next_bytes - JOURNAL_HEADER;
    /* The end of a segment stays empty before a record that it does not take. */
    sure -= (int64_t)(j->batch.longest > need ? j->batch.longest : need);
    return sure < (int64_t)need;
}

int journal_check(struct journal *j, size_t payload, enum journal_use use)
{
    size_t need = journal_padded(JOURNAL_RECORD + payload);
    int err = 0;

    pthread_mutex_lock(&j->lock);
    if (use != JOURNAL_HINTS && j->batch.len > 0 && j->batch.len + need > BATCH_LIMIT) {
        err = -ERR_BUSY;
    } else if (j->full && !journal_has_next(j)) {
        if (last_room(j, use) < (int64_t)need)
            err = use == JOURNAL_DELETES && reserve_is_next(j) ? -ERR_BUSY : -ERR_DISKFULL;
    } else if (use == JOURNAL_WRITES && is_hasty(j, need)) {
        err = -ERR_BUSY;
    }
    if (err == 0)
        err = journal_batch_room(j, need);
    j->promised = err == 0 ? need : 0;
    pthread_mutex_unlock(&j->lock);
    return err;
}

uint32_t journal_hint_overdraft(const struct journal *j, size_t payload)
{
    size_t record_bytes = journal_padded(JOURNAL_RECORD + payload);

    return (uint32_t)(journal_reserve_size(&j->conf) / 4 / record_bytes);
}

uint64_t journal_append_locked(struct journal *j, enum journal_type type, uint32_t partition,
                               const struct slice *parts, int count)
{
    uint8_t *at = j->batch.data + j->batch.len;
    size_t len = JOURNAL_RECORD, padded;
    struct journal_record header = {
        .partition = (uint16_t)partition,
        .type = (uint8_t)type,
        .lsn = j->next_lsn,
    };

    for (int i = 0; i < count; i++) {
        ASSERT(j->batch.len + len + parts[i].len <= j->batch.capacity);
        if (parts[i].len > 0)
            memcpy(at + len, parts[i].data, parts[i].len);
        len += parts[i].len;
    }
    header.len = (uint32_t)len;
    memcpy(at, &header, sizeof header);
    padded = journal_padded(len);
    ASSERT(j->batch.len + padded <= j->batch.capacity);
    memset(at + len, 0, padded - len);
    if (j->batch.len == 0 || padded > j->batch.longest)
        j->batch.longest = padded;
    j->batch.len += padded;
    atomic_store_explicit(&j->backlog, j->batch.len, memory_order_relaxed);
    j->marked = type == JOURNAL_MARK;
    return j->next_lsn++;
}

uint64_t journal_append(struct journal *j, enum journal_type type, uint32_t partition,
                        struct slice a, struct slice b, struct slice c)
{
    struct slice parts[3] = {a, b, c};
    uint64_t lsn;

    ASSERT(partition <= UINT16_MAX);
    if (type != JOURNAL_DROP)
        journal_activate(j);
    pthread_mutex_lock(&j->lock);
    lsn = journal_append_locked(j, type, partition, parts, 3);
    if (!j->patient && type != JOURNAL_HINT_REMOVE && type != JOURNAL_PAGE_REMOVE)
        j->awaited_lsn = lsn;
    j->promised = 0;
    pthread_mutex_unlock(&j->lock);
    return lsn;
}

void journal_allow_pages(struct journal *j)
{
    if (j->has_pages)
        return;
    pthread_mutex_lock(&j->lock);
    j->has_pages = true;
    pthread_mutex_unlock(&j->lock);
}

uint64_t journal_backlog(const struct journal *j)
{
    return atomic_load_explicit(&j->backlog, memory_order_relaxed);
}

/* Complete the header of the record at `at`; returns its padded length. */
static size_t seal_record(const struct journal *j, uint8_t *at)
{
    struct journal_record header;
    uint64_t unsynced;

    memcpy(&header, at, sizeof header);
    unsynced = header.lsn - j->synced_lsn;
    header.unsynced = unsynced > UINT32_MAX ? UINT32_MAX : (uint32_t)unsynced;
    memcpy(at, &header, sizeof header);
    header.checksum = journal_record_checksum(at, header.len, j->current.nonce);
    memcpy(at, &header, sizeof header);
    return journal_padded(header.len);
}

size_t journal_first_record(const struct journal *j)
{
    struct journal_record header;

    ASSERT(j->batch.len >= sizeof header);
    memcpy(&header, j->batch.data, sizeof header);
    return journal_padded(header.len);
}

/* Seal the records of the batch that the current segment takes; how many bytes they are. */
static size_t seal_run(const struct journal *j, uint64_t *last_lsn)
{
    size_t run = 0, room = j->current.fd < 0 ? 0 : j->current.size - j->current.offset;
    struct journal_record header;

    while (run < j->batch.len) {
        memcpy(&header, j->batch.data + run, sizeof header);
        if (run + journal_padded(header.len) > room)
            break;
        run += seal_record(j, j->batch.data + run);
        *last_lsn = header.lsn;
    }
    return run;
}

/* Zeros behind the batch, to the end of the page that it ends in; how many. A page that is written in part
 * is first read if it is not in the page cache, and the loop would wait for the disk. */
static size_t fill_page(const struct journal *j, size_t run)
{
    uint64_t end = j->current.offset + run,
             page_end = (end + FILE_PAGE - 1) / FILE_PAGE * FILE_PAGE;

    if (run < j->batch.len || page_end > j->current.size)
        return 0;
    memset(j->batch.data + run, 0, page_end - end);
    return page_end - end;
}

static int update_header(struct journal *j)
{
    if (j->current.offset == JOURNAL_HEADER)
        j->current.first_lsn = j->written_lsn + 1;
    j->current.has_pages = j->has_pages;
    j->share.needs_direct = true; /* only records are copied */
    return journal_file_stamp(&j->current, j->conf.worker, j->current.first_lsn);
}

bool journal_write_batch(struct journal *j)
{
    struct batch *b = &j->batch;
    uint64_t last_lsn = 0;
    size_t run = seal_run(j, &last_lsn);
    int err = 0;

    if (run > 0 && (j->current.offset == JOURNAL_HEADER || j->current.has_pages != j->has_pages))
        err = update_header(j);
    if (run > 0 && err == 0)
        err = file_write_at(j->current.fd, b->data, run + fill_page(j, run), j->current.offset);
    if (err != 0)
        journal_fail(j, "write", err);
    if (run > 0) {
        journal_share_note_write(j, slice_of(b->data, run));
        j->current.offset += run;
        j->current.last_lsn = last_lsn;
        j->stats.written_bytes += run;
        j->stats.records += last_lsn - j->written_lsn;
        j->written_lsn = last_lsn;
        b->len -= run;
        memmove(b->data, b->data + run, b->len);
        atomic_store_explicit(&j->backlog, b->len, memory_order_relaxed);
    }
    j->stuck = b->len > 0;
    return !j->stuck;
}

bool journal_advance(struct journal *j)
{
    uint64_t upto = j->conf.durability == STORE_ALWAYS ? j->synced_lsn : j->written_lsn;

    if (upto <= atomic_load_explicit(&j->durable, memory_order_relaxed))
        return false;
    atomic_store_explicit(&j->durable, upto, memory_order_seq_cst);
    return true;
}

bool journal_kick(struct journal *j)
{
    bool all, wake = false;

    pthread_mutex_lock(&j->lock);
    all = j->batch.len == 0;
    if (!all && !j->stuck) {
        all = journal_write_batch(j);
        journal_advance(j);
        wake = j->idle || j->stuck || (j->dozing && j->awaited_lsn > j->synced_lsn) ||
               (j->resting && j->written_lsn >= j->expected_lsn);
        if (wake)
            j->idle = j->dozing = j->resting = false;
    }
    pthread_mutex_unlock(&j->lock);
    if (wake)
        pthread_cond_signal(&j->wake);
    return all;
}

void journal_set_patient(struct journal *j, bool patient)
{
    j->patient = patient;
}

uint64_t journal_durable(const struct journal *j)
{
    return atomic_load_explicit(&j->durable, memory_order_acquire);
}

uint64_t journal_next_lsn(const struct journal *j)
{
    struct journal *mutable = (struct journal *)(uintptr_t)j;
    uint64_t lsn;

    pthread_mutex_lock(&mutable->lock);
    lsn = j->next_lsn;
    pthread_mutex_unlock(&mutable->lock);
    return lsn;
}

uint64_t journal_synced(const struct journal *j)
{
    struct journal *mutable = (struct journal *)(uintptr_t)j;
    uint64_t lsn;

    pthread_mutex_lock(&mutable->lock);
    lsn = j->synced_lsn;
    pthread_mutex_unlock(&mutable->lock);
    return lsn;
}

uint64_t journal_sync(struct journal *j, uint64_t lsn)
{
    uint64_t synced;
    bool wake;

    pthread_mutex_lock(&j->lock);
    synced = j->synced_lsn;
    /* With always it is under way. */
    wake = lsn > synced && lsn > j->asked_lsn && j->conf.durability != STORE_ALWAYS;
    if (wake)
        j->asked_lsn = lsn;
    pthread_mutex_unlock(&j->lock);
    if (wake)
        pthread_cond_signal(&j->wake);
    return synced;
}

int journal_await_sync(struct journal *j, uint64_t lsn)
{
    pthread_mutex_lock(&j->lock);
    while (j->synced_lsn < lsn && !j->starved)
        pthread_cond_wait(&j->synced, &j->lock);
    int err = j->synced_lsn < lsn ? -ERR_DISKFULL : 0;

    pthread_mutex_unlock(&j->lock);
    return err;
}

void journal_stats(const struct journal *j, struct journal_stats *out)
{
    struct journal *mutable = (struct journal *)(uintptr_t)j;

    pthread_mutex_lock(&mutable->lock);
    *out = j->stats;
    out->full = j->full;
    out->segments = j->retained.count + 1;
    out->bytes = j->current.offset + journal_retained(j);
    pthread_mutex_unlock(&mutable->lock);
}

/* On a full disk. The last run may have died with the reserve in use; deletes get what its segments had not
 * used. */
static void find_reserve(struct journal *j)
{
    uint64_t there = file_size(j->reserve_path); /* of a run that began like this one */

    if (there >= JOURNAL_RESERVE_LEAST && there < j->reserve_bytes) {
        j->reserve_bytes = there;
        j->have_reserve = true;
    }
    while (!j->have_reserve && j->reserve_bytes >= JOURNAL_RESERVE_LEAST) {
        j->have_reserve =
            journal_file_reserve(j->dir, j->reserve_path, j->reserve_bytes, NULL) == 0;
        if (!j->have_reserve)
            j->reserve_bytes /= 2;
    }
}

/* The first segment to write to: a new one, or on a full disk none for now. */
static int first_segment(struct journal *j)
{
    const struct journal_conf *conf = &j->conf;
    uint64_t size = journal_first_size(conf);

    j->next_bytes = size;
    j->dormant = conf->may_be_unused && !j->have_reserve &&
                 file_disk_space(j->dir).free_bytes >= JOURNAL_DORMANT_FREE;
    if (j->dormant && size > JOURNAL_DORMANT)
        size = JOURNAL_DORMANT;
    int err =
        journal_file_create(&j->current, j->dir, conf->worker, conf->next_sequence, size, NULL);

    if (j->dormant && err == 0) {
        j->dormant_sequence = conf->next_sequence;
        unlink(j->reserve_path); /* one of another size */
    }
    j->sequence = err == 0 ? conf->next_sequence : conf->next_sequence - 1;
    if (err != -ERR_DISKFULL)
        return err;
    log_error("disk full: refusing writes until space is free");
    j->full = true;
    j->current = (struct journal_file){.fd = -1};
    find_reserve(j);
    if (j->have_reserve && !journal_file_is_writable(j->reserve_path))
        j->have_reserve = false;
    return 0;
}

int journal_open(struct journal **out, const struct journal_conf *conf)
{
    struct journal *j = calloc(1, sizeof *j);
    pthread_condattr_t attr;
    int err;

    if (j == NULL)
        return -ERR_NOMEM;
    j->conf = *conf;
    j->share.client = conf->commit;
    file_path(j->dir, "%s", conf->dir);
    journal_guard_init(&j->guard, conf->dir, conf->runtime_dir, conf->worker);
    file_path(j->reserve_path, "%s/reserve.wal", conf->dir);
    j->reserve_bytes = journal_reserve_size(conf);
    j->next_lsn = conf->next_lsn;
    j->left_from = conf->next_sequence;
    j->written_lsn = j->synced_lsn = conf->next_lsn - 1;
    atomic_store(&j->durable, j->written_lsn);
    j->next.fd = -1;
    j->have_reserve = file_size(j->reserve_path) == j->reserve_bytes;
    j->marked = true; /* nothing to mark yet */
    pthread_mutex_init(&j->lock, NULL);
    pthread_mutex_init(&j->manifest.lock, NULL);
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&j->wake, &attr);
    pthread_cond_init(&j->synced, NULL);
    pthread_condattr_destroy(&attr);
    err = journal_batch_room(j, JOURNAL_RECORD);
    if (err == 0)
        err = first_segment(j);
    if (err == 0 && pthread_create(&j->thread, NULL, journal_main, j) != 0) {
        journal_file_close(&j->current);
        err = -ERR_NOMEM;
    }
    if (err != 0) {
        free(j->batch.data);
        free(j);
        return err;
    }
    *out = j;
    return 0;
}

/* The segment with the CLEAN record is to be the last one. */
static void drop_next(struct journal *j)
{
    char path[FILE_PATH];

    if (j->next.fd < 0)
        return;
    journal_file_path(path, j->dir, j->next.sequence);
    journal_file_close(&j->next);
    unlink(path);
    file_sync_dir(j->dir);
}

void journal_close(struct journal *j, bool clean)
{
    pthread_mutex_lock(&j->lock);
    if (clean && journal_batch_room(j, JOURNAL_RECORD + j->promised) == 0)
        journal_append_locked(j, JOURNAL_CLEAN, 0, NULL, 0);
    j->stopping = true;
    pthread_mutex_unlock(&j->lock);
    pthread_cond_signal(&j->wake);
    pthread_join(j->thread, NULL);
    journal_file_close(&j->current);
    drop_next(j);
    journal_file_unclaim(j->dir);
    pthread_mutex_destroy(&j->lock);
    pthread_mutex_destroy(&j->manifest.lock);
    pthread_cond_destroy(&j->wake);
    pthread_cond_destroy(&j->synced);
    free(j->batch.data);
    buf_free(&j->share.written);
    free(j->retained.items);
    free(j->released.items);
    free(j);
}

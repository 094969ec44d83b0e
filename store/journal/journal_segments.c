/* Segments of the journal: the next one, old ones, the reserve. Runs in the flush thread (preparing) and
 * in the loop (releasing). */
#include "store/journal/journal_impl.h"

#include "base/buf.h"
#include "base/check.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { SPARE_SEGMENTS = 2 /* released segments kept to be recycled */ };

static int list_push(struct retired_list *list, struct retired item)
{
    if (list->count == list->capacity && !ARRAY_GROW(list->items, list->capacity, 16))
        return -ERR_NOMEM;
    list->items[list->count++] = item;
    return 0;
}

void journal_note_full(struct journal *j)
{
    if (!j->full)
        log_error("disk full: refusing writes until space is free");
    j->full = true;
}

int journal_retain(struct journal *j, uint64_t sequence, uint64_t last_lsn, uint64_t bytes)
{
    int err = list_push(&j->retained, (struct retired){sequence, last_lsn, bytes});

    if (err == 0)
        atomic_fetch_add(&j->retained_bytes, bytes);
    return err;
}

static struct retired list_take(struct retired_list *list, uint32_t at)
{
    struct retired item = list->items[at];

    memmove(list->items + at, list->items + at + 1, (--list->count - at) * sizeof item);
    return item;
}

static void add_to_manifest(struct journal_manifest *m, uint64_t sequence)
{
    m->first = m->count++ == 0 ? sequence : min_u64(m->first, sequence);
    m->last = max_u64(m->last, sequence);
}

void journal_update_manifest(struct journal *j)
{
    struct journal_manifest wanted = {.exists = true};

    if (!j->manifest.enabled)
        return;
    pthread_mutex_lock(&j->manifest.lock);
    pthread_mutex_lock(&j->lock);
    for (uint32_t i = 0; i < j->retained.count; i++)
        add_to_manifest(&wanted, j->retained.items[i].sequence);
    if (j->current.fd >= 0)
        add_to_manifest(&wanted, j->current.sequence);
    pthread_mutex_unlock(&j->lock);
    const struct journal_manifest before = j->manifest.stored, *after = &j->manifest.stored;
    int err = journal_manifest_replace(j->dir, &j->manifest.stored, wanted);

    if (before.first != after->first || before.last != after->last || before.count != after->count)
        j->manifest.is_unsynced = true;
    pthread_mutex_unlock(&j->manifest.lock);
    if (err != 0)
        journal_fail(j, "manifest update", err);
}

/* Call it before a released segment goes. Otherwise a power cut could leave a manifest that needs the segment. */
static void sync_manifest(struct journal *j)
{
    journal_update_manifest(j);
    int err = atomic_exchange(&j->manifest.is_unsynced, false) ? file_sync_dir(j->dir) : 0;

    if (err == -ERR_DISKFULL)
        j->manifest.is_unsynced = true;
    else if (err != 0)
        journal_fail(j, "manifest sync", err);
}

void journal_adopt_manifest(struct journal *j, struct journal_manifest found)
{
    j->manifest.stored = found;
    j->manifest.enabled = found.exists;
    sync_manifest(j);
}

void journal_allow_manifest(struct journal *j)
{
    if (!atomic_exchange(&j->manifest.enabled, true))
        j->conf.need_prepare(j->conf.arg);
}

static bool has_too_many_spares(const struct journal *j)
{
    return j->spares != JOURNAL_SPARES_ALL &&
           j->released.count > (j->spares == JOURNAL_SPARES_FEW ? SPARE_SEGMENTS : 0);
}

static bool is_recyclable(const struct journal *j, const struct retired *segment)
{
    return segment->bytes == j->conf.segment_bytes && segment->sequence > j->erasure.through;
}

/* Remove what is too much to keep for recycling, oldest first and each durably: a missing segment
 * between older and newer ones would be taken for damage. */
static void remove_released(struct journal *j, const struct journal_leisure *leisure)
{
    pthread_mutex_lock(&j->lock);
    while (j->released.count > 0 &&
           (has_too_many_spares(j) || j->full || !is_recyclable(j, &j->released.items[0]))) {
        struct retired old = list_take(&j->released, 0);

        pthread_mutex_unlock(&j->lock);
        sync_manifest(j);
        journal_file_remove(j->dir, old.sequence, leisure);
        j->erased = old.last_lsn;
        pthread_mutex_lock(&j->lock);
    }
    pthread_mutex_unlock(&j->lock);
}

uint64_t journal_first_size(const struct journal_conf *conf)
{
    uint64_t size = JOURNAL_FIRST;

    while (size > JOURNAL_SHARE_MIN && size * conf->workers > JOURNAL_NODE)
        size /= 2;
    return min_u64(size, conf->segment_bytes);
}

uint64_t journal_grown_size(const struct journal_conf *conf, uint64_t bytes)
{
    return min_u64(2 * bytes, conf->segment_bytes);
}

uint64_t journal_reserve_size(const struct journal_conf *conf)
{
    uint64_t size =
        min_u64(min_u64(conf->segment_bytes / 4, JOURNAL_RESERVE_MAX), journal_first_size(conf));

    return size < JOURNAL_RESERVE_MIN ? JOURNAL_RESERVE_MIN : size;
}

/* On a full disk the first segment that becomes free is the reserve, if that has been used: deletes come
 * before other writes. */
static void renew_reserve(struct journal *j)
{
    uint64_t size = journal_reserve_size(&j->conf);
    struct retired old = {0};
    char path[FILE_PATH];

    pthread_mutex_lock(&j->lock);
    if (j->full && !j->have_reserve && j->released.count > 0 && j->released.items[0].bytes >= size)
        old = list_take(&j->released, 0);
    pthread_mutex_unlock(&j->lock);
    if (old.bytes == 0)
        return;
    sync_manifest(j);
    journal_file_path(path, j->dir, old.sequence);
    /* Cut short under its old name it would count as damaged. */
    int err = rename(path, j->reserve_path) == 0 ? file_sync_dir(j->dir) : err_from_errno(errno);

    if (err == 0 && truncate(j->reserve_path, (off_t)size) != 0)
        err = err_from_errno(errno);
    if (err == -ERR_DISKFULL) {
        journal_file_remove(j->dir, old.sequence, NULL);
        return;
    }
    if (err != 0)
        journal_fail(j, "reserve creation", err);
    pthread_mutex_lock(&j->lock);
    j->reserve_bytes = size;
    j->have_reserve = true;
    j->erasure.has_old_reserve |= old.sequence <= j->erasure.through;
    pthread_mutex_unlock(&j->lock);
}

struct preparing {
    struct journal *journal;
    const struct journal_leisure *caller;
};

static bool is_hurried(void *arg)
{
    const struct preparing *p = arg;
    struct journal *j = p->journal;

    pthread_mutex_lock(&j->lock);
    bool soon = j->current.offset >= j->current.size / 2;
    pthread_mutex_unlock(&j->lock);
    return soon || p->caller == NULL || p->caller->is_over(p->caller->arg);
}

void journal_activate(struct journal *j)
{
    if (!j->dormant)
        return;
    pthread_mutex_lock(&j->lock);
    j->dormant = false;
    pthread_mutex_unlock(&j->lock);
    j->conf.need_prepare(j->conf.arg);
}

/* Only a new segment shows that a full disk has room again. */
static bool needs_spares(const struct journal *j)
{
    return !j->dormant || j->full;
}

void journal_begin_erasure(struct journal *j)
{
    pthread_mutex_lock(&j->lock);
    j->erasure.is_running = true;
    j->erasure.has_old_reserve = j->have_reserve;
    /* The next segment may be a recycled one. A dormant journal has written nothing in this run. */
    j->erasure.through = j->dormant ? j->dormant_sequence - 1 : j->sequence + j->preparing;
    pthread_cond_signal(&j->wake);
    pthread_mutex_unlock(&j->lock);
    j->conf.need_prepare(j->conf.arg);
}

enum journal_erasure journal_erasure(struct journal *j)
{
    pthread_mutex_lock(&j->lock);
    enum journal_erasure stage = journal_is_moving(j)    ? JOURNAL_ERASURE_MOVING
                                 : j->erasure.is_running ? JOURNAL_ERASURE_DELETING
                                                         : JOURNAL_ERASURE_NONE;
    pthread_mutex_unlock(&j->lock);
    return stage;
}

static bool has_old_segment(const struct journal *j, const struct retired_list *list)
{
    for (uint32_t i = 0; i < list->count; i++)
        if (list->items[i].sequence <= j->erasure.through)
            return true;
    return false;
}

/* Only the thread that deletes the segments knows that they are gone. */
static void check_erasure(struct journal *j)
{
    pthread_mutex_lock(&j->lock);
    j->erasure.is_running = j->erasure.is_running &&
                            (journal_is_moving(j) || j->erasure.has_old_reserve ||
                             has_old_segment(j, &j->retained) || has_old_segment(j, &j->released));
    pthread_mutex_unlock(&j->lock);
}

int journal_prepare(struct journal *j, const struct journal_leisure *caller)
{
    struct preparing preparing = {.journal = j, .caller = caller};
    struct journal_leisure leisure = {.is_over = is_hurried, .arg = &preparing};
    struct journal_file made = {.fd = -1};
    struct retired old = {0};
    bool recycle = false, reserve, next;
    uint64_t sequence, bytes;
    char path[FILE_PATH];
    int err = 0;

    renew_reserve(j);
    pthread_mutex_lock(&j->lock);
    if (j->erasure.has_old_reserve && !j->full) /* it is filled with zeros again */
        j->have_reserve = j->erasure.has_old_reserve = false;
    next = needs_spares(j) && j->next.fd < 0 && !j->preparing;
    reserve = needs_spares(j) && !j->have_reserve;
    if (reserve) /* one that was made on a full disk may have been smaller */
        j->reserve_bytes = journal_reserve_size(&j->conf);
    sequence = j->sequence + 1;
    bytes = j->next_bytes;
    if (next)
        j->preparing = true;
    if (next && j->released.count > 0 && is_recyclable(j, &j->released.items[0])) {
        old = list_take(&j->released, 0);
        recycle = true;
    }
    pthread_mutex_unlock(&j->lock);

    sync_manifest(j);
    if (recycle) {
        journal_file_path(path, j->dir, old.sequence);
        err = journal_file_recycle(&made, j->dir, j->conf.worker, path, sequence,
                                   j->conf.segment_bytes);
        /* If it stayed while newer segments go, a replay would put its records over newer data. */
        if (err == -ERR_DISKFULL)
            journal_file_remove(j->dir, old.sequence, NULL);
        j->erased = old.last_lsn;
    } else if (next) {
        err = journal_file_create(&made, j->dir, j->conf.worker, sequence, bytes, &leisure);
    }
    if (err != 0 && err != -ERR_DISKFULL)
        journal_fail(j, "segment creation", err);
    pthread_mutex_lock(&j->lock);
    if (next) {
        j->preparing = j->claimed = false;
        if (err == 0) {
            j->next = made;
            j->sequence = sequence;
            if (j->full && journal_has_next(j)) {
                log_notice("disk space is available again: accepting writes");
                j->full = false;
            }
        } else {
            journal_note_full(j);
        }
        pthread_cond_signal(&j->wake);
    }
    pthread_mutex_unlock(&j->lock);
    remove_released(j, err == 0 ? &leisure : NULL);
    if (reserve) { /* also where a whole segment finds no room: deletes go on */
        int rc = journal_file_reserve(j->dir, j->reserve_path, j->reserve_bytes, &leisure);

        pthread_mutex_lock(&j->lock);
        j->have_reserve = rc == 0;
        pthread_mutex_unlock(&j->lock);
        err = err == 0 ? rc : err;
    }
    check_erasure(j);
    return err;
}

void journal_release(struct journal *j, uint64_t needed, enum journal_spares spares)
{
    bool any;

    pthread_mutex_lock(&j->lock);
    any = spares != j->spares && j->released.count > 0;
    j->spares = spares;
    while (j->retained.count > 0 && j->retained.items[0].last_lsn < needed) {
        if (list_push(&j->released, j->retained.items[0]) != 0)
            break;
        atomic_fetch_sub(&j->retained_bytes, j->retained.items[0].bytes);
        list_take(&j->retained, 0);
        any = true;
    }
    pthread_mutex_unlock(&j->lock);
    if (any)
        j->conf.need_prepare(j->conf.arg);
}

uint64_t journal_erased(const struct journal *j)
{
    return j->erased;
}

bool journal_is_held(const struct journal *j, uint64_t lsn)
{
    struct journal *mutable = (struct journal *)(uintptr_t)j;
    bool held;

    pthread_mutex_lock(&mutable->lock);
    held =
        j->full && j->next.fd < 0 && j->retained.count > 0 && lsn <= j->retained.items[0].last_lsn;
    pthread_mutex_unlock(&mutable->lock);
    return held;
}

int journal_adopt(struct journal *j, uint64_t sequence, uint64_t last_lsn, uint64_t bytes)
{
    int err;

    pthread_mutex_lock(&j->lock);
    err = journal_retain(j, sequence, last_lsn, bytes);
    pthread_mutex_unlock(&j->lock);
    return err;
}

uint64_t journal_wants(const struct journal *j)
{
    struct journal *mutable = (struct journal *)(uintptr_t)j;
    uint64_t bytes = 0, left;
    bool soon;

    pthread_mutex_lock(&mutable->lock);
    left = j->current.fd < 0 ? 0 : j->current.size - j->current.offset;
    /* When the one at work is full, the next one begins, and the blocks of one more are taken. */
    soon = j->next.fd < 0 ? !j->claimed : left < j->conf.segment_bytes / 4;
    if (soon && j->released.count == 0)
        bytes += j->dormant ? j->next_bytes : journal_grown_size(&j->conf, j->next_bytes);
    if (!j->have_reserve)
        bytes += j->reserve_bytes;
    pthread_mutex_unlock(&mutable->lock);
    return bytes;
}

uint64_t journal_retained(const struct journal *j)
{
    return atomic_load_explicit(&j->retained_bytes, memory_order_relaxed);
}

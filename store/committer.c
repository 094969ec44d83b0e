/* Creates commit logs and writes their batches. See committer.h.
 *
 *   no file --syncs overlap--> open --idle, full, an error, or a worker seals it--> sealed --no members--> deleted
 *
 * The workers' segments have every write, so giving up a file loses nothing. */
#include "store/committer.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/cpu.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/space/space.h"
#include "store/commit/commit_client.h"
#include "store/commit_cleanup.h"

#include <pthread.h>
#include <semaphore.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    HEADER_US = 1000000, /* until the header gets a sync of its own */
    MEASURE_US = 1000000,
    GATHER_SHARE = 4, /* of the time of a sync */
    GATHER_MIN_US = 200,
    TIMEOUT_SYNCS = 3,
    SLOW_SYNC_US = 3000000,
    CLEANUP_MAX_US = 10000000
};

static_assert((int)COMMIT_BUFFER_MAX <= (int)COMMIT_BATCH_MAX, "a batch takes any request");

struct committer {
    struct committer_conf conf;
    uint32_t slots;
    pthread_t writer, cleaner;
    _Atomic bool stopping;
    _Atomic uint64_t writing; /* the ID of the file, from before its creation */
    sem_t cleanup;

    /* The rest belongs to the writer. The ring may be overwritten only before the start that is on disk. */
    struct commit_file file;
    uint64_t end, written_start, synced_start;
    uint64_t used_us, header_due_us, measure_due_us, retry_us;
    uint64_t cycle_us; /* of the last sync and its pause; 0 without a pause */
    uint32_t overlaps;
    uint32_t next_slot; /* the first that the last batch had no room for */
    struct {
        uint32_t slots[COMMIT_SLOTS], count;
        size_t bytes;
        uint8_t records[COMMIT_BATCH_MAX];
    } batch;
};

/* The rest of a filling disk is for the logs and flushes that can make room. */
static bool has_ample_space(const struct committer *c)
{
    struct file_space disk = file_disk_space(c->conf.data_dir);
    uint64_t growth = c->file.capacity - c->file.filled;

    return disk.free_bytes >= growth &&
           !space_is_filling(SPACE_OPEN, disk.free_bytes - growth, space_margin_bytes(disk.bytes));
}

static void report_failure(struct committer *c, int err)
{
    log_warn("cannot write a commit log in %s/groups: %s; the workers sync their own logs for now",
             c->conf.data_dir, err_text(err));
    c->retry_us = clock_mono_us() + c->conf.idle_us;
}

/* A slow disk is no stall: direct syncs would only make it slower. */
static void set_timeout(const struct committer *c, uint64_t sync_us)
{
    c->conf.area->timeout_us = c->conf.timeout_us + TIMEOUT_SYNCS * min_u64(sync_us, SLOW_SYNC_US);
}

static void open_file(struct committer *c, uint64_t now_us)
{
    struct commit_area *a = c->conf.area;
    char folder[FILE_PATH];

    c->file = (struct commit_file){.id = rand_id() >> 8 | 1, .capacity = c->conf.capacity};
    c->overlaps = 0;
    if (now_us < c->retry_us || !has_ample_space(c))
        return;
    c->writing = c->file.id;
    file_path(folder, "%s/groups", c->conf.data_dir);
    int err = file_make_dir(folder);

    if (err != 0 || (err = commit_file_create(&c->file, folder)) != 0) {
        report_failure(c, err);
        c->writing = 0;
        return;
    }
    c->used_us = clock_mono_us();
    c->header_due_us = UINT64_MAX;
    a->end = c->end = c->written_start = c->synced_start = 0;
    set_timeout(c, (c->used_us - now_us) / 2);
    a->capacity = c->file.capacity;
    a->open_file = c->file.id;
}

static void close_file(struct committer *c)
{
    c->conf.area->overlaps = 0;
    commit_area_seal(c->conf.area, c->file.id);
    if (c->header_due_us != UINT64_MAX)
        file_sync(c->file.fd);
    close(c->file.fd);
    c->writing = 0;
    sem_post(&c->cleanup);
}

/* The oldest position that a member needs. A new pin may be older than the last start, but its copies are not. */
static uint64_t needed_start(const struct committer *c)
{
    uint64_t start = c->end;

    for (uint32_t i = 0; i < c->slots; i++)
        if (c->conf.area->slots[i].file == c->file.id)
            start = min_u64(start, c->conf.area->slots[i].pin);
    return max_u64(start, c->written_start);
}

/* Copy the requests into the batch. Returns false if one has found no room. */
static bool collect(struct committer *c)
{
    const struct commit_area *a = c->conf.area;
    size_t buffer_bytes = commit_area_buffer_bytes(c->conf.workers);
    uint64_t room = min_u64(c->synced_start + c->file.capacity - c->end, COMMIT_BATCH_MAX);

    c->batch.bytes = c->batch.count = 0;
    for (uint32_t n = 0; n < c->slots; n++, c->next_slot = (c->next_slot + 1) % c->slots) {
        const struct commit_slot *slot = &a->slots[c->next_slot];

        if (slot->request != c->file.id)
            continue;
        size_t bytes = min_u64(slot->bytes, buffer_bytes);

        if (c->batch.bytes + bytes > room)
            return false;
        memcpy(c->batch.records + c->batch.bytes, a->buffers + c->next_slot * buffer_bytes, bytes);
        c->batch.bytes += bytes;
        c->batch.slots[c->batch.count++] = c->next_slot;
    }
    return true;
}

static void acknowledge(struct committer *c, uint64_t sync_us)
{
    struct commit_area *a = c->conf.area;
    uint64_t gather_us = min_u64(sync_us / GATHER_SHARE, COMMIT_GATHER_MAX_US);
    /* These workers may have more writes, which would just miss the next sync. */
    bool gathers = c->batch.count > 1 && gather_us >= GATHER_MIN_US;
    uint32_t bits = 0;

    c->cycle_us = gathers ? sync_us + gather_us : 0;
    a->post_us = gathers ? c->used_us + gather_us : 0;
    for (uint32_t i = 0; i < c->batch.count; i++) {
        atomic_compare_exchange_strong(&a->slots[c->batch.slots[i]].request,
                                       &(uint64_t){c->file.id}, 0);
        bits |= commit_area_bit(c->batch.slots[i]);
    }
    commit_area_notify(a, bits);
    if (gathers)
        usleep((useconds_t)(gather_us + gather_us / GATHER_SHARE));
}

static void write_batch(struct committer *c, uint64_t start, uint64_t started_us)
{
    struct commit_area *a = c->conf.area;

    ASSERT(c->synced_start <= c->written_start && c->written_start <= start && start <= c->end);
    ASSERT(c->end + c->batch.bytes <= c->synced_start + c->file.capacity);
    c->header_due_us = UINT64_MAX;
    if (c->batch.count > 1 && c->cycle_us != 0)
        a->post_us = started_us + c->cycle_us; /* an estimate, until the sync ends */
    int err = commit_file_append(&c->file, c->end, c->batch.records, c->batch.bytes);

    if (err != 0 || (err = commit_file_sync(&c->file, start, c->end + c->batch.bytes)) != 0) {
        report_failure(c, err);
        close_file(c);
        return;
    }
    c->synced_start = c->written_start;
    c->written_start = start;
    a->end = c->end += c->batch.bytes;
    a->syncs++;
    if (c->batch.count == 0)
        return;
    c->used_us = clock_mono_us();
    c->header_due_us = c->used_us + HEADER_US;
    set_timeout(c, c->used_us - started_us);
    acknowledge(c, c->used_us - started_us);
}

/* These two return the time until which there is nothing to do, or 0. */

static uint64_t serve_file(struct committer *c, uint64_t now_us)
{
    /* A worker that drops a pin without a checkpoint seals the file first. So the pins are read before the seal. */
    uint64_t start = needed_start(c);
    bool usable = c->conf.area->open_file == c->file.id;

    if (usable && now_us >= c->measure_due_us) {
        c->measure_due_us = now_us + MEASURE_US;
        /* Somebody may have deleted or truncated the file. */
        usable = has_ample_space(c) && file_size(c->file.path) == FILE_PAGE + c->file.filled;
    }
    if (usable) {
        bool fits = collect(c);

        /* An empty batch syncs the header, which may make room. */
        if (c->batch.count > 0 || (fits ? now_us >= c->header_due_us : c->synced_start < start)) {
            c->conf.area->bell = COMMIT_AWAKE;
            write_batch(c, start, now_us);
            return 0;
        }
        if (fits && now_us < c->used_us + c->conf.idle_us)
            return min_u64(c->header_due_us, c->measure_due_us);
        if (!fits)
            log_info("%s is full, because a worker is late with a checkpoint; a new file follows",
                     c->file.path);
    }
    close_file(c);
    return 0;
}

static uint64_t count_overlaps(struct committer *c, uint64_t now_us)
{
    uint32_t overlaps = atomic_exchange(&c->conf.area->overlaps, 0);

    if (overlaps == 0)
        return UINT64_MAX;
    c->overlaps = overlaps + (now_us < c->used_us + c->conf.idle_us ? c->overlaps : 0);
    c->used_us = now_us;
    if (c->overlaps >= c->conf.overlaps)
        open_file(c, now_us);
    return 0;
}

static void *run_writer(void *arg)
{
    struct committer *c = arg;
    struct commit_area *a = c->conf.area;

    pthread_setname_np(pthread_self(), "commit");
    cpu_prompt(true);
    /* The bell is armed before the search for work, so no request is missed. */
    for (a->bell = COMMIT_ASLEEP; !c->stopping; a->bell = COMMIT_ASLEEP) {
        uint64_t until_us = (c->writing != 0 ? serve_file : count_overlaps)(c, clock_mono_us());

        if (until_us != 0)
            commit_area_wait(&a->bell, COMMIT_ASLEEP, UINT32_MAX, until_us);
    }
    if (c->writing != 0)
        close_file(c);
    return NULL;
}

static bool is_attached(void *arg, uint64_t file)
{
    const struct committer *c = arg;
    bool attached = file == c->writing;

    for (uint32_t i = 0; i < c->slots; i++)
        attached |= c->conf.area->slots[i].file == file;
    return attached;
}

/* Deleting a file takes many syncs, so no batch waits for it. */
static void *run_cleaner(void *arg)
{
    struct committer *c = arg;

    pthread_setname_np(pthread_self(), "commit-cleanup");
    for (uint64_t pause_us = COMMIT_POLL_US; !c->stopping;) {
        bool remain = commit_cleanup_run(c->conf.data_dir, is_attached, c);
        uint64_t until_us = remain ? clock_mono_us() + pause_us : UINT64_MAX;
        const struct timespec until = {(time_t)(until_us / 1000000),
                                       (long)(until_us % 1000000 * 1000)};

        pause_us = sem_clockwait(&c->cleanup, CLOCK_MONOTONIC, &until) == 0
                       ? COMMIT_POLL_US
                       : min_u64(2 * pause_us, CLEANUP_MAX_US);
    }
    return NULL;
}

static void stop_cleaner(struct committer *c)
{
    c->stopping = true;
    sem_post(&c->cleanup);
    pthread_join(c->cleaner, NULL);
}

int committer_start(struct committer **out, const struct committer_conf *conf)
{
    struct committer *c = *out = calloc(1, sizeof *c);

    if (c == NULL)
        return -ERR_NOMEM;
    c->conf = *conf;
    c->slots = COMMIT_SOURCES * conf->workers;
    sem_init(&c->cleanup, 0, 0);
    commit_area_seal(conf->area, conf->area->open_file);
    if (pthread_create(&c->cleaner, NULL, run_cleaner, c) == 0) {
        if (pthread_create(&c->writer, NULL, run_writer, c) == 0)
            return 0;
        stop_cleaner(c);
    }
    free(c);
    return -ERR_NOMEM;
}

void committer_stop(struct committer *c, uint64_t wait_us)
{
    stop_cleaner(c);
    commit_area_ring(c->conf.area);
    pthread_join(c->writer, NULL);
    for (uint64_t until_us = clock_mono_us() + wait_us;
         commit_cleanup_run(c->conf.data_dir, is_attached, c) && clock_mono_us() < until_us;)
        usleep(COMMIT_POLL_US);
    free(c);
}

/* The scrub of a replica. See disk_scrub.h. */
#include "store/group/disk_scrub.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/number.h"
#include "store/fs/scrub_file.h"
#include "store/group/disk_replica.h"

enum {
    FIRST_STEP_US = 60000000,
    PASS_S = 24 * 3600, /* a large replica is read fast enough for this */
    STEPS_PER_S = 4,    /* steps take turns with those of flushes, so they grow with the replica, */
    STEP_BYTES = 256 << 10,
    EXTRA_STEPS_MAX = 15, /* but a flush waits for 4 MiB at most */
};

static_assert((int)RUN_KEY_MAX <= (int)SCRUB_FILE_PLACE_MAX, "the place is a key");

static void run_file_job(struct disk_job *job)
{
    struct disk_replica *r = DISK_OWNER(job, struct disk_replica, scrub.file_job);
    struct run_key *from = &r->scrub.read.scan.from;

    if (r->scrub.is_loaded)
        scrub_file_save(r->dir, run_key_slice(from));
    else
        from->len = scrub_file_load(r->dir, from->bytes, sizeof from->bytes);
}

static void end_file_job(struct disk_job *job)
{
    struct disk_scrub *s = DISK_OWNER(job, struct disk_scrub, file_job);

    s->is_loaded = true;
    s->has_file = s->read.scan.from.len > 0;
    s->unsaved_bytes = 0;
}

void disk_scrub_start(struct disk_replica *r)
{
    r->scrub.file_job =
        (struct disk_job){.run = run_file_job, .done = end_file_job, .group = r->group};
    r->scrub.at_us =
        clock_mono_us() + min_u64(FIRST_STEP_US, r->store->conf.scrub_pause_ms * UINT64_C(1000));
}

/* In uncompressed bytes a second, as a scan counts them. */
static uint64_t rate_for_size(const struct disk_replica *r)
{
    return (r->rows->file_bytes + r->rows->runs.saved_bytes) / PASS_S;
}

static void end_step(struct disk_replica *r, uint64_t now_us)
{
    const struct group_store_conf *conf = &r->store->conf;
    struct disk_scrub *s = &r->scrub;
    uint64_t rate = max_u64(disk_share(r, conf->scrub_rate, 1), rate_for_size(r));
    bool has_ended = s->read.scan.ended || s->read.status != 0;

    s->started = false;
    r->store->stats.scrubbed_rows += s->read.scan.rows;
    s->unsaved_bytes += s->read.scan.bytes;
    s->at_us = now_us + token_bucket_cost_ns(s->read.scan.bytes, rate) / 1000;
    if (has_ended) {
        s->at_us += conf->scrub_pause_ms * UINT64_C(1000);
        s->read.scan = (struct disk_scan){0};
        s->unsaved_bytes = 0;
    }
    if (has_ended ? s->has_file : s->unsaved_bytes >= SCRUB_FILE_EVERY_BYTES)
        disk_jobs_start(r->store->jobs, DISK_LANE_BULK, &s->file_job);
}

uint64_t disk_scrub_advance(struct disk_replica *r, uint64_t now_us)
{
    struct disk_scrub *s = &r->scrub;

    ASSERT(s->started || !s->read.pending);
    if (s->started && !s->read.pending)
        end_step(r, now_us);
    if (s->started || s->file_job.busy || r->damaged || r->rows->tree.env == NULL ||
        r->rows->job.busy)
        return DISK_NEVER;
    if (now_us < s->at_us)
        return s->at_us;
    if (!s->is_loaded) {
        disk_jobs_start(r->store->jobs, DISK_LANE_BULK, &s->file_job);
        return DISK_NEVER;
    }
    s->started = true;
    s->read.extra_steps =
        (uint32_t)min_u64(rate_for_size(r) / STEPS_PER_S / STEP_BYTES, EXTRA_STEPS_MAX);
    disk_rows_read(r->rows, &s->read);
    return DISK_NEVER;
}

/* `clockwise backup --verify` of an archive. It reads the chains of the oldest point, and then what each later point adds. */
#include "base/table.h"
#include "tools/backup/format/point_time.h"
#include "tools/backup/restore/recovery.h"
#include "tools/lib_secret.h"

#include <inttypes.h>
#include <stdio.h>

struct verifier {
    struct recovery *recovery;
    uint64_t intact[POINT_CHAINS]; /* the last point with files up to which the chain is intact */
    char reported[STORAGE_WHY];

    uint64_t good_points;
    uint64_t from_ms, to_ms; /* the current run of good points; from_ms is 0 outside one */
    struct buf runs;         /* as text */
};

/* Many data files can share one bad pack. Returns false. */
static bool report(struct verifier *v, const char *why)
{
    if (strcmp(why, v->reported) != 0)
        job_fail(v->recovery->job, "%s", why);
    snprintf(v->reported, sizeof v->reported, "%s", why);
    return false;
}

/* Returns the bit mask of the chains with a bad file. */
static uint32_t verify_files(struct verifier *v)
{
    struct job *job = v->recovery->job;
    uint32_t bad = 0;

    for (uint32_t i = 0; i < job->archive.count; i++) {
        if (!job_verify_file(job, &job->archive.files[i])) {
            report(v, job->archive.why);
            bad |= 1u << point_chain_of(&job->archive.files[i]);
        }
    }
    return bad;
}

/* The files that a chain needs from points that are no longer kept. */
static bool verify_history(struct verifier *v, uint64_t number, uint32_t chain)
{
    struct recovery *r = v->recovery;

    if (!timeline_resolve(&r->timeline, number, 1u << chain, &r->job->archive))
        return report(v, r->storage.why);
    return verify_files(v) == 0;
}

static bool verify_point(struct verifier *v, const struct point *p, bool is_first)
{
    struct recovery *r = v->recovery;

    if (!timeline_resolve_own(&r->timeline, p->number, &r->job->archive))
        return report(v, r->storage.why);
    uint32_t bad = verify_files(v);

    for (uint32_t chain = 0; chain < POINT_CHAINS; chain++) {
        uint64_t previous = p->chains[chain].previous;

        if (previous != 0 &&
            !(is_first ? verify_history(v, previous, chain) : previous == v->intact[chain]))
            bad |= 1u << chain;
        if (!(bad & 1u << chain))
            v->intact[chain] = point_chain_head(p, chain);
    }
    return bad == 0;
}

static void end_run(struct verifier *v)
{
    char from[POINT_TIME_TEXT], to[POINT_TIME_TEXT];

    if (v->from_ms != 0)
        (void)buf_printf(&v->runs, ", from %s to %s", point_time_format(v->from_ms, from),
                         point_time_format(v->to_ms, to));
    v->from_ms = 0;
}

static bool conclude(struct verifier *v, bool newest_is_intact)
{
    struct recovery *r = v->recovery;
    uint64_t count = r->timeline.newest - r->timeline.oldest + 1;
    const char *runs = buf_len(&v->runs) > 0 ? (const char *)buf_head(&v->runs) : "";
    char bytes[TABLE_NUMBER];

    progress_clear(&r->job->progress);
    recovery_warn_unfinished(r);
    if (v->good_points < count)
        return job_fail(r->job, "%" PRIu64 " of %" PRIu64 " recovery points are intact%.*s%s",
                        v->good_points, count, (int)buf_len(&v->runs), runs,
                        newest_is_intact
                            ? ""
                            : ". Run the backup with --new-base, so that new points are intact");
    if (!r->job->quiet)
        printf("verified %" PRIu64 " recovery point%s (%s) in %.1f s: %s, cluster %s%.*s\n", count,
               count == 1 ? "" : "s", number_bytes(bytes, r->job->progress.bytes),
               progress_seconds(&r->job->progress), secret_hide(r->path), r->job->archive.cluster,
               (int)buf_len(&v->runs), runs);
    return true;
}

bool recovery_verify(struct recovery *r)
{
    struct timeline *t = &r->timeline;
    struct verifier v = {.recovery = r};
    uint64_t archive_id = 0;
    bool good = false;
    struct point p;

    if (!recovery_open(r))
        return false;
    for (size_t i = 0; i < t->packs.count; i++)
        t->packs.files[i].wanted = true;
    progress_start(&r->job->progress, "verify", r->job->quiet);
    r->job->progress.bytes_only = "read";
    for (uint64_t number = t->oldest; number <= t->newest && !r->storage.unreachable; number++) {
        if (timeline_get(t, number, &p)) {
            good = verify_point(&v, &p, p.archive_id != archive_id);
            archive_id = p.archive_id;
        } else {
            good = false;
            report(&v, r->storage.why);
        }
        if (!good) {
            end_run(&v);
            continue;
        }
        v.good_points++;
        v.from_ms = v.from_ms != 0 ? v.from_ms : p.time_ms;
        v.to_ms = p.time_ms;
    }
    end_run(&v);
    bool ok = !r->storage.unreachable && conclude(&v, good);

    buf_free(&v.runs);
    return ok;
}

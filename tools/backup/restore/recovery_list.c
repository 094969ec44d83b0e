/* `clockwise backup --list`. It reads only manifests, and prints each row at once, because there can be very many. */
#include "base/clock.h"
#include "base/number.h"
#include "base/table.h"
#include "tools/backup/format/point_gaps.h"
#include "tools/backup/format/point_time.h"
#include "tools/backup/restore/recovery.h"
#include "tools/lib_secret.h"

#include <inttypes.h>
#include <stdio.h>

struct listing {
    bool json;
    const char *since, *until;
    uint64_t since_ms, until_ms;
    uint64_t rows;
    int widths[LIMIT_DATABASES];    /* 0: the database never has a key */
    uint64_t keys[LIMIT_DATABASES]; /* in the row before */
};

static void measure(struct listing *l, const struct point *p)
{
    char text[TABLE_NUMBER];

    for (uint32_t database = 0; database < p->databases; database++) {
        if (p->chains[database].keys == 0 && database > 0)
            continue;
        size_t len = strlen(number_count(text, p->chains[database].keys));

        l->widths[database] =
            (int)max_u64(max_u64(len, strlen("db15 keys")), (uint64_t)l->widths[database]);
    }
}

static void print_heading(const struct listing *l)
{
    char name[TABLE_NUMBER];

    if (l->json) {
        printf("{\"points\":[");
        return;
    }
    printf("%-24s  %7s  %10s", "time", "point", "added");
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        snprintf(name, sizeof name, "db%u keys", database);
        if (l->widths[database] > 0)
            printf("  %*s", l->widths[database], name);
    }
    printf("\n");
}

static void print_json(const struct listing *l, const struct point *p)
{
    char time[POINT_TIME_TEXT], gap[POINT_GAP_TEXT];

    printf("%s\n{\"number\":%" PRIu64 ",\"time\":\"%s\",\"time_ms\":%" PRIu64 ",\"bytes\":%" PRIu64
           ",\"keys\":[",
           l->rows > 0 ? "," : "", p->number, point_time_format(p->time_ms, time), p->time_ms,
           p->bytes);
    for (uint32_t database = 0; database < p->databases; database++)
        printf("%s%" PRIu64, database > 0 ? "," : "", p->chains[database].keys);
    printf("],\"bases\":[");
    for (uint32_t database = 0, count = 0; database < p->databases; database++)
        if (point_is_base(p, database))
            printf("%s%u", count++ > 0 ? "," : "", database);
    printf("],\"times_ms\":[");
    for (uint32_t database = 0; database < p->databases; database++)
        printf("%s%" PRIu64, database > 0 ? "," : "", p->chains[database].time_ms);
    printf("],\"gaps\":[");
    for (uint32_t chains = POINT_ALL_CHAINS, count = 0; point_gaps_next(p, &chains, gap);)
        printf("%s\"%s\"", count++ > 0 ? "," : "", gap);
    printf("]}");
}

static void print_text(struct listing *l, const struct point *p)
{
    char time[POINT_TIME_TEXT], text[TABLE_NUMBER], gap[POINT_GAP_TEXT];

    printf("%s  %7" PRIu64 "  %10s", point_time_format(p->time_ms, time), p->number,
           number_bytes(text, p->bytes));
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        if (l->widths[database] > 0)
            printf("  %*s", l->widths[database], number_count(text, p->chains[database].keys));
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        uint64_t keys = p->chains[database].keys;

        if (p->chains[database].time_ms == 0)
            continue;
        if (2 * keys < l->keys[database])
            printf("  <- db%u lost %s keys", database, keys == 0 ? "all" : "most");
        l->keys[database] = keys;
    }
    for (uint32_t chains = POINT_ALL_CHAINS; point_gaps_next(p, &chains, gap);)
        printf("  <- %s", gap);
    printf("\n");
}

static void print_row(struct listing *l, const struct point *p)
{
    if (p->time_ms < l->since_ms || p->time_ms > l->until_ms)
        return;
    if (l->rows == 0)
        print_heading(l);
    if (l->json)
        print_json(l, p);
    else
        print_text(l, p);
    l->rows++;
}

/* A date alone means that whole day. */
static bool parse_bound(struct job *job, const char *option, const char *text,
                        const char *time_of_day, uint64_t oldest_ms, uint64_t *time_ms)
{
    char day[256];

    if (text == NULL)
        return true;
    const char *why = point_time_parse(text, clock_wall_ms(), oldest_ms, time_ms);

    snprintf(day, sizeof day, "%s %s", text, time_of_day);
    return why == NULL ||
           (text[0] != '\0' &&
            point_time_parse(day, clock_wall_ms(), oldest_ms, time_ms) == NULL) ||
           job_fail(job, "%s '%s' %s", option, text, why);
}

static bool parse_range(struct job *job, struct listing *l, uint64_t oldest_ms)
{
    return parse_bound(job, "--since", l->since, "00:00", oldest_ms, &l->since_ms) &&
           parse_bound(job, "--until", l->until, "23:59:59.999", oldest_ms, &l->until_ms) &&
           (l->since_ms <= l->until_ms || job_fail(job, "--since is after --until"));
}

static bool list_backup(struct recovery *r, struct listing *l)
{
    struct archive *a = &r->job->archive;

    if (!job_archive_ok(r->job, archive_open(a, r->path)) || !parse_range(r->job, l, a->started_ms))
        return false;
    struct point p = {.number = 1,
                      .time_ms = a->started_ms,
                      .bytes = archive_bytes(a),
                      .databases = min_u64(a->databases, LIMIT_DATABASES)};

    for (uint32_t i = 0; i < a->count; i++) {
        p.chains[point_chain_of(&a->files[i])].files++;
        p.chains[point_chain_of(&a->files[i])].keys += a->files[i].keys;
    }
    for (uint32_t database = 0; database < p.databases; database++)
        p.chains[database].time_ms = p.time_ms;
    measure(l, &p);
    print_row(l, &p);
    job_warn_partial(r->job);
    return true;
}

/* Are the files there that a point adds, or all that the first needs? */
static bool has_files(struct recovery *r, uint64_t number, bool is_first)
{
    struct archive *a = &r->job->archive;

    if (is_first)
        return timeline_resolve(&r->timeline, number, POINT_ALL_CHAINS, a);
    bool ok = timeline_resolve_own(&r->timeline, number, a);

    for (uint32_t i = 0; ok && i < a->count; i++)
        ok = pack_want(a->packs, &a->files[i].location);
    return ok;
}

static bool list_archive(struct recovery *r, struct listing *l)
{
    struct timeline *t = &r->timeline;
    struct point p;
    bool ok = true;

    if (!recovery_open(r) ||
        !parse_range(r->job, l, timeline_get(t, t->oldest, &p) ? p.time_ms : 0))
        return false;
    uint64_t first = t->oldest, last = t->newest;

    if (l->until != NULL)
        last = timeline_find(t, l->until_ms, &p) ? p.number : 0;
    if (l->since_ms > 0 && timeline_find(t, l->since_ms - 1, &p)) {
        first = p.number + 1;
        measure(l, &p);
        for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
            l->keys[database] = p.chains[database].keys;
    }
    for (uint64_t number = first; number <= last; number++) {
        ok =
            ok && (has_files(r, number, number == first) || job_fail(r->job, "%s", r->storage.why));
        if (timeline_get(t, number, &p))
            measure(l, &p);
    }
    for (uint64_t number = first; number <= last; number++)
        if (timeline_get(t, number, &p))
            print_row(l, &p);
    fflush(stdout);
    if (r->storage.unreachable)
        return job_fail(r->job, "the list is incomplete: %s", r->storage.why);
    return ok || job_fail(r->job,
                          "not all of these points can be restored: run clockwise backup --verify");
}

bool recovery_list(struct recovery *r, const char *since, const char *until, bool json)
{
    struct listing l = {.json = json, .since = since, .until = until, .until_ms = UINT64_MAX};
    bool ok = timeline_is_archive(r->path) ? list_archive(r, &l) : list_backup(r, &l);

    if (ok && l.rows == 0) {
        print_heading(&l);
        job_warn(r->job, "%s has no recovery point in that range", secret_hide(r->path));
    }
    if (json && (ok || l.rows > 0))
        printf("\n]}\n");
    return ok;
}

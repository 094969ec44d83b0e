/* `clockwise cluster archives`, and the reports of `clockwise backup`. See gossipd/node/archives.h. */
#include "gossipd/admin/admin.h"

#include "base/clock.h"
#include "base/number.h"
#include "base/table.h"
#include "base/text.h"
#include "gossipd/health/archive_health.h"

#include <strings.h>

static void print_list(const struct archive_list *list, uint64_t wall_ms, FILE *out)
{
    char time[TABLE_NUMBER], age[TABLE_NUMBER], gaps[ARCHIVE_HEALTH_TEXT];
    bool is_empty = true;

    for (const struct archive_list_entry *e = list->entries; e < list->entries + list->count; e++) {
        if (archive_list_is_tombstone(e))
            continue;
        is_empty = false;
        if (e->point_ms == 0)
            fprintf(out, "%s: no recovery point of this cluster", e->name);
        else
            fprintf(out, "%s: last recovery point at %s, %s ago", e->name,
                    number_time(time, e->point_ms),
                    number_duration(age, wall_ms - min_u64(wall_ms, e->point_ms)));
        fprintf(out, "%s%s\n", archive_health_gaps(e, wall_ms, gaps),
                archive_list_is_overdue(e, wall_ms) ? "; the next is overdue" : "");
    }
    if (is_empty)
        fputs("the cluster monitors no archive\n", out);
}

static void print_json(const struct archive_list *list, uint64_t wall_ms, FILE *out)
{
    struct json j;

    json_begin(&j, out);
    json_object(&j, NULL);
    archive_health_json(list, wall_ms, &j);
    json_end(&j);
}

bool admin_archives_run(struct gossipd *g, const struct admin_words *w, FILE *out)
{
    struct archive_list_entry tombstone = {0};

    if (w->count == 3 && strcasecmp(w->at[1], "forget") == 0) {
        if (!archive_list_set_name(&tombstone, slice_str(w->at[2])) ||
            archive_list_find(&g->archives.list, tombstone.name) == NULL)
            return admin_fail(out, "no archive has this name: see clockwise cluster archives");
        archives_update(g, tombstone);
    } else if (w->count != 1) {
        return admin_fail(out, "usage: archives [forget ARCHIVE]");
    }
    (w->json ? print_json : print_list)(&g->archives.list, clock_wall_ms(), out);
    return true;
}

/* The writer's state, and the times of the databases with commas, which are ignored without a point. */
static bool parse_details(const struct admin_words *w, uint64_t wall_ms,
                          struct archive_list_entry *e)
{
    uint64_t number;

    if (w->count != 6 || !text_parse_u64(slice_str(w->at[4]), &number) ||
        number >= ARCHIVE_LIST_STATES)
        return false;
    e->state = (uint8_t)number;
    /* A failure that comes with a point is one to copy the users or the scripts. */
    e->missing_ms = e->point_ms == 0 || e->state == ARCHIVE_LIST_FAILED ? wall_ms : 0;
    for (struct slice rest = slice_str(w->at[5]); e->point_ms != 0 && rest.len > 0;) {
        if (e->databases == LIMIT_DATABASES ||
            !text_parse_u64(text_take_until(&rest, ','), &number))
            return false;
        e->times_ms[e->databases++] = min_u64(number, e->point_ms);
        if (number == 0)
            e->missing_ms = wall_ms;
    }
    return true;
}

/* Neither a restart nor a run by hand may hide that the service adds no points. */
static void keep_history(struct archive_list_entry *e, const struct archive_list_entry *old)
{
    const struct archive_list_entry report = *e;

    if (report.point_ms == 0) {
        *e = *old;
        e->state = report.state;
    } else if (report.missing_ms != 0 && old->missing_ms != 0) {
        e->missing_ms = old->missing_ms;
    }
    if (e->interval_ms == 0)
        e->interval_ms = max_u64(old->interval_ms, report.interval_ms);
}

bool admin_archives_report(struct gossipd *g, const struct admin_words *w, FILE *out)
{
    struct archive_list_entry entry = {0};
    int64_t point_ms, interval_ms;

    if (!archive_list_set_name(&entry, slice_str(w->at[1])) ||
        !number_parse_int64(slice_str(w->at[2]), &point_ms) || point_ms < (w->count == 4) ||
        !number_parse_int64(slice_str(w->at[3]), &interval_ms) || interval_ms < 0)
        return admin_fail(out, "expected an archive's name, a time and an interval");
    const struct archive_list_entry *old = archive_list_find(&g->archives.list, entry.name);

    /* A time in the future must not hide that the service has stopped. */
    entry.point_ms = min_u64((uint64_t)point_ms, clock_wall_ms());
    entry.interval_ms = (uint64_t)interval_ms;
    if (w->count > 4 && !parse_details(w, clock_wall_ms(), &entry))
        return admin_fail(out, "expected a state and the databases' times");
    if (old != NULL)
        keep_history(&entry, old);
    /* A single run with a mistyped path does not become an archive to monitor. */
    if (old != NULL || point_ms != 0 || interval_ms != 0 || entry.state == ARCHIVE_LIST_FOREIGN)
        archives_update(g, entry);
    fputs("OK", out);
    return true;
}

/* `clockwise cluster archives`, and the reports of `clockwise backup`. See gossipd/node/archives.h. */
#include "gossipd/admin/admin.h"

#include "base/clock.h"
#include "base/number.h"
#include "base/table.h"
#include "gossipd/health/archive_health.h"

#include <strings.h>

static void print_list(const struct archive_list *list, uint64_t wall_ms, FILE *out)
{
    char time[TABLE_NUMBER], age[TABLE_NUMBER];
    bool is_empty = true;

    for (const struct archive_list_entry *e = list->entries; e < list->entries + list->count; e++) {
        if (e->point_ms == 0)
            continue;
        is_empty = false;
        fprintf(out, "%s: last recovery point at %s, %s ago%s\n", e->name,
                number_time(time, e->point_ms),
                number_duration(age, archive_list_age_ms(e, wall_ms)),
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

bool admin_archives_report(struct gossipd *g, const struct admin_words *w, FILE *out)
{
    struct archive_list_entry entry = {0};
    int64_t point_ms, interval_ms;

    if (!archive_list_set_name(&entry, slice_str(w->at[1])) ||
        !number_parse_int64(slice_str(w->at[2]), &point_ms) || point_ms <= 0 ||
        !number_parse_int64(slice_str(w->at[3]), &interval_ms) || interval_ms < 0)
        return admin_fail(out, "expected an archive's name, a time and an interval");
    if (ring_protocol(&g->view) < PROTOCOL_ARCHIVE_LIST)
        return admin_fail(out, "archives are not monitored until every node runs 0.4.0 or later");
    const struct archive_list_entry *old = archive_list_find(&g->archives.list, entry.name);

    /* Neither a time in the future nor a single run by hand may hide that the service has stopped. */
    entry.point_ms = min_u64((uint64_t)point_ms, clock_wall_ms());
    entry.interval_ms = interval_ms == 0 && old != NULL ? old->interval_ms : (uint64_t)interval_ms;
    archives_update(g, entry);
    fputs("OK", out);
    return true;
}

/* Judges the age of the archives' last recovery points. See archive_health.h. */
#include "gossipd/health/archive_health.h"

#include "base/table.h"
#include "gossipd/health/admin_finding.h"

/* The databases that stop all recovery points. One that is being restored also fails its clients, but stops none. */
static uint32_t find_unavailable(const struct health *h)
{
    uint32_t databases = 0;

    if (h->failing.count == 0)
        return 0;
    GROUP_FOR_OPEN (group, &h->view) {
        const struct group_health *gh = &h->groups[group.number];

        if (group_mask_has(&h->failing, group) && (gh->service != SERVICE_OK || gh->cut_off))
            databases |= 1u << group_database(group);
    }
    return databases;
}

void archive_health_check(struct health *h)
{
    char advice[WARNING_TEXT] =
        ": check clockwise backup, or retire the archive with clockwise cluster archives forget";
    char age[TABLE_NUMBER], list[GROUP_LIST_TEXT];
    uint32_t unavailable = find_unavailable(h);

    if (unavailable != 0)
        snprintf(advice, sizeof advice, ": no database gets a new one until %s can serve again",
                 admin_group_list(unavailable, list));
    for (uint32_t i = 0; i < h->archives.count; i++) {
        const struct archive_list_entry *e = &h->archives.entries[i];
        bool is_overdue = archive_list_is_overdue(e, h->wall_ms);

        if (e->point_ms != 0)
            admin_finding_add(h, is_overdue ? HEALTH_DEGRADED : HEALTH_OK, SAFE,
                              "the last recovery point of %s is %s old%s", e->name,
                              number_duration(age, archive_list_age_ms(e, h->wall_ms)),
                              is_overdue || unavailable != 0 ? advice : "");
    }
}

void archive_health_json(const struct archive_list *list, uint64_t wall_ms, struct json *j)
{
    json_array(j, "archives");
    for (const struct archive_list_entry *e = list->entries; e < list->entries + list->count; e++) {
        if (e->point_ms == 0)
            continue;
        json_object(j, NULL);
        json_text(j, "archive", e->name);
        json_number(j, "last_point_ms", e->point_ms);
        json_number(j, "age_ms", archive_list_age_ms(e, wall_ms));
        json_number(j, "interval_ms", e->interval_ms);
        json_bool(j, "overdue", archive_list_is_overdue(e, wall_ms));
        json_end(j);
    }
    json_end(j);
}

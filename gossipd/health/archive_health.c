/* Judges the age of the archives' last recovery points. See archive_health.h. */
#include "gossipd/health/archive_health.h"

#include "base/number.h"
#include "base/table.h"
#include "gossipd/health/admin_finding.h"

/* A database is named if it is this much older than the last point. */
#define BEHIND_MS 10000

/* The databases that cannot be copied. One that is being restored also fails its clients, but has its own finding. */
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

const char *archive_health_gaps(const struct archive_list_entry *e, uint64_t wall_ms,
                                char text[ARCHIVE_HEALTH_TEXT])
{
    static const char *const states[ARCHIVE_LIST_STATES] = {
        [ARCHIVE_LIST_RUNNING] = "",
        [ARCHIVE_LIST_PARTIAL] = "; it may lack the writes of nodes that the backup could not read",
        [ARCHIVE_LIST_FAILED] = "; the backup's last attempt has failed",
        [ARCHIVE_LIST_FOREIGN] =
            "; the archive belongs to another cluster, so the backup needs a new one"};
    char age[TABLE_NUMBER], list[GROUP_LIST_TEXT];
    uint32_t missing = 0, behind = 0;
    uint64_t age_ms = 0;
    size_t len = 0;

    for (uint32_t database = 0; database < e->databases; database++) {
        if (e->times_ms[database] == 0) {
            missing |= 1u << database;
        } else if (e->times_ms[database] + BEHIND_MS < e->point_ms) {
            behind |= 1u << database;
            age_ms = max_u64(age_ms, archive_list_database_age_ms(e, database, wall_ms));
        }
    }
    if (missing != 0)
        len += (size_t)snprintf(text, ARCHIVE_HEALTH_TEXT, "; it lacks %.80s",
                                admin_group_list(missing, list));
    else if (e->missing_ms != 0 && e->point_ms != 0)
        len +=
            (size_t)snprintf(text, ARCHIVE_HEALTH_TEXT, "; its users or scripts are out of date");
    if (behind != 0)
        len +=
            (size_t)snprintf(text + len, ARCHIVE_HEALTH_TEXT - len, "; it has %.80s as of %s%s ago",
                             admin_group_list(behind, list), behind & (behind - 1) ? "up to " : "",
                             number_duration(age, age_ms));
    snprintf(text + len, ARCHIVE_HEALTH_TEXT - len, "%s",
             e->state < ARCHIVE_LIST_STATES ? states[e->state] : "");
    return text;
}

static void check_archive(struct health *h, const struct archive_list_entry *e,
                          uint32_t unavailable)
{
    char advice[WARNING_TEXT] =
        ": check clockwise backup, or retire the archive with clockwise cluster archives forget";
    char age[TABLE_NUMBER], list[GROUP_LIST_TEXT], gaps[ARCHIVE_HEALTH_TEXT];
    bool is_overdue = archive_list_is_overdue(e, h->wall_ms), has_point = e->point_ms != 0;

    /* A writer that reports no times copies all databases together. */
    if (unavailable != 0 && has_point && e->databases == 0)
        snprintf(advice, sizeof advice, ": no database gets a new one until %s can serve again",
                 admin_group_list(unavailable, list));
    else if (!is_overdue)
        advice[0] = '\0';
    number_duration(age, h->wall_ms - min_u64(h->wall_ms, has_point ? e->point_ms : e->missing_ms));
    admin_finding_add(h, is_overdue ? HEALTH_DEGRADED : HEALTH_OK, SAFE,
                      has_point ? "the last recovery point of %s is %s old%s%s"
                                : "the first recovery point of %s has been missing for %s%s%s",
                      e->name, age, archive_health_gaps(e, h->wall_ms, gaps), advice);
}

void archive_health_check(struct health *h)
{
    uint32_t unavailable = find_unavailable(h);

    for (uint32_t i = 0; i < h->archives.count; i++)
        if (!archive_list_is_tombstone(&h->archives.entries[i]))
            check_archive(h, &h->archives.entries[i], unavailable);
}

void archive_health_json(const struct archive_list *list, uint64_t wall_ms, struct json *j)
{
    json_array(j, "archives");
    for (const struct archive_list_entry *e = list->entries; e < list->entries + list->count; e++) {
        if (archive_list_is_tombstone(e))
            continue;
        json_object(j, NULL);
        json_text(j, "archive", e->name);
        json_number(j, "last_point_ms", e->point_ms);
        json_number(j, "age_ms", archive_list_age_ms(e, wall_ms));
        json_number(j, "interval_ms", e->interval_ms);
        json_bool(j, "overdue", archive_list_is_overdue(e, wall_ms));
        json_bool(j, "partial", e->state == ARCHIVE_LIST_PARTIAL);
        json_bool(j, "failing", e->state >= ARCHIVE_LIST_FAILED);
        json_array(j, "times_ms");
        for (uint32_t database = 0; database < e->databases; database++)
            json_number(j, NULL, e->times_ms[database]);
        json_end(j);
        json_end(j);
    }
    json_end(j);
}

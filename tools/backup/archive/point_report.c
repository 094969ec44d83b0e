/* Reports recovery points to the cluster. See point_report.h. */
#include "tools/backup/archive/point_report.h"

#include "base/hash.h"
#include "core/member/archive_list.h"

#include <limits.h>
#include <stdio.h>

#define RCLONE     "rclone:"
#define HASH_BYTES 9

/* The status page shows the name without a login, and the options after a comma in an rclone remote may be credentials. A
 * hash stands for whatever is left out. */
static void make_name(const char *archive, char name[ARCHIVE_LIST_NAME])
{
    bool is_remote = slice_has_prefix(slice_str(archive), slice_str(RCLONE));
    char path[PATH_MAX];
    size_t len = 0;

    if (!is_remote && realpath(archive, path) != NULL)
        archive = path;
    while (len < ARCHIVE_LIST_NAME - 1 - HASH_BYTES && archive[len] >= ' ' && archive[len] <= '~' &&
           !(is_remote && archive[len] == ','))
        len++;
    snprintf(name, ARCHIVE_LIST_NAME, "%.*s", (int)len, archive);
    if (archive[len] != 0)
        snprintf(name + len, HASH_BYTES + 1, "~%08x", (uint32_t)hash64(archive, strlen(archive)));
}

void point_report_send(struct job *job, const struct point_report *report)
{
    static bool has_warned;
    struct pipeline *p = &job->node;
    char name[ARCHIVE_LIST_NAME];
    const struct reply *reply;

    make_name(report->archive, name);
    pipeline_begin(p, 5);
    pipeline_text(p, "CW.BACKUP");
    pipeline_text(p, "REPORT");
    pipeline_text(p, name);
    pipeline_number(p, (int64_t)report->time_ms);
    pipeline_number(p, (int64_t)report->interval_ms);
    int rc = pipeline_read(p, &reply);
    bool has_failed = rc != 0 || reply->type == REPLY_ERROR;
    struct slice why = rc != 0 ? slice_str(p->client.why) : reply->text;

    if (has_failed && !has_warned)
        job_warn(job, "the recovery point is stored, but clockwise health will not show it: %.*s",
                 (int)why.len, (const char *)why.data);
    has_warned = has_failed;
}

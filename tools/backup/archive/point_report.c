/* Reports recovery points to the cluster. See point_report.h. */
#include "tools/backup/archive/point_report.h"

#include "tools/lib_secret.h"

#include <inttypes.h>
#include <libgen.h>
#include <limits.h>
#include <stdio.h>

static_assert(SECRET_NAME_BYTES == ARCHIVE_LIST_NAME, "messages and health use one name");

/* A directory that could not be created gets the name that it will have later. */
static bool resolve_path(const char *archive, char path[PATH_MAX])
{
    char copy[PATH_MAX];

    if (realpath(archive, path) != NULL)
        return true;
    snprintf(copy, sizeof copy, "%s", archive);
    if (realpath(dirname(copy), path) == NULL)
        return false;
    size_t len = strcmp(path, "/") == 0 ? 0 : strlen(path);

    snprintf(copy, sizeof copy, "%s", archive);
    snprintf(path + len, PATH_MAX - len, "/%s", basename(copy));
    return true;
}

/* The status page shows the name without a login. */
static void make_name(const char *archive, char name[ARCHIVE_LIST_NAME])
{
    char path[PATH_MAX];
    bool is_resolved = !storage_is_remote(archive) && resolve_path(archive, path);

    secret_make_name(is_resolved ? path : archive, secret_is_in(archive), name);
}

static void begin_report(struct job *job, const char *archive, uint64_t time_ms, uint64_t every_ms,
                         size_t more)
{
    struct pipeline *p = &job->node;
    char name[ARCHIVE_LIST_NAME];

    make_name(archive, name);
    pipeline_begin(p, 5 + more);
    pipeline_text(p, "CW.BACKUP");
    pipeline_text(p, "REPORT");
    pipeline_text(p, name);
    pipeline_number(p, (int64_t)time_ms);
    pipeline_number(p, (int64_t)every_ms);
}

void point_report_state(struct job *job, const char *archive, uint64_t every_ms,
                        enum archive_list_state state)
{
    const struct reply *reply;

    begin_report(job, archive, 0, every_ms, 2);
    pipeline_number(&job->node, state);
    pipeline_text(&job->node, "-");
    (void)pipeline_read(&job->node, &reply);
}

static void add_times(struct pipeline *node, const struct point *p, bool has_stale_catalog)
{
    char times[LIMIT_DATABASES * sizeof ",18446744073709551615"] = "";
    size_t len = 0;

    for (uint32_t database = 0; database < p->databases; database++)
        len += (size_t)snprintf(times + len, sizeof times - len, "%s%" PRIu64, len > 0 ? "," : "",
                                p->chains[database].time_ms);
    pipeline_number(node, has_stale_catalog            ? ARCHIVE_LIST_FAILED
                          : p->chains[0].lacks.len > 0 ? ARCHIVE_LIST_PARTIAL
                                                       : ARCHIVE_LIST_RUNNING);
    pipeline_text(node, times);
}

void point_report_send(struct job *job, const char *archive, uint64_t every_ms,
                       const struct point *point, bool has_stale_catalog)
{
    static bool has_warned;
    struct pipeline *p = &job->node;
    const struct reply *reply;

    begin_report(job, archive, point->time_ms, every_ms, 2);
    add_times(p, point, has_stale_catalog);
    int rc = pipeline_read(p, &reply);
    bool has_failed = rc != 0 || reply->type == REPLY_ERROR;
    struct slice why = rc != 0 ? slice_str(p->client.why) : reply->text;

    if (has_failed && !has_warned)
        job_warn(job, "the recovery point is stored, but clockwise health will not show it: %.*s",
                 (int)why.len, (const char *)why.data);
    has_warned = has_failed;
}

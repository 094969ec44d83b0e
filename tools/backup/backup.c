/* `clockwise backup`: copies a serving cluster or a stopped node into a directory, or into an archive of recovery points.
 * It also checks and lists either. */
#include "base/rand.h"
#include "tools/backup/archive/archiver.h"
#include "tools/backup/cluster/backup_users.h"
#include "tools/backup/cluster/scripts.h"
#include "tools/backup/format/point_time.h"
#include "tools/backup/restore/recovery.h"
#include "tools/backup/save/backup_objects.h"
#include "tools/backup/save/backup_rows.h"
#include "tools/backup/save/data_dir.h"

#include <signal.h>
#include <stdio.h>
#include <unistd.h>

#define DEFAULT_EVERY_MS 10000

static struct job job = JOB_INIT("backup");
static struct data_dir data_dir = {.lock_fd = -1};
static struct archiver archiver = {.job = &job};
static bool incremental, lists;
static const char *since, *until;

static bool note_skipped_dcs(void)
{
    job.archive.partial |= job.skipped_dcs != 0;
    job.archive.lacking |= job.skipped_dcs != 0 && !job.db0_linearizable;
    for (uint32_t dc = 1; dc < job.dcs; dc++)
        if (job.skipped_dcs & 1u << dc &&
            !job_note_missing(&job, "it may lack writes that data centre %s had acknowledged",
                              job.dc_names[dc]))
            return false;
    return true;
}

/* Even without an available database 0, a silent data centre may have stored scripts, or taken a database over. */
static bool copy_cluster(void)
{
    if (!key_scan_probe_dcs(&job) || (!job.db0_linearizable && !backup_objects_copy(&job)))
        return false;
    for (uint32_t database = !job.db0_linearizable; database < job.databases; database++)
        if (!backup_rows_copy(&job, database) ||
            !job_read_time(&job, &job.archive.times_ms[database]))
            return false;
    return scripts_copy(&job, &(uint64_t){0}) && backup_users_copy(&job) && note_skipped_dcs();
}

static bool write_archive(void)
{
    struct archive *a = &job.archive;

    a->id = rand_id();
    a->started_ms = job.started_ms;
    a->databases = job.databases;
    a->db0_linearizable = job.db0_linearizable;
    snprintf(a->cluster, sizeof a->cluster, "%s", job.cluster);
    progress_start(&job.progress, "backup", job.quiet);
    return (data_dir.path != NULL ? data_dir_copy(&job, &data_dir) : copy_cluster()) &&
           job_archive_ok(&job, archive_finish(a));
}

static bool take_backup(const struct subcommand_call *call)
{
    bool opened =
        data_dir.path != NULL ? data_dir_begin(&job, &data_dir) : job_connect(&job, &call->node);
    bool created = opened && job_archive_ok(&job, archive_create(&job.archive, call->args[0]));
    bool ok = created && write_archive();

    if (created && !ok) {
        archive_discard(&job.archive);
        job_fail(&job, "the backup has failed, and its files are deleted");
    }
    if (data_dir.path != NULL)
        data_dir_close(&data_dir);
    else
        pipeline_close(&job.node);
    return ok;
}

static void report_users(void)
{
    const struct archive *a = &job.archive;

    backup_users_warn(&job);
    if (job.quiet)
        return;
    if (a->users.count > 0)
        printf("users: %u\n", a->users.count);
    else
        printf("users: left out\n");
}

/* A job that checks only the exit status must learn that a restore would bring back no user. */
static bool check_users(enum archive_users state, const char *stored)
{
    if (!backup_users_are_denied(&job, state))
        return true;
    job.status = STATUS_FAILED;
    return job_fail(&job,
                    "%s is stored, but without the users: give your user +acl|list, or pass "
                    "--skip-users",
                    stored);
}

static bool take_or_verify_backup(const struct subcommand_call *call)
{
    bool ok = job.verify ? job_archive_ok(&job, archive_open(&job.archive, call->args[0])) &&
                               job_verify_files(&job)
                         : take_backup(call);

    if (ok && !job.verify)
        job_warn_partial(&job);
    if (ok) {
        progress_clear(&job.progress);
        report_users();
        job_summary(&job, job.verify ? "verified" : "backed up");
    }
    return ok && (job.verify || check_users(job.archive.users_state, "the backup"));
}

static bool add_one_point(const struct subcommand_call *call)
{
    bool opened = job_connect(&job, &call->node) && archiver_open(&archiver) &&
                  archiver_check_cluster(&archiver);

    /* Opening a long archive may have taken longer than client_idle. */
    pipeline_close(&job.node);
    if (!opened) {
        archiver_report_failure(&archiver, &call->node);
        return false;
    }
    bool added = job_connect(&job, &call->node) && archiver_add_point(&archiver);
    bool has_all = added && schedule_is_complete(&archiver.schedule);

    pipeline_close(&job.node);
    if (!has_all)
        archiver_report_failure(&archiver, &call->node);
    has_all = has_all && archiver.last.chains[0].lacks.len == 0;
    if (!added)
        job_fail(&job, "no recovery point was added. The earlier ones are intact");
    else if (!has_all)
        job_fail(&job,
                 "the recovery point is stored, but it is incomplete: see clockwise backup --list");
    return archiver_maintain(&archiver) && has_all;
}

static bool change_archive(const struct subcommand_call *call, struct recovery *recovery)
{
    archiver.path = call->args[0];
    if (archiver.follows && archiver.every_ms == 0)
        archiver.every_ms = DEFAULT_EVERY_MS;
    bool ok = archiver.follows ? archiver_follow(&archiver, &call->node)
              : incremental    ? add_one_point(call)
                               : recovery_open(recovery) && archiver_open(&archiver) &&
                                  archiver_maintain(&archiver);

    if (ok && incremental)
        archiver_mark_newest(&archiver);
    ok = ok && (!incremental || check_users(archiver.last.users_state, "the recovery point"));
    /* An unfinished full copy must not delay the exit. */
    if (!archiver_close(&archiver)) {
        fflush(stdout);
        _exit(ok ? STATUS_OK : job.status);
    }
    return ok;
}

/* NULL if the options fit together. */
static const char *find_misuse(const struct subcommand_call *call)
{
    bool changes_archive = incremental || archiver.keep_ms != 0;

    if (call->count != 1)
        return "backup needs one directory";
    if (job.verify && data_dir.path != NULL)
        return "--verify checks a backup, and takes no --data-dir";
    if (job.verify + lists + changes_archive + (data_dir.path != NULL) > 1)
        return "--verify, --list and --data-dir exclude each other, and --incremental, --follow "
               "and --keep";
    if (changes_archive && job.allow_partial)
        return "--allow-partial is for a single backup: a recovery point takes what is reachable "
               "anyway";
    if (archiver.every_ms != 0 && !incremental)
        return "--every needs --follow or --incremental";
    if ((since != NULL || until != NULL) && !lists)
        return "--since and --until need --list";
    if (archiver.new_base && !incremental)
        return "--new-base needs --incremental or --follow";
    if (job.skips_users && (job.verify || lists || (changes_archive && !incremental)))
        return "--skip-users needs a command that takes a backup";
    if (call->json && !lists)
        return "backup has no --json, except with --list";
    if (!job.verify && !lists && !changes_archive && timeline_is_archive(call->args[0]))
        return "to add to an archive or to a remote, pass --incremental or --follow";
    return NULL;
}

static int run(const struct subcommand_call *call)
{
    const char *misuse = find_misuse(call);

    if (misuse != NULL)
        return subcommand_usage(job.name, "%s", misuse);
    struct recovery recovery = {.job = &job, .path = call->args[0]};
    bool ok;

    /* A limit on the size of files is then an error like a full disk. */
    signal(SIGXFSZ, SIG_IGN);
    if (lists)
        ok = recovery_list(&recovery, since, until, call->json);
    else if (incremental || archiver.keep_ms != 0)
        ok = change_archive(call, &recovery);
    else if (job.verify && timeline_is_archive(recovery.path))
        ok = recovery_verify(&recovery);
    else
        ok = take_or_verify_backup(call);
    recovery_close(&recovery);
    archive_close(&job.archive);
    return ok ? STATUS_OK : job.status;
}

/* As in the other options, a bare number means seconds. That would be a trap in --keep. */
static bool parse_interval(const char *text, uint64_t *ms)
{
    uint64_t us;

    *ms = subcommand_parse_duration(text, &us) ? us / 1000 : 0;
    return *ms > 0 && *ms <= UINT32_MAX;
}

static int option(int val, const char *argument)
{
    if (val == JOB_DATA_DIR)
        data_dir.path = argument;
    if (val == JOB_EVERY && !parse_interval(argument, &archiver.every_ms))
        return subcommand_usage(job.name, "--every needs a duration from 1ms to 49d, such as 10s");
    if (val == JOB_KEEP &&
        (!subcommand_parse_span(argument, &archiver.keep_ms) || archiver.keep_ms == 0))
        return subcommand_usage(job.name,
                                "--keep needs a duration above 0 with its unit, such as 36h or 7d");
    if (val == JOB_SINCE)
        since = argument;
    if (val == JOB_UNTIL)
        until = argument;
    archiver.new_base |= val == JOB_NEW_BASE;
    incremental |= val == JOB_INCREMENTAL || val == JOB_FOLLOW;
    archiver.follows |= val == JOB_FOLLOW;
    lists |= val == JOB_LIST;
    return job_option(&job, val, argument);
}

static const struct option options[] = {{"verify", no_argument, NULL, JOB_VERIFY},
                                        {"incremental", no_argument, NULL, JOB_INCREMENTAL},
                                        {"follow", no_argument, NULL, JOB_FOLLOW},
                                        {"every", required_argument, NULL, JOB_EVERY},
                                        {"keep", required_argument, NULL, JOB_KEEP},
                                        {"new-base", no_argument, NULL, JOB_NEW_BASE},
                                        {"list", no_argument, NULL, JOB_LIST},
                                        {"since", required_argument, NULL, JOB_SINCE},
                                        {"until", required_argument, NULL, JOB_UNTIL},
                                        {"allow-partial", no_argument, NULL, JOB_ALLOW_PARTIAL},
                                        {"skip-users", no_argument, NULL, JOB_SKIP_USERS},
                                        {"data-dir", required_argument, NULL, JOB_DATA_DIR},
                                        {"rate", required_argument, NULL, JOB_RATE},
                                        {"retry-for", required_argument, NULL, JOB_RETRY_FOR},
                                        {"quiet", no_argument, NULL, JOB_QUIET},
                                        {0}};

const struct subcommand subcommand_backup = {
    .name = "backup",
    .help =
        "usage: clockwise [CONNECTION OPTIONS] backup [OPTIONS] DIR\n"
        "       clockwise backup [OPTIONS] --data-dir DATA_DIR DIR\n"
        "       clockwise [CONNECTION OPTIONS] backup [OPTIONS] --incremental|--follow ARCHIVE\n"
        "       clockwise backup --verify|--list DIR|ARCHIVE\n"
        "       clockwise backup --keep TIME ARCHIVE\n"
        "\n"
        "Copy all databases of a serving cluster into the new or empty directory DIR. The backup\n"
        "holds every write that any data centre had acknowledged before it began, also with one\n"
        "node down. It has the users and their password hashes, which needs +acl|list.\n"
        "\n"
        "An ARCHIVE holds many compressed recovery points. It is a directory, or\n"
        "rclone:REMOTE:PATH. A database that is slow or unavailable does not delay the others.\n"
        "\n"
        "  --incremental        add a point with the changes since the last, or a first full copy\n"
        "  --follow             keep adding points; SIGINT or SIGTERM adds a last one\n"
        "  --every TIME         the interval of --follow (default 10s). With --incremental: when\n"
        "                       clockwise health shall expect the next run\n"
        "  --keep TIME          remove what is not needed to go back this far, such as 7d\n"
        "  --new-base           begin with a full copy, for example after damage\n"
        "  --list               show the points with each database's keys; takes --json\n"
        "  --since TIME         list only the points from this time on, such as '1h ago'\n"
        "  --until TIME         list only the points up to this time\n"
        "  --data-dir DATA_DIR  copy the files of a stopped node, or a superseded copy, instead\n"
        "  --verify             check the files in DIR instead, and say what a partial backup\n"
        "                       lacks; needs no node\n"
        "  --skip-users         leave out the users; otherwise a backup without them exits with 1\n"
        "  --allow-partial      leave out what is unreachable or damaged, and record "
        "that\n" JOB_OPTIONS_HELP "\n"
        "Exit status: 0 done, 1 failed, 2 cannot connect or log in, 64 wrong usage.\n",
    .json = true,
    .options = options,
    .option = option,
    .run = run};

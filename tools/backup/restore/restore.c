/* `clockwise restore`: checks a backup and the cluster, and then loads the one into the other.
 *
 * From its first write to its last, a restore leaves its run in the cluster: in the marker key, or in a
 * database that is loading. That is how a repetition recognizes its own data. */
#include "tools/backup/restore/restore.h"

#include "base/number.h"
#include "base/rand.h"
#include "base/table.h"
#include "core/linearizable/collection/collection_layout.h"
#include "core/protocol.h"
#include "tools/backup/cluster/backup_users.h"
#include "tools/backup/cluster/key_scan.h"
#include "tools/backup/cluster/scripts.h"
#include "tools/backup/cluster/watermark.h"
#include "tools/backup/restore/expired_keys.h"
#include "tools/backup/restore/recovery.h"
#include "tools/backup/restore/restore_users.h"

#include <stdio.h>

#define NO_DATABASE LIMIT_DATABASES

static struct job job = JOB_INIT("restore");
static struct restore_users users = {.job = &job};
static struct recovery recovery = {.job = &job};
static bool users_only, aborts, shifts_ttls;
static const char *at_time;
static uint32_t into = NO_DATABASE;

struct plan {
    int64_t run, marker;
    bool expects_empty; /* the run is new, and replaces nothing */
    bool has_packed_collections;
    uint64_t last_abort; /* before the files were verified */
    struct restore_status status[LIMIT_DATABASES];
    struct restore_source sources[LIMIT_DATABASES];
    struct expired_keys expired[LIMIT_DATABASES];
};

/* By the databases of the cluster. */
static struct plan the_plan;

static uint32_t first_linearizable(void)
{
    return !job.db0_linearizable;
}

/* A bit for each database of the cluster that the restore concerns. */
static uint32_t targets(void)
{
    return into != NO_DATABASE ? 1u << into
           : job.only != 0     ? job.only
                               : (1u << LIMIT_DATABASES) - 1;
}

static bool is_target(uint32_t database)
{
    return targets() >> database & 1;
}

static uint32_t target_of(uint32_t database)
{
    return into != NO_DATABASE ? into : database;
}

static bool restores_objects(void)
{
    return !job.db0_linearizable && is_target(0);
}

/* Another point, or another choice of databases or TTLs, is another restore. */
static int64_t identify(uint64_t archive_id, uint64_t point_id)
{
    const char *at = at_time != NULL ? at_time : "";
    uint64_t choice = job.only != 0 ? hash64_seed(&job.only, sizeof job.only, into) : 0;

    return ((int64_t)(archive_id ^ point_id ^ (shifts_ttls ? ~choice : choice)) &
            RESTORE_RUN_BACKUP) |
           ((int64_t)hash64_seed(at, strlen(at), point_id) & RESTORE_RUN_COMMAND);
}

static const char *mode_name(bool linearizable)
{
    return linearizable ? "linearizable" : "available";
}

/* For a database that --db names. */
static bool check_choice(uint32_t database)
{
    const struct archive *a = &job.archive;
    uint32_t target = target_of(database);
    bool linearizable = database > 0 || a->db0_linearizable;

    if (database >= a->databases)
        return job_fail(&job, "the backup has no database %u: its cluster had databases = %u",
                        database, a->databases);
    if (linearizable && a->lacking & 1u << database && archive_totals(a, database).shards == 0)
        return job_fail(&job, "the backup is partial, and lacks database %u", database);
    if (target >= job.databases)
        return job_fail(&job, "the cluster has no database %u: it has databases = %u", target,
                        job.databases);
    if (linearizable != (target >= first_linearizable()))
        return job_fail(&job,
                        "database %u of the backup is %s, but database %u of the cluster is %s. "
                        "Restore it into a database of its kind%s",
                        database, mode_name(linearizable), target, mode_name(!linearizable),
                        linearizable ? "" : ", such as database 0 of a spare node");
    return true;
}

/* Databases without keys need no counterpart. */
static bool check_counterpart(uint32_t database)
{
    const struct archive *a = &job.archive;

    if (archive_totals(a, database).keys == 0)
        return true;
    if (database >= job.databases)
        return job_fail(&job,
                        "the backup has keys in database %u, but the cluster has databases = %u. "
                        "Bootstrap a cluster with databases = %u",
                        database, job.databases, a->databases);
    if (database == 0 && a->db0_linearizable != job.db0_linearizable)
        return job_fail(&job,
                        "the backup needs db0_mode = %s, but the cluster has db0_mode = %s. "
                        "Bootstrap a cluster with the mode of the backup",
                        mode_name(a->db0_linearizable), mode_name(job.db0_linearizable));
    return true;
}

static bool match_databases(struct plan *plan)
{
    const struct archive *a = &job.archive;

    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        plan->sources[database].database = database;
        if (job.only == 0 ? !check_counterpart(database)
                          : job.only & 1u << database && !check_choice(database))
            return false;
    }
    for (uint32_t i = 0; i < a->count; i++) {
        const struct archive_file *f = &a->files[i];
        struct restore_source *source = &plan->sources[target_of(f->database)];

        if (f->kind == ARCHIVE_ROWS && source->count++ == 0) {
            source->files = f;
            source->totals = archive_totals(a, f->database);
        }
    }
    return true;
}

static bool read_runs(struct plan *plan)
{
    for (uint32_t database = first_linearizable(); database < job.databases; database++)
        if (is_target(database) && !restore_rows_status(&job, database, &plan->status[database]))
            return false;
    return !restores_objects() || restore_objects_run(&job, &plan->marker);
}

/* A run in this phase that equals `run` in the bits of `mask`, or 0. */
static int64_t find_run(const struct plan *plan, enum data_restore_phase phase, int64_t run,
                        int64_t mask)
{
    if (phase == DATA_RESTORE_LOADING && plan->marker != 0 && ((plan->marker ^ run) & mask) == 0)
        return plan->marker;
    for (const struct restore_status *s = plan->status; s < plan->status + job.databases; s++)
        for (uint32_t i = 0; i < s->shards; i++)
            if (s->shard[i].phase == phase && ((s->shard[i].run ^ run) & mask) == 0)
                return s->shard[i].run;
    return 0;
}

/* Has the same command begun to restore this point? */
static bool is_unfinished(const struct point *p)
{
    return find_run(&the_plan, DATA_RESTORE_LOADING, identify(p->archive_id, p->id),
                    RESTORE_RUN_BACKUP | RESTORE_RUN_COMMAND) != 0;
}

static bool refuse_data(uint32_t database, bool unfinished)
{
    const char *state =
        unfinished ? "holds an unfinished restore of another backup or time, which --abort ends"
                   : "has keys";

    if (job.only != 0)
        return job_fail(
            &job, "database %u is not empty: it %s. Pass --replace to delete its keys first%s",
            database, state,
            database >= first_linearizable() ? ", or choose an empty database with --into" : "");
    return job_fail(
        &job,
        "the cluster is not empty: database %u %s. Restore into an empty cluster, or "
        "pass --replace to delete all keys of all databases first. --db restores a single database",
        database, state);
}

/* Data is refused without --replace. */
static bool check_empty(const struct plan *plan, bool *empty)
{
    bool exist = false;

    *empty = false;
    for (uint32_t database = first_linearizable(); database < job.databases; database++) {
        const struct restore_status *status = &plan->status[database];
        bool unfinished = restore_rows_count(status, 0, DATA_RESTORE_LOADING) > 0;

        if (status->keys > 0 || unfinished)
            return job.replace || refuse_data(database, unfinished);
    }
    if (restores_objects() && !restore_objects_exist(&job, &exist))
        return false;
    *empty = !exist;
    return !exist || job.replace || refuse_data(0, plan->marker != 0);
}

/* Writes nothing. */
static bool make_plan(struct plan *plan)
{
    int64_t replaces = job.replace ? RESTORE_RUN_REPLACES : 0;
    int64_t run = identify(job.archive.id, job.archive.point_id) | replaces;
    bool empty;

    if (!match_databases(plan) || !key_scan_probe_dcs(&job) || !read_runs(plan))
        return false;
    /* Continue an unfinished run of this backup, unless --replace is new. */
    plan->run = find_run(plan, DATA_RESTORE_LOADING, run, RESTORE_RUN_BACKUP | replaces);
    if (plan->run != 0)
        return true;
    if (!check_empty(plan, &empty))
        return false;
    plan->expects_empty = !job.replace;
    run |= (job.only != 0 ? RESTORE_RUN_SELECTIVE : 0) |
           (job.replace && empty ? 0 : RESTORE_RUN_ORDINARY);
    do
        plan->run = run | ((int64_t)rand_id() & RESTORE_RUN_SERIAL);
    while (find_run(plan, DATA_RESTORE_COMMITTED, plan->run, ~INT64_C(0)) != 0);
    return true;
}

/* The pass that verifies the files also learns what the loading needs, so there are only two. */
static int inspect_block(const struct archive_file *file, struct slice records)
{
    uint32_t target = target_of(file->database);
    struct restore_source *source = &the_plan.sources[target];
    struct expired_keys *expired = &the_plan.expired[target];
    struct archive_object object;
    struct data_effect row;
    int rc = 0;

    if (file->kind > ARCHIVE_ROWS)
        return 0;
    expired->point_ms = job.archive.times_ms[file->database];
    if (expired->point_ms == 0)
        expired->point_ms = job.archive.started_ms;
    expired->start_ms = shifts_ttls ? expired->point_ms : job.started_ms;
    source->has_learned = file->shard_bits != job.shard_bits[target];
    while (rc == 0 && file->kind == ARCHIVE_OBJECTS && archive_take_object(&records, &object))
        rc = expired_keys_add_object(expired, object);
    while (rc == 0 && file->kind == ARCHIVE_ROWS && data_effects_next(&records, &row) == 0) {
        rc = expired_keys_add_row(expired, file->part, &row);
        if (job.protocol < PROTOCOL_PACKED_ITEMS && is_target(target) &&
            row.row.key.data[0] == DATA_TABLE_HEAD)
            the_plan.has_packed_collections |= collection_layout_is_packed(row.row.value);
        rc = rc != 0 ? rc : restore_settings_learn(source, &row);
        if (rc == 0 && shifts_ttls)
            rc = ttl_shift_learn(&source->shift, file->part, &row);
        if (rc == 0 && source->has_learned)
            rc = row_router_learn(&source->router, file->part, &row);
    }
    return rc;
}

/* The cluster comes first, because it may hold an unfinished run. */
static bool select_point(struct plan *plan, const struct resp_client_conf *node)
{
    uint32_t chains = job.only != 0 ? job.only | 1u << POINT_SCRIPTS : POINT_ALL_CHAINS;

    if (!job_connect(&job, node) || !restore_abort_read_last(&job, targets(), &plan->last_abort) ||
        !read_runs(plan))
        return false;
    if (find_run(plan, DATA_RESTORE_LOADING, 0, 0) != 0)
        recovery.is_unfinished = is_unfinished;
    recovery.hold = (struct point_hold){.cluster_id = job.cluster_id, .databases = targets()};
    job.inspect = inspect_block;
    if (!recovery_select(&recovery, at_time, chains))
        return false;
    pipeline_close(&job.node);
    return job_connect(&job, node);
}

/* Fails if an option has asked for users that cannot be restored. Writes nothing. */
static bool check_users(bool had_keys)
{
    bool required = users_only || users.deletes_others;

    if (users.skip == RESTORE_USERS_UNWANTED)
        return true;
    backup_users_warn(&job);
    if (job.archive.users.count == 0)
        users.skip = RESTORE_USERS_ABSENT;
    else if (had_keys && !required)
        users.skip = RESTORE_USERS_IN_SERVICE;
    if (!restore_users_check(&users))
        return false;
    if (!required || users.skip == RESTORE_USERS_NOT_SKIPPED)
        return true;
    return job_fail(&job, "cannot restore the users: %s",
                    users.skip == RESTORE_USERS_ABSENT ? "the backup has none"
                                                       : "log in as a user with +acl|setuser");
}

static bool needs_loading(const struct plan *plan, uint32_t database)
{
    const struct restore_status *status = &plan->status[database];

    if (!is_target(database) ||
        restore_rows_count(status, plan->run, DATA_RESTORE_COMMITTED) == status->shards)
        return false;
    return plan->sources[database].count > 0 ||
           (plan->run & RESTORE_RUN_REPLACES &&
            (status->keys > 0 || restore_rows_count(status, 0, DATA_RESTORE_LOADING) > 0));
}

static void warn_of_lost_shards(const struct plan *plan)
{
    for (uint32_t database = first_linearizable(); database < job.databases; database++) {
        uint32_t shards = plan->sources[database].totals.shards;

        if (shards > 1 && plan->status[database].shards == 1)
            job_warn(&job,
                     "database %u has %u shards in the backup, and is restored without shards. To "
                     "get them back, run clockwise database shard %u %u afterwards",
                     plan->sources[database].files->database, shards, database, shards);
    }
}

/* The main connection is idle while database 0 loads, so client_idle or a proxy may have closed it. */
static bool reconnect(void)
{
    pipeline_close(&job.node);
    return job_open(&job, &job.node);
}

/* Replication carries the keys to the other data centres. */
static bool await_dcs(void)
{
    uint32_t confirmed;

    if (!restores_objects())
        return key_scan_probe_dcs(&job);
    if (!watermark_await(&job, WATERMARK_OUTBOUND, job.retry_for_us, &confirmed) ||
        !key_scan_probe_dcs(&job))
        return false;
    for (uint32_t dc = 1; dc < job.dcs; dc++)
        if (!(confirmed & 1u << dc))
            job_warn(&job,
                     "data centre %s may not have received all of database 0 yet: check clockwise "
                     "cluster status",
                     job.dc_names[dc]);
    return true;
}

static void report_expired(const struct expired_keys *expired, uint32_t database, uint64_t end_ms)
{
    char text[TABLE_NUMBER];
    bool is_exact;
    uint64_t count = expired_keys_count(expired, end_ms, &is_exact);

    job.expired_keys += count;
    if (count > 0)
        job_warn(&job, "database %u: %s%s key%s had expired%s", database, is_exact ? "" : "about ",
                 number_count(text, count), count == 1 ? "" : "s",
                 shifts_ttls
                     ? " while the database was loading"
                     : " since the backup. To bring back such keys, restore with --shift-ttls");
}

/* Shifted TTLs run from the start of their own database. */
static bool load_database(struct plan *plan, uint32_t database)
{
    struct restore_source *source = &plan->sources[database];
    const struct expired_keys *expired = &plan->expired[database];
    uint64_t now_ms = 0;

    if (shifts_ttls && !job_read_time(&job, &now_ms))
        return false;
    source->shift.by_ms = now_ms - min_u64(now_ms, expired->point_ms);
    bool loaded = database < first_linearizable()
                      ? restore_objects_load(&job, plan->run, &source->shift, NULL) && reconnect()
                      : restore_rows_load(&job, plan->run, source);

    if (!loaded || !job_read_time(&job, &now_ms))
        return false;
    report_expired(expired, database, now_ms - source->shift.by_ms);
    return true;
}

/* An abort finds no run while the files are verified, and clients can write until database 0 is closed. */
static bool confirm_plan(const struct plan *plan)
{
    uint64_t last_abort;
    bool exist = false;

    if (plan->has_packed_collections)
        return job_fail(&job, "the backup has collections in a newer format than the cluster uses: "
                              "upgrade all nodes first");
    if (!restore_abort_read_last(&job, targets(), &last_abort))
        return false;
    if (last_abort > plan->last_abort)
        return job_fail(&job, "this restore was cancelled by --abort");
    if (!restores_objects())
        return true;
    if (!restore_objects_close(&job))
        return job_fail(&job,
                        "database 0 may be closed: run the same command again, or with --abort");
    if (!plan->expects_empty || (restore_objects_exist(&job, &exist) && !exist))
        return true;
    restore_objects_open(&job);
    return exist && refuse_data(0, false);
}

static bool carry_out(struct plan *plan)
{
    bool available = restores_objects();

    warn_of_lost_shards(plan);
    if (available && !restore_objects_mark(&job, plan->run))
        return false;
    /* Close all databases first, so that no client takes a lock or a job in one that only looks empty. */
    for (uint32_t database = first_linearizable(); database < job.databases; database++)
        if (needs_loading(plan, database) &&
            !restore_rows_begin(&job, plan->run, &plan->sources[database]))
            return false;
    for (uint32_t database = first_linearizable(); database < job.databases; database++)
        if (is_target(database) && !restore_settings_report(&job, &plan->sources[database]))
            return false;
    if (available && plan->run & RESTORE_RUN_REPLACES && !restore_objects_delete(&job))
        return false;
    progress_start(&job.progress, "restore", job.quiet);
    job.progress.total = archive_bytes(&job.archive);
    if (available && !load_database(plan, 0))
        return false;
    if (!scripts_load(&job))
        return false;
    for (uint32_t database = first_linearizable(); database < job.databases; database++)
        if (needs_loading(plan, database) && !load_database(plan, database))
            return false;
    return scripts_commit(&job) && await_dcs();
}

static bool finish_users(bool others_restored)
{
    bool ok = others_restored && restore_users_apply_own(&users);

    if (ok)
        restore_users_report(&users);
    else
        restore_users_advise_retry(&users);
    return ok;
}

static bool fail_unfinished(void)
{
    point_hold_close(&recovery.hold, true);
    if (job.is_cancelled)
        return job_fail(&job, "clients may be writing to that database again; clockwise health "
                              "names those whose restore is unfinished");
    return job_fail(
        &job, "the restore is unfinished: run the same command again, or end it with --abort");
}

/* The users come last, because every connection for the data logs in with the operator's password. */
static bool restore_all(const struct subcommand_call *call)
{
    struct plan *plan = &the_plan;

    if (!select_point(plan, &call->node) || !make_plan(plan) ||
        !check_users(plan->run & RESTORE_RUN_REPLACES && plan->run & RESTORE_RUN_ORDINARY) ||
        !confirm_plan(plan))
        return job_fail(&job, "nothing was written");
    bool loaded = carry_out(plan);
    bool others_restored = loaded && restore_users_apply_others(&users);

    /* The data is complete even if the users have failed. */
    if (!loaded || (restores_objects() && !restore_objects_mark(&job, 0)) ||
        !restore_objects_open(&job))
        return fail_unfinished();
    point_hold_clear(&recovery.hold, &recovery.timeline.points);
    bool ok = finish_users(others_restored);

    if (ok)
        job_summary(&job, "restored");
    else
        job_warn(&job, "the data is restored, and need not be loaded again");
    if (ok && into != NO_DATABASE && !job.quiet)
        printf("the keys are in database %u\n", into);
    if (ok && users.skip == RESTORE_USERS_DENIED)
        return job_fail(&job, "the data is restored, but the users are not. A restore with "
                              "--skip-users succeeds without them");
    return ok;
}

/* This needs neither the data files nor the rights to CW.BACKUP and CW.RESTORE. */
static bool restore_only_users(const struct subcommand_call *call)
{
    if (!recovery_select(&recovery, at_time, 1u << POINT_USERS))
        return job_fail(&job, "nothing was written");
    job.conf = &call->node;
    if (!job_open(&job, &job.node) || !check_users(false))
        return job_fail(&job, "nothing was written");
    return finish_users(restore_users_apply_others(&users));
}

/* The archive is optional, and only loses its holds. */
static bool abort_all(const struct subcommand_call *call)
{
    if (!job_connect(&job, &call->node) || !restore_abort(&job, targets()))
        return false;
    recovery.hold = (struct point_hold){.cluster_id = job.cluster_id, .databases = targets()};
    if (recovery.path != NULL && timeline_is_archive(recovery.path) && recovery_open(&recovery))
        point_hold_clear(&recovery.hold, &recovery.timeline.points);
    return true;
}

static int run(const struct subcommand_call *call)
{
    if (aborts && (users_only || users.deletes_others))
        return subcommand_usage(
            job.name, "--abort changes no users, and excludes --users-only and --replace-users");
    if (shifts_ttls && users_only)
        return subcommand_usage(job.name,
                                "--users-only restores no keys, and takes no --shift-ttls");
    if (call->count > 1 || (call->count == 0 && !aborts))
        return subcommand_usage(
            job.name, "restore needs one directory%s",
            at_time != NULL && call->count > 1 ? ". Put a time with spaces in quotes" : "");
    if (users.skip == RESTORE_USERS_UNWANTED && (users_only || users.deletes_others))
        return subcommand_usage(job.name, "--skip-users excludes --users-only and --replace-users");
    if (users_only && job.replace)
        return subcommand_usage(job.name, "--users-only deletes no keys, and takes no --replace. "
                                          "--replace-users deletes users");
    if (into != NO_DATABASE && __builtin_popcount(job.only) != 1)
        return subcommand_usage(job.name, "--into needs exactly one --db");
    if (job.only != 0 && (users_only || users.deletes_others))
        return subcommand_usage(
            job.name, "--db restores no users, and excludes --users-only and --replace-users");
    if (job.only != 0)
        users.skip = RESTORE_USERS_UNWANTED;
    recovery.path = call->count > 0 ? call->args[0] : NULL;
    bool ok = aborts ? abort_all(call) : users_only ? restore_only_users(call) : restore_all(call);

    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        ttl_shift_free(&the_plan.sources[database].shift);
        row_router_free(&the_plan.sources[database].router);
        expired_keys_free(&the_plan.expired[database]);
    }
    restore_users_close(&users);
    if (job.conf != NULL)
        pipeline_close(&job.node);
    archive_close(&job.archive);
    recovery_close(&recovery);
    return ok ? STATUS_OK : job.status;
}

static int option(int val, const char *argument)
{
    uint64_t database = 0;

    if ((val == JOB_DB || val == JOB_INTO) &&
        !subcommand_parse_number(argument, 0, LIMIT_DATABASES - 1, &database))
        return subcommand_usage(job.name, "%s needs a database's number from 0 to %d",
                                val == JOB_DB ? "--db" : "--into", LIMIT_DATABASES - 1);
    if (val == JOB_DB)
        job.only |= 1u << database;
    if (val == JOB_INTO)
        into = (uint32_t)database;
    if (val == JOB_AT)
        at_time = argument;
    if (val == JOB_SKIP_USERS)
        users.skip = RESTORE_USERS_UNWANTED;
    aborts |= val == JOB_ABORT;
    shifts_ttls |= val == JOB_SHIFT_TTLS;
    users_only |= val == JOB_USERS_ONLY;
    users.deletes_others |= val == JOB_REPLACE_USERS;
    return job_option(&job, val, argument);
}

static const struct option options[] = {{"replace", no_argument, NULL, JOB_REPLACE},
                                        {"at", required_argument, NULL, JOB_AT},
                                        {"db", required_argument, NULL, JOB_DB},
                                        {"into", required_argument, NULL, JOB_INTO},
                                        {"shift-ttls", no_argument, NULL, JOB_SHIFT_TTLS},
                                        {"abort", no_argument, NULL, JOB_ABORT},
                                        {"skip-users", no_argument, NULL, JOB_SKIP_USERS},
                                        {"users-only", no_argument, NULL, JOB_USERS_ONLY},
                                        {"replace-users", no_argument, NULL, JOB_REPLACE_USERS},
                                        {"allow-partial", no_argument, NULL, JOB_ALLOW_PARTIAL},
                                        {"rate", required_argument, NULL, JOB_RATE},
                                        {"retry-for", required_argument, NULL, JOB_RETRY_FOR},
                                        {"quiet", no_argument, NULL, JOB_QUIET},
                                        {0}};

const struct subcommand subcommand_restore = {
    .name = "restore",
    .help =
        "usage: clockwise [CONNECTION OPTIONS] restore [OPTIONS] DIR|ARCHIVE\n"
        "       clockwise [CONNECTION OPTIONS] restore --abort [--db N] [ARCHIVE]\n"
        "\n"
        "Check the backup in DIR, then load it into an empty cluster of any size and partition\n"
        "count. After an interruption, run the same command again. Before it writes, it names the\n"
        "databases that a partial backup lacks. Each database keeps the number of shards that it "
        "has\n"
        "in the cluster, which clockwise database shard can raise before or afterwards.\n"
        "\n"
        "The users come last, if the cluster had no keys. That needs +acl|setuser. Your own\n"
        "login keeps working. The restore says what it leaves out, and how to finish.\n"
        "\n"
        "  --at TIME            take the last recovery point not after TIME (default: the "
        "newest):\n"
        "                       2027-03-14T09:30:00Z, '2027-03-14 09:30', 'today 09:30', '10m "
        "ago'\n"
        "  --db N               restore only database N, while the others serve; may be repeated.\n"
        "                       --replace then deletes only its keys\n"
        "  --into M             put that database into database M, which must be of its kind\n"
        "  --shift-ttls         give each key and hash field the TTL that it had at the backup,\n"
        "                       counted from the start of its database's load\n"
        "  --abort              stop or end a restore. A loading database opens empty. An\n"
        "                       available database 0 keeps its keys, unless you add --replace\n"
        "  --skip-users         leave the cluster's users as they are\n"
        "  --users-only         restore only the users, also in a cluster with keys\n"
        "  --replace-users      restore the users in any case, and DELETE those not in the backup\n"
        "  --allow-partial      go on without an unreachable data centre, which keeps its keys\n"
        "  --replace            accept a cluster with data, and DELETE all its keys "
        "first\n" JOB_OPTIONS_HELP "\n"
        "Exit status: 0 done, 1 failed, 2 cannot connect or log in, 64 wrong usage.\n",
    .options = options,
    .option = option,
    .run = run};

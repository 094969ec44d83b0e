/* The checks before a copy, its way through the databases and primaries, and the summary. */
#include "tools/move/job.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/rand.h"
#include "base/table.h"
#include "tools/lib_subcommand.h"
#include "tools/move/copy/evidence.h"
#include "tools/move/copy/slots.h"
#include "tools/move/export/mirror.h"
#include "tools/move/export/snapshot.h"
#include "tools/move/import/indexes.h"
#include "tools/move/import/sorted_import.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define SAME_SIGNAL_US 100000 /* timeout(1) and sudo deliver one signal twice */

/* Stops the copy if `rc` is an error of the server's. */
static bool succeeded(struct job *job, struct server *s, int rc)
{
    char *why = s->pipe.client.why;
    const char *advice = "";
    bool remote = s == job->remote;

    if (rc == 0)
        return true;
    if (strstr(why, "requires a password") != NULL) {
        advice = remote ? "; put it in the URL or in CLOCKWISE_URL_PASSWORD"
                        : "; set CLOCKWISE_PASSWORD or give --password";
    } else if (remote && strstr(why, "certificate verify failed") != NULL) {
        why[strcspn(why, ";")] = 0; /* that advice names the options for the node */
        advice = "; see --url-cacert and --url-sni";
    } else if ((rc == -ERR_CLOSED || rc == -ERR_FORMAT) && !s->conf.tls && !s->conf.socket) {
        advice = remote ? " (a port that speaks TLS needs rediss://)"
                        : " (a port that speaks TLS needs --tls)";
    }
    job->copy.disconnected = rc != -ERR_INVAL;
    copy_fail(&job->copy, COPY_STOP, "%s (%s): %s%s", s->pipe.address,
              s == &job->copy.source ? "source" : "target", why, advice);
    return false;
}

static const char *target_refusal(struct server *target)
{
    const struct reply *reply;

    if (target->cluster == ANSWER_YES)
        return "the target is a Redis Cluster, which export does not support; export to a single "
               "server, then use redis-cli --cluster import";
    if (target->version < SERVER_VERSION(6, 2))
        return "the target must be Redis 6.2 or newer, or Valkey";
    if (pipeline_call(&target->pipe, &reply, "MULTI", NULL) != 0)
        return NULL;
    if (server_refuses(reply) || reply_is_error(reply, "ERR"))
        return "the target refuses MULTI; its user needs +@transaction";
    if (reply->type == REPLY_ERROR || pipeline_call(&target->pipe, &reply, "EXEC", NULL) != 0)
        return NULL;
    if (reply->type == REPLY_ERROR) /* the transaction may still be open */
        pipeline_abort(&target->pipe, -ERR_CLOSED, "EXEC has failed");
    return server_refuses(reply) ? "the target refuses EXEC; its user needs +@transaction" : NULL;
}

/* A scan of a single shard would look complete. */
static const char *source_refusal(const struct server *source)
{
    if (source->cluster == ANSWER_UNKNOWN)
        return "cannot tell whether the source is a Redis Cluster; its user needs +info";
    if (source->shard_port == ANSWER_UNKNOWN)
        return "cannot tell whether the source is a worker port, which has only some of the keys; "
               "its user needs +info +client|info";
    return NULL;
}

/* A Sentinel refuses the probes, a database, or the primary's password. */
static int open_server(struct job *job, struct server *s)
{
    int rc = server_open(s);

    if (s != job->remote || job->sentinel.count > 0)
        return rc;
    if (rc == 0 && job->master != NULL)
        return server_fail(s, -ERR_INVAL, "this is no Sentinel, which --sentinel-master needs");
    int found = rc == -ERR_INVAL || rc == -ERR_DENIED
                    ? sentinel_open(&job->sentinel, &s->conf, job->master)
                    : -ERR_NOTFOUND;

    if (found != 0)
        return found == -ERR_NOTFOUND ? rc : server_fail(s, found, "%s", job->sentinel.why);
    server_close(s);
    s->conf.host = job->sentinel.primary.host;
    s->conf.port = job->sentinel.primary.port;
    return server_open(s);
}

static bool connect_both(struct job *job)
{
    struct copy *c = &job->copy;

    c->source.copies = c->target.copies = true;
    if ((job->path == NULL && !succeeded(job, &c->source, open_server(job, &c->source))) ||
        (c->output == NULL && !succeeded(job, &c->target, open_server(job, &c->target))))
        return false;
    const char *refusal = job->path == NULL ? source_refusal(&c->source) : NULL;
    if (refusal == NULL && c->output == NULL)
        refusal = target_refusal(&c->target);
    if (!job->node->clockwise)
        copy_fail(c, COPY_STOP, "%s is not a Clockwise node; check --host and --port",
                  job->node->pipe.address);
    else if (refusal != NULL)
        copy_fail(c, COPY_STOP, "%s", refusal);
    if (c->stop[0] != 0)
        return false;
    job->seed = c->source.conf;
    return c->source.cluster != ANSWER_YES ||
           succeeded(job, &c->source, layout_read_slots(&c->source, &job->primaries, job->owners));
}

/* A part of the source is a primary of a Redis Cluster, or the only server. */
static size_t count_parts(const struct job *job)
{
    size_t primaries = buf_len(&job->primaries) / sizeof(struct layout_address);

    return primaries > 0 ? primaries : 1;
}

static int reopen(struct server *s, uint32_t database)
{
    server_close(s);
    s->database = database;
    return server_open(s);
}

static int open_part(struct job *job, size_t index, uint32_t database)
{
    struct server *source = &job->copy.source;

    if (buf_len(&job->primaries) == 0)
        return source->database == database ? 0 : reopen(source, database);
    const struct layout_address *address =
        (struct layout_address *)buf_head(&job->primaries) + index;
    source->conf.host = address->host;
    source->conf.port = address->port;
    return reopen(source, database);
}

/* A slot that moves from a primary not yet scanned to one that has been takes its keys along unseen. */
static void check_slot_owners(struct job *job)
{
    struct server *source = &job->copy.source;
    uint16_t owners[LIMIT_SLOTS];

    if (buf_len(&job->primaries) == 0 || job->copy.stop[0] != 0)
        return;
    source->conf = job->seed;
    if (succeeded(job, source, reopen(source, job->copy.all_databases ? 0 : source->database)) &&
        succeeded(job, source, layout_read_slots(source, &job->primaries, owners)) &&
        memcmp(owners, job->owners, sizeof owners) != 0)
        copy_fail(&job->copy, COPY_STOP,
                  "slots of the Redis Cluster changed their owner during the copy");
    if (job->copy.stop[0] == 0)
        slots_require_stable(&job->copy, &job->primaries, job->owners);
}

/* A primary that has been replaced may still answer. */
static void check_sentinels(struct job *job)
{
    const struct layout_address before = job->sentinel.primary;

    if (job->sentinel.count == 0 || job->copy.stop[0] != 0)
        return;
    if (!sentinel_refresh(&job->sentinel, true))
        copy_doubt(&job->copy, "no Sentinel confirms that %s:%s is still the primary", before.host,
                   before.port);
    else if (memcmp(&before, &job->sentinel.primary, sizeof before) != 0)
        copy_doubt(&job->copy,
                   "the primary has failed over during the copy; repeat it with --replace");
}

static void note_replica(const struct server *source)
{
    if (source->stale == ANSWER_YES)
        fprintf(stderr, "note: the source is a replica that has lost its primary; its data may be "
                        "old or incomplete\n");
    if (source->stale == ANSWER_UNKNOWN)
        fprintf(stderr, "note: cannot tell whether the source is a replica that has lost its "
                        "primary; its user needs +info\n");
}

static void note_other_databases(const struct job *job)
{
    const struct layout_database *all = (const struct layout_database *)buf_head(&job->databases);
    uint32_t own = job->copy.source.database;
    char text[TABLE_NUMBER];
    uint64_t keys = 0;
    struct buf list = {0};

    for (size_t i = 0; i < buf_len(&job->databases) / sizeof *all; i++) {
        if (all[i].number != own) {
            buf_printf(&list, "%s%u", buf_len(&list) > 0 ? ", " : "", all[i].number);
            keys += all[i].keys;
        }
    }
    if (buf_len(&list) > 0)
        fprintf(stderr,
                "note: copying only database %u; keys in the source's other databases: %s (in "
                "%.*s); see --all-databases\n",
                own, keys > 0 ? number_count(text, keys) : "some", (int)buf_len(&list),
                (const char *)buf_head(&list));
    buf_free(&list);
}

/* Only a copy of all databases needs the list, so only that copy waits for it or fails without it. */
static bool list_databases(struct job *job)
{
    struct copy *c = &job->copy;
    uint64_t failing_since_us = 0;
    char why[RESP_WHY];
    int rc;

    do {
        rc = layout_add_databases(&c->source, c->all_databases, &job->databases);
        memcpy(why, c->source.pipe.client.why, sizeof why);
    } while (rc == -ERR_AGAIN && c->all_databases &&
             copy_fail(c, COPY_RETRY, "%s", why) == COPY_RETRY &&
             copy_back_off(c, &failing_since_us));
    if (rc != 0 && c->all_databases)
        succeeded(job, &c->source,
                  server_fail(&c->source, rc == -ERR_AGAIN ? -ERR_INVAL : rc,
                              "cannot list the databases: %s", why));
    else if (rc != 0)
        fprintf(stderr,
                "note: copying only database %u; cannot tell whether the source has keys in other "
                "databases: %s\n",
                c->source.database, why);
    return rc == 0;
}

/* A source that is behind may still lack a whole database, or its first field TTL. So it is probed again. */
static bool await_source(struct job *job)
{
    struct copy *c = &job->copy;

    if (c->source.replica == ANSWER_NO && !(c->source.available && c->all_databases))
        return true;
    evidence_await_source(c);
    return succeeded(job, &c->source, reopen(&c->source, c->source.database));
}

/* Finds the source's databases, and counts the keys to copy. */
static bool survey(struct job *job, uint64_t *total)
{
    struct copy *c = &job->copy;
    bool listed = true;

    if (buf_len(&job->primaries) > 0 && !slots_require_stable(c, &job->primaries, job->owners))
        return false;
    for (size_t i = 0; i < count_parts(job) && c->stop[0] == 0; i++) {
        if (!succeeded(job, &c->source, open_part(job, i, c->source.database)) ||
            !await_source(job))
            return false;
        listed = listed && list_databases(job);
        job->source_bytes +=
            job->node == &c->target && !job->verify ? probe_used_memory(&c->source) : 0;
        *total += c->all_databases || c->match != NULL ? 0 : server_count_keys(&c->source);
    }
    const struct layout_database *all = (const struct layout_database *)buf_head(&job->databases);
    for (size_t i = 0; c->all_databases && !c->match && i < buf_len(&job->databases) / sizeof *all;
         i++)
        *total += all[i].keys;
    if (c->stop[0] != 0)
        return false;
    if (!c->all_databases)
        note_other_databases(job);
    if (buf_len(&job->primaries) == 0)
        note_replica(&c->source);
    if (c->source.mode_assumed || c->target.mode_assumed)
        fprintf(stderr, "note: assuming that database 0 is not linearizable; the Clockwise user "
                        "needs +info to tell\n");
    return true;
}

/* Files. */

static bool show_check(void *arg)
{
    struct job *job = arg;

    job->copy.progress.bytes = job->copy.progress.done = job->file.at + job->aof.size;
    job->copy.progress.total = job->aof.size == 0 ? job->file.size : 0;
    return !copy_stopped(&job->copy);
}

static bool is_running(void *copy)
{
    return !copy_stopped(copy);
}

/* The file is read twice, so that a damaged one writes no key. */
static bool open_file(struct job *job)
{
    struct rdb_file *file = &job->file;
    struct copy *c = &job->copy;
    struct aof *aof = &job->aof;

    *file = (struct rdb_file){.proceed = show_check, .proceed_arg = job};
    *aof = (struct aof){job->options.spool_directory, c->match, c->all_databases,
                        c->source.database, .fd = -1};
    progress_start(&c->progress, job->name, job->quiet);
    c->progress.bytes_only = "checked";
    aof_open(aof, file, job->path);
    progress_clear(&c->progress);
    if (file->failed)
        copy_fail(c, COPY_STOP, "%s: %s%s%s; nothing was written",
                  strcmp(job->path, "-") == 0 ? "standard input" : job->path, aof->part,
                  aof->part[0] != 0 ? ": " : "", file->why);
    else if (aof->writes > 0 && job->verify)
        copy_fail(
            c, COPY_STOP,
            "--verify cannot compare the commands of an append-only file; load it into a Redis, "
            "and compare with that");
    else if (aof->lacks_increments && !job->base_only)
        copy_doubt(c,
                   "%s is only the base of an append-only file, and lacks the writes in its "
                   ".incr.aof files; import the whole directory, or accept that with --base-only",
                   job->path);
    file->proceed = is_running;
    file->proceed_arg = c;
    return c->stop[0] == 0;
}

static bool survey_file(struct job *job, uint64_t *total)
{
    struct copy *c = &job->copy;
    size_t count;
    const struct rdb_section *sections = rdb_file_sections(&job->file, &count);

    for (const struct rdb_section *s = sections; count-- > 0; s++) {
        if (s->database == RDB_FUNCTIONS)
            continue;
        if (!succeeded(job, &c->target,
                       layout_add_database(&c->target, &job->databases, s->database, s->records)))
            return false;
        if (c->match == NULL && (c->all_databases || s->database == c->source.database))
            *total += s->records;
    }
    if (!c->all_databases)
        note_other_databases(job);
    return true;
}

/* Copying. */

/* A copy of all databases goes on after a database that one side refuses. */
static bool selected(struct job *job, struct server *s, int rc)
{
    if (rc != -ERR_INVAL || !job->copy.all_databases)
        return succeeded(job, s, rc);
    progress_clear(&job->copy.progress);
    printf("not moved: database %u: %s (%s): %s\n", s->database, s->pipe.address,
           s == &job->copy.source ? "source" : "target", s->pipe.client.why);
    job->copy.databases_left++;
    return false;
}

static void copy_parts(struct job *job, uint32_t from)
{
    struct copy *c = &job->copy;

    for (size_t i = 0; i < count_parts(job) && !copy_stopped(c); i++) {
        if (!selected(job, &c->source, open_part(job, i, from)))
            return;
        if (c->source.available && !job->checks_presence)
            evidence_await_source(c);
        if (i == 0 && !job->verify && !job->checks_presence)
            indexes_from_server(c);
        if (job->checks_presence)
            verify_presence(c);
        else if (job->verify)
            verify_server(c, buf_len(&job->primaries) > 0 ? job->owners : NULL, i);
        else if (c->output != NULL && !c->source.available && !job->scans && snapshot_is_allowed(c))
            snapshot_export(c);
        else
            batch_copy_all(c);
    }
}

static void copy_keys(struct job *job, uint32_t from)
{
    if (job->path == NULL) {
        copy_parts(job, from);
        return;
    }
    job->copy.source.database = from;
    (job->verify ? verify_file : load_database)(&job->copy, &job->file);
}

/* Only a user with all keys can have closed the gate, so no key escapes the user's patterns. */
static struct sorted_import *begin_sorting(struct job *job, uint32_t from)
{
    const struct layout_database *all = (const struct layout_database *)buf_head(&job->databases);
    struct copy *c = &job->copy;
    struct sorted_import_options options = {.target = &c->target,
                                            .spool_directory = job->options.spool_directory,
                                            .keys = c->all_databases ? 0 : c->progress.total,
                                            .bytes = job->path != NULL ? job->file.size
                                                                       : job->source_bytes};

    for (size_t i = 0; i < buf_len(&job->databases) / sizeof *all; i++)
        options.keys = all[i].number == from ? max_u64(options.keys, all[i].keys) : options.keys;
    return c->target.gate != NULL && job->node == &c->target && !job->checks_presence &&
                   server_has_keys(&c->target) == ANSWER_NO
               ? sorted_import_begin(c, &options)
               : NULL;
}

static void copy_database(struct job *job, uint32_t from, uint32_t to)
{
    struct copy *c = &job->copy;

    if (c->output != NULL) {
        c->listed_database = from;
        rdb_output_select(c->output, to);
        copy_parts(job, from);
        return;
    }
    if (c->target.database != to && !selected(job, &c->target, reopen(&c->target, to)))
        return;
    struct evidence before = c->target.clockwise ? evidence_before(c) : (struct evidence){0};

    c->check_existing = !c->replace && server_has_keys(&c->target) != ANSWER_NO;
    c->listed_database = from;
    struct sorted_import *sorted = begin_sorting(job, from);

    copy_keys(job, from);
    if (sorted != NULL && !sorted_import_end(sorted) &&
        (job->path != NULL || succeeded(job, &c->source, reopen(&c->source, from)))) {
        /* Another import may have written meanwhile. But an available database has keys of this one. */
        c->check_existing = !c->replace && !c->target.available;
        job->file.failed = false;
        copy_keys(job, from);
    }
    if (c->target.clockwise)
        evidence_after(c, &before);
}

static void interrupt(int number)
{
    static _Atomic uint64_t first_us;

    if (!copy_interrupted) {
        first_us = clock_mono_us();
        copy_interrupted = number;
    } else if (clock_mono_us() - first_us > SAME_SIGNAL_US) {
        signal(number, SIG_DFL);
        raise(number);
    }
}

/* The first signal ends the copy cleanly, and the second kills the tool. */
static void catch_signals(void)
{
    const struct sigaction action = {.sa_handler = interrupt, .sa_flags = SA_RESTART};

    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
}

/* Afterwards, job->databases counts the keys that were moved. */
static void copy_databases(struct job *job)
{
    struct copy *c = &job->copy;
    struct layout_database *all = (struct layout_database *)buf_head(&job->databases);

    if (!c->all_databases)
        copy_database(job, c->source.database, c->target.database);
    for (size_t i = 0; c->all_databases && i < buf_len(&job->databases) / sizeof *all; i++) {
        uint64_t before = c->progress.keys;

        if (!copy_stopped(c))
            copy_database(job, all[i].number, all[i].number);
        if (!job->checks_presence)
            all[i].keys = c->progress.keys - before;
    }
}

static void copy_all(struct job *job)
{
    struct copy *c = &job->copy;
    enum functions_action action = job->verify  ? FUNCTIONS_VERIFY
                                   : c->replace ? FUNCTIONS_REPLACE
                                                : FUNCTIONS_ADD;
    /* Redis counts the evictions of all its databases together. */
    struct evidence before = c->target.clockwise ? (struct evidence){0} : evidence_before(c);

    catch_signals();
    if (job->path != NULL)
        functions_from_file(c, &job->file, action);
    else
        functions_from_server(c, action);
    if (job->path != NULL && !job->verify)
        indexes_from_file(c, &job->file);
    /* A database that is empty only at the source differs too. */
    if (job->verify && c->all_databases)
        succeeded(job, &c->target, layout_add_databases(&c->target, true, &job->databases));
    copy_databases(job);
    /* The copy has failed anyway, and a connection may have no database. */
    if (c->databases_left > 0) {
        marker_check_all(c);
        return;
    }
    /* A replica may have been given another primary meanwhile. */
    if (job->path == NULL && c->source.replica != ANSWER_NO)
        evidence_await_source(c);
    check_slot_owners(job);
    check_sentinels(job);
    bool knows_evictions = c->target.clockwise || evidence_after(c, &before);

    marker_check_all(c);
    job->checks_presence = (!knows_evictions || c->lacks_marker) && !job->verify &&
                           c->rejected == 0 && c->stop[0] == 0;
    if (job->checks_presence && job->path != NULL)
        copy_doubt(c, "cannot tell whether the target was flushed meanwhile; its user needs +set "
                      "+get for the keys *:clockwise-partial:*");
    else if (job->checks_presence)
        copy_databases(job);
}

/* The file gets the source's times. */
static void write_file(struct job *job)
{
    struct copy *c = &job->copy;

    c->target.ahead_ms = c->source.ahead_ms;
    c->target.clock_known = c->target.knows_field_ttls = true;
    catch_signals();
    if (rdb_output_open(c->output)) {
        functions_from_server(c, FUNCTIONS_ADD);
        copy_databases(job);
    }
    rdb_output_close(c->output);
}

static void print_count(const char *label, uint64_t count)
{
    char text[TABLE_NUMBER];

    if (count > 0)
        printf("  %s: %s\n", label, number_count(text, count));
}

static void print_summary(const struct job *job)
{
    const struct copy *c = &job->copy;
    double seconds = progress_seconds(&c->progress);
    const struct layout_database *all = (const struct layout_database *)buf_head(&job->databases);
    char text[4][TABLE_NUMBER];

    printf("%sed %s %s (%s) in %.1f s, %s keys/s; %s not moved", job->name,
           number_count(text[0], c->progress.keys), c->progress.keys == 1 ? "key" : "keys",
           number_bytes(text[1], c->progress.bytes), seconds,
           number_count(text[2], (uint64_t)((double)c->progress.keys / seconds)),
           number_count(text[3], c->existing + c->rejected));
    if (c->databases_left > 0)
        printf(", and %u whole %s", c->databases_left,
               c->databases_left == 1 ? "database" : "databases");
    putchar('\n');
    for (size_t i = 0; c->all_databases && i < buf_len(&job->databases) / sizeof *all; i++)
        printf("  database %u: %s\n", all[i].number, number_count(text[0], all[i].keys));
    for (size_t type = 0; type < KEY_TYPES; type++)
        print_count(copy_commands[type].type, c->moved[type]);
    print_count("function libraries", c->libraries);
    print_count("writes followed", c->followed);
    print_count("moved without their older siblings", c->with_siblings);
    print_count("moved without the TTLs of their fields", c->without_field_ttls);
    print_count("not moved, because the target has them", c->existing);
    print_count("not moved, for the reasons above", c->rejected);
    print_count("search indexes not moved", c->indexes);
    print_count("left out, because they have a lease", c->leased);
    print_count("expired or deleted at the source meanwhile", c->gone);
}

static void print_comparison(const struct copy *c)
{
    char text[3][TABLE_NUMBER];

    printf("compared %s %s (%s) in %.1f s; %s %s\n", number_count(text[0], c->progress.keys),
           c->progress.keys == 1 ? "key" : "keys", number_bytes(text[1], c->progress.bytes),
           progress_seconds(&c->progress), number_count(text[2], c->different),
           c->different == 1 ? "differs" : "differ");
}

/* The same for a repetition, and different for imports that may run side by side. */
static uint64_t identify(const struct job *job, uint32_t databases)
{
    const struct copy *c = &job->copy;
    char *path = job->path != NULL ? realpath(job->path, NULL) : NULL;
    const char *const parts[] = {path, job->url.host, job->url.port, job->master, c->match};
    uint64_t hash = job->path != NULL && path == NULL
                        ? rand_id()
                        : (uint64_t)job->url.database << LIMIT_DATABASES | databases;

    for (size_t i = 0; i < sizeof parts / sizeof *parts; i++)
        hash = hash64_seed(parts[i] != NULL ? parts[i] : "",
                           parts[i] != NULL ? strlen(parts[i]) : 0, hash);
    free(path);
    return hash;
}

/* The copy would overwrite what clients write meanwhile. */
static bool exclude_writers(struct job *job)
{
    struct copy *c = &job->copy;
    const struct layout_database *all = (const struct layout_database *)buf_head(&job->databases);
    uint32_t databases = c->all_databases ? 0 : 1u << c->target.database % LIMIT_DATABASES;

    if (job->verify || job->allows_writes || c->output != NULL || !c->target.clockwise)
        return true;
    for (size_t i = 0; c->all_databases && i < buf_len(&job->databases) / sizeof *all; i++)
        databases |= all[i].number < LIMIT_DATABASES ? 1u << all[i].number : 0;
    catch_signals();
    exclusion_begin(&job->exclusion, c, databases, identify(job, databases));
    return c->stop[0] == 0 && (c->target.gate == NULL ||
                               succeeded(job, &c->target, reopen(&c->target, c->target.database)));
}

/* Copies or compares the keys. Returns whether it has begun. */
static bool run_pass(struct job *job)
{
    struct copy *c = &job->copy;
    uint64_t total = 0;

    c->progress.quiet = true; /* until the copy starts */
    if (!connect_both(job) ||
        !(job->path != NULL ? survey_file(job, &total) : survey(job, &total)) ||
        !exclude_writers(job))
        return false;
    progress_start(&c->progress, job->verify ? "verify" : job->name, job->quiet);
    c->progress.total = total;
    (c->output != NULL ? write_file : copy_all)(job);
    progress_clear(&c->progress);
    if (c->output != NULL && c->stop[0] != 0)
        return false;
    if (job->verify)
        print_comparison(c);
    else
        print_summary(job);
    return true;
}

static bool is_exact(const struct job *job)
{
    return (job->follow && job->node == &job->copy.target) || job->aof.writes > 0;
}

/* Follows a server, or replays an append-only file. Returns whether it has written keys. */
static bool run_follow(struct job *job)
{
    struct copy *c = &job->copy;

    if (!connect_both(job))
        return false;
    if (c->source.clockwise) {
        copy_fail(c, COPY_STOP, "only Redis and Valkey can be followed; " COPY_WITHOUT_FOLLOW);
        return false;
    }
    progress_start(&c->progress, job->name, job->quiet);
    catch_signals();
    job->options.sentinel = job->sentinel.count > 0 ? &job->sentinel : NULL;
    if (job->follow)
        job->can_continue = follow_run(c, &job->options);
    else
        follow_replay(c, &job->options, job->path, &job->file, &job->aof);
    progress_clear(&c->progress);
    if (c->stop[0] != 0 && c->progress.done + c->followed == 0)
        return false;
    print_summary(job);
    return true;
}

/* Keeps a server up to date. Returns whether it has written keys. */
static bool run_mirror(struct job *job)
{
    struct copy *c = &job->copy;

    if (!connect_both(job))
        return false;
    progress_start(&c->progress, job->name, job->quiet);
    catch_signals();
    bool has_written = mirror_run(c);

    check_sentinels(job);
    progress_clear(&c->progress);
    if (has_written)
        print_summary(job);
    return has_written;
}

static bool run(struct job *job)
{
    if (is_exact(job))
        return run_follow(job);
    return job->follow ? run_mirror(job) : run_pass(job) && !job->verify;
}

static void disconnect(struct job *job)
{
    server_close(&job->copy.source);
    server_close(&job->copy.target);
    exclusion_end(&job->exclusion, &job->copy);
    buf_free(&job->primaries);
    buf_free(&job->databases);
    if (fflush(stdout) != 0 || ferror(stdout))
        copy_fail(&job->copy, COPY_STOP, "cannot write the report to standard output");
}

int job_run(struct job *job)
{
    struct copy *c = &job->copy;

    rand_bytes(&c->run_id, sizeof c->run_id);
    c->retry_us = COPY_RETRY_US;
    job->file.fd = job->aof.fd = -1;
    bool has_written = (job->path == NULL || open_file(job)) && run(job);

    disconnect(job);
    bool incomplete = has_written && c->stop[0] != 0;

    job->verify |= c->needs_comparison;
    if (job->follow && job->verify && c->stop[0] == 0) {
        run_pass(job);
        disconnect(job);
    }
    if (c->stop[0] != 0)
        fprintf(stderr, "clockwise: %s\n", c->stop);
    if (c->doubt[0] != 0)
        fprintf(stderr, "clockwise: %s\n", c->doubt);
    if (job->can_continue)
        copy_note(c,
                  "to continue the import, run it again within %u s, also at a promoted replica; "
                  "clients cannot write until then, unless you run clockwise import --end",
                  WRITER_LEASE_MS / 1000);
    else if (incomplete && is_exact(job))
        fprintf(stderr,
                "clockwise: the import is incomplete; to start again, empty its databases\n");
    else if (incomplete)
        fprintf(stderr, "clockwise: the %s is incomplete; to finish it, repeat it with --replace\n",
                job->name);
    if (job->file.fd >= 0)
        close(job->file.fd);
    if (job->aof.fd >= 0)
        close(job->aof.fd);
    rdb_file_free(&job->file);
    buf_free(&c->items);
    buf_free(&c->words);
    if (c->disconnected)
        return STATUS_UNREACHABLE;
    uint64_t missed = c->existing + c->rejected + c->with_siblings + c->without_field_ttls +
                      c->databases_left + c->different + c->lacks_indexes;
    return c->stop[0] != 0 || c->doubt[0] != 0 || missed > 0 ? STATUS_FAILED : STATUS_OK;
}

int job_end_imports(struct job *job, uint32_t databases)
{
    struct copy *c = &job->copy;

    c->retry_us = COPY_RETRY_US;
    c->progress.quiet = true;
    if (succeeded(job, &c->target, server_open(&c->target)))
        exclusion_end_all(c, databases);
    disconnect(job);
    if (c->stop[0] == 0)
        return STATUS_OK;
    fprintf(stderr, "clockwise: %s\n", c->stop);
    return c->disconnected ? STATUS_UNREACHABLE : STATUS_FAILED;
}

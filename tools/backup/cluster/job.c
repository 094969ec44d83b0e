/* Options, the connection, messages and retries of backup and restore. */
#include "tools/backup/cluster/job.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/log.h"
#include "base/number.h"
#include "base/table.h"
#include "base/text.h"
#include "core/protocol.h"
#include "ipc/sockaddr.h"
#include "tools/lib_secret.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <time.h>

#define INTERFACE         1 /* of CW.BACKUP and CW.RESTORE */
#define TIMEOUT_MS        60000
#define LEADER_CONNECT_MS 2000
#define PAUSE_NS          200000000
#define HIGH_RATE         (100u << 20)

int job_option(struct job *job, int val, const char *argument)
{
    if (val == JOB_RATE && !subcommand_parse_bytes(argument, &job->throttle.per_second))
        return subcommand_usage(job->name, "--rate needs bytes per second, such as 20mb");
    if (val == JOB_RETRY_FOR && !subcommand_parse_duration(argument, &job->retry_for_us))
        return subcommand_usage(job->name, "--retry-for needs a duration such as 90s or 5m");
    if (val == JOB_RETRY_FOR)
        job->store_retry_for_us = max_u64(job->retry_for_us, 1);
    job->quiet |= val == JOB_QUIET;
    job->verify |= val == JOB_VERIFY;
    job->allow_partial |= val == JOB_ALLOW_PARTIAL;
    job->replace |= val == JOB_REPLACE;
    job->skips_users |= val == JOB_SKIP_USERS;
    return 0;
}

/* Messages. */

__attribute__((format(printf, 3, 0))) static void print(struct job *job, const char *prefix,
                                                        const char *format, va_list arguments)
{
    progress_clear(&job->progress);
    flockfile(stderr);
    fprintf(stderr, "clockwise: %s", prefix);
    vfprintf(stderr, format, arguments);
    fputc('\n', stderr);
    funlockfile(stderr);
}

bool job_fail(struct job *job, const char *format, ...)
{
    char start[256];
    va_list arguments;

    va_start(arguments, format);
    print(job, "", format, arguments);
    va_end(arguments);
    /* A server's error has the same words. */
    va_start(arguments, format);
    vsnprintf(start, sizeof start, format, arguments);
    va_end(arguments);
    if (strstr(start, JOB_CANCELLED) != NULL)
        job->is_cancelled = true;
    return false;
}

void job_warn(struct job *job, const char *format, ...)
{
    va_list arguments;

    va_start(arguments, format);
    print(job, "warning: ", format, arguments);
    va_end(arguments);
}

bool job_archive_ok(struct job *job, bool ok)
{
    return ok || job_fail(job, "%s", job->archive.why);
}

void job_note_round_trip(uint64_t *least_us, uint64_t sent_us)
{
    uint64_t us = clock_mono_us() - sent_us;

    if (*least_us == 0 || us < *least_us)
        *least_us = us;
}

size_t job_window_bytes(const struct job *job, uint64_t round_trip_us)
{
    uint64_t rate = job->throttle.per_second;

    if (rate == 0 || rate > JOB_DEFAULT_RATE)
        rate = JOB_DEFAULT_RATE;
    return min_u64(rate * round_trip_us / 1000000, JOB_WINDOW_MOST);
}

bool job_hurries(const struct job *job)
{
    return job->throttle.per_second == 0 || job->throttle.per_second >= HIGH_RATE;
}

/* A round trip to a busy node takes longer than the work on a small page. Compressed rows cost it little time, so their pages hold more. */
size_t job_page_bytes(const struct job *job, uint64_t plain_bytes, uint64_t batch_bytes)
{
    return job_hurries(job) ? clamp_u64(plain_bytes * ROW_BATCH_BYTES / max_u64(batch_bytes, 1),
                                        ROW_BATCH_BYTES, JOB_PAGE_MOST)
                            : JOB_PAGE_BYTES;
}

bool job_unexpected_reply(struct job *job)
{
    return job_fail(job, "%s sent an unexpected reply; use the clockwise tool of its version",
                    job->node.address);
}

/* The connection. */

static bool fail_to_connect(struct job *job, const struct pipeline *p)
{
    job->status = STATUS_UNREACHABLE;
    return job_fail(job, "%s: %s%s", p->address, p->client.why, pipeline_tls_advice(p, job->conf));
}

bool job_open(struct job *job, struct pipeline *p)
{
    if (pipeline_open(p, job->conf) != 0)
        return fail_to_connect(job, p);
    p->client.timeout_ms = job->timeout_ms != 0 ? job->timeout_ms : TIMEOUT_MS;
    p->max_reply = LIMIT_FRAME;
    return job_enter_gate(job, p);
}

/* The gate is open. An import has its own words for that. */
static bool fail_cancelled(struct job *job)
{
    return strcmp(job->gate.command, "CW.RESTORE") == 0 &&
           job_fail(job, "database 0: " JOB_CANCELLED);
}

bool job_enter_gate(struct job *job, struct pipeline *p)
{
    int rc = job->gate.token != 0 ? gate_call(p, &job->gate, "ENTER", NULL) : 0;

    return rc == 0 || (rc == -ERR_NOTFOUND ? fail_cancelled(job)
                                           : job_fail(job, "database 0: %s", p->client.why));
}

void job_note_error(struct job *job, const struct reply *reply)
{
    snprintf(job->error, sizeof job->error, "%.*s", (int)reply->text.len,
             (const char *)reply->text.data);
}

bool job_lost_connection(struct job *job, const struct pipeline *p)
{
    struct pipeline fresh;
    bool is_cancelled = false;

    job->has_lost_connection = true;
    if (job->gate.token != 0) {
        is_cancelled = pipeline_open(&fresh, job->conf) == 0 &&
                       gate_call(&fresh, &job->gate, "ENTER", NULL) == -ERR_NOTFOUND;
        pipeline_close(&fresh);
    }
    return is_cancelled ? fail_cancelled(job)
                        : job_fail(job, "lost the connection to %s: %s", p->address, p->client.why);
}

static void request_info(struct pipeline *p)
{
    pipeline_command(p, 2, (struct slice[]){slice_str("CW.BACKUP"), slice_str("INFO")});
}

/* The address may lead to another node now. */
static bool is_same_ring(const struct job *job, const struct reply *info)
{
    return slice_equal(reply_at(info, 1)->text, slice_str(job->cluster)) &&
           (job->cluster_id == 0 || (uint64_t)reply_at(info, 10)->number == job->cluster_id) &&
           (job->dcs == 1 ||
            slice_equal(reply_at(reply_at(info, 8), 0)->text, slice_str(job->dc_names[0])));
}

/* `seen` is the tool's address as its node sees it. A proxy or a tunnel has a port of its own. */
static bool is_connected_directly(const struct job *job, struct slice seen)
{
    struct sockaddr_storage address = {0};
    char host[LIMIT_ADDR], end[8];
    uint16_t port;

    getsockname(job->node.client.wire.fd, (struct sockaddr *)&address,
                &(socklen_t){sizeof address});
    sockaddr_read(&address, host, &port);
    size_t len = (size_t)snprintf(end, sizeof end, ":%u", port);

    return seen.len > len && memcmp(seen.data + seen.len - len, end, len) == 0;
}

/* Behind a tunnel or a NAT, the announced address may lead nowhere, or to another server, which must not get the password. */
struct pipeline *job_open_leader(struct job *job, uint32_t database, uint32_t shard,
                                 uint32_t timeout_ms)
{
    char host[LIMIT_HOST], port[NUMBER_INT64_SIZE], digits[2][NUMBER_INT64_SIZE];
    struct resp_client_conf conf = *job->conf;
    struct pipeline *p;
    const struct reply *reply;

    /* The login for a Unix socket has no TLS, and must not cross the network. */
    if (job->lacks_direct_route || job->cluster_id == 0 || conf.socket != NULL)
        return NULL;
    pipeline_command(&job->node, 4,
                     (struct slice[]){slice_str("CW.BACKUP"), slice_str("LEADER"),
                                      number_format_int64(database, digits[0]),
                                      number_format_int64(shard, digits[1])});
    /* A backup would repeat an unanswered command later. */
    bool has_reply = job->node.keeps_commands ? job_receive(job, &job->node, &reply)
                                              : pipeline_read(&job->node, &reply) == 0;

    if (!has_reply || reply_at(reply, 1)->type != REPLY_INTEGER ||
        !is_connected_directly(job, reply_at(reply, 2)->text) || (p = malloc(sizeof *p)) == NULL)
        return NULL;
    snprintf(host, sizeof host, "%.*s", (int)reply[1].text.len, (const char *)reply[1].text.data);
    snprintf(port, sizeof port, "%" PRId64, reply_at(reply, 1)->number);
    conf.host = host;
    conf.port = port;
    conf.timeout_ms = LEADER_CONNECT_MS;
    pipeline_open(p, &conf);
    request_info(p);
    job->lacks_direct_route =
        pipeline_read(p, &reply) != 0 || !is_same_ring(job, reply) ||
        (job->gate.token != 0 && gate_call(p, &job->gate, "ENTER", NULL) != 0);
    p->client.timeout_ms = timeout_ms;
    p->max_reply = LIMIT_FRAME;
    if (job->lacks_direct_route)
        job_close_leader(&p);
    return p;
}

void job_close_leader(struct pipeline **p)
{
    if (*p != NULL)
        pipeline_close(*p);
    free(*p);
    *p = NULL;
}

static void try_to_reconnect(struct job *job)
{
    const struct reply *info;
    struct pipeline fresh;

    pipeline_open(&fresh, job->conf);
    request_info(&fresh);
    if (pipeline_read(&fresh, &info) != 0 || !is_same_ring(job, info)) {
        pipeline_close(&fresh);
        return;
    }
    job_warn(job, "reconnected to %s: %s", job->node.address, job->node.client.why);
    pipeline_resend(&job->node, &fresh);
    job->reconnects++;
}

/* --follow can start again at another member, so it waits no longer than the work that it would lose has taken. */
static uint64_t reconnect_for_us(const struct job *job, uint64_t waiting_since_us)
{
    return job->interval_us == 0 ? job->retry_for_us
                                 : min_u64(job->retry_for_us, waiting_since_us - job->connected_us);
}

/* A caller that has set its own timeout wants to leave a silent node. */
static bool may_reconnect(const struct job *job, int rc)
{
    return (rc == -ERR_CLOSED || (rc == -ERR_TIMEOUT && job->timeout_ms == 0)) &&
           (job->interrupted == NULL || !*job->interrupted);
}

bool job_receive(struct job *job, struct pipeline *p, const struct reply **reply)
{
    uint64_t started_us = clock_mono_us();
    int rc = pipeline_read(p, reply);
    uint64_t until_us = clock_mono_us() + reconnect_for_us(job, started_us);

    ASSERT(!p->keeps_commands || p == &job->node);
    while (p->keeps_commands && may_reconnect(job, rc) &&
           clock_mono_us() + PAUSE_NS / 1000 < until_us) {
        nanosleep(&(struct timespec){.tv_nsec = PAUSE_NS}, NULL);
        try_to_reconnect(job);
        rc = pipeline_read(p, reply);
    }
    return rc == 0 || job_lost_connection(job, p);
}

bool job_read(struct job *job, struct pipeline *p, const struct reply **reply)
{
    if (!job_receive(job, p, reply))
        return false;
    if ((*reply)->type == REPLY_ERROR)
        job_note_error(job, *reply);
    return true;
}

static bool take_shards(struct job *job, const struct reply *info)
{
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        int64_t shards = reply_at(reply_at(info, 6), database)->number;

        if (shards < 0 || shards > LIMIT_SHARDS || (shards & (shards - 1)) != 0)
            return job_unexpected_reply(job);
        job->shard_bits[database] = shards > 0 ? (uint8_t)__builtin_ctz((uint32_t)shards) : 0;
    }
    return true;
}

static bool take_dcs(struct job *job, const struct reply *names)
{
    if (names->number > LIMIT_DATACENTERS)
        return job_unexpected_reply(job);
    job->dcs = names->number > 1 ? (uint32_t)names->number : 1;
    for (uint32_t dc = 0; dc < names->number; dc++) {
        struct slice name = reply_at(names, dc)->text;

        snprintf(job->dc_names[dc], LIMIT_NAME, "%.*s", (int)name.len, (const char *)name.data);
    }
    return true;
}

bool job_refresh_shards(struct job *job)
{
    const struct reply *info;

    request_info(&job->node);
    if (!job_receive(job, &job->node, &info))
        return false;
    return info->type == REPLY_ERROR || take_shards(job, info);
}

bool job_read_time(struct job *job, uint64_t *now_ms)
{
    const struct reply *info;

    do {
        request_info(&job->node);
        if (!job_read(job, &job->node, &info))
            return false;
    } while (info->type == REPLY_ERROR && job_retry(job, job->node.address));
    *now_ms = (uint64_t)reply_at(info, 5)->number;
    return info->type != REPLY_ERROR;
}

void job_begin_command_on(const struct job *job, struct pipeline *p, const char *name,
                          uint32_t database, uint32_t shard, size_t more)
{
    bool sharded = job->shard_bits[database] > 0;

    pipeline_begin(p, (sharded ? 5 : 3) + more);
    pipeline_text(p, name);
    pipeline_text(p, "DATABASE");
    pipeline_number(p, database);
    if (sharded) {
        pipeline_text(p, "SHARD");
        pipeline_number(p, shard);
    }
}

void job_begin_command(struct job *job, const char *name, uint32_t database, uint32_t shard,
                       size_t more)
{
    job_begin_command_on(job, &job->node, name, database, shard, more);
}

bool job_connect(struct job *job, const struct resp_client_conf *conf)
{
    const struct reply *info;

    job->conf = conf;
    if (!job_open(job, &job->node))
        return false;
    uint32_t timeout_ms = job->node.client.timeout_ms;

    /* A hung node still accepts connections. --follow can try another member, so it waits only as long as for a login. */
    if (job->interval_us != 0 && conf->timeout_ms < timeout_ms)
        job->node.client.timeout_ms = conf->timeout_ms;
    do {
        request_info(&job->node);
        if (pipeline_read(&job->node, &info) != 0)
            return fail_to_connect(job, &job->node);
        if (info->type == REPLY_ERROR)
            job_note_error(job, info);
        if (reply_is_error(info, "ERR unknown command"))
            return job_fail(job, "%s is not a Clockwise node, or its version has no %s",
                            job->node.address, job->name);
        if (reply_is_error(info, "NOAUTH") || reply_is_error(info, "NOPERM"))
            job->status = STATUS_UNREACHABLE;
        if (info->type == REPLY_ERROR && !job_retry(job, job->node.address))
            return false;
    } while (info->type == REPLY_ERROR);
    job->node.client.timeout_ms = timeout_ms;
    int64_t partitions = reply_at(info, 2)->number, databases = reply_at(info, 3)->number;
    struct slice cluster = reply_at(info, 1)->text, name = reply_at(info, 11)->text;

    if (reply_at(info, 0)->number != INTERFACE || partitions < ARCHIVE_PARTS ||
        partitions > LIMIT_SLOTS || databases < 1 || databases > LIMIT_DATABASES ||
        cluster.len == 0)
        return job_unexpected_reply(job);
    snprintf(job->cluster, sizeof job->cluster, "%.*s", (int)cluster.len,
             (const char *)cluster.data);
    snprintf(job->node_name, sizeof job->node_name, "%.*s", (int)name.len, (const char *)name.data);
    job->partitions = (uint32_t)partitions;
    job->databases = (uint32_t)databases;
    job->db0_linearizable = reply_at(info, 4)->number != 0;
    job->started_ms = (uint64_t)reply_at(info, 5)->number;
    job->protocol = (uint8_t)reply_at(info, 9)->number;
    /* The oldest releases do not send their version. */
    if (info->number <= 9 || (job->protocol != 0 && job->protocol < PROTOCOL_OLDEST))
        return job_fail(job,
                        "the cluster of %s speaks a protocol below %u: use the clockwise of its "
                        "release, or finish its upgrade",
                        job->node.address, PROTOCOL_OLDEST);
    job->cluster_id = (uint64_t)reply_at(info, 10)->number;
    job->failing_since_us = 0;
    job->connected_us = clock_mono_us();
    /* The requests of a restore must not run twice. */
    job->node.keeps_commands = strcmp(job->name, "restore") != 0;
    return take_shards(job, info) && take_dcs(job, reply_at(info, 8));
}

/* Retries. */

bool job_error_is_transient(const struct job *job)
{
    static const char *const prefixes[] = {"TRYAGAIN ", "CLUSTERDOWN ", "TIMEOUT ", "UNKNOWN ",
                                           "NOQUORUM ", "BUSY ",        "CORRUPT "};

    for (size_t i = 0; i < sizeof prefixes / sizeof *prefixes; i++)
        if (strncmp(job->error, prefixes[i], strlen(prefixes[i])) == 0)
            return true;
    return false;
}

bool job_may_retry(struct job *job)
{
    uint64_t now_us = clock_mono_us();

    if (job->failing_since_us == 0)
        job->failing_since_us = now_us;
    if (now_us - job->failing_since_us >= job->retry_for_us)
        return false;
    nanosleep(&(struct timespec){.tv_nsec = PAUSE_NS}, NULL);
    return true;
}

bool job_retry(struct job *job, const char *subject)
{
    bool transient = job_error_is_transient(job);
    bool advise = transient && strstr(job->error, "clockwise ") == NULL;

    return (transient && job_may_retry(job)) ||
           job_fail(job, "%s: %s%s", subject, job->error, advise ? "; run clockwise health" : "");
}

void job_throttle(struct job *job, uint64_t bytes)
{
    static _Atomic uint32_t waiting;

    job->has_advanced = true;
    throttle_charge(&job->throttle, bytes * ++waiting);
    waiting--;
}

void job_advance(struct job *job, uint64_t bytes)
{
    job->failing_since_us = 0;
    progress_show(&job->progress);
    job_throttle(job, bytes);
}

/* The backup as a whole. */

bool job_verify_file(struct job *job, const struct archive_file *file)
{
    struct archive_stream stream;
    struct slice records;
    uint64_t bytes_before = job->progress.bytes;
    bool ok = archive_read_begin(&stream, &job->archive, file);

    while (ok && (ok = archive_read(&stream, &records)) && records.len > 0) {
        int rc = job->inspect != NULL ? job->inspect(file, records) : 0;

        if (rc == -ERR_NOMEM && job->archive.packs != NULL)
            job->archive.packs->storage->unreachable = true; /* it is no damage */
        ok = rc == 0 || archive_fail(&job->archive, stream.name, "%s",
                                     rc == -ERR_NOMEM ? "out of memory" : "a record is malformed");
        job->progress.done = job->progress.bytes = bytes_before + stream.file.bytes;
        progress_show(&job->progress);
    }
    job->progress.keys += file->is_change ? 0 : file->keys;
    archive_stream_close(&stream);
    return ok;
}

void job_expect_database(struct job *job, uint32_t database)
{
    const struct archive *a = &job->archive;

    if (a->packs == NULL)
        return;
    pack_want_none(a->packs);
    for (uint32_t i = 0; i < a->count; i++)
        if (a->files[i].kind <= ARCHIVE_ROWS && a->files[i].database == database)
            pack_want(a->packs, &a->files[i].location);
}

bool job_note_missing(struct job *job, const char *format, ...)
{
    char line[256 + LIMIT_PARTITIONS * sizeof ", 1023"];

    FORMAT_ARGUMENTS(line, sizeof line, format);
    job->archive.partial = true;
    return buf_printf(&job->archive.missing, "%s\n", line) == 0 || job_fail(job, "out of memory");
}

bool job_note_parts(struct job *job, uint32_t database, const char *noun, const bool *lacking,
                    uint32_t count)
{
    char list[LIMIT_PARTITIONS * sizeof ", 1023"];
    uint32_t held = 0;
    size_t len = 0;

    for (uint32_t i = 0; i < count && len < sizeof list; i++) {
        if (!lacking[i])
            held++;
        else if (i == 0 || !lacking[i - 1])
            len += (size_t)snprintf(list + len, sizeof list - len, "%s%u", len > 0 ? ", " : "", i);
        else if (i + 1 == count || !lacking[i + 1])
            len += (size_t)snprintf(list + len, sizeof list - len, "-%u", i);
    }
    return held == count ||
           job_note_missing(job,
                            "it holds %u of the %u %s of database %u; missing or incomplete: %s",
                            held, count, noun, database, list);
}

bool job_skip_damage(struct job *job, const char *subject, int err)
{
    if (err != -ERR_CORRUPT && err != -ERR_FORMAT && err != -ERR_IO)
        return job_fail(job, "cannot read %s: %s", subject, err_text(err));
    if (job->allow_partial)
        return job_note_missing(job, "a file of %s was damaged", subject);
    return job_fail(job, "a file of %s is damaged: pass --allow-partial to copy the rest", subject);
}

/* The linearizable ones among the databases that a partial backup lacks. */
static uint32_t left_out(const struct archive *a)
{
    return a->db0_linearizable ? a->lacking : a->lacking & ~1u;
}

void job_warn_partial(struct job *job)
{
    const struct archive *a = &job->archive;
    uint32_t databases = left_out(a);
    char list[sizeof "databases" + LIMIT_DATABASES * sizeof ", 15"];
    size_t len = (size_t)snprintf(list, sizeof list, "database%s",
                                  (databases & (databases - 1)) != 0 ? "s" : "");

    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        if (databases & 1u << database)
            len += (size_t)snprintf(list + len, sizeof list - len, "%s %u",
                                    databases & ((1u << database) - 1) ? "," : "", database);
    if (databases != 0 && a->lacking_inferred)
        job_warn(job,
                 "this backup is partial: it has no data of %s, and does not record which were "
                 "left out and which were never written",
                 list);
    else if (databases != 0)
        job_warn(job, "this backup is partial: it lacks %s", list);
    if (databases != a->lacking)
        job_warn(job, "this backup is partial: database 0 may lack acknowledged writes");
    else if (a->partial && databases == 0 && buf_len(&a->missing) == 0)
        job_warn(job, "this backup is partial: it may lack acknowledged writes");
    for (struct slice rest = buf_slice(&a->missing); rest.len > 0;) {
        struct slice line = text_take_until(&rest, '\n');

        job_warn(job, "this backup is partial: %.*s", (int)line.len, (const char *)line.data);
    }
}

bool job_verify_files(struct job *job)
{
    bool ok = true;

    progress_start(&job->progress, "verify", job->quiet);
    job->progress.total = archive_bytes(&job->archive);
    for (uint32_t i = 0; i < job->archive.count; i++)
        ok &= job_archive_ok(job, job_verify_file(job, &job->archive.files[i]));
    progress_clear(&job->progress);
    job_warn_partial(job);
    return ok;
}

void job_summary(struct job *job, const char *verb)
{
    const struct archive *a = &job->archive;
    char count[TABLE_NUMBER], bytes[TABLE_NUMBER], when[32] = "";
    time_t started = (time_t)(a->started_ms / 1000);
    uint64_t total = 0;
    struct tm tm;

    progress_clear(&job->progress);
    if (job->quiet)
        return;
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++) {
        if (job->only != 0 && !(job->only & 1u << database))
            continue;
        const struct archive_totals totals = archive_totals(a, database);
        uint64_t keys = totals.keys, revision = totals.revision;

        total += keys;
        if (left_out(a) & 1u << database)
            printf("database %u: left out%s\n", database,
                   a->lacking_inferred ? ", or never written" : "");
        else if (totals.shards > 1)
            printf("database %u: %s keys from %u shards\n", database, number_count(count, keys),
                   totals.shards);
        else if (revision > 0)
            printf("database %u: %s keys as of revision %" PRIu64 "\n", database,
                   number_count(count, keys), revision);
        else if (database == 0)
            printf("database 0: %s keys\n", number_count(count, keys));
    }
    total -= min_u64(total, job->expired_keys);
    if (gmtime_r(&started, &tm) != NULL)
        strftime(when, sizeof when, "%F %T UTC", &tm);
    printf("%s %s keys (%s) in %.1f s: %s, cluster %s, %s\n", verb, number_count(count, total),
           number_bytes(bytes, archive_bytes(a)), progress_seconds(&job->progress),
           secret_hide(a->path), a->cluster, when);
}

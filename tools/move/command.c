/* `clockwise import` and `clockwise export`: options, the checks before a copy, and the summary. */
#include "tools/lib_subcommand.h"
#include "tools/move/copy.h"
#include "tools/move/url.h"

#include "base/err.h"
#include "base/rand.h"
#include "base/table.h"
#include "core/limits.h"

#include <stdio.h>
#include <stdlib.h>

#define TIMEOUT_MS 60000

#define SHARED_HELP                                                                                \
    "URL is redis://[[USER:]PASSWORD@]HOST[:PORT][/N], or rediss://... for TLS. N is the\n"        \
    "server's database (default: 0). CLOCKWISE_URL_PASSWORD keeps the password out of the URL.\n"  \
    "\n"                                                                                           \
    "      --db M             the cluster's database (default: N)\n"                               \
    "      --all-databases    copy each database that has keys into the one of the same number\n"  \
    "      --replace          overwrite keys that the target has (default: keep and list them)\n"  \
    "      --match PATTERN    copy only the keys that match this glob pattern\n"                   \
    "      --rate BYTES       copy at most this much per second, such as 20mb (default: no "       \
    "limit)\n"                                                                                     \
    "      --quiet            show no progress\n"                                                  \
    "      --url-cacert FILE  for rediss: trust this authority instead of the system's\n"          \
    "      --url-cert FILE    for rediss: present this client certificate; needs --url-key\n"      \
    "      --url-key FILE     private key of that certificate\n"                                   \
    "      --url-sni NAME     for rediss: expect NAME in the certificate instead of HOST\n"        \
    "      --url-insecure     for rediss: accept any certificate\n"                                \
    "\n"                                                                                           \
    "The connection options of clockwise --help select the cluster's node.\n"                      \
    "The copy is not a snapshot: pause the writers, or it may miss their changes.\n"               \
    "Standard output lists each key that was not moved, with the reason, and then a summary.\n"    \
    "\n"                                                                                           \
    "Exit status: 0 all keys were moved; 1 some were not, or the copy was refused or stopped;\n"   \
    "2 cannot connect or log in, or a server was lost; 64 for a usage error\n"

enum { DB = SUBCOMMAND_OPTION, ALL, REPLACE, MATCH, RATE, QUIET, CACERT, CERT, KEY, SNI, INSECURE };

static const struct option options[] = {{"db", required_argument, NULL, DB},
                                        {"all-databases", no_argument, NULL, ALL},
                                        {"replace", no_argument, NULL, REPLACE},
                                        {"match", required_argument, NULL, MATCH},
                                        {"rate", required_argument, NULL, RATE},
                                        {"quiet", no_argument, NULL, QUIET},
                                        {"url-cacert", required_argument, NULL, CACERT},
                                        {"url-cert", required_argument, NULL, CERT},
                                        {"url-key", required_argument, NULL, KEY},
                                        {"url-sni", required_argument, NULL, SNI},
                                        {"url-insecure", no_argument, NULL, INSECURE},
                                        {NULL, 0, NULL, 0}};

static struct {
    const char *database, *rate, *match;
    bool all, replace, quiet;
    struct resp_client_conf remote; /* `tls` says whether a TLS option was given */
} given = {.remote = {.cert = "", .key = "", .ca = "", .timeout_ms = TIMEOUT_MS}};

static int set_option(int option, const char *argument)
{
    switch (option) {
    case DB:
        given.database = argument;
        return 0;
    case ALL:
        given.all = true;
        return 0;
    case REPLACE:
        given.replace = true;
        return 0;
    case MATCH:
        given.match = argument;
        return 0;
    case RATE:
        given.rate = argument;
        return 0;
    case QUIET:
        given.quiet = true;
        return 0;
    case CACERT:
        given.remote.ca = argument;
        break;
    case CERT:
        given.remote.cert = argument;
        break;
    case KEY:
        given.remote.key = argument;
        break;
    case SNI:
        given.remote.server_name = argument;
        break;
    default:
        given.remote.insecure = true;
    }
    given.remote.tls = true;
    return 0;
}

struct job {
    const char *name;
    struct url url;
    struct copy copy;
    struct server *node, *remote; /* the copy's source and target, in either order */
    struct buf databases;         /* struct layout_database[]: those of the source that have keys */
    uint32_t databases_left;      /* that could not be selected */

    /* Of a Redis Cluster source. */
    struct resp_client_conf seed; /* the node in the URL */
    struct buf primaries;         /* struct layout_address[] */
    uint16_t owners[LIMIT_SLOTS];
};

/* Returns NULL, or what is wrong with the command line. */
static const char *configure(struct job *job, const struct subcommand_call *call)
{
    struct url *url = &job->url;
    const char *wrong = call->count == 1 ? url_parse(call->args[0], url) : "expected one URL";
    uint64_t database = url->database;

    if (wrong != NULL)
        return wrong;
    url_hide_credentials(call->args[0]);
    if (given.all && (given.database != NULL || url->database != 0))
        return "--all-databases takes neither --db nor a database in the URL";
    if (given.database != NULL
            ? !subcommand_parse_number(given.database, 0, LIMIT_DATABASES - 1, &database)
            : database >= LIMIT_DATABASES)
        return "--db needs a number from 0 to 15";
    if (given.rate != NULL && !subcommand_parse_bytes(given.rate, &job->copy.throttle.per_second))
        return "--rate needs bytes per second, such as 500kb or 20mb";
    if (given.remote.tls && !url->tls)
        return "the TLS options for the URL need rediss://";
    if ((given.remote.cert[0] != 0) != (given.remote.key[0] != 0))
        return "--url-cert and --url-key must be given together";
    *job->node = (struct server){.conf = call->node, .database = (uint32_t)database};
    job->node->conf.timeout_ms = TIMEOUT_MS;
    *job->remote = (struct server){.conf = given.remote, .database = url->database};
    struct resp_client_conf *conf = &job->remote->conf;
    conf->host = url->host;
    conf->port = url->port;
    conf->tls = url->tls;
    conf->user = url->user[0] != 0 ? url->user : NULL;
    conf->password = url->password[0] != 0 ? url->password : getenv("CLOCKWISE_URL_PASSWORD");
    if (conf->user != NULL && conf->password == NULL)
        conf->password = "";
    job->copy.match = job->node->match = job->remote->match = given.match;
    job->copy.all_databases = given.all;
    job->copy.replace = given.replace;
    return NULL;
}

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

static bool connect_both(struct job *job)
{
    struct copy *c = &job->copy;

    if (!succeeded(job, &c->source, server_open(&c->source)) ||
        !succeeded(job, &c->target, server_open(&c->target)))
        return false;
    const char *refusal = source_refusal(&c->source);
    if (refusal == NULL)
        refusal = target_refusal(&c->target);
    if (!job->node->clockwise)
        copy_fail(c, COPY_STOP, "%s is not a Clockwise node; check --host and --port",
                  job->node->pipe.address);
    else if (refusal != NULL)
        copy_fail(c, COPY_STOP, "%s", refusal);
    if (c->stop[0] != 0)
        return false;
    job->seed = c->source.conf;
    return c->source.cluster == ANSWER_NO ||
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
    if (succeeded(job, source, reopen(source, given.all ? 0 : source->database)) &&
        succeeded(job, source, layout_read_slots(source, &job->primaries, owners)) &&
        memcmp(owners, job->owners, sizeof owners) != 0)
        copy_fail(&job->copy, COPY_STOP,
                  "slots of the Redis Cluster changed their owner during the copy");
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
        rc = layout_add_databases(&c->source, given.all, &job->databases);
        memcpy(why, c->source.pipe.client.why, sizeof why);
    } while (rc == -ERR_AGAIN && given.all && copy_fail(c, COPY_RETRY, "%s", why) == COPY_RETRY &&
             copy_back_off(c, &failing_since_us));
    if (rc != 0 && given.all)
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

/* Finds the source's databases, and counts the keys to copy. */
static bool survey(struct job *job, uint64_t *total)
{
    struct copy *c = &job->copy;
    bool listed = true;

    for (size_t i = 0; i < count_parts(job) && c->stop[0] == 0; i++) {
        if (!succeeded(job, &c->source, open_part(job, i, c->source.database)))
            return false;
        listed = listed && list_databases(job);
        *total += given.all || c->match != NULL ? 0 : server_count_keys(&c->source);
    }
    const struct layout_database *all = (const struct layout_database *)buf_head(&job->databases);
    for (size_t i = 0; given.all && !c->match && i < buf_len(&job->databases) / sizeof *all; i++)
        *total += all[i].keys;
    if (c->stop[0] != 0)
        return false;
    if (!given.all)
        note_other_databases(job);
    if (buf_len(&job->primaries) == 0)
        note_replica(&c->source);
    if (c->source.mode_assumed || c->target.mode_assumed)
        fprintf(stderr, "note: assuming that database 0 is not linearizable; the Clockwise user "
                        "needs +info to tell\n");
    return true;
}

/* A copy of all databases goes on after a database that one side refuses. */
static bool selected(struct job *job, struct server *s, int rc)
{
    if (rc != -ERR_INVAL || !given.all)
        return succeeded(job, s, rc);
    progress_clear(&job->copy.progress);
    printf("not moved: database %u: %s (%s): %s\n", s->database, s->pipe.address,
           s == &job->copy.source ? "source" : "target", s->pipe.client.why);
    job->databases_left++;
    return false;
}

static void copy_database(struct job *job, uint32_t from, uint32_t to)
{
    struct copy *c = &job->copy;

    if (c->target.database != to && !selected(job, &c->target, reopen(&c->target, to)))
        return;
    c->check_existing = !c->replace && server_has_keys(&c->target) != ANSWER_NO;
    for (size_t i = 0; i < count_parts(job) && !copy_stopped(c); i++) {
        if (!selected(job, &c->source, open_part(job, i, from)))
            return;
        batch_copy_all(c);
    }
}

static void interrupt(int number)
{
    (void)number;
    copy_interrupted = 1;
}

/* Afterwards, job->databases counts the keys that were moved. */
static void copy_databases(struct job *job)
{
    /* The first signal ends the copy cleanly, and the second kills the tool. */
    const struct sigaction action = {.sa_handler = interrupt,
                                     .sa_flags = SA_RESETHAND | SA_RESTART};
    struct layout_database *all = (struct layout_database *)buf_head(&job->databases);
    struct copy *c = &job->copy;

    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
    if (!given.all)
        copy_database(job, c->source.database, c->target.database);
    for (size_t i = 0; given.all && i < buf_len(&job->databases) / sizeof *all; i++) {
        uint64_t before = c->progress.keys;

        if (!copy_stopped(c))
            copy_database(job, all[i].number, all[i].number);
        all[i].keys = c->progress.keys - before;
    }
    check_slot_owners(job);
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
    if (job->databases_left > 0)
        printf(", and %u whole %s", job->databases_left,
               job->databases_left == 1 ? "database" : "databases");
    putchar('\n');
    for (size_t i = 0; given.all && i < buf_len(&job->databases) / sizeof *all; i++)
        printf("  database %u: %s\n", all[i].number, number_count(text[0], all[i].keys));
    for (size_t type = 0; type < KEY_TYPES; type++)
        print_count(copy_commands[type].type, c->moved[type]);
    print_count("moved without their older siblings", c->with_siblings);
    print_count("not moved, because the target has them", c->existing);
    print_count("not moved, for the reasons above", c->rejected);
    print_count("expired or deleted at the source meanwhile", c->gone);
}

static int run(const char *name, bool import, const struct subcommand_call *call)
{
    struct job job = {.name = name};
    struct copy *c = &job.copy;

    job.node = import ? &c->target : &c->source;
    job.remote = import ? &c->source : &c->target;
    const char *wrong = configure(&job, call);
    if (wrong != NULL)
        return subcommand_usage(name, "%s", wrong);
    rand_bytes(&c->run_id, sizeof c->run_id);
    uint64_t total = 0;
    c->progress.quiet = true; /* until the copy starts */
    bool started = connect_both(&job) && survey(&job, &total);
    if (started) {
        progress_start(&c->progress, name, given.quiet);
        c->progress.total = total;
        copy_databases(&job);
        progress_clear(&c->progress);
        print_summary(&job);
    }
    if (fflush(stdout) != 0 || ferror(stdout))
        copy_fail(c, COPY_STOP, "cannot write the report to standard output");
    if (c->stop[0] != 0)
        fprintf(stderr, "clockwise: %s\n", c->stop);
    if (c->stop[0] != 0 && started)
        fprintf(stderr, "clockwise: the %s is incomplete; to finish it, repeat it with --replace\n",
                name);
    server_close(&c->source);
    server_close(&c->target);
    buf_free(&job.primaries);
    buf_free(&job.databases);
    if (c->disconnected)
        return STATUS_UNREACHABLE;
    uint64_t missed = c->existing + c->rejected + c->with_siblings + job.databases_left;
    return c->stop[0] != 0 || missed > 0 ? STATUS_FAILED : STATUS_OK;
}

static int run_import(const struct subcommand_call *call)
{
    return run("import", true, call);
}

static int run_export(const struct subcommand_call *call)
{
    return run("export", false, call);
}

const struct subcommand subcommand_import = {
    .name = "import",
    .help =
        "usage: clockwise [OPTION]... import URL [--db M | --all-databases] [--replace]\n"
        "\n"
        "Copies a database of a running Redis, Valkey or Redis Cluster into the cluster, with all\n"
        "types and TTLs. The available database 0 takes no lists, streams or large collections.\n"
        "\n" SHARED_HELP,
    .options = options,
    .option = set_option,
    .run = run_import};

const struct subcommand subcommand_export = {
    .name = "export",
    .help =
        "usage: clockwise [OPTION]... export URL [--db M | --all-databases] [--replace]\n"
        "\n"
        "Copies a database of the cluster into a running Redis (6.2 or newer) or Valkey, with all\n"
        "types and TTLs. Of a string with siblings it copies the newest, which GET returns; it\n"
        "lists that key as partly moved, and exits with 1.\n"
        "\n" SHARED_HELP,
    .options = options,
    .option = set_option,
    .run = run_export};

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
    "2 cannot connect or log in, or a connection was lost; 64 for a usage error\n"

enum { DB = SUBCOMMAND_OPTION, REPLACE, MATCH, RATE, QUIET, CACERT, CERT, KEY, SNI, INSECURE };

static const struct option options[] = {{"db", required_argument, NULL, DB},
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
    bool replace, quiet;
    struct resp_client_conf remote; /* `tls` says whether a TLS option was given */
} given = {.remote = {.cert = "", .key = "", .ca = "", .timeout_ms = TIMEOUT_MS}};

static int set_option(int option, const char *argument)
{
    switch (option) {
    case DB:
        given.database = argument;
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
    struct buf primaries;         /* struct server_address[] of a Redis Cluster source */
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
    *job->node =
        (struct server){.conf = call->node, .database = (uint32_t)database, .clockwise = true};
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
    job->copy.match = given.match;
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

    if (target->cluster)
        return "the target is a Redis Cluster, which export does not support; export to a single "
               "server, then use redis-cli --cluster import";
    if (target->version < SERVER_VERSION(6, 2))
        return "the target must be Redis 6.2 or newer, or Valkey";
    if (pipeline_call(&target->pipe, &reply, "MULTI", NULL) == 0) {
        if (reply_is_error(reply, "NOPERM") || reply_is_error(reply, "ERR"))
            return "the target refuses MULTI; its user needs +@transaction";
        pipeline_call(&target->pipe, &reply, "DISCARD", NULL);
    }
    return NULL;
}

static bool connect_both(struct job *job)
{
    struct copy *c = &job->copy;

    if (!succeeded(job, &c->source, server_open(&c->source)) ||
        !succeeded(job, &c->target, server_open(&c->target)))
        return false;
    const char *refusal = target_refusal(&c->target);
    if (!job->node->clockwise)
        copy_fail(c, COPY_STOP, "%s is not a Clockwise node; check --host and --port",
                  job->node->pipe.address);
    else if (refusal != NULL)
        copy_fail(c, COPY_STOP, "%s", refusal);
    if (c->stop[0] != 0)
        return false;
    c->check_existing = !c->replace && !server_is_empty(&c->target);
    if (c->check_existing && !succeeded(job, &c->target, server_open_lookup(&c->target)))
        return false;
    return !c->source.cluster ||
           succeeded(job, &c->source, server_list_primaries(&c->source, &job->primaries));
}

/* Connects to the source's part `index`: a primary of a Redis Cluster, or the only server. */
static bool connect_part(struct job *job, size_t index)
{
    struct server *source = &job->copy.source;

    if (buf_len(&job->primaries) == 0)
        return true;
    const struct server_address *address =
        (struct server_address *)buf_head(&job->primaries) + index;
    server_close(source);
    source->conf.host = address->host;
    source->conf.port = address->port;
    return succeeded(job, source, server_open(source));
}

/* A slot that moves from a primary not yet scanned to one that has been takes its keys along unseen. */
static bool read_slot_owners(struct job *job, struct buf *out)
{
    struct server *source = &job->copy.source;
    const struct reply *reply;

    if (!source->cluster)
        return true;
    if (!succeeded(job, source, pipeline_call(&source->pipe, &reply, "CLUSTER", "SLOTS", NULL)))
        return false;
    for (const struct reply *at = reply + 1; at < reply_next(reply); at = reply_next(at)) {
        struct slice id = reply_at(reply_at(at, 2), 2)->text;

        buf_printf(out, "%d %.*s\n", (int)reply_at(at, 0)->number, (int)id.len,
                   id.len > 0 ? (const char *)id.data : "");
    }
    return true;
}

static void interrupt(int number)
{
    (void)number;
    copy_interrupted = 1;
}

static void copy_parts(struct job *job)
{
    /* The first signal ends the copy cleanly, and the second kills the tool. */
    const struct sigaction action = {.sa_handler = interrupt,
                                     .sa_flags = SA_RESETHAND | SA_RESTART};
    size_t primaries = buf_len(&job->primaries) / sizeof(struct server_address);
    size_t parts = primaries > 0 ? primaries : 1;
    struct buf before = {0}, after = {0};
    struct copy *c = &job->copy;

    for (size_t i = 0; i < parts && connect_part(job, i); i++)
        c->progress.total += c->match == NULL ? server_count_keys(&c->source) : 0;
    if (c->stop[0] == 0)
        read_slot_owners(job, &before);
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
    for (size_t i = 0; i < parts && !copy_stopped(c) && connect_part(job, i); i++) {
        if (!c->source.field_ttls || succeeded(job, &c->source, server_open_lookup(&c->source)))
            batch_copy_all(c);
    }
    if (c->stop[0] == 0 && read_slot_owners(job, &after) &&
        !slice_equal(slice_of(buf_head(&before), buf_len(&before)),
                     slice_of(buf_head(&after), buf_len(&after))))
        copy_fail(c, COPY_STOP, "slots of the Redis Cluster changed their owner during the copy");
    buf_free(&before);
    buf_free(&after);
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
    char text[4][TABLE_NUMBER];

    printf("%sed %s %s (%s) in %.1f s, %s keys/s; %s not moved\n", job->name,
           number_count(text[0], c->progress.keys), c->progress.keys == 1 ? "key" : "keys",
           number_bytes(text[1], c->progress.bytes), seconds,
           number_count(text[2], (uint64_t)((double)c->progress.keys / seconds)),
           number_count(text[3], c->existing + c->rejected));
    for (size_t type = 0; type < KEY_TYPES; type++)
        print_count(copy_commands[type].type, c->moved[type]);
    print_count("moved without their older siblings", c->with_siblings);
    print_count("not moved, because the target has them", c->existing);
    print_count("not moved, for the reasons above", c->rejected);
    print_count("expired or deleted at the source meanwhile", c->gone);
}

static void print_notes(const struct job *job)
{
    const struct server *source = &job->copy.source;
    char text[TABLE_NUMBER];

    if (source->stale)
        fprintf(stderr, "note: the source is a replica that has lost its primary; its data may be "
                        "old or incomplete\n");
    if (source->other_keys > 0 && !given.quiet)
        fprintf(stderr,
                "note: copying only database %u; keys in the source's other databases: %s\n",
                source->database, number_count(text, source->other_keys));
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
    bool started = connect_both(&job);
    if (started) {
        print_notes(&job);
        progress_start(&c->progress, name, given.quiet);
        copy_parts(&job);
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
    if (c->disconnected)
        return STATUS_UNREACHABLE;
    return c->stop[0] != 0 || c->existing + c->rejected + c->with_siblings > 0 ? STATUS_FAILED
                                                                               : STATUS_OK;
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
        "usage: clockwise [OPTION]... import URL [--db M] [--replace]\n"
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
        "usage: clockwise [OPTION]... export URL [--db M] [--replace]\n"
        "\n"
        "Copies a database of the cluster into a running Redis (6.2 or newer) or Valkey, with all\n"
        "types and TTLs. Of a string with siblings it copies the newest, which GET returns; it\n"
        "lists that key as partly moved, and exits with 1.\n"
        "\n" SHARED_HELP,
    .options = options,
    .option = set_option,
    .run = run_export};

/* The command lines of `clockwise import` and `clockwise export`. */
#include "tools/lib_subcommand.h"
#include "tools/move/job.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define TIMEOUT_MS 60000

#define SHARED_HELP                                                                                \
    "URL is redis://[[USER:]PASSWORD@]HOST[:PORT][/N], or rediss://... for TLS. N is the\n"        \
    "server's database (default: 0). CLOCKWISE_URL_PASSWORD keeps the password out of the URL.\n"  \
    "\n"                                                                                           \
    "      --db M             the cluster's database (default: N)\n"                               \
    "      --all-databases    copy each database that has keys into the one of the same number\n"  \
    "      --replace          overwrite keys that the target has (default: keep and list them)\n"  \
    "      --allow-writes     let clients write to a Clockwise target; the copy can undo that\n"   \
    "      --match PATTERN    copy only the keys that match this glob pattern\n"                   \
    "      --rate BYTES       copy at most this much per second, such as 20mb (default: no "       \
    "limit)\n"                                                                                     \
    "      --verify           copy nothing: compare both sides, and list the keys that differ\n"   \
    "      --quiet            show no progress\n"                                                  \
    "      --sentinel-master NAME\n"                                                               \
    "                         the primary, if URL is a Sentinel that monitors several\n"           \
    "      --url-cacert FILE  for rediss: trust this authority instead of the system's\n"          \
    "      --url-cert FILE    for rediss: present this client certificate; needs --url-key\n"      \
    "      --url-key FILE     private key of that certificate\n"                                   \
    "      --url-sni NAME     for rediss: expect NAME in the certificate instead of HOST\n"        \
    "      --url-insecure     for rediss: accept any certificate\n"                                \
    "\n"                                                                                           \
    "The connection options of clockwise --help select the cluster's node.\n"                      \
    "A scan is not a snapshot: pause the writers, or it may miss their changes.\n"                 \
    "Standard output lists each key that was not moved, with the reason, and then a summary.\n"    \
    "\n"                                                                                           \
    "Exit status: 0 all keys were moved; 1 some were not, may not have been, or differ;\n"         \
    "2 cannot connect or log in, or a server was lost; 64 for a usage error\n"

enum {
    DB = SUBCOMMAND_OPTION,
    ALL,
    REPLACE,
    MATCH,
    RATE,
    QUIET,
    CACERT,
    CERT,
    KEY,
    SNI,
    INSECURE,
    VERIFY,
    FOLLOW,
    ACKNOWLEDGE,
    RESYNC,
    MASTER,
    SPOOL,
    BASE_ONLY,
    FILE_DB,
    SCAN,
    DIALECT,
    NODES,
    END,
    ALLOW_WRITES
};

#define IMPORT_OPTIONS 5 /* export lacks the first ones */

static const struct option options[] = {{"acknowledge", no_argument, NULL, ACKNOWLEDGE},
                                        {"resync", no_argument, NULL, RESYNC},
                                        {"spool", required_argument, NULL, SPOOL},
                                        {"base-only", no_argument, NULL, BASE_ONLY},
                                        {"end", no_argument, NULL, END},
                                        {"allow-writes", no_argument, NULL, ALLOW_WRITES},
                                        {"follow", no_argument, NULL, FOLLOW},
                                        {"for", required_argument, NULL, DIALECT},
                                        {"scan", no_argument, NULL, SCAN},
                                        {"nodes", required_argument, NULL, NODES},
                                        {"file-db", required_argument, NULL, FILE_DB},
                                        {"verify", no_argument, NULL, VERIFY},
                                        {"db", required_argument, NULL, DB},
                                        {"all-databases", no_argument, NULL, ALL},
                                        {"replace", no_argument, NULL, REPLACE},
                                        {"match", required_argument, NULL, MATCH},
                                        {"rate", required_argument, NULL, RATE},
                                        {"quiet", no_argument, NULL, QUIET},
                                        {"sentinel-master", required_argument, NULL, MASTER},
                                        {"url-cacert", required_argument, NULL, CACERT},
                                        {"url-cert", required_argument, NULL, CERT},
                                        {"url-key", required_argument, NULL, KEY},
                                        {"url-sni", required_argument, NULL, SNI},
                                        {"url-insecure", no_argument, NULL, INSECURE},
                                        {NULL, 0, NULL, 0}};

static struct {
    const char *database, *rate, *match, *spool, *file_database, *master, *dialect, *nodes;
    bool all, replace, quiet, verify, follow, acknowledge, resync, base_only, scan, end,
        allow_writes;
    unsigned count;                 /* of all options */
    struct resp_client_conf remote; /* `tls` says whether a TLS option was given */
} given = {.remote = {.cert = "", .key = "", .ca = "", .timeout_ms = TIMEOUT_MS}};

static int set_option(int option, const char *argument)
{
    given.count++;
    switch (option) {
    case END:
        given.end = true;
        return 0;
    case ALLOW_WRITES:
        given.allow_writes = true;
        return 0;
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
    case VERIFY:
        given.verify = true;
        return 0;
    case FOLLOW:
        given.follow = true;
        return 0;
    case ACKNOWLEDGE:
        given.acknowledge = true;
        return 0;
    case RESYNC:
        given.resync = true;
        return 0;
    case MASTER:
        given.master = argument;
        return 0;
    case SPOOL:
        given.spool = argument;
        return 0;
    case BASE_ONLY:
        given.base_only = true;
        return 0;
    case FILE_DB:
        given.file_database = argument;
        return 0;
    case SCAN:
        given.scan = true;
        return 0;
    case DIALECT:
        given.dialect = argument;
        return 0;
    case NODES:
        given.nodes = argument;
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

/* Anything else is a file. A URL without its scheme may hold a password, which no message may repeat. */
static bool is_url(const char *text)
{
    return strpbrk(text, ":@") != NULL && access(text, F_OK) != 0;
}

/* A host name without its scheme must not become a file. */
static bool is_output_file(const char *text)
{
    const char *suffix = strrchr(text, '.');

    if (suffix != NULL && strcmp(suffix, ".rdb") == 0)
        return strstr(text, "://") == NULL;
    return (text[0] == '/' || text[0] == '.') && strchr(text, '/') != NULL;
}

/* HOST[:PORT],..., with an IPv6 address in brackets. */
static bool parse_nodes(const char *list, const char *default_port, struct server_nodes *nodes)
{
    struct url url;
    char text[sizeof url.host + 32];

    do {
        int len = (int)strcspn(list, ",");

        if (snprintf(text, sizeof text, "redis://%.*s", len, list) >= (int)sizeof text ||
            nodes->count == SERVER_NODES || strpbrk(list, "@/") != NULL ||
            url_parse(text, &url) != NULL)
            return false;
        struct layout_address *node = &nodes->all[nodes->count++];
        bool has_port = strpbrk(strrchr(text, ':'), "/]") == NULL;

        snprintf(node->host, sizeof node->host, "%s", url.host);
        snprintf(node->port, sizeof node->port, "%s", has_port ? url.port : default_port);
        list += len;
    } while (*list++ != 0);
    return true;
}

static const char *parse_source(struct job *job, bool import, const struct subcommand_call *call)
{
    uint64_t database = 0;

    if (call->count != 1)
        return "expected one URL or file";
    if (import ? !is_url(call->args[0]) : is_output_file(call->args[0])) {
        if (import || given.verify)
            job->path = call->args[0];
        else
            job->output.path = call->args[0];
        if (given.file_database != NULL &&
            (given.all || !subcommand_parse_number(given.file_database, 0, INT32_MAX, &database)))
            return "--file-db needs a number, and excludes --all-databases";
        job->url.database = (uint32_t)database;
        return given.follow ? "--follow needs a URL" : NULL;
    }
    if (strpbrk(call->args[0], ":@") == NULL)
        return "expected a URL that starts with redis:// or rediss://, or a file such as dump.rdb "
               "or ./dump";
    const char *wrong = url_parse(call->args[0], &job->url);

    url_hide_credentials(call->args[0]);
    return wrong == NULL && given.file_database != NULL
               ? "--file-db needs a file; a URL ends with its database"
               : wrong;
}

/* Returns NULL, or what is wrong with the command line. */
static const char *configure(struct job *job, const struct subcommand_call *call)
{
    struct url *url = &job->url;
    uint64_t database = url->database;

    if ((given.acknowledge || given.resync) && !given.follow)
        return "--acknowledge and --resync need --follow";
    if (given.allow_writes && (given.follow || job->output.path != NULL))
        return "--allow-writes needs a copy into a server, without --follow";
    if (given.base_only && job->path == NULL)
        return "--base-only needs a file";
    if (given.master != NULL && (job->path != NULL || job->output.path != NULL))
        return "--sentinel-master needs the URL of a Sentinel";
    if (given.scan && job->output.path == NULL)
        return "--scan needs an export to a file";
    if (given.dialect != NULL && job->output.path == NULL)
        return "--for needs an export to a file";
    if ((job->output.dialect = rdb_output_dialect(given.dialect)) == NULL)
        return "--for needs " RDB_DIALECTS;
    if (given.nodes != NULL &&
        (!given.follow || job->node != &job->copy.source || call->node.socket != NULL))
        return "--nodes needs export --follow, and excludes --socket";
    if (given.nodes != NULL && !parse_nodes(given.nodes, call->node.port, &job->nodes))
        return "--nodes needs up to 32 addresses: HOST[:PORT],...";
    if (given.verify && given.replace && !given.follow)
        return "--verify only compares, so it takes no --replace";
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
    job->node->nodes = given.nodes != NULL ? &job->nodes : NULL;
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
    job->scans = given.scan;
    job->allows_writes = given.allow_writes;
    job->output.copy = &job->copy;
    job->copy.output = job->output.path != NULL ? &job->output : NULL;
    job->copy.all_databases = given.all;
    job->copy.replace = given.replace;
    return NULL;
}

static int run(const char *name, bool import, const struct subcommand_call *call)
{
    struct job job = {
        .name = name, .follow = given.follow, .verify = given.verify, .quiet = given.quiet};
    const char *temporary = getenv("TMPDIR");

    job.base_only = given.base_only;
    job.master = given.master;
    job.options.resyncs = given.resync;
    job.options.acknowledges = given.acknowledge;
    job.options.spool_directory = given.spool != NULL ? given.spool
                                  : temporary != NULL ? temporary
                                                      : "/var/tmp";
    const char *wrong = parse_source(&job, import, call);
    bool reads_node = !import && job.path == NULL; /* --verify always takes a file as the source */

    job.node = reads_node ? &job.copy.source : &job.copy.target;
    job.remote = reads_node ? &job.copy.target : &job.copy.source;
    if (wrong == NULL)
        wrong = configure(&job, call);
    return wrong != NULL ? subcommand_usage(name, "%s", wrong) : job_run(&job);
}

static int end_imports(const struct subcommand_call *call)
{
    struct job job = {.copy.target.conf = call->node};
    uint64_t database = 0;

    if (call->count > 0 || given.count > 1u + (given.database != NULL || given.all))
        return subcommand_usage("import", "--end takes no source, and no other option than --db");
    if (given.database != NULL &&
        !subcommand_parse_number(given.database, 0, LIMIT_DATABASES - 1, &database))
        return subcommand_usage("import", "--db needs a number from 0 to 15");
    job.copy.target.conf.timeout_ms = TIMEOUT_MS;
    job.copy.target.database = (uint32_t)database;
    return job_end_imports(&job,
                           given.database != NULL ? 1u << database : (1u << LIMIT_DATABASES) - 1);
}

static int run_import(const struct subcommand_call *call)
{
    return given.end ? end_imports(call) : run("import", true, call);
}

static int run_export(const struct subcommand_call *call)
{
    return run("export", false, call);
}

const struct subcommand subcommand_import = {
    .name = "import",
    .help =
        "usage: clockwise [OPTION]... import URL|FILE [--db M | --all-databases] [--follow]\n"
        "       clockwise [OPTION]... import --end [--db M]\n"
        "\n"
        "Copies a database of a running Redis, Valkey or Redis Cluster into the cluster, with all\n"
        "types, TTLs and functions. URL may name a Sentinel. FILE is an RDB file, an append-only\n"
        "file, an appendonlydir, or - for standard input; a file may be gzipped. The available\n"
        "database 0 takes no lists or streams. Until the tool ends, clients cannot write.\n"
        "\n"
        "      --follow           instead of scanning, copy a snapshot and then each write, as a\n"
        "                         replica does. Ctrl-C applies what the source has, and exits.\n"
        "                         So does SIGTERM, but the import can then continue for 5 "
        "minutes.\n"
        "                         The databases must be empty, even with --replace. With it,\n"
        "                         --verify compares both sides at the end\n"
        "      --acknowledge      for --follow: confirm writes, so that WAIT at the source counts\n"
        "                         the tool. FAILOVER may then choose it, and stop the source\n"
        "      --resync           for --follow: if the source has lost writes, replace the "
        "target's\n"
        "                         keys with a new snapshot (default: keep them, and stop)\n"
        "      --spool DIR        sort the keys here, and buffer --follow, a pipe, a gzipped file\n"
        "                         or an append-only file (default: TMPDIR or /var/tmp)\n"
        "      --end              open database M, or all, after an import that has stopped\n"
        "      --base-only        accept that FILE is only the base of an append-only file\n"
        "      --file-db N        the file's database (default: 0)\n"
        "\n" SHARED_HELP,
    .options = options,
    .option = set_option,
    .run = run_import};

const struct subcommand subcommand_export = {
    .name = "export",
    .help =
        "usage: clockwise [OPTION]... export URL|FILE.rdb [--db M | --all-databases] [--follow]\n"
        "\n"
        "Copies a database of the cluster into a running Redis (6.2 or newer) or Valkey, with all\n"
        "types and TTLs. Of a string with siblings it copies the newest, which GET returns; it\n"
        "lists that key as partly moved, and exits with 1. It leaves out keys with a lease.\n"
        "FILE.rdb becomes an RDB file for Redis 7.0 or newer and for Valkey. It appears only when\n"
        "it is complete, and overwrites an old file only with --replace.\n"
        "It shows each linearizable database at one moment, if the user has +cw.backup.\n"
        "\n"
        "      --follow           after the copy, apply each write of a linearizable database.\n"
        "                         Consumer groups lag by seconds. Ctrl-C applies the rest, and "
        "exits.\n"
        "                         The target's database must be empty; --replace EMPTIES it.\n"
        "                         With it, --verify compares both sides at the end\n"
        "      --nodes LIST       for --follow: nodes to try in turn: HOST[:PORT],...\n"
        "      --scan             write the file without a temporary copy of the database;\n"
        "                         it then shows one moment only if no client writes\n"
        "      --for SERVER       write the file for one server, as the TTLs of hash fields need:\n"
        "                         " RDB_DIALECTS "\n"
        "      --file-db N        the file's database (default: 0)\n"
        "\n" SHARED_HELP,
    .options = options + IMPORT_OPTIONS,
    .option = set_option,
    .run = run_export};

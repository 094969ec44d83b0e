/* clockwise: administers a cluster through the client port of any of its nodes. What it asks for is
 * carried out by that node's gossipd; this tool only speaks and prints. The subcommands of
 * tools/lib_subcommand.h share its connection options. */
#include "tools/lib_subcommand.h"

#include "base/check.h"
#include "base/clock.h"
#include "base/err.h"
#include "base/secret_login.h"
#include "base/text.h"
#include "tools/lib_pipeline.h"
#include "tools/lib_secret.h"

#include <getopt.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

enum { OK = 0, REFUSED = 1, UNREACHABLE = 2, USAGE = 64 };
enum { DEGRADED = 1, UNAVAILABLE = 2 }; /* of health */
enum { TIMED_OUT = 1 };                 /* of wait */

#define WORDS      8
#define TRIES      20
#define TRY_NS     250000000
#define TIMEOUT_MS 10000

/* `wait` needs good answers for this long without a break. That is longer than it takes to notice a
 * stalled worker, or for writes in flight to turn into hints. */
#define STABLE_US    1500000u
#define WAIT_STEP_MS 3000     /* timeout of each request of `wait` */
#define PROGRESS_US  2000000u /* between its progress lines */
#define REASON_BYTES 2048

static const char try_again[] = "ERR TRYAGAIN ";

struct wish {
    struct resp_client_conf conn;
    bool conn_given; /* the command line has a connection option */
    bool json;
    bool secret_login;
    bool scales;         /* cluster grow or shrink */
    uint64_t timeout_us; /* of wait; UINT64_MAX: none */
    unsigned count;      /* words behind "cluster" */
    char **words;
    unsigned literal_count; /* arguments after "--" */
};

static void help(FILE *out)
{
    fputs(
        "usage: clockwise [OPTION]... health\n"
        "       clockwise [OPTION]... wait [--timeout T]\n"
        "       clockwise [OPTION]... cluster VERB [ARGUMENT]...\n"
        "       clockwise [OPTION]... COMMAND [ARGUMENT]...\n"
        "\n"
        "Administers a Clockwise cluster through any of its nodes.\n"
        "\n"
        "  health              print OK, DEGRADED or UNAVAILABLE, with the reasons\n"
        "  wait                return when it is safe to stop the next node: all nodes are up\n"
        "                      and in sync, no hints are pending, the ring is not changing, and\n"
        "                      every linearizable database has all its voters; name the\n"
        "                      running nodes that are outside the ring\n"
        "\n"
        "Commands with options of their own; see clockwise COMMAND --help:\n"
        "\n"
        "  backup DIR          copy the whole cluster into DIR while it serves, once or "
        "continuously\n"
        "  restore DIR         load a backup, or one database as of a given time\n"
        "  import URL|FILE     copy or follow a running Redis or Valkey, or load an RDB file\n"
        "  export URL          copy a database of the cluster into Redis or Valkey\n"
        "  compact             return a node's free disk space to the file system now\n"
        "  salvage             repair the damaged files of a stopped node\n"
        "  database VERB       list the databases, change their settings, shard or place one\n"
        "  lock NAME -- CMD    run a command while holding a lock, with a fencing token\n"
        "  watch [PATTERN]     print the changes of a linearizable database as JSON lines\n"
        "  top                 show live rates, latencies and buffers of a node on this host\n"
        "\n"
        "Verbs of cluster. To change the ring, stage changes, review the plan, then commit it.\n"
        "NODE is a name, a node ID or ADDRESS:GOSSIP_PORT.\n"
        "\n"
        "  status              show health, members, databases and ring changes\n"
        "  join NODE           add a running node to the ring\n"
        "  leave [NODE]        hand off NODE's partitions, then shut it down\n"
        "                      (default: the node you are connected to)\n"
        "  replace OLD NEW     give OLD's partitions to NEW; OLD may be running or down\n"
        "  force-remove NODE   remove a node that will not return; the others rebuild its "
        "replicas\n"
        "  weight NODE W       give NODE a share of the partitions in proportion to W\n"
        "  join-datacenter NAME\n"
        "                      add a running data centre, and copy database 0 to it\n"
        "  leave-datacenter NAME\n"
        "                      hand off a data centre's data, then shut its nodes down\n"
        "  force-remove-datacenter NAME\n"
        "                      remove a data centre that will not return: DATA LOSS\n"
        "  plan                show the effect of the staged changes, and the plan's ID\n"
        "  commit PLAN         carry out the plan with this ID\n"
        "  clear               discard the staged changes\n"
        "  grow PREFIX COUNT   join the nodes PREFIX0 to PREFIX<COUNT-1> when all of them run\n"
        "  shrink PREFIX COUNT make the nodes from PREFIX<COUNT> on leave, and wait for that.\n"
        "                      Both commit their own plan, and are safe to repeat\n"
        "  force-recover [users | DATABASES [to DATACENTER]] [era NUMBER] [commit PLAN]\n"
        "                      restart linearizable databases that have lost their majority from\n"
        "                      one survivor: DATA LOSS. Without commit, only show the plan.\n"
        "                      Fails DATABASES over if their data centre does not answer.\n"
        "                      users: recover only the users and function libraries\n"
        "  upgrade [hold | finish]\n"
        "                      show the node protocol in force; keep it, so that every node can "
        "go\n"
        "                      back to its old release; or move to the new one for good\n"
        "  superseded [delete DB]\n"
        "                      list or delete the old copies that failovers have left\n"
        "  stop-waiting        make a restarted data centre serve without asking the others\n"
        "                      about failovers: DATA LOSS if there was one\n"
        "  accept-loss         stop reporting that this node has lost data of database 0\n"
        "  archives [forget ARCHIVE]\n"
        "                      show the last recovery point of each archive, or stop monitoring "
        "one\n"
        "\n"
        "  -h, --host HOST     node to connect to (default: 127.0.0.1)\n"
        "  -p, --port PORT     its client port (default: 7379)\n"
        "  -s, --socket PATH   connect to this Unix socket instead\n"
        "  -a, --password PW   password; ps can see it for a moment, unlike CLOCKWISE_PASSWORD\n"
        "      --user NAME     ACL user (default: default)\n"
        "      --secret-login  for health, wait, grow and shrink: log in with the cluster\n"
        "                      secret in CLOCKWISE_SECRET, and only then try the password\n"
        "      --tls           use TLS; the node's certificate must be trusted and valid for HOST\n"
        "      --cacert FILE   trust this certificate authority instead of the system's\n"
        "      --cert FILE     present this client certificate; needs --key\n"
        "      --key FILE      private key of the client certificate\n"
        "      --sni NAME      expect NAME in the node's certificate instead of HOST\n"
        "      --insecure      accept any certificate; an impostor can then read the password\n"
        "                      (the last five options imply --tls)\n"
        "      --timeout T     give up waiting after T: 90, 90s, 1.5m, 2h (default: never)\n"
        "      --json          print JSON\n"
        "      --help, --version\n"
        "\n"
        "Exit status:\n"
        "  health    0 OK, 1 DEGRADED, 2 UNAVAILABLE or no answer\n"
        "  wait      0 safe, 1 timed out, 2 cannot connect or log in\n"
        "  cluster   0 done, 1 rejected or timed out, 2 cannot connect or log in\n"
        "  64 for a usage error\n",
        out);
}

static int wrong(const char *what)
{
    fprintf(stderr, "clockwise: %s; see clockwise --help\n", what);
    return USAGE;
}

/* Like call(), again and again while the node waits for the one who is to join. */
static int call_patiently(struct pipeline *c, const char *const *words, unsigned count,
                          struct slice *text)
{
    const struct timespec pause = {.tv_nsec = TRY_NS};
    int rc = -ERR_AGAIN;

    for (int i = 0; i < TRIES && rc == -ERR_AGAIN; i++) {
        if (i > 0)
            nanosleep(&pause, NULL);
        rc = pipeline_call_text(c, words, count, text);
        if (rc == -ERR_DENIED && text_take_prefix(text, try_again))
            rc = -ERR_AGAIN;
    }
    return rc == -ERR_AGAIN ? -ERR_DENIED : rc;
}

/* What became of one request. */
enum outcome {
    ANSWERED,  /* the text is the answer */
    REJECTED,  /* the text is the node's error */
    NO_ANSWER, /* the connection failed; c->client.why has the cause */
    NO_ACCESS  /* the same, and trying again will not help */
};

/* A node of an earlier release, or without secret_login, still accepts the password. */
static int log_in(const struct wish *w, struct pipeline *c)
{
    char password[SECRET_LOGIN_BYTES];
    const char *words[] = {"AUTH", password};
    struct slice text;

    if (!w->secret_login || !secret_login_derive(getenv("CLOCKWISE_SECRET"), password))
        return pipeline_log_in(c, &w->conn);
    int rc = pipeline_call_text(c, words, 2, &text);

    if (rc != -ERR_DENIED)
        return rc;
    if (w->conn.password != NULL && (rc = pipeline_log_in(c, &w->conn)) != -ERR_DENIED)
        return rc;
    snprintf(c->client.why, sizeof c->client.why,
             "the node refuses CLOCKWISE_SECRET%s: check its secret and its secret_login",
             w->conn.password != NULL ? " and the password" : "");
    return rc;
}

/* The cluster knows an archive only by its name without credentials, and its errors repeat what they were given. */
static bool names_archive(const struct wish *w, unsigned i)
{
    return i > 0 && strcasecmp(w->words[0], "archives") == 0;
}

/* Connects, logs in and sends CW.CLUSTER with the given words. Close `c` in every case. */
static enum outcome request(const struct wish *w, struct pipeline *c, bool patient,
                            struct slice *text)
{
    const char *words[WORDS + 2] = {"CW.CLUSTER"};
    unsigned count = 1;

    for (unsigned i = 0; i < w->count; i++)
        words[count++] = names_archive(w, i) ? secret_hide(w->words[i]) : w->words[i];
    if (w->json)
        words[count++] = "JSON";
    int rc = pipeline_connect(c, &w->conn);
    if (rc != 0)
        return rc == -ERR_DENIED || rc == -ERR_INVAL ? NO_ACCESS : NO_ANSWER;
    rc = log_in(w, c);
    if (rc == -ERR_DENIED)
        return NO_ACCESS;
    if (rc == 0)
        rc = patient ? call_patiently(c, words, count, text)
                     : pipeline_call_text(c, words, count, text);
    if (rc == 0 || rc == -ERR_DENIED)
        return rc == 0 ? ANSWERED : REJECTED;
    if (!w->conn.tls && w->conn.socket == NULL) {
        size_t len = strlen(c->client.why);

        snprintf(c->client.why + len, sizeof c->client.why - len,
                 " (a port that speaks TLS needs --tls)");
    }
    return NO_ANSWER;
}

static void describe_failure(const struct wish *w, const struct pipeline *c, enum outcome outcome,
                             struct slice text, char out[REASON_BYTES])
{
    if (outcome != REJECTED && w->conn.socket != NULL) {
        snprintf(out, REASON_BYTES, "%s: %s", w->conn.socket, c->client.why);
    } else if (outcome != REJECTED) {
        snprintf(out, REASON_BYTES, "%s:%s: %s", w->conn.host, w->conn.port, c->client.why);
    } else if (text_take_prefix(&text, "ERR unknown verb 'health'") ||
               text_take_prefix(&text, "ERR unknown verb 'safe-to-stop'")) {
        snprintf(out, REASON_BYTES,
                 "this node runs a version without health checks: connect to an upgraded node");
    } else if (text_take_prefix(&text, "NOAUTH")) {
        snprintf(out, REASON_BYTES,
                 "NOAUTH this node requires a password: set CLOCKWISE_PASSWORD or give --password");
    } else {
        if (!text_take_prefix(&text, try_again))
            text_take_prefix(&text, "ERR ");
        snprintf(out, REASON_BYTES, "%.*s", (int)text.len, (const char *)text.data);
    }
}

static bool print_answer(struct slice text)
{
    return fwrite(text.data, 1, text.len, stdout) == text.len && fflush(stdout) == 0;
}

/* The verdict is the first word of the text, or the first member of the JSON object. */
static int health_status(struct slice text)
{
    text_take_prefix(&text, "{\n  \"verdict\": \"");
    if (text_take_prefix(&text, "OK"))
        return OK;
    return text_take_prefix(&text, "DEGRADED") ? DEGRADED : UNAVAILABLE;
}

static int run_once(const struct wish *w)
{
    bool health = strcasecmp(w->words[0], "health") == 0;
    struct pipeline c;
    struct slice text = slice_of(NULL, 0);
    enum outcome outcome = request(w, &c, true, &text);
    char reason[REASON_BYTES];
    int status;

    if (outcome == ANSWERED) {
        status = !print_answer(text) ? UNREACHABLE : health ? health_status(text) : OK;
    } else {
        describe_failure(w, &c, outcome, text, reason);
        fprintf(stderr, "clockwise: %s\n", reason);
        status = outcome == REJECTED && !health ? REFUSED : UNREACHABLE;
    }
    pipeline_close(&c);
    return status;
}

/* ---- wait ---- */

struct waiting {
    uint64_t started_us;
    uint64_t safe_since_us; /* 0: the last answer was not good */
    uint64_t next_line_us;
    char printed[REASON_BYTES];
};

enum { KEEP_WAITING = -1 };

/* The node may itself be restarting, so a failed connection or an absent gossipd is not final. */
static bool may_pass(enum outcome outcome, struct slice text)
{
    return outcome == NO_ANSWER ||
           (outcome == REJECTED &&
            (text_take_prefix(&text, try_again) || text_take_prefix(&text, "ERR gossipd ") ||
             text_take_prefix(&text, "ERR max number of clients")));
}

/* Returns the exit status, or KEEP_WAITING. A run of good answers may finish after the timeout. */
static int wait_step(const struct wish *w, struct pipeline *c, struct waiting *state)
{
    struct slice text = slice_of(NULL, 0);
    uint64_t asked_us = clock_mono_us();
    enum outcome outcome = request(w, c, false, &text);
    uint64_t now_us = clock_mono_us();
    char reason[REASON_BYTES];

    if (outcome == ANSWERED) {
        if (state->safe_since_us == 0)
            state->safe_since_us = now_us;
        if (asked_us < state->safe_since_us + STABLE_US)
            return KEEP_WAITING;
        return print_answer(text) ? OK : UNREACHABLE;
    }
    state->safe_since_us = 0;
    describe_failure(w, c, outcome, text, reason);
    if (!may_pass(outcome, text)) {
        fprintf(stderr, "clockwise: %s\n", reason);
        return outcome == REJECTED && w->scales ? REFUSED : UNREACHABLE;
    }
    if (now_us - state->started_us >= w->timeout_us) {
        fprintf(stderr, "clockwise: timed out: %s\n", reason);
        return outcome == NO_ANSWER ? UNREACHABLE : TIMED_OUT;
    }
    if (now_us >= state->next_line_us && strcmp(reason, state->printed) != 0) {
        fprintf(stderr, "waiting: %s\n", reason);
        memcpy(state->printed, reason, strlen(reason) + 1);
        state->next_line_us = now_us + PROGRESS_US;
    }
    return KEEP_WAITING;
}

static int run_wait(struct wish *w)
{
    const struct timespec pause = {.tv_nsec = TRY_NS};
    struct waiting state = {.started_us = clock_mono_us()};

    w->conn.timeout_ms = WAIT_STEP_MS;
    for (;;) {
        struct pipeline c;
        int status = wait_step(w, &c, &state);

        pipeline_close(&c);
        if (status != KEEP_WAITING)
            return status;
        nanosleep(&pause, NULL);
    }
}

/* ---- the command line ---- */

/* getaddrinfo() takes what lies beyond for another port. */
static bool is_port(const char *text)
{
    return subcommand_parse_number(text, 1, UINT16_MAX, &(uint64_t){0});
}

static int run_subcommand(const struct subcommand *sub, const struct wish *w, char **args,
                          unsigned count)
{
    const struct subcommand_call call = {.node = w->conn,
                                         .json = w->json,
                                         .args = args,
                                         .count = count,
                                         .literal_count = w->literal_count};

    if (w->json && !sub->json)
        return subcommand_usage(sub->name, "%s has no --json", sub->name);
    if (w->conn_given && sub->local)
        return subcommand_usage(sub->name, "%s takes no connection options", sub->name);
    return sub->run(&call);
}

static int run(const struct subcommand *sub, struct wish *w, char **words, unsigned count)
{
    static char *safe_to_stop[] = {"safe-to-stop"};
    bool wait = count > 0 && strcmp(words[0], "wait") == 0;
    bool scales = count > 1 && strcmp(words[0], "cluster") == 0 &&
                  (strcasecmp(words[1], "grow") == 0 || strcasecmp(words[1], "shrink") == 0);

    if ((w->conn.cert[0] != 0) != (w->conn.key[0] != 0))
        return wrong("--cert and --key must be given together");
    if (w->conn.socket != NULL && w->conn.tls)
        return wrong("a Unix socket does not use TLS");
    if (w->timeout_us != UINT64_MAX && !wait && !scales)
        return wrong("--timeout applies only to wait, cluster grow and cluster shrink");
    if (w->secret_login && !wait && !scales && (count == 0 || strcmp(words[0], "health") != 0))
        return wrong(
            "--secret-login applies only to health, wait, cluster grow and cluster shrink");
    if (sub != NULL)
        return run_subcommand(sub, w, words + 1, count - 1);
    if (wait || (count > 0 && strcmp(words[0], "health") == 0)) {
        if (count > 1)
            return wrong("health and wait take no arguments");
        w->words = wait ? safe_to_stop : words;
        w->count = 1;
        return wait ? run_wait(w) : run_once(w);
    }
    if (count == 0 || strcmp(words[0], "cluster") != 0)
        return wrong("expected health, wait, cluster VERB or another command");
    w->words = words + 1;
    w->count = count - 1;
    if (w->count == 0 || w->count > WORDS)
        return wrong(w->count == 0 ? "cluster needs a verb" : "too many arguments");
    w->scales = scales;
    return scales ? run_wait(w) : run_once(w);
}

enum { JSON = 256, HELP, USER, TLS, CACERT, CERT, KEY, SNI, INSECURE, TIMEOUT, SECRET_LOGIN };

#define SHORT_OPTIONS "h:p:s:a:V"

static const struct option shared_options[] = {{"host", required_argument, NULL, 'h'},
                                               {"port", required_argument, NULL, 'p'},
                                               {"password", required_argument, NULL, 'a'},
                                               {"user", required_argument, NULL, USER},
                                               {"secret-login", no_argument, NULL, SECRET_LOGIN},
                                               {"tls", no_argument, NULL, TLS},
                                               {"cacert", required_argument, NULL, CACERT},
                                               {"cert", required_argument, NULL, CERT},
                                               {"key", required_argument, NULL, KEY},
                                               {"sni", required_argument, NULL, SNI},
                                               {"insecure", no_argument, NULL, INSECURE},
                                               {"socket", required_argument, NULL, 's'},
                                               {"timeout", required_argument, NULL, TIMEOUT},
                                               {"json", no_argument, NULL, JSON},
                                               {"help", no_argument, NULL, HELP},
                                               {"version", no_argument, NULL, 'V'},
                                               {NULL, 0, NULL, 0}};

#define SHARED_OPTIONS (sizeof shared_options / sizeof shared_options[0] - 1)

/* Returns the subcommand that the first argument after the shared options names, or NULL. */
static const struct subcommand *find_subcommand(int argc, char **argv)
{
    static const struct subcommand *const table[] = {
#define X(name) &subcommand_##name,
#include "tools/lib_subcommand.def"
#undef X
        NULL
    };
    const struct subcommand *found = NULL;
    int option;

    opterr = 0;
    do
        option = getopt_long(argc, argv, "+" SHORT_OPTIONS, shared_options, NULL);
    while (option != -1 && option != '?');
    for (size_t i = 0; option == -1 && optind < argc && table[i] != NULL; i++) {
        if (strcmp(argv[optind], table[i]->name) == 0)
            found = table[i];
    }
    optind = 0;
    return found;
}

/* Returns a copy of the argument, and overwrites it from `secret` on: every user of the host can read the command line. */
static char *hide(const char *argument, char *secret, char **copy)
{
    free(*copy);
    *copy = strdup(argument);
    ASSERT(*copy != NULL);
    memset(secret, '*', strlen(secret));
    return *copy;
}

/* The options after a comma in an rclone remote may be credentials. No command takes two archives. */
static void hide_archive_options(char **words)
{
    static char *copy;

    while (*words != NULL &&
           (strncmp(*words, "rclone:", strlen("rclone:")) != 0 || strchr(*words, ',') == NULL))
        words++;
    if (*words != NULL)
        *words = hide(*words, strchr(*words, ',') + 1, &copy);
}

/* Returns 0 or USAGE. */
static int set_connection_option(struct resp_client_conf *conn, int option, char *argument)
{
    static char *password;

    switch (option) {
    case 'h':
        conn->host = argument;
        /* Errors name the host, and a URL may hold a password. */
        return strpbrk(argument, "@/") == NULL ? 0
                                               : wrong("a host is a name or an address, not a URL");
    case 'p':
        conn->port = argument;
        return is_port(argument) ? 0 : wrong("a port is a number from 1 to 65535");
    case 's':
        conn->socket = argument;
        return 0;
    case 'a':
        conn->password = hide(argument, argument, &password);
        return 0;
    case USER:
        conn->user = argument;
        return 0;
    case TLS:
        break;
    case CACERT:
        conn->ca = argument;
        break;
    case CERT:
        conn->cert = argument;
        break;
    case KEY:
        conn->key = argument;
        break;
    case SNI:
        conn->server_name = argument;
        break;
    case INSECURE:
        conn->insecure = true;
        break;
    default:
        return wrong("unknown option");
    }
    conn->tls = true;
    return 0;
}

/* getopt's own message would repeat the value of a mistyped --password=PW. */
static int reject_option(const struct subcommand *sub, const struct option *options,
                         const char *word)
{
    char what[128];

    while (options->name != NULL && options->val != optopt)
        options++;
    if (options->name != NULL)
        snprintf(what, sizeof what, "--%s %s", options->name,
                 options->has_arg == no_argument ? "takes no value" : "needs a value");
    else if (optopt != 0)
        snprintf(what, sizeof what, "unknown option -%c", optopt);
    else
        snprintf(what, sizeof what, "unknown option %.*s", (int)strcspn(word, "= "), word);
    return sub != NULL ? subcommand_usage(sub->name, "%s", what) : wrong(what);
}

int main(int argc, char **argv)
{
    const struct subcommand *sub = find_subcommand(argc, argv);
    struct option options[SHARED_OPTIONS + SUBCOMMAND_MAX_OPTIONS + 1] = {0};
    struct wish w = {.conn = {.host = "127.0.0.1",
                              .port = "7379",
                              .timeout_ms = TIMEOUT_MS,
                              .cert = "",
                              .key = "",
                              .ca = "",
                              .password = getenv("CLOCKWISE_PASSWORD")},
                     .timeout_us = UINT64_MAX};
    int option, status = OK;

    for (int i = argc - 1; i > 0; i--) {
        if (strcmp(argv[i], "--") == 0)
            w.literal_count = (unsigned)(argc - 1 - i);
    }
    memcpy(options, shared_options, sizeof shared_options);
    for (size_t i = 0; sub != NULL && sub->options != NULL && sub->options[i].name != NULL; i++) {
        ASSERT(i < SUBCOMMAND_MAX_OPTIONS && sub->options[i].val >= SUBCOMMAND_OPTION);
        options[SHARED_OPTIONS + i] = sub->options[i];
    }
    while (status == OK && (option = getopt_long(argc, argv, SHORT_OPTIONS, options, NULL)) != -1) {
        if (option == HELP && sub != NULL) {
            fputs(sub->help, stdout);
            return OK;
        }
        if (option == HELP) {
            help(stdout);
            return OK;
        }
        if (option == 'V') {
            printf("clockwise %s\n", CLOCKWISE_VERSION);
            return OK;
        }
        if (option == JSON) {
            w.json = true;
        } else if (option == SECRET_LOGIN) {
            w.secret_login = true;
        } else if (option == TIMEOUT) {
            if (!subcommand_parse_duration(optarg, &w.timeout_us))
                status = wrong("--timeout needs a duration such as 90, 90s, 1.5m or 2h");
        } else if (sub != NULL && option >= SUBCOMMAND_OPTION) {
            status = sub->option(option, optarg);
        } else if (option == '?') {
            status = reject_option(sub, options, argv[optind - 1]);
        } else {
            w.conn_given = true;
            status = set_connection_option(&w.conn, option, optarg);
        }
    }
    hide_archive_options(argv + optind);
    return status != OK ? status : run(sub, &w, argv + optind, (unsigned)(argc - optind));
}

/* clockwised, the supervisor of one node: binds the sockets, starts the processes, replaces those
 * that die, stops them in order. It owns node.seg, effective.conf and the child table; it reads no
 * payload from shared memory and serves no client, so that no child can take it down. */
#include "base/buf.h"
#include "base/check.h"
#include "base/clock.h"
#include "base/cpus.h"
#include "base/err.h"
#include "base/log.h"
#include "conf/conf_flags.h"
#include "conf/conf_redis.h"
#include "conf/conf_sizing.h"
#include "conf/value.h"
#include "ipc/tls.h"
#include "store/format.h"
#include "store/fs/file.h"
#include "store/fs/ring_file.h"
#include "supervisor/addresses.h"
#include "supervisor/auto_workers.h"
#include "supervisor/certificates.h"
#include "supervisor/descriptors.h"
#include "supervisor/migration.h"
#include "supervisor/moved.h"
#include "supervisor/node.h"
#include "supervisor/node_id.h"
#include "supervisor/peer_secret.h"
#include "supervisor/process.h"
#include "supervisor/redis_files.h"
#include "supervisor/reload_socket.h"
#include "supervisor/replica_port.h"
#include "supervisor/report.h"
#include "supervisor/rescue.h"
#include "supervisor/rolled_back.h"
#include "supervisor/runtime_space.h"
#include "supervisor/runtime_watch.h"
#include "supervisor/sd_notify.h"
#include "supervisor/spawn.h"
#include "supervisor/stages.h"
#include "supervisor/standalone.h"

#include <errno.h>
#include <fcntl.h>
#include <getopt.h>
#include <libgen.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define TICK_US 1000000u

static struct node node;
static struct conf_flags flags;
static char pidfile[CONF_VALUE]; /* as at the start; empty: none */
static bool moved;               /* --moved */
static bool reset_if_left;       /* --reset-if-left */
static bool ignore_redis;        /* --ignore-redis-files */

static _Noreturn void usage(int status)
{
    fprintf(status == 0 ? stdout : stderr,
            "Usage: clockwised [[-c] FILE] [-t | -T | --moved | --rolled-back] [--reset-if-left]\n"
            "                  [--ignore-redis-files] [--KEY VALUE]...\n"
            "       clockwised --reload PID\n"
            "       clockwised --rescue [-c FILE] [--dir DIR]\n"
            "Run one node of a Clockwise cluster in the foreground.\n\n"
            "  -c, --config FILE   read this configuration file, or a redis.conf\n"
            "                      (default: a single node on 127.0.0.1, port 7379)\n"
            "  -t, --test          check the configuration and the files it names, and exit\n"
            "  -T, --print-config  check it, print every effective value and exit;\n"
            "                      secrets are masked\n"
            "      --moved         run on a data directory that was stopped cleanly and then\n"
            "                      moved; give it at the first start, and never start the\n"
            "                      original again\n"
            "      --rolled-back   record that the disk was restored from a block-level\n"
            "                      snapshot, and exit; run it before the node starts\n"
            "      --reset-if-left start as a new node if this one has left the ring\n"
            "      --ignore-redis-files\n"
            "                      start a new node although it finds RDB or append-only\n"
            "                      files; then load them with clockwise import\n"
            "      --reload PID    make the node whose clockwised has this process ID reload,\n"
            "                      wait for the result, and fail if the reload fails\n"
            "      --rescue        print a password that has all rights at the running node\n"
            "                      for 15 minutes; needs root or the node's user\n"
            "  -h, --help          print this help\n"
            "  -V, --version       print the version; so does -v\n\n"
            "Every key that -T prints is also a flag, and Redis's names work too. For example:\n"
            "      --port PORT     the port for clients\n"
            "      --dir DIR       the data directory\n"
            "      --profile redis behave like one Redis server\n"
            "      --bind HOST     listen there; any address but the loopback needs\n"
            "                      --requirepass PASSWORD or --protected-mode no\n"
            "      --daemonize yes run in the background; see also --pidfile and --logfile\n\n"
            "SIGTERM or SIGINT finishes the requests in flight and stops the node.\n"
            "SIGHUP reloads the configuration, without waiting for the result.\n\n"
            "Exit status: 0 success, 1 failure, 2 wrong usage, 78 wrong configuration.\n");
    exit(status);
}

enum mode { MODE_RUN, MODE_TEST, MODE_PRINT, MODE_ROLLED_BACK };

static const struct option options[] = {{"config", required_argument, NULL, 'c'},
                                        {"test", no_argument, NULL, 't'},
                                        {"print-config", no_argument, NULL, 'T'},
                                        {"help", no_argument, NULL, 'h'},
                                        {"version", no_argument, NULL, 'V'},
                                        {"moved", no_argument, NULL, 'M'},
                                        {"rolled-back", no_argument, NULL, 'R'},
                                        {"reset-if-left", no_argument, NULL, 'N'},
                                        {"ignore-redis-files", no_argument, NULL, 'I'},
                                        {"reload", required_argument, NULL, 'L'},
                                        {"rescue", no_argument, NULL, 'S'},
                                        {NULL, 0, NULL, 0}};

static enum mode parse_arguments(int argc, char **argv)
{
    enum mode mode = MODE_RUN;
    bool rolled_back = false, rescue = false;
    const char *reload_pid = NULL;
    int option;

    while ((option = getopt_long(argc, argv, "c:tThVv", options, NULL)) != -1) {
        switch (option) {
        case 'c':
            node.config_file = optarg;
            break;
        case 't':
            mode = mode == MODE_RUN ? MODE_TEST : mode;
            break;
        case 'T':
            mode = MODE_PRINT;
            break;
        case 'M':
            moved = true;
            break;
        case 'R':
            rolled_back = true;
            break;
        case 'N':
            reset_if_left = true;
            break;
        case 'I':
            ignore_redis = true;
            break;
        case 'L':
            reload_pid = optarg;
            break;
        case 'S':
            rescue = true;
            break;
        case 'h':
            usage(0);
        case 'v':
        case 'V':
            printf("clockwised %s\n", CLOCKWISE_VERSION);
            exit(0);
        default:
            usage(2);
        }
    }
    if (optind + 1 == argc && node.config_file == NULL && !rescue)
        node.config_file = argv[optind++];
    if (rescue) {
        if (optind != argc || mode != MODE_RUN || rolled_back || moved || reload_pid != NULL)
            usage(2);
        exit(rescue_issue(node.config_file, &flags));
    }
    if (reload_pid != NULL) {
        if (optind != argc || node.config_file != NULL || mode != MODE_RUN || rolled_back ||
            moved || flags.count > 0)
            usage(2);
        exit(reload_socket_request(reload_pid));
    }
    if (optind != argc || ((rolled_back || moved) && mode != MODE_RUN) || (rolled_back && moved))
        usage(2);
    return rolled_back ? MODE_ROLLED_BACK : mode;
}

/* Children are looked for beside this program, then in ../lib/clockwise as `make install` puts them.
 * CLOCKWISE_PROGRAMS overrides both (tests). */
static void find_programs(void)
{
    const char *override = getenv("CLOCKWISE_PROGRAMS");
    char self[CONF_PATH], path[CONF_PATH + 64];

    if (override != NULL) {
        snprintf(node.program_dir, sizeof node.program_dir, "%s", override);
        return;
    }
    ssize_t n = readlink("/proc/self/exe", self, sizeof self - 1);
    self[n > 0 ? n : 0] = 0;
    char *slash = strrchr(self, '/');
    if (slash != NULL)
        *slash = 0;
    snprintf(node.program_dir, sizeof node.program_dir, "%s", self);
    snprintf(path, sizeof path, "%s/clockwise-worker", self);
    if (access(path, X_OK) == 0 || (slash = strrchr(self, '/')) == NULL)
        return;
    *slash = 0;
    snprintf(path, sizeof path, "%s/lib/clockwise", self);
    if (strlen(path) < sizeof node.program_dir)
        memcpy(node.program_dir, path, strlen(path) + 1);
}

static void reap(void)
{
    int status;
    pid_t pid;

    while ((pid = waitpid(-1, &status, WNOHANG)) > 0)
        for (uint32_t i = 0; i < node.process_count; i++)
            if (node.processes[i].pid == pid) {
                process_died(&node.processes[i], status);
                break;
            }
}

static void name_ignored(void *arg, const struct conf_key *key)
{
    const struct conf *fresh = arg;

    /* With flags, the supervisor chooses ports and a runtime_dir. */
    if (!fresh->flags_only || fresh->line[conf_key_find(key->section, key->key)] != 0)
        log_warn("[%s] %s has changed; restart the node to apply it", key->section, key->key);
}

static void log_warning(const char *text)
{
    log_warn("%s", text);
}

static void print_warning(const char *text)
{
    fprintf(stderr, "%s\n", text);
}

/* Read the file again and adopt it, or change nothing: see reload_adopt_fn. */
static int adopt_config(char error[CONF_ERROR])
{
    static struct conf fresh, merged;
    char why[TLS_WHY];
    int taken = conf_load_user(&fresh, node.config_file, &flags, log_warning, error);

    merged = node.conf;
    if (taken == 0)
        taken = standalone_check_protocol(&fresh, error, CONF_ERROR);
    if (taken == 0)
        taken = peer_secret_resolve(&fresh, &node.conf.listen, flags.random_secret, error);
    if (taken == 0) {
        conf_use_all_cpus(&fresh);
        auto_workers_keep(&fresh, &node.conf);
        if (conf_replica_port_is_optional(&fresh))
            fresh.node.replica_port = node.conf.node.replica_port;
        taken = conf_take_reloadable(&merged, &fresh, name_ignored, &fresh, error);
    }
    if (taken < 0)
        return taken;
    if (certificates_install(&merged, &node.view, why) != 0) {
        snprintf(error, CONF_ERROR, "the certificates in use stay: %s", why);
        return -ERR_INVAL;
    }
    int rc = taken > 0 ? conf_write_effective(&merged, node.effective) : 0;
    if (rc != 0) {
        snprintf(error, CONF_ERROR, "cannot write %s: %s", node.effective, err_text(rc));
        return rc;
    }
    node.conf = merged;
    log_setup("clockwised", conf_log_level(&node.conf));
    return taken;
}

static void on_signal(void *arg, uint32_t events)
{
    struct signalfd_siginfo info;

    (void)arg;
    (void)events;
    while (read(node.signal_fd, &info, sizeof info) == (ssize_t)sizeof info) {
        if (info.ssi_signo == SIGHUP)
            reload_begin(&node);
        else if (info.ssi_signo == SIGTERM || info.ssi_signo == SIGINT)
            stages_stop(&node);
    }
    /* Signals of a kind are merged: always look, whatever the last one was. */
    reap();
}

static void watch_signals(void)
{
    sigset_t set;

    sigemptyset(&set);
    sigaddset(&set, SIGCHLD);
    sigaddset(&set, SIGTERM);
    sigaddset(&set, SIGINT);
    sigaddset(&set, SIGHUP);
    sigprocmask(SIG_BLOCK, &set, NULL);
    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN); /* its log may not grow any more */
    node.signal_fd = signalfd(-1, &set, SFD_NONBLOCK | SFD_CLOEXEC);
    ASSERT(node.signal_fd >= 0);
    int rc = loop_add(node.loop, &node.signal_watch, node.signal_fd, EPOLLIN, on_signal, NULL);
    ASSERT(rc == 0);
}

/* Once a second, and often enough for systemd. If our own clock stood still (stopped, suspended),
 * nobody is blamed for not having answered meanwhile. */
static void tick(void *arg)
{
    uint64_t now_us = loop_now_us(node.loop);
    uint64_t every_us = TICK_US, watchdog_us = sd_notify_watchdog_us();

    (void)arg;
    if (watchdog_us != 0 && watchdog_us < every_us)
        every_us = watchdog_us;
    bool stood_still = now_us - node.tick_us > 2 * every_us;
    node.tick_us = now_us;
    (void)runtime_watch_check(&node);
    for (uint32_t i = 0; i < node.process_count; i++)
        process_check(&node.processes[i], stood_still);
    if (watchdog_us != 0 && now_us - node.notified_us + every_us > watchdog_us) {
        sd_notify_send("WATCHDOG=1");
        node.notified_us = now_us;
    }
    loop_arm(node.loop, &node.tick, now_us + every_us, tick, NULL);
}

/* With a umask of 002, the user's own mkdir makes a directory that the group may write. */
static bool trusts_data_group(const struct conf *c)
{
    return c->node.trust_group || (c->flags_only && c->line[CONF_node_trust_group] == 0);
}

static bool has_entry(const struct conf *c, const char *name)
{
    char path[FILE_PATH];

    file_path(path, "%s/%s", c->node.data_dir, name);
    return file_exists(path);
}

/* Scripts and test fixtures connect to a new or flag-started single node at once, and have no other node to turn to. */
static bool holds_clients(const struct conf *c)
{
    return c->node.port == 0 ||
           ((node.config_file == NULL || c->flags_only || !has_entry(c, RING_FILE)) &&
            standalone_peers(c) == STANDALONE_ALONE);
}

static int lock_runtime_dir(const struct conf *c, uint64_t *run_ms, char *error, size_t size)
{
    return node_id_make_dir(c->node.runtime_dir, c->node.trust_group, error, size)
               ?: node_id_lock(c->node.runtime_dir, "runtime", &node.runtime_lock, run_ms, error,
                               size);
}

/* A logout also removes the parent of the directory, which only root can make again. */
static int open_runtime_dir(struct conf *c, uint64_t *run_ms, char *error, size_t size)
{
    static char configured[CONF_RUNTIME_PATH];

    if (!node.has_run)
        memcpy(configured, c->node.runtime_dir, sizeof configured);
    memcpy(c->node.runtime_dir, configured, sizeof configured);
    runtime_space_choose(c);
    int rc = lock_runtime_dir(c, run_ms, error, size);

    if (rc == 0 || !node.has_run)
        return rc;
    runtime_space_spare(c, c->node.runtime_dir);
    log_warn("%s; using %s instead", error, c->node.runtime_dir);
    return lock_runtime_dir(c, run_ms, error, size);
}

/* Everything that can fail before the first child, in order. */
static int prepare(const struct moved_plan *plan, bool *recover, char *error, size_t size)
{
    struct conf *c = &node.conf;
    /* It rises with every start, so it stays in the future after a run with a wrong clock. */
    uint64_t run_ms = node.started_ms;
    /* A new node without other seeds would serve an empty cluster of its own. */
    bool resets = reset_if_left && c->cluster.seeds.count > 1;
    uint32_t workers;
    int rc;

    /* If the directory or a port is in use, nothing is changed. */
    standalone_restore_ports(c);
    if ((rc = node_id_lock(c->node.data_dir, "data", &node.data_lock, NULL, error, size)) != 0 ||
        (c->flags_only && (rc = node_id_check_foreign_files(c->node.data_dir, error, size)) != 0) ||
        (rc = listeners_open(&node.listeners, c, error, size)) != 0 ||
        (rc = node_id_make_dir(c->node.data_dir, trusts_data_group(c), error, size)) != 0 ||
        (rc = migration_run(&node, error, size)) != 0)
        return rc;
    moved_copy_up(c->node.data_dir);
    if ((rc = node_id_lock(c->node.data_dir, "data", &node.data_lock, &run_ms, error, size)) != 0 ||
        (rc = open_runtime_dir(c, &run_ms, error, size)) != 0 ||
        (rc = runtime_space_prepare(c, error, size)) != 0 ||
        (resets && (rc = standalone_reset_left(c->node.data_dir, error, size)) != 0) ||
        (rc = standalone_check_catalog(c, error, size)) != 0 ||
        (rc = standalone_reset(c, error, size)) != 0 ||
        (!moved && (rc = standalone_adopt_copy(c, error, size)) != 0) ||
        (rc = node_id_load(c->node.data_dir, &node.id, error, size)) != 0 ||
        (rc = moved_start(c->node.data_dir, plan, error, size)) != 0 ||
        (rc = node_id_read_workers(c->node.data_dir, &workers, error, size)) != 0)
        return rc;
    node.is_new = !has_entry(c, RING_FILE) && !has_entry(c, "groups");
    node.next_incarnation = (run_ms << 20) + 1;
    node.disk_cpu = cpus_of_disk("", c->node.data_dir);
    *recover = workers != 0 && workers != c->node.workers;
    if (workers == 0 &&
        (rc = node_id_write_workers(c->node.data_dir, c->node.workers, error, size)) != 0)
        return rc;
    if ((rc = listeners_open_unix(&node.listeners, c, error, size)) != 0 ||
        (holds_clients(c) && (rc = listeners_admit_clients(&node.listeners, error, size)) != 0) ||
        (rc = certificates_install(c, &node.view, error)) != 0)
        return rc;
    if (node.listeners.replica[0] < 0)
        node.conf.node.replica_port = 0;
    snprintf(node.effective, sizeof node.effective, "%s/effective.conf", c->node.runtime_dir);
    if ((rc = conf_write_effective(c, node.effective)) != 0) {
        snprintf(error, size, "cannot write %s: %s", node.effective, err_text(rc));
        return rc;
    }
    return report_open(&node, error, size);
}

static const char *config_name(void)
{
    return node.config_file ?: flags.count > 0 ? "flags" : "defaults";
}

/* Load and check the configuration. Returns the exit status, after printing the reason if it is not 0. */
static int configure(enum mode mode)
{
    char error[CONF_ERROR];

    if (conf_load_user(&node.conf, node.config_file, &flags,
                       mode == MODE_RUN ? log_warning : print_warning, error) != 0) {
        if (node.config_file == NULL || !conf_redis_advise(node.config_file, error, stderr))
            fprintf(stderr, "%s\n", error);
        return CONF_EXIT;
    }
    if (store_format_check(node.conf.node.data_dir, error, sizeof error) != 0 ||
        standalone_check_protocol(&node.conf, error, sizeof error) != 0) {
        fprintf(stderr, "%s\n", error);
        return CONF_EXIT;
    }
    int rc = certificates_check(&node.conf, error);

    if (rc != 0) {
        fprintf(stderr, "%s\n", error);
        /* The clock may be wrong just after a boot, so systemd should try again. */
        return rc == -ERR_AGAIN && mode == MODE_RUN ? 1 : CONF_EXIT;
    }
    conf_use_all_cpus(&node.conf);
    replica_port_resolve(&node.conf);
    unsigned key = CONF_node_bind;

    rc = addresses_resolve(&node.conf, error);
    if (rc == 0) {
        key = CONF_node_http_bind;
        rc = addresses_resolve_http(&node.conf, error);
    }
    if (rc == 0) {
        key = CONF_cluster_seeds;
        rc = peer_secret_resolve(&node.conf, &node.conf.listen, flags.random_secret, error);
    }
    if (rc == 0)
        return 0;
    if (node.conf.line[key] != CONF_LINE_FLAG)
        fprintf(stderr, "%s:%u: ", config_name(), node.conf.line[key]);
    fprintf(stderr, "%s\n", error);
    /* systemd does not restart a node after CONF_EXIT, and a resolver may recover. */
    return rc == -ERR_AGAIN && mode == MODE_RUN ? 1 : CONF_EXIT;
}

/* Returns the exit status. */
static int fit_workers(enum mode mode)
{
    char text[CONF_ERROR];

    if (auto_workers_fit(&node.conf, text) != 0) {
        fprintf(stderr, "%s: %s\n", config_name(), text);
        return CONF_EXIT;
    }
    if (text[0] != 0 && mode == MODE_RUN)
        log_notice("%s", text);
    if (mode == MODE_TEST && runtime_space_check(&node.conf, runtime_space_available(&node.conf),
                                                 text, sizeof text) != 0)
        fprintf(stderr, "%s: warning: %s\n", config_name(), text);
    return 0;
}

/* Only before the bootstrap: afterwards gossipd judges the real ring. */
static void check_sizing(void)
{
    char path[CONF_PATH + 8], text[CONF_SIZING_TEXT];

    snprintf(path, sizeof path, "%s/ring", node.conf.node.data_dir);
    if (access(path, F_OK) != 0 && conf_sizing_predict(&node.conf, text))
        fprintf(stderr, "%s: warning: %s\n", config_name(), text);
}

/* Only the worker program can judge the ACL file. It prints the reason. Returns the exit status. */
static int check_acl_file(void)
{
    char program[CONF_PATH + 64];
    char *const argv[] = {program, "--check-acl", node.conf.security.aclfile,
                          conf_needs_password(&node.conf) ? "exposed" : "local", NULL};
    const struct spawn s = {.program = program, .argv = argv, .panic_fd = STDERR_FILENO, .cpu = -1};
    int status;
    pid_t pid;

    if (node.conf.security.aclfile[0] == 0)
        return 0;
    find_programs();
    snprintf(program, sizeof program, "%s/%s", node.program_dir, role_at(ROLE_WORKER)->program);
    signal(SIGCHLD, SIG_DFL); /* waitpid() fails if the caller left it ignored */
    if (spawn_start(&s, &pid) == 0 && waitpid(pid, &status, 0) == pid && WIFEXITED(status) &&
        (WEXITSTATUS(status) == 0 || WEXITSTATUS(status) == CONF_EXIT))
        return WEXITSTATUS(status);
    fprintf(stderr, "cannot check %s: %s has failed\n", node.conf.security.aclfile, program);
    return 1;
}

static int print_config(void)
{
    struct buf text = {0};
    bool printed = conf_print_masked(&node.conf, &text) == 0 &&
                   fwrite(buf_head(&text), buf_len(&text), 1, stdout) == 1 && fflush(stdout) == 0;

    if (!printed)
        fprintf(stderr, "cannot print the configuration: %s\n", strerror(errno));
    buf_free(&text);
    return printed ? 0 : 1;
}

static int mark_rolled_back(void)
{
    char error[CONF_ERROR];

    umask(077);
    if (rolled_back_mark(node.conf.node.data_dir, trusts_data_group(&node.conf), error,
                         sizeof error) != 0) {
        fprintf(stderr, "%s\n", error);
        return 1;
    }
    printf("%s is marked as rolled back: its replicas take new IDs when the node starts\n",
           node.conf.node.data_dir);
    return 0;
}

static void log_places(const struct conf *c)
{
    if (c->node.unixsocket[0] != 0)
        log_notice("listening on %s", c->node.unixsocket);
    for (uint32_t i = 0; i < node.listeners.addresses; i++)
        log_notice(strchr(c->listen.at[i], ':') ? "listening on [%s]:%u" : "listening on %s:%u",
                   c->listen.at[i], c->node.port);
    log_notice("the data is in %s; runtime_dir is %s, and gossip_port is %u", c->node.data_dir,
               c->node.runtime_dir, c->node.gossip_port);
}

/* As in Redis, a failure is not fatal. ftruncate() refuses /dev/null, which must never be removed. */
static void write_pidfile(void)
{
    int fd = open(pidfile, O_WRONLY | O_CREAT | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC, 0600);

    if (fd < 0 || ftruncate(fd, 0) != 0 || dprintf(fd, "%d\n", (int)getpid()) < 0) {
        log_warn("cannot write the PID file %s: %s", pidfile, strerror(errno));
        pidfile[0] = 0;
    }
    if (fd >= 0)
        close(fd);
}

static int clean_up(int status)
{
    segment_close(&node.seg.segment);
    listeners_close(&node.listeners);
    certificates_remove(&node.conf);
    runtime_space_remove(&node.conf);
    log_notice("stopped");
    close(node.runtime_lock); /* the next start may follow the removal of the PID file at once */
    close(node.data_lock);
    unlink(pidfile);
    return status;
}

/* Start the processes, and return when they have stopped. */
static void run(const struct moved_plan *plan, bool recover)
{
    runtime_watch_open(&node);
    node.tick_us = node.notified_us = loop_now_us(node.loop);
    loop_arm(node.loop, &node.tick, node.tick_us, tick, NULL);
    stages_start(&node, recover);
    loop_run(node.loop);
    moved_stop(node.conf.node.data_dir, plan);
}

/* The configuration stays as it was loaded: the files may have been edited, and the passwords are gone from the command line. */
static void run_again(void)
{
    char error[CONF_ERROR], *socket_path = node.conf.node.unixsocket;
    const struct moved_plan plan = {0};
    bool recover = false;

    stages_reset(&node);
    segment_close(&node.seg.segment);
    listeners_close(&node.listeners);
    close(node.runtime_lock);
    close(node.data_lock);
    moved = reset_if_left = false;
    node.started_ms = clock_wall_ms();
    if (socket_path[0] != 0 && node.conf.node.port != 0 &&
        access(dirname(strdupa(socket_path)), F_OK) != 0) {
        log_warn("the folder of %s is gone: clients can use only the port", socket_path);
        socket_path[0] = 0;
    }
    if (prepare(&plan, &recover, error, sizeof error) != 0) {
        log_error("%s", error);
        unlink(pidfile);
        exit(1);
    }
    log_places(&node.conf);
    run(&plan, recover);
}

int main(int argc, char **argv)
{
    char error[CONF_ERROR];
    struct moved_plan plan = {0};
    bool recover = false;

    log_setup("clockwised", LOG_INFO);
    if (conf_flags_take(&flags, &argc, argv, options, error) != 0) {
        fprintf(stderr, "clockwised: %s\n", error);
        return 2;
    }
    enum mode mode = parse_arguments(argc, argv);
    int status = configure(mode);
    if (status == 0)
        status = fit_workers(mode);
    if (status == 0 && (mode == MODE_TEST || mode == MODE_PRINT))
        status = check_acl_file();
    /* Without --dir, Redis loads the files of its working directory. */
    if (status == 0 && (mode == MODE_RUN || mode == MODE_TEST))
        status = redis_files_check(&node.conf, &flags,
                                   (node.config_file == NULL || node.conf.flags_only) &&
                                       !flags.value[CONF_node_data_dir],
                                   ignore_redis);
    if (status != 0)
        return status;
    if (mode == MODE_PRINT)
        return print_config();
    if (mode == MODE_ROLLED_BACK)
        return mark_rolled_back();
    if (mode == MODE_TEST) {
        check_sizing();
        if (node.config_file != NULL && node.conf.flags_only)
            conf_redis_advise(node.config_file, NULL, stderr);
        printf("%s: ok\n", config_name());
        return 0;
    }
    log_setup("clockwised", conf_log_level(&node.conf));
    check_set_panic(-1, "clockwised");
    check_install_handlers();
    sd_notify_setup();
    umask(077);
    if (descriptors_raise(&node.conf, error, sizeof error) != 0) {
        log_error("%s", error);
        return CONF_EXIT;
    }
    if (moved && moved_check(node.conf.node.data_dir, sd_notify_is_active(), &plan, error,
                             sizeof error) != 0) {
        log_error("--moved is refused, and nothing was changed: %s", error);
        return CONF_EXIT;
    }
    find_programs();
    /* As in Redis, a service of systemd stays in the foreground. */
    bool daemonize = conf_parse_bool(conf_flags_get(&flags, CONF_FLAGS_DAEMONIZE)) == 1 &&
                     !sd_notify_is_active();
    char logfile[CONF_VALUE];

    snprintf(logfile, sizeof logfile, "%s", conf_flags_get(&flags, CONF_FLAGS_LOGFILE));
    snprintf(pidfile, sizeof pidfile, "%s", conf_flags_get(&flags, CONF_FLAGS_PIDFILE));
    if (daemonize)
        spawn_daemonize();
    node.started_ms = clock_wall_ms();
    node.loop = loop_new();
    ASSERT(node.loop != NULL);
    watch_signals();
    int rc = prepare(&plan, &recover, error, sizeof error);

    if (rc != 0) {
        log_error("%s", error);
        return rc == -ERR_VERSION ? CONF_EXIT : 1;
    }
    log_places(&node.conf);
    if (pidfile[0] != 0)
        write_pidfile();
    if (daemonize && logfile[0] == 0)
        snprintf(logfile, sizeof logfile, "%s/clockwised.log", node.conf.node.data_dir);
    if (logfile[0] != 0 && spawn_redirect_output(logfile) != 0)
        return clean_up(1);
    reload_open(&node, adopt_config);
    run(&plan, recover);
    while (node.starts_again)
        run_again();
    report_now(&node);
    return clean_up(node.exit_status);
}

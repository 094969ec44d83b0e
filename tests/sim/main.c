/* The simulator's command line. Each seed runs in a child process of its own, so that a failed assertion
 * of the code under test is a failed seed and no more. */
#include "tests/sim/sim.h"

#include "base/check.h"
#include "core/protocol.h"
#include "tests/group/group_sim.h"
#include "tests/sim/excuse.h"
#include "tests/sim/mergeable/history.h"
#include "tests/sim/mergeable/relaxed.h"
#include "tests/sim/order.h"

#include <getopt.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

int sim_bug = BUG_NONE;

static const struct {
    const char *name, *text;
    int bug;
    enum { OF_OTHERS, OF_MERGEABLE, OF_DATACENTERS } part;
} bugs[] = {
    {"NONE", "", BUG_NONE, OF_OTHERS},
#define X(name, text) {#name, text, BUG_##name, OF_OTHERS},
#include "core/planted.def"
#include "core/planted_group.def"
#include "core/planted_reads.def"
#undef X
#define X(name, text) {#name, text, BUG_##name, OF_MERGEABLE},
#include "core/planted_mergeable.def"
#include "core/planted_update.def"
#undef X
#define X(name, text) {#name, text, BUG_##name, OF_DATACENTERS},
#include "core/planted_datacenters.def"
#include "core/planted_shipping.def"
#undef X
};
enum { BUGS = sizeof bugs / sizeof bugs[0] };

enum { MAX_JOBS = 64 };

/* Without --mergeable, one seed in so many has the runs of the mergeable types as well. */
enum { MERGEABLE_EVERY = 4 };
/* Likewise for --datacenters. */
enum { DATACENTERS_EVERY = 4 };

struct result {
    bool failed;
    uint64_t trace;
};

/* What the process of a seed sends, if the seed passes. */
struct report {
    uint64_t trace;
    struct excuses excuses;
};

struct job {
    pid_t pid; /* 0: none */
    int fd;
    uint64_t seed;
};

/* What one call runs. */
struct batch {
    struct sim_options options;
    uint64_t first, last;
    unsigned jobs;
    bool stop_at_failure;
    bool database_0, groups, mergeable, datacenters; /* the runs of each seed */
    bool shards;    /* each run of the groups has a sharded database */
    bool splits;    /* which has data before it gets its shards */
    bool placement; /* and several data centres */
    bool relaxed;   /* the mergeable types get their commands in scripts */
    bool tries;     /* each read of a large collection is also tried at its coordinator */
    const char *bug;
    const char *program;
    bool archives;          /* the runs of the groups make incremental backups */
    uint8_t protocol;       /* of the runs of the groups; 0: the newest */
    bool followers;         /* the runs of the groups have READONLY clients */
    struct result *results; /* [last - first + 1] */
    uint64_t failed, ran;
    struct excuses excuses;
};

static void start_job(struct job *job, const struct batch *b, uint64_t seed)
{
    int fds[2];

    fflush(NULL);
    if (pipe(fds) != 0)
        check_panic("no pipe");
    job->pid = fork();
    if (job->pid < 0)
        check_panic("no fork");
    if (job->pid == 0) {
        struct sim_options options = b->options;

        close(fds[0]);
        setrlimit(RLIMIT_CPU, &(struct rlimit){120, 120}); /* a run that never ends has failed */
        options.seed = seed;
        uint64_t trace = 0;

        if (b->followers)
            group_sim_use_followers();
        group_sim_use_protocol(b->protocol);
        if (b->relaxed)
            relaxed_use_scripts();
        if (b->tries)
            query_use_tries();
        if (b->archives)
            group_sim_use_archives();
        if (b->splits)
            group_sim_use_splits();
        if (b->database_0) {
            trace = sim_run(&options);
            trace ^= sim_run_commands(&options);
        }
        bool only_order = options.scene != NULL && strcmp(options.scene, ORDER_SCENE) == 0;

        if (b->mergeable && !only_order && (!b->database_0 || seed % MERGEABLE_EVERY == 0)) {
            if (options.scene == NULL) {
                trace ^= sim_run_mergeable_races(&options);
                trace ^= sim_run_mergeable(&options);
            }
            bool only_relaxed = options.scene != NULL && strcmp(options.scene, RELAXED_SCENE) == 0;

            if (!only_relaxed)
                trace ^= sim_run_mergeable_scene(&options);
            if (only_relaxed || b->relaxed)
                trace ^= relaxed_run(&options);
        }
        if (b->datacenters && (!b->database_0 || seed % DATACENTERS_EVERY == 1))
            trace ^= sim_run_datacenters(&options);
        if (only_order || (b->mergeable && options.scene == NULL))
            trace ^= order_run(&options);
        if (b->groups)
            trace ^= group_sim_run(seed, b->shards, b->placement, options.log);
        fflush(stdout);
        struct report report = {trace, excuses_of_seed};

        _exit(write(fds[1], &report, sizeof report) == sizeof report ? 0 : 2);
    }
    close(fds[1]);
    job->fd = fds[0];
    job->seed = seed;
}

static void say_failed(const struct batch *b, uint64_t seed, int status)
{
    if (WIFSIGNALED(status))
        fprintf(stderr, "seed %llu: died of signal %d\n", (unsigned long long)seed,
                WTERMSIG(status));
    printf("FAILED seed %llu; again: %s --seeds %llu-%llu --log", (unsigned long long)seed,
           b->program, (unsigned long long)seed, (unsigned long long)seed);
    if (b->bug != NULL)
        printf(" --bug %s", b->bug);
    if (!b->database_0)
        printf(b->splits      ? " --splits"
               : b->shards    ? " --shards"
               : b->groups    ? " --groups"
               : b->mergeable ? " --mergeable"
                              : " --datacenters");
    else if (!b->mergeable)
        printf(" --strings");
    if (b->placement)
        printf(" --placement");
    if (b->options.scene != NULL)
        printf(" --scene %s", b->options.scene);
    if (b->options.ring)
        printf(" --ring");
    if (b->options.lagging)
        printf(" --lagging");
    if (b->relaxed)
        printf(" --relaxed");
    if (b->tries)
        printf(" --tries");
    if (b->followers)
        printf(" --followers");
    if (b->archives)
        printf(" --archives");
    if (b->protocol != 0)
        printf(" --protocol %u", b->protocol);
    if (b->options.repair)
        printf(" --repair");
    if (b->options.early)
        printf(" --early");
    if (b->options.cold)
        printf(" --cold");
    if (b->options.shared)
        printf(" --shared");
    if (b->options.nodes != 0)
        printf(" --nodes %u", b->options.nodes);
    if (b->options.ops != 0)
        printf(" --ops %u", b->options.ops);
    printf("\n");
    fflush(stdout);
}

static void end_job(struct job *job, struct batch *b)
{
    struct result *result = &b->results[job->seed - b->first];
    int status;
    struct report report = {0};
    bool ok = read(job->fd, &report, sizeof report) == sizeof report;

    result->trace = report.trace;
    excuse_add_seed(&b->excuses, &report.excuses);
    close(job->fd);
    if (waitpid(job->pid, &status, 0) != job->pid)
        check_panic("a child is gone");
    job->pid = 0;
    b->ran++;
    result->failed = !ok || !WIFEXITED(status) || WEXITSTATUS(status) != 0;
    if (!result->failed)
        return;
    b->failed++;
    say_failed(b, job->seed, status);
}

static void run_batch(struct batch *b)
{
    struct job jobs[MAX_JOBS] = {{0}};
    uint64_t next = b->first;

    b->results = calloc(b->last - b->first + 1, sizeof b->results[0]);
    if (b->results == NULL)
        check_panic("no memory");
    for (;;) {
        struct pollfd polled[MAX_JOBS];
        unsigned running = 0;

        for (unsigned i = 0; i < b->jobs; i++) {
            bool stop = b->stop_at_failure && b->failed > 0;

            if (jobs[i].pid == 0 && next <= b->last && !stop)
                start_job(&jobs[i], b, next++);
            polled[i] = (struct pollfd){jobs[i].pid != 0 ? jobs[i].fd : -1, POLLIN, 0};
            running += jobs[i].pid != 0;
        }
        if (running == 0)
            return;
        poll(polled, b->jobs, -1);
        for (unsigned i = 0; i < b->jobs; i++)
            if (jobs[i].pid != 0 && polled[i].revents != 0)
                end_job(&jobs[i], b);
        if (b->ran % 500 == 0 && b->last - b->first >= 999) {
            printf("%llu seeds, %llu failed\n", (unsigned long long)b->ran,
                   (unsigned long long)b->failed);
            fflush(stdout);
        }
    }
}

static int summary(uint64_t passed, uint64_t failed)
{
    printf("%llu passed, %llu failed\n", (unsigned long long)passed, (unsigned long long)failed);
    return failed > 0 || passed == 0;
}

/* An injected bug concerns the strings of database 0, its mergeable types, its data centres, or the groups. */
static bool is_mergeable_scene(const char *name)
{
    return sim_has_mergeable_scene(name) || strcmp(name, ORDER_SCENE) == 0;
}

static void inject_bug(struct batch *b, const char *name, int bug)
{
    sim_bug = bug;
    b->bug = name;
    b->groups = strncmp(name, "GROUP_", 6) == 0 || strncmp(name, "RAFT_", 5) == 0;
    b->shards |= strncmp(name, "GROUP_SHARD_", 12) == 0;
    b->archives |= strncmp(name, "GROUP_ARCHIVE_", 14) == 0;
    b->splits |= strncmp(name, "GROUP_SPLIT_", 12) == 0;
    b->placement |= strncmp(name, "GROUP_DC_", 9) == 0;
    b->mergeable = b->datacenters = false;
    for (int i = 1; i < BUGS; i++) {
        b->mergeable |= bugs[i].bug == bug && bugs[i].part == OF_MERGEABLE;
        b->datacenters |= bugs[i].bug == bug && bugs[i].part == OF_DATACENTERS;
    }
    b->database_0 = !b->groups && !b->mergeable && !b->datacenters;
    b->followers |= strncmp(name, "GROUP_FOLLOWER_", 15) == 0;
}

/* The same seeds, once one by one and once side by side, give the same traces. */
static int check_replay(const struct batch *like)
{
    struct batch one = *like, two = *like;
    uint64_t equal = 0, total = like->last - like->first + 1;

    one.jobs = 1;
    two.jobs = 2;
    run_batch(&one);
    run_batch(&two);
    for (uint64_t i = 0; i < total; i++)
        equal += !one.results[i].failed && one.results[i].trace == two.results[i].trace;
    free(one.results);
    free(two.results);
    return summary(equal, total - equal);
}

static void usage(FILE *out)
{
    fprintf(
        out,
        "usage: sim --seeds A-B [--bug NAME] [--jobs J] [--nodes N] [--ops N] [--trace] "
        "[--log] [--ring] [--repair] [--early] [--cold] [--shared] [--groups] [--shards] "
        "[--mergeable] "
        "[--splits] [--archives] [--placement] [--datacenters] [--scene NAME] [--until-failure]\n"
        "       sim --list-bugs | --check-replay\n"
        "Each seed simulates database 0, and then the linearizable databases;\n"
        "--groups simulates only the latter, and --ring, --repair and --early only the former;\n"
        "--shards is --groups with a sharded database in every run, not in a quarter of them;\n"
        "--splits is --shards with splits under load in every run, not in half of them;\n"
        "--placement is --groups with several data centres in every run;\n"
        "--strings simulates only the plain values of database 0, in one data centre;\n"
        "--mergeable simulates only counters, hashes, sets and sorted sets in database 0,\n"
        "which otherwise every fourth seed does as well;\n"
        "--datacenters simulates only database 0 in two to four data centres, which otherwise\n"
        "every fourth seed does as well; --scene runs only one staged fault of these two,\n"
        "or of the groups (tests/group/scenes.c);\n"
        "--ring changes the ring in every run, not in some of them; --repair likewise runs\n"
        "anti-entropy; --early as well, and has writes acknowledged before they are synced, "
        "but for\n"
        "those with DW, which have to survive every power cut;\n"
        "--lagging is --ring with nodes that often hear of a change late, and few other faults;\n"
        "--relaxed is --mergeable with commands inside scripts, and with conditional writes;\n"
        "--tries is --mergeable with reads that first run on the quorum's object;\n"
        "--archives is --groups with incremental backups;\n"
        "--protocol N holds the groups at that version of core/protocol.h, which this build must "
        "speak;\n"
        "--followers is --groups with clients that read from followers;\n"
        "--cold has requests of database 0 wait for pages that are not in memory;\n"
        "--shared has the reads of database 0 share their messages to a replica;\n"
        "--trace prints the trace hash of each seed, --log every event;\n"
        "--check-replay runs the seeds twice and compares the traces.\n");
}

static bool parse_seeds(const char *text, struct batch *b)
{
    char *end;

    b->first = b->last = strtoull(text, &end, 10);
    if (*end == '-')
        b->last = strtoull(end + 1, &end, 10);
    return *end == 0 && end != text && b->first <= b->last && b->last - b->first < 10000000;
}

/* raft-sim lists the bugs of Raft. They can be injected here too, to see what clients notice. */
static int find_bug(const char *name)
{
#define X(bug, text)                                                                               \
    if (strcmp(#bug, name) == 0)                                                                   \
        return BUG_##bug;
#include "core/planted_raft.def"
#undef X
    for (int i = 1; i < BUGS; i++)
        if (strcmp(bugs[i].name, name) == 0)
            return bugs[i].bug;
    fprintf(stderr, "sim: no bug is called %s; see --list-bugs\n", name);
    exit(2);
}

static int list_bugs(void)
{
    for (int i = 1; i < BUGS; i++)
        printf("%-24s %s\n", bugs[i].name, bugs[i].text);
    return 0;
}

static int report(const struct batch *b, bool trace)
{
    for (uint64_t seed = b->first; trace && seed <= b->last; seed++)
        if (!b->results[seed - b->first].failed)
            printf("seed %llu trace %016llx\n", (unsigned long long)seed,
                   (unsigned long long)b->results[seed - b->first].trace);
    excuse_print(&b->excuses);
    return summary(b->ran - b->failed, b->failed);
}

static const struct option long_options[] = {{"seeds", required_argument, NULL, 's'},
                                             {"bug", required_argument, NULL, 'b'},
                                             {"jobs", required_argument, NULL, 'j'},
                                             {"nodes", required_argument, NULL, 'n'},
                                             {"ops", required_argument, NULL, 'o'},
                                             {"until-failure", no_argument, NULL, 'u'},
                                             {"trace", no_argument, NULL, 't'},
                                             {"ring", no_argument, NULL, 'r'},
                                             {"repair", no_argument, NULL, 'e'},
                                             {"early", no_argument, NULL, 'E'},
                                             {"cold", no_argument, NULL, 'c'},
                                             {"shared", no_argument, NULL, 1},
                                             {"log", no_argument, NULL, 'l'},
                                             {"list-bugs", no_argument, NULL, 'L'},
                                             {"check-replay", no_argument, NULL, 'R'},
                                             {"groups", no_argument, NULL, 'g'},
                                             {"shards", no_argument, NULL, 'S'},
                                             {"mergeable", no_argument, NULL, 'm'},
                                             {"datacenters", no_argument, NULL, 'd'},
                                             {"scene", required_argument, NULL, 'N'},
                                             {"placement", no_argument, NULL, 'P'},
                                             {"followers", no_argument, NULL, 'F'},
                                             {"splits", no_argument, NULL, 'p'},
                                             {"archives", no_argument, NULL, 'A'},
                                             {"protocol", required_argument, NULL, 'v'},
                                             {"relaxed", no_argument, NULL, 'x'},
                                             {"tries", no_argument, NULL, 'Y'},
                                             {"strings", no_argument, NULL, 'K'},
                                             {"lagging", no_argument, NULL, 'G'},
                                             {"help", no_argument, NULL, 'h'},
                                             {NULL, 0, NULL, 0}};

int main(int argc, char **argv)
{
    struct batch b = {.first = 1,
                      .last = 20,
                      .jobs = 1,
                      .database_0 = true,
                      .groups = true,
                      .mergeable = true,
                      .datacenters = true,
                      .program = argv[0]};
    bool trace = false;
    int mode = 0, c;

    while ((c = getopt_long(argc, argv, "", long_options, NULL)) != -1) {
        if (c == 's' && parse_seeds(optarg, &b))
            continue;
        else if (c == 'b')
            inject_bug(&b, optarg, find_bug(optarg));
        else if (c == 'N' && group_sim_use_scene(b.options.scene = optarg))
            b.database_0 = b.mergeable = b.datacenters = false;
        else if (c == 'g' || c == 'S' || c == 'p' || c == 'F' || c == 'P' || c == 'A')
            b.database_0 = b.mergeable = b.datacenters = false;
        else if (c == 'm' || c == 'x' || c == 'Y' ||
                 (c == 'N' && is_mergeable_scene(b.options.scene = optarg)))
            b.database_0 = b.groups = b.datacenters = false;
        else if (c == 'd' || (c == 'N' && sim_has_scene(b.options.scene = optarg)))
            b.database_0 = b.groups = b.mergeable = false;
        else if (c == 'K')
            b.groups = b.mergeable = b.datacenters = false;
        else if (c == 'v' && atoi(optarg) >= PROTOCOL_OLDEST && atoi(optarg) <= PROTOCOL_NEWEST)
            b.protocol = (uint8_t)atoi(optarg);
        else if (c == 'j')
            b.jobs = (unsigned)atoi(optarg);
        else if (c == 'n')
            b.options.nodes = (unsigned)atoi(optarg);
        else if (c == 'o')
            b.options.ops = (unsigned)atoi(optarg);
        else if (c == 'r' || c == 'G')
            b.options.ring = true;
        else if (c == 'e')
            b.options.repair = true;
        else if (c == 'c')
            b.options.cold = true;
        else if (c == 1)
            b.options.shared = true;
        else if (c == 'E')
            b.options.early = true;
        else if (c == 't')
            trace = true;
        else if (c == 'u')
            b.stop_at_failure = true;
        else if (c == 'l')
            b.options.log = true;
        else if (c == 'L' || c == 'R')
            mode = c;
        else {
            usage(c == 'h' ? stdout : stderr);
            return c == 'h' ? 0 : 2;
        }
        b.options.lagging |= c == 'G';
        b.relaxed |= c == 'x';
        b.tries |= c == 'Y';
        b.shards |= c == 'S';
        b.archives |= c == 'A';
        b.splits |= c == 'p';
        b.followers |= c == 'F';
        b.placement |= c == 'P';
    }
    if (b.options.scene != NULL && is_mergeable_scene(b.options.scene)) {
        b.mergeable = true; /* also with a bug of the strings */
        b.database_0 = false;
    }
    if (b.options.ring || b.options.repair || b.options.early || b.options.cold || b.options.shared)
        b.groups = false;
    if (b.options.ring || b.options.repair || b.options.early || b.options.nodes != 0)
        b.datacenters = false;
    if ((!b.database_0 && !b.groups && !b.mergeable && !b.datacenters) || b.jobs < 1 ||
        b.jobs > MAX_JOBS || b.options.nodes > SIM_RING_NODES || b.options.nodes == 1 ||
        b.options.nodes == 2 || optind != argc) {
        usage(stderr);
        return 2;
    }
    if (mode == 'L')
        return list_bugs();
    if (mode == 'R')
        return check_replay(&b);
    run_batch(&b);
    int code = report(&b, trace);

    free(b.results);
    return code;
}

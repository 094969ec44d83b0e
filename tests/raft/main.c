/* build/raft-sim: the command line. */
#define CLOCKWISE_PLANTED_BUGS 1 /* as in the build; the linters need it too */
#include "tests/raft/sim.h"

#include <getopt.h>
#include <stdio.h>
#include <stdlib.h>

int sim_bug;

static const char usage[] =
    "usage: raft-sim [OPTION]...\n"
    "Run one Raft group under random faults in virtual time, and check safety and progress.\n"
    "\n"
    "  --seeds A-B   the seeds to run, or a single one (default 1-200)\n"
    "  --protocol N  behave as in this version of core/protocol.h (default: the newest)\n"
    "  --slow        instead of faults, give one member a slow link under a steady load\n"
    "  --scene NAME  instead of faults, play one drill that run_use_scene() names\n"
    "  --trace       print the events of each run\n"
    "  --bug NAME    inject a bug from core/planted_raft.def, and stop at the first failure\n"
    "  --list-bugs   print the bugs' names and descriptions\n"
    "\n"
    "Exit status: 0 if all runs pass, 1 if one fails, 2 for a wrong command line.\n";

#define PREFIX_LEN (sizeof "RAFT_" - 1)

static const struct {
    const char *name, *text;
    int bug;
} bugs[] = {
#define X(name, text) {&#name[PREFIX_LEN], text, BUG_##name},
#include "core/planted_raft.def"
#undef X
};

#define BUGS (sizeof bugs / sizeof *bugs)

static bool parse_seeds(const char *text, uint64_t *first, uint64_t *last)
{
    char *end;

    *first = *last = strtoull(text, &end, 10);
    if (end != text && *end == '-')
        *last = strtoull(end + 1, &end, 10);
    return *text >= '0' && *text <= '9' && *end == 0 && *first <= *last && *last < UINT64_MAX;
}

static bool choose_bug(const char *name)
{
    for (size_t i = 0; i < BUGS; i++)
        if (strcmp(bugs[i].name, name) == 0)
            sim_bug = bugs[i].bug;
    return sim_bug != BUG_NONE;
}

static int run_seeds(uint64_t first, uint64_t last, const char *bug, const char *scene,
                     bool tracing)
{
    static char command[192];
    uint64_t passed = 0, failed = 0, hash = 0;

    check_set_panic(-1, command);
    for (uint64_t seed = first; seed <= last && !(failed > 0 && bug != NULL); seed++) {
        snprintf(command, sizeof command, "raft-sim --seeds %lu%s%s%s%s%s --protocol %d --trace",
                 seed, world.slow ? " --slow" : "", scene ? " --scene " : "", scene ? scene : "",
                 bug ? " --bug " : "", bug ? bug : "", world.protocol);
        if (run_seed(seed, tracing)) {
            passed++;
        } else {
            failed++;
            printf("FAILED seed %lu: %s\n  replay: %s\n", seed, world.failure, command);
        }
        hash = hash * 31 + world.hash;
    }
#define X(name) printf("%s %lu, ", #name, world.totals.name);
    TOTALS(X)
#undef X
    printf("trace hash %016lx\n", hash);
    printf("excused %lu of %lu runs, in %lu seeds: no progress, because all copies were lost\n",
           world.totals.unrecoverable, passed + failed, world.totals.unrecoverable);
    printf("excused %lu of %lu runs, in %lu seeds: a damaged leader could not hand over\n",
           world.totals.stranded_leaders, passed + failed, world.totals.stranded_leaders);
    printf("%lu passed, %lu failed\n", passed, failed);
    return failed > 0;
}

int main(int argc, char **argv)
{
    static const struct option options[] = {
        {"seeds", required_argument, NULL, 's'},
        {"slow", no_argument, NULL, 'w'},
        {"trace", no_argument, NULL, 't'},
        {"bug", required_argument, NULL, 'b'},
        {"list-bugs", no_argument, NULL, 'l'},
        {"protocol", required_argument, NULL, 'v'},
        {"scene", required_argument, NULL, 'n'},
        {"help", no_argument, NULL, 'h'},
        {0},
    };
    uint64_t first = 1, last = 200;
    const char *bug = NULL, *scene = NULL;
    bool tracing = false;

    world.protocol = PROTOCOL_NEWEST;
    setvbuf(stdout, NULL, _IOLBF, 0);
    for (int option; (option = getopt_long(argc, argv, "", options, NULL)) != -1;) {
        switch (option) {
        case 's':
            if (parse_seeds(optarg, &first, &last))
                break;
            fprintf(stderr, "raft-sim: --seeds takes A-B or one number, not '%s'\n", optarg);
            return 2;
        case 'v':
            world.protocol = (int)strtol(optarg, NULL, 10);
            if (world.protocol >= PROTOCOL_OLDEST && world.protocol <= PROTOCOL_NEWEST)
                break;
            fprintf(stderr, "raft-sim: --protocol takes %d to %d, not '%s'\n", PROTOCOL_OLDEST,
                    PROTOCOL_NEWEST, optarg);
            return 2;
        case 'w':
            world.slow = true;
            break;
        case 'n':
            if (run_use_scene(scene = optarg))
                break;
            fprintf(stderr, "raft-sim: there is no scene named '%s'\n", optarg);
            return 2;
        case 't':
            tracing = true;
            break;
        case 'b':
            if (choose_bug(bug = optarg))
                break;
            fprintf(stderr, "raft-sim: there is no injected bug named '%s'\n", optarg);
            return 2;
        case 'l':
            for (size_t i = 0; i < BUGS; i++)
                printf("%-26s %s\n", bugs[i].name, bugs[i].text);
            return 0;
        default:
            fputs(usage, option == 'h' ? stdout : stderr);
            return option == 'h' ? 0 : 2;
        }
    }
    if (optind < argc) {
        fputs(usage, stderr);
        return 2;
    }
    return run_seeds(first, last, bug, scene, tracing);
}

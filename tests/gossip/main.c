/* build/gossip-sim: the rules of membership alone, as they ship, in virtual time and at any size. */
#include "tests/gossip/measure.h"

#include "core/planted.h"
#include "tests/gossip/datacenters.h"
#include "tests/gossip/group_bootstrap.h"
#include "tests/gossip/split.h"
#include "tests/gossip/upgrade.h"

#include <getopt.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

int sim_bug = BUG_NONE;

static const struct {
    const char *name;
    int bug;
} bugs[] = {
#define X(name, text) {#name, BUG_##name},
#include "core/planted_gossip.def"
#undef X
};

#define SIZES 8 /* at most so many smaller clusters for the fit */

static const char usage[] =
    "usage: gossip-sim [OPTION]...\n"
    "Simulate cluster membership in virtual time. Prints the time to detect a failure,\n"
    "gossip traffic, the time for an update to spread, and false failure reports.\n"
    "  --nodes N       cluster size, 2 to 5000 (default 5)\n"
    "  --hours H       node-hours of the long run (default 10; 0: none)\n"
    "  --loss P        percentage of datagrams lost (default 0)\n"
    "  --pause MS      freeze each node this long, repeatedly, in the long run (default 0)\n"
    "  --every S       mean seconds between two freezes of a node (default 60)\n"
    "  --deaf          drop datagrams to a frozen node; freezes are at least 5 s apart\n"
    "  --kills K       nodes to kill, one at a time (default depends on size)\n"
    "  --changes C     updates whose spread is timed (default depends on size)\n"
    "  --no-fit        skip the smaller clusters that fit spread time to log2(n)\n"
    "  --split R       run only the split-brain scenarios, R times each\n"
    "  --founding R    run only the scenarios that found the Raft groups, R times each\n"
    "  --datacenters R run only the scenarios with several data centres, R times each\n"
    "  --upgrades R    run only upgrades and rollbacks, R times\n"
    "  --seed S        random seed (default 1); the same seed gives the same output\n"
    "  --check         exit with 1 if a result is out of bounds\n"
    "  --bug NAME      inject a bug from core/planted_gossip.def\n"
    "  --json          print one JSON object instead of text\n"
    "  --help\n";

struct options {
    struct measure_options m;
    bool fit, check, json;
    unsigned split_runs, founding_runs, datacenter_runs, upgrade_runs;
};

/* Of the spread over sizes: seconds = a + b log2(n). */
struct fit {
    unsigned count;
    unsigned nodes[SIZES + 1];
    double p50[SIZES + 1], p99[SIZES + 1];
    double a, b, r2;
};

static void fit_line(struct fit *f)
{
    double n = f->count, sx = 0, sy = 0, sxx = 0, sxy = 0, rest = 0, all = 0;

    for (unsigned i = 0; i < f->count; i++) {
        double x = log2(f->nodes[i]);

        sx += x;
        sy += f->p50[i];
        sxx += x * x;
        sxy += x * f->p50[i];
    }
    f->b = f->count < 2 ? 0 : (n * sxy - sx * sy) / (n * sxx - sx * sx);
    f->a = (sy - f->b * sx) / n;
    for (unsigned i = 0; i < f->count; i++) {
        double e = f->p50[i] - f->a - f->b * log2(f->nodes[i]), d = f->p50[i] - sy / n;

        rest += e * e;
        all += d * d;
    }
    f->r2 = all == 0 ? 1 : 1 - rest / all;
}

static double seconds(struct measure_samples *s, unsigned percent)
{
    return (double)measure_percentile(s, percent) / 1e6;
}

static void add_size(struct fit *f, unsigned nodes, struct measure_samples *spread)
{
    f->nodes[f->count] = nodes;
    f->p50[f->count] = seconds(spread, 50);
    f->p99[f->count] = seconds(spread, 99);
    f->count++;
}

/* A quarter of the nodes, a quarter of that, down to eight. */
static void fit_smaller(const struct options *o, struct fit *f)
{
    for (unsigned n = o->m.nodes / 4; n >= 8 && f->count < SIZES; n /= 4) {
        struct measure_options smaller = o->m;
        struct measure *out = calloc(1, sizeof *out);

        smaller.nodes = n;
        smaller.changes = o->m.changes > 30 ? o->m.changes : 30;
        struct cluster *c = measure_begin(&smaller, out);
        measure_changes(c);
        measure_end(c);
        add_size(f, n, &out->spread);
        free(out);
    }
}

static void print_text(const struct options *o, struct measure *m, const struct fit *f)
{
    printf("%u nodes, %.1f %% of datagrams lost, seed %llu\n", o->m.nodes, o->m.loss / 1e4,
           (unsigned long long)o->m.seed);
    printf(
        "at rest: each node sends %.0f bytes a second: %.0f in %.1f datagrams, %.0f in streams\n",
        m->datagram_bytes + m->stream_bytes, m->datagram_bytes, m->datagrams, m->stream_bytes);
    printf("a killed node is faulty somewhere after p50 %.2f s, p99 %.2f s; everywhere after p50 "
           "%.2f s, p99 %.2f s, max %.2f s (%u kills)\n",
           seconds(&m->first, 50), seconds(&m->first, 99), seconds(&m->all, 50),
           seconds(&m->all, 99), seconds(&m->all, 100), m->all.count);
    printf("a change is known everywhere after p50 %.2f s, p99 %.2f s (%u changes)\n",
           seconds(&m->spread, 50), seconds(&m->spread, 99), m->spread.count);
    for (unsigned i = f->count; f->count > 1 && i > 0; i--)
        printf("  %5u nodes: p50 %.2f s, p99 %.2f s\n", f->nodes[i - 1], f->p50[i - 1],
               f->p99[i - 1]);
    if (f->count > 1)
        printf("  p50 = %.2f s + %.2f s * log2(n), R2 %.3f\n", f->a, f->b, f->r2);
    printf("false failure reports: %llu in %.0f node-hours with %llu pauses of %.1f s; %llu "
           "suspicions, %llu "
           "refuted\n",
           (unsigned long long)m->false_verdicts, m->node_hours, (unsigned long long)m->pauses,
           (double)o->m.pause_us / 1e6, (unsigned long long)m->suspicions,
           (unsigned long long)m->refutations);
    if (m->unhealed > 0)
        printf("updates that did not reach every node within minutes: %llu\n",
               (unsigned long long)m->unhealed);
}

static void print_json(const struct options *o, struct measure *m, const struct fit *f)
{
    printf("{\"nodes\": %u, \"loss\": %.4f, \"seed\": %llu, ", o->m.nodes, o->m.loss / 1e6,
           (unsigned long long)o->m.seed);
    printf("\"bytes_per_node_second\": %.1f, \"datagram_bytes\": %.1f, \"stream_bytes\": %.1f, "
           "\"datagrams\": %.2f, ",
           m->datagram_bytes + m->stream_bytes, m->datagram_bytes, m->stream_bytes, m->datagrams);
    printf(
        "\"kills\": %u, \"first_p50\": %.3f, \"first_p99\": %.3f, \"all_p50\": %.3f, \"all_p99\": "
        "%.3f, \"all_max\": %.3f, ",
        m->all.count, seconds(&m->first, 50), seconds(&m->first, 99), seconds(&m->all, 50),
        seconds(&m->all, 99), seconds(&m->all, 100));
    printf("\"spread\": [");
    for (unsigned i = f->count; i > 0; i--)
        printf("%s{\"nodes\": %u, \"p50\": %.3f, \"p99\": %.3f}", i == f->count ? "" : ", ",
               f->nodes[i - 1], f->p50[i - 1], f->p99[i - 1]);
    printf("], \"fit\": {\"a\": %.3f, \"b\": %.3f, \"r2\": %.4f}, ", f->a, f->b, f->r2);
    printf("\"node_hours\": %.1f, \"pauses\": %llu, \"suspicions\": %llu, \"refutations\": %llu, "
           "\"false_verdicts\": %llu, \"unhealed\": %llu}\n",
           m->node_hours, (unsigned long long)m->pauses, (unsigned long long)m->suspicions,
           (unsigned long long)m->refutations, (unsigned long long)m->false_verdicts,
           (unsigned long long)m->unhealed);
}

static double number(const char *name, const char *text, double least, double most)
{
    char *end;
    double x = strtod(text, &end);

    if (*text == 0 || *end != 0 || !(x >= least && x <= most)) {
        fprintf(stderr, "gossip-sim: --%s takes a number from %g to %g, not '%s'\n", name, least,
                most, text);
        exit(2);
    }
    return x;
}

static int bug_named(const char *name)
{
    for (size_t i = 0; i < sizeof bugs / sizeof bugs[0]; i++)
        if (strcmp(bugs[i].name, name) == 0)
            return bugs[i].bug;
    fprintf(stderr, "gossip-sim: there is no injected bug named '%s'\n", name);
    exit(2);
}

static void parse(int argc, char **argv, struct options *o)
{
    static const struct option options[] = {
        {"nodes", 1, 0, 'n'},    {"hours", 1, 0, 'h'},       {"loss", 1, 0, 'l'},
        {"pause", 1, 0, 'p'},    {"every", 1, 0, 'e'},       {"kills", 1, 0, 'k'},
        {"seed", 1, 0, 's'},     {"changes", 1, 0, 'c'},     {"no-fit", 0, 0, 'f'},
        {"check", 0, 0, 'C'},    {"json", 0, 0, 'j'},        {"deaf", 0, 0, 'd'},
        {"bug", 1, 0, 'b'},      {"help", 0, 0, '?'},        {"split", 1, 0, 'S'},
        {"founding", 1, 0, 'F'}, {"datacenters", 1, 0, 'D'}, {"upgrades", 1, 0, 'U'},
        {NULL, 0, NULL, 0},
    };
    int kills = -1, changes = -1, opt, index = 0;

    opterr = 0;
    while ((opt = getopt_long(argc, argv, "", options, &index)) != -1) {
        const char *name = options[index].name;

        switch (opt) {
        case 'n':
            o->m.nodes = (unsigned)number(name, optarg, 2, 5000);
            break;
        case 'h':
            o->m.node_hours = number(name, optarg, 0, 1e7);
            break;
        case 'l':
            o->m.loss = (uint32_t)(number(name, optarg, 0, 99) * 1e4);
            break;
        case 'p':
            o->m.pause_us = (uint64_t)(number(name, optarg, 0, 1e6) * 1e3);
            break;
        case 'e':
            o->m.pause_every_us = (uint64_t)(number(name, optarg, 0.1, 1e6) * 1e6);
            break;
        case 'k':
            kills = (int)number(name, optarg, 0, MEASURE_MOST);
            break;
        case 'c':
            changes = (int)number(name, optarg, 0, MEASURE_MOST);
            break;
        case 's':
            o->m.seed = (uint64_t)number(name, optarg, 0, 1e15);
            break;
        case 'S':
            o->split_runs = (unsigned)number(name, optarg, 1, 1e6);
            break;
        case 'U':
            o->upgrade_runs = (unsigned)number(name, optarg, 1, 1e6);
            break;
        case 'F':
            o->founding_runs = (unsigned)number(name, optarg, 1, 1e6);
            break;
        case 'D':
            o->datacenter_runs = (unsigned)number(name, optarg, 1, 1e6);
            break;
        case 'f':
            o->fit = false;
            break;
        case 'C':
            o->check = true;
            break;
        case 'b':
            sim_bug = bug_named(optarg);
            break;
        case 'd':
            o->m.deaf = true;
            break;
        case 'j':
            o->json = true;
            break;
        default:
            if (optopt == 0 && optind > 0 && strcmp(argv[optind - 1], "--help") == 0) {
                fputs(usage, stdout);
                exit(0);
            }
            fputs(usage, stderr);
            exit(2);
        }
    }
    if (optind < argc) {
        fputs(usage, stderr);
        exit(2);
    }
    unsigned n = o->m.nodes;
    o->m.kills = kills >= 0 ? (unsigned)kills : n <= 20 ? 500 : n <= 1000 ? 50 : 10;
    o->m.changes = changes >= 0 ? (unsigned)changes : n <= 20 ? 200 : n <= 1000 ? 50 : 10;
}

/* The bounds that hold for every size, with as much as a tenth of all datagrams lost. */
static bool good(const struct options *o, struct measure *m)
{
    const struct {
        const char *what;
        double is, most;
        bool counts;
    } bound[] = {
        {"false failure reports", (double)m->false_verdicts, 0, true},
        {"changes not known everywhere", (double)m->unhealed, 0, true},
        {"seconds until a killed node is faulty everywhere, p50", seconds(&m->all, 50), 3,
         o->m.nodes <= 5 && m->all.count >= 100},
        {"the same, p99", seconds(&m->all, 99), 5, o->m.nodes <= 5},
        {"the same in a larger cluster, p50", seconds(&m->all, 50), 2.5 + log2(o->m.nodes) / 2,
         o->m.nodes > 5},
        {"seconds until all know of a change, p99", seconds(&m->spread, 99), 2 + log2(o->m.nodes),
         true},
        {"bytes a node sends in a second", m->datagram_bytes + m->stream_bytes, 1000,
         o->m.loss == 0},
        {"suspicions in a node-hour", (double)m->long_suspicions / (m->long_hours + 1e-9), 100,
         o->m.pause_us == 0 && m->long_hours > 0},
    };
    bool ok = true;

    for (size_t i = 0; i < sizeof bound / sizeof bound[0]; i++) {
        if (!bound[i].counts || bound[i].is <= bound[i].most)
            continue;
        fprintf(stderr, "FAILED: %s: %g, at most %g\n", bound[i].what, bound[i].is, bound[i].most);
        ok = false;
    }
    return ok;
}

int main(int argc, char **argv)
{
    struct options o = {
        .m = {.nodes = 5, .node_hours = 10, .pause_every_us = 60 * SECOND, .seed = 1}, .fit = true};
    static struct measure m;
    static struct fit f;

    parse(argc, argv, &o);
    if (o.upgrade_runs > 0)
        return !upgrade_check(o.m.seed, o.upgrade_runs);
    if (o.split_runs > 0)
        return !split_check(o.m.seed, o.split_runs);
    if (o.founding_runs > 0)
        return !group_bootstrap_check(o.m.seed, o.founding_runs);
    if (o.datacenter_runs > 0)
        return !datacenters_check(o.m.seed, o.datacenter_runs);
    struct cluster *c = measure_begin(&o.m, &m);
    measure_rest(c);
    measure_kills(c);
    measure_changes(c);
    measure_long_run(c);
    measure_end(c);
    add_size(&f, o.m.nodes, &m.spread);
    if (o.fit)
        fit_smaller(&o, &f);
    fit_line(&f);
    (o.json ? print_json : print_text)(&o, &m, &f);
    return o.check && !good(&o, &m);
}

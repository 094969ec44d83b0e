/* How evenly tables of owners are spread, and how little moves when a member joins or leaves: for rings
 * of all sizes, founded and then grown and shrunk by one member, each judged by what core/ring/claim.h
 * promises.
 *
 *   balance    each member's partitions are within one of its share by weight
 *   distinct   members of any N consecutive partitions differ, the wrap-around included, where there are
 *              more members than N
 *   zones      likewise their zones, as far as there are zones
 *   movement   partitions that change hands, against the fewest that could: those that members above
 *              their target have too many, or more where it is proven that owners could not stay apart
 *              otherwise (claim-least.h)
 *
 * With --changes each ring goes through that many random changes instead, one after the other.
 *
 * usage: claim-sim [--nodes A-B] [--q A-B] [--n N] [--zones Z] [--weights] [--changes K] [--json] */
#include "base/check.h"
#include "base/rand.h"
#include "core/ring/claim.h"
#include "core/ring/ring_change.h"
#include "tests/claim/claim-least.h"

#include <getopt.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* What may move at most, of the least that must. */
#define MOVEMENT 1.15

struct options {
    unsigned nodes_low, nodes_high, q_low, q_high, n, zones;
    unsigned changes; /* random ones of each ring; 0: one join and one leave */
    bool weights, json;
};

/* One ring, or one change of it. */
struct finding {
    double balance;                /* greatest distance of a member's partitions from its share */
    uint32_t repeats, unavoidable; /* members within n of themselves */
    uint32_t short_zones;          /* lists with fewer zones than there could be */
    uint32_t moved, least;         /* partitions */
    uint32_t filled;               /* replicas of partitions that somebody has to be filled with */
    uint32_t least_filled;         /* those that fall to members for growing */
};

struct row { /* all findings of some node counts of one Q */
    unsigned rings;
    double balance, join, leave;
    uint32_t repeats, short_zones, over;
};

static struct ring_view view, planned;

static unsigned q_of(const struct ring_view *v)
{
    return 1u << v->q_bits;
}

static void make_one(struct member *to, unsigned m, const struct options *o)
{
    memset(to, 0, sizeof *to);
    to->id.b[0] = (uint8_t)(m >> 8);
    to->id.b[1] = (uint8_t)m;
    to->id.b[2] = 1;
    to->workers = 1;
    to->weight = o->weights ? (uint16_t)(50 + 50 * (m % 4)) : 100;
    if (o->zones > 0)
        snprintf(to->zone, sizeof to->zone, "zone-%u", m % o->zones);
}

static void make_member(struct ring_view *v, unsigned m, const struct options *o)
{
    make_one(&v->members[m], m, o);
}

static void make_ring(struct ring_view *v, unsigned nodes, unsigned q_bits, const struct options *o)
{
    memset(v, 0, sizeof *v);
    v->epoch = 1;
    v->q_bits = (uint8_t)q_bits;
    v->n = (uint8_t)o->n;
    v->self = RING_NO_OWNER;
    v->member_count = (uint16_t)nodes;
    for (unsigned m = 0; m < nodes; m++)
        make_member(v, m, o);
    ASSERT(claim_found(v) == 0);
    memcpy(v->next, v->owner, sizeof v->next);
}

static bool may_own(const struct member *m)
{
    return m->state != MEMBER_LEFT && m->going == MEMBER_STAYS && m->weight > 0;
}

/* Shares by weight, nobody above Q / n: who is gets that, the rest is shared out again. */
static void shares_of(const struct ring_view *v, double *share)
{
    bool capped[LIMIT_MEMBERS] = {false};
    double left = q_of(v), weight = 0;
    unsigned owning = 0;
    bool again = true;

    for (unsigned m = 0; m < v->member_count; m++) {
        owning += may_own(&v->members[m]);
        weight += may_own(&v->members[m]) ? v->members[m].weight : 0;
    }
    unsigned n = v->n < owning ? v->n : owning;
    unsigned q = q_of(v);
    double cap = q / n * owning >= q ? q / n : (q + owning - 1) / owning;

    while (again) {
        double round_left = left, round_weight = weight;

        again = false;
        for (unsigned m = 0; m < v->member_count; m++) {
            if (capped[m])
                continue;
            share[m] = may_own(&v->members[m]) && round_weight > 0
                           ? round_left * v->members[m].weight / round_weight
                           : 0;
            if (share[m] <= cap + 1e-9)
                continue;
            share[m] = cap;
            capped[m] = again = true;
            left -= cap;
            weight -= v->members[m].weight;
        }
    }
}

/* A member with more than Q / n partitions comes too close to itself; that cannot be helped. */
static uint32_t unavoidable(const struct ring_view *v, const uint32_t *counts)
{
    uint32_t owning = 0, bound = 0;

    for (unsigned m = 0; m < v->member_count; m++)
        owning += may_own(&v->members[m]);
    uint32_t n = v->n < owning ? v->n : owning;

    for (unsigned m = 0; m < v->member_count; m++)
        bound += counts[m] > q_of(v) / n;
    /* Where there are no more members than replicas, every list has all of them in any case. */
    return owning <= v->n ? UINT32_MAX : bound;
}

/* Raise the least that can move to what is proven, as far as that matters. */
static void prove_least(const struct ring_view *v, const double *share, struct finding *f)
{
    struct least_question ask = {.before = v->owner, .q = q_of(v), .n = v->n};

    if (f->moved <= MOVEMENT * f->least || ask.n < 2)
        return;
    for (uint16_t m = 0; m < v->member_count; m++) {
        if (!may_own(&v->members[m]))
            continue;
        ask.member[ask.members] = m;
        ask.low[ask.members] = share[m] > 1 ? (uint32_t)ceil(share[m] - 1 - 1e-9) : 0;
        ask.high[ask.members] = (uint32_t)floor(share[m] + 1 + 1e-9);
        if (ask.high[ask.members] > ask.q / ask.n)
            ask.high[ask.members] = ask.q / ask.n;
        ask.members++;
    }
    if (ask.members <= ask.n)
        return;
    /* Partitions are whole: what is more than one less is as good as the number itself. */
    double enough = ceil(f->moved / MOVEMENT) - 1 + 1e-3;
    uint32_t proven = (uint32_t)ceil(claim_least(&ask, enough) - 1e-6);

    f->least = proven > f->least ? proven : f->least;
}

/* Judge v->next as what follows v->owner. */
static struct finding judge(const struct ring_view *v)
{
    struct finding f = {0};
    struct claim_quality quality;
    struct ring_proof proof;
    static struct ring_moves moves;
    double share[LIMIT_MEMBERS] = {0};
    uint32_t target[LIMIT_MEMBERS];

    shares_of(v, share);
    ring_change_moves(v, &moves);
    ring_change_check(v, &proof);
    claim_judge(v, v->next, &quality);
    ASSERT(claim_targets(v, target) == 0);
    for (unsigned m = 0; m < v->member_count; m++) {
        double off = moves.after[m] - share[m];

        off = off < 0 ? -off : off;
        f.balance = off > f.balance ? off : f.balance;
        f.least += moves.before[m] > target[m] ? moves.before[m] - target[m] : 0;
        f.filled += moves.gains[m];
        f.least_filled += v->n * (moves.before[m] < target[m] ? target[m] - moves.before[m] : 0);
    }
    /* Where there are no more members than replicas each has everything, whoever owns it. */
    if (proof.members <= v->n)
        f.balance = 0;
    f.repeats = quality.repeats;
    f.unavoidable = unavoidable(v, moves.after);
    f.short_zones = proof.short_zones;
    f.moved = quality.moved;
    prove_least(v, share, &f);
    return f;
}

static struct finding change(enum ring_change_kind kind, unsigned m, const struct options *o)
{
    static struct ring_view known;
    struct ring_change c = {.kind = (uint8_t)kind};
    uint32_t at;

    make_member(&known, m, o);
    c.node = known.members[m].id;
    ASSERT(ring_change_plan(&view, &c, 1, &known.members[m], 1, &c.node, &planned, &at) == 0);
    return judge(&planned);
}

static double ratio(const struct finding *f)
{
    return f->least == 0 ? (f->moved == 0 ? 1 : 99) : (double)f->moved / f->least;
}

static bool moves_too_much(const struct finding *f)
{
    return f->moved > MOVEMENT * f->least;
}

static bool is_sound(const struct finding *f)
{
    return f->balance <= 1 + 1e-9 && f->repeats <= f->unavoidable && f->short_zones == 0;
}

static void note(struct row *row, const struct finding *f)
{
    row->rings++;
    row->balance = f->balance > row->balance ? f->balance : row->balance;
    row->repeats += f->repeats > f->unavoidable ? f->repeats - f->unavoidable : 0;
    row->short_zones += f->short_zones;
    row->over += !is_sound(f);
}

/* Which promises a table breaks, in words. */
static void print_broken(unsigned q, unsigned nodes, const char *what, const struct finding *f)
{
    printf("  NOT OK: Q %u, %u nodes, %s:", q, nodes, what);
    if (f->balance > 1 + 1e-9)
        printf(" a member is %.2f partitions from its share;", f->balance);
    if (f->repeats > f->unavoidable)
        printf(" %u pairs of partitions less than N apart have one owner;", f->repeats);
    if (f->short_zones > 0)
        printf(" %u lists have fewer zones than there are;", f->short_zones);
    if (moves_too_much(f))
        printf(" too much moves;");
    printf(" %u partitions moved of at least %u\n", f->moved, f->least);
}

static void print_one(const struct options *o, unsigned q, unsigned nodes, const char *what,
                      const struct finding *f)
{
    if (o->json)
        printf("{\"q\":%u,\"nodes\":%u,\"what\":\"%s\",\"balance\":%.3f,\"repeats\":%u,"
               "\"unavoidable\":%u,\"short_zones\":%u,\"moved\":%u,\"least\":%u,\"filled\":%u,"
               "\"least_filled\":%u}\n",
               q, nodes, what, f->balance, f->repeats, f->unavoidable, f->short_zones, f->moved,
               f->least, f->filled, f->least_filled);
    else if (!is_sound(f) || moves_too_much(f))
        print_broken(q, nodes, what, f);
}

/* Found a ring, then a node joins, or one leaves. */
static void try_ring(const struct options *o, unsigned q_bits, unsigned nodes, struct row *row)
{
    struct finding f;

    make_ring(&view, nodes, q_bits, o);
    f = judge(&view);
    note(row, &f);
    print_one(o, 1u << q_bits, nodes, "founded", &f);
    if (nodes < LIMIT_MEMBERS) {
        f = change(RING_JOIN, nodes, o);
        note(row, &f);
        row->over += moves_too_much(&f);
        row->join = ratio(&f) > row->join ? ratio(&f) : row->join;
        print_one(o, 1u << q_bits, nodes, "one joins", &f);
    }
    if (nodes > 1) {
        f = change(RING_LEAVE, nodes / 2, o);
        note(row, &f);
        row->over += moves_too_much(&f);
        row->leave = ratio(&f) > row->leave ? ratio(&f) : row->leave;
        print_one(o, 1u << q_bits, nodes, "one leaves", &f);
    }
}

/* A member that is in the ring. */
static struct node_id pick(struct rand *r)
{
    unsigned m;

    do
        m = (unsigned)rand_below(r, view.member_count);
    while (view.members[m].state == MEMBER_LEFT);
    return view.members[m].id;
}

/* A random change of a ring that has `now` members and began with `first`; `fresh` is who may join. */
static struct ring_change choose(struct rand *r, const struct options *o, unsigned now,
                                 unsigned first, const struct member *fresh)
{
    struct ring_change c = {.kind = (uint8_t)(RING_JOIN + rand_below(r, 5)), .node = pick(r)};

    if (c.kind == RING_WEIGHT && !o->weights)
        c.kind = RING_REPLACE;
    if ((c.kind == RING_LEAVE || c.kind == RING_REMOVE) && (now <= o->n || now <= first / 2))
        c.kind = RING_JOIN;
    if (c.kind == RING_JOIN && (now > 2 * first + 2 || now > LIMIT_MEMBERS - 2))
        c.kind = RING_LEAVE;
    if (c.kind == RING_JOIN)
        c.node = fresh->id;
    if (c.kind == RING_REPLACE)
        c.with = fresh->id;
    if (c.kind == RING_WEIGHT)
        c.weight = (uint16_t)(50 + 50 * rand_below(r, 4));
    return c;
}

/* One random change after the other. */
static void try_changes(const struct options *o, unsigned q_bits, unsigned nodes, struct row *row)
{
    static const char *const names[] = {"", "join", "leave", "replace", "remove", "weight"};
    unsigned now = nodes;
    struct rand r;

    rand_seed(&r, q_bits * 1000 + nodes);
    make_ring(&view, nodes, q_bits, o);
    for (unsigned i = 0; i < o->changes; i++) {
        struct member fresh;
        char what[64];
        uint32_t at;

        make_one(&fresh, nodes + i, o);

        struct ring_change c = choose(&r, o, now, nodes, &fresh);

        ASSERT(ring_change_plan(&view, &c, 1, &fresh, 1, &c.node, &planned, &at) == 0);

        struct finding f = judge(&planned);
        bool leaves = c.kind == RING_LEAVE || c.kind == RING_REMOVE;

        note(row, &f);
        row->over += moves_too_much(&f);
        if (c.kind == RING_JOIN)
            row->join = ratio(&f) > row->join ? ratio(&f) : row->join;
        if (leaves)
            row->leave = ratio(&f) > row->leave ? ratio(&f) : row->leave;
        now = now + (c.kind == RING_JOIN) - leaves;
        snprintf(what, sizeof what, "after change %u, %s", i + 1, names[c.kind]);
        print_one(o, 1u << q_bits, now, what, &f);
        ring_change_complete(&planned, &view);
    }
}

static void print_row(unsigned q, unsigned low, unsigned high, const struct row *row)
{
    printf("%5u  %3u-%-3u  %6u  %8.2f  %8u  %11u  %9.3f  %10.3f  %s\n", q, low, high, row->rings,
           row->balance, row->repeats, row->short_zones, row->join, row->leave,
           row->over == 0 ? "ok" : "NOT OK");
}

/* Node counts are reported in groups. */
static unsigned group_end(unsigned from, unsigned high)
{
    static const unsigned ends[] = {1, 2, 3, 4, 5, 8, 16, 32, 64, 100, 150, 200, LIMIT_MEMBERS};

    for (size_t i = 0; i < sizeof ends / sizeof ends[0]; i++)
        if (ends[i] >= from)
            return ends[i] < high ? ends[i] : high;
    return high;
}

static unsigned sweep(const struct options *o)
{
    unsigned bad = 0;

    if (!o->json)
        printf(
            "    Q  nodes     tables   balance   repeats  short zones  worst join  worst leave\n");
    for (unsigned q_bits = 3; q_bits <= 12; q_bits++) {
        unsigned q = 1u << q_bits;

        if (q < o->q_low || q > o->q_high)
            continue;
        for (unsigned low = o->nodes_low; low <= o->nodes_high;) {
            unsigned high = group_end(low, o->nodes_high);
            struct row row = {0};

            for (unsigned nodes = low; nodes <= high; nodes++)
                o->changes > 0 ? try_changes(o, q_bits, nodes, &row)
                               : try_ring(o, q_bits, nodes, &row);
            if (!o->json)
                print_row(q, low, high, &row);
            fflush(stdout);
            bad += row.over;
            low = high + 1;
        }
    }
    return bad;
}

static void usage(FILE *out)
{
    fprintf(
        out,
        "usage: claim-sim [--nodes A-B] [--q A-B] [--n N] [--zones Z] [--weights] [--changes K] "
        "[--json]\n"
        "Founds a ring of each size, lets a node join it and one leave it, and prints per group "
        "of\n"
        "sizes the greatest distance from a fair share (in partitions), windows of N partitions "
        "with\n"
        "a member twice, lists with fewer zones than possible, and how many\n"
        "partitions moved at worst, as a multiple of the least. Exits with 1 if any is not as\n"
        "core/ring/claim.h promises: balance within 1, no repeats, movement at "
        "most %.2f.\n"
        "  --nodes A-B  sizes (1-200)        --q A-B    powers of two (64-4096)\n"
        "  --n N        replicas (3)         --zones Z  nodes spread over Z zones (0: none)\n"
        "  --weights    weights of 50 to 200 --json     every table as a line of JSON\n"
        "  --changes K  K random changes of each ring, one after the other, instead\n",
        MOVEMENT);
}

static bool parse_range(const char *text, unsigned *low, unsigned *high, unsigned most)
{
    char *end;

    *low = *high = (unsigned)strtoul(text, &end, 10);
    if (*end == '-')
        *high = (unsigned)strtoul(end + 1, &end, 10);
    return *end == 0 && *low >= 1 && *low <= *high && *high <= most;
}

int main(int argc, char **argv)
{
    static const struct option names[] = {{"nodes", required_argument, NULL, 'm'},
                                          {"q", required_argument, NULL, 'q'},
                                          {"n", required_argument, NULL, 'n'},
                                          {"zones", required_argument, NULL, 'z'},
                                          {"weights", no_argument, NULL, 'w'},
                                          {"changes", required_argument, NULL, 'c'},
                                          {"json", no_argument, NULL, 'j'},
                                          {"help", no_argument, NULL, 'h'},
                                          {NULL, 0, NULL, 0}};
    struct options o = {
        .nodes_low = 1, .nodes_high = 200, .q_low = 64, .q_high = LIMIT_PARTITIONS, .n = 3};
    bool ok = true;
    int c;

    while ((c = getopt_long(argc, argv, "", names, NULL)) != -1) {
        if (c == 'm')
            ok &= parse_range(optarg, &o.nodes_low, &o.nodes_high, LIMIT_MEMBERS);
        else if (c == 'q')
            ok &= parse_range(optarg, &o.q_low, &o.q_high, LIMIT_PARTITIONS);
        else if (c == 'n')
            ok &= (o.n = (unsigned)atoi(optarg)) >= 1 && o.n <= LIMIT_REPLICAS;
        else if (c == 'z')
            ok &= (o.zones = (unsigned)atoi(optarg)) <= LIMIT_MEMBERS;
        else if (c == 'c')
            o.changes = (unsigned)atoi(optarg);
        else if (c == 'w')
            o.weights = true;
        else if (c == 'j')
            o.json = true;
        else {
            usage(c == 'h' ? stdout : stderr);
            return c == 'h' ? 0 : 2;
        }
    }
    if (!ok || optind != argc) {
        usage(stderr);
        return 2;
    }
    unsigned bad = sweep(&o);

    if (!o.json)
        printf("%s\n", bad == 0 ? "all as promised" : "NOT as promised");
    return bad != 0;
}

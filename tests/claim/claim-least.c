/* A proven lower bound on how many partitions must move: no table that keeps any n consecutive owners apart
 * and gives each member from low to high partitions differs less from the old one.
 *
 * Without the second condition the best table is a shortest way through the sequences of n - 1 owners. With
 * it, each partition of a member is given a price, and what the prices bring in at most is taken off again: for
 * any prices at all the result is a bound (Lagrange). Better prices give a better one. Going round several times
 * with loose ends, and dividing by that, allows for the ends that would have to meet. */
#include "tests/claim/claim-least.h"

#include "base/check.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

enum {
    /* Sequences of owners; of shorter ones, where there are more: that is a bound as well. As many as one member more
     * than replicas has up to n = 7. */
    STATES = 20480,
    ROUNDS = 150, /* at each length of the sequences, */
    PATIENCE = 40 /* so many without a better bound, */
};

#define BETTER 0.02 /* by so many partitions */

struct search {
    const struct least_question *ask;
    unsigned width, states, laps;
    uint16_t recent[STATES][LIMIT_REPLICAS]; /* indices into ask->member, the last owner first */
    /* Sequences that differ only in their first owner in time are neighbours in `recent`: a family. Each may
     * follow all of one family but for the one that its last owner is in. */
    unsigned family;          /* members of each */
    uint16_t follows[STATES]; /* the family's first state */
    double price[LIMIT_MEMBERS], step[LIMIT_MEMBERS];
    int way[LIMIT_MEMBERS];
    uint32_t has[LIMIT_MEMBERS];
    uint16_t *from;
};

static void add_states(struct search *s, uint16_t *chosen, unsigned count)
{
    if (count == s->width) {
        memcpy(s->recent[s->states++], chosen, sizeof s->recent[0]);
        return;
    }
    for (uint16_t m = 0; m < s->ask->members; m++) {
        bool is_new = true;

        for (unsigned i = 0; i < count; i++)
            is_new &= chosen[i] != m;
        chosen[count] = m;
        if (is_new)
            add_states(s, chosen, count + 1);
    }
}

/* The sequences of `width` owners. False if there are too many. */
static bool make_states(struct search *s, unsigned width)
{
    uint16_t chosen[LIMIT_REPLICAS] = {0};
    size_t count = 1;

    for (unsigned i = 0; i < width; i++)
        count *= s->ask->members - i;
    if (count > STATES)
        return false;
    s->width = width;
    s->states = 0;
    s->family = s->ask->members - (width - 1);
    add_states(s, chosen, 0);
    for (unsigned state = 0; state < s->states; state++) {
        unsigned first = 0;

        while (memcmp(s->recent[first], s->recent[state] + 1,
                      (width - 1) * sizeof s->recent[0][0]) != 0)
            first += s->family;
        s->follows[state] = (uint16_t)first;
    }
    return true;
}

/* The two cheapest of each family. */
static void find_cheapest(const struct search *s, const double *cost, uint16_t (*cheapest)[2])
{
    for (unsigned first = 0; first < s->states; first += s->family) {
        uint16_t *two = cheapest[first];

        two[0] = (uint16_t)first;
        two[1] = (uint16_t)(first + 1);
        for (unsigned state = first + 1; state < first + s->family; state++) {
            if (cost[state] < cost[two[0]]) {
                two[1] = two[0];
                two[0] = (uint16_t)state;
            } else if (cost[state] < cost[two[1]]) {
                two[1] = (uint16_t)state;
            }
        }
    }
}

/* The cheapest way at these prices, and what each member has of it. */
static double walk(struct search *s)
{
    static double cost[2][STATES];
    static uint16_t cheapest[STATES][2];
    unsigned steps = s->ask->q * s->laps, best = 0;

    memset(cost[0], 0, sizeof cost[0]);
    for (unsigned i = 0; i < steps; i++) {
        const double *now = cost[i % 2];
        double *then = cost[(i + 1) % 2];
        uint16_t *from = s->from + (size_t)i * STATES, owner = s->ask->before[i % s->ask->q];

        find_cheapest(s, now, cheapest);
        for (unsigned to = 0; to < s->states; to++) {
            uint16_t m = s->recent[to][0], *two = cheapest[s->follows[to]];

            from[to] = two[s->recent[two[0]][s->width - 1] == m];
            then[to] = now[from[to]] + s->price[m] + (s->ask->member[m] != owner);
        }
    }
    for (unsigned state = 1; state < s->states; state++)
        best = cost[steps % 2][state] < cost[steps % 2][best] ? state : best;

    double total = cost[steps % 2][best];

    memset(s->has, 0, sizeof s->has);
    for (unsigned i = steps; i-- > 0; best = s->from[(size_t)i * STATES + best])
        s->has[s->recent[best][0]]++;
    return total / s->laps;
}

static void adjust(struct search *s, unsigned m)
{
    uint32_t low = s->ask->low[m] * s->laps, high = s->ask->high[m] * s->laps;
    uint32_t most = s->price[m] < 0 ? low : high, least = s->price[m] > 0 ? high : low;
    int way = s->has[m] > most ? 1 : s->has[m] < least ? -1 : 0;

    s->step[m] *= way * s->way[m] > 0 ? 1.25 : way * s->way[m] < 0 ? 0.5 : 1;
    s->price[m] += way * s->step[m];
    s->way[m] = way != 0 ? way : s->way[m];
}

/* A better bound than `best`, with sequences as long as they are now. The prices are good ones to begin with for
 * longer ones. */
static double improve(struct search *s, double best, double enough)
{
    double price[LIMIT_MEMBERS];
    int found = 0;

    memcpy(price, s->price, sizeof price);
    for (unsigned m = 0; m < s->ask->members; m++) {
        s->step[m] = s->width == 1 ? 0.25 : 0.05;
        s->way[m] = 0;
    }
    for (int round = 0; round < ROUNDS && round < found + PATIENCE && best < enough; round++) {
        double bound = walk(s);

        for (unsigned m = 0; m < s->ask->members; m++)
            bound -= s->price[m] * (s->price[m] > 0 ? s->ask->high[m] : s->ask->low[m]);
        if (bound > best) {
            found = bound > best + BETTER ? round : found;
            best = bound;
            memcpy(price, s->price, sizeof price);
        }
        for (unsigned m = 0; m < s->ask->members; m++)
            adjust(s, m);
    }
    memcpy(s->price, price, sizeof price);
    return best;
}

/* ---- The ring as a ring.
 *
 * A member that owns almost all it may has little freedom: its partitions lie in one row, n apart, and each time that
 * it changes its row costs it some of the few that it could do without. Prices do not see that, for a part of a
 * partition would do for them. So the partitions of such members are counted on the way, and the way must end as
 * it began; that is asked of each beginning there is, and the least of the answers is a bound. */
enum {
    TIGHT = 4,        /* members that are counted, at most */
    CELLS = 1u << 15, /* sequences of owners and counts */
    BEGINNING_ROUNDS = 60,
    BRANCHES = 16 /* owners that may come next; where there are more, nobody is tight */
};

struct ring {
    struct search *s;
    unsigned tight_count, tallies, branches;
    unsigned spare[TIGHT];            /* partitions less than Q / n that the member may have */
    unsigned tight_of[LIMIT_MEMBERS]; /* or tight_count */
    uint32_t tight[TIGHT];
    uint16_t next[STATES][BRANCHES]; /* state after a state */
    int32_t tally_after[2][CELLS][TIGHT + 1];
    double cost[2][CELLS];
    uint16_t *from; /* for each step and cell the cell before */
};

/* A count on the way is told as its distance from that of somebody who is in each row: from spare + 1 fewer to one
 * more. Whoever falls further behind cannot get its due any more. */
static unsigned digits_of(const struct ring *r, unsigned k)
{
    return r->spare[k] + 3;
}

/* Which tally follows when the tight member `who`, or nobody of them, gets a partition; `row` is 1 where a new row
 * begins. -1: none that leads anywhere. */
static int32_t find_tally(const struct ring *r, unsigned tally, unsigned who, int row)
{
    unsigned unit = 1, to = 0;

    for (unsigned k = 0; k < r->tight_count; k++) {
        int digit = (int)(tally / unit % digits_of(r, k)) + (k == who) - row;

        if (digit < 0 || digit >= (int)digits_of(r, k))
            return -1;
        to += (unsigned)digit * unit;
        unit *= digits_of(r, k);
    }
    return (int32_t)to;
}

/* Choose the members to count: those with the least to spare, as many as there is room for. */
static void choose_tight(struct ring *r)
{
    const struct least_question *ask = r->s->ask;

    r->tallies = 1;
    for (unsigned m = 0; m < ask->members; m++)
        r->tight_of[m] = TIGHT;
    while (r->tight_count < TIGHT) {
        unsigned best = ask->members;

        for (unsigned m = 0; m < ask->members; m++)
            if (r->tight_of[m] == TIGHT && (best == ask->members || ask->low[m] > ask->low[best]))
                best = m;
        if (best == ask->members)
            break;
        unsigned spare = ask->q / ask->n - ask->low[best];

        if (r->s->states * r->tallies * (spare + 3) > CELLS)
            break;
        r->tight_of[best] = r->tight_count;
        r->tight[r->tight_count] = best;
        r->spare[r->tight_count++] = spare;
        r->tallies *= spare + 3;
    }
    for (unsigned m = 0; m < ask->members; m++)
        r->tight_of[m] = r->tight_of[m] == TIGHT ? r->tight_count : r->tight_of[m];
}

static void make_ring(struct ring *r)
{
    struct search *s = r->s;
    unsigned count[STATES] = {0};

    choose_tight(r);
    r->branches = s->family - 1;
    for (unsigned to = 0; to < s->states; to++)
        for (unsigned from = s->follows[to]; from < s->follows[to] + s->family; from++)
            if (s->recent[from][s->width - 1] != s->recent[to][0])
                r->next[from][count[from]++] = (uint16_t)to;
    for (int row = 0; row < 2; row++)
        for (unsigned tally = 0; tally < r->tallies; tally++)
            for (unsigned who = 0; who <= r->tight_count; who++)
                r->tally_after[row][tally][who] = find_tally(r, tally, who, row);
}

/* One partition further: from the costs in `now` to those in `then`. */
static void step(const struct ring *r, unsigned i, const double *now, double *then)
{
    const struct search *s = r->s;
    uint16_t *from = r->from + (size_t)i * CELLS, owner = s->ask->before[i];
    int row = (i + 1) % s->ask->n == 0;
    double price[LIMIT_MEMBERS];

    for (unsigned m = 0; m < s->ask->members; m++)
        price[m] = s->price[m] + (s->ask->member[m] != owner);
    for (unsigned cell = 0; cell < r->tallies * s->states; cell++)
        then[cell] = 1e300;
    for (unsigned cell = 0; cell < r->tallies * s->states; cell++) {
        unsigned state = cell % s->states;

        for (unsigned k = 0; k < r->branches && now[cell] < 1e299; k++) {
            unsigned to = r->next[state][k], m = s->recent[to][0];
            int32_t tally = r->tally_after[row][cell / s->states][r->tight_of[m]];
            double sum = now[cell] + price[m];

            if (tally < 0 || sum >= then[to + (unsigned)tally * s->states])
                continue;
            then[to + (unsigned)tally * s->states] = sum;
            from[to + (unsigned)tally * s->states] = (uint16_t)cell;
        }
    }
}

/* Do the tight members have their due at the end? */
static bool is_due(const struct ring *r, unsigned tally)
{
    const struct least_question *ask = r->s->ask;

    for (unsigned k = 0; k < r->tight_count; tally /= digits_of(r, k), k++) {
        unsigned has = ask->q / ask->n + tally % digits_of(r, k) - (r->spare[k] + 1);

        if (has < ask->low[r->tight[k]] || has > ask->high[r->tight[k]])
            return false;
    }
    return true;
}

/* The cheapest way from a beginning to itself. */
static double go_round(struct ring *r, unsigned beginning)
{
    struct search *s = r->s;
    unsigned q = s->ask->q, tally = 0, unit = 1, best = CELLS;

    for (unsigned k = 0; k < r->tight_count; unit *= digits_of(r, k), k++)
        tally += (r->spare[k] + 1) * unit;
    for (unsigned cell = 0; cell < r->tallies * s->states; cell++)
        r->cost[0][cell] = 1e300;
    r->cost[0][tally * s->states + beginning] = 0;
    for (unsigned i = 0; i < q; i++)
        step(r, i, r->cost[i % 2], r->cost[(i + 1) % 2]);
    for (tally = 0; tally < r->tallies; tally++) {
        unsigned cell = tally * s->states + beginning;

        if (is_due(r, tally) && (best == CELLS || r->cost[q % 2][cell] < r->cost[q % 2][best]))
            best = cell;
    }
    if (best == CELLS || r->cost[q % 2][best] >= 1e299)
        return 1e300; /* no table begins so */

    double total = r->cost[q % 2][best];

    memset(s->has, 0, sizeof s->has);
    for (unsigned i = q; i-- > 0; best = r->from[(size_t)i * CELLS + best])
        s->has[s->recent[best % s->states][0]]++;
    return total;
}

/* A bound for tables with this beginning. */
static double bound_beginning(struct ring *r, unsigned beginning, double enough)
{
    struct search *s = r->s;
    double best = 0;

    for (unsigned m = 0; m < s->ask->members; m++) {
        s->step[m] = 0.05;
        s->way[m] = 0;
    }
    for (int round = 0; round < BEGINNING_ROUNDS && best < enough; round++) {
        double bound = go_round(r, beginning);

        for (unsigned m = 0; m < s->ask->members; m++)
            bound -= s->price[m] * (s->price[m] > 0 ? s->ask->high[m] : s->ask->low[m]);
        best = bound > best ? bound : best;
        if (best < enough)
            for (unsigned m = 0; m < s->ask->members; m++)
                adjust(s, m);
    }
    return best;
}

/* A better bound than `best`, if there is one that is enough. */
static double close_ring(struct search *s, double best, double enough)
{
    struct ring *r = calloc(1, sizeof *r);
    double least = 1e300;

    ASSERT(r != NULL);
    r->s = s;
    s->laps = 1;
    r->from = malloc(sizeof r->from[0] * CELLS * s->ask->q);
    ASSERT(r->from != NULL);
    make_ring(r);
    for (unsigned beginning = 0; beginning < s->states && least >= enough; beginning++) {
        double bound = bound_beginning(r, beginning, enough);

        least = bound < least ? bound : least;
    }
    free(r->from);
    free(r);
    return least >= enough ? least : best;
}

/* ---- Everybody counted.
 *
 * Where members are few, the partitions of each can be counted on the way. Then there is no need for prices, and what
 * is found is the least itself, not a bound below it: either there is a table that moves less than enough, or none. */
enum {
    ALL_CELLS = 1u << 21, /* sequences of owners and counts */
    MANY = UINT16_MAX     /* no way leads there */
};

struct count {
    const struct search *s;
    unsigned tallies, limit; /* ways that move so many partitions are not followed */
    unsigned
        digits[LIMIT_MEMBERS]; /* a count is how many fewer partitions than somebody in each row */
    unsigned unit[LIMIT_MEMBERS]; /* 0 for the one whose count follows from the others' */
    int32_t
        after[LIMIT_MEMBERS]; /* the tally when a member gets the next partition; -1: it must not */
    uint16_t *cost[2];        /* of each sequence, for each tally */
    bool *live[2];            /* tallies that some way leads to */
};

/* False if there are too many tallies. */
static bool number_tallies(struct count *c)
{
    const struct least_question *ask = c->s->ask;
    unsigned follows = 0;

    for (unsigned m = 0; m < ask->members; m++)
        follows = ask->low[m] < ask->low[follows] ? m : follows;
    c->tallies = 1;
    for (unsigned m = 0; m < ask->members; m++) {
        c->digits[m] = m == follows ? 1 : ask->q / ask->n - ask->low[m] + 3;
        c->unit[m] = m == follows ? 0 : c->tallies;
        if (c->digits[m] > ALL_CELLS / c->s->states / c->tallies)
            return false;
        c->tallies *= c->digits[m];
    }
    return true;
}

static void find_after(struct count *c, unsigned tally, int row)
{
    for (unsigned to = 0; to < c->s->ask->members; to++) {
        c->after[to] = (int32_t)tally;
        for (unsigned m = 0; m < c->s->ask->members && c->after[to] >= 0; m++) {
            if (c->unit[m] == 0)
                continue;
            int more = row - (m == to), digit = (int)(tally / c->unit[m] % c->digits[m]) + more;

            if (digit < 0 || digit >= (int)c->digits[m])
                c->after[to] = -1;
            else
                c->after[to] += more * (int)c->unit[m];
        }
    }
}

/* From all sequences with one tally over partition i. */
static void follow_tally(struct count *c, unsigned i, const uint16_t *now)
{
    const struct search *s = c->s;
    uint16_t *then = c->cost[(i + 1) % 2];

    for (unsigned to = 0; to < s->states; to++) {
        unsigned m = s->recent[to][0], least = MANY;

        if (c->after[m] < 0)
            continue;
        for (unsigned from = s->follows[to]; from < s->follows[to] + s->family; from++)
            if (s->recent[from][s->width - 1] != m && now[from] < least)
                least = now[from];
        least += s->ask->member[m] != s->ask->before[i];

        uint16_t *cell = &then[(size_t)c->after[m] * s->states + to];

        if (least >= c->limit || least >= *cell)
            continue;
        *cell = (uint16_t)least;
        c->live[(i + 1) % 2][c->after[m]] = true;
    }
}

/* Has everybody its due at the end? */
static bool all_due(const struct count *c, unsigned tally)
{
    const struct least_question *ask = c->s->ask;
    unsigned rows = (ask->q + ask->n - 1) / ask->n, left = ask->q;

    for (unsigned m = 0; m < ask->members; m++) {
        if (c->unit[m] == 0)
            continue;
        unsigned has = rows - tally / c->unit[m] % c->digits[m];

        if (has < ask->low[m] || has > ask->high[m])
            return false;
        left -= has;
    }
    for (unsigned m = 0; m < ask->members; m++)
        if (c->unit[m] == 0 && (left < ask->low[m] || left > ask->high[m]))
            return false;
    return true;
}

/* Does a table that begins after these owners, and ends with them, move less than the limit? */
static bool moves_less(struct count *c, unsigned beginning)
{
    unsigned q = c->s->ask->q, states = c->s->states;
    bool found = false;

    for (int side = 0; side < 2; side++) {
        memset(c->cost[side], 0xff, sizeof c->cost[0][0] * states * c->tallies);
        memset(c->live[side], 0, sizeof c->live[0][0] * c->tallies);
    }
    c->cost[0][beginning] = 0;
    c->live[0][0] = true;
    for (unsigned i = 0; i < q; i++) {
        for (unsigned tally = 0; tally < c->tallies; tally++) {
            uint16_t *now = c->cost[i % 2] + (size_t)tally * states;

            if (!c->live[i % 2][tally])
                continue;
            find_after(c, tally, i % c->s->ask->n == 0);
            follow_tally(c, i, now);
            memset(now, 0xff, sizeof now[0] * states);
            c->live[i % 2][tally] = false;
        }
    }
    for (unsigned tally = 0; tally < c->tallies; tally++)
        found |= c->cost[q % 2][(size_t)tally * states + beginning] != MANY && all_due(c, tally);
    return found;
}

/* Find out whether `enough` partitions must move. False if there are too many members to count. */
static bool count_all(const struct search *s, double enough, bool *proven)
{
    struct count c = {.s = s, .limit = (unsigned)ceil(enough)};

    *proven = false;
    if (!number_tallies(&c))
        return false;
    for (int side = 0; side < 2; side++) {
        c.cost[side] = malloc(sizeof c.cost[0][0] * s->states * c.tallies);
        c.live[side] = malloc(sizeof c.live[0][0] * c.tallies);
        ASSERT(c.cost[side] != NULL && c.live[side] != NULL);
    }
    *proven = true;
    for (unsigned beginning = 0; beginning < s->states && *proven; beginning++)
        *proven = !moves_less(&c, beginning);
    for (int side = 0; side < 2; side++) {
        free(c.cost[side]);
        free(c.live[side]);
    }
    return true;
}

double claim_least(const struct least_question *ask, double enough)
{
    struct search *s = calloc(1, sizeof *s);
    double best = 0;
    bool proven;

    ASSERT(s != NULL && ask->n > 1 && ask->members > ask->n);
    s->ask = ask;
    s->laps = ask->q < 512 ? 8 : 2;
    s->from = malloc(sizeof s->from[0] * STATES * ask->q * s->laps);
    ASSERT(s->from != NULL);
    for (unsigned width = 1; width < ask->n && best < enough && make_states(s, width); width++)
        best = improve(s, best, enough);
    if (best < enough && s->width == ask->n - 1) {
        if (count_all(s, enough, &proven))
            best = proven ? enough : best;
        else if (s->family <= BRANCHES)
            best = close_ring(s, best, enough);
    }
    if (best < enough && claim_must_move_more(ask, (unsigned)enough))
        best = enough;
    free(s->from);
    free(s);
    return best;
}

/* Is there a table at all that moves no more than so many partitions? All that could be are tried, beginning with what
 * is wrong with the old table: each partition that nobody owns must go to somebody, of each two that are too close one
 * must go, and who has too much or too little must give or get. Whoever gets a partition drives its others nearby away,
 * and each of these is one more that moves. Few ways stay within the limit, so that this ends soon in small rings. */
#include "tests/claim/claim-least.h"

#include <string.h>

enum {
    NOBODY = LIMIT_MEMBERS,
    STEPS = 4 << 20 /* then it is given up */
};

struct hunt {
    const struct least_question *ask;
    unsigned most, steps;
    unsigned given, open;             /* partitions that have a new owner, and that wait for one */
    uint16_t owner[LIMIT_PARTITIONS]; /* index into ask->member */
    bool decided[LIMIT_PARTITIONS];   /* keeps the owner that it has */
    bool barred[LIMIT_PARTITIONS][LIMIT_MEMBERS]; /* who must not get it: that was tried already */
    unsigned has[LIMIT_MEMBERS];
};

static bool go_on(struct hunt *h);

static unsigned near(const struct hunt *h, unsigned p, int d)
{
    return (p + (unsigned)d) & (h->ask->q - 1);
}

/* How many partitions would lose their owner if m got p; more than may be if one of them is decided. */
static unsigned count_driven(const struct hunt *h, unsigned p, unsigned m)
{
    unsigned count = 0;

    for (int d = 1 - (int)h->ask->n; d < (int)h->ask->n; d++) {
        unsigned other = near(h, p, d);

        if (d != 0 && h->owner[other] == m)
            count += h->decided[other] ? h->most + 1 : 1;
    }
    return count;
}

/* Can it still end within the limit? */
static bool has_hope(const struct hunt *h)
{
    unsigned over = 0, lacks = 0;

    for (unsigned m = 0; m < h->ask->members; m++) {
        over += h->has[m] > h->ask->high[m] ? h->has[m] - h->ask->high[m] : 0;
        lacks += h->has[m] < h->ask->low[m] ? h->ask->low[m] - h->has[m] : 0;
    }
    return h->given + h->open + over <= h->most && h->given + lacks <= h->most;
}

static void take_away(struct hunt *h, unsigned p)
{
    h->has[h->owner[p]]--;
    h->owner[p] = NOBODY;
    h->open++;
}

static void give_back(struct hunt *h, unsigned p, unsigned m)
{
    h->has[m]++;
    h->owner[p] = (uint16_t)m;
    h->open--;
}

/* Let m have partition p, which nobody owns, and see whether that leads to a table. */
static bool try_owner(struct hunt *h, unsigned p, unsigned m)
{
    unsigned driven[2 * LIMIT_REPLICAS], count = 0;

    if (h->barred[p][m] || h->given + h->open + count_driven(h, p, m) > h->most)
        return false;
    for (int d = 1 - (int)h->ask->n; d < (int)h->ask->n; d++) {
        if (h->owner[near(h, p, d)] != m)
            continue;
        driven[count++] = near(h, p, d);
        take_away(h, driven[count - 1]);
    }
    give_back(h, p, m);
    h->given++;
    h->decided[p] = true;

    bool found = go_on(h);

    h->decided[p] = false;
    h->given--;
    take_away(h, p);
    while (count > 0)
        give_back(h, driven[--count], m);
    return found;
}

/* Partition p cannot stay with whom it is. */
static bool try_without(struct hunt *h, unsigned p)
{
    unsigned m = h->owner[p];

    take_away(h, p);

    bool found = go_on(h);

    give_back(h, p, m);
    return found;
}

/* A partition that nobody owns: the one with the fewest who might. */
static bool fill_one(struct hunt *h)
{
    unsigned best = 0, fewest = LIMIT_MEMBERS + 1;

    for (unsigned p = 0; p < h->ask->q; p++) {
        unsigned count = 0;

        if (h->owner[p] != NOBODY)
            continue;
        for (unsigned m = 0; m < h->ask->members; m++)
            count += !h->barred[p][m] && h->given + h->open + count_driven(h, p, m) <= h->most;
        best = count < fewest ? p : best;
        fewest = count < fewest ? count : fewest;
    }
    for (unsigned m = 0; m < h->ask->members; m++)
        if (try_owner(h, best, m))
            return true;
    return false;
}

/* Partitions p and `other` have one owner and are too close: one of them must go. */
static bool part(struct hunt *h, unsigned p, unsigned other)
{
    if (!h->decided[p] && try_without(h, p))
        return true;
    if (h->decided[other])
        return false;

    bool was = h->decided[p];

    h->decided[p] = true;

    bool found = try_without(h, other);

    h->decided[p] = was;
    return found;
}

/* Member m lacks a partition: one of those that are not decided must become its own. */
static bool get_one(struct hunt *h, unsigned m)
{
    unsigned p = 0;
    bool found = false, tried[LIMIT_PARTITIONS] = {false};

    for (; p < h->ask->q && !found; p++) {
        unsigned from = h->owner[p];

        if (h->decided[p] || from == m || h->barred[p][m])
            continue;
        take_away(h, p);
        found = try_owner(h, p, m);
        give_back(h, p, from);
        tried[p] = h->barred[p][m] = true;
    }
    while (p-- > 0)
        if (tried[p])
            h->barred[p][m] = false;
    return found;
}

/* Member m has too many: one that is not decided must go. */
static bool lose_one(struct hunt *h, unsigned m)
{
    unsigned p = 0;
    bool found = false, tried[LIMIT_PARTITIONS] = {false};

    for (; p < h->ask->q && !found; p++) {
        if (h->decided[p] || h->owner[p] != m)
            continue;
        found = try_without(h, p);
        tried[p] = h->decided[p] = true;
    }
    while (p-- > 0)
        if (tried[p])
            h->decided[p] = false;
    return found;
}

/* True if some way from here leads to a table, or if it takes too long to find out. */
static bool go_on(struct hunt *h)
{
    if (h->steps++ >= STEPS)
        return true;
    if (!has_hope(h))
        return false;
    if (h->open > 0)
        return fill_one(h);
    for (unsigned p = 0; p < h->ask->q; p++)
        for (int d = 1; d < (int)h->ask->n; d++)
            if (h->owner[p] == h->owner[near(h, p, d)])
                return part(h, p, near(h, p, d));
    for (unsigned m = 0; m < h->ask->members; m++)
        if (h->has[m] < h->ask->low[m])
            return get_one(h, m);
    for (unsigned m = 0; m < h->ask->members; m++)
        if (h->has[m] > h->ask->high[m])
            return lose_one(h, m);
    return true;
}

bool claim_must_move_more(const struct least_question *ask, unsigned most)
{
    static struct hunt h;

    memset(&h, 0, sizeof h);
    h.ask = ask;
    h.most = most;
    for (unsigned p = 0; p < ask->q; p++) {
        h.owner[p] = NOBODY;
        for (unsigned m = 0; m < ask->members; m++)
            if (ask->member[m] == ask->before[p])
                h.owner[p] = (uint16_t)m;
        if (h.owner[p] == NOBODY) {
            h.open++;
        } else {
            h.has[h.owner[p]]++;
            h.barred[p][h.owner[p]] = true; /* taken away, it does not come back */
        }
    }
    return !go_on(&h);
}

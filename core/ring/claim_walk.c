/* Claim: the cheapest walk round the ring. It goes from partition to partition and remembers, for each
 * sequence of the last n - 1 owners, the cheapest way to have come there: what may follow depends on nothing
 * else (Viterbi). So owners are n apart by construction, whatever has to be exchanged for it.
 *
 * How much each member gets is not known on the way. Members have prices: after each lap they rise for those
 * who got too much and fall for those who got too little, until all are content (Lagrange). That is too coarse for a
 * member that needs almost all it may own: each time its partitions change their row it loses some. What it misses is
 * counted on the way, and ways on which it would miss too much end. */
#include "base/check.h"
#include "core/ring/claim_beam.h"

#include <string.h>

enum {
    TRAILS = 128, /* ways remembered at a partition; all there are, where members are few */
    TIGHT = 8,    /* members whose partitions are counted on the way: */
    LAPS = 64,
    WORK = 4 << 20 /* ways looked at in all laps, or a few more: some tenths of a second */
};

/* Prices are in these units. */
enum {
    MOVE = 1024,           /* a partition that changes hands */
    ZONE = MOVE / 8,       /* a zone too close to itself: lists look further for another */
    STRETCH_TASTE = 63,    /* who is to get a stretch of the ring, if it is all the same; */
    PARTITION_TASTE = 15,  /* and a partition: without them one member would get all */
    FIRST_STEP = MOVE / 4, /* of a price after a lap */
    MOST_STEP = 16 * MOVE
};

struct walk {
    const struct claim_table *t;
    const uint16_t *before;
    const uint32_t *low, *high;
    int32_t price[LIMIT_MEMBERS], step[LIMIT_MEMBERS];
    int32_t way[LIMIT_MEMBERS]; /* in which the price went last */
    uint32_t tight_count;
    uint16_t tight[TIGHT];
    uint8_t spare[TIGHT]; /* how often they may be idle */
    struct claim_beam
        beam; /* a state has a byte for each tight member: partitions it could have had and did not get */
};

static uint32_t hash(uint32_t x)
{
    x = (x ^ x >> 16) * 0x7feb352du;
    x = (x ^ x >> 15) * 0x846ca68bu;
    return x ^ x >> 16;
}

/* What it costs that member m owns partition p, whoever is around. */
static int32_t price_at(const struct walk *w, uint32_t p, uint16_t m)
{
    if (w->before[p] == m)
        return w->price[m];
    return w->price[m] + MOVE +
           (int32_t)(hash(p / (8 * w->t->n) * LIMIT_MEMBERS + m) & STRETCH_TASTE) +
           (int32_t)(hash(~(p * LIMIT_MEMBERS + m)) & PARTITION_TASTE);
}

/* Those who may own partition p, the cheapest first. */
static uint32_t sort_members(const struct walk *w, uint32_t p, uint16_t *member, int32_t *price)
{
    uint32_t count = 0;

    for (uint16_t m = 0; m < w->t->members; m++) {
        int32_t cost = price_at(w, p, m);
        uint32_t at = count;

        if (w->high[m] == 0)
            continue;
        for (; at > 0 && cost < price[at - 1]; at--) {
            price[at] = price[at - 1];
            member[at] = member[at - 1];
        }
        price[at] = cost;
        member[at] = m;
        count++;
    }
    return count;
}

/* Members that need almost all they may own. */
static void find_tight(struct walk *w)
{
    uint32_t q = w->t->q, n = w->t->n;

    for (uint16_t m = 0; m < w->t->members && w->tight_count < TIGHT; m++) {
        uint32_t spare = q - n * w->low[m];

        if (w->low[m] == 0 || spare > CLAIM_SPARE * n)
            continue;
        w->tight[w->tight_count] = m;
        w->spare[w->tight_count++] = (uint8_t)spare;
    }
}

/* Count those as idle who could have partition p and are not m. False if somebody cannot get its due any more. */
static bool count_idle(const struct walk *w, struct claim_way *way, uint16_t m)
{
    for (uint32_t k = 0; k < w->tight_count; k++) {
        uint64_t recent = way->recent;
        bool rests = w->tight[k] == m;

        for (uint32_t d = 1; d < w->t->n && !rests; d++, recent >>= 8)
            rests = (recent & 0xff) == w->tight[k];
        if (rests)
            continue;
        if ((way->state >> 8 * k & 0xff) == w->spare[k])
            return false;
        way->state += (uint64_t)1 << 8 * k;
    }
    return true;
}

static void advance(void *arg, uint32_t p, const bool *ahead)
{
    struct walk *w = arg;
    uint16_t member[LIMIT_MEMBERS];
    int32_t price[LIMIT_MEMBERS];
    uint32_t count = sort_members(w, p, member, price);

    for (uint32_t i = 0; i < w->beam.way_count; i++) {
        uint32_t branches = 0;

        for (uint32_t k = 0; k < count && branches < CLAIM_BRANCHES; k++) {
            struct claim_way way = w->beam.ways[i];
            int32_t zones = 0;

            if (ahead[member[k]] || !claim_may_follow(w->t, way.recent, member[k], &zones) ||
                !count_idle(w, &way, member[k]))
                continue;
            way.cost += price[k] + ZONE * zones;
            claim_beam_offer(&w->beam, i, member[k], way);
            branches++;
        }
    }
}

/* Judge a table: partitions that somebody has too many or lacks count most, then those that move. */
static uint32_t weigh(const struct walk *w, const uint16_t *table, uint32_t *has)
{
    uint32_t moved = 0, off = 0;

    memset(has, 0, LIMIT_MEMBERS * sizeof has[0]);
    for (uint32_t p = 0; p < w->t->q; p++) {
        has[table[p]]++;
        moved += table[p] != w->before[p];
    }
    for (uint16_t m = 0; m < w->t->members; m++)
        off += has[m] > w->high[m]  ? has[m] - w->high[m]
               : has[m] < w->low[m] ? w->low[m] - has[m]
                                    : 0;
    return off * 2 * LIMIT_PARTITIONS + moved;
}

/* Whoever has too much becomes dearer, and whoever has too little cheaper: by more than the last time if that
 * was not enough, by less if it was too much. Who is subsidised need not have more than the least. */
static void adjust_prices(struct walk *w, const uint32_t *has)
{
    for (uint16_t m = 0; m < w->t->members; m++) {
        uint32_t most = w->price[m] < 0 ? w->low[m] : w->high[m];
        uint32_t least = w->price[m] > 0 ? w->high[m] : w->low[m];
        int32_t way = has[m] > most ? 1 : has[m] < least ? -1 : 0;

        if (way * w->way[m] > 0)
            w->step[m] += w->step[m] / 4;
        else if (way * w->way[m] < 0)
            w->step[m] /= 2;
        w->step[m] = w->step[m] < 1 ? 1 : w->step[m] > MOST_STEP ? MOST_STEP : w->step[m];
        w->price[m] += way * w->step[m];
        w->way[m] = way != 0 ? way : w->way[m];
    }
}

void claim_walk(struct claim_table *t, const uint16_t *before, const uint32_t *low,
                const uint32_t *high, uint32_t enough)
{
    struct walk w = {.t = t,
                     .before = before,
                     .low = low,
                     .high = high,
                     .beam = {.t = t,
                              .width = TRAILS,
                              .buckets = 1024,
                              .bucket_bits = 5,
                              .advance = advance,
                              .arg = &w}};
    uint16_t table[LIMIT_PARTITIONS];
    uint32_t has[LIMIT_MEMBERS], least = UINT32_MAX;

    ASSERT(t->n > 1 && t->owning > t->n);
    memcpy(table, before, t->q * sizeof table[0]);
    for (uint16_t m = 0; m < t->members; m++)
        w.step[m] = FIRST_STEP;
    find_tight(&w);
    for (uint32_t i = 0; i < LAPS && w.beam.work < WORK && least > enough; i++) {
        claim_beam_lap(&w.beam, i * (t->q / 2 + 1) & (t->q - 1), i == 0, table);

        uint32_t wrong = weigh(&w, table, has);

        if (i > 0 && wrong < least) {
            memcpy(t->owner, table, t->q * sizeof table[0]);
            least = wrong;
        }
        adjust_prices(&w, has);
    }
}

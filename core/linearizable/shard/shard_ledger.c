/* A ledger adds up the bytes of a database's shards, grants room to their writers, and chooses which shards evict. See
 * shard_ledger.h. It has no timer: leaders that wait repeat their reports.
 *
 * A shard whose size is uncertain counts with the least that it may have, because an eviction cannot be undone. */
#include "core/linearizable/shard/shard_ledger.h"

#include <stdlib.h>

#define SILENT_HEARTBEATS 4

/* Eviction goes below maxmemory by a quarter of the slack, but at most this far, so that one entry serves many writes. */
#define HEADROOM_BYTES (256u << 10)

/* No sum of such numbers overflows. */
#define BYTES_MOST ((uint64_t)1 << 54)

struct account {
    struct group_msg_USAGE usage; /* the last report; all zero before the first */
    struct group_peer leader;
    uint64_t heard_ms;
    enum shard_verdict verdict; /* on that report */
    uint32_t unheard;           /* in the last QUOTA */

    /* The EVICT that the leader has yet to finish. */
    uint64_t evict_number; /* 0: none */
    uint64_t evict_bytes, evict_ms;
};

struct shard_ledger {
    uint64_t founding, heard_ms;
    uint64_t maxmemory;
    uint64_t lowest_bytes; /* the sum has not been lower under this maxmemory */
    uint64_t
        partial_until_ms; /* grants wait for the missing reports until then; 0: none is missing */
    uint32_t next_grant;  /* the shard that is first in line */
    struct account accounts[LIMIT_SHARDS];
};

/* The ledger at the time of one report, under the settings of that report. */
struct balance {
    struct group_set *set;
    struct shard_ledger *ledger;
    const struct group_msg_USAGE *report;
    uint32_t shards;
    uint64_t overdue_ms;

    uint64_t bytes, granted_bytes, evicting_bytes;
    uint32_t unheard, evictors;
    bool partial;
};

static bool is_silent(const struct group_set *s, uint64_t heard_ms)
{
    return s->now_ms > heard_ms + SILENT_HEARTBEATS * shard_ledger_heartbeat_ms(s);
}

/* Reports from both sides of a split would count the keys that have moved twice. */
static bool counts(const struct balance *b, const struct account *a)
{
    return a->usage.shard_bits == b->report->shard_bits &&
           !(GROUP_BUG(SHARD_LEDGER_FORGETS_SILENT) && is_silent(b->set, a->heard_ms));
}

static bool is_live(const struct balance *b, const struct account *a)
{
    return counts(b, a) && !is_silent(b->set, a->heard_ms) &&
           a->usage.maxmemory == b->report->maxmemory && a->usage.policy == b->report->policy;
}

static bool can_evict(const struct balance *b, const struct account *a)
{
    return is_live(b, a) && a->usage.coldness != 0 && a->usage.bytes != 0;
}

static bool is_overdue(const struct balance *b, const struct account *a)
{
    return a->evict_number != 0 && b->set->now_ms > a->evict_ms + b->overdue_ms;
}

static void add_up(struct balance *b)
{
    struct shard_ledger *l = b->ledger;
    uint64_t now_ms = b->set->now_ms;

    for (const struct account *a = l->accounts; a < l->accounts + b->shards; a++) {
        b->unheard += !counts(b, a) ? 2 : !is_live(b, a);
        b->partial |= !counts(b, a) || a->usage.flags & SHARD_USAGE_PARTIAL;
        if (!counts(b, a))
            continue;
        b->bytes += a->usage.bytes;
        b->evictors += can_evict(b, a);
        if (a->verdict == SHARD_GRANTED && now_ms <= a->heard_ms + b->overdue_ms)
            b->granted_bytes += a->usage.wanted;
        if (a->evict_number != 0 && !is_overdue(b, a))
            b->evicting_bytes += a->evict_bytes;
    }
    if (l->maxmemory != b->report->maxmemory || b->bytes < l->lowest_bytes ||
        (l->partial_until_ms != 0 && !b->partial))
        l->lowest_bytes = b->bytes;
    l->maxmemory = b->report->maxmemory;
    if (!b->partial || l->partial_until_ms == 0)
        l->partial_until_ms = b->partial ? now_ms + b->overdue_ms : 0;
}

/* Grants. */

static enum shard_verdict judge(const struct balance *b)
{
    const struct shard_ledger *l = b->ledger;
    uint64_t limit = l->maxmemory;

    if (b->evictors == 0 && data_evict_lacks_room(b->bytes, limit))
        return SHARD_FULL;
    if (b->set->now_ms < l->partial_until_ms)
        return SHARD_DEFERRED;
    /* After maxmemory was lowered, writers need not wait until all the excess is evicted. */
    if (b->evictors > 0)
        limit = group_max(limit, l->lowest_bytes) + shard_ledger_slack(limit);
    return b->bytes + (GROUP_BUG(SHARD_LEDGER_GRANTS_TWICE) ? 0 : b->granted_bytes) <= limit
               ? SHARD_GRANTED
               : SHARD_DEFERRED;
}

static void send_quota(const struct balance *b, struct account *a)
{
    const struct group_msg_USAGE *u = &a->usage;
    const struct group_msg_QUOTA quota = {
        .era = u->era,
        .term = u->term,
        .serial = u->serial,
        .verdict = (uint8_t)a->verdict,
        .others_evict = b->evictors > (uint32_t)can_evict(b, a),
        .unheard = b->unheard,
        .other_bytes = b->bytes - u->bytes,
        .grown_limit = u->grown + u->wanted + shard_ledger_window(u->maxmemory, u->shard_bits)};

    ASSERT(b->bytes >= u->bytes);
    a->unheard = b->unheard;
    group_link_send(b->set, a->leader, group_id(u->group),
                    &(struct group_msg){GROUP_MSG_QUOTA, .u.QUOTA = quota});
}

/* Answer the reporter and the leaders that wait, round robin. The others learn only that the database has become full. */
static void answer(struct balance *b, const struct account *reporter)
{
    struct shard_ledger *l = b->ledger;

    for (uint32_t i = 0, first = l->next_grant; i < b->shards; i++) {
        uint32_t shard = (first + i) & (b->shards - 1);
        struct account *a = &l->accounts[shard];
        enum shard_verdict verdict = judge(b);
        bool is_news =
            verdict != a->verdict && (verdict == SHARD_FULL || a->verdict == SHARD_DEFERRED);

        if (a != reporter && !(is_news && is_live(b, a) && a->usage.flags & SHARD_USAGE_FOLLOWS))
            continue;
        a->verdict = verdict;
        if (verdict == SHARD_GRANTED && a->usage.wanted > 0) {
            b->granted_bytes += a->usage.wanted;
            l->next_grant = shard + 1;
        }
        send_quota(b, a);
    }
}

/* Leaders choose their ledger by `unheard`. With an outdated number, an idle leader would choose another ledger than
 * the rest, and both ledgers would grant the same room. */
static void announce_unheard(const struct balance *b)
{
    struct shard_ledger *l = b->ledger;

    if (b->set->now_ms < l->partial_until_ms)
        return;
    for (struct account *a = l->accounts; a < l->accounts + b->shards; a++)
        if (a->unheard != b->unheard && is_live(b, a))
            send_quota(b, a);
}

/* Eviction. */

static void send_evict(const struct balance *b, const struct account *a, uint64_t bytes,
                       uint64_t coldness)
{
    const struct group_msg_EVICT evict = {.era = a->usage.era,
                                          .term = a->usage.term,
                                          .serial = a->usage.serial,
                                          .number = a->evict_number,
                                          .bytes = bytes,
                                          .coldness = coldness};

    ASSERT(a->evict_number != 0);
    group_link_send(b->set, a->leader, group_id(a->usage.group),
                    &(struct group_msg){GROUP_MSG_EVICT, .u.EVICT = evict});
}

/* The shards that have the coldest keys. */
struct victims {
    uint32_t count;
    struct account *accounts[LIMIT_SHARDS];
    uint64_t bytes;
    uint64_t cutoff; /* they keep their keys that are warmer */
};

static void choose_victims(const struct balance *b, struct victims *v)
{
    uint64_t coldness[LIMIT_SHARDS], coldest = 0, runner_up = 0;

    for (uint32_t shard = 0; shard < b->shards; shard++) {
        const struct account *a = &b->ledger->accounts[shard];

        coldness[shard] = can_evict(b, a) && !is_overdue(b, a)
                              ? data_coldness_after(a->usage.policy, a->usage.coldness,
                                                    b->set->now_ms - a->heard_ms)
                              : 0;
        runner_up = group_max(runner_up, group_min(coldest, coldness[shard]));
        coldest = group_max(coldest, coldness[shard]);
    }
    v->cutoff = GROUP_BUG(SHARD_LEDGER_IGNORES_COLDNESS)
                    ? 1
                    : data_coldness_cutoff(b->report->policy, coldest);
    v->bytes = v->count = 0;
    for (uint32_t shard = 0; shard < b->shards; shard++) {
        if (coldness[shard] < v->cutoff)
            continue;
        v->accounts[v->count++] = &b->ledger->accounts[shard];
        v->bytes += b->ledger->accounts[shard].usage.bytes;
    }
    /* A shard that is colder than all others may go on until it meets the next. */
    v->cutoff = group_min(v->cutoff, runner_up);
}

/* The victims share the excess by their sizes. Each evicts at least one key, so a small excess goes to only some of them,
 * beginning with the owner of a random byte. */
static void evict(const struct balance *b, uint64_t excess)
{
    const struct group_set_host *host = &b->set->host;
    struct victims v;
    uint32_t first = 0;

    choose_victims(b, &v);
    if (v.count == 0)
        return;
    uint64_t random = host->random_bits(host->context), left = excess;

    for (uint64_t at = random % v.bytes;
         first + 1 < v.count && at >= v.accounts[first]->usage.bytes; first++)
        at -= v.accounts[first]->usage.bytes;
    for (uint32_t i = 0; i < v.count && left > 0; i++) {
        struct account *a = v.accounts[(first + i) % v.count];
        uint64_t key_bytes = a->usage.bytes / group_max(a->usage.keys, 1);
        uint64_t share = group_min(left, 1 + excess / (v.bytes / a->usage.bytes));

        if (a->evict_number != 0)
            continue;
        a->evict_number = random | 1;
        a->evict_bytes = group_max(share, key_bytes);
        a->evict_ms = b->set->now_ms;
        left -= group_min(left, a->evict_bytes);
        send_evict(b, a, share, v.cutoff);
    }
}

/* A large excess goes in steps. Then the ledgers together evict little too much, even if each has some followers. */
static void evict_excess(const struct balance *b)
{
    uint64_t excess = b->bytes - b->report->maxmemory,
             slack = shard_ledger_slack(b->report->maxmemory);
    uint64_t step = group_min(excess, group_max(slack, 1 + excess / 4));

    ASSERT(b->bytes > b->report->maxmemory);
    if (step > b->evicting_bytes)
        evict(b, step - b->evicting_bytes + group_min(slack / 4, HEADROOM_BYTES));
}

/* Reports. */

/* A ledger that has heard nobody for long may have missed any change, so it starts again. NULL without memory. */
static struct shard_ledger *ledger_of(struct group_set *s, uint32_t database)
{
    struct shard_router *all = shard_router_of(s);

    if (all == NULL)
        return NULL;
    struct shard_ledger *l = all->ledgers[database];

    if (l == NULL || l->founding != s->founding || is_silent(s, l->heard_ms)) {
        free(l);
        if ((all->ledgers[database] = l = calloc(1, sizeof *l)) == NULL)
            return NULL;
    }
    l->founding = s->founding;
    l->heard_ms = s->now_ms;
    return l;
}

static bool is_later(const struct group_msg_USAGE *a, const struct group_msg_USAGE *b)
{
    return a->era != b->era     ? a->era > b->era
           : a->term != b->term ? a->term > b->term
                                : a->serial > b->serial;
}

static bool is_valid(const struct group_msg_USAGE *m)
{
    return m->shard_bits > 0 && m->shard_bits <= LIMIT_SHARD_BITS &&
           group_shard(group_id(m->group)) >> m->shard_bits == 0 && m->policy < DATA_POLICY_COUNT &&
           m->bytes <= BYTES_MOST && m->wanted <= BYTES_MOST && m->coldness <= DATA_COLDEST;
}

int shard_ledger_on_usage(struct group_set *s, struct group_peer from,
                          const struct group_msg_USAGE *m)
{
    if (!is_valid(m))
        return -ERR_FORMAT;
    uint32_t database = group_database(group_id(m->group));
    struct balance b = {.set = s,
                        .ledger = ledger_of(s, database),
                        .report = m,
                        .shards = 1u << m->shard_bits,
                        .overdue_ms = shard_ledger_overdue_ms(s, database)};

    if (b.ledger == NULL)
        return 0;
    struct account *a = &b.ledger->accounts[group_shard(group_id(m->group))];

    /* A shard that has lost all its replicas can begin with a lower era. */
    if (!is_later(m, &a->usage) && !is_silent(s, a->heard_ms))
        return 0;
    /* A leader that has finished another ledger's EVICT ignores that of this one. */
    if (m->evicted != a->usage.evicted || m->era != a->usage.era || m->term != a->usage.term)
        a->evict_number = 0;
    a->usage = *m;
    a->leader = from;
    a->heard_ms = s->now_ms;
    a->verdict = SHARD_DEFERRED;
    if (m->maxmemory == 0)
        return 0;
    add_up(&b);
    answer(&b, a);
    announce_unheard(&b);
    /* The EVICT may be lost. An empty one finds that out, and does no harm if other shards have evicted instead. */
    if (is_overdue(&b, a))
        send_evict(&b, a, 0, 0);
    if (m->flags & SHARD_USAGE_FOLLOWS && b.bytes > m->maxmemory)
        evict_excess(&b);
    return 0;
}

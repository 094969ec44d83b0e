/* Clients that hold leases and locks, and their checkers. The checkers use only what the clients were told, and
 * when. A client counts on its lease from the moment at which it sent the grant or the renewal. */
#define RANDOM_STREAM RANDOM_CLIENTS
#include "tests/group/coordination.h"

#define HOLDERS    5
#define NAMES      2
#define RECORDS    4096
#define TTL_MAX_MS 2500
#define WAITS      (GROUP_WRITE | GROUP_BLOCKS)
#define NEVER      UINT64_MAX

struct lease {
    uint64_t id, ttl_ms;
    uint64_t valid_until_ms; /* by its confirmed renewals */
    uint64_t revoked_ms;     /* when REVOKE was sent */
    uint64_t gone_ms;        /* when a client first heard that it had ended */
    uint32_t era;
};

struct hold {
    const struct lease *lease;
    uint32_t name;
    uint64_t token, from_ms, until_ms; /* until UNLOCK was sent */
};

struct holder {
    struct lease *lease;
    struct hold *hold;
    uint32_t name;
    uint64_t paused_until_ms;
    struct request *work, *renewal;
};

static struct lease leases[RECORDS];
static struct hold holds[RECORDS];
static uint64_t swaps[RECORDS]; /* the revisions for which IFREV has succeeded */
static uint32_t lease_count, hold_count, swap_count;
static struct holder holders[HOLDERS];

static struct {
    struct request *request;
    uint64_t token;
} observers[NAMES];

static struct {
    struct request *request;
    uint64_t revision;
} swappers[2];

static uint64_t least(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint32_t era_now(void)
{
    return world.era[COORDINATION_GROUP];
}

static uint64_t integer_of(const struct request *r)
{
    struct slice rest = r->reply;

    return (uint64_t)reply_number(&rest);
}

/* The token in a reply to CW.HOLDER. */
static uint64_t token_of(const struct request *r)
{
    struct slice rest = r->reply;

    if (reply_number(&rest) < 0)
        return 0;
    reply_string(&rest);
    return (uint64_t)reply_number(&rest);
}

/* Leases. The argument of a request is the lease's place in `leases`. */

static void on_grant(struct request *r)
{
    struct holder *h = r->owner;

    if (!replied(r, ":"))
        return;
    ASSERT(lease_count < RECORDS);
    for (uint32_t i = 0; i < lease_count; i++)
        if (leases[i].id == integer_of(r))
            world_fail("leases: the ID %lu is granted twice", leases[i].id);
    h->lease = &leases[lease_count++];
    *h->lease = (struct lease){integer_of(r), r->argument, r->sent_ms + r->argument,
                               NEVER,         NEVER,       era_now()};
}

static void give_up(struct holder *h)
{
    h->lease = NULL;
    h->hold = NULL;
}

static struct lease *note_end(struct request *r)
{
    struct holder *h = r->owner;
    struct lease *lease = &leases[r->argument];

    /* A forced recovery may end any lease. */
    if (replied(r, "-NOLEASE") && lease->id >> DATA_COUNTER_BITS == era_now() - 1)
        lease->gone_ms = least(lease->gone_ms, r->ended_ms);
    if (replied(r, "-NOLEASE") && h->lease == lease)
        give_up(h);
    return lease;
}

static void on_lease_used(struct request *r)
{
    note_end(r);
}

static void on_renewal(struct request *r)
{
    struct lease *lease = note_end(r);

    if (!replied(r, ":"))
        return;
    if (lease->era < r->era)
        world_fail("leases: %lu is renewed after a forced recovery", lease->id);
    if (r->sent_ms + lease->ttl_ms > lease->valid_until_ms)
        lease->valid_until_ms = r->sent_ms + lease->ttl_ms;
}

/* Locks. */

static void on_lock(struct request *r)
{
    struct holder *h = r->owner;
    struct lease *lease = note_end(r);

    if (!replied(r, ":"))
        return;
    ASSERT(hold_count < RECORDS);
    struct hold *hold = &holds[hold_count++];

    *hold = (struct hold){lease, h->name, integer_of(r), r->ended_ms, NEVER};
    for (const struct hold *other = holds; other < hold; other++) {
        if (other->token == hold->token && (other->lease != lease || other->name != hold->name))
            world_fail("tokens rise: %lu is given twice", hold->token);
        if (other->name == hold->name && other->from_ms < r->sent_ms && other->token > hold->token)
            world_fail("tokens rise: %lu is given after %lu", hold->token, other->token);
    }
    if (h->hold != NULL && h->hold->token != hold->token && lease->era == era_now())
        world_fail("retry: lease %lu has the token %lu, and gets %lu", lease->id, h->hold->token,
                   hold->token);
    if (h->lease == lease)
        h->hold = hold;
}

/* An UNLOCK with an unknown outcome may still take effect, so the token is given up with its lease. */
static void on_unlock(struct request *r)
{
    if (!replied(r, "+") && !replied(r, "-STALETOKEN"))
        give_up(r->owner);
}

static void on_stale_unlock(struct request *r)
{
    if (replied(r, "+") && era_now() == 1)
        world_fail("never two holders: a stale token has released a lock");
}

static struct request *about_lease(struct request *r, const struct lease *lease)
{
    if (r != NULL)
        r->argument = (uint64_t)(lease - leases);
    return r;
}

static void unlock(struct holder *h)
{
    uint64_t token = h->hold->token;

    for (struct hold *hold = holds; hold < holds + hold_count; hold++)
        if (hold->token == token)
            hold->until_ms = least(hold->until_ms, world.now_ms);
    h->work = coordination_send(on_unlock, h, GROUP_WRITE, "CW.UNLOCK n%u %lu", h->name, token);
    h->hold = NULL;
    if (h->work == NULL)
        give_up(h);
}

/* A token is stale once a higher one has been given for its lock. */
static void unlock_stale(const struct holder *h)
{
    const struct hold *old = &holds[below(hold_count)];

    if (old->name == h->name && old->token < h->hold->token)
        coordination_send(on_stale_unlock, NULL, GROUP_WRITE, "CW.UNLOCK n%u %lu", h->name,
                          old->token);
}

static void work(struct holder *h)
{
    struct lease *lease = h->lease;

    if (chance(3)) {
        lease->revoked_ms = world.now_ms;
        give_up(h);
        coordination_send(NULL, NULL, GROUP_WRITE, "CW.LEASE REVOKE %lu", lease->id);
    } else if (chance(15)) {
        h->work =
            about_lease(coordination_send(on_lease_used, h, GROUP_WRITE, "SET e%u %lu LEASE %lu",
                                          below(4), world.now_ms, lease->id),
                        lease);
    } else if (h->hold != NULL && chance(15)) {
        unlock_stale(h);
    } else if (h->hold != NULL && chance(70)) {
        unlock(h);
    } else {
        bool waits = chance(70);

        if (h->hold == NULL)
            h->name = below(NAMES);
        h->work = about_lease(coordination_send(on_lock, h, waits ? WAITS : GROUP_WRITE,
                                                "CW.LOCK n%u %lu%s", h->name, lease->id,
                                                waits ? " WAIT 0" : ""),
                              lease);
    }
}

static void step_holder(struct holder *h)
{
    struct lease *lease = h->lease;

    if (chance(2))
        h->paused_until_ms = world.now_ms + below(1000);
    if (world.now_ms < h->paused_until_ms)
        return;
    if (lease != NULL && !is_pending(h->renewal) &&
        lease->valid_until_ms < world.now_ms + lease->ttl_ms * 3 / 4) {
        h->renewal = about_lease(coordination_send(on_renewal, h, GROUP_WRITE | GROUP_FREES,
                                                   "CW.LEASE RENEW %lu", lease->id),
                                 lease);
    } else if (is_pending(h->work)) {
        if (chance(10))
            coordination_cancel(h->work);
    } else if (lease != NULL) {
        work(h);
    } else {
        uint32_t ttl_ms = 100 + below(chance(50) ? 500 : TTL_MAX_MS - 100);

        if ((h->work = coordination_send(on_grant, h, GROUP_WRITE, "CW.LEASE GRANT %u", ttl_ms)) !=
            NULL)
            h->work->argument = ttl_ms;
    }
}

/* CW.HOLDER. */

static void on_holder(struct request *r)
{
    uint64_t *token = r->owner;

    if (!replied(r, "*"))
        return;
    if (token_of(r) == *token && !r->cancelled)
        world_fail("observers: CW.HOLDER returns although the holder has not changed");
    *token = token_of(r);
}

static void observe(uint32_t name)
{
    if (!is_pending(observers[name].request))
        observers[name].request =
            coordination_send(on_holder, &observers[name].token, GROUP_BLOCKS | GROUP_WATCHES,
                              "CW.HOLDER n%u BLOCK 0 AFTER %lu", name, observers[name].token);
    else if (chance(10))
        coordination_cancel(observers[name].request);
}

/* SET with IFREV. */

static void on_revision(struct request *r)
{
    if (replied(r, ":"))
        *(uint64_t *)r->owner = integer_of(r) + 1;
}

/* A key can be absent many times, and a forced recovery can bring an old revision back. */
static void on_swap(struct request *r)
{
    if (!replied(r, "+") || r->argument == 0 || era_now() > 1)
        return;
    for (uint32_t i = 0; i < swap_count; i++)
        if (swaps[i] == r->argument)
            world_fail("revisions: two writes have replaced revision %lu", r->argument);
    ASSERT(swap_count < RECORDS);
    swaps[swap_count++] = r->argument;
}

static void swap(uint32_t i)
{
    uint64_t *known = &swappers[i].revision; /* plus 1 */

    if (is_pending(swappers[i].request))
        return;
    if (*known == 0) {
        swappers[i].request = coordination_send(on_revision, known, 0, "CW.REVISION s");
    } else if ((swappers[i].request = coordination_send(
                    on_swap, NULL, GROUP_WRITE, "SET s %u IFREV %lu", i, *known - 1)) != NULL) {
        swappers[i].request->argument = *known - 1;
        *known = 0;
    }
}

void locks_step(void)
{
    if (chance(80))
        step_holder(&holders[below(HOLDERS)]);
    else if (chance(40))
        observe(below(NAMES));
    else
        swap(below(2));
}

/* The checks after the faults. */

static uint64_t end_of(const struct hold *hold)
{
    return least(hold->until_ms, least(hold->lease->valid_until_ms, hold->lease->revoked_ms));
}

static void check_history(void)
{
    for (const struct lease *l = leases; l < leases + lease_count; l++)
        if (l->gone_ms < least(l->valid_until_ms, l->revoked_ms))
            world_fail("no lease ends early: %lu was gone at %lu, but valid until %lu", l->id,
                       l->gone_ms, l->valid_until_ms);
    for (const struct hold *a = holds; a < holds + hold_count; a++)
        for (const struct hold *b = a + 1; b < holds + hold_count; b++)
            if (a->name == b->name && a->token != b->token &&
                (a->token ^ b->token) >> DATA_COUNTER_BITS == 0 &&
                b->from_ms < least(end_of(a), end_of(b)))
                world_fail("never two holders: %lu and %lu both held a lock at %lu", a->token,
                           b->token, b->from_ms);
}

void locks_check(void)
{
    check_history();
    world_run(TTL_MAX_MS + 4 * ELECTION_MS);
    for (uint32_t name = 0; name < NAMES; name++) {
        if (token_of(coordination_request(0, "CW.HOLDER n%u", name)) != 0)
            world_fail("leases end: a lock is still held");
        if (is_pending(observers[name].request) && observers[name].token != 0)
            world_fail("no lost wake-up: CW.HOLDER has missed a change");
    }
    if (!replied(coordination_request(0, "EXISTS e0 e1 e2 e3"), ":0"))
        world_fail("leases end: a key has outlived its lease");
    for (uint32_t i = 0; i < HOLDERS; i++)
        if (is_pending(holders[i].work))
            world_fail(
                "no lost wake-up: a client still waits for a lock although its lease has ended");
}

/* A row of waiters, and perhaps a failover. They get the lock one by one, before a client that comes later. */
void locks_drill(struct node *leader, bool may_kill)
{
    enum { COUNT = 4, TTL_MS = 60000 };
    struct request *waits[COUNT];
    uint64_t ids[COUNT];

    world.excused = may_kill ? leader : NULL;
    for (uint32_t i = 0; i < COUNT; i++)
        ids[i] = integer_of(coordination_request(GROUP_WRITE, "CW.LEASE GRANT %u", TTL_MS));
    for (uint32_t i = 0; i < COUNT - 1; i++)
        waits[i] = coordination_request(WAITS, "CW.LOCK drill %lu WAIT 0", ids[i]);
    world_run(500);
    uint64_t killed_ms = world.now_ms;

    if (may_kill)
        faults_kill_node(leader, true);
    coordination_request(GROUP_WRITE, "CW.LEASE REVOKE %lu", ids[0]);
    waits[COUNT - 1] = coordination_request(WAITS, "CW.LOCK drill %lu WAIT 0", ids[COUNT - 1]);
    const struct request *ttl = coordination_request(0, "CW.LEASE TTL %lu", ids[1]);

    if (!replied(ttl, ":") || (may_kill && integer_of(ttl) + (ttl->ended_ms - killed_ms) < TTL_MS))
        world_fail("no lease ends early: a new leader has not given a lease its full time");
    for (uint32_t i = 1; i < COUNT; i++) {
        world_run(4 * ELECTION_MS);
        if (!replied(waits[i], ":") || (i + 1 < COUNT && !waits[i + 1]->pending))
            world_fail("order of service: waiter %u is not the next to get the lock", i);
        coordination_request(GROUP_WRITE, "CW.LEASE REVOKE %lu", ids[i]);
    }
    world.excused = NULL;
    faults_start_node(leader);
}

/* Wound-wait (Rosenkrantz, Stearns and Lewis, 1978). An owner waits only for an older one or a prepared one, and a
 * prepared one waits for nobody. So there is no cycle. See shard_locks.h. */
#include "core/linearizable/shard/shard_locks.h"

#include <stdlib.h>

#define WHOLE (SHARD_READS_ALL | SHARD_WRITES_ALL)

/* Each use of a key visits its whole queue. Beyond this many places, a request only has its age and its worker's timer. Half
 * of them are left to requests that have waited before. */
#define PLACES_MOST 2048

/* Tells the number of a waiter from the client of a label. */
#define PARKED_SERIAL ((uint64_t)1 << 63)

#define FOR_LOCK_REQUESTS(c, locks, key)                                                           \
    for (struct shard_lock_request *c = hashmap_find(&(locks)->requests, (key).low); (c) != NULL;  \
         (c) = hashmap_find_next(&(c)->node))                                                      \
        if (hash128_equal((c)->id, key))

/* Who asks for a lock, and what stands in the way. */
struct conflict {
    const struct shard_owner *requester; /* NULL: it only looks at the locks that are held */
    bool wounds;
    bool waits, in_doubt, reserved;
    struct shard_owner *victim;
};

static uint64_t hash_of(struct shard_id id)
{
    return id.coordinator + id.serial;
}

struct shard_owner *shard_locks_find(const struct group_lead *l, struct shard_id id)
{
    struct shard_owner *owner =
        l->shard->locks != NULL ? hashmap_find(&l->shard->locks->owners, hash_of(id)) : NULL;

    while (owner != NULL && !shard_id_equal(owner->id, id))
        owner = hashmap_find_next(&owner->node);
    return owner;
}

struct shard_owner *shard_locks_add(struct group_replica *r, struct shard_id id,
                                    enum shard_owner_state state, uint64_t age_ms)
{
    struct group_lead *l = r->lead;

    ASSERT(state != OWNER_ENDED && (state == OWNER_SESSION) == (id.serial == 0));
    if (l->shard->locks == NULL && (l->shard->locks = calloc(1, sizeof *l->shard->locks)) == NULL)
        return NULL;
    l->shard->locks->replica = r;
    l->data.guarded = true;
    struct shard_owner *owner = malloc(sizeof *owner);

    if (owner == NULL)
        return NULL;
    *owner = (struct shard_owner){.id = id,
                                  .state = state,
                                  .age_ms = age_ms,
                                  .peer.member = RING_NO_OWNER,
                                  .heard_ms = r->set->now_ms};
    hashmap_add(&l->shard->locks->owners, &owner->node, hash_of(id));
    l->shard->locks->places += shard_locks_is_place(owner);
    return owner;
}

/* Asking. */

bool shard_locks_is_older(const struct shard_owner *a, const struct shard_owner *b)
{
    if (b == NULL || a->age_ms != b->age_ms)
        return b == NULL || a->age_ms < b->age_ms;
    /* All shards must break a tie alike, or two transactions could wait for each other. */
    return a->id.coordinator != b->id.coordinator ? a->id.coordinator < b->id.coordinator
                                                  : a->id.serial < b->id.serial;
}

/* If younger owners could pass a queued one, a series of readers would starve a writer. A waiter has had its turn already.
 * If single-shard requests waited for each other's round trips, the queue of a hot key would never drain. */
static bool queues_behind(const struct shard_owner *owner, const struct shard_owner *other)
{
    if (owner == NULL || owner->state == OWNER_PARKED ||
        (shard_locks_is_place(owner) && shard_locks_is_place(other)))
        return false;
    if (GROUP_BUG(SHARD_QUEUE_IGNORED) ||
        (other->state == OWNER_DEFERRED && GROUP_BUG(SHARD_DEFERRED_LOSES_PLACE)) ||
        (other->state == OWNER_PARKED && GROUP_BUG(SHARD_PARKED_LOSES_PLACE)))
        return false;
    return shard_locks_is_older(other, owner);
}

static void note_conflict(struct conflict *conflict, struct shard_owner *other, bool held)
{
    const struct shard_owner *requester = conflict->requester;

    if (other == requester)
        return;
    ASSERT(!held || (!shard_locks_is_place(other) && other->state != OWNER_COMMITTED));
    if (!held) {
        conflict->waits |= queues_behind(requester, other);
    } else if (other->state == OWNER_KEY_RESERVATION && requester != NULL &&
               requester->state == OWNER_PARKED) {
        conflict->waits = conflict->reserved = true;
    } else if (!conflict->wounds || shard_locks_is_older(other, requester) ||
               GROUP_BUG(SHARD_NEVER_WOUNDS) ||
               (other->state == OWNER_PREPARED && !GROUP_BUG(SHARD_WOUNDS_PREPARED))) {
        /* Even a younger holder keeps its locks once it has prepared, because it may have committed. */
        conflict->waits = true;
        conflict->in_doubt |= other->in_doubt;
    } else {
        /* The younger holder may wait for this owner in another shard, so waiting here could deadlock. */
        conflict->victim = other;
    }
}

static uint8_t conflicts_of(uint8_t mode)
{
    return mode == SHARD_READS_SOME    ? SHARD_WRITES_ALL
           : mode == SHARD_WRITES_SOME ? WHOLE
           : mode == SHARD_READS_ALL   ? SHARD_WRITES_SOME | SHARD_WRITES_ALL
                                       : SHARD_MODES;
}

static void note_mode_conflicts(struct conflict *conflict, struct shard_owner *other,
                                uint8_t conflicts)
{
    if (other->held & conflicts)
        note_conflict(conflict, other, true);
    if (other->queued & conflicts)
        note_conflict(conflict, other, false);
}

static void find_mode_conflicts(struct shard_locks *locks, struct conflict *conflict, uint8_t mode)
{
    if (mode & WHOLE) {
        SHARD_FOR_OWNERS (other, locks)
            note_mode_conflicts(conflict, other, conflicts_of(mode));
        return;
    }
    for (struct shard_owner *other = locks->first_whole; other != NULL; other = other->next_whole)
        note_mode_conflicts(conflict, other, conflicts_of(mode));
}

static void find_key_conflicts(const struct shard_locks *locks, struct conflict *conflict,
                               struct hash128 id, bool exclusive)
{
    FOR_LOCK_REQUESTS (c, locks, id)
        if (exclusive || c->exclusive)
            note_conflict(conflict, c->owner, c->held);
}

static void add_mode(struct shard_locks *locks, struct shard_owner *owner, uint8_t mode, bool held)
{
    if (mode & WHOLE && !((owner->held | owner->queued) & WHOLE)) {
        owner->next_whole = locks->first_whole;
        locks->first_whole = owner;
    }
    owner->held |= held ? mode : 0;
    owner->queued = held ? owner->queued & ~mode : owner->queued | mode;
}

/* The owner's lock request that is at least as strong as asked, or NULL. */
static struct shard_lock_request *find_request(const struct shard_locks *locks,
                                               const struct shard_owner *owner, struct hash128 id,
                                               bool exclusive)
{
    struct shard_lock_request *found = NULL;

    FOR_LOCK_REQUESTS (c, locks, id)
        if (c->owner == owner && c->exclusive >= exclusive && (found == NULL || c->held))
            found = c;
    return found;
}

static bool add_request(struct shard_locks *locks, struct shard_owner *owner, struct hash128 id,
                        bool exclusive, bool held)
{
    struct shard_lock_request *c = find_request(locks, owner, id, exclusive);

    if (c != NULL && c->exclusive == exclusive) {
        c->held |= held;
        return true;
    }
    if ((c = malloc(sizeof *c)) == NULL)
        return false;
    *c = (struct shard_lock_request){
        .id = id, .owner = owner, .next = owner->requests, .exclusive = exclusive, .held = held};
    owner->requests = c;
    hashmap_add(&locks->requests, &c->node, id.low);
    return true;
}

void shard_locks_restore_modes(struct shard_locks *locks, struct shard_owner *owner, uint8_t modes)
{
    ASSERT(owner->state == OWNER_PREPARED);
    add_mode(locks, owner, modes, true);
}

bool shard_locks_restore_key(struct shard_locks *locks, struct shard_owner *owner,
                             struct hash128 id)
{
    ASSERT(owner->state == OWNER_PREPARED);
    return add_request(locks, owner, id, true, true);
}

/* A mode, or a key if `mode` is 0. */
struct lock_target {
    uint8_t mode;
    struct hash128 id;
    bool exclusive;
};

static bool is_granted(const struct shard_locks *locks, const struct shard_owner *owner,
                       const struct lock_target *target)
{
    if (owner->held & SHARD_WRITES_ALL)
        return true;
    if (target->mode != 0)
        return target->mode == SHARD_READS_SOME ? owner->held != 0
                                                : (owner->held & target->mode) != 0;
    if (!target->exclusive && owner->held & SHARD_READS_ALL)
        return true;
    const struct shard_lock_request *c = find_request(locks, owner, target->id, target->exclusive);

    return c != NULL && c->held;
}

static bool record(struct shard_locks *locks, struct shard_owner *owner,
                   const struct lock_target *target, bool held)
{
    ASSERT(owner->state == OWNER_ACTIVE || (shard_locks_is_place(owner) && !held));
    if (target->mode != 0)
        add_mode(locks, owner, target->mode, held);
    return target->mode != 0 || add_request(locks, owner, target->id, target->exclusive, held);
}

static struct conflict find_conflicts(struct shard_locks *locks,
                                      const struct shard_owner *requester, bool wounds,
                                      const struct lock_target *target)
{
    struct conflict conflict = {.requester = requester, .wounds = wounds};

    if (target->mode != 0)
        find_mode_conflicts(locks, &conflict, target->mode);
    else
        find_key_conflicts(locks, &conflict, target->id, target->exclusive);
    return conflict;
}

/* A lock that is in doubt stays until its holder's primary shard has a majority again, so nobody waits for it. */
static int status_of(struct conflict conflict)
{
    return conflict.in_doubt ? -ERR_UNAVAILABLE : conflict.waits ? -ERR_LOCKED : 0;
}

static int acquire_as(struct shard_locks *locks, struct shard_owner *owner, bool wounds,
                      const struct lock_target *target)
{
    struct conflict conflict;

    owner->waits = false;
    while (conflict = find_conflicts(locks, owner, wounds, target),
           !conflict.waits && conflict.victim != NULL) {
        /* A place holds nothing, and may yet wait for another key. Its lock request keeps the victim from taking the
         * lock back, only to be wounded again. */
        if (shard_locks_is_place(owner) && !record(locks, owner, target, false))
            return -ERR_NOMEM;
        shard_locks_wound(locks, conflict.victim);
    }
    if (conflict.in_doubt || (!conflict.waits && shard_locks_is_place(owner)))
        return status_of(conflict);
    owner->waits = conflict.waits;
    return record(locks, owner, target, !conflict.waits) ? status_of(conflict) : -ERR_NOMEM;
}

/* Places. */

static enum shard_owner_state place_state(const struct group_batch *b)
{
    return b->waiter != NULL ? OWNER_PARKED : b->label.client != 0 ? OWNER_DEFERRED : OWNER_SESSION;
}

static struct shard_id place_id(const struct group_batch *b)
{
    if (b->waiter != NULL)
        return (struct shard_id){b->waiter->session->id, b->waiter->number | PARKED_SERIAL};
    return (struct shard_id){b->answers->session->id, b->label.client};
}

static struct shard_owner *find_place(const struct group_batch *b)
{
    struct shard_owner *owner =
        shard_locks_has_places(b->lead) ? shard_locks_find(b->lead, place_id(b)) : NULL;

    return owner != NULL && owner->state == place_state(b) ? owner : NULL;
}

static int acquire_with_place(struct group_batch *b, struct shard_owner *place, bool wounds,
                              const struct lock_target *target)
{
    if (place->state == OWNER_DEFERRED) {
        place->peer = b->answers->session->peer;
        place->attempt = b->answers->attempt;
        place->number = b->number;
        place->heard_ms = b->set->now_ms;
    } else if (place->state == OWNER_SESSION) {
        place->session = b->answers->session;
        place->session->shard->lock_owner = place;
    }
    return acquire_as(b->lead->shard->locks, place, wounds, target);
}

/* The session is about to stop, so its deferred requests cannot come back. The holder of the lock may be waiting for them. */
static void end_places_of(struct shard_locks *locks, uint64_t session_id)
{
    SHARD_FOR_OWNERS (owner, locks)
        if (owner->state == OWNER_DEFERRED && owner->id.coordinator == session_id)
            shard_locks_enter(locks, owner, OWNER_ENDED);
}

/* A request that was deferred behind another has the age of that moment, so a pipeline that has waited passes as a whole.
 * A new request is younger than all of this millisecond. It wounds nobody, because clocks differ. */
static int acquire_without_place(struct group_batch *b, const struct lock_target *target)
{
    struct shard_locks *locks = b->lead->shard->locks;
    bool has_waited = b->waiter == NULL && b->label.age_ms != 0;
    const struct shard_owner asker = {.id = place_id(b),
                                      .state = place_state(b),
                                      .age_ms = (has_waited ? b->label.age_ms : b->time_ms) + 1};
    struct conflict conflict = find_conflicts(locks, &asker, false, target);

    if (status_of(conflict) != -ERR_LOCKED || conflict.reserved)
        return status_of(conflict);
    if (!has_waited && b->waiter == NULL)
        b->set->host.event(b->set->host.context, b->replica->group, GROUP_EVENT_LOCKED);
    if (asker.state == OWNER_SESSION)
        end_places_of(locks, asker.id.coordinator);
    else if (locks->places >= (has_waited ? PLACES_MOST : PLACES_MOST / 2))
        return -ERR_LOCKED;
    struct shard_owner *place = shard_locks_add(b->replica, asker.id, asker.state, asker.age_ms);

    return place != NULL ? acquire_with_place(b, place, has_waited, target) : -ERR_NOMEM;
}

void shard_locks_leave(struct group_batch *b)
{
    struct shard_owner *place = find_place(b);

    if (place != NULL && place->state != OWNER_SESSION)
        shard_locks_enter(b->lead->shard->locks, place, OWNER_ENDED);
}

/* After a lost message, the control session repeats its steps, also those of a try that the coordinator has aborted. That try
 * is older than its successor, and would wound it at every loss. A live transaction asks again at its next tick. */
static bool step_wounds(const struct group_batch *b)
{
    return b->step != SHARD_LOCK || b->number >= b->answers->session->repeated ||
           GROUP_BUG(SHARD_REPEATED_STEP_WOUNDS);
}

static int acquire(struct group_batch *b, const struct lock_target *target)
{
    struct shard_locks *locks = b->lead->shard->locks;

    if (b->owner != NULL)
        return is_granted(locks, b->owner, target)
                   ? 0
                   : acquire_as(locks, b->owner, step_wounds(b), target);
    if (target->mode == 0 ? hashmap_find(&locks->requests, target->id.low) == NULL
                          : !(target->mode & WHOLE) && locks->first_whole == NULL)
        return 0;
    /* A background step, a speculation, or a request that has left its session only looks. */
    if (b->waiter == NULL && (!b->in_request || b->consumed))
        return status_of(find_conflicts(locks, NULL, false, target));
    struct shard_owner *place = find_place(b);

    return place != NULL ? acquire_with_place(b, place, true, target)
                         : acquire_without_place(b, target);
}

int shard_locks_request(void *batch, enum data_lock_request what, struct hash128 id)
{
    static const uint8_t modes[] = {[DATA_LOCK_SCRIPTS] = SHARD_READS_SOME,
                                    [DATA_LOCK_READ] = SHARD_READS_SOME,
                                    [DATA_LOCK_WRITE] = SHARD_WRITES_SOME,
                                    [DATA_LOCK_READ_ALL] = SHARD_READS_ALL,
                                    [DATA_LOCK_WRITE_ALL] = SHARD_WRITES_ALL};
    struct group_batch *b = batch;

    if (b->lead->shard->locks == NULL || b->lead->shard->locks->owners.count == 0 ||
        (b->owner == NULL && what == DATA_LOCK_READ && GROUP_BUG(SHARD_READ_PASSES_LOCK)))
        return 0;
    if (what == DATA_LOCK_READ_ALL && GROUP_BUG(SHARD_SCAN_PASSES_INTENT))
        what = DATA_LOCK_SCRIPTS;
    /* The mode comes first: it is all that a request for the whole shard sees of a lock on a key. */
    int rc = acquire(b, &(struct lock_target){.mode = modes[what]});

    if (rc != 0 || (what != DATA_LOCK_READ && what != DATA_LOCK_WRITE))
        return rc;
    return acquire(b, &(struct lock_target){.id = id, .exclusive = what == DATA_LOCK_WRITE});
}

/* Expiry, eviction and other background steps skip a locked key, because a transaction relies on what it has
 * read. */
bool shard_locks_is_locked(void *batch, struct hash128 id)
{
    struct shard_locks *locks = ((struct group_batch *)batch)->lead->shard->locks;
    struct conflict conflict = {0};

    if (locks == NULL)
        return false;
    find_mode_conflicts(locks, &conflict, SHARD_WRITES_SOME);
    find_key_conflicts(locks, &conflict, id, true);
    return conflict.waits;
}

/* A key reservation is the youngest of owners, so a transaction wounds it and never waits for it. */
int shard_locks_reserve_key(struct group_replica *r, struct hash128 id)
{
    if (r->lead->shard->locks != NULL)
        FOR_LOCK_REQUESTS (c, r->lead->shard->locks, id)
            if (c->held && (c->exclusive || c->owner->state == OWNER_KEY_RESERVATION))
                return -ERR_LOCKED;
    struct shard_owner *reservation = shard_locks_add(r, (struct shard_id){id.low, UINT64_MAX},
                                                      OWNER_KEY_RESERVATION, UINT64_MAX);

    if (reservation == NULL)
        return -ERR_NOMEM;
    add_mode(r->lead->shard->locks, reservation, SHARD_READS_SOME, true);
    return add_request(r->lead->shard->locks, reservation, id, false, true) ? 0 : -ERR_NOMEM;
}

/* Waking. A lost or missing wake-up only costs time, because owners also ask again by a timer. */

static void notify(const struct shard_locks *locks, const struct shard_owner *owner, bool lost)
{
    struct group_replica *r = locks->replica;

    if (owner->peer.member != RING_NO_OWNER)
        group_link_send(
            r->set, owner->peer, r->group,
            &(struct group_msg){GROUP_MSG_WAKE, .u.WAKE = {.coordinator = owner->id.coordinator,
                                                           .serial = owner->id.serial,
                                                           .lost = lost}});
}

void shard_locks_wake(struct shard_locks *locks, struct shard_owner *owner)
{
    /* Each release wakes the parked waiters. */
    if (!owner->waits || owner->state == OWNER_PARKED)
        return;
    owner->waits = false;
    if (owner->state != OWNER_SESSION) {
        notify(locks, owner, false);
        return;
    }
    owner->session->locked = false;
    group_lead_wait(locks->replica->lead, owner->session);
    group_replica_touch(locks->replica);
}

/* The oldest owners of a key's lock requests. */
struct oldest {
    const struct shard_owner *any, *writer;
};

static void note_oldest(struct oldest *oldest, const struct shard_lock_request *c)
{
    if (shard_locks_is_older(c->owner, oldest->any))
        oldest->any = c->owner;
    if (c->exclusive && shard_locks_is_older(c->owner, oldest->writer))
        oldest->writer = c->owner;
}

/* Wake those that no older owner keeps from the key. */
static void wake_key(struct shard_locks *locks, struct hash128 id)
{
    struct oldest of_all = {0}, of_txns = {0};

    FOR_LOCK_REQUESTS (c, locks, id) {
        note_oldest(&of_all, c);
        if (!shard_locks_is_place(c->owner))
            note_oldest(&of_txns, c);
    }
    FOR_LOCK_REQUESTS (c, locks, id) {
        const struct oldest *rivals = shard_locks_is_place(c->owner) ? &of_txns : &of_all;
        const struct shard_owner *rival = c->exclusive ? rivals->any : rivals->writer;

        if (!c->held && (rival == c->owner || shard_locks_is_older(c->owner, rival)))
            shard_locks_wake(locks, c->owner);
    }
}

static void wake_if_free(struct shard_locks *locks, struct shard_owner *owner)
{
    struct conflict conflict = {.requester = owner, .wounds = true};

    if (!owner->waits || owner->queued == 0)
        return;
    find_mode_conflicts(locks, &conflict, (uint8_t)(1u << (31 - __builtin_clz(owner->queued))));
    if (!conflict.waits)
        shard_locks_wake(locks, owner);
}

/* Changes of state. */

static void release(struct shard_locks *locks, struct shard_owner *owner)
{
    bool was_whole = (owner->held | owner->queued) & WHOLE, has_held = owner->held != 0;
    struct shard_owner **link = &locks->first_whole;

    owner->held = owner->queued = 0;
    owner->waits = false;
    for (struct shard_lock_request *c; (c = owner->requests) != NULL; free(c)) {
        owner->requests = c->next;
        hashmap_remove(&locks->requests, &c->node);
        wake_key(locks, c->id);
    }
    if (was_whole) {
        while (*link != owner)
            link = &(*link)->next_whole;
        *link = owner->next_whole;
        SHARD_FOR_OWNERS (other, locks)
            wake_if_free(locks, other);
    }
    for (struct shard_owner *o = locks->first_whole; !was_whole && o != NULL; o = o->next_whole)
        wake_if_free(locks, o);
    /* A parked waiter may have no place, and its key may never change again. */
    if (has_held && !GROUP_BUG(SHARD_WAITER_STAYS_PARKED))
        group_block_wake_parked(locks->replica);
}

static void check_owner(const struct shard_locks *locks, const struct shard_owner *owner)
{
    enum shard_owner_state state = owner->state;

    INVARIANT((state == OWNER_SESSION) == (owner->session != NULL));
    INVARIANT(!shard_locks_is_place(owner) || owner->held == 0);
    INVARIANT(state != OWNER_COMMITTED ||
              ((owner->held | owner->queued) == 0 && owner->requests == NULL));
    /* Older owners wait for a prepared one. If that waited too, there could be a cycle. */
    INVARIANT(!owner->waits || shard_locks_is_place(owner) || state == OWNER_ACTIVE);
    INVARIANT(owner->recovering_since_ms == 0 || state == OWNER_PREPARED ||
              state == OWNER_COMMITTED);
    INVARIANT(!owner->in_doubt || (state == OWNER_PREPARED && locks->in_doubt > 0));
    INVARIANT(state != OWNER_PREPARED || owner->freed_bytes <= locks->freed_bytes);
}

static const uint8_t may_follow[] = {
    [OWNER_DEFERRED] = 1 << OWNER_ENDED,
    [OWNER_PARKED] = 1 << OWNER_ENDED,
    [OWNER_SESSION] = 1 << OWNER_ENDED,
    [OWNER_KEY_RESERVATION] = 1 << OWNER_ENDED,
    [OWNER_ACTIVE] = 1 << OWNER_PREPARED | 1 << OWNER_COMMITTED | 1 << OWNER_ENDED,
    [OWNER_PREPARED] = 1 << OWNER_ENDED,
    [OWNER_COMMITTED] = 1 << OWNER_ENDED,
    [OWNER_ENDED] = 0,
};

void shard_locks_enter(struct shard_locks *locks, struct shard_owner *owner,
                       enum shard_owner_state next)
{
    ASSERT(may_follow[owner->state] & 1 << next);
    check_owner(locks, owner);
    if (owner->state == OWNER_PREPARED) {
        locks->in_doubt -= owner->in_doubt;
        locks->freed_bytes -= owner->freed_bytes;
    }
    if (next == OWNER_PREPARED)
        locks->freed_bytes += owner->freed_bytes;
    else
        release(locks, owner);
    if (next == OWNER_ENDED) {
        locks->places -= shard_locks_is_place(owner);
        hashmap_remove(&locks->owners, &owner->node);
        free(owner);
        return;
    }
    owner->state = next;
    check_owner(locks, owner);
}

void shard_locks_wound(struct shard_locks *locks, struct shard_owner *owner)
{
    ASSERT(owner->state == OWNER_ACTIVE || owner->state == OWNER_KEY_RESERVATION ||
           GROUP_BUG(SHARD_WOUNDS_PREPARED));
    notify(locks, owner, true);
    shard_locks_enter(locks, owner, OWNER_ENDED);
}

void shard_locks_end_wait(struct group_lead *l, struct group_session *session)
{
    if (session->shard->lock_owner != NULL)
        shard_locks_enter(l->shard->locks, session->shard->lock_owner, OWNER_ENDED);
    session->shard->lock_owner = NULL;
    session->locked = false;
}

uint32_t shard_locks_deferred(const struct group_lead *l)
{
    uint32_t count = 0;

    if (shard_locks_has_places(l))
        SHARD_FOR_OWNERS (owner, l->shard->locks)
            count += owner->state == OWNER_DEFERRED && owner->waits;
    return count;
}

uint32_t shard_locks_in_doubt(const struct group_lead *l)
{
    return l->shard->locks != NULL ? l->shard->locks->in_doubt : 0;
}

void shard_locks_close(struct group_lead *l)
{
    struct shard_locks *locks = l->shard->locks;

    l->shard->locks_recovered = false;
    if (locks == NULL)
        return;
    SHARD_FOR_OWNERS (owner, locks) {
        for (struct shard_lock_request *c; (c = owner->requests) != NULL; free(c))
            owner->requests = c->next;
        if (owner->session != NULL) {
            owner->session->shard->lock_owner = NULL;
            owner->session->locked = false;
        }
        free(owner);
    }
    hashmap_free(&locks->owners);
    hashmap_free(&locks->requests);
    free(locks);
    l->shard->locks = NULL;
}

/* The acceptor and the proposer of one hub. See catalog_paxos.h. */
#include "core/catalog/catalog_paxos_impl.h"

#include "base/err.h"
#include "base/number.h"
#include "base/varint_record.h"
#include "core/planted.h"

/* In multiples of retry_ms. */
#define RESEND_MOST    10 /* between two repetitions of a message */
#define YIELD_LEAST    3  /* a hub lets another one's round run for so long */
#define UPKEEP_BY_RANK 2
#define UPKEEP_PAUSE                                                                               \
    10 /* after upkeep that has failed, and before it finishes another hub's change */
#define FORCE_LASTS 50

/* A change of this size delays its repetition by one more retry_ms. */
#define BYTES_PER_RETRY ((size_t)512 << 10)

#define KEEP_BYTES ((size_t)64 << 10)

// clang-format off
#define PAXOS_HEADER_FIELDS(F) \
    F(kind) F(stamp) F(ballot.number) F(ballot.tiebreak) F(waited_ms) \
    F(voter) F(accepted.number) F(accepted.tiebreak) F(agreement)
// clang-format on
VARINT_RECORD(paxos_header, PAXOS_HEADER_FIELDS);

struct catalog_paxos *catalog_paxos_new(struct catalog *catalog,
                                        const struct catalog_paxos_conf *conf)
{
    struct catalog_paxos *p = calloc(1, sizeof *p);

    if (p == NULL)
        return NULL;
    p->catalog = catalog;
    p->conf = *conf;
    p->stamp = catalog_order_of(catalog)->stamp;
    p->saved_serial = catalog_order_vote(catalog)->serial;
    p->upkeep_ms = CATALOG_NEVER;
    rand_seed(&p->rand, conf->seed);
    return p;
}

void catalog_paxos_free(struct catalog_paxos *p)
{
    if (p != NULL) {
        buf_free(&p->round.change);
        buf_free(&p->message);
    }
    free(p);
}

static uint64_t retries_ms(const struct catalog_paxos *p, uint64_t retries)
{
    return retries * p->conf.retry_ms;
}

static int take_message(struct catalog_paxos *p, uint32_t member, const struct paxos_header *h,
                        struct slice change);

/* Without memory, the message counts as lost. */
static void transmit(struct catalog_paxos *p, uint32_t member, struct paxos_header h,
                     struct slice change)
{
    h.stamp = p->stamp;
    if (member == p->members.self) {
        (void)take_message(p, member, &h, change);
        return;
    }
    struct slice head = VARINT_RECORD_BYTES(paxos_header, &h);

    if (buf_append(&p->message, head.data, head.len) == 0 &&
        (change.len == 0 || buf_append(&p->message, change.data, change.len) == 0))
        p->conf.send(p->conf.context, member, buf_slice(&p->message));
    buf_clear(&p->message);
    buf_shrink(&p->message, KEEP_BYTES);
}

/* The acceptor. */

static void note_vote(struct catalog_paxos *p, struct catalog_vote *vote)
{
    if (vote->serial == p->saved_serial)
        p->voted_ms = p->now_ms;
    vote->serial++;
}

/* The vote about an earlier change is void, because the replica has that change. */
static struct catalog_vote *current_vote(struct catalog_paxos *p)
{
    struct catalog_vote *vote = catalog_order_vote(p->catalog);

    if (vote->stamp != p->stamp) {
        vote->stamp = p->stamp;
        vote->promised = vote->accepted = (struct catalog_ballot){0};
        buf_free(&vote->change);
    }
    if (vote->voter == 0) {
        vote->voter = rand_next(&p->rand) | 1;
        note_vote(p, vote);
    }
    return vote;
}

static void promise(struct catalog_paxos *p, struct paxos_peer *peer)
{
    struct catalog_vote *vote = current_vote(p);

    ASSERT(peer->rival.stamp == p->stamp);
    peer->rival.state = RIVAL_CURRENT;
    peer->debt = OWES_VOTE_AND_CHANGE;
    if (catalog_ballot_compare(peer->rival.ballot, vote->promised) > 0) {
        vote->promised = peer->rival.ballot;
        note_vote(p, vote);
    }
}

static void take_prepare(struct catalog_paxos *p, struct paxos_peer *peer,
                         const struct paxos_header *h)
{
    struct paxos_rival *rival = &peer->rival;

    /* A repetition does not make the others wait longer: the sender may never get an answer. */
    if (catalog_ballot_compare(h->ballot, rival->ballot) != 0)
        *rival = (struct paxos_rival){.state = h->stamp >= p->stamp ? RIVAL_AHEAD
                                               : h->waited_ms > 0   ? RIVAL_BEHIND
                                                                    : RIVAL_NONE,
                                      .stamp = h->stamp,
                                      .ballot = h->ballot,
                                      .heard_ms = p->now_ms,
                                      .since_ms = p->now_ms - min_u64(p->now_ms, h->waited_ms)};
    if (rival->stamp == p->stamp)
        promise(p, peer);
}

static int take_accept(struct catalog_paxos *p, struct paxos_peer *peer,
                       const struct paxos_header *h, struct slice change)
{
    struct catalog_vote *vote = current_vote(p);
    struct buf copy = {0};

    if (peer->debt == OWES_NOTHING)
        peer->debt = OWES_VOTE;
    if (catalog_ballot_compare(h->ballot, vote->accepted) == 0 ||
        (catalog_ballot_compare(h->ballot, vote->promised) < 0 &&
         !COORD_BUG(CATALOG_BREAKS_PROMISE)))
        return 0;
    if (buf_append(&copy, change.data, change.len) != 0)
        return -ERR_NOMEM;
    buf_free(&vote->change);
    vote->change = copy;
    vote->promised = vote->accepted = h->ballot;
    note_vote(p, vote);
    peer->rival.heard_ms = p->now_ms;
    return 0;
}

/* An answer is a promise to remember, so it waits for the disk. */
static void send_votes(struct catalog_paxos *p)
{
    const struct catalog_vote *vote = current_vote(p);

    if (vote->serial != p->saved_serial && !COORD_BUG(CATALOG_VOTES_BEFORE_SYNC))
        return;
    for (uint32_t i = 0; i < p->members.count; i++) {
        struct paxos_peer *peer = &p->peers[i];
        bool with_change = peer->debt == OWES_VOTE_AND_CHANGE &&
                           catalog_ballot_compare(peer->rival.ballot, vote->promised) == 0;

        if (peer->debt == OWES_NOTHING)
            continue;
        peer->debt = OWES_NOTHING;
        transmit(p, i,
                 (struct paxos_header){.kind = PAXOS_VOTE,
                                       .ballot = vote->promised,
                                       .voter = vote->voter,
                                       .accepted = vote->accepted,
                                       .agreement = catalog_quorum_agreement(p)},
                 with_change ? buf_slice(&vote->change) : slice_str(""));
    }
}

void catalog_paxos_saved(struct catalog_paxos *p, uint64_t serial)
{
    ASSERT(serial <= catalog_order_vote(p->catalog)->serial);
    p->saved_serial = max_u64(p->saved_serial, serial);
}

/* The proposer. */

static void end_round(struct catalog_paxos *p)
{
    buf_free(&p->round.change);
    p->round = (struct paxos_round){.phase = PAXOS_IDLE};
}

/* The round ends without a change, so the others need not wait for one. */
static void release_round(struct catalog_paxos *p)
{
    for (uint32_t i = 0; p->round.phase != PAXOS_IDLE && i < p->members.count; i++)
        if (p->members.at[i].exists)
            transmit(p, i, (struct paxos_header){.kind = PAXOS_RELEASE, .ballot = p->round.ballot},
                     slice_str(""));
    end_round(p);
}

static void enter_phase(struct catalog_paxos *p, enum paxos_phase phase)
{
    ASSERT(phase == p->round.phase + 1);
    p->round.phase = phase;
    p->round.resend_ms = p->now_ms;
    p->round.interval_ms = retries_ms(p, 1);
    for (uint32_t i = 0; i < p->members.count; i++)
        p->peers[i].has_answered = false;
}

static uint64_t waited_ms(const struct catalog_paxos *p)
{
    return p->round.for_request ? p->now_ms - min_u64(p->now_ms, p->request.since_ms) : 0;
}

static void start_round(struct catalog_paxos *p, bool for_request)
{
    p->highest_number = max_u64(p->highest_number, current_vote(p)->promised.number) + 1;
    p->round.for_request = for_request;
    p->round.started_ms = p->now_ms;
    p->round.ballot = (struct catalog_ballot){
        p->highest_number, min_u64(waited_ms(p), UINT16_MAX) << 48 | rand_next(&p->rand) >> 16};
    enter_phase(p, PAXOS_PREPARING);
}

/* Where all must agree, a PREPARE also goes to those that have answered, because their members or registers may change. */
static void send_round(struct catalog_paxos *p)
{
    struct paxos_round *r = &p->round;
    bool prepares = r->phase == PAXOS_PREPARING;
    uint64_t agreement = catalog_quorum_agreement(p);

    if (r->phase == PAXOS_IDLE || p->now_ms < r->resend_ms)
        return;
    r->resend_ms =
        p->now_ms + r->interval_ms + retries_ms(p, buf_len(&r->change) / BYTES_PER_RETRY);
    r->interval_ms = min_u64(2 * r->interval_ms, retries_ms(p, RESEND_MOST));
    for (uint32_t i = 0; i < p->members.count; i++)
        if (p->members.at[i].exists &&
            (!p->peers[i].has_answered || p->peers[i].agreement != agreement))
            transmit(p, i,
                     (struct paxos_header){.kind = prepares ? PAXOS_PREPARE : PAXOS_ACCEPT,
                                           .ballot = r->ballot,
                                           .waited_ms = waited_ms(p)},
                     prepares ? slice_str("") : buf_slice(&r->change));
}

static int take_vote(struct catalog_paxos *p, struct paxos_peer *peer, const struct paxos_header *h,
                     struct slice change)
{
    struct paxos_round *r = &p->round;
    int order = catalog_ballot_compare(h->ballot, r->ballot);

    peer->voter = h->voter;
    peer->agreement = h->agreement;
    if (r->phase == PAXOS_ACCEPTING && catalog_ballot_compare(h->accepted, r->ballot) == 0) {
        peer->has_answered = true;
    } else if (r->phase != PAXOS_IDLE && order > 0) {
        /* The winner's PREPARE may not reach this hub, which then has no rival to wait for. */
        p->paused_until_ms = p->now_ms + rand_below(&p->rand, retries_ms(p, p->defeats > 0) + 1);
        p->defeats++;
        release_round(p);
    } else if (r->phase == PAXOS_PREPARING && order == 0 &&
               (h->accepted.number == 0 || change.len > 0)) {
        if (catalog_ballot_compare(h->accepted, r->found) > 0) {
            struct buf copy = {0};

            if (buf_append(&copy, change.data, change.len) != 0)
                return -ERR_NOMEM;
            buf_free(&r->change);
            r->change = copy;
            r->found = h->accepted;
        }
        peer->has_answered = true;
    }
    return 0;
}

static struct slice own_node_id(const struct catalog_paxos *p)
{
    return slice_of(&p->conf.node, sizeof p->conf.node);
}

static void end_request(struct catalog_paxos *p, int status)
{
    p->request.state = REQUEST_NONE;
    p->defeats = 0;
    p->conf.done(p->conf.context, status);
}

/* Each function for a proposal leaves its change in p->round, or returns false. */

static bool propose(struct catalog_paxos *p, const struct catalog_draft *d,
                    const struct catalog_order *result)
{
    buf_clear(&p->round.change);
    return catalog_order_encode_change(d, result, &p->round.change) == 0;
}

/* A change that some member has accepted may have been decided, so the new era includes it. If that change starts an era itself,
 * it must stay as it is. */
static bool propose_era(struct catalog_paxos *p, struct catalog_draft *d)
{
    uint32_t era = catalog_order_era(catalog_order_newest(p->catalog)) + 1;
    struct catalog_order result = {0};

    if (p->round.found.number != 0) {
        if (catalog_order_decode_change(buf_slice(&p->round.change), &result, d) != 0)
            return false;
        if (catalog_order_era(result.stamp) > catalog_order_era(p->stamp))
            return true;
    } else if (p->stamp == 0) {
        p->conf.draft_first(p->conf.context, d);
    }
    result.stamp = catalog_order_first_of_era(era, rand_next(&p->rand));
    (void)catalog_quorum_choose_voters(p, true, &result);
    return era <= CATALOG_ERA_MAX && propose(p, d, &result);
}

static bool propose_request(struct catalog_paxos *p, struct catalog_draft *d,
                            const struct catalog_order *result)
{
    uint8_t id[sizeof p->request.id];

    /* An earlier proposal can be decided until another change is, so only a change may end its request. */
    bool must_write = p->request.state == REQUEST_PROPOSED;

    p->conf.draft(p->conf.context, d);
    if (catalog_draft_is_empty(d) && d->error == 0 && !must_write) {
        end_request(p, 0);
        return false;
    }
    if (p->request.state != REQUEST_PROPOSED)
        p->request.id = rand_next(&p->rand);
    store_le64(id, p->request.id);
    catalog_draft_put(d, CATALOG_LAST_CHANGE, own_node_id(p), slice_of(id, sizeof id));
    if (propose(p, d, result)) {
        p->request.state = REQUEST_PROPOSED;
        return true;
    }
    if (!must_write)
        end_request(p, d->error ?: -ERR_LIMIT);
    return false;
}

static bool propose_next(struct catalog_paxos *p, struct catalog_draft *d)
{
    struct catalog_order result = *catalog_order_of(p->catalog);

    if (p->round.found.number != 0 && !COORD_BUG(CATALOG_IGNORES_ACCEPTED))
        return true;
    if (catalog_order_newest(p->catalog) > p->stamp ||
        catalog_order_revision(result.stamp++) == UINT32_MAX)
        return false;
    if (p->round.for_request)
        return propose_request(p, d, &result);
    return catalog_quorum_choose_voters(p, false, &result) && propose(p, d, &result);
}

/* It outlasts a round of two syncs on disks like this node's, and doubles while the rounds keep ending each other. */
static uint64_t yield_ms(const struct catalog_paxos *p)
{
    return max_u64(retries_ms(p, YIELD_LEAST), 4 * p->save_ms) << min_u64(p->defeats / 2, 3);
}

static void end_preparing(struct catalog_paxos *p)
{
    struct paxos_round *r = &p->round;

    r->quorum = catalog_quorum_needed(p);
    if (!catalog_quorum_has_answered(p, r->quorum) ||
        (!r->for_request && !catalog_quorum_has_heard_wanted(p) &&
         p->now_ms < r->started_ms + yield_ms(p)))
        return;
    struct catalog_draft d = catalog_draft_begin(p->catalog, rand_next(&p->rand));
    bool proposes = r->quorum == QUORUM_MAJORITY ? propose_next(p, &d) : propose_era(p, &d);

    catalog_draft_free(&d);
    if (proposes) {
        enter_phase(p, PAXOS_ACCEPTING);
        return;
    }
    /* Whatever has stopped this round would stop the next one too. */
    if (!r->for_request)
        p->upkeep_ms = p->now_ms + retries_ms(p, UPKEEP_PAUSE);
    else if (p->request.state != REQUEST_NONE)
        p->paused_until_ms = p->now_ms + retries_ms(p, 1);
    release_round(p);
}

/* Whichever hub has decided a change, the replica shows it. */
static void follow_replica(struct catalog_paxos *p)
{
    uint64_t stamp = catalog_order_of(p->catalog)->stamp;

    if (stamp == p->stamp)
        return;
    p->stamp = stamp;
    p->defeats = 0;
    p->paused_until_ms = 0;
    p->upkeep_ms = CATALOG_NEVER;
    end_round(p);
    for (struct paxos_peer *peer = p->peers; peer < p->peers + p->members.count; peer++) {
        *peer = (struct paxos_peer){.rival = peer->rival};
        if (peer->rival.state == RIVAL_AHEAD && peer->rival.stamp == stamp)
            promise(p, peer);
        else if (peer->rival.state != RIVAL_BEHIND && peer->rival.stamp < stamp)
            peer->rival.state = RIVAL_NONE;
    }
    if (p->request.state != REQUEST_PROPOSED)
        return;
    struct slice last = catalog_register_value(p->catalog, CATALOG_LAST_CHANGE, own_node_id(p));

    if (last.len == sizeof p->request.id && load_le64(last.data) == p->request.id &&
        !COORD_BUG(CATALOG_REPEATS_CHANGE))
        end_request(p, 0);
    else
        p->request.state =
            COORD_BUG(CATALOG_REFUSES_OVERTAKEN) ? REQUEST_WAITING : REQUEST_OVERTAKEN;
}

/* Until when does this hub leave the next change to others? Without this, hubs would keep ending each other's rounds. */
static uint64_t yields_until_ms(const struct catalog_paxos *p, bool for_request)
{
    uint64_t until_ms = p->paused_until_ms;

    for (uint32_t i = 0; i < p->members.count; i++) {
        const struct paxos_rival *rival = &p->peers[i].rival;

        if (i != p->members.self && rival->state != RIVAL_NONE &&
            (p->defeats > 0 || !for_request || rival->since_ms <= p->request.since_ms))
            until_ms = max_u64(until_ms, rival->heard_ms + yield_ms(p));
    }
    return until_ms;
}

/* A proposer may fail after a quorum has accepted its change, so the acceptors finish it. */
static void plan_upkeep(struct catalog_paxos *p)
{
    bool changes = catalog_quorum_needs_change(p);
    uint64_t delay =
        (uint64_t)catalog_quorum_rank(p) * UPKEEP_BY_RANK + (changes ? 0 : UPKEEP_PAUSE);

    if (changes || current_vote(p)->accepted.number != 0) {
        if (p->upkeep_ms == CATALOG_NEVER)
            p->upkeep_ms = p->now_ms + retries_ms(p, delay);
        return;
    }
    p->upkeep_ms = CATALOG_NEVER;
    if (p->round.phase == PAXOS_PREPARING && !p->round.for_request)
        release_round(p);
}

/* Returns when to try again. */
static uint64_t try_start_round(struct catalog_paxos *p)
{
    bool for_request = p->request.state != REQUEST_NONE && p->now_ms < p->upkeep_ms;
    uint64_t due_ms = max_u64(for_request ? 0 : p->upkeep_ms, yields_until_ms(p, for_request));

    if (p->now_ms >= due_ms)
        start_round(p, for_request);
    return due_ms;
}

uint64_t catalog_paxos_turn(struct catalog_paxos *p, uint64_t now_ms)
{
    struct paxos_round *r = &p->round;
    uint64_t due_ms = CATALOG_NEVER;

    p->now_ms = now_ms;
    follow_replica(p);
    if (p->members.count == 0)
        return CATALOG_NEVER;
    if (p->voted_ms != 0 && p->saved_serial == current_vote(p)->serial) {
        p->save_ms = now_ms - p->voted_ms;
        p->voted_ms = 0;
    }
    send_votes(p);
    if (r->phase == PAXOS_PREPARING)
        end_preparing(p);
    /* Without memory to apply it, the next turn tries again. */
    if (r->phase == PAXOS_ACCEPTING && catalog_quorum_has_answered(p, r->quorum) &&
        catalog_order_apply(p->catalog, buf_slice(&r->change)) == 0)
        follow_replica(p);
    /* The voters that it waits for may have been removed, or a forced recovery may do without them. */
    if (r->phase == PAXOS_ACCEPTING && r->quorum != catalog_quorum_needed(p))
        end_round(p);
    plan_upkeep(p);
    if (r->phase == PAXOS_IDLE)
        due_ms = try_start_round(p);
    send_round(p);
    return r->phase == PAXOS_IDLE ? due_ms : min_u64(r->resend_ms, now_ms + retries_ms(p, 1));
}

/* The host's calls. */

void catalog_paxos_set_members(struct catalog_paxos *p, const struct catalog_members *members)
{
    ASSERT(members->count == 0 || members->self < members->count);
    for (uint32_t i = 0; i < p->members.count; i++) {
        if (i < members->count && node_id_equal(&members->at[i].node, &p->members.at[i].node))
            continue;
        p->peers[i] = (struct paxos_peer){0};
        end_round(p);
    }
    p->members = *members;
}

void catalog_paxos_request(struct catalog_paxos *p, uint64_t since_ms)
{
    ASSERT(p->request.state == REQUEST_NONE);
    p->request.state = REQUEST_WAITING;
    p->request.since_ms = since_ms;
}

/* A member that is cut off may still hold an overtaken proposal, and a forced recovery there would apply it. */
int catalog_paxos_cancel(struct catalog_paxos *p)
{
    bool was_proposed = p->request.state != REQUEST_WAITING;

    ASSERT(p->request.state != REQUEST_NONE);
    p->request.state = REQUEST_NONE;
    if (p->round.phase == PAXOS_PREPARING && p->round.for_request)
        release_round(p);
    return was_proposed ? -ERR_UNKNOWN : -ERR_UNAVAILABLE;
}

void catalog_paxos_force(struct catalog_paxos *p, uint32_t era, uint64_t now_ms)
{
    p->forced_era = era;
    p->forced_until_ms = now_ms + retries_ms(p, FORCE_LASTS);
    p->upkeep_ms = CATALOG_NEVER;
}

static int take_message(struct catalog_paxos *p, uint32_t member, const struct paxos_header *h,
                        struct slice change)
{
    struct paxos_peer *peer = &p->peers[member];

    p->highest_number = max_u64(p->highest_number, h->ballot.number);
    if (h->kind == PAXOS_PREPARE)
        take_prepare(p, peer, h);
    else if (h->kind == PAXOS_RELEASE && catalog_ballot_compare(h->ballot, peer->rival.ballot) == 0)
        peer->rival.state = RIVAL_NONE;
    else if (h->kind == PAXOS_ACCEPT && h->stamp == p->stamp)
        return take_accept(p, peer, h, change);
    else if (h->kind == PAXOS_VOTE && h->stamp == p->stamp)
        return take_vote(p, peer, h, change);
    return 0;
}

int catalog_paxos_receive(struct catalog_paxos *p, uint32_t member, struct slice message,
                          uint64_t now_ms)
{
    struct paxos_header h;

    if (!paxos_header_unpack(&message, &h) || h.kind < PAXOS_PREPARE || h.kind > PAXOS_RELEASE ||
        h.ballot.number > UINT64_MAX / 2 || (h.ballot.number == 0 && h.kind != PAXOS_VOTE) ||
        (h.voter == 0 && h.kind == PAXOS_VOTE) || message.len > CATALOG_CHANGE_MAX ||
        ((h.kind == PAXOS_ACCEPT || message.len > 0) &&
         catalog_order_decode_change(message, &(struct catalog_order){0}, NULL) != 0))
        return -ERR_FORMAT;
    p->now_ms = now_ms;
    follow_replica(p);
    if (member >= p->members.count || member == p->members.self || !p->members.at[member].exists)
        return 0;
    return take_message(p, member, &h, message);
}

/* Bootstraps the Raft groups. The rules are in group_bootstrap.h. */
#include "core/member/group_bootstrap.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "core/member/member_impl.h"
#include "core/member/member_split.h"
#include "core/planted.h"

#include <string.h>

#define VOTERS_BYTES   (LIMIT_DATABASES * (1 + 2 * LIMIT_REPLICAS))
#define COMPARE_PROBES 10 /* probe intervals between two messages of a node that has its record */
#define JOB_RETRY_US   1000000u

static uint64_t random_id(struct group_bootstrap *f)
{
    return rand_next(&f->rand) | 1;
}

uint64_t group_bootstrap_voter(uint64_t id, const struct node_id *node, uint32_t db)
{
    return hash64_seed(node->b, NODE_ID_BYTES, id + db) | 1;
}

void group_bootstrap_init(struct group_bootstrap *f, struct membership *members,
                          const struct group_bootstrap_host *host, uint8_t databases,
                          const struct founding_saved *saved, uint64_t seed)
{
    ASSERT(databases >= 1 && databases <= LIMIT_DATABASES);
    ASSERT(saved->stage == BOOTSTRAP_NONE || saved->stage >= BOOTSTRAP_ACCEPTED);
    *f = (struct group_bootstrap){
        .members = members, .host = *host, .databases = databases, .saved = *saved};
    rand_seed(&f->rand, seed);
    f->nonce = random_id(f);
}

/* ---- the members ---- */

static const struct member_row *row_of(const struct group_bootstrap *f, uint16_t member)
{
    return member_find(f->members, &f->members->ring.id[member]);
}

static bool takes_part(const struct group_bootstrap *f, uint16_t member)
{
    const struct member_ring *r = &f->members->ring;

    return member < r->count && !r->left[member] && r->going[member] != MEMBER_GONE;
}

/* The ring also lists its former members. */
static uint16_t index_of(const struct group_bootstrap *f, const struct node_id *id)
{
    return node_id_find(f->members->ring.id, f->members->ring.count, id);
}

/* RING_NO_OWNER unless this node takes part. */
static uint16_t own_index(const struct group_bootstrap *f)
{
    uint16_t member = index_of(f, &f->members->row[0].m.id);

    return takes_part(f, member) ? member : RING_NO_OWNER;
}

/* Can another member, present or former, answer now? */
static bool can_answer(const struct group_bootstrap *f, uint16_t member)
{
    const struct member_row *row = member < f->members->ring.count ? row_of(f, member) : NULL;

    return row != NULL && row != &f->members->row[0] && row->m.state < MEMBER_FAULTY &&
           (takes_part(f, member) || !COORD_BUG(FOUNDING_FORMER_IGNORED));
}

static bool owes_answer(const struct group_bootstrap *f, uint16_t member)
{
    return can_answer(f, member) && !f->peer[member].answered;
}

static bool all_answered(const struct group_bootstrap *f)
{
    for (uint16_t i = 0; i < f->members->ring.count; i++)
        if (owes_answer(f, i))
            return false;
    return true;
}

static uint16_t coordinator(const struct group_bootstrap *f)
{
    for (uint16_t i = 0; i < f->members->ring.count; i++)
        if (takes_part(f, i))
            return i;
    return RING_NO_OWNER;
}

static bool coordinates(const struct group_bootstrap *f)
{
    return own_index(f) != RING_NO_OWNER && own_index(f) == coordinator(f);
}

static bool is_current(const struct group_bootstrap *f, const struct member_version *v)
{
    return member_ring_compare(f->members, v->epoch, v->proposer.b) == 0;
}

static struct member_version current_version(const struct group_bootstrap *f)
{
    return (struct member_version){f->members->ring.epoch, f->members->ring.proposer};
}

static void follow_ring(struct group_bootstrap *f)
{
    if (is_current(f, &f->ring))
        return;
    f->ring = current_version(f);
    memset(f->peer, 0, sizeof f->peer);
    f->attempt_stage = BOOTSTRAP_NONE;
    f->attempt = (struct founding_record){0};
    f->has_voters = false;
    f->rival = (struct node_id){{0}};
    f->learned = (struct founding_saved){0};
    f->send_at_us = 0;
}

/* ---- this node's state ---- */

static uint8_t own_stage(const struct group_bootstrap *f)
{
    return f->saved.stage != BOOTSTRAP_NONE ? f->saved.stage : f->attempt_stage;
}

static const struct founding_record *own_record(const struct group_bootstrap *f)
{
    return f->saved.stage != BOOTSTRAP_NONE ? &f->saved.record : &f->attempt;
}

bool group_bootstrap_is_foreign(const struct group_bootstrap *f)
{
    const struct member_ring *r = &f->members->ring;
    const struct member_version *alone = &f->saved.alone;
    struct member_version versions[MEMBER_HISTORY + 1];

    if (alone->epoch == 0 || r->epoch == 0 || COORD_BUG(FOUNDING_KEEPS_OWN) ||
        (member_ring_is_standalone(r) && own_index(f) != RING_NO_OWNER))
        return false;
    unsigned count = member_versions(r, versions);

    return member_find_version(versions, count, alone->epoch, alone->proposer.b) == count;
}

uint64_t group_bootstrap_id(const struct group_bootstrap *f)
{
    bool usable = f->saved.stage == BOOTSTRAP_PUBLISHED && !group_bootstrap_is_foreign(f);

    return usable ? f->saved.record.id : 0;
}

/* Should a node with state b move to state a? Two records are accepted only if two sides of a network
 * partition force-remove each other's members. Then the later one wins, unless the other is published. */
static bool supersedes(const struct founding_saved *a, const struct founding_saved *b)
{
    if (a->stage != b->stage || a->stage != BOOTSTRAP_ACCEPTED)
        return a->stage > b->stage;
    return a->record.epoch != b->record.epoch ? a->record.epoch > b->record.epoch
                                              : a->record.id > b->record.id;
}

/* A write that has failed may be on disk nevertheless, so it is repeated before anything else. */
static bool is_saving(const struct group_bootstrap *f)
{
    return f->job.kind == BOOTSTRAP_SAVE && (f->busy || f->job_error != 0);
}

/* May this node still take part in an attempt? */
static bool is_undecided(const struct group_bootstrap *f)
{
    return f->saved.stage == BOOTSTRAP_NONE && f->learned.stage == BOOTSTRAP_NONE && !is_saving(f);
}

static void promise(struct group_bootstrap *f, const struct founding_record *attempt)
{
    f->attempt = *attempt;
    f->attempt_stage = BOOTSTRAP_PROMISED;
    f->has_voters = false;
    f->nonce = random_id(f);
}

/* ---- what the ring says ---- */

/* Every owner was a member when a record was published, or has joined members that had it. */
static bool removes_all_witnesses(const struct group_bootstrap *f)
{
    const struct member_ring *r = &f->members->ring;

    for (uint32_t p = 0; p < 1u << r->q_bits; p++)
        if (takes_part(f, r->owner[p]))
            return false;
    return true;
}

static void mark_ring(struct group_bootstrap *f)
{
    struct membership *m = f->members;
    struct member_founding mark = m->ring.founding;

    if (m->ring.epoch == 0 || group_bootstrap_is_foreign(f))
        return;
    const struct founding_saved *best =
        f->saved.stage == BOOTSTRAP_PUBLISHED ? &f->saved : &f->learned;

    if (best->stage == BOOTSTRAP_PUBLISHED && !COORD_BUG(FOUNDING_RING_UNMARKED))
        mark = (struct member_founding){best->record.id, best->record.databases};
    else if (mark.id == 0 && removes_all_witnesses(f) && !COORD_BUG(FOUNDING_NO_WITNESS))
        mark.id = MEMBER_FOUNDING_UNKNOWN;
    if (mark.id == m->ring.founding.id)
        return;
    m->ring.founding = mark;
    m->host.changed(m->host.arg, MEMBER_CHANGED_RING);
}

static bool may_bootstrap(const struct group_bootstrap *f)
{
    const struct member_ring *r = &f->members->ring;

    return is_undecided(f) && r->founding.id == 0 && !r->datacenter.added;
}

bool group_bootstrap_is_lost(const struct group_bootstrap *f)
{
    return f->members->ring.founding.id == MEMBER_FOUNDING_UNKNOWN && is_current(f, &f->ring) &&
           is_undecided(f) && all_answered(f);
}

void group_bootstrap_force(struct group_bootstrap *f, uint64_t id)
{
    ASSERT(group_bootstrap_is_lost(f) && id % 2 == 1);
    f->learned = (struct founding_saved){
        .stage = BOOTSTRAP_PUBLISHED,
        .record = {.id = id, .epoch = f->ring.epoch, .databases = f->databases}};
    mark_ring(f);
}

/* ---- whom it waits for ---- */

static bool has_reached(const struct group_bootstrap *f, uint16_t member, uint8_t stage)
{
    const struct group_bootstrap_peer *p = &f->peer[member];

    if (member == own_index(f))
        return own_stage(f) >= stage;
    return p->id == own_record(f)->id && p->stage >= stage;
}

static enum group_bootstrap_wait obstacle(const struct group_bootstrap *f, uint16_t member)
{
    const struct member_row *row = row_of(f, member);
    const struct group_bootstrap_peer *p = &f->peer[member];

    if (row == NULL || row->m.state >= MEMBER_FAULTY)
        return BOOTSTRAP_WAITS_DOWN;
    if (p->nonce != 0 && p->databases != f->databases)
        return BOOTSTRAP_WAITS_DATABASES;
    return BOOTSTRAP_WAITS_NOT;
}

static bool all_ready(const struct group_bootstrap *f)
{
    for (uint16_t i = 0; i < f->members->ring.count; i++)
        if (takes_part(f, i) && obstacle(f, i) != BOOTSTRAP_WAITS_NOT)
            return false;
    return true;
}

static bool all_reached(const struct group_bootstrap *f, uint8_t stage)
{
    for (uint16_t i = 0; i < f->members->ring.count; i++)
        if (takes_part(f, i) && !has_reached(f, i, stage))
            return false;
    return true;
}

enum group_bootstrap_wait group_bootstrap_waits_for(const struct group_bootstrap *f,
                                                    uint16_t member)
{
    if (group_bootstrap_id(f) != 0)
        return BOOTSTRAP_WAITS_NOT;
    if (!takes_part(f, member) || (is_undecided(f) && !may_bootstrap(f))) {
        bool asks = is_undecided(f) && (coordinates(f) || !may_bootstrap(f));

        return asks && owes_answer(f, member) ? BOOTSTRAP_WAITS_ANSWER : BOOTSTRAP_WAITS_NOT;
    }
    if (obstacle(f, member) != BOOTSTRAP_WAITS_NOT || !all_ready(f))
        return obstacle(f, member);
    uint8_t stage = f->saved.stage != BOOTSTRAP_NONE ? BOOTSTRAP_ACCEPTED
                    : f->has_voters                  ? BOOTSTRAP_CREATED
                                                     : BOOTSTRAP_PROMISED;
    bool waits = coordinates(f) ? !has_reached(f, member, stage) : member == coordinator(f);

    return waits ? BOOTSTRAP_WAITS_ANSWER : BOOTSTRAP_WAITS_NOT;
}

/* ---- sending ---- */

static size_t encode_voters(const struct group_bootstrap_voters *v, uint8_t out[VOTERS_BYTES])
{
    size_t len = 0;

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        out[len++] = v->count[db];
        for (uint32_t i = 0; i < v->count[db]; i++) {
            out[len++] = (uint8_t)v->member[db][i];
            out[len++] = (uint8_t)(v->member[db][i] >> 8);
        }
    }
    return len;
}

static void send_state(struct group_bootstrap *f, const struct member_row *to, uint64_t echo,
                       bool answer)
{
    const struct member_host *host = &f->members->host;
    const struct founding_record *record = own_record(f);
    bool orders = coordinates(f) && f->has_voters && is_undecided(f);
    uint8_t voters[VOTERS_BYTES];
    const struct gossip m = {
        .kind = GOSSIP_FOUNDING,
        .u.FOUNDING = {.answer = answer,
                       .nonce = f->nonce,
                       .echo = echo,
                       .epoch = f->ring.epoch,
                       .proposer = slice_of(f->ring.proposer.b, NODE_ID_BYTES),
                       .stage = own_stage(f),
                       .databases = f->databases,
                       .id = record->id,
                       .id_epoch = record->epoch,
                       .voters = slice_of(voters, orders ? encode_voters(&f->voters, voters) : 0)}};

    host->send(host->arg, to->m.address, to->m.gossip_port, &m, 1, 1);
}

static bool send_request(struct group_bootstrap *f, uint16_t member)
{
    if (!can_answer(f, member))
        return false;
    send_state(f, row_of(f, member), f->peer[member].nonce, false);
    return true;
}

/* The coordinator asks all members until it knows that they have the id. The others ask the coordinator,
 * and one more member in case the coordinator is down or lacks the record. */
static void send_round(struct group_bootstrap *f, uint64_t now_us)
{
    const struct member_conf *conf = &f->members->conf;
    uint16_t count = f->members->ring.count;
    bool published = f->saved.stage == BOOTSTRAP_PUBLISHED;

    if (coordinates(f)) {
        for (uint16_t i = 0; i < count; i++)
            if (!has_reached(f, i, BOOTSTRAP_PUBLISHED))
                send_request(f, i);
    } else if (!published) {
        send_request(f, coordinator(f));
    }
    for (uint16_t tries = 0; tries < count && (published || !coordinates(f)); tries++) {
        f->next_peer = (uint16_t)((f->next_peer + 1) % count);
        if ((published || f->next_peer != coordinator(f)) && send_request(f, f->next_peer))
            break;
    }
    if (published || f->learned.stage == BOOTSTRAP_PUBLISHED)
        f->send_at_us = now_us + COMPARE_PROBES * conf->probe_interval_us;
    else
        f->send_at_us = now_us + (all_ready(f) ? conf->probe_timeout_us : conf->probe_interval_us);
}

/* ---- receiving ---- */

static bool decode_voters(const struct group_bootstrap *f, struct slice in,
                          struct group_bootstrap_voters *out)
{
    size_t at = 0;

    memset(out, 0, sizeof *out);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++) {
        if (at == in.len || in.data[at] > LIMIT_REPLICAS || 2u * in.data[at] >= in.len - at)
            return false;
        out->count[db] = in.data[at++];
        for (uint32_t i = 0; i < out->count[db]; i++, at += 2) {
            uint16_t member = (uint16_t)(in.data[at] | in.data[at + 1] << 8);

            for (uint32_t k = 0; k < i; k++)
                if (out->member[db][k] == member)
                    return false;
            if (!takes_part(f, member))
                return false;
            out->member[db][i] = member;
        }
    }
    return at == in.len;
}

static void learn(struct group_bootstrap *f, const struct founding_saved *theirs)
{
    if (f->saved.stage == BOOTSTRAP_PUBLISHED)
        return;
    if (theirs->record.databases != f->databases)
        f->host.refuse(f->host.arg, BOOTSTRAP_OTHER_DATABASES, &theirs->record);
    else if (supersedes(theirs, &f->learned))
        f->learned = *theirs;
}

/* A record from outside the members that take part. It must not compete with another that they may be publishing. */
static void learn_published(struct group_bootstrap *f, const struct founding_record *record)
{
    const struct founding_saved theirs = {.stage = BOOTSTRAP_PUBLISHED, .record = *record};

    if (f->saved.stage == BOOTSTRAP_NONE ? !is_saving(f) : f->saved.record.id == record->id)
        learn(f, &theirs);
}

static void learn_from_ring(struct group_bootstrap *f)
{
    const struct member_founding *mark = &f->members->ring.founding;

    if (member_founding_is_known(mark) && f->saved.stage != BOOTSTRAP_PUBLISHED &&
        f->learned.stage != BOOTSTRAP_PUBLISHED && all_answered(f))
        learn_published(f, &(struct founding_record){.id = mark->id,
                                                     .epoch = f->ring.epoch,
                                                     .databases = mark->databases});
}

/* The coordinator of this node's ring asks for a promise, or orders the creation of the replicas. */
static int join_attempt(struct group_bootstrap *f, const struct founding_record *attempt,
                        struct slice voters)
{
    if (COORD_BUG(FOUNDING_SECOND_RECORD) && f->saved.stage == BOOTSTRAP_ACCEPTED && !f->busy &&
        attempt->id != f->saved.record.id)
        f->saved = f->learned = (struct founding_saved){0};
    if (!may_bootstrap(f) || attempt->databases != f->databases)
        return 0;
    if (attempt->id != f->attempt.id)
        promise(f, attempt);
    if (voters.len == 0 || f->has_voters)
        return 0;
    f->has_voters = decode_voters(f, voters, &f->voters);
    return f->has_voters ? 0 : -ERR_FORMAT;
}

static bool is_silent(const struct group_bootstrap *f)
{
    return f->members->ring.epoch == 0 || f->members->split.checking ||
           group_bootstrap_is_foreign(f);
}

/* Take note of what a member says. */
static int take_state(struct group_bootstrap *f, uint16_t member, const struct gossip_FOUNDING *g)
{
    const struct founding_saved theirs = {
        .stage = g->stage,
        .record = {.id = g->id, .epoch = g->id_epoch, .databases = g->databases}};
    struct group_bootstrap_peer *p = &f->peer[member];
    bool same_ring = member_ring_compare(f->members, g->epoch, g->proposer.data) == 0;

    p->nonce = g->nonce;
    p->databases = g->databases;
    if (g->echo != f->nonce && !COORD_BUG(FOUNDING_STALE_ECHO))
        return 0;
    if (g->stage < BOOTSTRAP_ACCEPTED && !same_ring)
        return 0;
    if (g->id != p->id || g->stage > p->stage)
        p->stage = g->stage;
    p->id = g->id;
    p->answered = true;
    if (!takes_part(f, member)) {
        if (g->stage == BOOTSTRAP_PUBLISHED && !COORD_BUG(FOUNDING_FORMER_IGNORED))
            learn_published(f, &theirs.record);
        return 0;
    }
    if (g->stage == BOOTSTRAP_PUBLISHED && f->saved.stage == BOOTSTRAP_PUBLISHED &&
        g->id != f->saved.record.id)
        f->rival = f->members->ring.id[member];
    if (g->stage >= BOOTSTRAP_ACCEPTED)
        learn(f, &theirs);
    else if (g->stage != BOOTSTRAP_NONE && member == coordinator(f) &&
             own_index(f) != RING_NO_OWNER)
        return join_attempt(f, &theirs.record, g->voters);
    return 0;
}

int group_bootstrap_receive(struct group_bootstrap *f, const struct node_id *sender,
                            const struct gossip_FOUNDING *g)
{
    const struct member_row *row = member_find(f->members, sender);

    if (g->nonce == 0 || g->proposer.len != NODE_ID_BYTES || g->stage > BOOTSTRAP_PUBLISHED ||
        (g->stage == BOOTSTRAP_NONE) != (g->id == 0) || g->databases < 1 ||
        g->databases > LIMIT_DATABASES)
        return -ERR_FORMAT;
    if (row == NULL || row == &f->members->row[0] || is_silent(f))
        return 0;
    follow_ring(f);
    uint16_t member = index_of(f, sender);
    uint64_t nonce = f->nonce;
    bool new_nonce = member != RING_NO_OWNER && f->peer[member].nonce != g->nonce;
    int rc = member == RING_NO_OWNER ? 0 : take_state(f, member, g);

    /* An answer is followed up only if its sender has yet to see a nonce or its echo. */
    if (!g->answer || new_nonce || nonce != f->nonce)
        send_state(f, row, g->nonce, g->answer == 0);
    return rc;
}

/* ---- the disk ---- */

static void start_job(struct group_bootstrap *f, enum group_bootstrap_job_kind kind,
                      const struct founding_saved *saved)
{
    ASSERT(!f->busy);
    f->job = (struct group_bootstrap_job){
        .kind = kind, .saved = *saved, .self = f->members->row[0].m.id};
    for (uint32_t db = 0; kind == BOOTSTRAP_CREATE && db < LIMIT_DATABASES; db++) {
        f->job.voter_count[db] = f->voters.count[db];
        for (uint32_t i = 0; i < f->voters.count[db]; i++)
            f->job.voters[db][i] = f->members->ring.id[f->voters.member[db][i]];
    }
    f->busy = true;
    f->host.start_job(f->host.arg, &f->job);
}

void group_bootstrap_job_done(struct group_bootstrap *f, int status, uint64_t now_us)
{
    ASSERT(f->busy);
    f->busy = false;
    if (f->job.kind == BOOTSTRAP_DROP && status == -ERR_EXISTS) {
        if (!COORD_BUG(FOUNDING_DROPS_KEYS)) {
            f->host.refuse(f->host.arg, BOOTSTRAP_OWN_KEYS, &f->saved.record);
            return;
        }
        status = 0;
    }
    f->job_error = status;
    if (status != 0) {
        f->job_at_us = now_us + JOB_RETRY_US;
        return;
    }
    if (f->job.kind != BOOTSTRAP_CREATE)
        f->saved = f->job.saved;
    else if (f->job.saved.record.id == f->attempt.id)
        f->attempt_stage = BOOTSTRAP_CREATED;
    f->send_at_us = 0;
}

/* The state that this node should have on disk now. */
static struct founding_saved next_saved(const struct group_bootstrap *f)
{
    struct founding_saved next = supersedes(&f->learned, &f->saved) ? f->learned : f->saved;
    bool standalone = member_ring_is_standalone(&f->members->ring);

    if (coordinates(f) && next.stage == BOOTSTRAP_NONE && f->attempt_stage == BOOTSTRAP_CREATED &&
        (all_reached(f, BOOTSTRAP_CREATED) || COORD_BUG(FOUNDING_NO_REPLICAS))) {
        next.record = f->attempt;
        next.stage = standalone ? BOOTSTRAP_PUBLISHED : BOOTSTRAP_ACCEPTED;
        next.alone = current_version(f);
    } else if (coordinates(f) && f->saved.stage == BOOTSTRAP_ACCEPTED &&
               next.record.id == f->saved.record.id &&
               (all_reached(f, BOOTSTRAP_ACCEPTED) || COORD_BUG(FOUNDING_PUBLISHED_EARLY))) {
        next.stage = BOOTSTRAP_PUBLISHED;
    }
    if (next.alone.epoch != 0)
        next.alone = standalone ? current_version(f) : (struct member_version){0};
    return next;
}

static bool same_saved(const struct founding_saved *a, const struct founding_saved *b)
{
    return a->stage == b->stage && a->record.id == b->record.id &&
           a->alone.epoch == b->alone.epoch &&
           node_id_equal(&a->alone.proposer, &b->alone.proposer);
}

static void start_due_job(struct group_bootstrap *f)
{
    if (is_saving(f)) {
        const struct founding_saved again = f->job.saved;

        start_job(f, BOOTSTRAP_SAVE, &again);
        return;
    }
    if (group_bootstrap_is_foreign(f)) {
        start_job(f, BOOTSTRAP_DROP, &(struct founding_saved){0});
        return;
    }
    if (is_silent(f) || index_of(f, &f->members->row[0].m.id) == RING_NO_OWNER)
        return;
    const struct founding_saved next = next_saved(f);

    /* A former member needs the id to hand its replicas over. */
    if (own_index(f) == RING_NO_OWNER && next.stage != BOOTSTRAP_PUBLISHED)
        return;
    if (!same_saved(&next, &f->saved))
        start_job(f, BOOTSTRAP_SAVE, &next);
    else if (is_undecided(f) && f->has_voters && f->attempt_stage == BOOTSTRAP_PROMISED)
        start_job(f, BOOTSTRAP_CREATE, &(struct founding_saved){.record = f->attempt});
}

/* ---- the coordinator ---- */

static bool all_former_answered(const struct group_bootstrap *f)
{
    for (uint16_t i = 0; i < f->members->ring.count; i++)
        if (!takes_part(f, i) && owes_answer(f, i))
            return false;
    return true;
}

static void coordinate(struct group_bootstrap *f)
{
    if (f->attempt_stage == BOOTSTRAP_NONE && all_ready(f) && all_former_answered(f)) {
        promise(f, &(struct founding_record){
                       .id = random_id(f), .epoch = f->ring.epoch, .databases = f->databases});
        f->send_at_us = 0;
    }
    if (f->attempt_stage == BOOTSTRAP_PROMISED && !f->has_voters &&
        (all_reached(f, BOOTSTRAP_PROMISED) || COORD_BUG(FOUNDING_NO_PROMISES))) {
        memset(&f->voters, 0, sizeof f->voters);
        f->host.place(f->host.arg, &f->voters);
        f->has_voters = true;
        f->send_at_us = 0;
    }
}

uint64_t group_bootstrap_step(struct group_bootstrap *f, uint64_t now_us)
{
    uint64_t next_us = now_us + f->members->conf.probe_interval_us;

    follow_ring(f);
    mark_ring(f);
    if (!is_silent(f))
        learn_from_ring(f);
    if (!is_silent(f) && coordinates(f) && may_bootstrap(f))
        coordinate(f);
    if (!f->busy && now_us >= f->job_at_us)
        start_due_job(f);
    if (is_silent(f))
        return next_us;
    if (now_us >= f->send_at_us)
        send_round(f, now_us);
    return f->send_at_us < next_us ? f->send_at_us : next_us;
}

/* Split-brain detection. The rules are in member_split.h. */
#include "core/member/member_split.h"

#include "base/check.h"
#include "base/varint.h"
#include "core/member/member_datacenter.h"
#include "core/member/member_impl.h"
#include "core/planted.h"

#include <string.h>

#define CHECK_PROBE_TIMEOUTS  5 /* length of the start check */
#define AWAIT_PROBE_INTERVALS 2 /* the same without a ring */

static bool is_at(const struct member *who, const struct member_endpoint *place)
{
    return who->gossip_port == place->port && strcmp(who->address, place->address) == 0;
}

static bool is_seed(const struct membership *m, const struct member *who)
{
    for (uint32_t i = 0; i < m->conf.seed_count; i++)
        if (is_at(who, &m->conf.seeds[i]))
            return true;
    return false;
}

/* A total order, so that exactly one of two nodes is the later one. */
static bool started_later(const struct member *a, const struct member *b)
{
    int order = strcmp(a->address, b->address);

    if (a->incarnation != b->incarnation)
        return a->incarnation > b->incarnation;
    return order != 0 ? order > 0 : a->gossip_port > b->gossip_port;
}

/* ---- conflicts ---- */

static const struct member_conflict *record(struct membership *m, const struct member *other,
                                            uint16_t ring_size, uint64_t now_us)
{
    struct member_conflict *slot = &m->split.conflict[0];

    for (unsigned i = 0; i < MEMBER_CONFLICTS; i++) {
        struct member_conflict *c = &m->split.conflict[i];

        if (member_same_place(&c->node, other)) {
            slot = c;
            break;
        }
        if (c->seen_us < slot->seen_us)
            slot = c;
    }
    *slot = (struct member_conflict){.node = *other, .ring_size = ring_size, .seen_us = now_us};
    return slot;
}

const struct member_conflict *member_split_conflict(const struct membership *m, unsigned index,
                                                    uint64_t now_us)
{
    ASSERT(index < MEMBER_CONFLICTS);
    const struct member_conflict *c = &m->split.conflict[index];
    const struct member_row *row = member_find_place(m, c->node.address, c->node.gossip_port);

    if (c->seen_us == 0)
        return NULL;
    if (row != NULL && c->ring_size != 0 && node_id_equal(&row->m.id, &c->node.id))
        return row->m.state < MEMBER_FAULTY && !member_ring_known(m, row) ? c : NULL;
    if (row != NULL && row->m.incarnation > c->node.incarnation)
        return NULL; /* a new node has taken the address */
    return now_us < c->seen_us + 2 * m->conf.suspicion_us ? c : NULL;
}

static void stop(struct membership *m, const struct member_conflict *cause)
{
    const struct gossip news = member_news_of(m, &m->row[0]);

    /* The members can then tell an operator who tries to join this clone why that fails. */
    for (uint16_t i = 1; i < m->count && cause != NULL && cause->ring_size == 0; i++)
        if (member_in_ring(m, &m->row[i].m.id))
            m->host.send(m->host.arg, m->row[i].m.address, m->row[i].m.gossip_port, &news, 1, 1);
    m->split.stop = true;
    m->split.cause = cause;
    m->host.refused(m->host.arg, "split brain");
}

/* Of two standalone nodes, is this the one that stops? The other one is among its seeds. */
static bool yields_to(const struct membership *m, const struct member *other)
{
    const struct member *self = &m->row[0].m;

    return m->split.stopped_before || !is_seed(m, self) || started_later(self, other);
}

/* ---- clones ---- */

int member_split_take_clone(struct membership *m, const struct member_endpoint *from,
                            const struct gossip *g, uint64_t now_us)
{
    const struct member *self = &m->row[0].m, *clone = &m->split.sender;

    if (g->kind == GOSSIP_PROBE && from->port != 0 && !m->split.stopped_before) {
        const struct gossip reply[2] = {
            member_news_of(m, &m->row[0]),
            {.kind = GOSSIP_ACK, .u.ACK = {.sequence = g->u.PROBE.sequence}}};

        m->host.send(m->host.arg, from->address, from->port, reply, 2, 2);
    }
    if (g->kind == GOSSIP_NEWS) {
        int rc = member_take_news(m, &self->id, from, &g->u.NEWS, now_us);

        if (rc != 0)
            return rc;
    }
    if ((g->kind != GOSSIP_NEWS && g->kind != GOSSIP_ACK) ||
        !node_id_equal(&clone->id, &self->id) || member_same_place(clone, self) ||
        COORD_BUG(CLONES_IGNORED))
        return 0;
    const struct member_conflict *c = record(m, clone, 0, now_us);

    /* Only an answer counts: a clone that was stopped before sends probes but does not answer. */
    if (g->kind != GOSSIP_ACK || !member_in_ring(m, &self->id))
        return 0;
    if (member_ring_is_standalone(&m->ring)
            ? is_seed(m, clone) && yields_to(m, clone)
            : m->split.checking && is_at(clone, &m->split.saved_place))
        stop(m, c);
    return 0;
}

/* ---- unrelated rings ---- */

bool member_ring_lists(const struct gossip_RING *g, const struct node_id *id)
{
    for (size_t at = 0; at < g->members.len; at += NODE_ID_BYTES)
        if (memcmp(g->members.data + at, id->b, NODE_ID_BYTES) == 0)
            return true;
    return false;
}

static bool shares_version(const struct member_ring *r, const struct gossip_RING *g)
{
    struct member_version own[MEMBER_HISTORY + 1];
    unsigned count = member_versions(r, own);

    for (size_t at = 0; at < g->history.len; at += MEMBER_VERSION_BYTES)
        if (member_find_version(own, count, load_le64(g->history.data + at),
                                g->history.data + at + 8) < count)
            return true;
    return member_find_version(own, count, g->epoch, g->proposer.data) < count;
}

static bool shares_member(const struct member_ring *r, const struct gossip_RING *g)
{
    for (uint16_t i = 0; i < r->count; i++)
        if (member_ring_lists(g, &r->id[i]))
            return true;
    return false;
}

/* Is one of this node's seeds a member of that ring, or does it report that version? */
static bool seeds_lead_to(const struct membership *m, const struct gossip_RING *g)
{
    if (COORD_BUG(STOPS_FOR_ANY_RING))
        return true;
    for (uint32_t i = 0; i < m->conf.seed_count; i++) {
        const struct member_endpoint *seed = &m->conf.seeds[i];
        const struct member_row *row = member_find_place(m, seed->address, seed->port);

        /* A sender with the name of a member has no row. */
        if (is_at(&m->split.sender, seed) && member_ring_lists(g, &m->split.sender.id))
            return true;
        if (row != NULL && row != &m->row[0] && row->m.state < MEMBER_FAULTY &&
            (member_ring_lists(g, &row->m.id) ||
             (row->ring_epoch == g->epoch &&
              memcmp(row->ring_proposer.b, g->proposer.data, NODE_ID_BYTES) == 0)))
            return true;
    }
    return false;
}

static bool has_live_member(const struct membership *m)
{
    for (uint16_t i = 0; i < m->ring.count; i++) {
        const struct member_row *row = member_find(m, &m->ring.id[i]);

        if (row != NULL && row->m.state < MEMBER_FAULTY)
            return true;
    }
    return false;
}

/* A member of an unrelated ring has sent that ring to this member. */
static void take_conflict(struct membership *m, const struct gossip_RING *g, uint64_t now_us)
{
    const struct member *other = &m->split.sender;
    uint16_t size = (uint16_t)g->states.len;
    const struct member_conflict *c = record(m, other, size, now_us);

    if (!member_in_ring(m, &m->row[0].m.id) || !seeds_lead_to(m, g) || COORD_BUG(SPLIT_TOLERATED))
        return;
    if (member_ring_is_standalone(&m->ring) ? size > 1 || yields_to(m, other)
                                            : size > 1 && m->split.checking)
        stop(m, c);
}

enum member_ring_verdict member_split_judge_ring(struct membership *m, const struct node_id *sender,
                                                 const struct gossip_RING *g, uint64_t now_us)
{
    const struct member_ring *r = &m->ring;
    bool from_member = member_ring_lists(g, sender),
         names_self = member_ring_lists(g, &m->row[0].m.id);

    /* A copy of a standalone ring can outlive its only member, and would then block the seed nodes. */
    if (r->epoch == 0)
        return g->states.len > 1 || from_member || names_self || node_id_is_zero(sender)
                   ? MEMBER_RING_ADOPT
                   : MEMBER_RING_IGNORE;
    if (shares_version(r, g))
        return MEMBER_RING_COMPARE;
    /* A member that lost its ring and started alone returns to the cluster. */
    if (names_self && g->states.len > 1 &&
        (member_ring_is_standalone(r) ||
         !node_id_is_among(m->ring.id, m->ring.count, &m->row[0].m.id)))
        return MEMBER_RING_ADOPT;
    if (shares_member(r, g))
        return MEMBER_RING_COMPARE;
    /* A node that waits to be joined owns nothing: it follows its seeds. */
    if (!node_id_is_among(m->ring.id, m->ring.count, &m->row[0].m.id) && from_member &&
        (!has_live_member(m) || (g->states.len > r->count && seeds_lead_to(m, g))))
        return MEMBER_RING_ADOPT;
    m->counts[MEMBER_COUNT_foreign]++;
    if (from_member && node_id_equal(sender, &m->split.sender.id))
        take_conflict(m, g, now_us);
    return MEMBER_RING_IGNORE;
}

/* ---- the start check ---- */

void member_split_begin_check(struct membership *m, bool stopped_before, uint64_t now_us)
{
    if (!member_in_ring(m, &m->row[0].m.id))
        return;
    m->split.checking = true;
    m->split.stopped_before = stopped_before && !COORD_BUG(STOP_FORGOTTEN);
    m->split.check_began_us = now_us;
}

bool member_split_has_other_seed(const struct membership *m)
{
    for (uint32_t i = 0; i < m->conf.seed_count; i++)
        if (!is_at(&m->row[0].m, &m->conf.seeds[i]))
            return true;
    return false;
}

void member_split_await_members(struct membership *m, uint64_t now_us)
{
    if (m->ring.epoch != 0 || member_split_has_other_seed(m))
        return;
    m->split.checking = true;
    m->split.check_began_us = now_us;
}

/* A member that has been heard needs a moment to send its ring. */
static void continue_waiting(struct membership *m, uint64_t now_us)
{
    uint64_t timeout_us = AWAIT_PROBE_INTERVALS * m->conf.probe_interval_us;

    if (m->count > 1)
        timeout_us += CHECK_PROBE_TIMEOUTS * m->conf.probe_timeout_us;
    m->split.checking = m->ring.epoch == 0 && now_us < m->split.check_began_us + timeout_us;
}

static bool is_verified(const struct membership *m, const struct member_endpoint *seed)
{
    const struct member_row *row = member_find_place(m, seed->address, seed->port);

    return row != NULL && (member_in_ring(m, &row->m.id) || member_is_remote(m, row) ||
                           (row->ring_heard && member_ring_known(m, row)));
}

static void probe(struct membership *m, const struct member_endpoint *to)
{
    const struct gossip message = member_probe_message(++m->sequence, NULL);

    if (to->address[0] != 0)
        member_send(m, to, &message, NULL);
}

static void continue_check(struct membership *m, uint64_t now_us)
{
    bool standalone = member_ring_is_standalone(&m->ring);
    bool waiting = m->split.saved_place.port != 0 && !standalone, any_verified = false;

    if (waiting)
        probe(m, &m->split.saved_place);
    for (uint32_t i = 0; i < m->conf.seed_count; i++) {
        if (is_verified(m, &m->conf.seeds[i])) {
            any_verified = true;
        } else {
            probe(m, &m->conf.seeds[i]);
            waiting = true;
        }
    }
    bool needs_answer =
        m->split.stopped_before || (standalone && !any_verified && !is_seed(m, &m->row[0].m));
    uint64_t timeout_us =
        needs_answer ? 2 * m->conf.suspicion_us : CHECK_PROBE_TIMEOUTS * m->conf.probe_timeout_us;

    if (waiting && now_us < m->split.check_began_us + timeout_us)
        return;
    if (waiting && needs_answer)
        stop(m, NULL);
    else
        m->split.checking = m->split.stopped_before = false;
}

/* ---- seed nodes that gave up an empty ring ---- */

/* One of the seed nodes kept its standalone ring, because it has data. The others join that ring. Each
 * waits according to its position among the seeds, so that normally only one of them commits. */
static void join_seeds(struct membership *m, uint64_t now_us)
{
    struct ring_change joins[MEMBER_SEEDS];
    struct member_plan plan;
    uint32_t count = 0, position = MEMBER_SEEDS;
    uint64_t since_us = m->split.joinable_us != 0 ? m->split.joinable_us : now_us;

    m->split.joinable_us = 0;
    for (uint32_t i = 0; i < m->conf.seed_count; i++) {
        const struct member_endpoint *seed = &m->conf.seeds[i];
        const struct member_row *row = member_find_place(m, seed->address, seed->port);

        if (row == &m->row[0])
            position = count;
        else if (row == NULL || row->m.state != MEMBER_ALIVE ||
                 member_ring_compare(m, row->ring_epoch, row->ring_proposer.b) != 0)
            return;
        if (!member_in_ring(m, &row->m.id))
            joins[count++] = (struct ring_change){.kind = RING_JOIN, .node = row->m.id};
    }
    if (position == MEMBER_SEEDS || count + 1 != m->conf.seed_count || count > LIMIT_STAGED)
        return;
    if (now_us < since_us + position * m->conf.probe_interval_us)
        m->split.joinable_us = since_us;
    else
        member_commit_list(m, joins, count, &plan);
}

void member_split_tick(struct membership *m, uint64_t now_us)
{
    if (m->split.checking && !node_id_is_among(m->ring.id, m->ring.count, &m->row[0].m.id))
        continue_waiting(m, now_us);
    else if (m->split.checking)
        continue_check(m, now_us);
    else if (m->conf.was_standalone && m->change != NULL && member_ring_is_standalone(&m->ring) &&
             !node_id_is_among(m->ring.id, m->ring.count, &m->row[0].m.id))
        join_seeds(m, now_us);
}

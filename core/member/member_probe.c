/* Membership: probing, relays, suspicion timers, and the packets that carry news. */
#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/member/member_datacenter.h"
#include "core/member/member_impl.h"
#include "core/planted.h"

#include <string.h>

#define INDIRECT_PROBES 3 /* SWIM's k */
#define PROBE_ROUNDS    2 /* a probe lasts so many timeouts: one direct, one for the indirect way */
#define NEWS_IN_PACKET  24
#define SYNC_EVERY      10 /* intervals between full exchanges with a random member */
#define PROBE_CHOICE    8  /* of so many next in the round the one least heard of is probed */
#define REMOTE_EVERY    2  /* intervals between probes of other data centres */
#define RETURN_TICKS    3  /* intervals for which a remote member counts as just returned */
#define RETURN_POKES    8  /* faulty remote members that are then tried in each interval */

/* ---- packets ---- */

/* Send a first message with the ring's digest, news about `about` (NULL: nobody in particular), this
 * node's own, and what has been passed on least often so far. What is said against the receiver comes
 * before the question whether it is there: so its answer refutes it. */
void member_send(struct membership *m, const struct member_endpoint *to, const struct gossip *first,
                 const struct member_row *about)
{
    struct gossip list[4 + NEWS_IN_PACKET];
    struct member_row *news[NEWS_IN_PACKET];
    unsigned count = 0;

    if (about != NULL && about != &m->row[0] && about->m.state != MEMBER_ALIVE)
        list[count++] = member_news_of(m, about);
    list[count++] = *first;
    list[count++] = member_digest(m);
    list[count++] = member_news_of(m, &m->row[0]);
    unsigned must = count, fresh = member_news_list(m, news, NEWS_IN_PACKET), kept = 0;
    for (unsigned i = 0; i < fresh; i++) {
        if (news[i] == about)
            continue;
        news[kept++] = news[i];
        list[count++] = member_news_of(m, news[i]);
    }
    unsigned sent = m->host.send(m->host.arg, to->address, to->port, list, must, count);
    if (about != NULL && member_is_remote(m, about))
        return; /* during a cut, these packets would use up the transmissions of local updates */
    for (unsigned i = must; i < sent && i < count; i++)
        member_spread_less(m, news[i - must]);
}

void member_send_stream(struct membership *m, const struct member_row *row,
                        const struct gossip *probe)
{
    struct gossip list[4];
    unsigned count = 0;

    if (row->m.state != MEMBER_ALIVE)
        list[count++] = member_news_of(m, row);
    list[count++] = *probe;
    list[count++] = member_news_of(m, &m->row[0]);
    list[count++] = member_digest(m);
    m->counts[MEMBER_COUNT_stream_probes]++;
    m->host.stream(m->host.arg, row->m.address, row->m.gossip_port, list, count);
}

struct member_endpoint member_endpoint_of(const struct member *m)
{
    struct member_endpoint e = {.port = m->gossip_port};

    memcpy(e.address, m->address, sizeof e.address);
    return e;
}

struct gossip member_probe_message(uint64_t sequence, const struct node_id *target)
{
    return (struct gossip){
        .kind = GOSSIP_PROBE,
        .u.PROBE = {.sequence = sequence,
                    .target =
                        target == NULL ? slice_of(NULL, 0) : slice_of(target->b, NODE_ID_BYTES)},
    };
}

/* ---- answering others ---- */

int member_take_probe(struct membership *m, const struct member_endpoint *from,
                      const struct gossip_PROBE *g)
{
    struct gossip ack = {.kind = GOSSIP_ACK, .u.ACK = {.sequence = g->sequence}};

    if (g->target.len != 0 && g->target.len != NODE_ID_BYTES)
        return -ERR_FORMAT;
    if (g->target.len != 0 && memcmp(g->target.data, m->row[0].m.id.b, NODE_ID_BYTES) != 0)
        return 0;          /* meant for whoever was at this address before */
    if (from->port == 0) { /* the answer goes the same way: member_tell() */
        m->stream_asked = true;
        m->stream_sequence = g->sequence;
        return 0;
    }
    /* After a cut each side holds the other for faulty, and one exchange lets both refute that. */
    const struct member_row *asker = member_find_place(m, from->address, from->port);
    bool accused = asker != NULL && asker->m.state != MEMBER_ALIVE && member_is_remote(m, asker);

    member_send(m, from, &ack, accused ? asker : NULL);
    return 0;
}

int member_take_probe_for(struct membership *m, const struct member_endpoint *from,
                          const struct gossip_PROBE_FOR *g, uint64_t now_us)
{
    struct node_id target;

    if (g->target.len != NODE_ID_BYTES)
        return -ERR_FORMAT;
    memcpy(target.b, g->target.data, NODE_ID_BYTES);
    struct member_row *row = member_find(m, &target);
    if (row == NULL || row == &m->row[0])
        return 0;
    uint64_t wait_us =
        member_is_remote(m, row) ? member_remote_timeout_us(m) : m->conf.probe_interval_us;
    struct member_relay *relay = &m->relay[m->relay_next++ % MEMBER_RELAYS];
    *relay = (struct member_relay){.sequence = ++m->sequence,
                                   .asked_sequence = g->sequence,
                                   .until_us = now_us + wait_us,
                                   .nack_us = now_us + m->conf.probe_timeout_us,
                                   .asker = *from};
    struct gossip probe = member_probe_message(relay->sequence, &target);
    struct member_endpoint to = member_endpoint_of(&row->m);
    member_send(m, &to, &probe, row);
    return 0;
}

static bool is_local(const struct membership *m, const struct member_probe *p)
{
    return p == &m->probe[0];
}

/* NULL if no such probe is in flight. */
static struct member_probe *find_probe(struct membership *m, uint64_t sequence)
{
    for (struct member_probe *p = m->probe; p < m->probe + 2; p++)
        if (p->stage != MEMBER_PROBE_IDLE && p->sequence == sequence)
            return p;
    return NULL;
}

void member_take_ack(struct membership *m, const struct node_id *sender, const struct gossip_ACK *g,
                     uint64_t now_us)
{
    for (unsigned i = 0; i < MEMBER_RELAYS; i++) {
        struct member_relay *relay = &m->relay[i];

        if (relay->sequence != g->sequence || relay->until_us < now_us)
            continue;
        struct gossip ack = {.kind = GOSSIP_ACK, .u.ACK = {.sequence = relay->asked_sequence}};
        relay->until_us = 0;
        relay->nack_us = 0;
        member_send(m, &relay->asker, &ack, NULL);
        return;
    }
    member_check_ack(m, g->sequence, now_us);
    struct member_probe *p = find_probe(m, g->sequence);

    if (p == NULL)
        return;
    struct member_row *row = member_find(m, &p->id);
    p->stage = MEMBER_PROBE_IDLE;
    m->counts[MEMBER_COUNT_acks]++;
    if (m->health > 0 && is_local(m, p))
        m->health--;
    if (row != NULL && node_id_equal(sender, &p->id))
        row->rtt_us = (uint32_t)(now_us - p->sent_us);
}

/* The one that we asked to probe for us is there, whatever became of the other. */
void member_take_nack(struct membership *m, const struct gossip_NACK *g)
{
    struct member_probe *p = find_probe(m, g->sequence);

    if (p != NULL && p->nacks < p->asked)
        p->nacks++;
}

/* Askers learn that their question came through although there is no answer yet. */
static uint64_t send_nacks(struct membership *m, uint64_t now_us)
{
    uint64_t next = UINT64_MAX;

    for (unsigned i = 0; i < MEMBER_RELAYS; i++) {
        struct member_relay *relay = &m->relay[i];

        if (relay->nack_us != 0 && now_us >= relay->nack_us) {
            struct gossip nack = {.kind = GOSSIP_NACK,
                                  .u.NACK = {.sequence = relay->asked_sequence}};
            relay->nack_us = 0;
            member_send(m, &relay->asker, &nack, NULL);
        }
        if (relay->nack_us != 0 && relay->nack_us < next)
            next = relay->nack_us;
    }
    return next;
}

/* ---- probing ---- */

static void shuffle(struct membership *m)
{
    m->order_next = 0;
    for (uint16_t i = m->order_count; i > 1; i--) {
        uint16_t k = (uint16_t)rand_below(&m->rand, i);
        uint16_t swap = m->order[i - 1];

        m->order[i - 1] = m->order[k];
        m->order[k] = swap;
    }
}

void member_enter_round(struct membership *m, uint16_t row)
{
    uint16_t at =
        (uint16_t)(m->order_next + rand_below(&m->rand, m->order_count - m->order_next + 1u));

    m->order[m->order_count++] = m->order[at];
    m->order[at] = row;
}

static bool is_in_round(const struct membership *m, const struct member_row *row)
{
    return !member_is_remote(m, row) || COORD_BUG(REMOTE_IN_ROUND);
}

/* Go on in the round, past those that are not probed in turn: remote ones, and faulty ones (see poke()). */
static void advance(struct membership *m)
{
    for (uint16_t k = 0; k < m->order_count; k++) {
        if (m->order_next == m->order_count)
            shuffle(m);
        const struct member_row *row = &m->row[m->order[m->order_next]];

        if (row->m.state < MEMBER_FAULTY && is_in_round(m, row))
            return;
        m->order_next++;
    }
}

/* The next member of the round; but of the few behind it (and, near its end, those of its beginning)
 * the one goes first that has been silent for longest. The dead are silent: in a small cluster they
 * are probed at once, and in a large one nobody's turn is put off for longer than the round lasts,
 * unless it is heard of. */
static struct member_row *next_to_probe(struct membership *m)
{
    uint16_t best = MEMBER_NO_ROW;

    advance(m);
    for (uint16_t k = 0, seen = 0; k < m->order_count && seen < PROBE_CHOICE; k++) {
        uint16_t at = (uint16_t)((m->order_next + k) % m->order_count);
        const struct member_row *row = &m->row[m->order[at]];

        if (!is_in_round(m, row))
            continue;
        seen++;
        if (row->m.state < MEMBER_FAULTY &&
            (best == MEMBER_NO_ROW || row->heard_us < m->row[m->order[best]].heard_us))
            best = at;
    }
    if (best == MEMBER_NO_ROW)
        return NULL;
    uint16_t row = m->order[best];
    if (best >= m->order_next) { /* not yet in this round */
        m->order[best] = m->order[m->order_next];
        m->order[m->order_next++] = row;
    }
    return &m->row[row];
}

/* Its own data centre watches a remote member. These probes find cuts and carry the gossip between data centres, so they
 * need no round. */
static struct member_row *next_remote(struct membership *m)
{
    struct member_row *best = NULL;

    if (member_own_datacenter(m)[0] == 0)
        return NULL;
    uint16_t start = (uint16_t)rand_below(&m->rand, m->count);

    for (uint16_t k = 0, seen = 0; k < m->count && seen < PROBE_CHOICE; k++) {
        struct member_row *row = &m->row[(start + k) % m->count];

        if (row->m.state != MEMBER_ALIVE || !member_is_remote(m, row))
            continue;
        seen++;
        if (best == NULL || row->heard_us < best->heard_us)
            best = row;
    }
    return best;
}

static void begin_probe(struct membership *m, struct member_probe *p, struct member_row *row,
                        uint64_t now_us)
{
    uint64_t timeout_us = is_local(m, p) || COORD_BUG(REMOTE_TIMEOUT_SHORT)
                              ? m->conf.probe_timeout_us * (1 + m->health)
                              : member_remote_timeout_us(m);

    ASSERT(p->stage == MEMBER_PROBE_IDLE);
    if (row == NULL)
        return;
    *p = (struct member_probe){.stage = MEMBER_PROBE_DIRECT,
                               .id = row->m.id,
                               .sequence = ++m->sequence,
                               .sent_us = now_us,
                               .indirect_us = now_us + timeout_us,
                               .end_us = now_us + PROBE_ROUNDS * timeout_us};
    m->counts[MEMBER_COUNT_probes]++;
    struct gossip probe = member_probe_message(p->sequence, &row->m.id);
    struct member_endpoint to = member_endpoint_of(&row->m);
    member_send(m, &to, &probe, row);
}

/* A relay is in this data centre or in the target's. One in a third would hide a cut between the two. */
static bool may_relay(const struct membership *m, const struct member_row *row,
                      const struct member_row *target)
{
    return row->m.state == MEMBER_ALIVE && row != target &&
           (!member_is_remote(m, row) || COORD_BUG(REMOTE_RELAYS) ||
            (target != NULL && strcmp(row->m.datacenter, target->m.datacenter) == 0));
}

/* Through others, and by a stream: perhaps it is datagrams that do not get through. */
static void probe_indirectly(struct membership *m, struct member_probe *p)
{
    struct gossip ask = {
        .kind = GOSSIP_PROBE_FOR,
        .u.PROBE_FOR = {.sequence = p->sequence, .target = slice_of(p->id.b, NODE_ID_BYTES)}};

    struct member_row *target = member_find(m, &p->id);

    p->stage = MEMBER_PROBE_INDIRECT;
    if (COORD_BUG(NOBODY_HELPS))
        return;
    if (target != NULL) {
        struct gossip probe = member_probe_message(p->sequence, &p->id);

        member_send_stream(m, target, &probe);
    }
    if (m->count < 3)
        return;
    uint16_t start = (uint16_t)(1 + rand_below(&m->rand, m->count - 1u));
    for (uint16_t k = 0; k + 1 < m->count && p->asked < INDIRECT_PROBES; k++) {
        uint16_t i = (uint16_t)(1 + (start - 1 + k) % (m->count - 1));
        struct member_row *row = &m->row[i];

        if (!may_relay(m, row, target))
            continue;
        struct member_endpoint to = member_endpoint_of(&row->m);
        member_send(m, &to, &ask, NULL);
        m->counts[MEMBER_COUNT_indirect_probes]++;
        p->asked++;
    }
}

static void fail_probe(struct membership *m, struct member_probe *p, uint64_t now_us)
{
    struct member_row *row = member_find(m, &p->id);

    p->stage = MEMBER_PROBE_IDLE;
    m->counts[MEMBER_COUNT_probes_failed]++;
    /* Not even those whom we asked for help were there: perhaps it is us (Lifeguard §IV-A). */
    if (is_local(m, p) && p->asked > 0 && p->nacks == 0 && m->health < MEMBER_HEALTH_WORST)
        m->health++;
    if (row != NULL)
        member_suspect(m, row, 0, true, now_us);
}

static void step_probe(struct membership *m, struct member_probe *p, uint64_t now_us)
{
    if (p->stage == MEMBER_PROBE_DIRECT && now_us >= p->indirect_us)
        probe_indirectly(m, p);
    if (p->stage == MEMBER_PROBE_INDIRECT && now_us >= p->end_us)
        fail_probe(m, p, now_us);
}

static uint64_t probe_due_us(const struct member_probe *p)
{
    return p->stage == MEMBER_PROBE_IDLE     ? UINT64_MAX
           : p->stage == MEMBER_PROBE_DIRECT ? p->indirect_us
                                             : p->end_us;
}

/* ---- members that do not answer ---- */

enum poked { POKED_LOCAL, POKED_REMOTE_IN_RING, POKED_REMOTE_OUTSIDE };

static enum poked poked_as(const struct membership *m, const struct member_row *row)
{
    if (!member_is_remote(m, row))
        return POKED_LOCAL;
    return member_in_any_ring(m, &row->m.id) ? POKED_REMOTE_IN_RING : POKED_REMOTE_OUTSIDE;
}

static void poke_faulty(struct membership *m, enum poked kind, unsigned most)
{
    uint16_t start = (uint16_t)rand_below(&m->rand, m->faulty_count);

    for (uint16_t k = 0; k < m->faulty_count && most > 0; k++) {
        const struct member_row *row = &m->row[m->faulty[(start + k) % m->faulty_count]];

        if (poked_as(m, row) != kind)
            continue;
        struct member_endpoint to = member_endpoint_of(&row->m);
        struct gossip probe = member_probe_message(++m->sequence, NULL);

        member_send(m, &to, &probe, row);
        most--;
    }
}

/* If one remote member has returned, a cut has probably ended. */
static bool has_remote_returned(const struct membership *m, uint64_t now_us)
{
    for (const struct member_row *row = m->row + 1; row < m->row + m->count; row++)
        if (row->m.state == MEMBER_ALIVE && member_is_remote(m, row) &&
            now_us < row->since_us + RETURN_TICKS * m->conf.probe_interval_us)
            return true;
    return false;
}

/* Faulty members and unmet founders are tried once in a while. Where there is no ring yet, founders are
 * unmet until they have said what ring they know. The nodes of a lost data centre take no turn from others. */
static void poke(struct membership *m, uint64_t now_us)
{
    struct gossip probe;

    if (m->faulty_count > 0)
        poke_faulty(m, POKED_LOCAL, 1);
    if (m->faulty_count > 0 && member_own_datacenter(m)[0] != 0 && !COORD_BUG(CUT_NEVER_ENDS)) {
        poke_faulty(m, POKED_REMOTE_IN_RING, has_remote_returned(m, now_us) ? RETURN_POKES : 1);
        if (m->ticks % REMOTE_EVERY == 0)
            poke_faulty(m, POKED_REMOTE_OUTSIDE, 1);
    }
    for (uint32_t i = 0; i < m->conf.seed_count; i++) {
        const struct member_endpoint *seed = &m->conf.seeds[i];
        const struct member_row *row = member_find_place(m, seed->address, seed->port);

        if (seed->address[0] == 0 ||
            (row != NULL && (m->ring.epoch != 0 || row == &m->row[0] || row->ring_heard)))
            continue;
        probe = member_probe_message(++m->sequence, NULL);
        member_send(m, seed, &probe, NULL);
    }
}

static void sync_sometimes(struct membership *m)
{
    if (m->count < 2 || rand_below(&m->rand, SYNC_EVERY) != 0)
        return;
    struct member_row *row = &m->row[1 + rand_below(&m->rand, m->count - 1u)];

    if (row->m.state < MEMBER_FAULTY)
        m->host.sync(m->host.arg, row->m.address, row->m.gossip_port);
}

uint64_t member_step(struct membership *m, uint64_t now_us)
{
    struct member_probe *local = &m->probe[0], *remote = &m->probe[1];

    member_notice_pause(m, now_us);
    step_probe(m, local, now_us);
    step_probe(m, remote, now_us);
    uint64_t next = min_u64(member_suspect_step(m, now_us), send_nacks(m, now_us));
    if (now_us >= m->tick_us) {
        bool founding = m->ring.epoch == 0 || m->split.checking;

        m->tick_us =
            now_us + (founding ? m->conf.probe_interval_us / 10 : m->conf.probe_interval_us);
        member_split_tick(m, now_us);
        m->ticks++;
        poke(m, now_us);
        sync_sometimes(m);
        if (local->stage == MEMBER_PROBE_IDLE)
            begin_probe(m, local, next_to_probe(m), now_us);
        if (remote->stage == MEMBER_PROBE_IDLE && m->ticks % REMOTE_EVERY == 0)
            begin_probe(m, remote, next_remote(m), now_us);
    }
    member_try_bootstrap(m);
    next = min_u64(min_u64(next, m->tick_us), min_u64(probe_due_us(local), probe_due_us(remote)));
    m->promised_us = next;
    return next;
}

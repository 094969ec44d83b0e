/* Membership: the entry points. See member.h. */
#include "core/member/member.h"

#include "base/check.h"
#include "base/err.h"
#include "core/member/member_datacenter.h"
#include "core/member/member_impl.h"
#include "core/planted.h"

#include <string.h>

void member_init(struct membership *m, void *memory, uint32_t rows, const struct member_conf *conf,
                 const struct member_host *host, const struct member *self, uint64_t wall_ms,
                 uint64_t seed)
{
    ASSERT(conf->seed_count <= MEMBER_SEEDS);
    memset(m, 0, sizeof *m);
    member_index_init(m, memory, rows);
    m->conf = *conf;
    m->host = *host;
    m->wall_ms = wall_ms;
    rand_seed(&m->rand, seed);
    m->sequence = rand_next(&m->rand) >> 16;
    m->count = 1;
    memset(&m->row[0], 0, sizeof m->row[0]);
    m->row[0].m = *self;
    m->row[0].m.state = MEMBER_ALIVE;
    if (self->protocol == 0) {
        m->row[0].m.protocol = PROTOCOL_NEWEST;
        m->row[0].m.protocol_oldest = PROTOCOL_OLDEST;
    }
    m->row[0].m.incarnation = wall_ms;
    member_index_add(m, &m->row[0]);
    m->ring.q_bits = conf->q_bits;
    m->ring.n = conf->n;
}

uint8_t member_protocol_floor(const struct membership *m)
{
    uint8_t first = m->conf.auto_protocol_min ? m->ring.protocol_min : 0;

    /* An operator may hold all nodes below it with protocol_max. */
    if (first > m->row[0].m.protocol)
        first = m->row[0].m.protocol;
    if (first < m->upgrade.state.reached && !COORD_BUG(PROTOCOL_FALLS))
        first = m->upgrade.state.reached;
    return first;
}

uint8_t member_protocol_min(const struct membership *m)
{
    uint8_t floor = member_protocol_floor(m), own = m->row[0].m.protocol_oldest;

    return floor > own ? floor : own;
}

void member_hint_down(struct membership *m, const struct node_id *id, uint64_t now_us)
{
    struct member_row *row = member_find(m, id);

    if (row != NULL && row != &m->row[0] && row->m.state == MEMBER_ALIVE)
        member_check(m, row, now_us);
}

int member_receive(struct membership *m, const struct node_id *sender,
                   const struct member_endpoint *from, const struct gossip *g, uint64_t now_us)
{
    struct member_row *row = member_find(m, sender);
    int rc = 0;

    if (row == &m->row[0])
        return member_split_take_clone(m, from, g, now_us);
    if (row != NULL)
        row->heard_us = now_us;
    switch (g->kind) {
    case GOSSIP_PROBE:
        rc = member_take_probe(m, from, &g->u.PROBE);
        break;
    case GOSSIP_ACK:
        member_take_ack(m, sender, &g->u.ACK, now_us);
        break;
    case GOSSIP_PROBE_FOR:
        rc = member_take_probe_for(m, from, &g->u.PROBE_FOR, now_us);
        break;
    case GOSSIP_NACK:
        member_take_nack(m, &g->u.NACK);
        break;
    case GOSSIP_SYNC:
        member_take_sync(m, sender, &g->u.SYNC);
        break;
    case GOSSIP_NEWS:
        rc = member_take_news(m, sender, from, &g->u.NEWS, now_us);
        break;
    case GOSSIP_RING:
        rc = member_take_ring(m, sender, &g->u.RING, now_us);
        break;
    case GOSSIP_STEPS:
        rc = member_take_steps(m, &g->u.STEPS);
        break;
    case GOSSIP_STAGED:
        if (row == NULL || !member_is_remote(m, row))
            rc = member_take_staged(m, &g->u.STAGED);
        break;
    case GOSSIP_DATACENTERS:
        rc = member_take_datacenters(m, sender, &g->u.DATACENTERS);
        break;
    case GOSSIP_DIGEST:
        member_repeat_refusal(m, from);
        rc = member_take_digest(m, row, from, &g->u.DIGEST, now_us);
        break;
    case GOSSIP_REFUSED:
        member_take_refusal(m, sender, &g->u.REFUSED, now_us);
        break;
    default:
        rc = -ERR_FORMAT;
    }
    if (rc != 0)
        m->counts[MEMBER_COUNT_bad]++;
    /* The saved ring comes after the saved members, and must not find a new one in its place. */
    if (!node_id_is_zero(sender) || COORD_BUG(FOUNDS_WHILE_LOADING))
        member_try_bootstrap(m);
    return rc;
}

/* Raises the protocol version in force. See member_upgrade.h. */
#include "core/member/member_upgrade.h"

#include "base/check.h"
#include "base/number.h"
#include "core/member/member_datacenter.h"
#include "core/member/member_impl.h"
#include "core/planted.h"

static uint8_t own_offer(const struct membership *m)
{
    const struct member_upgrade *u = &m->upgrade;
    uint8_t offer = u->state.hold != 0 ? min_u64(u->limit, u->state.hold) : u->limit;

    return max_u64(offer, max_u64(u->state.reached, m->row[0].m.protocol_oldest));
}

/* The version that all members offer, or 0 if some are unknown. It leaves the view in m->scratch. */
static uint8_t common_offer(struct membership *m)
{
    const struct ring_view *v = &m->scratch;

    member_view(m, &m->scratch);
    for (uint8_t dc = 1; dc <= v->remote_datacenters; dc++)
        if (v->datacenters[dc].count == 0)
            return 0;
    /* Outside the cluster, a data centre sees only its own nodes. */
    if (v->datacenters[0].state == DATACENTER_WAITING || v->datacenters[0].state >= DATACENTER_LEFT)
        return 0;
    return min_u64(ring_protocol(v), m->row[0].m.protocol);
}

void member_upgrade_begin(struct membership *m, struct upgrade_state saved, uint8_t last_offer)
{
    struct member_upgrade *u = &m->upgrade;
    uint8_t allowed = m->row[0].m.protocol;

    /* If the state is lost, the saved ring shows what was in force. */
    if (last_offer != 0 && saved.reached == 0) {
        m->row[0].m.protocol = last_offer;
        saved.in_force = max_u64(saved.in_force, common_offer(m));
        saved.reached = max_u64(saved.reached, saved.in_force);
    }
    *u = (struct member_upgrade){.state = saved, .allowed = allowed, .limit = allowed};
    m->row[0].m.protocol = own_offer(m);
    member_index_update(m, &m->row[0]);
}

void member_upgrade_announce(struct membership *m)
{
    for (const struct member_row *row = m->row + 1; row < m->row + m->count; row++) {
        const struct member_endpoint to = member_endpoint_of(&row->m);
        const struct gossip probe = member_probe_message(++m->sequence, &row->m.id);

        if (row->m.state < MEMBER_FAULTY)
            member_send(m, &to, &probe, row);
    }
}

static void update_offer(struct membership *m)
{
    struct member_row *self = &m->row[0];

    if (self->m.protocol == own_offer(m))
        return;
    self->m.protocol = own_offer(m);
    self->m.incarnation++;
    member_index_update(m, self);
    m->host.changed(m->host.arg, MEMBER_CHANGED_RING);
    member_upgrade_announce(m);
}

static void merge_hold(struct member_upgrade *u, uint8_t hold, uint64_t version)
{
    if (version < u->state.hold_version ||
        (version == u->state.hold_version && hold <= u->state.hold))
        return;
    u->state.hold = hold;
    u->state.hold_version = version;
    if (hold == 0)
        u->limit = u->allowed;
}

/* A member of the last release may still be at a version that this build does not speak. */
static uint8_t if_spoken(uint8_t version)
{
    return version >= PROTOCOL_OLDEST ? version : 0;
}

/* A node that cannot follow is refused by the others. */
static void follow_members(struct membership *m)
{
    struct member_upgrade *u = &m->upgrade;

    for (const struct member_row *row = m->row + 1; row < m->row + m->count; row++) {
        if (upgrade_state_equal(row->upgrade, u->state) || row->upgrade.reached > u->allowed ||
            !member_in_any_ring(m, &row->m.id))
            continue;
        if (!COORD_BUG(HOLD_NOT_SPREAD))
            merge_hold(u, row->upgrade.hold, row->upgrade.hold_version);
        u->state.reached = max_u64(u->state.reached, if_spoken(row->upgrade.reached));
        u->state.in_force = max_u64(u->state.in_force, if_spoken(row->upgrade.in_force));
    }
}

static void advance(struct membership *m)
{
    struct upgrade_state *s = &m->upgrade.state;
    const struct ring_view *v = &m->scratch;
    uint8_t offered = common_offer(m), stored = m->upgrade.stored;
    bool all_heard = v->self != RING_NO_OWNER;

    if (offered < PROTOCOL_OLDEST)
        return;
    for (uint16_t i = 0; i < ring_node_count(v); i++) {
        const struct member_row *row = member_find(m, &v->members[i].id);

        if (i == v->self || !member_upgrade_counts(&v->members[i]))
            continue;
        all_heard &= row != NULL && row->ring_heard && row->m.state == MEMBER_ALIVE;
        stored = row != NULL ? min_u64(stored, row->upgrade.reached) : 0;
    }
    /* A node stores the version of the bootstrap together with its first ring. */
    if (s->in_force == 0)
        s->in_force = min_u64(offered, max_u64(m->ring.protocol_min, PROTOCOL_OLDEST));
    if (all_heard || COORD_BUG(SAVED_OFFERS_COUNT))
        s->reached = max_u64(s->reached, offered);
    s->in_force = max_u64(s->in_force, COORD_BUG(IN_FORCE_UNSTORED) ? s->reached : stored);
    s->reached = max_u64(s->reached, s->in_force);
}

void member_upgrade_step(struct membership *m)
{
    const struct upgrade_state before = m->upgrade.state, *s = &m->upgrade.state;

    ASSERT(m->upgrade.allowed != 0);
    follow_members(m);
    update_offer(m);
    if (s->in_force < m->row[0].m.protocol)
        advance(m);
    ASSERT(before.in_force <= s->in_force && before.reached <= s->reached);
    ASSERT(s->in_force <= s->reached && s->reached <= m->row[0].m.protocol);
    if (!upgrade_state_equal(before, *s))
        m->host.changed(m->host.arg, MEMBER_CHANGED_RING);
    if (before.in_force != 0 && before.in_force < s->in_force)
        member_upgrade_announce(m);
}

void member_upgrade_stored(struct membership *m, uint8_t version)
{
    bool is_awaited = version > m->upgrade.stored && version > m->upgrade.state.in_force;

    ASSERT(m->upgrade.stored <= version && version <= m->upgrade.state.reached);
    m->upgrade.stored = version;
    if (is_awaited)
        member_upgrade_announce(m);
}

void member_upgrade_allow(struct membership *m, uint8_t version)
{
    ASSERT(version >= m->upgrade.state.reached);
    m->upgrade.allowed = version;
    m->upgrade.limit = min_u64(m->upgrade.limit, version);
    update_offer(m);
}

void member_upgrade_order(struct membership *m, uint8_t hold)
{
    uint64_t next = m->upgrade.state.hold_version + 1;

    /* The clock orders this after an order that the node has not heard of. */
    merge_hold(&m->upgrade, hold, next > m->wall_ms ? next : m->wall_ms);
    m->host.changed(m->host.arg, MEMBER_CHANGED_RING);
    update_offer(m);
}

void member_digest_upgrade(const struct membership *m, struct gossip_DIGEST *out)
{
    const struct member_upgrade *u = &m->upgrade;

    out->protocol_allowed = u->allowed;
    out->protocol_stored = u->stored;
    out->protocol_in_force = min_u64(u->state.in_force, u->stored);
    out->hold = u->state.hold;
    out->hold_version = u->state.hold_version;
}

void member_take_upgrade_digest(struct membership *m, struct member_row *row,
                                const struct gossip_DIGEST *g)
{
    const struct upgrade_state said = {.reached = g->protocol_stored,
                                       .in_force =
                                           min_u64(g->protocol_in_force, g->protocol_stored),
                                       .hold = g->hold,
                                       .hold_version = g->hold_version};
    bool is_new = !upgrade_state_equal(said, row->upgrade);

    row->upgrade = said;
    row->protocol_allowed = g->protocol_allowed;
    if (is_new && (!upgrade_state_equal(said, m->upgrade.state) ||
                   m->upgrade.state.in_force < m->row[0].m.protocol))
        m->host.changed(m->host.arg, MEMBER_CHANGED_ROWS);
}

void member_upgrade_fill_view(const struct membership *m, struct ring_view *v)
{
    for (struct member *who = v->members; who < v->members + ring_node_count(v); who++)
        if (who->protocol != 0)
            who->protocol = max_u64(m->upgrade.state.in_force, PROTOCOL_OLDEST);
}

/* Asks whether a failover has superseded a restarted data centre. The rules are in failover_check.h. */
#include "core/member/failover_check.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/planted.h"
#include "core/protocol.h"
#include "core/ring/datacenter.h"

void failover_check_init(struct failover_check *c, enum failover_check_state state, uint64_t nonce,
                         uint64_t now_us)
{
    ASSERT(state != FAILOVER_CHECK_FOLLOWING);
    *c = (struct failover_check){.state = state, .nonce = nonce, .began_us = now_us};
}

static bool has_groups(const struct ring_view *v)
{
    return v->self != RING_NO_OWNER && v->groups.founding != 0;
}

static bool is_member(const struct ring_view *v, uint16_t member)
{
    return member != RING_NO_OWNER && v->members[member].state != MEMBER_LEFT;
}

uint8_t failover_check_silent(const struct failover_check *c, const struct ring_view *v)
{
    uint32_t nodes[LIMIT_DATACENTERS] = {0}, answers[LIMIT_DATACENTERS] = {0};
    uint8_t silent = 0;

    for (uint16_t i = v->member_count; i < ring_node_count(v); i++) {
        nodes[v->members[i].site] += is_member(v, i);
        answers[v->members[i].site] +=
            is_member(v, i) && node_id_is_among(c->answered, c->answer_count, &v->members[i].id);
    }
    for (uint8_t dc = 1; dc < datacenter_count(v); dc++)
        if (2 * answers[dc] <= (COORD_BUG(GROUP_DC_CHECK_TRUSTS_ONE) ? 0 : nodes[dc]))
            silent |= (uint8_t)(1u << dc);
    return silent;
}

/* An older node would never answer. One that has not been heard of may be a new one. */
static bool has_older_member(const struct ring_view *v)
{
    for (uint16_t i = 0; i < ring_node_count(v); i++)
        if (is_member(v, i) && v->members[i].protocol != 0 &&
            v->members[i].protocol < PROTOCOL_FAILOVER_CHECK)
            return true;
    return false;
}

static bool is_answered(const struct failover_check *c, const struct ring_view *v)
{
    return has_groups(v) &&
           (c->is_vouched_for || failover_check_silent(c, v) == 0 || has_older_member(v));
}

static void note_first(struct failover_check *c, const struct failover_facts *f)
{
    if (c->first.catalog_era == 0)
        c->first.catalog_era = f->catalog_era;
    if (c->has_first || !has_groups(f->view))
        return;
    c->has_first = true;
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        c->first.failover[db] = f->view->shards[db].failover;
}

/* What the answers have named as superseded, and this node still has. */
static struct ring_hold superseded(const struct failover_check *c, const struct failover_facts *f)
{
    struct ring_hold hold = {.catalog = f->catalog_era < c->heard.catalog_era};

    for (uint32_t db = 0; db < LIMIT_DATABASES && !COORD_BUG(GROUP_DC_CHECK_ENDS_EARLY); db++)
        hold.databases |= (uint32_t)(f->view->shards[db].failover < c->heard.failover[db]) << db;
    return hold;
}

static void advance(struct failover_check *c, const struct failover_facts *f, bool is_behind)
{
    /* A new node may wait for its cluster for any time. */
    if (c->state == FAILOVER_CHECK_EMPTY && !has_groups(f->view))
        c->began_us = f->now_us;
    if (c->state < FAILOVER_CHECK_FOLLOWING && is_answered(c, f->view))
        c->state = FAILOVER_CHECK_FOLLOWING;
    if (c->state == FAILOVER_CHECK_FOLLOWING && !is_behind) {
        c->state = FAILOVER_CHECK_SETTLED;
    } else if (f->now_us - c->began_us >= f->timeout_us && !COORD_BUG(GROUP_DC_CHECK_UNBOUNDED)) {
        c->timed_out = c->state != FAILOVER_CHECK_EMPTY && f->timeout_us > 0;
        c->state = FAILOVER_CHECK_SETTLED;
    }
}

struct ring_hold failover_check_update(struct failover_check *c, const struct failover_facts *f)
{
    const struct ring_view *v = f->view;

    if (c->state == FAILOVER_CHECK_SETTLED)
        return (struct ring_hold){0};
    ASSERT(f->now_us >= c->began_us);
    note_first(c, f);
    struct ring_hold hold = superseded(c, f);

    advance(c, f, hold.databases != 0 || hold.catalog);
    if (c->state == FAILOVER_CHECK_FOLLOWING)
        return hold;
    if (c->state != FAILOVER_CHECK_ASKING || v->remote_datacenters == 0)
        return (struct ring_hold){0};
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        hold.databases |=
            (uint32_t)(!c->has_first || v->shards[db].failover == c->first.failover[db]) << db;
    hold.catalog |= f->catalog_era <= c->first.catalog_era;
    return hold;
}

/* A local node is asked again, because it may have settled since its last answer. */
bool failover_check_asks(const struct failover_check *c, const struct ring_view *v, uint16_t member)
{
    ASSERT(member < ring_node_count(v));
    return c->state < FAILOVER_CHECK_FOLLOWING && has_groups(v) && member != v->self &&
           is_member(v, member) && v->members[member].protocol >= PROTOCOL_FAILOVER_CHECK &&
           !node_id_is_among(c->answered, c->answer_count, &v->members[member].id);
}

/* A data centre that was removed must not hear that all is well. A node without groups knows of no failover. */
bool failover_check_answer(const struct failover_check *c, const struct failover_facts *f,
                           const struct node_id *sender, const struct gossip_FAILOVER_QUERY *query,
                           uint8_t failovers[LIMIT_DATABASES], struct gossip_FAILOVER_ANSWER *out)
{
    const struct ring_view *v = f->view;

    if (!has_groups(v) || ring_find_anywhere(v, sender) == RING_NO_OWNER)
        return false;
    /* Its workers may not have what it has heard from others. */
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        failovers[db] = (uint8_t)max_u64(v->shards[db].failover, c->heard.failover[db]);
    *out = (struct gossip_FAILOVER_ANSWER){
        .nonce = query->nonce,
        .founding = v->groups.founding,
        .failovers = slice_of(failovers, LIMIT_DATABASES),
        .catalog_era = (uint32_t)max_u64(f->catalog_era, c->heard.catalog_era),
        .settled = c->state == FAILOVER_CHECK_SETTLED};
    return true;
}

int failover_check_receive(struct failover_check *c, const struct ring_view *v,
                           const struct node_id *sender, const struct gossip_FAILOVER_ANSWER *m)
{
    uint16_t member = ring_find_anywhere(v, sender);

    if (m->failovers.len != LIMIT_DATABASES)
        return -ERR_FORMAT;
    /* An answer to an earlier start may be older than the failover. */
    if (c->state == FAILOVER_CHECK_SETTLED || m->nonce != c->nonce || !has_groups(v) ||
        m->founding != v->groups.founding || !is_member(v, member))
        return 0;
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        c->heard.failover[db] = (uint8_t)max_u64(c->heard.failover[db], m->failovers.data[db]);
    c->heard.catalog_era = (uint32_t)max_u64(c->heard.catalog_era, m->catalog_era);
    if (!datacenter_is_remote(v, member))
        c->is_vouched_for |= m->settled || COORD_BUG(GROUP_DC_CHECK_TRUSTS_WAITING);
    else if (!node_id_is_among(c->answered, c->answer_count, sender) &&
             c->answer_count < LIMIT_MEMBERS)
        c->answered[c->answer_count++] = *sender;
    return 0;
}

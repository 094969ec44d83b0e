/* Asks whether a failover has superseded a restarted data centre. The rules are in failover_check.h. */
#include "core/member/failover_check.h"

#include "base/check.h"
#include "base/err.h"
#include "base/number.h"
#include "core/planted.h"
#include "core/protocol.h"
#include "core/ring/datacenter.h"

#define ALL_DATABASES ((1u << LIMIT_DATABASES) - 1)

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

/* A bit for each other data centre to which the database can fail over. A new home has replicas before it has the voters. */
static uint8_t standbys_of(const struct ring_view *v, uint32_t database)
{
    const struct ring_placement *p = &v->placement[database];

    if (database >= v->groups.databases || (database == 0 && !v->groups.db0_linearizable) ||
        p->survive != RING_SURVIVE_ZONE)
        return 0;
    return (uint8_t)((p->replicas_in | 1u << p->home) & ~1u);
}

uint32_t failover_check_unlimited(const struct failover_check *c, const struct ring_view *v)
{
    uint32_t copies[LIMIT_DATACENTERS] = {0}, unlimited = 0;
    uint8_t silent = failover_check_silent(c, v);

    for (uint16_t i = 0; i < c->answer_count; i++) {
        uint16_t member = ring_find_anywhere(v, &c->answered[i]);

        if (is_member(v, member))
            copies[v->members[member].site] |= c->copies[i];
    }
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        for (uint8_t dc = 1; dc < datacenter_count(v); dc++)
            if ((standbys_of(v, db) & silent) >> dc & 1)
                unlimited |= ~copies[dc] & 1u << db;
    return unlimited & ~c->released;
}

static bool is_answered(const struct failover_check *c, const struct ring_view *v)
{
    return has_groups(v) && (c->is_vouched_for || failover_check_silent(c, v) == 0);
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

void failover_check_end(struct failover_check *c)
{
    if (!COORD_BUG(GROUP_DC_CHECK_UNBOUNDED))
        c->state = FAILOVER_CHECK_SETTLED;
}

void failover_check_vouch(struct failover_check *c, uint32_t databases)
{
    c->checked |= databases & ALL_DATABASES;
    c->released |= c->checked;
}

static void release_after_timeout(struct failover_check *c, const struct ring_view *v)
{
    uint32_t waiting = COORD_BUG(GROUP_DC_CHECK_TIMES_OUT) ? 0 : failover_check_unlimited(c, v);
    uint32_t fresh = ALL_DATABASES & ~waiting & ~c->released;

    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        if (standbys_of(v, db) != 0)
            c->checked |= fresh & 1u << db;
    c->released |= fresh;
}

static void advance(struct failover_check *c, const struct failover_facts *f, bool is_behind)
{
    /* A new node may wait for its cluster for any time. */
    if (c->state == FAILOVER_CHECK_EMPTY && !has_groups(f->view))
        c->began_us = f->now_us;
    if (c->state < FAILOVER_CHECK_FOLLOWING && is_answered(c, f->view))
        c->state = FAILOVER_CHECK_FOLLOWING;
    if ((c->state == FAILOVER_CHECK_FOLLOWING && !is_behind) || f->timeout_us == 0)
        c->state = FAILOVER_CHECK_SETTLED;
    c->timed_out |= f->now_us - c->began_us >= f->timeout_us;
    if (c->state < FAILOVER_CHECK_FOLLOWING && c->timed_out && f->view->groups.founding != 0)
        release_after_timeout(c, f->view);
    ASSERT((c->checked & ~c->released) == 0);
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
        if (!c->has_first || v->shards[db].failover == c->first.failover[db])
            hold.databases |= ~c->released & 1u << db;
    hold.catalog |=
        f->catalog_era <= c->first.catalog_era && !(c->released >> !v->groups.db0_linearizable & 1);
    return hold;
}

/* A local node is asked again, because it may have settled since its last answer. After the timeout, so is a node of a silent data
 * centre, which may have opened its replicas since. */
bool failover_check_asks(const struct failover_check *c, const struct ring_view *v, uint16_t member)
{
    ASSERT(member < ring_node_count(v));
    return c->state < FAILOVER_CHECK_FOLLOWING && has_groups(v) && member != v->self &&
           is_member(v, member) && v->members[member].protocol != 0 &&
           (!node_id_is_among(c->answered, c->answer_count, &v->members[member].id) ||
            (c->timed_out && (failover_check_silent(c, v) >> v->members[member].site & 1)));
}

/* A data centre that was removed must not hear that all is well. A node without groups knows of no failover. */
bool failover_check_answer(const struct failover_check *c, const struct failover_facts *f,
                           const struct node_id *sender, const struct gossip_FAILOVER_QUERY *query,
                           uint8_t failovers[LIMIT_DATABASES], struct gossip_FAILOVER_ANSWER *out)
{
    const struct ring_view *v = f->view;
    uint16_t member = ring_find_anywhere(v, sender);

    if (!has_groups(v) || member == RING_NO_OWNER)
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
    if (v->members[member].protocol >= PROTOCOL_CHECKED_DATABASES &&
        v->members[v->self].protocol >= PROTOCOL_CHECKED_DATABASES) {
        out->timed_out = c->timed_out;
        out->checked = c->checked;
        out->copies = f->copies;
    }
    return true;
}

static void note_remote_answer(struct failover_check *c, const struct node_id *sender,
                               uint32_t copies)
{
    uint16_t i = 0;

    while (i < c->answer_count && !node_id_equal(&c->answered[i], sender))
        i++;
    if (i == LIMIT_MEMBERS)
        return;
    c->answer_count += i == c->answer_count;
    c->answered[i] = *sender;
    c->copies[i] = copies;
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
    if (datacenter_is_remote(v, member)) {
        note_remote_answer(c, sender, m->copies);
        return 0;
    }
    c->is_vouched_for |= m->settled || COORD_BUG(GROUP_DC_CHECK_TRUSTS_WAITING);
    c->timed_out |= m->timed_out != 0;
    failover_check_vouch(c, m->checked);
    return 0;
}

/* Membership: what an administrator changes in the list of data centres. See member_datacenter.h. */
#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/varint.h"
#include "core/member/member_datacenter.h"
#include "core/member/member_impl.h"
#include "core/ring/datacenter.h"

#include <string.h>

#define REQUESTED_MOST 3 /* nodes of a data centre that has not been heard yet */

/* ---- placement ---- */

int member_datacenter_place(struct membership *m, uint32_t db, struct ring_placement placement)
{
    struct ring_view *v = &m->scratch;
    struct datacenter_place *place = &m->datacenters.list.place[db];
    struct datacenter_place next = {.version = place->version + 1, .survive = placement.survive};
    unsigned named = placement.replicas_in | 1u << placement.home, replicas = 0;

    ASSERT(db < LIMIT_DATABASES && placement.survive <= RING_SURVIVE_DATACENTER);
    member_view(m, v);
    if (named >> datacenter_count(v) != 0)
        return -ERR_INVAL;
    for (uint8_t dc = 0; dc < datacenter_count(v); dc++) {
        if ((named >> dc & 1) && !datacenter_serves(&v->datacenters[dc]))
            return -ERR_INVAL;
        if (placement.replicas_in >> dc & 1)
            next.replicas_in[replicas++] = v->datacenters[dc].id;
    }
    if (member_own_entry(m) == NULL)
        return placement.survive == RING_SURVIVE_ZONE && replicas == 0 ? 0 : -ERR_INVAL;
    next.home = v->datacenters[placement.home].id;
    *place = next;
    member_list_changed(m);
    member_tell_widely(m);
    return 0;
}

/* ---- naming a data centre ---- */

/* A staged change holds the data centre's ID in place of a node's. */
static uint64_t id_of(const struct ring_change *c)
{
    return load_le64(c->node.b);
}

static bool is_live_in(const struct member_row *row, uint64_t id)
{
    return row->m.state < MEMBER_FAULTY && row->told.datacenter == id;
}

static const struct member_row *find_live(const struct membership *m, uint64_t id)
{
    for (uint16_t i = 1; i < m->count; i++)
        if (is_live_in(&m->row[i], id))
            return &m->row[i];
    return NULL;
}

static uint64_t find_waiting(struct membership *m, const char *name)
{
    unsigned asked = 0;

    for (uint16_t i = 1; i < m->count; i++) {
        const struct member_row *row = &m->row[i];

        if (row->m.state >= MEMBER_FAULTY || strcmp(row->m.datacenter, name) != 0)
            continue;
        if (row->told.added)
            return row->told.datacenter;
        if (asked++ < REQUESTED_MOST)
            m->host.sync(m->host.arg, row->m.address, row->m.gossip_port);
    }
    return 0;
}

int member_datacenter_change(struct membership *m, enum ring_change_kind kind, const char *name,
                             struct ring_change *out)
{
    const struct datacenter_entry *listed = datacenter_list_find_name(&m->datacenters.list, name);
    uint64_t id = kind == RING_JOIN_DATACENTER ? find_waiting(m, name) : 0;

    if (id == 0 && listed != NULL)
        id = listed->id;
    if (id == 0 && strcmp(name, m->ring.datacenter.name) == 0)
        id = m->ring.datacenter.id;
    *out = (struct ring_change){.kind = (uint8_t)kind};
    store_le64(out->node.b, id);
    return id != 0 ? 0 : -ERR_NOTFOUND;
}

const char *member_datacenter_name(const struct membership *m, const struct ring_change *c)
{
    const struct datacenter_entry *e = datacenter_list_find(&m->datacenters.list, id_of(c));
    const struct member_row *row = find_live(m, id_of(c));

    if (id_of(c) == m->ring.datacenter.id)
        return m->ring.datacenter.name;
    return e != NULL ? e->name : row != NULL ? row->m.datacenter : NULL;
}

bool member_datacenter_is_changed_by(const struct ring_change *list, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        if (ring_change_is_of_datacenter(&list[i]))
            return true;
    return false;
}

/* ---- plans ---- */

/* The list as it is, or as the first join will begin it. */
static struct datacenter_list current_list(const struct membership *m)
{
    struct datacenter_list list = m->datacenters.list;
    struct datacenter_entry own = {.id = m->ring.datacenter.id, .state = DATACENTER_ACTIVE};

    if (list.origin != 0)
        return list;
    list.origin = own.id;
    memcpy(own.name, m->ring.datacenter.name, sizeof own.name);
    datacenter_list_raise(&list, &own);
    return list;
}

static const struct member_ring *ring_of(const struct membership *m, uint64_t id)
{
    return id == m->ring.datacenter.id ? &m->ring : member_datacenter_ring(m, id);
}

static void count_nodes(const struct membership *m, struct datacenter_plan *plan)
{
    const struct member_ring *r = ring_of(m, plan->entry.id);

    for (uint16_t i = 0; r != NULL && i < r->count; i++) {
        const struct member_row *row = member_find(m, &r->id[i]);

        if (r->left[i])
            continue;
        plan->nodes++;
        plan->nodes_up += row != NULL && row->m.state < MEMBER_FAULTY;
    }
    for (uint16_t i = 1; r == NULL && i < m->count; i++) {
        bool up = m->row[i].m.state < MEMBER_FAULTY;

        plan->nodes_up += up && strcmp(m->row[i].m.datacenter, plan->entry.name) == 0;
        plan->nodes = plan->nodes_up;
    }
}

static enum datacenter_refusal judge_join(const struct membership *m,
                                          const struct datacenter_list *list,
                                          const struct datacenter_plan *plan)
{
    unsigned nodes = plan->nodes;

    if (datacenter_list_find(list, plan->entry.id) != NULL)
        return DATACENTER_LISTED;
    if (datacenter_list_find_name(list, plan->entry.name) != NULL)
        return DATACENTER_NAME_TAKEN;
    for (unsigned i = 0; i < list->count; i++) {
        const struct member_ring *r = ring_of(m, list->entry[i].id);

        nodes += r != NULL ? r->count : 0;
    }
    bool fits = datacenter_list_present(list) < LIMIT_DATACENTERS &&
                list->count < DATACENTER_ENTRIES && nodes <= LIMIT_MEMBERS;

    return fits ? DATACENTER_ALLOWED : DATACENTER_TOO_MANY;
}

static uint32_t plan_standbys(struct datacenter_list list)
{
    uint32_t databases = 0;

    datacenter_list_add_standbys(&list);
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        databases |= (uint32_t)(list.place[db].replicas_in[0] == DATACENTER_ALL_OTHERS) << db;
    return databases;
}

static enum datacenter_refusal judge_departure(const struct membership *m,
                                               const struct datacenter_list *list,
                                               const struct datacenter_entry *listed, bool forced)
{
    uint8_t latest = forced ? DATACENTER_DRAINING : DATACENTER_ACTIVE;
    bool copy_remains = false;

    if (listed == NULL)
        return DATACENTER_UNKNOWN;
    for (const struct datacenter_entry *e = list->entry; e < list->entry + list->count; e++)
        copy_remains |= e != listed && e->state >= DATACENTER_ACTIVE && e->state <= latest;
    if (!forced && listed->state != DATACENTER_ACTIVE)
        return DATACENTER_NOT_ACTIVE;
    if (!copy_remains)
        return DATACENTER_LAST;
    return forced && listed->id == m->ring.datacenter.id ? DATACENTER_OWN : DATACENTER_ALLOWED;
}

static bool is_reachable(const struct membership *m, uint64_t id)
{
    const struct member_ring *r = ring_of(m, id);

    for (uint16_t i = 0; r != NULL && i < r->count; i++) {
        const struct member_row *row = member_find(m, &r->id[i]);

        if (!r->left[i] && row != NULL && row->m.state < MEMBER_FAULTY)
            return true;
    }
    return false;
}

/* A forced removal needs only the others that answer: several data centres may have been destroyed together. */
static enum datacenter_refusal judge_others(const struct membership *m,
                                            const struct datacenter_list *list,
                                            struct datacenter_plan *plan)
{
    for (const struct datacenter_entry *e = list->entry; e < list->entry + list->count; e++) {
        if (datacenter_entry_is_gone(e) || e->id == plan->entry.id || is_reachable(m, e->id))
            continue;
        memcpy(plan->other, e->name, sizeof plan->other);
        if (plan->entry.state != DATACENTER_REMOVED)
            return DATACENTER_UNREACHABLE;
    }
    return DATACENTER_ALLOWED;
}

static enum datacenter_refusal judge(const struct membership *m, const struct ring_change *c,
                                     struct datacenter_plan *plan)
{
    const char *name = member_datacenter_name(m, c);
    enum datacenter_state own = member_datacenter_state(m);

    if (m->ring.datacenter.id == 0)
        return DATACENTER_UNNAMED;
    if (own == DATACENTER_WAITING || own >= DATACENTER_LEFT)
        return DATACENTER_OUTSIDE;
    if (name == NULL)
        return DATACENTER_UNKNOWN;
    const struct datacenter_list list = current_list(m);
    const struct datacenter_entry *listed = datacenter_list_find(&list, id_of(c));
    bool forced = c->kind == RING_REMOVE_DATACENTER;

    if (listed != NULL)
        plan->entry = *listed;
    else
        plan->entry =
            (struct datacenter_entry){.id = id_of(c), .rank = list.entry[list.count - 1].rank + 1};
    memcpy(plan->entry.name, name, LIMIT_NAME);
    if (listed != NULL && datacenter_entry_is_gone(listed))
        return DATACENTER_GONE;
    plan->entry.state = c->kind == RING_JOIN_DATACENTER ? DATACENTER_JOINING
                        : forced                        ? DATACENTER_REMOVED
                                                        : DATACENTER_LEAVING;
    count_nodes(m, plan);
    if (c->kind == RING_JOIN_DATACENTER)
        plan->standbys = plan_standbys(list);
    for (uint32_t db = 0; listed != NULL && db < LIMIT_DATABASES; db++)
        plan->rehomed |= (uint32_t)(datacenter_list_home(&list, db) == listed) << db;
    enum datacenter_refusal refusal = c->kind == RING_JOIN_DATACENTER
                                          ? judge_join(m, &list, plan)
                                          : judge_departure(m, &list, listed, forced);

    return refusal != DATACENTER_ALLOWED ? refusal : judge_others(m, &list, plan);
}

void member_datacenter_plan(const struct membership *m, const struct ring_change *list,
                            uint32_t count, struct datacenter_plan *out)
{
    ASSERT(member_datacenter_is_changed_by(list, count));
    *out = (struct datacenter_plan){0};
    out->refusal = count > 1 ? DATACENTER_NOT_ALONE : judge(m, list, out);
    out->id = hash64_seed(list->node.b, NODE_ID_BYTES, m->datacenters.list_digest + list->kind) +
              out->standbys;
}

int member_datacenter_commit(struct membership *m, uint64_t plan, struct datacenter_plan *out)
{
    const struct member_staged *staged = &m->change->staged;

    member_datacenter_plan(m, staged->list, staged->count, out);
    if (out->refusal != DATACENTER_ALLOWED)
        return -ERR_DENIED;
    if (out->id != plan)
        return -ERR_STALE;
    m->datacenters.list = current_list(m);
    datacenter_list_raise(&m->datacenters.list, &out->entry);
    if (out->standbys != 0)
        datacenter_list_add_standbys(&m->datacenters.list);
    member_list_changed(m);
    member_unstage(m);
    return 0;
}

/* Membership: the list of data centres and their rings, as gossip spreads them. See member_datacenter.h. */
#include "core/member/member_datacenter.h"

#include "base/check.h"
#include "base/hash.h"
#include "core/member/member_impl.h"
#include "core/member/member_leaver.h"
#include "core/planted.h"
#include "core/ring/datacenter.h"

#include <string.h>

/* ---- who belongs where ---- */

const char *member_own_datacenter(const struct membership *m)
{
    return m->ring.epoch != 0 ? m->ring.datacenter.name : m->row[0].m.datacenter;
}

bool member_is_remote(const struct membership *m, const struct member_row *row)
{
    const char *own = member_own_datacenter(m);

    return own[0] != 0 && row->m.datacenter[0] != 0 && strcmp(own, row->m.datacenter) != 0;
}

const struct datacenter_entry *member_own_entry(const struct membership *m)
{
    return datacenter_list_find(&m->datacenters.list, m->ring.datacenter.id);
}

enum datacenter_state member_datacenter_state(const struct membership *m)
{
    const struct datacenter_entry *own = member_own_entry(m);

    if (own != NULL)
        return (enum datacenter_state)own->state;
    return m->ring.datacenter.added ? DATACENTER_WAITING : DATACENTER_ACTIVE_ALONE;
}

static bool is_present(const struct membership *m, uint64_t id)
{
    const struct datacenter_entry *e = datacenter_list_find(&m->datacenters.list, id);

    return e != NULL && !datacenter_entry_is_gone(e);
}

static bool is_gone(const struct membership *m, uint64_t id)
{
    return datacenter_list_find(&m->datacenters.list, id) != NULL && !is_present(m, id);
}

/* A slot is free again when its data centre is gone, or has become this node's own. */
static bool is_in_use(const struct membership *m, const struct member_ring *slot)
{
    return slot->epoch != 0 && slot->datacenter.id != m->ring.datacenter.id &&
           is_present(m, slot->datacenter.id);
}

const struct member_ring *member_datacenter_ring(const struct membership *m, uint64_t id)
{
    for (unsigned i = 0; i < LIMIT_DATACENTERS; i++)
        if (m->datacenters.ring[i].datacenter.id == id && is_in_use(m, &m->datacenters.ring[i]))
            return &m->datacenters.ring[i];
    return NULL;
}

bool member_in_any_ring(const struct membership *m, const struct node_id *id)
{
    for (unsigned i = 0; i < LIMIT_DATACENTERS; i++)
        if (is_in_use(m, &m->datacenters.ring[i]) && member_ring_has(&m->datacenters.ring[i], id))
            return true;
    return member_in_ring(m, id);
}

/* ---- the list ---- */

/* The groups are bootstrapped in the first data centre. The others learn the ID from the list, and pass it on in their rings. */
static bool share_founding(struct membership *m)
{
    struct datacenter_list *list = &m->datacenters.list;
    struct member_founding *own = &m->ring.founding;

    if (member_own_entry(m) == NULL || member_founding_is_known(own) == (list->founding != 0))
        return false;
    if (list->founding != 0) {
        *own = (struct member_founding){.id = list->founding, .databases = list->databases};
    } else {
        list->founding = own->id;
        list->databases = own->databases;
    }
    return true;
}

void member_list_changed(struct membership *m)
{
    share_founding(m);
    m->datacenters.list_digest = datacenter_list_digest(&m->datacenters.list);
    m->host.changed(m->host.arg, MEMBER_CHANGED_RING);
}

/* A node outside the cluster follows whichever list it hears of. A member has one list for good. */
static bool may_adopt(const struct membership *m, const struct datacenter_list *theirs)
{
    if (member_own_entry(m) != NULL)
        return false;
    return m->ring.epoch == 0 || m->ring.datacenter.added ||
           theirs->origin == m->ring.datacenter.id;
}

int member_take_datacenters(struct membership *m, const struct node_id *sender,
                            const struct gossip_DATACENTERS *g)
{
    struct datacenter_list *list = &m->datacenters.list, theirs;
    int rc = datacenter_list_decode(g, &theirs);

    if (rc != 0 || (is_gone(m, g->sender) && !COORD_BUG(REMOVED_SITE_HEARD)))
        return rc;
    if (theirs.origin == list->origin) {
        if (!datacenter_list_merge(list, &theirs))
            return 0;
    } else if (node_id_is_zero(sender) || may_adopt(m, &theirs)) {
        *list = theirs;
    } else {
        m->counts[MEMBER_COUNT_foreign]++;
        return 0;
    }
    member_list_changed(m);
    return 0;
}

/* ---- rings ---- */

static struct member_ring *slot_for(struct membership *m, uint64_t id)
{
    struct member_ring *free_slot = NULL;

    for (unsigned i = 0; i < LIMIT_DATACENTERS; i++) {
        struct member_ring *slot = &m->datacenters.ring[i];

        if (!is_in_use(m, slot))
            free_slot = slot;
        else if (slot->datacenter.id == id)
            return slot;
    }
    if (free_slot != NULL)
        memset(free_slot, 0, sizeof *free_slot);
    return free_slot;
}

static void take_remote_ring(struct membership *m, const struct gossip_RING *g)
{
    if (g->datacenter_id == m->ring.datacenter.id || !is_present(m, g->datacenter_id) ||
        g->q_bits != m->conf.q_bits)
        return;
    struct member_ring *slot = slot_for(m, g->datacenter_id);

    if (slot == NULL || g->epoch < slot->epoch ||
        (g->epoch == slot->epoch && memcmp(g->proposer.data, slot->proposer.b, NODE_ID_BYTES) <= 0))
        return;
    member_take_document(slot, g);
    member_leaver_merge(m, g);
    if (slot->protocol_min > m->ring.protocol_min)
        m->ring.protocol_min = slot->protocol_min;
    m->host.changed(m->host.arg, MEMBER_CHANGED_RING);
}

/* A node learns its own ring only from its own data centre. If all its nodes have lost their disks, they bootstrap a new
 * ring, which serves nothing until it has joined and has the data. */
bool member_sort_ring(struct membership *m, const struct node_id *sender,
                      const struct gossip_RING *g)
{
    const char *label = m->row[0].m.datacenter, *own = member_own_datacenter(m);
    bool named = g->datacenter.len > 0, saved = node_id_is_zero(sender);

    if (named && label[0] != 0 && !slice_equal(g->datacenter, slice_str(label)) &&
        member_ring_lists(g, &m->row[0].m.id)) {
        member_refuse_cluster(m, "this node's data belongs to another data centre than [node] "
                                 "datacenter says: correct that key, or start with an empty data "
                                 "directory");
        return false;
    }
    if (g->relayed || (named && own[0] != 0 && !slice_equal(g->datacenter, slice_str(own)))) {
        take_remote_ring(m, g);
        return false;
    }
    if (m->ring.epoch != 0 || saved || member_ring_lists(g, &m->row[0].m.id))
        return true;
    if (!named && label[0] != 0) {
        member_refuse_cluster(m, "the cluster's data centre has no name yet: first set [node] "
                                 "datacenter on all its nodes, or remove the key from this one");
        return false;
    }
    if (label[0] == 0 && (g->added || datacenter_list_present(&m->datacenters.list) > 1))
        return false; /* member_bootstrap.c refuses this node */
    return !is_gone(m, g->datacenter_id);
}

void member_send_datacenters(const struct membership *m,
                             void (*emit)(void *arg, const struct gossip *g), void *arg)
{
    struct datacenter_list_bytes list_bytes;
    struct member_ring_bytes ring_bytes;
    struct gossip g = {.kind = GOSSIP_DATACENTERS};

    if (m->datacenters.list.origin == 0)
        return;
    g.u.DATACENTERS = datacenter_list_encode(&m->datacenters.list, &list_bytes);
    g.u.DATACENTERS.sender = m->ring.datacenter.id;
    emit(arg, &g);
    for (unsigned i = 0; i < LIMIT_DATACENTERS; i++) {
        if (!is_in_use(m, &m->datacenters.ring[i]))
            continue;
        g = member_ring_message(m, &m->datacenters.ring[i], &ring_bytes);
        emit(arg, &g);
    }
}

/* ---- digests ---- */

static uint64_t ring_digest(const struct member_ring *r)
{
    return hash64_seed(r->proposer.b, NODE_ID_BYTES, r->epoch + r->datacenter.id) +
           (COORD_BUG(LEAVERS_STAY_LOCAL) ? 0 : member_leaver_hash(r));
}

static uint64_t rings_digest(const struct membership *m)
{
    uint64_t sum = is_present(m, m->ring.datacenter.id) ? ring_digest(&m->ring) : 0;

    for (unsigned i = 0; i < LIMIT_DATACENTERS; i++)
        if (is_in_use(m, &m->datacenters.ring[i]))
            sum += ring_digest(&m->datacenters.ring[i]);
    return sum;
}

/* Names a state of this data centre. */
static uint32_t current_step(const struct membership *m)
{
    const struct datacenter_entry *own = member_own_entry(m);

    return own != NULL ? own->generation << 8 | own->state : 0;
}

void member_digest_datacenter(const struct membership *m, struct gossip_DIGEST *out)
{
    if (member_own_datacenter(m)[0] == 0)
        return;
    out->datacenter = m->ring.datacenter.id;
    out->added = m->ring.datacenter.added;
    out->list = m->datacenters.list_digest;
    out->rings = rings_digest(m);
    out->done = m->datacenters.done;
    out->unshipped_ms = m->datacenters.unshipped_ms;
    out->q_bits = m->conf.q_bits;
    out->seeds = m->ring.epoch == 0 ? member_seeds_digest(m) : 0;
}

bool member_take_datacenter_digest(struct membership *m, struct member_row *row,
                                   const struct gossip_DIGEST *g, uint64_t now_us)
{
    if (row != NULL)
        row->told = (struct member_told){.datacenter = g->datacenter,
                                         .added = g->added != 0,
                                         .list = g->list,
                                         .done = g->done,
                                         .unshipped_ms = g->unshipped_ms,
                                         .q_bits = g->q_bits,
                                         .seeds = g->seeds,
                                         .at_us = now_us};
    m->sync_datacenters = g->list != m->datacenters.list_digest || g->rings != rings_digest(m);
    /* One that is gone starts the exchange itself, unless it has removed this one too. */
    return m->sync_datacenters && !is_gone(m, g->datacenter);
}

bool member_datacenter_is_confirmed(const struct membership *m)
{
    for (uint16_t i = 1; i < m->count; i++) {
        const struct member_row *row = &m->row[i];
        const struct datacenter_entry *e =
            datacenter_list_find(&m->datacenters.list, row->told.datacenter);

        if (e != NULL && e != member_own_entry(m) && e->state == DATACENTER_ACTIVE &&
            row->m.state == MEMBER_ALIVE && row->told.list == m->datacenters.list_digest)
            return true;
    }
    return false;
}

/* ---- this data centre's own steps ---- */

static bool takes_part(const struct member_ring *r, uint16_t i)
{
    return !r->left[i] && r->going[i] != MEMBER_GONE;
}

/* The name is the same on every node, so the ID that follows from it is too. */
void member_name_ring(struct membership *m)
{
    const char *label = m->row[0].m.datacenter;
    struct member_ring *r = &m->ring;

    if (label[0] == 0 || r->epoch == 0 || r->datacenter.id != 0)
        return;
    for (uint16_t i = 0; i < r->count; i++) {
        const struct member_row *row = member_find(m, &r->id[i]);

        if (takes_part(r, i) && (row == NULL || strcmp(row->m.datacenter, label) != 0))
            return;
    }
    r->datacenter.id = hash64(label, strlen(label)) | 1;
    memcpy(r->datacenter.name, label, sizeof r->datacenter.name);
    m->host.changed(m->host.arg, MEMBER_CHANGED_RING);
}

/* A member without the key announces the name of its ring, so that other data centres know where it is. */
static void inherit_name(struct membership *m)
{
    struct member *self = &m->row[0].m;

    if (self->datacenter[0] != 0 || m->ring.datacenter.id == 0)
        return;
    memcpy(self->datacenter, m->ring.datacenter.name, sizeof self->datacenter);
    member_refute(m, self->incarnation);
}

/* A node that has left the ring may still hold hints. */
static bool is_awaited(const struct member_ring *r, uint16_t i, const struct member_row *row)
{
    return takes_part(r, i) || member_leaver_is_unfinished(r, i) ||
           (row != NULL && row->m.state < MEMBER_FAULTY);
}

static bool all_are_done(const struct membership *m)
{
    const struct member_ring *r = &m->ring;

    if (memcmp(r->owner, r->next, sizeof r->owner[0] << r->q_bits) != 0)
        return false;
    for (uint16_t i = 0; i < r->count; i++) {
        const struct member_row *row = member_find(m, &r->id[i]);

        if (row == &m->row[0] || !is_awaited(r, i, row) || COORD_BUG(SITE_STEPS_ALONE))
            continue;
        if (row == NULL || row->told.done != current_step(m) ||
            member_ring_compare(m, row->ring_epoch, row->ring_proposer.b) != 0)
            return false;
    }
    return true;
}

static void raise_state(struct membership *m)
{
    struct datacenter_entry next = *member_own_entry(m);

    ASSERT(next.state == DATACENTER_JOINING || next.state == DATACENTER_LEAVING ||
           next.state == DATACENTER_DRAINING);
    if (next.state == DATACENTER_DRAINING && !member_datacenter_is_confirmed(m))
        return;
    next.state++;
    datacenter_list_raise(&m->datacenters.list, &next);
    member_list_changed(m);
    member_tell_widely(m);
}

void member_datacenter_step(struct membership *m, bool done, uint32_t unshipped_ms, uint64_t now_us)
{
    enum datacenter_state state = member_datacenter_state(m);
    uint32_t before = m->datacenters.done;

    member_name_ring(m);
    inherit_name(m);
    member_refuse_stranger(m, now_us);
    if (share_founding(m))
        member_list_changed(m);
    done = done && (state == DATACENTER_JOINING || state == DATACENTER_LEAVING ||
                    state == DATACENTER_DRAINING);
    m->datacenters.unshipped_ms = unshipped_ms;
    m->datacenters.done = done ? current_step(m) : 0;
    if (done && all_are_done(m))
        raise_state(m);
    else if (done && before == 0)
        member_tell_widely(m);
}

/* ---- the view ---- */

static void view_remote_ring(const struct membership *m, const struct member_ring *r, uint8_t dc,
                             struct ring_view *out)
{
    struct ring_datacenter *d = &out->datacenters[dc];

    d->epoch = r->epoch;
    d->proposer = r->proposer;
    d->n = r->n;
    d->count = r->count;
    for (uint16_t i = 0; i < r->count; i++) {
        member_view_member(m, r, i, &out->members[d->first + i]);
        out->members[d->first + i].site = dc;
    }
    for (uint32_t p = 0; p < 1u << r->q_bits; p++) {
        d->owner[p] = (uint16_t)(d->first + r->owner[p]);
        d->next[p] = (uint16_t)(d->first + r->next[p]);
    }
    out->remote_count = (uint16_t)(out->remote_count + r->count);
}

static void view_placement(const struct datacenter_list *list, uint32_t db, struct ring_view *out)
{
    const struct datacenter_entry *home = datacenter_list_home(list, db);
    struct ring_placement *p = &out->placement[db];
    uint8_t dc = home != NULL ? datacenter_find(out, home->id) : 0;

    p->home = dc != DATACENTER_NONE ? dc : 0;
    p->survive = list->place[db].survive;
    if (list->place[db].replicas_in[0] == DATACENTER_ALL_OTHERS)
        p->replicas_in = (uint8_t)(((1u << datacenter_count(out)) - 1) & ~(1u << p->home));
    for (unsigned i = 0; i < LIMIT_DATACENTERS; i++) {
        dc = datacenter_find(out, list->place[db].replicas_in[i]);
        if (dc != DATACENTER_NONE)
            p->replicas_in |= (uint8_t)(1u << dc);
    }
}

/* Concurrent joins can list one data centre too many. It stays out of every view, and so it never finishes joining. */
static unsigned count_viewed(const struct datacenter_list *list)
{
    unsigned entries = 0;

    for (unsigned present = 0; entries < list->count && present < LIMIT_DATACENTERS; entries++)
        present += !datacenter_entry_is_gone(&list->entry[entries]);
    return entries;
}

void member_view_datacenters(const struct membership *m, struct ring_view *out)
{
    const struct datacenter_list *list = &m->datacenters.list;
    const struct datacenter_entry *own = member_own_entry(m);
    unsigned viewed = count_viewed(list);

    out->datacenters[0].id = m->ring.datacenter.id;
    out->datacenters[0].state = (uint8_t)member_datacenter_state(m);
    out->datacenters[0].n = out->n;
    out->datacenters[0].count = out->member_count;
    memcpy(out->datacenters[0].name, member_own_datacenter(m), LIMIT_NAME);
    if (own == NULL || datacenter_entry_is_gone(own))
        return;
    if (own >= list->entry + viewed) {
        out->datacenters[0].state = DATACENTER_WAITING;
        return;
    }
    for (const struct datacenter_entry *e = list->entry; e < list->entry + viewed; e++) {
        if (e == own || datacenter_entry_is_gone(e))
            continue;
        const struct member_ring *r = member_datacenter_ring(m, e->id);
        uint8_t dc = ++out->remote_datacenters;
        struct ring_datacenter *d = &out->datacenters[dc];

        d->id = e->id;
        d->state = e->state;
        d->first = ring_node_count(out);
        memcpy(d->name, e->name, sizeof d->name);
        if (r != NULL && d->first + r->count <= LIMIT_MEMBERS)
            view_remote_ring(m, r, dc, out);
    }
    for (uint32_t db = 0; db < LIMIT_DATABASES; db++)
        view_placement(list, db, out);
}

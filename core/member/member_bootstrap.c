/* Membership: the seed nodes bootstrap the ring of their data centre. All of them compute the same document. */
#include "base/hash.h"
#include "base/varint.h"
#include "core/member/member_datacenter.h"
#include "core/member/member_impl.h"
#include "core/planted.h"
#include "core/ring/claim.h"

#include <string.h>

struct seed_rows {
    uint32_t count;
    const struct member_row *row[MEMBER_SEEDS];
};

uint64_t member_seeds_digest(const struct membership *m)
{
    uint64_t hash = 0;

    for (uint32_t i = 0; i < m->conf.seed_count; i++) {
        const struct member_endpoint *seed = &m->conf.seeds[i];

        hash = hash64_seed(seed->address, strlen(seed->address), hash + seed->port);
    }
    return hash;
}

static const char *announced_name(const struct membership *m, uint32_t seed)
{
    const struct member_endpoint *at = &m->conf.seeds[seed];
    const struct member_row *row = member_find_place(m, at->address, at->port);

    return row != NULL ? row->m.client.host : "";
}

/* A seed's name may be an alias. So this needs two signs: its node announces another name of the same domain, and
 * another seed's node announces a name from the list. */
bool member_seed_is_stale(const struct membership *m, uint32_t seed)
{
    const char *listed = m->conf.seed_names[seed], *announced = announced_name(m, seed);
    const char *domain = strchr(listed, '.'), *their_domain = strchr(announced, '.');

    if (domain == NULL || their_domain == NULL || strcmp(domain, their_domain) != 0 ||
        strcmp(listed, announced) == 0)
        return false;
    for (uint32_t i = 0; i < m->conf.seed_count; i++) {
        const char *other = announced_name(m, i);

        /* Nodes behind one gateway share a name. */
        if (other[0] == 0 || strcmp(other, announced) == 0)
            continue;
        for (uint32_t k = 0; k < m->conf.seed_count; k++)
            if (strcmp(m->conf.seed_names[k], other) == 0)
                return !COORD_BUG(STALE_SEED_COUNTS);
    }
    return false;
}

/* False until every seed has said which ring it knows. A node without seeds is its own. */
static bool meet_seeds(const struct membership *m, struct seed_rows *out)
{
    out->count = m->conf.seed_count > 0 ? m->conf.seed_count : 1;
    out->row[0] = &m->row[0];
    for (uint32_t i = 0; i < m->conf.seed_count; i++) {
        const struct member_endpoint *seed = &m->conf.seeds[i];
        const struct member_row *row = member_find_place(m, seed->address, seed->port);

        if (row == NULL || (row != &m->row[0] && !row->ring_heard) || member_seed_is_stale(m, i))
            return false;
        for (uint32_t k = 0; k < i; k++)
            if (out->row[k] == row)
                return false; /* two host names resolve to one node, so a seed node is missing */
        out->row[i] = row;
    }
    return true;
}

static struct seed_rows seeds_named(const struct seed_rows *all, const char *name)
{
    struct seed_rows some = {0};

    for (uint32_t i = 0; i < all->count; i++)
        if (strcmp(all->row[i]->m.datacenter, name) == 0)
            some.row[some.count++] = all->row[i];
    return some;
}

/* Do the seeds name several data centres? */
static bool are_spread(const struct seed_rows *seeds)
{
    const char *name = "";

    for (uint32_t i = 0; i < seeds->count; i++) {
        const char *theirs = seeds->row[i]->m.datacenter;

        if (name[0] != 0 && theirs[0] != 0 && strcmp(name, theirs) != 0)
            return true;
        name = theirs[0] != 0 ? theirs : name;
    }
    return false;
}

static uint64_t datacenter_id(const struct seed_rows *dc_seeds)
{
    uint64_t hash = 0;

    for (uint32_t i = 0; i < dc_seeds->count; i++)
        hash = hash64_seed(dc_seeds->row[i]->m.id.b, NODE_ID_BYTES, hash);
    return hash | 1;
}

/* ---- nodes that can never get a ring ---- */

static const char *differs_from(const struct membership *m, const struct member_row *seed)
{
    if (seed->told.q_bits != 0 && seed->told.q_bits != m->conf.q_bits)
        return "another data centre has another number of partitions than the configuration: "
               "correct [cluster] partitions";
    if (seed->db0_linearizable != m->conf.db0_linearizable)
        return "another data centre has another db0_mode than the configuration: correct "
               "[cluster] db0_mode or profile";
    return NULL;
}

static const char *why_stranger(const struct membership *m, const struct seed_rows *seeds)
{
    const struct datacenter_list *list = &m->datacenters.list;
    const char *label = m->row[0].m.datacenter;
    bool known = datacenter_list_find_name(list, label) != NULL;
    unsigned names = 0;

    if (label[0] == 0)
        return are_spread(seeds) || datacenter_list_present(list) > 1
                   ? "the cluster has several data centres: set [node] datacenter"
                   : NULL;
    for (uint32_t i = 0; i < seeds->count; i++) {
        const struct member_row *seed = seeds->row[i];
        bool decides = seed->ring_epoch != 0 || i == 0;

        if (member_is_remote(m, seed) && decides && differs_from(m, seed) != NULL)
            return differs_from(m, seed);
        known |= !member_is_remote(m, seed) || seed->told.list != m->datacenters.list_digest;
        names += seeds_named(seeds, seed->m.datacenter).row[0] == seed;
    }
    for (uint16_t i = 1; i < m->count; i++)
        known |= m->row[i].told.added && !member_is_remote(m, &m->row[i]);
    if (names > LIMIT_DATACENTERS)
        return "the seeds name more than four data centres: correct [node] datacenter";
    return known ? NULL
                 : "no seed and no ring belongs to this node's data centre: correct [node] "
                   "datacenter, or list the first nodes of a new data centre in [cluster] seeds";
}

/* The reason must last, because this node may not have heard of everything yet. */
void member_refuse_stranger(struct membership *m, uint64_t now_us)
{
    struct seed_rows seeds;
    const char *why = m->ring.epoch == 0 && meet_seeds(m, &seeds) ? why_stranger(m, &seeds) : NULL;

    if (why == NULL || m->datacenters.stranger_us == 0)
        m->datacenters.stranger_us = why != NULL ? now_us : 0;
    else if (now_us >= m->datacenters.stranger_us + m->conf.suspicion_us)
        member_refuse_cluster(m, why);
}

/* ---- the first ring ---- */

enum bootstrap {
    BOOTSTRAP_NOT_YET,
    BOOTSTRAP_ALONE,    /* the seeds are one data centre */
    BOOTSTRAP_TOGETHER, /* a new cluster of several */
    BOOTSTRAP_LATER     /* another data centre has a ring already */
};

/* Whoever knows this data centre's ring will tell it. Bootstrapping another would only lose against it. */
static bool are_ready(const struct membership *m, const struct seed_rows *dc_seeds)
{
    bool mine = false;

    for (uint32_t i = 0; i < dc_seeds->count; i++) {
        const struct member_row *row = dc_seeds->row[i];

        mine |= row == &m->row[0];
        if (row != &m->row[0] &&
            (row->ring_epoch != 0 || row->db0_linearizable != m->conf.db0_linearizable))
            return false;
    }
    return mine;
}

static enum bootstrap judge_remote_seeds(const struct membership *m, const struct seed_rows *seeds)
{
    bool same_seeds = true, any_ring = false;

    if (why_stranger(m, seeds) != NULL)
        return BOOTSTRAP_NOT_YET;
    for (uint32_t i = 0; i < seeds->count; i++) {
        const struct member_row *row = seeds->row[i];

        if (row == &m->row[0])
            continue;
        if (row->m.datacenter[0] == 0 || differs_from(m, row) != NULL ||
            (row->ring_epoch != 0 && row->told.datacenter == 0) ||
            (row->told.list != 0 && m->datacenters.list.origin == 0))
            return BOOTSTRAP_NOT_YET;
        any_ring |= row->ring_epoch != 0;
        same_seeds &= row->told.seeds == member_seeds_digest(m);
    }
    if (any_ring || m->datacenters.list.origin != 0)
        return BOOTSTRAP_LATER;
    return same_seeds ? BOOTSTRAP_TOGETHER : BOOTSTRAP_NOT_YET;
}

static void list_datacenters(struct membership *m, const struct seed_rows *seeds)
{
    struct datacenter_list *list = &m->datacenters.list;

    for (uint32_t i = 0; i < seeds->count; i++) {
        const struct seed_rows dc_seeds = seeds_named(seeds, seeds->row[i]->m.datacenter);
        struct datacenter_entry e = {
            .id = datacenter_id(&dc_seeds), .rank = list->count, .state = DATACENTER_ACTIVE};

        memcpy(e.name, seeds->row[i]->m.datacenter, sizeof e.name);
        if (i == 0)
            list->origin = e.id;
        datacenter_list_raise(list, &e);
    }
    datacenter_list_add_standbys(list);
}

/* The table is part of it: seed nodes of different builds may share the ring out otherwise, and then have two
 * documents, of which one wins. */
static struct node_id bootstrap_proposer(const struct member_ring *r)
{
    uint8_t from[10 + MEMBER_SEEDS * (NODE_ID_BYTES + 2)] = {r->q_bits, r->n}, *at = from + 10;

    store_le64(from + 2, hash64(r->owner, sizeof r->owner[0] << r->q_bits));
    for (uint16_t i = 0; i < r->count; i++, at += NODE_ID_BYTES + 2) {
        memcpy(at, r->id[i].b, NODE_ID_BYTES);
        at[NODE_ID_BYTES] = (uint8_t)r->weight[i];
        at[NODE_ID_BYTES + 1] = (uint8_t)(r->weight[i] >> 8);
    }
    return member_derived_proposer(from, (size_t)(at - from));
}

static bool claim_ring(struct membership *m, const struct seed_rows *dc_seeds)
{
    struct ring_view *view = &m->scratch;
    struct member_ring *r = &m->ring;

    memset(view, 0, sizeof *view);
    view->q_bits = m->conf.q_bits;
    view->n = m->conf.n;
    view->self = RING_NO_OWNER;
    view->member_count = (uint16_t)dc_seeds->count;
    for (uint32_t i = 0; i < dc_seeds->count; i++)
        view->members[i] = dc_seeds->row[i]->m;
    if (claim_found(view) != 0)
        return false;
    r->epoch = 1;
    r->q_bits = m->conf.q_bits;
    r->n = m->conf.n;
    r->count = (uint16_t)dc_seeds->count;
    for (uint32_t i = 0; i < dc_seeds->count; i++) {
        r->id[i] = dc_seeds->row[i]->m.id;
        r->left[i] = 0;
        r->going[i] = MEMBER_STAYS;
        r->weight[i] = dc_seeds->row[i]->m.weight;
        r->written_off[i] = false;
    }
    memcpy(r->owner, view->owner, sizeof r->owner);
    memcpy(r->next, view->owner, sizeof r->next);
    r->proposer = bootstrap_proposer(r);
    return true;
}

static uint8_t common_protocol(const struct seed_rows *seeds)
{
    uint8_t common = UINT8_MAX;

    for (uint32_t i = 0; i < seeds->count; i++)
        if (seeds->row[i]->m.protocol < common)
            common = seeds->row[i]->m.protocol;
    return common;
}

void member_try_bootstrap(struct membership *m)
{
    const char *label = m->row[0].m.datacenter;
    struct member_site *own = &m->ring.datacenter;
    struct seed_rows seeds;

    if (m->ring.epoch != 0 || m->conf.join_only || m->split.checking || !meet_seeds(m, &seeds))
        return;
    enum bootstrap how = are_spread(&seeds) ? judge_remote_seeds(m, &seeds) : BOOTSTRAP_ALONE;
    const struct seed_rows dc_seeds = how == BOOTSTRAP_ALONE ? seeds : seeds_named(&seeds, label);

    if (how == BOOTSTRAP_NOT_YET || !are_ready(m, &dc_seeds) || !claim_ring(m, &dc_seeds))
        return;
    /* A data centre that comes later takes the minimum from the rings of the others. */
    if (m->conf.auto_protocol_min && how != BOOTSTRAP_LATER)
        m->ring.protocol_min = common_protocol(&seeds);
    if (how == BOOTSTRAP_TOGETHER)
        list_datacenters(m, &seeds);
    if (how == BOOTSTRAP_ALONE) {
        memset(&m->datacenters.list, 0, sizeof m->datacenters.list);
    } else {
        own->id = datacenter_id(&dc_seeds);
        own->added = own->id != m->datacenters.list.origin;
        memcpy(own->name, label, sizeof own->name);
    }
    member_list_changed(m);
    member_name_ring(m);
}

/* Requests that fail: was that necessary? They must not as long as enough nodes are there for them, all that is
 * between those works, and everybody else is known to be down. */
#include "tests/sim/sim.h"

#include "base/err.h"
#include "core/available/object/object_codec.h"
#include "core/available/object/object_patch.h"
#include "tests/sim/excuse.h"
#include "tests/sim/mergeable/history.h"
#include "tests/sim/pages.h"

/* Nodes that can have served a request all the time: they and everything between them were well, and
 * whoever is not among them was known to be down. 0 if that cannot be said. */
static uint32_t well_connected(const struct sim *s, unsigned node, uint64_t since)
{
    uint32_t well = 0;

    if (!node_well_since(s, node, since))
        return 0;
    for (unsigned i = 0; i < s->nodes; i++) {
        unsigned n = (node + i) % s->nodes;
        bool all = node_well_since(s, n, since);

        for (unsigned o = 0; o < s->nodes && all; o++)
            all = (o != n && (well >> o & 1) == 0) || net_well_since(s, n, o, since);
        well |= (uint32_t)all << n;
        if (well == 0)
            return 0; /* the first one, where the request came to, is not */
    }
    for (unsigned n = 0; n < s->nodes; n++)
        for (unsigned o = 0; o < s->nodes; o++)
            if ((well >> n & 1) == 0 && (well >> o & 1) != 0 && !net_down_since(s, o, n, since))
                return 0;
    return well;
}

/* Does a read precede this write? */
static bool reads_first(const struct sim *s, const struct request *r)
{
    const struct write *w = r->is_write ? &s->write[r->write] : NULL;

    return w != NULL && !w->has_context && (w->kind != WRITE_PUT || w->flags != 0);
}

/* Has the node been able to answer for the key since then? A damaged record is no answer, and what a read
 * puts in its place while it runs is the answer of another replica once more, not a second one. */
static bool answers(const struct sim *s, unsigned node, const struct request *r)
{
    const struct disk *d = &s->node[node].disk;

    return d->live.damaged[r->key] == SOUND && d->mended_us[r->key] < r->accepted_at &&
           repair_serves(s, node, r->key, r->is_write && !reads_first(s, r), r->accepted_at);
}

/* Does a coordinator send to the node? Others do not, if they believe that it is gone; itself it counts. */
static bool is_asked(const struct sim *s, unsigned node, const struct request *r, bool primary)
{
    bool asked = true;

    for (unsigned n = 0; n < s->nodes; n++)
        asked &= n == node || s->node[n].view.members[node].state < MEMBER_FAULTY;
    /* A SET of a mergeable key goes to the first primary too. A degraded node forwards everything. */
    bool forwarded = reads_first(s, r) || (r->is_write && s->mergeable) ||
                     ring_is_degraded(&s->node[node].view, (uint16_t)node) ||
                     s->node[node].degraded_at >= r->accepted_at;

    return asked || (primary && node == r->node && !forwarded);
}

/* Has one of these nodes refused a version of the key for lack of its pages? */
static bool has_marker(const struct sim *s, unsigned key, uint32_t nodes)
{
    uint8_t room[RECEIPT_KEY];
    struct position pos = position_of(receipt_key(&s->key[key].position, RECEIPT_MARKER_ID, room));
    unsigned row = disk_row_at(s, &pos);

    for (unsigned n = 0; row != NO_ROW && n < s->nodes; n++)
        if (nodes >> n & 1 && s->node[n].disk.stored_us[row] != 0)
            return true;
    return false;
}

/* A fallback pulls from the coordinator and the primaries, so a blocking read cannot give it another fallback's pages. */
static bool repairs_large(struct sim *s, const struct request *r, uint32_t nodes)
{
    if (!s->rule[s->key[r->key].strict].blocking_repair || (r->is_write && !reads_first(s, r)))
        return false;
    for (unsigned n = 0; n < s->nodes; n++)
        if (nodes >> n & 1 && pages_has_trees(s, n, r->key))
            return true;
    return false;
}

/* The requests that fallbacks alone may refuse. */
static bool needs_primary(struct sim *s, const struct request *r, int status, uint32_t well)
{
    if (status == -ERR_NOQUORUM && repairs_large(s, r, well))
        return true;
    /* A fallback does not answer for the only replica of a key while that is out of sync. */
    if (status != -ERR_NOPRIMARIES)
        return s->key[r->key].n == 1 && status == -ERR_NOTWHOLE;
    return has_marker(s, r->key, well) ||
           (reads_first(s, r) &&
            (s->mergeable ? history_needs_key(s, r->write) : s->write[r->write].kind != WRITE_PUT));
}

/* A partition that moves needs quorums of both its lists, and nodes that agree on them. */
static bool has_met_ring_change(const struct sim *s, const struct request *r)
{
    unsigned p = s->key[r->key].partition;
    const struct ring_walk *own = &s->node[r->node].index.walk[p];

    for (const struct node *n = s->node; n < s->node + s->nodes; n++)
        if (n->up &&
            (n->index.other[p].count > 0 || n->index.walk[p].count != own->count ||
             memcmp(n->index.walk[p].member, own->member, own->count * sizeof own->member[0]) != 0))
            return true;
    return s->moved_at[p] >= r->accepted_at;
}

static uint32_t owners_in(const struct sim *s, unsigned node, const struct ring_walk *list)
{
    uint32_t owners = 0;

    for (unsigned i = 0; i < list->count && i < list->primaries; i++)
        owners |= 1u << node_at(s, node, list->member[i]);
    return owners;
}

/* Is an old or a new owner of the key unable to serve the request? Nodes may differ in who the owners are. */
static bool lacks_owner(const struct sim *s, const struct request *r, uint32_t well)
{
    unsigned p = s->key[r->key].partition;
    uint32_t owners = 0;

    for (unsigned n = 0; n < s->nodes; n++) {
        if (s->owned_at[p][n] >= r->accepted_at)
            owners |= 1u << n;
        if (well >> n & 1)
            owners |= owners_in(s, n, &s->node[n].index.walk[p]) |
                      owners_in(s, n, &s->node[n].index.other[p]);
    }
    for (unsigned n = 0; n < s->nodes; n++)
        if (owners >> n & 1 && !(well >> n & 1 && answers(s, n, r) && is_asked(s, n, r, false)))
            return true;
    return false;
}

void oracle_failed(struct sim *s, const struct request *r, const struct coord_reply *reply)
{
    const struct key *key = &s->key[r->key];
    const struct quorum_rule *rule = &s->rule[key->strict];
    const struct ring_walk *walk = &s->node[r->node].index.walk[key->partition];
    unsigned need = r->is_write ? (r->w != 0 ? r->w : rule->w) : (r->r != 0 ? r->r : rule->r);
    unsigned all = 0, primaries = 0, damaged = 0;

    if (r->is_write && r->dw > need)
        need = r->dw;
    if (reads_first(s, r) && rule->r > need)
        need = rule->r;
    /* At first the links are coming up. */
    uint32_t well =
        r->accepted_at < MS(600) ? 0 : well_connected(s, r->node, r->accepted_at - MS(500));

    for (unsigned i = 0; i < walk->count; i++) {
        bool in = (well >> walk->member[i] & 1) != 0 && answers(s, walk->member[i], r) &&
                  is_asked(s, walk->member[i], r, i < key->n);

        all += in;
        primaries += in && i < key->n;
        damaged += in && i < key->n && pages_are_missing(s, walk->member[i], r->key);
    }
    bool had_quorum = primaries >= r->pw && (key->strict ? primaries : all) >= need && well != 0;

    if (!excuse_if(EXCUSE_NO_QUORUM, !had_quorum) &&
        !excuse_if(EXCUSE_NO_PRIMARY, primaries == 0 && needs_primary(s, r, reply->status, well)) &&
        !excuse_if(EXCUSE_AT_LIMIT, reply->status == -ERR_BUSY || reply->status == -ERR_SIBLINGS) &&
        !excuse_if(EXCUSE_LOST_MESSAGE, s->net.lost_at[r->key] >= r->accepted_at) &&
        !excuse_if(EXCUSE_STALLED_PULL, pages_pull_stalled_since(s, r->key, r->accepted_at)) &&
        !excuse_if(EXCUSE_RING_CHANGE, has_met_ring_change(s, r) && lacks_owner(s, r, well)) &&
        !excuse_if(EXCUSE_LOST_PAGE, damaged > 0 && damaged == primaries))
        sim_fail(s,
                 "%s: request %u failed with %s (need %u got %u) although %u nodes, %u of them "
                 "primaries, were there for it",
                 key->name, r->token, err_name(reply->status), reply->need, reply->got, all,
                 primaries);
}

/* Simulated data centres: see dcs.h. */
#include "tests/gossip/dcs.h"

#include "base/check.h"
#include "base/number.h"
#include "core/member/member_split.h"
#include "core/ring/datacenter.h"

#define STEP_US (SECOND / 4)

static void require(struct dcs *w, bool condition, const char *text)
{
    if (!condition && w->failure == NULL)
        w->failure = text;
}

/* ---- invariants ---- */

static void check_suspicions(struct dcs *w, unsigned i)
{
    const struct dc *own = &w->dc[w->node[i].dc];

    for (unsigned k = 0; k < w->nodes; k++) {
        int state = kit_state(&w->kit, i, k);

        if (!w->kit.node[k].up || (state != MEMBER_SUSPECT && state != MEMBER_FAULTY))
            continue;
        require(w, w->node[k].dc != w->node[i].dc, "a running local node is suspected");
        require(w, own->ever_cut >> w->node[k].dc & 1,
                "a running remote node is suspected without a cut between the two data centres");
    }
}

static void on_changed(struct kit_node *n)
{
    struct dcs *w = n->kit->user;

    if (w->strict)
        check_suspicions(w, (unsigned)(n - n->kit->node));
}

static bool dc_has_done(const struct dcs *w, unsigned dc, enum datacenter_state state)
{
    FOR_NODES (i, w, dc) {
        if (!(w->node[i].done >> state & 1))
            return false;
    }
    return true;
}

static void check_own_state(struct dcs *w, unsigned i, enum datacenter_state state)
{
    const struct member_site *ring = &w->kit.node[i].m.ring.datacenter;
    const struct dc_node *n = &w->node[i];
    struct dc *own = &w->dc[n->dc];
    bool rose = state == n->state + 1u;

    if (own->id == 0)
        own->id = ring->id;
    require(w, ring->id == 0 || ring->id == own->id, "the nodes of a data centre have two IDs");
    require(w, state != DATACENTER_REMOVED || own->removed,
            "a data centre obeys the list of one that was removed");
    if (rose &&
        (state == DATACENTER_ACTIVE || state == DATACENTER_DRAINING || state == DATACENTER_LEFT))
        require(w, dc_has_done(w, n->dc, n->state),
                "a data centre's state rose before all its nodes were done");
}

static void check_view(struct dcs *w, unsigned i)
{
    static struct ring_view view;
    const struct membership *m = &w->kit.node[i].m;

    member_view(m, &view);
    require(w, ring_view_valid(&view), "a view is not valid");
    for (unsigned s = 0; s < w->count; s++) {
        const struct datacenter_entry *e = datacenter_list_find(&m->datacenters.list, w->dc[s].id);
        uint8_t at = w->dc[s].id != 0 ? datacenter_find(&view, w->dc[s].id) : DATACENTER_NONE;

        if (e != NULL && datacenter_entry_is_gone(e))
            w->node[i].gone |= (uint8_t)(1u << s);
        require(w, at == DATACENTER_NONE || at == 0 || !(w->node[i].gone >> s & 1),
                "a data centre that was gone has returned");
    }
    for (uint16_t k = 0; k < view.member_count; k++)
        require(w,
                view.members[k].datacenter[0] == 0 ||
                    strcmp(view.members[k].datacenter, w->dc[w->node[i].dc].name) == 0,
                "a ring has a node of another data centre");
}

/* ---- nodes ---- */

/* What gossipd does. The node's part in a state takes a random time. */
static void step_node(struct dcs *w, unsigned i)
{
    struct kit_node *k = &w->kit.node[i];
    struct dc_node *n = &w->node[i];
    enum datacenter_state state = member_datacenter_state(&k->m);
    uint64_t now_us = w->kit.now_us;

    check_own_state(w, i, state);
    if (state != n->state)
        n->done_at_us = now_us + dcs_draw(w, 10 * SECOND);
    n->state = (uint8_t)state;
    n->done |= (uint32_t)(now_us >= n->done_at_us) << state;
    member_datacenter_step(&k->m, now_us >= n->done_at_us, 0, now_us);
    if (k->m.ring.epoch != 0 && !w->strict)
        check_view(w, i);
    n->exited =
        state == DATACENTER_REMOVED || (state == DATACENTER_LEFT && now_us >= n->done_at_us &&
                                        member_datacenter_is_confirmed(&k->m));
    if (n->exited)
        dcs_stop(w, i);
}

void dcs_run(struct dcs *w, uint64_t us)
{
    for (uint64_t end_us = w->kit.now_us + us; w->kit.now_us < end_us;) {
        kit_run(&w->kit, min_u64(STEP_US, end_us - w->kit.now_us), NULL, NULL);
        for (unsigned i = 0; i < w->nodes; i++) {
            require(w, !w->kit.node[i].refused, "a node was refused");
            if (w->kit.node[i].up)
                step_node(w, i);
            require(w, !w->strict || !w->kit.node[i].up || w->kit.node[i].m.health == 0,
                    "a remote failure has lengthened the local timeouts");
        }
    }
}

bool dcs_await(struct dcs *w, uint64_t us, bool (*condition)(const struct dcs *w))
{
    for (uint64_t end_us = w->kit.now_us + us; !condition(w); dcs_run(w, STEP_US))
        if (w->kit.now_us >= end_us)
            return false;
    return true;
}

unsigned dcs_add(struct dcs *w, const char *name, unsigned nodes)
{
    ASSERT(w->count < DCS && nodes <= DC_NODES);
    struct dc *s = &w->dc[w->count];

    *s = (struct dc){.first = w->nodes, .count = nodes, .seeds = ((1ull << nodes) - 1) << w->nodes};
    if (name != NULL)
        memmove(s->name, name, sizeof s->name);
    else
        snprintf(s->name, sizeof s->name, "dc%c", '1' + w->count);
    w->nodes += nodes;
    FOR_NODES (i, w, w->count) {
        kit_start(&w->kit, i);
        w->kit.node[i].up = false;
        w->kit.node[i].site = (uint8_t)w->count;
        memcpy(w->kit.node[i].self.datacenter, s->name, sizeof s->name);
        w->node[i].dc = w->count;
    }
    return w->count++;
}

void dcs_start(struct dcs *w, unsigned node)
{
    static const struct member_endpoint nowhere = {.address = "saved"};
    static const struct node_id nobody;
    struct kit *k = &w->kit;
    struct slice in = buf_slice(&w->node[node].disk);
    struct gossip g;

    k->conf.seed_count = 0;
    for (unsigned i = 0; i < w->nodes; i++) {
        if (!(w->dc[w->node[node].dc].seeds >> i & 1))
            continue;
        struct member_endpoint *seed = &k->conf.seeds[k->conf.seed_count++];

        memcpy(seed->address, k->node[i].self.address, sizeof seed->address);
        seed->port = k->node[i].self.gossip_port;
    }
    kit_run(k, 1000, NULL, NULL); /* a new incarnation */
    kit_boot(k, node);
    while (in.len > 0 && msg_codec_next_gossip(&in, &g) == 0)
        member_receive(&k->node[node].m, &nobody, &nowhere, &g, k->now_us);
    member_split_begin_check(&k->node[node].m, false, k->now_us);
}

void dcs_stop(struct dcs *w, unsigned node)
{
    struct kit_node *n = &w->kit.node[node];

    if (!n->up)
        return;
    buf_clear(&w->node[node].disk);
    member_tell_all(&n->m, kit_append, &w->node[node].disk);
    n->up = false;
}

bool dcs_commit(struct dcs *w, unsigned node, enum ring_change_kind kind, unsigned dc)
{
    struct membership *m = &w->kit.node[node].m;
    struct datacenter_plan plan;
    struct ring_change change;
    uint32_t at;

    if (!w->kit.node[node].up || m->ring.epoch == 0 ||
        member_datacenter_change(m, kind, w->dc[dc].name, &change) != 0)
        return false;
    member_unstage(m);
    if (member_stage(m, &change, &at) != 0)
        return false;
    member_datacenter_plan(m, &change, 1, &plan);
    return member_datacenter_commit(m, plan.id, &plan) == 0;
}

/* ---- faults ---- */

void dcs_cut_one_way(struct dcs *w, unsigned from, unsigned to)
{
    w->kit.cut[from] |= (uint8_t)(1u << to);
    w->dc[from].ever_cut |= (uint8_t)(1u << to);
    w->dc[to].ever_cut |= (uint8_t)(1u << from);
}

void dcs_cut(struct dcs *w, unsigned a, unsigned b)
{
    dcs_cut_one_way(w, a, b);
    dcs_cut_one_way(w, b, a);
}

void dcs_isolate(struct dcs *w, unsigned dc)
{
    for (unsigned other = 0; other < w->count; other++)
        if (other != dc)
            dcs_cut(w, dc, other);
}

void dcs_cut_at_random(struct dcs *w)
{
    unsigned a = dcs_draw(w, w->count), b = (a + 1 + dcs_draw(w, w->count - 1)) % w->count;
    unsigned how = dcs_draw(w, 4);

    if (how == 0)
        dcs_cut_one_way(w, a, b);
    else if (how == 1)
        dcs_cut(w, a, b);
    else
        dcs_isolate(w, a);
}

void dcs_heal(struct dcs *w)
{
    memset(w->kit.cut, 0, sizeof w->kit.cut);
}

static bool should_run(const struct dcs *w, unsigned i)
{
    return !w->node[i].exited && !w->dc[w->node[i].dc].stopped;
}

void dcs_disturb(struct dcs *w, uint64_t us)
{
    for (uint64_t end_us = w->kit.now_us + us; w->kit.now_us < end_us;) {
        unsigned fault = dcs_draw(w, 8), i = dcs_draw(w, w->nodes);

        if (fault == 0 && w->count > 1)
            dcs_cut_at_random(w);
        else if (fault == 1)
            dcs_heal(w);
        else if (fault == 2)
            dcs_stop(w, i);
        else if (!w->kit.node[i].up && should_run(w, i))
            dcs_start(w, i);
        dcs_run(w, dcs_draw(w, dcs_draw(w, 2) ? SECOND / 10 : 3 * SECOND));
    }
    dcs_heal(w);
    for (unsigned i = 0; i < w->nodes; i++)
        if (!w->kit.node[i].up && should_run(w, i))
            dcs_start(w, i);
}

/* ---- conditions ---- */

bool dcs_are_connected(const struct dcs *w)
{
    for (unsigned a = 0; a < w->nodes; a++) {
        for (unsigned b = 0; b < w->nodes && w->kit.node[a].up; b++) {
            const struct member_row *row = member_find(&w->kit.node[a].m, &w->kit.node[b].self.id);

            if (w->kit.node[b].up && (row == NULL || row->m.state != MEMBER_ALIVE))
                return false;
        }
    }
    return true;
}

static bool is_settled(const struct dcs *w, const struct membership *m)
{
    const struct datacenter_list *list = &m->datacenters.list;

    for (const struct datacenter_entry *e = list->entry; e < list->entry + list->count; e++)
        if (!datacenter_entry_is_gone(e) && e->state != DATACENTER_ACTIVE)
            return false;
    for (unsigned i = 0; i < w->nodes; i++) {
        const struct membership *other = &w->kit.node[i].m;

        if (w->kit.node[i].up && (!member_in_any_ring(m, &other->row[0].m.id) ||
                                  other->datacenters.list_digest != m->datacenters.list_digest))
            return false;
    }
    return m->ring.epoch != 0 && !m->split.checking &&
           (member_datacenter_state(m) == DATACENTER_ACTIVE ||
            member_datacenter_state(m) == DATACENTER_ACTIVE_ALONE);
}

bool dcs_are_settled(const struct dcs *w)
{
    for (unsigned i = 0; i < w->nodes; i++)
        if (w->kit.node[i].up && !is_settled(w, &w->kit.node[i].m))
            return false;
    return dcs_are_connected(w);
}

void dcs_open(struct dcs *w, uint64_t seed)
{
    static const uint64_t one_way_us[] = {1000, 40000, 150000, 450000};

    memset(w, 0, sizeof *w);
    kit_init(&w->kit, 0, seed);
    w->kit.conf.q_bits = 3;
    w->kit.changes = true;
    w->kit.distance_us = one_way_us[dcs_draw(w, 4)];
    w->kit.user = w;
    w->kit.changed = on_changed;
}

void dcs_close(struct dcs *w)
{
    for (unsigned i = 0; i < w->nodes; i++)
        buf_free(&w->node[i].disk);
    kit_free(&w->kit);
}

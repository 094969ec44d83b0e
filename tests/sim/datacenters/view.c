/* A node's ring view, laid out as member_view() does: the local ring, then the listed data centres. See datacenters.h. */
#include "tests/sim/datacenters/datacenters.h"

#include "base/check.h"
#include "core/protocol.h"

static void add_members(const struct sim *s, unsigned self, unsigned dc, const struct dc_ring *ring,
                        struct ring_view *v)
{
    for (unsigned i = 0; i < ring->count; i++) {
        unsigned n = s->dcs->dc[dc].first + i;
        bool faulty = (s->dcs->node[self].faulty >> n & 1) != 0;

        v->members[ring_node_count(v) + i] =
            (struct member){.id = s->node[n].id,
                            .workers = (uint16_t)s->workers,
                            .weight = ring->weight[i],
                            .state = ring->left[i] ? MEMBER_LEFT
                                     : faulty      ? MEMBER_FAULTY
                                                   : MEMBER_ALIVE,
                            .protocol = PROTOCOL_NEWEST,
                            .going = ring->going[i],
                            .written_off = ring->written_off[i],
                            .unfinished = ring->left[i] && !(s->removed >> n & 1),
                            .site = v->remote_datacenters};
    }
}

void view_of_ring(const struct sim *s, unsigned self, const struct dc_ring *ring,
                  struct ring_view *v)
{
    unsigned first = dc_of(s, self)->first;

    v->epoch = ring->epoch;
    v->proposer = s->node[first + ring->proposer].id;
    v->q_bits = DC_Q_BITS;
    v->n = DC_REPLICAS;
    v->self = (uint16_t)(self - first);
    v->member_count = v->remote_count = v->remote_datacenters = 0;
    add_members(s, self, s->node[self].site, ring, v);
    v->member_count = ring->count;
    memcpy(v->owner, ring->owner, sizeof ring->owner);
    memcpy(v->next, ring->next, sizeof ring->next);
}

struct dc_ring view_to_ring(const struct ring_view *v)
{
    struct dc_ring ring = {.epoch = v->epoch,
                           .proposer = (uint8_t)ring_find(v, &v->proposer),
                           .count = (uint8_t)v->member_count};

    ASSERT(ring.count <= DC_NODES && ring.proposer < ring.count);
    for (unsigned i = 0; i < ring.count; i++) {
        ring.going[i] = v->members[i].going;
        ring.left[i] = v->members[i].state == MEMBER_LEFT;
        ring.written_off[i] = v->members[i].written_off;
        ring.weight[i] = v->members[i].weight;
    }
    memcpy(ring.owner, v->owner, sizeof ring.owner);
    memcpy(ring.next, v->next, sizeof ring.next);
    return ring;
}

static void add_datacenter(const struct sim *s, unsigned self, unsigned dc, struct ring_view *v)
{
    const struct knowledge *known = &s->dcs->node[self].known;
    const struct dc_ring *ring = &known->ring[dc];
    struct ring_datacenter *d = &v->datacenters[++v->remote_datacenters];

    d->id = site_id(dc);
    d->state = known->state[dc];
    d->n = DC_REPLICAS;
    d->first = ring_node_count(v);
    d->count = ring->count;
    d->epoch = ring->epoch;
    d->proposer = s->node[s->dcs->dc[dc].first + ring->proposer].id;
    for (unsigned p = 0; p < DC_PARTITIONS; p++) {
        d->owner[p] = (uint16_t)(d->first + ring->owner[p]);
        d->next[p] = (uint16_t)(d->first + ring->next[p]);
    }
    add_members(s, self, dc, ring, v);
    v->remote_count += ring->count;
}

void view_publish(struct sim *s, unsigned n)
{
    struct node *node = &s->node[n];
    struct ring_view *v = &node->view;
    const uint8_t *state = s->dcs->node[n].known.state;
    uint64_t epoch = v->epoch, list = datacenter_list_hash(v);

    view_of_ring(s, n, dc_own_ring(s, n), v);
    v->datacenters[0].id = site_id(node->site);
    v->datacenters[0].state = state[node->site];
    for (unsigned dc = 0; dc < s->dcs->count; dc++)
        if (dc != node->site && dc_is_listed(state[node->site]) && dc_is_listed(state[dc]))
            add_datacenter(s, n, dc, v);
    change_set_phases(s, n);
    ASSERT(ring_view_valid(v));
    if (v->epoch != epoch || datacenter_list_hash(v) != list)
        s->dcs->node[n].topology_us = s->now;
    for (unsigned other = 0; other < s->nodes; other++)
        node->member_of[other] = RING_NO_OWNER;
    for (uint16_t member = 0; member < ring_node_count(v); member++)
        node->member_of[node_at(s, n, member)] = member;
    v->version++;
    ring_index_build(v, v->n, &node->index);
    sim_trace(s, "view", n, v->epoch, v->remote_datacenters << 4 | v->datacenters[0].state);
    repair_view(s, n);
    node_publish(s, n);
}

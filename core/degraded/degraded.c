/* The detector's entry points: its clock, its neighbours, and the result of all reports. See degraded.h. */
#include "core/degraded/degraded_impl.h"

#include <string.h>

#define LAG_MAX_MS 1000u

void degraded_init(struct degraded *d, const struct degraded_host *host,
                   const struct ring_view *view, uint64_t wall_ms, uint64_t seed)
{
    memset(d, 0, sizeof *d);
    d->host = *host;
    d->view = view;
    d->first_sequence = (uint32_t)seed;
    d->first_version = wall_ms;
}

bool degraded_applies(const struct ring_view *view)
{
    unsigned members = 0;

    if (view->self >= view->member_count || view->members[view->self].state == MEMBER_LEFT)
        return false;
    for (uint16_t i = 0; i < view->member_count; i++) {
        const struct member *m = &view->members[i];

        members += m->state != MEMBER_LEFT && m->protocol != 0;
    }
    return members >= 3;
}

static void add_neighbour(struct degraded *d, uint16_t member)
{
    if (member == d->view->self || d->view->members[member].protocol == 0)
        return;
    for (uint16_t i = 0; i < d->neighbour_count; i++)
        if (d->neighbours[i] == member)
            return;
    ASSERT(d->neighbour_count < DEGRADED_NEIGHBOURS);
    d->neighbours[d->neighbour_count++] = member;
}

/* The relation is symmetric. In a small cluster it covers all links. In a large one, growing strides keep the paths of reports short. */
static void choose_neighbours(struct degraded *d)
{
    const struct ring_view *v = d->view;
    uint16_t present[LIMIT_MEMBERS], count = 0, own = 0;

    for (uint16_t i = 0; i < ring_node_count(v); i++)
        if (!node_id_equal(&d->peers[i].id, &v->members[i].id))
            d->peers[i] = (struct degraded_peer){.id = v->members[i].id};
    for (uint16_t i = 0; i < v->member_count; i++) {
        if (i == v->self)
            own = count;
        if (v->members[i].state != MEMBER_LEFT)
            present[count++] = i;
    }
    ASSERT(count >= 3 && present[own] == v->self);
    d->members = count;
    d->neighbour_count = 0;
    for (unsigned i = 0, stride = 1; i < DEGRADED_NEIGHBOURS / 2; i++) {
        add_neighbour(d, present[(own + stride) % count]);
        add_neighbour(d, present[(own + count - stride % count) % count]);
        stride = count <= 4 * DEGRADED_NEIGHBOURS ? stride + 1 : stride * 3;
    }
}

/* If more than a minority reports itself as degraded, all nodes pick the same: current faults first, then disks. */
static void decide(struct degraded *d)
{
    unsigned room = COORD_BUG(DEGRADED_MAJORITY) ? d->members : (d->members - 1u) / 2;

    for (uint16_t i = 0; i < d->view->member_count; i++)
        d->causes[i] =
            degraded_report_of(d, i)->cause == DEGRADED_LINK ? DEGRADED_LINK : DEGRADED_NO;
    for (uint16_t i = d->view->member_count; i < ring_node_count(d->view); i++)
        d->causes[i] =
            degraded_state_is_avoided(&d->peers[i].remote_link) ? DEGRADED_LINK : DEGRADED_NO;
    for (int recovering = 0; recovering <= 1; recovering++) {
        for (enum degraded_cause cause = DEGRADED_DISK; cause > DEGRADED_LINK; cause--) {
            for (uint16_t i = 0; i < d->view->member_count && room > 0; i++) {
                const struct degraded_report *r = degraded_report_of(d, i);

                if (r->cause != cause || r->recovering != recovering)
                    continue;
                d->causes[i] = (uint8_t)cause;
                room--;
            }
        }
    }
}

void degraded_tick(struct degraded *d, const struct degraded_sample *sample, uint64_t clock_ms)
{
    ASSERT(clock_ms >= d->tick_ms);
    uint64_t passed_ms = d->ticks++ == 0 ? DEGRADED_TICK_MS : clock_ms - d->tick_ms;
    uint32_t elapsed_ms = (uint32_t)min_u64(passed_ms, DEGRADED_TICK_MS);

    d->tick_ms = clock_ms;
    d->now_ms += elapsed_ms;
    d->lag_ms = (uint32_t)clamp_u64(passed_ms - elapsed_ms, d->lag_ms * 7 / 8, LAG_MAX_MS);
    choose_neighbours(d);
    for (uint16_t i = 0; i < d->neighbour_count; i++)
        degraded_meter_add_segments(&d->peers[d->neighbours[i]].meter,
                                    sample->segments[d->neighbours[i]]);
    degraded_judge_self(d, sample, elapsed_ms);
    degraded_heartbeat_send_all(d);
    decide(d);
}

int degraded_receive(struct degraded *d, const struct node_id *sender,
                     const struct gossip_HEARTBEAT *m, uint64_t clock_ms)
{
    /* The two nodes may have different rings for a moment. */
    if (d->members == 0 || m->to != d->view->self || m->from == m->to ||
        m->from >= d->view->member_count || !node_id_equal(&d->peers[m->from].id, sender))
        return 0;
    int rc = degraded_heartbeat_take(d, m->from, m, clock_ms);

    /* While nodes disagree, a key has two coordinators. So a change does not wait for the next tick. */
    decide(d);
    return rc;
}

bool degraded_wants_probe(const struct degraded *d)
{
    return d->probing;
}

enum degraded_cause degraded_cause_of(const struct degraded *d, uint16_t member)
{
    ASSERT(member < ring_node_count(d->view));
    return node_id_equal(&d->peers[member].id, &d->view->members[member].id) ? d->causes[member]
                                                                             : DEGRADED_NO;
}

bool degraded_is_recovering(const struct degraded *d, uint16_t member)
{
    return degraded_report_of(d, member)->recovering;
}

bool degraded_link_is_bad(const struct degraded *d, uint16_t a, uint16_t b)
{
    return degraded_link_is_reported(d, a, b) && degraded_link_is_reported(d, b, a);
}

bool degraded_remote_link_is_bad(const struct degraded *d, uint16_t local, uint16_t remote)
{
    return degraded_link_is_reported(d, local, remote) &&
           d->view->members[remote].state < MEMBER_FAULTY &&
           (!degraded_link_is_reported(d, d->view->self, remote) ||
            degraded_neighbour_reaches(d, remote));
}

const char *degraded_cause_name(enum degraded_cause cause)
{
    static const char *const names[] = {"no", "link", "network", "disk"};

    ASSERT(cause <= DEGRADED_DISK);
    return names[cause];
}

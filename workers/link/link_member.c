/* The links to the workers of one other node, and what they show about the whole node. Runs in a worker.
 *
 * The permanent link to the partner (core/ring/pairing.h) watches the node. Its failure alone proves little,
 * because one worker may have crashed. So a link to a second worker, the scout, opens as soon as the partner is
 * in trouble. If the scout fails too, and no other link works, the node is lost: its workers without a link count
 * as unreachable, until any link works again. */
#include "base/check.h"
#include "core/ring/pairing.h"
#include "workers/link/link_impl.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct link *link_member_link(struct link_member *m, uint16_t worker)
{
    ASSERT(worker < m->workers);
    if (m->links[worker] == NULL)
        m->links[worker] = link_out_new(m, worker);
    return m->links[worker];
}

static uint16_t next_scout(const struct link_member *m, uint16_t after)
{
    uint16_t next = (uint16_t)((after + 1) % m->workers);

    return next != m->partner ? next : (uint16_t)((next + 1) % m->workers);
}

void link_member_open(struct link_member *m, const struct member *from)
{
    const struct link_set_conf *conf = &m->set->conf;
    bool complete = (m->links = calloc(from->workers, sizeof(struct link *))) != NULL;

    ASSERT(m->workers == 0 && from->workers > 0);
    snprintf(m->address, sizeof m->address, "%s", from->address);
    m->port = from->peer_port;
    m->partner = pairing_partner(conf->worker, from->workers);
    m->workers = complete ? from->workers : 0;
    for (uint16_t w = 0; complete && w < m->workers; w++)
        if (pairing_holds(conf->worker, conf->workers, w, m->workers))
            complete = link_member_link(m, w) != NULL;
    if (!complete) {
        log_error("cannot connect to %s: out of memory", from->name);
        link_member_close(m);
        return;
    }
    m->scout = next_scout(m, m->partner);
    for (uint16_t w = 0; w < m->workers; w++)
        if (m->links[w] != NULL && m->links[w]->parked)
            link_out_connect(m->links[w]);
}

void link_member_close(struct link_member *m)
{
    for (uint16_t w = 0; w < m->workers; w++)
        if (m->links[w] != NULL)
            link_out_free(m->links[w]);
    ASSERT(m->permanent_up == 0 && m->broken == 0);
    free(m->links);
    *m = (struct link_member){.set = m->set, .index = m->index, .site = m->site, .id = m->id};
}

bool link_member_needs(const struct link_member *m, const struct link *l)
{
    const struct link *partner = m->links[m->partner];

    return l->permanent ||
           (l->worker == m->scout && (partner->failed || partner->broken || partner->leaving));
}

uint64_t link_member_timeout_us(const struct link_member *m)
{
    uint64_t timeout_us = m->set->conf.peer_timeout_ms * 1000ull;

    if (m->site != 0)
        return m->set->conf.remote_timeout_ms * 1000ull + 2ull * m->round_trip.longest_us;
    /* A node that has never answered may be far. */
    if (m->round_trip.measured_us == 0)
        return timeout_us + timeout_us / 2;
    return timeout_us + 2ull * m->round_trip.longest_us;
}

void link_member_count_bytes(const struct link_member *m, uint64_t out, uint64_t in)
{
    struct link_set *s = m->set;

    s->site[m->site].bytes_out += out;
    s->site[m->site].bytes_in += in;
    if (m->site != 0) {
        s->stats.remote_bytes_out += out;
        s->stats.remote_bytes_in += in;
    }
}

void link_member_scout(struct link_member *m)
{
    struct link *scout = link_member_link(m, m->scout);

    if (scout != NULL && scout->parked)
        link_out_connect(scout);
    else if (scout != NULL)
        link_out_probe(scout);
}

static bool is_overdue(const struct link *l, uint64_t now_us)
{
    return l->waiting_us != 0 && now_us > l->waiting_us + link_member_timeout_us(l->member) / 2;
}

/* The scout starts later than the partner. It gets only half of the timeout if the partner is silent, so that a
 * frozen node is lost at the moment when its partner is. */
static bool looks_lost(const struct link_member *m)
{
    const struct link *partner = m->links[m->partner];
    uint64_t now_us = loop_now_us(m->set->loop);

    if (!partner->failed || m->links[m->scout] == NULL)
        return false;
    for (uint16_t w = 0; w < m->workers; w++) {
        const struct link *l = m->links[w];

        if (l != NULL && !l->failed && !(partner->silent && is_overdue(l, now_us)))
            return false;
    }
    return true;
}

void link_member_judge(struct link_member *m)
{
    struct link_set *s = m->set;

    if (!m->lost && looks_lost(m)) {
        m->lost = true;
        m->down = false;
    }
    if (!m->lost || m->down || m->links[m->partner]->silent)
        return;
    m->down = true;
    /* Nothing is in flight to these workers, but one may be known as a group's leader or have subscribers. */
    for (uint16_t w = 0; w < m->workers; w++)
        if (m->links[w] == NULL)
            s->events.on_down(s->events.arg, m->index, w);
}

void link_member_failed(struct link_member *m, const struct link *l)
{
    if (l->worker == m->partner) {
        /* Both watched workers may hang in a node that runs, so the others get their turn as the scout. */
        if (m->lost && !l->refused && !l->leaving)
            m->scout = next_scout(m, m->scout);
        link_member_scout(m);
    }
    link_member_judge(m);
}

void link_member_retry(struct link_member *m)
{
    for (uint16_t w = 0; m->broken > 0 && w < m->workers; w++)
        if (m->links[w] != NULL && m->links[w]->broken)
            link_out_retry(m->links[w]);
    if (m->links[m->scout] != NULL) /* it may close now */
        link_out_retry(m->links[m->scout]);
}

static bool is_gone(const struct link *l)
{
    return l != NULL && (l->refused || l->leaving);
}

bool link_member_ended(const struct link_member *m)
{
    return m->workers > 0 && is_gone(m->links[m->partner]) && is_gone(m->links[m->scout]);
}

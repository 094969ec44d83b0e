/* The simulator: does a read that has found a replica stale repair it? */
#include "tests/sim/sim.h"

#include "base/check.h"
#include "base/err.h"
#include "tests/sim/excuse.h"
#include "tests/sim/pages.h"

#include <stdlib.h>
#include <string.h>

struct stale { /* a replica that a read has found */
    unsigned key, reader, replica;
    uint64_t found_at;
    struct blob *whole; /* what the reader had */
    struct stale *next;
};

void oracle_read_sent(struct sim *s, const struct worker *from, uint64_t request)
{
    for (unsigned i = 0; i < 256; i++)
        if (s->reads[i].worker == from && s->reads[i].request == request)
            return;
    s->reads[s->reads_at].worker = from;
    s->reads[s->reads_at].request = request;
    s->reads[s->reads_at].at = s->now;
    s->reads_at = (s->reads_at + 1) % 256;
}

bool oracle_is_away(const struct sim *s, unsigned node, unsigned k)
{
    uint64_t horizon_ms;

    return repair_standing(&s->node[node].worker[worker_of_key(s, node, k)], s->key[k].partition,
                           &horizon_ms) == STANDING_AWAY;
}

static void check_repaired(struct sim *s, const struct event *e)
{
    struct stale *stale = e->p;
    const struct image *image = &s->node[stale->replica].disk.live;
    bool well = node_well_since(s, stale->reader, stale->found_at) &&
                node_well_since(s, stale->replica, stale->found_at) &&
                net_well_since(s, stale->reader, stale->replica, stale->found_at) &&
                s->node[stale->reader].view.members[stale->replica].state < MEMBER_FAULTY;

    /* A damaged record that the replica has dropped since is for anti-entropy to bring back. */
    bool damaged = image->damaged[stale->key] != SOUND ||
                   s->node[stale->replica].disk.mended_us[stale->key] >= stale->found_at ||
                   pages_are_missing(s, stale->reader, stale->key);

    if (well && !oracle_is_away(s, stale->replica, stale->key) &&
        !check_buried(s, stale->key, stale->whole)) {
        bool missed = !oracle_covers(s, stale->key, stale->whole, image->object[stale->key]);
        bool stalled = pages_pull_stalled_since(s, stale->key, stale->found_at);

        if (!excuse_if(EXCUSE_DAMAGED_REPAIR, missed && damaged) &&
            !excuse_if(EXCUSE_STALLED_REPAIR, missed && stalled) && missed)
            sim_fail(s, "%s: a read by node %u has found node %u stale and has not repaired it",
                     s->key[stale->key].name, stale->reader, stale->replica);
    }
    struct stale **link = &s->stale;

    while (*link != stale)
        link = &(*link)->next;
    *link = stale->next;
    free(stale->whole);
    free(stale);
}

static struct blob *copy_of(const struct blob *b)
{
    struct blob *copy = malloc(sizeof *b + b->len);

    ASSERT(copy != NULL);
    memcpy(copy, b, sizeof *b + b->len);
    return copy;
}

void oracle_read_done(struct sim *s, struct worker *to, unsigned from,
                      const struct msg_READ_DONE *m)
{
    static struct object o;
    struct slice key;
    unsigned i = 0, k = 0;

    /* Only full answers name their key. Those that come in time for the reader, whatever it does. */
    if (s->ring != NULL || s->dcs != NULL || m->status != 0 || m->object.len == 0 ||
        s->net.loss > 0 || s->net.duplicate > 0 || object_peek_key(m->object, &key) != 0)
        return;
    while (i < 256 && (s->reads[i].worker != to || s->reads[i].request != m->request))
        i++;
    if (i == 256 || s->now - s->reads[i].at > s->conf.replica_ms * 1800ull)
        return;
    while (!slice_equal(s->key[k].slice, key))
        k++;
    const struct ring_walk *walk = &s->node[s->reference].index.walk[s->key[k].partition];
    const struct image *image = &s->node[to->node].disk.live;
    bool primary = false;

    for (unsigned p = 0; p < s->key[k].n; p++)
        primary |= walk->member[p] == from;
    if (!primary || image->object[k] == NULL || image->damaged[k] != SOUND ||
        pages_are_missing(s, to->node, k) || oracle_is_away(s, to->node, k) ||
        oracle_is_away(s, from, k))
        return;
    if (object_open(&o, slice_of(image->object[k]->bytes, image->object[k]->len)) != 0 ||
        object_digest(&o) == m->digest)
        return;
    struct stale *stale = malloc(sizeof *stale);

    ASSERT(stale != NULL);
    *stale = (struct stale){k, to->node, from, s->now, copy_of(image->object[k]), s->stale};
    s->stale = stale;
    sim_after(s, SEC(2), check_repaired, stale, 0, 0);
}

/* Where a key lives, which rule holds for it, and how to reach its replicas. It calls no other file of this folder. */
#include "core/available/coord/coord_impl.h"

#include "base/err.h"
#include "core/ring/datacenter.h"

static const struct quorum_rule *rule_for(const struct coord *c, struct slice key)
{
    const struct quorum_rule *best = &c->conf.rules[0];

    for (uint32_t i = 1; i < c->conf.rule_count; i++) {
        const struct quorum_rule *rule = &c->conf.rules[i];

        if (rule->prefix.len >= best->prefix.len && slice_has_prefix(key, rule->prefix))
            best = rule;
    }
    return best;
}

uint8_t coord_replicas(const struct coord *c, struct slice key)
{
    return rule_for(c, key)->n;
}

int coord_check_mergeable(const struct coord *c, struct slice key)
{
    return rule_for(c, key)->no_mergeable_types ? -ERR_DENIED : 0;
}

uint16_t coord_worker_at(const struct coord *c, uint16_t member, uint32_t partition)
{
    return ring_worker_of(partition, c->view->members[member].workers);
}

bool coord_locate(const struct coord *c, struct slice key, struct place *out)
{
    if (c->view == NULL || c->view->epoch == 0)
        return false;
    out->partition = position_partition(&out->pos, c->view->q_bits);
    out->epoch = c->view->epoch;
    out->proposer = &c->view->proposer;
    out->other =
        c->index->other[out->partition].count > 0 ? &c->index->other[out->partition] : NULL;
    out->phase = c->view->phase[out->partition];
    out->rule = rule_for(c, key);
    coord_set_walk(c, out, &c->index->walk[out->partition]);
    out->mine = c->view->self != RING_NO_OWNER &&
                coord_worker_at(c, c->view->self, out->partition) == c->worker;
    return out->walk->count > 0;
}

bool coord_place(const struct coord *c, struct slice key, struct place *out)
{
    out->pos = position_of(key);
    return coord_locate(c, key, out);
}

uint8_t coord_target_of(const struct request *r, uint8_t count, uint16_t member)
{
    uint8_t i = 0;

    while (i < count && r->member[i] != member)
        i++;
    return i;
}

enum standing coord_standing(const struct coord *c, uint32_t partition, uint64_t *horizon_ms)
{
    enum standing standing = STANDING_WHOLE;

    *horizon_ms = 0;
    if (c->host.standing != NULL)
        standing = (enum standing)c->host.standing(c->host.arg, partition, horizon_ms);
    if (!COORD_BUG(CLOCK_BELIEVED))
        *horizon_ms = horizon_believed(*horizon_ms, c->conf.late_after_ms, c->wall_ms);
    if (standing == STANDING_AWAY && COORD_BUG(AWAY_SERVES))
        return STANDING_WHOLE;
    if (standing == STANDING_MISSING && COORD_BUG(NOTHING_COUNTS))
        return STANDING_WHOLE;
    return standing;
}

int coord_send(struct coord *c, uint16_t member, uint16_t worker, const struct msg *m)
{
    if (!c->host.reachable(c->host.arg, member, worker))
        return -ERR_UNAVAILABLE;
    return c->host.send(c->host.arg, member, worker, m);
}

void coord_tell(struct coord *c, const struct asker *asker, const struct msg *m)
{
    if (COORD_BUG(FAULTY_NOT_TOLD) && !c->host.reachable(c->host.arg, asker->member, asker->worker))
        return;
    if (!asker->muted)
        c->host.send(c->host.arg, asker->member, asker->worker, m);
}

/* Inlined, it would slow the requests of a cluster with one data centre. */
[[gnu::noinline]] int coord_keep_remote_hints(struct coord *c, uint32_t partition,
                                              const struct position *pos, size_t bytes,
                                              bool shrinks)
{
    for (uint8_t dc = 1; dc < datacenter_count(c->view); dc++) {
        const struct ring_datacenter *d = &c->view->datacenters[dc];

        if (d->state == DATACENTER_DRAINING) /* it will never serve a client again */
            continue;
        int rc = c->host.remote_hint_add(c->host.arg, partition, d->id, pos, bytes, shrinks);

        /* Hints are capped, writes are not: anti-entropy carries this one. */
        if (rc != 0 && rc != -ERR_LIMIT)
            return rc;
    }
    return 0;
}

/* The life and the turns of a worker's router and coordinator. */
#include "core/linearizable/shard/shard_router.h"

#include "core/linearizable/shard/shard_txn.h"

#include <stdlib.h>

struct shard_router *shard_router_of(struct group_set *s)
{
    if (s->shards == NULL && (s->shards = calloc(1, sizeof *s->shards)) != NULL) {
        s->shards->set = s;
        s->shards->budget.limit = s->options.coordinator_bytes;
        s->shards->coordinator = s->host.random_bits(s->host.context);
        rand_seed(&s->shards->scripts.rand, s->shards->coordinator);
    }
    return s->shards;
}

void shard_close(struct group_set *s)
{
    if (s->shards == NULL)
        return;
    shard_txn_close(s->shards);
    shard_wait_close(s->shards);
    shard_admin_close(s->shards);
    shard_split_close(s->shards);
    shard_repair_close(s->shards);
    shard_route_close(s->shards);
    shard_rows_free(&s->shards->scripts);
    for (uint32_t database = 0; database < LIMIT_DATABASES; database++)
        free(s->shards->ledgers[database]);
    buf_free(&s->shards->payload);
    free(s->shards);
    s->shards = NULL;
}

uint32_t shard_pending(const struct group_set *s)
{
    return s->shards != NULL ? s->shards->unanswered + s->shards->queued : 0;
}

void shard_on_reply(struct group_set *s, uint64_t token, int status, struct slice reply)
{
    uint64_t serial = (token & ~SHARD_TOKEN_KINDS) >> LIMIT_SHARD_BITS;

    ASSERT(s->shards != NULL);
    if (token & SHARD_WATCH_TOKEN)
        shard_wait_on_reply(s->shards, serial, token % LIMIT_SHARDS, status, reply);
    else if (token & SHARD_ADMIN_TOKEN)
        shard_admin_on_reply(s->shards, serial, status, reply);
    else if (token & SHARD_COPY_TOKEN)
        shard_copy_on_reply(s->shards, serial, token % LIMIT_SHARDS, status, reply);
    else if (token & SHARD_REPAIR_TOKEN)
        shard_repair_on_reply(s->shards, (uint32_t)serial, status, reply);
    else if (token & SHARD_INQUIRY_TOKEN)
        shard_inquiry_on_reply(s->shards, serial, status, reply);
    else if (token != SHARD_NO_TOKEN)
        shard_txn_on_reply(s->shards, serial, token % LIMIT_SHARDS, status, reply);
}

void shard_on_wake(struct group_set *s, const struct group_msg_WAKE *m)
{
    struct group_forwarder *f = &s->forwarders[m->group];

    if (m->coordinator != f->id)
        shard_txn_on_wake(s, m);
    else if (m->serial & GROUP_BLOCKED_CLIENT)
        group_blocked_client_on_unlocked(s, f, m->serial - GROUP_BLOCKED_CLIENT);
    else if (s->shards != NULL)
        shard_route_on_unlocked(s, f->group, m->serial);
}

static bool needs_ticks(const struct shard_router *all)
{
    return all->txns.count > 0 || all->lacks_watchers || all->admin_requests != NULL ||
           all->queued > 0;
}

uint64_t shard_turn(struct group_set *s)
{
    struct shard_router *all = s->shards;

    if (needs_ticks(all) && s->now_ms >= all->tick_ms) {
        all->tick_ms = s->now_ms + group_retry_ms(s);
        shard_txn_tick(all);
        shard_wait_tick(all);
        shard_admin_tick(all);
    }
    if (all->first_cancelled != NULL)
        shard_wait_turn(all);
    if (all->first_with_queue != NULL)
        shard_route_turn(all);
    while (all->pausing.first != NULL && s->now_ms > all->paused_ms)
        shard_txn_make_ready(all->pausing.first);
    if (all->ready.first != NULL)
        shard_txn_turn(all);
    uint64_t due_ms = all->split_count > 0 ? shard_split_turn(all) : GROUP_NEVER;

    if (all->pausing.first != NULL)
        due_ms = group_min(due_ms, all->paused_ms + 1);
    if (all->repair_count > 0)
        due_ms = group_min(due_ms, shard_repair_turn(all));
    if (all->inquires)
        due_ms = group_min(due_ms, shard_inquiry_turn(all));
    return all->ready.first != NULL ? 0
           : needs_ticks(all)       ? group_min(all->tick_ms, due_ms)
                                    : due_ms;
}

/* Checks that the transactions of a coordinator stay within its budget. The drills check that none of them starves. */
#include "tests/group/sharded.h"

#include "core/linearizable/shard/shard_txn.h"

/* Counted apart from shard_memory.c, and no more than is certain. */
static size_t bytes_of(const struct shard_txn *t)
{
    size_t bytes = sizeof *t + buf_len(&t->request) + t->rows.bytes + resp_len(&t->reply);

    SHARD_FOR_PARTICIPANTS (participant, t)
        bytes += buf_len(&participant->intent) + buf_len(&participant->listed.entries);
    return bytes;
}

void txn_memory_check(const struct group_set *s, uint64_t sender)
{
    size_t reserved = 0, overdrafts = 0;

    if (s->shards == NULL)
        return;
    for (const struct shard_txn *t = hashmap_next(&s->shards->txns, NULL); t != NULL;
         t = hashmap_next(&s->shards->txns, &t->node)) {
        const struct shard_reservation *r = &t->reservation;

        reserved += r->state == RESERVATION_HELD ? r->bytes : 0;
        overdrafts += r->state == RESERVATION_OVERDRAFT;
        if (r->state == RESERVATION_QUEUED &&
            (t->participants != NULL || t->rows.bytes > 0 || t->runner != GROUP_RUNNERS))
            world_fail("memory: T%lu waits for memory with locks, rows or a runner", t->serial);
        if (t->serial == sender && buf_len(&t->request) > 0 && r->state != RESERVATION_OVERDRAFT &&
            bytes_of(t) > r->bytes)
            world_fail("memory: T%lu holds %zu bytes, but has reserved %zu", t->serial, bytes_of(t),
                       r->bytes);
    }
    if (reserved != s->shards->budget.used || reserved > s->options.coordinator_bytes ||
        overdrafts > 1)
        world_fail(
            "memory: transactions have %zu bytes and %zu overdrafts; the budget counts %zu of %zu",
            reserved, overdrafts, s->shards->budget.used, s->options.coordinator_bytes);
}

/* How the shards of a database share its maxmemory (docs/internals/maxmemory.md). For the files of this folder only.
 *
 *   shard_quota.c             ── USAGE: its bytes, its coldest key, the writes that wait ──►   shard_ledger.c
 *   in each shard's leader    ◄─ QUOTA: the others' bytes, and how far it may grow ─────────   on each node that the
 *                             ◄─ EVICT: so many bytes of keys that are at least so cold ────   ring wants for shard 0
 *
 * A ledger is soft state, and needs no majority. Leaders report to all ledgers, and follow the best one that answers. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_LEDGER_H
#define CLOCKWISE_CORE_SHARD_SHARD_LEDGER_H

#include "core/linearizable/data/data_evict.h"
#include "core/linearizable/shard/shard_router.h"

/* The numbers of both enums are on the wire. */
enum shard_usage_flags {
    SHARD_USAGE_FOLLOWS = 1, /* the sender follows this ledger */
    SHARD_USAGE_PARTIAL = 2  /* the shard may have more bytes than it reports */
};

enum shard_verdict {
    SHARD_DEFERRED, /* until keys are evicted, or other shards have reported */
    SHARD_GRANTED,
    SHARD_FULL, /* the database has reached maxmemory, and no shard can evict */
    SHARD_VERDICTS
};

/* The sum can exceed maxmemory by three of these: the windows of all shards, one grant, and the lag of eviction. */
static inline uint64_t shard_ledger_slack(uint64_t maxmemory)
{
    return maxmemory / 32;
}

/* Every grant includes this much, so that writers need not wait for the next. */
static inline uint64_t shard_ledger_window(uint64_t maxmemory, uint64_t shard_bits)
{
    return shard_ledger_slack(maxmemory) >> shard_bits;
}

/* An idle leader reports this often. */
static inline uint64_t shard_ledger_heartbeat_ms(const struct group_set *s)
{
    return 2 * (uint64_t)s->options.election_ms;
}

/* A write waits for a grant for at most this long. */
static inline uint64_t shard_ledger_wait_ms(const struct group_set *s, uint32_t database)
{
    return group_timeout_ms(s, database) / 2;
}

/* After this time, a ledger stops waiting for a leader. */
static inline uint64_t shard_ledger_overdue_ms(const struct group_set *s, uint32_t database)
{
    return shard_ledger_wait_ms(s, database) / 2;
}

#endif

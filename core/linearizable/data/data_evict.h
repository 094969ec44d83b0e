/* Keeps a database within its maxmemory. Pure.
 *
 * A transaction that adds bytes beyond maxmemory evicts as many before it ends, so its entry holds both. What it cannot
 * evict, and what a lower maxmemory leaves over, is evicted by data_evict_step(). While nothing can be evicted,
 * commands with CMD_DENYOOM are refused. In a sharded database, a ledger tells the shards what to evict instead
 * (struct data_quota).
 *
 * Head rows are in the order of a hash, so consecutive ones are a random sample. A cursor goes round them, and keeps
 * the least valued keys of each window as candidates. The cursor, the candidates and the recency of the keys are
 * hints in the leader's memory. An undone transaction or a failover may lose them, because each candidate is
 * checked against its row before it is evicted. */
#ifndef CLOCKWISE_CORE_DATA_DATA_EVICT_H
#define CLOCKWISE_CORE_DATA_DATA_EVICT_H

#include "core/linearizable/data/data_txn.h"

#define DATA_OOM "OOM command not allowed when used memory > 'maxmemory'."

/* For the host. */

/* A background step, like data_reclaim_step(). */
bool data_evict_step(struct data_txn *txn, uint32_t most);

/* Once eviction has met a row that is not in memory, this background step reads the rows that it will sample next. So the step
 * waits for them, and not a write. It changes no row. The host calls it whenever the first function returns true. */
bool data_evict_needs_read_ahead(const struct data_leader *leader);
void data_evict_read_ahead(struct data_txn *txn);

/* Free what eviction keeps in *leader. */
void data_evict_close(struct data_leader *leader);

/* Coldness compares keys of different shards: the colder key is evicted first. Under LRU it is the idle time. It is
 * never 0, and it rises while a key is not used. */
#define DATA_COLDEST (((uint64_t)1 << 56) - 1)

/* An estimate for the key that the leader would evict next, or 0 if it can evict none. The estimate errs on the cold
 * side, because each eviction corrects it. */
uint64_t data_evict_coldness(const struct data_leader *leader, const struct data_state *state,
                             uint64_t now_ms);
uint64_t data_coldness_after(uint64_t policy, uint64_t coldness, uint64_t elapsed_ms);
/* The lowest coldness that counts as equal to this one. */
uint64_t data_coldness_cutoff(uint64_t policy, uint64_t coldness);

/* The keys that a replica has read for its clients. The host frees it with free(). A key beyond the most is dropped.
 * On the wire, a key is 8 little-endian bytes: the top 32 bits of id.high, the top 24 of id.low, and its reads(8). */
#define DATA_USES_MOST 2048

struct data_uses {
    uint32_t count;
    uint16_t index[2 * DATA_USES_MOST]; /* a hash table of positions in `keys`, from 1 */
    uint8_t keys[DATA_USES_MOST][8];
};

/* Count a replica's reads as uses. `keys` has whole entries. */
void data_evict_add_uses(struct data_leader *leader, struct slice keys, uint64_t now_ms);

/* Would the leader refuse a command with CMD_DENYOOM? */
bool data_evict_is_full(const struct data_leader *leader, const struct data_state *state);

/* From this sum over the shards on, a transaction across shards evicts what it adds. */
static inline uint64_t data_evict_install_limit(const struct data_state *state)
{
    return state->config.maxmemory + state->config.maxmemory / 32;
}

/* For core/linearizable/data. */

/* Not even a key of two bytes fits. So "maxmemory 1" refuses writes to an empty database, as it does in Redis. */
static inline bool data_evict_lacks_room(uint64_t bytes, uint64_t limit)
{
    return bytes + 2 > limit;
}

static inline bool data_evict_uses_frequency(uint64_t policy)
{
    return policy == DATA_ALLKEYS_LFU || policy == DATA_VOLATILE_LFU;
}

static inline bool data_evict_uses_recency(uint64_t policy)
{
    return policy == DATA_ALLKEYS_LRU || policy == DATA_VOLATILE_LRU;
}

/* For data_end(), if the transaction has grown a bounded database: evict what it has added beyond the bound. */
void data_evict_growth(struct data_txn *txn);

/* The callers skip these three while the policy is DATA_NOEVICTION. */
void data_evict_note_use(struct data_txn *txn, struct hash128 id);
void data_evict_note_save(struct data_txn *txn, struct hash128 id, const struct data_head *head,
                          bool created);
void data_evict_note_delete(struct data_txn *txn, struct hash128 id);

struct data_use {
    /* The key with the lower rank is evicted first. It is below 2^63, and 0 only if no use is known. */
    uint64_t rank;
    uint64_t idle_ms;  /* if no use is known, the time since uses are recorded */
    uint8_t frequency; /* Redis's logarithmic counter, with its default factor and decay */
};

/* For OBJECT IDLETIME and OBJECT FREQ. */
struct data_use data_evict_use_of(struct data_txn *txn, struct hash128 id);

#endif

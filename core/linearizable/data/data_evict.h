/* Keeps a database within its maxmemory. Pure. core/linearizable/cache/ implements this.
 *
 * A transaction that adds bytes beyond maxmemory evicts as many before it ends, so its entry holds both. What it cannot
 * evict, and what a lower maxmemory leaves over, is evicted by data_evict_step(). While nothing can be evicted,
 * commands with CMD_DENYOOM are refused.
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

/* Free what eviction keeps in *leader. */
void data_evict_close(struct data_leader *leader);

/* For core/linearizable/data. */

/* Each shard has an equal part of maxmemory. */
static inline uint64_t data_evict_limit(const struct data_state *state)
{
    return state->config.maxmemory >> state->shard_bits;
}

static inline bool data_evict_is_over(const struct data_state *state)
{
    return state->config.maxmemory != 0 && state->bytes > data_evict_limit(state);
}

/* Not even a key of two bytes fits. So "maxmemory 1" refuses writes to an empty database, as it does in Redis. */
static inline bool data_evict_lacks_room(const struct data_state *state)
{
    return state->config.maxmemory != 0 && state->bytes + 2 > data_evict_limit(state);
}

static inline bool data_evict_uses_frequency(uint64_t policy)
{
    return policy == DATA_ALLKEYS_LFU || policy == DATA_VOLATILE_LFU;
}

static inline bool data_evict_uses_recency(uint64_t policy)
{
    return policy == DATA_ALLKEYS_LRU || policy == DATA_VOLATILE_LRU;
}

/* May the database have a key that its policy can evict? */
bool data_evict_is_possible(struct data_txn *txn);

/* For data_end(): evict about as many bytes as the transaction has added to `bytes_before`. */
void data_evict_growth(struct data_txn *txn, uint64_t bytes_before);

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

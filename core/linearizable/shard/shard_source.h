/* The shards' leaders in a split: an old shard is the *source* of a copy's pages, and a new shard ingests them. For the
 * files of this folder only. shard_request.h has the formats. Neither step takes a lock: the transaction that opens the
 * new shards holds those for the last pages.
 *
 * Pages are numbered within a *run*. A gap, a new leader of the old shard or FLUSHDB would leave a change out of the
 * copy. The answer is then SHARD_LOST, and the driver starts a new run with an empty copy.
 *
 * The driver requests pages before it knows their sizes. So the `rows` of a PAGE are a credit: once the run's pages have so many
 * bytes, the page is empty. 0 is no limit.
 *
 * The source's state is in its leader's memory. The new shard's is in its rows (core/linearizable/data/data_split.h). */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_SOURCE_H
#define CLOCKWISE_CORE_SHARD_SHARD_SOURCE_H

#include "base/number.h"
#include "core/linearizable/group/set/group_set_impl.h"
#include "core/linearizable/shard/shard_request.h"
#include "core/protocol.h"

/*   IDLE ──PAGE 0──► SCANNING ──a complete page──► FOLLOWING
 *     ▲                 │                              │
 *     └─────────────────┴──────────────────────────────┘
 *      another run, a failed page or batch, a silent driver, or the end of the term */
enum shard_source_state {
    SOURCE_IDLE,     /* the leader has no struct shard_source, and notes no changes */
    SOURCE_SCANNING, /* some rows may never have been sent */
    SOURCE_FOLLOWING /* the pages lack only what has changed since the last complete one */
};

/* The shard that this one is split from. */
static inline uint32_t shard_source_of(uint32_t shard)
{
    ASSERT(shard != 0);
    return shard ^ 1u << (31 - __builtin_clz(shard));
}

static inline uint64_t shard_source_rate(const struct group_set *s)
{
    return s->options.settings != NULL ? s->options.settings->split_bandwidth : 0;
}

static inline bool shard_source_sends_batches(const struct group_set *s)
{
    return ring_protocol(s->view) >= PROTOCOL_ROW_BATCHES;
}

/* The plain bytes of rows that a page reads. Nobody decompresses a batch, so it can be long. But split_bandwidth must allow several
 * pages a second. */
static inline size_t shard_source_page_bytes(const struct group_set *s)
{
    uint64_t slice = s->options.slice_bytes, rate = shard_source_rate(s);

    if (!shard_source_sends_batches(s))
        return slice;
    return clamp_u64(rate != 0 ? rate / 8 : UINT64_MAX, slice, 12 * slice);
}

/* shard_source.c: the step PAGE. */
void shard_source_page(struct group_batch *b, struct data_txn *txn, const struct shard_step *step,
                       struct resp_out *reply);
/* Is a driver reading this shard? It would have to follow each row that a trim deletes. */
bool shard_source_is_copying(const struct group_batch *b);

/* shard_ingest.c: the step INGEST. */
void shard_ingest_page(struct group_batch *b, struct data_txn *txn, const struct shard_step *step,
                       struct slice records, struct resp_out *reply);
/* A part of a background step: discard a copy that its driver has abandoned, once the old shard has answered. */
void shard_ingest_sweep(struct group_batch *b, struct data_txn *txn);

/* Both sides give up a copy whose driver is silent for this many times request_timeout. Otherwise a split that has
 * stopped would keep its memory and disk space. */
#define SHARD_SILENT_TIMEOUTS 10

static inline bool shard_source_is_abandoned(const struct group_batch *b, uint64_t heard_ms)
{
    return b->set->now_ms >
           heard_ms + SHARD_SILENT_TIMEOUTS * group_timeout_ms(b->set, b->replica->database);
}

#endif

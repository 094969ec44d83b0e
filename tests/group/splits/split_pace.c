/* The simulator has few keys. This file makes their copy take many pages, loses some, and lets foreign keys stay for a while. The linker
 * sends the calls through it (scripts/sim.mk). */
#include "tests/group/sharded.h"

#include "core/linearizable/copy/group_copy.h"
#include "core/linearizable/data/data_split.h"
#include "core/linearizable/shard/shard_impl.h"

static struct {
    size_t page_bytes;   /* 0: as the product has them */
    uint32_t lost_pages; /* so many more may be */
    uint64_t trim_delay_ms;
    uint64_t trim_ms[1 << SHARD_BITS]
                    [SHARD_BITS + 1]; /* by shard and its bits; 0 until it has foreign keys */
} pace;

void split_pace_choose(void)
{
    pace.page_bytes = (size_t[]){1, 1, 100, 3000, 0}[below(5)];
    pace.lost_pages = chance(50) ? 0 : 3;
    pace.trim_delay_ms = chance(50) ? 0 : below(1000);
}

static bool delays_trim(const struct data_txn *txn)
{
    if (pace.trim_delay_ms == 0 || !(txn->state.splitting & DATA_SPLIT_TRIMS))
        return false;
    uint64_t *trim_ms = &pace.trim_ms[txn->keyspace->leader->shard][txn->state.shard_bits];

    if (*trim_ms == 0)
        *trim_ms = world.now_ms + pace.trim_delay_ms;
    return world.now_ms < *trim_ms;
}

/* NOLINTBEGIN(bugprone-reserved-identifier): the linker chooses these names. */
typeof(group_copy_page) __real_group_copy_page, __wrap_group_copy_page;
typeof(data_split_trim_step) __real_data_split_trim_step, __wrap_data_split_trim_step;
typeof(data_reclaim_step) __real_data_reclaim_step, __wrap_data_reclaim_step;
typeof(shard_source_sweep) __real_shard_source_sweep, __wrap_shard_source_sweep;

void __wrap_group_copy_page(struct group_copy *copy, struct data_txn *txn, size_t bytes,
                            struct group_page *page)
{
    __real_group_copy_page(copy, txn, pace.page_bytes != 0 ? pace.page_bytes : bytes, page);
    if (pace.lost_pages > 0 && buf_len(&page->records) + buf_len(&page->batch) > 0 && chance(15)) {
        pace.lost_pages--;
        world.running->loses_answer = true;
    }
}

bool __wrap_data_split_trim_step(struct data_txn *txn, uint32_t most)
{
    return !delays_trim(txn) && __real_data_split_trim_step(txn, pace.page_bytes == 1 ? 1 : most);
}

/* Only a step that cannot list all rows of a value or of the old epochs deletes them as a span, and a simulation has few rows. */
bool __wrap_data_reclaim_step(struct data_txn *txn, uint32_t most)
{
    if (txn->state.revision % 4 != 0)
        __real_data_reclaim_step(txn, 2);
    return __real_data_reclaim_step(txn, most);
}

bool __wrap_shard_source_sweep(struct group_batch *b, struct data_txn *txn)
{
    return __real_shard_source_sweep(b, txn) || delays_trim(txn);
}
/* NOLINTEND(bugprone-reserved-identifier) */

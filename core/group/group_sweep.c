/* The background steps that a leader runs at the start of a batch. */
#include "core/group/group_impl.h"

#include "core/data/data_change.h"
#include "core/data/data_script.h"

#define SWEEP_AT_LEAST_MS 1000 /* while keys can expire, because the wall clock may jump */
#define SWEEP_LEASES_MS   20   /* leases that end within this time share an entry */
#define SWEEP_STEPS       4

static void begin_step(struct group_batch *b, struct data_txn *txn)
{
    group_execute_begin(b);
    data_begin(txn, &b->keyspace, &b->lead->effects);
}

/* Returns false, with the step undone, if it failed or the disk has no room for it. */
static bool end_step(struct group_batch *b, struct data_txn *txn)
{
    int rc = data_end(txn);

    if (rc == -ERR_CORRUPT)
        group_note_error(b, rc);
    if (rc == 0 && group_execute_reserve(b) == 0) {
        group_waiters_note(&b->lead->waiters, group_bytes(&b->lead->effects), NULL);
        return true;
    }
    group_execute_undo(b, false);
    return false;
}

/* After a forced recovery, revisions must exceed all that the lost members may have issued. */
void group_sweep_era(struct group_batch *b)
{
    struct data_txn txn;

    begin_step(b, &txn);
    uint32_t era = (uint32_t)group_min(raft_era_number(b->lead->era) - 1 + txn.state.restore_eras,
                                       DATA_ERAS - 1);

    if (era > txn.state.revision >> DATA_COUNTER_BITS)
        data_start_era(&txn, era);
    if (!end_step(b, &txn))
        group_note_error(b, -ERR_AGAIN);
}

/* A lease with many keys needs all the room of a transaction. Returns the delay until the next step. */
static uint64_t sweep_leases(struct group_batch *b, uint32_t most)
{
    struct data_txn txn;

    begin_step(b, &txn);
    uint64_t delay_ms = data_lease_step(&txn, most);

    return end_step(b, &txn) ? delay_ms : SWEEP_AT_LEAST_MS;
}

uint64_t group_sweep(struct group_batch *b)
{
    for (unsigned step = 0; step < SWEEP_STEPS && b->logged < b->set->options.batch_bytes; step++) {
        uint32_t most = group_cold_begin_step(b);
        struct data_txn txn;

        begin_step(b, &txn);
        uint64_t expiry_ms = data_expire_step(&txn, most);
        bool garbage = data_change_trim(&txn, most);

        garbage |= data_reclaim_step(&txn, most) || data_script_reclaim(&txn, most);

        group_cold_end_step(b);
        if (!end_step(b, &txn))
            return SWEEP_AT_LEAST_MS;
        uint64_t lease_ms = txn.state.leases > 0 ? sweep_leases(b, most) : GROUP_NEVER;

        if (garbage || lease_ms == 0 || (expiry_ms != 0 && expiry_ms <= txn.state.time_ms))
            continue;
        lease_ms = group_max(lease_ms, SWEEP_LEASES_MS);
        if (expiry_ms == 0)
            return lease_ms;
        /* Keys that expire close together share an entry. */
        return group_min(lease_ms, group_max(group_min(expiry_ms - b->time_ms, SWEEP_AT_LEAST_MS),
                                             GROUP_SWEEP_SOON_MS));
    }
    return 0;
}

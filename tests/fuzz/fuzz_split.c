/* Fuzz target: what a split stores in a shard. The input is a sequence of effects. The first byte of a key selects a step, and
 * the value is its argument: an intent, or the records of a page. A step may fail, but must leave a state row that can be
 * read. */
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/data/data_evict.h"
#include "core/linearizable/shard/shard_intent.h"
#include "core/linearizable/value/data_value.h"
#include "tests/fuzz/fuzz_database.h"

enum step { BEGIN_COPY, INGEST, INSTALL, SWEEP, STEP_KINDS };

#define STEPS 32
#define ROWS  4 /* of a background step */

/* The conditions are those of core/linearizable/shard/shard_ingest.c. */
static void ingest(struct data_txn *txn, bool begins, struct slice records)
{
    struct data_split split = data_split_load(txn);

    if (txn->state.shard_bits != 0 ||
        (begins ? txn->state.keys > 0 : !(txn->state.splitting & DATA_SPLIT_COPIES)))
        return;
    if (begins) {
        txn->state.announced_bits = 1;
        data_split_begin_copy(txn);
        split.copy = (struct data_split_copy){0};
    }
    txn->installs = true;
    data_split_add_records(txn, &split.copy, records);
    data_split_save(txn, &split);
}

static void take_step(struct data_txn *txn, enum step step, struct slice argument)
{
    if (step == INSTALL) {
        shard_install(txn, argument);
    } else if (step == SWEEP) {
        data_expire_step(txn, ROWS);
        data_count_step(txn, ROWS);
        data_split_trim_step(txn, ROWS);
        data_reclaim_step(txn, ROWS);
    } else {
        ingest(txn, step == BEGIN_COPY, argument);
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct slice rest = slice_of(data, size);
    struct buf changes = {0};
    struct data_leader leader = {.shard = 1, .changes = &changes};
    struct data_effect step;
    struct database db;

    database_init(&db, FUZZ_NOW_MS);
    db.leader.keyspace.leader = &leader;
    for (int i = 0; i < STEPS && data_effects_next(&rest, &step) == 0; i++) {
        take_step(database_begin(&db), (enum step)(step.row.key.data[0] % STEP_KINDS),
                  step.row.value);
        (void)database_end(&db);
        buf_clear(&changes);
        database_begin(&db);
        ASSERT(database_end(&db) == 0);
    }
    data_evict_close(&leader);
    free(leader.slots);
    buf_free(&changes);
    fuzz_close(&db);
    return 0;
}

/* Reads after a miss. Pure.
 *
 * A transaction that needs a row from disk often knows further rows that it will need. It *probes* those, so that the host fetches
 * all of them together. For that, a loop registers a lookahead while it runs. A miss calls the lookaheads, the innermost first.
 *
 * Most lookaheads make a *dry run* of each later iteration: they run its ordinary code in a transaction that writes nothing, and
 * that ends at its own first miss. So each fetch takes all iterations one level further.
 *
 * The miss may have interrupted a change, so a dry run looks up rows as they were before the transaction, if the host can. Rows
 * that contradict each other only end it early. */
#ifndef CLOCKWISE_CORE_DATA_DATA_PROBE_H
#define CLOCKWISE_CORE_DATA_DATA_PROBE_H

#include "base/err.h"
#include "core/linearizable/data/data_txn.h"

/* Probes never pause, so their work has this bound. */
#define DATA_PROBE_WORK ((uint32_t)1 << 20)

static inline bool data_probe_is_allowed(const struct data_txn *txn)
{
    return txn->error == -ERR_COLD && txn->keyspace->allows_probes &&
           txn->probe_work < DATA_PROBE_WORK;
}

/* Returns true if probes are allowed, and the row exists and is in memory. */
bool data_probe_get(struct data_txn *txn, struct slice key, struct slice *value);

/* Call the lookaheads of a transaction that has just missed, with a keyspace whose reads return at a miss. A host that lets
 * the transaction wait instead of returning -ERR_COLD calls this itself. */
void data_probe_ahead(const struct data_txn *txn, const struct data_keyspace *keyspace);

/* A lookahead is the first member of a struct that describes its loop. That must not point into a row. `probe` gets a
 * transaction of its own, which is only good for probes. */
static inline void data_lookahead_begin(struct data_txn *txn, struct data_lookahead *lookahead,
                                        void (*probe)(struct data_txn *txn, const void *lookahead))
{
    *lookahead = (struct data_lookahead){txn->lookahead, probe};
    txn->lookahead = lookahead;
}

static inline void data_lookahead_end(struct data_txn *txn, const struct data_lookahead *lookahead)
{
    txn->lookahead = lookahead->outer;
}

/* For a lookahead: make a dry run of a command, with at most so many arguments. */
#define DATA_PROBE_ARGUMENTS 64
void data_probe_command(struct data_txn *txn, const struct data_command *command, uint32_t argc,
                        const struct slice *argv);

/* The same with any number of arguments. Returns true if the command has missed nothing, and has written its reply. */
bool data_probe_execute(struct data_txn *txn, const struct data_command *command, uint32_t argc,
                        const struct slice *argv, struct resp_out *reply);

/* A loop over the numbers from `at` to before `end`. The caller advances `at`. */
struct data_loop {
    struct data_lookahead lookahead;
    uint64_t at, end;
    void (*dry_run)(struct data_txn *dry, const void *context, uint64_t i);
    const void *context;
};

void data_loop_begin(struct data_txn *txn, struct data_loop *loop);

/* A loop over up to `left` rows that start with the first `prefix_len` bytes of *from. The caller advances *from, or deletes
 * the rows. `dry_run` returns false if the loop would end at its row, which is valid until the next access. */
struct data_row_loop {
    struct data_lookahead lookahead;
    const struct data_row_key *from;
    size_t prefix_len;
    uint64_t left;
    bool (*dry_run)(struct data_txn *dry, const void *context, struct data_row row);
    const void *context;
};

void data_row_loop_begin(struct data_txn *txn, struct data_row_loop *loop);

/* Make the dry runs of such a loop now. */
void data_probe_rows(struct data_txn *txn, const void *lookahead);

#endif

/* A large new value reaches its shard in slices, before its transaction prepares. In one step it would stop the shard's other
 * requests until all its rows are written.
 *
 * The first STAGE reserves generations, and notes them in a row. Each STAGE writes elements under those. No head names them yet,
 * so nobody reads them. Installing the intent adds the heads, and deletes the row. If the transaction aborts instead, the leader
 * turns the generations into garbage. shard_intent.h has the formats. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_STAGE_H
#define CLOCKWISE_CORE_SHARD_SHARD_STAGE_H

#include "core/linearizable/shard/shard_txn.h"

/* The coordinator. It has added the participant's latest new generation to the intent, which took so many bytes and rows. */
void shard_stage_note_value(const struct shard_txn *t, struct shard_participant *participant,
                            size_t bytes, size_t rows);
/* Request the next STAGE of each shard. Returns false if the intents are left with nothing to stage. It may set t->failure. */
bool shard_stage_next(struct shard_txn *t);

/* The leader. Discard what aborted transactions have staged. Returns true if a later sweep must look again. */
bool shard_stage_discard_aborted(struct group_batch *b, struct data_txn *txn);

#endif

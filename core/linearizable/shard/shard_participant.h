/* A shard's leader as a participant in two-phase commit with presumed abort. For the files of this folder only.
 * shard_locks.h has the states of a transaction in a shard, and shard_txn.h those at its coordinator.
 *
 * Steps can be late or repeated, and the shard may have aborted the transaction meanwhile. So every step is valid
 * in every state. This table gives the next state in capitals, or the answer of a step that changes nothing.
 *
 *   step          no owner   ACTIVE               PREPARED   COMMITTED
 *   first LOCK    ACTIVE     ACTIVE               lost       lost
 *   LOCK, FETCH   lost       ACTIVE *             lost       lost
 *   STAGE         lost       ACTIVE *             lost       lost
 *   RELEASE       lost       ENDED *              lost       lost
 *   PREPARE       lost       PREPARED *           done       lost
 *   COMMIT        lost       COMMITTED, ENDED *   lost       lost
 *   APPLY, ABORT  done       ENDED                ENDED      done
 *   FORGET        done       done                 done       ENDED
 *   RESOLVE       lost +     ENDED +              lost +     done
 *
 *   * lost, if the step has another ticket than the owner
 *   + done, if the transaction is in the shard's history
 *
 * A COMMIT that is sent again does not get here: it is a write, so the deduplication table answers it.
 *
 * A step changes rows as any request does, and may be undone and executed again. An undo does not restore locks. So
 * a step only takes locks, and leaves the owner in its batch. shard_participant_end() changes the owner's state once
 * the step is sure to stay in the batch. The answer leaves after a majority has confirmed the batch, so a deposed
 * leader promises nothing. */
#ifndef CLOCKWISE_CORE_SHARD_SHARD_PARTICIPANT_H
#define CLOCKWISE_CORE_SHARD_SHARD_PARTICIPANT_H

#include "core/linearizable/shard/shard_locks.h"

/* One execution of a step. */
struct shard_call {
    struct group_batch *b;
    struct data_txn *txn;
    struct shard_step step;
    struct slice payload;
    struct resp_out *reply;
};

/* Begin the answer. */
static inline void shard_call_answer(const struct shard_call *c, enum shard_answer kind)
{
    resp_raw(c->reply, &(uint8_t){kind}, 1);
}

/* shard_participant.c: LOCK, FETCH, STAGE, RELEASE, PREPARE or COMMIT, which need the transaction's locks. */
void shard_participant_run_locked(const struct shard_call *c);
/* APPLY, ABORT or FORGET. Whoever sends these knows the decision, and needs no ticket. */
void shard_participant_run_decided(const struct shard_call *c);
void shard_participant_resolve(const struct shard_call *c);

/* shard_participant_read.c: LOCK or FETCH for the batch's owner, which is ACTIVE. */
void shard_participant_read(const struct shard_call *c);
/* AWAIT, which belongs to no transaction. */
void shard_participant_await(const struct shard_call *c);

/* shard_participant_recover.c. The transaction's coordinator has sent a step or a heartbeat. */
void shard_participant_note_alive(struct shard_locks *locks, struct shard_owner *owner,
                                  struct group_peer from);

#endif

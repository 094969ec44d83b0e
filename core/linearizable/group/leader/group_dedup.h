/* The deduplication table: replicated rows by which any leader knows which requests of a session have been executed,
 * and what their replies were (Ongaro 2014, section 6.3). This is a format on disk and in the log.
 *
 *   row      key                        value (varints)
 *   table    0x80                       sessions, horizon
 *   session  0x81 session(8)            done, term, time_ms, first_run, next_run
 *   run      0x82 session(8) run(8)     its last request's number(8, little-endian); then for each
 *                                       reply its request's number and an item (group_msg.h)
 *   waiter   0x83 session(8) number(8)  see group_block.c
 *   piece    a waiter's key, piece(4)   a part of its large outcome
 *   mark     0x84                       see group_emit.h
 *
 * A run holds the replies that one batch logs for a session. It is deleted once the forwarder has them.
 * A large reply is several items with the same number, each the last of its run.
 * A full table forgets the session that wrote longest ago. `horizon` is the latest term in which a
 * forgotten session wrote.
 *
 * Functions return 0, -ERR_CORRUPT, or an error of group_rows.h.
 *
 * The entry that holds a write also holds its reply. So a write that is repeated after a failover takes effect once. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_DEDUP_H
#define CLOCKWISE_CORE_GROUP_GROUP_DEDUP_H

#include "base/err.h"
#include "core/linearizable/group/group_msg.h"
#include "core/linearizable/group/group_rows.h"

/* The tag of each piece of a reply but the last. */
#define GROUP_DEDUP_MORE ERR_UNKNOWN

/* A reader of a large reply that misses one piece fetches so many. */
constexpr uint32_t GROUP_DEDUP_PIECES_AHEAD = 32;

/* A session's row. */
struct group_dedup {
    uint64_t session_id;
    bool exists;
    uint64_t done;          /* the last request whose reply was logged */
    uint64_t term, time_ms; /* of that entry */
    uint64_t first_run, next_run;
};

struct slice group_dedup_waiter_key(struct data_row_key *key, uint64_t session_id, uint64_t number);

int group_dedup_load(struct group_rows *rows, uint64_t session_id, struct group_dedup *dedup);

/* What group_dedup_store() will change besides the session's row. It is read before the session's requests run, because afterwards the
 * batch cannot wait for the disk. All zero at first. The owner frees `waiters`. */
struct group_dedup_plan {
    uint64_t kept_run; /* the session's first run with a reply that its forwarder may lack */

    /* Only for a session without a row. */
    uint64_t sessions, horizon; /* the table's row */
    struct group_dedup evicted; /* it exists if the table is full */
    struct buf waiters;         /* the row keys of that session's waiters, each after its length */
};

/* The forwarder has all replies below `floor`. The table has at most `most` sessions. */
int group_dedup_plan(struct group_rows *rows, const struct group_dedup *dedup, uint64_t floor,
                     uint32_t most, struct group_dedup_plan *plan);

/* Where the search for the next reply goes on. All zero at first. */
struct group_dedup_cursor {
    uint64_t run;
    size_t offset;
};

/* Find a logged reply; -ERR_NOTFOUND if there is none. Numbers must rise for one cursor. The reply is
 * valid until the next use of the rows. */
int group_dedup_find(struct group_rows *rows, const struct group_dedup *dedup,
                     struct group_dedup_cursor *cursor, uint64_t number, struct group_item *reply);

static inline bool group_dedup_has_more(struct group_item piece)
{
    return piece.tag == GROUP_DEDUP_MORE && piece.bytes.len > 0;
}

/* Move the cursor to the next piece of a large reply. After -ERR_COLD it has also tried to read some later pieces, so that one
 * fetch brings them all. */
[[nodiscard]] int group_dedup_next_piece(struct group_rows *rows, const struct group_dedup *dedup,
                                         struct group_dedup_cursor *cursor,
                                         struct group_item *piece);

/* Add a reply or a piece to the run that `run` collects, and raise dedup->done. */
int group_dedup_add(struct group_dedup *dedup, struct buf *run, uint64_t number,
                    struct group_item reply);

/* Remove the replies below `floor` from a run that is not stored yet. The last reply stays. */
void group_dedup_trim(struct buf *run, uint64_t floor);

/* Store the session's row and its new run, and carry out the plan. No other session may have been stored since that was made.
 * It reads no row, and empties `run`. */
int group_dedup_store(struct group_rows *rows, struct group_dedup *dedup, struct buf *run,
                      const struct group_dedup_plan *plan);

/* A background step, like data_reclaim_step(): delete the runs of the sessions that have not written since this time. A session's
 * last replies otherwise stay for ever, and may hold deleted values. Its row stays, so a late repetition gets UNKNOWN, and does not
 * take effect again. */
struct data_txn;
bool group_dedup_drop_idle(struct data_txn *txn, uint64_t time_ms, uint32_t most);

#endif

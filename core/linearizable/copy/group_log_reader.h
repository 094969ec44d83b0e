/* Turns a range of committed entries into the records of a backup. It reads no row.
 *
 * The disk loads old entries a block at a time. The reader therefore runs in the replica's turns, and collects a page ahead of the
 * request for it. With a round trip for each block, the tool could not keep up with the clients. */
#ifndef CLOCKWISE_CORE_COPY_GROUP_LOG_READER_H
#define CLOCKWISE_CORE_COPY_GROUP_LOG_READER_H

#include "core/linearizable/copy/group_copy.h"
#include "core/linearizable/group/set/group_set_impl.h"

/* All zero has nothing to read. */
struct group_log_reader {
    uint64_t after, last, end; /* the page covers the entries in (after, last] */
    struct buf records;
    bool has_state; /* one of those has written the state row */
    struct data_state state;
    int error; /* -ERR_STALE: the entries are discarded. Or -ERR_NOMEM, -ERR_FORMAT */

    /* Private. */
    struct group_fragments fragments;
    struct group_copy copy;
};

/* Read the entries in (after, end]. They are committed, belong to the transaction's timeline, and no batch spans `end`. */
void group_log_reader_start(struct group_log_reader *reader, const struct group_replica *r,
                            struct data_txn *txn, uint64_t after, uint64_t end);
void group_log_reader_free(struct group_log_reader *reader);

/* Do one turn's work. Returns true if it could go on at once. The disk wakes the replica when it has loaded an entry. */
bool group_log_reader_fill(struct group_log_reader *reader, const struct group_replica *r);

/* The page has been sent. */
void group_log_reader_next_page(struct group_log_reader *reader);

#endif

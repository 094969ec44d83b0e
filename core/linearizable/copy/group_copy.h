/* A leader copies its rows while writes go on, for a backup or for a new shard. For the files of this folder and ../shard/.
 *
 * It reads the rows in order, one page at a time. It notes each row that changes behind the cursor, and the next page starts
 * with the current state of those rows. So when the cursor reaches the end, the pages add up to the rows at that moment. This
 * needs no read transaction and writes nothing. It ends with the leader's term.
 *
 * A page's records are effects on the keys of core/linearizable/value/data_restore.h. A copy has the heads of one shard's keys.
 * An element row does not name its key, so a copy has all elements, and a garbage row for those of other keys. A backup skips
 * the elements that are garbage already. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_COPY_H
#define CLOCKWISE_CORE_GROUP_GROUP_COPY_H

#include "base/row_batch.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_txn.h"

#define GROUP_COPY_PAGE_MOST  ((size_t)8 << 20) /* bytes, and one more row */
#define GROUP_COPY_RECENT     4096
#define GROUP_COPY_BUSY_BYTES ((size_t)1 << 20) /* of writes between two pages are a heavy load */

struct group_replica;

enum group_copy_purpose {
    GROUP_COPY_BACKUP, /* values in the form of a backup; in shard 0, the stored scripts */
    GROUP_COPY_SPLIT   /* rows as they are; the deletion table, under its own row keys */
};

struct group_copy {
    enum group_copy_purpose purpose;
    uint32_t shard, bits; /* of the keys that it wants */
    uint64_t epoch;
    struct data_row_key scripts; /* the prefix of their rows */
    struct data_row_key cursor;  /* the rows before it have been read */
    size_t
        owed_bytes; /* of rows that the next pages read besides their own, to make up for writes */
    size_t changed_bytes; /* an estimate of what `changed` takes in pages */
    bool is_behind;       /* writes should pause */
    bool overflowed;
    struct buf changed; /* a stack of row keys, each followed by its length(4) */
    /* By hash, where a key ends in `changed`, or 0. It keeps most duplicates out. */
    uint32_t recent[GROUP_COPY_RECENT];
};

/* All zero at first. The caller frees `records` and `batch`. */
struct group_page {
    bool wants_batch; /* set by the caller */
    struct buf records;
    /* A row batch with the rows at the cursor, or empty. It follows the changes. Its keys are those of records, but it keeps extents.
     * Garbage rows stay records, because they come out of order. So do a split's deletion table and its very long rows. */
    struct buf batch;
    bool has_field_expiry; /* a head of the batch has one */
    size_t changes;        /* the bytes of `records` that are rows behind the cursor */
    size_t read;           /* the plain bytes of the rows that the cursor has passed */
    bool complete;         /* the pages so far add up to the present rows */
};

void group_copy_start(struct group_copy *copy, struct data_txn *txn,
                      enum group_copy_purpose purpose, uint32_t shard, uint32_t bits);
void group_copy_free(struct group_copy *copy);

/* A row is put or deleted. A change that is undone later only costs a needless record. */
void group_copy_note(struct group_copy *copy, struct slice key, size_t value_len);

/* Throttle the writes while the copy is far behind them, unless its reader has fallen silent since `heard_ms`. Call it after each
 * change and each page. */
void group_copy_throttle(struct group_copy *copy, struct group_replica *r, uint64_t heard_ms);

/* Why the noted changes no longer lead to the present rows, as an error reply, or NULL. */
const char *group_copy_obstacle(const struct group_copy *copy, struct data_txn *txn);

/* The next page. It has up to about `bytes` of rows at the cursor, plus as many as clients have written ahead of it since the previous
 * page. Otherwise the cursor might never reach the end. Each write beyond GROUP_COPY_BUSY_BYTES adds its size once more, so that
 * the changes stay in proportion to the rows. A page that fails with -ERR_COLD leaves the copy as it was. */
void group_copy_page(struct group_copy *copy, struct data_txn *txn, size_t bytes,
                     struct group_page *page);

/* All changed rows, which stay noted. The page is complete only if the cursor is at the end, and they fit into `most` bytes. */
void group_copy_peek(const struct group_copy *copy, struct data_txn *txn, size_t most,
                     struct group_page *page);

/* Append the records of a backup for one effect of the log. It reads no row. 0 or -ERR_NOMEM. */
int group_copy_add_effect(const struct group_copy *copy, const struct data_effect *effect,
                          struct buf *records);

bool group_copy_is_unwritten(const struct data_state *state);

/* Add the settings for a backup. A database that was never written adds none, so that its backup has no file. */
void group_copy_add_config(struct data_txn *txn, struct group_page *page);

#endif

/* One atomic change to the runs of a file. It stores new pages at once, in as many transactions as they need. All that
 * readers would notice waits in memory until runs_edit_apply(). */
#ifndef CLOCKWISE_STORE_RUNS_RUNS_EDIT_H
#define CLOCKWISE_STORE_RUNS_RUNS_EDIT_H

#include "store/runs/run_builder.h"
#include "store/runs/runs_view.h"

struct runs_edit {
    struct lmdb_env *env;
    struct runs_view *view;  /* of the rows before the edit */
    struct runs_state state; /* after it */
    bool in_txn;
    size_t txn_limit, txn_bytes;
    uint64_t written_bytes, retired_bytes; /* of the pages of runs */
    uint64_t next_page, next_value_page;   /* `state` gets them at the end */
    bool clears_values;
    struct buf new_dictionaries[RUNS_DICTIONARIES]; /* the bytes of those that have no pages yet */
    uint16_t lost_copies[RUNS_COPIES]; /* a bit for each slot whose copy must be written again */

    struct buf rows; /* varint database, string key, string value; an empty value deletes */
    struct buf
        retired; /* the first page and the count of pages of each replaced run or body, as varints */
    struct buf emptied; /* varint table and string upper bound of each range without runs */
    struct run_builder builder;
};

/* `edit` is all zero. The file must have runs. runs_edit_end() follows, also after an error. */
int runs_edit_begin(struct runs_edit *edit, struct lmdb_env *e, size_t txn_limit);

/* Remove a range, and delete its `retired` newest runs. The ranges that are added next must cover its keys. */
int runs_edit_remove_range(struct runs_edit *edit, enum lmdb_db table, const struct runs_range *r,
                           uint32_t retired);
int runs_edit_add_range(struct runs_edit *edit, enum lmdb_db table, const struct runs_range *r);

/* An empty value deletes the key's large value. */
int runs_edit_set_large(struct runs_edit *edit, struct slice key, struct slice value);

/* Delete all large values and bodies from before the edit. */
int runs_edit_clear_values(struct runs_edit *edit);

/* Store the page with the number `next_value_page`. */
int runs_edit_store_value_page(struct runs_edit *edit, const uint8_t page[RUN_PAGE]);

/* Delete consecutive pages. */
int runs_edit_retire(struct runs_edit *edit, uint64_t first_id, uint64_t count);

/* Make the change in the transaction that is open afterwards. */
int runs_edit_apply(struct runs_edit *edit);

/* Free the edit's memory, and abort its transaction unless `err` is 0. Returns `err`. */
int runs_edit_end(struct runs_edit *edit, int err);

#endif

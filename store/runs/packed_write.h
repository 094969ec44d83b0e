/* Writes packed values (packed_value.h) within an edit. Each function that stores pages may commit, and begin another
 * transaction. */
#ifndef CLOCKWISE_STORE_RUNS_PACKED_WRITE_H
#define CLOCKWISE_STORE_RUNS_PACKED_WRITE_H

#include "store/runs/runs_edit.h"

/* The owner zeroes it, sets the first four members, and frees `compressed`. */
struct packed_writer {
    struct runs_edit *edit;
    size_t (*summary_len)(struct slice key, struct slice value); /* as in struct runs_options */
    bool shares_dictionaries, may_add_dictionary;
    struct buf compressed;
    uint64_t unyielded_bytes;
    uint64_t body_bytes;    /* of the long bodies that it has stored */
    struct runs_values run; /* of the run that is being built */
    size_t used;            /* of PACKED_PAGE in `page` */
    uint8_t page[RUN_PAGE];
    uint8_t row[PACKED_ROW_MAX], tail[PACKED_PAGE];
};

/* A new value as it should be stored. It is valid until the next such call. */
struct stored_value packed_write_plan(struct packed_writer *w, bool compresses, struct slice key,
                                      struct slice value);

/* Can the file hold this value as it is? It then has the value's dictionary. */
bool packed_write_accepts(struct packed_writer *w, const struct stored_value *value);

/* Between runs, for a value that the file accepts: pack a new row if that saves space, and store a long body. *large becomes a body that belongs in LMDB_VALUES, or
 * empty. The results are valid until the next call on the writer. */
int packed_write_value(struct packed_writer *w, const struct stored_value *value,
                       struct run_row *row, struct slice *large);

/* The key is being replaced or deleted. Retire its long body, if it has one. Returns the count of its pages, or an error. */
int packed_write_retire(struct packed_writer *w, const struct runs_range *range, struct slice key);

/* As run_builder_add(), for a RUN_PACKED row that is new or comes from a run of this range. */
int packed_write_row(struct packed_writer *w, const struct runs_range *range,
                     const struct run_row *row);

/* As run_builder_finish(). The run becomes the first of the range. */
int packed_write_finish(struct packed_writer *w, struct runs_range *out);

#endif

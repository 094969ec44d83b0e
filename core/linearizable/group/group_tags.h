/* The tag table: replicated rows by which any leader knows which requests of a stream have been executed,
 * and what their replies were (Ongaro 2014, section 6.3). This is a format on disk and in the log.
 *
 *   row      key                       value (varints)
 *   table    0x80                      streams, horizon
 *   stream   0x81 stream(8)            done, term, time_ms, first_run, next_run
 *   run      0x82 stream(8) run(8)     its last request's number(8, little-endian); then for each
 *                                      reply its request's number and an item (group_msg.h)
 *   waiter   0x83 stream(8) number(8)  see group_block.c
 *
 * A run holds the replies that one batch logs for a stream. It is deleted once the stream has them.
 * From PROTOCOL_PIECES on, a large reply is several items with the same number, each the last of its run.
 * A full table forgets the stream that wrote longest ago. `horizon` is the latest term in which a
 * forgotten stream wrote.
 *
 * Functions return 0, -ERR_CORRUPT, or an error of group_rows.h. */
#ifndef CLOCKWISE_CORE_GROUP_GROUP_TAGS_H
#define CLOCKWISE_CORE_GROUP_GROUP_TAGS_H

#include "base/err.h"
#include "core/linearizable/group/group_msg.h"
#include "core/linearizable/group/group_rows.h"

/* The tag of each piece of a reply but the last. An older version takes the outcome for unknown. */
#define GROUP_TAGS_MORE ERR_UNKNOWN

/* A stream's row. */
struct group_tags {
    uint64_t stream;
    bool exists;
    uint64_t done;          /* the last request whose reply was logged */
    uint64_t term, time_ms; /* of that entry */
    uint64_t first_run, next_run;
};

struct slice group_tags_waiter_key(struct data_row_key *key, uint64_t stream, uint64_t number);

int group_tags_load(struct group_rows *rows, uint64_t stream, struct group_tags *tags);
int group_tags_horizon(struct group_rows *rows, uint64_t *term);

/* Where the search for the next reply goes on. All zero at first. */
struct group_tags_cursor {
    uint64_t run;
    size_t offset;
};

/* Find a logged reply; -ERR_NOTFOUND if there is none. Numbers must rise for one cursor. The reply is
 * valid until the next use of the rows. */
int group_tags_find(struct group_rows *rows, const struct group_tags *tags,
                    struct group_tags_cursor *cursor, uint64_t number, struct group_item *reply);

/* If group_tags_find() has found a first piece, make *reply the whole reply, in `out`. */
int group_tags_join(struct group_rows *rows, const struct group_tags *tags,
                    struct group_tags_cursor cursor, struct group_item *reply, struct buf *out);

/* Add a reply or a piece to the run that `run` collects, and raise tags->done. */
int group_tags_add(struct group_tags *tags, struct buf *run, uint64_t number,
                   struct group_item reply);

/* Store the stream's row and its new run, and delete its runs below `floor`. It empties `run`. The table has
 * at most `most` streams. */
int group_tags_store(struct group_rows *rows, struct group_tags *tags, struct buf *run,
                     uint64_t floor, uint32_t most);

#endif

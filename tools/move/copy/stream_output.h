/* Stages a stream for an RDB file, from the replies that stream.c reads. core/linearizable/stream/rdb_stream.h has the format.
 *
 * The format lists a pending entry with its group and with its consumer, and Redis refuses the file if the lists disagree. So
 * both come from one reading, and the pending entries of one group are in memory. */
#ifndef CLOCKWISE_TOOLS_MOVE_COPY_STREAM_OUTPUT_H
#define CLOCKWISE_TOOLS_MOVE_COPY_STREAM_OUTPUT_H

#include "core/linearizable/stream/rdb_encoder.h"
#include "tools/move/copy/name_table.h"
#include "tools/move/copy/rdb_output.h"

struct stream_output {
    struct copy *copy;
    struct rdb_encoder encoder;
    struct buf out, pairs;
    uint64_t length;
    struct stream_id first;

    /* Of the current group. */
    struct buf pending;
    uint64_t pending_count;
    struct name_table consumers;
};

void stream_output_init(struct stream_output *s, struct copy *c);
void stream_output_free(struct stream_output *s);

/* First each page of XRANGE, and then the counters. */
enum copy_result stream_output_entries(struct stream_output *s, const struct reply *page);
void stream_output_counters(struct stream_output *s, struct stream_id last,
                            struct stream_id max_deleted, uint64_t added, size_t groups);

/* For each group: the reply to XINFO CONSUMERS, each page of XPENDING, and last the group itself. */
void stream_output_consumers(struct stream_output *s, const struct reply *consumers);
void stream_output_pending(struct stream_output *s, const struct reply *page);
void stream_output_group(struct stream_output *s, struct slice name, struct stream_id last,
                         int64_t entries_read);

#endif

/* The consumer groups of a stream, their consumers, and their pending entries (stream_row.h). Pure.
 *
 * Each function accesses O(1) rows unless it says otherwise. A command changes the structs and then saves
 * them. Only creating and destroying a group change the stream's head. */
#ifndef CLOCKWISE_CORE_STREAM_STREAM_GROUP_H
#define CLOCKWISE_CORE_STREAM_STREAM_GROUP_H

#include "core/linearizable/collection/item.h"
#include "core/linearizable/data/data_probe.h"
#include "core/linearizable/stream/stream.h"

#define STREAM_READ_UNKNOWN (-1)

struct stream_group {
    struct stream *stream;
    struct slice name; /* borrowed */
    uint64_t number;
    struct stream_id last_id; /* the last one delivered */
    int64_t entries_read; /* how many entries were added up to last_id, or STREAM_READ_UNKNOWN */
    uint64_t pending, consumers;
    bool changed; /* stream_group_save() will write the row */
};

struct stream_consumer {
    struct slice name; /* borrowed */
    struct hash128 hash;
    uint64_t seen_ms, pending;
};

/* An entry that was delivered and is not acknowledged. */
struct stream_pending {
    struct stream_id id;
    struct hash128 owner;
    uint64_t delivered_ms, deliveries;
};

/* Groups. A stream that does not exist has none. */

bool stream_group_find(struct stream *s, struct slice name, struct stream_group *group);
void stream_group_save(struct stream_group *group);

/* The name must be new. After each of these two, the caller must save the stream. */
void stream_group_create(struct stream *s, struct slice name, struct stream_group *group);
void stream_group_destroy(struct stream_group *group);

/* Record the group's creation in the change stream. */
void stream_group_record(struct stream_group *group);

/* Copy the names of all groups, or of a group's consumers, into an empty batch, and sort them. */
void stream_group_list(struct stream *s, struct item_batch *names);
void stream_group_list_consumers(struct stream_group *group, struct item_batch *names);

/* Move the group past a new entry. */
void stream_group_advance(struct stream_group *group, struct stream_id first_id,
                          struct stream_id id);

/* Derive entries_read from last_id, where that is possible. */
void stream_group_estimate_read(struct stream_group *group);

/* Count the entries that the group has yet to read. False if deletions make that unknown. */
bool stream_group_lag(struct stream_group *group, int64_t *lag);

/* Reply an error whose text has a name in place of each %. Returns false. */
bool stream_group_error(struct data_call *call, const char *text, struct slice first,
                        struct slice second);

/* Reply Redis's error for wrong arguments of a subcommand of `container`. Returns false. */
bool stream_subcommand_error(struct data_call *call, const char *container);

/* Find the group in argument i of the key in argument i - 1, or reply NOGROUP as XGROUP and XINFO do. */
bool stream_group_require(struct data_call *call, uint32_t i, struct stream *s,
                          struct stream_group *group);

/* Consumers. */

bool stream_consumer_find(struct stream_group *group, struct slice name,
                          struct stream_consumer *consumer);

/* The name must be new. It emits no event. The caller must save the consumer and the group. */
void stream_consumer_create(struct stream_group *group, struct slice name,
                            struct stream_consumer *consumer);

/* Find or create a consumer, and mark it as seen and active now. The caller must save it and the group. */
void stream_consumer_open(struct stream_group *group, struct slice name,
                          struct stream_consumer *consumer);

/* After an attempt that has got no entry: find or create the consumer, mark it as seen now, and save it. The caller
 * must save the group. A consumer that was seen within STREAM_SEEN_STEP_MS stays as it is, so that fast polls
 * do not fill the log. */
#define STREAM_SEEN_STEP_MS 100
void stream_consumer_note_attempt(struct stream_group *group, struct slice name);

/* When the consumer last got an entry, or 0 for never. Set it after seen_ms. */
uint64_t stream_consumer_active_ms(struct stream_group *group,
                                   const struct stream_consumer *consumer);
void stream_consumer_set_active(struct stream_group *group, const struct stream_consumer *consumer,
                                uint64_t active_ms);

void stream_consumer_save(struct stream_group *group, const struct stream_consumer *consumer);

/* Delete a consumer and its M pending entries, in O(M). */
void stream_consumer_delete(struct stream_group *group, const struct stream_consumer *consumer);

/* Pending entries. `open` is the consumer whose struct the command holds and will save, or NULL. The rows
 * of other consumers are updated at once. */

bool stream_pending_find(struct stream_group *group, struct stream_id id,
                         struct stream_pending *pending);

/* The first pending entry at or after `from`, of one consumer or, with NULL, of any. */
bool stream_pending_seek(struct stream_group *group, const struct stream_consumer *consumer,
                         struct stream_id from, struct stream_pending *pending);

/* The one after *pending. */
bool stream_pending_next(struct stream_group *group, const struct stream_consumer *consumer,
                         struct stream_pending *pending);

/* The highest pending ID, given the lowest. It takes up to 128 seeks, because rows have no reverse order. */
struct stream_id stream_pending_last(struct stream_group *group, struct stream_id first);

/* The name of the entry's consumer. It is valid until the next row access. */
struct slice stream_pending_owner(struct stream_group *group, const struct stream_pending *pending);

/* Write a pending entry and give it to `open`. With `existed`, pending->owner is its previous consumer. */
void stream_pending_assign(struct stream_group *group, struct stream_consumer *open,
                           struct stream_pending *pending, bool existed);

void stream_pending_delete(struct stream_group *group, struct stream_consumer *open,
                           const struct stream_pending *pending);

/* Milliseconds from a recorded time to the transaction's. */
static inline int64_t stream_idle_ms(const struct stream_group *group, uint64_t since_ms)
{
    uint64_t now_ms = group->stream->txn->state.time_ms;

    return since_ms < now_ms ? (int64_t)(now_ms - since_ms) : 0;
}

/* The lookahead (data_probe.h) of a loop over the pending entries of a group or consumer, which looks them up in the stream. */
struct stream_pending_loop {
    struct data_lookahead lookahead;
    const struct stream_group *group;
    const struct stream_consumer *consumer; /* or NULL */
    const struct stream_id *at;
    uint64_t count;
    int64_t
        min_idle_ms; /* the loop reads the fields of an entry only if it has been idle so long */
};

void stream_pending_loop_begin(struct stream_pending_loop *loop);

#endif

/* EXEC on relaxed keys of the available database. Used by workers; nothing blocks.
 *
 * The commands of each key go to its coordinator as one update, and the updates run concurrently. A command with several keys, such as
 * DEL or MSET, is split too. If an update fails, its error is the reply of each of its commands.
 * If no write has succeeded either, it is the reply of EXEC, and commands without keys, such as PUBLISH, do not run. */
#ifndef CLOCKWISE_WORKERS_DISPATCH_TRANSACTION_SPLIT_H
#define CLOCKWISE_WORKERS_DISPATCH_TRANSACTION_SPLIT_H

#include "workers/linearizable/database/scripts_request.h"

/* All zero at first. */
struct transaction_split {
    /* The caller sets these. `answer` gets EXEC's reply as its object, and finds `index` in p->index. */
    pending_answer_fn *answer;
    struct buf index;

    /* Private. */
    uint32_t commands;
    struct buf operations; /* struct operation, in the order of the commands */
    struct buf by_key;     /* pointers to them, sorted by key */
    struct buf updates;    /* struct update, one for each key */
    struct buf encoded;
    struct resp_out replies;
    const struct operation *failure; /* if possible, one that may have taken effect */
    bool has_written;
};

/* Does the command treat each of its keys by itself? */
bool transaction_split_divides(const struct command *c);

/* Add a command that has one key, or that can be divided. Its arguments must stay until all is sent. 0 or a negated enum err. */
int transaction_split_add(struct transaction_split *split, const struct call *call,
                          const struct scripts_overlay *scripts);

/* Take over *split, and make it conn->gather. `added` is the result of adding the commands. NULL after an error reply. */
struct pending *transaction_split_begin(struct call *exec, struct transaction_split *split,
                                        int added);

/* Send the updates of conn->gather. After CALL_AGAIN, it continues with the next one. */
enum call_result transaction_split_send(struct call *exec);

#endif

/* Writes batches of commands to one linearizable database, each atomically, once, and in order.
 *
 * A batch is a transaction that starts with CW.IMPORT ADVANCE, from the token of the previous batch to its own. Several are in
 * flight. After any failure, the database's token tells which have taken effect, and the others are sent again. A copy that is
 * still on its way does no harm, because only one of the two finds its token.
 *
 * The target's limits apply to a whole transaction, and a short command can need much memory. So a batch that fails is sent again in
 * parts, which end at its marks. Only the failure of a part without an inner mark is final. The token after a part says how
 * many marks it has passed, so the same rule holds for the parts.
 *
 * A failure that does not pass stops the copy. From then on these functions do nothing, except for writer_close(). */
#ifndef CLOCKWISE_TOOLS_MOVE_IMPORT_WRITER_H
#define CLOCKWISE_TOOLS_MOVE_IMPORT_WRITER_H

#include "tools/move/copy/copy.h"

#define WRITER_WINDOW 4

/* For so long after a batch, clients cannot write, and no expired key is deleted. Afterwards the import has lapsed. */
#define WRITER_LEASE_MS 300000

struct writer_batch {
    struct buf commands; /* in RESP */
    size_t count;
    struct buf marks, positions; /* struct mark[], and the bytes of their positions */
};

struct writer {
    struct copy *copy;
    struct server server; /* the caller opens it, and may use its `lookup` */

    /* Private. */
    bool claimed;
    int64_t token; /* of the last batch that is known to be committed */
    struct writer_batch batches[WRITER_WINDOW + 1]; /* a ring: those in flight, then the open one */
    size_t first, in_flight;
    size_t passed;     /* marks of the oldest batch that are committed */
    size_t most_marks; /* in a transaction, since one has failed; 0: no bound */
    uint64_t failing_since_us;
};

/* Reads the token, and the position of an active import, which is otherwise empty. It is valid until the next lookup. */
bool writer_read_status(struct writer *w, int64_t *token, struct slice *position);

/* Takes the database over, if it still has this token. With `resumes`, its import must also be active still. */
bool writer_claim(struct writer *w, int64_t token, bool resumes, struct slice position);

/* Adds a command to the open batch. */
void writer_add(struct writer *w, size_t count, const struct slice *words);

/* Lets a transaction end after the commands so far. The database has this position there. */
void writer_mark(struct writer *w, struct slice position);
bool writer_needs_mark(const struct writer *w);

bool writer_is_empty(const struct writer *w);
bool writer_is_full(const struct writer *w);

/* Sends the open batch, with the position that the database has after it. Waits while the window is full. */
void writer_send(struct writer *w, struct slice position);

/* Waits until all batches that were sent are committed. */
void writer_await(struct writer *w);

/* With `ends`, it ends the import, so that clients can write. Returns false if the database has not confirmed that. */
bool writer_close(struct writer *w, bool ends);

/* Like copy_call(), for a read that must also see the expired keys which an active import hides from clients. */
enum copy_result writer_call(struct copy *c, struct pipeline *p, size_t count,
                             const struct slice *words, const struct reply **reply);

/* Ends the import of any tool. It needs only `copy` and `server`. Returns whether one was active. */
bool writer_end_any(struct writer *w);

#endif

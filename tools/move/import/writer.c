/* Writes batches of commands to one linearizable database, each atomically, once, and in order. */
#include "tools/move/import/writer.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"

#include <unistd.h>

#define BATCH_COMMANDS 512
#define BATCH_BYTES    ((size_t)256 << 10)
#define POSITION_BYTES ((size_t)1 << 20) /* of all marks of a batch */
#define END_ATTEMPTS   16
#define CLOSE_PAUSE_US 250000

/* The token within a batch has the number of its passed marks from this bit on. No run has so many batches. */
#define MARK_SHIFT 48
#define MOST_MARKS 4096

#define STALE_TOKEN "ERR the import's token is stale"
#define ENDED       "ERR the import has ended"

/* How much of a batch lies before a mark. */
struct mark {
    size_t bytes, commands, position_bytes;
};

enum outcome {
    COMMITTED,
    UNKNOWN,  /* it may succeed the next time */
    REJECTED, /* a smaller transaction may succeed */
    FAILED    /* it must not be sent again */
};

static size_t count_marks(const struct writer_batch *batch)
{
    return buf_len(&batch->marks) / sizeof(struct mark);
}

/* Mark 0 is the start of the batch. */
static struct mark mark_at(const struct writer_batch *batch, size_t number)
{
    ASSERT(number <= count_marks(batch));
    return number > 0 ? ((const struct mark *)buf_head(&batch->marks))[number - 1]
                      : (struct mark){0};
}

static const struct writer_batch *open_batch(const struct writer *w)
{
    return &w->batches[(w->first + w->in_flight) % (WRITER_WINDOW + 1)];
}

static struct writer_batch *batch_at(struct writer *w, size_t index)
{
    ASSERT(index <= w->in_flight && w->in_flight <= WRITER_WINDOW);
    return &w->batches[(w->first + index) % (WRITER_WINDOW + 1)];
}

static bool is_running(const struct writer *w)
{
    return w->copy->stop[0] == 0;
}

static void queue_advance(struct pipeline *p, int64_t token, int64_t next, int64_t lease_ms,
                          struct slice position, bool is_new)
{
    pipeline_begin(p, 6 + is_new);
    pipeline_text(p, "CW.IMPORT");
    pipeline_text(p, "ADVANCE");
    pipeline_number(p, token);
    pipeline_number(p, next);
    pipeline_number(p, lease_ms);
    pipeline_word(p, position);
    if (is_new)
        pipeline_text(p, "NEW");
}

static bool refused(struct writer *w)
{
    copy_fail(w->copy, COPY_STOP, "cannot import into database %u: %s%s", w->server.database,
              w->copy->why,
              strstr(w->copy->why, "NOPERM") ? "; its user needs ~* +@write +cw.import" : "");
    return false;
}

bool writer_read_status(struct writer *w, int64_t *token, struct slice *position)
{
    const struct slice words[] = {slice_str("CW.IMPORT"), slice_str("STATUS")};
    const struct reply *reply;
    enum copy_result result = copy_call(w->copy, &w->server.lookup, 2, words, &reply);

    *token = reply_at(reply, 0)->number;
    *position = reply_at(reply, 2)->text;
    return result == COPY_OK || refused(w);
}

/* The read runs as a batch, which then puts the token and the position back. So it can pass the batches in flight. */
enum copy_result writer_call(struct copy *c, struct pipeline *p, size_t count,
                             const struct slice *words, const struct reply **reply)
{
    const struct slice status[] = {slice_str("CW.IMPORT"), slice_str("STATUS")};
    uint64_t failing_since_us = 0;
    enum copy_result result;

    while ((result = copy_call(c, p, 2, status, reply)) == COPY_OK) {
        int64_t token = reply_at(*reply, 0)->number, lease_ms = reply_at(*reply, 1)->number;

        if (lease_ms == 0)
            return copy_call(c, p, count, words, reply);
        pipeline_command(p, 1, (const struct slice[]){slice_str("MULTI")});
        queue_advance(p, token, 1 + (token == 1), lease_ms, slice_str(""), false);
        pipeline_command(p, count, words);
        queue_advance(p, 1 + (token == 1), token, lease_ms, reply_at(*reply, 2)->text, false);
        pipeline_command(p, 1, (const struct slice[]){slice_str("EXEC")});
        while (result == COPY_OK && p->pending > 0)
            result = copy_read(c, p, reply);
        bool is_late = reply_is_error(*reply, STALE_TOKEN) || reply_is_error(*reply, ENDED);

        if (p->pending > 0)
            pipeline_abort(p, -ERR_CLOSED, "a read has failed");
        pipeline_cancel(p);
        if (result != COPY_RETRY && !is_late) {
            *reply = reply_at(*reply, 1);
            break;
        }
        if (!copy_back_off(c, &failing_since_us))
            return COPY_STOP;
    }
    return result;
}

/* Each run counts from a random token, so no batch of an earlier run fits. */
bool writer_claim(struct writer *w, int64_t token, bool resumes, struct slice position)
{
    struct pipeline *p = &w->server.lookup;
    uint64_t bits, failing_since_us = 0;
    const struct reply *reply;
    enum copy_result result;

    rand_bytes(&bits, sizeof bits);
    w->token = (int64_t)(bits >> 2) + 1;
    do {
        queue_advance(p, token, w->token, WRITER_LEASE_MS, position, !resumes);
        result = copy_read(w->copy, p, &reply);
    } while (result == COPY_RETRY && copy_back_off(w->copy, &failing_since_us));
    if (reply_is_error(reply, STALE_TOKEN) || reply_is_error(reply, ENDED))
        w->claimed = writer_read_status(w, &token, &position) && token == w->token;
    else
        w->claimed = result == COPY_OK || refused(w);
    return w->claimed;
}

void writer_add(struct writer *w, size_t count, const struct slice *words)
{
    struct writer_batch *open = batch_at(w, w->in_flight);

    if (is_running(w) && pipeline_encode(&open->commands, count, words) != 0)
        copy_fail(w->copy, COPY_STOP, "%s", err_text(-ERR_NOMEM));
    open->count++;
}

bool writer_needs_mark(const struct writer *w)
{
    const struct writer_batch *open = open_batch(w);

    return open->count > mark_at(open, count_marks(open)).commands;
}

void writer_mark(struct writer *w, struct slice position)
{
    struct writer_batch *open = batch_at(w, w->in_flight);
    size_t kept = count_marks(open);

    if (kept == MOST_MARKS || (kept > 0 && !writer_needs_mark(w)))
        kept--;
    buf_truncate(&open->positions, mark_at(open, kept).position_bytes);
    buf_truncate(&open->marks, kept * sizeof(struct mark));
    copy_append(w->copy, &open->positions, position.data, position.len);
    const struct mark mark = {buf_len(&open->commands), open->count, buf_len(&open->positions)};

    copy_append(w->copy, &open->marks, &mark, sizeof mark);
}

bool writer_is_empty(const struct writer *w)
{
    return open_batch(w)->count == 0;
}

bool writer_is_full(const struct writer *w)
{
    const struct writer_batch *open = open_batch(w);

    return open->count >= BATCH_COMMANDS || buf_len(&open->positions) > POSITION_BYTES ||
           (w->most_marks != 0 && count_marks(open) >= w->most_marks) ||
           buf_len(&open->commands) > copy_step_bytes(w->copy, BATCH_BYTES);
}

static int64_t token_at(struct writer *w, size_t index, size_t mark)
{
    bool is_end = mark == count_marks(batch_at(w, index));

    return w->token + (int64_t)index + (is_end ? 1 : (int64_t)mark << MARK_SHIFT);
}

static struct slice part_of(const struct buf *bytes, size_t start, size_t end)
{
    return start < end ? slice_of(buf_head(bytes) + start, end - start) : slice_str("");
}

/* Sends the commands between two marks as one transaction. */
static void transmit(struct writer *w, size_t index, size_t from, size_t to)
{
    const struct writer_batch *batch = batch_at(w, index);
    const struct mark start = mark_at(batch, from), end = mark_at(batch, to);
    struct pipeline *p = &w->server.pipe;

    ASSERT(from < to);
    pipeline_command(p, 1, (const struct slice[]){slice_str("MULTI")});
    queue_advance(
        p, token_at(w, index, from), token_at(w, index, to), WRITER_LEASE_MS,
        part_of(&batch->positions, mark_at(batch, to - 1).position_bytes, end.position_bytes),
        false);
    pipeline_add_encoded(p, end.commands - start.commands,
                         part_of(&batch->commands, start.bytes, end.bytes));
    pipeline_command(p, 1, (const struct slice[]){slice_str("EXEC")});
    pipeline_push(p);
}

static void transmit_whole(struct writer *w, size_t index)
{
    transmit(w, index, 0, count_marks(batch_at(w, index)));
}

/* The oldest batch is committed up to this mark. */
static void pass(struct writer *w, size_t mark)
{
    struct writer_batch *batch = batch_at(w, 0);

    ASSERT(w->in_flight > 0 && mark > w->passed);
    if (w->most_marks != 0 && mark - w->passed >= w->most_marks)
        w->most_marks += w->most_marks / 16 + 1;
    w->passed = mark;
    w->failing_since_us = 0;
    if (mark < count_marks(batch))
        return;
    buf_clear(&batch->commands);
    buf_shrink(&batch->commands, 4 * BATCH_BYTES);
    buf_clear(&batch->marks);
    buf_clear(&batch->positions);
    batch->count = w->passed = 0;
    w->first++;
    w->in_flight--;
    w->token++;
}

/* The mark within the oldest batch that has this token, or 0. */
static size_t mark_of_token(struct writer *w, int64_t token)
{
    size_t mark = token > w->token ? (size_t)((token - w->token) >> MARK_SHIFT) : 0;

    return w->in_flight > 0 && mark >= w->passed && mark < count_marks(batch_at(w, 0)) &&
                   token == token_at(w, 0, mark)
               ? mark
               : 0;
}

static bool is_own_token(struct writer *w, int64_t token)
{
    return mark_of_token(w, token) != 0 ||
           (token >= w->token + (w->passed > 0) && token <= w->token + (int64_t)w->in_flight);
}

/* Drops the connection, and asks the database what it has committed. Returns whether that is more than was known. */
static bool learn_progress(struct writer *w)
{
    struct slice position;
    int64_t token, before = w->token;

    pipeline_abort(&w->server.pipe, -ERR_CLOSED, "a batch has failed");
    pipeline_cancel(&w->server.pipe);
    if (!is_running(w) || !writer_read_status(w, &token, &position))
        return false;
    if (!is_own_token(w, token)) {
        copy_fail(w->copy, COPY_STOP,
                  "another import has taken database %u over, or it was restored, recovered or "
                  "opened with --end",
                  w->server.database);
        return false;
    }
    size_t mark = mark_of_token(w, token);

    if (mark > w->passed) {
        pass(w, mark);
        return true;
    }
    while (mark == 0 && w->token < token)
        pass(w, count_marks(batch_at(w, 0)));
    return w->token != before;
}

/* Reads the replies to the oldest batch, from its passed marks up to this one. */
static enum outcome read_outcome(struct writer *w, size_t to)
{
    const struct writer_batch *batch = batch_at(w, 0);
    size_t left = mark_at(batch, to).commands - mark_at(batch, w->passed).commands + 2;
    const struct reply *reply;
    enum copy_result result = copy_read(w->copy, &w->server.pipe, &reply);

    /* Without their MULTI, the commands have run one by one. */
    if (reply->type == REPLY_ERROR)
        return FAILED;
    for (; result == COPY_OK && left > 0; left--)
        result = copy_read(w->copy, &w->server.pipe, &reply);
    /* The worker replies an error in place of a command that the user may no longer run. */
    for (uint32_t i = 1; result == COPY_OK && i < reply->span; i++) {
        if (copy_classify(w->copy, &w->server.pipe, &reply[i]) != COPY_OK)
            return FAILED;
    }
    if (result == COPY_OK)
        return COMMITTED;
    if (result == COPY_RETRY || reply_is_error(reply, STALE_TOKEN))
        return UNKNOWN;
    if (reply_is_error(reply, ENDED))
        copy_fail(w->copy, COPY_STOP, "database %u was flushed, or has had no batch for %u s",
                  w->server.database, WRITER_LEASE_MS / 1000);
    return REJECTED;
}

static void stop_at_write(struct writer *w, const char *why)
{
    if (strstr(why, "'maxmemory'") != NULL)
        copy_fail(w->copy, COPY_STOP,
                  "database %u is full, and evicts no key during an import; raise its maxmemory",
                  w->server.database);
    else
        copy_fail(w->copy, COPY_STOP, "cannot follow a write in database %u: %s; %s",
                  w->server.database, why, w->copy->alternative);
}

/* Prepares the next attempt after the oldest batch has failed up to mark `to`. Returns whether it must go in parts. A node may
 * also close the connection of a transaction that is too large, so a repeated unknown outcome counts as a rejection. */
static bool recover(struct writer *w, enum outcome outcome, size_t to)
{
    bool is_too_large = outcome == REJECTED || w->failing_since_us != 0;
    size_t marks = to - w->passed;
    char why[sizeof w->copy->why];

    memcpy(why, w->copy->why, sizeof why);
    if (outcome == FAILED)
        stop_at_write(w, why);
    else if (outcome == UNKNOWN && is_running(w))
        copy_back_off(w->copy, &w->failing_since_us);
    /* A transaction whose reply is too large has taken effect. */
    if (learn_progress(w))
        return w->passed > 0;
    if (outcome == REJECTED && marks == 1)
        stop_at_write(w, why);
    if (is_too_large && marks > 1)
        w->most_marks = (marks + 3) / 4; /* each failure wastes the work up to the limit */
    return w->passed > 0 || (is_too_large && w->most_marks != 0);
}

static void await_oldest(struct writer *w)
{
    size_t to = count_marks(batch_at(w, 0));
    enum outcome outcome = read_outcome(w, to);

    if (outcome == COMMITTED) {
        pass(w, to);
        return;
    }
    for (bool in_parts = recover(w, outcome, to); in_parts && is_running(w);) {
        to = min_u64(w->passed + max_u64(w->most_marks, 1), count_marks(batch_at(w, 0)));
        transmit(w, 0, w->passed, to);
        outcome = read_outcome(w, to);
        if (outcome == COMMITTED)
            pass(w, to);
        in_parts = outcome == COMMITTED ? w->passed > 0 : recover(w, outcome, to);
    }
    for (size_t i = 0; i < w->in_flight && is_running(w); i++)
        transmit_whole(w, i);
}

void writer_send(struct writer *w, struct slice position)
{
    struct writer_batch *open = batch_at(w, w->in_flight);

    writer_mark(w, position);
    throttle_charge(&w->copy->throttle, buf_len(&open->commands));
    while (is_running(w) && w->in_flight == WRITER_WINDOW)
        await_oldest(w);
    if (is_running(w))
        transmit_whole(w, w->in_flight++);
}

void writer_await(struct writer *w)
{
    while (is_running(w) && w->in_flight > 0)
        await_oldest(w);
}

/* Returns whether the import is known to be over. */
static bool try_to_end(struct writer *w)
{
    struct pipeline *p = &w->server.lookup;
    const struct reply *reply;

    if (pipeline_call(p, &reply, "CW.IMPORT", "STATUS", NULL) != 0 || reply->type != REPLY_ARRAY)
        return false;
    int64_t token = reply_at(reply, 0)->number;

    if (!is_own_token(w, token))
        return true;
    queue_advance(p, token, w->token + WRITER_WINDOW + 1, 0, slice_str(""), true);
    return pipeline_read(p, &reply) == 0 && reply->type == REPLY_STATUS;
}

bool writer_end_any(struct writer *w)
{
    struct pipeline *p = &w->server.lookup;
    const struct reply *reply;
    struct slice position;
    int64_t token;
    int attempts = 0;

    /* The new token stops a tool that still runs, unless its next batch comes first. */
    while (writer_read_status(w, &token, &position) && position.len > 0) {
        if (++attempts > END_ATTEMPTS) {
            copy_fail(w->copy, COPY_STOP,
                      "cannot end the import into database %u: %s; stop its tool",
                      w->server.database, w->copy->why);
            break;
        }
        queue_advance(p, token, (int64_t)(rand_id() >> 2) + 1, 0, slice_str(""), true);
        copy_read(w->copy, p, &reply);
    }
    return attempts > 0;
}

bool writer_close(struct writer *w, bool ends)
{
    w->claimed = w->claimed && ends;
    for (uint64_t since_us = clock_mono_us();
         w->claimed && clock_mono_us() - since_us < COPY_RETRY_US;) {
        w->claimed = !try_to_end(w);
        if (w->claimed && w->copy->disconnected)
            break;
        if (w->claimed)
            usleep(CLOSE_PAUSE_US);
    }
    server_close(&w->server);
    for (size_t i = 0; i <= WRITER_WINDOW; i++) {
        buf_free(&w->batches[i].commands);
        buf_free(&w->batches[i].marks);
        buf_free(&w->batches[i].positions);
    }
    return !w->claimed;
}

/* Writes batches of commands to one linearizable database, each atomically, once, and in order. */
#include "tools/move/writer.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"

#include <unistd.h>

#define BATCH_COMMANDS 512
#define BATCH_BYTES    ((size_t)256 << 10)
#define CLOSE_PAUSE_US 250000

#define STALE_TOKEN "ERR the import's token is stale"
#define ENDED       "ERR the import has ended"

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

bool writer_is_empty(const struct writer *w)
{
    return w->batches[(w->first + w->in_flight) % (WRITER_WINDOW + 1)].count == 0;
}

bool writer_is_full(const struct writer *w)
{
    const struct writer_batch *open = &w->batches[(w->first + w->in_flight) % (WRITER_WINDOW + 1)];

    return open->count >= BATCH_COMMANDS ||
           buf_len(&open->commands) > copy_step_bytes(w->copy, BATCH_BYTES);
}

static void transmit(struct writer *w, size_t index)
{
    const struct writer_batch *batch = batch_at(w, index);
    struct pipeline *p = &w->server.pipe;
    int64_t token = w->token + (int64_t)index;

    pipeline_command(p, 1, (const struct slice[]){slice_str("MULTI")});
    queue_advance(p, token, token + 1, WRITER_LEASE_MS, buf_slice(&batch->position), false);
    pipeline_add_encoded(p, batch->count, buf_slice(&batch->commands));
    pipeline_command(p, 1, (const struct slice[]){slice_str("EXEC")});
    pipeline_push(p);
}

static void retire_oldest(struct writer *w)
{
    struct writer_batch *batch = batch_at(w, 0);

    ASSERT(w->in_flight > 0);
    buf_clear(&batch->commands);
    buf_shrink(&batch->commands, 4 * BATCH_BYTES);
    buf_clear(&batch->position);
    batch->count = 0;
    w->first++;
    w->in_flight--;
    w->token++;
    w->failing_since_us = 0;
}

static bool is_own_token(const struct writer *w, int64_t token)
{
    return token >= w->token && token <= w->token + (int64_t)w->in_flight;
}

static void recover(struct writer *w)
{
    struct slice position;
    int64_t token;

    pipeline_abort(&w->server.pipe, -ERR_CLOSED, "a batch has failed");
    pipeline_cancel(&w->server.pipe);
    if (!copy_back_off(w->copy, &w->failing_since_us) || !writer_read_status(w, &token, &position))
        return;
    if (!is_own_token(w, token)) {
        copy_fail(w->copy, COPY_STOP,
                  "another import has taken database %u over, or it was restored or recovered",
                  w->server.database);
        return;
    }
    while (w->token < token)
        retire_oldest(w);
    for (size_t i = 0; i < w->in_flight; i++)
        transmit(w, i);
}

static void await_oldest(struct writer *w)
{
    const struct reply *reply;
    enum copy_result result = copy_read(w->copy, &w->server.pipe, &reply);

    /* Without their MULTI, the commands have run one by one, and must not be repeated. */
    if (reply->type == REPLY_ERROR)
        result = COPY_REJECTED;
    for (size_t left = batch_at(w, 0)->count + 2; result == COPY_OK && left > 0; left--)
        result = copy_read(w->copy, &w->server.pipe, &reply);
    /* The worker replies an error in place of a command that the user may no longer run. */
    for (uint32_t i = 1; result == COPY_OK && i < reply->span; i++) {
        if (copy_classify(w->copy, &w->server.pipe, &reply[i]) != COPY_OK)
            result = COPY_REJECTED;
    }
    if (result == COPY_OK)
        retire_oldest(w);
    else if (result == COPY_RETRY || result == COPY_TOO_LARGE || reply_is_error(reply, STALE_TOKEN))
        recover(w);
    else if (reply_is_error(reply, ENDED))
        copy_fail(w->copy, COPY_STOP, "database %u was flushed, or has had no batch for %u s",
                  w->server.database, WRITER_LEASE_MS / 1000);
    else if (strstr(w->copy->why, "'maxmemory'") != NULL)
        copy_fail(w->copy, COPY_STOP,
                  "database %u is full, and evicts no key during an import; raise its maxmemory",
                  w->server.database);
    else
        copy_fail(w->copy, COPY_STOP,
                  "cannot follow a write in database %u: %s; " COPY_WITHOUT_FOLLOW,
                  w->server.database, w->copy->why);
}

void writer_send(struct writer *w, struct slice position)
{
    struct writer_batch *open = batch_at(w, w->in_flight);

    copy_append(w->copy, &open->position, position.data, position.len);
    throttle_charge(&w->copy->throttle, buf_len(&open->commands));
    while (is_running(w) && w->in_flight == WRITER_WINDOW)
        await_oldest(w);
    if (is_running(w))
        transmit(w, w->in_flight++);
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

bool writer_close(struct writer *w)
{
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
        buf_free(&w->batches[i].position);
    }
    return !w->claimed;
}

/* See request_window.h. */
#include "tools/backup/restore/request_window.h"

#include "base/number.h"
#include "core/protocol.h"

#define WINDOW_LEAST      ((size_t)4 << 20)
#define DIRECT_BYTES      ((size_t)96 << 10) /* a request that is worth a connection */
#define DIRECT_TIMEOUT_MS 10000              /* a frozen leader has long been replaced by then */

static struct window_request *request_at(struct request_window *w, uint64_t number)
{
    return &w->requests[number % REQUEST_WINDOW_MOST];
}

static void push(const struct window_request *r)
{
    pipeline_add_encoded(r->pipeline, 1, buf_slice(&r->command));
    pipeline_push(r->pipeline);
}

static void close_leaders(struct request_window *w)
{
    for (size_t i = 0; i < LIMIT_SHARDS; i++)
        job_close_leader(&w->leaders[i]);
    w->has_leaders = false;
}

/* job->node may have been idle for longer than client_idle, so it is replaced too. */
static bool leave_leaders(struct request_window *w)
{
    struct pipeline *node = &w->job->node;

    close_leaders(w);
    w->avoids_leaders = true;
    pipeline_close(node);
    if (!job_open(w->job, node))
        return false;
    for (uint64_t i = w->first; i < w->end; i++) {
        request_at(w, i)->pipeline = node;
        push(request_at(w, i));
    }
    return true;
}

void request_window_note(struct request_window *w, const struct reply *reply)
{
    if (reply->type == REPLY_ERROR && !w->refused)
        job_note_error(w->job, reply);
    w->refused |= reply->type == REPLY_ERROR;
}

/* Read replies until at most so many requests and bytes are in flight. */
static bool await(struct request_window *w, uint64_t count, uint64_t bytes)
{
    while (w->end - w->first > count || w->bytes > bytes) {
        struct window_request *r = request_at(w, w->first);
        const struct reply *reply;
        int rc = pipeline_read(r->pipeline, &reply);

        if (w->has_leaders && (rc != 0 || reply->type == REPLY_ERROR)) {
            if (!leave_leaders(w))
                return false;
            continue;
        }
        if (rc != 0)
            return job_lost_connection(w->job, r->pipeline);
        request_window_note(w, reply);
        w->bytes -= buf_len(&r->command);
        buf_free(&r->command);
        w->first++;
    }
    return true;
}

bool request_window_send(struct request_window *w, uint32_t shard, size_t count,
                         const struct slice *words)
{
    /* An older leader refuses a repeated step. */
    if (shard < LIMIT_SHARDS && !w->has_tried[shard] && words[count - 1].len >= DIRECT_BYTES &&
        w->job->protocol >= PROTOCOL_ROW_BATCHES && !w->avoids_leaders) {
        if (!await(w, 0, 0))
            return false;
        w->has_tried[shard] = true;
        if (!w->avoids_leaders)
            w->leaders[shard] = job_open_leader(w->job, w->database, shard, DIRECT_TIMEOUT_MS);
        w->has_leaders |= w->leaders[shard] != NULL;
    }
    struct window_request *r = request_at(w, w->end);

    if (w->refused)
        return true;
    if (pipeline_encode(&r->command, count, words) != 0)
        return job_fail(w->job, "out of memory");
    r->pipeline = w->leaders[shard] != NULL ? w->leaders[shard] : &w->job->node;
    w->bytes += buf_len(&r->command);
    w->end++;
    push(r);
    return await(w, REQUEST_WINDOW_MOST - 1,
                 max_u64(WINDOW_LEAST, job_window_bytes(w->job, w->round_trip_us)));
}

bool request_window_finish(struct request_window *w)
{
    return await(w, 0, 0) && (!w->has_leaders || leave_leaders(w));
}

void request_window_free(struct request_window *w)
{
    close_leaders(w);
    for (size_t i = 0; i < REQUEST_WINDOW_MOST; i++)
        buf_free(&w->requests[i].command);
}

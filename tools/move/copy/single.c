/* Copies one key alone, in pieces, and retries it after passing failures. */
#include "core/limits.h"
#include "tools/move/copy/copy.h"

#include "base/clock.h"
#include "base/err.h"
#include "base/hash.h"
#include "tools/move/copy/leases.h"
#include "tools/move/copy/rdb_output.h"

#include <stdio.h>

#define FIRST_COUNT 8
#define MAX_COUNT   4096
#define ATTEMPTS    3 /* for a key that keeps changing */

#define WHOLE_ELEMENTS (1u << 20) /* of a busy key that is read with one command */

int64_t single_next_count(const struct copy *c, int64_t count, uint64_t bytes)
{
    int64_t fitting =
        (int64_t)((uint64_t)count * copy_step_bytes(c, COPY_PIECE_BYTES) / (bytes + 1));

    if (fitting > 4 * count)
        fitting = 4 * count;
    return fitting < 1 ? 1 : fitting > MAX_COUNT ? MAX_COUNT : fitting;
}

/* A key whose siblings are too large for one reply has several of them. */
static enum copy_result has_siblings(struct copy *c, const struct key *key, bool *siblings)
{
    const struct reply *reply;

    copy_request(&c->source.pipe, "CW.GET", key->name);
    enum copy_result result = copy_read(c, &c->source.pipe, &reply);
    *siblings = result == COPY_TOO_LARGE || reply_at(reply, 3)->number > 1;
    return *siblings ? COPY_OK : result;
}

static enum copy_result read_expiry(struct copy *c, struct key *key)
{
    copy_request_expiry(c, key);
    return copy_read_expiry(c, key);
}

static enum copy_result queue_string(struct copy *c, struct key *key, bool *siblings)
{
    const struct reply *reply;
    enum copy_result result = c->source.available ? has_siblings(c, key, siblings) : COPY_OK;

    if (result == COPY_OK)
        result = read_expiry(c, key);
    if (result != COPY_OK)
        return result;
    copy_request(&c->source.pipe, "GET", key->name);
    c->source.pipe.max_reply = LIMIT_STRING + PIPELINE_MAX_REPLY;
    result = copy_read(c, &c->source.pipe, &reply);
    c->source.pipe.max_reply = PIPELINE_MAX_REPLY;
    if (result != COPY_OK || reply->type != REPLY_STRING)
        return result != COPY_OK ? result : COPY_GONE;
    if (c->target.available)
        result = write_check_size(c, reply, 1);
    if (result == COPY_OK) {
        write_string(c, key, reply->text);
        c->progress.bytes += key->bytes;
        throttle_charge(&c->throttle, key->bytes);
    }
    return result;
}

/* Reads the reply to CW.REVISION. 0: the key is absent, or the source has not answered. */
static uint64_t read_revision(struct copy *c)
{
    const struct reply *reply;

    return pipeline_read(&c->source.pipe, &reply) == 0 ? (uint64_t)reply->number : 0;
}

static uint64_t revision_of(struct copy *c, const struct key *key)
{
    copy_request(&c->source.pipe, "CW.REVISION", key->name);
    return read_revision(c);
}

/* For a file, so that a long string is never in memory. */
static enum copy_result stage_string(struct copy *c, struct key *key)
{
    const int64_t step = COPY_PIECE_BYTES;
    uint64_t revision = revision_of(c, key);
    const struct reply *reply;

    for (int64_t at = 0, len = step; len == step; at += len) {
        pipeline_command(&c->source.pipe,
                         WORDS("GETRANGE", key->name, NUMBER_WORD(at), NUMBER_WORD(at + step - 1)));
        enum copy_result result = copy_read(c, &c->source.pipe, &reply);

        if (result != COPY_OK || copy_stopped(c))
            return result != COPY_OK ? result : COPY_STOP;
        len = (int64_t)reply->text.len;
        rdb_output_stage_bytes(c->output, reply->text, reply->text.len);
        c->progress.bytes += reply->text.len;
        throttle_charge(&c->throttle, reply->text.len);
    }
    if (revision == 0 || revision != revision_of(c, key))
        return copy_fail(c, COPY_CHANGED, "the string changed while it was read");
    return COPY_OK;
}

struct position {
    char cursor[64]; /* of a scan */
    int64_t index;   /* in a list */
    int64_t count;   /* elements to ask for */
    uint64_t digest; /* of a list's elements so far */
    bool checking;   /* this is the second reading of a list, which writes nothing */
    bool done;
};

static enum copy_result copy_piece(struct copy *c, struct key *key, struct position *at)
{
    const char *scan = copy_commands[key->type].scan;
    struct pipeline *p = &c->source.pipe;
    const struct reply *reply;
    uint64_t bytes = 0;

    if (scan != NULL)
        pipeline_command(p, WORDS(scan, key->name, slice_str(at->cursor), slice_str("COUNT"),
                                  NUMBER_WORD(at->count)));
    else
        pipeline_command(p, WORDS("LRANGE", key->name, NUMBER_WORD(at->index),
                                  NUMBER_WORD(at->index + at->count - 1)));
    enum copy_result result = copy_read(c, p, &reply);
    if (result == COPY_TOO_LARGE && at->count > 1) {
        at->count = 1;
        return COPY_OK;
    }
    const struct reply *elements = scan != NULL ? reply_at(reply, 1) : reply;
    if (result == COPY_OK)
        result = write_check_elements(c, key, elements);
    if (result == COPY_OK && items_may_expire(&c->source, key->type) && elements->number > 0)
        items_request_ttls(&c->source, key->name, elements);
    if (result == COPY_OK && !at->checking)
        result = items_read(c, key, elements);
    if (result != COPY_OK)
        return result;
    for (const struct reply *word = elements + 1; word < reply_next(elements); word++) {
        bytes += word->text.len;
        if (key->type == KEY_LIST)
            at->digest = hash64_seed(word->text.data, word->text.len, at->digest);
    }
    if (!at->checking) {
        write_stage_items(c, key);
        c->progress.bytes += bytes;
    }
    if (scan != NULL) {
        struct slice cursor = reply_at(reply, 0)->text;

        snprintf(at->cursor, sizeof at->cursor, "%.*s", (int)cursor.len, (const char *)cursor.data);
    }
    at->done = scan != NULL ? strcmp(at->cursor, "0") == 0 : elements->number < at->count;
    at->index += elements->number;
    at->count = single_next_count(c, at->count, bytes);
    throttle_charge(&c->throttle, bytes);
    /* The available database writes far less if it gets many pieces together. */
    if (c->outgrown && !at->done && c->throttle.per_second == 0 && !pipeline_full(&c->target.pipe))
        return copy_stopped(c) ? COPY_STOP : c->stage_result;
    return write_stage_sync(c);
}

static enum copy_result copy_pieces(struct copy *c, struct key *key, uint64_t length,
                                    struct position *at)
{
    enum copy_result result = COPY_OK;

    while (result == COPY_OK && !at->done &&
           (key->type != KEY_LIST || (uint64_t)at->index <= length))
        result = copy_piece(c, key, at);
    return result;
}

/* Ends a WATCH that was set after that many reconnects. Has the key changed since? */
static enum answer watch_fired(struct server *source, uint64_t reconnects)
{
    struct pipeline *p = &source->pipe;
    const struct reply *reply;

    if (pipeline_call(p, &reply, "MULTI", NULL) != 0 || reply->type == REPLY_ERROR ||
        pipeline_call(p, &reply, "EXEC", NULL) != 0)
        return ANSWER_UNKNOWN;
    if (reply->type == REPLY_ERROR)
        pipeline_abort(p, -ERR_CLOSED, "EXEC has failed"); /* the transaction may still be open */
    if (reply->type == REPLY_ERROR || source->reconnects != reconnects)
        return ANSWER_UNKNOWN;
    return reply->type == REPLY_NIL ? ANSWER_YES : ANSWER_NO;
}

/* A list is read by index, which would skip or repeat elements if a client pushed or popped meanwhile.
 * So the list is watched. If the user may not WATCH, or the connection was replaced, it is read twice. */
static enum copy_result stage_list(struct copy *c, struct key *key, uint64_t length)
{
    struct position at = {.count = FIRST_COUNT}, again = {.count = FIRST_COUNT, .checking = true};
    const struct reply *reply;

    copy_request(&c->source.pipe, "WATCH", key->name);
    bool watching = copy_read(c, &c->source.pipe, &reply) == COPY_OK;
    uint64_t reconnects = c->source.reconnects;
    enum copy_result result = copy_pieces(c, key, length, &at);
    enum answer changed = watching ? watch_fired(&c->source, reconnects) : ANSWER_UNKNOWN;

    if ((uint64_t)at.index != length)
        changed = ANSWER_YES;
    if (result == COPY_OK && changed == ANSWER_UNKNOWN) {
        result = copy_pieces(c, key, length, &again);
        changed = again.index == at.index && again.digest == at.digest ? ANSWER_NO : ANSWER_YES;
    }
    if (result == COPY_OK && changed == ANSWER_YES)
        return copy_fail(c, COPY_CHANGED, "the list changed while it was read; pause its writers");
    return result == COPY_OK && at.index == 0 ? COPY_GONE : result;
}

/* Reads a list or sorted set atomically. A sharded database refuses CW.REVISION in a transaction, but another client's write
 * rarely comes between the commands of a pipeline. */
static enum copy_result stage_whole(struct copy *c, struct key *key)
{
    const struct slice words[] = {slice_str(copy_commands[key->type].fetch[0]), key->name,
                                  slice_str("0"), slice_str("-1"), slice_str("WITHSCORES")};
    struct pipeline *p = &c->source.pipe;
    const struct reply *reply;

    copy_request(p, "CW.REVISION", key->name);
    pipeline_command(p, key->type == KEY_ZSET ? 5 : 4, words);
    copy_request(p, "CW.REVISION", key->name);
    uint64_t before = read_revision(c);
    enum copy_result result = copy_read(c, p, &reply);

    if (result == COPY_OK)
        result = reply->number > 0 ? write_check_elements(c, key, reply) : COPY_GONE;
    if (result == COPY_OK)
        result = items_read(c, key, reply);
    if (result == COPY_OK)
        write_stage_items(c, key);
    uint64_t after = read_revision(c);

    if (result != COPY_OK)
        return result;
    key->revisions = (struct key_revisions){before, after};
    c->progress.bytes += key->bytes;
    throttle_charge(&c->throttle, key->bytes);
    return write_stage_sync(c);
}

/* A scan returns every element that stays in the key. */
static enum copy_result stage_collection(struct copy *c, struct key *key, uint64_t length)
{
    struct position at = {.cursor = "0", .count = FIRST_COUNT};

    if (key->is_busy && (key->type == KEY_LIST || key->type == KEY_ZSET) &&
        length <= WHOLE_ELEMENTS) {
        enum copy_result whole = stage_whole(c, key);

        if (whole != COPY_TOO_LARGE)
            return whole;
    }
    if (key->type == KEY_LIST && c->source.frozen_ms == 0)
        return stage_list(c, key, length);
    enum copy_result result = copy_pieces(c, key, length, &at);
    return result == COPY_OK && at.index == 0 ? COPY_GONE : result;
}

/* Reads the key, and queues the commands that make it appear at the target. */
static enum copy_result queue_key(struct copy *c, struct key *key, void *siblings)
{
    uint64_t length;

    key->bytes = key->name.len;
    key->revisions.after = 0;
    copy_request(&c->source.pipe, "TYPE", key->name);
    enum copy_result result = copy_read_type(c, key);
    if (result == COPY_OK)
        result = leases_check(c, &c->source, key->name);
    if (result != COPY_OK)
        return result;
    copy_request(&c->source.pipe, copy_commands[key->type].length, key->name);
    result = copy_read_length(c, key, &length);
    if (result == COPY_OK)
        result = single_begin(c, key);
    if (result != COPY_OK)
        return result;
    switch (key->type) {
    case KEY_STRING:
        if (c->output == NULL || length <= LIMIT_VALUE || key->is_busy)
            return queue_string(c, key, siblings);
        result = stage_string(c, key);
        break;
    case KEY_COLLECTIONS:
        result = stage_collection(c, key, length);
        break;
    case KEY_STREAM:
        result = stream_stage(c, key);
        break;
    case KEY_TYPES:
        UNREACHABLE();
    }
    if (result == COPY_OK)
        result = read_expiry(c, key);
    if (result == COPY_OK)
        write_collection(c, key, true);
    return result;
}

enum copy_result single_begin(struct copy *c, const struct key *key)
{
    const struct reply *reply;

    write_stage_name(c, key);
    if (!c->check_existing || key->replace)
        return COPY_OK;
    copy_request(&c->target.pipe, "EXISTS", key->name);
    enum copy_result result = copy_read(c, &c->target.pipe, &reply);
    return reply->number > 0 ? COPY_EXISTS : result;
}

enum copy_result single_write(struct copy *c, struct key *key, single_queue_fn *queue, void *arg)
{
    enum copy_result result;
    uint64_t failing_since_us = 0;
    int changes = 0, restarts = 0;

    do {
        uint64_t began_us = clock_mono_us();

        if ((result = queue(c, key, arg)) == COPY_OK) {
            result = write_read_result(c, key, c->target.pipe.pending);
            c->staged = c->staged && result != COPY_OK;
            /* The write may have taken effect. The next attempt must not take it for an older key. */
            key->replace = key->replace || result == COPY_RETRY;
        }
        write_stage_discard(c);
        key->replace |= c->partial;
        key->is_busy |= result == COPY_CHANGED && c->source.clockwise && !c->source.available;
        /* A large key takes longer than failures may last, so the time in which it grows does not count. */
        if (failing_since_us != 0 && c->outgrown && ++restarts <= ATTEMPTS)
            failing_since_us += clock_mono_us() - began_us;
        if (result == COPY_RETRY && !copy_back_off(c, &failing_since_us))
            result = COPY_STOP;
    } while (result == COPY_RETRY || (result == COPY_CHANGED && ++changes < ATTEMPTS));
    if (c->partial && result != COPY_OK)
        write_remove_partial(c, key);
    c->partial = false;
    return result;
}

enum copy_result single_copy_with_revisions(struct copy *c, struct key *key)
{
    uint64_t before = revision_of(c, key);
    enum copy_result result = single_write(c, key, queue_key, &(bool){0});

    if (result == COPY_OK && key->revisions.after == 0)
        key->revisions = (struct key_revisions){before, revision_of(c, key)};
    return result;
}

void single_copy(struct copy *c, struct key *key)
{
    bool siblings = false;
    enum copy_result result = single_write(c, key, queue_key, &siblings);

    copy_report(c, key, result);
    if (result == COPY_OK && siblings)
        copy_report_siblings(c, key);
}

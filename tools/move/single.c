/* Copies one key alone, in pieces, and retries it after passing failures. */
#include "tools/move/copy.h"

#include <stdio.h>

#define FIRST_COUNT 8
#define MAX_COUNT   4096
#define ATTEMPTS    3 /* for a key that keeps changing */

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

    copy_ask(&c->source.pipe, "CW.GET", key->name);
    enum copy_result result = copy_read(c, &c->source.pipe, &reply);
    *siblings = result == COPY_TOO_LARGE || reply_at(reply, 3)->number > 1;
    return *siblings ? COPY_OK : result;
}

static enum copy_result read_expiry(struct copy *c, struct key *key)
{
    copy_ask_expiry(c, key);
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
    copy_ask(&c->source.pipe, "GET", key->name);
    result = copy_read(c, &c->source.pipe, &reply);
    if (result != COPY_OK || reply->type != REPLY_STRING)
        return result != COPY_OK ? result : COPY_GONE;
    result = write_check_size(c, reply, 1);
    if (result == COPY_OK) {
        write_string(c, key, reply->text);
        c->progress.bytes += key->bytes;
        throttle_charge(&c->throttle, key->bytes);
    }
    return result;
}

struct position {
    char cursor[64]; /* of a scan */
    int64_t index;   /* in a list */
    int64_t count;   /* elements to ask for */
    bool done;
};

static enum copy_result stage_piece(struct copy *c, struct key *key, struct position *at)
{
    const char *scan = copy_commands[key->type].scan;
    struct pipeline *p = &c->source.pipe;
    const struct reply *reply;
    uint64_t before = key->bytes;

    pipeline_begin(p, scan != NULL ? 5 : 4);
    pipeline_text(p, scan != NULL ? scan : "LRANGE");
    pipeline_word(p, key->name);
    if (scan != NULL) {
        pipeline_text(p, at->cursor);
        pipeline_text(p, "COUNT");
        pipeline_number(p, at->count);
    } else {
        pipeline_number(p, at->index);
        pipeline_number(p, at->index + at->count - 1);
    }
    enum copy_result result = copy_read(c, p, &reply);
    if (result == COPY_TOO_LARGE && at->count > 1) {
        at->count = 1;
        return COPY_OK;
    }
    const struct reply *elements = scan != NULL ? reply_at(reply, 1) : reply;
    if (result == COPY_OK)
        result = write_check_elements(c, key, elements);
    if (result != COPY_OK)
        return result;
    write_stage_elements(c, key, elements);
    if (scan != NULL) {
        struct slice cursor = reply_at(reply, 0)->text;

        snprintf(at->cursor, sizeof at->cursor, "%.*s", (int)cursor.len, (const char *)cursor.data);
    }
    at->done = scan != NULL ? strcmp(at->cursor, "0") == 0 : elements->number < at->count;
    at->index += elements->number;
    at->count = single_next_count(c, at->count, key->bytes - before);
    c->progress.bytes += key->bytes - before;
    throttle_charge(&c->throttle, key->bytes - before);
    return write_stage_sync(c);
}

/* Ends a WATCH. Returns whether the key has changed since. */
static bool watch_fired(struct pipeline *p)
{
    const struct reply *reply;

    return pipeline_call(p, &reply, "MULTI", NULL) == 0 && reply->type != REPLY_ERROR &&
           pipeline_call(p, &reply, "EXEC", NULL) == 0 && reply->type == REPLY_NIL;
}

/* A scan returns every element that stays in the key. A list is read by index, which would skip or
 * repeat elements if a client pushed or popped meanwhile. So a list is watched, and its length is
 * checked as well, because the user may lack the permission to WATCH. */
static enum copy_result stage_collection(struct copy *c, struct key *key, uint64_t length)
{
    struct position at = {.cursor = "0", .count = FIRST_COUNT};
    enum copy_result result = COPY_OK;
    const struct reply *reply;
    bool watching = false;

    if (key->type == KEY_LIST) {
        copy_ask(&c->source.pipe, "WATCH", key->name);
        watching = copy_read(c, &c->source.pipe, &reply) == COPY_OK;
    }
    while (result == COPY_OK && !at.done && (key->type != KEY_LIST || (uint64_t)at.index <= length))
        result = stage_piece(c, key, &at);
    bool changed = watching && watch_fired(&c->source.pipe);
    if (result == COPY_OK && key->type == KEY_LIST && (changed || (uint64_t)at.index != length))
        return copy_fail(c, COPY_CHANGED, "the list changed while it was read; pause its writers");
    return result == COPY_OK && at.index == 0 ? COPY_GONE : result;
}

/* Reads the key, and queues the commands that make it appear at the target. */
static enum copy_result queue_key(struct copy *c, struct key *key, bool *siblings)
{
    const struct reply *reply;
    uint64_t length;

    copy_ask(&c->source.pipe, "TYPE", key->name);
    enum copy_result result = copy_read_type(c, key);
    if (result != COPY_OK)
        return result;
    copy_ask(&c->source.pipe, copy_commands[key->type].length, key->name);
    result = copy_read_length(c, key, &length);
    if (result == COPY_OK && c->check_existing && !key->replace) {
        copy_ask(&c->target.pipe, "EXISTS", key->name);
        result = copy_read(c, &c->target.pipe, &reply);
        if (reply->number > 0)
            return COPY_EXISTS;
    }
    if (result != COPY_OK)
        return result;
    if (key->type == KEY_STRING)
        return queue_string(c, key, siblings);
    result = key->type == KEY_STREAM ? stream_stage(c, key) : stage_collection(c, key, length);
    if (result == COPY_OK)
        result = read_expiry(c, key);
    if (result == COPY_OK)
        write_collection(c, key, NULL);
    return result;
}

static enum copy_result attempt(struct copy *c, struct key *key, bool *siblings)
{
    key->bytes = key->name.len;
    write_stage_name(c, key);
    enum copy_result result = queue_key(c, key, siblings);
    if (result == COPY_OK) {
        result = write_read_result(c, key, c->target.pipe.pending);
        c->staged = c->staged && result != COPY_OK;
        /* The write may have taken effect. The next attempt must not take it for an older key. */
        key->replace = key->replace || result == COPY_RETRY;
    }
    write_stage_discard(c);
    return result;
}

void single_copy(struct copy *c, struct key *key)
{
    enum copy_result result;
    uint64_t failing_since_us = 0;
    bool siblings = false;
    int changes = 0;

    do {
        result = attempt(c, key, &siblings);
        if (result == COPY_RETRY && !copy_back_off(c, &failing_since_us))
            result = COPY_STOP;
    } while (result == COPY_RETRY || (result == COPY_CHANGED && ++changes < ATTEMPTS));
    copy_report(c, key, result);
    if (result == COPY_OK && siblings)
        copy_report_siblings(c, key);
}

/* Writes keys to the target of a copy, each one atomically. */
#include "tools/move/copy/rebuild.h"

#include "base/clock.h"
#include "core/limits.h"
#include "tools/move/copy/rdb_output.h"
#include "tools/move/copy/same_shard.h"

#include <inttypes.h>
#include <stdio.h>

#define PROBE_TTL_MS INT64_C(86400000)
#define WORD_FRAMING 16
#define DROPPED      "the target dropped the partial copy"
#define MAX_REQUEST  (LIMIT_CLIENT_INPUT - 4096)

enum copy_result write_check_size(struct copy *c, const struct reply *words, size_t count)
{
    uint32_t most = c->target.available ? LIMIT_VALUE : LIMIT_ELEMENT;
    size_t total = 0;

    if (!c->target.clockwise)
        return COPY_OK;
    for (size_t i = 0; i < count; i++) {
        if (words[i].text.len > most)
            return copy_fail(c, COPY_REJECTED, "an element has %zu bytes; the limit is %u",
                             words[i].text.len, most);
        total += words[i].text.len + WORD_FRAMING;
    }
    if (total > (c->target.available ? MAX_REQUEST : LIMIT_STRING) || count > LIMIT_ARGS - 3)
        return copy_fail(c, COPY_REJECTED, "an element of %zu bytes does not fit into one command",
                         total);
    return COPY_OK;
}

enum copy_result write_check_elements(struct copy *c, const struct key *key,
                                      const struct reply *elements)
{
    unsigned words = copy_commands[key->type].words;
    enum copy_result result = COPY_OK;

    if (elements->type != REPLY_ARRAY || elements->span != elements->number + 1 ||
        elements->number % words != 0)
        return copy_fail(c, COPY_REJECTED, "the source sent an unexpected reply");
    for (int64_t i = 0; result == COPY_OK && i < elements->number; i += words)
        result = write_check_size(c, elements + 1 + i, words);
    /* Without their TTLs, such fields would live for ever. */
    if (items_may_expire(&c->source, key->type) && c->source.field_ttl_command == NULL)
        return copy_fail(
            c, COPY_REJECTED,
            "cannot tell whether its fields have TTLs; the source's user needs +hpttl");
    return result;
}

/* A command that timed out may still run, so no name is used twice. */
static struct slice new_staging_name(struct copy *c, const struct key *key,
                                     char name[COPY_STAGE_BYTES])
{
    size_t len = key->name.len < COPY_STAGE_PREFIX ? key->name.len : COPY_STAGE_PREFIX;

    if (len > 0)
        memcpy(name, key->name.data, len);
    len += (size_t)snprintf(name + len, COPY_STAGE_BYTES - len, ":clockwise-partial:%016" PRIx64,
                            c->run_id++);
    ASSERT(len + SAME_SHARD_BYTES <= COPY_STAGE_BYTES);
    return same_shard_name(name, len, key->name);
}

/* The TTL of a key with a known expiry reveals the clock. */
enum copy_result write_learn_clock(struct copy *c, const struct key *key)
{
    struct pipeline *p = &c->target.lookup;
    const struct reply *reply;
    char bytes[COPY_STAGE_BYTES];

    if (c->target.clock_known)
        return COPY_OK;
    struct slice name = new_staging_name(c, key, bytes);
    int64_t before_ms = (int64_t)clock_wall_ms(), expires_ms = before_ms + PROBE_TTL_MS;
    pipeline_command(p,
                     WORDS("SET", name, slice_str(""), slice_str("PXAT"), NUMBER_WORD(expires_ms)));
    copy_request(p, "PTTL", name);
    copy_request(p, "UNLINK", name);
    enum copy_result result = copy_read(c, p, &reply);
    if (result == COPY_OK)
        result = copy_read(c, p, &reply);
    c->target.clock_known = result == COPY_OK && reply->number > 0;
    if (c->target.clock_known)
        c->target.ahead_ms = server_clock_ahead(expires_ms - reply->number, before_ms);
    else if (result == COPY_OK || result == COPY_REJECTED)
        result = copy_fail(c, COPY_REJECTED,
                           "cannot read the target's clock; the target's user needs +time");
    while (p->pending > 0)
        pipeline_read(p, &reply);
    return result;
}

static void queue(void *pipeline, size_t count, const struct slice *words)
{
    pipeline_command(pipeline, count, words);
}

void write_string(struct copy *c, struct key *key, struct slice value)
{
    if (c->output != NULL)
        rdb_output_string(c->output, key, value);
    else if (!write_keeps(c, key, (struct copy_value){.string = value}))
        rebuild_whole(&(struct rebuild){.copy = c, .send = queue, .arg = &c->target.pipe}, key,
                      value);
    key->bytes = key->name.len + value.len;
}

void write_stage_name(struct copy *c, const struct key *key)
{
    if (c->output != NULL)
        rdb_output_stage_reset(c->output);
    c->stage = c->target.available ? key->name : new_staging_name(c, key, c->stage_bytes);
    c->stage_type = key->type;
    c->stage_result = COPY_OK;
    c->staged = c->outgrown = false;
    c->staged_members = c->staged_bytes = 0;
}

static void begin_transaction(struct copy *c)
{
    if (c->target.available && !c->staged) {
        pipeline_command(&c->target.pipe, 1, (const struct slice[]){slice_str("MULTI")});
        copy_request(&c->target.pipe, "DEL", c->stage);
        c->staged = true;
    }
}

/* The transaction ends only once it is surely beyond the limits of a cluster without large collections. Such a cluster then
 * refuses all of it, and keeps the old value. The key has a TTL until it is complete, in case the tool is killed. */
static void end_transaction_if_outgrown(struct copy *c)
{
    struct pipeline *p = &c->target.pipe;

    if (c->outgrown ||
        (c->staged_members <= LIMIT_MERGEABLE_CELLS && c->staged_bytes <= 2 * LIMIT_MERGEABLE))
        return;
    pipeline_command(p, WORDS("PEXPIRE", c->stage, slice_str(COPY_STAGE_TTL_MS)));
    pipeline_command(p, 1, (const struct slice[]){slice_str("EXEC")});
    c->stage_result = write_read_result(c, &(struct key){0}, p->pending);
    c->partial |= c->stage_result == COPY_OK || c->stage_result == COPY_RETRY;
    c->outgrown = true;
}

void write_stage_command(struct copy *c, size_t count, const struct slice *words)
{
    if (c->target.available) {
        begin_transaction(c);
        end_transaction_if_outgrown(c);
        c->staged_members += (count - 2) / copy_commands[c->stage_type].words;
        for (size_t i = 2; i < count; i++)
            c->staged_bytes += words[i].len;
    }
    if (c->stage_result == COPY_OK)
        pipeline_command(&c->target.pipe, count, words);
}

static void queue_staged(void *copy, size_t count, const struct slice *words)
{
    write_stage_command(copy, count, words);
}

void write_stage_items(struct copy *c, const struct key *key)
{
    struct rebuild r = {c, NULL, COPY_GONE_MS, queue_staged, c, c->stage, key->type, false};
    const struct item *items = (struct item *)buf_head(&c->items);
    size_t count = buf_len(&c->items) / sizeof *items;

    begin_transaction(c);
    if (c->output != NULL)
        rdb_output_stage_items(c->output, key, items, count);
    else
        rebuild_items(&r, items, count);
}

void write_collection(struct copy *c, struct key *key, bool is_staged)
{
    const struct item *items = (struct item *)buf_head(&c->items);
    size_t count = buf_len(&c->items) / sizeof *items;
    struct pipeline *p = &c->target.pipe;

    if (c->output != NULL) {
        if (is_staged)
            rdb_output_staged(c->output, key);
        else
            rdb_output_collection(c->output, key, items, count);
        return;
    }
    if (!is_staged && write_keeps(c, key, (struct copy_value){.items = items, .count = count}))
        return;
    if (!c->target.available || (is_staged && c->outgrown))
        pipeline_command(p, 1, (const struct slice[]){slice_str("MULTI")});
    if (!is_staged) {
        write_stage_name(c, key);
        struct rebuild r = {c, NULL, COPY_GONE_MS, queue, p, c->stage, key->type, false};

        begin_transaction(c);
        rebuild_items(&r, items, count);
    }
    if (key->expires_ms != 0)
        pipeline_command(p, WORDS("PEXPIREAT", c->stage, NUMBER_WORD(key->expires_ms)));
    else if (is_staged)
        copy_request(p, "PERSIST", c->stage);
    if (c->target.available) {
        c->staged = false; /* EXEC closes the transaction, even if it fails */
    } else {
        pipeline_command(p, WORDS(key->replace ? "RENAME" : "RENAMENX", c->stage, key->name));
        copy_request(p, "UNLINK", c->stage);
    }
    pipeline_command(p, 1, (const struct slice[]){slice_str("EXEC")});
}

enum copy_result write_read_replies(struct copy *c, size_t count, const struct reply **last)
{
    enum copy_result result = COPY_OK;

    for (size_t i = 0; i < count; i++) {
        if (result == COPY_OK)
            result = copy_read(c, &c->target.pipe, last);
        else
            pipeline_read(&c->target.pipe, last);
    }
    return result;
}

enum copy_result write_read_result(struct copy *c, const struct key *key, size_t commands)
{
    const struct reply *reply = NULL;
    enum copy_result result = write_read_replies(c, commands, &reply);

    if (commands == 1 &&
        (reply_is_error(reply, "BUSYKEY") || (result == COPY_OK && reply->type == REPLY_NIL)))
        return COPY_EXISTS;
    if (result != COPY_OK || commands <= 1)
        return result;
    if (reply->type != REPLY_ARRAY || reply->number < (c->target.available ? 1 : 2))
        return copy_fail(c, COPY_REJECTED, "the target did not run the transaction");
    for (uint32_t i = 1; result == COPY_OK && i < reply->span; i++)
        result = copy_classify(c, &c->target.pipe, &reply[i]);
    /* The last command has removed or replaced the TTL of a partial key, unless that key has expired. */
    if (result == COPY_OK && c->partial && c->outgrown &&
        reply_at(reply, (size_t)reply->number - 1)->number == 0)
        return copy_fail(c, COPY_CHANGED, DROPPED);
    if (c->target.available)
        return result;
    /* An expiry in the past deletes the staging key, so the rename fails. */
    if (result == COPY_CHANGED && key->expires_ms != 0 &&
        key->expires_ms <= server_now_ms(&c->target))
        return COPY_GONE;
    const struct reply *renamed = reply_at(reply, (size_t)reply->number - 2);
    return result == COPY_OK && renamed->type == REPLY_INTEGER && renamed->number == 0 ? COPY_EXISTS
                                                                                       : result;
}

/* A key that has expired and was created again by a later piece has no TTL, so XX fails. */
static enum copy_result renew_partial(struct copy *c)
{
    struct pipeline *p = &c->target.pipe;
    const struct reply *reply = nullptr;

    pipeline_command(p, WORDS("PEXPIRE", c->stage, slice_str(COPY_STAGE_TTL_MS), slice_str("XX")));
    enum copy_result result = write_read_replies(c, p->pending, &reply);

    return result == COPY_OK && reply != nullptr && reply->number == 0
               ? copy_fail(c, COPY_CHANGED, DROPPED)
               : result;
}

enum copy_result write_stage_sync(struct copy *c)
{
    struct pipeline *p = &c->target.pipe;
    const struct reply *reply = NULL;
    bool had_ttl = c->staged;

    if (c->outgrown && c->stage_result == COPY_OK && p->pending > 0)
        c->stage_result = renew_partial(c);
    /* A transaction would not survive an idle timeout, so it stays in the queue until EXEC. */
    if (p->pending == 0 || c->target.available)
        return copy_stopped(c) ? COPY_STOP : c->stage_result;
    c->staged = true;
    copy_request(p, "PTTL", c->stage);
    pipeline_command(p, WORDS("PEXPIRE", c->stage, slice_str(COPY_STAGE_TTL_MS)));
    enum copy_result result = write_read_replies(c, p->pending - 1, &reply);
    /* If the staging key expired or was evicted, this piece has created it again, without a TTL. */
    if (result == COPY_OK && had_ttl && reply != NULL && reply->number < 0)
        result = copy_fail(c, COPY_CHANGED, DROPPED);
    if (result == COPY_OK)
        result = copy_read(c, p, &reply);
    else
        pipeline_read(p, &reply);
    return copy_stopped(c) ? COPY_STOP : result;
}

void write_stage_discard(struct copy *c)
{
    struct pipeline *p = &c->target.pipe;
    const struct reply *reply;

    /* The pending commands have not been sent. */
    pipeline_cancel(p);
    if (!c->target.available && c->staged) {
        copy_request(p, "UNLINK", c->stage);
        pipeline_read(p, &reply);
    }
    c->staged = false;
}

void write_remove_partial(struct copy *c, const struct key *key)
{
    const struct reply *reply;

    copy_request(&c->target.pipe, "UNLINK", key->name);
    if (pipeline_read(&c->target.pipe, &reply) != 0 || reply->type == REPLY_ERROR)
        copy_list_key(
            c, "partly moved", key->name,
            "the target may keep a part of it; delete it, or repeat the copy with --replace");
}

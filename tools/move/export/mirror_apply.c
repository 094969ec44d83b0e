/* Turns a page of the change stream into a transaction at the target, and marks the keys for which that is not enough. See mirror.h. */
#include "tools/move/export/mirror.h"

#include "core/linearizable/data/data_change.h"
#include "tools/move/copy/leases.h"

#include <stdckdint.h>

/* What to do with a change. */
enum action {
    ACTION_IGNORE,
    ACTION_RESET,      /* it does not depend on the old value */
    ACTION_IDEMPOTENT, /* it may be replayed on a copy that has it already */
    ACTION_STREAM,     /* likewise, but the target then replies with an error */
    ACTION_TRIM,       /* it may be left out, because the next one makes up for it */
    ACTION_ONCE,
    ACTION_COPY
};

/* What the reply to a command must be. */
enum expectation { EXPECT_ANY, EXPECT_SUCCESS, EXPECT_KEY, EXPECT_FIELD };

struct command {
    struct slice key;
    enum expectation expectation;
};

struct change {
    uint64_t revision;
    struct slice key;
    enum data_op op; /* DATA_OP_COUNT: one of a later release */
    const struct reply *arguments;
    size_t count;
};

struct transaction {
    struct mirror *mirror;
    struct copy *copy;
    struct buf commands; /* struct command[] */
    struct buf absent;   /* struct slice[]: the keys that the target lacked */
};

static enum action action_for(const struct copy *c, enum data_op op)
{
    switch (op) {
    case DATA_OP_TOUCH:
    case DATA_OP_SPLIT:
    case DATA_OP_FLUSHDB:
        return ACTION_IGNORE;
    case DATA_OP_SET:
    case DATA_OP_DEL:
    case DATA_OP_EXPIRED:
    case DATA_OP_EVICTED:
        return ACTION_RESET;
    case DATA_OP_PEXPIREAT:
    case DATA_OP_SETRANGE:
    case DATA_OP_HSET:
    case DATA_OP_HDEL:
    case DATA_OP_SADD:
    case DATA_OP_SREM:
    case DATA_OP_ZADD:
    case DATA_OP_ZREM:
        return ACTION_IDEMPOTENT;
    case DATA_OP_HSETEX:
    case DATA_OP_HPEXPIREAT:
    case DATA_OP_HPERSIST:
        return c->target.knows_field_ttls ? ACTION_IDEMPOTENT : ACTION_COPY;
    case DATA_OP_XADD:
    case DATA_OP_XDEL:
    case DATA_OP_XGROUP_CREATE:
    case DATA_OP_XGROUP_DESTROY:
        return ACTION_STREAM;
    case DATA_OP_XTRIM:
        return ACTION_TRIM;
    case DATA_OP_ZREMRANGEBYRANK:
    case DATA_OP_LPUSH:
    case DATA_OP_RPUSH:
    case DATA_OP_LPOP:
    case DATA_OP_RPOP:
    case DATA_OP_LTRIM:
    case DATA_OP_LSET:
    case DATA_OP_LINSERT:
    case DATA_OP_LREM:
    case DATA_OP_XSETID:
        return ACTION_ONCE;
    case DATA_OP_PERSIST: /* it hides from check_absent() that the key may have expired at the target */
    case DATA_OP_RELOAD:
    case DATA_OP_COUNT:
        break;
    }
    return ACTION_COPY;
}

static struct slice argument(const struct change *change, size_t i)
{
    return i < change->count ? change->arguments[i].text : slice_str("");
}

/* An argument that is a time, by the target's clock. */
static int64_t time_argument(const struct transaction *t, const struct change *change, size_t i)
{
    int64_t ms;

    return number_parse_int64(argument(change, i), &ms) &&
                   !ckd_add(&ms, ms, copy_clock_shift(t->copy))
               ? ms
               : INT64_MAX;
}

/* Returns the pipeline on which the caller must queue one command. */
static struct pipeline *expect(struct transaction *t, struct slice key,
                               enum expectation expectation)
{
    const struct command command = {key, expectation};
    struct pipeline *p = &t->copy->target.pipe;

    if (p->pending == 0)
        pipeline_command(p, 1, (const struct slice[]){slice_str("MULTI")});
    copy_append(t->copy, &t->commands, &command, sizeof command);
    return p;
}

static void queue_field_expiry(struct transaction *t, const struct change *change, size_t time_at)
{
    pipeline_command(expect(t, change->key, EXPECT_FIELD),
                     WORDS("HPEXPIREAT", change->key,
                           NUMBER_WORD(time_argument(t, change, time_at)), slice_str("FIELDS"),
                           slice_str("1"), argument(change, time_at + 3)));
}

static void queue_change(struct transaction *t, const struct change *change,
                         enum expectation expectation)
{
    enum data_op op = change->op;
    struct slice key = change->key, first = argument(change, 0);

    if (op == DATA_OP_HPEXPIREAT) {
        queue_field_expiry(t, change, 0);
        return;
    }
    struct pipeline *p = expect(t, key, op == DATA_OP_HPERSIST ? EXPECT_FIELD : expectation);

    if (op == DATA_OP_DEL || op == DATA_OP_EXPIRED || op == DATA_OP_EVICTED) {
        copy_request(p, "UNLINK", key);
    } else if (op == DATA_OP_SET && change->count > 1) {
        pipeline_command(p, WORDS("SET", key, first, slice_str("PXAT"),
                                  NUMBER_WORD(time_argument(t, change, 2))));
    } else if (op == DATA_OP_PEXPIREAT) {
        pipeline_command(p, WORDS("PEXPIREAT", key, NUMBER_WORD(time_argument(t, change, 0))));
    } else if (op == DATA_OP_HSETEX) { /* Redis 7.4 lacks that command */
        pipeline_command(p, WORDS("HSET", key, argument(change, 4), argument(change, 5)));
        queue_field_expiry(t, change, 1);
    } else if (op == DATA_OP_XGROUP_CREATE) {
        pipeline_command(p, WORDS("XGROUP", slice_str("CREATE"), key, first, argument(change, 1),
                                  slice_str("MKSTREAM")));
    } else if (op == DATA_OP_XGROUP_DESTROY) {
        pipeline_command(p, WORDS("XGROUP", slice_str("DESTROY"), key, first));
    } else if (op == DATA_OP_XSETID && t->copy->target.version < SERVER_VERSION(7, 0)) {
        pipeline_command(p, WORDS("XSETID", key, first));
    } else {
        pipeline_begin(p, 2 + change->count);
        pipeline_text(p, data_change_name(op));
        pipeline_word(p, key);
        for (size_t i = 0; i < change->count; i++)
            pipeline_word(p, argument(change, i));
    }
}

static void add_change(struct transaction *t, const struct change *change)
{
    struct mirror *m = t->mirror;
    struct slice key = change->key;
    const struct mirror_key *copied = name_table_find(&m->copied, key);
    bool may_have_it = copied != NULL && change->revision <= copied->revisions.after;
    enum action action = action_for(t->copy, change->op);

    t->copy->followed += action != ACTION_IGNORE && change->op != DATA_OP_EXPIRED;
    if (action == ACTION_IGNORE || (copied != NULL && change->revision <= copied->revisions.before))
        return;
    if (action == ACTION_RESET) {
        name_table_remove(&m->copied, key);
        name_table_remove(&m->dirty, key);
        name_table_remove(&m->rejected, key);
        name_table_remove(&m->streams, key);
        queue_change(t, change, EXPECT_SUCCESS);
        return;
    }
    if (name_table_find(&m->dirty, key) != NULL || name_table_find(&m->rejected, key) != NULL ||
        (action == ACTION_TRIM && may_have_it))
        return;
    if (action == ACTION_COPY || (action == ACTION_ONCE && may_have_it)) {
        mirror_copy_mark_dirty(m, key);
        return;
    }
    if (change->op == DATA_OP_XGROUP_CREATE)
        name_table_add(t->copy, &m->streams, key);
    copy_request(expect(t, key, EXPECT_KEY), "EXISTS", key);
    queue_change(t, change, action == ACTION_STREAM && may_have_it ? EXPECT_ANY : EXPECT_SUCCESS);
}

/* A key that the target lacked is new, or has expired there while the change was on its way. Only one with a TTL can have expired. */
static void check_absent(struct transaction *t)
{
    const struct slice *keys = (const struct slice *)buf_head(&t->absent);
    size_t count = buf_len(&t->absent) / sizeof *keys;
    struct pipeline *p = &t->copy->source.lookup;
    const struct reply *reply;

    for (size_t i = 0; i < count; i++)
        copy_request(p, "PTTL", keys[i]);
    for (size_t i = 0; i < count; i++) {
        if (copy_read(t->copy, p, &reply) != COPY_OK || reply->number >= 0)
            mirror_copy_mark_dirty(t->mirror, keys[i]);
    }
}

static void check_reply(struct transaction *t, const struct command *command,
                        const struct reply *reply)
{
    enum { NO_SUCH_FIELD = -2 };

    if ((command->expectation != EXPECT_ANY && reply->type == REPLY_ERROR) ||
        (command->expectation == EXPECT_FIELD &&
         (reply->span != 2 || reply[1].number == NO_SUCH_FIELD)))
        mirror_copy_mark_dirty(t->mirror, command->key);
    else if (command->expectation == EXPECT_KEY && reply->number == 0)
        copy_append(t->copy, &t->absent, &command->key, sizeof command->key);
}

static void commit(struct transaction *t)
{
    const struct command *commands = (const struct command *)buf_head(&t->commands);
    size_t count = buf_len(&t->commands) / sizeof *commands;
    struct copy *c = t->copy;
    struct pipeline *p = &c->target.pipe;
    const struct reply *reply;

    pipeline_command(p, 1, (const struct slice[]){slice_str("EXEC")});
    enum copy_result result = write_read_replies(c, p->pending, &reply);

    if (result == COPY_OK && reply->type == REPLY_ARRAY && (size_t)reply->number == count) {
        for (const struct reply *at = reply + 1; at < reply_next(reply); at = reply_next(at))
            check_reply(t, commands++, at);
        check_absent(t);
    } else if (result == COPY_REJECTED || result == COPY_STOP) {
        copy_fail(c, COPY_STOP, "cannot apply a write: %s", c->why);
    } else {
        /* The transaction may have run, so it must not be sent again. */
        for (size_t i = 0; i < count; i++)
            mirror_copy_mark_dirty(t->mirror, commands[i].key);
        if (result == COPY_RETRY)
            copy_back_off(c, &(uint64_t){0});
    }
}

void mirror_apply(struct mirror *m, const struct reply *changes)
{
    struct transaction t = {.mirror = m, .copy = &m->copy};
    struct leases leases = {.copy = t.copy, .server = &t.copy->source};
    uint64_t bytes = 0;

    ASSERT(m->copy.target.pipe.pending == 0);
    for (const struct reply *at = changes + 1; at < reply_next(changes); at = reply_next(at))
        leases_add(&leases, reply_at(at, 1)->text);
    for (const struct reply *at = changes + 1; at < reply_next(changes); at = reply_next(at)) {
        if (at->span < 4) {
            copy_fail(t.copy, COPY_STOP, "the source sent an unexpected reply");
            break;
        }
        struct change change = {(uint64_t)at[1].number, at[2].text, 0, at + 4, at->span - 4};

        while (change.op < DATA_OP_COUNT &&
               !slice_equal(at[3].text, slice_str(data_change_name(change.op))))
            change.op++;
        /* A key loses its lease only when it is replaced, and the stream then has its whole value. */
        if (leases_take(&leases) == COPY_LEASED) {
            change.op = DATA_OP_DEL;
            t.copy->leased++;
        }
        add_change(&t, &change);
    }
    if (buf_len(&t.commands) > 0 && !copy_stopped(t.copy))
        commit(&t);
    pipeline_cancel(&m->copy.target.pipe);
    for (uint32_t i = 1; i < changes->span; i++)
        bytes += changes[i].text.len;
    throttle_charge(&m->copy.throttle, bytes);
    leases_free(&leases);
    buf_free(&t.commands);
    buf_free(&t.absent);
}

/* Reads the change streams of a database's shards. See mirror.h. */
#include "tools/move/export/mirror.h"

#include "core/linearizable/data/data_call.h"
#include "tools/move/copy/evidence.h"

#define PAGE_CHANGES 4096

/* During a split, a node can learn of a new shard after the tool. */
static enum copy_result read_reply(struct copy *c, const struct reply **reply)
{
    enum copy_result result = copy_read(c, &c->source.pipe, reply);

    return reply_is_error(*reply, DATA_SHARD_RANGE) ? COPY_RETRY : result;
}

/* Pauses after a passing failure, and stops the copy after any other. */
static bool should_retry(struct copy *c, enum copy_result result, uint64_t *failing_since_us)
{
    if (result != COPY_OK && result != COPY_RETRY)
        copy_fail(c, COPY_STOP, "cannot follow database %u: %s", c->source.database, c->why);
    return result == COPY_RETRY && copy_back_off(c, failing_since_us);
}

/* Sets the goal of each known shard. *count gets the number of shards before that. */
static enum copy_result try_read_goals(struct mirror *m, uint32_t *count)
{
    struct pipeline *p = &m->copy.source.pipe;
    const struct reply *reply;

    pipeline_command(p, 1, (const struct slice[]){slice_str("CW.REVISION")});
    enum copy_result result = read_reply(&m->copy, &reply);

    *count = evidence_count_shards(reply);
    if (*count == 1) {
        m->shards[0].goal = (uint64_t)reply->number;
        return result;
    }
    for (uint32_t i = 0; i < LIMIT_SHARDS; i++) {
        if (m->shards[i].is_known)
            pipeline_command(p, WORDS("CW.REVISION", slice_str("SHARD"), NUMBER_WORD(i)));
    }
    result = COPY_OK;
    for (uint32_t i = 0; i < LIMIT_SHARDS && result == COPY_OK; i++) {
        if (m->shards[i].is_known) {
            result = read_reply(&m->copy, &reply);
            m->shards[i].goal = (uint64_t)reply->number;
        }
    }
    while (p->pending > 0)
        pipeline_read(p, &reply);
    return result;
}

static uint32_t read_goals(struct mirror *m)
{
    uint64_t failing_since_us = 0;
    uint32_t count;

    while (should_retry(&m->copy, try_read_goals(m, &count), &failing_since_us))
        continue;
    return count;
}

/* NULL if the changes are gone, or the copy is stopped. */
static const struct reply *read_page(struct mirror *m, uint32_t shard)
{
    struct copy *c = &m->copy;
    const struct slice words[] = {
        slice_str("CW.CHANGES"), NUMBER_WORD((int64_t)m->shards[shard].applied),
        slice_str("SHARD"),      NUMBER_WORD(shard),
        slice_str("COUNT"),      NUMBER_WORD(PAGE_CHANGES),
        slice_str("MATCH"),      slice_str(c->match != NULL ? c->match : "")};
    uint64_t failing_since_us = 0;
    const struct reply *reply;
    enum copy_result result;

    do {
        pipeline_command(&c->source.pipe, c->match != NULL ? 8 : 6, words);
        result = read_reply(c, &reply);
        if (reply_is_error(reply, "COMPACTED")) {
            m->restart =
                "was restored or recovered, or has had more writes than change_retention holds";
            return NULL;
        }
    } while (should_retry(c, result, &failing_since_us));
    return result == COPY_OK ? reply : NULL;
}

static void add_shard(struct mirror *m, const struct reply *split)
{
    int64_t shard, revision;

    if (!number_parse_int64(reply_at(split, 3)->text, &shard) || shard < 0 ||
        shard >= LIMIT_SHARDS || !number_parse_int64(reply_at(split, 4)->text, &revision)) {
        copy_fail(&m->copy, COPY_STOP, "the source sent an unexpected reply");
    } else if (m->shards[shard].is_known) {
        m->restart = "was being split when the copy began";
    } else {
        m->shards[shard] = (struct mirror_shard){true, (uint64_t)revision, (uint64_t)revision};
        m->shard_count++;
    }
}

/* The target cannot flush the keys of one shard, but a flushed database is quick to copy. */
static void apply_page(struct mirror *m, uint32_t shard)
{
    const struct reply *page = read_page(m, shard);

    if (page == NULL)
        return;
    const struct reply *changes = reply_at(page, 1);

    for (const struct reply *at = changes + 1; at < reply_next(changes); at = reply_next(at)) {
        if (slice_is_word(reply_at(at, 2)->text, "flushdb"))
            m->restart = "was flushed";
        else if (slice_is_word(reply_at(at, 2)->text, "split"))
            add_shard(m, at);
    }
    m->shards[shard].applied = (uint64_t)reply_at(page, 0)->number;
    if (m->restart == NULL)
        mirror_apply(m, changes);
}

static bool goes_on(struct mirror *m)
{
    return m->restart == NULL && !copy_stopped(&m->copy);
}

void mirror_stream_catch_up(struct mirror *m)
{
    uint32_t known = 0, count = 0;

    while (known != m->shard_count && goes_on(m)) {
        known = m->shard_count;
        count = read_goals(m);
        for (uint32_t i = 0; i < LIMIT_SHARDS; i++) {
            struct mirror_shard *s = &m->shards[i];

            if (s->goal < s->applied)
                copy_fail(&m->copy, COPY_STOP,
                          "the revision of database %u has gone back: %s is not the same cluster "
                          "any more",
                          m->copy.source.database, m->copy.source.pipe.address);
            while (s->applied < s->goal && goes_on(m))
                apply_page(m, i);
        }
    }
    if (m->shard_count < count && m->restart == NULL)
        m->restart = "has new shards";
    name_table_clear(&m->copied);
}

bool mirror_stream_open(struct mirror *m)
{
    uint32_t count = 1;

    do {
        m->shard_count = count;
        for (uint32_t i = 0; i < LIMIT_SHARDS; i++)
            m->shards[i] = (struct mirror_shard){.is_known = i < count};
        count = read_goals(m);
    } while (count != m->shard_count && !copy_stopped(&m->copy));
    for (uint32_t i = 0; i < m->shard_count; i++)
        m->shards[i].applied = m->shards[i].goal;
    /* A stream that is off or forbidden must show before the target is emptied. */
    if (!copy_stopped(&m->copy))
        read_page(m, 0);
    return !copy_stopped(&m->copy);
}

/* Builds a copy of a stream under the staging name: entries, counters, groups, consumers and pending
 * entries. The copy ends at the entry that was the last when it began.
 *
 * A pending entry outlives its stream entry, but XCLAIM creates one only for an entry that exists. So
 * such an ID gets a placeholder entry, which is deleted after the claims. */
#include "tools/move/copy.h"

#include "base/err.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#define ID_TEXT          48
#define PENDING_PAGE     256
#define FIRST_COUNT      8
#define MAX_PLACEHOLDERS 1000000u

struct id {
    uint64_t ms, sequence;
};

struct group {
    struct slice name; /* owned */
    struct id last;
    int64_t entries_read; /* -1: unknown */
};

struct stream {
    struct copy *copy;
    struct key *key;
    struct buf groups;       /* struct group[] */
    struct buf placeholders; /* struct id[]; sorted before the entries are copied */
    size_t placed;           /* placeholders that have been added */
    size_t leading;          /* those of them before the first entry */
    int64_t length;          /* entries copied */
    struct id last, max_deleted;
    int64_t entries_added; /* -1: unknown */
};

static struct id parse_id(const struct reply *reply)
{
    char text[ID_TEXT] = "", *end;

    if (reply->type == REPLY_STRING && reply->text.len < sizeof text)
        memcpy(text, reply->text.data, reply->text.len);
    struct id id = {.ms = strtoull(text, &end, 10)};
    id.sequence = *end == '-' ? strtoull(end + 1, NULL, 10) : 0;
    return id;
}

static int compare_ids(const void *left, const void *right)
{
    const struct id *a = left, *b = right;

    if (a->ms != b->ms)
        return a->ms < b->ms ? -1 : 1;
    return (a->sequence > b->sequence) - (a->sequence < b->sequence);
}

/* Redis 6.0 has no exclusive ranges, so the next page starts at the next ID. False at the end. */
static bool advance(const struct stream *s, struct id *id)
{
    if (compare_ids(id, &s->last) >= 0)
        return false;
    id->ms += ++id->sequence == 0;
    return true;
}

static void put_id(struct pipeline *p, struct id id)
{
    char text[ID_TEXT];

    snprintf(text, sizeof text, "%" PRIu64 "-%" PRIu64, id.ms, id.sequence);
    pipeline_text(p, text);
}

/* Starts "COMMAND [SUBCOMMAND] key", which `more` words will follow. */
static void begin(struct pipeline *p, const char *command, const char *subcommand, struct slice key,
                  size_t more)
{
    pipeline_begin(p, 2 + (subcommand != NULL) + more);
    pipeline_text(p, command);
    if (subcommand != NULL)
        pipeline_text(p, subcommand);
    pipeline_word(p, key);
}

static int64_t number_or_unknown(const struct reply *reply)
{
    return reply->type == REPLY_INTEGER ? reply->number : -1;
}

static enum copy_result out_of_memory(struct stream *s)
{
    return copy_fail(s->copy, COPY_STOP, "%s", err_text(-ERR_NOMEM));
}

static enum copy_result sync_if_full(struct stream *s)
{
    return pipeline_full(&s->copy->target.pipe) ? write_stage_sync(s->copy) : COPY_OK;
}

/* The groups are read first, so that none has delivered an entry beyond the last one copied. */
static enum copy_result read_description(struct stream *s)
{
    struct pipeline *p = &s->copy->source.pipe;
    const struct reply *reply;

    begin(p, "XINFO", "GROUPS", s->key->name, 0);
    enum copy_result result = copy_read(s->copy, p, &reply);
    if (result != COPY_OK)
        return result;
    for (const struct reply *at = reply + 1; at < reply_next(reply); at = reply_next(at)) {
        struct slice name = reply_field(at, "name")->text;
        uint8_t *bytes = malloc(name.len + 1);
        const struct group group = {.name = slice_of(bytes, name.len),
                                    .last = parse_id(reply_field(at, "last-delivered-id")),
                                    .entries_read =
                                        number_or_unknown(reply_field(at, "entries-read"))};

        if (bytes == NULL || buf_append(&s->groups, &group, sizeof group) != 0) {
            free(bytes);
            return out_of_memory(s);
        }
        if (name.len > 0)
            memcpy(bytes, name.data, name.len);
    }
    begin(p, "XINFO", "STREAM", s->key->name, 0);
    result = copy_read(s->copy, p, &reply);
    s->last = parse_id(reply_field(reply, "last-generated-id"));
    s->max_deleted = parse_id(reply_field(reply, "max-deleted-entry-id"));
    s->entries_added = number_or_unknown(reply_field(reply, "entries-added"));
    return result;
}

/* Calls `visit` with each page of the group's pending entries: [ID, consumer, idle ms, deliveries]. */
static enum copy_result
each_pending(struct stream *s, const struct group *group,
             enum copy_result (*visit)(struct stream *, const struct group *, const struct reply *))
{
    struct pipeline *p = &s->copy->source.pipe;
    struct id from = {0};

    for (;;) {
        const struct reply *page;

        begin(p, "XPENDING", NULL, s->key->name, 4);
        pipeline_word(p, group->name);
        put_id(p, from);
        put_id(p, s->last);
        pipeline_number(p, PENDING_PAGE);
        enum copy_result result = copy_read(s->copy, p, &page);
        if (result != COPY_OK || page->type != REPLY_ARRAY || page->number == 0)
            return result;
        if (page->number > PENDING_PAGE)
            return copy_fail(s->copy, COPY_REJECTED, "the source sent an unexpected reply");
        from = parse_id(reply_at(reply_at(page, (size_t)page->number - 1), 0));
        bool more = page->number == PENDING_PAGE && advance(s, &from);
        result = visit(s, group, page);
        if (result != COPY_OK || !more || copy_stopped(s->copy))
            return s->copy->stop[0] != 0 ? COPY_STOP : result;
    }
}

static enum copy_result find_placeholders(struct stream *s, const struct group *group,
                                          const struct reply *page)
{
    struct pipeline *p = &s->copy->source.pipe;
    struct id ids[PENDING_PAGE];
    enum copy_result result = COPY_OK;
    size_t count = 0;

    (void)group;
    for (const struct reply *at = page + 1; at < reply_next(page); at = reply_next(at)) {
        ids[count] = parse_id(reply_at(at, 0));
        begin(p, "XRANGE", NULL, s->key->name, 2);
        put_id(p, ids[count]);
        put_id(p, ids[count++]);
    }
    for (size_t i = 0; i < count; i++) {
        const struct reply *entries;

        if (result != COPY_OK) {
            pipeline_read(p, &entries);
            continue;
        }
        result = copy_read(s->copy, p, &entries);
        if (result == COPY_OK && entries->number == 0 &&
            buf_append(&s->placeholders, &ids[i], sizeof ids[i]) != 0)
            result = out_of_memory(s);
    }
    if (result == COPY_OK && buf_len(&s->placeholders) > MAX_PLACEHOLDERS * sizeof ids[0])
        return copy_fail(s->copy, COPY_REJECTED,
                         "over %u pending entries refer to deleted entries; XACK them first",
                         MAX_PLACEHOLDERS);
    return result;
}

static void sort_placeholders(struct stream *s)
{
    struct id *ids = (struct id *)buf_head(&s->placeholders);
    size_t count = buf_len(&s->placeholders) / sizeof *ids, kept = 0;

    if (count > 0)
        qsort(ids, count, sizeof *ids, compare_ids);
    for (size_t i = 0; i < count; i++) {
        if (kept == 0 || compare_ids(&ids[kept - 1], &ids[i]) != 0)
            ids[kept++] = ids[i];
    }
    buf_truncate(&s->placeholders, kept * sizeof *ids);
}

static enum copy_result add_placeholders_through(struct stream *s, struct id end)
{
    const struct id *ids = (const struct id *)buf_head(&s->placeholders);
    struct pipeline *p = &s->copy->target.pipe;
    enum copy_result result = COPY_OK;

    while (result == COPY_OK && s->placed < buf_len(&s->placeholders) / sizeof *ids &&
           compare_ids(&ids[s->placed], &end) <= 0) {
        begin(p, "XADD", NULL, s->copy->stage, 3);
        put_id(p, ids[s->placed++]);
        pipeline_text(p, "placeholder");
        pipeline_text(p, "");
        s->leading += s->length == 0;
        result = sync_if_full(s);
    }
    return result;
}

static enum copy_result add_entry(struct stream *s, struct id id, const struct reply *words)
{
    struct pipeline *p = &s->copy->target.pipe;
    size_t count = words->span - 1;
    enum copy_result result = write_check_size(s->copy, words + 1, count);

    if (result == COPY_OK)
        result = add_placeholders_through(s, id);
    if (result != COPY_OK)
        return result;
    begin(p, "XADD", NULL, s->copy->stage, 1 + count);
    put_id(p, id);
    for (size_t i = 1; i <= count; i++) {
        pipeline_word(p, words[i].text);
        s->key->bytes += words[i].text.len;
    }
    s->length++;
    return sync_if_full(s);
}

static enum copy_result add_entries(struct stream *s)
{
    struct copy *c = s->copy;
    struct id from = {0};
    int64_t count = FIRST_COUNT;

    for (bool more = true; more;) {
        const struct reply *page;
        uint64_t before = s->key->bytes;

        begin(&c->source.pipe, "XRANGE", NULL, s->key->name, 4);
        put_id(&c->source.pipe, from);
        put_id(&c->source.pipe, s->last);
        pipeline_text(&c->source.pipe, "COUNT");
        pipeline_number(&c->source.pipe, count);
        enum copy_result result = copy_read(c, &c->source.pipe, &page);
        if (result == COPY_TOO_LARGE && count > 1) {
            count = 1;
            continue;
        }
        for (const struct reply *at = page + 1; result == COPY_OK && at < reply_next(page);
             at = reply_next(at)) {
            from = parse_id(reply_at(at, 0));
            result = add_entry(s, from, reply_at(at, 1));
        }
        if (result != COPY_OK || copy_stopped(c))
            return result != COPY_OK ? result : COPY_STOP;
        more = page->number == count && advance(s, &from);
        count = single_next_count(c, count, s->key->bytes - before);
        c->progress.bytes += s->key->bytes - before;
        throttle_charge(&c->throttle, s->key->bytes - before);
    }
    return add_placeholders_through(s, s->last);
}

static enum copy_result claim_pending(struct stream *s, const struct group *group,
                                      const struct reply *page)
{
    struct pipeline *p = &s->copy->target.pipe;
    enum copy_result result = write_learn_clock(s->copy, s->key);
    int64_t now_ms = server_now_ms(&s->copy->target);

    if (result != COPY_OK)
        return result;
    for (const struct reply *at = page + 1; at < reply_next(page); at = reply_next(at)) {
        /* After XNACK, an entry has the idle time -1 and may be claimed at once. */
        int64_t idle_ms = reply_at(at, 2)->number;

        begin(p, "XCLAIM", NULL, s->copy->stage, 10);
        pipeline_word(p, group->name);
        pipeline_word(p, reply_at(at, 1)->text);
        pipeline_text(p, "0");
        pipeline_word(p, reply_at(at, 0)->text);
        pipeline_text(p, "TIME");
        pipeline_number(p, idle_ms < 0 ? 0 : now_ms - idle_ms);
        pipeline_text(p, "RETRYCOUNT");
        pipeline_number(p, reply_at(at, 3)->number);
        pipeline_text(p, "FORCE");
        pipeline_text(p, "JUSTID");
    }
    return sync_if_full(s);
}

static void create_group(struct stream *s, struct slice name, struct id last)
{
    struct pipeline *p = &s->copy->target.pipe;

    begin(p, "XGROUP", "CREATE", s->copy->stage, 3);
    pipeline_word(p, name);
    put_id(p, last);
    pipeline_text(p, "MKSTREAM");
}

static enum copy_result add_group(struct stream *s, const struct group *group)
{
    struct copy *c = s->copy;
    const struct reply *reply;

    create_group(s, group->name, group->last);
    begin(&c->source.pipe, "XINFO", "CONSUMERS", s->key->name, 1);
    pipeline_word(&c->source.pipe, group->name);
    enum copy_result result = copy_read(c, &c->source.pipe, &reply);
    for (const struct reply *at = reply + 1; result == COPY_OK && at < reply_next(reply);
         at = reply_next(at)) {
        begin(&c->target.pipe, "XGROUP", "CREATECONSUMER", c->stage, 2);
        pipeline_word(&c->target.pipe, group->name);
        pipeline_word(&c->target.pipe, reply_field(at, "name")->text);
        result = sync_if_full(s);
    }
    return result == COPY_OK ? each_pending(s, group, claim_pending) : result;
}

/* XDEL raises the stream's largest deleted ID, which cannot be reset. Trimming leaves it alone. */
static enum copy_result remove_placeholders(struct stream *s)
{
    const struct id *ids = (const struct id *)buf_head(&s->placeholders);
    struct pipeline *p = &s->copy->target.pipe;
    enum copy_result result = COPY_OK;

    for (size_t i = s->leading; result == COPY_OK && i < s->placed; i++) {
        begin(p, "XDEL", NULL, s->copy->stage, 1);
        put_id(p, ids[i]);
        result = sync_if_full(s);
    }
    if (result == COPY_OK && s->leading > 0) {
        begin(p, "XTRIM", NULL, s->copy->stage, 2);
        pipeline_text(p, "MAXLEN");
        pipeline_number(p, s->length);
    }
    return result;
}

/* Redis has the counters since 7.0. Newer versions cap a group's count by the stream's, so the
 * stream's comes first. */
static enum copy_result set_counters(struct stream *s, const struct group *groups, size_t count)
{
    struct pipeline *p = &s->copy->target.pipe;
    bool counters = s->copy->target.version >= SERVER_VERSION(7, 0);
    enum copy_result result = COPY_OK;

    begin(p, "XSETID", NULL, s->copy->stage, counters ? 5 : 1);
    put_id(p, s->last);
    if (!counters)
        return result;
    pipeline_text(p, "ENTRIESADDED");
    pipeline_number(p, s->entries_added > s->length ? s->entries_added : s->length);
    pipeline_text(p, "MAXDELETEDID");
    put_id(p, s->max_deleted);
    for (size_t i = 0; result == COPY_OK && i < count; i++) {
        if (groups[i].entries_read < 0)
            continue;
        begin(p, "XGROUP", "SETID", s->copy->stage, 4);
        pipeline_word(p, groups[i].name);
        put_id(p, groups[i].last);
        pipeline_text(p, "ENTRIESREAD");
        pipeline_number(p, groups[i].entries_read);
        result = sync_if_full(s);
    }
    return result;
}

enum copy_result stream_stage(struct copy *c, struct key *key)
{
    struct stream s = {.copy = c, .key = key};
    enum copy_result result = read_description(&s);
    const struct group *groups = (const struct group *)buf_head(&s.groups);
    size_t count = buf_len(&s.groups) / sizeof *groups;

    for (size_t i = 0; result == COPY_OK && i < count; i++)
        result = each_pending(&s, &groups[i], find_placeholders);
    sort_placeholders(&s);
    if (result == COPY_OK)
        result = add_entries(&s);
    if (result == COPY_OK && s.length == 0 && s.placed == 0) {
        /* Only a group can create an empty stream. */
        create_group(&s, slice_str("empty"), s.last);
        begin(&c->target.pipe, "XGROUP", "DESTROY", c->stage, 1);
        pipeline_text(&c->target.pipe, "empty");
    }
    for (size_t i = 0; result == COPY_OK && i < count; i++)
        result = add_group(&s, &groups[i]);
    if (result == COPY_OK)
        result = remove_placeholders(&s);
    if (result == COPY_OK)
        result = set_counters(&s, groups, count);
    if (result == COPY_OK)
        result = write_stage_sync(c);
    for (size_t i = 0; i < count; i++)
        free((void *)groups[i].name.data);
    buf_free(&s.groups);
    buf_free(&s.placeholders);
    return result;
}

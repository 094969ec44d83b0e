/* Builds a copy of a stream under the staging name: entries, counters, groups, consumers and pending
 * entries. The copy ends at the entry that was the last when it began.
 *
 * A pending entry outlives its stream entry, but XCLAIM creates one only for an entry that exists. So
 * such an ID gets a placeholder entry, which is deleted after the claims. */
#include "tools/move/copy/rebuild.h"

#include "tools/move/copy/stream_output.h"

#include <stdlib.h>

#define PENDING_PAGE     256
#define FIRST_COUNT      8
#define MAX_PLACEHOLDERS 1000000u

struct group {
    size_t name_at, name_len; /* in transfer.names */
    struct stream_id last;
    int64_t entries_read; /* -1: unknown */
};

struct transfer {
    struct copy *copy;
    struct key *key;
    struct rebuild rebuild;
    enum copy_result result;  /* after a failure, nothing more is read or written */
    struct buf groups, names; /* struct group[], and the bytes of their names */
    struct buf strings;       /* struct slice[]: the fields and values of one entry */
    struct buf placeholders;  /* struct stream_id[]; sorted before the entries are copied */
    size_t placed;            /* placeholders that have been added */
    size_t leading;           /* those of them before the first entry */
    int64_t length;           /* entries copied */
    struct stream_id last, max_deleted;
    uint64_t entries_added; /* 0: unknown */
    int64_t source_length;
    struct stream_output *output; /* not NULL: the target is a file */
    bool in_place;                /* the commands change the key itself, and not a staging key */
};

static bool is_running(const struct transfer *s)
{
    return s->result == COPY_OK && !copy_stopped(s->copy);
}

/* Asks the source. The reply is nil after a failure. */
static const struct reply *fetch(struct transfer *s, size_t count, const struct slice *words)
{
    static const struct reply nil = {.type = REPLY_NIL, .span = 1};
    const struct reply *reply;

    if (!is_running(s))
        return &nil;
    pipeline_command(&s->copy->source.pipe, count, words);
    s->result = copy_read(s->copy, &s->copy->source.pipe, &reply);
    return s->result == COPY_OK ? reply : &nil;
}

static enum copy_result sync_target(struct transfer *s)
{
    const struct reply *reply;

    return s->in_place ? write_read_replies(s->copy, s->copy->target.pipe.pending, &reply)
                       : write_stage_sync(s->copy);
}

static void stage(void *transfer, size_t count, const struct slice *words)
{
    struct transfer *s = transfer;

    if (s->result != COPY_OK)
        return;
    pipeline_command(&s->copy->target.pipe, count, words);
    if (pipeline_full(&s->copy->target.pipe))
        s->result = sync_target(s);
}

static struct slice name_of(const struct transfer *s, const struct group *g)
{
    return g->name_len > 0 ? slice_of(buf_head(&s->names) + g->name_at, g->name_len)
                           : slice_str("");
}

/* Redis 6.0 has no exclusive ranges, so the next page starts at the next ID. False at the end. */
static bool advance(const struct transfer *s, const struct reply *page, int64_t count,
                    struct stream_id *from)
{
    *from = copy_stream_id(reply_at(reply_at(page, (size_t)count - 1), 0));
    return page->number == count && stream_id_compare(*from, s->last) < 0 &&
           stream_id_increment(from);
}

/* The groups are read first, so that none has delivered an entry beyond the last one copied. */
static void read_description(struct transfer *s)
{
    const struct reply *reply = fetch(s, WORDS("XINFO", slice_str("GROUPS"), s->key->name));

    for (const struct reply *at = reply + 1; at < reply_next(reply); at = reply_next(at)) {
        struct slice name = reply_field(at, "name")->text;
        const struct reply *read = reply_field(at, "entries-read");
        const struct group group = {buf_len(&s->names), name.len,
                                    copy_stream_id(reply_field(at, "last-delivered-id")),
                                    read->type == REPLY_INTEGER ? read->number : -1};

        copy_append(s->copy, &s->names, name.data, name.len);
        copy_append(s->copy, &s->groups, &group, sizeof group);
    }
    reply = fetch(s, STREAM_INFO_WORDS(&s->copy->source, s->key->name));
    s->source_length = reply_field(reply, "length")->number;
    s->last = copy_stream_id(reply_field(reply, "last-generated-id"));
    s->max_deleted = copy_stream_id(reply_field(reply, "max-deleted-entry-id"));
    s->entries_added = (uint64_t)reply_field(reply, "entries-added")->number;
}

/* Calls `visit` with each page of the group's pending entries: [ID, consumer, idle ms, deliveries]. */
static void each_pending(struct transfer *s, struct slice group,
                         void (*visit)(struct transfer *, struct slice, const struct reply *))
{
    struct stream_id from = {0};

    for (bool more = true; more;) {
        const struct reply *page = fetch(s, WORDS("XPENDING", s->key->name, group, ID_WORD(from),
                                                  ID_WORD(s->last), NUMBER_WORD(PENDING_PAGE)));

        more = advance(s, page, PENDING_PAGE, &from);
        if (page->number > PENDING_PAGE)
            s->result = copy_fail(s->copy, COPY_REJECTED, "the source sent an unexpected reply");
        else if (page->span > 1)
            visit(s, group, page);
    }
}

static void find_placeholders(struct transfer *s, struct slice group, const struct reply *page)
{
    struct pipeline *p = &s->copy->source.pipe;
    struct stream_id ids[PENDING_PAGE];
    const struct reply *entries;
    size_t count = 0;

    (void)group;
    for (const struct reply *at = page + 1; at < reply_next(page); at = reply_next(at), count++) {
        ids[count] = copy_stream_id(reply_at(at, 0));
        pipeline_command(p,
                         WORDS("XRANGE", s->key->name, ID_WORD(ids[count]), ID_WORD(ids[count])));
    }
    for (size_t i = 0; i < count; i++) {
        if (s->result != COPY_OK)
            pipeline_read(p, &entries);
        else if ((s->result = copy_read(s->copy, p, &entries)) == COPY_OK && entries->number == 0)
            copy_append(s->copy, &s->placeholders, &ids[i], sizeof ids[i]);
    }
    if (s->result == COPY_OK && buf_len(&s->placeholders) > MAX_PLACEHOLDERS * sizeof ids[0])
        s->result = copy_fail(s->copy, COPY_REJECTED,
                              "over %u pending entries refer to deleted entries; XACK them first",
                              MAX_PLACEHOLDERS);
}

static int compare_ids(const void *a, const void *b)
{
    return stream_id_compare(*(const struct stream_id *)a, *(const struct stream_id *)b);
}

static void sort_placeholders(struct transfer *s)
{
    struct stream_id *ids = (struct stream_id *)buf_head(&s->placeholders);
    size_t count = buf_len(&s->placeholders) / sizeof *ids, kept = 0;

    if (count > 0)
        qsort(ids, count, sizeof *ids, compare_ids);
    for (size_t i = 0; i < count; i++) {
        if (kept == 0 || compare_ids(&ids[kept - 1], &ids[i]) != 0)
            ids[kept++] = ids[i];
    }
    buf_truncate(&s->placeholders, kept * sizeof *ids);
}

static void add_placeholders_through(struct transfer *s, struct stream_id end)
{
    const struct stream_id *ids = (const struct stream_id *)buf_head(&s->placeholders);
    const struct slice strings[] = {slice_str("placeholder"), slice_str("")};

    while (s->placed < buf_len(&s->placeholders) / sizeof *ids &&
           stream_id_compare(ids[s->placed], end) <= 0) {
        rebuild_entry(&s->rebuild, ids[s->placed++], strings, 2);
        s->leading += s->length == 0;
    }
}

/* Returns the bytes of its fields and values. */
static uint64_t add_entry(struct transfer *s, struct stream_id id, const struct reply *words)
{
    uint64_t bytes = 0;

    if (s->result == COPY_OK)
        s->result = write_check_size(s->copy, words + 1, words->span - 1);
    add_placeholders_through(s, id);
    buf_clear(&s->strings);
    for (uint32_t i = 1; i < words->span; bytes += words[i++].text.len)
        copy_append(s->copy, &s->strings, &words[i].text, sizeof(struct slice));
    rebuild_entry(&s->rebuild, id, (const struct slice *)buf_head(&s->strings),
                  buf_len(&s->strings) / sizeof(struct slice));
    s->length++;
    return s->result == COPY_OK ? bytes : 0;
}

static uint64_t add_page(struct transfer *s, const struct reply *page)
{
    uint64_t bytes = 0;

    if (s->output == NULL) {
        for (const struct reply *at = page + 1; at < reply_next(page); at = reply_next(at))
            bytes += add_entry(s, copy_stream_id(reply_at(at, 0)), reply_at(at, 1));
    } else if (s->result == COPY_OK) {
        s->result = stream_output_entries(s->output, page);
        for (uint32_t i = 1; i < page->span; i++)
            bytes += page[i].text.len;
    }
    return bytes;
}

static void add_entries(struct transfer *s)
{
    struct stream_id from = {0};
    int64_t count = FIRST_COUNT;

    for (bool more = true; more && is_running(s);) {
        const struct reply *page =
            fetch(s, WORDS("XRANGE", s->key->name, ID_WORD(from), ID_WORD(s->last),
                           slice_str("COUNT"), NUMBER_WORD(count)));

        if (s->result == COPY_TOO_LARGE && count > 1) {
            s->result = COPY_OK;
            count = 1;
            continue;
        }
        uint64_t bytes = add_page(s, page);

        more = advance(s, page, count, &from);
        count = single_next_count(s->copy, count, bytes);
        s->copy->progress.bytes += bytes;
        throttle_charge(&s->copy->throttle, bytes);
    }
    add_placeholders_through(s, s->last);
}

static void claim_pending(struct transfer *s, struct slice group, const struct reply *page)
{
    s->result = write_learn_clock(s->copy, s->key);
    int64_t now_ms = server_now_ms(&s->copy->target);

    for (const struct reply *at = page + 1; at < reply_next(page); at = reply_next(at)) {
        /* After XNACK, an entry has the idle time -1 and may be claimed at once. */
        int64_t idle_ms = reply_at(at, 2)->number, time_ms = idle_ms < 0 ? 0 : now_ms - idle_ms;

        stage(s, WORDS("XCLAIM", s->copy->stage, group, reply_at(at, 1)->text, slice_str("0"),
                       reply_at(at, 0)->text, slice_str("TIME"), NUMBER_WORD(time_ms),
                       slice_str("RETRYCOUNT"), NUMBER_WORD(reply_at(at, 3)->number),
                       slice_str("FORCE"), slice_str("JUSTID")));
    }
}

static void create_group(struct transfer *s, struct slice name, struct stream_id last)
{
    stage(s, WORDS("XGROUP", slice_str("CREATE"), s->copy->stage, name, ID_WORD(last),
                   slice_str("MKSTREAM")));
}

static void add_group(struct transfer *s, struct slice name, struct stream_id last)
{
    const struct reply *reply =
        fetch(s, WORDS("XINFO", slice_str("CONSUMERS"), s->key->name, name));

    create_group(s, name, last);
    for (const struct reply *at = reply + 1; at < reply_next(reply); at = reply_next(at))
        stage(s, WORDS("XGROUP", slice_str("CREATECONSUMER"), s->copy->stage, name,
                       reply_field(at, "name")->text));
    each_pending(s, name, claim_pending);
}

/* XDEL raises the stream's largest deleted ID, which cannot be reset. Trimming leaves it alone. */
static void remove_placeholders(struct transfer *s)
{
    const struct stream_id *ids = (const struct stream_id *)buf_head(&s->placeholders);

    for (size_t i = s->leading; i < s->placed; i++)
        stage(s, WORDS("XDEL", s->copy->stage, ID_WORD(ids[i])));
    if (s->leading > 0)
        stage(s, WORDS("XTRIM", s->copy->stage, slice_str("MAXLEN"), NUMBER_WORD(s->length)));
}

static void add_groups(struct transfer *s, const struct group *groups, size_t count)
{
    const struct copy *c = s->copy;

    for (size_t i = 0; i < count; i++)
        add_group(s, name_of(s, &groups[i]), groups[i].last);
    remove_placeholders(s);
    /* Redis has the counters since 7.0. Newer versions cap a group's count by the stream's, so the stream's comes first. */
    rebuild_counters(&s->rebuild, s->last, s->max_deleted,
                     max_u64(s->entries_added, (uint64_t)s->length));
    for (size_t i = 0; i < count && c->target.version >= SERVER_VERSION(7, 0); i++) {
        if (groups[i].entries_read >= 0)
            stage(s, WORDS("XGROUP", slice_str("SETID"), c->stage, name_of(s, &groups[i]),
                           ID_WORD(groups[i].last), slice_str("ENTRIESREAD"),
                           NUMBER_WORD(groups[i].entries_read)));
    }
}

static void copy_to_server(struct transfer *s, const struct group *groups, size_t count)
{
    for (size_t i = 0; i < count; i++)
        each_pending(s, name_of(s, &groups[i]), find_placeholders);
    sort_placeholders(s);
    add_entries(s);
    if (!s->rebuild.has_sent) {
        /* Only a group can create an empty stream. */
        create_group(s, slice_str("empty"), s->last);
        stage(s, WORDS("XGROUP", slice_str("DESTROY"), s->copy->stage, slice_str("empty")));
    }
    add_groups(s, groups, count);
}

static void output_pending(struct transfer *s, struct slice group, const struct reply *page)
{
    (void)group;
    stream_output_pending(s->output, page);
}

static void copy_to_file(struct transfer *s, const struct group *groups, size_t count)
{
    struct stream_output output;

    stream_output_init(&output, s->copy);
    s->output = &output;
    add_entries(s);
    stream_output_counters(&output, s->last, s->max_deleted, s->entries_added, count);
    for (size_t i = 0; i < count; i++) {
        struct slice name = name_of(s, &groups[i]);

        stream_output_consumers(
            &output, fetch(s, WORDS("XINFO", slice_str("CONSUMERS"), s->key->name, name)));
        each_pending(s, name, output_pending);
        stream_output_group(&output, name, groups[i].last, groups[i].entries_read);
    }
    s->output = NULL;
    stream_output_free(&output);
}

/* A placeholder cannot be inserted between entries, so a stream that needs one must be built again. */
static void replace_groups(struct transfer *s, const struct group *groups, size_t count)
{
    struct copy *c = s->copy;
    const struct reply *reply;

    s->in_place = true;
    for (size_t i = 0; i < count; i++)
        each_pending(s, name_of(s, &groups[i]), find_placeholders);
    if (!is_running(s))
        return;
    s->result = copy_call(c, &c->target.pipe, STREAM_INFO_WORDS(&c->target, c->stage), &reply);
    if (s->result == COPY_OK &&
        (buf_len(&s->placeholders) > 0 ||
         reply_field(reply, "length")->number != s->source_length ||
         stream_id_compare(copy_stream_id(reply_field(reply, "last-generated-id")), s->last) != 0))
        s->result = copy_fail(c, COPY_CHANGED, "the entries differ");
    for (size_t i = 0; i < count; i++)
        stage(s, WORDS("XGROUP", slice_str("DESTROY"), c->stage, name_of(s, &groups[i])));
    add_groups(s, groups, count);
}

static enum copy_result run_transfer(struct copy *c, struct key *key,
                                     void (*body)(struct transfer *, const struct group *, size_t))
{
    struct transfer s = {c, key,
                         .rebuild = {.copy = c, .send = stage, .arg = &s, .name = c->stage}};

    read_description(&s);
    if (is_running(&s))
        body(&s, (const struct group *)buf_head(&s.groups),
             buf_len(&s.groups) / sizeof(struct group));
    buf_free(&s.groups);
    buf_free(&s.names);
    buf_free(&s.strings);
    buf_free(&s.placeholders);
    return is_running(&s) ? sync_target(&s) : c->stop[0] != 0 ? COPY_STOP : s.result;
}

enum copy_result stream_stage(struct copy *c, struct key *key)
{
    return run_transfer(c, key, c->output != NULL ? copy_to_file : copy_to_server);
}

enum copy_result stream_update_groups(struct copy *c, struct key *key)
{
    c->stage = key->name;
    enum copy_result result = run_transfer(c, key, replace_groups);

    pipeline_cancel(&c->target.pipe);
    return result;
}

/* Keeps the consumer groups of the target up to date. The change stream has no deliveries, so passes over all streams compare
 * both sides. See mirror.h.
 *
 * The source may fail at any step, and the application then uses the target as it is. So the tool changes a group in place, and
 * moves it past an entry only after it has made that entry pending, or has seen that it is acknowledged. */
#include "tools/move/export/mirror.h"

#include "base/clock.h"
#include "tools/move/copy/rebuild.h"

/* The pause after a pass is so many times its work, within these bounds. */
#define PASS_PAUSE_FACTOR 2
#define SHORTEST_PAUSE_US 1000000
#define LONGEST_PAUSE_US  5000000

#define BATCH_STREAMS     128
#define PENDING_PAGE      1024
#define IDLE_TOLERANCE_MS 2000

/* XINFO GROUPS does not show a claim. So every nth pass compares the pending entries in any case. */
#define THOROUGH_EVERY 4

/* The elements of a reply to XPENDING. */
enum { PENDING_ID, PENDING_CONSUMER, PENDING_IDLE_MS, PENDING_DELIVERIES };

struct update {
    struct copy *copy;
    enum copy_result result; /* after a failure, nothing more is read or written */
    struct slice key, group;
    struct stream_id newest; /* of the entries that the target has received */
};

/* The reply has no elements after a failure. */
static const struct reply *call(struct update *u, struct pipeline *p, size_t count,
                                const struct slice *words)
{
    static const struct reply nil = {.type = REPLY_NIL, .span = 1};
    const struct reply *reply = &nil;

    if (u->result == COPY_OK) {
        pipeline_command(p, count, words);
        u->result = copy_read(u->copy, p, &reply);
    }
    return reply;
}

static void await_writes(struct update *u)
{
    const struct reply *reply;
    enum copy_result result = write_read_replies(u->copy, u->copy->target.pipe.pending, &reply);

    if (u->result == COPY_OK)
        u->result = result;
}

/* Two sorted arrays, of the source and of the target. */
struct pair {
    const struct reply *ours, *our_end, *theirs, *their_end;
};

static struct pair call_both(struct update *u, size_t count, const struct slice *words)
{
    const struct reply *ours = call(u, &u->copy->source.pipe, count, words);
    const struct reply *theirs = call(u, &u->copy->target.lookup, count, words);

    return (struct pair){ours + 1, reply_next(ours), theirs + 1, reply_next(theirs)};
}

/* Takes the lowest element. The side that lacks it gets NULL. False at the end. */
static bool take_lowest(struct pair *p, int (*compare)(const struct reply *, const struct reply *),
                        const struct reply **ours, const struct reply **theirs)
{
    if (p->ours == p->our_end && p->theirs == p->their_end)
        return false;
    int order = p->ours == p->our_end       ? 1
                : p->theirs == p->their_end ? -1
                                            : compare(p->ours, p->theirs);

    *ours = *theirs = NULL;
    if (order <= 0) {
        *ours = p->ours;
        p->ours = reply_next(p->ours);
    }
    if (order >= 0) {
        *theirs = p->theirs;
        p->theirs = reply_next(p->theirs);
    }
    return true;
}

/* Pending entries. */

static int by_id(const struct reply *a, const struct reply *b)
{
    return stream_id_compare(copy_stream_id(reply_at(a, PENDING_ID)),
                             copy_stream_id(reply_at(b, PENDING_ID)));
}

static bool is_same_delivery(const struct reply *a, const struct reply *b)
{
    return slice_equal(reply_at(a, PENDING_CONSUMER)->text, reply_at(b, PENDING_CONSUMER)->text) &&
           reply_at(a, PENDING_DELIVERIES)->number == reply_at(b, PENDING_DELIVERIES)->number &&
           llabs(reply_at(a, PENDING_IDLE_MS)->number - reply_at(b, PENDING_IDLE_MS)->number) <=
               IDLE_TOLERANCE_MS;
}

static void queue_claim(struct update *u, const struct reply *entry)
{
    pipeline_command(&u->copy->target.pipe,
                     WORDS("XCLAIM", u->key, u->group, reply_at(entry, PENDING_CONSUMER)->text,
                           slice_str("0"), reply_at(entry, PENDING_ID)->text, slice_str("IDLE"),
                           reply_at(entry, PENDING_IDLE_MS)->text, slice_str("RETRYCOUNT"),
                           reply_at(entry, PENDING_DELIVERIES)->text, slice_str("FORCE"),
                           slice_str("JUSTID")));
}

/* Updates the next PENDING_PAGE entries that either side has. Both replies cover those. Returns whether more may follow. */
static bool update_pending_page(struct update *u, struct stream_id *from)
{
    struct pair pages = call_both(u, WORDS("XPENDING", u->key, u->group, ID_WORD(*from),
                                           ID_WORD(u->newest), NUMBER_WORD(PENDING_PAGE)));
    const struct reply *ours, *theirs;
    size_t count = 0;

    for (;
         u->result == COPY_OK && count < PENDING_PAGE && take_lowest(&pages, by_id, &ours, &theirs);
         count++) {
        *from = copy_stream_id(reply_at(ours != NULL ? ours : theirs, PENDING_ID));
        if (ours == NULL)
            pipeline_command(&u->copy->target.pipe,
                             WORDS("XACK", u->key, u->group, ID_WORD(*from)));
        else if (theirs == NULL || !is_same_delivery(ours, theirs))
            queue_claim(u, ours);
    }
    await_writes(u);
    return count == PENDING_PAGE && stream_id_increment(from);
}

/* Groups. */

static int by_name(const struct reply *a, const struct reply *b)
{
    return slice_compare(reply_field(a, "name")->text, reply_field(b, "name")->text);
}

/* Deleting a consumer deletes its pending entries, which another one may have claimed at the source just now. */
static void update_consumers(struct update *u)
{
    struct pair lists = call_both(u, WORDS("XINFO", slice_str("CONSUMERS"), u->key, u->group));
    struct pipeline *p = &u->copy->target.pipe;
    const struct reply *ours, *theirs;

    while (u->result == COPY_OK && take_lowest(&lists, by_name, &ours, &theirs)) {
        if (theirs == NULL)
            pipeline_command(p, WORDS("XGROUP", slice_str("CREATECONSUMER"), u->key, u->group,
                                      reply_field(ours, "name")->text));
        else if (ours == NULL && reply_field(theirs, "pending")->number == 0)
            pipeline_command(p, WORDS("XGROUP", slice_str("DELCONSUMER"), u->key, u->group,
                                      reply_field(theirs, "name")->text));
    }
    await_writes(u);
}

/* An entry that has yet to reach the target cannot be pending there, so the group must stay before it. */
static void update_position(struct update *u, const struct reply *group)
{
    struct copy *c = u->copy;
    struct stream_id last = copy_stream_id(reply_field(group, "last-delivered-id")),
                     next = u->newest;
    const struct reply *read = reply_field(group, "entries-read");
    bool is_ahead = stream_id_compare(last, u->newest) > 0 && stream_id_increment(&next) &&
                    call(u, &c->source.pipe,
                         WORDS("XRANGE", u->key, ID_WORD(next), ID_WORD(last), slice_str("COUNT"),
                               slice_str("1")))
                            ->number > 0;
    bool has_count =
        !is_ahead && read->type == REPLY_INTEGER && c->target.version >= SERVER_VERSION(7, 0);
    const struct slice words[] = {slice_str("XGROUP"),
                                  slice_str("SETID"),
                                  u->key,
                                  u->group,
                                  ID_WORD(is_ahead ? u->newest : last),
                                  slice_str("ENTRIESREAD"),
                                  read->text};

    call(u, &c->target.pipe, has_count ? 7 : 5, words);
}

/* The positions are read first. An entry before one that is not pending afterwards has been acknowledged. */
static enum copy_result update_stream(struct copy *c, struct slice key)
{
    struct update u = {.copy = c, .key = key};
    const struct reply *groups =
        call(&u, &c->source.lookup, WORDS("XINFO", slice_str("GROUPS"), key));
    const struct reply *stream = call(&u, &c->target.lookup, STREAM_INFO_WORDS(&c->target, key));

    u.newest = copy_stream_id(reply_field(stream, "last-generated-id"));
    for (const struct reply *at = groups + 1; u.result == COPY_OK && at < reply_next(groups);
         at = reply_next(at)) {
        struct stream_id from = STREAM_ID_MIN;

        u.group = reply_field(at, "name")->text;
        while (update_pending_page(&u, &from))
            continue;
        update_position(&u, at);
        update_consumers(&u);
        if (u.result == COPY_CHANGED) /* the change stream will create or destroy this group */
            u.result = COPY_OK;
    }
    return u.result;
}

/* Passes. */

static bool may_differ(const struct reply *our_groups, const struct reply *their_groups,
                       bool is_thorough)
{
    static const char *const fields[] = {"last-delivered-id", "pending", "consumers"};
    struct pair lists = {our_groups + 1, reply_next(our_groups), their_groups + 1,
                         reply_next(their_groups)};
    const struct reply *ours, *theirs;

    if (our_groups->type != REPLY_ARRAY || their_groups->type != REPLY_ARRAY)
        return true;
    while (take_lowest(&lists, by_name, &ours, &theirs)) {
        if (ours == NULL || theirs == NULL)
            continue;
        for (size_t i = 0; i < sizeof fields / sizeof *fields; i++) {
            if (!slice_equal(reply_field(ours, fields[i])->text,
                             reply_field(theirs, fields[i])->text))
                return true;
        }
        if (is_thorough && reply_field(ours, "pending")->number > 0)
            return true;
    }
    return false;
}

static void compare_streams(struct mirror *m, const struct slice *keys, size_t count, bool *differs)
{
    struct copy *c = &m->copy;
    const struct reply *ours, *theirs;

    for (size_t i = 0; i < count; i++) {
        pipeline_command(&c->source.pipe, WORDS("XINFO", slice_str("GROUPS"), keys[i]));
        pipeline_command(&c->target.lookup, WORDS("XINFO", slice_str("GROUPS"), keys[i]));
    }
    for (size_t i = 0; i < count; i++) {
        bool is_served = copy_read(c, &c->source.pipe, &ours) != COPY_RETRY;

        copy_read(c, &c->target.lookup, &theirs);
        differs[i] = is_served && may_differ(ours, theirs, m->groups.passes % THOROUGH_EVERY == 0);
    }
}

/* The next pass makes up for a passing failure. */
static void report_failure(struct mirror *m, enum copy_result result)
{
    struct copy *c = &m->copy;

    if ((result == COPY_REJECTED || result == COPY_TOO_LARGE) && !m->groups.has_warned) {
        copy_note(c, "cannot keep the consumer groups of database %u up to date: %s",
                  c->source.database, c->why);
        m->groups.has_warned = true;
    }
}

/* Takes at least one stream from the pass, and starts no further update after `end_us`. */
static void update_batch(struct mirror *m, uint64_t end_us)
{
    struct buf *names = &m->groups.names;
    struct slice keys[BATCH_STREAMS], rest = buf_slice(names);
    bool differs[BATCH_STREAMS];
    size_t count = 0, taken_bytes = 0;

    while (count < BATCH_STREAMS && rest.len > 0 && varint_take_string(&rest, &keys[count]))
        count++;
    ASSERT(count > 0);
    compare_streams(m, keys, count, differs);
    for (size_t i = 0; i < count; i++) {
        taken_bytes = (size_t)(keys[i].data - buf_head(names)) + keys[i].len;
        if (!differs[i])
            continue;
        report_failure(m, update_stream(&m->copy, keys[i]));
        if (copy_stopped(&m->copy) || clock_mono_us() >= end_us)
            break;
    }
    buf_consume(names, taken_bytes);
}

/* The names are copied, because the table changes between the rounds. */
static void begin_pass(struct mirror *m)
{
    m->groups.passes++;
    m->groups.work_us = 0;
    for (const struct name_entry *at = NULL; (at = name_table_next(&m->streams, at)) != NULL;)
        copy_append_name(&m->copy, &m->groups.names, at->name);
}

void mirror_groups_update(struct mirror *m)
{
    struct mirror_groups *g = &m->groups;
    uint64_t start_us = clock_mono_us(), end_us = mirror_copy_deadline_us(m);

    if (buf_len(&g->names) == 0 && start_us >= g->due_us)
        begin_pass(m);
    if (buf_len(&g->names) == 0 || copy_stopped(&m->copy))
        return;
    do
        update_batch(m, end_us);
    while (buf_len(&g->names) > 0 && !copy_stopped(&m->copy) && clock_mono_us() < end_us);
    g->work_us += clock_mono_us() - start_us;
    g->due_us = clock_mono_us() +
                clamp_u64(PASS_PAUSE_FACTOR * g->work_us, SHORTEST_PAUSE_US, LONGEST_PAUSE_US);
}

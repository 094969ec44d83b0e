/* Readers of the change stream, and their checkers. The simulator takes the true stream from the applied entries.
 * Each page must be a piece of it, and replaying it must give the keys. */
#include "tests/group/coordination.h"

#include "base/glob.h"
#include "base/number.h"
#include "core/linearizable/data/data_change.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_extent.h"

#include <stdlib.h>

#define READERS 4
#define PAGES   8192
#define ROWS    (1u << 17)
#define CHANGES (1u << 16)

static const char *const patterns[READERS] = {"*", "e?", "[ab]", "*s"};
static const char *const names[] = {"a", "b", "c", "d", "e0", "e1", "e2", "e3", "s"};

#define NAMES (sizeof names / sizeof *names)

static struct reader {
    struct request *request;
    uint64_t revision;
    bool compacted;
} readers[READERS];

static struct page {
    const char *pattern;
    uint64_t from;
    struct slice reply;
} pages[PAGES];

static struct data_row rows[ROWS];

static struct change {
    struct data_token head;
    struct slice arguments; /* the tokens that follow */
    uint64_t first, last;   /* revisions of its transaction */
} changes[CHANGES];

/* The strings that changes refer to. Each value of the clients fits one extent. A forced recovery can issue a generation again,
 * but no revision. */
static struct string {
    uint64_t generation;
    uint64_t revision; /* of its pin; 0 until that is applied */
    struct slice bytes;
} strings[CHANGES];

static uint64_t lost_revisions[CHANGES];

static uint32_t page_count, string_count, row_count, change_count, lost_count;

/* The readers. */

static bool is_lost(uint64_t revision)
{
    for (uint32_t i = 0; i < lost_count; i++)
        if (lost_revisions[i] == revision)
            return true;
    return false;
}

void changes_note_lost(uint64_t revision)
{
    ASSERT(lost_count < CHANGES);
    if (!is_lost(revision))
        lost_revisions[lost_count++] = revision;
}

/* Does a COMPACTED error name the end of a lost segment that the reader has not passed? */
static bool names_lost_segment(struct slice error, uint64_t read_revision)
{
    static const char words[] = "starts after ";
    const char *found = memmem(error.data, error.len, words, strlen(words));
    uint64_t revision = found != nullptr ? strtoull(found + strlen(words), nullptr, 10) : 0;

    return revision > read_revision && is_lost(revision);
}

static void on_page(struct request *r)
{
    struct reader *reader = r->owner;
    struct slice rest = r->reply;

    reader->compacted = replied(r, "-COMPACTED");
    if (reader->compacted && world.profile.settings.change_retention > 1u << 20 &&
        !world.ran_short && !names_lost_segment(r->reply, reader->revision) &&
        world.era[COORDINATION_GROUP] == 1)
        world_fail("change stream: a revision is refused although it is retained");
    if (!replied(r, "*"))
        return;
    ASSERT(page_count < PAGES);
    pages[page_count++] = (struct page){patterns[reader - readers], reader->revision, r->reply};
    reply_number(&rest);
    reader->revision = (uint64_t)reply_number(&rest);
}

static void on_revision(struct request *r)
{
    struct slice rest = r->reply;

    if (replied(r, ":"))
        *(struct reader *)r->owner = (struct reader){.revision = (uint64_t)reply_number(&rest)};
}

void changes_step(void)
{
    struct reader *reader = &readers[below(READERS)];
    bool blocks = chance(80);

    if (is_pending(reader->request) && chance(10))
        coordination_cancel(reader->request);
    else if (!is_pending(reader->request) && reader->compacted)
        reader->request = coordination_send(on_revision, reader, 0, "CW.REVISION");
    else if (!is_pending(reader->request))
        reader->request = coordination_send(
            on_page, reader, blocks ? GROUP_BLOCKS | GROUP_WATCHES : 0,
            "CW.CHANGES %lu MATCH %s COUNT %u%s", reader->revision, patterns[reader - readers],
            chance(30) ? 1 + below(3) : 1000, blocks ? " BLOCK 0" : "");
}

/* The true stream. */

static struct string *find_string(uint64_t generation, uint64_t revision)
{
    for (uint32_t i = string_count; i-- > 0;)
        if (strings[i].generation == generation && strings[i].revision == revision)
            return &strings[i];
    return NULL;
}

static struct string *add_string(uint64_t generation)
{
    ASSERT(string_count < CHANGES);
    strings[string_count] = (struct string){.generation = generation};
    return &strings[string_count++];
}

/* A pin follows its extent. If the same batch has deleted that, the copy may come before or after the pin. */
static void note_string(struct data_row row)
{
    uint64_t generation = load_be64(row.key.data + DATA_TABLE_PREFIX), revision;
    struct string *string = NULL;

    if (row.value.len > DATA_CHUNK) {
        for (uint32_t i = 0; i < string_count; i++)
            if (strings[i].generation == generation && strings[i].bytes.len == 0)
                string = &strings[i];
        string = string != NULL ? string : add_string(generation);
        string->bytes = history_save(row.value, slice_of(NULL, 0));
    } else if (varint_take(&row.value, &revision) && find_string(generation, revision) == NULL) {
        string = find_string(generation, 0);
        string = string != NULL ? string : add_string(generation);
        string->revision = revision;
    }
}

/* Like data_change_take(), but a reference becomes its string. */
static bool take_argument(const struct change *c, struct slice *tokens, struct data_token *token)
{
    if (!data_change_take(tokens, token))
        return false;
    if (token->kind == DATA_TOKEN_REFERENCE) {
        const struct string *string =
            find_string(data_change_reference(token).generation, c->head.revision);

        ASSERT(string != NULL && string->bytes.len > 0);
        *token = (struct data_token){.kind = DATA_TOKEN_STRING, .bytes = string->bytes};
    }
    return true;
}

void changes_applied(const struct raft_entry *entry)
{
    struct data_effect effect;
    struct buf segment = {0};

    for (struct slice rest = entry->data; data_effects_next_logged(&rest, &effect) == 0;) {
        if (effect.kind == DATA_EFFECT_SEGMENT) {
            while (data_effects_assemble(entry->data, &effect, &segment, &(size_t){0}) != 0)
                continue; /* it has run out of memory */
            effect = (struct data_effect){DATA_EFFECT_PUT, {effect.row.key, buf_slice(&segment)}};
        }
        if (effect.kind == DATA_EFFECT_PUT &&
            (data_is_extent(effect.row.key) || effect.row.key.data[0] == DATA_SPACE_PINS))
            note_string(effect.row);
        if (effect.kind != DATA_EFFECT_PUT || effect.row.key.data[0] != DATA_SPACE_CHANGES)
            continue;
        ASSERT(row_count < ROWS);
        rows[row_count++] = (struct data_row){history_save(effect.row.key, slice_of(NULL, 0)),
                                              history_save(effect.row.value, slice_of(NULL, 0))};
    }
    buf_free(&segment);
}

static int compare_rows(const void *a, const void *b)
{
    return slice_compare(((const struct data_row *)a)->key, ((const struct data_row *)b)->key);
}

static void collect_changes(void)
{
    const uint8_t *start = history_save(slice_of(NULL, 0), slice_of(NULL, 0)).data;
    size_t len = 0;
    uint64_t ended = 0;
    struct data_token token;

    qsort(rows, row_count, sizeof *rows, compare_rows);
    for (uint32_t i = 0; i < row_count; i++)
        if (i == 0 || compare_rows(&rows[i - 1], &rows[i]) != 0)
            len += history_save(rows[i].value, slice_of(NULL, 0)).len;
    change_count = 0;
    uint32_t first = 0;

    for (struct slice rest = slice_of(start, len); data_change_take(&rest, &token);) {
        if (token.kind == DATA_TOKEN_CHANGE && token.revision <= ended)
            world_fail("change stream: revision %lu comes after %lu", token.revision, ended);
        ASSERT(change_count < CHANGES);
        if (token.kind == DATA_TOKEN_CHANGE)
            changes[change_count++] = (struct change){token, rest, 0, 0};
        if (token.kind != DATA_TOKEN_END)
            continue;
        for (uint32_t i = first; i < change_count; i++) {
            changes[i].first = changes[first].head.revision;
            changes[i].last = ended = token.revision;
        }
        first = change_count;
    }
}

static bool matches(const struct change *c, const char *pattern)
{
    return c->head.op == DATA_OP_FLUSHDB || glob_match(slice_str(pattern), c->head.bytes, false);
}

/* Is it the next change in a reply? */
static bool take_change(struct slice *rest, const struct change *c)
{
    struct slice tokens = c->arguments;
    struct data_token token;
    char text[NUMBER_INT64_SIZE];
    int64_t count = reply_number(rest) - 3;

    if ((uint64_t)reply_number(rest) != c->head.revision ||
        !slice_equal(reply_string(rest), c->head.bytes) ||
        !slice_equal(reply_string(rest), slice_str(data_change_name(c->head.op))))
        return false;
    for (; take_argument(c, &tokens, &token) &&
           (token.kind == DATA_TOKEN_STRING || token.kind == DATA_TOKEN_NUMBER);
         count--)
        if (count == 0 ||
            !slice_equal(reply_string(rest),
                         token.kind == DATA_TOKEN_STRING
                             ? token.bytes
                             : number_format_int64((int64_t)load_le64(token.bytes.data), text)))
            return false;
    return count == 0;
}

static void check_page(const struct page *p)
{
    struct slice rest = p->reply;

    reply_number(&rest);
    uint64_t to = (uint64_t)reply_number(&rest);
    int64_t count = reply_number(&rest);

    if ((p->from ^ to) >> DATA_COUNTER_BITS != 0 || to < p->from)
        world_fail("change stream: a page leads from %lu to %lu", p->from, to);
    for (const struct change *c = changes; c < changes + change_count; c++) {
        if (c->first <= to && to < c->last)
            world_fail("change stream: a page ends at %lu, within a transaction", to);
        if (c->head.revision > p->from && c->head.revision <= to && matches(c, p->pattern) &&
            (count-- == 0 || !take_change(&rest, c)))
            world_fail("no gap in the change stream: the page from %lu to %lu lacks %lu", p->from,
                       to, c->head.revision);
    }
    if (count != 0)
        world_fail("change stream: the page from %lu to %lu has a change that was not committed",
                   p->from, to);
}

/* The value of a key after all changes. `data` is NULL if it is absent. */
static struct slice replay(const char *name)
{
    struct slice value = {0}, tokens;
    struct data_token first, second;

    for (const struct change *c = changes; c < changes + change_count; c++) {
        if (!matches(c, name))
            continue;
        tokens = c->arguments;
        ASSERT(take_argument(c, &tokens, &first));
        if (c->head.op == DATA_OP_SET) {
            value = first.bytes;
        } else if (c->head.op == DATA_OP_SETRANGE) { /* from APPEND */
            ASSERT(data_change_take(&tokens, &second));
            value = history_save(value, second.bytes);
        } else if (c->head.op <= DATA_OP_FLUSHDB) {
            value = (struct slice){0};
        }
    }
    return value;
}

void changes_check(void)
{
    struct slice values[NAMES];
    uint64_t before, after;

    /* Keys may still expire. */
    do {
        struct slice rest = coordination_request(0, "CW.REVISION")->reply;

        before = (uint64_t)reply_number(&rest);
        for (size_t i = 0; i < NAMES; i++) {
            rest = coordination_request(0, "GET %s", names[i])->reply;
            values[i] = reply_string(&rest);
        }
        world_run(4 * ELECTION_MS);
        rest = coordination_request(0, "CW.REVISION")->reply;
        after = (uint64_t)reply_number(&rest);
    } while (before != after);
    collect_changes();
    for (uint32_t i = 0; i < page_count; i++)
        check_page(&pages[i]);
    for (uint32_t i = 0; i < READERS; i++)
        for (const struct change *c = changes;
             is_pending(readers[i].request) && c < changes + change_count; c++)
            if (c->head.revision > readers[i].revision && matches(c, patterns[i]))
                world_fail("no lost wake-up: a reader waits although %lu is there for it",
                           c->head.revision);
    /* After a forced recovery, the true stream also holds the changes that were lost. */
    for (size_t i = 0; i < NAMES && world.era[COORDINATION_GROUP] == 1; i++) {
        struct slice value = replay(names[i]);

        if ((value.data == NULL) != (values[i].data == NULL) || !slice_equal(value, values[i]))
            world_fail("replaying the stream gives the state: %s is '%s'", names[i],
                       history_printable(values[i]));
    }
}

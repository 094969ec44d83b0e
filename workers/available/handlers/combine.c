/* Reads of several keys, of which some are paged. See combine.h. */
#include "workers/available/handlers/combine.h"

#include "base/check.h"
#include "base/err.h"
#include "base/fiber.h"
#include "base/number.h"
#include "core/available/object/object_mergeable.h"
#include "core/available/update/update.h"
#include "core/command/command_table.h"
#include "core/linearizable/collection/item.h"
#include "core/linearizable/data/data_request.h"
#include "ipc/resp_split.h"

#include <stdlib.h>

/* One query looks up at most so many members, and takes no further one beyond so many bytes. */
#define LOOKUP_MEMBERS 4096u
#define LOOKUP_BYTES   ((size_t)256 << 10)

#define SHORT_STEP_BYTES ((size_t)64 << 10) /* of objects, replies and copies */
#define ITEM_WORK        (UPDATE_ACCESS_WORK / 32)

struct input {
    struct slice name, object;
    bool paged;
    uint64_t size; /* by its object, which the replica may have replaced since */
    enum data_type type;
    bool partial;     /* it has only members of the outer key, and borrows their names */
    struct buf reply; /* otherwise the names lie here */
    struct buf items; /* struct item */
};

struct combine {
    struct combine_setup setup;
    bool has_outer;           /* it is the first input */
    uint32_t count, at;       /* inputs, and the one that is being copied */
    size_t looked_up, asking; /* outer members, for that input */
    uint64_t members, bytes;  /* of all copies */
    struct buf query;
    struct update_copy *copies;
    struct resp_out reply;

    /* The current step. */
    struct buf received;
    struct fiber *fiber; /* NULL: all steps have been short */
    uint64_t work;       /* since the last pause */
    int outcome;

    struct input inputs[];
};

static int pause_step(void *arg, uint64_t work)
{
    struct combine *c = arg;
    bool is_due = c->work + work >= UPDATE_SLICE_WORK;

    c->work = is_due ? 0 : c->work + work;
    return fiber_yield(c->fiber, is_due);
}

static struct item *items_of(const struct input *in)
{
    return (struct item *)(void *)buf_head(&in->items);
}

static size_t count_of(const struct input *in)
{
    return buf_len(&in->items) / sizeof(struct item);
}

static int compare_inputs(const void *a, const void *b)
{
    return item_compare_members(&(struct item){.member = ((const struct input *)a)->name},
                                &(struct item){.member = ((const struct input *)b)->name});
}

/* The plan. */

/* The caller frees *state. */
static int load(const struct combine *c, struct slice object, struct mergeable *state)
{
    int rc = object_open(c->setup.scratch, object);

    return rc != 0 ? rc : object_mergeable_load(c->setup.scratch, c->setup.now_ms, state);
}

static int add_input(struct combine *c, struct slice object)
{
    struct mergeable state = {0};
    int rc = c->count < c->setup.keys ? load(c, object, &state) : -ERR_CORRUPT;
    bool is_set = state.type == MERGEABLE_SET || state.type == MERGEABLE_ZSET;

    if (rc == 0)
        c->inputs[c->count++] = (struct input){.name = c->setup.scratch->key,
                                               .object = object,
                                               .paged = object_mergeable_is_paged(c->setup.scratch),
                                               .size = is_set ? state.size : 0};
    mergeable_free(&state);
    return rc;
}

static void drop_duplicates(struct combine *c)
{
    uint32_t kept = 0;

    qsort(c->inputs, c->count, sizeof *c->inputs, compare_inputs);
    for (uint32_t i = 0; i < c->count; i++)
        if (kept == 0 || !slice_equal(c->inputs[kept - 1].name, c->inputs[i].name))
            c->inputs[kept++] = c->inputs[i];
    c->count = kept;
}

/* An absent outer key becomes an input without an object. */
static void choose_outer(struct combine *c, bool any_absent)
{
    uint32_t outer = 0;

    if (c->setup.key_flags & KEY_SUBTRACTS) {
        while (outer < c->count && !slice_equal(c->inputs[outer].name, c->setup.first_key))
            outer++;
    } else if (any_absent) {
        outer = c->count;
    } else {
        for (uint32_t i = 1; i < c->count; i++)
            if (c->inputs[i].size < c->inputs[outer].size)
                outer = i;
    }
    if (outer == c->count) {
        c->inputs[c->count++] = (struct input){0};
        c->at = 1;
    }
    struct input first = c->inputs[0];

    c->inputs[0] = c->inputs[outer];
    c->inputs[outer] = first;
    c->has_outer = true;
}

int combine_open(const struct combine_setup *setup, struct combine **out)
{
    struct combine *c = calloc(1, sizeof *c + (setup->keys + 1) * sizeof *c->inputs);
    struct slice rest = setup->objects, object;

    *out = c;
    if (c == NULL)
        return -ERR_NOMEM;
    c->setup = *setup;
    resp_init(&c->reply);
    c->copies = calloc(setup->keys + 1, sizeof *c->copies);
    int rc = c->copies != NULL ? 0 : -ERR_NOMEM;

    while (rc == 0 && rest.len > 0)
        rc = object_cut(&rest, &object) ? add_input(c, object) : -ERR_CORRUPT;
    bool any_absent = c->count < setup->keys;

    drop_duplicates(c);
    if (setup->key_flags & (KEY_INTERSECTS | KEY_SUBTRACTS))
        choose_outer(c, any_absent);
    return rc;
}

void combine_close(struct combine *c)
{
    if (c == NULL)
        return;
    if (c->outcome == COMBINE_PAUSED)
        fiber_cancel(c->fiber);
    fiber_free(c->fiber);
    for (uint32_t i = 0; i < c->count; i++) {
        buf_free(&c->inputs[i].reply);
        buf_free(&c->inputs[i].items);
    }
    buf_free(&c->query);
    buf_free(&c->received);
    resp_free(&c->reply);
    free(c->copies);
    free(c);
}

size_t combine_bytes(const struct combine *c)
{
    return c->bytes + c->members * sizeof(struct item);
}

/* Queries. A key's type may have changed since its object was read. So each query is a transaction of TYPE, a command
 * for a set, and one for a sorted set. */

static size_t next_lookups(const struct combine *c)
{
    const struct input *outer = c->inputs;
    size_t most = min_u64(count_of(outer) - c->looked_up, LOOKUP_MEMBERS), count = 0;

    for (size_t bytes = 0; count < most && bytes < LOOKUP_BYTES; count++)
        bytes += items_of(outer)[c->looked_up + count].member.len;
    return count;
}

/* Several queries do not see one state of the key, so a key of moderate size is rather copied with one. */
static bool prefers_lookups(const struct combine *c, const struct input *in)
{
    size_t outer = count_of(c->inputs);

    if (!c->has_outer || c->at == 0 || !in->paged)
        return false;
    return c->members + in->size > COMBINE_MEMBERS ||
           (in->size > outer && (in->size > LIMIT_MERGEABLE_CELLS || next_lookups(c) == outer));
}

static int add_lookups(struct combine *c, const char *command, struct slice key)
{
    int rc = buf_append_varint(&c->query, 2 + c->asking);

    rc = rc != 0 ? rc : buf_append_string(&c->query, slice_str(command));
    rc = rc != 0 ? rc : buf_append_string(&c->query, key);
    for (size_t i = 0; rc == 0 && i < c->asking; i++)
        rc = buf_append_string(&c->query, items_of(c->inputs)[c->looked_up + i].member);
    return rc;
}

static int encode_query(struct combine *c, const struct input *in)
{
    const struct slice type[] = {slice_str("type"), in->name};
    const struct slice members[] = {slice_str("smembers"), in->name};
    const struct slice range[] = {slice_str("zrange"), in->name, slice_str("0"), slice_str("-1"),
                                  slice_str("withscores")};

    buf_clear(&c->query);
    int rc = data_request_begin(&c->query, DATA_REQUEST_EXEC, 2, 0);

    rc = rc != 0 ? rc : data_request_add_command(&c->query, 2, type);
    if (!in->partial) {
        rc = rc != 0 ? rc : data_request_add_command(&c->query, 2, members);
        rc = rc != 0 ? rc : data_request_add_command(&c->query, 5, range);
    } else if (c->asking > 0) {
        rc = rc != 0 ? rc : add_lookups(c, "smismember", in->name);
        rc = rc != 0 ? rc : add_lookups(c, "zmscore", in->name);
    }
    return rc;
}

/* Replies. */

static bool take_bulk(struct slice *rest, struct slice *text)
{
    struct resp_line line;

    return resp_split_line(rest, &line) == 0 && line.type == '$' && line.number >= 0 &&
           slice_take(rest, (size_t)line.number, text) && slice_take(rest, 2, &line.text);
}

static bool take_score(struct slice *rest, double *score)
{
    struct slice text;

    return take_bulk(rest, &text) && number_parse_double(text, score);
}

static int add_item(struct combine *c, struct input *in, const struct item *item)
{
    /* The largest outer key may lie wholly within another one. */
    uint64_t most = in->partial ? 2 * COMBINE_MEMBERS : COMBINE_MEMBERS;
    int rc = ++c->members > most ? -ERR_LIMIT : pause_step(c, ITEM_WORK);

    return rc != 0 ? rc : buf_append(&in->items, item, sizeof *item);
}

static int take_members(struct combine *c, struct input *in, struct slice elements)
{
    c->bytes += elements.len;
    int rc = c->bytes > LIMIT_DATA_READ ? -ERR_LIMIT
                                        : buf_append(&in->reply, elements.data, elements.len);

    for (struct slice rest = buf_slice(&in->reply); rc == 0 && rest.len > 0;) {
        struct item item = {0};

        if (!take_bulk(&rest, &item.member) ||
            (in->type == DATA_ZSET && !take_score(&rest, &item.score)))
            return -ERR_CORRUPT;
        rc = add_item(c, in, &item);
    }
    return rc;
}

static int take_lookups(struct combine *c, struct input *in, struct slice elements)
{
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < c->asking; i++) {
        struct item item = {.member = items_of(c->inputs)[c->looked_up + i].member};
        struct slice element;
        int64_t found = 1;

        if (!resp_split_reply(&elements, &element))
            return -ERR_CORRUPT;
        if (resp_split_is_null(element))
            continue;
        if (!resp_split_integer(element, &found) && !take_score(&element, &item.score))
            return -ERR_CORRUPT;
        if (found != 0)
            rc = add_item(c, in, &item);
    }
    return rc;
}

static int take_items(struct combine *c, struct input *in, struct slice replies)
{
    struct slice array;
    uint64_t count;

    if ((in->type == DATA_ZSET && !resp_split_reply(&replies, &array)) ||
        !resp_split_reply(&replies, &array) || !resp_split_array(&array, &count))
        return -ERR_CORRUPT;
    return in->partial ? take_lookups(c, in, array) : take_members(c, in, array);
}

/* The commands refuse all other types alike. */
static enum data_type type_named(struct slice name)
{
    if (slice_is_word(name, "set"))
        return DATA_SET;
    if (slice_is_word(name, "zset"))
        return DATA_ZSET;
    return slice_is_word(name, "none") ? DATA_NONE : DATA_HASH;
}

static int take_answer(struct combine *c, struct slice reply)
{
    struct input *in = &c->inputs[c->at];
    struct resp_line line;
    uint64_t count;
    int rc = 0;

    ASSERT(c->at < c->count);
    if (reply.len > 1 && reply.data[0] == '-') /* OOM, or an ERR for too much work */
        return reply.data[1] == 'O' ? -ERR_NOMEM : -ERR_LIMIT;
    if (!resp_split_array(&reply, &count) || resp_split_line(&reply, &line) != 0)
        return -ERR_CORRUPT;
    enum data_type type = type_named(line.text);

    if (type != in->type)
        buf_clear(&in->items);
    in->type = type;
    if (count > 1 && (type == DATA_SET || type == DATA_ZSET))
        rc = take_items(c, in, reply);
    c->looked_up += c->asking;
    if (!in->partial || c->looked_up == count_of(c->inputs)) {
        c->at++;
        c->looked_up = 0;
    }
    return rc;
}

/* Steps. */

static int query_inline(struct combine *c, const struct input *in)
{
    struct update_key key = {.name = in->name};
    struct resp_out reply = {0};
    int rc = load(c, in->object, &key.state);

    if (rc == 0)
        rc = update_execute(&key, 1, buf_slice(&c->query), false, c->setup.now_ms, 0, &reply);
    rc = rc != 0 ? rc : take_answer(c, buf_slice(&reply.buf));
    resp_free(&reply);
    mergeable_free(&key.state);
    return rc;
}

/* Returns COMBINE_ASKS, 0 once all keys are copied, or an error. */
static int copy_more(struct combine *c)
{
    int rc = 0;

    while (rc == 0 && c->at < c->count) {
        struct input *in = &c->inputs[c->at];

        in->partial = in->partial || prefers_lookups(c, in);
        if (!in->partial && c->members + in->size > COMBINE_MEMBERS)
            return -ERR_LIMIT;
        c->asking = in->partial ? next_lookups(c) : 0;
        rc = encode_query(c, in);
        if (rc == 0 && in->paged)
            return COMBINE_ASKS;
        rc = rc != 0 ? rc : query_inline(c, in);
    }
    return rc;
}

/* An intersection lists its smallest key, which must not be a partial one. */
static uint64_t size_of(const struct combine *c, const struct input *in)
{
    return in->partial ? max_u64(in->size, count_of(c->inputs) + 1) : count_of(in);
}

static void execute(struct combine *c)
{
    uint32_t count = 0;

    ASSERT(c->at == c->count);
    for (const struct input *in = c->inputs; in < c->inputs + c->count; in++)
        if (in->type != DATA_NONE)
            c->copies[count++] = (struct update_copy){.name = in->name,
                                                      .type = (enum mergeable_type)in->type,
                                                      .size = size_of(c, in),
                                                      .items = items_of(in),
                                                      .count = count_of(in)};
    update_execute_copies(&(struct update_copies){c->copies, count, pause_step, c},
                          c->setup.request, c->setup.now_ms, &c->reply);
}

static void run_step(void *arg)
{
    struct combine *c = arg;
    int rc = buf_len(&c->received) > 0 ? take_answer(c, buf_slice(&c->received)) : 0;

    buf_free(&c->received);
    if (rc == 0 && (rc = copy_more(c)) == 0)
        execute(c);
    c->outcome = rc;
}

int combine_resume(struct combine *c)
{
    ASSERT(c->outcome == COMBINE_PAUSED);
    if (c->fiber != NULL)
        fiber_enter(c->fiber);
    else
        run_step(c);
    return c->outcome;
}

int combine_step(struct combine *c, struct slice reply)
{
    bool is_long = c->setup.objects.len + combine_bytes(c) + reply.len > SHORT_STEP_BYTES;

    if (buf_append(&c->received, reply.data, reply.len) != 0 ||
        (is_long && c->fiber == NULL && (c->fiber = fiber_new(run_step, c)) == NULL))
        return -ERR_NOMEM;
    c->work = 0;
    c->outcome = COMBINE_PAUSED;
    return combine_resume(c);
}

struct combine_query combine_query(const struct combine *c)
{
    ASSERT(c->outcome == COMBINE_ASKS);
    return (struct combine_query){c->inputs[c->at].name, c->inputs[c->at].object,
                                  buf_slice(&c->query)};
}

struct resp_out combine_take_reply(struct combine *c)
{
    struct resp_out reply = c->reply;

    ASSERT(c->outcome == COMBINE_DONE);
    resp_init(&c->reply);
    return reply;
}

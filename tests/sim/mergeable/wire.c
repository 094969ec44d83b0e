/* Random requests for mergeable keys, and how requests, replies and objects look in the product. */
#define RANDOM_STREAM RANDOM_CLIENTS
#include "tests/sim/mergeable/mergeable.h"

#include "base/check.h"
#include "base/err.h"
#include "core/available/object/mergeable_impl.h"
#include "core/available/object/mergeable_resolve.h"
#include "core/available/object/object_mergeable.h"
#include "core/linearizable/data/data_request.h"
#include "tests/sim/mergeable/relaxed.h"
#include "tests/sim/pages.h"

static enum mergeable_type draw_type(struct sim *s)
{
    static const enum mergeable_type types[] = {MERGEABLE_STRING, MERGEABLE_SET, MERGEABLE_ZSET,
                                                MERGEABLE_HASH};

    return types[rand_below(sim_rand(s), 4)];
}

struct wire_mix wire_draw_mix(struct sim *s, bool large)
{
    struct wire_mix mix = {.type = draw_type(s)};

    mix.other_types = sim_percent(s, 30) ? 50 : 0;
    mix.expiries = sim_percent(s, 40) ? 10 : 0;
    mix.deletes = mix.other_types > 0 ? 15 : 5;
    mix.members = 3;
    if (!large)
        return mix;
    while (mix.type == MERGEABLE_STRING)
        mix.type = draw_type(s);
    mix.members = (unsigned)sim_range(s, MODEL_MEMBERS / 2, MODEL_MEMBERS);
    mix.other_types /= 3;
    mix.expiries /= 3;
    mix.deletes = 3;
    return mix;
}

static uint64_t draw_expiry(struct sim *s, const struct wire_mix *mix)
{
    uint64_t now_ms = node_wall_ms(s, (unsigned)rand_below(sim_rand(s), s->nodes));

    return now_ms + mix->least_ttl_ms + sim_range(s, 1, 2000);
}

static struct model_command draw_command(struct sim *s, const struct wire_mix *mix)
{
    struct model_command c = {.type = sim_percent(s, mix->other_types) ? draw_type(s) : mix->type};
    uint64_t pick = rand_below(sim_rand(s), 100);

    if (sim_percent(s, mix->expiries))
        return (struct model_command){.op = MODEL_EXPIRE,
                                      .expiry_ms = pick < 75 ? draw_expiry(s, mix) : 0};
    if (sim_percent(s, mix->deletes))
        return (struct model_command){.op = MODEL_DEL};
    if (c.type == MERGEABLE_STRING)
        c.op = pick < 80 ? MODEL_INCREMENT : MODEL_ASSIGN;
    else if (pick < 30)
        c.op = MODEL_REMOVE;
    else
        c.op = pick < 60 || c.type == MERGEABLE_SET ? MODEL_ASSIGN : MODEL_INCREMENT;
    if (c.type != MERGEABLE_STRING)
        c.member = (unsigned)rand_below(sim_rand(s), sim_percent(s, 30) ? 3 : mix->members);
    if (c.op == MODEL_ASSIGN && c.type == MERGEABLE_ZSET)
        c.rule = (enum mergeable_score_rule)sim_range(s, MERGEABLE_REPLACES, MERGEABLE_LOWERS);
    c.value = (int64_t)sim_range(s, 0, 100000) - 30000;
    if (c.op == MODEL_ASSIGN && c.type != MERGEABLE_ZSET && sim_percent(s, 5))
        c.value = MODEL_WORD;
    if (c.op == MODEL_ASSIGN && c.type == MERGEABLE_STRING && sim_percent(s, 3 * mix->expiries))
        c.expiry_ms = draw_expiry(s, mix);
    return c;
}

struct model_request wire_draw_request(struct sim *s, const struct wire_mix *mix)
{
    struct model_request request = {.count = 1};

    if (sim_percent(s, 15))
        request.count = (unsigned)sim_range(s, 2, MODEL_COMMANDS);
    for (unsigned i = 0; i < request.count; i++) {
        request.command[i] = draw_command(s, mix);
        if (request.count > 1 && request.command[i].op == MODEL_ASSIGN)
            request.command[i].expiry_ms = 0;
    }
    return request;
}

/* Requests. */

/* The command as words with blanks between them. */
static void spell(const struct model_command *c, struct slice key, char text[MODEL_TEXT])
{
    static const char *const names[MERGEABLE_HASH + 1][MODEL_REMOVE + 1] = {
        [MERGEABLE_STRING] = {"INCRBY", "SET"},
        [MERGEABLE_SET] = {NULL, "SADD", "SREM"},
        [MERGEABLE_ZSET] = {"ZINCRBY", "ZADD", "ZREM"},
        [MERGEABLE_HASH] = {"HINCRBY", "HSET", "HDEL"}};
    const char *name = c->op == MODEL_DEL      ? "DEL"
                       : c->op != MODEL_EXPIRE ? names[c->type][c->op]
                       : c->expiry_ms != 0     ? "PEXPIREAT"
                                               : "PERSIST";

    text[0] = 0;
    model_print(text, "%s %.*s", name, (int)key.len, key.data);
    if (c->rule != MERGEABLE_REPLACES)
        model_print(text, c->rule == MERGEABLE_RAISES ? " GT" : " LT");
    if (c->type == MERGEABLE_HASH)
        model_print(text, " %s", model_name(c->type, c->member));
    if (c->op <= MODEL_ASSIGN && c->type != MERGEABLE_SET) {
        model_print(text, " ");
        model_print_value(text, c->value);
    }
    if (c->type == MERGEABLE_SET || c->type == MERGEABLE_ZSET)
        model_print(text, " %s", model_name(c->type, c->member));
    if (c->expiry_ms != 0)
        model_print(text, "%s %llu", c->op == MODEL_ASSIGN ? " PXAT" : "",
                    (unsigned long long)c->expiry_ms);
}

void wire_log(const struct sim *s, unsigned key, const struct model_request *request)
{
    char text[MODEL_TEXT];

    for (unsigned i = 0; s->options.log && i < request->count; i++) {
        spell(&request->command[i], s->key[key].slice, text);
        printf("           %s %s\n", i == 0 ? "command" : "    and", text);
    }
}

static void encode_command(const struct model_command *c, struct slice key, struct buf *bytes)
{
    char text[MODEL_TEXT], *rest;
    struct slice argv[5];
    uint32_t argc = 0;

    spell(c, key, text);
    for (char *word = strtok_r(text, " ", &rest); word != NULL; word = strtok_r(NULL, " ", &rest))
        argv[argc++] = slice_str(word);
    relaxed_add_command(bytes, argc, argv);
}

/* SET, DEL and EXPIRE are sent as for any key, unless they are part of a transaction. */
static enum put_op op_of(const struct model_request *request)
{
    const struct model_command *c = &request->command[0];

    if (request->count > 1)
        return PUT_UPDATE;
    if (c->op == MODEL_ASSIGN && c->type == MERGEABLE_STRING)
        return PUT_SET;
    return c->op == MODEL_DEL ? PUT_DELETE : c->op == MODEL_EXPIRE ? PUT_EXPIRE : PUT_UPDATE;
}

void wire_encode(const struct model_request *request, struct buf *bytes, struct msg_PUT *put)
{
    enum put_op op = op_of(request);
    char text[MODEL_TEXT] = "";

    put->op = (uint8_t)op;
    put->flags = op == PUT_DELETE || op == PUT_EXPIRE ? PUT_IF_EXISTS : 0;
    put->expiry = op == PUT_UPDATE ? 0 : request->command[0].expiry_ms;
    buf_clear(bytes);
    if (op == PUT_SET) {
        model_print_value(text, request->command[0].value);
        ASSERT(buf_append(bytes, text, strlen(text)) == 0);
    } else if (op == PUT_UPDATE) {
        ASSERT(data_request_begin(bytes,
                                  request->count > 1 ? DATA_REQUEST_EXEC : DATA_REQUEST_COMMAND, 2,
                                  0) == 0);
        for (unsigned i = 0; i < request->count; i++)
            encode_command(&request->command[i], put->key, bytes);
    }
    put->value = slice_of(buf_head(bytes), buf_len(bytes));
}

/* Replies and objects. */

void wire_reply(const struct model_request *request, uint32_t flags, struct slice context,
                char reply[MODEL_TEXT])
{
    enum put_op op = op_of(request);
    bool skipping = false;

    reply[0] = 0;
    if (op == PUT_SET)
        model_print(reply, "+OK\r\n");
    else if (op != PUT_UPDATE)
        model_print(reply, ":%d\r\n",
                    (flags & (op == PUT_DELETE ? PUT_EXISTED : PUT_APPLIED)) != 0);
    /* Only errors have blanks. */
    for (size_t i = 0; op == PUT_UPDATE && i < context.len; i++) {
        skipping = context.data[i] == ' ' || (skipping && context.data[i] != '\r');
        if (!skipping)
            model_print(reply, "%c", context.data[i]);
    }
}

static void describe_member(const struct mergeable *state, struct slice name, struct slice bytes,
                            char text[MODEL_TEXT])
{
    model_print(text, " %.*s=", (int)name.len, name.data);
    if (state->type == MERGEABLE_ZSET)
        model_print(text, "%.17g", mergeable_score(bytes));
    else if (bytes.len > 0)
        model_print(text, "%.*s", (int)bytes.len, bytes.data);
}

uint32_t wire_edited_members(struct slice encoded)
{
    uint32_t members = WIRE_EVERYTHING;
    struct mergeable state = {0};
    uint8_t hash[sizeof(uint64_t)];

    if (!mergeable_is_paged(encoded))
        return members;
    mergeable_begin_paged(&state);
    mergeable_join(&state, encoded);
    ASSERT(state.error == 0);
    const struct mergeable_part *part = state.paged->parts;

    if (page_id_is_set(&part->members.root) ||
        (part->ahead.count > 0 && part->origin.vnode == 0 && state.actor_count == 0))
        members = 0;
    for (unsigned i = 0; i < MODEL_MEMBERS; i++) {
        store_be64(hash, mergeable_hash(slice_str(model_name(MERGEABLE_SET, i))));
        if (page_tree_find_edit(&part->members, slice_of(hash, sizeof hash)) != NULL)
            members |= 1u << i;
    }
    mergeable_free(&state);
    return members;
}

/* The members of one tree, sorted by name. */
struct listing {
    struct mergeable *state;
    uint32_t count;
    struct mergeable_member members[MODEL_MEMBERS + 1];
};

static bool list_member(void *arg, const struct mergeable_member *member)
{
    struct listing *l = arg;
    uint32_t at = l->count++;

    for (; at > 0 && slice_compare(l->members[at - 1].name, member->name) > 0; at--)
        l->members[at] = l->members[at - 1];
    l->members[at] = (struct mergeable_member){.name = mergeable_copy(l->state, member->name),
                                               .bytes = mergeable_copy(l->state, member->bytes)};
    return l->count <= MODEL_MEMBERS;
}

static bool is_any(void *arg, struct slice key)
{
    (void)arg;
    (void)key;
    return true;
}

static bool scores_match(const struct listing *members)
{
    struct mergeable *state = members->state;
    struct listing scores = {.state = state};
    uint64_t count;

    ASSERT(page_tree_rank(state->store, &state->paged->parts->scores, is_any, NULL, &count) == 0);
    if (state->type != MERGEABLE_ZSET)
        return count == 0;
    mergeable_visit_ranks(state, 0, count, list_member, &scores);
    bool equal = count == members->count && count == scores.count;

    for (uint32_t i = 0; equal && i < count; i++)
        equal = slice_equal(scores.members[i].name, members->members[i].name) &&
                slice_equal(scores.members[i].bytes, members->members[i].bytes);
    return equal;
}

static uint32_t describe_trees(struct sim *s, unsigned key, struct mergeable *state,
                               char text[MODEL_TEXT])
{
    struct listing l = {.state = state};

    mergeable_visit_hashes(state, 0, state->size, list_member, &l);
    ASSERT(state->error == 0);
    if (!scores_match(&l))
        sim_fail(s, "%s: the score tree differs from the member tree", s->key[key].name);
    for (uint32_t i = 0; i < l.count; i++)
        describe_member(state, l.members[i].name, l.members[i].bytes, text);
    return l.count;
}

static void resolve(struct mergeable *state, uint64_t now_ms)
{
    struct mergeable_resolver resolver = {.state = state, .now_ms = now_ms};

    for (int rc = mergeable_is_resolved(state); rc != 1; rc = mergeable_resolve_step(&resolver))
        ASSERT(rc == 0);
    mergeable_resolve_free(&resolver);
}

void wire_describe(struct sim *s, unsigned key, struct slice object, uint64_t now_ms,
                   char text[MODEL_TEXT])
{
    static struct object o;
    struct mergeable state;
    struct mergeable_member member;
    struct sibling winner;
    struct page_store store = pages_of_all_nodes(s, key);
    uint32_t size = 0;

    object_empty(&o, s->key[key].slice);
    ASSERT(object.len == 0 || object_open(&o, object) == 0);
    int rc = object_mergeable_load(&o, now_ms, &state);

    if (rc != 0)
        sim_fail(s, "%s: a state cannot be loaded: %s", s->key[key].name, err_name(rc));
    /* TYPE, EXISTS and TTL go by the winner. */
    if (object_winner(&o, now_ms, &winner, NULL)
            ? winner.type != state.type || winner.expiry_ms != state.expiry_ms
            : state.type != MERGEABLE_NONE)
        sim_fail(s, "%s: the winner has another type or expiry than the state", s->key[key].name);
    state.store = &store;
    resolve(&state, now_ms);
    text[0] = 0;
    model_print(text, "type %d", state.type);
    if (state.type != MERGEABLE_NONE)
        model_print(text, " expiry %llu", (unsigned long long)state.expiry_ms);
    if (state.type == MERGEABLE_STRING) {
        size = mergeable_get(&state, slice_str(""), &member.bytes);
        describe_member(&state, slice_str(""), size > 0 ? member.bytes : slice_str(""), text);
    } else if (state.paged != NULL) {
        size = describe_trees(s, key, &state, text);
    } else {
        for (uint32_t cursor = 0; mergeable_next(&state, &cursor, &member); size++)
            describe_member(&state, member.name, member.bytes, text);
    }
    if (size != state.size)
        sim_fail(s, "%s has %u members, and counts %u", s->key[key].name, size, state.size);
    mergeable_free(&state);
}

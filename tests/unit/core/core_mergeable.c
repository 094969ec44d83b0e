/* core/available/object/mergeable: the join, and values compared with an explicit causal history. SEED chooses other
 * histories. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/err.h"
#include "base/number.h"
#include "base/rand.h"
#include "core/available/object/horizon.h"
#include "core/available/object/object_mergeable.h"
#include "core/available/update/update.h"
#include "core/linearizable/data/data_request.h"
#include "tests/unit/kit/object_kit.h"

#include <stdio.h>
#include <stdlib.h>

enum { REPLICAS = 4, OPS = 64, NAMES = 3, HISTORIES = 300, WORDS = 8 };

static struct replica replicas[REPLICAS];
static struct replica *const a = &replicas[0], *const b = &replicas[1], *const c = &replicas[2];
static uint64_t now_ms, horizon_ms, dots;
static bool upgraded; /* otherwise a write keeps its reset runs, as stored states may */
static char answer[4096];

static int setup(void **state)
{
    (void)state;
    now_ms = 1000;
    horizon_ms = 0;
    upgraded = true;
    for (uint64_t i = 0; i < REPLICAS; i++)
        replica_init(&replicas[i], 10 + i, "k");
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    for (size_t i = 0; i < REPLICAS; i++)
        replica_free(&replicas[i]);
    return 0;
}

static void put(struct replica *r, const struct object_write *w)
{
    struct buf out = {0};

    assert_int_equal(object_put(&r->o, w, &out, NULL), 0);
    replica_adopt(r, &out);
}

/* Run a command line as a coordinator does. The reply has '|' for each line end. */
static const char *run(struct replica *r, const char *line)
{
    struct object_write w = {
        .dot = {r->vnode, ++dots}, .time = ++now_ms << 16, .sibling_limit = 64};
    struct update_key key = {.name = slice_str("k")};
    struct buf request = {0}, value = {0};
    struct slice argv[WORDS];
    struct resp_out reply;
    uint32_t argc = 0;
    size_t len = 0;

    for (; *line != 0; line += argv[argc].len + (line[argv[argc].len] == ' '), argc++)
        argv[argc] = slice_of(line, strcspn(line, " "));
    assert_int_equal(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0), 0);
    assert_int_equal(data_request_add_command(&request, argc, argv), 0);
    assert_int_equal(object_mergeable_load(&r->o, now_ms, &key.state), 0);
    key.state.write = (struct mergeable_write){w.dot, w.time, now_ms};
    resp_init(&reply);
    int rc = update_execute(&key, 1, slice_of(buf_head(&request), buf_len(&request)), true, now_ms,
                            1, &reply);

    if (rc == 0 && key.state.changed && upgraded)
        mergeable_drop_own_runs(&key.state);
    if (rc == 0 && key.state.changed)
        rc = object_mergeable_store(&key.state, horizon_ms, &value, &w);
    if (rc == -ERR_LIMIT || rc == -ERR_AGAIN)
        update_reply_too_large(&key.state, &reply, rc);
    for (size_t i = 0; i < buf_len(&reply.buf) && len + 1 < sizeof answer; i++)
        if (buf_head(&reply.buf)[i] != '\r')
            answer[len++] = (char)(buf_head(&reply.buf)[i] == '\n' ? '|' : buf_head(&reply.buf)[i]);
    answer[len] = 0;
    if (rc == 0 && key.state.changed)
        put(r, &w);
    mergeable_free(&key.state);
    resp_free(&reply);
    buf_free(&request);
    buf_free(&value);
    return answer;
}

#define EXPECT(r, line, reply) assert_string_equal(run(r, line), reply)

static void meet(struct replica *x, struct replica *y)
{
    assert_int_equal(replica_merge(x, &y->o), 0);
    assert_int_equal(replica_merge(y, &x->o), 0);
    assert_true(slice_equal(x->o.encoded, y->o.encoded));
}

/* The explicit history. An operation removes some of the operations that its replica had seen. */

enum verb { ASSIGN, ADD, REMOVE, DELETE };

static struct op {
    enum verb verb;
    enum mergeable_type type;
    int name;
    int64_t number;
    uint64_t seen; /* bits of operations */
} ops[OPS];
static int op_count;

static bool removes(const struct op *x, const struct op *y)
{
    return x->verb == DELETE || x->type != y->type || (x->verb != ADD && x->name == y->name);
}

/* Later operations have later times. A SET hides all older ones, even after it has been removed. */
static uint64_t live_in(uint64_t known)
{
    uint64_t live = 0;

    for (int i = 0; i < op_count; i++) {
        if (!(known >> i & 1))
            continue;
        bool is_set = ops[i].verb == ASSIGN && ops[i].type == MERGEABLE_STRING;

        for (int j = 0; j < i; j++)
            if ((ops[i].seen >> j & 1 && removes(&ops[i], &ops[j])) ||
                (is_set && ops[j].verb == ASSIGN && ops[j].type == MERGEABLE_STRING))
                live &= ~(1ull << j);
        live |= (uint64_t)(ops[i].verb == ASSIGN || ops[i].verb == ADD) << i;
    }
    return live;
}

static enum mergeable_type type_in(uint64_t live)
{
    return live == 0 ? MERGEABLE_NONE : ops[63 - __builtin_clzll(live)].type;
}

static bool value_in(uint64_t live, int name, int64_t *value)
{
    int64_t assigned = 0, added = 0;
    bool found = false;

    for (int i = 0; i < op_count; i++) {
        if (!(live >> i & 1) || ops[i].type != type_in(live) || ops[i].name != name)
            continue;
        found = true;
        assigned = ops[i].verb == ASSIGN ? ops[i].number : assigned;
        added += ops[i].verb == ADD ? ops[i].number : 0;
    }
    *value = assigned + added;
    return found;
}

static void check_against_history(const struct replica *r, uint64_t known)
{
    uint64_t live = live_in(known);
    struct sibling winner;
    struct mergeable s;
    uint32_t size = 0;

    assert_int_equal(object_mergeable_load(&r->o, now_ms, &s), 0);
    assert_int_equal(s.type, type_in(live));
    assert_int_equal(object_winner(&r->o, now_ms, &winner, NULL), live != 0);
    for (int name = 0; name < NAMES && live != 0; name++) {
        char letter = (char)('a' + name);
        struct slice bytes;
        int64_t want, got;

        if (s.type == MERGEABLE_STRING && name > 0)
            break;
        bool found = mergeable_get(&s, slice_of(&letter, s.type != MERGEABLE_STRING), &bytes);

        assert_int_equal(found, value_in(live, name, &want));
        size += found;
        if (!found || s.type == MERGEABLE_SET)
            continue;
        if (s.type == MERGEABLE_ZSET)
            got = (int64_t)mergeable_score(bytes);
        else
            assert_true(number_parse_int64(bytes, &got));
        assert_int_equal(got, want);
    }
    assert_int_equal(s.size, size);
    mergeable_free(&s);
}

static void write_line(const struct op *op, bool floats, char line[64])
{
    static const char *const verbs[MERGEABLE_HASH + 1][3] = {
        [MERGEABLE_SET] = {"SADD", NULL, "SREM"},
        [MERGEABLE_ZSET] = {"ZADD", "ZINCRBY", "ZREM"},
        [MERGEABLE_HASH] = {"HSET", "HINCRBY", "HDEL"},
        [MERGEABLE_STRING] = {"SET", "INCRBY", NULL}};
    const char *verb = op->verb == DELETE ? "DEL" : verbs[op->type][op->verb];
    const char *suffix = floats && op->verb == ADD ? "FLOAT" : "";
    char name = (char)('a' + op->name);
    int number = (int)op->number;

    if (op->verb == DELETE)
        snprintf(line, 64, "DEL k");
    else if (op->type == MERGEABLE_STRING)
        snprintf(line, 64, "%s%s k %d", verb, suffix, number);
    else if (op->verb == REMOVE || op->type == MERGEABLE_SET)
        snprintf(line, 64, "%s k %c", verb, name);
    else if (op->type == MERGEABLE_ZSET)
        snprintf(line, 64, "%s k %d %c", verb, number, name);
    else
        snprintf(line, 64, "%s%s k %c %d", verb, suffix, name, number);
}

static void random_op(struct rand *rand, struct replica *r, uint64_t *known, uint32_t types)
{
    static const enum mergeable_type all[] = {MERGEABLE_STRING, MERGEABLE_HASH, MERGEABLE_ZSET,
                                              MERGEABLE_SET};
    static const enum verb verbs[] = {ASSIGN, ASSIGN, ASSIGN, ADD,   ADD,
                                      ADD,    REMOVE, REMOVE, DELETE};
    uint64_t live = live_in(*known);
    struct op op = {.verb = verbs[rand_next(rand) % 9],
                    .type =
                        live != 0 ? type_in(live) : all[(types > 3 ? rand_next(rand) : types) % 4],
                    .name = (int)(rand_next(rand) % NAMES),
                    .number = (int64_t)(rand_next(rand) % 2000) - 500,
                    .seen = *known};
    char line[64];
    int64_t value;

    if (types > 3 && op.verb == ASSIGN && rand_next(rand) % 8 == 0)
        op.type = MERGEABLE_STRING; /* SET replaces any type */
    op.name = op.type == MERGEABLE_STRING ? 0 : op.name;
    op.verb = op.type == MERGEABLE_STRING && op.verb == REMOVE ? ADD
              : op.type == MERGEABLE_SET && op.verb == ADD     ? ASSIGN
                                                               : op.verb;
    write_line(&op, rand_next(rand) % 4 == 0, line);
    assert_int_not_equal(run(r, line)[0], '-');
    if ((op.verb == DELETE && live == 0) || (op.verb == REMOVE && !value_in(live, op.name, &value)))
        return;
    *known |= 1ull << op_count;
    ops[op_count++] = op;
}

/* The states of all writes of a history are in `states`, which may be NULL. */
static void random_history(uint64_t seed, struct buf *states)
{
    uint64_t known[REPLICAS] = {0};
    struct rand rand;
    struct sibling s;

    rand_seed(&rand, seed);
    teardown(NULL);
    setup(NULL);
    for (op_count = 0; op_count < OPS;) {
        uint64_t i = rand_next(&rand) % REPLICAS, j = rand_next(&rand) % REPLICAS;
        int before = op_count;

        upgraded = (uint64_t)op_count >= seed % 5 * OPS / 4;
        if (rand_next(&rand) % 20 == 0)
            replicas[i].vnode += REPLICAS;
        if (rand_next(&rand) % 3 == 0 && i != j && known[j] != 0) {
            assert_int_equal(replica_merge(&replicas[i], &replicas[j].o), 0);
            known[i] |= known[j];
        } else {
            random_op(&rand, &replicas[i], &known[i], seed % 6);
        }
        check_against_history(&replicas[i], known[i]);
        if (states != NULL && op_count > before && object_next(&replicas[i].o, &(size_t){0}, &s) &&
            s.flags & SIBLING_MERGEABLE)
            assert_int_equal(buf_append(&states[before], s.value.data, s.value.len), 0);
    }
    for (size_t i = 1; i < 2 * (size_t)REPLICAS; i++)
        if (replicas[i % REPLICAS].o.encoded.len > 0 && a->o.encoded.len > 0 && i != REPLICAS)
            meet(a, &replicas[i % REPLICAS]);
    check_against_history(a, a->o.encoded.len > 0 ? UINT64_MAX : 0);
}

static uint64_t first_seed(void)
{
    return getenv("SEED") != NULL ? strtoull(getenv("SEED"), NULL, 10) * HISTORIES : 0;
}

static void values_equal_those_of_the_explicit_history(void **state)
{
    (void)state;
    for (uint64_t i = 0; i < HISTORIES; i++)
        random_history(first_seed() + i, NULL);
}

/* An empty buffer is the empty state. */
static void join(const struct buf *x, const struct buf *y, struct buf *out)
{
    struct mergeable s = {0};

    if (buf_len(x) > 0)
        mergeable_join(&s, slice_of(buf_head(x), buf_len(x)));
    if (buf_len(y) > 0)
        mergeable_join(&s, slice_of(buf_head(y), buf_len(y)));
    buf_clear(out);
    assert_int_equal(mergeable_encode(&s, out), 0);
    mergeable_free(&s);
}

static void assert_same(const struct buf *x, const struct buf *y)
{
    assert_int_equal(buf_len(x), buf_len(y));
    assert_memory_equal(buf_head(x), buf_head(y), buf_len(x));
}

static void the_join_is_commutative_associative_and_idempotent(void **state)
{
    struct buf states[OPS] = {0}, xy = {0}, yz = {0}, left = {0}, right = {0};
    struct rand rand;

    (void)state;
    rand_seed(&rand, first_seed());
    for (uint64_t i = 0; i < HISTORIES / 3; i++) {
        random_history(first_seed() + i, states);
        for (int k = 0; k < 100; k++) {
            const struct buf *x = &states[rand_next(&rand) % OPS],
                             *y = &states[rand_next(&rand) % OPS],
                             *z = &states[rand_next(&rand) % OPS];

            join(x, y, &xy);
            join(y, x, &left);
            assert_same(&xy, &left);
            join(&xy, &xy, &left);
            assert_same(&xy, &left);
            join(&xy, x, &left);
            assert_same(&xy, &left);
            join(y, z, &yz);
            join(&xy, z, &left);
            join(x, &yz, &right);
            assert_same(&left, &right);
        }
        for (size_t k = 0; k < OPS; k++)
            buf_free(&states[k]);
    }
    buf_free(&xy);
    buf_free(&yz);
    buf_free(&left);
    buf_free(&right);
}

/* Examples. */

static void a_delete_takes_only_the_increments_that_it_saw(void **state)
{
    (void)state;
    EXPECT(a, "INCRBY k 10", ":10|");
    assert_int_equal(replica_merge(b, &a->o), 0);
    EXPECT(a, "INCR k", ":11|");
    EXPECT(b, "DEL k", ":1|");
    meet(a, b);
    EXPECT(b, "GET k", "$1|1|");
}

static void a_plain_set_or_delete_joins_a_concurrent_increment(void **state)
{
    (void)state;
    EXPECT(a, "SET k 10", "+OK|");
    assert_false(object_is_mergeable(&a->o));
    assert_int_equal(replica_merge(b, &a->o) | replica_merge(c, &a->o), 0);
    EXPECT(a, "INCR k", ":11|");
    put(b, &(struct object_write){.dot = {b->vnode, ++dots},
                                  .time = ++now_ms << 16,
                                  .tombstone = true,
                                  .plain_delete = true,
                                  .sibling_limit = 64});
    EXPECT(c, "SET k 100", "+OK|");
    meet(a, b);
    EXPECT(a, "GET k", "$1|1|");
    meet(a, c);
    EXPECT(a, "GET k", "$3|101|");
}

static void concurrent_numbers_may_leave_the_range_of_integers(void **state)
{
    (void)state;
    EXPECT(a, "INCRBY k 9223372036854775807", ":9223372036854775807|");
    EXPECT(b, "INCRBY k 1", ":1|");
    EXPECT(c, "DECRBY k 2", ":-2|");
    meet(a, b);
    EXPECT(a, "GET k", "$19|9223372036854775808|");
    EXPECT(a, "INCR k", "-ERR value is not an integer or out of range|");
    meet(a, c);
    EXPECT(a, "INCR k", ":9223372036854775807|");
}

static void concurrent_float_increments_add_up(void **state)
{
    (void)state;
    EXPECT(a, "INCRBYFLOAT k 0.1", "$3|0.1|");
    EXPECT(b, "INCRBYFLOAT k 0.2", "$3|0.2|");
    EXPECT(c, "INCR k", ":1|");
    meet(a, b);
    meet(a, c);
    EXPECT(a, "GET k", "$3|1.3|");
}

static void a_write_after_an_expiry_survives_it(void **state)
{
    (void)state;
    EXPECT(a, "SADD k old", ":1|");
    assert_int_equal(replica_merge(b, &a->o) | replica_merge(c, &a->o), 0);
    EXPECT(a, "PEXPIRE k 100", ":1|");
    EXPECT(c, "SADD k before", ":1|");
    now_ms += 200;
    EXPECT(b, "SADD k after", ":1|");
    meet(a, c);
    EXPECT(c, "EXISTS k", ":0|");
    meet(a, b);
    EXPECT(a, "SMEMBERS k", "*1|$5|after|");
    EXPECT(a, "TTL k", ":-1|");
}

static void an_extended_key_outlives_a_concurrent_write_that_has_expired(void **state)
{
    struct buf dropped = {0};

    (void)state;
    EXPECT(a, "SADD k 1", ":1|");
    EXPECT(a, "PEXPIRE k 100", ":1|");
    assert_int_equal(replica_merge(b, &a->o), 0);
    EXPECT(a, "SADD k 2", ":1|");
    EXPECT(b, "PERSIST k", ":1|");
    now_ms += 200;
    EXPECT(b, "SADD k 3", ":1|");
    assert_int_equal(object_drop_expired(&a->o, now_ms, &dropped), 1);
    replica_adopt(a, &dropped);
    assert_true(horizon_purges(&a->o, 0, now_ms));
    meet(a, b);
    EXPECT(a, "SMEMBERS k", "*3|$1|1|$1|2|$1|3|");
}

static void an_emptied_key_is_a_tombstone_and_becomes_plain_behind_the_horizon(void **state)
{
    (void)state;
    EXPECT(a, "HINCRBY k f 1", ":1|");
    EXPECT(a, "HSET k g 1", ":1|");
    assert_false(horizon_purges(&a->o, now_ms, now_ms));
    EXPECT(a, "HDEL k f g", ":2|");
    assert_true(horizon_purges(&a->o, now_ms, now_ms));
    EXPECT(a, "SET k v", "+OK|");
    assert_true(object_is_mergeable(&a->o));
    horizon_ms = now_ms;
    EXPECT(a, "SET k w", "+OK|");
    assert_false(object_is_mergeable(&a->o));
}

static void an_update_behind_the_horizon_counts_unless_the_key_was_created_after_it(void **state)
{
    struct buf out = {0};

    (void)state;
    horizon_ms = now_ms;
    EXPECT(a, "SET k 10", "+OK|");
    assert_false(object_is_mergeable(&a->o));
    EXPECT(b, "INCR k", ":1|");
    EXPECT(a, "INCR k", ":11|");
    assert_int_equal(horizon_bury(&a->o, &b->o, now_ms, &out), 0);
    EXPECT(c, "INCR k", ":1|"); /* as after a purge */
    assert_int_equal(horizon_bury(&c->o, &b->o, now_ms, &out), 1);
    buf_free(&out);
}

/* Otherwise an old expiry could outrank that of a SET which has replaced it. */
static void the_time_of_an_expiry_is_that_of_its_write(void **state)
{
    struct mergeable s = {.write = {{a->vnode, 1}, 5000, now_ms}};

    (void)state;
    mergeable_assign(&s, MERGEABLE_STRING, slice_str(""), slice_str("1"));
    mergeable_set_expiry(&s, now_ms + 100);
    assert_int_equal(s.expiry_time, s.write.time);
    mergeable_free(&s);
}

static size_t state_bytes(const struct replica *r)
{
    struct sibling s;

    assert_true(object_next(&r->o, &(size_t){0}, &s));
    return s.value.len;
}

static void metadata_stays_bounded_through_a_thousand_vnode_ids(void **state)
{
    size_t early = 0;

    (void)state;
    for (int i = 0; i < 1000; i++) {
        a->vnode += REPLICAS;
        b->vnode += REPLICAS;
        horizon_ms = now_ms - 50;
        run(a, "HSET k f 1");
        run(b, "HINCRBY k n 1");
        meet(a, b);
        EXPECT(a, "HGET k n", "$1|1|");
        run(a, "HDEL k n");
        meet(a, b);
        early = i == 100 ? state_bytes(a) : early;
    }
    EXPECT(b, "HGETALL k", "*2|$1|f|$1|1|");
    assert_in_range(state_bytes(a), 1, early + 50);
}

/* Its runs are never folded. */
static void a_counter_takes_one_run_for_each_vnode_id(void **state)
{
    (void)state;
    for (int i = 0; i < 1000; i++) {
        a->vnode += REPLICAS;
        run(a, "INCR k");
        run(a, "INCR k");
    }
    EXPECT(a, "GET k", "$4|2000|");
    assert_in_range(state_bytes(a), 1, 1000 * 32);
}

static const char *set_large_field(struct replica *r, char name)
{
    size_t len = LIMIT_MERGEABLE / 3;
    char *line = malloc(len + 1);

    memset(line, 'v', len);
    memcpy(line, (char[]){'H', 'S', 'E', 'T', ' ', 'k', ' ', name, ' '}, 9);
    line[len] = 0;
    run(r, line);
    free(line);
    return answer;
}

static void a_full_state_refuses_to_grow_but_merges_and_shrinks(void **state)
{
    (void)state;
    assert_string_equal(set_large_field(a, 'a'), ":1|");
    assert_string_equal(set_large_field(a, 'b'), ":1|");
    assert_non_null(strstr(set_large_field(a, 'c'), "linearizable database"));
    assert_string_equal(set_large_field(b, 'x'), ":1|");
    assert_string_equal(set_large_field(b, 'y'), ":1|");
    meet(a, b);
    EXPECT(a, "HLEN k", ":4|");
    assert_int_equal(run(a, "HSET k z 1")[0], '-');
    EXPECT(a, "EXPIRE k 1000", ":1|");
    EXPECT(a, "HDEL k a", ":1|");
    EXPECT(a, "HDEL k b", ":1|");
    EXPECT(a, "HSET k z 1", ":1|");
}

static void a_key_that_is_reset_in_rounds_keeps_its_size(void **state)
{
    static const char *const resets[] = {"DEL k", "PEXPIRE k 1", "ZREMRANGEBYRANK k 0 -1",
                                         "ZPOPMIN k 3"};
    char line[64];

    (void)state;
    for (int round = 0; round < 400; round++) {
        for (int i = 0; i < 3; i++) {
            snprintf(line, sizeof line, "ZINCRBY k 1 %d-%d", round % 8 < 4 ? round : 0, i);
            EXPECT(a, line, "$1|1|");
        }
        assert_in_range(state_bytes(a), 1, 300);
        run(a, resets[round % 4]);
    }
}

static void a_dropped_run_does_not_return_from_a_concurrent_sibling(void **state)
{
    (void)state;
    EXPECT(a, "HINCRBY k f 10", ":10|");
    assert_int_equal(replica_merge(b, &a->o), 0);
    EXPECT(b, "HINCRBY k f 1", ":11|");
    EXPECT(a, "DEL k", ":1|");
    EXPECT(a, "HINCRBY k f 100", ":100|");
    meet(a, b);
    EXPECT(b, "HGET k f", "$3|101|");
}

static const char *increment_long_field(struct replica *r)
{
    size_t len = LIMIT_MERGEABLE * 9 / 10;
    char *line = malloc(len + 1);

    memset(line, 'f', len);
    memcpy(line, (char[]){'H', 'I', 'N', 'C', 'R', 'B', 'Y', ' ', 'k', ' '}, 10);
    memcpy(line + len - 2, " 1", 3);
    run(r, line);
    free(line);
    return answer;
}

static void reset_runs_of_other_vnodes_have_a_limit_of_their_own(void **state)
{
    uint64_t first = a->vnode;

    (void)state;
    for (int i = 0; i < 6; i++) {
        assert_string_equal(increment_long_field(a), ":1|");
        a->vnode += REPLICAS;
        EXPECT(a, "DEL k", ":1|");
    }
    assert_non_null(strstr(run(a, "HSET k f 1"), "removed members"));
    a->vnode = first;
    EXPECT(a, "HSET k f 1", ":1|");
    horizon_ms = now_ms;
    EXPECT(a, "HSET k g 1", ":1|");
    assert_in_range(state_bytes(a), 1, 100);
}

static void reset_runs_do_not_count_as_members(void **state)
{
    struct mergeable s = {.write = {{a->vnode, 1}, 5000, now_ms}};
    struct buf with = {0}, without = {0};
    char name[16];

    (void)state;
    for (uint32_t i = 0; i < 2 * LIMIT_MERGEABLE_CELLS; i++) {
        if (i == LIMIT_MERGEABLE_CELLS) {
            s.write.dot.n++;
            mergeable_clear(&s);
        }
        snprintf(name, sizeof name, "%06u", i);
        mergeable_increment(&s, MERGEABLE_HASH, slice_str(name), slice_str(i % 2 ? "1" : "0.5"));
    }
    size_t reset_bytes = mergeable_reset_bytes(&s);

    assert_int_equal(mergeable_encode(&s, &with), 0);
    mergeable_prune(&s, now_ms);
    assert_int_equal(mergeable_encode(&s, &without), 0);
    assert_int_equal(buf_len(&with) - buf_len(&without), reset_bytes);
    mergeable_increment(&s, MERGEABLE_HASH, slice_str("more"), slice_str("1"));
    assert_int_equal(s.error, -ERR_LIMIT);
    mergeable_free(&s);
    buf_free(&with);
    buf_free(&without);
}

static void commands_that_need_rows_fail_without_a_change(void **state)
{
    static const char *const lines[] = {"LPUSH k a",    "APPEND k a",  "SETBIT k 1 1",
                                        "XADD k * f v", "SET other 1", "SUNIONSTORE k other"};

    (void)state;
    for (size_t i = 0; i < sizeof lines / sizeof *lines; i++)
        assert_int_equal(run(a, lines[i])[0], '-');
    assert_int_equal(a->o.encoded.len, 0);
}

static void a_damaged_state_is_refused_or_stays_usable(void **state)
{
    struct buf states[OPS] = {0}, out = {0};
    struct mergeable_member member;

    (void)state;
    for (uint64_t seed = 0; seed < 6; seed++) {
        random_history(seed, states);
        struct buf *last = &states[OPS - 1];

        for (size_t bit = 0; bit < 8 * buf_len(last); bit++) {
            struct mergeable s = {0};

            buf_head(last)[bit / 8] ^= (uint8_t)(1 << bit % 8);
            mergeable_join(&s, slice_of(buf_head(last), buf_len(last)));
            for (uint32_t at = 0; s.type > MERGEABLE_STRING && mergeable_next(&s, &at, &member);)
                continue;
            buf_clear(&out);
            assert_int_equal(mergeable_encode(&s, &out), s.error);
            assert_true(s.error == 0 || s.error == -ERR_CORRUPT || s.error == -ERR_VERSION);
            mergeable_free(&s);
            buf_head(last)[bit / 8] ^= (uint8_t)(1 << bit % 8);
        }
        for (size_t k = 0; k < OPS; k++)
            buf_free(&states[k]);
    }
    buf_free(&out);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(values_equal_those_of_the_explicit_history),
        TEST(the_join_is_commutative_associative_and_idempotent),
        TEST(a_delete_takes_only_the_increments_that_it_saw),
        TEST(a_plain_set_or_delete_joins_a_concurrent_increment),
        TEST(concurrent_numbers_may_leave_the_range_of_integers),
        TEST(concurrent_float_increments_add_up),
        TEST(a_write_after_an_expiry_survives_it),
        TEST(an_extended_key_outlives_a_concurrent_write_that_has_expired),
        TEST(an_emptied_key_is_a_tombstone_and_becomes_plain_behind_the_horizon),
        TEST(an_update_behind_the_horizon_counts_unless_the_key_was_created_after_it),
        TEST(the_time_of_an_expiry_is_that_of_its_write),
        TEST(metadata_stays_bounded_through_a_thousand_vnode_ids),
        TEST(a_counter_takes_one_run_for_each_vnode_id),
        TEST(a_full_state_refuses_to_grow_but_merges_and_shrinks),
        TEST(a_key_that_is_reset_in_rounds_keeps_its_size),
        TEST(a_dropped_run_does_not_return_from_a_concurrent_sibling),
        TEST(reset_runs_of_other_vnodes_have_a_limit_of_their_own),
        TEST(reset_runs_do_not_count_as_members),
        TEST(commands_that_need_rows_fail_without_a_change),
        TEST(a_damaged_state_is_refused_or_stays_usable),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

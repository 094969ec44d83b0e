/* The simulator's checker of strict serializability, on histories that are right and on some that are not. */
#include "tests/group/txn.h"

/* NOLINTBEGIN(bugprone-suspicious-include) */
#include "tests/group/txn_check.c"
#include "tests/group/txn_model.c"
/* NOLINTEND(bugprone-suspicious-include) */

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { X = TXN_STRINGS, Y, LIST = TXN_LISTS, OTHER_LIST };

#define OK       "+OK\r\n"
#define NIL      "$-1\r\n"
#define FOUR     "$1\r\n4\r\n"
#define PAIR     "*2\r\n"
#define UNSERIAL "strict serializability"

static struct {
    struct txn txns[16];
    struct txn_point points[16];
    uint32_t txn_count, point_count, ticks;
} h;

bool model_names_deletions(void)
{
    return true;
}

static int begin(void **state)
{
    (void)state;
    memset(&h, 0, sizeof h);
    return 0;
}

static struct txn *submit(enum txn_command_kind kind, uint8_t key, uint8_t other, uint16_t value)
{
    h.txns[h.txn_count] = (struct txn){.count = 1,
                                       .commands = {{kind, key, other, value, 100}},
                                       .writes = txn_command_writes(kind),
                                       .submitted = ++h.ticks};
    return &h.txns[h.txn_count++];
}

static struct txn_point *execute(struct txn *t, const char *reply)
{
    h.points[h.point_count] =
        (struct txn_point){.txn = t, .tick = ++h.ticks, .reply = slice_str(reply)};
    return &h.points[h.point_count++];
}

static struct txn *end(struct txn *t, enum txn_outcome outcome, const char *reply)
{
    t->outcome = outcome;
    t->reply = slice_str(reply);
    t->replied = ++h.ticks;
    return t;
}

static struct txn *answer(struct txn *t, const char *reply)
{
    execute(t, reply);
    return end(t, TXN_ANSWERED, reply);
}

static void read_both(const char *reply)
{
    answer(submit(TXN_DO_MGET, X, Y, 0), reply);
}

/* Check the history, and begin another. */
static void assert_verdict(const char *property)
{
    const struct txn *culprit;
    const char *failure = txn_check(h.txns, h.txn_count, h.points, h.point_count, &culprit);

    if (property == NULL ? failure != NULL
                         : failure == NULL || strstr(failure, property) != failure)
        fail_msg("the verdict is '%s'", failure != NULL ? failure : "right");
    begin(NULL);
}

static void a_read_sees_all_of_an_acknowledged_transaction(void **state)
{
    static const char *const replies[] = {PAIR FOUR FOUR, PAIR FOUR NIL, PAIR NIL NIL};

    (void)state;
    for (int i = 0; i < 3; i++) {
        answer(submit(TXN_DO_MSET, X, Y, 4), OK);
        read_both(replies[i]);
        assert_verdict(i == 0 ? NULL : UNSERIAL);
    }
}

static void an_unknown_transaction_is_whole_or_absent_for_good(void **state)
{
    static const char *const replies[][2] = {{PAIR FOUR FOUR, PAIR FOUR FOUR},
                                             {PAIR NIL NIL, PAIR NIL NIL},
                                             {PAIR NIL FOUR, PAIR NIL FOUR},
                                             {PAIR FOUR FOUR, PAIR NIL NIL}};

    (void)state;
    for (int i = 0; i < 4; i++) {
        struct txn *write = submit(TXN_DO_MSET, X, Y, 4);

        execute(write, OK);
        end(write, TXN_UNKNOWN, "");
        read_both(replies[i][0]);
        read_both(replies[i][1]);
        assert_verdict(i < 2 ? NULL : UNSERIAL);
    }
}

static void a_refused_transaction_has_no_effect(void **state)
{
    (void)state;
    for (int i = 0; i < 3; i++) {
        struct txn *write = submit(TXN_DO_MSET, X, Y, 4);

        execute(write, OK)->effect = i == 2 ? TXN_CERTAINLY : TXN_MAYBE;
        end(write, TXN_REFUSED, "");
        read_both(i == 1 ? PAIR FOUR FOUR : PAIR NIL NIL);
        assert_verdict((const char *[]){NULL, UNSERIAL, "refusal"}[i]);
    }
}

static void a_transaction_takes_effect_once(void **state)
{
    (void)state;
    for (int i = 0; i < 4; i++) {
        struct txn *push = submit(TXN_DO_RPUSH, LIST, 0, 4);
        enum txn_effect effect =
            (enum txn_effect[]){TXN_MAYBE, TXN_MAYBE, TXN_CERTAINLY, TXN_NEVER}[i];

        execute(push, ":1\r\n")->effect = effect;
        execute(push, ":1\r\n")->effect = effect;
        end(push, TXN_ANSWERED, ":1\r\n");
        answer(submit(TXN_DO_LRANGE, LIST, 0, 0), i == 1 ? PAIR FOUR FOUR : "*1\r\n" FOUR);
        assert_verdict((const char *[]){NULL, UNSERIAL, "exactly once", "nothing acknowledged"}[i]);
    }
}

static void write_skew_is_found(void **state)
{
    (void)state;
    for (int i = 0; i < 2; i++) {
        struct txn *first = submit(TXN_DO_GET, X, 0, 0), *second = submit(TXN_DO_GET, Y, 0, 0);

        first->kind = second->kind = TXN_EXEC;
        first->commands[first->count++] = (struct txn_command){TXN_DO_SET, Y, .value = 4};
        second->commands[second->count++] = (struct txn_command)
        {
            TXN_DO_SET, X
            , .value = 8
        };
        answer(first, PAIR NIL OK);
        answer(second, i == 0 ? PAIR FOUR OK : PAIR NIL OK);
        assert_verdict(i == 0 ? NULL : UNSERIAL);
    }
}

static void an_error_reply_is_a_read(void **state)
{
    (void)state;
    for (int i = 0; i < 2; i++) {
        answer(submit(TXN_DO_RPUSH, LIST, 0, 4), ":1\r\n");
        struct txn *script = submit(TXN_DO_SET, X, 0, 8);

        script->kind = TXN_EVAL;
        script->commands[script->count++] =
            (struct txn_command){TXN_DO_ABORT, LIST, .other = OTHER_LIST};
        answer(script, i == 0 ? "-" TXN_ABORTED_ODD "\r\n" : "-" TXN_ABORTED_EVEN "\r\n");
        read_both(PAIR NIL NIL);
        assert_verdict(i == 0 ? NULL : UNSERIAL);
    }
}

static void a_pipeline_keeps_its_order_within_a_shard_and_at_a_barrier(void **state)
{
    (void)state;
    for (int i = 0; i < 3; i++) {
        struct txn *first = submit(TXN_DO_SET, X, 0, 4), *second = submit(TXN_DO_SET, Y, 0, 8);

        second->previous = first;
        first->shards = 1;
        second->shards = i == 1 ? 1 : 2;
        second->barrier = i == 2;
        answer(second, OK);
        answer(first, OK);
        assert_verdict(i == 0 ? NULL : "order within a connection");
    }
}

static void a_change_after_watch_aborts_and_nothing_else_does(void **state)
{
    (void)state;
    for (int i = 0; i < 4; i++) {
        bool changes = i & 1, aborts = i & 2;

        answer(submit(TXN_DO_SET, X, 0, 4), OK);
        struct txn *watch = submit(TXN_DO_GET, X, 0, 0);

        watch->kind = TXN_WATCH;
        watch->keys = 1u << X;
        end(watch, TXN_ANSWERED, "+");
        answer(submit(TXN_DO_SET, changes ? X : Y, 0, 8), OK);
        struct txn *exec = submit(TXN_DO_SET, Y, 0, 4);

        exec->kind = TXN_EXEC;
        exec->watch = watch;
        answer(exec, aborts ? "*-1\r\n" : "*1\r\n" OK);
        assert_verdict(changes == aborts ? NULL : UNSERIAL);
    }
}

static void a_key_expires_only_after_its_deadline_and_for_good(void **state)
{
    (void)state;
    for (int i = 0; i < 3; i++) {
        answer(submit(TXN_DO_SET_PX, X, 0, 4), OK);
        read_both(PAIR NIL NIL);
        read_both(i == 2 ? PAIR FOUR NIL : PAIR NIL NIL);
        h.points[1].latest_ms = h.points[2].latest_ms = i == 1 ? 100 : 101;
        assert_verdict(i == 0 ? NULL : UNSERIAL);
    }
}

static void a_scan_may_miss_only_a_key_that_changes_meanwhile(void **state)
{
    (void)state;
    for (int i = 0; i < 2; i++) {
        answer(submit(TXN_DO_SET, X, 0, 4), OK);
        struct txn *scan = submit(TXN_DO_KEYS, 0, 0, 0);

        answer(submit(TXN_DO_SET, Y, 0, 8), OK);
        scan->kind = TXN_SCAN;
        scan->keys = 1u << (i == 0 ? X : Y);
        answer(scan, "");
        assert_verdict(i == 0 ? NULL : UNSERIAL);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(a_read_sees_all_of_an_acknowledged_transaction, begin),
        cmocka_unit_test_setup(an_unknown_transaction_is_whole_or_absent_for_good, begin),
        cmocka_unit_test_setup(a_refused_transaction_has_no_effect, begin),
        cmocka_unit_test_setup(a_transaction_takes_effect_once, begin),
        cmocka_unit_test_setup(write_skew_is_found, begin),
        cmocka_unit_test_setup(an_error_reply_is_a_read, begin),
        cmocka_unit_test_setup(a_pipeline_keeps_its_order_within_a_shard_and_at_a_barrier, begin),
        cmocka_unit_test_setup(a_change_after_watch_aborts_and_nothing_else_does, begin),
        cmocka_unit_test_setup(a_key_expires_only_after_its_deadline_and_for_good, begin),
        cmocka_unit_test_setup(a_scan_may_miss_only_a_key_that_changes_meanwhile, begin),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* Objects of database 0 through a backup and back (core/available/object/object_backup.h). */
#include "core/available/object/object_backup.h"

#include "base/err.h"
#include "tests/unit/kit/object_kit.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define NOW_MS 5000

static struct replica source, a, b;
static struct buf siblings;
static const struct causal nothing;

static int set_up(void **state)
{
    (void)state;
    replica_init(&source, 1, "key");
    replica_init(&a, 2, "key");
    replica_init(&b, UINT64_MAX, "key");
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    replica_free(&source);
    replica_free(&a);
    replica_free(&b);
    buf_free(&siblings);
    return 0;
}

static void add_sibling(struct replica *r, const char *value, uint64_t time, uint64_t expiry_ms)
{
    struct object_write write = {
        .seen = &nothing, .value = slice_str(value), .time = time, .expiry_ms = expiry_ms};

    assert_int_equal(replica_write(r, write, NULL), 0);
}

static void back_up(const struct replica *r)
{
    buf_clear(&siblings);
    assert_int_equal(object_backup_encode(&r->o, NOW_MS, &siblings), 0);
}

static int restore(struct replica *r, uint32_t part, uint64_t time)
{
    struct buf fresh = {0};
    struct dot last;
    int rc = object_backup_restore(&r->o, part, slice_of(buf_head(&siblings), buf_len(&siblings)),
                                   time, &fresh, &last);

    if (rc == 0) {
        replica_adopt(r, &fresh);
        assert_true(object_has_sibling(&r->o, last) && causal_covers(&r->o.causal, last));
    }
    return rc;
}

static void assert_winner(const struct replica *r, const char *value, uint32_t siblings_alive)
{
    struct sibling winner;
    uint32_t live;

    assert_int_equal(object_winner(&r->o, NOW_MS, &winner, &live), value != NULL);
    assert_int_equal(live, siblings_alive);
    assert_true(value == NULL || slice_equal(winner.value, slice_str(value)));
}

static void the_winner_and_the_expiries_survive_under_new_timestamps(void **state)
{
    struct sibling s;

    (void)state;
    add_sibling(&source, "newest", 30, NOW_MS + 1);
    add_sibling(&b, "oldest", 10, 0);
    add_sibling(&a, "expired", 20, NOW_MS);
    assert_int_equal(replica_merge(&source, &a.o) | replica_merge(&source, &b.o), 0);
    back_up(&source);
    assert_int_equal(restore(&a, 0, 1000), 0);
    assert_winner(&a, "newest", 2);
    for (size_t cursor = 0; object_next(&a.o, &cursor, &s);) {
        assert_true(s.time >= 1000);
        assert_int_equal(s.expiry_ms, slice_equal(s.value, slice_str("newest")) ? NOW_MS + 1 : 0);
    }
}

static void a_sibling_that_an_expired_one_hides_stays_hidden(void **state)
{
    (void)state;
    add_sibling(&source, "hidden", 10, 0);
    add_sibling(&source, "expired", 20, NOW_MS);
    back_up(&source);
    assert_int_equal(restore(&a, 0, 1000), 0);
    assert_winner(&a, NULL, 1);
}

static void two_attempts_that_never_saw_each_other_leave_one_copy(void **state)
{
    (void)state;
    add_sibling(&source, "x", 10, 0);
    add_sibling(&source, "y", 20, 0);
    back_up(&source);
    assert_int_equal(restore(&a, 0, 2000) | restore(&b, 0, 1000), 0);
    assert_int_equal(replica_merge(&b, &a.o), 0);
    assert_winner(&b, "y", 2);
    assert_true(replica_equal(&a, &b));
}

static void a_restore_supersedes_a_delete_of_an_earlier_one_despite_a_slow_clock(void **state)
{
    (void)state;
    add_sibling(&source, "x", 10, 0);
    back_up(&source);
    assert_int_equal(restore(&a, 0, 2000), 0);
    assert_int_equal(replica_write(&a, (struct object_write){.tombstone = true}, NULL), 0);
    assert_int_equal(replica_merge(&b, &a.o) | restore(&a, 0, 1000), 0);
    assert_int_equal(replica_merge(&b, &a.o), 0);
    assert_winner(&b, "x", 1);
    assert_int_equal(b.o.sibling_count, 1);
}

static void later_parts_add_siblings_once(void **state)
{
    (void)state;
    add_sibling(&source, "first", 10, 0);
    back_up(&source);
    assert_int_equal(restore(&b, 0, 1000), 0);
    add_sibling(&b, "client", 10, 0);
    assert_int_equal(replica_put(&source, NULL, "second", NULL), 0);
    back_up(&source);
    assert_int_equal(restore(&b, 1, 1000) | restore(&b, 1, 1000), 0);
    assert_winner(&b, "second", 3);
    assert_true(replica_has(&b, "first") && replica_has(&b, "client"));
}

static void malformed_siblings_are_refused(void **state)
{
    (void)state;
    add_sibling(&source, "value", 10, NOW_MS + 1000);
    back_up(&source);
    assert_int_equal(restore(&a, OBJECT_BACKUP_PARTS, 1000), -ERR_INVAL);
    while (buf_len(&siblings) > 0) {
        buf_truncate(&siblings, buf_len(&siblings) - 1);
        assert_int_equal(restore(&a, 0, 1000), -ERR_INVAL);
    }
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(the_winner_and_the_expiries_survive_under_new_timestamps),
        TEST(a_sibling_that_an_expired_one_hides_stays_hidden),
        TEST(two_attempts_that_never_saw_each_other_leave_one_copy),
        TEST(a_restore_supersedes_a_delete_of_an_earlier_one_despite_a_slow_clock),
        TEST(later_parts_add_siblings_once),
        TEST(malformed_siblings_are_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

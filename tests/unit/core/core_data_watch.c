/* A WATCH of an absent key: at the leader that has seen it, and at one that has only the rows. */
#include "core/linearizable/data/data_watch.h"
#include "tests/unit/kit/data_test_kit.h"

#include <stdlib.h>

static struct data_watched *watched;

static void change_leader(void)
{
    free(watched);
    watched = nullptr;
}

static int set_up_watches(void **state)
{
    set_up(state);
    db.leader.keyspace.names_deletions = true;
    db.leader.keyspace.watched = &watched;
    return 0;
}

static int tear_down_watches(void **state)
{
    change_leader();
    return tear_down(state);
}

#define WATCH_TEST(name) cmocka_unit_test_setup_teardown(name, set_up_watches, tear_down_watches)

static struct data_watch watch(const char *name)
{
    struct data_watch result = data_watch_start(database_begin(&db), slice_str(name));

    assert_int_equal(database_end(&db), 0);
    return result;
}

static bool holds(const char *name, struct data_watch started)
{
    bool result = data_watch_holds(database_begin(&db), slice_str(name), started);

    assert_int_equal(database_end(&db), 0);
    return result;
}

static void come_and_go(const char *name)
{
    assert_string_equal(run("SET %s v", name), "+OK\r\n");
    assert_string_equal(run("DEL %s", name), ":1\r\n");
}

static uint64_t slot_of(const char *name)
{
    return data_row_id(&db.txn.state, slice_str(name)).low % DATA_SLOTS;
}

/* Delete so many different keys of the deletion row of "k". Each call uses the same ones. */
static void delete_neighbours(size_t count)
{
    char name[32];

    expect("SET fixes-the-seed v", "+OK");
    for (unsigned i = 0; count > 0; i++) {
        snprintf(name, sizeof name, "n%u", i);
        if (slot_of(name) != slot_of("k"))
            continue;
        come_and_go(name);
        count--;
    }
}

static void no_delete_or_flush_of_other_keys_breaks_a_watch(void **)
{
    struct data_watch started = watch("k");

    delete_neighbours(3 * DATA_WATCH_NAMED);
    assert_true(holds("k", started));
    expect("FLUSHDB", "+OK");
    assert_true(holds("k", started));
}

static void a_watch_holds_at_the_next_leader(void **)
{
    come_and_go("k");
    struct data_watch started = watch("k");

    delete_neighbours(DATA_WATCH_NAMED);
    change_leader();
    delete_neighbours(DATA_WATCH_NAMED);
    assert_true(holds("k", started));
}

static void no_leader_misses_a_key_that_came_and_went(void **)
{
    for (size_t later = 0; later <= DATA_WATCH_NAMED + 1; later++) {
        struct data_watch started = watch("k");

        come_and_go("k");
        struct data_watch second = watch("k");

        delete_neighbours(later);
        assert_false(holds("k", started));
        assert_true(holds("k", second));
        change_leader();
        assert_false(holds("k", started));
    }
}

static void a_second_watch_hides_no_flushed_key_from_the_first(void **)
{
    struct data_watch first = watch("k");

    expect("SET k v", "+OK");
    expect("FLUSHDB", "+OK");
    struct data_watch second = watch("k");

    assert_false(holds("k", first));
    assert_true(holds("k", second));
}

static void a_row_without_names_stands_for_all_keys_of_its_slot(void **)
{
    struct data_watch started = watch("k");

    db.leader.keyspace.names_deletions = false;
    come_and_go("k");
    db.leader.keyspace.names_deletions = true;
    struct data_watch second = watch("k");

    delete_neighbours(1);
    change_leader();
    assert_false(holds("k", started));
    assert_true(holds("k", second));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        WATCH_TEST(no_delete_or_flush_of_other_keys_breaks_a_watch),
        WATCH_TEST(a_watch_holds_at_the_next_leader),
        WATCH_TEST(no_leader_misses_a_key_that_came_and_went),
        WATCH_TEST(a_second_watch_hides_no_flushed_key_from_the_first),
        WATCH_TEST(a_row_without_names_stands_for_all_keys_of_its_slot),
    };

    return cmocka_run_group_tests(tests, nullptr, nullptr);
}

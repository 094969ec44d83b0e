/* A single-shard request needs several locks, and holds none while it waits. */
#include "core/linearizable/shard/shard_locks.h"

#include "core/linearizable/group/set/group_set_impl.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { FIRST = 1, SECOND, THIRD }; /* keys */
enum {
    OLDEST = 1,
    OLDER,
    REQUEST,
    YOUNGER = REQUEST + 2
}; /* ages; a transaction's age is also its serial */

static uint64_t due[2], steps;
static struct group_set set;
static struct group_lead lead;
static struct group_replica replica;
static struct group_session session;
static struct shard_lead shard_lead;
static struct shard_session shard_session;

static void ignore_event(void *context, struct group_id group, enum group_event event)
{
    (void)context;
    (void)group;
    (void)event;
}

static struct shard_owner *find(uint64_t age)
{
    return shard_locks_find(&lead, (struct shard_id){1, age});
}

static int request_lock(uint64_t age, enum data_lock_request what, uint64_t key)
{
    struct group_held answers = {.session = &session};
    struct group_batch batch = {.set = &set,
                                .replica = &replica,
                                .lead = &lead,
                                .answers = &answers,
                                .time_ms = age,
                                .step = age != REQUEST ? SHARD_LOCK : SHARD_NONE,
                                .number = steps++,
                                .in_request = true};

    if (age != REQUEST && (batch.owner = find(age)) == NULL)
        batch.owner = shard_locks_add(&replica, (struct shard_id){1, age}, OWNER_ACTIVE, age);
    return shard_locks_request(&batch, what, (struct hash128){.low = key});
}

static void finish(uint64_t age)
{
    shard_locks_enter(shard_lead.locks, find(age), OWNER_ENDED);
}

/* The request has waited for the first key, so it has an age. An older transaction still reads the third. */
static int begin(void **state)
{
    (void)state;
    set = (struct group_set){.host.event = ignore_event, .turns = {1, due}};
    shard_lead = (struct shard_lead){0};
    shard_session = (struct shard_session){0};
    lead = (struct group_lead){.shard = &shard_lead};
    replica = (struct group_replica){.set = &set, .lead = &lead};
    session = (struct group_session){.id = 2, .shard = &shard_session};
    assert_int_equal(request_lock(OLDEST, DATA_LOCK_READ, FIRST), 0);
    assert_int_equal(request_lock(OLDER, DATA_LOCK_READ, THIRD), 0);
    assert_int_equal(request_lock(REQUEST, DATA_LOCK_WRITE, FIRST), -ERR_LOCKED);
    finish(OLDEST);
    assert_false(shard_session.lock_owner->waits);
    return 0;
}

static int end(void **state)
{
    (void)state;
    shard_locks_close(&lead);
    return 0;
}

static int execute_request(void)
{
    int rc = 0;

    for (uint64_t key = FIRST; key <= THIRD && rc == 0; key++)
        rc = request_lock(REQUEST, DATA_LOCK_WRITE, key);
    return rc;
}

static void check_that_the_victim_waits(enum data_lock_request what)
{
    assert_int_equal(request_lock(YOUNGER, what, SECOND), 0);
    assert_int_equal(execute_request(), -ERR_LOCKED);
    assert_null(find(YOUNGER));
    assert_int_equal(request_lock(YOUNGER, what, SECOND), -ERR_LOCKED);
    assert_true(shard_session.lock_owner->waits);

    finish(OLDER);
    assert_false(shard_session.lock_owner->waits);
    assert_int_equal(execute_request(), 0);
    assert_true(find(YOUNGER)->waits);

    shard_locks_end_wait(&lead, &session);
    assert_false(find(YOUNGER)->waits);
    assert_int_equal(request_lock(YOUNGER, what, SECOND), 0);
}

static void a_victim_does_not_take_its_key_back(void **state)
{
    (void)state;
    check_that_the_victim_waits(DATA_LOCK_WRITE);
}

static void a_victim_does_not_take_the_whole_shard_back(void **state)
{
    (void)state;
    check_that_the_victim_waits(DATA_LOCK_READ_ALL);
}

static void a_key_without_a_victim_stays_free(void **state)
{
    (void)state;
    assert_int_equal(execute_request(), -ERR_LOCKED);
    assert_int_equal(request_lock(YOUNGER, DATA_LOCK_WRITE, SECOND), 0);
}

static void repeat_lock_of_older(void)
{
    assert_int_equal(request_lock(YOUNGER, DATA_LOCK_WRITE, SECOND), 0);
    session.repeated = steps + 1;
    assert_int_equal(request_lock(OLDER, DATA_LOCK_WRITE, SECOND), -ERR_LOCKED);
}

static void the_repeated_lock_of_an_aborted_try_wounds_nobody(void **state)
{
    (void)state;
    repeat_lock_of_older();
    finish(OLDER);
    assert_non_null(find(YOUNGER));
}

static void a_live_transaction_wounds_when_it_asks_again(void **state)
{
    (void)state;
    repeat_lock_of_older();
    assert_int_equal(request_lock(OLDER, DATA_LOCK_WRITE, SECOND), 0);
    assert_null(find(YOUNGER));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_victim_does_not_take_its_key_back, begin, end),
        cmocka_unit_test_setup_teardown(a_victim_does_not_take_the_whole_shard_back, begin, end),
        cmocka_unit_test_setup_teardown(a_key_without_a_victim_stays_free, begin, end),
        cmocka_unit_test_setup_teardown(the_repeated_lock_of_an_aborted_try_wounds_nobody, begin,
                                        end),
        cmocka_unit_test_setup_teardown(a_live_transaction_wounds_when_it_asks_again, begin, end),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

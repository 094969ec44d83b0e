/* The table of late renewals. */
#include "core/limits.h"
#include "core/linearizable/data/data_lease.h"
#include "core/linearizable/data/data_renewals.h"
#include "core/linearizable/data/data_request.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static void only_a_late_answer_is_kept(void **state)
{
    struct data_renewals all = {0};

    (void)state;
    all.index = 5;
    data_renewals_add(&all, 1, 1000, 100);
    data_renewals_add(&all, 2, 60000, 100);
    data_renewals_answer(&all, 4, 200);
    assert_int_equal(data_renewals_ended_ms(&all, &(struct data_lease){.id = 1}, 300), 300);
    data_renewals_answer(&all, 5, 600);
    assert_int_equal(data_renewals_ended_ms(&all, &(struct data_lease){.id = 1}, 900), 600);
    assert_int_equal(data_renewals_ended_ms(&all, &(struct data_lease){.id = 2}, 900), 0);
    for (uint64_t lease = 3; lease < 3 + LIMIT_LEASES; lease++)
        data_renewals_add(&all, lease, 1000, 900);
    assert_int_equal(all.by_lease.count, LIMIT_LEASES);
    assert_int_equal(data_renewals_ended_ms(&all, &(struct data_lease){.id = 1}, 900), 0);
    data_renewals_close(&all);
}

static void a_dropped_transaction_counts_its_renewals_unless_it_is_truncated(void **state)
{
    const struct slice ttl[] = {slice_str("CW.LEASE"), slice_str("TTL"), slice_str("6")};
    const struct slice renew[] = {slice_str("CW.LEASE"), slice_str("Renew"), slice_str("7")};
    struct data_renewals all = {0};
    struct buf request = {0};

    (void)state;
    assert_int_equal(data_request_begin(&request, DATA_REQUEST_EXEC, 2, 1), 0);
    assert_int_equal(
        data_request_add_watch(&request, slice_str("k"), (uint8_t[DATA_WATCH_BYTES]){0}), 0);
    assert_int_equal(data_request_add_command(&request, 3, ttl), 0);
    assert_int_equal(data_request_add_command(&request, 3, renew), 0);
    for (size_t len = 0; len <= buf_len(&request); len++) {
        data_renewals_add_failed(&all, slice_of(buf_head(&request), len), 500);
        assert_int_equal(all.by_lease.count, len == buf_len(&request));
    }
    assert_int_equal(data_renewals_ended_ms(&all, &(struct data_lease){.id = 7}, 900), 500);
    buf_free(&request);
    data_renewals_close(&all);
}

static void drop_renewal(struct data_renewals *all, struct data_user user, uint64_t now_ms)
{
    const struct slice renew[] = {slice_str("CW.LEASE"), slice_str("RENEW"), slice_str("7")};
    struct buf request = {};

    assert_int_equal(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0), 0);
    assert_int_equal(data_request_add_command(&request, 3, renew), 0);
    assert_int_equal(data_request_add_user(&request, 0, user), 0);
    data_renewals_add_failed(all, buf_slice(&request), now_ms);
    buf_free(&request);
}

static void a_dropped_renewal_counts_only_if_its_user_may_use_the_lease(void **)
{
    const struct data_lease owned = {.id = 7, .owner = 11}, old = {.id = 7};
    struct data_renewals all = {};

    drop_renewal(&all, (struct data_user){.id = 12, .is_confined = true}, 100);
    assert_int_equal(data_renewals_ended_ms(&all, &owned, 900), 0);
    drop_renewal(&all, (struct data_user){.id = 11, .is_confined = true}, 200);
    drop_renewal(&all, (struct data_user){.id = 12, .is_confined = true}, 300);
    assert_int_equal(all.by_lease.count, 2);
    assert_int_equal(data_renewals_ended_ms(&all, &owned, 900), 200);
    assert_int_equal(data_renewals_ended_ms(&all, &old, 900), 300);
    drop_renewal(&all, (struct data_user){.id = 13}, 400);
    assert_int_equal(data_renewals_ended_ms(&all, &owned, 900), 400);
    data_renewals_remove(&all, 7);
    assert_int_equal(all.by_lease.count, 0);
    data_renewals_close(&all);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_a_late_answer_is_kept),
        cmocka_unit_test(a_dropped_transaction_counts_its_renewals_unless_it_is_truncated),
        cmocka_unit_test(a_dropped_renewal_counts_only_if_its_user_may_use_the_lease),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

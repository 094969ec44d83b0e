/* core/object_expiry: a change of expiry belongs to the siblings that it saw. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "core/available/object/horizon.h"
#include "core/available/object/object_pack.h"
#include "tests/unit/kit/object_kit.h"

#define STAMP(ms) ((uint64_t)(ms) << 16)

static struct replica a, b;

/* Both replicas hold "v", written at 10 ms, which expires at 100 ms. */
static int setup(void **state)
{
    struct object_write w = {.time = STAMP(10), .expiry_ms = 100, .value = slice_str("v")};

    (void)state;
    replica_init(&a, 5, "k");
    replica_init(&b, 6, "k");
    return replica_write(&a, w, NULL) | replica_merge(&b, &a.o);
}

static int teardown(void **state)
{
    (void)state;
    replica_free(&a);
    replica_free(&b);
    return 0;
}

static void expire(struct replica *r, uint64_t expiry_ms, uint64_t now_ms)
{
    struct buf out = {0};

    assert_int_equal(object_set_expiry(&r->o, expiry_ms, STAMP(now_ms), now_ms, &out), 0);
    replica_adopt(r, &out);
}

static void drop(struct replica *r, uint64_t now_ms)
{
    uint64_t digest = object_digest(&r->o);
    struct buf out = {0};

    assert_int_equal(object_drop_expired(&r->o, now_ms, &out), 1);
    replica_adopt(r, &out);
    assert_int_equal(object_digest(&r->o), digest);
}

static void meet(void)
{
    static struct replica before;

    replica_init(&before, 7, "k");
    assert_int_equal(replica_merge(&before, &a.o), 0);
    assert_int_equal(replica_merge(&a, &b.o), 0);
    assert_int_equal(replica_merge(&b, &before.o), 0);
    assert_true(replica_equal(&a, &b));
    replica_free(&before);
}

static void a_change_shows_in_the_digest_and_the_later_one_wins(void **state)
{
    uint8_t packed[OBJECT_PACK_MAX];

    (void)state;
    expire(&a, 900, 20);
    assert_int_not_equal(object_digest(&a.o), object_digest(&b.o));
    assert_int_equal(object_pack(&a.o, packed), 0);
    expire(&b, 500, 30);
    meet();
    assert_int_equal(object_next_expiry(&a.o), 500);
    expire(&a, 700, 15); /* its clock is behind, but it has seen the other change */
    meet();
    assert_int_equal(object_next_expiry(&b.o), 700);
}

static void changes_with_one_stamp_converge(void **state)
{
    (void)state;
    expire(&a, 900, 20);
    expire(&b, 500, 20);
    drop(&b, 500);
    assert_int_not_equal(object_digest(&a.o), object_digest(&b.o));
    meet();
    assert_true(replica_has(&b, "v"));
}

static void a_write_supersedes_the_change_and_returns_to_format_1(void **state)
{
    struct sibling s;

    (void)state;
    assert_int_equal(
        replica_write(&a, (struct object_write){.time = STAMP(20), .tombstone = true}, NULL), 0);
    expire(&b, 0, 30);
    assert_int_equal(b.o.encoded.data[0], 2);
    meet();
    assert_false(object_winner(&b.o, 40, &s, NULL));
    assert_int_equal(b.o.encoded.data[0], 1);
}

static void a_change_keeps_all_siblings(void **state)
{
    static struct causal nothing;
    struct sibling s;
    uint32_t live;

    (void)state;
    assert_int_equal(replica_put(&a, &nothing, "w", NULL), 0);
    expire(&a, 900, 20);
    assert_true(object_winner(&a.o, 899, &s, &live));
    assert_int_equal(live, 2);
    assert_false(object_winner(&a.o, 900, &s, &live));
    assert_int_equal(live, 0);
}

/* Purged earlier, the value would count as deleted when a change of its expiry arrives. */
static void an_expired_value_is_purged_only_behind_its_expiry(void **state)
{
    (void)state;
    drop(&a, 100);
    assert_false(horizon_purges(&a.o, 0, 99));
    assert_true(horizon_purges(&a.o, 0, 100));
    expire(&b, 0, 90);
    meet();
    assert_true(replica_has(&a, "v"));
}

static void a_stored_tombstone_without_its_expiry_meets_one_with_it(void **state)
{
    struct buf out = {0};
    struct sibling s;
    size_t cursor = 0;

    (void)state;
    assert_int_equal(kit_drop_expired_in_format_1(&a.o, 100, &out), 1);
    replica_adopt(&a, &out);
    assert_true(object_next(&a.o, &cursor, &s));
    assert_true(s.flags == SIBLING_TOMBSTONE && s.expiry_ms == 0);
    drop(&b, 100);
    meet();
}

static void a_change_does_not_revive_what_was_deleted_and_purged(void **state)
{
    static struct object nothing;
    struct buf out = {0};

    (void)state;
    object_empty(&nothing, slice_str("k"));
    expire(&b, 0, 90);
    assert_int_equal(horizon_bury(&nothing, &b.o, 50, &out), 2);
}

#define T(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        T(a_change_shows_in_the_digest_and_the_later_one_wins),
        T(changes_with_one_stamp_converge),
        T(a_write_supersedes_the_change_and_returns_to_format_1),
        T(a_change_keeps_all_siblings),
        T(an_expired_value_is_purged_only_behind_its_expiry),
        T(a_stored_tombstone_without_its_expiry_meets_one_with_it),
        T(a_change_does_not_revive_what_was_deleted_and_purged),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* The list of data centres: merging in any order, cancelled leaves, and its bytes. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/err.h"
#include "base/rand.h"
#include "core/member/datacenter_list.h"

#include <stdio.h>

enum { COPIES = 3 };

static void set_state(struct datacenter_list *l, uint64_t id, enum datacenter_state state)
{
    const struct datacenter_entry *known = datacenter_list_find(l, id);
    struct datacenter_entry e = {.id = id, .rank = l->count};

    if (known != NULL)
        e = *known;
    e.state = (uint8_t)state;
    snprintf(e.name, sizeof e.name, "dc%u", (unsigned)id);
    datacenter_list_raise(l, &e);
}

static struct datacenter_list two_active(void)
{
    struct datacenter_list l = {.origin = 1};

    set_state(&l, 1, DATACENTER_ACTIVE);
    set_state(&l, 2, DATACENTER_ACTIVE);
    return l;
}

static void copies_agree_after_any_changes_and_merges(void **state)
{
    struct rand rand;

    (void)state;
    for (uint64_t seed = 1; seed <= 2000; seed++) {
        struct datacenter_list l[COPIES] = {two_active(), two_active(), two_active()};
        unsigned rounds = 0;

        rand_seed(&rand, seed);
        for (int step = 0; step < 12; step++) {
            struct datacenter_list *one = &l[rand_below(&rand, COPIES)];

            set_state(one, 1 + rand_below(&rand, 5), DATACENTER_JOINING + rand_below(&rand, 6));
            one->place[1] = (struct datacenter_place){.version = one->place[1].version + 1,
                                                      .home = 1 + rand_below(&rand, 5)};
            if (rand_below(&rand, 2) == 0)
                datacenter_list_merge(one, &l[rand_below(&rand, COPIES)]);
        }
        for (bool changed = true; changed; assert_true(++rounds < 10)) {
            changed = false;
            for (int i = 0; i < COPIES; i++)
                changed |= datacenter_list_merge(&l[i], &l[(i + 1) % COPIES]);
        }
        assert_int_equal(datacenter_list_digest(&l[0]), datacenter_list_digest(&l[1]));
        assert_int_equal(datacenter_list_digest(&l[0]), datacenter_list_digest(&l[2]));
    }
}

static void of_two_that_leave_at_once_the_older_stays(void **state)
{
    struct datacenter_list a = two_active(), b = two_active();

    (void)state;
    set_state(&a, 1, DATACENTER_DRAINING);
    set_state(&b, 2, DATACENTER_LEAVING);
    const struct datacenter_list late = a;

    assert_int_equal(datacenter_list_home(&a, 1)->id, 2);
    assert_true(datacenter_list_merge(&a, &b));
    assert_false(datacenter_list_merge(&a, &late));
    assert_int_equal(datacenter_list_find(&a, 1)->state, DATACENTER_ACTIVE);
    assert_int_equal(datacenter_list_find(&a, 2)->state, DATACENTER_LEAVING);
    assert_int_equal(datacenter_list_home(&a, 1)->id, 1);
}

static void a_removed_data_centre_stays_removed_and_frees_its_name(void **state)
{
    struct datacenter_list l = two_active();
    struct datacenter_entry again = *datacenter_list_find(&l, 2);

    (void)state;
    l.place[3] = (struct datacenter_place){.version = 1, .home = 2};
    assert_int_equal(datacenter_list_home(&l, 3)->id, 2);
    set_state(&l, 2, DATACENTER_REMOVED);
    again.generation = 7;
    assert_false(datacenter_list_raise(&l, &again));
    assert_null(datacenter_list_find_name(&l, "dc2"));
    assert_int_equal(datacenter_list_present(&l), 1);
    assert_int_equal(datacenter_list_home(&l, 3)->id, 1);
}

static void the_bytes_keep_all_and_malformed_ones_are_refused(void **state)
{
    struct datacenter_list l = two_active(), read;
    struct datacenter_list_bytes bytes;

    (void)state;
    l.founding = 5;
    l.databases = 16;
    l.place[15] = (struct datacenter_place){3, RING_SURVIVE_DATACENTER, 2, {1}};
    struct gossip_DATACENTERS g = datacenter_list_encode(&l, &bytes);

    assert_int_equal(datacenter_list_decode(&g, &read), 0);
    assert_int_equal(datacenter_list_digest(&read), datacenter_list_digest(&l));
    assert_int_equal(read.place[15].replicas_in[0], 1);
    bytes.entries[DATACENTER_ENTRY_BYTES] = 1; /* the ID of the first again */
    assert_int_equal(datacenter_list_decode(&g, &read), -ERR_FORMAT);
    g = datacenter_list_encode(&l, &bytes);
    g.entries.len--;
    assert_int_equal(datacenter_list_decode(&g, &read), -ERR_FORMAT);
}

static void default_standbys_spread_but_yield_to_a_placement(void **state)
{
    struct datacenter_list joined = two_active(), placed = two_active();
    const uint8_t pinned[DATACENTER_PLACE_BYTES] = {[17] = 2};
    struct datacenter_list_bytes bytes;

    (void)state;
    datacenter_list_add_standbys(&joined);
    placed.place[3] = (struct datacenter_place){.version = 1, .home = 1};
    assert_true(datacenter_list_merge(&placed, &joined));
    assert_true(datacenter_list_merge(&joined, &placed));
    assert_int_equal(datacenter_list_digest(&joined), datacenter_list_digest(&placed));
    assert_int_equal(joined.place[3].replicas_in[0], 0);
    assert_memory_equal(datacenter_list_encode(&placed, &bytes).places.data, pinned, sizeof pinned);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(copies_agree_after_any_changes_and_merges),
        cmocka_unit_test(of_two_that_leave_at_once_the_older_stays),
        cmocka_unit_test(a_removed_data_centre_stays_removed_and_frees_its_name),
        cmocka_unit_test(default_standbys_spread_but_yield_to_a_placement),
        cmocka_unit_test(the_bytes_keep_all_and_malformed_ones_are_refused),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* The hash table against an array of flags, while it grows and shrinks. */
#include "base/hash.h"
#include "base/hashmap.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { ENTRIES = 100000 };

static struct entry {
    struct hashmap_node node;
    bool present;
} entries[ENTRIES];

static struct hashmap map;

/* Two entries share each hash. */
static uint64_t hash_of(size_t i)
{
    return hash64(&(size_t){i / 2}, sizeof i);
}

static void set_present(size_t i, bool present)
{
    if (present && !entries[i].present)
        hashmap_add(&map, &entries[i].node, hash_of(i));
    if (!present && entries[i].present)
        hashmap_remove(&map, &entries[i].node);
    entries[i].present = present;
}

static void check_contents(void)
{
    size_t present = 0, visited = 0;

    for (size_t i = 0; i < ENTRIES; i++) {
        const struct entry *e = hashmap_find(&map, hash_of(i));

        while (e != NULL && e != &entries[i])
            e = hashmap_find_next(&e->node);
        assert_int_equal(e != NULL, entries[i].present);
        present += entries[i].present;
    }
    for (const struct entry *e = hashmap_next(&map, NULL); e != NULL;
         e = hashmap_next(&map, &e->node), visited++)
        assert_true(e->present);
    assert_int_equal(visited, present);
    assert_int_equal(map.count, present);
}

static void every_entry_is_found_at_every_size(void **state)
{
    (void)state;
    check_contents();
    for (size_t i = 0; i < ENTRIES; i++) {
        set_present(i, true);
        if (i < 5 || i % 30011 == 0)
            check_contents();
    }
    assert_int_equal(map.last + 1, ENTRIES);
}

static void a_sparse_table_shrinks(void **state)
{
    (void)state;
    for (size_t i = 0; i < ENTRIES; i++)
        set_present(i, i % 50 == 0);
    for (size_t round = 0; round < ENTRIES / 10; round++) {
        set_present(1, true);
        set_present(1, false);
        if (round % 1999 == 0)
            check_contents();
    }
    assert_in_range(map.mask, map.count, 16 * map.count);
}

static void an_iteration_can_remove_every_entry(void **state)
{
    (void)state;
    for (size_t i = 0; i < ENTRIES; i++)
        set_present(i, true);
    for (struct entry *e = hashmap_next(&map, NULL), *next; e != NULL; e = next) {
        next = hashmap_next(&map, &e->node);
        set_present((size_t)(e - entries), false);
    }
    assert_int_equal(map.count, 0);
    assert_null(map.buckets);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_entry_is_found_at_every_size),
        cmocka_unit_test(a_sparse_table_shrinks),
        cmocka_unit_test(an_iteration_can_remove_every_entry),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

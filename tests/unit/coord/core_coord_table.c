/* The deadlines of the table of requests. */
#include "base/rand.h"
#include "core/available/coord/coord_impl.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#define SLOTS 40

static struct request slots[SLOTS];

static uint64_t earliest(void)
{
    uint64_t due_us = UINT64_MAX;

    for (const struct request *r = slots; r < slots + SLOTS; r++)
        if (r->kind != REQUEST_FREE && r->due_us < due_us)
            due_us = r->due_us;
    return due_us;
}

static void the_first_request_is_the_earliest_of_heap_and_line(void **state)
{
    uint32_t heap[SLOTS];
    struct table t;
    struct rand rand;

    (void)state;
    rand_seed(&rand, 1);
    table_init(&t, slots, heap, SLOTS, 1);
    for (uint64_t now_us = 0; now_us < 100000; now_us++) {
        struct request *r = &slots[rand_below(&rand, SLOTS)];
        uint64_t due_us = rand_below(&rand, 20) == 0 ? UINT64_MAX : now_us + rand_below(&rand, 8);
        uint64_t step = rand_below(&rand, 4);

        if (r->kind == REQUEST_FREE)
            table_schedule_last(&t, table_take(&t, REQUEST_GET_AWAY), due_us);
        else if (step == 0)
            table_schedule(&t, r, due_us);
        else if (step == 1)
            table_schedule_last(&t, r, due_us);
        else
            table_give(&t, r);
        r = table_first(&t);
        assert_true(r == NULL || r->kind != REQUEST_FREE);
        assert_int_equal(r != NULL ? r->due_us : UINT64_MAX, earliest());
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_first_request_is_the_earliest_of_heap_and_line),
    };

    return cmocka_run_group_tests_name("the table of requests", tests, NULL, NULL);
}

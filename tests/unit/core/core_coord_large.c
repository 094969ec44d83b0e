/* core/available/coord: siblings that are few, and large. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "tests/unit/kit/coord_kit.h"

static void people_are_warned_before_a_write_is_refused_for_its_siblings_bytes(void **state)
{
    static struct ring_view view;
    struct kit *k = kit_new(1, 1, (struct quorum_rule){.n = 1, .r = 1, .w = 1}, &view, 3);
    uint8_t *value = calloc(1, LIMIT_VALUE);
    struct msg_PUT m = {.key = slice_str(k->keys[0]),
                        .value = slice_of(value, LIMIT_VALUE),
                        .flags = PUT_HAS_CONTEXT};
    const int status[] = {0, 0, -ERR_SIBLINGS};

    (void)state;
    for (uint32_t i = 0; i < 3; i++) {
        assert_int_equal(kit_put(k, kit_node(k, 0, 0), i, m), 0);
        kit_settle(k);
        assert_int_equal(k->replies[i].status, status[i]);
        assert_int_equal(k->piling, i > 0);
    }
    free(value);
    kit_free(k);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(people_are_warned_before_a_write_is_refused_for_its_siblings_bytes),
    };

    return cmocka_run_group_tests_name("large siblings", tests, NULL, NULL);
}

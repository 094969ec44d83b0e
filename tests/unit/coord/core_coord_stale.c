/* Reads that a stale replica coordinates. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "tests/unit/kit/coord_kit.h"

static struct ring_view views[KIT_MEMBERS];

static void a_key_that_the_others_have_purged_is_absent(void **state)
{
    (void)state;
    for (uint8_t r = 1; r <= 2; r++) {
        struct kit *k = kit_new(3, 1, (struct quorum_rule){.n = 3, .r = r, .w = 3}, views, 64);
        struct kit_node *stale = kit_node(k, 0, 0);
        struct slice key = slice_str(k->keys[0]);
        struct msg_PUT put = {.key = key, .value = slice_str("deleted")};

        assert_int_equal(kit_put(k, stale, 1, put), 0);
        kit_settle(k);
        assert_int_equal(k->replies[1].status, 0);
        for (uint16_t m = 1; m < 3; m++) {
            kit_replace(&kit_node(k, m, 0)->records[0].bytes, slice_of(NULL, 0));
            kit_replace(&kit_node(k, m, 0)->records[0].disk, slice_of(NULL, 0));
        }
        stale->standing = STANDING_AWAY;
        assert_int_equal(kit_get(k, stale, 2, (struct msg_GET){.key = key}), 0);
        kit_settle(k);
        assert_int_equal(k->replies[2].count, 1);
        assert_int_equal(k->replies[2].status, 0);
        assert_int_equal(buf_len(&k->replies[2].object), 0);
        kit_free(k);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_key_that_the_others_have_purged_is_absent),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

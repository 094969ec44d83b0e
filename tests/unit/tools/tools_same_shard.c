/* Staging names of import and export (tools/move/copy/same_shard.h). */
#include "tools/move/copy/same_shard.h"

#include "core/linearizable/data/data_row.h"
#include "core/ring/position.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

static uint32_t shard_of(struct slice key)
{
    return data_row_shard_of_slot(position_slot_of_key(key), LIMIT_SHARD_BITS);
}

static void check_prefixes_of(const char *key)
{
    for (int prefix = 0; prefix <= (int)strlen(key); prefix++) {
        char name[64];
        size_t len = (size_t)snprintf(name, sizeof name, "%.*s:partial:", prefix, key);
        struct slice whole = same_shard_name(name, len, slice_str(key));

        assert_int_equal(shard_of(whole), shard_of(slice_str(key)));
        for (size_t i = len; i < whole.len; i++)
            assert_in_range(whole.data[i], '0', '9');
    }
}

static void a_name_is_in_the_shard_of_its_key(void **state)
{
    char key[16];

    (void)state;
    for (int i = 0; i < 5000; i++) {
        snprintf(key, sizeof key, "key:%d", i);
        check_prefixes_of(key);
    }
}

static void that_holds_for_hash_tags_that_are_empty_open_or_cut_off(void **state)
{
    static const char *const keys[] = {"", "{tag}x", "a{tag}{b}", "{}x{tag}", "a{open", "a}b{c}"};

    (void)state;
    for (size_t i = 0; i < sizeof keys / sizeof *keys; i++)
        check_prefixes_of(keys[i]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_name_is_in_the_shard_of_its_key),
        cmocka_unit_test(that_holds_for_hash_tags_that_are_empty_open_or_cut_off),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

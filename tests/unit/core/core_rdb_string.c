/* Which RDB versions RESTORE accepts. */
#include "core/limits.h"
#include "core/linearizable/data/rdb_string.h"

#include "base/varint.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static void strings_of_redis_8_and_valkey_9_are_read(void **state)
{
    (void)state;
    for (unsigned version = 1; version < 256; version++) {
        uint8_t bytes[] = {0, 2, 'h', 'i', (uint8_t)version, 0, 0, 0, 0, 0, 0, 0, 0, 0};
        const struct slice payload = slice_of(bytes, sizeof bytes);
        struct buf value = {0};

        store_le64(bytes + 6, rdb_crc64_extend(0, slice_of(bytes, 6)));
        assert_int_equal(rdb_string_intact(NULL, payload), version <= 15 || version == 80);
        if (!rdb_string_intact(NULL, payload))
            continue;
        assert_int_equal(rdb_string_read(payload, LIMIT_VALUE, &value), 0);
        assert_int_equal(buf_len(&value), 2);
        assert_memory_equal(buf_head(&value), "hi", 2);
        buf_free(&value);
        bytes[2] ^= 1;
        assert_false(rdb_string_intact(NULL, payload));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(strings_of_redis_8_and_valkey_9_are_read)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}

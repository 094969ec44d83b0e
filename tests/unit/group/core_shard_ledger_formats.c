/* The bytes by which shards share maxmemory, and by which replicas report their reads. */
#include "core/linearizable/data/data_recency.h"
#include "core/linearizable/group/group_msg.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#define MESSAGE_OF(name, ...)                                                                      \
    (&(struct group_msg){GROUP_MSG_##name, .u.name = {.founding = 1, .group = 2, __VA_ARGS__}})

static void assert_bytes(const struct group_msg *m, const char *bytes)
{
    struct buf out = {0};

    assert_int_equal(group_msg_encode(&out, m), 0);
    assert_int_equal(buf_len(&out), strlen(bytes));
    assert_memory_equal(buf_head(&out), bytes, strlen(bytes));
    buf_free(&out);
}

static void the_messages_keep_their_bytes(void **state)
{
    (void)state;
    assert_bytes(MESSAGE_OF(USAGE, .era = 3, .term = 4, .serial = 5, .flags = 6, .shard_bits = 7,
                            .policy = 8, .maxmemory = 9, .bytes = 10, .keys = 11, .coldness = 12,
                            .grown = 13, .wanted = 14, .evicted = 15),
                 "\x50\x0f\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f");
    assert_bytes(MESSAGE_OF(QUOTA, .era = 3, .term = 4, .serial = 5, .verdict = 6,
                            .others_evict = 7, .unheard = 8, .other_bytes = 9, .grown_limit = 10),
                 "\x51\x0a\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a");
    assert_bytes(
        MESSAGE_OF(EVICT, .era = 3, .term = 4, .serial = 5, .number = 6, .bytes = 7, .coldness = 8),
        "\x52\x08\x01\x02\x03\x04\x05\x06\x07\x08");
    assert_bytes(MESSAGE_OF(USED, .keys = slice_str("stuvwxyz")), "\x53\x03\x01\x02\x08stuvwxyz");
}

static void coldness_keeps_its_numbers(void **state)
{
    const struct data_use use = {.idle_ms = 15, .frequency = 5};

    (void)state;
    assert_int_equal(data_coldness_of(DATA_ALLKEYS_LRU, use, 0), 0x10);
    assert_int_equal(data_coldness_of(DATA_ALLKEYS_LFU, use, 0), 0xfa000000000010);
    assert_int_equal(data_coldness_after(DATA_ALLKEYS_LFU, 0xfa000000000010, 0x10000),
                     0xfb000000010010);
    assert_int_equal(data_coldness_of(DATA_VOLATILE_TTL, use, 15), 0xfffffffffffff0);
    assert_int_equal(data_coldness_of(DATA_VOLATILE_RANDOM, use, 15), 0xffffffffffffff);
}

static void a_replica_lists_each_key_once_and_only_so_many(void **state)
{
    const struct hash128 hot = {0x0807060500000000, 0x0403020000000000};
    struct data_uses *uses = NULL;
    struct hash128 id;
    uint8_t reads;

    (void)state;
    for (uint64_t i = 0; i < 10 * (uint64_t)DATA_USES_MOST; i++) {
        data_uses_add(&uses, hot);
        data_uses_add(&uses, (struct hash128){.low = i << 40});
    }
    assert_int_equal(uses->count, DATA_USES_MOST);
    assert_memory_equal(uses->keys[0], "\x20\x02\x03\x04\x05\x06\x07\x08", 8);
    assert_true(data_uses_take(&(struct slice){uses->keys[0], 8}, &id, &reads));
    assert_true(hash128_equal(id, hot) && reads == 32);
    free(uses);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_messages_keep_their_bytes),
        cmocka_unit_test(coldness_keeps_its_numbers),
        cmocka_unit_test(a_replica_lists_each_key_once_and_only_so_many),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

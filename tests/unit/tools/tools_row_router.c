/* Routing the records of a backup to another number of shards (tools/backup/restore/row_router.h). */
#include "tools/backup/restore/row_router.h"

#include "base/err.h"
#include "core/linearizable/value/data_restore.h"
#include "core/ring/position.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define DROPPED 0u

static struct row_router router;
static uint32_t source;

/* The records of these two are valid until the next call. */

static struct data_effect head(const char *name, uint64_t generation)
{
    static uint8_t key[17] = {DATA_TABLE_HEAD}, value[DATA_HEAD_MAX + 16];
    struct data_head fields = {.type = DATA_STRING,
                               .revision = 1,
                               .generation = generation,
                               .size = generation != 0 ? 9000 : 0};
    size_t len = data_row_encode_head(&fields, strlen(name), value);

    memcpy(value + len, name, strlen(name));
    return (struct data_effect){DATA_EFFECT_PUT,
                                {slice_of(key, sizeof key), slice_of(value, len + strlen(name))}};
}

static struct data_effect row(enum data_table table, uint64_t generation)
{
    static uint8_t key[9];

    key[0] = (uint8_t)table;
    store_be64(key + 1, generation);
    return (struct data_effect){DATA_EFFECT_PUT, {slice_of(key, sizeof key), slice_str("")}};
}

static void learn(struct data_effect record)
{
    assert_int_equal(row_router_learn(&router, source, &record), 0);
}

static struct data_effect routed;

/* One bit for each shard that gets the record. */
static unsigned route(struct data_effect record)
{
    struct row_route to;
    unsigned shards = 0;

    routed = record;
    assert_int_equal(row_router_route(&router, source, &routed, &to), 0);
    for (uint32_t i = to.first; i < 1u << router.target_bits; i += to.step)
        shards |= 1u << i;
    return shards;
}

static unsigned shard_of(const char *name)
{
    return 1u << data_row_shard_of_slot(position_slot_of_key(slice_str(name)), router.target_bits);
}

static uint64_t routed_generation(void)
{
    struct data_head fields;
    struct slice name, value;

    if (routed.row.key.data[0] != DATA_TABLE_HEAD)
        return load_be64(routed.row.key.data + 1);
    assert_int_equal(data_row_decode_head(routed.row.value, &fields, &name, &value), 0);
    return fields.generation;
}

static int tear_down(void **state)
{
    (void)state;
    row_router_free(&router);
    source = 0;
    return 0;
}

static void elements_follow_the_last_name_of_their_key(void **state)
{
    (void)state;
    router = (struct row_router){.target_bits = 2};
    assert_int_not_equal(shard_of("a"), shard_of("b"));
    learn(head("a", 7));
    learn(head("b", 7));
    assert_int_equal(route(head("a", 7)), shard_of("a"));
    assert_int_equal(route(head("b", 7)), shard_of("b"));
    uint64_t generation = routed_generation();

    assert_int_equal(route(row(DATA_TABLE_ELEMENT, 7)), shard_of("b"));
    assert_int_equal(routed_generation(), generation);
    assert_int_equal(route(row(DATA_TABLE_GARBAGE, 7)), shard_of("b"));
    assert_int_equal(route(row(DATA_TABLE_ELEMENT, 8)), DROPPED);
    assert_int_equal(route(head("c", 0)), shard_of("c"));
    assert_int_equal(routed_generation(), 0);
}

static void equal_generations_of_merged_shards_become_different(void **state)
{
    uint64_t generations[2];

    (void)state;
    router = (struct row_router){.source_bits = 1};
    for (source = 0; source < 2; source++) {
        assert_int_equal(route(row(DATA_TABLE_ELEMENT, 1)), DROPPED);
        learn(head("a", 1));
        assert_int_equal(route(head("a", 1)), 1);
        generations[source] = routed_generation();
        assert_int_equal(route(row(DATA_TABLE_ELEMENT, 1)), 1);
        assert_int_equal(routed_generation(), generations[source]);
    }
    assert_int_not_equal(generations[0], generations[1]);
}

static void new_generations_keep_the_order_of_the_old(void **state)
{
    uint64_t previous = 0;

    (void)state;
    router = (struct row_router){.target_bits = 1};
    for (uint64_t i = 0; i < 10; i++)
        learn(head("a", 1 + i * 7 % 10));
    for (uint64_t old = 1; old <= 10; old++) {
        route(row(DATA_TABLE_ELEMENT, old));
        assert_true(routed_generation() > previous);
        previous = routed_generation();
    }
}

static void a_delete_reaches_every_shard_that_can_have_the_key(void **state)
{
    struct data_effect deleted = head("a", 0);

    (void)state;
    deleted.kind = DATA_EFFECT_DELETE;
    router = (struct row_router){.source_bits = 1, .target_bits = 3};
    source = 1;
    assert_int_equal(route(deleted), 0xaa);
    router = (struct row_router){.source_bits = 3, .target_bits = 1};
    source = 6;
    assert_int_equal(route(deleted), 1);
    assert_int_equal(routed.row.key.len, 19);
    assert_memory_equal(routed.row.key.data + 17, "\3\6", 2);
}

static void with_equal_numbers_only_scripts_leave_their_shard(void **state)
{
    (void)state;
    router = (struct row_router){.source_bits = 2, .target_bits = 2};
    source = 2;
    assert_int_equal(route(row(DATA_TABLE_ELEMENT, 9)), 4);
    assert_int_equal(routed_generation(), 9);
    assert_int_equal(route(row(DATA_RESTORE_SCRIPT, 1)), 15);
}

static void a_malformed_record_is_an_error(void **state)
{
    struct data_effect short_head = head("a", 1), short_key = row(DATA_TABLE_ELEMENT, 1);
    struct row_route to;

    (void)state;
    router = (struct row_router){.target_bits = 1};
    short_head.row.value.len = short_key.row.key.len = 2;
    assert_int_equal(row_router_learn(&router, source, &short_head), -ERR_FORMAT);
    assert_int_equal(row_router_route(&router, source, &short_head, &to), -ERR_FORMAT);
    assert_int_equal(row_router_route(&router, source, &short_key, &to), -ERR_FORMAT);
}

#define TEST(name) cmocka_unit_test_teardown(name, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(elements_follow_the_last_name_of_their_key),
        TEST(equal_generations_of_merged_shards_become_different),
        TEST(new_generations_keep_the_order_of_the_old),
        TEST(a_delete_reaches_every_shard_that_can_have_the_key),
        TEST(with_equal_numbers_only_scripts_leave_their_shard),
        TEST(a_malformed_record_is_an_error),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

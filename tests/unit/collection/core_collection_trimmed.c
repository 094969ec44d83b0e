/* Large trims of lists, and the background step that deletes their items. */
#include "core/linearizable/collection/collection_row.h"
#include "core/linearizable/stream/stream_sweep.h"
#include "tests/unit/kit/data_test_kit.h"

static struct data_leader leader;
static const struct data_settings settings = {.change_retention = 0};

/* The list l of the numbers from 0 on, each of four digits. */
static void fill(unsigned count)
{
    leader = (struct data_leader){.clock = 1};
    db.leader.keyspace.leader = &leader;
    db.leader.keyspace.settings = &settings;
    for (unsigned i = 0; i < count; i++)
        run("RPUSH l %04u", i);
}

static size_t rows_of(enum collection_row kind)
{
    size_t count = 0, suffix = DATA_TABLE_PREFIX + sizeof(uint64_t);

    for (size_t i = 0; i < db.leader.count; i++) {
        struct slice key = db.leader.rows[i].key;

        count += key.len > suffix && key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_ELEMENT &&
                 (key.data[suffix] & 0xf0) == kind;
    }
    return count;
}

static bool step(uint32_t most)
{
    bool more = data_stream_reclaim_step(database_begin(&db), most) ||
                data_stream_search_step(&db.txn, most) || data_reclaim_step(&db.txn, most);

    assert_int_equal(database_end(&db), 0);
    assert_int_equal(db.txn.state.bytes, memory_key_bytes(&db.leader, 0));
    return more;
}

static void sweep_down_to(size_t items)
{
    uint64_t revision = db.txn.state.revision;

    while (step(100))
        continue;
    assert_int_equal(db.txn.state.revision, revision);
    assert_int_equal(rows_of(COLLECTION_ITEM), items);
    assert_int_equal(rows_of(COLLECTION_TRIMMED), 0);
}

static void a_large_trim_accesses_leaves_and_no_items(void **state)
{
    (void)state;
    fill(8000);
    db.leader.calls = 0;
    expect("LTRIM l 3000 4999", "+OK");
    assert_in_range(db.leader.calls, 1, 6000 / 5);
    assert_true(step(100));
    expect("LPOP l", "$4\r\n3000");
    expect("RPOP l", "$4\r\n4999");
    expect("LPUSH l a", ":1999");
    expect("LTRIM l 0 999", "+OK");
    sweep_down_to(1000);
    expect("LPOS l 3999", ":999");
}

static void trimmed_items_are_deleted_under_any_name(void **state)
{
    (void)state;
    fill(1000);
    sweep_down_to(1000);
    expect("LTRIM l 600 -1", "+OK");
    expect("COPY l copy", ":1");
    expect("COPY l emptied", ":1");
    expect("RENAME l renamed", "+OK");
    expect("RPUSH l a", ":1");
    expect("LTRIM emptied 1 0", "+OK");
    sweep_down_to(800);
}

static void a_search_finds_the_trimmed_items_of_a_restored_list(void **state)
{
    struct data_row_key key;

    (void)state;
    fill(1000);
    expect("LTRIM l 600 -1", "+OK");
    data_row_table(&key, 0, DATA_TABLE_LISTED);
    set_row(data_row_add_id(&key, id_of("l")), NULL);
    sweep_down_to(400);
}

static void a_maxmemory_deletes_at_once(void **state)
{
    (void)state;
    fill(1000);
    begin();
    db.txn.state.config.maxmemory = 1 << 20;
    execute("LTRIM l 400 -1");
    assert_string_equal(finish(), "+OK\r\n");
    assert_int_equal(rows_of(COLLECTION_ITEM), 600);
}

static void the_row_has_the_documented_bytes_and_others_are_damage(void **state)
{
    static const char bytes[] = "\3\0\0\0\0\0\0\0\0\3\0\0\0\0\0\0\0\1\x42\1\1";
    const struct slice key = slice_of(bytes, sizeof bytes - 1);
    const struct slice damaged[] = {slice_str(""), slice_str("\x81"), slice_str("\xff\x7f")};
    bool exists;

    (void)state;
    fill(1000);
    expect("LTRIM l 258 -1", "+OK");
    size_t at = memory_find(&db.leader, key, &exists);

    assert_true(exists && slice_equal(db.leader.rows[at].value, slice_str("\x81\2\x82\2")));
    assert_true(step(256));
    for (size_t i = 0; i < sizeof damaged / sizeof *damaged; i++) {
        set_row(key, &damaged[i]);
        data_stream_reclaim_step(database_begin(&db), 256);
        assert_int_equal(database_end(&db), -ERR_CORRUPT);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DATA_TEST(a_large_trim_accesses_leaves_and_no_items),
        DATA_TEST(trimmed_items_are_deleted_under_any_name),
        DATA_TEST(a_search_finds_the_trimmed_items_of_a_restored_list),
        DATA_TEST(a_maxmemory_deletes_at_once),
        DATA_TEST(the_row_has_the_documented_bytes_and_others_are_damage),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

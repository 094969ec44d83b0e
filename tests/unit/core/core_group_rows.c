/* A leader's speculative rows against a model, the tag table, and the codec of the group messages. */
#include "core/linearizable/group/group_schedule.h"
#include "core/linearizable/group/group_tags.h"

#include "base/err.h"
#include "core/linearizable/data/data_effects.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define KEYS    40
#define ENTRIES 4

/* A row's key is one byte, its number. Its value is one byte; 0 means that the row does not exist. */
struct model {
    uint8_t value[KEYS];
};

static struct model applied;
static uint8_t cursor;

static int disk_get(void *context, struct slice key, struct slice *value)
{
    (void)context;
    if (key.data[0] >= KEYS || applied.value[key.data[0]] == 0)
        return -ERR_NOTFOUND;
    *value = slice_of(&applied.value[key.data[0]], 1);
    return 0;
}

static int disk_seek(void *context, struct slice key, struct data_row *row)
{
    for (cursor = key.data[0]; cursor < KEYS; cursor++) {
        row->key = slice_of(&cursor, 1);
        if (disk_get(context, row->key, &row->value) == 0)
            return 0;
    }
    return -ERR_NOTFOUND;
}

static int disk_next(void *context, struct data_row *row)
{
    return disk_seek(context, slice_of(&(uint8_t){cursor + 1}, 1), row);
}

static const struct group_disk disk = {.get = disk_get, .seek = disk_seek, .next = disk_next};

static struct group_rows empty_rows(void)
{
    struct group_rows rows = {.disk = &disk, .index = 1};

    rand_seed(&rows.rand, 1);
    memset(&applied, 0, sizeof applied);
    return rows;
}

static void expect_rows_from(struct group_rows *rows, const struct model *model, uint8_t key)
{
    struct data_row row;
    struct slice value;

    assert_int_equal(group_rows_get(rows, slice_of(&key, 1), &value),
                     model->value[key] != 0 ? 0 : -ERR_NOTFOUND);
    if (model->value[key] != 0)
        assert_int_equal(value.data[0], model->value[key]);
    int rc = group_rows_seek(rows, slice_of(&key, 1), &row);

    for (; key < KEYS; key++) {
        if (model->value[key] == 0)
            continue;
        assert_int_equal(rc, 0);
        assert_int_equal(row.key.data[0], key);
        assert_int_equal(row.value.data[0], model->value[key]);
        rc = group_rows_next(rows, &row);
    }
    assert_int_equal(rc, -ERR_NOTFOUND);
}

static void change_rows(struct group_rows *rows, struct model *model, struct rand *r)
{
    for (uint64_t n = rand_below(r, 12); n > 0; n--) {
        uint8_t key = (uint8_t)rand_below(r, KEYS);
        uint8_t value = rand_below(r, 3) != 0 ? 0 : (uint8_t)(1 + rand_below(r, 255));

        model->value[key] = value;
        assert_int_equal(value == 0 ? group_rows_delete(rows, slice_of(&key, 1))
                                    : group_rows_put(rows, slice_of(&key, 1), slice_of(&value, 1)),
                         0);
        /* A seek sorts the rows, and some should stay unsorted. */
        if (rand_below(r, 8) == 0)
            expect_rows_from(rows, model, (uint8_t)rand_below(r, KEYS));
    }
}

static void apply(struct buf *effects)
{
    struct slice rest = slice_of(effects->data, buf_len(effects));
    struct data_effect effect;
    bool seen[KEYS] = {false};

    while (data_effects_next(&rest, &effect) == 0) {
        uint8_t key = effect.row.key.data[0];

        assert_false(seen[key]);
        seen[key] = true;
        applied.value[key] = effect.kind == DATA_EFFECT_PUT ? effect.row.value.data[0] : 0;
    }
    buf_free(effects);
}

static void finish_work(struct group_rows *rows)
{
    while (group_rows_busy(rows))
        group_rows_work(rows);
}

static void compare_with_model(size_t slice_bytes)
{
    struct group_rows rows = empty_rows();
    struct buf entries[ENTRIES] = {0};
    struct model model = {0};
    struct rand r;

    rows.slice_bytes = slice_bytes;
    rand_seed(&r, 7);
    for (; rows.index <= 3000; rows.index++) {
        if (rows.index > ENTRIES) {
            apply(&entries[rows.index % ENTRIES]);
            group_rows_retire(&rows, rows.index - ENTRIES);
            if (rand_below(&r, 2) == 0)
                expect_rows_from(&rows, &model, 0);
            finish_work(&rows);
        }
        const struct group_change *logged = group_rows_savepoint(&rows);

        change_rows(&rows, &model, &r);
        const struct group_change *savepoint = group_rows_savepoint(&rows);
        struct model undone = model;

        change_rows(&rows, &undone, &r);
        group_rows_start_undo(&rows, savepoint);
        finish_work(&rows);
        while (logged != savepoint)
            assert_int_equal(
                group_rows_log(&rows, &logged, rows.index, true, &entries[rows.index % ENTRIES]),
                0);
    }
    for (unsigned i = 0; i < ENTRIES; i++)
        apply(&entries[(rows.index + i) % ENTRIES]);
    group_rows_free(&rows);
    assert_memory_equal(&applied, &model, sizeof model);
}

static void changes_are_seen_undone_logged_and_retired_as_in_a_model(void **state)
{
    (void)state;
    compare_with_model(0);
    compare_with_model(100);
}

/* Log the replies of the requests from `first` to `last`, in steps of two. Each is its number. */
static void log_run(struct group_rows *rows, uint64_t stream, uint8_t first, uint8_t last,
                    uint64_t floor, uint64_t term)
{
    struct group_tags tags;
    struct buf run = {0};

    assert_int_equal(group_tags_load(rows, stream, &tags), 0);
    for (uint8_t n = first; n <= last; n += 2)
        assert_int_equal(group_tags_add(&tags, &run, n, (struct group_item){0, slice_of(&n, 1)}),
                         0);
    tags.term = tags.time_ms = term;
    assert_int_equal(group_tags_store(rows, &tags, &run, floor, 2), 0);
    buf_free(&run);
}

static void a_reply_is_kept_until_its_stream_has_it(void **state)
{
    struct group_rows rows = empty_rows();
    struct group_tags_cursor at = {0};
    struct group_tags tags;
    struct group_item reply;

    (void)state;
    log_run(&rows, 9, 1, 3, 1, 5);
    log_run(&rows, 9, 5, 9, 1, 5);
    log_run(&rows, 9, 11, 13, 7, 5);
    assert_int_equal(group_tags_load(&rows, 9, &tags), 0);
    assert_int_equal(tags.done, 13);
    for (uint8_t n = 1; n <= 14; n++) {
        bool kept = n >= 5 && n % 2 == 1;

        assert_int_equal(group_tags_find(&rows, &tags, &at, n, &reply), kept ? 0 : -ERR_NOTFOUND);
        if (kept)
            assert_true(slice_equal(reply.bytes, slice_of(&n, 1)));
    }
    group_rows_free(&rows);
}

static void a_full_table_forgets_its_oldest_stream_and_remembers_its_term(void **state)
{
    struct group_rows rows = empty_rows();
    struct group_tags tags;
    uint64_t horizon;

    (void)state;
    log_run(&rows, 1, 1, 1, 1, 3);
    log_run(&rows, 0x0102030405060708, 1, 1, 1, 4);
    log_run(&rows, 1, 3, 3, 1, 5);
    assert_int_equal(group_tags_horizon(&rows, &horizon), 0);
    assert_int_equal(horizon, 0);
    log_run(&rows, 3, 1, 1, 1, 6);
    assert_int_equal(group_tags_horizon(&rows, &horizon), 0);
    assert_int_equal(horizon, 4);
    assert_int_equal(group_tags_load(&rows, 0x0102030405060708, &tags), 0);
    assert_false(tags.exists);
    assert_int_equal(group_tags_load(&rows, 1, &tags), 0);
    assert_int_equal(tags.done, 3);
    group_rows_free(&rows);
}

/* Big-endian, and above the keys of the disk. */
static struct slice many_key(uint8_t bytes[4], uint32_t number)
{
    store_le32(bytes, __builtin_bswap32(number | 1u << 31));
    return slice_of(bytes, 4);
}

static void many_rows_stay_in_order_and_go_in_slices(void **state)
{
    enum { ROWS = 20000, STRIDE = 7919, SLICE = 4096 };
    static const uint8_t large[100000];
    struct group_rows rows = empty_rows();
    struct buf effects = {0};
    struct data_row row;
    uint8_t key[4];

    (void)state;
    rows.slice_bytes = SLICE;
    for (int undo = 0; undo < 2; undo++) {
        const struct group_change *logged = NULL;
        uint64_t index = rows.retired;

        for (uint32_t i = 0; i < ROWS; i++)
            assert_int_equal(group_rows_put(&rows, many_key(key, i * STRIDE % ROWS),
                                            slice_of(large, i % 1000 == 0 ? 5 * i : i % 50)),
                             0);
        int rc = group_rows_seek(&rows, many_key(key, 0), &row);

        for (uint32_t i = 0; i < ROWS; i++, rc = group_rows_next(&rows, &row))
            assert_true(rc == 0 && slice_equal(row.key, many_key(key, i)));
        assert_int_equal(rc, -ERR_NOTFOUND);
        while (logged != group_rows_savepoint(&rows))
            assert_int_equal(group_rows_log(&rows, &logged, ++index, true, &effects), 0);
        assert_true(index - rows.retired > ROWS / 32);
        if (undo)
            group_rows_start_undo(&rows, NULL);
        else
            group_rows_retire(&rows, index);
        for (size_t left = ROWS; rows.row_count > 0; group_rows_work(&rows)) {
            assert_in_range(left - rows.row_count, 1, 32);
            left = rows.row_count;
        }
        assert_int_equal(rows.bytes, 0);
    }
    buf_free(&effects);
    group_rows_free(&rows);
}

static uint8_t element; /* the value of every row of this disk */
static unsigned element_reads;

static int get_element(void *context, struct slice key, struct slice *value)
{
    (void)context, (void)key;
    element_reads++;
    *value = slice_of(&element, 1);
    return 0;
}

static uint8_t read_element(struct group_rows *rows, uint64_t generation)
{
    struct data_row_key key;
    struct slice value;

    assert_int_equal(group_rows_get(rows, data_row_elements(&key, 0, generation), &value), 0);
    return value.data[0];
}

static void a_cached_row_outlasts_a_scan_but_not_a_change_or_a_step_down(void **state)
{
    struct group_rows rows = {.disk = &(struct group_disk){.get = get_element}};
    const struct group_change *logged = NULL;
    struct buf effects = {0};
    struct data_row_key key;

    (void)state;
    rand_seed(&rows.rand, 1);
    element = 1;
    for (uint64_t other = 2; other < 50000; other++)
        assert_int_equal(read_element(&rows, 1) + read_element(&rows, other), 2);
    assert_int_equal(element_reads, 49999);
    element = 2;
    assert_int_equal(group_rows_put(&rows, data_row_elements(&key, 0, 1), slice_of(&element, 1)),
                     0);
    assert_int_equal(group_rows_log(&rows, &logged, 1, false, &effects), 0);
    group_rows_retire(&rows, 1);
    for (int i = 0; i < 10; i++)
        assert_int_equal(read_element(&rows, 1), 2);
    group_rows_step_down(&rows);
    element = 3;
    assert_int_equal(read_element(&rows, 1), 3);
    buf_free(&effects);
    group_rows_free(&rows);
}

/* Nodes of different versions exchange these bytes. */
static void a_message_has_fixed_bytes_and_no_prefix_of_it_is_valid(void **state)
{
    static const uint8_t bytes[] = {37, 7, 0xac, 2, 15, 1, 2, 3, 2, 'h', 'i', 4};
    struct group_msg m = {GROUP_MSG_ANSWER, .u.ANSWER = {300, 15, 1, 2, 3, slice_str("hi"), 4}};
    struct buf out = {0};

    (void)state;
    assert_int_equal(group_msg_encode(&out, &m), 0);
    assert_int_equal(buf_len(&out), sizeof bytes);
    assert_memory_equal(buf_head(&out), bytes, sizeof bytes);
    for (size_t len = 0; len <= sizeof bytes; len++) {
        struct slice rest = slice_of(bytes, len);

        assert_int_equal(group_msg_decode(&rest, &m), len < sizeof bytes ? -ERR_FORMAT : 0);
    }
    assert_int_equal(m.u.ANSWER.founding, 300);
    assert_true(slice_equal(m.u.ANSWER.replies, slice_str("hi")));
    buf_free(&out);
}

static void a_schedule_finds_the_due_groups_in_order(void **state)
{
    enum { LEAVES = 64 };
    uint64_t nodes[2 * LEAVES], times[LEAVES];
    struct group_schedule schedule = {LEAVES, memset(nodes, 0xff, sizeof nodes)};
    struct rand dice;

    (void)state;
    rand_seed(&dice, 1);
    memset(times, 0xff, sizeof times);
    for (int round = 0; round < 20000; round++) {
        uint32_t group = (uint32_t)rand_below(&dice, LEAVES),
                 from = (uint32_t)rand_below(&dice, LEAVES + 1);
        uint32_t next = GROUP_NONE;
        uint64_t now_ms = rand_below(&dice, 30), earliest_ms = GROUP_NEVER;

        times[group] = round % 3 == 0 ? rand_below(&dice, 100) : GROUP_NEVER;
        group_schedule_set(&schedule, group, times[group]);
        for (uint32_t g = LEAVES; g-- > 0;) {
            next = g >= from && times[g] <= now_ms ? g : next;
            earliest_ms = times[g] < earliest_ms ? times[g] : earliest_ms;
        }
        assert_int_equal(group_schedule_next(&schedule, from, now_ms), next);
        assert_int_equal(group_schedule_earliest(&schedule), earliest_ms);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_schedule_finds_the_due_groups_in_order),
        cmocka_unit_test(changes_are_seen_undone_logged_and_retired_as_in_a_model),
        cmocka_unit_test(a_reply_is_kept_until_its_stream_has_it),
        cmocka_unit_test(a_full_table_forgets_its_oldest_stream_and_remembers_its_term),
        cmocka_unit_test(many_rows_stay_in_order_and_go_in_slices),
        cmocka_unit_test(a_cached_row_outlasts_a_scan_but_not_a_change_or_a_step_down),
        cmocka_unit_test(a_message_has_fixed_bytes_and_no_prefix_of_it_is_valid),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

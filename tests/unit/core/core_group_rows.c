/* A leader's speculative rows against a model, the deduplication table, and the codec of the group messages. */
#include "core/linearizable/group/group_table.h"
#include "core/linearizable/group/leader/group_dedup.h"

#include "base/err.h"
#include "core/linearizable/data/data_effects.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/data/data_txn.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define KEYS    40
#define ENTRIES 4

/* A row's value is one byte; 0 means that the row does not exist. */
struct model {
    uint8_t value[KEYS];
};

static struct model applied;
static uint8_t cursor;

/* In order: two spaces, eight tables in each of four epochs, and later spaces. */
static struct slice key_of(uint8_t number)
{
    static struct data_row_key keys[KEYS];

    if (number < 2 || number >= 34)
        return data_row_space(&keys[number], number < 2 ? number + 1 : number);
    return data_row_table(&keys[number], (number - 2u) / 8, (number - 2u) % 8);
}

/* Of the first key at or after this one. */
static uint8_t place_of(struct slice key)
{
    uint8_t number = 0;

    while (number < KEYS && slice_compare(key_of(number), key) < 0)
        number++;
    return number;
}

static int disk_get(void *context, struct slice key, struct slice *value)
{
    uint8_t number = place_of(key);

    (void)context;
    if (number == KEYS || !slice_equal(key, key_of(number)) || applied.value[number] == 0)
        return -ERR_NOTFOUND;
    *value = slice_of(&applied.value[number], 1);
    return 0;
}

static int disk_move(uint8_t number, struct data_row *row)
{
    for (cursor = number; cursor < KEYS; cursor++) {
        row->key = key_of(cursor);
        if (disk_get(NULL, row->key, &row->value) == 0)
            return 0;
    }
    return -ERR_NOTFOUND;
}

static int disk_seek(void *context, struct slice key, struct data_row *row)
{
    (void)context;
    return disk_move(place_of(key), row);
}

static int disk_next(void *context, struct data_row *row)
{
    (void)context;
    return disk_move(cursor + 1, row);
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

    assert_int_equal(group_rows_get(rows, key_of(key), &value),
                     model->value[key] != 0 ? 0 : -ERR_NOTFOUND);
    if (model->value[key] != 0)
        assert_int_equal(value.data[0], model->value[key]);
    int rc = group_rows_seek(rows, key_of(key), &row);

    for (; key < KEYS; key++) {
        if (model->value[key] == 0)
            continue;
        assert_int_equal(rc, 0);
        assert_true(slice_equal(row.key, key_of(key)));
        assert_int_equal(row.value.data[0], model->value[key]);
        rc = group_rows_next(rows, &row);
    }
    assert_int_equal(rc, -ERR_NOTFOUND);
}

static unsigned bulks_taken;

static void change_in_bulk(struct group_rows *rows, struct model *model, struct rand *r)
{
    uint8_t first = (uint8_t)rand_below(r, KEYS - 6), end = (uint8_t)(first + 1 + rand_below(r, 5));
    uint8_t value = rand_below(r, 2) == 0 ? 0 : (uint8_t)(1 + rand_below(r, 255));
    const struct stored_value stored = stored_value_plain(slice_of(&value, 1));
    struct row_batch_writer writer;
    struct buf batch = {0};

    row_batch_begin(&writer, &batch);
    for (uint8_t key = first; key < end; key++)
        row_batch_add(&writer, key_of(key), &stored);
    assert_int_equal(row_batch_end(&writer), 0);
    int rc = group_rows_add_bulk(
        rows, &(struct data_effect){value != 0 ? DATA_EFFECT_BATCH : DATA_EFFECT_DELETE_SPAN,
                                    {key_of(first), value != 0 ? buf_slice(&batch) : key_of(end)}});

    assert_in_range(rc, 0, DATA_DECLINED);
    if (rc == 0)
        memset(model->value + first, value, (size_t)(end - first));
    bulks_taken += rc == 0;
    buf_free(&batch);
}

static void change_rows(struct group_rows *rows, struct model *model, struct rand *r)
{
    for (uint64_t n = rand_below(r, 4); n > 0; n--)
        change_in_bulk(rows, model, r);
    for (uint64_t n = rand_below(r, 12); n > 0; n--) {
        uint8_t key = (uint8_t)rand_below(r, KEYS);
        uint8_t value = rand_below(r, 3) != 0 ? 0 : (uint8_t)(1 + rand_below(r, 255));

        model->value[key] = value;
        assert_int_equal(value == 0 ? group_rows_delete(rows, key_of(key))
                                    : group_rows_put(rows, key_of(key), slice_of(&value, 1)),
                         0);
        /* A seek sorts the rows, and some should stay unsorted. */
        if (rand_below(r, 8) == 0)
            expect_rows_from(rows, model, (uint8_t)rand_below(r, KEYS));
    }
}

static int apply_effect(void *arg, const struct data_effect *effect)
{
    uint8_t key = place_of(effect->row.key);

    (void)arg;
    if (effect->kind == DATA_EFFECT_DELETE_SPAN)
        memset(applied.value + key, 0, (size_t)(place_of(effect->row.value) - key));
    else
        applied.value[key] = effect->kind == DATA_EFFECT_PUT ? effect->row.value.data[0] : 0;
    return 0;
}

static void apply(struct buf *effects)
{
    struct slice rest = buf_slice(effects);
    struct data_effect effect;
    bool seen[KEYS] = {false};

    assert_int_equal(data_effects_expand(rest, apply_effect, NULL), 0);
    while (data_effects_next_logged(&rest, &effect) == 0) {
        if (data_effect_is_bulk(&effect))
            continue;
        assert_false(seen[place_of(effect.row.key)]);
        seen[place_of(effect.row.key)] = true;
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
    assert_true(bulks_taken > 1000);
}

static void the_seeks_of_background_steps_sort_no_rows_of_clients(void **state)
{
    struct group_rows rows = empty_rows();
    struct data_row_key key;
    struct data_row row;

    (void)state;
    assert_int_equal(group_rows_put(&rows, data_row_elements(&key, 1, 7), slice_str("v")), 0);
    assert_int_equal(group_rows_put(&rows, data_row_garbage(&key, 1, 6), slice_str("")), 0);
    assert_int_equal(group_rows_seek(&rows, data_row_table(&key, 1, DATA_TABLE_GARBAGE), &row), 0);
    assert_int_equal(group_rows_next(&rows, &row), -ERR_NOTFOUND);
    assert_int_equal(rows.unsorted_count, 2);
    assert_int_equal(group_rows_seek(&rows, data_row_table(&key, 0, DATA_TABLE_GARBAGE), &row), 0);
    assert_true(slice_equal(row.value, slice_str("v")));
    group_rows_free(&rows);
}

static void a_row_is_rewritten_in_place_only_within_its_transaction(void **state)
{
    struct group_rows rows = empty_rows();
    struct slice key = slice_str("k"), value;

    (void)state;
    assert_int_equal(group_rows_put(&rows, key, slice_str("old")), 0);
    const struct group_change *savepoint = group_rows_savepoint(&rows);

    group_rows_begin(&rows);
    assert_false(group_rows_rewrite(&rows, key, slice_str("new")));
    assert_int_equal(group_rows_put(&rows, key, slice_str("1")), 0);
    assert_false(group_rows_rewrite(&rows, key, slice_str("1234")));
    assert_int_equal(group_rows_put(&rows, key, slice_str("1234")), 0);
    size_t bytes = rows.bytes;

    assert_true(group_rows_rewrite(&rows, key, slice_str("123456")));
    assert_int_equal(rows.bytes, bytes);
    assert_int_equal(group_rows_get(&rows, key, &value), 0);
    assert_true(slice_equal(value, slice_str("123456")));
    assert_int_equal(group_rows_delete(&rows, key), 0);
    assert_false(group_rows_rewrite(&rows, key, slice_str("")));
    group_rows_undo(&rows, savepoint);
    assert_int_equal(group_rows_get(&rows, key, &value), 0);
    assert_true(slice_equal(value, slice_str("old")));
    group_rows_free(&rows);
}

static void the_index_grows_for_a_large_transaction_and_shrinks_after_it(void **state)
{
    struct group_rows rows = empty_rows();
    uint8_t key[4];

    (void)state;
    for (uint32_t i = 0; i < 140000; i++) {
        store_le32(key, i);
        assert_int_equal(group_rows_delete(&rows, slice_of(key, sizeof key)), 0);
    }
    assert_true(rows.bucket_count > rows.row_count);
    group_rows_undo(&rows, NULL);
    assert_true(rows.bucket_count < 10000);
    group_rows_free(&rows);
}

/* Log the replies of the requests from `first` to `last`, in steps of two. Each is its number. */
static void log_run(struct group_rows *rows, uint64_t session_id, uint8_t first, uint8_t last,
                    uint64_t floor, uint64_t term)
{
    struct group_dedup dedup;
    struct group_dedup_plan plan = {0};
    struct buf run = {0};

    assert_int_equal(group_dedup_load(rows, session_id, &dedup), 0);
    assert_int_equal(group_dedup_plan(rows, &dedup, floor, 2, &plan), 0);
    for (uint8_t n = first; n <= last; n += 2)
        assert_int_equal(group_dedup_add(&dedup, &run, n, (struct group_item){0, slice_of(&n, 1)}),
                         0);
    dedup.term = dedup.time_ms = term;
    assert_int_equal(group_dedup_store(rows, &dedup, &run, &plan), 0);
    buf_free(&run);
}

static void a_reply_is_kept_until_its_forwarder_has_it(void **state)
{
    struct group_rows rows = empty_rows();
    struct group_dedup_cursor at = {0};
    struct group_dedup dedup;
    struct group_item reply;

    (void)state;
    log_run(&rows, 9, 1, 3, 1, 5);
    log_run(&rows, 9, 5, 9, 1, 5);
    log_run(&rows, 9, 11, 13, 7, 5);
    assert_int_equal(group_dedup_load(&rows, 9, &dedup), 0);
    assert_int_equal(dedup.done, 13);
    for (uint8_t n = 1; n <= 14; n++) {
        bool kept = n >= 5 && n % 2 == 1;

        assert_int_equal(group_dedup_find(&rows, &dedup, &at, n, &reply), kept ? 0 : -ERR_NOTFOUND);
        if (kept)
            assert_true(slice_equal(reply.bytes, slice_of(&n, 1)));
    }
    group_rows_free(&rows);
}

static void a_full_table_forgets_its_oldest_session_and_remembers_its_term(void **state)
{
    struct group_rows rows = empty_rows();
    struct group_dedup dedup;
    struct group_dedup_plan plan = {0};

    (void)state;
    log_run(&rows, 1, 1, 1, 1, 3);
    log_run(&rows, 0x0102030405060708, 1, 1, 1, 4);
    log_run(&rows, 1, 3, 3, 1, 5);
    assert_int_equal(group_dedup_plan(&rows, &(struct group_dedup){0}, 1, 2, &plan), 0);
    assert_int_equal(plan.horizon, 0);
    log_run(&rows, 3, 1, 1, 1, 6);
    assert_int_equal(group_dedup_plan(&rows, &(struct group_dedup){0}, 1, 2, &plan), 0);
    assert_int_equal(plan.horizon, 4);
    assert_int_equal(group_dedup_load(&rows, 0x0102030405060708, &dedup), 0);
    assert_false(dedup.exists);
    assert_int_equal(group_dedup_load(&rows, 1, &dedup), 0);
    assert_int_equal(dedup.done, 3);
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

/* A disk with the rows many_key(long_deleted) to many_key(LONG_ROWS - 1). It misses a page when `moves_left` ends. */
enum { LONG_ROWS = 30000 };
static uint8_t long_key[4];
static uint32_t long_deleted, long_at, long_moves, moves_left;

static int move_long(uint32_t to, struct data_row *row)
{
    long_moves++;
    if (moves_left > 0 && --moves_left == 0)
        return -ERR_COLD;
    to = to < long_deleted ? long_deleted : to;
    *row = (struct data_row){many_key(long_key, long_at = to), slice_str("disk")};
    return to < LONG_ROWS ? 0 : -ERR_NOTFOUND;
}

static uint32_t number_of(struct slice key)
{
    return __builtin_bswap32(load_le32(key.data)) & INT32_MAX;
}

static int seek_long(void *context, struct slice key, struct data_row *row)
{
    (void)context;
    return move_long(number_of(key) + (key.len > sizeof long_key), row);
}

static int next_long(void *context, struct data_row *row)
{
    (void)context;
    return move_long(long_at + 1, row);
}

static struct group_rows long_rows(void)
{
    static const struct group_disk long_disk = {.seek = seek_long, .next = next_long};
    struct group_rows rows = {.disk = &long_disk};

    rand_seed(&rows.rand, 1);
    long_deleted = long_moves = moves_left = 0;
    return rows;
}

static uint32_t first_from(struct group_rows *rows, uint32_t from)
{
    struct data_row row;
    uint8_t key[4];

    assert_int_equal(group_rows_seek(rows, many_key(key, from), &row), 0);
    return number_of(row.key);
}

static void a_request_that_empties_many_queues_passes_each_row_once(void **state)
{
    enum { QUEUES = 100, LENGTH = LONG_ROWS / QUEUES };
    struct group_rows rows = long_rows();
    uint8_t key[4];

    (void)state;
    for (uint32_t popped = 0; popped < LENGTH - 1; popped++)
        for (uint32_t start = 0; start < LONG_ROWS; start += LENGTH) {
            assert_int_equal(first_from(&rows, start), start + popped);
            assert_int_equal(group_rows_delete(&rows, many_key(key, start + popped)), 0);
        }
    assert_in_range(long_moves, LONG_ROWS, 4 * LONG_ROWS);
    group_rows_undo(&rows, NULL);
    assert_int_equal(first_from(&rows, 0), 0);
    group_rows_free(&rows);
}

static int seek_bounded(void *rows, struct slice key, struct data_row *row)
{
    return group_rows_seek_bounded(rows, key, row);
}

static int next_bounded(void *rows, struct data_row *row)
{
    return group_rows_next_bounded(rows, row);
}

static int pause_result;
static uint32_t moves_at_pause;

static int check_pause(void *rows, uint64_t work)
{
    assert_in_range(long_moves - moves_at_pause, 1, DATA_DELETED_ROWS + 2);
    assert_true(work >= (uint64_t)(long_moves - moves_at_pause - 2) * DATA_ACCESS_WORK);
    moves_at_pause = long_moves;
    if (pause_result == DATA_PAUSED)
        ((struct group_rows *)rows)->cursor = (struct group_overlay_cursor){0};
    return pause_result;
}

/* Scan a disk of which one row in `step` is left. Returns how many rows the transaction has found. */
static uint32_t scan_sparse(uint32_t step, struct slice prefix, int on_pause)
{
    struct group_rows rows = long_rows();
    const struct data_keyspace keyspace = {.context = &rows,
                                           .seek = seek_bounded,
                                           .next = next_bounded,
                                           .pause = check_pause,
                                           .pause_work = DATA_DELETED_ROWS * DATA_ACCESS_WORK};
    struct data_txn txn = {.keyspace = &keyspace, .read_limit = UINT64_MAX};
    struct data_row row;
    uint32_t count = 0;
    uint8_t key[4];

    pause_result = on_pause;
    moves_at_pause = 0;
    for (uint32_t i = 0; i < LONG_ROWS; i++)
        if (i % step != step - 1)
            assert_int_equal(group_rows_delete(&rows, many_key(key, i)), 0);
    for (bool more = data_txn_seek(&txn, prefix, many_key(key, 0), &row); more;
         more = data_txn_next(&txn, prefix, &row))
        assert_int_equal(number_of(row.key), ++count * step - 1);
    assert_int_equal(txn.error, on_pause < 0 ? on_pause : 0);
    assert_in_range(long_moves - moves_at_pause, 0, DATA_DELETED_ROWS + 2);
    group_rows_free(&rows);
    return count;
}

static void a_transaction_pauses_among_deleted_rows_and_can_give_up(void **state)
{
    const struct slice all = {0};
    uint8_t key[4];

    (void)state;
    for (int on_pause = 0; on_pause <= DATA_PAUSED; on_pause++) {
        assert_int_equal(scan_sparse(LONG_ROWS, all, on_pause), 1);
        assert_int_equal(scan_sparse(LONG_ROWS + 1, all, on_pause), 0);
        assert_int_equal(scan_sparse(1000, all, on_pause), LONG_ROWS / 1000);
    }
    assert_int_equal(scan_sparse(LONG_ROWS, all, -ERR_AGAIN), 0);
    assert_int_equal(long_moves, DATA_DELETED_ROWS);
    /* Deleted rows beyond the prefix end the seek. */
    assert_int_equal(scan_sparse(LONG_ROWS, slice_of(many_key(key, 0).data, 3), 0), 0);
    assert_int_equal(long_moves, DATA_DELETED_ROWS);
}

static void reads_between_commits_do_not_pass_the_deletes_in_flight_again(void **state)
{
    enum { PER_ENTRY = 100, IN_FLIGHT = 50 };
    struct group_rows rows = long_rows();
    struct buf effects = {0};
    uint8_t key[4];

    (void)state;
    rows.slice_bytes = 256 << 10;
    for (uint32_t index = 1, deleted = 0; deleted + PER_ENTRY < LONG_ROWS; index++) {
        const struct group_change *logged = group_rows_savepoint(&rows);

        while (deleted < index * PER_ENTRY)
            assert_int_equal(group_rows_delete(&rows, many_key(key, deleted++)), 0);
        assert_int_equal(group_rows_log(&rows, &logged, index, false, &effects), 0);
        assert_int_equal(first_from(&rows, 0), deleted);
        if (index <= IN_FLIGHT)
            continue;
        long_deleted += PER_ENTRY;
        group_rows_retire(&rows, index - IN_FLIGHT);
        finish_work(&rows);
        assert_in_range(rows.row_count, 1, (2 * IN_FLIGHT + 1) * PER_ENTRY);
    }
    assert_in_range(long_moves, LONG_ROWS, 3 * LONG_ROWS);
    buf_free(&effects);
    group_rows_free(&rows);
}

static void seeks_from_anywhere_jump_over_deleted_rows(void **state)
{
    enum { STRIDE = 7919, SEEKS = 1000, MIDDLE = LONG_ROWS / 2 };
    struct group_rows rows = long_rows();
    struct data_row row;
    uint8_t key[4];

    (void)state;
    for (uint32_t i = 0; i < LONG_ROWS - 1; i++)
        assert_int_equal(group_rows_delete(&rows, many_key(key, i * STRIDE % (LONG_ROWS - 1))), 0);
    /* A seek that has missed a page goes on where it stopped. */
    do
        moves_left = 100;
    while (group_rows_seek(&rows, many_key(key, 0), &row) == -ERR_COLD &&
           long_moves < 2 * LONG_ROWS);
    assert_in_range(long_moves, LONG_ROWS, LONG_ROWS + LONG_ROWS / 10);
    long_moves = moves_left = 0;
    const struct group_change *savepoint = group_rows_savepoint(&rows);

    assert_int_equal(group_rows_put(&rows, many_key(key, MIDDLE), slice_str("back")), 0);
    for (uint32_t i = 0; i < SEEKS; i++) {
        uint32_t from = i * STRIDE % LONG_ROWS;

        assert_int_equal(first_from(&rows, from), from <= MIDDLE ? MIDDLE : LONG_ROWS - 1);
    }
    group_rows_undo(&rows, savepoint);
    assert_int_equal(first_from(&rows, 0), LONG_ROWS - 1);
    assert_in_range(long_moves, SEEKS, 3 * (SEEKS + 1));
    group_rows_free(&rows);
}

static void queued_rows_come_and_go_in_any_order(void **state)
{
    enum { ROWS = 200 };
    struct group_overlay overlay = {0};
    struct group_overlay_queue queue = {0};
    struct group_overlay_row *rows[ROWS];
    bool listed[ROWS] = {false};
    struct rand r;

    (void)state;
    rand_seed(&r, 1);
    for (unsigned i = 0; i < ROWS; i++) {
        const uint8_t key[12] = {[9] = (uint8_t)(i / 3)}; /* some are prefixes of others */
        unsigned levels = group_overlay_levels(rand_next(&r));

        rows[i] = malloc(sizeof *rows[i] + group_overlay_tail(levels, sizeof key));
        assert_non_null(rows[i]);
        group_overlay_init_row(rows[i], levels, slice_of(key, 10 + i % 3));
    }
    for (unsigned round = 0; round < 1000; round++) {
        for (uint64_t changes = rand_below(&r, 50); changes > 0; changes--) {
            uint64_t i = rand_below(&r, round % 2 ? ROWS : 20);

            group_overlay_enqueue(&overlay, &queue, rows[i]);
            listed[i] = !listed[i];
        }
        group_overlay_drain(&overlay, &queue);
        for (unsigned level = 0; level < GROUP_OVERLAY_LEVELS; level++) {
            const struct group_overlay_row *row = overlay.heads[level];

            assert_int_equal(row != NULL, level < overlay.levels);
            for (unsigned i = 0; i < ROWS; i++) {
                if (!listed[i] || rows[i]->levels <= level)
                    continue;
                assert_ptr_equal(row, rows[i]);
                row = rows[i]->next[level];
            }
            assert_null(row);
        }
    }
    for (unsigned i = 0; i < ROWS; i++)
        free(rows[i]);
}

static void the_keys_of_a_request_are_guessed_from_any_prefix_of_it(void **state)
{
    struct slice argv[] = {slice_str("MSET"), slice_str("a"), slice_str("1"), slice_str("b"),
                           slice_str("2"),    slice_str("c"), slice_str("3")};
    struct slice keys[4];
    struct buf request = {0};

    (void)state;
    assert_int_equal(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0), 0);
    assert_int_equal(data_request_add_command(&request, 7, argv), 0);
    for (size_t len = 0; len <= buf_len(&request); len++) {
        uint32_t count = data_request_guess_keys(slice_of(buf_head(&request), len), keys, 4);

        assert_true(len < buf_len(&request) ? count <= 3 : count == 3);
        for (uint32_t i = 0; i < count; i++)
            assert_true(slice_equal(keys[i], argv[1 + 2 * i]));
    }
    assert_int_equal(data_request_guess_keys(buf_slice(&request), keys, 2), 2);
    memcpy(buf_head(&request) + 4, "SADD", 4);
    assert_int_equal(data_request_guess_keys(buf_slice(&request), keys, 4), 1);
    assert_true(data_request_guess_member(buf_slice(&request), true, keys));
    assert_true(slice_equal(keys[0], argv[2]));
    buf_clear(&request);
    assert_int_equal(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0), 0);
    assert_int_equal(data_request_add_command(&request, 4, argv), 0);
    for (size_t len = 0; len <= buf_len(&request); len++)
        assert_int_equal(data_request_guess_member(slice_of(buf_head(&request), len), true, keys),
                         len == buf_len(&request));
    assert_true(slice_equal(keys[0], argv[3]));
    buf_free(&request);
}

/* Nodes of different versions exchange these bytes. */
static void a_message_has_fixed_bytes_and_no_prefix_of_it_is_valid(void **state)
{
    static const uint8_t bytes[] = {37, 7, 0xac, 2, 15, 1, 2, 3, 2, 'h', 'i', 4};
    struct group_msg m = {GROUP_MSG_ANSWER,
                          .u.ANSWER = {300, 15, 1, 2, 3, slice_str("hi"), 4, .shard_bits = 0}};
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
        group_schedule_set(&schedule, group_id(group), times[group]);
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
        cmocka_unit_test(the_seeks_of_background_steps_sort_no_rows_of_clients),
        cmocka_unit_test(a_row_is_rewritten_in_place_only_within_its_transaction),
        cmocka_unit_test(the_index_grows_for_a_large_transaction_and_shrinks_after_it),
        cmocka_unit_test(a_reply_is_kept_until_its_forwarder_has_it),
        cmocka_unit_test(a_full_table_forgets_its_oldest_session_and_remembers_its_term),
        cmocka_unit_test(many_rows_stay_in_order_and_go_in_slices),
        cmocka_unit_test(a_request_that_empties_many_queues_passes_each_row_once),
        cmocka_unit_test(a_transaction_pauses_among_deleted_rows_and_can_give_up),
        cmocka_unit_test(reads_between_commits_do_not_pass_the_deletes_in_flight_again),
        cmocka_unit_test(seeks_from_anywhere_jump_over_deleted_rows),
        cmocka_unit_test(queued_rows_come_and_go_in_any_order),
        cmocka_unit_test(the_keys_of_a_request_are_guessed_from_any_prefix_of_it),
        cmocka_unit_test(a_message_has_fixed_bytes_and_no_prefix_of_it_is_valid),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

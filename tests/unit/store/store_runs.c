/* Sorted runs against a model, and what they cost in pages. */
#include "tests/unit/kit/runs_kit.h"

#include "store/lmdb/lmdb_copy.h"

struct shape {
    uint64_t ranges, pages, most_runs, most_depth;
    uint64_t large, value_pages, saved_bytes;
    uint64_t users[RUNS_DICTIONARIES], dictionaries;
};

/* The ranges must cover all keys, and add up to the table's sizes. */
static void check_ranges(struct runs_view *v, enum lmdb_db db, struct shape *shape)
{
    struct runs_table rest = *runs_table(v, db);
    struct run_key key = {0}, upper = {0};
    struct runs_range r;

    do {
        assert_int_equal(runs_view_range(v, db, run_key_slice(&key), &r), 0);
        assert_true(slice_equal(run_key_slice(&r.lower), run_key_slice(&upper)));
        assert_true(r.count > 0 || r.upper.len == 0);
        upper = r.upper;
        rest.runs -= r.count;
        rest.bytes -= runs_range_bytes(&r);
        rest.garbage -= r.garbage;
        shape->ranges++;
        shape->value_pages += runs_range_values(&r).pages;
        shape->saved_bytes += runs_range_values(&r).saved_bytes;
        for (int slot = 0; slot < RUNS_DICTIONARIES; slot++)
            shape->users[slot] += runs_range_values(&r).dictionaries >> slot & 1;
        shape->most_runs = max_u64(shape->most_runs, r.count);
        for (uint32_t i = 0; i < r.count; i++) {
            shape->pages += r.runs[i].pages;
            shape->most_depth = max_u64(shape->most_depth, r.runs[i].depth);
        }
    } while (runs_range_following(&r, &key));
    assert_true(upper.len == 0 && rest.runs == 0 && rest.bytes == 0 && rest.garbage == 0);
    assert_int_equal(rest.rows, live_rows(&kit.tables[db]));
}

static void count_bodies(struct runs_view *v, struct shape *shape)
{
    struct runs_cursor c = {.view = v, .table = LMDB_DATA, .scrubs = true};
    uint64_t saved = 0;
    struct slice key;

    for (int rc = runs_seek(&c, slice_str(""), &key); rc == 0; rc = runs_next(&c, &key)) {
        const struct run_row *row = run_merge_row(&c.merge);
        struct packed_value p = {0};

        ASSERT(row->kind != RUN_PACKED || packed_value_decode(row->value, &p) == 0);
        ASSERT(!p.has_dictionary || runs_range_values(&c.range).dictionaries >> p.slot & 1);
        size_t pages = packed_value_body_pages(&p);

        shape->large += row->kind == RUN_LARGE || (p.body_len > 0 && pages == 0);
        shape->value_pages += pages;
        saved += pages > 0 ? packed_value_saved_bytes(&p) : 0;
    }
    assert_int_equal(v->state.saved_in_long_values, saved);
}

static void count_dictionary_pages(struct runs_view *v, struct shape *shape)
{
    for (int slot = 0; slot < RUNS_DICTIONARIES; slot++) {
        const struct runs_dictionary *d = &v->state.dictionaries[slot];

        assert_int_equal(d->ranges, shape->users[slot]);
        shape->pages += (d->len + PACKED_PAGE - 1) / PACKED_PAGE;
        shape->value_pages += (d->len + PACKED_PAGE - 1) / PACKED_PAGE;
    }
    shape->dictionaries = count_dictionaries(v);
    assert_int_equal(runs_check_dictionaries(v), 0);
}

/* After a batch that has succeeded, the file has no row that nothing refers to. */
static struct shape check_no_leak(void)
{
    const struct table *data = &kit.tables[LMDB_DATA];
    struct shape shape = {0};
    struct runs_view *v;

    assert_int_equal(lmdb_write_begin(kit.env), 0);
    assert_int_equal(runs_writer(kit.env, &v), 0);
    for (enum lmdb_db db = 0; (int)db < RUNS_MIXED_TABLES; db++)
        check_ranges(v, db, &shape);
    if (v->state.is_packed)
        count_bodies(v, &shape);
    count_dictionary_pages(v, &shape);
    for (uint32_t k = 0; !v->state.is_packed && k < data->count; k++)
        shape.large +=
            data->versions[k] != 0 && value_len_of(data, data->versions[k]) > RUN_VALUE_MAX;
    assert_int_equal(lmdb_write_count(kit.env, LMDB_RANGES), shape.ranges + 1);
    assert_int_equal(lmdb_write_count(kit.env, LMDB_PAGES), shape.pages);
    assert_int_equal(lmdb_write_count(kit.env, LMDB_VALUES), shape.large);
    assert_int_equal(lmdb_write_count(kit.env, LMDB_VALUE_PAGES), shape.value_pages);
    assert_int_equal(v->state.saved_in_runs, shape.saved_bytes);
    lmdb_write_abort(kit.env);
    return shape;
}

static void check_everything(void)
{
    struct runs_view *v = newest_view();

    for (const struct table *t = kit.tables; t < kit.tables + RUNS_MIXED_TABLES; t++) {
        assert_true(t->count == 0 || scrub(v, t) == 0);
        for (uint32_t k = 0; k < t->count; k++)
            assert_int_equal(check_get(v, t, k), 0);
    }
    assert_int_equal(rows_lost_in_salvage(), 0);
    assert_int_equal(lmdb_write_check(kit.env), 0);
}

/* The same keys are read in all snapshots, so a result that outlived its own would show. */
static void check_sample(struct runs_view *v, const struct table *t)
{
    struct runs_view *views[LIMIT_PREFETCH];
    struct slice keys[LIMIT_PREFETCH];
    uint32_t stride = t->count / LIMIT_PREFETCH;

    for (uint32_t i = 0; i < LIMIT_PREFETCH; i++) {
        views[i] = v;
        keys[i] = t->keys[(size_t)i * stride];
    }
    if (v->trees != NULL)
        runs_prefetch(views, keys, draw(LIMIT_PREFETCH + 1));
    for (uint32_t i = 0; i < LIMIT_PREFETCH; i++) {
        assert_int_equal(check_get(v, t, i * stride), 0);
        assert_int_equal(check_get(v, t, draw(t->count)), 0);
    }
    for (int i = 0; i < 6; i++) {
        struct runs_cursor c = {.view = v, .stop_every = draw(2) * draw(40)};

        assert_int_equal(check_scan(&c, t, draw(2) * draw(t->count), 1 + draw(30)), 0);
    }
}

static void check_writer(const struct table *t)
{
    struct runs_view *v;

    assert_int_equal(runs_writer(kit.env, &v), 0);
    check_sample(v, t);
}

/* The model test. */

static struct table copy_of(const struct table *t)
{
    struct table copy = *t;

    copy.versions = calloc(t->count, sizeof *t->versions);
    memcpy(copy.versions, t->versions, t->count * sizeof *t->versions);
    return copy;
}

/* Scattered changes, a stretch of puts or of deletes, or pops from the head. */
static struct changes draw_changes(const struct table *t)
{
    uint32_t from = draw(t->count), len = 1 + draw(t->count >> draw(6)), kind = draw(8);

    if (kind < 4)
        return (struct changes){draw(2) * from + draw(50), t->count, 1 + draw(60), 25};
    if (kind == 7)
        for (from = 0; from < t->count && t->versions[from] == 0;)
            from++;
    return (struct changes){from, (uint32_t)min_u64(from + len, t->count), 1, kind < 6 ? 0 : 100};
}

/* It changes two tables, and may fail before or after runs_finish(). Returns whether it has committed. */
static bool write_random_batch(void)
{
    uint32_t first = draw(RUNS_MIXED_TABLES),
             second = (first + 1 + draw(RUNS_MIXED_TABLES - 1)) % RUNS_MIXED_TABLES;
    struct table after[] = {copy_of(&kit.tables[first]), copy_of(&kit.tables[second])};
    int err = draw(12) == 0 ? -ERR_IO : 0;
    bool commits = err == 0 && draw(12) != 0;
    struct runs_batch *b;

    assert_int_equal(runs_begin(&b, kit.env, &kit.options), 0);
    for (struct table *t = after; t < after + 2; t++) {
        struct changes c = draw_changes(t);

        if (draw(150) == 0) {
            runs_clear(b, t->db);
            memset(t->versions, 0, t->count * sizeof *t->versions);
        }
        add_changes(b, t, &c);
    }
    check_writer(&kit.tables[first]);
    assert_int_equal(runs_finish(b, err), err);
    if (err == 0)
        check_writer(&after[0]);
    if (commits)
        assert_int_equal(lmdb_write_commit_early(kit.env), 0);
    else if (err == 0)
        lmdb_write_abort(kit.env);
    for (struct table *t = after; t < after + 2; t++) {
        if (commits)
            memcpy(kit.tables[t->db].versions, t->versions, t->count * sizeof *t->versions);
        free(t->versions);
    }
    return commits;
}

static void merge_random_range(void)
{
    const struct table *t = &kit.tables[draw(RUNS_MIXED_TABLES)];
    struct runs_place place = {.table = t->db};

    run_key_set(&place.key, t->keys[draw(t->count)]);
    assert_int_equal(runs_merge(kit.env, &kit.options, &place, &(uint64_t){0}), 0);
}

/* Returns whether the copy has replaced the file. */
static bool advance_copy(struct lmdb_copy **copy)
{
    struct lmdb_env *old = kit.env;

    if (*copy == NULL)
        assert_int_equal(lmdb_copy_begin(copy, old, kit.dir), 0);
    int err = lmdb_copy_step(*copy, 1u << (10 + draw(12)), &(uint64_t){0});

    if (err == -ERR_AGAIN)
        return false;
    assert_int_equal(err, 0);
    assert_int_equal(lmdb_copy_switch(*copy, &kit.env, &(uint64_t){0}), 0);
    lmdb_copy_end(*copy);
    *copy = NULL;
    lmdb_env_close(old);
    lmdb_env_make_room(kit.env, MAP_BYTES);
    return true;
}

static void write_under_a_reader(struct shape *most)
{
    struct table old = copy_of(&kit.tables[draw(2) * draw(RUNS_MIXED_TABLES)]);
    struct runs_view *v = newest_view();

    for (int i = 0; i < 5; i++) {
        kit.options.txn_bytes = 1u << (12 + draw(8));
        kit.options.batch_bytes = 1u << (14 + draw(8));
        if (write_random_batch()) {
            struct shape now = check_no_leak();

            most->ranges = max_u64(most->ranges, now.ranges);
            most->most_depth = max_u64(most->most_depth, now.most_depth);
            most->dictionaries = max_u64(most->dictionaries, now.dictionaries);
        }
        if (draw(10) == 0)
            merge_random_range();
        if (kit.copies_text)
            forget_dictionaries();
        check_sample(v, &old);
    }
    free(old.versions);
}

static void run_model(enum key_shape data_keys)
{
    struct lmdb_copy *copy = NULL;
    struct shape most = {0};

    add_table(LMDB_DATA, data_keys, 5000, 0);
    for (enum key_shape keys = KEYS_HASHED; keys <= KEYS_SHORT; keys++)
        add_table((enum lmdb_db)(1 + keys), keys, keys == KEYS_LONG ? 2000 : 5000, 0);
    for (uint32_t round = 0; round < 90 * number_from_env("SCALE") || copy != NULL; round++) {
        kit.options.space = (enum runs_space)(round / 15 % 2 * (1 + round / 30 % 2));
        if (kit.has_documents && round >= 10)
            kit.options.encoding = draw(4) == 0 ? RUNS_PACKED : RUNS_COMPRESSED;
        write_under_a_reader(&most);
        if (copy != NULL || round % 50 == 20) {
            if (advance_copy(&copy))
                check_everything();
        } else if (draw(10) == 0) {
            reopen();
        }
    }
    check_everything();
    assert_true(most.ranges >= RUNS_MIXED_TABLES + 4 && most.most_depth >= 2);
    assert_int_equal(most.dictionaries, kit.copies_text ? RUNS_DICTIONARIES : 0);
}

static void random_batches_of_hashed_keys_match_the_model(void **state)
{
    (void)state;
    run_model(KEYS_HASHED);
}

static void random_batches_of_the_longest_keys_match_the_model(void **state)
{
    (void)state;
    run_model(KEYS_LONG);
}

static void random_batches_of_compressible_values_match_the_model(void **state)
{
    (void)state;
    kit.has_documents = true;
    run_model(KEYS_HASHED);
}

static void random_batches_with_more_dictionaries_than_slots_match_the_model(void **state)
{
    (void)state;
    use_dictionaries(200, 40);
    kit.copies_text = true;
    run_model(KEYS_HASHED);
}

static void clearing_a_table_keeps_only_the_dictionaries_of_its_own_batch(void **state)
{
    struct table *t = add_table(LMDB_DATA, KEYS_HASHED, 300, 0);
    struct runs_batch *b;

    (void)state;
    use_dictionaries(200, 40);
    kit.copies_text = true;
    flush(t, (struct changes){0, t->count, 1, 0});
    assert_int_equal(check_no_leak().dictionaries, 2);
    /* The first round uses an old dictionary and a new one. */
    for (uint32_t rows = t->count, round = 0; round < 2; round++, rows = 0) {
        assert_int_equal(runs_begin(&b, kit.env, &kit.options), 0);
        runs_clear(b, t->db);
        memset(t->versions, 0, t->count * sizeof *t->versions);
        kit.last_version += 50;
        add_changes(b, t, &(struct changes){0, rows, 2, 0});
        forget_dictionaries();
        assert_true(runs_finish(b, 0) == 0 && lmdb_write_commit(kit.env) == 0);
        assert_in_range(check_no_leak().dictionaries, rows > 0 ? 2 : 0, rows > 0 ? 3 : 0);
        check_everything();
    }
}

static void clearing_a_table_keeps_only_the_packed_values_of_its_own_batch(void **state)
{
    struct table *t = add_table(LMDB_DATA, KEYS_LONG, 300, 0);
    struct runs_batch *b;

    (void)state;
    use_compression();
    flush(t, (struct changes){0, t->count, 1, 0});
    assert_int_equal(runs_begin(&b, kit.env, &kit.options), 0);
    runs_clear(b, t->db);
    memset(t->versions, 0, t->count * sizeof *t->versions);
    add_changes(b, t, &(struct changes){0, t->count, 2, 0});
    assert_true(runs_finish(b, 0) == 0 && lmdb_write_commit(kit.env) == 0);
    assert_true(check_no_leak().value_pages > 0);
    check_everything();
}

static void a_range_with_the_most_runs_still_takes_changes(void **state)
{
    struct table *t = add_table(LMDB_DATA, KEYS_HASHED, 4000, 100);

    (void)state;
    kit.options.space = RUNS_SPACE_NONE;
    for (uint32_t i = 0; i < 3 * RUN_MERGE_MAX; i++)
        flush(t, (struct changes){i, t->count, 40, 10});
    assert_int_equal(check_no_leak().most_runs, RUN_MERGE_MAX);
    check_everything();
}

static void an_aborted_creation_leaves_a_file_without_runs(void **state)
{
    struct runs_view *v;

    (void)state;
    assert_true(lmdb_write_begin(kit.env) == 0 && runs_create(kit.env) == 0);
    lmdb_write_abort(kit.env);
    assert_true(runs_reader(kit.env, &v) == 0 && v == NULL);
    assert_false(lmdb_write_has(kit.env, LMDB_RANGES));
    flush(add_table(LMDB_DATA, KEYS_HASHED, 100, 0), (struct changes){0, 100, 1, 0});
    check_everything();
}

/* Costs. */

enum { ROW_VALUE = 100, ROW_BYTES = 16 + ROW_VALUE };

static uint64_t written_bytes(void)
{
    return newest_view()->state.next_page * RUN_PAGE;
}

static uint64_t stored_bytes(void)
{
    return check_no_leak().pages * RUN_PAGE;
}

/* In the end a B-tree would write a page for each row, which is 35 bytes per byte. */
static void write_amplification_grows_slowly_with_the_table(void **state)
{
    enum { FLUSHES = 128, ROWS = 1500 };
    struct table *t = add_table(LMDB_DATA, KEYS_HASHED, FLUSHES * ROWS, ROW_VALUE);

    (void)state;
    for (uint32_t flushes = 0, end = 8, most = 4; end <= FLUSHES; end *= 4, most++) {
        uint64_t before = written_bytes(), bytes = (uint64_t)(end - flushes) * ROWS * ROW_BYTES;

        for (; flushes < end; flushes++)
            flush(t, (struct changes){flushes, t->count, FLUSHES, 0});
        assert_in_range(written_bytes() - before, bytes, most * bytes);
    }
    assert_in_range(stored_bytes(), 1, t->count * ROW_BYTES * 5 / 4);
}

static void overwrites_and_deletes_return_their_pages(void **state)
{
    enum { KEYS = 30000, FLUSHES = 20, BYTES = KEYS * ROW_BYTES };
    struct table *t = add_table(LMDB_DATA, KEYS_HASHED, KEYS, ROW_VALUE);

    (void)state;
    for (uint32_t i = 0; i < 3 * FLUSHES; i++) {
        flush(t, (struct changes){i % FLUSHES, KEYS, FLUSHES, 0});
        assert_in_range(stored_bytes(), 1, 2 * BYTES);
    }
    for (uint32_t left = FLUSHES - 1; left > 0; left--) {
        flush(t, (struct changes){left, KEYS, FLUSHES, 100});
        assert_in_range(stored_bytes(), 1, 2 * BYTES / FLUSHES * left);
    }
    for (struct runs_place place = {0}; (int)place.table < RUNS_TABLES;)
        assert_int_equal(runs_merge(kit.env, &kit.options, &place, &(uint64_t){0}), 0);
    assert_in_range(check_no_leak().ranges, RUNS_MIXED_TABLES, RUNS_MIXED_TABLES + 2);
    assert_int_equal(runs_measure(kit.env).garbage_bytes, 0);
    check_everything();
    flush(t, (struct changes){0, KEYS, FLUSHES, 100});
    assert_int_equal(stored_bytes(), 0);
}

/* How many tombstones does a seek pass one by one? */
static uint32_t count_passed(struct runs_view *v, struct slice from)
{
    struct runs_cursor c = {.view = v, .stop_every = 32};
    uint32_t passed = 0;
    struct slice key;

    for (int rc = runs_seek(&c, from, &key); rc != 0; rc = runs_next(&c, &key)) {
        assert_int_equal(rc, RUNS_DELETED);
        passed += c.stop_every;
    }
    return passed;
}

static void popping_a_queue_passes_its_tombstones_once_per_flush(void **state)
{
    enum { KEYS = 60000, LENGTH = 20000, STEP = 200, VALUE = 8, BYTES = 16 + VALUE };
    struct table *t = add_table(LMDB_DATA, KEYS_SEQUENTIAL, KEYS, VALUE);
    uint32_t passed = 0;

    (void)state;
    flush(t, (struct changes){0, LENGTH, 1, 0});
    for (uint32_t head = 0; head + LENGTH < KEYS; head += STEP) {
        flush(t, (struct changes){head, head + STEP, 1, 100});
        flush(t, (struct changes){head + LENGTH, head + LENGTH + STEP, 1, 0});
        passed += count_passed(newest_view(), t->keys[0]);
        assert_int_equal(count_passed(newest_view(), t->keys[0]), 0);
    }
    assert_in_range(passed, 1, 5 * KEYS);
    assert_in_range(written_bytes(), 1, 10 * KEYS * BYTES);
    assert_in_range(stored_bytes(), 1, 2 * LENGTH * BYTES);
    check_everything();
}

static void many_queues_in_one_range_ask_for_its_merge(void **state)
{
    enum { QUEUES = 2 * RUNS_GAPS, LENGTH = 500, KEYS = QUEUES * LENGTH };
    struct table *t = add_table(LMDB_DATA, KEYS_SEQUENTIAL, KEYS, 1);
    struct runs_place place;

    (void)state;
    flush(t, (struct changes){0, KEYS, 1, 0});
    for (uint32_t head = 0; head < KEYS; head += LENGTH)
        flush(t, (struct changes){head, head + 40, 1, 100});
    for (uint32_t head = 0, passed = 0; !runs_take_costly_range(newest_view(), &place);
         head += LENGTH) {
        passed += count_passed(newest_view(), t->keys[head % KEYS]);
        assert_in_range(passed, head / LENGTH, 2 * KEYS);
    }
    assert_int_equal(runs_merge(kit.env, &kit.options, &place, &(uint64_t){0}), 0);
    assert_int_equal(count_passed(newest_view(), t->keys[0]), 0);
    check_everything();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(random_batches_of_hashed_keys_match_the_model),
        TEST(random_batches_of_the_longest_keys_match_the_model),
        TEST(random_batches_of_compressible_values_match_the_model),
        TEST(random_batches_with_more_dictionaries_than_slots_match_the_model),
        TEST(clearing_a_table_keeps_only_the_dictionaries_of_its_own_batch),
        TEST(clearing_a_table_keeps_only_the_packed_values_of_its_own_batch),
        TEST(a_range_with_the_most_runs_still_takes_changes),
        TEST(an_aborted_creation_leaves_a_file_without_runs),
        TEST(write_amplification_grows_slowly_with_the_table),
        TEST(overwrites_and_deletes_return_their_pages),
        TEST(popping_a_queue_passes_its_tombstones_once_per_flush),
        TEST(many_queues_in_one_range_ask_for_its_merge),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

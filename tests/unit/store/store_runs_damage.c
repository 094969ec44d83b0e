/* Reads, merges and the salvage of damaged runs. The kit fails a test at any older value or missing row. */
#include "tests/unit/kit/runs_kit.h"

enum { KEYS = 600, BLOCK_ROWS = 40, LMDB_HEAD = FILE_PAGE - RUN_PAGE };

/* Bytes of the file. */
struct extent {
    uint64_t at;
    uint32_t len;
};

/* The newer runs replace and delete rows of the older ones. */
static struct table *write_layers(enum key_shape keys, uint32_t value_len)
{
    struct table *t = add_table(LMDB_DATA, keys, KEYS, value_len);

    flush(add_table(LMDB_EXPIRY, KEYS_SEQUENTIAL, 1, 1), (struct changes){0, 1, 1, 0});
    flush(t, (struct changes){0, t->count, 1, 10});
    assert_int_equal(runs_merge(kit.env, &kit.options, &(struct runs_place){0}, &(uint64_t){0}), 0);
    kit.options.space = RUNS_SPACE_NONE;
    for (uint32_t stride = 3; stride <= 5; stride++)
        flush(t, (struct changes){0, t->count, stride, 30});
    assert_true(runs_table(newest_view(), LMDB_DATA)->runs >= 4);
    return t;
}

/* Where the key and the value of a random row lie. */
static struct extent draw_row(enum lmdb_db db, struct extent *key_out)
{
    struct lmdb_cursor *c = lmdb_run_cursor(newest_view()->trees, db);
    struct extent found = {0};
    struct slice key, value;
    uint32_t seen = 0;

    for (int err = lmdb_cursor_seek(c, slice_str(""), &key, &value); err == 0;
         err = lmdb_cursor_step(c, &key, &value)) {
        if (draw(++seen) != 0)
            continue;
        found = (struct extent){(uint64_t)(value.data - c->residency.map), (uint32_t)value.len};
        if (key_out != NULL)
            *key_out = (struct extent){(uint64_t)(key.data - c->residency.map), (uint32_t)key.len};
    }
    assert_true(seen > 0);
    return found;
}

static void write_bytes(struct extent e, const uint8_t *bytes)
{
    assert_int_equal(file_write_at(lmdb_env_fd(kit.env), bytes, e.len, e.at), 0);
    reopen(); /* views remember what they have verified */
}

static void read_bytes(struct extent e, uint8_t *bytes)
{
    assert_int_equal(pread(lmdb_env_fd(kit.env), bytes, e.len, (off_t)e.at), e.len);
}

static void flip(uint64_t bit)
{
    uint8_t byte;

    read_bytes((struct extent){bit / 8, 1}, &byte);
    byte ^= (uint8_t)(1 << bit % 8);
    write_bytes((struct extent){bit / 8, 1}, &byte);
}

static bool is_corrupt(int err)
{
    assert_true(err == 0 || err == -ERR_CORRUPT);
    return err != 0;
}

/* Read in all ways. Returns whether the scrub has found damage, which it must if any read has. */
static bool read_all(const struct table *t)
{
    struct runs_view *v;
    bool found = false;

    lmdb_reader_reset(kit.env);
    if (is_corrupt(runs_reader(kit.env, &v)))
        return true;
    for (uint32_t k = 0; k < t->count; k++) {
        if (draw(4) == 0)
            runs_prefetch(&v, &t->keys[k], 1);
        found |= is_corrupt(check_get(v, t, k));
        if (draw(16) == 0)
            found |= is_corrupt(check_scan(&(struct runs_cursor){.view = v}, t, k, 2));
    }
    bool scrubbed = is_corrupt(scrub(v, t));

    assert_true(scrubbed || !found);
    return scrubbed;
}

struct outcome {
    uint64_t rounds, detected, lost, most_lost;
    bool two_bits; /* the salvage must correct the first alone */
};

static void try_flip(const struct table *t, struct extent e, struct outcome *o)
{
    uint64_t bit = 8 * e.at + draw(8 * e.len);

    flip(bit);
    bool detected = read_all(t);

    if (o->two_bits) {
        assert_int_equal(rows_lost_in_salvage(), 0);
        flip(bit ^ 1);
        detected &= read_all(t);
    }
    uint64_t lost = rows_lost_in_salvage();

    o->rounds++;
    o->detected += detected;
    o->lost += lost;
    o->most_lost = max_u64(o->most_lost, lost);
    flip(bit);
    if (o->two_bits)
        flip(bit ^ 1);
}

static bool goes_on(const struct outcome *o)
{
    return o->rounds < UINT64_C(120) * number_from_env("SCALE");
}

static void two_flipped_bits_in_a_page_cost_about_one_row(void **state)
{
    const struct table *t = write_layers(KEYS_HASHED, 100);
    struct outcome o = {.two_bits = true};

    (void)state;
    while (goes_on(&o))
        try_flip(t, draw_row(LMDB_PAGES, NULL), &o);
    assert_true(o.detected > o.rounds / 2);
    assert_in_range(o.lost, 1, 3 * o.rounds / 2);
}

static void two_flipped_bits_in_a_head_or_a_slot_cost_at_most_its_block(void **state)
{
    const struct table *t = write_layers(KEYS_SEQUENTIAL, 100);
    struct outcome o = {.two_bits = true};

    (void)state;
    while (goes_on(&o))
        try_flip(t, (struct extent){draw_row(LMDB_PAGES, NULL).at, 4u << draw(6)}, &o);
    assert_true(o.detected > o.rounds / 2);
    assert_in_range(o.most_lost, 1, BLOCK_ROWS + 5); /* a few keys pass a filter by chance */
}

static struct extent find_in_run(const struct run *r, uint32_t offset, uint32_t len)
{
    struct runs_view *v = newest_view();
    const uint8_t *page;

    assert_int_equal(v->source.page(&v->source, r->first_page + offset / RUN_PAGE, &page), 0);
    return (struct extent){(uint64_t)(page - v->trees->cursor.residency.map) + offset % RUN_PAGE,
                           len};
}

static void a_flipped_bit_in_an_index_or_a_filter_is_found_and_costs_no_row(void **state)
{
    const struct table *t = write_layers(KEYS_LONG, 400);
    struct outcome o = {0};
    struct runs_range range;

    (void)state;
    while (goes_on(&o)) {
        assert_int_equal(runs_view_range(newest_view(), t->db, t->keys[draw(t->count)], &range), 0);
        const struct run *r = &range.runs[draw(range.count)];

        try_flip(t, find_in_run(r, run_line_offset(r, draw(r->lines)), RUN_LINE), &o);
        if (r->depth > 0)
            try_flip(t, find_in_run(r, r->root, 500), &o);
        if (r->depth > 1)
            try_flip(t, find_in_run(r, r->data_pages * RUN_PAGE, 500), &o);
    }
    assert_int_equal(o.detected, o.rounds);
    assert_int_equal(o.lost, 0);
}

static void a_flipped_bit_in_a_range_or_the_state_costs_no_row(void **state)
{
    const struct table *t = write_layers(KEYS_HASHED, 800);
    struct outcome o = {0};

    (void)state;
    while (goes_on(&o)) {
        struct extent key = {0};

        try_flip(t, draw_row(LMDB_RANGES, &key), &o);
        try_flip(t, key, &o);
    }
    assert_true(o.detected > o.rounds / 4); /* other rows belong to other tables */
    assert_int_equal(o.lost, 0);
}

static void two_flipped_bits_in_a_large_value_cost_its_row(void **state)
{
    const struct table *t = write_layers(KEYS_HASHED, 0);
    struct outcome o = {.two_bits = true};

    (void)state;
    while (goes_on(&o))
        try_flip(t, draw_row(LMDB_VALUES, NULL), &o);
    assert_true(o.detected == o.rounds && o.lost == o.rounds);
}

static void two_flipped_bits_in_a_packed_value_cost_at_most_its_row(void **state)
{
    use_compression();
    const struct table *t = write_layers(KEYS_HASHED, 0);
    struct outcome o = {.two_bits = true};

    (void)state;
    while (goes_on(&o))
        try_flip(t, draw_row(draw(4) == 0 ? LMDB_VALUES : LMDB_VALUE_PAGES, NULL), &o);
    assert_true(o.detected > o.rounds / 2 && o.lost == o.detected && o.most_lost == 1);
}

static void a_flipped_bit_in_a_packed_row_or_the_id_of_a_value_page_costs_no_row(void **state)
{
    use_compression();
    const struct table *t = write_layers(KEYS_HASHED, 0);
    struct outcome o = {0};

    (void)state;
    while (goes_on(&o)) {
        struct extent key = {0};

        try_flip(t, draw_row(LMDB_PAGES, NULL), &o);
        try_flip(t, (struct extent){draw_row(LMDB_VALUE_PAGES, &key).at, PACKED_PAGE_HEAD}, &o);
        try_flip(t, key, &o);
    }
    assert_int_equal(o.lost, 0);
}

static const struct table *write_text_layers(void)
{
    use_dictionaries(UINT32_MAX, 1);
    kit.copies_text = true;
    const struct table *t = write_layers(KEYS_HASHED, 0);

    assert_int_equal(count_dictionaries(newest_view()), 1);
    return t;
}

/* The bytes in the first page of one copy. */
static struct extent find_dictionary(unsigned copy)
{
    const uint64_t first = newest_view()->state.dictionaries[0].first_pages[copy];

    return find_in_run(&(struct run){.first_page = first + (copy == 0 ? RUN_VALUE_PAGE : 0)},
                       PACKED_PAGE_HEAD, PACKED_PAGE);
}

static void a_lost_copy_of_a_dictionary_costs_no_row_and_is_replaced(void **state)
{
    const struct table *t = write_text_layers();
    const uint8_t zeros[FILE_PAGE] = {0};

    (void)state;
    /* Each round needs the copy that the one before has repaired. In the last two, LMDB's header of the page is lost too. */
    for (unsigned round = 0; round < 4; round++) {
        assert_int_equal(runs_check_dictionaries(newest_view()), 0);
        struct extent page = find_dictionary(round % 2);

        write_bytes(round < 2 ? page : (struct extent){page.at / FILE_PAGE * FILE_PAGE, FILE_PAGE},
                    zeros);
        forget_dictionaries();
        assert_false(read_all(t));
        assert_int_equal(rows_lost_in_salvage(), 0);
        assert_int_equal(runs_check_dictionaries(newest_view()), -ERR_CORRUPT);
        forget_dictionaries();
        assert_int_equal(runs_repair_dictionaries(kit.env), 0);
        assert_true(round >= 2 || lmdb_write_check(kit.env) == 0);
    }
    uint64_t commits = lmdb_env_commits(kit.env);

    assert_int_equal(runs_repair_dictionaries(kit.env), 0);
    assert_int_equal(lmdb_env_commits(kit.env), commits);
}

static void damage_in_both_copies_of_a_dictionary_gives_no_wrong_answer(void **state)
{
    const struct table *t = write_text_layers();
    const uint64_t bits[] = {8 * find_dictionary(0).at + 99, 8 * find_dictionary(1).at + 999};

    (void)state;
    flip(bits[0]);
    flip(bits[0] + 1);
    flip(bits[1]);
    forget_dictionaries();
    assert_true(read_all(t));
    assert_int_equal(runs_repair_dictionaries(kit.env), -ERR_CORRUPT);
    assert_int_equal(rows_lost_in_salvage(), 0);
    flip(bits[1] + 1);
    assert_in_range(rows_lost_in_salvage(), 1, live_rows(t) - 1);
}

static void a_flipped_bit_in_a_leaf_of_lmdb_gives_no_wrong_answer(void **state)
{
    const struct table *t = write_layers(KEYS_HASHED, 0);
    struct outcome o = {0};

    (void)state;
    while (goes_on(&o)) {
        struct extent key = {0};

        draw_row((enum lmdb_db)(LMDB_RANGES + draw(3)), &key);
        try_flip(t, (struct extent){key.at - 8, 8 + key.len + 8}, &o);
        try_flip(t, (struct extent){key.at / FILE_PAGE * FILE_PAGE, 2 * LMDB_HEAD}, &o);
    }
    assert_true(o.detected > o.rounds / 4);
}

/* The last page of a run has both rows and the filter that would show them to be missing. */
static void a_zeroed_or_misplaced_page_uncovers_no_older_row(void **state)
{
    const struct table *t = write_layers(KEYS_HASHED, 100);
    struct outcome o = {0};

    (void)state;
    for (; goes_on(&o); o.rounds++) {
        uint8_t sound[RUN_PAGE], other[RUN_PAGE] = {0};
        struct extent page = draw_row(LMDB_PAGES, NULL);

        read_bytes(page, sound);
        if (draw(2))
            read_bytes(draw_row(LMDB_PAGES, NULL), other);
        write_bytes(page, other);
        o.detected += read_all(t);
        o.lost += rows_lost_in_salvage();
        write_bytes(page, sound);
    }
    assert_true(o.detected > o.rounds / 2);
    assert_in_range(o.lost, 1, o.rounds * BLOCK_ROWS);
}

/* At some sizes, the last page of a run has only lines of its radix table, which have no checksums. */
static void the_scrub_finds_that_the_last_page_of_a_run_is_missing(void **state)
{
    struct table *t = add_table(LMDB_DATA, KEYS_HASHED, KEYS, 30);
    struct runs_batch *b;
    struct runs_view *v;
    uint8_t id[8];

    (void)state;
    for (uint32_t rows = 1; rows < KEYS; rows++) {
        assert_int_equal(runs_begin(&b, kit.env, &kit.options), 0);
        add_changes(b, t, &(struct changes){0, rows, 1, 0});
        assert_int_equal(runs_finish(b, 0), 0);
        assert_int_equal(runs_writer(kit.env, &v), 0);
        store_be64(id, v->state.next_page - 1);
        assert_int_equal(lmdb_write_del(kit.env, LMDB_PAGES, slice_of(id, sizeof id)), 0);
        int err = scrub(v, t);

        lmdb_write_abort(kit.env);
        assert_int_equal(err, -ERR_CORRUPT);
    }
}

static void a_merge_does_not_give_a_damaged_row_a_new_checksum(void **state)
{
    const struct table *t = write_layers(KEYS_HASHED, 100);
    struct runs_place place = {0};
    struct runs_range range;

    (void)state;
    kit.options.txn_bytes = RUN_PAGE;
    assert_int_equal(runs_view_range(newest_view(), t->db, t->keys[0], &range), 0);
    for (const struct run *r = range.runs; r < range.runs + range.count; r++) {
        uint64_t bit = 8 * find_in_run(r, RUN_PAGE / 2, 1).at;

        flip(bit);
        assert_int_equal(runs_merge(kit.env, &kit.options, &place, &(uint64_t){0}), -ERR_CORRUPT);
        assert_true(read_all(t));
        flip(bit);
    }
    assert_int_equal(runs_merge(kit.env, &kit.options, &place, &(uint64_t){0}), 0);
    assert_false(read_all(t));
}

/* A byte in use of a meta page, a branch or a leaf, those of the free list included. */
static uint64_t draw_structure(void)
{
    for (uint8_t header[16];;) {
        uint64_t page = draw((uint32_t)(lmdb_env_bytes(kit.env) / FILE_PAGE)), at = draw(FILE_PAGE);

        read_bytes((struct extent){page * FILE_PAGE, sizeof header}, header);
        if (page < 2 ? at < 152
                     : load_le64(header) == page && header[10] <= 2 &&
                           (at < run_load_le16(header + 12) || at >= run_load_le16(header + 14)))
            return page * FILE_PAGE + at;
    }
}

/* LMDB must not see this damage, so the file is not opened again. */
static void flip_unseen(uint64_t bit)
{
    uint8_t byte;

    read_bytes((struct extent){bit / 8, 1}, &byte);
    byte ^= (uint8_t)(1 << bit % 8);
    assert_int_equal(file_write_at(lmdb_env_fd(kit.env), &byte, 1, bit / 8), 0);
}

static uint64_t rows_lost_to(uint64_t bit)
{
    flip_unseen(bit);
    uint64_t lost = rows_lost_in_salvage();

    flip_unseen(bit);
    return lost;
}

static void a_flipped_bit_in_the_structure_of_lmdb_is_corrected(void **state)
{
    struct outcome o = {0};

    (void)state;
    write_layers(KEYS_HASHED, 100);
    for (uint64_t page = 0; page < 2; page++)
        for (uint64_t field = 8; field < 152; field += 8)
            for (uint64_t bit = 0; bit < 2; bit++)
                assert_int_equal(rows_lost_to(8 * (page * FILE_PAGE + field) + bit), 0);
    for (; goes_on(&o); o.rounds++)
        o.lost += rows_lost_to(8 * draw_structure() + draw(8)) > 0;
    assert_in_range(o.lost, 0, o.rounds / 40); /* a few flips have two explanations */
}

enum { TREE_ROWS = 300 };

static int expect_next_row(void *arg, struct slice key, struct slice value)
{
    (void)value;
    assert_true(key.len > 0);
    assert_int_equal(load_be64(key.data), (*(uint64_t *)arg)++);
    return 0;
}

static void flip_link(uint64_t at)
{
    for (uint64_t bit = 8 * at; bit < 8 * at + 7; flip_unseen(bit++)) {
        struct lmdb_salvage *file;
        uint64_t rows = 0;

        flip_unseen(bit);
        assert_int_equal(lmdb_salvage_open(&(struct lmdb_ruin){.fd = lmdb_env_fd(kit.env)}, &file),
                         0);
        assert_int_equal(lmdb_salvage_scan(file, LMDB_DATA, expect_next_row, &rows), 0);
        assert_int_equal(rows, TREE_ROWS);
        lmdb_salvage_close(file);
    }
}

static void a_flipped_bit_in_any_link_of_a_deep_tree_is_corrected(void **state)
{
    uint8_t key[400] = {0}, page[FILE_PAGE];

    (void)state;
    assert_int_equal(lmdb_write_begin(kit.env), 0);
    for (uint64_t i = 0; i < TREE_ROWS; i++) {
        store_be64(key, i);
        assert_int_equal(
            lmdb_write_put(kit.env, LMDB_DATA, slice_of(key, sizeof key), slice_str("v")), 0);
    }
    assert_int_equal(lmdb_write_commit(kit.env), 0);
    for (uint64_t at = 0; at < lmdb_env_bytes(kit.env); at += FILE_PAGE) {
        read_bytes((struct extent){at, FILE_PAGE}, page);
        const uint8_t *table = memmem(page, FILE_PAGE, "data", 4);
        bool is_branch = page[10] == 1;

        if (at / FILE_PAGE < 2)
            flip_link(at + 128); /* the main root in a meta page */
        if (table != NULL)
            flip_link(at + (uint64_t)(table - page) + 44); /* its root */
        for (size_t slot = 16; is_branch && slot < run_load_le16(page + 12); slot += 2)
            flip_link(at + run_load_le16(page + slot));
    }
}

static int refuse_row(void *arg, struct slice key, struct slice value)
{
    (void)key, (void)value;
    ++*(int *)arg;
    return -ERR_DISKFULL;
}

static void a_salvage_ends_at_its_callers_error(void **state)
{
    int calls = 0;

    (void)state;
    assert_int_equal(salvage(refuse_row, &calls), 0);
    write_layers(KEYS_HASHED, 800);
    assert_int_equal(salvage(refuse_row, &calls), -ERR_DISKFULL);
    assert_int_equal(calls, 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(two_flipped_bits_in_a_page_cost_about_one_row),
        TEST(two_flipped_bits_in_a_head_or_a_slot_cost_at_most_its_block),
        TEST(a_flipped_bit_in_an_index_or_a_filter_is_found_and_costs_no_row),
        TEST(a_flipped_bit_in_a_range_or_the_state_costs_no_row),
        TEST(two_flipped_bits_in_a_large_value_cost_its_row),
        TEST(two_flipped_bits_in_a_packed_value_cost_at_most_its_row),
        TEST(a_flipped_bit_in_a_packed_row_or_the_id_of_a_value_page_costs_no_row),
        TEST(a_lost_copy_of_a_dictionary_costs_no_row_and_is_replaced),
        TEST(damage_in_both_copies_of_a_dictionary_gives_no_wrong_answer),
        TEST(a_flipped_bit_in_a_leaf_of_lmdb_gives_no_wrong_answer),
        TEST(a_zeroed_or_misplaced_page_uncovers_no_older_row),
        TEST(the_scrub_finds_that_the_last_page_of_a_run_is_missing),
        TEST(a_merge_does_not_give_a_damaged_row_a_new_checksum),
        TEST(a_flipped_bit_in_the_structure_of_lmdb_is_corrected),
        TEST(a_flipped_bit_in_any_link_of_a_deep_tree_is_corrected),
        TEST(a_salvage_ends_at_its_callers_error),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

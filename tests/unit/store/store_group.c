/* The store of linearizable databases against a model: its log, rows, snapshots and directories. */
#include "tests/unit/store/store_group_fixture.h"

#include "core/linearizable/group/group_fragment.h"
#include "store/group/disk_replica.h"

static void random_writes_match_the_model_across_restarts(void **state)
{
    struct fixture *f = *state;
    struct rig *a = &f->a;
    struct rand rand;

    rand_seed(&rand, 1);
    start(a);
    start(&f->b);
    for (int round = 0; round < 6; round++) {
        for (int i = 0; i < 200; i++)
            rig_step(a, &f->b, &rand);
        reopen_unchanged(a);
        rig_check_rows(a, a->disk->stored.complete);
        rig_check_log(a);
        rig_catch_up(a);
    }
    assert_true(a->image.base > 1);
}

static void memory_and_log_stay_within_their_bounds(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    a->conf.keep_log_bytes = 64 << 10;
    start(a);
    for (int i = 0; i < 100; i++) {
        rig_write(a, 30);
        /* Two blocks of the log may exceed the cache's share. */
        assert_in_range(stats_of(a).memory_bytes, 1, 2 * a->conf.memory_bytes + (512 << 10));
    }
    rig_flush(a);
    rig_sync(a);
    assert_true(stats_of(a).written_bytes > 3 << 20);
    while (stats_of(a).log_bytes > 1 << 20)
        write_slowly(a, 5);
    rig_check_rows(a, a->applied);
}

static void a_long_log_is_flushed_however_large_the_memory(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    a->conf.memory_bytes = UINT64_C(64) << 30;
    a->conf.flush_age_ms = 3600000;
    a->conf.replay_bytes = 256 << 10;
    start(a);
    while (stats_of(a).written_bytes < 4 * a->conf.replay_bytes) {
        rig_write(a, 10);
        assert_true(stats_of(a).replay_bytes < a->conf.replay_bytes ||
                    stats_of(a).flushing_bytes > 0);
    }
    assert_true(stats_of(a).flushes + stats_of(a).flushing_bytes > 0);
}

static void the_log_is_kept_for_a_follower_that_needs_it(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    a->conf.keep_log_bytes = 8 << 20;
    a->log_needed = 1;
    start(a);
    while (count_files(a->conf.data_dir, "groups/1/*.log") < 2)
        write_slowly(a, 20);
    rig_write(a, 1000);
    rig_flush(a);
    assert_int_equal(a->image.base, 1);
    rig_check_log(a);
    a->log_needed = a->image.last;
    rig_turn(a);
    assert_true(a->image.base > 1);
}

/* A spare that is late lets the last segment grow, and the test would run out of entries. */
static void write_and_await_spare(struct rig *a)
{
    const struct disk_replica *replica = a->context;

    write_slowly(a, 100);
    for (rig_turn(a); replica->log.upkeep.job.busy;)
        rig_wait(a);
}

static void the_only_member_keeps_one_segment_while_it_is_idle(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    a->conf.segment_bytes = 4 << 20;
    a->conf.keep_log_bytes = 256 << 20;
    a->conf.memory_bytes = 16 << 20;
    start(a);
    struct disk_replica *replica = a->context;

    /* The log stays while it can rebuild the rows, up to a 32nd of keep_log_bytes. */
    while (a->image.base == 1)
        write_and_await_spare(a);
    assert_true(stats_of(a).written_bytes > 8 << 20);
    while (disk_log_tail(&replica->log)->used > 2 << 20)
        write_and_await_spare(a);
    rig_flush(a);
    rig_turn(a);
    rig_sync(a);
    replica->last_applied_us = 0;
    for (rig_turn(a); stats_of(a).log_bytes > 4 << 20;)
        rig_wait(a);
    write_slowly(a, 500);
    reopen_unchanged(a);
    rig_check_log(a);
}

static void configuration_entries_are_described_after_a_restart(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;
    struct raft_config config = rig_founder(RIG_GROUP).stored.base.config;
    uint8_t bytes[RAFT_CONFIG_BYTES];
    struct raft_entry entry;

    start(a);
    for (config.index = 2; config.index <= 3; config.index++) {
        entry = (struct raft_entry){config.index, 1, 5, RAFT_ENTRY_CONFIG,
                                    slice_of(bytes, raft_config_encode(&config, bytes))};
        assert_int_equal(a->disk->log.append(a->context, &entry), 0);
    }
    a->disk->log.truncate(a->context, 3);
    entry = rig_entry(a, 3, 1);
    assert_int_equal(a->disk->log.append(a->context, &entry), 0);
    reopen(a);
    a->disk->describe(a->context, 2, &entry);
    assert_int_equal(entry.kind, RAFT_ENTRY_CONFIG);
    assert_int_equal(raft_config_decode(entry.data, &config), 0);
    assert_int_equal(config.index, 2);
    a->disk->describe(a->context, 3, &entry);
    assert_int_equal(entry.kind, RAFT_ENTRY_DATA);
    assert_int_equal(entry.time_ms, 1003);
}

static void a_row_larger_than_all_bounds_survives(void **state)
{
    enum { BYTES = 10 << 20 };
    struct fixture *f = *state;
    uint8_t *bytes = malloc(BYTES);
    struct slice value = slice_of(bytes, BYTES), found;
    struct raft_entry entry;

    memset(bytes, 'v', BYTES);
    start(&f->a);
    add_effect(&f->a, "\x01large", &value);
    commit_effects(&f->a);
    reopen(&f->a);
    while (f->a.disk->log.entry_at(f->a.context, 2, &entry) != 0)
        rig_wait(&f->a);
    assert_true(entry.data.len > BYTES);
    if (f->a.applied < 2)
        assert_int_equal(f->a.disk->apply(f->a.context, &entry), 0);
    f->a.applied = 2;
    rig_flush(&f->a);
    add_effect(&f->a,
               "\x01"
               "before",
               &(struct slice){0});
    commit_effects(&f->a);
    rig_flush(&f->a);
    reopen(&f->a);
    assert_int_equal(f->a.disk->get(f->a.context, slice_str("\x01large"), &found), 0);
    assert_true(slice_equal(found, value));
    assert_int_equal(f->a.disk->get(f->a.context,
                                    slice_str("\x01"
                                              "before"),
                                    &found),
                     0);
    assert_int_equal(found.len, 0);
    free(bytes);
}

static void malformed_effects_change_nothing(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    start(a);
    struct raft_entry entry = rig_entry(a, 2, 1);

    entry.data.len--;
    assert_int_equal(a->disk->apply(a->context, &entry), -ERR_FORMAT);
    rig_check_rows(a, 1);
}

static void commit_part(struct rig *r, uint8_t mark, const char *key)
{
    static const uint8_t bytes[200 << 10];
    const struct slice value = slice_of(bytes, sizeof bytes);

    assert_int_equal(buf_append(&r->effects, &mark, 1), 0);
    add_effect(r, key, &value);
    commit_effects(r);
}

/* The parts exceed the memory for tables, and a snapshot asks for a flush after each. */
static void no_flush_holds_only_some_parts_of_a_batch(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;
    char key[] = "\x03 ";
    struct raft_point from;
    struct slice value;

    start(a);
    for (int i = 0; i < 8; i++) {
        key[1] = (char)('a' + i);
        commit_part(a, i == 0 ? GROUP_FRAGMENT_FIRST : GROUP_FRAGMENT_MIDDLE, key);
        assert_int_equal(
            a->disk->log.snapshot_open(a->context, &(struct node_id){{9}}, a->applied, &from),
            -ERR_AGAIN);
    }
    assert_true(stats_of(a).flushed_rows == 0 &&
                count_files(((struct fixture *)*state)->dir_a, "groups/*/rows-*") == 0);
    commit_part(a, GROUP_FRAGMENT_LAST, "\x03z");
    rig_flush(a);
    reopen(a);
    assert_int_equal(a->disk->stored.applied, 10);
    assert_true(a->disk->had_keys);
    assert_int_equal(a->disk->get(a->context, slice_str(key), &value), 0);
    assert_int_equal(a->disk->get(a->context, slice_str("\x03z"), &value), 0);
}

static const struct node_id standby = {{2}};

static int await_piece(struct rig *r, uint64_t piece, struct slice *data, bool *last)
{
    int err;

    while ((err = r->disk->log.snapshot_read(r->context, &standby, piece, data, last)) ==
           -ERR_AGAIN)
        rig_wait(r);
    return err;
}

/* A snapshot counts compressed bytes. */
static struct slice fill_with_noise(uint8_t *bytes, size_t len)
{
    for (size_t at = 0; at + 8 <= len; at += 8)
        store_le64(bytes + at, hash64(&at, sizeof at));
    return slice_of(bytes, len);
}

/* The first piece has the rows a and b, and leaves more to read. */
static void begin_exact_snapshot(struct rig *a)
{
    static uint8_t large[1 << 20];
    struct raft_point point;
    struct slice data;
    bool last;

    start(a);
    fill_with_noise(large, sizeof large);
    add_effect(a, "\003a", &(struct slice){0});
    add_effect(a, "\003b", &(struct slice){large, sizeof large});
    add_effect(a, "\003c", &(struct slice){0});
    commit_effects(a);
    rig_flush(a);
    a->log_needed = a->applied;
    assert_int_equal(a->disk->log.snapshot_open(a->context, &standby, a->applied, &point), 0);
    a->disk->log.snapshot_enlarge(a->context, &standby, true);
    assert_int_equal(await_piece(a, 0, &data, &last), 0);
    assert_false(last);
}

static void an_exact_snapshot_has_the_changes_behind_its_scan(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a, *b = &((struct fixture *)*state)->b;
    struct slice data;
    uint64_t pieces = 0;
    bool last = false;

    a->conf.keep_log_bytes = 64 << 20;
    start(b);
    begin_exact_snapshot(a);
    commit_part(a, GROUP_FRAGMENT_FIRST, "\003a1");
    commit_part(a, GROUP_FRAGMENT_LAST, "\003a2");
    add_effect(a, "\003a", NULL);
    commit_effects(a);
    rig_flush(a);
    while (!last)
        assert_int_equal(await_piece(a, pieces++, &data, &last), 0);
    b->receiving = true;
    for (uint64_t piece = 0; piece < pieces; piece++) {
        assert_int_equal(await_piece(a, piece, &data, &last), 0);
        while (b->disk->log.snapshot_stage(b->context, piece, data, false, slice_of(NULL, 0)) ==
               -ERR_AGAIN)
            rig_wait(b);
    }
    const struct raft_base base = rig_base(a->disk->log.snapshot_point(a->context, &standby));

    assert_int_equal(base.point.index, a->applied);
    b->disk->log.install(b->context, &base, base.point.index, false);
    assert_int_equal(b->disk->get(b->context, slice_str("\003a"), &data), -ERR_NOTFOUND);
    assert_int_equal(b->disk->get(b->context, slice_str("\003a1"), &data), 0);
    assert_int_equal(b->disk->get(b->context, slice_str("\003a2"), &data), 0);
    assert_int_equal(b->disk->get(b->context, slice_str("\003c"), &data), 0);
}

/* The sender's own snapshot has ended with a commit index within a batch, which it cannot apply without the receiver. */
static void an_exact_snapshot_ends_at_the_applied_entry(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a, *b = &((struct fixture *)*state)->b;
    struct raft_point point;
    struct slice data;
    bool last = false;

    start(b);
    begin_exact_snapshot(a);
    b->receiving = true;
    for (uint64_t piece = 0; !rig_send_piece(a, b, piece, (struct raft_point){}, false);)
        piece++;
    const struct raft_base base = rig_base(a->disk->log.snapshot_point(a->context, &standby));

    b->disk->log.install(b->context, &base, base.point.index + 5, false);
    b->receiving = false;
    while (b->disk->log.snapshot_open(b->context, &standby, 0, &point) == -ERR_AGAIN)
        rig_wait(b);
    b->disk->log.snapshot_enlarge(b->context, &standby, true);
    for (uint64_t piece = 0; !last; piece++)
        assert_int_equal(await_piece(b, piece, &data, &last), 0);
    assert_int_equal(b->disk->log.snapshot_point(b->context, &standby).index, base.point.index);
}

static bool has_text(struct slice data, const char *text)
{
    return memmem(data.data, data.len, text, strlen(text)) != NULL;
}

static void an_exact_snapshot_leaves_out_an_aborted_batch(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;
    struct slice data;
    bool last;

    a->conf.keep_log_bytes = 64 << 20;
    begin_exact_snapshot(a);
    commit_part(a, GROUP_FRAGMENT_FIRST, "\003aborted 1");
    commit_part(a, GROUP_FRAGMENT_MIDDLE, "\003aborted 2");
    add_effect(a, "\003afterwards", NULL);
    commit_effects(a);
    rig_flush(a);
    assert_int_equal(await_piece(a, 1, &data, &last), 0);
    assert_int_equal(await_piece(a, 2, &data, &last), 0);
    assert_true(last && has_text(data, "afterwards") && !has_text(data, "aborted"));
}

/* The second stream resumes in the scan, the third at its end, and the fourth within a batch. */
static void an_exact_snapshot_resumes_after_every_piece(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a, *b = &((struct fixture *)*state)->b;
    struct raft_point point = {.index = 1};
    struct slice value;
    char key[] = "\003a0";
    int streams = 1;

    a->conf.keep_log_bytes = 64 << 20;
    start(b);
    begin_exact_snapshot(a);
    b->receiving = true;
    for (; key[2] <= '7'; key[2]++)
        commit_part(a,
                    key[2] == '0'  ? GROUP_FRAGMENT_FIRST
                    : key[2] < '7' ? GROUP_FRAGMENT_MIDDLE
                                   : GROUP_FRAGMENT_LAST,
                    key);
    for (; !rig_send_piece(a, b, 0, point, streams > 1); streams++) {
        a->disk->log.snapshot_close(a->context, &standby);
        assert_true(rig_open_snapshot(a, b, &point));
        a->disk->log.snapshot_enlarge(a->context, &standby, true);
    }
    const struct raft_base base = rig_base(a->disk->log.snapshot_point(a->context, &standby));

    assert_int_equal(streams, 4);
    assert_int_equal(base.point.index, a->applied);
    b->disk->log.install(b->context, &base, base.point.index, false);
    for (key[2] = '0'; key[2] <= '7'; key[2]++)
        assert_int_equal(b->disk->get(b->context, slice_str(key), &value), 0);
    assert_int_equal(b->disk->get(b->context, slice_str("\003c"), &value), 0);
}

/* Long runs of deleted rows, with rows that return into their middle. */
static void seeks_are_right_after_runs_of_deletes(void **state)
{
    enum { KEYS = 1500 };
    struct rig *a = &((struct fixture *)*state)->a;
    bool exists[KEYS] = {0};
    char key[RIG_KEY_BYTES];
    struct data_row row;
    struct rand rand;

    rand_seed(&rand, 2);
    a->conf.memory_bytes = 16 << 20;
    start(a);
    for (int round = 0; round < 400; round++) {
        bool put = round == 0 || rand_below(&rand, 3) > 0;
        uint64_t k = round == 0 ? 0 : rand_below(&rand, KEYS);
        uint64_t count = round == 0 ? KEYS : 1 + rand_below(&rand, put ? 2 : 120);

        for (; count > 0 && k < KEYS; count--, k++) {
            rig_key((uint32_t)k, key);
            add_effect(a, key, put ? &(struct slice){0} : NULL);
            exists[k] = put;
        }
        commit_effects(a);
        if (round % 150 == 0)
            rig_flush(a);
        for (int i = 0; i < 20; i++) {
            k = rand_below(&rand, KEYS);
            int err = rig_seek(a, rig_key((uint32_t)k, key), &row);

            for (int step = 0; step < 3 && k <= KEYS; step++, k++) {
                while (k < KEYS && !exists[k])
                    k++;
                assert_int_equal(err, k < KEYS ? 0 : -ERR_NOTFOUND);
                assert_true(k == KEYS || slice_equal(row.key, rig_key((uint32_t)k, key)));
                err = k < KEYS ? rig_next(a, &row) : err;
            }
        }
    }
}

enum { SPARSE_KEYS = 20000, SPARSE_STEP = 500 };

/* Put all keys, or delete all but one in SPARSE_STEP. */
static void write_sparse(struct rig *r, bool put)
{
    char key[RIG_KEY_BYTES];

    for (uint32_t k = 0; k < SPARSE_KEYS; k++) {
        rig_key(k, key);
        if (put || k % SPARSE_STEP != SPARSE_STEP - 1)
            add_effect(r, key, put ? &(struct slice){0} : NULL);
    }
    commit_effects(r);
}

/* Scan the remaining rows, and seek each from the middle of the deleted ones. Returns the cursors' moves per row. */
static uint64_t read_sparse(struct rig *r)
{
    uint64_t before = stats_of(r).cursor_moves;
    char key[RIG_KEY_BYTES];
    struct data_row row;
    int err = rig_seek(r, rig_key(0, key), &row);

    for (uint32_t k = SPARSE_STEP - 1; k < SPARSE_KEYS; k += SPARSE_STEP) {
        assert_true(err == 0 && slice_equal(row.key, rig_key(k, key)));
        err = rig_next(r, &row);
    }
    assert_int_equal(err, -ERR_NOTFOUND);
    for (uint32_t k = SPARSE_STEP - 1; k < SPARSE_KEYS; k += SPARSE_STEP) {
        assert_int_equal(rig_seek(r, rig_key(k - SPARSE_STEP / 2, key), &row), 0);
        assert_true(slice_equal(row.key, rig_key(k, key)));
    }
    return (stats_of(r).cursor_moves - before) / (2 * SPARSE_KEYS / SPARSE_STEP);
}

/* The flush makes no progress until the rig takes the store's events again. */
static void freeze(struct rig *r)
{
    struct raft_point from;

    assert_int_equal(
        r->disk->log.snapshot_open(r->context, &(struct node_id){{9}}, r->applied, &from),
        -ERR_AGAIN);
    r->disk->turn(r->context, r->log_needed, false, &r->news);
}

static void reads_pass_a_deleted_row_at_most_once_in_any_layer(void **state)
{
    enum { FEW = 6, ONCE = SPARSE_STEP + FEW };
    struct rig *a = &((struct fixture *)*state)->a;

    a->conf.memory_bytes = 32 << 20;
    start(a);
    write_sparse(a, true);
    write_sparse(a, false);
    assert_in_range(read_sparse(a), 0, FEW);
    freeze(a);
    assert_in_range(read_sparse(a), 0, FEW);
    rig_flush(a);
    for (int read_before_flush = 0; read_before_flush < 2; read_before_flush++) {
        write_sparse(a, true);
        rig_flush(a);
        write_sparse(a, false);
        if (!read_before_flush)
            freeze(a);
        assert_in_range(read_sparse(a), FEW, ONCE);
        assert_in_range(read_sparse(a), 0, FEW);
        freeze(a);
        for (uint64_t flushes = stats_of(a).flushes; stats_of(a).flushes == flushes; rig_wait(a))
            assert_in_range(read_sparse(a), 0, FEW);
        assert_in_range(read_sparse(a), 0, FEW);
    }
}

/* The frozen table deletes most rows, and the live one the rest. */
static void one_move_passes_a_bounded_number_of_deleted_rows_in_all_layers(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;
    char key[RIG_KEY_BYTES];
    struct data_row row;

    a->conf.memory_bytes = 32 << 20;
    start(a);
    write_sparse(a, true);
    rig_flush(a);
    write_sparse(a, false);
    freeze(a);
    for (uint32_t k = SPARSE_STEP - 1; k < SPARSE_KEYS - 1; k += SPARSE_STEP) {
        rig_key(k, key);
        add_effect(a, key, NULL);
    }
    commit_effects(a);
    uint64_t moves = stats_of(a).cursor_moves;
    int err = a->disk->seek(a->context, rig_key(0, key), &row);

    for (;; err = a->disk->next(a->context, &row)) {
        assert_in_range(stats_of(a).cursor_moves - moves, 1, 2 * DATA_DELETED_ROWS);
        moves = stats_of(a).cursor_moves;
        if (err != DATA_DELETED)
            break;
    }
    assert_true(err == 0 && slice_equal(row.key, rig_key(SPARSE_KEYS - 1, key)));
}

static void a_flush_shows_progress_while_it_sorts_deleted_rows(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    a->conf.memory_bytes = 32 << 20;
    start(a);
    write_sparse(a, true);
    rig_flush(a);
    write_sparse(a, false);
    rig_flush(a);
    a->disk->turn(a->context, a->log_needed, false, &a->news);
    assert_true(a->news.flushed_rows > 1 + stats_of(a).flushed_rows);
}

static void rows_from_a_snapshot_are_flushed_once_they_are_complete(void **state)
{
    struct fixture *f = *state;

    start(&f->a);
    rig_write(&f->a, 10);
    assert_int_equal(rig_open_as(&f->b, RIG_FOUNDING, true), 0);
    rig_snapshot(&f->a, &f->b, 1);
    reopen_unchanged(&f->b);
    assert_true(f->b.disk->stored.applied < f->b.disk->stored.complete);
    uint64_t before = stats_of(&f->b).flushes;

    for (rig_catch_up(&f->b); stats_of(&f->b).flushes == before;)
        rig_wait(&f->b);
    reopen_unchanged(&f->b);
    assert_int_equal(f->b.disk->stored.applied, f->b.disk->stored.complete);
}

static void a_snapshot_in_pieces_fills_an_empty_replica(void **state)
{
    static uint8_t bytes[8000];
    struct fixture *f = *state;
    const struct slice value = fill_with_noise(bytes, sizeof bytes);
    struct slice found;
    char key[16];

    start(&f->a);
    /* These rows sort before the model's, and make the snapshot long. */
    for (int i = 0; i < 300; i++) {
        snprintf(key, sizeof key, "\x01%d", i);
        add_effect(&f->a, key, &value);
    }
    add_model_effects(&f->a);
    commit_effects(&f->a);
    rig_write(&f->a, 100);
    assert_int_equal(rig_open_as(&f->b, RIG_FOUNDING, false), -ERR_NOTFOUND);
    assert_int_equal(rig_open_as(&f->b, RIG_FOUNDING, true), 0);
    assert_int_equal(f->b.image.last, 0);
    assert_true(rig_snapshot(&f->a, &f->b, 60) >= 4);
    reopen_unchanged(&f->b);
    assert_int_equal(f->b.disk->stored.complete, f->a.applied);
    assert_false(f->b.disk->stored.complete_flushed);
    rig_catch_up(&f->b);
    assert_int_equal(f->b.disk->get(f->b.context, slice_str(key), &found), 0);
    assert_true(slice_equal(found, value));
    assert_true(group_store_has_keys(f->dir_b));
}

static void an_empty_snapshot_creates_no_file(void **state)
{
    struct fixture *f = *state;

    start(&f->a);
    assert_int_equal(rig_open_as(&f->b, RIG_FOUNDING, true), 0);
    assert_int_equal(rig_snapshot(&f->a, &f->b, 0), 1);
    reopen_unchanged(&f->b);
    assert_false(f->b.disk->stored.damaged);
    assert_int_equal(count_files(f->dir_b, "groups/1/rows-*"), 0);
}

static void a_damaged_or_abandoned_snapshot_leaves_the_rows_alone(void **state)
{
    struct fixture *f = *state;
    const struct raft_host *out, *in;
    const struct node_id node = {{2}};
    struct raft_point point;
    struct slice data;
    bool last;

    start(&f->a);
    start(&f->b);
    out = &f->a.disk->log;
    in = &f->b.disk->log;
    rig_write(&f->a, 50);
    rig_flush(&f->a);
    assert_int_equal(out->snapshot_open(out->context, &node, 1, &point), 0);
    while (out->snapshot_read(out->context, &node, 0, &data, &last) != 0)
        rig_wait(&f->a);
    assert_true(last);
    assert_int_equal(in->snapshot_stage(in->context, 1, data, false, slice_of(NULL, 0)),
                     -ERR_FORMAT);
    for (size_t len = 0; len < data.len; len += 1 + len / 4)
        assert_int_equal(
            in->snapshot_stage(in->context, 0, slice_of(data.data, len), false, slice_of(NULL, 0)),
            -ERR_FORMAT);
    f->b.receiving = true;
    while (in->snapshot_stage(in->context, 0, data, false, slice_of(NULL, 0)) != 0)
        rig_wait(&f->b);
    assert_int_equal(count_files(f->dir_b, "groups/1/rows-*"), 1);
    f->b.receiving = false;
    for (rig_turn(&f->b); count_files(f->dir_b, "groups/1/rows-*") > 0;)
        rig_wait(&f->b);
    rig_check_rows(&f->b, 1);
}

static void unused_databases_are_small(void **state)
{
    struct fixture *f = *state;
    struct group_store_initial founders[LIMIT_DATABASES - 1];
    struct group_store_stats stats;

    for (uint32_t i = 0; i < LIMIT_DATABASES - 1; i++)
        founders[i] = rig_founder(i + 1);
    assert_int_equal(group_store_bootstrap(f->dir_a, RIG_FOUNDING, founders, LIMIT_DATABASES - 1),
                     0);
    assert_int_equal(group_store_open(&f->a.store, &f->a.conf), 0);
    for (uint32_t group = 1; group < LIMIT_DATABASES; group++) {
        group_store_open_replica(f->a.store, group_id(group), RIG_FOUNDING, false);
        struct group_store_event event = rig_await(f->a.store, GROUP_STORE_OPENED);

        assert_int_equal(event.status, 0);
        assert_int_equal(event.disk->stored.vote.voter, founders[group - 1].stored.vote.voter);
    }
    group_store_stats(f->a.store, &stats);
    assert_int_equal(stats.replicas, LIMIT_DATABASES - 1);
    assert_in_range(stats.memory_bytes, 0, 256 << 10);
    assert_in_range(stats.log_bytes, 0, 1 << 20);
    assert_int_equal(count_files(f->dir_a, "groups/*/*"), 2 * (LIMIT_DATABASES - 1));
    assert_false(group_store_has_keys(f->dir_a));
}

/* The table grows while earlier replicas are being opened. */
static void a_store_holds_groups_of_any_number(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;
    struct group_store_stats stats;
    struct group_store_event event;
    uint32_t asked = 0, opened = 0;
    char dir[512];

    assert_int_equal(group_store_open(&a->store, &a->conf), 0);
    for (uint32_t number = 0; number < GROUP_NUMBERS; number = 2 * number + 1, asked++)
        assert_int_equal(group_store_open_replica(a->store, group_id(number), RIG_FOUNDING, true),
                         0);
    while (opened < asked) {
        assert_int_equal(
            poll(&(struct pollfd){group_store_event_fd(a->store), POLLIN, 0}, 1, RIG_PATIENCE_MS),
            1);
        while (group_store_next(a->store, &event))
            opened += event.kind == GROUP_STORE_OPENED && event.status == 0;
    }
    group_store_close_replica(a->store, group_id(63), GROUP_CLOSE_DELETE);
    assert_int_equal(rig_await(a->store, GROUP_STORE_CLOSED).group.number, 63);
    group_store_stats(a->store, &stats);
    assert_int_equal(stats.replicas, asked - 1);
    assert_int_equal(group_store_renew_voters(a->conf.data_dir), 0);
    snprintf(dir, sizeof dir, "%s/groups", a->conf.data_dir);
    assert_int_equal(count_files(dir, "*/renew"), asked - 1);
}

struct writer {
    const struct group_disk *disk;
    uint64_t applied;
    bool waits; /* for an event of its group */
};

/* Each replica applies `entries` entries of this size, as one batch if `in_fragments`. Returns the peak of the memory. */
static uint64_t apply_everywhere(struct fixture *f, size_t bytes, uint64_t entries,
                                 bool in_fragments)
{
    enum { WRITERS = LIMIT_DATABASES - 1 };
    struct group_store_initial founders[WRITERS];
    struct writer writers[LIMIT_DATABASES] = {0};
    const struct slice value = slice_of(calloc(1, bytes), bytes);
    struct group_store_event event;
    uint64_t peak = 0, done = 0;

    for (uint32_t i = 0; i < WRITERS; i++)
        founders[i] = rig_founder(i + 1);
    assert_int_equal(group_store_bootstrap(f->dir_a, RIG_FOUNDING, founders, WRITERS), 0);
    assert_int_equal(group_store_open(&f->a.store, &f->a.conf), 0);
    for (uint32_t group = 1; group <= WRITERS; group++) {
        assert_int_equal(group_store_open_replica(f->a.store, group_id(group), RIG_FOUNDING, false),
                         0);
        const struct group_disk *disk = rig_await(f->a.store, GROUP_STORE_OPENED).disk;

        /* The log gets empty entries, so that only the tables take memory. */
        for (uint64_t i = 0; i < entries; i++)
            assert_int_equal(
                disk->log.append(disk->log.context,
                                 &(struct raft_entry){i + 2, 1, 1000, RAFT_ENTRY_EMPTY, {0}}),
                0);
        writers[group].disk = disk;
    }
    while (done < WRITERS * entries) {
        bool all_wait = true;

        for (struct writer *w = writers + 1; w <= writers + WRITERS; w++) {
            const uint8_t mark = w->applied == 0            ? GROUP_FRAGMENT_FIRST
                                 : w->applied + 1 < entries ? GROUP_FRAGMENT_MIDDLE
                                                            : GROUP_FRAGMENT_LAST;

            if (w->waits || w->applied == entries)
                continue;
            buf_clear(&f->a.effects);
            assert_int_equal(buf_append(&f->a.effects, &mark, in_fragments), 0);
            add_effect(&f->a, (char[]){3, (char)('a' + w->applied), 0}, &value);
            const struct raft_entry entry = {
                w->applied + 2, 1, 1000, RAFT_ENTRY_DATA,
                slice_of(buf_head(&f->a.effects), buf_len(&f->a.effects))};

            w->waits = w->disk->apply(w->disk->log.context, &entry) != 0;
            w->applied += !w->waits;
            done += !w->waits;
            all_wait &= w->waits;
            peak = stats_of(&f->a).memory_bytes > peak ? stats_of(&f->a).memory_bytes : peak;
        }
        if (all_wait)
            assert_int_equal(
                poll(&(struct pollfd){.fd = group_store_event_fd(f->a.store), .events = POLLIN}, 1,
                     RIG_PATIENCE_MS),
                1);
        while (group_store_next(f->a.store, &event))
            writers[event.group.number].waits = false;
    }
    free((void *)value.data);
    return peak;
}

static void entries_above_the_floor_share_the_memory_of_all_replicas(void **state)
{
    struct fixture *f = *state;

    f->a.conf.memory_bytes = 1 << 20;
    assert_in_range(apply_everywhere(f, 400 << 10, 2, false), 1, 2 << 20);
    assert_true(stats_of(&f->a).throttled_us > 0);
}

static void batches_above_the_memory_are_applied_one_at_a_time(void **state)
{
    struct fixture *f = *state;

    assert_in_range(apply_everywhere(f, 100 << 10, 6, true), 600 << 10, 1200 << 10);
}

static void founding_again_changes_nothing(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    start(a);
    rig_write(a, 5);
    rig_found(a);
    reopen_unchanged(a);
}

static void a_replica_is_open_only_once(void **state)
{
    struct fixture *f = *state;
    const struct group_store_initial founder = rig_founder(RIG_GROUP);

    start(&f->a);
    f->b.conf.data_dir = f->dir_a;
    assert_int_equal(rig_open_as(&f->b, RIG_FOUNDING, true), -ERR_BUSY);
    assert_int_equal(group_store_bootstrap(f->dir_a, RIG_FOUNDING + 1, &founder, 1), -ERR_BUSY);
    group_store_close_replica(f->a.store, group_id(RIG_GROUP), GROUP_CLOSE_KEEP);
    rig_await(f->a.store, GROUP_STORE_CLOSED);
    rig_open(&f->b);
}

static void a_removed_replica_is_gone(void **state)
{
    struct fixture *f = *state;

    start(&f->a);
    rig_write(&f->a, 200);
    group_store_close_replica(f->a.store, group_id(RIG_GROUP), GROUP_CLOSE_DELETE);
    rig_await(f->a.store, GROUP_STORE_CLOSED);
    assert_int_equal(count_files(f->dir_a, "groups/*"), 0);
}

static void a_replica_of_another_cluster_is_set_aside_if_it_has_keys(void **state)
{
    struct fixture *f = *state;
    uint64_t founding = 0;

    start(&f->a);
    start(&f->b);
    rig_write(&f->a, 1);
    assert_int_equal(group_store_founding(f->dir_a, &founding), 0);
    assert_int_equal(founding, RIG_FOUNDING);
    assert_int_equal(group_store_founding(f->dir_b, &founding), -ERR_NOTFOUND);
    rig_close(&f->a);
    rig_close(&f->b);
    assert_int_equal(rig_open_as(&f->a, RIG_FOUNDING + 1, true), 0);
    assert_int_equal(f->a.image.last, 0);
    assert_int_equal(count_files(f->dir_a, "quarantine/group-1-replica-*/*.log"), 1);
    assert_int_equal(rig_open_as(&f->b, RIG_FOUNDING + 1, false), -ERR_NOTFOUND);
    assert_int_equal(count_files(f->dir_b, "*/*"), 0);
}

static void a_node_has_keys_until_the_last_is_deleted(void **state)
{
    struct fixture *f = *state;
    uint8_t bytes[DATA_STATE_MAX];

    start(&f->a);
    add_effect(&f->a, "\x03key", &(struct slice){0});
    commit_effects(&f->a);
    assert_true(group_store_has_keys(f->dir_a));
    struct slice value = slice_of(bytes, data_row_encode_state(&(struct data_state){0}, bytes));

    add_effect(&f->a, "\x03key", NULL);
    add_effect(&f->a, "\x01", &value);
    commit_effects(&f->a);
    while (group_store_has_keys(f->dir_a))
        rig_wait(&f->a);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST_BOTH_LAYOUTS(random_writes_match_the_model_across_restarts),
        TEST_BOTH_LAYOUTS(memory_and_log_stay_within_their_bounds),
        TEST(a_long_log_is_flushed_however_large_the_memory),
        TEST(the_log_is_kept_for_a_follower_that_needs_it),
        TEST(the_only_member_keeps_one_segment_while_it_is_idle),
        TEST(configuration_entries_are_described_after_a_restart),
        TEST_BOTH_LAYOUTS(a_row_larger_than_all_bounds_survives),
        TEST(malformed_effects_change_nothing),
        TEST_BOTH_LAYOUTS(no_flush_holds_only_some_parts_of_a_batch),
        TEST_BOTH_LAYOUTS(an_exact_snapshot_has_the_changes_behind_its_scan),
        TEST(an_exact_snapshot_ends_at_the_applied_entry),
        TEST(an_exact_snapshot_leaves_out_an_aborted_batch),
        TEST(an_exact_snapshot_resumes_after_every_piece),
        TEST_BOTH_LAYOUTS(seeks_are_right_after_runs_of_deletes),
        TEST_BOTH_LAYOUTS(reads_pass_a_deleted_row_at_most_once_in_any_layer),
        TEST(one_move_passes_a_bounded_number_of_deleted_rows_in_all_layers),
        TEST(a_flush_shows_progress_while_it_sorts_deleted_rows),
        TEST(rows_from_a_snapshot_are_flushed_once_they_are_complete),
        TEST_BOTH_LAYOUTS(a_snapshot_in_pieces_fills_an_empty_replica),
        TEST(an_empty_snapshot_creates_no_file),
        TEST(a_damaged_or_abandoned_snapshot_leaves_the_rows_alone),
        TEST(unused_databases_are_small),
        TEST(a_store_holds_groups_of_any_number),
        TEST(entries_above_the_floor_share_the_memory_of_all_replicas),
        TEST(batches_above_the_memory_are_applied_one_at_a_time),
        TEST(founding_again_changes_nothing),
        TEST(a_replica_is_open_only_once),
        TEST(a_removed_replica_is_gone),
        TEST(a_replica_of_another_cluster_is_set_aside_if_it_has_keys),
        TEST(a_node_has_keys_until_the_last_is_deleted),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

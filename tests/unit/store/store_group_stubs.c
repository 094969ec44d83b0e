/* A replica leaves the change stream in its log, and restores it before that log goes. */
#include "base/clock.h"
#include "tests/crash/stream_rig.h"
#include "tests/unit/store/store_group_fixture.h"

#include <sys/statvfs.h>

#define DISK_BYTES (UINT64_C(16) << 30)

static _Atomic uint64_t free_bytes;

int statvfs(const char *path, struct statvfs *out)
{
    (void)path;
    *out = (struct statvfs){.f_frsize = 1, .f_blocks = DISK_BYTES, .f_bavail = free_bytes};
    return 0;
}

static struct disk_replica *replica_of(const struct rig *r)
{
    return r->context;
}

/* A test that is stopped for a while must still find its stubs. */
static void stay_busy(struct rig *r)
{
    replica_of(r)->stubbed_us = clock_mono_us() + UINT64_C(3600000000);
}

static struct rig *start_with_stubs(void **state)
{
    struct rig *r = &((struct fixture *)*state)->a;

    free_bytes = DISK_BYTES;
    r->conf.keep_log_bytes = 4 << 20;
    r->turned = stay_busy;
    start(r);
    stream_write(r, 1000);
    stream_flush(r);
    assert_true(stream_count_stubs(r) > STREAM_RETAINED * 3 / 4);
    return r;
}

static void await_plain_file(struct rig *r)
{
    r->turned = NULL;
    for (disk_replica_wake(r->context); rig_rows(r)->stubs.first != 0;)
        rig_wait(r);
    stream_flush(r);
    assert_int_equal(rig_rows(r)->flushed.first_stub, 0);
    assert_int_equal(stream_count_stubs(r), 0);
    assert_int_equal(stream_count_lost(r), 0);
}

static void a_busy_replica_keeps_only_the_log_of_the_retained_segments(void **state)
{
    struct rig *r = start_with_stubs(state);

    assert_in_range(r->image.base, 500, stream_floor(r->applied));
    assert_true(stats_of(r).applied_bytes < 1000 * STREAM_STRING * 5 / 4);
    assert_int_equal(stream_count_lost(r), 0);
}

static void a_reader_ends_the_stubs(void **state)
{
    struct rig *r = start_with_stubs(state);

    assert_int_equal(stream_count_lost(r), 0);
    stream_write(r, 50);
    assert_int_equal(stream_count_stubs(r), 0);
}

static void a_quiet_replica_restores_its_segments_and_releases_the_log(void **state)
{
    struct rig *r = start_with_stubs(state);
    uint64_t base = r->image.base;

    replica_of(r)->stubbed_us = 0;
    await_plain_file(r);
    assert_true(r->image.base > base && r->image.base > stream_floor(r->applied));
    stream_write(r, 10);
    assert_true(stream_count_stubs(r) > 0);
}

static void a_restart_keeps_the_log_of_the_stubs(void **state)
{
    struct rig *r = start_with_stubs(state);

    stream_write(r, 20);
    reopen(r);
    bulk_catch_up(r);
    stream_write(r, 100);
    stream_flush(r);
    assert_int_equal(stream_count_lost(r), 0);
}

static void too_much_log_ends_the_stubs(void **state)
{
    struct rig *r = start_with_stubs(state);

    r->store->conf.keep_log_bytes = 64 << 10;
    await_plain_file(r);
}

static void a_filling_disk_ends_the_stubs(void **state)
{
    struct rig *r = start_with_stubs(state);

    free_bytes = 5 * space_margin_bytes(DISK_BYTES);
    replica_of(r)->probe.started_us = 0;
    while (r->news.space == SPACE_AMPLE)
        stream_write(r, 1);
    await_plain_file(r);
}

static void send_snapshot(struct rig *from, struct rig *to)
{
    struct raft_point start;
    bool resumed = rig_open_snapshot(from, to, &start);

    /* Later flushes reach the file before the snapshot has read it. */
    stream_write(from, 20);
    stream_flush(from);
    for (uint64_t piece = 0; !rig_send_piece(from, to, piece, start, resumed);)
        piece++;
    from->disk->log.snapshot_close(from->context, &rig_receiver);
    to->image.vote = from->image.vote;
    to->disk->log.save_vote(to->context, &to->image.vote);
    const struct raft_base base = rig_base(start);

    to->disk->log.install(to->context, &base, from->applied, false);
    to->receiving = false;
    to->applied = to->image.base = to->image.last = start.index;
    stream_write(to, 20);
}

static void a_snapshot_has_every_segment(void **state)
{
    struct rig *from = start_with_stubs(state), *to = &((struct fixture *)*state)->b;

    assert_int_equal(rig_open_as(to, RIG_FOUNDING, true), 0);
    send_snapshot(from, to);
    assert_int_equal(stream_count_lost(to), 0);
}

static void a_damaged_log_loses_only_segments_and_says_so(void **state)
{
    struct rig *r = start_with_stubs(state);
    const struct disk_log *log = &replica_of(r)->log;
    uint64_t voter = r->image.vote.voter;
    char path[FILE_PATH];
    size_t i = 0;

    while (disk_log_segment(log, i)->first.index <= stream_floor(r->applied))
        i++;
    assert_true(i + 1 < disk_log_segment_count(log));
    disk_dir_segment_path(path, log->dir, disk_log_segment(log, i)->number);
    flip(path, 5000, 0);
    disk_log_evict(&replica_of(r)->log, r->applied, 0);
    assert_in_range(stream_count_lost(r), 1, STREAM_RETAINED - 1);
    assert_false(r->news.failed || r->news.damaged);
    stream_flush(r);
    reopen(r);
    assert_int_equal(r->image.vote.voter, voter);
    stream_write(r, STREAM_RETAINED);
    assert_int_equal(stream_count_lost(r), 0);
}

static void a_recipe_takes_only_bytes_of_its_own_entry(void **state)
{
    struct rig *r = &((struct fixture *)*state)->a;
    const struct slice malformed[] = {slice_of("", 0),          slice_of("\0", 1),
                                      slice_of("\4\1x\0\0", 5), slice_of("\3\1x\4\0", 5),
                                      slice_of("\3\1x\2\2", 5), slice_of("\3\5x\0\0", 5),
                                      slice_of("\3\1x\0", 4)};
    struct data_row_key key;

    free_bytes = DISK_BYTES;
    start(r);
    for (size_t i = 0; i < sizeof malformed / sizeof *malformed; i++) {
        add_effect(r, "k", NULL);
        assert_int_equal(data_effects_add(&r->effects, DATA_EFFECT_SEGMENT, stream_key(2, &key),
                                          &malformed[i], 1, &(struct data_effect){0}),
                         0);
        assert_int_equal(disk_rows_apply(rig_rows(r), buf_slice(&r->effects)), -ERR_FORMAT);
        assert_int_equal(disk_rows_apply_expanded(rig_rows(r), buf_slice(&r->effects)),
                         -ERR_FORMAT);
        assert_int_equal(rig_rows(r)->live.count, 0);
        buf_clear(&r->effects);
    }
    /* A snapshot that is exact joins the effects of several entries. */
    for (r->applied = 1; r->applied < 20;) {
        struct buf entry = {0};

        stream_entry(++r->applied, &entry);
        assert_int_equal(buf_append(&r->effects, buf_head(&entry), buf_len(&entry)), 0);
        buf_free(&entry);
    }
    assert_int_equal(disk_rows_apply(rig_rows(r), buf_slice(&r->effects)), 0);
    assert_int_equal(stream_count_stubs(r) + stream_count_lost(r), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST_BOTH_LAYOUTS(a_busy_replica_keeps_only_the_log_of_the_retained_segments),
        TEST(a_reader_ends_the_stubs),
        TEST_BOTH_LAYOUTS(a_quiet_replica_restores_its_segments_and_releases_the_log),
        TEST_BOTH_LAYOUTS(a_restart_keeps_the_log_of_the_stubs),
        TEST(too_much_log_ends_the_stubs),
        TEST(a_filling_disk_ends_the_stubs),
        TEST(a_snapshot_has_every_segment),
        TEST(a_damaged_log_loses_only_segments_and_says_so),
        TEST(a_recipe_takes_only_bytes_of_its_own_entry),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* How much log a replica keeps for other members, and what a long log costs. */
#include "tests/unit/store/store_group_fixture.h"

#include <sys/statvfs.h>
#include <sys/syscall.h>

#define SEGMENTS   "groups/1/*.log"
#define DISK_BYTES (UINT64_C(16) << 30)

static _Atomic uint64_t free_bytes, log_bytes_read;

int statvfs(const char *path, struct statvfs *out)
{
    (void)path;
    *out = (struct statvfs){.f_frsize = 1, .f_blocks = DISK_BYTES, .f_bavail = free_bytes};
    return 0;
}

ssize_t pread(int fd, void *data, size_t len, off_t offset)
{
    bool is_log = fd_is(fd, ".log");
    ssize_t got = syscall(SYS_pread64, fd, data, len, offset);

    log_bytes_read += is_log && got > 0 ? (uint64_t)got : 0;
    return got;
}

static struct disk_log *log_of(const struct rig *r)
{
    return &((struct disk_replica *)r->context)->log;
}

static void retain_all(const struct rig *r)
{
    r->disk->retain(r->context, (struct raft_retention){.any = 1, .advancing = 1});
}

static struct rig *start_retaining(void **state)
{
    struct rig *r = &((struct fixture *)*state)->a;

    free_bytes = DISK_BYTES;
    r->conf.keep_log_bytes = 1;
    start(r);
    retain_all(r);
    return r;
}

static void await_spare(struct rig *r)
{
    for (rig_turn(r); log_of(r)->upkeep.job.busy;)
        rig_wait(r);
}

static void write_segments(struct rig *r, uint64_t count)
{
    for (count += disk_log_tail(log_of(r))->number; disk_log_tail(log_of(r))->number < count;
         await_spare(r))
        rig_write(r, 10);
    rig_flush(r);
}

static void restart(struct rig *r)
{
    reopen_unchanged(r);
    retain_all(r);
}

static void an_absent_member_keeps_no_more_log_than_a_copy_costs(void **state)
{
    struct rig *r = start_retaining(state);

    write_segments(r, 40);
    assert_int_equal(r->image.base, 1);
    r->disk->retain(r->context, (struct raft_retention){.any = 1, .advancing = UINT64_MAX});
    rig_turn(r);
    uint64_t base = r->image.base;

    assert_true(base > 1);
    r->disk->retain(r->context, (struct raft_retention){UINT64_MAX, UINT64_MAX});
    rig_turn(r);
    assert_true(r->image.base > base);
}

static void shards_divide_a_crowded_disk_and_give_up_a_filling_one(void **state)
{
    struct rig *r = start_retaining(state);

    write_segments(r, 30);
    free_bytes = 1 << 30;
    restart(r);
    rig_turn(r);
    assert_int_equal(r->image.base, 1);
    r->store->shard_bits[RIG_GROUP] = 8;
    rig_turn(r);
    uint64_t base = r->image.base;

    assert_true(base > 1);
    free_bytes = 300 << 20;
    restart(r);
    rig_turn(r);
    assert_true(r->image.base > base);
}

static void a_start_reads_little_of_a_long_log(void **state)
{
    struct rig *r = start_retaining(state);

    write_segments(r, 60);
    log_bytes_read = 0;
    restart(r);
    assert_in_range(log_bytes_read, 1, stats_of(r).log_bytes / 6);
    assert_int_equal(r->disk->replay_from, r->applied);
    rig_check_log(r);
}

static void old_segments_keep_one_descriptor_through_truncations_and_restarts(void **state)
{
    struct rig *r = start_retaining(state);
    struct rand rand;

    rand_seed(&rand, 1);
    for (int round = 0; round < 14; round++) {
        write_segments(r, 1 + rand_below(&rand, 5));
        for (uint64_t i = 1 + rand_below(&rand, 15); i > 0; i--, await_spare(r)) {
            rig_append(r, 10);
            rig_sync(r);
        }
        if (round % 5 == 4)
            restart(r);
        rig_truncate(r, r->applied + 1 + rand_below(&rand, r->image.last - r->applied));
        rig_check_log(r);
    }
    size_t collapsed = 0;

    for (size_t i = 0; i < disk_log_block_count(log_of(r)); i++)
        collapsed += disk_log_block(log_of(r), i)->is_collapsed;
    assert_in_range(disk_log_segment_count(log_of(r)) - collapsed, 1,
                    2 * DISK_INDEXED_SEGMENTS + 1);
    assert_true(collapsed > DISK_INDEXED_SEGMENTS);
}

static void a_change_of_members_in_a_skipped_segment_is_kept(void **state)
{
    struct rig *r = start_retaining(state);
    struct raft_config config = r->disk->stored.base.config;
    uint8_t bytes[RAFT_CONFIG_BYTES];

    write_segments(r, 3);
    config.index = r->applied = r->history->last = ++r->image.last;
    r->image.terms[config.index] = 1;
    const struct raft_entry entry = {config.index, 1, 1000 + config.index, RAFT_ENTRY_CONFIG,
                                     slice_of(bytes, raft_config_encode(&config, bytes))};

    assert_int_equal(r->disk->log.append(r->context, &entry), 0);
    assert_int_equal(r->disk->apply(r->context, &entry), 0);
    write_segments(r, 10);
    restart(r);
    assert_int_equal(r->disk->stored.base.config.index, config.index);
}

static void damage_to_flushed_entries_only_shortens_the_log(void **state)
{
    struct rig *r = start_retaining(state);
    char path[FILE_PATH];

    write_segments(r, 12);
    uint64_t index = disk_log_segment(log_of(r), 4)->first.index;

    disk_dir_segment_path(path, log_of(r)->dir, disk_log_segment(log_of(r), 4)->number);
    flip(path, 5000, 0);
    restart(r);
    assert_int_equal(rig_read(r, index).index, 0);
    assert_false(r->news.failed);
    rig_check_log(r);
    restart(r);
}

static void damage_to_unflushed_entries_of_a_long_log_gives_a_new_voter_id(void **state)
{
    struct rig *r = start_retaining(state);
    uint64_t voter = r->image.vote.voter;
    char path[FILE_PATH];

    write_segments(r, 10);
    for (; disk_log_segment_count(log_of(r)) < 16; await_spare(r)) {
        rig_append(r, 10);
        rig_sync(r);
    }
    find_files(r->conf.data_dir, SEGMENTS, 3, path);
    flip(path, 5000, 0);
    reopen(r);
    assert_int_not_equal(r->image.vote.voter, voter);
    rig_catch_up(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(an_absent_member_keeps_no_more_log_than_a_copy_costs),
        TEST(shards_divide_a_crowded_disk_and_give_up_a_filling_one),
        TEST(a_start_reads_little_of_a_long_log),
        TEST(old_segments_keep_one_descriptor_through_truncations_and_restarts),
        TEST(a_change_of_members_in_a_skipped_segment_is_kept),
        TEST(damage_to_flushed_entries_only_shortens_the_log),
        TEST(damage_to_unflushed_entries_of_a_long_log_gives_a_new_voter_id),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* A worker's replicas and the commit log. tests/crash/group_crash.c cuts its power. */
#include "tests/unit/store/store_group_fixture.h"

#include "store/offline/offline_log.h"
#include "tests/crash/commit_rig.h"

#include <errno.h>
#include <sys/statvfs.h>

#define SHARED_LOGS "groups/shared-*.log"

enum { REPLICAS = 4, DISK_BYTES = 1 << 30 };

static struct rig rigs[REPLICAS];
static struct rig_history histories[REPLICAS];
static struct commit_rig commit;
static char shared_path[FILE_PATH];
static const char *_Atomic faulty; /* the end of a path */
static _Atomic bool hangs;
static _Atomic uint64_t free_bytes;

int statvfs(const char *path, struct statvfs *out)
{
    (void)path;
    *out = (struct statvfs){.f_frsize = 1, .f_blocks = DISK_BYTES, .f_bavail = free_bytes};
    return 0;
}

static int fail_sync(int fd)
{
    bool fails = fd_is(fd, faulty);

    errno = EIO;
    return fails ? -1 : 0;
}

static int refuse_sync(int fd)
{
    int rc = fail_sync(fd);

    errno = ENOSPC;
    return rc;
}

static int hang_sync(int fd)
{
    while (hangs && fd_is(fd, faulty))
        usleep(1000);
    return 0;
}

static struct disk_log *log_of(const struct rig *r)
{
    return &((struct disk_replica *)r->context)->log;
}

static void open_all(const char *dir, uint64_t segment_bytes)
{
    free_bytes = DISK_BYTES;
    commit_rig_start(&commit, dir, 1, segment_bytes);
    memset(histories, 0, sizeof histories);
    for (uint32_t i = 0; i < REPLICAS; i++) {
        struct rig *r = &rigs[i];

        rig_init(r, &histories[i], dir);
        r->group += i;
        r->conf.segment_bytes = segment_bytes;
        r->conf.commit_area = commit.conf.area;
        r->conf.workers = commit.conf.workers;
        r->store = rigs->store;
        rig_found(r);
        assert_int_equal((i == 0 ? rig_open_as : rig_open_replica)(r, RIG_FOUNDING, false), 0);
        rig_write(r, 1);
    }
}

static void close_all(void)
{
    rig_close(rigs);
    commit_rig_stop(&commit);
    for (size_t i = 0; i < REPLICAS; i++) {
        buf_free(&rigs[i].effects);
        rigs[i].conf.commit_area = NULL;
    }
}

static void begin_writes(size_t replicas)
{
    for (size_t i = 0; i < replicas; i++) {
        rig_append(&rigs[i], 1);
        rig_begin_sync(&rigs[i]);
    }
}

static void write_together(size_t replicas, int rounds)
{
    while (rounds-- > 0) {
        begin_writes(replicas);
        for (size_t i = 0; i < replicas; i++)
            rig_sync(&rigs[i]);
    }
}

/* The committer does not wake the store. */
static void idle(void)
{
    group_store_submit(rigs->store);
    usleep(1000);
    rig_turn(rigs);
}

static void await_file(void)
{
    char folder[FILE_PATH];

    write_together(REPLICAS, 1);
    while (commit.conf.area->open_file == 0)
        idle();
    file_path(folder, "%s/groups", rigs->conf.data_dir);
    commit_file_path(shared_path, folder, commit.conf.area->open_file);
}

/* Afterwards each replica's last two entries are synced only in the shared log. */
static void share(void)
{
    await_file();
    write_together(REPLICAS, 4);
    for (size_t i = 0; i < REPLICAS; i++)
        assert_true(log_of(&rigs[i])->stored < log_of(&rigs[i])->synced);
}

static void start_sharing(void **state)
{
    open_all(((struct fixture *)*state)->dir_a, 1 << 20);
    share();
}

static void await_deletion(void)
{
    while (file_exists(shared_path))
        idle();
}

/* The files as a power cut would leave them, without the unsynced writes to the segments. */
static struct saved {
    char path[FILE_PATH];
    struct buf bytes;
} saved[2 * REPLICAS + 1];

static void restore_files(void)
{
    for (size_t i = 0; i <= 2 * (size_t)REPLICAS; i++)
        store(saved[i].path, &saved[i].bytes);
}

static void save_file(struct saved *file)
{
    buf_free(&file->bytes);
    file->bytes = load(file->path);
}

static void cut_power(void)
{
    file_path(saved->path, "%s", shared_path);
    save_file(saved);
    for (size_t i = 0; i < REPLICAS; i++) {
        const struct disk_log *l = log_of(&rigs[i]);
        struct saved *control = &saved[2 * i + 1], *segment = control + 1;

        assert_int_equal(disk_log_tail(l)->number, 1);
        file_path(control->path, "%s/control", l->dir);
        disk_dir_segment_path(segment->path, l->dir, 1);
        save_file(control);
        save_file(segment);
        memset(buf_head(&segment->bytes) + l->stored, 0, l->synced - l->stored);
    }
    close_all();
    assert_false(file_exists(shared_path));
    restore_files();
}

/* Open each replica in a worker of its own. Returns how many have all their entries. */
static size_t recover_all(bool damaged)
{
    static struct rig r;
    size_t whole = 0;

    for (size_t i = 0; i < REPLICAS; i++) {
        struct offline_log offline;
        char dir[FILE_PATH];

        r = rigs[i];
        disk_dir_path(dir, r.conf.data_dir, group_id(r.group));
        assert_int_equal(offline_log_open(&offline, dir), 0);
        offline_log_close(&offline);
        assert_int_equal(offline.lost_end, damaged);
        rig_open(&r);
        assert_int_equal(r.image.vote.voter != rigs[i].image.vote.voter, damaged);
        assert_int_equal(r.image.vote.term, rigs[i].image.vote.term);
        whole += r.image.last == rigs[i].image.last;
        reopen_unchanged(&r);
        rig_check_log(&r);
        rig_close(&r);
        commit_rig_clean_up(r.conf.data_dir);
    }
    assert_int_equal(count_files(r.conf.data_dir, SHARED_LOGS), 0);
    return whole;
}

static void busy_replicas_share_one_sync_and_a_lone_one_syncs_directly(void **state)
{
    start_sharing(state);
    const struct group_store_stats before = stats_of(rigs);

    write_together(REPLICAS, 5);
    assert_int_equal(stats_of(rigs).shared_syncs - before.shared_syncs, 5);
    assert_int_equal(stats_of(rigs).syncs - stats_of(rigs).shared_syncs,
                     before.syncs - before.shared_syncs);
    write_together(1, 10);
    uint64_t end = commit.conf.area->end;

    write_together(1, 10);
    assert_int_equal(commit.conf.area->end, end);
    commit_rig_restart(&commit);
    await_deletion();
    assert_int_equal(control_of(rigs).shared.id, 0);
    close_all();
}

static void an_idle_member_does_not_keep_the_ring_from_wrapping(void **state)
{
    open_all(((struct fixture *)*state)->dir_a, 256 << 10);
    share();
    while (commit.conf.area->end < 1 << 20) {
        assert_true(commit_client_is_open(&rigs->store->shared.client));
        write_together(2, 1);
        while (log_of(&rigs[2])->sync.job.busy || log_of(&rigs[3])->sync.job.busy)
            rig_wait(rigs);
    }
    close_all();
}

static void a_hung_checkpoint_keeps_its_copies_and_stops_no_other_replica(void **state)
{
    open_all(((struct fixture *)*state)->dir_a, 256 << 10);
    share();
    faulty = "4/000000000001.log";
    hangs = true;
    on_sync = hang_sync;
    write_together(2, 300);
    struct disk_control control = control_of(&rigs[3]);
    struct offline_log offline;
    int err = offline_log_open(&offline, log_of(&rigs[3])->dir);

    hangs = false;
    offline_log_close(&offline);
    assert_true(err == 0 && !offline.damaged && control.offset < offline.control.offset);
    assert_int_equal(offline.control.offset, log_of(&rigs[3])->synced);
    while (log_of(&rigs[3])->sync.job.busy)
        rig_wait(rigs);
    await_deletion();
    await_file();
    close_all();
}

static void a_filling_disk_prevents_a_shared_log(void **state)
{
    open_all(((struct fixture *)*state)->dir_a, 1 << 20);
    free_bytes = DISK_BYTES / 4;
    for (size_t i = 0; i < REPLICAS; i++) {
        rig_close_replica(&rigs[i], GROUP_CLOSE_KEEP);
        assert_int_equal(rig_open_replica(&rigs[i], RIG_FOUNDING, false), 0);
    }
    write_together(REPLICAS, 5);
    assert_int_equal(commit.conf.area->open_file, 0);
    close_all();
}

static void damage_gives_every_member_a_new_voter_id_but_one_bit_is_corrected(void **state)
{
    start_sharing(state);
    uint64_t last = FILE_PAGE + commit.conf.area->end - 1;
    const uint64_t places[] = {
        0, 33, FILE_PAGE, FILE_PAGE + 9, FILE_PAGE + 16, last / 2 + FILE_PAGE / 2, last};

    cut_power();
    /* This is the version that older releases read. */
    assert_int_not_equal(load_le64(buf_head(&saved[1].bytes) + 16), DISK_VERSION);
    for (size_t i = 0; i < sizeof places / sizeof places[0]; i++) {
        flip(shared_path, places[i], 1);
        assert_int_equal(recover_all(false), REPLICAS);
        restore_files();
        flip(shared_path, places[i], 1);
        flip(shared_path, places[i], 2);
        assert_int_equal(recover_all(true), places[i] < FILE_PAGE ? 0 : REPLICAS - 1);
        restore_files();
    }
    assert_int_equal(truncate(shared_path, FILE_PAGE), 0);
    assert_int_equal(recover_all(true), 0);
    restore_files();
    assert_int_equal(unlink(shared_path), 0);
    assert_int_equal(recover_all(true), 0);
}

static void the_quarantined_copy_has_the_entries_after_the_damage(void **state)
{
    struct offline_log offline;
    char dir[FILE_PATH];

    start_sharing(state);
    write_together(REPLICAS, 3);
    cut_power();
    flip(shared_path, FILE_PAGE, 1);
    flip(shared_path, FILE_PAGE, 2);
    assert_int_equal(recover_all(true), REPLICAS - 1);
    for (size_t i = 0; i < REPLICAS; i++) {
        find_files(rigs->conf.data_dir, "quarantine/group-*-log-*", i, dir);
        assert_int_equal(offline_log_open(&offline, dir), 0);
        offline_log_close(&offline);
        assert_true(offline.lost_end);
        assert_int_equal(offline.state.last_index, rigs[i].image.last);
    }
}

static void a_recreated_replica_gets_nothing_of_the_removed_one(void **state)
{
    struct rig *r = &rigs[1];

    start_sharing(state);
    write_together(REPLICAS, 5);
    rig_close_replica(r, GROUP_CLOSE_DELETE);
    assert_int_equal(rig_open_replica(r, RIG_FOUNDING, true), 0);
    share();
    cut_power();
    assert_int_equal(recover_all(false), REPLICAS);
}

static void a_starting_committer_leaves_the_log_of_a_running_one_alone(void **state)
{
    open_all(((struct fixture *)*state)->dir_a, 1 << 20);
    await_file();
    commit_rig_clean_up(rigs->conf.data_dir);
    assert_int_equal(count_files(rigs->conf.data_dir, SHARED_LOGS), 1);
    close_all();
}

static void after_a_failed_shared_sync_each_replica_syncs_its_own_log(void **state)
{
    start_sharing(state);
    faulty = strrchr(shared_path, '/');
    on_sync = fail_sync;
    begin_writes(REPLICAS);
    for (size_t i = 0; i < REPLICAS; i++) {
        rig_sync(&rigs[i]);
        assert_int_equal(log_of(&rigs[i])->stored, log_of(&rigs[i])->end);
    }
    await_deletion();
    close_all();
    assert_int_equal(recover_all(false), REPLICAS);
}

static void a_replica_whose_checkpoint_fails_gets_its_entries_from_the_shared_log(void **state)
{
    struct rig *r = &rigs[1];
    char segment[FILE_PATH];

    start_sharing(state);
    const struct rig_image before = r->image;

    disk_dir_segment_path(segment, log_of(r)->dir, 1);
    faulty = "2/000000000001.log";
    on_sync = fail_sync;
    rig_close_replica(r, GROUP_CLOSE_KEEP);
    on_sync = NULL;
    while (rigs->store->shared.client.file != 0)
        idle();
    commit_rig_restart(&commit);
    assert_int_equal(truncate(segment, (off_t)control_of(r).offset), 0);
    assert_int_equal(rig_open_replica(r, RIG_FOUNDING, false), 0);
    assert_int_equal(r->image.last, before.last);
    assert_int_not_equal(r->image.vote.voter, before.vote.voter);
    await_deletion();
    close_all();
}

/* A copy-on-write file system needs room even for the control file. */
static void a_checkpoint_on_a_full_disk_is_repeated_and_the_replica_stays_open(void **state)
{
    start_sharing(state);
    faulty = "/control";
    on_sync = refuse_sync;
    commit_rig_restart(&commit);
    while (log_of(rigs)->retry_us == 0 && !rigs->news.failed)
        rig_wait(rigs);
    on_sync = NULL;
    assert_false(rigs->news.failed);
    assert_true(file_exists(shared_path));
    await_deletion();
    close_all();
    assert_int_equal(recover_all(false), REPLICAS);
}

static _Atomic int probed_fd;

static int note_probe(int fd)
{
    if (fd_is(fd, "/1/control"))
        probed_fd = fd;
    return 0;
}

/* Linux reports a failed write once to each open file. */
static void the_periodic_sync_of_the_control_file_takes_no_error_from_a_checkpoint(void **state)
{
    open_all(((struct fixture *)*state)->dir_a, 1 << 20);
    on_sync = note_probe;
    rig_write(rigs, 1);
    while (probed_fd == 0)
        rig_wait(rigs);
    assert_int_not_equal(probed_fd, log_of(rigs)->sync.control_fd);
    close_all();
}

static void a_replica_of_another_cluster_takes_its_entries_into_quarantine(void **state)
{
    const struct group_store_initial founder = rig_founder(RIG_GROUP);
    struct offline_log offline;
    char dir[FILE_PATH];

    start_sharing(state);
    cut_power();
    assert_int_equal(group_store_bootstrap(rigs->conf.data_dir, RIG_FOUNDING + 1, &founder, 1), 0);
    assert_int_equal(find_files(rigs->conf.data_dir, "quarantine/group-1-replica-*", 0, dir), 1);
    assert_int_equal(offline_log_open(&offline, dir), 0);
    offline_log_close(&offline);
    assert_int_equal(offline.state.last_index, rigs->image.last);
    assert_false(offline.damaged);
}

static void a_hung_shared_sync_shows_as_a_slow_disk(void **state)
{
    start_sharing(state);
    faulty = strrchr(shared_path, '/');
    hangs = true;
    on_sync = hang_sync;
    begin_writes(REPLICAS);
    while (!rigs->news.unfit)
        rig_wait(rigs);
    hangs = false;
    assert_true(rigs->news.synced.writes < rigs->writes);
    assert_int_not_equal(stats_of(rigs).sync_started_us, 0);
    close_all();
}

static void a_record_of_a_later_build_is_left_alone(void **state)
{
    start_sharing(state);
    const struct commit_file file = {.id = commit.conf.area->open_file,
                                     .capacity = commit.conf.capacity};

    cut_power();
    uint8_t *header = buf_head(&saved->bytes);
    uint64_t end = load_le64(header + DISK_RECORD_HEAD + 16);
    uint8_t *records[] = {header + FILE_PAGE + end % file.capacity, header};

    for (size_t i = 0; i < 2; i++) {
        disk_record_finish(records[i], records[i] + 100, 9);
        disk_record_seal(records[i], file.id + (i == 0 ? end : 0));
        restore_files();
        assert_int_equal(rig_open_as(rigs, RIG_FOUNDING, true), -ERR_VERSION);
        for (size_t k = 0; k <= 2 * (size_t)REPLICAS; k++)
            expect_content(saved[k].path, &saved[k].bytes);
    }
}

static void a_filling_disk_ends_the_commit_log(void **state)
{
    start_sharing(state);
    free_bytes = DISK_BYTES / 4;
    await_deletion();
    close_all();
}

static void a_replica_with_a_damaged_control_file_keeps_no_commit_log(void **state)
{
    char dir[FILE_PATH];

    start_sharing(state);
    file_path(dir, "%s/groups/14", commit.conf.data_dir);
    assert_int_equal(mkdir(dir, 0700), 0);
    file_path(dir, "%s/groups/15", commit.conf.data_dir);
    assert_int_equal(mkdir(dir, 0700), 0);
    assert_int_equal(file_replace(dir, "control", slice_str("damaged")), 0);
    free_bytes = DISK_BYTES / 4;
    await_deletion();
    close_all();
}

static void the_members_leave_a_file_that_was_deleted(void **state)
{
    start_sharing(state);
    assert_int_equal(unlink(shared_path), 0);
    while (rigs->store->shared.client.file != 0)
        idle();
    close_all();
}

static void a_damaged_request_never_reaches_the_file(void **state)
{
    struct commit_client other;

    start_sharing(state);
    commit_client_open(&other, commit.conf.area, 1, commit.conf.workers, COMMIT_JOURNAL);
    other.file = commit.conf.area->open_file;
    other.slot->pin = 0;
    commit_client_post(&other, 100);
    assert_false(commit_client_await(&other));
    cut_power();
    assert_int_equal(recover_all(false), REPLICAS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(a_record_of_a_later_build_is_left_alone),
        TEST(busy_replicas_share_one_sync_and_a_lone_one_syncs_directly),
        TEST(an_idle_member_does_not_keep_the_ring_from_wrapping),
        TEST(a_hung_checkpoint_keeps_its_copies_and_stops_no_other_replica),
        TEST(a_filling_disk_prevents_a_shared_log),
        TEST(damage_gives_every_member_a_new_voter_id_but_one_bit_is_corrected),
        TEST(the_quarantined_copy_has_the_entries_after_the_damage),
        TEST(a_recreated_replica_gets_nothing_of_the_removed_one),
        TEST(a_starting_committer_leaves_the_log_of_a_running_one_alone),
        TEST(after_a_failed_shared_sync_each_replica_syncs_its_own_log),
        TEST(a_replica_whose_checkpoint_fails_gets_its_entries_from_the_shared_log),
        TEST(a_checkpoint_on_a_full_disk_is_repeated_and_the_replica_stays_open),
        TEST(the_periodic_sync_of_the_control_file_takes_no_error_from_a_checkpoint),
        TEST(a_replica_of_another_cluster_takes_its_entries_into_quarantine),
        TEST(a_filling_disk_ends_the_commit_log),
        TEST(a_replica_with_a_damaged_control_file_keeps_no_commit_log),
        TEST(the_members_leave_a_file_that_was_deleted),
        TEST(a_damaged_request_never_reaches_the_file),
        TEST(a_hung_shared_sync_shows_as_a_slow_disk),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

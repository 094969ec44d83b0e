/* The store of linearizable databases with damaged files, failing syncs and a full disk. */
#include "tests/unit/store/store_group_fixture.h"

#include "store/fs/reserve.h"
#include "store/fs/suspect.h"
#include "store/group/disk_dir.h"
#include "store/group/disk_replica.h"
#include "store/vnode/vnode.h"

#include <errno.h>
#include <stdatomic.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/wait.h>

enum { DISK_BYTES = 1 << 30 };

static _Atomic uint64_t free_bytes = DISK_BYTES; /* what the file system reports */
static _Atomic bool no_growth;                   /* writes beyond the end of a file fail */
static _Atomic bool rows_full;                   /* only those to the rows fail */
static _Atomic bool has_reserve;                 /* emptying a file ends `no_growth` */
static _Atomic bool hold;
static _Atomic int held, rows_syncs_left;

int statvfs(const char *path, struct statvfs *out)
{
    (void)path;
    *out = (struct statvfs){.f_frsize = 1, .f_blocks = DISK_BYTES, .f_bavail = free_bytes};
    return 0;
}

ssize_t pwrite(int fd, const void *data, size_t len, off_t offset)
{
    struct stat st;

    if ((rows_full && fd_is(fd, "data.mdb")) ||
        (no_growth &&
         (fd_is(fd, "data.mdb") || (fstat(fd, &st) == 0 && offset + (off_t)len > st.st_size)))) {
        errno = ENOSPC;
        return -1;
    }
    return syscall(SYS_pwrite64, fd, data, len, offset);
}

/* LMDB writes adjacent pages with this call. If it passed, the write of the meta page would be the first to fail. */
ssize_t writev(int fd, const struct iovec *pieces, int count)
{
    if ((rows_full || no_growth) && fd_is(fd, "data.mdb")) {
        errno = ENOSPC;
        return -1;
    }
    return syscall(SYS_writev, fd, pieces, count);
}

int ftruncate(int fd, off_t length)
{
    if (has_reserve && length == 0)
        no_growth = false;
    return (int)syscall(SYS_ftruncate, fd, length);
}

/* The new id must last, and the replica must be able to catch up. */
static void expect_new_voter(struct rig *r)
{
    uint64_t before = r->image.vote.voter;

    reopen(r);
    assert_int_not_equal(r->image.vote.voter, before);
    assert_int_equal(r->image.vote.voted_for, 0);
    assert_int_equal(stats_of(r).new_voter_ids, 1);
    assert_false(r->disk->stored.damaged);
    reopen_unchanged(r);
    rig_check_log(r);
    rig_catch_up(r);
}

static void start_with_segments(struct rig *r)
{
    r->conf.keep_log_bytes = 1 << 30;
    start(r);
    rig_vote(r);
    while (count_files(r->conf.data_dir, "groups/1/*.log") < 4)
        write_slowly(r, 20);
    rig_close(r);
}

static void damage_to_the_last_synced_record_gives_a_new_voter_id(void **state)
{
    struct fixture *f = *state;
    char path[FILE_PATH];

    start_with_segments(&f->a);
    find_files(f->dir_a, "groups/1/*.log", 0, path);
    flip(path, control_of(&f->a).offset - 1, 0);
    expect_new_voter(&f->a);
    assert_true(count_files(f->dir_a, "quarantine/group-1-log-*/*.log") >= 4);
}

static void damage_anywhere_in_the_log_gives_a_new_voter_id(void **state)
{
    struct fixture *f = *state;
    char path[FILE_PATH];

    for (size_t i = 0; i < 12; i++) {
        size_t segment = i / 3;

        start_with_segments(&f->a);
        size_t count = find_files(f->dir_a, "groups/1/*.log", 0, path);

        find_files(f->dir_a, "groups/1/*.log", segment == 3 ? count - 1 : segment, path);
        if (i % 3 == 0)
            assert_int_equal(unlink(path), 0);
        else
            flip(path, i % 3 == 1 ? 20 : 250, 3);
        expect_new_voter(&f->a);
        group_store_close_replica(f->a.store, group_id(RIG_GROUP), GROUP_CLOSE_DELETE);
        rig_close(&f->a);
        f->history.last = 1;
    }
}

static void bytes_after_the_synced_end_keep_the_voter_id(void **state)
{
    struct fixture *f = *state;
    char path[FILE_PATH];

    start(&f->a);
    rig_write(&f->a, 3);
    rig_close(&f->a);
    find_files(f->dir_a, "groups/1/*.log", 0, path);
    for (uint64_t i = 0; i < 40; i++)
        flip(path, control_of(&f->a).offset + i, 7);
    reopen_unchanged(&f->a);
}

static void a_copy_keeps_its_data_under_a_new_voter_id(void **state)
{
    struct fixture *f = *state;
    char path[FILE_PATH], copy[FILE_PATH];

    start_with_segments(&f->a);
    uint64_t last = f->a.image.last;

    find_files(f->dir_a, "groups/1/control", 0, path);
    file_path(copy, "%s.copy", path);
    struct buf bytes = load(path);

    store(copy, &bytes);
    buf_free(&bytes);
    assert_int_equal(rename(copy, path), 0);
    expect_new_voter(&f->a);
    rig_close(&f->a);
    flip(path, 30, 0);
    flip(path, 30, 1); /* one bit alone would be corrected */
    expect_new_voter(&f->a);
    assert_int_equal(group_store_renew_voters(f->dir_a), 0);
    expect_new_voter(&f->a);
    assert_int_equal(f->a.image.last, last);
}

static void a_replica_without_a_log_is_set_aside(void **state)
{
    struct fixture *f = *state;
    char path[FILE_PATH];

    start(&f->a);
    rig_close(&f->a);
    find_files(f->dir_a, "groups/1/*.log", 0, path);
    flip(path, 0, 0);
    assert_int_equal(rig_open_as(&f->a, RIG_FOUNDING, false), 0);
    rig_close(&f->a);
    flip(path, 0, 0);
    flip(path, 0, 1);
    assert_int_equal(rig_open_as(&f->a, RIG_FOUNDING, true), 0);
    assert_int_equal(f->a.image.last, 0);
    assert_int_equal(count_files(f->dir_a, "quarantine/group-1-replica-*"), 1);
}

static void a_later_format_is_left_alone(void **state)
{
    struct fixture *f = *state;
    char path[FILE_PATH];

    rig_found(&f->a);
    find_files(f->dir_a, "groups/1/control", 0, path);
    struct buf bytes = load(path);

    store_le64(buf_head(&bytes) + 16, DISK_VERSION + 1);
    store_le64(buf_head(&bytes), hash64(buf_head(&bytes) + 8, buf_len(&bytes) - 8));
    store(path, &bytes);
    buf_free(&bytes);
    assert_int_equal(rig_open_as(&f->a, RIG_FOUNDING, true), -ERR_VERSION);
    assert_int_equal(count_files(f->dir_a, "quarantine"), 0);
}

static void an_unknown_record_is_no_torn_tail(void **state)
{
    struct fixture *f = *state;
    char path[FILE_PATH];

    rig_found(&f->a);
    find_files(f->dir_a, "groups/1/*.log", 0, path);
    struct buf bytes = load(path);
    uint8_t *first = buf_head(&bytes), *second = first + disk_record_length(first);

    /* A type of record, a kind of entry, and a flag of the state. */
    for (int i = 0; i < 3; i++) {
        memcpy(second, first, disk_record_length(first));
        if (i == 0)
            disk_record_finish(second, second + 50, 9);
        else if (i == 1)
            disk_record_encode_entry(
                &(struct raft_entry){.index = 2, .term = 1, .kind = RAFT_ENTRY_CONFIG + 1}, second);
        else
            second[DISK_STATE_FIXED - 1] = 1;
        disk_record_seal(second, load_le64(first));
        store(path, &bytes);
        assert_int_equal(rig_open_as(&f->a, RIG_FOUNDING, true), -ERR_VERSION);
        expect_content(path, &bytes);
    }
    buf_free(&bytes);
    assert_int_equal(count_files(f->dir_a, "quarantine"), 0);
}

static int fail_log_sync(int fd)
{
    errno = EIO;
    return fd_is(fd, ".log") ? -1 : 0;
}

static void a_failed_sync_is_not_acknowledged_and_gives_a_new_voter_id(void **state)
{
    struct fixture *f = *state;
    char marker[FILE_PATH];

    f->a.conf.runtime_dir = f->dir_b;
    start(&f->a);
    rig_write(&f->a, 3);
    on_sync = fail_log_sync;
    rig_append(&f->a, 1);
    for (rig_begin_sync(&f->a); !f->a.news.failed;)
        rig_wait(&f->a);
    assert_true(f->a.news.synced.writes < f->a.writes);
    on_sync = NULL;
    /* A failing disk may not take the marker. */
    find_files(f->dir_a, "groups/1/failed", 0, marker);
    assert_int_equal(unlink(marker), 0);
    expect_new_voter(&f->a);
}

static int hold_if(bool matches)
{
    held += matches;
    while (matches && hold)
        usleep(1000);
    return 0;
}

static int hold_log_sync(int fd)
{
    return hold_if(fd_is(fd, ".log"));
}

static int hold_rows_sync(int fd)
{
    return hold_if(fd_is(fd, "data.mdb"));
}

static void a_stalled_sync_makes_the_replica_unfit_and_holds_back_the_flush(void **state)
{
    struct fixture *f = *state;
    const struct node_id to = {{9}};
    struct raft_point point;

    start(&f->a);
    hold = true;
    on_sync = hold_log_sync;
    rig_append(&f->a, 5);
    rig_begin_sync(&f->a);
    rig_apply(&f->a, f->a.image.last);
    int opened = f->a.disk->log.snapshot_open(f->a.context, &to, f->a.applied, &point);

    while (!f->a.news.unfit)
        rig_wait(&f->a);
    size_t files = count_files(f->dir_a, "groups/1/rows-*");

    hold = false;
    assert_int_equal(opened, -ERR_AGAIN);
    assert_int_equal(files, 0);
    rig_flush(&f->a);
    rig_sync(&f->a);
    assert_false(f->a.news.failed);
}

static bool acknowledges_an_entry_at_once(struct rig *r)
{
    rig_append(r, 1);
    return rig_begin_sync(r) == r->news.synced.writes;
}

static void
early_acknowledgements_wait_for_the_marker_for_votes_and_for_a_stalled_disk(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;
    bool at_once[5];

    a->is_everysec = true;
    a->conf.segment_bytes = 1 << 20;
    rig_found(a);
    rig_open(a);
    on_sync = hold_log_sync;
    at_once[0] = acknowledges_an_entry_at_once(a);
    rig_sync(a);
    rig_vote(a);
    at_once[1] = acknowledges_an_entry_at_once(a);
    rig_sync(a);
    hold = true;
    at_once[2] = acknowledges_an_entry_at_once(a);
    while (!a->news.unfit) /* the store has begun a sync by itself */
        rig_wait(a);
    at_once[3] = acknowledges_an_entry_at_once(a);
    hold = false;
    rig_sync(a);
    at_once[4] = acknowledges_an_entry_at_once(a);
    assert_memory_equal(at_once, ((bool[]){false, false, true, false, true}), sizeof at_once);
}

static void the_log_is_synced_while_a_flush_hangs(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    a->conf.flush_age_ms = 1;
    a->conf.memory_bytes = 16 << 20;
    start(a);
    held = 0;
    hold = true;
    on_sync = hold_rows_sync;
    /* The thread that hangs sends no news. */
    for (rig_write(a, 100); held == 0; usleep(1000))
        rig_turn(a);
    rig_write(a, 200);
    rig_check_rows(a, a->applied);
    hold = false;
}

static int fail_later_rows_sync(int fd)
{
    errno = EIO;
    return fd_is(fd, "data.mdb") && rows_syncs_left-- <= 0 ? -1 : 0;
}

static void an_interrupted_flush_has_stored_complete_but_not_applied(void **state)
{
    static const uint8_t bytes[100 << 10];
    struct rig *a = &((struct fixture *)*state)->a;
    struct slice found;
    char key[16];

    a->conf.no_compression = true; /* or the zeros would fit into one step */
    start(a);
    rig_write(a, 2);
    write_slowly(a, 3);
    rig_flush(a);
    for (int i = 100; i < 200; i++) {
        snprintf(key, sizeof key, "\x01%d", i);
        add_effect(a, key, &(struct slice){bytes, sizeof bytes});
    }
    /* The flush has three steps. In runs, each commits its pages in about eight transactions. */
    rows_syncs_left = a->conf.btree_bytes != 0 ? 14 : 1;
    on_sync = fail_later_rows_sync;
    for (commit_effects(a); !a->news.failed;)
        rig_wait(a);
    on_sync = NULL;
    reopen_unchanged(a);
    assert_int_equal(a->disk->stored.applied, 6);
    assert_int_equal(a->disk->stored.complete, 7);
    assert_true(a->disk->stored.complete_flushed);
    assert_int_equal(a->disk->get(a->context, slice_str("\001100"), &found), 0);
    assert_int_equal(a->disk->get(a->context, slice_str("\001199"), &found), -ERR_NOTFOUND);
}

/* Rows in a file, which the log no longer covers. */
static void start_with_rows(struct rig *r, char *path)
{
    r->conf.keep_log_bytes = 1;
    start(r);
    while (r->image.base == 1 || (r->conf.btree_bytes != 0 && rig_layout(r) != RIG_RUNS))
        write_slowly(r, 100);
    rig_flush(r);
    rig_close(r);
    find_files(r->conf.data_dir, "groups/1/rows-*/data.mdb", 0, path);
}

/* Flip a bit in every copy of this text, old pages included. */
static void flip_text(const char *path, struct slice text, ptrdiff_t at)
{
    struct buf bytes = load(path);
    uint8_t *p = buf_head(&bytes), *end = p + buf_len(&bytes);

    for (; (p = memmem(p, (size_t)(end - p), text.data, text.len)) != NULL; p++)
        p[at] ^= 0x40;
    store(path, &bytes);
    buf_free(&bytes);
}

/* Flip a bit in the last byte of some row's key, and return that key. */
static struct slice damage_key(const struct rig *r, const char *path, char text[RIG_KEY_BYTES])
{
    uint64_t rows[RIG_KEYS] = {0};
    uint32_t k = RIG_KEYS / 2;

    rig_model(r->history, rows, 0, r->applied);
    while (rows[k] == 0 ||
           rig_effect(rows[k] >> 32, (uint32_t)rows[k] >> 4, rows[k] & 15).len > RUN_VALUE_MAX)
        k++;
    struct slice key = rig_key(k, text);
    uint8_t value[8]; /* a run has only the end of the key, just before the value */

    store_le64(value, rows[k]);
    if (r->had_runs)
        flip_text(path, slice_of(value, sizeof value), -1);
    else
        flip_text(path, key, (ptrdiff_t)key.len - 1);
    return key;
}

static void a_damaged_key_is_not_absent_and_a_snapshot_repairs_it(void **state)
{
    struct fixture *f = *state;
    char path[FILE_PATH], text[RIG_KEY_BYTES];
    struct slice value;

    start_with_rows(&f->a, path);
    struct slice key = damage_key(&f->a, path, text);

    reopen_unchanged(&f->a);
    assert_int_equal(f->a.disk->get(f->a.context, key, &value), -ERR_CORRUPT);
    rig_turn(&f->a);
    assert_true(f->a.news.damaged);
    reopen(&f->a);
    assert_true(f->a.disk->stored.damaged);
    start(&f->b);
    rig_catch_up(&f->b);
    rig_snapshot(&f->b, &f->a, 0);
    rig_turn(&f->a);
    assert_false(f->a.news.damaged);
    reopen_unchanged(&f->a);
    rig_catch_up(&f->a);
    assert_int_equal(count_files(f->dir_a, "groups/1/rows-*"), 1);
}

static void the_scrub_finds_damage_that_no_read_meets(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;
    char path[FILE_PATH], key[RIG_KEY_BYTES];

    start_with_rows(a, path);
    a->conf.scrub_pause_ms = 1;
    rig_open(a);
    for (rig_turn(a); stats_of(a).scrubbed_rows < 2 * (uint64_t)RIG_KEYS;)
        rig_wait(a);
    assert_false(a->news.damaged);
    rig_close(a);
    damage_key(a, path, key);
    rig_open(a);
    for (rig_turn(a); !a->news.damaged;)
        rig_wait(a);
}

static void the_scrub_goes_on_after_a_restart(void **state)
{
    enum { ROWS = 600 };
    static const uint8_t zeros[32 << 10]; /* a scrub saves its place after 512 of these */
    struct fixture *f = *state;
    struct rig *a = &f->a;
    char key[16];

    a->conf.memory_bytes = 8 << 20;
    a->conf.segment_bytes = 1 << 20;
    start(a);
    for (unsigned i = 0; i < ROWS; i++) {
        snprintf(key, sizeof key, "large%u", i);
        add_effect(a, key, &(struct slice){zeros, sizeof zeros});
        commit_effects(a);
    }
    rig_flush(a);
    rig_close(a);
    a->conf.scrub_pause_ms = 1;
    a->conf.scrub_rate = 1 << 30;
    rig_open(a);
    for (rig_turn(a); count_files(f->dir_a, "groups/1/scrub") == 0;)
        rig_wait(a);
    rig_close(a);
    rig_open(a);
    for (rig_turn(a); count_files(f->dir_a, "groups/1/scrub") == 1;)
        rig_wait(a);
    assert_in_range(stats_of(a).scrubbed_rows, 1, ROWS / 2);
}

static void missing_or_older_rows_are_damaged(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;
    char path[FILE_PATH];

    start_with_rows(a, path);
    struct buf old = load(path);
    uint64_t applied = a->applied;

    for (rig_open(a); a->image.base <= applied;)
        write_slowly(a, 50);
    rig_close(a);
    store(path, &old);
    buf_free(&old);
    reopen_unchanged(a);
    assert_true(a->disk->stored.damaged);
    rig_close(a);
    assert_int_equal(unlink(path), 0);
    reopen_unchanged(a);
    assert_true(a->disk->stored.damaged);
}

static void damaged_rows_are_rebuilt_from_a_whole_log(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    start(a);
    rig_write(a, 10);
    rig_flush(a);
    a->disk->mark_damaged(a->context);
    reopen_unchanged(a);
    assert_false(a->disk->stored.damaged);
    assert_int_equal(a->applied, 1);
    rig_catch_up(a);
}

static void mark_and_reopen(struct rig *r, uint8_t protocol)
{
    group_store_set_protocol(r->store, protocol);
    r->disk->mark_damaged(r->context);
    reopen(r);
}

static void sound_rows_that_an_older_protocol_has_marked_are_used_again(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;
    char path[FILE_PATH];

    start_with_rows(a, path);
    reopen(a);
    assert_true(a->image.base > 1);
    mark_and_reopen(a, PROTOCOL_CERTAIN_DAMAGE - 1);
    assert_false(a->disk->stored.damaged);
    rig_catch_up(a);
    mark_and_reopen(a, PROTOCOL_CERTAIN_DAMAGE);
    assert_true(a->disk->stored.damaged);
}

static void damaged_rows_that_an_older_protocol_has_marked_stay_marked(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;
    char path[FILE_PATH], text[RIG_KEY_BYTES];

    start_with_rows(a, path);
    damage_key(a, path, text);
    reopen(a);
    mark_and_reopen(a, PROTOCOL_CERTAIN_DAMAGE - 1);
    assert_true(a->disk->stored.damaged);
}

/* Runs in a child, like a worker. A crash is allowed once; a wrong answer ends with status 1. */
static void read_all_or_report(struct rig *r)
{
    uint64_t rows[RIG_KEYS] = {0}, count = 0;
    char key[RIG_KEY_BYTES];
    uint8_t bytes[RIG_VALUE_MAX];
    struct slice value;

    close(STDERR_FILENO);
    check_install_handlers();
    if (suspect_take(r->conf.data_dir, &(struct vnode_conf){.data_dir = r->conf.data_dir},
                     &count) != 0)
        _exit(1);
    rig_model(r->history, rows, 0, r->applied);
    if (rig_open_as(r, RIG_FOUNDING, false) != 0)
        _exit(1);
    for (uint32_t k = 0; k < RIG_KEYS && r->applied == r->history->last; k++) {
        int err = r->disk->get(r->context, rig_key(k, key), &value);
        struct rig_effect e = rig_effect(rows[k] >> 32, (uint32_t)rows[k] >> 4, rows[k] & 15);

        if (err != -ERR_CORRUPT &&
            (rows[k] == 0 ? err != -ERR_NOTFOUND
                          : err != 0 || !slice_equal(value, rig_value(e, bytes))))
            _exit(1);
    }
    rig_close(r);
    _exit(0);
}

static int run_reader(struct rig *r)
{
    int status;
    pid_t child = fork();

    if (child == 0)
        read_all_or_report(r);
    assert_int_equal(waitpid(child, &status, 0), child);
    return status;
}

static void damaged_page_headers_give_no_wrong_answer_and_no_crash_loop(void **state)
{
    struct fixture *f = *state;
    char rows_path[FILE_PATH], log_path[FILE_PATH], control_path[FILE_PATH];
    const char *paths[] = {rows_path, log_path, control_path};
    const char *rounds = getenv("ROUNDS");
    struct buf saved[3];
    struct rand rand;

    /* One flush leaves no older versions of rows, which no checksum could tell from the newest. */
    f->a.conf.memory_bytes = 64 << 20;
    f->a.conf.keep_log_bytes = 1;
    f->a.conf.flush_age_ms = UINT32_MAX;
    start(&f->a);
    if (f->a.conf.btree_bytes != 0) {
        rig_write(&f->a, 1);
        rig_flush(&f->a);
    }
    /* The children's few records must fit the last segment, because only that one is restored. */
    while (control_of(&f->a).segment < 4 || control_of(&f->a).offset > 32 << 10) {
        rig_write(&f->a, 1);
        usleep(100); /* leaves the CPU to the thread that prepares segments */
    }
    rig_flush(&f->a);
    assert_true(f->a.image.base > 1);
    uint64_t pages = stats_of(&f->a).rows_bytes / FILE_PAGE;

    rig_close(&f->a);
    find_files(f->dir_a, "groups/1/rows-*/data.mdb", 0, rows_path);
    find_files(f->dir_a, "groups/1/*.log", 0, log_path);
    find_files(f->dir_a, "groups/1/control", 0, control_path);
    for (int i = 0; i < 3; i++)
        saved[i] = load(paths[i]);
    rand_seed(&rand, 3);
    for (long round = rounds != NULL ? strtol(rounds, NULL, 10) : 60; round > 0; round--) {
        for (int i = 0; i < 3; i++)
            store(paths[i], &saved[i]);
        for (int i = 0; i < 3; i++)
            flip(rows_path, (2 + rand_below(&rand, pages - 2)) * FILE_PAGE + rand_below(&rand, 32),
                 (int)rand_below(&rand, 8));
        int status = run_reader(&f->a);

        assert_int_equal(WIFSIGNALED(status) ? run_reader(&f->a) : status, 0);
    }
    for (int i = 0; i < 3; i++)
        buf_free(&saved[i]);
}

static void await_admission(struct rig *r, int expected)
{
    for (rig_turn(r);
         r->disk->admits(r->context, 100, false) != expected || r->news.unfit != (expected != 0);)
        rig_wait(r);
}

static void a_nearly_full_disk_admits_only_deletes(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    free_bytes = 20 << 20;
    start(a);
    await_admission(a, -ERR_DISKFULL);
    assert_int_equal(a->disk->admits(a->context, 100, true), 0);
    assert_int_equal(a->disk->admits(a->context, 30 << 20, true), -ERR_DISKFULL);
    rig_write(a, 300);
    free_bytes = DISK_BYTES;
    await_admission(a, 0);
}

static void a_full_disk_keeps_room_for_votes_and_recovers(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;
    char path[FILE_PATH];

    start_with_rows(a, path);
    rig_open(a);
    do
        write_slowly(a, 5);
    while (count_files(a->conf.data_dir, "groups/1/spare-*") == 0);
    rig_close(a);
    free_bytes = 0;
    no_growth = true;
    reopen_unchanged(a);
    rig_catch_up(a);
    await_admission(a, -ERR_DISKFULL);
    while (rig_try_append(a) == 0)
        rig_sync(a);
    for (int i = 0; i < 10; i++) {
        rig_vote(a);
        rig_sync(a);
    }
    no_growth = false;
    free_bytes = DISK_BYTES;
    await_admission(a, 0);
    rig_write(a, 100);
    reopen_unchanged(a);
    rig_catch_up(a);
}

static void an_idle_log_notices_that_it_can_grow_again(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    start(a);
    struct disk_replica *replica = a->context;

    no_growth = true;
    while (disk_log_tail(&replica->log)->used < disk_log_tail(&replica->log)->capacity / 2)
        rig_write(a, 1);
    while (replica->log.upkeep_us == 0 || !replica->keys_counted || disk_log_busy(&replica->log))
        rig_wait(a);
    replica->last_applied_us = 0; /* as after a long pause */
    assert_int_equal(a->disk->admits(a->context, 100000, false), -ERR_DISKFULL);
    no_growth = false;
    while (replica->log.upkeep_us != 0)
        rig_wait(a);
    assert_int_equal(a->disk->admits(a->context, 100000, false), 0);
}

static void a_flush_without_room_starts_over_with_the_newer_rows(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;
    const struct disk_replica *replica;
    char path[FILE_PATH];

    start_with_rows(a, path);
    rig_open(a);
    rig_catch_up(a);
    replica = a->context;
    rows_full = true;
    rig_write(a, 3);
    group_store_compact(a->store);
    while (replica->rows->error != -ERR_DISKFULL)
        rig_wait(a);
    while (replica->rows->live.tombstones == 0)
        rig_write(a, 1);
    while (replica->rows->live.count > 0)
        rig_wait(a);
    rig_check_rows(a, a->applied);
    rows_full = false;
    while (replica->rows->flushing)
        rig_wait(a);
    assert_int_equal(replica->rows->flushed.applied.point.index, a->applied);
    reopen_unchanged(a);
    rig_catch_up(a);
}

static void a_disk_that_fills_without_warning_delays_the_sync(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    start(a);
    no_growth = true;
    rig_append(a, 200);
    for (rig_begin_sync(a); a->disk->admits(a->context, 1, true) != -ERR_DISKFULL;)
        rig_wait(a);
    rig_turn(a);
    assert_true(a->news.unfit);
    assert_true(a->news.synced.writes < a->writes);
    no_growth = false;
    rig_sync(a);
    await_admission(a, 0);
    reopen_unchanged(a);
    rig_check_log(a);
}

static void the_log_does_not_grow_into_the_room_of_a_flush(void **state)
{
    enum { ROOM = 4 << 20, FOR_VOTES = 16 << 10 };
    struct rig *a = &((struct fixture *)*state)->a;

    a->conf.memory_bytes = 16 << 20;
    free_bytes = space_margin_bytes(DISK_BYTES) / 4 + FOR_VOTES + DISK_ENTRY_HEAD + ROOM;
    start(a);
    const struct disk_replica *replica = a->context;

    held = 0;
    hold = true;
    on_sync = hold_rows_sync;
    for (rig_write(a, 100); held == 0 || replica->measured.position < replica->log.end;
         usleep(1000))
        rig_turn(a);
    uint64_t unwritten = replica->rows->frozen.row_bytes;
    int beside = a->disk->admits(a->context, ROOM - unwritten, true);
    int overlapping = a->disk->admits(a->context, ROOM - unwritten / 2, true);

    hold = false;
    free_bytes = DISK_BYTES;
    assert_int_equal(beside, 0);
    assert_int_equal(overlapping, -ERR_DISKFULL);
}

static void a_log_write_without_room_uses_the_reserve(void **state)
{
    struct rig *a = &((struct fixture *)*state)->a;

    start(a);
    reserve_open(a->conf.data_dir, 1);
    reserve_fill(8 << 20);
    has_reserve = no_growth = true;
    rig_append(a, 200);
    rig_sync(a);
    has_reserve = false;
    assert_false(no_growth);
    reopen_unchanged(a);
    rig_check_log(a);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(damage_to_the_last_synced_record_gives_a_new_voter_id),
        TEST(damage_anywhere_in_the_log_gives_a_new_voter_id),
        TEST(bytes_after_the_synced_end_keep_the_voter_id),
        TEST(a_copy_keeps_its_data_under_a_new_voter_id),
        TEST(a_replica_without_a_log_is_set_aside),
        TEST(a_later_format_is_left_alone),
        TEST(an_unknown_record_is_no_torn_tail),
        TEST(a_failed_sync_is_not_acknowledged_and_gives_a_new_voter_id),
        TEST(early_acknowledgements_wait_for_the_marker_for_votes_and_for_a_stalled_disk),
        TEST(a_stalled_sync_makes_the_replica_unfit_and_holds_back_the_flush),
        TEST(the_log_is_synced_while_a_flush_hangs),
        TEST_BOTH_LAYOUTS(an_interrupted_flush_has_stored_complete_but_not_applied),
        TEST_BOTH_LAYOUTS(a_damaged_key_is_not_absent_and_a_snapshot_repairs_it),
        TEST_BOTH_LAYOUTS(the_scrub_finds_damage_that_no_read_meets),
        TEST_BOTH_LAYOUTS(the_scrub_goes_on_after_a_restart),
        TEST_BOTH_LAYOUTS(missing_or_older_rows_are_damaged),
        TEST(damaged_rows_are_rebuilt_from_a_whole_log),
        TEST_BOTH_LAYOUTS(sound_rows_that_an_older_protocol_has_marked_are_used_again),
        TEST_BOTH_LAYOUTS(damaged_rows_that_an_older_protocol_has_marked_stay_marked),
        TEST_BOTH_LAYOUTS(damaged_page_headers_give_no_wrong_answer_and_no_crash_loop),
        TEST(a_nearly_full_disk_admits_only_deletes),
        TEST(an_idle_log_notices_that_it_can_grow_again),
        TEST_BOTH_LAYOUTS(a_full_disk_keeps_room_for_votes_and_recovers),
        TEST_BOTH_LAYOUTS(a_flush_without_room_starts_over_with_the_newer_rows),
        TEST(a_disk_that_fills_without_warning_delays_the_sync),
        TEST(the_log_does_not_grow_into_the_room_of_a_flush),
        TEST(a_log_write_without_room_uses_the_reserve),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

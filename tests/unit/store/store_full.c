/* A full disk: no file can grow. Writes are refused with a clear error, reads and deletes go on, a
 * restart works, and everything resumes by itself when there is room. */
#include "core/available/object/horizon.h"
#include "tests/unit/kit/full_disk_kit.h"
#include "tests/unit/kit/store_kit.h"

#include <glob.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/wait.h>

#include <cmocka.h>

static int put(struct store *s, unsigned n, unsigned v, uint64_t *lsn)
{
    int err = kit_try_put(s, n, v, 500, 0, lsn);

    if (err == 0)
        kit_wait(s, *lsn);
    kit_turn(s);
    return err;
}

/* A delete: small, and allowed to use the reserve. Tried again, as clients' are, while what is being written
 * leaves no room for it. */
static int delete (struct store *s, unsigned n)
{
    uint64_t lsn;
    int err;

    while ((err = kit_delete(s, n, &lsn)) == -ERR_BUSY)
        usleep(1000), kit_turn(s);
    if (err == 0)
        kit_wait(s, lsn);
    return err;
}

static void service_goes_on_without_writes_and_resumes_by_itself(void **state)
{
    struct store_conf conf;
    struct store_stats stats;
    uint64_t lsn = 0;
    unsigned last = 0;
    char dir[256], reserve[FILE_PATH];
    int err = 0;

    (void)state;
    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    conf.write_buffer_bytes = 4 << 20;
    struct store *s = kit_open_conf(&conf);
    for (unsigned n = 0; n < 100; n++)
        assert_int_equal(put(s, n, 1000 + n, &lsn), 0);
    file_path(reserve, "%s/journal/0/reserve.wal", dir);
    while (file_size(reserve) < 64 << 10) /* it is made in the background */
        usleep(1000);
    usleep(500000); /* ... and synced there */
    full = true;
    for (last = 100; last < 20000 && err == 0; last++)
        err = put(s, last, 1000 + last, &lsn);
    last--;
    assert_int_equal(err, -ERR_DISKFULL);
    store_stats(s, &stats);
    assert_true(stats.disk_full > 0);
    assert_false(store_has_room(s));
    for (unsigned n = 0; n < last; n++)
        assert_int_equal(kit_get(s, n), 1000 + n);
    for (unsigned n = 0; n < 20;
         n++) { /* the reserve is for them alone, also while it is written */
        assert_int_equal(delete (s, n), 0);
        assert_int_equal(put(s, last, 7, &lsn), -ERR_DISKFULL);
    }

    store_close(s); /* a restart on the full disk, and one of the machine */
    s = kit_open_conf(&conf);
    store_close(s);
    conf.boot_id = "another boot";
    s = kit_open_conf(&conf);
    store_stats(s, &stats);
    assert_int_equal(stats.new_vnode_ids, 0); /* the end was an orderly one */
    for (unsigned n = 20; n < last; n++)
        assert_int_equal(kit_get(s, n), 1000 + n);
    assert_int_equal(kit_get(s, 3), -ERR_INTERNAL); /* deleted */

    full = false;
    for (int i = 0; i < 6000 && (err = put(s, last, 7, &lsn)) != 0; i++)
        usleep(10000);
    assert_int_equal(err, 0);
    assert_true(store_has_room(s));
    kit_flush(s);
    for (unsigned n = 20; n < last; n++)
        assert_int_equal(kit_get(s, n), 1000 + n);
    assert_int_equal(kit_get(s, last), 7);
    store_close(s);
    kit_remove(dir);
}

static void flushes_that_find_no_room_are_tried_again(void **state)
{
    struct store_stats stats;
    char dir[256];
    uint64_t lsn;

    (void)state;
    kit_dir(dir, sizeof dir);
    struct store *s = kit_open(dir);
    for (unsigned n = 0; n < 2000; n++)
        assert_int_equal(kit_put_full(s, n, n, 100, 0, &lsn), 0);
    kit_wait(s, lsn);
    full = true;
    crumbs = 10000; /* the first flush is cut short in the middle of a write */
    kit_ahead_us += 10 * 3600000000ull;
    for (int i = 0; i < 50; i++) {
        kit_turn(s);
        usleep(1000);
    }
    store_stats(s, &stats);
    assert_true(stats.buffer_bytes > 0);
    for (unsigned n = 0; n < 2000; n++)
        assert_int_equal(kit_get(s, n), n);
    full = false;
    kit_flush(s);
    for (unsigned n = 0; n < 2000; n++)
        assert_int_equal(kit_get(s, n), n);
    store_close(s);
    kit_remove(dir);
}

/* The segment at work, the next one, and the reserve: deletes live on the last when there is no room. */
static void wait_for_segments(const char *dir)
{
    char pattern[320];
    size_t found = 0;

    snprintf(pattern, sizeof pattern, "%s/journal/0/*.wal", dir);
    for (int i = 0; i < 60000 && found < 3; i++) {
        glob_t names;

        usleep(1000);
        found = glob(pattern, 0, NULL, &names) == 0 ? names.gl_pathc : 0;
        globfree(&names);
    }
    assert_int_equal(found, 3);
}

static bool has_reserve(const char *dir)
{
    char path[320];

    snprintf(path, sizeof path, "%s/journal/0/reserve.wal", dir);
    return access(path, F_OK) == 0;
}

static void buffers_that_cannot_be_flushed_hold_up_no_client(void **state)
{
    struct store_conf conf;
    uint64_t lsn;
    unsigned last;
    char dir[256];
    int err = 0;

    (void)state;
    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    conf.write_buffer_bytes = 1 << 20;
    conf.segment_bytes = 8 << 20; /* the journal has room for longer than the buffers */
    struct store *s = kit_open_conf(&conf);
    assert_int_equal(put(s, 0, 1000, &lsn), 0);
    wait_for_segments(dir);
    full = true;
    for (last = 1; last < 20000; last++) /* as far as they go before a flush has failed */
        if ((err = kit_try_put(s, last, 1000 + last, 500, 0, &lsn)) != 0)
            break;
    assert_int_equal(err, -ERR_BUSY);
    /* A vnode or two may still find pages that are free in their files. */
    while (last < 40000 && ((err = put(s, last, 1000 + last, &lsn)) == 0 || err == -ERR_BUSY)) {
        last += err == 0;
        usleep(err == 0 ? 0 : 1000);
    }
    assert_int_equal(err, -ERR_DISKFULL);
    assert_false(store_pressure(s));
    for (unsigned n = 0; n < 20; n++)
        assert_int_equal(delete (s, n), 0);
    for (unsigned n = 20; n < last; n++)
        assert_int_equal(kit_get(s, n), 1000 + n);

    store_close(s);
    /* A replay brings back more than buffers are to hold: deletes go on for all that, unless the journal
     * had to take its reserve before it was closed. */
    conf.write_buffer_bytes /= 2;
    bool reserve = has_reserve(dir);
    s = kit_open_conf(&conf);
    for (unsigned n = 20; n < 40; n++) {
        assert_int_equal(delete (s, n), reserve ? 0 : -ERR_DISKFULL);
        assert_int_equal(put(s, last, 7, &lsn), -ERR_DISKFULL);
    }
    for (unsigned n = 40; n < last; n++)
        assert_int_equal(kit_get(s, n), 1000 + n);

    full = false;
    for (int i = 0; i < 6000 && (err = put(s, last, 7, &lsn)) != 0; i++)
        usleep(10000);
    assert_int_equal(err, 0);
    kit_flush(s);
    for (unsigned n = 40; n < last; n++)
        assert_int_equal(kit_get(s, n), 1000 + n);
    store_close(s);
    kit_remove(dir);
}

/* Write until the disk is full, and end without a word. */
static void fill_and_die(const struct store_conf *conf)
{
    uint64_t lsn;
    int err = 0;
    pid_t child = fork();

    assert_true(child >= 0);
    if (child == 0) {
        struct store *s = kit_open_conf(conf);

        for (unsigned n = 0; n < 100 && err == 0; n++)
            err = put(s, n, 1000 + n, &lsn);
        kit_flush(s);
        full = true;
        for (unsigned n = 100; n < 20000 && err == 0; n++)
            err = put(s, n, 1000 + n, &lsn);
        _exit(err == -ERR_DISKFULL ? 0 : 1);
    }
    int status;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
}

static void a_power_cut_with_a_full_disk_leaves_what_can_be_read(void **state)
{
    struct store_conf conf;
    struct store_stats stats;
    uint64_t before[1 << KIT_Q], id, lsn;
    char dir[256];
    int err = 0;

    (void)state;
    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    fill_and_die(&conf);
    conf.boot_id = "another boot";
    full = true;
    no_commits = true; /* not even pages that are free in the files */
    for (int again = 0; again < 2; again++) {
        struct store *s = kit_open_conf(&conf);

        for (unsigned n = 0; n < 100; n++)
            assert_int_equal(kit_get(s, n), 1000 + n);
        assert_int_equal(put(s, 0, 7, &lsn), -ERR_DISKFULL);
        for (uint32_t p = 0; p < 1u << KIT_Q; p++)
            before[p] = store_vnode_id(s, p);
        store_close(s);
    }
    full = no_commits = false;
    struct store *s = kit_open_conf(&conf);
    for (unsigned n = 0; n < 100; n++)
        assert_int_equal(kit_get(s, n), 1000 + n);
    store_stats(s, &stats);
    assert_int_equal(stats.new_vnode_ids, 1 << KIT_Q); /* it was not forgotten that they are due */
    for (uint32_t p = 0; p < 1u << KIT_Q; p++) {
        assert_int_equal(store_vnode_open(s, p, false, &id), 0);
        assert_true(id != before[p]);
    }
    assert_int_equal(put(s, 0, 7, &lsn), 0);
    store_close(s);
    s = kit_open_conf(&conf);
    store_stats(s, &stats);
    assert_int_equal(stats.new_vnode_ids, 0);
    store_close(s);

    fill_and_die(&conf); /* there is room again while it runs */
    conf.boot_id = "a third boot";
    full = no_commits = true;
    s = kit_open_conf(&conf);
    full = no_commits = false;
    for (int i = 0; i < 6000 && (err = put(s, 0, 8, &lsn)) != 0; i++)
        usleep(10000);
    assert_int_equal(err, 0);
    assert_int_equal(kit_get(s, 0), 8);
    store_close(s);
    kit_remove(dir);
}

/* As a child does that is killed while the journal is in its reserve. */
static void delete_and_die(const struct store_conf *conf)
{
    struct store *s = kit_open_conf(conf);
    uint64_t lsn;
    int err = 0;

    for (unsigned n = 0; n < 100 && err == 0; n++)
        err = put(s, n, 1000 + n, &lsn);
    wait_for_segments(conf->data_dir);
    full = true;
    for (unsigned n = 100; n < 20000 && err == 0; n++)
        err = put(s, n, 1000 + n, &lsn);
    for (unsigned n = 0; n < 20 && err == -ERR_DISKFULL; n++)
        err = delete (s, n) == 0 ? -ERR_DISKFULL : -ERR_INTERNAL;
    _exit(err != -ERR_DISKFULL ? 1 : has_reserve(conf->data_dir) ? 2 : 0);
}

/* In a folder of its own. Where a segment has become free already, there is a reserve again: once more. */
static void die_with_the_reserve_in_use(char *dir, size_t size, struct store_conf *conf)
{
    int status = 2 << 8;

    for (int i = 0; i < 50 && status == 2 << 8; i++) {
        if (i > 0)
            kit_remove(dir);
        kit_dir(dir, size);
        *conf = kit_conf(dir);
        conf->segment_bytes = 1 << 20;
        pid_t child = fork();
        assert_true(child >= 0);
        if (child == 0)
            delete_and_die(conf);
        assert_int_equal(waitpid(child, &status, 0), child);
    }
    assert_int_equal(status, 0);
}

static void deletes_go_on_after_a_death_with_the_reserve_in_use(void **state)
{
    struct store_conf conf;
    char dir[256];
    uint64_t lsn;
    int err = -1;

    (void)state;
    die_with_the_reserve_in_use(dir, sizeof dir, &conf);
    full = gives_back = true;
    crumbs = 0;
    for (unsigned n = 20; n < 60; n += 20) { /* it may happen again */
        struct store *s = kit_open_conf(&conf);

        assert_int_equal(put(s, 0, 7, &lsn), -ERR_DISKFULL);
        for (unsigned i = 0; i < 20; i++)
            assert_int_equal(delete (s, n + i), 0);
        assert_int_equal(put(s, 0, 7, &lsn), -ERR_DISKFULL);
        store_close(s);
    }
    full = gives_back = false;
    struct store *s = kit_open_conf(&conf);
    for (unsigned n = 0; n < 100; n++)
        assert_int_equal(kit_get(s, n), n < 60 ? -ERR_INTERNAL : 1000 + (int)n);
    for (int i = 0; i < 6000 && (err = put(s, 0, 7, &lsn)) != 0; i++)
        usleep(10000);
    assert_int_equal(err, 0);
    store_close(s);
    kit_remove(dir);
}

/* Write one key after the other until the disk is full; what the next one would be. */
static unsigned fill_up(struct store *s, unsigned next)
{
    uint64_t lsn;
    int err = 0;

    for (unsigned end = next + 20000; next < end && err != -ERR_DISKFULL; next += err == 0) {
        err = kit_try_put(s, next, 1000 + next, 3000, 0, &lsn);
        store_kick(s);
        kit_turn(s);
    }
    assert_int_equal(err, -ERR_DISKFULL);
    return next;
}

/* Write when there is room. */
static void put_patiently(struct store *s, unsigned n)
{
    uint64_t lsn;
    int err = -1;

    for (int i = 0; i < 30000 && (err = put(s, n, 1000 + n, &lsn)) != 0; i++)
        usleep(1000);
    assert_int_equal(err, 0);
}

static void delete_all(struct store *s, unsigned from, unsigned end)
{
    for (unsigned n = from; n < end; n++)
        assert_int_equal(delete (s, n), 0);
}

/* The journal notices that there is no room when it begins the next segment. What was taken until then is no more than
 * there was room for. */
static void the_reserve_is_for_deletes_however_slow_the_disk_is(void **state)
{
    struct store_conf conf;
    uint64_t lsn = 0;
    unsigned last = 0;
    char dir[256];

    (void)state;
    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    conf.segment_bytes = 1 << 20;
    struct store *s = kit_open_conf(&conf);
    assert_int_equal(put(s, last++, 1000, &lsn), 0);
    wait_for_segments(dir);
    usleep(100000); /* it has its blocks */
    full = no_syncs = true;
    crumbs = 0;
    for (unsigned tries = 0; tries < 2000; tries++) {
        last += kit_try_put(s, last, 1000 + last, 3000, 0, &lsn) == 0;
        store_kick(s);
    }
    no_syncs = false;
    kit_wait(s, lsn);
    assert_true(last > 600);
    assert_true(has_reserve(dir));
    assert_int_equal(delete (s, 0), 0);
    full = false;
    store_close(s);
    kit_remove(dir);
}

/* Nobody frees more than a little on this disk. */
static void deletes_make_room_for_other_writes(void **state)
{
    struct store_conf conf;
    uint64_t lsn;
    unsigned last = 0;
    char dir[256];
    int err = 0;

    (void)state;
    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    conf.write_buffer_bytes = 2 << 20;
    conf.segment_bytes = 1 << 20;
    struct store *s = kit_open_conf(&conf);
    assert_int_equal(put(s, last++, 1000, &lsn), 0);
    wait_for_segments(dir);
    full = gives_back = true;
    crumbs = 3 << 20;
    last = fill_up(s, last);
    crumbs += 256 << 10;
    delete_all(s, 0, last - 10);
    for (int i = 0; i < 30000 && (err = put(s, last, 7, &lsn)) != 0; i++)
        usleep(1000);
    assert_int_equal(err, 0);
    for (unsigned n = last - 10; n < last; n++)
        assert_int_equal(kit_get(s, n), 1000 + n);
    assert_int_equal(kit_get(s, 0), -ERR_INTERNAL);
    full = gives_back = false;
    store_close(s);
    kit_remove(dir);
}

/* No vnode can be written back at all: what is left of its buffers is small, and the journal goes on with that. */
static void buffers_that_find_no_room_do_not_hold_up_the_journal(void **state)
{
    struct store_conf conf;
    unsigned from = 1, last;
    char dir[256];
    uint64_t lsn;

    (void)state;
    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    conf.write_buffer_bytes = 2 << 20;
    conf.segment_bytes = 1 << 20;
    struct store *s = kit_open_conf(&conf);
    assert_int_equal(put(s, 0, 1000, &lsn), 0);
    wait_for_segments(dir);
    kit_flush(s); /* nothing is being written when the disk becomes full */
    full = gives_back = no_commits = true;
    crumbs = 64 << 10; /* for small files: what they replace is no room for others here */
    last = fill_up(s, from);
    for (int round = 0; round < 2; round++) {
        delete_all(s, from, last - 1);
        from = last;
        put_patiently(s, last);
        last = fill_up(s, last + 1);
    }
    store_close(s);
    s = kit_open_conf(&conf);
    assert_int_equal(kit_get(s, 0), 1000);
    assert_int_equal(kit_get(s, 1), -ERR_INTERNAL); /* deleted */
    assert_int_equal(kit_get(s, from), 1000 + from);
    full = gives_back = no_commits = false;
    store_close(s);
    kit_remove(dir);
}

/* The journal lets go of a segment when all that is in it has been written to the files of vnodes. What finds no
 * room there would keep its room for ever, however much is deleted. */
static void what_is_taken_can_be_written_back(void **state)
{
    struct store_conf conf;
    struct store_stats stats;
    unsigned last = 0;
    char dir[256];

    (void)state;
    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    conf.write_buffer_bytes = 16 << 20;
    conf.segment_bytes = 1 << 20;
    struct store *s = kit_open_conf(&conf);
    put_patiently(s, last++);
    wait_for_segments(dir);
    full = gives_back = tells = true;
    crumbs = 24 << 20;
    while (
        last <=
        1500) { /* of 3 KB each; what is refused now may have room when others are written back */
        last = fill_up(s, last);
        kit_flush(s);
    }
    delete_all(s, 0, last / 4 * 3);
    for (unsigned n = 0; n < last / 4; n++)
        put_patiently(s, n);
    kit_flush(s);
    for (unsigned n = 0; n < last; n++)
        assert_int_equal(kit_get(s, n),
                         n < last / 4 || n >= last / 4 * 3 ? 1000 + (int)n : -ERR_INTERNAL);
    store_stats(s, &stats);
    assert_int_equal(stats.buffer_bytes, 0);
    full = gives_back = tells = false;
    store_close(s);
    kit_remove(dir);
}

static void flush_with_retries(struct store *s)
{
    struct store_stats stats;

    for (int i = 0; store_stats(s, &stats), stats.buffer_bytes > 0; i++) {
        assert_true(i < 30000);
        kit_ahead_us += 3600000000ull;
        usleep(1000);
        kit_turn(s);
    }
}

/* Small rows share their pages, so in sorted runs only a merge frees them. A quota gives no warning. */
static void deletes_of_small_rows_make_room_under_a_quota(void **state)
{
    enum { KEYS = 8000 };
    char dir[256];
    uint64_t lsn;

    (void)state;
    kit_dir(dir, sizeof dir);
    struct store_conf conf = kit_conf(dir);

    conf.segment_bytes = 4 << 20;
    struct store *s = kit_open_conf(&conf);

    put_patiently(s, 0);
    wait_for_segments(dir);
    for (unsigned n = 0; n < KEYS; n++)
        assert_int_equal(kit_put_full(s, n, 1000 + n, 1000, 0, &lsn), 0);
    kit_wait(s, lsn);
    kit_flush(s);
    crumbs = 64 << 10;
    full = gives_back = true;
    delete_all(s, 0, KEYS / 2);
    flush_with_retries(s);
    for (unsigned n = 0; n < KEYS / 4; n++)
        put_patiently(s, n);
    flush_with_retries(s);
    for (unsigned n = 0; n < KEYS; n++)
        assert_int_equal(kit_get(s, n),
                         n < KEYS / 4 || n >= KEYS / 2 ? 1000 + (int)n : -ERR_INTERNAL);
    full = gives_back = false;
    store_close(s);
    kit_remove(dir);
}

/* No write is accepted, so no flush follows that would merge it away. */
static void garbage_is_freed_when_the_disk_fills(void **state)
{
    enum { KEYS = 4000, SIZE = 1000 };
    struct store_stats stats;
    char dir[256];
    uint64_t lsn;

    (void)state;
    kit_dir(dir, sizeof dir);
    struct store *s = kit_open(dir);

    for (unsigned n = 0; n < KEYS; n++)
        assert_int_equal(kit_put_full(s, n, n, SIZE, 0, &lsn), 0);
    kit_flush(s);
    delete_all(s, 0, KEYS / 5);
    kit_flush(s);
    store_stats(s, &stats);
    assert_true(kit_layout != KIT_RUNS || stats.garbage_bytes > KEYS * SIZE / 20);
    crumbs = 600 << 10;
    tells = true;
    for (int i = 0; store_stats(s, &stats), stats.garbage_bytes > KEYS * SIZE / 20; i++) {
        assert_true(i < 30000);
        assert_int_equal(kit_try_put(s, 0, 0, 1 << 20, 0, &lsn), -ERR_DISKFULL);
        usleep(1000);
        kit_turn(s);
    }
    tells = false;
    store_close(s);
    kit_remove(dir);
}

static void a_delete_waits_until_the_flushes_have_proved_futile(void **state)
{
    char dir[256];
    uint64_t lsn;
    unsigned n = 0;
    int err;

    (void)state;
    kit_dir(dir, sizeof dir);
    struct store_conf conf = kit_conf(dir);

    conf.write_buffer_bytes = 1 << 20;
    struct store *s = kit_open_conf(&conf);

    for (; n < 100; n++)
        kit_put(s, n, n);
    kit_flush(s);
    no_commits = true;
    fill_up(s, n);
    while ((err = kit_delete(s, n, &lsn)) == 0)
        n++;
    assert_int_equal(err, -ERR_BUSY);
    for (; (err = kit_delete(s, n, &lsn)) != -ERR_DISKFULL; n += err == 0) {
        kit_ahead_us += err != 0 ? 100000 : 0;
        if (err != 0)
            kit_back_off(s);
    }
    no_commits = false;
    flush_with_retries(s);
    assert_int_equal(delete (s, n), 0);
    store_close(s);
    kit_remove(dir);
}

static bool is_in_partition_0(unsigned n)
{
    char text[KIT_KEY];

    return kit_partition(kit_key(n, text)) == 0;
}

/* Every flush has succeeded, and a compaction has no room for its copy. */
static void a_vnode_without_free_pages_gets_those_of_the_others(void **state)
{
    enum { KEYS = 400, SIZE = 40000 };
    char dir[256];
    uint64_t lsn;

    (void)state;
    kit_dir(dir, sizeof dir);
    struct store *s = kit_open(dir);

    for (unsigned n = 0; n < KEYS; n++)
        if (!is_in_partition_0(n))
            assert_int_equal(kit_put_full(s, n, n, SIZE, 0, &lsn), 0);
    kit_flush(s);
    for (int flush = 0; flush < 3; flush++) { /* LMDB holds the pages back for two more commits */
        delete_all(s, 0, flush == 0 ? KEYS : KEYS / 8);
        kit_flush(s);
    }
    crumbs = 0;
    full = gives_back = tells = true;
    for (int i = 0; !store_has_room(s) || crumbs < KEYS * SIZE / 2; i++) {
        assert_true(i < 30000);
        usleep(1000);
        kit_turn(s);
    }
    kit_ahead_us += 1000000;
    kit_turn(s);
    for (unsigned n = 0; n < KEYS / 8; n++)
        if (is_in_partition_0(n))
            assert_int_equal(kit_put_full(s, n, n, SIZE, 0, &lsn), 0);
    full = gives_back = tells = false;
    store_close(s);
    kit_remove(dir);
}

/* Not even in the reserve: it waits until there is room, and who deletes meanwhile is told so. */
static void a_record_that_fits_nowhere_keeps_nobody_waiting(void **state)
{
    char dir[256];
    uint64_t lsn, deleted;
    int err = -ERR_BUSY;

    (void)state;
    kit_dir(dir, sizeof dir);
    struct store *s = kit_open(dir);
    assert_int_equal(put(s, 0, 1000, &lsn), 0);
    wait_for_segments(dir);
    full = true;
    crumbs = 0;
    assert_int_equal(kit_try_put(s, 1, 1001, 1 << 20, 0, &lsn), 0);
    store_kick(s);
    for (int i = 0; i < 60000 && kit_try_put(s, 2, 1002, 100, 0, &lsn) != -ERR_DISKFULL; i++)
        usleep(1000); /* until the journal has noticed */
    for (int i = 0; i < 60000 && (err = kit_delete(s, 0, &deleted)) == -ERR_BUSY; i++) {
        usleep(1000);
        kit_turn(s);
    }
    assert_int_equal(err, -ERR_DISKFULL);
    assert_int_equal(kit_get(s, 0), 1000);
    full = false;
    kit_wait(s, lsn);
    assert_int_equal(delete (s, 0), 0);
    assert_int_equal(kit_get(s, 1), 1001);
    store_close(s);
    kit_remove(dir);
}

/* Something else of it has just found no room. */
static void a_vnode_that_is_dropped_makes_room_at_once(void **state)
{
    char dir[256], pattern[FILE_PATH];
    glob_t left = {0};

    (void)state;
    kit_dir(dir, sizeof dir);
    struct store *s = kit_open(dir);
    no_commits = true;
    assert_int_equal(store_set_standing(s, 1, store_vnode_id(s, 1), STANDING_AWAY), 0);
    assert_int_equal(store_vnode_drop(s, 1), 0);
    file_path(pattern, "%s/vnodes/1*", dir);
    for (int i = 0; i < 5000 && glob(pattern, 0, NULL, &left) == 0; i++) {
        globfree(&left);
        usleep(1000);
        kit_turn(s);
    }
    assert_int_equal(glob(pattern, 0, NULL, &left), GLOB_NOMATCH);
    no_commits = false;
    store_close(s);
    kit_remove(dir);
}

/* With nearly all writes in one vnode, that is the next one to be written back, too. */
static void all_journals_are_replayed_when_there_is_room_again(void **state)
{
    struct store_conf conf;
    uint64_t records, lsn;
    char dir[256];
    int status;

    (void)state;
    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    pid_t child = fork();
    assert_true(child >= 0);
    if (child == 0) {
        struct store *s = kit_open_conf(&conf);
        int err = 0;

        for (unsigned v = 1; v <= 500 && err == 0; v++)
            err = put(s, 0, v, &lsn);
        _exit(err != 0);
    }
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
    conf.write_buffer_bytes = 16 << 10; /* it has to be written back on the way */
    no_commits = true;
    assert_int_equal(store_recover_all(&conf, &records), -ERR_DISKFULL);
    no_commits = false;
    assert_int_equal(store_recover_all(&conf, &records), 0);
    struct store *s = kit_open_conf(&conf);
    assert_int_equal(kit_get(s, 0), 500);
    store_close(s);
    kit_remove(dir);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(service_goes_on_without_writes_and_resumes_by_itself),
        cmocka_unit_test(flushes_that_find_no_room_are_tried_again),
        cmocka_unit_test(buffers_that_cannot_be_flushed_hold_up_no_client),
        cmocka_unit_test(a_power_cut_with_a_full_disk_leaves_what_can_be_read),
        cmocka_unit_test(deletes_go_on_after_a_death_with_the_reserve_in_use),
        cmocka_unit_test(the_reserve_is_for_deletes_however_slow_the_disk_is),
        cmocka_unit_test(deletes_make_room_for_other_writes),
        cmocka_unit_test(buffers_that_find_no_room_do_not_hold_up_the_journal),
        cmocka_unit_test(what_is_taken_can_be_written_back),
        cmocka_unit_test(garbage_is_freed_when_the_disk_fills),
        cmocka_unit_test(deletes_of_small_rows_make_room_under_a_quota),
        cmocka_unit_test(a_vnode_without_free_pages_gets_those_of_the_others),
        cmocka_unit_test(a_delete_waits_until_the_flushes_have_proved_futile),
        cmocka_unit_test(a_record_that_fits_nowhere_keeps_nobody_waiting),
        cmocka_unit_test(a_vnode_that_is_dropped_makes_room_at_once),
        cmocka_unit_test(all_journals_are_replayed_when_there_is_room_again),
    };
    int failed = 0;

    kit_random_values = true;
    do
        failed += cmocka_run_group_tests_name("a full disk refuses writes and loses nothing", tests,
                                              NULL, NULL);
    while (kit_next_layout());
    return failed;
}

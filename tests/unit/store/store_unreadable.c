/* Files that are there and cannot be looked at just now: for want of permission or of descriptors, or because
 * the disk does not give them. Nothing that was acknowledged may be given up for it. */
#include "tests/unit/kit/store_kit.h"

#include "base/varint.h"

#include <fcntl.h>
#include <linux/capability.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include <cmocka.h>

enum { KEYS = 200 };

/* What a process that tried to open the store says of it, below the errors. */
enum { OPENED = 100, WRONG };

static char dir[256];
static unsigned newest; /* what was last written under key 0; 1 more under key 1, and so on */

static void path_in(char *out, const char *tail)
{
    file_path(out, "%s/%s", dir, tail);
}

/* Newer values than all in files come into the journal; then the process is gone. */
static void write_and_die(void)
{
    int status;
    pid_t child = fork();

    newest += 1000;
    if (child == 0) {
        struct store *s = kit_open(dir);
        uint64_t lsn = 0;

        for (unsigned n = 0; n < KEYS; n++)
            lsn = kit_put(s, n, newest + n);
        kit_wait(s, lsn);
        _exit(0);
    }
    waitpid(child, &status, 0);
    assert_int_equal(status, 0);
}

static int setup(void **state)
{
    (void)state;
    kit_dir(dir, sizeof dir);
    newest = 0;
    struct store *s = kit_open(dir);
    for (unsigned n = 0; n < KEYS; n++)
        kit_put(s, n, n);
    kit_flush(s);
    store_close(s);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    kit_remove(dir);
    return 0;
}

static bool all_there(struct store *s)
{
    for (unsigned n = 0; n < KEYS; n++)
        if (kit_get(s, n) != (int64_t)(newest + n))
            return false;
    return true;
}

/* All keys are there, in the vnodes that were. */
static void nothing_was_lost(void)
{
    struct store *s = kit_open(dir);
    struct store_stats stats;
    char path[FILE_PATH];

    store_stats(s, &stats);
    assert_int_equal(stats.new_vnode_ids, 0);
    assert_true(all_there(s));
    store_close(s);
    path_in(path, "quarantine");
    assert_false(file_exists(path));
}

/* Root may read everything, but for one that has given that up. */
static void obey_permissions(void)
{
    struct __user_cap_header_struct header = {.version = _LINUX_CAPABILITY_VERSION_3};
    struct __user_cap_data_struct none[2] = {{0}, {0}};

    if (syscall(SYS_capset, &header, none) != 0)
        _exit(WRONG);
}

/* Open the store in a process of its own, with the vnodes that can be opened. What it came to: an error,
 * OPENED, or WRONG if a vnode was served that lacks something. */
static int open_elsewhere(rlim_t files)
{
    int status;
    pid_t child = fork();

    if (child == 0) {
        struct store_conf conf = kit_conf(dir);
        struct rlimit limit = {files, files};
        struct store *s;
        uint64_t id;

        obey_permissions();
        if (files != 0)
            setrlimit(RLIMIT_NOFILE, &limit);
        int err = store_open(&s, &conf);
        if (err != 0)
            _exit(-err);
        for (uint32_t p = 0; p < 1u << KIT_Q; p++)
            store_vnode_open(s, p, true, &id);
        kit_turn(s);
        kit_ahead_us += 7200000000ull; /* all is flushed, and segments that nobody needs go */
        for (int i = 0; i < 40; i++, usleep(500))
            kit_turn(s);
        for (unsigned n = 0; n < KEYS; n++) {
            char text[KIT_KEY];

            if (store_vnode_id(s, kit_partition(kit_key(n, text))) != 0 &&
                kit_get(s, n) != (int64_t)(newest + n))
                _exit(WRONG);
        }
        store_close(s);
        _exit(OPENED);
    }
    waitpid(child, &status, 0);
    return WIFEXITED(status) ? WEXITSTATUS(status) : ERR_IO; /* with an obituary */
}

/* The newest segment that has records. */
static void newest_segment(char out[FILE_PATH])
{
    char path[FILE_PATH];
    struct dirent *entry;

    out[0] = 0;
    path_in(path, "journal/0");
    DIR *journal = opendir(path);
    while ((entry = readdir(journal)) != NULL) {
        uint8_t head[64];
        size_t got;

        if (entry->d_name[0] != '0')
            continue;
        file_path(path, "%s/journal/0/%s", dir, entry->d_name);
        file_load(path, head, sizeof head, &got);
        if (load_le64(head + 40) != 0 && strcmp(path, out) > 0)
            memcpy(out, path, FILE_PATH);
    }
    closedir(journal);
    assert_true(out[0] != 0);
}

static void what_may_not_be_read_is_neither_given_up_nor_taken_for_damage(void **state)
{
    static const char *const names[] = {
        "vnodes",      "vnodes/1",  "vnodes/1/data.mdb", "vnodes/1/lock.mdb",
        "vnodes/1.id", "journal/0", "journal/0/commits", "starts"};
    static const mode_t modes[] = {0, 0400, 0200, 0100};
    char path[FILE_PATH];

    (void)state;
    for (unsigned i = 0; i <= sizeof names / sizeof names[0]; i++)
        for (unsigned m = 0; m < sizeof modes / sizeof modes[0]; m++) {
            struct stat before;

            write_and_die();
            if (i < sizeof names / sizeof names[0])
                path_in(path, names[i]);
            else
                newest_segment(path);
            assert_int_equal(stat(path, &before), 0);
            assert_int_equal(chmod(path, modes[m]), 0);
            int came_to = open_elsewhere(0);
            assert_int_equal(chmod(path, before.st_mode & 0777), 0);
            if (came_to == WRONG)
                fail_msg("with %s of mode %o", path, (unsigned)modes[m]);
            nothing_was_lost();
        }
}

/* As a folder whose block cannot be read: nobody can say whether a vnode is there. */
static void a_vnode_that_cannot_be_looked_at_keeps_its_part_of_the_journal(void **state)
{
    static const char *const names[] = {"vnodes/1", "vnodes/1.id"};
    char path[FILE_PATH], away[FILE_PATH];

    (void)state;
    write_and_die();
    for (int i = 0; i < 2; i++) {
        path_in(path, names[i]);
        file_path(away, "%s/away%d", dir, i);
        assert_int_equal(rename(path, away), 0);
        assert_int_equal(symlink(path, path), 0);
    }
    assert_int_not_equal(open_elsewhere(0), WRONG);
    for (int i = 0; i < 2; i++) {
        path_in(path, names[i]);
        file_path(away, "%s/away%d", dir, i);
        assert_int_equal(unlink(path), 0);
        assert_int_equal(rename(away, path), 0);
    }
    nothing_was_lost();
}

static void want_of_descriptors_is_no_damage(void **state)
{
    int opened = 0, failed = 0;

    (void)state;
    for (rlim_t files = 4; files < 100; files += 3) {
        write_and_die();
        int came_to = open_elsewhere(files);

        assert_int_not_equal(came_to, WRONG);
        opened += came_to == OPENED;
        failed += came_to != OPENED;
        nothing_was_lost();
    }
    assert_true(opened > 0 && failed > 0);
}

int main(void)
{
#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(what_may_not_be_read_is_neither_given_up_nor_taken_for_damage),
        TEST(a_vnode_that_cannot_be_looked_at_keeps_its_part_of_the_journal),
        TEST(want_of_descriptors_is_no_damage),
    };

    return cmocka_run_group_tests_name("files that cannot be read just now", tests, NULL, NULL);
}

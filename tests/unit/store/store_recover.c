/* Recovery for another number of workers: all journals are replayed into their vnodes and removed. It may be
 * killed at any moment, and finds what is wrong with a journal like a start does. */
#include "tests/unit/kit/store_kit.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/syscall.h>
#include <sys/wait.h>

#include <cmocka.h>

enum { VNODES = 1 << KIT_Q, WORKERS = 2, KEYS = 100, ROUNDS = 10, CUT_SHORT = 7 };

static char dir[256];
static uint64_t ids[VNODES];
static int names_left = -1; /* to be removed until the process ends; negative: it lives on */

static void remove_name(void)
{
    if (names_left == 0)
        _exit(CUT_SHORT);
    names_left -= names_left > 0;
}

int unlink(const char *path)
{
    remove_name();
    return (int)syscall(SYS_unlink, path);
}

int unlinkat(int fd, const char *path, int flags)
{
    remove_name();
    return (int)syscall(SYS_unlinkat, fd, path, flags);
}

static struct store *open_worker(uint32_t worker)
{
    struct store_conf conf = kit_conf(dir);
    struct store *s;
    uint64_t id;

    conf.worker = worker;
    assert_int_equal(store_open(&s, &conf), 0);
    for (uint32_t p = worker; p < VNODES; p += WORKERS)
        assert_int_equal(store_vnode_open(s, p, true, &id), 0);
    return s;
}

/* Every key is in several segments of its worker's journal, and in no vnode's file. */
static int setup(void **state)
{
    uint64_t lsn = 0;
    char text[KIT_KEY];

    (void)state;
    kit_dir(dir, sizeof dir);
    for (uint32_t worker = 0; worker < WORKERS; worker++) {
        struct store *s = open_worker(worker);

        for (unsigned i = 0; i < KEYS * ROUNDS; i++) {
            if (kit_partition(kit_key(i % KEYS, text)) % WORKERS != worker)
                continue;
            assert_int_equal(kit_put_full(s, i % KEYS, i, 2000, 0, &lsn), 0);
            kit_wait(s, lsn);
        }
        for (uint32_t p = worker; p < VNODES; p += WORKERS)
            ids[p] = store_vnode_id(s, p);
        store_close(s);
    }
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    kit_remove(dir);
    return 0;
}

static void recover(void)
{
    struct store_conf conf = kit_conf(dir);
    uint64_t records;

    assert_int_equal(store_recover_all(&conf, &records), 0);
}

/* Recover and open; every vnode of these workers must have a new id, and no other. */
static struct store *recover_and_look(const bool renewed[WORKERS])
{
    recover();
    struct store *s = kit_open(dir);
    for (uint32_t p = 0; p < VNODES; p++)
        assert_int_equal(store_vnode_id(s, p) != ids[p], renewed[p % WORKERS]);
    return s;
}

static void all_keys_are_there_and_no_id_changes(void **state)
{
    struct store *s = recover_and_look((bool[]){false, false});

    (void)state;
    for (unsigned n = 0; n < KEYS; n++)
        assert_int_equal(kit_get(s, n), KEYS * (ROUNDS - 1) + n);
    store_close(s);
}

static void copy_folder(const char *from, const char *to)
{
    char command[4 * FILE_PATH];

    snprintf(command, sizeof command, "rm -rf %s && cp -a %s %s", to, from, to);
    assert_int_equal(system(command), 0);
}

/* A journal of which some is left is replayed once more: over what its lost part had brought. */
static void one_that_is_killed_while_it_removes_journals_takes_nothing_back(void **state)
{
    char kept[sizeof dir];
    int status = 0;

    (void)state;
    assert_true(snprintf(kept, sizeof kept, "%.240s.kept", dir) > 0);
    copy_folder(dir, kept);
    for (int names = 0; names == 0 || WEXITSTATUS(status) == CUT_SHORT; names++) {
        copy_folder(kept, dir);
        pid_t child = fork();

        assert_true(child >= 0);
        if (child == 0) {
            names_left = names;
            recover();
            _exit(0);
        }
        assert_int_equal(waitpid(child, &status, 0), child);
        assert_true(WIFEXITED(status));
        recover();
        struct store *s = kit_open(dir);
        for (unsigned n = 0; n < KEYS; n++)
            assert_int_equal(kit_get(s, n), KEYS * (ROUNDS - 1) + n);
        store_close(s);
    }
    assert_int_equal(WEXITSTATUS(status), 0);
    kit_remove(kept);
}

/* A copy that somebody has left beside the journal: it is older. */
static void a_folder_of_no_worker_is_left_alone(void **state)
{
    char journal[FILE_PATH], copy[FILE_PATH], text[KIT_KEY];
    uint64_t lsn = 0;
    unsigned n = 0;

    (void)state;
    while (kit_partition(kit_key(n, text)) % WORKERS != 1)
        n++;
    file_path(journal, "%s/journal/1", dir);
    file_path(copy, "%s/journal/1.old", dir);
    copy_folder(journal, copy);
    struct store *s = open_worker(1);
    assert_int_equal(kit_put_full(s, n, 7, 10, 0, &lsn), 0);
    store_close(s);
    recover();
    assert_true(file_exists(copy));
    s = kit_open(dir);
    assert_int_equal(kit_get(s, n), 7);
    store_close(s);
}

static void a_journal_that_is_gone_costs_its_own_vnodes_their_ids(void **state)
{
    char path[FILE_PATH];

    (void)state;
    file_path(path, "%s/journal/1", dir);
    kit_remove(path);
    store_close(recover_and_look((bool[]){false, true}));
}

static void a_damaged_journal_costs_its_own_vnodes_their_ids(void **state)
{
    char path[FILE_PATH];
    uint8_t byte;

    (void)state;
    file_path(path, "%s/journal/1/000000000001.wal", dir);
    int fd = open(path, O_RDWR);
    assert_int_equal(pread(fd, &byte, 1, 50000), 1);
    byte ^= 4;
    assert_int_equal(pwrite(fd, &byte, 1, 50000), 1);
    close(fd);
    store_close(recover_and_look((bool[]){false, true}));
}

int main(void)
{
#define TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(all_keys_are_there_and_no_id_changes),
        TEST(one_that_is_killed_while_it_removes_journals_takes_nothing_back),
        TEST(a_folder_of_no_worker_is_left_alone),
        TEST(a_journal_that_is_gone_costs_its_own_vnodes_their_ids),
        TEST(a_damaged_journal_costs_its_own_vnodes_their_ids),
    };

    return cmocka_run_group_tests_name("recovery for another number of workers", tests, NULL, NULL);
}

/* Two nodes' data directories with one replica each, for the tests of store/group/. */
#ifndef CLOCKWISE_TESTS_UNIT_STORE_STORE_GROUP_FIXTURE_H
#define CLOCKWISE_TESTS_UNIT_STORE_STORE_GROUP_FIXTURE_H

#include "base/log.h"
#include "store/fs/file.h"
#include "tests/crash/group_rig.h"

#include <fcntl.h>
#include <ftw.h>
#include <glob.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#include <cmocka.h>

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
#define TEST_WITH_RUNS(name)                                                                       \
    {                                                                                              \
#name "_with_runs", name, set_up_with_runs, tear_down, NULL                                \
    }
#define TEST_BOTH_LAYOUTS(name) TEST(name), TEST_WITH_RUNS(name)

/* The program defines these calls itself. No test here cuts the power, so syncs need not reach the disk. */
static int (*_Atomic on_sync)(int fd);

int fdatasync(int fd)
{
    int (*hook)(int) = on_sync;

    return hook != NULL ? hook(fd) : 0;
}

int fsync(int fd)
{
    return fdatasync(fd);
}

int sync_file_range(int fd, off64_t offset, off64_t count, unsigned flags)
{
    (void)fd, (void)offset, (void)count, (void)flags;
    return 0;
}

struct fixture {
    char root[FILE_PATH], dir_a[FILE_PATH], dir_b[FILE_PATH];
    struct rig_history history;
    struct rig a, b;
};

static inline int set_up(void **state)
{
    struct fixture *f = calloc(1, sizeof *f);
    const char *tmp = getenv("TMPDIR");

    ASSERT(f != NULL);
    log_setup("test", LOG_ERROR);
    file_path(f->root, "%s/store-group-XXXXXX", tmp != NULL ? tmp : "/tmp");
    ASSERT(mkdtemp(f->root) != NULL);
    file_path(f->dir_a, "%s/a", f->root);
    file_path(f->dir_b, "%s/b", f->root);
    ASSERT(mkdir(f->dir_a, 0700) == 0 && mkdir(f->dir_b, 0700) == 0);
    rig_init(&f->a, &f->history, f->dir_a);
    rig_init(&f->b, &f->history, f->dir_b);
    *state = f;
    return 0;
}

/* The conversion begins with the second step of a flush. tear_down() checks that the test got that far. */
static inline int set_up_with_runs(void **state)
{
    int rc = set_up(state);
    struct fixture *f = *state;

    f->a.conf.btree_bytes = f->b.conf.btree_bytes = 1;
    return rc;
}

static inline int remove_entry(const char *path, const struct stat *st, int kind, struct FTW *at)
{
    (void)st, (void)kind, (void)at;
    return remove(path);
}

static inline int tear_down(void **state)
{
    struct fixture *f = *state;

    on_sync = NULL;
    rig_close(&f->a);
    rig_close(&f->b);
    int rc = nftw(f->root, remove_entry, 8, FTW_DEPTH | FTW_PHYS);

    assert_int_equal(f->a.had_runs, f->a.conf.btree_bytes != 0);
    free(f);
    return rc;
}

static inline void start(struct rig *r)
{
    rig_found(r);
    rig_open(r);
}

static inline void reopen(struct rig *r)
{
    rig_close(r);
    rig_open(r);
}

static inline void reopen_unchanged(struct rig *r)
{
    const struct rig_image before = r->image;

    reopen(r);
    assert_true(rig_images_equal(&r->image, &before));
}

/* For loops that wait for background work. The flush keeps the writes from outrunning it. */
static inline void write_slowly(struct rig *r, uint64_t count)
{
    rig_flush(r);
    rig_write(r, count);
}

static inline struct group_store_stats stats_of(const struct rig *r)
{
    struct group_store_stats stats;

    group_store_stats(r->store, &stats);
    return stats;
}

/* The number of matching files. `path`, unless NULL, receives the one at `from_end` before the last. */
static inline size_t find_files(const char *dir, const char *pattern, size_t from_end, char *path)
{
    char full[FILE_PATH];
    glob_t found;

    file_path(full, "%s/%s", dir, pattern);
    size_t count = glob(full, 0, NULL, &found) == 0 ? found.gl_pathc : 0;

    if (path != NULL) {
        ASSERT(from_end < count);
        file_path(path, "%s", found.gl_pathv[count - 1 - from_end]);
    }
    globfree(&found);
    return count;
}

static inline size_t count_files(const char *dir, const char *pattern)
{
    return find_files(dir, pattern, 0, NULL);
}

static inline bool fd_is(int fd, const char *suffix)
{
    char link[FILE_PATH], path[FILE_PATH];
    size_t len = strlen(suffix);

    file_path(link, "/proc/self/fd/%d", fd);
    ssize_t n = readlink(link, path, sizeof path);

    return n >= (ssize_t)len && memcmp(path + n - len, suffix, len) == 0;
}

static inline void flip(const char *path, uint64_t offset, int bit)
{
    int fd = open(path, O_RDWR);
    uint8_t byte;

    assert_int_equal(pread(fd, &byte, 1, (off_t)offset), 1);
    byte ^= (uint8_t)(1 << bit);
    assert_int_equal(pwrite(fd, &byte, 1, (off_t)offset), 1);
    close(fd);
}

static inline struct buf load(const char *path)
{
    struct buf bytes = {0};
    size_t size = file_size(path), got = 0;

    assert_int_equal(file_load(path, buf_reserve(&bytes, size), size, &got), 0);
    buf_filled(&bytes, got);
    return bytes;
}

static inline void store(const char *path, const struct buf *bytes)
{
    int fd = open(path, O_WRONLY | O_CREAT | O_TRUNC, 0600);

    assert_int_equal(file_write_at(fd, buf_head(bytes), buf_len(bytes), 0), 0);
    close(fd);
}

static inline void expect_content(const char *path, const struct buf *expected)
{
    struct buf bytes = load(path);

    assert_true(slice_equal(buf_slice(&bytes), buf_slice(expected)));
    buf_free(&bytes);
}

static inline struct disk_control control_of(const struct rig *r)
{
    struct disk_control control;
    char dir[FILE_PATH];

    disk_dir_path(dir, r->conf.data_dir, group_id(r->group));
    assert_int_equal(disk_dir_read_control(dir, &control), 0);
    return control;
}

/* Entries that the model does not know: add effects, then commit them. A NULL value deletes. */

static inline void add_effect(struct rig *r, const char *key, const struct slice *value)
{
    struct data_effect added;

    ASSERT(data_effects_add(&r->effects, value != NULL ? DATA_EFFECT_PUT : DATA_EFFECT_DELETE,
                            slice_str(key), value, value != NULL, &added) == 0);
}

/* Add the effects that the model expects of the next entry. */
static inline void add_model_effects(struct rig *r)
{
    struct buf own = r->effects;

    r->effects = (struct buf){0};
    rig_entry(r, r->image.last + 1, r->image.vote.term);
    ASSERT(buf_append(&r->effects, buf_head(&own), buf_len(&own)) == 0);
    buf_free(&own);
}

static inline void commit_effects(struct rig *r)
{
    uint64_t index = ++r->image.last, term = r->image.vote.term;
    const struct raft_entry entry = {index, term, 1000 + index, RAFT_ENTRY_DATA,
                                     slice_of(buf_head(&r->effects), buf_len(&r->effects))};

    r->history->last = index;
    r->history->terms[index] = r->image.terms[index] = (uint32_t)term;
    ASSERT(r->disk->log.append(r->context, &entry) == 0);
    rig_wrote(r);
    rig_sync(r);
    while (r->disk->apply(r->context, &entry) != 0)
        rig_wait(r);
    r->applied = index;
    buf_clear(&r->effects);
}

#endif

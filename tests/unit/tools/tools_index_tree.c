/* The copy-on-write B-tree of a backup's index (tools/backup/archive/index_tree.h), against an array. */
#include "tools/backup/archive/index_tree.h"

#include "base/err.h"
#include "base/rand.h"
#include "base/varint.h"

#include <setjmp.h>
#include <stdarg.h>
#include <sys/mman.h>
#include <unistd.h>

#include <cmocka.h>

enum { NAMES = 20000 };

/* A name is an index into `expiries`, where 0 stands for no entry. */
struct model {
    struct index_tree tree;
    uint16_t expiries[NAMES];
};

static struct rand rng;
static struct model model;
static int fd;

static size_t value_bytes(uint64_t expiry_ms)
{
    return expiry_ms == 7 ? 5000 : expiry_ms % 60;
}

/* Change about every `step`th name. */
static void edit(uint64_t step, uint64_t delete_percent)
{
    static const uint8_t zeros[5000];
    struct index_edit e;
    struct index_entry old;
    uint8_t bytes[8];
    struct slice name = slice_of(bytes, sizeof bytes);

    index_edit_begin(&e, &model.tree, fd);
    for (uint64_t i = rand_below(&rng, step); i < NAMES; i += 1 + rand_below(&rng, 2 * step - 1)) {
        store_be64(bytes, i);
        bool found = index_edit_seek(&e, name, &old) && slice_equal(old.name, name);
        uint64_t expiry_ms = rand_below(&rng, 100) < delete_percent ? 0 : 1 + rand_below(&rng, 999);

        assert_int_equal(found ? old.expiry_ms : 0, model.expiries[i]);
        if (found)
            index_edit_remove(&e);
        if (expiry_ms != 0)
            index_edit_insert(&e, &(struct index_entry){
                                      name, slice_of(zeros, value_bytes(expiry_ms)), expiry_ms});
        model.expiries[i] = (uint16_t)expiry_ms;
    }
    assert_int_equal(index_edit_finish(&e, &model.tree), 0);
    index_edit_free(&e);
}

struct visited {
    uint64_t next;
    uint16_t expiries[NAMES];
};

static int note(void *arg, const struct index_entry *entry)
{
    struct visited *v = arg;
    uint64_t name = load_be64(entry->name.data);

    assert_in_range(name, v->next, NAMES - 1);
    assert_int_equal(entry->value.len, value_bytes(entry->expiry_ms));
    v->expiries[name] = (uint16_t)entry->expiry_ms;
    v->next = name + 1;
    return 0;
}

static void expect(const struct model *m, int file, uint64_t expired_ms)
{
    struct visited v = {0};

    assert_int_equal(index_tree_visit(&m->tree, file, expired_ms, note, &v), 0);
    for (size_t i = 0; i < NAMES; i++)
        assert_int_equal(v.expiries[i],
                         expired_ms == 0 || m->expiries[i] <= expired_ms ? m->expiries[i] : 0);
}

static void edits_make_a_new_tree_and_leave_the_old_one(void **state)
{
    (void)state;
    for (int round = 0; round < 80; round++) {
        struct model before = model;

        edit(UINT64_C(1) << rand_below(&rng, 16), 50 * rand_below(&rng, 3));
        expect(&model, fd, 0);
        expect(&model, fd, 3);
        expect(&before, fd, 0);
        if (round % 5 == 0) /* the point was not stored */
            model = before;
    }
    edit(1, 100);
    assert_int_equal(model.tree.height, 0);
    assert_int_equal(model.tree.live_bytes, 0);
}

static void a_few_changes_write_a_few_nodes(void **state)
{
    uint64_t before = model.tree.file_bytes;

    (void)state;
    edit(NAMES / 4, 0);
    assert_in_range(model.tree.file_bytes - before, 1, before / 20);
}

static void a_copy_has_no_garbage(void **state)
{
    int other = memfd_create("copy", 0);

    (void)state;
    edit(10, 50);
    assert_int_equal(index_tree_copy(&model.tree, fd, other, &model.tree), 0);
    assert_int_equal(model.tree.file_bytes, model.tree.live_bytes);
    expect(&model, other, 0);
    close(other);
}

static void any_damage_is_noticed(void **state)
{
    (void)state;
    for (int round = 0; round < 40; round++) {
        off_t at = (off_t)rand_below(&rng, model.tree.file_bytes);
        uint8_t byte;

        assert_int_equal(pread(fd, &byte, 1, at), 1);
        assert_int_equal(pwrite(fd, &(uint8_t){byte ^ 4}, 1, at), 1);
        assert_int_equal(index_tree_visit(&model.tree, fd, 0, note, &(struct visited){0}),
                         -ERR_CORRUPT);
        assert_int_equal(pwrite(fd, &byte, 1, at), 1);
    }
    assert_int_equal(ftruncate(fd, (off_t)model.tree.file_bytes - 1), 0);
    assert_int_equal(index_tree_visit(&model.tree, fd, 0, note, &(struct visited){0}),
                     -ERR_CORRUPT);
}

static int set_up(void **state)
{
    (void)state;
    rand_seed(&rng, 1);
    model = (struct model){0};
    fd = memfd_create("tree", 0);
    edit(1, 0);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    return close(fd);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(edits_make_a_new_tree_and_leave_the_old_one),
        TEST(a_few_changes_write_a_few_nodes),
        TEST(a_copy_has_no_garbage),
        TEST(any_damage_is_noticed),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

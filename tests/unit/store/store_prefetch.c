/* Prefetching goes where lookups go, and nowhere outside of the file. */
#include "base/rand.h"
#include "store/engine.h"
#include "store/fs/file.h"
#include "store/lmdb/lmdb_page.h"
#include "tests/unit/kit/store_kit.h"

#include <endian.h>
#include <setjmp.h>
#include <stdarg.h>
#include <sys/mman.h>

#include <cmocka.h>

enum { KEYS = 40000, SIZE = 200 }; /* trees of three levels */

static char dir[256];
static struct store *store;

static void write_keys(unsigned from, unsigned to)
{
    uint64_t lsn;

    for (unsigned n = from; n < to; n++)
        assert_int_equal(kit_put_full(store, n, n, SIZE, 0, &lsn), 0);
}

static int fill(void **state)
{
    (void)state;
    kit_dir(dir, sizeof dir);
    store = kit_open(dir);
    write_keys(0, KEYS);
    kit_flush(store);
    return 0;
}

static int remove_all(void **state)
{
    (void)state;
    store_close(store);
    kit_remove(dir);
    return 0;
}

static struct vnode *vnode_of(unsigned n, struct position *pos)
{
    char text[KIT_KEY];

    *pos = position_of(kit_key(n, text));
    return engine_vnode(store, position_partition(pos, KIT_Q));
}

/* Prepare the descent to key n. Returns the entry that LMDB finds, or NULL. */
static const uint8_t *aim_at(unsigned n, struct lmdb_descent *d)
{
    struct position pos;
    struct vnode *v = vnode_of(n, &pos);
    struct slice value;

    engine_note_reader(store, v);
    int err = lmdb_reader_get(v->env, LMDB_DATA, slice_of(pos.b, sizeof pos.b), &value);

    assert_true(lmdb_reader_root(v->env, &d->root));
    d->prefix = be64toh(load64(pos.b));
    return err == 0 ? value.data - sizeof pos - ENTRY : NULL;
}

static void descents_end_at_the_rows_that_lmdb_finds(void **state)
{
    struct lmdb_descent d[LIMIT_PREFETCH];
    const uint8_t *found[LIMIT_PREFETCH];

    (void)state;
    for (unsigned n = 0; n < 2 * KEYS; n += LIMIT_PREFETCH) {
        for (unsigned i = 0; i < LIMIT_PREFETCH; i++)
            found[i] = aim_at(n + i, &d[i]);
        lmdb_descent_run(d, LIMIT_PREFETCH);
        for (unsigned i = 0; i < LIMIT_PREFETCH; i++) {
            assert_int_equal(found[i] != NULL, n + i < KEYS);
            assert_ptr_equal(d[i].entry, found[i]);
            assert_int_equal(d[i].depth, 2);
        }
    }
}

static void a_root_is_forgotten_with_its_snapshot(void **state)
{
    struct lmdb_descent d;
    struct position pos;
    struct vnode *v = vnode_of(1, &pos);

    (void)state;
    aim_at(1, &d);
    kit_put(store, 1, 1);
    assert_true(wbuf_prefetch_entry(&v->live, &pos));
    kit_flush(store);
    assert_false(wbuf_prefetch_entry(&v->live, &pos));
    assert_false(lmdb_reader_root(v->env, &d.root));
    aim_at(1, &d);
    lmdb_env_make_room(v->env, 2 * lmdb_env_room(v->env));
    assert_false(lmdb_reader_root(v->env, &d.root));
}

static void it_goes_on_beside_flushes(void **state)
{
    (void)state;
    for (unsigned n = 0; n < KEYS; n += LIMIT_PREFETCH) {
        write_keys(n, n + LIMIT_PREFETCH);
        kit_prefetch(store, n / 2);
        assert_int_equal(kit_get(store, n / 2), n / 2);
        kit_turn(store);
    }
}

/* Mostly what makes cycles, the page after the last, and places at the very end. */
static uint16_t nasty_number(struct rand *r)
{
    static const uint32_t below[] = {1, 1, 1, 1, 3, FILE_PAGE, 1 << 16};
    uint64_t kind = rand_below(r, 8);

    return (uint16_t)(kind == 7 ? FILE_PAGE - rand_below(r, 20) : rand_below(r, below[kind]));
}

static void garbage_leads_neither_out_of_the_file_nor_round_for_ever(void **state)
{
    enum { PAGES = 2, BYTES = PAGES * FILE_PAGE, GUARD = 1 << 20, ALL = GUARD + BYTES + GUARD };
    uint8_t *all = mmap(NULL, ALL, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0),
            *map = all + GUARD;
    const struct residency residency = {.map = map};
    unsigned cycles = 0;
    struct rand r;

    (void)state;
    assert_int_equal(mprotect(map, BYTES, PROT_READ | PROT_WRITE), 0);
    rand_seed(&r, 1);
    for (unsigned round = 0; round < 5000; round++) {
        for (unsigned i = 0; i < BYTES / 2; i++)
            ((uint16_t *)(void *)map)[i] = nasty_number(&r);
        for (unsigned i = 0; i < 20; i++) {
            struct lmdb_descent d = {.root = {&residency, .number = 1, .pages = PAGES},
                                     .prefix = rand_below(&r, UINT64_MAX) >> 3 * i};

            lmdb_descent_run(&d, 1);
            cycles += d.depth == DEPTH;
        }
    }
    assert_true(cycles > 0);
    munmap(all, ALL);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(descents_end_at_the_rows_that_lmdb_finds),
        cmocka_unit_test(a_root_is_forgotten_with_its_snapshot),
        cmocka_unit_test(it_goes_on_beside_flushes),
        cmocka_unit_test(garbage_leads_neither_out_of_the_file_nor_round_for_ever),
    };

    return cmocka_run_group_tests(tests, fill, remove_all);
}

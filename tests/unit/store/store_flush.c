/* When buffers are flushed, and flushes that take the loop's notes in place of reading the old rows. */
#include "base/rand.h"
#include "store/engine.h"
#include "tests/unit/kit/store_kit.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { KEYS = 300, VNODES = 1 << KIT_Q, SHARED_EVERY = 10, LARGE = 3000 };

static char dir[256];
static struct store *store;

/* No test here cuts the power. */
int fdatasync(int fd)
{
    (void)fd;
    return 0;
}

static int set_up(void **state)
{
    (void)state;
    kit_dir(dir, sizeof dir);
    store = kit_open(dir);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    store_close(store);
    kit_remove(dir);
    return 0;
}

/* Some keys share the position of their predecessor. A conversion would take those for damage. */
static struct position position(unsigned n)
{
    char text[KIT_KEY];

    return position_of(kit_key(n - (kit_layout == KIT_BTREES && n % SHARED_EVERY == 1), text));
}

/* 0 if the key has no object. */
static uint64_t read_digest(unsigned n)
{
    static struct object object;
    char text[KIT_KEY];
    struct position pos = position(n);
    struct slice found;

    residency_thread.cold_until_us = UINT64_MAX;
    int err = store_get(store, position_partition(&pos, KIT_Q), &pos, kit_key(n, text), &found);

    if (err == -ERR_NOTFOUND)
        return 0;
    assert_int_equal(err, 0);
    assert_int_equal(object_open(&object, found), 0);
    return object_digest(&object);
}

/* Read a key, and write it or its neighbour. Returns the number of new notes. */
static uint32_t change(struct rand *r, bool exists[KEYS])
{
    static const uint8_t value[LARGE];
    static struct buf object;
    static uint64_t dots;
    unsigned n = (unsigned)rand_below(r, KEYS), kind = (unsigned)rand_below(r, 8);
    struct position pos = position(n);
    const struct vnode *v = engine_vnode(store, position_partition(&pos, KIT_Q));
    char text[KIT_KEY];

    kit_object(&object, kit_key(n, text), (struct dot){7, ++dots},
               slice_of(value, kind < 3 ? LARGE : 16), kind == 3);
    exists[n] = kind != 4;
    if (!exists[n]) {
        buf_clear(&object);
        assert_int_equal(bucket_void(kit_key(n, text), &object), 0);
    }
    for (;; kit_back_off(store)) {
        uint32_t notes = v->live.old_row_count;

        read_digest(kind == 5 ? n ^ 1 : n);
        int err = store_put(store, v->partition, &pos, buf_slice(&object), false, &(uint64_t){0});

        if (err != -ERR_BUSY) {
            assert_int_equal(err, 0);
            return v->live.old_row_count - notes;
        }
    }
}

static void settle(void)
{
    kit_flush(store);
    for (uint32_t p = 0; p < VNODES; p++)
        while (engine_vnode(store, p)->busy || engine_vnode(store, p)->next_expiry != 0)
            kit_back_off(store);
}

static void noted_rows_leave_their_merkle_leaves(void **state)
{
    bool exists[KEYS] = {0};
    uint32_t notes = 0;
    struct rand r;

    (void)state;
    rand_seed(&r, 1);
    for (int round = 0; round < 12; round++) {
        uint64_t difference = 0;

        for (uint32_t i = 0; i < KEYS; i++) {
            notes += change(&r, exists);
            if (i % 50 == 0) {
                store_flush(store, (uint32_t)rand_below(&r, VNODES), false);
                kit_back_off(store);
            }
        }
        settle();
        for (unsigned n = 0; n < KEYS; n++) {
            struct position pos = position(n);
            uint64_t digest = read_digest(n);

            assert_int_equal(digest != 0, exists[n]);
            difference += exists[n] ? merkle_leaf_mix(&pos, digest) : 0;
        }
        for (uint32_t p = 0; p < VNODES; p++)
            difference -= engine_vnode(store, p)->root;
        assert_int_equal(difference, 0);
    }
    assert_true(notes > KEYS);
}

/* Write to all vnodes, and let time pass. Returns the number of flushes. */
static uint64_t write_and_wait(uint64_t us)
{
    uint64_t before = store->stats.flushes;

    for (unsigned n = 0; store->listed_count < VNODES; n++)
        kit_put(store, n, 0);
    kit_ahead_us += us;
    do
        kit_back_off(store);
    while (store->flushing_count > 0);
    return store->stats.flushes - before;
}

static void buffers_of_one_age_are_not_flushed_at_once(void **state)
{
    enum { STEPS = 2 * VNODES };
    uint64_t step_us = 1000ull * store->conf.flush_age_ms / STEPS, all = 0;

    (void)state;
    kit_turn(store);
    for (int i = 0; i < 2 * STEPS; i++)
        write_and_wait(step_us);
    for (int i = 0; i < STEPS; i++) {
        uint64_t flushes = write_and_wait(step_us);

        assert_in_range(flushes, 0, 2);
        all += flushes;
    }
    assert_in_range(all, VNODES, VNODES + 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(noted_rows_leave_their_merkle_leaves, set_up, tear_down),
        cmocka_unit_test_setup_teardown(buffers_of_one_age_are_not_flushed_at_once, set_up,
                                        tear_down),
    };
    int failed = 0;

    do
        failed += cmocka_run_group_tests(tests, NULL, NULL);
    while (kit_next_layout());
    return failed;
}

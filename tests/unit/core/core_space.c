/* The rules for disk space, against a model of a disk with a log, memory tables and a file with free pages. The rules see
 * only old measurements. SEED chooses other runs. */
#include "base/number.h"
#include "base/rand.h"
#include "core/space/space.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

enum { RUNS = 200, STEPS = 4000, TOMBSTONE_SHARE = 256 };

struct table {
    uint64_t bytes, written;
    uint64_t frees; /* bytes of the file that its deletes free */
};

static struct model {
    uint64_t size, log, rows, slack, foreign;
    uint64_t growth; /* bytes of file for a byte of a table */
    struct table live, frozen;
    struct space space;
} m;

static struct rand source;

static uint64_t below(uint64_t bound)
{
    return rand_below(&source, bound);
}

static uint64_t truly_free(void)
{
    return m.size - m.log - m.rows - m.slack - m.foreign;
}

/* A failure here is ENOSPC. */
static void allocate(uint64_t *owner, uint64_t bytes)
{
    assert_in_range(bytes, 0, truly_free());
    *owner += bytes;
    space_take(&m.space, bytes);
}

static void update(void)
{
    m.space.slack_bytes = m.slack;
    m.space.table_bytes = m.live.bytes + m.frozen.bytes;
    m.space.flush_bytes = m.frozen.bytes - m.frozen.written;
    space_update(&m.space,
                 &(struct space_signals){.log_at_end = space_available(&m.space, SPACE_FOR_LOG) <
                                                       m.space.margin_bytes / 8,
                                         .freeing = m.space.table_bytes + m.slack > 0});
    assert_in_range(m.space.free_bytes, 0, truly_free());
}

static void measure(void)
{
    space_measured(&m.space, m.size, truly_free());
    update();
}

static void begin(void)
{
    m = (struct model){.size = (16 + below(16)) << (20 + below(7)), .growth = 1 + below(2)};
    m.foreign = below(m.size / 2);
    measure();
}

static bool append(uint64_t bytes, bool adds_data)
{
    bool granted = bytes <= space_available(&m.space, SPACE_FOR_LOG) &&
                   (!adds_data || bytes <= space_available(&m.space, SPACE_FOR_DATA));

    if (granted) {
        allocate(&m.log, bytes);
        m.live.bytes += bytes;
    } else {
        space_refused(&m.space);
    }
    update();
    return granted;
}

static bool delete_rows(uint64_t bytes)
{
    bytes = min_u64(bytes, m.rows - m.live.frees - m.frozen.frees);
    if (!append(1 + bytes / TOMBSTONE_SHARE, false))
        return false;
    m.live.frees += bytes;
    return true;
}

/* Only its last step frees log and pages. */
static void flush_step(void)
{
    if (m.frozen.bytes == 0) {
        m.frozen = m.live;
        m.live = (struct table){0};
    }
    uint64_t bytes = min_u64(m.frozen.bytes - m.frozen.written,
                             1 + below(space_available(&m.space, SPACE_FOR_FLUSH)));
    uint64_t reused = min_u64(m.slack, bytes * m.growth);

    m.slack -= reused;
    m.rows += reused;
    allocate(&m.rows, bytes * m.growth - reused);
    m.frozen.written += bytes;
    if (m.frozen.written == m.frozen.bytes) {
        m.log -= m.frozen.bytes;
        m.rows -= m.frozen.frees;
        m.slack += m.frozen.frees;
        m.frozen = (struct table){0};
    }
    update();
}

static void punch_holes(void)
{
    if (m.space.level >= SPACE_FILLING)
        m.slack = 0;
    update();
}

static void settle(void)
{
    while (m.live.bytes + m.frozen.bytes > 0)
        flush_step();
    for (int i = 0; i <= SPACE_IDLE_PROBES; i++) {
        punch_holes();
        measure();
    }
    assert_int_not_equal(m.space.admission, SPACE_THROTTLED);
}

static void random_step(void)
{
    enum space_admission before = m.space.admission;
    uint64_t margin = m.space.margin_bytes, dice = below(100);

    if (dice < 70 && before != SPACE_THROTTLED)
        assert_true(append(1 + below(margin / 8), true) || before == SPACE_FULL);
    else if (dice == 70)
        append(1 + below(m.size / 4), true);
    else if (dice == 71)
        delete_rows(below(margin));
    else if (dice == 72)
        punch_holes();
    else if (dice % 2 == 0)
        flush_step();
    else
        measure();
    /* A disk becomes full only because of what it stores. */
    if (before != SPACE_FULL && m.space.admission == SPACE_FULL)
        assert_true(m.size - m.foreign - m.rows < margin * 3 / 2);
}

static void granted_writes_fit_and_deletes_reopen_a_full_disk(void **state)
{
    int filled = 0;

    (void)state;
    for (int run = 0; run < RUNS; run++) {
        begin();
        for (int step = 0; step < STEPS; step++)
            random_step();
        settle();
        filled += m.space.admission == SPACE_FULL;
        assert_true(m.space.admission == SPACE_OPEN || m.space.level == SPACE_SHORT);
        assert_true(delete_rows(m.rows));
        settle();
        assert_int_equal(m.space.admission, SPACE_OPEN);
        assert_true(m.space.level < SPACE_SHORT);
    }
    assert_true(filled > RUNS / 4);
}

static void a_followers_log_leaves_room_for_the_running_flush(void **state)
{
    (void)state;
    for (int run = 0; run < RUNS; run++) {
        begin();
        m.growth = 1;
        allocate(&m.slack, below(m.size / 8));
        assert_true(append(truly_free() / 3, false));
        for (flush_step(); m.frozen.bytes > 0; flush_step())
            assert_true(append(space_available(&m.space, SPACE_FOR_LOG), false));
    }
}

static void the_level_follows_the_free_space_with_hysteresis(void **state)
{
    static const struct {
        uint64_t free_mib;
        struct space_signals signals;
        enum space_level level;
        enum space_admission admission;
    } steps[] = {
        {384, {0}, SPACE_AMPLE, SPACE_OPEN},
        {128, {0}, SPACE_FILLING, SPACE_OPEN},
        {64, {0}, SPACE_SHORT, SPACE_OPEN},
        {63, {0}, SPACE_SHORT, SPACE_THROTTLED},
        {95, {0}, SPACE_SHORT, SPACE_THROTTLED},
        {191, {0}, SPACE_SHORT, SPACE_OPEN},
        {192, {0}, SPACE_FILLING, SPACE_OPEN},
        {999, {.vnodes_full = true}, SPACE_SHORT, SPACE_OPEN},
        {999, {.stuck = true}, SPACE_SHORT, SPACE_FULL},
        {999, {.stuck = true, .flush_failed = true}, SPACE_EXHAUSTED, SPACE_FULL},
        {95, {.freeing = true}, SPACE_SHORT, SPACE_FULL},
        {999, {0}, SPACE_AMPLE, SPACE_OPEN},
    };
    struct space s = {0};

    (void)state;
    for (size_t i = 0; i < sizeof steps / sizeof steps[0]; i++) {
        space_measured(&s, UINT64_C(1) << 40, steps[i].free_mib << 20);
        space_update(&s, &steps[i].signals);
        assert_int_equal(s.level, steps[i].level);
        assert_int_equal(s.admission, steps[i].admission);
    }
}

static void database_0_waits_for_flushes_until_its_rows_fill_the_disk(void **state)
{
    (void)state;
    for (int run = 0; run < RUNS; run++) {
        begin();
        struct space_vnodes v = {.margin_bytes = m.space.margin_bytes,
                                 .journal_bytes = m.size / 16};

        for (enum space_admission admission = SPACE_OPEN; admission != SPACE_FULL;) {
            uint64_t bytes = 1 + below(v.margin_bytes / 8);

            v.free_bytes = truly_free();
            v.flush_bytes = space_vnode_flush_bytes(v.row_bytes);
            admission = space_admit_vnodes(&v, bytes);
            if (admission == SPACE_OPEN) {
                v.row_bytes += bytes;
                continue;
            }
            assert_true(admission == SPACE_FULL || v.row_bytes > 0);
            allocate(&m.rows, v.row_bytes * m.growth);
            v.row_bytes = 0;
        }
        assert_in_range(truly_free(), v.journal_bytes, v.journal_bytes + 2 * v.margin_bytes);
    }
}

static void a_copy_never_fills_the_disk_and_ends_unless_others_write(void **state)
{
    (void)state;
    for (int run = 0; run < RUNS; run++) {
        begin();
        uint64_t size = 1 + below(m.size / 2), needed = below(m.size / 2);
        bool regains = false, others_write = run % 2;

        while (m.rows < size && space_admit_copy(truly_free(), size, m.rows, needed, &regains)) {
            allocate(&m.rows, 1 + below(size - m.rows));
            assert_true(truly_free() >= size && (regains || truly_free() >= needed));
            if (others_write)
                allocate(&m.foreign, below(truly_free() / 8 + 1));
        }
        assert_true(others_write || m.rows == (2 * size <= m.size - m.foreign ? size : 0));
    }
}

static void a_transaction_does_not_count_on_pages_that_the_previous_one_has_freed(void **state)
{
    struct space s = {.slack_bytes = 20 << 20, .pinned_bytes = 20 << 20};

    (void)state;
    space_measured(&s, 64 << 20, 3 << 20);
    assert_true(space_available(&s, SPACE_FOR_FLUSH) < s.free_bytes);
    s.pinned_bytes = 0;
    assert_true(space_available(&s, SPACE_FOR_FLUSH) > s.free_bytes);
}

static void writes_wait_for_a_flush_that_releases_the_journal(void **state)
{
    struct space_vnodes v = {.margin_bytes = 4 << 20,
                             .free_bytes = 12 << 20,
                             .row_bytes = 10 << 20,
                             .flush_bytes = 20 << 20};

    (void)state;
    assert_int_equal(space_admit_vnodes(&v, 100), SPACE_FULL);
    v.retained_bytes = 30 << 20;
    assert_int_equal(space_admit_vnodes(&v, 100), SPACE_THROTTLED);
    v.stuck = true;
    assert_int_equal(space_admit_vnodes(&v, 100), SPACE_FULL);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(writes_wait_for_a_flush_that_releases_the_journal),
        cmocka_unit_test(a_transaction_does_not_count_on_pages_that_the_previous_one_has_freed),
        cmocka_unit_test(granted_writes_fit_and_deletes_reopen_a_full_disk),
        cmocka_unit_test(a_followers_log_leaves_room_for_the_running_flush),
        cmocka_unit_test(the_level_follows_the_free_space_with_hysteresis),
        cmocka_unit_test(database_0_waits_for_flushes_until_its_rows_fill_the_disk),
        cmocka_unit_test(a_copy_never_fills_the_disk_and_ends_unless_others_write),
    };
    const char *seed = getenv("SEED");

    rand_seed(&source, seed != NULL ? strtoull(seed, NULL, 10) : 1);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

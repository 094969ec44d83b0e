/* Power cuts while a file of sorted runs adopts, rewrites and deletes dictionaries. Each state must have the rows of one commit, no
 * older than the last one that was synced, and two sound copies of each dictionary. It must then take another flush. */
#define RUNS_KIT_HAS_RECORDER
#include "tests/crash/recorder.h"
#include "tests/unit/kit/runs_kit.h"

enum { KEYS = 200, STEPS = 24, CLEAR_EVERY = 8, SYNC_EVERY = 3, STATES = 200 };

static struct step {
    uint32_t versions[KEYS];
    size_t synced_at; /* a moment of the recorder; 0: an early commit */
} steps[STEPS + 1];

#define STEP_KEY slice_str("step")

static void write_step(struct table *t, uint8_t step)
{
    struct runs_batch *b;

    assert_int_equal(runs_begin(&b, kit.env, &kit.options), 0);
    if (step % CLEAR_EVERY == 0) {
        runs_clear(b, t->db);
        memset(t->versions, 0, sizeof steps->versions);
    }
    add_changes(b, t, &(struct changes){draw(3), KEYS, 1 + draw(4), 20});
    assert_int_equal(runs_finish(b, 0), 0);
    assert_int_equal(lmdb_write_put(kit.env, LMDB_META, STEP_KEY, slice_of(&step, 1)), 0);
    assert_int_equal(
        (step % SYNC_EVERY == 0 ? lmdb_write_commit : lmdb_write_commit_early)(kit.env), 0);
    memcpy(steps[step].versions, t->versions, sizeof steps->versions);
    steps[step].synced_at = step % SYNC_EVERY == 0 ? recorder_now() : 0;
}

static void check_rows(const struct table *t)
{
    forget_dictionaries();
    assert_int_equal(runs_check_dictionaries(newest_view()), 0);
    assert_int_equal(scrub(newest_view(), t), 0);
}

static void check_state(struct table *t, const char *dir, size_t moment)
{
    struct slice found;

    assert_int_equal(lmdb_env_open(&kit.env, dir), 0);
    lmdb_env_make_room(kit.env, MAP_BYTES);
    const size_t step =
        lmdb_reader_get(kit.env, LMDB_META, STEP_KEY, &found) == 0 ? *found.data : 0;

    for (size_t later = step + 1; later <= STEPS; later++)
        assert_true(steps[later].synced_at == 0 || steps[later].synced_at > moment);
    memcpy(t->versions, steps[step].versions, sizeof steps->versions);
    check_rows(t);
    flush(t, (struct changes){0, KEYS, 7, 20});
    check_rows(t);
    lmdb_env_close(kit.env);
    kit.env = NULL;
}

static void a_power_cut_leaves_every_row_its_dictionary(void **state)
{
    const uint64_t states = (uint64_t)STATES * number_from_env("SCALE");
    char cut[FILE_PATH];

    (void)state;
    use_dictionaries(150, 40);
    kit.copies_text = true;
    kit.options.txn_bytes = 4 * RUN_PAGE; /* so it commits between the pages of a dictionary */
    struct table *t = add_table(LMDB_DATA, KEYS_HASHED, KEYS, 1000);

    assert_int_equal(lmdb_env_settle(kit.env), 0);
    recorder_begin(kit.dir);
    const size_t first = recorder_now(); /* the notes before it make the existing files */

    reopen();
    for (int step = 1; step <= STEPS; step++)
        write_step(t, (uint8_t)step);
    assert_in_range(count_dictionaries(newest_view()), 1, 3);
    lmdb_env_close(kit.env);
    recorder_end();
    file_path(cut, "%s-cut", kit.dir);
    for (uint64_t i = 0; i < states; i++) {
        size_t moment = first + draw((uint32_t)(recorder_now() - first) + 1);

        recorder_make(cut, moment, &kit.rand);
        check_state(t, cut, moment);
        recorder_remove(cut);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {TEST(a_power_cut_leaves_every_row_its_dictionary)};

    return cmocka_run_group_tests(tests, NULL, NULL);
}

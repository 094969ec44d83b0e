/* The rows of a vnode that say something of its records: whichever bit flips in an index by time or in a hint,
 * and whichever row is missing or too many there, verification finds it, and the worker mends it without
 * giving up anything else. */
#include "tests/unit/kit/store_kit.h"

#include "base/hash.h"
#include "core/proto/repair.h"
#include "store/row/index_row.h"
#include "store/snapshot/snapshot.h"
#include "store/vnode/vnode.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { P = 1, KEYS = 900, HINTS = 40, HOUR_MS = 3600000, BIT_STEP = 37 };

static const uint8_t target[16] = {7, 1, 2, 3};
static char dir[256], folder[FILE_PATH];
static uint64_t hinted_ms;

static bool is_here(unsigned n)
{
    char text[KIT_KEY];

    return kit_partition(kit_key(n, text)) == P;
}

static struct position here(unsigned i)
{
    struct position pos = {{P << (8 - KIT_Q), (uint8_t)i, 1}};

    return pos;
}

static void close_without_journal(struct store *s)
{
    struct store_conf conf = kit_conf(dir);
    uint64_t records;

    store_close(s);
    assert_int_equal(store_recover_all(&conf, &records), 0);
}

/* A third of the keys expire, a third are deleted. */
static int setup(void **state)
{
    uint64_t lsn;

    (void)state;
    kit_dir(dir, sizeof dir);
    file_path(folder, "%s/vnodes/%d", dir, P);
    struct store *s = kit_open(dir);

    hinted_ms = clock_wall_ms();
    for (unsigned n = 0; n < KEYS; n++)
        ASSERT((n % 3 == 1
                    ? kit_delete(s, n, &lsn)
                    : kit_put_full(s, n, n, 16, n % 3 == 0 ? hinted_ms + HOUR_MS : 0, &lsn)) == 0);
    for (unsigned i = 0; i < HINTS; i++) {
        struct position pos = here(i);

        ASSERT(store_hint_add(s, P, target, &pos, hinted_ms, &lsn) == 0);
    }
    kit_flush(s);
    close_without_journal(s);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    kit_remove(dir);
    return 0;
}

static struct lmdb_env *open_env(void)
{
    struct lmdb_env *e;

    assert_int_equal(lmdb_env_open(&e, folder), 0);
    return e;
}

/* A copy of the row in the middle of a database: its key, then its value. Its length. */
static size_t row_of(enum lmdb_db db, uint8_t *out)
{
    struct lmdb_env *e = open_env();
    struct slice key, value;
    uint64_t count = lmdb_reader_count(e, db);

    assert_true(count > 10);
    assert_int_equal(lmdb_reader_seek(e, db, (struct slice){0}, &key, &value), 0);
    for (uint64_t i = 0; i < count / 2; i++)
        assert_int_equal(lmdb_reader_step(e, db, &key, &value), 0);
    memcpy(out, key.data, key.len);
    memcpy(out + key.len, value.data, value.len);
    size_t len = key.len + value.len;

    lmdb_env_close(e);
    return len;
}

/* Places of a row in the file, which also has older versions of its pages. */
static unsigned places_of(const uint8_t *row, size_t len, off_t *places, unsigned max)
{
    static uint8_t data[8 << 20];
    char path[FILE_PATH + 16];
    unsigned count = 0;
    size_t got;

    snprintf(path, sizeof path, "%s/data.mdb", folder);
    int fd = open(path, O_RDONLY);

    assert_true(fd >= 0);
    assert_int_equal(file_read_at(fd, data, sizeof data, 0, &got), 0);
    close(fd);
    for (size_t at = 0; at + len <= got; at++)
        if (memcmp(data + at, row, len) == 0) {
            assert_true(count < max);
            places[count++] = (off_t)at;
        }
    assert_true(count > 0);
    return count;
}

static void flip(const off_t *places, unsigned count, unsigned bit)
{
    char path[FILE_PATH + 16];
    uint8_t byte;

    snprintf(path, sizeof path, "%s/data.mdb", folder);
    int fd = open(path, O_RDWR);

    assert_true(fd >= 0);
    for (unsigned i = 0; i < count; i++) {
        off_t at = places[i] + bit / 8;

        assert_int_equal(pread(fd, &byte, 1, at), 1);
        byte ^= (uint8_t)(1 << bit % 8);
        assert_int_equal(pwrite(fd, &byte, 1, at), 1);
    }
    close(fd);
}

/* The findings about indexes and hints; there are no others. */
static unsigned verify(struct snapshot *s)
{
    uint64_t rows, bytes;
    struct position bad;
    unsigned found = 0;
    int rc = SNAPSHOT_SOUND;

    for (uint32_t i = 0; rc < SNAPSHOT_END; i++) {
        rc = snapshot_verify(s, i, &rows, &bytes, &bad);
        assert_true(rc >= 0 && rc != SNAPSHOT_BAD_ROW && rc != SNAPSHOT_BAD_LEAF);
        found += rc == SNAPSHOT_BAD_TIME || rc == SNAPSHOT_BAD_END;
    }
    return found;
}

static unsigned findings(void)
{
    struct snapshot *s;

    assert_int_equal(snapshot_open(&s, dir, P, KIT_Q), 0);
    unsigned found = verify(s);

    snapshot_close(s);
    return found;
}

static void count_hint(void *arg, const struct position *pos, uint64_t time_ms)
{
    (void)pos;
    assert_int_equal(time_ms, hinted_ms);
    ++*(unsigned *)arg;
}

static unsigned hints(struct store *s)
{
    struct position cursor = {{0}};
    unsigned count = 0;
    int rc;

    while ((rc = store_hint_scan(s, P, target, &cursor, 7, count_hint, &count)) == 0)
        kit_turn(s);
    assert_int_equal(rc, 1);
    return count;
}

static void check_values(struct store *s)
{
    for (unsigned n = 0; n < KEYS; n++)
        assert_int_equal(kit_get(s, n), n % 3 == 1 ? -ERR_INTERNAL : (int64_t)n);
}

/* The worker is told, if `told`, and mends it; no record is lost, and what is to expire does. How many hints are
 * left. */
static unsigned mend(bool told)
{
    struct store *s = kit_open(dir);
    uint64_t id = store_vnode_id(s, P), expiring = 0, deleted = 0, lsn;
    struct position pos = here(0);
    struct store_vnode_state now;
    unsigned n = 2, before, left;

    check_values(s);
    before = hints(s);
    if (told)
        assert_int_equal(store_verify(s, P, &pos, REPAIR_BAD_INDEX), 0);
    while (!is_here(n))
        n += 3;
    assert_int_equal(kit_put_full(s, n, n, 16, 0, &lsn), 0);
    kit_flush(s); /* what was asked for before is done then, too */
    check_values(s);
    left = hints(s);
    assert_true(left >= before); /* one out of order may have hidden others */
    assert_int_equal(store_vnode_id(s, P), id);
    close_without_journal(s);
    assert_int_equal(findings(), 0);

    s = kit_open(dir);
    for (n = 0; n < KEYS; n++) {
        expiring += is_here(n) && n % 3 == 0;
        deleted += is_here(n) && n % 3 == 1;
    }
    assert_int_equal(store_vnode_state(s, P, &now), 0);
    assert_int_equal(now.tombstones, deleted);
    for (int i = 0; i < 60000 && now.tombstones != deleted + expiring; i++) {
        usleep(1000);
        store_turn(s, clock_mono_us() + kit_ahead_us, clock_wall_ms() + 2 * HOUR_MS);
        assert_int_equal(store_vnode_state(s, P, &now), 0);
    }
    assert_int_equal(now.tombstones, deleted + expiring);
    store_close(s);
    assert_int_equal(findings(), 0);
    return left;
}

static void flip_all(enum lmdb_db db)
{
    uint8_t row[64];
    off_t places[16];
    size_t len = row_of(db, row);
    unsigned count = places_of(row, len, places, 16);
    struct snapshot *s;

    assert_int_equal(snapshot_open(&s, dir, P, KIT_Q), 0);
    for (unsigned bit = 0; bit < 8 * len; bit++) {
        flip(places, count, bit);
        assert_true(verify(s) > 0);
        flip(places, count, bit);
    }
    assert_int_equal(verify(s), 0);
    snapshot_close(s);
}

static void every_bit_that_flips_in_an_index_or_a_hint_is_found(void **state)
{
    (void)state;
    flip_all(LMDB_EXPIRY);
    flip_all(LMDB_TOMBS);
    flip_all(LMDB_HINTS);
}

static void flip_and_mend(enum lmdb_db db)
{
    uint8_t row[64];
    off_t places[16];
    size_t len;

    for (unsigned bit = 0; bit < 8 * INDEX_TIME_KEY; bit += BIT_STEP) {
        assert_int_equal(setup(NULL), 0);
        len = row_of(db, row);
        flip(places, places_of(row, len, places, 16), bit);
        unsigned left = mend(true);

        assert_int_equal(left, db == LMDB_HINTS ? HINTS - 1 : HINTS);
        teardown(NULL);
    }
}

static void what_has_flipped_is_mended_and_nothing_else_is_lost(void **state)
{
    (void)state;
    flip_and_mend(LMDB_EXPIRY);
    flip_and_mend(LMDB_TOMBS);
    flip_and_mend(LMDB_HINTS);
}

/* Remove the row in the middle of an index, or add one that leads nowhere. */
static void change_row(enum lmdb_db db, bool remove)
{
    uint8_t row[64];
    size_t len = row_of(db, row);
    struct lmdb_env *e = open_env();

    assert_int_equal(lmdb_write_begin(e), 0);
    if (remove) {
        assert_int_equal(lmdb_write_del(e, db, slice_of(row, len)), 0);
    } else {
        row[len - 1] ^= 1;
        assert_int_equal(lmdb_write_put(e, db, slice_of(row, len), (struct slice){0}), 0);
    }
    assert_int_equal(lmdb_write_commit(e), 0);
    lmdb_env_close(e);
}

static void rows_that_an_index_lacks_or_has_too_many_are_found_and_mended(void **state)
{
    (void)state;
    for (int i = 0; i < 4; i++) {
        assert_int_equal(setup(NULL), 0);
        change_row(i % 2 == 0 ? LMDB_EXPIRY : LMDB_TOMBS, i < 2);
        assert_true(findings() > 0);
        assert_int_equal(mend(true), HINTS);
        teardown(NULL);
    }
}

/* Whoever reads a damaged hint has it dropped. */
static void a_damaged_hint_is_not_told_and_goes(void **state)
{
    uint8_t row[64];
    off_t places[16];
    size_t len = row_of(LMDB_HINTS, row);

    (void)state;
    flip(places, places_of(row, len, places, 16), 8 * INDEX_HINT_KEY + 3); /* its time */
    assert_int_equal(mend(false), HINTS - 1);
}

/* As builds wrote them that did not check hints, nor count what is in the indexes. */
static void a_file_of_before_is_read_and_checked_from_its_next_commit_on(void **state)
{
    static const struct slice meta_key = {(const uint8_t *)"vnode", 5};
    struct lmdb_env *e = open_env();
    struct vnode_meta meta;
    struct slice key, value;
    uint8_t keys[HINTS][INDEX_HINT_KEY];

    (void)state;
    for (unsigned i = 0; i < HINTS; i++) {
        struct position pos = here(i);

        index_hint_key(target, &pos, keys[i]);
    }
    assert_int_equal(lmdb_write_begin(e), 0);
    for (unsigned i = 0; i < HINTS; i++)
        assert_int_equal(lmdb_write_put(e, LMDB_HINTS, slice_of(keys[i], sizeof keys[i]),
                                        slice_of(&hinted_ms, sizeof hinted_ms)),
                         0);
    assert_int_equal(lmdb_write_get(e, LMDB_META, meta_key, &value), 0);
    assert_int_equal(value.len, sizeof meta);
    memcpy(&meta, value.data, sizeof meta);
    assert_true(meta.timed > VNODE_TIMED_NONE);
    meta.timed = 0;
    meta.check = hash64(&meta, offsetof(struct vnode_meta, check));
    assert_int_equal(lmdb_write_put(e, LMDB_META, meta_key, slice_of(&meta, sizeof meta)), 0);
    assert_int_equal(lmdb_write_commit(e), 0);
    lmdb_env_close(e);

    assert_int_equal(findings(), 0);
    assert_int_equal(mend(false), HINTS);
    e = open_env();
    assert_int_equal(lmdb_reader_get(e, LMDB_META, meta_key, &value), 0);
    memcpy(&meta, value.data, sizeof meta);
    assert_true(meta.timed > VNODE_TIMED_NONE);
    assert_int_equal(lmdb_reader_seek(e, LMDB_HINTS, (struct slice){0}, &key, &value), 0);
    lmdb_env_close(e);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(every_bit_that_flips_in_an_index_or_a_hint_is_found, setup,
                                        teardown),
        cmocka_unit_test(what_has_flipped_is_mended_and_nothing_else_is_lost),
        cmocka_unit_test(rows_that_an_index_lacks_or_has_too_many_are_found_and_mended),
        cmocka_unit_test_setup_teardown(a_damaged_hint_is_not_told_and_goes, setup, teardown),
        cmocka_unit_test_setup_teardown(
            a_file_of_before_is_read_and_checked_from_its_next_commit_on, setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* A vnode read from outside: what the files say, leaf by leaf, and what happens when they change
 * underneath. And what anti-entropy asks of the engine itself. */
#include "core/available/object/horizon.h"
#include "store/fs/suspect.h"
#include "store/lmdb/page_read.h"
#include "store/snapshot/snapshot.h"
#include "tests/unit/kit/store_kit.h"

#include <fcntl.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <sys/resource.h>
#include <sys/wait.h>

#include <cmocka.h>

enum { P = 1, KEYS = 400, MANY = 20 * KEYS };

static char dir[256];
static struct store *store;

static int setup(void **state)
{
    (void)state;
    kit_dir(dir, sizeof dir);
    store = kit_open(dir);
    for (unsigned n = 0; n < KEYS; n++)
        kit_put(store, n, n);
    kit_flush(store);
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    if (store != NULL)
        store_close(store);
    store = NULL;
    kit_remove(dir);
    return 0;
}

/* One process must not have a vnode open twice: the store goes first. */
static struct snapshot *open_snapshot(void)
{
    struct snapshot *s;

    if (store != NULL)
        store_close(store);
    store = NULL;

    assert_int_equal(snapshot_open(&s, dir, P, KIT_Q), 0);
    return s;
}

static struct position end_of(uint8_t byte)
{
    struct position pos;

    memset(pos.b, byte, sizeof pos.b);
    return pos;
}

static struct store_vnode_state look(void)
{
    struct store_vnode_state now;

    assert_int_equal(store_vnode_state(store, P, &now), 0);
    return now;
}

static uint64_t sum_of_leaves(struct snapshot *s)
{
    const uint64_t *leaves;
    unsigned bits;
    uint64_t sum = 0;

    assert_int_equal(snapshot_leaves(s, &leaves, &bits), 0);
    for (uint32_t i = 0; i < 1u << bits; i++)
        sum += leaves[i];
    return sum;
}

static void rows_add_up_to_the_leaves_and_to_the_root_of_the_store(void **state)
{
    static struct exchange_entry rows[KEYS + 1];
    struct position first = end_of(0), last = end_of(0xff);
    uint64_t sum = 0;
    struct store_vnode_state now = look();
    struct snapshot *s = open_snapshot();
    int count = snapshot_rows(s, NULL, &first, &last, KEYS + 1, 0, rows);

    (void)state;
    assert_true(count > 0 && count <= KEYS);
    for (int i = 0; i < count; i++) {
        sum += rows[i].sum;
        assert_int_equal(rows[i].flags, 0);
        assert_true(i == 0 || position_compare(&rows[i - 1].pos, &rows[i].pos) < 0);
    }
    assert_true(sum == sum_of_leaves(s) && sum == now.root);
    assert_int_equal(now.keys, count);
    snapshot_close(s);
}

static void objects_come_in_batches_that_go_on_where_the_last_one_ended(void **state)
{
    struct position cursor = end_of(0), last = end_of(0xff);
    struct store_vnode_state now = look();
    struct snapshot *s = open_snapshot();
    struct buf out = {0};
    struct object o;
    unsigned count = 0;
    int rc = 0;

    (void)state;
    while (rc == 0) {
        buf_clear(&out);
        rc = snapshot_objects(s, NULL, &cursor, &last, 1000, &out);
        assert_true(rc >= 0);
        while (buf_len(&out) > 0) {
            uint32_t len;

            memcpy(&len, buf_head(&out) + 4, sizeof len);
            assert_int_equal(object_open(&o, slice_of(buf_head(&out), len)), 0);
            buf_consume(&out, len);
            count++;
        }
    }
    assert_int_equal(count, now.keys);
    buf_free(&out);
    snapshot_close(s);
}

/* Check every leaf, and what lies between them; how many are not sound. */
static unsigned verify(struct snapshot *s, uint64_t *rows, struct position *bad)
{
    uint64_t bytes, more;
    unsigned damaged = 0;
    int rc = SNAPSHOT_SOUND;

    *rows = 0;
    for (uint32_t i = 0; rc >= 0 && rc < SNAPSHOT_END; i++) {
        rc = snapshot_verify(s, i, &more, &bytes, bad);
        damaged += rc != SNAPSHOT_SOUND && rc != SNAPSHOT_END;
        assert_true(rc >= 0 || rc == -ERR_CORRUPT);
        *rows += rc < 0 ? 0 : more;
    }
    return damaged;
}

static void every_row_is_read_once_when_all_leaves_are_checked(void **state)
{
    struct store_vnode_state now = look();
    struct snapshot *s = open_snapshot();
    struct position bad;
    uint64_t rows;

    (void)state;
    assert_int_equal(verify(s, &rows, &bad), 0);
    assert_int_equal(rows, now.keys);
    snapshot_close(s);
}

static void a_vnode_that_was_moved_away_is_noticed(void **state)
{
    struct snapshot *s = open_snapshot();
    char from[FILE_PATH], to[FILE_PATH];

    (void)state;
    assert_true(snapshot_is_current(s));
    file_path(from, "%s/vnodes/%d", dir, P);
    file_path(to, "%s/vnodes/%d.old", dir, P);
    assert_int_equal(rename(from, to), 0);
    assert_false(snapshot_is_current(s));
    snapshot_close(s);
}

struct first_row {
    struct position pos;
    char key[64];
    size_t key_len;
};

static void take_first(void *arg, const struct position *pos, struct slice object)
{
    struct first_row *row = arg;
    struct slice key;

    assert_int_equal(object_peek_key(object, &key), 0);
    assert_true(key.len < sizeof row->key);
    row->pos = *pos;
    row->key_len = key.len;
    memcpy(row->key, key.data, key.len);
}

static void a_removed_row_is_gone_at_once_and_after_the_flush(void **state)
{
    struct position cursor = end_of(0);
    struct store_vnode_state before = look(), after;
    struct first_row row;
    struct slice object, key;
    uint64_t lsn;

    (void)state;
    assert_int_equal(store_scan(store, P, &cursor, 1, take_first, &row), 0);
    key = slice_of(row.key, row.key_len);
    assert_int_equal(store_remove(store, P, &row.pos, key, &lsn), 0);
    assert_int_equal(store_get_at(store, P, &row.pos, &object), -ERR_NOTFOUND);
    assert_int_equal(store_get(store, P, &row.pos, key, &object), -ERR_NOTFOUND);
    kit_flush(store);
    assert_int_equal(store_get_at(store, P, &row.pos, &object), -ERR_NOTFOUND);
    after = look();
    assert_int_equal(after.keys, before.keys - 1);
    assert_true(after.root != before.root);
}

/* Turns until the flush thread has done what was asked. */
static void wait_standing(uint8_t standing)
{
    uint64_t horizon;

    for (int i = 0; i < 60000 && store_standing(store, P, &horizon) != standing; i++) {
        usleep(1000);
        kit_turn(store);
    }
    assert_int_equal(store_standing(store, P, &horizon), standing);
}

static void wait_horizon(uint64_t horizon_ms)
{
    for (int i = 0; i < 60000 && look().horizon_ms != horizon_ms; i++) {
        usleep(1000);
        kit_turn(store);
    }
    assert_int_equal(look().horizon_ms, horizon_ms);
}

static void a_new_vnode_is_missing_until_it_is_called_whole_and_stays_whole(void **state)
{
    struct store_vnode_state now;
    uint64_t id;

    (void)state;
    assert_int_equal(store_vnode_state(store, P, &now), 0);
    assert_int_equal(now.standing, STANDING_MISSING);
    assert_int_equal(store_set_standing(store, P, now.id + 1, STANDING_WHOLE), -ERR_STALE);
    assert_int_equal(store_set_horizon(store, P, now.id, 5, now.late_ms), -ERR_STALE);
    assert_int_equal(store_set_standing(store, P, now.id, STANDING_WHOLE), 0);
    wait_standing(STANDING_WHOLE);
    store_close(store);
    store = kit_open(dir);
    assert_int_equal(store_vnode_open(store, P, false, &id), 0);
    wait_standing(STANDING_WHOLE);
}

static void a_vnode_that_was_away_is_not_believed_but_knows_what_it_has_purged(void **state)
{
    struct store_vnode_state now;
    uint64_t horizon;

    (void)state;
    assert_int_equal(store_vnode_state(store, P, &now), 0);
    assert_int_equal(store_set_standing(store, P, now.id, STANDING_WHOLE), 0);
    wait_standing(STANDING_WHOLE);
    assert_int_equal(store_set_horizon(store, P, now.id, 7, 0), 0);
    wait_horizon(7);
    assert_int_equal(store_set_standing(store, P, now.id, STANDING_AWAY), 0);
    assert_int_equal(store_standing(store, P, &horizon), STANDING_AWAY);
    assert_int_equal(horizon, 7);
    assert_int_equal(store_set_standing(store, P, now.id, STANDING_WHOLE), 0);
    wait_standing(STANDING_WHOLE);
    wait_horizon(7);
    assert_int_equal(store_set_standing(store, P, now.id, STANDING_MISSING), 0);
    assert_int_equal(store_standing(store, P, &horizon), STANDING_MISSING);
    assert_int_equal(horizon, 0);
}

static void what_came_late_makes_an_older_horizon_void(void **state)
{
    struct store_vnode_state now;

    (void)state;
    assert_int_equal(store_vnode_state(store, P, &now), 0);
    assert_int_equal(store_set_standing(store, P, now.id, STANDING_WHOLE), 0);
    wait_standing(STANDING_WHOLE);
    store_note_late(store, P);
    assert_int_equal(store_set_horizon(store, P, now.id, 7, now.late_ms), -ERR_STALE);
    assert_int_equal(store_vnode_state(store, P, &now), 0);
    assert_int_equal(store_set_horizon(store, P, now.id, 7, now.late_ms), 0);
    wait_horizon(7);
}

static void a_horizon_that_was_learned_holds_also_after_something_came_late(void **state)
{
    uint64_t id = look().id;

    (void)state;
    assert_int_equal(store_set_standing(store, P, id, STANDING_WHOLE), 0);
    wait_standing(STANDING_WHOLE);
    store_note_late(store, P);
    assert_int_equal(store_set_horizon(store, P, id, 7, 0), 0);
    wait_horizon(7);
    assert_int_equal(store_set_horizon(store, P, id + 1, 9, 0), -ERR_STALE);
}

static void a_horizon_is_forgotten_when_the_clock_has_been_set(void **state)
{
    uint64_t id = look().id;

    (void)state;
    assert_int_equal(store_set_standing(store, P, id, STANDING_WHOLE), 0);
    wait_standing(STANDING_WHOLE);
    assert_int_equal(store_set_horizon(store, P, id, 7, 0), 0);
    wait_horizon(7);
    store_forget_horizons(store);
    assert_int_equal(look().horizon_ms, 0);
    assert_int_equal(store_set_horizon(store, P, id, 5, 0), 0); /* less than before */
    wait_horizon(5);
    assert_int_equal(look().standing, STANDING_WHOLE);
    assert_int_equal(store_set_horizon(store, P, id, 0, 0), 0);
    assert_int_equal(look().horizon_ms, 0);
}

static void nobody_knows_how_old_is_what_was_replayed_until_it_is_flushed(void **state)
{
    struct store_vnode_state now;

    (void)state;
    for (unsigned n = 0; n < 50; n++)
        kit_put(store, n, 1);
    store_close(store);
    store = kit_open(dir);
    assert_int_equal(look().dirty_since_ms, REPAIR_DIRTY_REPLAYED);
    store_flush(store, P, false);
    for (int i = 0; i < 60000 && look().dirty_since_ms != 0; i++) {
        usleep(1000);
        kit_turn(store);
    }
    assert_int_equal(look().dirty_since_ms, 0);
    for (unsigned n = 0; n < 50; n++)
        kit_put(store, n, 2);
    now = look();
    assert_true(now.dirty_since_ms > REPAIR_DIRTY_REPLAYED);
}

enum page { LEAF_PAGE = 2, BRANCH_PAGE = 1 }; /* what LMDB writes at PAGE_KIND of a page */
enum { PAGE_KIND = 10, PAGE_NUMBER = 1000, PAGE_ITSELF = PAGE_NUMBER + PAGE_KIND };

/* Flip a bit `byte` bytes behind the beginning of the position of key n, or what says which page that is in, or of
 * which kind, in all pages of a kind; how often. With nothing in the journal, or the row would be written anew. */
static unsigned damage(unsigned n, enum page kind, unsigned byte)
{
    static uint8_t data[4 << 20];
    char path[FILE_PATH], text[KIT_KEY];
    struct position pos = position_of(kit_key(n, text));
    unsigned found = 0;
    size_t got;

    file_path(path, "%s/vnodes/%d/data.mdb", dir, P);
    int fd = open(path, O_RDWR);
    assert_true(fd >= 0);
    assert_int_equal(file_read_at(fd, data, sizeof data, 0, &got), 0);
    for (size_t at = 0; at + sizeof pos.b + byte < got; at++)
        if (data[at / FILE_PAGE * FILE_PAGE + PAGE_KIND] == kind &&
            memcmp(data + at, pos.b, sizeof pos.b) == 0) {
            size_t page = at / FILE_PAGE * FILE_PAGE;
            size_t flip = byte >= PAGE_NUMBER ? page + byte - PAGE_NUMBER : at + byte;

            data[flip] ^= 1;
            assert_int_equal(file_write_at(fd, data + flip, 1, flip), 0);
            found++;
        }
    close(fd);
    return found;
}

static void close_without_journal(void)
{
    struct store_conf conf = kit_conf(dir);
    uint64_t records;

    store_close(store);
    store = NULL;
    assert_int_equal(store_recover_all(&conf, &records), 0);
}

static void wait_for_another_id(uint64_t id)
{
    for (int i = 0; i < 60000 && look().id == id; i++) {
        usleep(1000);
        kit_turn(store);
    }
    assert_true(look().id != id);
}

static bool is_here(unsigned n)
{
    char text[KIT_KEY];

    return kit_partition(kit_key(n, text)) == P;
}

static unsigned first_here(void)
{
    unsigned n = 0;

    while (!is_here(n))
        n++;
    return n;
}

/* A position is damaged; how many keys are left when the worker has heard of it. */
static unsigned keys_after(enum page kind, unsigned byte)
{
    unsigned n = first_here(), left = 0;
    uint64_t id = look().id, rows;
    struct position bad;

    close_without_journal();
    while (damage(n, kind, byte) == 0)
        n++;
    struct snapshot *s = open_snapshot();
    assert_true(verify(s, &rows, &bad) > 0);
    snapshot_close(s);
    store = kit_open(dir);
    assert_int_equal(store_verify(store, P, &bad, true), 0);
    wait_for_another_id(id);
    assert_int_equal(look().standing, STANDING_MISSING);
    assert_int_equal(kit_get(store, n), kind == LEAF_PAGE ? -ERR_NOTFOUND : (int64_t)n);
    for (unsigned i = 0; i < MANY; i++)
        left += is_here(i) && kit_get(store, i) == i;
    s = open_snapshot();
    assert_int_equal(verify(s, &rows, &bad), 0);
    assert_int_equal(rows, left);
    snapshot_close(s);
    return left;
}

static void a_row_under_the_position_of_another_key_is_found_and_dropped(void **state)
{
    (void)state;
    uint64_t keys = look().keys;

    assert_int_equal(keys_after(LEAF_PAGE, POSITION_BYTES - 1), keys - 1);
}

/* Neither it nor some of its neighbours are found meanwhile. */
static void a_row_that_is_not_in_order_is_dropped_alone(void **state)
{
    (void)state;
    uint64_t keys = look().keys;

    assert_int_equal(keys_after(LEAF_PAGE, 0), keys - 1);
}

static void put_many(void)
{
    for (unsigned n = KEYS; n < MANY; n++)
        kit_put(store, n, n);
    kit_flush(store);
}

/* Who walks over all rows comes to each; who looks for one is led to the wrong page. */
static void a_vnode_in_which_rows_are_not_found_is_replaced_by_one_with_all_of_them(void **state)
{
    (void)state;
    put_many();
    uint64_t keys = look().keys;

    assert_int_equal(keys_after(BRANCH_PAGE, 0), keys);
}

/* LMDB would believe it, and give another page away with the next write. */
static void a_page_that_says_that_it_is_another_one_is_noticed(void **state)
{
    (void)state;
    put_many();
    uint64_t keys = look().keys;

    assert_int_equal(keys_after(BRANCH_PAGE, PAGE_NUMBER), keys);
}

static bool any_of_it_is_left(void)
{
    char path[FILE_PATH];
    struct dirent *e;
    bool any = false;

    file_path(path, "%s/vnodes", dir);
    DIR *d = opendir(path);
    while ((e = readdir(d)) != NULL)
        any |= strtol(e->d_name, NULL, 10) == P;
    closedir(d);
    return any;
}

/* The flush thread has it, and finds the damage, when it has been dropped. */
static void a_damaged_vnode_can_be_dropped(void **state)
{
    unsigned n = KEYS;

    (void)state;
    for (; n < MANY; n++)
        kit_put(store, n, n);
    kit_flush(store);
    close_without_journal();
    for (n = first_here(); damage(n, BRANCH_PAGE, PAGE_ITSELF) == 0;)
        n++;
    store = kit_open(dir);
    kit_put(store, n, 5);
    store_flush(store, P, false);
    assert_int_equal(store_vnode_drop(store, P), 0);
    for (int i = 0; i < 60000 && any_of_it_is_left(); i++) {
        usleep(1000);
        kit_turn(store);
    }
    assert_false(any_of_it_is_left());
}

static void all_damaged_rows_go_when_one_of_them_is_found(void **state)
{
    uint64_t rows, keys = look().keys, id = look().id;
    unsigned damaged = 0, first = first_here();
    struct position bad;

    (void)state;
    close_without_journal();
    for (unsigned n = first; n < KEYS; n += 2)
        if (is_here(n))
            damaged += damage(n, LEAF_PAGE, POSITION_BYTES + 12) > 0;
    store = kit_open(dir);
    assert_int_equal(kit_get(store, first), -ERR_CORRUPT);
    wait_for_another_id(id);
    assert_int_equal(look().keys, keys - damaged);
    struct snapshot *s = open_snapshot();
    assert_int_equal(verify(s, &rows, &bad), 0);
    snapshot_close(s);
}

/* What the indexes by time say of a damaged row goes with it. */
static void keys_and_tombstones_are_counted_when_damaged_ones_have_gone(void **state)
{
    uint64_t id = look().id, keys = look().keys, deleted = 0, damaged = 0, lsn;
    unsigned first = first_here();
    struct slice object;
    char text[KIT_KEY];
    struct position pos = position_of(kit_key(first, text));

    (void)state;
    for (unsigned n = first; n < KEYS; n += 2)
        if (is_here(n)) {
            assert_int_equal(kit_delete(store, n, &lsn), 0);
            deleted++;
        }
    kit_flush(store);
    assert_int_equal(look().tombstones, deleted);
    close_without_journal();
    for (unsigned n = first; n < KEYS; n += 4)
        if (is_here(n))
            damaged += damage(n, LEAF_PAGE, POSITION_BYTES + 12) > 0;
    store = kit_open(dir);
    assert_int_equal(store_get_at(store, P, &pos, &object), -ERR_CORRUPT);
    wait_for_another_id(id);
    assert_true(damaged > 0);
    assert_int_equal(look().tombstones, deleted - damaged);
    assert_int_equal(look().keys, keys - deleted);
}

static long pretend_to_read(int fd, uint64_t offset)
{
    (void)fd;
    (void)offset;
    return 1;
}

/* A file that is cut short gives an error. But a process dies of a bus error if that happens after its test of the page. */
static void whoever_dies_of_reading_a_vnode_leaves_its_name(void **state)
{
    uint32_t partitions[SUSPECTS];
    char path[FILE_PATH];
    uint64_t rows;
    struct position bad;
    int status;

    (void)state;
    store_close(store);
    store = NULL;
    pid_t child = fork();

    assert_true(child >= 0);
    if (child == 0) {
        static const struct rlimit no_core = {0, 0};

        setrlimit(RLIMIT_CORE, &no_core);
        signal(SIGBUS, SIG_DFL);
        check_install_handlers();
        ASSERT(suspect_hear(dir, partitions) == 0);
        struct snapshot *s = open_snapshot();

        file_path(path, "%s/vnodes/%d/data.mdb", dir, P);
        ASSERT(truncate(path, 2 * FILE_PAGE) == 0);
        if (snapshot_verify(s, 0, &rows, &(uint64_t){0}, &bad) != -ERR_CORRUPT)
            _exit(1);
        page_read_options = (struct page_read_options){.read_byte = pretend_to_read};
        verify(s, &rows, &bad);
        _exit(0);
    }
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_true(WIFSIGNALED(status));
    assert_int_equal(suspect_hear(dir, partitions), 1);
    assert_int_equal(partitions[0], P);
    assert_int_equal(suspect_hear(dir, partitions), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(rows_add_up_to_the_leaves_and_to_the_root_of_the_store,
                                        setup, teardown),
        cmocka_unit_test_setup_teardown(objects_come_in_batches_that_go_on_where_the_last_one_ended,
                                        setup, teardown),
        cmocka_unit_test_setup_teardown(every_row_is_read_once_when_all_leaves_are_checked, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(a_vnode_that_was_moved_away_is_noticed, setup, teardown),
        cmocka_unit_test_setup_teardown(a_removed_row_is_gone_at_once_and_after_the_flush, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(
            a_new_vnode_is_missing_until_it_is_called_whole_and_stays_whole, setup, teardown),
        cmocka_unit_test_setup_teardown(
            a_vnode_that_was_away_is_not_believed_but_knows_what_it_has_purged, setup, teardown),
        cmocka_unit_test_setup_teardown(
            nobody_knows_how_old_is_what_was_replayed_until_it_is_flushed, setup, teardown),
        cmocka_unit_test_setup_teardown(what_came_late_makes_an_older_horizon_void, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(
            a_horizon_that_was_learned_holds_also_after_something_came_late, setup, teardown),
        cmocka_unit_test_setup_teardown(a_horizon_is_forgotten_when_the_clock_has_been_set, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(
            a_row_under_the_position_of_another_key_is_found_and_dropped, setup, teardown),
        cmocka_unit_test_setup_teardown(a_row_that_is_not_in_order_is_dropped_alone, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(
            a_vnode_in_which_rows_are_not_found_is_replaced_by_one_with_all_of_them, setup,
            teardown),
        cmocka_unit_test_setup_teardown(a_page_that_says_that_it_is_another_one_is_noticed, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(whoever_dies_of_reading_a_vnode_leaves_its_name, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(a_damaged_vnode_can_be_dropped, setup, teardown),
        cmocka_unit_test_setup_teardown(all_damaged_rows_go_when_one_of_them_is_found, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(keys_and_tombstones_are_counted_when_damaged_ones_have_gone,
                                        setup, teardown),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

/* Collection pages against a model, and with damage, a full disk and a cold file. PAGES in the environment says how many the test of
 * disk space removes. */
#include "base/rand.h"
#include "core/proto/repair.h"
#include "store/engine.h"
#include "store/lmdb/lmdb_holes.h"
#include "store/offline/offline_vnode_salvage.h"
#include "store/offline/offline_vnodes.h"
#include "store/pages.h"
#include "store/snapshot/snapshot.h"
#include "tests/unit/kit/full_disk_kit.h"
#include "tests/unit/kit/store_kit.h"

#include <fcntl.h>
#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { P = 0, PAGES = 2000, PAGES_OF_A_KEY = 900, SCAN_MAX = 64 };

static char dir[256];
static struct store_conf conf;
static struct store *s;
static struct rand dice;
static bool model[PAGES];

/* Keys rise with their numbers, and the first is all zero. */
static union page_name {
    uint8_t key[PAGE_KEY];
    struct {
        struct position pos;
        uint8_t id[PAGE_KEY_ID];
    };
} name;

static void select_page(uint32_t n)
{
    store_be64(name.pos.b + 8, n < PAGES ? n / PAGES_OF_A_KEY : PAGES);
    store_be64(name.id, n);
}

/* The sizes cover each layout of a packed value, and every other page compresses. */
static struct slice content_of(uint32_t n)
{
    static uint64_t words[4096];
    size_t len = n >= PAGES ? 500 : n * 7919 % (n % 50 == 0 ? sizeof words : 4500);

    for (size_t i = 0; i <= len / 8; i++)
        words[i] = hash64_seed(&n, sizeof n, n % 2 == 0 ? i / 4 : i);
    return slice_of(words, len);
}

static int try_set(uint32_t n, bool exists)
{
    int err;

    select_page(n);
    while ((err = exists ? store_page_put(s, P, &name.pos, name.id, content_of(n))
                         : store_page_remove(s, P, &name.pos, name.id)) == -ERR_BUSY)
        kit_back_off(s);
    if (err == 0 && n < PAGES)
        model[n] = exists;
    return err;
}

static void set_range(uint32_t first, uint32_t end, bool exists)
{
    for (uint32_t n = first; n < end; n++)
        assert_int_equal(try_set(n, exists), 0);
}

static int get(struct offline_vnodes *offline, uint32_t n)
{
    struct slice page;

    select_page(n);
    int err = offline != NULL ? offline_vnodes_page_get(offline, P, &name.pos, name.id, &page)
                              : store_page_get(s, P, &name.pos, name.id, &page);

    assert_true(err != 0 || slice_equal(page, content_of(n)));
    return err;
}

static void check_gets(struct offline_vnodes *offline)
{
    for (uint32_t n = 0; n < PAGES; n++)
        assert_int_equal(get(offline, n), model[n] ? 0 : -ERR_NOTFOUND);
}

static void check_scan(uint32_t n)
{
    uint8_t keys[SCAN_MAX][PAGE_KEY], cursor[PAGE_KEY];

    select_page(n);
    memcpy(cursor, name.key, PAGE_KEY);
    for (int rc = 0; rc == 0;) {
        uint32_t max = 1 + (uint32_t)rand_below(&dice, SCAN_MAX), count;

        rc = store_page_scan(s, P, cursor, max, keys, &count, cursor);
        assert_true(rc >= 0 && count <= max);
        for (uint32_t i = 0; i < count; i++) {
            while (n < PAGES && !model[n])
                n++;
            assert_in_range(n, 0, PAGES - 1);
            select_page(n++);
            assert_memory_equal(keys[i], name.key, PAGE_KEY);
        }
    }
    for (; n < PAGES; n++)
        assert_false(model[n]);
}

static void check_all(void)
{
    check_gets(NULL);
    check_scan(0);
}

static void open_store(void)
{
    assert_int_equal(store_open(&s, &conf), 0);
    store_set_founding(s, true);
    assert_int_equal(store_vnode_open(s, P, true, &(uint64_t){0}), 0);
    store_set_protocol(s, PROTOCOL_NEWEST);
    kit_turn(s);
    store_set_compaction(s,
                         &(struct compaction_conf){.min_free_bytes = 4096, .step_bytes = 1 << 20});
}

static int set_up(void **state)
{
    (void)state;
    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    conf.no_compression = false;
    conf.segment_bytes = 1 << 20;
    conf.map_bytes = 4ull << 30;
    rand_seed(&dice, 1);
    memset(model, 0, sizeof model);
    open_store();
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    full = tells = gives_back = false;
    crumbs = 0;
    store_close(s);
    kit_remove(dir);
    return 0;
}

static struct store_stats stats(void)
{
    struct store_stats out;

    store_stats(s, &out);
    return out;
}

static struct store_vnode_state vnode_state(void)
{
    struct store_vnode_state out;

    assert_int_equal(store_vnode_state(s, P, &out), 0);
    return out;
}

static void compact(void)
{
    store_compact(s);
    for (; stats().compaction.pending > 0; kit_ahead_us += 100000)
        kit_back_off(s);
    assert_int_equal(stats().compaction.failed, 0);
}

/* As for another number of workers. */
static void close_and_remove_journal(void)
{
    store_close(s);
    assert_int_equal(store_recover_all(&conf, &(uint64_t){0}), 0);
}

static void check_offline_and_restart(void)
{
    struct offline_vnodes *offline;

    store_close(s);
    assert_int_equal(offline_vnodes_open(dir, &offline), 0);
    check_gets(offline);
    offline_vnodes_close(offline);
    open_store();
}

static void pages_agree_with_a_model(void **state)
{
    uint64_t id = vnode_state().id;

    (void)state;
    check_all();
    for (int round = 0; round < 40; round++) {
        for (int i = 0; i < 600; i++) {
            assert_int_equal(try_set((uint32_t)rand_below(&dice, PAGES),
                                     rand_chance(&dice, round % 16 < 10 ? 700000 : 50000)),
                             0);
            if (i == 400 && round % 3 != 0) {
                store_flush(s, P, true);
                kit_back_off(s);
            }
        }
        check_scan((uint32_t)rand_below(&dice, PAGES));
        if (round % 7 == 3) {
            check_offline_and_restart();
        } else if (round % 11 == 0) {
            close_and_remove_journal();
            open_store();
        } else if (round % 13 == 0) {
            compact();
        }
        check_all();
    }
    assert_int_equal(vnode_state().id, id);
}

static void pages_count_only_as_bytes(void **state)
{
    const struct store_vnode_state before = vnode_state();
    struct buf overlay = {0};

    (void)state;
    set_range(0, PAGES, true);
    set_range(0, 10, false);
    for (int flushes = 0; flushes < 2; flushes++, kit_flush(s)) {
        const struct store_vnode_state now = vnode_state();

        assert_int_equal(now.keys + now.buffered_keys + now.root + now.dirty_since_ms, 0);
        assert_int_equal(now.generation, before.generation);
        assert_true(now.object_bytes > 2 << 20);
        assert_int_equal(store_buffered(s, P, &overlay, &(uint64_t){0}), 0);
        assert_int_equal(buf_len(&overlay), 0);
    }
    s->conf.map_bytes = 2 << 20;
    assert_int_equal(try_set(1, true), -ERR_DISKFULL);
    assert_int_equal(try_set(11, false), 0);
}

static void no_page_is_compressed(void **state)
{
    (void)state;
    for (int is_long = 0; is_long < 2; is_long++) {
        for (uint32_t n = 0; n < PAGES; n += 2)
            if ((content_of(n).len > 2048) == is_long)
                set_range(n, n + 1, true);
        kit_flush(s);
        assert_int_equal(vnode_state().saved_bytes, 0);
        check_all();
    }
}

static void a_removed_page_leaves_memory_and_never_reaches_the_file(void **state)
{
    (void)state;
    set_range(0, 1000, true);
    set_range(0, 1000, false);
    assert_in_range(stats().buffer_bytes, 1, 256 << 10);
    kit_flush(s);
    assert_int_equal(stats().runs + stats().flushed_bytes, 0);
}

static void removals_return_the_space(void **state)
{
    const char *text = getenv("PAGES");
    uint32_t count = text != NULL ? (uint32_t)strtoul(text, NULL, 10) : 20000;

    (void)state;
    for (int pass = 0; pass < 2; pass++) {
        set_range(0, PAGES, pass == 0);
        for (uint32_t i = 0; i < count; i++) {
            assert_int_equal(try_set(PAGES + (uint32_t)(i * 15485863ull % count), pass == 0), 0);
            if (i % (count / 10) == 0)
                kit_flush(s);
        }
        kit_flush(s);
    }
    check_all();
    assert_int_equal(stats().runs, 0);
    assert_int_equal(s->vnodes[P]->object_bytes, 0);
    compact();
    assert_in_range(stats().file_bytes, 1, 256 << 10);
}

static void a_scan_pauses_among_removed_pages(void **state)
{
    uint8_t keys[1][PAGE_KEY], cursor[PAGE_KEY] = {0};
    uint32_t count;

    (void)state;
    set_range(0, PAGES, true);
    kit_flush(s);
    set_range(0, PAGES - 1, false);
    assert_int_equal(store_page_scan(s, P, cursor, 1, keys, &count, cursor), 0);
    assert_int_equal(count, 0);
    check_all();
}

static void the_largest_page_survives(void **state)
{
    uint64_t *words = calloc(1, LIMIT_OBJECT + 1);
    struct slice page = slice_of(words, LIMIT_OBJECT), found;

    (void)state;
    ASSERT(words != NULL);
    for (size_t i = 0; i < LIMIT_OBJECT / 8; i += 64)
        words[i] = rand_next(&dice);
    assert_int_equal(store_page_put(s, P, &name.pos, name.id, slice_of(words, page.len + 1)),
                     -ERR_LIMIT);
    assert_int_equal(store_page_put(s, P, &name.pos, name.id, page), 0);
    kit_flush(s);
    assert_int_equal(store_page_get(s, P, &name.pos, name.id, &found), 0);
    assert_true(slice_equal(found, page));
    free(words);
}

/* The replay flushes the first pages into the new vnode, before it meets the drop. */
static void a_dropped_vnode_leaves_no_pages(void **state)
{
    (void)state;
    set_range(0, 300, true);
    assert_int_equal(store_vnode_drop(s, P), 0);
    assert_int_equal(store_vnode_open(s, P, true, &(uint64_t){0}), 0);
    memset(model, 0, sizeof model);
    set_range(290, 310, true);
    conf.write_buffer_bytes = 256 << 10;
    check_offline_and_restart();
    kit_flush(s);
    check_all();
}

static uint32_t journal_version(void)
{
    struct journal_header header;
    char path[FILE_PATH];

    assert_true(store_kick(s));
    file_path(path, "%s/journal/0/000000000001.wal", dir);
    assert_int_equal(file_load(path, &header, sizeof header, &(size_t){0}), -ERR_LIMIT);
    return header.version;
}

static void only_a_page_raises_the_version_of_the_journal(void **state)
{
    const uint8_t target[16] = {1};

    (void)state;
    select_page(1);
    assert_int_equal(store_hint_add(s, P, target, &name.pos, 5, &(uint64_t){0}), 0);
    assert_int_equal(journal_version(), 1);
    set_range(1, 2, true);
    assert_int_equal(journal_version(), 2);
    check_offline_and_restart();
    assert_int_equal(stats().recovered_records, 2);
}

static void removals_go_on_while_the_disk_is_full(void **state)
{
    char reserve[FILE_PATH];
    uint32_t end = PAGES;
    int err;

    (void)state;
    set_range(0, PAGES, true);
    kit_flush(s);
    file_path(reserve, "%s/journal/0/reserve.wal", dir);
    assert_true(file_size(reserve) > 0);
    full = true;
    while ((err = try_set(end, true)) == 0)
        end++;
    assert_int_equal(err, -ERR_DISKFULL);
    for (store_flush(s, P, true); !engine_flush_is_stuck(s) && stats().buffer_bytes > 0;)
        kit_back_off(s);
    set_range(0, PAGES / 2, false);
    for (int i = 0; i < 50; i++, kit_ahead_us += 1000000)
        kit_back_off(s);
    check_offline_and_restart();
    check_gets(NULL);
    for (full = false; stats().buffer_bytes > 0; kit_ahead_us += 3600000000)
        kit_back_off(s);
    check_gets(NULL);
    for (uint32_t n = PAGES; n < end; n++)
        assert_int_equal(get(NULL, n), 0);
}

/* LMDB uses its oldest free pages first. Here they are holes, and only the newer ones take disk space. */
static void a_failed_flush_frees_the_pages_behind_the_holes(void **state)
{
    enum { COUNT = 40000, END = PAGES + COUNT };

    (void)state;
    set_range(PAGES, END, true);
    kit_flush(s);
    set_range(PAGES, PAGES + COUNT / 3, false);
    kit_flush(s);
    while (s->vnodes[P]->busy)
        kit_back_off(s);
    assert_int_equal(lmdb_holes_punch(s->vnodes[P]->env, 0), 0);
    set_range(PAGES + COUNT / 3, END, false);
    kit_flush(s);
    set_range(0, PAGES, true);
    kit_wait(s, s->vnodes[P]->last_page_lsn);
    full = true;
    for (store_flush(s, P, true); !engine_flush_is_stuck(s); kit_back_off(s))
        assert_true(stats().buffer_bytes > 0);
    tells = gives_back = true;
    for (int retries = 0; !store_has_room(s) && stats().buffer_bytes > 0; retries++) {
        assert_in_range(retries, 0, 20);
        kit_ahead_us += 1000000;
        do
            kit_back_off(s);
        while (s->vnodes[P]->busy);
    }
    check_all();
}

/* Damage. */

static int scrub(void)
{
    uint8_t cursor[PAGE_KEY] = {0};
    struct snapshot *snapshot;
    uint64_t bytes;
    int rc;

    assert_int_equal(snapshot_open(&snapshot, dir, P, KIT_Q), 0);
    while ((rc = snapshot_verify_pages(snapshot, cursor, &bytes)) == SNAPSHOT_SOUND)
        assert_in_range(bytes, 1, 512 << 10);
    snapshot_close(snapshot);
    return rc;
}

/* Fill and close the store, and overwrite the start of a page that does not compress. Returns the vnode's ID. */
static uint64_t damage_page(uint32_t n)
{
    uint64_t id = vnode_state().id;
    char path[FILE_PATH];

    set_range(0, PAGES, true);
    close_and_remove_journal();
    assert_int_equal(scrub(), SNAPSHOT_END);
    file_path(path, "%s/vnodes/%d/data.mdb", dir, P);
    size_t len = file_size(path);
    int fd = open(path, O_RDWR);
    uint8_t *map = mmap(NULL, len, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0), *at;

    ASSERT(map != MAP_FAILED);
    while ((at = memmem(map, len, content_of(n).data, 8)) != NULL)
        memset(at, 0, 8);
    munmap(map, len);
    close(fd);
    assert_int_equal(scrub(), -ERR_CORRUPT);
    model[n] = false;
    return id;
}

static void await_repair(uint64_t id)
{
    while (vnode_state().id == id)
        kit_back_off(s);
    assert_int_not_equal(vnode_state().standing, STANDING_WHOLE);
    check_all();
    set_range(0, PAGES, true);
    kit_flush(s);
    check_all();
}

static void a_read_drops_a_damaged_page(void **state)
{
    uint64_t id = damage_page(3);

    (void)state;
    open_store();
    assert_int_equal(vnode_state().standing, STANDING_WHOLE);
    assert_int_equal(get(NULL, 3), -ERR_CORRUPT);
    await_repair(id);
}

static void the_scrub_drops_a_damaged_page(void **state)
{
    uint64_t id = damage_page(PAGES - 1);

    (void)state;
    open_store();
    assert_int_equal(store_verify(s, P, &name.pos, REPAIR_BAD_LEAF), 0);
    await_repair(id);
}

static void a_salvage_reports_and_drops_a_damaged_page(void **state)
{
    uint64_t id = damage_page(1001);
    struct offline_vnodes *offline;
    char original[FILE_PATH];

    (void)state;
    assert_int_equal(offline_vnodes_open(dir, &offline), 0);
    assert_int_equal(get(offline, 1001), -ERR_CORRUPT);
    assert_int_equal(get(offline, 5), 0);
    assert_int_equal(offline_vnodes_scan(offline, P, NULL, NULL), -ERR_CORRUPT);
    assert_true(offline_vnodes_damage(offline)->has_unnamed);
    offline_vnodes_close(offline);
    assert_int_equal(offline_vnode_salvage(dir, P, KIT_Q, original), 0);
    assert_int_equal(scrub(), SNAPSHOT_END);
    open_store();
    await_repair(id);
}

/* Cold reads. */

static int get_several(void)
{
    int err = 0;

    for (uint32_t n = 1; n < PAGES; n += 101) {
        int rc = get(NULL, n);

        err = rc != 0 ? rc : err;
    }
    return err;
}

static int scan_several(void)
{
    uint8_t keys[256][PAGE_KEY], cursor[PAGE_KEY] = {0};

    return store_page_scan(s, P, cursor, 256, keys, &(uint32_t){0}, cursor);
}

static int count_fetches(int (*reader)(void))
{
    struct lmdb_run_trees *trees;
    struct lmdb_env *env = s->vnodes[P]->env;

    assert_int_equal(reader(), 0);
    assert_int_equal(lmdb_reader_run_trees(env, &trees), 0);
    assert_int_equal(
        madvise((void *)trees->cursor.residency.map, trees->cursor.residency.bytes, MADV_DONTNEED),
        0);
    assert_int_equal(posix_fadvise(lmdb_env_fd(env), 0, 0, POSIX_FADV_DONTNEED), 0);
    residency_thread.epoch++;
    for (int fetches = 0;; fetches++) {
        residency_defer(0);
        int err = reader();

        residency_block();
        if (err == 0)
            return fetches;
        assert_int_equal(err, -ERR_COLD);
        for (uint32_t i = 0; i < residency_thread.miss_count; i++)
            for (size_t at = 0; at < residency_thread.misses[i].len; at += FILE_PAGE)
                (void)*(const volatile uint8_t *)&residency_thread.misses[i].start[at];
        residency_forget_misses();
    }
}

static void cold_pages_are_fetched_together(void **state)
{
    (void)state;
    set_range(0, PAGES, true);
    kit_flush(s);
    int gets = count_fetches(get_several), scans = count_fetches(scan_several);

    /* Nothing becomes cold in a tmpfs. */
    assert_in_range(gets, 0, 12);
    assert_in_range(scans, 0, 16);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(pages_agree_with_a_model),
        TEST(pages_count_only_as_bytes),
        TEST(no_page_is_compressed),
        TEST(a_removed_page_leaves_memory_and_never_reaches_the_file),
        TEST(removals_return_the_space),
        TEST(a_scan_pauses_among_removed_pages),
        TEST(the_largest_page_survives),
        TEST(a_dropped_vnode_leaves_no_pages),
        TEST(only_a_page_raises_the_version_of_the_journal),
        TEST(removals_go_on_while_the_disk_is_full),
        TEST(a_failed_flush_frees_the_pages_behind_the_holes),
        TEST(a_read_drops_a_damaged_page),
        TEST(the_scrub_drops_a_damaged_page),
        TEST(a_salvage_reports_and_drops_a_damaged_page),
        TEST(cold_pages_are_fetched_together),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

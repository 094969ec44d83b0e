/* A vnode's count of keys must equal what a scan finds, whatever is in its buffers and in its file. */
#include "base/rand.h"
#include "core/available/object/object_lifetime.h"
#include "store/engine.h"
#include "tests/unit/kit/store_kit.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { P = 1, KEYS = 300, ROUNDS = 250, SECOND_MS = 1000, SMALL_STEP = 40 };

enum kind { REPLACES, CONCURRENT, DELETES, KINDS };

static char dir[256];
static struct store_conf conf;
static struct store *store;
static struct rand rng;
static unsigned names[KEYS]; /* the kit's numbers of the keys in partition P */
static uint64_t now_ms, dots;
static struct object object;

/* No test here cuts the power. */
int fdatasync(int fd)
{
    (void)fd;
    return 0;
}

static void open_store(uint8_t protocol)
{
    store = kit_open_conf(&conf);
    store_set_protocol(store, protocol);
    if (kit_layout != KIT_BTREES)
        *kit_saw_runs = true;
}

static int set_up(void **state)
{
    char text[KIT_KEY];

    (void)state;
    for (unsigned n = 0, count = 0; count < KEYS; n++)
        if (kit_partition(kit_key(n, text)) == P)
            names[count++] = n;
    rand_seed(&rng, 1);
    now_ms = 1000000;
    kit_dir(dir, sizeof dir);
    conf = kit_conf(dir);
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    store_close(store);
    kit_remove(dir);
    return 0;
}

static struct vnode *vnode(void)
{
    return engine_vnode(store, P);
}

static void turn(void)
{
    store_kick(store);
    store_turn(store, clock_mono_us(), now_ms);
    usleep(100);
}

static bool is_due(uint64_t expiry_ms)
{
    return expiry_ms != 0 && expiry_ms <= now_ms;
}

static void flush(void)
{
    store_flush(store, P, true);
    while (vnode()->listed || vnode()->busy || vnode()->wants_backfill)
        turn();
}

/* A blind write has not read its key last, so the store does not know what it replaces. */
static void write_key(unsigned i, enum kind kind, uint64_t expiry_ms, bool is_blind)
{
    static struct causal nothing;
    static struct buf out;
    char text[KIT_KEY];
    struct slice key = kit_key(names[i], text), old;
    struct position pos = position_of(key);

    dots++;
    struct object_write w = {.dot = {1 + rand_below(&rng, 3), dots << (i % 5 == 0 ? 44 : 0)},
                             .seen = kind == CONCURRENT ? &nothing : NULL,
                             .time = (now_ms << 16) + dots,
                             .expiry_ms = kind == DELETES ? 0 : expiry_ms,
                             .now_ms = now_ms,
                             .request_id = i % 7 == 0 ? dots : 0,
                             .tombstone = kind == DELETES,
                             .value = slice_str(kind == DELETES ? "" : "value"),
                             .sibling_limit = LIMIT_SIBLINGS};

    if (store_get(store, P, &pos, key, &old) == 0)
        assert_int_equal(object_open(&object, old), 0);
    else
        object_empty(&object, key);
    buf_clear(&out);
    assert_int_equal(object_put(&object, &w, &out, NULL), 0);
    if (is_blind)
        store_kick(store);
    assert_int_equal(store_put(store, P, &pos, buf_slice(&out), false, &(uint64_t){0}), 0);
    assert_int_equal(object_open(&object, buf_slice(&out)), 0);
    assert_int_equal(object_lifetime_peek(object.encoded, object.key, &store->reader.object),
                     object_lifetime(&object));
    if (object_lifetime_is_plain(object.key.data + key.len,
                                 object.encoded.data + object.encoded.len))
        assert_int_equal(object_lifetime(&object), LIFETIME_FOREVER);
}

static void add_if_live(void *arg, const struct position *pos, struct slice encoded)
{
    (void)pos;
    assert_int_equal(object_open(&object, encoded), 0);
    *(uint64_t *)arg += object_winner(&object, now_ms, &(struct sibling){0}, NULL);
}

static uint64_t scan(void)
{
    struct position cursor = {{0}};
    uint64_t keys = 0;

    assert_int_equal(store_scan(store, P, &cursor, 2 * KEYS, add_if_live, &keys), 1);
    return keys;
}

static int try_count(int64_t budget, uint64_t *keys)
{
    bool is_late = false;
    int rc = store_count_keys(store, P, now_ms, &budget, keys, &is_late);

    return rc == 0 && is_late ? -ERR_BUSY : rc;
}

/* It waits until the file has dropped its expired values. */
static uint64_t count(void)
{
    uint64_t keys = 0;

    for (;;) {
        int rc = try_count(SMALL_STEP, &keys);

        if (rc == 0 && !is_due(vnode()->next_expiry) &&
            !is_due(vnode()->frozen.tally.first_expiry_ms))
            return keys;
        if (rc != -ERR_AGAIN)
            turn();
    }
}

static void the_count_equals_a_scan_across_flushes_expiry_and_restarts(void **state)
{
    uint64_t most_hidden = 0;

    (void)state;
    open_store(PROTOCOL_NEWEST);
    for (unsigned round = 0; round < ROUNDS; round++) {
        for (uint64_t left = rand_below(&rng, KEYS / 2); left > 0; left--) {
            uint64_t ttl_ms = rand_below(&rng, 2) * (1 + rand_below(&rng, 8 * SECOND_MS));

            write_key((unsigned)rand_below(&rng, KEYS), (enum kind)rand_below(&rng, KINDS),
                      ttl_ms != 0 ? now_ms + ttl_ms : 0, rand_below(&rng, 20) == 0);
            if (rand_below(&rng, 200) == 0) {
                store_flush(store, P, true);
                store_kick(store);
            }
            if (rand_below(&rng, 50) == 0)
                (void)try_count(SMALL_STEP, &(uint64_t){0}); /* writes follow a part of a review */
        }
        if (round % 20 == 19) {
            store_close(store);
            open_store(PROTOCOL_NEWEST);
        }
        now_ms += SECOND_MS;
        assert_int_equal(count(), scan());
        store_review_tally(store, now_ms);
        assert_int_equal(store_tally(store).keys, scan());
        most_hidden = vnode()->hidden_rows > most_hidden ? vnode()->hidden_rows : most_hidden;
    }
    assert_true(most_hidden > 0);
}

static void writes_that_have_read_their_keys_need_no_review(void **state)
{
    uint64_t keys = 0;

    (void)state;
    open_store(PROTOCOL_NEWEST);
    for (unsigned i = 0; i < KEYS / 2; i++)
        write_key(i, REPLACES, 0, false);
    flush();
    for (unsigned i = 0; i < KEYS; i++)
        write_key(i, i % 3 == 0 ? DELETES : REPLACES, i % 3 == 1 ? 2 * now_ms : 0, false);
    assert_int_equal(try_count(0, &keys), 0);
    assert_int_equal(keys, KEYS / 3 * 2);
    assert_int_equal(store_tally(store).keys, keys);
    assert_int_equal(store_tally(store).timed, KEYS / 3);
}

/* A newer sibling expires, and hides the older one. */
static void hide_keys(unsigned from, unsigned end)
{
    for (unsigned i = from; i < end; i++)
        write_key(i, CONCURRENT, now_ms + 1, false);
    flush();
    now_ms += SECOND_MS;
    while (vnode()->next_expiry != 0)
        turn();
}

static void reopen_without_journal(uint8_t protocol)
{
    store_close(store);
    assert_int_equal(store_recover_all(&conf, &(uint64_t){0}), 0);
    open_store(protocol);
}

static void the_file_of_an_older_release_is_read_once_for_hidden_rows(void **state)
{
    (void)state;
    open_store(PROTOCOL_KEY_COUNTS - 1);
    for (unsigned i = 0; i < KEYS; i++)
        write_key(i, REPLACES, 0, false);
    hide_keys(0, 10);
    assert_int_equal(count(), KEYS - 10);
    reopen_without_journal(PROTOCOL_KEY_COUNTS);
    assert_false(vnode()->knows_hidden_rows);
    store_review_tally(store, now_ms);
    flush();
    assert_true(vnode()->knows_hidden_rows);
    assert_int_equal(count(), KEYS - 10);
    hide_keys(10, 30);
    write_key(0, REPLACES, 0, false);
    reopen_without_journal(PROTOCOL_KEY_COUNTS);
    store_compact(store);
    while (vnode()->compaction.asked || vnode()->compaction.running)
        turn();
    reopen_without_journal(PROTOCOL_KEY_COUNTS);
    assert_true(vnode()->knows_hidden_rows);
    assert_int_equal(count(), KEYS - 29);
}

#define T(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        T(the_count_equals_a_scan_across_flushes_expiry_and_restarts),
        T(writes_that_have_read_their_keys_need_no_review),
        T(the_file_of_an_older_release_is_read_once_for_hidden_rows),
    };
    int failed = 0;

    do
        failed += cmocka_run_group_tests(tests, NULL, NULL);
    while (kit_next_layout());
    return failed;
}

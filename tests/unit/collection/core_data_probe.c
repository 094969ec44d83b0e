/* Commands and background steps on rows that are not in memory. The host has no read-ahead, so only probes can save fetches. */
#include "core/linearizable/collection/hash_expiry.h"
#include "core/linearizable/data/data_evict.h"
#include "core/linearizable/data/data_request.h"
#include "core/linearizable/lock/data_cmd_lease.h"
#include "core/linearizable/stream/stream_sweep.h"
#include "tests/unit/kit/data_test_kit.h"

enum { MEMBERS = 1000, MANY = 200, STRIDE = 617, PAGES = 1 << 18 };

static struct data_leader leader;
static struct data_settings settings;
static struct buf request;

/* Each head and element has a page of its own. The short rows of indexes are always in memory. */
static struct {
    bool cold[PAGES];
    uint32_t misses[LIMIT_COLD_MISSES], miss_count;
} disk;

static uint32_t page_of(struct slice key)
{
    return hash64(key.data, key.len) % PAGES;
}

static int read_page(int rc, const struct slice *key, const struct slice *value)
{
    if (rc != 0 || value->len < 32 || key->data[0] != DATA_SPACE_EPOCH || !disk.cold[page_of(*key)])
        return rc;
    if (disk.miss_count < LIMIT_COLD_MISSES)
        disk.misses[disk.miss_count++] = page_of(*key);
    return -ERR_COLD;
}

static int cold_get(void *context, struct slice key, struct slice *value)
{
    return read_page(memory_get(context, key, value), &key, value);
}

static int cold_seek(void *context, struct slice key, struct data_row *row)
{
    return read_page(memory_seek(context, key, row), &row->key, &row->value);
}

static int cold_next(void *context, struct data_row *row)
{
    return read_page(memory_next(context, row), &row->key, &row->value);
}

static int cold_put(void *context, struct slice key, struct slice value)
{
    disk.cold[page_of(key)] = false;
    return memory_put(context, key, value);
}

/* Makes one in `share` pages cold, or none for 0. */
static void evict_pages(uint32_t share)
{
    memset(disk.cold, share == 1, sizeof disk.cold);
    for (uint32_t page = 0; share > 1 && page < PAGES; page += share)
        disk.cold[page] = true;
}

/* Returns false if the transaction has missed nothing. */
static bool fetch(int rc)
{
    assert_int_equal(rc, disk.miss_count > 0 ? -ERR_COLD : 0);
    while (disk.miss_count > 0)
        disk.cold[disk.misses[--disk.miss_count]] = false;
    return rc != 0;
}

static int set_up_cold(void **state)
{
    struct data_keyspace *keyspace = &db.leader.keyspace;

    set_up(state);
    settings = DATA_SETTINGS_DEFAULT;
    settings.change_retention = 0;
    leader = (struct data_leader){.clock = 1};
    keyspace->leader = &leader;
    keyspace->settings = &settings;
    keyspace->allows_probes = true;
    keyspace->get = cold_get;
    keyspace->seek = cold_seek;
    keyspace->next = cold_next;
    keyspace->put = cold_put;
    evict_pages(0);
    return 0;
}

static int tear_down_cold(void **state)
{
    data_evict_close(&leader);
    buf_free(&request);
    return tear_down(state);
}

/* In a pattern, # is a number, % is a longer form of it, and ^ is a value of 4000 bytes. The numbers are scattered. */
static void expand(struct buf *text, const char *pattern, unsigned i)
{
    char word[4096];

    for (const char *at = pattern; *at != 0; at++) {
        int width = *at == '#' ? 1 : *at == '%' ? 40 : *at == '^' ? 4000 : 0;
        int len =
            width > 0 ? snprintf(word, sizeof word, "%0*u", width, i * STRIDE % MEMBERS + 1) : 1;

        assert_int_equal(buf_append(text, width > 0 ? word : at, (size_t)len), 0);
    }
}

static void add_command(const char *start, unsigned i, const char *element)
{
    struct slice argv[4 * MANY];
    struct buf text = {0};
    uint32_t argc = 0;

    expand(&text, start, i);
    for (unsigned n = 0; n < MANY && *element != 0; n++)
        expand(&text, element, n * STRIDE);
    assert_int_equal(buf_append(&text, "", 1), 0);
    for (char *rest = (char *)buf_head(&text); rest != NULL;)
        argv[argc++] = slice_str(strsep(&rest, " "));
    assert_int_equal(data_request_add_command(&request, argc, argv), 0);
    buf_free(&text);
}

/* A transaction of `count` commands, each with MANY elements unless that pattern is empty. */
static void build(unsigned count, const char *start, const char *element)
{
    buf_clear(&request);
    assert_int_equal(data_request_begin(&request, DATA_REQUEST_EXEC, 2, 0), 0);
    for (unsigned i = 0; i < count; i++)
        add_command(start, i, element);
}

static int execute_request(bool keeps)
{
    resp_clear(&reply);
    buf_clear(&db.effects);
    rand_seed(&db.leader.rand, 1);
    db.leader.undoable = true;
    int rc =
        data_request_execute(&db.leader.keyspace, &db.effects, buf_slice(&request), true, &reply);

    memory_settle(&db.leader, keeps && rc == 0);
    if (keeps)
        assert_int_equal(data_effects_apply(&db.follower.keyspace, database_effects(&db)), 0);
    return rc;
}

static void fill(unsigned count, const char *command)
{
    evict_pages(0);
    build(count, command, "");
    assert_int_equal(execute_request(true), 0);
}

static uint64_t outcome(void)
{
    return hash64_seed(db.effects.data, buf_len(&db.effects),
                       hash64(buf_head(&reply.buf), buf_len(&reply.buf)));
}

/* With few cold pages, the misses interrupt changes, and most dry runs reach their end. */
static void check_request(const char *name, unsigned most_fetches)
{
    evict_pages(0);
    assert_int_equal(execute_request(false), 0);
    uint64_t expected = outcome();

    for (uint32_t share = 1; share < 100; share *= 47) {
        unsigned fetches = 0;

        for (evict_pages(share); fetch(execute_request(false));)
            fetches++;
        if (fetches > most_fetches || (share == 1 && fetches == 0) || outcome() != expected)
            fail_msg("%s: %u fetches, or another outcome", name, fetches);
    }
}

static void check(const char *start, const char *element, unsigned most_fetches)
{
    build(1, start, element);
    check_request(start, most_fetches);
}

/* Each of these commands needs at least MANY pages. A binary search adds a fetch for each comparison. */
enum { LOOKUPS = 12, SEARCHES = 60 };

static void commands_on_collections_fetch_their_rows_together(void **state)
{
    (void)state;
    fill(MEMBERS, "HSET h # %");
    check("HMGET h", " #", LOOKUPS);
    check("HSET h", " # v", LOOKUPS);
    check("HDEL h", " #", LOOKUPS);
    check("HEXPIRE h 9 FIELDS 200", " #", SEARCHES);
    check("HSCAN h 0 COUNT 200", "", LOOKUPS);
    check("HRANDFIELD h -200", "", LOOKUPS);
    build(MANY, "HSET h # v", "");
    check_request("EXEC", LOOKUPS);
    fill(MEMBERS, "SADD s ^");
    fill(MANY, "SADD t ^");
    check("SMISMEMBER s", " ^", LOOKUPS);
    check("SINTER s t", "", LOOKUPS);
    check("SPOP s 200", "", LOOKUPS);
    fill(MEMBERS, "ZADD z # %");
    check("ZADD z", " #.5 %", LOOKUPS);
    check("ZREM z", " %", LOOKUPS);
    check("ZREVRANGE z 100 400", "", LOOKUPS);
    check("ZREMRANGEBYSCORE z 100 400", "", LOOKUPS);
    check("ZUNION 2 z t", "", LOOKUPS);
}

static void commands_on_many_keys_fetch_their_rows_together(void **state)
{
    (void)state;
    fill(MEMBERS, "SET k# %");
    fill(MANY, "RPUSH ids #");
    check("MGET", " k#", LOOKUPS);
    check("DEL", " k#", LOOKUPS);
    check("SORT ids BY k*", "", LOOKUPS);
    check("SORT ids GET k*", "", LOOKUPS);
    fill(MANY, "APPEND long ^");
    check("GET long", "", LOOKUPS);
    check("BITFIELD long", " GET u8 #0000", LOOKUPS);
}

static void extents_and_pinned_strings_are_fetched_together(void **state)
{
    struct buf changes = {0};

    (void)state;
    fill(MANY, "APPEND chunks ^");
    fill(1, "BITOP NOT long chunks");
    check("GET long", "", 3);
    fill(1, "SETRANGE long 100000 x");
    check("GET long", "", 3);
    leader.changes = &changes;
    settings.change_retention = 1 << 30;
    fill(MANY, "SET k# ^^");
    check("CW.CHANGES \1* 202", "", 3);
    buf_free(&changes);
}

static void commands_on_streams_fetch_their_rows_together(void **state)
{
    (void)state;
    fill(MEMBERS, "XADD x 0-* f ^");
    fill(1, "XGROUP CREATE x g 0");
    check("XREVRANGE x + - COUNT 200", "", LOOKUPS);
    check("XREADGROUP GROUP g c COUNT 200 STREAMS x >", "", LOOKUPS);
    check("XDEL x", " 0-#", LOOKUPS);
    fill(MANY, "XCLAIM x g c 0 0-# FORCE");
    check("XAUTOCLAIM x g d 0 0 COUNT 200", "", LOOKUPS);
    check("XREADGROUP GROUP g c STREAMS x 0", "", LOOKUPS);
}

static void sweep(unsigned most_fetches)
{
    unsigned fetches = 0;

    db.leader.now_ms += 10000;
    evict_pages(1);
    for (bool more = true; more;) {
        struct data_txn *txn = database_begin(&db);

        more = data_expire_step(txn, LIMIT_DATA_STEP) != 0 ||
               hash_expiry_step(txn, LIMIT_DATA_STEP) != 0 ||
               data_lease_step(txn, LIMIT_DATA_STEP, 10000) == 0 ||
               data_reclaim_step(txn, LIMIT_DATA_STEP) ||
               data_stream_reclaim_step(txn, LIMIT_DATA_STEP);
        if (fetch(database_end(&db))) {
            fetches++;
            more = true;
        }
    }
    assert_in_range(fetches, 1, most_fetches);
    evict_pages(0);
}

static void expiry_and_garbage_collection_fetch_their_rows_together(void **state)
{
    (void)state;
    fill(MANY, "APPEND k# ^^"); /* chunks, because extents are deleted without a read */
    fill(MANY, "PEXPIRE k# 9");
    sweep(LOOKUPS);
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), 0);
    for (unsigned i = 0; i < MANY; i++) {
        long lease = strtol(run("CW.LEASE GRANT 9") + 1, NULL, 10);

        run("SET k%u %040u", i, i);
        run("CW.LEASE ATTACH %ld k%u", lease, i);
    }
    sweep(LOOKUPS);
    expect("DBSIZE", ":0");
    fill(MANY, "HSET h# lasting ^");
    fill(MANY, "HSETEX h# PX 9 FIELDS 1 f %");
    sweep(LOOKUPS);
    fill(MANY, "HSETEX h1 PX # FIELDS 1 # %");
    sweep(LOOKUPS);
    assert_int_equal(rows_in(DATA_TABLE_FIELD_EXPIRY), 0);
    fill(MEMBERS, "LPUSH list %");
    expect("LTRIM list 300 -1", "+OK");
    sweep(LOOKUPS);
}

static void read_ahead(void)
{
    while (data_evict_needs_read_ahead(&leader)) {
        data_evict_read_ahead(database_begin(&db));
        fetch(database_end(&db));
    }
}

static void after_its_first_miss_eviction_makes_no_write_wait(void **state)
{
    static const char *const policies[] = {"allkeys-lru",  "allkeys-lfu",  "allkeys-random",
                                           "volatile-lru", "volatile-lfu", "volatile-random",
                                           "volatile-ttl"};

    (void)state;
    for (size_t i = 0; i < sizeof policies / sizeof *policies; i++) {
        unsigned fetches = 0;

        fill(1, "CW.DATABASE SET maxmemory 0");
        fill(MEMBERS, "SET k# %");
        fill(MANY, "EXPIRE k# #000");
        run("DBSIZE");
        uint64_t bound = db.txn.state.bytes;

        run("CW.DATABASE SET maxmemory %llu maxmemory-policy %s", (unsigned long long)bound,
            policies[i]);
        evict_pages(1);
        for (unsigned n = 0; n < MANY / 2; read_ahead()) {
            run("SET new%zu:%u %040u", i, n, n);
            if (fetch(db.txn.error))
                fetches++;
            else
                n++;
        }
        assert_in_range(fetches, 1, 2);
        assert_in_range(db.txn.state.bytes, 1, bound);
    }
}

#define COLD_TEST(name) cmocka_unit_test_setup_teardown(name, set_up_cold, tear_down_cold)

int main(void)
{
    const struct CMUnitTest tests[] = {
        COLD_TEST(commands_on_collections_fetch_their_rows_together),
        COLD_TEST(commands_on_many_keys_fetch_their_rows_together),
        COLD_TEST(extents_and_pinned_strings_are_fetched_together),
        COLD_TEST(commands_on_streams_fetch_their_rows_together),
        COLD_TEST(expiry_and_garbage_collection_fetch_their_rows_together),
        COLD_TEST(after_its_first_miss_eviction_makes_no_write_wait),
    };
    int failed = cmocka_run_group_tests(tests, NULL, NULL);

    return failed + cmocka_run_group_tests(tests, use_packed_rows, NULL);
}

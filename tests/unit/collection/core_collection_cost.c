/* What commands cost on a million elements, in row accesses and in bytes of effects. The sorted rows of
 * data_kit.h are too slow for that size, so this host is a hash table. It cannot seek. */
#include "core/linearizable/collection/collection.h"
#include "core/linearizable/stream/stream.h"
#include "tests/unit/kit/data_test_kit.h"

#include <sys/mman.h>

#define SLOTS       (1u << 22)
#define MAPPED      ((size_t)1 << 30)
#define SMALL       1000u
#define FILL_BATCH  1000u
#define ROUNDS      50u
#define MOST_GROWTH 5
#define MOST_BYTES  1000

/* A change of a score rewrites two paths, whose nodes hold scores so that a search reads no item. Packed, it also rewrites a page
 * and the members in two leaves. */
#define MOST_ZSET_BYTES (packs ? 1800 : 1300)
#define MOST_ZSET_ROWS  30

/* The sanitizer makes filling several times slower, and adds nothing to the counts. */
#ifdef __SANITIZE_ADDRESS__
#define LARGE 100000u
#else
#define LARGE 1000000u
#endif

/* A slot is NULL or a row. A deleted row keeps its slot. */
struct row {
    uint16_t key_len, value_len;
    uint32_t room; /* for the key and the value */
    bool deleted;
    uint8_t bytes[];
};

/* The slots and the rows share one mapping of huge pages. With malloc(), most time went to TLB misses and free(). */
static struct row **slots;
static size_t used;

static struct row *new_row(size_t room)
{
    struct row *row = (struct row *)((char *)slots + used);

    used += (sizeof *row + room + 7) / 8 * 8;
    ASSERT(used <= MAPPED);
    row->room = (uint32_t)room;
    return row;
}

static struct row **slot_of(struct slice key)
{
    size_t at = hash64(key.data, key.len) % SLOTS;

    db.leader.calls++;
    while (slots[at] != NULL && !slice_equal(slice_of(slots[at]->bytes, slots[at]->key_len), key))
        at = (at + 1) % SLOTS;
    return &slots[at];
}

static int table_get(void *context, struct slice key, struct slice *value)
{
    const struct row *row = *slot_of(key);

    (void)context;
    if (row == NULL || row->deleted)
        return -ERR_NOTFOUND;
    *value = slice_of(row->bytes + row->key_len, row->value_len);
    return 0;
}

static int table_put(void *context, struct slice key, struct slice value)
{
    struct row **slot = slot_of(key), *row = *slot;
    size_t size = key.len + value.len;

    (void)context;
    if (row == NULL || row->room < size)
        row = new_row(row == NULL ? size : 2 * size);
    *row = (struct row){(uint16_t)key.len, (uint16_t)value.len, row->room, false};
    memcpy(row->bytes, key.data, key.len);
    memcpy(row->bytes + key.len, value.data, value.len);
    *slot = row;
    return 0;
}

static int table_del(void *context, struct slice key)
{
    struct row *row = *slot_of(key);

    (void)context;
    ASSERT(row != NULL);
    row->deleted = true;
    return 0;
}

static void use_table(void)
{
    static struct data_leader leader = {.clock = 1};
    static const struct data_settings settings = {.stream_block_entries = 100};

    slots = mmap(NULL, MAPPED, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    ASSERT(slots != MAP_FAILED);
    madvise(slots, MAPPED, MADV_HUGEPAGE);
    used = SLOTS * sizeof(struct row *);
    db.leader.keyspace.leader = &leader;
    db.leader.keyspace.settings = &settings;
    db.leader.keyspace.get = table_get;
    db.leader.keyspace.put = table_put;
    db.leader.keyspace.del = table_del;
}

static void free_table(void)
{
    munmap(slots, MAPPED);
}

/* The entry of rank i has the ID i-1, and the group g has read none. */
static void fill_stream(const char *name, unsigned size)
{
    const struct slice argv[] = {slice_str("xgroup"), slice_str("create"), slice_str(name),
                                 slice_str("g"), slice_str("0")};
    struct data_call call = {&db.txn, data_command_lookup(5, argv), 5, argv, &reply};
    static struct stream s;

    for (unsigned i = 0; i < size;) {
        database_begin(&db);
        assert_true(stream_open(&call, 2, &s));
        stream_create(&s);
        for (unsigned end = i + FILL_BATCH; i < end; i++)
            stream_append(&s, (struct stream_id){i, 1}, argv + 3, 2);
        stream_save(&s);
        if (i == size)
            data_cmd_xgroup(&call);
        assert_int_equal(data_end(&db.txn), 0);
    }
}

/* The member of rank i is the number i, and so is its score. */
static void fill(const char *name, enum data_type type, unsigned size)
{
    static struct collection c;
    char text[16];

    if (type == DATA_STREAM) {
        fill_stream(name, size);
        return;
    }
    for (unsigned i = 0; i < size;) {
        collection_open_any(database_begin(&db), slice_str(name), &c);
        c.key.head.type = type;
        for (unsigned end = i + FILL_BATCH; i < end; i++) {
            struct slice member = slice_of(text, (size_t)snprintf(text, sizeof text, "%u", i));

            collection_insert(&c, i,
                              (struct item){member, member, .score = type == DATA_ZSET ? i : 0});
        }
        collection_save(&c, NULL);
        assert_int_equal(data_end(&db.txn), 0);
    }
}

struct cost {
    uint64_t accesses, bytes;
};

/* In a command, K stands for the key and each N for a random number below the size. */
static struct cost measure(const char *command, const char *name, unsigned size, unsigned rounds)
{
    struct cost cost = {0};

    for (unsigned round = 0; round < rounds; round++) {
        struct buf line = {0};

        for (const char *c = command; *c != '\0'; c++) {
            if (*c == 'N')
                buf_printf(&line, "%u", (unsigned)rand_below(&db.leader.rand, size));
            else if (*c == 'K')
                buf_printf(&line, "%s", name);
            else
                buf_append(&line, c, 1);
        }
        buf_append(&line, "", 1);
        db.leader.calls = 0;
        begin();
        execute((const char *)buf_head(&line));
        assert_int_equal(data_end(&db.txn), 0);
        assert_int_not_equal(buf_head(&reply.buf)[0], '-');
        cost.accesses += db.leader.calls;
        cost.bytes += buf_len(&db.effects);
        buf_free(&line);
    }
    return (struct cost){cost.accesses / rounds, cost.bytes / rounds};
}

static void compare_costs(enum data_type type, const char *const *commands)
{
    use_table();
    fill("small", type, SMALL);
    fill("large", type, LARGE);
    for (; *commands != NULL; commands++) {
        struct cost small = measure(*commands, "small", SMALL, ROUNDS);
        struct cost large = measure(*commands, "large", LARGE, ROUNDS);

        print_message("%-36s rows %3u -> %3u, bytes %3u -> %3u\n", *commands,
                      (unsigned)small.accesses, (unsigned)large.accesses, (unsigned)small.bytes,
                      (unsigned)large.bytes);
        assert_in_range(large.accesses, 1, MOST_GROWTH * small.accesses);
        assert_in_range(large.bytes, 0, type == DATA_ZSET ? MOST_ZSET_BYTES : MOST_BYTES);
        if (type == DATA_ZSET)
            assert_in_range(large.accesses, 1, MOST_ZSET_ROWS);
    }
    assert_in_range(measure("del K", "large", LARGE, 1).accesses, 1, 6);
    free_table();
}

static void sorted_sets_cost_logarithmic_work(void **state)
{
    (void)state;
    compare_costs(DATA_ZSET,
                  (const char *[]){"zscore K N", "zrank K N", "zrange K 500 509", "zcount K N +inf",
                                   "zrange K +inf N byscore rev limit 99 5", "zrandmember K",
                                   "zadd K N mN", "zadd K N N", "zrem K N", "zpopmin K",
                                   "zpopmax K", NULL});
}

static void lists_cost_logarithmic_work(void **state)
{
    (void)state;
    compare_costs(DATA_LIST, (const char *[]){"lindex K N", "lset K N x", "linsert K before 0 x",
                                              "lpush K N", "rpush K N", "lpop K", "rpop K",
                                              "lmove K K left right", "ltrim K 1 -1", NULL});
}

static void sets_cost_logarithmic_work(void **state)
{
    (void)state;
    compare_costs(DATA_SET, (const char *[]){"sismember K N", "srandmember K", "srandmember K 5",
                                             "sintercard 2 K K limit 1", "sadd K mN", "srem K N",
                                             "spop K", NULL});
}

static void hashes_cost_logarithmic_work(void **state)
{
    (void)state;
    compare_costs(DATA_HASH, (const char *[]){"hget K N", "hrandfield K", "hincrby K N 1",
                                              "hset K mN N", "hdel K N", NULL});
}

static void streams_cost_logarithmic_work(void **state)
{
    (void)state;
    compare_costs(DATA_STREAM,
                  (const char *[]){"xrange K N + count 1", "xrevrange K N - count 1",
                                   "xreadgroup group g c count 1 streams K >",
                                   "xclaim K g d 0 N-1 force", "xadd K * f N", "xdel K N-1", NULL});
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DATA_TEST(sorted_sets_cost_logarithmic_work), DATA_TEST(lists_cost_logarithmic_work),
        DATA_TEST(sets_cost_logarithmic_work),        DATA_TEST(hashes_cost_logarithmic_work),
        DATA_TEST(streams_cost_logarithmic_work),
    };
    int failed = cmocka_run_group_tests(tests, NULL, NULL);

    return failed + cmocka_run_group_tests(tests, use_packed_rows, NULL);
}

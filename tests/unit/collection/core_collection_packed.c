/* Pages, buckets and leaves with members. Random commands start on the rows of release 0.5.0, and each reply is compared with a model.
 * SEED chooses other runs. */
#include "base/number.h"
#include "core/linearizable/collection/collection_audit.h"
#include "core/linearizable/collection/hash_expiry.h"
#include "core/linearizable/data/data_count.h"
#include "core/linearizable/stream/stream_sweep.h"
#include "core/linearizable/value/data_value.h"
#include "tests/unit/kit/data_test_kit.h"

enum { NAMES = 1500, TEXT = 320, FIRST_SIZE = 600, FEWEST_FIELDS = 300, ROUNDS = 2500, SEEDS = 3 };
enum { SUFFIX = DATA_TABLE_PREFIX + sizeof(uint64_t) };

struct element {
    unsigned name, value;
    int64_t score; /* or a field's expiry */
    uint64_t serial;
};

struct model {
    const char *key;
    size_t len;
    struct element elements[2 * NAMES];

    /* The scan in progress. */
    uint64_t cursor;
    bool stays[NAMES], seen[NAMES];
};

static struct model hash, set, zset, list;
static struct data_leader leader;
static const struct data_settings settings = {.change_retention = 0};
static struct rand dice;
static uint64_t serials, scans;
static struct resp_out wanted;

static unsigned below(size_t end)
{
    return (unsigned)rand_below(&dice, end);
}

/* The lengths lie around the bounds of a leaf's copy and of a page's item. */
static const char *text_of(unsigned number)
{
    static char texts[8][TEXT];
    static unsigned turn;
    char *text = texts[turn++ % 8];
    unsigned width =
        number % 7 != 0 ? number % 12 : (unsigned[]){38, 39, 40, 60, 116, 121, 300}[number / 7 % 7];

    snprintf(text, TEXT, "m%0*u", (int)width, number);
    return text;
}

/* Compare the reply to a command with `wanted`. A failed attempt comes first at times, and must leave nothing behind. */
__attribute__((format(printf, 1, 2))) static void check(const char *format, ...)
{
    char line[4 * TEXT];
    va_list args;

    va_start(args, format);
    vsnprintf(line, sizeof line, format, args);
    va_end(args);
    if (below(16) == 0) {
        begin();
        execute(line);
        data_txn_fail(&db.txn, -ERR_NOMEM);
        finish();
    }
    begin();
    execute(line);
    resp_raw(&wanted, "", 1);
    if (strcmp(finish(), (const char *)buf_head(&wanted.buf)) != 0)
        fail_msg("%s: %.200s, not %.200s", line, buf_head(&reply.buf), buf_head(&wanted.buf));
    resp_clear(&wanted);
}

static size_t find(const struct model *m, unsigned name)
{
    size_t at = 0;

    while (at < m->len && m->elements[at].name != name)
        at++;
    return at;
}

static void remove_range(struct model *m, size_t at, size_t count)
{
    for (size_t i = at; i < at + count; i++)
        m->stays[m->elements[i].name] = false;
    m->len -= count;
    memmove(m->elements + at, m->elements + at + count, (m->len - at) * sizeof *m->elements);
}

static void insert_at(struct model *m, size_t at, struct element e)
{
    memmove(m->elements + at + 1, m->elements + at, (m->len++ - at) * sizeof e);
    m->elements[at] = e;
}

/* Fields without an expiry come first, and then the latest. */
static bool precedes(const struct model *m, const struct element *a, const struct element *b)
{
    if (a->score != b->score)
        return m == &zset ? a->score < b->score : (uint64_t)a->score - 1 > (uint64_t)b->score - 1;
    return m == &zset ? strcmp(text_of(a->name), text_of(b->name)) < 0 : a->serial < b->serial;
}

/* Returns whether the member is new. */
static bool put(struct model *m, struct element e)
{
    size_t at = find(m, e.name);
    bool is_new = at == m->len, stays = m->stays[e.name];

    e.serial = is_new ? ++serials : m->elements[at].serial;
    remove_range(m, at, !is_new);
    for (at = 0; at < m->len && precedes(m, &m->elements[at], &e);)
        at++;
    insert_at(m, at, e);
    m->stays[e.name] = stays;
    return is_new;
}

static void want_range(const struct model *m, size_t at, size_t count)
{
    resp_array(&wanted, m == &hash || m == &zset ? 2 * count : count);
    for (const struct element *e = m->elements + at; e < m->elements + at + count; e++) {
        resp_text(&wanted, text_of(e->name));
        if (m == &hash)
            resp_text(&wanted, text_of(e->value));
        if (m == &zset)
            resp_double(&wanted, (double)e->score);
    }
}

static void add(struct model *m)
{
    struct element e = {below(NAMES), below(NAMES), m == &zset ? (int64_t)below(900) - 300 : 0, 0};

    if (m == &list) {
        bool left = below(2);

        insert_at(m, left ? 0 : m->len, e);
        resp_integer(&wanted, (int64_t)m->len);
        check("%s l %s", left ? "LPUSH" : "RPUSH", text_of(e.name));
        return;
    }
    resp_integer(&wanted, put(m, e));
    if (m == &hash)
        check("HSET h %s %s", text_of(e.name), text_of(e.value));
    else if (m == &set)
        check("SADD s %s", text_of(e.name));
    else
        check("ZADD z %d %s", (int)e.score, text_of(e.name));
}

static void remove_member(struct model *m)
{
    unsigned name = below(8) > 0 ? m->elements[below(m->len)].name : below(NAMES);
    size_t at = find(m, name);

    resp_integer(&wanted, at < m->len);
    remove_range(m, at, at < m->len);
    check(m == &list   ? "LREM l 1 %s"
          : m == &hash ? "HDEL h %s"
          : m == &set  ? "SREM s %s"
                       : "ZREM z %s",
          text_of(name));
}

static void read_member(const struct model *m)
{
    unsigned name = below(NAMES);
    size_t at = find(m, name);

    if (m == &set)
        resp_integer(&wanted, at < m->len);
    else if (at == m->len)
        resp_null(&wanted);
    else if (m == &hash)
        resp_text(&wanted, text_of(m->elements[at].value));
    else
        resp_integer(&wanted, (int64_t)at);
    check(m == &list   ? "LPOS l %s"
          : m == &hash ? "HGET h %s"
          : m == &set  ? "SISMEMBER s %s"
                       : "ZRANK z %s",
          text_of(name));
}

static void read_all(const struct model *m)
{
    want_range(m, 0, m->len);
    check("%s", m == &list   ? "LRANGE l 0 -1"
                : m == &hash ? "HGETALL h"
                : m == &set  ? "SMEMBERS s"
                             : "ZRANGE z 0 -1 WITHSCORES");
}

static void change_in_place(struct model *m)
{
    size_t at = below(m->len),
           count = below(below(30) == 0 ? m->len - at : min_u64(m->len - at, 5));
    struct element e = m->elements[at];

    if (m == &hash) {
        e.score = (int64_t)db.leader.now_ms + 1 + below(3000);
        put(m, e);
        resp_array(&wanted, 1);
        resp_integer(&wanted, 1);
        check("HPEXPIREAT h %d FIELDS 1 %s", (int)e.score, text_of(e.name));
    } else if (m == &zset) {
        remove_range(m, at + 1, count);
        resp_integer(&wanted, (int64_t)count);
        check("ZREMRANGEBYRANK z %zu %zu", at + 1, at + count);
    } else if (m == &list && below(2)) {
        resp_ok(&wanted);
        check("LSET l %zu %s", at, text_of(m->elements[at].name = below(NAMES)));
    } else if (m == &list) {
        remove_range(m, 0, count);
        resp_ok(&wanted);
        check("LTRIM l %zu -1", count);
    }
}

/* A scan returns each member that stays, and none twice. */
static void scan(struct model *m)
{
    char *at = strchr(run("%cSCAN %s %llu COUNT %u", m->key[0], m->key,
                          (unsigned long long)m->cursor, 1 + below(20)),
                      '$');
    unsigned words = m == &set ? 1 : 2;

    assert_non_null(at);
    for (size_t i = 0; m->cursor == 0 && i < m->len; i++)
        m->stays[m->elements[i].name] = true;
    m->cursor = strtoull(strchr(at, '\n') + 1, &at, 10);
    for (unsigned i = 0; (at = strchr(at, '$')) != NULL; i++) {
        at = strchr(at, '\n') + 1;
        if (i % words != 0)
            continue;
        unsigned name = (unsigned)strtoul(at + 1, NULL, 10);

        assert_true(find(m, name) < m->len && !m->seen[name]);
        m->seen[name] = true;
    }
    if (m->cursor != 0)
        return;
    for (size_t name = 0; name < NAMES; name++)
        assert_true(m->seen[name] || !m->stays[name]);
    memset(m->seen, 0, sizeof m->seen);
    scans++;
}

/* Hidden fields are read first. They are then deleted, because a field that is set again before that keeps its place. */
static void pass_time(void)
{
    db.leader.now_ms += below(40);
    while (hash.elements[hash.len - 1].score != 0 &&
           hash.elements[hash.len - 1].score < (int64_t)db.leader.now_ms)
        remove_range(&hash, hash.len - 1, 1);
    read_all(&hash);
    for (uint64_t due_ms = 1; due_ms != 0 && due_ms <= db.leader.now_ms;) {
        due_ms = hash_expiry_step(database_begin(&db), 8);
        assert_int_equal(database_end(&db), 0);
    }
}

static bool sweep(void)
{
    bool more =
        data_stream_reclaim_step(database_begin(&db), 50) || data_reclaim_step(&db.txn, 256);

    more |= data_count_step(&db.txn, 1 + below(4));
    assert_int_equal(database_end(&db), 0);
    if (data_count_is_exact(&db.txn.state))
        assert_int_equal(db.txn.state.bytes, memory_key_bytes(&db.leader, 0));
    return more;
}

/* As after a restore. */
static void forget_counts(const struct model *m)
{
    struct data_key key;

    assert_true(data_key_lookup(database_begin(&db), slice_str(m->key), &key));
    if (key.head.generation != 0)
        data_head_forget_bytes(&key.head);
    data_key_rewrite(&db.txn, &key);
    data_count_restart(&db.txn.state);
    assert_int_equal(database_end(&db), 0);
}

static void step(bool grows)
{
    struct model *m = (struct model *[]){&hash, &set, &zset, &list}[below(4)];
    unsigned choice = below(100);

    if (m->len < (m == &hash ? FEWEST_FIELDS : 2) || choice < (grows ? 45u : 5u))
        add(m);
    else if (choice < 55)
        remove_member(m);
    else if (choice < 70)
        change_in_place(m);
    else if (choice < 83)
        read_member(m);
    else if (choice < 91 && m != &list)
        scan(m);
    else if (choice < 93)
        read_all(m);
    else if (choice == 93)
        pass_time();
    else if (choice == 94 && below(10) == 0)
        forget_counts(m);
    else
        sweep();
}

static void use_leader(bool is_upgraded)
{
    leader = (struct data_leader){.clock = 1};
    db.leader.keyspace.leader = &leader;
    db.leader.keyspace.settings = &settings;
    db.leader.keyspace.pause = memory_pause;
    db.leader.keyspace.packs = is_upgraded;
}

static bool is_kind(struct slice key, enum collection_row kind, bool is_page)
{
    return key.len > SUFFIX && key.data[0] == DATA_SPACE_EPOCH &&
           key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_ELEMENT &&
           (key.data[SUFFIX] & 0xf0) == kind &&
           (kind != COLLECTION_ITEM || key.len == SUFFIX + 1u + (key.data[SUFFIX] & 15) + is_page);
}

static size_t rows_of(enum collection_row kind, bool is_page)
{
    size_t count = 0;

    for (size_t i = 0; i < db.leader.count; i++)
        count += is_kind(db.leader.rows[i].key, kind, is_page);
    return count;
}

static void assert_old_layout(void)
{
    assert_int_equal(rows_of(COLLECTION_ITEM, true) + rows_of(COLLECTION_BUCKET, false), 0);
    for (const struct data_row *row = db.leader.rows; row < db.leader.rows + db.leader.count;
         row++) {
        assert_false(is_kind(row->key, COLLECTION_NODE, false) && row->value.data[0] >= 0xc0);
        assert_false(data_row_summary_len(row->key, row->value) == 0 &&
                     row->key.len == DATA_TABLE_PREFIX + 16 &&
                     row->key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_HEAD &&
                     collection_layout_is_packed(row->value));
    }
}

static void run_seed(uint64_t seed)
{
    struct model *const models[] = {&hash, &set, &zset, &list};

    rand_seed(&dice, seed);
    rand_seed(&db.leader.rand, seed);
    use_leader(false);
    for (size_t i = 0; i < 4; i++) {
        memset(models[i], 0, sizeof *models[i]);
        models[i]->key = (const char *[]){"h", "s", "z", "l"}[i];
        while (models[i]->len < FIRST_SIZE)
            add(models[i]);
    }
    for (int i = 0; i < ROUNDS / 4 || hash.cursor == 0 || set.cursor == 0 || zset.cursor == 0; i++)
        step(true);
    assert_old_layout();
    /* In the third phase, the leader has not heard yet that the upgrade has ended. */
    for (int phase = 0; phase < 8; phase++) {
        db.leader.keyspace.packs = phase != 2;
        for (int i = 0; i < ROUNDS; i++)
            step(phase < 3 || phase == 7);
        assert_true(rows_of(COLLECTION_ITEM, true) > 0 && rows_of(COLLECTION_BUCKET, false) > 0);
    }
    for (size_t i = 0; i < 4; i++)
        read_all(models[i]);
    while (sweep())
        continue;
    expect("DEL h s z l", ":4");
    while (sweep())
        continue;
    assert_int_equal(rows_in(DATA_TABLE_ELEMENT), 0);
}

static void replies_match_a_model_across_the_upgrade(void **state)
{
    uint64_t first = getenv("SEED") != NULL ? strtoull(getenv("SEED"), NULL, 10) : 1;

    resp_init(&wanted);
    for (uint64_t seed = first; seed < first + SEEDS; seed++) {
        print_message("seed %llu\n", (unsigned long long)seed);
        run_seed(seed);
        assert_int_equal(tear_down(state), 0);
        set_up(state);
    }
    assert_true(scans >= 3 * SEEDS);
    resp_free(&wanted);
}

static void fill(const char *format, unsigned count)
{
    use_leader(true);
    for (unsigned i = 0; i < count; i++)
#pragma GCC diagnostic ignored "-Wformat-nonliteral"
        assert_int_equal(run(format, i * 7919 % count, i)[0], ':');
}

static void the_rows_have_the_documented_bytes(void **state)
{
    static const char page[] = "\3\0\0\0\0\0\0\0\0\3\0\0\0\0\0\0\0\1\x21\x1f\0";
    static const char bucket[] = "\3\0\0\0\0\0\0\0\0\3\0\0\0\0\0\0\0\1\x51\1";
    static const char long_member[COLLECTION_INLINE_BYTES];
    uint8_t entry[8];
    bool exists;

    (void)state;
    use_leader(true);
    run_argv(5, (struct slice[]){slice_str("sadd"), slice_str("s"),
                                 slice_of(long_member, sizeof long_member), slice_str("a"),
                                 slice_str("bc")});
    size_t at = memory_find(&db.leader, slice_of(page, sizeof page - 1), &exists);

    assert_true(exists && slice_equal(db.leader.rows[at].value, slice_of("\4\0\0\2\3\1a\2bc", 10)));
    at = memory_find(&db.leader, slice_of(bucket, sizeof bucket - 1), &exists);
    store_le64(entry, id_of("a").high >> 8 | (uint64_t)2 << 56);
    assert_true(exists && db.leader.rows[at].value.len == 3 * sizeof entry);
    assert_memory_equal(db.leader.rows[at].value.data + sizeof entry, entry, sizeof entry);
}

static void a_store_writes_each_page_and_bucket_once(void **state)
{
    struct data_effect effect;
    size_t written = 0;

    (void)state;
    fill("SADD s %u:%u", 20000);
    size_t before = rows_of(COLLECTION_ITEM, true) + rows_of(COLLECTION_BUCKET, false);

    expect("SUNIONSTORE out s", ":20000");
    for (struct slice rest = database_effects(&db); data_effects_next(&rest, &effect) == 0;)
        written += is_kind(effect.row.key, COLLECTION_ITEM, true) ||
                   is_kind(effect.row.key, COLLECTION_BUCKET, false);
    assert_int_equal(written,
                     rows_of(COLLECTION_ITEM, true) + rows_of(COLLECTION_BUCKET, false) - before);
    assert_in_range(rows_in(DATA_TABLE_ELEMENT), 1, 2 * 20000 / 3);
    assert_int_equal(rows_of(COLLECTION_ITEM, false) + rows_of(COLLECTION_INDEX, false), 0);
}

static void the_leaves_of_a_sorted_set_lie_in_the_order_of_their_scores(void **state)
{
    static struct collection c;
    size_t leaves = 0, rising = 0;
    uint64_t last = 0;

    (void)state;
    fill("ZADD z %u m%u", 5000);
    collection_open_any(database_begin(&db), slice_str("z"), &c);
    for (uint64_t rank = 0; rank < 5000; rank += c.tree.leaf_len, leaves++) {
        assert_int_equal((uint64_t)collection_at(&c, rank).score, rank);
        rising += c.tree.path[0].id > last;
        last = c.tree.path[0].id;
    }
    assert_int_equal(db.txn.packed.map.count, 0); /* no page was read */
    assert_int_equal(database_end(&db), 0);
    assert_in_range(rising, leaves * 9 / 10, leaves); /* a first score may fall after its split */
}

static enum collection_verdict audit(const char *name)
{
    static struct collection c;
    struct collection_audit progress = {0};
    enum collection_verdict verdict;

    do {
        collection_open_any(database_begin(&db), slice_str(name), &c);
        verdict = collection_audit_step(&c, 77, 2000, &progress);
    } while (database_end(&db) == 0 && verdict == COLLECTION_UNFINISHED);
    return db.txn.error == 0 ? verdict : COLLECTION_UNPROVEN;
}

/* A scan reads every page and bucket, and a range every leaf. */
static void a_missing_or_cut_row_is_damage_and_fails_the_audit(void **state)
{
    size_t tried = 0;

    (void)state;
    fill("ZADD z %u m%u", 400);
    assert_int_equal(audit("z"), COLLECTION_SOUND);
    for (size_t i = 0; i < db.leader.count; i++) {
        bool is_node = is_kind(db.leader.rows[i].key, COLLECTION_NODE, false);

        if (!is_node && !is_kind(db.leader.rows[i].key, COLLECTION_ITEM, true) &&
            !is_kind(db.leader.rows[i].key, COLLECTION_BUCKET, false))
            continue;
        struct data_row row = memory_copy(db.leader.rows[i].key, db.leader.rows[i].value);
        const struct slice cut = slice_of(row.value.data, row.value.len - 1);

        for (int missing = 0; missing < 2; missing++, tried++) {
            set_row(row.key, missing ? NULL : &cut);
            run(is_node ? "ZRANGE z 0 -1" : "ZSCAN z 0 COUNT 1000");
            assert_int_equal(db.txn.error, -ERR_CORRUPT);
            assert_int_equal(audit("z"), COLLECTION_UNPROVEN);
        }
        set_row(row.key, &row.value);
        free((void *)row.key.data);
    }
    assert_true(tried > 150);
}

static void changed_bytes_never_crash_a_command(void **state)
{
    static const char *const commands[] = {"ZRANGE z 0 -1", "ZSCAN z 0 COUNT 9000",
                                           "ZREMRANGEBYRANK z 500 900"};

    (void)state;
    fill("ZADD z %u m%u", 3000);
    rand_seed(&dice, 1);
    for (int round = 0; round < 600; round++) {
        const struct data_row *row = &db.leader.rows[below(db.leader.count)];
        uint8_t *byte = (uint8_t *)row->value.data + below(row->value.len), old = *byte;
        struct data_row original = memory_copy(row->key, row->value);
        char line[64];

        *byte = below(2) ? (uint8_t)below(256) : old ^ (uint8_t)(1u << below(8));
        begin();
        for (int i = 0; i < 150; i++) {
            snprintf(line, sizeof line, "ZADD z %u m%u", below(3000), below(3300));
            execute(line);
        }
        execute(commands[round % 3]);
        data_txn_fail(&db.txn, -ERR_NOMEM);
        finish();
        set_row(original.key, &original.value);
        free((void *)original.key.data);
    }
    assert_int_equal(audit("z"), COLLECTION_SOUND);
}

/* Members whose hashes share their first bits, as only someone who knows the seed can choose them. */
static void a_full_bucket_overflows_into_index_rows(void **state)
{
    char name[16];
    unsigned added = 0, last = 0;

    (void)state;
    fill("SADD s %u:%u", 300);
    for (; added < 100; last++) {
        snprintf(name, sizeof name, "x%u", last);
        if (id_of(name).high >> 54 == 0)
            added += run("SADD s %s", name)[1] == '1';
    }
    assert_in_range(rows_of(COLLECTION_INDEX, false), 30, 70);
    assert_non_null(strstr(run("SSCAN s 0 COUNT 1000"), "\r\n*400\r\n"));
    while (last-- > 0) {
        snprintf(name, sizeof name, "x%u", last);
        if (id_of(name).high >> 54 == 0)
            added -= run("SREM s %s", name)[1] == '1';
    }
    assert_int_equal(added + rows_of(COLLECTION_INDEX, false), 0);
    assert_int_equal(audit("s"), COLLECTION_SOUND);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DATA_TEST(replies_match_a_model_across_the_upgrade),
        DATA_TEST(the_rows_have_the_documented_bytes),
        DATA_TEST(a_store_writes_each_page_and_bucket_once),
        DATA_TEST(the_leaves_of_a_sorted_set_lie_in_the_order_of_their_scores),
        DATA_TEST(a_missing_or_cut_row_is_damage_and_fails_the_audit),
        DATA_TEST(changed_bytes_never_crash_a_command),
        DATA_TEST(a_full_bucket_overflows_into_index_rows),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}

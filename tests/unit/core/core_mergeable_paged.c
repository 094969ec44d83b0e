/* core/available/pages and the paged form of mergeable states. Random histories run in both forms, and must give the same replies. SEED
 * chooses other histories. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/err.h"
#include "base/hashmap.h"
#include "base/rand.h"
#include "core/available/object/mergeable_resolve.h"
#include "core/available/object/object_mergeable.h"
#include "core/available/object/object_patch.h"
#include "core/available/pages/page_diff.h"
#include "core/available/update/update.h"
#include "core/linearizable/data/data_request.h"
#include "tests/unit/kit/object_kit.h"

#include <stdio.h>

/* Release 0.4.0 summed scores with more bits on arm64. This copy of the file can store such sums. */
static enum real_precision precision_of_sums = REAL_EXTENDED;
#define REAL_EXTENDED precision_of_sums
#include "core/available/object/mergeable_value.c"
#undef REAL_EXTENDED

enum { REPLICAS = 3, WORDS = 256, LINE = 4096 };

static struct replica inlined[REPLICAS], paged[REPLICAS];
static uint64_t now_ms, horizon_ms;
static struct rand dice;

static unsigned roll(unsigned sides)
{
    return (unsigned)(rand_next(&dice) % sides);
}

/* All replicas share one store. */

struct stored {
    struct hashmap_node node;
    bool warm;
    size_t len;
    uint8_t bytes[];
};

static struct hashmap pages;
static struct page_cache cache;
static uint64_t reads, writes;

/* A page is cold once. */
static int get_page(const struct page_store *s, const struct page_id *id, struct slice *bytes)
{
    struct stored *page = hashmap_find(&pages, load_le64(id->b + 8));

    (void)s;
    ASSERT(page != NULL);
    if (!page->warm) {
        page->warm = true;
        return -ERR_COLD;
    }
    reads++;
    *bytes = slice_of(page->bytes, page->len);
    return 0;
}

static int put_page(const struct page_store *s, const struct page_id *id, struct slice bytes)
{
    (void)s;
    if (hashmap_find(&pages, load_le64(id->b + 8)) != NULL)
        return 0;
    struct stored *page = calloc(1, sizeof *page + bytes.len);

    ASSERT(page != NULL);
    writes++;
    page->len = bytes.len;
    memcpy(page->bytes, bytes.data, bytes.len);
    hashmap_add(&pages, &page->node, load_le64(id->b + 8));
    return 0;
}

static struct page_store store = {.get = get_page, .put = put_page, .cache = &cache};

static int setup(void **state)
{
    (void)state;
    now_ms = 1000;
    horizon_ms = 0;
    store.leaf_bytes = 96;
    store.only_reads = false;
    for (uint64_t i = 0; i < REPLICAS; i++) {
        replica_init(&inlined[i], 10 + i, "k");
        replica_init(&paged[i], 10 + i, "k");
    }
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    for (size_t i = 0; i < REPLICAS; i++) {
        replica_free(&inlined[i]);
        replica_free(&paged[i]);
    }
    for (struct stored *page = hashmap_next(&pages, NULL), *next; page != NULL; page = next) {
        next = hashmap_next(&pages, &page->node);
        free(page);
    }
    hashmap_free(&pages);
    page_cache_clear(&cache);
    return 0;
}

/* What a coordinator does. */

#define REPEAT(step)                                                                               \
    for (int rc_; (rc_ = (step)) != 1;)                                                            \
    assert_true(rc_ == 0 || rc_ == -ERR_COLD)

static void load(struct replica *r, struct mergeable *s)
{
    struct mergeable_resolver resolver = {.state = s, .now_ms = now_ms};

    assert_int_equal(object_mergeable_load(&r->o, now_ms, s), 0);
    s->store = r == &paged[r->vnode - 10] ? &store : NULL;
    for (int rc = mergeable_is_resolved(s); rc != 1;) {
        rc = mergeable_resolve_step(&resolver);
        assert_true(rc >= 0 || rc == -ERR_COLD);
        if (rc == 0 && resolver.phase == MERGEABLE_JOINING && roll(2) == 0)
            REPEAT(mergeable_resolve_apply(&resolver));
    }
    mergeable_resolve_free(&resolver);
}

static void put(struct replica *r, const struct object_write *w)
{
    struct buf out = {0};

    assert_int_equal(object_put(&r->o, w, &out, NULL), 0);
    replica_adopt(r, &out);
}

static int attempt(struct replica *r, struct slice request, struct resp_out *reply)
{
    struct object_write w = {.dot = {r->vnode, now_ms}, .time = now_ms << 16, .sibling_limit = 64};
    struct update_key key = {.name = slice_str("k")};
    struct buf value = {0};
    size_t edit_bytes;

    load(r, &key.state);
    assert_int_equal(object_mergeable_trees(&r->o, NULL, &edit_bytes), 0);
    if (mergeable_edits_are_due(&store, edit_bytes))
        REPEAT(mergeable_apply_edits(&store, key.state.paged->parts));
    key.state.write = (struct mergeable_write){w.dot, w.time, now_ms};
    resp_clear(reply);
    int rc = update_execute(&key, 1, request, true, now_ms, 1, reply);

    if (rc == 0 && key.state.changed) {
        mergeable_drop_own_runs(&key.state);
        rc = object_mergeable_store(&key.state, horizon_ms, &value, &w);
    }
    if (rc == 0 && key.state.changed)
        put(r, &w);
    mergeable_free(&key.state);
    buf_free(&value);
    return rc != 0 ? rc : 1;
}

/* The reply is valid until the call after the next. */
static const char *run_now(struct replica *r, const char *line)
{
    static struct resp_out replies[2];
    static unsigned calls;
    struct resp_out *reply = &replies[calls++ % 2];
    struct buf request = {0};
    struct slice argv[WORDS];
    uint32_t argc = 0;

    for (; *line != 0; line += argv[argc].len + (line[argv[argc].len] == ' '), argc++)
        argv[argc] = slice_of(line, strcspn(line, " "));
    assert_int_equal(data_request_begin(&request, DATA_REQUEST_COMMAND, 2, 0), 0);
    assert_int_equal(data_request_add_command(&request, argc, argv), 0);
    REPEAT(attempt(r, buf_slice(&request), reply));
    buf_free(&request);
    assert_int_equal(buf_append(&reply->buf, "", 1), 0);
    return (const char *)buf_head(&reply->buf);
}

static const char *run(struct replica *r, const char *line)
{
    now_ms++;
    return run_now(r, line);
}

static void take(struct replica *to, const struct replica *from)
{
    if (to != from && from->o.encoded.len > 0)
        assert_int_equal(replica_merge(to, &from->o), 0);
}

/* In a pattern, @ is a member, # a small number, and * repeats the rest of the line. */
static const char *expand(const char *pattern, unsigned members)
{
    static char line[LINE];
    const char *again = NULL;
    size_t len = 0;

    for (unsigned repeats = roll(30); *pattern != 0 || (again != NULL && repeats-- > 0);
         pattern++) {
        pattern = *pattern != 0 ? pattern : again;
        if (*pattern == '*')
            again = pattern + 1;
        else if (*pattern == '@')
            len += (size_t)snprintf(line + len, LINE - len, "m%u", roll(members));
        else if (*pattern == '#')
            len += (size_t)snprintf(line + len, LINE - len, "%d", (int)roll(24) - 4);
        else
            line[len++] = *pattern;
    }
    line[len] = 0;
    return line;
}

#define PICK(list) (list)[roll(sizeof(list) / sizeof *(list))]

static const char *random_pattern(unsigned type)
{
    static const char *const sorted[] = {"ZADD k* # @",
                                         "ZADD k GT # @",
                                         "ZADD k LT # @",
                                         "ZINCRBY k # @",
                                         "ZINCRBY k # @",
                                         "ZINCRBY k # @",
                                         "ZREM k @ @",
                                         "ZRANK k @",
                                         "ZREVRANGE k # # WITHSCORES",
                                         "ZCOUNT k (# #",
                                         "ZRANGEBYSCORE k # +inf LIMIT # 5",
                                         "ZRANGE k 0 -1 WITHSCORES",
                                         "ZREMRANGEBYRANK k 3 5"};
    static const char *const hash[] = {
        "HSET k* @ #",  "HINCRBY k @ #", "HINCRBY k @ #", "HINCRBYFLOAT k @ 0.5",
        "HDEL k @ @ @", "HMGET k* @",    "HLEN k"};
    static const char *const set[] = {"SADD k* @", "SREM k* @", "SMISMEMBER k* @", "SCARD k"};
    static const char *const whole[] = {"DEL k",   "PEXPIRE k #", "PERSIST k",
                                        "SET k #", "INCR k",      "DEL k"};

    if (roll(25) == 0)
        return PICK(whole);
    type = roll(12) == 0 ? roll(3) : type;
    return type == 0 ? PICK(sorted) : type == 1 ? PICK(hash) : PICK(set);
}

static void both_forms_give_the_same_replies(void **state)
{
    unsigned paged_joins = 0;

    for (unsigned history = 0; history < 60; history++, teardown(state), setup(state)) {
        unsigned members = 8u << roll(6);

        for (unsigned step = 0; step < 300; step++) {
            unsigned at = roll(REPLICAS), from = roll(4) == 0 ? roll(REPLICAS) : at;
            const char *line = expand(random_pattern(history % 3), members);

            take(&inlined[at], &inlined[from]);
            take(&paged[at], &paged[from]);
            paged_joins += paged[at].o.sibling_count > 1 && object_mergeable_is_paged(&paged[at].o);
            const char *expected = run(&inlined[at], line), *reply = run_now(&paged[at], line);

            if (strcmp(expected, reply) != 0)
                fail_msg("history %u, step %u: %s gives %s, not %s", history, step, line, reply,
                         expected);
        }
    }
    assert_true(paged_joins > 1000);
}

static void fill(struct replica *r, const char *command, const char *prefix, unsigned count)
{
    char line[LINE];

    for (unsigned i = 0; i < count;) {
        int len = snprintf(line, sizeof line, "%s k", command);

        for (unsigned end = i + 100; i < end && i < count; i++)
            len += snprintf(line + len, sizeof line - (size_t)len, " %s%u", prefix, i);
        assert_int_equal(run(r, line)[0], ':');
    }
}

static void the_same_entries_give_the_same_pages(void **state)
{
    enum { KEYS = 400 };
    static uint8_t keys[KEYS][8];
    static struct page_edit entries[KEYS];
    struct page_edit_ref changed[KEYS], all[KEYS];
    struct page_id root = {{0}};

    (void)state;
    for (unsigned round = 0; round < 300; round++) {
        struct mergeable_part edited = {.members = {.root = root, .edits = changed}},
                              built = {.members.edits = all};
        unsigned rarity = round == 0 ? 1 : 1 + roll(3) * roll(100), density = roll(8) * roll(8);

        for (unsigned i = 0; i < KEYS; i++) {
            store_be64(keys[i], i);
            if (roll(rarity) == 0) {
                entries[i].entry =
                    (struct page_entry){slice_of(keys[i], 8), slice_of(keys[i], roll(8)), 1, 0};
                entries[i].removes = roll(50) >= density;
                changed[edited.members.edit_count++] = page_edit_ref(&entries[i]);
            }
            if (!entries[i].removes)
                all[built.members.edit_count++] = page_edit_ref(&entries[i]);
        }
        REPEAT(mergeable_apply_edits(&store, &edited));
        REPEAT(mergeable_apply_edits(&store, &built));
        root = edited.members.root;
        assert_memory_equal(&root, &built.members.root, sizeof root);
    }
}

static struct slice only_string(const struct buf *b)
{
    struct slice rest = buf_slice(b), string = {0};

    assert_true(varint_take_string(&rest, &string) && rest.len == 0);
    return string;
}

static void a_diff_has_only_the_entries_that_the_base_lacks(void **state)
{
    (void)state;
    for (unsigned round = 0; round < 500; round++) {
        struct buf base = {0}, page = {0}, signature = {0}, diff = {0}, rebuilt = {0};
        size_t differences = 0;
        uint8_t key[40] = {PAGE_MEMBERS};

        assert_int_equal(buf_append(&base, key, 1) + buf_append(&page, key, 1), 0);
        for (unsigned i = 0, count = 1 + roll(40); i < count; i++) {
            struct page_entry entry = {.key = slice_of(key, sizeof key)};
            unsigned lacking = roll(20);

            store_be64(key, i);
            assert_true(lacking == 0 || page_entry_append(&base, &entry) == 0);
            assert_true(lacking == 1 || page_entry_append(&page, &entry) == 0);
            differences += lacking < 2;
        }
        assert_int_equal(page_diff_sign(buf_slice(&base), &signature), 0);
        assert_int_equal(page_diff_encode(buf_slice(&page), only_string(&signature), &diff), 0);
        assert_in_range(buf_len(&diff), 1, 8 + 50 * differences);
        assert_int_equal(page_diff_apply(buf_slice(&base), only_string(&diff), &rebuilt), 0);
        assert_true(slice_equal(buf_slice(&rebuilt), buf_slice(&page)));
        assert_int_equal(page_diff_apply(buf_slice(&base), slice_of("\0\0\1\50", 4), &rebuilt),
                         -ERR_CORRUPT);
        buf_free(&base), buf_free(&page), buf_free(&signature), buf_free(&diff), buf_free(&rebuilt);
    }
}

static uint64_t reads_of(struct replica *r, const char *line, const char *reply)
{
    page_cache_clear(&cache);
    reads = 0;
    assert_string_equal(run(r, line), reply);
    return reads;
}

static void a_command_and_a_join_read_only_their_paths(void **state)
{
    (void)state;
    store.leaf_bytes = PAGE_LEAF_BYTES;
    fill(&paged[0], "ZADD", "7 m", 20000);
    run(&paged[0], "ZADD k 1 first");
    assert_in_range(reads_of(&paged[0], "ZRANK k m0", ":1\r\n"), 2, 10);
    assert_in_range(reads_of(&paged[0], "ZCOUNT k 2 7", ":20000\r\n"), 1, 10);
    take(&paged[1], &paged[0]);
    for (unsigned side = 0; side < 2; side++) {
        writes = 0;
        fill(&paged[side], "ZADD",
             side == 0 ? "8 left-of-the-partition" : "9 right-of-the-partition", 45);
        run(&paged[side], "ZREM k first");
        assert_in_range(writes, 30, 200);
    }
    take(&paged[0], &paged[1]);
    assert_in_range(reads_of(&paged[0], "ZCARD k", ":20090\r\n"), 50, 700);
}

static void lookups_that_only_read_cache_few_leaves_and_notice_damage(void **state)
{
    struct page_entry entry = {0};
    struct page *page;
    char line[64];

    (void)state;
    fill(&inlined[0], "HSET", "f", 400);
    fill(&paged[0], "HSET", "f", 400);
    store.only_reads = true;
    for (unsigned i = 0; i < 500; i++) {
        snprintf(line, sizeof line, "HMGET k f%u f%u", i, roll(400));
        page_cache_clear(&cache);
        assert_string_equal(run(&inlined[0], line), run(&paged[0], line));
    }
    for (unsigned i = 0; i < 100; i++) {
        reads = 0;
        run(&paged[0], "HGET k f7");
    }
    assert_int_equal(reads, 0);

    const struct slice key = slice_str("a long key");
    struct buf leaf = {0};

    assert_int_equal(buf_append(&leaf, &(uint8_t){PAGE_MEMBERS}, 1), 0);
    assert_int_equal(page_entry_append(&leaf, &(struct page_entry){key, slice_str("value"), 1, 0}),
                     0);
    struct page_id id = page_id_of(buf_slice(&leaf), key);

    assert_int_equal(put_page(&store, &id, buf_slice(&leaf)), 0);
    struct stored *stored = hashmap_find(&pages, load_le64(id.b + 8));

    cache.leaf_misses = 0;
    assert_int_equal(page_find(&store, &id, key, &entry, &page), -ERR_COLD);
    assert_int_equal(page_find(&store, &id, key, &entry, &page), 0);
    assert_true(page == NULL && slice_equal(entry.value, slice_str("value")));
    stored->bytes[stored->len - 1] ^= 1;
    assert_int_equal(page_find(&store, &id, key, &entry, &page), -ERR_CORRUPT);
    buf_free(&leaf);
}

static void a_hash_that_is_read_whole_keeps_its_order(void **state)
{
    (void)state;
    fill(&inlined[0], "HSET", "f", 400);
    fill(&paged[0], "HSET", "f", 400);
    assert_string_equal(run(&inlined[0], "HGETALL k"), run(&paged[0], "HGETALL k"));
}

static void the_best_of_concurrent_scores_wins(void **state)
{
    static const char *const cases[][3] = {{"ZADD k GT 900 m", "ZADD k GT 20 m", "$3\r\n900\r\n"},
                                           {"ZADD k GT 20 m", "ZADD k GT 900 m", "$3\r\n900\r\n"},
                                           {"ZADD k LT 1 m", "ZADD k LT 5 m", "$1\r\n1\r\n"},
                                           {"ZADD k GT 900 m", "ZADD k 20 m", "$2\r\n20\r\n"},
                                           {"ZADD k 900 m", "ZADD k GT 20 m", "$3\r\n900\r\n"},
                                           {"ZADD k GT 900 m", "ZADD k LT 5 m", "$1\r\n5\r\n"}};

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        run(&paged[0], "ZADD k 10 m");
        take(&paged[1], &paged[0]);
        run(&paged[0], cases[i][0]);
        run(&paged[1], cases[i][1]);
        take(&paged[0], &paged[1]);
        assert_string_equal(run(&paged[0], "ZSCORE k m"), cases[i][2]);
    }
}

static void apply_score_edits_and_cool_pages(struct replica *r)
{
    fill(r, "ZADD", "9000 m", 200);
    page_cache_clear(&cache);
    for (struct stored *p = hashmap_next(&pages, NULL); p != NULL;
         p = hashmap_next(&pages, &p->node))
        p->warm = false;
}

static void a_score_tree_of_another_cpu_stays_exact(void **state)
{
    for (unsigned round = 0; round < 4; round++, teardown(state), setup(state)) {
        bool removes = round & 1, joins = round & 2;
        char score[64];

        precision_of_sums = REAL_QUAD;
        for (struct replica *r = inlined; r != NULL; r = r == inlined ? paged : NULL) {
            run(&r[0], "ZINCRBY k 0.14058 a");
            run(&r[1], "ZINCRBY k 3450.364696 a");
            take(&r[0], &r[1]);
        }
        apply_score_edits_and_cool_pages(&paged[0]);
        snprintf(score, sizeof score, "%s", run(&paged[0], "ZSCORE k a"));
        precision_of_sums = REAL_EXTENDED;
        assert_string_not_equal(run(&inlined[0], "ZSCORE k a"), score);
        assert_string_equal(run(&paged[0], "ZSCORE k a"), score);
        assert_string_equal(run(&paged[0], "ZRANK k a"), ":0\r\n");

        take(&paged[1], &paged[0]);
        apply_score_edits_and_cool_pages(&paged[1]);
        run(&paged[1], removes ? "ZREM k a" : "ZINCRBY k 10000 a");
        if (joins) { /* The larger tree is the base, and still has the old entry. */
            run(&paged[0], "ZADD k 9001 extra");
            apply_score_edits_and_cool_pages(&paged[0]);
            take(&paged[1], &paged[0]);
        }
        apply_score_edits_and_cool_pages(&paged[1]);
        assert_string_equal(run(&paged[1], "ZRANGE k 0 0"), "*1\r\n$2\r\nm0\r\n");
        assert_string_equal(run(&paged[1], "ZCOUNT k 10000 +inf"), removes ? ":0\r\n" : ":1\r\n");
    }
}

static void add_patch(struct replica *r, struct slice encoded)
{
    static struct object patch, content;
    struct causal nothing;

    causal_clear(&nothing);
    assert_int_equal(object_open(&patch, encoded), 0);
    assert_true(object_is_patch(&patch) &&
                !object_winner(&patch, now_ms, &(struct sibling){0}, NULL));
    assert_int_equal(object_patch_open(&patch, &content), 0);
    put(r, &(struct object_write){.dot = {r->vnode, ++now_ms},
                                  .seen = &nothing,
                                  .time = content.first.time,
                                  .mergeable = true,
                                  .value = content.first.value,
                                  .sibling_limit = 64});
}

static void patches_join_in_any_order_and_across_gaps(void **state)
{
    enum { PATCHES = 30 };
    static const char *const patterns[] = {"ZADD k # @ # @", "ZINCRBY k # @", "ZREM k @"};
    static const char all[] = "ZRANGE k 0 -1 WITHSCORES";

    for (unsigned history = 0; history < 20; history++, teardown(state), setup(state)) {
        struct buf patches[PATCHES] = {{0}};

        fill(&paged[0], "ZADD", "1 m", 60);
        take(&paged[1], &paged[0]);
        fill(&paged[0], "ZADD", "100 gap", 20);
        for (unsigned i = 0; i < PATCHES; i++) {
            run(&paged[0], i == 0 ? "ZADD k 1 new" : expand(PICK(patterns), 20));
            assert_int_equal(object_patch_encode(slice_str("k"), &paged[0].o.first, &patches[i]),
                             0);
        }
        for (unsigned i = 0; i < PATCHES; i++) {
            add_patch(&paged[1], buf_slice(&patches[roll(PATCHES)]));
            add_patch(&paged[1], buf_slice(&patches[i * 7 % PATCHES]));
            if (roll(3) == 0)
                run(&paged[1], "ZADD k 1 m59");
        }
        take(&paged[2], &paged[0]);
        fill(&paged[2], "ZREM", "gap", 20);
        assert_string_equal(run(&paged[1], all), run(&paged[2], all));
        /* The coordinator returns. */
        run(&paged[1], "ZREM k new");
        take(&paged[1], &paged[0]);
        run(&paged[0], "ZREM k new");
        assert_string_equal(run(&paged[1], all), run(&paged[0], all));
        for (unsigned i = 0; i < PATCHES; i++)
            buf_free(&patches[i]);
    }
}

static void a_patch_brings_no_part_of_a_removal(void **state)
{
    struct buf patch = {0};

    (void)state;
    run(&paged[0], "SET k 10");
    run(&paged[0], "INCR k");
    take(&paged[1], &paged[0]);
    run(&paged[0], "DEL k");
    run(&paged[0], "ZINCRBY k 1 run");
    fill(&paged[0], "ZADD", "1 m", 60);
    run(&paged[0], "ZREM k m0");
    assert_int_equal(object_patch_encode(slice_str("k"), &paged[0].o.first, &patch), 0);
    add_patch(&paged[1], buf_slice(&patch));
    assert_string_equal(run(&paged[1], "INCR k"), ":12\r\n");
    take(&paged[2], &paged[0]);
    run(&paged[2], "DEL k");
    assert_int_equal(object_patch_encode(slice_str("k"), &paged[2].o.first, &patch),
                     MERGEABLE_HAS_NO_PATCH);
    buf_free(&patch);
}

static void removals_are_pruned_behind_the_horizon(void **state)
{
    struct mergeable s;
    struct page *root;

    (void)state;
    fill(&paged[0], "ZADD", "1 stays", 50);
    for (unsigned i = 0; i < 100; i++)
        run(&paged[0], expand("ZINCRBY k 1 @", 50));
    take(&paged[1], &paged[0]);
    fill(&paged[1], "ZREM", "m", 50);
    for (unsigned pruned = 0; pruned < 2; pruned++, horizon_ms = now_ms) {
        for (unsigned i = 0; i < 8; i++)
            run(&paged[1], "ZADD k 1 stays0");
        load(&paged[1], &s);
        REPEAT(mergeable_apply_edits(&store, s.paged->parts));
        assert_int_equal(page_load(&store, &s.paged->parts->members.root, &root), 0);
        uint64_t removed_ms = 0;

        for (uint32_t i = 0; i < root->len; i++)
            removed_ms |= root->entries[i].removed_ms;
        assert_int_equal(removed_ms == 0, pruned);
        page_release(root);
        mergeable_free(&s);
    }
    run(&paged[1], "DEL k");
    assert_true(object_mergeable_is_paged(&paged[1].o));
    horizon_ms = now_ms;
    run(&paged[1], "SADD k a");
    assert_false(object_mergeable_is_paged(&paged[1].o));
    /* The only vnode with runs keeps nothing. */
    run(&paged[0], "DEL k");
    assert_false(object_mergeable_is_paged(&paged[0].o));
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(the_same_entries_give_the_same_pages),
        TEST(a_diff_has_only_the_entries_that_the_base_lacks),
        TEST(both_forms_give_the_same_replies),
        TEST(a_command_and_a_join_read_only_their_paths),
        TEST(lookups_that_only_read_cache_few_leaves_and_notice_damage),
        TEST(a_hash_that_is_read_whole_keeps_its_order),
        TEST(the_best_of_concurrent_scores_wins),
        TEST(a_score_tree_of_another_cpu_stays_exact),
        TEST(patches_join_in_any_order_and_across_gaps),
        TEST(a_patch_brings_no_part_of_a_removal),
        TEST(removals_are_pruned_behind_the_horizon)};
    const char *seed = getenv("SEED");

    rand_seed(&dice, seed != NULL ? strtoull(seed, NULL, 10) : 1);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

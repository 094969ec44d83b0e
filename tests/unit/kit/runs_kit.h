/* A file of sorted runs beside a model of it. Each table has a fixed list of keys, and a value follows from its version.
 * SEED in the environment varies all tests, and SCALE multiplies their rounds. */
#ifndef CLOCKWISE_TESTS_UNIT_KIT_RUNS_KIT_H
#define CLOCKWISE_TESTS_UNIT_KIT_RUNS_KIT_H

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/number.h"
#include "base/rand.h"
#include "store/fs/file.h"
#include "store/runs/runs_salvage.h"
#include "store/runs/runs_view.h"
#include "store/runs/runs_write.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/random.h>
#include <unistd.h>

#include <cmocka.h>

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

enum { LARGE_MAX = 12000, VALUE_MAX = 40000, MAP_BYTES = 1 << 30, WORDS = 200, WORD_LEN = 24 };

enum key_shape { KEYS_HASHED, KEYS_SEQUENTIAL, KEYS_LONG, KEYS_SHORT };

struct table {
    enum lmdb_db db;
    uint32_t count;
    uint32_t value_len; /* 0: it varies */
    struct slice *keys; /* sorted */
    uint32_t *versions; /* 0: the key has no row */
};

static struct runs_kit {
    char dir[FILE_PATH];
    struct lmdb_env *env;
    struct rand rand;
    struct runs_options options;
    struct table tables[RUNS_MIXED_TABLES];
    uint32_t last_version;
    bool has_documents; /* more values are long, and they shrink by different amounts */
    /* Not 0: most values are text, whose vocabulary changes after so many versions. They hardly shrink without a dictionary. */
    uint32_t vocabulary_versions, vocabularies;
    bool copies_text; /* some of it arrives compressed, with its vocabulary as the dictionary */
} kit;

/* The program defines these calls itself, so that a file's seed replays and no sync waits for the disk. */

ssize_t getrandom(void *out, size_t len, unsigned flags)
{
    (void)flags;
    for (size_t i = 0; i < len; i++)
        ((uint8_t *)out)[i] = (uint8_t)rand_next(&kit.rand);
    return (ssize_t)len;
}

#ifndef RUNS_KIT_HAS_RECORDER
int fdatasync(int fd)
{
    (void)fd;
    return 0;
}
#endif

static inline uint32_t number_from_env(const char *name)
{
    const char *text = getenv(name);

    return text != NULL ? (uint32_t)strtoul(text, NULL, 10) : 1;
}

static inline uint32_t draw(uint32_t bound)
{
    return (uint32_t)rand_below(&kit.rand, bound);
}

static inline int set_up(void **state)
{
    const char *tmp = getenv("TMPDIR");

    (void)state;
    log_setup("test", LOG_ERROR);
    kit = (struct runs_kit){.options = {.txn_bytes = 256 << 10, .batch_bytes = 1 << 20}};
    runs_allow_dictionaries(false);
    rand_seed(&kit.rand, number_from_env("SEED"));
    file_path(kit.dir, "%s/store-runs-XXXXXX", tmp != NULL ? tmp : "/tmp");
    ASSERT(mkdtemp(kit.dir) != NULL && lmdb_env_create(&kit.env, kit.dir) == 0);
    lmdb_env_make_room(kit.env, MAP_BYTES);
    return 0;
}

static inline int tear_down(void **state)
{
    (void)state;
    lmdb_env_close(kit.env);
    for (struct table *t = kit.tables; t < kit.tables + RUNS_MIXED_TABLES; t++) {
        for (uint32_t k = 0; k < t->count; k++)
            free((void *)t->keys[k].data);
        free(t->keys);
        free(t->versions);
    }
    return file_remove_dir(kit.dir);
}

static inline void reopen(void)
{
    lmdb_env_close(kit.env);
    assert_int_equal(lmdb_env_open(&kit.env, kit.dir), 0);
    lmdb_env_make_room(kit.env, MAP_BYTES);
}

/* Of all lengths, including 0 and more than fits. */
static inline size_t summary_len_of(struct slice key, struct slice value)
{
    (void)key;
    return value.len % 4 == 0 ? 0 : value.len % 8 == 1 ? value.len % 1000 : value.len % 100;
}

static inline void use_compression(void)
{
    kit.options.summary_len = summary_len_of;
    kit.has_documents = true;
    kit.options.encoding = RUNS_COMPRESSED;
}

static inline void use_dictionaries(uint32_t vocabulary_versions, uint32_t vocabularies)
{
    use_compression();
    runs_allow_dictionaries(true);
    kit.vocabulary_versions = vocabulary_versions;
    kit.vocabularies = vocabularies;
}

/* Keys and values. */

/* Long keys differ only at the start and around RUNS_BOUND_MAX. Many short ones are prefixes of others. */
static inline struct slice new_key(enum key_shape shape, uint32_t number)
{
    static const uint8_t edges[] = {0, 1, 0xfe, 0xff};
    size_t len = shape == KEYS_LONG    ? RUN_KEY_MAX - draw(3)
                 : shape == KEYS_SHORT ? 1 + draw(8)
                                       : 16;
    uint8_t *key = malloc(len);

    ASSERT(key != NULL);
    for (size_t i = 0; i < len; i++)
        key[i] = shape == KEYS_SHORT || i == 0 || i >= RUN_KEY_MAX - 5 ? edges[draw(4)] : 0xff;
    if (shape == KEYS_HASHED || shape == KEYS_SEQUENTIAL) {
        store_be64(key, shape == KEYS_HASHED ? rand_next(&kit.rand) : 7);
        store_be64(key + 8, number);
    }
    return slice_of(key, len);
}

static inline int compare_keys(const void *a, const void *b)
{
    return slice_compare_short(*(const struct slice *)a, *(const struct slice *)b);
}

/* An empty, complete table with at most so many keys. */
static inline struct table *add_table(enum lmdb_db db, enum key_shape shape, uint32_t count,
                                      uint32_t value_len)
{
    struct table *t = &kit.tables[db];
    struct runs_batch *b;

    *t = (struct table){db, 0, value_len, calloc(count, sizeof *t->keys),
                        calloc(count, sizeof *t->versions)};
    for (uint32_t k = 0; k < count; k++)
        t->keys[k] = new_key(shape, k);
    qsort(t->keys, count, sizeof *t->keys, compare_keys);
    for (uint32_t k = 0; k < count; k++)
        if (t->count > 0 && slice_equal(t->keys[t->count - 1], t->keys[k]))
            free((void *)t->keys[k].data);
        else
            t->keys[t->count++] = t->keys[k];
    if (!lmdb_write_has(kit.env, LMDB_RANGES))
        ASSERT(lmdb_write_begin(kit.env) == 0 && runs_create(kit.env) == 0 &&
               lmdb_write_commit(kit.env) == 0);
    ASSERT(runs_begin(&b, kit.env, &kit.options) == 0);
    runs_raise_boundary(b, db, slice_str(""));
    ASSERT(runs_finish(b, 0) == 0 && lmdb_write_commit(kit.env) == 0);
    return t;
}

static inline bool is_text(const struct table *t, uint32_t version)
{
    return kit.vocabulary_versions != 0 && t->db == LMDB_DATA && version % 8 != 0;
}

/* Valid until the next call. */
static inline struct slice vocabulary_of(uint32_t version)
{
    static uint8_t words[WORDS * WORD_LEN];
    static uint32_t last = UINT32_MAX;
    const uint32_t number = version / kit.vocabulary_versions % kit.vocabularies;

    for (uint32_t i = 0; number != last && i < sizeof words; i++)
        words[i] = (uint8_t)('0' + hash64_seed(&i, sizeof i, number) % 48);
    last = number;
    return slice_of(words, sizeof words);
}

static inline void write_text(uint32_t version, uint8_t *out, size_t len)
{
    const uint8_t *words = vocabulary_of(version).data;

    for (size_t at = 0; at < len; at += WORD_LEN)
        memcpy(out + at, words + hash64_seed(&at, sizeof at, version) % WORDS * WORD_LEN,
               min_u64(len - at, WORD_LEN));
}

static inline size_t value_len_of(const struct table *t, uint32_t version)
{
    uint64_t h = hash64(&version, sizeof version), size = h >> 8;
    size_t len = h % 64 == 0   ? size % LARGE_MAX
                 : h % 64 <= 2 ? RUN_VALUE_MAX + size % 2
                 : h % 64 <= 6 ? 0
                               : size % 250;

    if (kit.has_documents && t->db == LMDB_DATA && h % 64 >= 48)
        len = size % (VALUE_MAX >> h % 4 * 3 / 2);
    if (is_text(t, version) && h % 64 < 60)
        len = 300 + size % 1200;
    return t->value_len != 0    ? t->value_len
           : t->db == LMDB_DATA ? len
                                : min_u64(len, RUN_VALUE_MAX);
}

/* Valid until the next call. */
static inline struct slice value_of(const struct table *t, uint32_t version)
{
    static uint8_t bytes[VALUE_MAX];
    size_t len = value_len_of(t, version);

    memset(bytes, (int)version, len);
    size_t noise = kit.has_documents ? len * (version % 3) / 2 : 0;
    struct rand r;

    if (noise > 0)
        rand_seed(&r, version);
    for (size_t at = 0; at + 8 <= noise; at += 8)
        store_le64(bytes + at, rand_next(&r));
    if (is_text(t, version))
        write_text(version, bytes, len);
    store_le32(bytes, version);
    return slice_of(bytes, len);
}

static inline uint64_t live_rows(const struct table *t)
{
    uint64_t rows = 0;

    for (uint32_t k = 0; k < t->count; k++)
        rows += t->versions[k] != 0;
    return rows;
}

/* Writing. */

/* Every `stride`th key from `from` to before `to`, of which so many in a hundred are deleted. */
struct changes {
    uint32_t from, to, stride, delete_percent;
};

/* A value of text as another file would have stored it. Valid until the next call. */
static inline struct stored_value copied_text(const struct table *t, uint32_t version)
{
    static uint8_t bytes[VALUE_MAX];
    const struct slice value = value_of(t, version);
    const struct dictionary d = dictionary_of(vocabulary_of(version));
    const size_t prefix = STORED_PLAIN_PREFIX;
    size_t len = value.len < PACKED_VALUE_MIN
                     ? 0
                     : compress_encode_with(d, slice_of(value.data + prefix, value.len - prefix),
                                            mempcpy(bytes, value.data, prefix), value.len / 2);

    return len == 0 ? stored_value_plain(value)
                    : (struct stored_value){.plain_len = value.len,
                                            .bytes = slice_of(bytes, prefix + len),
                                            .dictionary = d};
}

static inline void put_version(struct runs_batch *b, const struct table *t, uint32_t k,
                               uint32_t version)
{
    if (kit.copies_text && is_text(t, version) && version % 3 != 0) {
        const struct stored_value value = copied_text(t, version);

        runs_put_stored(b, t->db, t->keys[k], &value);
    } else {
        runs_put(b, t->db, t->keys[k], value_of(t, version));
    }
}

/* Advances c->from as far as the batch has room. */
static inline void add_changes(struct runs_batch *b, struct table *t, struct changes *c)
{
    for (; c->from < c->to && runs_has_room(b, t->db, t->keys[c->from]); c->from += c->stride) {
        uint32_t version = draw(100) < c->delete_percent ? 0 : ++kit.last_version;

        if (version != 0)
            put_version(b, t, c->from, version);
        else
            runs_delete(b, t->db, t->keys[c->from]);
        runs_count(b, t->db, (version != 0) - (t->versions[c->from] != 0));
        t->versions[c->from] = version;
    }
}

static inline void flush(struct table *t, struct changes c)
{
    lmdb_reader_reset(kit.env);
    for (struct runs_batch *b; c.from < c.to;) {
        assert_int_equal(runs_begin(&b, kit.env, &kit.options), 0);
        add_changes(b, t, &c);
        assert_int_equal(runs_finish(b, 0), 0);
        assert_int_equal(lmdb_write_commit_early(kit.env), 0);
    }
}

/* Reading. A wrong answer fails the test, and an error is returned. */

static inline struct runs_view *newest_view(void)
{
    struct runs_view *v;

    lmdb_reader_reset(kit.env);
    ASSERT(runs_reader(kit.env, &v) == 0 && v != NULL);
    return v;
}

static inline uint32_t count_dictionaries(const struct runs_view *v)
{
    uint32_t count = 0;

    for (int slot = 0; slot < RUNS_DICTIONARIES; slot++)
        count += v->state.dictionaries[slot].id != 0;
    return count;
}

/* The next read must find its dictionary in the file. */
static inline void forget_dictionaries(void)
{
    static uint64_t next;

    for (int i = 0; i < DICTIONARIES_CACHED; i++, next++)
        dictionary_keep(dictionary_of(slice_of(&next, sizeof next)));
}

static inline int check_get(struct runs_view *v, const struct table *t, uint32_t k)
{
    struct slice value;
    int err = runs_get(v, t->db, t->keys[k], &value);

    if (err != 0 && err != -ERR_NOTFOUND)
        return err;
    ASSERT((err == 0) == (t->versions[k] != 0));
    ASSERT(err != 0 || slice_equal(value, value_of(t, t->versions[k])));
    return 0;
}

/* Read at most so many rows, from key number `k` on. */
static inline int check_scan(struct runs_cursor *c, const struct table *t, uint32_t k,
                             uint32_t rows)
{
    struct slice key, value;

    c->table = t->db;
    int rc = runs_seek(c, k == 0 ? slice_str("") : t->keys[k], &key);

    for (; rc >= 0; k++) {
        for (; k < t->count && !slice_equal(t->keys[k], key); k++)
            ASSERT(t->versions[k] == 0);
        ASSERT(k < t->count && (rc == RUNS_DELETED) == (t->versions[k] == 0));
        if (rc == RUNS_DELETED) {
            ASSERT(c->stop_every != 0);
            rc = draw(2) ? runs_seek(c, key, &key) : runs_next(c, &key);
        } else if ((rc = runs_value(c, &value)) == 0) {
            ASSERT(slice_equal(value, value_of(t, t->versions[k])));
            if (--rows == 0)
                return 0;
            rc = runs_next(c, &key);
        }
    }
    for (; rc == -ERR_NOTFOUND && k < t->count; k++)
        ASSERT(t->versions[k] == 0);
    return rc == -ERR_NOTFOUND ? 0 : rc;
}

static inline int scrub(struct runs_view *v, const struct table *t)
{
    return check_scan(&(struct runs_cursor){.view = v, .scrubs = true}, t, 0, UINT32_MAX);
}

struct salvaged {
    uint32_t next_key, rows;
};

static inline int check_salvaged(void *arg, struct slice key, struct slice value)
{
    const struct table *t = &kit.tables[LMDB_DATA];
    struct salvaged *s = arg;

    while (s->next_key < t->count && !slice_equal(t->keys[s->next_key], key))
        s->next_key++;
    ASSERT(s->next_key < t->count && t->versions[s->next_key] != 0);
    ASSERT(slice_equal(value, value_of(t, t->versions[s->next_key])));
    s->next_key++;
    s->rows++;
    return 0;
}

static inline int salvage(lmdb_salvage_fn *each, void *arg)
{
    struct lmdb_salvage *file;
    int err = lmdb_salvage_open(&(struct lmdb_ruin){.fd = lmdb_env_fd(kit.env)}, &file);

    if (err == 0)
        err = runs_salvage(file, LMDB_DATA, &(struct salvage_sink){.row = each, .arg = arg},
                           &(struct run_key){0});
    lmdb_salvage_close(file);
    return err;
}

static inline uint64_t rows_lost_in_salvage(void)
{
    struct salvaged s = {0};
    int err = salvage(check_salvaged, &s);

    ASSERT(err == 0 || (err == -ERR_CORRUPT && s.rows == 0));
    return live_rows(&kit.tables[LMDB_DATA]) - s.rows;
}

#endif

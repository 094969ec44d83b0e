/* The rows that are left in damaged runs. See runs_salvage.h. */
#include "store/runs/runs_salvage.h"

#include "base/bitflip.h"
#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "store/runs/packed_dictionary.h"
#include "store/runs/runs_write.h"

#include <stdlib.h>

/* A cursor over the sound rows of one run. */
struct sound_cursor {
    const struct run *run;
    uint32_t next_page;
    int32_t next_index;
    int32_t failed_index; /* of the last row that block_is_sound() has rejected */
    uint64_t seed;        /* of the block */
    bool ended;
    bool skipped; /* damaged rows lie directly before this row, or before the end */
    struct run_row row;
    struct run_block block;
    struct run_key key;
    uint8_t page[RUN_PAGE];
};

struct salvage {
    struct run_source source; /* first, so that its callback finds the rest */
    struct lmdb_salvage *file;
    enum lmdb_db table;
    struct salvage_sink *sink;
    int error; /* of the sink, or one that is not due to damage */
    bool has_state;
    struct runs_state state;
    uint64_t runs_found;
    struct run_key covered; /* the upper bound of the last range */
    uint8_t page[RUN_PAGE];
    struct runs_range range;
    struct sound_cursor cursors[RUN_MERGE_MAX];
    struct run_key last;
    /* A copy of the row of LMDB_RANGES, or the large value, that is being verified. */
    struct slice key, value;
    struct slice description;   /* of that large value */
    struct packed_value packed; /* or this */
    uint64_t page_id;
    struct dictionary dictionaries[RUNS_DICTIONARIES]; /* none for one that is lost */
    uint8_t dictionary_bytes[RUNS_DICTIONARIES][DICTIONARY_MAX];
};

static struct slice end_of_runs(const struct salvage *s)
{
    const struct runs_table *t = &s->state.tables[s->table];

    return t->complete ? SALVAGE_END : run_key_slice(&t->boundary);
}

static struct slice end_of_range(const struct salvage *s)
{
    return s->range.upper.len > 0 ? run_key_slice(&s->range.upper) : end_of_runs(s);
}

/* One run. */

static bool find_page(struct salvage *s, uint64_t id, uint8_t *out, bool (*verify)(void *),
                      void *arg)
{
    uint8_t key[8];

    store_be64(key, id);
    return lmdb_salvage_find(s->file, runs_view_page_db(id), slice_of(key, sizeof key), out,
                             RUN_PAGE, verify, arg);
}

static bool page_has_id(void *arg)
{
    const struct salvage *s = arg;

    return s->page_id < RUN_VALUE_PAGE || load_le64(s->page) == s->page_id;
}

/* For filters and values, which have checksums of their own. So the likeliest value page will do. The page is valid until the next call. */
static int read_page(struct run_source *source, uint64_t id, const uint8_t **out)
{
    struct salvage *s = (struct salvage *)source;

    *out = s->page;
    s->page_id = id;
    return find_page(s, id, s->page, page_has_id, s) || id >= RUN_VALUE_PAGE ? 0 : -ERR_CORRUPT;
}

static bool packed_is_sound(void *arg)
{
    const struct salvage *s = arg;

    return !packed_value_has_hash(&s->packed) ||
           packed_value_hash(s->value, s->source.seed) == s->packed.hash;
}

/* Read the stored bytes of s->packed, and return whether they are sound. */
static bool read_stored(struct salvage *s, struct slice key, uint8_t *out)
{
    const struct packed_value *p = &s->packed;

    s->value = slice_of(out, packed_value_stored_len(p));
    packed_value_copy_tail(&s->source, p, out + p->body_len);
    if (packed_value_body_pages(p) > 0)
        packed_value_copy(&s->source, p->body_page * PACKED_PAGE, p->body_len, out);
    else if (p->body_len > 0)
        return lmdb_salvage_find(s->file, LMDB_VALUES, key, out, p->body_len, packed_is_sound, s);
    return packed_is_sound(s);
}

static int decompress(const struct salvage *s, const uint8_t *stored, uint8_t *out)
{
    const struct packed_value *p = &s->packed;
    const struct stored_value value = packed_value_stored(
        p, stored, p->has_dictionary ? s->dictionaries[p->slot] : (struct dictionary){0});

    return p->has_dictionary && value.dictionary.id == 0 ? -ERR_CORRUPT
                                                         : stored_value_decompress(&value, out);
}

/* Append the value of a RUN_PACKED row. After -ERR_CORRUPT, `out` has what is left of it. */
static int unpack(struct salvage *s, struct slice key, struct slice row, bool corrects,
                  struct buf *out)
{
    const struct packed_value *p = &s->packed;
    uint8_t checksum[8];
    int err = packed_value_decode(row, &s->packed);

    if (err != 0)
        return err;
    uint8_t *plain = buf_reserve(out, p->plain_len);
    uint8_t *stored = plain != NULL ? malloc(packed_value_stored_len(p)) : NULL;

    if (stored == NULL)
        return -ERR_NOMEM;
    bool sound = read_stored(s, key, stored);

    s->sink->damaged |= !sound;
    store_le64(checksum, p->hash ^ s->source.seed);
    sound = sound || (corrects && bitflip_correct_hashed(stored, s->value.len, 0, checksum));
    memset(mempcpy(plain, stored, s->value.len), 0, packed_value_saved_bytes(p));
    buf_filled(out, p->plain_len);
    err = p->is_compressed ? decompress(s, stored, plain) : 0;
    free(stored);
    if (!sound && p->summary.len > 0)
        memcpy(plain, p->summary.data, p->summary.len);
    return sound ? err : -ERR_CORRUPT;
}

static void note_damaged_row(struct salvage *s, struct slice key, const struct run_row *row)
{
    struct buf value = {0};

    if (row->kind == RUN_PACKED)
        unpack(s, key, row->value, false, &value);
    salvage_note_remains(s->sink, key, buf_len(&value) > 0 ? buf_slice(&value) : row->value);
    buf_free(&value);
}

static bool open_block(struct sound_cursor *c)
{
    c->next_index = c->block.count = 0;
    return run_block_open(&c->block, slice_of(c->page, RUN_PAGE), c->seed) == 0;
}

/* It starts at the row that failed last, which rejects most trials of a correction at once. */
static bool block_is_sound(void *arg)
{
    struct sound_cursor *c = arg;

    if (!open_block(c))
        return false;
    for (int32_t i = 0; i < c->block.count; i++, c->failed_index++)
        if (run_block_row(&c->block, c->failed_index %= c->block.count, &c->row) != 0)
            return false;
    return true;
}

static bool enter_next_page(struct salvage *s, struct sound_cursor *c)
{
    uint32_t page = c->next_page++;

    c->seed = run_seed_at(s->source.seed, c->run, page * RUN_PAGE);
    if (find_page(s, c->run->first_page + page, c->page, block_is_sound, c))
        return true;
    s->sink->damaged = true;
    return bitflip_correct(c->page, RUN_PAGE, block_is_sound, c) || open_block(c);
}

/* After false, the row is whatever could be parsed. */
static bool read_row(struct salvage *s, struct sound_cursor *c, struct run_key *key)
{
    bool in_block = c->next_index < c->block.count || enter_next_page(s, c);

    c->row = (struct run_row){.key = slice_str(""), .value = slice_str("")};
    key->len = 0;
    if (!in_block)
        return false;
    int err = run_block_row(&c->block, c->next_index++, &c->row);

    memcpy(mempcpy(key->bytes, c->block.prefix.data, c->block.prefix.len), c->row.key.data,
           c->row.key.len);
    key->len = c->block.prefix.len + c->row.key.len;
    return err == 0;
}

static void advance(struct salvage *s, struct sound_cursor *c)
{
    struct run_key key;

    for (c->skipped = false;; c->skipped = true) {
        c->ended = c->next_index >= c->block.count && c->next_page == c->run->data_pages;
        if (c->ended || read_row(s, c, &key))
            break;
        note_damaged_row(s, run_key_slice(&key), &c->row);
    }
    if (c->ended)
        run_key_set(&key, end_of_range(s));
    if (c->skipped)
        salvage_note_gap(s->sink, run_key_slice(&c->key), run_key_slice(&key));
    run_key_set(&c->key, run_key_slice(&key));
    c->row.key = run_key_slice(&c->key);
}

/* The key lies between the cursor's row and the sound one before it. */
static bool may_have_lost(struct salvage *s, const struct sound_cursor *c, struct slice key)
{
    struct run_probe probe;
    const uint8_t *line;

    if (!c->skipped)
        return false;
    run_probe_init(&probe, hash64_seed(key.data, key.len, s->source.seed));
    return run_filter_line(&s->source, c->run, &probe, &line) != 0 ||
           run_filter_test(&s->source, c->run, &probe, line) != 0;
}

/* One range. */

static void drop_row(struct salvage *s, struct slice key, struct slice remains)
{
    salvage_note_remains(s->sink, key, remains);
    salvage_note_gap(s->sink, key, key);
}

static bool large_is_sound(void *arg)
{
    const struct salvage *s = arg;

    return runs_large_matches(s->description, s->value, s->source.seed);
}

static int pass_large(struct salvage *s, const struct run_row *row, bool may_be_replaced)
{
    size_t len = load_le32(row->value.data);
    uint8_t *value = malloc(len), checksum[8];
    int err = 0;

    if (value == NULL)
        return -ERR_NOMEM;
    s->description = row->value;
    s->value = slice_of(value, len);
    store_le64(checksum, load_le64(row->value.data + 4) ^ s->source.seed);
    bool sound = lmdb_salvage_find(s->file, LMDB_VALUES, row->key, value, len, large_is_sound, s);

    s->sink->damaged |= !sound;
    if (!may_be_replaced && (sound || bitflip_correct_hashed(value, len, 0, checksum)))
        err = s->sink->row(s->sink->arg, row->key, s->value);
    else
        drop_row(s, row->key, s->value);
    free(value);
    return err;
}

static int pass_packed(struct salvage *s, const struct run_row *row, bool may_be_replaced)
{
    struct buf value = {0};
    int err = unpack(s, row->key, row->value, !may_be_replaced, &value);

    if (err == 0 && !may_be_replaced) {
        err = s->sink->row(s->sink->arg, row->key, buf_slice(&value));
    } else if (err != -ERR_NOMEM && err != -ERR_VERSION) {
        drop_row(s, row->key, buf_len(&value) > 0 ? buf_slice(&value) : row->value);
        err = 0;
    }
    buf_free(&value);
    return err;
}

static void pass_row(struct salvage *s, const struct sound_cursor *c)
{
    bool may_be_replaced = false;

    if (c->row.kind == RUN_TOMBSTONE || slice_compare(c->row.key, run_key_slice(&s->last)) <= 0)
        return;
    for (const struct sound_cursor *newer = s->cursors; newer < c; newer++)
        may_be_replaced |= may_have_lost(s, newer, c->row.key);
    run_key_set(&s->last, c->row.key);
    if (c->row.kind == RUN_LARGE)
        s->error = pass_large(s, &c->row, may_be_replaced);
    else if (c->row.kind == RUN_PACKED)
        s->error = pass_packed(s, &c->row, may_be_replaced);
    else if (may_be_replaced)
        drop_row(s, c->row.key, c->row.value);
    else
        s->error = s->sink->row(s->sink->arg, c->row.key, c->row.value);
}

/* The newest of the cursors at the least key, or NULL. */
static struct sound_cursor *least_cursor(struct salvage *s)
{
    struct sound_cursor *least = NULL;

    for (struct sound_cursor *c = s->cursors; c < s->cursors + s->range.count; c++)
        if (!c->ended && (least == NULL || slice_compare_short(c->row.key, least->row.key) < 0))
            least = c;
    return least;
}

static void merge_range(struct salvage *s)
{
    ASSERT(s->has_state && s->range.count <= RUN_MERGE_MAX);
    for (uint32_t i = 0; i < s->range.count; i++) {
        s->cursors[i] = (struct sound_cursor){.run = &s->range.runs[i], .key = s->range.lower};
        advance(s, &s->cursors[i]);
    }
    for (struct sound_cursor *c; s->error == 0 && (c = least_cursor(s)) != NULL; advance(s, c)) {
        pass_row(s, c);
        for (struct sound_cursor *older = c + 1; older < s->cursors + s->range.count; older++)
            if (!older->ended && slice_equal(older->row.key, c->row.key))
                advance(s, older);
    }
}

/* Dictionaries. */

static bool recover_dictionary(struct salvage *s, const struct runs_dictionary *d, uint8_t *out)
{
    bool found = false;
    uint8_t checksum[8], spare[DICTIONARY_MAX];

    for (unsigned copy = 0; copy < RUNS_COPIES; copy++) {
        bool is_sound = packed_dictionary_read(&s->source, d, copy, found ? spare : out) == 0;

        s->sink->damaged |= !is_sound;
        found |= is_sound;
    }
    for (unsigned copy = 0; !found && copy < RUNS_COPIES; copy++) {
        packed_dictionary_read(&s->source, d, copy, out);
        store_le64(checksum, d->id);
        found = bitflip_correct_hashed(out, d->len, 0, checksum);
    }
    return found;
}

static void recover_dictionaries(struct salvage *s)
{
    for (unsigned slot = 0; slot < RUNS_DICTIONARIES; slot++) {
        const struct runs_dictionary *d = &s->state.dictionaries[slot];

        if (d->id == 0)
            continue;
        /* The protocol allows them, then. Without one, the rows might not fit on the disk again. */
        runs_allow_dictionaries(true);
        if (recover_dictionary(s, d, s->dictionary_bytes[slot]))
            s->dictionaries[slot] = dictionary_of(slice_of(s->dictionary_bytes[slot], d->len));
    }
}

/* The rows of LMDB_RANGES. */

static bool decode_state(void *arg)
{
    struct salvage *s = arg;

    return slice_equal(s->key, RUNS_STATE_KEY) && runs_state_decode(s->value, &s->state) == 0;
}

static bool decode_range(void *arg)
{
    struct salvage *s = arg;

    return runs_range_decode(s->key, s->value, s->source.seed, &s->range) == 0;
}

static bool decode_or_correct(struct salvage *s, struct slice key, struct slice value,
                              bool (*decode)(void *))
{
    if (key.len == 0 || key.len + value.len > sizeof s->page)
        return false;
    memcpy(mempcpy(s->page, key.data, key.len), value.data, value.len);
    s->key = slice_of(s->page, key.len);
    s->value = slice_of(s->page + key.len, value.len);
    if (decode(s))
        return true;
    s->sink->damaged = true;
    return bitflip_correct(s->page, key.len + value.len, decode, s);
}

static int find_state(void *arg, struct slice key, struct slice value)
{
    struct salvage *s = arg;

    if (slice_equal(key, RUNS_STATE_KEY) &&
        runs_state_decode(value, &(struct runs_state){0}) == -ERR_VERSION)
        return -ERR_VERSION;
    if (!s->has_state && bitflip_is_near(key, RUNS_STATE_KEY))
        s->has_state = decode_or_correct(s, key, value, decode_state);
    return 0;
}

static void lose_ranges(struct salvage *s, struct slice up_to)
{
    if (slice_compare(run_key_slice(&s->covered), up_to) >= 0)
        return;
    salvage_note_remains(s->sink, slice_str(""), slice_str(""));
    salvage_note_gap(s->sink, run_key_slice(&s->covered), up_to);
}

static int salvage_range(void *arg, struct slice key, struct slice value)
{
    struct salvage *s = arg;

    if (slice_equal(key, RUNS_STATE_KEY) || !decode_or_correct(s, key, value, decode_range) ||
        s->key.data[0] / 2 != s->table)
        return 0;
    lose_ranges(s, run_key_slice(&s->range.lower));
    run_key_set(&s->covered, end_of_range(s));
    s->runs_found += s->range.count;
    merge_range(s);
    return s->error;
}

int runs_salvage(struct lmdb_salvage *file, enum lmdb_db table, struct salvage_sink *sink,
                 struct run_key *boundary)
{
    boundary->len = 0;
    if (!lmdb_salvage_has(file, LMDB_RANGES) && !lmdb_salvage_has(file, LMDB_PAGES))
        return 0;
    struct salvage *s = calloc(1, sizeof *s);

    if (s == NULL)
        return -ERR_NOMEM;
    s->file = file;
    s->table = table;
    s->sink = sink;
    int err = lmdb_salvage_scan(file, LMDB_RANGES, find_state, s);

    sink->is_packed = s->has_state && s->state.is_packed;
    s->source = (struct run_source){.page = read_page, .seed = s->state.seed};
    if (err == 0 && s->has_state)
        recover_dictionaries(s);
    if (err == 0)
        err = s->has_state ? lmdb_salvage_scan(file, LMDB_RANGES, salvage_range, s) : -ERR_CORRUPT;
    if (err == 0 && s->runs_found != s->state.tables[s->table].runs)
        lose_ranges(s, end_of_runs(s));
    if (err == 0)
        run_key_set(boundary, end_of_runs(s));
    free(s);
    return err;
}

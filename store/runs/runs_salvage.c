/* The rows that are left in damaged runs. See runs_salvage.h. */
#include "store/runs/runs_salvage.h"

#include "base/err.h"
#include "base/hash.h"
#include "store/lmdb/lmdb_tree.h"
#include "store/runs/runs_format.h"

#include <stdlib.h>

/* A cursor over the sound rows of one run. */
struct sound_cursor {
    const struct run *run;
    uint32_t next_page;
    int32_t next_index;
    bool ended;
    bool skipped; /* damaged rows lie directly before this row, or before the end */
    struct run_row row;
    struct run_block block;
    uint8_t key[RUN_KEY_MAX], page[RUN_PAGE];
};

struct salvage {
    struct run_source source; /* first, so that its callback finds the rest */
    const struct lmdb_ruin *ruin;
    lmdb_tree_row_fn *each;
    void *arg;
    int error; /* of `each`, or one that is not due to damage */
    bool has_ranges, has_seed, has_page;
    uint8_t page[RUN_PAGE];

    struct runs_range range;
    struct sound_cursor cursors[RUN_MERGE_MAX];
    struct run_key last;
    struct slice description; /* of the large value that is being read */
};

static void find_row(struct salvage *s, enum lmdb_db db, struct slice key, lmdb_tree_row_fn *found)
{
    if (s->error == 0)
        s->error =
            lmdb_tree_salvage_key(s->ruin->fd, s->ruin->commits, lmdb_db_name(db), key, found, s);
}

/* One run. */

static int keep_page(void *arg, struct slice key, struct slice value)
{
    struct salvage *s = arg;

    (void)key;
    s->has_page = value.len == RUN_PAGE;
    if (s->has_page)
        memcpy(s->page, value.data, RUN_PAGE);
    return 0;
}

/* The page is valid until the next call. */
static int read_page(struct run_source *source, uint64_t id, const uint8_t **out)
{
    struct salvage *s = (struct salvage *)source;
    uint8_t key[8];

    store_be64(key, id);
    s->has_page = false;
    find_row(s, LMDB_PAGES, slice_of(key, sizeof key), keep_page);
    *out = s->page;
    return s->has_page ? 0 : -ERR_CORRUPT;
}

static int enter_next_page(struct salvage *s, struct sound_cursor *c)
{
    uint32_t page = c->next_page++;
    const uint8_t *bytes;
    int err = read_page(&s->source, c->run->first_page + page, &bytes);

    c->next_index = c->block.count = 0;
    if (err != 0)
        return err;
    memcpy(c->page, bytes, RUN_PAGE);
    return run_block_open(&c->block, slice_of(c->page, RUN_PAGE),
                          run_seed_at(s->source.seed, c->run, page * RUN_PAGE));
}

static void advance(struct salvage *s, struct sound_cursor *c)
{
    for (c->skipped = false;; c->skipped = true) {
        bool in_block = c->next_index < c->block.count;

        c->ended = !in_block && c->next_page == c->run->data_pages;
        if (c->ended)
            return;
        if ((in_block || enter_next_page(s, c) == 0) &&
            run_block_row(&c->block, c->next_index++, &c->row) == 0)
            break;
    }
    memcpy(mempcpy(c->key, c->block.prefix.data, c->block.prefix.len), c->row.key.data,
           c->row.key.len);
    c->row.key = slice_of(c->key, c->block.prefix.len + c->row.key.len);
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

static int pass_large(void *arg, struct slice key, struct slice value)
{
    struct salvage *s = arg;

    return runs_large_matches(s->description, value, s->source.seed) ? s->each(s->arg, key, value)
                                                                     : 0;
}

static void pass_row(struct salvage *s, const struct sound_cursor *c)
{
    /* A damaged branch of LMDB may lead to a range twice. */
    if (c->row.kind == RUN_TOMBSTONE || slice_compare(c->row.key, run_key_slice(&s->last)) <= 0)
        return;
    for (const struct sound_cursor *newer = s->cursors; newer < c; newer++)
        if (may_have_lost(s, newer, c->row.key))
            return;
    run_key_set(&s->last, c->row.key);
    s->description = c->row.value;
    if (c->row.kind == RUN_LARGE)
        find_row(s, LMDB_VALUES, c->row.key, pass_large);
    else
        s->error = s->each(s->arg, c->row.key, c->row.value);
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
    for (uint32_t i = 0; i < s->range.count; i++) {
        s->cursors[i] = (struct sound_cursor){.run = &s->range.runs[i]};
        advance(s, &s->cursors[i]);
    }
    for (struct sound_cursor *c; s->error == 0 && (c = least_cursor(s)) != NULL; advance(s, c)) {
        pass_row(s, c);
        for (struct sound_cursor *older = c + 1; older < s->cursors + s->range.count; older++)
            if (!older->ended && slice_equal(older->row.key, c->row.key))
                advance(s, older);
    }
}

/* The rows of LMDB_RANGES. */

static bool decode_state(struct salvage *s, struct slice key, struct slice value)
{
    struct runs_state state;

    if (!slice_equal(key, RUNS_STATE_KEY) || runs_state_decode(value, &state) != 0)
        return false;
    s->source.seed = state.seed;
    return true;
}

/* A range of another table counts as empty. */
static bool decode_range(struct salvage *s, struct slice key, struct slice value)
{
    if (runs_range_decode(key, value, s->source.seed, &s->range) != 0)
        return false;
    if (key.data[0] / 2 != LMDB_DATA)
        s->range.count = 0;
    return true;
}

/* Many rows depend on such a row, and its checksum of 64 bits is long enough to locate one flipped bit. */
static bool decode_or_correct(struct salvage *s, struct slice key, struct slice value,
                              bool (*decode)(struct salvage *, struct slice, struct slice))
{
    uint8_t copy[RUN_PAGE];
    bool sound = decode(s, key, value);

    if (sound || key.len + value.len > sizeof copy)
        return sound;
    memcpy(mempcpy(copy, key.data, key.len), value.data, value.len);
    for (size_t bit = 0; !sound && bit < 8 * (key.len + value.len); bit++) {
        copy[bit / 8] ^= (uint8_t)(1 << bit % 8);
        sound = decode(s, slice_of(copy, key.len), slice_of(copy + key.len, value.len));
        copy[bit / 8] ^= (uint8_t)(1 << bit % 8);
    }
    return sound;
}

static int find_seed(void *arg, struct slice key, struct slice value)
{
    struct salvage *s = arg;

    s->has_ranges = true;
    s->has_seed |= key.len == RUNS_STATE_KEY.len && decode_or_correct(s, key, value, decode_state);
    return 0;
}

static int salvage_range(void *arg, struct slice key, struct slice value)
{
    struct salvage *s = arg;

    if (decode_or_correct(s, key, value, decode_range))
        merge_range(s);
    return s->error;
}

int runs_salvage(const struct lmdb_ruin *r,
                 int (*each)(void *arg, struct slice key, struct slice value), void *arg)
{
    const char *ranges = lmdb_db_name(LMDB_RANGES);

    if (r->fd == 0)
        return 0;
    struct salvage *s = calloc(1, sizeof *s);

    if (s == NULL)
        return -ERR_NOMEM;
    s->source.page = read_page;
    s->ruin = r;
    s->each = each;
    s->arg = arg;
    int err = lmdb_tree_salvage(r->fd, r->commits, ranges, find_seed, s);

    if (err == 0 && s->has_ranges)
        err = s->has_seed ? lmdb_tree_salvage(r->fd, r->commits, ranges, salvage_range, s)
                          : -ERR_CORRUPT;
    free(s);
    return err;
}

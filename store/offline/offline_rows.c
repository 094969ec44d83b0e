/* Merges what is left of a replica's file and log. See offline_rows.h. */
#include "store/offline/offline_rows.h"

#include "base/err.h"
#include "base/number.h"

#include <stdlib.h>

static struct slice state_key(void)
{
    static const uint8_t key = DATA_SPACE_STATE;

    return slice_of(&key, 1);
}

/* The file. */

static void add_pair(struct offline_rows *r, struct buf *list, struct slice a, struct slice b)
{
    if (buf_append_string(list, a) != 0 || buf_append_string(list, b) != 0)
        r->error = -ERR_NOMEM;
}

static void note_remains(void *arg, struct slice key, struct slice value)
{
    struct offline_rows *r = arg;

    if (offline_rows_is_in(key, DATA_TABLE_HEAD))
        add_pair(r, &r->remains, key, value);
}

static void note_gap(void *arg, struct slice first, struct slice last)
{
    struct offline_rows *r = arg;

    if (slice_compare(first, SALVAGE_END) < 0)
        add_pair(r, &r->gaps, first, last);
}

bool offline_rows_has_gap(const struct offline_rows *r, struct slice prefix)
{
    struct slice rest = buf_slice(&r->gaps), first, last;

    while (rest.len > 0 && varint_take_string(&rest, &first) && varint_take_string(&rest, &last))
        if (slice_has_prefix(first, prefix) ||
            (slice_compare(first, prefix) < 0 && slice_compare(last, prefix) >= 0))
            return true;
    return false;
}

static int skip_row(void *arg, struct slice key, struct slice value)
{
    (void)key;
    (void)value;
    return ((struct offline_rows *)arg)->error;
}

static int verify_file(struct offline_rows *r, const char *dir, struct disk_progress *progress)
{
    struct salvage_sink sink = {
        .row = skip_row, .remains = note_remains, .gap = note_gap, .arg = r};
    char folder[FILE_PATH];

    disk_tree_path(folder, dir, r->logged->tree.id);
    int err = lmdb_ruin_open(&r->ruin, folder);

    err = err != 0 ? err : lmdb_salvage_open(&r->ruin, &r->file);
    err = err != 0 ? err : disk_tree_salvage(&r->logged->tree, r->file, &sink, progress);
    if (err != 0)
        return err;
    err = sink.damaged ? -ERR_CORRUPT : offline_damage_check_file(folder);
    r->file_damaged = err == -ERR_CORRUPT;
    return r->file_damaged ? r->error : err;
}

int offline_rows_open(struct offline_rows *r, const char *dir, const struct offline_log *log)
{
    const struct disk_state *state = &log->state;
    /* Effects are absolute, so a replay may start too early. */
    struct disk_progress progress = {.applied = state->base};
    bool log_has_all = state->base.point.index == state->origin && !state->rows_exist;

    *r = (struct offline_rows){0};
    if ((r->logged = disk_rows_new(NULL, &r->stats, dir, group_id(0), state->rows)) == NULL)
        return -ERR_NOMEM;
    int err = verify_file(r, dir, &progress);
    bool unreadable = err == -ERR_CORRUPT || err == -ERR_NOTFOUND;

    r->applied = max_u64(progress.applied.point.index, state->origin);
    r->file_damaged |= err == -ERR_CORRUPT || (unreadable && !log_has_all) || state->rows_damaged ||
                       r->applied < state->base.point.index;
    if (log_has_all && (unreadable || (r->file_damaged && !log->damaged))) {
        lmdb_salvage_close(r->file);
        r->file = NULL;
        r->applied = state->origin;
        buf_clear(&r->gaps);
        buf_clear(&r->remains);
        return 0;
    }
    r->complete = max_u64(progress.complete, state->complete);
    return unreadable ? -ERR_CORRUPT : err;
}

void offline_rows_close(struct offline_rows *r)
{
    lmdb_salvage_close(r->file);
    lmdb_ruin_close(&r->ruin);
    disk_rows_free(r->logged);
    hashmap_free_entries(&r->torn);
    buf_free(&r->gaps);
    buf_free(&r->remains);
}

/* The log. A value within one head row is right again after its next write. But a later write to a larger value may build on
 * rows of a lost entry. */

static void note_torn(struct offline_rows *r, const struct data_row *row)
{
    struct data_head head = {0};
    struct slice ignored;

    if (offline_rows_is_in(row->key, DATA_TABLE_HEAD))
        data_row_decode_head(row->value, &head, &ignored, &ignored);
    else if (offline_rows_is_in(row->key, DATA_TABLE_ELEMENT) ||
             offline_rows_is_in(row->key, DATA_TABLE_GARBAGE))
        head.generation = load_be64(row->key.data + DATA_TABLE_PREFIX);
    if (head.generation != 0 && head.generation <= r->torn_up_to &&
        offline_find_or_add(&r->torn, head.generation, sizeof(struct hashmap_node)) == NULL)
        r->error = -ERR_NOMEM;
}

static int note_effect(void *arg, const struct data_effect *effect)
{
    struct offline_rows *r = arg;
    struct data_state state;

    if (effect->kind != DATA_EFFECT_DELETE_SPAN)
        note_torn(r, &effect->row);
    if (r->torn_up_to == UINT64_MAX && slice_equal(effect->row.key, state_key()) &&
        data_row_decode_state(effect->row.value, &state) == 0)
        r->torn_up_to = state.generation;
    return 0;
}

/* The scan walks only nodes. */
static int apply_effects(void *arg, struct slice effects)
{
    struct offline_rows *r = arg;
    int err = r->lost_entries ? data_effects_expand(effects, note_effect, r) : 0;

    return err != 0 ? err : disk_rows_apply_expanded(r->logged, effects);
}

/* Drop each key that the damaged bytes still seem to change, or it would keep an older value. */
static int lose_entries(void *arg, struct slice bytes)
{
    struct offline_rows *r = arg;
    int err = 0;

    r->lost_entries = true;
    r->torn_up_to = UINT64_MAX;
    for (; err == 0 && bytes.len > 0; slice_skip(&bytes, 1)) {
        struct slice rest = bytes;
        struct data_effect effect;

        if (data_effects_next(&rest, &effect) != 0)
            continue;
        note_torn(r, &effect.row);
        note_remains(r, effect.row.key, effect.row.value);
        if (offline_rows_is_in(effect.row.key, DATA_TABLE_HEAD))
            err = offline_rows_change(r->logged, effect.row.key, NULL);
    }
    return err;
}

int offline_rows_change(struct disk_rows *rows, struct slice key, const struct slice *value)
{
    struct data_effect added;
    struct buf effect = {0};
    int err = data_effects_add(&effect, value != NULL ? DATA_EFFECT_PUT : DATA_EFFECT_DELETE, key,
                               value, value != NULL, &added);

    err = err != 0 ? err : disk_rows_apply(rows, buf_slice(&effect));
    buf_free(&effect);
    return err;
}

static int apply_state_row(void *arg, struct slice effects)
{
    struct offline_rows *r = arg;
    struct data_effect effect;
    int err = 0;

    while (err == 0 && data_effects_next_logged(&effects, &effect) == 0)
        if (effect.kind == DATA_EFFECT_PUT && slice_equal(effect.row.key, state_key()))
            err = offline_rows_change(r->logged, effect.row.key, &effect.row.value);
    return err;
}

static int skip_entries(void *arg, struct slice bytes)
{
    return skip_row(arg, bytes, bytes);
}

int offline_rows_apply(struct offline_rows *r, struct offline_log *log)
{
    /* Before the complete index, the rows mix several moments. */
    int err = max_u64(r->applied, log->state.last_index) < r->complete ? -ERR_CORRUPT : 0;

    /* No key can be found without the state row. Every write logs it, so flushed entries have it too. */
    if (err == 0 && offline_rows_has_gap(r, state_key()) && !log->lost_end)
        err = offline_log_apply(log, log->state.origin, apply_state_row, skip_entries, r);
    err = err != 0 ? err : offline_log_apply(log, r->applied, apply_effects, lose_entries, r);
    return err != 0 ? err : r->error;
}

/* The scan. */

struct merge {
    struct offline_rows *rows;
    struct disk_walk walk;
    struct buf gaps;
    lmdb_salvage_fn *each;
    void *arg;
};

/* Pass the logged rows up to a key of the file, and then its row unless they replace it. */
static int merge_row(void *arg, struct slice key, struct slice value)
{
    struct merge *m = arg;
    int err = 0, order = -1;

    for (struct disk_walk next = m->walk; err == 0 && order < 0 && !disk_table_walk_ended(&next);
         m->walk = next) {
        const struct disk_node *n = disk_table_walk(&next);

        if ((order = slice_compare(disk_node_key(n), key)) > 0)
            break;
        err = n->exists ? m->each(m->arg, disk_node_key(n), disk_node_value(n)) : 0;
    }
    return err != 0 || order == 0 || slice_equal(key, disk_tree_end()) ||
                   group_bulk_span_at(m->rows->logged->live.overlay.bulks.oldest, key) != NULL
               ? err
               : m->each(m->arg, key, value);
}

static void repeat_gap(void *arg, struct slice first, struct slice last)
{
    struct merge *m = arg;

    if (slice_compare(first, SALVAGE_END) < 0)
        add_pair(m->rows, &m->gaps, first, last);
}

int offline_rows_scan(struct offline_rows *r, lmdb_salvage_fn *each, void *arg)
{
    struct merge m = {.rows = r, .each = each, .arg = arg};
    struct salvage_sink sink = {.row = merge_row, .gap = repeat_gap, .arg = &m};
    _Atomic uint64_t steps = 0;
    void *memory = NULL;
    int err = disk_table_begin_walk(&r->logged->live, &m.walk, &memory, &steps);

    if (err == 0 && r->file != NULL)
        err = disk_tree_salvage(&r->logged->tree, r->file, &sink, &(struct disk_progress){0});
    /* The disk has failed in another place since the first pass. */
    if (err == 0 && !slice_equal(buf_slice(&m.gaps), buf_slice(&r->gaps)))
        err = -ERR_IO;
    err = err != 0 ? err : merge_row(&m, disk_tree_end(), slice_str(""));
    buf_free(&m.gaps);
    free(memory);
    return err;
}

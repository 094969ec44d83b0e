/* Applies effects to the live table of a replica's rows. disk_rows.h has the interface. */
#include "store/group/disk_apply.h"

#include "base/err.h"
#include "base/number.h"
#include "base/prefetch.h"
#include "core/linearizable/data/data_change.h"

enum {
    EFFECTS_AHEAD = 1024, /* bytes */
    CONVERTING_BYTES = 64 << 10,
    CONVERTED_BYTES = 16 << 20,
    STUBBED_BYTES = 512, /* a shorter segment costs little more than its stub */
    STUBBED_SHARE = 4,   /* of its entry; a smaller one is not worth the log that it would keep */
    MARK_ENTRIES = 16,   /* share one struct disk_stub_mark */
};

static bool has_epoch(struct slice key)
{
    return key.len > DATA_TABLE_PREFIX && key.data[0] == DATA_SPACE_EPOCH;
}

bool disk_apply_is_element(struct slice key)
{
    return has_epoch(key) && key.data[DATA_TABLE_PREFIX - 1] == DATA_TABLE_ELEMENT;
}

static void note_delete(struct disk_deletes *d, struct slice key)
{
    if (!has_epoch(key))
        return;
    uint64_t epoch = load_be64(key.data + 1);

    d->least_epoch = d->count++ == 0 ? epoch : min_u64(d->least_epoch, epoch);
    d->elements += disk_apply_is_element(key);
}

static void store_row(struct disk_rows *r, const struct data_effect *effect, uint64_t hash,
                      struct group_overlay_queue *queue)
{
    size_t before = r->live.count;

    disk_table_store(&r->live, effect, hash, queue);
    if (effect->kind == DATA_EFFECT_DELETE && r->live.count > before)
        note_delete(&r->deletes, effect->row.key);
    if (effect->row.value.len > r->largest)
        r->largest = effect->row.value.len;
}

/* Store the first puts and deletes. They are well-formed. */
static void store_some(struct disk_rows *r, struct slice *effects,
                       struct group_overlay_queue *queue)
{
    struct data_effect some[LIMIT_PREFETCH];
    uint64_t hashes[LIMIT_PREFETCH];
    size_t count = 0;

    for (; count < LIMIT_PREFETCH && data_effects_next(effects, &some[count]) == 0; count++) {
        hashes[count] = disk_tree_hash(&r->tree, some[count].row.key);
        disk_table_prefetch_slot(&r->live, hashes[count]);
    }
    ASSERT(count > 0);
    for (size_t i = 0; i < count; i++)
        disk_table_prefetch_node(&r->live, hashes[i]);
    for (size_t i = 0; i < count; i++)
        store_row(r, &some[i], hashes[i], queue);
}

struct entry {
    struct slice effects;
    uint64_t index; /* 0: it gets no stub */
    uint8_t stub[DATA_STUB_BYTES];
    struct buf segment;
};

/* Turn a DATA_EFFECT_SEGMENT into a put. A second call for it allocates nothing. */
static int make_put(struct entry *e, struct data_effect *effect)
{
    size_t len;
    int err = data_effects_assemble(e->effects, effect, NULL, &len);

    if (err != 0 || data_change_revision_of(effect->row.key) == 0 || len > UINT32_MAX)
        return -ERR_FORMAT;
    if (e->index != 0 && len >= STUBBED_BYTES && len >= e->effects.len / STUBBED_SHARE) {
        effect->row.value =
            data_change_encode_stub((struct data_stub){(uint32_t)len, e->index}, e->stub);
    } else {
        buf_clear(&e->segment);
        if (buf_reserve(&e->segment, len) == NULL)
            return -ERR_NOMEM;
        err = data_effects_assemble(e->effects, effect, &e->segment, &len);
        effect->row.value = buf_slice(&e->segment);
    }
    effect->kind = DATA_EFFECT_PUT;
    return err;
}

/* Without memory for a mark, the log only stays a little longer. */
static void note_stub(struct disk_stubs *s, struct disk_stub_mark mark)
{
    if (buf_len(&s->marks) > 0 && s->last / MARK_ENTRIES == mark.index / MARK_ENTRIES)
        buf_truncate(&s->marks, buf_len(&s->marks) - sizeof mark);
    (void)buf_append(&s->marks, &mark, sizeof mark);
    s->first = s->first != 0 ? s->first : mark.index;
    s->last = mark.index;
}

static void store_segment(struct disk_rows *r, struct entry *e, struct data_effect *effect,
                          struct group_overlay_queue *queue)
{
    ASSERT(make_put(e, effect) == 0);
    store_row(r, effect, disk_tree_hash(&r->tree, effect->row.key), queue);
    if (effect->row.value.data == e->stub)
        note_stub(&r->stubs,
                  (struct disk_stub_mark){e->index, data_change_revision_of(effect->row.key)});
}

/* Verify the effects, and make the items of the bulk ones. */
static int plan_effects(struct disk_rows *r, struct entry *e, struct slice rest,
                        struct disk_room *room, struct group_bulks *bulks)
{
    struct data_effect effect;
    struct group_bulk *bulk;
    int err;

    while ((err = data_effects_next_logged(&rest, &effect)) == 0) {
        if (effect.kind == DATA_EFFECT_SEGMENT && (err = make_put(e, &effect)) != 0)
            return err;
        if (data_effect_is_bulk(&effect)) {
            if ((err = group_bulk_new(&effect, &bulk)) != 0)
                return err;
            group_bulk_add(bulks, bulk);
            effect.row.key = bulk->rows.last;
        } else {
            disk_table_plan(&effect, disk_tree_hash(&r->tree, effect.row.key), room);
        }
        if (slice_equal(effect.row.key, disk_tree_end()))
            return -ERR_FORMAT;
        /* The entry has left the CPU's cache during its sync, and each effect tells where the next one starts. */
        prefetch_bytes((const void *)((uintptr_t)rest.data + EFFECTS_AHEAD),
                       (size_t)3 * PREFETCH_LINE);
    }
    return err == -ERR_NOTFOUND ? 0 : err;
}

bool disk_apply_has_node_for(const struct disk_rows *r, const struct disk_table *t,
                             const struct group_bulks *bulks)
{
    for (const struct group_bulk *b = bulks->oldest; t->count > 0 && b != NULL; b = b->newer)
        for (struct group_bulk_row row = {b, 0}; row.place < b->rows.rows; row.place++)
            if (disk_table_find(t, group_bulk_key(row),
                                disk_tree_hash(&r->tree, group_bulk_key(row))) != NULL)
                return true;
    return false;
}

/* A batch is appended to runs. A few rows are not worth converting a file, and those of an old B-tree would take too long. */
static bool takes_batches(const struct disk_rows *r, struct slice effects,
                          const struct group_bulks *bulks)
{
    struct data_effect effect;

    if ((!r->runs.is_complete &&
         (bulks->bytes < CONVERTING_BYTES || r->runs.btree.bytes > CONVERTED_BYTES)) ||
        disk_apply_has_node_for(r, &r->live, bulks))
        return false;
    while (data_effects_next_logged(&effects, &effect) == 0) {
        const struct group_bulk *bulk = group_bulk_find(bulks, effect.row.key).batch;

        if (!data_effect_is_bulk(&effect) && bulk != NULL)
            return false;
    }
    return true;
}

int disk_rows_apply_expanded(struct disk_rows *r, struct slice effects)
{
    struct buf puts = {0};
    int err = data_effects_expand(effects, data_effects_append, &puts);

    err = err != 0 ? err : disk_rows_apply(r, buf_slice(&puts));
    buf_free(&puts);
    return err;
}

int disk_rows_apply(struct disk_rows *r, struct slice effects)
{
    return disk_rows_apply_entry(r, effects, 0, 0);
}

int disk_rows_apply_entry(struct disk_rows *r, struct slice effects, size_t from, uint64_t index)
{
    struct entry entry = {.effects = effects, .index = index};
    struct disk_room room = {0};
    struct group_bulks bulks = {0};
    struct group_overlay_queue queue = {0};
    struct data_effect effect;

    if (from > 0)
        slice_skip(&effects, from);
    int err = plan_effects(r, &entry, effects, &room, &bulks);

    if (err == 0 && bulks.count > bulks.spans && !takes_batches(r, effects, &bulks)) {
        group_bulk_free_all(&bulks);
        buf_free(&entry.segment);
        return disk_rows_apply_expanded(r, effects);
    }
    if (err == 0 && (err = disk_table_reserve(&r->live, &room)) == 0)
        r->stats->applied_bytes += room.bytes + bulks.bytes;
    while (err == 0 && effects.len > 0) {
        struct group_bulk *bulk = bulks.oldest;

        if (effects.data[0] < DATA_EFFECT_BATCH) {
            store_some(r, &effects, &queue);
            continue;
        }
        ASSERT(data_effects_next_logged(&effects, &effect) == 0);
        if (effect.kind == DATA_EFFECT_SEGMENT) {
            store_segment(r, &entry, &effect, &queue);
            continue;
        }
        group_overlay_drain(&r->live.overlay, &queue);
        group_bulk_remove(&bulks, bulk);
        disk_table_add_bulk(&r->live, bulk);
    }
    group_overlay_drain(&r->live.overlay, &queue);
    group_bulk_free_all(&bulks);
    buf_free(&entry.segment);
    return err;
}

int disk_rows_add_batch(struct disk_rows *r, struct slice batch)
{
    struct group_bulk *bulk;
    struct row_batch rows;

    ASSERT(r->live.count == 0);
    if (row_batch_open(&rows, batch) != 0 || slice_equal(rows.last, disk_tree_end()))
        return -ERR_FORMAT;
    if (rows.rows == 0)
        return 0;
    int err = group_bulk_new(&(struct data_effect){DATA_EFFECT_BATCH, {rows.first, batch}}, &bulk);

    if (err == 0)
        disk_table_add_bulk(&r->live, bulk);
    return err;
}

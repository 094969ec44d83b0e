/* Writing packed values. See packed_write.h. */
#include "store/runs/packed_write.h"

#include "base/cpu.h"
#include "base/err.h"
#include "base/number.h"
#include "store/runs/packed_dictionary.h"

enum {
    YIELD_BYTES = 32 << 10,
    KEPT_MIN = 32, /* less room in a block is not worth a second disk read */
};

static int end_page(struct packed_writer *w)
{
    if (w->used == 0)
        return 0;
    store_le64(w->page, RUN_VALUE_PAGE + w->edit->next_value_page);
    memset(w->page + PACKED_PAGE_HEAD + w->used, 0, PACKED_PAGE - w->used);
    w->used = 0;
    return runs_edit_store_value_page(w->edit, w->page);
}

static int append(struct packed_writer *w, struct slice bytes)
{
    int err = 0;

    while (err == 0 && bytes.len > 0) {
        size_t part = min_u64(bytes.len, PACKED_PAGE - w->used);

        memmove(w->page + PACKED_PAGE_HEAD + w->used, bytes.data, part);
        slice_skip(&bytes, part);
        w->used += part;
        if (w->used == PACKED_PAGE)
            err = end_page(w);
    }
    return err;
}

/* New and replaced values. */

bool packed_write_accepts(struct packed_writer *w, const struct stored_value *value)
{
    return value->dictionary.id == 0 || packed_dictionary_adopt(w->edit, value->dictionary) >= 0;
}

struct stored_value packed_write_plan(struct packed_writer *w, bool compresses, struct slice key,
                                      struct slice value)
{
    struct packed_history *history = compresses ? &w->edit->view->history : NULL;
    const size_t summary_len = w->summary_len != NULL ? w->summary_len(key, value) : 0;

    if (compresses)
        packed_dictionary_prepare(w->edit, w->may_add_dictionary, w->shares_dictionaries);
    struct stored_value stored = packed_plan_store(history, value, summary_len, &w->compressed);

    /* Rows of a copy may have taken the last slot since the trial. */
    if (!packed_write_accepts(w, &stored)) {
        packed_dictionary_use_commonest(w->edit);
        stored = packed_plan_store(NULL, value, summary_len, &w->compressed);
    }
    w->unyielded_bytes += stored_value_is_compressed(&stored) ? value.len : 0;
    if (w->unyielded_bytes >= YIELD_BYTES) {
        w->unyielded_bytes = 0;
        cpu_give_way();
    }
    return stored;
}

/* A summary must spare its reader most of the bytes outside the block, or else the decompression. */
static bool wants_summary(const struct packed_value *p, size_t len)
{
    size_t stored_len = packed_value_stored_len(p);

    if (packed_value_has_hash(p) && !packed_value_fills_blocks(p) && len <= stored_len / 2)
        return true;
    return p->is_compressed && len > STORED_PLAIN_PREFIX;
}

int packed_write_value(struct packed_writer *w, const struct stored_value *value,
                       struct run_row *row, struct slice *large)
{
    /* The value pages of a run must be consecutive. */
    ASSERT(w->edit->state.is_packed && w->edit->builder.run.rows == 0 && w->used == 0);
    const struct slice stored = value->bytes;
    struct packed_value p;

    *large = slice_of(stored.data, 0);
    if (!packed_plan_layout(value->plain_len, stored, w->edit->state.seed, &p))
        return 0;
    if (wants_summary(&p, value->summary.len))
        p.summary = value->summary;
    if (value->dictionary.id != 0) {
        int slot = packed_dictionary_adopt(w->edit, value->dictionary);

        ASSERT(slot >= 0 && p.is_compressed);
        p.has_dictionary = true;
        p.slot = (uint8_t)slot;
    }
    p.body_page = w->edit->next_value_page;
    *row = (struct run_row){row->key, packed_value_encode(&p, w->row), RUN_PACKED};
    if (packed_value_body_pages(&p) == 0) {
        large->len = p.body_len;
        return 0;
    }
    w->body_bytes += packed_value_body_pages(&p) * RUN_PAGE;
    w->edit->state.saved_in_long_values += packed_value_saved_bytes(&p);
    int err = append(w, slice_of(stored.data, p.body_len));

    return err != 0 ? err : end_page(w);
}

int packed_write_retire(struct packed_writer *w, const struct runs_range *range, struct slice key)
{
    struct packed_value p;
    struct run_row old;
    int err = runs_lookup(w->edit->view, range, key, &old);

    if (err != 0 || old.kind != RUN_PACKED)
        return err == -ERR_NOTFOUND ? 0 : err;
    err = packed_value_decode(old.value, &p);
    if (err != 0 || packed_value_body_pages(&p) == 0)
        return err;
    w->edit->state.saved_in_long_values -= packed_value_saved_bytes(&p);
    err = runs_edit_retire(w->edit, RUN_VALUE_PAGE + p.body_page, packed_value_body_pages(&p));
    return err != 0 ? err : (int)packed_value_body_pages(&p);
}

/* Building runs. */

/* The value keeps its hash, so a damaged tail stays recognisable without being verified here. */
static int load_tail(struct run_source *s, const struct runs_range *range,
                     const struct packed_value *p, uint8_t *out)
{
    uint64_t page = p->tail_address / PACKED_PAGE;

    for (const struct runs_values *r = range->values; r < range->values + range->count; r++)
        if (page - r->first_page < r->pages)
            s->ahead = (uint32_t)min_u64(r->first_page + r->pages - page - 1, LIMIT_COLD_MISSES);
    int err = packed_value_copy_tail(s, p, out);

    s->ahead = 0;
    return err;
}

/* Only the row that ends a block continues elsewhere, so most cold reads need one page. */
static size_t kept_len(const struct packed_writer *w, const struct run_row *row,
                       const struct packed_value *p)
{
    size_t fields_len = row->value.len - p->kept.len;

    if (!packed_value_fills_blocks(p))
        return 0;
    size_t room = run_block_room(&w->edit->builder.block, row->key);

    return min_u64(p->tail_len, (room < fields_len + KEPT_MIN ? RUN_VALUE_MAX : room) - fields_len);
}

/* Leave so many bytes of the tail in its row, and move the rest to the new run's value pages. */
static int spill_tail(struct packed_writer *w, const struct runs_range *range,
                      struct packed_value *p, size_t kept)
{
    int err = 0;

    if (packed_value_rest_len(p) > 0) {
        err = load_tail(&w->edit->view->source, range, p, w->tail);
        p->kept.data = w->tail;
    }
    struct slice rest = slice_of(p->kept.data + kept, p->tail_len - kept);

    p->kept.len = kept;
    p->tail_address = w->edit->next_value_page * PACKED_PAGE + w->used;
    if (err != 0 || rest.len == 0)
        return err;
    if (w->run.pages == 0)
        w->run.first_page = w->edit->next_value_page;
    w->run.pages =
        (uint32_t)((p->tail_address + rest.len - 1) / PACKED_PAGE + 1 - w->run.first_page);
    w->edit->builder.run.bytes += (uint32_t)rest.len;
    return append(w, rest);
}

int packed_write_row(struct packed_writer *w, const struct runs_range *range,
                     const struct run_row *row)
{
    struct run_row added = *row;
    struct packed_value p;
    int err = packed_value_decode(row->value, &p);

    if (err != 0)
        return err;
    if (packed_value_body_pages(&p) > 0)
        w->run.long_values++;
    else
        w->run.saved_bytes += packed_value_saved_bytes(&p);
    if (p.has_dictionary)
        w->run.dictionaries |= (uint16_t)(1u << p.slot);
    if (p.is_spilled) {
        err = spill_tail(w, range, &p, kept_len(w, row, &p));
        added.value = packed_value_encode(&p, w->row);
    }
    if (err == 0 && added.value.len > RUN_VALUE_MAX)
        return -ERR_CORRUPT;
    return err != 0 ? err : run_builder_add(&w->edit->builder, &added);
}

int packed_write_finish(struct packed_writer *w, struct runs_range *out)
{
    int err = end_page(w);

    ASSERT(err != 0 || w->run.pages == 0 ||
           w->run.first_page + w->run.pages == w->edit->next_value_page);
    w->edit->written_bytes += (uint64_t)w->run.pages * RUN_PAGE;
    out->values[0] = w->run;
    w->run = (struct runs_values){0};
    return err != 0 ? err : run_builder_finish(&w->edit->builder, &out->runs[0]);
}

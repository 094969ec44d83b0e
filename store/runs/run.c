/* Lookups in one sorted run. See run.h. */
#include "store/runs/run.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "store/runs/run_radix.h"

enum {
    LINE_BITS_BYTES = RUN_LINE - 4,
    KEY_BITS = 7,
    SLOTS_BYTES = 192, /* the head and the slots of a block mostly end here */
};

static int find_page(struct run_source *s, const struct run *r, uint32_t offset,
                     const uint8_t **page)
{
    return offset / RUN_PAGE < r->pages ? s->page(s, r->first_page + offset / RUN_PAGE, page)
                                        : -ERR_CORRUPT;
}

static int open_block(const struct run_source *s, const struct run *r, const uint8_t *page,
                      uint32_t offset, struct run_block *out)
{
    return run_block_open(out, slice_of(page + offset % RUN_PAGE, RUN_PAGE - offset % RUN_PAGE),
                          run_seed_at(s->seed, r, offset));
}

int run_open_block(struct run_source *s, const struct run *r, uint32_t offset,
                   struct run_block *out)
{
    const uint8_t *page;
    int err = find_page(s, r, offset, &page);

    return err != 0 ? err : open_block(s, r, page, offset, out);
}

int run_last_key(struct run_source *s, const struct run *r, struct run_key *out)
{
    struct run_block block;
    struct run_row row;
    int err = run_open_block(s, r, (r->data_pages - 1) * RUN_PAGE, &block);

    out->len = 0;
    if (err != 0 || (err = run_block_row(&block, block.count - 1, &row)) != 0)
        return err;
    run_key_set(out, block.prefix);
    slice_copy(out->bytes + out->len, row.key);
    out->len += row.key.len;
    return 0;
}

/* The filter. */

void run_probe_init(struct run_probe *p, uint64_t hash)
{
    uint32_t x = (uint32_t)hash;

    *p = (struct run_probe){.hash = hash};
    for (int i = 0; i < KEY_BITS; i++, x *= 0x9e3779b9u) {
        uint64_t bit = (uint64_t)x * LINE_BITS_BYTES * 8 >> 32;

        p->bits[bit / 64] |= UINT64_C(1) << bit % 64;
    }
}

uint32_t run_line_checksum(const uint8_t *line, uint64_t seed)
{
    return (uint32_t)hash64_seed(line, LINE_BITS_BYTES, seed);
}

static int check_line(const struct run_source *s, const struct run *r, uint32_t offset,
                      const uint8_t *line)
{
    uint32_t checksum = run_line_checksum(line, run_seed_at(s->seed, r, offset));

    return load_le32(line + LINE_BITS_BYTES) == checksum ? 0 : -ERR_CORRUPT;
}

int run_filter_line(struct run_source *s, const struct run *r, const struct run_probe *p,
                    const uint8_t **line)
{
    uint32_t offset = run_line_offset(r, run_line_of(r, p->hash));
    int err = find_page(s, r, offset, line);

    if (err == 0)
        *line += offset % RUN_PAGE;
    return err;
}

int run_filter_test(const struct run_source *s, const struct run *r, const struct run_probe *p,
                    const uint8_t *line)
{
    uint64_t missing = 0;

    for (size_t i = 0; i < RUN_LINE / 8; i++)
        missing |= p->bits[i] & ~load_le64(line + 8 * i);
    /* A wrong 1 costs only a search. */
    return missing == 0 ? 1 : check_line(s, r, run_line_offset(r, run_line_of(r, p->hash)), line);
}

/* Searches. */

static int go_to(struct run_search *search, uint32_t offset, uint32_t depth)
{
    search->offset = offset;
    search->depth = depth;
    search->reads = RUN_SEARCH_PAGE;
    return -ERR_AGAIN;
}

static int go_to_root(const struct run *r, struct run_search *search)
{
    search->path = RUN_SEARCH_INDEX;
    return go_to(search, r->root, r->depth);
}

static int read_page(struct run_source *s, const struct run *r, struct run_search *search)
{
    bool is_line = search->path == RUN_SEARCH_RADIX;
    int err = find_page(s, r, search->offset, &search->page);

    if (err != 0)
        return err;
    search->wanted =
        slice_of(search->page + search->offset % RUN_PAGE, is_line ? RUN_LINE : SLOTS_BYTES);
    search->reads = is_line ? RUN_SEARCH_LINE : RUN_SEARCH_SLOTS;
    return -ERR_AGAIN;
}

static int read_slots(struct slice key, struct run_search *search)
{
    search->span = run_block_narrow(&search->block, key);
    search->reads = RUN_SEARCH_ROWS;
    return -ERR_AGAIN;
}

static int read_rows(const struct run *r, struct slice key, struct run_search *search)
{
    int rc = run_block_find(&search->block, key, search->span, &search->index, &search->row);
    uint64_t child;

    /* Only the index proves that a key beyond the block's rows is in no other block. */
    if (rc == 0 && search->path == RUN_SEARCH_GUESS &&
        (search->index < 0 || search->index == search->block.count - 1))
        return go_to_root(r, search);
    if (rc < 0 || search->depth == 0)
        return rc;
    if (search->index < 0) /* the key is below all others */
        return go_to(search, 0, 0);
    if (!varint_take(&search->row.value, &child) || child >= r->pages)
        return -ERR_CORRUPT;
    return go_to(search, (uint32_t)child * RUN_PAGE, search->depth - 1);
}

int run_search_step(struct run_source *s, const struct run *r, struct slice key,
                    struct run_search *search)
{
    uint32_t page;

    switch (search->reads) {
    case RUN_SEARCH_ROOT:
        search->path = RUN_SEARCH_RADIX;
        return run_radix_position(r, key, &search->position)
                   ? go_to(search, run_line_offset(r, r->lines + (search->position >> 16)), 0)
                   : go_to_root(r, search);
    case RUN_SEARCH_PAGE:
        return read_page(s, r, search);
    case RUN_SEARCH_LINE:
        search->path = RUN_SEARCH_GUESS;
        return run_radix_guess(r, search->wanted.data, search->position, &page)
                   ? go_to(search, page * RUN_PAGE, 0)
                   : go_to_root(r, search);
    case RUN_SEARCH_SLOTS:
        if (open_block(s, r, search->page, search->offset, &search->block) != 0)
            return -ERR_CORRUPT;
        search->wanted.len = (size_t)(search->block.rows.data - search->wanted.data);
        if (search->wanted.len <= SLOTS_BYTES)
            return read_slots(key, search);
        slice_skip(&search->wanted, SLOTS_BYTES);
        search->reads = RUN_SEARCH_MORE_SLOTS;
        return -ERR_AGAIN;
    case RUN_SEARCH_MORE_SLOTS:
        return read_slots(key, search);
    case RUN_SEARCH_ROWS:
        break;
    }
    return read_rows(r, key, search);
}

static int scrub_block(struct run_source *s, const struct run *r, uint32_t offset)
{
    struct run_block block;
    struct run_row row;
    int err = run_open_block(s, r, offset, &block);

    for (int32_t i = 0; err == 0 && i < block.count; i++)
        err = run_block_row(&block, i, &row);
    return err;
}

int run_scrub(struct run_source *s, const struct run *r)
{
    const uint8_t *page;
    int err = scrub_block(s, r, r->root);

    for (uint32_t at = r->data_pages * RUN_PAGE; err == 0 && at < r->root; at += RUN_PAGE)
        err = scrub_block(s, r, at);
    for (uint32_t line = 0; err == 0 && line < r->lines; line++) {
        uint32_t offset = run_line_offset(r, line);

        err = find_page(s, r, offset, &page);
        if (err == 0)
            err = check_line(s, r, offset, page + offset % RUN_PAGE);
    }
    for (uint32_t line = 0; err == 0 && line < run_radix_lines(r); line++)
        err = find_page(s, r, run_line_offset(r, r->lines + line), &page);
    return err;
}

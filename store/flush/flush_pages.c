/* Writes the collection pages of a frozen buffer, without reading the old ones. Part of a flush (flush_impl.h). */
#include "store/flush/flush_impl.h"

#include "base/err.h"
#include "base/number.h"
#include "store/vnode/vnode_pages.h"

enum { YIELD_ROWS = 32 };

/* A comparison of the entries themselves would miss the CPU's cache. */
struct sorted_page {
    uint8_t prefix[POSITION_BYTES + 8]; /* of the key */
    const struct buffered_page *entry;
};

static bool has_table(const struct flush *f)
{
    return runs_table(f->txn.runs, LMDB_COLLECTIONS)->complete;
}

int flush_pages_begin(struct flush *f)
{
    int err = flush_create_runs(f);

    if (err != 0 || (err = flush_begin(f)) != 0 || has_table(f))
        return err;
    runs_create_collections(f->txn.batch);
    f->early = true;
    err = flush_commit(f, 0);
    return err != 0 ? err : flush_begin(f);
}

/* Write entries from *at on in one transaction, and advance *at. */
static int write_batch(struct flush *f, const struct sorted_page *entries, uint32_t count,
                       uint32_t *at)
{
    int err = entries[*at].entry->page != NULL ? flush_pages_begin(f) : flush_begin(f);

    if (err == 0 && !has_table(f))
        *at = count; /* there is nothing to remove */
    for (; err == 0 && *at < count; ++*at) {
        const struct buffered_page *e = entries[*at].entry;
        const struct slice key = slice_of(e->key, PAGE_KEY);

        if (!runs_has_room(f->txn.batch, LMDB_COLLECTIONS, key))
            break;
        if (*at % YIELD_ROWS == 0)
            cpu_give_way();
        if (e->page == NULL)
            runs_delete(f->txn.batch, LMDB_COLLECTIONS, key);
        else
            runs_put(f->txn.batch, LMDB_COLLECTIONS, key, slice_of(e->page, e->len));
        f->bytes += e->len;
    }
    f->early = true;
    return flush_commit(f, err);
}

static int compare_entries(const void *a, const void *b)
{
    const struct sorted_page *x = a, *y = b;
    int order = slice_compare_short(slice_of(x->prefix, sizeof x->prefix),
                                    slice_of(y->prefix, sizeof y->prefix));

    return order != 0 ? order : page_key_compare(x->entry->key, y->entry->key);
}

static int write_entries(struct flush *f, bool removals)
{
    const struct page_buffer *b = &f->v->pages_frozen;
    const struct buffered_page *e;
    uint32_t count = 0;
    int err = 0;

    if (b->entries.count == 0)
        return 0;
    struct sorted_page *sorted = malloc(b->entries.count * sizeof *sorted);

    if (sorted == NULL)
        return -ERR_NOMEM;
    for (uint32_t cursor = 0; (e = page_buffer_next(b, &cursor)) != NULL;) {
        if ((e->page == NULL) != removals)
            continue;
        memcpy(sorted[count].prefix, e->key, sizeof sorted->prefix);
        sorted[count++].entry = e;
    }
    qsort(sorted, count, sizeof *sorted, compare_entries);
    for (uint32_t at = 0; err == 0 && at < count;)
        err = write_batch(f, sorted, count, &at);
    free(sorted);
    return err;
}

int flush_pages_put(struct flush *f)
{
    return write_entries(f, false);
}

int flush_pages_remove(struct flush *f)
{
    return write_entries(f, true);
}

int flush_pages_clear(struct flush *f)
{
    return has_table(f) ? vnode_txn_clear(&f->txn, LMDB_COLLECTIONS) : 0;
}

int flush_pages_verify(struct flush *f)
{
    uint8_t cursor[PAGE_KEY] = {0};
    int rc;

    residency_read_ahead(LIMIT_COLD_MISSES);
    while ((rc = vnode_pages_verify(flush_table(f, LMDB_COLLECTIONS), cursor, &(uint64_t){0})) == 0)
        flush_yield(f);
    residency_end_read_ahead();
    return rc < 0 ? rc : 0;
}

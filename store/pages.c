/* Reads, writes and scans of collection pages. See pages.h. Runs in the event loop. */
#include "store/pages.h"

#include "base/err.h"
#include "base/number.h"
#include "store/engine.h"
#include "store/vnode/vnode_pages.h"

enum {
    REMOVED_MAX = 512,    /* removed pages after which a scan returns */
    READ_AHEAD_MAX = 128, /* disk pages; a block may hold only two keys */
};

static const struct buffered_page *find_buffered(const struct vnode *v, const uint8_t key[PAGE_KEY])
{
    const struct buffered_page *e = page_buffer_find(&v->pages_live, key);

    return e != NULL ? e : page_buffer_find(&v->pages_frozen, key);
}

int store_page_get(struct store *s, uint32_t partition, const struct position *pos,
                   const uint8_t id[PAGE_KEY_ID], struct slice *out)
{
    struct vnode *v = engine_vnode(s, partition);
    uint8_t key[PAGE_KEY];

    if (v == NULL)
        return -ERR_NOTFOUND;
    page_key_make(pos, id, key);
    const struct buffered_page *e = find_buffered(v, key);

    if (e != NULL) {
        *out = slice_of(e->page, e->len);
        return e->page != NULL ? 0 : -ERR_NOTFOUND;
    }
    if (v->ruined)
        return -ERR_CORRUPT;
    engine_note_reader(s, v);
    return engine_read_failed(s, v, vnode_pages_get(v->env, key, out));
}

/* Writing. */

uint64_t engine_journal_page(struct store *s, const struct vnode *v, const struct buffered_page *e)
{
    journal_allow_pages(s->journal);
    return journal_append(s->journal, e->page != NULL ? JOURNAL_PAGE_PUT : JOURNAL_PAGE_REMOVE,
                          v->partition, slice_of(e->key, PAGE_KEY), slice_of(e->page, e->len),
                          (struct slice){0});
}

static int set_page(struct store *s, uint32_t partition, const struct position *pos,
                    const uint8_t id[PAGE_KEY_ID], const struct slice *page)
{
    struct vnode *v = engine_vnode(s, partition);
    uint8_t key[PAGE_KEY];

    if (v == NULL)
        return -ERR_NOTFOUND;
    int err = engine_admit(s, v, PAGE_KEY + (page != NULL ? page->len : 0), page == NULL);

    if (err != 0)
        return err;
    page_key_make(pos, id, key);
    const struct buffered_page *e = page_buffer_set(&v->pages_live, key, page);

    if (e == NULL)
        return -ERR_NOMEM;
    v->last_page_lsn = engine_journal_page(s, v, e);
    engine_note_buffered(s, v, v->last_page_lsn);
    return 0;
}

int store_page_put(struct store *s, uint32_t partition, const struct position *pos,
                   const uint8_t id[PAGE_KEY_ID], struct slice page)
{
    return page.len > LIMIT_OBJECT ? -ERR_LIMIT : set_page(s, partition, pos, id, &page);
}

int store_page_remove(struct store *s, uint32_t partition, const struct position *pos,
                      const uint8_t id[PAGE_KEY_ID])
{
    return set_page(s, partition, pos, id, NULL);
}

/* Scanning merges the keys of both buffers and of the file. */

struct key_merge {
    const struct vnode *vnode;
    const struct buffered_page *live, *frozen;
    struct runs_cursor rows;
    struct slice row_key;
    int row_status;        /* the result of the cursor's last move */
    uint8_t key[PAGE_KEY]; /* the least of the three */
};

static void seek_all(struct key_merge *c, const uint8_t from[PAGE_KEY])
{
    c->live = page_buffer_seek(&c->vnode->pages_live, from, false);
    c->frozen = page_buffer_seek(&c->vnode->pages_frozen, from, false);
    c->rows.table = LMDB_COLLECTIONS;
    c->rows.stop_every = REMOVED_MAX;
    c->rows.scrubs = false;
    c->row_status = vnode_pages_reader(c->vnode->env, &c->rows.view);
    if (c->row_status == 0)
        c->row_status = runs_seek(&c->rows, slice_of(from, PAGE_KEY), &c->row_key);
}

static const uint8_t *lesser_key(const uint8_t *key, const struct buffered_page *e)
{
    return e != NULL && (key == NULL || memcmp(e->key, key, PAGE_KEY) < 0) ? e->key : key;
}

/* Set c->key. Returns 1 at the end. */
static int find_least(struct key_merge *c)
{
    bool has_row = c->row_status >= 0;

    if (!has_row && c->row_status != -ERR_NOTFOUND)
        return c->row_status;
    if (has_row && c->row_key.len != PAGE_KEY)
        return -ERR_CORRUPT;
    const uint8_t *least =
        lesser_key(lesser_key(has_row ? c->row_key.data : NULL, c->live), c->frozen);

    if (least != NULL)
        memcpy(c->key, least, PAGE_KEY);
    return least == NULL;
}

/* Move beyond c->key. Returns whether its page exists. */
static bool pass_key(struct key_merge *c, uint32_t *removed)
{
    const struct buffered_page *e = find_buffered(c->vnode, c->key);
    bool exists = e != NULL ? e->page != NULL : c->row_status != RUNS_DELETED;

    if (c->live != NULL && memcmp(c->live->key, c->key, PAGE_KEY) == 0)
        c->live = page_buffer_seek(&c->vnode->pages_live, c->key, true);
    if (c->frozen != NULL && memcmp(c->frozen->key, c->key, PAGE_KEY) == 0)
        c->frozen = page_buffer_seek(&c->vnode->pages_frozen, c->key, true);
    if (c->row_status >= 0 && memcmp(c->row_key.data, c->key, PAGE_KEY) == 0) {
        *removed += c->row_status == RUNS_DELETED ? REMOVED_MAX : 0;
        c->row_status = runs_next(&c->rows, &c->row_key);
    }
    *removed += !exists;
    return exists;
}

int store_page_scan(struct store *s, uint32_t partition, const uint8_t from[PAGE_KEY], uint32_t max,
                    uint8_t (*keys)[PAGE_KEY], uint32_t *count, uint8_t next[PAGE_KEY])
{
    struct vnode *v = engine_vnode(s, partition);
    const uint32_t ahead = residency_thread.ahead;
    uint32_t found = 0, removed = 0;
    struct key_merge c; /* too large to zero for a vnode without pages */
    int rc;

    ASSERT(max > 0);
    *count = 0;
    if (v == NULL || v->ruined)
        return v == NULL ? -ERR_NOTFOUND : -ERR_CORRUPT;
    engine_note_reader(s, v);
    residency_thread.ahead = (uint32_t)max_u64(ahead, min_u64(max / 2, READ_AHEAD_MAX));
    c.vnode = v;
    seek_all(&c, from);
    while ((rc = find_least(&c)) == 0 && found < max && removed < REMOVED_MAX)
        if (pass_key(&c, &removed))
            memcpy(keys[found++], c.key, PAGE_KEY);
    residency_thread.ahead = ahead;
    if (rc < 0)
        return engine_read_failed(s, v, rc);
    if (rc == 0)
        memcpy(next, c.key, PAGE_KEY);
    *count = found;
    return rc;
}

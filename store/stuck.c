/* What becomes of buffers that find no room. See stuck.h. */
#include "store/stuck.h"

#include "base/err.h"

enum {
    ENTRY = 72,  /* bytes that an entry takes in a buffer besides its data, at most, */
    RECORD = 56, /* ... and in the journal */
    HINT_KEY = 16,
};

static int join_buffer(struct wbuf *to, const struct wbuf *from)
{
    struct wbuf_entry *e;
    uint32_t cursor = 0;
    int err = 0;

    while (err == 0 && (e = wbuf_next(from, &cursor)) != NULL)
        err = wbuf_put(to, &e->pos, slice_of(e->data, e->len), e->key_at, e->key_len);
    return err;
}

/* An entry keeps the room that its longest data had. Where most have been deleted, that is most of the buffer,
 * and keeps others from being written. */
static void shrink(struct wbuf *b)
{
    uint64_t needed = b->data_bytes + (uint64_t)b->count * ENTRY + WBUF_CHUNK;
    struct wbuf smaller;

    if (needed > b->bytes / 2)
        return;
    wbuf_init(&smaller, b->pool);
    if (join_buffer(&smaller, b) != 0) {
        wbuf_clear(&smaller);
        return;
    }
    wbuf_clear(b);
    *b = smaller;
}

void stuck_join(struct store *s, struct vnode *v)
{
    s->flushing_bytes -= vnode_frozen_bytes(v);
    if (page_buffer_merge(&v->pages_frozen, &v->pages_live) == 0 &&
        join_buffer(&v->frozen, &v->live) == 0 &&
        join_buffer(&v->hints_frozen, &v->hints_live) == 0)
        engine_drop_live(s, v);
    shrink(&v->frozen);
    s->flushing_bytes += vnode_frozen_bytes(v);
}

/* What is written of these buffers, at most. The end of a segment stays empty before a record that is too large. */
static uint64_t journal_bytes(const struct wbuf *objects, const struct wbuf *hints,
                              const struct page_buffer *pages)
{
    return objects->data_bytes * (objects->big_count > 0 ? 2 : 1) + hints->data_bytes +
           ((uint64_t)objects->count + hints->count) * RECORD + 2 * pages->page_bytes +
           (uint64_t)pages->entries.count * (JOURNAL_RECORD + PAGE_KEY + JOURNAL_ALIGN);
}

/* Bytes in the journal of this vnode's frozen buffers and of all else that keeps it from going on. */
static uint64_t bytes_held(const struct store *s, const struct vnode *one)
{
    uint64_t bytes = journal_bytes(&one->frozen, &one->hints_frozen, &one->pages_frozen);

    for (uint32_t i = 0; i < s->flushing_count; i++) {
        const struct vnode *v = s->flushing[i];

        if (v != one && v->again_end == 0 && journal_is_held(s->journal, v->frozen_lsn))
            bytes += journal_bytes(&v->frozen, &v->hints_frozen, &v->pages_frozen) +
                     journal_bytes(&v->live, &v->hints_live, &v->pages_live);
    }
    for (const struct vnode *v = s->oldest; v != NULL && journal_is_held(s->journal, v->live_lsn);
         v = v->newer)
        bytes += journal_bytes(&v->live, &v->hints_live, &v->pages_live);
    return bytes;
}

static uint64_t append_objects(struct store *s, const struct vnode *v)
{
    struct wbuf_entry *e;
    uint32_t cursor = 0;
    uint64_t lsn = 0;

    while ((e = wbuf_next(&v->frozen, &cursor)) != NULL)
        lsn = journal_append(s->journal, JOURNAL_PUT, v->partition,
                             slice_of(e->pos.b, sizeof e->pos.b), slice_of(e->data, e->len),
                             (struct slice){0});
    return lsn;
}

static uint64_t append_hints(struct store *s, const struct vnode *v)
{
    struct wbuf_entry *e;
    uint32_t cursor = 0;
    uint64_t lsn = 0;

    while ((e = wbuf_next(&v->hints_frozen, &cursor)) != NULL) {
        bool add = e->data[24] != 0;

        lsn = journal_append(s->journal, add ? JOURNAL_HINT_ADD : JOURNAL_HINT_REMOVE, v->partition,
                             slice_of(e->data, HINT_KEY), slice_of(e->pos.b, sizeof e->pos.b),
                             add ? slice_of(e->data + HINT_KEY, 8) : (struct slice){0});
    }
    return lsn;
}

static uint64_t append_pages(struct store *s, const struct vnode *v)
{
    const struct buffered_page *e;
    uint64_t lsn = 0;

    for (uint32_t cursor = 0; (e = page_buffer_next(&v->pages_frozen, &cursor)) != NULL;)
        lsn = engine_journal_page(s, v, e);
    return lsn;
}

void stuck_move_on(struct store *s, struct vnode *v)
{
    uint64_t pages, objects, hints;

    if (v->again_end != 0 || !journal_is_held(s->journal, v->frozen_lsn))
        return;
    stuck_join(s, v); /* the newest of each key is to be the last in the journal, too */
    if (v->listed || journal_check(s->journal, bytes_held(s, v), JOURNAL_FREES) != 0)
        return;
    v->again_lsn = journal_next_lsn(s->journal);
    pages = append_pages(s, v);
    objects = append_objects(s, v);
    hints = append_hints(s, v);
    v->again_end = hints != 0 ? hints : objects != 0 ? objects : pages;
    journal_kick(s->journal); /* there may be nothing else to write */
}

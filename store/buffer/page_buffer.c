/* The write buffer for collection pages. See page_buffer.h. */
#include "store/buffer/page_buffer.h"

#include "base/check.h"
#include "base/err.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/varint.h"

#include <stdlib.h>

/* The treap: a search tree by key, and a heap by priority. */

static bool is_before(const struct buffered_page *a, const struct buffered_page *b)
{
    return page_key_compare(a->key, b->key) < 0;
}

static struct buffered_page **link_to(struct page_buffer *b, const struct buffered_page *e)
{
    return e->parent == NULL      ? &b->root
           : e->parent->left == e ? &e->parent->left
                                  : &e->parent->right;
}

static void rotate_up(struct page_buffer *b, struct buffered_page *e)
{
    struct buffered_page *parent = e->parent, **inner = parent->left == e ? &e->right : &e->left;

    *link_to(b, e) = *inner;
    if (*inner != NULL)
        (*inner)->parent = parent;
    *link_to(b, parent) = e;
    e->parent = parent->parent;
    parent->parent = e;
    *inner = parent;
}

static void link_entry(struct page_buffer *b, struct buffered_page *e)
{
    struct buffered_page **at = &b->root;

    for (e->parent = NULL; *at != NULL; at = is_before(e, *at) ? &(*at)->left : &(*at)->right)
        e->parent = *at;
    e->left = e->right = NULL;
    *at = e;
    while (e->parent != NULL && e->parent->priority < e->priority)
        rotate_up(b, e);
}

/* It needs no search, which would miss the CPU's cache at most levels. */
static void unlink_entry(struct page_buffer *b, const struct buffered_page *e)
{
    while (e->left != NULL && e->right != NULL)
        rotate_up(b, e->left->priority > e->right->priority ? e->left : e->right);
    struct buffered_page *child = e->left != NULL ? e->left : e->right;

    *link_to(b, e) = child;
    if (child != NULL)
        child->parent = e->parent;
}

const struct buffered_page *page_buffer_seek(const struct page_buffer *b,
                                             const uint8_t key[PAGE_KEY], bool after)
{
    const struct buffered_page *first = NULL;

    for (const struct buffered_page *e = b->root; e != NULL;) {
        int order = memcmp(e->key, key, PAGE_KEY);

        if (after ? order > 0 : order >= 0) {
            first = e;
            e = e->left;
        } else {
            e = e->right;
        }
    }
    return first;
}

/* The entries. */

static struct buffered_page *entry_of(const struct wbuf_entry *e)
{
    return e != NULL ? (struct buffered_page *)(void *)e->data : NULL;
}

/* A write buffer hashes only the position, which all pages of a collection share. */
static struct position hash_key(const uint8_t key[PAGE_KEY])
{
    const struct hash128 hash = hash128(key, PAGE_KEY);
    struct position pos;

    store_le64(store_le64(pos.b, hash.high), hash.low);
    return pos;
}

const struct buffered_page *page_buffer_find(const struct page_buffer *b,
                                             const uint8_t key[PAGE_KEY])
{
    if (b->entries.count == 0)
        return NULL;
    const struct position hash = hash_key(key);

    return entry_of(wbuf_find(&b->entries, &hash, slice_of(key, PAGE_KEY)));
}

const struct buffered_page *page_buffer_next(const struct page_buffer *b, uint32_t *cursor)
{
    return entry_of(wbuf_next(&b->entries, cursor));
}

/* An entry is put only once, so it never moves. */
static struct buffered_page *find_or_add(struct page_buffer *b, const uint8_t key[PAGE_KEY])
{
    const struct position hash = hash_key(key);
    const struct wbuf_entry *e = wbuf_find(&b->entries, &hash, slice_of(key, PAGE_KEY));

    if (e != NULL)
        return entry_of(e);
    /* Clients cannot predict the seed, so they cannot unbalance the tree. */
    struct buffered_page added = {.priority = (uint32_t)hash64_seed(key, PAGE_KEY, (uintptr_t)b)};

    memcpy(added.key, key, PAGE_KEY);
    if (wbuf_put(&b->entries, &hash, slice_of(&added, sizeof added), 0, PAGE_KEY) != 0)
        return NULL;
    return entry_of(wbuf_find(&b->entries, &hash, slice_of(key, PAGE_KEY)));
}

const struct buffered_page *page_buffer_set(struct page_buffer *b, const uint8_t key[PAGE_KEY],
                                            const struct slice *page)
{
    size_t len = page != NULL ? page->len : 0;
    uint8_t *copy = page != NULL ? malloc(max_u64(len, 1)) : NULL;
    struct buffered_page *e = page == NULL || copy != NULL ? find_or_add(b, key) : NULL;

    if (e == NULL) {
        free(copy);
        return NULL;
    }
    if (len > 0)
        memcpy(copy, page->data, len);
    if (e->page == NULL && copy != NULL)
        link_entry(b, e);
    else if (e->page != NULL && copy == NULL)
        unlink_entry(b, e);
    b->page_bytes += len - e->len;
    b->entries.bytes += len - e->len;
    b->entries.pool->used += len - e->len;
    free(e->page);
    e->page = copy;
    e->len = (uint32_t)len;
    return e;
}

int page_buffer_merge(struct page_buffer *b, const struct page_buffer *newer)
{
    const struct buffered_page *e;

    for (uint32_t cursor = 0; (e = page_buffer_next(newer, &cursor)) != NULL;) {
        const struct slice page = slice_of(e->page, e->len);

        if (page_buffer_set(b, e->key, e->page != NULL ? &page : NULL) == NULL)
            return -ERR_NOMEM;
    }
    return 0;
}

void page_buffer_clear(struct page_buffer *b)
{
    /* Rotations flatten the tree, so that the traversal needs no stack. */
    while (b->root != NULL) {
        struct buffered_page *e = b->root;

        if (e->left != NULL) {
            b->root = e->left;
            e->left = b->root->right;
            b->root->right = e;
        } else {
            b->root = e->right;
            b->page_bytes -= e->len;
            free(e->page);
        }
    }
    ASSERT(b->page_bytes == 0);
    wbuf_clear(&b->entries);
}

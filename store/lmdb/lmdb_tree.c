/* The trees of an LMDB data file, page by page. See lmdb_tree.h. Pages are as lmdb_page.h has them;
 * lmdb_file.c looks at the meta pages first.
 *
 *   tree     4  2 flags   6  2 depth   8  8 branch pages   16  8 leaf pages   24  8 pages of large values
 *            32  8 entries   40  8 root (all ones: none) */
#include "store/lmdb/lmdb_tree.h"

#include "base/buf.h"
#include "base/check.h"
#include "base/err.h"
#include "store/fs/file.h"
#include "store/lmdb/lmdb_entry.h"
#include "store/lmdb/lmdb_page.h"
#include "store/lmdb/page_read.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    TREES = 16,
    ADVICE_PAGES = 32, /* the kernel may ignore the rest of a longer advice */
    /* In one call: */
    PUNCHES_MOST = 8192,
    SEEKS_MOST = 16 * PUNCHES_MOST,
    QUICK_PAGES = 1 << 18,
};

/* A page that is still to be looked at. */
struct todo {
    uint64_t number;
    uint32_t depth; /* 1: a leaf */
};

struct check {
    int fd;
    uint32_t page_bytes;
    uint64_t pages;   /* of the snapshot */
    uint64_t written; /* of the file */
    uint8_t *page;    /* the present one */
    uint8_t *used;    /* a bit for each page */
    struct todo *todo;
    size_t count, capacity;
    struct tree trees[TREES];
    uint32_t tree_count;
    struct tree found; /* what has been counted of the present one */
    bool free_list;    /* the present one is that of the free pages */

    /* For lmdb_tree_punch(). */
    uint8_t *spare;    /* a bit for each page that may become a hole; NULL in a mere check */
    uint64_t keep;     /* so many further free pages may not */
    uint64_t newest;   /* the first transaction whose freed pages stay, */
    uint64_t freer;    /* and the one that has freed the pages of the present row */
    uint64_t listed;   /* free pages */
    bool quick;        /* see lmdb_tree.h */
    bool skims;        /* only find out which pages are in use, */
    bool skips_leaves; /* and the leaves of the present tree name none */
};

/* Nobody else may have any of these pages. */
static int take(struct check *c, uint64_t number, uint64_t count)
{
    if (number < METAS || number >= c->pages || count > c->pages - number)
        return -ERR_CORRUPT;
    for (uint64_t i = number; i < number + count; i++) {
        uint8_t bit = (uint8_t)(1 << i % 8);

        if (c->used[i / 8] & bit)
            return -ERR_CORRUPT;
        c->used[i / 8] |= bit;
    }
    return 0;
}

static int read_at(const struct check *c, void *out, size_t len, uint64_t page)
{
    size_t got = 0;
    int err = file_read_at(c->fd, out, len, page * c->page_bytes, &got);

    if (err == -ERR_IO && page_read_retry(c->fd, page * c->page_bytes, len))
        err = file_read_at(c->fd, out, len, page * c->page_bytes, &got);
    return err == 0 && got == len ? 0 : -ERR_CORRUPT; /* the disk may not give it */
}

static int add(struct check *c, uint64_t number, uint32_t depth)
{
    int err = take(c, number, 1);

    if (err == 0 && c->count == c->capacity && !ARRAY_GROW(c->todo, c->capacity, 1024))
        return -ERR_NOMEM;
    if (err == 0)
        c->todo[c->count++] = (struct todo){number, depth};
    return err;
}

/* ---- is it sound? ---- */

static int check_large(struct check *c, uint64_t number, uint64_t bytes)
{
    uint64_t needed = (HEADER - 1 + bytes) / c->page_bytes + 1;
    uint8_t header[HEADER];

    if (c->skims) /* the header may claim further pages, but they hold nothing */
        return take(c, number, needed);
    int err = number < c->pages ? read_at(c, header, sizeof header, number) : -ERR_CORRUPT;

    if (err != 0)
        return err;
    uint32_t pages = load32(header + 12);

    if (load64(header) != number || load16(header + 10) != LARGE || pages < needed ||
        number + pages > c->written)
        return -ERR_CORRUPT;
    c->found.large += pages;
    return take(c, number, pages);
}

/* A row's numbers descend. So only one number fits between two that are two apart, and damage to it would show. */
static bool is_between_neighbours(const uint8_t *value, uint64_t i)
{
    const uint8_t *entry = value + 8 * i;

    return i > 1 && i < load64(value) && load64(entry - 8) == load64(entry) + 1 &&
           load64(entry + 8) == load64(entry) - 1;
}

/* A row of the tree of free pages: how many, and which. */
static int check_free(struct check *c, const uint8_t *value, uint64_t bytes)
{
    uint64_t count = bytes < 8 ? 0 : load64(value);
    int err = bytes >= 8 && bytes % 8 == 0 && count < bytes / 8 ? 0 : -ERR_CORRUPT;

    for (uint64_t i = 1; err == 0 && i <= count; i++)
        err = take(c, load64(value + 8 * i), 1);
    c->listed += count;
    /* LMDB uses the oldest row first, and a row from its end. The older meta page needs what the newest has freed. */
    for (uint64_t i = count; err == 0 && c->spare != NULL && c->freer < c->newest && i > 0; i--) {
        uint64_t page = load64(value + 8 * i);

        if (c->keep > 0)
            c->keep--;
        else if (!c->quick || is_between_neighbours(value, i))
            c->spare[page / 8] |= (uint8_t)(1 << page % 8);
    }
    return err;
}

/* The same of a row that is so long that it has pages of its own. */
static int check_free_large(struct check *c, uint64_t number, uint64_t bytes)
{
    uint8_t *value = bytes < c->pages * c->page_bytes ? malloc(bytes) : NULL;
    size_t got = 0;
    int err = value == NULL
                  ? -ERR_CORRUPT
                  : file_read_at(c->fd, value, bytes, number * c->page_bytes + HEADER, &got);

    if (err == 0)
        err = got == bytes ? check_free(c, value, bytes) : -ERR_CORRUPT;
    free(value);
    return err;
}

static int check_value(struct check *c, const struct entry *e)
{
    c->freer = e->key.len == 8 ? load64(e->key.data) : UINT64_MAX;
    if (e->flags == BIG_VALUE) {
        uint64_t number = load64(e->value);
        int err = check_large(c, number, e->bytes);

        return err == 0 && c->free_list ? check_free_large(c, number, e->bytes) : err;
    }
    if (e->flags == SUB_TREE && e->bytes == TREE && c->tree_count < TREES) {
        memcpy(&c->trees[c->tree_count++], e->value, TREE);
        return 0;
    }
    if (e->flags != 0)
        return -ERR_CORRUPT;
    return c->free_list ? check_free(c, e->value, e->bytes) : 0;
}

/* Start the reads of all pages to which the present one leads, so that the check does not wait for each alone. */
static void announce_children(const struct check *c, uint32_t places_end, bool leaf)
{
    uint64_t first = 0, count = 0;

    for (uint32_t place = HEADER; place <= places_end; place += 2) {
        uint64_t number = 0;
        struct entry e = {0};

        if (place < places_end) {
            if (entry_at(c->page, c->page_bytes, load16(c->page + place), leaf, &e) != 0 ||
                (leaf && e.flags != BIG_VALUE))
                continue;
            number = leaf ? load64(e.value) : e.below;
        }
        if (count > 0 && (number != first + count || count == ADVICE_PAGES)) {
            posix_fadvise(c->fd, (off_t)(first * c->page_bytes), (off_t)(count * c->page_bytes),
                          POSIX_FADV_WILLNEED);
            count = 0;
        }
        if (number < c->pages && count++ == 0)
            first = number;
    }
}

static int check_page(struct check *c, struct todo t)
{
    if (t.depth == 1 && c->skips_leaves) {
        c->found.leaves++;
        return 0;
    }
    int err = read_at(c, c->page, c->page_bytes, t.number);

    if (err != 0)
        return err;
    uint32_t end = load16(c->page + 12), begin = load16(c->page + 14), room = 0;
    bool leaf = t.depth == 1;

    if (load64(c->page) != t.number || load16(c->page + 10) != (leaf ? LEAF : BRANCH) ||
        end <= HEADER || end % 2 != 0 || end > begin || begin > c->page_bytes)
        return -ERR_CORRUPT;
    if (leaf ? !c->skims : t.depth > 2 || !c->skips_leaves)
        announce_children(c, end, leaf);
    for (uint32_t place = HEADER; err == 0 && place < end; place += 2) {
        /* The pages below a branch go onto a stack, so this visits the rows in their order. */
        uint32_t at = load16(c->page + (leaf ? place : HEADER + end - 2 - place));
        struct entry e = {0};

        err = at < begin ? -ERR_CORRUPT : entry_at(c->page, c->page_bytes, at, leaf, &e);
        if (err == 0)
            err = leaf ? check_value(c, &e) : add(c, e.below, t.depth - 1);
        c->found.entries += leaf;
        room += e.room;
    }
    *(leaf ? &c->found.leaves : &c->found.branches) += 1;
    return err != 0 ? err : room == c->page_bytes - begin ? 0 : -ERR_CORRUPT;
}

static int begin_tree(struct check *c, const struct tree *t)
{
    c->found = (struct tree){.pad = t->pad, .flags = t->flags, .depth = t->depth, .root = t->root};
    c->count = 0;
    if (t->depth > DEPTH || (t->depth == 0) != (t->root == UINT64_MAX))
        return -ERR_CORRUPT;
    return t->depth > 0 ? add(c, t->root, t->depth) : 0;
}

static int end_tree(struct check *c, const struct tree *t)
{
    if (c->skims) { /* it has not counted these */
        c->found.large = t->large;
        c->found.entries = t->entries;
    }
    return memcmp(&c->found, t, sizeof *t) == 0 ? 0 : -ERR_CORRUPT;
}

static int check_tree(struct check *c, const struct tree *t)
{
    int err = begin_tree(c, t);

    while (err == 0 && c->count > 0)
        err = check_page(c, c->todo[--c->count]);
    return err != 0 ? err : end_tree(c, t);
}

static uint64_t newest_txn(const struct check *c)
{
    uint8_t txn[METAS][8] = {{0}};

    for (uint32_t i = 0; i < METAS; i++) {
        size_t got = 0;

        file_read_at(c->fd, txn[i], sizeof txn[i], i * (uint64_t)c->page_bytes + META_END - 8,
                     &got);
    }
    return load64(txn[0]) > load64(txn[1]) ? load64(txn[0]) : load64(txn[1]);
}

/* Find the meta page of the snapshot, and its two trees. The page may be damaged like any other. */
static int read_meta(struct check *c, uint64_t txn)
{
    uint8_t meta[META_END];
    struct stat st;
    size_t got = 0;
    int err = fstat(c->fd, &st) != 0 ? -ERR_IO : file_read_at(c->fd, meta, sizeof meta, 0, &got);

    if (err != 0 || got < sizeof meta)
        return err != 0 ? err : -ERR_CORRUPT;
    c->page_bytes = load32(meta + META_TREES);
    if (c->page_bytes < sizeof meta || c->page_bytes > PAGE_MOST)
        return -ERR_CORRUPT;
    if (txn == LMDB_TREE_NEWEST)
        txn = newest_txn(c);
    err = read_at(c, meta, sizeof meta, txn % METAS);
    if (err != 0)
        return err;
    if (load64(meta + META_END - 8) != txn)
        return -ERR_AGAIN;
    c->pages = load64(meta + META_END - 16) + 1;
    c->written = (uint64_t)st.st_size / c->page_bytes;
    if (c->pages < METAS || c->pages > c->written + LMDB_TREE_UNWRITTEN)
        return -ERR_CORRUPT;
    memcpy(c->trees, meta + META_TREES, 2 * TREE);
    c->tree_count = 2;
    c->page = malloc(c->page_bytes);
    return c->page == NULL ? -ERR_NOMEM : 0;
}

static int begin(struct check *c, uint64_t txn)
{
    int err = read_meta(c, txn);

    if (err == 0 && (c->used = calloc(1, c->pages / 8 + 1)) == NULL)
        return -ERR_NOMEM;
    return err;
}

static void end(struct check *c)
{
    free(c->page);
    free(c->used);
    free(c->spare);
    free(c->todo);
}

struct lmdb_tree_walk {
    struct check check;
    uint32_t tree;
};

int lmdb_tree_walk_open(int fd, uint64_t txn, struct lmdb_tree_walk **out)
{
    struct lmdb_tree_walk *w = *out = calloc(1, sizeof *w);

    if (w == NULL)
        return -ERR_NOMEM;
    w->check = (struct check){.fd = fd, .free_list = true};
    int err = begin(&w->check, txn);

    return err != 0 ? err : begin_tree(&w->check, &w->check.trees[0]);
}

int lmdb_tree_walk_step(struct lmdb_tree_walk *w, uint64_t pages)
{
    struct check *c = &w->check;
    int err = 0;

    ASSERT(w->tree < c->tree_count);
    for (uint64_t done = 0; err == 0 && done < pages; done++) {
        uint64_t large = c->found.large;

        if (c->count > 0) {
            err = check_page(c, c->todo[--c->count]);
            done += c->found.large - large;
            continue;
        }
        if ((err = end_tree(c, &c->trees[w->tree])) != 0 || ++w->tree == c->tree_count)
            return err;
        c->free_list = false;
        err = begin_tree(c, &c->trees[w->tree]);
    }
    return err != 0 ? err : 1;
}

void lmdb_tree_walk_close(struct lmdb_tree_walk *w)
{
    if (w != NULL)
        end(&w->check);
    free(w);
}

int lmdb_tree_check(int fd, uint64_t txn)
{
    struct lmdb_tree_walk *w;
    int err = lmdb_tree_walk_open(fd, txn, &w);

    err = err != 0 ? err : lmdb_tree_walk_step(w, UINT64_MAX);
    lmdb_tree_walk_close(w);
    return err;
}

/* ---- holes in place of free pages ---- */

static bool is_spare(const struct check *c, uint64_t page)
{
    return page < c->pages && (c->spare[page / 8] >> page % 8 & 1);
}

/* Do the free pages and the trees' counts add up to the file? An outdated page of the free list would hardly pass this. */
static bool counts_add_up(const struct check *c)
{
    uint64_t pages = METAS + c->listed;

    for (const struct tree *t = c->trees; t < c->trees + c->tree_count; t++)
        pages += t->branches + t->leaves + t->large;
    return pages == c->pages;
}

/* The free list has no checksum, so a flipped bit there can name a page in use. That page is then taken twice. */
static int skim_trees(struct check *c)
{
    int err = 0;

    c->free_list = false;
    c->skims = true;
    for (uint32_t i = 1; err == 0 && i < c->tree_count; i++) {
        /* The leaves of the main tree name the other trees. */
        if (i == 2 && c->quick && counts_add_up(c))
            break;
        c->skips_leaves = i > 1 && c->trees[i].large == 0;
        err = check_tree(c, &c->trees[i]);
    }
    return err;
}

static bool find_spare(const struct check *c, uint64_t *page)
{
    while (*page < c->pages && !is_spare(c, *page))
        *page += c->spare[*page / 8] == 0 ? 8 - *page % 8 : 1;
    return *page < c->pages;
}

static int punch_runs(struct check *c, uint64_t *page)
{
    uint64_t pages_left = c->quick ? QUICK_PAGES : UINT64_MAX;

    for (unsigned punches = 0, seeks = 0; find_spare(c, page); seeks++) {
        uint64_t first = *page;

        if (punches == PUNCHES_MOST || seeks == SEEKS_MOST || pages_left == 0)
            return -ERR_AGAIN;
        while (is_spare(c, *page) && *page - first < pages_left)
            ++*page;
        off_t from = (off_t)(first * c->page_bytes), to = (off_t)(*page * c->page_bytes);
        off_t data = lseek(c->fd, from, SEEK_DATA);

        if (data < 0 || data >= to)
            continue;
        int err = punches == 0 ? skim_trees(c) : 0;

        if (err != 0)
            return err;
        if (fallocate(c->fd, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, from, to - from) != 0)
            return -ERR_IO;
        punches++;
        pages_left -= *page - first;
    }
    return 0;
}

int lmdb_tree_punch(int fd, uint64_t txn, uint64_t keep_bytes, bool quick, uint64_t *page)
{
    struct check c = {.fd = fd, .free_list = true, .quick = quick};
    int err = begin(&c, LMDB_TREE_NEWEST);

    if (err == 0 && (c.spare = calloc(1, c.pages / 8 + 1)) == NULL)
        err = -ERR_NOMEM;
    if (err == 0) {
        c.keep = keep_bytes / c.page_bytes;
        c.newest = txn == LMDB_TREE_NEWEST ? newest_txn(&c) : txn;
        err = check_tree(&c, &c.trees[0]);
    }
    if (err == 0)
        err = punch_runs(&c, page);
    end(&c);
    return err;
}

/* Finds the leaves of a damaged file, and reads them. See lmdb_salvage.h.
 *
 * A flipped bit in a page number leads to a page that has another owner, and leaves the right page without one. So a first
 * walk counts the claims on each page, and a second one settles the disputes and lists the leaves. */
#include "store/lmdb/lmdb_salvage.h"

#include "base/bitflip.h"
#include "base/buf.h"
#include "base/number.h"
#include "core/limits.h"
#include "store/fs/file.h"
#include "store/lmdb/lmdb_entry.h"

#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { FREE_LIST = LMDB_DBS, MAIN, TABLES };
enum mark { FREE = 1, CLAIMED = 2, DISPUTED = 4, VISITED = 8 };
enum { INTEGER_KEYS = 8, KEY_FLAGS = 0x7f, PAGE_LEAST = 512, VALUE_MOST = 2 * LIMIT_DATA_ROW };

struct meta {
    uint8_t header[HEADER], magic[4], unused[20];
    struct tree free_list, main;
    uint64_t last_page, txn;
};

static_assert(sizeof(struct meta) == META_END, "LMDB's meta page");

struct page {
    uint64_t number;
    uint32_t size, count;
    uint8_t bytes[];
};

struct table {
    struct tree tree;
    bool exists, lost_pages;
    uint64_t rows;
    uint64_t *leaves;
    size_t count, capacity, last_found;
};

struct lmdb_salvage {
    int fd, error;
    uint32_t page_bytes;
    uint64_t pages;
    uint8_t *marks;
    uint64_t last_freer; /* the transaction of the last row in the free list */
    bool settles;        /* in the second walk */
    bool damaged, may_be_older, misleads;
    struct table tables[TABLES];
    struct page *found; /* the last leaf of lmdb_salvage_find() */
};

/* What the parent says about a page. Empty keys are no bounds. */
struct link {
    uint64_t number;
    uint32_t depth; /* 1: a leaf */
    struct slice lower, upper;
};

/* Pages. */

static bool read_bytes(const struct lmdb_salvage *f, uint64_t page, size_t offset, void *out,
                       size_t len)
{
    size_t got = 0;

    return page < f->pages &&
           file_read_at(f->fd, out, len, page * f->page_bytes + offset, &got) == 0 && got == len;
}

static uint32_t place_of(const struct page *p, size_t index)
{
    return load16(p->bytes + HEADER + 2 * index);
}

/* The unused middle of a page may hold deleted rows. */
static bool entry_of(const struct page *p, size_t index, struct entry *e)
{
    return index < p->count && place_of(p, index) >= load16(p->bytes + 14) &&
           entry_at(p->bytes, p->size, place_of(p, index), !is_branch(p->bytes), e) == 0;
}

static bool parse_header(struct page *p)
{
    uint32_t kind = load16(p->bytes + 10), end = load16(p->bytes + 12),
             begin = load16(p->bytes + 14);
    bool sound = load64(p->bytes) == p->number && (kind == LEAF || kind == BRANCH) &&
                 end > HEADER && end % 2 == 0 && end <= begin && begin < p->size;

    p->count = sound ? (end - HEADER) / 2 : 0;
    return sound;
}

/* Entries fill the page without an overlap if each one ends where another begins. */
static bool is_well_formed(void *arg)
{
    struct page *p = arg;
    uint64_t begin = load16(p->bytes + 14), sum = p->size - begin,
             squares = sum * (p->size + begin);
    struct entry e;

    if (!parse_header(p))
        return false;
    for (size_t i = 0; i < p->count; i++) {
        if (!entry_of(p, i, &e))
            return false;
        sum -= e.room;
        squares -= (uint64_t)e.room * (2 * place_of(p, i) + e.room);
    }
    return sum == 0 && squares == 0;
}

/* The caller frees it. NULL if it is no page of a tree. */
static struct page *load_page(struct lmdb_salvage *f, uint64_t number)
{
    struct page *p = malloc(sizeof *p + f->page_bytes);

    if (p == NULL) {
        f->error = -ERR_NOMEM;
        return NULL;
    }
    *p = (struct page){.number = number, .size = f->page_bytes};
    bool readable = number >= METAS && read_bytes(f, number, 0, p->bytes, p->size);

    if (readable && is_well_formed(p))
        return p;
    f->damaged = true;
    if (readable &&
        (bitflip_correct(p->bytes, p->count > 0 ? p->size : HEADER, is_well_formed, p) ||
         parse_header(p)))
        return p;
    free(p);
    return NULL;
}

/* Claims. */

static unsigned marks_of(const struct lmdb_salvage *f, uint64_t number)
{
    return number >= METAS && number < f->pages ? f->marks[number / 2] >> number % 2 * 4 & 15
                                                : CLAIMED | DISPUTED | VISITED;
}

static void mark(struct lmdb_salvage *f, uint64_t number, unsigned marks)
{
    if (number < f->pages)
        f->marks[number / 2] |= (uint8_t)(marks << number % 2 * 4);
}

/* True for the first claim. */
static bool claim(struct lmdb_salvage *f, uint64_t number)
{
    bool first = !(marks_of(f, number) & CLAIMED);

    mark(f, number, first ? CLAIMED : DISPUTED);
    return first;
}

static bool names_free_page(const struct lmdb_salvage *f, const struct page *p,
                            const struct entry *e)
{
    if (is_branch(p->bytes))
        return marks_of(f, e->below) & FREE;
    return e->flags == SUB_TREE && e->bytes == TREE &&
           marks_of(f, load64(e->value + offsetof(struct tree, root))) & FREE;
}

/* Does the first or the last path from a page reach a leaf at this depth? An unreadable page proves nothing. */
static bool may_have_depth(struct lmdb_salvage *f, uint64_t number, uint32_t depth, bool last)
{
    bool possible = depth <= DEPTH;

    for (struct page *p; possible && depth > 0 && (p = load_page(f, number)) != NULL; depth--) {
        struct entry e;

        possible = is_branch(p->bytes) == (depth > 1);
        number = entry_of(p, last ? p->count - 1 : 0, &e) ? e.below : 0;
        free(p);
    }
    return possible;
}

static bool fits(struct lmdb_salvage *f, const struct table *t, const struct link *link,
                 uint64_t number)
{
    struct page *p = load_page(f, number);
    struct entry e;
    bool fits = p != NULL && entry_of(p, p->count / 2, &e) &&
                slice_compare(e.key, link->lower) >= 0 &&
                (link->upper.len == 0 || slice_compare(e.key, link->upper) < 0) &&
                (e.flags == SUB_TREE) == (t == &f->tables[MAIN]) &&
                (t->tree.depth > 1 || p->count == t->tree.entries);

    for (size_t i = 0; fits && entry_of(p, i, &e); i++)
        fits = !names_free_page(f, p, &e);
    free(p);
    return fits && (may_have_depth(f, number, link->depth, false) ||
                    may_have_depth(f, number, link->depth, true));
}

/* The page that a link means, or 0. If two fit, one may be an older version of the other, so it takes neither.
 * A link that leads to a descendant of the right page causes no dispute, because it hides the other claim. */
static uint64_t settle(struct lmdb_salvage *f, const struct table *t, const struct link *link)
{
    bool disputed = marks_of(f, link->number) & DISPUTED;

    if (!disputed && link->depth == 1 && t != &f->tables[MAIN])
        return link->number;
    uint64_t chosen = link->number;
    unsigned fitting = fits(f, t, link, chosen);

    for (unsigned bit = 0; bit < 64; bit++) {
        uint64_t other = link->number ^ UINT64_C(1) << bit;

        if (marks_of(f, other) == 0 && fits(f, t, link, other)) {
            chosen = other;
            fitting++;
        }
    }
    return fitting == 1 ? chosen : disputed ? 0 : link->number;
}

static void add_leaf(struct lmdb_salvage *f, struct table *t, const struct page *p)
{
    struct entry e;

    for (size_t i = 0; !f->settles && i < p->count; i++)
        if (entry_of(p, i, &e) && e.flags & BIG_VALUE)
            claim(f, load64(e.value));
    t->rows += p->count;
    if (t->count == t->capacity && !ARRAY_GROW(t->leaves, t->capacity, 16))
        f->error = -ERR_NOMEM;
    else
        t->leaves[t->count++] = p->number;
}

/* The page behind a link, or NULL if it is lost or has been entered before. */
static struct page *enter(struct lmdb_salvage *f, struct table *t, const struct link *link)
{
    uint64_t number = f->settles ? settle(f, t, link) : link->number;
    bool is_new = f->settles ? !(marks_of(f, number) & VISITED) : claim(f, number);
    struct page *p = is_new ? load_page(f, number) : NULL;

    mark(f, number, f->settles ? VISITED : p == NULL ? DISPUTED : 0);
    t->lost_pages |= p == NULL;
    if (p != NULL && !is_branch(p->bytes))
        add_leaf(f, t, p);
    return p;
}

static void list_leaves(struct lmdb_salvage *f, struct table *t)
{
    struct step {
        struct link link;
        struct page *page;
        size_t next;
    } path[DEPTH] = {{.link = {.number = t->tree.root, .depth = t->tree.depth}}};

    t->rows = t->count = 0;
    t->lost_pages = false;
    if ((t->tree.depth == 0) + (t->tree.entries == 0) + (t->tree.root == UINT64_MAX) >= 2)
        return;
    path[0].page = enter(f, t, &path[0].link);
    for (size_t len = 1; len > 0;) {
        struct step *s = &path[len - 1];
        struct entry e, after;

        if (s->page == NULL || !is_branch(s->page->bytes) || s->next == s->page->count) {
            free(path[--len].page);
        } else if (entry_of(s->page, s->next++, &e) && len < DEPTH) {
            struct link link = {e.below, s->link.depth - 1, s->next > 1 ? e.key : s->link.lower,
                                entry_of(s->page, s->next, &after) ? after.key : s->link.upper};

            path[len++] = (struct step){.link = link, .page = enter(f, t, &link)};
        } else {
            t->lost_pages = true;
        }
    }
    /* One of these counts alone may be damaged itself. */
    t->lost_pages |= t->count < t->tree.leaves && t->rows < t->tree.entries;
    f->damaged |= t->lost_pages;
}

/* Rows. */

/* The first page of a large value. Its owner verifies the content, so a wrong guess does no harm. */
static uint64_t first_page_of(const struct lmdb_salvage *f, const struct entry *e,
                              bool prefers_unclaimed)
{
    uint64_t number = load64(e->value);
    uint8_t header[HEADER];

    for (unsigned bit = 0; prefers_unclaimed && bit < 64; bit++) {
        uint64_t other = number ^ UINT64_C(1) << bit;

        if (marks_of(f, other) == 0 && read_bytes(f, other, 0, header, HEADER) &&
            load64(header) == other && load16(header + 10) == LARGE)
            return other;
    }
    return number;
}

static int pass_row(const struct lmdb_salvage *f, const struct entry *e, lmdb_salvage_fn *each,
                    void *arg)
{
    if (!(e->flags & BIG_VALUE))
        return each(arg, e->key, slice_of(e->value, e->bytes));
    size_t len = e->bytes <= VALUE_MOST ? e->bytes : 0;
    uint8_t *value = malloc(len + 1);

    if (value == NULL)
        return -ERR_NOMEM;
    /* A free page may hold an older value of the same key. */
    bool is_read = !(marks_of(f, load64(e->value)) & FREE) &&
                   read_bytes(f, load64(e->value), HEADER, value, len);
    int err = each(arg, e->key, slice_of(value, is_read ? len : 0));

    free(value);
    return err;
}

static int scan(struct lmdb_salvage *f, const struct table *t, lmdb_salvage_fn *each, void *arg)
{
    bool lost = t->lost_pages;
    int err = 0;

    for (size_t leaf = 0; err == 0 && leaf < t->count; leaf++) {
        struct page *p = load_page(f, t->leaves[leaf]);
        struct entry e;

        lost |= p == NULL || !is_well_formed(p);
        for (size_t i = 0; err == 0 && p != NULL && i < p->count; i++)
            err = entry_of(p, i, &e) ? pass_row(f, &e, each, arg) : 0;
        free(p);
    }
    if (err == 0 && lost)
        err = each(arg, slice_str(""), slice_str(""));
    return err != 0 ? err : f->error;
}

int lmdb_salvage_scan(struct lmdb_salvage *f, enum lmdb_db db, lmdb_salvage_fn *each, void *arg)
{
    return scan(f, &f->tables[db], each, arg);
}

static const struct page *leaf_at(struct lmdb_salvage *f, const struct table *t, size_t leaf)
{
    static const struct page empty;

    if (leaf >= t->count)
        return &empty;
    if (f->found == NULL || f->found->number != t->leaves[leaf]) {
        free(f->found);
        f->found = load_page(f, t->leaves[leaf]);
    }
    return f->found != NULL ? f->found : &empty;
}

/* The leaf with a key's place, or a neighbour. It asks all keys of a leaf and no branch, so one damaged key cannot mislead it. */
static size_t find_leaf(struct lmdb_salvage *f, const struct table *t, struct slice key)
{
    size_t at = t->last_found;

    for (size_t low = 0, high = t->count; low < high; at = (low + high) / 2) {
        const struct page *p = leaf_at(f, t, at);
        size_t below = 0, above = 0;
        struct entry e;

        for (size_t i = 0; i < p->count; i++)
            if (entry_of(p, i, &e))
                ++*(slice_compare_short(e.key, key) < 0 ? &below : &above);
        if (below > 1 && above > 1)
            break;
        if (below > above)
            low = at + 1;
        else
            high = at;
    }
    return at - (at > 0 && at == t->count);
}

/* What a search assumes to be damaged. */
enum guess { GUESS_NOTHING, GUESS_KEY, GUESS_PAGE_NUMBER, GUESSES };

static bool read_candidate(const struct lmdb_salvage *f, const struct entry *e, enum guess guess,
                           struct slice key, uint8_t *out, size_t len)
{
    if (!(guess == GUESS_KEY ? bitflip_is_near(e->key, key) : slice_equal(e->key, key)))
        return false;
    if (e->flags & BIG_VALUE)
        return read_bytes(f, first_page_of(f, e, guess == GUESS_PAGE_NUMBER), HEADER, out, len);
    memcpy(out, e->value, min_u64(len, e->bytes));
    return true;
}

bool lmdb_salvage_find(struct lmdb_salvage *f, enum lmdb_db db, struct slice key, uint8_t *out,
                       size_t len, bool (*verify)(void *arg), void *arg)
{
    struct table *t = &f->tables[db];
    size_t at = t->last_found = find_leaf(f, t, key), nearby[] = {at, at - 1, at + 1};

    /* The last round only reads the likeliest again. */
    for (unsigned round = 0; round <= GUESSES; round++) {
        memset(out, 0, len);
        for (size_t n = 0; n < sizeof nearby / sizeof *nearby; n++) {
            const struct page *p = leaf_at(f, t, nearby[n]);
            struct entry e;

            for (size_t i = 0; i < p->count; i++)
                if (entry_of(p, i, &e) && read_candidate(f, &e, round % GUESSES, key, out, len) &&
                    verify(arg))
                    return true;
        }
        f->damaged = true;
    }
    return false;
}

/* The snapshot. */

struct free_list {
    struct lmdb_salvage *file;
    uint64_t other_root, last_txn;
    bool frees_other_root; /* in its last row */
};

static int claim_free_pages(void *arg, struct slice key, struct slice value)
{
    struct free_list *list = arg;
    uint64_t txn = key.len == 8 ? load64(key.data) : 0;

    list->file->damaged |= txn <= list->last_txn;
    list->last_txn = txn;
    list->frees_other_root = false;
    for (size_t i = 1; i < value.len / 8 && i <= load64(value.data); i++) {
        uint64_t number = load64(value.data + 8 * i);

        claim(list->file, number);
        mark(list->file, number, FREE);
        list->frees_other_root |= number == list->other_root;
    }
    return 0;
}

/* Start the first walk of a snapshot. Returns whether its transaction has replaced the other one's root. */
static bool read_free_list(struct lmdb_salvage *f, const struct meta *meta,
                           const struct meta *other)
{
    struct free_list list = {.file = f, .other_root = other->main.root};

    memset(f->marks, 0, f->pages / 2 + 1);
    f->damaged = (meta->free_list.flags & KEY_FLAGS) != INTEGER_KEYS || meta->main.flags != 0;
    f->tables[FREE_LIST].tree = meta->free_list;
    f->tables[MAIN].tree = meta->main;
    list_leaves(f, &f->tables[FREE_LIST]);
    f->error = scan(f, &f->tables[FREE_LIST], claim_free_pages, &list);
    f->damaged |= list.last_txn > meta->txn;
    f->last_freer = list.last_txn;
    return list.frees_other_root;
}

static bool read_meta(const struct lmdb_salvage *f, uint64_t page, struct meta *out)
{
    return read_bytes(f, page, 0, out, sizeof *out) &&
           bitflip_is_near(slice_of(out->magic, 4), slice_str("\xde\xc0\xef\xbe"));
}

/* When LMDB cannot write a meta page, it writes the new roots there with the page's old transaction number and old last
 * page. The free list of `lower` must have been read last. If a flipped bit in the number of a commit that succeeded
 * would leave the same bytes, this says no, because taking the older snapshot could lose rows. */
static bool is_failed_commit(const struct lmdb_salvage *f, const struct meta *lower,
                             const struct meta *higher)
{
    uint64_t failed = higher->txn + 1;

    if (lower->txn + 1 != higher->txn || f->last_freer != failed)
        return false;
    return __builtin_popcountll(lower->txn ^ failed) > 1 || lower->last_page < higher->last_page ||
           max_u64(lower->main.root, lower->free_list.root) > lower->last_page;
}

/* LMDB takes the higher transaction number, so a flipped bit there undoes a commit. The free lists show the true order. */
static void choose_snapshot(struct lmdb_salvage *f)
{
    struct meta meta[METAS] = {0};
    const bool readable[METAS] = {read_meta(f, 0, &meta[0]), read_meta(f, 1, &meta[1])};
    bool higher = meta[1].txn > meta[0].txn, newest = higher;

    f->may_be_older = !readable[0] || !readable[1];
    if (f->may_be_older)
        newest = readable[1];
    else if (!read_free_list(f, &meta[higher], &meta[!higher]) &&
             read_free_list(f, &meta[!higher], &meta[higher]) &&
             !is_failed_commit(f, &meta[!higher], &meta[higher]))
        newest = !higher;
    read_free_list(f, &meta[newest], &meta[!newest]);
    f->damaged |= f->may_be_older || meta[newest].txn != meta[!newest].txn + 1;
    f->misleads = newest != higher || meta[newest].txn % METAS != newest ||
                  marks_of(f, meta[newest].main.root) & FREE;
    f->damaged |= f->misleads;
}

/* The tree follows the name, wherever a damaged length says that the name ends. */
static int note_table(void *arg, struct slice key, struct slice value)
{
    struct lmdb_salvage *f = arg;

    for (enum lmdb_db db = 0; db < LMDB_DBS && value.data == key.data + key.len; db++) {
        struct slice name = slice_str(lmdb_db_name(db));

        if ((key.len + value.len + 1) / 2 != (name.len + TREE + 1) / 2 ||
            !bitflip_is_near(slice_of(key.data, name.len), name))
            continue;
        memcpy(&f->tables[db].tree, key.data + name.len, TREE);
        f->tables[db].exists = true;
        f->damaged |= !slice_equal(key, name) || f->tables[db].tree.flags != 0;
    }
    return 0;
}

static void walk_tables(struct lmdb_salvage *f)
{
    for (enum lmdb_db db = 0; db < LMDB_DBS; db++) {
        free(f->tables[db].leaves);
        f->tables[db] = (struct table){0};
    }
    list_leaves(f, &f->tables[MAIN]);
    f->error = scan(f, &f->tables[MAIN], note_table, f);
    for (enum lmdb_db db = 0; db < LMDB_DBS; db++)
        list_leaves(f, &f->tables[db]);
}

static uint32_t page_bytes_of(int fd)
{
    uint32_t bytes = 0;

    file_read_at(fd, &bytes, sizeof bytes, META_TREES, &(size_t){0});
    if (bytes >= PAGE_LEAST && bytes <= PAGE_MOST && (bytes & (bytes - 1)) == 0)
        return bytes;
    /* Earlier releases used the host's page size. The second meta page starts at the size that it states. */
    for (uint32_t size = FILE_PAGE; size <= PAGE_MOST; size *= 2)
        if (file_read_at(fd, &bytes, sizeof bytes, size + META_TREES, &(size_t){0}) == 0 &&
            bytes == size)
            return size;
    return FILE_PAGE;
}

static int open_snapshot(int fd, struct lmdb_salvage **out)
{
    struct lmdb_salvage *f = *out = calloc(1, sizeof *f);
    struct stat st;

    if (f == NULL)
        return -ERR_NOMEM;
    if (fd == 0 || fstat(fd, &st) != 0)
        return -ERR_CORRUPT;
    f->fd = fd;
    f->page_bytes = page_bytes_of(f->fd);
    f->pages = (uint64_t)st.st_size / f->page_bytes;
    if ((f->marks = malloc(f->pages / 2 + 1)) == NULL)
        return -ERR_NOMEM;
    choose_snapshot(f);
    return f->error;
}

bool lmdb_salvage_misleads(int fd)
{
    struct lmdb_salvage *f;
    bool misleads = open_snapshot(fd, &f) == 0 && !f->may_be_older && f->misleads;

    lmdb_salvage_close(f);
    return misleads;
}

int lmdb_salvage_open(const struct lmdb_ruin *ruin, struct lmdb_salvage **out)
{
    int err = open_snapshot(ruin->fd, out);
    struct lmdb_salvage *f = *out;

    if (err != 0)
        return err;
    walk_tables(f);
    f->settles = true;
    f->damaged |= !f->tables[LMDB_DATA].exists;
    if (f->damaged)
        walk_tables(f);
    return f->error == 0 && !f->tables[LMDB_DATA].exists ? -ERR_CORRUPT : f->error;
}

void lmdb_salvage_close(struct lmdb_salvage *f)
{
    if (f == NULL)
        return;
    for (size_t i = 0; i < TABLES; i++)
        free(f->tables[i].leaves);
    free(f->marks);
    free(f->found);
    free(f);
}

bool lmdb_salvage_is_damaged(const struct lmdb_salvage *f)
{
    return f->damaged;
}

bool lmdb_salvage_may_be_older(const struct lmdb_salvage *f)
{
    return f->may_be_older;
}

bool lmdb_salvage_has(const struct lmdb_salvage *f, enum lmdb_db db)
{
    return f->tables[db].exists;
}

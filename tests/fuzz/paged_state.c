/* The input serves as a page and as a state, as if their hashes were right, and as a signature and a diff. Random bytes
 * seldom get far, so it also says where to damage valid ones. Whatever is accepted is joined, read, changed and sent
 * as a patch. */
#include "tests/fuzz/paged_state.h"

#include "base/err.h"
#include "base/hash.h"
#include "base/rand.h"
#include "core/available/object/mergeable_resolve.h"
#include "core/available/object/object_patch.h"
#include "core/available/pages/page_diff.h"

enum { PAGES = 256, MEMBERS = 8, PENDING = 3, STEPS = 16 };

static struct page *pages[PAGES];
static uint32_t page_count, valid_pages;
static struct buf valid_state;

static int get_page(const struct page_store *store, const struct page_id *id, struct slice *bytes)
{
    (void)store;
    for (uint32_t i = 0; i < page_count; i++) {
        *bytes = pages[i]->bytes;
        if (page_id_equal(&pages[i]->id, id))
            return 0;
    }
    return -ERR_NOTFOUND;
}

static int put_page(const struct page_store *store, const struct page_id *id, struct slice bytes)
{
    int rc = page_count < PAGES ? page_decode(id, bytes, &pages[page_count]) : -ERR_DISKFULL;

    (void)store;
    page_count += rc == 0;
    return rc;
}

static struct page_cache cache;
static const struct page_store store = {
    .get = get_page, .put = put_page, .cache = &cache, .leaf_bytes = 128};

static void write_member(struct mergeable *s, uint8_t name)
{
    uint8_t score[8];

    s->write = (struct mergeable_write){{1 + name % 3, 1 + name}, 1000u + name, 1000};
    (name % 2 ? mergeable_assign : mergeable_increment)(s, MERGEABLE_ZSET, slice_of(&name, 1),
                                                        mergeable_score_bytes(name, score));
}

static void make_valid_state(void)
{
    struct mergeable s = {.store = &store};

    mergeable_make_paged(&s);
    for (unsigned i = 0; i < MEMBERS + PENDING; i++) {
        ASSERT(i != MEMBERS || mergeable_apply_edits(&store, s.paged->parts) == 1);
        write_member(&s, (uint8_t)i);
    }
    mergeable_finish_paged(&s, 0);
    ASSERT(mergeable_encode(&s, &valid_state) == 0);
    mergeable_free(&s);
    valid_pages = page_count;
}

static bool visit(void *arg, const struct mergeable_member *member)
{
    *(uint64_t *)arg +=
        hash64(member->name.data, member->name.len) + hash64(member->bytes.data, member->bytes.len);
    return true;
}

/* `root` replaces one of the state's, unless it is NULL. */
static void use_state(struct slice encoded, const struct page_id *root, bool joins)
{
    struct mergeable s = {.store = &store};
    struct mergeable_resolver resolver = {.state = &s};
    struct buf out = {0};
    uint64_t sum = 0;
    int rc = 0;

    mergeable_begin_paged(&s);
    mergeable_join(&s, encoded);
    if (root != NULL)
        (page_kind(root) == PAGE_SCORES ? &s.paged->parts->scores : &s.paged->parts->members)
            ->root = *root;
    if (joins)
        mergeable_join(&s, buf_slice(&valid_state));
    for (unsigned i = 0; rc == 0 && i < STEPS; i++)
        rc = mergeable_resolve_step(&resolver);
    if (rc == 1) {
        mergeable_visit_hashes(&s, 0, MEMBERS, visit, &sum);
        mergeable_visit_ranks(&s, 1, MEMBERS, visit, &sum);
        mergeable_count_before(&s, visit, &sum);
        write_member(&s, MEMBERS);
        mergeable_finish_paged(&s, 1000);
        if (mergeable_encode(&s, &out) == 0 && s.paged != NULL)
            mergeable_apply_edits(&store, s.paged->parts);
    }
    mergeable_resolve_free(&resolver);
    mergeable_free(&s);
    buf_free(&out);
}

static void apply_deferred(struct slice encoded)
{
    struct mergeable s = {.store = &store};
    struct mergeable_edit_reader edits;

    mergeable_defer_edits(&s, encoded, &edits);
    for (unsigned i = 0; i < STEPS && mergeable_apply_deferred(&s, &edits) == 0; i++)
        continue;
    mergeable_free(&edits.memory);
    mergeable_free(&s);
}

static struct slice damage(struct rand *r, struct slice valid)
{
    static struct buf copy;

    buf_clear(&copy);
    ASSERT(buf_append(&copy, valid.data, valid.len) == 0);
    for (uint64_t i = rand_below(r, 3); i < 3; i++) {
        uint8_t bit = (uint8_t)(1u << rand_below(r, 8));

        buf_head(&copy)[rand_below(r, valid.len)] ^= bit;
    }
    return buf_slice(&copy);
}

static void read_state(struct rand *r, struct slice encoded)
{
    static struct object patch, content;
    struct sibling write = {.dot = {1, 100}, .time = 2000, .value = encoded};
    struct buf out = {0};
    size_t edit_bytes;

    mergeable_peek_trees(encoded, &out, &edit_bytes);
    use_state(encoded, NULL, rand_below(r, 2));
    apply_deferred(encoded);
    buf_clear(&out);
    if (object_patch_encode(slice_str("key"), &write, &out) == 0) {
        ASSERT(object_open(&patch, buf_slice(&out)) == 0 && object_is_patch(&patch));
        if (object_patch_open(&patch, &content) == 0)
            use_state(content.first.value, NULL, true);
        patch.first.value = damage(r, patch.first.value);
        object_patch_open(&patch, &content);
    }
    buf_free(&out);
}

static void read_page(struct rand *r, struct slice bytes)
{
    struct slice rest = slice_of(bytes.data + 1, bytes.len - 1), last_key = slice_str("no entry");

    for (struct page_entry entry; page_entry_take(&rest, &entry);)
        last_key = entry.key;
    struct page_id id = page_id_of(bytes, last_key);

    if (put_page(&store, &id, bytes) == 0)
        use_state(buf_slice(&valid_state), &id, rand_below(r, 2));
}

static struct slice only_string(const struct buf *b)
{
    struct slice rest = buf_slice(b), string;

    ASSERT(varint_take_string(&rest, &string) && rest.len == 0);
    return string;
}

static void apply_diff(struct slice base, struct slice diff)
{
    struct buf page = {0};
    int rc = page_diff_apply(base, diff, &page);

    ASSERT(rc == 0 || rc == -ERR_CORRUPT);
    ASSERT(buf_len(&page) <= diff.len + (PAGE_ENTRIES + 1) * base.len);
    buf_free(&page);
}

static void answer_signature(struct rand *r, struct slice page, struct slice base,
                             struct slice signature)
{
    struct buf out = {0};

    ASSERT(page_diff_encode(page, signature, &out) == 0);
    struct slice diff = only_string(&out);

    ASSERT(diff.len <= page.len);
    apply_diff(base, diff);
    apply_diff(base, damage(r, diff));
    apply_diff(base, slice_of(diff.data, rand_below(r, diff.len)));
    buf_free(&out);
}

/* Short hashes can collide, so the result need not be the page. */
static void send_page(struct rand *r, struct slice page, struct slice base)
{
    struct buf out = {0};

    ASSERT(page_diff_sign(base, &out) == 0);
    struct slice signature = only_string(&out);

    answer_signature(r, page, base, signature);
    if (signature.len > 0)
        answer_signature(r, page, base, damage(r, signature));
    buf_free(&out);
}

static void read_diff(struct rand *r, struct slice input)
{
    struct slice valid = pages[rand_below(r, valid_pages)]->bytes;

    apply_diff(valid, input);
    apply_diff(slice_str(""), input);
    answer_signature(r, valid, valid, input);
    send_page(r, valid, valid);
    send_page(r, input, input);
}

void paged_state_fuzz(struct slice input)
{
    struct rand r;

    if (valid_pages == 0)
        make_valid_state();
    rand_seed(&r, hash64(input.data, input.len));
    read_page(&r, input);
    read_state(&r, input);
    read_diff(&r, input);
    read_page(&r, damage(&r, pages[rand_below(&r, valid_pages)]->bytes));
    read_state(&r, damage(&r, buf_slice(&valid_state)));
    while (page_count > valid_pages) {
        page_cache_evict(&cache, &pages[--page_count]->id);
        page_release(pages[page_count]);
    }
}

/* The diff of two trees rebuilds one from the other. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/err.h"
#include "base/hash.h"
#include "base/rand.h"
#include "core/available/pages/tree_diff.h"

enum { SLOTS = 65536, KEYS = 500, EDIT_BYTES = 14 };

static struct slot {
    struct page_id id;
    struct buf bytes;
} slots[SLOTS];
static struct page_cache cache;
static struct rand dice;

static struct slot *slot_of(const struct page_id *id)
{
    size_t at = load_le64(id->b + 8) % SLOTS;

    while (page_id_is_set(&slots[at].id) && !page_id_equal(&slots[at].id, id))
        at = (at + 1) % SLOTS;
    return &slots[at];
}

static int get(const struct page_store *s, const struct page_id *id, struct slice *bytes)
{
    (void)s;
    *bytes = buf_slice(&slot_of(id)->bytes);
    return bytes->len > 0 ? 0 : -ERR_NOTFOUND;
}

static int put(const struct page_store *s, const struct page_id *id, struct slice bytes)
{
    struct slot *slot = slot_of(id);

    (void)s;
    slot->id = *id;
    buf_clear(&slot->bytes);
    return buf_append(&slot->bytes, bytes.data, bytes.len);
}

static struct page_store store = {.get = get, .put = put, .cache = &cache, .leaf_bytes = 128};

static void add_edit(struct buf *edits, uint8_t removes, uint64_t number)
{
    uint8_t key[8], value = (uint8_t)rand_next(&dice);

    store_be64(key, number);
    assert_int_equal(buf_append(edits, &removes, 1), 0);
    assert_int_equal(
        page_entry_append(edits, &(struct page_entry){slice_of(key, 8), slice_of(&value, 1), 1, 0}),
        0);
}

/* It frees the edits. */
static int apply(struct page_id *root, struct buf *edits)
{
    int rc = 0;

    for (struct slice rest = buf_slice(edits); rc == 0 && rest.len > 0;)
        rc = tree_diff_apply(&store, PAGE_MEMBERS, root, &rest);
    buf_free(edits);
    return rc;
}

/* Edit one in so many keys. Returns the bytes of the edits. */
static size_t change(struct page_id *root, unsigned one_in, unsigned removed_percent)
{
    struct buf edits = {0};

    for (unsigned key = 0; key < KEYS; key++)
        if (key == KEYS / 2 || rand_below(&dice, one_in) == 0)
            add_edit(&edits, key != KEYS / 2 && rand_below(&dice, 100) < removed_percent, key);
    size_t bytes = buf_len(&edits);

    assert_int_equal(apply(root, &edits), 0);
    return bytes;
}

static void copy(struct page_id *from, const struct page_id *to, struct tree_diff_budget budget)
{
    struct buf edits = {0};
    size_t most = budget.edit_bytes;

    assert_int_equal(tree_diff_encode(&store, from, to, &budget, &edits), 0);
    assert_true(buf_len(&edits) <= most);
    assert_int_equal(apply(from, &edits), 0);
}

static void a_diff_costs_the_changes_and_gives_the_same_root(void **state)
{
    struct page_id to = {{0}};

    (void)state;
    change(&to, 1, 0);
    for (unsigned round = 0; round < 100; round++) {
        struct page_id from = to;
        size_t bytes = change(&to, 1u << round % 10, round % 3 * 50);

        copy(&from, &to, (struct tree_diff_budget){bytes / EDIT_BYTES * 4096, bytes});
        assert_true(page_id_equal(&from, &to));
    }
}

static void a_diff_beyond_its_budget_has_the_first_edits(void **state)
{
    struct page_id from = {{0}}, to = {{0}};
    unsigned rounds = 0;

    (void)state;
    change(&from, 1, 0);
    change(&to, 1, 0);
    for (; !page_id_equal(&from, &to) && rounds < KEYS; rounds++)
        copy(&from, &to, (struct tree_diff_budget){SIZE_MAX, (size_t)EDIT_BYTES * KEYS / 10});
    assert_int_equal(rounds, 10);
}

static void malformed_edits_change_nothing(void **state)
{
    struct page_id root = {{0}};

    (void)state;
    for (unsigned flaw = 0; flaw < 3; flaw++) {
        struct buf edits = {0};

        add_edit(&edits, 0, 1);
        add_edit(&edits, flaw == 0 ? 2 : 0, flaw == 1 ? 1 : 2);
        assert_int_equal(buf_append(&edits, "", flaw == 2), 0);
        assert_int_equal(apply(&root, &edits), -ERR_FORMAT);
        assert_false(page_id_is_set(&root));
    }
}

static struct page_id put_old_page(struct buf *page, struct slice last_key)
{
    struct page_id id = page_id_of(buf_slice(page), last_key);

    assert_int_equal(put(&store, &id, buf_slice(page)), 0);
    buf_free(page);
    return id;
}

/* The tree of these additions in leaves of about 1 KiB, as release 0.4.0 stored it. */
static struct page_id old_tree(struct slice edits)
{
    const uint8_t leaf_tag = PAGE_MEMBERS, root_tag = PAGE_MEMBERS | 1;
    const size_t half = PAGE_LEAF_BYTES / 2;
    struct buf leaf = {0}, root = {0};
    struct page_entry entry = {0};

    assert_int_equal(buf_append(&root, &root_tag, 1), 0);
    for (uint64_t count = 1; edits.len > 0; count++) {
        slice_skip(&edits, 1);
        assert_true(page_entry_take(&edits, &entry));
        assert_int_equal(buf_append(&leaf, &leaf_tag, count == 1), 0);
        assert_int_equal(page_entry_append(&leaf, &entry), 0);
        if (edits.len > 0 &&
            (buf_len(&leaf) < half ||
             hash64_seed(entry.key.data, entry.key.len, 0) % half >= page_entry_size(&entry)))
            continue;
        struct page_id id = put_old_page(&leaf, entry.key);
        struct page_entry child = {entry.key, slice_of(id.b, sizeof id.b), count, 0};

        assert_int_equal(page_entry_append(&root, &child), 0);
        count = 0;
    }
    return put_old_page(&root, entry.key);
}

static void an_older_tree_gets_small_pages_with_its_edits(void **state)
{
    struct buf edits = {0};

    (void)state;
    store.leaf_bytes = PAGE_LEAF_BYTES;
    for (unsigned key = 0; key < KEYS; key++)
        add_edit(&edits, 0, key);
    struct page_id old = old_tree(buf_slice(&edits)), new = {{0}};

    assert_int_equal(apply(&new, &edits), 0);
    copy(&old, &new, (struct tree_diff_budget){SIZE_MAX, SIZE_MAX});
    assert_false(page_id_equal(&old, &new));
    for (unsigned round = 0; round < 100; round++) {
        change(&new, KEYS / 2, 50);
        copy(&old, &new, (struct tree_diff_budget){SIZE_MAX, SIZE_MAX});
    }
    assert_true(page_id_equal(&old, &new));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_diff_costs_the_changes_and_gives_the_same_root),
        cmocka_unit_test(a_diff_beyond_its_budget_has_the_first_edits),
        cmocka_unit_test(malformed_edits_change_nothing),
        cmocka_unit_test(an_older_tree_gets_small_pages_with_its_edits),
    };

    rand_seed(&dice, 1);
    return cmocka_run_group_tests(tests, NULL, NULL);
}

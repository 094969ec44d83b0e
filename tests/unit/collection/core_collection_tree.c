/* The counted B+ tree against an array, and the invariants of its rows. */
#include "core/linearizable/collection/collection_row.h"
#include "core/linearizable/collection/rank_tree.h"
#include "tests/unit/kit/data_test_kit.h"

#define GENERATION 1
#define MOST_ITEMS 12000

static struct rank_tree tree;
static uint64_t model[MOST_ITEMS], last_item;

/* A reader of the node format that shares no code with the tree. */
struct walk {
    uint64_t rank, nodes;
};

static uint64_t take_number(struct slice *rest)
{
    uint64_t number = 0;
    const uint8_t *after = varint_load(rest->data, rest->data + rest->len, &number);

    assert_non_null(after);
    *rest = slice_of(after, rest->len - (size_t)(after - rest->data));
    return number;
}

static uint64_t take_id(struct slice *rest, uint64_t previous)
{
    uint64_t zigzag = take_number(rest);

    return zigzag % 2 == 0 ? previous + zigzag / 2 : previous - zigzag / 2 - 1;
}

static void walk_node(struct walk *walk, uint64_t node, uint64_t level)
{
    uint64_t most = level == 0 ? RANK_TREE_LEAF : RANK_TREE_BRANCH, id = 0, first = 0;
    struct data_row_key key;
    bool exists;
    size_t at =
        memory_find(&db.follower,
                    collection_row_key(&key, &db.txn, GENERATION, COLLECTION_NODE, node), &exists);

    assert_true(exists);
    struct slice rest = db.follower.rows[at].value;
    uint64_t len = take_number(&rest);
    assert_in_range(len, node != tree.root.node ? most / 4 : level > 0 ? 2 : 1, most);
    walk->nodes++;
    for (uint64_t i = 0; i < len; i++) {
        uint64_t start = walk->rank;

        id = take_id(&rest, id);
        if (level == 0) {
            assert_int_equal(id, model[walk->rank++]);
            continue;
        }
        if (tree.searchable) {
            first = take_id(&rest, first);
            assert_int_equal(first, model[start]);
        }
        walk_node(walk, id, level - 1);
        if (i + 1 < len)
            assert_int_equal(take_number(&rest), walk->rank - start);
    }
    assert_int_equal(rest.len, 0);
}

static void reopen(void)
{
    rank_tree_open(&tree, database_begin(&db), GENERATION, tree.searchable, tree.root);
}

static void start(bool searchable)
{
    tree = (struct rank_tree){.searchable = searchable};
    last_item = 0;
    reopen();
}

static void commit_and_verify(void)
{
    struct walk walk = {0};

    rank_tree_flush(&tree);
    assert_int_equal(database_end(&db), 0);
    walk_node(&walk, tree.root.node, tree.root.height - 1);
    assert_int_equal(walk.rank, tree.root.size);
    assert_int_equal(walk.nodes, rows_in(DATA_TABLE_ELEMENT));
}

static void insert(uint64_t rank)
{
    memmove(model + rank + 1, model + rank, (tree.root.size - rank) * sizeof *model);
    model[rank] = ++last_item;
    rank_tree_insert(&tree, rank, last_item);
}

static void remove_at(uint64_t rank)
{
    assert_int_equal(rank_tree_at(&tree, rank), model[rank]);
    memmove(model + rank, model + rank + 1, (tree.root.size - rank - 1) * sizeof *model);
    rank_tree_remove(&tree, rank);
}

enum place { AT_START, AT_END, IN_MIDDLE, ANYWHERE, PLACES };

static uint64_t choose_rank(struct rand *rand, enum place place, uint64_t ranks)
{
    const uint64_t choices[] = {0, ranks - 1, ranks / 2, rand_below(rand, ranks)};

    return choices[place];
}

/* Mostly insert or mostly remove until the tree has `size` items, in transactions of any length. */
static void resize(struct rand *rand, uint64_t size, enum place place)
{
    while (tree.root.size != size) {
        bool grows = (tree.root.size < size) == (rand_below(rand, 8) > 0);

        if (tree.root.size < 2 || (grows && tree.root.size < MOST_ITEMS))
            insert(choose_rank(rand, place, tree.root.size + 1));
        else
            remove_at(choose_rank(rand, place, tree.root.size));
        if (rand_below(rand, tree.root.size / 16 + 2) == 0) {
            commit_and_verify();
            reopen();
        }
    }
}

static void grow_and_shrink(bool searchable)
{
    struct rand rand;

    rand_seed(&rand, searchable);
    start(searchable);
    for (unsigned i = 0; i < PLACES; i++) {
        resize(&rand, 8000, i);
        assert_in_range(tree.root.height, 3, 4);
        resize(&rand, 1, (i + 1 + searchable) % PLACES);
        assert_int_equal(tree.root.height, 1);
    }
    commit_and_verify();
}

static void the_tree_of_a_list_stays_balanced_and_counted(void **state)
{
    (void)state;
    grow_and_shrink(false);
}

static void a_searchable_tree_also_keeps_the_first_item_of_each_child(void **state)
{
    (void)state;
    grow_and_shrink(true);
}

static bool is_below(void *context, uint64_t item)
{
    return item < *(uint64_t *)context;
}

static void a_search_finds_every_boundary(void **state)
{
    (void)state;
    start(true);
    assert_int_equal(rank_tree_search(&tree, is_below, &(uint64_t){1}), 0);
    for (uint64_t rank = 0; rank < MOST_ITEMS; rank++)
        insert(rank);
    assert_int_equal(tree.root.height, 4);
    for (uint64_t item = 1; item <= MOST_ITEMS + 1; item++)
        assert_int_equal(rank_tree_search(&tree, is_below, &item), item - 1);
    commit_and_verify();
}

static void an_append_that_splits_nothing_writes_only_its_leaf(void **state)
{
    struct data_effect effect;

    (void)state;
    start(true);
    do
        insert(tree.root.size);
    while (tree.root.height < 3);
    commit_and_verify();
    reopen();
    insert(tree.root.size);
    rank_tree_flush(&tree);
    struct slice effects = database_effects(&db);
    assert_int_equal(data_effects_next(&effects, &effect), 0);
    assert_int_equal(effects.len, 0);
    commit_and_verify();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        DATA_TEST(the_tree_of_a_list_stays_balanced_and_counted),
        DATA_TEST(a_searchable_tree_also_keeps_the_first_item_of_each_child),
        DATA_TEST(a_search_finds_every_boundary),
        DATA_TEST(an_append_that_splits_nothing_writes_only_its_leaf),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
